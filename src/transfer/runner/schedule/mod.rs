//! Decides when a transfer scans its source.
//!
//! A continuous transfer scans at an interval, except while its source is watched. Others scan only during a *run*,
//! which `cron` or an administrator starts and which ends when its files are done.
//! A run is recorded before it starts, so another node continues it.

#[cfg(test)]
pub(crate) mod tests;

use std::sync::Arc;

use argosy_events::Event;
use argosy_model::catalog::{Calendar, CronSchedule, Transfer, TransferTrigger};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_util::task::dyn_async;
use futures_util::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::select::{Scan, ScanError};
use crate::wakeups::Wakeups;

const STATE_KEY: &str = "schedule";
/// The range of the delay after a failed scan, in milliseconds.
const MIN_RETRY_DELAY: i64 = 1_000;
const MAX_RETRY_DELAY: i64 = 30_000;
/// The shortest time between two scans, in milliseconds.
const MIN_PAUSE: i64 = 50;

/// A failure to read or store replicated state. The job must end.
pub type StateError = Box<dyn std::error::Error + Send + Sync>;

/// The replicated state of a transfer's job. Changes are fenced by its lease.
#[dyn_async]
pub trait JobState: Send + Sync {
    /// Reads the value under `key`.
    async fn load(&self, key: &str) -> Result<Option<Value>, StateError>;

    /// Durably stores `value` under `key`.
    async fn store(&self, key: &str, value: Value) -> Result<(), StateError>;
}

/// What schedules and deadlines need from the node. Clones are cheap.
#[derive(Clone)]
pub struct ScheduleContext {
    /// The state of the job.
    pub state: Arc<dyn JobState>,
    /// Records an event.
    pub record: Arc<dyn Fn(Event) + Send + Sync>,
    /// The cluster clock.
    pub clock: Clock,
    /// Notices when that clock is set.
    pub wakeups: Arc<Wakeups>,
    /// The days without runs and deadlines.
    pub holidays: Calendar,
}

impl ScheduleContext {
    pub(crate) async fn load<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, StateError> {
        Ok(self.state.load(key).await?.map(serde_json::from_value).transpose()?)
    }

    /// Waits until the cluster clock reaches `time`, or forever.
    pub(crate) async fn sleep_until(&self, time: Option<UnixMillis>) {
        self.wakeups.sleep_until(time).await;
    }
}

/// What has started a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RunCause {
    /// The schedule.
    Cron,
    /// An administrator.
    Manual,
}

impl RunCause {
    /// Returns the name that events use.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Cron => "cron",
            Self::Manual => "manual",
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Saved {
    /// The expression and the time zone that `next` follows from. An edit of either misses no run.
    cron: Option<(String, String)>,
    next: Option<UnixMillis>,
    run: Option<RunCause>,
}

/// The times at which a transfer scans its source.
///
/// The caller repeats [`due`](Self::due), a scan and [`scanned`](Self::scanned), and calls [`idle`](Self::idle) whenever it
/// has no file left to work on.
pub struct Timetable {
    context: ScheduleContext,
    trigger: TransferTrigger,
    cron: Option<CronSchedule>,
    saved: Saved,
    /// The commit of `saved`. It is kept here so that `due` can be cancelled.
    commit: Option<BoxFuture<'static, Result<(), StateError>>>,
    /// When the scan in progress started.
    scan_started: Option<UnixMillis>,
    /// The next scan that is needed, which keeps a run from ending.
    requested: Option<UnixMillis>,
    /// The next scan of a continuous transfer.
    periodic: Option<UnixMillis>,
    /// Whether `periodic` is suspended.
    is_watched: bool,
    /// No scan starts before this.
    earliest: UnixMillis,
    retry_delay: i64,
    /// Whether the run has yet to wait for unstable files. It does so once, because a file can change forever.
    may_wait: bool,
    needs_follow_up: bool,
}

impl Timetable {
    /// Continues the schedule of `transfer` from its recorded state.
    pub async fn load(transfer: &Transfer, context: ScheduleContext) -> Result<Self, StateError> {
        let trigger = transfer.trigger.clone();
        let now = context.clock.now();

        let source = trigger.cron.clone().map(|cron| (cron, transfer.time_zone().to_owned()));
        let cron = source.as_ref().map(|(cron, zone)| CronSchedule::parse(cron, zone));
        let cron = cron.transpose().map_err(|error| format!("trigger.cron {error}"))?;
        let cron = cron.map(|cron| cron.except(&context.holidays));

        let saved: Saved = context.load(STATE_KEY).await?.unwrap_or_default();
        let mut timetable = Self {
            requested: saved.run.map(|_| now),
            // The files that the previous owner had started can leave markers behind.
            needs_follow_up: saved.run.is_some(),
            periodic: trigger.is_continuous().then_some(now),
            is_watched: false,
            context,
            trigger,
            cron,
            saved,
            commit: None,
            scan_started: None,
            earliest: now,
            retry_delay: 0,
            may_wait: true,
        };

        // The holidays may have been edited.
        let recorded = if timetable.saved.cron == source {
            timetable.saved.next
        } else {
            None
        };
        let start = recorded.map_or(now, |next| UnixMillis(next.0 - 1).min(now));
        let next = timetable.cron.as_ref().and_then(|cron| cron.after(start));

        if (&timetable.saved.cron, timetable.saved.next) != (&source, next) {
            timetable.saved.cron = source;
            timetable.saved.next = next;
            timetable.save().await?;
        }

        Ok(timetable)
    }

