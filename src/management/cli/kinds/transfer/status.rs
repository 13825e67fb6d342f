//! The state of transfers in `argosy transfer list`, `show` and `status`.

use std::collections::BTreeMap;
use std::io::IsTerminal;

use argosy_api::ProblemCode;
use argosy_api::objects::Object;
use argosy_api::transfers::{
    ActiveFile, FileFilter, FileState, GetTransferStatus, ListTransferFiles, ListTransferStatus, MAX_NOTED_FILES,
    NotedFile, PauseEnd, RecordedFile, RunSummary, TransferStatus,
};
use argosy_model::catalog::{Transfer, TransferBatch, TransferDestination, TransferMode, TransferTrigger};
use argosy_model::ids::Name;
use argosy_util::text::{compact_size, plural};
use serde_json::{Value, json};

use crate::error::CliError;
use crate::output::{self, Format, describe, format_scalar, format_time, one_line};
use crate::resource::nested::items;
use crate::{Context, alert, limits, pause};

/// Moves the cursor to the top left corner, and clears the screen (ECMA-48).
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

/// Adds its `status` to each transfer.
pub async fn add_status(context: &Context, transfers: &mut [Value]) -> Result<(), CliError> {
    let statuses = context.call(ListTransferStatus {}).await?.value.transfers;
    let by_name = BTreeMap::from_iter(statuses.iter().map(|status| (status.name.as_str(), status)));

    for transfer in transfers {
        let name = transfer[field!(Object, name)].as_str().unwrap_or_default();
        let status = json!(by_name.get(name));
        transfer[field!(Object, status)] = status;
    }
    Ok(())
}

/// Adds the columns `from` and `to`.
pub fn rows(mut row: Value) -> Vec<Value> {
    let folder = |folder: &Value| {
        if let Some(partner) = folder[field!(TransferDestination, as2_partner)].as_str() {
            return format!("as2:{partner}");
        }
        if let Ok(to) = serde_json::from_value::<TransferDestination>(folder.clone())
            && !to.has_fixed_place()
        {
            return to.label();
        }
        format!(
            "{}:{}",
            format_scalar(&folder[field!(TransferDestination, storage)]),
            format_scalar(&folder[field!(TransferDestination, path)])
        )
    };
    let spec = row[field!(Object, spec)].clone();
    row["from"] = folder(&spec[field!(Transfer, source)]).into();
    row["to"] = if decode_field!(spec, Transfer, mode) == Some(TransferMode::Retention) {
        format!("({})", format_scalar(&spec[field!(Transfer, after)])).into()
    } else {
        items(&spec[field!(Transfer, destinations)])
            .iter()
            .map(folder)
            .collect()
    };
    vec![row]
}

/// Reduces the status in `show` to a summary, and leaves out the trigger fields that do not apply.
pub fn describe(fields: &mut Value) {
    let mut status = fields[field!(Object, status)].take();
    fields["state"] = status[field!(TransferStatus, state)].take();
    fields["node"] = status[field!(TransferStatus, node)].take();
    fields["error"] = status[field!(TransferStatus, error)].take();
    fields[field!(Transfer, paused)].take();
    fields[field!(Transfer, paused_until)] = status[field!(TransferStatus, pause)][field!(PauseEnd, until)].take();
    let batch = &mut fields[field!(Transfer, batch)];
    batch["zip_password_set"].take();
    if batch[field!(TransferBatch, zip)].is_null() {
        batch[field!(TransferBatch, zip_encrypt)].take();
    }
    let trigger = &mut fields[field!(Transfer, trigger)];
    let is_manual = trigger[field!(TransferTrigger, manual)] == true;
    let has_cron = trigger[field!(TransferTrigger, cron)].is_string();
    if has_cron || is_manual {
        trigger[field!(TransferTrigger, interval)].take();
    }
    if has_cron || !is_manual {
        trigger[field!(TransferTrigger, manual)].take();
    }
}

/// Prints the status of a transfer once or, with `watch`, whenever it changes.
pub async fn print(context: &Context, name: &Name, watch: bool) -> Result<(), CliError> {
    let mut previous = String::new();
    loop {
        let mut status = context.call(GetTransferStatus { name: name.clone() }).await?;
        let failed = failed_files(context, &status, if watch { MAX_NOTED_FILES } else { usize::MAX }).await;
        let (held, others): (Vec<_>, Vec<_>) = failed.iter().partition(|file| file.held.is_some());
        status.json["failed_files"] = json!(others);
        status.json["held_files"] = json!(held);

        let text = match context.format {
            Format::Table => render(&status, &failed),
            Format::Json if watch => format!("{}\n", status.json),
            format => output::render(format, &status.json)?,
        };
        let separator = match context.format {
            _ if !watch => "",
            // The older console of Windows would print the escape sequence.
            Format::Table if cfg!(unix) && std::io::stdout().is_terminal() => CLEAR_SCREEN,
            Format::Table if !previous.is_empty() => "\n",
            format => output::document_separator(format),
        };

        if (text != previous && !output::try_emit(&format!("{separator}{text}"))?) || !watch {
            return Ok(());
        }

        previous = text;
        tokio::time::sleep(limits::TRANSFER_POLL_INTERVAL).await;
    }
}

