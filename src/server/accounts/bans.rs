//! Cluster-wide bans: reports failed logins to the leader, creates the bans that the totals call for, and removes
//! expired bans.
//!
//! `auth` counts failures and decides when to ban. The listeners and the reconciler enforce the bans.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use argosy_admin::peers::{self, PeerHandler};
use argosy_auth::lockout::throttle::{FailureAggregator, FailureReport, FailureReporter, FailureTotals, LeaderStatus};
use argosy_cluster::{Cluster, NodeId, PeerService, PeerServiceError, RejectedJoin, RequestId};
use argosy_events::metrics::Samples;
use argosy_events::{Event, Journal};
use argosy_model::catalog::{
    Ban, BanTarget, Catalog, Command, Kind, ObjectKey, Outcome, Precondition, Rejection, Spec, Transaction, View,
};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::Name;
use argosy_net::LogLimiter;
use argosy_session::slots::LeaderError;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{bandwidth, session_slots};
use crate::cluster::clock_skew;
use crate::limits;
use crate::storage_probe::{self, StorageProbes};

/// A failure of a catalog change that the node proposes itself.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum NodeChangeError {
    #[error(transparent)]
    RequestId(#[from] argosy_crypto::RandomError),
    #[error(transparent)]
    Propose(#[from] argosy_cluster::ProposeError),
    #[error("{0}")]
    Rejected(Rejection),
}

/// The reason why this node cannot act as the leader.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum NotLeaderError {
    #[error("the node is starting")]
    Starting,
    #[error("this node is not the leader")]
    NotLeader,
}

/// Peer route on which a node reports a failed login to the leader.
const LOGIN_FAILED_ROUTE: &str = "login-failed";

/// This node's part in counting failed logins across the cluster. Sends reports to the leader, and aggregates them
/// while this node is the leader.
pub struct BanCoordinator {
    cluster: OnceLock<Cluster<Catalog>>,
    aggregator: FailureAggregator,
    clock: Clock,
    node: String,
}

impl BanCoordinator {
    /// Creates a coordinator. Reports fail until [`set_cluster`](Self::set_cluster) is called.
    pub fn new(clock: Clock, node: String) -> Arc<Self> {
        Arc::new(Self {
            cluster: OnceLock::new(),
            aggregator: FailureAggregator::default(),
            clock,
            node,
        })
    }

    /// Provides the cluster handle once the cluster has started.
    pub fn set_cluster(&self, cluster: Cluster<Catalog>) {
        let _ = self.cluster.set(cluster);
    }

    fn cluster(&self) -> Result<&Cluster<Catalog>, NotLeaderError> {
        self.cluster.get().ok_or(NotLeaderError::Starting)
    }

    /// Returns the cluster handle if this node is the leader and has a quorum. Only the leader aggregates counts.
    pub fn require_leader(&self) -> Result<&Cluster<Catalog>, NotLeaderError> {
        let cluster = self.cluster()?;
        let status = cluster.status();
        if status.role != "leader" || !status.quorum {
            return Err(NotLeaderError::NotLeader);
        }
        Ok(cluster)
    }

    /// Handles a report from node `from` on the leader: records it, creates any required bans and returns the totals.
    async fn handle_report(&self, from: NodeId, report: &FailureReport) -> Result<FailureTotals, PeerServiceError> {
        let cluster = self.require_leader()?;
        let view = cluster.view();
        let mut totals = self.aggregator.record(from.0, report, &view.settings(), Instant::now());
        let now = self.clock.now();
        let new_bans = self.aggregator.required_bans(&view, report, &totals, now);
        if new_bans.is_empty() {
            return Ok(totals);
        }
        let revision = create_bans(cluster, &self.clock, &self.node, &new_bans).await?;
        self.aggregator.settle(&new_bans, report, &mut totals);
        for (name, ban) in &new_bans {
            tracing::warn!(ban = %name, reason = %ban.reason, "ban created after failed logins");
        }
        totals.revision = Some(revision);
        Ok(totals)
    }

