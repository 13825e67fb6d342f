//! The access that a cluster has withdrawn, in a form that a copy from an earlier backup can catch up with.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::tables::revocations::CredentialDigest;
use super::{Kind, ObjectKey, Precondition, Spec, Transaction, View};
use crate::ids::Name;

/// The kinds whose objects can be disabled, so that nobody logs in through them.
const DISABLED_KINDS: [Kind; 5] = [
    Kind::Account,
    Kind::Administrator,
    Kind::Gateway,
    Kind::IdentityProvider,
    Kind::Partner,
];
/// The kinds that have credentials with which somebody logs in.
const REVOKED_KINDS: [Kind; 3] = [Kind::Account, Kind::Administrator, Kind::ApiToken];

/// What no longer gives access.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Withdrawals {
    disabled: BTreeSet<ObjectKey>,
    /// The credentials that were replaced, removed, or deleted with their object.
    revoked: Vec<(ObjectKey, BTreeSet<CredentialDigest>)>,
}

impl Withdrawals {
    /// Collects them from `view`. This decodes every account.
    pub fn of(view: &View) -> Self {
        let mut disabled = BTreeSet::new();
        for kind in DISABLED_KINDS {
            let names = view.objects(kind).names(None).filter_map(|name| Name::parse(name).ok());
            let keys = names.map(|name| ObjectKey { kind, name });
            disabled
                .extend(keys.filter(|key| view.object(key).is_some_and(|object| object.spec.has_logins_disabled())));
        }

        // A copy only disables what was deleted, because a deletion also decides about files.
        let emptied = view.operational.revocations.all().map(|(key, _)| key);
        let removed = view.operational.removals.values().map(|removal| &removal.owner);
        let is_deleted = |key: &&ObjectKey| DISABLED_KINDS.contains(&key.kind) && !view.contains(key.kind, &key.name);
        disabled.extend(emptied.chain(removed).filter(is_deleted).cloned());

        let records = view.operational.revocations.all();
        let records = records.filter(|(key, _)| REVOKED_KINDS.contains(&key.kind));
        let revoked = records.map(|(key, records)| (key.clone(), records.iter().map(|record| record.digest).collect()));
        Self {
            disabled,
            revoked: revoked.collect(),
        }
    }

    /// Returns the change that withdraws the same access in `view`. It is empty if that has been done.
    pub fn catch_up(&self, view: &View) -> Transaction {
        let none = BTreeSet::new();
        let revoked = BTreeMap::from_iter(self.revoked.iter().map(|(key, digests)| (key, digests)));
        let keys = BTreeSet::from_iter(self.disabled.iter().chain(revoked.keys().copied()));

        let mut transaction = Transaction::default();
        for key in keys {
            let Some(object) = view.object(key) else { continue };
            let mut spec = object
                .spec
                .clone()
                .without_credentials(revoked.get(key).copied().unwrap_or(&none));
            if self.disabled.contains(key)
                && let Some(spec) = &mut spec
            {
                disable(spec);
            }

            match spec {
                Some(spec) if spec == object.spec => continue,
                Some(spec) => transaction.puts.push((key.name.clone(), spec)),
                None => transaction.deletes.push(key.clone()),
            }
            transaction
                .expected
                .push((key.clone(), Precondition::Revision(object.revision)));
        }
        transaction
    }
}

fn disable(spec: &mut Spec) {
    match spec {
        Spec::Account(account) => account.enabled = false,
        Spec::Administrator(administrator) => administrator.enabled = false,
        Spec::Gateway(gateway) => gateway.enabled = false,
        Spec::IdentityProvider(provider) => provider.enabled = false,
        Spec::Partner(partner) => partner.enabled = false,
        _ => {}
    }
}
