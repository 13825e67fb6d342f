//! Parser for versions 1 and 2 of the PROXY protocol (HAProxy specification, 2020/03/05).
//!
//! The crates for this protocol (ppp, proxy-header, proxy-protocol-codec) do not verify the checksum of version 2.
//!
//! The parser does no I/O. [`read`](super::proxy::read) reads a header from a socket.

pub(super) mod read;
mod v1;
mod v2;

use std::net::SocketAddr;

pub use v2::SIGNATURE as V2_SIGNATURE;

/// The signature at the start of a version 1 header.
pub const V1_SIGNATURE: &[u8] = b"PROXY ";

/// The connection addresses reported by a PROXY header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProxyHeader {
    /// The load balancer made the connection on its own behalf (a health check) or does not know the client. The
    /// socket's addresses apply.
    Local,
    /// The load balancer relays a client's connection.
    Client {
        /// The client's address. Never an IPv4-mapped IPv6 address.
        source: SocketAddr,
        /// The address that the client connected to.
        destination: SocketAddr,
    },
}

/// The result of parsing the first bytes of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ParseStatus {
    /// The input may be the start of a header, but more bytes are needed.
    Incomplete,
    /// The input starts with a complete header.
    Complete {
        /// The parsed header.
        header: ProxyHeader,
        /// The header's length in bytes. Application data starts at this offset.
        length: usize,
    },
}

/// The reason why a PROXY header was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum ProxyError {
    /// The connection does not start with a header.
    #[error(
        "missing PROXY header from a network that must send one; enable the PROXY protocol on the load \
             balancer, or remove its network from the service's `proxy_networks`"
    )]
    Missing,
    /// The header exceeds the maximum length.
    #[error("the PROXY header is too long")]
    TooLong,
    /// The header violates the specification in the way described.
    #[error("the PROXY header is malformed: {0}")]
    Malformed(&'static str),
    /// The header has an unknown version or describes a transport other than TCP over IP.
    #[error("the PROXY header has an unknown version or a transport other than TCP over IP")]
    Unsupported,
    /// The CRC32C checksum does not match.
    #[error("the PROXY header has an invalid checksum")]
    Checksum,
    /// The connection closed in the middle of the header.
    #[error("the connection closed before the PROXY header was complete")]
    UnexpectedEof,
    /// The header did not arrive in time.
    #[error("timed out waiting for the PROXY header")]
    Timeout,
    /// A peer that is not a trusted load balancer sent a header.
    #[error(
        "received a PROXY header from an untrusted address; if it belongs to a load balancer, add its network \
             to the service's `proxy_networks`"
    )]
    Untrusted,
}

impl ProxyError {
    /// Returns the value of the `kind` label in metrics.
    pub fn label(self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::TooLong => "too-long",
            Self::Malformed(_) => "malformed",
            Self::Unsupported => "unsupported",
            Self::Checksum => "checksum",
            Self::UnexpectedEof => "ended",
            Self::Timeout => "late",
            Self::Untrusted => "untrusted",
        }
    }
}

/// Parses a header from the first bytes of a connection, ignoring any bytes after it.
///
/// Input that cannot be the start of a header is an error rather than incomplete, so a peer that uses another protocol
/// is rejected immediately.
///
/// # Errors
/// Fails if the input is not a header, or if the header is invalid or unsupported.
pub fn parse(bytes: &[u8]) -> Result<ParseStatus, ProxyError> {
    if matches_signature(bytes, V2_SIGNATURE) {
        v2::parse(bytes)
    } else if matches_signature(bytes, V1_SIGNATURE) {
        v1::parse(bytes)
    } else {
        Err(ProxyError::Missing)
    }
}

/// Returns `true` if `bytes` matches `signature` up to the length of the shorter of the two.
fn matches_signature(bytes: &[u8], signature: &[u8]) -> bool {
    let length = bytes.len().min(signature.len());
    bytes[..length] == signature[..length]
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

#[cfg(test)]
mod tests;
