//! Tracks when each CRL is due to be fetched. Performs no I/O; the caller provides the current time.

use std::collections::BTreeMap;

use argosy_model::ids::Name;
use tokio::time::Instant;

use crate::limits::{CRL_FETCH_INTERVAL, CRL_RETRY_DELAY};

/// The fetch schedule, with the last attempt for each CA.
#[derive(Default)]
pub struct FetchSchedule(BTreeMap<Name, LastFetch>);

struct LastFetch {
    source: String,
    next_at: Instant,
    failed: bool,
}

impl FetchSchedule {
    /// Returns the URLs in `sources` that are due. A new or changed source is due immediately. CAs that are not in
    /// `sources` are removed from the schedule.
    pub fn due(&mut self, sources: BTreeMap<Name, String>, now: Instant) -> Vec<(Name, String)> {
        self.0.retain(|name, _| sources.contains_key(name));
        let is_due = |(name, source): &(Name, String)| {
            let last = self.0.get(name);
            last.is_none_or(|last| last.source != *source || last.next_at <= now)
        };
        sources.into_iter().filter(is_due).collect()
    }

    /// Records a finished fetch and returns whether the previous one had failed.
    pub fn record_fetch(&mut self, name: &Name, source: &str, failed: bool, now: Instant) -> bool {
        let delay = if failed { CRL_RETRY_DELAY } else { CRL_FETCH_INTERVAL };
        let last = LastFetch {
            source: source.to_owned(),
            next_at: now + delay,
            failed,
        };
        self.0
            .insert(name.clone(), last)
            .is_some_and(|previous| previous.failed)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// A CRL URL. `None` means that the CA was deleted or the node is not the leader.
    type Source = Option<&'static str>;

    const URL: Source = Some("http://one.example/ca.crl");
    const OTHER_URL: Source = Some("http://other.example/ca.crl");
    const NO_SOURCE: Source = None;

    /// Outcome of one round: no fetch is due, or a due fetch succeeds or fails.
    #[derive(Debug, Clone, Copy, PartialEq)]
    enum RoundOutcome {
        Waits,
        Succeeds,
        Fails,
    }
    use RoundOutcome::{Fails, Succeeds, Waits};

    #[test]
    fn fetches_immediately_then_on_schedule() {
        let name = Name::parse("partners").unwrap();
        let started = Instant::now();
        let check = |case: &str, rounds: &[(u64, Source, RoundOutcome)]| {
            let mut schedule = FetchSchedule::default();
            let mut failed = false;
            for (second, source, outcome) in rounds {
                let now = started + Duration::from_secs(*second);
                let sources = source.iter().map(|source| (name.clone(), (*source).to_owned()));
                let due = schedule.due(sources.collect(), now);
                assert_eq!(due.is_empty(), *outcome == Waits, "{case}, after {second} s");
                failed &= source.is_some();
                for (name, source) in due {
                    let was_failing = schedule.record_fetch(&name, &source, *outcome == Fails, now);
                    assert_eq!(
                        was_failing, failed,
                        "{case}, after {second} s: wrong result for the previous fetch"
                    );
                    failed = *outcome == Fails;
                }
            }
        };
        check(
            "success",
            &[
                (0, URL, Succeeds),
                (3_599, URL, Waits),
                (3_600, URL, Succeeds),
                (7_199, URL, Waits),
                (7_200, URL, Succeeds),
            ],
        );
        check(
            "failure",
            &[
                (0, URL, Fails),
                (299, URL, Waits),
                (300, URL, Fails),
                (600, URL, Succeeds),
                (4_199, URL, Waits),
                (4_200, URL, Succeeds),
            ],
        );
        check(
            "changed source",
            &[
                (0, URL, Succeeds),
                (1, OTHER_URL, Fails),
                (2, OTHER_URL, Waits),
                (3, URL, Succeeds),
                (4, URL, Waits),
            ],
        );
        check(
            "CA recreated or leadership regained",
            &[
                (0, URL, Fails),
                (1, NO_SOURCE, Waits),
                (2, URL, Succeeds),
                (3, URL, Waits),
            ],
        );
    }
}
