//! OpenAPI 3.1 document of the account API. A test checks that a running service accepts exactly these operations.

use argosy_model::catalog::TokenAccess;
use argosy_model::openapi::{
    Document, OperationDoc, array_schema, object_schema, problem_schema, schema_ref, type_schema,
};
use serde_json::{Map, Value, json};

use super::PREFIX;

/// Path of the document, relative to [`PREFIX`].
pub const DOCUMENT_PATH: &str = "openapi.json";

const DESCRIPTION: &str = "Lets an account manage its own tokens, SSH keys, password and sessions. Tokens grant access to files only \
     and are not accepted here. Errors are problem details (RFC 9457) with a stable type.";

/// Builds the OpenAPI document.
pub fn document() -> Value {
    let mut paths = Map::new();
    for (method, relative_path, doc) in operations() {
        let path = format!("{PREFIX}/{relative_path}");
        let operations = paths.entry(path.as_str()).or_insert_with(|| json!({}));
        operations[method.to_ascii_lowercase()] = doc.operation(method, &path, |part| match part {
            "session" => json!({ "type": "string", "pattern": "^[0-9a-f]{32}$" }),
            _ => json!({ "type": "string", "minLength": 1, "pattern": "^[^/]+$" }),
        });
    }
    Document {
        title: "Argosy account API",
        description: DESCRIPTION,
        paths,
        schemas: schemas(),
        security_schemes: Map::from_iter([("password".to_owned(), json!({ "type": "http", "scheme": "basic" }))]),
    }
    .into_json()
}

fn operations() -> Vec<(&'static str, &'static str, OperationDoc)> {
    let list = |summary: &str, name: &str, schema: &str| {
        OperationDoc::new(summary, object_schema(&[(name, array_schema(schema_ref(schema)))]))
    };
    let created = |summary: &str, schema: &str| {
        OperationDoc::without_content(summary, "201", "Created").response("201", "Created", Some(schema_ref(schema)))
    };
    let deleted = |summary: &str| OperationDoc::without_content(summary, "204", "Deleted");
    let sessions = object_schema(&[
        ("sessions", array_schema(schema_ref("Session"))),
        ("unresponsive_nodes", array_schema(type_schema("string"))),
    ]);
    let password = json!({
        "type": "object",
        "additionalProperties": false,
        "required": ["new"],
        "properties": {
            "new": type_schema("string"),
            "password": password_schema(),
        },
    });
    vec![
        (
            "GET",
            "tokens",
            list("List tokens, without their secrets", "tokens", "Token"),
        ),
        (
            "POST",
            "tokens",
            created("Create a token", "NewToken").body(create_token_schema()),
        ),
        (
            "DELETE",
            "tokens/{name}",
            deleted("Delete a token and close the sessions that use it"),
        ),
        ("GET", "keys", list("List SSH keys", "keys", "Key")),
        ("POST", "keys", created("Add an SSH key", "Key").body(add_key_schema())),
        (
            "DELETE",
            "keys/{id}",
            deleted("Delete an SSH key and close the sessions that use it"),
        ),
        (
            "POST",
            "password",
            OperationDoc::without_content("Change the password", "204", "Password changed").body(password),
        ),
        (
            "GET",
            "sessions",
            OperationDoc::new("List the account's sessions on all nodes", sessions),
        ),
        (
            "DELETE",
            "sessions/{session}",
            deleted("Close a session; a browser session is signed out on all nodes"),
        ),
        (
            "GET",
            DOCUMENT_PATH,
            OperationDoc::new("Get this OpenAPI document", type_schema("object")),
        ),
    ]
}

fn expiry_schema() -> Value {
    json!({ "type": ["string", "null"], "format": "date-time" })
}

fn password_schema() -> Value {
    json!({ "type": ["string", "null"], "description": "The current password. Required unless Basic authentication is used." })
}

fn scope_schema() -> Value {
    json!({ "type": "string", "enum": TokenAccess::ALL })
}

fn create_token_schema() -> Value {
    json!({
        "type": "object",
        "additionalProperties": false,
        "required": ["name"],
        "properties": {
            "name": type_schema("string"),
            "scope": scope_schema(),
            "folder": { "type": "string", "description": "Restricts the token to this folder and its subfolders. Defaults to the root folder." },
            "expires_at": expiry_schema(),
            "password": password_schema(),
        },
    })
}

fn add_key_schema() -> Value {
    json!({
        "type": "object",
        "additionalProperties": false,
        "required": ["key"],
        "properties": {
            "key": { "type": "string", "description": "One public key, in OpenSSH, RFC 4716 or PEM format." },
            "comment": { "type": ["string", "null"] },
            "expires_at": expiry_schema(),
            "password": password_schema(),
        },
    })
}

fn schemas() -> Map<String, Value> {
    let text = || type_schema("string");
    let time = || json!({ "type": "string", "format": "date-time" });
    let token = [
        ("name", text()),
        ("scope", scope_schema()),
        ("folder", text()),
        ("created_at", time()),
        ("expires_at", expiry_schema()),
    ];
    let secret = (
        "secret",
        json!({ "type": "string", "description": "The token secret. It is returned only once." }),
    );
    let new: Vec<_> = token.iter().cloned().chain([secret]).collect();
    let key = object_schema(&[
        ("id", text()),
        ("fingerprint", text()),
        ("key", text()),
        ("comment", text()),
        ("expires_at", expiry_schema()),
    ]);
    let session = object_schema(&[
        ("id", text()),
        ("node", text()),
        ("protocol", text()),
        ("from", text()),
        ("started_at", time()),
        ("credential", text()),
        ("browser", type_schema("boolean")),
    ]);
    let types = json!({ "type": "string", "pattern": "^urn:argosy:problem:[a-z-]+$" });
    let all = [
        ("Token", object_schema(&token)),
        ("NewToken", object_schema(&new)),
        ("Key", key),
        ("Session", session),
        ("Problem", problem_schema(types)),
    ];
    all.map(|(name, schema)| (name.to_owned(), schema))
        .into_iter()
        .collect()
}

#[cfg(test)]
mod tests {
    use argosy_model::openapi::lint_document;

    use super::*;

    #[test]
    fn document_has_no_dangling_references() {
        assert_eq!(lint_document(&document()), (Vec::new(), operations().len()));
    }
}
