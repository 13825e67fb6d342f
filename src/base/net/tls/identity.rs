//! Server certificates with their private keys, and certificate selection by SNI.

use std::sync::Arc;

use argosy_model::x509::Certificate;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;

/// A private key and certificate chain that cannot be used together.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum TlsIdentityError {
    #[error("the unsealed key is not a valid private key")]
    InvalidKey,
    #[error("the private key is not supported: {0}")]
    UnsupportedKey(#[source] rustls::Error),
    #[error("failed to parse the certificate")]
    InvalidCertificate,
    #[error("the private key does not match the certificate")]
    KeyMismatch,
}

/// A certificate chain and private key that a server can present.
#[derive(Debug)]
pub struct Identity {
    key: Arc<CertifiedKey>,
    /// The certificate's DNS names in lower case. A leading `*.` matches exactly one label.
    names: Vec<String>,
}

impl Identity {
    /// Loads a certificate chain and its PEM-encoded private key.
    ///
    /// # Errors
    /// Fails if the key or the leaf certificate is invalid or unsupported, or if they do not match.
    pub fn load(chain: &[Certificate], key_pem: &[u8]) -> Result<Self, TlsIdentityError> {
        let key = PrivateKeyDer::from_pem_slice(key_pem).map_err(|_| TlsIdentityError::InvalidKey)?;
        let signing_key = any_supported_type(&key).map_err(TlsIdentityError::UnsupportedKey)?;

        let metadata = chain.first().and_then(Certificate::metadata);
        let metadata = metadata.ok_or(TlsIdentityError::InvalidCertificate)?;

        // Compare the keys here, because rustls would parse the certificate as a client does, rejecting X.509 v1 and
        // some critical extensions. A certificate that was accepted for this key must be presented, and it is up to the
        // client to validate it.
        if signing_key
            .public_key()
            .is_some_and(|public| public[..] != metadata.spki[..])
        {
            return Err(TlsIdentityError::KeyMismatch);
        }

        let ders = chain
            .iter()
            .map(|certificate| certificate.der().to_vec().into())
            .collect();
        let key = CertifiedKey::new(ders, signing_key);

        let names = metadata.names.iter().filter_map(|name| name.strip_prefix("dns:"));
        Ok(Self {
            key: Arc::new(key),
            names: names.map(str::to_owned).collect(),
        })
    }

    /// Returns the chain and key if the certificate covers `server_name`, the name that a client requested with SNI.
    pub fn key_for(&self, server_name: &str) -> Option<Arc<CertifiedKey>> {
        let matches = self.matches_name(&server_name.to_ascii_lowercase());
        matches.then(|| self.key.clone())
    }

    /// Returns the chain and key.
    pub fn certified_key(&self) -> Arc<CertifiedKey> {
        self.key.clone()
    }

    /// Returns whether the certificate has a DNS name. Clients do not send IP addresses with SNI.
    pub fn has_dns_name(&self) -> bool {
        !self.names.is_empty()
    }

    fn matches_name(&self, server_name: &str) -> bool {
        self.names.iter().any(|name| match name.strip_prefix("*.") {
            Some(parent) => server_name.split_once('.').is_some_and(|(_, rest)| rest == parent),
            None => name == server_name,
        })
    }
}

/// Selects one of a service's certificates for a handshake.
#[derive(Debug)]
pub(super) struct CertResolver(pub(super) Vec<Arc<Identity>>);

impl ResolvesServerCert for CertResolver {
    /// Returns the first certificate that matches the SNI name and uses a signature scheme that the client supports.
    /// Falls back to the first certificate with a supported scheme.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let server_name = hello.server_name().map(str::to_ascii_lowercase);
        let is_supported =
            |identity: &&Arc<Identity>| identity.key.key.choose_scheme(hello.signature_schemes()).is_some();
        let matches_sni = |identity: &&Arc<Identity>| {
            server_name
                .as_ref()
                .is_some_and(|server_name| identity.matches_name(server_name))
        };
        let mut candidates = self.0.iter().filter(is_supported);
        let by_name = candidates.clone().find(matches_sni);
        by_name
            .or_else(|| candidates.next())
            .map(|identity| identity.key.clone())
    }
}
