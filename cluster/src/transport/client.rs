//! The calling side: a connection per peer and lane, made when needed, mended with a growing pause.
//!
//! Retrying is left to the caller, who is told whether anything left this node.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use http_body_util::{BodyExt, Limited};
use hyper::client::conn::http2;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex as StdMutex;
use rustix::net::sockopt::set_socket_send_buffer_size;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::messages::{Messages, asking};
use super::reachability::Reach;
use super::stream::{Outgoing, upload, whole};
use super::{CallError, Credentials, Lane, NOT_A_MEMBER, Peer, PeerTable, Peers, limits, tls};
use crate::identity::{ClusterId, server_name};
use crate::{NodeError, NodeId};

/// A failure to connect to another node.
#[derive(Debug, thiserror::Error)]
enum ConnectError {
    #[error("node {0} could not be connected to in time")]
    Timeout(NodeId),
    #[error("node {0} is not a member")]
    NotMember(NodeId),
    #[error("the connection attempt to node {0} was given up")]
    Cancelled(NodeId),
    #[error("it does not answer")]
    NoResponse,
    #[error("it shows another certificate than the one it was admitted with")]
    CertificateMismatch,
    #[error("TLS: {0}")]
    Tls(#[source] std::io::Error),
    #[error("HTTP/2: {0}")]
    Http(#[source] hyper::Error),
    #[error("node {node} at {address}: {source}")]
    Attempt {
        node: NodeId,
        address: SocketAddr,
        source: Arc<ConnectError>,
    },
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    ServerName(#[from] rustls_pki_types::InvalidDnsNameError),
    #[error(transparent)]
    Certificate(#[from] crate::identity::NodeCertificateError),
}

type Sender = http2::SendRequest<Outgoing>;

/// Calls members of the table.
pub(crate) struct Client {
    shared: Arc<Shared>,
    slots: StdMutex<BTreeMap<(NodeId, Lane), Arc<Slot>>>,
}

struct Shared {
    cluster: ClusterId,
    tls: Arc<ClientConfig>,
    peers: Peers,
    /// Connections live on the runtime that made the client, whoever calls.
    runtime: Handle,
}

/// One peer, one lane.
#[derive(Default)]
struct Slot {
    state: Arc<Mutex<SlotState>>,
    reach: Arc<Reach>,
}

/// A connection, or when and why there is none.
#[derive(Default)]
struct SlotState {
    open: Option<(Peer, Sender)>,
    failed: Option<Failure>,
}

struct Failure {
    why: Arc<ConnectError>,
    again_at: Instant,
    pause: Duration,
}

impl Client {
    /// A client without connections; must be called inside the runtime that shall carry them.
    pub(crate) fn new(credentials: &Credentials, peers: Peers) -> Result<Self, NodeError> {
        let shared = Arc::new(Shared {
            cluster: credentials.cluster,
            tls: credentials.client()?,
            peers,
            runtime: Handle::current(),
        });
        Ok(Self {
            shared,
            slots: StdMutex::default(),
        })
    }

    /// Sends `body` to `path` of `peer` and waits for the answer, all within `deadline`.
    pub(crate) async fn call(
        &self,
        peer: NodeId,
        lane: Lane,
        path: &str,
        body: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        if body.len() > limits::BODY_BYTES_MAX {
            return Err(CallError::NotSent(format!(
                "a body of {} bytes is too large to send",
                body.len()
            )));
        }
        let deadline = Instant::now() + deadline;
        let answer = self.send(peer, lane, path, whole(body.clone()), deadline).await;
        match answer {
            // It may have been judged when the connection was made, before the peer heard that this node is a member.
            // Nothing was done with it.
            Err(CallError::Refused {
                status: NOT_A_MEMBER, ..
            }) => self.send(peer, lane, path, whole(body), deadline).await,
            answer => answer,
        }
    }

    /// Streams `head` and then all of `pieces` to a `/stream/` path of `peer`.
    pub(crate) async fn upload(
        &self,
        peer: NodeId,
        lane: Lane,
        path: &str,
        head: &[u8],
        pieces: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        if head.len() > limits::STREAM_HEAD_BYTES_MAX {
            return Err(CallError::NotSent(format!(
                "a stream's head of {} bytes is too large to send",
                head.len()
            )));
        }
        self.send(peer, lane, path, upload(head, pieces), Instant::now() + deadline)
            .await
    }

    /// As [`call`](Self::call) without the check of the body's size, for the test of the other side's.
    #[cfg(test)]
    pub(super) async fn call_unchecked(
        &self,
        peer: NodeId,
        path: &str,
        body: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        self.send(peer, Lane::Peer, path, whole(body), Instant::now() + deadline)
            .await
    }

    /// Lets all who call `peer` on this lane wait, as while a connection is being made, until the result is dropped.
    #[cfg(test)]
    pub(crate) async fn hold(&self, peer: NodeId, lane: Lane) -> Box<dyn Send> {
        let state = self.slot(peer, lane).state.clone();
        Box::new(state.lock_owned().await)
    }

    async fn send(
        &self,
        peer: NodeId,
        lane: Lane,
        path: &str,
        body: Outgoing,
        deadline: Instant,
    ) -> Result<Bytes, CallError> {
        let sender = self
            .connected(peer, lane, deadline)
            .await
            .map_err(|error| CallError::NotSent(error.to_string()))?;
        let answer = exchange(sender, path, body, deadline).await;
        self.judged(peer, lane, answer)
    }

    /// Begins a conversation on a `/converse/` path of `peer`: carries `messages` there as they come, and gives those
    /// that come back. The connection must be there within `connect_max`, the beginning of the answer within
    /// `answer_max`.
    pub(crate) async fn converse(
        &self,
        (peer, lane): (NodeId, Lane),
        path: &str,
        messages: impl Stream<Item = Bytes> + Send + 'static,
        connect_max: Duration,
        answer_max: Duration,
    ) -> Result<Messages, CallError> {
        let connected = self.connected(peer, lane, Instant::now() + connect_max).await;
        let sender = connected.map_err(|error| CallError::NotSent(error.to_string()))?;
        let deadline = Instant::now() + answer_max;
        let answer = timeout_at(deadline, begin(sender, path, asking(messages), deadline))
            .await
            .unwrap_or_else(|_| Err(CallError::Broken("it did not answer in time".into())));
        let answer = match answer {
            Ok(response) if response.status().is_success() => Ok(Messages::new(response.into_body())),
            Ok(response) => read_answer(response)
                .await
                .and_then(|_| Err(CallError::Broken("it answered without a conversation".into()))),
            Err(error) => Err(error),
        };
        self.judged(peer, lane, answer)
    }

    /// Lets a connection go that the peer judged when it was made, and does not change its mind about.
    fn judged<T>(&self, peer: NodeId, lane: Lane, answer: Result<T, CallError>) -> Result<T, CallError> {
        if matches!(
            answer,
            Err(CallError::Refused {
                status: NOT_A_MEMBER,
                ..
            })
        ) && let Ok(mut slot) = self.slot(peer, lane).state.try_lock()
        {
            slot.open = None;
        }
        answer
    }

    /// Whether it is known that `peer` cannot be reached on this lane now: its connection ended, or none could be
    /// made. False also where nothing is known.
    pub(crate) fn is_down(&self, peer: NodeId, lane: Lane) -> bool {
        self.slot(peer, lane).reach.is_down()
    }

    /// An open connection to `peer`, made now if need be.
    async fn connected(&self, node: NodeId, lane: Lane, deadline: Instant) -> Result<Sender, ConnectError> {
        let late = |_| ConnectError::Timeout(node);
        let slot = self.slot(node, lane);
        let mut guard = timeout_at(deadline, slot.state.clone().lock_owned())
            .await
            .map_err(late)?;
        let peer = self.shared.peers.borrow().get(&node).cloned();
        let peer = peer.ok_or(ConnectError::NotMember(node))?;
        if let Some((known, sender)) = &guard.open {
            if *known == peer && !sender.is_closed() {
                return Ok(sender.clone());
            }
            guard.open = None;
        }
        if let Some(failure) = guard
            .failed
            .as_ref()
            .filter(|failure| Instant::now() < failure.again_at)
        {
            return Err(ConnectError::Attempt {
                node,
                address: peer.address,
                source: failure.why.clone(),
            });
        }
        // The attempt outlives an impatient caller, so that short deadlines still get a connection in the end.
        let connecting = connect_slot(self.shared.clone(), (node, lane), peer, guard, slot.reach.clone());
        let attempt = self.shared.runtime.spawn(connecting);
        match timeout_at(deadline, attempt).await.map_err(late)? {
            Ok(connected) => connected,
            Err(_) => Err(ConnectError::Cancelled(node)),
        }
    }

    fn slot(&self, node: NodeId, lane: Lane) -> Arc<Slot> {
        let mut slots = self.slots.lock();
        let peers = self.shared.peers.borrow();
        slots.retain(|(known, _), _| *known == node || peers.contains_key(known));
        slots.entry((node, lane)).or_default().clone()
    }
}

async fn connect_slot(
    shared: Arc<Shared>,
    (node, lane): (NodeId, Lane),
    peer: Peer,
    mut slot: OwnedMutexGuard<SlotState>,
    reach: Arc<Reach>,
) -> Result<Sender, ConnectError> {
    let attempt = timeout(limits::CONNECT_MAX, connect_peer(&shared, (node, lane), &peer, &reach)).await;
    match attempt.unwrap_or(Err(ConnectError::NoResponse)) {
        Ok(sender) => {
            slot.failed = None;
            slot.open = Some((peer, sender.clone()));
            Ok(sender)
        }
        Err(why) => {
            reach.failed();
            let why = Arc::new(why);
            let pause = slot
                .failed
                .as_ref()
                .map_or(limits::BACKOFF_MIN, |last| last.pause * 2)
                .min(limits::BACKOFF_MAX);
            slot.failed = Some(Failure {
                why: why.clone(),
                again_at: Instant::now() + pause,
                pause,
            });
            Err(ConnectError::Attempt {
                node,
                address: peer.address,
                source: why,
            })
        }
    }
}

async fn connect_peer(
    shared: &Arc<Shared>,
    (node, lane): (NodeId, Lane),
    peer: &Peer,
    reach: &Arc<Reach>,
) -> Result<Sender, ConnectError> {
    let tls = connect_tls(peer.address, shared.tls.clone(), server_name(shared.cluster, node)?).await?;
    let chain = tls.get_ref().1.peer_certificates().unwrap_or_default();
    if tls::peer_of(shared.cluster, chain)? != (node, peer.fingerprint) {
        return Err(ConnectError::CertificateMismatch);
    }
    let keep_alive_max = match lane {
        Lane::Snapshot => limits::BUSY_KEEP_ALIVE_MAX,
        Lane::Consensus | Lane::Peer => {
            set_socket_send_buffer_size(tls.get_ref().0, limits::SEND_BUFFER_BYTES).map_err(std::io::Error::from)?;
            limits::KEEP_ALIVE_MAX
        }
    };
    let (sender, connection) = handshake(tls, keep_alive_max).await?;
    let (mut peers, peer, reach) = (shared.peers.clone(), peer.clone(), reach.clone());
    let number = reach.begun();
    shared.runtime.spawn(async move {
        let gone = |table: &Arc<PeerTable>| table.get(&node) != Some(&peer);
        tokio::select! {
            ended = connection => if let Err(error) = ended {
                tracing::debug!(%node, %error, "a connection to a node ended");
            },
            _ = peers.wait_for(gone) => {}
        }
        reach.ended(number);
    });
    Ok(sender)
}

async fn connect_tls(
    address: SocketAddr,
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
) -> Result<TlsStream<TcpStream>, ConnectError> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    TlsConnector::from(config)
        .connect(name, stream)
        .await
        .map_err(ConnectError::Tls)
}

async fn handshake(
    tls: TlsStream<TcpStream>,
    keep_alive_max: Duration,
) -> Result<
    (
        Sender,
        http2::Connection<TokioIo<TlsStream<TcpStream>>, Outgoing, TokioExecutor>,
    ),
    ConnectError,
> {
    http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .keep_alive_interval(limits::KEEP_ALIVE_EVERY)
        .keep_alive_timeout(keep_alive_max)
        .keep_alive_while_idle(true)
        .max_header_list_size(limits::HEADER_BYTES_MAX)
        .initial_stream_window_size(limits::STREAM_WINDOW_BYTES)
        .initial_connection_window_size(limits::CONNECTION_WINDOW_BYTES)
        .handshake(TokioIo::new(tls))
        .await
        .map_err(ConnectError::Http)
}

async fn exchange(sender: Sender, path: &str, body: Outgoing, deadline: Instant) -> Result<Bytes, CallError> {
    let answer = async { read_answer(begin(sender, path, body, deadline).await?).await };
    timeout_at(deadline, answer)
        .await
        .unwrap_or_else(|_| Err(CallError::Broken("it did not answer in time".into())))
}

/// Sends a request and waits for the head of its answer, which has no bound of its own.
async fn begin(
    mut sender: Sender,
    path: &str,
    body: Outgoing,
    ready_by: Instant,
) -> Result<Response<hyper::body::Incoming>, CallError> {
    let request = Request::post(format!("https://peer{path}"))
        .body(body)
        .map_err(|e| CallError::NotSent(format!("cannot ask for {path}: {e}")))?;
    match timeout_at(ready_by, sender.ready()).await {
        Err(_) => return Err(CallError::NotSent("the connection was busy until the deadline".into())),
        Ok(Err(error)) => return Err(CallError::NotSent(format!("the connection was closed: {error}"))),
        Ok(Ok(())) => {}
    }
    sender.try_send_request(request).await.map_err(|mut error| {
        let unsent = error.take_message().is_some();
        let why = chain(&error.into_error());
        if unsent {
            CallError::NotSent(why)
        } else {
            CallError::Broken(why)
        }
    })
}

async fn read_answer(response: Response<hyper::body::Incoming>) -> Result<Bytes, CallError> {
    let status = response.status();
    let bytes_max = if status.is_success() {
        limits::BODY_BYTES_MAX
    } else {
        limits::REFUSAL_BYTES_MAX
    };
    let body = Limited::new(response.into_body(), bytes_max)
        .collect()
        .await
        .map_err(|e| CallError::Broken(format!("the answer broke: {e}")))?
        .to_bytes();
    if status.is_success() {
        return Ok(body);
    }
    Err(CallError::Refused {
        status: status.as_u16(),
        text: String::from_utf8_lossy(&body).into_owned(),
    })
}

/// An error with its sources, which alone say what really happened.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(inner) = source {
        text = format!("{text}: {inner}");
        source = inner.source();
    }
    text
}

/// Asks `address` to let this machine join, trusting only the authority with this fingerprint.
pub(crate) async fn join_request(
    address: SocketAddr,
    cluster: ClusterId,
    authority: [u8; 32],
    body: Bytes,
    deadline: Duration,
) -> Result<Bytes, CallError> {
    post_pinned(address, cluster, authority, "/join", body, Instant::now() + deadline).await
}

async fn post_pinned(
    address: SocketAddr,
    cluster: ClusterId,
    authority: [u8; 32],
    path: &str,
    body: Bytes,
    deadline: Instant,
) -> Result<Bytes, CallError> {
    let config = tls::pinned_client(cluster, authority).map_err(|e| CallError::NotSent(e.to_string()))?;
    let attempt = async {
        let name = ServerName::IpAddress(address.ip().into());
        handshake(connect_tls(address, config, name).await?, limits::KEEP_ALIVE_MAX).await
    };
    let (sender, connection) = timeout(limits::CONNECT_MAX, attempt)
        .await
        .unwrap_or(Err(ConnectError::NoResponse))
        .map_err(|why| CallError::NotSent(format!("{address}: {why}")))?;
    let carrier = tokio::spawn(connection);
    let answer = exchange(sender, path, whole(body), deadline).await;
    carrier.abort();
    answer
}

/// Any path without a certificate, for the tests of what a stranger gets.
#[cfg(test)]
pub(super) async fn post_without_certificate(
    address: SocketAddr,
    cluster: ClusterId,
    authority: [u8; 32],
    path: &str,
) -> Result<Bytes, CallError> {
    let deadline = Instant::now() + Duration::from_secs(60);
    post_pinned(address, cluster, authority, path, Bytes::new(), deadline).await
}
