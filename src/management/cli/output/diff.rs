//! Renders object changes as human-readable, field-by-field diffs. The server computes the differences.

use std::collections::BTreeSet;

use argosy_api::changes::{AccessReview, Action, FieldDiff, ObjectDiff, Plan, Planned};
use argosy_api::findings::{Finding, FindingCode, Severity};
use argosy_api::review::readable;
use argosy_util::text::visible;
use serde_json::Value;

use crate::output;

/// Renders the change of one object as a heading followed by one line per field.
pub fn render_change(change: &ObjectDiff) -> String {
    let mut rows: Vec<(String, String)> = Vec::new();
    for FieldDiff { field, before, after } in &change.fields {
        let path = field.strip_prefix("spec.").unwrap_or(field);
        let [before, after] = [before, after].map(|value| readable(&change.kind, path, value));
        let count = rows.len();
        diff_value(path, &before, &after, &mut rows);
        if rows.len() == count {
            rows.push((path.to_owned(), format!("{before} -> {after}")));
        }
    }

    let state = match change.action {
        Action::Create => "(set)",
        Action::Delete => "(removed)",
        _ => "(changed)",
    };
    for secret in &change.secrets_changed {
        rows.push((secret.clone(), state.to_owned()));
    }

    let width = rows.iter().map(|(field, _)| field.chars().count()).max().unwrap_or(0);
    let verb = match change.action {
        Action::Create => "created",
        Action::Update => "updated",
        Action::Delete => "deleted",
        Action::Unchanged => "unchanged",
        Action::Unknown => "changed",
    };

    let mut text = format!("{} `{}` {verb}\n", change.kind, change.name);
    let mut previous_field = "";
    for (field, description) in &rows {
        let label = if field == previous_field { "" } else { field.as_str() };
        text += &visible(format!("    {label:<width$}  {description}"));
        text.push('\n');
        previous_field = field;
    }

    output::sanitize(&text)
}

/// Renders one line for each finding. `!` marks what breaks.
pub fn render_findings<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> String {
    let mut text = String::new();
    for finding in findings {
        let mark = match finding.severity {
            Severity::Irreversible => "! Irreversible:",
            Severity::Breaking => "!",
            Severity::Warning | Severity::Unknown => "warning:",
            Severity::Notice => "*",
        };
        text += &format!("{mark} {}\n", visible(&finding.text));
    }
    text
}

/// Renders the findings that precede the changes of `plan`, with an empty line after them. [`render_access`] has the others.
pub fn render_summary(plan: &Plan) -> String {
    let text = render_findings(
        plan.findings
            .iter()
            .filter(|found| found.code != FindingCode::WiderAccess),
    );
    if text.is_empty() { text } else { text + "\n" }
}

/// Renders the findings and changes in a plan, followed by the number of unchanged objects.
pub fn render_plan(planned: &Planned) -> String {
    let changes = planned.plan.iter().flat_map(|plan| &plan.changes);
    let (unchanged, changed): (Vec<_>, Vec<_>) = changes.partition(|change| change.action == Action::Unchanged);
    let mut text: String = changed.into_iter().map(render_change).collect();
    match (text.is_empty(), unchanged.len()) {
        (true, _) => text.push_str("No changes.\n"),
        (false, 0) => {}
        (false, unchanged) => text.push_str(&format!("{unchanged} unchanged.\n")),
    }
    if let Some(plan) = &planned.plan {
        text.insert_str(0, &render_summary(plan));
        text += &render_access(&plan.access);
    }
    text.extend(
        planned
            .needs_approval
            .then_some("\nThe change needs the approval of another administrator.\n"),
    );
    text
}

/// Renders the effect of a change on access. `+` marks what is gained.
pub fn render_access(review: &AccessReview) -> String {
    if review.changes.is_empty() {
        return String::new();
    }

    let mut lines = vec![String::new(), review.headline()];
    for change in &review.changes {
        lines.push(format!("  {}", change.subject()));
        lines.extend(change.effects.iter().map(|effect| {
            format!(
                "    {} {}",
                if effect.widens || effect.initial { '+' } else { '-' },
                effect.text
            )
        }));
        lines.extend(
            change
                .folders
                .iter()
                .map(|row| format!("    {}: {} -> {}", row.folder, row.before, row.after)),
        );
        if !change.further_users().is_empty() {
            lines.push(format!("    the others: {}", change.further_users().join(", ")));
        }
    }

    lines.iter().map(|line| visible(line) + "\n").collect()
}

