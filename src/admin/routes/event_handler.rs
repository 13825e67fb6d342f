//! The routes of event handlers beyond those of every kind: their status, test deliveries and dead letters.

use std::sync::Arc;
use std::time::Duration;

use argosy_automation::actions::unsealer;
use argosy_automation::engine::{Engine, HANDLERS, HandlerReport, NodeReport};
use argosy_events::Event;
use argosy_model::catalog::tables::handler_cursors::DeliveryOp;
use argosy_model::catalog::{AdminRole, EventHandler, Object, OperationalOp, Transaction, View};
use argosy_model::health::Finding;
use argosy_model::units::TimeSpan;
use argosy_node::peers::MemberResponse;
use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, post};
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Route;
use crate::changes::propose;
use crate::openapi::{DocExt, OperationDoc, array_schema, object_schema, type_schema};
use crate::problem::{Problem, ProblemKind};
use crate::request::query::{PathSegment, QueryParams, ReadQuery, parse_json, read_body, read_view};
use crate::security::authn::Caller;
use crate::{AdminApi, limits};

/// Returns the routes.
pub fn routes() -> Vec<Route> {
    let (text, number) = (|| type_schema("string"), || type_schema("integer"));
    let optional = |name: &str, description: &str| json!({ "type": [name, "null"], "description": description });
    let last_error = || optional("object", "`node`, `at` and `message` of the latest failed attempt.");
    let node = object_schema(&[("node", text()), ("state", text())]);
    let handler = object_schema(&[
        ("name", text()),
        (
            "state",
            json!({ "type": "string", "enum": ["running", "failing", "paused", "disabled"] }),
        ),
        ("backlog", number()),
        ("lag", text()),
        ("dead_letters", number()),
        ("last_error", last_error()),
        ("nodes", array_schema(node)),
    ]);
    let handlers = object_schema(&[("handlers", array_schema(handler))]);
    let result = object_schema(&[
        ("node", text()),
        ("delivered", type_schema("boolean")),
        ("error", optional("string", "Why the sample was not delivered.")),
        ("event", type_schema("object")),
    ]);
    let letter = object_schema(&[
        ("id", text()),
        ("failed_at", json!({ "type": "string", "format": "date-time" })),
        ("error", text()),
        ("retry", type_schema("boolean")),
        (
            "event",
            optional("object", "Null if the event has expired or has not reached this node."),
        ),
    ]);
    let letters = object_schema(&[("dead_letters", array_schema(letter))]);
    let selection = json!({
        "type": "object",
        "description": "Either `ids`, or `all` with the value true.",
        "properties": { "ids": array_schema(text()), "all": type_schema("boolean") },
    });
    let change =
        |summary: &str| OperationDoc::new(summary, object_schema(&[("count", number())])).body(selection.clone());
    let path = |rest: &str| format!("/api/v1/event-handlers/{{name}}/{rest}");
    vec![
        Route::new(
            "GET",
            "/api/v1/event-handler-status",
            get(status),
            OperationDoc::new("Get the lag and errors of the event handlers on all nodes", handlers),
        ),
        Route::new(
            "POST",
            path("test"),
            post(test),
            OperationDoc::new("Send a sample event from this node to the handler's target", result),
        ),
        Route::new(
            "GET",
            path("dead-letters"),
            get(list),
            OperationDoc::new("List a handler's dead letters, oldest first", letters).with_consistency(),
        ),
        Route::new(
            "POST",
            path("dead-letters/retry"),
            post(retry),
            change("Queue dead letters for delivery"),
        ),
        Route::new(
            "POST",
            path("dead-letters/discard"),
            post(discard),
            change("Remove dead letters"),
        ),
    ]
}

