//! Where a fetch may connect to, judged by the address itself: whoever answers for a name may change where it leads.
//!
//! The administrator's own URL may well mean an authority inside the company. A server that it leads to may send the
//! fetch on, but not into this machine or its networks, where only the node can reach.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use tokio::net::lookup_host;

/// The reason why a host has no address that a fetch may connect to.
#[derive(Debug, thiserror::Error)]
pub enum ResolveError {
    /// The DNS lookup failed.
    #[error(transparent)]
    Lookup(#[from] std::io::Error),
    /// A redirect points to an internal address.
    #[error("a redirection leads to {0}, which is no public address; if it is right, make it the authority's URL")]
    InternalRedirect(IpAddr),
    /// The configured host name resolves to a link-local address, such as a cloud metadata service.
    #[error("its name leads to {0}, where no authority is; if it is right, name the address itself")]
    LinkLocalName(IpAddr),
}

/// Not of the public internet (IANA's registry of special addresses), with the bits that count. The last one is public by
/// its number, and yet where Azure answers its own machines.
const INSIDE_V4: [(Ipv4Addr, u32); 16] = [
    (Ipv4Addr::new(0, 0, 0, 0), 8),
    (Ipv4Addr::new(10, 0, 0, 0), 8),
    (Ipv4Addr::new(100, 64, 0, 0), 10),
    (Ipv4Addr::new(127, 0, 0, 0), 8),
    (Ipv4Addr::new(169, 254, 0, 0), 16),
    (Ipv4Addr::new(172, 16, 0, 0), 12),
    (Ipv4Addr::new(192, 0, 0, 0), 24),
    (Ipv4Addr::new(192, 0, 2, 0), 24),
    (Ipv4Addr::new(192, 88, 99, 0), 24),
    (Ipv4Addr::new(192, 168, 0, 0), 16),
    (Ipv4Addr::new(198, 18, 0, 0), 15),
    (Ipv4Addr::new(198, 51, 100, 0), 24),
    (Ipv4Addr::new(203, 0, 113, 0), 24),
    (Ipv4Addr::new(224, 0, 0, 0), 4),
    (Ipv4Addr::new(240, 0, 0, 0), 4),
    (Ipv4Addr::new(168, 63, 129, 16), 32),
];
/// The same of what begins as public addresses do; some of these lead to an IPv4 address that stands in them.
const INSIDE_V6: [(Ipv6Addr, u32); 4] = [
    (Ipv6Addr::new(0x2001, 0, 0, 0, 0, 0, 0, 0), 23),
    (Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0), 32),
    (Ipv6Addr::new(0x2002, 0, 0, 0, 0, 0, 0, 0), 16),
    (Ipv6Addr::new(0x3fff, 0, 0, 0, 0, 0, 0, 0), 20),
];
/// Where public IPv6 addresses are.
const PUBLIC_V6: (Ipv6Addr, u32) = (Ipv6Addr::new(0x2000, 0, 0, 0, 0, 0, 0, 0), 3);
/// How a machine without IPv4 reaches the IPv4 address in the last 32 bits (RFC 6052).
const TRANSLATED: (Ipv6Addr, u32) = (Ipv6Addr::new(0x64, 0xff9b, 0, 0, 0, 0, 0, 0), 96);

/// Returns the addresses of `host`, a name or an IP address, that a fetch may connect to.
///
/// `origin` is the address that answered the configured URL. It is `None` for the first request.
pub async fn resolve(host: &str, port: u16, origin: Option<IpAddr>) -> Result<Vec<SocketAddr>, ResolveError> {
    let is_name = host.parse::<IpAddr>().is_err();
    let found = lookup_host((host, port)).await?;
    let (allowed, denied): (Vec<SocketAddr>, Vec<SocketAddr>) =
        found.partition(|to| may_connect(to.ip(), is_name, origin));
    match denied.first().filter(|_| allowed.is_empty()) {
        Some(denied) if origin.is_some() => Err(ResolveError::InternalRedirect(denied.ip())),
        Some(denied) => Err(ResolveError::LinkLocalName(denied.ip())),
        None => Ok(allowed),
    }
}

