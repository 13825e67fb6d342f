//! Builds the TLS server configuration of a service from its settings in the catalog.
//!
//! The server's reconcilers unseal private keys and keep configurations up to date with the view. `argosy-auth` maps
//! client certificates to accounts.

pub mod algorithms;
mod client_verifier;
mod config;
pub mod crl;
mod identity;
pub mod limits;
mod tickets;

use std::sync::Arc;

use argosy_model::x509::{Certificate, RevocationList};
use argosy_util::error::{Explain, Message};

#[cfg(test)]
mod tests;

pub use config::{ServiceTlsConfig, TlsConfigParams};
pub use identity::{Identity, TlsIdentityError};
pub use tickets::SharedSecret;

/// The reason why a service has no usable TLS configuration.
#[derive(Debug, Clone, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum TlsConfigError {
    #[error("the service has no certificate")]
    NoCertificate,
    #[error("{0}")]
    Issue(#[source] Arc<dyn std::error::Error + Send + Sync>),
    #[error("invalid CA certificate: {0}")]
    Authority(#[source] rustls::Error),
    #[error("failed to set up client certificate verification: {0}")]
    Verifier(#[source] rustls::server::VerifierBuilderError),
    #[error("the service has no usable certificate; create one with `argosy certificate create`")]
    NoUsableCertificate,
    #[error("invalid TLS settings: `tls.{field}` {reason}")]
    Setting { field: String, reason: Message },
    #[error("invalid TLS settings: {0}")]
    Versions(#[source] rustls::Error),
}

/// A CA certificate or CRL that rustls rejects. The message is worded to follow a field name.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum TrustMaterialError {
    #[error("has an unsupported format: {}", describe_crl_error(.0))]
    UnsupportedCrl(#[source] rustls::server::VerifierBuilderError),
    #[error("has an unsupported format: {}", argosy_util::connection::describe(.0))]
    UnsupportedCertificate(#[source] rustls::Error),
    #[error("cannot be used with one of the authority's certificates: {}", argosy_util::connection::describe(.0))]
    UnsupportedIssuer(#[source] rustls::Error),
}

impl Explain for TrustMaterialError {}

fn describe_crl_error(error: &rustls::server::VerifierBuilderError) -> String {
    match error {
        rustls::server::VerifierBuilderError::InvalidCrl(reason) => argosy_util::connection::words(reason),
        other => other.to_string(),
    }
}

/// A callback that returns the current TLS configuration of a service. Called for every handshake.
pub type TlsSource = Arc<dyn Fn() -> Result<Arc<rustls::ServerConfig>, TlsConfigError> + Send + Sync>;

/// Checks that rustls can use a CA certificate as a trust anchor.
///
/// # Errors
/// Fails if rustls does not support the certificate's format.
pub fn check_ca_certificate(certificate: &Certificate) -> Result<(), TrustMaterialError> {
    rustls::RootCertStore::empty()
        .add(certificate.der().to_vec().into())
        .map_err(TrustMaterialError::UnsupportedCertificate)
}

/// Checks that rustls can use a CRL together with the certificates of its CA.
///
/// # Errors
/// Fails if rustls does not support the format of the CRL or of one of the certificates.
pub fn check_crl(certificates: &[Certificate], crl: &RevocationList) -> Result<(), TrustMaterialError> {
    let mut roots = rustls::RootCertStore::empty();
    for certificate in certificates {
        roots
            .add(certificate.der().to_vec().into())
            .map_err(TrustMaterialError::UnsupportedIssuer)?;
    }
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    rustls::server::WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider)
        .with_crls([crl.der().to_vec().into()])
        .build()
        .map(|_| ())
        .map_err(TrustMaterialError::UnsupportedCrl)
}
