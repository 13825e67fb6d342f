//! Which storages work; a failure is an event once, until an upload works again, what was missing is there again, what
//! could not be cleaned was, or nothing more was found unreadable for a while.

use std::collections::BTreeMap;
use std::time::Instant;

use argosy_events::{Event, Journal};
use argosy_model::catalog::{Object, Storage};
use argosy_model::ids::Name;
use parking_lot::{Mutex, MutexGuard};

use super::limits::UNREAD_KEPT;
use super::local::Root;
use super::{Inner, VfsError};

/// The storages that failed last.
#[derive(Default)]
pub(super) struct Health(Mutex<BTreeMap<Name, Fault>>);

/// What is wrong with a storage.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// Its root was not found, as while nothing is mounted there.
    Missing,
    /// A file on it could not be read, last at this moment.
    Unread(Instant),
    /// Its staging folders could not be cleaned, or not in time.
    Uncleaned,
    /// It failed in use: only an upload shows that it works.
    Failing,
}

impl Health {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Name, Fault>> {
        self.0.lock()
    }

    /// Marks a storage; the first failure is written to the journal and the log.
    pub(super) fn failed(&self, storage: &Name, error: &VfsError, journal: &Journal) {
        self.mark(storage, Fault::Failing, error, journal);
    }

    /// The same for a file that could not be read.
    pub(super) fn unread(&self, storage: &Name, error: &VfsError, journal: &Journal) {
        self.mark(storage, Fault::Unread(Instant::now()), error, journal);
    }

    /// The same for one that could not be cleaned.
    pub(super) fn uncleaned(&self, storage: &Name, error: &VfsError, journal: &Journal) {
        self.mark(storage, Fault::Uncleaned, error, journal);
    }

    /// A cleaning came to its end, be it late: to some storages nobody ever uploads.
    pub(super) fn cleaned(&self, storage: &Name, journal: &Journal) {
        self.unmark(storage, |fault| fault == Fault::Uncleaned, journal);
    }

    /// The root of a storage was looked for. One that was only missing works again once it is found, and one of which
    /// something could not be read after [`UNREAD_KEPT`]: to some storages nobody ever uploads.
    fn looked(&self, storage: &Name, missing: Option<&VfsError>, journal: &Journal) {
        if let Some(error) = missing {
            return self.mark(storage, Fault::Missing, error, journal);
        }
        let is_over = |fault: Fault| match fault {
            Fault::Missing => true,
            Fault::Unread(last) => last.elapsed() >= UNREAD_KEPT,
            Fault::Uncleaned | Fault::Failing => false,
        };
        self.unmark(storage, is_over, journal);
    }

    fn mark(&self, storage: &Name, fault: Fault, error: &VfsError, journal: &Journal) {
        let mut marked = self.lock();
        let before = marked.get(storage).copied();
        let is_first = before.is_none();
        let takes_over = match fault {
            Fault::Missing | Fault::Uncleaned => false,
            Fault::Unread(_) | Fault::Failing => before != Some(Fault::Failing),
        };
        if is_first || takes_over {
            marked.insert(storage.clone(), fault);
        }
        drop(marked);
        if is_first {
            tracing::error!(%storage, %error, "the storage failed; uploads to it may fail until it is mended");
            journal.record(Event::StorageUnhealthy {
                storage: storage.clone(),
                reason: error.to_string(),
            });
        }
    }

    /// An upload to the storage was published.
    pub(super) fn worked(&self, storage: &Name, journal: &Journal) {
        self.unmark(storage, |_| true, journal);
    }

    /// Takes the mark of a storage away if what is wrong with it `is_over`.
    fn unmark(&self, storage: &Name, is_over: impl FnOnce(Fault) -> bool, journal: &Journal) {
        let mut marked = self.lock();
        let ended = marked.get(storage).copied().is_some_and(is_over);
        if ended {
            marked.remove(storage);
        }
        drop(marked);
        if ended {
            recovered(storage, journal);
        }
    }

    /// Those marked.
    pub(super) fn unhealthy(&self) -> Vec<Name> {
        self.lock().keys().cloned().collect()
    }
}

