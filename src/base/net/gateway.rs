//! What protocols and remote storages need of a gateway.

use std::any::Any;
use std::fmt::Debug;
use std::io;
use std::net::IpAddr;

use argosy_model::ids::Name;
use futures_util::future::BoxFuture;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use crate::Socket;

/// A gateway, as seen from a node. The caller of each method must limit its time.
pub trait Gateway: Debug + Send + Sync {
    /// Returns the name of the resource.
    fn name(&self) -> &Name;

    /// Returns whether the node is in contact with the gateway.
    fn is_connected(&self) -> bool;

    /// Lets the gateway connect to a server.
    fn connect(&self, target: Target) -> BoxFuture<'_, io::Result<Socket>>;

    /// Lets the gateway open a passive FTP port.
    fn listen(&self, request: PassiveRequest) -> BoxFuture<'_, io::Result<PassivePort>>;
}

/// A server to which a gateway connects.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Target {
    /// A name that the gateway resolves, or an IP address without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// The gateway's address from which to connect. The default is its service address.
    pub source: Option<IpAddr>,
}

/// Describes the data connection that an FTP session expects.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PassiveRequest {
    /// The gateway's address to which the client has connected.
    pub address: IpAddr,
    /// The first and last port to choose from.
    pub ports: (u16, u16),
    /// The network from which one connection is accepted. With `None`, several are accepted from anywhere.
    pub clients: Option<IpNet>,
}

/// A passive port on a gateway.
pub struct PassivePort {
    /// The port number.
    pub port: u16,
    /// Yields each data connection with its client's address.
    pub connections: mpsc::Receiver<(Socket, IpAddr)>,
    /// Releases the port when it is dropped.
    pub reservation: Box<dyn Any + Send + Sync>,
}
