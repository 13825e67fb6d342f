//! Computes the effects of a transaction, for dry runs and rollbacks.
//!
//! The catalog itself validates a dry run, on a copy of the current state.

use std::collections::BTreeMap;

use argosy_model::catalog::{ObjectKey, Outcome, Transaction, View};
use axum::response::Response;
use http::StatusCode;
use serde_json::{Value, json};

use super::diff::ObjectDiff;
use super::propose;
use crate::AdminApi;
use crate::problem::Problem;
use crate::security::authn::Caller;

/// Returns the effect that `transaction` would have on each object that it puts or deletes.
pub fn differences(view: &View, transaction: &Transaction) -> Vec<ObjectDiff> {
    let mut after = BTreeMap::new();
    for key in &transaction.deletes {
        after.insert(key.clone(), None);
    }
    for (name, spec) in &transaction.puts {
        let key = ObjectKey {
            kind: spec.kind(),
            name: name.clone(),
        };
        after.insert(key, Some(spec));
    }
    after
        .into_iter()
        .map(|(key, after)| {
            let before = view.object(&key).map(|object| object.spec);
            ObjectDiff::between(key, before.as_ref(), after)
        })
        .collect()
}

/// Returns the plan as JSON, with a count of each action.
pub fn to_json(plan: &[ObjectDiff]) -> Value {
    let mut counts = BTreeMap::from([("create", 0), ("update", 0), ("delete", 0), ("unchanged", 0)]);
    for difference in plan {
        *counts.entry(difference.action).or_default() += 1;
    }
    json!({ "changes": plan.iter().map(ObjectDiff::to_json).collect::<Vec<_>>(), "counts": counts })
}

/// Responds with the plan of `transaction` without applying it. A rejection produces the same problem as a real change.
pub async fn dry_run(
    api: &AdminApi,
    caller: &Caller,
    view: &View,
    transaction: Transaction,
) -> Result<Response, Problem> {
    let plan = to_json(&differences(view, &transaction));
    if let Err(problem) = propose::check_safety(api, caller, &transaction).await {
        return Err(problem.with("plan", plan));
    }
    let proposal = api.node.propose(transaction.clone());
    match proposal.by(caller.actor.clone(), caller.origin.address()).dry_run(view) {
        Outcome::Rejected(rejection) => Err(propose::rejection_to_problem(&rejection, &transaction).with("plan", plan)),
        Outcome::Applied => {
            let body = json!({ "dry_run": true, "revision": view.revision, "plan": plan });
            Ok(propose::json_response(StatusCode::OK, &body))
        }
    }
}
