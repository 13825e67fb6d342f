//! SSH keys: parsing what an administrator pastes, admitting what a client offers, making host keys.
//!
//! Signatures are verified by russh; which keys an account has is the catalog's.

use argosy_model::catalog::limits::{KEY_BYTES_MAX, TEXT_BYTES_MAX};
use aws_lc_rs::encoding::AsDer;
use russh::keys::ssh_key::private::{Ed25519Keypair, KeypairData};
use russh::keys::ssh_key::{LineEnding, PrivateKey};
use russh::keys::{Algorithm, EcdsaCurve, HashAlg, PublicKey};
use zeroize::Zeroizing;

use super::limits::{RSA_BITS_MAX, RSA_BITS_MIN};
use super::password::{RandomError, random};
use super::ssh_algorithms::DSA;

/// An unacceptable SSH public key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum SshKeyError {
    #[error("the key has {0} bytes, over the limit of {KEY_BYTES_MAX}")]
    TooLarge(usize),
    #[error("this is a private key; keep it secret and give the public one (`.pub`)")]
    PrivateKey,
    #[error("the key holds a line break or another control character; give one line")]
    ControlCharacter,
    #[error(
        "DSA keys are too weak; use ssh-ed25519 (for a partner that has nothing else a service can set `ssh.legacy_dsa`)"
    )]
    Dsa,
    #[error(
        "the line must begin with the key's algorithm, such as `ssh-ed25519`; options are not taken (it begins \
             with `{0}`)"
    )]
    MissingAlgorithm(String),
    #[error("the key could not be read: {0}")]
    Decode(#[source] russh::keys::ssh_key::Error),
    #[error("the comment is over the limit of {TEXT_BYTES_MAX} bytes")]
    CommentTooLong,
    #[error("the RSA key has {0} bits; between {RSA_BITS_MIN} and {RSA_BITS_MAX} are accepted")]
    RsaSize(u32),
    #[error("keys of the kind {0} are not accepted; use ssh-ed25519")]
    UnsupportedAlgorithm(Algorithm),
    #[error("the key could not be written: {0}")]
    Encode(#[source] russh::keys::ssh_key::Error),
}

/// A failure to generate an SSH host key.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum GenerateKeyError {
    #[error("the host key could not be made: {0}")]
    Generate(#[source] russh::keys::ssh_key::Error),
    #[error("the host key could not be written: {0}")]
    Encode(#[source] russh::keys::ssh_key::Error),
    #[error("host keys of the kind `{0}` are not made; choose one of {known}", known = HOST_KEY_ALGORITHMS.join(", "))]
    UnsupportedAlgorithm(String),
    #[error("the RSA key could not be made")]
    GenerateRsa,
    #[error("the RSA key could not be written")]
    EncodeRsa,
    #[error("the RSA key was not read: {0}")]
    DecodeRsa(#[source] russh::keys::Error),
    #[error(transparent)]
    Key(#[from] SshKeyError),
    #[error(transparent)]
    Random(#[from] RandomError),
}

/// The algorithms of [`generate_host_key`], the preferred one first.
pub const HOST_KEY_ALGORITHMS: [&str; 5] = [
    "ssh-ed25519",
    "rsa-sha2-512",
    "ecdsa-sha2-nistp256",
    "ecdsa-sha2-nistp384",
    "ecdsa-sha2-nistp521",
];

/// Parses one line of a `.pub` file: `algorithm base64 [comment]`. Gives the key as `algorithm base64` in the one
/// canonical spelling, and the comment. Options, DSA, RSA under 2048 bits, certificates and anything else are
/// refused with the reason.
pub fn parse_public_key(line: &str) -> Result<(String, String), SshKeyError> {
    parse_users_key(line, false)
}

/// The same for a user's key, which may be DSA where `legacy_dsa`: a service then has that setting.
pub fn parse_users_key(line: &str, legacy_dsa: bool) -> Result<(String, String), SshKeyError> {
    if line.len() > KEY_BYTES_MAX {
        return Err(SshKeyError::TooLarge(line.len()));
    }
    let line = line.trim_matches([' ', '\t', '\r', '\n']);
    if line.contains("PRIVATE KEY") {
        return Err(SshKeyError::PrivateKey);
    }
    if line
        .chars()
        .any(|character| character.is_control() && character != '\t')
    {
        return Err(SshKeyError::ControlCharacter);
    }
    let algorithm = line.split([' ', '\t']).next().unwrap_or_default();
    if algorithm == DSA && !legacy_dsa {
        return Err(SshKeyError::Dsa);
    }
    let known = ["ssh-", "ecdsa-sha2-", "sk-"]
        .iter()
        .any(|prefix| algorithm.starts_with(prefix));
    if !known || algorithm.contains([',', '=', '"']) {
        return Err(SshKeyError::MissingAlgorithm(super::shown_claim(algorithm)));
    }
    let key = PublicKey::from_openssh(line).map_err(SshKeyError::Decode)?;
    let comment = key.comment().as_str().unwrap_or_default().trim().to_owned();
    if comment.len() > TEXT_BYTES_MAX {
        return Err(SshKeyError::CommentTooLong);
    }
    Ok((admit(&key, legacy_dsa)?, comment))
}

/// The canonical `algorithm base64` of a key that is strong enough.
pub(super) fn admit(key: &PublicKey, legacy_dsa: bool) -> Result<String, SshKeyError> {
    match key.algorithm() {
        Algorithm::Dsa if legacy_dsa => {}
        Algorithm::Dsa => return Err(SshKeyError::Dsa),
        Algorithm::Ed25519 | Algorithm::Ecdsa { .. } | Algorithm::SkEd25519 | Algorithm::SkEcdsaSha2NistP256 => {}
        Algorithm::Rsa { .. } => {
            let bits = key.key_data().rsa().map_or(0, |rsa| rsa.key_size());
            if !(RSA_BITS_MIN..=RSA_BITS_MAX).contains(&bits) {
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

/// `SHA256:...`, as ssh-keygen shows it.
pub fn fingerprint(key: &PublicKey) -> String {
    key.fingerprint(HashAlg::Sha256).to_string()
}

/// Makes a host key. `algorithm` is one of [`HOST_KEY_ALGORITHMS`]; RSA keys have 3072 bits. Gives the public half
/// as `algorithm base64` and the private one in OpenSSH's PEM form. RSA takes about a second: call it off the async
/// threads.
pub fn generate_host_key(algorithm: &str) -> Result<(String, Zeroizing<String>), GenerateKeyError> {
    let key = match algorithm {
        "ssh-ed25519" => {
            let seed = Zeroizing::new(random::<32>()?);
            PrivateKey::new(KeypairData::Ed25519(Ed25519Keypair::from_seed(&seed)), "")
                .map_err(GenerateKeyError::Generate)?
        }
        "rsa-sha2-512" | "rsa-sha2-256" | "ssh-rsa" => generate_rsa()?,
        "ecdsa-sha2-nistp256" => generate_ecdsa(EcdsaCurve::NistP256)?,
        "ecdsa-sha2-nistp384" => generate_ecdsa(EcdsaCurve::NistP384)?,
        "ecdsa-sha2-nistp521" => generate_ecdsa(EcdsaCurve::NistP521)?,
        other => {
            return Err(GenerateKeyError::UnsupportedAlgorithm(super::shown_claim(other)));
        }
    };
    let public = admit(key.public_key(), false)?;
    let private = key.to_openssh(LineEnding::LF).map_err(GenerateKeyError::Encode)?;
    Ok((public, private))
}

fn generate_ecdsa(curve: EcdsaCurve) -> Result<PrivateKey, GenerateKeyError> {
    PrivateKey::random(&mut russh::keys::key::safe_rng(), Algorithm::Ecdsa { curve })
        .map_err(GenerateKeyError::Generate)
}

fn generate_rsa() -> Result<PrivateKey, GenerateKeyError> {
    let pair = aws_lc_rs::rsa::KeyPair::generate(aws_lc_rs::rsa::KeySize::Rsa3072)
        .map_err(|_| GenerateKeyError::GenerateRsa)?;
    let der = AsDer::<aws_lc_rs::encoding::Pkcs8V1Der<'_>>::as_der(&pair).map_err(|_| GenerateKeyError::EncodeRsa)?;
    russh::keys::pkcs8::decode_pkcs8(der.as_ref(), None).map_err(GenerateKeyError::DecodeRsa)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::HostIdentity;

    const ED25519: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIB9dG4kjRhQTtWTVzd2t27+t0DEHBPW7iOD23TUiYLio";

    #[test]
    fn a_key_is_read_into_one_spelling_with_its_comment() {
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
    fn what_is_no_acceptable_key_is_refused_with_the_reason() {
        for (line, word) in [
            ("", "algorithm"),
            ("/etc/passwd", "algorithm"),
            ("../../../home/admin/.ssh/authorized_keys", "algorithm"),
            ("ssh-ed25519 /etc/passwd", "read"),
            ("ssh-ed25519 ../../key", "read"),
            ("ssh-ed25519", "read"),
            ("ssh-ed25519 AAAA", "read"),
            ("ssh-dss AAAAB3NzaC1kc3MAAACB", "DSA"),
            (&format!("command=\"rm -rf /\" {ED25519}"), "options"),
            (&format!("{ED25519}\n{ED25519}"), "one line"),
            (&format!("{ED25519} {}", "x".repeat(KEY_BYTES_MAX)), "limit"),
            ("-----BEGIN OPENSSH PRIVATE KEY-----", "private"),
            ("ssh-unknown AAAAC3NzaC1lZDI1NTE5", "read"),
        ] {
            let error = parse_public_key(line).unwrap_err();
            assert!(error.to_string().contains(word), "{line:?}: {error}");
        }
    }

    #[test]
    fn a_short_rsa_key_is_refused() {
        let pair = russh::keys::ssh_key::private::RsaKeypair::random(&mut russh::keys::key::safe_rng(), 1024);
        let key = PublicKey::from(pair.unwrap().public().clone());
        let error = parse_public_key(&key.to_openssh().unwrap()).unwrap_err();
        assert!(error.to_string().contains("1024 bits"), "{error}");
    }

    #[test]
    fn host_keys_are_made_and_read_again() {
        for algorithm in HOST_KEY_ALGORITHMS {
            let (public, private) = generate_host_key(algorithm).unwrap();
            let prefix = algorithm.replace("rsa-sha2-512", "ssh-rsa") + " ";
            assert!(public.starts_with(&prefix), "{public}");
            let read = HostIdentity::parse(&private, None).unwrap();
            assert_eq!(admit(read.key.public_key(), false).unwrap(), public);
        }
        assert!(
            generate_host_key("ssh-dss")
                .unwrap_err()
                .to_string()
                .contains("ssh-ed25519")
        );
    }
}
