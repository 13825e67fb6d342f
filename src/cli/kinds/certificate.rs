//! `argosy certificate ...`: what services show as their TLS identity: made here, brought here, or asked for.

use std::path::PathBuf;

use argosy_admin::certificates::issue::ALGORITHMS;
use argosy_admin::certificates::limits::SELF_SIGNED_DAYS_MAX;
use argosy_model::catalog::Kind;
use argosy_model::clock::{Clock, UnixMillis};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::cli::error::{CliError, Exit};
use crate::cli::output::{self, Format};
use crate::cli::resource::edit::{self, WriteArgs};
use crate::cli::resource::{self, Fields, NameArg, ToPatch, put, read};
use crate::cli::{Context, Run, input};

/// Adds the `days_left` cell to a row of `certificate list`.
pub fn add_days_left(row: &mut Value) {
    let end = row["spec"]["not_after"].as_str();
    let end = end.and_then(|text| UnixMillis::from_rfc3339(text).ok());
    row["days_left"] = json!(end.map(|end| days_left(end, Clock::system().now())));
}

/// Whole days from `now` until `end`; negative once it is over.
fn days_left(end: UnixMillis, now: UnixMillis) -> i64 {
    (end.0 - now.0).div_euclid(24 * 60 * 60 * 1000)
}

/// A self-signed certificate.
#[derive(Debug, Args)]
pub struct SelfSignedArgs {
    /// Signed by its own key: clients have to be told to trust it
    #[arg(long, required = true)]
    self_signed: bool,
    #[command(flatten)]
    wanted: WantedArgs,
    /// Days that it holds; a year unless told otherwise
    #[arg(long, value_name = "DAYS", value_parser = clap::value_parser!(u32).range(1..=i64::from(SELF_SIGNED_DAYS_MAX)))]
    days: Option<u32>,
}

impl ToPatch for SelfSignedArgs {
    const REPLACES: &'static [&'static str] = &["*"];

    fn to_patch(self, _label: &str) -> Result<Fields, CliError> {
        let algorithm = self.wanted.algorithm.clone();
        let mut wanted = self.wanted.fields();
        put(&mut wanted, "days", self.days);
        let mut fields = Fields::new();
        put(&mut fields, "self_signed", self.self_signed.then_some(wanted));
        put(&mut fields, "algorithm", algorithm);
        Ok(fields)
    }
}

/// Whom a certificate is for, and what kind of key it has.
#[derive(Debug, Args)]
pub struct WantedArgs {
    /// A DNS name or an address by which clients reach the service; can be repeated
    #[arg(long = "name", value_name = "NAME", required = true)]
    names: Vec<String>,
    /// Which kind of key to make; ecdsa-p256 unless told otherwise
    #[arg(long, value_parser = ALGORITHMS)]
    algorithm: Option<String>,
    /// The subject's common name; the first name of at most 64 bytes unless told otherwise
    #[arg(long, value_name = "TEXT")]
    common_name: Option<String>,
    /// The subject's organization
    #[arg(long, value_name = "TEXT")]
    organization: Option<String>,
    /// The part of the organization
    #[arg(long, value_name = "TEXT")]
    organizational_unit: Option<String>,
    /// The subject's city
    #[arg(long, value_name = "TEXT")]
    locality: Option<String>,
    /// The subject's state or province
    #[arg(long, value_name = "TEXT")]
    state: Option<String>,
    /// The subject's country, in two capital letters
    #[arg(long, value_name = "CODE")]
    country: Option<String>,
}

impl WantedArgs {
    fn fields(self) -> Fields {
        let mut wanted = Fields::new();
        put(&mut wanted, "names", Some(self.names));
        put(&mut wanted, "common_name", self.common_name);
        put(&mut wanted, "organization", self.organization);
        put(&mut wanted, "organizational_unit", self.organizational_unit);
        put(&mut wanted, "locality", self.locality);
        put(&mut wanted, "state", self.state);
        put(&mut wanted, "country", self.country);
        wanted
    }
}

