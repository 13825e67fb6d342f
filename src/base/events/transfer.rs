//! The fields that the events of transfers share.

use argosy_model::catalog::{StoragePath, View, inherit};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use serde::{Deserialize, Serialize};

use crate::json;
use crate::tracking::{PendingTransfer, Tracking};

/// The identity of a file that a transfer handles.
#[derive(Debug, Clone, Default, Serialize)]
pub struct FileOrigin {
    /// The `tracking_id` of the file and its `sender`.
    #[serde(flatten)]
    pub tracking: Option<Tracking>,
    /// The account that uploaded the file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    /// Its identity provider, if it is an external user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provider: Option<String>,
    /// Its direct and indirect groups, if it is a local account.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<Name>,
}

impl FileOrigin {
    /// Looks up the sender in `view`. If another account has its name by now, the event names no account.
    pub fn new(tracking: Option<&Tracking>, view: &View) -> Self {
        let sender = tracking.and_then(|tracking| tracking.sender.as_deref());
        let account = sender.and_then(|sender| view.account(sender));
        let sender_id = tracking.and_then(|tracking| tracking.sender_id);
        if account
            .as_ref()
            .zip(sender_id)
            .is_some_and(|(account, id)| account.id != id)
        {
            return Self {
                tracking: tracking.cloned(),
                ..Self::default()
            };
        }
        let (provider, name) = sender.and_then(|sender| sender.split_once('/')).unzip();
        Self {
            tracking: tracking.cloned(),
            account: name.or(sender).map(str::to_owned),
            provider: provider.map(str::to_owned),
            groups: inherit::group_names(view, account),
        }
    }
}

/// A partner of a group that an attempt has left without the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StuckMember {
    /// Its label.
    pub destination: String,
    /// Why it does not have the file.
    pub reason: String,
    /// Whether it gets the file without an operator, once its pause or its outage has ended.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub waits: bool,
}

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
    /// When the file appeared in the source. On a remote server, this is an estimate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub arrived_at: Option<UnixMillis>,
    /// The identity of the file.
    #[serde(flatten)]
    pub origin: Box<FileOrigin>,
    /// The destinations that are to get the file.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub destinations: Vec<String>,
    /// The one that the event is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destination: Option<String>,
    /// The partner that the file's key has named.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recipient: Option<Name>,
    /// The partners of a group that did not get the file: the `destination` and the `reason` of each, and whether it only `waits`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stuck: Vec<StuckMember>,
    /// Whether `destination` is to get further files or a marker after `target`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
    /// Whether `target` is a marker.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub marker: bool,
    /// Whether an administrator has asked to send the file again.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub resend: bool,
    /// For the archive or the marker of a batch: the tracking IDs of its files.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<String>,
    /// The other transfers that select `target`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pending: Vec<PendingTransfer>,
}

impl TransferredFile {
    /// Describes a source file of which only the size is known.
    pub fn new(transfer: Name, StoragePath { storage, path }: StoragePath, size: u64) -> Self {
        Self {
            transfer,
            storage,
            path,
            target_storage: None,
            target: None,
            size,
            sha256: None,
            arrived_at: None,
            origin: Box::default(),
            destinations: Vec::new(),
            destination: None,
            recipient: None,
            stuck: Vec::new(),
            partial: false,
            marker: false,
            resend: false,
            members: Vec::new(),
            pending: Vec::new(),
        }
    }

    /// Returns where the source file is.
    pub fn location(&self) -> StoragePath {
        StoragePath::new(&self.storage, &self.path)
    }

    /// Returns where it was delivered or moved to.
    pub fn target_location(&self) -> Option<StoragePath> {
        Some(StoragePath::new(self.target_storage.as_ref()?, self.target.as_ref()?))
    }
}

/// What a transfer has done with a source file that it no longer needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SourceAction {
    /// It is still in the source.
    Kept,
    /// It was deleted.
    Deleted,
    /// It was moved to the archive.
    Archived,
    /// It was renamed.
    Renamed,
}

/// One due time of an `expected-file`.
#[derive(Debug, Clone, Serialize)]
pub struct DeadlineProgress {
    /// The transfer in whose source the files are expected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transfer: Option<Name>,
    /// The account in whose folder they are expected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account: Option<Name>,
    /// The name of the `expected-file`.
    pub deadline: Name,
    /// The time by which the files are expected.
    #[serde(serialize_with = "json::rfc3339")]
    pub due: UnixMillis,
    /// The number of files that are expected.
    pub expected: u32,
    /// The number of files that have arrived.
    pub arrived: u32,
    /// When the last of them arrived.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub arrived_at: Option<UnixMillis>,
}

/// The AS2 message that an event is about.
#[derive(Debug, Clone, Serialize)]
pub struct As2Subject {
    /// The AS2 partner.
    pub partner: Name,
    /// The message's ID.
    pub message_id: String,
    /// The tracking ID of its file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tracking_id: Option<String>,
}
