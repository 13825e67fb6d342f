//! Listeners, connection limits, the PROXY protocol, TLS, limits on HTTP requests and the outbound HTTP client.
//!
//! One accept loop serves every protocol: it admits a connection and passes it to an implementation of [`Serve`].

pub mod acme;
mod admission;
mod bulk;
pub mod dial;
mod drain;
pub mod gateway;
pub mod http;
pub mod http_client;
pub mod limits;
pub mod oauth;
mod os;
pub mod outbound;
pub mod permit;
pub mod proxy;
mod rejections;
pub mod sealed;
mod socket;
mod state;
mod stream;
mod testing;
pub mod tls;

use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use admission::Admission;
pub use admission::contains;
use argosy_events::Journal;
use argosy_model::catalog::{AllowList, Network};
use argosy_model::ids::Name;
pub use bulk::{BulkTransfer, BulkTransfers};
use drain::Connections;
pub use drain::Drain;
use ipnet::IpNet;
use permit::Permits;
pub use permit::{ConnectionLimitError, Permit, PermitLimits};
pub use proxy::read::read_proxy_header;
use rejections::ConnectionRecorder;
pub use rejections::{ListenerCounters, LogLimiter, RejectReason};
use rustix::net::sockopt;
pub use socket::{Relayed, Socket, Tunnel, TunnelTransport};
pub use state::ConnectionState;
pub use stream::{HandshakeError, ReadWithOverflow, Security, Stream, is_untrusted_proxy_header};
pub use tls::TlsSource;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// The reason why a service cannot accept connections.
#[derive(Debug, Clone, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ServeError {
    #[error(transparent)]
    Tls(#[from] tls::TlsConfigError),
    #[error("{0}")]
    Misconfigured(String),
    #[error("the service was removed")]
    Removed,
}

/// An admitted connection that has not logged in yet.
#[derive(Debug)]
pub struct AcceptedConnection {
    /// The byte stream, with `TCP_NODELAY` set. The TLS handshake is complete if the service uses implicit TLS.
    pub stream: Stream,
    /// The client's address, taken from the PROXY header if there was one. Never an IPv4-mapped IPv6 address.
    pub peer: SocketAddr,
    /// The address that the client connected to.
    pub local: SocketAddr,
    /// The address of the load balancer, if the client connected through one.
    pub balancer: Option<SocketAddr>,
    /// The time at which the connection was admitted. The login timeout starts here.
    pub accepted_at: Instant,
    /// The permit for an unauthenticated connection. Drop it when the client logs in or disconnects.
    ///
    /// An async block must capture it explicitly, or it is dropped before the block runs.
    pub permit: Permit,
    /// Signals when the connection is evicted, and tells whether its end needs an event.
    pub state: Arc<ConnectionState>,
    /// Signals when the connection must close.
    pub drain: Drain,
}

/// The text with which protocols tell a client that a connection limit was reached.
pub const BUSY_MESSAGE: &str = "too many connections; try again later";

/// What a client receives in place of a greeting or a response when a connection limit has been reached.
#[derive(Debug)]
pub struct BusyReply {
    /// How to secure the connection before `message` is sent.
    pub security: Security,
    /// The message in the service's protocol.
    pub message: Vec<u8>,
}

/// The limits and address restrictions that a service applies to new connections.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdmissionPolicy {
    /// Limits on unauthenticated connections.
    pub unauthenticated: PermitLimits,
    /// Limits on all connections, authenticated or not. 0 means unlimited.
    pub connections: PermitLimits,
    /// Networks of trusted load balancers. A PROXY header is required from these and rejected from all others.
    pub proxy_networks: Vec<IpNet>,
    /// Networks from which clients may connect.
    pub allowed_networks: AllowList<Network>,
}

/// A future that serves one connection until it closes.
pub type ServeFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The interface between the accept loop and a protocol server.
pub trait Serve: Send + Sync + 'static {
    /// Returns the admission policy. Called on every accept; an error rejects the connection.
    fn admission_policy(&self) -> Result<AdmissionPolicy, ServeError>;

    /// Returns how to secure a connection before the protocol starts. Called for every connection; an error rejects it.
    fn security(&self) -> Result<Security, ServeError> {
        Ok(Security::Plain)
    }

    /// Returns the reply for a client that is rejected because of a connection limit, or `None` to send none.
    fn busy_reply(&self) -> Option<BusyReply>;

    /// Serves one connection.
    fn serve(self: Arc<Self>, accepted: AcceptedConnection) -> ServeFuture;
}

/// A callback that returns the reason why an address is currently banned, if it is. Called on every accept.
pub type BanCheck = Arc<dyn Fn(IpAddr) -> Option<String> + Send + Sync>;

/// Node-wide state shared by all listeners.
#[derive(Clone)]
pub struct ListenerContext {
    /// The journal in which rejected connections are recorded.
    pub journal: Journal,
    /// The connection counters.
    pub counters: Arc<ListenerCounters>,
    /// Checks whether an address is banned.
    pub ban_check: BanCheck,
    /// The ACME challenges to answer. Only for protocols in which the client sends first.
    pub challenges: Option<acme::ChallengeSource>,
}

impl ListenerContext {
    /// Creates a context with no bans and with its own, unexported counters.
    pub fn standalone(journal: Journal) -> Self {
        Self {
            journal,
            counters: Arc::default(),
            ban_check: Arc::new(|_| None),
            challenges: None,
        }
    }
}

