//! `argosy account certificate ...`: TLS client certificates that let an account in.

use argosy_model::catalog::Kind;
use argosy_model::x509::{hex, name, parse_fingerprint};
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::cli::error::CliError;
use crate::cli::output::Column;
use crate::cli::parse::ValueError;
use crate::cli::resource::edit::WriteArgs;
use crate::cli::resource::{self, NameArg};
use crate::cli::{Context, Run};

const COLUMNS: &[Column] = &[
    ("SUBJECT", "subject"),
    ("ALTERNATIVE NAME", "san"),
    ("FINGERPRINT", "fingerprint"),
];

/// Commands on an account's client certificates.
#[derive(Debug, Subcommand)]
pub enum CertificateCommand {
    /// List which client certificates let an account in
    List {
        #[command(flatten)]
        one: NameArg,
    },
    /// Let certificates in that an authority of the service has signed
    #[command(after_help = "Examples:\n  \
        argosy account certificate add alice --subject CN=alice,O=Example\n  \
        argosy account certificate add alice --alternative-name email:alice@example.org")]
    Add {
        #[command(flatten)]
        one: NameArg,
        #[command(flatten)]
        which: WhichArgs,
        #[command(flatten)]
        write: WriteArgs,
    },
    /// Let them in no more; sessions that came in by them are closed on every node
    #[command(alias = "delete")]
    Remove {
        #[command(flatten)]
        one: NameArg,
        #[command(flatten)]
        which: WhichArgs,
        #[command(flatten)]
        write: WriteArgs,
    },
}

/// Which certificates.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct WhichArgs {
    /// The one with this SHA-256, in hexadecimal
    #[arg(long, value_name = "SHA256", value_parser = fingerprint)]
    fingerprint: Option<String>,
    /// Those of this subject, the most specific part first: CN=alice,O=Example,C=DE
    #[arg(long, value_name = "SUBJECT", value_parser = name::canonical)]
    subject: Option<String>,
    /// Those with this alternative name: email:alice@example.org, dns:..., uri:... or ip:...
    #[arg(long, value_name = "NAME", value_parser = name::canonical_alternative)]
    alternative_name: Option<String>,
}

fn fingerprint(text: &str) -> Result<String, ValueError> {
    let hash = parse_fingerprint(text).ok_or(ValueError::Expected("a SHA-256 hash in 64 hexadecimal digits"))?;
    Ok(hex(&hash))
}

impl WhichArgs {
    /// As the account has it.
    fn rule(self) -> Value {
        let mut rule = json!({});
        let given = [
            ("fingerprint", self.fingerprint),
            ("subject", self.subject),
            ("san", self.alternative_name),
        ];
        for (field, text) in given {
            if let Some(text) = text {
                rule[field] = text.into();
            }
        }
        rule
    }
}

impl Run for CertificateCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let (one, which, write, adds) = match self {
            Self::List { one } => {
                let rules = |spec: &Value| spec["certificates"].as_array().cloned().unwrap_or_default();
                return resource::list_of(context, Kind::Account, &one.name, COLUMNS, rules).await;
            }
            Self::Add { one, which, write } => (one, which, write, true),
            Self::Remove { one, which, write } => (one, which, write, false),
        };
        let (name, rule) = (&one.name, which.rule());
        let said = if adds {
            "lets one more kind of certificate in"
        } else {
            "lets one kind of certificate less in"
        };
        resource::modify(context, Kind::Account, name, &write, said, |spec| {
            let rules = spec["certificates"]
                .as_array_mut()
                .ok_or_else(|| CliError::failed("the node answered an account without a list of certificates"))?;
            let is_there = rules.contains(&rule);
            if is_there == adds {
                let has = if adds { "has already" } else { "has no" };
                return Err(CliError::failed(format!(
                    "account `{name}` {has} certificate {rule}; `argosy account certificate list {name}` shows them"
                )));
            }
            if adds {
                rules.push(rule.clone());
            } else {
                rules.retain(|present| *present != rule);
            }
            Ok(())
        })
        .await
    }
}
