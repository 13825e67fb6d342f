//! `argosy status`: shows the state of the cluster as reported by one node.

use serde_json::Value;

use super::Context;
use super::error::CliError;
use super::output::{self, Column, Format};

const COLUMNS: &[Column] = &[
    ("ID", "id"),
    ("NODE", "name"),
    ("VOTER", "voter"),
    ("LEADER", "leader"),
    ("PEER ADDRESS", "peer_address"),
    ("ENFORCED", "enforced"),
    ("UNREACHABLE", "unreachable"),
];

/// Fetches and prints the cluster status.
pub async fn run(context: &Context) -> Result<(), CliError> {
    let status = context.client.get("/api/v1/status").await?.body;
    if context.format != Format::Table {
        return output::print_value(context.format, &status);
    }
    let text = |value: &Value| match value {
        Value::String(text) => text.clone(),
        Value::Null => "-".to_owned(),
        other => other.to_string(),
    };
    let quorum = if status["quorum"] == true {
        "yes"
    } else {
        "NO (changes are rejected; transfers continue)"
    };
    let summary = format!(
        "Cluster {}, reported by node {} ({}), version {}\nQuorum: {quorum}\nLeader: {}, term {}\n\
         Applied revision: {}, committed: {}\nSessions on this node: {}\n\n",
        text(&status["cluster"]),
        text(&status["node"]["name"]),
        text(&status["role"]),
        text(&status["version"]),
        text(&status["leader"]),
        text(&status["term"]),
        text(&status["applied"]),
        text(&status["committed"]),
        text(&status["sessions"]),
    );
    output::emit(&output::sanitize(&summary))?;
    let health = &status["health"];
    let warnings = [
        health["not_ready"].as_str(),
        (health["no_majority"] == true)
            .then_some("node states have diverged and none has a majority; changes are blocked"),
        (health["low_space"] == true).then_some("the data directory of this node is low on space"),
    ];
    for reason in warnings.into_iter().flatten() {
        output::emit(&output::sanitize(&format!("WARNING: {reason}\n\n")))?;
    }
    let nodes = status["nodes"].as_array().map_or(&[][..], Vec::as_slice);
    output::print_rows(Format::Table, COLUMNS, nodes, &status)?;
    for node in nodes {
        for failure in node["failures"].as_array().into_iter().flatten() {
            let line = format!("\n{}: {}\n", text(&node["name"]), text(failure));
            output::emit(&output::sanitize(&line))?;
        }
    }
    Ok(())
}
