//! Reserves the name of a file that is created exclusively, so that the loser of a race fails when it opens the file.
//!
//! A reservation is a claim that is renewed while the upload is open. The condition of the publication remains what
//! guarantees a single winner, so an upload continues without a reservation if the cluster can grant none.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use argosy_util::task::spawn;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::client::Client;
use super::conditions::random_id;
use super::coordinator::KeyGuard;
use super::{ClaimError, Coordinator};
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

/// The number of reservations that each owner has on a node.
#[derive(Default)]
pub struct ReservationCounts(Mutex<HashMap<Arc<str>, usize>>);

/// One unit of [`ReservationCounts`].
struct Slot {
    coordinator: Arc<Coordinator>,
    owner: Arc<str>,
}

impl Slot {
    fn try_acquire(coordinator: &Arc<Coordinator>, owner: &Arc<str>) -> Option<Self> {
        let mut counts = coordinator.reservations.0.lock();
        if counts.values().sum::<usize>() >= MAX_PER_NODE || counts.get(owner) >= Some(&MAX_PER_OWNER) {
            return None;
        }
        *counts.entry(owner.clone()).or_default() += 1;
        Some(Self {
            coordinator: coordinator.clone(),
            owner: owner.clone(),
        })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut counts = self.coordinator.reservations.0.lock();
        if let Some(count @ 2..) = counts.remove(&self.owner) {
            counts.insert(self.owner.clone(), count - 1);
        }
    }
}

/// A reserved name, which is released on drop.
pub struct Reservation {
    renewal: JoinHandle<()>,
    _slot: Slot,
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
    pub async fn reserve_name(&self, key: &str, owner: &Arc<str>) -> Result<Option<Reservation>, StorageError> {
        // All uploads to the folders of a tenant count as those of one owner.
        let owner: Arc<str> = match self.coordinator.tenant_of(&self.bucket, key) {
            Some(tenant) => format!("/tenant/{tenant}").into(),
            None => owner.clone(),
        };
        let Some(slot) = Slot::try_acquire(&self.coordinator, &owner) else {
            return Ok(None);
        };
        if !self.coordinator.has_quorum() {
            return Ok(None);
        }
        // No file has this key, so changes of the object do not wait for the reservation.
        let name = self.claim_name(&format!("{key}\0reserved"));
        let mut guard = KeyGuard::new(self.coordinator.clone(), name, random_id()?);
        let clock = self.coordinator.clock();
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        loop {
            match guard.acquire(clock.now(), clock.now() + TTL).await {
                Ok(_) => break,
                Err(ClaimError::Busy) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                Err(ClaimError::Busy) => return Err(StorageError::Exists),
                Err(_) => return Ok(None),
            }
        }
        let renewal = spawn(async move {
            loop {
                sleep(RENEWAL_INTERVAL).await;
                let _ = guard.acquire(clock.now(), clock.now() + TTL).await;
            }
        });
        Ok(Some(Reservation { renewal, _slot: slot }))
    }
}
