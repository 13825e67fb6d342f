//! Formats command output as human-readable tables or as exact JSON or YAML.

pub mod describe;
pub mod diff;

use std::io::Write;

use argosy_model::clock::UnixMillis;
pub use argosy_util::text::sanitize;
use clap::ValueEnum;
use serde_json::Value;

use crate::error::CliError;
use crate::limits::MIN_COLUMN_WIDTH;

/// Output format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Human-readable text.
    #[default]
    Table,
    /// A JSON value.
    Json,
    /// A YAML document.
    Yaml,
}

impl Format {
    /// Returns `default` instead of the table format, for output that has no table.
    pub fn or(self, default: Self) -> Self {
        if self == Self::Table { default } else { self }
    }
}

/// A table column for rows of the type `T`: its title, and the value of its cells.
pub type ColumnOf<T> = (&'static str, fn(&T) -> Value);

/// Like [`print_rows`], for rows of any type.
pub fn print_table<T>(format: Format, columns: &[ColumnOf<T>], rows: &[T], document: &Value) -> Result<(), CliError> {
    let paths: Vec<_> = columns.iter().map(|(title, _)| (*title, *title)).collect();
    let cells = |row| Value::from_iter(columns.iter().map(|(title, cell)| (*title, cell(row))));
    print_rows(format, &paths, &Vec::from_iter(rows.iter().map(cells)), document)
}

/// A table column: its title and the dotted path of its value in a row, such as `spec.home.storage`.
pub type Column = (&'static str, &'static str);

/// Prints `rows` as a table, or `document` as JSON or YAML.
pub fn print_rows(format: Format, columns: &[(&str, &str)], rows: &[Value], document: &Value) -> Result<(), CliError> {
    match format {
        Format::Table => emit(&render_table(columns, rows, terminal_width())),
        Format::Json | Format::Yaml => print_value(format, document),
    }
}

/// Prints one value. The table format has one line per field.
pub fn print_value(format: Format, value: &Value) -> Result<(), CliError> {
    emit(&render(format, value)?)
}

/// Returns the separator to print before each value when a command prints several values.
pub fn document_separator(format: Format) -> &'static str {
    match format {
        Format::Yaml => "---\n",
        Format::Table | Format::Json => "",
    }
}

/// Renders one value as text.
pub fn render(format: Format, value: &Value) -> Result<String, CliError> {
    match format {
        Format::Table => Ok(describe::render(value)),
        Format::Json => serde_json::to_string_pretty(value)
            .map(|text| argosy_util::text::replace_hidden(&text, escape_in_json) + "\n")
            .map_err(|error| CliError::failed("failed to serialize the output as JSON").with_source(error)),
        Format::Yaml => Ok(argosy_api::yaml::to_string(value)),
    }
}

/// Escapes a character of serialized JSON, in which a line feed can only be a part of the layout.
fn escape_in_json(character: char) -> String {
    if character == '\n' {
        return character.to_string();
    }
    let mut buffer = [0; 2];
    let units = character.encode_utf16(&mut buffer);
    String::from_iter(units.iter().map(|unit| format!("\\u{unit:04x}")))
}

/// Prints `message` in the table format, or `document` as JSON or YAML.
pub fn print_message(format: Format, message: &str, document: &Value) -> Result<(), CliError> {
    match format {
        Format::Table => emit(&format!("{}\n", sanitize(message))),
        Format::Json | Format::Yaml => print_value(format, document),
    }
}

/// Writes text to standard output. A broken pipe, as with `| head`, is not an error.
pub fn emit(text: &str) -> Result<(), CliError> {
    try_emit(text).map(|_| ())
}

/// Like [`emit`], and returns false if the pipe is broken.
pub fn try_emit(text: &str) -> Result<bool, CliError> {
    if cfg!(test) {
        // The test harness captures only the output of the print macros.
        print!("{text}");
        return Ok(true);
    }
    let mut out = std::io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            Err(CliError::failed("failed to write to standard output").with_source(error))
        }
        result => Ok(result.is_ok()),
    }
}

/// Returns the terminal width in characters, or `None` if standard output is not a terminal or its width is unknown.
pub fn terminal_width() -> Option<usize> {
    terminal_size::terminal_size_of(std::io::stdout()).map(|(width, _)| usize::from(width.0))
}

fn render_table(columns: &[(&str, &str)], rows: &[Value], max_width: Option<usize>) -> String {
    let cells: Vec<Vec<String>> = rows
        .iter()
        .map(|row| {
            columns
                .iter()
                .map(|column| format_cell(value_at(row, column.1)))
                .collect()
        })
        .collect();
    let width = |index: usize| {
        let longest = cells.iter().map(|row| row[index].chars().count()).max().unwrap_or(0);
        longest.max(columns[index].0.len())
    };

    let mut widths: Vec<_> = (0..columns.len()).map(width).collect();
    shrink_columns(&mut widths, max_width);

    let line = |cells: &[String]| {
        let padded = cells
            .iter()
            .zip(&widths)
            .map(|(cell, width)| format!("{:<width$}", truncate(cell, *width)));
        let line = padded.collect::<Vec<_>>().join("  ");
        format!("{}\n", line.trim_end())
    };

    let titles: Vec<_> = columns.iter().map(|column| column.0.to_owned()).collect();
    cells.iter().fold(line(&titles), |text, row| text + &line(row))
}

