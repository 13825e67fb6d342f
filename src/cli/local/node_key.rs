//! `argosy node-key ...`: the passphrase of the file that holds this machine's secrets. The node must be stopped.

use std::path::{Path, PathBuf};

use argosy_cluster::{Cluster, Passphrase};
use argosy_model::catalog::Catalog;
use clap::{Args, Subcommand};
use serde_json::json;

use super::unlock::{self, UnlockArgs};
use crate::cli::error::CliError;
use crate::cli::input;
use crate::cli::output::{self, Format};
use crate::server::config::NodeConfig;

/// Commands on this machine's node key.
#[derive(Debug, Subcommand)]
pub enum NodeKeyCommand {
    /// Seal it under a new passphrase, which `argosy serve` needs from then on
    #[command(after_help = "\
The new passphrase is asked for on the terminal unless --new-file or --new-stdin is given; the one that the file is
sealed under now, if it is, comes from where `argosy serve` takes it.

Examples:
  argosy node-key seal
  argosy node-key seal --new-file /etc/argosy/unlock

Then hand it over at each start, in one of these ways:
  LoadCredential=argosy-node-key:/etc/argosy/unlock       in the systemd unit, or LoadCredentialEncrypted=
  passphrase_file = \"/etc/argosy/unlock\"                      in argosy.toml
  argosy serve --unlock-prompt

Copies of the file from before, in backups and in free blocks of the disk, are not sealed by this.")]
    Seal(SealArgs),
    /// Keep it in the clear again, in a file that only its owner can read
    Unseal(UnlockArgs),
}

/// Options of `argosy node-key seal`.
#[derive(Debug, Args)]
pub struct SealArgs {
    /// The new passphrase is in this file, which only its owner can read
    #[arg(long, value_name = "FILE", conflicts_with = "new_stdin")]
    new_file: Option<PathBuf>,
    /// Read the new passphrase from standard input (one line, after that of --unlock-stdin)
    #[arg(long)]
    new_stdin: bool,
    #[command(flatten)]
    unlock: UnlockArgs,
}

/// Runs the command on the node in `data`.
pub fn run(data: &Path, command: &NodeKeyCommand, format: Format) -> Result<(), CliError> {
    let config = NodeConfig::load(data, &|key| std::env::var(key).ok());
    let config = config.map_err(|error| CliError::failed(error.to_string()))?;
    let (unlock, next) = match command {
        NodeKeyCommand::Seal(args) => (&args.unlock, Some(args)),
        NodeKeyCommand::Unseal(unlock) => (unlock, None),
    };
    let present = unlock.present(config.passphrase_file.as_deref())?;
    let next = next.map(SealArgs::passphrase).transpose()?;
    Cluster::<Catalog>::reseal(&config.cluster_folder(), present.as_ref(), next.as_ref())
        .map_err(|error| CliError::failed(error.to_string()))?;
    let name = &config.name;
    let said = match next {
        Some(_) => format!(
            "The key of node `{name}` is sealed. Each start needs the passphrase from now on; the ways to hand it over \
             are in `argosy node-key seal --help`."
        ),
        None => format!("The key of node `{name}` is in the clear, in a file that only its owner can read."),
    };
    output::told(format, &said, &json!({ "node": name, "sealed": next.is_some() }))
}

impl SealArgs {
    fn passphrase(&self) -> Result<Passphrase, CliError> {
        match &self.new_file {
            Some(file) => unlock::of_file(file),
            None => unlock::typed(input::password(self.new_stdin, "this node's key")?),
        }
    }
}
