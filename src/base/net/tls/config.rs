//! Assembles the rustls configuration of a service from its certificates, settings and trusted CAs.

use std::sync::Arc;

use argosy_model::catalog::{Authority, ClientCertificates, TlsSettings};
use argosy_model::clock::Clock;
use argosy_model::ids::Name;
use argosy_util::crypto::sha256;
use rustls::ServerConfig;

use super::identity::{CertResolver, Identity};
use super::tickets::{SharedSecret, Ticketer, TlsSessionCache};
use super::{algorithms, client_verifier};
use crate::tls::TlsConfigError;

/// The inputs to a TLS configuration.
pub struct TlsConfigParams<'a> {
    /// The service's name.
    pub service: &'a Name,
    /// The ALPN protocols, most preferred first. Empty disables ALPN.
    pub alpn_protocols: &'a [&'a [u8]],
    /// The service's TLS settings.
    pub settings: &'a TlsSettings,
    /// The certificates in the settings that could be loaded, in the configured order.
    pub identities: Vec<Arc<Identity>>,
    /// The CAs that the settings refer to.
    pub authorities: Vec<&'a Authority>,
    /// The source of session ticket keys.
    pub secret: SharedSecret,
    /// The clock that determines the age of session tickets.
    pub clock: Clock,
}

/// A rustls configuration and the state that carries over when it is rebuilt.
#[derive(Clone)]
pub struct ServiceTlsConfig {
    /// The configuration for handshakes.
    pub config: Arc<ServerConfig>,
    trust_digest: [u8; 32],
    sessions: Arc<TlsSessionCache>,
}

impl ServiceTlsConfig {
    /// Builds a configuration. The session cache of `previous` is retained if the trust settings are unchanged.
    ///
    /// # Errors
    /// Fails if there is no usable certificate, or if the settings or CAs are invalid.
    pub fn new(params: TlsConfigParams<'_>, previous: Option<&Self>) -> Result<Self, TlsConfigError> {
        let settings = params.settings;
        if params.identities.is_empty() {
            return Err(TlsConfigError::NoUsableCertificate);
        }

        let provider = algorithms::provider(settings, &[]).map_err(|error| TlsConfigError::Setting {
            field: error.field.to_string(),
            reason: error.reason,
        })?;
        let verifier = client_verifier::verifier(settings.client_certificates, &params.authorities, &provider)?;
        let digest = trust_digest(settings.client_certificates, &params.authorities);

        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&algorithms::versions(settings))
            .map_err(TlsConfigError::Versions)?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(CertResolver(params.identities)));
        let sessions = match previous {
            Some(previous) if previous.trust_digest == digest => previous.sessions.clone(),
            _ => Arc::new(TlsSessionCache::default()),
        };

        config.session_storage = sessions.clone();
        let service = params.service.as_str();
        config.ticketer = Arc::new(Ticketer::new(params.secret, params.clock, service, &digest));
        config.alpn_protocols = params.alpn_protocols.iter().map(|protocol| protocol.to_vec()).collect();
        // Use the server's order of preference.
        config.ignore_client_order = true;

        Ok(Self {
            config: Arc::new(config),
            trust_digest: digest,
            sessions,
        })
    }
}

/// Returns a digest of the trust settings: the client certificate mode, and the certificates, CRLs and stale CRL policy
/// of each CA.
fn trust_digest(mode: ClientCertificates, authorities: &[&Authority]) -> [u8; 32] {
    let mut bytes = vec![match mode {
        ClientCertificates::Off => 0,
        ClientCertificates::Optional => 1,
        ClientCertificates::Required => 2,
    }];
    if mode == ClientCertificates::Off {
        return sha256(&bytes);
    }

    let mut authority_digests: Vec<Vec<u8>> = authorities
        .iter()
        .map(|authority| {
            let mut digests: Vec<Vec<u8>> = Vec::new();
            digests.extend(
                authority
                    .certificates
                    .iter()
                    .map(|certificate| [&b"c"[..], &sha256(certificate.der())].concat()),
            );
            digests.extend(
                authority
                    .crls
                    .iter()
                    .map(|crl| [&b"r"[..], &sha256(crl.der())].concat()),
            );
            digests.sort();
            digests.push(vec![u8::from(authority.allow_stale_crl)]);
            sha256(&digests.concat()).to_vec()
        })
        .collect();
    authority_digests.sort();

    bytes.extend(authority_digests.concat());
    sha256(&bytes)
}
