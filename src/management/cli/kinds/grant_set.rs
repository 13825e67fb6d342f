//! Additional subcommands of `argosy grant-set`.

use argosy_model::catalog::Kind;
use clap::Subcommand;

use super::grant::GrantCommand;
use crate::error::CliError;
use crate::{Context, Run};

/// Additional subcommands of `argosy grant-set`.
#[derive(Debug, Subcommand)]
pub enum GrantSetCommand {
    /// Manage the grant set's grants
    #[command(subcommand)]
    Grant(GrantCommand),
}

impl Run for GrantSetCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let Self::Grant(command) = self;
        command.run(context, Kind::GrantSet).await
    }
}
