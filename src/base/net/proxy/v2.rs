//! Version 2 of the PROXY protocol: a binary header with addresses and TLVs.
//!
//! TLVs are bounds-checked and skipped, except for the checksum, which is verified.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use super::{ParseStatus, ProxyError, ProxyHeader, canonical};
use crate::limits::MAX_PROXY_V2_BYTES;

/// The signature at the start of a version 2 header.
pub const SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

/// Length of the fixed part: signature, version and command, family, and length.
const FIXED_LEN: usize = 16;
const VERSION: u8 = 0x20;
const LOCAL: u8 = 0;
const PROXY: u8 = 1;
const UNSPECIFIED: u8 = 0x00;
const TCP4: u8 = 0x11;
const TCP6: u8 = 0x21;
/// `PP2_TYPE_CRC32C`.
const TLV_CRC32C: u8 = 0x03;

const TRUNCATED: ProxyError = ProxyError::Malformed("truncated address block or TLV");

pub(super) fn parse(bytes: &[u8]) -> Result<ParseStatus, ProxyError> {
    let (Some(&version_command), Some(&family)) = (bytes.get(12), bytes.get(13)) else {
        return Ok(ParseStatus::Incomplete);
    };

    let command = version_command & 0x0f;
    if version_command & 0xf0 != VERSION || command > PROXY {
        return Err(ProxyError::Unsupported);
    }

    let Some(length) = bytes.get(14..FIXED_LEN) else {
        return Ok(ParseStatus::Incomplete);
    };
    let length = FIXED_LEN + usize::from(u16::from_be_bytes([length[0], length[1]]));
    if length > MAX_PROXY_V2_BYTES {
        return Err(ProxyError::TooLong);
    }

    let Some(encoded) = bytes.get(..length) else {
        return Ok(ParseStatus::Incomplete);
    };

    let header = if command == LOCAL {
        // The specification requires the address block to be discarded.
        ProxyHeader::Local
    } else {
        match family {
            UNSPECIFIED => ProxyHeader::Local,
            TCP4 => parse_addresses(encoded, 4)?,
            TCP6 => parse_addresses(encoded, 16)?,
            _ => return Err(ProxyError::Unsupported),
        }
    };

    if matches!(header, ProxyHeader::Client { .. }) {
        let tlv_offset = FIXED_LEN + if family == TCP4 { 12 } else { 36 };
        verify_tlvs(encoded, tlv_offset)?;
    }

    Ok(ParseStatus::Complete { header, length })
}

/// Parses the address block: two addresses of `width` bytes each, followed by two ports.
fn parse_addresses(encoded: &[u8], width: usize) -> Result<ProxyHeader, ProxyError> {
    let block = encoded.get(FIXED_LEN..FIXED_LEN + 2 * width + 4).ok_or(TRUNCATED)?;
    let (addresses, ports) = block.split_at(2 * width);
    let (source, destination) = addresses.split_at(width);
    let endpoint = |address: &[u8], port: &[u8]| {
        let port = u16::from_be_bytes([port[0], port[1]]);
        let ipv4: Result<[u8; 4], _> = address.try_into();
        let ipv6: Result<[u8; 16], _> = address.try_into();
        match (ipv4, ipv6) {
            (Ok(ipv4), _) => Ok(canonical(SocketAddr::new(Ipv4Addr::from(ipv4).into(), port))),
            (_, Ok(ipv6)) => Ok(canonical(SocketAddr::new(Ipv6Addr::from(ipv6).into(), port))),
            _ => Err(TRUNCATED),
        }
    };
    Ok(ProxyHeader::Client {
        source: endpoint(source, &ports[..2])?,
        destination: endpoint(destination, &ports[2..])?,
    })
}

/// Validates the TLVs from `offset` to the end of the header, and verifies the checksum if there is one.
fn verify_tlvs(encoded: &[u8], mut offset: usize) -> Result<(), ProxyError> {
    let mut checksum = None;
    while offset < encoded.len() {
        let fixed = encoded.get(offset..offset + 3).ok_or(TRUNCATED)?;
        let length = usize::from(u16::from_be_bytes([fixed[1], fixed[2]]));
        let value = encoded.get(offset + 3..offset + 3 + length).ok_or(TRUNCATED)?;

        if fixed[0] == TLV_CRC32C {
            let sum: [u8; 4] = value
                .try_into()
                .map_err(|_| ProxyError::Malformed("checksum is not four bytes long"))?;
            if checksum.replace((offset + 3, u32::from_be_bytes(sum))).is_some() {
                return Err(ProxyError::Malformed("duplicate checksum"));
            }
        }

        offset += 3 + length;
    }

    let Some((checksum_offset, expected)) = checksum else {
        return Ok(());
    };

    // The checksum covers the whole header, with its own value replaced by zeros.
    let sum = crc32c::crc32c(&encoded[..checksum_offset]);
    let sum = crc32c::crc32c_append(sum, &[0; 4]);
    let sum = crc32c::crc32c_append(sum, &encoded[checksum_offset + 4..]);
    if sum == expected {
        Ok(())
    } else {
        Err(ProxyError::Checksum)
    }
}
