//! Runs each transfer as a job, and connects it to the admin API and to the other nodes.

mod arrivals;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use argosy_api::transfers::{TransferCommand, TransferError, TransferReply, TransferReport, TransferTrouble};
use argosy_audit::tracking::FileTracker;
use argosy_automation::actions::unsealer;
use argosy_automation::scan::Scanners;
use argosy_automation::script::ScriptPolicy;
use argosy_events::metrics::{Metrics, Samples};
use argosy_events::tracking::Tracker;
use argosy_events::{Event, Journal};
use argosy_model::catalog::OperationalOp;
use argosy_model::catalog::tables::delivered::DeliveredChange;
use argosy_model::catalog::{Kind, ObjectId, ObjectKey, Transfer, View};
use argosy_model::ids::Name;
use argosy_node::NodeHandle;
use argosy_node::jobs::{Job, JobError, Lease};
use argosy_node::peers::PeerRouter;
use argosy_vfs::Vfs;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

pub use self::arrivals::ArrivalForwarder;
use crate::engine::{StateStore, TransferNode, TransferRun};
use crate::schedule::StateError;
use crate::steps::{Pipeline, PipelineParts};
use crate::wakeups::Wakeups;

/// The folder in a node's data directory that has the only copies of files.
pub const UNDELIVERED_DIR: &str = "transfer-undelivered";

/// The transfers that run on this node.
#[derive(Clone, Default)]
pub struct Transfers(Arc<Mutex<BTreeMap<Name, Arc<TransferRun>>>>);

/// Lists a run for as long as its job lasts. Requests in progress can hold the run itself for longer.
struct Registration {
    transfers: Transfers,
    run: Arc<TransferRun>,
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut runs = self.transfers.0.lock();
        let name = self.run.name();
        if runs.get(name).is_some_and(|listed| Arc::ptr_eq(listed, &self.run)) {
            runs.remove(name);
        }
    }
}

impl Transfers {
    /// Receives the arrivals that other members forward.
    pub fn add_route(&self, router: &mut PeerRouter, tracker: &Arc<FileTracker>) {
        router.add(
            arrivals::ROUTE,
            &(self.clone(), tracker.clone()),
            |(transfers, tracker), _, (name, arrivals, movements)| async move {
                tracker.learn(movements);
                transfers
                    .get(&name)
                    .ok_or(TransferError::NotRunning)?
                    .announce(arrivals);
                Ok(())
            },
        );
    }

    /// Registers the metrics of the transfers.
    pub fn register_metrics(&self, metrics: &Metrics) {
        let transfers = self.clone();
        metrics.on_scrape("transfers", move |samples| {
            for (name, report) in transfers.reports(None) {
                report_metrics(samples, name.as_str(), &report);
            }
        });
    }

    fn get(&self, name: &Name) -> Option<Arc<TransferRun>> {
        self.0.lock().get(name).cloned()
    }

    fn runs(&self) -> Vec<Arc<TransferRun>> {
        self.0.lock().values().cloned().collect()
    }
}

fn report_metrics(samples: &mut Samples, transfer: &str, report: &TransferReport) {
    let states = [
        ("pending", report.pending),
        ("waiting", report.waiting),
        ("ignored", report.ignored),
        ("retrying", report.retrying),
        ("failed", report.failed),
        ("in-doubt", report.in_doubt),
        ("held", report.held),
    ];
    for (state, count) in states {
        samples.gauge(
            "argosy_transfer_files",
            "Files of a transfer that are pending, waiting, ignored, retrying, failed, in-doubt or held. Reported by \
             the node that runs it.",
            &[("transfer", transfer), ("state", state)],
            count as f64,
        );
    }

    samples.gauge(
        "argosy_transfer_blocked",
        "1 if a transfer cannot work, for example because a storage is unavailable.",
        &[("transfer", transfer)],
        report.error.is_some(),
    );

    samples.counter(
        "argosy_transfer_completed_files_total",
        "Source files that a transfer has completed since this node took it over.",
        &[("transfer", transfer)],
        report.completed as f64,
    );
    samples.counter(
        "argosy_transfer_completed_bytes_total",
        "Size of the source files that a transfer has completed since this node took it over.",
        &[("transfer", transfer)],
        report.completed_bytes as f64,
    );
}

impl Transfers {
    /// Reports on the transfers whose lease this node holds, including paused ones, or on those among `names`. Does not block.
    pub fn reports(&self, names: Option<&[Name]>) -> BTreeMap<Name, TransferReport> {
        let runs = match names {
            Some(names) => names.iter().filter_map(|name| self.get(name)).collect(),
            None => self.runs(),
        };
        runs.iter().map(|run| (run.name().clone(), run.report())).collect()
    }

    /// Returns what keeps files from moving, for each loaded run on this node that has any trouble or is in `watched`.
    ///
    /// A run without trouble is not woken, and costs no I/O.
    pub fn troubles(&self, watched: &BTreeSet<Name>) -> BoxFuture<'_, BTreeMap<Name, TransferTrouble>> {
        let runs = self.runs();
        let watched = watched.clone();

