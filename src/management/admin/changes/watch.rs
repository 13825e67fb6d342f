//! A bounded log of recent changes, which each watcher reads at its own rate.
//!
//! It stores object keys rather than objects, so a watcher receives the current state of each changed object.
//! `routes::watch` streams the changes to clients.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::{Kind, ObjectKey, TenantSet, View};
use argosy_node::NodeHandle;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::limits;

/// Heartbeat interval and send timeout of a watch.
#[derive(Debug, Clone, Copy)]
pub struct WatchTiming {
    /// Interval between heartbeats.
    pub heartbeat: Duration,
    /// Time limit for a watcher to read a frame while its queue is full.
    pub send_deadline: Duration,
}

impl Default for WatchTiming {
    fn default() -> Self {
        Self {
            heartbeat: limits::WATCH_HEARTBEAT_INTERVAL,
            send_deadline: limits::WATCH_SEND_DEADLINE,
        }
    }
}

/// A change to one object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LoggedChange {
    /// The revision of the change.
    pub revision: u64,
    /// The changed object.
    pub key: ObjectKey,
    /// Whether the object was created, by this change or by an earlier one that this entry also stands for.
    pub created: bool,
    /// The tenants that the object has belonged to before and after those changes.
    pub tenants: TenantSet,
}

/// The most recent changes since this node started recording them.
#[derive(Debug)]
pub struct ChangeLog {
    ring: Mutex<Ring>,
    newest: watch::Sender<u64>,
}

#[derive(Debug)]
struct Ring {
    /// Sorted by the revision of each change, not the revision at which it was recorded. This lets a watch resume on
    /// another node, which records at different times.
    entries: VecDeque<LoggedChange>,
    /// Every change after this revision is in the ring.
    complete_after: u64,
}

/// The requested changes are no longer in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RevisionTooOldError {
    /// The oldest revision from which changes can be requested.
    pub oldest: u64,
}

impl ChangeLog {
    /// Creates an empty log that starts after `revision`.
    pub fn new(revision: u64) -> Self {
        let ring = Ring {
            entries: VecDeque::new(),
            complete_after: revision,
        };
        Self {
            ring: Mutex::new(ring),
            newest: watch::Sender::new(revision),
        }
    }

    /// Subscribes to the newest recorded revision, which changes when there is more to read.
    pub fn newest(&self) -> watch::Receiver<u64> {
        self.newest.subscribe()
    }

    /// Returns the objects changed after `revision`, oldest first and each once, and the revision up to which the
    /// result is complete.
    pub fn since(&self, revision: u64) -> Result<(Vec<LoggedChange>, u64), RevisionTooOldError> {
        let ring = self.ring.lock();
        if revision < ring.complete_after {
            return Err(RevisionTooOldError {
                oldest: ring.complete_after,
            });
        }
        let start = ring.entries.partition_point(|change| change.revision <= revision);
        let recent = || ring.entries.range(start..);
        let mut entries = Vec::<LoggedChange>::new();
        let mut positions = BTreeMap::new();
        for change in recent().rev() {
            let position = *positions.entry(&change.key).or_insert(entries.len());
            match entries.get_mut(position) {
                Some(latest) => {
                    latest.created |= change.created;
                    latest.tenants.extend(change.tenants.iter().cloned());
                }
                None => entries.push(change.clone()),
            }
        }
        entries.reverse();
        Ok((entries, *self.newest.borrow()))
    }

    fn record(&self, before: &View, after: &View) {
        let deleted = after.deleted.since(before.revision);
        let is_complete = deleted.is_some();
        let mut deletions = BTreeMap::new();
        for (revision, key) in deleted.into_iter().flatten() {
            // If an object was deleted more than once, keep the latest deletion, which comes first.
            deletions.entry(key.clone()).or_insert(*revision);
        }
        let mut changed = Vec::new();
        for kind in Kind::ALL {
            for (name, revision) in before.changed(after, kind) {
                let key = ObjectKey { kind, name };
                let deleted_at = deletions.remove(&key);
                changed.push(LoggedChange {
                    revision: revision.or(deleted_at).unwrap_or(after.revision),
                    created: revision.is_some() && (deleted_at.is_some() || !before.contains(kind, &key.name)),
                    tenants: [before, after]
                        .into_iter()
                        .filter_map(|view| view.tenant_of(&key))
                        .collect(),
                    key,
                });
            }
        }
        // Include objects that were both created and deleted since the previous view. A client may have listed them in
        // between, on this or another node.
        changed.extend(deletions.into_iter().map(|(key, revision)| LoggedChange {
            revision,
            key,
            created: false,
            tenants: TenantSet::new(),
        }));
        changed.sort_by_key(|change| change.revision);
        let mut ring = self.ring.lock();
        if !is_complete {
            ring.entries.clear();
            ring.complete_after = after.revision;
            changed.clear();
        }
        ring.entries.extend(changed);
        while ring.entries.len() > limits::MAX_WATCH_CHANGES {
            if let Some(oldest) = ring.entries.pop_front() {
                ring.complete_after = oldest.revision;
            }
        }
        // Updated under the lock, so that no reader sees the new entries with the old revision.
        self.newest.send_replace(after.revision);
    }
}