/// Additional verbs of certificates.
#[derive(Debug, Subcommand)]
pub enum CertificateCommand {
    /// Bring a certificate with its key; one of that name is replaced, without a break for whoever is connected
    #[command(
        after_help = "Examples:\n  argosy certificate import main --chain fullchain.pem --private privkey.pem\n  \
                      argosy certificate import main --pkcs12 main.p12"
    )]
    Import {
        #[command(flatten)]
        one: NameArg,
        #[command(flatten)]
        brought: BroughtArgs,
        #[command(flatten)]
        write: WriteArgs,
    },
    /// Make a key, and print the request (CSR) that an authority signs; a present certificate is shown until then
    #[command(
        after_help = "Example:\n  argosy certificate request main --name ftp.example.org > main.csr\n  \
                      argosy certificate chain main --chain signed.pem"
    )]
    Request {
        #[command(flatten)]
        one: NameArg,
        #[command(flatten)]
        wanted: WantedArgs,
        #[command(flatten)]
        write: WriteArgs,
    },
    /// Bring the chain that an authority signed, to the key that is here
    Chain {
        #[command(flatten)]
        one: NameArg,
        /// The certificate first, then each that signed the one before; `-` for standard input
        #[arg(long, value_name = "FILE")]
        chain: PathBuf,
        #[command(flatten)]
        write: WriteArgs,
    },
}

/// Where a certificate and its key come from.
#[derive(Debug, Args)]
pub struct BroughtArgs {
    /// The certificate first, then each that signed the one before (PEM)
    #[arg(long, value_name = "FILE", requires = "private", required_unless_present = "pkcs12")]
    chain: Option<PathBuf>,
    /// Its key (PEM, without a passphrase); `-` for standard input
    #[arg(long, value_name = "FILE", requires = "chain")]
    private: Option<PathBuf>,
    /// Both in one PKCS#12 file (.p12, .pfx)
    #[arg(long, value_name = "FILE", conflicts_with_all = ["chain", "private"])]
    pkcs12: Option<PathBuf>,
    /// Read the file's password from standard input (first line) instead of asking for it
    #[arg(long, requires = "pkcs12")]
    password_stdin: bool,
}

impl ToPatch for BroughtArgs {
    fn to_patch(self, _label: &str) -> Result<Fields, CliError> {
        let mut fields = Fields::new();
        if let Some(file) = &self.pkcs12 {
            let bytes = input::file_bytes(file)?;
            let password = input::present_password(self.password_stdin, &file.display().to_string())?;
            put(&mut fields, "pkcs12", Some(STANDARD.encode(bytes)));
            put(&mut fields, "pkcs12_password", Some(password.as_str()));
        }
        if let Some(file) = &self.chain {
            put(&mut fields, "chain", Some(input::pem(file, "CERTIFICATE")?));
        }
        if let Some(file) = &self.private {
            put(&mut fields, "private", Some(input::text(file)?));
        }
        Ok(fields)
    }
}

impl Run for CertificateCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        match self {
            Self::Import { one, brought, write } => {
                let label = resource::label(Kind::Certificate, &one.name);
                let spec = brought.to_patch(&label)?;
                let answer = edit::replace(context, Kind::Certificate, &one.name, spec.into(), &write).await?;
                edit::done(context, &format!("{label} is imported"), &answer)
            }
            Self::Request { one, wanted, write } => {
                let mut spec = Fields::new();
                put(&mut spec, "algorithm", wanted.algorithm.clone());
                put(&mut spec, "request", Some(wanted.fields()));
                let made = edit::replace(context, Kind::Certificate, &one.name, spec.into(), &write).await?;
                let object = read::get(context, Kind::Certificate, &one.name).await;
                let object = object.map_err(|error| unread(&one.name, error))?.body;
                match (context.format, object["spec"]["csr"].as_str()) {
                    (Format::Table, Some(csr)) => output::emit(csr)?,
                    (Format::Table, None) => {
                        let message = "the request is gone: somebody has brought a certificate meanwhile";
                        return Err(CliError::failed(message));
                    }
                    (format, _) => output::value(format, &object)?,
                }
                edit::enforced(&made)
            }
            Self::Chain { one, chain, write } => {
                let chain = input::pem(&chain, "CERTIFICATE")?;
                let given = Fields::from_iter([("chain".to_owned(), chain.into())]);
                resource::patch(context, Kind::Certificate, &one.name, given, &write, "has a new chain").await
            }
        }
    }
}

/// The request is made, whatever became of the question for it.
fn unread(name: &str, error: CliError) -> CliError {
    let message = format!(
        "the request for certificate `{name}` is made, but could not be read: {}. It is `spec.csr` of `argosy certificate \
         show {name} --output json`",
        error.message
    );
    CliError {
        exit: Exit::Partly,
        message,
        ..error
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_days_left_are_whole_days_and_negative_after_the_end() {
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
