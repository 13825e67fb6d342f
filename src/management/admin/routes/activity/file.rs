//! The routes of tracked files, their counts and their deadlines. They read this node's index of the audit log.

use std::collections::BTreeSet;

use argosy_api::files::{
    Delivery, DueTimes, FileCounts, GetFile, GetFileCounts, ListDeadlines, ListFiles, Period, Resend, ResendFiles,
    ResendSelection, Resends, TrackedFile, TrackedFiles,
};
use argosy_api::transfers::{TransferCommand, TransferReply};
use argosy_api::{Problem, ProblemCode};
use argosy_audit::tracking::{FileCursor, FileSearch, Viewer};
use argosy_events::filter::Filter;
use argosy_events::partners::PartnerFilter;
use argosy_events::{Allowance, Event, FileOrigin};
use argosy_model::catalog::{Kind, OverwriteRule, StoragePath, View};
use argosy_model::clock::UnixMillis;
use argosy_model::health::Finding;
use argosy_model::ids::Name;
use argosy_reports::deadlines;
use futures_util::{FutureExt, StreamExt, stream};

use super::events::{invalid_filter, record, search_failed};
use crate::AdminApi;
use crate::request::dispatch::{Call, Route, route, run_to_completion};
use crate::request::options::{self, page_size};
use crate::routes::alerts::files::present;
use crate::security::budgets;
use crate::security::tenants::redact_file;

const HOUR_MILLIS: i64 = 3_600_000;

/// Number of files of a selection that are sent again at the same time.
const CONCURRENT_RESENDS: usize = 8;

/// Maximum number of due times in a response.
const MAX_DUE_TIMES: usize = 10_000;

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(|call, request| run_to_completion(list(call, request))),
        route(show),
        route(resend),
        route(counts),
        route(due_times),
    ]
}

pub(crate) fn parse_period(api: &AdminApi, period: &Period) -> Result<Filter, Problem> {
    period
        .parse(api.node.clock.now(), &api.node.view().settings().zone())
        .map_err(invalid_filter)
}

/// Waits briefly for the index, and says what it lacks.
pub(crate) async fn gaps(api: &AdminApi) -> Result<Vec<String>, Problem> {
    Ok(api
        .audit()?
        .index
        .missing(&Filter::default())
        .await
        .iter()
        .map(ToString::to_string)
        .collect())
}

pub(crate) fn viewer(call: &Call) -> Viewer {
    call.tenant_ids().map_or(Viewer::Cluster, Viewer::Tenants)
}

async fn list(
    call: Call,
    ListFiles {
        mut filter,
        period,
        page,
    }: ListFiles,
) -> Result<TrackedFiles, Problem> {
    let Filter { since, until, .. } = parse_period(&call, &period)?;
    if let Some(partner) = &mut filter.partner {
        *partner = PartnerFilter::new(partner, &call.view()).to_string();
    }

    let search = FileSearch {
        filter,
        since,
        until,
        after: options::cursor(&page, FileCursor::parse)?,
        limit: page_size(&page),
    };

    let gaps = gaps(&call).await?;
    let page = call
        .audit()?
        .index
        .files(viewer(&call), search)
        .await
        .map_err(search_failed);
    record(&call, "files", &page);

    let mut page = page?;
    present(&call, &mut page.files);
    Ok(TrackedFiles { gaps, ..page })
}

pub(crate) async fn find(call: &Call, id: &str) -> Result<TrackedFile, Problem> {
    let missing = || {
        Problem::new(
            ProblemCode::NotFound,
            "no file has this tracking ID, or its events have expired",
        )
        .with_hint("see `argosy file list`")
    };
    let file = call
        .audit()?
        .index
        .file(viewer(call), id)
        .await
        .map_err(search_failed)?;
    let mut file = file.ok_or_else(missing)?;
    redact_file(&call.caller, &call.view(), &mut file);
    Ok(file)
}

