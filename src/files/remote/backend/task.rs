//! The task that performs the calls on an open file in order.
//!
//! It also runs while no call is pending, so a stalled client cannot keep a connection from others.

use std::sync::Arc;
use std::time::Duration;

use argosy_storage::StorageError;
use argosy_storage::limits::MAX_QUEUED_WRITES;
use argosy_util::error::Message;
use argosy_util::task::dyn_async;
use argosy_util::task::spawn;
use futures_util::future::BoxFuture;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::server::Server;

/// A file without a call for this long is idle.
const IDLE_AFTER: Duration = Duration::from_millis(500);
/// How long a busy file keeps its connection while others wait for one.
const TIME_SLICE: Duration = Duration::from_secs(5);

/// The state of an open file.
#[dyn_async]
pub(super) trait Transfer: Send + 'static {
    /// Gives up the connection if the upload or download can continue on another.
    async fn pause(&mut self);

    /// Frees what an idle file does not need.
    fn shrink(&mut self) {}

    /// Cleans up after the file has been dropped.
    async fn close(&mut self) {}
}

type Job<T> = Box<dyn for<'a> FnOnce(&'a mut T) -> BoxFuture<'a, ()> + Send>;

/// The handle of the task. Dropping it closes the upload or download.
pub(super) struct Task<T>(mpsc::Sender<Job<T>>);

impl<T: Transfer> Task<T> {
    pub(super) fn start(server: Arc<Server>, mut transfer: T) -> Self {
        let (jobs, mut queue) = mpsc::channel::<Job<T>>(MAX_QUEUED_WRITES);
        spawn(async move {
            let mut slice_start = None;
            loop {
                let is_idle = match tokio::time::timeout(IDLE_AFTER, queue.recv()).await {
                    Ok(Some(job)) => {
                        job(&mut transfer).await;
                        false
                    }
                    Ok(None) => return transfer.close().await,
                    Err(_) => {
                        transfer.shrink();
                        true
                    }
                };

                if !server.is_contended() {
                    slice_start = None;
                } else if is_idle || slice_start.get_or_insert_with(Instant::now).elapsed() >= TIME_SLICE {
                    transfer.pause().await;
                    slice_start = None;
                }
            }
        });

        Self(jobs)
    }

    /// Runs `job` after all earlier ones, even if the future is dropped after its first poll.
    pub(super) async fn run<R, F>(&self, job: F) -> Result<R, StorageError>
    where
        R: Send + 'static,
        F: for<'a> FnOnce(&'a mut T) -> BoxFuture<'a, Result<R, StorageError>> + Send + 'static,
    {
        let (sender, receiver) = oneshot::channel();
        let job: Job<T> = Box::new(move |transfer| Box::pin(async move { drop(sender.send(job(transfer).await)) }));
        if self.0.try_send(job).is_err() {
            return Err(StorageError::Busy(Message::new(format!(
                "the file already has {MAX_QUEUED_WRITES} pending requests"
            ))));
        }
        let lost = |_| {
            StorageError::Io(Message::hinted(
                "an upload or download ended without a result",
                "see the log",
            ))
        };
        receiver.await.map_err(lost)?
    }
}
