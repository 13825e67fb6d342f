use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::limits::{MAX_PROXY_V1_BYTES, MAX_PROXY_V2_BYTES};

fn client(source: &str, destination: &str) -> ProxyHeader {
    ProxyHeader::Client {
        source: source.parse().unwrap(),
        destination: destination.parse().unwrap(),
    }
}

/// Builds a version 2 header with arbitrary contents.
fn v2(command: u8, family: u8, block: &[u8]) -> Vec<u8> {
    let mut header = V2_SIGNATURE.to_vec();
    header.extend([0x20 | command, family]);
    header.extend(u16::try_from(block.len()).unwrap().to_be_bytes());
    header.extend(block);
    header
}

const BLOCK4: [u8; 12] = [192, 0, 2, 1, 198, 51, 100, 1, 0xdc, 0x04, 0, 22];

fn tlv(kind: u8, value: &[u8]) -> Vec<u8> {
    let mut tlv = vec![kind];
    tlv.extend(u16::try_from(value.len()).unwrap().to_be_bytes());
    tlv.extend(value);
    tlv
}

/// Builds a version 2 header whose last TLV is a valid checksum.
fn with_checksum(tlvs: &[u8]) -> Vec<u8> {
    let mut header = v2(1, 0x11, &[&BLOCK4[..], tlvs, &tlv(3, &[0; 4])].concat());
    let sum = crc32c::crc32c(&header).to_be_bytes();
    let offset = header.len() - 4;
    header[offset..].copy_from_slice(&sum);
    header
}

fn check(bytes: &[u8], expected: Result<ProxyHeader, ProxyError>) {
    let parsed = parse(bytes).map(|parsed| match parsed {
        ParseStatus::Complete { header, length } => {
            assert_eq!(length, bytes.len(), "{}", bytes.escape_ascii());
            header
        }
        ParseStatus::Incomplete => panic!("incomplete: {}", bytes.escape_ascii()),
    });
    assert_eq!(parsed, expected, "{}", bytes.escape_ascii());
    // Trailing data must not affect the result.
    if let Ok(header) = expected {
        let more = [bytes, b"SSH-2.0-x\r\n"].concat();
        let length = bytes.len();
        assert_eq!(parse(&more), Ok(ParseStatus::Complete { header, length }));
        for end in 0..length {
            assert_eq!(parse(&bytes[..end]), Ok(ParseStatus::Incomplete), "{end} bytes");
        }
    }
}

#[test]
fn parses_v1_headers_strictly() {
    let malformed = |reason| Err(ProxyError::Malformed(reason));
    let too_long = format!("PROXY TCP6 {} ::1 1 2\r\n", "0".repeat(107));
    let longest = format!("PROXY UNKNOWN {}\r\n", "f".repeat(MAX_PROXY_V1_BYTES - 16));
    for (line, expected) in [
        (
            "PROXY TCP4 192.0.2.1 198.51.100.1 56324 22\r\n",
            Ok(client("192.0.2.1:56324", "198.51.100.1:22")),
        ),
        (
            "PROXY TCP6 2001:db8::1 2001:db8::2 0 65535\r\n",
            Ok(client("[2001:db8::1]:0", "[2001:db8::2]:65535")),
        ),
        (
            "PROXY TCP6 ::ffff:192.0.2.1 ::1 5 6\r\n",
            Ok(client("192.0.2.1:5", "[::1]:6")),
        ),
        ("PROXY UNKNOWN\r\n", Ok(ProxyHeader::Local)),
        ("PROXY UNKNOWN ffff::1 ffff::2 1 2\r\n", Ok(ProxyHeader::Local)),
        (&longest, Ok(ProxyHeader::Local)),
        (&too_long, Err(ProxyError::TooLong)),
        (
            "PROXY TCP4 192.0.2.1 198.51.100.1 56324\r\n",
            malformed("too few fields"),
        ),
        (
            "PROXY TCP4 192.0.2.1 198.51.100.1 1 2 3\r\n",
            malformed("too many fields"),
        ),
        (
            "PROXY TCP4  192.0.2.1 198.51.100.1 1 2\r\n",
            malformed("port is not a number from 0 to 65535"),
        ),
        (
            "PROXY TCP4 ::1 ::2 1 2\r\n",
            malformed("address is not valid for the address family"),
        ),
        (
            "PROXY TCP6 192.0.2.1 ::2 1 2\r\n",
            malformed("address is not valid for the address family"),
        ),
        (
            "PROXY TCP4 192.0.2.01 192.0.2.2 1 2\r\n",
            malformed("address is not valid for the address family"),
        ),
        (
            "PROXY TCP4 192.0.2.1 192.0.2.2 +1 2\r\n",
            malformed("port is not a number from 0 to 65535"),
        ),
        (
            "PROXY TCP4 192.0.2.1 192.0.2.2 01 2\r\n",
            malformed("port is not a number from 0 to 65535"),
        ),
        (
            "PROXY TCP4 192.0.2.1 192.0.2.2 65536 2\r\n",
            malformed("port is not a number from 0 to 65535"),
        ),
        (
            "PROXY UDP4 192.0.2.1 192.0.2.2 1 2\r\n",
            malformed("address family must be TCP4, TCP6 or UNKNOWN"),
        ),
        ("proxy TCP4 192.0.2.1 192.0.2.2 1 2\r\n", Err(ProxyError::Missing)),
        ("SSH-2.0-OpenSSH_9.9\r\n", Err(ProxyError::Missing)),
    ] {
        check(line.as_bytes(), expected);
    }
    check(b"PROXY TCP4 \xff 192.0.2.2 1 2\r\n", malformed("invalid UTF-8"));
}

