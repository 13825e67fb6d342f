//! Builders for the OpenAPI 3.1 documents of all APIs.
//!
//! Each API describes its own operations with these types.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

const JSON: &str = "application/json";

/// The documentation of one API operation.
pub struct OperationDoc {
    summary: String,
    parameters: Vec<Value>,
    body: Option<Value>,
    responses: Map<String, Value>,
}

impl OperationDoc {
    /// Describes an operation that responds with JSON of the given schema.
    pub fn new(summary: impl Into<String>, schema: Value) -> Self {
        Self::with_media_type(summary, JSON, schema)
    }

    /// Describes an operation that responds with the given media type.
    pub fn with_media_type(summary: impl Into<String>, media_type: &str, schema: Value) -> Self {
        let content = json!({ media_type: { "schema": schema } });
        Self::without_content(summary, "200", "Success")
            .set_response("200", json!({ "description": "Success", "content": content }))
    }

    /// Describes an operation that responds with `status` and no body.
    pub fn without_content(summary: impl Into<String>, status: &str, description: &str) -> Self {
        Self {
            summary: summary.into(),
            parameters: Vec::new(),
            body: None,
            responses: Map::from_iter([(status.to_owned(), json!({ "description": description }))]),
        }
    }

    fn set_response(mut self, status: &str, response: Value) -> Self {
        self.responses.insert(status.to_owned(), response);
        self
    }

    /// Adds another media type to the 200 response.
    #[must_use]
    pub fn alternative_media_type(mut self, media_type: &str, schema: Value) -> Self {
        let success = self
            .responses
            .entry("200")
            .or_insert_with(|| json!({ "description": "Success" }));
        success["content"][media_type] = json!({ "schema": schema });
        self
    }

    /// Adds a response with another status, and with a JSON body if `schema` is given.
    #[must_use]
    pub fn response(self, status: &str, description: &str, schema: Option<Value>) -> Self {
        let mut response = json!({ "description": description });
        if let Some(schema) = schema {
            response["content"] = json!({ JSON: { "schema": schema } });
        }
        self.set_response(status, response)
    }

    /// Adds an optional query parameter.
    #[must_use]
    pub fn query(self, name: &str, schema: Value, description: &str) -> Self {
        self.parameter(parameter("query", name, schema, description))
    }

    /// Adds a required query parameter.
    #[must_use]
    pub fn required_query(self, name: &str, schema: Value, description: &str) -> Self {
        let mut required = parameter("query", name, schema, description);
        required["required"] = true.into();
        self.parameter(required)
    }

    /// Adds an optional request header.
    #[must_use]
    pub fn header(self, name: &str, schema: Value, description: &str) -> Self {
        self.parameter(parameter("header", name, schema, description))
    }

    /// Adds a required request header.
    #[must_use]
    pub fn required_header(self, name: &str, schema: Value, description: &str) -> Self {
        let mut required = parameter("header", name, schema, description);
        required["required"] = true.into();
        self.parameter(required)
    }

    fn parameter(mut self, parameter: Value) -> Self {
        self.parameters.push(parameter);
        self
    }

    /// Sets a required JSON request body.
    #[must_use]
    pub fn body(self, schema: Value) -> Self {
        self.body_as(&[JSON], schema, true)
    }

    /// Sets an optional JSON request body.
    #[must_use]
    pub fn optional_body(self, schema: Value) -> Self {
        self.body_as(&[JSON], schema, false)
    }

    /// Sets a request body that may have any of the given media types.
    #[must_use]
    pub fn body_as(mut self, media_types: &[&str], schema: Value, required: bool) -> Self {
        let content: Map<_, _> = media_types
            .iter()
            .map(|media_type| ((*media_type).to_owned(), json!({ "schema": schema })))
            .collect();
        self.body = Some(json!({ "required": required, "content": content }));
        self
    }

    /// Builds the OpenAPI Operation Object. `path_schema` returns the schema of a path parameter, given its name.
    ///
    /// Generators name a function after `id`, and its module after `tag`.
    pub fn operation(&self, id: &str, tag: &str, path: &str, path_schema: impl Fn(&str) -> Value) -> Value {
        let segments = path.split('/').skip(1);
        let path_parameters = segments.filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
        let mut parameters: Vec<_> = path_parameters
            .map(|name| parameter("path", name, path_schema(name), ""))
            .collect();
        parameters.extend(self.parameters.iter().cloned());

        let mut responses = self.responses.clone();
        let problem = json!({ "$ref": "#/components/responses/Problem" });
        for status in ["4XX", "5XX"] {
            responses.entry(status).or_insert_with(|| problem.clone());
        }

        let mut operation = json!({
            "operationId": id,
            "tags": [tag],
            "summary": self.summary,
            "parameters": parameters,
            "responses": responses,
        });
        if let Some(body) = &self.body {
            operation["requestBody"] = body.clone();
        }
        operation
    }
}

