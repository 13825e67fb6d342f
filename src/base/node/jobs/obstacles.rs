//! Finds out which nodes are known to fail at a job.

use std::collections::{BTreeMap, BTreeSet};

use argosy_cluster::NodeId;
use argosy_model::catalog::{JobId, Kind, ObjectKey, View};

use super::JobContext;

/// For each job and available node, the number of objects that the job needs and the node cannot use. Objects that no
/// node can use are not counted.
#[derive(Default)]
pub(super) struct Obstacles(pub(super) BTreeMap<JobId, BTreeMap<NodeId, usize>>);

impl Obstacles {
    /// `unusable` holds what each available node has reported.
    pub(super) fn find(context: &JobContext, view: &View, unusable: &BTreeMap<NodeId, BTreeSet<ObjectKey>>) -> Self {
        let mut relevant: BTreeSet<_> = unusable.values().flatten().collect();
        relevant.retain(|object| unusable.values().any(|objects| !objects.contains(*object)));
        let mut obstacles = Self::default();
        if relevant.is_empty() {
            return obstacles;
        }
        for (job, (kind, name)) in context.configured(view) {
            let mut needed = with_dependencies(view, kind.objects(&name, view));
            needed.retain(|object| relevant.contains(object));
            let counts = unusable
                .iter()
                .map(|(node, objects)| (*node, objects.intersection(&needed).count()));
            obstacles.0.insert(job, counts.collect());
        }
        obstacles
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
