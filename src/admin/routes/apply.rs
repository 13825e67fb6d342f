//! `POST /api/v1/apply`: puts and deletes objects of any kinds in one transaction.
//!
//! ```json
//! {"objects": [{"kind": "storage", "name": "files", "spec": {"root": "/srv/files"}}],
//!  "deletes": [{"kind": "account", "name": "old"}],
//!  "expected": [{"kind": "account", "name": "old", "revision": 12}, {"kind": "storage", "name": "files", "absent": true}]}
//! ```
//!
//! An unchanged object keeps its revision, unless it is also listed in `expected`. Private keys are sealed again and
//! plaintext passwords are hashed again, which counts as a change.

use std::collections::BTreeSet;

use argosy_api::kinds::schema;
use argosy_model::catalog::limits::MAX_TRANSACTION_STEPS;
use argosy_model::catalog::{Kind, ObjectKey, Precondition, Transaction, View};
use argosy_model::ids::Name;
use axum::response::Response;
use axum::routing::post;
use serde_json::Value;

use super::Route;
use super::object::{DesiredSpec, add_puts, build, ignore_read_only_fields};
use crate::changes::plan;
use crate::changes::propose::{self, Change};
use crate::dto::fields::FieldReader;
use crate::openapi::{self, DocExt, OperationDoc, schema_ref};
use crate::problem::{Problem, ProblemKind};
use crate::request::query::{PlanQuery, QueryParams, WriteRequest};

/// Returns the apply route.
pub fn routes() -> Vec<Route> {
    let object = || openapi::object_schema(&[("kind", schema_ref("Kind")), ("name", schema::name())]);
    let mut put = object();
    put["properties"]["spec"] = openapi::type_schema("object");
    put["required"] = serde_json::json!(["kind", "name", "spec"]);
    let mut expected = object();
    for (name, schema) in [("revision", "integer"), ("absent", "boolean"), ("present", "boolean")] {
        expected["properties"][name] = openapi::type_schema(schema);
    }
    let lists = [("objects", put), ("deletes", object()), ("expected", expected)];
    let lists = lists.map(|(name, items)| (name.to_owned(), schema::nullable(openapi::array_schema(items))));
    let mut body = schema::object(lists.into_iter().collect());
    for field in ["revision", "omitted", "next"] {
        body["properties"][field] =
            serde_json::json!({ "description": "Accepted so that an export can be applied; ignored" });
    }
    let doc = OperationDoc::new("Apply several changes atomically", openapi::type_schema("object"))
        .with_dry_run()
        .body(body);
    vec![Route::new("POST", "/api/v1/apply", post(apply), doc)]
}

async fn apply(QueryParams(options): QueryParams<PlanQuery>, write: WriteRequest) -> Result<Response, Problem> {
    let parsed = write.read("apply", &options.to_write_query()).await?;
    let (api, caller) = (parsed.api, parsed.caller);
    let request = ApplyRequest::parse(parsed.body)?;
    let keys = request.objects.iter().map(|object| &object.0).chain(&request.deletes);
    for key in keys {
        caller.require_role(key.kind.metadata().write_role)?;
    }
    // Accept expired certificates and CRLs, because the objects may come from an old export.
    let built = build(&api, &caller, request.objects, true).await?;
    let with_precondition = request.expected.iter().map(|(key, _)| key.clone()).collect();
    let mut transaction = Transaction {
        expected: request.expected,
        puts: Vec::new(),
        deletes: request.deletes,
        ..Transaction::default()
    };
    let secrets = add_puts(&mut transaction, built);
    let view = api.node.view();
    if options.dry_run {
        return plan::dry_run(&api, &caller, &view, transaction).await;
    }
    skip_unchanged(&mut transaction, &view, &with_precondition);
    let change = Change {
        transaction,
        request: parsed.request,
        wait: parsed.wait,
        secrets,
        will_retry: false,
    };
    propose::commit_and_respond(&api, &caller, change).await
}

