//! The state of the gateways in `GET /api/v1/status`.

use std::collections::BTreeMap;

use argosy_api::status::{GatewayState, GatewayStatus};
use argosy_model::catalog::{Gateway, Kind, Object, View};
use argosy_model::health::Finding;
use argosy_model::ids::Name;
use argosy_node::enforcement::EnforcementReport;
use argosy_node::peers::MemberResponse;
use argosy_util::text::enumerate;

/// Combines what the members report about a gateway.
pub(super) fn describe(
    view: &View,
    gateway: &Object<Gateway>,
    responses: &[MemberResponse<EnforcementReport>],
) -> GatewayStatus {
    let name = &gateway.name;

    let mut nodes = Vec::new();
    let mut errors = BTreeMap::<&str, Vec<&str>>::new();
    let mut latest = None;
    for MemberResponse { member, result, .. } in responses {
        let Some(report) = result.as_ref().ok().and_then(|report| report.gateways.get(name)) else {
            continue;
        };
        match &report.error {
            Some(error) => errors.entry(error).or_default().push(&member.name),
            None => {
                nodes.push(member.name.clone());
                latest = latest
                    .into_iter()
                    .chain([&report.statement])
                    .max_by_key(|statement| statement.revision);
            }
        }
    }

    let errors = errors
        .into_iter()
        .map(|(error, nodes)| format!("no connection from {}: {error}", enumerate(nodes)));
    let failures = latest.iter().flat_map(|statement| &statement.failures);
    let problems =
        Vec::from_iter(errors.chain(failures.map(|(service, reason)| format!("service {service}: {reason}"))));
    let published = view
        .services
        .values()
        .filter(|service| service.spec.port_on_gateway(name).is_some());
    GatewayStatus {
        name: name.clone(),
        address: gateway.spec.address.clone(),
        state: match gateway.spec.key() {
            _ if !gateway.spec.enabled => GatewayState::Disabled,
            None if !gateway.spec.is_in_service() => GatewayState::NotEnrolled,
            None => GatewayState::Unreachable,
            Some(_) if nodes.is_empty() => GatewayState::Unreachable,
            Some(_) if problems.is_empty() => GatewayState::Healthy,
            Some(_) => GatewayState::Degraded,
        },
        services: published.map(|service| service.name.clone()).collect(),
        version: latest.map(|statement| statement.version.clone()),
        connections: latest.map(|statement| statement.connections),
        nodes,
        problems,
    }
}

/// Returns the problems of the enrolled gateways, which make the cluster degraded.
pub(super) fn problems(gateways: &[GatewayStatus]) -> Vec<Finding> {
    let failing = gateways
        .iter()
        .filter(|gateway| matches!(gateway.state, GatewayState::Degraded | GatewayState::Unreachable));
    let finding = |name: &Name, problem| Finding::about(Kind::Gateway, name, format!("gateway {name}: {problem}"));
    failing
        .flat_map(|gateway| gateway.problems.iter().map(|problem| finding(&gateway.name, problem)))
        .collect()
}

/// Warns of gateways that are not enrolled, and of names that match no gateway or node.
pub(super) fn warnings(
    view: &View,
    gateways: &[GatewayStatus],
    members: &[MemberResponse<EnforcementReport>],
) -> Vec<Finding> {
    let mut warnings = Vec::new();

    for GatewayStatus { name, problems, .. } in gateways
        .iter()
        .filter(|gateway| gateway.state == GatewayState::NotEnrolled)
    {
        let message = format!("gateway {name} is not enrolled yet; {}", problems.join("; "));
        warnings.push(Finding::about(Kind::Gateway, name, message));
    }

    for Object { name, spec, .. } in view.gateways.values().map(|gateway| &**gateway) {
        for node in spec
            .weights
            .keys()
            .filter(|node| members.iter().all(|response| response.member.name != **node))
        {
            let message = format!(
                "gateway {name} has a weight for {node}, which is not a node; correct it with \
                 `argosy gateway set {name} --weight {node}=none`"
            );
            warnings.push(Finding::about(Kind::Gateway, name, message));
        }
    }

    let services = view
        .services
        .values()
        .map(|service| (Kind::Service, &service.name, &service.spec.gateways));
    let storages = view
        .storages
        .values()
        .filter_map(|storage| Some((Kind::Storage, &storage.name, &storage.spec.remote()?.gateways)));
    for (kind, name, used) in services.chain(storages) {
        for gateway in used.iter().filter(|gateway| !view.gateways.contains_key(*gateway)) {
            let message = format!(
                "{kind} {name} uses gateway {gateway}, which has been deleted; create it again, or change the list \
                 with `argosy {} set {name} --gateway`",
                kind.command()
            );
            warnings.push(Finding::about(kind, name, message));
        }
    }

    warnings
}
