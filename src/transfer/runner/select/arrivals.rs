//! The files that have arrived through Argosy, each of which waits until its sender is done with it.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use argosy_model::catalog::TransferSource;
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::path::VirtualPath;
use argosy_vfs::{FileArrival, Handover};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// How long after it was due an arrival no longer proves that the file is complete.
pub const MAX_ARRIVAL_AGE: Duration = Duration::from_secs(30);
/// Maximum [size](size_of_arrival) of the arrivals. Those that do not fit are found by a scan.
const MAX_BYTES: usize = 16 << 20;
/// The longest sleep, after which a clock that has been set is noticed.
const MAX_SLEEP: Duration = Duration::from_secs(1);

/// Estimates the memory for an arrival.
fn size_of_arrival(path: &VirtualPath) -> usize {
    2 * path.as_bytes().len() + 192
}

/// The arrivals in the source of one transfer.
#[derive(Default)]
pub struct Arrivals {
    state: Mutex<State>,
    has_changed: Notify,
}

#[derive(Default)]
struct State {
    /// Until it is known, every file is due.
    source: Option<TransferSource>,
    by_path: HashMap<VirtualPath, (UnixMillis, Option<Handover>)>,
    by_due: BTreeSet<(UnixMillis, VirtualPath)>,
    bytes: usize,
}

impl State {
    fn insert(&mut self, FileArrival { path, handover }: FileArrival, now: UnixMillis) {
        let due = match (handover, &self.source) {
            // A node whose clock is ahead must not delay a file that is due at once.
            (Some(handover), Some(source)) => handover.due(source).min(now + source.stable_for.0),
            _ => now,
        };

        if self.bytes < MAX_BYTES {
            self.bytes += size_of_arrival(&path);
            self.by_due.insert((due, path.clone()));
            self.by_path.insert(path, (due, handover));
        }
    }

    fn remove(&mut self, path: VirtualPath) -> Option<FileArrival> {
        let (due, handover) = self.by_path.remove(&path)?;
        self.bytes -= size_of_arrival(&path);
        let (_, path) = self.by_due.take(&(due, path))?;
        Some(FileArrival { path, handover })
    }

    /// Removes the first arrival if it is due at `time`.
    fn pop(&mut self, time: UnixMillis) -> Option<FileArrival> {
        let (_, path) = self.by_due.first().filter(|(due, _)| *due <= time)?;
        self.remove(path.clone())
    }

    fn expire(&mut self, now: UnixMillis) {
        while self.pop(now - MAX_ARRIVAL_AGE).is_some() {}
    }
}

impl Arrivals {
    /// Makes the arrivals wait as `source` says. Forgets those on another storage.
    pub fn configure(&self, source: &TransferSource, now: UnixMillis) {
        let mut state = self.state.lock();
        state.expire(now);

        let previous = std::mem::take(&mut *state);
        state.source = Some(source.clone());
        if previous
            .source
            .is_none_or(|previous| previous.storage == source.storage)
        {
            for (path, (_, handover)) in previous.by_path {
                state.insert(FileArrival { path, handover }, now);
            }
        }
    }

    /// Adds files, or the progress of their senders.
    pub fn add(&self, arrivals: Vec<FileArrival>, now: UnixMillis) {
        let mut state = self.state.lock();
        state.expire(now);

        for arrival in arrivals {
            // Reports from different nodes can overtake each other.
            let known = state.remove(arrival.path.clone());
            let later = known.filter(|known| known.handover > arrival.handover);

            let arrival = later.unwrap_or(arrival);
            if arrival.handover.is_none_or(|handover| handover.is_present) {
                state.insert(arrival, now);
            }
        }

        self.has_changed.notify_one();
    }

    /// Waits until files are due, and takes up to `limit` of them. Cancel safe.
    pub async fn take(&self, clock: &Clock, limit: usize) -> Vec<FileArrival> {
        loop {
            let now = clock.now();
            let next = {
                let mut state = self.state.lock();
                state.expire(now);

                let due = Vec::from_iter(std::iter::from_fn(|| state.pop(now)).take(limit));
                if !due.is_empty() {
                    return due;
                }
                state.by_due.first().map(|(due, _)| *due)
            };

            match next {
                Some(due) => {
                    let wait = Duration::from_millis(due.0.abs_diff(now.0)).min(MAX_SLEEP);
                    let _ = tokio::time::timeout(wait, self.has_changed.notified()).await;
                }
                None => self.has_changed.notified().await,
            }
        }
    }

    /// Returns when the file at `path` is due, if it waits for its sender.
    pub fn waits_until(&self, path: &VirtualPath, now: UnixMillis) -> Option<UnixMillis> {
        let (due, _) = *self.state.lock().by_path.get(path)?;
        (due > now).then_some(due)
    }

    /// Calls `visit` for each file that waits for its sender, the next one first.
    pub fn visit_waiting(&self, now: UnixMillis, mut visit: impl FnMut(&VirtualPath)) {
        let state = self.state.lock();
        for (_, path) in state.by_due.iter().skip_while(|(due, _)| *due <= now) {
            visit(path);
        }
    }

    #[cfg(test)]
    pub(crate) fn count(&self) -> usize {
        self.state.lock().by_path.len()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn file_is_due_when_its_sender_is_done() {
        let at = |seconds: i64| UnixMillis(1_000_000 + seconds * 1000);
        let path = VirtualPath::parse(b"/in/a").unwrap();
        let report = |used, finished: Option<i64>| Handover {
            finished: finished.map(at),
            ..Handover::new(1, at(used))
        };

        let default = json!({"storage": "files"});
        let at_once = json!({"storage": "files", "stable_for": "0s"});
        let marked = json!({"storage": "files", "marker": "READY"});
        for (case, source, reports, due) in [
            ("open session", &default, vec![report(0, None)], Some(30)),
            ("logout", &default, vec![report(0, None), report(0, Some(2))], Some(7)),
            ("late logout", &default, vec![report(-27, Some(2))], Some(3)),
            ("retry", &default, vec![report(0, Some(0)), report(2, None)], Some(32)),
            (
                "logout of the first attempt",
                &default,
                vec![report(1, None), report(0, Some(2))],
                Some(31),
            ),
            ("at once", &at_once, vec![report(9, None)], None),
            ("marker", &marked, vec![report(0, None)], None),
        ] {
            let arrivals = Arrivals::default();
            arrivals.configure(&serde_json::from_value(source.clone()).unwrap(), at(0));
            for handover in reports {
                let arrival = FileArrival {
                    path: path.clone(),
                    handover: Some(handover),
                };
                arrivals.add(vec![arrival], at(2));
            }

            assert_eq!(arrivals.waits_until(&path, at(2)), due.map(at), "{case}");
            assert_eq!(arrivals.count(), 1, "{case}");
        }
    }
}
