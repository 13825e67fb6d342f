//! Generates the OpenAPI 3.1 document of the admin API from the declarations of its operations.

mod components;
mod names;

use argosy_api::changes::{Changed, Planned};
use argosy_api::kinds::schema::Usage;
use argosy_api::kinds::{additional_definitions, input_schema, output_schema};
use argosy_api::objects::{Object, ObjectPage, ObjectPut};
use argosy_api::onboarding::OnboardPartner;
use argosy_api::operation::{Declaration, Part, Place, Requirement};
use argosy_api::{Operation, Problem};
use argosy_model::catalog::Kind;
use argosy_model::openapi::{Document, OperationDoc, binary_schema, pascal_case, schema_ref};
use argosy_model::schema::{self, is_required, properties};
use schemars::JsonSchema;
use serde_json::{Map, Value, json};

use self::components::{Schemas, share_parameters};
use self::names::{TYPE, kind_name, mark_types, operation_id, tag};
use crate::changes::merge;
use crate::dto;
use crate::request::list_query::FilterType;

const DESCRIPTION: &str = "Any node accepts any request. Errors are problem details (RFC 9457). `x-default` is the value \
    of a field that is omitted, and `x-role` is the lowest role that may call an operation.";

/// Returns the OpenAPI document.
pub fn document() -> Value {
    let mut schemas = Schemas::default();
    for kind in Kind::ALL {
        add_kind(&mut schemas, kind);
    }
    add_problem(&mut schemas);
    // Of the forms of `Changed`, the usual one gets the name.
    schemas.add(
        &named_after_title(marked::<Changed<Planned>>()),
        "Changed",
        Usage::Response,
    );

    let mut paths = Map::new();
    for declaration in argosy_api::declarations() {
        let response = mark_types((declaration.response)(), &(declaration.response_definitions)());
        let response = named_after_title(response);
        for kind in declaration.kinds() {
            let builder = OperationBuilder {
                schemas: &mut schemas,
                declaration,
                kind,
            };
            let path = paths.entry(declaration.path_for(kind)).or_insert_with(|| json!({}));
            path[declaration.method.to_ascii_lowercase()] = builder.build(&response);
        }
    }

    let parameters = share_parameters(&mut paths);
    let mut document = Document {
        title: "Argosy admin API",
        description: DESCRIPTION,
        paths,
        schemas: schemas.0,
        security_schemes: Map::from_iter([("token".to_owned(), json!({ "type": "http", "scheme": "bearer" }))]),
    }
    .into_json();

    let components = &mut document["components"];
    components["parameters"] = parameters.into();
    components["responses"]["ApprovalPending"] = json!({
        "description": "The change was stored, and waits for approval",
        "content": components["responses"]["Problem"]["content"],
    });

    document
}

/// Describes one operation for one kind.
struct OperationBuilder<'a> {
    schemas: &'a mut Schemas,
    declaration: &'a Declaration,
    kind: Option<Kind>,
}

