//! The status of the cluster for an administrator who is limited to tenants.
//!
//! Each struct is built field by field, and never with `..`, so that a new field does not compile until it is either
//! shown or hidden here.

use std::collections::BTreeMap;

use argosy_api::cluster::Member;
use argosy_api::status::{
    Finding, NodeIdentity, NodeReport, NodeStatus, RaftHealth, ServiceStatus, Status, StorageStatus,
};
use argosy_model::catalog::{Kind, View};
use argosy_model::health::NodeResources;

use super::tenants::has_account;

/// Returns the state of the cluster, of its nodes, and of the objects in `view`. `sessions` counts theirs by node.
pub fn visible(view: &View, status: Status, sessions: &BTreeMap<String, usize>) -> Status {
    let local_sessions = sessions.get(status.node.name.as_str()).copied().unwrap_or_default();
    let findings = Vec::from_iter(
        status
            .findings
            .into_iter()
            .filter_map(|finding| visible_finding(view, finding)),
    );

    Status {
        version: status.version,
        cluster: status.cluster,
        node: NodeIdentity {
            id: status.node.id,
            name: status.node.name,
        },
        role: status.role,
        leader: status.leader,
        quorum: status.quorum,
        state: status.state,
        voters: status.voters,
        failure_tolerance: status.failure_tolerance,
        term: status.term,
        committed: status.committed,
        applied: status.applied,
        last_log: status.last_log,
        feature_level: status.feature_level,
        state_hash: status.state_hash,
        health: RaftHealth {
            not_ready: status.health.not_ready,
            no_majority: status.health.no_majority,
            low_space: status.health.low_space,
            leader_last_contact_seconds: status.health.leader_last_contact_seconds,
        },
        warnings: findings.iter().map(|finding| finding.message.clone()).collect(),
        findings,
        nodes: status
            .nodes
            .into_iter()
            .map(|node| visible_node(view, node, sessions))
            .collect(),
        problems: Vec::new(),
        sessions: local_sessions,
        workers: Vec::new(),
        gateways: Vec::new(),
    }
}

/// Returns whether the object belongs to one of the tenants of `view`, and is not merely shared with them.
fn is_own(view: &View, kind: Kind, name: &str) -> bool {
    view.objects(kind).tenant(name).is_some()
}

fn visible_finding(view: &View, finding: Finding) -> Option<Finding> {
    let (kind, name) = finding.subject.as_deref()?.split_once('/')?;
    if !is_own(view, Kind::parse(kind)?, name) {
        return None;
    }
    let affects = finding.affects.into_iter().filter(|account| has_account(view, account));
    Some(Finding {
        severity: finding.severity,
        message: finding.message,
        subject: finding.subject,
        since: finding.since,
        affects: affects.collect(),
        alert: finding.alert,
    })
}

fn visible_node(view: &View, node: NodeStatus, sessions: &BTreeMap<String, usize>) -> NodeStatus {
    let sessions = sessions.get(node.member.name.as_str()).copied().unwrap_or_default();

    let services = node
        .services
        .into_iter()
        .filter(|(name, _)| view.services.contains_key(name));
    let services = services.map(|(name, service)| {
        let visible = ServiceStatus {
            state: service.state,
            address: service.address,
            reason: service.reason,
        };
        (name, visible)
    });

    let storages = node
        .storages
        .into_iter()
        .filter(|(name, _)| view.storages.contains_key(name));
    let storages = storages.map(|(name, storage)| {
        let is_own = is_own(view, Kind::Storage, name.as_str());
        let visible = StorageStatus {
            state: storage.state,
            remote: storage.remote,
            reason: if is_own { storage.reason } else { None },
            object_store: if is_own { storage.object_store } else { None },
        };
        (name, visible)
    });

    NodeStatus {
        member: Member {
            id: node.member.id,
            name: node.member.name,
            peer_address: node.member.peer_address,
            fingerprint: node.member.fingerprint,
            voter: node.member.voter,
            permanent_learner: node.member.permanent_learner,
            leader: node.member.leader,
            replicated: node.member.replicated,
        },
        state: node.state,
        role: node.role,
        drained: node.drained,
        unreachable: node.unreachable,
        services: services.collect(),
        storages: storages.collect(),
        report: node.report.map(|report| NodeReport {
            version: report.version,
            enforced: report.enforced,
            lag: report.lag,
            clock_offset_seconds: report.clock_offset_seconds,
            sessions,
            failures: Vec::new(),
            resources: NodeResources::default(),
        }),
    }
}
