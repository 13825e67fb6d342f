//! `argosy file archived`, `restore` and `erase`, which act on the archive.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;

use argosy_api::archive::{
    ArchiveFilter, ArchiveReason, ArchivedFile, ArchivedFiles, EraseFiles, EraseSelection, Erasure, FileResult,
    ListArchivedFiles, MAX_SELECTED_FILES, RestoreFiles, RestoreSelection,
};
use argosy_api::files::Period;
use argosy_model::catalog::StoragePath;
use argosy_model::ids::Name;
use argosy_util::text::{compact_size, plural};
use clap::{ArgGroup, Args, Subcommand};
use serde_json::json;

use super::PeriodArgs;
use super::stored::{FileRef, parse_file, parse_location};
use crate::confirm::ConfirmArgs;
use crate::error::CliError;
use crate::output::{self, ColumnOf, Format, one_line};
use crate::{Context, Run, parse};

/// Maximum number of files that one command restores or erases.
const MAX_FILES: usize = 100_000;

const REASONS: &[&str] = &[
    "delivered",
    "collected",
    "unread",
    "deleted",
    "replaced",
    "withdrawn",
    "refused",
    "infected",
];

const COLUMNS: &[ColumnOf<ArchivedFile>] = &[
    ("ARCHIVED", |file| json!(file.archived_at)),
    ("REASON", |file| json!(file.reason)),
    ("WAS AT", |file| json!(file.original.to_string())),
    ("SIZE", |file| json!(compact_size(file.size))),
    ("PARTNER", |file| json!(file.partner)),
    ("ID", |file| json!(file.tracking_id)),
    ("KEPT UNTIL", |file| match &file.hold {
        Some(hold) => json!(format!("hold: {hold}")),
        None => json!(file.expires_at),
    }),
];

/// Selects files of the archive.
#[derive(Debug, Args)]
pub struct Selection {
    /// A tracking ID, or the STORAGE:/PATH at which a file or its folder was
    #[arg(value_name = "FILE", value_parser = parse_file)]
    file: Option<FileRef>,
    /// Only the files of this partner
    #[arg(long, value_name = "NAME")]
    partner: Option<Name>,
    /// Only files that are there for these reasons, comma-separated
    #[arg(long, value_name = "REASONS", value_delimiter = ',', ignore_case = true, value_parser = parse::one_of::<ArchiveReason>(REASONS))]
    was: Vec<ArchiveReason>,
    /// Only files whose name contains this text or matches this glob
    #[arg(long, value_name = "TEXT")]
    name: Option<String>,
    #[command(flatten)]
    period: PeriodArgs,
}

