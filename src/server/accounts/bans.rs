//! Bans of the whole cluster: carries failed logins to the leader, makes the bans that its sum asks for, and removes
//! those that have ended.
//!
//! Counting and deciding is left to `auth`; keeping out, to the listener and the reconciler.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use argosy_admin::peers::{self, Peers};
use argosy_auth::lockout::throttle::{FailureReport, Leader, Ledger, Standing, Totals};
use argosy_cluster::{Cluster, NodeId, PeerService, PeerServiceError, RefusedJoin, RequestId};
use argosy_events::metrics::Samples;
use argosy_events::{Event, Journal};
use argosy_model::catalog::{
    Actor, Ban, BanTarget, Catalog, Command, Expected, Kind, ObjectKey, Outcome, Rejection, Spec, Transaction, View,
};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::Name;
use argosy_net::LogLimiter;
use argosy_session::slots::LeaderError;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::Instant;

use super::session_slots;
use crate::server::cluster::clock_skew;
use crate::server::limits;

/// A failure of a catalog change that the node proposes itself.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum NodeChangeError {
    #[error(transparent)]
    RequestId(#[from] argosy_auth::password::RandomError),
    #[error(transparent)]
    Propose(#[from] argosy_cluster::ProposeError),
    #[error("{0}")]
    Rejected(Rejection),
}

/// The reason why this node cannot act as the leader.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum NotLeadingError {
    #[error("the node is starting")]
    Starting,
    #[error("this node does not lead")]
    NotLeader,
}

/// The route by which a node tells the leader of a failed login.
const LOGIN_FAILED: &str = "login-failed";

/// This node's side of the shared count: it asks the leader, and answers when it leads.
pub struct BanCoordinator {
    cluster: OnceLock<Cluster<Catalog>>,
    ledger: Ledger,
    clock: Clock,
    node: String,
}

impl BanCoordinator {
    /// Nobody is asked before [`open`](Self::open).
    pub fn new(clock: Clock, node: String) -> Arc<Self> {
        Arc::new(Self {
            cluster: OnceLock::new(),
            ledger: Ledger::default(),
            clock,
            node,
        })
    }

    /// From now on there is a cluster.
    pub fn open(&self, cluster: Cluster<Catalog>) {
        let _ = self.cluster.set(cluster);
    }

    fn cluster(&self) -> Result<&Cluster<Catalog>, NotLeadingError> {
        self.cluster.get().ok_or(NotLeadingError::Starting)
    }

    /// The cluster, if this node leads it: who does not leaves counting to the leader.
    pub fn leading(&self) -> Result<&Cluster<Catalog>, NotLeadingError> {
        let cluster = self.cluster()?;
        let status = cluster.status();
        if status.role != "leader" || !status.quorum {
            return Err(NotLeadingError::NotLeader);
        }
        Ok(cluster)
    }

    /// The leader's answer to a report of the node `from`.
    async fn count(&self, from: NodeId, report: &FailureReport) -> Result<Totals, PeerServiceError> {
        let cluster = self.leading()?;
        let view = cluster.view();
        let mut totals = self.ledger.enter(from.0, report, &view.settings(), Instant::now());
        let now = self.clock.now();
        let due = self.ledger.due(&view, report, &totals, now);
        if due.is_empty() {
            return Ok(totals);
        }
        let revision = make(cluster, &self.clock, &self.node, &due).await?;
        self.ledger.settle(&due, report, &mut totals);
        for (name, ban) in &due {
            tracing::warn!(ban = %name, reason = %ban.reason, "banned for failed logins");
        }
        totals.revision = Some(revision);
        Ok(totals)
    }

