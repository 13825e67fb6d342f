//! `/api/v1/KINDS` and `/api/v1/KINDS/NAME`: list, read, put, patch and delete objects of any kind.

use argosy_api::changes::{Changed, Planned, UNNAMED_SOURCE};
use argosy_api::kinds::input_schema;
use argosy_api::objects::{
    AccountStatus, CertificateStatus, DeleteObject, GetObject, ListObjects, ObjectPage, ObjectStatus, PatchObject,
    PgpKeyStatus, PutObject,
};
use argosy_api::options::{DryRun, WriteOptions};
use argosy_api::{Problem, ProblemCode, objects};
use argosy_model::catalog::{JobId, Kind, ObjectKey, Precondition, Transaction, View};
use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};
use serde_json::json;

use crate::changes::build::{DesiredSpec, add_puts, build, current_object};
use crate::changes::observed::pgp_recipients;
use crate::changes::propose::Change;
use crate::changes::retry::Retries;
use crate::changes::{merge, plan, propose};
use crate::request::dispatch::{Call, Route, change_route, raw_route, respond, route};
use crate::request::list_query::ListQuery;
use crate::request::options::read_view;
use crate::request::{etag, options};
use crate::{dto, limits};

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(list),
        raw_route(read),
        change_route(put).optimistic(),
        change_route(patch).optimistic(),
        change_route(remove),
    ]
}

async fn list(call: Call, request: ListObjects) -> Result<ObjectPage, Problem> {
    let selection = ListQuery::parse(&request, &dto::filters(request.kind))?;
    let view = read_view(&call, &request.read).await?;
    let mut page = dto::page(&view, request.kind, &selection);
    page.objects.iter_mut().for_each(|object| add_status(&view, object));
    Ok(ObjectPage {
        revision: view.revision,
        objects: page.objects,
        next: page.next.map(|name| name.to_string()),
    })
}

async fn read(call: Call, GetObject { kind, name, read }: GetObject) -> Result<Response, Problem> {
    let view = read_view(&call, &read).await?;
    let mut object = current_object(&view, &ObjectKey { kind, name })?;
    add_status(&view, &mut object);
    if kind == Kind::PgpKey {
        let name = object.name.clone();
        let permit = call.review_permits.acquire().await;
        let problem = argosy_util::task::blocking(move || {
            let _permit = permit;
            pgp_recipients::problem(&view, &name)
        });
        let problem = problem.await.map_err(Problem::internal)?;
        let encryption_error = problem.map(|problem| format!("the key {problem}"));
        object.status = Some(json!(ObjectStatus::PgpKey(PgpKeyStatus { encryption_error })));
    }
    let response = if etag::not_modified(&call.head.headers, object.revision) {
        StatusCode::NOT_MODIFIED.into_response()
    } else {
        respond::<GetObject>(&object)?
    };
    Ok(([(header::ETAG, etag::from_revision(object.revision))], response).into_response())
}

/// Adds `managed_by`, and the `status` of an account or certificate. They are not part of the revision or the ETag.
fn add_status(view: &View, object: &mut objects::Object) {
    let records = view
        .operational
        .last_applied
        .get(&ObjectKey::new(object.kind, &object.name));
    let mut sources = records.into_iter().flat_map(|records| &records.sources);
    let named = sources.find(|record| record.source.split('#').next() != Some(UNNAMED_SOURCE));
    object.managed_by = named.map(|record| record.source.clone());

    if object.kind == Kind::Account {
        let day = view.last_used.get(&object.name);
        let since_epoch = day.map(|day| jiff::SignedDuration::from_hours(24 * i64::from(day.0)));
        let date = since_epoch.and_then(|time| jiff::civil::date(1970, 1, 1).checked_add(time).ok());
        let last_login = date.map(|date| date.to_string());
        let partner_disabled = view.disabled_partner_of(Kind::Account, &object.name).is_some();
        let status = AccountStatus {
            last_login,
            partner_disabled,
        };
        object.status = Some(json!(ObjectStatus::Account(status)));
    } else if object.kind == Kind::Certificate {
        let job = JobId::new(object.kind.as_str(), &object.name);
        let renewal_error = view.operational.leases.get(&job).and_then(|lease| lease.error.clone());
        object.status = Some(json!(ObjectStatus::Certificate(CertificateStatus { renewal_error })));
    }
}

