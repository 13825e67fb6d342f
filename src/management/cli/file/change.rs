//! `argosy file retry`, `release`, `skip` and `forget`, which change a transfer's record of a file.

use std::collections::{BTreeMap, BTreeSet};

use argosy_api::files::{Delivery, GetFile, LocationRole, TrackedFile, TrackingState};
use argosy_api::transfers::{
    ChangedFiles, FileAction, FileFilter, FileSelection, FileState, ForgetFiles, ListTransferFiles, MAX_FILES,
    RecordedFile, ReleaseFiles, RetryFiles, SkipFiles,
};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_util::text::{compact_size, plural};
use clap::{Args, Subcommand};
use serde_json::json;

use crate::confirm::ConfirmArgs;
use crate::error::{CliError, Exit};
use crate::output::{self, one_line};
use crate::parse::{self, ValueError};
use crate::{Context, Run};

/// The subcommands of `argosy file` that change a transfer's record of a file.
#[derive(Debug, Subcommand)]
pub enum ChangeCommand {
    /// Try again to deliver files that have failed or are in doubt
    ///
    /// A file goes only to the destinations that are not known to have it. The partner may already have a file that is in
    /// doubt, so ask them first.
    Retry(Selection),
    /// Release files that a transfer holds as doubtful, or because of --require-release
    ///
    /// With --require-release, you cannot release a file that you have sent. On a terminal, the files are listed first, and only that
    /// content is released. To reject a file, run `argosy file skip`.
    Release {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// Give up files that have failed, are in doubt or are held
    ///
    /// They stay in the source, and are ignored until they change. A doubtful file goes to the archive instead, unless
    /// the transfer keeps its files. --all leaves out those that wait to be released.
    Skip {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// Make a transfer treat kept or skipped files in its source as new
    ///
    /// They are delivered again, to every destination. Its `overwrite` rule applies, so by default the earlier copy must be
    /// removed first.
    Forget {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
}

/// The files that a command acts on.
#[derive(Debug, Args)]
pub struct Selection {
    /// Tracking IDs from `argosy file list`, or with --transfer also paths in its source storage
    #[arg(value_name = "FILE", value_parser = parse_file, required_unless_present = "all")]
    files: Vec<FileRef>,
    /// The transfer that has the files
    #[arg(long, value_name = "NAME")]
    transfer: Option<Name>,
    /// Select all such files of the transfer, except for those in doubt
    #[arg(long, conflicts_with = "files", requires = "transfer")]
    all: bool,
}

#[derive(Debug, Clone)]
enum FileRef {
    Id(String),
    Path(VirtualPath),
}

impl FileRef {
    /// Returns whether this names the held `file`. An ID does not name a later file at the same path.
    fn names(&self, file: &RecordedFile) -> bool {
        match self {
            Self::Id(id) => file.held.as_ref().and_then(|held| held.tracking_id.as_ref()) == Some(id),
            Self::Path(path) => file.path == *path,
        }
    }
}

fn parse_file(text: &str) -> Result<FileRef, ValueError> {
    if text.starts_with('/') {
        parse::virtual_path(text).map(FileRef::Path)
    } else if text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        parse::name(text).map(FileRef::Id)
    } else {
        Err(ValueError::Expected("a tracking ID, or a path that starts with `/`"))
    }
}

impl Selection {
    /// Returns the selected files of each transfer.
    async fn resolve(self, context: &Context, action: FileAction) -> Result<BTreeMap<Name, FileSelection>, CliError> {
        let mut selected: BTreeMap<Name, FileSelection> = BTreeMap::new();
        if let Some(transfer) = &self.transfer {
            selected.entry(transfer.clone()).or_default().all = self.all;
        }
        for file in self.files {
            match (file, &self.transfer) {
                (FileRef::Path(path), Some(transfer)) => selected.entry(transfer.clone()).or_default().paths.push(path),
                (FileRef::Path(path), None) => {
                    return Err(CliError::usage(one_line(&format!("the path {path} needs --transfer"))));
                }
                (FileRef::Id(id), transfer) => {
                    let file = context.call(GetFile { id }).await?;
                    for delivery in deliveries(&file, action, transfer.as_ref())? {
                        let paths = &mut selected.entry(delivery.transfer.clone()).or_default().paths;
                        paths.push(recorded_path(&file, delivery).clone());
                    }
                }
            }
        }
        Ok(selected)
    }
}

/// Returns the path under which the transfer has the record of `delivery`. For a resend, that is the path of its copy.
fn recorded_path<'a>(file: &'a TrackedFile, delivery: &'a Delivery) -> &'a VirtualPath {
    let source = &delivery.source.location;
    if delivery.resent_at.is_none() || file.copies.iter().any(|copy| copy.location == *source) {
        return &source.path;
    }
    let copy = file.copies.iter().find(|copy| copy.role != LocationRole::Delivered);
    copy.map_or(&source.path, |copy| &copy.location.path)
}

/// Returns the deliveries of `file` that `action` is meant for. They all belong to one transfer.
fn deliveries<'a>(
    file: &'a TrackedFile,
    action: FileAction,
    transfer: Option<&Name>,
) -> Result<Vec<&'a Delivery>, CliError> {
    let mut found = Vec::from_iter(&file.deliveries);
    found.retain(|delivery| transfer.is_none_or(|name| *name == delivery.transfer));

