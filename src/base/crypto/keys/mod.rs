//! Parsing and validation of SSH public keys.
//!
//! russh verifies signatures, and the catalog stores each account's authorized keys.

mod formats;
#[cfg(test)]
mod typed_tests;

use argosy_model::catalog::limits::{MAX_KEY_BYTES, MAX_TEXT_BYTES};
use argosy_util::error::explained;
use russh::keys::{Algorithm, HashAlg, PublicKey};

pub use self::formats::{split_options, split_public_keys};

/// Minimum size of a user's RSA key, in bits.
const MIN_RSA_BITS: u32 = 2048;
/// Maximum size of an RSA key, in bits. Keeps signature verification cheap.
const MAX_RSA_BITS: u32 = 16_384;

/// An unacceptable SSH public key.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum SshKeyError {
    #[error("the key must not exceed {MAX_KEY_BYTES} bytes (got {0})")]
    TooLarge(usize),
    #[error("this is a private key")]
    #[hint("keep it secret and provide the public key (`.pub`) instead")]
    PrivateKey,
    #[error("the key contains a control character")]
    ControlCharacter,
    #[error("expected one key but found {0}")]
    #[hint("add each key separately")]
    NotOneKey(usize),
    #[error("a line has more than one key")]
    #[hint("put each on a line of its own")]
    SharedLine,
    #[error("DSA keys are too weak")]
    #[hint("use ssh-ed25519, or set `ssh.legacy_dsa` on a service if a partner supports only DSA")]
    Dsa,
    #[error("the format is not recognized")]
    #[hint(
        "provide a line that begins with the key's algorithm, such as `ssh-ed25519`, or a public key in RFC 4716 or \
         PEM format"
    )]
    UnknownFormat,
    #[error("the RFC 4716 or PEM key is incomplete or damaged")]
    #[hint("copy it again with its BEGIN and END lines")]
    MalformedBlock,
    #[error("the PEM key is damaged, or is not an Ed25519, RSA or uncompressed ECDSA key on P-256, P-384 or P-521")]
    UnsupportedPem,
    #[error("the option `{option}` is not supported, and ignoring it could grant more access")]
    #[hint("{advice}")]
    UnsupportedOption { option: String, advice: &'static str },
    #[error("failed to parse the key: {0}")]
    Decode(#[source] russh::keys::ssh_key::Error),
    #[error("the comment must not exceed {MAX_TEXT_BYTES} bytes")]
    CommentTooLong,
    #[error("the RSA key has {0} bits; it must have between {MIN_RSA_BITS} and {MAX_RSA_BITS}")]
    RsaSize(u32),
    #[error("key algorithm {0} is not supported")]
    #[hint("use ssh-ed25519")]
    UnsupportedAlgorithm(Algorithm),
    #[error("failed to encode the key: {0}")]
    Encode(#[source] russh::keys::ssh_key::Error),
}

/// Parses the public key of a CA or a host, in the formats of [`parse_user_key`]. The option `cert-authority` is
/// allowed.
pub fn parse_public_key(text: &str) -> Result<(String, String), SshKeyError> {
    parse(text, false, &["cert-authority"])
}

/// Parses one public key: a line of a `.pub` or `authorized_keys` file, or a key in RFC 4716 or PEM format. Returns the
/// key in canonical `algorithm base64` form, and the comment.
///
/// # Errors
/// Rejects `authorized_keys` options that restrict access, RSA keys under 2048 bits, certificates and malformed input.
/// Rejects DSA keys unless `legacy_dsa` is set, which means that some service allows them.
pub fn parse_user_key(text: &str, legacy_dsa: bool) -> Result<(String, String), SshKeyError> {
    parse(text, legacy_dsa, &[])
}

fn parse(text: &str, legacy_dsa: bool, extra_options: &[&str]) -> Result<(String, String), SshKeyError> {
    if text.len() > MAX_KEY_BYTES {
        return Err(SshKeyError::TooLarge(text.len()));
    }
    let (key, comment) = match split_public_keys(text)?.as_slice() {
        [] => return Err(SshKeyError::UnknownFormat),
        [entry] => formats::decode(entry, extra_options)?,
        entries => return Err(SshKeyError::NotOneKey(entries.len())),
    };
    if comment.len() > MAX_TEXT_BYTES {
        return Err(SshKeyError::CommentTooLong);
    }
    Ok((validate(&key, legacy_dsa)?, comment))
}

/// Checks that `key` has an accepted algorithm and size, and returns it in canonical `algorithm base64` form.
pub fn validate(key: &PublicKey, legacy_dsa: bool) -> Result<String, SshKeyError> {
    match key.algorithm() {
        Algorithm::Dsa if legacy_dsa => {}
        Algorithm::Dsa => return Err(SshKeyError::Dsa),
        Algorithm::Ed25519 | Algorithm::Ecdsa { .. } | Algorithm::SkEd25519 | Algorithm::SkEcdsaSha2NistP256 => {}
        Algorithm::Rsa { .. } => {
            let bits = key.key_data().rsa().map_or(0, |rsa| rsa.key_size());
            if !(MIN_RSA_BITS..=MAX_RSA_BITS).contains(&bits) {
                return Err(SshKeyError::RsaSize(bits));
            }
        }
        other => return Err(SshKeyError::UnsupportedAlgorithm(other)),
    }
    PublicKey::new(key.key_data().clone(), "")
        .to_openssh()
        .map(|text| text.trim_end().to_owned())
        .map_err(SshKeyError::Encode)
}

/// Returns the `SHA256:...` fingerprint, in the format of `ssh-keygen`.
pub fn fingerprint(key: &PublicKey) -> String {
    key.fingerprint(HashAlg::Sha256).to_string()
}

/// Returns the algorithm of a key in the form `algorithm base64`, with the size of an RSA key.
pub fn line_algorithm(key: &str) -> String {
    let name = key.split(' ').next().unwrap_or_default();
    let bits = PublicKey::from_openssh(key)
        .ok()
        .and_then(|key| Some(key.key_data().rsa()?.key_size()));
    bits.map_or_else(|| name.to_owned(), |bits| format!("{name} ({bits} bits)"))
}

/// Returns the `SHA256:...` fingerprint of a key in the form `algorithm base64`, or an empty string if the key is
/// invalid.
pub fn line_fingerprint(key: &str) -> String {
    PublicKey::from_openssh(key)
        .map(|key| fingerprint(&key))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ED25519: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIB9dG4kjRhQTtWTVzd2t27+t0DEHBPW7iOD23TUiYLio";

    #[test]
    fn parses_canonical_key_and_comment() {
        for line in [
            format!("{ED25519} alice@example.org"),
            format!("  {ED25519} alice@example.org\r\n"),
        ] {
            let (key, comment) = parse_public_key(&line).unwrap();
            assert_eq!((key.as_str(), comment.as_str()), (ED25519, "alice@example.org"));
        }
        assert_eq!(parse_public_key(ED25519).unwrap().1, "");
    }

    #[test]
    fn rejects_invalid_keys() {
        for (line, expected) in [
            ("", "algorithm"),
            ("/etc/passwd", "algorithm"),
            ("../../../home/admin/.ssh/authorized_keys", "algorithm"),
            ("ssh-ed25519 /etc/passwd", "failed to parse"),
            ("ssh-ed25519 ../../key", "failed to parse"),
            ("ssh-ed25519", "failed to parse"),
            ("ssh-ed25519 AAAA", "failed to parse"),
            (&format!("{ED25519}\n{ED25519}"), "found 2"),
            (&format!("{ED25519} a\u{1b}b"), "control character"),
            (&format!("{ED25519} {}", "x".repeat(MAX_KEY_BYTES)), "must not exceed"),
            ("-----BEGIN OPENSSH PRIVATE KEY-----", "private"),
            ("ssh-unknown AAAAC3NzaC1lZDI1NTE5", "failed to parse"),
        ] {
            let error = parse_public_key(line).unwrap_err();
            assert!(error.to_string().contains(expected), "{line:?}: {error}");
        }
    }

    #[test]
    fn rejects_short_rsa_key() {
        let pair = russh::keys::ssh_key::private::RsaKeypair::random(&mut russh::keys::key::safe_rng(), 1024);
        let key = PublicKey::from(pair.unwrap().public().clone());
        let error = parse_public_key(&key.to_openssh().unwrap()).unwrap_err();
        assert!(error.to_string().contains("1024 bits"), "{error}");
    }
}
