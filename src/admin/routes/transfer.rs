//! The routes of transfers beyond those of every kind: their status, runs, pausing and recorded files.

use std::collections::BTreeMap;
use std::sync::Arc;

use argosy_api::kinds::schema::{Usage, publish};
use argosy_api::transfers::{
    FileAction, FilePage, FileState, MAX_FILES, TransferCommand, TransferError, TransferPlan, TransferReply,
    TransferReport,
};
use argosy_events::Event;
use argosy_model::catalog::{AdminRole, Kind, Object, ObjectKey, Precondition, Transaction, Transfer, View};
use argosy_model::health::Finding;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_node::peers::{CallError, MemberResponse};
use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, post};
use http::StatusCode;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::Route;
use crate::changes::propose;
use crate::openapi::{DocExt, OperationDoc, array_schema, object_schema, type_schema};
use crate::peers::{COMMAND_ROUTE, COMMAND_TIMEOUT, REPORTS_ROUTE};
use crate::problem::{Problem, ProblemKind};
use crate::request::list_query::parse_limit;
use crate::request::query::{PathSegment, QueryParams, ReadQuery, parse_json, read_body, read_view};
use crate::security::authn::Caller;
use crate::{AdminApi, limits};

/// Returns the routes.
pub fn routes() -> Vec<Route> {
    fn schema<T: JsonSchema>() -> Value {
        publish(&argosy_model::schema::of::<T>(), Usage::Response)
    }
    let mut one = schema::<TransferReport>();
    let states = [
        "idle",
        "waiting",
        "running",
        "blocked",
        "paused",
        "starting",
        "unassigned",
        "unreachable",
    ];
    one["properties"]["state"] = json!({ "type": "string", "enum": states });
    one["properties"]["name"] = type_schema("string");
    one["properties"]["node"] = json!({ "type": ["string", "null"] });
    one["required"] = json!(["name", "state", "node"]);
    let all = object_schema(&[("transfers", array_schema(one.clone()))]);
    let all = OperationDoc::new("Get the state of all transfers", all);
    let one = OperationDoc::new(
        "Get the state of a transfer; the lists of files are empty for a viewer",
        one,
    );
    let started = object_schema(&[("requested_at", json!({ "type": "string", "format": "date-time" }))]);
    let start = OperationDoc::new(
        "Start a run of a transfer",
        json!({ "anyOf": [started, schema::<TransferPlan>()] }),
    );
    let start = start.query("dry_run", type_schema("boolean"), "Only report what the run would do.");
    let state = "Only files in this state. By default, all but `kept` and `skipped` ones.";
    let files = OperationDoc::new("List the files that a transfer has a record of", schema::<FilePage>());
    let files = files.query("state", schema::<FileState>(), state);
    let path = |rest: &str| format!("/api/v1/transfers/{{name}}/{rest}");
    let mut routes = vec![
        Route::new("GET", "/api/v1/transfer-status", get(status_of_all), all),
        Route::new("GET", path("status"), get(status), one),
        Route::new("POST", path("run"), post(run), start),
        Route::new(
            "GET",
            path("files"),
            get(list),
            files.with_pagination(type_schema("string")),
        ),
    ];
    for (verb, paused, summary) in [
        ("pause", true, "Pause a transfer"),
        ("resume", false, "Resume a transfer"),
    ] {
        let doc = OperationDoc::new(summary, object_schema(&[("revision", type_schema("integer"))]));
        routes.push(Route::new(
            "POST",
            path(verb),
            post(set_paused).layer(Extension(paused)),
            doc,
        ));
    }
    let selection = json!({
        "type": "object",
        "description": "Either `paths` in the source storage, or `all` with the value true, which omits files in doubt.",
        "properties": { "paths": array_schema(type_schema("string")), "all": type_schema("boolean") },
    });
    for (action, summary) in [
        (FileAction::Retry, "Send files again that have failed or are in doubt"),
        (FileAction::Skip, "Give up files that have failed or are in doubt"),
        (
            FileAction::Forget,
            "Forget kept or skipped files, so that they are delivered again",
        ),
    ] {
        let doc = OperationDoc::new(summary, object_schema(&[("count", type_schema("integer"))]));
        let (path, handler) = (
            path(&format!("files/{}", action.as_str())),
            post(change).layer(Extension(action)),
        );
        routes.push(Route::new("POST", path, handler, doc.body(selection.clone())));
    }
    routes
}

