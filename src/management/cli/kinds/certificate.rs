//! `argosy certificate ...`: generates, orders, imports and renews the TLS certificates that services present.

use std::path::PathBuf;

use argosy_api::ProblemCode;
use argosy_api::credentials::{RenewCertificate, RenewalOptions, RequestCertificate, SigningOptions};
use argosy_api::kinds::certificate::Output;
use argosy_crypto::certificates::issue::ALGORITHMS;
use argosy_model::catalog::{Certificate, CertificateSubject, Kind};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::Name;
use argosy_model::units::TimeSpan;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::{ArgGroup, Args, Subcommand};
use serde_json::{Value, json};

use super::rotation::RotateArgs;
use crate::error::{CliError, Exit};
use crate::output::{self, Format};
use crate::resource::edit::{self, Target};
use crate::resource::{self, Fields, ToPatch, put, read};
use crate::{Context, Run, input};

/// Returns the number of days until the certificate in `spec` expires, or null if it has not been issued.
pub fn days_until_expiry(spec: &Value) -> Value {
    let not_after = spec[field!(Output, not_after)].as_str();
    let not_after = not_after.and_then(|text| UnixMillis::from_rfc3339(text).ok());
    json!(not_after.map(|not_after| days_left(not_after, Clock::system().now())))
}

/// Returns the number of days from `now` to `not_after`, rounded down. Negative after expiry.
fn days_left(not_after: UnixMillis, now: UnixMillis) -> i64 {
    (not_after.0 - now.0).div_euclid(24 * 60 * 60 * 1000)
}

/// Flags of `create`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("any_source").required(true).args(["self_signed", "acme"])))]
pub struct NewCertificateArgs {
    #[command(flatten)]
    source: SourceArgs,
}

impl ToPatch for NewCertificateArgs {
    const REPLACES: &'static [&'static str] = SourceArgs::REPLACES;

    fn to_patch(self, label: &str) -> Result<Fields, CliError> {
        self.source.to_patch(label)
    }
}

/// Flags for a self-signed or ACME certificate.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("subject").multiple(true).requires("self_signed").conflicts_with("acme").args([
    "common_name", "organization", "valid_for",
])))]
#[command(group(ArgGroup::new("acme_settings").multiple(true).conflicts_with("self_signed").args([
    "agree_to_terms", "ca_certificates", "spec.acme.directory", "spec.acme.contacts", "spec.acme.challenge",
    "spec.acme.eab_key_id", "spec.acme.eab_key",
])))]
pub struct SourceArgs {
    /// Generate a key and a self-signed certificate; clients must be configured to trust it
    #[arg(long, group = "source", requires = "names")]
    self_signed: bool,
    /// Obtain the certificate from an ACME CA, by default Let's Encrypt
    #[arg(long, group = "source", requires_all = ["names", "agree_to_terms"], conflicts_with = "spec.self_signed.auto_renew")]
    acme: bool,
    /// DNS name, or for a self-signed certificate IP address, that clients use to reach the service; can be repeated
    #[arg(long = "name", value_name = "NAME", requires = "source")]
    names: Vec<String>,
    #[command(flatten)]
    params: CertificateParamsArgs,
    /// Validity period of a self-signed certificate, such as 90d [default: 365d]
    #[arg(long, value_name = "DURATION")]
    valid_for: Option<TimeSpan>,
    /// Agree to the CA's terms of service; those of Let's Encrypt are at letsencrypt.org/repository
    #[arg(long, help_heading = "ACME")]
    agree_to_terms: bool,
    /// PEM, DER or PKCS #7 file with the CA certificates that verify the directory's server [default: those of the operating system]
    #[arg(long = "acme-ca-file", value_name = "FILE", help_heading = "ACME")]
    ca_certificates: Option<PathBuf>,
}

