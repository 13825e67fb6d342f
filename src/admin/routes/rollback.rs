//! `POST /api/v1/rollback`: restores objects to their state at a revision, as a new change.
//!
//! ```json
//! {"revision": 120, "objects": [{"kind": "account", "name": "alice"}], "with_credentials": false}
//! ```
//!
//! `changes::rollback` defines which fields are restored and which are skipped.

use argosy_api::kinds::schema;
use argosy_cluster::NodeError;
use argosy_model::catalog::limits::MAX_TRANSACTION_STEPS;
use argosy_model::catalog::{Account, Kind, Registered};
use argosy_model::catalog::{Object, ObjectKey, Precondition, Secret, Spec, Transaction};
use axum::response::Response;
use axum::routing::post;
use http::StatusCode;
use serde_json::{Map, Value, json};

use super::Route;
use super::apply::read_key;
use crate::changes::history::{self, ChangedObjects};
use crate::changes::retry::Retries;
use crate::changes::rollback::target;
use crate::changes::{plan, propose};
use crate::dto::fields::FieldReader;
use crate::dto::{MovedSecret, moved_secret};
use crate::openapi::{self, DocExt, OperationDoc, schema_ref, type_schema};
use crate::problem::{Problem, ProblemKind};
use crate::request::query::{PlanQuery, QueryParams, WriteRequest};
use crate::{AdminApi, limits};

/// Returns the rollback route.
pub fn routes() -> Vec<Route> {
    let object = openapi::object_schema(&[("kind", schema_ref("Kind")), ("name", schema::name())]);
    let mut body = schema::object(Map::from_iter([
        ("revision".to_owned(), json!({ "type": "integer", "minimum": 0 })),
        ("objects".to_owned(), schema::nullable(openapi::array_schema(object))),
        ("with_credentials".to_owned(), json!({ "type": ["boolean", "null"] })),
    ]));
    body["required"] = json!(["revision"]);
    let doc = OperationDoc::new("Roll objects back to a revision", type_schema("object"));
    let doc = doc.with_dry_run().body(body);
    vec![Route::new("POST", "/api/v1/rollback", post(rollback), doc)]
}

struct RollbackRequest {
    revision: u64,
    objects: Vec<ObjectKey>,
    with_credentials: bool,
}

impl RollbackRequest {
    fn parse(body: Value) -> Result<Self, Problem> {
        let mut fields = FieldReader::new(body, "")?;
        let request = Self {
            revision: fields.require("revision")?,
            objects: fields.list("objects", MAX_TRANSACTION_STEPS, |value, path| {
                let mut fields = FieldReader::new(value, path)?;
                let key = read_key(&mut fields)?;
                fields.finish()?;
                Ok(key)
            })?,
            with_credentials: fields.take("with_credentials")?.unwrap_or(false),
        };
        fields.finish()?;
        Ok(request)
    }

    /// Adds a hint to a reference error, which may be caused by credentials that were excluded from the rollback.
    fn add_hint(&self, mut problem: Problem) -> Problem {
        if !self.with_credentials && matches!(problem.kind, ProblemKind::InUse | ProblemKind::MissingReference) {
            problem.detail += ", or also roll back credentials (`with_credentials`, --with-credentials), or select only the \
                 objects that can be rolled back (`objects`, --object)";
        }
        problem
    }
}

async fn rollback(QueryParams(options): QueryParams<PlanQuery>, write: WriteRequest) -> Result<Response, Problem> {
    let parsed = write.read("rollback", &options.to_write_query()).await?;
    let (api, caller) = (parsed.api, parsed.caller);
    let request = RollbackRequest::parse(parsed.body)?;
    let mut retries = Retries::new(parsed.request, parsed.wait, None, limits::MAX_PATCH_ATTEMPTS);
    loop {
        let read = api.node.linearize(limits::READ_DEADLINE).await;
        read.map_err(|error| Problem::from_read(&error))?;
        let changes = history::changed_since(&api, request.revision, &request.objects).await?;
        let (transaction, skipped) = build_transaction(&api, changes, &request).await?;
        let puts = transaction.puts.iter().map(|(_, spec)| spec.kind());
        for kind in puts.chain(transaction.deletes.iter().map(|key| key.kind)) {
            caller.require_role(kind.metadata().write_role)?;
        }
        let view = api.node.view();
        if options.dry_run {
            let planned = plan::dry_run(&api, &caller, &view, transaction).await;
            return planned.map_err(|problem| request.add_hint(problem));
        }
        let plan = plan::to_json(&plan::differences(&view, &transaction));
        if transaction.puts.is_empty() && transaction.deletes.is_empty() {
            let body = json!({ "revision": view.revision, "plan": plan, "skipped": skipped });
            return Ok(propose::json_response(StatusCode::OK, &body));
        }
        let extra_fields = Map::from_iter([("plan".to_owned(), plan), ("skipped".to_owned(), skipped)]);
        let response = retries
            .attempt_with(&api, &caller, transaction, Vec::new(), extra_fields)
            .await;
        if let Some(response) = response {
            return response.map_err(|problem| request.add_hint(problem));
        }
    }
}

