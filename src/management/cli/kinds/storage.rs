//! Additional flags and subcommands of `argosy storage`.

use std::path::PathBuf;

use argosy_api::diagnostics::{FolderEntry, FolderQuery, ListFolder, StorageTestOptions, TestStorage};
use argosy_api::kinds::storage;
use argosy_api::storage_files::{ConfirmFiles, FileBackupReport, RecordFileBackup};
use argosy_crypto::host_key::HostKeyAlgorithm;
use argosy_model::catalog::SftpStorage;
use argosy_model::path::VirtualPath;
use argosy_model::units::TimeSpan;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::error::CliError;
use crate::output::{self, ColumnOf};
use crate::resource::{Fields, NameArg, ToPatch, put};
use crate::{Context, Run, input, parse};

/// Flags of `argosy storage create` and `set`.
#[derive(Debug, Args)]
pub struct StorageArgs {
    /// For sftp: generate a new key pair with which to log in; `argosy storage show` prints the public key
    #[arg(long, value_name = "ALGORITHM", value_parser = HostKeyAlgorithm::NAMES, num_args = 0..=1, default_missing_value = "ed25519", conflicts_with = "spec.private_key", help_heading = "Options of the type")]
    generate_key: Option<String>,
    /// For sftp: file containing the passphrase of the private key; `-` reads standard input
    #[arg(
        long,
        value_name = "FILE",
        requires = "spec.private_key",
        help_heading = "Options of the type"
    )]
    passphrase_file: Option<PathBuf>,
}

impl ToPatch for StorageArgs {
    fn to_patch(self, _label: &str) -> Result<Fields, CliError> {
        let mut fields = Fields::new();
        // Without this, the API would keep an existing key.
        put(
            &mut fields,
            field!(SftpStorage, private_key),
            self.generate_key.as_ref().map(|_| Value::Null),
        );
        put(&mut fields, field!(storage::Input, generate_key), self.generate_key);

        let passphrase = self.passphrase_file.as_deref().map(input::read_secret_file);
        put(&mut fields, field!(storage::Input, passphrase), passphrase.transpose()?);
        Ok(fields)
    }
}

/// Additional subcommands of `argosy storage`.
#[derive(Debug, Subcommand)]
pub enum StorageCommand {
    /// List a folder of a storage
    Browse {
        #[command(flatten)]
        target: NameArg,
        /// The folder within the storage [default: /]
        path: Option<String>,
        /// Only the entries whose name contains this text
        #[arg(long, value_name = "TEXT")]
        contains: Option<String>,
    },
    /// Check step by step that a storage can be reached and listed
    ///
    /// The test runs on the node that you are connected to. For a remote storage, it opens a new connection, logs in,
    /// and shows the fingerprint of a host key or certificate that is not trusted. It writes nothing without `--write`.
    Test {
        #[command(flatten)]
        target: NameArg,
        /// Also create a small hidden file, and remove it; for a bucket, try every behaviour that Argosy relies on
        #[arg(long)]
        write: bool,
        /// Create the file in this folder of a remote storage, which must exist
        #[arg(long, value_name = "PATH", default_value = "/", requires = "write", value_parser = parse::folder)]
        folder: VirtualPath,
    },
    /// Move the files of a storage to another folder or bucket, while it is in use
    ///
    /// Describe the new location with `argosy storage create`, and name that storage with --to. The files are copied and
    /// verified in the background. At the switch, clients wait for some seconds, and the storage gets the new location under
    /// its old name. The old files are kept. Without options, this shows the progress.
    Move(super::storage_move::MoveArgs),
    /// Confirm after a restore that the files are back, or accept their loss
    ///
    /// A restored cluster is degraded while a storage has no file from before the restore. This ends that, and changes no file.
    ConfirmFiles(NameArg),
    /// Record that another program has backed up the files of a storage
    ///
    /// The cluster then warns when a backup fails, or when none succeeds for twice the interval.
    RecordBackup {
        #[command(flatten)]
        target: NameArg,
        /// The time between two backups, or 0 to expect no more
        #[arg(long, value_name = "DURATION")]
        interval: TimeSpan,
        /// The backup has failed
        #[arg(long)]
        failed: bool,
    },
    #[command(flatten)]
    Encryption(super::encryption::EncryptionCommand),
}

impl Run for StorageCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let (target, write, folder) = match self {
            Self::Encryption(command) => return command.run(context).await,
            Self::Move(arguments) => return arguments.run(context).await,
            Self::ConfirmFiles(target) => {
                let reply = context.call(ConfirmFiles { name: target.name }).await?;
                return context.print("files confirmed", &reply.json);
            }
            Self::RecordBackup {
                target,
                interval,
                failed,
            } => {
                let name = target.name;
                let report = FileBackupReport { interval, failed };
                let reply = context.call(RecordFileBackup { name, report }).await?;
                return context.print("recorded", &reply.json);
            }
            Self::Test { target, write, folder } => (target, write, folder),
            Self::Browse { target, path, contains } => {
                return browse(
                    context,
                    ListFolder {
                        name: target.name,
                        query: FolderQuery { path, contains },
                    },
                )
                .await;
            }
        };

        let name = target.name.clone();
        let options = StorageTestOptions {
            write,
            folder,
            ..StorageTestOptions::default()
        };
        let test = context.call(TestStorage { name, options }).await?;

        let mut notes = String::new();
        if let Some(unpinned) = test.unpinned() {
            let noun = unpinned.noun();
            notes +=
                &format!("\n\nConfirm the fingerprint with the server's operator. Then make it the pinned {noun}:");
            notes += &format!("\n  argosy storage set {} {}", target.name, unpinned.flag());
        }
        if let Some(key) = &test.refused_public_key {
            notes += &format!("\n\nAsk the server's operator to authorize this public key:\n  {key}");
        }

        super::print_test(context, &test.report, &notes, &test.json)
    }
}

async fn browse(context: &Context, operation: ListFolder) -> Result<(), CliError> {
    const COLUMNS: &[ColumnOf<FolderEntry>] = &[
        ("NAME", |row| {
            json!(format!("{}{}", row.name, if row.size.is_none() { "/" } else { "" }))
        }),
        ("BYTES", |row| json!(row.size)),
        ("MODIFIED", |row| json!(row.modified)),
    ];
    let listing = context.call(operation).await?;
    if listing.truncated {
        output::warn("the folder has more entries; narrow the list with --contains");
    }
    output::print_table(context.format, COLUMNS, &listing.entries, &listing.json)
}
