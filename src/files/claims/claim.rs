//! Acquires, extends and releases the claim on one key.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::tables::claims::ClaimOp;
use argosy_model::clock::UnixMillis;
use futures_util::future::{Either, pending, select};

use crate::{CLAIM_MARGIN, Change, ClaimError, Fate, Node, Permit};

/// How long a signature is valid. The time doubles whenever it was too short.
const SIGNATURE_TTL: Duration = Duration::from_secs(5);
const MAX_SIGNATURE_TTL: Duration = Duration::from_secs(20);

/// One operation's claim on one key. It is released on drop, unless a request may still take effect.
pub struct KeyClaim {
    node: Arc<dyn Node>,
    key: String,
    holder: u64,
    ttl: Duration,
    early: Option<Permit>,
    has_proposed: bool,
    is_pending: bool,
}

impl KeyClaim {
    /// Creates a claim that is not held yet. No other operation may have the number `holder`.
    pub fn new(node: Arc<dyn Node>, key: String, holder: u64) -> Self {
        Self {
            node,
            key,
            holder,
            ttl: SIGNATURE_TTL,
            early: None,
            has_proposed: false,
            is_pending: false,
        }
    }

    /// Acquires or extends the claim, so that nobody else gets it for `duration`. Makes one attempt.
    pub async fn hold_for(&mut self, duration: Duration) -> Result<(), ClaimError> {
        let now = self.node.now();
        let until = now + duration;
        let current = self.node.claims().get(&self.key).copied();
        if current.is_some_and(|claim| claim.holder != self.holder && now < claim.until) {
            return Err(ClaimError::Busy);
        }

        self.has_proposed = true;
        let acquire = ClaimOp::Acquire {
            key: self.key.clone(),
            holder: self.holder,
            now,
            until,
        };
        self.node.commit(acquire).await?;

        let current = self.node.claims().get(&self.key).copied();
        let is_granted = current.is_some_and(|claim| claim.holder == self.holder && claim.until >= until);
        #[cfg(feature = "injected-bugs")]
        let is_granted =
            is_granted || argosy_model::injected_bugs::is_active(argosy_model::injected_bugs::Bug::IgnoreClaim);
        is_granted.then_some(()).ok_or(ClaimError::Busy)
    }

    /// Makes one attempt to acquire the claim ahead of [`run`](Self::run).
    pub async fn acquire_early(&mut self, change: &mut impl Change) -> Result<(), ClaimError> {
        let expires = self.acquire(change).await?;
        self.early = Some(Permit {
            expires,
            is_early: true,
        });
        Ok(())
    }

    /// Waits until the key may be changed.
    pub async fn wait_for_permit(&mut self, change: &mut impl Change) -> Result<Permit, ClaimError> {
        if let Some(permit) = self.early.take()
            && !permit.may_have_expired(change.store_time())
            && change.admit().is_ok()
        {
            return Ok(permit);
        }

        let mut failures = 0;
        loop {
            failures += 1;
            match self.acquire(change).await {
                Err(ClaimError::Busy | ClaimError::NotCommitted) if change.back_off(failures).await => {}
                result => {
                    return result.map(|expires| Permit {
                        expires,
                        is_early: false,
                    });
                }
            }
        }
    }

    /// Repeats `change` until it has a result. Nothing changes the key between a check and the effect of its attempt.
    pub async fn run<C: Change>(&mut self, change: &mut C) -> Result<C::Output, C::Error> {
        loop {
            change.prepare().await?;

            let permit = self.wait_for_permit(change).await?;
            if !change.check(permit).await? {
                continue;
            }

            let reply = self.send(change, permit).await;
            if let Some(output) = change.conclude(reply, permit).await? {
                return Ok(output);
            }
        }
    }

    /// Returns when the signature must expire.
    async fn acquire(&mut self, change: &mut impl Change) -> Result<UnixMillis, ClaimError> {
        // The store's time is read before the cluster's, so that a pause in between only shortens the signature.
        let expires = change.store_time() + self.ttl;

        if change.needs_claim() {
            change.admit()?;
            self.hold_for(self.ttl + CLAIM_MARGIN).await?;
        }
        Ok(expires)
    }

    /// Makes one attempt, and extends the claim for as long as that takes.
    async fn send<C: Change>(&mut self, change: &mut C, permit: Permit) -> C::Reply {
        let needs_claim = change.needs_claim();
        let was_pending = std::mem::replace(&mut self.is_pending, true);

        let attempt = {
            let extend = async {
                if needs_claim {
                    loop {
                        self.node.sleep(SIGNATURE_TTL).await;
                        let _ = self.hold_for(SIGNATURE_TTL + CLAIM_MARGIN).await;
                    }
                }
                pending().await
            };
            match select(pin!(change.send(permit)), pin!(extend)).await {
                Either::Left((attempt, _)) | Either::Right((attempt, _)) => attempt,
            }
        };

        self.is_pending = was_pending || attempt.fate == Fate::Pending;
        if attempt.fate == Fate::Expired {
            self.ttl = MAX_SIGNATURE_TTL.min(2 * self.ttl);
        }
        attempt.reply
    }
}

impl Drop for KeyClaim {
    fn drop(&mut self) {
        #[cfg(feature = "injected-bugs")]
        if self.node.releases_early() {
            self.is_pending = false;
        }

        if self.has_proposed && !self.is_pending {
            let key = std::mem::take(&mut self.key);
            let holder = self.holder;
            drop(self.node.commit(ClaimOp::Release { key, holder }));
        }
    }
}
