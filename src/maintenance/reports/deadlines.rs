//! The due times of expected files and of transfers: past ones from the audit log, and the next ones from the configuration.

use std::sync::Arc;

use argosy_api::files::{DeadlineState, DueTime, DueTimes};
use argosy_audit::tracking::{Latest, Topic};
use argosy_audit::{AuditIndex, SearchError};
use argosy_events::Fields;
use argosy_model::catalog::{Calendar, CronSchedule, Ref, TenantSet, TransferDeadline, View};
use argosy_model::clock::UnixMillis;

fn parse(latest: &Latest, tenants: Option<&TenantSet>) -> Option<DueTime> {
    let fields = serde_json::from_str::<Fields<'_>>(&latest.record)
        .ok()
        .filter(|fields| fields.is_in(tenants))?;
    let state = match &*fields.event {
        "deadline-met" => DeadlineState::OnTime,
        "deadline-missed" => DeadlineState::Missed,
        _ => DeadlineState::Late,
    };
    let due: DueTime = serde_json::from_str(&latest.record).ok()?;
    // The files were there in time, and only their events or their storage were not.
    let was_on_time = state == DeadlineState::Late && due.arrived_at.is_some_and(|time| time <= due.due);
    Some(DueTime {
        state: if was_on_time { DeadlineState::OnTime } else { state },
        ..due
    })
}

/// Returns the next due time of each deadline.
fn upcoming(view: &View, now: UnixMillis) -> Vec<DueTime> {
    let next = |deadline: &TransferDeadline, time_zone: &str, holidays: &Option<Ref<Calendar>>| {
        let due = CronSchedule::parse(&deadline.cron, time_zone)
            .ok()?
            .except(&view.holidays(holidays.as_ref()))
            .after(now)?;
        Some(DueTime {
            deadline: deadline.name.clone(),
            account: None,
            transfer: None,
            due,
            state: DeadlineState::Expected,
            expected: deadline.min_files,
            arrived: None,
            arrived_at: None,
        })
    };
    let mut all = Vec::new();
    for (name, object) in view.expected_files.iter() {
        let spec = &object.spec;
        all.extend(
            next(&spec.deadline(name), &spec.time_zone(view), &spec.holidays).map(|due| DueTime {
                account: Some(spec.account.name().clone()),
                ..due
            }),
        );
    }
    for (name, object) in view.transfers.iter() {
        let due = object
            .spec
            .deadlines
            .iter()
            .filter_map(|deadline| next(deadline, &object.spec.time_zone, &object.spec.holidays));
        all.extend(due.map(|due| DueTime {
            transfer: Some(name.clone()),
            ..due
        }));
    }
    all
}

/// Returns the due times in `period` that have passed or are the next of their deadline. With `tenants`, `view` must be
/// theirs.
pub async fn list(
    index: &Arc<AuditIndex>,
    view: &View,
    tenants: Option<&TenantSet>,
    period: std::ops::Range<UnixMillis>,
    now: UnixMillis,
) -> Result<DueTimes, SearchError> {
    let verdicts = index.verdicts(period.clone()).await?;
    let gaps = Vec::from_iter(
        (verdicts.len() == AuditIndex::MAX_SUBJECTS)
            .then(|| "the period has too many due times; choose a shorter one".to_owned()),
    );
    let (mut deadlines, early): (Vec<_>, _) = verdicts
        .values()
        .filter_map(|latest| parse(latest, tenants))
        .partition(|due| due.due <= now);
    for next in upcoming(view, now)
        .into_iter()
        .filter(|next| period.contains(&next.due))
    {
        let met = early
            .iter()
            .find(|met| (met.due, &met.deadline, &met.transfer) == (next.due, &next.deadline, &next.transfer));
        deadlines.push(met.cloned().unwrap_or(next));
    }
    deadlines.sort_by_key(|due| std::cmp::Reverse(due.due));
    Ok(DueTimes { deadlines, gaps })
}

/// Returns the last due time of each `expected-file` whose files are overdue.
pub async fn overdue(index: &Arc<AuditIndex>, view: &View) -> Result<Vec<DueTime>, SearchError> {
    if view.expected_files.is_empty() {
        return Ok(Vec::new());
    }
    let verdicts = index
        .latest(Topic::Deadline)
        .await?
        .into_values()
        .filter_map(|latest| parse(&latest, None));
    Ok(verdicts
        .filter(|due| {
            due.state == DeadlineState::Missed
                && due.account.is_some()
                && view.expected_files.contains_key(&due.deadline)
        })
        .collect())
}
