//! AS2 (RFC 4130): signed and encrypted files over HTTP, with receipts.
//!
//! `message`, `receipt`, `cms` and `mime` convert between formats and know nothing of the cluster. Each layer of a message is a
//! [`Blob`], so memory does not grow with its size. `receive`, `send` and `owed` keep the state of each message in Raft.

mod algorithms;
mod ber;
mod blob;
mod client;
mod cms;
mod message;
mod mime;
mod owed;
mod receipt;
mod receive;
mod send;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use argosy_events::{Event, Stage};
use argosy_model::catalog::tables::as2_messages::{As2Message, As2Op, As2State, MessageKey};
use argosy_model::catalog::{As2Partner, Kind, OperationalOp, Rejection, Secret, Violation};
use argosy_model::ids::Name;
use argosy_net::LogLimiter;
use argosy_net::gateway::Gateway;
use argosy_node::{CommitError, NodeHandle};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use zeroize::Zeroizing;

use self::algorithms::Identity;
use self::blob::Spool;
use self::cms::Trust;
pub use self::owed::ReceiptJob;
pub use self::receive::{Incoming, Opened, Response, Verified};
pub use self::send::{Outgoing, Progress, SendError};

/// Time allowed for a commit, and for catching up with the leader.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of a partner's messages that a node decrypts at the same time, and of receipts that it sends to it.
const MAX_CONCURRENT: usize = 4;

/// The reasons for a negative receipt (RFC 4130, section 7.5.3).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Failure {
    Authentication,
    Decompression,
    Decryption,
    InsufficientSecurity,
    Integrity,
    Unexpected,
}

impl Failure {
    fn modifier(self) -> &'static str {
        match self {
            Self::Authentication => "authentication-failed",
            Self::Decompression => "decompression-failed",
            Self::Decryption => "decryption-failed",
            Self::InsufficientSecurity => "insufficient-message-security",
            Self::Integrity => "integrity-check-failed",
            Self::Unexpected => "unexpected-processing-error",
        }
    }

    /// Returns the text for the sender, who must not learn why a decryption has failed.
    fn explain(self, reason: &str) -> String {
        let reason = match self {
            Self::Decryption => {
                "it could not be decrypted and verified; encrypt it to our certificate, and sign it with the one that we have of you"
            }
            _ => reason,
        };
        format!("The message was refused: {reason}.")
    }
}

#[derive(Debug, thiserror::Error)]
enum Error {
    /// The message is not acceptable, and would not be next time.
    #[error("{1}")]
    Refused(Failure, String),
    /// A later attempt may work.
    #[error("{0}")]
    Unavailable(String),
    /// Another request has changed the state of the message.
    #[error("the message is being handled by another request")]
    Conflict,
}

impl Error {
    fn unexpected(reason: impl ToString) -> Self {
        Self::Refused(Failure::Unexpected, reason.to_string())
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::FileTooLarge => Self::unexpected(error),
            _ => Self::Unavailable(format!("failed to spool the message: {error}")),
        }
    }
}

/// What one partner, or a sender who uses its names, can occupy on this node.
struct Budget {
    spooled_bytes: AtomicU64,
    decryptions: Arc<Semaphore>,
    receipts: Semaphore,
    negative_receipts: Arc<Semaphore>,
    rejections: LogLimiter,
}

/// Returns the gateway with a name.
pub type GatewaySource = Box<dyn Fn(&Name) -> Arc<dyn Gateway> + Send + Sync>;

/// The AS2 endpoint of a node.
pub struct As2 {
    node: NodeHandle,
    spool_dir: Arc<Path>,
    gateway: GatewaySource,
    /// By the name of the partner. `None` is for requests that name no partner.
    budgets: Mutex<HashMap<Option<Name>, Arc<Budget>>>,
}

impl As2 {
    /// Creates the endpoint. Messages in flight are encrypted files without a name in `spool_dir`.
    pub fn new(node: NodeHandle, spool_dir: &Path, gateway: GatewaySource) -> Arc<Self> {
        Arc::new(Self {
            node,
            spool_dir: spool_dir.into(),
            gateway,
            budgets: Mutex::default(),
        })
    }

