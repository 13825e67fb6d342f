//! The protocol that publishes each file of a transfer exactly once.
//!
//! A lease cannot stop the request of a paused node from arriving late, and a lost reply looks like a lost request. So
//! content may be sent twice. What happens once is its publication under the final name:
//!
//! 1. Commit [`Step::Reserved`] with the handle of a new temporary object.
//! 2. Write and verify the temporary object.
//! 3. Commit [`Step::Prepared`]. From here on the object is not written, and no other object takes its place.
//! 4. Publish the object. That consumes it, so it succeeds at most once, whichever node sends the request.
//! 5. Commit [`Stage::Delivered`], and only then remove the source.
//!
//! A deletion by name cannot be fenced, and a late one would hit a newer file. So a source is first *set aside* under a
//! unique name, where its version is checked. These rules make a former owner harmless:
//!
//! - A temporary object is discarded only after a commit has removed it from the record.
//! - A file is put back only after a commit that follows the check of its version. Once a destination has it, that
//!   commit marks the record, whose file is from then on looked for again after each step.
//! - A record that shows progress is dropped only when its version is neither under its own name nor set aside.
//!
//! The members of a group take these steps side by side, and share their commits. So can the outputs for one destination.
//!
//! This crate has no runtime, clock or random numbers, so the deterministic simulation runs the same code as a node.

#![allow(
    async_fn_in_trait,
    reason = "the futures are `Send` on a node, and need not be in the simulation"
)]

mod group;
mod lanes;
mod parts;
mod protocol;
mod record;

use std::any::Any;
use std::sync::Arc;

use argosy_util::error::{Explain, Message};

pub use self::group::{Lineup, Roster, member_key, member_of};
pub use self::parts::destination_of;
pub use self::protocol::{Outcome, Protocol};
pub use self::record::{Hold, Outputs, Progress, Record, Stage, Step};

/// A commit was rejected or its outcome is unknown. The run must end, so that a new fencing token rules the commit out.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("failed to record the progress of a file: {0}")]
pub struct Fenced(pub String);

/// What a [`Fault`] means for the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultKind {
    /// The storage is unavailable. Costs the file no attempt.
    Outage,
    /// This attempt failed.
    Failed,
    /// Another attempt would fail in the same way.
    Permanent,
    /// The request may have taken effect, or may still do so.
    Unknown,
    /// The source is missing or is not the expected version.
    Changed,
    /// The temporary object was written completely and is gone. The partner may have collected it.
    Vanished,
}

/// The failure of an operation on a source or a destination.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub struct Fault {
    /// What the failure means for the file.
    pub kind: FaultKind,
    /// The description for the operator.
    pub message: Message,
    /// What the caller of the protocol knows about the cause, in a type of its own. Comparisons ignore it.
    pub origin: Option<Arc<dyn Any + Send + Sync>>,
}

impl Fault {
    /// Returns a fault with the detail and the hint of `cause`.
    pub fn new(kind: FaultKind, cause: impl Explain) -> Self {
        Self {
            kind,
            message: cause.explain(),
            origin: None,
        }
    }
}

impl PartialEq for Fault {
    fn eq(&self, other: &Self) -> bool {
        self.kind == other.kind && self.message == other.message
    }
}

impl Eq for Fault {}

impl Explain for Fault {
    fn explain(&self) -> Message {
        self.message.clone()
    }
}

/// The replicated record of one source path. `H` is the handle of a temporary object.
pub trait Records<H> {
    /// Durably replaces or removes the record, unless another run has taken over the transfer.
    async fn save(&self, record: Option<&Record<H>>) -> Result<(), Fenced>;

    /// Returns whether to inject the bug of publishing before [`Step::Prepared`] is committed.
    #[cfg(feature = "injected-bugs")]
    fn publishes_before_commit(&self) -> bool {
        false
    }
}

/// The result of [`Source::set_aside`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SetAside {
    /// The file now has this name.
    Moved(String),
    /// There is no such file.
    Missing,
    /// The storage cannot rename files.
    Unsupported,
}

/// One source path. Where a method takes `aside`, it acts on that name instead of the path itself.
pub trait Source {
    /// Returns the version of the file, which a rename does not change, or `None` if the file certainly does not exist.
    async fn version(&self, aside: Option<&str>) -> Result<Option<String>, Fault>;

    /// Renames the file to a name that has never been used, and from which the path can be derived.
    async fn set_aside(&self) -> Result<SetAside, Fault>;

    /// Returns the names under which any run has set this path aside, from a listing that starts after this call.
    async fn list_aside(&self) -> Result<Vec<String>, Fault>;

    /// Renames `aside` to the path. Does nothing if `aside` is missing or the path exists.
    async fn put_back(&self, aside: &str) -> Result<(), Fault>;

