//! The storage accesses of a health probe.
//!
//! A node proves that it shares a storage with another node by creating a *marker* with a random name, which the other
//! node looks up. The name is new each time, so a copy of the storage cannot contain it and no cache has an entry for
//! it.

use std::collections::BTreeMap;
use std::time::Duration;

use argosy_model::health::{ObjectStoreReport, Unavailability};
use argosy_util::error::{Message, explained};
use futures_util::future::BoxFuture;

/// A failed access of a probe.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProbeError {
    /// The storage is missing or cannot be read.
    #[error("{0}")]
    #[hint(transparent)]
    Unreachable(Message),
    /// A remote server cannot be used.
    #[error("{0}")]
    #[hint(transparent)]
    Server(Unavailability),
    /// The storage can be read but not written.
    #[error("{}", .0.detail)]
    #[hint("{}", unwritable_hint(.0))]
    Unwritable(Message),
    /// The storage works but has no space for uploads.
    #[error("the storage is full, or has less free space than its `reserve`")]
    Full,
    /// Like [`Full`](Self::Full), with the figures.
    #[error("the storage is full: {0}")]
    #[hint(transparent)]
    BelowReserve(Message),
    /// Another folder has taken the place of the storage, as when its file system is not mounted.
    #[error("{0}")]
    #[hint(transparent)]
    Replaced(Message),
    /// The storage can be read, but nothing may be added because its server is too old or does not report its state.
    #[error("{0}")]
    #[hint(transparent)]
    UploadsRefused(Message),
    /// The clock of the object store differs from the cluster's.
    #[error("{0}")]
    #[hint(transparent)]
    ClockSkew(Message),
}

fn unwritable_hint(cause: &Message) -> String {
    let alternative = "if the storage is only for downloads, set `read_only`";
    match &cause.hint {
        Some(hint) => format!("{hint}; {alternative}"),
        None => alternative.to_owned(),
    }
}

/// What a probe has found out about the storage of this node and that of the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sharing {
    /// A majority of the voters has the same storage.
    Shared,
    /// Too few voters have answered to show either.
    Unconfirmed,
    /// This node has another one, so it must not be used.
    Separate,
    /// The probe could write no marker.
    Unknown,
}

/// The operations that a probe needs from a storage.
///
/// They never block the caller's thread, but may never complete, so the caller must set a timeout.
pub trait ProbeTarget: Send + Sync {
    /// Checks that the storage responds and, unless it is read-only, has space for uploads. Writes nothing,
    /// except to a folder that an administrator has accepted as the storage.
    fn check(&self) -> BoxFuture<'_, Result<(), ProbeError>>;

    /// Writes a new marker with `content` and returns its ID. Must not be called for a read-only storage.
    fn create_marker(&self, content: String) -> BoxFuture<'_, Result<u64, ProbeError>>;

    /// Returns the content of the markers of all nodes, by their names. One of more than `max_bytes` is empty or cut short.
    fn markers(&self, _max_bytes: usize) -> BoxFuture<'_, Result<BTreeMap<String, String>, ProbeError>> {
        Box::pin(async { Ok(BTreeMap::new()) })
    }

    /// Returns whether the marker exists, bypassing caches.
    fn has_marker(&self, marker: u64) -> BoxFuture<'_, Result<bool, ProbeError>>;

    /// Removes a marker.
    fn remove_marker(&self, marker: u64) -> BoxFuture<'_, Result<(), ProbeError>>;

    /// Ends a probe. After [`Sharing::Separate`], the backend refuses every operation until a probe has compared the
    /// nodes again.
    fn conclude(&self, _sharing: Sharing) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    /// After a success, waits for as long as a check would only repeat it. The more `storages` there are, the less often
    /// an idle server is contacted. Cancel safe.
    fn wait_while_idle(&self, _storages: usize) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    /// Forgets a failure to connect, so that the next check or operation contacts the server.
    fn end_backoff(&self) {}

    /// Returns `false` if a check would only repeat a result that is not a success from within the last `age`. An older
    /// success is then checked again.
    fn confirm_within(&self, _age: Duration) -> bool {
        true
    }

    /// Tries every behaviour of an object store that Argosy relies on. Must not be called for a read-only storage.
    fn test_behaviours(&self) -> BoxFuture<'_, Result<Vec<Behaviour>, ProbeError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Returns how this node uses the storage, if it is an object store.
    fn object_store(&self) -> Option<ObjectStoreReport> {
        None
    }
}

/// Something that a storage must do, and the result of trying it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Behaviour {
    /// What the storage does, such as "lists a new object at once".
    pub description: &'static str,
    /// Why it has failed.
    pub failure: Option<Message>,
}

#[cfg(test)]
mod tests {
    use argosy_util::error::Explain;

    use super::*;
    use crate::StorageError;

    #[test]
    fn unwritable_storage_keeps_the_hint_of_the_cause() {
        let cause = StorageError::Io(Message::hinted("denied", "check the key"));
        let hint = "check the key; if the storage is only for downloads, set `read_only`";
        let error = ProbeError::Unwritable(cause.explain());
        assert_eq!(error.explain(), Message::hinted("denied", hint));
    }
}