    fn budget(&self, partner: Option<&Name>) -> Arc<Budget> {
        let new = || Budget {
            spooled_bytes: AtomicU64::new(0),
            decryptions: Arc::new(Semaphore::new(MAX_CONCURRENT)),
            receipts: Semaphore::new(MAX_CONCURRENT),
            negative_receipts: Arc::new(Semaphore::new(4 * MAX_CONCURRENT)),
            rejections: LogLimiter::default(),
        };
        self.budgets
            .lock()
            .entry(partner.cloned())
            .or_insert_with(|| Arc::new(new()))
            .clone()
    }

    fn spool(&self, limit: u64) -> Spool {
        Spool {
            folder: self.spool_dir.clone(),
            limit,
        }
    }

    async fn unseal(
        &self,
        kind: Kind,
        name: &Name,
        secret: Option<&Secret>,
    ) -> Result<Option<Zeroizing<Vec<u8>>>, Error> {
        let Some(secret) = secret else { return Ok(None) };
        let plaintext = self.node.unseal(&Secret::context(kind, name), &secret.sealed).await;
        plaintext
            .map(Some)
            .map_err(|error| Error::Unavailable(format!("failed to decrypt the secret of {kind} `{name}`: {error}")))
    }

    /// Loads the certificate `name` with its key.
    async fn identity(&self, name: Option<&Name>) -> Result<Option<Identity>, Error> {
        let Some(name) = name else { return Ok(None) };
        let issued = self
            .node
            .view()
            .certificates
            .get(name)
            .and_then(|certificate| certificate.spec.issued.clone());
        let key = self
            .unseal(
                Kind::Certificate,
                name,
                issued.as_ref().map(|issued| &issued.key.private),
            )
            .await?;
        let parts = issued.and_then(|issued| issued.chain.into_iter().next()).zip(key);
        let (certificate, key) =
            parts.ok_or_else(|| Error::Unavailable(format!("certificate `{name}` does not exist")))?;
        Identity::new(certificate, &key).map(Some)
    }

    fn trust(&self, partner: &As2Partner) -> Trust {
        Trust {
            certificates: partner.verifying_certificates(),
            now: self.node.clock.now(),
            allows_weak: partner.allow_weak_algorithms,
        }
    }

    fn message(&self, key: &MessageKey) -> Option<Arc<As2Message>> {
        self.node.view().operational.as2_messages.get(key).cloned()
    }

    /// Waits until this node knows of every earlier change.
    async fn catch_up(&self) -> Result<(), Error> {
        self.node
            .linearize(COMMIT_TIMEOUT)
            .await
            .map(drop)
            .map_err(|error| Error::Unavailable(error.to_string()))
    }

    /// Replaces the version `expected` of a message, and returns the new one. After [`Error::Unavailable`] it may still be replaced.
    async fn commit(&self, key: &MessageKey, expected: Option<u64>, state: Option<As2State>) -> Result<u64, Error> {
        self.commit_all(vec![As2Op {
            key: key.clone(),
            expected,
            state,
        }])
        .await
    }

    async fn commit_all(&self, operations: Vec<As2Op>) -> Result<u64, Error> {
        let operations = operations
            .into_iter()
            .map(|operation| OperationalOp::As2(Box::new(operation)));
        self.node
            .commit_operations(operations.collect(), COMMIT_TIMEOUT)
            .await
            .map_err(|error| match error {
                CommitError::Rejected(Rejection::Invalid(Violation::As2MessageChanged)) => Error::Conflict,
                error => Error::Unavailable(format!("failed to record the state of the message: {error}")),
            })
    }

    /// Records `event`, and waits until it is durable, because it is evidence.
    async fn record_durably(&self, event: Event) -> Result<(), Error> {
        self.node.journal.record(event);
        let synced = self.node.journal.wait_until(Stage::Synced).await;
        synced.map_err(|_| Error::Unavailable("failed to write to the audit log".to_owned()))
    }
}
