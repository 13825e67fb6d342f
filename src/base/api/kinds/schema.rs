//! Derives the schemas of requests, responses and patches from the schema of a resource.

use argosy_model::catalog::ANY;
use argosy_model::schema::{for_each_node, is_allow_list, is_filter_list, is_required, properties};
use serde_json::{Map, Value, json};

/// The keywords besides `x-flag*` that concern only our own command line, console and validation.
const CLIENT_KEYWORDS: [&str; 7] = [
    "x-any-if-empty",
    "x-comma",
    "x-hidden",
    "x-hint",
    "x-host",
    "x-label",
    "x-names",
];

/// Returns the simplified schemas of a request and of a response, given a resource and its extension's fields.
pub(super) fn combine(resource: &Value, extra_input: &Value, extra_output: &Value) -> (Value, Value) {
    let mut input = resource.clone();
    for_each_node(&mut input, &mut |node| {
        let optional = properties(node).filter(|(_, field)| is_secret(field) && field["x-optional"] == true);
        for name in optional.map(|(name, _)| format!("{name}_set")).collect::<Vec<_>>() {
            node["properties"][name] = json!({ "type": "boolean", "readOnly": true });
        }
    });

    let mut output = input.clone();
    for_each_node(&mut output, &mut |node| {
        if let Some(Value::Object(fields)) = node.get_mut("properties") {
            fields.retain(|_, field| !is_secret(field));
        }
    });

    for (name, field) in properties(extra_output) {
        output["properties"][name] = field.clone();
        if input["properties"].get(name).is_none() {
            input["properties"][name] = json!({ "readOnly": true });
        }
    }

    for (name, field) in properties(extra_input) {
        input["properties"][name] = field.clone();
        // The alternatives of a flattened union repeat the common fields.
        for variant in input
            .get_mut("anyOf")
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
        {
            variant["properties"][name] = field.clone();
        }
    }

    let replaced = |name: &str| extra_input["properties"].get(name).is_some();
    retain_required(&mut input, |name, field| field["readOnly"] != true && !replaced(name));
    for_each_node(&mut output, &mut |node| {
        retain_required(node, |_, field| !field.is_null())
    });

    (input, output)
}

fn retain_required(schema: &mut Value, keep: impl Fn(&str, &Value) -> bool) {
    if let Some(names) = schema.get("required").and_then(Value::as_array).cloned() {
        let required = names.iter().filter_map(Value::as_str);
        let required: Vec<_> = required
            .filter(|name| keep(name, &schema["properties"][name]))
            .collect();
        schema["required"] = required.into();
    }
}

/// Where in the API a schema is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    /// The body of a response.
    Response,
    /// The body of a PUT.
    Put,
    /// The body of a PATCH.
    Patch,
}

/// Converts a simplified schema to standard JSON Schema (2020-12) for the OpenAPI document.
pub fn publish(simplified: &Value, usage: Usage) -> Value {
    let mut schema = simplified.clone();
    for_each_node(&mut schema, &mut |node| {
        if is_allow_list(node) || (is_filter_list(node) && usage != Usage::Response) {
            publish_allow_list(node);
        }

        let required: Vec<_> = properties(node)
            .filter(|(name, field)| is_required(node, name) && (usage == Usage::Response || !keeps_null(field)))
            .map(|(name, _)| name.clone())
            .collect();
        let Value::Object(keywords) = node else { return };
        keywords.retain(|keyword, _| !keyword.starts_with("x-flag") && !CLIENT_KEYWORDS.contains(&keyword.as_str()));

        // Our formats are not the standard ones: a JSON Schema `duration` would be ISO 8601.
        if keywords.get("format").is_some_and(|format| format != "date-time")
            && let Some(format) = keywords.remove("format")
        {
            if format == "size" && usage != Usage::Response {
                keywords.insert("type".into(), json!(["string", "integer"]));
            }
            keywords.insert("x-format".into(), format);
        }

        let Some(Value::Object(fields)) = keywords.get_mut("properties") else {
            return;
        };
        for (name, field) in fields {
            let null_is_default = usage != Usage::Response && !required.contains(name) && !rejects_null(field);
            if field["x-optional"] == true || null_is_default {
                *field = nullable(field.take());
            }
        }

        keywords.insert("required".into(), required.into());
        // The alternatives of a flattened union have further fields, and reject unknown ones.
        if !keywords.contains_key("anyOf") {
            keywords.insert("additionalProperties".into(), false.into());
        }
    });

    if usage == Usage::Patch {
        loosen(&mut schema);
    }

    schema
}

