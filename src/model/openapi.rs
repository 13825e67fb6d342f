//! OpenAPI 3.1 documents, for every API of the product: what an operation does, and how all of it is put together.
//!
//! What there is to tell is left to the APIs.

use serde_json::{Map, Value, json};

const JSON: &str = "application/json";

/// What an operation does, for people and for tools.
pub struct Doc {
    summary: String,
    parameters: Vec<Value>,
    body: Option<Value>,
    answers: Map<String, Value>,
}

impl Doc {
    /// One that answers JSON of this schema.
    pub fn new(summary: impl Into<String>, answer: Value) -> Self {
        Self::of(summary, JSON, answer)
    }

    /// One that answers another media type.
    pub fn of(summary: impl Into<String>, media_type: &str, answer: Value) -> Self {
        let content = json!({ media_type: { "schema": answer } });
        Self::nothing(summary, "200", "Done").answers("200", json!({ "description": "Done", "content": content }))
    }

    /// One that answers this status without a body.
    pub fn nothing(summary: impl Into<String>, status: &str, description: &str) -> Self {
        Self {
            summary: summary.into(),
            parameters: Vec::new(),
            body: None,
            answers: Map::from_iter([(status.to_owned(), json!({ "description": description }))]),
        }
    }

    fn answers(mut self, status: &str, answer: Value) -> Self {
        self.answers.insert(status.to_owned(), answer);
        self
    }

    /// The answer in another media type too.
    #[must_use]
    pub fn or(mut self, media_type: &str, answer: Value) -> Self {
        let good = self
            .answers
            .entry("200")
            .or_insert_with(|| json!({ "description": "Done" }));
        good["content"][media_type] = json!({ "schema": answer });
        self
    }

    /// The same answer with another status.
    #[must_use]
    pub fn also(self, status: &str, description: &str, schema: Option<Value>) -> Self {
        let mut answer = json!({ "description": description });
        if let Some(schema) = schema {
            answer["content"] = json!({ JSON: { "schema": schema } });
        }
        self.answers(status, answer)
    }

    /// An option in the query.
    #[must_use]
    pub fn option(self, name: &str, schema: Value, description: &str) -> Self {
        self.parameter(parameter("query", name, schema, description))
    }

    /// An option in the query that must be given.
    #[must_use]
    pub fn needs(self, name: &str, schema: Value, description: &str) -> Self {
        let mut needed = parameter("query", name, schema, description);
        needed["required"] = true.into();
        self.parameter(needed)
    }

    /// A header.
    #[must_use]
    pub fn header(self, name: &str, schema: Value, description: &str) -> Self {
        self.parameter(parameter("header", name, schema, description))
    }

    /// A header that must be sent.
    #[must_use]
    pub fn needs_header(self, name: &str, schema: Value, description: &str) -> Self {
        let mut needed = parameter("header", name, schema, description);
        needed["required"] = true.into();
        self.parameter(needed)
    }

    fn parameter(mut self, parameter: Value) -> Self {
        self.parameters.push(parameter);
        self
    }

    /// What is sent.
    #[must_use]
    pub fn body(self, schema: Value) -> Self {
        self.body_as(&[JSON], schema, true)
    }

    /// What may be sent.
    #[must_use]
    pub fn optional_body(self, schema: Value) -> Self {
        self.body_as(&[JSON], schema, false)
    }

    /// What is sent, as one of some media types.
    #[must_use]
    pub fn body_as(mut self, media_types: &[&str], schema: Value, required: bool) -> Self {
        let content: Map<_, _> = media_types
            .iter()
            .map(|media_type| ((*media_type).to_owned(), json!({ "schema": schema })))
            .collect();
        self.body = Some(json!({ "required": required, "content": content }));
        self
    }

