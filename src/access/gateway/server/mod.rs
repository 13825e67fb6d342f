//! The gateway: accepts the connections of nodes, and relays between them and the outside.

mod health;
mod nodes;
mod passive;
mod ports;
mod relay;
mod slots;

use std::collections::HashSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use argosy_crypto::gateway::{PrivateKey, PublicKey, Token};
use argosy_model::health::GatewayStatement;
use argosy_net::gateway::Target;
use argosy_net::limits::ACCEPT_RETRY_DELAY;
use argosy_net::{LogLimiter, PermitLimits, Tunnel, dial, enable_keepalive};
use argosy_util::connection::describe;
use argosy_util::crypto::RandomError;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rustix::net::sockopt::set_socket_recv_buffer_size;
use serde::{Deserialize, Serialize};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use self::health::GatewayMetrics;
use self::nodes::{LinkId, Nodes};
use self::passive::PassivePorts;
use self::ports::Ports;
use self::slots::Slots;
use crate::limits::{
    CONNECT_TIMEOUT, CONTROL_TIMEOUT, HANDSHAKE_TIMEOUT, MAX_HANDSHAKES, MAX_HANDSHAKES_PER_ADDRESS,
    MAX_NODE_MESSAGE_BYTES, MAX_QUEUED_MESSAGES, NEAR_BUFFER_BYTES, NEAR_HANDSHAKE, STOP_IDLE, STOP_TIMEOUT,
};
use crate::tls;
use crate::wire::{self, Connected, FromGateway, FromNode, Hello, Request};

/// The first byte of a TLS handshake record.
const TLS_HANDSHAKE: u8 = 22;

/// All that a gateway stores.
#[derive(Serialize, Deserialize)]
pub struct Identity {
    /// The gateway's private key.
    #[serde(with = "hex")]
    pub private_key: Vec<u8>,
    /// The public key that the nodes present.
    #[serde(with = "hex")]
    pub node_key: PublicKey,
    /// The signature of the gateway's public key by the token.
    #[serde(with = "hex")]
    pub proof: Vec<u8>,
}

impl Identity {
    /// Generates a key, and signs it with `token`.
    pub fn generate(token: &Token) -> Result<Self, RandomError> {
        let key = PrivateKey::generate()?;
        Ok(Self {
            private_key: key.as_bytes().to_vec(),
            node_key: token.node_key,
            proof: token.prove(&key.public()),
        })
    }
}

/// A running gateway.
pub struct Server {
    tls: Arc<rustls::ServerConfig>,
    proof: Vec<u8>,
    nodes: Nodes,
    /// The addresses from which nodes have authenticated.
    node_addresses: Mutex<HashSet<IpAddr>>,
    /// The addresses of the nodes whose tunnels need no large buffer.
    near_nodes: Mutex<HashSet<IpAddr>>,
    ports: Ports,
    passive_ports: PassivePorts,
    /// Limits the stalled FTP data connections and outbound connections, which a node may have abandoned.
    data_slots: Slots,
    metrics: GatewayMetrics,
    log_limiter: LogLimiter,
    is_stopping: AtomicBool,
}

impl Server {
    /// Starts to accept nodes, health checks and scrapes at `address`. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// Fails if the port cannot be opened, or the identity is damaged.
    pub fn start(identity: Identity, address: SocketAddr) -> io::Result<Arc<Self>> {
        let key =
            PrivateKey::from_bytes(&identity.private_key).ok_or(io::Error::other("the private key is invalid"))?;
        let server = Arc::new(Self {
            tls: tls::server_config(&key, identity.node_key).map_err(io::Error::other)?,
            proof: identity.proof,
            nodes: Nodes::default(),
            node_addresses: Mutex::default(),
            near_nodes: Mutex::default(),
            ports: Ports::default(),
            passive_ports: PassivePorts::default(),
            data_slots: Slots::default(),
            metrics: GatewayMetrics::new(),
            log_limiter: LogLimiter::default(),
            is_stopping: AtomicBool::new(false),
        });
        server.register_gauges();
        tokio::spawn(server.clone().accept_nodes(argosy_net::bind(address)?));
        let version = env!("CARGO_PKG_VERSION");
        let public_key = hex::encode(key.public());
        tracing::info!(%address, version, public_key, "gateway started; waiting for the nodes to connect");
        Ok(server)
    }

