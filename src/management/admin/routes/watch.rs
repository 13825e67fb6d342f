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

use argosy_api::objects::{Watch, WatchedChange};
use argosy_api::options::{EndCode, ReadOptions, Revision, StreamEnd};
use argosy_api::{Problem, ProblemCode};
use argosy_model::catalog::{AdminRole, Kind};
use axum::response::Response;
use bytes::Bytes;
use serde_json::json;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use crate::changes::history;
use crate::changes::watch::{ChangeLog, LoggedChange, RevisionTooOldError};
use crate::connection::ShutdownSignal;
use crate::request::dispatch::{Call, Route, raw_route};
use crate::request::event_stream;
use crate::request::event_stream::format_event;
use crate::request::options::read_view;
use crate::security::authn::Caller;
use crate::{AdminApi, dto, limits};

pub(super) fn routes() -> Vec<Route> {
    vec![raw_route(start_watch)]
}

async fn start_watch(call: Call, Watch { query, resume }: Watch) -> Result<Response, Problem> {
    let api = call.api.clone();
    let caller = call.caller.clone();
    let kinds = parse_kinds(query.kinds.as_deref())?;
    let last_id = resume.last_event_id.map(|id| id.parse()).transpose();
    let from = last_id
        .map_err(|_| Problem::malformed("Last-Event-ID must be a revision number"))?
        .or(query.from);
    let permit = api.watch_permits.clone().try_acquire_owned().map_err(|_| {
        let detail = format!("this node has reached its limit of {} watches", limits::MAX_WATCHERS);
        Problem::new(ProblemCode::TooManyWatchers, detail).with_hint("close one or use another node")
    })?;
    let read = ReadOptions {
        min_revision: from,
        ..ReadOptions::default()
    };
    let view = read_view(&call, &read).await?;
    let changes = api.changes();
    let cursor = from.unwrap_or(view.revision);
    let backlog = match changes.since(cursor) {
        Ok(_) => None,
        Err(too_old) => Some(read_backlog(&call, &changes, cursor, too_old, &kinds).await?),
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
    argosy_util::task::spawn(watcher.run(changes, backlog, end_slot, call.head.extensions.get().cloned()));
    Ok(response)
}

/// Reads the changes after `from` from the history. Returns them with the revision up to which they are complete.
async fn read_backlog(
    Call { api, caller, .. }: &Call,
    changes: &ChangeLog,
    from: u64,
    too_old: RevisionTooOldError,
    kinds: &BTreeSet<Kind>,
) -> Result<Backlog, Problem> {
    // Take the revision before reading the history. A change between the two reads is then sent again from the change
    // log.
    let until = api.node.view().revision;
    let changed_objects = history::changed_since(api, &caller.rights, from, &[]).await;
    let changed_objects = changed_objects.map_err(|problem| match problem.code {
        ProblemCode::Gone | ProblemCode::TooLarge => {
            let oldest_retained = problem.members.oldest;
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
            tenants: [&object.original, &object.current, &object.deleted]
                .into_iter()
                .flatten()
                .filter_map(|object| object.spec.tenant().cloned())
                .collect(),
        })
        .collect();
    backlog.sort();
    Ok((backlog, until))
}

fn gone_error(from: u64, too_old: RevisionTooOldError) -> Problem {
    let detail = format!(
        "this node no longer has the changes after revision {from}, only those after {}",
        too_old.oldest
    );
    Problem::new(ProblemCode::Gone, detail)
        .with_hint("list again and watch from the revision of the list")
        .with_oldest(too_old.oldest)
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
                Problem::malformed(detail)
            })
        })
        .collect()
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
        shutdown: Option<ShutdownSignal>,
    ) {
        let end = tokio::select! {
            end = self.stream_events(&changes, backlog) => end,
            () = event_stream::shutdown(shutdown) => EndReason::ShuttingDown,
        };
        let (code, reason, advice) = match end {
            EndReason::Disconnected => return,
            EndReason::Revoked(reason) => (EndCode::Revoked, reason, "watch again with a valid token"),
            EndReason::SlowReader => (
                EndCode::SlowReader,
                format!("the client read nothing for {:?}", self.api.watch_timing.send_deadline),
                "watch again from `revision`, and read faster",
            ),
            EndReason::Lagged => (
                EndCode::Lagged,
                "the client fell too far behind the change log".to_owned(),
                "list again and watch from the revision of the list",
            ),
            EndReason::ShuttingDown => (
                EndCode::ShuttingDown,
                "the node is shutting down".to_owned(),
                "watch on another node from `revision`",
            ),
        };
        let data = json!(StreamEnd {
            code,
            reason,
            advice: advice.to_owned(),
            revision: Some(self.cursor)
        });
        end_slot.send(Bytes::from(format_event("end", None::<u64>, &data)));
    }

    /// Sends the backlog and then new changes, until the watch must end.
    async fn stream_events(&mut self, changes: &ChangeLog, backlog: Option<Backlog>) -> EndReason {
        let mut newest = changes.newest();
        let mut heartbeat = tokio::time::interval(self.api.watch_timing.heartbeat);
        heartbeat.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        heartbeat.reset();
        let mut text = format_event("begin", Some(self.cursor), &json!(Revision { revision: self.cursor }));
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
                _ = heartbeat.tick() => text = format_event("heartbeat", Some(self.cursor), &json!(Revision { revision: self.cursor })),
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
        let rights = self.caller.rights.clone();
        let mut text = String::new();
        // Advance the cursor only past sent events, so that a watch that ends while waiting to send reports the correct
        // revision to resume from.
        let mut complete_until = self.cursor;
        for (
            index,
            LoggedChange {
                revision,
                key,
                created,
                tenants,
            },
        ) in changed.iter().enumerate()
        {
            let is_last_of_revision = changed.get(index + 1).is_none_or(|next| next.revision != *revision);
            if self.kinds.contains(&key.kind)
                && (rights.covers(None) || tenants.iter().any(|tenant| rights.covers(Some(tenant))))
            {
                // Only the last event of a revision carries the ID, so that a client that resumes from it misses
                // nothing.
                let id = is_last_of_revision.then_some(*revision);
                let object = if rights.covers(view.tenant_of(key).as_ref()) {
                    view.object(key)
                } else {
                    None
                };
                let object = object.as_ref().map(dto::describe);
                let name = if object.is_some() { "put" } else { "delete" };
                let change = WatchedChange {
                    revision: object.as_ref().map_or(*revision, |object| object.revision),
                    kind: key.kind,
                    name: key.name.clone(),
                    created: object.is_some().then_some(*created),
                    object,
                };
                text += &format_event(name, id, &json!(change));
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
