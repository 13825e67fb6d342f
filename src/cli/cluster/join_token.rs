//! `argosy join-token create`: creates a token that lets one new node join the cluster.

use argosy_model::units::TimeSpan;
use clap::Subcommand;
use http::Method;
use serde_json::json;

use crate::cli::error::CliError;
use crate::cli::output::{self, Format};
use crate::cli::{Context, Run};

/// Subcommands of `argosy join-token`.
#[derive(Debug, Subcommand)]
pub enum JoinTokenCommand {
    /// Create a one-time token for `argosy join` on a new machine
    Create {
        /// How long the token is valid, such as 15m, 1h or 7d
        #[arg(long, value_name = "DURATION", default_value = "1h")]
        ttl: TimeSpan,
    },
}

impl Run for JoinTokenCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let Self::Create { ttl } = self;
        let body = json!({ "ttl": ttl });
        let response = context
            .client
            .send(Method::POST, "/api/v1/join-tokens", &[], Some(&body))
            .await
            .map_err(|error| error.rename("`ttl`", "--ttl"))?
            .body;
        match context.format {
            Format::Table => output::emit(&format!("{}\n", response["token"].as_str().unwrap_or_default())),
            format => output::print_value(format, &response),
        }
    }
}
