//! `argosy node drain` and `argosy node undrain`.

use std::time::{Duration, Instant};

use argosy_model::units::TimeSpan;
use http::Method;
use serde_json::Value;

use crate::client::percent_encode;
use crate::error::{CliError, Exit};
use crate::{Context, limits, output};

/// Options of `argosy node drain`.
#[derive(Debug, clap::Args)]
pub struct DrainArgs {
    /// Node ID or name [default: the node that receives the command]
    node: Option<String>,
    /// How long to wait for running uploads and downloads
    #[arg(long, value_name = "DURATION", default_value = "10m")]
    timeout: TimeSpan,
    /// Close the connections that remain at the timeout, which makes their uploads and downloads fail
    #[arg(long)]
    force: bool,
}

/// Drains a node and waits until it has no work left.
pub async fn drain(context: &Context, args: DrainArgs) -> Result<(), CliError> {
    let path = node_path(context, args.node, "drain").await?;
    let mut state = context.client.send(Method::POST, &path, &[], None).await?.body;
    for warning in strings(&state["warnings"]) {
        eprintln!("warning: {}", output::sanitize(warning));
    }
    state = wait(context, &path, state, args.timeout.0).await?;
    if args.force && state["drained"] == true && state["connections"] != 0 {
        let force = format!("{path}?force=true");
        state = context.client.send(Method::POST, &force, &[], None).await?.body;
        state = wait(context, &path, state, limits::DRAIN_FORCE_TIMEOUT).await?;
    }
    let name = output::format_scalar(&state["name"]);
    if state["complete"] == true {
        return output::print_message(context.format, &format!("node {name} is drained"), &state);
    }
    if state["drained"] != true {
        return Err(CliError::new(
            Exit::Precondition,
            format!("node {name} was undrained by another request"),
        ));
    }
    output::print_message(context.format, &format!("node {name} is still draining"), &state)?;
    let message = format!(
        "timed out waiting for {}; run the command again to keep waiting, or add --force to close the connections",
        strings(&state["waiting_for"]).join(", ")
    );
    Err(CliError::new(Exit::Partial, message))
}

/// Returns a drained node to service.
pub async fn undrain(context: &Context, node: Option<String>) -> Result<(), CliError> {
    let path = node_path(context, node, "undrain").await?;
    let state = context.client.send(Method::POST, &path, &[], None).await?.body;
    let name = output::format_scalar(&state["name"]);
    output::print_message(context.format, &format!("node {name} is in service"), &state)
}

/// Polls and prints the progress until the drain ends or `timeout` has passed. Returns the last state.
async fn wait(context: &Context, path: &str, mut state: Value, timeout: Duration) -> Result<Value, CliError> {
    let started = Instant::now();
    let (mut shown, mut shown_at, mut responded_at) = (String::new(), started, started);
    while state["drained"] == true && state["complete"] != true && started.elapsed() < timeout {
        let progress = strings(&state["waiting_for"]).join(", ");
        if progress != shown || shown_at.elapsed() >= limits::DRAIN_REPORT_INTERVAL {
            let (name, elapsed) = (output::format_scalar(&state["name"]), started.elapsed().as_secs());
            let line = format!("{name}: waiting for {progress} ({elapsed}s of {})", TimeSpan(timeout));
            eprintln!("{}", output::sanitize(&line));
            (shown, shown_at) = (progress, Instant::now());
        }
        tokio::time::sleep(limits::DRAIN_POLL_INTERVAL).await;
        match context.client.get(path).await {
            Ok(response) => (state, responded_at) = (response.body, Instant::now()),
            Err(_) if responded_at.elapsed() < limits::DRAIN_RETRY_TIMEOUT => {}
            Err(error) => return Err(error),
        }
    }
    Ok(state)
}

/// Returns the API path of `verb` for `node`, or for the node that responds if there is none.
async fn node_path(context: &Context, node: Option<String>, verb: &str) -> Result<String, CliError> {
    let node = match node {
        Some(node) => node,
        None => output::format_scalar(&context.client.get("/api/v1/status").await?.body["node"]["name"]),
    };
    Ok(format!("/api/v1/nodes/{}/{verb}", percent_encode(&node)))
}

fn strings(list: &Value) -> Vec<&str> {
    list.as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .collect()
}
