//! Generation and import of SSH key pairs.

use argosy_util::crypto::{RandomError, random};
use argosy_util::error::explained;
use aws_lc_rs::encoding::AsDer;
use russh::keys::ssh_key::LineEnding;
use russh::keys::ssh_key::private::{Ed25519Keypair, KeypairData};
use russh::keys::{Algorithm, EcdsaCurve, HashAlg, PrivateKey, decode_secret_key};
use zeroize::Zeroizing;

use crate::key_protection::Protection;
use crate::keys;

/// Maximum size of a private key in PEM format, in bytes.
pub const MAX_PRIVATE_KEY_BYTES: usize = 32 * 1024;

/// A failure to generate an SSH host key.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum GenerateKeyError {
    #[error("failed to generate the host key: {0}")]
    Generate(#[source] russh::keys::ssh_key::Error),
    #[error("failed to generate the RSA key")]
    GenerateRsa,
    #[error("failed to encode the RSA key")]
    EncodeRsa,
    #[error("failed to decode the generated RSA key: {0}")]
    DecodeRsa(#[source] russh::keys::Error),
    #[error("the generated host key {0}")]
    Key(#[from] HostKeyImportError),
    #[error(transparent)]
    Random(#[from] RandomError),
}

/// A private key that cannot be a host key. The message follows a field name.
#[explained]
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum HostKeyImportError {
    #[error("has {0} bytes, over the limit of {max}", max = MAX_PRIVATE_KEY_BYTES)]
    TooLarge(usize),
    #[error("is protected by a passphrase")]
    #[hint("give the passphrase too, or remove it with `ssh-keygen -p`")]
    Encrypted,
    #[error("cannot be decrypted: the passphrase is wrong, or the cipher is not supported")]
    #[hint("check the passphrase, or remove it with `ssh-keygen -p`")]
    Undecryptable,
    #[error(
        "uses a cipher that is not supported, or needs too much time or memory to derive its key from the passphrase"
    )]
    #[hint("remove the passphrase with `ssh-keygen -p`")]
    TooCostly,
    #[error("is not a private key in PEM format (OpenSSH, PKCS#8 or PKCS#1)")]
    NotPem,
    #[error("has the key type {0}, which is not supported")]
    #[hint("use Ed25519, ECDSA or RSA")]
    UnsupportedAlgorithm(String),
    #[error("cannot be encoded as an OpenSSH key")]
    Encode,
    #[error(transparent)]
    Key(#[from] keys::SshKeyError),
}

/// Algorithm of a host key to generate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostKeyAlgorithm {
    /// Ed25519, the default.
    Ed25519,
    /// 3072-bit RSA, for clients without elliptic curve support.
    Rsa3072,
    /// ECDSA on NIST P-256, approved by FIPS 140-3.
    EcdsaNistP256,
    /// ECDSA on NIST P-384, approved by FIPS 140-3.
    EcdsaNistP384,
    /// ECDSA on NIST P-521, approved by FIPS 140-3.
    EcdsaNistP521,
}

impl HostKeyAlgorithm {
    /// The algorithm names that the API and CLI document.
    pub const NAMES: [&str; 5] = [
        "ed25519",
        "rsa-3072",
        "ecdsa-nistp256",
        "ecdsa-nistp384",
        "ecdsa-nistp521",
    ];

    /// Parses one of [`NAMES`](Self::NAMES), or the algorithm name of an SSH key line.
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "ed25519" | "ssh-ed25519" => Some(Self::Ed25519),
            "rsa-3072" | "ssh-rsa" | "rsa-sha2-512" => Some(Self::Rsa3072),
            "ecdsa-nistp256" | "ecdsa-sha2-nistp256" => Some(Self::EcdsaNistP256),
            "ecdsa-nistp384" | "ecdsa-sha2-nistp384" => Some(Self::EcdsaNistP384),
            "ecdsa-nistp521" | "ecdsa-sha2-nistp521" => Some(Self::EcdsaNistP521),
            _ => None,
        }
    }
}

/// A host key pair whose private key is not sealed yet.
pub struct KeyPair {
    /// SSH algorithm name, such as `ssh-ed25519` or `rsa-sha2-512`.
    pub algorithm: String,
    /// Public key in the form `algorithm base64`.
    pub public: String,
    /// Private key in OpenSSH PEM format.
    pub private: Zeroizing<String>,
}

