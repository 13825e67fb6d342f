//! Runs work in other tasks and threads without leaving the current `tracing` span.

pub use argosy_macros::dyn_async;
use std::io;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinHandle;
use tracing::{Instrument, Span};

/// Spawns a task in the current span. A task that serves several sessions uses `tokio::spawn` instead.
pub fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(work.in_current_span())
}

/// Runs `work` on a thread that may block. Once started, it continues even if the future is dropped.
///
/// # Errors
/// Fails if `work` panics or the runtime shuts down.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(in_current_span(work))
        .await
        .map_err(io::Error::other)
}

/// Runs `work`, which may take long, on this thread, while another thread takes over the runtime's other tasks.
///
/// Unlike with [`blocking`], `work` can borrow. Outside a runtime with several threads, it is simply called.
pub fn in_place<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current() {
        Ok(runtime) if runtime.runtime_flavor() == RuntimeFlavor::MultiThread => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// Wraps `work` so that it runs in the current span on any thread.
pub fn in_current_span<T>(work: impl FnOnce() -> T + Send + 'static) -> Box<dyn FnOnce() -> T + Send> {
    let span = Span::current();
    Box::new(move || span.in_scope(work))
}
