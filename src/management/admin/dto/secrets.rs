//! Seals the [`Secret`] fields of a request, and hides them in a response.

use argosy_api::Problem;
use argosy_api::kinds::schema::is_secret;
use argosy_model::catalog::{Secret, Spec};
use argosy_model::schema::{for_each_node, is_required, member, omit_defaults, properties, retain, tag, variant};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::join;

/// Encrypts a plaintext.
type Seal<'a> = &'a dyn Fn(&[u8]) -> Result<Secret, Problem>;

/// Returns whether `schema` has a secret at any depth.
pub(super) fn has_any(schema: &Value) -> bool {
    let mut found = false;
    for_each_node(&mut schema.clone(), &mut |node| found |= is_secret(node));
    found
}

/// Replaces each plaintext secret in `value` with its sealed form, and takes omitted secrets from `current`.
///
/// An item of a list takes them from the item that [`stored_index`] finds.
pub(super) fn seal_all(
    schema: &Value,
    value: &mut Value,
    current: &Value,
    path: &str,
    seal: Seal<'_>,
) -> Result<(), Problem> {
    let chosen = variant(schema, value);
    let same_variant = std::ptr::eq(chosen, variant(schema, current));
    let schema = chosen;
    let current = if same_variant { current } else { &Value::Null };

    match value {
        Value::String(text) if is_secret(schema) => {
            let plaintext = Zeroizing::new(std::mem::take(text));
            *value = json!(seal(plaintext.as_bytes())?);
        }
        Value::Array(items) => {
            let stored = current.as_array().map(Vec::as_slice).unwrap_or_default();
            seal_items(&schema["items"], items, stored, path, seal)?;
        }
        Value::Object(fields) => {
            for (name, field) in properties(schema) {
                // An omitted struct has its default values, but still keeps its secrets.
                if field["default"].is_object() && field.get("properties").is_some() && has_any(field) {
                    fields.entry(name).or_insert_with(|| json!({}));
                }
            }

            for (name, value) in fields.iter_mut() {
                let field = member(schema, name).unwrap_or(&Value::Null);
                seal_all(field, value, &current[name], &join(path, name), seal)?;
            }

            for (name, _) in properties(schema).filter(|(_, field)| is_secret(field)) {
                if fields.entry(name).or_insert_with(|| current[name].clone()).is_null() {
                    fields.remove(name);
                    if is_required(schema, name) {
                        return Err(Problem::invalid(&join(path, name), "is missing"));
                    }
                }
            }
        }
        _ => {}
    }

    Ok(())
}

/// Seals the items of a list. Fails if an item omits a secret that it may have had, but cannot keep.
fn seal_items(
    schema: &Value,
    items: &mut [Value],
    stored: &[Value],
    path: &str,
    seal: Seal<'_>,
) -> Result<(), Problem> {
    let has_secrets = stored.iter().any(|old| !Secret::find_all(old).is_empty());
    let stored = if has_secrets { stored } else { &[] };

    let origins: Vec<_> = (0..items.len())
        .map(|index| stored_index(schema, items, index, stored))
        .collect();
    for (index, item) in items.iter_mut().enumerate() {
        let path = format!("{path}[{index}]");
        let origin = origins[index].map(|origin| &stored[origin]);
        let mut replaced = (0..stored.len()).filter(|old| !origins.contains(&Some(*old)));
        if origin.is_none()
            && let Some(pointer) = replaced.find_map(|old| omitted_secret(schema, &stored[old], item))
        {
            let field = join(&path, &super::field_name(&pointer));
            return Err(Problem::invalid(
                &field,
                "must be given again or removed, because its entry of the list changes",
            ));
        }

        seal_all(schema, item, origin.unwrap_or(&Value::Null), &path, seal)?;
    }

    Ok(())
}

