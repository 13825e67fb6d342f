//! Deadlines: times by which a number of files must have arrived in the source of a transfer, or in a folder of an account.
//!
//! A file is counted before the transfer removes it, and the source is listed before each verdict, so the result does not
//! depend on whether the transfer has run. Counts are replicated, and each path counts once per due time.
//!
//! An event is committed, recorded, and then marked as recorded. Only a failure between the last two steps repeats it.

mod expected;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use argosy_events::{DeadlineProgress, Event};
use argosy_model::catalog::{CronSchedule, Transfer, TransferDeadline};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_util::crypto::short_hash;
use serde::{Deserialize, Serialize};

pub use self::expected::ExpectedFileJob;
use crate::schedule::{ScheduleContext, StateError};
use crate::select::{Selector, SourceFile};

/// The key of the names of the deadlines. Without it, one that is removed and added again would continue its old state.
const NAMES_KEY: &str = "deadlines";
/// The time between two listings while a deadline is missed, in milliseconds.
const RECOVERY_INTERVAL: i64 = 60_000;
/// Maximum number of past due times that get a verdict after an outage.
const MAX_OVERDUE: usize = 10;

/// A folder in which files are expected.
#[async_trait::async_trait]
pub trait WatchedFolder: Send + Sync {
    /// Visits at least the files that have arrived after `since` and have not been observed.
    async fn visit(
        &self,
        since: UnixMillis,
        visit: &mut (dyn for<'a> FnMut(&'a SourceFile) + Send),
    ) -> Result<(), StateError>;
}

#[async_trait::async_trait]
impl WatchedFolder for Selector {
    async fn visit(
        &self,
        _: UnixMillis,
        visit: &mut (dyn for<'a> FnMut(&'a SourceFile) + Send),
    ) -> Result<(), StateError> {
        Ok(self.survey(visit).await?)
    }
}

/// The deadlines of one folder.
pub struct DeadlineSet<'a> {
    deadlines: &'a [TransferDeadline],
    time_zone: &'a str,
    /// Set unless the folder is the source of a transfer.
    account: Option<Name>,
}

impl<'a> From<&'a Transfer> for DeadlineSet<'a> {
    fn from(transfer: &'a Transfer) -> Self {
        Self {
            deadlines: &transfer.deadlines,
            time_zone: &transfer.time_zone,
            account: None,
        }
    }
}

/// The state of a deadline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadlineStatus {
    /// The name of the deadline.
    pub name: Name,
    /// The next due time.
    pub due: UnixMillis,
    /// The number of files that are expected by then.
    pub expected: u32,
    /// The number of those that have been counted.
    pub arrived: u32,
    /// The previous due time, if its files are still missing.
    pub missed: Option<UnixMillis>,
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
    account: Option<Name>,
    spec: TransferDeadline,
    cron: CronSchedule,
    state: Saved,
    stored: Option<Saved>,
}

/// Watches the deadlines of one configuration of a transfer.
pub struct Deadlines {
    context: ScheduleContext,
    folder: Arc<dyn WatchedFolder>,
    trackers: tokio::sync::Mutex<Vec<Tracker>>,
    status: parking_lot::Mutex<Vec<DeadlineStatus>>,
}

impl Deadlines {
    /// Continues the deadlines from their recorded state.
    pub async fn load(
        set: DeadlineSet<'_>,
        folder: Arc<dyn WatchedFolder>,
        context: ScheduleContext,
    ) -> Result<Self, StateError> {
        let known: Vec<Name> = context.load(NAMES_KEY).await?.unwrap_or_default();
        let mut trackers = Vec::new();
        for spec in set.deadlines {
            let source = (spec.cron.clone(), set.time_zone.to_owned());
            let cron = CronSchedule::parse(&source.0, &source.1).map_err(|error| format!("a deadline {error}"))?;
            let cron = cron.except(&context.holidays);
            let stored: Option<Saved> = context.load(&state_key(spec)).await?;
            let stored = stored.filter(|stored| stored.cron == source && known.contains(&spec.name));
            let mut state = stored.clone().unwrap_or_else(|| Saved {
                cron: source,
                current: period_after(spec, &cron, context.clock.now()),
                is_warning_done: false,
                missed: None,
                unrecorded: Vec::new(),
                met: None,
                late_until: None,
            });
            // The window and the holidays may have been edited.
            let period = period_after(
                spec,
                &cron,
                UnixMillis(state.current.due.0 - 1).min(context.clock.now()),
            );
            state.is_warning_done &= period.due == state.current.due;
            state.current.start = period.start;
            state.current.due = period.due;
            let mut tracker = Tracker {
                account: set.account.clone(),
                spec: spec.clone(),
                cron,
                state,
                stored,
            };
            tracker.commit(&context).await?;
            trackers.push(tracker);
        }
        let names: Vec<_> = set.deadlines.iter().map(|spec| spec.name.clone()).collect();
        if names != known {
            context.state.store(NAMES_KEY, serde_json::to_value(names)?).await?;
        }
        Ok(Self {
            context,
            folder,
            status: parking_lot::Mutex::new(trackers.iter().map(Tracker::status).collect()),
            trackers: trackers.into(),
        })
    }

