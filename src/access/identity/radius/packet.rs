//! RADIUS packets (RFC 2865), with the Message-Authenticator of RFC 3579, section 3.2.

use argosy_util::crypto::{RandomError, random};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use zeroize::Zeroizing;

/// Maximum size of a packet.
pub(super) const MAX_PACKET_BYTES: usize = 4096;
/// Maximum length of a password (RFC 2865, section 5.2).
pub(super) const MAX_PASSWORD_BYTES: usize = 128;
/// Maximum length of the value of an attribute.
pub(super) const MAX_VALUE_BYTES: usize = 253;
/// The code, the identifier, the length and the authenticator.
const HEADER_BYTES: usize = 20;
const ACCESS_REQUEST: u8 = 1;

/// Attribute types.
pub(super) mod attribute {
    pub const USER_NAME: u8 = 1;
    pub const USER_PASSWORD: u8 = 2;
    pub const FILTER_ID: u8 = 11;
    pub const REPLY_MESSAGE: u8 = 18;
    pub const STATE: u8 = 24;
    pub const CLASS: u8 = 25;
    pub const CALLING_STATION_ID: u8 = 31;
    pub const NAS_IDENTIFIER: u8 = 32;
    pub const NAS_PORT_TYPE: u8 = 61;
    pub const MESSAGE_AUTHENTICATOR: u8 = 80;
}

/// An encoded Access-Request.
pub(super) struct Request(pub Vec<u8>);

/// What a server has decided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Accept,
    Reject,
    Challenge,
}

/// A response that belongs to a request and proves the shared secret.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Response {
    pub verdict: Verdict,
    pub has_message_authenticator: bool,
    attributes: Vec<(u8, Vec<u8>)>,
}

impl Response {
    /// Iterates over the values of an attribute.
    pub fn values(&self, kind: u8) -> impl Iterator<Item = &[u8]> {
        let found = self.attributes.iter().filter(move |(other, _)| *other == kind);
        found.map(|(_, value)| &value[..])
    }
}

fn md5(parts: &[&[u8]]) -> [u8; 16] {
    md5::compute(Zeroizing::new(parts.concat()).as_slice()).0
}

/// RFC 2104. aws-lc-rs has no MD5.
fn hmac_md5(key: &[u8], message: &[u8]) -> [u8; 16] {
    let mut block = Zeroizing::new([0; 64]);
    match block.get_mut(..key.len()) {
        Some(start) => start.copy_from_slice(key),
        None => block[..16].copy_from_slice(&md5(&[key])),
    }
    let inner = md5(&[&block.map(|byte| byte ^ 0x36), message]);
    md5(&[&block.map(|byte| byte ^ 0x5c), &inner])
}

/// RFC 2865, section 5.2.
fn hide_password(password: &[u8], secret: &[u8], mut previous: [u8; 16]) -> Vec<u8> {
    let hide = |chunk: &[u8]| {
        previous = md5(&[secret, &previous]);
        previous.iter_mut().zip(chunk).for_each(|(mask, byte)| *mask ^= byte);
        previous
    };
    // The attribute has at least one block (RFC 2865, section 5.2).
    let password: &[u8] = if password.is_empty() { &[0] } else { password };
    password.chunks(16).flat_map(hide).collect()
}

impl Request {
    /// Encodes a request. The caller limits the lengths of `password` and of the values. Empty values are left out.
    pub fn new(secret: &[u8], password: &[u8], attributes: &[(u8, &[u8])]) -> Result<Self, RandomError> {
        let [identifier] = random::<1>()?;
        let authenticator = random::<16>()?;
        let mut packet = [&[ACCESS_REQUEST, identifier, 0, 0][..], &authenticator].concat();
        let hidden = hide_password(password, secret, authenticator);
        let first = [
            (attribute::MESSAGE_AUTHENTICATOR, &[0; 16][..]),
            (attribute::USER_PASSWORD, &hidden),
        ];
        for (kind, value) in first.iter().chain(attributes).filter(|(_, value)| !value.is_empty()) {
            let value = &value[..value.len().min(MAX_VALUE_BYTES)];
            packet.extend([*kind, value.len() as u8 + 2]);
            packet.extend(value);
        }
        let length = packet.len() as u16;
        packet[2..4].copy_from_slice(&length.to_be_bytes());
        let signature = hmac_md5(secret, &packet);
        packet[HEADER_BYTES + 2..][..16].copy_from_slice(&signature);
        Ok(Self(packet))
    }

