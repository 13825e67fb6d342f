//! Assigns the leases of jobs to nodes, and deletes the state of jobs that no longer exist. Acts only on the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use argosy_cluster::{NodeId, RowQuery};
use argosy_model::catalog::limits::MAX_OPERATIONAL_OPS;
use argosy_model::catalog::{JobId, LeaseRecord, ObjectKey, OperationalOp, OperationalState, Transfer};
use argosy_model::clock::UnixMillis;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::batch::{commit_current, fence};
use super::configured::ConfiguredJobs;
use super::obstacles::Obstacles;
use super::{JobContext, LEASE_EXPIRY, LeaseError, POLL_INTERVAL};
use crate::NodeHandle;
use crate::peers::{MemberResponse, PeerRoute};

/// Returns whether a member can run jobs. It uses the limit of the waiting routes, so that a burst of other requests
/// does not make the member appear to have failed.
pub const CAPABILITY: PeerRoute<(), Capability> = PeerRoute::new("job-capability").waiting();
/// Timeout for a node's response to a poll.
const POLL_TIMEOUT: Duration = Duration::from_millis(1500);
/// Time for which a node must have been available before running transfers move to it, in milliseconds.
const REBALANCE_DELAY: i64 = 30_000;
/// Time for which another node must have been better able to run a job before it moves. The nodes notice a fault that
/// they share one after the other, and a move interrupts the work.
const OBSTACLE_DELAY: Duration = Duration::from_secs(10);
/// Number of removal operations at which a round adds no more, so that the next poll is not delayed for long.
const MAX_REMOVAL_OPS: usize = 5 * MAX_OPERATIONAL_OPS;

/// What a member tells the scheduler. It is requested twice a second, so it lists only faults.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Capability {
    /// Whether the node is drained, or a fault keeps it from running any job.
    pub refuses_jobs: bool,
    /// The storages, scanners and scripts that the node cannot use, so that the leader moves the jobs that need them.
    pub unusable: BTreeSet<ObjectKey>,
}

/// Whether a member can run jobs. A member that has been silent for [`LEASE_EXPIRY`] has no availability.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Availability {
    /// A voter that responds and is not drained.
    Available,
    /// A drained node, a learner, or a node that can run no job. Its leases move as soon as another node is available.
    Unwilling,
    /// A node that did not respond to the latest poll. It keeps its leases but gets no new ones.
    Silent,
}

