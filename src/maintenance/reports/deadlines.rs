//! The due times of expected files: past ones from the audit log, and the next ones from the configuration.

use std::sync::Arc;

use argosy_api::files::{DeadlineState, DueTime, DueTimes};
use argosy_audit::tracking::{Latest, Topic};
use argosy_audit::{AuditIndex, SearchError};
use argosy_events::Fields;
use argosy_model::catalog::{CronSchedule, ExpectedFile, TenantSet, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;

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

/// Returns the next due time of the `expected-file` `name`.
fn upcoming(view: &View, name: &Name, spec: &ExpectedFile, now: UnixMillis) -> Option<DueTime> {
    let schedule = CronSchedule::parse(&spec.cron, &spec.time_zone(view)).ok()?;
    Some(DueTime {
        deadline: name.clone(),
        account: spec.account.as_deref().cloned(),
        transfer: spec.transfer.as_deref().cloned(),
        due: schedule.except(&view.holidays(spec.holidays.as_ref())).after(now)?,
        state: DeadlineState::Expected,
        expected: spec.min_files,
        arrived: None,
        arrived_at: None,
    })
}

/// Returns the due times in `period` that have passed or are the next of their `expected-file`. With `tenants`, `view` must be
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
    let upcoming = view
        .expected_files
        .iter()
        .filter_map(|(name, object)| upcoming(view, name, &object.spec, now));
    for next in upcoming.filter(|next| period.contains(&next.due)) {
        let met = early
            .iter()
            .find(|met| met.due == next.due && met.deadline == next.deadline);
        deadlines.push(met.cloned().unwrap_or(next));
    }
    deadlines.sort_by_key(|due| std::cmp::Reverse(due.due));
    Ok(DueTimes { deadlines, gaps })
}

/// Returns the last due time of each `expected-file` whose files are overdue. With `tenants`, `view` must be theirs.
pub async fn overdue(
    index: &Arc<AuditIndex>,
    view: &View,
    tenants: Option<&TenantSet>,
) -> Result<Vec<DueTime>, SearchError> {
    if view.expected_files.is_empty() {
        return Ok(Vec::new());
    }
    let verdicts = index
        .latest(Topic::Deadline)
        .await?
        .into_values()
        .filter_map(|latest| parse(&latest, tenants));
    Ok(verdicts
        .filter(|due| due.state == DeadlineState::Missed && view.expected_files.contains_key(&due.deadline))
        .collect())
}

/// Returns the overdue and the next due times of the expected files that name a transfer.
pub async fn of_transfers(
    index: &Arc<AuditIndex>,
    view: &View,
    tenants: Option<&TenantSet>,
    now: UnixMillis,
) -> Result<Vec<DueTime>, SearchError> {
    let has_any = view
        .expected_files
        .values()
        .any(|object| object.spec.transfer.is_some());
    if !has_any {
        return Ok(Vec::new());
    }
    let future = UnixMillis(now.0 + 1)..UnixMillis(i64::MAX);
    let mut all = overdue(index, view, tenants).await?;
    all.extend(list(index, view, tenants, future, now).await?.deadlines);
    all.retain(|due| due.transfer.is_some());
    Ok(all)
}