fn parameter(location: &str, name: &str, schema: Value, description: &str) -> Value {
    json!({ "in": location, "name": name, "required": location == "path", "schema": schema, "description": description })
}

/// Returns a reference to the schema `name` in the document's components.
pub fn schema_ref(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

/// Returns the schema of a body that is a stream of bytes.
pub fn binary_schema() -> Value {
    json!({ "type": "string", "format": "binary" })
}

/// Joins the words of `name`, each with a capital: `host-key` becomes `HostKey`.
pub fn pascal_case(name: &str) -> String {
    let words = name.split(|character: char| !character.is_ascii_alphanumeric());
    let words = words.filter_map(|word| word.split_at_checked(1));
    words.map(|(first, rest)| first.to_uppercase() + rest).collect()
}

/// Like [`pascal_case`], but starts in lower case.
pub fn camel_case(name: &str) -> String {
    let mut name = pascal_case(name);
    if let Some(first) = name.get_mut(..1) {
        first.make_ascii_lowercase();
    }
    name
}

fn operations(paths: &Map<String, Value>) -> impl Iterator<Item = &Value> {
    paths.values().filter_map(Value::as_object).flat_map(Map::values)
}

/// The OpenAPI document of one API.
pub struct Document {
    /// The name of the API.
    pub title: &'static str,
    /// General description that applies to all operations.
    pub description: &'static str,
    /// Operations by path and method.
    pub paths: Map<String, Value>,
    /// Schemas by name. Must include `Problem`.
    pub schemas: Map<String, Value>,
    /// Authentication schemes by name. Any one of them is sufficient.
    pub security_schemes: Map<String, Value>,
}

impl Document {
    /// Converts the document to JSON.
    pub fn into_json(self) -> Value {
        let security: Vec<_> = self.security_schemes.keys().map(|name| json!({ name: [] })).collect();
        let tags: BTreeSet<_> = operations(&self.paths)
            .filter_map(|operation| operation["tags"][0].as_str())
            .collect();
        let tags: Vec<_> = tags.iter().map(|name| json!({ "name": name })).collect();

        json!({
            "openapi": "3.1.0",
            "info": {
                "title": self.title,
                "version": env!("CARGO_PKG_VERSION"),
                "description": self.description,
            },
            "security": security,
            "tags": tags,
            "paths": self.paths,
            "components": {
                "schemas": self.schemas,
                "securitySchemes": self.security_schemes,
                "responses": { "Problem": {
                    "description": "The request failed; the body gives the reason",
                    "content": { "application/problem+json": { "schema": schema_ref("Problem") } },
                } },
            },
        })
    }
}

/// Returns what `value` refers to in `document`, or `value` itself if it is no reference. A missing target is null.
pub fn resolve<'a>(document: &'a Value, value: &'a Value) -> &'a Value {
    let Some(reference) = value["$ref"].as_str() else {
        return value;
    };
    let target = reference.strip_prefix('#').and_then(|target| document.pointer(target));
    target.unwrap_or(&Value::Null)
}

/// Checks a document for what generators of clients reject. Returns the errors and the number of operations.
pub fn lint_document(document: &Value) -> (Vec<String>, usize) {
    let mut errors = Vec::new();
    let mut ids = BTreeSet::new();
    for operation in document["paths"].as_object().into_iter().flat_map(operations) {
        let id = operation["operationId"].as_str().unwrap_or_default();
        if id.is_empty() || id != camel_case(id) || !ids.insert(id) {
            errors.push(format!("the operation ID `{id}` is not unique or not in camel case"));
        }
        if operation["tags"][0].as_str().is_none_or(str::is_empty) {
            errors.push(format!("{id} has no tag"));
        }

        let mut seen = BTreeSet::new();
        for parameter in operation["parameters"].as_array().into_iter().flatten() {
            let parameter = resolve(document, parameter);
            if !seen.insert((parameter["in"].as_str(), parameter["name"].as_str())) {
                errors.push(format!("{id} declares {} twice", parameter["name"]));
            }
        }
    }

    let mut pending = vec![document];
    while let Some(value) = pending.pop() {
        match value {
            Value::Object(map) => {
                if resolve(document, value).is_null() {
                    errors.push(format!("unresolved reference {}", value["$ref"]));
                }
                if value["items"] == true || crate::schema::properties(value).any(|(_, field)| *field == true) {
                    errors.push(format!("a schema is `true` instead of an object in {value}"));
                }
                pending.extend(map.values());
            }
            Value::Array(items) => pending.extend(items),
            _ => {}
        }
    }

    (errors, ids.len())
}
