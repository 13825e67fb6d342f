//! Presents the differences that the API reports in plans and in the history.

use std::collections::BTreeSet;

use argosy_api::changes::{self, Action};
use argosy_api::review::readable;
use argosy_model::catalog::Operation;
use argosy_util::text::visible;

use crate::form::labels::{choice_label, field_label};
use crate::html::ValueExt;
use crate::prelude::*;

/// The effect of a change on one object.
#[derive(Template)]
#[template(path = "review/diff.html")]
pub struct ObjectDiff {
    action: Action,
    /// The changed fields.
    pub fields: Vec<FieldDiff>,
    kind: String,
    name: String,
}

/// One changed field. An empty text stands for no value.
pub struct FieldDiff {
    /// The dotted path within the spec.
    pub path: String,
    before: String,
    after: String,
}

impl FieldDiff {
    /// Shows both values as JSON, for a difference that their usual form would hide.
    fn exact(path: &str, before: &Value, after: &Value) -> Self {
        let [before, after] = [before, after].map(|side| if side.is_null() { String::new() } else { visible(side) });
        Self {
            path: path.to_owned(),
            before,
            after,
        }
    }

    fn label(&self, kind: &str) -> String {
        let parts = Vec::from_iter(self.path.split('.'));
        let label = |(end, part): (usize, &&str)| {
            part.parse::<usize>().map_or_else(
                |_| field_label(&format!("{kind}.{}", parts[..=end].join("."))),
                |index| (index + 1).to_string(),
            )
        };
        visible(Vec::from_iter(parts.iter().enumerate().map(label)).join(" › "))
    }
}

impl ObjectDiff {
    /// Says in a sentence what happens to the object.
    pub fn summary(&self) -> String {
        let object = format!("{} {}", crate::form::labels::noun(&self.kind), self.name);
        let names = self.fields.iter().filter_map(|field| field.path.split('.').next());
        let labels = BTreeSet::from_iter(names.map(|name| field_label(&format!("{}.{name}", self.kind))));
        match self.action {
            Action::Create => format!("Creates {object}."),
            Action::Delete => format!("Deletes {object}."),
            _ if labels.is_empty() => format!("Changes {object}."),
            _ => format!("Changes {object}: {}.", Vec::from_iter(labels).join(", ")),
        }
    }

    /// Reads one entry of a plan or revision.
    pub fn new(change: &changes::ObjectDiff) -> Self {
        let action = change.action;
        let mut fields = Vec::new();
        let shown = |path: &str, value: &Value| readable(&change.kind, path, value);

        for field in &change.fields {
            let path = field.field.strip_prefix("spec.").unwrap_or(&field.field);
            let count = fields.len();
            compare(
                path,
                &shown(path, &field.before),
                &shown(path, &field.after),
                &mut fields,
            );
            if fields.len() == count {
                fields.push(FieldDiff::exact(path, &field.before, &field.after));
            }
        }

        for path in change.secrets_changed.iter().cloned() {
            let flag = format!("{path}_set");
            fields.retain(|field| field.path != flag);
            let flag = format!("spec.{flag}");
            let state = change.fields.iter().find(|field| field.field == flag);
            let (before, after) = match (action, state.and_then(|field| field.after.as_bool())) {
                (Action::Delete, _) | (_, Some(false)) => ("(secret)", ""),
                (Action::Create, _) | (_, Some(true)) => ("", "(new secret)"),
                _ => ("", "(changed)"),
            };
            let before = before.to_owned();
            let after = after.to_owned();
            fields.push(FieldDiff { path, before, after });
        }

        Self {
            action,
            fields,
            kind: change.kind.to_string(),
            name: change.name.to_string(),
        }
    }
}