#[test]
fn parses_v2_headers_with_bounds_checks() {
    let good = client("192.0.2.1:56324", "198.51.100.1:22");
    let mut block6 = [0; 36];
    block6[..4].copy_from_slice(&[0x20, 0x01, 0x0d, 0xb8]);
    block6[15] = 1;
    block6[26..32].copy_from_slice(&[0xff, 0xff, 10, 0, 0, 1]);
    block6[35] = 22;
    let truncated = Err(ProxyError::Malformed("truncated address block or TLV"));
    let with = |tlvs: &[u8]| v2(1, 0x11, &[&BLOCK4[..], tlvs].concat());
    let mut wrong_version = v2(1, 0x11, &BLOCK4);
    wrong_version[12] = 0x11;
    let mut wrong_sum = with_checksum(&tlv(1, b"ssh"));
    wrong_sum[31] ^= 1;
    for (bytes, expected) in [
        (v2(1, 0x11, &BLOCK4), Ok(good)),
        (v2(1, 0x21, &block6), Ok(client("[2001:db8::1]:0", "10.0.0.1:22"))),
        (v2(0, 0x00, &[]), Ok(ProxyHeader::Local)),
        (v2(0, 0x11, &BLOCK4), Ok(ProxyHeader::Local)),
        (v2(0, 0x77, &[1, 2, 3]), Ok(ProxyHeader::Local)),
        (v2(1, 0x00, &[9; 7]), Ok(ProxyHeader::Local)),
        (with(&tlv(4, &[0; 200])), Ok(good)),
        (with(&[tlv(0xea, b"vpce"), tlv(4, &[])].concat()), Ok(good)),
        (with_checksum(&[]), Ok(good)),
        (with_checksum(&tlv(1, b"ssh")), Ok(good)),
        (wrong_sum, Err(ProxyError::Checksum)),
        (with(&tlv(3, &[0; 4])), Err(ProxyError::Checksum)),
        (
            with(&tlv(3, &[0; 3])),
            Err(ProxyError::Malformed("checksum is not four bytes long")),
        ),
        (
            with(&[tlv(3, &[0; 4]), tlv(3, &[0; 4])].concat()),
            Err(ProxyError::Malformed("duplicate checksum")),
        ),
        (with(&[4]), truncated),
        (with(&[4, 0, 2, 1]), truncated),
        (v2(1, 0x11, &BLOCK4[..11]), truncated),
        (v2(1, 0x21, &BLOCK4), truncated),
        (v2(1, 0x12, &BLOCK4), Err(ProxyError::Unsupported)),
        (v2(1, 0x31, &[0; 216]), Err(ProxyError::Unsupported)),
        (v2(2, 0x11, &BLOCK4), Err(ProxyError::Unsupported)),
        (wrong_version, Err(ProxyError::Unsupported)),
        (v2(1, 0x11, &[0; MAX_PROXY_V2_BYTES]), Err(ProxyError::TooLong)),
    ] {
        check(&bytes, expected);
    }
}

