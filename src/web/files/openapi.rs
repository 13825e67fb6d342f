//! OpenAPI 3.1 of the file API. Every operation stands here once; a test asks a service whether it has them, and no other.
//!
//! How a document is put together is left to `argosy_model::openapi`.

use std::sync::OnceLock;

use argosy_model::openapi::{Doc, Document, fields, list, named, of_type, problem};
use http::{Method, StatusCode, header};
use serde_json::{Map, Value, json};

use crate::limits::{ARCHIVE_PATHS_MAX, PAGE_ENTRIES, PAGE_ENTRIES_MAX};
use crate::response::{self, Response};

/// Where the document is.
pub(super) const PLACE: &str = "/openapi.json";
/// What applies there.
pub(super) const ALLOWED: &str = "GET, HEAD, OPTIONS";

const OCTETS: &str = "application/octet-stream";
const TREE: &str = "/api/files/v1/tree/{path}";
const UPLOADS: &str = "/api/files/v1/uploads";
const UPLOAD: &str = "/api/files/v1/uploads/{id}";
const ARCHIVE: &str = "/api/files/v1/archive";
const DOCUMENT: &str = "/api/files/v1/openapi.json";

const ABOUT: &str = "The files of an account, on every node. Refusals are problem details (RFC 9457) whose type never \
    changes. `{path}` is the whole path of a file or folder, percent-encoded, with its slashes as they are; without it, \
    the topmost folder is meant.";

/// GET.
pub(super) fn answer(method: &Method) -> Response {
    static TEXT: OnceLock<String> = OnceLock::new();
    let text = TEXT.get_or_init(|| document().to_string()).as_str();
    let body = match *method {
        Method::GET => response::whole(text),
        Method::HEAD => response::nothing(),
        _ => return response::not_allowed(ALLOWED),
    };
    let mut answer = response::with(StatusCode::OK, body);
    response::set(&mut answer, header::CONTENT_TYPE, "application/json");
    answer
}

fn document() -> Value {
    let mut paths = Map::new();
    for (method, path, doc) in [tree(), uploads(), others()].into_iter().flatten() {
        let operations = paths.entry(path).or_insert_with(|| json!({}));
        operations[method.to_ascii_lowercase()] = doc.operation(method, path, |name| match name {
            "id" => json!({ "type": "string", "pattern": "^[0-9a-f]{32}$" }),
            _ => json!({ "type": "string", "minLength": 1 }),
        });
    }
    let proofs = [("password", "basic"), ("token", "bearer")];
    Document {
        title: "Argosy file API",
        description: ABOUT,
        paths,
        schemas: schemas(),
        proofs: proofs
            .map(|(name, scheme)| (name.to_owned(), json!({ "type": "http", "scheme": scheme })))
            .into_iter()
            .collect(),
    }
    .json()
}

type Operations = Vec<(&'static str, &'static str, Doc)>;

fn time() -> Value {
    json!({ "type": "string", "format": "date-time" })
}

fn flag() -> Value {
    json!({ "type": "string", "enum": ["", "true", "false", "1", "0"] })
}

fn tag() -> Value {
    json!({ "type": "string", "pattern": "^([*]|\"[0-9a-f]+-[0-9a-f]+\")$" })
}

/// Conditions of a change.
fn conditional(doc: Doc) -> Doc {
    doc.header(
        "If-Match",
        tag(),
        "Only if this is there: an `ETag` that was given before.",
    )
}

fn tree() -> Operations {
    let looks = |summary: &str| {
        Doc::of(summary, OCTETS, json!({}))
            .or(
                "application/json",
                json!({ "anyOf": [named("Folder"), named("Entry")] }),
            )
            .or("application/x-ndjson", json!({}))
            .option("stat", flag(), "What is known of it, and not its content.")
            .option(
                "checksum",
                json!({ "type": "string", "enum": ["sha-256", "sha-512", "sha-1", "md5"] }),
                "The same with the sum of a file's bytes.",
            )
            .option(
                "limit",
                json!({ "type": "integer", "minimum": 1, "maximum": PAGE_ENTRIES_MAX, "default": PAGE_ENTRIES }),
                "Entries of a page of a folder.",
            )
            .option("after", of_type("string"), "Begin behind this name: `next` has it.")
            .header("Range", of_type("string"), "Bytes of a file, one range or several.")
            .header(
                "If-Range",
                of_type("string"),
                "`Range` only if the file is still that of this `ETag` or date; else all of it.",
            )
            .header("If-None-Match", tag(), "Only if another content is there.")
            .also("206", "The ranges that were asked for", None)
            .also("304", "The content is the one that was named", None)
    };
    let get =
        looks("A file's bytes; a page of a folder; with `Accept: application/x-ndjson` all of a folder, line by line");
    let put = Doc::nothing("Write a file, whole or not at all", "201", "It is new")
        .also("204", "It was replaced", None)
        .body_as(&[OCTETS], json!({}), true)
        .header(
            "If-None-Match",
            json!({ "type": "string", "enum": ["*"] }),
            "Only if nothing is there.",
        )
        .header(
            "Repr-Digest",
            of_type("string"),
            "What the bytes must come to (RFC 9530): sha-256 or sha-512.",
        );
    let post = Doc::nothing(
        "Make a folder, move or copy: one of them",
        "201",
        "Done; `Location` says where it is",
    )
    .option("mkdir", flag(), "Make a folder here.")
    .option(
        "move-to",
        of_type("string"),
        "Where this goes: a path that begins with `/`.",
    )
    .option(
        "copy-to",
        of_type("string"),
        "Where a copy goes, a folder's with all in it.",
    )
    .option("overwrite", flag(), "Replace a file that is there.");
    let delete = Doc::nothing("Remove a file or an empty folder", "204", "It is gone").option(
        "recursive",
        flag(),
        "A folder with all in it.",
    );
    let change = json!({ "type": "object", "additionalProperties": false, "properties": {
        "modified": time(),
        "mode": { "type": "string", "pattern": "^0?[0-7]{3}$" },
    } });
    vec![
        ("GET", TREE, get),
        ("HEAD", TREE, looks("The head of the answer to GET")),
        ("PUT", TREE, conditional(put)),
        ("POST", TREE, conditional(post)),
        ("DELETE", TREE, conditional(delete)),
        (
            "PATCH",
            TREE,
            Doc::new("Set the time of the last change, or permission bits", named("Entry")).body(change),
        ),
    ]
}

