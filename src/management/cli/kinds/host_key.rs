//! Flags and additional subcommands of `argosy service host-key`.

use std::path::PathBuf;

use argosy_crypto::host_key::HostKeyAlgorithm;
use argosy_model::catalog::Kind;
use clap::{Args, Subcommand};
use serde_json::Value;

use super::rotation::{RotateArgs, hide_unused_flag};
use crate::error::CliError;
use crate::resource::{Fields, ToPatch, put};
use crate::{Context, Run, input};

/// Flags of `argosy service host-key set`.
#[derive(Debug, Args)]
pub struct CertificateArgs {
    /// File containing the host certificate, as created by `ssh-keygen -h`; `none` removes the certificate
    #[arg(long, value_name = "FILE", required = true)]
    certificate_file: PathBuf,
}

impl ToPatch for CertificateArgs {
    const REPLACES: &'static [&'static str] = &["*"];

    fn to_patch(self, _label: &str) -> Result<Fields, CliError> {
        let certificate = match self.certificate_file.to_str() {
            Some("none") => Value::Null,
            _ => input::read_text(&self.certificate_file)?.trim().into(),
        };
        Ok(Fields::from_iter([("certificate".to_owned(), certificate)]))
    }
}

/// Flags of `argosy service host-key create`.
#[derive(Debug, Args)]
pub struct HostKeyArgs {
    /// Algorithm of the generated key
    #[arg(long, default_value = "ed25519", value_parser = HostKeyAlgorithm::NAMES, conflicts_with = "private_key_file")]
    algorithm: String,
    /// Import this private key so that clients keep seeing the same host key
    #[arg(long, value_name = "FILE")]
    private_key_file: Option<PathBuf>,
    /// File containing the passphrase of that key; `-` reads standard input
    #[arg(long, value_name = "FILE", requires = "private_key_file")]
    passphrase_file: Option<PathBuf>,
}

impl ToPatch for HostKeyArgs {
    const REPLACES: &'static [&'static str] = &["*"];

    fn to_patch(self, _label: &str) -> Result<Fields, CliError> {
        let mut fields = Fields::new();
        match self.private_key_file {
            Some(file) => put(&mut fields, "private_key", Some(input::read_text(&file)?)),
            None => put(&mut fields, "algorithm", Some(self.algorithm)),
        }

        let passphrase = self.passphrase_file.as_deref().map(input::read_secret_file);
        put(&mut fields, "passphrase", passphrase.transpose()?);
        Ok(fields)
    }
}

/// Additional subcommands of `argosy service host-key`.
#[derive(Debug, Subcommand)]
pub enum HostKeyCommand {
    /// Replace a host key that partners have pinned, on a date
    ///
    /// Prepares a new one, and shows who uses the old one and the text to send them. Nothing changes for them until the switch.
    #[command(mut_args(|arg| hide_unused_flag(Kind::HostKey, arg)))]
    Rotate(Box<RotateArgs>),
}

impl Run for HostKeyCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let Self::Rotate(arguments) = self;
        arguments.run(context, Kind::HostKey).await
    }
}
