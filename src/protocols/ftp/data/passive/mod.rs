//! Passive-mode listeners, shared between sessions. Each connection is routed only to the session that expects it.
//!
//! Two sessions share a port only if no connection could match both.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use argosy_model::catalog::DataPeer;
use argosy_net::gateway::{Gateway, PassivePort, PassiveRequest};
use argosy_net::limits::PROXY_HEADER_TIMEOUT;
use argosy_net::{LogLimiter, Socket, contains, read_proxy_header};
use argosy_util::crypto::random;
use ipnet::IpNet;
use parking_lot::{Mutex, MutexGuard};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, timeout};

use crate::limits::{
    DATA_BACKLOG, DATA_CONNECT_TIMEOUT, MAX_DATA_CANDIDATES, MAX_PENDING_PROXY_HEADERS, NETWORK_PREFIX_LEN_V4,
    NETWORK_PREFIX_LEN_V6, PORT_IDLE_TIMEOUT,
};

/// Describes the peer from which a session expects a data connection.
#[derive(Debug, Clone)]
pub struct ExpectedPeer {
    /// The client address of the control connection.
    pub client: IpAddr,
    /// Policy for how closely the data connection's address must match `client`.
    pub policy: DataPeer,
    /// If set, the control connection came with a PROXY header from one of these networks, and a data connection from
    /// them must have one too; the client may also connect directly. If `None`, neither connection has a header.
    pub balancers: Option<Arc<[IpNet]>>,
}

impl ExpectedPeer {
    /// Returns whether the policy allows a data connection from `client`.
    fn allows(&self, client: IpAddr) -> bool {
        match self.policy {
            DataPeer::SameAddress => is_same_ip(self.client, client),
            DataPeer::SameNetwork => network(self.client) == network(client),
            // The peer is verified during the TLS handshake instead.
            DataPeer::Resumed => true,
        }
    }

    /// Returns whether the two sessions cannot share a port: a connection could match both, or one session's client
    /// could be mistaken for the other's load balancer.
    fn conflicts_with(&self, other: &Self) -> bool {
        let looks_like_balancer = |client: &Self, other: &Self| {
            !client.trusts_balancer(client.client) && other.trusts_balancer(client.client)
        };
        match (self.policy, other.policy) {
            _ if looks_like_balancer(self, other) || looks_like_balancer(other, self) => true,
            (DataPeer::Resumed, _) | (_, DataPeer::Resumed) => true,
            (DataPeer::SameAddress, DataPeer::SameAddress) => is_same_ip(self.client, other.client),
            _ => network(self.client) == network(other.client),
        }
    }

    fn trusts_balancer(&self, balancer: IpAddr) -> bool {
        let networks = self.balancers.as_deref();
        networks.is_some_and(|networks| contains(networks, balancer))
    }
}

/// Returns whether two addresses are equal, treating an IPv4-mapped address as IPv4.
pub fn is_same_ip(a: IpAddr, b: IpAddr) -> bool {
    a.to_canonical() == b.to_canonical()
}

fn network(address: IpAddr) -> IpNet {
    argosy_util::address::network(address, NETWORK_PREFIX_LEN_V4, NETWORK_PREFIX_LEN_V6)
}

/// An established TCP data connection.
#[derive(Debug)]
pub struct DataSocket {
    /// The connected socket.
    pub socket: Socket,
    /// The client's address, taken from the PROXY header if there is one.
    pub client: IpAddr,
    /// Data that was read past the end of the PROXY header.
    pub prefetched: Vec<u8>,
}

struct Waiter {
    id: u64,
    expected: ExpectedPeer,
    sender: mpsc::Sender<DataSocket>,
}

/// The passive ports of a node.
#[derive(Default)]
pub struct PassivePorts {
    ports: Mutex<PortTable>,
    header_slots: HeaderSlots,
    /// Rate-limits log messages that remote peers can trigger.
    pub log_limiter: LogLimiter,
}

#[derive(Default)]
struct PortTable {
    open: HashMap<SocketAddr, Vec<Waiter>>,
    last_id: u64,
}

/// Limits the number of PROXY headers that are read concurrently.
struct HeaderSlots(Arc<Semaphore>);

impl Default for HeaderSlots {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_PENDING_PROXY_HEADERS)))
    }
}

