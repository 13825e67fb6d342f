//! Groups client addresses into the networks to which limits apply.

use std::net::{IpAddr, Ipv6Addr};

use ipnet::IpNet;

/// Returns whether `address` is an IPv4 address translated by NAT64 (RFC 6052, RFC 8215).
pub fn is_nat64(address: Ipv6Addr) -> bool {
    matches!(
        address.segments(),
        [0x64, 0xff9b, 0, 0, 0, 0, ..] | [0x64, 0xff9b, 1, ..]
    )
}

/// Returns the network of `address` with the prefix length for its IP version.
///
/// IPv4-mapped and NAT64 addresses count as IPv4, because all clients of a translator share one IPv6 network.
pub fn network(address: IpAddr, v4_prefix: u8, v6_prefix: u8) -> IpNet {
    let address = address.to_canonical();
    let prefix = match address {
        IpAddr::V4(_) => v4_prefix,
        IpAddr::V6(address) if is_nat64(address) => v4_prefix.saturating_add(96),
        IpAddr::V6(_) => v6_prefix,
    };
    IpNet::new(address, prefix).unwrap_or(address.into()).trunc()
}

/// Returns the addresses that count as one client: an IPv4 address, or the /64 that an IPv6 host usually controls.
pub fn client_network(address: IpAddr) -> IpNet {
    network(address, 32, 64)
}

/// Returns an IPv4 address or the /48 of an IPv6 address, whose owner controls 65,536 client networks.
pub fn site_network(address: IpAddr) -> IpNet {
    network(address, 32, 48)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn translated_addresses_are_grouped_like_ipv4() {
        for (address, expected) in [
            ("192.0.2.7", "192.0.2.7/32 192.0.2.7/32 192.0.2.0/24"),
            ("::ffff:192.0.2.7", "192.0.2.7/32 192.0.2.7/32 192.0.2.0/24"),
            (
                "64:ff9b::1:207",
                "64:ff9b::1:207/128 64:ff9b::1:207/128 64:ff9b::1:200/120",
            ),
            ("64:ff9b:1::7", "64:ff9b:1::7/128 64:ff9b:1::7/128 64:ff9b:1::/120"),
            ("2001:db8:1:2::7", "2001:db8:1:2::/64 2001:db8:1::/48 2001:db8:1:2::/64"),
        ] {
            let address = address.parse().unwrap();
            let groups = [client_network(address), site_network(address), network(address, 24, 64)];
            assert_eq!(groups.map(|group| group.to_string()).join(" "), expected);
        }
    }
}