async fn show(call: Call, GetFile { id }: GetFile) -> Result<TrackedFile, Problem> {
    let file = find(&call, &id).await;
    record(&call, "file", &file);

    let mut file = file?;
    present(&call, std::slice::from_mut(&mut file));
    Ok(file)
}

async fn resend(call: Call, ResendFiles { selection }: ResendFiles) -> Result<Resends, Problem> {
    call.confirm_role().await?;
    Ok(resend_selection(&call, selection).await)
}

/// Sends files again for a caller whose role has been confirmed.
pub(crate) async fn resend_selection(call: &Call, selection: ResendSelection) -> Resends {
    let ids = BTreeSet::from_iter(selection.ids.iter().map(|id| id.to_lowercase()));
    let mut replacements = Vec::new();
    if ids.len() > 1 {
        let lookups: Vec<_> = ids.iter().map(|id| find(call, id).boxed()).collect();
        let files: Vec<_> = stream::iter(lookups).buffered(CONCURRENT_RESENDS).collect().await;
        // `resend_one` reports the errors.
        for file in files.into_iter().flatten() {
            replacements.extend(list_replacements(call, &file, &selection));
        }
    }
    let requests: Vec<_> = ids
        .into_iter()
        .map(|id| resend_one(call, &selection, &replacements, id).boxed())
        .collect();
    Resends {
        files: stream::iter(requests).buffered(CONCURRENT_RESENDS).collect().await,
    }
}

/// A delivery of the file `id` that a request would repeat with `overwrite: replace`.
struct Replacement {
    id: String,
    arrived_at: UnixMillis,
    target: StoragePath,
}

fn list_replacements(call: &Call, file: &TrackedFile, selection: &ResendSelection) -> Vec<Replacement> {
    let view = call.view();
    let transfers = resending_transfers(file, selection).unwrap_or_default();

    let mut replacements = Vec::new();
    for delivery in &file.deliveries {
        if transfers.contains(&delivery.transfer)
            && selection
                .destination
                .as_ref()
                .is_none_or(|name| *name == delivery.destination)
            && let Some(target) = &delivery.target
            && let Ok(transfer) = options::find(&view.transfers, &delivery.transfer)
            && transfer
                .spec
                .destinations
                .iter()
                .any(|to| to.overwrite == OverwriteRule::Replace && to.has_label(&delivery.destination))
        {
            replacements.push(Replacement {
                id: file.id.clone(),
                arrived_at: file.arrived_at,
                target: target.clone(),
            });
        }
    }

    replacements
}

/// Refuses the file `id` if a later file of the request has the same target, because they are delivered in any order.
fn check_replacements(replacements: &[Replacement], id: &str) -> Result<(), Problem> {
    for own in replacements.iter().filter(|own| own.id == id) {
        let later = replacements
            .iter()
            .find(|other| other.target == own.target && (other.arrived_at, &other.id) > (own.arrived_at, &own.id));
        if let Some(later) = later {
            let detail = format!("the file could replace the later file {} at {}", later.id, later.target);
            return Err(Problem::new(ProblemCode::PreconditionFailed, detail)
                .with_hint("send it separately once that has been moved away"));
        }
    }
    Ok(())
}

async fn resend_one(call: &Call, selection: &ResendSelection, replacements: &[Replacement], id: String) -> Resend {
    let mut reply = Resend {
        id: id.clone(),
        name: id.clone(),
        ..Resend::default()
    };

    // Each file of the request has its own event.
    if let Err(problem) = budgets::check_audit(call, call.caller.party().as_ref(), Allowance::Ordinary) {
        reply.error = Some(problem.detail.clone());
        reply.hint = problem.hint.clone();
        return reply;
    }

    let mut tracking = None;
    let result = async {
        let file = find(call, &id).await?;
        reply.name = file.name.clone();
        tracking = Some(file.tracking());
        check_replacements(replacements, &file.id)?;

        let mut results = Vec::new();
        for transfer in resending_transfers(&file, selection)? {
            let command = TransferCommand::Resend {
                id: id.clone(),
                destination: resent_destination(&call.view(), &file, transfer, selection)?,
                actor: Some(call.caller.to_string()),
            };
            options::find(&call.view().transfers, transfer)?;
            match crate::routes::automation::transfer::execute(call, transfer, command).await {
                Ok(TransferReply::Resending(to)) => reply.destinations.extend(to),
                other => results.push(other.map(drop)),
            }
        }
        results.into_iter().collect::<Result<(), Problem>>()
    }
    .await;

    call.node.journal.record(Event::ResendRequested {
        request: call.caller.audit(&result),
        origin: FileOrigin::new(tracking.as_ref(), &call.node.view()),
        destination: selection.destination.clone(),
    });

    Resend {
        hint: result.as_ref().err().and_then(|problem| problem.hint.clone()),
        error: result.err().map(|problem| problem.detail.clone()),
        ..reply
    }
}

