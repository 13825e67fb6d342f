//! The OpenAPI 3.1 description of the file API.
//!
//! A test checks that a running service supports exactly the operations listed here.

use std::sync::LazyLock;

use argosy_model::openapi::{OperationDoc, binary_schema};
use http::{Method, StatusCode};
use serde_json::{Value, json};

use super::messages::{
    ArchiveQuery, CreateShare, CreatedShare, DeleteQuery, Entry, Folder, PostQuery, ReadQuery, SetAttributes, ShareList,
};
use super::{PREFIX, archive, list, shares, tus};
use crate::openapi::{DocumentBuilder, request_schema, with_query};
use crate::response::{self, Response};

/// The path of the document, relative to the API prefix.
pub(super) const PATH: &str = "/openapi.json";
/// The `Allow` header for the document.
pub(super) const ALLOWED_METHODS: &str = "GET, HEAD, OPTIONS";

const OCTET_STREAM: &str = "application/octet-stream";
const TREE: &str = "/tree/{path}";
const UPLOAD: &str = "/uploads/{id}";

const DESCRIPTION: &str = "Access to an account's files, available on every node. Errors are returned as problem \
    details (RFC 9457) with a stable `code`. `{path}` is the full path of a file or folder, percent-encoded except \
    for its slashes. An empty path refers to the root folder.";

/// Serves the document.
pub(super) fn handle(method: &Method) -> Response {
    static DOCUMENT: LazyLock<Value> = LazyLock::new(document);
    match *method {
        Method::GET | Method::HEAD => response::json(StatusCode::OK, &*DOCUMENT),
        _ => response::method_not_allowed(ALLOWED_METHODS),
    }
}

fn document() -> Value {
    let mut api = DocumentBuilder::new(PREFIX, |name| match name {
        "id" => json!({ "type": "string", "pattern": "^[0-9a-f]{32}$" }),
        _ => json!({ "type": "string", "minLength": 1 }),
    });
    add_tree(&mut api);
    add_uploads(&mut api);

    let list = api.returning::<ShareList>(StatusCode::OK, "List the account's unexpired share links");
    api.add("list_shares", &["GET", "HEAD"], shares::PATH, list);
    let create = api.returning::<CreatedShare>(StatusCode::CREATED, "Create a download link or an upload request");
    api.add(
        "create_share",
        &["POST"],
        shares::PATH,
        create.body(request_schema::<CreateShare>()),
    );
    let revoke = OperationDoc::without_content("Revoke a link and end its uploads and downloads", "204", "Revoked");
    api.add("revoke_share", &["DELETE"], "/shares/{share}", revoke);

    let zip = |summary| OperationDoc::with_media_type(summary, "application/zip", binary_schema());
    let get = zip("Download files and folders as a streamed ZIP archive");
    let get = get.response("414", "The paths do not fit in a URL; use POST", None);
    api.add(
        "download_archive",
        &["GET", "HEAD"],
        archive::PATH,
        with_query::<ArchiveQuery>(get),
    );
    let post = zip("Download a ZIP archive of more paths than fit in a URL");
    let form = request_schema::<ArchiveQuery>();
    let post = post.body_as(&["application/x-www-form-urlencoded"], form, true);
    api.add("download_large_archive", &["POST"], archive::PATH, post);

    let get = OperationDoc::new("Get this OpenAPI document", json!({ "type": "object" }));
    api.add("get_document", &["GET", "HEAD"], PATH, get);
    let schemes = [("password", "basic"), ("token", "bearer")];
    api.finish("Argosy file API", DESCRIPTION, &schemes)
}

fn text() -> Value {
    json!({ "type": "string" })
}

fn only(value: &str) -> Value {
    json!({ "type": "string", "enum": [value] })
}