    let is_held = |delivery: &&Delivery| delivery.state.is_held();
    // A file that is between two attempts is waiting.
    let is_waiting = |delivery: &&Delivery| delivery.state == TrackingState::Waiting;
    match action {
        FileAction::Retry | FileAction::Skip if found.iter().any(is_held) => found.retain(is_held),
        FileAction::Retry | FileAction::Skip | FileAction::Release => found.retain(is_waiting),
        FileAction::Forget => found.retain(|delivery| !is_held(delivery) && !is_waiting(delivery)),
    }

    let id = one_line(&file.id);
    let transfers = BTreeSet::from_iter(found.iter().map(|delivery| delivery.transfer.as_str()));
    match transfers.len() {
        1 => Ok(found),
        0 => Err(
            CliError::failed(format!("file {id} has no delivery to {}", action.as_str()))
                .with_hint(format!("see `argosy file show {id}`")),
        ),
        _ => Err(
            CliError::usage(format!("several transfers have file {id}")).with_hint(format!(
                "choose one with --transfer: {}",
                Vec::from_iter(transfers).join(", ")
            )),
        ),
    }
}

impl Run for ChangeCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let (action, selection, outcome) = match self {
            Self::Retry(selection) => (FileAction::Retry, selection, "queued for delivery"),
            Self::Release { selection, confirm } => return release(context, selection, &confirm).await,
            Self::Skip { selection, confirm } => {
                confirm.confirm("Give up these files?")?;
                (FileAction::Skip, selection, "skipped")
            }
            Self::Forget { selection, confirm } => {
                confirm.confirm("Let these files be delivered again?")?;
                (FileAction::Forget, selection, "forgotten")
            }
        };

        let mut total = ChangedFiles::default();
        let mut in_doubt = 0;
        for (name, selection) in selection.resolve(context, action).await? {
            if selection.all && action.applies_to(FileState::InDoubt) {
                in_doubt += list_files(context, &name, FileState::InDoubt).await?.len() as u64;
            }
            let changed = match action {
                FileAction::Retry => context.call(RetryFiles { name, selection }).await?,
                FileAction::Skip => context.call(SkipFiles { name, selection }).await?,
                FileAction::Release => context.call(ReleaseFiles { name, selection }).await?,
                FileAction::Forget => context.call(ForgetFiles { name, selection }).await?,
            };
            total.add(*changed);
        }

        if in_doubt > 0 {
            output::warn(format!(
                "--all leaves out {} in doubt; ask the partner about each one that `argosy transfer status` lists, \
                 then name it to retry or skip it",
                plural(in_doubt, "file")
            ));
        }

        let document = json!({ "count": total.count, "remaining": total.remaining, "left_in_doubt": in_doubt });
        let files = plural(total.count, "file");
        context.print(&format!("{files} {outcome}{}", total.describe_remaining()), &document)
    }
}

async fn list_files(context: &Context, transfer: &Name, state: FileState) -> Result<Vec<RecordedFile>, CliError> {
    let list = |page| ListTransferFiles {
        name: transfer.clone(),
        filter: FileFilter { state: Some(state) },
        page,
    };
    Ok(context.client.list(list).await?.files)
}

