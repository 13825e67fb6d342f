//! `/api/v1/change-requests`: lists, reviews, approves and rejects the changes that need a second administrator.

use std::sync::Arc;

use argosy_api::approval::{
    self as api, ApproveChangeRequest, GetChangeRequest, IssuedPasswords, ListChangeRequests, ListIssuedPasswords,
    RejectChangeRequest, RequestPage, RequestReview, RequestState,
};
use argosy_api::changes::Changed;
use argosy_api::options::{Consistency, ReadOptions};
use argosy_api::{Problem, ProblemCode};
use argosy_model::catalog::tables::change_requests::ChangeRequest;
use argosy_model::catalog::{ApprovalOptions, Decision, Kind, ObjectKey, Outcome, Spec, Transaction, Violation};
use argosy_node::local_user;
use futures_util::FutureExt;

use crate::changes::approval::describe;
use crate::changes::{observed, plan, propose};
use crate::request::dispatch::{Call, Route, route};
use crate::request::options::{self, cut_page, page_size, read_view};
use crate::security::authn::Caller;
use crate::{limits, problem};

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(list),
        route(show),
        route(approve),
        route(reject),
        route(list_issued_passwords),
    ]
}

async fn list_issued_passwords(call: Call, request: ListIssuedPasswords) -> Result<IssuedPasswords, Problem> {
    let view = read_view(&call, &request.read).await?;
    let administrators = argosy_review::issued_passwords(&view);
    Ok(IssuedPasswords { administrators })
}

async fn list(
    call: Call,
    ListChangeRequests { read, filter, page }: ListChangeRequests,
) -> Result<RequestPage, Problem> {
    let limit = page_size(&page);
    let after = options::cursor(&page, |text| text.parse().ok())?;
    read_view(&call, &read).await?;
    let view = call.node.view();
    let now = call.node.clock.now();
    let all = view
        .change_requests
        .all
        .range(..after.unwrap_or(u64::MAX))
        .rev()
        .map(|(_, request)| request);
    let visible = all
        .filter(|request| request.is_visible_to(&call.caller.rights))
        .map(|request| describe(&view, request, now));
    let selected = visible.filter(|request| filter.state.is_none_or(|state| request.state == state));
    let mut requests = Vec::from_iter(selected.take(limit + 1));
    let next = cut_page(&mut requests, limit).map(|last| last.id.to_string());
    Ok(RequestPage { requests, next })
}

async fn find(call: &Call, id: u64, read: &ReadOptions) -> Result<Arc<ChangeRequest>, Problem> {
    read_view(call, read).await?;
    let request = call.node.view().change_requests.all.get(&id).cloned();
    let missing = || problem::from_rejection(&Violation::UnknownChangeRequest { id }.into());
    request
        .filter(|request| request.is_visible_to(&call.caller.rights))
        .ok_or_else(missing)
}

/// Returns what the request would change, unless it is no longer pending.
fn pending_transaction(call: &Call, request: &ChangeRequest) -> Option<Transaction> {
    let is_pending = request.state(&call.node.view(), call.node.clock.now()) == RequestState::Pending;
    if !is_pending {
        return None;
    }
    Some(request.command()?.transaction.clone())
}

/// Plans `transaction` as far as the caller sees its effects, whether or not the caller could make it.
async fn review(call: &Call, transaction: Transaction) -> Result<plan::Review, Problem> {
    plan::review(call, &reader(call), transaction).boxed().await
}

/// Returns a caller who sees what this one sees, and may make any change.
fn reader(call: &Call) -> Caller {
    Caller {
        actor: local_user::node_actor(&call.node.name),
        approval: ApprovalOptions::default(),
        ..call.caller.clone()
    }
}

fn decision(request: u64, approves: bool) -> Transaction {
    Transaction {
        decision: Some(Decision { request, approves }),
        ..Transaction::default()
    }
}

