//! Records the start and end of each ban in this node's journal.
//!
//! Bans are enforced by the listeners, `auth` and `sessions`, which read the view directly.

use std::collections::BTreeMap;

use argosy_events::{Event, Journal};
use argosy_model::catalog::{Ban, BanTarget, View};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::Name;

/// Tracks the active bans in order to journal changes.
pub struct BanTracker {
    journal: Journal,
    clock: Clock,
    /// The active bans that have been journaled. `None` until the first pass, which assumes that bans already active
    /// were journaled before the node started.
    recorded: Option<BTreeMap<Name, RecordedBan>>,
}

struct RecordedBan {
    revision: u64,
    until: Option<UnixMillis>,
    target: String,
}

impl BanTracker {
    /// Creates a tracker that writes to `journal`.
    pub fn new(journal: Journal, clock: Clock) -> Self {
        Self {
            journal,
            clock,
            recorded: None,
        }
    }

    /// Journals the bans that started or ended since the last pass.
    pub fn pass(&mut self, view: &View) {
        let now = self.clock.now();
        let Some(recorded) = &mut self.recorded else {
            let active = view.bans.values().filter(|ban| is_active(&ban.spec, now));
            self.recorded = Some(
                active
                    .map(|ban| (ban.name.clone(), RecordedBan::new(ban.revision, &ban.spec)))
                    .collect(),
            );
            return;
        };

        recorded.retain(|name, entry| {
            let latest = view.bans.get(name);
            let is_expired = entry.until.is_some_and(|until| until <= now);
            if !is_expired && latest.is_some_and(|ban| ban.revision == entry.revision) {
                return true;
            }

            // A modified ban has not ended, unless the change made it expire or gave it a different target.
            let continues = |ban: &Ban| is_active(ban, now) && format_target(ban) == entry.target;
            let reason = match latest {
                _ if is_expired => "expired",
                None => "removed",
                Some(ban) if continues(&ban.spec) => return false,
                Some(_) => "changed",
            };

            self.journal.record(Event::BanEnded {
                ban: name.clone(),
                target: entry.target.clone(),
                reason,
            });
            false
        });

        for (name, ban) in view.bans.iter().filter(|(_, ban)| is_active(&ban.spec, now)) {
            if recorded.contains_key(name) {
                continue;
            }

            let entry = RecordedBan::new(ban.revision, &ban.spec);
            self.journal.record(Event::BanStarted {
                ban: name.clone(),
                target: entry.target.clone(),
                reason: ban.spec.reason.clone(),
                until: ban.spec.until,
                automatic: ban.spec.automatic,
            });
            recorded.insert(name.clone(), entry);
        }
    }
}

impl RecordedBan {
    fn new(revision: u64, ban: &Ban) -> Self {
        Self {
            revision,
            until: ban.until,
            target: format_target(ban),
        }
    }
}

fn format_target(ban: &Ban) -> String {
    match &ban.target {
        BanTarget::Network(network) => network.to_string(),
        BanTarget::Account(account) => account.to_string(),
    }
}

fn is_active(ban: &Ban, now: UnixMillis) -> bool {
    ban.until.is_none_or(|until| now < until)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use argosy_model::catalog::Object;

    use super::*;

    #[test]
    fn records_ban_start_and_end_once() {
        let dir = tempfile::tempdir().unwrap();
        let clock = Clock::fixed(UnixMillis(0));
        let journal = Journal::open(dir.path(), "node-1", clock.clone()).unwrap();
        let mut bans = BanTracker::new(journal.clone(), clock.clone());
        let mut view = View::default();
        let put = |view: &mut View, text: &str, revision: u64, until: Option<i64>| {
            let name = Name::parse(text).unwrap();
            let object = Object {
                name: name.clone(),
                spec: Ban {
                    target: BanTarget::Network("192.0.2.1/32".parse().unwrap()),
                    reason: String::new(),
                    until: until.map(UnixMillis),
                    automatic: false,
                    services_only: false,
                    gateways_only: false,
                },
                revision,
                id: Default::default(),
                changed_by: String::new(),
                changed_at: UnixMillis(0),
            };
            view.bans.insert(name, Arc::new(object));
        };
        put(&mut view, "old", 1, None);
        bans.pass(&view);
        put(&mut view, "timed", 2, Some(100));
        put(&mut view, "endless", 2, None);
        bans.pass(&view);
        bans.pass(&view);
        clock.set(UnixMillis(100));
        bans.pass(&view);
        view.bans.remove(&Name::parse("timed").unwrap());
        view.bans.remove(&Name::parse("old").unwrap());
        bans.pass(&view);
        put(&mut view, "endless", 7, Some(200));
        bans.pass(&view);
        // An administrator ends the ban by setting its expiry to the current time or earlier.
        put(&mut view, "endless", 8, Some(99));
        bans.pass(&view);
        journal.stop();
        let mut events = Vec::new();
        for file in std::fs::read_dir(dir.path()).unwrap() {
            let text = std::fs::read_to_string(file.unwrap().path()).unwrap();
            for line in text.lines() {
                let event: serde_json::Value = serde_json::from_str(line).unwrap();
                events.push(format!(
                    "{} {}",
                    event["event"].as_str().unwrap(),
                    event["ban"].as_str().unwrap()
                ));
            }
        }
        let expected = [
            "ban-started endless",
            "ban-started timed",
            "ban-ended timed",
            "ban-ended old",
            "ban-started endless",
            "ban-ended endless",
        ];
        assert_eq!(events, expected);
    }
}
