//! AS2 (RFC 4130): signed and encrypted files over HTTP, with receipts.
//!
//! `pack`, `verify`, `receipt`, `cms` and `mime` convert between formats and know nothing of the cluster. Each layer of a message is
//! a `Blob`, so memory does not grow with its size. `receive`, `send` and `owed` keep the state of each message in Raft.

mod ber;
mod blob;
mod budget;
mod client;
mod cms;
mod digest;
mod error;
mod keys;
mod mime;
mod owed;
mod pack;
mod partner;
mod receipt;
mod receive;
mod send;
mod spelling;
#[cfg(test)]
mod tests;
mod verify;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use argosy_events::{Event, Stage};
use argosy_model::catalog::tables::as2_messages::{As2Message, As2Op, As2State, MessageKey};
use argosy_model::catalog::{As2Settings, Kind, ObjectId, OperationalOp, Rejection, Secret, Violation};
use argosy_model::ids::Name;
use argosy_model::ingress::PerIngress;
use argosy_net::gateway::Gateway;
use argosy_node::logins::Logins;
use argosy_node::{CommitError, NodeHandle};
use argosy_util::crypto::sha256;
use argosy_util::error::Message;
use zeroize::Zeroizing;

use self::blob::Spool;
use self::budget::Budgets;
use self::error::{Error, Refusal};
use self::keys::Identity;
pub use self::owed::ReceiptJob;
pub use self::partner::As2Partner;
use self::receive::attempts::Attempts;
pub use self::receive::{Answer, Incoming, Opened, Spooled, Verified};
pub use self::send::{Outgoing, Progress, SendError};

/// Time allowed for a commit, and for catching up with the leader.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns 128 bits in hexadecimal that identify the sequence of `fields`.
fn short_hash(fields: &[&[u8]]) -> String {
    let hashes = Vec::from_iter(fields.iter().map(|field| sha256(field)));
    hex::encode(&sha256(hashes.as_flattened())[..16])
}

/// Returns the gateway with a name.
pub type GatewaySource = Box<dyn Fn(&Name) -> Arc<dyn Gateway> + Send + Sync>;

/// The AS2 endpoint of a node.
pub struct As2 {
    node: NodeHandle,
    logins: Logins,
    spool_dir: Arc<Path>,
    gateway: GatewaySource,
    budgets: PerIngress<Budgets>,
    attempts: Arc<Attempts>,
}

impl As2 {
    /// Creates the endpoint. Messages in flight are encrypted files without a name in `spool_dir`.
    pub fn new(node: NodeHandle, logins: Logins, spool_dir: &Path, gateway: GatewaySource) -> Arc<Self> {
        Arc::new(Self {
            node,
            logins,
            spool_dir: spool_dir.into(),
            gateway,
            budgets: PerIngress::default(),
            attempts: Arc::default(),
        })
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
        plaintext.map(Some).map_err(|error| {
            Error::Unavailable(Message::caused(
                format_args!("failed to decrypt the secret of {kind} `{name}`"),
                &error,
            ))
        })
    }

    /// Loads the certificate `name` with its key, and then the other one of a rotation.
    async fn identities(&self, name: &Name) -> Result<Vec<Identity>, Error> {
        let missing = || Error::Unavailable(Message::new(format!("certificate `{name}` does not exist")));
        let object = self.node.view().certificates.get(name).cloned().ok_or_else(missing)?;
        let mut identities = Vec::new();
        for certificate in argosy_model::catalog::Rotatable::versions(&object.spec) {
            let issued = certificate.issued.as_ref().ok_or_else(missing)?;
            let key = self.unseal(Kind::Certificate, name, Some(&issued.key.private)).await?;
            let leaf = issued.chain.first().ok_or_else(missing)?;
            identities.push(Identity::new(leaf.clone(), &key.ok_or_else(missing)?)?);
        }
        Ok(identities)
    }

    /// Loads the certificates to which `partner` may encrypt.
    async fn decrypters(&self, partner: &As2Settings) -> Result<Vec<Identity>, Error> {
        let mut identities = Vec::new();
        for name in &partner.certificates {
            identities.extend(self.identities(name).await?);
        }
        Ok(identities)
    }

    /// Loads the certificate with which we sign for `partner`, if there is one.
    async fn signer(&self, partner: &As2Settings) -> Result<Option<Identity>, Error> {
        match partner.signer() {
            Some(name) => Ok(self.identities(name).await?.into_iter().next()),
            None => Ok(None),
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
            .map_err(|error| Error::Unavailable(Message::new(error.to_string())))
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
        match self.node.commit_operations(operations.collect(), COMMIT_TIMEOUT).await {
            Ok(version) => Ok(version),
            Err(CommitError::Rejected(Rejection::Invalid(Violation::As2MessageChanged))) => {
                self.catch_up().await?;
                Err(Error::Conflict)
            }
            Err(error) => Err(Error::Unavailable(Message::new(format!(
                "failed to record the state of the message: {error}"
            )))),
        }
    }

    /// Records `events`, and waits until they are durable, because they are evidence.
    async fn record_durably(&self, partner: ObjectId, events: Vec<Event>) -> Result<(), Error> {
        for event in events {
            self.node.journal.record_for(Some(partner), event);
        }
        let synced = self.node.journal.wait_until(Stage::Synced).await;
        synced.map_err(|_| Error::Unavailable("failed to write to the audit log".into()))
    }
}
