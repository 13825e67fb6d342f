//! `/api/v1/KINDS` and `/api/v1/KINDS/NAME`: list, read, put, patch and delete objects of any kind.

use std::sync::Arc;

use argosy_api::kinds::schema;
use argosy_model::catalog::{AdminRole, JobId, Kind, ObjectKey, Precondition, Spec, Transaction, View};
use argosy_model::ids::Name;
use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::{self, delete, get};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use serde_json::{Map, Value, json};

use super::Route;
use crate::changes::merge;
use crate::changes::propose::{self, Change, NewSecret};
use crate::changes::retry::Retries;
use crate::dto::fields::FieldReader;
use crate::dto::{self, ParseContext, ParsedSpec};
use crate::openapi::{self, DocExt, OperationDoc, schema_ref};
use crate::problem::{Problem, ProblemKind};
use crate::request::etag;
use crate::request::list_query::ListQuery;
use crate::request::query::{self, PathSegment, QueryParams, ReadQuery, WriteQuery};
use crate::security::authn::Caller;
use crate::{AdminApi, limits};

/// Returns the object routes of every kind.
pub fn routes() -> Vec<Route> {
    Kind::ALL
        .into_iter()
        .flat_map(|kind| {
            let (label, name) = (kind.as_str(), openapi::kind_name(kind));
            let list_path = format!("/api/v1/{}", kind.metadata().plural);
            let path = format!("{list_path}/{{name}}");
            let write_doc = |action: &str| {
                OperationDoc::new(format!("{action} {label}"), schema_ref("Changed"))
                    .with_write_options()
                    .with_preconditions()
            };
            let read = OperationDoc::new(format!("Read a {label}"), schema_ref(&name))
                .with_consistency()
                .header(
                    "If-None-Match",
                    openapi::type_schema("string"),
                    "Respond with 304 if this is the object's current ETag.",
                )
                .response("304", "Not modified", None);
            let put = write_doc("Create or replace a").body(schema_ref(&format!("{name}Put")));
            let patch = schema_ref(&format!("{name}Patch"));
            let patch = write_doc("Update fields of a").body_as(&super::patch::MEDIA_TYPES, patch, true);
            let extension = Extension(kind);
            let mut routes = vec![
                Route::new("GET", list_path, get(self::list).layer(extension), list_doc(kind)),
                Route::new("GET", path.clone(), get(self::read).layer(extension), read),
                Route::new(
                    "DELETE",
                    path.clone(),
                    delete(remove).layer(extension),
                    write_doc("Delete a"),
                ),
            ];
            if kind.metadata().is_declarative {
                routes.extend([
                    Route::new("PUT", path.clone(), routing::put(write).layer(extension), put),
                    Route::new(
                        "PATCH",
                        path,
                        routing::patch(super::patch::patch).layer(extension),
                        patch,
                    ),
                ]);
            }
            routes
        })
        .collect()
}

fn list_doc(kind: Kind) -> OperationDoc {
    let page = schema_ref(&format!("{}List", openapi::kind_name(kind)));
    let mut doc = OperationDoc::new(format!("List every {}", kind.as_str()), page)
        .with_consistency()
        .with_pagination(schema::name());
    let pattern = json!({ "type": "string", "minLength": 1, "maxLength": limits::MAX_FILTER_BYTES });
    doc = doc.query(
        "name",
        pattern,
        "Return only objects whose name matches this pattern, which may contain `*` and `?`.",
    );
    for (name, value_type) in dto::filters(kind) {
        doc = doc.query(
            name,
            openapi::filter_schema(value_type),
            "Return only objects that match this value.",
        );
    }
    doc
}

async fn list(
    State(api): State<Arc<AdminApi>>,
    Extension(kind): Extension<Kind>,
    QueryParams(pairs): QueryParams<Vec<(String, String)>>,
) -> Result<Response, Problem> {
    let (selection, read) = ListQuery::parse(pairs, &dto::filters(kind))?;
    let view = query::read_view(&api, &read).await?;
    let mut page = dto::page(&view, kind, &selection);
    page.objects
        .iter_mut()
        .for_each(|object| add_status(&view, kind, object));
    let body = json!({ "revision": view.revision, "objects": page.objects, "next": page.next });
    Ok(propose::json_response(StatusCode::OK, &body))
}

