//! Writes YAML that YAML 1.1 readers (PyYAML, Ansible) and YAML 1.2 readers parse into the same value.
//!
//! A writer that quotes by the rules of YAML 1.2 only would let a YAML 1.1 reader turn `off` into a boolean and `18:00` into
//! a number.

use argosy_util::text::is_hidden;
use serde_json::Value;

/// Plain scalars that YAML 1.1 reads as a boolean or null, compared without regard to case.
const KEYWORDS: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];

/// Returns `value` as one YAML document in block style.
pub fn to_string(value: &Value) -> String {
    let mut out = String::new();
    write(value, 0, &mut out);
    out
}

/// Appends `value` and a line break. The first line continues the current one; further lines start at `indent`.
fn write(value: &Value, indent: usize, out: &mut String) {
    let margin = |index: usize| " ".repeat(if index == 0 { 0 } else { indent });
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            for (index, (key, value)) in fields.iter().enumerate() {
                *out += &format!("{}{}:", margin(index), inline(key));
                let (is_block, indent) = match value {
                    Value::Object(fields) => (!fields.is_empty(), indent + 2),
                    Value::Array(items) => (!items.is_empty(), indent),
                    _ => (false, indent + 2),
                };
                if is_block {
                    *out += &format!("\n{:indent$}", "");
                } else {
                    out.push(' ')
                }
                write(value, indent, out);
            }
        }
        Value::Array(items) if !items.is_empty() => {
            for (index, item) in items.iter().enumerate() {
                *out += &format!("{}- ", margin(index));
                write(item, indent + 2, out);
            }
        }
        Value::String(text) if indent > 0 && fits_literal_block(text) => {
            *out += if text.ends_with('\n') { "|\n" } else { "|-\n" };
            for line in text.lines() {
                let indent = if line.is_empty() { 0 } else { indent };
                *out += &format!("{:indent$}{line}\n", "");
            }
        }
        Value::String(text) => *out += &format!("{}\n", inline(text)),
        other => *out += &format!("{other}\n"),
    }
}

fn needs_escape(character: char) -> bool {
    is_hidden(character) || matches!(character, '\u{fffe}' | '\u{ffff}')
}

fn fits_literal_block(text: &str) -> bool {
    let is_clean = |line: &str| !line.ends_with(' ') && !line.contains(needs_escape);
    text.contains('\n') && !text.starts_with([' ', '\n']) && !text.ends_with("\n\n") && text.split('\n').all(is_clean)
}

/// Returns a string on one line, quoted unless every reader takes it as a string.
fn inline(text: &str) -> String {
    if text.contains(needs_escape) {
        let escape = |character: char| match character {
            '\n' => "\\n".to_owned(),
            '"' | '\\' => format!("\\{character}"),
            '\u{10000}'.. if needs_escape(character) => format!("\\U{:08x}", u32::from(character)),
            _ if needs_escape(character) => format!("\\u{:04x}", u32::from(character)),
            _ => character.to_string(),
        };
        return format!("\"{}\"", text.chars().map(escape).collect::<String>());
    }

    let lower = text.to_ascii_lowercase();
    // A superset of the integers, floats, sexagesimal numbers and timestamps that start with a digit.
    let is_numeric = lower.starts_with(|first: char| first.is_ascii_digit())
        && (lower
            .chars()
            .all(|character| "0123456789_.,:+- etz".contains(character))
            || (lower.len() > 2 && ["0x", "0o", "0b"].iter().any(|radix| lower.starts_with(radix))));
    let is_plain = text.starts_with(|first: char| first.is_alphanumeric() || first == '/')
        && !text.ends_with([' ', ':'])
        && !text.contains(": ")
        && !text.contains(" #")
        && !KEYWORDS.contains(&lower.as_str())
        && !is_numeric;
    if is_plain {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', "''"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn strings_that_yaml_1_1_reads_as_another_type_are_quoted() {
        let ambiguous = "off|On|YES|no|y|N|~|null||08:00|18:00:30.5|1_000|0o7|012|0x1F|0b11|1.2|1e3|-1|+1|.5|.inf|.NaN|\
                         2027-01-31|2027-01-31T12:00:00.000Z|2027-01-31 12:00:00 +1|=|<<";
        for text in ambiguous.split('|') {
            assert_eq!(to_string(&json!({ text: [text] })), format!("'{text}':\n- '{text}'\n"));
        }
        for text in [
            "alice",
            "/in box",
            "15m",
            "7d",
            "0B",
            "1GiB",
            "10.0.0.0/8",
            "SHA256:a+b=",
        ] {
            assert_eq!(to_string(&json!({ text: text })), format!("{text}: {text}\n"));
        }
    }

    #[test]
    fn multi_line_strings_are_literal_blocks() {
        let value = json!({ "objects": [{ "name": "a", "spec": { "pem": "x\ny\n" } }] });
        assert_eq!(
            to_string(&value),
            "objects:\n- name: a\n  spec:\n    pem: |\n      x\n      y\n"
        );
    }
}