/// The state of a transfer in the cluster.
struct Status {
    name: Name,
    state: &'static str,
    node: Option<String>,
    report: Option<TransferReport>,
    /// Why the transfer's job is failing.
    job_error: Option<String>,
}

impl Status {
    fn new(view: &View, transfer: &Object<Transfer>, nodes: &[MemberResponse<BTreeMap<Name, TransferReport>>]) -> Self {
        let lease = view.operational.leases.get(&Transfer::job_id(&transfer.name));
        let holder = nodes
            .iter()
            .find(|node| Some(node.id) == lease.and_then(|lease| lease.node));
        let report = holder.and_then(|node| node.result.as_ref().ok()?.get(&transfer.name));
        let job_error = lease.and_then(|lease| lease.error.clone());
        let state = match (holder, report) {
            _ if transfer.spec.paused || view.operational.pause.is_some() => "paused",
            (None, _) => "unassigned",
            (Some(node), _) if node.result.is_err() => "unreachable",
            (_, None) if job_error.is_some() => "blocked",
            (_, None) => "starting",
            (_, Some(report)) if report.error.is_some() => "blocked",
            (_, Some(report)) if report.busy => "running",
            (_, Some(report)) if report.has_unfinished_files() => "waiting",
            (_, Some(_)) => "idle",
        };
        Self {
            name: transfer.name.clone(),
            state,
            node: holder.map(|node| node.member.name.clone()),
            report: report.cloned(),
            job_error,
        }
    }

    /// Omits the counts while they are unknown.
    fn to_json(&self, caller: &Caller) -> Value {
        let mut fields = self
            .report
            .as_ref()
            .map_or_else(|| json!({ "error": self.job_error }), |report| json!(report));
        // Like the audit log, the names of files require the role `auditor`.
        if caller.role < AdminRole::Auditor {
            for list in ["active", "waiting_files", "ignored_files"] {
                fields[list] = json!([]);
            }
        }
        (fields["name"], fields["state"], fields["node"]) = (json!(self.name), json!(self.state), json!(self.node));
        fields
    }
}

async fn statuses(api: &AdminApi) -> Vec<Status> {
    let view = api.node.view();
    if view.transfers.is_empty() {
        return Vec::new();
    }
    let nodes = api.node.call_all(REPORTS_ROUTE, &(), limits::PEER_DEADLINE).await;
    view.transfers
        .values()
        .map(|transfer| Status::new(&view, transfer, &nodes))
        .collect()
}

/// Returns one line for each way in which a transfer needs attention.
pub(super) async fn warnings(api: &AdminApi) -> Vec<Finding> {
    let mut warnings = Vec::new();
    for Status {
        name, report, state, ..
    } in statuses(api).await
    {
        let Some(report) = report else { continue };
        let finding = |message| Finding::about(Kind::Transfer, &name, message);
        let error = report.error.filter(|_| state == "blocked");
        warnings.extend(error.map(|error| finding(format!("transfer {name} is blocked: {error}"))));
        if report.failed + report.in_doubt > 0 {
            warnings.push(finding(format!(
                "transfer {name} holds files ({} failed, {} in doubt); run `argosy transfer file list {name}`",
                report.failed, report.in_doubt
            )));
        }
        let missed = report.deadlines.iter().filter(|deadline| deadline.missed.is_some());
        warnings.extend(
            missed.map(|deadline| finding(format!("transfer {name} has missed its deadline {}", deadline.name))),
        );
    }
    warnings
}

fn respond(body: &Value) -> Response {
    propose::json_response(StatusCode::OK, body)
}