    async fn send_report(self: Arc<Self>, report: FailureReport) -> Result<FailureTotals, LeaderError> {
        let cluster = self.cluster().map_err(LeaderError::request)?;
        let leader = cluster.status().leader.ok_or(LeaderError::NoLeader)?;
        let response = cluster
            .call(
                leader,
                LOGIN_FAILED_ROUTE,
                peers::encode(&report).map_err(LeaderError::request)?,
                limits::FAILURE_REPORT_TIMEOUT,
            )
            .await
            .map_err(LeaderError::request)?;
        let totals: FailureTotals = peers::decode(LOGIN_FAILED_ROUTE, &response).map_err(LeaderError::request)?;
        if let Some(revision) = totals.revision {
            let applied = cluster.applied(revision, limits::FAILURE_REPORT_TIMEOUT).await;
            applied.map_err(LeaderError::request)?;
        }
        Ok(totals)
    }
}

/// Dispatches requests from other nodes: admin queries, clock queries, session slots and failed login reports.
pub struct PeerDispatcher {
    admin: Arc<PeerHandler>,
    coordinator: Arc<BanCoordinator>,
    journal: Journal,
    /// The system clock, which other nodes compare with their own.
    system_clock: Clock,
    probes: StorageProbes,
    /// Rate limit for journaling rejected joins, because any unauthenticated client can send any number of them.
    join_rejections: LogLimiter,
}

impl PeerDispatcher {
    /// Creates a dispatcher that records rejected joins in `journal`.
    pub fn new(
        admin: Arc<PeerHandler>,
        coordinator: Arc<BanCoordinator>,
        journal: Journal,
        system_clock: Clock,
        probes: StorageProbes,
    ) -> Arc<Self> {
        Arc::new(Self {
            admin,
            coordinator,
            journal,
            system_clock,
            probes,
            join_rejections: LogLimiter::default(),
        })
    }
}

impl PeerService for PeerDispatcher {
    fn call<'a>(
        &'a self,
        from: NodeId,
        route: &'a str,
        request: Bytes,
    ) -> Pin<Box<dyn Future<Output = Result<Bytes, PeerServiceError>> + Send + 'a>> {
        if route == clock_skew::CLOCK_ROUTE {
            return Box::pin(async move { Ok(peers::encode(&self.system_clock.now())?) });
        }
        if route == session_slots::REQUEST_SLOT_ROUTE || route == session_slots::UPDATE_SLOTS_ROUTE {
            let registry = self.admin.registry();
            return Box::pin(async move {
                session_slots::handle_request(&self.coordinator, registry, from, route, &request)
            });
        }
        if route == bandwidth::ROUTE {
            return Box::pin(async move { bandwidth::handle_request(self.admin.registry(), &request) });
        }
        if route == storage_probe::ROUTE {
            return Box::pin(async move { Ok(self.probes.handle_request(&request).await?) });
        }
        if route != LOGIN_FAILED_ROUTE {
            return self.admin.call(from, route, request);
        }
        Box::pin(async move {
            let report: FailureReport = peers::decode(LOGIN_FAILED_ROUTE, &request)?;
            Ok(peers::encode(&self.coordinator.handle_report(from, &report).await?)?)
        })
    }

    fn may_wait(&self, route: &str) -> bool {
        route == storage_probe::ROUTE || self.admin.may_wait(route)
    }

    fn is_drained(&self) -> bool {
        self.admin.is_drained()
    }

    fn on_join_rejected(&self, rejected: RejectedJoin) {
        let RejectedJoin { from, name, reason } = rejected;
        self.join_rejections
            .record(&self.journal, reason, |reason| Event::JoinRejected {
                name,
                peer: from,
                reason,
            });
    }
}

/// Adapts [`BanCoordinator`] to the authenticator's [`FailureReporter`] trait.
pub struct ClusterFailureReporter(pub Arc<BanCoordinator>);

impl FailureReporter for ClusterFailureReporter {
    fn leader_status(&self) -> LeaderStatus {
        let Ok(cluster) = self.0.cluster() else {
            return LeaderStatus {
                has_leader: false,
                voters: 1,
            };
        };
        let status = cluster.status();
        let voters = status.members.values().filter(|member| member.voter).count();
        LeaderStatus {
            has_leader: status.leader.is_some() && status.quorum,
            voters: u32::try_from(voters).unwrap_or(u32::MAX),
        }
    }

