//! Cluster-wide bans: reports failed logins to the leader, creates the bans that the totals call for, and removes
//! expired bans.
//!
//! `throttle` counts failures and decides when to ban. The listeners and the reconciler enforce the bans.

use std::sync::Arc;

use argosy_cluster::{NodeId, PeerServiceError};
use argosy_events::metrics::Samples;
use argosy_model::catalog::{
    Ban, BanTarget, Kind, ObjectKey, Outcome, Precondition, Rejection, Spec, Transaction, View,
};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_node::peers::{PeerRoute, PeerRouter};
use argosy_node::supervisor::{StopSignal, next_round};
use argosy_node::{CommitError, NodeHandle};
use argosy_session::slots::LeaderError;
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::limits;
use crate::lockout::throttle::{FailureAggregator, FailureReport, FailureReporter, FailureTotals, LeaderStatus};

/// Peer route on which a node reports a failed login to the leader.
const LOGIN_FAILED_ROUTE: PeerRoute<FailureReport, FailureTotals> = PeerRoute::new("login-failed");

/// Aggregates the members' reports while this node is the leader.
pub fn add_route(router: &mut PeerRouter, node: &NodeHandle) {
    let state = (node.clone(), Arc::new(FailureAggregator::default()));
    router.add(
        LOGIN_FAILED_ROUTE,
        &state,
        |(node, aggregator), from, report| async move { handle_report(&node, &aggregator, from, &report).await },
    );
}

/// Records a report from node `from`, creates any required bans and returns the totals.
async fn handle_report(
    node: &NodeHandle,
    aggregator: &FailureAggregator,
    from: NodeId,
    report: &FailureReport,
) -> Result<FailureTotals, PeerServiceError> {
    if !node.is_confirmed_leader() {
        return Err(LeaderError::NotLeader.into());
    }
    let view = node.view();
    let mut totals = aggregator.record(from.0, report, Instant::now());
    let new_bans = aggregator.required_bans(&view, report, &totals, node.clock.now());
    if new_bans.is_empty() {
        return Ok(totals);
    }
    let revision = create_bans(node, &new_bans).await?;
    aggregator.settle(&new_bans, report, &mut totals);
    for (name, ban) in &new_bans {
        tracing::warn!(ban = %name, reason = %ban.reason, "ban created after failed logins");
    }
    totals.revision = Some(revision);
    Ok(totals)
}

impl FailureReporter for NodeHandle {
    fn leader_status(&self) -> LeaderStatus {
        let status = self.status();
        let voters = status.members.values().filter(|member| member.voter).count();
        LeaderStatus {
            has_leader: status.leader.is_some() && status.quorum,
            voters: u32::try_from(voters).unwrap_or(u32::MAX),
        }
    }

    fn report(&self, report: FailureReport) -> BoxFuture<'static, Result<FailureTotals, LeaderError>> {
        let node = self.clone();
        Box::pin(async move {
            let leader = node.status().leader.ok_or(LeaderError::NoLeader)?;
            let totals = node.call(leader, LOGIN_FAILED_ROUTE, &report, limits::FAILURE_COUNT_TIMEOUT);
            let totals = totals.await.map_err(LeaderError::request)?;
            if let Some(revision) = totals.revision {
                let applied = node.applied(revision, limits::FAILURE_COUNT_TIMEOUT).await;
                applied.map_err(LeaderError::request)?;
            }
            Ok(totals)
        })
    }
}

/// Creates the bans and returns a revision that contains them.
async fn create_bans(node: &NodeHandle, new_bans: &[(Name, Ban)]) -> Result<u64, CommitError> {
    let view = node.view();
    let mut transaction = Transaction::default();
    for (name, ban) in new_bans {
        let key = ban_key(name);
        // An existing ban with this name has expired and is replaced. If it were active, no new ban would have been
        // required.
        let expected = match view.bans.get(name) {
            Some(existing) => Precondition::Revision(existing.revision),
            None => Precondition::Absent,
        };
        transaction.expected.push((key, expected));
        transaction.puts.push((name.clone(), Spec::Ban(ban.clone())));
    }

    let committed = node.propose(transaction).submit(limits::FAILURE_COUNT_TIMEOUT).await?;
    match committed.outcome {
        // If a precondition fails, a concurrent report has already created the ban.
        Outcome::Applied | Outcome::Requested | Outcome::Rejected(Rejection::PreconditionFailed { .. }) => {
            Ok(committed.revision)
        }
        Outcome::Rejected(rejection) => {
            tracing::error!(%rejection, "failed to create a ban");
            Err(CommitError::Rejected(rejection))
        }
    }
}

fn ban_key(name: &Name) -> ObjectKey {
    ObjectKey {
        kind: Kind::Ban,
        name: name.clone(),
    }
}

/// Removes expired bans while this node is the leader, until `stop` is set. This is only cleanup: an expired ban has no
/// effect.
pub async fn remove_expired(node: NodeHandle, mut stop: StopSignal) {
    while next_round(&mut stop, limits::BAN_GC_INTERVAL).await {
        if !node.is_leader() {
            continue;
        }

        // Use the lower bound of the time, because a ban removed early by a fast clock cannot be restored.
        let view = node.view();
        let cutoff = node.clock.now_lower_bound();

        let mut transaction = Transaction::default();
        let expired = view
            .bans
            .values()
            .filter(|ban| ban.spec.until.is_some_and(|until| until <= cutoff));
        for ban in expired.take(limits::BAN_GC_BATCH_SIZE) {
            let revision = Precondition::Revision(ban.revision);
            transaction.expected.push((ban_key(&ban.name), revision));
            transaction.deletes.push(ban_key(&ban.name));
        }

        if transaction.deletes.is_empty() {
            continue;
        }

        // If one of the bans was changed concurrently, the transaction is rejected and the next round sees the new
        // version.
        match node.propose(transaction).submit(limits::BAN_GC_TIMEOUT).await {
            Ok(outcome) => tracing::debug!(?outcome, "proposed removal of expired bans"),
            Err(reason) => tracing::warn!(%reason, "failed to remove expired bans; will retry"),
        }
    }
}

/// Reports the number of bans in `view` that are active at `now`.
pub fn report_metrics(samples: &mut Samples, view: &View, now: UnixMillis) {
    let mut counts = [("network", 0), ("account", 0)];
    for ban in view
        .bans
        .values()
        .filter(|ban| ban.spec.until.is_none_or(|end| end > now))
    {
        counts[usize::from(matches!(ban.spec.target, BanTarget::Account(_)))].1 += 1;
    }
    for (target, count) in counts {
        samples.gauge("argosy_bans", "Active bans by target.", &[("target", target)], count);
    }
}
