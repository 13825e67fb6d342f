//! The flags of `argosy host-key create` and `set`.

use std::path::PathBuf;

use argosy_admin::crypto::HostKeyAlgorithm;
use clap::Args;
use serde_json::Value;

use crate::cli::error::CliError;
use crate::cli::input;
use crate::cli::resource::{Fields, ToPatch, put};

/// What can be set of a host key.
#[derive(Debug, Args)]
pub struct CertificateArgs {
    /// A file with its host certificate, as ssh-keygen -h made it; `none` for no certificate any more
    #[arg(long, value_name = "FILE", required = true)]
    certificate_file: PathBuf,
}

impl ToPatch for CertificateArgs {
    const REPLACES: &'static [&'static str] = &["*"];

    fn to_patch(self, _label: &str) -> Result<Fields, CliError> {
        let certificate = match self.certificate_file.to_str() {
            Some("none") => Value::Null,
            _ => input::text(&self.certificate_file)?.trim().into(),
        };
        Ok(Fields::from_iter([("certificate".to_owned(), certificate)]))
    }
}

/// Options of a new host key.
#[derive(Debug, Args)]
pub struct HostKeyArgs {
    /// Which kind to make
    #[arg(long, default_value = "ed25519", value_parser = HostKeyAlgorithm::WORDS, conflicts_with = "private_file")]
    algorithm: String,
    /// Take over this private key (PEM, without a passphrase), so that clients see no change
    #[arg(long, value_name = "FILE")]
    private_file: Option<PathBuf>,
}

impl ToPatch for HostKeyArgs {
    const REPLACES: &'static [&'static str] = &["*"];

    fn to_patch(self, _label: &str) -> Result<Fields, CliError> {
        let mut fields = Fields::new();
        match self.private_file {
            Some(file) => put(&mut fields, "private", Some(input::text(&file)?)),
            None => put(&mut fields, "algorithm", Some(self.algorithm)),
        }
        Ok(fields)
    }
}
