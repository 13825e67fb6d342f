//! Compares each node's change history at the end of a run with the responses that the clients received.

use std::collections::BTreeMap;

use argosy_chaos::invariants::{Violation, acknowledged, applied_once, no_false_failure};
use argosy_chaos::oracle::{AppliedWrites, Operation, Outcome};
use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;
use serde_json::Value;

use super::api::AdminClient;
use super::limits::{HISTORY_FULL_THRESHOLD, HISTORY_PAGE_SIZE, HISTORY_PAGE_TIMEOUT, MAX_HISTORY_PAGES};
use super::workload::load::LoadContext;

const MARKER_PREFIX: &str = "mark-";

/// Returns the name of the marker object that only operation `number` writes.
pub fn marker_name(number: u64) -> String {
    format!("{MARKER_PREFIX}{number}")
}

/// Returns the object name of a register.
pub fn register_name(number: u64) -> String {
    format!("register-{number}")
}

/// Revision and object name of a change.
type HistoryRow = (u64, String);

/// Fetches and checks the history of every node.
///
/// # Errors
/// Fails if a history cannot be read.
pub fn check_histories(load: &LoadContext) -> Result<Vec<Violation>, HarnessError> {
    let operations = load.history.operations();
    let mut violations = Vec::new();
    for (index, api) in load.apis.iter().enumerate() {
        let node = format!("n{}", index + 1);
        let rows = fetch_rows(api).map_err(|error| harness_error!("failed to read the history of {node}: {error}"))?;
        violations.extend(check_history(&operations, &node, &rows, HISTORY_FULL_THRESHOLD));
    }
    Ok(violations)
}

/// Checks one node's history. A history with at least `full_threshold` rows may have dropped its oldest changes, so
/// writes older than its first row are then skipped.
fn check_history(operations: &[Operation], node: &str, rows: &[HistoryRow], full_threshold: usize) -> Vec<Violation> {
    let oldest = rows.iter().map(|(revision, _)| *revision).min();
    let oldest = match oldest {
        Some(oldest) if rows.len() >= full_threshold => oldest,
        _ => 0,
    };
    let is_retained =
        |operation: &&Operation| !matches!(operation.outcome, Outcome::Written { revision } if revision < oldest);
    let operations: Vec<Operation> = operations.iter().filter(is_retained).cloned().collect();
    let settled = [applied_writes(&operations, node, rows)];
    let mut violations = acknowledged::check(&operations, &settled);
    violations.extend(applied_once::check(&settled));
    violations.extend(no_false_failure::check(&operations, &settled));
    violations
}

/// Maps history rows to operations. A marker's name contains the operation number; a register change is matched to the
/// write acknowledged at that revision.
fn applied_writes(operations: &[Operation], node: &str, rows: &[HistoryRow]) -> AppliedWrites {
    let written = operations.iter().filter_map(|operation| match operation.outcome {
        Outcome::Written { revision } => Some(((revision, operation.key.as_str()), operation.number)),
        _ => None,
    });
    let written: BTreeMap<(u64, &str), u64> = written.collect();
    let number = |(revision, name): &HistoryRow| match name.strip_prefix(MARKER_PREFIX) {
        Some(number) => number.parse().ok(),
        None => written.get(&(*revision, name.as_str())).copied(),
    };
    AppliedWrites {
        node: node.to_owned(),
        writes: rows
            .iter()
            .filter_map(|row| number(row).map(|number| (number, row.0)))
            .collect(),
    }
}

/// Fetches all group changes that the node still retains.
fn fetch_rows(api: &AdminClient) -> Result<Vec<HistoryRow>, HarnessError> {
    let mut rows = Vec::new();
    let mut after = String::new();
    for _ in 0..MAX_HISTORY_PAGES {
        let path = format!("/api/v1/history?kind=group&limit={HISTORY_PAGE_SIZE}{after}");
        let page = api.get(&path, HISTORY_PAGE_TIMEOUT)?;
        let entries = page["entries"]
            .as_array()
            .ok_or("the response has no `entries` array")?;
        rows.extend(entries.iter().filter_map(parse_row));
        match page["next"].as_str() {
            Some(next) => after = format!("&after={next}"),
            None => return Ok(rows),
        }
    }
    Err(harness_error!("the history has more than {MAX_HISTORY_PAGES} pages"))
}

fn parse_row(entry: &Value) -> Option<HistoryRow> {
    Some((entry["revision"].as_u64()?, entry["name"].as_str()?.to_owned()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use argosy_chaos::oracle::Action;

    fn write(number: u64, key: &str, outcome: Outcome) -> Operation {
        Operation {
            number,
            process: 1,
            node: "n1".to_owned(),
            key: key.to_owned(),
            action: Action::Write { expected: None },
            invoked: Duration::ZERO,
            completed: Duration::ZERO,
            outcome,
            tries: 1,
        }
    }

    #[track_caller]
    fn check(rows: &[(u64, &str)], expected: &[&str]) {
        check_with_threshold(HISTORY_FULL_THRESHOLD, rows, expected);
    }

    #[track_caller]
    fn check_with_threshold(full_threshold: usize, rows: &[(u64, &str)], expected: &[&str]) {
        let operations = [
            write(1, "mark-1", Outcome::Written { revision: 10 }),
            write(2, "register-0", Outcome::Written { revision: 11 }),
            write(3, "mark-3", Outcome::Unknown(String::new())),
            write(4, "mark-4", Outcome::Failed("refused".to_owned())),
        ];
        let rows: Vec<HistoryRow> = rows
            .iter()
            .map(|(revision, name)| (*revision, (*name).to_owned()))
            .collect();
        let violations = check_history(&operations, "n1", &rows, full_threshold);
        let found: Vec<_> = violations.iter().map(|violation| violation.invariant).collect();
        assert_eq!(found, expected, "{violations:?}");
    }

    #[test]
    fn detects_lost_duplicate_and_rejected_writes() {
        check(&[(10, "mark-1"), (11, "register-0")], &[]);
        check(&[(10, "mark-1"), (11, "register-0"), (12, "mark-3")], &[]);
        check(&[(9, "register-7"), (11, "register-0")], &["acknowledged"]);
        check(&[(10, "mark-1"), (11, "register-1")], &["acknowledged"]);
        check(
            &[(10, "mark-1"), (11, "register-0"), (12, "mark-3"), (13, "mark-3")],
            &["applied-once"],
        );
        check(
            &[(10, "mark-1"), (11, "register-0"), (12, "mark-4")],
            &["no-false-failure"],
        );
    }

    #[test]
    fn only_full_history_may_drop_oldest_changes() {
        check_with_threshold(1, &[(11, "register-0")], &[]);
        check(&[(11, "register-0")], &["acknowledged"]);
    }
}
