//! `argosy file rename`, `move`, `delete`, `download` and `upload`, which act on a file in a storage.

use std::path::{Path, PathBuf};

use argosy_api::Operation;
use argosy_api::files::{GetFile, LocationRole};
use argosy_api::options::Binary;
use argosy_api::stored_files::{
    ChangedFile, DeleteFile, DownloadFile, FileQuery, MoveFile, MoveTarget, UploadFile, UploadOptions,
};
use argosy_events::tracking::FileCopy;
use argosy_model::catalog::StoragePath;
use argosy_model::ids::Name;
use argosy_model::path::windows;
use clap::{Args, Subcommand};
use serde_json::json;

use super::archive::Selection;
use crate::client::Reply;
use crate::client::download::Download;
use crate::confirm::ConfirmArgs;
use crate::error::CliError;
use crate::output::one_line;
use crate::parse::{self, ValueError};
use crate::sys::AtomicFile;
use crate::{Context, Run};
use argosy_api::archive::{ArchiveReason, DownloadArchivedFile};

/// The subcommands of `argosy file` that act on a file in a storage.
#[derive(Debug, Subcommand)]
pub enum StoredCommand {
    /// Give a file another name in its folder
    ///
    /// It never replaces a file. A transfer that selects the new name takes it within seconds.
    Rename {
        #[command(flatten)]
        file: FileArg,
        /// The new name
        #[arg(value_name = "NAME", value_parser = parse_file_name)]
        new_name: String,
    },
    /// Move a file to another folder or storage
    ///
    /// It never replaces a file. A move beyond one partner's folders needs the permission `file_content`.
    Move {
        #[command(flatten)]
        file: FileArg,
        /// The new location as STORAGE:/PATH, or a folder as STORAGE:/PATH/
        #[arg(value_name = "TARGET", value_parser = parse_target)]
        target: Target,
    },
    /// Delete a file from its storage
    ///
    /// It goes to the archive, unless the storage has none. `argosy file erase` destroys it.
    #[command(alias = "remove")]
    Delete {
        #[command(flatten)]
        file: FileArg,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// Download a file from its storage
    ///
    /// This needs the permission `file_content`.
    Download {
        #[command(flatten)]
        file: FileArg,
        /// The local file to create or replace; by default a new one of the same name in the current directory
        #[arg(value_name = "LOCAL")]
        local_file: Option<PathBuf>,
        /// Download its latest version from the archive
        #[arg(long)]
        archived: bool,
    },
    /// Upload a file to a storage
    ///
    /// This needs the permission `file_content`.
    Upload {
        /// The local file
        #[arg(value_name = "LOCAL")]
        local_file: PathBuf,
        /// The location as STORAGE:/PATH, or a folder as STORAGE:/PATH/
        #[arg(value_name = "TARGET", value_parser = parse_target)]
        target: Target,
        /// Replace a file of that name
        #[arg(long)]
        replace: bool,
    },
}

/// The file that a command acts on.
#[derive(Debug, Args)]
pub struct FileArg {
    /// A tracking ID from `argosy file list`, or STORAGE:/PATH
    #[arg(value_name = "FILE", value_parser = parse_file)]
    file: FileRef,
}

#[derive(Debug, Clone)]
pub(super) enum FileRef {
    Id(String),
    Location(StoragePath),
}

/// Where a file is to be put.
#[derive(Debug, Clone)]
pub struct Target {
    location: StoragePath,
    /// Whether `location` is the folder, in which the file keeps its name.
    is_folder: bool,
}

pub(super) fn parse_location(text: &str) -> Result<StoragePath, ValueError> {
    let (storage, path) = text.split_once(":/").ok_or(ValueError::Expected(
        "a storage and a path, such as files:/acme/inbox/a.csv",
    ))?;
    Ok(StoragePath {
        storage: Name::parse(storage).map_err(ValueError::invalid)?,
        path: parse::virtual_path(&format!("/{path}"))?,
    })
}

pub(super) fn parse_file(text: &str) -> Result<FileRef, ValueError> {
    if text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        parse::name(text).map(FileRef::Id)
    } else {
        parse_location(text).map(FileRef::Location)
    }
}

fn parse_target(text: &str) -> Result<Target, ValueError> {
    Ok(Target {
        location: parse_location(text)?,
        is_folder: text.ends_with('/'),
    })
}

fn parse_file_name(text: &str) -> Result<String, ValueError> {
    if text.contains('/') || matches!(text, "" | "." | "..") {
        return Err(ValueError::Expected("the name of a file, without a folder"));
    }
    Ok(text.to_owned())
}

impl Target {
    /// Returns the location of a file that is now called `name`.
    fn for_name(mut self, name: &[u8]) -> Result<StoragePath, CliError> {
        if self.is_folder {
            self.location.path = self.location.path.join(name).map_err(CliError::other)?;
        }
        Ok(self.location)
    }
}

impl FileArg {
    /// Returns the location. A tracking ID stands for the file as it has arrived, never for a delivered copy.
    async fn locate(self, context: &Context) -> Result<StoragePath, CliError> {
        let id = match self.file {
            FileRef::Location(location) => return Ok(location),
            FileRef::Id(id) => id,
        };

        let mut copies = context.call(GetFile { id }).await?.value.copies;
        copies.retain(|copy| {
            !copy
                .location
                .path
                .components()
                .any(|name| name.starts_with(b".argosy-"))
        });

        let is_original = |copy: &&FileCopy| copy.role != LocationRole::Delivered;
        if let [only] = Vec::from_iter(copies.iter().filter(is_original)).as_slice() {
            return Ok(only.location.clone());
        }
        if copies.is_empty() {
            let error = CliError::failed("no copy of the file remains outside the archive");
            return Err(error.with_hint("see `argosy file archived` and `argosy file download --archived`"));
        }

        let locations = Vec::from_iter(copies.iter().map(|copy| copy.location.to_string()));
        let hint = format!("name one of its copies: {}", one_line(&locations.join(", ")));
        Err(CliError::failed("the file has been delivered, or is in several places").with_hint(hint))
    }
}

