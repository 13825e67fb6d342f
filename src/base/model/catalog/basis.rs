//! Identifies the state from which a change was planned, so that the catalog can reject the plan of a node that is behind.

use argosy_util::crypto::short_hash;

use super::{Kind, ObjectKey, Spec, Transaction, View};
use crate::ids::Name;

/// The sums of the hashes of all objects' revisions. They follow from the objects, and are not stored.
///
/// A put has a revision that no other change has, so every put and every delete changes a sum.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RevisionSums {
    /// These kinds change all the time, and also without an administrator.
    accounts_and_bans: u64,
    others: u64,
}

impl RevisionSums {
    /// Returns a number that changes with every object.
    pub fn digest(self) -> u64 {
        self.accounts_and_bans.wrapping_add(self.others)
    }

    /// Records that an object of `kind` goes from the revision `old` to `new`. `None` is a missing object.
    pub fn replace(&mut self, kind: Kind, old: Option<u64>, new: Option<u64>) {
        let sum = match kind {
            Kind::Account | Kind::Ban => &mut self.accounts_and_bans,
            _ => &mut self.others,
        };
        let hash = |revision: Option<u64>| revision.map_or(0, |revision| short_hash(&revision.to_be_bytes()));
        *sum = sum.wrapping_sub(hash(old)).wrapping_add(hash(new));
    }
}

impl View {
    /// Returns a digest of everything in this view on which the plan of `transaction` can depend.
    ///
    /// That is every object, and the records of those that `transaction` names. Other accounts and bans are left out
    /// where they cannot matter, so that concurrent changes to accounts do not conflict.
    pub fn basis_of(&self, transaction: &Transaction) -> u64 {
        let mut bytes = Vec::from(self.revision_sums.others.to_be_bytes());
        if self.depends_on_other_accounts(transaction) {
            bytes.extend(self.revision_sums.accounts_and_bans.to_be_bytes());
        }

        let expected = transaction.expected.iter().map(|(key, _)| key.clone());
        let applied = transaction.applied.iter().map(|(key, _)| key.clone());
        for key in transaction.keys().chain(expected).chain(applied) {
            self.write_state(&key, &mut bytes);
        }

        short_hash(&bytes)
    }

    fn depends_on_other_accounts(&self, transaction: &Transaction) -> bool {
        // A new home is compared with those of other accounts.
        let is_independent = |name: &Name, spec: &Spec| match spec {
            Spec::Account(new) => {
                new.home.is_none() || self.accounts.get(name).is_some_and(|old| old.spec.home == new.home)
            }
            Spec::Ban(_) => true,
            _ => false,
        };

        transaction.replay.is_some()
            || !transaction.deletes.is_empty()
            || !transaction.puts.iter().all(|(name, spec)| is_independent(name, spec))
    }

    /// Appends the revision of `key` and its records, which also show an object that was created and deleted again.
    fn write_state(&self, key: &ObjectKey, bytes: &mut Vec<u8>) {
        let records = self.operational.last_applied.get(key);
        let deleted = records.and_then(|records| records.deleted.as_ref());

        let revisions = [
            self.revision_of(key),
            self.operational.revocations.revision_of(key),
            deleted.map(|(revision, _)| *revision),
        ];
        for revision in revisions {
            bytes.extend(revision.unwrap_or_default().to_be_bytes());
        }

        for record in records.into_iter().flat_map(|records| &records.sources) {
            bytes.extend_from_slice(record.source.as_bytes());
            bytes.extend_from_slice(record.digest.as_bytes());
            bytes.extend(record.export.unwrap_or_default().to_be_bytes());
            bytes.push(u8::from(record.by_owner));
        }
    }
}
