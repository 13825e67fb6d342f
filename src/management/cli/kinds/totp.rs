//! Additional verbs of `argosy totp`.

use argosy_api::accounts::EnrollTotp;
use clap::Subcommand;

use crate::error::CliError;
use crate::output::{self, Format};
use crate::resource::NameArg;
use crate::{Context, Run};

/// Additional subcommands of `argosy totp`.
#[derive(Debug, Subcommand)]
pub enum TotpCommand {
    /// Enroll a user, and print a QR code and recovery codes
    ///
    /// The name is account:NAME, administrator:NAME, account@PROVIDER:NAME or administrator@PROVIDER:NAME. The output
    /// is shown only once. To replace a second factor, delete it first.
    Enroll(NameArg),
}

impl Run for TotpCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let Self::Enroll(target) = self;
        let name = target.name.to_string();
        let response = context.call(EnrollTotp { name }).await?;
        if context.format != Format::Table {
            return output::print_value(context.format, &response.json);
        }
        let uri = &response.uri;
        let qr_code = argosy_crypto::qr::qr_text(uri);
        output::emit(&format!("{qr_code}\n{uri}\n\nRecovery codes, each valid once:\n"))?;
        for code in &response.recovery_codes {
            output::emit(&format!("  {code}\n"))?;
        }
        eprintln!("Scan the code with an authenticator app and save the recovery codes; they will not be shown again.");
        Ok(())
    }
}