impl ToPatch for SourceArgs {
    const REPLACES: &'static [&'static str] = &["chain", "private_key", "pkcs12", "pkcs12_password"];

    fn to_patch(self, _label: &str) -> Result<Fields, CliError> {
        let mut fields = Fields::new();
        put(&mut fields, "algorithm", self.params.algorithm);

        if self.self_signed {
            put(&mut fields, "self_signed.names", Some(self.names));
            put(&mut fields, "self_signed.common_name", self.params.common_name);
            put(&mut fields, "self_signed.organization", self.params.organization);
            put(
                &mut fields,
                "self_signed.valid_for",
                self.valid_for.map(|time| json!(time)),
            );
            put(&mut fields, "acme", Some(Value::Null));
        } else if self.acme {
            put(&mut fields, "acme.names", Some(self.names));
            put(&mut fields, "self_signed", Some(Value::Null));
        }

        put(&mut fields, "acme.agree_to_terms", self.agree_to_terms.then_some(true));
        if let Some(file) = &self.ca_certificates {
            put(
                &mut fields,
                "acme.ca_certificates",
                Some(input::read_certificates(file)?),
            );
        }

        Ok(fields)
    }
}

/// Flags for the subject and key algorithm of a new certificate.
#[derive(Debug, Args)]
pub struct CertificateParamsArgs {
    /// Key algorithm [default: ecdsa-p256]
    #[arg(long, value_parser = ALGORITHMS)]
    algorithm: Option<String>,
    /// Subject common name (CN) [default: the first --name of at most 64 bytes]
    #[arg(long, value_name = "TEXT")]
    common_name: Option<String>,
    /// Subject organization (O)
    #[arg(long, value_name = "TEXT")]
    organization: Option<String>,
}

/// Flags for the subject and key algorithm of a signing request.
#[derive(Debug, Args)]
pub struct RequestArgs {
    #[command(flatten)]
    params: CertificateParamsArgs,
    /// Subject organizational unit (OU)
    #[arg(long, value_name = "TEXT")]
    organizational_unit: Option<String>,
    /// Subject city or locality (L)
    #[arg(long, value_name = "TEXT")]
    locality: Option<String>,
    /// Subject state or province (ST)
    #[arg(long, value_name = "TEXT")]
    state: Option<String>,
    /// Subject country (C), as two capital letters
    #[arg(long, value_name = "CODE")]
    country: Option<String>,
}

impl RequestArgs {
    fn into_options(self, names: Vec<String>) -> SigningOptions {
        let subject = CertificateSubject {
            names,
            common_name: self.params.common_name,
            organization: self.params.organization,
            organizational_unit: self.organizational_unit,
            locality: self.locality,
            state: self.state,
            country: self.country,
        };
        SigningOptions {
            subject,
            algorithm: self.params.algorithm,
        }
    }
}

/// Additional subcommands of `argosy certificate`.
#[derive(Debug, Subcommand)]
pub enum CertificateCommand {
    /// Import a certificate and its key
    ///
    /// A certificate with the same name is replaced without interrupting connections.
    Import {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        source: ImportArgs,
    },
    /// Generate a key and print a certificate signing request (CSR)
    ///
    /// An existing certificate stays in use until the signed chain is installed.
    Request {
        #[command(flatten)]
        target: Target,
        /// DNS name or IP address that clients use to reach the service; can be repeated
        #[arg(long = "name", value_name = "NAME", required = true)]
        names: Vec<String>,
        #[command(flatten)]
        params: RequestArgs,
    },
    /// Renew a self-signed or ACME certificate now
    ///
    /// The renewal runs in the background, and the current certificate stays in use until it succeeds. `argosy
    /// certificate show` reports the result.
    Renew {
        #[command(flatten)]
        target: Target,
        /// Also replace the key; clients that pin it must be updated
        #[arg(long)]
        new_key: bool,
    },
    /// Replace a certificate that partners have pinned, on a date
    ///
    /// Prepares a new one, and shows who uses the old one and the text to send them. Nothing changes for them until the switch.
    Rotate(Box<RotateArgs>),
    /// Install a signed certificate chain for the stored key
    Chain {
        #[command(flatten)]
        target: Target,
        /// The certificate and its issuers, in any order; `-` for standard input
        #[arg(long, value_name = "FILE")]
        chain: PathBuf,
    },
}

/// Flags that name the files to import a certificate and its key from.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// PEM, DER or PKCS #7 file with the certificate and its issuers in any order, and optionally the private key
    #[arg(long, value_name = "FILE", required_unless_present = "pkcs12")]
    chain: Option<PathBuf>,
    /// PEM file with the unencrypted private key, unless it is in the --chain file; `-` for standard input
    #[arg(long, value_name = "FILE", requires = "chain")]
    private_key_file: Option<PathBuf>,
    /// PKCS#12 file (.p12, .pfx) with the chain and the private key
    #[arg(long, value_name = "FILE", conflicts_with_all = ["chain", "private_key_file"])]
    pkcs12: Option<PathBuf>,
    /// Prompt for the PKCS#12 password (the default)
    #[arg(long, requires = "pkcs12", conflicts_with = "password_stdin")]
    password: bool,
    /// Read the PKCS#12 password from the first line of standard input
    #[arg(long, requires = "pkcs12")]
    password_stdin: bool,
}

