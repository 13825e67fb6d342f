//! `argosy backup ...`: creates and verifies backup files. Restoring is implemented in `local::recover`.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use argosy_cluster::{Backup, BackupError, BackupSummary, Passphrase};
use argosy_model::clock::UnixMillis;
use clap::{Args, Subcommand};
use http::Method;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::client::endpoint::ApiRequest;
use super::client::target::GlobalArgs;
use super::error::CliError;
use super::local::recover::{self, RestoreArgs};
use super::local::unlock::passphrase_from_text;
use super::output::{self, Format};
use super::resource::read::ReadArgs;
use super::{confirm, input, limits, sys};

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
    /// Host keys, API tokens and the cluster CA stay valid. Jobs are paused until `argosy job resume`.
    Restore(Box<RestoreArgs>),
}

/// A backup file and the source of its passphrase.
#[derive(Debug, Args)]
pub struct BackupFileArgs {
    /// The backup file
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// Read the backup's passphrase from this file, or from standard input for `-`, instead of prompting for it
    #[arg(long, value_name = "FILE")]
    backup_passphrase_file: Option<PathBuf>,
}

/// Arguments of `argosy backup create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    #[command(flatten)]
    backup: BackupFileArgs,
    #[command(flatten)]
    read: ReadArgs,
}

impl BackupFileArgs {
    fn passphrase_text(&self, is_new: bool) -> Result<Zeroizing<String>, CliError> {
        match &self.backup_passphrase_file {
            Some(file) => input::read_secret_file(file).map(Zeroizing::new),
            None if !confirm::is_interactive() => Err(CliError::usage(
                "the backup's passphrase is required; pass it with --backup-passphrase-file",
            )),
            None if is_new => input::read_new_password(false, "the backup"),
            None => input::read_existing_password(false, "the backup"),
        }
    }

    /// Opens an existing backup and reads its passphrase.
    pub fn open(&self) -> Result<(File, Passphrase), CliError> {
        let file = File::open(&self.file)
            .map_err(|error| CliError::failed(format!("cannot read {}", self.file.display())).with_source(error))?;
        Ok((file, passphrase_from_text(self.passphrase_text(false)?)?))
    }

    /// Converts a failure to read the backup.
    pub fn read_error(&self, error: &BackupError) -> CliError {
        CliError::failed(format!("cannot use {}: {error}", self.file.display()))
    }
}

/// Runs the command.
pub fn run(global: &GlobalArgs, command: &BackupCommand) -> Result<(), CliError> {
    match command {
        BackupCommand::Create(args) => {
            let summary = sys::runtime()?.block_on(create(global, args))?;
            print_summary(global.output, "Created", &args.backup.file, &summary)
        }
        BackupCommand::Verify(args) => {
            let (file, passphrase) = args.open()?;
            let summary = Backup::verify(file, &passphrase).map_err(|error| args.read_error(&error))?;
            print_summary(global.output, "Verified", &args.file, &summary)
        }
        BackupCommand::Restore(args) => recover::restore(&global.data_dir(), args, global.output),
    }
}

/// Downloads a backup. An existing file is replaced only once the new one is complete and verified.
async fn create(global: &GlobalArgs, args: &CreateArgs) -> Result<BackupSummary, CliError> {
    let client = global.client()?;
    let text = args.backup.passphrase_text(true)?;
    let body = json!({ "passphrase": text.as_str() });
    let passphrase = passphrase_from_text(text)?;
    let mut file = sys::AtomicFile::create(&args.backup.file, 0o600)?;
    let path = format!("/api/v1/backups?{}", args.read.query().join("&"));
    let request = ApiRequest {
        method: Method::POST,
        path: &path,
        headers: &[],
        body: Some(&body),
    };
    let incomplete = || CliError::unavailable("the node did not send the whole backup; check its log and try again");
    let response = tokio::time::timeout(limits::RESPONSE_TIMEOUT, client.open_stream(&request)).await;
    let mut response = response.map_err(|_| incomplete())??.into_body();
    let write_error = |error| sys::SysError::Write(args.backup.file.clone(), error);
    loop {
        let frame = tokio::time::timeout(limits::STREAM_IDLE_TIMEOUT, response.frame()).await;
        let Some(frame) = frame.map_err(|_| incomplete())? else {
            break;
        };
        if let Some(chunk) = frame.map_err(|error| incomplete().with_source(error))?.data_ref() {
            file.file.write_all(chunk).map_err(write_error)?;
        }
    }
    std::io::Seek::rewind(&mut file.file).map_err(write_error)?;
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
