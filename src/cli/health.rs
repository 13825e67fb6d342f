//! `argosy health`: checks whether one node is ready for clients, for example as the health check of a container.

use super::error::{CliError, Exit};
use super::{Context, output};

/// Fails, with the node's reasons, unless the node is ready.
pub async fn run(context: &Context) -> Result<(), CliError> {
    let readiness = context.client.get("/health/ready").await.map_err(|error| CliError {
        // Container runtimes reserve every exit code other than 0 and 1.
        exit: Exit::Failed,
        ..error
    })?;
    output::print_message(context.format, "ready", &readiness.body)
}
