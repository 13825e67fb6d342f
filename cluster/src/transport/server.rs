//! Server side of the transport. Accepts connections, authenticates peers, enforces limits and dispatches requests to
//! the [`Service`].
//!
//! See `tls` for the TLS configuration.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use argosy_util::connection::describe;
use bytes::Bytes;
use http_body_util::{BodyExt, Either, Full, LengthLimitError, Limited};
use hyper::body::Incoming as Body;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::handshake_limits::{HandshakeLimiter, HandshakePermit};
use super::messages::{IncomingMessages, MessageBody, response_body};
use super::{
    BootstrapKey, IncomingUpload, NOT_A_MEMBER, PeerTable, PeerTableReceiver, REMOVED, SUPERSEDED, Service,
    StatusError, TlsCredentials, limits, tls,
};
use crate::identity::ClusterId;
use crate::{NodeError, NodeId};

/// The reason why a caller is not accepted as a cluster member.
#[derive(Debug, thiserror::Error)]
enum NotMemberError {
    #[error("node {0} is not a member of this cluster")]
    Unknown(NodeId),
    #[error("the key of node {0} differs from the one in the membership")]
    CertificateMismatch(NodeId),
}

/// Delay after a failed accept. Retrying immediately does not help if the process is out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Handle to the peer listener. Dropping it closes the port and all accepted connections.
pub(crate) struct PeerListener {
    address: SocketAddr,
    task: JoinHandle<()>,
}

impl PeerListener {
    /// Returns the bound address, including the assigned port if port 0 was requested.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Closes the port and all connections, and returns once the port is free.
    pub(crate) async fn close(mut self) {
        self.task.abort();
        let _ = (&mut self.task).await;
    }
}

impl Drop for PeerListener {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Binds `address` and serves requests on the current runtime.
pub(crate) async fn listen(
    address: SocketAddr,
    credentials: &TlsCredentials,
    peers: PeerTableReceiver,
    service: Arc<dyn Service>,
) -> Result<PeerListener, NodeError> {
    let bind_error = |e: std::io::Error| {
        let hint = match e.kind() {
            std::io::ErrorKind::AddrNotAvailable => {
                "; if this machine's address has changed, put the new one in argosy.toml, or run the change_address \
                 playbook"
            }
            _ => "",
        };
        NodeError::new(format!("failed to listen for other nodes on {address}: {e}{hint}"))
    };

    let listener = TcpListener::bind(address).await.map_err(bind_error)?;
    let address = listener.local_addr().map_err(bind_error)?;

    let server = Server {
        cluster: credentials.cluster,
        bootstrap_key: credentials.bootstrap_key.clone(),
        acceptor: TlsAcceptor::from(credentials.server_config()?),
        peers,
        service,
        member_connections: Arc::new(Semaphore::new(limits::MAX_MEMBER_CONNECTIONS)),
        handshake_limiter: HandshakeLimiter::default(),
        member_sources: Arc::default(),
    };

    let task = tokio::spawn(server.accept_loop(listener));
    Ok(PeerListener { address, task })
}

#[derive(Clone)]
struct Server {
    cluster: ClusterId,
    bootstrap_key: Option<BootstrapKey>,
    acceptor: TlsAcceptor,
    peers: PeerTableReceiver,
    service: Arc<dyn Service>,
    member_connections: Arc<Semaphore>,
    handshake_limiter: HandshakeLimiter,
    /// Source address of each member's latest connection. It is used in place of a peer address that is a DNS name.
    member_sources: Arc<Mutex<BTreeMap<NodeId, IpAddr>>>,
}

/// Body of a successful response, either complete or a message stream.
type ResponseBody = Either<Bytes, MessageBody>;

/// Identity of the client on a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Caller {
    /// A member, with its node ID and certificate fingerprint.
    Member(NodeId, [u8; 32]),
    /// A client whose certificate does not identify a member. Holds the reason to
    /// return to it.
    Rejected(StatusError),
    /// A client without a certificate, which may only request to join.
    Anonymous(SocketAddr),
    /// An empty node that has the bootstrap secret.
    Bootstrap(SocketAddr),
}

