//! The routes of transfers beyond those of every kind: their status, runs and recorded files.

use std::collections::BTreeMap;
use std::sync::Arc;

use argosy_api::transfers::{
    ChangedFiles, FileAction, FilePage, FileSelection, ForgetFiles, GetTransferStatus, ListTransferFiles,
    ListTransferStatus, MAX_FILES, PauseEnd, ReleaseFiles, ReleaseRequest, RetryFiles, Run, RunTransfer, SkipFiles,
    TransferCommand, TransferError, TransferHistory, TransferReply, TransferReport, TransferState, TransferStatus,
    TransferStatuses,
};
use argosy_api::{Problem, ProblemCode};
use argosy_audit::tracking::{Scope, Topic};
use argosy_events::Event;
use argosy_model::catalog::tables::change_requests::{ADMINISTRATOR_SENDER, Person};
use argosy_model::catalog::{AdminRole, Kind, Object, ObjectKey, Transfer, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_node::peers::{CallError, MemberResponse};
use argosy_reports::deadlines;
use futures_util::FutureExt;
use tokio::time::Instant;

use crate::peers::{COMMAND_ROUTE, COMMAND_TIMEOUT, REPORTS_ROUTE};
use crate::request::dispatch::{Call, Route, route, run_to_completion};
use crate::request::options::{current_view, find, page_size};
use crate::routes::alerts;
use crate::{AdminApi, limits};

/// Number of transfers above which the nodes are asked about all, so that the request stays small.
const MAX_NAMED_REPORTS: usize = 200;

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(status_of_all),
        route(status),
        route(run).cancellable(),
        route(list),
        route(|call, ReleaseFiles { name, selection }| change(call, name, selection, FileAction::Release)),
        route(|call, RetryFiles { name, selection }| change(call, name, selection, FileAction::Retry)),
        route(|call, SkipFiles { name, selection }| change(call, name, selection, FileAction::Skip)),
        route(|call, ForgetFiles { name, selection }| change(call, name, selection, FileAction::Forget)),
    ]
}

/// Describes a transfer to a caller with `role`.
fn describe(
    view: &View,
    transfer: &Object<Transfer>,
    nodes: &[MemberResponse<BTreeMap<Name, TransferReport>>],
    role: AdminRole,
    now: UnixMillis,
) -> TransferStatus {
    let lease = view.operational.leases.get(&Transfer::job_id(&transfer.name));
    let holder = nodes
        .iter()
        .find(|node| Some(node.id) == lease.and_then(|lease| lease.node));
    let mut report = holder.and_then(|node| node.result.as_ref().ok()?.get(&transfer.name).cloned());

    let error = match &mut report {
        Some(report) => report.error.take(),
        None => lease.and_then(|lease| lease.error.clone()),
    };

    // Like the audit log, the names of files require the role `auditor`.
    if let Some(report) = report.as_mut()
        && role < AdminRole::Auditor
    {
        (report.active, report.waiting_files, report.ignored_files) = Default::default();
    }

    let pausing = view.partner_pausing(&transfer.spec);
    if let Some(report) = report.as_mut()
        && let Some((partner, effect)) = argosy_partners::disabled::side_effect(view, &transfer.spec)
    {
        report.note = Some(format!(
            "the files for partner `{partner}` wait, because it is disabled; the transfer {effect}"
        ));
    }

    let pause = view.pause_of(transfer, now);
    let partner_pause = pause.as_ref().filter(|pause| pause.by.kind == Kind::Partner);
    let error = partner_pause
        .map(|pause| format!("its partner `{}` is paused", pause.by.name))
        .or(error);

    TransferStatus {
        name: transfer.name.clone(),
        pause: pause.as_ref().map(|pause| PauseEnd { until: pause.until }),
        state: match (holder, &report) {
            _ if pause.is_some() || pausing.is_some() || view.operational.pause.is_some() => TransferState::Paused,
            (None, _) => TransferState::Unassigned,
            (Some(node), _) if node.result.is_err() => TransferState::Unreachable,
            _ if error.is_some() => TransferState::Blocked,
            (_, None) => TransferState::Starting,
            (_, Some(report)) if report.busy => TransferState::Running,
            (_, Some(report)) if report.has_unfinished_files() => TransferState::Waiting,
            (_, Some(_)) => TransferState::Idle,
        },
        node: holder.map(|node| node.member.name.clone()),
        error: pausing
            .map(|partner| format!("its partner `{partner}` is disabled"))
            .or(error),
        report,
        history: None,
        expected_files: Vec::new(),
        alerts: Vec::new(),
    }
}

