//! Keeps a change running after its client has disconnected, so that it is completed and recorded.

use std::future::ready;
use std::pin::Pin;
use std::task::{Context, Poll};

use argosy_util::error::Message;
use argosy_util::task::spawn;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either};
use tokio::runtime::Handle;
use tracing::Instrument;

use super::VfsError;

/// Starts `work` now, whether or not the returned future is polled. It gets a task of its own only if it has to wait.
pub(super) fn start<T: Send + 'static>(
    work: impl Future<Output = Result<T, VfsError>> + Send + 'static,
) -> impl Future<Output = Result<T, VfsError>> + Send + 'static {
    let mut work = Box::pin(work);
    let lost = |_| {
        Err(VfsError::Io(Message::hinted(
            "the operation ended without a result",
            "see the log",
        )))
    };
    match work.as_mut().now_or_never() {
        Some(result) => Either::Left(ready(result)),
        None => Either::Right(spawn(work).map(move |joined| joined.unwrap_or_else(lost))),
    }
}

/// Wraps `work` so that it continues in a task of its own if it is dropped before it has finished.
pub(super) fn finish_on_drop<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> FinishOnDrop<T> {
    FinishOnDrop(Some(Box::pin(work)))
}

/// See [`finish_on_drop`].
pub(super) struct FinishOnDrop<T: Send + 'static>(Option<BoxFuture<'static, T>>);

impl<T: Send + 'static> Future for FinishOnDrop<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        // The work is taken out while it is polled, so that it is not continued after a panic.
        let Some(mut work) = self.0.take() else {
            return Poll::Pending;
        };
        let poll = work.as_mut().poll(context);
        self.0 = poll.is_pending().then_some(work);
        poll
    }
}

impl<T: Send + 'static> Drop for FinishOnDrop<T> {
    fn drop(&mut self) {
        if let Some(work) = self.0.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(work.in_current_span());
        }
    }
}