fn diff_value(field: &str, before: &Value, after: &Value, rows: &mut Vec<(String, String)>) {
    if before == after {
        return;
    }
    let empty = serde_json::Map::new();
    let lines = match (before, after) {
        (Value::Object(old), Value::Object(new)) => return diff_object(field, old, new, rows),
        // List the fields of a new object individually.
        (Value::Null, Value::Object(new)) if !output::describe::is_empty(after) => {
            return diff_object(field, &empty, new, rows);
        }
        (Value::Array(old), Value::Array(new)) => diff_list(old, new),
        (Value::Null, Value::Array(new)) => diff_list(&[], new),
        (Value::Array(old), Value::Null) => diff_list(old, &[]),
        (Value::String(_) | Value::Null, Value::String(_) | Value::Null) if has_lines(before) || has_lines(after) => {
            diff_text(before, after)
        }
        (old, new) if format_value(old) == format_value(new) => vec![format!("{old} -> {new}")],
        (old, new) if is_blank(old) => vec![format_value(new)],
        (old, new) => vec![format!("{} -> {}", format_value(old), format_value(new))],
    };
    rows.extend(lines.into_iter().map(|line| (field.to_owned(), line)));
}

type Object = serde_json::Map<String, Value>;

fn diff_object(field: &str, old: &Object, new: &Object, rows: &mut Vec<(String, String)>) {
    let names: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    for name in names {
        let path = match field {
            "" => name.clone(),
            field => format!("{field}.{name}"),
        };
        let value_in = |object: &Object| object.get(name).cloned().unwrap_or_default();
        diff_value(&path, &value_in(old), &value_in(new), rows);
    }
}

/// Returns the removed and added items of a list, and both lists in full unless the new order follows from those.
fn diff_list(old: &[Value], new: &[Value]) -> Vec<String> {
    let removed = old.iter().filter(|value| !new.contains(value));
    let kept = old.iter().filter(|value| new.contains(value));
    let added = Vec::from_iter(new.iter().filter(|value| !old.contains(value)));
    let mut lines = Vec::from_iter(removed.map(|value| format!("- {}", format_value(value))));
    lines.extend(added.iter().map(|value| format!("+ {}", format_value(value))));
    if !kept.chain(added).eq(new) {
        let format_list = |values: &[Value]| values.iter().map(format_value).collect::<Vec<_>>().join(", ");
        lines.push(format!("{} -> {}", format_list(old), format_list(new)));
    }
    lines
}

fn has_lines(value: &Value) -> bool {
    value.as_str().is_some_and(|text| text.contains('\n'))
}

/// Returns every line of two texts, and marks those between their common start and end.
fn diff_text(before: &Value, after: &Value) -> Vec<String> {
    let [old, new] =
        [before, after].map(|text| Vec::from_iter(text.as_str().into_iter().flat_map(|text| text.split('\n'))));
    let start = old.iter().zip(&new).take_while(|(old, new)| old == new).count();
    let backwards = old[start..].iter().rev().zip(new[start..].iter().rev());
    let end = backwards.take_while(|(old, new)| old == new).count();
    let mut lines = Vec::new();
    for (mark, part) in [
        (' ', &old[..start]),
        ('-', &old[start..old.len() - end]),
        ('+', &new[start..new.len() - end]),
        (' ', &new[new.len() - end..]),
    ] {
        lines.extend(part.iter().map(|line| format!("{mark} {line}")));
    }
    lines
}

fn is_blank(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(values) => values.is_empty(),
        Value::String(text) => text.is_empty(),
        _ => false,
    }
}

fn format_value(value: &Value) -> String {
    match value {
        Value::Array(items) if items.is_empty() => "-".to_owned(),
        value => output::describe::inline(&unambiguous(value)),
    }
}