/// A session's reservation of a passive port, released on drop.
pub struct PortLease {
    /// The port number.
    pub port: u16,
    place: LeasedPort,
}

enum LeasedPort {
    Local(LocalLease),
    Gateway(PassivePort),
}

struct LocalLease {
    address: SocketAddr,
    id: u64,
    receiver: mpsc::Receiver<DataSocket>,
    passive_ports: Arc<PassivePorts>,
}

impl PortLease {
    /// Reserves a port in the inclusive range `ports` on the `address` of a gateway.
    pub async fn on_gateway(
        gateway: &dyn Gateway,
        address: IpAddr,
        ports: (u16, u16),
        expected: ExpectedPeer,
    ) -> io::Result<Self> {
        let clients = match expected.policy {
            DataPeer::SameAddress => Some(expected.client.to_canonical().into()),
            DataPeer::SameNetwork => Some(network(expected.client)),
            DataPeer::Resumed => None,
        };
        let opened = gateway.listen(PassiveRequest {
            address,
            ports,
            clients,
        });
        let opened = timeout(DATA_CONNECT_TIMEOUT, opened).await??;
        Ok(Self {
            port: opened.port,
            place: LeasedPort::Gateway(opened),
        })
    }

    /// Waits for the next connection that matches the session. Returns `None` if no more can arrive.
    ///
    /// With [`DataPeer::Resumed`], connections are delivered until the lease is dropped. Otherwise only one is
    /// delivered.
    pub async fn accept(&mut self) -> Option<DataSocket> {
        match &mut self.place {
            LeasedPort::Local(lease) => lease.receiver.recv().await,
            LeasedPort::Gateway(port) => port.connections.recv().await.map(|(socket, client)| DataSocket {
                socket,
                client,
                prefetched: Vec::new(),
            }),
        }
    }
}

impl Drop for LocalLease {
    fn drop(&mut self) {
        let mut ports = self.passive_ports.lock();
        if let Some(waiters) = ports.open.get_mut(&self.address) {
            waiters.retain(|waiter| waiter.id != self.id);
        }
    }
}

