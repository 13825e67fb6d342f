//! `argosy certificate authority ...`: manages trusted certificate authorities and their revocations.

use std::path::PathBuf;

use argosy_crypto::certificates::pem;
use argosy_model::catalog::{Authority, AuthorityKind, Kind};
use argosy_util::error::{Explain, Message};
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::error::CliError;
use crate::resource::edit::Target;
use crate::resource::nested::{NestedList, items, set_items};
use crate::resource::{Fields, ToPatch, put};
use crate::{Context, Run, input};

/// Hand-written flags of `certificate authority create`.
#[derive(Debug, Args)]
#[command(
    mut_arg("key_file", |arg| arg.required_unless_present("certificate_file")),
    mut_arg("certificate_file", |arg| arg.required_if_eq("authority_type", AuthorityKind::TlsClient.as_str()))
)]
pub struct NewAuthorityArgs {
    /// Whether the CA signs OpenSSH user certificates or TLS client certificates [default: inferred from the files]
    #[arg(long = "type", value_name = "TYPE", value_parser = [AuthorityKind::SshUser.as_str(), AuthorityKind::TlsClient.as_str()])]
    authority_type: Option<String>,
    #[command(flatten)]
    files: AuthorityArgs,
}

/// Hand-written flags of `certificate authority set`.
#[derive(Debug, Args)]
pub struct AuthorityArgs {
    /// File with the CA's public keys in OpenSSH, RFC 4716 or PEM format; can be repeated (SSH)
    #[arg(long, value_name = "FILE", conflicts_with_all = ["certificate_file", "spec.allow_stale_crl"])]
    key_file: Vec<PathBuf>,
    /// File with the CA's certificates, in PEM, DER or PKCS #7; can be repeated (TLS)
    #[arg(long, value_name = "FILE")]
    certificate_file: Vec<PathBuf>,
    /// File with a certificate revocation list (CRL), in PEM or DER; can be repeated (TLS)
    #[arg(long, value_name = "FILE", conflicts_with = "key_file")]
    crl_file: Vec<PathBuf>,
    /// The http:// or https:// URL to fetch the CRL from every hour; `none` clears it (TLS)
    #[arg(long, value_name = "URL", conflicts_with = "key_file")]
    crl_url: Option<String>,
}

impl ToPatch for NewAuthorityArgs {
    const REPLACES: &'static [&'static str] = AuthorityArgs::REPLACES;

    fn to_patch(self, label: &str) -> Result<Fields, CliError> {
        let inferred = (!self.files.certificate_file.is_empty()).then_some(AuthorityKind::TlsClient.as_str());
        let mut fields = self.files.to_patch(label)?;
        put(&mut fields, "type", self.authority_type.as_deref().or(inferred));
        Ok(fields)
    }
}

impl ToPatch for AuthorityArgs {
    const REPLACES: &'static [&'static str] = &[
        "type",
        field!(Authority, keys),
        field!(Authority, certificates),
        field!(Authority, crls),
        field!(Authority, crl_url),
        field!(Authority, revoked_serials),
        field!(Authority, revoked_ids),
        field!(Authority, revoked_keys),
    ];

    fn to_patch(self, _label: &str) -> Result<Fields, CliError> {
        let mut fields = Fields::new();
        let mut keys = Vec::new();
        for file in &self.key_file {
            keys.extend(input::read_public_keys(file)?);
        }
        put(&mut fields, field!(Authority, keys), (!keys.is_empty()).then_some(keys));
        for (field, files, label) in [
            (field!(Authority, certificates), self.certificate_file, "CERTIFICATE"),
            (field!(Authority, crls), self.crl_file, CRL_PEM_LABEL),
        ] {
            let texts = files.iter().map(|file| input::read_pem(file, label));
            let texts = texts.collect::<Result<Vec<_>, _>>()?;
            put(&mut fields, field, (!texts.is_empty()).then_some(texts));
        }
        let url = self
            .crl_url
            .map(|url| if url == "none" { Value::Null } else { url.into() });
        put(&mut fields, field!(Authority, crl_url), url);
        Ok(fields)
    }
}

/// The PEM label of a CRL.
const CRL_PEM_LABEL: &str = "X509 CRL";

/// Adds the CRL `new` to `crls`, replacing any CRL from the same issuer.
fn upsert_crl(crls: &mut Vec<Value>, new: &str) -> Result<(), CliError> {
    let issuer = |text: &str| {
        let invalid = |reason: &dyn Explain| CliError::explained(Message::about("the CRL", reason));
        let list = pem::parse_crl(text).map_err(|error| invalid(&error))?;
        let issuer = list.metadata().map(|metadata| metadata.issuer_der.clone());
        issuer.ok_or_else(|| invalid(&"cannot be parsed"))
    };
    let new_issuer = issuer(new)?;
    crls.retain(|existing| existing.as_str().and_then(|text| issuer(text).ok()).as_ref() != Some(&new_issuer));
    crls.push(new.into());
    Ok(())
}

/// Additional subcommands of `argosy certificate authority`.
#[derive(Debug, Subcommand)]
pub enum AuthorityCommand {
    /// Revoke SSH certificates and close their sessions
    Revoke {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        selector: RevocationArgs,
    },
    /// Undo the revocation of SSH certificates
    Unrevoke {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        selector: RevocationArgs,
    },
    /// Upload a certificate revocation list (CRL)
    ///
    /// It replaces the CRL from the same issuer and applies to the next handshake on every node.
    RevocationList {
        #[command(flatten)]
        target: Target,
        /// CRL file in PEM or DER; `-` for standard input
        file: PathBuf,
    },
}

/// Flags that select SSH certificates to revoke or unrevoke.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub struct RevocationArgs {
    /// Certificate serial number; can be repeated
    #[arg(long, value_name = "NUMBER")]
    serial: Vec<u64>,
    /// Certificate key ID, as set with ssh-keygen -I; can be repeated
    #[arg(long, value_name = "TEXT")]
    id: Vec<String>,
    /// Fingerprint (SHA256:...) of the certified key; can be repeated
    #[arg(long, value_name = "FINGERPRINT")]
    key: Vec<String>,
}

impl Run for AuthorityCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let (target, selector, revoke) = match self {
            Self::Revoke { target, selector } => (target, selector, true),
            Self::Unrevoke { target, selector } => (target, selector, false),
            Self::RevocationList { target, file } => {
                let new = input::read_pem(&file, CRL_PEM_LABEL)?;
                let crls = NestedList::new(context, Kind::Authority, "crl");
                return crls.edit(&target, "CRL uploaded", &|crls| upsert_crl(crls, &new)).await;
            }
        };

        let change = &mut |spec: &mut Value| {
            set_items(
                &mut spec[field!(Authority, revoked_serials)],
                items(&json!(selector.serial)),
                revoke,
            );
            set_items(
                &mut spec[field!(Authority, revoked_ids)],
                items(&json!(selector.id)),
                revoke,
            );
            set_items(
                &mut spec[field!(Authority, revoked_keys)],
                items(&json!(selector.key)),
                revoke,
            );
            Ok(())
        };

        target
            .modify(context, Kind::Authority, "updated: revocations changed", change)
            .await
    }
}
