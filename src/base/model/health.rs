//! The state of a node and its storages, as operators see it.

use std::collections::BTreeMap;
use std::fmt::Display;

use argosy_util::error::{Explain, Message};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::ObjectKey;
use crate::catalog::tables::alerts::Cause;
use crate::clock::UnixMillis;
use crate::ids::Name;
use crate::units::ByteSize;

/// A request to change or report the drain state of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DrainRequest {
    /// Changes nothing.
    Query,
    /// Drains the node and lets its uploads and downloads finish.
    Drain,
    /// Drains the node and closes all its client connections now.
    Force,
    /// Returns the node to service.
    Undrain,
}

/// The drain state of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainProgress {
    /// Whether the node is drained.
    pub drained: bool,
    /// The number of remaining client connections, or `None` while the node accepts new ones.
    pub connections: Option<usize>,
}

/// What a node uses of its machine. Sizes are in bytes, and 0 if they are unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeResources {
    /// The time since the node started.
    pub uptime_seconds: u64,
    /// The resident memory of its process.
    pub memory: u64,
    /// The memory of the machine.
    pub total_memory: u64,
    /// The file system of its data directory.
    pub disk: DiskSpace,
}

/// The size of a file system, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DiskSpace {
    /// What can still be used.
    pub free: u64,
    /// The capacity.
    pub total: u64,
}

/// Readiness of the node to accept clients.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Readiness {
    /// Reasons why the node is not ready; empty if it is ready.
    pub reasons: Vec<String>,
}

/// The result of a node's latest probe of a storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StorageReport {
    /// What the probe found.
    pub state: StorageState,
    /// The details, unless the storage is healthy or pending.
    pub reason: Option<String>,
    /// The type of what the probe has found wrong.
    pub cause: Option<Cause>,
    /// The end of a pause that protects the login from being locked.
    pub retry_at: Option<UnixMillis>,
    /// How the node uses the storage, if it is an object store.
    pub object_store: Option<ObjectStoreReport>,
}

/// Why a storage or a server cannot be used for any file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unavailability {
    /// One for which [`Cause::is_outage`] holds.
    pub cause: Cause,
    /// The innermost error.
    pub detail: Message,
    /// The end of a pause that protects the login from being locked.
    pub retry_at: Option<UnixMillis>,
}

impl Unavailability {
    /// Describes something that may be tried again at any time.
    pub fn new(cause: Cause, detail: impl Explain) -> Self {
        Self {
            cause,
            detail: detail.explain(),
            retry_at: None,
        }
    }
}

impl Explain for Unavailability {
    fn explain(&self) -> Message {
        let mut message = self.detail.clone();
        if self.retry_at.is_some() {
            message.detail += " (so that the user is not locked out, logins are paused, unless you change the \
                               credential or a test of it succeeds)";
        }
        message
    }
}

impl Display for Unavailability {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        Display::fmt(&self.explain(), f)
    }
}

/// A node's connection to a gateway.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayReport {
    /// Whether the gateway has been enrolled.
    pub enrolled: bool,
    /// The services that are published on it.
    pub services: Vec<Name>,
    /// Why the node is not connected.
    pub error: Option<String>,
    /// What the gateway has last said about itself.
    pub statement: GatewayStatement,
}

/// What a gateway says about itself. A compromised one can lie.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayStatement {
    /// The version of Argosy.
    pub version: String,
    /// The latest revision whose ports and bans it has applied.
    pub revision: u64,
    /// The number of client connections.
    pub connections: u64,
    /// Why the port of a service is not open.
    pub failures: BTreeMap<Name, String>,
}

/// How a node uses an object store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ObjectStoreReport {
    /// The server to which the node sends its requests.
    pub endpoint: String,
    /// Whether that is another one than the node prefers.
    pub failed_over: bool,
    /// Who decides between concurrent changes to one name. Unknown until the node has written to the store.
    pub coordination: Option<Coordination>,
    /// The free space on the fullest disk of Garage, if it is known.
    pub free_space: Option<ByteSize>,
}

/// Who decides between concurrent changes to one name in an object store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Coordination {
    /// The store, with conditional writes.
    Store,
    /// The cluster, because the store has no conditional writes.
    Cluster,
}

impl std::fmt::Display for Coordination {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Store => "by the store, with conditional writes",
            Self::Cluster => "by the cluster, because the store has no conditional writes",
        })
    }
}

/// The state of a storage on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum StorageState {
    /// The storage has not been probed since it was created or changed.
    Pending,
    /// The storage passed the probe.
    Healthy,
    /// The storage works, but has no space for uploads.
    Full,
    /// The storage is missing or does not respond.
    Unreachable,
    /// The storage can be read but not written.
    Unwritable,
    /// The node has another folder or bucket than the other nodes, or than the storage has used before.
    NotShared,
    /// The clock of the object store differs from the cluster's by more than its claims allow.
    ClockSkew,
    /// The storage is neither used nor probed, because its partner is disabled or paused.
    Disabled,
}