    /// Deletes or moves the file, on the condition that it is `version` if the storage can check that. A file that
    /// is missing or does not meet the condition is not an error.
    async fn dispose(&self, aside: Option<&str>, version: &str) -> Result<(), Fault>;

    /// Runs the actions that follow the delivery and precede the removal. May be called more than once.
    async fn after_delivery(&self) -> Result<(), Fault> {
        Ok(())
    }

    /// Waits until the file's client no longer expects to find it. Returns whether that took any time.
    async fn linger(&self) -> bool {
        false
    }
}

/// The content to deliver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Content<'a> {
    /// The version that the source must have before and after it is read. Otherwise the fault is [`FaultKind::Changed`].
    pub version: &'a str,
    /// The name under which to read the source, if it has been set aside.
    pub aside: Option<&'a str>,
}

/// Whether an object has been published, as far as the destination can tell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Probe {
    /// The temporary object exists.
    Unpublished,
    /// The temporary object is gone, and either that proves its publication or the final file matches.
    Published,
    /// The temporary object is gone, and has certainly not been published.
    Aborted,
    /// The temporary object is gone, but someone else may have removed it.
    Unknown,
}

/// How an output came to be complete at a destination.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Completion {
    /// It was published.
    Published,
    /// A file with its name exists, and the destination's rule is to leave that.
    Skipped,
    /// It was in doubt, and the destination's rule is [`InDoubt::AssumeDelivered`].
    Assumed,
}

/// What to do with an output that may or may not have been published.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InDoubt {
    /// Wait for an operator.
    Hold,
    /// Send it again: at least once.
    Resend,
    /// Count it as delivered: at most once.
    AssumeDelivered,
}

/// The destinations of one source path. Each is identified by a key that survives edits of the transfer.
pub trait Destinations {
    /// Identifies a temporary object and its final name, on any node.
    type Handle: Clone + PartialEq;

    /// Returns the keys of the destinations, in the order of delivery.
    ///
    /// A member of a group whose copy is in the record must be listed by its [`member_key`], or that copy is given up.
    fn keys(&self) -> Vec<String>;

    /// Returns whether the destination `key` is a group, of which there can be one.
    ///
    /// Each member gets the group's only output. The methods about an output are called with its [`member_key`], for
    /// several members at a time.
    fn is_group(&self, _key: &str) -> bool {
        false
    }

    /// Brings `roster` up to date, and returns the members of the group `key` that are to be tried now.
    async fn line_up(&self, _key: &str, _roster: &mut Roster) -> Result<Lineup, Fault> {
        Ok(Lineup::default())
    }

    /// Returns why a group lacks the file: the first of the `faults` of its members, or else that some of them wait.
    fn explain_group(&self, faults: &[(u64, Fault)]) -> Option<Fault> {
        faults.first().map(|(_, fault)| fault.clone())
    }

    /// Returns the rule of the destination `key` for outputs that are in doubt.
    fn in_doubt(&self, key: &str) -> InDoubt;

    /// Runs the steps, and describes the files that they yield for the destination `key`.
    async fn outputs(&self, key: &str, content: Content<'_>) -> Result<Outputs, Fault>;

    /// Returns how many of those files can be in progress together. Above 1, only the last keeps its place in their order.
    fn max_parallel(&self, _key: &str) -> u32 {
        1
    }

    /// Returns a handle that has never been used for output number `index`, or `None` if the output is to be skipped.
    ///
    /// May instead return `previous` to resume it, but only if this run reserved it and saw it being created.
    async fn reserve(
        &self,
        key: &str,
        index: u32,
        previous: Option<&Self::Handle>,
    ) -> Result<Option<Self::Handle>, Fault>;

    /// Returns whether there is no temporary object, so that [`write`](Self::write) itself publishes the file.
    fn is_direct(&self, handle: &Self::Handle) -> bool;

    /// Writes output number `index` durably and verifies it. Returns the handle with whatever publication needs.
    async fn write(
        &self,
        key: &str,
        index: u32,
        content: Content<'_>,
        handle: &Self::Handle,
    ) -> Result<Self::Handle, Fault>;

    /// Gives the temporary object its final name, which consumes it. Fails if the object does not exist.
    async fn publish(&self, key: &str, handle: &Self::Handle) -> Result<Completion, Fault>;

    /// Finds out whether the object has been published. A check that fails is an error.
    async fn probe(&self, key: &str, handle: &Self::Handle) -> Result<Probe, Fault>;

    /// Removes the temporary object if it exists. Its destination may no longer be configured.
    async fn discard(&self, handle: &Self::Handle) -> Result<(), Fault>;

    /// Reports a complete output. This precedes the commit, so a successor may report the output again.
    async fn completed(&self, _key: &str, _handle: &Self::Handle, _completion: Completion) {}
}