    async fn ask(self: Arc<Self>, report: FailureReport) -> Result<Totals, LeaderError> {
        let cluster = self.cluster().map_err(LeaderError::request)?;
        let leader = cluster.status().leader.ok_or(LeaderError::NoLeader)?;
        let answer = cluster
            .call(
                leader,
                LOGIN_FAILED,
                peers::encode(&report).map_err(LeaderError::request)?,
                limits::TALLY_DEADLINE,
            )
            .await
            .map_err(LeaderError::request)?;
        let totals: Totals = peers::decode(LOGIN_FAILED, &answer).map_err(LeaderError::request)?;
        if let Some(revision) = totals.revision {
            let applied = cluster.applied(revision, limits::TALLY_DEADLINE).await;
            applied.map_err(LeaderError::request)?;
        }
        Ok(totals)
    }
}

/// What nodes ask of this one: the admin API's questions, and the shared counts.
pub struct NodePeers {
    admin: Arc<Peers>,
    desk: Arc<BanCoordinator>,
    journal: Journal,
    /// This machine's, which the others compare with theirs.
    machine: Clock,
    /// Which of the machines that were not let in the journal is told of: any stranger may ask, as often as it likes.
    refused: LogLimiter,
}

impl NodePeers {
    /// Answers from them; tells the journal of machines that were not let in.
    pub fn new(admin: Arc<Peers>, desk: Arc<BanCoordinator>, journal: Journal, machine: Clock) -> Arc<Self> {
        Arc::new(Self {
            admin,
            desk,
            journal,
            machine,
            refused: LogLimiter::default(),
        })
    }
}

impl PeerService for NodePeers {
    fn call<'a>(
        &'a self,
        from: NodeId,
        route: &'a str,
        request: Bytes,
    ) -> Pin<Box<dyn Future<Output = Result<Bytes, PeerServiceError>> + Send + 'a>> {
        if route == clock_skew::CLOCK {
            return Box::pin(async move { Ok(peers::encode(&self.machine.now())?) });
        }
        if route == session_slots::GIVE || route == session_slots::TELL {
            let registry = self.admin.registry();
            return Box::pin(async move { session_slots::answer(&self.desk, registry, from, route, &request) });
        }
        if route != LOGIN_FAILED {
            return self.admin.call(from, route, request);
        }
        Box::pin(async move {
            let report: FailureReport = peers::decode(LOGIN_FAILED, &request)?;
            Ok(peers::encode(&self.desk.count(from, &report).await?)?)
        })
    }

    fn may_wait(&self, route: &str) -> bool {
        self.admin.may_wait(route)
    }

    fn join_refused(&self, refused: RefusedJoin) {
        let RefusedJoin { from, name, reason } = refused;
        self.refused.record(&self.journal, reason, |reason| Event::JoinRefused {
            name,
            peer: from,
            reason,
        });
    }
}

/// The desk as the authenticator knows it.
pub struct DeskLeader(pub Arc<BanCoordinator>);

impl Leader for DeskLeader {
    fn standing(&self) -> Standing {
        let Ok(cluster) = self.0.cluster() else {
            return Standing {
                is_led: false,
                voters: 1,
            };
        };
        let status = cluster.status();
        let voters = status.members.values().filter(|member| member.voter).count();
        Standing {
            is_led: status.leader.is_some() && status.quorum,
            voters: u32::try_from(voters).unwrap_or(u32::MAX),
        }
    }

    fn report(&self, report: FailureReport) -> BoxFuture<'static, Result<Totals, LeaderError>> {
        Box::pin(self.0.clone().ask(report))
    }
}

/// Makes bans; gives the revision that has them.
async fn make(
    cluster: &Cluster<Catalog>,
    clock: &Clock,
    node: &str,
    due: &[(Name, Ban)],
) -> Result<u64, NodeChangeError> {
    let view = cluster.view();
    let now = clock.now();
    let mut transaction = Transaction::default();
    for (name, ban) in due {
        let key = key(name);
        // One of this name that has ended is replaced; one that holds would have been found.
        let expected = match view.bans.get(name) {
            Some(former) => Expected::Revision(former.revision),
            None => Expected::Absent,
        };
        transaction.expected.push((key, expected));
        transaction.puts.push((name.clone(), Spec::Ban(ban.clone())));
    }
    match propose(cluster, node, now, transaction, limits::TALLY_DEADLINE).await? {
        (revision, Outcome::Applied) => Ok(revision),
        // Another report was faster: the ban is there.
        (revision, Outcome::Rejected(Rejection::Stale { .. })) => Ok(revision),
        (_, Outcome::Rejected(refusal)) => {
            tracing::error!(%refusal, "a ban could not be made");
            Err(NodeChangeError::Rejected(refusal))
        }
    }
}

