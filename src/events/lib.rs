//! Event types and the per-node journal.
//!
//! Other crates record an [`Event`] in the [`Journal`], which writes it to local disk as one line of JSON.

pub mod counters;
mod journal;
mod json;
pub mod limits;
pub mod metrics;
mod segments;
mod timestamp;

use std::net::SocketAddr;

use serde::Serialize;

pub use counters::Counters;
pub use journal::{Journal, JournalError};

use argosy_model::clock::UnixMillis;
use argosy_model::ids::{Name, SessionId};
use argosy_model::path::VirtualPath;

/// An entry of the journal.
///
/// The variant's name in kebab case is the `event` field of the JSON line, and the variant's fields follow it. Names,
/// fields and [numbers](Self::number) are a public interface: add new ones, but do not change existing ones.
/// Serialize every `String` with `json::truncated`, so that a client cannot make a line arbitrarily long.
#[derive(Debug, Clone, Serialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
#[expect(missing_docs, reason = "fields carry the names used in the journal")]
pub enum Event {
    /// The node started.
    NodeStarted { version: &'static str },
    /// The node shut down cleanly.
    NodeStopped {
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// A login succeeded.
    LoginAccepted {
        account: Name,
        peer: SocketAddr,
        service: Name,
        protocol: &'static str,
        method: &'static str,
        #[serde(serialize_with = "json::display")]
        session: SessionId,
    },
    /// A login failed. `account` is the name that the client sent.
    LoginFailed {
        #[serde(serialize_with = "json::truncated")]
        account: String,
        peer: SocketAddr,
        service: Name,
        protocol: &'static str,
        method: &'static str,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// A session ended.
    SessionEnded {
        account: Name,
        peer: SocketAddr,
        protocol: &'static str,
        #[serde(serialize_with = "json::display")]
        session: SessionId,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
        bytes_in: u64,
        bytes_out: u64,
    },
    /// A connection was rejected or closed before login.
    ConnectionRejected {
        peer: SocketAddr,
        service: Name,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// A connection was rejected because its address is banned.
    ConnectionBanned {
        peer: SocketAddr,
        service: Name,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// The catalog was changed through this node.
    CatalogChanged {
        #[serde(serialize_with = "json::truncated")]
        actor: String,
        #[serde(serialize_with = "json::truncated")]
        from: String,
        protocol: &'static str,
        revision: u64,
        objects: Vec<String>,
    },
    /// A change to the catalog was rejected.
    ChangeRejected {
        #[serde(serialize_with = "json::truncated")]
        actor: String,
        #[serde(serialize_with = "json::truncated")]
        from: String,
        protocol: &'static str,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// A join token was requested. `name` identifies it in lists and in the history; its secret is never recorded.
    JoinTokenIssued {
        #[serde(flatten)]
        request: AdminRequest,
        name: Option<Name>,
        ttl_seconds: u64,
    },
    /// A backup was requested through the admin API. `revision` is the last one that it includes.
    BackupRequested {
        #[serde(flatten)]
        request: AdminRequest,
        revision: Option<u64>,
    },
    /// A backup schedule wrote the file `path`, or failed to.
    ScheduledBackup {
        schedule: Name,
        storage: Name,
        path: Option<String>,
        revision: Option<u64>,
        #[serde(flatten)]
        outcome: EventOutcome,
    },
    /// A `recover` or `restore` made this node the only member of a new epoch. Changes after `revision` were lost.
    EpochStarted {
        operation: &'static str,
        epoch: u64,
        revision: u64,
    },
    /// The removal of the node `target` was requested.
    NodeRemoved {
        #[serde(flatten)]
        request: AdminRequest,
        #[serde(serialize_with = "json::truncated")]
        target: String,
    },
    /// A leadership transfer to the node `target` was requested.
    LeadershipTransferred {
        #[serde(flatten)]
        request: AdminRequest,
        #[serde(serialize_with = "json::truncated")]
        target: String,
    },
    /// Making the node `target` a `voter` or a `learner` was requested.
    NodeRoleRequested {
        #[serde(flatten)]
        request: AdminRequest,
        #[serde(serialize_with = "json::truncated")]
        target: String,
        role: &'static str,
    },
    /// Changing the drain state of the node `target` was requested. `action` is `drain`, `force` or `undrain`.
    DrainRequested {
        #[serde(flatten)]
        request: AdminRequest,
        #[serde(serialize_with = "json::truncated")]
        target: String,
        action: &'static str,
    },
    /// This node was drained.
    NodeDrained,
    /// This node was returned to service after a drain.
    NodeUndrained,
    /// A new key for the node `target` was requested.
    NodeKeyRotated {
        #[serde(flatten)]
        request: AdminRequest,
        #[serde(serialize_with = "json::truncated")]
        target: String,
    },
    /// A new cluster CA was requested. Clients that trust the previous one keep working for `overlap_seconds`.
    ClusterCaRotated {
        #[serde(flatten)]
        request: AdminRequest,
        overlap_seconds: u64,
    },
    /// Ending the overlap of the previous cluster CA was requested.
    ClusterCaRetired {
        #[serde(flatten)]
        request: AdminRequest,
    },
    /// Closing a session was requested. `target` is the node on which it was found.
    SessionCloseRequested {
        #[serde(flatten)]
        request: AdminRequest,
        #[serde(serialize_with = "json::display")]
        session: SessionId,
        target: Option<String>,
    },
    /// An account changed one of its own credentials through this node.
    CredentialChanged {
        account: Name,
        #[serde(flatten, serialize_with = "json::peer_and_ip")]
        peer: SocketAddr,
        protocol: &'static str,
        /// `password-changed`, `key-added`, `key-deleted`, `token-created` or `token-deleted`.
        change: &'static str,
        /// The key's fingerprint or the token's name. Empty for the password.
        #[serde(serialize_with = "json::truncated")]
        subject: String,
        revision: u64,
    },
    /// A change may or may not have been committed. If it was, it appears in the catalog's history.
    ChangeOutcomeUnknown {
        #[serde(serialize_with = "json::truncated")]
        actor: String,
        #[serde(serialize_with = "json::truncated")]
        from: String,
        protocol: &'static str,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// A port was opened.
    ServiceOpened { service: Name, address: SocketAddr },
    /// A port was closed.
    ServiceClosed {
        service: Name,
        address: SocketAddr,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// A port could not be opened.
    ServiceFailed {
        service: Name,
        address: SocketAddr,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// This node started enforcing a ban. `target` is a network or an account.
    BanStarted {
        ban: Name,
        #[serde(serialize_with = "json::truncated")]
        target: String,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
        #[serde(serialize_with = "json::optional_rfc3339")]
        until: Option<UnixMillis>,
        automatic: bool,
    },
    /// This node stopped enforcing a ban.
    BanEnded {
        ban: Name,
        #[serde(serialize_with = "json::truncated")]
        target: String,
        reason: &'static str,
    },
    /// A certificate or CRL expires in `days` days, or has expired (0).
    CertificateExpiring {
        /// `certificate`, `host-certificate`, `authority` or `revocation-list`.
        kind: &'static str,
        /// The name of the certificate, host key or authority in the catalog.
        name: Name,
        /// The certificate's subject, or the key ID of an SSH host certificate.
        #[serde(serialize_with = "json::truncated")]
        subject: String,
        #[serde(serialize_with = "json::rfc3339")]
        not_after: UnixMillis,
        days: u32,
    },
    /// This node renewed a certificate, or obtained the first one from an ACME CA.
    CertificateRenewed {
        certificate: Name,
        #[serde(serialize_with = "json::truncated")]
        issuer: String,
        #[serde(serialize_with = "json::rfc3339")]
        not_after: UnixMillis,
    },
    /// An attempt to obtain or renew a certificate failed. The next one is at `retry_at`.
    CertificateRenewalFailed {
        certificate: Name,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
        #[serde(serialize_with = "json::rfc3339")]
        retry_at: UnixMillis,
    },
    /// A CRL could not be fetched or was invalid. Recorded once until a fetch succeeds.
    RevocationFetchFailed {
        authority: Name,
        #[serde(serialize_with = "json::truncated")]
        url: String,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// A storage failed a probe or an operation. Recorded once until it recovers.
    StorageUnhealthy {
        storage: Name,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// An unhealthy storage passed a probe again, or accepted an upload after a failed operation.
    StorageRecovered { storage: Name },
    // Every node records the following cluster events as it observes them.
    /// A node joined the cluster as a learner.
    NodeAdmitted {
        #[serde(serialize_with = "json::truncated")]
        target: String,
        target_id: u64,
        address: String,
    },
    /// A learner caught up and became a voter.
    NodePromoted {
        #[serde(serialize_with = "json::truncated")]
        target: String,
        target_id: u64,
    },
    /// A voter became a permanent learner.
    NodeDemoted {
        #[serde(serialize_with = "json::truncated")]
        target: String,
        target_id: u64,
    },
    /// A node left the cluster.
    NodeLeft {
        #[serde(serialize_with = "json::truncated")]
        target: String,
        target_id: u64,
    },
    /// A job failed and will be retried. Repeated failures for the same reason are recorded once.
    JobFailed {
        #[serde(serialize_with = "json::truncated")]
        job: String,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// A leader was elected, possibly the same node again.
    LeaderChanged {
        #[serde(serialize_with = "json::truncated")]
        leader: String,
        term: u64,
    },
    /// This node lost contact with the quorum. Changes are rejected; logins and transfers continue.
    QuorumLost,
    /// This node regained contact with the quorum after `duration_ms` milliseconds.
    QuorumRegained { duration_ms: u64 },
    /// A request to join the cluster was rejected. `name` is the name that the peer sent.
    JoinRejected {
        #[serde(serialize_with = "json::truncated")]
        name: String,
        peer: SocketAddr,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// An operation on a file or folder. Its [`FileVerb`] supplies the event's name and number.
    #[serde(untagged)]
    FileOperation(FileOperation),
}

impl Event {
    /// Returns the stable number that identifies this type of event.
    pub fn number(&self) -> u32 {
        match self {
            Self::NodeStarted { .. } => 1,
            Self::NodeStopped { .. } => 2,
            Self::LoginAccepted { .. } => 10,
            Self::LoginFailed { .. } => 11,
            Self::SessionEnded { .. } => 12,
            Self::ConnectionRejected { .. } => 13,
            Self::ConnectionBanned { .. } => 14,
            Self::FileOperation(operation) => operation.verb as u32,
            Self::CatalogChanged { .. } => 40,
            Self::ChangeRejected { .. } => 41,
            Self::JoinTokenIssued { .. } => 42,
            Self::NodeRemoved { .. } => 43,
            Self::LeadershipTransferred { .. } => 44,
            Self::SessionCloseRequested { .. } => 45,
            Self::CredentialChanged { .. } => 46,
            Self::ChangeOutcomeUnknown { .. } => 47,
            Self::NodeKeyRotated { .. } => 90,
            Self::ClusterCaRotated { .. } => 91,
            Self::ClusterCaRetired { .. } => 92,
            Self::BackupRequested { .. } => 100,
            Self::ScheduledBackup { .. } => 101,
            Self::EpochStarted { .. } => 102,
            Self::ServiceOpened { .. } => 50,
            Self::ServiceClosed { .. } => 51,
            Self::ServiceFailed { .. } => 52,
            Self::CertificateRenewed { .. } => 53,
            Self::CertificateRenewalFailed { .. } => 54,
            Self::BanStarted { .. } => 55,
            Self::BanEnded { .. } => 56,
            Self::CertificateExpiring { .. } => 57,
            Self::RevocationFetchFailed { .. } => 58,
            Self::JobFailed { .. } => 120,
            Self::StorageUnhealthy { .. } => 60,
            Self::StorageRecovered { .. } => 61,
            Self::NodeAdmitted { .. } => 70,
            Self::NodePromoted { .. } => 71,
            Self::NodeLeft { .. } => 72,
            Self::NodeDemoted { .. } => 77,
            Self::NodeRoleRequested { .. } => 48,
            Self::DrainRequested { .. } => 49,
            Self::NodeDrained => 3,
            Self::NodeUndrained => 4,
            Self::LeaderChanged { .. } => 73,
            Self::QuorumLost => 74,
            Self::QuorumRegained { .. } => 75,
            Self::JoinRejected { .. } => 76,
        }
    }
}

/// The result of an operation, written as the fields `outcome` and, unless it succeeded, `reason`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "outcome", content = "reason", rename_all = "kebab-case")]
pub enum EventOutcome {
    /// The server reported no error.
    Success,
    /// A permission, restriction or limit did not allow the operation.
    Denied(#[serde(serialize_with = "json::truncated")] String),
    /// The operation failed for any other reason, such as a missing file or a full disk.
    Error(#[serde(serialize_with = "json::truncated")] String),
}

impl EventOutcome {
    /// Returns the value of the `outcome` field, which is also the label in metrics.
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Success => "success",
            Self::Denied(_) => "denied",
            Self::Error(_) => "error",
        }
    }
}

/// The fields shared by admin API requests that do not change the catalog. Adds `"protocol":"admin"` to the line.
#[derive(Debug, Clone, Serialize)]
#[serde(tag = "protocol", rename = "admin")]
pub struct AdminRequest {
    /// The administrator or API token.
    #[serde(serialize_with = "json::truncated")]
    pub actor: String,
    /// The client's address, or `local socket`.
    #[serde(serialize_with = "json::truncated")]
    pub from: String,
    /// The result as far as this node knows: a request that timed out may still have taken effect.
    #[serde(flatten)]
    pub outcome: EventOutcome,
}

/// One operation of one session on one path.
#[derive(Debug, Clone, Serialize)]
#[expect(missing_docs, reason = "fields carry the names used in the journal")]
pub struct FileOperation {
    #[serde(rename = "event")]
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
    /// Why the operation did not complete: `permission`, `limit`, `not-found`, `conflict`, `invalid`, `interrupted`,
    /// `stale`, `storage-full`, `storage-denied` or `storage-error`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<&'static str>,
    #[serde(flatten)]
    pub outcome: EventOutcome,
    #[serde(flatten, serialize_with = "json::path")]
    pub path: VirtualPath,
    /// The second path of a rename or hard link, or the target of a symbolic link.
    #[serde(flatten, serialize_with = "json::target")]
    pub target: Option<VirtualPath>,
}

/// The type of a [`FileOperation`]. The discriminant is the event's number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(into = "&'static str")]
pub enum FileVerb {
    /// An upload ended.
    Uploaded = 20,
    /// A download ended.
    Downloaded = 21,
    /// A folder was listed.
    Listed = 22,
    /// A file or folder was renamed.
    Renamed = 23,
    /// A file was deleted.
    Deleted = 24,
    /// A folder was created.
    FolderCreated = 25,
    /// A folder was removed.
    FolderRemoved = 26,
    /// The attributes of a file or folder were changed.
    AttributesSet = 27,
    /// A hard or symbolic link was created.
    Linked = 28,
    /// An upload was interrupted, or its client never closed the file.
    UploadAborted = 29,
    /// A file could not be opened. A successful open is recorded as a transfer when the file is closed.
    OpenFailed = 30,
    /// A resumable upload received a chunk and is waiting for the next.
    UploadAppended = 31,
    /// A download was interrupted.
    DownloadAborted = 32,
    /// A client requested the checksum of a file by its path.
    Hashed = 33,
}

/// The event's name, which is also the `operation` label in metrics.
impl From<FileVerb> for &'static str {
    fn from(verb: FileVerb) -> Self {
        match verb {
            FileVerb::Uploaded => "file-uploaded",
            FileVerb::Downloaded => "file-downloaded",
            FileVerb::Listed => "folder-listed",
            FileVerb::Renamed => "renamed",
            FileVerb::Deleted => "file-deleted",
            FileVerb::FolderCreated => "folder-created",
            FileVerb::FolderRemoved => "folder-removed",
            FileVerb::AttributesSet => "attributes-set",
            FileVerb::Linked => "linked",
            FileVerb::UploadAborted => "upload-aborted",
            FileVerb::OpenFailed => "file-open-failed",
            FileVerb::UploadAppended => "upload-appended",
            FileVerb::DownloadAborted => "download-aborted",
            FileVerb::Hashed => "file-hashed",
        }
    }
}

#[cfg(test)]
mod tests;