    /// As it stands in a document; `part` gives the schema of a part of the path by its name.
    pub fn operation(&self, method: &str, path: &str, part: impl Fn(&str) -> Value) -> Value {
        let parts = path.split('/').skip(1);
        let named = parts
            .clone()
            .filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
        let mut parameters: Vec<_> = named.map(|name| parameter("path", name, part(name), "")).collect();
        parameters.extend(self.parameters.iter().cloned());
        let mut responses = self.answers.clone();
        let problem = json!({ "$ref": "#/components/responses/Problem" });
        for status in ["4XX", "5XX"] {
            responses.entry(status).or_insert_with(|| problem.clone());
        }
        let words: Vec<_> = parts.map(|part| part.trim_matches(['{', '}'])).collect();
        let mut operation = json!({
            "operationId": format!("{}-{}", method.to_ascii_lowercase(), words.join("-")),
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

fn parameter(place: &str, name: &str, schema: Value, description: &str) -> Value {
    json!({ "in": place, "name": name, "required": place == "path", "schema": schema, "description": description })
}

/// A schema of this document by its name.
pub fn named(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

/// An object with these fields, all of them always there; it may get more in later versions.
pub fn fields(fields: &[(&str, Value)]) -> Value {
    let properties: Map<_, _> = fields
        .iter()
        .map(|(name, schema)| ((*name).to_owned(), schema.clone()))
        .collect();
    let required: Vec<_> = fields.iter().map(|(name, _)| *name).collect();
    json!({ "type": "object", "properties": properties, "required": required })
}

/// A list.
pub fn list(items: Value) -> Value {
    json!({ "type": "array", "items": items })
}

/// A schema of one type.
pub fn of_type(word: &str) -> Value {
    json!({ "type": word })
}

/// A refusal (RFC 9457) whose `type` has this schema.
pub fn problem(types: Value) -> Value {
    fields(&[
        ("type", types),
        ("title", of_type("string")),
        ("status", json!({ "type": "integer", "minimum": 400, "maximum": 599 })),
        ("detail", of_type("string")),
    ])
}

/// An API.
pub struct Document {
    /// Its name.
    pub title: &'static str,
    /// What holds for all of it.
    pub description: &'static str,
    /// Operations by path and method.
    pub paths: Map<String, Value>,
    /// Schemas by name; one is `Problem`.
    pub schemas: Map<String, Value>,
    /// Ways to say who asks; any of them does.
    pub proofs: Map<String, Value>,
}

impl Document {
    /// As JSON.
    pub fn json(self) -> Value {
        let proofs: Vec<_> = self.proofs.keys().map(|name| json!({ name: [] })).collect();
        json!({
            "openapi": "3.1.0",
            "info": {
                "title": self.title,
                "version": env!("CARGO_PKG_VERSION"),
                "description": self.description,
            },
            "security": proofs,
            "paths": self.paths,
            "components": {
                "schemas": self.schemas,
                "securitySchemes": self.proofs,
                "responses": { "Problem": {
                    "description": "Refused, with the reason",
                    "content": { "application/problem+json": { "schema": named("Problem") } },
                } },
            },
        })
    }
}

/// What is wrong with a document: references that lead nowhere, ids that stand twice. And how many operations it has.
#[cfg(any(test, feature = "testing"))]
pub fn look_through(document: &Value) -> (Vec<String>, usize) {
    let (mut complaints, mut ids) = (Vec::new(), std::collections::BTreeSet::new());
    let mut open = vec![document];
    while let Some(value) = open.pop() {
        match value {
            Value::Object(map) => {
                if let Some(Value::String(reference)) = map.get("$ref") {
                    let place = reference.strip_prefix('#').and_then(|place| document.pointer(place));
                    complaints.extend(place.is_none().then(|| format!("{reference} leads nowhere")));
                }
                if let Some(Value::String(id)) = map.get("operationId") {
                    complaints.extend((!ids.insert(id)).then(|| format!("{id} stands twice")));
                }
                open.extend(map.values());
            }
            Value::Array(items) => open.extend(items),
            _ => {}
        }
    }
    (complaints, ids.len())
}