/// Shrinks the widest columns until a line fits into `max_width` or no column can shrink further.
fn shrink_columns(widths: &mut [usize], max_width: Option<usize>) {
    let Some(max_width) = max_width else { return };
    loop {
        let total = widths.iter().sum::<usize>() + 2 * widths.len().saturating_sub(1);
        match widths.iter_mut().max() {
            Some(widest) if total > max_width && *widest > MIN_COLUMN_WIDTH => *widest -= 1,
            _ => return,
        }
    }
}

/// Truncates `text` to `width` characters, marking the truncation with `…`.
fn truncate(text: &str, width: usize) -> String {
    if text.chars().count() <= width {
        return text.to_owned();
    }
    let prefix: String = text.chars().take(width.saturating_sub(1)).collect();
    format!("{prefix}…")
}

fn value_at<'a>(row: &'a Value, path: &str) -> &'a Value {
    path.split('.').fold(row, |value, part| &value[part])
}

fn format_cell(value: &Value) -> String {
    match value {
        value if describe::is_empty(value) => "-".to_owned(),
        Value::Array(values) if values.iter().all(Value::is_object) => values.len().to_string(),
        Value::Array(values) => values.iter().map(format_cell).collect::<Vec<_>>().join(","),
        other => describe::inline(other),
    }
}

/// Formats a scalar value on one line.
pub fn format_scalar(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::Bool(true) => "yes".to_owned(),
        Value::Bool(false) => "no".to_owned(),
        Value::String(text) => format_timestamp(text).unwrap_or_else(|| one_line(text)),
        other => other.to_string(),
    }
}

/// Formats an RFC 3339 timestamp in UTC, to the second. Returns `None` if `text` is not a timestamp.
fn format_timestamp(text: &str) -> Option<String> {
    let looks_like_timestamp = text.len() >= 20 && text.as_bytes()[4] == b'-' && text.as_bytes()[10] == b'T';
    let utc = looks_like_timestamp
        .then(|| UnixMillis::from_rfc3339(text).ok())
        .flatten()?
        .to_rfc3339();
    let (day, time) = utc.split_once('T')?;
    Some(format!("{day} {} UTC", time.get(..8)?))
}

/// Formats a time in UTC, to the second.
pub fn format_time(time: UnixMillis) -> String {
    format_scalar(&time.to_rfc3339().into())
}

/// Returns `text` without line breaks and characters that could affect the terminal.
pub fn one_line(text: &str) -> String {
    sanitize(text).replace('\n', " ")
}

/// Prints a warning to standard error.
pub fn warn(text: impl AsRef<str>) {
    eprintln!("warning: {}", one_line(text.as_ref()));
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const COLUMNS: [Column; 4] = [
        ("NAME", "name"),
        ("ENABLED", "spec.enabled"),
        ("KEYS", "spec.keys"),
        ("SOURCES", "spec.sources"),
    ];

    #[test]
    fn json_escapes_hidden_characters() {
        let value = json!(["a\u{9b}\u{202e}\u{e0041}\n"]);
        let text = render(Format::Json, &value).unwrap();
        assert!(text.is_ascii(), "{text}");
        assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), value);
    }

    #[test]
    fn table_is_aligned_and_sanitized() {
        let rows = [
            json!({ "name": "alice", "spec": { "enabled": true, "keys": [{}, {}], "sources": ["10.0.0.0/8"] } }),
            json!({ "name": "b\u{1b}[2J", "spec": { "enabled": false, "keys": [] } }),
        ];
        assert_eq!(
            render_table(&COLUMNS, &rows, None),
            "NAME   ENABLED  KEYS  SOURCES\nalice  yes      2     10.0.0.0/8\nb\u{FFFD}[2J  no       -     -\n"
        );
    }

    #[test]
    fn truncates_widest_columns_to_terminal_width() {
        let rows =
            [json!({ "name": "alice", "spec": { "enabled": true, "sources": ["192.0.2.0/24", "2001:db8::/32"] } })];
        assert_eq!(
            render_table(&COLUMNS, &rows, Some(40)),
            "NAME   ENABLED  KEYS  SOURCES\nalice  yes      -     192.0.2.0/24,2001…\n"
        );
        assert!(render_table(&COLUMNS, &rows, None).contains("2001:db8::/32"));
        // Columns keep their minimum width even if the terminal is too narrow.
        assert!(render_table(&COLUMNS, &rows, Some(1)).contains("192.0.2…"));
    }

    #[test]
    fn formats_timestamps_in_utc() {
        for (text, expected) in [
            ("2027-01-31T12:00:05.123Z", "2027-01-31 12:00:05 UTC"),
            ("2027-01-31T12:00:00+02:00", "2027-01-31 10:00:00 UTC"),
            ("2027-01-31", "2027-01-31"),
            ("a-name-with-T-in-it-and-more", "a-name-with-T-in-it-and-more"),
            ("überlang-überlang-überlang", "überlang-überlang-überlang"),
        ] {
            assert_eq!(format_cell(&json!(text)), expected);
        }
    }

    #[test]
    fn consecutive_values_parse_as_separate_documents() {
        let values = [json!({ "revision": 1 }), json!({ "revision": 2 })];
        let render_all = |format| {
            let render_one = |value| document_separator(format).to_owned() + &render(format, value).unwrap();
            values.iter().map(render_one).collect::<String>()
        };
        let yaml = render_all(Format::Yaml);
        assert_eq!(crate::catalog::yaml::parse(&yaml).unwrap(), values);
        let json = render_all(Format::Json);
        let parsed = serde_json::Deserializer::from_str(&json).into_iter::<Value>();
        assert_eq!(parsed.map(Result::unwrap).collect::<Vec<_>>(), values);
    }
}
