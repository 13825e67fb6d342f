//! `argosy node join-token ...`: creates and revokes the tokens that let one new node join the cluster.

use argosy_api::cluster::{CreateJoinToken, JoinTokenOptions};
use argosy_model::catalog::Kind;
use argosy_model::units::TimeSpan;
use clap::Subcommand;

use crate::error::CliError;
use crate::resource::edit::Target;
use crate::{Context, Run};

/// Additional subcommands of `argosy node join-token`.
#[derive(Debug, Subcommand)]
pub enum JoinTokenCommand {
    /// Create a one-time token for `argosy join` on a new machine
    ///
    /// The token is revoked if you are deleted, disabled or lose the owner role, or if the API token that you use now is
    /// deleted, rotated or expires.
    Create {
        /// How long the token is valid, such as 15m, 1h or 7d
        #[arg(long, value_name = "DURATION", default_value = "1h")]
        ttl: TimeSpan,
    },
    /// Revoke an unused join token
    #[command(aliases = ["delete", "remove"])]
    Revoke(Target),
}

impl Run for JoinTokenCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        match self {
            Self::Create { ttl } => {
                let options = JoinTokenOptions { ttl: Some(ttl) };
                let created = context.call(CreateJoinToken { options }).await;
                let created = created.map_err(|error| error.with_flag("ttl", "--ttl"))?;
                context.print(&created.token, &created.json)
            }
            Self::Revoke(target) => target.delete(context, Kind::JoinToken, "revoked").await,
        }
    }
}
