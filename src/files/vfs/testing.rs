//! Constructors that simulate a full or slow disk, for the tests of the protocols.

use argosy_events::Journal;
use argosy_model::catalog::ViewSource;
use argosy_model::clock::Clock;
use argosy_storage::posix::{FaultPoint, Faults};
use rustix::io::Errno;

use crate::{Vfs, VfsHooks};

impl Vfs {
    /// Creates a VFS whose writes fail with `ENOSPC` while `is_full` returns true.
    pub fn with_full_disk(
        view: ViewSource,
        clock: Clock,
        journal: Journal,
        is_full: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Self {
        Self::with_slow_disk(view, clock, journal, is_full, || {})
    }

    /// Like [`with_full_disk`](Self::with_full_disk), but also calls `before_sync` before each fsync of a file.
    pub fn with_slow_disk(
        view: ViewSource,
        clock: Clock,
        journal: Journal,
        is_full: impl Fn() -> bool + Send + Sync + 'static,
        before_sync: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        let inject = move |point| {
            if point == FaultPoint::SyncFile {
                before_sync();
            }
            (point == FaultPoint::Write && is_full()).then_some(Errno::NOSPC)
        };
        Self::with_faults(view, clock, journal, 1, VfsHooks::default(), Faults::from_hook(inject))
    }
}
