//! What was revoked stays revoked: a credential or key that has left an object returns only if an owner names it.
//! A file or the history restores other access, such as an `enabled` flag, only to an object that the caller names.

use std::collections::BTreeSet;

use argosy_model::catalog::tables::revocations::{CredentialDigest, Revoked, Revoker};
use argosy_model::catalog::{Actor, Command, Denial, Rejection, Spec, View, Violation};
use argosy_state_machine::Change;

use super::{Touched, budgets};

fn revoker(view: &View, command: &Command) -> Revoker {
    match command.actor {
        Actor::Account { .. } => Revoker::Routine,
        Actor::Root { .. } if !command.transaction.approval.is_from_socket => Revoker::Routine,
        _ if budgets::is_below_owner(view, command) => Revoker::Operator,
        _ => Revoker::Owner,
    }
}

/// Refuses an administrator's change that would bring back a revoked credential or other revoked access.
///
/// Accounts and the tasks of nodes are exempt, because they never restore an earlier state.
pub(super) fn check(before: &View, command: &Command, touched: &Touched) -> Result<(), Rejection> {
    if touched.is_empty() {
        return Ok(());
    }
    let actor = revoker(before, command);
    if actor == Revoker::Routine {
        return Ok(());
    }

    for (key, put) in touched {
        let Some(put) = put else { continue };
        let former = before.revived_holders(key, &put.object.spec);
        if former.is_empty() {
            continue;
        }

        let key = key.clone();
        let holder = before.credential_holder(&key, &put.object.spec);
        match &command.transaction.replay {
            // An edit names its object, and what is entered for a new object is no revival.
            None if actor == Revoker::Owner || !former.contains(&holder) => {}
            Some(_) if holder.is_some() && former != BTreeSet::from([holder]) => {
                return Err(Violation::CredentialOfPredecessor { key }.into());
            }
            Some(replay) if actor == Revoker::Owner && replay.revive.contains(&key) => {}
            Some(_) if actor == Revoker::Owner => return Err(Violation::RevokedCredential { key }.into()),
            _ => return Err(Denial::RevivalByOperator { key }.into()),
        }
    }

    // An edit names its object, so an administrator who may change an object can enable it.
    let Some(replay) = &command.transaction.replay else {
        return Ok(());
    };
    for (key, put) in touched {
        if let Some(put) = put
            && !replay.revive.contains(key)
            && before.restores_access(key, &put.object.spec)
        {
            return Err(Violation::RevokedAccess { key: key.clone() }.into());
        }
    }

    Ok(())
}

/// Records the access that the touched objects lose, forgets what returns, and returns the changed rows.
pub(super) fn follow(
    before: &View,
    next: &mut View,
    revision: u64,
    command: &Command,
    touched: &Touched,
) -> Vec<Change> {
    let mut changes = Vec::new();

    for (key, put) in touched {
        let old = before.object(key).map(|object| object.spec);
        let recorded = before.operational.revocations.of(key);
        if old.is_none() && recorded.is_empty() {
            continue;
        }

        let new = put.as_ref().map(|put| &put.object.spec);
        let credentials = new.map(Spec::credential_digests).unwrap_or_default();
        let trusted = new.map(Spec::trust_digests).unwrap_or_default();
        let mut revoked = recorded.to_vec();
        revoked.retain(|record| !credentials.contains(&record.digest) && !trusted.contains(&record.digest));

        if let Some(old) = &old {
            let mut lost = &old.credential_digests() - &credentials;

            // A deleted object keeps its lists, so that one without credentials can be created again.
            if let Some(new) = new {
                lost.extend(&old.trust_digests() - &trusted);
                if old.outlasts(new) {
                    lost.insert(CredentialDigest::of_lifetime());
                }
            }

            if new.is_none_or(|new| new.outlasts(old) || old.outlasts(new)) {
                revoked.retain(|record| record.digest != CredentialDigest::of_lifetime());
            }

            for digest in lost {
                let password = old.password_hash().filter(|hash| hash.credential_digest() == digest);
                let mut by = revoker(before, command);
                if password.is_some() && !before.operational.revocations.has_self_chosen_password(key) {
                    by = by.max(Revoker::Assignee);
                }

                revoked.push(Revoked {
                    digest,
                    holder: before.credential_holder(key, old),
                    by,
                    password: password.cloned(),
                });
            }
        }

        if revoked != recorded {
            next.operational.revocations.set(key, revoked, revision, &mut changes);
        }
    }

    changes
}