    /// Returns the next time of `cron`.
    pub fn next_run(&self) -> Option<UnixMillis> {
        self.saved.next
    }

    /// Returns what has started the run in progress.
    pub fn current_run(&self) -> Option<RunCause> {
        self.saved.run
    }

    /// Waits until a scan should start. Never returns while one is in progress. Cancel safe.
    pub async fn due(&mut self) -> Result<(), StateError> {
        loop {
            self.finish_commit().await?;

            let now = self.context.clock.now();
            // Missed times yield one run, and a time that falls into a run only adds a scan to that run.
            if self.saved.next.is_some_and(|due| due <= now) {
                self.saved.next = self.cron.as_ref().and_then(|cron| cron.after(now));
                self.start_run(RunCause::Cron);
                self.save().await?;
            }

            let periodic = if self.is_watched { None } else { self.periodic };
            let scan_at = self.requested.into_iter().chain(periodic).min();
            let scan_at = if self.scan_started.is_none() {
                scan_at.map(|time| time.max(self.earliest))
            } else {
                None
            };
            if scan_at.is_some_and(|time| time <= now) {
                self.scan_started = Some(now);
                self.requested = None;
                return Ok(());
            }

            self.context
                .sleep_until(scan_at.into_iter().chain(self.saved.next).min())
                .await;
        }
    }

    fn start_run(&mut self, cause: RunCause) {
        self.saved.run.get_or_insert(cause);
        self.requested = Some(self.context.clock.now());
        self.may_wait = true;
    }

    /// Starts a run now, even if the previous scan has just failed.
    pub async fn request_run(&mut self) -> Result<(), StateError> {
        self.finish_commit().await?;
        self.start_run(RunCause::Manual);
        self.earliest = self.context.clock.now();
        self.save().await
    }

    /// Requests a scan as soon as possible, without starting a run.
    pub fn request_scan(&mut self) {
        self.request_at(Some(self.context.clock.now()));
    }

    /// Suspends the scans at the interval while the source is known to be unchanged, or resumes them.
    pub fn set_watched(&mut self, is_watched: bool) {
        self.is_watched = is_watched;
    }

    /// Requests a scan once no file is queued or in flight.
    pub fn request_follow_up(&mut self) {
        self.needs_follow_up = true;
    }

    fn request_at(&mut self, time: Option<UnixMillis>) {
        self.requested = self.requested.into_iter().chain(time).min();
    }

    /// Reports the result of the scan that [`due`](Self::due) called for.
    pub fn scanned(&mut self, result: Result<&Scan, &ScanError>) {
        let now = self.context.clock.now();
        let after = |delay: i64| UnixMillis(now.0.saturating_add(delay));
        let duration = self.scan_started.take().map_or(0, |start| now.0 - start.0);
        let Ok(scan) = result else {
            self.retry_delay = (2 * self.retry_delay).clamp(MIN_RETRY_DELAY, MAX_RETRY_DELAY);
            self.earliest = after(self.retry_delay);
            return self.request_scan();
        };
        self.retry_delay = 0;
        self.earliest = after(duration.max(MIN_PAUSE));
        self.needs_follow_up |= scan.needs_follow_up;
        let may_wait = scan.stable_at.is_some() && std::mem::take(&mut self.may_wait);
        if may_wait && self.saved.run.is_some() {
            self.request_at(scan.stable_at);
        }
        if self.trigger.is_continuous() {
            // With a backlog, another scan would mostly find the same files.
            let pause = if scan.is_truncated { 20 * duration } else { 0 };
            let next = after(self.trigger.interval.signed_millis());
            self.periodic = Some(scan.recheck_at.unwrap_or(next).min(next).max(after(pause)));
        }
    }

    /// Reports that no file is queued or in flight. Returns the cause of the run that this ends, if any.
    pub async fn idle(&mut self) -> Result<Option<RunCause>, StateError> {
        if self.scan_started.is_none() && std::mem::take(&mut self.needs_follow_up) {
            self.earliest = self.earliest.min(UnixMillis(self.context.clock.now().0 + MIN_PAUSE));
            self.request_scan();
        }
        if self.scan_started.is_some() || self.requested.is_some() || self.saved.run.is_none() {
            return Ok(None);
        }
        self.finish_commit().await?;
        let cause = self.saved.run.take();
        self.save().await?;
        Ok(cause)
    }

    async fn save(&mut self) -> Result<(), StateError> {
        let state = self.context.state.clone();
        let value = serde_json::to_value(&self.saved)?;
        self.commit = Some(Box::pin(async move { state.store(STATE_KEY, value).await }));
        self.finish_commit().await
    }

    async fn finish_commit(&mut self) -> Result<(), StateError> {
        let Some(commit) = &mut self.commit else { return Ok(()) };
        let result = commit.await;
        self.commit = None;
        result
    }
}
