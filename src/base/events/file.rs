//! Events about files and folders.

use std::net::SocketAddr;

use argosy_model::catalog::StoragePath;
use argosy_model::identity::AccountId;
use argosy_model::ids::{Name, SessionId};
use argosy_model::path::VirtualPath;
use serde::{Deserialize, Serialize, Serializer};

use crate::limits::MAX_FAILED_PATH_BYTES;
use crate::prose::{Sentence, sentence};
use crate::tracking::{PendingTransfer, Tracking};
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
    /// Bytes moved, for uploads and downloads.
    pub bytes: u64,
    /// The duration in microseconds; for an upload or download, from open to close.
    pub duration_us: u64,
    #[serde(flatten)]
    pub outcome: EventOutcome,
    #[serde(flatten, serialize_with = "json::path")]
    pub path: VirtualPath,
    /// The second path of a rename or hard link, or the target of a symbolic link.
    #[serde(flatten, serialize_with = "json::target")]
    pub target: Option<VirtualPath>,
    #[serde(flatten)]
    pub details: Box<FileDetails>,
}

impl FileOperation {
    /// Returns the local account or external user.
    pub fn user(&self) -> AccountId {
        AccountId {
            provider: self.details.provider.clone(),
            name: self.account.clone(),
        }
    }

    /// Returns where `path` is stored.
    pub fn location(&self) -> Option<StoragePath> {
        Some(StoragePath::new(
            self.details.storage.as_ref()?,
            self.details.storage_path.as_ref()?,
        ))
    }

    /// Returns where `target` is stored.
    pub fn target_location(&self) -> Option<StoragePath> {
        Some(StoragePath::new(
            self.details.target_storage.as_ref()?,
            self.details.target_storage_path.as_ref()?,
        ))
    }

    /// Returns whether this is the one event that records the end of a successful upload, under any name.
    pub fn is_published_upload(&self) -> bool {
        match self.verb {
            FileVerb::Arrived => self.details.via == Some(ArrivalRoute::Upload),
            FileVerb::UploadStored => true,
            _ => false,
        }
    }

    /// Returns whether this is the arrival after a rename, edit, copy or link, which has an event of its own.
    pub fn is_indirect_arrival(&self) -> bool {
        self.verb == FileVerb::Arrived && !self.is_published_upload()
    }

    /// Returns whether a client has downloaded the whole file.
    pub fn is_complete_download(&self) -> bool {
        self.verb == FileVerb::Downloaded
            && self.outcome == EventOutcome::Success
            && self.details.size.is_some_and(|size| self.bytes >= size)
    }

    /// Returns whether the operation failed before it moved or changed anything. A scanner's verdict is not such a failure.
    pub(crate) fn had_no_effect(&self) -> bool {
        self.outcome != EventOutcome::Success && self.bytes == 0 && self.details.scanner.is_none()
    }

    /// Cuts off long paths, and marks them with `…`.
    pub(crate) fn shorten(&mut self) {
        let others = [
            &mut self.target,
            &mut self.details.storage_path,
            &mut self.details.target_storage_path,
        ];

        for path in others.into_iter().flatten().chain([&mut self.path]) {
            let text = String::from_utf8_lossy(path.as_bytes());
            let mut size = 0;
            let mut characters = text.char_indices();
            let end = characters.find(|(_, character)| {
                let is_escaped =
                    character.is_control() || matches!(*character, '"' | '\\' | char::REPLACEMENT_CHARACTER);
                size += if is_escaped {
                    "\\u0000".len()
                } else {
                    character.len_utf8()
                };
                size > MAX_FAILED_PATH_BYTES
            });

            if let Some((end, _)) = end {
                let start = text[..end].replace(char::REPLACEMENT_CHARACTER, "?");
                *path = VirtualPath::parse(format!("{start}/…").as_bytes()).unwrap_or_default();
            }
        }
    }
}