async fn show(call: Call, GetChangeRequest { id, read }: GetChangeRequest) -> Result<RequestReview, Problem> {
    let request = find(&call, id, &read).await?;
    let view = call.node.view();
    let transaction = pending_transaction(&call, &request);

    let objection = |approves| {
        let proposal = call
            .node
            .propose(decision(id, approves))
            .by(call.caller.actor.clone(), None);
        let Outcome::Rejected(rejection) = plan::try_on(&view, proposal) else {
            return None;
        };
        Some(propose::rejection_to_problem(
            &call,
            &call.caller,
            &rejection,
            &transaction.clone().unwrap_or_default(),
        ))
    };

    let mut shown = RequestReview {
        request: describe(&view, &request, call.node.clock.now()),
        plan: None,
        digest: None,
        obstacle: objection(true).map(|problem| problem.to_string()),
        can_reject: objection(false).is_none(),
    };

    let Some(transaction) = transaction else {
        let changed = request
            .changed_object(&view)
            .filter(|key| call.view().contains(key.kind, &key.name));
        shown.obstacle = changed.map(|key| format!("{key} has changed since the request was made"));
        return Ok(shown);
    };

    match review(&call, transaction).await {
        Ok(reviewed) => {
            shown.plan = Some(reviewed.plan);
            shown.digest = Some(reviewed.digest);
        }
        Err(mut problem) => {
            shown.obstacle.get_or_insert(problem.to_string());
            shown.plan = problem.members.plan.take();
        }
    }

    Ok(shown)
}

async fn approve(
    call: Call,
    ApproveChangeRequest { id, write, approval }: ApproveChangeRequest,
) -> Result<Changed, Problem> {
    let wait = options::wait(&write)?;
    let request = find(&call, id, &ReadOptions::default()).await?;

    // The catalog says why a request that is not pending cannot be approved.
    let transaction = pending_transaction(&call, &request).unwrap_or_default();
    propose::check_safety(&call, &call.caller, &transaction).await?;
    for (name, spec) in &transaction.puts {
        let usable = super::rollback::check_secrets(&call, &ObjectKey::new(spec.kind(), name), spec).await;
        usable.map_err(|problem| problem.with_hint("request the change again"))?;
    }

    if transaction.keys().next().is_some() || !transaction.file_requests.is_empty() {
        // What cannot be reviewed cannot be approved, with or without a digest.
        let current = review(&call, transaction.clone()).await?.digest;
        if approval.digest.is_some_and(|reviewed| reviewed != current) {
            let detail = "the change would now have other effects than those that you reviewed; nothing was changed";
            return Err(Problem::new(ProblemCode::PreconditionFailed, detail).with_hint("review it again"));
        }

        // Files can have arrived in a folder, and a port can have been taken, since the request.
        observed::check(&call, &reader(&call), &transaction).boxed().await?;
    }

    let new_account = match &transaction.puts[..] {
        [(name, Spec::Account(_))] if !call.view().contains(Kind::Account, name) => Some(name),
        _ => None,
    };
    let before = call.node.view();

    let revision = propose::commit(&call, &call.caller, decision(id, true)).await?;
    let committed = propose::follow_up(&call, &call.caller, before, &transaction, revision, wait);
    let mut changed = committed.boxed().await;

    if let Some(name) = new_account {
        let _ = call.node.applied(revision, limits::READ_DEADLINE).await;
        let failures = crate::routes::accounts::access::create_granted_folders(&call, name).await;
        changed.warnings.extend(failures);
    }

    Ok(changed)
}

async fn reject(call: Call, RejectChangeRequest { id }: RejectChangeRequest) -> Result<api::ChangeRequest, Problem> {
    find(&call, id, &ReadOptions::default()).await?;
    let revision = propose::commit(&call, &call.caller, decision(id, false)).await?;
    let local = ReadOptions {
        consistency: Consistency::Local,
        min_revision: Some(revision),
    };
    let request = find(&call, id, &local).await?;
    Ok(describe(&call.node.view(), &request, call.node.clock.now()))
}