/// Returns the held files that `selection` names, by transfer.
async fn find_held(context: &Context, selection: Selection) -> Result<BTreeMap<Name, Vec<RecordedFile>>, CliError> {
    let named = selection.files.clone();

    let mut found = BTreeMap::new();
    for name in selection.resolve(context, FileAction::Release).await?.into_keys() {
        let mut files = list_files(context, &name, FileState::Held).await?;
        files.retain(|file| named.is_empty() || named.iter().any(|wanted| wanted.names(file)));
        found.insert(name, files);
    }

    for wanted in &named {
        if !found.values().flatten().any(|file| wanted.names(file)) {
            let text = match wanted {
                FileRef::Id(id) => id.clone(),
                FileRef::Path(path) => path.to_string(),
            };
            let error = CliError::failed(one_line(&format!("file {text} is not held, so nothing was released")));
            return Err(error.with_hint("`argosy transfer status` lists the held files"));
        }
    }
    Ok(found)
}

/// Describes the files for the administrator who is to release them.
fn describe_held(found: &BTreeMap<Name, Vec<RecordedFile>>) -> String {
    let lines = found.values().flatten().filter_map(|file| {
        let held = file.held.as_ref()?;
        let sender = held.sender.as_deref().unwrap_or("an unknown sender");
        let size = compact_size(file.size);
        let doubt = held
            .reason
            .doubt(held.original.as_deref())
            .map(|doubt| format!(": {doubt}"))
            .unwrap_or_default();
        Some(
            one_line(&format!(
                "{} ({size}) from {sender}, SHA-256 {}{doubt}",
                file.path, held.sha256
            )) + "\n",
        )
    });
    lines.collect()
}

/// Releases exactly the content that is held at the start.
async fn release(context: &Context, selection: Selection, confirm: &ConfirmArgs) -> Result<(), CliError> {
    let all = selection.all;
    let found = find_held(context, selection).await?;

    let total = found.values().flatten().count() as u64;
    if total > 0 {
        confirm.confirm(&format!("{}Release {}?", describe_held(&found), plural(total, "file")))?;
    }

    let mut count = 0;
    for (name, files) in &found {
        for files in files.chunks(MAX_FILES) {
            let held = files.iter().filter_map(|file| file.held.as_ref());
            let mut selection = FileSelection {
                paths: Vec::new(),
                all,
                sha256: held.clone().map(|held| held.sha256.clone()).collect(),
                ids: held.filter_map(|held| held.tracking_id.clone()).collect(),
            };
            if !all {
                selection.paths.extend(files.iter().map(|file| file.path.clone()));
            }

            let name = name.clone();
            count += context.call(ReleaseFiles { name, selection }).await?.count;
        }
    }

    context.print(
        &format!("{} released", plural(count, "file")),
        &json!({ "count": count }),
    )?;
    if count < total {
        let message = format!(
            "did not release {} that changed or that you may have sent",
            plural(total - count, "file")
        );
        return Err(CliError::new(Exit::Partial, message).with_hint("`argosy transfer status` lists the held files"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn tracked(states: &[(&str, &str)]) -> TrackedFile {
        let time = "2027-01-01T00:00:00Z";
        let deliveries = states.iter().map(|(transfer, state)| {
            let source = json!({ "location": { "storage": "files", "path": "/in/a" }, "size": 1 });
            json!({ "transfer": transfer, "destination": "x:/", "state": state, "changed_at": time, "source": source })
        });
        let file = json!({
            "id": "ab", "name": "a", "size": 1, "arrived_at": time, "state": "failed", "copies": [], "downloads": [],
            "deliveries": Value::from_iter(deliveries),
        });
        serde_json::from_value(file).unwrap()
    }

    #[test]
    fn tracking_id_selects_the_deliveries_of_one_transfer() {
        use FileAction::{Forget, Retry, Skip};
        let mixed = [("a", "delivered"), ("b", "waiting"), ("c", "failed")];
        let twice = [("a", "failed"), ("b", "in-doubt")];
        for (states, action, transfer, expected) in [
            (&mixed[..], Retry, None, Some("c")),
            (&mixed[..], Skip, Some("b"), Some("b")),
            (&mixed[..], Retry, Some("a"), None),
            (&mixed[..], Forget, None, Some("a")),
            (&twice[..], Skip, None, None),
            (&twice[..], Skip, Some("b"), Some("b")),
            (&twice[..], Forget, None, None),
        ] {
            let file = tracked(states);
            let transfer = transfer.map(|name| Name::parse(name).unwrap());
            let found = deliveries(&file, action, transfer.as_ref()).ok();
            let found = found.map(|found| found[0].transfer.as_str());
            assert_eq!(found, expected, "{states:?} {action:?} {transfer:?}");
        }
    }
}
