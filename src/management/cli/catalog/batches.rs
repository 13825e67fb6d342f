//! Splits the objects of a large file into changes that are valid one after the other.

use std::collections::{BTreeMap, BTreeSet};

use argosy_api::changes::DesiredObject;
use argosy_api::kinds::input_schema;
use argosy_model::catalog::Kind;
use argosy_model::schema::walk;
use serde_json::Value;

/// The kind and the name of an object, as a file spells them.
pub(super) type Key = (String, String);

/// Returns the kind and name of an object or a precondition.
pub(super) fn key_of(object: &Value) -> Key {
    let text = |field: &str| object[field].as_str().unwrap_or_default().to_owned();
    (text(field!(DesiredObject, kind)), text(field!(DesiredObject, name)))
}

/// Returns the objects that must not be in a later batch than `object`.
fn dependencies(object: &Value) -> Vec<Key> {
    let (kind, name) = key_of(object);
    let mut found = Vec::new();
    let Some(kind) = Kind::parse(&kind) else { return found };
    let spec = &object[field!(DesiredObject, spec)];
    walk(input_schema(kind), spec, &mut |schema, value| {
        if let Some(kind) = schema["x-ref"].as_str() {
            found.extend(value.as_str().map(|name| (kind.to_owned(), name.to_owned())));
        } else if schema["x-names"] == Kind::Gateway.as_str() {
            let names = value.as_array().into_iter().flatten().filter_map(Value::as_str);
            found.extend(names.map(|name| (Kind::Gateway.to_string(), name.to_owned())));
        }
    });
    // An account must never exist without its second factor.
    if kind == Kind::Account {
        found.push((Kind::Totp.to_string(), format!("account:{name}")));
    }
    found
}

/// Splits `objects` into batches of about `size`. An object takes those that it depends on into its batch, unless they are
/// in an earlier one. So a cycle, such as that of a partner and its AS2 account, is never split.
pub(super) fn split(mut objects: Vec<Value>, size: usize) -> Vec<Vec<Value>> {
    // A second factor follows the account or provider that its name refers to.
    objects.sort_by_key(|object| object[field!(DesiredObject, kind)] == Kind::Totp.as_str());
    let positions: BTreeMap<Key, usize> = objects.iter().map(key_of).zip(0..).collect();
    let mut remaining: Vec<_> = objects.into_iter().map(Some).collect();

    let mut batches = Vec::new();
    let mut batch = Vec::new();
    for first in 0..remaining.len() {
        let mut pending = vec![first];
        while let Some(position) = pending.pop() {
            let Some(object) = remaining[position].take() else {
                continue;
            };
            pending.extend(
                dependencies(&object)
                    .iter()
                    .filter_map(|key| positions.get(key).copied()),
            );
            batch.push(object);
        }

        if batch.len() >= size {
            batches.push(std::mem::take(&mut batch));
        }
    }

    if !batch.is_empty() {
        batches.push(batch);
    }
    batches
}

/// Like [`split`], for batches that are not applied. Each therefore also has what it depends on in earlier ones.
pub(super) fn self_contained(objects: &[Value], size: usize) -> Vec<Vec<&Value>> {
    let by_key = BTreeMap::from_iter(objects.iter().map(|object| (key_of(object), object)));
    let is_kind = |key: &Key, kind: Kind| key.0 == kind.as_str();

    let mut batches = Vec::new();
    for batch in split(objects.to_vec(), size) {
        let mut pending = Vec::from_iter(batch.iter().map(key_of));
        // The name of a second factor can refer to any of these.
        if pending.iter().any(|key| is_kind(key, Kind::Totp)) {
            let is_owner = |key: &&Key| is_kind(key, Kind::Administrator) || is_kind(key, Kind::IdentityProvider);
            pending.extend(by_key.keys().filter(is_owner).cloned());
        }

        let mut visited = BTreeSet::new();
        let mut complete = Vec::new();
        while let Some(key) = pending.pop() {
            if let Some(object) = by_key.get(&key)
                && visited.insert(key)
            {
                pending.extend(dependencies(object));
                complete.push(*object);
            }
        }
        batches.push(complete);
    }
    batches
}

/// Splits `deletes` so that no object is deleted before one that refers to it. `stored` is an export of the cluster.
pub(super) fn split_deletes(deletes: Vec<Value>, mut stored: Vec<Value>, size: usize) -> Vec<Vec<Value>> {
    let mut deletes: BTreeMap<Key, Value> = deletes.into_iter().map(|entry| (key_of(&entry), entry)).collect();
    stored.retain(|object| deletes.contains_key(&key_of(object)));
    let mut batches: Vec<Vec<Value>> = Vec::new();
    for batch in split(stored, size) {
        batches.push(
            batch
                .iter()
                .filter_map(|object| deletes.remove(&key_of(object)))
                .collect(),
        );
    }
    let others: Vec<_> = deletes.into_values().collect();
    batches.extend(others.chunks(size).map(<[Value]>::to_vec));
    batches.reverse();
    batches
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn names(batches: &[Vec<Value>]) -> Vec<String> {
        let join = |batch: &Vec<Value>| Vec::from_iter(batch.iter().map(|object| key_of(object).1)).join(" ");
        batches.iter().map(join).collect()
    }

    #[test]
    fn no_batch_depends_on_a_later_one() {
        let object = |kind: &str, name: &str, spec: Value| json!({ "kind": kind, "name": name, "spec": spec });
        let objects = vec![
            object("totp", "account:bob", json!({})),
            object("group", "child", json!({ "groups": ["parent"] })),
            object("group", "parent", json!({ "tenant": "unit" })),
            object("certificate", "ours", json!({ "partner": "acme" })),
            object("account", "bob", json!({ "groups": ["child"] })),
            object("account", "edi", json!({ "partner": "acme" })),
            object(
                "partner",
                "acme",
                json!({ "as2": { "certificates": ["ours"], "receive": { "account": "edi" } } }),
            ),
            object("tenant", "unit", json!({})),
        ];
        let mut expected = ["child parent unit", "ours acme edi", "bob account:bob"];
        assert_eq!(names(&split(objects.clone(), 1)), expected);
        expected.reverse();
        assert_eq!(names(&split_deletes(objects.clone(), objects, 1)), expected);
    }
}