/// Turns the schema of a list into a union of `any` and that list.
fn publish_allow_list(schema: &mut Value) {
    let Value::Object(keywords) = schema else { return };
    keywords.remove("x-any");
    let list: Map<_, _> = ["type", "items", "minItems", "maxItems", "uniqueItems"]
        .into_iter()
        .filter_map(|keyword| keywords.remove_entry(keyword))
        .collect();
    keywords.insert("anyOf".into(), json!([{ "type": "string", "const": ANY }, list]));
}

/// In a merge patch, any member of an object may be omitted or null, except inside a list.
fn loosen(schema: &mut Value) {
    let Value::Object(keywords) = schema else { return };
    keywords.remove("required");
    keywords.remove("default");

    for (keyword, value) in keywords {
        let members = match (keyword.as_str(), value) {
            ("properties", Value::Object(fields)) => {
                fields.retain(|_, field| field["readOnly"] != true);
                fields.values_mut().collect()
            }
            ("additionalProperties", values @ Value::Object(_)) => vec![values],
            ("anyOf", Value::Array(variants)) => {
                variants.iter_mut().for_each(loosen);
                Vec::new()
            }
            _ => Vec::new(),
        };

        for member in members {
            loosen(member);
            if !rejects_null(member) {
                *member = nullable(member.take());
            }
        }
    }
}

/// After a merge patch, puts back the nulls of the fields that would otherwise keep their current value, and of
/// those that validation must reject.
pub fn restore_nulls(schema: &Value, patch: &Value, merged: &mut Value) {
    let schema = argosy_model::schema::variant(schema, merged);
    for (name, value) in patch.as_object().into_iter().flatten() {
        let (Some(field), Value::Object(merged)) = (argosy_model::schema::member(schema, name), &mut *merged) else {
            continue;
        };
        if value.is_null() && (keeps_null(field) || rejects_null(field)) {
            merged.insert(name.clone(), Value::Null);
        } else if let Some(inner) = merged.get_mut(name) {
            restore_nulls(field, value, inner);
        }
    }
}

/// Returns a schema that also accepts null.
pub fn nullable(mut schema: Value) -> Value {
    let add = |list: &mut Vec<Value>, value: Value| {
        if !list.contains(&value) {
            list.push(value);
        }
    };
    for (keyword, value) in schema.as_object_mut().into_iter().flatten() {
        match (keyword.as_str(), value) {
            ("type", Value::Array(names)) => add(names, "null".into()),
            ("type", name) => *name = json!([name.take(), "null"]),
            ("enum", Value::Array(values)) => add(values, Value::Null),
            ("anyOf", Value::Array(variants)) => add(variants, json!({ "type": "null" })),
            _ => {}
        }
    }
    schema
}

/// Returns whether `schema` describes a secret.
pub fn is_secret(schema: &Value) -> bool {
    schema["x-secret"] == true
}

/// Returns whether null is an error instead of standing for the field's default.
pub fn rejects_null(field: &Value) -> bool {
    field["x-not-null"] == true
}

/// Returns whether omitting the field keeps its current value, so that only null removes it.
pub fn keeps_null(field: &Value) -> bool {
    field["x-keep"] == true || field["x-secret"] == true
}