    /// Closes the ports of the services, and waits for a limited time until no more data is being relayed.
    pub fn stop(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.is_stopping.store(true, Ordering::Relaxed);
            self.update_ports().await;
            let started = Instant::now();
            let mut active = Instant::now();
            let mut relayed = None;
            while self.metrics.connections() > 0 && started.elapsed() < STOP_TIMEOUT && active.elapsed() < STOP_IDLE {
                if relayed.replace(self.metrics.relayed_bytes()) != relayed || self.metrics.is_writing() {
                    active = Instant::now();
                }
                sleep(STOP_IDLE / 30).await;
            }
        })
    }

    async fn accept_nodes(self: Arc<Self>, listener: TcpListener) {
        // Separate, because a busy node has more handshakes than each address of a flood, and would be evicted first.
        let of_nodes = Arc::new(Slots::default());
        let of_strangers = Arc::new(Slots::default());
        let limits = PermitLimits {
            total: MAX_HANDSHAKES,
            per_address: MAX_HANDSHAKES_PER_ADDRESS,
        };

        loop {
            let (socket, from) = self.accept(&listener).await;
            let is_known = self.node_addresses.lock().contains(&from.ip());
            let handshakes = if is_known { &of_nodes } else { &of_strangers };
            let Ok(slot) = handshakes.take(from.ip(), limits) else {
                continue;
            };

            let this = self.clone();
            tokio::spawn(async move {
                // Boxed, so that a tunnel does not keep the memory of its handshake.
                let request = tokio::select! {
                    request = timeout(HANDSHAKE_TIMEOUT, this.read_request(socket)).boxed() => request,
                    () = slot.evicted() => return,
                };
                drop(slot);

                match request.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                    Ok(Some((tunnel, Request::Control(node)))) => this.serve_node(node, tunnel).boxed().await,
                    Ok(Some((tunnel, Request::Accept(id)))) => this.nodes.accept(id, tunnel),
                    Ok(Some((tunnel, Request::Connect(target)))) => this.connect(target, tunnel).boxed().await,
                    Ok(None) => {}
                    Err(error) => {
                        if let Some(suppressed) = this.log_limiter.try_acquire() {
                            let error = describe(&error);
                            tracing::warn!(
                                %from,
                                %error,
                                suppressed,
                                "refused a connection on the port for nodes; if it is from a node, this gateway may \
                                 need a new token: check `argosy status` there"
                            );
                        }
                    }
                }
            });
        }
    }

    /// Waits for the next connection, despite errors such as a lack of file descriptors. Cancel safe.
    async fn accept(&self, listener: &TcpListener) -> (TcpStream, SocketAddr) {
        loop {
            match listener.accept().await {
                Ok((socket, from)) => return (socket, canonical(from)),
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    if let Some(suppressed) = self.log_limiter.try_acquire() {
                        tracing::error!(%error, suppressed, "failed to accept a connection; retrying");
                    }
                    sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    }

    /// Authenticates a node and reads its request. A connection without TLS is answered as HTTP instead.
    async fn read_request(self: &Arc<Self>, socket: TcpStream) -> io::Result<Option<(Tunnel, Request)>> {
        let mut first = [0];
        if !matches!(socket.peek(&mut first).await, Ok(1)) || first != [TLS_HANDSHAKE] {
            self.clone().serve_http(socket).await;
            return Ok(None);
        }
        let started = Instant::now();
        let from = socket.peer_addr()?.ip();
        let mut tunnel = tls::accept(self.tls.clone(), socket).await?;
        self.node_addresses.lock().insert(from.to_canonical());
        if started.elapsed() < NEAR_HANDSHAKE {
            self.near_nodes.lock().insert(from);
        }
        if self.near_nodes.lock().contains(&from) {
            set_socket_recv_buffer_size(tunnel.tcp(), NEAR_BUFFER_BYTES)?;
        }
        let request = wire::receive(&mut tunnel.0, MAX_NODE_MESSAGE_BYTES).await?;
        Ok(Some((tunnel, request)))
    }

    /// Serves the control connection of a node until it fails.
    async fn serve_node(self: &Arc<Self>, node: String, mut tunnel: Tunnel) {
        let (sender, mut outgoing) = mpsc::channel(MAX_QUEUED_MESSAGES);
        let link = self.nodes.add(node.clone(), sender.clone());
        tracing::info!(node, "node connected");

        let (mut reader, mut writer) = tokio::io::split(&mut tunnel.0);
        let write = async {
            let proof = self.proof.clone();
            wire::send(&mut writer, &Hello { proof }).await?;
            while let Some(message) = outgoing.recv().await {
                timeout(CONTROL_TIMEOUT, wire::send(&mut writer, &message)).await??;
            }
            Ok(())
        };

        let read = async {
            loop {
                let message = timeout(CONTROL_TIMEOUT, wire::receive(&mut reader, MAX_NODE_MESSAGE_BYTES)).await??;
                if let Some(reply) = self.handle(link, message).await {
                    let _ = sender.send(reply).await;
                }
            }
        };

        let result: io::Result<()> = tokio::select! { result = write => result, result = read => result };
        // A node also disconnects after the enrollment, and when the gateway's resource changes.
        tracing::info!(
            node,
            reason = result.err().map(|error| error.kind().to_string()),
            "node disconnected"
        );

        self.nodes.remove(link);
        self.passive_ports.release_all(link);
        self.update_ports().await;
    }

    async fn handle(self: &Arc<Self>, link: LinkId, message: FromNode) -> Option<FromGateway> {
        match message {
            FromNode::Config(config) => self.nodes.set_config(link, config),
            FromNode::Heartbeat(heartbeat) => {
                self.nodes.set_heartbeat(link, heartbeat);
                return Some(FromGateway::Report(GatewayStatement {
                    failures: self.update_ports().await,
                    revision: heartbeat.revision,
                    connections: self.metrics.connections(),
                    version: env!("CARGO_PKG_VERSION").to_owned(),
                }));
            }
            FromNode::Decline(id) => self.nodes.decline(id, link),
            FromNode::Listen(id, request) => {
                let reserved = self.reserve_passive_port(link, id, &request);
                return Some(FromGateway::Listening(id, reserved.map_err(|error| error.to_string())));
            }
            FromNode::Release(id, address) => self.passive_ports.release(link, id, address),
        }
        None
    }

    /// Connects a node to a server.
    async fn connect(&self, mut target: Target, mut tunnel: Tunnel) {
        target.source = target.source.or_else(|| Some(self.nodes.config()?.address));
        let server = dial::connect_to(&target, CONNECT_TIMEOUT, &drop).await;
        let reply: Connected = match &server {
            Ok(server) => enable_keepalive(server)
                .and(server.peer_addr())
                .map_err(|error| error.to_string()),
            Err(error) => Err(std::error::Error::source(error).unwrap_or(error).to_string()),
        };
        if wire::send(&mut tunnel.0, &reply).await.is_ok()
            && let Ok(server) = server
        {
            relay::run(server, Box::new(tunnel), &self.data_slots, None, &self.metrics).await;
        }
    }
}

/// Replaces an IPv4-mapped address with the IPv4 address.
pub(crate) fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}
