//! `argosy status`: shows the state of the cluster as reported by one node.

use serde_json::Value;

use super::Context;
use super::error::{CliError, Exit};
use super::output::{self, Column, Format, describe, format_scalar};

const COLUMNS: &[Column] = &[
    ("ID", "id"),
    ("NODE", "name"),
    ("STATE", "state"),
    ("ROLE", "role"),
    ("PEER ADDRESS", "peer_address"),
    ("ENFORCED REVISION", "enforced"),
];

/// Fetches and prints the cluster status. Fails unless the cluster is healthy.
pub async fn run(context: &Context) -> Result<(), CliError> {
    let status = context.client.get("/api/v1/status").await?.body;
    match context.format {
        Format::Table => print(&status)?,
        format => output::print_value(format, &status)?,
    }
    check(&status)
}

fn print(status: &Value) -> Result<(), CliError> {
    let text = |field: &str| format_scalar(&status[field]);
    let node = format_scalar(&status["node"]["name"]);
    let leader = status["leader"].as_str().unwrap_or("none");
    let summary = [
        ("State", text("state").replace('-', " ")),
        ("Cluster", text("cluster")),
        ("Leader", format!("{leader} (term {})", text("term"))),
        (
            "Failure tolerance",
            format!("{} (voters: {})", text("failure_tolerance"), text("voters")),
        ),
        (
            "Revision",
            format!("{} (committed: {})", text("applied"), text("committed")),
        ),
        ("Reported by", format!("{node} (version {})", text("version"))),
        ("Sessions", format!("{} on {node}", text("sessions"))),
    ];
    output::emit(&(describe::align(&summary, "") + "\n"))?;
    let rows: Vec<_> = nodes(status).cloned().collect();
    output::print_rows(Format::Table, COLUMNS, &rows, status)?;
    for (heading, field) in [("Problems", "problems"), ("Warnings", "warnings")] {
        let items = status[field].as_array().into_iter().flatten();
        let lines: String = items.map(|item| format!("  {}\n", format_scalar(item))).collect();
        if !lines.is_empty() {
            output::emit(&format!("\n{heading}:\n{lines}"))?;
        }
    }
    Ok(())
}

fn nodes(status: &Value) -> impl Iterator<Item = &Value> {
    status["nodes"].as_array().into_iter().flatten()
}

/// Converts the state of the cluster to an exit code and a one-line summary.
fn check(status: &Value) -> Result<(), CliError> {
    let states = nodes(status).map(|node| (format_scalar(&node["name"]), node["state"].as_str().unwrap_or_default()));
    let is_degraded = status["state"] == "degraded";
    let states = states.filter(|(_, state)| *state == "unreachable" || (is_degraded && *state == "unhealthy"));
    let causes: Vec<_> = states.map(|(name, state)| format!("{name} is {state}")).collect();
    let causes = match causes.is_empty() {
        true => String::new(),
        false => format!(": {}", causes.join(", ")),
    };
    match status["state"].as_str() {
        Some("no-quorum") => Err(CliError::unavailable(format!(
            "the cluster has no quorum{causes}; changes are rejected, but uploads and downloads continue"
        ))),
        Some("degraded") => Err(CliError::new(
            Exit::Degraded,
            format!("the cluster is degraded{causes}"),
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn summary_names_the_affected_nodes() {
        let status = json!({
            "state": "degraded",
            "nodes": [
                { "name": "n1", "state": "healthy" },
                { "name": "n2", "state": "unhealthy" },
                { "name": "n3", "state": "unreachable" },
            ],
        });
        let error = check(&status).unwrap_err();
        assert_eq!(error.exit, Exit::Degraded);
        assert_eq!(
            error.message,
            "the cluster is degraded: n2 is unhealthy, n3 is unreachable"
        );
    }
}
