//! `argosy events status`, `verify` and `export`, which work on the journals of the audit log.

use std::path::{Path, PathBuf};

use argosy_api::Operation;
use argosy_api::audit::{CopyStatus, ExportAudit, GetAuditStatus, JournalStatus, VerifyAudit, VerifyQuery};
use argosy_events::JournalId;
use argosy_events::verify::Report;
use argosy_events::verify::files::{self, FolderError, JOURNALS_FOLDER, MANIFEST_NAME, Manifest};
use clap::Subcommand;
use serde_json::json;

use crate::client::Client;
use crate::client::download::Download;
use crate::client::target::GlobalArgs;
use crate::error::{CliError, Exit};
use crate::output::{self, ColumnOf, Format};
use crate::sys;

/// The subcommands of `argosy events` that work on journals.
#[derive(Debug, Subcommand)]
pub enum AuditCommand {
    /// Show which part of each journal of the audit log every node has
    Status,
    /// Check that no event was changed, removed, reordered or cut off
    ///
    /// Without DIR, the copies on all reachable nodes are checked against their hash chains, the checkpoints and each
    /// other. With DIR, no node is needed.
    ///
    /// Exits with 1 if there are findings, and with 6 if there are none but something could not be checked.
    Verify {
        /// An export, a data directory or a folder of journal files; several are also compared with each other
        #[arg(value_name = "DIR")]
        folders: Vec<PathBuf>,
        /// Verify only this journal
        #[arg(long, value_name = "ID")]
        journal: Option<JournalId>,
    },
    /// Copy the journals of all nodes and a manifest to a folder
    Export {
        /// A folder that is empty or does not exist
        #[arg(value_name = "DIR")]
        folder: PathBuf,
    },
}

/// Runs the command.
pub async fn run(global: &GlobalArgs, command: &AuditCommand) -> Result<(), CliError> {
    match command {
        AuditCommand::Status => status(&global.client()?, global.output).await,
        AuditCommand::Verify { folders, journal } => {
            let report = if folders.is_empty() {
                verify_online(&global.client()?, journal.as_ref()).await?
            } else {
                files::verify_folders(folders, journal.as_ref()).map_err(|error| match error {
                    FolderError::File(_) | FolderError::Empty(_) => CliError::from_error(Exit::Usage, &error),
                    FolderError::Read(..) => CliError::new(Exit::Partial, error.to_string()),
                    FolderError::Manifest(..) => CliError::other(error),
                })?
            };
            if let Some(journal) = journal.as_ref()
                && report.journals == 0
            {
                let message = format!("journal {journal} was not found");
                return Err(CliError::failed(message).with_hint("run `argosy events status` to see the IDs"));
            }
            print_report(global.output, &report, folders.is_empty())
        }
        AuditCommand::Export { folder } => export(&global.client()?, folder, global.output).await,
    }
}

async fn status(client: &Client, format: Format) -> Result<(), CliError> {
    let status = client.call(GetAuditStatus {}).await?;
    let columns: &[ColumnOf<(&JournalStatus, &CopyStatus)>] = &[
        ("JOURNAL", |(journal, _)| json!(journal.id)),
        ("CHECKPOINT", |(journal, _)| json!(journal.checkpoint)),
        ("NODE", |(_, copy)| json!(copy.node)),
        ("ROLE", |(journal, copy)| {
            let is_writer = journal.writer.as_ref() == Some(&copy.node);
            json!(if is_writer { "writer" } else { "replica" })
        }),
        ("FIRST", |(_, copy)| json!(copy.first)),
        ("LAST", |(_, copy)| json!(copy.last)),
        ("BEHIND", |(journal, copy)| {
            json!(journal.last.saturating_sub(copy.last.max(journal.expired)))
        }),
        ("BYTES", |(_, copy)| json!(copy.bytes)),
    ];
    let journals = status.journals.iter();
    let rows = journals.flat_map(|journal| journal.copies.iter().map(move |copy| (journal, copy)));
    output::print_table(format, columns, &Vec::from_iter(rows), &status.json)?;
    status.problems.iter().for_each(output::warn);
    Ok(())
}

async fn verify_online(client: &Client, journal: Option<&JournalId>) -> Result<Report, CliError> {
    let journal = journal.map(ToString::to_string);
    let query = VerifyQuery { journal };
    let mut download = Download::start(client, &VerifyAudit { query }.to_request()).await?;
    download.read_json().await
}

fn print_report(format: Format, report: &Report, is_online: bool) -> Result<(), CliError> {
    let ids = |journal: &str, first: u64, last: u64| {
        if first == last {
            format!("{journal}-{first}")
        } else {
            format!("{journal}-{first} to {last}")
        }
    };

    let mut lines = Vec::new();
    for gap in &report.gaps {
        let meaning = match gap.reason_code.as_str() {
            "unclean-stop" => "numbers skipped after an unclean stop, not a count of lost events",
            _ => "events that the node could not store",
        };
        lines.push(format!(
            "declared gap: {}: {meaning}",
            ids(&gap.journal, gap.first, gap.last)
        ));
    }

    for finding in &report.findings {
        let kind = output::format_scalar(&json!(finding.kind));
        let records = ids(&finding.journal, finding.first, finding.last);
        lines.push(format!("{kind}: {records} in {}: {}", finding.location, finding.detail));
    }

    lines.extend(report.unchecked.iter().map(|reason| format!("not checked: {reason}")));
    lines.push(format!(
        "records: {}, journals: {}, copies: {}, checkpoints: {}, findings: {}",
        report.records,
        report.journals,
        report.copies,
        report.checkpoints,
        report.finding_count()
    ));

    output::print_message(format, &lines.join("\n"), &json!(report))?;

    if report.finding_count() > 0 {
        Err(if is_online {
            CliError::failed("the audit log failed verification")
                .with_hint("see docs/concepts/audit-log.md#resolving-a-conflict")
        } else {
            CliError::failed("the files failed verification")
                .with_hint("check them against another export or a copy on a node")
        })
    } else if !report.unchecked.is_empty() {
        Err(CliError::new(Exit::Partial, "the verification is incomplete"))
    } else {
        Ok(())
    }
}

async fn export(client: &Client, folder: &Path, format: Format) -> Result<(), CliError> {
    if folder.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
        let message = format!("{} is not empty", folder.display());
        return Err(CliError::usage(message).with_hint("choose another folder"));
    }

    let mut download = Download::start(client, &ExportAudit {}.to_request()).await?;
    let manifest: Manifest = download.read_json().await?;

    // The manifest comes first, so that an interrupted export fails verification.
    sys::create_private_dir(folder)?;
    let text = serde_json::to_vec_pretty(&manifest).map_err(CliError::other)?;
    sys::write_file(&folder.join(MANIFEST_NAME), &text, 0o600)?;

    let mut journals = 0;
    let mut bytes = 0;
    for (id, entry) in manifest.journals.iter().filter(|(_, entry)| !entry.files.is_empty()) {
        let dir = folder.join(JOURNALS_FOLDER).join(id.as_str());
        sys::create_private_dir(&dir)?;
        for file in &entry.files {
            download
                .save(&dir.join(format!("events-{:020}.jsonl", file.first)), file.bytes)
                .await?;
            bytes += file.bytes;
        }
        journals += 1;
    }

    let node = &manifest.node;
    let folder = folder.display().to_string();
    let message = format!("exported {journals} journals ({bytes} bytes) from node {node} to {folder}");
    let document = json!({ "node": node, "folder": folder, "journals": journals, "bytes": bytes });
    output::print_message(format, &message, &document)
}
