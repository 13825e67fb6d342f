//! Which revocation lists are due to be fetched, and when. Pure: what time it is comes from outside.
//!
//! Fetching them, and telling of it, is left to the room above.

use std::collections::BTreeMap;

use argosy_model::catalog::RevocationSource;
use argosy_model::ids::Name;
use tokio::time::Instant;

use crate::server::limits::REVOCATION_RETRY;

/// The last fetch for each authority.
#[derive(Default)]
pub struct Schedule(BTreeMap<Name, Last>);

struct Last {
    source: RevocationSource,
    again_at: Instant,
    failed: bool,
}

impl Schedule {
    /// Those of `sources` whose time has come: at once where nothing was fetched from there yet. Authorities that are not
    /// among them are forgotten.
    pub fn due(&mut self, sources: BTreeMap<Name, RevocationSource>, now: Instant) -> Vec<(Name, RevocationSource)> {
        self.0.retain(|name, _| sources.contains_key(name));
        let is_due = |(name, source): &(Name, RevocationSource)| {
            let last = self.0.get(name);
            last.is_none_or(|last| last.source != *source || last.again_at <= now)
        };
        sources.into_iter().filter(is_due).collect()
    }

    /// Notes a fetch that has just ended; gives whether the one before it had failed.
    pub fn fetched(&mut self, name: &Name, source: &RevocationSource, failed: bool, now: Instant) -> bool {
        let every = source.interval.0;
        let pause = if failed { every.min(REVOCATION_RETRY) } else { every };
        let last = Last {
            source: source.clone(),
            again_at: now + pause,
            failed,
        };
        self.0.insert(name.clone(), last).is_some_and(|before| before.failed)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use argosy_model::units::TimeSpan;

    use super::*;

    /// Where the authority publishes its lists, and the seconds between two fetches; `None`: it is gone, or the node
    /// does not lead.
    type Source = Option<(&'static str, u32)>;

    const HOURLY: Source = Some(("http://one.example/ca.crl", 3_600));
    const MINUTELY: Source = Some(("http://one.example/ca.crl", 60));
    const ELSEWHERE: Source = Some(("http://other.example/ca.crl", 3_600));
    const GONE: Source = None;

    /// What a look at the schedule leads to.
    #[derive(Debug, Clone, Copy, PartialEq)]
    enum Then {
        Waits,
        Succeeds,
        Fails,
    }
    use Then::{Fails, Succeeds, Waits};

    #[test]
    fn a_list_is_fetched_at_once_and_again_on_schedule() {
        let name = Name::parse("partners").unwrap();
        let begun = Instant::now();
        let check = |what: &str, looks: &[(u64, Source, Then)]| {
            let (mut schedule, mut failed) = (Schedule::default(), false);
            for (second, source, then) in looks {
                let now = begun + Duration::from_secs(*second);
                let source = source.map(|(url, interval)| RevocationSource {
                    url: url.to_owned(),
                    interval: TimeSpan::secs(interval.into()),
                });
                let sources = source.iter().map(|source| (name.clone(), source.clone()));
                let due = schedule.due(sources.collect(), now);
                assert_eq!(due.is_empty(), *then == Waits, "{what}, after {second} s");
                failed &= source.is_some();
                for (name, source) in due {
                    let before = schedule.fetched(&name, &source, *then == Fails, now);
                    assert_eq!(before, failed, "{what}, after {second} s: what was before");
                    failed = *then == Fails;
                }
            }
        };
        check(
            "a success",
            &[
                (0, HOURLY, Succeeds),
                (3_599, HOURLY, Waits),
                (3_600, HOURLY, Succeeds),
                (7_199, HOURLY, Waits),
                (7_200, HOURLY, Succeeds),
            ],
        );
        check(
            "a failure",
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
            "a failure where lists are fetched more often",
            &[(0, MINUTELY, Fails), (59, MINUTELY, Waits), (60, MINUTELY, Succeeds)],
        );
        check(
            "another source",
            &[
                (0, HOURLY, Succeeds),
                (1, ELSEWHERE, Fails),
                (2, ELSEWHERE, Waits),
                (3, MINUTELY, Succeeds),
                (4, MINUTELY, Waits),
            ],
        );
        check(
            "an authority that comes back, or a node that leads again",
            &[
                (0, HOURLY, Fails),
                (1, GONE, Waits),
                (2, HOURLY, Succeeds),
                (3, HOURLY, Waits),
            ],
        );
    }
}
