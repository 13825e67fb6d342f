//! The OpenAPI 3.1 description of the file API, built with `argosy_model::openapi`.
//!
//! A test checks that a running service supports exactly the operations listed here.

use std::sync::OnceLock;

use argosy_model::catalog::tables::shares::ShareSummary;
use argosy_model::openapi::{
    Document, OperationDoc, array_schema, object_schema, problem_schema, schema_ref, type_schema,
};
use http::{Method, StatusCode, header};
use serde_json::{Map, Value, json};

use crate::limits::{DEFAULT_PAGE_ENTRIES, MAX_ARCHIVE_PATHS, MAX_PAGE_ENTRIES};
use crate::response::{self, Response};

/// The path of the document, relative to the API prefix.
pub(super) const PATH: &str = "/openapi.json";
/// The `Allow` header for the document.
pub(super) const ALLOWED_METHODS: &str = "GET, HEAD, OPTIONS";

const OCTET_STREAM: &str = "application/octet-stream";
const TREE: &str = "/api/files/v1/tree/{path}";
const UPLOADS: &str = "/api/files/v1/uploads";
const UPLOAD: &str = "/api/files/v1/uploads/{id}";
const ARCHIVE: &str = "/api/files/v1/archive";
const SHARES: &str = "/api/files/v1/shares";
const SHARE: &str = "/api/files/v1/shares/{share}";
const DOCUMENT: &str = "/api/files/v1/openapi.json";

const DESCRIPTION: &str = "Access to an account's files, available on every node. Errors are returned as problem details (RFC 9457) \
     with a stable `type`. `{path}` is the full path of a file or folder, percent-encoded except for its slashes. \
     An empty path refers to the root folder.";

/// Serves the document.
pub(super) fn handle(method: &Method) -> Response {
    static TEXT: OnceLock<String> = OnceLock::new();
    let text = TEXT.get_or_init(|| document().to_string()).as_str();
    let body = match *method {
        Method::GET | Method::HEAD => response::full_body(text),
        _ => return response::method_not_allowed(ALLOWED_METHODS),
    };
    let mut response = response::with_body(StatusCode::OK, body);
    response::set_header(&mut response, header::CONTENT_TYPE, "application/json");
    response
}

fn document() -> Value {
    let mut paths = Map::new();
    for (method, path, doc) in [
        tree_operations(),
        upload_operations(),
        share_operations(),
        other_operations(),
    ]
    .into_iter()
    .flatten()
    {
        let operations = paths.entry(path).or_insert_with(|| json!({}));
        operations[method.to_ascii_lowercase()] = doc.operation(method, path, |name| match name {
            "id" => json!({ "type": "string", "pattern": "^[0-9a-f]{32}$" }),
            _ => json!({ "type": "string", "minLength": 1 }),
        });
    }
    let auth_schemes = [("password", "basic"), ("token", "bearer")];
    Document {
        title: "Argosy file API",
        description: DESCRIPTION,
        paths,
        schemas: schemas(),
        security_schemes: auth_schemes
            .map(|(name, scheme)| (name.to_owned(), json!({ "type": "http", "scheme": scheme })))
            .into_iter()
            .collect(),
    }
    .into_json()
}

type Operations = Vec<(&'static str, &'static str, OperationDoc)>;

fn timestamp_schema() -> Value {
    json!({ "type": "string", "format": "date-time" })
}

fn flag_schema() -> Value {
    json!({ "type": "string", "enum": ["", "true", "false", "1", "0"] })
}

fn etag_schema() -> Value {
    json!({ "type": "string", "pattern": "^([*]|\"[0-9a-f]+-[0-9a-f]+\")$" })
}

/// Adds the `If-Match` header to an operation.
fn with_if_match(doc: OperationDoc) -> OperationDoc {
    doc.header(
        "If-Match",
        etag_schema(),
        "Apply the change only if the current `ETag` matches.",
    )
}

