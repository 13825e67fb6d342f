//! Generates the OpenAPI 3.1 document of the admin API from the routing table, in which every route has a
//! [`OperationDoc`].
//!
//! `argosy_model::openapi` assembles the document. Object schemas come from `argosy_api::kinds::schema` and roles from `route_authz`.

use argosy_api::kinds::schema::{self, Usage};
use argosy_model::catalog::Kind;
use argosy_model::openapi::Document;
use serde_json::{Map, Value, json};

use super::limits::{DEFAULT_PAGE_SIZE, DEFAULT_WAIT_SECONDS, MAX_PAGE_SIZE, MAX_WAIT_SECONDS};
use super::problem::ProblemKind;
use super::request::etag;
use super::request::list_query::FilterType;
use super::routes::Route;
use super::security::route_authz::{self, Requirement};
pub use argosy_model::openapi::{OperationDoc, array_schema, object_schema, schema_ref, type_schema};

/// Adds the options and headers that routes of the admin API share to a [`OperationDoc`].
pub trait DocExt {
    /// Adds the parameters that select the consistency of a read.
    #[must_use]
    fn with_consistency(self) -> Self;

    /// Adds the pagination parameters. `after` is the schema of the cursor.
    #[must_use]
    fn with_pagination(self, after: Value) -> Self;

    /// Adds the `Idempotency-Key` header and the `wait` and `timeout` parameters of a change.
    #[must_use]
    fn with_write_options(self) -> Self;

    /// Adds the options of a change and the `dry_run` parameter.
    #[must_use]
    fn with_dry_run(self) -> Self;

    /// Adds the precondition headers for a change to one object.
    #[must_use]
    fn with_preconditions(self) -> Self;
}

impl DocExt for OperationDoc {
    fn with_consistency(self) -> Self {
        let consistency = json!({ "type": "string", "enum": ["linearizable", "local"], "default": "linearizable" });
        let revision = json!({ "type": "integer", "minimum": 0 });
        self.query(
            "consistency",
            consistency,
            "With `local`, read the state that this node has applied, even without a quorum.",
        )
        .query(
            "min_revision",
            revision,
            "Return state that is at least as new as this revision.",
        )
    }

    fn with_pagination(self, after: Value) -> Self {
        let limit = json!({ "type": "integer", "minimum": 1, "maximum": MAX_PAGE_SIZE, "default": DEFAULT_PAGE_SIZE });
        self.query("limit", limit, "Maximum number of entries per page.").query(
            "after",
            after,
            "Start after this entry. Use `next` from the previous page.",
        )
    }

    fn with_write_options(self) -> Self {
        let id = json!({ "type": "string", "pattern": "^[0-9A-Fa-f]{32}$" });
        let seconds = format!(
            "How long to wait: from 1s to {MAX_WAIT_SECONDS}s, {DEFAULT_WAIT_SECONDS}s by default. Requires `wait`."
        );
        self.query(
            "wait",
            json!({ "type": "string", "enum": ["enforced"] }),
            "Respond only after every member has enforced the change.",
        )
        .query(
            "timeout",
            json!({ "type": "string", "pattern": "^[1-9][0-9]?s?$" }),
            &seconds,
        )
        .header(
            "Idempotency-Key",
            id,
            "A request that is repeated with the same key is applied only once.",
        )
    }

    fn with_dry_run(self) -> Self {
        let description = "Report what would change without changing anything.";
        self.with_write_options()
            .query("dry_run", type_schema("boolean"), description)
    }

    fn with_preconditions(self) -> Self {
        let tag = json!({ "type": "string", "pattern": "^([*]|\"(0|[1-9][0-9]{0,18})\")$", "examples": [etag::from_revision(12)] });
        self.header(
            "If-Match",
            tag,
            "Apply the change only if the object has this revision or, with `*`, if it exists.",
        )
        .header(
            "If-None-Match",
            json!({ "type": "string", "enum": ["*"] }),
            "Apply the change only if the object does not exist.",
        )
    }
}

/// Returns the name of a kind's schema.
pub fn kind_name(kind: Kind) -> String {
    kind.as_str()
        .split('-')
        .map(|part| {
            let (first, rest) = part.split_at(1);
            first.to_uppercase() + rest
        })
        .collect()
}

/// Returns the schema of a list filter's value.
pub fn filter_schema(value_type: FilterType) -> Value {
    match value_type {
        FilterType::Bool => json!({ "type": "string", "enum": ["true", "false"] }),
        FilterType::Text => json!({ "type": "string", "maxLength": super::limits::MAX_FILTER_BYTES }),
        FilterType::Enum(values) => json!({ "type": "string", "enum": values }),
    }
}

/// Returns the OpenAPI document for `routes`.
pub fn document(routes: &[Route]) -> Value {
    let mut paths = Map::new();
    for route in routes {
        let path = paths.entry(route.path.clone()).or_insert_with(|| json!({}));
        path[route.method.to_ascii_lowercase()] = operation(route);
    }
    Document {
        title: "Argosy admin API",
        description: "Any node accepts any request. Errors are problem details (RFC 9457).",
        paths,
        schemas: schemas(),
        security_schemes: Map::from_iter([("token".to_owned(), json!({ "type": "http", "scheme": "bearer" }))]),
    }
    .into_json()
}