/// Schedules jobs whenever this node is the leader.
pub async fn run(context: JobContext) {
    let node = &context.node;

    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if !node.is_confirmed_leader() {
            continue;
        }

        // A new leader starts afresh, since it cannot know what the previous one saw.
        let term = node.status().term;
        let mut scheduler = Scheduler::new(&context);
        while node.is_confirmed_leader() && node.status().term == term {
            if let Err(error) = scheduler.round(&context).await {
                tracing::debug!(%error, "failed to change the leases; will retry");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// What the leader retains between rounds.
struct Scheduler {
    jobs: ConfiguredJobs,
    /// The jobs that the next round must look at. The others are known to need no change.
    pending: BTreeSet<JobId>,
    /// The jobs of deleted partners, whose state is kept for an undo.
    kept: BTreeSet<JobId>,
    last_poll: Poll,
    last_response: BTreeMap<NodeId, Instant>,
    available_since: BTreeMap<NodeId, UnixMillis>,
    /// The number of nodes that have been available for [`REBALANCE_DELAY`].
    settled: usize,
    obstacles: Obstacles,
    misplaced: Misplaced,
}

impl Scheduler {
    fn new(context: &JobContext) -> Self {
        Self {
            jobs: ConfiguredJobs::new(context),
            pending: BTreeSet::new(),
            kept: BTreeSet::new(),
            last_poll: Poll::default(),
            last_response: BTreeMap::new(),
            available_since: BTreeMap::new(),
            settled: 0,
            obstacles: Obstacles::default(),
            misplaced: Misplaced::default(),
        }
    }

    async fn round(&mut self, context: &JobContext) -> Result<(), LeaseError> {
        let node = &context.node;
        let view = node.view();
        let state = &view.operational;

        let changes = self.jobs.update(&view);
        self.pending.extend(changes.jobs);
        if !self.kept.is_empty() {
            let kept = state.removals.kept_jobs();
            self.pending.extend(self.kept.extract_if(.., |job| !kept.contains(job)));
        }
        if self.jobs.ids().next().is_none() && state.leases.is_empty() {
            self.last_response.clear();
            self.available_since.clear();
            return Ok(());
        }

        let poll = poll(node, &mut self.last_response).await;
        let has_obstacles = poll.unusable.values().any(|objects| !objects.is_empty());
        if poll != self.last_poll || (changes.has_edits && has_obstacles) {
            self.pending.extend(self.jobs.ids().chain(state.leases.keys()).cloned());
        }

        self.obstacles.update(&self.pending, &self.jobs, &view, &poll.unusable);
        let overdue = self
            .misplaced
            .update(&self.pending, state, &self.obstacles, Instant::now());
        self.pending.extend(overdue.iter().cloned());
        self.last_poll = poll;

        let now = node.clock.now();
        let has_settled = self.update_availability(now);
        if self.pending.is_empty() && !has_settled {
            return Ok(());
        }

        let pending = std::mem::take(&mut self.pending).into_iter();
        let (wanted, mut obsolete): (Vec<_>, Vec<_>) = pending.partition(|job| self.jobs.get(job).is_some());
        // A job of an unknown kind belongs to a newer release.
        obsolete
            .retain(|job| state.leases.contains_key(job) && context.kinds.iter().any(|kind| kind.kind() == job.kind()));

        if !obsolete.is_empty() {
            let kept = state.removals.kept_jobs();
            self.kept.extend(obsolete.extract_if(.., |job| kept.contains(job)));
        }

        let mut assignments = plan(&wanted, state, &self.last_poll.nodes, &self.obstacles, &overdue);
        if assignments.is_empty() {
            assignments = rebalance(state, &self.available_since, &self.obstacles, now);
        }

        // These stay pending, because their changes can fail.
        self.pending = assignments
            .iter()
            .filter_map(fence)
            .map(|(job, _)| job.clone())
            .collect();
        self.pending.extend(obsolete.iter().cloned());
        commit(node, &assignments).await?;

        let mut removals = Vec::new();
        for job in &obsolete {
            if removals.len() < MAX_REMOVAL_OPS
                && let Some(lease) = state.leases.get(job)
            {
                removals.extend(removal_step(context, job, lease).await?);
            }
        }
        commit(node, &removals).await
    }

    /// Records since when each node has been available. Returns whether the number of settled nodes has changed.
    fn update_availability(&mut self, now: UnixMillis) -> bool {
        let previous = std::mem::take(&mut self.available_since);
        let mut settled = 0;

        for (node, availability) in &self.last_poll.nodes {
            if *availability == Availability::Available {
                let since = previous.get(node).copied().unwrap_or(now);
                self.available_since.insert(*node, since);
                settled += usize::from(now.0 - since.0 >= REBALANCE_DELAY);
            }
        }

        std::mem::replace(&mut self.settled, settled) != settled
    }
}

async fn commit(node: &NodeHandle, operations: &[OperationalOp]) -> Result<(), LeaseError> {
    for chunk in operations.chunks(MAX_OPERATIONAL_OPS) {
        let mut batch = chunk.to_vec();
        commit_current(node, &mut batch, |operation| operation).await?;
    }
    Ok(())
}

/// For each job, the token of its lease and since when another node has been better able to run it than the holder.
#[derive(Default)]
struct Misplaced(BTreeMap<JobId, (u64, Instant)>);

impl Misplaced {
    /// Checks the `changed` jobs again, and returns all jobs for which that has lasted for [`OBSTACLE_DELAY`].
    fn update(
        &mut self,
        changed: &BTreeSet<JobId>,
        state: &OperationalState,
        obstacles: &Obstacles,
        now: Instant,
    ) -> BTreeSet<JobId> {
        for job in changed {
            let previous = self.0.remove(job);
            let Some(lease) = state.leases.get(job) else {
                continue;
            };

            if lease.node.is_some_and(|holder| obstacles.has_better_node(job, holder)) {
                let previous = previous.filter(|(token, _)| *token == lease.token);
                self.0.insert(job.clone(), previous.unwrap_or((lease.token, now)));
            }
        }

        let mut overdue = BTreeSet::new();
        for (job, (_, since)) in &self.0 {
            if now.duration_since(*since) >= OBSTACLE_DELAY {
                overdue.insert(job.clone());
            }
        }
        overdue
    }
}

/// What the members have reported.
#[derive(Default, PartialEq)]
struct Poll {
    nodes: BTreeMap<NodeId, Availability>,
    /// The objects that each available node cannot use, except those that none can use.
    unusable: BTreeMap<NodeId, BTreeSet<ObjectKey>>,
}

async fn poll(node: &NodeHandle, last_response: &mut BTreeMap<NodeId, Instant>) -> Poll {
    let started = Instant::now();
    let mut nodes = BTreeMap::new();
    let mut unusable = BTreeMap::new();
    for MemberResponse { id, member, result } in node.call_all(CAPABILITY, &(), POLL_TIMEOUT).await {
        let last_response = last_response.entry(id).or_insert(started);
        let availability = match result.ok() {
            Some(report) => {
                *last_response = Instant::now();
                if member.voter && !report.refuses_jobs {
                    unusable.insert(id, report.unusable);
                    Availability::Available
                } else {
                    Availability::Unwilling
                }
            }
            None if last_response.elapsed() < LEASE_EXPIRY => Availability::Silent,
            None => continue,
        };
        nodes.insert(id, availability);
    }

    let mut shared: BTreeSet<ObjectKey> = unusable.values().next().cloned().unwrap_or_default();
    shared.retain(|object| unusable.values().all(|objects| objects.contains(object)));
    for objects in unusable.values_mut() {
        objects.retain(|object| !shared.contains(object));
    }

    Poll { nodes, unusable }
}

/// Returns the assignments that give each job that is `overdue` or has no suitable holder to the available node with the
/// fewest obstacles, then with the fewest jobs of its kind, and then with the fewest jobs.
fn plan(
    jobs: &[JobId],
    state: &OperationalState,
    nodes: &BTreeMap<NodeId, Availability>,
    obstacles: &Obstacles,
    overdue: &BTreeSet<JobId>,
) -> Vec<OperationalOp> {
    let available = nodes.iter().filter(|(_, state)| **state == Availability::Available);
    let mut loads: BTreeMap<_, BTreeMap<&str, usize>> = available.map(|(node, _)| (*node, BTreeMap::new())).collect();
    for (job, lease) in state.leases.iter() {
        if let Some(load) = lease.node.and_then(|node| loads.get_mut(&node)) {
            *load.entry(job.kind()).or_default() += 1;
        }
    }

    let mut operations = Vec::new();
    for job in jobs {
        let lease = state.leases.get(job);
        let holder = lease.and_then(|lease| lease.node);

        let best = loads.iter_mut().min_by_key(|(node, load)| {
            let total: usize = load.values().sum();
            (obstacles.count(job, **node), load.get(job.kind()).copied(), total)
        });

        let node = match (holder.and_then(|node| nodes.get(&node)), best) {
            (Some(Availability::Available), _) if !overdue.contains(job) => continue,
            (Some(Availability::Silent), _) | (Some(_), None) => continue,
            (_, Some((node, load))) => {
                *load.entry(job.kind()).or_default() += 1;
                Some(*node)
            }
            (None, None) if lease.is_some() && holder.is_none() => continue,
            (None, None) => None,
        };

        let job = job.clone();
        let token = lease.map(|lease| lease.token);
        operations.push(OperationalOp::Assign { job, token, node });
    }

    operations
}

/// Returns the moves of transfers to nodes that have returned, until no other node has two transfers more.
///
/// A move interrupts the files in flight, so a lease that was assigned while that node was available stays where it is.
fn rebalance(
    state: &OperationalState,
    available_since: &BTreeMap<NodeId, UnixMillis>,
    obstacles: &Obstacles,
    now: UnixMillis,
) -> Vec<OperationalOp> {
    let mut shares = Vec::new();
    for (node, since) in available_since {
        let candidates: Vec<_> = (state.leases.iter())
            .filter(|(job, lease)| lease.node == Some(*node) && job.kind() == Transfer::JOB_KIND)
            .collect();
        shares.push(Share {
            node: *node,
            since: *since,
            count: candidates.len(),
            candidates: candidates.into_iter(),
        });
    }

    std::iter::from_fn(|| next_move(&mut shares, obstacles, now)).collect()
}

/// The transfers of an available node during [`rebalance`].
struct Share<'a> {
    node: NodeId,
    since: UnixMillis,
    count: usize,
    /// The leases that have not been considered for a move yet.
    candidates: std::vec::IntoIter<(&'a JobId, &'a LeaseRecord)>,
}

/// Moves one transfer from the node that has the most to the settled node that has the fewest.
fn next_move(shares: &mut [Share<'_>], obstacles: &Obstacles, now: UnixMillis) -> Option<OperationalOp> {
    shares.sort_by_key(|share| (share.count, share.node));
    let (busiest, others) = shares.split_last_mut()?;
    let target = others
        .iter_mut()
        .find(|share| now.0 - share.since.0 >= REBALANCE_DELAY)?;
    if busiest.count <= target.count + 1 {
        return None;
    }

    let (job, lease) = busiest
        .candidates
        .find(|(job, lease)| lease.since < target.since && !obstacles.has_better_node(job, target.node))?;
    busiest.count -= 1;
    target.count += 1;

    Some(OperationalOp::Assign {
        job: job.clone(),
        token: Some(lease.token),
        node: Some(target.node),
    })
}

/// Returns the next step of removing a job: revoke its lease, delete its state in batches, and remove the lease.
async fn removal_step(
    context: &JobContext,
    job: &JobId,
    lease: &LeaseRecord,
) -> Result<Vec<OperationalOp>, LeaseError> {
    let job = job.clone();
    let token = lease.token;
    if lease.node.is_some() {
        let token = Some(token);
        return Ok(vec![OperationalOp::Assign { job, token, node: None }]);
    }

    let prefix = job.state_row("");
    let query = RowQuery {
        prefix: prefix.clone(),
        limit: MAX_OPERATIONAL_OPS,
        ..RowQuery::default()
    };
    let rows = context.node.rows(query).await?;
    if rows.is_empty() {
        return Ok(vec![OperationalOp::Remove { job, token }]);
    }

    let deletions = rows.iter().map(|row| OperationalOp::Store {
        job: job.clone(),
        token,
        key: String::from_utf8_lossy(&row.key[prefix.len()..]).into_owned(),
        value: None,
    });
    Ok(deletions.collect())
}

#[cfg(test)]
mod tests {
    use argosy_model::ids::Name;

    use super::Availability::{Available, Silent, Unwilling};
    use super::*;

    /// Returns the holder of each job after one round. Nodes are numbered from 1, and 0 means no holder. The `failing` ones
    /// cannot use something that every job needs.
    fn holders_after_planning(holders: &[u64], nodes: &[Availability], failing: &[u64]) -> Vec<u64> {
        let job = |index| JobId::new("test", &Name::parse(&format!("{index}")).unwrap());
        let jobs: Vec<_> = (0..holders.len()).map(job).collect();
        let mut state = OperationalState::default();
        for (job, holder) in jobs.iter().zip(holders).filter(|(_, holder)| **holder > 0) {
            let lease = LeaseRecord {
                node: Some(NodeId(*holder)),
                token: 7,
                since: UnixMillis(0),
                error: None,
                is_retired: false,
            };
            state.leases.put(job.clone(), lease);
        }
        let nodes: BTreeMap<_, _> = (1..).map(NodeId).zip(nodes.iter().copied()).collect();
        let counts = nodes.keys().map(|node| (*node, usize::from(failing.contains(&node.0))));
        let obstacles = Obstacles(jobs.iter().map(|job| (job.clone(), counts.clone().collect())).collect());
        let mut misplaced = Misplaced::default();
        let start = Instant::now();
        let changed = jobs.iter().cloned().collect();
        assert!(misplaced.update(&changed, &state, &obstacles, start).is_empty());
        let overdue = misplaced.update(&BTreeSet::new(), &state, &obstacles, start + OBSTACLE_DELAY);
        let mut holders = holders.to_vec();
        for operation in plan(&jobs, &state, &nodes, &obstacles, &overdue) {
            let OperationalOp::Assign { job, token, node } = operation else {
                panic!("{operation:?}");
            };
            assert_eq!(token, state.leases.get(&job).map(|lease| lease.token));
            holders[jobs.binary_search(&job).unwrap()] = node.map_or(0, |node| node.0);
        }
        holders
    }

    #[test]
    fn transfers_move_to_a_node_that_has_returned() {
        // Node 1 holds every job since time 1, and node 2 has been available since `returned`.
        for (kind, count, returned, now, moves) in [
            (Transfer::JOB_KIND, 5, 2, 2 + REBALANCE_DELAY, 2),
            (Transfer::JOB_KIND, 3000, 2, 2 + REBALANCE_DELAY, 1500),
            (Transfer::JOB_KIND, 1, 2, 2 + REBALANCE_DELAY, 0),
            (Transfer::JOB_KIND, 5, 2, 1 + REBALANCE_DELAY, 0),
            (Transfer::JOB_KIND, 5, 0, 2 + REBALANCE_DELAY, 0),
            ("backup", 5, 2, 2 + REBALANCE_DELAY, 0),
        ] {
            let job = |index| JobId::new(kind, &Name::parse(&format!("{index}")).unwrap());
            let jobs: Vec<_> = (0..count).map(job).collect();
            let lease = |node, since| LeaseRecord {
                node,
                token: 7,
                since: UnixMillis(since),
                error: None,
                is_retired: false,
            };
            let mut state = OperationalState::default();
            for job in &jobs {
                state.leases.put(job.clone(), lease(Some(NodeId(1)), 1));
            }
            let nodes = BTreeMap::from([(NodeId(1), UnixMillis(0)), (NodeId(2), UnixMillis(returned))]);
            let moved = rebalance(&state, &nodes, &Obstacles::default(), UnixMillis(now)).len();
            assert_eq!(moved, moves, "{kind} {count} {returned} {now}");
        }
    }

    #[test]
    fn leases_spread_and_move_only_when_necessary() {
        let check = |case: &str, before: &[u64], nodes: &[Availability], after: &[u64]| {
            assert_eq!(holders_after_planning(before, nodes, &[]), after, "{case}");
        };
        check("new jobs", &[1, 0, 0, 0], &[Available; 3], &[1, 2, 3, 1]);
        check("uneven load", &[1, 1], &[Available; 2], &[1, 1]);
        check("silent holder", &[1, 0], &[Silent, Available], &[1, 2]);
        check("lost holder", &[3, 1], &[Available; 2], &[2, 1]);
        check("drained holder", &[1], &[Unwilling, Available], &[2]);
        check("no available node", &[1, 3, 0], &[Unwilling, Silent], &[1, 0, 0]);
    }

    #[test]
    fn jobs_avoid_the_nodes_that_cannot_do_them() {
        let check = |case: &str, before: &[u64], failing: &[u64], after: &[u64]| {
            assert_eq!(
                holders_after_planning(before, &[Available; 3], failing),
                after,
                "{case}"
            );
        };
        check("new jobs", &[0, 0, 0], &[1], &[2, 3, 2]);
        check("failing holder", &[1, 2], &[1], &[3, 2]);
        check("one node is left", &[1, 2, 3], &[1, 3], &[2, 2, 2]);
        check("all nodes fail", &[1, 1], &[1, 2, 3], &[1, 1]);
    }
}
