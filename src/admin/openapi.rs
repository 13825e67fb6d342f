//! OpenAPI 3.1 of the admin API, made from the same table that routes: every route brings its [`Doc`].
//!
//! How a document is put together is every API's own and stands in `argosy_model::openapi`; fields of objects come from
//! `dto::schema`, roles from `route_authz`.

use argosy_model::catalog::Kind;
use argosy_model::openapi::Document;
use serde_json::{Map, Value, json};

use super::dto::schema::{self, Usage};
use super::dto::{self};
use super::limits::{PAGE_DEFAULT, PAGE_MAX, WAIT_SECONDS_DEFAULT, WAIT_SECONDS_MAX};
use super::problem::ProblemKind;
use super::request::etag;
use super::request::list_query::Takes;
use super::routes::Route;
use super::security::route_authz::{self, Needs};
pub use argosy_model::openapi::{Doc, fields, list, named, of_type};

/// Adds the options and headers that routes of the admin API share to a [`Doc`].
pub trait DocExt {
    /// How fresh a read must be.
    #[must_use]
    fn reads(self) -> Self;

    /// Pages.
    #[must_use]
    fn pages(self, after: Value) -> Self;

    /// A change: its repetition and its wait.
    #[must_use]
    fn writes(self) -> Self;

    /// A change that can be planned.
    #[must_use]
    fn plans(self) -> Self;

    /// Preconditions of a change of one object.
    #[must_use]
    fn conditional(self) -> Self;
}

impl DocExt for Doc {
    fn reads(self) -> Self {
        let fresh = json!({ "type": "string", "enum": ["linearizable", "local"], "default": "linearizable" });
        let revision = json!({ "type": "integer", "minimum": 0 });
        self.option(
            "consistency",
            fresh,
            "Local: whatever this node has applied, quorum or not.",
        )
        .option("min_revision", revision, "Never older than this revision.")
    }

    fn pages(self, after: Value) -> Self {
        let limit = json!({ "type": "integer", "minimum": 1, "maximum": PAGE_MAX, "default": PAGE_DEFAULT });
        self.option("limit", limit, "Entries a page.").option(
            "after",
            after,
            "Begin behind this entry: `next` of the page before.",
        )
    }

    fn writes(self) -> Self {
        let id = json!({ "type": "string", "pattern": "^[0-9A-Fa-f]{32}$" });
        let seconds = format!("From 1s to {WAIT_SECONDS_MAX}s, {WAIT_SECONDS_DEFAULT}s by default; only with `wait`.");
        self.option(
            "wait",
            json!({ "type": "string", "enum": ["enforced"] }),
            "Answer once every member enforces it.",
        )
        .option(
            "timeout",
            json!({ "type": "string", "pattern": "^[1-9][0-9]?s?$" }),
            &seconds,
        )
        .header("Idempotency-Key", id, "The same request with the same id is made once.")
    }

    fn plans(self) -> Self {
        let described = "Answer what would be done, and do nothing.";
        self.writes().option("dry_run", of_type("boolean"), described)
    }

    fn conditional(self) -> Self {
        let tag =
            json!({ "type": "string", "pattern": "^([*]|\"(0|[1-9][0-9]{0,18})\")$", "examples": [etag::of(12)] });
        self.header(
            "If-Match",
            tag,
            "Only if this is the object's revision; `*`: only if it exists.",
        )
        .header(
            "If-None-Match",
            json!({ "type": "string", "enum": ["*"] }),
            "Only if it does not exist.",
        )
    }
}

/// The name of a kind's schema.
pub fn kind_name(kind: Kind) -> String {
    kind.as_str()
        .split('-')
        .map(|part| {
            let (first, rest) = part.split_at(1);
            first.to_uppercase() + rest
        })
        .collect()
}

/// The value of a filter.
pub fn filter(takes: Takes) -> Value {
    match takes {
        Takes::Flag => json!({ "type": "string", "enum": ["true", "false"] }),
        Takes::Text => json!({ "type": "string", "maxLength": super::limits::FILTER_BYTES_MAX }),
        Takes::Word(words) => json!({ "type": "string", "enum": words }),
    }
}

/// The document of these routes.
pub fn document(routes: &[Route]) -> Value {
    let mut paths = Map::new();
    for route in routes {
        let path = paths.entry(route.path.clone()).or_insert_with(|| json!({}));
        path[route.method.to_ascii_lowercase()] = operation(route);
    }
    Document {
        title: "Argosy admin API",
        description: "Every node answers everything. Refusals are problem details (RFC 9457).",
        paths,
        schemas: schemas(),
        proofs: Map::from_iter([("token".to_owned(), json!({ "type": "http", "scheme": "bearer" }))]),
    }
    .json()
}

