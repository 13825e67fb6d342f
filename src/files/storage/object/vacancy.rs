//! Proves that a key is free, so that a new file need not be staged and copied.
//!
//! While a node looks a key up, it asks every member to leave that key alone. A member agrees unless it may have changed
//! the key since the lookup began. This needs no commit, and no more time than the lookup.

use std::sync::Arc;
use std::time::Duration;

use argosy_util::task::spawn;
use tokio::sync::{Mutex, MutexGuard, oneshot};
use tokio::time::{Instant, timeout_at};

use super::Notice;
use super::client::{Client, ObjectError};
use super::conditions::random_id;
use super::limits::VACANCY_TIMEOUT;

/// Staging takes as long as this many lookups, so a distant member is not waited for any longer.
const STAGING_LOOKUPS: u32 = 9;

/// A key that no other upload or transfer changes for a moment. It is released on drop.
pub struct Vacancy {
    pub holder: u64,
    requested_at: Instant,
    /// Set once the lookup has found nothing.
    lookup_time: Option<Duration>,
    /// Locked while the members are asked, and while a request relies on their answer.
    is_agreed: Arc<Mutex<bool>>,
    _release: oneshot::Sender<()>,
}

impl Vacancy {
    /// Asks the members to leave `key` alone. The caller must look it up afterwards.
    pub async fn request(client: &Client, key: &str) -> Result<Self, ObjectError> {
        let coordinator = client.coordinator.clone();
        let key = client.claim_name(key);
        let holder = random_id()?;
        let requested_at = Instant::now();

        let is_agreed = Arc::new(Mutex::new(false));
        let agreement = is_agreed.clone();
        let mut answer = is_agreed.clone().lock_owned().await;
        let (release, released) = oneshot::channel();

        spawn(async move {
            *answer = coordinator.broadcast(Notice::Creating { key, holder }).await;
            drop(answer);

            if *agreement.lock().await {
                let _ = timeout_at(requested_at + VACANCY_TIMEOUT, released).await;
            }

            *agreement.lock().await = false;
            coordinator.broadcast(Notice::CreationEnded { holder }).await;
        });

        Ok(Self {
            holder,
            requested_at,
            lookup_time: None,
            is_agreed,
            _release: release,
        })
    }

    /// Notes that the lookup has just found nothing.
    pub fn confirm(&mut self) {
        self.lookup_time = Some(self.requested_at.elapsed());
    }

    /// Keeps the key free until the result is dropped. Returns `None` if an object may be there.
    pub async fn hold(&self) -> Option<MutexGuard<'_, bool>> {
        let deadline = self.requested_at + STAGING_LOOKUPS * self.lookup_time?;
        let is_agreed = timeout_at(deadline, self.is_agreed.lock()).await.ok()?;

        (*is_agreed && self.requested_at.elapsed() < VACANCY_TIMEOUT).then_some(is_agreed)
    }
}
