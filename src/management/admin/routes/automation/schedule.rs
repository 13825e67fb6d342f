//! The runs of report schedules and backup schedules.

use std::time::Duration;

use argosy_api::schedules::{ListScheduleStatus, RunBackup, ScheduleStatus, ScheduleStatuses, SendReport};
use argosy_api::{Problem, ProblemCode};
use argosy_model::catalog::{CronSchedule, JobId, Kind, ObjectKey, OperationalOp, View};
use argosy_model::clock::UnixMillis;
use argosy_node::jobs::Runs;
use argosy_review::undeliverable;
use futures_util::FutureExt;
use tokio::time::{Instant, sleep};

use crate::changes::propose;
use crate::request::dispatch::{Call, Route, route};
use crate::request::options::find;

/// How long a request for a run waits for its result.
const RUN_DEADLINE: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) fn routes() -> Vec<Route> {
    vec![route(list), route(send_report), route(run_backup)]
}

async fn list(call: Call, _: ListScheduleStatus) -> Result<ScheduleStatuses, Problem> {
    let view = call.node.view();
    let mut reports = Vec::new();
    let names = Vec::from_iter(view.report_schedules.keys());
    for name in names {
        reports.push(status(&call, &ObjectKey::new(Kind::ReportSchedule, name)).await?);
    }
    let mut backups = Vec::new();
    let names = Vec::from_iter(view.backup_schedules.keys());
    for name in names {
        backups.push(status(&call, &ObjectKey::new(Kind::BackupSchedule, name)).await?);
    }
    Ok(ScheduleStatuses { reports, backups })
}

async fn status(call: &Call, key: &ObjectKey) -> Result<ScheduleStatus, Problem> {
    let job = JobId::of_object(key);
    let runs = Runs::read(&call.node, &job).await.map_err(Problem::internal)?;
    let view = call.node.view();
    let failure = view.operational.leases.get(&job).and_then(|lease| lease.error.clone());
    Ok(ScheduleStatus {
        name: key.name.clone(),
        last_run: runs.last,
        next_run: next_run(&view, key, &runs, call.node.clock.now()),
        error: undeliverable::reason(&view, key).or(failure),
        pending: runs.is_requested(),
    })
}

fn next_run(view: &View, key: &ObjectKey, runs: &Runs, now: UnixMillis) -> Option<UnixMillis> {
    if view.operational.pause.is_some() {
        return None;
    }
    if key.kind == Kind::BackupSchedule {
        let spec = &view.backup_schedules.get(&key.name)?.spec;
        let due = runs.interval_start.map_or(now, |start| start + spec.interval.0);
        return spec.enabled.then_some(due.max(now));
    }
    let spec = &view.report_schedules.get(&key.name)?.spec;
    let due = CronSchedule::parse(&spec.cron, &view.settings().time_zone)
        .ok()?
        .after(now)?;
    spec.enabled.then_some(due)
}

async fn send_report(call: Call, SendReport { name }: SendReport) -> Result<ScheduleStatus, Problem> {
    call.confirm_role().await?;
    let key = ObjectKey::new(Kind::ReportSchedule, &name);
    if !find(&call.node.view().report_schedules, &name)?.spec.enabled {
        return Err(disabled(&key));
    }
    run(&call, &key).boxed().await
}

async fn run_backup(call: Call, RunBackup { name }: RunBackup) -> Result<ScheduleStatus, Problem> {
    call.confirm_role().await?;
    let key = ObjectKey::new(Kind::BackupSchedule, &name);
    if !find(&call.node.view().backup_schedules, &name)?.spec.enabled {
        return Err(disabled(&key));
    }
    run(&call, &key).boxed().await
}

fn disabled(key: &ObjectKey) -> Problem {
    Problem::new(ProblemCode::Invalid, format!("{key} is disabled")).with_hint("enable it first")
}

async fn run(call: &Call, key: &ObjectKey) -> Result<ScheduleStatus, Problem> {
    if call.node.view().operational.pause.is_some() {
        return Err(Problem::new(ProblemCode::Invalid, "jobs are paused").with_hint("run `argosy node job resume`"));
    }
    if let Some(reason) = undeliverable::reason(&call.node.view(), key) {
        return Err(Problem::new(ProblemCode::Invalid, reason));
    }

    let job = JobId::of_object(key);
    let deadline = Instant::now() + RUN_DEADLINE;
    // A schedule that has just been created has no job yet.
    while call
        .node
        .view()
        .operational
        .leases
        .get(&job)
        .is_none_or(|lease| lease.is_retired)
    {
        if Instant::now() >= deadline {
            let problem = Problem::new(ProblemCode::Unavailable, format!("no node runs {key}"));
            return Err(problem.with_hint("see `argosy node job list`"));
        }
        sleep(POLL_INTERVAL).await;
    }

    let revision = propose::commit_operations(call, &call.caller, vec![OperationalOp::RunNow(job.clone())]).await?;
    loop {
        let runs = Runs::read(&call.node, &job).await.map_err(Problem::internal)?;
        let pending = runs.served < revision;
        if !pending || Instant::now() >= deadline {
            let status = status(call, key).await?;
            return Ok(ScheduleStatus { pending, ..status });
        }
        sleep(POLL_INTERVAL).await;
    }
}
