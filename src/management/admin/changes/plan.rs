//! Computes the effects of a transaction, for dry runs and rollbacks.
//!
//! The catalog itself validates a dry run, on a copy of the current state.

use std::collections::BTreeMap;

use argosy_api::Problem;
use argosy_api::changes::{Action, Changed, Plan, Planned};
use argosy_catalog::Catalog;
use argosy_model::catalog::{ApprovalOptions, ObjectKey, Outcome, Transaction, View};
use argosy_node::Proposal;
use argosy_review::Change;
use argosy_util::crypto::sha256;
use argosy_util::task::in_place;
use futures_util::FutureExt;

use super::observed::released_files::EnabledPartners;
use super::partner_folders::PartnerFolders;
use super::{observed, propose};
use crate::AdminApi;
use crate::changes::diff;
use crate::security::authn::Caller;

/// Returns the effect that `transaction` would have on each object that it puts or deletes.
pub fn of(view: &View, transaction: &Transaction) -> Plan {
    let mut after: BTreeMap<_, _> = transaction.deletes.iter().map(|key| (key.clone(), None)).collect();
    for (name, spec) in &transaction.puts {
        let kind = spec.kind();
        let name = name.clone();
        after.insert(ObjectKey { kind, name }, Some(spec));
    }
    let mut plan = Plan::default();
    plan.counts
        .extend([Action::Create, Action::Update, Action::Delete, Action::Unchanged].map(|action| (action, 0)));
    for (key, after) in after {
        let before = view.object(&key).map(|object| object.spec);
        let change = diff::between(key, before.as_ref(), after);
        *plan.counts.entry(change.action).or_default() += 1;
        plan.changes.push(change);
    }
    plan
}

/// Returns the outcome that `proposal` would have on `view`. That can take seconds, during which other tasks continue.
pub fn try_on(view: &View, proposal: Proposal<'_>) -> Outcome {
    in_place(|| Catalog::dry_run(view, &proposal.into_command()))
}

/// What a transaction would lead to.
pub struct Preview {
    /// The states before and after it.
    pub change: Change,
    /// Whether it would be stored as a change request.
    pub needs_approval: bool,
}

/// Tries `transaction` on this node's view. A rejection produces the same problem as a real change.
pub async fn preview(api: &AdminApi, caller: &Caller, mut transaction: Transaction) -> Result<Preview, Problem> {
    propose::check_safety(api, caller, &transaction).await?;
    transaction.approval = ApprovalOptions {
        reason: Some(String::new()),
        ..caller.approval.clone()
    };
    let view = api.node.view();
    let proposal = api.node.propose(transaction.clone());
    let proposal = proposal.by(caller.actor.clone(), caller.origin.address());
    let outcome = try_on(&view, proposal);
    if let Outcome::Rejected(rejection) = &outcome {
        return Err(propose::rejection_to_problem(api, caller, rejection, &transaction));
    }
    Ok(Preview {
        change: in_place(|| Change::new(view, &transaction, caller.tenants()))?,
        needs_approval: outcome == Outcome::Requested,
    })
}

/// Responds with the plan of `transaction` and its findings, without applying it.
pub async fn dry_run(api: &AdminApi, caller: &Caller, transaction: Transaction) -> Result<Changed<Planned>, Problem> {
    observed::check(api, caller, &transaction).await?;
    let review = review(api, caller, transaction).boxed().await?;
    Ok(Changed {
        revision: review.revision,
        details: Planned {
            dry_run: true,
            needs_approval: review.needs_approval,
            plan: Some(review.plan),
            skipped: None,
        },
        ..Changed::default()
    })
}

/// A plan with all its findings.
pub struct Review {
    /// The plan.
    pub plan: Plan,
    /// Identifies all of `plan`, except for the findings that depend on the time or on what other servers respond.
    pub digest: String,
    revision: u64,
    needs_approval: bool,
}

/// Reviews `transaction` without applying it.
pub async fn review(api: &AdminApi, caller: &Caller, transaction: Transaction) -> Result<Review, Problem> {
    let mut plan = in_place(|| with_implied_deletes(api, caller, transaction.clone()));
    let folders = PartnerFolders::added_by(&api.node.view(), &transaction);
    let enabled = EnabledPartners::by(&api.node.view(), &transaction);

    let preview = preview(api, caller, transaction).boxed().await;
    let Preview { change, needs_approval } = preview.map_err(|problem| problem.with_plan(plan.clone()))?;

    let mut reviewed = compare(api, &change).await?;
    plan.findings = reviewed.findings.clone().finish();
    plan.access = reviewed.access;

    let encoded = serde_json::to_vec(&plan).map_err(Problem::internal)?;
    let digest = hex::encode(sha256(&encoded));

    observed::add(api, &change, &folders, &mut reviewed.findings)
        .boxed()
        .await;
    enabled.count_files(api, &mut reviewed.findings).boxed().await;
    plan.findings = reviewed.findings.finish();

    Ok(Review {
        plan,
        digest,
        revision: change.before.revision,
        needs_approval: needs_approval && !(change.keys.is_empty() && change.file_requests.is_empty()),
    })
}

/// Runs the review of `change` on a blocking thread.
pub async fn compare(api: &AdminApi, change: &Change) -> Result<argosy_review::Review, Problem> {
    let permit = api.review_permits.acquire().await;
    let change = change.clone();

    let reviewed = argosy_util::task::blocking(move || {
        let _permit = permit;
        argosy_review::review(&change)
    });
    reviewed
        .await
        .map_err(|_| Problem::internal("failed to review the change"))?
}

/// Plans `transaction` together with what the catalog deletes because of it, such as the second factor of an account.
fn with_implied_deletes(api: &AdminApi, caller: &Caller, mut transaction: Transaction) -> Plan {
    let view = api.node.view();
    let proposal = api.node.propose(transaction.clone());
    let command = proposal.by(caller.actor.clone(), None).into_command();
    let mut implied = Catalog::implied_deletes(&view, &command);
    let visible = caller.visible(view);
    implied.retain(|key| visible.contains(key.kind, &key.name));
    transaction.deletes.extend(implied);
    of(&visible, &transaction)
}
