//! `GET /api/v1/events` searches the events of all nodes, and `GET /api/v1/events/follow` streams them.
//!
//! Both read this node's copy of the audit log, and so work without a quorum.

use std::sync::Arc;

use argosy_audit::{FollowCursor, Follower, Page, Search, SearchError};
use argosy_events::filter::{Filter, FilterError};
use argosy_events::{Event, Record};
use argosy_model::catalog::AdminRole;
use argosy_model::clock::UnixMillis;
use axum::Extension;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use bytes::Bytes;
use http::{HeaderMap, header};
use serde_json::json;
use tokio::sync::mpsc;

use super::Route;
use crate::changes::propose;
use crate::connection::ShutdownSignal;
use crate::openapi::{DocExt, OperationDoc, array_schema, object_schema, type_schema};
use crate::problem::{Problem, ProblemKind};
use crate::request::event_stream::{self, format_event};
use crate::request::list_query;
use crate::request::query::QueryParams;
use crate::security::authn::Caller;
use crate::{AdminApi, limits};

/// The names and values of query parameters, in the order given.
pub type Parameters = Vec<(String, String)>;

/// Returns the routes for reading events.
pub fn routes() -> Vec<Route> {
    let text = || type_schema("string");
    let with_filter = |doc: OperationDoc| {
        let add = |doc: OperationDoc, (name, description)| doc.query(name, text(), description);
        Filter::PARAMETERS.into_iter().fold(doc, add)
    };
    let since = json!({ "type": ["string", "null"], "format": "date-time" });
    let missing = object_schema(&[("node", text()), ("since", since.clone()), ("reason", text())]);
    let page = object_schema(&[
        ("events", array_schema(type_schema("object"))),
        ("missing", array_schema(missing)),
        ("damaged", array_schema(text())),
        ("expired_until", since),
        ("next", json!({ "type": ["string", "null"] })),
    ]);
    let order = json!({ "type": "string", "enum": ["newest", "oldest"], "default": "newest" });
    let search = with_filter(OperationDoc::new("Search the events of all nodes", page))
        .query("order", order, "Which events come first.")
        .with_pagination(text());
    let summary = "Follow the events of all nodes as server-sent events";
    let follow = with_filter(OperationDoc::with_media_type(summary, "text/event-stream", text())).header(
        "Last-Event-ID",
        text(),
        "Resume after this ID, which any node may have sent.",
    );
    vec![
        Route::new("GET", "/api/v1/events", get(get_events), search),
        Route::new("GET", "/api/v1/events/follow", get(start_follow), follow),
    ]
}

impl From<FilterError> for Problem {
    fn from(error: FilterError) -> Self {
        Self::new(ProblemKind::Malformed, error.to_string()).with("field", error.parameter)
    }
}

impl From<SearchError> for Problem {
    fn from(error: SearchError) -> Self {
        let kind = match error {
            SearchError::Busy(_) => ProblemKind::TooManySearches,
            SearchError::TimedOut | SearchError::NotReady | SearchError::Index(_) => ProblemKind::NodeOperationFailed,
        };
        Self::new(kind, error.to_string())
    }
}

async fn get_events(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    QueryParams(parameters): QueryParams<Parameters>,
) -> Result<Response, Problem> {
    let page = search(api, caller, parameters).await?;
    // The records are passed on byte for byte, so that their hashes can be checked.
    let events: Vec<_> = page.events.iter().map(Record::line).collect();
    let (missing, next) = (json!(page.missing), json!(page.next.map(|next| next.to_string())));
    let (damaged, expired) = (json!(page.damaged), json!(page.expired_until));
    let body = format!(
        "{{\"events\":[{}],\"missing\":{missing},\"damaged\":{damaged},\"expired_until\":{expired},\"next\":{next}}}\n",
        events.join(",")
    );
    Ok(([(header::CONTENT_TYPE, "application/json")], body).into_response())
}

/// Returns one page of a search by `caller`, and records the search.
pub async fn search(api: Arc<AdminApi>, caller: Caller, parameters: Parameters) -> Result<Page, Problem> {
    caller.require_role(AdminRole::Auditor)?;
    let search = parse_search(&api, &parameters)?;
    propose::run_to_completion(async move {
        let (filter, max_age) = (search.filter.clone(), api.node.view().audit_settings().max_age.0);
        let max_age = i64::try_from(max_age.as_millis()).unwrap_or(i64::MAX);
        let retained_from = UnixMillis(api.node.clock.now().0.saturating_sub(max_age));
        let page = api.audit()?.index.search(search).await.map_err(Problem::from);
        let page = page.map(|page| Page {
            expired_until: page
                .expired_until
                .filter(|time| filter.reaches_expired(*time, retained_from)),
            ..page
        });
        record(&api, &caller, "search", &parameters, &page);
        page
    })
    .await
}