/// The fields of a [`FileOperation`] that are omitted where they do not apply.
#[derive(Debug, Clone, Default, Serialize)]
pub struct FileDetails {
    /// The gateway through which the client connected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateway: Option<Name>,
    /// The `tracking_id` of the file and its `sender`.
    #[serde(flatten)]
    pub tracking: Option<Tracking>,
    /// The transfers that select a file that has arrived, with their destinations.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pending: Vec<PendingTransfer>,
    /// Whether `after_download` has deleted or renamed the file, rather than the client.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub after_download: bool,
    /// Whether an upload is a copy of a tracked file, which the server has made.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub copied: bool,
    /// Whether a downloaded file has come from another program, so that this is the first event about it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub found: bool,
    /// The identity provider of an external user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provider: Option<Name>,
    /// The ID of the share link through which someone other than the account's user acted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub share: Option<Name>,
    /// The account's direct and indirect groups at the time of the event.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<Name>,
    /// The storage that holds `path`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storage: Option<Name>,
    /// The location of `path` below the root of its storage.
    #[serde(flatten, serialize_with = "storage_path")]
    pub storage_path: Option<VirtualPath>,
    /// The storage that holds `target`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target_storage: Option<Name>,
    /// The location of `target` below the root of its storage.
    #[serde(flatten, serialize_with = "target_storage_path")]
    pub target_storage_path: Option<VirtualPath>,
    /// The size of the whole file in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// The SHA-256 of the whole file in hexadecimal, if the setting `audit.hash_files` is on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
    /// How a file arrived, or was to arrive: `upload`, `edit`, `rename`, `copy` or `link`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub via: Option<ArrivalRoute>,
    /// The path from which an arrived file was renamed, copied or linked.
    #[serde(flatten, serialize_with = "source")]
    pub source: Option<VirtualPath>,
    /// The scanner that found a threat or failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scanner: Option<Name>,
    /// The scanner's name for what it found.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub threat: Option<String>,
    /// The location of an infected file below the root of the scanner's quarantine storage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quarantine_path: Option<String>,
    /// Whether a file that could not be scanned was accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accepted: Option<bool>,
}

/// How a file came to be at its path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ArrivalRoute {
    /// A client sent a new file, or replaced one.
    Upload,
    /// A client wrote an existing file in place, up to its end.
    Edit,
    /// A file was renamed or moved within its storage.
    Rename,
    /// The server copied a file, possibly to move it to another storage.
    Copy,
    /// A hard link was created.
    Link,
}

pub(crate) fn storage_path<S: Serializer>(path: &Option<VirtualPath>, serializer: S) -> Result<S::Ok, S::Error> {
    optional_path("storage_path", path.as_ref(), serializer)
}

fn target_storage_path<S: Serializer>(path: &Option<VirtualPath>, serializer: S) -> Result<S::Ok, S::Error> {
    optional_path("target_storage_path", path.as_ref(), serializer)
}

fn source<S: Serializer>(path: &Option<VirtualPath>, serializer: S) -> Result<S::Ok, S::Error> {
    optional_path("source", path.as_ref(), serializer)
}

fn optional_path<S: Serializer>(key: &str, path: Option<&VirtualPath>, serializer: S) -> Result<S::Ok, S::Error> {
    match path {
        Some(path) => json::path_fields(key, path, serializer),
        None => serializer.serialize_none(),
    }
}

