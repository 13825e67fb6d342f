//! The routes that check what an account may do, and that create its folders.

use std::net::IpAddr;
use std::sync::Arc;

use argosy_events::Event;
use argosy_model::access::{Access, Explanation};
use argosy_model::catalog::{Account, AdminRole, Kind, Object, ObjectKey, Operation, Storage, View};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, post};
use futures_util::future::BoxFuture;
use http::StatusCode;
use serde::Deserialize;
use serde_json::json;

use super::Route;
use crate::changes::propose;
use crate::dto::fields::FieldReader;
use crate::openapi::{OperationDoc, array_schema, object_schema, type_schema};
use crate::problem::{Problem, ProblemKind};
use crate::request::query::{PathSegment, QueryParams, ReadQuery, parse_json, read_body, read_view};
use crate::security::authn::Caller;
use crate::{AdminApi, limits};

/// This node's access to the files of accounts.
pub trait AccountFiles: Send + Sync {
    /// Decides on `operation` as a session on `service` would.
    fn explain(&self, access: Access, service: &Name, operation: Operation, path: &VirtualPath) -> Explanation;

    /// Creates the folder `path` of `storage` and its ancestors, unless they exist.
    fn create_folder(&self, storage: Arc<Object<Storage>>, path: VirtualPath) -> BoxFuture<'_, std::io::Result<()>>;
}