/// The subcommands of `argosy file` that act on the archive.
#[derive(Debug, Subcommand)]
pub enum ArchiveCommand {
    /// List the delivered, deleted and replaced files that the archive keeps
    ///
    /// The period is that in which they were archived.
    Archived {
        #[command(flatten)]
        selection: Selection,
        /// Maximum number of files
        #[arg(long, value_name = "NUMBER", default_value = "100")]
        limit: NonZeroUsize,
    },
    /// Put files from the archive back
    ///
    /// Of several versions of a file, the latest is restored; its tracking ID selects an earlier one. It shows the files first.
    #[command(group(ArgGroup::new("files").required(true).multiple(true).args(["file", "partner", "name"])))]
    Restore {
        #[command(flatten)]
        selection: Selection,
        /// The folder to put them in, instead of where they were; this needs the permission `file_content`
        #[arg(long, value_name = "STORAGE:/PATH", value_parser = parse_location)]
        to: Option<StoragePath>,
        /// Replace a file of the same name, which then goes to the archive
        #[arg(long)]
        replace: bool,
        /// Also restore files that a transfer will then deliver
        #[arg(long)]
        deliver: bool,
        /// Only show what would be restored
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// Destroy every copy of files that is on our own storages
    ///
    /// It shows the copies first, and those that it cannot reach. A tracking ID also names a file that is not in the archive.
    #[command(group(ArgGroup::new("files").required(true).multiple(true).args(["file", "partner", "name"])))]
    Erase {
        #[command(flatten)]
        selection: Selection,
        /// Only show what would be erased
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
}

impl Selection {
    /// Selects the versions of `file`.
    pub(super) fn of(file: FileRef) -> Self {
        Self {
            file: Some(file),
            partner: None,
            was: Vec::new(),
            name: None,
            period: PeriodArgs {
                since: None,
                until: None,
            },
        }
    }

    /// Returns the tracking ID, if that is all that was given.
    fn only_id(&self) -> Option<&String> {
        let PeriodArgs { since, until } = &self.period;
        let has_filter = self.partner.is_some() || !self.was.is_empty() || since.is_some() || until.is_some();
        match &self.file {
            Some(FileRef::Id(id)) if !has_filter && self.name.is_none() => Some(id),
            _ => None,
        }
    }

    /// Returns the latest `limit` files.
    pub(super) async fn list(self, context: &Context, limit: usize) -> Result<ArchivedFiles, CliError> {
        let mut filter = ArchiveFilter {
            partner: self.partner,
            path: None,
            name: self.name,
            reason: self.was,
        };
        match self.file {
            Some(FileRef::Id(_)) if filter.name.is_some() => {
                return Err(CliError::usage("give a tracking ID or --name, not both"));
            }
            Some(FileRef::Id(id)) => filter.name = Some(id),
            Some(FileRef::Location(path)) => filter.path = Some(path.to_string()),
            None => {}
        }

        let period = Period::from(self.period);
        let request = |page| ListArchivedFiles {
            filter: filter.clone(),
            period: period.clone(),
            page,
        };
        let list = context.client.list_first(limit, request).await?;
        list.gaps.iter().for_each(output::warn);
        Ok(list)
    }

    /// Returns all files, the latest first, and fails if there is none.
    async fn all(self, context: &Context) -> Result<Vec<ArchivedFile>, CliError> {
        let list = self.list(context, MAX_FILES).await?;
        if list.next.is_some() {
            return Err(
                CliError::failed(format!("more than {MAX_FILES} files match")).with_hint("choose a shorter period")
            );
        }
        if list.files.is_empty() {
            let hint = "see `argosy file archived`; `argosy file list` has the IDs of the files that are still in their folders";
            return Err(CliError::failed("the archive has no such file").with_hint(hint));
        }
        Ok(list.files)
    }
}

/// Keeps the latest file of each place. A file that was lost after its delivery goes back to where it was lost.
fn latest_versions(mut files: Vec<ArchivedFile>) -> Vec<ArchivedFile> {
    let is_source = |file: &ArchivedFile| file.reason == ArchiveReason::Delivered;
    let lost = files.iter().filter(|file| !is_source(file));
    let lost_ids = BTreeSet::from_iter(lost.filter_map(|file| file.tracking_id.clone()));
    files.retain(|file| !is_source(file) || file.tracking_id.as_ref().is_none_or(|id| !lost_ids.contains(id)));

    let mut places = BTreeSet::new();
    files.retain(|file| places.insert(file.original.clone()));
    files
}

/// Returns one line for each result. `verb` says what is done.
fn lines(verb: &str, results: &[FileResult]) -> String {
    let line = |result: &FileResult| {
        let mut line = match &result.error {
            Some(error) => error.clone(),
            None => format!("{verb} {}", result.location),
        };
        line.extend(
            result
                .pending
                .iter()
                .map(|name| format!("; transfer {name} delivers it")),
        );
        line.extend(result.hint.iter().map(|hint| format!("; {hint}")));
        one_line(&line) + "\n"
    };
    results.iter().map(line).collect()
}

fn count_done(results: &[FileResult]) -> usize {
    results.iter().filter(|result| result.error.is_none()).count()
}

/// Prints `text`, or `json` in another format, and fails unless all `results` are good.
fn conclude(context: &Context, text: &str, json: &serde_json::Value, results: &[FileResult]) -> Result<(), CliError> {
    match context.format {
        Format::Table => output::emit(text)?,
        format => output::print_value(format, json)?,
    }

    match results.len() - count_done(results) {
        0 => Ok(()),
        failed => Err(CliError::failed(format!(
            "{failed} of {} failed",
            plural(results.len() as u64, "file")
        ))),
    }
}

async fn restore(context: &Context, selection: &RestoreSelection) -> Result<Vec<FileResult>, CliError> {
    let mut results = Vec::new();
    for files in selection.files.chunks(MAX_SELECTED_FILES) {
        let selection = RestoreSelection {
            files: files.to_vec(),
            folder: selection.folder.clone(),
            ..*selection
        };
        results.extend(context.call(RestoreFiles { selection }).await?.value.files);
    }
    Ok(results)
}

async fn erase(context: &Context, batches: &[EraseSelection], dry_run: bool) -> Result<Erasure, CliError> {
    let mut all = Erasure::default();
    for batch in batches {
        let selection = EraseSelection {
            dry_run,
            ..batch.clone()
        };
        let erasure = context.call(EraseFiles { selection }).await?.value;
        all.files.extend(erasure.files);
        all.unreachable.extend(erasure.unreachable);
    }

    all.unreachable.sort();
    all.unreachable.dedup();
    Ok(all)
}

fn describe_erasure(verb: &str, erasure: &Erasure) -> String {
    let unreachable = erasure.unreachable.iter();
    let copies = match &erasure.files[..] {
        [] => "no copy is within reach\n".to_owned(),
        files => lines(verb, files),
    };
    copies + &String::from_iter(unreachable.map(|copy| format!("out of reach: {}\n", one_line(copy))))
}

/// Returns the requests that erase what `selection` names, each file in one of them.
async fn erase_batches(context: &Context, selection: Selection) -> Result<Vec<EraseSelection>, CliError> {
    if let Some(id) = selection.only_id() {
        return Ok(vec![EraseSelection {
            ids: vec![id.clone()],
            ..EraseSelection::default()
        }]);
    }

    let mut ids = BTreeSet::new();
    let mut files = selection.all(context).await?;
    files.retain(|file| file.tracking_id.clone().is_none_or(|id| ids.insert(id)));

    let batch = |files: &[ArchivedFile]| EraseSelection {
        files: files.iter().map(|file| file.location.clone()).collect(),
        ..EraseSelection::default()
    };
    Ok(files.chunks(MAX_SELECTED_FILES).map(batch).collect())
}

impl Run for ArchiveCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        match self {
            Self::Archived { selection, limit } => {
                let mut list = selection.list(context, limit.get()).await?;
                if list.next.take().is_some() || list.files.len() > limit.get() {
                    output::warn("more files may match; raise --limit");
                }
                list.files.truncate(limit.get());
                output::print_table(context.format, COLUMNS, &list.files, &json!(list))
            }
            Self::Restore {
                selection,
                to,
                replace,
                deliver,
                dry_run,
                confirm,
            } => {
                let files = latest_versions(selection.all(context).await?);

                let mut selection = RestoreSelection {
                    files: files.into_iter().map(|file| file.location).collect(),
                    folder: to,
                    replace,
                    deliver,
                    dry_run: true,
                };
                let planned = restore(context, &selection).await?;
                let preview = lines("would restore", &planned);
                if dry_run || count_done(&planned) == 0 {
                    return conclude(context, &preview, &json!({ "files": planned }), &planned);
                }
                confirm.confirm_after(
                    &preview,
                    &format!("Restore {}?", plural(count_done(&planned) as u64, "file")),
                )?;

                selection.dry_run = false;
                let results = restore(context, &selection).await?;
                conclude(
                    context,
                    &lines("restored", &results),
                    &json!({ "files": results }),
                    &results,
                )
            }
            Self::Erase {
                selection,
                dry_run,
                confirm,
            } => {
                let batches = erase_batches(context, selection).await?;
                let planned = erase(context, &batches, true).await?;
                let preview = describe_erasure("would erase", &planned);
                if dry_run || count_done(&planned.files) == 0 {
                    return conclude(context, &preview, &json!(planned), &planned.files);
                }
                let count = plural(count_done(&planned.files) as u64, "file");
                confirm.confirm_after(&preview, &format!("Erase {count}? This cannot be undone."))?;

                let erasure = erase(context, &batches, false).await?;
                conclude(
                    context,
                    &describe_erasure("erased", &erasure),
                    &json!(erasure),
                    &erasure.files,
                )
            }
        }
    }
}