/// By tus 1.0, which has its own words for everything.
fn uploads() -> Operations {
    let tus = |doc: Doc| doc.needs_header("Tus-Resumable", json!({ "type": "string", "enum": ["1.0.0"] }), "");
    let bytes = || json!({ "type": "integer", "minimum": 0 });
    let begin = Doc::nothing(
        "Begin an upload in steps (tus 1.0)",
        "201",
        "`Location` says where it goes on",
    )
    .needs_header(
        "Upload-Metadata",
        json!({ "type": "string", "examples": ["path L2E=, overwrite"] }),
        "`path` with the file's path in BASE64; `overwrite` where a file there is replaced.",
    )
    .header(
        "Upload-Length",
        bytes(),
        "All bytes; without it, `Upload-Defer-Length: 1`.",
    )
    .header(
        "Upload-Defer-Length",
        json!({ "type": "string", "enum": ["1"] }),
        "The length is said later.",
    )
    .body_as(&["application/offset+octet-stream"], json!({}), false);
    let go_on = Doc::nothing(
        "The bytes that follow; the last publishes the file",
        "204",
        "They are taken",
    )
    .needs_header("Upload-Offset", bytes(), "How many bytes are there already.")
    .header("Upload-Length", bytes(), "Where it was not said before.")
    .header(
        "Upload-Checksum",
        of_type("string"),
        "sha256, sha512, sha1 or md5, a space, and BASE64.",
    )
    .body_as(&["application/offset+octet-stream"], json!({}), true);
    vec![
        ("POST", UPLOADS, tus(begin)),
        (
            "HEAD",
            UPLOAD,
            tus(Doc::nothing(
                "How many bytes are there",
                "200",
                "`Upload-Offset` says it",
            )),
        ),
        ("PATCH", UPLOAD, tus(go_on)),
        (
            "DELETE",
            UPLOAD,
            tus(Doc::nothing("End it; nothing of it stays", "204", "It is gone")),
        ),
    ]
}

fn others() -> Operations {
    let zip = |summary: &str| Doc::of(summary, "application/zip", json!({}));
    let paths = json!({ "type": "array", "items": of_type("string"), "maxItems": ARCHIVE_PATHS_MAX });
    let form = json!({ "type": "object", "properties": { "path": paths, "href": paths } });
    let get = |summary: &str| {
        zip(summary)
            .option("path", paths.clone(), "What goes in: paths that begin with `/`.")
            .option("href", paths.clone(), "The same as listings have it.")
    };
    let post = zip("The same, for more names than a target can hold");
    let form_type = "application/x-www-form-urlencoded";
    let document = |summary: &str| Doc::new(summary, of_type("object"));
    vec![
        (
            "GET",
            ARCHIVE,
            get("Files and folders as one ZIP, made while it is sent"),
        ),
        ("HEAD", ARCHIVE, get("Whether it can be made")),
        ("POST", ARCHIVE, post.body_as(&[form_type], form, true)),
        ("GET", DOCUMENT, document("This document")),
        ("HEAD", DOCUMENT, document("Whether it is there")),
    ]
}

fn schemas() -> Map<String, Value> {
    let text = || of_type("string");
    let mut entry = fields(&[
        ("name", text()),
        (
            "type",
            json!({ "type": "string", "enum": ["file", "folder", "link", "other"] }),
        ),
        ("modified", time()),
        ("mode", json!({ "type": "string", "pattern": "^[0-7]{4}$" })),
        ("href", text()),
    ]);
    entry["properties"]["size"] = json!({ "type": "integer", "minimum": 0 });
    entry["properties"]["etag"] = text();
    entry["properties"]["partial"] = json!({
        "type": "boolean",
        "description": "It is what came of an upload that was interrupted, and no file yet.",
    });
    entry["properties"]["checksum"] = fields(&[("algorithm", text()), ("value", text())]);
    let folder = fields(&[
        ("path", text()),
        ("entries", list(named("Entry"))),
        ("next", json!({ "type": ["string", "null"] })),
    ]);
    let types = json!({ "type": "string", "pattern": "^urn:argosy:problem:[a-z-]+$" });
    let all = [("Entry", entry), ("Folder", folder), ("Problem", problem(types))];
    all.map(|(name, schema)| (name.to_owned(), schema))
        .into_iter()
        .collect()
}

#[cfg(test)]
mod tests {
    use argosy_model::openapi::look_through;

    use super::*;
    use crate::files::{PREFIX, Place};

    #[test]
    fn every_place_stands_in_the_document_and_every_reference_leads_somewhere() {
        let document = document();
        let (complaints, operations) = look_through(&document);
        assert_eq!((complaints, operations), (Vec::new(), 15));
        let paths: Vec<_> = document["paths"].as_object().into_iter().flat_map(Map::keys).collect();
        for path in &paths {
            assert!(Place::of(path).is_some(), "{path} leads nowhere");
        }
        for place in Place::ALL {
            let start = format!("{PREFIX}{}", place.word());
            assert!(
                paths.iter().any(|path| path.starts_with(&start)),
                "{place:?} is missing"
            );
        }
    }
}
