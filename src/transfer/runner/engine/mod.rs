//! Runs a transfer on the node that holds its lease.
//!
//! Scans and arrivals fill a queue in memory. Each file in flight is a task that follows the delivery protocol, and the
//! tasks share their commits. Only files that are in flight, failed or remembered have a replicated record, so a successor
//! finishes those and finds the others by a scan.
//!
//! | Module | Owns |
//! |---|---|
//! | `triggers`, `scans` | When to look for files |
//! | `queue` | Which file is next, and what waits for an outage |
//! | `outages` | When an outage begins and ends, also across a failover |
//! | `batch` | Which files go together |
//! | `task`, `attempt` | One file. `attempt::source` says when it is deleted. |
//! | `renames` | Which destinations have a file under an earlier name |
//! | `partners` | Which files wait because they came from a disabled partner |
//! | `release` | Who may release a held file. `attempt::release` holds it, and `attempt::repeats` finds a repeat. |
//! | `growth` | What becomes of a file that its program has gone on writing |
//! | `config` | The settings with which an attempt has started |
//! | `control`, `bulk`, `tracking` | Administrators' requests, also for many files; tracking IDs and resends |
//! | `ledger`, `migration` | What is replicated, and its earlier forms |
//! | `status` | What is only reported |
//! | `trouble`, `stranded` | What alerts are made from; the files that no transfer takes |

mod attempt;
mod batch;
mod bulk;
mod config;
mod control;
mod growth;
mod late_receipts;
mod ledger;
mod migration;
mod outages;
mod partners;
mod queue;
mod release;
mod relocation;
mod renames;
mod scans;
mod status;
mod stranded;
mod task;
#[cfg(test)]
mod tests;
mod tracking;
mod triggers;
mod trouble;

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use argosy_delivery::Fault;
use argosy_events::Event;
use argosy_events::tracking::{Tracker, Tracking};
use argosy_model::catalog::tables::delivered::{DeliveredChange, DeliveredKey};
use argosy_model::catalog::{StoragePath, Transfer, View, ViewSource};
use argosy_model::clock::Clock;
use argosy_model::ids::Name;
use argosy_storage::names::random_bits;
use argosy_vfs::{Endpoint, FileArrival, Vfs};
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::Instrument;

use self::batch::Batches;
use self::config::{Config, Route};
use self::growth::TakenFiles;
pub use self::ledger::StateStore;
use self::ledger::{FileKey, FileRow, Ledger};
use self::queue::{Dependency, Queue};
use self::status::Status;
use self::stranded::Stranded;
use self::triggers::{Request, Requests};
use self::trouble::Troubles;
use crate::endpoint::{Destination, EndpointContext, Handle, PartnerCheck};
use crate::schedule::{JobState, StateError};
use crate::select::{Arrivals, SourceWatcher, UsedMarkers};
use crate::steps::Pipeline;
use crate::wakeups::{Topic, Wakeups};

/// Number of arrivals that are looked up at once.
const ARRIVAL_BATCH: usize = 16;
/// Interval at which a transfer checks whether the files of the previous date have been started.
const DATE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which a transfer checks whether its tenant is within its budget in the audit log again.
const BUDGET_INTERVAL: Duration = Duration::from_secs(1);
/// How long it continues with the files of the previous date.
const MAX_DATE_OVERLAP: Duration = Duration::from_secs(600);
/// The key of the secret that authenticates the names of files that are set aside.
const SECRET_KEY: &str = "secret";
/// Starts the key of each used marker, and of the last sequence number of each destination folder.
const MARKER_PREFIX: &str = "marker/";
const SEQUENCE_PREFIX: &str = "sequence/";

/// What the transfers of a node share.
#[derive(Clone)]
pub struct TransferNode {
    /// The ID of the cluster.
    pub cluster: String,
    /// Returns the current configuration.
    pub views: ViewSource,
    /// Changes with every entry of the log, so only work in progress may wait for it.
    pub revisions: watch::Receiver<u64>,
    /// Wakes idle runs.
    pub wakeups: Arc<Wakeups>,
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
    /// Has the budgets of tenants.
    pub journal: argosy_events::Journal,
    /// Knows the tracking IDs and the senders of files.
    pub tracker: Arc<dyn Tracker>,
    /// Tells when a quiet source has changed.
    pub watcher: Arc<SourceWatcher>,
    /// Sends AS2 messages.
    pub as2: Option<Arc<argosy_as2::As2>>,
    /// Sends mail, and creates its links.
    pub mailer: Option<argosy_node::NodeHandle>,
}

