//! Compares two specs of an object field by field. Changed secrets are reported by name only.

use std::collections::BTreeSet;

use argosy_model::catalog::{ObjectKey, Spec};
use serde_json::{Value, json};

use crate::{dto, limits};

/// The effect of a change on one object.
#[derive(Debug, Clone, PartialEq)]
pub struct ObjectDiff {
    /// Key of the object.
    pub key: ObjectKey,
    /// `create`, `update`, `delete` or `unchanged`.
    pub action: &'static str,
    /// The changed fields, each as `{"field", "before", "after"}`. Empty unless the action is `update`.
    pub fields: Vec<Value>,
    /// The changed secrets, by their field names in a request.
    pub secrets: Vec<String>,
}

impl ObjectDiff {
    /// Compares two specs. `None` means that the object does not exist.
    pub fn between(key: ObjectKey, before: Option<&Spec>, after: Option<&Spec>) -> Self {
        let mut fields = Vec::new();
        if let (Some(before), Some(after)) = (before, after) {
            compare(
                "spec",
                &dto::spec_to_json(before),
                &dto::spec_to_json(after),
                &mut fields,
            );
        }
        let secrets = secrets_changed(before, after);
        let action = match (before, after) {
            (None, Some(_)) => "create",
            (Some(_), None) => "delete",
            (Some(before), Some(after)) if before != after => "update",
            _ => "unchanged",
        };
        Self {
            key,
            action,
            fields,
            secrets,
        }
    }

    /// Returns the paths of the changed fields and secrets, without the fields that only describe a changed secret.
    pub fn field_names(&self) -> Vec<String> {
        let describes_secret = |path: &str| {
            let suffix = self
                .secrets
                .iter()
                .find_map(|secret| path.strip_prefix(secret.as_str()));
            matches!(suffix, Some("_set" | "_changed_at"))
        };
        let fields = self.fields.iter();
        let paths = fields.filter_map(|field| field["field"].as_str()?.strip_prefix("spec."));
        let paths = paths.filter(|path| !describes_secret(path)).map(str::to_owned);
        paths.chain(self.secrets.iter().cloned()).collect()
    }

    /// Returns the JSON form used in responses.
    pub fn to_json(&self) -> Value {
        let mut value = json!({ "kind": self.key.kind.as_str(), "name": self.key.name, "action": self.action });
        if !self.fields.is_empty() {
            value["fields"] = self.fields.clone().into();
        }
        if !self.secrets.is_empty() {
            value["secrets_changed"] = json!(self.secrets);
        }
        value
    }
}

/// Returns the fields of a new object that differ from their defaults, in the form of [`ObjectDiff::fields`].
pub(super) fn initial_fields(spec: &Spec) -> Vec<Value> {
    let (mut value, mut fields) = (dto::spec_to_json(spec), Vec::new());
    argosy_model::schema::omit_defaults(spec.kind().schema(), &mut value);
    compare("spec", &json!({}), &value, &mut fields);
    fields
}

fn compare(path: &str, before: &Value, after: &Value, changes: &mut Vec<Value>) {
    if before == after || changes.len() >= limits::MAX_DIFF_FIELDS {
        return;
    }
    let (Value::Object(old), Value::Object(new)) = (before, after) else {
        changes.push(json!({ "field": path, "before": before, "after": after }));
        return;
    };
    let names: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    for name in names {
        let field = |map: &serde_json::Map<String, Value>| map.get(name).cloned().unwrap_or(Value::Null);
        compare(&format!("{path}.{name}"), &field(old), &field(new), changes);
    }
}

/// Names the credentials that are added, removed or replaced.
fn secrets_changed(before: Option<&Spec>, after: Option<&Spec>) -> Vec<String> {
    let credentials = |spec: Option<&Spec>| BTreeSet::from_iter(spec.map(dto::credentials).unwrap_or_default());
    let (before, after) = (credentials(before), credentials(after));
    let names: BTreeSet<_> = before
        .symmetric_difference(&after)
        .map(|(name, _)| name.clone())
        .collect();
    names.into_iter().collect()
}
