//! Revokes the share links that a change to the configuration ends.

use std::collections::BTreeSet;

use argosy_model::catalog::tables::shares::Share;
use argosy_model::catalog::{Kind, Transaction, View};
use argosy_model::clock::UnixMillis;
use argosy_model::path::fold_case;
use argosy_state_machine::Change;

use super::Touched;

/// Ends those links in `next`.
pub(super) fn follow(
    before: &View,
    next: &mut View,
    touched: &Touched,
    transaction: &Transaction,
    at: UnixMillis,
) -> Vec<Change> {
    let mut changes = Vec::new();
    let mut shares = next.operational.shares.clone();

    // Links end with their account, and with the password that may have created them.
    let deleted = touched
        .iter()
        .filter(|(key, put)| key.kind == Kind::Account && put.is_none());
    for name in before.accounts_losing_links(transaction) {
        shares.revoke_account(&name.clone().into(), at, &mut changes);
    }
    for (key, _) in deleted {
        shares.remove_account(&key.name.clone().into(), &mut changes);
    }

    // The links of external users end with their provider, and when it can no longer tell who has left.
    for key in touched.keys().filter(|key| key.kind == Kind::IdentityProvider) {
        let can_look_up = |view: &View| {
            view.identity_providers
                .get(&key.name)
                .map(|provider| provider.spec.can_look_up())
        };
        if can_look_up(next) < can_look_up(before) {
            shares.remove_provider(&key.name, &mut changes);
        }
    }

    let names = names_of_reassigned_folders(before, next, touched);
    if !names.is_empty() {
        // The names keep most links from being looked up.
        let may_be_affected = |share: &Share| {
            let mut components = share.location.path.components().chain([&b""[..]]);
            components.any(|name| names.contains(&fold_case(name)))
        };
        shares.revoke_selected(
            |share| may_be_affected(share) && changes_partner(before, next, share),
            at,
            &mut changes,
        );
    }

    next.operational.shares = shares;
    changes
}

/// Returns the last names of the folders that a partner gains or loses, without case. That of a root is empty.
fn names_of_reassigned_folders(before: &View, next: &View, touched: &Touched) -> BTreeSet<Vec<u8>> {
    let mut names = BTreeSet::new();

    for key in touched.keys().filter(|key| key.kind == Kind::Partner) {
        let owned = |view: &View| {
            let partner = view.partners.get(&key.name);
            BTreeSet::from_iter(partner.iter().flat_map(|partner| partner.spec.locations()))
        };

        for folder in owned(before).symmetric_difference(&owned(next)) {
            names.insert(fold_case(folder.path.file_name().unwrap_or_default()));
        }
    }

    names
}

/// Returns whether the folder of `share` now has another owner, and the link is not that owner's or the earlier one's.
///
/// A link to files stays, because it gives only the versions that were sent.
fn changes_partner(before: &View, next: &View, share: &Share) -> bool {
    let owners = [before, next].map(|view| view.folder_owner(&share.location).map(|partner| partner.id));
    if owners[0] == owners[1] || !share.target.files().is_empty() {
        return false;
    }

    let own = next.partner_of(Kind::Account, share.account.as_str());
    share.external.is_some() || own.is_none_or(|partner| !owners.contains(&Some(partner.id)))
}