    /// Returns the state of each deadline.
    pub fn status(&self) -> Vec<DeadlineStatus> {
        self.status.lock().clone()
    }

    /// Gives the warnings and verdicts when they are due. Must also run while the transfer is paused.
    pub async fn run(&self) -> Result<Infallible, StateError> {
        loop {
            let next = self.check().await?;
            self.context.sleep_until(next).await;
        }
    }

    /// Gives the verdicts that are due, and returns the time of the next check.
    async fn check(&self) -> Result<Option<UnixMillis>, StateError> {
        let mut trackers = self.trackers.lock().await;
        let is_missed = |trackers: &[Tracker]| trackers.iter().any(|tracker| tracker.state.missed.is_some());
        if is_missed(&trackers) {
            self.survey(&mut trackers).await;
        }
        self.update(&mut trackers, None).await?;
        let recovery = is_missed(&trackers).then(|| UnixMillis(self.context.clock.now().0 + RECOVERY_INTERVAL));
        Ok(trackers.iter().map(Tracker::next_check).chain(recovery).min())
    }

    /// Counts `file`. Must complete before the file is removed from the source. Commits only while files are missing.
    pub async fn observe(&self, file: &SourceFile) -> Result<(), StateError> {
        self.update(&mut self.trackers.lock().await, Some(file)).await
    }

    async fn update(&self, trackers: &mut [Tracker], file: Option<&SourceFile>) -> Result<(), StateError> {
        let now = self.context.clock.now();
        for round in 1..=MAX_OVERDUE + 1 {
            let due = || trackers.iter().filter(|tracker| tracker.next_check() <= now);
            let is_last = due().next().is_none();
            // The second round also finds the files that came too late for a verdict of the first.
            let has_missed = round > 1 && trackers.iter().any(|tracker| tracker.state.missed.is_some());
            if has_missed || due().any(|tracker| !tracker.is_met(&tracker.state.current)) {
                self.survey(trackers).await;
            }
            for tracker in trackers.iter_mut() {
                if let Some(file) = file {
                    tracker.count(file);
                }
                tracker.evaluate(now, round >= MAX_OVERDUE);
            }
            if is_last {
                break;
            }
        }
        for tracker in trackers.iter_mut() {
            tracker.commit(&self.context).await?;
        }
        *self.status.lock() = trackers.iter().map(Tracker::status).collect();
        Ok(())
    }

    /// Counts the files that are in the source. Those that cannot be listed count as missing until they can.
    async fn survey(&self, trackers: &mut [Tracker]) {
        let since = trackers
            .iter()
            .map(|tracker| tracker.state.missed.as_ref().unwrap_or(&tracker.state.current).start)
            .min()
            .unwrap_or(UnixMillis(0));
        let mut count = |file: &SourceFile| trackers.iter_mut().for_each(|tracker| tracker.count(file));
        if let Err(error) = self.folder.visit(since, &mut count).await {
            tracing::debug!(%error, "failed to count the files for a deadline");
        }
    }
}

fn state_key(spec: &TransferDeadline) -> String {
    format!("deadline/{}", spec.name)
}

/// Returns the period of the first due time after `time`.
fn period_after(spec: &TransferDeadline, cron: &CronSchedule, time: UnixMillis) -> Period {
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

    fn count(&mut self, file: &SourceFile) {
        let include = &self.spec.include;
        if !include.is_empty() && !include.iter().any(|pattern| pattern.matches(file.name())) {
            return;
        }
        let add = |period: &mut Period| {
            let is_added = file.arrived > period.start
                && period.files.len() < self.spec.min_files as usize
                && period.files.insert(short_hash(file.path.as_bytes()));
            period.arrived_at = period.arrived_at.max(is_added.then_some(file.arrived));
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
            && file.arrived.0 < missed.due.0.midpoint(current.due.0)
        {
            *late_until = Some(file.arrived).max(*late_until);
        }
        current.start = current.start.max(late_until.unwrap_or(current.start));
        if file.arrived <= current.due {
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
                transfer: self.account.is_none().then(|| context.transfer.clone()),
                account: self.account.clone(),
                arrived_at,
                deadline: self.spec.name.clone(),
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
            context.state.store(&state_key(&self.spec), value).await?;
            self.stored = Some(self.state.clone());
        }
        Ok(())
    }

    fn status(&self) -> DeadlineStatus {
        DeadlineStatus {
            name: self.spec.name.clone(),
            due: self.state.current.due,
            expected: self.spec.min_files,
            arrived: self.state.current.files.len() as u32,
            missed: self.state.missed.as_ref().map(|missed| missed.due),
        }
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
