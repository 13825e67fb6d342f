//! Decides when to pause reading so that incoming packets accumulate.
//!
//! A fast upload costs less if the task is woken once for many packets. `socket` does the reading and pausing.

use super::limits::{BATCH_RETRY_BYTES, MIN_BATCH_BYTES};

/// The read batching state of one connection.
///
/// The reader pauses whenever the socket is drained, as long as each pause yields enough data to show that the peer
/// kept sending. A peer that waits for replies or has high latency sends less, and a pause is then only tried
/// occasionally.
#[derive(Debug, Default)]
pub(super) struct ReadBatcher {
    /// Bytes read since the last pause.
    bytes_read: usize,
    /// Since the last pause, the socket was drained before enough had been read to justify another.
    drained_early: bool,
}

impl ReadBatcher {
    /// Records that `bytes` more bytes were read.
    pub(super) fn record_read(&mut self, bytes: usize) {
        self.bytes_read += bytes;
    }

    /// Records that the socket is drained, and returns `true` if the reader should pause before the next read.
    pub(super) fn should_pause(&mut self) -> bool {
        let threshold = if self.drained_early {
            BATCH_RETRY_BYTES
        } else {
            MIN_BATCH_BYTES
        };
        let worthwhile = self.bytes_read >= threshold;
        if worthwhile {
            self.bytes_read = 0;
        }
        self.drained_early = !worthwhile;
        worthwhile
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_while_effective_and_retries_later() {
        let mut batcher = ReadBatcher::default();
        let mut pauses = |bytes: usize| {
            batcher.record_read(bytes);
            batcher.should_pause()
        };
        assert!(!pauses(MIN_BATCH_BYTES - 1), "too little data for a pause");
        assert!(!pauses(MIN_BATCH_BYTES), "the retry threshold has not been reached");
        assert!(pauses(BATCH_RETRY_BYTES), "a pause should be retried");
        assert!(pauses(MIN_BATCH_BYTES), "the last pause was effective");
        assert!(pauses(MIN_BATCH_BYTES));
        assert!(!pauses(0), "the last pause was not effective");
        assert!(!pauses(BATCH_RETRY_BYTES - 1));
        assert!(pauses(1));
    }
}
