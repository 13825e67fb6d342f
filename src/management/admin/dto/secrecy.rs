//! Decides from the schemas whether the body of a request may contain a secret.

use argosy_api::kinds::input_schema;
use argosy_api::kinds::schema::is_secret;
use argosy_api::operation::{Declaration, Place};
use argosy_model::catalog::Kind;
use argosy_model::schema::{is_allow_list, member, tag, variant};
use serde_json::{Map, Value};

/// Whether data may contain a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Secrecy {
    /// The schema describes all of it, and marks nothing as secret.
    Public,
    /// It has a field with `x-secret` or `writeOnly`, or something that the schema does not describe.
    Secret,
}

impl Secrecy {
    /// Classifies the body of a request for `operation`. `kind` is the kind in its path.
    pub fn of_body(operation: &Declaration, kind: Option<Kind>, body: &Value) -> Self {
        let mut parts = operation.parts.iter();
        match parts.find(|part| matches!(part.place, Place::Body | Place::OptionalBody)) {
            Some(part) if !may_hold_secret(&part.schema, body, kind) => Self::Public,
            _ => Self::Secret,
        }
    }
}

fn is_marked(schema: &Value) -> bool {
    is_secret(schema) || schema["writeOnly"] == true
}

fn is_untyped(schema: &Value) -> bool {
    schema.get("type").is_none() && schema.get("anyOf").is_none()
}

fn may_hold_secret(declared: &Value, value: &Value, kind: Option<Kind>) -> bool {
    let schema = variant(declared, value);
    match value {
        Value::Null => false,
        _ if is_marked(declared) || is_marked(schema) => true,
        Value::Object(fields) => may_have_secret_field(declared, fields, kind),
        Value::Array(items) => items.iter().any(|item| may_hold_secret(&schema["items"], item, kind)),
        _ if is_allow_list(declared) => false,
        _ => schema["type"].is_null() || schema["type"] == "object" || schema["type"] == "array",
    }
}

fn may_have_secret_field(schema: &Value, fields: &Map<String, Value>, kind: Option<Kind>) -> bool {
    let alternatives = possible_alternatives(schema, fields);
    let named_kind = fields.get("kind").and_then(Value::as_str).and_then(Kind::parse);

    fields.iter().any(|(name, value)| {
        let known = Vec::from_iter(alternatives.iter().filter_map(|alternative| member(alternative, name)));

        // An operation leaves the schema of a spec to its kind.
        if name == "spec"
            && known.iter().all(|field| is_untyped(field))
            && let Some(kind) = kind.or(named_kind)
        {
            return may_hold_secret(input_schema(kind), value, None);
        }

        if known.is_empty() {
            return !value.is_null();
        }
        known.iter().any(|field| may_hold_secret(field, value, None))
    })
}

/// Returns the alternatives of a union that an object can be. A patch may omit the tag, and can then be any of them.
fn possible_alternatives<'s>(schema: &'s Value, fields: &Map<String, Value>) -> Vec<&'s Value> {
    let Some(alternatives) = schema["anyOf"].as_array() else {
        return vec![schema];
    };

    let is_possible = |alternative: &&Value| match tag(alternative) {
        Some((name, tag)) => fields
            .get(name)
            .and_then(Value::as_str)
            .is_none_or(|given| given == tag),
        None => true,
    };
    alternatives.iter().filter(is_possible).collect()
}

#[cfg(test)]
mod tests {
    use argosy_api::Operation;
    use argosy_api::changes::Apply;
    use argosy_api::objects::{DeleteObject, PatchObject, PutObject};
    use argosy_api::onboarding::OnboardPartner;
    use serde_json::json;

    use super::Secrecy::{Public, Secret};
    use super::*;

    #[test]
    fn spec_is_secret_if_its_kind_marks_or_does_not_know_a_field() {
        for (kind, spec, expected) in [
            (Kind::Account, json!({ "description": "forgot the password" }), Public),
            (Kind::Account, json!({ "password_must_change": true }), Public),
            (Kind::Account, json!({ "password": null }), Public),
            (Kind::Account, json!({ "allowed_networks": "any" }), Public),
            (Kind::Account, json!({ "password": "x" }), Secret),
            (Kind::Account, json!({ "password_state": {} }), Secret),
            (Kind::Account, json!({ "tokens": [{ "secret_hash": "x" }] }), Secret),
            (Kind::Account, json!({ "pasword": "x" }), Secret),
            (Kind::Account, json!({ "home": "x" }), Secret),
            (Kind::Certificate, json!({ "pkcs12": "x" }), Secret),
            (Kind::PgpKey, json!({ "passphrase": "x" }), Secret),
            (Kind::Storage, json!({ "type": "posix", "root": "/srv" }), Public),
            (Kind::Storage, json!({ "secret_access_key": "x" }), Secret),
            (Kind::Transfer, json!({ "steps": [{ "type": "zip" }] }), Public),
            (Kind::Transfer, json!({ "steps": [{ "password": "x" }] }), Secret),
        ] {
            let body = json!({ "spec": spec });
            for operation in [PutObject::declaration(), PatchObject::declaration()] {
                assert_eq!(Secrecy::of_body(operation, Some(kind), &body), expected, "{body}");
            }

            let body = json!({ "objects": [{ "kind": kind.as_str(), "name": "a", "spec": spec }] });
            assert_eq!(Secrecy::of_body(Apply::declaration(), None, &body), expected, "{body}");
        }
    }

    #[test]
    fn other_bodies_follow_the_schema_of_their_operation() {
        let onboard = OnboardPartner::declaration();
        let unknown_kind = json!({ "objects": [{ "kind": "later", "spec": { "a": 1 } }] });
        for (operation, body, expected) in [
            (onboard, json!({ "server_user": "password" }), Public),
            (onboard, json!({ "server_password": "x" }), Secret),
            (onboard, json!({ "server_private_key": "x" }), Secret),
            (Apply::declaration(), unknown_kind, Secret),
            (DeleteObject::declaration(), json!({}), Secret),
        ] {
            assert_eq!(Secrecy::of_body(operation, None, &body), expected, "{body}");
        }
    }
}
