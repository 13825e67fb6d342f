//! Builds the OpenAPI 3.1 documents of the file and account APIs from the types that their handlers use.

use argosy_model::openapi::{Document, OperationDoc, camel_case};
use argosy_model::schema;
use http::StatusCode;
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Map, Value, json};

use crate::response::Problem;

/// Collects the operations of one API and the schemas of their responses.
pub struct DocumentBuilder {
    prefix: &'static str,
    path_schema: fn(&str) -> Value,
    paths: Map<String, Value>,
    responses: SchemaGenerator,
}

impl DocumentBuilder {
    /// Starts the document of the API under `prefix`. `path_schema` returns the schema of a named path parameter.
    pub fn new(prefix: &'static str, path_schema: fn(&str) -> Value) -> Self {
        let mut settings = SchemaSettings::draft2020_12().for_serialize();
        settings.definitions_path = "/components/schemas".into();
        Self {
            prefix,
            path_schema,
            paths: Map::new(),
            responses: settings.into_generator(),
        }
    }

    /// Returns the schema of a response body, which is a reference if `T` is a struct.
    pub fn schema<T: JsonSchema>(&mut self) -> Value {
        self.responses.subschema_for::<T>().to_value()
    }

    /// Describes an operation that responds with `status` and, unless that is 204, with a `T`.
    pub fn returning<T: JsonSchema>(&mut self, status: StatusCode, summary: &str) -> OperationDoc {
        let schema = (status != StatusCode::NO_CONTENT).then(|| self.schema::<T>());
        let code = status.as_str();
        let reason = status.canonical_reason().unwrap_or_default();
        OperationDoc::without_content(summary, code, reason).response(code, reason, schema)
    }

    /// Adds an operation for each of `methods`. `path` is relative to the prefix, and its first word is the tag.
    ///
    /// `name` becomes the ID of the first operation. Those of the others end in their method.
    pub fn add(&mut self, name: &str, methods: &[&str], path: &str, doc: OperationDoc) {
        let tag = path.split(['/', '.']).nth(1).unwrap_or_default();
        let path = format!("{}{path}", self.prefix);
        let operations = self.paths.entry(&path).or_insert(Value::Null);

        for (index, method) in methods.iter().enumerate() {
            let method = method.to_ascii_lowercase();
            let suffix = if index == 0 { "" } else { &method };
            let id = camel_case(&format!("{name}_{suffix}"));

            let mut operation = doc.operation(&id, tag, &path, self.path_schema);
            if method == "head" {
                // A generated client would try to decode the body, which a response to HEAD lacks.
                for (_, response) in operation["responses"].as_object_mut().into_iter().flatten() {
                    let description = response["description"].as_str().unwrap_or("The request failed");
                    *response = json!({ "description": description });
                }
            }
            operations[method] = operation;
        }
    }

    /// Returns the document. `schemes` has the name and the HTTP scheme of each way to authenticate.
    pub fn finish(mut self, title: &'static str, description: &'static str, schemes: &[(&str, &str)]) -> Value {
        self.schema::<Problem>();
        let scheme = |&(name, scheme): &(&str, &str)| (name.to_owned(), json!({ "type": "http", "scheme": scheme }));
        Document {
            title,
            description,
            paths: self.paths,
            schemas: self.responses.take_definitions(true),
            security_schemes: schemes.iter().map(scheme).collect(),
        }
        .into_json()
    }
}

/// Returns the schema of a request body.
pub fn request_schema<T: JsonSchema>() -> Value {
    let mut settings = SchemaSettings::draft2020_12();
    settings.inline_subschemas = true;
    settings.into_generator().subschema_for::<T>().to_value()
}

/// Adds an optional query parameter for each field of `T`, as [`Query::deserialize`](crate::uri::Query::deserialize) reads it.
pub fn with_query<T: JsonSchema>(doc: OperationDoc) -> OperationDoc {
    let flag = json!({ "type": "string", "enum": ["", "true", "false", "1", "0"] });
    schema::properties(&schema::of::<T>()).fold(doc, |doc, (name, field)| {
        let schema = if field["type"] == "boolean" { &flag } else { field };
        doc.query(name, schema.clone(), field["description"].as_str().unwrap_or_default())
    })
}