fn tree_operations() -> Operations {
    let read = |summary: &str| {
        OperationDoc::with_media_type(summary, OCTET_STREAM, json!({}))
            .alternative_media_type(
                "application/json",
                json!({ "anyOf": [schema_ref("Folder"), schema_ref("Entry")] }),
            )
            .alternative_media_type("application/x-ndjson", json!({}))
            .query("stat", flag_schema(), "Return metadata instead of content, including the quota of a folder.")
            .query(
                "checksum",
                json!({ "type": "string", "enum": ["sha-256", "sha-512", "sha-1", "md5"] }),
                "Return metadata, including a checksum of the file with this algorithm.",
            )
            .query(
                "limit",
                json!({ "type": "integer", "minimum": 1, "maximum": MAX_PAGE_ENTRIES, "default": DEFAULT_PAGE_ENTRIES }),
                "Maximum number of folder entries per page.",
            )
            .query("after", type_schema("string"), "List entries after this name. The `next` URL of the previous page sets it.")
            .header("Range", type_schema("string"), "One or more byte ranges of the file.")
            .header(
                "If-Range",
                type_schema("string"),
                "Apply `Range` only if the file still has this `ETag` or modification date. Otherwise, return \
                     the entire file.",
            )
            .header("If-None-Match", etag_schema(), "Return the content only if the current `ETag` differs.")
            .response("206", "The requested ranges", None)
            .response("304", "The file has not been modified", None)
    };
    let get = read("Download a file or list a folder (paginated, or streamed with `Accept: application/x-ndjson`)");
    let put = OperationDoc::without_content("Upload a file atomically", "201", "The file was created")
        .response("204", "The file was replaced", None)
        .body_as(&[OCTET_STREAM], json!({}), true)
        .header(
            "If-None-Match",
            json!({ "type": "string", "enum": ["*"] }),
            "Create the file only if it does not exist.",
        )
        .header(
            "Repr-Digest",
            type_schema("string"),
            "Expected digest of the content (RFC 9530), using sha-256 or sha-512.",
        );
    let post = OperationDoc::without_content(
        "Create a folder, or move or copy a file or folder",
        "201",
        "Created; `Location` contains the new URL",
    )
    .query("mkdir", flag_schema(), "Create a folder at this path.")
    .query(
        "move-to",
        type_schema("string"),
        "Move to this path, which must start with `/`.",
    )
    .query(
        "copy-to",
        type_schema("string"),
        "Copy to this path. Folders are copied recursively.",
    )
    .query(
        "overwrite",
        flag_schema(),
        "Replace an existing file at the destination.",
    );
    let delete = OperationDoc::without_content("Delete a file or folder", "204", "Deleted").query(
        "recursive",
        flag_schema(),
        "Also delete the folder's contents. Without this, the folder must be empty.",
    );
    let change = json!({ "type": "object", "additionalProperties": false, "properties": {
        "modified": timestamp_schema(),
        "mode": { "type": "string", "pattern": "^0?[0-7]{3}$" },
    } });
    vec![
        ("GET", TREE, get),
        ("HEAD", TREE, read("Get the response headers of GET without the body")),
        ("PUT", TREE, with_if_match(put)),
        ("POST", TREE, with_if_match(post)),
        ("DELETE", TREE, with_if_match(delete)),
        (
            "PATCH",
            TREE,
            OperationDoc::new("Set the modification time or permission bits", schema_ref("Entry")).body(change),
        ),
    ]
}

/// Returns the operations defined by tus 1.0.
fn upload_operations() -> Operations {
    let tus =
        |doc: OperationDoc| doc.required_header("Tus-Resumable", json!({ "type": "string", "enum": ["1.0.0"] }), "");
    let bytes = || json!({ "type": "integer", "minimum": 0 });
    let create = OperationDoc::without_content(
        "Create a resumable upload (tus 1.0)",
        "201",
        "Created; `Location` contains the upload URL",
    )
    .required_header(
        "Upload-Metadata",
        json!({ "type": "string", "examples": ["path L2E=, overwrite"] }),
        "`path` is the Base64-encoded path of the file. Add `overwrite` to replace an existing file.",
    )
    .header(
        "Upload-Length",
        bytes(),
        "Total size in bytes. If it is not known yet, send `Upload-Defer-Length: 1` instead.",
    )
    .header(
        "Upload-Defer-Length",
        json!({ "type": "string", "enum": ["1"] }),
        "Indicates that a later request will provide the size.",
    )
    .body_as(&["application/offset+octet-stream"], json!({}), false);
    let append = OperationDoc::without_content(
        "Append data to an upload; the file is published after the last byte",
        "204",
        "The data was stored",
    )
    .required_header(
        "Upload-Offset",
        bytes(),
        "Number of bytes that the server has already received.",
    )
    .header("Upload-Length", bytes(), "Total size in bytes, if it was deferred.")
    .header(
        "Upload-Checksum",
        type_schema("string"),
        "The algorithm (sha256, sha512, sha1 or md5), a space, and the Base64-encoded checksum.",
    )
    .body_as(&["application/offset+octet-stream"], json!({}), true);
    vec![
        ("POST", UPLOADS, tus(create)),
        (
            "HEAD",
            UPLOAD,
            tus(OperationDoc::without_content(
                "Get the offset of an upload",
                "200",
                "`Upload-Offset` contains the number of bytes received",
            )),
        ),
        ("PATCH", UPLOAD, tus(append)),
        (
            "DELETE",
            UPLOAD,
            tus(OperationDoc::without_content(
                "Cancel an upload and discard its data",
                "204",
                "Deleted",
            )),
        ),
    ]
}

