//! Tracks which storages are unhealthy.
//!
//! Only the first failure produces an event. A storage recovers when an upload succeeds or, depending on the fault,
//! when its root reappears, a cleanup succeeds, or no read has failed for a while. After a failed
//! probe, only a successful probe counts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use argosy_events::{Event, Journal};
use argosy_model::ids::Name;
use argosy_storage::{Monitor, Observation};
use parking_lot::{Mutex, MutexGuard};

use crate::VfsError;
use crate::limits::READ_FAULT_TTL;

/// The current fault of each unhealthy storage.
#[derive(Default)]
pub(crate) struct Health(Mutex<BTreeMap<Name, Fault>>);

/// The reason why a storage is unhealthy.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// The root was not found, for example because the file system is not mounted, or it overlaps a data directory.
    Missing,
    /// A read failed, most recently at this time.
    ReadFailed(Instant),
    /// Cleanup of the staging folders failed or timed out.
    CleanupFailed,
    /// A write or sync failed. Only a successful upload clears this.
    Failing,
    /// The latest probe failed. Uploads do not clear this, because they also succeed on a storage that is not shared.
    ProbeFailed,
}

impl Health {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Name, Fault>> {
        self.0.lock()
    }

    /// Marks a storage as failing. The first failure is written to the journal and the log.
    pub(crate) fn record_failure(&self, storage: &Name, error: &VfsError, journal: &Journal) {
        self.mark(storage, Fault::Failing, error, journal);
    }

    /// Marks a storage as unhealthy after a failed read.
    pub(crate) fn record_read_failure(&self, storage: &Name, error: &VfsError, journal: &Journal) {
        self.mark(storage, Fault::ReadFailed(Instant::now()), error, journal);
    }

    /// Marks a storage as unhealthy after a failed cleanup.
    pub(crate) fn record_cleanup_failure(&self, storage: &Name, error: &VfsError, journal: &Journal) {
        self.mark(storage, Fault::CleanupFailed, error, journal);
    }

    /// Clears a cleanup fault after a cleanup completes, even if late. Some storages never receive an upload that would
    /// clear it.
    pub(crate) fn record_cleanup_success(&self, storage: &Name, journal: &Journal) {
        self.clear_if(storage, |fault| fault == Fault::CleanupFailed, journal);
    }

    /// Records the result of a probe. Success also clears a missing-root fault.
    pub(crate) fn record_probe(&self, storage: &Name, failure: Option<&str>, journal: &Journal) {
        let is_resolved = |fault: Fault| matches!(fault, Fault::ProbeFailed | Fault::Missing);
        match failure {
            Some(reason) => self.mark(storage, Fault::ProbeFailed, reason, journal),
            None => self.clear_if(storage, is_resolved, journal),
        }
    }

    /// Records the result of opening a storage's root.
    ///
    /// Success clears a missing-root fault, and a read fault older than [`READ_FAULT_TTL`]. Some storages never receive
    /// an upload that would clear them.
    fn record_root_check(&self, storage: &Name, root_error: Option<&VfsError>, journal: &Journal) {
        if let Some(error) = root_error {
            return self.mark(storage, Fault::Missing, error, journal);
        }
        let is_resolved = |fault: Fault| match fault {
            Fault::Missing => true,
            Fault::ReadFailed(last) => last.elapsed() >= READ_FAULT_TTL,
            Fault::CleanupFailed | Fault::Failing | Fault::ProbeFailed => false,
        };
        self.clear_if(storage, is_resolved, journal);
    }

    fn mark(&self, storage: &Name, fault: Fault, error: impl std::fmt::Display, journal: &Journal) {
        let mut faults = self.lock();
        let previous = faults.get(storage).copied();
        let is_first = previous.is_none();
        let supersedes = match fault {
            Fault::Missing | Fault::CleanupFailed => false,
            Fault::ReadFailed(_) | Fault::Failing => !matches!(previous, Some(Fault::Failing | Fault::ProbeFailed)),
            Fault::ProbeFailed => true,
        };
        if is_first || supersedes {
            faults.insert(storage.clone(), fault);
        }
        drop(faults);
        if is_first {
            tracing::error!(%storage, %error, "storage is unhealthy; uploads to it may fail until it is repaired");
            journal.record(Event::StorageUnhealthy {
                storage: storage.clone(),
                reason: error.to_string(),
            });
        }
    }

    /// Clears any fault but that of a probe after an upload has been published.
    pub(crate) fn record_upload_success(&self, storage: &Name, journal: &Journal) {
        self.clear_if(storage, |fault| fault != Fault::ProbeFailed, journal);
    }

    /// Clears the storage's fault if `is_resolved` returns true for it.
    fn clear_if(&self, storage: &Name, is_resolved: impl FnOnce(Fault) -> bool, journal: &Journal) {
        let mut faults = self.lock();
        let resolved = faults.get(storage).copied().is_some_and(is_resolved);
        if resolved {
            faults.remove(storage);
        }
        drop(faults);
        if resolved {
            report_recovery(storage, journal);
        }
    }

