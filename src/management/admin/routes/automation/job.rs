//! `/api/v1/jobs`: lists, pauses and resumes the background work that runs on one node at a time.

use argosy_api::cluster::{JobState, JobStatus, Jobs, ListJobs, PauseJobs, ResumeJobs};
use argosy_api::{Problem, ProblemCode};
use argosy_model::catalog::{OperationalOp, View};
use argosy_model::health::Finding;

use crate::changes::propose;
use crate::request::dispatch::{Call, Route, route};
use crate::routes::cluster::node::member_name;
use crate::security::authn::Caller;

pub(super) fn routes() -> Vec<Route> {
    vec![route(list), route(pause), route(resume)]
}

/// Returns a line if none of the configured work is being done.
pub(crate) fn problems(view: &View) -> Vec<Finding> {
    let leases = &view.operational.leases;
    match &view.operational.pause {
        Some(pause) if pause.is_restore => vec![Finding::general(format!(
            "uploads are refused and jobs are paused ({}); to take over, run `argosy node job resume`",
            pause.reason
        ))],
        Some(pause) if !leases.is_empty() || !view.event_handlers.is_empty() => {
            let message = format!("jobs are paused ({}); run `argosy node job resume`", pause.reason);
            vec![Finding::general(message)]
        }
        _ => Vec::new(),
    }
}

/// Returns one line for each job that is failing. That concerns its object, and does not make the cluster degraded.
pub(crate) fn warnings(view: &View) -> Vec<Finding> {
    if view.operational.pause.is_some() {
        return Vec::new();
    }
    let failing = view.operational.leases.iter().filter_map(|(job, lease)| {
        let message = format!("job {job} is failing: {}", lease.error.as_ref()?);
        Some(Finding::about("job", job, message))
    });
    failing.collect()
}

async fn list(call: Call, _: ListJobs) -> Result<Jobs, Problem> {
    let view = call.node.view();
    let status = call.node.status();
    let pause = view.operational.pause.clone();
    let jobs = view.operational.leases.iter().map(|(job, lease)| JobStatus {
        name: job.to_string(),
        state: match lease.node {
            _ if pause.is_some() => JobState::Paused,
            _ if !status.quorum => JobState::NoQuorum,
            None => JobState::Unassigned,
            Some(_) if lease.error.is_some() => JobState::Failing,
            Some(_) => JobState::Running,
        },
        node: lease.node.map(|node| member_name(&status, node)),
        since: lease.since,
        error: lease.error.clone(),
    });
    let jobs = jobs.collect();
    Ok(Jobs {
        jobs,
        pause,
        withdrawn: Vec::new(),
    })
}

async fn pause(call: Call, _: PauseJobs) -> Result<Jobs, Problem> {
    let reason = format!("requested by {}", call.caller);
    propose::commit_operations(&call, &call.caller, vec![OperationalOp::Pause { reason }]).await?;
    list(call, ListJobs {}).await
}

async fn resume(call: Call, _: ResumeJobs) -> Result<Jobs, Problem> {
    let mut withdrawn = Vec::new();
    if call.node.view().operational.may_be_copy() {
        withdrawn = Box::pin(prepare_takeover(&call)).await?;
    }

    propose::commit_operations(&call, &call.caller, vec![OperationalOp::Resume]).await?;
    let jobs = list(call, ListJobs {}).await?;
    Ok(Jobs { withdrawn, ..jobs })
}

/// Makes sure that the original of this cluster has stopped, and repeats its revocations. Returns the objects that they change.
async fn prepare_takeover(call: &Call) -> Result<Vec<String>, Problem> {
    let Some(files) = &call.files else {
        return Ok(Vec::new());
    };
    if let Some(storage) = files.storage_in_other_use().await {
        let detail =
            format!("a node of the original cluster is still using storage `{storage}`, so nothing was changed");
        let hint = "a rehearsal ends here; to take over, stop all nodes of the original first";
        return Err(Problem::new(ProblemCode::Invalid, detail).with_hint(hint));
    }

    let withdrawals = files.noted_withdrawals(&call.node).await.unwrap_or_default();
    let transaction = withdrawals.catch_up(&call.node.view());
    let changed = Vec::from_iter(transaction.keys().map(|key| key.to_string()));

    // The original has approved these already.
    let node = Caller {
        actor: argosy_node::local_user::node_actor(&call.node.name),
        approval: Default::default(),
        ..call.caller.clone()
    };
    if !changed.is_empty() {
        propose::commit(call, &node, transaction).await?;
    }
    Ok(changed)
}