async fn status_of_all(State(api): State<Arc<AdminApi>>, Extension(caller): Extension<Caller>) -> Response {
    let transfers: Vec<_> = statuses(&api)
        .await
        .iter()
        .map(|status| status.to_json(&caller))
        .collect();
    respond(&json!({ "transfers": transfers }))
}

async fn status(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    segment: PathSegment,
) -> Result<Response, Problem> {
    // The status is also wanted without a quorum, but a transfer that was just created must be found.
    if !api.node.view().transfers.contains_key(&segment.name()?) {
        let _ = api.node.linearize(limits::READ_DEADLINE).await;
    }
    let view = api.node.view();
    let transfer = find(&view, &segment)?;
    let nodes = api.node.call_all(REPORTS_ROUTE, &(), limits::PEER_DEADLINE).await;
    Ok(respond(&Status::new(&view, &transfer, &nodes).to_json(&caller)))
}

fn find(view: &View, segment: &PathSegment) -> Result<Arc<Object<Transfer>>, Problem> {
    let name = segment.name()?;
    view.transfers.get(&name).cloned().ok_or_else(|| {
        let problem = Problem::new(ProblemKind::NotFound, format!("transfer `{name}` does not exist"));
        problem.with("object", json!({ "kind": Kind::Transfer, "name": name }))
    })
}

async fn find_current(api: &AdminApi, segment: &PathSegment) -> Result<Arc<Object<Transfer>>, Problem> {
    find(&*read_view(api, &ReadQuery::default()).await?, segment)
}

/// Has the node that runs the transfer `name` carry out `command`. Waits for a lease that is being assigned or moved.
async fn execute(api: &AdminApi, name: &Name, command: TransferCommand) -> Result<Value, Problem> {
    let is_change = matches!(command, TransferCommand::Change { .. });
    let request = (name.clone(), command);
    let deadline = Instant::now() + limits::TRANSFER_LEASE_DEADLINE;
    let result = loop {
        let view = api.node.view();
        if view.operational.pause.is_some() {
            let detail = "all jobs are paused, including this transfer; run `argosy job resume`";
            return Err(Problem::new(ProblemKind::PreconditionFailed, detail));
        }
        let mut result = Err(TransferError::NotRunning);
        if let Some(node) = view
            .operational
            .leases
            .get(&Transfer::job_id(name))
            .and_then(|lease| lease.node)
        {
            let timeout = COMMAND_TIMEOUT + limits::PEER_DEADLINE;
            match api.node.call(node, COMMAND_ROUTE, &request, timeout).await {
                Ok(reply) => result = reply,
                Err(error @ CallError::Message(..)) => {
                    return Err(Problem::new(ProblemKind::Internal, error.to_string()));
                }
                // Repeating a retry could send a file again that is in doubt once more.
                Err(error) if is_change => {
                    let detail = format!("the node that runs the transfer did not reply: {error}");
                    return Err(Problem::new(ProblemKind::OutcomeUnknown, detail));
                }
                Err(_) => {}
            }
        }
        if !matches!(result, Err(TransferError::NotRunning)) || Instant::now() >= deadline {
            break result;
        }
        tokio::time::sleep(limits::RETRY_DELAY).await;
    };
    let reply = result.map_err(|error| {
        let kind = match error {
            TransferError::NotRunning => ProblemKind::Unavailable,
            TransferError::UnknownFile(..) => ProblemKind::NotFound,
            TransferError::TimedOut if is_change => ProblemKind::OutcomeUnknown,
            TransferError::TimedOut | TransferError::Failed(_) => ProblemKind::NodeOperationFailed,
        };
        Problem::new(kind, error.to_string())
    })?;
    Ok(match reply {
        TransferReply::Started(time) => json!({ "requested_at": time }),
        TransferReply::Plan(plan) => json!(plan),
        TransferReply::Files(page) => json!(page),
        TransferReply::Changed(count) => json!({ "count": count }),
    })
}

