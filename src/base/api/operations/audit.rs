//! The events of all nodes, and the journals that hold them.

use std::collections::BTreeMap;

use argosy_events::filter::{Filter, FilterError};
use argosy_events::verify::Report;
use argosy_model::clock::UnixMillis;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::options::{Binary, EventStream, Paging, Resume};

operations! {
    /// Search the events of all nodes.
    SearchEvents: GET "/api/v1/events", Auditor + Tenants {
        Query filter: EventFilter, Query order: EventOrder, Query page: Paging,
    } -> EventPage;
    /// Follow the events of all nodes as server-sent events.
    ///
    /// The `id` of each one is a cursor. Sent as `Last-Event-ID` to any node, it continues with exactly the next event.
    FollowEvents: GET "/api/v1/events/follow", Auditor + Tenants {
        Query filter: EventFilter, Headers resume: Resume,
    } -> EventStream;
    /// Show which part of each journal every node has.
    GetAuditStatus: GET "/api/v1/audit/status", Viewer {} -> AuditStatus;
    /// Verify the copies of the journals on all reachable nodes.
    ///
    /// Line feeds are sent until the result is ready.
    VerifyAudit: GET "/api/v1/audit/verify", Auditor { Query query: VerifyQuery } -> Report;
    /// Download this node's copy of the audit log: a manifest on one line, then the files that it lists.
    ExportAudit: GET "/api/v1/audit/export", Auditor {} -> Binary;
}

/// The conditions that an event must all meet. The values of a list are alternatives.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct EventFilter {
    /// The earliest time: RFC 3339, a date, `today`, `yesterday`, or a duration before now such as `7d`.
    pub since: Option<String>,
    /// The end of the period, in the same forms. A date includes that day.
    pub until: Option<String>,
    /// Event names, separated by commas.
    #[serde(rename = "type")]
    pub types: Vec<String>,
    /// Names of events to leave out, separated by commas.
    pub exclude_type: Vec<String>,
    /// `success`, `denied`, `error` or `aborted`, separated by commas.
    pub outcome: Vec<String>,
    /// The lowest severity: `info`, `warning`, `error` or `critical`.
    pub severity: Vec<String>,
    /// The name of an account.
    pub account: Vec<String>,
    /// The name or ID of a partner.
    pub partner: Vec<String>,
    /// The name of a tenant.
    pub tenant: Vec<String>,
    /// The name of an identity provider.
    pub provider: Vec<String>,
    /// The name of an administrator.
    pub actor: Vec<String>,
    /// The name of a transfer.
    pub transfer: Vec<String>,
    /// The client's IP address, or a network that contains it.
    pub address: Option<String>,
    /// A path, a folder, a file name or a glob.
    pub path: Option<String>,
    /// The SHA-256 of a file, in hexadecimal.
    pub sha256: Vec<String>,
    /// The node that recorded the event.
    pub node: Vec<String>,
    /// The ID of a session.
    pub session: Vec<String>,
    /// The tracking ID of a file.
    pub tracking_id: Option<String>,
    /// The ID of an event.
    pub id: Option<String>,
}

impl EventFilter {
    /// Validates the conditions. Durations count back from `now`, and days start in `zone`.
    pub fn parse(&self, now: UnixMillis, zone: &jiff::tz::TimeZone) -> Result<Filter, FilterError> {
        let members = serde_json::json!(self);
        let pairs = members.as_object().into_iter().flatten().flat_map(|(name, value)| {
            let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
            values.iter().filter_map(|value| Some((name.as_str(), value.as_str()?)))
        });
        Filter::parse(pairs, now, zone)
    }
}

/// The order of a search.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct EventOrder {
    /// Which events come first.
    pub order: Order,
}

/// An order in time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Order {
    /// The newest first.
    #[default]
    Newest,
    /// The oldest first.
    Oldest,
}

/// One page of a search.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct EventPage {
    /// The records, byte for byte, so that their hashes can be checked.
    #[schemars(with = "Vec<BTreeMap<String, Value>>")]
    pub events: Vec<Box<RawValue>>,
    /// The nodes whose latest events may be missing.
    pub missing: Vec<MissingEvents>,
    /// The IDs of the first records that might match, but were changed or removed.
    pub damaged: Vec<String>,
    /// The time up to which events have expired, if the search reaches back that far.
    pub expired_until: Option<UnixMillis>,
    /// The value of `after` for the next page, if there may be one.
    pub next: Option<String>,
}

/// A node whose latest events the responding node may lack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MissingEvents {
    /// The node that recorded the events.
    pub node: String,
    /// Events after this time may be missing. Without it, any of the node's events may be missing.
    pub since: Option<UnixMillis>,
    /// Why the events are not here.
    pub reason: String,
}

impl std::fmt::Display for MissingEvents {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let since = self
            .since
            .map(|since| format!(" after {}", argosy_events::prose::format_time(since)));
        write!(
            f,
            "events of {}{} may be missing: {}",
            self.node,
            since.unwrap_or_default(),
            self.reason
        )
    }
}

/// The data of the events `begin` and `heartbeat` of [`FollowEvents`].
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct FollowStatus {
    /// The nodes whose latest events may be missing.
    pub missing: Vec<MissingEvents>,
    /// In `begin`, the number of events after the cursor that this node no longer has, whether or not they match.
    #[serde(default)]
    pub expired: u64,
}

/// The state of the replication of the journals.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AuditStatus {
    /// The journals that have not expired entirely.
    pub journals: Vec<JournalStatus>,
    /// Unreachable nodes, and failures to copy a journal.
    pub problems: Vec<String>,
}

/// A journal and its copies.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct JournalStatus {
    /// The ID, which is the prefix of the IDs of its events.
    pub id: String,
    /// The reachable node that writes it.
    pub writer: Option<String>,
    /// The highest sequence number known.
    pub last: u64,
    /// The sequence number up to which records have expired.
    pub expired: u64,
    /// The sequence number of the latest checkpoint.
    pub checkpoint: Option<u64>,
    /// The copy on each reachable node.
    pub copies: Vec<CopyStatus>,
}

/// The part of a journal that a node has.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct CopyStatus {
    /// The name of the node.
    pub node: String,
    /// The first sequence number.
    pub first: u64,
    /// The last sequence number.
    pub last: u64,
    /// The size of the files.
    pub bytes: u64,
}

/// Selects the journals to verify.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VerifyQuery {
    /// Verify only this journal.
    #[schemars(pattern("^[A-Za-z0-9][A-Za-z0-9._-]{0,62}-[0-9a-f]{12}$"))]
    pub journal: Option<String>,
}

display_as_serialized!(Order);

/// Returns the AS2 receipt in the record of an event, as the MIME entity that was exchanged.
pub fn as2_receipt(record: &Value) -> Option<Vec<u8>> {
    base64::Engine::decode(&base64::engine::general_purpose::STANDARD, record["receipt"].as_str()?).ok()
}
