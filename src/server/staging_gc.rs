//! Looks after staged uploads that nobody will finish: this node's own at start, and later on a storage that was not
//! mounted then; departed nodes' by age.

use std::sync::Arc;
use std::time::Instant;

use argosy_cluster::Cluster;
use argosy_model::catalog::Catalog;
use argosy_model::clock::UnixMillis;
use argosy_vfs::Vfs;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::cluster::clock_skew::Clocks;
use super::limits;

/// Puts in order what this node left behind when it ended, before its services open, so that nothing of now is taken
/// for something of then. A storage that hangs does not keep the services closed.
pub async fn clean_at_start(vfs: &Vfs) {
    if tokio::time::timeout(limits::CLEAN_AT_START_MAX, vfs.clean_at_start())
        .await
        .is_err()
    {
        tracing::warn!("a storage takes long to show what was left there; the services open without waiting for it");
    }
}

/// Cleans every [`limits::CLEAN_STAGED_EVERY`] until `stop` turns true.
pub async fn clean(
    vfs: Vfs,
    cluster: Cluster<Catalog>,
    clocks: Clocks,
    ages: Arc<Mutex<Ages>>,
    mut stop: watch::Receiver<bool>,
) {
    loop {
        tokio::select! {
            () = tokio::time::sleep(limits::CLEAN_STAGED_EVERY) => {}
            _ = stop.wait_for(|stop| *stop) => return,
        }
        vfs.clean_at_start().await;
        // A storage of this machine's own has its dates: by the others' time all uploads there would have expired.
        if !ages.lock().can_be_told(clocks.of_cluster.now(), Instant::now()) || clocks.ages_files() {
            continue;
        }
        let members: Vec<u64> = cluster.status().members.keys().map(|node| node.0).collect();
        let age = cluster.view().settings().max_staged_age.0;
        vfs.clean_departed(&members, age).await;
    }
}

/// Whether this node's clock tells how old a file is. To one that was set ahead by a day all uploads that wait for their
/// clients have expired, those that came through other nodes too.
pub struct Ages {
    /// The clock when it was trusted last, and the moment of that.
    trusted: (UnixMillis, Instant),
    /// Since when it is not.
    doubted: Option<Instant>,
}

impl Ages {
    pub fn new(clock: UnixMillis, at: Instant) -> Self {
        Self {
            trusted: (clock, at),
            doubted: None,
        }
    }

    /// Asked now and then, with what the clock shows `at` this moment.
    fn can_be_told(&mut self, clock: UnixMillis, at: Instant) -> bool {
        let shown = clock.0.saturating_sub(self.trusted.0.0);
        let passed = at.duration_since(self.trusted.1) + limits::CLOCK_GAIN_MAX;
        if i128::from(shown) > i128::try_from(passed.as_millis()).unwrap_or(i128::MAX) {
            if self.doubted.is_none() {
                tracing::warn!(
                    "this node's clock was set ahead: if it is wrong, set it right; until then, and for three days at \
                     most, no interrupted upload is removed for its age"
                );
            }
            let since = *self.doubted.get_or_insert(at);
            if at.duration_since(since) < limits::CLOCK_DOUBTED {
                return false;
            }
        }
        *self = Self::new(clock, at);
        true
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn no_upload_is_too_old_by_a_clock_that_was_just_set_ahead() {
        const HOUR: i64 = 3_600_000;
        let begun = Instant::now();
        let check = |looks: &[(u64, i64, bool)]| {
            let mut ages = Ages::new(UnixMillis(0), begun);
            for (hours, ahead, expected) in looks {
                let at = begun + Duration::from_secs(hours * 3600);
                let clock = UnixMillis(i64::try_from(*hours).unwrap_or(0) * HOUR + ahead);
                assert_eq!(
                    ages.can_be_told(clock, at),
                    *expected,
                    "after {hours} hours of {looks:?}"
                );
            }
        };
        check(&[(1, 0, true), (2, 60_000, true), (3, -24 * HOUR, true)]);
        // Ahead by a day, and back.
        check(&[(1, 24 * HOUR, false), (2, 24 * HOUR, false), (3, 0, true), (4, 0, true)]);
        // It was behind before.
        check(&[
            (1, 24 * HOUR, false),
            (72, 24 * HOUR, false),
            (73, 24 * HOUR, true),
            (74, 24 * HOUR, true),
        ]);
    }
}
