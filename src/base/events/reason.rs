//! Reason codes, which say why an event has its outcome.

use serde::{Serialize, Serializer};

use crate::{Outcome, Severity, json};

/// Defines [`ReasonCode`] from lines of the form `Variant = (NAME, OUTCOME, MINIMUM_SEVERITY),`.
macro_rules! reason_codes {
    ($($(#[doc = $doc:literal])+ $variant:ident = ($name:literal, $outcome:ident, $severity:ident),)*) => {
        /// The `reason_code` of an event. Each code belongs to one outcome. The names are a public interface.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum ReasonCode {
            $($(#[doc = $doc])+ $variant,)*
        }

        impl ReasonCode {
            pub(crate) fn parse(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Self::$variant),)*
                    _ => None,
                }
            }

            fn definition(self) -> (&'static str, Outcome, Severity) {
                match self {
                    $(Self::$variant => ($name, Outcome::$outcome, Severity::$severity),)*
                }
            }
        }
    };
}

reason_codes! {
    /// The operation succeeded, or the event only reports a fact.
    Success = ("ok", Success, Info),
    /// A permission, role or restriction does not allow the operation.
    Permission = ("permission", Denied, Warning),
    /// A limit on sizes, rates, connections or sessions was reached.
    Limit = ("limit", Denied, Warning),
    /// A quota is used up.
    Quota = ("quota", Denied, Warning),
    /// The client's address or the account is banned.
    Banned = ("banned", Denied, Warning),
    /// There were too many failed logins, and no leader was available to create a ban.
    Throttled = ("throttled", Denied, Warning),
    /// The account does not exist.
    UnknownAccount = ("unknown-account", Denied, Warning),
    /// The password is wrong or empty, or the account has none.
    WrongPassword = ("wrong-password", Denied, Warning),
    /// The one-time code or recovery code is wrong.
    WrongCode = ("wrong-code", Denied, Warning),
    /// The one-time code is correct, but has already been used.
    CodeReused = ("code-reused", Denied, Warning),
    /// A second factor is required, but no code was given or the user has not enrolled.
    SecondFactorRequired = ("second-factor-required", Denied, Warning),
    /// The key or certificate is not authorized for the account.
    UnknownKey = ("unknown-key", Denied, Warning),
    /// The token is malformed, unknown or deleted.
    InvalidToken = ("invalid-token", Denied, Warning),
    /// The certificate is malformed, untrusted, not yet valid or has unsupported options.
    InvalidCertificate = ("invalid-certificate", Denied, Warning),
    /// The certificate is revoked, or its issuer's CRL is out of date.
    CertificateRevoked = ("certificate-revoked", Denied, Warning),
    /// The key, certificate or token has expired.
    CredentialExpired = ("credential-expired", Denied, Warning),
    /// The password is correct, but must be changed first.
    PasswordChangeRequired = ("password-change-required", Denied, Warning),
    /// The account or the service requires another method, key type or algorithm.
    MethodNotAllowed = ("method-not-allowed", Denied, Warning),
    /// The account or administrator is disabled.
    AccountDisabled = ("account-disabled", Denied, Warning),
    /// The partner of the account is disabled.
    PartnerDisabled = ("partner-disabled", Denied, Warning),
    /// The account has expired.
    AccountExpired = ("account-expired", Denied, Warning),
    /// The account has not been used for too long.
    AccountInactive = ("account-inactive", Denied, Warning),
    /// The account, certificate or service does not allow the client's address.
    NetworkNotAllowed = ("network-not-allowed", Denied, Warning),
    /// The account or service does not allow access at this time.
    OutsideHours = ("outside-hours", Denied, Warning),
    /// The service does not allow the account.
    ServiceNotAllowed = ("service-not-allowed", Denied, Warning),
    /// The session's access was withdrawn, for example by a change to its account.
    Revoked = ("revoked", Denied, Warning),
    /// A node was not allowed to join the cluster.
    JoinRejected = ("join-rejected", Denied, Warning),
    /// An identity provider refused the user, or the user is not in one of its `allowed_groups`.
    ProviderDenied = ("provider-denied", Denied, Warning),
    /// The user name is invalid, is ambiguous in the directory, or conflicts with a local account.
    InvalidName = ("invalid-name", Denied, Warning),
    /// The account is locked in the directory.
    AccountLocked = ("account-locked", Denied, Warning),
    /// A scanner found a threat in the file.
    Infected = ("infected", Denied, Warning),
    /// The file could not be scanned: it is too large, or the scanner is unreachable, late or failing.
    NotScanned = ("not-scanned", Error, Warning),
    /// An identity provider is unreachable or misconfigured, or its response is late, too large or malformed.
    ProviderUnavailable = ("provider-unavailable", Error, Warning),
    /// The client or the connection ended the operation before it was complete.
    Interrupted = ("interrupted", Aborted, Warning),
    /// The client disconnected without completing a login.
    LoginAbandoned = ("login-abandoned", Aborted, Warning),
    /// The connection broke, or the client closed it without logging out.
    ConnectionLost = ("connection-lost", Aborted, Info),
    /// The client was idle, stopped reading or did not log in soon enough.
    Timeout = ("timeout", Aborted, Info),
    /// An administrator closed the session.
    ClosedByAdministrator = ("closed-by-administrator", Aborted, Info),
    /// The node was stopped or drained, or the service was disabled or changed.
    Shutdown = ("shutdown", Aborted, Info),
    /// The SSH or TLS handshake failed.
    HandshakeFailed = ("handshake-failed", Error, Warning),
    /// The client violated the protocol, or its PROXY header was missing, invalid or untrusted.
    ProtocolError = ("protocol-error", Error, Warning),
    /// The file, folder or object does not exist.
    NotFound = ("not-found", Error, Warning),
    /// The operation conflicts with the current state or with another operation.
    Conflict = ("conflict", Error, Warning),
    /// The request is malformed, or is not possible for this file or object.
    Invalid = ("invalid", Error, Warning),
    /// The node or the storage has too much work. The client may retry.
    Busy = ("busy", Error, Warning),
    /// The node has been without a leader for longer than `max_staleness`.
    Stale = ("stale", Error, Warning),
    /// The storage has no space left.
    StorageFull = ("storage-full", Error, Error),
    /// The storage denied the server access.
    StorageDenied = ("storage-denied", Error, Error),
    /// The storage failed or did not respond.
    StorageError = ("storage-error", Error, Error),
    /// The node cannot reach a quorum.
    NoQuorum = ("no-quorum", Error, Error),
    /// The operation timed out and may still have taken effect.
    OutcomeUnknown = ("outcome-unknown", Error, Warning),
    /// The node cannot serve the request at the moment.
    Unavailable = ("unavailable", Error, Warning),
    /// Another node or an external system cannot be reached.
    Unreachable = ("unreachable", Error, Error),
    /// A port could not be opened.
    ListenFailed = ("listen-failed", Error, Error),
    /// A certificate could not be obtained.
    RenewalFailed = ("renewal-failed", Error, Error),
    /// A CRL could not be fetched or was invalid.
    FetchFailed = ("fetch-failed", Error, Error),
    /// An event handler did not deliver an event.
    DeliveryFailed = ("delivery-failed", Error, Error),
    /// A transfer could not read, process or deliver a file, or cannot use a storage.
    TransferFailed = ("transfer-failed", Error, Warning),
    /// Fewer files than expected have arrived.
    FilesMissing = ("files-missing", Error, Warning),
    /// A background job failed.
    JobFailed = ("job-failed", Error, Error),
    /// The node was killed, crashed or lost power.
    UncleanStop = ("unclean-stop", Error, Warning),
    /// The node could not write its event journal.
    JournalFailed = ("journal-failed", Error, Critical),
    /// The server failed unexpectedly.
    Internal = ("internal", Error, Error),
}

impl ReasonCode {
    /// Returns the value of the `reason_code` field.
    pub fn as_str(self) -> &'static str {
        self.definition().0
    }

    /// Returns the outcome of events with this code.
    pub fn outcome(self) -> Outcome {
        self.definition().1
    }

    /// Returns the minimum severity of events with this code.
    pub fn severity(self) -> Severity {
        self.definition().2
    }
}

/// The result of an operation. As a flattened field, it writes `reason` unless the operation succeeded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EventOutcome {
    /// The server reported no error.
    Success,
    /// The operation was denied, failed or was aborted, as the code says. The text is its `reason`.
    Failed(ReasonCode, String),
}

impl EventOutcome {
    /// Returns the reason code.
    pub fn code(&self) -> ReasonCode {
        match self {
            Self::Success => ReasonCode::Success,
            Self::Failed(code, _) => *code,
        }
    }
}

impl Serialize for EventOutcome {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Success => serializer.serialize_none(),
            Self::Failed(_, reason) => serializer.collect_map([("reason", json::truncate(reason))]),
        }
    }
}
