//! Runs a transfer on the node that holds its lease.
//!
//! Scans and arrivals fill a queue in memory. Each file in flight is a task that follows the delivery protocol, and the
//! tasks share their commits. Only files that are in flight, failed or remembered have a replicated record, so a successor
//! finishes those and finds the others by a scan.

mod as2;
mod attempt;
mod batch;
mod config;
mod control;
mod ledger;
mod output;
mod queue;
mod task;
#[cfg(test)]
mod tests;
mod tracking;

use std::collections::{HashMap, HashSet, VecDeque};
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use argosy_api::transfers::{FileState, RunSummary};
use argosy_events::Event;
use argosy_events::tracking::Tracker;
use argosy_model::catalog::{StoragePath, Transfer, TransferRetry, View, ViewSource};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_storage::names::random_bits;
use argosy_util::backoff;
use argosy_vfs::{Endpoint, Vfs};

use futures_util::future::join_all;
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::Instrument;

use self::batch::OpenBatch;
use self::config::Config;
pub use self::ledger::StateStore;
use self::ledger::{FileKey, Ledger};
use self::queue::{Dependency, MAX_QUEUED, Outage, Queue, Work};
use crate::endpoint::{Destination, EndpointContext, Handle};
use crate::schedule::{JobState, RunCause, StateError, Timetable};
use crate::select::{Arrival, Notes, SourceFile, UsedMarkers};
use crate::steps::Pipeline;

/// The range of the delay between requests to something that is unavailable. `retry` can shorten both.
const MIN_OUTAGE_DELAY: Duration = Duration::from_secs(1);
const MAX_OUTAGE_DELAY: Duration = Duration::from_secs(60);
/// The age from which an arrival no longer proves that the file is complete.
const MAX_ARRIVAL_AGE: Duration = Duration::from_secs(30);
/// Number of arrivals that are looked up at once.
const ARRIVAL_BATCH: usize = 16;
/// Interval at which a transfer that selects files by date looks at the clock.
const DATE_INTERVAL: Duration = Duration::from_secs(1);
/// How long it continues with the files of the previous date.
const MAX_DATE_OVERLAP: Duration = Duration::from_secs(600);
/// The key of the secret that authenticates the names of files that are set aside.
const SECRET_KEY: &str = "secret";
/// Starts the key of each used marker, and of the last sequence number of each destination folder.
const MARKER_PREFIX: &str = "marker/";
const SEQUENCE_PREFIX: &str = "sequence/";

/// What the transfers of a node share.
pub struct TransferNode {
    /// The ID of the cluster.
    pub cluster: String,
    /// Returns the current configuration.
    pub views: ViewSource,
    /// Changes with the configuration.
    pub revisions: watch::Receiver<u64>,
    /// Gives access to the storages.
    pub vfs: Vfs,
    /// The cluster clock.
    pub clock: Clock,
    /// Runs the steps.
    pub pipeline: Pipeline,
    /// A folder on the node's disk for copies of files in flight.
    pub spool_dir: PathBuf,
    /// Holds a folder per transfer for the only copies of files that could not be stored elsewhere.
    pub undelivered_dir: PathBuf,
    /// Records an event.
    pub record: Arc<dyn Fn(Event) + Send + Sync>,
    /// Knows the tracking IDs and the senders of files.
    pub tracker: Arc<dyn Tracker>,
    /// Sends AS2 messages.
    pub as2: Option<Arc<argosy_as2::As2>>,
}

/// What a run has done so far.
#[derive(Clone, Copy, Default)]
struct Totals {
    files: u64,
    bytes: u64,
    failed: u64,
}

#[derive(Default)]
struct State {
    /// Set once the records have been loaded.
    config: Option<Arc<Config>>,
    queue: Queue,
    arrivals: VecDeque<(Instant, VirtualPath)>,
    wants_run: bool,
    wants_scan: bool,
    /// Whether a file has left since the last look, so that a scan may find its marker spent.
    has_freed_marker: bool,
    is_scanning: bool,
    /// Whether the last scan found no source folder, and no file has arrived since.
    is_source_missing: bool,
    /// The files that the last scan found not to be ready, and those that it ignored.
    waiting: Notes,
    ignored: Notes,
    batch: Option<OpenBatch>,
    /// The delivered files of that batch, and of earlier ones that have ended incomplete.
    delivered_members: HashSet<VirtualPath>,
    totals: Totals,
    next_run: Option<UnixMillis>,
    /// When the manual or scheduled run in progress started, and the totals before it.
    current_run: Option<(UnixMillis, Totals)>,
    last_run: Option<RunSummary>,
}