/// Returns the position in `stored` of the item that `items[index]` continues, if that is unambiguous: it is unchanged,
/// the only one of its type, or changed only in a nested list with secrets, whose items are matched in turn.
/// A secret is thus never attached to another item.
fn stored_index(schema: &Value, items: &[Value], index: usize, stored: &[Value]) -> Option<usize> {
    if stored.is_empty() {
        return None;
    }

    let bare = without_secrets(schema, &items[index]);
    let item_type = tag(variant(schema, &items[index]));
    let is_equal = |other: &Value| without_secrets(schema, other) == bare;
    let has_same_type = |other: &Value| item_type.is_some() && tag(variant(schema, other)) == item_type;

    let find = |is_like: &dyn Fn(&Value) -> bool| {
        let before: Vec<_> = (0..stored.len()).filter(|at| is_like(&stored[*at])).collect();
        let after: Vec<_> = (0..items.len()).filter(|at| is_like(&items[*at])).collect();
        if before.len() == 1 && after.len() == 1 {
            Some(before[0])
        } else if after.starts_with(&before) && stored.get(index).is_some_and(is_equal) {
            Some(index)
        } else {
            None
        }
    };

    let nested: Vec<_> = properties(schema)
        .filter(|(_, field)| field.get("items").is_some_and(has_any))
        .map(|(name, _)| name)
        .collect();
    let outline = |item: &Value| {
        let mut item = without_secrets(schema, item);
        if let Some(fields) = item.as_object_mut() {
            fields.retain(|name, _| !nested.contains(&name));
        }
        item
    };
    let has_same_outline = |other: &Value| outline(other) == outline(&items[index]);

    find(&is_equal)
        .or_else(|| find(&has_same_type))
        .or_else(|| find(&has_same_outline))
}

/// Returns the JSON pointer of a secret of `old` that `new` has a field for, but does not mention.
fn omitted_secret(schema: &Value, old: &Value, new: &Value) -> Option<String> {
    Secret::find_all(old).into_iter().find_map(|(pointer, _)| {
        let (parent, _) = pointer.rsplit_once('/')?;
        let has_field = std::ptr::eq(schema_at(schema, old, parent)?, schema_at(schema, new, parent)?);
        let is_omitted = has_field && new.pointer(&pointer).is_none();
        is_omitted.then_some(pointer)
    })
}

/// Returns the fields of the struct `schema` that decide who receives its field `secret`, and whether that is encrypted
/// on the way. The tag of a union is one of them.
pub(crate) fn endpoint_fields<'s>(schema: &'s Value, secret: &str) -> Vec<&'s str> {
    if let Some(names) = schema["properties"][secret]["x-sent-to"].as_array() {
        return names.iter().filter_map(Value::as_str).collect();
    }
    let endpoints = properties(schema).filter(|(_, field)| field["x-endpoint"] == true || field["const"].is_string());
    endpoints.map(|(name, _)| name.as_str()).collect()
}

/// Returns the schema of the part of `value` at a JSON pointer, unless the schema hides that part.
fn schema_at<'s>(mut schema: &'s Value, mut value: &Value, pointer: &str) -> Option<&'s Value> {
    for name in pointer.split('/').skip(1) {
        let parent = variant(schema, value);
        schema = parent.get("items").or_else(|| member(parent, name))?;
        value = value.pointer(&format!("/{name}"))?;
    }
    Some(variant(schema, value))
}

/// A stored secret that a change would send to another endpoint.
pub struct MovedSecret {
    /// The path of the secret's field.
    pub secret: String,
    /// The field beside it that changes.
    pub endpoint: &'static str,
}

/// Returns a secret that `next` keeps from `current` although its endpoint differs.
pub fn moved_secret(current: &Spec, next: &Spec) -> Option<MovedSecret> {
    let before = current.to_value();
    let after = next.to_value();
    next.secrets().into_iter().find_map(|(pointer, _)| {
        let (parent, name) = pointer.rsplit_once('/')?;
        let schema = schema_at(next.kind().schema(), &after, parent)?;
        let before = before.pointer(parent)?;
        let after = after.pointer(parent)?;
        if before[name] != after[name] {
            return None;
        }
        let endpoint = endpoint_fields(schema, name)
            .into_iter()
            .find(|field| before[field] != after[field])?;
        Some(MovedSecret {
            secret: super::field_name(&pointer),
            endpoint,
        })
    })
}

fn without_secrets(schema: &Value, value: &Value) -> Value {
    let mut value = value.clone();
    retain(schema, &mut value, &|field, _| {
        field.is_some_and(|field| !is_secret(field))
    });
    omit_defaults(schema, &mut value);
    value
}

