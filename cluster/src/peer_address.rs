//! The address at which other nodes reach a node.

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;

use rustls_pki_types::DnsName;
use serde::{Deserialize, Serialize};

/// An IP address or a DNS name, with a port. Written and serialized as `HOST:PORT`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct PeerAddress(Repr);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Repr {
    Ip(SocketAddr),
    Name { host: Arc<str>, port: u16 },
}

/// Text that is not a [`PeerAddress`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("expected HOST:PORT, such as node-1.example.com:7400, 10.0.0.1:7400 or [fd00::1]:7400")]
pub struct PeerAddressError;

impl PeerAddress {
    /// Returns the DNS name, or the IP address without brackets.
    pub fn host(&self) -> String {
        match &self.0 {
            Repr::Ip(address) => address.ip().to_string(),
            Repr::Name { host, .. } => host.to_string(),
        }
    }

    /// Returns the IP address, or `None` for a DNS name.
    pub fn ip(&self) -> Option<IpAddr> {
        match &self.0 {
            Repr::Ip(address) => Some(address.ip()),
            Repr::Name { .. } => None,
        }
    }

    /// Returns the TCP port.
    pub fn port(&self) -> u16 {
        match &self.0 {
            Repr::Ip(address) => address.port(),
            Repr::Name { port, .. } => *port,
        }
    }

    /// Returns the address on which a node with this peer address listens by default.
    ///
    /// For a DNS name these are all IPv4 addresses, because a machine often resolves its own name to a loopback address.
    pub fn default_listen(&self) -> SocketAddr {
        match &self.0 {
            Repr::Ip(address) => *address,
            Repr::Name { port, .. } => (Ipv4Addr::UNSPECIFIED, *port).into(),
        }
    }

    /// Returns the current socket addresses. Nothing is cached, so a changed DNS record takes effect at once.
    pub(crate) async fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        match &self.0 {
            Repr::Ip(address) => Ok(vec![*address]),
            Repr::Name { host, port } => Ok(tokio::net::lookup_host((&**host, *port)).await?.collect()),
        }
    }
}

impl From<SocketAddr> for PeerAddress {
    fn from(address: SocketAddr) -> Self {
        Self(Repr::Ip(address))
    }
}

impl FromStr for PeerAddress {
    type Err = PeerAddressError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Ok(address) = text.parse() {
            return Ok(Self(Repr::Ip(address)));
        }
        let (host, port) = text.rsplit_once(':').ok_or(PeerAddressError)?;
        DnsName::try_from(host).map_err(|_| PeerAddressError)?;
        Ok(Self(Repr::Name {
            host: host.to_ascii_lowercase().into(),
            port: port.parse().map_err(|_| PeerAddressError)?,
        }))
    }
}

impl TryFrom<String> for PeerAddress {
    type Error = PeerAddressError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<PeerAddress> for String {
    fn from(address: PeerAddress) -> Self {
        address.to_string()
    }
}

impl fmt::Display for PeerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Repr::Ip(address) => write!(f, "{address}"),
            Repr::Name { host, port } => write!(f, "{host}:{port}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_ip_addresses_and_names() {
        for (text, host, listen) in [
            ("10.0.0.1:7400", "10.0.0.1", "10.0.0.1:7400"),
            ("[fd00::1]:7400", "fd00::1", "[fd00::1]:7400"),
            ("Node-1.example.com:7401", "node-1.example.com", "0.0.0.0:7401"),
            ("argosy_node_1:7400", "argosy_node_1", "0.0.0.0:7400"),
        ] {
            let address: PeerAddress = text.parse().unwrap();
            assert_eq!(address.to_string(), text.to_lowercase());
            assert_eq!(address.host(), host);
            assert_eq!(address.default_listen().to_string(), listen);
        }
    }

    #[test]
    fn rejects_malformed_addresses() {
        for text in [
            "",
            "node",
            ":7400",
            "node:",
            "node:65536",
            "a b:1",
            "a\nb:1",
            "fd00::1:7400",
            "10.0.0.256:7400",
        ] {
            assert_eq!(text.parse::<PeerAddress>(), Err(PeerAddressError), "{text:?}");
        }
    }
}
