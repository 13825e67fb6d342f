//! What differs between two contents of an object, field by field; of secrets only that they differ.
//!
//! Where the contents come from is left to `history` and the routes.

use std::collections::BTreeSet;

use argosy_model::catalog::{ObjectKey, Spec};
use serde_json::{Value, json};

use crate::{dto, limits};

/// What a change does to one object.
#[derive(Debug, Clone, PartialEq)]
pub struct Difference {
    /// Which object.
    pub key: ObjectKey,
    /// `create`, `update`, `delete` or `unchanged`.
    pub action: &'static str,
    /// The fields that differ, as `{"field", "before", "after"}`; only for updates.
    pub fields: Vec<Value>,
    /// The secrets that differ, by the name under which they are written.
    pub secrets: Vec<String>,
}

impl Difference {
    /// Between two contents; `None`: the object is not there.
    pub fn of(key: ObjectKey, before: Option<&Spec>, after: Option<&Spec>) -> Self {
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

    /// As JSON.
    pub fn to_json(&self) -> Value {
        let mut shown = json!({ "kind": self.key.kind.as_str(), "name": self.key.name, "action": self.action });
        if !self.fields.is_empty() {
            shown["fields"] = self.fields.clone().into();
        }
        if !self.secrets.is_empty() {
            shown["secrets_changed"] = json!(self.secrets);
        }
        shown
    }
}

fn compare(path: &str, before: &Value, after: &Value, found: &mut Vec<Value>) {
    if before == after || found.len() >= limits::DIFFERENCES_MAX {
        return;
    }
    let (Value::Object(one), Value::Object(other)) = (before, after) else {
        found.push(json!({ "field": path, "before": before, "after": after }));
        return;
    };
    let names: BTreeSet<_> = one.keys().chain(other.keys()).collect();
    for name in names {
        let of = |map: &serde_json::Map<String, Value>| map.get(name).cloned().unwrap_or(Value::Null);
        compare(&format!("{path}.{name}"), &of(one), &of(other), found);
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