/// Defines [`FileVerb`]. Each variant has the attribute `#[event(NUMBER, NAME)]`, and optionally `#[sentence(...)]`.
macro_rules! file_verbs {
    ($(
        $(#[doc = $doc:literal])+
        #[event($number:literal, $name:literal)]
        $(#[sentence($($sentence:tt)*)])?
        $variant:ident,
    )*) => {
        /// The type of a [`FileOperation`]. The discriminant is the event's number.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum FileVerb {
            $($(#[doc = $doc])+ $variant = $number,)*
        }

        impl FileVerb {
            pub(crate) const NAMES: &[&str] = &[$($name),*];

            /// Returns the event's name, which is also the `operation` label in metrics.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            pub(crate) fn parse(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Self::$variant),)*
                    _ => None,
                }
            }

            pub(crate) fn sentence(self) -> Option<Sentence> {
                match self {
                    $(Self::$variant => sentence!($($($sentence)*)?),)*
                }
            }
        }
    };
}

file_verbs! {
    /// An upload was stored but has not arrived yet, usually because its name is temporary. Other uploads are `file-arrived`.
    #[event(20, "upload-stored")]
    #[sentence(Always, "{user} uploaded {file}", "You uploaded {file}")]
    UploadStored,
    /// A download ended.
    #[event(21, "file-downloaded")]
    #[sentence(OnSuccess, "{user} downloaded {file}", "{file} was downloaded")]
    Downloaded,
    /// A folder was listed.
    #[event(22, "folder-listed")]
    #[sentence(OnSuccess, "{user} listed {path}")]
    Listed,
    /// A file or folder was renamed.
    #[event(23, "renamed")]
    #[sentence(OnSuccess, "{user} renamed {file} to {target}", "{file} was renamed")]
    Renamed,
    /// A file was deleted.
    #[event(24, "file-deleted")]
    #[sentence(OnSuccess, "{user} deleted {file}", "{file} was deleted")]
    Deleted,
    /// A folder was created.
    #[event(25, "folder-created")]
    #[sentence(OnSuccess, "{user} created the folder {file}")]
    FolderCreated,
    /// A folder was removed.
    #[event(26, "folder-removed")]
    #[sentence(OnSuccess, "{user} deleted the folder {file}")]
    FolderRemoved,
    /// The attributes of a file or folder were changed.
    #[event(27, "attributes-set")]
    #[sentence(OnSuccess, "{user} set the attributes of {file}")]
    AttributesSet,
    /// A hard or symbolic link was created.
    #[event(28, "linked")]
    Linked,
    /// An upload or edit was interrupted, failed or was rejected.
    #[event(29, "upload-aborted")]
    #[sentence(Always, "The upload of {file} by {user} failed", "Your upload of {file} failed")]
    UploadAborted,
    /// A file could not be opened. A successful open is recorded as an upload or download when the file is closed.
    #[event(30, "file-open-failed")]
    #[sentence(Always, "{user} could not open {file}", "{file} could not be opened")]
    OpenFailed,
    /// A resumable upload received a chunk and is waiting for the next.
    #[event(31, "upload-appended")]
    UploadAppended,
    /// A download was interrupted.
    #[event(32, "download-aborted")]
    #[sentence(Always, "The download of {file} by {user} did not finish")]
    DownloadAborted,
    /// A client requested the checksum of a file by its path, or the server finished a `sha256` in the background.
    #[event(33, "file-hashed")]
    Hashed,
    /// A complete file was uploaded or otherwise appeared under a name that is not temporary. See [File events](../concepts/file-events.md).
    #[event(34, "file-arrived")]
    #[sentence(Always, "{file} has arrived from {user}", "We have received {file}")]
    Arrived,
    /// An existing file was appended to or changed in part.
    #[event(35, "file-edited")]
    Edited,
    /// A tracked file got the path `target`, because a folder above it was renamed.
    #[event(38, "file-moved")]
    #[sentence(Always, "{user} renamed the folder of {file}", "{file} was moved")]
    Moved,
    /// A partner has deleted a file without downloading it. This follows `file-deleted`, and `target_storage_path` is in the archive.
    #[event(39, "file-deleted-unread")]
    #[sentence(Always, "{user} had not downloaded {file} before deleting it")]
    DeletedUnread,
    /// The scanner `scanner` found `threat` in an upload, which was not published. `quarantine_path` is its copy.
    #[event(250, "file-infected")]
    #[sentence(Always, "{file} from {user} contains {threat}", "{file} was rejected because it contains malware")]
    Infected,
    /// The scanner `scanner` could not scan an upload. `accepted` tells whether its `on_failure` let the file pass.
    #[event(251, "file-not-scanned")]
    #[sentence(Always, "{file} from {user} could not be scanned")]
    NotScanned,
}
