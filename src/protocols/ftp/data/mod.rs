//! Data connections: from the door that the session has opened to a stream that a transfer reads or writes.
//!
//! Passive ports are in `passive`, TLS and whose a connection is in `tls_accept`; what moves over a connection is left
//! to `transfer`.

pub mod passive;
pub mod stream;
pub mod tls_accept;
pub mod tls_resumption;

use std::future::ready;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use argosy_model::catalog::DataPeer;
use tokio::net::TcpSocket;
use tokio::time::timeout;

use super::limits::DATA_CONNECT_MAX;
use super::wire::Reply;
use passive::{Given, Lease};
use stream::{DataStream, Gauge, Sending, Wire};
use tls_accept::{Candidates, proven};
use tls_resumption::Marks;

/// What TLS a data connection gets, taken over from the control connection.
#[derive(Clone)]
pub struct Privacy {
    /// The configuration of the control connection's own handshake: what was trusted then is trusted here.
    pub config: Arc<rustls::ServerConfig>,
    /// Tells the TLS sessions of this control connection from all others.
    pub marks: Arc<Marks>,
    /// Whose data connections are taken.
    pub peer: DataPeer,
    /// The certificate that the client has shown there, if any (SHA-256).
    pub shown: Option<[u8; 32]>,
    /// The client's address, where it has signed in by that certificate alone.
    pub certified: Option<IpAddr>,
}

/// Who sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// The client.
    Up,
    /// The server.
    Down,
}

/// Where the connection comes from.
pub enum Opening {
    /// The client comes.
    Passive(Lease),
    /// The client comes, and TLS begins as soon as it does.
    Private(Box<Candidates>),
    /// We go there, from this address.
    Active(SocketAddr, IpAddr),
}

impl Opening {
    /// The port that the client comes to.
    pub fn port(&self) -> Option<u16> {
        match self {
            Self::Passive(lease) => Some(lease.port),
            Self::Private(candidates) => Some(candidates.port()),
            Self::Active(..) => None,
        }
    }
}

/// TCP connections for data, of which [`prepare`] takes one.
pub enum Met {
    /// The only one.
    One(Given),
    /// One of them is the client's.
    Private(Box<Candidates>),
}

/// A TCP connection for data.
///
/// # Errors
/// The reply: none came, or could be made, in time.
pub async fn connect(opening: Opening) -> Result<Met, Reply> {
    match opening {
        Opening::Passive(mut lease) => came(lease.given()).await.map(Met::One),
        Opening::Private(mut candidates) => {
            came(candidates.first()).await?;
            Ok(Met::Private(candidates))
        }
        Opening::Active(to, from) => match timeout(DATA_CONNECT_MAX, go(to, from)).await {
            Ok(Ok(given)) => Ok(Met::One(given)),
            Ok(Err(error)) => Err(none(&error.kind().to_string())),
            Err(_) => Err(none("the client did not answer in time")),
        },
    }
}

fn none(what: &str) -> Reply {
    Reply::new(425, format!("No data connection: {what}."))
}

async fn came<T>(first: impl Future<Output = Option<T>>) -> Result<T, Reply> {
    match timeout(DATA_CONNECT_MAX, first).await {
        Ok(Some(first)) => Ok(first),
        Ok(None) => Err(none("the port was closed")),
        Err(_) => Err(none("nobody came in time")),
    }
}

async fn go(to: SocketAddr, from: IpAddr) -> io::Result<Given> {
    let from = from.to_canonical();
    let socket = if to.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    // From the address that the client knows; where its family is another (a balancer), from any.
    if from.is_ipv4() == to.is_ipv4() {
        socket.bind(SocketAddr::new(from, 0))?;
    }
    let socket = socket.connect(to).await?;
    Ok(Given {
        socket,
        client: to.ip(),
        early: Vec::new(),
    })
}

/// Puts TLS round the connection where it is private, and sees that it is the control connection's own client.
///
/// # Errors
/// The reply: the handshake failed, or the session is another's.
pub async fn prepare(
    met: Met,
    privacy: Option<&Privacy>,
    direction: Direction,
    gauge: Arc<Gauge>,
) -> Result<DataStream, Reply> {
    let mut stream = match (met, privacy) {
        (Met::Private(mut candidates), _) => candidates.proven().await?,
        (Met::One(given), Some(privacy)) => proven(given, privacy.clone(), gauge, ready(())).await?,
        (Met::One(given), None) => return Ok(DataStream::plain(wire(given, gauge, false))),
    };
    if direction == Direction::Down {
        // The tickets go before the first bytes.
        stream.wire_mut().sending = Sending::AtOnce;
    }
    Ok(stream)
}

fn wire(given: Given, gauge: Arc<Gauge>, gathers: bool) -> Wire {
    let _ = given.socket.set_nodelay(true);
    Wire::new(given.socket, given.early, gauge, gathers)
}
