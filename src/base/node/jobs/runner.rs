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
use tokio::task::{AbortHandle, JoinSet};
use tracing::Instrument;

use super::{Job, JobContext, LEASE_TTL, Lease, POLL_INTERVAL};

/// Delay before a failed job is started again. It doubles with each consecutive failure.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Upper limit of the delay.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);
/// How long a run must last before the failures of earlier runs are forgotten.
const HEALTHY_AFTER: Duration = Duration::from_secs(60);

/// Starts and stops jobs as their leases change. Dropping the future stops all of them.
pub async fn run(context: JobContext) {
    let mut tasks = JoinSet::new();
    let mut running: BTreeMap<JobId, AbortHandle> = BTreeMap::new();
    loop {
        let view = context.node.view();
        // A node whose state has diverged, or whose cluster was replaced by a recovery, must not act on that state.
        let is_current = || context.node.status().health.not_ready.is_none();
        let may_run = view.operational.pause.is_none() && context.node.leader_contact_age() < LEASE_TTL;
        let mut held = context.configured(&view);
        held.retain(|job, _| may_run && held_token(&context, job).is_some() && is_current());
        drop(view);

        while tasks.try_join_next().is_some() {}
        running.retain(|job, task| {
            let keep = held.contains_key(job) && !task.is_finished();
            if !keep {
                tracing::info!(%job, "job stopped on this node");
                task.abort();
            }
            keep
        });
        for (job, (kind, name)) in held {
            running.entry(job).or_insert_with_key(|job| {
                tracing::info!(%job, "job started on this node");
                let work = run_with_retries(context.clone(), job.clone(), kind, name);
                tasks.spawn(work.instrument(tracing::info_span!("job", %job)))
            });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the token of the job's lease if this node holds it.
fn held_token(context: &JobContext, job: &JobId) -> Option<u64> {
    let view = context.node.view();
    let lease = view.operational.leases.get(job)?;
    (lease.node == Some(context.node.id())).then_some(lease.token)
}

async fn run_with_retries(context: JobContext, job: JobId, kind: Arc<dyn Job>, name: Name) {
    let mut failures = 0_u32;
    let mut logged = None;

    while let Some(token) = held_token(&context, &job) {
        let lease = match Lease::acquire(&context, &job, token).await {
            Ok(lease) => lease,
            Err(error) => {
                tracing::debug!(%error, "failed to acquire the lease; will retry");
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
        };

        let work = AssertUnwindSafe(kind.run(name.clone(), lease.clone())).catch_unwind();
        let clear_failures = async {
            tokio::time::sleep(HEALTHY_AFTER).await;
            failures = 0;
            logged = None;
            while !lease.has_reported() && lease.report(None).await.is_err() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };

        // The lease can move to another node and back between two polls of `run`.
        let superseded = async {
            while held_token(&context, &job) == Some(lease.token()) {
                tokio::time::sleep(POLL_INTERVAL).await;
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
            context.node.journal.record(Event::JobFailed {
                job: job.to_string(),
                reason: error.clone(),
            });
            logged = Some(error);
        }

        failures = failures.saturating_add(1);
        tokio::time::sleep(backoff::delay(MIN_RETRY_DELAY, MAX_RETRY_DELAY, failures)).await;
    }
}