async fn put(call: Call, request: PutObject) -> Result<Changed<Planned>, Problem> {
    let PutObject { kind, name, body, .. } = request;
    for (field, given, value) in [("kind", body.kind, kind.as_str()), ("name", body.name, name.as_str())] {
        if given.is_some_and(|given| given != value) {
            return Err(Problem::invalid(
                field,
                format!("must match the path, which has `{value}`"),
            ));
        }
    }
    write(
        &call,
        ObjectKey { kind, name },
        DesiredSpec::Full(body.spec),
        &request.write,
        request.dry_run,
    )
    .await
}

/// With `If-Match`, a patch applies to that revision or is rejected. Without it, it applies to the current revision.
async fn patch(call: Call, request: PatchObject) -> Result<Changed<Planned>, Problem> {
    let PatchObject { kind, name, patch, .. } = request;
    let patch = DesiredSpec::Patch(merge::extract_patch(patch, input_schema(kind))?);
    write(&call, ObjectKey { kind, name }, patch, &request.write, request.dry_run).await
}

/// Writes an object, and retries a few times after a concurrent change.
pub(super) async fn write(
    call: &Call,
    key: ObjectKey,
    desired: DesiredSpec,
    options: &WriteOptions,
    DryRun { dry_run }: DryRun,
) -> Result<Changed<Planned>, Problem> {
    let wait = options::wait(options)?;
    let precondition = etag::parse_precondition(&call.head.headers)?;

    let (method, max_attempts) = match &desired {
        DesiredSpec::Full(_) => ("put", limits::MAX_PUT_ATTEMPTS),
        DesiredSpec::Patch(_) => ("patch", limits::MAX_PATCH_ATTEMPTS),
        DesiredSpec::Action(action) => (action.verb(), limits::MAX_PATCH_ATTEMPTS),
    };

    let request = call.fingerprint(&format!("{method} {key}")).await?;
    let mut retries = Retries::new(request, wait, precondition, max_attempts);
    loop {
        let objects = vec![(key.clone(), desired.clone(), "spec".to_owned())];
        let built = build(call, &call.caller, objects, false).await;

        // An object whose name is taken was built as a change to the existing one, which can be why it is invalid.
        let is_invalid = built
            .as_ref()
            .is_err_and(|problem| problem.code == ProblemCode::Invalid);
        if is_invalid && precondition == Some(Precondition::Absent) && call.view().contains(key.kind, &key.name) {
            let problem = Problem::new(ProblemCode::PreconditionFailed, format!("{key} already exists"));
            return Err(problem.with_object(key).with_exists(true));
        }

        let built = built?;
        let current_revision = built.first().and_then(|(_, _, current_revision)| *current_revision);
        let expected = match (&desired, precondition) {
            (DesiredSpec::Patch(_), None | Some(Precondition::Present)) => {
                Some(current_revision.map_or(Precondition::Absent, Precondition::Revision))
            }
            _ => precondition,
        };

        let mut transaction = Transaction::default();
        transaction.expected.extend(expected.map(|state| (key.clone(), state)));
        if desired.keeps_credentials() {
            transaction.keep_credentials.insert(key.clone());
        }
        let secrets = add_puts(&mut transaction, built);

        if dry_run {
            return plan::dry_run(call, &call.caller, transaction).await;
        }
        if let Some(result) = retries.attempt(call, &call.caller, transaction, secrets).await {
            return Ok(result?.with(Planned::default()));
        }
    }
}

async fn remove(
    call: Call,
    DeleteObject {
        kind,
        name,
        write,
        dry_run,
        ..
    }: DeleteObject,
) -> Result<Changed<Planned>, Problem> {
    let key = ObjectKey { kind, name };
    let expected = etag::parse_precondition(&call.head.headers)?.unwrap_or(Precondition::Present);

    let change = Change {
        wait: options::wait(&write)?,
        request: call.fingerprint(&format!("delete {key}")).await?,
        transaction: Transaction {
            expected: vec![(key.clone(), expected)],
            deletes: vec![key],
            ..Transaction::default()
        },
        secrets: Vec::new(),
        will_retry: false,
    };

    if dry_run.dry_run {
        options::current_view(&call).await?;
        return plan::dry_run(&call, &call.caller, change.transaction).await;
    }

    Ok(propose::commit_and_respond(&call, &call.caller, change)
        .await?
        .with(Planned::default()))
}
