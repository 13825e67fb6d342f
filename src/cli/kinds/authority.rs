//! `argosy authority ...`: whose certificates let accounts in, and which of them are revoked.

use std::path::PathBuf;

use argosy_admin::certificates::pem;
use argosy_model::catalog::Kind;
use argosy_model::units::TimeSpan;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::cli::error::CliError;
use crate::cli::resource::edit::WriteArgs;
use crate::cli::resource::{self, Fields, NameArg, ToPatch, put};
use crate::cli::{Context, Run, input};

/// Hand-written flags of `authority create`.
#[derive(Debug, Args)]
#[command(
    mut_arg("key_file", |arg| arg.required_unless_present("certificate_file")),
    mut_arg("certificate_file", |arg| arg.required_if_eq("kind", "tls-client"))
)]
pub struct NewAuthorityArgs {
    /// What it signs: OpenSSH user certificates or TLS client certificates [default: inferred from the files]
    #[arg(long, value_parser = ["ssh-user", "tls-client"])]
    kind: Option<String>,
    #[command(flatten)]
    files: AuthorityArgs,
}

/// Hand-written flags of `authority set`.
#[derive(Debug, Args)]
pub struct AuthorityArgs {
    /// A file with the signing public keys, one per line; can be repeated (SSH)
    #[arg(long, value_name = "FILE", conflicts_with_all = ["certificate_file", "spec.allow_stale_crl"])]
    key_file: Vec<PathBuf>,
    /// A file with the signing certificates, in PEM or DER; can be repeated (TLS)
    #[arg(long, value_name = "FILE")]
    certificate_file: Vec<PathBuf>,
    /// A file with a certificate revocation list, in PEM or DER; can be repeated (TLS)
    #[arg(long, value_name = "FILE", conflicts_with = "key_file")]
    crl_file: Vec<PathBuf>,
    /// The http:// or https:// URL from which newer CRLs are fetched; `none` clears it (TLS)
    #[arg(long, value_name = "URL", conflicts_with = "key_file")]
    revocation_url: Option<String>,
    /// The time between two fetches [default: 1h]
    #[arg(long, value_name = "DURATION", requires = "revocation_url")]
    revocation_interval: Option<TimeSpan>,
}

impl ToPatch for NewAuthorityArgs {
    const REPLACES: &'static [&'static str] = AuthorityArgs::REPLACES;

    fn to_patch(self, label: &str) -> Result<Fields, CliError> {
        let inferred = (!self.files.certificate_file.is_empty()).then_some("tls-client");
        let mut fields = self.files.to_patch(label)?;
        put(&mut fields, "kind", self.kind.as_deref().or(inferred));
        Ok(fields)
    }
}

impl ToPatch for AuthorityArgs {
    const REPLACES: &'static [&'static str] = &[
        "kind",
        "keys",
        "certificates",
        "crls",
        "revocation_source",
        "revoked_serials",
        "revoked_ids",
        "revoked_keys",
    ];

    fn to_patch(self, _label: &str) -> Result<Fields, CliError> {
        let mut fields = Fields::new();
        let mut keys = Vec::new();
        for file in &self.key_file {
            keys.extend(input::key_lines(file)?);
        }
        put(&mut fields, "keys", (!keys.is_empty()).then_some(keys));
        for (field, files, label) in [
            ("certificates", self.certificate_file, "CERTIFICATE"),
            ("crls", self.crl_file, LIST_LABEL),
        ] {
            let texts = files.iter().map(|file| input::pem(file, label));
            let texts = texts.collect::<Result<Vec<_>, _>>()?;
            put(&mut fields, field, (!texts.is_empty()).then_some(texts));
        }
        let source = self.revocation_url.map(|url| match self.revocation_interval {
            _ if url == "none" => Value::Null,
            Some(interval) => json!({ "url": url, "interval": interval }),
            None => json!({ "url": url }),
        });
        put(&mut fields, "revocation_source", source);
        Ok(fields)
    }
}

