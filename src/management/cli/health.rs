//! `argosy node health`: checks whether one node is ready for clients, for example as the health check of a container.

use argosy_api::status::GetReadiness;

use crate::Context;
use crate::error::{CliError, Exit};

/// Fails, with the node's reasons, unless the node is ready.
pub async fn run(context: &Context) -> Result<(), CliError> {
    let readiness = context.call(GetReadiness {}).await.map_err(|error| CliError {
        // Container runtimes reserve every exit code other than 0 and 1.
        exit: Exit::Failed,
        ..error
    })?;
    context.print("ready", &readiness.json)
}
