//! `argosy node recover` and `argosy backup restore`: turn a survivor or a backup into a cluster with one node.

use std::fs::File;
use std::path::Path;

use argosy_catalog::Catalog;
use argosy_cli::backup::BackupFileArgs;
use argosy_cli::error::{CliError, Exit};
use argosy_cli::output::{self, Format};
use argosy_cli::{confirm, sys};
use argosy_cluster::{InitOptions, RecoverError, StoppedNode};
use argosy_events::{Event, Journal};
use argosy_model::catalog::limits::MAX_OPERATIONAL_OPS;
use argosy_model::catalog::tables::migrations::{MigrationMode, MigrationOp};
use argosy_model::catalog::tables::storage_files::FilesOp;
use argosy_model::catalog::{Command, Kind, ObjectKey, OperationalOp, Outcome, Transaction, View, codec, history};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::Name;
use argosy_server::config::NodeConfig;
use clap::Args;
use serde_json::{Value, json};

use super::init::{NewNodeArgs, start_command, write_config};
use super::unlock::UnlockArgs;
use crate::backup::{open, read_error, summary_value};

/// The directory in which a restore builds the node. It is renamed to `cluster` once it is complete.
const STAGING_DIR: &str = "cluster.restoring";

/// Options of `argosy node recover`.
#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// Confirm that all other nodes are powered down, instead of prompting
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    unlock: UnlockArgs,
}

/// Arguments of `argosy backup restore`.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    #[command(flatten)]
    backup: BackupFileArgs,
    #[command(flatten)]
    node: NewNodeArgs,
}

/// The point from which a new epoch continues.
struct Cutoff {
    revision: u64,
    /// The revision and time of the last change in the history.
    last_change: Option<(u64, UnixMillis)>,
}

impl Cutoff {
    fn of(node: &StoppedNode<Catalog>) -> Result<Self, CliError> {
        let row = node.last_value(history::ROW_PREFIX).map_err(CliError::other)?;
        let record = row.map(|row| codec::decode_record(&row)).transpose();
        Ok(Self {
            revision: node.view().revision,
            last_change: record
                .map_err(CliError::other)?
                .map(|record| (record.revision, record.at)),
        })
    }

    fn describe(&self) -> String {
        let mut text = format!("Changes after revision {} are lost, if there were any.", self.revision);
        if let Some((revision, at)) = self.last_change {
            let at = at.to_rfc3339();
            text += &format!(" The last configuration change that is kept was made at {at} (revision {revision}).");
        }
        text
    }
}

/// Runs `argosy node recover` on the stopped node in `data`.
pub fn recover(data: &Path, args: &RecoverArgs, format: Format) -> Result<(), CliError> {
    let config = crate::load_config(data)?;
    let passphrase = args.unlock.current_passphrase(config.passphrase_file.as_deref())?;

    super::owner::switch_to_owner(data)?;
    let node = StoppedNode::<Catalog>::open(&config.cluster_dir(), passphrase.as_ref()).map_err(CliError::explained)?;

    if node.is_only_member() {
        let message = format!(
            "Node `{}` is already the only member of its cluster, so nothing was changed. To start it, run:\n  {}",
            config.name,
            start_command(data)
        );
        return output::print_message(format, &message, &json!({ "node": config.name, "changed": false }));
    }

    let runtime = sys::runtime()?;
    let running = runtime
        .block_on(node.check_recoverable())
        .map_err(|error| match error {
            RecoverError::Node(_) | RecoverError::Unsynchronized => CliError::explained(error),
            _ => CliError::from_error(Exit::Precondition, &error),
        })?;
    for name in running {
        eprintln!("warning: node `{name}` is still running; it will stop when the recovered node rejects it");
    }

    if data.join(argosy_server::drain::MARKER_FILE).exists() {
        eprintln!("warning: this node is drained; after starting it, run `argosy node undrain`");
    }
    if node.lacks_data_key() {
        eprintln!("warning: this node lacks the newest data key; secrets that were sealed with it must be set again");
    }

    let cutoff = Cutoff::of(&node)?;
    let removed = node.other_members();
    if !args.yes {
        eprintln!(
            "This permanently removes {} from the cluster. {}",
            removed.join(", "),
            cutoff.describe()
        );

        if !confirm::is_interactive() {
            return Err(CliError::usage("the recovery needs confirmation")
                .with_hint("check that all other nodes are powered down, then pass --yes"));
        }
        confirm::prompt("Are all other nodes powered down?")?;
    }

    let epoch = runtime.block_on(start_epoch(node, &config, "recover", &cutoff))?;

    let headline = format!("Recovered node `{}` and removed {}.", config.name, removed.join(", "));
    report(
        &config,
        "recover",
        epoch,
        &cutoff,
        (headline, json!({ "removed": removed })),
        format,
    )
}

