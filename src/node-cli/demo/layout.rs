//! Gives the demo's nodes and its gateway their addresses.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

/// The distance between the ports of two nodes that share an address. With 10, one would be the popular port 3000.
const PORT_STEP: u16 = 20;

/// What tells the nodes apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// Node N listens on 127.0.0.N.
    OwnAddresses,
    /// All listen on 127.0.0.1, which is the only loopback address of macOS.
    OwnPorts,
}

impl Layout {
    /// Returns the layout that this machine allows.
    pub fn detect() -> Self {
        match TcpListener::bind(Self::OwnAddresses.address(2, 0)) {
            Err(error) if error.kind() == ErrorKind::AddrNotAvailable => Self::OwnPorts,
            _ => Self::OwnAddresses,
        }
    }

    /// Returns where the node with this number has what node 1 has at `port`.
    pub fn address(self, number: u8, port: u16) -> SocketAddr {
        match self {
            Self::OwnAddresses => (Ipv4Addr::new(127, 0, 0, number), port).into(),
            Self::OwnPorts => {
                let distance = u16::from(number - 1) * PORT_STEP;
                (Ipv4Addr::LOCALHOST, port.saturating_add(distance)).into()
            }
        }
    }
}