/// One transfer under one fencing token.
pub struct TransferRun {
    node: Arc<TransferNode>,
    name: Name,
    ledger: Arc<Ledger>,
    endpoints: Arc<EndpointContext>,
    partners: PartnerCheck,
    used_markers: UsedMarkers,
    /// The last number by [`Route::sequence_key`]. Locked until a change is queued.
    sequences: tokio::sync::Mutex<HashMap<String, u64>>,
    /// Whether a lookup was found to give a file another time than the listing does.
    lookups_differ: AtomicBool,
    /// Set once the records have been loaded.
    config: Mutex<Option<Arc<Config>>>,
    arrivals: Arc<Arrivals>,
    requests: Requests,
    queue: Queue,
    batches: Batches,
    status: Status,
    troubles: Troubles,
    stranded: Stranded,
    /// The contents that are being delivered, and that their routes do not remember yet.
    contents_in_flight: Mutex<HashSet<DeliveredKey>>,
    taken: TakenFiles,
    /// Signals that a file has been started.
    has_work: Notify,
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
            partners: PartnerCheck {
                transfer: name.clone(),
                views: node.views.clone(),
                revisions: node.revisions.clone(),
                clock: node.clock.clone(),
                wakeups: node.wakeups.clone(),
                awaited: Mutex::default(),
                has_awaited: Notify::new(),
            },
            node,
            name,
            ledger: Arc::new(ledger),
            used_markers: UsedMarkers::default(),
            sequences: tokio::sync::Mutex::default(),
            lookups_differ: AtomicBool::new(false),
            config: Mutex::default(),
            arrivals: Arc::default(),
            requests: Requests::default(),
            queue: Queue::default(),
            batches: Batches::default(),
            status: Status::default(),
            troubles: Troubles::default(),
            stranded: Stranded::default(),
            contents_in_flight: Mutex::default(),
            taken: TakenFiles::default(),
            has_work: Notify::new(),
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

    /// Returns the name of the transfer.
    pub fn name(&self) -> &Name {
        &self.name
    }

    /// Announces complete files that have arrived on the source storage, or the progress of their senders.
    pub fn announce(&self, arrivals: Vec<FileArrival>) {
        self.review_troubles(&arrivals);
        self.arrivals.add(arrivals, self.node.clock.now());
    }

