//! Merges three versions of a spec, which are in the form of [`comparable`].

use std::collections::{BTreeMap, BTreeSet};

use argosy_model::schema::{is_allow_list, member, omit_defaults, variant};
use argosy_util::text::truncate;
use serde_json::{Map, Value};

use crate::dto::comparable::{self, UNSET, marker_id};
use crate::{dto, limits};

/// The lists whose order has no meaning, besides those that the schema shows to be sets.
const SETS: [&str; 5] = ["keys", "principals", "revoked_ids", "revoked_keys", "revoked_serials"];

/// The versions of one field. An absent one is null.
#[derive(Clone, Copy)]
pub(super) struct Versions<'a> {
    pub schema: &'a Value,
    /// What the source has last applied, if that is known.
    pub applied: Option<&'a Value>,
    pub file: &'a Value,
    pub current: &'a Value,
    /// Whether the current value cannot be kept, because a secret goes only to the receiver for which it was given.
    pub is_tied: bool,
}

/// What a merge has found.
#[derive(Default)]
pub(super) struct Merge {
    /// The paths of the fields that differ from the file and stay as they are.
    pub kept: BTreeSet<String>,
    /// A description of each conflict. The result has the value of the file there.
    pub conflicts: Vec<String>,
}

impl Merge {
    /// Returns the new value of the field at the dotted `path`, which is empty for the whole spec.
    pub fn field(&mut self, path: &str, versions: Versions<'_>) -> Value {
        let Versions {
            schema,
            applied,
            file,
            current,
            is_tied,
        } = versions;

        if describes(file, current) {
            return current.clone();
        }

        let has_fields = |value: &Value| value.is_object() && marker_id(value).is_none();
        if has_fields(file) && has_fields(current) && std::ptr::eq(variant(schema, file), variant(schema, current)) {
            return self.members(path, versions);
        }

        let is_set = is_allow_list(schema)
            || schema["uniqueItems"] == true
            || schema["items"]["format"] == "network"
            || SETS.contains(&path);
        let have_both_changed = applied.is_some_and(|list| list.is_array() && list != file && list != current);
        if is_set && have_both_changed && file.is_array() && current.is_array() && !is_tied {
            return self.entries(path, versions);
        }

        self.whole(if path.is_empty() { "spec" } else { path }, versions)
    }

    fn whole(&mut self, path: &str, versions: Versions<'_>) -> Value {
        let Versions {
            schema,
            applied,
            file,
            current,
            is_tied,
        } = versions;

        if applied == Some(file) && !is_tied {
            self.kept.insert(path.to_owned());
            return current.clone();
        }

        let is_untouched = applied.is_some_and(|applied| match marker_id(current) {
            Some(id) => id == marker_id(applied).unwrap_or(UNSET),
            None => describes(applied, current),
        });
        if !is_untouched {
            let applied = applied.map_or_else(|| "unknown".to_owned(), |applied| show(schema, applied));
            let current = show(schema, current);
            let wanted = show(schema, file);
            self.conflicts.push(format!(
                "`{path}`: last applied {applied}, now {current}, in the file {wanted}"
            ));
        }

        file.clone()
    }

    fn members(&mut self, path: &str, versions: Versions<'_>) -> Value {
        let Versions { file, current, .. } = versions;
        let schema = variant(versions.schema, file);
        let objects = [file, current].into_iter().filter_map(Value::as_object);
        let names: BTreeSet<&String> = objects.flat_map(|fields| fields.keys()).collect();

        let mut tied: Vec<&str> = Vec::new();
        for secret in names
            .iter()
            .map(|name| name.as_str())
            .filter(|name| marker_id(&file[*name]).is_some())
        {
            let mut group = dto::endpoint_fields(schema, secret);
            group.push(secret);
            let is_new = |name: &str| {
                versions.applied.is_some_and(|applied| applied[name] != file[name])
                    && !describes(&file[name], &current[name])
            };
            if group.iter().copied().any(is_new) {
                tied.extend(group);
            }
        }

        let mut merged = Map::new();
        for name in names.iter().copied() {
            let inner = Versions {
                schema: member(schema, name).unwrap_or(&Value::Null),
                applied: versions.applied.map(|applied| &applied[name]),
                file: &file[name],
                current: &current[name],
                is_tied: versions.is_tied || tied.contains(&name.as_str()),
            };
            let value = self.field(&dto::join(path, name), inner);
            if !value.is_null() {
                merged.insert(name.clone(), value);
            }
        }

        Value::Object(merged)
    }

    /// Merges a set entry by entry. Those that the file adds come last.
    fn entries(&mut self, path: &str, versions: Versions<'_>) -> Value {
        let applied = by_identity(versions.applied.unwrap_or(&Value::Null));
        let file = by_identity(versions.file);
        let current = by_identity(versions.current);

        let mut seen = BTreeSet::new();
        let mut merged = Vec::new();
        for entry in [versions.current, versions.file]
            .into_iter()
            .filter_map(Value::as_array)
            .flatten()
        {
            let id = identity(entry);
            let inner = Versions {
                schema: &versions.schema["items"],
                applied: Some(applied.get(&id).copied().unwrap_or(&Value::Null)),
                file: file.get(&id).copied().unwrap_or(&Value::Null),
                current: current.get(&id).copied().unwrap_or(&Value::Null),
                is_tied: false,
            };
            if seen.insert(id) {
                merged.push(if inner.file == inner.current {
                    entry.clone()
                } else {
                    self.whole(path, inner)
                });
            }
        }

        merged.retain(|entry| !entry.is_null());
        Value::Array(merged)
    }
}

/// Identifies an entry of a set. An SSH key with another comment or expiry is still the same key.
fn identity(entry: &Value) -> String {
    entry.get("key").unwrap_or(entry).to_string()
}

fn by_identity(list: &Value) -> BTreeMap<String, &Value> {
    let entries = list.as_array().into_iter().flatten();
    entries.map(|entry| (identity(entry), entry)).collect()
}

/// Returns whether the values are equal, apart from the secrets that `file` omits.
fn describes(file: &Value, current: &Value) -> bool {
    match (file, current) {
        (Value::Null, _) => current.is_null() || marker_id(current).is_some(),
        (Value::Array(left), Value::Array(right)) => {
            left.len() == right.len() && left.iter().zip(right).all(|(left, right)| describes(left, right))
        }
        (Value::Object(left), Value::Object(right)) => {
            let omitted = right.keys().filter(|name| !left.contains_key(*name));
            left.keys()
                .chain(omitted)
                .all(|name| describes(&file[name], &current[name]))
        }
        _ => file == current,
    }
}

fn show(schema: &Value, value: &Value) -> String {
    let mut value = comparable::redacted(value);
    omit_defaults(schema, &mut value);
    let text = value.to_string();
    let start = truncate(&text, limits::MAX_CONFLICT_VALUE_CHARS);
    if start == text { text } else { start + "..." }
}
