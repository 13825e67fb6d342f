//! TLS 1.3 client and server configuration, and extraction of the node ID from a peer certificate.
//!
//! This module does not check membership.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls13_signature};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, ServerConfig,
    SignatureScheme,
};
use rustls_pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};

use crate::identity::NodeCertificateError;
use crate::identity::{ClusterId, fingerprint, node_of_certificate};
use crate::{NodeError, NodeId};

const ALPN: &[u8] = b"h2";

/// This node's TLS identity and the CA that it trusts.
pub(crate) struct TlsCredentials {
    /// ID of the cluster that peer certificates must name.
    pub(crate) cluster: ClusterId,
    /// This node's certificate.
    pub(crate) certificate: CertificateDer<'static>,
    /// Certificate of the cluster CA. It is included in the chain so that a joining node can compare it with the
    /// fingerprint in its token.
    pub(crate) authority: CertificateDer<'static>,
    /// This node's private key.
    pub(crate) key: PrivatePkcs8KeyDer<'static>,
}

impl TlsCredentials {
    fn chain(&self) -> Vec<CertificateDer<'static>> {
        vec![self.certificate.clone(), self.authority.clone()]
    }

    /// Builds the server configuration. Client certificates are optional, but must be signed by the cluster CA if
    /// presented.
    pub(super) fn server_config(&self) -> Result<Arc<ServerConfig>, NodeError> {
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots(&self.authority)?), provider())
            .allow_unauthenticated()
            .build()
            .map_err(config_error)?;
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(config_error)?
            .with_client_cert_verifier(verifier)
            .with_single_cert(self.chain(), self.key.clone_key().into())
            .map_err(config_error)?;
        config.alpn_protocols = vec![ALPN.to_vec()];
        // Disable resumption, because a resumed handshake would skip certificate verification.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config))
    }

    /// Builds the client configuration.
    pub(super) fn client_config(&self) -> Result<Arc<ClientConfig>, NodeError> {
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots(&self.authority)?), provider())
            .build()
            .map_err(config_error)?;
        let mut config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(config_error)?
            .with_webpki_verifier(verifier)
            .with_client_auth_cert(self.chain(), self.key.clone_key().into())
            .map_err(config_error)?;
        config.alpn_protocols = vec![ALPN.to_vec()];
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config))
    }
}

/// Builds the client configuration for a joining node, which has no certificate and knows only the fingerprint of the
/// CA.
pub(super) fn pinned_client_config(
    cluster: ClusterId,
    ca_fingerprint: [u8; 32],
) -> Result<Arc<ClientConfig>, NodeError> {
    let provider = provider();
    let verifier = PinnedCaVerifier {
        cluster,
        ca_fingerprint,
        algorithms: provider.signature_verification_algorithms,
    };
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(config_error)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

/// Returns the node ID and fingerprint of the leaf certificate of an already verified chain.
pub(super) fn peer_identity(
    cluster: ClusterId,
    chain: &[CertificateDer<'_>],
) -> Result<(NodeId, [u8; 32]), NodeCertificateError> {
    let certificate = chain.first().ok_or(NodeCertificateError::Missing)?;
    let (named, node) = node_of_certificate(certificate)?;
    if named != cluster {
        return Err(NodeCertificateError::OtherCluster {
            found: named,
            expected: cluster,
        });
    }
    Ok((node, fingerprint(certificate)))
}

/// Accepts a server certificate that names the cluster and is signed by the CA with the pinned fingerprint.
#[derive(Debug)]
struct PinnedCaVerifier {
    cluster: ClusterId,
    ca_fingerprint: [u8; 32],
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for PinnedCaVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let pinned = intermediates
            .iter()
            .find(|certificate| fingerprint(certificate) == self.ca_fingerprint)
            .ok_or(Error::InvalidCertificate(CertificateError::UnknownIssuer))?;
        let mut roots = RootCertStore::empty();
        roots.add(pinned.clone().into_owned())?;
        let parsed = ParsedCertificate::try_from(end_entity)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], now, self.algorithms.all)?;
        match node_of_certificate(end_entity) {
            Ok((cluster, _)) if cluster == self.cluster => Ok(ServerCertVerified::assertion()),
            _ => Err(Error::InvalidCertificate(CertificateError::NotValidForName)),
        }
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("only TLS 1.3 is supported between nodes".into()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }

    fn root_hint_subjects(&self) -> Option<&[DistinguishedName]> {
        None
    }
}

fn roots(authority: &CertificateDer<'static>) -> Result<RootCertStore, NodeError> {
    let mut roots = RootCertStore::empty();
    roots.add(authority.clone()).map_err(config_error)?;
    Ok(roots)
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

fn config_error(error: impl std::fmt::Display) -> NodeError {
    NodeError(format!(
        "failed to configure node-to-node TLS with this node's certificate and key: {error}"
    ))
}
