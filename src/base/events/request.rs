//! The fields of events about requests by administrators and accounts.

use std::net::SocketAddr;

use argosy_model::ids::Name;
use serde::Serialize;

use crate::{EventOutcome, json};

/// Who made a request, and from where.
#[derive(Debug, Clone, Default, Serialize)]
#[expect(missing_docs, reason = "fields carry the names used in the journal")]
pub struct Requester {
    #[serde(serialize_with = "json::truncated", skip_serializing_if = "String::is_empty")]
    pub actor: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account: Option<Name>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<Name>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<SocketAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local_user: Option<String>,
    pub protocol: &'static str,
}

/// The fields shared by admin API requests that do not change the catalog.
#[derive(Debug, Clone, Serialize)]
pub struct AdminRequest {
    /// Who made the request.
    #[serde(flatten)]
    pub requester: Requester,
    /// The result as far as this node knows: a request that timed out may still have taken effect.
    #[serde(flatten)]
    pub outcome: EventOutcome,
}