proptest! {
    #[test]
    fn arbitrary_input_never_panics_or_overruns(tail in vec(any::<u8>(), 0..300), kind in 0..3_u8) {
        let bytes = match kind {
            0 => tail,
            1 => [V1_SIGNATURE, &tail].concat(),
            _ => [V2_SIGNATURE, &tail].concat(),
        };
        if let Ok(ParseStatus::Complete { length, .. }) = parse(&bytes) {
            prop_assert!(length <= bytes.len());
            prop_assert_eq!(parse(&bytes[..length]), parse(&bytes));
        }
    }

    #[test]
    fn addresses_round_trip_in_both_versions(
        is_ipv6 in any::<bool>(), a in any::<[u8; 16]>(), b in any::<[u8; 16]>(), ports in any::<(u16, u16)>(),
        tlvs in vec((any::<u8>().prop_filter("the checksum", |kind| *kind != 3), vec(any::<u8>(), 0..40)), 0..5),
    ) {
        let to_ipv4 = |octets: [u8; 16]| std::net::Ipv4Addr::from([octets[0], octets[1], octets[2], octets[3]]);
        let (source, destination): (std::net::IpAddr, std::net::IpAddr) =
            if is_ipv6 { (a.into(), b.into()) } else { (to_ipv4(a).into(), to_ipv4(b).into()) };
        let expected = ProxyHeader::Client {
            source: SocketAddr::new(source.to_canonical(), ports.0),
            destination: SocketAddr::new(destination.to_canonical(), ports.1),
        };
        let family = if is_ipv6 { "TCP6" } else { "TCP4" };
        let line = format!("PROXY {family} {source} {destination} {} {}\r\n", ports.0, ports.1);
        prop_assert_eq!(parse(line.as_bytes()), Ok(ParseStatus::Complete { header: expected, length: line.len() }));
        let width = if is_ipv6 { 16 } else { 4 };
        let mut block = [&a[..width], &b[..width], &ports.0.to_be_bytes(), &ports.1.to_be_bytes()].concat();
        for (kind, value) in tlvs {
            block.extend(tlv(kind, &value));
        }
        let header = v2(1, if is_ipv6 { 0x21 } else { 0x11 }, &block);
        prop_assert_eq!(parse(&header), Ok(ParseStatus::Complete { header: expected, length: header.len() }));
    }

    #[test]
    fn checksum_detects_single_bit_flip(bit in 0..8_u8, index in 16..50_usize) {
        let mut header = with_checksum(&tlv(1, b"some-protocol-name!"));
        prop_assume!(index < header.len());
        header[index] ^= 1 << bit;
        let is_rejected = parse(&header).is_err();
        // A flipped bit can go undetected only if it changes the type of the checksum TLV itself.
        let sum_type = header.len() - 7;
        prop_assert!(is_rejected || index == sum_type);
    }
}

/// The result does not depend on how the header is split into segments, or on what follows it.
#[test]
fn fuzz_proxy() {
    argosy_fuzz::run("proxy", |input| match parse(input) {
        Ok(ParseStatus::Complete { header, length }) => {
            assert_eq!(parse(&input[..length]), Ok(ParseStatus::Complete { header, length }));
            assert!((0..length).all(|end| parse(&input[..end]) == Ok(ParseStatus::Incomplete)));
        }
        Ok(ParseStatus::Incomplete) => assert!(input.len() < MAX_PROXY_V2_BYTES),
        Err(_) => assert!(parse(&[input, b"\r\n"].concat()).is_err()),
    });
}
