//! A password reset revokes what was created with the old password.
//!
//! This module decides what that is. Keys and tokens are part of an account's spec, which the proposer encodes, so the
//! proposer calls [`Account::revoke_created`]. The state machine removes everything else.

use argosy_util::crypto::short_hash;

use super::{Account, AuthorizedKey, Kind, ObjectKey, Spec, TotpOwner, Transaction, View};
use crate::ids::Name;

impl Account {
    /// Returns whether the account has added `key` itself. The key of an invitation counts as an administrator's.
    pub fn is_self_added(&self, key: &AuthorizedKey) -> bool {
        self.self_added_keys.contains(&key_id(key))
    }

    /// Records that the account has added `key` itself.
    pub fn record_self_added(&mut self, key: &AuthorizedKey) {
        self.self_added_keys.push(key_id(key));
    }

    /// Removes the records of keys that the account no longer has.
    pub fn prune_self_added(&mut self) {
        let present = Vec::from_iter(self.keys.iter().map(key_id));
        self.self_added_keys.retain(|id| present.contains(id));
    }

    /// Removes the keys and tokens that the account had created itself in its `previous` version.
    pub fn revoke_created(&mut self, previous: &Self) {
        self.keys.retain(|key| !previous.is_self_added(key));
        self.prune_self_added();

        self.tokens
            .retain(|token| previous.tokens.iter().all(|old| old.secret_hash != token.secret_hash));
    }
}

fn key_id(key: &AuthorizedKey) -> u64 {
    short_hash(key.key.as_bytes())
}

impl View {
    /// Returns the accounts whose share links `transaction` revokes by changing or removing their password.
    pub fn accounts_losing_links<'a>(&self, transaction: &'a Transaction) -> Vec<&'a Name> {
        let mut names = Vec::new();
        for (name, spec) in revoking_puts(transaction) {
            if let Spec::Account(new) = spec
                && self
                    .operational
                    .shares
                    .of_account(&name.clone().into())
                    .next()
                    .is_some()
                && self
                    .accounts
                    .get(name)
                    .is_some_and(|old| new.ends_password_of(&old.spec))
            {
                names.push(name);
            }
        }
        names
    }

    /// Returns the second factors and API tokens that an administrator revokes with the passwords in `transaction`.
    /// Objects that the transaction names are left to it.
    pub fn revoked_by_reset(&self, transaction: &Transaction) -> Vec<ObjectKey> {
        let mut revoked = Vec::new();
        for (name, spec) in revoking_puts(transaction) {
            revoked.extend(self.revoked_second_factor(name, spec));

            if let Spec::Administrator(new) = spec
                && let Some(old) = self.administrators.get(name)
                && old.spec.password != new.password
            {
                let tokens = self.change_requests.tokens_from_password(name);
                revoked.extend(tokens.map(|token| ObjectKey::new(Kind::ApiToken, token)));
            }
        }

        revoked.retain(|key| !transaction.keys().any(|named| named == *key));
        revoked
    }

    /// Returns the second factor that the user `name` has enrolled, if `new` sets a password. Without a password the
    /// factor admits nobody and still protects the user's keys, so it stays until the next password is set.
    fn revoked_second_factor(&self, name: &Name, new: &Spec) -> Option<ObjectKey> {
        if self.totps.is_empty() || !matches!(new, Spec::Account(_) | Spec::Administrator(_)) {
            return None;
        }

        let owner = TotpOwner {
            is_administrator: new.kind() == Kind::Administrator,
            provider: None,
            name: name.clone(),
        };
        let totp = owner.enrollment(self, None).filter(|totp| totp.spec.self_enrolled)?;

        let sets_password = match (self.object(&owner.parent())?.spec, new) {
            (Spec::Account(old), Spec::Account(new)) => {
                new.password.is_some() && (old.password.is_none() || new.ends_password_of(&old))
            }
            (Spec::Administrator(old), Spec::Administrator(new)) => {
                new.password.is_some() && new.password != old.password
            }
            _ => false,
        };
        sets_password.then(|| ObjectKey::new(Kind::Totp, &totp.name))
    }
}

/// Iterates over the puts for which the administrator has not asked to keep the credentials.
fn revoking_puts(transaction: &Transaction) -> impl Iterator<Item = &(Name, Spec)> {
    let is_kept = |name: &Name, spec: &Spec| {
        transaction
            .keep_credentials
            .contains(&ObjectKey::new(spec.kind(), name))
    };
    transaction.puts.iter().filter(move |(name, spec)| !is_kept(name, spec))
}
