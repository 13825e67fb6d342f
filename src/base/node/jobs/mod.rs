//! Jobs: background work that runs on one node at a time.
//!
//! The leader's [`scheduler`] assigns a lease for each job to a node, and that node's [`runner`] runs the job. Leases are
//! not renewed through the log, so an idle cluster writes nothing. Instead, the holder stops after [`LEASE_TTL`] without
//! contact with a leader, and the leader reassigns the lease of a node that has not responded for [`LEASE_EXPIRY`].
//!
//! A paused process can outlive both limits, so two runs of a job may briefly overlap. Only one of them has the current
//! fencing token, and the cluster rejects the changes of the other.
//!
//! A round of the scheduler or the runner looks only at the jobs that have changed, and leases change in batches. The
//! leases of one batch get the same token, so a token is unique only within its job.

pub(crate) mod batch;
mod configured;
mod lease;
mod obstacles;
pub mod runner;
mod runs;
pub mod scheduler;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use argosy_events::metrics::Samples;
use argosy_model::catalog::{ObjectKey, View};
use argosy_model::ids::Name;
use futures_util::future::BoxFuture;

pub use self::lease::{Lease, LeaseError, read_state};
pub use self::runs::Runs;
use crate::NodeHandle;

/// Time without contact with a leader after which a node stops its jobs.
const LEASE_TTL: Duration = Duration::from_secs(5);
/// Time without a response from a node after which the leader reassigns its leases.
const LEASE_EXPIRY: Duration = Duration::from_secs(7);
/// Interval at which the leader polls the nodes, and at which a node checks its contact with the leader.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for committing a change and applying it on this node.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a run of a job ended. The message is shown to administrators, so it must not contain a secret.
pub type JobError = Box<dyn std::error::Error + Send + Sync>;

/// A kind of job.
pub trait Job: Send + Sync + 'static {
    /// Returns the first part of the IDs of these jobs, such as `backup`.
    fn kind(&self) -> &'static str;

    /// Returns the names of the jobs that the configuration calls for.
    ///
    /// The state of a job is deleted when its name is no longer listed. To keep the state of a disabled job, list it and
    /// wait in [`run`](Self::run).
    ///
    /// It is called again only after a change to an object, a lease, a removal, a migration, which storages are being moved,
    /// the number of folders with a quota, or whether there are alerts. Any other input must be added to `ConfiguredJobs::update`.
    fn instances(&self, view: &View) -> Vec<Name>;

    /// Returns the objects that the job `name` works for. It runs on a node that can use the storages, scanners and
    /// scripts among them and among those that they refer to.
    fn objects(&self, _name: &Name, _view: &View) -> Vec<ObjectKey> {
        Vec::new()
    }

    /// Runs the job `name` indefinitely, following changes to its configuration.
    ///
    /// The future is dropped when the lease is lost. If it returns or panics, the job is started again after a back-off.
    fn run(&self, name: Name, lease: Lease) -> BoxFuture<'static, Result<(), JobError>>;
}

/// The kinds of job that this node knows, and its connection to the cluster.
#[derive(Clone)]
pub struct JobContext {
    /// This node.
    pub node: NodeHandle,
    /// The kinds of job.
    pub kinds: Vec<Arc<dyn Job>>,
}

/// Reports the state of the jobs. It is replicated, so every node reports the same values.
pub fn report_metrics(samples: &mut Samples, view: &View) {
    samples.gauge(
        "argosy_jobs_paused",
        "1 if jobs are paused, as they are after a restore or a recovery.",
        &[],
        view.operational.pause.is_some(),
    );
    for (job, lease) in view.operational.leases.iter() {
        samples.gauge(
            "argosy_job_failing",
            "1 if the job has reported an error and has not recovered.",
            &[("name", job.as_str())],
            lease.error.is_some(),
        );
    }
}
