//! The subcommands of `argosy storage` and `argosy storage key` for encryption at rest.

use std::time::Duration;

use argosy_api::encryption::{
    DestroyOptions, DestroyStorageKey, EncryptionStatus, GetEncryption, MigrateStorage, MigrationOptions,
    RestoreKeyOptions, RestoreStorageKey, RotateStorageKey,
};
use argosy_api::review::Irreversible;
use argosy_api::{Open, field};
use argosy_model::catalog::tables::migrations::{Migration, MigrationMode, MigrationPhase};
use argosy_model::catalog::{Kind, StorageKey};
use argosy_model::ids::Name;
use clap::{Args, Subcommand};

use crate::error::CliError;
use crate::output::one_line;
use crate::resource::NameArg;
use crate::{Context, Run, confirm};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Subcommands of `argosy storage`.
#[derive(Debug, Subcommand)]
pub enum EncryptionCommand {
    /// Show the key of an encrypted storage, and the progress of its migration
    Encryption(MigrationArgs),
    /// Generate a key for the new files of an encrypted storage
    ///
    /// Existing files keep their key until `argosy storage rekey`.
    RotateKey(NameArg),
    /// Move the files of an encrypted storage to its newest key, in the background
    Rekey(MigrationArgs),
    /// Encrypt the plain files on an encrypted storage, in the background
    ///
    /// Plain files are served until this has finished, regardless of their origin. It also does what `rekey` does. Turning
    /// on encryption for an existing storage starts it automatically.
    Encrypt(MigrationArgs),
    /// Find the files on an encrypted storage that cannot be opened
    Check(MigrationArgs),
}

/// Arguments of the commands that start or show a migration.
#[derive(Debug, Args)]
pub struct MigrationArgs {
    #[command(flatten)]
    target: NameArg,
    /// Show the progress until the migration has finished, and fail if some files cannot be read or searched
    #[arg(long)]
    wait: bool,
}

fn progress(migration: &Migration) -> String {
    let progress = &migration.progress;
    format!(
        "{} (files: {} examined, {} rewritten, {} unreadable)",
        migration.summary(),
        progress.examined_files,
        progress.rewritten_files,
        progress.unreadable_files
    )
}

fn describe(status: &EncryptionStatus) -> String {
    let mut lines = vec![
        format!(
            "Key for new files:  {}",
            status
                .key
                .as_ref()
                .map_or("none yet; see `argosy status`", |key| key.as_str())
        ),
        format!("Older keys in use:  {}", status.older_keys),
        format!(
            "Keys backed up:     {}",
            if status.backed_up {
                "yes"
            } else {
                "no; run `argosy backup create`"
            }
        ),
        format!(
            "Last migration:     {}",
            match &status.migration {
                Some(Open::Known(migration)) => progress(migration),
                Some(Open::Unknown(_)) => "unknown to this version; see `-o json`".to_owned(),
                None => "none".to_owned(),
            }
        ),
    ];

    lines.extend(
        status
            .error
            .iter()
            .map(|error| format!("Problem:            {}", one_line(error))),
    );
    lines.extend(
        known_migration(status)
            .into_iter()
            .flat_map(|migration| &migration.progress.unreadable)
            .map(|file| format!("  {}", one_line(file))),
    );
    let unsearched = known_migration(status)
        .into_iter()
        .flat_map(|migration| &migration.progress.unsearched);
    lines.extend(unsearched.map(|reason| format!("Incomplete:         {}", one_line(reason))));

    lines.join("\n")
}

fn known_migration(status: &EncryptionStatus) -> Option<&Migration> {
    status.migration.as_ref()?.known()
}