/// Returns whether `delivery` goes to `partner`, or is a step on the way there.
pub(super) fn is_for(view: &View, delivery: &Delivery, partner: &Name) -> bool {
    let at_target = delivery.target.as_ref().and_then(|target| view.partner_at(target));
    let of_transfer = view.partner_of(Kind::Transfer, delivery.transfer.as_str());
    let transfer = view.transfers.get(&delivery.transfer);
    let mut destinations = transfer.iter().flat_map(|transfer| &transfer.spec.destinations);
    let destination = destinations.find(|to| to.has_label(&delivery.destination));

    let recipient = delivery
        .recipient
        .as_ref()
        .or_else(|| destination?.as2_partner.as_deref())
        .or_else(|| Some(&at_target.or(of_transfer)?.name));
    recipient == Some(partner)
}

/// Returns the only destination of `transfer` that is to get `file` again, or `None` if all are.
fn resent_destination(
    view: &View,
    file: &TrackedFile,
    transfer: &Name,
    selection: &ResendSelection,
) -> Result<Option<String>, Problem> {
    let (None, Some(partner)) = (&selection.destination, &selection.partner) else {
        return Ok(selection.destination.clone());
    };
    let deliveries = file.deliveries.iter().filter(|delivery| delivery.transfer == *transfer);
    let (own, others): (Vec<_>, Vec<_>) = deliveries.partition(|delivery| is_for(view, delivery, partner));
    let mut own = BTreeSet::from_iter(own.into_iter().map(|delivery| &delivery.destination));
    let others = BTreeSet::from_iter(others.into_iter().map(|delivery| &delivery.destination));

    match (own.len(), others.len()) {
        (1, _) => Ok(own.pop_first().cloned()),
        // A transfer with one destination of no partner is a step on the way.
        (_, 0) | (0, 1) => Ok(None),
        _ => {
            let detail = format!("transfer `{transfer}` would send it to others than partner `{partner}`");
            Err(Problem::new(ProblemCode::PreconditionFailed, detail).with_hint("name the destination"))
        }
    }
}

/// Returns the transfers that must send `file` again. One that gets it from another of them would send it twice.
fn resending_transfers<'a>(file: &'a TrackedFile, selection: &ResendSelection) -> Result<BTreeSet<&'a Name>, Problem> {
    let mut selected: Vec<_> = file
        .deliveries
        .iter()
        .filter(|delivery| {
            selection
                .transfer
                .as_ref()
                .is_none_or(|name| *name == delivery.transfer)
                && selection
                    .destination
                    .as_ref()
                    .is_none_or(|name| *name == delivery.destination)
        })
        .collect();
    if selected.iter().any(|delivery| delivery.state.is_held()) {
        selected.retain(|delivery| delivery.state.is_held());
    } else if let Some(&first) = selected
        .iter()
        .min_by_key(|delivery| delivery.delivered_at.unwrap_or(delivery.changed_at))
    {
        // A later transfer may have got the file by way of a rename.
        selected.retain(|other| other.transfer == first.transfer || other.source.location == first.source.location);
    }

    let passed_on: BTreeSet<_> = selected
        .iter()
        .filter(|next| {
            selected
                .iter()
                .any(|first| first.target.as_ref() == Some(&next.source.location))
        })
        .map(|next| &next.transfer)
        .collect();
    let transfers: BTreeSet<_> = selected
        .iter()
        .map(|delivery| &delivery.transfer)
        .filter(|name| !passed_on.contains(name))
        .collect();
    if transfers.is_empty() {
        let known = Vec::from_iter(
            file.deliveries
                .iter()
                .map(|delivery| format!("{} of transfer {}", delivery.destination, delivery.transfer)),
        )
        .join(", ");
        return Err(Problem::new(
            ProblemCode::NotFound,
            if known.is_empty() {
                "no transfer has handled the file".to_owned()
            } else {
                format!("the destinations of the file are {known}")
            },
        ));
    }

    Ok(transfers)
}

