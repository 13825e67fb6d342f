//! Runs the jobs whose leases this node holds.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use argosy_events::Event;
use argosy_model::catalog::JobId;
use argosy_model::ids::Name;
use argosy_util::backoff;
use futures_util::FutureExt;
use tokio::sync::Notify;
use tokio::task::{AbortHandle, JoinSet};
use tracing::Instrument;

use super::batch::Batcher;
use super::configured::ConfiguredJobs;
use super::{Job, JobContext, LEASE_TTL, Lease, POLL_INTERVAL};
use crate::NodeHandle;

/// Delay before a failed job is started again. It doubles with each consecutive failure.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Upper limit of the delay.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);
/// How long a run must last before the failures of earlier runs are forgotten.
const HEALTHY_AFTER: Duration = Duration::from_secs(60);
/// Maximum number of jobs that one log line names.
const MAX_LOGGED_JOBS: usize = 10;

/// The task that runs a job until it is aborted.
struct Task {
    handle: AbortHandle,
    lease_changed: Arc<Notify>,
}

/// Starts and stops jobs as their leases change. Dropping the future stops all of them.
pub async fn run(context: JobContext) {
    let node = &context.node;
    let batcher = Batcher::spawn(node.clone());
    let mut jobs = ConfiguredJobs::new(&context);
    let mut tasks = JoinSet::<()>::new();
    let mut running: BTreeMap<JobId, Task> = BTreeMap::new();
    let mut was_allowed = false;

    loop {
        let view = node.view();
        let mut changed = jobs.update(&view).jobs;

        // A node whose state has diverged, or whose cluster was replaced by a recovery, must not act on that state.
        let is_allowed = view.operational.pause.is_none()
            && node.leader_contact_age() < LEASE_TTL
            && node.status().health.not_ready.is_none();
        drop(view);

        let mut has_panicked = false;
        while let Some(result) = tasks.try_join_next() {
            has_panicked |= result.is_err_and(|error| error.is_panic());
        }
        if has_panicked {
            running.retain(|_, task| !task.handle.is_finished());
        }
        if has_panicked || is_allowed != was_allowed {
            changed.extend(jobs.ids().cloned());
        }
        was_allowed = is_allowed;

        let mut started = Vec::new();
        let mut stopped = Vec::new();
        for job in changed {
            let is_held = is_allowed && held_token(node, &job).is_some();
            let wanted = if is_held { jobs.get(&job) } else { None };

            match (running.get(&job), wanted) {
                (Some(task), Some(_)) => task.lease_changed.notify_one(),
                (Some(task), None) => {
                    task.handle.abort();
                    running.remove(&job);
                    stopped.push(job);
                }
                (None, Some((kind, name))) => {
                    let lease_changed = Arc::new(Notify::new());
                    let work = run_with_retries(
                        node.clone(),
                        batcher.clone(),
                        job.clone(),
                        kind.clone(),
                        name.clone(),
                        lease_changed.clone(),
                    );
                    let handle = tasks.spawn(work.instrument(tracing::info_span!("job", %job)));
                    running.insert(job.clone(), Task { handle, lease_changed });
                    started.push(job);
                }
                (None, None) => {}
            }
        }

        if !stopped.is_empty() {
            let first = first_names(&stopped);
            tracing::info!(count = stopped.len(), first, "jobs stopped on this node");
        }
        if !started.is_empty() {
            let first = first_names(&started);
            tracing::info!(count = started.len(), first, "jobs started on this node");
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn first_names(jobs: &[JobId]) -> String {
    let names: Vec<_> = jobs.iter().take(MAX_LOGGED_JOBS).map(JobId::as_str).collect();
    names.join(", ")
}

/// Returns the token of the job's lease if this node holds it.
fn held_token(node: &NodeHandle, job: &JobId) -> Option<u64> {
    let view = node.view();
    let lease = view.operational.leases.get(job)?;
    (lease.node == Some(node.id())).then_some(lease.token)
}

fn has_error(node: &NodeHandle, job: &JobId) -> bool {
    let view = node.view();
    let lease = view.operational.leases.get(job);
    lease.is_some_and(|lease| lease.error.is_some())
}

async fn run_with_retries(
    node: NodeHandle,
    batcher: Batcher,
    job: JobId,
    kind: Arc<dyn Job>,
    name: Name,
    lease_changed: Arc<Notify>,
) {
    let mut failures = 0_u32;
    let mut logged = None;

    loop {
        let Some(token) = held_token(&node, &job) else {
            lease_changed.notified().await;
            continue;
        };

        let lease = match Lease::acquire(&node, &batcher, &job, token).await {
            Ok(lease) => lease,
            Err(error) => {
                tracing::debug!(%error, "failed to acquire the lease; will retry");
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
        };

        let work = AssertUnwindSafe(kind.run(name.clone(), lease.clone())).catch_unwind();
        let clear_failures = async {
            if failures == 0 && !has_error(&node, &job) {
                return;
            }

            tokio::time::sleep(HEALTHY_AFTER).await;
            failures = 0;
            logged = None;
            while !lease.has_reported() && lease.report(None).await.is_err() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };

        // The lease can move to another node and back between two polls of `run`.
        let superseded = async {
            while held_token(&node, &job) == Some(lease.token()) {
                lease_changed.notified().await;
            }
        };

        let error = tokio::select! {
            result = work => match result {
                Ok(Ok(())) => None,
                Ok(Err(error)) => Some(error.to_string()),
                Err(_) => Some("the job panicked; see the log".to_owned()),
            },
            _ = async { tokio::join!(clear_failures, std::future::pending::<()>()) } => None,
            () = superseded => continue,
        };

        // An error that cannot be recorded is caused by the loss of the lease or the quorum, not by the job.
        if let Some(error) = error
            && lease.report(Some(error.clone())).await.is_ok()
            && logged.as_ref() != Some(&error)
        {
            tracing::error!(error, "job failed; will retry");
            node.journal.record(Event::JobFailed {
                job: job.to_string(),
                reason: error.clone(),
            });
            logged = Some(error);
        }

        failures = failures.saturating_add(1);
        tokio::time::sleep(backoff::delay(MIN_RETRY_DELAY, MAX_RETRY_DELAY, failures)).await;
    }
}
