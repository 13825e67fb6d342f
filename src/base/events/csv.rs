//! Events as CSV (RFC 4180), one line each. The caller ends each line with CRLF.

use serde_json::{Map, Value};

/// The fields that have a column. A last column, `details`, has the others as JSON.
const COLUMNS: &str = "time,id,node,event,severity,outcome,reason_code,reason,account,actor,peer,protocol,service,\
    session,path,target,storage,storage_path,size,bytes,sha256";
/// The fields that mean something only in the original record.
const OMITTED: [&str; 3] = ["number", "prev_hash", "hash"];

/// Returns the names of the columns.
pub fn header() -> String {
    format!("{COLUMNS},details")
}

/// Formats a row that is no data, but a statement about the rows under `header`.
pub fn statement_row(header: &str, text: &str) -> String {
    cell(&format!("# {text}")) + &",".repeat(header.matches(',').count())
}

/// Formats an event. Control characters become U+FFFD, and a spreadsheet evaluates no cell as a formula.
pub fn row(mut event: Map<String, Value>) -> String {
    event.retain(|name, value| !value.is_null() && !OMITTED.contains(&name.as_str()));
    let mut values: Vec<_> = COLUMNS.split(',').map(|name| event.remove(name)).collect();
    values.push(Some(event.into()));
    let cells = values.into_iter().map(|value| match value {
        None => String::new(),
        Some(Value::String(text)) => cell(&text),
        Some(other) => cell(&other.to_string()),
    });
    cells.collect::<Vec<_>>().join(",")
}

/// Quotes one cell, with the same protections.
pub fn cell(text: &str) -> String {
    let text = text.replace(char::is_control, "\u{fffd}").replace('"', "\"\"");
    let is_formula = text.trim_start().starts_with(['=', '+', '-', '@']);
    format!("\"{}{text}\"", if is_formula { "'" } else { "" })
}
