//! `GET /api/v1/status`: this node's view of the cluster and its members. Works without a quorum.

use argosy_api::Problem;
use argosy_api::status::{
    ClusterState, GetStatus, NodeIdentity, NodeReport, NodeRole, NodeState, NodeStatus, RaftHealth, ServiceState,
    ServiceStatus, Severity, Status, StorageStatus, Worker,
};
use argosy_audit::tracking::{Topic, failure_key};
use argosy_cluster::ClusterStatus;
use argosy_model::catalog::{Object, Service, View};
use argosy_model::health::{Finding, NodeFailure};
use argosy_node::enforcement::EnforcementReport;
use argosy_node::peers::MemberResponse;
use argosy_node::supervisor::{WorkerKind, WorkerStatus};
use futures_util::FutureExt;

use crate::limits;
use crate::request::dispatch::{Call, Route, route};
use crate::routes::cluster::node::{describe_member, member_name};
use crate::security::tenant_status;

pub(super) fn routes() -> Vec<Route> {
    vec![route(status)]
}

async fn status(call: Call, _: GetStatus) -> Result<Status, Problem> {
    if call.caller.tenants().is_none() {
        return Ok(of_cluster(&call).boxed().await);
    }
    let (status, sessions) = tokio::join!(
        of_cluster(&call).boxed(),
        crate::routes::accounts::session::count_by_node(&call).boxed()
    );
    Ok(tenant_status::visible(&call.view(), status, &sessions))
}

pub(crate) async fn of_cluster(call: &Call) -> Status {
    let status = call.node.status();
    let revision = call.node.view().revision;
    let (reports, handler_warnings) = tokio::join!(
        call.node.member_reports(limits::PEER_DEADLINE),
        crate::routes::automation::event_handler::warnings(call),
    );

    let view = call.node.view();
    let gateways = view.gateways.values();
    let gateways = Vec::from_iter(gateways.map(|gateway| super::gateway::describe(&view, gateway, &reports)));
    let gateway_warnings = super::gateway::warnings(&view, &gateways, &reports);

    let warnings = [
        warnings(&status, &reports),
        gateway_warnings,
        handler_warnings,
        crate::routes::automation::job::warnings(&view),
        argosy_review::undeliverable::warnings(&view),
        (call.health.warnings)(),
    ]
    .concat();
    let urgent = crate::routes::activity::file::warnings(call);
    let alerts = crate::routes::alerts::findings(call);

    // After a restore, the files must be back before the jobs are resumed.
    let mut problems = crate::routes::storages::storage::problems(&view);
    problems.extend(crate::routes::automation::job::problems(&view));
    problems.extend(super::gateway::problems(&gateways));

    // A node that has just joined replays the log, whose earlier member lists describe a healthy cluster without it.
    if !reports.iter().any(|report| report.id == status.node) {
        problems.push(Finding::general(format!(
            "{} is not in its own member list: it is still catching up, or it has been removed",
            call.node.name
        )));
    }

    let nodes: Vec<_> = reports
        .iter()
        .map(|report| node_status(&status, &view, revision, report))
        .collect();
    let has_findings =
        problems.len() + urgent.len() + warnings.len() > 0 || nodes.iter().any(|node| node.state != NodeState::Healthy);
    let starts = if has_findings {
        call.try_index(|index| index.latest(Topic::Failure).boxed()).await
    } else {
        None
    };
    let start = |subject: &str| Some(starts.as_ref()?.get(&failure_key(subject, &view))?.time);

    for node in &nodes {
        let name = &node.member.name;
        let failures = node.report.iter().flat_map(|report| &report.failures);
        let finding = |message, cause: &str| Finding::about("node", name, message).since(start(cause));
        problems.extend(failures.map(|failure| {
            finding(
                format!("{name}: {failure}"),
                failure.subject.as_deref().unwrap_or_default(),
            )
        }));
        problems.extend(
            node.unreachable
                .iter()
                .map(|reason| finding(format!("{name} is unreachable: {reason}"), &format!("node/{name}"))),
        );
    }

    let rate = |findings: Vec<Finding>, severity| {
        findings.into_iter().map(
            move |Finding {
                      message,
                      subject,
                      since,
                      affects,
                  }| argosy_api::status::Finding {
                // A node or a storage has findings that are not about its last failure.
                since: since.or_else(|| {
                    start(
                        subject
                            .as_ref()
                            .filter(|subject| !subject.starts_with("node/") && !subject.starts_with("storage/"))?,
                    )
                }),
                affects,
                severity,
                message,
                subject,
                alert: None,
            },
        )
    };

    let mut warning_messages = Vec::from_iter(alerts.iter().map(|finding| finding.message.clone()));
    warning_messages.extend(urgent.iter().chain(&warnings).map(|finding| finding.message.clone()));

    let is_reachable = |id| reports.iter().any(|report| report.id == id && report.result.is_ok());
    Status {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        node: NodeIdentity {
            id: status.node.0,
            name: call.node.name.clone(),
        },
        role: status.role.to_owned(),
        leader: status.leader.map(|leader| member_name(&status, leader)),
        quorum: status.quorum,
        state: match (status.quorum, problems.is_empty()) {
            (false, _) => ClusterState::NoQuorum,
            (true, false) => ClusterState::Degraded,
            (true, true) => ClusterState::Healthy,
        },
        problems: problems.iter().map(|finding| finding.message.clone()).collect(),
        warnings: warning_messages,
        findings: rate(problems, Severity::Problem)
            .chain(alerts)
            .chain(rate(urgent, Severity::Urgent))
            .chain(rate(warnings, Severity::Warning))
            .collect(),
        voters: status.voters(),
        failure_tolerance: status.failure_tolerance(is_reachable),
        cluster: status.cluster,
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
        sessions: call.registry.count(),
        workers: (call.health.workers)().into_iter().map(describe_worker).collect(),
        nodes,
        gateways,
    }
}