impl Inner {
    /// Opens the root of a storage; a missing one marks the storage.
    pub(super) fn root(&self, storage: &Object<Storage>) -> Result<Root, VfsError> {
        let opened = Root::open(&storage.spec.root);
        self.health.looked(&storage.name, opened.as_ref().err(), &self.journal);
        opened
    }
}

pub(super) fn recovered(storage: &Name, journal: &Journal) {
    tracing::info!(%storage, "the storage works again");
    journal.record(Event::StorageRecovered {
        storage: storage.clone(),
    });
}

#[cfg(test)]
mod tests {
    use argosy_model::clock::Clock;

    use super::*;

    #[test]
    fn a_storage_that_was_missing_works_again_once_it_is_found_and_one_that_failed_in_use_does_not() {
        let (health, disk, journal) = (Health::default(), Name::parse("disk").unwrap(), Journal::default());
        let missing = VfsError::Io("nothing is mounted".to_owned());
        for fails_in_use in [false, true] {
            health.looked(&disk, Some(&missing), &journal);
            if fails_in_use {
                health.failed(&disk, &VfsError::Full, &journal);
                health.looked(&disk, Some(&missing), &journal);
            }
            assert_eq!(health.unhealthy(), std::slice::from_ref(&disk));
            health.looked(&disk, None, &journal);
            assert_eq!(health.unhealthy().len(), usize::from(fails_in_use));
        }
        health.worked(&disk, &journal);
        assert!(health.unhealthy().is_empty());
    }

    #[test]
    fn a_storage_of_which_something_could_not_be_read_works_again_after_a_while_though_nobody_uploads() {
        let (health, disk, journal) = (Health::default(), Name::parse("disk").unwrap(), Journal::default());
        let error = VfsError::Io("the file server did not answer".to_owned());
        let mark = |fault| health.mark(&disk, fault, &error, &journal);
        let check = |works: bool| {
            health.looked(&disk, None, &journal);
            assert_eq!(health.unhealthy().is_empty(), works);
        };
        health.unread(&disk, &error, &journal);
        check(false);
        let long_ago = Fault::Unread(Instant::now().checked_sub(UNREAD_KEPT).unwrap());
        mark(long_ago);
        check(true);
        // Only an upload shows that uploads work.
        for fault in [Fault::Failing, long_ago] {
            mark(fault);
            check(false);
        }
    }

    #[test]
    fn a_cleaning_that_works_ends_what_a_cleaning_has_told_and_nothing_else() {
        let (disk, journal) = (Name::parse("disk").unwrap(), Journal::default());
        let check = |faults: &[Fault], works: bool| {
            let health = Health::default();
            for fault in faults {
                health.mark(&disk, *fault, &VfsError::Full, &journal);
            }
            health.looked(&disk, None, &journal);
            assert_eq!(health.unhealthy(), std::slice::from_ref(&disk));
            health.cleaned(&disk, &journal);
            assert_eq!(health.unhealthy().is_empty(), works);
        };
        check(&[Fault::Uncleaned], true);
        for graver in [Fault::Failing, Fault::Unread(Instant::now())] {
            check(&[graver], false);
            check(&[graver, Fault::Uncleaned], false);
            check(&[Fault::Uncleaned, graver], false);
        }
    }

    #[test]
    fn a_failure_and_a_recovery_are_each_told_once() {
        let folder = tempfile::tempdir().unwrap();
        let journal = Journal::open(folder.path(), "n", Clock::system()).unwrap();
        let (health, disk) = (Health::default(), Name::parse("disk").unwrap());
        health.worked(&disk, &journal);
        for _ in 0..2 {
            health.failed(&disk, &VfsError::Full, &journal);
            health.failed(&disk, &VfsError::Full, &journal);
            health.worked(&disk, &journal);
            health.worked(&disk, &journal);
        }
        let file = std::fs::read_dir(folder.path()).unwrap().next().unwrap().unwrap();
        let text = std::fs::read_to_string(file.path()).unwrap();
        let events = text.lines().map(|line| {
            let line: serde_json::Value = serde_json::from_str(line).unwrap();
            assert_eq!(line["storage"], "disk");
            line["number"].as_u64().unwrap()
        });
        assert_eq!(events.collect::<Vec<_>>(), [60, 61, 60, 61]);
    }
}
