//! Limits and timeouts of gateways and of the connections to them.

use std::time::Duration;

/// Maximum size of a message from a gateway.
pub const MAX_GATEWAY_MESSAGE_BYTES: usize = 64 * 1024;
/// Maximum size of a message from a node, which has room for the most bans that a cluster can have.
pub const MAX_NODE_MESSAGE_BYTES: usize = 4 * 1024 * 1024;
/// Maximum number of characters that a node keeps of a text from a gateway.
pub const MAX_TEXT_CHARS: usize = 200;
/// Maximum number of ports whose failure a gateway reports.
pub const MAX_REPORTED_FAILURES: usize = 100;
/// Maximum number of messages that wait to be sent on a control connection.
pub const MAX_QUEUED_MESSAGES: usize = 4096;

/// Maximum time between two heartbeats of a node.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// Minimum time between two heartbeats, however often the configuration changes.
pub const MIN_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);
/// Time without a heartbeat after which a gateway prefers every other node.
pub const SILENCE: Duration = Duration::from_secs(2);
/// Time without a message after which a control connection is closed.
pub const CONTROL_TIMEOUT: Duration = Duration::from_secs(10);
/// Time between two attempts to open a control connection.
pub const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// Time for which a standby node gets no client after it has connected, so that the others can connect too.
pub const STANDBY_DELAY: Duration = Duration::from_secs(2);
/// Time without a control connection after which a node records an event.
pub const OUTAGE: Duration = Duration::from_secs(5);
/// Time allowed for opening a connection to a gateway, including TLS and the first message.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time allowed for committing the key of a new gateway.
pub const ENROLLMENT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of unauthenticated connections on a gateway's port for nodes. The addresses from which nodes have
/// connected have as many again.
pub const MAX_HANDSHAKES: u32 = 4096;
/// Maximum number of those from one address.
pub const MAX_HANDSHAKES_PER_ADDRESS: u32 = 1024;

/// Time after which a client is also offered to another node.
pub const ANSWER_TIMEOUT: Duration = Duration::from_millis(1500);
/// Time between two searches while no node can take a client.
pub const SEARCH_INTERVAL: Duration = Duration::from_millis(250);
/// Time after which a client that no node has taken is disconnected.
pub const OFFER_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of clients of one service that are being offered. The others wait in order.
pub const MAX_OFFERS: usize = 128;
/// Maximum number of those from one IPv4 address or IPv6 /48, so that it cannot make other addresses wait.
pub const MAX_OFFERS_PER_ADDRESS: usize = 32;
/// Maximum wait of a client before it is offered.
pub const QUEUE_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of tunnels that a node is opening for the offers of one gateway.
pub const MAX_OPENING_TUNNELS: usize = 512;
/// Maximum number of connections on a passive port that wait for their FTP session.
pub const MAX_PASSIVE_CONNECTIONS: usize = 8;
/// Maximum number of connections that are being offered for a passive port that is open to every address.
pub const MAX_PASSIVE_OFFERS: u32 = 32;
/// Maximum number of those from one address.
pub const MAX_PASSIVE_OFFERS_PER_ADDRESS: u32 = 4;
/// Time after which an unused passive port is closed.
pub const PASSIVE_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time that a gateway allows for a DNS lookup, and again for connecting to a server.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

/// Maximum number of bytes that are relayed at once. A connection holds this memory only while it has data.
pub const CHUNK_BYTES: usize = 128 * 1024;
/// Maximum number of unsent bytes in a socket, and the receive buffer of a tunnel to a slow peer. A node takes data for
/// delivered once it has written it, so its timeouts would expire while large buffers are still draining.
pub const BUFFER_BYTES: u32 = 128 * 1024;
/// A node is near once it has completed a handshake within this time.
pub const NEAR_HANDSHAKE: Duration = Duration::from_millis(10);
/// The receive buffer of a tunnel from a near node. That of a distant node grows as needed, unless its peer is slow.
pub const NEAR_BUFFER_BYTES: usize = 256 * 1024;
/// A peer that takes fewer bytes per second is slow.
pub const SLOW_RATE: f64 = 1_000_000.0;
/// Time that writes to a peer must have taken in total before its rate is computed.
pub const SLOW_TIME: Duration = Duration::from_millis(250);
/// Time after which a client that does not take a chunk is stalled, and is reset if its place is needed.
pub const STALL_AGE: Duration = Duration::from_secs(10);
/// Maximum number of stalled clients of one service, and of all other stalled connections. Beyond it, the oldest is reset.
pub const MAX_STALLED: usize = 1024;
/// Time after which a connection is reset whose peer does not take a chunk. The node's own timeouts are shorter, but it
/// cannot signal them past unread data.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Time allowed for relaying what a peer has sent before its connection failed.
pub const FAILURE_GRACE: Duration = Duration::from_secs(2);
/// A stopping gateway exits once it has had nothing to relay for this time.
pub const STOP_IDLE: Duration = Duration::from_secs(3);
/// Maximum time for which a stopping gateway keeps relaying.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(30);
