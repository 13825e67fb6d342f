//! `GET /api/v1/events` searches the events of all nodes, and `GET /api/v1/events/follow` streams them.
//!
//! Both read this node's copy of the audit log, and so work without a quorum.

use argosy_api::audit::{EventFilter, EventPage, FollowEvents, FollowStatus, Order, SearchEvents};
use argosy_api::options::{EndCode, StreamEnd};
use argosy_api::{Problem, ProblemCode};
use argosy_audit::{FollowCursor, Follower, Search, SearchError};
use argosy_events::filter::{Filter, FilterError};
use argosy_events::partners::PartnerFilter;
use argosy_events::{Event, Record};
use argosy_model::catalog::AdminRole;
use axum::response::Response;
use bytes::Bytes;
use serde_json::json;
use tokio::sync::mpsc;

use crate::AdminApi;
use crate::request::dispatch::{Call, Route, raw_route, route, run_to_completion};
use crate::request::event_stream::format_event;
use crate::request::extract::query_pairs;
use crate::request::options::page_size;
use crate::request::{event_stream, options};
use crate::security::authn::Caller;

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(|call, request| run_to_completion(search(call, request))),
        raw_route(start_follow),
    ]
}

pub(crate) fn invalid_filter(error: FilterError) -> Problem {
    Problem::about_field(ProblemCode::Malformed, &error.parameter, &error.reason)
}

pub(crate) fn search_failed(error: SearchError) -> Problem {
    let code = match error {
        SearchError::Busy(_) => ProblemCode::TooManySearches,
        SearchError::TimedOut | SearchError::NotReady | SearchError::Index(_) => ProblemCode::NodeOperationFailed,
    };
    Problem::from_error(code, &error)
}

fn parse_filter(call: &Call, filter: &EventFilter) -> Result<Filter, Problem> {
    let partners = &filter.partner;
    let mut filter = filter
        .parse(call.node.clock.now(), &call.node.view().settings().zone())
        .map_err(invalid_filter)?;
    if !partners.is_empty() {
        let view = call.view();
        filter.partners = partners
            .iter()
            .map(|partner| PartnerFilter::new(partner, &view))
            .collect();
    }
    if let Some(own) = call.caller.tenants() {
        filter.limit_to(own, &call.node.view());
    }
    Ok(filter)
}

/// Returns one page of a search, and records the search.
async fn search(call: Call, SearchEvents { filter, order, page }: SearchEvents) -> Result<EventPage, Problem> {
    let filter = parse_filter(&call, &filter)?;
    let search = Search {
        filter: filter.clone(),
        oldest_first: order.order == Order::Oldest,
        after: options::cursor(&page, |text| text.parse().ok())?,
        limit: page_size(&page),
    };
    let retained_from = call.node.clock.now() - call.node.view().audit_settings().max_age.0;
    let page = call.audit()?.index.search(search).await.map_err(search_failed);
    record(&call, "search", &page);
    let page = page?;
    let events = page.events.iter().map(|event| serde_json::from_str(event.line()));
    Ok(EventPage {
        events: events.collect::<Result<_, _>>().map_err(Problem::internal)?,
        missing: page.missing,
        damaged: page.damaged,
        expired_until: page
            .expired_until
            .filter(|time| filter.reaches_expired(*time, retained_from)),
        next: page.next.map(|next| next.to_string()),
    })
}

pub(crate) fn record<T>(call: &Call, operation: &'static str, result: &Result<T, Problem>) {
    let pairs = query_pairs(&call.head).unwrap_or_default();
    let pairs: Vec<_> = pairs.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let subject = if matches!(operation, "file" | "report") {
        call.head.uri.path().trim_end_matches("/mail").rsplit('/').next()
    } else {
        None
    };
    call.node.journal.record(Event::AuditRead {
        request: call.caller.audit(result),
        operation,
        query: Vec::from_iter(subject.map(str::to_owned).into_iter().chain(pairs)).join("&"),
    });
}

async fn start_follow(call: Call, FollowEvents { filter, resume }: FollowEvents) -> Result<Response, Problem> {
    let filter = parse_filter(&call, &filter)?;
    let after = resume.last_event_id.as_deref().map(str::parse::<FollowCursor>);
    let after = after.transpose().map_err(invalid_filter)?;

    let follower = call.audit()?.index.follow(filter, after).await.map_err(search_failed);
    record(&call, "follow", &follower);
    let follower = follower?;

    let (response, frames, end_slot) = event_stream::open()?;
    let api = call.api;
    let caller = call.caller;
    let shutdown = call.head.extensions.get().cloned();
    argosy_util::task::spawn(async move {
        let (code, reason, advice) = tokio::select! {
            end = stream_events(&api, &caller, follower, &frames) => end,
            () = frames.closed() => return,
            () = event_stream::shutdown(shutdown) => {
                (EndCode::ShuttingDown, "the node is shutting down".to_owned(), "use another node")
            }
        };

        let end = StreamEnd {
            code,
            reason,
            advice: advice.to_owned(),
        };
        end_slot.send(format_event("end", None::<u64>, &json!(end)).into());
    });

    Ok(response)
}

/// Sends events until the stream must end, and returns the code, the reason and advice for the client.
async fn stream_events(
    api: &AdminApi,
    caller: &Caller,
    mut follower: Follower,
    frames: &mpsc::Sender<Bytes>,
) -> (EndCode, String, &'static str) {
    let status = |name: &str, follower: &Follower| {
        let missing = follower.missing();
        let expired = if name == "begin" { follower.expired() } else { 0 };
        format_event(name, Some(follower.cursor()), &json!(FollowStatus { missing, expired }))
    };

    let mut heartbeat = tokio::time::interval(crate::limits::STREAM_HEARTBEAT_INTERVAL);
    heartbeat.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    heartbeat.reset();

    let mut text = status("begin", &follower);
    loop {
        if let Some(reason) = event_stream::denial(api, caller, AdminRole::Auditor).await {
            return (EndCode::Revoked, reason, "use a valid token");
        }

        let deadline = crate::limits::STREAM_SEND_DEADLINE;
        if frames.send_timeout(text.into(), deadline).await.is_err() {
            let reason = format!("the client read nothing for {deadline:?}");
            return (EndCode::SlowReader, reason, "use a narrower filter, or read faster");
        }

        let before = follower.cursor().clone();
        text = tokio::select! {
            _ = heartbeat.tick() => status("heartbeat", &follower),
            batch = follower.next_batch() => match batch {
                Ok(events) => format_batch(&events, before),
                Err(error) => return (EndCode::Failed, error.to_string(), "see the node's log"),
            },
        };
    }
}

/// Each event carries the cursor after it, so that a client that resumes there neither misses nor repeats one.
fn format_batch(events: &[Record], mut cursor: FollowCursor) -> String {
    let format = |event: &Record| {
        cursor.advance(event);
        format_event("record", Some(&cursor), &event.line())
    };
    events.iter().map(format).collect()
}
