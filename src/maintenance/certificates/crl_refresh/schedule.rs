//! Tracks when each CRL is due to be fetched. Performs no I/O; the caller provides the current time.

use std::collections::BTreeMap;

use argosy_model::catalog::RevocationSource;
use argosy_model::ids::Name;
use tokio::time::Instant;

use crate::limits::CRL_RETRY_DELAY;

/// The fetch schedule, with the last attempt for each CA.
#[derive(Default)]
pub struct FetchSchedule(BTreeMap<Name, LastFetch>);

struct LastFetch {
    source: RevocationSource,
    next_at: Instant,
    failed: bool,
}

impl FetchSchedule {
    /// Returns the entries of `sources` that are due. A new or changed source is due immediately. CAs that are not in
    /// `sources` are removed from the schedule.
    pub fn due(&mut self, sources: BTreeMap<Name, RevocationSource>, now: Instant) -> Vec<(Name, RevocationSource)> {
        self.0.retain(|name, _| sources.contains_key(name));
        let is_due = |(name, source): &(Name, RevocationSource)| {
            let last = self.0.get(name);
            last.is_none_or(|last| last.source != *source || last.next_at <= now)
        };
        sources.into_iter().filter(is_due).collect()
    }

    /// Records a finished fetch and returns whether the previous one had failed.
    pub fn record_fetch(&mut self, name: &Name, source: &RevocationSource, failed: bool, now: Instant) -> bool {
        let interval = source.interval.0;
        let delay = if failed {
            interval.min(CRL_RETRY_DELAY)
        } else {
            interval
        };
        let last = LastFetch {
            source: source.clone(),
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

    use argosy_model::units::TimeSpan;

    use super::*;

    /// A CRL URL and its fetch interval in seconds. `None` means that the CA was deleted or the node is not the leader.
    type Source = Option<(&'static str, u32)>;

    const HOURLY: Source = Some(("http://one.example/ca.crl", 3_600));
    const EVERY_MINUTE: Source = Some(("http://one.example/ca.crl", 60));
    const OTHER_URL: Source = Some(("http://other.example/ca.crl", 3_600));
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
                let source = source.map(|(url, interval)| RevocationSource {
                    url: url.to_owned(),
                    interval: TimeSpan::secs(interval.into()),
                });
                let sources = source.iter().map(|source| (name.clone(), source.clone()));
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
                (0, HOURLY, Succeeds),
                (3_599, HOURLY, Waits),
                (3_600, HOURLY, Succeeds),
                (7_199, HOURLY, Waits),
                (7_200, HOURLY, Succeeds),
            ],
        );
        check(
            "failure",
            &[
                (0, HOURLY, Fails),
                (299, HOURLY, Waits),
                (300, HOURLY, Fails),
                (600, HOURLY, Succeeds),
                (4_199, HOURLY, Waits),
                (4_200, HOURLY, Succeeds),
            ],
        );
        check(
            "failure with an interval shorter than the retry delay",
            &[
                (0, EVERY_MINUTE, Fails),
                (59, EVERY_MINUTE, Waits),
                (60, EVERY_MINUTE, Succeeds),
            ],
        );
        check(
            "changed source",
            &[
                (0, HOURLY, Succeeds),
                (1, OTHER_URL, Fails),
                (2, OTHER_URL, Waits),
                (3, EVERY_MINUTE, Succeeds),
                (4, EVERY_MINUTE, Waits),
            ],
        );
        check(
            "CA recreated or leadership regained",
            &[
                (0, HOURLY, Fails),
                (1, NO_SOURCE, Waits),
                (2, HOURLY, Succeeds),
                (3, HOURLY, Waits),
            ],
        );
    }
}