/// Returns one line for each handler that is failing or has dead letters.
pub(super) async fn warnings(api: &AdminApi) -> Vec<Finding> {
    let mut warnings = Vec::new();
    for handler in statuses(api).await {
        let name = handler["name"].as_str().unwrap_or_default();
        let mut warn = |message| warnings.push(Finding::about("event-handler", name, message));
        let mut nodes = handler["nodes"].as_array().into_iter().flatten();
        if let Some(failing) = nodes.find(|node| node["state"] == "failing") {
            let (node, error) = (failing["node"].as_str(), failing["last_error"].as_str());
            let (node, error) = (node.unwrap_or_default(), error.unwrap_or_default());
            warn(format!("event handler {name} is failing on {node}: {error}"));
        }
        if handler["dead_letters"] != 0 {
            warn(format!(
                "event handler {name} has dead letters; run `argosy event-handler dead-letter list {name}`"
            ));
        }
    }
    warnings
}

async fn status(State(api): State<Arc<AdminApi>>) -> Response {
    propose::json_response(StatusCode::OK, &json!({ "handlers": statuses(&api).await }))
}

async fn statuses(api: &AdminApi) -> Vec<Value> {
    let view = api.node.view();
    if view.event_handlers.is_empty() {
        return Vec::new();
    }
    let responses = api.node.call_all(HANDLERS, &(), limits::PEER_DEADLINE).await;
    view.event_handlers
        .values()
        .map(|handler| summarize(&view, handler, &responses))
        .collect()
}

fn summarize(view: &View, handler: &Object<EventHandler>, responses: &[MemberResponse<NodeReport>]) -> Value {
    let state = |is_failing| match view.operational.pause {
        _ if !handler.spec.enabled => "disabled",
        Some(_) => "paused",
        None if is_failing => "failing",
        None => "running",
    };
    let lag = |seconds| TimeSpan(Duration::from_secs(seconds));
    let (mut nodes, mut reports) = (Vec::new(), Vec::<(&str, HandlerReport)>::new());
    for MemberResponse { member, result, .. } in responses {
        let Ok(node) = result else {
            nodes.push(json!({ "node": member.name, "state": "unreachable" }));
            continue;
        };
        let report = node.handlers.get(&handler.name).cloned().unwrap_or_default();
        nodes.push(json!({
            "node": member.name,
            "state": state(report.failing_since.is_some()),
            "backlog": report.backlog,
            "lag": lag(report.lag_seconds),
            "delivered": report.delivered,
            "expired": report.expired,
            "failing_since": report.failing_since,
            "last_error": report.last_error.as_ref().map(|failure| &failure.message),
        }));
        reports.push((member.name.as_str(), report));
    }
    let errors = reports
        .iter()
        .filter_map(|(node, report)| Some((node, report.last_error.as_ref()?)));
    let last_error = errors.max_by_key(|(_, failure)| failure.at);
    let reports = || reports.iter().map(|(_, report)| report);
    json!({
        "name": handler.name,
        "state": state(reports().any(|report| report.failing_since.is_some())),
        "backlog": reports().map(|report| report.backlog).sum::<u64>(),
        "lag": lag(reports().map(|report| report.lag_seconds).max().unwrap_or(0)),
        "dead_letters": view.operational.handlers.dead_letters(&handler.name).len(),
        "last_error": last_error.map(|(node, failure)| json!({ "node": node, "at": failure.at, "message": failure.message })),
        "nodes": nodes,
    })
}

fn find(view: &View, segment: &PathSegment) -> Result<Arc<Object<EventHandler>>, Problem> {
    let name = segment.name()?;
    let handler = view.event_handlers.get(&name).cloned();
    handler.ok_or_else(|| Problem::new(ProblemKind::NotFound, format!("event-handler `{name}` does not exist")))
}

fn engine(api: &AdminApi) -> Result<&Engine, Problem> {
    let engine = api.handlers.as_deref();
    engine.ok_or_else(|| Problem::new(ProblemKind::Unavailable, "this node runs no event handlers"))
}

async fn test(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    segment: PathSegment,
) -> Result<Response, Problem> {
    caller.confirm_role(&api, AdminRole::Owner).await?;
    let view = read_view(&api, &ReadQuery::default()).await?;
    let handler = find(&view, &segment)?;
    propose::run_to_completion(async move {
        let (sample, result) = engine(&api)?.test(&handler, view, unsealer(api.node.clone())).await;
        let result = result.map_err(|error| Problem::new(ProblemKind::NodeOperationFailed, error.to_string()));
        api.node.journal.record(Event::HandlerTested {
            request: caller.audit(&result),
            handler: handler.name.clone(),
        });
        let error = result.err().map(|problem| problem.detail);
        let body =
            json!({ "node": api.node.name, "delivered": error.is_none(), "error": error, "event": sample.to_json() });
        Ok(propose::json_response(StatusCode::OK, &body))
    })
    .await
}

