//! Generates the OpenAPI 3.1 document of the admin API from the declarations of its operations.

use argosy_api::Problem;
use argosy_api::changes::Changed;
use argosy_api::kinds::schema::{Usage, publish};
use argosy_api::kinds::{input_schema, output_schema};
use argosy_api::objects::{Object, ObjectPage, ObjectPut};
use argosy_api::operation::{Declaration, Part, Place, Requirement};
use argosy_model::catalog::Kind;
use argosy_model::openapi::{Document, OperationDoc, schema_ref};
use argosy_model::schema;
use argosy_model::schema::{for_each_node, is_required, properties};
use serde_json::{Map, Value, json};

use crate::changes::merge;
use crate::dto;
use crate::request::list_query::FilterType;

/// Returns the OpenAPI document.
pub fn document() -> Value {
    let mut paths = Map::new();
    let mut schemas = schemas();
    for declaration in argosy_api::declarations() {
        let mut response = (declaration.response)();
        if response["title"] == "Changed" && response == schema::of::<Changed>() {
            schemas.insert("Changed".to_owned(), response_schema(&response));
            response = schema_ref("Changed");
        }
        for kind in declaration.kinds() {
            let path = paths.entry(declaration.path_for(kind)).or_insert_with(|| json!({}));
            path[declaration.method.to_ascii_lowercase()] = operation(declaration, kind, &response);
        }
    }
    Document {
        title: "Argosy admin API",
        description: "Any node accepts any request. Errors are problem details (RFC 9457).",
        paths,
        schemas,
        security_schemes: Map::from_iter([("token".to_owned(), json!({ "type": "http", "scheme": "bearer" }))]),
    }
    .into_json()
}

fn operation(declaration: &Declaration, kind: Option<Kind>, response: &Value) -> Value {
    let text = declaration.doc.replace("{kind}", kind.map_or("", Kind::as_str));
    let mut paragraphs = text.split("\n\n").map(|paragraph| paragraph.trim().replace('\n', ""));
    let summary = paragraphs.next().unwrap_or_default();

    let mut doc = with_response(summary.trim_end_matches('.'), kind, response);
    for part in &declaration.parts {
        doc = with_part(doc, declaration.method, kind, part);
    }

    if declaration.accepts("dry_run") {
        let description =
            "Why the change is made, as percent-encoded UTF-8. It is required if the change needs approval.";
        doc = doc.header("Argosy-Reason", json!({ "type": "string" }), description);
        doc = doc.response(
            "202",
            "The change was stored, and waits for approval",
            Some(schema_ref("Problem")),
        );
    }

    let mut operation = doc.operation(declaration.method, &declaration.path_for(kind), |name| {
        let part = declaration.parts.iter().find(|part| part.name == name);
        let mut schema = part.map_or(Value::Null, |part| publish(&part.schema, Usage::Put));
        if schema["type"] == "string" {
            schema["minLength"] = 1.into();
        }
        schema
    });

    if let Some(description) = paragraphs.next() {
        operation["description"] = description.into();
    }
    if declaration.is_open_to_tenants {
        operation["x-tenants"] = true.into();
    }

    match (declaration.requirement)(kind) {
        Requirement::Role(role) => operation["x-role"] = role.as_str().into(),
        Requirement::Public => operation["security"] = json!([]),
        Requirement::Authenticated => {}
    }

    operation
}

fn with_response(summary: &str, kind: Option<Kind>, response: &Value) -> OperationDoc {
    if let Some(media_type) = response["x-media-type"].as_str() {
        let mut schema = json!({ "type": "string" });
        if !media_type.starts_with("text/") {
            schema["format"] = "binary".into();
        }
        return OperationDoc::with_media_type(summary, media_type, schema);
    }

    match (response["title"].as_str(), kind.map(kind_name)) {
        _ if response["x-redirect"] == true => OperationDoc::without_content(summary, "303", "Redirect"),
        (Some("ObjectPage"), Some(kind)) => OperationDoc::new(summary, schema_ref(&format!("{kind}List"))),
        (Some("Object"), Some(kind)) => {
            let description = "Respond with 304 if this is the object's current ETag.";
            OperationDoc::new(summary, schema_ref(&kind))
                .header("If-None-Match", json!({ "type": "string" }), description)
                .response("304", "Not modified", None)
        }
        _ => {
            let doc = OperationDoc::new(summary, response_schema(response));
            match response["x-also-status"].as_str() {
                Some(status) => doc.response(status, "The check has failed", Some(response_schema(response))),
                None => doc,
            }
        }
    }
}

