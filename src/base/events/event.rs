//! The definition of every event except [file operations](crate::FileOperation).

use std::net::SocketAddr;

use argosy_model::catalog::{InDoubtRule, Justification};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::{Name, SessionId};
use argosy_model::path::VirtualPath;
use serde::Serialize;

use crate::decode::{Decode, Line};
use crate::prose::{Sentence, sentence};
use crate::tracking::Tracking;
use crate::{
    AdminRequest, As2Subject, ChangeStep, DeadlineProgress, EventOutcome, FileOperation, FileOrigin, FileVerb,
    HandledFile, Outcome, ReasonCode, Requester, Severity, SourceAction, TransferredFile, json,
};

/// Defines [`Event`]. Each variant has a doc comment and the attribute `#[event(NUMBER, NAME, SEVERITY, CODE)]`.
///
/// `CODE` is a variant of [`ReasonCode`] or an expression over the event's fields, such as `request.outcome.code()`,
/// or `*code` for a field `#[serde(skip)] code: ReasonCode`. It determines the outcome and may raise the severity.
///
/// An optional `#[sentence(...)]` follows, with the fields of a [`Sentence`].
macro_rules! events {
    ($(
        $(#[doc = $doc:literal])+
        #[event($number:literal, $name:literal, $severity:ident, $code:expr)]
        $(#[sentence($($sentence:tt)*)])?
        $variant:ident $({ $($(#[$attribute:meta])* $field:ident: $type:ty),* $(,)? })?,
    )*) => {
        /// An entry of the journal.
        ///
        /// Names, numbers and fields are a public interface: add new ones, but do not change existing ones. Serialize
        /// every `String` with `json::truncated`, so that a client cannot make a line arbitrarily long. A field
        /// that is added to an event must be an `Option`, a `Vec` or a `bool`, because earlier records lack it.
        #[derive(Debug, Clone, Serialize)]
        #[serde(untagged)]
        #[allow(missing_docs, reason = "fields carry the names used in the journal")]
        pub enum Event {
            $($(#[doc = $doc])+ $variant $({ $($(#[$attribute])* $field: $type),* })?,)*
            /// An operation on a file or folder. Its [`FileVerb`] supplies the event's name and number.
            FileOperation(FileOperation),
        }

        /// The type of an [`Event`]. Use it instead of a name in a search or a filter.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum EventType {
            $($(#[doc = $doc])+ $variant,)*
            /// An operation on a file or folder.
            File(FileVerb),
        }

        const NAMES: &[&str] = &[$($name),*];

        impl EventType {
            /// Returns the value of the `event` field.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                    Self::File(verb) => verb.name(),
                }
            }

            /// Returns the type with this name, if this release has it.
            pub fn parse(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Self::$variant),)*
                    _ => FileVerb::parse(name).map(Self::File),
                }
            }

            pub(crate) fn sentence(self) -> Option<Sentence> {
                match self {
                    $(Self::$variant => sentence!($($($sentence)*)?),)*
                    Self::File(verb) => verb.sentence(),
                }
            }
        }

        impl Event {
            pub(crate) fn decode(line: &Line<'_>) -> Option<Self> {
                // One function for each type keeps the stack frame small in a build without optimization.
                let decode: fn(&Line<'_>) -> Option<Self> = match line.event_type()? {
                    $(EventType::$variant => |_line| {
                        Some(Self::$variant $({ $($field: Decode::decode(_line, stringify!($field))?),* })?)
                    },)*
                    EventType::File(_) => |line| line.flattened().map(Self::FileOperation),
                };
                decode(line)
            }

            fn definition(&self) -> (u32, &'static str, Severity) {
                match self {
                    $(Self::$variant { .. } => ($number, $name, Severity::$severity),)*
                    Self::FileOperation(operation) => (operation.verb as u32, operation.verb.name(), Severity::Info),
                }
            }

            /// Returns the `reason_code` field.
            #[allow(unused_variables, clippy::enum_glob_use, reason = "`CODE` may use any field and any code")]
            pub fn reason_code(&self) -> ReasonCode {
                use ReasonCode::*;
                match self {
                    $(Self::$variant { $($($field),*)? } => $code,)*
                    Self::FileOperation(operation) => operation.outcome.code(),
                }
            }
        }
    };
}

/// The TLS certificate with which a client logged in.
#[derive(Debug, Clone, Serialize, serde::Deserialize)]
pub struct PresentedCertificate {
    /// The subject.
    #[serde(serialize_with = "json::truncated")]
    pub subject: String,
    /// The type and size of its key.
    pub algorithm: String,
    /// The start of its validity.
    pub not_before: UnixMillis,
    /// The end of its validity.
    pub not_after: UnixMillis,
}

/// The name of every event.
pub const EVENT_NAMES: &[&str] = &{
    let mut names = [""; NAMES.len() + FileVerb::NAMES.len()];
    let (general, file) = names.split_at_mut(NAMES.len());
    general.copy_from_slice(NAMES);
    file.copy_from_slice(FileVerb::NAMES);
    names
};

/// The `method` of a login by a visitor of a share link, which is not a login of the link's account.
pub const SHARE_LINK_METHOD: &str = "share-link";

impl EventType {
    /// Returns the value of the `type` parameter of a search for any of `types`.
    pub fn join(types: &[Self]) -> String {
        Vec::from_iter(types.iter().map(|one| one.name())).join(",")
    }
}

impl Event {
    /// Returns the stable number that identifies this type of event.
    pub fn number(&self) -> u32 {
        self.definition().0
    }

    /// Returns the `event` field.
    pub fn name(&self) -> &'static str {
        self.definition().1
    }

    /// Returns the severity of this type of event or that of its reason code, whichever is higher.
    pub fn severity(&self) -> Severity {
        self.definition().2.max(self.reason_code().severity())
    }

    /// Returns the `outcome` field.
    pub fn outcome(&self) -> Outcome {
        self.reason_code().outcome()
    }

    /// Returns the source file, if this is an event of a transfer about its delivery.
    pub fn transferred_file(&self) -> Option<&TransferredFile> {
        match self {
            Self::FileFound { file }
            | Self::TransferDelivered { file }
            | Self::TransferCompleted { file, .. }
            | Self::TransferSkipped { file, .. }
            | Self::TransferRetrying { file, .. }
            | Self::TransferFailed { file, .. }
            | Self::TransferInDoubt { file, .. }
            | Self::TransferHeld { file, .. }
            | Self::TransferReleased { file, .. }
            | Self::TransferResending { file, .. } => Some(file),
            _ => None,
        }
    }

    /// Returns the file, if this is the event of an administrator's operation on one.
    pub fn handled_file(&self) -> Option<&HandledFile> {
        match self {
            Self::AdminFileRenamed { file, .. }
            | Self::AdminFileMoved { file, .. }
            | Self::AdminFileDeleted { file, .. }
            | Self::AdminFileRestored { file, .. }
            | Self::AdminFileErased { file, .. }
            | Self::AdminFileDownloaded { file, .. }
            | Self::AdminFileUploaded { file, .. } => Some(&**file),
            _ => None,
        }
    }

    /// Returns the tracking ID and the sender of the file that the event is about.
    pub fn tracking(&self) -> Option<&Tracking> {
        match self {
            Self::FileOperation(operation) => operation.details.tracking.as_ref(),
            Self::TransferStep { origin, .. } | Self::ResendRequested { origin, .. } => origin.tracking.as_ref(),
            _ => match self.handled_file() {
                Some(file) => file.tracking.as_ref(),
                None => self.transferred_file()?.origin.tracking.as_ref(),
            },
        }
    }

    /// Returns the tracking ID of the file that the event or its AS2 message is about.
    pub fn tracking_id(&self) -> Option<&str> {
        match self {
            Self::As2Received { message, .. }
            | Self::As2Sent { message, .. }
            | Self::As2ReceiptReceived { message, .. }
            | Self::As2ReceiptSent { message, .. } => message.tracking_id.as_deref(),
            _ => Some(&self.tracking()?.id),
        }
    }
}

events! {
    /// The node started.
    #[event(1, "node-started", Info, Success)]
    #[sentence(Always, "{node} started with version {version}")]
    NodeStarted {
        version: &'static str,
    },
    /// The node shut down cleanly.
    #[event(2, "node-stopped", Info, Success)]
    #[sentence(Always, "{node} stopped")]
    NodeStopped {
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// The sequence numbers from `first_skipped` to `last_skipped` were skipped, because events were or may have been
    /// lost. `count` is the number of lost events, if it is known.
    #[event(5, "events-lost", Warning, *code)]
    EventsLost {
        first_skipped: u64,
        last_skipped: u64,
        count: Option<u64>,
        reason: &'static str,
        #[serde(skip)]
        code: ReasonCode,
    },
    /// An account caused so many failed file operations that `count` of them were not recorded. `counts` has their types.
    #[event(36, "failures-summarized", Warning, Limit)]
    FailuresSummarized {
        account: Name,
        #[serde(skip_serializing_if = "Option::is_none")]
        provider: Option<Name>,
        count: u64,
        counts: std::collections::BTreeMap<&'static str, u64>,
    },
    /// An account has used up `audit.account_budget` on this node, and is being slowed down. Recorded at most hourly.
    #[event(37, "account-throttled", Error, Limit)]
    AccountThrottled {
        account: Name,
        #[serde(skip_serializing_if = "Option::is_none")]
        provider: Option<Name>,
        budget: u64,
    },
    /// A login succeeded.
    #[event(10, "login-accepted", Info, Success)]
    #[sentence(Always, "{user} logged in from {peer}", "Your account logged in from {peer}")]
    LoginAccepted {
        account: Name,
        /// The identity provider of an external user.
        #[serde(skip_serializing_if = "Option::is_none")]
        provider: Option<Name>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        groups: Vec<Name>,
        peer: SocketAddr,
        /// The gateway through which the client connected.
        #[serde(skip_serializing_if = "Option::is_none")]
        gateway: Option<Name>,
        service: Name,
        protocol: &'static str,
        method: &'static str,
        /// The credential for display, with a token's name or a certificate's identity and serial number.
        #[serde(serialize_with = "json::truncated")]
        credential: String,
        /// `SHA256:...` for an SSH key or certificate, or the SHA-256 of a TLS client certificate in hexadecimal.
        #[serde(skip_serializing_if = "Option::is_none")]
        fingerprint: Option<String>,
        /// The `subject`, `algorithm`, `not_before` and `not_after` of a TLS client certificate.
        #[serde(skip_serializing_if = "Option::is_none")]
        certificate: Option<PresentedCertificate>,
        #[serde(serialize_with = "json::display")]
        session: SessionId,
    },
    /// A login failed. `account` is the name that the client sent.
    #[event(11, "login-failed", Warning, *code)]
    #[sentence(Always, "A login as {user} from {peer} failed", "A login to your account from {peer} failed")]
    LoginFailed {
        #[serde(serialize_with = "json::truncated")]
        account: String,
        /// The identity provider that refused the login or was unavailable.
        #[serde(skip_serializing_if = "Option::is_none")]
        provider: Option<Name>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        groups: Vec<Name>,
        peer: SocketAddr,
        /// The gateway through which the client connected.
        #[serde(skip_serializing_if = "Option::is_none")]
        gateway: Option<Name>,
        service: Name,
        protocol: &'static str,
        method: &'static str,
        /// The key or certificate that the client offered, as in `login-accepted`.
        #[serde(skip_serializing_if = "Option::is_none")]
        fingerprint: Option<String>,
        #[serde(skip)]
        code: ReasonCode,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// A session ended.
    #[event(12, "session-ended", Info, *code)]
    #[sentence(Always, "A session of {user} ended")]
    SessionEnded {
        account: Name,
        /// The identity provider of an external user.
        #[serde(skip_serializing_if = "Option::is_none")]
        provider: Option<Name>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        groups: Vec<Name>,
        peer: SocketAddr,
        /// The gateway through which the client connected.
        #[serde(skip_serializing_if = "Option::is_none")]
        gateway: Option<Name>,
        service: Name,
        #[serde(skip)]
        code: ReasonCode,
        protocol: &'static str,
        #[serde(serialize_with = "json::display")]
        session: SessionId,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
        bytes_in: u64,
        bytes_out: u64,
    },
    /// A connection was rejected or closed before login.
    #[event(13, "connection-rejected", Warning, *code)]
    #[sentence(Always, "A connection from {peer} to {service} ended before a login")]
    ConnectionRejected {
        #[serde(skip)]
        code: ReasonCode,
        peer: SocketAddr,
        /// The gateway through which the client connected.
        #[serde(skip_serializing_if = "Option::is_none")]
        gateway: Option<Name>,
        service: Name,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// A connection was rejected because its address is banned.
    #[event(14, "connection-banned", Warning, Banned)]
    #[sentence(Always, "A connection from the banned address {peer} was refused")]
    ConnectionBanned {
        peer: SocketAddr,
        /// The gateway through which the client connected.
        #[serde(skip_serializing_if = "Option::is_none")]
        gateway: Option<Name>,
        service: Name,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// The catalog was changed through this node.
    #[event(40, "catalog-changed", Info, Success)]
    #[sentence(Always, "{user} changed the configuration")]
    CatalogChanged {
        #[serde(flatten)]
        requester: Requester,
        revision: u64,
        /// What was put and deleted. The list is cut off for a large change; `argosy history REVISION` has all of it.
        objects: Vec<ChangeStep>,
        /// The length of `objects` before it was cut off.
        object_count: usize,
        /// For each object, as far as space allows: `kind`, `name`, `action`, the names of `secrets_changed`, and `fields`,
        /// each with its name in `field` and, unless they are large, its values `before` and `after`.
        changes: Vec<serde_json::Value>,
        /// The administrator who asked for a change that `actor` has approved.
        #[serde(skip_serializing_if = "Option::is_none")]
        requested_by: Option<String>,
        /// `reason`, `change_request`, `approved_by` and `emergency_override`, as far as they apply.
        #[serde(flatten)]
        justification: Justification,
        /// The partners of the objects, before and after the change.
        #[serde(skip)]
        related_partners: Vec<crate::partners::RelatedPartner>,
        /// Set if all objects belong to this tenant.
        #[serde(skip)]
        tenant: Option<Name>,
    },
    /// The file of an AS2 message was stored at `path`, or had been before if `repeated` is set. `receipt` is the receipt for
    /// the partner, as a MIME entity in base64.
    #[event(430, "as2-received", Info, Success)]
    #[sentence(Always, "{file} was received from AS2 partner {partner}", "We have received {file}")]
    As2Received {
        #[serde(flatten)]
        message: As2Subject,
        account: Name,
        peer: SocketAddr,
        #[serde(flatten, serialize_with = "json::path")]
        path: VirtualPath,
        size: u64,
        sha256: String,
        mic: String,
        repeated: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        receipt: Option<String>,
    },
    /// An AS2 message or receipt was refused. `partner` is missing if no partner has its names.
    #[event(431, "as2-rejected", Warning, *code)]
    #[sentence(Always, "An AS2 request from {peer} was refused")]
    As2Rejected {
        #[serde(skip_serializing_if = "Option::is_none")]
        partner: Option<Name>,
        #[serde(serialize_with = "json::truncated")]
        message_id: String,
        peer: SocketAddr,
        #[serde(skip)]
        code: ReasonCode,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// A request with an AS2 message has ended. `mic` is the digest that its receipt must state.
    #[event(432, "as2-sent", Info, outcome.code())]
    #[sentence(Always, "A message was sent to AS2 partner {partner}")]
    As2Sent {
        #[serde(flatten)]
        message: As2Subject,
        size: u64,
        sha256: String,
        mic: String,
        #[serde(flatten)]
        outcome: EventOutcome,
    },
    /// A partner has confirmed or refused an AS2 message. `receipt` is its receipt, as a MIME entity in base64.
    #[event(433, "as2-receipt-received", Info, outcome.code())]
    #[sentence(Always, "AS2 partner {partner} sent a receipt")]
    As2ReceiptReceived {
        #[serde(flatten)]
        message: As2Subject,
        signed: bool,
        receipt: String,
        #[serde(flatten)]
        outcome: EventOutcome,
    },
    /// An asynchronous AS2 receipt was sent. A failure is recorded for the first attempt and when Argosy gives up.
    #[event(434, "as2-receipt-sent", Info, outcome.code())]
    #[sentence(Always, "A receipt was sent to AS2 partner {partner}")]
    As2ReceiptSent {
        #[serde(flatten)]
        message: As2Subject,
        #[serde(flatten)]
        outcome: EventOutcome,
    },
    /// A change needs approval, and was stored as the request `change_request`. `objects` are the first that it changes.
    #[event(420, "change-requested", Info, Success)]
    #[sentence(Always, "{user} asked for approval of change request {change_request}")]
    ChangeRequested {
        #[serde(flatten)]
        requester: Requester,
        change_request: u64,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
        objects: Vec<String>,
        #[serde(serialize_with = "json::rfc3339")]
        expires_at: UnixMillis,
        #[serde(skip)]
        tenant: Option<Name>,
    },
    /// An administrator has decided on a change request. `state` is `approved`, `rejected` or `withdrawn`.
    #[event(421, "change-request-closed", Info, Success)]
    #[sentence(Always, "{user} has {state} change request {change_request} of {requested_by}")]
    ChangeRequestClosed {
        #[serde(flatten)]
        requester: Requester,
        change_request: u64,
        requested_by: String,
        state: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        reason: Option<String>,
        #[serde(skip)]
        tenant: Option<Name>,
    },
    /// A change that needs approval was made without it, on the local socket of a node.
    #[event(422, "approval-overridden", Critical, Success)]
    #[sentence(Always, "{user} made change {revision} without approval")]
    ApprovalOverridden {
        #[serde(flatten)]
        requester: Requester,
        revision: u64,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// Mail about a change request or an emergency override was sent to `email`, or could not be sent.
    #[event(423, "approval-mailed", Info, outcome.code())]
    #[sentence(Always, "A mail about an approval was sent to {email}")]
    ApprovalMailed {
        #[serde(serialize_with = "json::truncated")]
        subject: String,
        #[serde(serialize_with = "json::truncated")]
        email: String,
        #[serde(flatten)]
        outcome: EventOutcome,
    },
    /// A change to the catalog was rejected.
    #[event(41, "change-rejected", Warning, *code)]
    #[sentence(Always, "A change by {user} was rejected")]
    ChangeRejected {
        #[serde(skip)]
        code: ReasonCode,
        #[serde(flatten)]
        requester: Requester,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// A join token was requested. `name` identifies it in lists and in the history; its secret is never recorded.
    #[event(42, "join-token-issued", Info, request.outcome.code())]
    JoinTokenIssued {
        #[serde(flatten)]
        request: AdminRequest,
        name: Option<Name>,
        ttl_seconds: u64,
    },
    /// A backup was requested through the admin API. `revision` is the last one that it includes.
    #[event(100, "backup-requested", Info, request.outcome.code())]
    BackupRequested {
        #[serde(flatten)]
        request: AdminRequest,
        revision: Option<u64>,
    },
    /// A support bundle was requested.
    #[event(137, "support-bundle-requested", Info, request.outcome.code())]
    SupportBundleRequested {
        #[serde(flatten)]
        request: AdminRequest,
        anonymized: bool,
    },
    /// The audit log was read. `query` has the parameters of the request.
    #[event(130, "audit-read", Info, request.outcome.code())]
    #[sentence(Always, "{user} read the audit log")]
    AuditRead {
        #[serde(flatten)]
        request: AdminRequest,
        operation: &'static str,
        #[serde(serialize_with = "json::truncated")]
        query: String,
    },
    /// An administrator signed in (`method` is `password`, `sso` or `link`), or used a `token` or the
    /// local `socket`. Use is recorded at the first request from an address, and hourly after that.
    #[event(131, "admin-login", Info, Success)]
    #[sentence(Always, "Administrator {user} signed in")]
    AdminLogin {
        #[serde(flatten)]
        requester: Requester,
        method: &'static str,
        role: &'static str,
    },
    /// An administrator created a one-time link to the console.
    #[event(380, "admin-link-created", Info, request.outcome.code())]
    #[sentence(OnSuccess, "{user} created a sign-in link for the console")]
    AdminLinkCreated {
        #[serde(flatten)]
        request: AdminRequest,
    },
    /// An administrator signed out.
    #[event(210, "admin-logout", Info, request.outcome.code())]
    #[sentence(Always, "Administrator {user} signed out")]
    AdminLogout {
        #[serde(flatten)]
        request: AdminRequest,
    },
    /// The admin API rejected a sign-in, a session, a token or a banned address. `actor` is present if it is known.
    #[event(132, "admin-login-failed", Warning, *code)]
    #[sentence(Always, "A sign-in as an administrator from {peer} failed")]
    AdminLoginFailed {
        #[serde(flatten)]
        requester: Requester,
        method: &'static str,
        #[serde(skip)]
        code: ReasonCode,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// An administrator was not authorized to make a request.
    #[event(133, "admin-request-denied", Warning, Permission)]
    #[sentence(Always, "A request of {user} was denied")]
    AdminRequestDenied {
        #[serde(flatten)]
        requester: Requester,
        /// The HTTP method and path.
        #[serde(serialize_with = "json::truncated")]
        request: String,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// A page of an export with password hashes, keys and other secrets was requested.
    #[event(134, "credentials-exported", Warning, request.outcome.code())]
    CredentialsExported {
        #[serde(flatten)]
        request: AdminRequest,
        revision: Option<u64>,
        /// The number of objects on the page.
        object_count: usize,
    },
    /// A step of a transfer processed or rejected the source file `storage_path`. `size` and `sha256` describe that file.
    /// `detail` names the scanner, the script, or the keys and their fingerprints. Steps run again for every attempt.
    #[event(300, "transfer-step", Info, outcome.code())]
    #[sentence(OnSuccess, "Transfer {transfer} ran the step {step} on {file}", "{file} was processed")]
    TransferStep {
        transfer: Name,
        #[serde(flatten)]
        origin: FileOrigin,
        storage: Name,
        #[serde(flatten, serialize_with = "crate::file::storage_path")]
        storage_path: Option<VirtualPath>,
        size: u64,
        sha256: String,
        step: &'static str,
        #[serde(serialize_with = "json::truncated")]
        detail: String,
        #[serde(flatten)]
        outcome: EventOutcome,
    },
    /// A backup schedule wrote the file `storage_path`, or failed to.
    #[event(101, "scheduled-backup", Info, outcome.code())]
    ScheduledBackup {
        schedule: Name,
        storage: Name,
        storage_path: Option<String>,
        revision: Option<u64>,
        #[serde(flatten)]
        outcome: EventOutcome,
    },
    /// A `recover` or `restore` made this node the only member of a new epoch. Changes after `revision` were lost.
    #[event(102, "epoch-started", Warning, Success)]
    EpochStarted {
        #[serde(flatten)]
        requester: Requester,
        operation: &'static str,
        epoch: u64,
        revision: u64,
    },
    /// The removal of the node `target` was requested.
    #[event(43, "node-removed", Info, request.outcome.code())]
    NodeRemoved {
        #[serde(flatten)]
        request: AdminRequest,
        #[serde(serialize_with = "json::truncated")]
        target: String,
    },
    /// A leadership transfer to the node `target` was requested.
    #[event(44, "leadership-transferred", Info, request.outcome.code())]
    LeadershipTransferred {
        #[serde(flatten)]
        request: AdminRequest,
        #[serde(serialize_with = "json::truncated")]
        target: String,
    },
    /// Making the node `target` a `voter` or a `learner` was requested.
    #[event(48, "node-role-requested", Info, request.outcome.code())]
    NodeRoleRequested {
        #[serde(flatten)]
        request: AdminRequest,
        #[serde(serialize_with = "json::truncated")]
        target: String,
        role: &'static str,
    },
    /// Changing the drain state of the node `target` was requested. `action` is `drain`, `force` or `undrain`.
    #[event(49, "drain-requested", Info, request.outcome.code())]
    #[sentence(Always, "{user} asked to {action} {target}")]
    DrainRequested {
        #[serde(flatten)]
        request: AdminRequest,
        #[serde(serialize_with = "json::truncated")]
        target: String,
        action: &'static str,
    },
    /// This node was drained.
    #[event(3, "node-drained", Info, Success)]
    NodeDrained,
    /// This node was returned to service after a drain.
    #[event(4, "node-undrained", Info, Success)]
    NodeUndrained,
    /// A new key for the node `target` was requested.
    #[event(90, "node-key-rotated", Info, request.outcome.code())]
    NodeKeyRotated {
        #[serde(flatten)]
        request: AdminRequest,
        #[serde(serialize_with = "json::truncated")]
        target: String,
    },
    /// A new cluster CA was requested. Clients that trust the previous one keep working for `overlap_seconds`.
    #[event(91, "cluster-ca-rotated", Info, request.outcome.code())]
    ClusterCaRotated {
        #[serde(flatten)]
        request: AdminRequest,
        overlap_seconds: u64,
    },
    /// Ending the overlap of the previous cluster CA was requested.
    #[event(92, "cluster-ca-retired", Info, request.outcome.code())]
    ClusterCaRetired {
        #[serde(flatten)]
        request: AdminRequest,
    },
    /// Closing a session was requested. `target` is the node on which it was found.
    #[event(45, "session-close-requested", Info, request.outcome.code())]
    SessionCloseRequested {
        #[serde(flatten)]
        request: AdminRequest,
        #[serde(serialize_with = "json::display")]
        session: SessionId,
        target: Option<String>,
    },
    /// An account changed one of its own credentials through this node.
    #[event(46, "credential-changed", Info, Success)]
    #[sentence(Always, "{user} changed a password, key or token")]
    CredentialChanged {
        account: Name,
        /// The directory in which an external user has changed an expired password.
        #[serde(skip_serializing_if = "Option::is_none")]
        provider: Option<Name>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        groups: Vec<Name>,
        peer: SocketAddr,
        protocol: &'static str,
        /// `password-changed`, `password-reset`, `invitation-accepted`, `key-added`, `key-deleted`, `token-created` or `token-deleted`.
        change: &'static str,
        /// The key's fingerprint or the token's name. Empty for the password.
        #[serde(serialize_with = "json::truncated")]
        subject: String,
        /// Absent for a change in a directory.
        #[serde(skip_serializing_if = "Option::is_none")]
        revision: Option<u64>,
    },
    /// A password reset link was requested, and was sent if the outcome is `success`. `account` is the name that the
    /// client sent.
    #[event(330, "password-reset-requested", Info, outcome.code())]
    PasswordResetRequested {
        #[serde(serialize_with = "json::truncated")]
        account: String,
        peer: SocketAddr,
        service: Name,
        #[serde(flatten)]
        outcome: EventOutcome,
    },
    /// An invitation was sent to the address `email`, or could not be sent.
    #[event(331, "invitation-sent", Info, outcome.code())]
    #[sentence(OnSuccess, "An invitation for {account} was sent to {email}")]
    InvitationSent {
        account: Name,
        #[serde(serialize_with = "json::truncated")]
        email: String,
        #[serde(flatten)]
        outcome: EventOutcome,
    },
    /// An account created the share link `share`. `kind` is `download` or `upload`, and `files` lists the files that were sent. The link's token is never recorded.
    #[event(310, "share-created", Info, Success)]
    #[sentence(Always, "{account} created a link to {path}")]
    ShareCreated {
        share: Name,
        #[serde(skip_serializing_if = "Option::is_none")]
        provider: Option<Name>,
        account: Name,
        peer: SocketAddr,
        kind: &'static str,
        #[serde(flatten, serialize_with = "json::path")]
        path: VirtualPath,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        files: Vec<String>,
        #[serde(serialize_with = "json::rfc3339")]
        expires_at: UnixMillis,
        max_uses: Option<u32>,
        has_password: bool,
    },
    /// The share link `share` of `account` was revoked by that account, or by the administrator `actor`.
    #[event(311, "share-revoked", Info, Success)]
    #[sentence(Always, "A link of {account} to {path} was revoked")]
    ShareRevoked {
        share: Name,
        #[serde(skip_serializing_if = "Option::is_none")]
        provider: Option<Name>,
        #[serde(flatten)]
        requester: Requester,
        #[serde(flatten, serialize_with = "json::path")]
        path: VirtualPath,
    },
    /// A download or upload through the share link `share` was refused. The others are file events with a `share`
    /// field.
    #[event(312, "share-denied", Warning, *code)]
    #[sentence(Always, "The use of a link of {account} was refused")]
    ShareDenied {
        share: Name,
        #[serde(skip_serializing_if = "Option::is_none")]
        provider: Option<Name>,
        account: Name,
        peer: SocketAddr,
        service: Name,
        #[serde(skip)]
        code: ReasonCode,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// A mail about the share link `share` was sent to `email` or could not be sent. `content` is `link`, `code`, or `notice` of a download.
    #[event(313, "share-mailed", Info, outcome.code())]
    #[sentence(OnSuccess, "A {content} from {account} was sent to {email}")]
    ShareMailed {
        share: Name,
        #[serde(skip_serializing_if = "Option::is_none")]
        provider: Option<Name>,
        account: Name,
        #[serde(serialize_with = "json::truncated")]
        email: String,
        content: &'static str,
        #[serde(flatten)]
        outcome: EventOutcome,
    },
    /// A recipient of the share link `share` entered the code that was sent to `email`.
    #[event(314, "share-confirmed", Info, Success)]
    #[sentence(Always, "{email} confirmed the code for a link of {account}")]
    ShareConfirmed {
        share: Name,
        #[serde(skip_serializing_if = "Option::is_none")]
        provider: Option<Name>,
        account: Name,
        #[serde(serialize_with = "json::truncated")]
        email: String,
        peer: SocketAddr,
    },
    /// An account's imported password hash was replaced with an Argon2id hash after a login.
    #[event(220, "password-rehashed", Info, Success)]
    PasswordRehashed {
        account: Name,
        /// The algorithm of the imported hash.
        algorithm: &'static str,
    },
    /// A user changed their own second factor. `owner` is the name of the `totp` object. Changes by administrators are
    /// recorded as `catalog-changed`.
    #[event(195, "second-factor-changed", Info, Success)]
    SecondFactorChanged {
        owner: Name,
        /// Absent for an administrator.
        #[serde(skip_serializing_if = "Option::is_none")]
        account: Option<Name>,
        peer: SocketAddr,
        /// `enrolled`, `removed` or `recovery-codes-replaced`.
        change: &'static str,
    },
    /// A user authenticated with a recovery code, and has `remaining` unused ones.
    #[event(196, "recovery-code-used", Warning, Success)]
    RecoveryCodeUsed {
        owner: Name,
        /// Absent for an administrator.
        #[serde(skip_serializing_if = "Option::is_none")]
        account: Option<Name>,
        peer: SocketAddr,
        remaining: usize,
    },
    /// A change may or may not have been committed. If it was, it appears in the catalog's history.
    #[event(47, "change-outcome-unknown", Warning, OutcomeUnknown)]
    ChangeOutcomeUnknown {
        #[serde(flatten)]
        requester: Requester,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// A port was opened.
    #[event(50, "service-opened", Info, Success)]
    #[sentence(Always, "Service {service} is listening on {address}")]
    ServiceOpened {
        service: Name,
        address: SocketAddr,
    },
    /// A port was closed.
    #[event(51, "service-closed", Info, Success)]
    #[sentence(Always, "Service {service} has stopped listening on {address}")]
    ServiceClosed {
        service: Name,
        address: SocketAddr,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// A port could not be opened.
    #[event(52, "service-failed", Error, ListenFailed)]
    #[sentence(Always, "Service {service} cannot listen on {address}")]
    ServiceFailed {
        service: Name,
        address: SocketAddr,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// This node started enforcing a ban. `target` is a network or an account.
    #[event(55, "ban-started", Warning, Success)]
    #[sentence(Always, "{node} is enforcing a ban on {target}")]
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
    #[event(56, "ban-ended", Info, Success)]
    #[sentence(Always, "The ban on {target} has ended on {node}")]
    BanEnded {
        ban: Name,
        #[serde(serialize_with = "json::truncated")]
        target: String,
        reason: &'static str,
    },
    /// A certificate or CRL expires in `days` days, or has expired (0).
    #[event(57, "certificate-expiring", Warning, Success)]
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
    /// The date of a rotation has come, and a host key, certificate or OpenPGP key now uses its prepared key.
    #[event(59, "key-switched", Info, Success)]
    KeySwitched {
        /// `host-key`, `certificate` or `pgp-key`.
        kind: &'static str,
        name: Name,
        #[serde(serialize_with = "json::truncated")]
        fingerprint: String,
    },
    /// This node renewed a certificate, or obtained the first one from an ACME CA.
    #[event(53, "certificate-renewed", Info, Success)]
    CertificateRenewed {
        certificate: Name,
        #[serde(serialize_with = "json::truncated")]
        issuer: String,
        #[serde(serialize_with = "json::rfc3339")]
        not_after: UnixMillis,
    },
    /// An attempt to obtain or renew a certificate failed. The next one is at `retry_at`.
    #[event(54, "certificate-renewal-failed", Error, RenewalFailed)]
    CertificateRenewalFailed {
        certificate: Name,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
        #[serde(serialize_with = "json::rfc3339")]
        retry_at: UnixMillis,
    },
    /// A CRL could not be fetched or was invalid. Recorded once until a fetch succeeds.
    #[event(58, "revocation-fetch-failed", Error, FetchFailed)]
    RevocationFetchFailed {
        authority: Name,
        #[serde(serialize_with = "json::truncated")]
        url: String,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// A storage failed a probe or an operation. Recorded once until it recovers.
    #[event(60, "storage-unhealthy", Critical, StorageError)]
    #[sentence(Always, "Storage {storage} is failing on {node}")]
    StorageUnhealthy {
        storage: Name,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// An unhealthy storage passed a probe again, or accepted an upload after a failed operation.
    #[event(61, "storage-recovered", Info, Success)]
    #[sentence(Always, "Storage {storage} works again on {node}")]
    StorageRecovered {
        storage: Name,
    },
    /// The SFTP server of a remote storage sent a login banner. A node records it again only if the text changes.
    #[event(260, "storage-banner", Info, Success)]
    StorageBanner {
        storage: Name,
        #[serde(serialize_with = "json::truncated")]
        banner: String,
    },
    /// A job of the node, such as a backup schedule, created a file. No account is involved, and `path` is relative to
    /// the root of the storage.
    #[event(62, "job-file-created", Info, Success)]
    JobFileCreated {
        #[serde(serialize_with = "json::truncated")]
        job: String,
        storage: Name,
        #[serde(flatten, serialize_with = "json::path")]
        path: VirtualPath,
        size: u64,
    },
    /// A file on an encrypted storage was refused: it is damaged, was modified, is not encrypted, or its key is unknown.
    #[event(400, "file-undecryptable", Critical, StorageError)]
    #[sentence(Always, "{storage}:{path} could not be decrypted")]
    FileUndecryptable {
        storage: Name,
        #[serde(flatten, serialize_with = "json::path")]
        path: VirtualPath,
        reason: String,
    },
    /// A migration or a check of an encrypted storage has ended. `unsearched` lists what it could not search.
    #[event(401, "storage-migrated", Info, Success)]
    #[sentence(Always, "The migration of storage {storage} has ended")]
    StorageMigrated {
        storage: Name,
        rewritten_files: u64,
        unreadable_files: u64,
        unsearched: Vec<String>,
    },
    /// A storage has been moved from one location to another, with this many files and bytes.
    #[event(402, "storage-moved", Info, Success)]
    #[sentence(Always, "Storage {storage} was moved to {to}")]
    StorageMoved {
        storage: Name,
        from: String,
        to: String,
        files: u64,
        bytes: u64,
    },
    /// The files of the deleted partner or account (`kind`) `name` have been dealt with. `action` is `moved aside`, `deleted` or `moved back`,
    /// and `revision` is that of the deletion.
    #[event(470, "partner-files-processed", Info, Success)]
    #[sentence(Always, "The files of {kind} {name} were {action}")]
    PartnerFilesProcessed {
        kind: String,
        name: Name,
        action: String,
        revision: u64,
        folders: Vec<String>,
        #[serde(skip)]
        tenant: Option<Name>,
    },
    /// A job of the node deleted a file.
    #[event(63, "job-file-deleted", Info, Success)]
    JobFileDeleted {
        #[serde(serialize_with = "json::truncated")]
        job: String,
        storage: Name,
        #[serde(flatten, serialize_with = "json::path")]
        path: VirtualPath,
    },
    // Every node records the following cluster events as it observes them.
    /// A node joined the cluster as a learner.
    #[event(70, "node-admitted", Info, Success)]
    NodeAdmitted {
        #[serde(serialize_with = "json::truncated")]
        target: String,
        target_id: u64,
        address: String,
    },
    /// A learner caught up and became a voter.
    #[event(71, "node-promoted", Info, Success)]
    NodePromoted {
        #[serde(serialize_with = "json::truncated")]
        target: String,
        target_id: u64,
    },
    /// A voter became a permanent learner.
    #[event(77, "node-demoted", Info, Success)]
    NodeDemoted {
        #[serde(serialize_with = "json::truncated")]
        target: String,
        target_id: u64,
    },
    /// A node left the cluster.
    #[event(72, "node-left", Info, Success)]
    NodeLeft {
        #[serde(serialize_with = "json::truncated")]
        target: String,
        target_id: u64,
    },
    /// A quota refused a write to `folder` through this node. `limit` is `size` or `files`, and `max` is its value.
    /// Recorded at most once a minute for each folder.
    #[event(240, "quota-exceeded", Warning, Quota)]
    #[sentence(Always, "{user} has reached the quota of {storage}:{folder}")]
    QuotaExceeded {
        account: Name,
        #[serde(skip_serializing_if = "Option::is_none")]
        provider: Option<Name>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        groups: Vec<Name>,
        storage: Name,
        #[serde(serialize_with = "json::truncated")]
        folder: String,
        limit: &'static str,
        max: i64,
        used_bytes: i64,
        used_files: i64,
    },
    /// A folder that has a quota was scanned for the first time, or a scan found a difference from the recorded usage.
    #[event(241, "quota-rescanned", Info, Success)]
    QuotaRescanned {
        storage: Name,
        #[serde(serialize_with = "json::truncated")]
        folder: String,
        used_bytes: i64,
        used_files: i64,
        corrected_bytes: i64,
        corrected_files: i64,
    },
    /// The `alert` with this ID needs a person. It has its `cause` at the object `name` of this `kind`.
    #[event(480, "alert-opened", Warning, Success)]
    #[sentence(Always, "{summary}")]
    AlertOpened {
        #[serde(serialize_with = "json::truncated")]
        alert: String,
        #[serde(serialize_with = "json::truncated")]
        cause: String,
        #[serde(serialize_with = "json::truncated")]
        kind: String,
        name: Name,
        #[serde(skip)]
        partner: Option<Name>,
        #[serde(serialize_with = "json::truncated")]
        summary: String,
    },
    /// The cause of an alert is gone after `alert-opened`. `summary` says what was wrong.
    #[event(481, "alert-ended", Info, Success)]
    #[sentence(Always, "Ended: {summary}")]
    AlertEnded {
        #[serde(serialize_with = "json::truncated")]
        alert: String,
        #[serde(serialize_with = "json::truncated")]
        cause: String,
        #[serde(serialize_with = "json::truncated")]
        kind: String,
        name: Name,
        #[serde(skip)]
        partner: Option<Name>,
        #[serde(serialize_with = "json::truncated")]
        summary: String,
    },
    /// An administrator dismissed an alert.
    #[event(482, "alert-dismissed", Info, request.outcome.code())]
    #[sentence(OnSuccess, "{user} dismissed the alert {cause} of {kind} {name}")]
    AlertDismissed {
        #[serde(flatten)]
        request: AdminRequest,
        #[serde(serialize_with = "json::truncated")]
        alert: String,
        #[serde(serialize_with = "json::truncated")]
        cause: String,
        #[serde(serialize_with = "json::truncated")]
        kind: String,
        name: Name,
    },
    /// A job failed and will be retried. Repeated failures for the same reason are recorded once.
    #[event(120, "job-failed", Error, JobFailed)]
    #[sentence(Always, "The job {job} failed")]
    JobFailed {
        #[serde(serialize_with = "json::truncated")]
        job: String,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// This node cannot use an identity provider. Recorded once until it recovers, and at most once a minute.
    #[event(180, "provider-unavailable", Error, ProviderUnavailable)]
    #[sentence(Always, "{node} cannot use identity provider {provider}")]
    ProviderFailed {
        provider: Name,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// An identity provider works again after `provider-unavailable`.
    #[event(181, "provider-recovered", Info, Success)]
    #[sentence(Always, "Identity provider {provider} works again on {node}")]
    ProviderRecovered {
        provider: Name,
    },
    /// An administrator tested an identity provider, with the user `account` if one was given.
    #[event(182, "provider-tested", Info, request.outcome.code())]
    #[sentence(Always, "{user} tested identity provider {provider}")]
    ProviderTested {
        #[serde(flatten)]
        request: AdminRequest,
        provider: Name,
        #[serde(serialize_with = "json::optional_truncated", skip_serializing_if = "Option::is_none")]
        account: Option<String>,
    },
    /// An administrator had a test message sent to an AS2 partner.
    #[event(435, "as2-partner-tested", Info, request.outcome.code())]
    #[sentence(Always, "{user} tested AS2 partner {partner}")]
    As2PartnerTested {
        #[serde(flatten)]
        request: AdminRequest,
        partner: Name,
    },
    /// An administrator tested a scanner.
    #[event(252, "scanner-tested", Info, request.outcome.code())]
    #[sentence(Always, "{user} tested scanner {scanner}")]
    ScannerTested {
        #[serde(flatten)]
        request: AdminRequest,
        scanner: Name,
    },
    /// An administrator tested an SMTP server, and had a message sent to `email` if one was given.
    #[event(332, "smtp-server-tested", Info, request.outcome.code())]
    #[sentence(Always, "{user} tested SMTP server {smtp_server}")]
    SmtpServerTested {
        #[serde(flatten)]
        request: AdminRequest,
        smtp_server: Name,
        #[serde(serialize_with = "json::truncated")]
        email: String,
    },
    /// An administrator listed a folder of a storage.
    #[event(262, "storage-listed", Info, request.outcome.code())]
    #[sentence(Always, "{user} browsed {storage}:{folder}")]
    StorageListed {
        #[serde(flatten)]
        request: AdminRequest,
        storage: Name,
        #[serde(serialize_with = "json::truncated")]
        folder: String,
    },
    /// An administrator gave a file another name in its folder. `arrived` is set unless that name is temporary, and
    /// `pending` has the transfers that select it.
    #[event(490, "admin-file-renamed", Info, request.outcome.code())]
    #[sentence(OnSuccess, "{user} renamed {file} to {target}")]
    AdminFileRenamed {
        #[serde(flatten)]
        request: AdminRequest,
        #[serde(flatten)]
        file: Box<HandledFile>,
    },
    /// An administrator moved a file to another folder or storage.
    #[event(491, "admin-file-moved", Info, request.outcome.code())]
    #[sentence(OnSuccess, "{user} moved {file} to {target_storage}:{target}")]
    AdminFileMoved {
        #[serde(flatten)]
        request: AdminRequest,
        #[serde(flatten)]
        file: Box<HandledFile>,
    },
    /// An administrator deleted a file.
    #[event(492, "admin-file-deleted", Info, request.outcome.code())]
    #[sentence(OnSuccess, "{user} deleted {file}")]
    AdminFileDeleted {
        #[serde(flatten)]
        request: AdminRequest,
        #[serde(flatten)]
        file: Box<HandledFile>,
    },
    /// An administrator started to download a file. Recorded before any content is sent.
    #[event(493, "admin-file-downloaded", Info, request.outcome.code())]
    #[sentence(OnSuccess, "{user} downloaded {file}")]
    AdminFileDownloaded {
        #[serde(flatten)]
        request: AdminRequest,
        #[serde(flatten)]
        file: Box<HandledFile>,
    },
    /// An administrator uploaded a file. Its `sender` is `administrator:NAME`.
    #[event(494, "admin-file-uploaded", Info, request.outcome.code())]
    #[sentence(OnSuccess, "{user} uploaded {file}")]
    AdminFileUploaded {
        #[serde(flatten)]
        request: AdminRequest,
        #[serde(flatten)]
        file: Box<HandledFile>,
    },
    /// An administrator copied the archived file at `path` to `target`.
    #[event(497, "admin-file-restored", Info, request.outcome.code())]
    #[sentence(OnSuccess, "{user} restored {file} from the archive")]
    AdminFileRestored {
        #[serde(flatten)]
        request: AdminRequest,
        #[serde(flatten)]
        file: Box<HandledFile>,
    },
    /// An owner destroyed one copy of a file, in the archive or outside it.
    #[event(498, "admin-file-erased", Info, request.outcome.code())]
    #[sentence(OnSuccess, "{user} erased {file}")]
    AdminFileErased {
        #[serde(flatten)]
        request: AdminRequest,
        #[serde(flatten)]
        file: Box<HandledFile>,
    },
    /// The period of the `files` in the folder `path` of the archive has ended, and they were removed.
    #[event(500, "archive-expired", Info, Success)]
    ArchiveExpired {
        storage: Name,
        #[serde(flatten, serialize_with = "json::path")]
        path: VirtualPath,
        files: u64,
    },
    /// The storage ran out of space, so the archive gave up `files` early. `only_copies` of them had reached no recipient.
    #[event(501, "archive-evicted", Warning, Success)]
    ArchiveEvicted {
        storage: Name,
        files: u64,
        only_copies: u64,
        bytes: u64,
    },
    /// An administrator tested a storage. `write` tells whether the test was to create and remove a file.
    #[event(261, "storage-tested", Info, request.outcome.code())]
    #[sentence(Always, "{user} tested storage {storage}")]
    StorageTested {
        #[serde(flatten)]
        request: AdminRequest,
        storage: Name,
        write: bool,
    },
    /// An administrator created a folder for the account `owner`, unless it existed. `path` is as the account sees it.
    #[event(370, "account-folder-created", Info, request.outcome.code())]
    #[sentence(OnSuccess, "{user} created the folder {path} for {owner}")]
    AccountFolderCreated {
        #[serde(flatten)]
        request: AdminRequest,
        owner: Name,
        path: VirtualPath,
    },
    /// An event handler failed and will retry. Recorded once until it recovers, and at most every five minutes.
    #[event(170, "handler-failed", Error, DeliveryFailed)]
    #[sentence(Always, "Event handler {handler} is failing")]
    HandlerFailed {
        handler: Name,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// An event handler works again after `handler-failed`.
    #[event(171, "handler-recovered", Info, Success)]
    #[sentence(Always, "Event handler {handler} works again")]
    HandlerRecovered {
        handler: Name,
    },
    /// An event handler gave up on the event `event_id` and added it to its dead letters.
    #[event(172, "handler-dead-letter", Error, DeliveryFailed)]
    #[sentence(Always, "Event handler {handler} gave up on an event")]
    HandlerDeadLetter {
        handler: Name,
        #[serde(serialize_with = "json::truncated")]
        event_id: String,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// The events `first` to `last` of `journal` expired before an event handler reached them.
    #[event(173, "handler-events-expired", Error, DeliveryFailed)]
    HandlerEventsExpired {
        handler: Name,
        #[serde(serialize_with = "json::truncated")]
        journal: String,
        first: u64,
        last: u64,
    },
    /// An administrator had a sample sent to the target of an event handler.
    #[event(174, "handler-tested", Info, request.outcome.code())]
    #[sentence(Always, "{user} tested event handler {handler}")]
    HandlerTested {
        #[serde(flatten)]
        request: AdminRequest,
        handler: Name,
    },
    /// The sample that `argosy event-handler test` sends. It describes no real file and is never in a journal.
    #[event(175, "handler-sample", Info, Success)]
    HandlerSample {
        handler: Name,
        test: bool,
        account: &'static str,
        groups: [&'static str; 1],
        peer: SocketAddr,
        protocol: &'static str,
        service: &'static str,
        path: &'static str,
        storage: &'static str,
        storage_path: &'static str,
        size: u64,
        bytes: u64,
    },
    /// A transfer published the file `path` of `storage` as `target` in `target_storage`. `size` and `sha256` describe
    /// the published file.
    #[event(270, "transfer-delivered", Info, Success)]
    #[sentence(Always, "Transfer {transfer} delivered {file}", "{file} has been delivered")]
    TransferDelivered {
        #[serde(flatten)]
        file: TransferredFile,
    },
    /// A transfer is done with a source file: every destination has it, or its retention has ended. `action` is
    /// `deleted`, `archived` or `renamed` (as `target`), or `kept`.
    #[event(271, "transfer-completed", Info, Success)]
    #[sentence(Always, "Transfer {transfer} is done with {file} and has {action} it", "{file} has been processed")]
    TransferCompleted {
        #[serde(flatten)]
        file: TransferredFile,
        action: SourceAction,
    },
    /// A transfer did not send a file, because `target` exists or an operator skipped it.
    #[event(272, "transfer-skipped", Info, Success)]
    #[sentence(Always, "Transfer {transfer} skipped {file}", "{file} was not delivered")]
    TransferSkipped {
        #[serde(flatten)]
        file: TransferredFile,
        #[serde(skip_serializing_if = "Option::is_none")]
        skipped_by: Option<String>,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// An attempt to transfer a file failed. The next one is at `retry_at`.
    #[event(273, "transfer-retrying", Warning, TransferFailed)]
    #[sentence(Always, "Transfer {transfer} will try {file} again", "The processing of {file} is delayed")]
    TransferRetrying {
        #[serde(flatten)]
        file: TransferredFile,
        attempts: u32,
        #[serde(serialize_with = "json::rfc3339")]
        retry_at: UnixMillis,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// A transfer gave up on a file, which stays in the source until it changes or an operator retries it, or was
    /// moved to the error folder as `target`.
    #[event(274, "transfer-failed", Error, TransferFailed)]
    #[sentence(Always, "Transfer {transfer} gave up on {file}", "{file} could not be fully processed")]
    TransferFailed {
        #[serde(flatten)]
        file: TransferredFile,
        attempts: u32,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// It is unknown whether `target` was published. `action` is `hold`, `resend` or `assume-delivered`.
    #[event(275, "transfer-in-doubt", Error, OutcomeUnknown)]
    #[sentence(Always, "Transfer {transfer} may not have delivered {file}", "{file} may not have been delivered")]
    TransferInDoubt {
        #[serde(flatten)]
        file: TransferredFile,
        action: InDoubtRule,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// A transfer holds a file until an administrator releases it. `hold` is `release`, `cancelled` or `repeat`.
    /// `original` is the tracking ID of the file that it repeats.
    #[event(495, "transfer-held", Info, Success)]
    #[sentence(Always, "Transfer {transfer} holds {file} until it is released", "{file} waits to be released")]
    TransferHeld {
        #[serde(flatten)]
        file: TransferredFile,
        hold: argosy_model::hold::HoldReason,
        #[serde(skip_serializing_if = "Option::is_none")]
        original: Option<String>,
    },
    /// The administrator `released_by` has released a held file. Only content with this `sha256` is delivered.
    #[event(496, "transfer-released", Info, Success)]
    #[sentence(Always, "{released_by} released {file} for transfer {transfer}", "{file} has been released")]
    TransferReleased {
        #[serde(flatten)]
        file: TransferredFile,
        #[serde(serialize_with = "json::truncated")]
        released_by: String,
    },
    /// A transfer cannot use a storage, and keeps trying. Recorded once until it recovers.
    #[event(276, "transfer-blocked", Warning, TransferFailed)]
    #[sentence(Always, "Transfer {transfer} is blocked")]
    TransferBlocked {
        transfer: Name,
        storage: Name,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// A transfer works again after `transfer-blocked`.
    #[event(277, "transfer-recovered", Info, Success)]
    #[sentence(Always, "Transfer {transfer} works again")]
    TransferRecovered {
        transfer: Name,
    },
    /// A run ended that `trigger`, which is `cron` or `manual`, had started. `files` were completed in it.
    #[event(278, "transfer-run-finished", Info, if *failed == 0 { Success } else { TransferFailed })]
    #[sentence(Always, "A run of transfer {transfer} finished with {files} completed and {failed} failed")]
    TransferRunFinished {
        transfer: Name,
        trigger: &'static str,
        files: u64,
        bytes: u64,
        failed: u64,
    },
    /// A due time of an `expected-file` is near, and only `arrived` of the `expected` files have arrived.
    #[event(280, "deadline-warning", Warning, FilesMissing)]
    #[sentence(Always, "The files for {deadline} have not arrived yet", "We expect your files by {due}")]
    DeadlineWarning {
        #[serde(flatten)]
        progress: DeadlineProgress,
    },
    /// Only `arrived` of the `expected` files had arrived at the time `due`.
    #[event(281, "deadline-missed", Error, FilesMissing)]
    #[sentence(Always, "The files for {deadline} are overdue", "Your files were due at {due} and have not arrived")]
    DeadlineMissed {
        #[serde(flatten)]
        progress: DeadlineProgress,
    },
    /// The expected files have arrived after `deadline-missed`.
    #[event(282, "deadline-recovered", Info, Success)]
    #[sentence(Always, "The files for {deadline} have arrived late", "Your overdue files have arrived")]
    DeadlineRecovered {
        #[serde(flatten)]
        progress: DeadlineProgress,
    },
    /// An administrator requested the `action` `run`, `continue`, `retry`, `release`, `skip` or `forget`. `count` is the
    /// number of files that it changed. A request that names files is recorded once for each `path`.
    #[event(283, "transfer-requested", Info, request.outcome.code())]
    #[sentence(Always, "{user} asked transfer {transfer} to {action}")]
    TransferRequested {
        #[serde(flatten)]
        request: AdminRequest,
        transfer: Name,
        action: &'static str,
        #[serde(skip_serializing_if = "Option::is_none")]
        path: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        count: Option<u64>,
    },
    /// The files that are expected by the time `due` have arrived in time.
    #[event(284, "deadline-met", Info, Success)]
    #[sentence(Always, "The files for {deadline} have arrived on time", "Your files have arrived on time")]
    DeadlineMet {
        #[serde(flatten)]
        progress: DeadlineProgress,
    },
    /// A transfer found a file that has not arrived through Argosy, and gave it a tracking ID.
    #[event(285, "file-found", Info, Success)]
    #[sentence(Always, "Transfer {transfer} found {file}", "We have received {file}")]
    FileFound {
        #[serde(flatten)]
        file: TransferredFile,
    },
    /// A transfer will send a file to `destinations` again, from `copy`.
    #[event(286, "transfer-resending", Info, Success)]
    #[sentence(Always, "Transfer {transfer} is sending {file} again", "{file} is being delivered again")]
    TransferResending {
        #[serde(flatten)]
        file: TransferredFile,
        copy: String,
    },
    /// An administrator asked to send a file again, to one `destination` or to all.
    #[event(287, "resend-requested", Info, request.outcome.code())]
    #[sentence(OnSuccess, "{user} asked to send a file again", "A file is being delivered again")]
    ResendRequested {
        #[serde(flatten)]
        request: AdminRequest,
        #[serde(flatten)]
        origin: FileOrigin,
        #[serde(skip_serializing_if = "Option::is_none")]
        destination: Option<String>,
    },
    /// An `account`, `password`, `ssh-key`, `client-certificate`, `token`, `api-token` or `pgp-key` expires within `days`
    /// days, or has expired (0). Recorded once per cluster for 30, 7, 1 and 0 days.
    #[event(390, "credential-expiring", Warning, Success)]
    #[sentence(Always, "{credential} {expires} at {expires_at}", "Your {kind} {expires} at {expires_at}")]
    CredentialExpiring {
        #[serde(skip_serializing_if = "Option::is_none")]
        account: Option<String>,
        kind: &'static str,
        #[serde(serialize_with = "json::truncated")]
        name: String,
        #[serde(serialize_with = "json::rfc3339")]
        expires_at: UnixMillis,
        days: u32,
        reminder: String,
    },
    /// A folder uses `percent` of its quota, which is at least 90. Recorded once per cluster, and again each week.
    #[event(391, "quota-nearly-full", Warning, Success)]
    #[sentence(Always, "{storage}:{folder} uses {percent}% of its quota", "You use {percent}% of your quota")]
    QuotaNearlyFull {
        #[serde(skip_serializing_if = "Option::is_none")]
        account: Option<String>,
        storage: Name,
        #[serde(serialize_with = "json::truncated")]
        folder: String,
        percent: u32,
        reminder: String,
    },
    /// A mail about the events with these values of `reminder` was sent to an account, or failed and will be tried again.
    #[event(392, "reminder-sent", Info, outcome.code())]
    #[sentence(OnSuccess, "A reminder for {account} was sent to {email}")]
    ReminderSent {
        account: String,
        email: String,
        reminders: Vec<String>,
        #[serde(flatten)]
        outcome: EventOutcome,
    },
    /// A mail about `count` alerts or expiring credentials was sent to an operator or to a contact of a partner, or
    /// failed and will be tried again.
    #[event(394, "notification-sent", Info, outcome.code())]
    #[sentence(OnSuccess, "A notification was sent to {email}")]
    NotificationSent {
        email: String,
        subject: String,
        count: u64,
        #[serde(flatten)]
        outcome: EventOutcome,
    },
    /// A report schedule has produced and delivered its report for the time `due`. A failure is a `job-failed`.
    #[event(393, "scheduled-report", Info, Success)]
    ScheduledReport {
        schedule: Name,
        report: String,
        #[serde(serialize_with = "json::rfc3339")]
        due: UnixMillis,
        rows: usize,
    },
    /// A leader was elected, possibly the same node again.
    #[event(73, "leader-changed", Info, Success)]
    #[sentence(Always, "{leader} is the leader")]
    LeaderChanged {
        #[serde(serialize_with = "json::truncated")]
        leader: String,
        term: u64,
    },
    /// This node lost contact with the quorum. It rejects changes. `argosy status` shows the state of its storages.
    #[event(74, "quorum-lost", Critical, NoQuorum)]
    #[sentence(Always, "{node} has lost contact with the quorum")]
    QuorumLost,
    /// This node regained contact with the quorum after `duration_ms` milliseconds.
    #[event(75, "quorum-regained", Info, Success)]
    #[sentence(Always, "{node} has contact with the quorum again")]
    QuorumRegained {
        duration_ms: u64,
    },
    /// The node `source` has a copy of `journal` that contradicts this node's copy or a checkpoint. Nothing was
    /// overwritten.
    #[event(150, "audit-conflict", Critical, Conflict)]
    AuditConflict {
        #[serde(serialize_with = "json::truncated")]
        journal: String,
        #[serde(serialize_with = "json::truncated")]
        source: String,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// This node deleted its copy of the records of `journal` up to the sequence number `through`. `limit` is
    /// `max_age` or `max_size`.
    #[event(151, "audit-expired", Info, Success)]
    AuditExpired {
        #[serde(serialize_with = "json::truncated")]
        journal: String,
        through: u64,
        limit: &'static str,
    },
    /// A verification of the audit log reported `findings` records or ranges as changed, removed, reordered or cut off.
    #[event(152, "audit-verification-failed", Critical, Invalid)]
    AuditVerificationFailed {
        findings: u64,
    },
    /// Another program replaced, renamed, deleted or resized a journal file that this node was writing. `restored` tells
    /// whether the file has all its records again.
    #[event(153, "audit-file-altered", Critical, JournalFailed)]
    AuditFileAltered {
        #[serde(serialize_with = "json::truncated")]
        file: String,
        restored: bool,
    },
    /// The node `target` has not responded to this node for several seconds. Recorded once per outage.
    #[event(135, "peer-down", Error, Unreachable)]
    #[sentence(Always, "{node} cannot reach {target}")]
    PeerDown {
        #[serde(serialize_with = "json::truncated")]
        target: String,
        target_id: u64,
    },
    /// The node `target` responds again after `duration_ms` milliseconds.
    #[event(136, "peer-up", Info, Success)]
    #[sentence(Always, "{node} can reach {target} again")]
    PeerUp {
        #[serde(serialize_with = "json::truncated")]
        target: String,
        target_id: u64,
        duration_ms: u64,
    },
    /// A gateway has used its token. Its log shows the same `public_key`.
    #[event(410, "gateway-enrolled", Info, Success)]
    #[sentence(Always, "Gateway {gateway} was enrolled")]
    GatewayEnrolled {
        gateway: Name,
        public_key: String,
    },
    /// This node has had no connection to an enrolled gateway for several seconds. Recorded once per outage.
    #[event(411, "gateway-down", Error, Unreachable)]
    #[sentence(Always, "{node} cannot reach gateway {gateway}")]
    GatewayDown {
        gateway: Name,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
    /// This node is connected to a gateway again.
    #[event(412, "gateway-up", Info, Success)]
    #[sentence(Always, "{node} can reach gateway {gateway} again")]
    GatewayUp {
        gateway: Name,
    },
    /// A request to join the cluster was rejected. `name` is the name that the peer sent.
    #[event(76, "join-rejected", Warning, JoinRejected)]
    JoinRejected {
        #[serde(serialize_with = "json::truncated")]
        name: String,
        peer: SocketAddr,
        #[serde(serialize_with = "json::truncated")]
        reason: String,
    },
}
