//! Additional verbs of `argosy totp`.

use argosy_model::catalog::Kind;
use clap::Subcommand;
use http::Method;

use crate::error::CliError;
use crate::output::{self, Format};
use crate::resource::NameArg;
use crate::resource::edit::object_path;
use crate::{Context, Run};

/// Additional subcommands of `argosy totp`.
#[derive(Debug, Subcommand)]
pub enum TotpCommand {
    /// Enroll a user, and print a QR code and recovery codes
    ///
    /// The name is account:NAME, administrator:NAME, account@PROVIDER:NAME or administrator@PROVIDER:NAME. The output
    /// is shown only once. To replace a second factor, delete it first.
    Enroll {
        #[command(flatten)]
        target: NameArg,
    },
}

impl Run for TotpCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let Self::Enroll { target } = self;
        let path = format!("{}/enroll", object_path(Kind::Totp, &target.name));
        let response = context.client.send(Method::POST, &path, &[], None).await?.body;
        if context.format != Format::Table {
            return output::print_value(context.format, &response);
        }
        let uri = response["uri"].as_str().unwrap_or_default();
        let qr_code = argosy_crypto::qr::qr_text(uri);
        output::emit(&format!("{qr_code}\n{uri}\n\nRecovery codes, each valid once:\n"))?;
        for code in response["recovery_codes"].as_array().into_iter().flatten() {
            output::emit(&format!("  {}\n", code.as_str().unwrap_or_default()))?;
        }
        eprintln!("Scan the code with an authenticator app and save the recovery codes; they will not be shown again.");
        Ok(())
    }
}
