//! Applies a JSON merge patch (RFC 7396) to a spec in response form, producing the spec to put.

use argosy_api::Problem;
use argosy_api::kinds::schema::restore_nulls;
use argosy_model::schema::{properties, tag, variant};
use argosy_util::error::Message;
use argosy_util::text::truncate;
use serde_json::{Map, Value};

use crate::dto::validate::type_of;

/// The read-only fields that a response has in addition to `spec`.
const ENVELOPE: [&str; 5] = ["kind", "name", "revision", "changed_by", "changed_at"];

/// Extracts the patch from a PATCH body of the form `{"spec": {...}}`, and rejects read-only fields.
pub fn extract_patch(body: Value, schema: &Value) -> Result<Map<String, Value>, Problem> {
    let Value::Object(mut body) = body else {
        return Err(Problem::invalid(
            "",
            format!("must be an object, not {}", type_of(&body)),
        ));
    };

    let patch = match body.remove("spec") {
        None => Map::new(),
        Some(Value::Object(patch)) => patch,
        Some(other) => {
            let reason = format!("must be an object with the fields to change, not {}", type_of(&other));
            return Err(Problem::invalid("spec", reason));
        }
    };

    if let Some(name) = body.keys().next() {
        let truncated: String = truncate(name, 64);
        let reason = if ENVELOPE.contains(&name.as_str()) {
            Message::hinted(
                "is read-only because the cluster sets it",
                "omit it, and put the fields to change in `spec`",
            )
        } else {
            Message::hinted("is not a known field", "a patch has only `spec`")
        };
        return Err(Problem::invalid(&truncated, reason));
    }

    if let Some(name) = patch.keys().find(|name| schema["properties"][name]["readOnly"] == true) {
        let reason = Message::hinted("is read-only because it is derived from other fields", "omit it");
        return Err(Problem::invalid(&format!("spec.{name}"), reason));
    }

    Ok(patch)
}

/// Applies `patch` to a spec in response form, and returns the spec to put. `schema` is the kind's input schema.
pub fn apply(current: &Value, patch: Map<String, Value>, schema: &Value) -> Value {
    let patch = Value::Object(patch);
    let mut current = current.clone();
    // A patch that selects another alternative of a tagged union replaces the union, whose other fields no longer apply.
    for (name, field) in properties(schema) {
        let tag = tag(variant(field, &patch[name])).filter(|(tag, _)| !patch[name][tag].is_null());
        if tag.is_some_and(|(tag, value)| current[name][tag] != value) {
            current[name] = Value::Null;
        }
    }
    // If the union is flattened into the spec, the common fields remain.
    if tag(variant(schema, &patch)).is_some_and(|(tag, value)| !patch[tag].is_null() && current[tag] != value)
        && let Value::Object(fields) = &mut current
    {
        fields.retain(|name, _| schema["properties"].get(name).is_some());
    }
    json_patch::merge(&mut current, &patch);
    restore_nulls(schema, &patch, &mut current);
    current
}

/// The media types accepted for a patch.
pub const MEDIA_TYPES: [&str; 2] = ["application/merge-patch+json", "application/json"];

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn another_tag_replaces_a_union() {
        let variant = |tag: &str| json!({ "type": "object", "properties": { "type": { "const": tag } } });
        let schema = json!({ "properties": { "action": { "anyOf": [variant("a"), variant("b")] } } });
        let current = json!({ "action": { "type": "a", "x": 1 } });
        for (patch, expected) in [
            (json!({ "y": 2 }), json!({ "type": "a", "x": 1, "y": 2 })),
            (json!({ "type": "a" }), json!({ "type": "a", "x": 1 })),
            (json!({ "type": "b", "y": 2 }), json!({ "type": "b", "y": 2 })),
        ] {
            let patch = Map::from_iter([("action".to_owned(), patch)]);
            assert_eq!(apply(&current, patch, &schema)["action"], expected);
        }
    }
}
