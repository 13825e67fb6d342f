//! OpenAPI 3.1 of the account API. A test asks a service whether it takes what stands here, and nothing else.
//!
//! How a document is put together is left to `argosy_model::openapi`.

use argosy_model::catalog::TokenRights;
use argosy_model::openapi::{Doc, Document, fields, list, named, of_type, problem};
use serde_json::{Map, Value, json};

use super::PREFIX;

/// Where the document is, below [`PREFIX`].
pub const PLACE: &str = "openapi.json";

const ABOUT: &str = "What an account sees and changes of itself. Tokens let in to the files, never here. Refusals are \
    problem details (RFC 9457) whose type never changes.";

/// The document.
pub fn document() -> Value {
    let mut paths = Map::new();
    for (method, place, doc) in operations() {
        let path = format!("{PREFIX}/{place}");
        let operations = paths.entry(path.as_str()).or_insert_with(|| json!({}));
        operations[method.to_ascii_lowercase()] = doc.operation(method, &path, |part| match part {
            "session" => json!({ "type": "string", "pattern": "^[0-9a-f]{32}$" }),
            _ => json!({ "type": "string", "minLength": 1, "pattern": "^[^/]+$" }),
        });
    }
    Document {
        title: "Argosy account API",
        description: ABOUT,
        paths,
        schemas: schemas(),
        proofs: Map::from_iter([("password".to_owned(), json!({ "type": "http", "scheme": "basic" }))]),
    }
    .json()
}

fn operations() -> Vec<(&'static str, &'static str, Doc)> {
    let listed = |summary: &str, name: &str, schema: &str| Doc::new(summary, fields(&[(name, list(named(schema)))]));
    let made =
        |summary: &str, schema: &str| Doc::nothing(summary, "201", "Made").also("201", "Made", Some(named(schema)));
    let gone = |summary: &str| Doc::nothing(summary, "204", "It is gone");
    let sessions = fields(&[
        ("sessions", list(named("Session"))),
        ("silent_nodes", list(of_type("string"))),
    ]);
    let password = json!({
        "type": "object",
        "additionalProperties": false,
        "required": ["new"],
        "properties": {
            "new": of_type("string"),
            "password": { "type": ["string", "null"], "description": "The present one, where no header has it." },
        },
    });
    vec![
        (
            "GET",
            "tokens",
            listed("Tokens, without their secrets", "tokens", "Token"),
        ),
        ("POST", "tokens", made("Make a token", "NewToken").body(token_wish())),
        (
            "DELETE",
            "tokens/{name}",
            gone("Delete a token; what came in by it ends"),
        ),
        ("GET", "keys", listed("SSH keys", "keys", "Key")),
        ("POST", "keys", made("Add an SSH key", "Key").body(key_wish())),
        ("DELETE", "keys/{id}", gone("Remove a key; what came in by it ends")),
        (
            "POST",
            "password",
            Doc::nothing("Change the password", "204", "It is the new one").body(password),
        ),
        (
            "GET",
            "sessions",
            Doc::new("Where the account is signed in, on all nodes", sessions),
        ),
        (
            "DELETE",
            "sessions/{session}",
            gone("End a session; a browser's ends on all nodes"),
        ),
        ("GET", PLACE, Doc::new("This document", of_type("object"))),
    ]
}

fn end() -> Value {
    json!({ "type": ["string", "null"], "format": "date-time" })
}

fn rights() -> Value {
    json!({ "type": "string", "enum": TokenRights::ALL })
}

fn token_wish() -> Value {
    json!({
        "type": "object",
        "additionalProperties": false,
        "required": ["name"],
        "properties": {
            "name": of_type("string"),
            "scope": rights(),
            "folder": { "type": "string", "description": "Where it holds, and below; without it everywhere." },
            "expires_at": end(),
        },
    })
}

fn key_wish() -> Value {
    json!({
        "type": "object",
        "additionalProperties": false,
        "required": ["key"],
        "properties": {
            "key": { "type": "string", "description": "A line as of `authorized_keys`, without options." },
            "comment": { "type": ["string", "null"] },
            "expires_at": end(),
        },
    })
}

fn schemas() -> Map<String, Value> {
    let text = || of_type("string");
    let time = || json!({ "type": "string", "format": "date-time" });
    let token = [
        ("name", text()),
        ("scope", rights()),
        ("folder", text()),
        ("created_at", time()),
        ("expires_at", end()),
    ];
    let secret = (
        "secret",
        json!({ "type": "string", "description": "Shown here alone." }),
    );
    let new: Vec<_> = token.iter().cloned().chain([secret]).collect();
    let key = fields(&[
        ("id", text()),
        ("fingerprint", text()),
        ("key", text()),
        ("comment", text()),
        ("expires_at", end()),
    ]);
    let session = fields(&[
        ("id", text()),
        ("node", text()),
        ("protocol", text()),
        ("from", text()),
        ("started_at", time()),
        ("credential", text()),
        ("browser", of_type("boolean")),
    ]);
    let types = json!({ "type": "string", "pattern": "^urn:argosy:problem:[a-z-]+$" });
    let all = [
        ("Token", fields(&token)),
        ("NewToken", fields(&new)),
        ("Key", key),
        ("Session", session),
        ("Problem", problem(types)),
    ];
    all.map(|(name, schema)| (name.to_owned(), schema))
        .into_iter()
        .collect()
}

#[cfg(test)]
mod tests {
    use argosy_model::openapi::look_through;

    use super::*;

    #[test]
    fn every_reference_of_the_document_leads_somewhere() {
        assert_eq!(look_through(&document()), (Vec::new(), operations().len()));
    }
}