/// One transfer under one fencing token.
pub struct TransferRun {
    node: Arc<TransferNode>,
    name: Name,
    ledger: Arc<Ledger>,
    endpoints: Arc<EndpointContext>,
    used_markers: UsedMarkers,
    /// The last number by [`Route::sequence_key`](config::Route::sequence_key). Locked until a change is queued.
    sequences: tokio::sync::Mutex<HashMap<String, u64>>,
    /// Whether a lookup was found to give a file another time than the listing does.
    lookups_differ: AtomicBool,
    state: Mutex<State>,
    wake_dispatcher: Notify,
    wake_scanner: Notify,
    wake_arrivals: Notify,
}

impl TransferRun {
    /// Returns the run of the transfer `name` under the fencing token `token`, and the future that does its work.
    ///
    /// The future ends when the transfer is deleted or a commit fails. It can be dropped at any time. In each case, only
    /// a run with a new token may continue.
    pub fn new(
        node: Arc<TransferNode>,
        name: Name,
        token: u64,
        store: Box<dyn StateStore>,
    ) -> (Arc<Self>, impl Future<Output = Result<(), StateError>> + Send + 'static) {
        let (ledger, writes) = Ledger::new(store);
        let scope = format!("{}/{name}", node.cluster);
        let run = Arc::new(Self {
            endpoints: Arc::new(EndpointContext::new(
                &scope,
                token,
                node.spool_dir.clone(),
                node.undelivered_dir.join(name.as_str()),
            )),
            node,
            name,
            ledger: Arc::new(ledger),
            used_markers: UsedMarkers::default(),
            sequences: tokio::sync::Mutex::default(),
            lookups_differ: AtomicBool::new(false),
            state: Mutex::default(),
            wake_dispatcher: Notify::new(),
            wake_scanner: Notify::new(),
            wake_arrivals: Notify::new(),
        });
        let this = run.clone();
        let work = async move {
            tokio::select! {
                biased;
                result = this.ledger.commit_groups(writes) => result,
                result = Box::pin(this.follow_configuration()) => result,
            }
        };
        (run, work)
    }

    /// Announces complete files that have arrived on the source storage.
    pub fn announce(&self, paths: Vec<VirtualPath>) {
        let arrivals = &mut self.state.lock().arrivals;
        let now = Instant::now();
        arrivals.extend(paths.into_iter().map(|path| (now, path)));
        arrivals.drain(..arrivals.len().saturating_sub(MAX_QUEUED));
        self.wake_arrivals.notify_one();
    }

    async fn follow_configuration(self: &Arc<Self>) -> Result<(), StateError> {
        self.load_state().await?;
        let mut needed = Some(self.load_records().await?);
        // Files in flight outlive an edit.
        let mut tasks = JoinSet::new();
        while let Some(config) = Config::load(self).await?.map(Arc::new) {
            self.load_batch().await?;
            self.adopt(&config);
            tokio::select! {
                biased;
                () = self.wait_for_edit(&config) => config.slots.close(),
                () = self.wait_for_new_date(&config) => {}
                result = self.dispatch(&config, &mut tasks) => match result? {},
                result = self.follow_timetable(&config) => match result? {},
                never = self.select_arrivals(&config) => match never {},
                never = self.remove_orphans(&config, &mut needed) => match never {},
            }
        }
        Ok(())
    }

    /// Reads what earlier runs have stored besides the records of files.
    async fn load_state(&self) -> Result<(), StateError> {
        let secret = match self.ledger.load(SECRET_KEY).await? {
            Some(secret) => secret,
            None => {
                let secret = json!([random_bits()?, random_bits()?, random_bits()?, random_bits()?]);
                self.ledger.store(SECRET_KEY, secret.clone()).await.map(|()| secret)?
            }
        };
        self.endpoints.set_secret(secret.to_string().as_bytes());
        for (id, used_at) in self.ledger.read_all(MARKER_PREFIX).await? {
            self.used_markers.lock().insert(id.parse()?, used_at);
        }
        let sequences = self.ledger.read_all(SEQUENCE_PREFIX).await?;
        self.sequences.lock().await.extend(sequences);
        Ok(())
    }

    /// Queues the commit of what is known about the marker `id`.
    async fn save_marker(&self, id: u64) {
        let state = self.used_markers.lock().get(&id).map(|state| json!(state));
        self.ledger.enqueue(format!("{MARKER_PREFIX}{id}"), state).await;
    }

