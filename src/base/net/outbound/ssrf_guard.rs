//! Protects outbound requests against server-side request forgery (SSRF).
//!
//! Checks apply to resolved addresses, because the owner of a DNS name can point it anywhere. The URL that the
//! administrator configured may refer to an internal server. A redirect or another URL from that server must not lead
//! to any other address on this machine or its private networks.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use argosy_util::error::explained;
use tokio::net::lookup_host;

/// The reason why a host has no address that a request may go to.
#[explained]
#[derive(Debug, thiserror::Error)]
pub enum ResolveError {
    /// The DNS lookup failed.
    #[error(transparent)]
    Lookup(#[from] std::io::Error),
    /// A redirect or another URL from the server points to an internal address.
    #[error("a server may not refer to the non-public address {0}")]
    #[hint("if it is intended, configure that URL directly")]
    InternalRedirect(IpAddr),
    /// The configured host name resolves to an address that a cloud metadata service may have.
    #[error("the host name resolves to the link-local or cloud metadata address {0}")]
    #[hint("if it is intended, use the address in the URL")]
    MetadataName(IpAddr),
    /// The address is not public, and the configuration allows only public ones.
    #[error("{0} is not a public address")]
    #[hint("if it is intended, set `allow_private_network` to true")]
    Private(IpAddr),
    /// The address is public, and the request must not leave the private network.
    #[error("{0} is a public address, to which credentials are not sent unencrypted")]
    #[hint("use an https:// URL")]
    Public(IpAddr),
    /// A cloud metadata service may have the address.
    #[error("{0} is a link-local or cloud metadata address, which is never allowed")]
    Metadata(IpAddr),
    /// A proxy would choose the address, and the configuration allows only public ones.
    #[error("the proxy might connect to a private address")]
    #[hint("use an https:// URL whose host this node can resolve, or set `allow_private_network` to true")]
    UncheckedProxy,
}

/// Non-public IPv4 networks from the IANA special-purpose address registry, with their prefix lengths. The last entry
/// is in public address space, but is Azure's internal platform endpoint.
const NON_PUBLIC_V4: [(Ipv4Addr, u32); 16] = [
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
/// Non-public IPv6 networks within the global unicast range. Some of them embed an IPv4 address and route to it.
const NON_PUBLIC_V6: [(Ipv6Addr, u32); 4] = [
    (Ipv6Addr::new(0x2001, 0, 0, 0, 0, 0, 0, 0), 23),
    (Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0), 32),
    (Ipv6Addr::new(0x2002, 0, 0, 0, 0, 0, 0, 0), 16),
    (Ipv6Addr::new(0x3fff, 0, 0, 0, 0, 0, 0, 0), 20),
];
/// The IPv6 global unicast range.
const GLOBAL_UNICAST_V6: (Ipv6Addr, u32) = (Ipv6Addr::new(0x2000, 0, 0, 0, 0, 0, 0, 0), 3);
/// The NAT64 prefix, whose addresses route to the IPv4 address in their last 32 bits (RFC 6052).
const NAT64_PREFIX: (Ipv6Addr, u32) = (Ipv6Addr::new(0x64, 0xff9b, 0, 0, 0, 0, 0, 0), 96);

/// Metadata services outside the link-local ranges.
const METADATA_ADDRESSES: [IpAddr; 5] = [
    // Alibaba Cloud
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    // Azure
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    // AWS: instance metadata, and EKS Pod Identity
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23)),
    // Google Cloud
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
];

/// Returns the addresses of `server` (`HOST:PORT`) that a request may go to.
///
/// `origin` is the address that answered the configured URL. It is `None` for the first request.
pub async fn resolve(server: &str, origin: Option<IpAddr>) -> Result<Vec<SocketAddr>, ResolveError> {
    let is_name = server.parse::<SocketAddr>().is_err();
    let found = lookup_host(server).await?;
    let (allowed, denied): (Vec<SocketAddr>, Vec<SocketAddr>) =
        found.partition(|target| may_connect(target.ip(), is_name, origin));
    let refused = if allowed.is_empty() { denied.first() } else { None };
    match refused {
        Some(denied) if origin.is_some() => Err(ResolveError::InternalRedirect(denied.ip())),
        Some(denied) => Err(ResolveError::MetadataName(denied.ip())),
        None => Ok(allowed),
    }
}

