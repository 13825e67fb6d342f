//! `argosy status`: shows the state of the cluster as reported by one node.

use argosy_api::status::{ClusterState, GatewayStatus, GetStatus, NodeState, NodeStatus, Status};
use serde_json::{Value, json};

use crate::Context;
use crate::error::{CliError, Exit};
use crate::output::{self, ColumnOf, Format, describe, one_line};

const COLUMNS: &[ColumnOf<NodeStatus>] = &[
    ("ID", |node| json!(node.member.id)),
    ("NODE", |node| json!(node.member.name)),
    ("STATE", |node| json!(node.state)),
    ("ROLE", |node| json!(node.role)),
    ("PEER ADDRESS", |node| json!(node.member.peer_address)),
    ("ENFORCED REVISION", |node| {
        json!(node.report.as_ref().map(|report| report.enforced))
    }),
];

const GATEWAY_COLUMNS: &[ColumnOf<GatewayStatus>] = &[
    ("GATEWAY", |gateway| json!(gateway.name)),
    ("STATE", |gateway| json!(gateway.state)),
    ("ADDRESS", |gateway| json!(gateway.address)),
    ("CONNECTED NODES", |gateway| json!(gateway.nodes)),
    ("SERVICES", |gateway| json!(gateway.services)),
    ("CONNECTIONS", |gateway| json!(gateway.connections)),
];

/// Fetches and prints the cluster status. Fails unless the cluster is healthy.
pub async fn run(context: &Context) -> Result<(), CliError> {
    let status = context.call(GetStatus {}).await?;
    match context.format {
        Format::Table => print(&status)?,
        format => output::print_value(format, &status.json)?,
    }
    check(
        status.state,
        status.nodes.iter().map(|node| (&*node.member.name, node.state)),
        &status.storage_summary(),
    )
}

fn print(status: &Status) -> Result<(), CliError> {
    let node = &status.node.name;
    let leader = status.leader.as_deref().unwrap_or("none");
    let summary = [
        ("State", status.state.to_string().replace('-', " ")),
        ("Cluster", status.cluster.clone()),
        ("Leader", format!("{leader} (term {})", status.term)),
        (
            "Failure tolerance",
            format!("{} (voters: {})", status.failure_tolerance, status.voters),
        ),
        (
            "Revision",
            format!("{} (committed: {})", status.applied, status.committed),
        ),
        ("Reported by", format!("{node} (version {})", status.version)),
        ("Sessions", format!("{} on {node}", status.sessions)),
    ];

    output::emit(&(describe::align(&summary, "") + "\n"))?;
    output::print_table(Format::Table, COLUMNS, &status.nodes, &Value::Null)?;
    if !status.gateways.is_empty() {
        output::emit("\n")?;
        output::print_table(Format::Table, GATEWAY_COLUMNS, &status.gateways, &Value::Null)?;
    }

    let alerts = status.findings.iter().filter(|finding| finding.alert.is_some());
    let alerts = Vec::from_iter(alerts.map(|finding| finding.message.clone()));
    let mut warnings = status.warnings.clone();
    warnings.retain(|line| !alerts.contains(line));

    let sections = [
        ("Problems", &status.problems),
        ("Alerts (see `argosy alert list`)", &alerts),
        ("Warnings", &warnings),
    ];
    for (heading, items) in sections {
        let lines: String = items.iter().map(|item| format!("  {}\n", one_line(item))).collect();
        if !lines.is_empty() {
            output::emit(&format!("\n{heading}:\n{lines}"))?;
        }
    }

    Ok(())
}

/// Converts the state of the cluster to an exit code and a one-line summary.
fn check<'a>(
    cluster: ClusterState,
    nodes: impl Iterator<Item = (&'a str, NodeState)>,
    storages: &str,
) -> Result<(), CliError> {
    let is_degraded = cluster == ClusterState::Degraded;
    let states =
        nodes.filter(|(_, state)| *state == NodeState::Unreachable || (is_degraded && *state == NodeState::Unhealthy));
    let causes: Vec<_> = states.map(|(name, state)| format!("{name} is {state}")).collect();
    let causes = if causes.is_empty() {
        String::new()
    } else {
        format!(": {}", causes.join(", "))
    };

    match cluster {
        ClusterState::NoQuorum => Err(CliError::unavailable(format!(
            "the node has no quorum{causes}; it rejects changes and runs no transfers; {storages}"
        ))),
        ClusterState::Degraded => Err(CliError::new(
            Exit::Degraded,
            format!("the cluster is degraded{causes}"),
        )),
        ClusterState::Unknown => Err(CliError::new(
            Exit::Degraded,
            "this version does not know the state of the cluster",
        )),
        ClusterState::Healthy => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_names_the_affected_nodes() {
        let nodes = [
            ("n1", NodeState::Healthy),
            ("n2", NodeState::Unhealthy),
            ("n3", NodeState::Unreachable),
        ];
        let error = check(ClusterState::Degraded, nodes.into_iter(), "").unwrap_err();
        assert_eq!(error.exit, Exit::Degraded);
        assert_eq!(
            error.message,
            "the cluster is degraded: n2 is unhealthy, n3 is unreachable"
        );
    }
}
