//! The health of all partners, and the state of one. Both work without a quorum.

use std::collections::BTreeSet;

use argosy_api::Problem;
use argosy_api::files::{DueTime, TrackedFile, TrackingFilter, TrackingState};
use argosy_api::partners::{
    GetPartnerStatus, ListPartnerHealth, LoginAttempt, PartnerActivity, PartnerStatus, PartnerSummaries,
};
use argosy_audit::tracking::FileSearch;
use argosy_events::filter::MAX_FILTER_VALUES;
use argosy_events::{Allowance, Event, EventType, Record};
use argosy_model::catalog::{AdminRole, Kind, ObjectId, ObjectKey};
use argosy_model::clock::UnixMillis;
use argosy_partners::health::MAX_ENTRIES;
use argosy_partners::scope::{Scope, Scopes};
use argosy_partners::status::{describe, summarize};
use argosy_reports::deadlines;
use argosy_util::task::blocking;
use futures_util::FutureExt;

use super::facts;
use crate::limits;
use crate::request::dispatch::{Call, Route, route, run_to_completion};
use crate::request::options::find;
use crate::routes::activity::file;
use crate::routes::alerts::files::present;
use crate::routes::automation::transfer;
use crate::security::budgets::check_audit;

/// Number of files and of logins that are listed.
const RECENT: usize = 10;

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(list),
        route(|call, request| run_to_completion(show(call, request))),
    ]
}

async fn list(call: Call, _: ListPartnerHealth) -> Result<PartnerSummaries, Problem> {
    if call.view().partners.is_empty() {
        return Ok(PartnerSummaries::default());
    }
    let facts = facts::read(&call).boxed().await;
    let permit = call.review_permits.acquire().await;
    let summaries = blocking(move || {
        let _permit = permit;
        summarize(&facts)
    });
    summaries.await.map_err(Problem::internal)
}

async fn show(call: Call, GetPartnerStatus { name }: GetPartnerStatus) -> Result<PartnerStatus, Problem> {
    // A partner that was just created through another node must be found.
    if !call.node.view().partners.contains_key(&name) {
        let _ = call.node.linearize(limits::READ_DEADLINE).await;
    }

    let partner = find(&call.view().partners, &name)?;
    let id = partner.id;
    let is_auditor = call.caller.rights.role >= AdminRole::Auditor;
    let gaps = file::gaps(&call).await.unwrap_or_default();

    let mut facts = facts::read(&call).boxed().await;
    let scopes = Scopes::find(&facts.view, vec![name.clone()]).by_partner.into_values();
    let transfers = Vec::from_iter(scopes.flat_map(|scope| scope.transfers.into_keys()));
    for status in transfer::statuses_of(&call, &transfers).boxed().await {
        facts.transfers.insert(status.name, status.state);
    }

    let permit = call.review_permits.acquire().await;
    let described = blocking(move || {
        let _permit = permit;
        describe(&facts, &partner)
    });
    let (mut status, scope) = described.await.map_err(Problem::internal)?;

    status.gaps = gaps;
    crate::routes::alerts::note_own_files(&call, &mut status.alerts)
        .boxed()
        .await;
    status.expected_files = due_times(&call, id, &scope).await;

    if is_auditor && let Err(problem) = check_audit(&call, call.caller.party().as_ref(), Allowance::Ordinary) {
        // The read could not be recorded.
        status.gaps.push(problem.detail.clone());
    } else if is_auditor {
        let activity = activity(&call, id, &scope).boxed().await;
        let activity = activity.ok_or_else(|| Problem::failed("files and logins cannot be read at the moment"));
        call.node.journal.record(Event::AuditRead {
            request: call.caller.audit(&activity),
            operation: "files",
            query: format!("partner={name}"),
        });
        match activity {
            Ok(activity) => status.activity = Some(activity),
            Err(problem) => status.gaps.push(problem.detail.clone()),
        }
    }

    let gaps = &mut status.gaps;
    gaps.extend(shorten(&mut status.alerts, "alerts"));
    gaps.extend(shorten(&mut status.problems, "problems"));
    gaps.extend(shorten(&mut status.routes, "routes"));
    gaps.extend(shorten(&mut status.expected_files, "due times"));
    gaps.extend(shorten(&mut status.credentials, "credentials"));
    gaps.extend(shorten(&mut status.objects, "objects"));

    Ok(status)
}