impl Run for StoredCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        match self {
            Self::Rename { file, new_name } => {
                let from = file.locate(context).await?;
                let folder = from.path.parent().unwrap_or_default();
                let path = folder.join(new_name.as_bytes()).map_err(CliError::other)?;

                let to = StoragePath::new(&from.storage, &path);
                print(context, "renamed to", &relocate(context, from, to).await?)
            }
            Self::Move { file, target } => {
                let from = file.locate(context).await?;
                let to = target.for_name(from.path.file_name().unwrap_or_default())?;
                let moved = relocate(context, from, to).await?;
                print(context, "moved to", &moved)?;

                if moved.pending.is_empty() {
                    crate::output::warn("no transfer selects the file there, so it stays where it is");
                }
                Ok(())
            }
            Self::Delete { file, confirm } => {
                let location = file.locate(context).await?;
                confirm.confirm(&format!("Delete {location}?"))?;

                let operation = DeleteFile {
                    name: location.storage,
                    file: FileQuery { path: location.path },
                };
                print(context, "deleted", &context.call(operation).await?)
            }
            Self::Download {
                file,
                local_file,
                archived: true,
            } => download_archived(context, file.file, local_file).await,
            Self::Download {
                file,
                local_file,
                archived: false,
            } => {
                let location = file.locate(context).await?;
                let local_file = local_path(local_file, location.path.file_name().unwrap_or_default())?;
                let operation = DownloadFile {
                    name: location.storage,
                    file: FileQuery { path: location.path },
                };
                save(context, &operation, &local_file).await
            }
            Self::Upload {
                local_file,
                target,
                replace,
            } => print(
                context,
                "uploaded",
                &upload(context, &local_file, target, replace).await?,
            ),
        }
    }
}

/// Prints what was `done` to a file, and which transfers take it.
fn print(context: &Context, done: &str, reply: &Reply<ChangedFile>) -> Result<(), CliError> {
    let mut message = format!("{done} {}", reply.location);
    for transfer in &reply.pending {
        message.push_str(&format!("; transfer {transfer} selects it"));
    }
    context.print(&one_line(&message), &reply.json)
}

async fn relocate(context: &Context, from: StoragePath, to: StoragePath) -> Result<Reply<ChangedFile>, CliError> {
    let operation = MoveFile {
        name: from.storage,
        file: FileQuery { path: from.path },
        to: MoveTarget {
            storage: Some(to.storage),
            path: to.path,
        },
    };
    context.call(operation).await
}

async fn download_archived(context: &Context, file: FileRef, local_file: Option<PathBuf>) -> Result<(), CliError> {
    let latest = Selection::of(file.clone())
        .list(context, 1)
        .await?
        .files
        .into_iter()
        .next();
    let latest = latest.filter(|latest| !matches!(&file, FileRef::Location(path) if *path != latest.original));
    let missing = || CliError::failed("the archive has no such file").with_hint("see `argosy file archived`");
    let latest = latest.ok_or_else(missing)?;

    let suffix: &[u8] = if latest.reason == ArchiveReason::Infected {
        b".infected"
    } else {
        b""
    };
    let name = [latest.original.path.file_name().unwrap_or_default(), suffix].concat();
    let operation = DownloadArchivedFile {
        name: latest.location.storage,
        file: FileQuery {
            path: latest.location.path,
        },
    };
    save(context, &operation, &local_path(local_file, &name)?).await
}

/// Returns the `chosen` local file, or else a new one called `name`.
fn local_path(chosen: Option<PathBuf>, name: &[u8]) -> Result<PathBuf, CliError> {
    if let Some(path) = chosen {
        return Ok(path);
    }

    // A partner has chosen the name, so it must neither lead elsewhere nor replace a file.
    let name = windows::sanitize(name);
    let path = PathBuf::from(String::from_utf8_lossy(&name).into_owned());
    if name.starts_with(b".") || path.exists() {
        let message = format!("{} exists or would be hidden", path.display());
        return Err(CliError::failed(one_line(&message)).with_hint("name the local file as the last argument"));
    }
    Ok(path)
}

async fn save(context: &Context, operation: &impl Operation, local_file: &Path) -> Result<(), CliError> {
    let mut download = Download::start(&context.client, &operation.to_request()).await?;

    let mut file = AtomicFile::create(local_file, 0o600)?;
    download.copy_to(&mut file).await?;
    file.commit()?;

    let path = local_file.display().to_string();
    context.print(&one_line(&format!("saved {path}")), &json!({ "path": path }))
}

async fn upload(
    context: &Context,
    local_file: &Path,
    target: Target,
    replace: bool,
) -> Result<Reply<ChangedFile>, CliError> {
    let unreadable =
        |error: std::io::Error| CliError::failed(format!("cannot read {}", local_file.display())).with_source(error);
    let file = std::fs::File::open(local_file).map_err(unreadable)?;
    let metadata = file.metadata().map_err(unreadable)?;
    if !metadata.is_file() {
        return Err(CliError::usage(format!(
            "{} is not a regular file",
            local_file.display()
        )));
    }

    let name = local_file.file_name().unwrap_or_default().to_string_lossy();
    let location = target.for_name(name.as_bytes())?;
    let operation = UploadFile {
        name: location.storage,
        file: FileQuery { path: location.path },
        options: UploadOptions { replace },
        content: Binary,
    };
    context.client.upload(operation, file, metadata.len()).await
}