async fn counts(call: Call, _: GetFileCounts) -> Result<FileCounts, Problem> {
    let index = &call.audit()?.index;
    let settings = call.node.view().settings();
    let now = call.node.clock.now();
    let gaps = gaps(&call).await?;

    let zone = settings.zone();
    let hour = now.0 - (now.0 - now.start_of_day(&zone, 0).0) % HOUR_MILLIS;

    Ok(FileCounts {
        hours: index
            .intervals(
                (-23..=1).map(|hours| UnixMillis(hour + hours * HOUR_MILLIS)).collect(),
                call.tenant_ids(),
            )
            .await
            .map_err(search_failed)?,
        days: index
            .intervals(
                (-29..=1).map(|days| now.start_of_day(&zone, days)).collect(),
                call.tenant_ids(),
            )
            .await
            .map_err(search_failed)?,
        time_zone: settings.time_zone,
        gaps,
    })
}

async fn due_times(call: Call, ListDeadlines { filter, period }: ListDeadlines) -> Result<DueTimes, Problem> {
    let period = parse_period(&call, &period)?;
    let view = call.view();
    let now = call.node.clock.now();
    let gaps = gaps(&call).await?;
    let period = period
        .since
        .unwrap_or_else(|| now.start_of_day(&view.settings().zone(), 0))
        ..period.until.unwrap_or(UnixMillis(i64::MAX));
    let mut found = deadlines::list(&call.audit()?.index, &view, call.caller.tenants(), period, now)
        .await
        .map_err(search_failed)?;
    deadlines::retain(&mut found.deadlines, &filter, &view);
    found.gaps.extend(gaps);
    found.gaps.extend(
        (found.deadlines.len() > MAX_DUE_TIMES)
            .then(|| format!("only the last {MAX_DUE_TIMES} due times are listed; choose a shorter period")),
    );
    found.deadlines.truncate(MAX_DUE_TIMES);
    Ok(found)
}

/// Returns a finding for each `expected-file` whose files cannot arrive.
pub(crate) fn warnings(api: &AdminApi) -> Vec<Finding> {
    let view = api.node.view();
    let unmounted = view
        .expected_files
        .values()
        .filter(|object| object.spec.location(&view).is_none());
    let unmounted = unmounted.filter_map(|object| {
        let message = format!(
            "the folder of the files expected for {} is in no home or mount of account {}",
            object.name,
            object.spec.account.as_ref()?
        );
        Some(Finding::about(Kind::ExpectedFile, &object.name, message))
    });

    unmounted.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_latest_file_of_a_target_is_resent() {
        let files = [("new", 2, "/a"), ("old", 1, "/a"), ("other", 0, "/b")];
        let replacements = files.map(|(id, time, path)| Replacement {
            id: id.to_owned(),
            arrived_at: UnixMillis(time),
            target: serde_json::from_value(json!({ "storage": "files", "path": path })).unwrap(),
        });
        for (id, is_sent) in [("new", true), ("old", false), ("other", true), ("unlisted", true)] {
            assert_eq!(check_replacements(&replacements, id).is_ok(), is_sent, "{id}");
        }
    }
}