/// A listening port. Dropping it closes the port but leaves established connections open.
#[derive(Debug)]
pub struct Listener {
    address: SocketAddr,
    permits: Arc<Permits>,
    connections: Arc<Connections>,
    accept_task: JoinHandle<()>,
}

/// The connections that are still open after their listener has stopped. Dropping this leaves them open.
#[derive(Debug)]
pub struct RemainingConnections {
    connections: Arc<Connections>,
}

impl RemainingConnections {
    /// Returns `true` if all connections have closed.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of open connections.
    pub fn len(&self) -> usize {
        self.connections.count()
    }

    /// Starts or stops closing the connections that have been idle for [`limits::DRAINED_IDLE_TIMEOUT`].
    pub fn set_closing_idle(&self, enabled: bool) {
        self.connections.set_closing_idle(enabled);
    }

    /// Signals the connections to close within `timeout`. Any that are still open [`limits::DRAIN_GRACE`] after that
    /// are dropped. Calling this again can only bring the deadline forward.
    pub fn drain(&self, timeout: Duration) {
        self.connections.start_drain(timeout);
    }

    /// Waits until all connections have closed.
    pub async fn closed(&self) {
        self.connections.closed().await;
    }

    /// Creates an empty set of connections.
    pub fn empty() -> Self {
        Self {
            connections: Arc::new(Connections::new()),
        }
    }
}

impl Listener {
    /// Binds `address` for `service` and passes admitted connections to `serve`. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// Fails if the address is not local or is in use, or if the port requires privileges.
    pub fn open(
        address: SocketAddr,
        service: Name,
        serve: Arc<dyn Serve>,
        context: ListenerContext,
    ) -> io::Result<Self> {
        let listener = bind(address)?;
        let address = listener.local_addr()?;
        let connections = Arc::new(Connections::new());
        let recorder = ConnectionRecorder::new(service, None, &context);
        let admission = Admission::new(serve, recorder, context, connections.clone());
        let permits = admission.permits.clone();
        let accept_task = tokio::spawn(accept(listener, admission));
        Ok(Self {
            address,
            permits,
            connections,
            accept_task,
        })
    }

    /// Returns the bound address, including the port that the system chose if port 0 was requested.
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Returns the means to add connections that gateways relay. They are drained with those of the port.
    pub fn connections(&self) -> ListenerConnections {
        ListenerConnections(self.connections.clone())
    }

    /// Returns the number of unauthenticated connections.
    pub fn unauthenticated(&self) -> u32 {
        self.permits.count()
    }

    /// Closes the port and waits for the accept loop to exit. Established connections stay open until they are drained.
    pub async fn stop(mut self) -> RemainingConnections {
        self.accept_task.abort();
        let _ = (&mut self.accept_task).await;
        RemainingConnections {
            connections: self.connections.clone(),
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.accept_task.abort();
    }
}

/// The connections of a [`Listener`].
pub struct ListenerConnections(Arc<Connections>);

impl ListenerConnections {
    /// Creates the listener for the clients of one gateway. It counts connections separately, so that a gateway cannot
    /// keep other clients out.
    pub fn add_gateway(
        &self,
        service: Name,
        gateway: Name,
        serve: Arc<dyn Serve>,
        context: ListenerContext,
    ) -> GatewayListener {
        let recorder = ConnectionRecorder::new(service, Some(gateway), &context);
        GatewayListener(Admission::new(serve, recorder, context, self.0.clone()))
    }
}

/// Admits the clients that one gateway relays to one service.
#[derive(Clone)]
pub struct GatewayListener(Arc<Admission>);

impl GatewayListener {
    /// Returns a function that takes a connection and the address to which its client has connected. A drain waits
    /// until it is called or dropped.
    pub fn reserve(self) -> impl FnOnce(Box<Relayed>, SocketAddr) + Send {
        let held = (self.0.connections.subscribe(), self.0.connections.token());
        move |relayed, local| {
            let peer = relayed.peer;
            self.0.handle_connection(Socket::Relayed(relayed), peer, Some(local));
            drop(held);
        }
    }
}

/// Opens a port whose connections use TCP keepalive.
pub fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = dial::new_socket(address)?;
    socket.set_reuseaddr(true)?;
    enable_keepalive(&socket)?;
    socket.bind(address)?;
    socket.listen(limits::BACKLOG)
}

/// Enables TCP keepalive on a socket. Accepted sockets inherit the settings of a listening one.
///
/// A client that loses power or connectivity sends no FIN. Without keepalive its session would last until the service's
/// idle timeout, which may be unlimited.
pub fn enable_keepalive(socket: &impl AsFd) -> io::Result<()> {
    sockopt::set_socket_keepalive(socket, true)?;
    sockopt::set_tcp_keepidle(socket, limits::KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(socket, limits::KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(socket, limits::MAX_KEEPALIVE_PROBES)?;
    Ok(())
}

async fn accept(listener: TcpListener, admission: Arc<Admission>) {
    let mut failing = false;
    loop {
        match listener.accept().await {
            Ok((socket, from)) => {
                failing = false;
                admission.handle_connection(Socket::Direct(socket), from, None);
            }
            // The peer disconnected while it was in the accept queue.
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                if !failing {
                    let service = admission.recorder.service();
                    tracing::error!(%service, %error, "failed to accept a connection; retrying");
                }
                failing = true;
                tokio::time::sleep(limits::ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

#[cfg(test)]
mod tests;
