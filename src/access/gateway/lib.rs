//! The gateway in the DMZ (`server`), and a node's connections to its gateways (`links`).
//!
//! Only nodes open connections, each with mutual TLS. A node keeps one *control connection* to each gateway. When a client
//! arrives, the gateway offers it to a node, which opens a *tunnel* that carries only this client's bytes. So TCP
//! controls the flow of each client separately. The gateway trusts the nodes; the nodes trust nothing that it sends.

mod limits;
mod links;
mod server;
pub mod tls;
pub mod wire;

pub use self::links::{Links, ListenerFactory, ReadinessCheck};
pub use self::server::{Identity, Server};