    /// Takes `count` numbers from the sequence `key`, and returns the first. A record that has it is committed later.
    async fn take_sequence(&self, key: &str, count: u32) -> u64 {
        let mut sequences = self.sequences.lock().await;
        let last = sequences.entry(key.to_owned()).or_default();
        *last += u64::from(count);
        self.ledger
            .enqueue(format!("{SEQUENCE_PREFIX}{key}"), Some(json!(*last)))
            .await;
        *last + 1 - u64::from(count)
    }

    /// Reads the records of earlier runs, and returns the temporary objects that they refer to.
    async fn load_records(&self) -> Result<Vec<Handle>, StateError> {
        let mut handles = Vec::new();
        let mut after = None;
        loop {
            let rows = self.ledger.files_after(after).await?;
            if rows.is_empty() {
                return Ok(handles);
            }
            let queue = &mut self.state.lock().queue;
            for row in rows {
                let key = *after.insert(row.key());
                queue.set_record(key, Some(&row));
                queue.finish(key, Duration::ZERO);
                let steps = row
                    .record
                    .destinations
                    .into_values()
                    .filter_map(|progress| progress.step);
                handles.extend(steps.map(|step| step.handle().clone()));
            }
        }
    }

    fn adopt(&self, config: &Arc<Config>) {
        self.endpoints.set_bandwidth(config.spec.bandwidth.map(|rate| rate.0));
        self.endpoints.forget_storages();
        let mut state = self.state.lock();
        let previous = state.config.replace(config.clone());
        state.is_scanning = false;
        state.is_source_missing = false;
        state.queue.outages.retain(|dependency, _| match dependency {
            Dependency::Destination(key) => config.routes.iter().any(|route| route.key == *key),
            Dependency::Steps => !config.spec.steps.is_empty(),
            Dependency::Scan | Dependency::Source => true,
        });
        let arrivals = state.queue.reconfigure();
        if previous.is_some_and(|previous| previous.source_storage() != config.source_storage()) {
            return state.arrivals.clear();
        }
        drop(state);
        self.announce(arrivals);
    }

