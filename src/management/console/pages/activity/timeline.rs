//! The history of one file, across renames and transfers.
//!
//! Events name locations, not files, and one location holds different files over time. The timeline starts from one
//! event, takes the events at its location from the file's creation there to its removal, and does the same at every
//! location that one of them leads to.

use std::collections::{BTreeMap, BTreeSet};

use argosy_api::audit::{EventFilter, Order};

use super::{EventRow, find, records};
use crate::prelude::*;

/// Maximum number of locations in a timeline.
const MAX_LOCATIONS: usize = 20;
/// Maximum number of events that are read at a location, in each direction of time.
const MAX_EVENTS: usize = 200;

/// A path in a storage.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Location {
    storage: String,
    path: String,
}

/// Returns the location of the file that an event is about.
pub fn subject(row: &EventRow<'_>) -> Option<Location> {
    let event = &row.event;
    // `path` is relative to the storage unless the event is about an account, whose own paths differ.
    let path = event.path.as_ref().filter(|_| event.account.is_none());
    let location = Location {
        storage: event.storage.as_ref()?.to_string(),
        path: event.storage_path.as_ref().or(path)?.to_string(),
    };
    (!event.event.starts_with("folder-")).then_some(location)
}

fn succeeded(row: &EventRow<'_>, names: &[&str]) -> bool {
    row.is_success() && names.contains(&&*row.event.event)
}

/// Returns the location at which an event put a new file.
fn created(row: &EventRow<'_>) -> Option<Location> {
    if succeeded(row, &["renamed", "transfer-delivered", "transfer-completed"]) {
        let target = row.event.target.as_ref().filter(|_| row.event.account.is_none());
        return Some(Location {
            storage: row.record["target_storage"].as_str()?.to_owned(),
            path: row.event.target_storage_path.as_ref().or(target)?.to_string(),
        });
    }
    subject(row).filter(|_| succeeded(row, &["file-uploaded", "job-file-created"]))
}

/// Returns the location from which an event removed a file.
fn removed(row: &EventRow<'_>) -> Option<Location> {
    let names = ["renamed", "file-deleted", "job-file-deleted", "transfer-completed"];
    subject(row).filter(|_| succeeded(row, &names) && row.record["action"] != "kept")
}

/// Returns those of `events`, which are in order of time, that are about the file that `anchor` found at `location`.
fn same_file<'a>(events: &'a [EventRow<'a>], location: &Location, anchor: &EventRow<'_>) -> Vec<&'a EventRow<'a>> {
    let is_here = |other: Option<Location>| other.as_ref() == Some(location);
    let events: Vec<_> = events
        .iter()
        .filter(|event| is_here(subject(event)) || is_here(created(event)))
        .collect();
    let mut files = events.chunk_by(|earlier, later| !is_here(removed(earlier)) && !is_here(created(later)));
    let file = files.find(|file| file.iter().any(|row| row.event.id == anchor.event.id));
    file.unwrap_or_default().to_vec()
}

#[derive(Template)]
#[template(path = "activity/timeline.html")]
struct TimelinePage<'a> {
    ctx: &'a Context,
    start: Location,
    rows: Vec<EventRow<'a>>,
    /// Whether a limit was reached, or events of a node are missing.
    is_partial: bool,
}

impl TimelinePage<'_> {
    fn file_name(&self) -> &str {
        self.start.path.rsplit('/').next().unwrap_or_default()
    }

    fn downloaded_by(&self) -> String {
        let downloads = self.rows.iter().filter(|row| succeeded(row, &["file-downloaded"]));
        Vec::from_iter(downloads.map(EventRow::user).collect::<BTreeSet<_>>()).join(", ")
    }
}

