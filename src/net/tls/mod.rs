//! TLS of services: from the catalog's settings to a configuration for handshakes.
//!
//! Opening sealed keys and keeping configurations as the view has them is left to `reconcile`; whose a client's
//! certificate is, to `auth`.

pub mod algorithms;
mod client_verifier;
mod config;
mod identity;
pub mod limits;
mod tickets;

use std::sync::Arc;

use argosy_model::x509::{Certificate, RevocationList};

#[cfg(test)]
mod tests;

pub use config::{Built, Ingredients};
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
    #[error("an authority's certificate cannot be used: {0}")]
    Authority(#[source] rustls::Error),
    #[error("client certificates cannot be judged: {0}")]
    Verifier(#[source] rustls::server::VerifierBuilderError),
    #[error("none of its certificates is usable; give it one: argosy certificate create")]
    NoUsableCertificate,
    #[error("its settings cannot be used: `tls.{field}` {reason}")]
    Setting { field: String, reason: String },
    #[error("its settings cannot be used: {0}")]
    Versions(#[source] rustls::Error),
}

/// A CA certificate or revocation list that rustls rejects. The message follows a field name.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum TrustMaterialError {
    #[error("is of a form that is not supported: {0}")]
    UnsupportedCrl(#[source] rustls::server::VerifierBuilderError),
    #[error("is of a form that is not supported: {0}")]
    UnsupportedCertificate(#[source] rustls::Error),
    #[error("cannot be used with a certificate of its authority: {0}")]
    UnsupportedIssuer(#[source] rustls::Error),
}

/// Gives the configuration for the next handshake of a service, read at each; `Err` says why there is none.
pub type TlsSource = Arc<dyn Fn() -> Result<Arc<rustls::ServerConfig>, TlsConfigError> + Send + Sync>;

/// Whether handshakes can be made with this certificate of an authority.
///
/// # Errors
/// A clause: `is of a form that ...`.
pub fn takes_authority(certificate: &Certificate) -> Result<(), TrustMaterialError> {
    rustls::RootCertStore::empty()
        .add(certificate.der().to_vec().into())
        .map_err(TrustMaterialError::UnsupportedCertificate)
}

/// Whether handshakes can be made with this revocation list of an authority.
///
/// # Errors
/// A clause: `is of a form that ...`.
pub fn takes_list(certificates: &[Certificate], list: &RevocationList) -> Result<(), TrustMaterialError> {
    let mut roots = rustls::RootCertStore::empty();
    for certificate in certificates {
        roots
            .add(certificate.der().to_vec().into())
            .map_err(TrustMaterialError::UnsupportedIssuer)?;
    }
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    rustls::server::WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider)
        .with_crls([list.der().to_vec().into()])
        .build()
        .map(|_| ())
        .map_err(TrustMaterialError::UnsupportedCrl)
}
