//! Client side of the transport. Opens one connection per peer and lane on demand, and reconnects with exponential
//! backoff.
//!
//! Callers are responsible for retries. [`CallError`] indicates whether the request may have reached the peer.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use argosy_util::connection::describe;
use bytes::Bytes;
use futures_util::Stream;
use futures_util::stream::{FuturesUnordered, StreamExt};
use http_body_util::{BodyExt, Limited};
use hyper::client::conn::http2;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex as StdMutex;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::messages::{IncomingMessages, request_body};
use super::reachability::Reachability;
use super::stream::{RequestBody, full_body, upload_body};
use super::{
    BootstrapKey, CallError, Lane, NOT_A_MEMBER, Peer, PeerTable, PeerTableReceiver, REMOVED, SUPERSEDED,
    TlsCredentials, limits, tls,
};
use crate::identity::{ClusterId, server_name};
use crate::{NodeError, NodeId, PeerAddress};

/// A failure to connect to another node.
#[derive(Debug, thiserror::Error)]
enum ConnectError {
    #[error("timed out connecting to node {0}")]
    Timeout(NodeId),
    #[error("node {0} is not a member")]
    NotMember(NodeId),
    #[error("the connection attempt to node {0} was cancelled")]
    Cancelled(NodeId),
    #[error("cannot resolve the name: {0}")]
    Resolve(#[source] std::io::Error),
    #[error("connection timed out")]
    NoResponse,
    #[error("the peer's key differs from the one in the membership")]
    CertificateMismatch,
    #[error("it is just starting, or has a different bootstrap secret or none")]
    OtherSecret,
    #[error("TLS: {}", describe(.0))]
    Tls(#[source] std::io::Error),
    #[error("HTTP/2: {}", describe(.0))]
    Http(#[source] hyper::Error),
    #[error("node {node} at {address}: {source}")]
    Attempt {
        node: NodeId,
        address: PeerAddress,
        source: Arc<ConnectError>,
    },
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    ServerName(#[from] rustls_pki_types::InvalidDnsNameError),
    #[error(transparent)]
    Certificate(#[from] crate::identity::NodeCertificateError),
}

type Sender = http2::SendRequest<RequestBody>;

/// Client for requests to the members in the [`PeerTable`].
pub(crate) struct Client {
    shared: Arc<Shared>,
    slots: StdMutex<BTreeMap<(NodeId, Lane), Arc<Slot>>>,
}

struct Shared {
    cluster: ClusterId,
    tls: Arc<ClientConfig>,
    peers: PeerTableReceiver,
    /// Runtime on which the client was created. Connections run there regardless of the caller's runtime.
    runtime: Handle,
}

/// Connection state for one peer and lane.
#[derive(Default)]
struct Slot {
    state: Arc<Mutex<SlotState>>,
    reachability: Arc<Reachability>,
}

/// The open connection, or the last failure to establish one.
#[derive(Default)]
struct SlotState {
    connection: Option<(Peer, Sender)>,
    last_failure: Option<Failure>,
}

struct Failure {
    error: Arc<ConnectError>,
    retry_at: Instant,
    backoff: Duration,
}

impl Client {
    /// Creates a client without connections. Must be called on the runtime that should drive them.
    pub(crate) fn new(credentials: &TlsCredentials, peers: PeerTableReceiver) -> Result<Self, NodeError> {
        let shared = Arc::new(Shared {
            cluster: credentials.cluster,
            tls: credentials.client_config()?,
            peers,
            runtime: Handle::current(),
        });
        Ok(Self {
            shared,
            slots: StdMutex::default(),
        })
    }

    /// Sends `body` to `path` on `peer` and waits for the response. `time_limit` limits the entire call.
    pub(crate) async fn call(
        &self,
        peer: NodeId,
        lane: Lane,
        path: &str,
        body: Bytes,
        time_limit: Duration,
    ) -> Result<Bytes, CallError> {
        if body.len() > limits::MAX_BODY_BYTES {
            return Err(CallError::NotSent(format!(
                "request body of {} bytes exceeds the size limit",
                body.len()
            )));
        }

        let deadline = Instant::now() + time_limit;
        let result = self.send(peer, lane, path, full_body(body.clone()), deadline).await;
        match result {
            // The peer checks membership when a connection is established, which may have been before it learned that
            // this node joined. The request had no effect, so retry it on a new connection.
            Err(CallError::Rejected {
                status: NOT_A_MEMBER | REMOVED | SUPERSEDED,
                ..
            }) => self.send(peer, lane, path, full_body(body), deadline).await,
            result => result,
        }
    }

    /// Streams `head` followed by `chunks` to a `/stream/` path on `peer`.
    pub(crate) async fn upload(
        &self,
        peer: NodeId,
        lane: Lane,
        path: &str,
        head: &[u8],
        chunks: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
        time_limit: Duration,
    ) -> Result<Bytes, CallError> {
        if head.len() > limits::MAX_STREAM_HEAD_BYTES {
            return Err(CallError::NotSent(format!(
                "stream head of {} bytes exceeds the size limit",
                head.len()
            )));
        }
        self.send(peer, lane, path, upload_body(head, chunks), Instant::now() + time_limit)
            .await
    }

    /// Like [`call`](Self::call), but skips the body size check so that tests can exercise the server's limit.
    #[cfg(test)]
    pub(super) async fn call_unchecked(
        &self,
        peer: NodeId,
        path: &str,
        body: Bytes,
        time_limit: Duration,
    ) -> Result<Bytes, CallError> {
        self.send(peer, Lane::Peer, path, full_body(body), Instant::now() + time_limit)
            .await
    }

    /// Blocks all calls to `peer` on `lane`, as a pending connection attempt would, until the returned guard is
    /// dropped.
    #[cfg(test)]
    pub(crate) async fn block_calls(&self, peer: NodeId, lane: Lane) -> Box<dyn Send> {
        let state = self.slot(peer, lane).state.clone();
        Box::new(state.lock_owned().await)
    }

    async fn send(
        &self,
        peer: NodeId,
        lane: Lane,
        path: &str,
        body: RequestBody,
        deadline: Instant,
    ) -> Result<Bytes, CallError> {
        let sender = self
            .get_or_connect(peer, lane, deadline)
            .await
            .map_err(|error| CallError::NotSent(error.to_string()))?;
        let result = exchange(sender, path, body, deadline).await;
        self.disconnect_if_not_member(peer, lane, result)
    }

    /// Opens a bidirectional message stream on a `/duplex/` path of `peer`. Sends `messages` as they become available
    /// and returns the peer's messages.
    ///
    /// `connect_timeout` limits the time to connect, and `response_timeout` the time until the response headers arrive.
    pub(crate) async fn open_duplex(
        &self,
        (peer, lane): (NodeId, Lane),
        path: &str,
        messages: impl Stream<Item = Bytes> + Send + 'static,
        connect_timeout: Duration,
        response_timeout: Duration,
    ) -> Result<IncomingMessages, CallError> {
        let connected = self.get_or_connect(peer, lane, Instant::now() + connect_timeout).await;
        let sender = connected.map_err(|error| CallError::NotSent(error.to_string()))?;
        let deadline = Instant::now() + response_timeout;
        let result = timeout_at(deadline, send_request(sender, path, request_body(messages), deadline))
            .await
            .unwrap_or_else(|_| Err(CallError::Broken("request timed out".into())));
        let result = match result {
            Ok(response) if response.status().is_success() => Ok(IncomingMessages::new(response.into_body())),
            Ok(response) => read_response(response)
                .await
                .and_then(|_| Err(CallError::Broken("the peer did not open a message stream".into()))),
            Err(error) => Err(error),
        };
        self.disconnect_if_not_member(peer, lane, result)
    }

    /// Discards the connection if `result` is a [`NOT_A_MEMBER`] rejection, because the peer never re-evaluates a
    /// rejected connection.
    fn disconnect_if_not_member<T>(
        &self,
        peer: NodeId,
        lane: Lane,
        result: Result<T, CallError>,
    ) -> Result<T, CallError> {
        if matches!(
            result,
            Err(CallError::Rejected {
                status: NOT_A_MEMBER | REMOVED | SUPERSEDED,
                ..
            })
        ) && let Ok(mut slot) = self.slot(peer, lane).state.try_lock()
        {
            slot.connection = None;
        }
        result
    }

    /// Returns whether `peer` is known to be unreachable on `lane`, because its connection closed or the last attempt
    /// failed. Returns `false` before the first attempt.
    pub(crate) fn is_down(&self, peer: NodeId, lane: Lane) -> bool {
        self.slot(peer, lane).reachability.is_down()
    }

    /// Returns an open connection to `node`, connecting first if necessary.
    async fn get_or_connect(&self, node: NodeId, lane: Lane, deadline: Instant) -> Result<Sender, ConnectError> {
        let timed_out = |_| ConnectError::Timeout(node);
        let slot = self.slot(node, lane);
        let mut guard = timeout_at(deadline, slot.state.clone().lock_owned())
            .await
            .map_err(timed_out)?;
        let peer = self.shared.peers.borrow().get(&node).cloned();
        let peer = peer.ok_or(ConnectError::NotMember(node))?;

        if let Some((connected_peer, sender)) = &guard.connection {
            if *connected_peer == peer && !sender.is_closed() {
                return Ok(sender.clone());
            }
            guard.connection = None;
        }

        if let Some(failure) = guard
            .last_failure
            .as_ref()
            .filter(|failure| Instant::now() < failure.retry_at)
        {
            return Err(ConnectError::Attempt {
                node,
                address: peer.address,
                source: failure.error.clone(),
            });
        }

        // Spawn the attempt so that it outlives the caller's deadline. Otherwise callers with short deadlines might
        // never get a connection.
        let connecting = connect_slot(
            self.shared.clone(),
            (node, lane),
            peer,
            guard,
            slot.reachability.clone(),
        );
        let attempt = self.shared.runtime.spawn(connecting);
        match timeout_at(deadline, attempt).await.map_err(timed_out)? {
            Ok(connected) => connected,
            Err(_) => Err(ConnectError::Cancelled(node)),
        }
    }

    fn slot(&self, node: NodeId, lane: Lane) -> Arc<Slot> {
        let mut slots = self.slots.lock();
        let peers = self.shared.peers.borrow();
        slots.retain(|(id, _), _| *id == node || peers.contains_key(id));
        slots.entry((node, lane)).or_default().clone()
    }
}

async fn connect_slot(
    shared: Arc<Shared>,
    (node, lane): (NodeId, Lane),
    peer: Peer,
    mut slot: OwnedMutexGuard<SlotState>,
    reachability: Arc<Reachability>,
) -> Result<Sender, ConnectError> {
    let attempt = connect_any(&peer.address, |address| {
        connect_peer(&shared, (node, lane), &peer, address, &reachability)
    })
    .await;

    match attempt {
        Ok(sender) => {
            slot.last_failure = None;
            slot.connection = Some((peer, sender.clone()));
            Ok(sender)
        }
        Err(error) => {
            reachability.record_failure();
            let error = Arc::new(error);

            let backoff = slot
                .last_failure
                .as_ref()
                .map_or(limits::MIN_BACKOFF, |last| last.backoff * 2)
                .min(limits::MAX_BACKOFF);
            slot.last_failure = Some(Failure {
                error: error.clone(),
                retry_at: Instant::now() + backoff,
                backoff,
            });

            Err(ConnectError::Attempt {
                node,
                address: peer.address,
                source: error,
            })
        }
    }
}

/// Resolves `address`, runs `connect` for all of its IP addresses concurrently, and returns the first success. A name may
/// have addresses that drop packets or that belong to another node by now.
async fn connect_any<T, F: Future<Output = Result<T, ConnectError>>>(
    address: &PeerAddress,
    connect: impl Fn(SocketAddr) -> F,
) -> Result<T, ConnectError> {
    let resolved = timeout(limits::RESOLVE_TIMEOUT, address.resolve()).await;
    let resolved = resolved
        .unwrap_or_else(|elapsed| Err(elapsed.into()))
        .map_err(ConnectError::Resolve)?;
    let mut attempts = FuturesUnordered::new();
    for address in resolved.into_iter().take(limits::MAX_RESOLVED_ADDRESSES) {
        attempts.push(timeout(limits::CONNECT_TIMEOUT, connect(address)));
    }
    let mut last_error = ConnectError::NoResponse;
    while let Some(attempt) = attempts.next().await {
        match attempt {
            Ok(Ok(connected)) => return Ok(connected),
            Ok(Err(error)) => last_error = error,
            Err(_) => {}
        }
    }
    Err(last_error)
}

async fn connect_peer(
    shared: &Arc<Shared>,
    (node, lane): (NodeId, Lane),
    peer: &Peer,
    address: SocketAddr,
    reachability: &Arc<Reachability>,
) -> Result<Sender, ConnectError> {
    let started = Instant::now();
    let tls = connect_tls(address, shared.tls.clone(), server_name(shared.cluster, node)?).await?;

    let chain = tls.get_ref().1.peer_certificates().unwrap_or_default();
    let (named, fingerprint) = tls::peer_identity(shared.cluster, chain)?;
    if named != node || !peer.has_key(fingerprint) {
        return Err(ConnectError::CertificateMismatch);
    }

    let keep_alive_timeout = match lane {
        Lane::Snapshot => limits::BUSY_KEEP_ALIVE_TIMEOUT,
        Lane::Consensus | Lane::Peer => {
            argosy_util::os::limit_unsent(tls.get_ref().0, limits::MAX_UNSENT_BYTES)?;
            // The handshakes took two round trips, which is also about what a lost packet costs.
            limits::KEEP_ALIVE_TIMEOUT + started.elapsed()
        }
    };
    let (sender, connection) = handshake(tls, keep_alive_timeout).await?;

    let mut peers = shared.peers.clone();
    let peer = peer.clone();
    let reachability = reachability.clone();
    let generation = reachability.record_connected();

    shared.runtime.spawn(async move {
        let peer_changed = |table: &Arc<PeerTable>| {
            let current = table.get(&node);
            !current.is_some_and(|current| current.address == peer.address && current.has_key(fingerprint))
        };
        tokio::select! {
            result = connection => if let Err(error) = result {
                tracing::debug!(%node, %error, "connection to peer failed");
            },
            _ = peers.wait_for(peer_changed) => {}
        }
        reachability.record_closed(generation);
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
    keep_alive_timeout: Duration,
) -> Result<
    (
        Sender,
        http2::Connection<TokioIo<TlsStream<TcpStream>>, RequestBody, TokioExecutor>,
    ),
    ConnectError,
> {
    http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .keep_alive_interval(limits::KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(keep_alive_timeout)
        .keep_alive_while_idle(true)
        .max_header_list_size(limits::MAX_HEADER_BYTES)
        .initial_stream_window_size(limits::STREAM_WINDOW_BYTES)
        .initial_connection_window_size(limits::CONNECTION_WINDOW_BYTES)
        .handshake(TokioIo::new(tls))
        .await
        .map_err(ConnectError::Http)
}

async fn exchange(sender: Sender, path: &str, body: RequestBody, deadline: Instant) -> Result<Bytes, CallError> {
    let response = async { read_response(send_request(sender, path, body, deadline).await?).await };
    timeout_at(deadline, response)
        .await
        .unwrap_or_else(|_| Err(CallError::Broken("request timed out".into())))
}

/// Sends a request and waits for the response headers. `ready_by` limits only the wait for the connection to become
/// ready.
async fn send_request(
    mut sender: Sender,
    path: &str,
    body: RequestBody,
    ready_by: Instant,
) -> Result<Response<hyper::body::Incoming>, CallError> {
    let request = Request::post(format!("https://peer{path}"))
        .body(body)
        .map_err(|e| CallError::NotSent(format!("failed to build a request for {path}: {e}")))?;
    match timeout_at(ready_by, sender.ready()).await {
        Err(_) => {
            return Err(CallError::NotSent(
                "timed out waiting for the connection to become ready".into(),
            ));
        }
        Ok(Err(error)) => return Err(CallError::NotSent(format!("the connection was closed: {error}"))),
        Ok(Ok(())) => {}
    }

    sender.try_send_request(request).await.map_err(|mut error| {
        let unsent = error.take_message().is_some();
        let reason = describe(&error.into_error());
        if unsent {
            CallError::NotSent(reason)
        } else {
            CallError::Broken(reason)
        }
    })
}

async fn read_response(response: Response<hyper::body::Incoming>) -> Result<Bytes, CallError> {
    let status = response.status();
    let max_bytes = if status.is_success() {
        limits::MAX_BODY_BYTES
    } else {
        limits::MAX_ERROR_BODY_BYTES
    };
    let body = Limited::new(response.into_body(), max_bytes)
        .collect()
        .await
        .map_err(|e| CallError::Broken(format!("failed to read the response body: {e}")))?
        .to_bytes();
    if status.is_success() {
        return Ok(body);
    }
    Err(CallError::Rejected {
        status: status.as_u16(),
        message: postcard::from_bytes(&body).unwrap_or_else(|_| "the peer's reason cannot be decoded".into()),
    })
}

/// Sends a join request to `address`, trusting only the CA with the given fingerprint.
pub(crate) async fn join_request(
    address: &PeerAddress,
    cluster: ClusterId,
    ca_fingerprint: [u8; 32],
    body: Bytes,
    time_limit: Duration,
) -> Result<Bytes, CallError> {
    post_pinned(
        address,
        cluster,
        ca_fingerprint,
        "/join",
        body,
        Instant::now() + time_limit,
    )
    .await
}

/// Sends a request to the node at `address`, once that has proved that it has `key`. The error names the address.
pub(crate) async fn bootstrap_request(
    address: &PeerAddress,
    key: &BootstrapKey,
    body: Bytes,
    time_limit: Duration,
) -> Result<Bytes, String> {
    let failed = |error: &dyn std::fmt::Display| format!("{address}: {error}");

    let config = TlsCredentials::of_empty_node(key)
        .client_config()
        .map_err(|e| failed(&e))?;
    let name = ServerName::try_from(tls::BOOTSTRAP_NAME).map_err(|e| failed(&e))?;

    let attempt = |address: SocketAddr| {
        let tls = connect_tls(address, config.clone(), name.clone());
        async move {
            let tls = tls.await?;
            if !key.is_in(tls.get_ref().1.peer_certificates().unwrap_or_default()) {
                return Err(ConnectError::OtherSecret);
            }
            handshake(tls, limits::BUSY_KEEP_ALIVE_TIMEOUT).await
        }
    };

    let (sender, connection) = connect_any(address, attempt).await.map_err(|e| failed(&e))?;
    let connection_task = tokio::spawn(connection);
    let response = exchange(sender, "/bootstrap", full_body(body), Instant::now() + time_limit).await;
    connection_task.abort();
    response.map_err(|e| failed(&e))
}

async fn post_pinned(
    address: &PeerAddress,
    cluster: ClusterId,
    ca_fingerprint: [u8; 32],
    path: &str,
    body: Bytes,
    deadline: Instant,
) -> Result<Bytes, CallError> {
    let config = tls::pinned_client_config(cluster, ca_fingerprint).map_err(|e| CallError::NotSent(e.to_string()))?;
    let attempt = |address: SocketAddr| {
        let tls = connect_tls(address, config.clone(), ServerName::IpAddress(address.ip().into()));
        async move { handshake(tls.await?, limits::KEEP_ALIVE_TIMEOUT).await }
    };
    let (sender, connection) = connect_any(address, attempt)
        .await
        .map_err(|error| CallError::NotSent(format!("{address}: {error}")))?;
    let connection_task = tokio::spawn(connection);
    let response = exchange(sender, path, full_body(body), deadline).await;
    connection_task.abort();
    response
}

/// Posts to an arbitrary path without a client certificate, to test unauthenticated access.
#[cfg(test)]
pub(super) async fn post_without_certificate(
    address: &PeerAddress,
    cluster: ClusterId,
    ca_fingerprint: [u8; 32],
    path: &str,
) -> Result<Bytes, CallError> {
    let deadline = Instant::now() + Duration::from_secs(60);
    post_pinned(address, cluster, ca_fingerprint, path, Bytes::new(), deadline).await
}