/// Like [`execute`], and records the request as `action`, even if the client disconnects.
async fn execute_and_record(
    api: Arc<AdminApi>,
    caller: Caller,
    name: Name,
    action: &'static str,
    command: TransferCommand,
) -> Result<Response, Problem> {
    let paths = match &command {
        TransferCommand::Change { paths, .. } if !paths.is_empty() => {
            paths.iter().map(|path| Some(path.to_string())).collect()
        }
        _ => vec![None],
    };
    propose::run_to_completion(async move {
        let result = execute(&api, &name, command).await;
        for path in paths {
            api.node.journal.record(Event::TransferRequested {
                request: caller.audit(&result),
                transfer: name.clone(),
                action,
                path,
                count: result.as_ref().ok().and_then(|reply| reply["count"].as_u64()),
            });
        }
        Ok(respond(&result?))
    })
    .await
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct RunQuery {
    dry_run: bool,
}

async fn run(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    segment: PathSegment,
    QueryParams(query): QueryParams<RunQuery>,
) -> Result<Response, Problem> {
    caller.confirm_role(&api, AdminRole::Operator).await?;
    let transfer = find_current(&api, &segment).await?;
    let name = transfer.name.clone();
    if query.dry_run {
        return Ok(respond(&execute(&api, &name, TransferCommand::DryRun).await?));
    }
    if transfer.spec.paused {
        let detail = format!("transfer `{name}` is paused; run `argosy transfer resume {name}`");
        return Err(Problem::new(ProblemKind::PreconditionFailed, detail));
    }
    execute_and_record(api, caller, name, "run", TransferCommand::Run).await
}

async fn set_paused(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    Extension(paused): Extension<bool>,
    segment: PathSegment,
) -> Result<Response, Problem> {
    let transfer = find_current(&api, &segment).await?;
    let mut revision = transfer.revision;
    if transfer.spec.paused != paused {
        let (kind, name, spec) = (Kind::Transfer, transfer.name.clone(), transfer.spec.clone());
        let transaction = Transaction {
            puts: vec![(name.clone(), Transfer { paused, ..spec }.into())],
            expected: vec![(ObjectKey { kind, name }, Precondition::Revision(revision))],
            ..Transaction::default()
        };
        revision = propose::commit(&api, &caller, transaction).await?;
    }
    Ok(respond(&json!({ "revision": revision })))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FileQuery {
    state: Option<FileState>,
    after: Option<String>,
    limit: Option<String>,
}

async fn list(
    State(api): State<Arc<AdminApi>>,
    segment: PathSegment,
    QueryParams(FileQuery { state, after, limit }): QueryParams<FileQuery>,
) -> Result<Response, Problem> {
    let limit = limit.as_deref().map_or(Ok(MAX_FILES), parse_limit)?.min(MAX_FILES);
    let transfer = find_current(&api, &segment).await?;
    let command = TransferCommand::List { state, after, limit };
    Ok(respond(&execute(&api, &transfer.name, command).await?))
}

/// The files that a request applies to.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Selection {
    paths: Vec<VirtualPath>,
    all: bool,
}

async fn change(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    Extension(action): Extension<FileAction>,
    segment: PathSegment,
    body: Body,
) -> Result<Response, Problem> {
    let role = match action {
        FileAction::Retry | FileAction::Skip => AdminRole::Operator,
        FileAction::Forget => AdminRole::Owner,
    };
    caller.confirm_role(&api, role).await?;
    let selection = serde_json::from_value::<Selection>(parse_json(&read_body(body).await?)?).ok();
    let is_valid =
        |selection: &Selection| selection.all == selection.paths.is_empty() && selection.paths.len() <= MAX_FILES;
    let Some(Selection { mut paths, .. }) = selection.filter(is_valid) else {
        let reason =
            format!("must have either `paths`, a list of up to {MAX_FILES} paths, or `all` with the value true");
        return Err(Problem::invalid("", reason));
    };
    paths.sort();
    paths.dedup();
    let name = find_current(&api, &segment).await?.name.clone();
    execute_and_record(
        api,
        caller,
        name,
        action.as_str(),
        TransferCommand::Change { action, paths },
    )
    .await
}
