//! When it pays to let more come together: a fast upload costs less if a task is woken once for many packets.
//!
//! The reading itself, and the pause, are left to `socket`.

use super::limits::{BATCH_BYTES, BATCH_TRIED_BYTES};

/// What comes in on one connection. The reader pauses when nothing more is there, as long as after each pause so much is
/// that the peer was busy meanwhile. One that waits for us, or is far away, sends less: there a pause is only tried now and
/// then.
#[derive(Debug, Default)]
pub(super) struct Batches {
    /// Bytes since the last pause.
    moved: usize,
    /// Since then nothing more was there, and that was too early for another pause.
    ran_dry: bool,
}

impl Batches {
    /// So many bytes more were read.
    pub(super) fn moved(&mut self, bytes: usize) {
        self.moved += bytes;
    }

    /// Nothing more is there now; whether to pause before the next look.
    pub(super) fn pause(&mut self) -> bool {
        let enough = if self.ran_dry { BATCH_TRIED_BYTES } else { BATCH_BYTES };
        let pays = self.moved >= enough;
        if pays {
            self.moved = 0;
        }
        self.ran_dry = !pays;
        pays
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_go_on_while_they_bring_much_and_are_tried_again_after_a_while() {
        let mut batches = Batches::default();
        let mut pauses = |bytes: usize| {
            batches.moved(bytes);
            batches.pause()
        };
        assert!(!pauses(BATCH_BYTES - 1), "a peer that takes little at one time");
        assert!(!pauses(BATCH_BYTES), "and then a little more");
        assert!(pauses(BATCH_TRIED_BYTES), "one is tried");
        assert!(pauses(BATCH_BYTES), "it has paid");
        assert!(pauses(BATCH_BYTES));
        assert!(!pauses(0), "it has not");
        assert!(!pauses(BATCH_TRIED_BYTES - 1));
        assert!(pauses(1));
    }
}