impl Run for EncryptionCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let (
            MigrationArgs {
                target: NameArg { name },
                wait,
            },
            mode,
        ) = match self {
            Self::RotateKey(NameArg { name }) => {
                let status = context.call(RotateStorageKey { name }).await?;
                return context.print(&describe(&status), &status.json);
            }
            Self::Encryption(args) => (args, None),
            Self::Rekey(args) => (args, Some(MigrationMode::Rekey)),
            Self::Encrypt(args) => (args, Some(MigrationMode::Encrypt)),
            Self::Check(args) => (args, Some(MigrationMode::Check)),
        };

        let read = || context.call(GetEncryption { name: name.clone() });
        let mut status = match mode {
            Some(mode) => {
                context
                    .call(MigrateStorage {
                        name: name.clone(),
                        options: MigrationOptions { mode },
                    })
                    .await?
            }
            None => read().await?,
        };

        let mut shown = String::new();
        while let Some(migration) =
            known_migration(&status).filter(|migration| wait && migration.progress.phase != MigrationPhase::Finished)
        {
            let line = status.error.as_deref().map_or_else(|| progress(migration), one_line);
            if std::mem::replace(&mut shown, line) != shown {
                eprintln!("{shown}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            status = read().await?;
        }

        context.print(&describe(&status), &status.json)?;

        if wait && matches!(status.migration, Some(Open::Unknown(_))) {
            return Err(CliError::failed("cannot tell whether the migration has finished")
                .with_hint("use the same version of `argosy` as the node"));
        }
        if wait && known_migration(&status).is_some_and(|migration| migration.progress.unreadable_files > 0) {
            return Err(CliError::failed("some files cannot be read")
                .with_hint("each has an event `file-undecryptable`; see docs/how-to/encryption.md"));
        }
        if wait && known_migration(&status).is_some_and(|migration| !migration.progress.unsearched.is_empty()) {
            return Err(
                CliError::failed("the search was incomplete, so older keys remain in use")
                    .with_hint("remove the cause and start it again; see docs/concepts/encryption.md"),
            );
        }

        Ok(())
    }
}

/// Additional subcommands of `argosy storage key`.
#[derive(Debug, Subcommand)]
pub enum StorageKeyCommand {
    /// Destroy a storage key
    ///
    /// Whatever is encrypted with it, including snapshots of the storage, can no longer be read. For 7 days, `argosy
    /// storage key restore` brings it back. After that, only an earlier backup has it.
    Destroy {
        #[command(flatten)]
        target: NameArg,
        /// Destroy it even though files on the storage may still need it
        #[arg(long)]
        force: bool,
        /// Confirm instead of prompting; required without a terminal
        #[arg(short, long)]
        yes: bool,
    },
    /// Bring back a destroyed storage key, or give a key to another storage
    Restore {
        #[command(flatten)]
        target: NameArg,
        /// Give it to this encrypted storage; anyone who can write to that can then read every file with the key
        #[arg(long, value_name = "NAME")]
        storage: Option<Name>,
    },
}

impl Run for StorageKeyCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        match self {
            Self::Destroy {
                target: NameArg { name },
                force,
                yes,
            } => {
                if !yes {
                    confirm_destruction(context, &name).await?;
                }
                let message = format!(
                    "storage-key `{name}` destroyed; for 7 days, `argosy storage key restore {name}` brings it back"
                );
                let options = DestroyOptions { force };
                context.print(&message, &context.call(DestroyStorageKey { name, options }).await?.json)
            }
            Self::Restore {
                target: NameArg { name },
                storage,
            } => {
                let message = format!("storage-key `{name}` restored");
                let options = RestoreKeyOptions { storage };
                context.print(&message, &context.call(RestoreStorageKey { name, options }).await?.json)
            }
        }
    }
}

async fn confirm_destruction(context: &Context, name: &Name) -> Result<(), CliError> {
    if !confirm::is_interactive() {
        return Err(CliError::usage("destroying a key needs confirmation")
            .with_hint("check that no copy of the storage needs it, then pass --yes"));
    }
    let key = crate::resource::read::get(context, Kind::StorageKey, name).await?;
    if key.spec[field!(StorageKey, backed_up)] != true {
        return Err(CliError::failed("no backup contains this key; nothing was changed")
            .with_hint("run `argosy backup create`"));
    }
    let warning = format!("Files and snapshots that use storage key {name} become unreadable.");
    confirm::prompt_irreversible(context, &warning, &Irreversible::with_backup(name)).await
}
