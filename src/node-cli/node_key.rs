//! `argosy node key ...`: manages the passphrase of the key file that contains this node's secrets. The node must be
//! stopped.

use std::path::{Path, PathBuf};

use argosy_catalog::Catalog;
use argosy_cli::error::CliError;
use argosy_cli::input;
use argosy_cli::output::{self, Format};
use argosy_cluster::{Cluster, Passphrase};
use clap::{Args, Subcommand};
use serde_json::json;

use super::unlock::{self, UnlockArgs};

/// Subcommands of `argosy node key`.
#[derive(Debug, Subcommand)]
pub enum NodeKeyCommand {
    /// Seal the key file with a new passphrase, which `argosy serve` then requires
    ///
    /// Run this on the node, while it is stopped.
    #[command(after_help = "\
Prompts for the new passphrase unless --new-passphrase-file or --new-passphrase-stdin is given. If the key file
is already sealed, the current passphrase is read from the same sources as in `argosy serve`.

Provide the passphrase at every start in one of these ways:
  LoadCredential=argosy-node-key:/etc/argosy/unlock       in the systemd unit, or LoadCredentialEncrypted=
  passphrase_file = \"/etc/argosy/unlock\"                  in argosy.toml
  argosy serve --passphrase-prompt

Earlier copies of the key file, in backups or in free disk blocks, are not sealed by this command.")]
    Seal(SealArgs),
    /// Remove the passphrase from the key file
    ///
    /// Run this on the node, while it is stopped. The key is then stored unencrypted, in a file that only its owner can read.
    Unseal(UnlockArgs),
}

/// Options of `argosy node key seal`.
#[derive(Debug, Args)]
pub struct SealArgs {
    /// Read the new passphrase from this file, which must be accessible only to its owner
    #[arg(long, value_name = "FILE", conflicts_with = "new_passphrase_stdin")]
    new_passphrase_file: Option<PathBuf>,
    /// Read the new passphrase from standard input (one line, after the line for --passphrase-stdin)
    #[arg(long)]
    new_passphrase_stdin: bool,
    #[command(flatten)]
    unlock: UnlockArgs,
}

/// Runs the command on the node in `data`.
pub fn run(data: &Path, command: &NodeKeyCommand, format: Format) -> Result<(), CliError> {
    let config = crate::load_config(data)?;
    let (unlock, seal_args) = match command {
        NodeKeyCommand::Seal(args) => (&args.unlock, Some(args)),
        NodeKeyCommand::Unseal(unlock) => (unlock, None),
    };

    let current_passphrase = unlock.current_passphrase(config.passphrase_file.as_deref())?;
    let new_passphrase = seal_args.map(SealArgs::passphrase).transpose()?;

    super::owner::switch_to_owner(data)?;
    Cluster::<Catalog>::reseal(
        &config.cluster_dir(),
        current_passphrase.as_ref(),
        new_passphrase.as_ref(),
    )
    .map_err(CliError::explained)?;

    let name = &config.name;
    let message = match new_passphrase {
        Some(_) => format!(
            "Sealed the key of node `{name}`. The passphrase is now required at every start; see \
                 `argosy node key seal --help` for ways to provide it."
        ),
        None => format!(
            "Unsealed the key of node `{name}`. It is stored unencrypted, in a file readable only by its owner."
        ),
    };

    output::print_message(
        format,
        &message,
        &json!({ "node": name, "sealed": new_passphrase.is_some() }),
    )
}

impl SealArgs {
    fn passphrase(&self) -> Result<Passphrase, CliError> {
        match &self.new_passphrase_file {
            Some(file) => unlock::read_private_file(file),
            None => {
                unlock::passphrase_from_text(input::read_new_password(self.new_passphrase_stdin, "this node's key")?)
            }
        }
    }
}
