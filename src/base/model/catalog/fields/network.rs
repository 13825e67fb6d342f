//! IP networks in CIDR notation.

use std::borrow::Cow;
use std::fmt;
use std::net::IpAddr;
use std::ops::Deref;
use std::str::FromStr;

use argosy_util::error::Explain;
use argosy_util::error::Message;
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
    /// Returns whether the network lies within a private, shared or link-local range (RFC 1918, 3927, 4193, 4291, 6598).
    pub fn is_private(&self) -> bool {
        let range_prefix = match self.0.addr() {
            IpAddr::V4(address) => match address.octets() {
                [10, ..] => 8,
                [100, 64..=127, ..] => 10,
                [172, 16..=31, ..] => 12,
                [192, 168, ..] | [169, 254, ..] => 16,
                _ => return false,
            },
            IpAddr::V6(address) if address.is_unique_local() => 7,
            IpAddr::V6(address) if address.is_unicast_link_local() => 10,
            IpAddr::V6(_) => return false,
        };
        self.0.prefix_len() >= range_prefix
    }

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

    /// Returns whether a gateway with these `client_networks` may report `address`. Only a private entry covers a private
    /// address, so that `any` and `0.0.0.0/0` stand for the Internet.
    pub fn may_report(&self, address: IpAddr) -> bool {
        let client = Network::from(address);
        if !client.is_private() {
            return self.allows_address(address);
        }

        let mut entries = self.items().iter();
        entries.any(|entry| entry.is_private() && entry.0.contains(&client.0))
    }

    /// Returns whether `address` is allowed. An IPv4-mapped address is treated as IPv4.
    pub fn allows_address(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.allows(|network| network.contains(&address))
    }
}

impl Network {
    /// Parses what a person has typed. An address with a prefix may mean the address or its network, so it is refused.
    pub fn parse_exact(text: &str) -> Result<Self, Message> {
        let network: Self = text
            .parse()
            .map_err(|error: NetworkError| Message::new(error.to_string()))?;
        if network.0 != network.trunc() {
            let hint = format!("did you mean {}?", network.trunc());
            return Err(Message::hinted("has host bits set", hint));
        }
        Ok(network)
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

impl From<IpAddr> for Network {
    fn from(address: IpAddr) -> Self {
        Self(IpNet::from(address.to_canonical()))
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

    #[test]
    fn only_a_private_entry_lets_a_gateway_report_private_addresses() {
        for (entry, reported, expected) in [
            ("any", "203.0.113.1", true),
            ("any", "10.0.0.1", false),
            ("any", "::ffff:192.168.0.1", false),
            ("any", "fd00::1", false),
            ("0.0.0.0/0", "203.0.113.1", true),
            ("0.0.0.0/0", "172.32.0.1", true),
            ("0.0.0.0/0", "172.31.0.1", false),
            ("0.0.0.0/0", "::ffff:10.0.0.1", false),
            ("10.0.0.0/7", "10.0.0.1", false),
            ("::/0", "fd00::1", false),
            ("10.9.0.0/16", "10.9.0.1", true),
            ("10.9.0.0/16", "10.8.0.1", false),
            ("10.9.0.0/16", "203.0.113.1", false),
        ] {
            let list = match entry {
                "any" => AllowList::Any,
                _ => AllowList::Only(vec![entry.parse::<Network>().unwrap()]),
            };
            assert_eq!(
                list.may_report(reported.parse().unwrap()),
                expected,
                "{reported} in {entry}"
            );
        }
    }
}
