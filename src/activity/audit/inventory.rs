//! What a node tells other nodes about its copies of the journals, and how they read its files.

use std::collections::BTreeMap;

use argosy_events::verify::files::{FileExtent, Manifest, ManifestEntry};
use argosy_events::verify::heads;
use argosy_events::{Head, JournalId};
use argosy_model::catalog::tables::checkpoints::CommittedJournals;
use argosy_model::clock::UnixMillis;
use argosy_node::peers::PeerRoute;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Peer route that returns an [`Inventory`]. The request is `true` to include the files.
pub const INVENTORY_ROUTE: PeerRoute<bool, Inventory> = PeerRoute::new("audit-inventory");
/// Peer route that returns the bytes for a [`ReadRequest`].
pub const READ_ROUTE: PeerRoute<ReadRequest, Bytes> = PeerRoute::raw("audit-read").waiting();
/// Peer route that responds when the node has the record of a [`WaitRequest`], or after a short time.
pub const WAIT_ROUTE: PeerRoute<WaitRequest, ()> = PeerRoute::new("audit-wait").waiting();
/// Maximum number of bytes that one [`ReadRequest`] returns.
pub const MAX_READ_BYTES: u64 = 256 * 1024;

/// The journals on one node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Inventory {
    /// The journal that the node writes.
    pub local: JournalId,
    /// All journals, including that one.
    pub copies: BTreeMap<JournalId, Extent>,
    /// Conflicts and failures of replication, for the operator.
    pub problems: Vec<String>,
}

/// The part of a journal that a node has.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Extent {
    /// The lowest sequence number.
    pub first: u64,
    /// The last record on stable storage.
    pub head: Head,
    /// The total size of the files on disk.
    pub bytes: u64,
    /// The files, oldest first, if they were requested.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<FileExtent>,
}

/// Request for [`READ_ROUTE`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ReadRequest {
    /// The journal.
    pub journal: JournalId,
    /// The sequence number in the file's name.
    pub file: u64,
    /// The position in the file, without compression.
    pub offset: u64,
    /// The number of bytes, at most [`MAX_READ_BYTES`].
    pub length: u64,
}

/// Request for [`WAIT_ROUTE`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct WaitRequest {
    /// The journal.
    pub journal: JournalId,
    /// The record's sequence number.
    pub sequence: u64,
}

impl Inventory {
    /// Combines the committed state with the copies on `node`.
    pub fn manifest(&self, node: &str, time: UnixMillis, committed: &CommittedJournals) -> Manifest {
        let mut journals = BTreeMap::<JournalId, ManifestEntry>::new();
        for (id, state) in committed.0.iter() {
            let Ok(id) = id.parse() else { continue };
            let entry = journals.entry(id).or_default();
            entry.expired = state.expired;
            entry.checkpoints = heads(state);
        }
        for (id, copy) in &self.copies {
            let entry = journals.entry(id.clone()).or_default();
            entry.head = copy.head;
            entry.files = copy.files.clone();
        }
        let node = node.to_owned();
        Manifest { node, time, journals }
    }

    /// Returns the last sequence number of this node's copy of `journal`, or 0 if it has none.
    pub fn end(&self, journal: &JournalId) -> u64 {
        self.copies.get(journal).map_or(0, |copy| copy.head.sequence)
    }

    /// Returns the request with which another node waits until it has all of this node's own journal.
    pub fn wait_request(&self) -> WaitRequest {
        WaitRequest {
            journal: self.local.clone(),
            sequence: self.end(&self.local),
        }
    }
}

/// Returns the requests that read `files` in order.
pub fn read_requests(journal: JournalId, files: Vec<FileExtent>) -> impl Iterator<Item = ReadRequest> + Send {
    files.into_iter().flat_map(move |file| {
        let journal = journal.clone();
        (0..file.bytes)
            .step_by(MAX_READ_BYTES as usize)
            .map(move |offset| ReadRequest {
                journal: journal.clone(),
                file: file.first,
                offset,
                length: MAX_READ_BYTES.min(file.bytes - offset),
            })
    })
}
