//! The due times of expected files: past ones from the audit log, and the next ones from the configuration.

use std::collections::BTreeMap;
use std::sync::Arc;

use argosy_api::files::{AccountFilter, DeadlineState, DueTime, DueTimes};
use argosy_audit::tracking::Latest;
use argosy_audit::{AuditIndex, SearchError};
use argosy_events::partners::{self, PartnerFilter};
use argosy_events::{Event, RecordedEvent};
use argosy_model::catalog::{CronSchedule, ExpectedFile, TenantSet, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;

/// The last verdict on a due time.
struct Verdict {
    time: DueTime,
    /// Whether its `expected-file` still exists. A later one of the same name does not count.
    is_current: bool,
}

/// Returns the verdict in `latest`, unless it is hidden from `tenants`.
fn verdict(latest: &Latest, view: &View, tenants: Option<&TenantSet>) -> Option<Verdict> {
    let RecordedEvent { event, attribution } = latest.decode()?;
    if let Some(tenants) = tenants
        && !view.tenant_ids(tenants).contains(&attribution.tenant_id?)
    {
        return None;
    }

    let (state, progress) = match event {
        Event::DeadlineMet { progress } => (DeadlineState::OnTime, progress),
        Event::DeadlineMissed { progress } => (DeadlineState::Missed, progress),
        // The files were there in time, and only their events or their storage were not.
        Event::DeadlineRecovered { progress } if progress.arrived_at.is_some_and(|time| time <= progress.due) => {
            (DeadlineState::OnTime, progress)
        }
        Event::DeadlineRecovered { progress } => (DeadlineState::Late, progress),
        _ => return None,
    };

    let current = view.expected_files.get(&progress.deadline);
    Some(Verdict {
        is_current: current.is_some_and(|object| Some(object.id) == attribution.object_id),
        time: DueTime {
            deadline: progress.deadline,
            partner: attribution.partner,
            partner_id: attribution.partner_id,
            account: progress.account,
            transfer: progress.transfer,
            due: progress.due,
            state,
            expected: progress.expected,
            arrived: Some(progress.arrived),
            arrived_at: progress.arrived_at,
        },
    })
}

/// Returns the next due time of the `expected-file` `name`.
fn upcoming(view: &View, name: &Name, spec: &ExpectedFile, now: UnixMillis) -> Option<DueTime> {
    if view.is_expected_file_suspended(name) {
        return None;
    }
    let schedule = CronSchedule::parse(&spec.cron, &spec.time_zone(view)).ok()?;
    let partner = partners::of_expected_file(view, spec);
    Some(DueTime {
        deadline: name.clone(),
        partner: partner.map(|partner| partner.name.clone()),
        partner_id: partner.map(|partner| partner.id),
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

    let (mut deadlines, early): (Vec<_>, Vec<_>) = verdicts
        .values()
        .filter_map(|latest| verdict(latest, view, tenants))
        .filter(|verdict| verdict.is_current || verdict.time.due <= now)
        .map(|verdict| verdict.time)
        .partition(|due| due.due <= now);

    if period.end > now {
        let mut early = BTreeMap::from_iter(early.into_iter().map(|met| ((met.due, met.deadline.clone()), met)));
        let upcoming = view
            .expected_files
            .iter()
            .filter_map(|(name, object)| upcoming(view, name, &object.spec, now));
        for next in upcoming.filter(|next| period.contains(&next.due)) {
            let met = early.remove(&(next.due, next.deadline.clone()));
            deadlines.push(met.unwrap_or(next));
        }
    }

    deadlines.sort_by_key(|due| std::cmp::Reverse(due.due));
    Ok(DueTimes { deadlines, gaps })
}

/// Returns `view` with only the expected files `names`, so that the schedules of the others are not evaluated.
pub fn narrow<'a>(view: &View, names: impl IntoIterator<Item = &'a Name>) -> View {
    let mut narrowed = view.clone();
    narrowed.expected_files = Default::default();

    for expected in names.into_iter().filter_map(|name| view.expected_files.get(name)) {
        narrowed.expected_files.insert(expected.name.clone(), expected.clone());
    }
    narrowed
}

/// Keeps the due times that `filter` selects.
pub fn retain(times: &mut Vec<DueTime>, filter: &AccountFilter, view: &View) {
    times.retain(|due| filter.accepts(due.account.as_ref().map_or("", Name::as_str)));
    if let Some(partner) = &filter.partner {
        let wanted = PartnerFilter::new(partner, view);
        times.retain(|due| {
            let partner = due.partner_id.zip(due.partner.as_ref());
            partner.is_some_and(|(id, name)| wanted.matches(id, name.as_str()))
        });
    }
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
        .missed_deadlines()
        .await?
        .into_values()
        .filter_map(|latest| verdict(&latest, view, tenants));
    Ok(verdicts
        .filter(|verdict| verdict.is_current)
        .filter(|verdict| !view.is_expected_file_suspended(&verdict.time.deadline))
        .map(|verdict| verdict.time)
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
