//! `GET /api/v1/watch`: streams object changes after a revision as server-sent events.
//!
//! ```text
//! event: put
//! id: 12
//! data: {"revision": 12, "kind": "account", "name": "alice", "created": true, "object": {...}}
//! ```
//!
//! An event ID means that all changes up to that revision have been sent. A client resumes by passing it as
//! `Last-Event-ID` or `from`. An object that changes faster than the client reads is sent once, in its latest state.
//!
//! The last event is `end`. Its `code` is `revoked`, `slow-reader`, `lagged` or `shutting-down`.
//!
//! Recent changes come from the in-memory change log in `changes::watch`. Older ones are read from the history.

use std::collections::BTreeSet;
use std::sync::Arc;

use argosy_model::catalog::{AdminRole, Kind};
use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use axum::routing::get;
use bytes::Bytes;
use http::HeaderMap;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use super::Route;
use crate::changes::history;
use crate::changes::watch::{ChangeLog, LoggedChange, RevisionTooOldError};
use crate::connection::ShutdownSignal;
use crate::openapi::{OperationDoc, type_schema};
use crate::problem::{Problem, ProblemKind};
use crate::request::event_stream::{self, format_event};
use crate::request::query::{self, QueryParams, ReadQuery};
use crate::security::authn::Caller;
use crate::{AdminApi, dto, limits};