impl OperationBuilder<'_> {
    fn build(mut self, response: &Value) -> Value {
        let declaration = self.declaration;
        let text = declaration.doc.replace("{kind}", self.kind.map_or("", Kind::as_str));
        let mut paragraphs = text.split("\n\n").map(|paragraph| paragraph.trim().replace('\n', ""));
        let summary = paragraphs.next().unwrap_or_default();

        let mut doc = self.with_response(summary.trim_end_matches('.'), response);
        let mut path_schemas = json!({});
        for part in &declaration.parts {
            if part.place == Place::Path && part.name != "kind" {
                path_schemas[part.name] = self.path_schema(part);
            }
            doc = self.with_part(doc, part);
        }

        let may_need_approval = declaration.accepts("dry_run");
        if may_need_approval {
            let description =
                "Why the change is made, as percent-encoded UTF-8. It is required if the change needs approval.";
            doc = doc.header("Argosy-Reason", json!({ "type": "string" }), description);

            let description = "With `true`, users get the files that their new folders already have.";
            doc = doc.header("Argosy-Adopt-Files", json!({ "type": "boolean" }), description);
        }

        let id = operation_id(declaration, self.kind);
        let path = declaration.path_for(self.kind);
        let mut operation = doc.operation(&id, &tag(declaration, &path), &path, |name| path_schemas[name].clone());

        if may_need_approval {
            operation["responses"]["202"] = json!({ "$ref": "#/components/responses/ApprovalPending" });
        }
        if let Some(description) = paragraphs.next() {
            operation["description"] = description.into();
        }
        if declaration.is_open_to_tenants {
            operation["x-tenants"] = true.into();
        }

        match (declaration.requirement)(self.kind) {
            Requirement::Role(role) => operation["x-role"] = role.as_str().into(),
            Requirement::Public => operation["security"] = json!([]),
            Requirement::Authenticated => {}
        }

        operation
    }

    /// Adds a schema whose place is `member` of this operation.
    fn add(&mut self, schema: &Value, member: &str, usage: Usage) -> Value {
        let place = format!("{}-{member}", operation_id(self.declaration, None));
        self.schemas.add(schema, &pascal_case(&place), usage)
    }

    fn with_response(&mut self, summary: &str, response: &Value) -> OperationDoc {
        if let Some(media_type) = response["x-media-type"].as_str() {
            let schema = if media_type.starts_with("text/") {
                json!({ "type": "string" })
            } else {
                binary_schema()
            };
            return OperationDoc::with_media_type(summary, media_type, schema);
        }

        match (response["title"].as_str(), self.kind.map(kind_name)) {
            _ if response["x-redirect"] == true => OperationDoc::without_content(summary, "303", "Redirect"),
            (Some("ObjectPage"), Some(kind)) => OperationDoc::new(summary, schema_ref(&format!("{kind}List"))),
            (Some("Object"), Some(kind)) => {
                let description = "Respond with 304 if this is the object's current ETag.";
                OperationDoc::new(summary, schema_ref(&kind))
                    .header("If-None-Match", json!({ "type": "string" }), description)
                    .response("304", "Not modified", None)
            }
            _ => {
                let schema = self.add(response, "result", Usage::Response);
                let doc = OperationDoc::new(summary, schema.clone());
                match response["x-also-status"].as_str() {
                    Some(status) => doc.response(status, "The check has failed", Some(schema)),
                    None => doc,
                }
            }
        }
    }

    fn path_schema(&mut self, part: &Part) -> Value {
        let mut schema = self.add(&named_after_title(part.schema.clone()), part.name, Usage::Put);
        if schema["type"] == "string" {
            schema["minLength"] = 1.into();
        }
        schema
    }

    fn with_part(&mut self, doc: OperationDoc, part: &Part) -> OperationDoc {
        let body_of = |kind, suffix| schema_ref(&format!("{}{suffix}", kind_name(kind)));
        match (part.place, self.kind) {
            (Place::Path, _) => doc,
            (Place::Body, Some(kind)) if self.declaration.method == "PATCH" => {
                doc.body_as(&merge::MEDIA_TYPES, body_of(kind, "Patch"), true)
            }
            (Place::Body, Some(kind)) if self.declaration.method == "PUT" => doc.body(body_of(kind, "Input")),
            (Place::Body, _) => doc.body(self.body(part)),
            (Place::OptionalBody, _) => doc.optional_body(self.body(part)),
            (Place::Content, _) => doc.body_as(&["application/octet-stream"], binary_schema(), false),
            (Place::Query, Some(kind)) if part.name == "filters" => {
                dto::filters(kind).into_iter().fold(doc, |doc, (name, value_type)| {
                    doc.query(name, filter_schema(value_type), "Only objects that match this value.")
                })
            }
            (Place::Query | Place::Headers, _) => self.with_parameters(doc, part),
        }
    }

    fn body(&mut self, part: &Part) -> Value {
        let mut body = mark_types(part.schema.clone(), &(part.definitions)());
        body[TYPE] = json!({ "description": body["description"] });
        if self.declaration.name == OnboardPartner::declaration().name {
            body["properties"]["spec"]["anyOf"] = json!([schema_ref("PartnerSpecPatch")]);
        }
        self.add(&body, "", Usage::Put)
    }

    fn with_parameters(&mut self, mut doc: OperationDoc, part: &Part) -> OperationDoc {
        let fields = mark_types(part.schema.clone(), &(part.definitions)());
        for (name, field) in properties(&fields) {
            let mut schema = self.schemas.add(field, &pascal_case(name), Usage::Put);
            if let Value::Object(keywords) = &mut schema {
                keywords.remove("description");
            }

            let description = field["description"].as_str().unwrap_or_default();
            doc = match part.place {
                Place::Headers => doc.header(name, schema, description),
                _ if is_required(&fields, name) => doc.required_query(name, schema, description),
                _ => doc.query(name, schema, description),
            };
        }
        doc
    }
}

fn filter_schema(value_type: FilterType) -> Value {
    match value_type {
        FilterType::Bool => json!({ "type": "boolean" }),
        FilterType::Text => json!({ "type": "string", "maxLength": argosy_api::limits::MAX_FILTER_BYTES }),
        FilterType::Enum(values) => json!({ "type": "string", "enum": values }),
    }
}