    /// Decodes the response to this request. Returns `None` for any other datagram, which must be ignored.
    pub fn verify(&self, secret: &[u8], datagram: &[u8]) -> Option<Response> {
        let ([code, identifier, high, low], rest) = datagram.split_first_chunk().map(|(head, rest)| (*head, rest))?;

        // The server has signed the packet with the request's authenticator in the place of its own.
        let mut signed = datagram.get(..usize::from(u16::from_be_bytes([high, low])))?.to_vec();
        signed
            .get_mut(4..HEADER_BYTES)?
            .copy_from_slice(&self.0[4..HEADER_BYTES]);
        verify_slices_are_equal(&md5(&[&signed, secret]), &rest[..16]).ok()?;

        let verdict = match code {
            _ if identifier != self.0[1] => return None,
            2 => Verdict::Accept,
            3 => Verdict::Reject,
            11 => Verdict::Challenge,
            _ => return None,
        };

        let mut attributes = Vec::new();
        let mut offset = HEADER_BYTES;
        while let Some(&kind) = signed.get(offset) {
            let end = offset + usize::from(*signed.get(offset + 1)?);
            let value = signed.get_mut(offset + 2..end)?;
            attributes.push((kind, value.to_vec()));
            if kind == attribute::MESSAGE_AUTHENTICATOR {
                value.fill(0);
            }
            offset = end;
        }

        let mut response = Response {
            verdict,
            has_message_authenticator: false,
            attributes,
        };

        let expected = hmac_md5(secret, &signed);
        let signatures: Vec<_> = response.values(attribute::MESSAGE_AUTHENTICATOR).collect();
        let are_valid = signatures
            .iter()
            .all(|found| verify_slices_are_equal(found, &expected).is_ok());
        response.has_message_authenticator = !signatures.is_empty();
        are_valid.then_some(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Signs a response as a server would.
    fn respond(request: &Request, secret: &[u8], attributes: &[u8], signs: bool) -> Vec<u8> {
        let signature = if signs {
            &[&[80, 18][..], &[0; 16]].concat()[..]
        } else {
            &[]
        };
        let mut packet = [&[2], &request.0[1..HEADER_BYTES], signature, attributes].concat();
        packet[3] = packet.len() as u8;
        if signs {
            let signature = hmac_md5(secret, &packet);
            packet[22..38].copy_from_slice(&signature);
        }
        let authenticator = md5(&[&packet, secret]);
        packet[4..20].copy_from_slice(&authenticator);
        packet
    }

    /// The input is a datagram from anyone, and also the attributes of a response from the server.
    #[test]
    fn fuzz_radius() {
        let request = Request::new(b"secret", b"password", &[]).unwrap();
        argosy_fuzz::run("radius", |input| {
            assert_eq!(request.verify(b"secret", input), None);
            let attributes = &input[..input.len().min(200)];
            for signs in [false, true] {
                if let Some(response) = request.verify(b"secret", &respond(&request, b"secret", attributes, signs)) {
                    assert_eq!(response.has_message_authenticator, signs);
                }
            }
        });
    }

    #[test]
    fn matches_the_examples_of_the_rfcs() {
        // RFC 2865, section 7.1, and RFC 2202, test cases 2 and 6.
        let authenticator = 0x0f403f9473978057bd83d5cb98f4227a_u128.to_be_bytes();
        let hidden = hide_password(b"arctangent", b"xyzzy5461", authenticator);
        assert_eq!(hex::encode(hidden), "0dbe708d93d413ce3196e43f782a0aee");
        let empty = hide_password(b"", b"xyzzy5461", authenticator);
        assert_eq!(empty, hide_password(&[0; 16], b"xyzzy5461", authenticator));
        let short = hmac_md5(b"Jefe", b"what do ya want for nothing?");
        assert_eq!(hex::encode(short), "750c783e6ab0b503eaa86e310a5db738");
        let long = hmac_md5(&[0xaa; 80], b"Test Using Larger Than Block-Size Key - Hash Key First");
        assert_eq!(hex::encode(long), "6b1ab7fe4bd7bf8f0b62e6ce61b9d0cd");
    }

    #[test]
    fn accepts_only_an_intact_response_to_this_request() {
        let new = || Request::new(b"secret", b"password", &[]).unwrap();
        let request = new();
        let valid = respond(&request, b"secret", b"\x19\x05ops", true);
        let response = request.verify(b"secret", &[&valid[..], b"padding"].concat()).unwrap();
        assert!(response.has_message_authenticator && response.values(attribute::CLASS).eq([b"ops"]));
        assert_eq!(
            (new().verify(b"secret", &valid), request.verify(b"other", &valid)),
            (None, None)
        );
        for index in 0..valid.len() {
            let mut changed = valid.clone();
            changed[index] ^= 1;
            assert_eq!(request.verify(b"secret", &changed), None, "byte {index}");
            assert_eq!(request.verify(b"secret", &valid[..index]), None, "length {index}");
        }
        let unsigned = |attributes: &[u8]| request.verify(b"secret", &respond(&request, b"secret", attributes, false));
        assert!(!unsigned(b"").unwrap().has_message_authenticator);
        let forged = [&[80, 18][..], &[7; 16]].concat();
        for attributes in [
            &forged[..],
            b"\x50\x02",
            b"\x19\x00",
            b"\x19\x01",
            b"\x19\x09a",
            b"\x19",
        ] {
            assert_eq!(unsigned(attributes), None, "{attributes:?}");
        }
    }
}
