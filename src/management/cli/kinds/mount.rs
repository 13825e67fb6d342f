//! `argosy account|group mount ...`: manages the storage folders that are mounted in addition to the home.

use argosy_model::catalog::{Account, Kind, MountFields};
use argosy_model::path::VirtualPath;
use argosy_model::units::ByteSize;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::error::{CliError, Exit};
use crate::output::Column;
use crate::resource::edit::Target;
use crate::resource::nested::{NestedList, items};
use crate::resource::{self, NameArg};
use crate::{Context, parse};

const COLUMNS: &[Column] = &[
    ("PATH", field!(MountFields, path)),
    ("STORAGE", field!(MountFields, storage)),
    ("FOLDER", field!(MountFields, folder)),
    ("GRANTS", field!(MountFields, grants)),
    ("QUOTA", field!(MountFields, quota_size)),
];

/// Subcommands of `argosy account mount` and `argosy group mount`.
#[derive(Debug, Subcommand)]
pub enum MountCommand {
    /// List mounts
    List(NameArg),
    /// Mount a storage folder at a virtual path
    ///
    /// Operations that no grant allows are denied.
    Add {
        #[command(flatten)]
        target: Target,
        /// Virtual path of the mount; must not be `/`, which is reserved for the home
        #[arg(long, value_name = "PATH", value_parser = parse::virtual_path)]
        path: VirtualPath,
        /// Name of the storage
        #[arg(long, value_name = "STORAGE", value_parser = parse::name)]
        storage: String,
        /// Folder in the storage; created on first use; `/` is the entire storage
        #[arg(long, value_name = "FOLDER")]
        folder: String,
        /// Scanner that checks the files that are uploaded to the mount
        #[arg(long, value_name = "SCANNER", value_parser = parse::name)]
        scanner: Option<String>,
        /// What happens to a file after a complete SFTP, SCP or FTP download
        #[arg(long, value_name = "ACTION", value_parser = ["keep", "delete", "archive"])]
        after_download_action: Option<String>,
        /// Virtual path of the folder in the mount to which `archive` moves files
        #[arg(long, value_name = "PATH", value_parser = parse::virtual_path, requires = "after_download_action")]
        after_download_archive: Option<VirtualPath>,
        /// Operations to allow in the mount, comma-separated; use `grant add` for further grants
        #[arg(long, value_name = "OPERATIONS", value_delimiter = ',', value_parser = parse::operation)]
        allow: Vec<String>,
        #[command(flatten)]
        quota: QuotaArgs,
    },
    /// Replace the quota of a mount; a limit that is not given is removed
    Quota {
        #[command(flatten)]
        target: Target,
        /// Virtual path of the mount
        #[arg(long, value_name = "PATH", value_parser = parse::virtual_path)]
        path: VirtualPath,
        #[command(flatten)]
        quota: QuotaArgs,
    },
    /// Remove a mount and its grants; no files are deleted
    #[command(alias = "delete")]
    Remove {
        #[command(flatten)]
        target: Target,
        /// Virtual path of the mount
        #[arg(long, value_name = "PATH", value_parser = parse::virtual_path)]
        path: VirtualPath,
    },
}

/// The quota of a mount's folder.
#[derive(Debug, Args)]
pub struct QuotaArgs {
    /// Maximum total size of the files in the folder
    #[arg(long, value_name = "SIZE")]
    quota_size: Option<ByteSize>,
    /// Maximum number of files in the folder
    #[arg(long, value_name = "NUMBER")]
    quota_files: Option<u64>,
}

impl QuotaArgs {
    fn apply(&self, mount: &mut Value) {
        for (field, limit) in [
            (field!(MountFields, quota_size), json!(self.quota_size)),
            (field!(MountFields, quota_files), json!(self.quota_files)),
        ] {
            if !limit.is_null() || !mount[field].is_null() {
                mount[field] = limit;
            }
        }
    }
}

impl MountCommand {
    /// Runs the command on an object of `kind`.
    pub async fn run(self, context: &Context, kind: Kind) -> Result<(), CliError> {
        let mounts = NestedList::new(context, kind, "mount");

        match self {
            Self::List(target) => mounts.list_rows(&target, COLUMNS, &mount_rows).await,
            Self::Add {
                target,
                path,
                storage,
                folder,
                scanner,
                after_download_action,
                after_download_archive,
                allow,
                quota,
            } => {
                let mut mount = json!({ "path": path.to_string(), "storage": storage, "folder": folder });

                if let Some(scanner) = scanner {
                    mount[field!(MountFields, scanner)] = scanner.into();
                }
                if let Some(action) = after_download_action {
                    mount[field!(MountFields, after_download)] =
                        json!({ "action": action, "archive": after_download_archive });
                }
                quota.apply(&mut mount);
                if !allow.is_empty() {
                    mount[field!(MountFields, grants)] =
                        json!([{ "path": path.to_string(), "allow": allow, "deny": [] }]);
                }

                let message = format!("{} already has a mount at {path}", resource::label(kind, &target.name));
                let exists = || CliError::new(Exit::Precondition, &message).with_hint("remove it first");
                let conflict = |other: &Value| is_mounted_at(other, &path).then(exists);
                mounts.add(&target, &[mount], &conflict).await
            }
            Self::Quota { target, path, quota } => {
                let set = |entries: &mut Vec<Value>| {
                    let mount = entries.iter_mut().find(|mount| is_mounted_at(mount, &path));
                    quota.apply(mount.ok_or_else(|| mounts.missing(&target, &format!("at {path}")))?);
                    Ok(())
                };
                mounts.edit(&target, "quota set", &set).await
            }
            Self::Remove { target, path } => {
                let matches = |mount: &Value| is_mounted_at(mount, &path);
                mounts.remove(&target, &format!("at {path}"), &matches).await
            }
        }
    }
}

/// Returns the rows of `mount list`: the home at `/`, followed by the other mounts.
pub(super) fn mount_rows(spec: &Value) -> Vec<Value> {
    let mut home = spec[field!(Account, home)].clone();
    if home.is_object() {
        home[field!(MountFields, path)] = "/".into();
    }
    let home = home.is_object().then_some(home);
    home.into_iter()
        .chain(items(&spec[field!(Account, mounts)]).iter().cloned())
        .collect()
}

fn is_mounted_at(mount: &Value, path: &VirtualPath) -> bool {
    path_of(mount).as_ref() == Some(path)
}

/// Returns the path of a mount or a grant.
pub(super) fn path_of(entry: &Value) -> Option<VirtualPath> {
    parse::virtual_path(entry[field!(MountFields, path)].as_str()?).ok()
}