fn marked<T: JsonSchema>() -> Value {
    mark_types(schema::of::<T>(), &schema::with_definitions::<T>())
}

/// Marks the root of a schema with its type, whose name is its title.
fn named_after_title(mut schema: Value) -> Value {
    schema[TYPE] = json!({ "name": schema["title"], "description": schema["description"] });
    schema
}

fn add_problem(schemas: &mut Schemas) {
    let mut problem = named_after_title(marked::<Problem>());
    for (name, json_type) in [("type", "string"), ("title", "string"), ("status", "integer")] {
        problem["properties"][name] = json!({ "type": json_type });
    }
    problem["required"] = json!(["type", "title", "status", "code", "detail"]);
    schemas.add(&problem, "Problem", Usage::Response);
}

/// Adds the schemas of a kind, such as `Account`, `AccountList`, `AccountInput` and `AccountPatch`.
fn add_kind(schemas: &mut Schemas, kind: Kind) {
    let name = kind_name(kind);
    let definitions = kind.definitions();
    let (input, output) = additional_definitions(kind);
    let spec = |schema: &Value, additional| {
        let mut spec = mark_types(mark_types(schema.clone(), &definitions), additional);
        spec[TYPE] = json!({ "description": spec["description"] });
        spec["x-not-null"] = true.into();
        spec
    };

    let mut object = marked::<Object>();
    object["properties"]["kind"] = json!({ "const": kind });
    object["properties"]["spec"] = spec(output_schema(kind), &output);
    if let Value::Object(fields) = &mut object["properties"] {
        // A client cannot tell the statuses of the kinds apart, because all their fields are optional.
        let statuses = fields.remove("status").unwrap_or_default();
        let mut statuses = statuses["anyOf"].as_array().into_iter().flatten();
        if let Some(own) = statuses.find(|status| status[TYPE]["name"] == format!("{name}Status")) {
            fields.insert("status".into(), own.clone());
        }
    }
    schemas.add(&object, &name, Usage::Response);

    let mut page = schema::of::<ObjectPage>();
    page["properties"]["objects"]["items"] = schema_ref(&name);
    schemas.add(&page, &format!("{name}List"), Usage::Response);

    if kind.metadata().is_declarative {
        let spec = spec(input_schema(kind), &input);
        let patch = json!({ "type": "object", "properties": { "spec": spec } });
        let mut put = schema::of::<ObjectPut>();
        put["properties"]["spec"] = spec;

        schemas.add(&put, &name, Usage::Put);
        schemas.add(&patch, &name, Usage::Patch);
    }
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
    fn document_is_fit_for_generators() {
        let mut document = document();
        let (errors, operations) = argosy_model::openapi::lint_document(&document);
        assert_eq!((errors, operations), (Vec::new(), route_authz::table().len()));

        let bytes = document.to_string().len();
        assert!(bytes < 1_200_000, "the document has {bytes} bytes");

        for (name, schema) in document["components"]["schemas"].as_object_mut().unwrap() {
            assert_eq!(
                *name,
                pascal_case(name),
                "two types have this name; give one a `schemars(rename)`"
            );
            schema::for_each_child(schema, |child| {
                schema::for_each_node(child, &mut |node| {
                    for keyword in ["default", "enum", "properties", "title", TYPE] {
                        assert!(node.get(keyword).is_none(), "{name} has `{keyword}` in {node}");
                    }
                });
            });
        }
    }

    #[test]
    fn names_follow_from_types_and_kinds() {
        let document = document();
        for (method, path, tag, id) in [
            ("get", "host-keys", "host-keys", "listHostKeys"),
            ("put", "partners/{name}", "partners", "putPartner"),
            ("post", "partners/{name}/onboarding", "partners", "onboardPartner"),
            ("get", "file-counts", "files", "getFileCounts"),
        ] {
            let operation = &document["paths"][format!("/api/v1/{path}")][method];
            assert_eq!(operation["tags"], json!([tag]));
            assert_eq!(operation["operationId"], id);
        }

        for (spec, item) in [
            ("AccountSpec", "Grant"),
            ("GroupSpecInput", "GrantInput"),
            ("GroupSpecPatch", "GrantInput"),
        ] {
            let grants = &document["components"]["schemas"][spec]["properties"]["grants"];
            assert_eq!(grants["items"]["$ref"], schema_ref(item)["$ref"]);
        }
    }
}