fn compare(path: &str, before: &Value, after: &Value, fields: &mut Vec<FieldDiff>) {
    let child = |name: &dyn std::fmt::Display| format!("{path}.{name}").trim_start_matches('.').to_owned();
    let sides = [before, after];
    if before == after {
        return;
    }

    let names: BTreeSet<_> = sides
        .iter()
        .filter_map(|side| side.as_object())
        .flat_map(|side| side.keys())
        .collect();
    if !names.is_empty() && !sides.iter().any(|side| side.is_string()) {
        let count = fields.len();
        for name in names {
            compare(&child(name), &before[name], &after[name], fields);
        }
        if fields.len() == count {
            fields.push(FieldDiff::exact(path, before, after));
        }
    } else if sides.iter().flat_map(|side| side.items("")).any(Value::is_object) {
        // An allow list can be `any` or `none` on one side.
        let [old, new] = sides.map(|side| if side.is_string() { side } else { &Value::Null });
        compare(path, old, new, fields);

        // The common end is left out, so that adding or removing an entry does not show the later ones as changed.
        let old = before.items("");
        let new = after.items("");
        let common = old
            .iter()
            .rev()
            .zip(new.iter().rev())
            .take_while(|(old, new)| old == new)
            .count();
        let old = &old[..old.len() - common];
        let new = &new[..new.len() - common];

        for index in 0..old.len().max(new.len()) {
            let [old, new] = [old, new].map(|items| items.get(index).unwrap_or(&Value::Null));
            compare(&child(&index), old, new, fields);
        }
    } else {
        let [before, after] = sides.map(|side| match side {
            Value::Object(fields) if fields.is_empty() && path.ends_with("after_download") => String::new(),
            Value::String(cron) if path.ends_with("cron") => {
                format!("{} ({})", crate::pages::schedule::describe(cron), visible(cron))
            }
            Value::String(name) if matches!(path, "type" | "preset" | "action.type") => choice_label(name),
            Value::Bool(flag) => if *flag { "Yes" } else { "No" }.to_owned(),
            Value::Array(items) if path.contains("grants.") => Vec::from_iter(
                items
                    .iter()
                    .filter_map(Value::as_str)
                    .map(|name| Operation::parse(name).map_or(name, |operation| operation.verb())),
            )
            .join(", "),
            Value::Array(items) if items.iter().filter_map(Value::as_str).any(needs_quotes) => visible(side),
            Value::String(text) if text.contains('\n') => Vec::from_iter(text.split('\n').map(visible)).join("\n"),
            Value::String(text) if text.trim().len() != text.len() => visible(side),
            _ => visible(side.text("")),
        });

        if before == after {
            // The empty lists of an added or removed entry say nothing.
            if !before.is_empty() || sides.iter().any(|side| side.is_string()) {
                fields.push(FieldDiff::exact(path, sides[0], sides[1]));
            }
        } else {
            fields.push(FieldDiff {
                path: path.to_owned(),
                before,
                after,
            });
        }
    }
}

/// Returns whether an entry could be misread in a list that is separated by commas.
fn needs_quotes(entry: &str) -> bool {
    entry.is_empty() || entry.contains([',', '"']) || entry.trim().len() != entry.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_value_hides_a_difference() {
        for (name, before, after, expected) in [
            ("source", json!(null), json!("# PRIVATE KEY"), "# PRIVATE KEY"),
            ("source", json!("a\nb"), json!("a\rb"), "a⟨U+000D⟩b"),
            ("x", json!(["a", "b"]), json!(["a, b"]), r#"["a, b"]"#),
            ("x", json!(null), json!({ "a": null }), r#"{"a":null}"#),
            ("x", json!(null), json!([]), "[]"),
            ("x.a_set", json!("a"), json!("b"), "b"),
            ("password_set", json!(false), json!(true), "(new secret)"),
        ] {
            let change = json!({
                "kind": "script", "name": "s", "action": "update", "secrets_changed": ["password"],
                "fields": [{ "field": format!("spec.{name}"), "before": before, "after": after }],
            });
            let diff = ObjectDiff::new(&serde_json::from_value(change).unwrap());
            assert_eq!(diff.fields[0].after, expected);
        }
    }

    #[test]
    fn removing_an_entry_does_not_show_the_others() {
        let [a, b, c] = ["/a", "/b\u{202e}", "/c"].map(|path| json!({ "path": path, "deny": [] }));
        let mut fields = Vec::new();
        compare("grants", &json!([a, b, c]), &json!([a, c]), &mut fields);
        let shown: Vec<_> = fields
            .iter()
            .map(|field| [field.label("account"), field.before.clone(), field.after.clone()])
            .collect();
        assert_eq!(shown, [["Permissions in every folder › 2 › Folder", "/b⟨U+202E⟩", ""]]);
    }
}
