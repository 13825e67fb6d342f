//! `argosy backup ...`: creates and verifies backup files. Restoring is implemented in `recover`.

use std::fs::File;
use std::path::Path;

use argosy_cli::backup::{BackupFileArgs, CreateArgs};
use argosy_cli::client::download::incomplete;
use argosy_cli::client::target::GlobalArgs;
use argosy_cli::error::CliError;
use argosy_cli::output::{self, Format};
use argosy_cluster::{Backup, BackupError, BackupSummary, Passphrase};
use argosy_model::clock::UnixMillis;
use argosy_util::error::Message;
use clap::Subcommand;
use serde_json::{Value, json};

use crate::recover::{self, RestoreArgs};
use crate::unlock::passphrase_from_text;

/// Subcommands of `argosy backup`.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Write an encrypted backup of the cluster to a file (owners only)
    ///
    /// The backup contains the configuration, its history, all private keys and the cluster CA, but no uploaded
    /// files. Without a quorum, run this on a node with --local.
    Create(CreateArgs),
    /// Check that a backup is intact and that the passphrase is correct
    Verify(BackupFileArgs),
    /// Create a one-node cluster from a backup, in an empty data directory
    ///
    /// Host keys, API tokens and the cluster CA stay valid. Jobs and gateways wait for `argosy node job resume`.
    Restore(Box<RestoreArgs>),
}

/// Opens an existing backup and reads its passphrase.
pub fn open(args: &BackupFileArgs) -> Result<(File, Passphrase), CliError> {
    let file = File::open(&args.file)
        .map_err(|error| CliError::failed(format!("cannot read {}", args.file.display())).with_source(error))?;
    Ok((file, passphrase_from_text(args.passphrase_text(false)?)?))
}

/// Converts a failure to read the backup.
pub fn read_error(args: &BackupFileArgs, error: &BackupError) -> CliError {
    CliError::explained(Message::caused(
        format_args!("cannot use {}", args.file.display()),
        error,
    ))
}

/// Runs the command.
pub fn run(global: &GlobalArgs, command: &BackupCommand) -> Result<(), CliError> {
    match command {
        BackupCommand::Create(args) => {
            let summary = create(global, args)?;
            print_summary(global.output, "Created", &args.backup.file, &summary)
        }
        BackupCommand::Verify(args) => {
            let (file, passphrase) = open(args)?;
            let summary = Backup::verify(file, &passphrase).map_err(|error| read_error(args, &error))?;
            print_summary(global.output, "Verified", &args.file, &summary)
        }
        BackupCommand::Restore(args) => recover::restore(&global.data_dir(), args, global.output),
    }
}

/// Downloads a backup. An existing file is replaced only once the new one is complete and verified.
fn create(global: &GlobalArgs, args: &CreateArgs) -> Result<BackupSummary, CliError> {
    let client = global.client()?;
    let text = args.backup.passphrase_text(true)?;
    let passphrase = passphrase_from_text(text.clone())?;
    let file = args.download(&client, &text)?;
    let summary = Backup::verify(&file.file, &passphrase).map_err(|error| incomplete().with_source(error))?;
    file.commit()?;
    Ok(summary)
}

/// Returns the origin of a backup as JSON.
pub fn summary_value(summary: &BackupSummary) -> Value {
    json!({
        "cluster": summary.cluster,
        "epoch": summary.epoch,
        "node": summary.node,
        "revision": summary.revision,
        "created_at": UnixMillis(summary.created_ms),
    })
}

fn print_summary(format: Format, verb: &str, file: &Path, summary: &BackupSummary) -> Result<(), CliError> {
    let message = format!(
        "{verb} {}: revision {} of cluster {}, taken on node `{}` at {}.",
        file.display(),
        summary.revision,
        summary.cluster,
        summary.node,
        UnixMillis(summary.created_ms).to_rfc3339(),
    );
    output::print_message(format, &message, &summary_value(summary))
}