/// Replaces each put that would change nothing with a precondition on the object's current revision.
///
/// Otherwise the put would count as a change: a file that is applied every night would fill the history, and no account
/// in it would ever become inactive. Objects in `with_precondition` are always written, as with PUT.
fn skip_unchanged(transaction: &mut Transaction, view: &View, with_precondition: &BTreeSet<ObjectKey>) {
    transaction.puts.retain(|(name, spec)| {
        let key = ObjectKey {
            kind: spec.kind(),
            name: name.clone(),
        };
        let Some(unchanged) = view
            .object(&key)
            .filter(|current| current.spec == *spec && !with_precondition.contains(&key))
        else {
            return true;
        };
        let precondition = (key, Precondition::Revision(unchanged.revision));
        transaction.expected.push(precondition);
        false
    });
}

/// The body of an apply request. The specs have not been parsed yet.
struct ApplyRequest {
    objects: Vec<(ObjectKey, DesiredSpec, String)>,
    deletes: Vec<ObjectKey>,
    expected: Vec<(ObjectKey, Precondition)>,
}

impl ApplyRequest {
    fn parse(body: Value) -> Result<Self, Problem> {
        let mut fields = FieldReader::new(body, "")?;
        let request = Self {
            objects: fields.list("objects", MAX_TRANSACTION_STEPS, |value, path| {
                let mut fields = FieldReader::new(value, path)?;
                let key = read_key(&mut fields)?;
                ignore_read_only_fields(&mut fields);
                let spec_path = fields.field_path("spec");
                let spec = fields
                    .take_raw("spec")
                    .ok_or_else(|| Problem::invalid(&spec_path, "is missing"))?;
                fields.finish()?;
                Ok((key, DesiredSpec::Full(spec), spec_path))
            })?,
            deletes: fields.list("deletes", MAX_TRANSACTION_STEPS, |value, path| {
                let mut fields = FieldReader::new(value, path)?;
                let key = read_key(&mut fields)?;
                fields.finish()?;
                Ok(key)
            })?,
            expected: fields.list("expected", MAX_TRANSACTION_STEPS, parse_precondition)?,
        };
        // Ignore the other fields of an export.
        for field in ["revision", "omitted", "next"] {
            fields.ignore(field);
        }
        fields.finish()?;
        request.validate()
    }

    fn validate(self) -> Result<Self, Problem> {
        let steps = self.objects.len() + self.deletes.len();
        if steps > MAX_TRANSACTION_STEPS {
            let detail = format!(
                "the change has {steps} steps, but the limit is {MAX_TRANSACTION_STEPS}; split it into smaller \
                 changes"
            );
            return Err(Problem::new(ProblemKind::TooLarge, detail));
        }
        if steps == 0 {
            return Err(Problem::invalid(
                "objects",
                "and `deletes` are both empty, so there is nothing to do",
            ));
        }
        let mut seen = BTreeSet::new();
        for key in self.objects.iter().map(|object| &object.0).chain(&self.deletes) {
            if !seen.insert(key) {
                let detail = format!("{key} appears twice in one change");
                return Err(Problem::new(ProblemKind::Invalid, detail));
            }
        }
        Ok(self)
    }
}

/// Reads an object key from the fields `kind` and `name`.
pub fn read_key(fields: &mut FieldReader) -> Result<ObjectKey, Problem> {
    Ok(ObjectKey {
        kind: fields.require("kind")?,
        name: fields.require("name")?,
    })
}

/// Parses an object key from a kind and a name.
pub fn parse_key(kind: &str, name: &str) -> Option<ObjectKey> {
    let kind = Kind::parse(kind)?;
    let name = Name::parse(name).ok()?;
    Some(ObjectKey { kind, name })
}

fn parse_precondition(value: Value, path: &str) -> Result<(ObjectKey, Precondition), Problem> {
    let mut fields = FieldReader::new(value, path)?;
    let key = read_key(&mut fields)?;
    let revision: Option<u64> = fields.take("revision")?;
    let absent = fields.take("absent")?.unwrap_or(false);
    let present = fields.take("present")?.unwrap_or(false);
    fields.finish()?;
    let expected = match (revision, absent, present) {
        (Some(0), false, false) | (None, true, false) => Precondition::Absent,
        (Some(revision), false, false) => Precondition::Revision(revision),
        (None, false, true) => Precondition::Present,
        _ => {
            return Err(Problem::invalid(
                path,
                "must have exactly one of `revision`, `\"absent\": true` and `\"present\": true`",
            ));
        }
    };
    Ok((key, expected))
}