fn parse_search(api: &AdminApi, parameters: &Parameters) -> Result<Search, Problem> {
    let (mut oldest_first, mut after, mut limit) = (false, None, limits::DEFAULT_PAGE_SIZE);
    let mut conditions = Vec::new();
    for (name, value) in parameters {
        match (name.as_str(), value.as_str()) {
            ("limit", value) => limit = list_query::parse_limit(value)?,
            ("after", value) => after = Some(value.parse()?),
            ("order", "newest" | "oldest") => oldest_first = value == "oldest",
            ("order", _) => {
                return Err(Problem::new(
                    ProblemKind::Malformed,
                    "`order` must be `newest` or `oldest`",
                ));
            }
            condition => conditions.push(condition),
        }
    }
    Ok(Search {
        filter: Filter::parse(conditions, api.node.clock.now())?,
        oldest_first,
        after,
        limit,
    })
}

fn record<T>(
    api: &AdminApi,
    caller: &Caller,
    operation: &'static str,
    parameters: &Parameters,
    result: &Result<T, Problem>,
) {
    let pairs: Vec<_> = parameters
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    api.node.journal.record(Event::AuditRead {
        request: caller.audit(result),
        operation,
        query: pairs.join("&"),
    });
}

async fn start_follow(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    shutdown: Option<Extension<ShutdownSignal>>,
    QueryParams(parameters): QueryParams<Parameters>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let conditions: Vec<_> = parameters
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()))
        .collect();
    let filter = Filter::parse(conditions, api.node.clock.now())?;
    let last_id = headers.get("last-event-id").map(|id| id.to_str().unwrap_or_default());
    let after = last_id.map(str::parse::<FollowCursor>).transpose()?;
    let follower = api.audit()?.index.follow(filter, after).await.map_err(Problem::from);
    record(&api, &caller, "follow", &parameters, &follower);
    let follower = follower?;
    let (response, frames, end_slot) = event_stream::open()?;
    tokio::spawn(async move {
        let (code, reason, advice) = tokio::select! {
            end = stream_events(&api, &caller, follower, &frames) => end,
            () = frames.closed() => return,
            () = event_stream::shutdown(shutdown) => {
                ("shutting-down", "the node is shutting down".to_owned(), "use another node")
            }
        };
        let data = json!({ "code": code, "reason": reason, "advice": advice });
        end_slot.send(format_event("end", None::<u64>, &data).into());
    });
    Ok(response)
}

/// Sends events until the stream must end, and returns the code, the reason and advice for the client.
async fn stream_events(
    api: &AdminApi,
    caller: &Caller,
    mut follower: Follower,
    frames: &mpsc::Sender<Bytes>,
) -> (&'static str, String, &'static str) {
    let status = |name: &str, follower: &Follower| {
        format_event(name, Some(follower.cursor()), &json!({ "missing": follower.missing() }))
    };
    let mut heartbeat = tokio::time::interval(api.watch_timing.heartbeat);
    heartbeat.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    heartbeat.reset();
    let mut text = status("begin", &follower);
    loop {
        if let Some(reason) = event_stream::denial(api, caller, AdminRole::Auditor).await {
            return ("revoked", reason, "use a valid token");
        }
        let deadline = api.watch_timing.send_deadline;
        if frames.send_timeout(text.into(), deadline).await.is_err() {
            let reason = format!("the client read nothing for {deadline:?}");
            return ("slow-reader", reason, "use a narrower filter, or read faster");
        }
        text = tokio::select! {
            _ = heartbeat.tick() => status("heartbeat", &follower),
            batch = follower.next_batch() => match batch {
                Ok(events) => format_batch(&events, follower.cursor()),
                Err(error) => return ("failed", error.to_string(), "see the node's log"),
            },
        };
    }
}

/// Only the last event carries the ID, so that a client that resumes from it misses nothing.
fn format_batch(events: &[Record], cursor: &FollowCursor) -> String {
    let format = |(index, event): (usize, &Record)| {
        format_event("record", (index + 1 == events.len()).then_some(cursor), &event.line())
    };
    events.iter().enumerate().map(format).collect()
}
