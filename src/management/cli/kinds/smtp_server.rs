//! Additional subcommands of `argosy settings smtp-server`.

use argosy_api::diagnostics::{SmtpTestOptions, TestSmtpServer};
use clap::Subcommand;

use crate::error::CliError;
use crate::resource::NameArg;
use crate::{Context, Run};

/// Additional subcommands of `argosy settings smtp-server`.
#[derive(Debug, Subcommand)]
pub enum SmtpServerCommand {
    /// Check that the server accepts the login and the sender
    Test {
        #[command(flatten)]
        target: NameArg,
        /// Also send a message to this address
        #[arg(long, value_name = "ADDRESS")]
        to: Option<String>,
    },
}

impl Run for SmtpServerCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let Self::Test { target, to } = self;
        let report = context
            .call(TestSmtpServer {
                name: target.name,
                options: SmtpTestOptions { to, spec: None },
            })
            .await?;
        super::print_test(context, &report, "", &report.json)
    }
}
