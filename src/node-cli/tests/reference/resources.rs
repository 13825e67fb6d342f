//! The resource reference, from the JSON Schemas of the admin API.

use argosy_api::kinds::{input_schema, output_schema};
use argosy_model::catalog::Kind;
use argosy_model::schema::{is_allow_list, is_required, properties};
use serde_json::Value;

use super::{code_list, table};

const INTRODUCTION: &str = "\
# Resources

The configuration consists of objects, each with a `kind`, a `name` and a `spec`. This page lists the fields of each
spec, as `argosy apply` and the admin API accept them.

`a.b` is the field `b` of the object `a`, `a[]` is an item of a list, and `a.*` is a value of a map. Durations are written
`90s`, `10m` or `30d`, sizes `64KiB` or `5GiB`, and times in RFC 3339. Secrets are never returned.

A field of the type \"`any` or list\" is an allow list: `any` sets no restriction, and an empty list allows nothing.
";

pub fn page() -> String {
    let mut page = INTRODUCTION.to_owned();
    let mut kinds = Kind::ALL;
    kinds.sort_by_key(|kind| kind.as_str());
    for kind in kinds {
        let metadata = kind.metadata();
        page += &format!(
            "\n## {}\n\n{}\n\nAPI collection: `/api/v1/{}`. Changes require the role `{}`.\n\n",
            metadata.name,
            kind.schema()["description"].as_str().unwrap(),
            metadata.plural,
            metadata.write_role.as_str(),
        );
        let mut input = Vec::new();
        let mut output = Vec::new();
        collect(input_schema(kind), "", &mut input);
        collect(output_schema(kind), "", &mut output);
        output.retain(|[path, ..]| input.iter().all(|[other, ..]| other != path));
        page += &table(["Field", "Type", "Default", "Limits", "Description"], input);
        if !output.is_empty() {
            let rows = output.into_iter().map(|[path, kind, _, _, text]| [path, kind, text]);
            page += &format!(
                "\nOnly in responses:\n\n{}",
                table(["Field", "Type", "Description"], rows)
            );
        }
    }
    page
}

/// Adds a row for every field below `schema`, which describes the value at `path`.
fn collect(schema: &Value, path: &str, rows: &mut Vec<[String; 5]>) {
    for (name, field) in properties(schema) {
        let path = format!("{path}.{name}").trim_start_matches('.').to_owned();
        let default = match &field["default"] {
            _ if is_required(schema, name) => "required".to_owned(),
            Value::String(text) if !text.is_empty() => format!("`{text}`"),
            Value::Array(items) if !items.is_empty() => code_list(items.iter().map(plain)),
            value @ (Value::Bool(_) | Value::Number(_)) => format!("`{value}`"),
            _ => String::new(),
        };
        rows.push([
            format!("`{path}`"),
            type_name(field),
            default,
            limits(field),
            description(field),
        ]);
        collect(field, &path, rows);
    }
    for (keyword, suffix) in [("items", "[]"), ("additionalProperties", ".*")] {
        if schema[keyword].is_object() {
            collect(&schema[keyword], &format!("{path}{suffix}"), rows);
        }
    }
    for variant in schema["anyOf"].as_array().into_iter().flatten() {
        let first = rows.len();
        let mut variant = variant.clone();
        if let Some(Value::Object(fields)) = variant.get_mut("properties") {
            fields.retain(|name, _| schema["properties"].get(name).is_none());
        }
        let variant = &variant;
        collect(variant, path, rows);
        // Each variant with a single field is an alternative to the others, and the variant describes that field.
        if let [[_, _, default, _, text]] = &mut rows[first..] {
            default.clear();
            if text.is_empty() {
                *text = description(variant);
            }
        }
    }
}

fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn type_name(field: &Value) -> String {
    if let Some(variants) = field["anyOf"].as_array() {
        let mut names: Vec<_> = variants.iter().map(type_name).collect();
        names.dedup();
        return names.join(" or ");
    }
    if let Some(kind) = field["x-ref"].as_str() {
        return format!("[{kind}](#{kind}) name");
    }
    match (field["type"].as_str(), field["format"].as_str()) {
        _ if field["x-secret"] == true => "secret".to_owned(),
        _ if is_allow_list(field) => format!("`any` or list of {}", type_name(&field["items"])),
        (Some("array"), _) => format!("list of {}", type_name(&field["items"])),
        (Some("object"), _) if field["additionalProperties"].is_object() => "map".to_owned(),
        (Some("string") | None, Some(name)) | (Some(name), _) => name.to_owned(),
        (None, None) => "any".to_owned(),
    }
}

fn limits(field: &Value) -> String {
    let mut limits = Vec::new();
    for (min, max, unit) in [
        ("minimum", "maximum", ""),
        ("x-min", "x-max", ""),
        ("minLength", "maxLength", " characters"),
        ("minItems", "maxItems", " items"),
        ("minProperties", "maxProperties", " entries"),
    ] {
        limits.extend(match (field.get(min).map(plain), field.get(max).map(plain)) {
            (Some(min), Some(max)) if min == max => Some(format!("{min}{unit}")),
            (Some(min), Some(max)) => Some(format!("{min} to {max}{unit}")),
            (Some(min), None) => (min != "0").then(|| format!("at least {min}{unit}")),
            (None, max) => max.map(|max| format!("at most {max}{unit}")),
        });
    }
    if field["x-allow-zero"] == true {
        limits.push("or 0".to_owned());
    }
    if let Some(values) = field["enum"].as_array().or(field["items"]["enum"].as_array()) {
        limits.push(code_list(values.iter().map(plain)));
    }
    limits.join(", ")
}

/// Returns the description of a field, followed by those of its enum values.
fn description(field: &Value) -> String {
    let mut text = field["description"].as_str().unwrap_or_default().to_owned();
    if field["readOnly"] == true {
        text += " Read-only.";
    }
    let scalar = field.get("items").unwrap_or(field);
    for value in scalar["enum"].as_array().into_iter().flatten().map(plain) {
        if let Some(meaning) = scalar["x-enum-descriptions"][&value].as_str() {
            text += &format!("<br>`{value}`: {meaning}");
        }
    }
    text
}
