//! Constructors that simulate a full or slow disk, for the tests of the protocols.

use argosy_events::Journal;
use argosy_model::catalog::ViewSource;
use argosy_model::clock::Clock;
use rustix::io::Errno;

use crate::Vfs;
use crate::local::{FaultPoint, Faults};

impl Vfs {
    /// One whose disk is full while `is_full` says so, for tests of protocols.
    pub fn on_a_disk(
        view: ViewSource,
        clock: Clock,
        journal: Journal,
        is_full: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Self {
        Self::on_a_slow_disk(view, clock, journal, is_full, || {})
    }

    /// The same, whose fsync of a file begins once `sync` has returned.
    pub fn on_a_slow_disk(
        view: ViewSource,
        clock: Clock,
        journal: Journal,
        is_full: impl Fn() -> bool + Send + Sync + 'static,
        sync: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        let plan = move |at| {
            if at == FaultPoint::SyncFile {
                sync();
            }
            (at == FaultPoint::Write && is_full()).then_some(Errno::NOSPC)
        };
        Self::with_faults(view, clock, journal, 1, Faults::planned(plan))
    }
}
