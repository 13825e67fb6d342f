//! The interface that every protocol implements.
//!
//! A path is raw bytes with `/` as the separator and no final `/` (except the root). It is absolute if it starts with
//! `/`, and otherwise relative to the login folder, which is `.`. For HTTP, both kinds start at the storage's URL, and for
//! SMB at the share.

use argosy_model::catalog::tables::alerts::Cause;
use argosy_model::clock::UnixMillis;
use argosy_model::health::Unavailability;
use argosy_net::dial::DialStep;
use argosy_storage::{FileType, Restriction, StorageError};
use argosy_util::connection;
use argosy_util::error::{Explain, Message, explained};
use argosy_util::task::dyn_async;
use argosy_util::text::excerpt;
use bytes::Bytes;

use crate::pool::Pool;

/// Maximum number of characters that [`printable`] keeps.
pub const MAX_SERVER_TEXT_CHARS: usize = 1024;

/// A failed operation on a server. Messages contain no secret, and the server's text has passed [`printable`].
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RemoteError {
    /// The server has stated that the path does not exist. An ambiguous reply is [`Self::Failed`].
    #[error("no such file or folder on the remote server")]
    NotFound,
    /// The path exists.
    #[error("a file or folder with this name exists on the remote server")]
    Exists,
    /// The server denies the operation to the login.
    #[error("the remote server has refused: {0}")]
    Denied(String),
    /// Another program has opened the file in a way that excludes the operation. Nothing was changed.
    #[error("another program has the file open")]
    InUse,
    /// The server is out of space or quota.
    #[error("no space left on the remote server")]
    Full,
    /// The server, the protocol or the storage's settings rule out the named feature. Nothing was changed.
    #[error("this storage does not support {0}")]
    Unsupported(&'static str),
    /// The protocol cannot express the name, such as one with a line break in FTP.
    #[error("{0}")]
    #[hint(transparent)]
    InvalidName(Message),
    /// The server has replied with any other error.
    #[error("the remote server reported an error: {0}")]
    Failed(String),
    /// The server has declined for now, such as for its limit on sessions. Nothing was changed.
    #[error("{0}")]
    #[hint(transparent)]
    Deferred(Message),
    /// The server has refused a login while the cluster has another session with that credential.
    #[error("the remote server allows only one session, and the cluster is using it")]
    #[hint("try again")]
    SessionInUse,
    /// The server has confirmed a listing or a file, and stated that it has left a part out.
    #[error("the remote server has left a part out: {0}")]
    Truncated(String),
    /// There is no connection, it broke, or it timed out. A change may or may not have been made.
    #[error("{0}")]
    #[hint(transparent)]
    Unreachable(Message),
    /// The server or the proxy has rejected the credentials.
    #[error("the login was refused: {0}")]
    #[hint(transparent)]
    LoginRefused(Message),
    /// Like [`Self::LoginRefused`], after the cluster has counted the refusal and paused its logins.
    #[error("the login was refused: {0}")]
    #[hint(transparent)]
    LoginPaused(Unavailability),
    /// The server has received the credentials, and then closed the connection or reported a temporary failure.
    #[error("the login failed: {0}")]
    #[hint(transparent)]
    LoginFailed(Message),
    /// The host key or the certificate is not trusted.
    #[error("the remote server is not trusted: {0}")]
    #[hint(transparent)]
    Untrusted(Message),
    /// The server has violated the protocol or a limit. A change may or may not have been made.
    #[error("invalid response from the remote server: {0}")]
    #[hint(transparent)]
    Protocol(Message),
    /// The storage's settings are unusable, such as a key that cannot be parsed.
    #[error("invalid storage settings: {0}")]
    #[hint(transparent)]
    Settings(Message),
    /// All connections stayed in use for too long.
    #[error("all {0} connections to the remote server are in use")]
    #[hint("try again, or raise `max_connections`")]
    Busy(usize),
}

impl RemoteError {
    /// Returns whether the server has answered and declined.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Failed(_) | Self::Denied(_) | Self::Unsupported(_))
    }

    /// Returns whether the credentials were rejected, now or before the current pause.
    pub fn is_refused_login(&self) -> bool {
        matches!(self, Self::LoginRefused(_) | Self::LoginPaused(_))
    }

    /// Returns the error for a reply to a login, if its `words` say that there are too many sessions.
    pub(crate) fn from_session_limit(words: &str) -> Option<Self> {
        let text = words.to_lowercase();
        let mentions = |phrases: &[&str]| phrases.iter().any(|phrase| text.contains(phrase));

        let is_limit = mentions(&["too many", "maximum", "more than", "limit", "already", "only one"])
            && mentions(&["session", "connect", "client", "users", "logged"])
            && !mentions(&["fail", "attempt", "password", "locked"]);
        is_limit.then(|| {
            Self::Deferred(Message::hinted(
                format!("the remote server allows no further session: {words}"),
                "if another program uses the same login, ask for a second one",
            ))
        })
    }

    /// Converts the error for a client. A refusal gets the advice for the restriction that is `suspected` to be its cause.
    pub(crate) fn with_advice(self, suspected: Option<Restriction>) -> StorageError {
        self.explain_to(Audience::Client, suspected)
    }

    /// Like [`with_advice`](Self::with_advice), for any reader.
    pub(crate) fn explain_to(self, audience: Audience, suspected: Option<Restriction>) -> StorageError {
        let is_refusal = self.is_refusal();
        let mut error = match (&self, audience) {
            (Self::Denied(_), Audience::Operator) => StorageError::StorageDenied(self.explain()),
            (Self::Deferred(_), Audience::Operator) => StorageError::Busy(self.explain()),
            _ => StorageError::from(self),
        };
        if is_refusal
            && let StorageError::Io(message) | StorageError::StorageDenied(message) | StorageError::Unsupported(message) =
                &mut error
        {
            message.hint = suspected.map(|restriction| restriction.hint().to_owned());
        }
        error
    }
}

