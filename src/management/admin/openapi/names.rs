//! The names of operations, tags and types, which become those of functions, modules and classes in generated clients.

use argosy_api::operation::Declaration;
use argosy_model::catalog::Kind;
use argosy_model::openapi::{camel_case, pascal_case, resolve};
use argosy_model::schema::properties;
use serde_json::{Value, json};

/// The keyword under which [`mark_types`] stores the `name` and `description` of a type. It is not published.
pub(super) const TYPE: &str = "x-type";

/// Returns the name of a kind's schema.
pub(super) fn kind_name(kind: Kind) -> String {
    pascal_case(kind.as_str())
}

/// Returns the ID of an operation: the name of its type, with the kind if it exists for several.
pub(super) fn operation_id(declaration: &Declaration, kind: Option<Kind>) -> String {
    let name = match (declaration.name, kind) {
        // `deletePartner` deletes only the object, as for every kind.
        ("DeletePartner", _) => "OffboardPartner".to_owned(),
        // `export` is a reserved word in JavaScript.
        ("Export", _) => "ExportObjects".to_owned(),
        ("ListObjects", Some(kind)) => format!("List-{}", kind.metadata().plural),
        ("GetRotation", Some(kind)) => format!("Get{}Rotation", kind_name(kind)),
        ("RotateKey", Some(kind)) => format!("Rotate{}", kind_name(kind)),
        (name, Some(kind)) => name.replace("Object", &kind_name(kind)),
        (name, None) => name.to_owned(),
    };
    camel_case(&name)
}

/// Returns the tag of an operation: the collection of objects in its path, or else the subject of its module.
pub(super) fn tag(declaration: &Declaration, path: &str) -> String {
    let collection = path.split('/').nth(3).unwrap_or_default();
    if Kind::ALL.iter().any(|kind| kind.metadata().plural == collection) {
        return collection.to_owned();
    }

    match declaration.module.rsplit("::").next().unwrap_or_default() {
        "handlers" => Kind::EventHandler.metadata().plural.to_owned(),
        "partner_removal" => Kind::Partner.metadata().plural.to_owned(),
        subject => subject.replace('_', "-"),
    }
}

/// Marks the nodes of a simplified schema with their Rust types. `definitions` is the standard schema of the same type.
pub(super) fn mark_types(mut simplified: Value, definitions: &Value) -> Value {
    mark(&mut simplified, definitions, definitions);
    simplified
}

fn mark(node: &mut Value, standard: &Value, root: &Value) {
    if !node.is_object() {
        return;
    }

    if let Some(reference) = standard["$ref"].as_str() {
        let definition = resolve(root, standard);
        // A `BoxedDefault` has the JSON of its content.
        let name = reference.trim_start_matches("#/$defs/").trim_start_matches("Boxed");
        node[TYPE] = json!({ "name": name, "description": definition["description"] });
        mark(node, definition, root);
    }

    mark_fields(node, standard, root);
    for keyword in ["items", "additionalProperties"] {
        if let Some(child) = node.get_mut(keyword) {
            mark(child, &standard[keyword], root);
        }
    }

    let alternatives = standard["anyOf"].as_array().or(standard["oneOf"].as_array());
    let alternatives: Vec<_> = alternatives
        .into_iter()
        .flatten()
        .filter(|one| one["type"] != "null")
        .collect();
    if let [only] = alternatives[..] {
        mark(node, only, root);
    } else if let Some(Value::Array(variants)) = node.get_mut("anyOf") {
        for (variant, alternative) in variants.iter_mut().zip(alternatives) {
            mark(variant, alternative, root);
            // The alternatives of a flattened union repeat the common fields.
            mark_fields(variant, standard, root);
        }
    }
}

fn mark_fields(node: &mut Value, standard: &Value, root: &Value) {
    for (name, standard) in properties(standard) {
        if let Some(field) = node.get_mut("properties").and_then(|fields| fields.get_mut(name)) {
            mark(field, standard, root);
        }
    }
}
