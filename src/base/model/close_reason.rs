//! Why a session ended. Sessions record it, and errors of file operations carry it.

/// The reason why a session was closed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CloseReason {
    /// The session's authorization is no longer valid, for the given reason.
    Revoked(String),
    /// The user signed out of the web session, or it expired.
    SignedOut,
    /// An administrator closed the session.
    Administrator,
    /// The service was removed or disabled.
    ServiceDisabled,
    /// The node is shutting down.
    Stopping,
}

impl std::fmt::Display for CloseReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Revoked(reason) => write!(f, "revoked: {reason}"),
            Self::SignedOut => f.write_str("the user signed out or the web session expired"),
            Self::Administrator => f.write_str("closed by an administrator"),
            Self::ServiceDisabled => f.write_str("the service was disabled"),
            Self::Stopping => f.write_str("the node is stopping"),
        }
    }
}
