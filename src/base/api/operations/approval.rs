//! Changes that wait for the approval of a second administrator.

use argosy_model::catalog::ObjectKey;
pub use argosy_model::catalog::tables::change_requests::{RequestState, Verdict};
use argosy_model::clock::UnixMillis;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Open;
use crate::changes::{Changed, Plan};
use crate::options::{Paging, ReadOptions, WriteOptions};

/// The header with the reason for a change or a decision, as percent-encoded UTF-8. Every change accepts it.
pub const REASON_HEADER: &str = "argosy-reason";
/// The header with which a change on the local socket is made without approval. Its value is `true`.
pub const OVERRIDE_HEADER: &str = "argosy-emergency-override";

operations! {
    /// List change requests, newest first.
    ListChangeRequests: GET "/api/v1/change-requests", Viewer + Tenants {
        Query read: ReadOptions,
        Query filter: RequestFilter,
        Query page: Paging,
    } -> RequestPage;
    /// Review a change request.
    GetChangeRequest: GET "/api/v1/change-requests/{id}", Viewer + Tenants { Path id: u64, Query read: ReadOptions } -> RequestReview;
    /// Approve a change request, which applies it.
    ///
    /// The caller must be another person who could make the change.
    ApproveChangeRequest: POST "/api/v1/change-requests/{id}/approve", Operator + Tenants {
        Path id: u64,
        Query write: WriteOptions,
        OptionalBody approval: Approval,
    } -> Changed;
    /// Reject a change request, or withdraw your own.
    RejectChangeRequest: POST "/api/v1/change-requests/{id}/reject", Operator + Tenants { Path id: u64 } -> ChangeRequest;
    /// List the operators and owners whose password another administrator may know.
    ///
    /// To approve each other's requests, they must change it before approval is turned on.
    ListIssuedPasswords: GET "/api/v1/issued-passwords", Owner { Query read: ReadOptions } -> IssuedPasswords;
}

/// The enabled operators and owners whose password another administrator may know.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct IssuedPasswords {
    /// The first 1,000 names.
    pub administrators: Vec<String>,
}

/// Selects change requests.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RequestFilter {
    /// Only requests in this state.
    pub state: Option<RequestState>,
}

/// A change that needs approval.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ChangeRequest {
    /// The ID.
    pub id: u64,
    /// The state.
    pub state: Open<RequestState>,
    /// The administrator who wants the change.
    pub requested_by: String,
    /// When the request was made.
    pub requested_at: UnixMillis,
    /// It cannot be approved from this time on.
    pub expires_at: UnixMillis,
    /// Why the change is wanted.
    pub reason: String,
    /// The first of the objects that it changes.
    pub objects: Vec<Open<ObjectKey>>,
    /// The number of all of them.
    pub object_count: usize,
    /// What it does other than change objects, such as `resume jobs`.
    #[serde(default)]
    pub operations: Vec<String>,
    /// The decision, if there is one.
    pub decision: Option<Verdict>,
}

impl ChangeRequest {
    /// Names the operations and the objects: `account acme, group partners and 12 more`.
    pub fn subject(&self) -> String {
        const NAMED: usize = 3;
        let names = self.objects.iter().take(NAMED).map(|key| match key.known() {
            Some(key) => format!("{} {}", key.kind, key.name),
            None => key.to_string(),
        });
        let more = (self.object_count > NAMED).then(|| format!("{} more", self.object_count - NAMED));
        let parts = Vec::from_iter(self.operations.iter().cloned().chain(names).chain(more));
        argosy_util::text::enumerate(parts.iter().map(String::as_str))
    }
}

/// One page of change requests.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RequestPage {
    /// The requests.
    pub requests: Vec<ChangeRequest>,
    /// The value of `after` for the next page, if there may be one.
    pub next: Option<String>,
}

/// A change request, with its effects while it is pending.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct RequestReview {
    /// The request.
    pub request: ChangeRequest,
    /// What it would change now, and how that affects access.
    pub plan: Option<Plan>,
    /// Identifies `plan`, if that is complete.
    pub digest: Option<String>,
    /// Why the caller cannot approve it.
    pub obstacle: Option<String>,
    /// Whether the caller can reject or withdraw it.
    pub can_reject: bool,
}

/// The options of an approval.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Approval {
    /// The `digest` of the review. The approval fails if the change would now have other effects.
    #[schemars(length(max = 64))]
    pub digest: Option<String>,
}
