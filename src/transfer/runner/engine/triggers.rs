//! What makes a run look for files besides its schedule: arrivals, and requests for a scan or a run.

use std::collections::VecDeque;
use std::time::Duration;

use argosy_model::path::VirtualPath;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::queue::MAX_QUEUED;

/// The age from which an arrival no longer proves that the file is complete.
pub(super) const MAX_ARRIVAL_AGE: Duration = Duration::from_secs(30);

/// The complete files that have arrived on the source storage, and have not been looked up.
#[derive(Default)]
pub(super) struct Arrivals {
    paths: Mutex<VecDeque<(Instant, VirtualPath)>>,
    has_more: Notify,
}

impl Arrivals {
    /// Adds arrivals. The oldest ones that do not fit are found by a scan.
    pub(super) fn add(&self, new: Vec<VirtualPath>) {
        let now = Instant::now();
        let mut paths = self.paths.lock();
        paths.extend(new.into_iter().map(|path| (now, path)));
        let excess = paths.len().saturating_sub(MAX_QUEUED);
        paths.drain(..excess);
        self.has_more.notify_one();
    }

    pub(super) fn clear(&self) {
        self.paths.lock().clear();
    }

    /// Waits for recent arrivals, and takes up to `limit` of them.
    pub(super) async fn take(&self, limit: usize) -> Vec<VirtualPath> {
        loop {
            let all = std::iter::from_fn(|| self.paths.lock().pop_front());
            let recent = all.filter(|(at, _)| at.elapsed() < MAX_ARRIVAL_AGE);
            let paths: Vec<_> = recent.map(|(_, path)| path).take(limit).collect();
            if !paths.is_empty() {
                return paths;
            }
            self.has_more.notified().await;
        }
    }

    #[cfg(test)]
    pub(super) fn count(&self) -> usize {
        self.paths.lock().len()
    }
}

/// A request to the scan loop.
#[derive(Clone, Copy)]
pub(super) enum Request {
    /// Start a manual run.
    Run,
    Scan,
    /// Scan again soon, because a file has left and its marker may be spent.
    FollowUp,
}

/// The requests that the scan loop has not taken yet. Equal ones count once.
#[derive(Default)]
pub(super) struct Requests {
    pending: Mutex<[bool; 3]>,
    has_news: Notify,
}

impl Requests {
    pub(super) fn add(&self, request: Request) {
        self.pending.lock()[request as usize] = true;
        // A follow-up does not wake the engine, because it waits until no file is in flight.
        if !matches!(request, Request::FollowUp) {
            self.wake();
        }
    }

    pub(super) fn contains(&self, request: Request) -> bool {
        self.pending.lock()[request as usize]
    }

    /// Removes `request`, and returns whether it was pending.
    pub(super) fn take(&self, request: Request) -> bool {
        std::mem::take(&mut self.pending.lock()[request as usize])
    }

    /// Makes the scan loop look at the requests, the queue and the batch again.
    pub(super) fn wake(&self) {
        self.has_news.notify_one();
    }

    pub(super) async fn wait(&self) {
        self.has_news.notified().await;
    }
}
