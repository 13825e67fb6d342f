//! Replaces an imported password hash with Argosy's own after a login, in the background.
//!
//! Nothing is retried: if a step fails, the next login starts again.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use argosy_model::catalog::{Account, Object, PasswordHash};
use argosy_util::task::spawn;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use zeroize::Zeroizing;

use super::limits::{BCRYPT_PASSWORD_BYTES, MAX_CONCURRENT_REHASHES};
use super::{Authenticator, password, password_formats};

/// Stores new hashes in the catalog. Implemented by the server.
pub trait RehashWriter: Send + Sync {
    /// Returns whether a write can succeed at present.
    fn has_quorum(&self) -> bool;

    /// Replaces the hash of `account`, which used `algorithm`, unless the account has changed since this revision.
    fn write(&self, account: Arc<Object<Account>>, hash: PasswordHash, algorithm: &'static str) -> BoxFuture<'_, ()>;
}

/// The rehashing state of a node.
#[derive(Default)]
pub(super) struct Rehashes {
    writer: OnceLock<Arc<dyn RehashWriter>>,
    reserved: Mutex<HashSet<String>>,
}

/// Prevents this node from starting to rehash an account's password, until it is dropped.
pub(super) struct Reservation(Authenticator, String);

impl Drop for Reservation {
    fn drop(&mut self) {
        self.0.inner.rehashes.reserved.lock().remove(&self.1);
    }
}

impl Authenticator {
    /// Enables the rehashing of imported passwords through `writer`. Only the first call has an effect.
    pub fn set_rehash_writer(&self, writer: Arc<dyn RehashWriter>) {
        let _ = self.inner.rehashes.writer.set(writer);
    }

    /// Returns `None` if the account is reserved already, or too many are.
    pub(super) fn reserve_rehash(&self, username: &str) -> Option<Reservation> {
        let mut reserved = self.inner.rehashes.reserved.lock();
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
        let Some(writer) = self
            .inner
            .rehashes
            .writer
            .get()
            .filter(|writer| writer.has_quorum())
            .cloned()
        else {
            return;
        };
        let Some(reservation) = self.reserve_rehash(username) else {
            return;
        };
        let (imported, password) = (hash.to_owned(), Zeroizing::new(password.as_bytes().to_vec()));
        spawn(async move {
            let Reservation(this, username) = &reservation;
            let salt = password::rehash_salt(&imported);
            let Some(Ok(hash)) = this.inner.pool.hash_with_salt(client_ip, password, Some(salt)).await else {
                return;
            };
            let account = (this.inner.views)().accounts.get(username.as_str());
            if let Some(account) = account
                && account
                    .spec
                    .password
                    .as_ref()
                    .is_some_and(|current| current.0 == imported)
            {
                writer.write(account, hash, algorithm).await;
            }
            drop(reservation);
        });
    }
}