/// Returns about `limit` of the files that are retrying, failed, in doubt or held. A viewer gets none.
async fn failed_files(context: &Context, status: &TransferStatus, limit: usize) -> Vec<RecordedFile> {
    let report = status.report.as_ref();
    if report.is_none_or(|report| report.retrying + report.failed + report.in_doubt + report.held == 0) {
        return Vec::new();
    }
    let list = |page| ListTransferFiles {
        name: status.name.clone(),
        filter: FileFilter::default(),
        page,
    };
    let mut files = match context.client.list_first(limit, list).await {
        Ok(page) => page.files,
        Err(error) if error.code == Some(ProblemCode::Forbidden) => Vec::new(),
        Err(error) => {
            output::warn(format!("cannot list the failed files: {}", error.message));
            Vec::new()
        }
    };
    files.retain(|file| file.state != FileState::Active || file.error.is_some());
    files
}

fn render(status: &TransferStatus, failed: &[RecordedFile]) -> String {
    let mut lines = vec![
        ("Name", status.name.to_string()),
        ("State", status.state.to_string()),
        ("Node", one_line(status.node.as_deref().unwrap_or("-"))),
    ];
    lines.extend(status.pause.map(|end| ("Paused", pause::describe(end))));
    lines.extend(status.error.iter().map(|error| ("Error", one_line(error))));
    if let Some(history) = &status.history {
        lines.push((
            "Last delivery",
            history.last_delivery.map_or("-".to_owned(), format_time),
        ));
        lines.push((
            "Today",
            format!("{} delivered, {} failed", history.delivered_today, history.failed_today),
        ));
    }
    let due_times = status
        .expected_files
        .iter()
        .map(|due| json!({ "name": due.deadline, "due": due.due, "state": due.state, "files": due.expected }));
    let expected = describe::render(&json!({ "expected_files": Value::from_iter(due_times) }));
    let alerts = alert::section(&status.alerts);
    // The counts are missing while no node reports on the transfer.
    let Some(report) = &status.report else {
        return describe::align(&lines, "") + &alerts + &expected;
    };
    lines.extend(report.note.iter().map(|note| ("Note", one_line(note))));

    lines.extend([
        ("Pending", report.pending.to_string()),
        ("Waiting", report.waiting.to_string()),
        ("Ignored", report.ignored.to_string()),
        ("Retrying", report.retrying.to_string()),
        ("Failed", report.failed.to_string()),
        ("In doubt", report.in_doubt.to_string()),
    ]);
    if report.held > 0 {
        lines.push(("Held", report.held.to_string()));
    }
    if report.changing > 0 {
        lines.push(("Changing", report.changing.to_string()));
    }
    let last_run = |run: &RunSummary| format!("{}: {}", format_time(run.finished_at), format_run(run));
    lines.extend(report.last_run.as_ref().map(|run| ("Last run", last_run(run))));
    lines.extend(report.next_run.map(|next| ("Next run", format_time(next))));
    let active = |file: &ActiveFile| {
        let percent = file
            .copied
            .saturating_mul(100)
            .checked_div(file.size)
            .unwrap_or(0)
            .min(100);
        let progress = format!("{percent}% of {}", compact_size(file.size));
        json!({ "path": file.path.to_string(), "progress": progress, "started": file.started_at })
    };
    let noted = |files: &[NotedFile]| {
        Value::from_iter(
            files
                .iter()
                .map(|file| json!({ "path": file.path.to_string(), "reason": file.reason })),
        )
    };
    let held = failed.iter().filter_map(|file| {
        let held = file.held.as_ref()?;
        let size = compact_size(file.size);
        Some(json!({
            "path": file.path.to_string(),
            "size": size,
            "sender": held.sender,
            "sha256": held.sha256,
            "reason": held.reason,
            "original": held.original,
        }))
    });
    let failed = failed.iter().filter(|file| file.held.is_none()).map(|file| {
        json!({
            "path": file.path.to_string(),
            "state": file.state,
            "attempts": file.attempts,
            "next_attempt": file.retry_at,
            "error": file.error,
        })
    });
    let tables = json!({
        "failed_files": Value::from_iter(failed),
        "held_files": Value::from_iter(held),
        "copying": Value::from_iter(report.active.iter().map(active)),
        "waiting": noted(&report.waiting_files),
        "ignored": noted(&report.ignored_files),
    });
    describe::align(&lines, "") + &alerts + &describe::render(&tables) + &expected
}

/// Describes the result of a run: `3 files (1.5MiB) completed, 0 failed`.
pub fn format_run(run: &RunSummary) -> String {
    format!(
        "{} completed, {} failed",
        format_files(run.files, run.bytes),
        run.failed
    )
}

fn format_files(count: u64, bytes: u64) -> String {
    format!("{} ({})", plural(count, "file"), compact_size(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_progress_and_sanitizes_names() {
        let status = json!({ "name": "push", "state": "unreachable", "node": "n2", "error": null });
        let mut status: TransferStatus = serde_json::from_value(status).unwrap();
        assert_eq!(render(&status, &[]), "Name:   push\nState:  unreachable\nNode:   n2\n");
        let active =
            json!([{ "path": "/a\u{1b}", "size": 3 << 19, "copied": 3 << 17, "started_at": "1970-01-01T00:00:00Z" }]);
        status.report.get_or_insert_default().active = serde_json::from_value(active).unwrap();
        let text = render(&status, &[]);
        assert!(
            text.contains("/a\\u{1b}  25% of 1.5MiB  1970-01-01 00:00:00 UTC"),
            "{text}"
        );
    }
}