fn share_operations() -> Operations {
    let list = |summary: &str| {
        OperationDoc::new(
            summary,
            object_schema(&[("shares", array_schema(ShareSummary::schema()))]),
        )
    };
    let text = |description: &str| json!({ "type": "string", "description": description });
    let request = json!({
        "type": "object",
        "required": ["kind", "path"],
        "additionalProperties": false,
        "properties": {
            "kind": { "type": "string", "enum": ["download", "upload"] },
            "path": text("The file to download, or the folder to upload into."),
            "lifetime": text("How long the link is valid, such as `12h`. The default is `7d`."),
            "password": text("The password that the link's holder must enter."),
            "max_uses": {
                "type": "integer",
                "minimum": 1,
                "maximum": u32::MAX,
                "description": "Maximum number of downloads (by default unlimited) or uploads (by default 20).",
            },
            "max_file_size": text("Maximum size of each uploaded file. The default is `1GB`."),
        },
    });
    let mut created = ShareSummary::schema();
    created["properties"]["url"] = text("The link. It is returned only once.");
    let create = OperationDoc::without_content("Create a download link or an upload request", "201", "Created");
    let revoke = OperationDoc::without_content("Revoke a link and end its uploads and downloads", "204", "Revoked");
    vec![
        ("GET", SHARES, list("List the account's unexpired share links")),
        (
            "HEAD",
            SHARES,
            list("Get the response headers for the list of share links"),
        ),
        (
            "POST",
            SHARES,
            create.response("201", "Created", Some(created)).body(request),
        ),
        ("DELETE", SHARE, revoke),
    ]
}

fn other_operations() -> Operations {
    let zip = |summary: &str| OperationDoc::with_media_type(summary, "application/zip", json!({}));
    let paths = json!({ "type": "array", "items": type_schema("string"), "maxItems": MAX_ARCHIVE_PATHS });
    let form = json!({ "type": "object", "properties": { "path": paths, "href": paths } });
    let get = |summary: &str| {
        zip(summary)
            .query(
                "path",
                paths.clone(),
                "Files and folders to include, as paths that start with `/`.",
            )
            .query(
                "href",
                paths.clone(),
                "Files and folders to include, as `href` values from a folder listing.",
            )
    };
    let post = zip("Download a ZIP archive of more paths than fit in a URL");
    let form_type = "application/x-www-form-urlencoded";
    let document = |summary: &str| OperationDoc::new(summary, type_schema("object"));
    vec![
        (
            "GET",
            ARCHIVE,
            get("Download files and folders as a streamed ZIP archive"),
        ),
        ("HEAD", ARCHIVE, get("Check whether an archive can be created")),
        ("POST", ARCHIVE, post.body_as(&[form_type], form, true)),
        ("GET", DOCUMENT, document("Get this OpenAPI document")),
        (
            "HEAD",
            DOCUMENT,
            document("Get the response headers for this OpenAPI document"),
        ),
    ]
}

fn schemas() -> Map<String, Value> {
    let text = || type_schema("string");
    let mut entry = object_schema(&[
        ("name", text()),
        (
            "type",
            json!({ "type": "string", "enum": ["file", "folder", "link", "other"] }),
        ),
        ("modified", timestamp_schema()),
        ("mode", json!({ "type": "string", "pattern": "^[0-7]{4}$" })),
        ("href", text()),
    ]);
    entry["properties"]["size"] = json!({ "type": "integer", "minimum": 0 });
    entry["properties"]["etag"] = text();
    entry["properties"]["partial"] = json!({
        "type": "boolean",
        "description": "True if the entry is a partial upload rather than a complete file.",
    });
    entry["properties"]["checksum"] = object_schema(&[("algorithm", text()), ("value", text())]);
    let limit = || json!({ "type": ["integer", "null"] });
    entry["properties"]["quota"] = object_schema(&[
        ("used_bytes", type_schema("integer")),
        ("max_bytes", limit()),
        ("used_files", type_schema("integer")),
        ("max_files", limit()),
    ]);
    let folder = object_schema(&[
        ("path", text()),
        ("entries", array_schema(schema_ref("Entry"))),
        ("next", json!({ "type": ["string", "null"] })),
    ]);
    let types = json!({ "type": "string", "pattern": "^urn:argosy:problem:[a-z-]+$" });
    let schemas = [("Entry", entry), ("Folder", folder), ("Problem", problem_schema(types))];
    schemas
        .map(|(name, schema)| (name.to_owned(), schema))
        .into_iter()
        .collect()
}

#[cfg(test)]
mod tests {
    use argosy_model::openapi::lint_document;

    use super::*;
    use crate::files::{Endpoint, PREFIX};

    #[test]
    fn document_is_valid_and_covers_every_endpoint() {
        let document = document();
        let (problems, operations) = lint_document(&document);
        assert_eq!((problems, operations), (Vec::new(), 19));
        let paths: Vec<_> = document["paths"].as_object().into_iter().flat_map(Map::keys).collect();
        for path in &paths {
            assert!(Endpoint::parse(path).is_some(), "no endpoint serves {path}");
        }
        for endpoint in Endpoint::ALL {
            let prefix = format!("{PREFIX}{}", endpoint.path());
            assert!(
                paths.iter().any(|path| path.starts_with(&prefix)),
                "{endpoint:?} is not documented"
            );
        }
    }
}
