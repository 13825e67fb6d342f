//! Error responses as problem details (RFC 9457).

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use argosy_model::catalog::{AdminRole, FieldError, Kind, ObjectKey};
use argosy_model::ids::Name;
use argosy_util::error::{Explain, Message};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::changes::Plan;
use crate::options::UnreachableNode;

macro_rules! codes {
    ($($name:ident = $status:literal $title:literal,)*) => {
        /// The kind of a problem. A code never changes, and has a fixed status and title.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
        #[serde(rename_all = "kebab-case")]
        pub enum ProblemCode {
            $(#[doc = $title] $name,)*
            /// A value of a later release. No node sends it.
            #[serde(other)]
            #[schemars(skip)]
            Unknown,
        }

        impl ProblemCode {
            /// Returns the HTTP status.
            pub fn status(self) -> u16 {
                match self { $(Self::$name => $status,)* Self::Unknown => 500 }
            }

            /// Returns the title.
            pub fn title(self) -> &'static str {
                match self { $(Self::$name => $title,)* Self::Unknown => "Unknown problem" }
            }
        }
    };
}

codes! {
    ApprovalPending = 202 "Waiting for approval",
    Malformed = 400 "Malformed request",
    Unauthorized = 401 "Authentication required",
    SignInFailed = 401 "Sign-in failed",
    CodeRequired = 401 "One-time code required",
    SessionEnded = 401 "Session ended",
    EnrollmentRequired = 403 "Second factor not enrolled",
    Forbidden = 403 "Permission denied",
    Banned = 403 "Address banned",
    NotFound = 404 "Not found",
    MethodNotAllowed = 405 "Method not allowed",
    BodyTimeout = 408 "Request timeout",
    InUse = 409 "Object in use",
    Conflict = 409 "File conflicts with other changes",
    Gone = 410 "No longer available",
    PreconditionFailed = 412 "Precondition failed",
    TooLarge = 413 "Request too large",
    UnsupportedMediaType = 415 "Unsupported media type",
    Invalid = 422 "Invalid value",
    MissingReference = 422 "Missing reference",
    NestedHomes = 422 "One home would contain another",
    OwnersOverlap = 422 "A folder would belong to two partners",
    FilesExposed = 422 "A partner would get files that are not meant for it",
    RequestReused = 422 "Request ID reused for a different change",
    ReasonRequired = 422 "Reason required",
    TooManyFailures = 429 "Too many failed authentication attempts",
    TooManyWatchers = 429 "Too many open watches",
    TooManyConnections = 503 "Too many connections",
    TooManySearches = 429 "Too many concurrent searches",
    OverBudget = 429 "Over budget",
    Internal = 500 "Internal server error",
    Unavailable = 503 "Cluster unavailable; nothing was changed",
    NotConfirmed = 503 "Current state cannot be confirmed",
    NodeOperationFailed = 503 "Cluster operation failed",
    OutcomeUnknown = 504 "Outcome unknown",
}

display_as_serialized!(ProblemCode);

/// An error response of the admin API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Problem {
    /// The kind of the problem, for programs.
    pub code: ProblemCode,
    /// What failed and why. Never contains a secret.
    pub detail: String,
    /// What to do about it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// The members that only some problems have.
    #[serde(flatten)]
    pub members: Box<Members>,
}