async fn read(
    State(api): State<Arc<AdminApi>>,
    Extension(kind): Extension<Kind>,
    segment: PathSegment,
    QueryParams(query): QueryParams<ReadQuery>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let key = ObjectKey {
        kind,
        name: segment.name()?,
    };
    let view = query::read_view(&api, &query).await?;
    let mut object = object_json(&view, &key)?;
    add_status(&view, kind, &mut object);
    let revision = object["revision"].as_u64().unwrap_or(0);
    let mut response = if etag::not_modified(&headers, revision) {
        StatusCode::NOT_MODIFIED.into_response()
    } else {
        propose::json_response(StatusCode::OK, &object)
    };
    if let Ok(tag) = HeaderValue::from_str(&etag::from_revision(revision)) {
        response.headers_mut().insert(header::ETAG, tag);
    }
    Ok(response)
}

/// Adds the `status` of an account or certificate. It is not part of the object's revision, so the ETag does not cover it.
fn add_status(view: &View, kind: Kind, object: &mut Value) {
    if kind == Kind::Account {
        let day = object["name"].as_str().and_then(|name| view.last_used.get(name));
        let since_epoch = day.map(|day| jiff::SignedDuration::from_hours(24 * i64::from(day.0)));
        let date = since_epoch.and_then(|time| jiff::civil::date(1970, 1, 1).checked_add(time).ok());
        object["status"] = json!({ "last_login": date.map(|date| date.to_string()) });
    } else if kind == Kind::Certificate {
        let name = object["name"].as_str().and_then(|name| Name::parse(name).ok());
        let job = name.map(|name| JobId::new(kind.as_str(), &name));
        let error = job.and_then(|job| view.operational.leases.get(&job)?.error.as_ref());
        object["status"] = json!({ "renewal_error": error });
    }
}

/// Returns the JSON representation of an object.
fn object_json(view: &View, key: &ObjectKey) -> Result<Value, Problem> {
    dto::object_to_json(view, key)
        .or_else(|| default_singleton(key))
        .ok_or_else(|| Problem::new(ProblemKind::NotFound, format!("{key} does not exist")))
}

/// Shows a singleton that was never written with its defaults, at revision 0.
fn default_singleton(key: &ObjectKey) -> Option<Value> {
    key.kind
        .metadata()
        .singleton
        .filter(|name| *name == key.name.as_str())?;
    let spec = dto::spec_to_json(&key.kind.deserialize_spec(&json!({})).ok()?);
    Some(json!({ "kind": key.kind, "name": key.name, "revision": 0, "spec": spec }))
}

async fn write(
    State(api): State<Arc<AdminApi>>,
    Extension(kind): Extension<Kind>,
    Extension(caller): Extension<Caller>,
    segment: PathSegment,
    QueryParams(options): QueryParams<WriteQuery>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let key = ObjectKey {
        kind,
        name: segment.name()?,
    };
    let wait = options.wait()?;
    let expected = etag::parse_precondition(&headers)?;
    let body = query::read_body(body).await?;
    let request = query::fingerprint(&api, &caller, &format!("put {key}"), &headers, &body).await?;
    let spec = extract_spec(&key, query::parse_json(&body)?)?;
    let mut retries = Retries::new(request, wait, expected, limits::MAX_PUT_ATTEMPTS);
    if body.len() <= limits::MAX_QUICK_BODY_BYTES {
        let desired = DesiredSpec::Full(spec.clone());
        if let Some(response) = retries.try_fast_path(&api, &caller, &key, desired, expected).await {
            return response;
        }
    }
    loop {
        let desired = (key.clone(), DesiredSpec::Full(spec.clone()), "spec".to_owned());
        let mut transaction = Transaction::default();
        let expected_state = expected.map(|expected| (key.clone(), expected));
        transaction.expected.extend(expected_state);
        let secrets = add_puts(&mut transaction, build(&api, &caller, vec![desired], false).await?);
        if let Some(response) = retries.attempt(&api, &caller, transaction, secrets).await {
            return response;
        }
    }
}

