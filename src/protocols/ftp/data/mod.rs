//! Establishes data connections, turning a passive port or an active-mode address into a stream for a transfer.
//!
//! `passive` manages passive ports. `tls_accept` performs the TLS handshake and verifies that a connection belongs to
//! the session's client.

pub mod passive;
pub mod stream;
pub mod tls_accept;
pub mod tls_resumption;

use std::future::ready;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use argosy_model::catalog::DataPeer;
use argosy_net::gateway::{Gateway, Target};
use argosy_net::{Socket, dial};
use passive::{DataSocket, PortLease};
use stream::{BufferedSocket, DataStream, SendPolicy, TransferProgress};
use tls_accept::{TlsCandidates, accept_and_verify};
use tls_resumption::SessionTags;
use tokio::time::timeout;

use super::limits::DATA_CONNECT_TIMEOUT;
use super::wire::Reply;

/// TLS parameters that a data connection inherits from its control connection.
#[derive(Clone)]
pub struct DataTls {
    /// The configuration used for the control connection's handshake, so that both connections trust the same
    /// certificates.
    pub config: Arc<rustls::ServerConfig>,
    /// Distinguishes the control connection's TLS sessions from all others.
    pub session_tags: Arc<SessionTags>,
    /// Policy for which peers may open a data connection.
    pub peer_policy: DataPeer,
    /// SHA-256 fingerprint of the client certificate presented on the control connection, if any.
    pub client_fingerprint: Option<[u8; 32]>,
    /// The client's address, if it logged in with that certificate alone.
    pub certificate_login_ip: Option<IpAddr>,
}

/// Direction of a transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// The client sends.
    Upload,
    /// The server sends.
    Download,
}

/// The means of establishing the next data connection.
pub enum DataEndpoint {
    /// The client connects to a passive port.
    Passive(PortLease),
    /// The client connects to a passive port, and the TLS handshake starts immediately.
    PassiveTls(Box<TlsCandidates>),
    /// The server connects to this address.
    Active(SocketAddr, Route),
}

/// Where a session's data connections begin or end: where its control connection has arrived.
pub struct Route {
    /// The address of the node, or of the gateway if there is one.
    pub address: IpAddr,
    /// The gateway that relays the control connection.
    pub gateway: Option<Arc<dyn Gateway>>,
}

impl DataEndpoint {
    /// Returns the passive port, or `None` in active mode.
    pub fn port(&self) -> Option<u16> {
        match self {
            Self::Passive(lease) => Some(lease.port),
            Self::PassiveTls(candidates) => Some(candidates.port()),
            Self::Active(..) => None,
        }
    }
}

/// One or more established TCP connections, from which [`prepare`] obtains the data stream.
pub enum PendingConnection {
    /// A single connection.
    Single(DataSocket),
    /// Connections in their TLS handshake, one of which may be the client's.
    Candidates(Box<TlsCandidates>),
}

/// Accepts or opens the TCP connection for a transfer.
///
/// # Errors
/// Returns a 425 reply if the connection fails or is not established in time.
pub async fn connect(endpoint: DataEndpoint) -> Result<PendingConnection, Reply> {
    match endpoint {
        DataEndpoint::Passive(mut lease) => accept_with_timeout(lease.accept()).await.map(PendingConnection::Single),
        DataEndpoint::PassiveTls(mut candidates) => {
            accept_with_timeout(candidates.wait_for_first()).await?;
            Ok(PendingConnection::Candidates(candidates))
        }
        DataEndpoint::Active(target, route) => {
            match timeout(DATA_CONNECT_TIMEOUT, connect_active(target, route)).await {
                Ok(Ok(data_socket)) => Ok(PendingConnection::Single(data_socket)),
                Ok(Err(error)) => Err(connect_failed(&error.kind().to_string())),
                Err(_) => Err(connect_failed("connection timed out")),
            }
        }
    }
}

fn connect_failed(reason: &str) -> Reply {
    Reply::new(425, format!("Cannot open data connection: {reason}."))
}

async fn accept_with_timeout<T>(accept: impl Future<Output = Option<T>>) -> Result<T, Reply> {
    match timeout(DATA_CONNECT_TIMEOUT, accept).await {
        Ok(Some(accepted)) => Ok(accepted),
        Ok(None) => Err(connect_failed("passive port closed")),
        Err(_) => Err(connect_failed("timed out waiting for the client to connect")),
    }
}

async fn connect_active(target: SocketAddr, route: Route) -> io::Result<DataSocket> {
    let source = Some(route.address);
    let socket = match route.gateway {
        None => Socket::Direct(dial::connect_from(source, target).await?),
        // The node itself must never connect to an address that a gateway has stated.
        Some(gateway) => {
            let host = target.ip().to_string();
            let port = target.port();
            gateway.connect(Target { host, port, source }).await?
        }
    };
    Ok(DataSocket {
        socket,
        client: target.ip(),
        prefetched: Vec::new(),
    })
}

/// Returns the data stream. For a protected transfer, completes the TLS handshake and verifies that the peer is the
/// control connection's client.
///
/// # Errors
/// Returns the reply to send if the handshake fails or the peer is another client.
pub async fn prepare(
    connection: PendingConnection,
    data_tls: Option<&DataTls>,
    direction: Direction,
    progress: Arc<TransferProgress>,
) -> Result<DataStream, Reply> {
    let mut stream = match (connection, data_tls) {
        (PendingConnection::Candidates(mut candidates), _) => candidates.take_verified().await?,
        (PendingConnection::Single(data_socket), Some(data_tls)) => {
            accept_and_verify(data_socket, data_tls.clone(), progress, ready(())).await?
        }
        (PendingConnection::Single(data_socket), None) => {
            return Ok(DataStream::plain(buffered_socket(data_socket, progress, false)));
        }
    };
    if direction == Direction::Download {
        // Send the withheld session tickets before the first data.
        stream.transport_mut().send_policy = SendPolicy::Immediate;
    }
    Ok(stream)
}

fn buffered_socket(data_socket: DataSocket, progress: Arc<TransferProgress>, buffer_reads: bool) -> BufferedSocket {
    let _ = data_socket.socket.tcp().set_nodelay(true);
    BufferedSocket::new(data_socket.socket, data_socket.prefetched, progress, buffer_reads)
}