fn operation(route: &Route) -> Value {
    let mut operation = route.doc.operation(route.method, &route.path, |name| match name {
        "name" => schema::name(),
        "revision" => json!({ "type": "integer", "minimum": 0 }),
        _ => json!({ "type": "string", "minLength": 1 }),
    });
    match route_authz::requirement(route.method, &route.path) {
        Some(Requirement::Role(role)) => operation["x-role"] = role.as_str().into(),
        Some(Requirement::Public) => operation["security"] = json!([]),
        Some(Requirement::Authenticated) | None => {}
    }
    operation
}

fn schemas() -> Map<String, Value> {
    let text = || type_schema("string");
    let revision = || json!({ "type": "integer", "minimum": 0 });
    let mut schemas = Map::new();
    for kind in Kind::ALL {
        let name = kind_name(kind);
        let spec = schema::publish(argosy_api::kinds::output_schema(kind), Usage::Response);
        let mut object = object_schema(&[
            ("kind", json!({ "const": kind.as_str() })),
            ("name", schema::name()),
            ("revision", revision()),
            ("spec", spec),
        ]);
        object["properties"]["changed_by"] = text();
        object["properties"]["changed_at"] = json!({ "type": "string", "format": "date-time" });
        if kind == Kind::Account {
            let description =
                "The last day (UTC) with a session, which can lag by a minute. The ETag does not cover it.";
            let last_login = json!({ "type": ["string", "null"], "format": "date", "description": description });
            object["properties"]["status"] = object_schema(&[("last_login", last_login)]);
        } else if kind == Kind::Certificate {
            let description = "Why the last attempt to renew the certificate failed. The ETag does not cover it.";
            let error = json!({ "type": ["string", "null"], "description": description });
            object["properties"]["status"] = object_schema(&[("renewal_error", error)]);
        }
        schemas.insert(name.clone(), object);
        let page = object_schema(&[
            ("revision", revision()),
            ("objects", array_schema(schema_ref(&name))),
            ("next", json!({ "type": ["string", "null"] })),
        ]);
        schemas.insert(format!("{name}List"), page);
        if !kind.metadata().is_declarative {
            continue;
        }
        let mut put = schema::object(Map::from_iter([(
            "spec".to_owned(),
            schema::publish(argosy_api::kinds::input_schema(kind), Usage::Put),
        )]));
        put["required"] = json!(["spec"]);
        for read_only in ["kind", "name"] {
            put["properties"][read_only] = json!({ "type": ["string", "null"],
                "description": "Optional; must match the path" });
        }
        for read_only in ["revision", "changed_by", "changed_at", "status"] {
            put["properties"][read_only] = json!({ "description": "Ignored" });
        }
        schemas.insert(format!("{name}Put"), put);
        let patch = schema::object(Map::from_iter([(
            "spec".to_owned(),
            schema::publish(argosy_api::kinds::input_schema(kind), Usage::Patch),
        )]));
        schemas.insert(format!("{name}Patch"), patch);
    }
    let any: Vec<_> = Kind::ALL.into_iter().map(|kind| schema_ref(&kind_name(kind))).collect();
    schemas.insert("Object".to_owned(), json!({ "oneOf": any }));
    let kinds: Vec<_> = Kind::ALL.into_iter().map(Kind::as_str).collect();
    schemas.insert("Kind".to_owned(), json!({ "type": "string", "enum": kinds }));
    schemas.insert("Changed".to_owned(), change_result_schema());
    schemas.insert("Problem".to_owned(), problem_schema());
    schemas
}

fn change_result_schema() -> Value {
    let secret = object_schema(&[
        ("kind", schema_ref("Kind")),
        ("name", schema::name()),
        ("secret", json!({ "type": ["string", "null"] })),
    ]);
    let mut changed = object_schema(&[("revision", type_schema("integer")), ("request", type_schema("string"))]);
    changed["properties"]["secrets"] = array_schema(secret);
    changed["properties"]["warnings"] = array_schema(type_schema("string"));
    changed["properties"]["enforced"] = json!({ "type": "object", "additionalProperties": object_schema(&[
        ("state", json!({ "type": "string", "enum": ["enforced", "pending", "failed", "unreachable"] })),
    ]) });
    changed
}

fn problem_schema() -> Value {
    let types: Vec<_> = ProblemKind::ALL
        .into_iter()
        .map(|kind| format!("urn:argosy:problem:{}", kind.definition().0))
        .collect();
    argosy_model::openapi::problem_schema(json!({ "type": "string", "enum": types }))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::routes;

    #[test]
    fn documents_exactly_the_registered_routes() {
        let document = document(&routes::all());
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
    fn references_resolve_and_operation_ids_are_unique() {
        let document = document(&routes::all());
        let (errors, operations) = argosy_model::openapi::lint_document(&document);
        assert_eq!((errors, operations), (Vec::new(), route_authz::table().len()));
    }
}