impl Server {
    async fn accept_loop(self, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            let (stream, remote) = tokio::select! {
                accepted = listener.accept() => match accepted {
                    Ok(accepted) => accepted,
                    Err(error) => {
                        tracing::warn!(%error, "failed to accept a peer connection");
                        tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                        continue;
                    }
                },
                Some(_) = connections.join_next() => continue,
            };

            match self
                .handshake_limiter
                .try_acquire(remote.ip(), self.is_member_address(remote))
            {
                Some(handshake_permit) => {
                    connections.spawn(self.clone().handle_connection(stream, remote, handshake_permit));
                }
                None => tracing::debug!(%remote, "too many unauthenticated connections; closing the connection"),
            }
        }
    }

    /// Returns whether a member has the IP address of `remote`. The port is ignored.
    fn is_member_address(&self, remote: SocketAddr) -> bool {
        let ip = remote.ip().to_canonical();
        let peers = self.peers.borrow();
        let mut sources = self.member_sources.lock();
        sources.retain(|node, _| peers.contains_key(node));
        let mut addresses = peers
            .iter()
            .filter_map(|(node, peer)| peer.address.ip().or(sources.get(node).copied()));
        addresses.any(|address| address.to_canonical() == ip)
    }

    async fn handle_connection(self, stream: TcpStream, remote: SocketAddr, handshake_permit: HandshakePermit) {
        let _ = stream.set_nodelay(true);
        let tls = match timeout(limits::HANDSHAKE_TIMEOUT, self.acceptor.accept(stream)).await {
            Ok(Ok(tls)) => tls,
            Ok(Err(error)) => return tracing::debug!(%remote, error = describe(&error), "TLS handshake failed"),
            Err(_) => return tracing::debug!(%remote, "TLS handshake timed out"),
        };

        let caller = match tls.get_ref().1.peer_certificates() {
            None => Caller::Anonymous(remote),
            Some(chain) if self.bootstrap_key.as_ref().is_some_and(|key| key.is_in(chain)) => Caller::Bootstrap(remote),
            Some(chain) => match tls::peer_identity(self.cluster, chain) {
                Ok((node, fingerprint)) => match check_member(&self.peers.borrow(), node, fingerprint) {
                    Ok(()) => Caller::Member(node, fingerprint),
                    Err(error) => Caller::Rejected(self.rejection(node, error)),
                },
                Err(error) => Caller::Rejected(StatusError::new(NOT_A_MEMBER, error.to_string())),
            },
        };

        match caller {
            Caller::Member(node, fingerprint) => {
                let Ok(_permit) = self.member_connections.clone().try_acquire_owned() else {
                    return tracing::warn!(%node, "too many peer connections; closing the connection");
                };
                drop(handshake_permit);
                self.member_sources.lock().insert(node, remote.ip());

                let mut peers = self.peers.clone();
                let removed = async {
                    let is_removed = |table: &Arc<PeerTable>| check_member(table, node, fingerprint).is_err();
                    let _ = peers.wait_for(is_removed).await;
                };
                tokio::select! {
                    () = self.serve(tls, caller) => {}
                    () = removed => tracing::info!(%node, "peer was removed or has a new key; closing its connection"),
                }
            }
            Caller::Rejected(_) | Caller::Anonymous(_) | Caller::Bootstrap(_) => {
                tracing::debug!(%remote, ?caller, "accepted a connection from a non-member");
                let _ = timeout(limits::MAX_UNAUTHENTICATED_LIFETIME, self.serve(tls, caller)).await;
                drop(handshake_permit);
            }
        }
    }

    /// Returns the response to `node`, whose status tells whether it was removed permanently.
    fn rejection(&self, node: NodeId, error: NotMemberError) -> StatusError {
        let removed = "it was removed from the cluster for good";
        if !self.service.was_removed(node) {
            StatusError::new(NOT_A_MEMBER, error.to_string())
        } else if node.epoch() < self.service.epoch() {
            StatusError::new(
                SUPERSEDED,
                format!("{removed}: a recovery has started a new epoch: {error}"),
            )
        } else {
            StatusError::new(REMOVED, format!("{removed}: {error}"))
        }
    }

    async fn serve(&self, tls: TlsStream<TcpStream>, caller: Caller) {
        let max_streams = match caller {
            Caller::Anonymous(_) | Caller::Bootstrap(_) => limits::MAX_UNAUTHENTICATED_STREAMS,
            // A rejected peer may be a new member that this node has not learned about yet. Allow the full number of
            // streams so that all its concurrent requests receive the rejection.
            Caller::Rejected(_) | Caller::Member(..) => limits::MAX_STREAMS,
        };
        let mut http = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        http.timer(TokioTimer::new())
            .keep_alive_interval(limits::KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(limits::BUSY_KEEP_ALIVE_TIMEOUT)
            .max_concurrent_streams(max_streams)
            .max_header_list_size(limits::MAX_HEADER_BYTES)
            .initial_stream_window_size(limits::STREAM_WINDOW_BYTES)
            .initial_connection_window_size(limits::CONNECTION_WINDOW_BYTES);
        let service = service_fn(|request: Request<Body>| {
            let server = self.clone();
            let caller = caller.clone();
            async move { Ok::<_, Infallible>(into_response(server.handle_request(caller, request).await)) }
        });
        if let Err(error) = http.serve_connection(TokioIo::new(tls), service).await {
            tracing::debug!(?caller, %error, "connection from peer failed");
        }
    }

    async fn handle_request(&self, caller: Caller, request: Request<Body>) -> Result<ResponseBody, StatusError> {
        let path = request.uri().path().to_owned();
        if path.len() > limits::MAX_PATH_BYTES {
            return Err(StatusError::new(414, "request path is too long"));
        }
        if request.method() != Method::POST {
            return Err(StatusError::new(405, "only POST is allowed"));
        }

        let body = request.into_body();
        match caller {
            Caller::Rejected(rejection) => Err(rejection),
            Caller::Anonymous(remote) if path == "/join" => {
                let body = read_body(body, limits::MAX_JOIN_BODY_BYTES).await?;
                self.service.join(remote, body).await.map(ResponseBody::Left)
            }
            Caller::Bootstrap(remote) if path == "/bootstrap" => {
                let body = read_body(body, limits::MAX_JOIN_BODY_BYTES).await?;
                self.service.bootstrap(remote, body).await.map(ResponseBody::Left)
            }
            Caller::Anonymous(_) | Caller::Bootstrap(_) => {
                Err(StatusError::new(401, "a member certificate is required"))
            }
            Caller::Member(node, fingerprint) => {
                let membership = check_member(&self.peers.borrow(), node, fingerprint);
                membership.map_err(|error| self.rejection(node, error))?;

                if path.starts_with("/stream/") {
                    let (head, rest) = IncomingUpload::open(body).await?;
                    self.service
                        .stream(node, &path, head, rest)
                        .await
                        .map(ResponseBody::Left)
                } else if path.starts_with("/duplex/") {
                    let messages = self.service.duplex(node, &path, IncomingMessages::new(body))?;
                    Ok(ResponseBody::Right(response_body(messages)))
                } else {
                    let body = read_body(body, limits::MAX_BODY_BYTES).await?;
                    self.service.call(node, &path, body).await.map(ResponseBody::Left)
                }
            }
        }
    }
}

