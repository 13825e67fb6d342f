//! Address formats of PORT, PASV, EPRT and EPSV (RFC 959, RFC 2428).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4};

use argosy_util::text::parse_decimal;

/// Parses `h1,h2,h3,h4,p1,p2`, six decimal numbers from 0 to 255.
pub fn parse_port(text: &[u8]) -> Option<SocketAddrV4> {
    let text = std::str::from_utf8(text).ok()?;
    let numbers = text.trim().split(',').map(|part| parse_decimal::<u8>(part.as_bytes()));
    let numbers: [u8; 6] = numbers.collect::<Option<Vec<_>>>()?.try_into().ok()?;
    let [a, b, c, d, high, low] = numbers;
    Some(SocketAddrV4::new(
        Ipv4Addr::new(a, b, c, d),
        u16::from_be_bytes([high, low]),
    ))
}

/// Formats an address as `h1,h2,h3,h4,p1,p2`. This is the inverse of [`parse_port`].
pub fn format_port(address: SocketAddrV4) -> String {
    let [a, b, c, d] = address.ip().octets();
    let [high, low] = address.port().to_be_bytes();
    format!("{a},{b},{c},{d},{high},{low}")
}

/// An address family of RFC 2428.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddressFamily {
    /// IPv4, protocol number 1.
    V4,
    /// IPv6, protocol number 2.
    V6,
}

impl AddressFamily {
    /// Returns the family of `address`. An IPv4-mapped address counts as IPv4.
    pub fn from_ip(address: IpAddr) -> Self {
        match address.to_canonical() {
            IpAddr::V4(_) => Self::V4,
            IpAddr::V6(_) => Self::V6,
        }
    }

    /// Parses a protocol number. Returns `None` if it is not supported.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "1" => Some(Self::V4),
            "2" => Some(Self::V6),
            _ => None,
        }
    }

    /// Returns the protocol number.
    pub fn number(self) -> u8 {
        match self {
            Self::V4 => 1,
            Self::V6 => 2,
        }
    }
}

/// A parsed EPRT argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EprtArgument {
    /// An IPv4 or IPv6 address.
    Address(SocketAddr),
    /// An address of an unsupported family.
    UnsupportedFamily,
}

/// Parses `|family|address|port|`. The delimiter can be any printable ASCII character.
pub fn parse_eprt(text: &[u8]) -> Option<EprtArgument> {
    let text = std::str::from_utf8(text).ok()?.trim();
    let delimiter = text.chars().next().filter(char::is_ascii_graphic)?;
    let parts: Vec<&str> = text.split(delimiter).collect();
    let ["", family, address, port, ""] = parts[..] else {
        return None;
    };
    let port = parse_decimal::<u16>(port.as_bytes())?;
    if !family.bytes().all(|byte| byte.is_ascii_digit()) || family.is_empty() {
        return None;
    }
    let address = match AddressFamily::parse(family) {
        None => return Some(EprtArgument::UnsupportedFamily),
        Some(AddressFamily::V4) => IpAddr::V4(address.parse::<Ipv4Addr>().ok()?),
        Some(AddressFamily::V6) => IpAddr::V6(address.parse::<Ipv6Addr>().ok()?),
    };
    Some(EprtArgument::Address(SocketAddr::new(address.to_canonical(), port)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_requires_exactly_six_bytes() {
        for (text, expected) in [
            ("10,0,0,1,4,1", Some("10.0.0.1:1025")),
            ("255,255,255,255,255,255", Some("255.255.255.255:65535")),
            (" 1,2,3,4,5,6 ", Some("1.2.3.4:1286")),
            ("1,2,3,4,5", None),
            ("1,2,3,4,5,6,7", None),
            ("256,2,3,4,5,6", None),
            ("-1,2,3,4,5,6", None),
            ("+1,2,3,4,5,6", None),
            ("1,2,,4,5,6", None),
            ("a,b,c,d,e,f", None),
            ("", None),
        ] {
            let parsed = parse_port(text.as_bytes());
            assert_eq!(parsed.map(|parsed| parsed.to_string()).as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn eprt_parses_both_families_and_flags_unknown_ones() {
        for (text, expected) in [
            ("|1|10.0.0.1|1025|", Some("10.0.0.1:1025")),
            ("|2|2001:db8::1|5282|", Some("[2001:db8::1]:5282")),
            ("!1!10.0.0.1!1025!", Some("10.0.0.1:1025")),
            ("|2|::ffff:10.0.0.1|1025|", Some("10.0.0.1:1025")),
            ("|3|x|1025|", Some("family")),
            ("|1|2001:db8::1|5282|", None),
            ("|2|10.0.0.1|5282|", None),
            ("|1|10.0.0.1|65536|", None),
            ("|1|10.0.0.1|1025", None),
            ("||10.0.0.1|1025|", None),
            ("|1|localhost|1025|", None),
            ("", None),
        ] {
            let parsed = parse_eprt(text.as_bytes()).map(|parsed| match parsed {
                EprtArgument::Address(address) => address.to_string(),
                EprtArgument::UnsupportedFamily => "family".to_owned(),
            });
            assert_eq!(parsed.as_deref(), expected, "{text}");
        }
    }
}
