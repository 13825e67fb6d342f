//! Additional verbs of `argosy administrator token`.

use argosy_api::credentials::RotateApiToken;
use argosy_model::catalog::Kind;
use clap::Subcommand;

use crate::error::CliError;
use crate::resource::edit::Target;
use crate::{Context, Run};

/// Additional subcommands of `argosy administrator token`.
#[derive(Debug, Subcommand)]
pub enum ApiTokenCommand {
    /// Replace a token's secret
    ///
    /// The new secret is printed once, and the old one stops working.
    Rotate(Target),
}

impl Run for ApiTokenCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let Self::Rotate(target) = self;
        let change = target.options()?;
        let operation = RotateApiToken {
            name: target.name.clone(),
            write: change.write,
            dry_run: change.dry_run,
            idempotency: change.idempotency,
            preconditions: change.preconditions,
        };
        target.print(context, Kind::ApiToken, "rotated", &context.call(operation).await?)
    }
}
