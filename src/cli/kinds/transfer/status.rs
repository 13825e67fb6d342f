//! The state of transfers in `argosy transfer list`, `show` and `status`.

use std::io::IsTerminal;

use argosy_api::transfers::{ActiveFile, NotedFile, RunSummary, TransferReport};
use argosy_model::clock::UnixMillis;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::error::CliError;
use crate::output::{self, Format, describe, format_scalar};
use crate::{Context, limits};

/// Moves the cursor to the top left corner, and clears the screen (ECMA-48).
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

/// Adds its `status` to each transfer.
pub async fn add_status(context: &Context, transfers: &mut [Value]) -> Result<(), CliError> {
    let response = context.client.get("/api/v1/transfer-status").await?.body;
    for transfer in transfers {
        let mut statuses = response["transfers"].as_array().into_iter().flatten();
        transfer["status"] = json!(statuses.find(|status| status["name"] == transfer["name"]));
    }
    Ok(())
}

/// Adds the columns `from` and `to`.
pub fn rows(mut row: Value) -> Vec<Value> {
    let folder = |folder: &Value| {
        format!(
            "{}:{}",
            format_scalar(&folder["storage"]),
            format_scalar(&folder["path"])
        )
    };
    let spec = row["spec"].clone();
    row["from"] = folder(&spec["source"]).into();
    row["to"] = match spec["mode"] == "retention" {
        true => format!("({})", format_scalar(&spec["after"])).into(),
        false => spec["destinations"]
            .as_array()
            .into_iter()
            .flatten()
            .map(folder)
            .collect(),
    };
    vec![row]
}

/// Reduces the status in `show` to a summary, and leaves out the trigger fields that do not apply.
pub fn describe(fields: &mut Value) {
    let mut status = fields["status"].take();
    for field in ["state", "node", "error"] {
        fields[field] = status[field].take();
    }
    fields["paused"].take();
    let trigger = &mut fields["trigger"];
    let unused: &[&str] = match (trigger["cron"].is_string(), trigger["manual"] == true) {
        (true, _) => &["on_arrival", "interval", "manual"],
        (_, true) => &["on_arrival", "interval", "missed_runs"],
        _ => &["missed_runs", "manual"],
    };
    for field in unused {
        trigger[*field].take();
    }
}

/// Prints the status at `path` once or, with `watch`, whenever it changes.
pub async fn print(context: &Context, path: &str, watch: bool) -> Result<(), CliError> {
    let mut previous = String::new();
    loop {
        let status = context.client.get(path).await?.body;
        let text = match context.format {
            Format::Table => render(&status),
            Format::Json if watch => format!("{status}\n"),
            format => output::render(format, &status)?,
        };
        let separator = match context.format {
            _ if !watch => "",
            Format::Table if std::io::stdout().is_terminal() => CLEAR_SCREEN,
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

fn render(status: &Value) -> String {
    let text = |field: &str| format_scalar(&status[field]);
    let time = |time: UnixMillis| format_scalar(&json!(time));
    let mut lines = vec![("Name", text("name")), ("State", text("state")), ("Node", text("node"))];
    lines.extend(status["error"].is_string().then(|| ("Error", text("error"))));
    lines.extend(status["note"].is_string().then(|| ("Note", text("note"))));
    // The counts are missing while no node reports on the transfer.
    let Some(report) = TransferReport::deserialize(status)
        .ok()
        .filter(|_| status["pending"].is_u64())
    else {
        return describe::align(&lines, "");
    };
    let completed = format_files(report.completed, report.completed_bytes);
    lines.extend([
        ("Pending", text("pending")),
        ("Waiting", text("waiting")),
        ("Ignored", text("ignored")),
        ("Retrying", text("retrying")),
        ("Failed", text("failed")),
        ("In doubt", text("in_doubt")),
        (
            "Completed",
            format!("{completed} since the transfer started on this node"),
        ),
    ]);
    let has_errors = report.retrying + report.failed + report.in_doubt > 0;
    lines.extend(has_errors.then(|| ("Details", format!("argosy transfer file list {}", text("name")))));
    let last_run = |run: &RunSummary| format!("{}: {}", time(run.finished_at), format_run(run));
    lines.extend(report.last_run.as_ref().map(|run| ("Last run", last_run(run))));
    lines.extend(report.next_run.map(|next| ("Next run", time(next))));
    let active = |file: &ActiveFile| {
        let percent = file
            .copied
            .saturating_mul(100)
            .checked_div(file.size)
            .unwrap_or(0)
            .min(100);
        let progress = format!("{percent}% of {}", format_size(file.size));
        json!({ "path": file.path.to_string(), "progress": progress, "started": file.started_at })
    };
    let deadlines = report.deadlines.iter().map(|deadline| {
        let files = format!("{} of {}", deadline.arrived, deadline.expected);
        json!({ "name": deadline.name, "due": deadline.due, "files": files, "missed": deadline.missed })
    });
    let noted = |files: &[NotedFile]| {
        Value::from_iter(
            files
                .iter()
                .map(|file| json!({ "path": file.path.to_string(), "reason": file.reason })),
        )
    };
    let tables = json!({
        "copying": Value::from_iter(report.active.iter().map(active)),
        "waiting": noted(&report.waiting_files),
        "ignored": noted(&report.ignored_files),
        "deadlines": Value::from_iter(deadlines),
    });
    describe::align(&lines, "") + &describe::render(&tables)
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
    format!("{} ({})", count_files(count), format_size(bytes))
}

/// Returns `1 file` or `2 files`.
pub fn count_files(count: u64) -> String {
    format!("{count} file{}", if count == 1 { "" } else { "s" })
}

/// Rounds a size down to a tenth of its unit: `1.5MiB`.
fn format_size(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    match units.into_iter().find(|(shift, _)| bytes >> shift > 0) {
        Some((shift, unit)) => format!(
            "{}.{}{unit}",
            bytes >> shift,
            (bytes >> (shift - 10)) % 1024 * 10 / 1024
        ),
        None => format!("{bytes}B"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_progress_and_sanitizes_names() {
        let mut status = json!({ "name": "push", "state": "unreachable", "node": "n2", "error": null });
        assert_eq!(render(&status), "Name:   push\nState:  unreachable\nNode:   n2\n");
        status["pending"] = 1.into();
        status["active"] =
            json!([{ "path": "/a\u{1b}", "size": 3 << 19, "copied": 3 << 17, "started_at": UnixMillis(0) }]);
        let text = render(&status);
        assert!(
            text.contains("/a\\u{1b}  25% of 1.5MiB  1970-01-01 00:00:00 UTC"),
            "{text}"
        );
    }
}