fn key(name: &Name) -> ObjectKey {
    ObjectKey {
        kind: Kind::Ban,
        name: name.clone(),
    }
}

pub(in crate::server) async fn propose(
    cluster: &Cluster<Catalog>,
    node: &str,
    at: argosy_model::clock::UnixMillis,
    transaction: Transaction,
    deadline: Duration,
) -> Result<(u64, Outcome), NodeChangeError> {
    let command = Command {
        actor: Actor::Root { node: node.to_owned() },
        from: None,
        at,
        transaction,
    };
    let request = RequestId(argosy_admin::crypto::random::<16>()?);
    let committed = cluster.propose(request, command.encode(), deadline).await?;
    Ok((committed.revision, committed.outcome))
}

/// Removes bans that have ended, while this node leads, until `stop` turns true. Nobody waits for it: a ban that has
/// ended keeps nobody out.
pub async fn remove_ended(cluster: Cluster<Catalog>, clock: Clock, node: String, mut stop: watch::Receiver<bool>) {
    loop {
        tokio::select! {
            () = tokio::time::sleep(limits::BANS_LOOK_EVERY) => {}
            _ = stop.wait_for(|stop| *stop) => return,
        }
        if cluster.status().role != "leader" {
            continue;
        }
        // One that was removed too early by a clock that is ahead would be gone for good.
        let (view, ended_by) = (cluster.view(), clock.surely());
        let mut transaction = Transaction::default();
        let ended = view
            .bans
            .values()
            .filter(|ban| ban.spec.until.is_some_and(|until| until <= ended_by));
        for ban in ended.take(limits::BANS_REMOVED_AT_ONCE) {
            let revision = Expected::Revision(ban.revision);
            transaction.expected.push((key(&ban.name), revision));
            transaction.deletes.push(key(&ban.name));
        }
        if transaction.deletes.is_empty() {
            continue;
        }
        // A ban that was changed meanwhile makes this one void; the next look sees it as it is.
        match propose(&cluster, &node, clock.now(), transaction, limits::RESEAL_CHANGE_MAX).await {
            Ok((_, outcome)) => tracing::debug!(?outcome, "bans that have ended were removed"),
            Err(reason) => tracing::warn!(%reason, "bans that have ended are not removed yet"),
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
    use argosy_net::limits::REFUSALS_RECORDED_PER_SECOND;

    use super::*;

    #[test]
    fn a_stranger_who_asks_to_join_without_end_does_not_fill_the_journal() {
        let folder = tempfile::tempdir().unwrap();
        let journal = Journal::open(folder.path(), "n", Clock::system()).unwrap();
        let admin = Peers::new(Arc::default(), Arc::new(EnforcementReport::default));
        let peers = NodePeers::new(
            admin,
            BanCoordinator::new(Clock::system(), "n".to_owned()),
            journal,
            Clock::system(),
        );
        for _ in 0..1_000 {
            peers.join_refused(RefusedJoin {
                from: "192.0.2.1:5".parse().unwrap(),
                name: "stranger".to_owned(),
                reason: "no such token".to_owned(),
            });
        }
        let file = std::fs::read_dir(folder.path()).unwrap().next().unwrap().unwrap();
        let recorded = std::fs::read_to_string(file.path()).unwrap().lines().count();
        let expected = REFUSALS_RECORDED_PER_SECOND as usize..500;
        assert!(expected.contains(&recorded), "{recorded}");
    }
}