/// Records the changes of the catalog for watchers.
pub struct ChangeRecorder {
    /// The changes recorded so far.
    pub changes: Arc<ChangeLog>,
    node: NodeHandle,
    revisions: watch::Receiver<u64>,
    /// The last recorded view. A restarted [`ChangeRecorder::run`] resumes from it, so no change is lost.
    recorded: arc_swap::ArcSwap<View>,
}

impl ChangeRecorder {
    /// Creates a recorder that starts at the current revision.
    pub fn new(node: NodeHandle) -> Self {
        let revisions = node.revisions();
        let view = node.view();
        Self {
            changes: Arc::new(ChangeLog::new(view.revision)),
            node,
            revisions,
            recorded: view.into(),
        }
    }

    /// Records changes for as long as the cluster publishes them.
    pub async fn run(self: Arc<Self>) {
        let mut revisions = self.revisions.clone();
        while revisions.changed().await.is_ok() {
            let view = self.node.view();
            self.changes.record(&self.recorded.load(), &view);
            self.recorded.store(view);
            // Batches changes that arrive in quick succession.
            tokio::time::sleep(limits::WATCH_BATCH_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::{Object, Storage};
    use argosy_model::clock::UnixMillis;
    use argosy_model::ids::Name;

    use super::*;

    fn with_storage(view: &View, name: &str, revision: u64) -> View {
        let mut next = view.clone();
        next.revision = revision;
        let object = Object {
            name: Name::parse(name).unwrap(),
            spec: Storage::in_folder(format!("/{revision}")),
            revision,
            changed_by: "anna".to_owned(),
            changed_at: UnixMillis(0),
        };
        next.storages.insert(object.name.clone(), Arc::new(object));
        next
    }

    fn changed_names(changes: &ChangeLog, since: u64) -> Vec<(u64, String)> {
        let (entries, _) = changes.since(since).unwrap();
        entries
            .into_iter()
            .map(|change| (change.revision, change.key.name.to_string()))
            .collect()
    }

    #[test]
    fn reports_each_object_once_from_any_revision() {
        let changes = ChangeLog::new(1);
        let one = View {
            revision: 1,
            ..View::default()
        };
        let two = with_storage(&one, "a", 2);
        let four = with_storage(&with_storage(&two, "b", 3), "a", 4);
        changes.record(&one, &two);
        changes.record(&two, &four);
        for (since, expected) in [(1, [true, true]), (2, [true, false])] {
            let (entries, _) = changes.since(since).unwrap();
            assert_eq!(
                entries.iter().map(|change| change.created).collect::<Vec<_>>(),
                expected
            );
        }
        let mut five = View {
            revision: 5,
            ..four.clone()
        };
        five.storages.remove("b");
        changes.record(&four, &five);
        assert_eq!(changed_names(&changes, 1), [(4, "a".to_owned()), (5, "b".to_owned())]);
        assert_eq!(changed_names(&changes, 4), [(5, "b".to_owned())]);
        assert_eq!(changed_names(&changes, 5), []);
        assert_eq!(changed_names(&changes, 9), []);
        assert_eq!(changes.since(0).unwrap_err(), RevisionTooOldError { oldest: 1 });
        assert_eq!(*changes.newest().borrow(), 5);
    }

    #[test]
    fn resets_when_deletions_are_incomplete() {
        let changes = ChangeLog::new(0);
        let one = with_storage(&View::default(), "a", 1);
        changes.record(&View::default(), &one);
        let mut nine = with_storage(&one, "b", 9);
        nine.deleted = argosy_model::catalog::Tombstones::starting_after(8);
        changes.record(&one, &nine);
        assert_eq!(changes.since(1).unwrap_err(), RevisionTooOldError { oldest: 9 });
        assert_eq!(changed_names(&changes, 9), []);
    }

    #[test]
    fn log_is_bounded_and_reports_oldest_revision() {
        let changes = ChangeLog::new(0);
        let mut view = View::default();
        let count = limits::MAX_WATCH_CHANGES as u64 + 10;
        for revision in 1..=count {
            let next = with_storage(&view, "a", revision);
            changes.record(&view, &next);
            view = next;
        }
        assert_eq!(changes.since(5).unwrap_err(), RevisionTooOldError { oldest: 10 });
        assert_eq!(changes.since(10).unwrap().0.len(), 1);
        assert_eq!(changes.ring.lock().entries.len(), limits::MAX_WATCH_CHANGES);
    }
}
