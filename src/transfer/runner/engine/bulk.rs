//! Carries out an administrator's action on any number of files.
//!
//! All of it is queued at once, so it finishes although the request ends. The status shows how much is left.

use std::time::Duration;

use argosy_api::transfers::{ChangedFiles, MAX_FILES, TransferError, TransferReply};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::TransferRun;
use super::config::Config;
use super::ledger::FileKey;
use super::queue::Work;

/// The number of files above which an action is large. One of those runs at a time, after all others.
const LARGE: usize = if cfg!(test) { 20 } else { MAX_FILES };
/// How long a request waits for a large action.
const MAX_WAIT: Duration = Duration::from_secs(10);

/// The work for each file, and its reply.
#[derive(Default)]
pub(super) struct Bulk {
    work: Vec<(FileKey, Work)>,
    replies: Vec<oneshot::Receiver<()>>,
}

impl Bulk {
    pub(super) fn add(&mut self, key: FileKey, work: impl FnOnce(oneshot::Sender<()>) -> Work) {
        let (reply, receiver) = oneshot::channel();
        self.work.push((key, work(reply)));
        self.replies.push(receiver);
    }
}

impl TransferRun {
    /// Queues `bulk`, and returns the number of files to which it has applied.
    pub(super) async fn run_bulk(&self, config: &Config, bulk: Bulk) -> Result<TransferReply, TransferError> {
        let Bulk { work, replies } = bulk;
        let is_large = work.len() > LARGE;
        if is_large {
            self.queue.push_bulk(work).map_err(TransferError::Busy)?;
        } else {
            work.into_iter().for_each(|(key, work)| self.queue.push(key, work));
        }

        let deadline = Instant::now() + MAX_WAIT;
        let mut changed = ChangedFiles::default();
        for reply in replies {
            let reply = if is_large {
                timeout_at(deadline, reply).await
            } else {
                Ok(reply.await)
            };
            match reply {
                Ok(reply) => changed.count += u64::from(reply.is_ok()),
                Err(_) => changed.remaining += 1,
            }
        }

        // A scan finds a file that was forgotten, or a newer version that waited for one of these.
        if config.spec.trigger.is_continuous() {
            self.request_scan();
        }
        Ok(match changed.remaining {
            0 => TransferReply::Changed(changed.count),
            _ => TransferReply::Changing(changed),
        })
    }
}