/// Limits a list, and says so if that removes something.
fn shorten<T>(entries: &mut Vec<T>, noun: &str) -> Option<String> {
    let count = entries.len();
    entries.truncate(MAX_ENTRIES);
    (count > MAX_ENTRIES).then(|| format!("only {MAX_ENTRIES} of {count} {noun} are listed"))
}

/// Returns the overdue and the next due times, and the latest of today.
async fn due_times(call: &Call, partner: ObjectId, scope: &Scope) -> Vec<DueTime> {
    if scope.expected_files.is_empty() {
        return Vec::new();
    }

    let view = deadlines::narrow(&call.view(), &scope.expected_files);
    let mut all = call
        .try_index(|index| deadlines::overdue(index, &view, call.caller.tenants()).boxed())
        .await
        .unwrap_or_default();

    let now = call.node.clock.now();
    let period = now.start_of_day(&view.settings().zone(), 0)..UnixMillis(i64::MAX);
    let found = call
        .try_index(|index| deadlines::list(index, &view, call.caller.tenants(), period, now).boxed())
        .await;
    let mut listed = BTreeSet::from_iter(all.iter().map(|due| (due.deadline.clone(), false)));
    for due in found.unwrap_or_default().deadlines {
        if due.partner_id == Some(partner) && listed.insert((due.deadline.clone(), due.due > now)) {
            all.push(due);
        }
    }
    all
}

async fn activity(call: &Call, partner: ObjectId, scope: &Scope) -> Option<PartnerActivity> {
    let today = call
        .node
        .clock
        .now()
        .start_of_day(&call.node.view().settings().zone(), 0);

    let is_disabled = call.view().partners.suspended().any(|other| other.id == partner);
    let waiting_files = if is_disabled {
        files(call, partner, None, &[TrackingState::Waiting]).await?
    } else {
        Vec::new()
    };

    Some(PartnerActivity {
        waiting_files,
        files_today: files(call, partner, Some(today), &[]).await?,
        failed_files: files(call, partner, None, &[TrackingState::Failed, TrackingState::InDoubt]).await?,
        logins: logins(call, scope).await?,
    })
}

async fn files(
    call: &Call,
    partner: ObjectId,
    since: Option<UnixMillis>,
    states: &[TrackingState],
) -> Option<Vec<TrackedFile>> {
    let search = FileSearch {
        filter: TrackingFilter {
            partner: Some(partner.to_string()),
            state: states.to_vec(),
            ..TrackingFilter::default()
        },
        since,
        limit: RECENT,
        ..FileSearch::default()
    };

    let mut files = call
        .try_index(|index| index.files(file::viewer(call), search).boxed())
        .await?
        .files;
    present(call, &mut files);
    Some(files)
}

async fn logins(call: &Call, scope: &Scope) -> Option<Vec<LoginAttempt>> {
    let view = call.view();
    let mut names = BTreeSet::new();
    let mut ids = BTreeSet::new();
    for name in scope.names(Kind::Account).take(MAX_FILTER_VALUES) {
        names.insert(name.as_str().to_lowercase());
        ids.extend(view.id_of(&ObjectKey::new(Kind::Account, name)));
    }
    if names.is_empty() {
        return Some(Vec::new());
    }
    let mut search = facts::newest(call, &[EventType::LoginAccepted, EventType::LoginFailed], RECENT);
    search.filter.keywords.insert("account".to_owned(), names);
    let page = call.try_index(|index| index.search(search).boxed()).await?;
    Some(page.events.iter().filter_map(|record| attempt(record, &ids)).collect())
}

/// Describes a login, unless it was that of another account with the same name as one of `accounts`.
fn attempt(record: &Record, accounts: &BTreeSet<ObjectId>) -> Option<LoginAttempt> {
    let login = record.decode()?;
    if !accounts.contains(&login.attribution.account_id?) {
        return None;
    }

    let (account, peer, service, error) = match login.event {
        Event::LoginAccepted {
            account, peer, service, ..
        } => (account.to_string(), peer, service, None),
        Event::LoginFailed {
            account,
            peer,
            service,
            reason,
            ..
        } => (account, peer, service, Some(reason)),
        _ => return None,
    };

    Some(LoginAttempt {
        time: record.time()?,
        account,
        address: peer.ip().to_string(),
        service,
        error,
    })
}
