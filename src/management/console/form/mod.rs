//! Forms that are generated from the schemas of the admin API.

pub mod draft;
pub mod drop_zone;
pub mod labels;
pub mod layout;
pub mod sources;
pub mod widgets;

use argosy_api::kinds::input_schema;
use argosy_model::schema::{omit_defaults, retain};

use crate::prelude::*;

/// Returns the schema of the form for `spec`. See [`layout::schema`].
pub fn form_schema(kind: Kind, spec: &Value) -> Value {
    layout::schema(kind, input_schema(kind), spec)
}

/// Like [`form_schema`], with the field that asks how to obtain a key. [`sources::resolve`] removes it from a spec.
pub fn edit_schema(kind: Kind, spec: &Value) -> Value {
    let mut schema = form_schema(kind, spec);
    sources::adapt(kind, &mut schema, spec);
    schema
}

/// Returns `spec` without secrets, computed fields and default values.
pub fn compact_spec(kind: Kind, spec: &Value) -> Value {
    let schema = form_schema(kind, spec);
    let mut spec = spec.clone();
    // A PEM bundle can contain a private key although its field is not a secret.
    let has_key = |value: &Value| value.as_str().is_some_and(|text| text.contains("PRIVATE KEY"));
    retain(&schema, &mut spec, &|field, value| {
        field.is_some_and(|field| field["x-secret"] != true && field["x-hidden"] != true) && !has_key(value)
    });
    omit_defaults(&schema, &mut spec);
    retain(&schema, &mut spec, &|field, value| {
        *value != json!({}) || field.is_some_and(|field| field["default"].is_null())
    });
    spec
}

/// Returns an object without its secrets, as a document for `argosy apply`.
pub fn to_yaml(kind: Kind, name: &str, spec: &Value) -> String {
    let object = json!({ "kind": kind, "name": name, "spec": compact_spec(kind, spec) });
    argosy_api::yaml::to_string(&object)
}
