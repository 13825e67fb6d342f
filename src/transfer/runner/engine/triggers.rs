//! What makes a run look for files besides its schedule and arrivals: requests for a scan or a run.

use parking_lot::Mutex;
use tokio::sync::Notify;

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