    fn report(&self, report: FailureReport) -> BoxFuture<'static, Result<FailureTotals, LeaderError>> {
        Box::pin(self.0.clone().send_report(report))
    }
}

/// Creates the bans and returns a revision that contains them.
async fn create_bans(
    cluster: &Cluster<Catalog>,
    clock: &Clock,
    node: &str,
    new_bans: &[(Name, Ban)],
) -> Result<u64, NodeChangeError> {
    let view = cluster.view();
    let now = clock.now();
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
    match propose(cluster, node, now, transaction, limits::FAILURE_REPORT_TIMEOUT).await? {
        (revision, Outcome::Applied) => Ok(revision),
        // A concurrent report has already created the ban.
        (revision, Outcome::Rejected(Rejection::PreconditionFailed { .. })) => Ok(revision),
        (_, Outcome::Rejected(rejection)) => {
            tracing::error!(%rejection, "failed to create a ban");
            Err(NodeChangeError::Rejected(rejection))
        }
    }
}

fn ban_key(name: &Name) -> ObjectKey {
    ObjectKey {
        kind: Kind::Ban,
        name: name.clone(),
    }
}

pub(crate) async fn propose(
    cluster: &Cluster<Catalog>,
    node: &str,
    timestamp: argosy_model::clock::UnixMillis,
    transaction: Transaction,
    deadline: Duration,
) -> Result<(u64, Outcome), NodeChangeError> {
    let command = Command {
        actor: argosy_admin::security::local_user::node_actor(node),
        from: None,
        at: timestamp,
        transaction,
    };
    let request = RequestId(argosy_crypto::random::<16>()?);
    let committed = cluster.propose(request, command.encode(), deadline).await?;
    Ok((committed.revision, committed.outcome))
}

/// Removes expired bans while this node is the leader, until `stop` is set. This is only cleanup: an expired ban has no
/// effect.
pub async fn remove_expired(cluster: Cluster<Catalog>, clock: Clock, node: String, mut stop: watch::Receiver<bool>) {
    loop {
        tokio::select! {
            () = tokio::time::sleep(limits::BAN_GC_INTERVAL) => {}
            _ = stop.wait_for(|stop| *stop) => return,
        }
        if cluster.status().role != "leader" {
            continue;
        }
        // Use the lower bound of the time, because a ban removed early by a fast clock cannot be restored.
        let (view, cutoff) = (cluster.view(), clock.now_lower_bound());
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
        match propose(
            &cluster,
            &node,
            clock.now(),
            transaction,
            limits::RESEAL_PROPOSE_TIMEOUT,
        )
        .await
        {
            Ok((_, outcome)) => tracing::debug!(?outcome, "proposed removal of expired bans"),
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

#[cfg(test)]
mod tests {
    use argosy_admin::peers::EnforcementReport;
    use argosy_net::limits::MAX_RECORDS_PER_SECOND;

    use super::*;

    #[test]
    fn rejected_joins_do_not_flood_journal() {
        let dir = tempfile::tempdir().unwrap();
        let journal = Journal::open(dir.path(), "n", Clock::system()).unwrap();
        let admin = PeerHandler::new(Arc::default(), Arc::new(EnforcementReport::default));
        let peers = PeerDispatcher::new(
            admin,
            BanCoordinator::new(Clock::system(), "n".to_owned()),
            journal.clone(),
            Clock::system(),
            Default::default(),
        );
        for _ in 0..1_000 {
            peers.on_join_rejected(RejectedJoin {
                from: "192.0.2.1:5".parse().unwrap(),
                name: "stranger".to_owned(),
                reason: "no such token".to_owned(),
            });
        }
        journal.flush();
        let file = std::fs::read_dir(dir.path()).unwrap().next().unwrap().unwrap();
        let recorded = std::fs::read_to_string(file.path()).unwrap().lines().count();
        let expected = MAX_RECORDS_PER_SECOND as usize..500;
        assert!(expected.contains(&recorded), "{recorded}");
    }
}