impl StorageState {
    /// Returns the name used in the API and in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Healthy => "healthy",
            Self::Full => "full",
            Self::Unreachable => "unreachable",
            Self::Unwritable => "unwritable",
            Self::NotShared => "not-shared",
            Self::ClockSkew => "clock-skew",
            Self::Disabled => "disabled",
        }
    }

    /// Returns whether the node cannot use the storage. A full storage still serves downloads and deletions.
    pub fn is_failure(self) -> bool {
        matches!(
            self,
            Self::Unreachable | Self::Unwritable | Self::NotShared | Self::ClockSkew
        )
    }
}

/// A problem or a warning, with the object that it is about.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// One line for the operator.
    pub message: String,
    /// `node/NAME`, `job/KIND/NAME` or `KIND/NAME`; `None` if it is about the whole cluster.
    pub subject: Option<String>,
    /// When it began, if that is known.
    pub since: Option<UnixMillis>,
    /// Some of the accounts that it is known to affect.
    pub affects: Vec<String>,
}

/// Why a file or a route does not move, what happens next, and what an administrator can do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Explanation {
    /// The cause, unless the file only waits for its turn.
    pub cause: Option<Cause>,
    /// The ID of the alert, if there is one.
    pub alert: Option<String>,
    /// One sentence without its period, such as `First Bank refused our password`.
    pub summary: String,
    /// When that began.
    pub since: Option<UnixMillis>,
    /// What happens next, as a sentence without its period. If `next_at` is set, `at TIME` completes it.
    pub next: String,
    /// When it happens.
    pub next_at: Option<UnixMillis>,
    /// The error in full.
    pub detail: Option<String>,
    /// What can be done, the most likely remedy first.
    #[serde(deserialize_with = "known_remedies")]
    pub remedies: Vec<Remedy>,
    /// The tracking IDs of the held files that the caller may have sent. Another administrator must release those.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub own_files: Vec<String>,
}

/// Leaves out the remedies for kinds of a later release, which this one could not offer.
fn known_remedies<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Vec<Remedy>, D::Error> {
    let all = Vec::<serde_json::Value>::deserialize(deserializer)?;
    let known = all.into_iter().filter_map(|remedy| serde_json::from_value(remedy).ok());
    Ok(known.collect())
}

/// Something that an administrator can do about a cause.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Remedy {
    /// What is done.
    pub action: RemedyAction,
    /// The object to which it is done, or which has the files.
    pub object: ObjectKey,
    /// The label of a button.
    pub label: String,
    /// The command that does it. Words in capitals must be replaced.
    pub command: String,
}

/// The type of a [`Remedy`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RemedyAction {
    /// Change the object.
    Edit,
    /// Test the partner or the storage.
    Test,
    /// Try the files or the server again now.
    Retry,
    /// Give the files up.
    Skip,
    /// Rename a file.
    Rename,
    /// Delete a file.
    Delete,
    /// Put a file from the archive back.
    Restore,
    /// Release held files.
    Release,
    /// Give the key of a file to a partner.
    Assign,
    /// End the pause of the transfer or the partner.
    Resume,
    /// Start a run of the transfer.
    Run,
    /// Enable the object.
    Enable,
    /// Dismiss the alert.
    Dismiss,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// A credential that expires soon or has expired.
#[derive(Debug, Clone)]
pub struct Expiry {
    /// The line for the status.
    pub finding: Finding,
    /// When it expires.
    pub at: crate::clock::UnixMillis,
    /// The lowest threshold that it has reached, in days. Zero means that it has expired.
    pub days: u32,
}

impl Finding {
    /// Creates a finding about a resource, a `node` or a `job`.
    pub fn about(kind: impl Display, name: impl Display, message: String) -> Self {
        let subject = Some(format!("{kind}/{name}"));
        Self {
            subject,
            ..Self::general(message)
        }
    }

    /// Creates a finding about the whole cluster.
    pub fn general(message: String) -> Self {
        Self {
            message,
            ..Self::default()
        }
    }

    /// Adds when it began.
    #[must_use]
    pub fn since(self, since: Option<UnixMillis>) -> Self {
        Self { since, ..self }
    }
}

/// A reason why a node is unhealthy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeFailure {
    /// The object that has failed on the node, as `KIND/NAME`.
    pub subject: Option<String>,
    /// What is wrong.
    pub reason: String,
}

impl NodeFailure {
    /// Reports a failure of the node itself.
    pub fn general(reason: String) -> Self {
        Self { subject: None, reason }
    }
}

impl std::fmt::Display for NodeFailure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.subject {
            Some(subject) => write!(f, "{subject}: {}", self.reason),
            None => f.write_str(&self.reason),
        }
    }
}
