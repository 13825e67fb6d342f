//! Lets the changes of concurrent requests start together, so that they share their messages and their sync of the log.
//!
//! Raft replicates whatever it has at once. Planning a change takes about as long as committing it, so without a wait
//! each change of a busy node would have a round of its own.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// The number of changes in progress up to which none waits.
const UNGROUPED_CHANGES: u32 = 2;
/// How long a group waits for each further change in progress.
const DELAY_PER_CHANGE: Duration = Duration::from_millis(2);
const MAX_DELAY: Duration = Duration::from_millis(30);

/// The changes that this node is proposing.
#[derive(Default)]
pub(crate) struct Grouping {
    in_progress: AtomicU32,
    /// When the latest group starts.
    start: Mutex<Option<Instant>>,
}

/// Counts a change as in progress until it is dropped.
pub(super) struct InProgress<'a>(&'a Grouping);

impl Drop for InProgress<'_> {
    fn drop(&mut self) {
        self.0.in_progress.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Grouping {
    /// Waits until the group of a new change starts.
    pub(super) async fn join(&self) -> InProgress<'_> {
        let count = self.in_progress.fetch_add(1, Ordering::Relaxed) + 1;
        let change = InProgress(self);

        if count > UNGROUPED_CHANGES {
            sleep_until(self.start_of_group(count - UNGROUPED_CHANGES)).await;
        }
        change
    }

    fn start_of_group(&self, further_changes: u32) -> Instant {
        let now = Instant::now();
        let mut start = self.start.lock();
        start.take_if(|start| *start <= now);
        *start.get_or_insert(now + MAX_DELAY.min(DELAY_PER_CHANGE * further_changes))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_changes_of_a_busy_node_wait_and_they_start_together() {
        let grouping = Grouping::default();
        let began = Instant::now();
        let join = async |_| (grouping.join().await, began.elapsed());

        let changes = join_all((0..5).map(join)).await;
        let delays = Vec::from_iter(changes.iter().map(|(_, delay)| delay.as_millis()));
        assert_eq!(delays, [0, 0, 2, 2, 2]);

        drop(changes);
        assert_eq!(join(0).await.1, DELAY_PER_CHANGE);
    }
}