/// Returns the routes.
pub fn routes() -> Vec<Route> {
    let text = || type_schema("string");
    let decision = [
        ("allowed", type_schema("boolean")),
        ("rule", text()),
        ("object", object_schema(&[("kind", text()), ("name", text())])),
    ];
    let service = object_schema(&[&decision[..], &[("service", text())]].concat());
    let details = [("services", array_schema(service)), ("notes", array_schema(text()))];
    let operation = json!({ "type": "string", "enum": Operation::ALL.map(Operation::as_str), "default": "list" });
    let summary = "Check whether an account may log in and perform an operation, as this node would decide";
    let check_doc = OperationDoc::new(summary, object_schema(&[&decision[..], &details].concat()))
        .query(
            "path",
            text(),
            "The path as the account sees it. Omit it to check only the login.",
        )
        .query("operation", operation, "The operation on `path`.")
        .query(
            "address",
            text(),
            "The client's IP address. The default is any allowed one.",
        )
        .query("service", text(), "The service. The default is every enabled one.");
    let paths = || object_schema(&[("paths", array_schema(text()))]);
    let create_doc = OperationDoc::new("Create folders at paths as an account sees them", paths()).body(paths());
    vec![
        Route::new("GET", "/api/v1/accounts/{name}/access", get(check), check_doc),
        Route::new("POST", "/api/v1/accounts/{name}/folders", post(create), create_doc),
    ]
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CheckQuery {
    path: Option<String>,
    operation: Option<String>,
    address: Option<String>,
    service: Option<Name>,
}

fn find_account(view: &View, name: &Name) -> Result<Arc<Object<Account>>, Problem> {
    let missing = || Problem::new(ProblemKind::NotFound, format!("account `{name}` does not exist"));
    view.account(name.as_str()).ok_or_else(missing)
}

fn files(api: &AdminApi) -> Result<&dyn AccountFiles, Problem> {
    let missing = || Problem::new(ProblemKind::NodeOperationFailed, "this node serves no files");
    api.files.as_deref().ok_or_else(missing)
}

async fn check(
    State(api): State<Arc<AdminApi>>,
    segment: PathSegment,
    QueryParams(query): QueryParams<CheckQuery>,
) -> Result<Response, Problem> {
    let view = api.node.view();
    let account = find_account(&view, &segment.name()?)?;
    let path = query
        .path
        .map(|path| VirtualPath::resolve(&VirtualPath::root(), path.as_bytes()));
    let path = path
        .transpose()
        .map_err(|error| Problem::invalid("path", format!("is not valid: {error}")))?;
    let operation = Operation::parse(query.operation.as_deref().unwrap_or("list")).ok_or_else(|| {
        let known = Operation::ALL.map(Operation::as_str).join(", ");
        Problem::invalid("operation", format!("must be one of {known}"))
    })?;
    let address = query.address.map(|address| address.parse::<IpAddr>()).transpose();
    let address = address.map_err(|_| Problem::invalid("address", "must be an IP address such as 192.0.2.7"))?;

    let (mut results, mut notes) = (Vec::new(), Vec::new());
    for service in view.services.values() {
        let is_enabled = service.spec.enabled || service.spec.nodes.values().any(|node| node.enabled == Some(true));
        if !query.service.as_ref().map_or(is_enabled, |name| *name == service.name) {
            continue;
        }
        let login = api.authenticator.check_login(&view, &account, service, address);
        let on_login = |allowed, rule: String, is_service_rule| {
            let (kind, name) = match is_service_rule {
                true => (Kind::Service, service.name.clone()),
                false => (Kind::Account, account.name.clone()),
            };
            let object = ObjectKey { kind, name };
            Explanation { allowed, rule, object }
        };
        let explanation = match (login.refusal, &path) {
            _ if !is_enabled => on_login(false, "the service is disabled".to_owned(), true),
            (Some(error), _) => on_login(false, format!("the login is refused: {error}"), error.is_service_rule()),
            (None, None) => on_login(true, "the account may log in with a valid credential".to_owned(), false),
            (None, Some(path)) => {
                let access = Access::new(view.clone(), account.clone());
                files(&api)?.explain(access, &service.name, operation, path)
            }
        };
        notes.extend(
            login
                .password_refusal
                .map(|error| format!("passwords are refused: {error}")),
        );
        results.push((&service.name, explanation));
    }
    let Some((_, overall)) = results.iter().find(|(_, result)| result.allowed).or(results.first()) else {
        return Err(match query.service {
            Some(_) => Problem::invalid("service", "does not exist"),
            None => Problem::new(ProblemKind::Invalid, "no service is enabled; create or enable one"),
        });
    };
    let spec = &account.spec;
    if spec.password.is_none() && spec.keys.is_empty() && spec.certificates.is_empty() {
        notes.push("the account has no password and no key".to_owned());
    }
    notes.dedup();
    let rows = results.iter().map(|(service, result)| {
        let mut row = json!(result);
        row["service"] = json!(service);
        row
    });
    let mut body = json!(overall);
    body["services"] = rows.collect();
    body["notes"] = json!(notes);
    Ok(propose::json_response(StatusCode::OK, &body))
}

async fn create(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    segment: PathSegment,
    body: Body,
) -> Result<Response, Problem> {
    caller.confirm_role(&api, AdminRole::Operator).await?;
    let mut fields = FieldReader::new(parse_json(&read_body(body).await?)?, "")?;
    let paths: Vec<VirtualPath> = fields.require("paths")?;
    fields.finish()?;
    if paths.len() > argosy_api::limits::MAX_CREATED_FOLDERS {
        let reason = format!("may have at most {} entries", argosy_api::limits::MAX_CREATED_FOLDERS);
        return Err(Problem::invalid("paths", reason));
    }
    let (view, name) = (read_view(&api, &ReadQuery::default()).await?, segment.name()?);
    let access = Access::new(view.clone(), find_account(&view, &name)?);
    propose::run_to_completion(async move {
        for path in &paths {
            let result = create_folder(&api, &access, path).await;
            api.node.journal.record(Event::AccountFolderCreated {
                request: caller.audit(&result),
                owner: name.clone(),
                path: path.clone(),
            });
            result?;
        }
        Ok(propose::json_response(StatusCode::OK, &json!({ "paths": paths })))
    })
    .await
}

async fn create_folder(api: &AdminApi, access: &Access, path: &VirtualPath) -> Result<(), Problem> {
    let located = access.mount_of(path).and_then(|mount| {
        let mut below = path.components().skip(mount.path.components().count());
        let folder = below.try_fold(mount.folder.clone(), |folder, name| folder.join(name).ok())?;
        Some((access.view().storages.get(mount.storage.name())?.clone(), folder))
    });
    let outside = || {
        Problem::invalid(
            "paths",
            format!("has {path}, which is in no home or mount of the account"),
        )
    };
    let (storage, folder) = located.ok_or_else(outside)?;
    let created = tokio::time::timeout(limits::FOLDER_DEADLINE, files(api)?.create_folder(storage, folder)).await;
    created.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| {
        let detail = format!("failed to create {path}: {error}; check the storage");
        Problem::new(ProblemKind::NodeOperationFailed, detail)
    })
}