/// Removes each secret from `value`. An optional secret `NAME` is replaced with the boolean `NAME_set`.
pub(super) fn redact(schema: &Value, value: &mut Value) {
    let schema = variant(schema, value);
    match value {
        // Only reached for a secret that is an item of a list or map.
        value if is_secret(schema) => *value = Value::Null,
        Value::Array(items) => items.iter_mut().for_each(|item| redact(&schema["items"], item)),
        Value::Object(fields) => {
            for (name, field) in properties(schema).filter(|(_, field)| is_secret(field)) {
                let is_set = fields.remove(name).is_some_and(|secret| !secret.is_null());
                if field["x-optional"] == true {
                    fields.insert(format!("{name}_set"), is_set.into());
                }
            }
            for (name, value) in fields {
                redact(member(schema, name).unwrap_or(&Value::Null), value);
            }
        }
        _ => {}
    }
}

/// Writes null for each secret that is not set, so that applying an export removes one that the target has.
pub(super) fn mark_unset(schema: &Value, value: &mut Value) {
    let schema = variant(schema, value);
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| mark_unset(&schema["items"], item)),
        Value::Object(fields) if !is_secret(schema) => {
            for (name, field) in properties(schema) {
                if is_secret(field) {
                    fields.entry(name).or_insert(Value::Null);
                } else if field["default"].is_object() && field.get("properties").is_some() && has_any(field) {
                    fields.entry(name).or_insert_with(|| json!({}));
                }
            }
            for (name, value) in fields {
                mark_unset(member(schema, name).unwrap_or(&Value::Null), value);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use argosy_model::catalog::Kind;
    use schemars::JsonSchema;
    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Serialize, Deserialize, JsonSchema)]
    struct Webhook {
        token: Secret,
        #[serde(default)]
        proxy: Proxy,
        #[serde(default)]
        targets: Vec<Target>,
    }

    #[derive(Default, Serialize, Deserialize, JsonSchema)]
    struct Proxy {
        password: Option<Secret>,
    }

    #[derive(Serialize, Deserialize, JsonSchema)]
    struct Target {
        url: String,
        key: Option<Secret>,
    }

    /// Returns the stored form of `input`. "Sealing" keeps the plaintext, so that tests can tell secrets apart.
    fn put(mut input: Value, current: &Value) -> Result<Value, Problem> {
        let seal = |plaintext: &[u8]| Ok(Secret::new(plaintext.to_vec()));
        seal_all(
            &argosy_model::schema::of::<Webhook>(),
            &mut input,
            current,
            "spec",
            &seal,
        )?;
        Ok(json!(Webhook::deserialize(input).unwrap()))
    }

    fn secrets(stored: &Value) -> Vec<String> {
        let found = Secret::find_all(stored).into_iter();
        let described =
            found.map(|(pointer, secret)| format!("{pointer}={}", String::from_utf8(secret.sealed).unwrap()));
        described.collect()
    }

    fn sample() -> Value {
        let targets = json!([{ "url": "a", "key": "ka" }, { "url": "b", "key": "kb" }]);
        let input = json!({ "token": "t", "proxy": { "password": "p" }, "targets": targets });
        put(input, &Value::Null).unwrap()
    }

    #[test]
    fn omitted_secret_is_retained_and_null_removes_it() {
        for (input, expected) in [
            (json!({}), &["/proxy/password=p", "/token=t"][..]),
            (
                json!({ "token": "new", "proxy": { "password": null } }),
                &["/token=new"],
            ),
            (
                json!({ "proxy": { "password": null }, "targets": [{ "url": "a" }, { "url": "other", "key": null }] }),
                &["/targets/0/key=ka", "/token=t"],
            ),
        ] {
            assert_eq!(secrets(&put(input.clone(), &sample()).unwrap()), expected, "{input}");
        }
        for (input, current) in [(json!({}), Value::Null), (json!({ "token": null }), sample())] {
            assert_eq!(put(input, &current).unwrap_err().detail, "`spec.token` is missing");
        }
    }

    #[test]
    fn password_follows_its_step_or_is_asked_for() {
        let seal = |plaintext: &[u8]| Ok(Secret::new(plaintext.to_vec()));
        let put = |mut input: Value, current: &Value| {
            let result = seal_all(Kind::Transfer.schema(), &mut input, current, "spec", &seal);
            result.ok().map(|()| input)
        };
        let unzip = json!({ "type": "unzip" });
        let with = |password: &str| json!({ "type": "unzip", "password": password });
        let to = |path: &str, step: &Value| json!({ "storage": "s", "path": path, "steps": [step] });
        let one = json!({ "steps": [with("a")] });
        let two = json!({ "steps": [with("a"), with("b")] });
        let partners = json!({ "destinations": [to("/a", &with("a")), to("/b", &with("b"))] });
        let edited = json!({ "steps": [{ "type": "zip" }, { "type": "unzip", "max_ratio": 5 }] });
        for (current, input, expected) in [
            (&one, edited, Some("/steps/1/password=a")),
            (&one, json!({ "steps": [{ "type": "zip" }] }), Some("")),
            (
                &two,
                json!({ "steps": [unzip, unzip] }),
                Some("/steps/0/password=a /steps/1/password=b"),
            ),
            (&two, json!({ "steps": [unzip] }), None),
            (
                &partners,
                json!({ "destinations": [to("/b", &unzip)] }),
                Some("/destinations/0/steps/0/password=b"),
            ),
            (&partners, json!({ "destinations": [to("/c", &unzip)] }), None),
        ] {
            let current = put(current.clone(), &Value::Null).unwrap();
            let kept = put(input.clone(), &current).map(|stored| secrets(&stored).join(" "));
            assert_eq!(kept.as_deref(), expected, "{input}");
        }
    }

    #[test]
    fn response_reveals_only_whether_secret_is_set() {
        let mut response = sample();
        redact(&argosy_model::schema::of::<Webhook>(), &mut response);
        let targets = json!([{ "url": "a", "key_set": true }, { "url": "b", "key_set": true }]);
        assert_eq!(
            response,
            json!({ "proxy": { "password_set": true }, "targets": targets })
        );
    }

    /// A change to this table decides who can obtain a stored secret.
    #[test]
    fn endpoints_of_secrets_are_marked() {
        let mut found = BTreeSet::new();
        for kind in Kind::ALL {
            for_each_node(&mut kind.schema().clone(), &mut |node| {
                for (secret, _) in properties(node).filter(|(_, field)| is_secret(field)) {
                    let endpoints = endpoint_fields(node, secret);
                    if !endpoints.is_empty() {
                        found.insert(format!("{kind} {secret}: {}", endpoints.join(" ")));
                    }
                    for (name, field) in properties(node).filter(|(_, field)| field["format"] == "http-url") {
                        assert_eq!(field["x-endpoint"], true, "{kind} {name}");
                    }
                }
            });
        }
        let expected = [
            "certificate eab_key: directory",
            "event-handler password: driver host port tls_mode type",
            "event-handler secret_headers: type url",
            "event-handler secret_path: type url",
            "event-handler signing_secret: type url",
            "identity-provider bind_password: servers start_tls type",
            "identity-provider client_secret: issuer type",
            "identity-provider secret_headers: type url",
            "identity-provider shared_secret: servers type",
            "partner password: url",
            "smtp-server oauth_client_secret: host oauth_token_url port security",
            "smtp-server oauth_service_account_key: host oauth_token_url port security",
            "smtp-server password: host oauth_token_url port security",
            "storage access_key: account endpoint type",
            "storage acct: host port proxy security type",
            "storage admin_token: admin_endpoints",
            "storage bearer_token: oauth_token_url proxy type url",
            "storage oauth_client_secret: oauth_token_url proxy type url",
            "storage password: host port proxy security type",
            "storage password: host port proxy share type",
            "storage password: host port proxy type",
            "storage password: oauth_token_url proxy type url",
            "storage proxy_password: proxy",
            "storage secret_access_key: endpoint node_endpoints type",
            "storage secret_headers: oauth_token_url proxy type url",
            "storage service_account_key: endpoint type",
            "transfer password: type",
            "vault-server access_token: url",
        ];
        assert_eq!(Vec::from_iter(found), expected);
    }
}