/// Asks the nodes about those of the transfers `names` that the caller may see.
pub(crate) async fn statuses_of(call: &Call, names: &[Name]) -> Vec<TransferStatus> {
    let view = call.view();
    if names.is_empty() {
        return Vec::new();
    }

    let wanted = (names.len() <= MAX_NAMED_REPORTS).then(|| names.to_vec());
    let nodes = call.node.call_all(REPORTS_ROUTE, &wanted, limits::PEER_DEADLINE).await;
    let mut statuses: Vec<_> = names
        .iter()
        .filter_map(|name| view.transfers.get(name))
        .map(|transfer| describe(&view, transfer, &nodes, call.caller.rights.role, call.node.clock.now()))
        .collect();

    alerts::add_to_transfers(call, &mut statuses);
    statuses
}

async fn add_history(call: &Call, statuses: &mut [TransferStatus]) -> Option<()> {
    let view = call.node.view();
    let now = call.node.clock.now();
    let [start, end] = [0, 1].map(|days| now.start_of_day(&view.settings().zone(), days));
    let today = call
        .try_index(|index| index.totals(Scope::Transfer, start..end, call.tenant_ids()).boxed())
        .await?;
    let deliveries = call.try_index(|index| index.latest(Topic::Delivery).boxed()).await?;
    for status in statuses {
        let mut subjects = Vec::from_iter(view.transfers.get(&status.name).map(|transfer| transfer.id.to_string()));
        // Events without IDs, such as the history of the demo, belong to no tenant.
        if call.caller.tenants().is_none() {
            subjects.push(status.name.to_string());
        }
        let totals = subjects.iter().filter_map(|subject| today.get(subject));
        let last = subjects.iter().find_map(|subject| deliveries.get(subject));
        status.history = Some(TransferHistory {
            last_delivery: last.map(|latest| latest.time),
            delivered_today: totals.clone().map(|totals| totals.delivered.files).sum(),
            failed_today: totals.map(|totals| totals.failures.files).sum(),
        });
    }
    Some(())
}

async fn add_expected_files(call: &Call, statuses: &mut [TransferStatus]) {
    let view = call.view();
    let keys = statuses
        .iter()
        .map(|status| ObjectKey::new(Kind::Transfer, &status.name));
    let expected = keys.flat_map(|key| view.expected_files.referring_to(&key));
    let view = deadlines::narrow(&view, expected.map(|expected| &expected.name));

    let now = call.node.clock.now();
    let due_times = call
        .try_index(|index| deadlines::of_transfers(index, &view, call.caller.tenants(), now).boxed())
        .await
        .unwrap_or_default();

    let mut by_transfer = BTreeMap::<Option<Name>, Vec<_>>::new();
    for due in due_times {
        by_transfer.entry(due.transfer.clone()).or_default().push(due);
    }

    for status in statuses {
        status.expected_files = by_transfer.remove(&Some(status.name.clone())).unwrap_or_default();
    }
}

async fn status_of_all(call: Call, _: ListTransferStatus) -> Result<TransferStatuses, Problem> {
    let names = Vec::from_iter(call.view().transfers.keys().cloned());
    let mut transfers = statuses_of(&call, &names).await;
    add_history(&call, &mut transfers).await;
    add_expected_files(&call, &mut transfers).await;
    Ok(TransferStatuses { transfers })
}

