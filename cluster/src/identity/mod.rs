//! Who this node is: its certificate, the cluster's authority, its secrets, join tokens.
//!
//! What a peer may do with its identity is decided in `transport` (membership) and `node` (admission).

pub(crate) mod authority;
pub(crate) mod folder;
pub(crate) mod key_file;
pub(crate) mod keyring;
pub(crate) mod limits;
pub(crate) mod seal;
pub(crate) mod token;

pub(crate) use authority::{Authority, NodeCertificateError, NodeKey, node_of_certificate, server_name, sign_request};
pub(crate) use folder::{Identity, KnownPeer, check_empty};
pub(crate) use key_file::{SecretsV1, Vault, reseal};
pub(crate) use keyring::{DataKey, KeyRing, UnsealError, new_data_key};
pub use seal::Passphrase;
pub(crate) use seal::Seal;
pub(crate) use token::{JoinToken, secret_hash as token_secret_hash};

use std::fmt;
use std::str::FromStr;

use crate::NodeError;

/// Names one cluster; made at `init`, never changed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub(crate) struct ClusterId(pub(crate) [u8; 16]);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterId({self})")
    }
}

impl FromStr for ClusterId {
    type Err = HexError;

    fn from_str(text: &str) -> Result<Self, HexError> {
        unhex(text).map(Self)
    }
}

/// SHA-256 of a certificate's DER form.
pub(crate) fn fingerprint(der: &[u8]) -> [u8; 32] {
    sha256(der)
}

/// SHA-256.
pub(crate) fn sha256(bytes: &[u8]) -> [u8; 32] {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, bytes);
    let mut out = [0; 32];
    out.copy_from_slice(digest.as_ref());
    out
}

/// Bytes from the system's generator.
pub(crate) fn random<const N: usize>() -> Result<[u8; N], NodeError> {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes)
        .map_err(|_| NodeError("the system gave no random bytes; look at the kernel's log".into()))?;
    Ok(bytes)
}

/// Text that is not the expected number of hexadecimal digits.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("expected {digits} hexadecimal digits, found {found:?}")]
pub struct HexError {
    digits: usize,
    found: String,
}

/// Decodes exactly `N` bytes from hexadecimal.
pub(crate) fn unhex<const N: usize>(text: &str) -> Result<[u8; N], HexError> {
    let mut bytes = [0; N];
    hex::decode_to_slice(text, &mut bytes).map_err(|_| HexError {
        digits: N * 2,
        found: text.to_owned(),
    })?;
    Ok(bytes)
}

/// A node name is 1 to 63 letters, digits, `-`, `_` and `.`, and begins with a letter or a digit.
pub(crate) fn check_node_name(name: &str) -> Result<(), NodeError> {
    let good = |c: u8| c.is_ascii_alphanumeric() || matches!(c, b'-' | b'_' | b'.');
    let fits = (1..=limits::NODE_NAME_BYTES_MAX).contains(&name.len());
    if fits && name.bytes().all(good) && name.as_bytes()[0].is_ascii_alphanumeric() {
        return Ok(());
    }
    Err(NodeError(format!(
        "{name:?} cannot be a node's name: use 1 to {} letters, digits, '-', '_' and '.', beginning with a letter or digit",
        limits::NODE_NAME_BYTES_MAX
    )))
}
