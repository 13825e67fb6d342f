//! Generates JSON Schemas in a simplified form, and walks JSON values alongside them.
//!
//! A simplified schema has no `$ref` and no null types. Each node is a struct (`properties`), a map
//! (`additionalProperties`), a list (`items`), a scalar, or a union (`anyOf`). A struct with a flattened tagged enum is a
//! union that also has `properties`: its own fields, which each alternative repeats. `CONTRIBUTING.md` lists the `x-`
//! keywords that fields can carry.

use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value};

/// Returns the simplified schema of `T`, which must not be a recursive type.
pub fn of<T: JsonSchema>() -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.inline_subschemas = true;
        settings.meta_schema = None;
    });
    let mut schema = settings.into_generator().into_root_schema_for::<T>().to_value();
    simplify(&mut schema);
    schema
}

/// Returns the standard schema of `T`, whose `$defs` have the names of the types that [`of`] inlines.
pub fn with_definitions<T: JsonSchema>() -> Value {
    schemars::schema_for!(T).to_value()
}

fn simplify(schema: &mut Value) {
    let Value::Object(node) = schema else { return };
    if let Some(Value::Array(mut variants)) = node.remove("anyOf").or_else(|| node.remove("oneOf")) {
        if remove_all(&mut variants, |variant| variant["type"] == "null") {
            node.insert("x-optional".into(), true.into());
        }
        if let Some(Value::Object(common)) = node.get_mut("properties") {
            for fields in variants
                .iter_mut()
                .filter_map(|variant| variant["properties"].as_object_mut())
            {
                fields.extend(common.clone());
            }
            common.values_mut().for_each(simplify);
            node.remove("unevaluatedProperties");
        }

        variants.iter_mut().for_each(simplify);
        simplify_union(node, variants);
        return;
    }

    if let Some(Value::Array(types)) = node.get_mut("type")
        && remove_all(types, |name| name == "null")
    {
        let name = types.pop().unwrap_or_default();
        node.insert("type".into(), name);
        node.insert("x-optional".into(), true.into());
        if let Some(Value::Array(values)) = node.get_mut("enum") {
            remove_all(values, Value::is_null);
        }
    }

    let required = node.get("required").cloned().unwrap_or_default();
    if let Some(Value::Object(properties)) = node.get_mut("properties") {
        for (name, property) in properties {
            if let (true, Value::Object(property)) = (contains(&required, name), property) {
                property.remove("default");
            }
        }
    }

    for_each_child(schema, simplify);
}

/// Stores `variants` in `node`: merged if there is only one, and as an `enum` if they are all constants.
fn simplify_union(node: &mut Map<String, Value>, mut variants: Vec<Value>) {
    if let [Value::Object(only)] = variants.as_mut_slice()
        && !only.contains_key("const")
    {
        for (keyword, value) in std::mem::take(only) {
            node.entry(keyword).or_insert(value);
        }
    } else if variants.iter().all(|variant| variant["const"].is_string()) {
        let describe = |variant: &Value| Some((variant["const"].as_str()?.to_owned(), variant["description"].clone()));
        let descriptions: Map<_, _> = variants.iter().filter_map(describe).collect();
        let values = variants.iter().map(|variant| variant["const"].clone());
        node.insert("type".into(), "string".into());
        node.insert("enum".into(), values.collect());
        node.insert("x-enum-descriptions".into(), descriptions.into());
    } else {
        node.insert("anyOf".into(), variants.into());
    }
}

/// Removes the matching values and returns whether there were any.
fn remove_all(values: &mut Vec<Value>, matches: impl Fn(&Value) -> bool) -> bool {
    let before = values.len();
    values.retain(|value| !matches(value));
    values.len() < before
}

fn contains(list: &Value, name: &str) -> bool {
    list.as_array().is_some_and(|list| list.iter().any(|item| item == name))
}

/// Returns whether `name` is a required property of the struct `schema`.
pub fn is_required(schema: &Value, name: &str) -> bool {
    contains(&schema["required"], name)
}

/// Returns whether `schema` describes an [`AllowList`](crate::catalog::AllowList): a list that can also be `any`.
pub fn is_allow_list(schema: &Value) -> bool {
    schema["x-any"] == true
}

/// Returns whether `schema` describes a filter: a list that selects everything if it is empty.
pub fn is_filter_list(schema: &Value) -> bool {
    schema["x-any-if-empty"] == true
}

/// Returns whether a request can give `any` in place of the list that `schema` describes.
pub fn accepts_any(schema: &Value) -> bool {
    is_allow_list(schema) || is_filter_list(schema)
}

/// Iterates over the properties of a struct. Other nodes have none.
pub fn properties(schema: &Value) -> impl Iterator<Item = (&String, &Value)> {
    schema["properties"].as_object().into_iter().flatten()
}

