//! Compares two specs of an object field by field. Every stored difference is reported, secrets and hashes by name only.

use std::collections::BTreeSet;

use argosy_api::changes::{Action, FieldDiff, ObjectDiff};
use argosy_model::catalog::{ObjectKey, Spec};
use argosy_model::schema::retain;
use serde_json::{Value, json};

use super::concealed::{self, Concealed};
use crate::dto;

/// Compares two specs. `None` means that the object does not exist.
pub fn between(key: ObjectKey, before: Option<&Spec>, after: Option<&Spec>) -> ObjectDiff {
    let mut fields = Vec::new();
    let mut secrets = BTreeSet::new();

    if before != after {
        let is_update = before.is_some() && after.is_some();
        let split = |spec: Option<&Spec>| {
            let stored = spec.map(Spec::to_value).unwrap_or_default();
            let concealed = Concealed::find(key.kind, &stored);
            let shown = match spec {
                Some(spec) if is_update => dto::stored_to_json(spec, stored),
                Some(spec) => chosen_fields(spec),
                None => json!({}),
            };
            (shown, concealed)
        };

        let (old, old_concealed) = split(before);
        let (new, new_concealed) = split(after);
        compare("spec", &old, &new, &mut fields);

        secrets = credentials_changed(before, after);
        let is_shown = |name: &str| old[name] != new[name] || secrets.contains(name);
        let others = concealed::changed(key.kind, &old_concealed, &new_concealed, &is_shown);
        secrets.extend(others);
    }

    ObjectDiff {
        kind: key.kind.into(),
        name: key.name,
        action: match (before, after) {
            (None, Some(_)) => Action::Create,
            (Some(_), None) => Action::Delete,
            _ if before != after => Action::Update,
            _ => Action::Unchanged,
        },
        fields,
        secrets_changed: secrets.into_iter().collect(),
    }
}

/// Returns a spec in response form, without default values and the computed fields that only say that something is absent.
fn chosen_fields(spec: &Spec) -> Value {
    let schema = spec.kind().schema();
    let mut fields = dto::spec_without_defaults(spec);
    retain(schema, &mut fields, &|field, value| {
        field.is_some() || (value.as_bool() != Some(false) && *value != json!([]))
    });
    retain(schema, &mut fields, &|field, value| {
        *value != json!({}) || field.is_some_and(|field| field["default"].is_null())
    });
    fields
}

/// Returns the paths of the changed fields and secrets, without the fields that only describe a changed secret.
pub fn field_names(diff: &ObjectDiff) -> Vec<String> {
    let secrets = || diff.secrets_changed.iter().map(String::as_str);
    let describes_secret = |path: &str| {
        matches!(
            secrets().find_map(|secret| path.strip_prefix(secret)),
            Some("_set" | "_changed_at")
        )
    };
    let paths = diff.fields.iter().filter_map(|field| field.field.strip_prefix("spec."));
    let paths = paths.filter(|path| !describes_secret(path));
    paths.chain(secrets()).map(str::to_owned).collect()
}

/// Returns the fields of a new object that differ from their defaults, in the form of [`ObjectDiff::fields`].
pub fn initial_fields(spec: &Spec) -> Vec<FieldDiff> {
    let mut fields = Vec::new();
    compare("spec", &json!({}), &dto::spec_without_defaults(spec), &mut fields);
    fields
}

fn compare(path: &str, before: &Value, after: &Value, changes: &mut Vec<FieldDiff>) {
    if before == after {
        return;
    }
    let (Value::Object(old), Value::Object(new)) = (before, after) else {
        changes.push(FieldDiff {
            field: path.to_owned(),
            before: before.clone(),
            after: after.clone(),
        });
        return;
    };
    let names: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    for name in names {
        if before[name] != after[name] {
            compare(&format!("{path}.{name}"), &before[name], &after[name], changes);
        }
    }
}

/// Names the credentials that are added, removed or replaced.
fn credentials_changed(before: Option<&Spec>, after: Option<&Spec>) -> BTreeSet<String> {
    let credentials = |spec: Option<&Spec>| BTreeSet::from_iter(spec.map(dto::credentials).unwrap_or_default());
    let before = credentials(before);
    let after = credentials(after);
    before
        .symmetric_difference(&after)
        .map(|(name, _)| name.clone())
        .collect()
}