fn operation(route: &Route) -> Value {
    let mut operation = route.doc.operation(route.method, &route.path, |name| match name {
        "name" => schema::name(),
        "revision" => json!({ "type": "integer", "minimum": 0 }),
        _ => json!({ "type": "string", "minLength": 1 }),
    });
    match route_authz::needs(route.method, &route.path) {
        Some(Needs::Role(role)) => operation["x-role"] = role.as_str().into(),
        Some(Needs::Nothing) => operation["security"] = json!([]),
        None => {}
    }
    operation
}

fn schemas() -> Map<String, Value> {
    let text = || of_type("string");
    let revision = || json!({ "type": "integer", "minimum": 0 });
    let mut schemas = Map::new();
    for kind in Kind::ALL {
        let name = kind_name(kind);
        let spec = schema::publish(dto::output_schema(kind), Usage::Response);
        let mut object = fields(&[
            ("kind", json!({ "const": kind.as_str() })),
            ("name", schema::name()),
            ("revision", revision()),
            ("spec", spec),
        ]);
        object["properties"]["changed_by"] = text();
        object["properties"]["changed_at"] = json!({ "type": "string", "format": "date-time" });
        schemas.insert(name.clone(), object);
        let mut put = schema::object(Map::from_iter([(
            "spec".to_owned(),
            schema::publish(dto::input_schema(kind), Usage::Put),
        )]));
        put["required"] = json!(["spec"]);
        for read_only in ["kind", "name"] {
            put["properties"][read_only] = json!({ "type": ["string", "null"],
                "description": "As in the path, or left out" });
        }
        for read_only in ["revision", "changed_by", "changed_at"] {
            put["properties"][read_only] = json!({ "description": "Not looked at" });
        }
        schemas.insert(format!("{name}Put"), put);
        let patch = schema::object(Map::from_iter([(
            "spec".to_owned(),
            schema::publish(dto::input_schema(kind), Usage::Patch),
        )]));
        schemas.insert(format!("{name}Patch"), patch);
        let page = fields(&[
            ("revision", revision()),
            ("objects", list(named(&name))),
            ("next", json!({ "type": ["string", "null"] })),
        ]);
        schemas.insert(format!("{name}List"), page);
    }
    let any: Vec<_> = Kind::ALL.into_iter().map(|kind| named(&kind_name(kind))).collect();
    schemas.insert("Object".to_owned(), json!({ "oneOf": any }));
    let kinds: Vec<_> = Kind::ALL.into_iter().map(Kind::as_str).collect();
    schemas.insert("Kind".to_owned(), json!({ "type": "string", "enum": kinds }));
    schemas.insert("Changed".to_owned(), changed());
    schemas.insert("Problem".to_owned(), problem());
    schemas
}

fn changed() -> Value {
    let secret = fields(&[
        ("kind", named("Kind")),
        ("name", schema::name()),
        ("secret", json!({ "type": ["string", "null"] })),
    ]);
    let mut changed = fields(&[("revision", of_type("integer")), ("request", of_type("string"))]);
    changed["properties"]["secrets"] = list(secret);
    changed["properties"]["enforced"] = json!({ "type": "object", "additionalProperties": fields(&[
        ("state", json!({ "type": "string", "enum": ["enforced", "pending", "failed", "unreachable"] })),
    ]) });
    changed
}

fn problem() -> Value {
    let types: Vec<_> = ProblemKind::ALL
        .into_iter()
        .map(|kind| format!("urn:argosy:problem:{}", kind.row().0))
        .collect();
    argosy_model::openapi::problem(json!({ "type": "string", "enum": types }))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::routes;

    #[test]
    fn every_route_stands_in_the_document_and_nothing_else() {
        let document = document(&routes::all());
        let paths = document["paths"].as_object().unwrap();
        let told: BTreeSet<_> = paths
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
        assert_eq!(told, rows);
    }

    #[test]
    fn every_reference_leads_somewhere_and_every_operation_has_its_own_id() {
        let document = document(&routes::all());
        let (complaints, operations) = argosy_model::openapi::look_through(&document);
        assert_eq!((complaints, operations), (Vec::new(), route_authz::table().len()));
    }
}
