//! Additional subcommands of `argosy as2-partner`.

use argosy_api::diagnostics::TestAs2Partner;
use argosy_api::kinds::certificate;
use argosy_model::catalog::Kind;
use argosy_model::ids::Name;
use clap::Subcommand;

use crate::error::CliError;
use crate::resource::edit::{self, ChangeArgs};
use crate::resource::{NameArg, read};
use crate::{Context, Run};

/// Additional subcommands of `argosy as2-partner`.
#[derive(Debug, Subcommand)]
pub enum As2PartnerCommand {
    /// Print our certificate for partners, and generate it if it does not exist
    ///
    /// A new one is self-signed, has an RSA key, is valid for three years and is not renewed automatically.
    Certificate {
        /// Name of the certificate, not of a partner
        certificate: Name,
        /// The DNS name in a new certificate; partners do not check it
        #[arg(long, value_name = "NAME", default_value = certificate::AS2_HOST)]
        host: String,
    },
    /// Send the file argosy-test.txt to the partner, and check its receipt
    Test(NameArg),
}

impl Run for As2PartnerCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        match self {
            Self::Certificate {
                certificate: name,
                host,
            } => {
                let certificates = read::list_all(context, Kind::Certificate, &Default::default()).await?;
                if certificates.iter().all(|known| known.name != name) {
                    let spec = certificate::for_as2(&host);
                    let change = ChangeArgs::default();
                    context
                        .call(edit::creation(Kind::Certificate, &name, spec, &change)?)
                        .await?;
                    crate::output::warn(format!(
                        "generated the new certificate `{name}`; use it with `--certificate {name}`"
                    ));
                }
                let object = read::get(context, Kind::Certificate, &name).await?;
                let chain = object.spec[field!(certificate::Output, chain)]
                    .as_str()
                    .unwrap_or_default();
                // Partners trust the certificate itself, and not its CAs.
                let leaf = chain.split_inclusive("-----END CERTIFICATE-----").next();
                context.print(
                    leaf.ok_or_else(|| CliError::other("the certificate has not been issued"))?,
                    &object.json,
                )
            }
            Self::Test(NameArg { name }) => {
                let report = context.call(TestAs2Partner { name }).await?;
                super::print_test(context, &report, "", &report.json)
            }
        }
    }
}
