//! Computes the effects of a transaction, for dry runs and rollbacks.
//!
//! The catalog itself validates a dry run, on a copy of the current state.

use std::collections::BTreeMap;

use argosy_api::Problem;
use argosy_api::changes::{Action, Changed, Plan, Planned};
use argosy_model::catalog::{ObjectKey, Outcome, Transaction, View};

use super::propose;
use crate::AdminApi;
use crate::changes::diff;
use crate::security::authn::Caller;

/// Returns the effect that `transaction` would have on each object that it puts or deletes.
pub fn of(view: &View, transaction: &Transaction) -> Plan {
    let mut after: BTreeMap<_, _> = transaction.deletes.iter().map(|key| (key.clone(), None)).collect();
    for (name, spec) in &transaction.puts {
        let (kind, name) = (spec.kind(), name.clone());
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

/// Responds with the plan of `transaction` without applying it. A rejection produces the same problem as a real change.
pub async fn dry_run(
    api: &AdminApi,
    caller: &Caller,
    view: &View,
    transaction: Transaction,
) -> Result<Changed<Planned>, Problem> {
    let plan = of(view, &transaction);
    if let Err(problem) = propose::check_safety(api, caller, &transaction).await {
        return Err(problem.with_plan(plan));
    }
    let proposal = api.node.propose(transaction.clone());
    match proposal.by(caller.actor.clone(), caller.origin.address()).dry_run(view) {
        Outcome::Rejected(rejection) => Err(propose::rejection_to_problem(&rejection, &transaction).with_plan(plan)),
        Outcome::Applied => Ok(Changed {
            revision: view.revision,
            details: Planned {
                dry_run: true,
                plan: Some(plan),
                skipped: None,
            },
            ..Changed::default()
        }),
    }
}