/// Replaces what the one-line form would leave out, or what could be taken for its punctuation, with its JSON.
fn unambiguous(value: &Value) -> Value {
    match value {
        Value::String(text) => {
            let has_punctuation = text.contains([',', '(', ')', '"']) || text.contains("->");
            if has_punctuation || matches!(text.as_str(), "" | "-") || text.trim().len() != text.len() {
                visible(value).into()
            } else {
                visible(text).into()
            }
        }
        Value::Array(items) => items.iter().map(unambiguous).collect(),
        Value::Object(_) if output::describe::is_empty(value) => visible(value).into(),
        Value::Object(fields) => Value::Object(
            fields
                .iter()
                .map(|(name, value)| (visible(name), unambiguous(value)))
                .collect(),
        ),
        _ => value.clone(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn renders_field_changes_without_secret_values() {
        let change = json!({
            "kind": "account", "name": "alice", "action": "update",
            "fields": [
                { "field": "spec.enabled", "before": true, "after": false },
                { "field": "spec.groups", "before": ["a", "b"], "after": ["b", "c"] },
                { "field": "spec.home", "before": null, "after": { "storage": "s", "folder": "/y" } },
                { "field": "spec.keys", "before": [{ "key": 1 }], "after": [] },
                { "field": "spec.expires_at", "before": null, "after": "2027-01-31T12:00:00.000Z" },
                { "field": "spec.sources", "before": [1, 2], "after": [2, 1] },
            ],
            "secrets_changed": ["password"],
        });
        assert_eq!(
            render_change(&serde_json::from_value(change).unwrap()),
            "account `alice` updated\n    \
             enabled       yes -> no\n    \
             groups        - a\n                  \
             + c\n    \
             home.folder   /y\n    \
             home.storage  s\n    \
             keys          - key=1\n    \
             expires_at    2027-01-31 12:00:00 UTC\n    \
             sources       1, 2 -> 2, 1\n    \
             password      (changed)\n"
        );
    }

    #[test]
    fn plan_lists_changes_and_counts_unchanged_objects() {
        let created = json!({ "kind": "group", "name": "g", "action": "create" });
        let deleted = json!({ "kind": "group", "name": "x", "action": "delete" });
        let unchanged = json!({ "kind": "group", "name": "s", "action": "unchanged" });
        let render = |changes: Value| {
            render_plan(&serde_json::from_value(json!({ "plan": { "changes": changes, "counts": {} } })).unwrap())
        };
        assert_eq!(
            render(json!([created, deleted, unchanged])),
            "group `g` created\ngroup `x` deleted\n1 unchanged.\n"
        );
        assert_eq!(render(json!([unchanged])), "No changes.\n");
    }

    #[test]
    fn plan_starts_with_its_findings() {
        let created = json!({ "kind": "account", "name": "a", "action": "create", "secrets_changed": ["password"] });
        let findings = json!([{ "code": "work-stops", "severity": "breaking", "text": "It stops." }]);
        let plan = json!({ "findings": findings, "changes": [created], "counts": {} });
        let text = render_plan(&serde_json::from_value(json!({ "plan": plan })).unwrap());
        assert_eq!(text, "! It stops.\n\naccount `a` created\n    password  (set)\n");
    }

    #[test]
    fn no_value_hides_a_difference() {
        for (before, after, expected) in [
            (json!("# a b"), json!("# a\nb"), "+ b\n"),
            (json!("a\nb\nc"), json!("a\nx\rb\nc"), "+ x⟨U+000D⟩b\n"),
            (json!("a"), json!("a\u{202e}\u{1b}"), "a -> a⟨U+202E⟩⟨U+001B⟩"),
            (json!("a"), json!("a "), r#"a -> "a ""#),
            (json!(["a", "b"]), json!(["b", "a", "c"]), "a, b -> b, a, c"),
            (json!(["a"]), json!(["a", "a", "c"]), "a -> a, a, c"),
            (json!("any"), json!(["a, b"]), r#"any -> "a, b""#),
            (json!(null), json!({}), "{}"),
            (json!(null), json!([]), "null -> []"),
            (json!([]), json!([{ "a": "" }]), r#"+ {"a":""}"#),
        ] {
            let fields = json!([{ "field": "spec.x", "before": before, "after": after }]);
            let change = json!({ "kind": "group", "name": "g", "action": "update", "fields": fields });
            let text = render_change(&serde_json::from_value(change).unwrap());
            assert!(text.contains(expected), "{text}");
        }
    }
}