/// What PEM says of a revocation list.
const LIST_LABEL: &str = "X509 CRL";

/// Puts a list in the place of the one of the same issuer, or beside the others.
fn bring(lists: &mut Vec<Value>, new: &str) -> Result<(), CliError> {
    let issuer = |text: &str| {
        let invalid = |reason: &dyn std::fmt::Display| CliError::failed(format!("the revocation list {reason}"));
        let list = pem::revocation_list(text).map_err(|error| invalid(&error))?;
        let issuer = list.facts().map(|facts| facts.issuer_der.clone());
        issuer.ok_or_else(|| invalid(&"cannot be read"))
    };
    let own = issuer(new)?;
    lists.retain(|present| present.as_str().and_then(|text| issuer(text).ok()).as_ref() != Some(&own));
    lists.push(new.into());
    Ok(())
}

/// Additional verbs of authorities.
#[derive(Debug, Subcommand)]
pub enum AuthorityCommand {
    /// Refuse SSH certificates from now on; sessions that came in by them are closed
    Revoke {
        #[command(flatten)]
        one: NameArg,
        #[command(flatten)]
        which: RevokedArgs,
        #[command(flatten)]
        write: WriteArgs,
    },
    /// Take a revocation back
    Unrevoke {
        #[command(flatten)]
        one: NameArg,
        #[command(flatten)]
        which: RevokedArgs,
        #[command(flatten)]
        write: WriteArgs,
    },
    /// Bring a revocation list (CRL) in place of the one of the same issuer; the next handshake on every node obeys it
    RevocationList {
        #[command(flatten)]
        one: NameArg,
        /// In PEM or DER; `-` for standard input
        file: PathBuf,
        #[command(flatten)]
        write: WriteArgs,
    },
}

/// Which certificates.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub struct RevokedArgs {
    /// By serial number; can be repeated
    #[arg(long, value_name = "NUMBER")]
    serial: Vec<u64>,
    /// By key id, the text that ssh-keygen -I gave them; can be repeated
    #[arg(long, value_name = "TEXT")]
    id: Vec<String>,
    /// By the fingerprint (SHA256:...) of the certified key; can be repeated
    #[arg(long, value_name = "FINGERPRINT")]
    key: Vec<String>,
}

impl RevokedArgs {
    fn lists(&self) -> [(&'static str, Vec<Value>); 3] {
        let texts = |texts: &[String]| texts.iter().map(|text| json!(text)).collect();
        [
            (
                "revoked_serials",
                self.serial.iter().map(|serial| json!(serial)).collect(),
            ),
            ("revoked_ids", texts(&self.id)),
            ("revoked_keys", texts(&self.key)),
        ]
    }
}

impl Run for AuthorityCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let (one, which, write, revoke) = match self {
            Self::Revoke { one, which, write } => (one, which, write, true),
            Self::Unrevoke { one, which, write } => (one, which, write, false),
            Self::RevocationList { one, file, write } => {
                let new = input::pem(&file, LIST_LABEL)?;
                return resource::modify(
                    context,
                    Kind::Authority,
                    &one.name,
                    &write,
                    "has a new revocation list",
                    |spec| {
                        let mut lists = spec["crls"].as_array().cloned().unwrap_or_default();
                        bring(&mut lists, &new)?;
                        spec["crls"] = lists.into();
                        Ok(())
                    },
                )
                .await;
            }
        };
        resource::modify(
            context,
            Kind::Authority,
            &one.name,
            &write,
            "has changed revocations",
            |spec| {
                for (field, named) in which.lists() {
                    let mut list = spec[field].as_array().cloned().unwrap_or_default();
                    list.retain(|present| !named.contains(present));
                    if revoke {
                        list.extend(named);
                    }
                    spec[field] = list.into();
                }
                Ok(())
            },
        )
        .await
    }
}