/// Generates a key pair. RSA takes about a second, so do not call this on an async runtime thread.
pub fn generate_host_key(algorithm: HostKeyAlgorithm) -> Result<KeyPair, GenerateKeyError> {
    let key = match algorithm {
        HostKeyAlgorithm::Ed25519 => {
            let seed = Zeroizing::new(random::<32>()?);
            PrivateKey::new(KeypairData::Ed25519(Ed25519Keypair::from_seed(&seed)), "")
                .map_err(GenerateKeyError::Generate)?
        }
        HostKeyAlgorithm::Rsa3072 => generate_rsa()?,
        HostKeyAlgorithm::EcdsaNistP256 => generate_ecdsa(EcdsaCurve::NistP256)?,
        HostKeyAlgorithm::EcdsaNistP384 => generate_ecdsa(EcdsaCurve::NistP384)?,
        HostKeyAlgorithm::EcdsaNistP521 => generate_ecdsa(EcdsaCurve::NistP521)?,
    };
    Ok(key_pair(&key)?)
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

/// Imports a private key in PEM format (OpenSSH, PKCS#8 or PKCS#1) or from PuTTY. The error never contains key material.
///
/// Decrypting can take seconds, so do not call this with a passphrase on an async runtime thread.
pub fn import_host_key(pem: &str, passphrase: Option<&str>) -> Result<KeyPair, HostKeyImportError> {
    if pem.len() > MAX_PRIVATE_KEY_BYTES {
        return Err(HostKeyImportError::TooLarge(pem.len()));
    }

    let normalized = crate::certificates::pem::normalize(pem);
    let pem = normalized.as_str();
    let passphrase = passphrase.filter(|passphrase| !passphrase.is_empty());
    let key = match (Protection::of(pem), passphrase) {
        (Protection::None, _) => decode_secret_key(pem, None).map_err(|_| HostKeyImportError::NotPem),
        (_, None) => Err(HostKeyImportError::Encrypted),
        (Protection::TooCostly, _) => Err(HostKeyImportError::TooCostly),
        (Protection::Passphrase, _) => {
            decode_secret_key(pem, passphrase).map_err(|_| HostKeyImportError::Undecryptable)
        }
    };
    key_pair(&key?)
}

/// Signs `message` with a key in OpenSSH format, as `ssh-keygen -Y sign -n NAMESPACE` does.
pub fn sign(private_key: &[u8], namespace: &str, message: &[u8]) -> Result<String, russh::keys::ssh_key::Error> {
    let signature = PrivateKey::from_openssh(private_key)?.sign(namespace, HashAlg::Sha512, message)?;
    signature.to_pem(LineEnding::LF)
}

fn key_pair(key: &PrivateKey) -> Result<KeyPair, HostKeyImportError> {
    let unsupported = |name: &str| Err(HostKeyImportError::UnsupportedAlgorithm(name.to_owned()));
    let algorithm = match key.algorithm() {
        Algorithm::Ed25519 => "ssh-ed25519".to_owned(),
        Algorithm::Rsa { .. } => "rsa-sha2-512".to_owned(),
        algorithm @ Algorithm::Ecdsa { .. } => algorithm.as_str().to_owned(),
        other => return unsupported(other.as_str()),
    };
    let encode_error = |_| HostKeyImportError::Encode;
    // Rejects weak keys by the same rule as for account keys.
    let public = keys::validate(key.public_key(), false)?;
    let mut uncommented = key.clone();
    uncommented.set_comment("");
    let private = uncommented.to_openssh(LineEnding::LF).map_err(encode_error)?;
    Ok(KeyPair {
        algorithm,
        public,
        private,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_keys_can_be_imported() {
        for (algorithm, name) in [
            (HostKeyAlgorithm::Ed25519, "ssh-ed25519"),
            (HostKeyAlgorithm::Rsa3072, "ssh-rsa"),
            (HostKeyAlgorithm::EcdsaNistP256, "ecdsa-sha2-nistp256"),
            (HostKeyAlgorithm::EcdsaNistP384, "ecdsa-sha2-nistp384"),
            (HostKeyAlgorithm::EcdsaNistP521, "ecdsa-sha2-nistp521"),
        ] {
            let pair = generate_host_key(algorithm).unwrap();
            assert!(pair.public.starts_with(name), "{}", pair.public);
            let imported = import_host_key(&pair.private, None).unwrap();
            assert_eq!(imported.public, pair.public);
            assert!(keys::line_fingerprint(&pair.public).starts_with("SHA256:"));
        }
        assert_eq!(HostKeyAlgorithm::from_name("ssh-dss"), None);
    }
}
