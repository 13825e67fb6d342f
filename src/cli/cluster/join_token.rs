//! `argosy join-token create`: lets one new node join the cluster.

use argosy_model::units::TimeSpan;
use clap::Subcommand;
use http::Method;
use serde_json::json;

use crate::cli::error::CliError;
use crate::cli::output::{self, Format};
use crate::cli::{Context, Run};

/// Commands on join tokens.
#[derive(Debug, Subcommand)]
pub enum JoinTokenCommand {
    /// Print a one-time token for `argosy join` on a new machine
    Create {
        /// How long it can be used: 15m, 1h, 7d
        #[arg(long, value_name = "DURATION", default_value = "1h")]
        ttl: TimeSpan,
    },
}

impl Run for JoinTokenCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let Self::Create { ttl } = self;
        let body = json!({ "ttl": ttl });
        let answer = context
            .client
            .send(Method::POST, "/api/v1/join-tokens", &[], Some(&body))
            .await?
            .body;
        match context.format {
            Format::Table => output::emit(&format!("{}\n", answer["token"].as_str().unwrap_or_default())),
            format => output::value(format, &answer),
        }
    }
}
