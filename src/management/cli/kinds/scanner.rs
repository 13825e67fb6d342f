//! Additional subcommands of `argosy scanner`.

use argosy_api::diagnostics::TestScanner;
use clap::Subcommand;

use crate::error::CliError;
use crate::resource::NameArg;
use crate::{Context, Run};

/// Additional subcommands of `argosy scanner`.
#[derive(Debug, Subcommand)]
pub enum ScannerCommand {
    /// Check that the scanner accepts a clean file and detects a test virus
    ///
    /// The node that you are connected to sends a clean file, the harmless EICAR test file, and an archive of the
    /// scanner's `max_size` that contains it. Nothing is stored or quarantined.
    Test(NameArg),
}

impl Run for ScannerCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let Self::Test(target) = self;
        let report = context
            .call(TestScanner {
                name: target.name,
                options: Default::default(),
            })
            .await?;
        super::print_test(context, &report, "", &report.json)
    }
}
