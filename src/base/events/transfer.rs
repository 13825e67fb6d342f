//! The fields that the events of transfers share.

use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use serde::Serialize;

use crate::json;

/// A file that a transfer handles. Paths are relative to the roots of their storages.
#[derive(Debug, Clone, Serialize)]
pub struct TransferredFile {
    /// The transfer.
    pub transfer: Name,
    /// The storage of the source file.
    pub storage: Name,
    /// The source file.
    #[serde(flatten, serialize_with = "json::path")]
    pub path: VirtualPath,
    /// The storage of the destination or archive that the event is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target_storage: Option<Name>,
    /// The file in that storage.
    #[serde(flatten, serialize_with = "json::target")]
    pub target: Option<VirtualPath>,
    /// The size in bytes: of the delivered file if the event is about a destination, and otherwise of the source file.
    pub size: u64,
    /// The SHA-256 of the same file in hexadecimal, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
}

/// One due time of a deadline.
#[derive(Debug, Clone, Serialize)]
pub struct DeadlineProgress {
    /// The transfer.
    pub transfer: Name,
    /// The name of the deadline.
    pub deadline: Name,
    /// The time by which the files are expected.
    #[serde(serialize_with = "json::rfc3339")]
    pub due: UnixMillis,
    /// The number of files that are expected.
    pub expected: u32,
    /// The number of files that have arrived.
    pub arrived: u32,
}
