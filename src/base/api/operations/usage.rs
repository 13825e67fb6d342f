//! What accounts are using: sessions, bandwidth, quotas and share links.

use argosy_model::catalog::tables::shares::ShareSummary;
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::options::{Paging, UnreachableNode};

operations! {
    /// List the sessions of all nodes.
    ListSessions: GET "/api/v1/sessions", Viewer + Tenants { Query filter: SessionFilter, Query page: Paging } -> SessionPage;
    /// Close a session.
    CloseSession: POST "/api/v1/sessions/{id}/close", Operator + Tenants { Path id: String } -> ClosedSession;
    /// Get the traffic of all nodes in each minute of the last hour.
    GetTraffic: GET "/api/v1/traffic", Viewer {} -> Traffic;
    /// List the usage of quotas, as seen by this node.
    ListQuotas: GET "/api/v1/quotas", Viewer + Tenants { Query filter: QuotaFilter, Query page: Paging } -> QuotaPage;
    /// Request a scan of the folders that have a quota.
    RescanQuotas: POST "/api/v1/quotas/rescan", Operator + Tenants { Query filter: QuotaFilter } -> Rescan;
    /// List the unexpired share links.
    ListShares: GET "/api/v1/shares", Auditor + Tenants { Query filter: ShareFilter, Query page: Paging } -> SharePage;
    /// Revoke a share link and end its uploads and downloads.
    RevokeShare: DELETE "/api/v1/shares/{name}", Operator + Tenants { Path name: String } -> RevokedShare;
}

/// The result of revoking a share link.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RevokedShare {
    /// The revision of the catalog that includes the change.
    pub revision: u64,
    /// Names the nodes on which the link may still work.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// Selects sessions.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SessionFilter {
    /// Only sessions of this account.
    pub account: Option<String>,
    /// Only sessions of the accounts of this partner.
    pub partner: Option<String>,
    /// Only sessions of the users of this identity provider.
    pub provider: Option<String>,
    /// Only sessions on this service.
    pub service: Option<String>,
    /// Only sessions with this protocol: sftp, scp, exec (hash commands over SSH), ftp, ftps, http or https.
    pub protocol: Option<String>,
    /// Only sessions on this node.
    pub node: Option<String>,
}

/// One page of sessions.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct SessionPage {
    /// The sessions, ordered by ID.
    pub sessions: Vec<Session>,
    /// The number of sessions on all reachable nodes, ignoring the filters.
    pub count: usize,
    /// The nodes whose sessions are missing.
    pub unreachable: Vec<UnreachableNode>,
    /// The value of `after` for the next page, if there may be one.
    pub next: Option<String>,
}

/// An open session.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Session {
    /// 32 hexadecimal digits.
    pub id: String,
    /// The node that serves it.
    pub node: String,
    /// The name of the account or external user.
    pub account: String,
    /// The identity provider of an external user.
    pub provider: Option<String>,
    /// The service that accepted the connection.
    pub service: String,
    /// The protocol, such as `sftp`.
    pub protocol: String,
    /// The client's address and port.
    pub peer: String,
    /// The gateway through which the client connected.
    pub gateway: Option<Name>,
    /// The time of the login.
    pub started_at: UnixMillis,
    /// Bytes received.
    pub bytes_in: u64,
    /// Bytes sent.
    pub bytes_out: u64,
    /// Bytes received per second over the last few seconds.
    pub rate_in: u64,
    /// Bytes sent per second over the last few seconds.
    pub rate_out: u64,
    /// `password`, or the fingerprint of a key.
    pub credential: String,
}

/// A session that was closed.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ClosedSession {
    /// Its ID.
    pub closed: String,
    /// The node that served it.
    pub node: String,
}

/// The traffic of the last hour.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Traffic {
    /// The totals of each minute, oldest first.
    pub minutes: Vec<TrafficMinute>,
    /// The nodes whose traffic is missing.
    pub unreachable: Vec<String>,
}

/// What happened in one minute.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct TrafficMinute {
    /// The start of the minute.
    pub start: UnixMillis,
    /// Bytes received.
    pub bytes_in: u64,
    /// Bytes sent.
    pub bytes_out: u64,
    /// The highest number of open sessions.
    pub sessions: usize,
    /// The number of failed logins.
    pub failed_logins: u64,
    /// The number of failed operations on files.
    pub failed_files: u64,
}

/// Selects folders. Without a filter, all are selected.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QuotaFilter {
    /// Only the folders of this account, or of the external user PROVIDER/NAME.
    pub account: Option<String>,
    /// Only the folders on this storage.
    pub storage: Option<Name>,
    /// Only this folder of a storage, and those below it.
    pub folder: Option<VirtualPath>,
}

/// One page of the folders that have a quota.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct QuotaPage {
    /// The folders, ordered by storage and path.
    pub quotas: Vec<QuotaUsage>,
    /// The value of `after` for the next page, if there may be one.
    pub next: Option<String>,
}

/// The usage of a folder.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct QuotaUsage {
    /// The storage.
    pub storage: Name,
    /// The path in the storage.
    pub folder: String,
    /// The account whose folder it is.
    pub account: Option<String>,
    /// The size of the files.
    pub used_bytes: u64,
    /// The limit on their size.
    pub max_bytes: Option<u64>,
    /// The number of files.
    pub used_files: u64,
    /// The limit on their number.
    pub max_files: Option<u64>,
    /// The space that nodes have reserved for uploads.
    pub reserved_bytes: u64,
    /// When the files were last counted.
    pub scanned_at: Option<UnixMillis>,
    /// Whether they are about to be counted again.
    pub scan_pending: bool,
}

/// The scans that were requested.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Rescan {
    /// The number of folders.
    pub folders: usize,
}

/// Selects share links.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ShareFilter {
    /// Only the links of this account, or of the external user `PROVIDER/NAME`.
    pub account: Option<String>,
}

/// One page of share links.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct SharePage {
    /// The links, ordered by ID.
    pub shares: Vec<ShareSummary>,
    /// The value of `after` for the next page, if there may be one.
    pub next: Option<String>,
}