    /// Returns the names of the unhealthy storages.
    pub(crate) fn unhealthy(&self) -> Vec<Name> {
        self.lock().keys().cloned().collect()
    }
}

/// Turns the observations of backends into health, events and metrics.
pub(crate) struct HealthMonitor {
    pub(crate) health: Arc<Health>,
    pub(crate) journal: Journal,
}

impl Monitor for HealthMonitor {
    fn observe(&self, storage: &Name, observation: Observation<'_>) {
        let Self { health, journal } = self;
        match observation {
            Observation::Reachable => health.record_root_check(storage, None, journal),
            Observation::Unreachable(error) => health.record_root_check(storage, Some(error), journal),
            Observation::ReadFailed(error) => health.record_read_failure(storage, error, journal),
            Observation::WriteFailed(error) => health.record_failure(storage, error, journal),
            Observation::Undecryptable(path, error) => journal.record(Event::FileUndecryptable {
                storage: storage.clone(),
                path: path.clone(),
                reason: error.to_string(),
            }),
            Observation::Synced(duration) => journal.counters().fsynced(storage, duration),
            Observation::Misconfigured(reason) => {
                tracing::error!(%storage, %reason, "storage is misconfigured");
                journal.record(Event::StorageUnhealthy {
                    storage: storage.clone(),
                    reason: reason.to_owned(),
                });
            }
            Observation::Reconfigured => report_recovery(storage, journal),
        }
    }
}

fn report_recovery(storage: &Name, journal: &Journal) {
    tracing::info!(%storage, "storage recovered");
    journal.record(Event::StorageRecovered {
        storage: storage.clone(),
    });
}

#[cfg(test)]
mod tests {
    use argosy_model::clock::Clock;

    use super::*;

    #[test]
    fn root_check_clears_only_missing_root_fault() {
        let health = Health::default();
        let disk = Name::parse("disk").unwrap();
        let journal = Journal::default();
        let root_error = VfsError::Io("nothing is mounted".into());
        for fails_in_use in [false, true] {
            health.record_root_check(&disk, Some(&root_error), &journal);
            if fails_in_use {
                health.record_failure(&disk, &VfsError::Full, &journal);
                health.record_root_check(&disk, Some(&root_error), &journal);
            }
            assert_eq!(health.unhealthy(), std::slice::from_ref(&disk));
            health.record_root_check(&disk, None, &journal);
            assert_eq!(health.unhealthy().len(), usize::from(fails_in_use));
        }
        health.record_upload_success(&disk, &journal);
        assert!(health.unhealthy().is_empty());
    }

    #[test]
    fn read_fault_expires_without_upload() {
        let health = Health::default();
        let disk = Name::parse("disk").unwrap();
        let journal = Journal::default();
        let error = VfsError::Io("the file server did not respond".into());
        let mark = |fault| health.mark(&disk, fault, &error, &journal);
        let check = |healthy: bool| {
            health.record_root_check(&disk, None, &journal);
            assert_eq!(health.unhealthy().is_empty(), healthy);
        };
        health.record_read_failure(&disk, &error, &journal);
        check(false);
        let long_ago = Fault::ReadFailed(Instant::now().checked_sub(READ_FAULT_TTL).unwrap());
        mark(long_ago);
        check(true);
        // A read fault must not replace a write fault, which only an upload clears.
        for fault in [Fault::Failing, long_ago] {
            mark(fault);
            check(false);
        }
    }

    #[test]
    fn successful_cleanup_clears_only_cleanup_fault() {
        let disk = Name::parse("disk").unwrap();
        let journal = Journal::default();
        let check = |faults: &[Fault], healthy: bool| {
            let health = Health::default();
            for fault in faults {
                health.mark(&disk, *fault, VfsError::Full, &journal);
            }
            health.record_root_check(&disk, None, &journal);
            assert_eq!(health.unhealthy(), std::slice::from_ref(&disk));
            health.record_cleanup_success(&disk, &journal);
            assert_eq!(health.unhealthy().is_empty(), healthy);
        };
        check(&[Fault::CleanupFailed], true);
        for more_severe in [Fault::Failing, Fault::ReadFailed(Instant::now())] {
            check(&[more_severe], false);
            check(&[more_severe, Fault::CleanupFailed], false);
            check(&[Fault::CleanupFailed, more_severe], false);
        }
    }

    #[test]
    fn failure_and_recovery_are_each_reported_once() {
        let folder = tempfile::tempdir().unwrap();
        let journal = Journal::open(folder.path(), "n", Clock::system()).unwrap();
        let health = Health::default();
        let disk = Name::parse("disk").unwrap();
        health.record_upload_success(&disk, &journal);
        for _ in 0..2 {
            health.record_failure(&disk, &VfsError::Full, &journal);
            health.record_failure(&disk, &VfsError::Full, &journal);
            health.record_upload_success(&disk, &journal);
            health.record_upload_success(&disk, &journal);
        }
        journal.flush();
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
