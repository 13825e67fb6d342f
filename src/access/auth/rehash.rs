//! Replaces an imported password hash with Argosy's own after a login, in the background.
//!
//! Nothing is retried: if a step fails, the next login starts again.

use std::net::IpAddr;

use argosy_events::Event;
use argosy_model::catalog::{Account, Object, PasswordHash, Transaction};
use argosy_node::{CommitError, NodeHandle};
use argosy_util::task::spawn;
use zeroize::Zeroizing;

use super::limits::{BCRYPT_PASSWORD_BYTES, MAX_CONCURRENT_REHASHES, SELF_SERVICE_TIMEOUT};
use super::{Authenticator, password, password_formats};

/// Prevents this node from starting to rehash an account's password, until it is dropped.
pub(super) struct Reservation(Authenticator, String);

impl Drop for Reservation {
    fn drop(&mut self) {
        self.0.inner.rehashes.lock().remove(&self.1);
    }
}

impl Authenticator {
    /// Returns `None` if the account is reserved already, or too many are.
    pub(super) fn reserve_rehash(&self, username: &str) -> Option<Reservation> {
        let mut reserved = self.inner.rehashes.lock();
        let is_new = reserved.len() < MAX_CONCURRENT_REHASHES && reserved.insert(username.to_owned());
        is_new.then(|| Reservation(self.clone(), username.to_owned()))
    }

    /// Starts to replace `hash`, if it is an imported one. The caller has verified that `password` matches it.
    pub(super) fn start_rehash(&self, username: &str, hash: &str, password: &str, client_ip: IpAddr) {
        let Some(algorithm) = password_formats::imported_algorithm(hash) else {
            return;
        };

        // Such input can match without being the exact password, which would then stop working.
        if password.contains('\0') || (algorithm == "bcrypt" && password.len() >= BCRYPT_PASSWORD_BYTES) {
            return;
        }

        if !self.inner.node.status().quorum {
            return;
        }
        let Some(reservation) = self.reserve_rehash(username) else {
            return;
        };

        let imported = hash.to_owned();
        let password = Zeroizing::new(password.as_bytes().to_vec());
        spawn(async move {
            let Reservation(this, username) = &reservation;
            let salt = password::rehash_salt(&imported);
            let Some(Ok(hash)) = this
                .inner
                .pool
                .hash_with_salt(this.ingress(), client_ip, password, Some(salt))
                .await
            else {
                return;
            };

            let account = this.inner.node.view().accounts.get(username.as_str());
            if let Some(account) = account
                && account
                    .spec
                    .password
                    .as_ref()
                    .is_some_and(|current| current.0 == imported)
            {
                store(&this.inner.node, &account, hash, algorithm).await;
            }
            drop(reservation);
        });
    }
}

/// Replaces the hash of `account`, which used `algorithm`, unless the account has changed since this revision. The node
/// is the actor, so a locked password is no obstacle.
async fn store(node: &NodeHandle, account: &Object<Account>, hash: PasswordHash, algorithm: &'static str) {
    let name = account.name.clone();
    let spec = Account {
        password: Some(hash),
        ..account.spec.clone()
    };
    let transaction = Transaction::update(name.clone(), account.revision, spec.into());
    match node.propose(transaction).commit(SELF_SERVICE_TIMEOUT).await {
        Ok(_) | Err(CommitError::NotApplied(_)) => node.journal.record_for(
            Some(account.id),
            Event::PasswordRehashed {
                account: name,
                algorithm,
            },
        ),
        Err(error) => tracing::debug!(account = %name, %error, "failed to replace an imported password hash"),
    }
}
