//! Finds out which nodes are known to fail at a job.

use std::collections::{BTreeMap, BTreeSet};

use argosy_cluster::NodeId;
use argosy_model::catalog::{JobId, Kind, ObjectKey, View};

use super::configured::ConfiguredJobs;

/// For each job and available node, the number of objects that the job needs and the node cannot use. A job without
/// obstacles has no entry.
#[derive(Default)]
pub(super) struct Obstacles(pub(super) BTreeMap<JobId, BTreeMap<NodeId, usize>>);

impl Obstacles {
    /// Counts the obstacles to the `changed` jobs again. `unusable` has an entry for each available node.
    pub(super) fn update(
        &mut self,
        changed: &BTreeSet<JobId>,
        jobs: &ConfiguredJobs,
        view: &View,
        unusable: &BTreeMap<NodeId, BTreeSet<ObjectKey>>,
    ) {
        if unusable.values().all(BTreeSet::is_empty) {
            self.0.clear();
            return;
        }

        for job in changed {
            self.0.remove(job);
            let Some((kind, name)) = jobs.get(job) else {
                continue;
            };

            let needed = with_dependencies(view, kind.objects(name, view));
            let counts: BTreeMap<_, _> = unusable
                .iter()
                .map(|(node, objects)| (*node, objects.intersection(&needed).count()))
                .collect();
            if counts.values().any(|count| *count > 0) {
                self.0.insert(job.clone(), counts);
            }
        }
    }

    pub(super) fn count(&self, job: &JobId, node: NodeId) -> usize {
        self.0
            .get(job)
            .and_then(|counts| counts.get(&node))
            .map_or(0, |count| *count)
    }

    /// Returns whether another node has fewer obstacles to `job` than `node`.
    pub(super) fn has_better_node(&self, job: &JobId, node: NodeId) -> bool {
        let mut counts = self.0.get(job).into_iter().flat_map(BTreeMap::values);
        counts.any(|count| *count < self.count(job, node))
    }
}

/// Adds the storages, scanners and scripts that `objects` refer to, directly or through each other.
fn with_dependencies(view: &View, mut objects: Vec<ObjectKey>) -> BTreeSet<ObjectKey> {
    let mut found = BTreeSet::new();
    while let Some(key) = objects.pop() {
        if let Some(object) = view.object(&key)
            && found.insert(key)
        {
            let references = object.spec.references().into_iter();
            objects.extend(references.filter(|key| matches!(key.kind, Kind::Storage | Kind::Scanner | Kind::Script)));
        }
    }
    found
}
