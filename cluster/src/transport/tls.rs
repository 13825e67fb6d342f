//! TLS 1.3 client and server configuration, and extraction of the node ID from a peer certificate.
//!
//! This module does not check membership.

use std::sync::Arc;

use ::aws_lc_rs::hmac;
use ::aws_lc_rs::signature::Ed25519KeyPair;
use arc_swap::ArcSwap;
use argosy_util::error::Message;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls13_signature};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, NoServerSessionStorage, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, ServerConfig,
    SignatureScheme,
};
use rustls_pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};

use crate::identity::NodeCertificateError;
use crate::identity::{ClusterId, fingerprint, node_of_certificate};
use crate::{NodeError, NodeId};

const ALPN: &[u8] = b"h2";

/// The name with which a client asks for the certificate of the [`BootstrapKey`].
pub(super) const BOOTSTRAP_NAME: &str = "bootstrap.argosy.invalid";

/// Anyone who reaches a peer port can test guesses against the public key, so a password is not enough.
const MIN_BOOTSTRAP_SECRET_BYTES: usize = 32;

/// The key that all holders of a bootstrap secret derive from it. Both ends of a connection present it.
#[derive(Debug, Clone)]
pub struct BootstrapKey(Arc<CertifiedKey>);

impl BootstrapKey {
    /// Derives an Ed25519 key from `secret`.
    ///
    /// # Errors
    /// Fails if the secret has fewer than 32 bytes.
    pub fn derive(secret: &[u8]) -> Result<Self, NodeError> {
        if secret.len() < MIN_BOOTSTRAP_SECRET_BYTES {
            return Err(NodeError::new(Message::hinted(
                format!("the bootstrap secret must have at least {MIN_BOOTSTRAP_SECRET_BYTES} characters"),
                "create one with `openssl rand -hex 32`",
            )));
        }
        let seed = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), b"argosy bootstrap key 1");
        let pair = Ed25519KeyPair::from_seed_unchecked(seed.as_ref()).map_err(config_error)?;
        let key = PrivatePkcs8KeyDer::from(pair.to_pkcs8v1().map_err(config_error)?.as_ref().to_vec());
        let signer = rcgen::KeyPair::try_from(&key).map_err(config_error)?;
        let params = rcgen::CertificateParams::new([BOOTSTRAP_NAME.to_owned()]).map_err(config_error)?;
        let certificate = params.self_signed(&signer).map_err(config_error)?;
        let certified = CertifiedKey::from_der(vec![certificate.into()], key.into(), &provider());
        Ok(Self(Arc::new(certified.map_err(config_error)?)))
    }

    /// Returns whether the peer that presented `chain` in a completed handshake has this key.
    pub(super) fn is_in(&self, chain: &[CertificateDer<'_>]) -> bool {
        let mut leaves = chain.iter().zip(&self.0.cert);
        leaves
            .next()
            .is_some_and(|(theirs, ours)| fingerprint(theirs) == fingerprint(ours))
    }
}

/// This node's TLS identity. Clones and the configurations built from it share one certificate, which can be replaced.
#[derive(Debug, Clone)]
pub(crate) struct TlsCredentials {
    /// ID of the cluster that peer certificates must name.
    pub(crate) cluster: ClusterId,
    presented: Arc<ArcSwap<CertifiedKey>>,
    pub(super) bootstrap_key: Option<BootstrapKey>,
}

impl TlsCredentials {
    /// Creates credentials. The CA certificate is included in the chain so that a joining node can compare it with the
    /// fingerprint in its token.
    pub(crate) fn new(
        cluster: ClusterId,
        certificate: CertificateDer<'static>,
        authority: CertificateDer<'static>,
        key: PrivatePkcs8KeyDer<'static>,
    ) -> Result<Self, NodeError> {
        let presented = CertifiedKey::from_der(vec![certificate, authority], key.into(), &provider());
        Ok(Self {
            cluster,
            presented: Arc::new(ArcSwap::from_pointee(presented.map_err(config_error)?)),
            bootstrap_key: None,
        })
    }

    /// Creates the credentials of a node that belongs to no cluster yet.
    pub(crate) fn of_empty_node(key: &BootstrapKey) -> Self {
        Self {
            cluster: ClusterId([0; 16]),
            presented: Arc::new(ArcSwap::new(key.0.clone())),
            bootstrap_key: Some(key.clone()),
        }
    }