impl ToPatch for ImportArgs {
    fn to_patch(self, _label: &str) -> Result<Fields, CliError> {
        let mut fields = Fields::new();
        if let Some(file) = &self.pkcs12 {
            let bytes = input::read_bytes(file)?;
            let password =
                input::read_existing_password(self.password_stdin && !self.password, &file.display().to_string())?;
            put(&mut fields, "pkcs12", Some(STANDARD.encode(bytes)));
            put(&mut fields, "pkcs12_password", Some(password.as_str()));
        }
        if let Some(file) = &self.chain {
            put(&mut fields, "chain", Some(input::read_certificates(file)?));
        }
        if let Some(file) = &self.private_key_file {
            put(&mut fields, "private_key", Some(input::read_text(file)?));
        }
        Ok(fields)
    }
}

impl Run for CertificateCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let kind = Kind::Certificate;
        match self {
            Self::Import { target, source } => {
                let label = resource::label(kind, &target.name);
                let mut fields = source.to_patch(&label)?;
                let partner = field!(Certificate, partner);
                match read::get(context, kind, &target.name).await {
                    Ok(current) => put(&mut fields, partner, current.spec[partner].as_str()),
                    Err(error) if error.code == Some(ProblemCode::NotFound) => {}
                    Err(error) => return Err(error),
                }

                let changed = target.replace(context, kind, fields).await?;
                edit::print_result(context, &format!("{label} imported"), &changed)
            }
            Self::Request { target, names, params } => {
                let change = target.options()?;
                let operation = RequestCertificate {
                    name: target.name.clone(),
                    write: change.write,
                    dry_run: change.dry_run,
                    idempotency: change.idempotency,
                    preconditions: change.preconditions,
                    options: params.into_options(names),
                };

                let changed = context.call(operation).await?;
                if changed.details.dry_run {
                    return edit::print_plan(context, &changed);
                }

                let object = read::get(context, kind, &target.name).await;
                let object = object.map_err(|error| csr_fetch_error(&target.name, error))?;
                match (context.format, object.spec[field!(Output, csr)].as_str()) {
                    (Format::Table, Some(csr)) => output::emit(csr)?,
                    (Format::Table, None) => {
                        let message = "the CSR no longer exists because a certificate was imported concurrently";
                        return Err(CliError::failed(message));
                    }
                    (format, _) => output::print_value(format, &object.json)?,
                }

                edit::check_enforced(&changed.enforced)
            }
            Self::Renew { target, new_key } => {
                let change = target.options()?;
                let operation = RenewCertificate {
                    name: target.name.clone(),
                    write: change.write,
                    dry_run: change.dry_run,
                    idempotency: change.idempotency,
                    preconditions: change.preconditions,
                    options: RenewalOptions { new_key },
                };
                target.print(context, kind, "will be renewed now", &context.call(operation).await?)
            }
            Self::Rotate(arguments) => arguments.run(context, kind).await,
            Self::Chain { target, chain } => {
                let chain = input::read_certificates(&chain)?;
                let fields = json!({ "chain": chain, "self_signed": null, "acme": null });
                target.patch(context, kind, fields, "updated: chain installed").await
            }
        }
    }
}

/// Converts a failure to fetch the CSR into a partial success, because the CSR has been created.
fn csr_fetch_error(name: &Name, error: CliError) -> CliError {
    let message = format!("the CSR for certificate `{name}` was created but could not be fetched");
    let hint = format!("see `spec.csr` in `argosy certificate show {name} --output json`");
    CliError::new(Exit::Partial, message).with_hint(hint).with_source(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_left_rounds_down() {
        let hour = 60 * 60 * 1000;
        for (hours, days) in [(0, 0), (23, 0), (24, 1), (49, 2), (-1, -1), (-25, -2)] {
            assert_eq!(
                days_left(UnixMillis(hours * hour + 7), UnixMillis(7)),
                days,
                "{hours} h"
            );
        }
    }
}
