//! Presents the differences that the API reports in plans and in the history.

use std::collections::BTreeSet;

use argosy_api::changes::{self, Action};
use argosy_model::catalog::Operation;
use argosy_model::schema::for_display;
use argosy_util::text::visible;

use crate::form::compact_spec;
use crate::form::draft::plain_text;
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
    /// Consequences that the fields do not show.
    pub warnings: Vec<String>,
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
    /// Reads one entry of a plan or revision. The API lists no fields for a created or deleted object, so they are
    /// taken from `spec`, which may contain secrets or be null.
    pub fn new(change: &changes::ObjectDiff, spec: &Value) -> Self {
        let action = change.action;
        let mut fields = Vec::new();
        let shown = |path: &str, value: &Value| for_display(change.kind.schema(), path, value);
        let whole = || {
            change
                .kind
                .known()
                .map_or(Value::Null, |kind| shown("", &compact_spec(*kind, spec)))
        };
        match action {
            Action::Create => compare("", &Value::Null, &whole(), &mut fields),
            Action::Delete => compare("", &whole(), &Value::Null, &mut fields),
            Action::Update | Action::Unchanged | Action::Unknown => {}
        }
        for field in &change.fields {
            let path = field.field.trim_start_matches("spec.");
            compare(
                path,
                &shown(path, &field.before),
                &shown(path, &field.after),
                &mut fields,
            );
        }
        for path in change.secrets_changed.iter().cloned() {
            let flag = format!("{path}_set");
            let is_removed =
                action == Action::Delete || fields.iter().any(|field| field.path == flag && field.after != "true");
            let (before, after) = if is_removed {
                ("(secret)", "")
            } else {
                ("", "(new secret)")
            };
            let before = before.to_owned();
            let after = after.to_owned();
            fields.push(FieldDiff { path, before, after });
        }
        fields.retain(|field| !field.path.ends_with("_set"));
        Self {
            action,
            warnings: change.warnings.clone(),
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
        for name in names {
            compare(&child(name), &before[name], &after[name], fields);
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
            Value::Array(_) => visible(side.text("")),
            _ => plain_text(side).lines().map(visible).collect::<Vec<_>>().join("\n"),
        });
        if !path.is_empty() && (!before.is_empty() || !after.is_empty()) {
            fields.push(FieldDiff {
                path: path.to_owned(),
                before,
                after,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