/// Who reads an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Audience {
    /// An account that has the storage mounted. It does not get the server's words, which may have its paths.
    Client,
    /// The operator of a transfer.
    Operator,
}

impl From<std::io::Error> for RemoteError {
    fn from(error: std::io::Error) -> Self {
        Self::Unreachable(Message::new(format!(
            "the connection to the remote server failed: {}",
            connection::describe(&error)
        )))
    }
}

impl From<RemoteError> for StorageError {
    fn from(error: RemoteError) -> Self {
        match error {
            RemoteError::NotFound => Self::NotFound,
            RemoteError::Exists => Self::Exists,
            RemoteError::Denied(_) => Self::StorageDenied("the remote server denies access".into()),
            RemoteError::InUse => Self::InUse,
            RemoteError::Full => Self::Full,
            RemoteError::Unsupported(feature) => Self::unsupported(feature),
            RemoteError::InvalidName(message) => Self::InvalidName(message),
            RemoteError::Busy(_) | RemoteError::SessionInUse => Self::Busy(error.explain()),
            RemoteError::Deferred(_) => Self::Busy(Message::hinted("the remote server is busy", "try again")),
            RemoteError::Truncated(_) => Self::Limit(error.explain()),
            _ => Self::Io(error.explain()),
        }
    }
}

impl From<RemoteError> for Unavailability {
    /// Converts an error that has occurred for the server as a whole.
    fn from(error: RemoteError) -> Self {
        match error {
            RemoteError::LoginPaused(pause) => pause,
            RemoteError::LoginRefused(detail) => Self::new(Cause::LoginRefused, detail),
            RemoteError::Untrusted(detail) => Self::new(Cause::Untrusted, detail),
            RemoteError::Unreachable(_) | RemoteError::LoginFailed(_) | RemoteError::Deferred(_) => {
                Self::new(Cause::Unreachable, error)
            }
            RemoteError::Full => Self::new(Cause::Full, error),
            _ => Self::new(Cause::Blocked, error),
        }
    }
}

/// Makes a server's text safe for a log or a terminal: one line of bounded length, without control characters.
pub fn printable(text: &[u8]) -> String {
    let start = &text[..text.len().min(4 * MAX_SERVER_TEXT_CHARS)];
    excerpt(&String::from_utf8_lossy(start), MAX_SERVER_TEXT_CHARS)
}

/// What a server reports about a file or folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RemoteAttributes {
    /// Type of the entry.
    pub file_type: FileType,
    /// Size in bytes, if reported.
    pub size: Option<u64>,
    /// Time of the last content change, if reported.
    pub modified: Option<UnixMillis>,
    /// Permission bits, if reported.
    pub mode: Option<u32>,
}

/// An entry of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoteEntry {
    /// The name as the server sent it. The backend drops `.`, `..` and invalid names.
    pub name: Bytes,
    /// The attributes. Symbolic links are not followed.
    pub attributes: RemoteAttributes,
}

/// How a file is opened for writing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteMode {
    /// Create the file, or truncate it if it exists.
    Replace,
    /// Create the file, or fail with [`RemoteError::Exists`]. Atomic where the protocol allows.
    New,
    /// Continue an existing file, whose size is this offset.
    Resume(u64),
}

/// A completed step of opening a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// A step of opening the TCP connection.
    Dial(DialStep),
    /// The server has presented a host key. Also reported if it is not trusted.
    HostKey {
        /// The algorithm, such as `ssh-ed25519`.
        algorithm: String,
        /// `SHA256:` and the hash in Base64, as OpenSSH prints it.
        fingerprint: String,
        /// Whether the key is pinned.
        trusted: bool,
    },
    /// The server's certificate is verified.
    Tls {
        /// The protocol version, such as `TLSv1_3`.
        version: String,
        /// SHA-256 of the certificate in hexadecimal.
        fingerprint: String,
    },
    /// The server has presented a certificate that is not trusted.
    UntrustedCertificate {
        /// SHA-256 of the certificate in hexadecimal.
        fingerprint: String,
    },
    /// The server has sent a login banner or a greeting, which has passed [`printable`].
    Banner(String),
    /// The server has accepted the login with this method, such as `password`.
    LoggedIn(&'static str),
}

