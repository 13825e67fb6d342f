//! Renders a JSON object for reading: aligned labels, then a section for each nested object and a table for each list
//! of objects. Empty fields are omitted.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{format_scalar, render_table, sanitize};

/// Fields that come first, in this order. The others follow alphabetically.
#[rustfmt::skip]
const FIRST: &[&str] = &[
    "name", "description", "email", "node", "type", "enabled", "state", "address", "port", "root", "in", "path", "glob",
    "regex", "storage", "folder", "days", "from", "to", "subject", "names", "issuer", "algorithm", "fingerprint",
    "not_before", "not_after", "days_left", "this_update", "min_version", "max_version", "nodes", "mounts", "grants",
];
/// Fields that come last, in this order.
const LAST: &[&str] = &["last_change", "revision"];
/// Words that are not written in lowercase in a label.
const ACRONYMS: &[&str] = &[
    "ACME", "API", "AS2", "CA", "CRL", "CRLs", "CSR", "DSA", "EAB", "FTP", "HSTS", "HTTP", "IDs", "MACs", "SAN", "SSH",
    "TLS", "URL", "WebDAV",
];
const INDENT: &str = "  ";

/// Renders the fields of `object`.
pub fn render(object: &Value) -> String {
    render_section(object, "")
}

fn render_section(object: &Value, indent: &str) -> String {
    let inner = format!("{indent}{INDENT}");
    let mut lines = Vec::new();
    let mut sections = String::new();

    for name in field_names(std::slice::from_ref(object)) {
        let label = label(name);
        let value = &object[name];
        let body = match value {
            Value::Object(weights) if name == "weights" => {
                let weights = Vec::from_iter(weights.iter().map(|(node, weight)| format!("{node}={weight}")));
                lines.push((label, weights.join(", ")));
                continue;
            }
            Value::Object(_) => render_section(value, &inner),
            Value::Array(rows) if rows.iter().all(Value::is_object) => render_rows(rows, &inner),
            Value::String(text) if text.contains('\n') => {
                lines.push((label, text.trim_end().replace('\t', " ")));
                continue;
            }
            _ => {
                lines.push((label, inline(value)));
                continue;
            }
        };

        let gap = if indent.is_empty() { "\n" } else { "" };
        sections += &format!("{gap}{indent}{label}:\n{body}");
    }

    align(&lines, indent) + &sections
}

/// Renders `Label:  value` lines with aligned values. A value can have several lines.
pub fn align(lines: &[(impl AsRef<str>, String)], indent: &str) -> String {
    let widths = lines.iter().map(|(label, _)| label.as_ref().chars().count() + 3);
    let width = widths.max().unwrap_or(0);
    let mut text = String::new();
    for (label, value) in lines {
        let mut label = format!("{}:", label.as_ref());
        for line in value.lines() {
            text += &format!("{indent}{:<width$}{line}\n", std::mem::take(&mut label));
        }
    }
    sanitize(&text)
}

fn render_rows(rows: &[Value], indent: &str) -> String {
    let names = field_names(rows);
    let titles: Vec<_> = names.iter().map(|name| label(name).to_uppercase()).collect();
    let columns: Vec<_> = titles.iter().map(String::as_str).zip(names).collect();
    let table = render_table(&columns, rows, None);
    table.lines().map(|line| format!("{indent}{line}\n")).collect()
}

/// Returns the names of the fields that have a value in any of `objects`, in display order.
fn field_names(objects: &[Value]) -> Vec<&str> {
    let fields = objects.iter().filter_map(Value::as_object).flatten();
    let fields = fields.filter(|(_, value)| !is_empty(value));
    let mut names = Vec::from_iter(fields.map(|(name, _)| name.as_str()).collect::<BTreeSet<_>>());
    names.sort_by_key(|name| {
        let position = |list: &[&str]| list.iter().position(|listed| listed == name);
        (position(LAST), position(FIRST).unwrap_or(usize::MAX))
    });
    names
}

/// Converts a field name to a label: `require_tls_data` becomes `Require TLS data`.
fn label(name: &str) -> String {
    let words = name.split('_').map(|word| {
        let acronym = ACRONYMS.iter().find(|acronym| acronym.eq_ignore_ascii_case(word));
        acronym.map_or(word, |acronym| acronym)
    });
    let mut label = sanitize(&words.collect::<Vec<_>>().join(" "));
    if let Some(first) = label.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    label
}

/// Returns whether there is nothing to show: null, an empty string or list, or an object of such values.
pub fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_empty),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

/// Formats any value on one line: a list as `a, b` and an object as `path=/in allow=(read, list)`.
pub fn inline(value: &Value) -> String {
    match value {
        Value::Array(items) => items.iter().map(inline).collect::<Vec<_>>().join(", "),
        Value::Object(_) => {
            let names = field_names(std::slice::from_ref(value)).into_iter();
            let pairs = names.map(|name| match inline(&value[name]) {
                text if text.contains(' ') => format!("{}=({text})", sanitize(name)),
                text => format!("{}={text}", sanitize(name)),
            });
            pairs.collect::<Vec<_>>().join(" ")
        }
        scalar => format_scalar(scalar),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn labels_keep_the_case_of_acronyms() {
        assert_eq!(label("as2"), "AS2");
        assert_eq!(label("ca_certificates"), "CA certificates");
        assert_eq!(label("case_insensitive"), "Case insensitive");
    }

    #[test]
    fn renders_labels_sections_and_tables_without_empty_fields() {
        let object = json!({
            "name": "ftp", "revision": 7, "banner": "one\ntwo\u{1b}", "enabled": true, "groups": [], "address": null,
            "files_denied": ["*.exe", "/^a+$/"],
            "restrictions": { "hours": [], "max_upload_size": null },
            "tls": { "certificates": ["a", "b"], "cipher_suites": [] },
            "grants": [{ "allow": ["read", "list"], "deny": [], "path": "/" }, { "allow": [], "path": "/in" }],
        });
        let expected = "\
Name:          ftp
Enabled:       yes
Banner:        one
               two\u{FFFD}
Files denied:  *.exe, /^a+$/
Revision:      7

Grants:
  PATH  ALLOW
  /     read,list
  /in   -

TLS:
  Certificates:  a, b
";
        assert_eq!(render(&object), expected);
    }
}