/// Returns the fields at any depth and of every alternative, each with its dotted path. A path omits indexes and keys.
pub fn nested_fields(schema: &Value) -> Vec<(String, &Value)> {
    let mut fields = Vec::new();
    for (name, field) in properties(schema) {
        fields.push((name.clone(), field));
        for (path, inner) in nested_fields(field) {
            fields.push((format!("{name}.{path}"), inner));
        }
    }
    let alternatives = schema["anyOf"].as_array().into_iter().flatten();
    let entries = schema.get("items").or(schema.get("additionalProperties"));
    for child in alternatives.chain(entries) {
        fields.extend(nested_fields(child));
    }
    fields
}

/// Calls `visit` for each schema that is directly nested in `schema`.
pub fn for_each_child(schema: &mut Value, mut visit: impl FnMut(&mut Value)) {
    for (keyword, value) in schema.as_object_mut().into_iter().flatten() {
        match (keyword.as_str(), value) {
            ("properties", Value::Object(properties)) => properties.values_mut().for_each(&mut visit),
            ("anyOf", Value::Array(variants)) => variants.iter_mut().for_each(&mut visit),
            ("items" | "additionalProperties", child @ Value::Object(_)) => visit(child),
            _ => {}
        }
    }
}

/// Calls `visit` for `schema` and every schema nested in it, at any depth.
pub fn for_each_node(schema: &mut Value, visit: &mut dyn FnMut(&mut Value)) {
    for_each_child(schema, |child| for_each_node(child, visit));
    visit(schema);
}

/// Returns the JSON Schema name of the type of `value`.
pub fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// Returns the alternative of a union that describes `value`.
///
/// A value without a tag selects the alternative whose tag has a default. Returns `schema` itself if it is not a union,
/// or if no alternative fits.
pub fn variant<'s>(schema: &'s Value, value: &Value) -> &'s Value {
    let Some(variants) = schema["anyOf"].as_array() else {
        return schema;
    };
    let same_type = || variants.iter().filter(|variant| variant["type"] == type_name(value));
    let fits = |variant: &&Value| {
        let is_given = |(name, property): (&String, &Value)| {
            !is_required(variant, name) || property["x-secret"] == true || !value[name].is_null()
        };
        match tag(variant) {
            Some((name, tag)) if value[name].is_null() => variant["properties"][name]["default"] == tag,
            Some((name, tag)) => value[name] == tag,
            None => variant.get("const").is_none_or(|constant| constant == value) && properties(variant).all(is_given),
        }
    };
    let only = || {
        if same_type().count() == 1 {
            same_type().next()
        } else {
            None
        }
    };
    same_type().find(fits).or_else(only).unwrap_or(schema)
}

/// Returns the properties of a struct whose `x-types` do not include `type_name`.
pub fn fields_of_other_types<'s>(schema: &'s Value, type_name: &str) -> Vec<&'s str> {
    properties(schema)
        .filter(|(_, field)| field["x-types"].is_array() && !contains(&field["x-types"], type_name))
        .map(|(name, _)| name.as_str())
        .collect()
}

/// Returns the name and value of the field that identifies an alternative of a tagged union.
pub fn tag(variant: &Value) -> Option<(&str, &str)> {
    properties(variant).find_map(|(name, property)| Some((name.as_str(), property["const"].as_str()?)))
}

/// Returns the schema of the member `name` of a struct or map.
pub fn member<'s>(schema: &'s Value, name: &str) -> Option<&'s Value> {
    let values = || schema.get("additionalProperties").filter(|values| values.is_object());
    schema["properties"].get(name).or_else(values)
}

/// Calls `visit` with `value` and every value nested in it, each with its schema.
///
/// Members that the schema does not describe are skipped.
pub fn walk(schema: &Value, value: &Value, visit: &mut dyn FnMut(&Value, &Value)) {
    if schema.get("anyOf").is_some() {
        visit(schema, value);
    }
    let schema = variant(schema, value);
    visit(schema, value);
    match value {
        Value::Array(items) => items.iter().for_each(|item| walk(&schema["items"], item, visit)),
        Value::Object(members) => {
            for (name, value) in members {
                if let Some(schema) = member(schema, name) {
                    walk(schema, value, visit);
                }
            }
        }
        _ => {}
    }
}

/// Keeps only the struct fields for which `keep` returns true, at any depth.
///
/// `keep` receives the field's schema (`None` if it has none) and its value. The inside of a secret is left alone.
pub fn retain(schema: &Value, value: &mut Value, keep: &dyn Fn(Option<&Value>, &Value) -> bool) {
    let schema = variant(schema, value);
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| retain(&schema["items"], item, keep)),
        Value::Object(members) if schema["x-secret"] != true => members.retain(|name, value| {
            let is_map_entry = schema["additionalProperties"].is_object();
            let schema = member(schema, name);
            let retained = is_map_entry || keep(schema, value);
            if let (true, Some(schema)) = (retained, schema) {
                retain(schema, value, keep);
            }
            retained
        }),
        _ => {}
    }
}

/// Removes every field that has its default value, at any depth.
pub fn omit_defaults(schema: &Value, value: &mut Value) {
    retain(schema, value, &|schema, value| {
        *value != *schema.map_or(&Value::Null, |schema| &schema["default"])
    });
}