/// Receives the steps of opening a connection. It does not block.
pub type Observer = std::sync::Arc<dyn Fn(Step) + Send + Sync>;

/// Opens connections to one server.
#[dyn_async]
pub trait Connector: Send + Sync {
    /// Connects, verifies the server and logs in. Every wait is bounded.
    async fn connect(&self, observer: &Observer) -> Result<Box<dyn Client>, RemoteError>;

    /// Tells the connector which pool has its connections.
    fn attach(&self, _pool: std::sync::Weak<Pool>) {}

    /// Returns whether idle connections may be used again.
    fn allows_reuse(&self) -> bool {
        true
    }

    /// Notes that a connection has ended with [`Client::was_refused`].
    fn report_refused_request(&self) {}

    /// Connects and verifies the server, but does not log in.
    async fn verify(&self, _observer: &Observer) -> Result<(), RemoteError> {
        Err(RemoteError::Unsupported("connecting without a login"))
    }
}

/// One logged-in connection.
///
/// The caller runs one operation at a time. A [`Listing`], [`Reader`] or [`Writer`] is an operation until it has ended
/// or is dropped. Any of them, and any future, may be dropped at any time. Every wait for the server is bounded.
#[dyn_async]
pub trait Client: Send + Sync {
    /// Returns whether another operation can start. This is false if the connection is closed, or if a failed or
    /// dropped operation has left it in an unknown state.
    fn is_usable(&self) -> bool;

    /// Returns whether the server has refused the credential since the login, in a protocol that repeats it.
    fn was_refused(&self) -> bool {
        false
    }

    /// Returns whether the server has been found to refuse a leading dot, so that our own files have another name there.
    fn refuses_dot_names(&self) -> bool {
        false
    }

    /// Makes one cheap round trip, to find out whether an idle connection still works.
    async fn ping(&self) -> Result<(), RemoteError>;

    /// Returns the attributes of a path. Follows symbolic links.
    async fn stat(&self, path: &[u8]) -> Result<RemoteAttributes, RemoteError>;

    /// Starts to list a folder.
    async fn list(&self, path: &[u8]) -> Result<Box<dyn Listing>, RemoteError>;

    /// Starts to read a file at `offset`.
    async fn read(&self, path: &[u8], offset: u64) -> Result<Box<dyn Reader>, RemoteError>;

    /// Starts to write a file.
    async fn write(&self, path: &[u8], mode: WriteMode) -> Result<Box<dyn Writer>, RemoteError>;

    /// Renames a file or folder. Fails with [`RemoteError::Exists`] if `to` exists, unless `replace` is set and the server
    /// can replace it in one step.
    async fn rename(&self, from: &[u8], to: &[u8], replace: bool) -> Result<(), RemoteError>;

    /// Removes a file, and never a folder.
    async fn remove(&self, path: &[u8]) -> Result<(), RemoteError>;

    /// Creates a folder whose parent exists.
    async fn create_folder(&self, path: &[u8]) -> Result<(), RemoteError>;

    /// Removes a folder only if it is empty.
    async fn remove_folder(&self, path: &[u8]) -> Result<(), RemoteError>;

    /// Sets the modification time, and the access time where the protocol has one.
    async fn set_times(&self, path: &[u8], accessed: UnixMillis, modified: UnixMillis) -> Result<(), RemoteError>;
}

/// A listing in progress. Its memory use is independent of the number of entries.
#[dyn_async]
pub trait Listing: Send {
    /// Returns at least one more entry, or none once the server has confirmed that the listing is complete.
    async fn next(&mut self) -> Result<Vec<RemoteEntry>, RemoteError>;
}

/// A download in progress.
#[dyn_async]
pub trait Reader: Send {
    /// Returns at least one more byte, or `None` once the server has confirmed the end of the file.
    async fn next(&mut self) -> Result<Option<Bytes>, RemoteError>;
}

/// An upload in progress. Dropping it leaves an unknown part of the data on the server.
#[dyn_async]
pub trait Writer: Send {
    /// Precedes the data of a delivery, with its size and with a key that is the same for each attempt.
    fn announce(&mut self, _key: &str, _size: u64) {}

    /// Appends `data`. It may return before the server has acknowledged it, so a later call may report its failure.
    async fn write(&mut self, data: Bytes) -> Result<(), RemoteError>;

    /// Closes the file. Succeeds only if the server has confirmed all data.
    async fn finish(self: Box<Self>) -> Result<(), RemoteError>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_on_sessions_is_told_from_a_refused_credential() {
        for (words, is_limit) in [
            ("421 I can't accept more than 1 connections as the same user", true),
            (
                "530 Sorry, the maximum number of clients (1) for this user are already connected.",
                true,
            ),
            ("421 There are too many connections from your internet address.", true),
            ("530 User is already logged in", true),
            ("530 Login incorrect.", false),
            ("421 Too many failed login attempts, closing connection", false),
            ("Too many authentication failures", false),
        ] {
            assert_eq!(RemoteError::from_session_limit(words).is_some(), is_limit, "{words}");
        }
    }
}
