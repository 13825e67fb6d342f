//! Prints events as they arrive. Clients choose the names in them, so every format escapes its values.

use std::fmt::Write;

use argosy_events::summary::{address, details, plain, user};
use argosy_events::{Fields, csv};
use argosy_util::text::replace_hidden;
use serde_json::Value;

use crate::error::CliError;
use crate::output::{self, Format};

/// The title and initial width of each column of the table, except for the last one.
const TABLE_COLUMNS: [(&str, usize); 6] = [
    ("TIME", 23),
    ("NODE", 6),
    ("EVENT", 15),
    ("OUTCOME", 7),
    ("USER", 8),
    ("ADDRESS", 12),
];
/// Width beyond which a value does not widen its column, in characters.
const MAX_COLUMN_WIDTH: usize = 40;

/// Writes events to standard output in one format.
pub struct Printer {
    format: Format,
    is_csv: bool,
    pub has_header: bool,
    /// Columns grow when a later event needs more space.
    widths: [usize; TABLE_COLUMNS.len()],
}

impl Printer {
    pub fn new(format: Format, is_csv: bool) -> Result<Self, CliError> {
        if is_csv && format != Format::Table {
            return Err(CliError::usage("--csv and --output cannot be used together"));
        }
        Ok(Self {
            format,
            is_csv,
            has_header: false,
            widths: TABLE_COLUMNS.map(|(_, width)| width),
        })
    }

    /// Prints `events`, and returns false if standard output has been closed.
    pub fn print(&mut self, events: &[Value]) -> Result<bool, CliError> {
        output::try_emit(&self.render(events)?)
    }

    fn render(&mut self, events: &[Value]) -> Result<String, CliError> {
        let needs_header = !std::mem::replace(&mut self.has_header, true);
        Ok(match self.format {
            Format::Json => events.iter().map(|event| escape_json(event) + "\n").collect(),
            Format::Yaml => {
                let render = |event: &Value| output::render(Format::Yaml, event).map(|text| format!("---\n{text}"));
                events.iter().map(render).collect::<Result<String, _>>()?
            }
            Format::Table if self.is_csv => {
                let header = needs_header.then(|| csv::header() + "\r\n");
                header.into_iter().chain(events.iter().map(csv_row)).collect()
            }
            Format::Table => {
                let header = (TABLE_COLUMNS.map(|(title, _)| title.to_owned()), "DETAILS".to_owned());
                let rows = events.iter().map(|event| (table_cells(event), details(event)));
                self.render_table(needs_header.then_some(header).into_iter().chain(rows).collect())
            }
        })
    }

    fn render_table(&mut self, rows: Vec<([String; TABLE_COLUMNS.len()], String)>) -> String {
        for (cells, _) in &rows {
            for (width, cell) in self.widths.iter_mut().zip(cells) {
                *width = cell.chars().count().clamp(*width, MAX_COLUMN_WIDTH);
            }
        }
        let mut text = String::new();
        for (cells, details) in rows {
            let mut line = String::new();
            for (cell, width) in cells.iter().zip(self.widths) {
                let _ = write!(line, "{cell:<width$}  ");
            }
            let _ = writeln!(text, "{}", (line + &details).trim_end());
        }
        text
    }
}

/// Serializes `value`, also escaping the characters that JSON allows and that a terminal would interpret.
fn escape_json(value: &Value) -> String {
    replace_hidden(&value.to_string(), |hidden| {
        let mut units = [0; 2];
        hidden
            .encode_utf16(&mut units)
            .iter()
            .map(|unit| format!("\\u{unit:04x}"))
            .collect()
    })
}

fn table_cells(event: &Value) -> [String; TABLE_COLUMNS.len()] {
    let cells = [
        output::format_scalar(&event[field!(Fields<'_>, time)]),
        plain(&event[field!(Fields<'_>, node)]),
        plain(&event[field!(Fields<'_>, event)]),
        plain(&event[field!(Fields<'_>, outcome)]),
        user(event),
        address(event),
    ];
    cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell })
}

fn csv_row(event: &Value) -> String {
    output::sanitize(&csv::row(event.as_object().cloned().unwrap_or_default())) + "\r\n"
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn render(format: Format, is_csv: bool, event: &Value) -> String {
        Printer::new(format, is_csv)
            .unwrap()
            .render(std::slice::from_ref(event))
            .unwrap()
    }

    #[test]
    fn table_summarizes_events_under_one_header() {
        let time = "2027-01-31T13:00:00.000+01:00";
        let events = [
            json!({ "time": time, "node": "n1", "event": "renamed", "outcome": "denied", "account": "alice",
                "peer": "[2001:db8::1]:5", "path": "/a", "target": "/b", "bytes": 0, "reason": "no" }),
            json!({ "time": time, "node": "n1", "event": "node-started", "outcome": "success", "version": "1" }),
        ];
        let mut printer = Printer::new(Format::Table, false).unwrap();
        assert_eq!(
            printer.render(&events[..1]).unwrap() + &printer.render(&events[1..]).unwrap(),
            "TIME                     NODE    EVENT            OUTCOME  USER      ADDRESS       DETAILS\n\
             2027-01-31 12:00:00 UTC  n1      renamed          denied   alice     2001:db8::1   /a -> /b (no)\n\
             2027-01-31 12:00:00 UTC  n1      node-started     success  -         -             version=1\n"
        );
    }

    #[test]
    fn hostile_names_cannot_control_a_terminal_or_a_spreadsheet() {
        let name = " =cmd|\"a\",\r\n\u{1b}[2J\u{9b}\u{7f}\u{202e}";
        let event = json!({ "account": name, "path": name, "reason": "@x", "other": name });
        for (format, is_csv, lines) in [
            (Format::Table, false, 2),
            (Format::Table, true, 2),
            (Format::Json, false, 1),
        ] {
            let text = render(format, is_csv, &event).replace("\r\n", "\n");
            assert_eq!((output::sanitize(&text), text.lines().count()), (text.clone(), lines));
        }
        let yaml = render(Format::Yaml, false, &event);
        assert_eq!(output::sanitize(&yaml), yaml);
        let json = render(Format::Json, false, &event);
        assert_eq!(serde_json::from_str::<Value>(&json).unwrap(), event);
        let csv = render(Format::Table, true, &event);
        assert!(csv.contains(r#","'@x","' =cmd|""a"",���[2J���","#), "{csv}");
    }
}