fn describe_worker(worker: WorkerStatus) -> Worker {
    Worker {
        name: worker.name.to_owned(),
        kind: match worker.kind {
            WorkerKind::Essential => "essential".to_owned(),
            WorkerKind::Housekeeping => "housekeeping".to_owned(),
        },
        state: worker.state.to_string(),
        restarts: worker.restarts,
        last_error: worker.last_error,
    }
}

/// `revision` is the revision of this node before it asked the member.
fn node_status(
    status: &ClusterStatus,
    view: &View,
    revision: u64,
    response: &MemberResponse<EnforcementReport>,
) -> NodeStatus {
    let member = describe_member(status, response.id, &response.member);
    let report = response.result.as_ref().ok();

    let services = view
        .services
        .iter()
        .map(|(name, service)| (name.clone(), service_state(service, &member.name, report)));
    let storages = view.storages.iter().map(|(name, storage)| {
        let (state, reason) = match report.map(|report| report.storages.get(name)) {
            Some(Some(storage)) => (storage.state.as_str().to_owned(), storage.reason.clone()),
            Some(None) => ("pending".to_owned(), None),
            None => ("unknown".to_owned(), None),
        };
        let object_store = report.and_then(|report| report.storages.get(name)?.object_store.clone());
        (
            name.clone(),
            StorageStatus {
                state,
                reason,
                remote: storage.spec.is_remote(),
                object_store: object_store.map(Into::into),
            },
        )
    });

    let failures = report.map_or_else(Vec::new, |report| {
        let failures = report.failures.iter().map(|(object, reason)| NodeFailure {
            subject: Some(object.clone()),
            reason: reason.clone(),
        });
        let starting = (report.revision == 0).then(|| "waiting for the initial configuration".to_owned());
        failures
            .chain(report.advice.clone())
            .chain(starting.map(NodeFailure::general))
            .collect()
    });

    NodeStatus {
        state: match report {
            None => NodeState::Unreachable,
            Some(_) if !failures.is_empty() => NodeState::Unhealthy,
            Some(report) if report.drained => NodeState::Drained,
            Some(_) => NodeState::Healthy,
        },
        role: match (member.leader, member.voter) {
            (true, _) => NodeRole::Leader,
            (false, true) => NodeRole::Voter,
            (false, false) => NodeRole::Learner,
        },
        drained: report.map(|report| report.drained),
        services: services.collect(),
        storages: storages.collect(),
        report: report.map(|report| NodeReport {
            version: report.version.clone(),
            sessions: report.sessions,
            enforced: report.revision,
            lag: revision.saturating_sub(report.revision),
            clock_offset_seconds: report.clock_offset_seconds,
            resources: report.resources,
            failures,
        }),
        unreachable: response.result.as_ref().err().map(ToString::to_string),
        member,
    }
}

/// Returns the conditions that an operator should know about, but that do not make the cluster degraded.
fn warnings(status: &ClusterStatus, reports: &[MemberResponse<EnforcementReport>]) -> Vec<Finding> {
    let mut warnings = Vec::new();

    let voters = status.voters();
    if voters > 0 && voters.is_multiple_of(2) {
        warnings.push(Finding::general(format!(
            "{voters} voters tolerate no more failures than {}; add a voter, or run `argosy node demote` for one",
            voters - 1
        )));
    }

    for MemberResponse { member, result, .. } in reports {
        let reported = result.iter().flat_map(|report| &report.warnings);
        warnings.extend(
            reported.map(|warning| Finding::about("node", &member.name, format!("{}: {warning}", member.name))),
        );
    }

    let mut reachable = reports
        .iter()
        .filter_map(|response| response.result.as_ref().ok())
        .peekable();
    if reachable.peek().is_some() && reachable.all(|report| report.drained) {
        let message = "every reachable node is drained, so no client can connect; run `argosy node undrain`";
        warnings.push(Finding::general(message.to_owned()));
    }

    warnings
}

/// Returns the state of a service on `node`. `report` is `None` if the node did not respond.
fn service_state(service: &Object<Service>, node: &str, report: Option<&EnforcementReport>) -> ServiceStatus {
    let address = report.and_then(|report| report.listening.get(&service.name));
    let failure = report.and_then(|report| report.failures.get(&format!("service/{}", service.name)));
    let state = match report {
        None => ServiceState::Unreachable,
        Some(report) if report.revision < service.revision => ServiceState::Pending,
        Some(_) if !service.spec.is_enabled_on(node) => ServiceState::Disabled,
        Some(_) if failure.is_some() => ServiceState::Failed,
        Some(_) if address.is_some() => ServiceState::Listening,
        Some(report) if report.drained => ServiceState::Drained,
        Some(_) => ServiceState::Pending,
    };
    ServiceStatus {
        state,
        address: address.map(ToString::to_string),
        reason: if state == ServiceState::Failed {
            failure.cloned()
        } else {
            None
        },
    }
}