/// Returns the watch route.
pub fn routes() -> Vec<Route> {
    let revision = || json!({ "type": "integer", "minimum": 0 });
    let doc = OperationDoc::with_media_type(
        "Watch changes as server-sent events",
        "text/event-stream",
        type_schema("string"),
    )
    .query(
        "kinds",
        type_schema("string"),
        "A comma-separated list of kinds. The default is all kinds.",
    )
    .query(
        "from",
        revision(),
        "Start after this revision. The default is the current revision.",
    )
    .header(
        "Last-Event-ID",
        revision(),
        "Start after this revision. Takes precedence over `from`.",
    );
    vec![Route::new("GET", "/api/v1/watch", get(start_watch), doc)]
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct WatchQuery {
    kinds: Option<String>,
    from: Option<u64>,
}

async fn start_watch(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    shutdown: Option<Extension<ShutdownSignal>>,
    QueryParams(query): QueryParams<WatchQuery>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let kinds = parse_kinds(query.kinds.as_deref())?;
    let from = last_event_id(&headers)?.or(query.from);
    let permit = api.watch_permits.clone().try_acquire_owned().map_err(|_| {
        let detail = format!(
            "this node has reached its limit of {} watches; close one or use another node",
            limits::MAX_WATCHERS
        );
        Problem::new(ProblemKind::TooManyWatchers, detail)
    })?;
    let read = ReadQuery {
        min_revision: from,
        ..ReadQuery::default()
    };
    let view = query::read_view(&api, &read).await?;
    let changes = api.changes();
    let cursor = from.unwrap_or(view.revision);
    let backlog = match changes.since(cursor) {
        Ok(_) => None,
        Err(too_old) => Some(read_backlog(&api, &changes, cursor, too_old, &kinds).await?),
    };
    let (response, frames, end_slot) = event_stream::open()?;
    let watcher = Watcher {
        api,
        caller,
        kinds,
        cursor,
        frames,
        _permit: permit,
    };
    tokio::spawn(watcher.run(changes, backlog, end_slot, shutdown));
    Ok(response)
}

/// Reads the changes after `from` from the history. Returns them with the revision up to which they are complete.
async fn read_backlog(
    api: &AdminApi,
    changes: &ChangeLog,
    from: u64,
    too_old: RevisionTooOldError,
    kinds: &BTreeSet<Kind>,
) -> Result<Backlog, Problem> {
    // Take the revision before reading the history. A change between the two reads is then sent again from the change
    // log.
    let until = api.node.view().revision;
    let changed_objects = history::changed_since(api, from, &[]).await;
    let changed_objects = changed_objects.map_err(|problem| match problem.kind {
        ProblemKind::Gone | ProblemKind::TooLarge => {
            let oldest_retained = problem.fields.get("oldest").and_then(Value::as_u64);
            gone_error(
                from,
                oldest_retained.map_or(too_old, |oldest| RevisionTooOldError { oldest }),
            )
        }
        _ => problem,
    })?;
    changes.since(until).map_err(|too_old| gone_error(from, too_old))?;
    // Check after reading the history, so that bans pruned during the read are detected.
    let oldest = api.node.view().ban_history_complete_after;
    if from < oldest && kinds.contains(&Kind::Ban) {
        return Err(gone_error(from, RevisionTooOldError { oldest }));
    }
    let mut backlog: Vec<_> = changed_objects
        .into_iter()
        .map(|(key, object)| LoggedChange {
            revision: object.last_revision,
            key,
            created: object.original.is_none(),
        })
        .collect();
    backlog.sort();
    Ok((backlog, until))
}

fn gone_error(from: u64, too_old: RevisionTooOldError) -> Problem {
    let detail = format!(
        "this node no longer has the changes after revision {from}, only those after {}; list again and watch \
             from the revision of the list",
        too_old.oldest
    );
    Problem::new(ProblemKind::Gone, detail).with("oldest", too_old.oldest)
}

fn parse_kinds(list: Option<&str>) -> Result<BTreeSet<Kind>, Problem> {
    let Some(list) = list else {
        return Ok(Kind::ALL.into_iter().collect());
    };
    list.split(',')
        .map(|name| {
            Kind::parse(name).ok_or_else(|| {
                let known: Vec<_> = Kind::ALL.into_iter().map(Kind::as_str).collect();
                let detail = format!("`kinds` contains an unknown kind; expected one of {}", known.join(", "));
                Problem::new(ProblemKind::Malformed, detail)
            })
        })
        .collect()
}

fn last_event_id(headers: &HeaderMap) -> Result<Option<u64>, Problem> {
    let Some(value) = headers.get("last-event-id") else {
        return Ok(None);
    };
    let id = value.to_str().ok().and_then(|text| text.parse().ok());
    let malformed = || Problem::new(ProblemKind::Malformed, "Last-Event-ID must be a revision number");
    id.map(Some).ok_or_else(malformed)
}

/// The changes to send first, and the revision after which the change log takes over.
type Backlog = (Vec<LoggedChange>, u64);

/// The reason why a watch ends, which is sent as its last event.
enum EndReason {
    Revoked(String),
    SlowReader,
    Lagged,
    ShuttingDown,
    /// The client disconnected, so no event is sent.
    Disconnected,
}

struct Watcher {
    api: Arc<AdminApi>,
    caller: Caller,
    kinds: BTreeSet<Kind>,
    cursor: u64,
    frames: mpsc::Sender<Bytes>,
    _permit: OwnedSemaphorePermit,
}

impl Watcher {
    async fn run(
        mut self,
        changes: Arc<ChangeLog>,
        backlog: Option<Backlog>,
        end_slot: mpsc::OwnedPermit<Bytes>,
        shutdown: Option<Extension<ShutdownSignal>>,
    ) {
        let end = tokio::select! {
            end = self.stream_events(&changes, backlog) => end,
            () = event_stream::shutdown(shutdown) => EndReason::ShuttingDown,
        };
        let (code, reason, advice) = match end {
            EndReason::Disconnected => return,
            EndReason::Revoked(reason) => ("revoked", reason, "watch again with a valid token"),
            EndReason::SlowReader => (
                "slow-reader",
                format!("the client read nothing for {:?}", self.api.watch_timing.send_deadline),
                "watch again from `revision`, and read faster",
            ),
            EndReason::Lagged => (
                "lagged",
                "the client fell too far behind the change log".to_owned(),
                "list again and watch from the revision of the list",
            ),
            EndReason::ShuttingDown => (
                "shutting-down",
                "the node is shutting down".to_owned(),
                "watch on another node from `revision`",
            ),
        };
        let data = json!({ "code": code, "reason": reason, "advice": advice, "revision": self.cursor });
        end_slot.send(Bytes::from(format_event("end", None::<u64>, &data)));
    }

    /// Sends the backlog and then new changes, until the watch must end.
    async fn stream_events(&mut self, changes: &ChangeLog, backlog: Option<Backlog>) -> EndReason {
        let mut newest = changes.newest();
        let mut heartbeat = tokio::time::interval(self.api.watch_timing.heartbeat);
        heartbeat.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        heartbeat.reset();
        let mut text = format_event("begin", Some(self.cursor), &json!({ "revision": self.cursor }));
        if let Some((changed, until)) = backlog {
            let sent = self.send(std::mem::take(&mut text)).await;
            let sent = match sent {
                Ok(()) => self.send_changes(changed).await,
                Err(end) => Err(end),
            };
            if let Err(end) = sent {
                return end;
            }
            self.cursor = self.cursor.max(until);
        }
        loop {
            if let Err(end) = self.send(std::mem::take(&mut text)).await {
                return end;
            }
            tokio::select! {
                changed = newest.wait_for(|newest| *newest > self.cursor) => {
                    if changed.is_err() {
                        return EndReason::ShuttingDown;
                    }
                }
                _ = heartbeat.tick() => text = format_event("heartbeat", Some(self.cursor), &json!({ "revision": self.cursor })),
                () = self.frames.closed() => return EndReason::Disconnected,
            }
            if let Err(end) = self.check_authorized().await {
                return end;
            }
            match changes.since(self.cursor) {
                Err(_) => return EndReason::Lagged,
                Ok((changed, newest)) => {
                    if let Err(end) = self.send_changes(changed).await {
                        return end;
                    }
                    self.cursor = self.cursor.max(newest);
                }
            }
        }
    }

    async fn send_changes(&mut self, changed: Vec<LoggedChange>) -> Result<(), EndReason> {
        let view = self.api.node.view();
        let mut text = String::new();
        // Advance the cursor only past sent events, so that a watch that ends while waiting to send reports the correct
        // revision to resume from.
        let mut complete_until = self.cursor;
        for (index, LoggedChange { revision, key, created }) in changed.iter().enumerate() {
            let is_last_of_revision = changed.get(index + 1).is_none_or(|next| next.revision != *revision);
            if self.kinds.contains(&key.kind) {
                // Only the last event of a revision carries the ID, so that a client that resumes from it misses
                // nothing.
                let id = is_last_of_revision.then_some(*revision);
                let mut data = json!({ "revision": revision, "kind": key.kind.as_str(), "name": key.name });
                match dto::object_to_json(&view, key) {
                    Some(object) => {
                        data["revision"] = object["revision"].clone();
                        data["created"] = (*created).into();
                        data["object"] = object;
                        text += &format_event("put", id, &data);
                    }
                    None => text += &format_event("delete", id, &data),
                }
            }
            if is_last_of_revision {
                complete_until = *revision;
            }
            if text.len() >= limits::WATCH_FRAME_BYTES {
                self.send(std::mem::take(&mut text)).await?;
                self.cursor = complete_until;
                // A large batch and a slow client can take a long time, so check the authorization again.
                self.check_authorized().await?;
            }
        }
        self.send(text).await?;
        self.cursor = complete_until;
        Ok(())
    }

    async fn send(&self, text: String) -> Result<(), EndReason> {
        if text.is_empty() {
            return Ok(());
        }
        let deadline = self.api.watch_timing.send_deadline;
        match tokio::time::timeout(deadline, self.frames.send(Bytes::from(text))).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(EndReason::Disconnected),
            Err(_) => Err(EndReason::SlowReader),
        }
    }

    /// Fails with [`EndReason::Revoked`] if the caller is no longer allowed to watch.
    async fn check_authorized(&self) -> Result<(), EndReason> {
        let denial = event_stream::denial(&self.api, &self.caller, AdminRole::Viewer).await;
        denial.map_or(Ok(()), |reason| Err(EndReason::Revoked(reason)))
    }
}