/// Shows the timeline of the file that the event with the ID `event` is about.
pub async fn show(ctx: Context) -> Result {
    let filter = EventFilter {
        id: Some(ctx.query.get("event").to_owned()),
        ..EventFilter::default()
    };
    let found = find(&ctx, filter, Order::Newest, Paging::default()).await?;
    let record = records(&found)?.into_iter().next().unwrap_or_default();
    let unknown = "this event is not about a file, or has expired; search for the file in Activity";
    let start = subject(&EventRow::new(&record)).ok_or_else(|| Error::new(StatusCode::NOT_FOUND, unknown))?;
    let (mut pending, mut seen) = (vec![(start.clone(), record)], BTreeSet::from([start.clone()]));
    let (mut events, mut is_partial) = (BTreeMap::new(), false);
    while let Some((location, anchor)) = pending.pop() {
        let anchor = EventRow::new(&anchor);
        let time = Some(anchor.event.time.to_string());
        let between = |since, until| EventFilter {
            path: Some(location.path.clone()),
            since,
            until,
            ..EventFilter::default()
        };
        let before = find(&ctx, between(None, time.clone()), Order::Newest, first(MAX_EVENTS)).await?;
        let after = find(&ctx, between(time, None), Order::Oldest, first(MAX_EVENTS)).await?;
        let (earlier, later) = (records(&before)?, records(&after)?);
        let nearby: Vec<_> = earlier.iter().rev().chain(&later).map(EventRow::new).collect();
        let file = same_file(&nearby, &location, &anchor);
        let has_start = file.first().and_then(|event| created(event)).as_ref() == Some(&location);
        let has_end = file.last().and_then(|event| removed(event)).as_ref() == Some(&location);
        is_partial |=
            (before.next.is_some() && !has_start) || (after.next.is_some() && !has_end) || !after.missing.is_empty();
        for event in file {
            for other in [subject(event), created(event)].into_iter().flatten() {
                if seen.insert(other.clone()) && seen.len() <= MAX_LOCATIONS {
                    pending.push((other, event.record.clone()));
                }
            }
            events.insert(order(event), event.record.clone());
        }
    }
    render(&TimelinePage {
        ctx: &ctx,
        start,
        rows: events.values().map(EventRow::new).collect(),
        is_partial: is_partial || seen.len() > MAX_LOCATIONS,
    })
}

/// Returns a key that sorts by time, and then by the sequence number at the end of the ID.
fn order(row: &EventRow<'_>) -> (Option<jiff::Timestamp>, usize, String) {
    let id = row.event.id.to_string();
    (row.event.time.parse().ok(), id.len(), id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_had_the_same_location_are_told_apart() {
        let events = [
            json!({ "event": "file-uploaded", "account": "a", "path": "/x", "storage_path": "/a" }),
            json!({ "event": "file-deleted", "storage_path": "/a", "outcome": "denied" }),
            json!({ "event": "file-deleted", "storage_path": "/a", "storage": "other" }),
            json!({ "event": "transfer-completed", "path": "/a", "action": "kept" }),
            json!({ "event": "renamed", "storage_path": "/b", "target_storage": "s", "target_storage_path": "/a" }),
            json!({ "event": "transfer-completed", "path": "/a", "action": "deleted" }),
            json!({ "event": "transfer-failed", "path": "/c", "target_storage": "s", "target": "/a" }),
            json!({ "event": "transfer-delivered", "path": "/a", "target_storage": "t", "target": "/a" }),
        ];
        let complete = |(id, fields): (usize, &Value)| {
            let mut event = json!({ "id": id.to_string(), "storage": "s", "outcome": "success" });
            event
                .as_object_mut()
                .unwrap()
                .extend(fields.as_object().unwrap().clone());
            event
        };
        let events: Vec<_> = events.iter().enumerate().map(complete).collect();
        let events: Vec<_> = events.iter().map(EventRow::new).collect();
        let location = subject(&events[0]).unwrap();
        for (anchor, expected) in [(1, &[0, 1, 3][..]), (4, &[4, 5]), (5, &[4, 5]), (7, &[7]), (6, &[])] {
            let file = same_file(&events, &location, &events[anchor]);
            assert_eq!(
                Vec::from_iter(file.iter().map(|row| row.event.id.parse::<u64>().unwrap())),
                expected,
                "{anchor}"
            );
        }
    }
}