impl PassivePorts {
    fn lock(&self) -> MutexGuard<'_, PortTable> {
        self.ports.lock()
    }

    /// Reserves a port in the inclusive `range` on `local_ip`, searching from a random port. Must be called within a
    /// tokio runtime.
    ///
    /// # Errors
    /// Fails if no port is available.
    pub fn lease(
        self: &Arc<Self>,
        local_ip: IpAddr,
        range: (u16, u16),
        expected: ExpectedPeer,
    ) -> io::Result<PortLease> {
        let random = random::<4>().map_err(io::Error::other)?;
        let first = u32::from(range.0);
        let last = u32::from(range.1.max(range.0));
        let count = last - first + 1;
        let start = u32::from_le_bytes(random) % count;

        let mut last_error = None;
        let mut ports = self.lock();
        for step in 0..count {
            let port = u16::try_from(first + (start + step) % count).unwrap_or(range.0);
            let address = SocketAddr::new(local_ip, port);
            match ports.open.get(&address) {
                Some(waiters) if waiters.iter().any(|waiter| waiter.expected.conflicts_with(&expected)) => continue,
                Some(_) => {}
                None => match bind(address) {
                    Ok(listener) => {
                        ports.open.insert(address, Vec::new());
                        tokio::spawn(accept_loop(self.clone(), listener, address));
                    }
                    Err(error) => {
                        last_error = Some(error);
                        continue;
                    }
                },
            }

            ports.last_id += 1;
            let id = ports.last_id;
            let (sender, receiver) = mpsc::channel(MAX_DATA_CANDIDATES);
            let waiters = ports.open.entry(address).or_default();
            waiters.push(Waiter { id, expected, sender });

            let place = LeasedPort::Local(LocalLease {
                address,
                id,
                receiver,
                passive_ports: self.clone(),
            });
            return Ok(PortLease { port, place });
        }

        Err(last_error.unwrap_or_else(|| io::Error::new(io::ErrorKind::AddrInUse, "all passive ports are in use")))
    }

    /// Returns whether a session waiting at `address` expects a PROXY header from `from`.
    fn expects_proxy_header(&self, address: SocketAddr, from: IpAddr) -> bool {
        let ports = self.lock();
        let waiters = ports.open.get(&address).map(Vec::as_slice).unwrap_or_default();
        waiters.iter().any(|waiter| waiter.expected.trusts_balancer(from))
    }

    /// Returns the channel of the session that is waiting for a connection from `client`. `balancer` is the sender of
    /// the PROXY header, if there was one.
    fn claim_waiter(
        &self,
        address: SocketAddr,
        client: IpAddr,
        balancer: Option<IpAddr>,
    ) -> Option<mpsc::Sender<DataSocket>> {
        let mut ports = self.lock();
        let waiters = ports.open.get_mut(&address)?;
        let is_match = |waiter: &Waiter| {
            let route_matches = match balancer {
                Some(balancer) => waiter.expected.trusts_balancer(balancer),
                // Without a header, a connection from a balancer could be that of any client behind it.
                None => !waiter.expected.trusts_balancer(client),
            };
            route_matches && waiter.expected.allows(client)
        };
        let index = waiters.iter().position(is_match)?;
        // The peer is not verified until the TLS handshake. Keep the waiter, so that another peer's connection does not
        // end the wait.
        if waiters[index].expected.policy == DataPeer::Resumed {
            return Some(waiters[index].sender.clone());
        }
        Some(waiters.swap_remove(index).sender)
    }

    /// Delivers a connection to the matching session, or closes it if there is none.
    fn deliver(&self, address: SocketAddr, balancer: Option<IpAddr>, data_socket: DataSocket) {
        let client = data_socket.client;
        let delivered = match self.claim_waiter(address, client, balancer) {
            Some(waiter) => waiter.try_send(data_socket).is_ok(),
            None => false,
        };
        // Rate-limited, because an unauthenticated peer can trigger this at will.
        if !delivered && let Some(suppressed) = self.log_limiter.try_acquire() {
            tracing::info!(%address, %client, suppressed, "closed a data connection that no session expects");
        }
    }

    fn on_connection(self: &Arc<Self>, address: SocketAddr, mut socket: TcpStream, from: IpAddr) {
        if !self.expects_proxy_header(address, from) {
            let data_socket = DataSocket {
                socket: Socket::Direct(socket),
                client: from,
                prefetched: Vec::new(),
            };
            return self.deliver(address, None, data_socket);
        }

        let Ok(permit) = self.header_slots.0.clone().try_acquire_owned() else {
            if let Some(suppressed) = self.log_limiter.try_acquire() {
                tracing::warn!(%address, %from, suppressed, "too many pending PROXY headers; closed a data connection");
            }
            return;
        };

        let passive_ports = self.clone();
        tokio::spawn(async move {
            let deadline = Instant::now() + PROXY_HEADER_TIMEOUT;
            match read_proxy_header(&mut socket, deadline).await {
                Ok(Some((source, prefetched))) => {
                    let client = source.map_or(from, |source| source.ip());
                    passive_ports.deliver(
                        address,
                        Some(from),
                        DataSocket {
                            socket: Socket::Direct(socket),
                            client,
                            prefetched,
                        },
                    );
                }
                Ok(None) => {}
                Err(error) => {
                    tracing::info!(%address, %from, %error, "failed to read the PROXY header; closed the data connection")
                }
            }

            drop(permit);
        });
    }
}

fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(DATA_BACKLOG)
}

/// Accepts connections on a port until it has been idle for [`PORT_IDLE_TIMEOUT`] and no session is waiting on it.
async fn accept_loop(passive_ports: Arc<PassivePorts>, listener: TcpListener, address: SocketAddr) {
    loop {
        match timeout(PORT_IDLE_TIMEOUT, listener.accept()).await {
            Ok(Ok((socket, from))) => passive_ports.on_connection(address, socket, from.ip().to_canonical()),
            Ok(Err(error)) => {
                tracing::warn!(%address, %error, "failed to accept a data connection");
                tokio::time::sleep(argosy_net::limits::ACCEPT_RETRY_DELAY).await;
            }
            Err(_) => {
                let mut ports = passive_ports.lock();
                if ports.open.get(&address).is_none_or(Vec::is_empty) {
                    // Close the listener while holding the lock, so that the next lease can bind the port again.
                    ports.open.remove(&address);
                    drop(listener);
                    return;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
