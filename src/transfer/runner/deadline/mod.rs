//! The due times of an `expected-file`, and its warnings and verdicts.
//!
//! Files are counted before each verdict. Counts are replicated, and each path counts once per due time.
//!
//! An event is committed, recorded, and then marked as recorded. Only a failure between the last two steps repeats it.

mod expected;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use argosy_events::{DeadlineProgress, Event};
use argosy_model::catalog::{CronSchedule, ExpectedFile, StoragePath};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_util::crypto::short_hash;
use futures_util::FutureExt;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

pub use self::expected::ExpectedFileJob;
use crate::schedule::{ScheduleContext, StateError};
use crate::wakeups::{Topic, Wakeups};

const STATE_KEY: &str = "deadline";
/// The range of the time between two counts while files are overdue, in milliseconds.
const MIN_RECOVERY_INTERVAL: i64 = 60_000;
const MAX_RECOVERY_INTERVAL: i64 = 3_600_000;
/// The time that an event takes to reach this node.
const REPLICATION_DELAY: Duration = Duration::from_secs(1);
/// The time after the last change of a folder at which it is counted once more, in case an event took longer.
const REPEAT_DELAY: Duration = Duration::from_secs(60);
/// Maximum number of past due times that get a verdict after an outage.
const MAX_OVERDUE: usize = 10;

/// A file that counts.
#[derive(Clone)]
struct Arrival {
    /// Equal paths count as one file.
    path: VirtualPath,
    time: UnixMillis,
}

/// Receives arrivals.
type Visitor<'a> = dyn FnMut(Arrival) + Send + 'a;

