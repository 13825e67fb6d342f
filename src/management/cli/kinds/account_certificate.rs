//! `argosy account certificate ...`: manages the TLS client certificates that authenticate an account.

use argosy_model::catalog::{CertificateRule, Kind};
use argosy_model::x509::{name, parse_fingerprint};
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::error::CliError;
use crate::output::Column;
use crate::parse::ValueError;
use crate::resource::NameArg;
use crate::resource::edit::Target;
use crate::resource::nested::NestedList;
use crate::{Context, Run};

const COLUMNS: &[Column] = &[
    ("SUBJECT", "subject"),
    ("ALTERNATIVE NAME", "san"),
    ("FINGERPRINT", "fingerprint"),
];

/// Subcommands of `argosy account certificate`.
#[derive(Debug, Subcommand)]
pub enum CertificateCommand {
    /// List the client certificates that can authenticate an account
    List(NameArg),
    /// Accept matching certificates that are signed by a CA that the service trusts
    Add {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        selector: CertificateSelectorArgs,
    },
    /// Stop accepting matching certificates and close their sessions on all nodes
    #[command(alias = "delete")]
    Remove {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        selector: CertificateSelectorArgs,
    },
}

/// Flags that select client certificates.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct CertificateSelectorArgs {
    /// Match the certificate with this SHA-256 fingerprint, in hexadecimal
    #[arg(long, value_name = "SHA256", value_parser = fingerprint)]
    fingerprint: Option<[u8; 32]>,
    /// Match this subject, most specific part first: CN=alice,O=Example,C=DE
    #[arg(long, value_name = "SUBJECT", value_parser = name::normalize_dn)]
    subject: Option<String>,
    /// Match this subject alternative name: email:alice@example.org, dns:..., uri:... or ip:...
    #[arg(long, value_name = "NAME", value_parser = name::normalize_alt_name)]
    alternative_name: Option<String>,
}

fn fingerprint(text: &str) -> Result<[u8; 32], ValueError> {
    parse_fingerprint(text).ok_or(ValueError::Expected("a SHA-256 hash in 64 hexadecimal digits"))
}

impl CertificateSelectorArgs {
    /// Converts the flags to an entry of the account's `certificates` list.
    fn into_rule(self) -> Value {
        let subject = self.subject.map(CertificateRule::Subject);
        let name = self.alternative_name.map(CertificateRule::AlternativeName);
        json!(self.fingerprint.map(CertificateRule::Fingerprint).or(subject).or(name))
    }
}

impl Run for CertificateCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let rules = NestedList::new(context, Kind::Account, "certificate");
        match self {
            Self::List(target) => rules.list(&target, COLUMNS).await,
            Self::Add { target, selector } => {
                let name = &target.name;
                let rule = selector.into_rule();
                let exists = || {
                    CliError::failed(format!("account `{name}` already has certificate {rule}"))
                        .with_hint(format!("see `argosy account certificate list {name}`"))
                };
                let conflict = |other: &Value| (*other == rule).then(exists);
                rules.add(&target, std::slice::from_ref(&rule), &conflict).await
            }
            Self::Remove { target, selector } => {
                let rule = selector.into_rule();
                rules.remove(&target, &rule.to_string(), &|other| *other == rule).await
            }
        }
    }
}