    async fn follow_configuration(self: &Arc<Self>) -> Result<(), StateError> {
        // A failure to remove expired downloads is ignored, because most transfers have no folder for them.
        let _ = self.endpoints.remove_expired_downloads().await;
        self.load_state().await?;
        let mut needed = Some(self.load_records().await?);
        let mut outages = self.load_outages().await?;
        // The tasks are kept outside the loop, because files in flight outlive an edit of the configuration.
        let mut tasks = JoinSet::new();
        let mut growth = growth::GrowthWatches::new();
        while let Some(config) = Config::load(self).await?.map(Arc::new) {
            self.load_batch().await?;
            self.adopt(&config);
            tokio::select! {
                biased;
                () = self.wait_for_edit(&config) => config.slots.close(),
                () = self.wait_for_new_date(&config) => {}
                () = self.node.wakeups.sleep_until(config.pause_end) => {}
                result = self.dispatch(&config, &mut tasks) => match result? {},
                result = self.follow_timetable(&config) => match result? {},
                result = self.follow_late_receipts(&config) => match result? {},
                never = self.resume_for_partners(&config) => match never {},
                never = self.select_arrivals(&config) => match never {},
                never = self.remove_orphans(&config, &mut needed) => match never {},
                never = self.replicate_outages(&mut outages) => match never {},
                never = self.watch_stranded(&config) => match never {},
                never = self.watch_growth(&config, &mut growth) => match never {},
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
            for row in rows {
                let key = *after.insert(row.key());
                self.queue.set_record(key, Some(&row));
                self.troubles.set_record(key, Some(&row));
                self.queue.finish(key, Duration::ZERO);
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
        self.status.set_scanning(false);
        self.status.set_source_missing(false);
        let arrivals = self.queue.reconfigure(config);
        // End the outages of dependencies whose partner is disabled, because no request would find out that such an
        // outage has ended.
        self.queue
            .end_outages(|dependency| self.check_partners(config, dependency).is_err(), || {});
        let previous = self.config.lock().replace(config.clone());
        if previous
            .as_ref()
            .is_some_and(|previous| previous.revisions != config.revisions)
        {
            self.endpoints.forget_storages();
        }

        self.resume_held_files(config);
        self.resume_held_groups(config);
        self.arrivals.configure(&config.spec.source, self.node.clock.now());
        if previous.is_none_or(|previous| previous.source_storage() == config.source_storage()) {
            self.announce(arrivals.into_iter().map(FileArrival::from).collect());
        }
    }

    async fn wait_for_edit(&self, config: &Config) {
        let unedited = self.node.wakeups.wait_while(|view| {
            let is_current = config::revisions(view, &self.name) == config.revisions;
            is_current.then(|| config::topics(view, &self.name))
        });
        unedited.await;
    }

    /// Waits until the dates that select files have changed, and the files of the previous ones have been started.
    async fn wait_for_new_date(&self, config: &Config) {
        if config.dated.is_none() {
            return std::future::pending().await;
        }

        let same_date = self.node.wakeups.wait_while(|_| {
            let is_current = !config.is_outdated(self.node.clock.now());
            is_current.then(|| vec![Topic::QuarterHour])
        });
        same_date.await;

        let is_busy = || {
            let is_scanning = self.requests.contains(Request::Scan) || self.status.scans().is_scanning;
            !config.spec.paused && (is_scanning || self.queue.load().queued > 0)
        };

        let finish = async {
            // Scan twice, because the second scan takes the files that the first has found unstable.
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
            let is_admitted = self.node.journal.admits_transfer(&self.name);
            while is_admitted && let Some((key, work)) = self.queue.start_next(config) {
                tasks.spawn(task::run(self.clone(), config.clone(), key, work).in_current_span());
                self.has_work.notify_one();
            }
            if self.queue.load().working == 0 {
                self.requests.wake();
            }
            tokio::select! {
                Some(result) = tasks.join_next() => result??,
                () = self.queue.wait(now), if is_admitted => {}
                () = tokio::time::sleep(BUDGET_INTERVAL), if !is_admitted => {}
            }
        }
    }

    /// Removes the temporary objects of earlier runs that no record refers to. A failure leaves them to the next run.
    ///
    /// It waits for the first file, so that a failover does not log in to the server of every idle partner. The file of
    /// such an object is usually still in the source.
    async fn remove_orphans(&self, config: &Config, needed: &mut Option<Vec<Handle>>) -> Infallible {
        if let Some(handles) = needed.as_ref()
            && !config.spec.paused
        {
            self.has_work.notified().await;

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

                if self.partners.check(spec).is_err() {
                    continue;
                }

                // The future is boxed, so that an idle run has no memory reserved for it.
                let removal = Box::pin(async {
                    let destination = Destination::new(&self.endpoints, endpoint, spec);
                    destination.remove_orphans(handles).await
                });
                if let Err(error) = removal.await {
                    tracing::debug!(%error, "failed to remove the temporary files of earlier runs");
                }
            }

            *needed = None;
        }

        std::future::pending().await
    }

    /// Fails if `dependency` is a destination to which nothing may be delivered, because a partner is disabled.
    fn check_partners(&self, config: &Config, dependency: &Dependency) -> Result<(), Fault> {
        let Dependency::Destination(key) = dependency else {
            return Ok(());
        };
        let route = config.routes.iter().find(|route| route.key == *key);
        route.map_or(Ok(()), |route| self.partners.check(&route.spec))
    }

    /// Records the failure of a file that has no record. The file gets an ID, by which it is listed and raises an alert.
    fn record_loss(&self, config: &Config, location: StoragePath, size: u64, reason: String) {
        tracing::warn!(path = %location.path, reason, "failed to transfer a file");
        self.status.count_failure();

        let now = self.node.clock.now();
        let tracking = Tracking::derive(now, format!("{location} {} {reason}", now.0).as_bytes());
        let mut file = self.describe(location, size, Some(&tracking));
        file.destinations = config.routes.iter().map(Route::label).collect();
        (self.node.record)(Event::TransferFailed {
            file,
            attempts: 0,
            reason,
        });
    }

    /// Commits or removes the record of a file.
    async fn save_file(&self, key: FileKey, row: Option<&FileRow>) -> Result<(), StateError> {
        self.save_file_with(key, row, Vec::new()).await
    }

    /// Like [`save_file`](Self::save_file), together with what the file's routes are to remember.
    async fn save_file_with(
        &self,
        key: FileKey,
        row: Option<&FileRow>,
        delivered: Vec<DeliveredChange>,
    ) -> Result<(), StateError> {
        self.ledger.save_file(key, row, delivered).await?;
        self.queue.set_record(key, row);
        self.troubles.set_record(key, row);
        Ok(())
    }

    fn request_scan(&self) {
        self.requests.add(Request::Scan);
    }

    fn endpoint(&self, view: &View, storage: &Name) -> Option<Endpoint> {
        let storage = view.storages.get(storage)?;
        Some(self.node.vfs.endpoint(Transfer::job_id(&self.name).as_str(), storage))
    }
}