macro_rules! members {
    ($(#[doc = $doc:literal] $name:ident: $type:ty, $setter:ident;)*) => {
        /// The extension members of a problem (RFC 9457, section 3.2).
        #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
        pub struct Members {
            $(#[doc = $doc] #[serde(skip_serializing_if = "Option::is_none")] pub $name: Option<$type>,)*
        }

        impl Problem {$(
            #[doc = concat!("Sets [`Members::", stringify!($name), "`].")]
            #[must_use]
            pub fn $setter(mut self, $name: impl Into<$type>) -> Self {
                self.members.$name = Some($name.into());
                self
            }
        )*}
    };
}

members! {
    /// The path of the invalid field, such as `spec.keys[0].key`.
    field: String, with_field;
    /// What is wrong with that field, as a clause that follows its name: `is empty`.
    reason: String, with_reason;
    /// All objects that a rejected change names, as far as the caller may see them.
    objects: Vec<ObjectKey>, with_objects;
    /// The object that the problem is about.
    object: ObjectKey, with_object;
    /// The current revision of that object.
    revision: u64, with_revision;
    /// True if the object should have been created, but exists.
    exists: bool, with_exists;
    /// The missing object that it refers to.
    refers_to: ObjectKey, with_refers_to;
    /// The objects that refer to it, up to 50.
    used_by: Vec<ObjectKey>, with_used_by;
    /// The role that the request requires.
    role_needed: AdminRole, with_role_needed;
    /// The request ID of the change.
    request: String, with_request;
    /// `unknown` if the change may have been applied.
    outcome: String, with_outcome;
    /// A query parameter with which the request can succeed.
    alternative: String, with_alternative;
    /// The revision that the node has not reached.
    min_revision: u64, with_min_revision;
    /// The oldest revision that is available.
    oldest: u64, with_oldest;
    /// The newest revision that exists.
    newest: u64, with_newest;
    /// What a rejected dry run would have changed.
    plan: Plan, with_plan;
    /// The ID of the change request that was stored.
    change_request: u64, with_change_request;
    /// The secrets of the requested change, by name. They are returned only once, and work after the approval.
    secrets: PendingSecrets, with_secrets;
    /// The nodes that did not respond.
    unreachable: Vec<UnreachableNode>, with_unreachable;
}

/// Secrets by name.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PendingSecrets(pub BTreeMap<String, String>);

impl fmt::Debug for PendingSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl Problem {
    /// Adds a secret that was generated for the change, if that has been stored as a request.
    #[must_use]
    pub fn with_pending_secret(mut self, name: impl ToString, secret: Option<&str>) -> Self {
        if let (ProblemCode::ApprovalPending, Some(secret)) = (self.code, secret) {
            self.members
                .secrets
                .get_or_insert_default()
                .0
                .insert(name.to_string(), secret.to_owned());
        }
        self
    }

    /// Creates a problem without a hint.
    pub fn new(code: ProblemCode, detail: impl Display) -> Self {
        Self::from_detail(code, detail.to_string())
    }

    fn from_detail(code: ProblemCode, detail: String) -> Self {
        let mut members = Box::<Members>::default();
        members.outcome = (code == ProblemCode::OutcomeUnknown).then(|| "unknown".to_owned());
        Self {
            code,
            detail,
            hint: None,
            members,
        }
    }

    /// Creates a problem with the detail and the hint of `error`.
    pub fn from_error(code: ProblemCode, error: &dyn Explain) -> Self {
        let Message { detail, hint } = error.explain();
        Self {
            hint,
            ..Self::from_detail(code, detail)
        }
    }

    /// Reports an invalid value. `field` is its path, and `reason` is a clause that follows the path.
    pub fn invalid(field: &str, reason: impl Explain) -> Self {
        Self::about_field(ProblemCode::Invalid, field, &reason)
    }

    /// Like [`invalid`](Self::invalid), with another code.
    pub fn about_field(code: ProblemCode, field: &str, reason: &dyn Explain) -> Self {
        let reason = reason.explain();
        let message = Message::about(format_args!("`{field}`"), &reason);
        Self::from_error(code, &message)
            .with_field(field)
            .with_reason(reason.detail)
    }

    /// Returns the field and what is wrong with it, for a client that has its own name for the field.
    pub fn field_error(&self) -> Option<FieldError> {
        Some(FieldError {
            path: self.members.field.clone()?,
            reason: Message {
                detail: self.members.reason.clone()?,
                hint: self.hint.clone(),
            },
        })
    }

    /// Reports an object that does not exist.
    pub fn not_found(kind: Kind, name: &Name) -> Self {
        let key = ObjectKey {
            kind,
            name: name.clone(),
        };
        Self::new(ProblemCode::NotFound, format!("{key} does not exist")).with_object(key)
    }

    /// Reports a request whose syntax is wrong.
    pub fn malformed(detail: impl Display) -> Self {
        Self::new(ProblemCode::Malformed, detail)
    }

    /// Reports a failure that the caller cannot have caused.
    pub fn internal(error: impl Display) -> Self {
        Self::new(ProblemCode::Internal, error)
    }

    /// Reports the failure of a node, or of a system that it uses.
    pub fn failed(error: impl Display) -> Self {
        Self::new(ProblemCode::NodeOperationFailed, error)
    }

    /// Sets what to do about the problem.
    #[must_use]
    pub fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Returns the JSON object, with the `type`, `title` and `status` of the code.
    pub fn to_json(&self) -> Value {
        let mut object = json!(self);
        object["type"] = format!("urn:argosy:problem:{}", self.code).into();
        object["title"] = self.code.title().into();
        object["status"] = self.code.status().into();
        object
    }

    /// Decodes the body of an error response. Returns `None` for any other content, such as the page of a proxy.
    pub fn decode(body: &[u8]) -> Option<Self> {
        let mut members: serde_json::Map<String, Value> = serde_json::from_slice(body).ok()?;
        // A member that names a kind or role of a later release must not hide the message.
        members.retain(|name, value| serde_json::from_value::<Members>(json!({ name: value })).is_ok());
        serde_json::from_value(members.into()).ok()
    }
}

impl Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.detail)?;
        self.hint.iter().try_for_each(|hint| write!(f, "; {hint}"))
    }
}

impl std::error::Error for Problem {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_reason_and_hint_reach_the_client_separately() {
        for reason in [Message::new("is `a; b"), Message::hinted("is a; b", "use c; or d")] {
            let body = Problem::invalid("spec.x`; y", &reason).to_json().to_string();
            let problem = Problem::decode(body.as_bytes()).unwrap();
            assert_eq!(problem.field_error(), Some(FieldError::new("spec.x`; y", reason)));
        }
    }
}