async fn list(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    segment: PathSegment,
    QueryParams(query): QueryParams<ReadQuery>,
) -> Result<Response, Problem> {
    let view = read_view(&api, &query).await?;
    let handler = find(&view, &segment)?;
    let mut letters: Vec<_> = view
        .operational
        .handlers
        .dead_letters(&handler.name)
        .into_iter()
        .collect();
    letters.sort_by_key(|(_, letter)| letter.failed_at);
    let mut rows = Vec::new();
    for (id, letter) in letters {
        let event = engine(&api)?.find_event(&id).await;
        let event = event
            .map_err(|error| Problem::new(ProblemKind::Internal, format!("failed to read event {id}: {error}")))?;
        let event = event.map(|record| record.to_json());
        rows.push(json!({ "id": id, "failed_at": letter.failed_at, "error": letter.error, "retry": letter.retry, "event": event }));
    }
    api.node.journal.record(Event::AuditRead {
        request: caller.audit(&Ok(())),
        operation: "dead-letters",
        query: format!("handler={}", handler.name),
    });
    Ok(propose::json_response(StatusCode::OK, &json!({ "dead_letters": rows })))
}

/// The dead letters that a request applies to.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Selection {
    ids: Vec<String>,
    all: bool,
}

async fn retry(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    segment: PathSegment,
    body: Body,
) -> Result<Response, Problem> {
    change(api, caller, segment, body, DeliveryOp::Retry).await
}

async fn discard(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    segment: PathSegment,
    body: Body,
) -> Result<Response, Problem> {
    change(api, caller, segment, body, DeliveryOp::Discard).await
}

async fn change(
    api: Arc<AdminApi>,
    caller: Caller,
    segment: PathSegment,
    body: Body,
    operation: fn(Vec<String>) -> DeliveryOp,
) -> Result<Response, Problem> {
    let selection = serde_json::from_value::<Selection>(parse_json(&read_body(body).await?)?).ok();
    let Some(Selection { mut ids, all }) = selection.filter(|selection| selection.all == selection.ids.is_empty())
    else {
        return Err(Problem::invalid(
            "",
            "must have either `ids`, a list of event IDs, or `all` with the value true",
        ));
    };
    let view = read_view(&api, &ReadQuery::default()).await?;
    let handler = find(&view, &segment)?.name.clone();
    let letters = view.operational.handlers.dead_letters(&handler);
    // A full list omits dead letters, so any event that the handler has passed can be retried.
    let is_retry = matches!(operation(Vec::new()), DeliveryOp::Retry(_));
    let was_passed = |id: &str| {
        let (journal, sequence) = id.rsplit_once('-')?;
        let cursor = view
            .operational
            .handlers
            .positions
            .get(&handler)?
            .cursors
            .get(journal)?;
        sequence
            .parse::<u64>()
            .ok()
            .filter(|number| number <= cursor && number.to_string() == sequence)
    };
    if let Some(unknown) = ids
        .iter()
        .find(|id| !(letters.contains_key(*id) || is_retry && was_passed(id).is_some()))
    {
        let unknown: String = unknown.chars().take(100).collect();
        let detail = format!("event-handler `{handler}` has no dead letter `{unknown}`; nothing was changed");
        return Err(Problem::new(ProblemKind::NotFound, detail));
    }
    if all {
        ids = letters.keys().cloned().collect();
    }
    ids.sort();
    ids.dedup();
    let (count, change) = (ids.len(), operation(ids));
    let transaction = Transaction {
        operational: vec![OperationalOp::Delivery { handler, change }],
        ..Transaction::default()
    };
    propose::commit(&api, &caller, transaction).await?;
    Ok(propose::json_response(StatusCode::OK, &json!({ "count": count })))
}
