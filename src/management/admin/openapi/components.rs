//! Moves structs, enums and repeated parameters into the components of the document, in a form that generators handle.

use std::collections::BTreeMap;

use argosy_api::kinds::schema::{Usage, publish};
use argosy_model::catalog::Kind;
use argosy_model::openapi::{pascal_case, schema_ref};
use argosy_model::schema::{properties, tag};
use serde_json::{Map, Value, json};

use super::names::{TYPE, kind_name};

/// The keywords that describe a type. All others describe the field that has it.
const TYPE_KEYWORDS: [&str; 9] = [
    "additionalProperties",
    "anyOf",
    "enum",
    "properties",
    "required",
    "type",
    "x-enum-descriptions",
    "x-exclusive",
    "x-exclusive-required",
];

/// The keywords that are of no use to a client. Generators would name a class after a `title`, which is a heading.
const OMITTED_KEYWORDS: [&str; 9] = [
    "title",
    "x-also-status",
    "x-bitmask",
    "x-certificates",
    "x-explicit",
    "x-file",
    "x-filter",
    "x-not-null",
    "x-optional",
];

/// The names that generated clients or their languages have taken.
const RESERVED_NAMES: [&str; 8] = [
    "Client", "Error", "File", "Object", "Options", "Record", "Request", "Response",
];

/// The named schemas of the document.
#[derive(Default)]
pub(super) struct Schemas(pub(super) Map<String, Value>);

impl Schemas {
    /// Publishes a simplified schema, with a reference in place of each struct, enum and union of structs.
    ///
    /// Each is named after its Rust type. If it has none, or another schema has that name, it is named after its place,
    /// which starts with `place`. The structs of requests end in `Input` or `Patch`.
    pub(super) fn add(&mut self, simplified: &Value, place: &str, usage: Usage) -> Value {
        let mut schema = publish(simplified, usage);
        self.extract(&mut schema, place, usage);
        schema
    }

    fn extract(&mut self, node: &mut Value, place: &str, usage: Usage) {
        normalize(node, usage);

        let Value::Object(keywords) = node else { return };
        let rust_type = keywords.remove(TYPE).unwrap_or_default();
        let name = rust_type["name"]
            .as_str()
            .map(pascal_case)
            .filter(|name| !is_reserved(name));
        let name = name.as_deref().unwrap_or(place);

        let mut variants = node["anyOf"].as_array().into_iter().flatten();
        let has_fields = node["properties"].is_object() || variants.any(|variant| variant["properties"].is_object());
        self.extract_children(node, name, usage);
        if !has_fields && !node["enum"].is_array() {
            return;
        }

        let Value::Object(keywords) = node else { return };
        let mut definition: Map<_, _> = TYPE_KEYWORDS
            .iter()
            .filter_map(|keyword| keywords.remove_entry(*keyword))
            .collect();
        let is_nullable = remove_null(&mut definition);
        if let Some(description) = rust_type.get("description").filter(|text| text.is_string()) {
            definition.insert("description".into(), description.clone());
            keywords.retain(|_, value| value != description);
        }

        let suffix = match usage {
            Usage::Put if has_fields => "Input",
            Usage::Patch if has_fields => "Patch",
            _ => "",
        };
        let names = [name, place].map(|name| format!("{}{suffix}", name.strip_suffix("Input").unwrap_or(name)));
        let reference = self.insert(names, definition.into());
        if is_nullable {
            node["anyOf"] = json!([reference, { "type": "null" }]);
        } else {
            node["$ref"] = reference["$ref"].clone();
        }
    }

    fn extract_children(&mut self, node: &mut Value, name: &str, usage: Usage) {
        for (keyword, value) in node.as_object_mut().into_iter().flatten() {
            match (keyword.as_str(), value) {
                ("properties", Value::Object(fields)) => {
                    for (field, schema) in fields {
                        self.extract(schema, &format!("{name}{}", pascal_case(field)), usage);
                    }
                }
                ("anyOf", Value::Array(variants)) => {
                    for variant in variants {
                        let place = prepare_variant(variant, name);
                        self.extract(variant, &place, usage);
                    }
                }
                ("items", items) => {
                    // A merge patch replaces a list as a whole.
                    let usage = if usage == Usage::Patch { Usage::Put } else { usage };
                    self.extract(items, &format!("{name}Item"), usage);
                }
                ("additionalProperties", values @ Value::Object(_)) => {
                    self.extract(values, &format!("{name}Value"), usage)
                }
                _ => {}
            }
        }
    }

    /// Stores `definition` under the first name that no other schema has, and returns a reference to it.
    fn insert(&mut self, names: [String; 2], definition: Value) -> Value {
        let is_free = |name: &&String| self.0.get(*name).is_none_or(|existing| *existing == definition);
        let name = match names.iter().find(is_free) {
            Some(name) => name.clone(),
            // A test rejects this name, so that one of the types gets renamed.
            None => format!("{}_{}", names[0], self.0.len()),
        };

        let reference = schema_ref(&name);
        self.0.insert(name, definition);
        reference
    }
}