fn may_connect(to: IpAddr, is_name: bool, meant: Option<IpAddr>) -> bool {
    let to = to.to_canonical();
    match meant {
        Some(meant) => to == meant || is_public(to),
        // There a cloud tells its machines their secrets.
        None => !(is_name && is_link_local(to)),
    }
}

fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

fn is_public(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => !INSIDE_V4.iter().any(|network| holds_v4(*network, address)),
        IpAddr::V6(address) if holds_v6(TRANSLATED, address) => {
            let [.., a, b, c, d] = address.octets();
            is_public(Ipv4Addr::new(a, b, c, d).into())
        }
        IpAddr::V6(address) => {
            holds_v6(PUBLIC_V6, address) && !INSIDE_V6.iter().any(|network| holds_v6(*network, address))
        }
    }
}

fn holds_v4((network, bits): (Ipv4Addr, u32), address: Ipv4Addr) -> bool {
    (network.to_bits() ^ address.to_bits()) >> (32 - bits) == 0
}

fn holds_v6((network, bits): (Ipv6Addr, u32), address: Ipv6Addr) -> bool {
    (network.to_bits() ^ address.to_bits()) >> (128 - bits) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_sends_a_fetch_to_public_addresses_or_back_to_where_the_administrator_sent_it() {
        let check = |meant: &str, to: &str, expected: bool| {
            let meant: IpAddr = meant.parse().unwrap();
            for is_name in [false, true] {
                let found = may_connect(to.parse().unwrap(), is_name, Some(meant));
                assert_eq!(found, expected, "from {meant} to {to}, by name: {is_name}");
            }
        };
        for public in [
            "8.8.8.8",
            "100.63.0.1",
            "100.128.0.1",
            "172.15.0.1",
            "172.32.0.1",
            "192.167.0.1",
            "223.255.255.1",
            "::ffff:8.8.8.8",
            "64:ff9b::808:808",
            "2606:4700::1111",
            "2a00:1450::1",
        ] {
            check("9.9.9.9", public, true);
            check("10.1.1.1", public, true);
        }
        for inside in [
            "0.0.0.0",
            "10.0.0.1",
            "100.64.0.1",
            "100.100.100.200",
            "127.0.0.1",
            "127.9.9.9",
            "168.63.129.16",
            "169.254.169.254",
            "172.16.0.1",
            "172.31.255.255",
            "192.168.1.1",
            "198.19.0.1",
            "224.0.0.1",
            "255.255.255.255",
            "::",
            "::1",
            "::ffff:127.0.0.1",
            "::127.0.0.1",
            "64:ff9b::a9fe:a9fe",
            "64:ff9b:1::1",
            "2001::1",
            "2002:7f00:1::1",
            "fd00:ec2::254",
            "fe80::1",
            "ff02::1",
        ] {
            check("9.9.9.9", inside, false);
            check("10.1.1.1", inside, false);
        }
        // An authority inside that sends from http to https.
        check("10.1.1.1", "10.1.1.1", true);
        check("10.1.1.1", "::ffff:10.1.1.1", true);
        check("::1", "::1", true);
    }

    #[test]
    fn an_administrator_may_mean_any_address_but_no_name_leads_to_where_a_cloud_keeps_secrets() {
        let check = |to: &str, by_address: bool, by_name: bool| {
            let to = to.parse().unwrap();
            assert_eq!(may_connect(to, false, None), by_address, "{to}");
            assert_eq!(may_connect(to, true, None), by_name, "the name of {to}");
        };
        for meant in ["8.8.8.8", "10.0.0.1", "127.0.0.1", "::1", "fd00::1"] {
            check(meant, true, true);
        }
        for secret in ["169.254.169.254", "::ffff:169.254.169.254", "fe80::1"] {
            check(secret, true, false);
        }
    }
}
