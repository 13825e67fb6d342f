//! Options and responses that several operations share.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::limits::MAX_PAGE_SIZE;

/// The header with which a change gives accounts the files that their new homes already have. Its value is `true`.
pub const ADOPT_FILES_HEADER: &str = "argosy-adopt-files";

/// The consistency level of a read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Consistency {
    /// Reads the state that this node has applied, even without a quorum. It may be stale.
    Local,
    /// Reads a state that includes every change committed before the request arrived.
    #[default]
    Linearizable,
}

/// The options of a read.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReadOptions {
    /// With `local`, read the state that this node has applied, even without a quorum.
    pub consistency: Consistency,
    /// Return state that is at least as new as this revision.
    pub min_revision: Option<u64>,
}

/// Selects one page of a list.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Paging {
    /// Maximum number of entries per page.
    #[schemars(range(min = 1, max = MAX_PAGE_SIZE))]
    pub limit: Option<usize>,
    /// Start after this entry. Use `next` from the previous page.
    pub after: Option<String>,
}

/// What a change can wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Wait {
    /// Every member has enforced the change.
    Enforced,
}

/// The options of a change.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WriteOptions {
    /// Respond only after every member has enforced the change.
    pub wait: Option<Wait>,
    /// How long to wait: from 1s to 60s, 5s by default. Requires `wait`.
    #[schemars(pattern("^[1-9][0-9]?s?$"))]
    pub timeout: Option<String>,
}

/// Selects a dry run.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DryRun {
    /// Report what would happen without changing anything.
    pub dry_run: bool,
}

/// Lets a client repeat a change safely.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Idempotency {
    /// A request that is repeated with the same key is applied only once.
    #[serde(rename = "Idempotency-Key")]
    #[schemars(pattern("^[0-9A-Fa-f]{32}$"))]
    pub key: Option<String>,
}

/// Resumes a stream of events.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Resume {
    /// Resume after the event with this ID, which any node may have sent.
    #[serde(rename = "Last-Event-ID")]
    pub last_event_id: Option<String>,
}

/// The result of a change to several entries.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Count {
    /// The number of entries.
    pub count: u64,
}

/// The result of a change that has no options.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Revision {
    /// The revision of the catalog that includes the change.
    pub revision: u64,
}

/// A node that did not respond.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnreachableNode {
    /// The name of the node.
    pub node: String,
    /// Why there was no response.
    pub reason: String,
}

/// A response of server-sent events.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(extend("x-media-type" = "text/event-stream"))]
pub struct EventStream;

/// A body that is a file.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(extend("x-media-type" = "application/octet-stream"))]
pub struct Binary;

/// The data of the event `end`, which is the last of a stream.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct StreamEnd {
    /// Why the stream ends.
    pub code: EndCode,
    /// The reason in words.
    pub reason: String,
    /// What the client should do.
    pub advice: String,
}

/// Why a stream of events ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum EndCode {
    /// The caller may no longer read it.
    Revoked,
    /// The client has stopped reading.
    SlowReader,
    /// The node is stopping.
    ShuttingDown,
    /// The node could not read the events.
    Failed,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

display_as_serialized!(Consistency, Wait, EndCode);