/// Builds an object from its JSON and this node's local view, without a quorum read. Returns `None` if that is not
/// possible, such as when the object involves a password, a key or another object.
///
/// The returned precondition pins the object's current state. If the object is changed concurrently or this node is
/// behind, the change is rejected and the caller rebuilds it from a confirmed view.
pub fn build_from_local_view(
    api: &AdminApi,
    caller: &Caller,
    key: &ObjectKey,
    desired: DesiredSpec,
    precondition: Option<Precondition>,
) -> Option<(Spec, Precondition)> {
    if !dto::supports_quick(key.kind) {
        return None;
    }
    let view = api.node.view();
    let expected_state = view
        .revision_of(key)
        .map_or(Precondition::Absent, Precondition::Revision);
    match precondition {
        None => {}
        Some(Precondition::Present) if expected_state != Precondition::Absent => {}
        Some(requested) if requested == expected_state => {}
        Some(_) => return None,
    }
    let context = ParseContext {
        owner: caller.role >= AdminRole::Owner,
        quick: true,
        ..ParseContext::new(&view, &api.node, api.node.clock.now())
    };
    let spec = desired.resolve(&view, key).ok()?;
    let built = dto::build(key, spec, "spec", &context).ok()?;
    built.secret.is_none().then_some((built.spec, expected_state))
}

/// Adds the built objects to `transaction`, and returns the secrets that were generated for them.
pub fn add_puts(transaction: &mut Transaction, built: Vec<(ObjectKey, ParsedSpec, Option<u64>)>) -> Vec<NewSecret> {
    let mut secrets = Vec::new();
    for (key, built, current_revision) in built {
        if built.uses_current {
            // The spec reuses the current password (or its absence), so that must still be current when the change is
            // applied.
            let expected_state = current_revision.map_or(Precondition::Absent, Precondition::Revision);
            transaction.expected.push((key.clone(), expected_state));
        }
        transaction.puts.push((key.name.clone(), built.spec));
        secrets.extend(built.secret.map(|secret| NewSecret { key, secret }));
    }
    secrets
}

/// The requested state of an object.
pub enum DesiredSpec {
    /// A complete spec.
    Full(Value),
    /// A merge patch of the current spec.
    Patch(Map<String, Value>),
}

impl DesiredSpec {
    /// Returns `true` for a service that accepts DSA user keys. Accounts in the same change may then have DSA keys.
    fn accepts_dsa(&self, kind: Kind) -> bool {
        match self {
            Self::Full(spec) => kind == Kind::Service && spec["ssh"]["legacy_dsa"] == true,
            Self::Patch(_) => false,
        }
    }

    fn resolve(self, view: &View, key: &ObjectKey) -> Result<Value, Problem> {
        match self {
            Self::Full(spec) => Ok(spec),
            Self::Patch(patch) => {
                let current = object_json(view, key)?;
                if let Some(home) = patch.get("home") {
                    check_home_patch(&current["spec"]["home"], home)?;
                }
                Ok(merge::apply(
                    &current["spec"],
                    patch,
                    argosy_api::kinds::input_schema(key.kind),
                ))
            }
        }
    }
}

/// Rejects a patch that would carry a home at the root of one storage over to the root of another, which may hold the
/// files of other accounts.
fn check_home_patch(current: &Value, patch: &Value) -> Result<(), Problem> {
    let changes_storage = patch["storage"].is_string() && patch["storage"] != current["storage"];
    if changes_storage && current["folder"] == "/" && patch.get("folder").is_none() {
        let reason =
            "is needed, because the home would otherwise be the entire new storage; give `/` if that is intended";
        return Err(Problem::invalid("spec.home.folder", reason));
    }
    Ok(())
}

