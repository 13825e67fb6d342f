//! Reserves the name of a file that is created exclusively, so that the loser of a race fails when it opens the file.
//!
//! A reservation is a claim that is renewed while the upload is open. The condition of the publication remains what
//! guarantees a single winner, so an upload continues without a reservation if the cluster can grant none.

use std::time::Duration;

use argosy_claims::ClaimError;
use argosy_util::task::spawn;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::client::Client;
use super::conditions::random_id;
use super::coordinator::{KeyGuard, Purpose};
use crate::StorageError;

/// How long the reservation of a node that has failed blocks its name.
const TTL: Duration = Duration::from_secs(15);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
/// How long a reservation is waited for, because its release may still be on its way.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// These leave most of the table of claims to changes.
const MAX_PER_OWNER: usize = 100;
const MAX_PER_NODE: usize = 1000;

/// A reserved name, which is released on drop.
pub struct Reservation {
    renewal: JoinHandle<()>,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.renewal.abort();
    }
}

impl Client {
    /// Reserves `key` for an upload of `owner`. Returns `None` if the cluster can grant no reservation now.
    ///
    /// # Errors
    /// Returns [`StorageError::Exists`] if another upload has reserved it.
    pub async fn reserve_name(&self, key: &str, owner: &str) -> Result<Option<Reservation>, StorageError> {
        // All uploads to the folders of a tenant count as those of one owner.
        let owner = match self.coordinator.cluster.tenant_of(&self.bucket, key) {
            Some(tenant) => format!("/tenant/{tenant}"),
            None => owner.to_owned(),
        };

        // No file has this key, so changes of the object do not wait for the reservation.
        let name = self.claim_name(&format!("{key}\0reserved"));
        let coordinator = &self.coordinator;
        let mut guard = KeyGuard::new(coordinator, name, random_id()?);
        let mut charge = |actor, limit| {
            guard
                .charges
                .add(coordinator, actor, Purpose::Reservation, limit)
                .is_ok()
        };
        if !charge(&owner, MAX_PER_OWNER) || !charge("/node", MAX_PER_NODE) || !coordinator.cluster.has_quorum() {
            return Ok(None);
        }

        let deadline = Instant::now() + RELEASE_TIMEOUT;
        loop {
            match guard.claim.hold_for(TTL).await {
                Ok(()) => break,
                Err(ClaimError::Busy) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                Err(ClaimError::Busy) => return Err(StorageError::Exists),
                Err(_) => return Ok(None),
            }
        }
        let renewal = spawn(async move {
            let _charges = guard.charges;
            loop {
                sleep(RENEWAL_INTERVAL).await;
                let _ = guard.claim.hold_for(TTL).await;
            }
        });
        Ok(Some(Reservation { renewal }))
    }
}
