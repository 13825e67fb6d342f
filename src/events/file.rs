//! Events about files and folders.

use std::net::SocketAddr;

use argosy_model::ids::{Name, SessionId};
use argosy_model::path::VirtualPath;
use serde::Serialize;

use crate::{EventOutcome, json};

/// One operation of one session on one path.
#[derive(Debug, Clone, Serialize)]
#[expect(missing_docs, reason = "fields carry the names used in the journal")]
pub struct FileOperation {
    #[serde(skip)]
    pub verb: FileVerb,
    pub account: Name,
    pub peer: SocketAddr,
    pub service: Name,
    pub protocol: &'static str,
    #[serde(serialize_with = "json::display")]
    pub session: SessionId,
    /// Bytes moved, for transfers.
    pub bytes: u64,
    /// The duration in microseconds; for a transfer, from open to close.
    pub duration_us: u64,
    #[serde(flatten)]
    pub outcome: EventOutcome,
    #[serde(flatten, serialize_with = "json::path")]
    pub path: VirtualPath,
    /// The second path of a rename or hard link, or the target of a symbolic link.
    #[serde(flatten, serialize_with = "json::target")]
    pub target: Option<VirtualPath>,
}

/// Defines [`FileVerb`]. Each variant has the attribute `#[event(NUMBER, NAME)]`.
macro_rules! file_verbs {
    ($($(#[doc = $doc:literal])+ #[event($number:literal, $name:literal)] $variant:ident,)*) => {
        /// The type of a [`FileOperation`]. The discriminant is the event's number.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum FileVerb {
            $($(#[doc = $doc])+ $variant = $number,)*
        }

        impl FileVerb {
            pub(crate) const NAMES: &[&str] = &[$($name),*];

            /// Returns the event's name, which is also the `operation` label in metrics.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

file_verbs! {
    /// An upload ended.
    #[event(20, "file-uploaded")]
    Uploaded,
    /// A download ended.
    #[event(21, "file-downloaded")]
    Downloaded,
    /// A folder was listed.
    #[event(22, "folder-listed")]
    Listed,
    /// A file or folder was renamed.
    #[event(23, "renamed")]
    Renamed,
    /// A file was deleted.
    #[event(24, "file-deleted")]
    Deleted,
    /// A folder was created.
    #[event(25, "folder-created")]
    FolderCreated,
    /// A folder was removed.
    #[event(26, "folder-removed")]
    FolderRemoved,
    /// The attributes of a file or folder were changed.
    #[event(27, "attributes-set")]
    AttributesSet,
    /// A hard or symbolic link was created.
    #[event(28, "linked")]
    Linked,
    /// An upload was interrupted, or its client never closed the file.
    #[event(29, "upload-aborted")]
    UploadAborted,
    /// A file could not be opened. A successful open is recorded as a transfer when the file is closed.
    #[event(30, "file-open-failed")]
    OpenFailed,
    /// A resumable upload received a chunk and is waiting for the next.
    #[event(31, "upload-appended")]
    UploadAppended,
    /// A download was interrupted.
    #[event(32, "download-aborted")]
    DownloadAborted,
    /// A client requested the checksum of a file by its path.
    #[event(33, "file-hashed")]
    Hashed,
}