        Box::pin(async move {
            let mut troubles = BTreeMap::new();
            for run in runs {
                if let Some(trouble) = run.trouble().await
                    && (!trouble.outages.is_empty() || !trouble.files.is_empty() || watched.contains(run.name()))
                {
                    troubles.insert(run.name().clone(), trouble);
                }
            }
            troubles
        })
    }

    /// Carries out `command`.
    pub fn execute(
        &self,
        transfer: Name,
        command: TransferCommand,
    ) -> BoxFuture<'_, Result<TransferReply, TransferError>> {
        Box::pin(async move {
            self.get(&transfer)
                .ok_or(TransferError::NotRunning)?
                .execute(command)
                .await
        })
    }
}

/// The job of each transfer.
#[derive(Clone)]
pub struct TransferJob {
    transfers: Transfers,
    node: Arc<TransferNode>,
}

/// What transfers need from the node.
pub struct TransferDeps<'a> {
    /// Sends AS2 messages.
    pub as2: Arc<argosy_as2::As2>,
    /// This node.
    pub node: &'a NodeHandle,
    /// The node's data directory.
    pub data_dir: &'a Path,
    /// The storages.
    pub vfs: Vfs,
    /// The clients of the scanners.
    pub scanners: Arc<Scanners>,
    /// What scripts may do.
    pub scripts: ScriptPolicy,
    /// Knows the tracking IDs and the senders of files.
    pub tracker: Arc<FileTracker>,
    /// Wakes idle runs.
    pub wakeups: Arc<Wakeups>,
}

/// Returns the function that records the events of `transfer`.
fn recorder(
    journal: Journal,
    tracker: Arc<dyn Tracker>,
    transfer: Option<ObjectId>,
) -> Arc<dyn Fn(Event) + Send + Sync> {
    Arc::new(move |event: Event| {
        tracker.observe(&event);
        journal.record_for(transfer, event);
    })
}

impl TransferJob {
    /// Empties the spool folder, and returns the kind of job whose runs appear in `transfers`.
    pub fn new(transfers: Transfers, deps: TransferDeps<'_>) -> io::Result<Self> {
        let node = deps.node;
        let journal = deps.node.journal.clone();
        let record = recorder(journal.clone(), deps.tracker.clone(), None);

        let spool_dir = deps.data_dir.join("transfer-spool");
        let pipeline = Pipeline::new(PipelineParts {
            spool_dir: spool_dir.clone(),
            scanners: deps.scanners,
            scripts: deps.scripts,
            unsealer: unsealer(node.clone()),
            record: record.clone(),
        })?;

        let node = Arc::new(TransferNode {
            cluster: node.status().cluster,
            revisions: node.revisions(),
            wakeups: deps.wakeups,
            views: node.views(),
            vfs: deps.vfs,
            clock: node.clock.clone(),
            pipeline,
            spool_dir,
            undelivered_dir: deps.data_dir.join(UNDELIVERED_DIR),
            record,
            journal,
            tracker: deps.tracker,
            as2: Some(deps.as2),
            mailer: Some(node.clone()),
            watcher: Arc::default(),
        });
        Ok(Self { transfers, node })
    }
}

impl Job for TransferJob {
    fn kind(&self) -> &'static str {
        Transfer::JOB_KIND
    }

    fn instances(&self, view: &View) -> Vec<Name> {
        view.transfers.keys().cloned().collect()
    }

    fn objects(&self, name: &Name, _: &View) -> Vec<ObjectKey> {
        vec![ObjectKey::new(Kind::Transfer, name)]
    }

    fn run(&self, name: Name, lease: Lease) -> BoxFuture<'static, Result<(), JobError>> {
        // The run can outlast its transfer, and another transfer can take the name.
        let mut node = TransferNode::clone(&self.node);
        let id = (node.views)().id_of(&ObjectKey::new(Kind::Transfer, &name));
        node.record = recorder(node.journal.clone(), node.tracker.clone(), id);
        node.pipeline.set_recorder(node.record.clone());
        let (run, work) = TransferRun::new(Arc::new(node), name.clone(), lease.token(), Box::new(lease));

        self.transfers.0.lock().insert(name, run.clone());
        let registration = Registration {
            transfers: self.transfers.clone(),
            run,
        };

        Box::pin(async move {
            let _registration = registration;
            work.await
        })
    }
}

#[argosy_util::task::dyn_async]
impl StateStore for Lease {
    fn feature_level(&self) -> u32 {
        Lease::feature_level(self)
    }

    async fn list(&self, prefix: &str, from: &str, limit: usize) -> Result<Vec<(String, Vec<u8>)>, StateError> {
        Ok(Lease::list(self, prefix, from, limit).await?)
    }

    async fn store(
        &self,
        changes: Vec<(String, Option<String>)>,
        mut delivered: Vec<DeliveredChange>,
    ) -> Result<(), StateError> {
        // Members of 0.1.0 cannot apply these.
        if self.feature_level() < 2 {
            delivered.clear();
        }

        let operations = delivered.into_iter().map(Box::new).map(OperationalOp::Delivered);
        self.store_with(changes, operations.collect()).await?;
        Ok(())
    }
}
