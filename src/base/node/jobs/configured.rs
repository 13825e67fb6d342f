//! Follows which jobs the configuration calls for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use argosy_model::catalog::tables::operational::OperationalState;
use argosy_model::catalog::{JobId, Kind, View};
use argosy_model::ids::Name;

use super::{Job, JobContext};

/// The jobs that a view calls for.
pub(super) struct ConfiguredJobs {
    view: Arc<View>,
    /// Each kind with its instances.
    kinds: Vec<(Arc<dyn Job>, BTreeSet<Name>)>,
    jobs: BTreeMap<JobId, (Arc<dyn Job>, Name)>,
}

/// What differs between two views.
pub(super) struct Changes {
    /// The jobs that were added or removed, or whose lease has changed.
    pub jobs: BTreeSet<JobId>,
    /// Whether the other jobs may need different objects than before.
    pub has_edits: bool,
}

/// Iterates over the storages that are being moved.
fn moving(state: &OperationalState) -> impl Iterator<Item = &Name> {
    state.storage_moves.running().map(|(storage, _)| storage)
}

impl ConfiguredJobs {
    /// Lists the jobs of the node's current view.
    pub(super) fn new(context: &JobContext) -> Self {
        let kinds = context.kinds.iter().map(|kind| (kind.clone(), BTreeSet::new()));
        let mut configured = Self {
            view: context.node.view(),
            kinds: kinds.collect(),
            jobs: BTreeMap::new(),
        };

        configured.list();
        configured
    }

    /// Advances to `view`. Takes constant time unless something has changed that [`Job::instances`] may read.
    pub(super) fn update(&mut self, view: &Arc<View>) -> Changes {
        let before = std::mem::replace(&mut self.view, view.clone());
        let old = &before.operational;
        let new = &view.operational;

        let mut jobs: BTreeSet<_> = old.changed_leases(new).cloned().collect();
        let mut has_edits = old.removals != new.removals || old.quotas.folders.len() != new.quotas.folders.len();
        let mut must_list = has_edits
            || !jobs.is_empty()
            || old.migrations != new.migrations
            || !moving(old).eq(moving(new))
            || old.alerts.is_empty() != new.alerts.is_empty();

        for kind in Kind::ALL {
            for (name, revision) in before.changed(view, kind) {
                must_list = true;
                has_edits |= revision.is_some() && before.contains(kind, &name);
            }
        }

        if must_list {
            jobs.extend(self.list());
        }
        Changes { jobs, has_edits }
    }

    /// Returns the kind and the name of `job`. One that still has the state of a deleted object is left out, so that
    /// the scheduler removes that state first.
    pub(super) fn get(&self, job: &JobId) -> Option<&(Arc<dyn Job>, Name)> {
        let lease = self.view.operational.leases.get(job);
        if lease.is_some_and(|lease| lease.is_retired) {
            return None;
        }

        self.jobs.get(job)
    }

    /// Iterates over the jobs, including those that [`get`](Self::get) leaves out.
    pub(super) fn ids(&self) -> impl Iterator<Item = &JobId> {
        self.jobs.keys()
    }

    /// Asks every kind for its instances, and returns the jobs that were added or removed.
    fn list(&mut self) -> Vec<JobId> {
        let mut changed = Vec::new();

        for (kind, known) in &mut self.kinds {
            let names = BTreeSet::from_iter(kind.instances(&self.view));
            for name in names.symmetric_difference(known) {
                let job = JobId::new(kind.kind(), name);
                if names.contains(name) {
                    self.jobs.insert(job.clone(), (kind.clone(), name.clone()));
                } else {
                    self.jobs.remove(&job);
                }
                changed.push(job);
            }
            *known = names;
        }

        changed
    }
}