fn check_member(peers: &PeerTable, node: NodeId, fingerprint: [u8; 32]) -> Result<(), NotMemberError> {
    match peers.get(&node) {
        None => Err(NotMemberError::Unknown(node)),
        Some(peer) if !peer.has_key(fingerprint) => Err(NotMemberError::CertificateMismatch(node)),
        Some(_) => Ok(()),
    }
}

async fn read_body(body: Body, max_bytes: usize) -> Result<Bytes, StatusError> {
    match timeout(limits::BODY_TIMEOUT, Limited::new(body, max_bytes).collect()).await {
        Err(_) => Err(StatusError::new(408, "timed out reading the request body")),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            Err(StatusError::new(413, format!("request body exceeds {max_bytes} bytes")))
        }
        Ok(Err(error)) => Err(StatusError::new(
            400,
            format!("failed to read the request body: {error}"),
        )),
        Ok(Ok(collected)) => Ok(collected.to_bytes()),
    }
}

fn into_response(result: Result<ResponseBody, StatusError>) -> Response<Either<Full<Bytes>, MessageBody>> {
    match result {
        Ok(ResponseBody::Left(body)) => Response::new(Either::Left(Full::new(body))),
        Ok(ResponseBody::Right(messages)) => Response::new(Either::Right(messages)),
        Err(StatusError { status, mut message }) => {
            for text in std::iter::once(&mut message.detail).chain(&mut message.hint) {
                text.truncate(text.floor_char_boundary(limits::MAX_ERROR_MESSAGE_BYTES));
            }
            let body = postcard::to_vec(&message).unwrap_or_default();
            let mut response = Response::new(Either::Left(Full::new(Bytes::from(body))));
            *response.status_mut() = StatusCode::from_u16(status)
                .ok()
                .filter(|status| !status.is_success() && !status.is_informational())
                .unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
            response
        }
    }
}
