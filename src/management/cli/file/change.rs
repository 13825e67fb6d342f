//! `argosy file retry`, `skip` and `forget`, which change a transfer's record of a file.

use std::collections::{BTreeMap, BTreeSet};

use argosy_api::files::{Delivery, GetFile, LocationRole, TrackedFile, TrackingState};
use argosy_api::transfers::{
    FileAction, FileFilter, FileSelection, FileState, ForgetFiles, ListTransferFiles, RetryFiles, SkipFiles,
};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_util::text::plural;
use clap::{Args, Subcommand};
use serde_json::json;

use crate::confirm::ConfirmArgs;
use crate::error::CliError;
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
    /// Give up files that have failed or are in doubt
    ///
    /// They stay in the source, and are ignored until they change.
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
        FileAction::Retry | FileAction::Skip => found.retain(is_waiting),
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
            Self::Skip { selection, confirm } => {
                confirm.confirm("Give up these files?")?;
                (FileAction::Skip, selection, "skipped")
            }
            Self::Forget { selection, confirm } => {
                confirm.confirm("Let these files be delivered again?")?;
                (FileAction::Forget, selection, "forgotten")
            }
        };

        let mut count = 0;
        let mut in_doubt = 0;
        for (name, selection) in selection.resolve(context, action).await? {
            if selection.all && action.applies_to(FileState::InDoubt) {
                in_doubt += count_in_doubt(context, &name).await?;
            }
            let changed = match action {
                FileAction::Retry => context.call(RetryFiles { name, selection }).await?,
                FileAction::Skip => context.call(SkipFiles { name, selection }).await?,
                FileAction::Forget => context.call(ForgetFiles { name, selection }).await?,
            };
            count += changed.count;
        }

        if in_doubt > 0 {
            output::warn(format!(
                "--all leaves out {} in doubt; ask the partner about each one that `argosy transfer status` lists, \
                 then name it to retry or skip it",
                plural(in_doubt, "file")
            ));
        }

        let document = json!({ "count": count, "left_in_doubt": in_doubt });
        context.print(&format!("{} {outcome}", plural(count, "file")), &document)
    }
}

async fn count_in_doubt(context: &Context, transfer: &Name) -> Result<u64, CliError> {
    let list = |page| ListTransferFiles {
        name: transfer.clone(),
        filter: FileFilter {
            state: Some(FileState::InDoubt),
        },
        page,
    };
    Ok(context.client.list(list).await?.files.len() as u64)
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
