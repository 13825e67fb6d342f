//! Lets empty nodes form one cluster, or join theirs, knowing only a shared secret and the addresses of their peers.
//!
//! Both ends of a connection prove with TLS that they have the key that is derived from the secret. `protocol` has the rules.

pub(crate) mod protocol;
#[cfg(test)]
mod simulation;

use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

pub use self::protocol::Decision;
use self::protocol::{Applicant, BallotV1, ReplyV1, RequestV1};
use crate::envelope::wire::Framed;
use crate::identity::{check_node_name, random, write_atomically};
use crate::transport::{
    BootstrapKey, IncomingMessages, IncomingUpload, OutgoingMessages, ResponseFuture, Service, StatusError,
    TlsCredentials, bootstrap_request, listen,
};
use crate::{NodeError, NodeId, PeerAddress};

/// Delay between two rounds of requests.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Timeout of a request that a peer answers at once, and of one that may remove a node.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
const ADMIT_TIMEOUT: Duration = Duration::from_secs(25);

/// Removes the given node, if there is one, and returns a join token. The error is sent to the empty node.
pub type Admit = dyn Fn(Option<NodeId>) -> BoxFuture<'static, Result<String, String>> + Send + Sync;

/// Lets a running node admit empty nodes that have the bootstrap secret.
#[derive(Clone)]
pub struct Admission {
    /// The key from the secret.
    pub key: BootstrapKey,
    /// Is called for one request at a time.
    pub admit: Arc<Admit>,
}

impl fmt::Debug for Admission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admission").finish_non_exhaustive()
    }
}

/// Describes an empty node for [`discover`].
pub struct DiscoverOptions {
    /// The key from the secret.
    pub key: BootstrapKey,
    /// The name of the node. A member with this name is replaced if it does not answer.
    pub name: String,
    /// The address at which other nodes reach this one.
    pub peer_address: PeerAddress,
    /// The address to listen on.
    pub peer_listen: SocketAddr,
    /// The addresses of all nodes of the cluster, including this one, in any order.
    pub peers: Vec<PeerAddress>,
    /// A file in the data directory, which can be deleted once the node has been created.
    pub vote_file: PathBuf,
}

/// Answers and asks the peers until this node can create or join a cluster, however long that takes. Calls `on_wait`
/// whenever the reason for waiting changes. The port is closed on return.
///
/// # Errors
/// Fails if the options are invalid, or the port or the file cannot be used.
pub async fn discover(options: &DiscoverOptions, on_wait: impl Fn(&str)) -> Result<Decision, NodeError> {
    check_node_name(&options.name)?;
    if !options.peers.contains(&options.peer_address) {
        let address = &options.peer_address;
        return Err(NodeError::new(format!(
            "the list of peers must contain this node's peer address, {address}"
        )));
    }

    let mut peers = options.peers.clone();
    peers.sort_by_cached_key(ToString::to_string);
    peers.dedup();

    let ballot = load_ballot(&options.vote_file)?;
    let disk = ballot.disk;
    let node = Arc::new(EmptyNode {
        applicant: Applicant {
            name: options.name.clone(),
            address: options.peer_address.clone(),
            peers,
        },
        ballot: ballot.into(),
        vote_file: options.vote_file.clone(),
    });

    let (_no_members, table) = watch::channel(Arc::default());
    let credentials = TlsCredentials::of_empty_node(&options.key);
    let listener = listen(options.peer_listen, &credentials, table, node.clone()).await?;

    let ask = |peer: PeerAddress, request: RequestV1| async move {
        let time_limit = match request {
            RequestV1::Admit { .. } => ADMIT_TIMEOUT,
            RequestV1::Query { .. } | RequestV1::Vote { .. } => QUERY_TIMEOUT,
        };
        let reply = bootstrap_request(&peer, &options.key, request.encode(), time_limit).await?;
        ReplyV1::decode(&reply).map_err(|error| format!("{peer}: {error}"))
    };

    let mut last_reason = String::new();
    loop {
        match node.applicant.decide(disk, ask).await {
            Ok(decision) => {
                // From here on, this node must not say that it is empty.
                listener.close().await;
                return Ok(decision);
            }
            Err(reason) if reason != last_reason => {
                on_wait(&reason);
                last_reason = reason;
            }
            Err(_) => {}
        }

        tokio::time::sleep(RETRY_DELAY).await;
    }
}

fn load_ballot(path: &Path) -> Result<BallotV1, NodeError> {
    let failed = |error: &dyn fmt::Display| NodeError::new(format!("failed to read {}: {error}", path.display()));
    match std::fs::read(path) {
        Ok(bytes) => BallotV1::decode(&bytes.into()).map_err(|error| failed(&error)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let ballot = BallotV1 {
                disk: random()?,
                founder: None,
            };
            write_atomically(path, &ballot.encode(), 0o600).map(|()| ballot)
        }
        Err(error) => Err(failed(&error)),
    }
}

/// Serves the peer port of a node without data. The process has nothing else to do, so a vote may block its thread.
struct EmptyNode {
    applicant: Applicant,
    ballot: parking_lot::Mutex<BallotV1>,
    vote_file: PathBuf,
}

impl EmptyNode {
    fn answer(&self, body: &Bytes) -> Result<Bytes, StatusError> {
        let request = RequestV1::decode(body).map_err(|error| StatusError::new(400, error.to_string()))?;
        let mut stored = self.ballot.lock();
        let mut ballot = stored.clone();
        let reply = self.applicant.answer(&mut ballot, &request);
        if ballot != *stored {
            let written = write_atomically(&self.vote_file, &ballot.encode(), 0o600);
            written.map_err(|error| StatusError::new(500, error.to_string()))?;
            *stored = ballot;
        }
        Ok(reply.encode())
    }
}

fn no_data<T>() -> Result<T, StatusError> {
    Err(StatusError::new(503, "this node has no data yet"))
}

impl Service for EmptyNode {
    fn call<'a>(&'a self, _from: NodeId, _path: &'a str, _body: Bytes) -> ResponseFuture<'a> {
        Box::pin(async { no_data() })
    }

    fn stream<'a>(&'a self, _from: NodeId, _path: &'a str, _head: Bytes, _body: IncomingUpload) -> ResponseFuture<'a> {
        Box::pin(async { no_data() })
    }

    fn duplex(&self, _from: NodeId, _path: &str, _messages: IncomingMessages) -> Result<OutgoingMessages, StatusError> {
        no_data()
    }

    fn join<'a>(&'a self, _from: SocketAddr, _body: Bytes) -> ResponseFuture<'a> {
        Box::pin(async { no_data() })
    }

    fn bootstrap<'a>(&'a self, _from: SocketAddr, body: Bytes) -> ResponseFuture<'a> {
        Box::pin(async move { self.answer(&body) })
    }
}