fn with_part(doc: OperationDoc, method: &str, kind: Option<Kind>, part: &Part) -> OperationDoc {
    let body_of = |kind, suffix| schema_ref(&format!("{}{suffix}", kind_name(kind)));
    match (part.place, kind) {
        (Place::Path, _) => doc,
        (Place::Body, Some(kind)) if method == "PATCH" => {
            doc.body_as(&merge::MEDIA_TYPES, body_of(kind, "Patch"), true)
        }
        (Place::Body, Some(kind)) => doc.body(body_of(kind, "Put")),
        (Place::Body, None) => doc.body(request_schema(&part.schema)),
        (Place::Content, _) => {
            let schema = json!({ "type": "string", "format": "binary" });
            doc.body_as(&["application/octet-stream"], schema, false)
        }
        (Place::OptionalBody, _) => doc.optional_body(request_schema(&part.schema)),
        (Place::Query, Some(kind)) if part.name == "filters" => {
            dto::filters(kind).into_iter().fold(doc, |doc, (name, value_type)| {
                doc.query(name, filter_schema(value_type), "Only objects that match this value.")
            })
        }
        (Place::Query | Place::Headers, _) => properties(&part.schema).fold(doc, |doc, (name, field)| {
            let mut schema = publish(field, Usage::Put);
            let description = field["description"].as_str().unwrap_or_default();
            if let Value::Object(keywords) = &mut schema {
                keywords.retain(|keyword, value| keyword != "description" && !value.is_null());
            }
            match part.place {
                Place::Headers => doc.header(name, schema, description),
                _ if is_required(&part.schema, name) => doc.required_query(name, schema, description),
                _ => doc.query(name, schema, description),
            }
        }),
    }
}

fn filter_schema(value_type: FilterType) -> Value {
    match value_type {
        FilterType::Bool => json!({ "type": "string", "enum": ["true", "false"] }),
        FilterType::Text => json!({ "type": "string", "maxLength": argosy_api::limits::MAX_FILTER_BYTES }),
        FilterType::Enum(values) => json!({ "type": "string", "enum": values }),
    }
}

fn request_schema(simplified: &Value) -> Value {
    let mut schema = publish(simplified, Usage::Put);
    for_each_node(&mut schema, &mut |node| {
        for name in node["x-ignored"]
            .as_array()
            .cloned()
            .unwrap_or_default()
            .iter()
            .filter_map(Value::as_str)
        {
            node["properties"][name] = json!({ "description": "Ignored" });
        }
    });
    schema
}

/// Later versions may add fields to a response.
fn response_schema(simplified: &Value) -> Value {
    let mut schema = publish(simplified, Usage::Response);
    for_each_node(&mut schema, &mut |node| {
        if let Value::Object(keywords) = node {
            keywords.retain(|keyword, value| keyword != "additionalProperties" || *value != false);
        }
    });
    schema
}

/// Returns the name of a kind's schema.
fn kind_name(kind: Kind) -> String {
    let words = kind.as_str().split('-').map(|word| word.split_at(1));
    words.map(|(first, rest)| first.to_uppercase() + rest).collect()
}

/// Returns the schemas of problems and of the objects of each kind.
fn schemas() -> Map<String, Value> {
    let mut problem = response_schema(&schema::of::<Problem>());
    for (name, json_type) in [("type", "string"), ("title", "string"), ("status", "integer")] {
        problem["properties"][name] = json!({ "type": json_type });
    }
    problem["required"] = json!(["type", "title", "status", "code", "detail"]);
    let mut schemas = Map::from_iter([("Problem".to_owned(), problem)]);

    let [mut object, mut page] = [schema::of::<Object>(), schema::of::<ObjectPage>()]
        .each_ref()
        .map(response_schema);
    let mut put = request_schema(&schema::of::<ObjectPut>());
    let mut patch = json!({ "type": "object", "additionalProperties": false });

    for kind in Kind::ALL {
        let name = kind_name(kind);
        let mut add = |suffix: &str, schema: &mut Value, field: &str, value| {
            schema["title"] = format!("{name}{suffix}").into();
            schema["properties"][field] = value;
            schemas.insert(format!("{name}{suffix}"), schema.clone());
        };

        object["properties"]["kind"] = json!({ "const": kind });
        add("", &mut object, "spec", publish(output_schema(kind), Usage::Response));
        add(
            "List",
            &mut page,
            "objects",
            json!({ "type": "array", "items": schema_ref(&name) }),
        );
        if kind.metadata().is_declarative {
            add("Put", &mut put, "spec", publish(input_schema(kind), Usage::Put));
            add("Patch", &mut patch, "spec", publish(input_schema(kind), Usage::Patch));
        }
    }

    schemas
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::security::route_authz;

    #[test]
    fn documents_exactly_the_registered_routes() {
        let document = document();
        let paths = document["paths"].as_object().unwrap();
        let documented: BTreeSet<_> = paths
            .iter()
            .flat_map(|(path, methods)| {
                let methods = methods.as_object().unwrap().keys();
                methods.map(|method| (method.to_ascii_uppercase(), path.clone()))
            })
            .collect();
        let rows: BTreeSet<_> = route_authz::table()
            .iter()
            .map(|row| (row.0.to_owned(), row.1.clone()))
            .collect();
        assert_eq!(documented, rows);
    }

    #[test]
    fn references_resolve_and_operation_ids_are_unique() {
        let document = document();
        let (errors, operations) = argosy_model::openapi::lint_document(&document);
        assert_eq!((errors, operations), (Vec::new(), route_authz::table().len()));
    }
}
