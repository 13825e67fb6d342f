//! Metrics that are read from the state of the node at each scrape.

pub mod process;

use std::collections::BTreeMap;

use argosy_cluster::ClusterStatus;
use argosy_events::metrics::Samples;
use argosy_model::catalog::tables::change_requests::RequestState;
use argosy_model::catalog::{ServiceKind, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;

use crate::reconcile::EnforcementStatus;

/// Reports the version of the program.
pub fn build(samples: &mut Samples) {
    samples.gauge(
        "argosy_build_info",
        "Always 1. The label is the version of Argosy.",
        &[("version", env!("CARGO_PKG_VERSION"))],
        1,
    );
}

/// Reports the state of Raft as this node sees it.
pub fn cluster(samples: &mut Samples, status: &ClusterStatus) {
    samples.gauge("argosy_raft_term", "Current Raft term.", &[], status.term as f64);
    samples.gauge(
        "argosy_raft_is_leader",
        "1 if this node is the leader.",
        &[],
        status.leader == Some(status.node),
    );
    samples.gauge(
        "argosy_raft_has_leader",
        "1 if this node is, or is in contact with, a leader that has a quorum.",
        &[],
        status.leader.is_some(),
    );
    samples.gauge(
        "argosy_raft_leader_id",
        "Node ID of the leader, or 0 if no leader is known.",
        &[],
        status.leader.map_or(0.0, |id| id.0 as f64),
    );
    samples.gauge(
        "argosy_raft_quorum",
        "1 if this node had contact with a quorum within the last election timeout.",
        &[],
        status.quorum,
    );

    samples.gauge(
        "argosy_raft_committed_index",
        "Highest log index known to be committed.",
        &[],
        status.committed as f64,
    );
    samples.gauge(
        "argosy_raft_applied_index",
        "Highest log index applied on this node.",
        &[],
        status.applied as f64,
    );
    samples.gauge(
        "argosy_raft_apply_lag_entries",
        "Committed log entries not yet applied on this node.",
        &[],
        status.committed.saturating_sub(status.applied) as f64,
    );
    samples.gauge(
        "argosy_raft_last_log_index",
        "Highest index in the log of this node.",
        &[],
        status.last_log as f64,
    );

    for (kind, voter) in [("voter", true), ("learner", false)] {
        let count = status.members.values().filter(|member| member.voter == voter).count();
        samples.gauge(
            "argosy_raft_members",
            "Cluster members by kind.",
            &[("kind", kind)],
            count as f64,
        );
    }

    let name_of = |id: &argosy_cluster::NodeId| {
        let member = status.members.get(id);
        member.map_or_else(|| id.to_string(), |member| member.name.clone())
    };

    samples.gauge("argosy_raft_voters", "Number of voters.", &[], status.voters() as f64);
    let is_reachable = |id| id == status.node || status.peers.get(&id).is_some_and(|link| link.reachable);
    samples.gauge(
        "argosy_raft_failure_tolerance",
        "How many of the voters that this node can reach may fail without losing the quorum.",
        &[],
        status.failure_tolerance(is_reachable) as f64,
    );

    for (id, link) in &status.peers {
        let name = name_of(id);
        samples.gauge(
            "argosy_peer_reachable",
            "1 if the member responded to this node's last probe. Every node probes every other member once per \
             second.",
            &[("peer", &name)],
            link.reachable,
        );
        if let Some(round_trip) = link.round_trip
            && link.reachable
        {
            samples.gauge(
                "argosy_peer_round_trip_seconds",
                "Round trip from this node to each reachable member: the median of the last three probes.",
                &[("peer", &name)],
                round_trip.as_secs_f64(),
            );
        }
    }

    for (id, index) in &status.replicated {
        let name = name_of(id);
        samples.gauge(
            "argosy_raft_replicated_index",
            "Highest log index replicated to each member. Reported by the leader only.",
            &[("member", &name)],
            *index as f64,
        );
    }

    samples.counter(
        "argosy_raft_log_fsyncs_total",
        "Fsync calls on the Raft log.",
        &[],
        status.log_fsyncs as f64,
    );
    samples.counter(
        "argosy_raft_log_fsync_seconds_total",
        "Time spent in fsync calls on the Raft log.",
        &[],
        status.log_fsync_seconds,
    );

    samples.gauge(
        "argosy_state_diverged",
        "1 while this node's state differs from the majority's. The node is not ready until it is repaired.",
        &[],
        status.health.not_ready.is_some(),
    );
    samples.gauge(
        "argosy_state_without_majority",
        "1 while no majority of nodes has the same state. Changes are blocked until an operator intervenes.",
        &[],
        status.health.no_majority,
    );
    samples.gauge(
        "argosy_data_dir_low_space",
        "1 while the data directory is low on space. The node rejects changes while it is the leader.",
        &[],
        status.health.low_space,
    );
    samples.gauge(
        "argosy_leader_last_contact_seconds",
        "Time since the last contact with a leader confirmed by a quorum. Persists across restarts.",
        &[],
        status.health.leader_last_contact_seconds,
    );
}

/// Reports the progress of the reconciler.
pub fn enforcement(samples: &mut Samples, enforced: &EnforcementStatus) {
    samples.gauge(
        "argosy_enforced_revision",
        "Configuration revision that this node enforces.",
        &[],
        enforced.revision as f64,
    );
    samples.gauge(
        "argosy_enforcement_failures",
        "Objects that this node failed to enforce, such as a service whose port is in use.",
        &[],
        enforced.failures.len() as f64,
    );
}

/// Reports whether the node is ready.
pub fn ready(samples: &mut Samples, is_ready: bool) {
    samples.gauge("argosy_ready", "1 if the node is ready for clients.", &[], is_ready);
}

/// Reports the number of changes that wait for approval.
pub fn change_requests(samples: &mut Samples, view: &View, now: UnixMillis) {
    let requests = view.change_requests.all.values();
    let pending = requests
        .filter(|request| request.state(view, now) == RequestState::Pending)
        .count();
    samples.gauge(
        "argosy_change_requests_pending",
        "Changes that wait for approval.",
        &[],
        u32::try_from(pending).unwrap_or(u32::MAX),
    );
}

/// Reports the number of open sessions, given the protocol and the service of each. Every service has a series.
pub fn sessions<'a>(samples: &mut Samples, view: &'a View, sessions: impl Iterator<Item = (&'static str, &'a Name)>) {
    let mut counts = BTreeMap::new();
    for (name, service) in view.services.iter() {
        let protocol = match service.spec.kind {
            ServiceKind::Sftp => "sftp",
            ServiceKind::Ftp => "ftp",
            ServiceKind::Ftps | ServiceKind::FtpsImplicit => "ftps",
            ServiceKind::Http => "http",
            ServiceKind::Https => "https",
        };
        counts.insert((protocol, name), 0);
    }
    for session in sessions {
        *counts.entry(session).or_default() += 1;
    }
    for ((protocol, service), count) in counts {
        samples.gauge(
            "argosy_sessions",
            "Open sessions on this node.",
            &[("protocol", protocol), ("service", service.as_str())],
            count,
        );
    }
}

/// Reports the session limit of each service, and the logins that it has refused.
pub fn session_limits(samples: &mut Samples, view: &View, registry: &argosy_session::Registry) {
    for (name, service) in view.services.iter() {
        samples.gauge(
            "argosy_session_limit",
            "The maximum number of sessions on this node.",
            &[("service", name.as_str())],
            registry.session_limit(&service.spec),
        );
        samples.counter(
            "argosy_sessions_refused_total",
            "Logins that were refused because the service had reached its session limit on this node.",
            &[("service", name.as_str())],
            registry.refusals().of(name).map_or(0, |refusals| refusals.count) as f64,
        );
    }
}

/// Reports the health of each of the given storages.
pub fn storages<'a>(
    samples: &mut Samples,
    names: impl Iterator<Item = &'a Name>,
    is_unhealthy: impl Fn(&Name) -> bool,
) {
    for name in names {
        samples.gauge(
            "argosy_storage_unhealthy",
            "1 if the storage failed its latest probe, or failed when this node last used it.",
            &[("storage", name.as_str())],
            is_unhealthy(name),
        );
    }
}

#[cfg(test)]
mod tests;