/// Builds objects from JSON against a confirmed view, on a blocking thread. Each is returned with the revision of the
/// current object, if there is one.
///
/// With `allow_expired`, expired certificates and CRLs are accepted (see [`ParseContext::valid_at`]).
pub async fn build(
    api: &Arc<AdminApi>,
    caller: &Caller,
    objects: Vec<(ObjectKey, DesiredSpec, String)>,
    allow_expired: bool,
) -> Result<Vec<(ObjectKey, ParsedSpec, Option<u64>)>, Problem> {
    api.node.linearize(limits::READ_DEADLINE).await.map_err(|error| {
        Problem::new(
            ProblemKind::Unavailable,
            format!("the change was rejected and nothing was changed: {error}"),
        )
    })?;
    let internal = |_| Problem::new(ProblemKind::Internal, "the node is shutting down");
    let permit = api
        .hash_permits
        .clone()
        .acquire_owned()
        .await
        .map_err(|_| internal(()))?;
    let worker = api.clone();
    let owner = caller.role >= AdminRole::Owner;
    let built = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        let view: Arc<View> = worker.node.view();
        let now = worker.node.clock.now();
        let context = ParseContext {
            owner,
            valid_at: (!allow_expired).then_some(now),
            legacy_dsa: objects.iter().any(|(key, desired, _)| desired.accepts_dsa(key.kind)),
            ..ParseContext::new(&view, &worker.node, now)
        };
        objects
            .into_iter()
            .map(|(key, desired, path)| {
                let spec = desired.resolve(&view, &key)?;
                let built = dto::build(&key, spec, &path, &context)?;
                let current_revision = view.revision_of(&key);
                Ok((key, built, current_revision))
            })
            .collect()
    });
    built
        .await
        .map_err(|_| Problem::new(ProblemKind::Internal, "failed to parse an object"))?
}

/// Extracts the spec from a PUT body, which is either `{"spec": {...}}` or a complete object whose kind and name match
/// the path.
fn extract_spec(key: &ObjectKey, body: Value) -> Result<Value, Problem> {
    let mut fields = FieldReader::new(body, "")?;
    for (name, value) in [("kind", key.kind.as_str()), ("name", key.name.as_str())] {
        let actual: Option<String> = fields.take(name)?;
        if actual.is_some_and(|actual| actual != value) {
            let reason = format!("must match the path, which has `{value}`");
            return Err(Problem::invalid(name, reason));
        }
    }
    ignore_read_only_fields(&mut fields);
    let spec = fields
        .take_raw("spec")
        .ok_or_else(|| Problem::invalid("spec", "is missing"));
    fields.finish()?;
    spec
}

/// Skips the read-only fields of a response, so that a client can send an object back unchanged.
pub fn ignore_read_only_fields(fields: &mut FieldReader) {
    for name in ["revision", "changed_by", "changed_at", "status"] {
        fields.ignore(name);
    }
}

async fn remove(
    State(api): State<Arc<AdminApi>>,
    Extension(kind): Extension<Kind>,
    Extension(caller): Extension<Caller>,
    segment: PathSegment,
    QueryParams(options): QueryParams<WriteQuery>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    caller.require_role(kind.metadata().write_role)?;
    let key = ObjectKey {
        kind,
        name: segment.name()?,
    };
    let wait = options.wait()?;
    let request = query::fingerprint(&api, &caller, &format!("delete {key}"), &headers, b"").await?;
    let expected = etag::parse_precondition(&headers)?.unwrap_or(Precondition::Present);
    let transaction = Transaction {
        expected: vec![(key.clone(), expected)],
        puts: Vec::new(),
        deletes: vec![key],
        ..Transaction::default()
    };
    let change = Change {
        transaction,
        request,
        wait,
        secrets: Vec::new(),
        will_retry: false,
    };
    propose::commit_and_respond(&api, &caller, change).await
}