fn is_reserved(name: &str) -> bool {
    RESERVED_NAMES.contains(&name) || Kind::ALL.into_iter().any(|kind| kind_name(kind) == name)
}

/// Rewrites the keywords of one node that generators reject or misread.
fn normalize(node: &mut Value, usage: Usage) {
    if *node == true {
        *node = json!({});
    }
    let Value::Object(keywords) = node else { return };
    keywords.retain(|keyword, value| {
        !OMITTED_KEYWORDS.contains(&keyword.as_str()) && !value.is_null() && *value != json!([])
    });

    // A generated client sends each `default`, although the server's can depend on other fields.
    if let Some(default) = keywords.remove("default").filter(|default| !default.is_object()) {
        keywords.insert("x-default".into(), default);
    }

    // Generators ignore a constant that has a list of types.
    if keywords.get("const").is_some_and(Value::is_string) {
        keywords.insert("type".into(), "string".into());
    }

    // Later versions may add fields to a response.
    if usage == Usage::Response {
        keywords.retain(|keyword, value| keyword != "additionalProperties" || *value != false);
    }

    if keywords.contains_key("anyOf") {
        distribute_shared_fields(keywords);
    }

    let ignored = keywords.remove("x-ignored").unwrap_or_default();
    for name in ignored.as_array().into_iter().flatten().filter_map(Value::as_str) {
        node["properties"][name] = json!({ "description": "Ignored" });
    }
}

/// Moves the common fields of a flattened union into its alternatives, because generators read only those.
fn distribute_shared_fields(union: &mut Map<String, Value>) {
    let Some(Value::Object(common)) = union.remove("properties") else {
        return;
    };
    let required = union.remove("required").unwrap_or_default();
    union.remove("type");

    let variants = union.get_mut("anyOf").and_then(Value::as_array_mut);
    for variant in variants.into_iter().flatten() {
        if let Some(Value::Object(fields)) = variant.get_mut("properties") {
            for (name, field) in &common {
                fields.entry(name).or_insert_with(|| field.clone());
            }
        }
        if let (Some(Value::Array(own)), Value::Array(required)) = (variant.get_mut("required"), &required) {
            own.retain(|name| !required.contains(name));
            own.extend_from_slice(required);
        }
    }
}

/// Prepares an alternative of the union `name`, and returns the name of its place.
fn prepare_variant(variant: &mut Value, name: &str) -> String {
    // After a constant that does not match, a generated Python client tries no further alternative. After an enum, it does.
    if let Some(constant) = variant["const"].as_str() {
        let place = format!("{}Keyword", pascal_case(constant));
        *variant = json!({ "type": "string", "enum": [constant], "description": variant["description"] });
        return place;
    }

    if let Some((_, value)) = tag(variant) {
        let place = format!("{name}{}", pascal_case(value));
        variant[TYPE] = json!({ "description": variant["description"] });
        return place;
    }

    let first_field = properties(variant).next().map(|(field, _)| pascal_case(field));
    format!("{name}{}", first_field.unwrap_or_default())
}

/// Makes a schema reject null, and returns whether it has accepted null.
fn remove_null(definition: &mut Map<String, Value>) -> bool {
    let mut was_nullable = false;
    for (keyword, null) in [
        ("type", json!("null")),
        ("enum", Value::Null),
        ("anyOf", json!({ "type": "null" })),
    ] {
        if let Some(Value::Array(values)) = definition.get_mut(keyword) {
            was_nullable |= values.contains(&null);
            values.retain(|value| *value != null);
        }
    }

    if let Some(types) = definition.get_mut("type")
        && let Some([only]) = types.as_array().map(Vec::as_slice)
    {
        *types = only.clone();
    }

    was_nullable
}

/// Replaces the most frequent form of each repeated parameter with a reference, and returns those forms by name.
pub(super) fn share_parameters(paths: &mut Map<String, Value>) -> Map<String, Value> {
    let operations = paths
        .values_mut()
        .filter_map(Value::as_object_mut)
        .flat_map(Map::values_mut);
    let mut forms = BTreeMap::<_, Vec<_>>::new();
    for parameter in operations
        .filter_map(|operation| operation["parameters"].as_array_mut())
        .flatten()
    {
        forms.entry(parameter.to_string()).or_default().push(parameter);
    }

    let mut repeated: Vec<_> = forms.into_values().filter(|uses| uses.len() > 1).collect();
    repeated.sort_by_key(|uses| std::cmp::Reverse(uses.len()));

    let mut shared = Map::new();
    for uses in repeated {
        let words = ["name", "in"].map(|key| uses[0][key].as_str().unwrap_or_default());
        let name = pascal_case(&words.join("-"));
        if shared.contains_key(&name) {
            continue;
        }

        shared.insert(name.clone(), uses[0].clone());
        for parameter in uses {
            *parameter = json!({ "$ref": format!("#/components/parameters/{name}") });
        }
    }

    shared
}
