//! Assigns the leases of jobs to nodes, and deletes the state of jobs that no longer exist. Acts only on the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use argosy_cluster::{NodeId, RowQuery};
use argosy_model::catalog::limits::MAX_OPERATIONAL_OPS;
use argosy_model::catalog::{JobId, LeaseRecord, ObjectKey, OperationalOp, OperationalState, Transfer};
use argosy_model::clock::UnixMillis;

use super::obstacles::Obstacles;
use super::{JobContext, LEASE_EXPIRY, LeaseError, POLL_INTERVAL};
use crate::NodeHandle;
use crate::peers::MemberResponse;

/// Timeout for a node's response to a poll.
const POLL_TIMEOUT: Duration = Duration::from_millis(1500);
/// Time for which a node must have been available before running transfers move to it, in milliseconds.
const REBALANCE_DELAY: i64 = 30_000;
/// Time for which another node must have been better able to run a job before it moves. The nodes notice a fault that
/// they share one after the other, and a move interrupts the work.
const OBSTACLE_DELAY: Duration = Duration::from_secs(10);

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
    // When each member last responded. A new leader starts afresh, since it cannot know what the previous one saw.
    let mut last_response = BTreeMap::new();
    let mut term = 0;
    let mut available_since = BTreeMap::new();
    let mut misplaced = Misplaced::default();

    loop {
        tokio::time::sleep(POLL_INTERVAL).await;

        let status = context.node.status();
        let view = context.node.view();
        let jobs: Vec<_> = context.configured(&view).into_keys().collect();
        let is_leader = context.node.is_confirmed_leader();
        let is_active = is_leader && !(jobs.is_empty() && view.operational.leases.is_empty());

        if !is_active || status.term != term {
            last_response = BTreeMap::new();
            term = status.term;
            available_since.clear();
        }
        if !is_active {
            continue;
        }

        let Poll { nodes, unusable } = poll(&context.node, &mut last_response).await;
        let obstacles = Obstacles::find(&context, &view, &unusable);
        let overdue = misplaced.update(&view.operational, &obstacles, Instant::now());

        let now = context.node.clock.now();
        available_since = (nodes.iter())
            .filter(|(_, state)| **state == Availability::Available)
            .map(|(node, _)| (*node, available_since.get(node).copied().unwrap_or(now)))
            .collect();
        let mut assignments = plan(&jobs, &view.operational, &nodes, &obstacles, &overdue);
        if assignments.is_empty() {
            assignments.extend(rebalance(&jobs, &view.operational, &available_since, &obstacles, now));
        }

        if let Err(error) = reconcile(&context, &jobs, &view.operational, &assignments).await {
            tracing::debug!(%error, "failed to change the leases; will retry");
        }
    }
}

async fn reconcile(
    context: &JobContext,
    jobs: &[JobId],
    state: &OperationalState,
    assignments: &[OperationalOp],
) -> Result<(), LeaseError> {
    for batch in assignments.chunks(MAX_OPERATIONAL_OPS) {
        context.commit_operations(batch.to_vec()).await?;
    }
    for (job, lease) in state.leases.iter() {
        // A job of an unknown kind belongs to a newer release.
        if jobs.binary_search(job).is_err() && context.kinds.iter().any(|kind| kind.kind() == job.kind()) {
            context
                .commit_operations(removal_step(context, job, lease).await?)
                .await?;
        }
    }
    Ok(())
}

/// Since when another node has been better able to run each job than the holder of its current token.
#[derive(Default)]
struct Misplaced(BTreeMap<(JobId, u64), Instant>);

impl Misplaced {
    /// Returns the jobs for which that has lasted for [`OBSTACLE_DELAY`].
    fn update(&mut self, state: &OperationalState, obstacles: &Obstacles, now: Instant) -> BTreeSet<JobId> {
        let previous = std::mem::take(&mut self.0);
        let mut overdue = BTreeSet::new();
        for (job, lease) in state.leases.iter() {
            if !lease.node.is_some_and(|holder| obstacles.has_better_node(job, holder)) {
                continue;
            }
            let key = (job.clone(), lease.token);
            let since = previous.get(&key).copied().unwrap_or(now);
            self.0.insert(key, since);
            if now.duration_since(since) >= OBSTACLE_DELAY {
                overdue.insert(job.clone());
            }
        }
        overdue
    }
}

/// What the members have reported.
struct Poll {
    nodes: BTreeMap<NodeId, Availability>,
    /// The objects that each available node cannot use.
    unusable: BTreeMap<NodeId, BTreeSet<ObjectKey>>,
}

async fn poll(node: &NodeHandle, last_response: &mut BTreeMap<NodeId, Instant>) -> Poll {
    let started = Instant::now();
    let mut nodes = BTreeMap::new();
    let mut unusable = BTreeMap::new();
    for MemberResponse { id, member, result } in node.member_reports(POLL_TIMEOUT).await {
        let last_response = last_response.entry(id).or_insert(started);
        let availability = match result.ok() {
            Some(report) => {
                *last_response = Instant::now();
                if member.voter && !report.drained && !report.refuses_jobs {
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

/// Returns the move of one transfer to a node that has returned, if another node has at least two transfers more.
///
/// A move interrupts the files in flight, so a lease that was assigned while that node was available stays where it is.
fn rebalance(
    jobs: &[JobId],
    state: &OperationalState,
    available_since: &BTreeMap<NodeId, UnixMillis>,
    obstacles: &Obstacles,
    now: UnixMillis,
) -> Option<OperationalOp> {
    let held_by = |node: NodeId| {
        let transfers = jobs.iter().filter(|job| job.kind() == Transfer::JOB_KIND);
        let leases = transfers.filter_map(|job| Some((job, state.leases.get(job)?)));
        leases.filter(move |(_, lease)| lease.node == Some(node))
    };

    let settled = available_since
        .iter()
        .filter(|(_, since)| now.0 - since.0 >= REBALANCE_DELAY);
    let (least, target, since) = settled
        .map(|(node, since)| (held_by(*node).count(), *node, *since))
        .min()?;
    let (most, busiest) = available_since
        .keys()
        .map(|node| (held_by(*node).count(), *node))
        .max()?;
    let (job, lease) =
        held_by(busiest).find(|(job, lease)| lease.since < since && !obstacles.has_better_node(job, target))?;
    (most > least + 1).then(|| OperationalOp::Assign {
        job: job.clone(),
        token: Some(lease.token),
        node: Some(target),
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
        assert!(misplaced.update(&state, &obstacles, start).is_empty());
        let overdue = misplaced.update(&state, &obstacles, start + OBSTACLE_DELAY);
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
            let mut moved = 0;
            while let Some(OperationalOp::Assign { job, node, .. }) =
                rebalance(&jobs, &state, &nodes, &Obstacles::default(), UnixMillis(now))
            {
                state.leases.put(job, lease(node, now));
                moved += 1;
            }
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