fn add_tree(api: &mut DocumentBuilder) {
    let etag = || json!({ "type": "string", "pattern": "^([*]|\"[0-9a-f]+-[0-9a-f]+\")$" });
    let change = |summary, status, outcome| {
        let condition = "Apply the change only if the current `ETag` matches.";
        OperationDoc::without_content(summary, status, outcome).header("If-Match", etag(), condition)
    };

    let summary = "Download a file or list a folder (paginated, or streamed with `Accept: application/x-ndjson`)";
    let metadata = json!({ "anyOf": [api.schema::<Folder>(), api.schema::<Entry>()] });
    let get = OperationDoc::with_media_type(summary, OCTET_STREAM, binary_schema())
        .alternative_media_type("application/json", metadata)
        .alternative_media_type(list::NDJSON, binary_schema())
        .header("Range", text(), "One or more byte ranges of the file.")
        .header(
            "If-Range",
            text(),
            "Ignore `Range` unless the file still has this `ETag` or modification date.",
        )
        .header(
            "If-None-Match",
            etag(),
            "Return the content only if the current `ETag` differs.",
        )
        .response("206", "The requested ranges", None)
        .response("304", "The file has not been modified", None);
    api.add("read_entry", &["GET", "HEAD"], TREE, with_query::<ReadQuery>(get));

    let put = change("Upload a file atomically", "201", "The file was created")
        .response("204", "The file was replaced", None)
        .header("If-None-Match", only("*"), "Create the file only if it does not exist.")
        .header(
            "Repr-Digest",
            text(),
            "Expected digest of the content (RFC 9530), using sha-256 or sha-512.",
        );
    api.add(
        "upload_file",
        &["PUT"],
        TREE,
        put.body_as(&[OCTET_STREAM], binary_schema(), true),
    );

    let summary = "Create a folder, or move or copy a file or folder";
    let post = change(summary, "201", "Created; `Location` contains the new URL");
    api.add("create_entry", &["POST"], TREE, with_query::<PostQuery>(post));
    let delete = change("Delete a file or folder", "204", "Deleted");
    api.add("delete_entry", &["DELETE"], TREE, with_query::<DeleteQuery>(delete));
    let patch = api.returning::<Entry>(StatusCode::OK, "Set the modification time or permission bits");
    api.add(
        "set_attributes",
        &["PATCH"],
        TREE,
        patch.body(request_schema::<SetAttributes>()),
    );
}

/// Adds the operations defined by tus 1.0.
fn add_uploads(api: &mut DocumentBuilder) {
    let bytes = || json!({ "type": "integer", "minimum": 0 });
    let operation = |summary, status, outcome| {
        OperationDoc::without_content(summary, status, outcome).required_header("Tus-Resumable", only("1.0.0"), "")
    };

    let summary = "Create a resumable upload (tus 1.0)";
    let create = operation(summary, "201", "Created; `Location` contains the upload URL")
        .required_header(
            "Upload-Metadata",
            json!({ "type": "string", "examples": ["path L2E=, overwrite"] }),
            "`path` is the Base64-encoded path of the file. Add `overwrite` to replace an existing file.",
        )
        .header("Upload-Length", bytes(), "Total size in bytes, unless it is deferred.")
        .header("Upload-Defer-Length", only("1"), "A later request provides the size.")
        .body_as(&[tus::OFFSET_OCTET_STREAM], binary_schema(), false);
    api.add("create_upload", &["POST"], tus::PATH, create);

    let summary = "Append data to an upload; the file is published after the last byte";
    let append = operation(summary, "204", "The data was stored")
        .required_header(
            "Upload-Offset",
            bytes(),
            "Number of bytes that the server has already received.",
        )
        .header("Upload-Length", bytes(), "Total size in bytes, if it was deferred.")
        .header(
            "Upload-Checksum",
            text(),
            "The algorithm (sha256, sha512, sha1 or md5), a space, and the Base64-encoded checksum.",
        )
        .body_as(&[tus::OFFSET_OCTET_STREAM], binary_schema(), true);
    api.add("append_to_upload", &["PATCH"], UPLOAD, append);

    let outcome = "`Upload-Offset` contains the number of bytes received";
    let offset = operation("Get the offset of an upload", "200", outcome);
    api.add("get_upload_offset", &["HEAD"], UPLOAD, offset);
    let cancel = operation("Cancel an upload and discard its data", "204", "Deleted");
    api.add("cancel_upload", &["DELETE"], UPLOAD, cancel);
}

#[cfg(test)]
mod tests {
    use argosy_model::openapi::lint_document;
    use serde_json::Map;

    use super::*;
    use crate::files::Endpoint;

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
