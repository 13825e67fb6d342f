//! IP networks in CIDR notation.

use std::borrow::Cow;
use std::fmt;
use std::net::IpAddr;
use std::ops::Deref;
use std::str::FromStr;

use argosy_util::error::Explain;
use ipnet::IpNet;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use super::AllowList;

/// An IP network such as `10.0.0.0/8`. A single address is read as a network with one address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Network(pub IpNet);

/// The error returned when parsing a [`Network`] fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("must be an IP address or a network such as 10.0.0.0/8")]
pub struct NetworkError;

impl Explain for NetworkError {}

impl Network {
    /// Converts a list of networks to [`IpNet`] values.
    pub fn to_ip_nets(networks: &[Self]) -> Vec<IpNet> {
        networks.iter().map(|network| network.0).collect()
    }
}

impl AllowList<Network> {
    /// Returns whether every IPv4 address or every IPv6 address is allowed.
    pub fn allows_every_address(&self) -> bool {
        let merged = IpNet::aggregate(&Network::to_ip_nets(self.items()));
        self.is_any() || merged.iter().any(|network| network.prefix_len() == 0)
    }

    /// Returns whether `address` is allowed. An IPv4-mapped address is treated as IPv4.
    pub fn allows_address(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.allows(|network| network.contains(&address))
    }
}

impl FromStr for Network {
    type Err = NetworkError;

    fn from_str(text: &str) -> Result<Self, NetworkError> {
        let network = text.parse::<IpAddr>().map(IpNet::from).or_else(|_| text.parse());
        let network = network.map_err(|_| NetworkError)?;
        // Clients are identified by their IPv4 address, never by an IPv4-mapped one such as `::ffff:192.0.2.7`.
        Ok(Self(
            match (network.addr().to_canonical(), network.prefix_len().checked_sub(96)) {
                (IpAddr::V4(address), Some(prefix)) => IpNet::new(address.into(), prefix).unwrap_or(network),
                _ => network,
            },
        ))
    }
}

impl TryFrom<String> for Network {
    type Error = NetworkError;

    fn try_from(text: String) -> Result<Self, NetworkError> {
        text.parse()
    }
}

impl From<IpNet> for Network {
    fn from(network: IpNet) -> Self {
        Self(network)
    }
}

impl Deref for Network {
    type Target = IpNet;

    fn deref(&self) -> &IpNet {
        &self.0
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl JsonSchema for Network {
    fn schema_name() -> Cow<'static, str> {
        "Network".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "format": "network" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv4_mapped_addresses_become_ipv4() {
        for (text, expected) in [
            ("::ffff:192.0.2.7", "192.0.2.7/32"),
            ("::ffff:c000:200/120", "192.0.2.0/24"),
            ("::/0", "::/0"),
            ("2001:db8::/32", "2001:db8::/32"),
            ("10.0.0.0/8", "10.0.0.0/8"),
        ] {
            assert_eq!(text.parse::<Network>().unwrap().to_string(), expected, "{text}");
        }
    }
}