    async fn wait_for_edit(&self, config: &Config) {
        let mut revisions = self.node.revisions.clone();
        while config::revisions(&(self.node.views)(), &self.name) == config.revisions {
            if revisions.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Waits until the dates that select files have changed, and the files of the previous ones have been started.
    async fn wait_for_new_date(&self, config: &Config) {
        if config.dated.is_none() {
            return std::future::pending().await;
        }
        while !config.is_outdated(self.node.clock.now()) {
            tokio::time::sleep(DATE_INTERVAL).await;
        }
        let is_busy = || {
            let state = self.state.lock();
            !config.spec.paused && (state.wants_scan || state.is_scanning || state.queue.queued() > 0)
        };
        let finish = async {
            // The second scan takes what the first has found unstable.
            let is_continuous = config.spec.trigger.is_continuous() && !config.spec.paused;
            for pause in [Duration::ZERO, config.spec.source.stable_for.0] {
                if is_continuous {
                    tokio::time::sleep(pause).await;
                    self.request_scan();
                    tokio::time::sleep(DATE_INTERVAL).await;
                }
                while is_busy() {
                    tokio::time::sleep(DATE_INTERVAL).await;
                }
            }
        };
        let _ = tokio::time::timeout(MAX_DATE_OVERLAP, finish).await;
    }

    /// Starts a task for each file whose turn has come.
    async fn dispatch(
        self: &Arc<Self>,
        config: &Arc<Config>,
        tasks: &mut JoinSet<Result<(), StateError>>,
    ) -> Result<Infallible, StateError> {
        loop {
            let now = Instant::now();
            let (timer, is_idle) = {
                let queue = &mut self.state.lock().queue;
                while let Some((key, work)) = queue.start_next(config) {
                    tasks.spawn(task::run(self.clone(), config.clone(), key, work).in_current_span());
                }
                (queue.next_timer(now), queue.working() == 0)
            };
            if is_idle {
                self.wake_scanner.notify_one();
            }
            tokio::select! {
                Some(result) = tasks.join_next() => result??,
                () = self.wake_dispatcher.notified() => {}
                () = tokio::time::sleep_until(timer.unwrap_or(now)), if timer.is_some() => {}
            }
        }
    }

    async fn select_arrivals(&self, config: &Config) -> Infallible {
        let trigger = &config.spec.trigger;
        if config.spec.paused || !trigger.is_continuous() {
            return std::future::pending().await;
        }
        loop {
            let paths: Vec<_> = {
                let arrivals = &mut self.state.lock().arrivals;
                let all = std::iter::from_fn(|| arrivals.pop_front());
                all.filter(|(at, _)| at.elapsed() < MAX_ARRIVAL_AGE)
                    .take(ARRIVAL_BATCH)
                    .collect()
            };
            if paths.is_empty() {
                self.wake_arrivals.notified().await;
            }
            let lookups: Vec<_> = paths.iter().map(|(_, path)| config.selector.arrived(path)).collect();
            for arrival in join_all(lookups).await {
                match arrival {
                    Arrival::Ready(file) => {
                        self.state.lock().is_source_missing = false;
                        self.push(FileKey::new(config.source_storage(), &file.path), Work::Deliver(file));
                    }
                    Arrival::NeedsScan => self.request_scan(),
                    Arrival::Ignored => {}
                }
            }
        }
    }

    async fn follow_timetable(&self, config: &Config) -> Result<Infallible, StateError> {
        let mut timetable = Timetable::load(&config.spec, config.schedule.clone()).await?;
        self.state.lock().next_run = timetable.next_run();
        if config.spec.paused {
            return std::future::pending().await;
        }
        loop {
            if std::mem::take(&mut self.state.lock().wants_run) {
                self.begin_run();
                timetable.request_run().await?;
            }
            let may_scan = config.spec.trigger.is_continuous() || timetable.current_run().is_some();
            if self.advance_batch(config).await? && may_scan || std::mem::take(&mut self.state.lock().wants_scan) {
                timetable.request_scan();
            }
            let is_idle = {
                let state = &mut *self.state.lock();
                if std::mem::take(&mut state.has_freed_marker) {
                    timetable.request_follow_up();
                }
                let queue = &state.queue;
                // A run lasts until its files have no attempts left, but they do not delay the scan for further files.
                let awaits_retries =
                    timetable.current_run().is_some() && queue.overflow == 0 && !queue.retries.is_empty();
                queue.active.is_empty() && queue.queued() == 0 && !awaits_retries
            };
            if is_idle && let Some(cause) = timetable.idle().await? {
                self.end_run(cause);
            }
            self.state.lock().next_run = timetable.next_run();
            tokio::select! {
                result = timetable.due() => result?,
                () = self.wake_scanner.notified() => continue,
            }
            if timetable.current_run().is_some() && self.state.lock().current_run.is_none() {
                self.begin_run();
            }
            // The next configuration continues the run.
            if !config.spec.trigger.is_continuous() && config.is_outdated(self.node.clock.now()) {
                return std::future::pending().await;
            }
            self.scan(config, &mut timetable).await?;
        }
    }

    async fn scan(&self, config: &Config, timetable: &mut Timetable) -> Result<(), StateError> {
        let storage = config.source_storage();
        {
            let mut state = self.state.lock();
            state.is_scanning = true;
            state.next_run = timetable.next_run();
            state.queue.begin_scan();
        }
        let skipped = Mutex::new(Notes::default());
        let is_known = |file: &SourceFile| {
            let key = FileKey::new(storage, &file.path);
            let queue = &mut self.state.lock().queue;
            let is_known = queue.see(key, file);
            if is_known && queue.state(key) == Some(FileState::Skipped) {
                skipped.lock().add(&file.path, "was skipped by an administrator");
            }
            is_known
        };
        let mut result = config.selector.scan(&is_known).await;
        if let Ok(scan) = &mut result {
            scan.ignored.extend(skipped.into_inner());
            self.collect_batch(config, scan).await?;
        }
        timetable.scanned(result.as_ref());
        match result
            .as_ref()
            .map_or_else(|error| Some(error.to_string()), |scan| scan.problem.clone())
        {
            Some(problem) => self.note_outage(config, Dependency::Scan, storage, &problem),
            None => self.note_available(&Dependency::Scan),
        }
        if let Ok(scan) = &mut result {
            for claim in &scan.claims {
                let Some((path, id)) = self.endpoints.parse_aside(claim) else {
                    scan.ignored.add(claim, "was not set aside by this transfer");
                    continue;
                };
                let key = FileKey::new(storage, &path);
                let queue = &mut self.state.lock().queue;
                if !queue.has_record(key) && !queue.active.contains_key(&key) {
                    scan.waiting.add(claim, "gets its name back once that is free");
                }
                // Each sweep would postpone the file's next attempt.
                if !queue.retries.contains_key(&key) {
                    queue.push(key, Work::Sweep(path, id));
                }
            }
            {
                let mut state = self.state.lock();
                state.queue.end_scan(scan);
                state.is_source_missing = scan.is_source_missing;
                state.waiting = std::mem::take(&mut scan.waiting);
                state.ignored = std::mem::take(&mut scan.ignored);
            }
            self.wake_dispatcher.notify_one();
            let gone = config.selector.remove_spent_markers(scan).await;
            for id in scan.changed_markers.iter().chain(&gone) {
                self.save_marker(*id).await;
            }
        }
        self.state.lock().is_scanning = false;
        Ok(())
    }

    /// Starts the summary of a run. A request that joins a run in progress only moves its start.
    fn begin_run(&self) {
        let mut state = self.state.lock();
        let before = state.current_run.map_or(state.totals, |(_, before)| before);
        state.current_run = Some((self.node.clock.now(), before));
    }

    fn end_run(&self, cause: RunCause) {
        let mut state = self.state.lock();
        let finished_at = self.node.clock.now();
        let totals = state.totals;
        let (started_at, before) = state.current_run.take().unwrap_or((finished_at, totals));
        let files = totals.files - before.files;
        let bytes = totals.bytes - before.bytes;
        let failed = totals.failed - before.failed;
        state.last_run = Some(RunSummary {
            started_at,
            finished_at,
            files,
            bytes,
            failed,
        });
        drop(state);
        let transfer = self.name.clone();
        let trigger = cause.as_str();
        (self.node.record)(Event::TransferRunFinished {
            transfer,
            trigger,
            files,
            bytes,
            failed,
        });
    }

    /// Removes the temporary objects of earlier runs that no record refers to. A failure leaves them to the next run.
    async fn remove_orphans(&self, config: &Config, needed: &mut Option<Vec<Handle>>) -> Infallible {
        if let Some(handles) = needed.as_ref()
            && !config.spec.paused
        {
            for spec in config
                .spec
                .destinations
                .iter()
                .chain(&config.spec.archive_destination())
                .chain(&config.spec.error_destination())
            {
                let Some(endpoint) = spec.storage.as_deref().and_then(|name| config.endpoints.get(name)) else {
                    continue;
                };
                if let Err(error) = Destination::new(&self.endpoints, endpoint, spec)
                    .remove_orphans(handles)
                    .await
                {
                    tracing::debug!(%error, "failed to remove the temporary files of earlier runs");
                }
            }
            *needed = None;
        }
        std::future::pending().await
    }

    /// Starts or prolongs the back-off of `dependency`. The failures of files that were in flight together count once.
    fn note_outage(&self, config: &Config, dependency: Dependency, storage: &Name, reason: &str) {
        let now = Instant::now();
        let reason = reason.to_owned();
        let outages = &mut self.state.lock().queue.outages;
        if outages.is_empty() {
            tracing::warn!(%storage, reason, "transfer is blocked; will retry");
            let transfer = self.name.clone();
            let storage = storage.clone();
            let reason = reason.clone();
            (self.node.record)(Event::TransferBlocked {
                transfer,
                storage,
                reason,
            });
        }
        if outages.get(&dependency).is_none_or(|outage| outage.until <= now) {
            let failures = outages.get(&dependency).map_or(0, |outage| outage.failures) + 1;
            let until = now + outage_delay(&config.spec.retry, failures);
            outages.insert(
                dependency,
                Outage {
                    reason,
                    failures,
                    until,
                },
            );
        }
    }

    fn note_available(&self, dependency: &Dependency) {
        let outages = &mut self.state.lock().queue.outages;
        if outages.remove(dependency).is_some() {
            self.wake_dispatcher.notify_one();
            if outages.is_empty() {
                tracing::info!("transfer works again");
                let transfer = self.name.clone();
                (self.node.record)(Event::TransferRecovered { transfer });
            }
        }
    }

    /// Records the failure of a file that has no record.
    fn record_loss(&self, storage: &Name, path: VirtualPath, size: u64, reason: String) {
        tracing::warn!(%path, reason, "failed to transfer a file");
        self.state.lock().totals.failed += 1;
        let file = self.describe(StoragePath::new(storage, &path), size, None);
        (self.node.record)(Event::TransferFailed {
            file,
            attempts: 0,
            reason,
        });
    }

    fn push(&self, key: FileKey, work: Work) {
        self.state.lock().queue.push(key, work);
        self.wake_dispatcher.notify_one();
    }

    fn request_scan(&self) {
        self.state.lock().wants_scan = true;
        self.wake_scanner.notify_one();
    }

    fn endpoint(&self, view: &View, storage: &Name) -> Option<Endpoint> {
        let storage = view.storages.get(storage)?;
        Some(self.node.vfs.endpoint(Transfer::job_id(&self.name).as_str(), storage))
    }
}

fn outage_delay(retry: &TransferRetry, failures: u32) -> Duration {
    backoff::jittered(
        retry.delay.0.min(MIN_OUTAGE_DELAY),
        retry.max_delay().min(MAX_OUTAGE_DELAY),
        failures,
    )
}
