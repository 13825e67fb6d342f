//! `argosy node drain` and `argosy node undrain`.

use std::time::{Duration, Instant};

use argosy_api::cluster::{DrainNode, DrainOptions, DrainStatus, GetDrain, UndrainNode};
use argosy_api::status::GetStatus;
use argosy_model::units::TimeSpan;

use crate::client::Reply;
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
    let id = node_or_default(context, args.node).await?;
    let start = |force| {
        context.call(DrainNode {
            id: id.clone(),
            options: DrainOptions { force },
        })
    };

    let mut state = start(false).await?;
    state.warnings.iter().for_each(output::warn);
    wait(context, &id, &mut state, args.timeout.0).await?;

    if args.force && state.drained && state.connections != Some(0) {
        state = start(true).await?;
        wait(context, &id, &mut state, limits::DRAIN_FORCE_TIMEOUT).await?;
    }

    let name = &state.name;
    if state.complete {
        return context.print(&format!("node {name} is drained"), &state.json);
    }

    if !state.drained {
        let message = format!("node {name} was undrained by another request");
        return Err(CliError::new(Exit::Precondition, message));
    }

    context.print(&format!("node {name} is still draining"), &state.json)?;
    let message = format!("timed out waiting for {}", state.waiting_for.join(", "));
    Err(CliError::new(Exit::Partial, message)
        .with_hint("run the command again to keep waiting, or add --force to close the connections"))
}

/// Returns a drained node to service.
pub async fn undrain(context: &Context, node: Option<String>) -> Result<(), CliError> {
    let id = node_or_default(context, node).await?;
    let state = context.call(UndrainNode { id }).await?;
    context.print(&format!("node {} is in service", state.name), &state.json)
}

/// Polls and prints the progress until the drain ends or `timeout` has passed.
async fn wait(context: &Context, id: &str, state: &mut Reply<DrainStatus>, timeout: Duration) -> Result<(), CliError> {
    let started = Instant::now();
    let mut shown = String::new();
    let mut shown_at = started;
    let mut responded_at = started;

    while state.drained && !state.complete && started.elapsed() < timeout {
        let progress = state.waiting_for.join(", ");
        if progress != shown || shown_at.elapsed() >= limits::DRAIN_REPORT_INTERVAL {
            let name = &state.name;
            let elapsed = started.elapsed().as_secs();
            let line = format!("{name}: waiting for {progress} ({elapsed}s of {})", TimeSpan(timeout));
            eprintln!("{}", output::sanitize(&line));
            shown = progress;
            shown_at = Instant::now();
        }

        tokio::time::sleep(limits::DRAIN_POLL_INTERVAL).await;
        match context.call(GetDrain { id: id.to_owned() }).await {
            Ok(response) => {
                *state = response;
                responded_at = Instant::now();
            }
            Err(_) if responded_at.elapsed() < limits::DRAIN_RETRY_TIMEOUT => {}
            Err(error) => return Err(error),
        }
    }

    Ok(())
}

/// Returns `node`, or the node that responds if there is none.
async fn node_or_default(context: &Context, node: Option<String>) -> Result<String, CliError> {
    match node {
        Some(node) => Ok(node),
        None => Ok(context.call(GetStatus {}).await?.value.node.name),
    }
}