/// Builds the rollback transaction, and the list of objects with fields that are not restored.
async fn build_transaction(
    api: &AdminApi,
    changes: ChangedObjects,
    request: &RollbackRequest,
) -> Result<(Transaction, Value), Problem> {
    let with_credentials = request.with_credentials;
    let mut transaction = Transaction::default();
    let mut skipped = Vec::new();
    for (
        key,
        history::ChangedObject {
            original,
            current,
            deleted,
            ..
        },
    ) in changes
    {
        let is_pruned = original
            .as_ref()
            .is_some_and(|original| original.revision > request.revision);
        if with_credentials && is_pruned && matches!(key.kind, Kind::Account | Kind::Totp) {
            let detail = format!(
                "the history no longer has the credentials of {key} at that revision, because its user has changed \
                 them often; set them directly, or roll back only the other objects"
            );
            return Err(Problem::new(ProblemKind::Gone, detail));
        }
        let spec_of = |object: &Option<Object<Spec>>| object.as_ref().map(|object| object.spec.clone());
        let (original_spec, current_spec) = (spec_of(&original), spec_of(&current));
        if original_spec == current_spec {
            continue;
        }
        let last = current_spec.as_ref().or(deleted.as_ref().map(|object| &object.spec));
        let mut restored =
            target(&key, original_spec.as_ref(), current_spec.as_ref(), with_credentials).with_latest_crls(last);
        match (&mut restored.spec, &current_spec) {
            (Some(Spec::Account(account)), current) if with_credentials => {
                account.keep_revocations(current.as_ref().and_then(Account::from_spec), api.node.clock.now());
            }
            (Some(spec), Some(current)) if !with_credentials => check_endpoint(&key, current, spec)?,
            _ => {}
        }
        if !restored.skipped.is_empty() {
            skipped.push(json!({ "kind": key.kind.as_str(), "name": key.name, "fields": restored.skipped }));
        }
        if restored.spec == current_spec {
            continue;
        }
        let expected = current.map_or(Precondition::Absent, |current| Precondition::Revision(current.revision));
        transaction.expected.push((key.clone(), expected));
        match restored.spec {
            Some(spec) => {
                check_secrets(api, &key, &spec).await?;
                transaction.puts.push((key.name, spec));
            }
            None => transaction.deletes.push(key),
        }
    }
    Ok((transaction, skipped.into()))
}

/// Checks that the secrets in `spec` can still be decrypted. They may be sealed with a data key that no longer exists.
async fn check_secrets(api: &AdminApi, key: &ObjectKey, spec: &Spec) -> Result<(), Problem> {
    let context = Secret::context(key.kind, &key.name);
    for (_, secret) in spec.secrets() {
        let unsealed = api.node.unseal(&context, &secret.sealed).await;
        unsealed.map_err(|error: NodeError| {
            let detail = format!(
                "{key} of that revision can no longer be decrypted ({error}); roll back only the other objects"
            );
            Problem::new(ProblemKind::Gone, detail)
        })?;
    }
    Ok(())
}

/// Checks that no current secret would be sent to the endpoint of the earlier revision.
fn check_endpoint(key: &ObjectKey, current: &Spec, restored: &Spec) -> Result<(), Problem> {
    let Some(MovedSecret { secret, endpoint }) = moved_secret(current, restored) else {
        return Ok(());
    };
    let detail = format!(
        "{key} would use its current `{secret}` with the earlier `{endpoint}`; also roll back credentials \
         (`with_credentials`, --with-credentials), or set both fields directly"
    );
    Err(Problem::new(ProblemKind::Invalid, detail))
}