async fn status(call: Call, GetTransferStatus { name }: GetTransferStatus) -> Result<TransferStatus, Problem> {
    // The status is also wanted without a quorum, but a transfer that was just created must be found.
    if !call.node.view().transfers.contains_key(&name) {
        let _ = call.node.linearize(limits::READ_DEADLINE).await;
    }
    let view = call.view();
    let transfer = find(&view.transfers, &name)?;
    let wanted = Some(vec![name]);
    let nodes = call.node.call_all(REPORTS_ROUTE, &wanted, limits::PEER_DEADLINE).await;
    let mut status = describe(&view, &transfer, &nodes, call.caller.rights.role, call.node.clock.now());
    alerts::add_to_transfers(&call, std::slice::from_mut(&mut status));
    alerts::note_own_files(&call, &mut status.alerts).boxed().await;
    add_history(&call, std::slice::from_mut(&mut status)).await;
    add_expected_files(&call, std::slice::from_mut(&mut status)).await;
    Ok(status)
}

async fn find_current(call: &Call, name: &Name) -> Result<Arc<Object<Transfer>>, Problem> {
    find(&current_view(call).await?.transfers, name)
}

/// Has the node that runs the transfer `name` carry out `command`. Waits for a lease that is being assigned or moved.
pub(crate) async fn execute(api: &AdminApi, name: &Name, command: TransferCommand) -> Result<TransferReply, Problem> {
    let is_change = matches!(
        command,
        TransferCommand::Change { .. } | TransferCommand::Resend { .. } | TransferCommand::Release(_)
    );
    let request = (name.clone(), command);
    let deadline = Instant::now() + limits::TRANSFER_LEASE_DEADLINE;

    let result = loop {
        let view = api.node.view();
        if view.operational.pause.is_some() {
            let detail = "all jobs are paused, including this transfer";
            return Err(Problem::new(ProblemCode::PreconditionFailed, detail).with_hint("run `argosy node job resume`"));
        }

        let mut result = Err(TransferError::NotRunning);
        if let Some(node) = view
            .operational
            .leases
            .get(&Transfer::job_id(name))
            .and_then(|lease| lease.node)
        {
            let timeout = COMMAND_TIMEOUT + limits::PEER_DEADLINE;
            match api.node.call(node, COMMAND_ROUTE, &request, timeout).await {
                Ok(reply) => result = reply,
                Err(error @ CallError::Message(..)) => {
                    return Err(Problem::internal(error));
                }
                // Repeating a retry could send a file again that is in doubt once more.
                Err(error) if is_change => {
                    let detail = format!("the node that runs the transfer did not reply: {error}");
                    return Err(Problem::new(ProblemCode::OutcomeUnknown, detail));
                }
                Err(_) => {}
            }
        }

        if !matches!(result, Err(TransferError::NotRunning)) || Instant::now() >= deadline {
            break result;
        }
        tokio::time::sleep(limits::RETRY_DELAY).await;
    };

    result.map_err(|error| {
        let kind = match error {
            TransferError::NotRunning => ProblemCode::Unavailable,
            TransferError::CannotResend(_) | TransferError::Replaced(_) | TransferError::Busy(_) => {
                ProblemCode::PreconditionFailed
            }
            TransferError::OwnFile(_) => ProblemCode::Forbidden,
            TransferError::UnknownFile(..) => ProblemCode::NotFound,
            TransferError::TimedOut if is_change => ProblemCode::OutcomeUnknown,
            TransferError::TimedOut | TransferError::Failed(_) => ProblemCode::NodeOperationFailed,
        };
        Problem::from_error(kind, &error)
    })
}

/// Like [`execute`], and records the request as `action`.
pub(crate) async fn execute_and_record(
    call: &Call,
    name: &Name,
    action: &'static str,
    command: TransferCommand,
) -> Result<TransferReply, Problem> {
    let named = match &command {
        TransferCommand::Change { paths, .. } => paths.as_slice(),
        TransferCommand::Release(request) => request.paths.as_slice(),
        _ => &[],
    };
    let mut paths = Vec::from_iter(named.iter().map(|path| Some(path.to_string())));
    if paths.is_empty() {
        paths.push(None);
    }

    let id = call.node.view().transfers.get(name).map(|transfer| transfer.id);
    let result = execute(call, name, command).await;
    let changed = result.as_ref().ok().and_then(TransferReply::changed_files);

    for path in paths {
        call.node.journal.record_for(
            id,
            Event::TransferRequested {
                request: call.caller.audit(&result),
                transfer: name.clone(),
                action,
                path,
                count: changed.map(|changed| changed.count + changed.remaining),
            },
        );
    }

    result
}

