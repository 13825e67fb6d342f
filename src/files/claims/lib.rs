//! The protocol that keeps two nodes from changing one key of an object store at the same time.
//!
//! A node claims the key through Raft, looks it up, and sends the change with a signature that expires before the claim
//! does. Both times are fixed before the claim is requested: that of the signature on the store's clock, and that of the
//! claim in cluster time. So wherever the node or its request is delayed, the store refuses the change once the claim has
//! ended. A claim is released early only if the store has answered every request.
//!
//! This crate has no runtime, clock or random numbers, so the deterministic simulation runs the same code as a node.

#![allow(
    async_fn_in_trait,
    reason = "the futures are `Send` on a node, and need not be in the simulation"
)]

mod claim;

use std::time::Duration;

use argosy_model::catalog::tables::Table;
use argosy_model::catalog::tables::claims::{Claim, ClaimOp};
use argosy_model::clock::UnixMillis;
use argosy_util::error::explained;
use futures_util::future::BoxFuture;

pub use self::claim::KeyClaim;

/// How far the clock of the store may differ from cluster time. [`CLAIM_MARGIN`] covers four times this: twice for a request
/// that fails over to another server, and twice for the node that takes the claim over.
pub const MAX_CLOCK_SKEW: Duration = Duration::from_secs(3);
/// How long a claim outlasts the signature, for the skew between clocks and for the store to finish the change.
pub const CLAIM_MARGIN: Duration = Duration::from_secs(13);
/// The dates of responses and signatures are in whole seconds.
const DATE_ERROR: Duration = Duration::from_secs(2);

/// Why a key cannot be changed now.
#[explained]
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ClaimError {
    /// Another operation is changing the key.
    #[error("another operation is changing this file")]
    #[hint("try again")]
    Busy,
    /// A commit has failed or has an unknown outcome, as during an election.
    #[error("the cluster did not respond in time")]
    #[hint("try again")]
    NotCommitted,
    /// The node has had no leader for longer than an election takes.
    #[error("the cluster has no quorum, which this operation needs on this storage")]
    #[hint("try again later")]
    NoQuorum,
    /// The clock of the store differs from cluster time.
    #[error("the clocks of the servers differ, and this operation depends on them")]
    #[hint("try again later")]
    ClockSkew,
}

/// What a claim needs from its node.
pub trait Node: Send + Sync {
    /// Returns the claims that this node has applied.
    fn claims(&self) -> Table<Claim>;

    /// Proposes `operation`, even if the future is dropped. The future ends when this node has applied it.
    fn commit(&self, operation: ClaimOp) -> BoxFuture<'static, Result<(), ClaimError>>;

    /// Returns the cluster time.
    fn now(&self) -> UnixMillis;

    /// Waits for `duration`.
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()>;

    /// Returns whether to inject the bug of releasing a claim while a request is on its way.
    #[cfg(feature = "injected-bugs")]
    fn releases_early(&self) -> bool {
        false
    }
}

/// The right to send one attempt of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Permit {
    /// The time on the store's clock at which the signature must expire.
    pub expires: UnixMillis,
    /// Whether it is from [`KeyClaim::acquire_early`], so that a lookup since then still holds.
    pub is_early: bool,
}

impl Permit {
    /// Returns whether the store may refuse the signature at `store_time`.
    pub fn may_have_expired(self, store_time: UnixMillis) -> bool {
        store_time + DATE_ERROR >= self.expires
    }
}

/// How an attempt has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// The store has answered, or has certainly not received the request.
    Ended,
    /// The store has refused the request, because its signature had expired.
    Expired,
    /// The request may still take effect.
    Pending,
}

/// The result of [`Change::send`].
pub struct Attempt<R> {
    /// The response or the error.
    pub reply: R,
    /// What that means for the claim.
    pub fate: Fate,
}

/// One change of one key.
pub trait Change {
    /// The response to an attempt, or its error.
    type Reply;
    /// The result of the change.
    type Output;
    /// Why the change is given up.
    type Error: From<ClaimError>;

    /// Returns a lower bound of the time on the store's clock.
    fn store_time(&self) -> UnixMillis;

    /// Returns `false` if no condition of another change can depend on this one.
    fn needs_claim(&self) -> bool;

    /// Fails if no claim may be used now, as while the store's clock differs by more than [`MAX_CLOCK_SKEW`].
    fn admit(&mut self) -> Result<(), ClaimError>;

    /// Waits after the claim was refused `failures` times. Returns `false` at once if the change has used up its time.
    async fn back_off(&mut self, failures: u32) -> bool;

    /// Does what needs no claim, before each attempt.
    async fn prepare(&mut self) -> Result<(), Self::Error>;

    /// Fails unless the condition of the change holds. Returns `false` if the change must be prepared again.
    async fn check(&mut self, permit: Permit) -> Result<bool, Self::Error>;

    /// Sends the change once.
    async fn send(&mut self, permit: Permit) -> Attempt<Self::Reply>;

    /// Returns the result, or `None` once the next attempt is due.
    async fn conclude(&mut self, reply: Self::Reply, permit: Permit) -> Result<Option<Self::Output>, Self::Error>;
}
