//! Version 1 of the PROXY protocol: one line of text, such as `PROXY TCP4 192.0.2.1 198.51.100.1 56324 22`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use argosy_util::text::parse_decimal;

use super::{ParseStatus, ProxyError, ProxyHeader, V1_SIGNATURE, canonical};
use crate::limits::MAX_PROXY_V1_BYTES;

pub(super) fn parse(bytes: &[u8]) -> Result<ParseStatus, ProxyError> {
    let input = &bytes[..bytes.len().min(MAX_PROXY_V1_BYTES)];
    let Some(end) = input.windows(2).position(|pair| pair == b"\r\n") else {
        return if input.len() < MAX_PROXY_V1_BYTES {
            Ok(ParseStatus::Incomplete)
        } else {
            Err(ProxyError::TooLong)
        };
    };
    let line = input
        .get(V1_SIGNATURE.len()..end)
        .and_then(|line| std::str::from_utf8(line).ok())
        .ok_or(ProxyError::Malformed("invalid UTF-8"))?;
    let header = parse_line(line)?;
    Ok(ParseStatus::Complete {
        header,
        length: end + 2,
    })
}

fn parse_line(line: &str) -> Result<ProxyHeader, ProxyError> {
    let mut fields = line.split(' ');
    let family = fields.next().unwrap_or_default();
    if family == "UNKNOWN" {
        // The specification requires the rest of the line to be ignored.
        return Ok(ProxyHeader::Local);
    }
    let mut next = || fields.next().ok_or(ProxyError::Malformed("too few fields"));
    let source = next()?;
    let destination = next()?;
    let source_port = parse_port(next()?)?;
    let destination_port = parse_port(next()?)?;
    if fields.next().is_some() {
        return Err(ProxyError::Malformed("too many fields"));
    }
    let source = parse_address(family, source)?;
    let destination = parse_address(family, destination)?;
    Ok(ProxyHeader::Client {
        source: canonical(SocketAddr::new(source, source_port)),
        destination: canonical(SocketAddr::new(destination, destination_port)),
    })
}

fn parse_address(family: &str, field: &str) -> Result<IpAddr, ProxyError> {
    let malformed = ProxyError::Malformed("address is not valid for the address family");
    match family {
        "TCP4" => field.parse::<Ipv4Addr>().map(IpAddr::V4).map_err(|_| malformed),
        "TCP6" => field.parse::<Ipv6Addr>().map(IpAddr::V6).map_err(|_| malformed),
        _ => Err(ProxyError::Malformed("address family must be TCP4, TCP6 or UNKNOWN")),
    }
}

/// Parses a port. The specification allows only digits, without leading zeros.
fn parse_port(field: &str) -> Result<u16, ProxyError> {
    let number = if field == "0" || !field.starts_with('0') {
        parse_decimal(field.as_bytes())
    } else {
        None
    };
    number.ok_or(ProxyError::Malformed("port is not a number from 0 to 65535"))
}