    /// Makes the server present and accept `bootstrap_key` as well.
    pub(crate) fn with_bootstrap_key(self, bootstrap_key: Option<BootstrapKey>) -> Self {
        Self { bootstrap_key, ..self }
    }

    /// Presents the certificate of `other` in all later handshakes.
    pub(crate) fn replace(&self, other: &Self) {
        self.presented.store(other.presented.load_full());
    }

    /// Returns the fingerprint of the key in use.
    pub(crate) fn fingerprint(&self) -> [u8; 32] {
        let presented = self.presented.load();
        presented.cert.first().map(|leaf| fingerprint(leaf)).unwrap_or_default()
    }

    /// Builds the server configuration. Client certificates are optional.
    pub(super) fn server_config(&self) -> Result<Arc<ServerConfig>, NodeError> {
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(config_error)?
            .with_client_cert_verifier(PeerVerifier::new(None))
            .with_cert_resolver(Arc::new(self.clone()));
        config.alpn_protocols = vec![ALPN.to_vec()];
        // Disable resumption, because a resumed handshake would skip certificate verification.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config))
    }

    /// Builds the client configuration.
    pub(super) fn client_config(&self) -> Result<Arc<ClientConfig>, NodeError> {
        let mut config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(config_error)?
            .dangerous()
            .with_custom_certificate_verifier(PeerVerifier::new(None))
            .with_client_cert_resolver(Arc::new(self.clone()));
        config.alpn_protocols = vec![ALPN.to_vec()];
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config))
    }
}

impl ResolvesServerCert for TlsCredentials {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        match &self.bootstrap_key {
            Some(key) if hello.server_name() == Some(BOOTSTRAP_NAME) => Some(key.0.clone()),
            _ => Some(self.presented.load_full()),
        }
    }
}

impl ResolvesClientCert for TlsCredentials {
    fn resolve(&self, _issuers: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.presented.load_full())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Builds the client configuration for a joining node, which has no certificate and knows only the fingerprint of the
/// CA.
pub(super) fn pinned_client_config(
    cluster: ClusterId,
    ca_fingerprint: [u8; 32],
) -> Result<Arc<ClientConfig>, NodeError> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(config_error)?
        .dangerous()
        .with_custom_certificate_verifier(PeerVerifier::new(Some((cluster, ca_fingerprint))))
        .with_no_client_auth();
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

/// Returns the node ID and fingerprint that the leaf certificate claims. Only the peer table confirms that they belong
/// together.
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

/// Verifies that a peer holds the private key of its certificate.
///
/// Between members, the issuer is irrelevant: the caller must look up [`peer_identity`] in the peer table before it
/// sends or handles a request. A member that missed a rotation of the CA can therefore still connect.
#[derive(Debug)]
struct PeerVerifier {
    /// For a joining node, the cluster that the server must name and the fingerprint of the CA that must have signed it.
    pinned_ca: Option<(ClusterId, [u8; 32])>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl PeerVerifier {
    fn new(pinned_ca: Option<(ClusterId, [u8; 32])>) -> Arc<Self> {
        let algorithms = provider().signature_verification_algorithms;
        Arc::new(Self { pinned_ca, algorithms })
    }
}

impl ClientCertVerifier for PeerVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ServerCertVerifier::verify_tls12_signature(self, message, certificate, signature)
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
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some((pinned_cluster, ca_fingerprint)) = self.pinned_ca else {
            return Ok(ServerCertVerified::assertion());
        };
        let pinned = intermediates
            .iter()
            .find(|certificate| fingerprint(certificate) == ca_fingerprint)
            .ok_or(Error::InvalidCertificate(CertificateError::UnknownIssuer))?;
        let mut roots = RootCertStore::empty();
        roots.add(pinned.clone().into_owned())?;
        let parsed = ParsedCertificate::try_from(end_entity)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], now, self.algorithms.all)?;
        match node_of_certificate(end_entity) {
            Ok((cluster, _)) if cluster == pinned_cluster => Ok(ServerCertVerified::assertion()),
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

fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

fn config_error(error: impl std::fmt::Display) -> NodeError {
    NodeError::new(format!(
        "failed to configure node-to-node TLS with this node's certificate and key: {error}"
    ))
}