/// Replaces each list marked `x-bitmask` with a number, in which bit N stands for the Nth value of the items' `enum`.
pub fn pack_bitmasks(schema: &Value, value: &mut Value) {
    let schema = variant(schema, value);
    match value {
        Value::Array(items) if schema["x-bitmask"] == true => {
            let known = schema["items"]["enum"].as_array().into_iter().flatten().enumerate();
            let bits = known.filter(|(_, name)| items.contains(name)).map(|(bit, _)| 1 << bit);
            *value = bits.sum::<u64>().into();
        }
        Value::Array(items) => items.iter_mut().for_each(|item| pack_bitmasks(&schema["items"], item)),
        Value::Object(members) => {
            for (name, value) in members {
                pack_bitmasks(member(schema, name).unwrap_or(&Value::Null), value);
            }
        }
        _ => {}
    }
}

fn name_empty_allow_lists(schema: &Value, value: &mut Value) {
    let chosen = variant(schema, value);
    match value {
        Value::Array(entries) if entries.is_empty() && is_allow_list(schema) => *value = "none".into(),
        Value::Array(entries) => {
            for entry in entries {
                name_empty_allow_lists(&chosen["items"], entry);
            }
        }
        Value::Object(members) => {
            for (name, value) in members {
                name_empty_allow_lists(member(chosen, name).unwrap_or(&Value::Null), value);
            }
        }
        _ => {}
    }
}

/// Returns `value`, which is at the dotted `path` within `schema`, with `none` for each empty allow list. Such a list
/// denies everything, so it must not look like an unset field.
pub fn for_display(schema: &Value, path: &str, value: &Value) -> Value {
    let mut names = path.split('.').filter(|name| !name.is_empty());
    let mut value = value.clone();
    if let Some(field) = names.try_fold(schema, |parent, name| member(parent, name)) {
        name_empty_allow_lists(field, &mut value);
    }
    value
}

/// Returns the highest `x-since` feature level of the fields in `value` that differ from their defaults.
pub fn feature_level(schema: &Value, mut value: Value) -> u32 {
    omit_defaults(schema, &mut value);
    let mut level = 0;
    walk(schema, &value, &mut |schema, _| {
        level = level.max(schema["x-since"].as_u64().unwrap_or(0));
    });
    u32::try_from(level).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Serialize};
    use serde_json::json;
    use smart_default::SmartDefault;

    use super::*;

    #[derive(Debug, PartialEq, SmartDefault, Serialize, Deserialize, JsonSchema)]
    #[serde(default, deny_unknown_fields)]
    struct Sample {
        #[default(3)]
        retries: u32,
        #[schemars(extend("x-since" = 2))]
        newer: bool,
        tags: Option<Vec<String>>,
        inner: Inner,
        by_node: BTreeMap<String, Inner>,
        target: Option<Target>,
    }

    #[derive(Debug, PartialEq, SmartDefault, Serialize, Deserialize, JsonSchema)]
    #[serde(default, deny_unknown_fields)]
    struct Inner {
        #[default(true)]
        enabled: bool,
        note: String,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
    #[serde(tag = "type", rename_all = "kebab-case")]
    enum Target {
        Local {
            #[serde(default)]
            path: String,
        },
        #[schemars(extend("x-since" = 3))]
        Remote { host: String },
    }

    fn full(value: &Value) -> Value {
        serde_json::to_value(Sample::deserialize(value).unwrap()).unwrap()
    }

    #[test]
    fn omit_defaults_keeps_only_non_default_fields() {
        for minimal in [
            json!({}),
            json!({ "retries": 0, "tags": [] }),
            json!({ "inner": { "enabled": false } }),
            json!({ "by_node": { "a": {}, "b": { "note": "x" } } }),
            json!({ "target": { "type": "local" } }),
        ] {
            let mut value = full(&minimal);
            omit_defaults(&of::<Sample>(), &mut value);
            assert_eq!(value, minimal);
        }
    }

    #[test]
    fn only_empty_allow_lists_are_displayed_as_none() {
        let schema = of::<crate::catalog::Account>();
        for (path, value, expected) in [
            ("allowed_networks", json!([]), json!("none")),
            ("restrictions.hours", json!([]), json!("none")),
            ("groups", json!([]), json!([])),
            (
                "",
                json!({ "allowed_networks": [] }),
                json!({ "allowed_networks": "none" }),
            ),
        ] {
            assert_eq!(for_display(&schema, path, &value), expected, "{path}");
        }
    }

    #[test]
    fn feature_level_counts_only_used_fields() {
        for (value, level) in [
            (json!({ "newer": false, "target": { "type": "local" } }), 0),
            (json!({ "newer": true }), 2),
            (json!({ "newer": true, "target": { "type": "remote", "host": "h" } }), 3),
        ] {
            assert_eq!(feature_level(&of::<Sample>(), full(&value)), level, "{value}");
        }
    }
}