/// Runs `argosy backup restore`, which creates a node in `data`.
pub fn restore(data: &Path, args: &RestoreArgs, format: Format) -> Result<(), CliError> {
    let (backup, backup_passphrase) = open(&args.backup)?;
    let passphrase = args.node.unlock.initial_passphrase()?;
    let (config, _lock) = args.node.prepare(data)?;

    let options = InitOptions {
        dir: data.join(STAGING_DIR),
        name: config.name.clone(),
        peer_address: config.peer_address.clone(),
        passphrase,
    };

    let build = || {
        let restored = StoppedNode::<Catalog>::restore(&options, backup, &backup_passphrase, &config.replicas_dir());
        let (node, summary) = restored.map_err(|error| read_error(&args.backup, &error))?;
        if crate::decrypt::warn_of_missing_keys(&node.view()) {
            sys::write_file(&data.join(argosy_server::drain::MARKER_FILE), b"", 0o600)?;
        }

        let cutoff = Cutoff::of(&node)?;
        let epoch = sys::runtime()?.block_on(start_epoch(node, &config, "restore", &cutoff))?;

        // The rename is the last step, so an interrupted restore can simply be repeated.
        write_config(&config)?;
        std::fs::rename(&options.dir, config.cluster_dir())
            .and_then(|()| File::open(data)?.sync_all())
            .map_err(|error| sys::SysError::Write(config.cluster_dir(), error))?;
        Ok::<_, CliError>((summary, cutoff, epoch))
    };

    let _ = std::fs::remove_dir_all(&options.dir);
    let built = build();
    let _ = std::fs::remove_dir_all(&options.dir);
    let (summary, cutoff, epoch) = built?;

    let headline = format!(
        "Restored the backup of {} as node `{}`, in {}.",
        UnixMillis(summary.created_ms).to_rfc3339(),
        config.name,
        data.display()
    );
    report(
        &config,
        "restore",
        epoch,
        &cutoff,
        (headline, json!({ "backup": summary_value(&summary) })),
        format,
    )
}

/// Returns the storages whose files may have been lost with the cluster.
fn own_storages(view: &View) -> Vec<Name> {
    let own = view.storages.values().filter(|storage| !storage.spec.is_remote());
    own.map(|storage| storage.name.clone()).collect()
}

/// Pauses all jobs, revokes all join tokens, schedules a check of each encrypted storage and starts the new epoch, in one atomic step.
async fn start_epoch(
    mut node: StoppedNode<Catalog>,
    config: &NodeConfig,
    operation: &str,
    cutoff: &Cutoff,
) -> Result<u64, CliError> {
    let join_token = |name| ObjectKey {
        kind: Kind::JoinToken,
        name,
    };

    let reason = format!("{operation} at revision {}", cutoff.revision);
    let view = node.view();
    let encrypted = view.storages.keys().filter(|name| view.is_encrypted(name)).cloned();
    let checks = encrypted.map(|storage| OperationalOp::Migration {
        storage,
        change: MigrationOp::Start(MigrationMode::Check),
    });

    let is_restore = operation == "restore";
    let expected = if is_restore { own_storages(&view) } else { Vec::new() };
    let expectations = expected.into_iter().map(|storage| OperationalOp::Files {
        storage,
        change: FilesOp::Expect,
    });

    let command = Command {
        actor: argosy_node::local_user::node_actor(&config.name),
        from: None,
        at: Clock::system().now(),
        transaction: Transaction {
            puts: if is_restore {
                view.mark_keys_backed_up(&view)
                    .into_iter()
                    .flat_map(|change| change.puts)
                    .collect()
            } else {
                Vec::new()
            },
            deletes: node.view().join_tokens.keys().cloned().map(join_token).collect(),
            operational: expectations
                .chain(checks)
                .take(MAX_OPERATIONAL_OPS - 1)
                .chain([OperationalOp::Reset {
                    reason,
                    is_restore: true,
                }])
                .collect(),
            ..Transaction::default()
        },
    };

    if let Outcome::Rejected(rejection) = node.apply(&command.encode()).map_err(CliError::other)? {
        return Err(CliError::failed(format!("failed to pause the jobs: {rejection}")));
    }

    node.start_epoch().await.map_err(CliError::explained)
}

/// Records the event and prints the result, which starts with the operation's own headline and fields.
fn report(
    config: &NodeConfig,
    operation: &'static str,
    epoch: u64,
    cutoff: &Cutoff,
    (headline, mut value): (String, Value),
    format: Format,
) -> Result<(), CliError> {
    let revision = cutoff.revision;

    if let Err(error) = Journal::archive(&config.events_dir(), &config.replicas_dir()) {
        eprintln!("warning: failed to start a new event journal: {}", error.source);
    }

    match Journal::open(&config.events_dir(), &config.name, Clock::system()) {
        Ok(journal) => {
            journal.stop_after(Event::EpochStarted {
                requester: argosy_node::local_user::offline_requester(&config.name),
                operation,
                epoch,
                revision,
            });
        }
        Err(error) => eprintln!("warning: {error}"),
    }

    let files = if operation == "restore" {
        "This backup has no files. Restore those that `argosy status` reports as missing; see \
         docs/operations/backup.md."
    } else {
        "Check that the storages work. Garage needs its own recovery; see docs/operations/garage.md."
    };
    let message = format!(
        "{headline} It is the only member of epoch {epoch}.\n{}\n\
         Next steps:\n  \
         1. Start the node: {}\n  \
         2. Repeat any lost changes.\n  \
         3. Join the other nodes with empty data directories and new join tokens.\n  \
         4. {files}\n  \
         5. The cluster refuses uploads and runs no job until it takes over: argosy node job resume",
        cutoff.describe(),
        start_command(&config.data_dir),
    );

    value["node"] = json!(config.name);
    value["changed"] = json!(true);
    value["epoch"] = json!(epoch);
    value["revision"] = json!(revision);
    value["last_change"] = json!(
        cutoff
            .last_change
            .map(|(revision, at)| json!({ "revision": revision, "at": at }))
    );

    output::print_message(format, &message, &value)
}
