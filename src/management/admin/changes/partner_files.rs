//! Restores the files of partners and accounts in a rollback, and waits for the job that moves or deletes them.

use std::time::Duration;

use argosy_api::{Problem, ProblemCode};
use argosy_model::catalog::tables::removals::{FileRequest, RemovalState};
use argosy_model::catalog::{Kind, Outcome, Rejection, Rights, Transaction, View, Violation};
use tokio::time::Instant;

use super::history::ChangedObjects;
use super::plan;
use crate::security::authn::Caller;
use crate::{AdminApi, limits};

/// How long a response waits for the files to be moved or deleted.
const MAX_WAIT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the requests that move back the files of the partners and accounts that a rollback restores. Adds what it cannot restore
/// to `warnings`.
///
/// # Errors
/// Fails if a new one has the name of one, whose users would then get the new one's files.
pub fn restore(view: &View, changes: &ChangedObjects, warnings: &mut Vec<String>) -> Result<Vec<FileRequest>, Problem> {
    let mut requests = Vec::new();

    for (key, change) in changes
        .iter()
        .filter(|(key, change)| matches!(key.kind, Kind::Partner | Kind::Account) && !change.has_moved)
    {
        let Some(original) = &change.original else { continue };
        let removal = view.operational.removals.of(original.id);
        let is_kept = removal.is_some();
        if key.kind == Kind::Account && !is_kept {
            continue;
        }

        match &change.current {
            Some(current) if current.id == original.id => {}
            Some(_) if is_kept => {
                let detail = format!("{key} has been deleted since, and a new {} has its name", key.kind);
                return Err(Problem::new(ProblemCode::Invalid, detail)
                    .with_hint("delete the new one first, or roll back only the other objects"));
            }
            Some(_) => warnings.push(format!(
                "{key} was deleted and created again; the earlier settings will apply to the present files"
            )),
            None if key.kind == Kind::Account => requests.push(FileRequest::Restore(original.id)),
            None => {
                requests.push(FileRequest::Restore(original.id));
                if !is_kept {
                    warnings.push(format!(
                        "{key}: no files are kept from that revision, so none are restored"
                    ));
                }
                warnings.push(format!(
                    "{key}: partial uploads, share links and the records of AS2 messages are not restored"
                ));
                if !removal.is_some_and(|removal| removal.identities.iter().any(|own| own.id == original.id)) {
                    warnings.push(format!(
                        "{key}: its history and the records of its transfers are gone, so a transfer that keeps its \
                         source files sends them again"
                    ));
                }
            }
        }
    }

    Ok(requests)
}

/// Adds what holds up the work on the files of deleted partners to the `problem` of a change that must wait for it.
pub fn explain_delay(view: &View, rights: &Rights, mut problem: Problem) -> Problem {
    let mut reasons = Vec::new();
    for removal in view.operational.removals.values() {
        if removal.state != RemovalState::Kept
            && removal.is_visible_to(view, rights)
            && let Some(error) = removal.error(view)
            && !reasons.contains(&error)
            && reasons.len() < limits::MAX_WARNINGS
        {
            reasons.push(error);
        }
    }
    if reasons.is_empty() {
        return problem;
    }
    problem.detail = format!("{}: {}", problem.detail, reasons.join("; "));
    problem.with_hint(
        "until then, give new objects another name and another folder; `argosy partner deleted` shows the state",
    )
}

/// Waits briefly while the catalog would refuse `transaction` because the files of an earlier deletion are being moved.
pub async fn wait_for_earlier(api: &AdminApi, caller: &Caller, transaction: &Transaction) {
    let deadline = Instant::now() + MAX_WAIT;

    while Instant::now() < deadline {
        let view = api.node.view();
        let mut removals = view.operational.removals.values();
        let is_progressing =
            removals.any(|removal| removal.state != RemovalState::Kept && removal.error(&view).is_none());
        if !is_progressing || view.operational.pause.is_some() {
            return;
        }

        let proposal = api.node.propose(transaction.clone()).by(caller.actor.clone(), None);
        let outcome = plan::try_on(&view, proposal);
        if !matches!(
            outcome,
            Outcome::Rejected(Rejection::Invalid(Violation::RemovalPending { .. }))
        ) {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits briefly for the work on files that `revision` has recorded, and returns a warning for what remains.
///
/// The deletion of an account is a revocation, and does not wait.
pub async fn wait(api: &AdminApi, before: &View, transaction: &Transaction, revision: u64) -> Vec<String> {
    let partners = transaction.deletes.iter().filter(|key| key.kind == Kind::Partner);
    let mut owners = Vec::from_iter(partners.filter_map(|key| Some(before.partners.get(&key.name)?.id)));
    for request in &transaction.file_requests {
        if let FileRequest::Purge(id) | FileRequest::Restore(id) = request {
            owners.push(*id);
        }
    }
    if owners.is_empty() {
        return Vec::new();
    }

    let deadline = Instant::now() + MAX_WAIT;
    let _ = api.node.applied(revision, limits::READ_DEADLINE).await;

    loop {
        let view = api.node.view();
        let mut warnings = Vec::new();
        let mut is_progressing = false;
        for id in &owners {
            if let Some(removal) = view.operational.removals.of(*id)
                && removal.state != RemovalState::Kept
            {
                is_progressing |= removal.error(&view).is_none() && view.operational.pause.is_none();
                let state = removal
                    .error(&view)
                    .unwrap_or("`argosy partner deleted` shows its state");
                warnings.push(format!(
                    "the work on the files of {} has not finished; {state}",
                    removal.owner
                ));
            }
        }

        if !is_progressing || Instant::now() >= deadline {
            warnings.truncate(limits::MAX_WARNINGS);
            return warnings;
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
