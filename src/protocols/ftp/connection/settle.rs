//! Decides how long an upload waits for signs that its client has died.
//!
//! Without TLS or ALLO, the data connection of a killed client ends like a complete file. Only the control connection
//! shows the difference, and it closes a moment later. The client waits for the reply, so every wait slows it down.

use std::time::Duration;

/// The wait for an upload that may well be a fragment.
const SHORT_WAIT: Duration = Duration::from_millis(50);
/// The longest wait.
const MAX_WAIT: Duration = Duration::from_millis(250);
/// An upload waits for this fraction of the time that its data took.
const TIME_DIVISOR: u32 = 8;
/// The number of uploads after which a client counts as sending many files.
const FIRST_UPLOADS: u32 = 3;
/// A file is small below this size.
const SMALL_BYTES: u64 = 1 << 20;
/// Clients write in multiples of this size until the end of the file.
const BLOCK_BYTES: u64 = 4096;

/// The unconfirmed uploads of one connection.
#[derive(Default)]
pub(super) struct UploadHistory {
    count: u32,
    last_size: Option<u64>,
    /// The small sizes of whole blocks that have occurred.
    block_sizes: std::collections::BTreeSet<u64>,
}

impl UploadHistory {
    /// Returns the wait for the next upload, whose `size` bytes arrived within `duration`.
    pub(super) fn next_wait(&mut self, size: u64, duration: Duration) -> Duration {
        self.count = self.count.saturating_add(1);
        let is_new_size = self.last_size.replace(size) != Some(size);
        let may_be_cut =
            is_new_size && (size >= SMALL_BYTES || size.is_multiple_of(BLOCK_BYTES) && self.block_sizes.insert(size));
        let wait = (duration / TIME_DIVISOR).min(MAX_WAIT);
        if self.count <= FIRST_UPLOADS || may_be_cut {
            wait.max(SHORT_WAIT)
        } else {
            // A timer would round a shorter wait up.
            Duration::from_millis(wait.as_millis() as u64)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_series_of_quick_small_files_does_not_wait() {
        let mut history = UploadHistory::default();
        // The size, and the duration and the wait in milliseconds.
        for (size, duration, wait) in [
            (100, 0, 50),
            (200, 0, 50),
            (300, 0, 50),
            (400, 1, 0),
            (10_240, 7, 0),
            (0, 0, 50),
            (8192, 0, 50),
            (8192, 0, 0),
            (2_000_001, 10, 50),
            (8192, 0, 0),
            (500, 800, 100),
            (600, 60_000, 250),
        ] {
            assert_eq!(
                history.next_wait(size, Duration::from_millis(duration)).as_millis(),
                wait,
                "{size}"
            );
        }
    }
}
