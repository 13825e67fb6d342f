//! Join tokens, which let a new node locate the cluster, authenticate it and join it once.
//!
//! The replicated state determines whether a token is still valid. It stores only a hash of the secret.

use std::fmt;

use argosy_util::error::{Explain, Message};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use zeroize::Zeroizing;

use super::{ClusterId, limits, sha256};
use crate::{NodeError, PeerAddress};

const PREFIX: &str = "argosy-join-";
const VERSION: u8 = 1;

/// A parsed join token.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct JoinToken {
    /// Cluster that issued the token.
    pub(crate) cluster: ClusterId,
    /// SHA-256 of the CA certificate. The joining node trusts only this CA.
    pub(crate) ca_fingerprint: [u8; 32],
    /// Public ID of the token.
    pub(crate) id: [u8; 16],
    /// Secret that authenticates the joining node.
    pub(crate) secret: Zeroizing<[u8; 32]>,
    /// Addresses of the members to contact, in order.
    pub(crate) addresses: Vec<PeerAddress>,
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken")
            .field("cluster", &self.cluster)
            .field("id", &hex::encode(self.id))
            .field("addresses", &self.addresses)
            .finish_non_exhaustive()
    }
}

/// Returns the hash that the cluster stores in place of a token's secret.
pub(crate) fn secret_hash(secret: &[u8; 32]) -> [u8; 32] {
    sha256(secret)
}

impl JoinToken {
    /// Encodes the token as text for the administrator to copy.
    pub(crate) fn encode(&self) -> Zeroizing<String> {
        let mut bytes = Zeroizing::new(Vec::with_capacity(limits::MAX_TOKEN_CHARS));
        bytes.push(VERSION);
        bytes.extend_from_slice(&self.cluster.0);
        bytes.extend_from_slice(&self.ca_fingerprint);
        bytes.extend_from_slice(&self.id);
        bytes.extend_from_slice(&self.secret[..]);
        let addresses = &self.addresses[..self.addresses.len().min(limits::MAX_TOKEN_ADDRESSES)];
        bytes.push(u8::try_from(addresses.len()).unwrap_or(0));
        for address in addresses {
            bytes.extend_from_slice(address.to_string().as_bytes());
            bytes.push(0);
        }
        let checksum = crc32c::crc32c(&bytes);
        bytes.extend_from_slice(&checksum.to_be_bytes());
        Zeroizing::new(format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(&bytes[..])))
    }

    /// Parses a token, ignoring surrounding whitespace. Errors never include the input.
    pub(crate) fn parse(text: &str) -> Result<Self, NodeError> {
        let invalid = |reason: &dyn Explain| NodeError::new(Message::caused("not a join token", reason));

        let text = text.trim();
        if text.len() > limits::MAX_TOKEN_CHARS {
            return Err(invalid(&"the text is too long"));
        }

        let encoded = text
            .strip_prefix(PREFIX)
            .ok_or_else(|| invalid(&"missing prefix \"argosy-join-\""))?;
        let bytes = URL_SAFE_NO_PAD.decode(encoded).map(Zeroizing::new).map_err(|_| {
            invalid(&Message::hinted(
                "a character is wrong or missing",
                "copy the complete token again",
            ))
        })?;

        let (body, checksum) = bytes.split_last_chunk::<4>().ok_or_else(|| {
            invalid(&Message::hinted(
                "the text is truncated",
                "copy the complete token again",
            ))
        })?;

        if body.first().is_some_and(|version| *version != VERSION) {
            return Err(invalid(&Message::hinted(
                "unsupported version from a newer release",
                "install that release on this machine first",
            )));
        }
        if crc32c::crc32c(body) != u32::from_be_bytes(*checksum) {
            return Err(invalid(&Message::hinted(
                "a character is wrong or missing",
                "copy the complete token again",
            )));
        }

        Self::read(&mut Reader(&body[1..]))
            .ok_or_else(|| invalid(&Message::hinted("malformed contents", "create a new token")))
    }

    fn read(reader: &mut Reader<'_>) -> Option<Self> {
        let cluster = ClusterId(reader.take()?);
        let ca_fingerprint = reader.take()?;
        let id = reader.take()?;
        let secret = Zeroizing::new(reader.take()?);
        let [count] = reader.take()?;
        if !(1..=limits::MAX_TOKEN_ADDRESSES).contains(&usize::from(count)) {
            return None;
        }
        let addresses = (0..count).map(|_| reader.address()).collect::<Option<Vec<_>>>()?;
        reader.0.is_empty().then_some(Self {
            cluster,
            ca_fingerprint,
            id,
            secret,
            addresses,
        })
    }
}

struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (bytes, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*bytes)
    }

    /// Reads a NUL-terminated address.
    fn address(&mut self) -> Option<PeerAddress> {
        let text = std::ffi::CStr::from_bytes_until_nul(self.0).ok()?.to_str().ok()?;
        self.0 = &self.0[text.len() + 1..];
        text.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> JoinToken {
        JoinToken {
            cluster: ClusterId([1; 16]),
            ca_fingerprint: [2; 32],
            id: [3; 16],
            secret: Zeroizing::new([0x5a; 32]),
            addresses: vec![
                "10.0.0.1:7400".parse().unwrap(),
                "[fd00::1]:7401".parse().unwrap(),
                "node-3.example.com:7400".parse().unwrap(),
            ],
        }
    }

    #[test]
    fn token_round_trips() {
        let token = token();
        assert_eq!(
            JoinToken::parse(&format!(" {}\n", token.encode().as_str())).unwrap(),
            token
        );
    }

    #[test]
    fn rejects_modified_truncated_or_malformed_token() {
        let valid = token().encode();
        let check = |text: &str| assert!(JoinToken::parse(text).is_err(), "{text}");
        check("");
        check("argosy-join-");
        check("join me");
        check(&"argosy-join-A".repeat(400));
        for length in 0..valid.len() {
            check(&valid[..length]);
        }
        for index in PREFIX.len()..valid.len() {
            let mut changed = valid.as_bytes().to_vec();
            changed[index] = if changed[index] == b'A' { b'B' } else { b'A' };
            check(std::str::from_utf8(&changed).unwrap());
        }
        check(
            &JoinToken {
                addresses: vec![],
                ..token()
            }
            .encode(),
        );
    }

    #[test]
    fn encodes_at_most_eight_addresses() {
        let many = JoinToken {
            addresses: vec!["10.0.0.1:1".parse().unwrap(); 20],
            ..token()
        };
        assert_eq!(
            JoinToken::parse(&many.encode()).unwrap().addresses.len(),
            limits::MAX_TOKEN_ADDRESSES
        );
    }

    #[test]
    fn debug_and_errors_omit_secret() {
        let debug = format!("{:?}", token());
        assert!(!debug.contains("5a5a") && !debug.contains("90, 90"), "{debug}");
        let mut text = token().encode().to_string();
        text.pop();
        let error = JoinToken::parse(&text).unwrap_err().to_string();
        assert!(!error.contains(&text[20..60]), "{error}");
    }
}