/// A folder in which files are expected.
#[argosy_util::task::dyn_async]
trait WatchedFolder: Send + Sync {
    /// Visits at least the files that have arrived after `since`.
    async fn visit(&self, since: UnixMillis, visit: &mut Visitor<'_>) -> Result<(), StateError>;
}

/// The files of one due time.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Period {
    start: UnixMillis,
    due: UnixMillis,
    /// The hashes of at most `min_files` paths.
    files: BTreeSet<u64>,
    /// When the last of them arrived.
    arrived_at: Option<UnixMillis>,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Verdict {
    Met,
    Warning,
    Missed,
    Recovered,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Notice {
    verdict: Verdict,
    due: UnixMillis,
    arrived: usize,
    arrived_at: Option<UnixMillis>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Saved {
    /// The expression and the time zone that the periods follow from.
    cron: (String, String),
    current: Period,
    is_warning_done: bool,
    missed: Option<Period>,
    unrecorded: Vec<Notice>,
    /// The last due time that was reported as met.
    met: Option<UnixMillis>,
    /// The files up to this time came late for an earlier due time, and do not count for the current one.
    late_until: Option<UnixMillis>,
}

struct Tracker {
    name: Name,
    spec: ExpectedFile,
    cron: CronSchedule,
    state: Saved,
    stored: Option<Saved>,
}

/// Watches one configuration of an `expected-file`.
struct Deadline {
    context: ScheduleContext,
    folder: Arc<dyn WatchedFolder>,
    tracker: tokio::sync::Mutex<Tracker>,
    /// Signals that another period may have begun.
    has_checked: Notify,
}

impl Deadline {
    /// Continues from the recorded state.
    async fn load(
        name: &Name,
        spec: &ExpectedFile,
        time_zone: &str,
        folder: Arc<dyn WatchedFolder>,
        context: ScheduleContext,
    ) -> Result<Self, StateError> {
        let cron = CronSchedule::parse(&spec.cron, time_zone).map_err(|error| format!("cron {error}"))?;
        let cron = cron.except(&context.holidays);
        let source = (spec.cron.clone(), time_zone.to_owned());
        let now = context.clock.now();

        let stored: Option<Saved> = context.load(STATE_KEY).await?;
        let stored = stored.filter(|stored| stored.cron == source);
        let mut state = stored.clone().unwrap_or_else(|| Saved {
            cron: source,
            current: period_after(spec, &cron, now),
            is_warning_done: false,
            missed: None,
            unrecorded: Vec::new(),
            met: None,
            late_until: None,
        });

        // The window and the holidays may have been edited.
        let period = period_after(spec, &cron, UnixMillis(state.current.due.0 - 1).min(now));
        state.is_warning_done &= period.due == state.current.due;
        state.current.start = period.start;
        state.current.due = period.due;

        let mut tracker = Tracker {
            name: name.clone(),
            spec: spec.clone(),
            cron,
            state,
            stored,
        };
        tracker.commit(&context).await?;

        Ok(Self {
            context,
            folder,
            tracker: tracker.into(),
            has_checked: Notify::new(),
        })
    }

    /// Skips the due times up to `end`, at which nothing was expected. Files that were overdue before stay so.
    async fn skip_until(&self, end: UnixMillis) -> Result<(), StateError> {
        let mut tracker = self.tracker.lock().await;
        if tracker.state.current.due <= end {
            let next = period_after(&tracker.spec, &tracker.cron, end);
            tracker.state.current = next;
            tracker.state.is_warning_done = false;
        }
        tracker.commit(&self.context).await
    }

    /// Gives the warnings and verdicts when they are due.
    async fn run(&self, wakeups: &Wakeups) -> Result<Infallible, StateError> {
        loop {
            // The future is boxed, so that an idle job has no memory reserved for it.
            let next = Box::pin(self.check()).await?;
            self.has_checked.notify_one();
            wakeups.sleep_until(Some(next)).await;
        }
    }

    /// Counts while files are missing: when a period starts, and whenever `folder` has changed.
    async fn follow(&self, wakeups: &Wakeups, folder: Option<&StoragePath>) -> Result<Infallible, StateError> {
        let clock = &self.context.clock;
        let movements = wakeups.subscribe(Vec::from_iter(folder.cloned().map(Topic::Folder)));
        let mut counted = None;
        let mut repeat_at = None;

        loop {
            let mut opens_at = None;
            if let Some(start) = self.waiting_since().await {
                let is_open = start < clock.now();
                let period = is_open.then_some(start);
                if counted.replace(period) != Some(period) {
                    let started = tokio::time::Instant::now();
                    Box::pin(self.recount()).await?;

                    // A folder with many events is counted less often, so that it leaves time for other searches.
                    let effort = started.elapsed().saturating_sub(REPLICATION_DELAY);
                    tokio::time::sleep(effort.min(Duration::from_secs(6)) * 9).await;
                    continue;
                }
                opens_at = (!is_open).then_some(start + Duration::from_millis(1));
            }

            tokio::select! {
                () = movements.changed() => {
                    // One count covers an upload and the delivery that follows it.
                    tokio::time::sleep(REPLICATION_DELAY).await;
                    movements.changed().now_or_never();

                    counted = None;
                    repeat_at = Some(clock.now() + REPEAT_DELAY);
                }
                () = wakeups.sleep_until(repeat_at) => {
                    counted = None;
                    repeat_at = None;
                }
                () = wakeups.sleep_until(opens_at) => {}
                () = self.has_checked.notified() => {}
            }
        }
    }

    /// Gives the verdicts that are due, and returns the time of the next check.
    async fn check(&self) -> Result<UnixMillis, StateError> {
        let mut tracker = self.tracker.lock().await;
        if tracker.state.missed.is_some() {
            self.survey(&mut tracker).await;
        }
        self.update(&mut tracker).await?;
        let Some(missed) = &tracker.state.missed else {
            return Ok(tracker.next_check());
        };

        // These counts only find the files that Argosy has not seen arrive, so they become rarer.
        let now = self.context.clock.now();
        let interval = ((now.0 - missed.due.0) / 10).clamp(MIN_RECOVERY_INTERVAL, MAX_RECOVERY_INTERVAL);
        Ok(tracker.next_check().min(UnixMillis(now.0 + interval)))
    }

    /// Counts the files now, and gives the verdicts that follow.
    async fn recount(&self) -> Result<(), StateError> {
        let mut tracker = self.tracker.lock().await;
        self.survey(&mut tracker).await;
        self.update(&mut tracker).await
    }

    /// Returns the start of the current period, if files are missing for it or for the previous one.
    async fn waiting_since(&self) -> Option<UnixMillis> {
        let tracker = self.tracker.lock().await;
        let Saved { current, missed, .. } = &tracker.state;
        (missed.is_some() || !tracker.is_met(current)).then_some(current.start)
    }

    async fn update(&self, tracker: &mut Tracker) -> Result<(), StateError> {
        let now = self.context.clock.now();
        for round in 1..=MAX_OVERDUE + 1 {
            let is_due = tracker.next_check() <= now;
            // The second round also finds the files that came too late for a verdict of the first.
            let has_missed = round > 1 && tracker.state.missed.is_some();
            if has_missed || is_due && !tracker.is_met(&tracker.state.current) {
                self.survey(tracker).await;
            }
            tracker.evaluate(now, round >= MAX_OVERDUE);
            if !is_due {
                break;
            }
        }
        tracker.commit(&self.context).await
    }

    /// Counts the files that have arrived. Those that cannot be found count as missing until they can.
    async fn survey(&self, tracker: &mut Tracker) {
        let since = tracker.state.missed.as_ref().unwrap_or(&tracker.state.current).start;
        let mut count = |file: Arrival| tracker.count(&file);
        if let Err(error) = self.folder.visit(since, &mut count).await {
            tracing::debug!(%error, "failed to count the expected files");
        }
    }
}

/// Returns the period of the first due time after `time`.
fn period_after(spec: &ExpectedFile, cron: &CronSchedule, time: UnixMillis) -> Period {
    let due = cron.after(time).unwrap_or(UnixMillis(i64::MAX));
    let start = match spec.window {
        Some(window) => UnixMillis(due.0 - window.signed_millis()),
        None => cron.before(due).unwrap_or(time),
    };
    Period {
        start,
        due,
        files: BTreeSet::new(),
        arrived_at: None,
    }
}

impl Tracker {
    fn is_met(&self, period: &Period) -> bool {
        period.files.len() >= self.spec.min_files as usize
    }

    /// Returns the time of the next warning or verdict.
    fn next_check(&self) -> UnixMillis {
        let lead = if self.state.is_warning_done {
            None
        } else {
            self.spec.warn_before
        };
        UnixMillis(self.state.current.due.0 - lead.map_or(0, |lead| lead.signed_millis()))
    }

    fn count(&mut self, file: &Arrival) {
        let add = |period: &mut Period| {
            let is_added = file.time > period.start
                && period.files.len() < self.spec.min_files as usize
                && period.files.insert(short_hash(file.path.as_bytes()));
            period.arrived_at = period.arrived_at.max(is_added.then_some(file.time));
            is_added
        };

        let Saved {
            current,
            missed,
            late_until,
            ..
        } = &mut self.state;

        // If a late file also counted for the next due time, nobody would notice that the next file is missing.
        if let Some(missed) = missed
            && add(missed)
            && file.time.0 < missed.due.0.midpoint(current.due.0)
        {
            *late_until = Some(file.time).max(*late_until);
        }

        current.start = current.start.max(late_until.unwrap_or(current.start));
        if file.time <= current.due {
            add(current);
        }
    }

    /// Gives the verdicts that are due, for at most one due time. With `skips_overdue`, the next one is in the future.
    fn evaluate(&mut self, now: UnixMillis, skips_overdue: bool) {
        if let Some(missed) = self.state.missed.take() {
            if self.is_met(&missed) {
                self.state.unrecorded.push(notice(Verdict::Recovered, &missed))
            } else {
                self.state.missed = Some(missed);
            }
        }

        let is_met = self.is_met(&self.state.current);
        let due = self.state.current.due;
        if is_met && self.state.met.replace(due) != Some(due) {
            self.state.unrecorded.push(notice(Verdict::Met, &self.state.current));
        }

        if self.next_check() > now {
            return;
        }

        if !is_met {
            let verdict = if due <= now { Verdict::Missed } else { Verdict::Warning };
            self.state.unrecorded.push(notice(verdict, &self.state.current));
        }

        self.state.is_warning_done = due > now;
        if due <= now {
            let next = period_after(&self.spec, &self.cron, if skips_overdue { now } else { due });
            let ended = std::mem::replace(&mut self.state.current, next);
            self.state.missed = (!is_met).then_some(ended);
        }
    }

    async fn commit(&mut self, context: &ScheduleContext) -> Result<(), StateError> {
        self.store(context).await?;

        for Notice {
            verdict,
            due,
            arrived,
            arrived_at,
        } in std::mem::take(&mut self.state.unrecorded)
        {
            let progress = DeadlineProgress {
                transfer: self.spec.transfer.as_deref().cloned(),
                account: self.spec.account.as_deref().cloned(),
                arrived_at,
                deadline: self.name.clone(),
                due,
                expected: self.spec.min_files,
                arrived: arrived as u32,
            };
            (context.record)(match verdict {
                Verdict::Met => Event::DeadlineMet { progress },
                Verdict::Warning => Event::DeadlineWarning { progress },
                Verdict::Missed => Event::DeadlineMissed { progress },
                Verdict::Recovered => Event::DeadlineRecovered { progress },
            });
        }

        self.store(context).await
    }

    async fn store(&mut self, context: &ScheduleContext) -> Result<(), StateError> {
        if self.stored.as_ref() != Some(&self.state) {
            let value = serde_json::to_value(&self.state)?;
            context.state.store(STATE_KEY, value).await?;
            self.stored = Some(self.state.clone());
        }
        Ok(())
    }
}

fn notice(verdict: Verdict, period: &Period) -> Notice {
    Notice {
        verdict,
        due: period.due,
        arrived: period.files.len(),
        arrived_at: period.arrived_at,
    }
}
