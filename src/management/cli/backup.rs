//! The remote part of `argosy backup create`. Verifying the file needs the cluster crate, so `argosy-node-cli` does that.

use std::io::Seek;
use std::path::PathBuf;

use argosy_api::Operation;
use argosy_api::changes::{BackupOptions, CreateBackup};
use clap::Args;
use zeroize::Zeroizing;

use crate::client::Client;
use crate::client::download::Download;
use crate::error::CliError;
use crate::input;
use crate::resource::read::ReadArgs;
use crate::sys::{AtomicFile, SysError};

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

impl BackupFileArgs {
    /// Reads the passphrase. A prompt asks twice if it `is_new`.
    pub fn passphrase_text(&self, is_new: bool) -> Result<Zeroizing<String>, CliError> {
        input::read_passphrase(
            self.backup_passphrase_file.as_deref(),
            "--backup-passphrase-file",
            "the backup",
            is_new,
        )
    }
}

/// Arguments of `argosy backup create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// The file to write.
    #[command(flatten)]
    pub backup: BackupFileArgs,
    #[command(flatten)]
    read: ReadArgs,
}

impl CreateArgs {
    /// Downloads a backup. Returns the file at its start; it replaces an existing one only when it is committed.
    pub fn download(&self, client: &Client, passphrase: &str) -> Result<AtomicFile, CliError> {
        let mut file = AtomicFile::create(&self.backup.file, 0o600)?;
        let passphrase = passphrase.to_owned();
        let read = self.read.options();
        let options = BackupOptions { passphrase };
        let request = CreateBackup { read, options }.to_request();
        crate::block_on(async { Download::start(client, &request).await?.copy_to(&mut file).await })?;
        file.file
            .rewind()
            .map_err(|error| SysError::Write(self.backup.file.clone(), error))?;
        Ok(file)
    }
}