fn wrong_reply() -> Problem {
    Problem::internal("the node that runs the transfer sent the wrong type of reply")
}

async fn run(call: Call, RunTransfer { name, dry_run }: RunTransfer) -> Result<Run, Problem> {
    call.confirm_role().await?;
    let transfer = find_current(&call, &name).await?;
    if let Some(partner) = call.node.view().partner_pausing(&transfer.spec) {
        let detail = format!("transfer `{name}` cannot run, because its partner is disabled");
        let problem = Problem::new(ProblemCode::PreconditionFailed, detail);
        return Err(problem.with_hint(format!("run `argosy partner enable {partner}`")));
    }

    let pause = call.node.view().pause_of(&transfer, call.node.clock.now());
    let reply = if dry_run.dry_run {
        execute(&call, &name, TransferCommand::DryRun).await?
    } else if let Some(pause) = pause {
        if !call.view().contains(pause.by.kind, &pause.by.name) {
            let detail = format!("transfer `{name}` waits for a partner that is paused");
            return Err(Problem::new(ProblemCode::PreconditionFailed, detail));
        }
        let problem = Problem::new(ProblemCode::PreconditionFailed, format!("{} is paused", pause.by));
        return Err(problem.with_hint(format!("run `argosy {} resume {}`", pause.by.kind, pause.by.name)));
    } else {
        run_to_completion(async move { execute_and_record(&call, &name, "run", TransferCommand::Run).await }).await?
    };
    match reply {
        TransferReply::Started(requested_at) => Ok(Run::Started { requested_at }),
        TransferReply::Plan(plan) => Ok(Run::Plan(plan)),
        _ => Err(wrong_reply()),
    }
}

async fn list(call: Call, ListTransferFiles { name, filter, page }: ListTransferFiles) -> Result<FilePage, Problem> {
    find_current(&call, &name).await?;
    let command = TransferCommand::List {
        state: filter.state,
        limit: page_size(&page).min(MAX_FILES),
        after: page.after,
    };
    match execute(&call, &name, command).await? {
        TransferReply::Files(mut page) => {
            for held in page.files.iter_mut().filter_map(|file| file.held.as_mut()) {
                let resender = held
                    .resent_by
                    .iter()
                    .map(|name| format!("{ADMINISTRATOR_SENDER}{name}"));
                let senders = Vec::from_iter(resender.chain(held.sender.clone()));
                held.is_own = alerts::files::is_own_file(&call, &name, &senders);
            }
            Ok(page)
        }
        _ => Err(wrong_reply()),
    }
}

async fn change(call: Call, name: Name, selection: FileSelection, action: FileAction) -> Result<ChangedFiles, Problem> {
    call.confirm_role().await?;
    let FileSelection {
        mut paths,
        all,
        sha256,
        ids,
    } = selection;
    if all != paths.is_empty() || paths.len() > MAX_FILES {
        let reason =
            format!("must have either `paths`, a list of up to {MAX_FILES} paths, or `all` with the value true");
        return Err(Problem::invalid("", reason));
    }
    paths.sort();
    paths.dedup();
    find_current(&call, &name).await?;

    let command = if action == FileAction::Release {
        TransferCommand::Release(Box::new(ReleaseRequest {
            paths,
            sha256,
            ids,
            actor: call.caller.to_string(),
            person: Person::of(&call.node.view(), &call.caller.actor),
        }))
    } else {
        let actor = Some(call.caller.to_string());
        TransferCommand::Change { action, paths, actor }
    };
    let reply = execute_and_record(&call, &name, action.as_str(), command).await?;
    reply.changed_files().ok_or_else(wrong_reply)
}