/// Checks an address that receives data from the node. Metadata services are excluded even with `allow_private_network`.
pub(crate) fn check_address(address: IpAddr, allow_private_network: bool) -> Result<(), ResolveError> {
    let address = address.to_canonical();
    if is_metadata(without_nat64(address)) {
        Err(ResolveError::Metadata(address))
    } else if allow_private_network || is_public(address) {
        Ok(())
    } else {
        Err(ResolveError::Private(address))
    }
}

/// Checks that `address` is not public.
pub(super) fn check_private(address: IpAddr) -> Result<(), ResolveError> {
    if is_public(address.to_canonical()) {
        Err(ResolveError::Public(address))
    } else {
        Ok(())
    }
}

fn may_connect(target: IpAddr, is_name: bool, origin: Option<IpAddr>) -> bool {
    let target = target.to_canonical();
    match origin {
        Some(origin) => target == origin || is_public(target),
        // Cloud metadata services hand out credentials.
        None => !(is_name && is_metadata(without_nat64(target))),
    }
}

/// Returns the IPv4 address to which a NAT64 address routes, or else `address` itself.
fn without_nat64(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V6(address) if contains_v6(NAT64_PREFIX, address) => {
            let [.., a, b, c, d] = address.octets();
            Ipv4Addr::new(a, b, c, d).into()
        }
        other => other,
    }
}

fn is_metadata(address: IpAddr) -> bool {
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    is_link_local || METADATA_ADDRESSES.contains(&address)
}

fn is_public(address: IpAddr) -> bool {
    match without_nat64(address) {
        IpAddr::V4(address) => !NON_PUBLIC_V4.iter().any(|network| contains_v4(*network, address)),
        IpAddr::V6(address) => {
            contains_v6(GLOBAL_UNICAST_V6, address)
                && !NON_PUBLIC_V6.iter().any(|network| contains_v6(*network, address))
        }
    }
}

fn contains_v4((network, bits): (Ipv4Addr, u32), address: Ipv4Addr) -> bool {
    (network.to_bits() ^ address.to_bits()) >> (32 - bits) == 0
}

fn contains_v6((network, bits): (Ipv6Addr, u32), address: Ipv6Addr) -> bool {
    (network.to_bits() ^ address.to_bits()) >> (128 - bits) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirect_must_be_public_or_same_address() {
        let check = |origin: &str, target: &str, expected: bool| {
            let origin: IpAddr = origin.parse().unwrap();
            for is_name in [false, true] {
                let found = may_connect(target.parse().unwrap(), is_name, Some(origin));
                assert_eq!(found, expected, "from {origin} to {target}, by name: {is_name}");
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
        for internal in [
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
            check("9.9.9.9", internal, false);
            check("10.1.1.1", internal, false);
        }
        // An internal CA may redirect to itself, for example from HTTP to HTTPS.
        check("10.1.1.1", "10.1.1.1", true);
        check("10.1.1.1", "::ffff:10.1.1.1", true);
        check("::1", "::1", true);
    }

    #[test]
    fn configured_host_name_must_not_resolve_to_metadata_service() {
        let check = |target: &str, by_address: bool, by_name: bool| {
            let target = target.parse().unwrap();
            assert_eq!(may_connect(target, false, None), by_address, "{target}");
            assert_eq!(
                may_connect(target, true, None),
                by_name,
                "host name that resolves to {target}"
            );
        };
        for address in ["8.8.8.8", "10.0.0.1", "100.100.100.201", "127.0.0.1", "::1", "fd00::1"] {
            check(address, true, true);
        }
        for metadata in [
            "169.254.169.254",
            "::ffff:169.254.169.254",
            "64:ff9b::a9fe:a9fe",
            "fe80::1",
            "100.100.100.200",
            "::ffff:100.100.100.200",
            "168.63.129.16",
            "fd00:ec2::254",
            "fd00:ec2::23",
            "fd20:ce::254",
        ] {
            check(metadata, true, false);
        }
    }
}
