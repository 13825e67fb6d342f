//! TLS 1.3 between nodes and gateways, with pinned raw public keys (RFC 7250).
//!
//! No certificate of the cluster is involved, so a gateway's key is worthless on the peer port and the admin port.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use argosy_crypto::gateway::{PrivateKey, PublicKey};
use argosy_net::{Tunnel, TunnelTransport, enable_keepalive};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{AlwaysResolvesServerRawPublicKeys, NoServerSessionStorage};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme,
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::limits::BUFFER_BYTES;

const ALPN: &[u8] = b"argosy-gateway/1";
/// What precedes an Ed25519 key in a `SubjectPublicKeyInfo` (RFC 8410, section 4).
const KEY_PREFIX: &[u8] = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";

/// Offers only the fastest cipher, because most of a tunnel's bytes are encrypted a second time.
fn provider() -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider {
        cipher_suites: vec![aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256],
        ..aws_lc_rs::default_provider()
    })
}

/// Builds a gateway's configuration, which accepts only `node_key`.
pub fn server_config(key: &PrivateKey, node_key: PublicKey) -> Result<Arc<ServerConfig>, Error> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(Pinned::new(Some(node_key)))
        .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(certified(key)?)));
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

/// Builds a node's configuration. Without `gateway_key` it accepts any key, and is good only for an enrollment.
pub fn client_config(key: &PrivateKey, gateway_key: Option<PublicKey>) -> Result<Arc<ClientConfig>, Error> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Pinned::new(gateway_key))
        .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(certified(key)?)));
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

/// Performs a gateway's part of the handshake. The caller must limit the time.
pub async fn accept(config: Arc<ServerConfig>, socket: TcpStream) -> io::Result<Tunnel> {
    socket.set_nodelay(true)?;
    limit_unsent(&socket)?;
    let transport = TunnelTransport::new(Arc::new(socket));
    Ok(Tunnel(TlsAcceptor::from(config).accept(transport).await?.into()))
}

/// Performs a node's part of the handshake. The caller must limit the time.
pub async fn connect(config: Arc<ClientConfig>, socket: TcpStream) -> io::Result<Tunnel> {
    enable_keepalive(&socket)?;
    limit_unsent(&socket)?;
    // An address is not sent, and the key identifies the gateway.
    let name = ServerName::from(Ipv4Addr::UNSPECIFIED);
    let transport = TunnelTransport::new(Arc::new(socket));
    Ok(Tunnel(
        TlsConnector::from(config).connect(name, transport).await?.into(),
    ))
}

/// Keeps the kernel from queueing much more than the network can carry.
pub(crate) fn limit_unsent(socket: &TcpStream) -> io::Result<()> {
    argosy_util::os::limit_unsent(socket, BUFFER_BYTES)
}

/// Returns the authenticated public key of the other end.
pub fn peer_key(tunnel: &Tunnel) -> Option<PublicKey> {
    parse_key(tunnel.0.get_ref().1.peer_certificates()?.first()?)
}

fn parse_key(encoded: &[u8]) -> Option<PublicKey> {
    encoded.strip_prefix(KEY_PREFIX)?.try_into().ok()
}

fn certified(key: &PrivateKey) -> Result<Arc<CertifiedKey>, Error> {
    let signer = aws_lc_rs::sign::any_eddsa_type(&key.to_pkcs8().unwrap_or_default().into())?;
    let public = [KEY_PREFIX, &key.public()].concat();
    Ok(Arc::new(CertifiedKey::new(vec![public.into()], signer)))
}

/// Accepts one key, or with `None` any Ed25519 key.
#[derive(Debug)]
struct Pinned {
    key: Option<PublicKey>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Pinned {
    fn new(key: Option<PublicKey>) -> Arc<Self> {
        let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
        Arc::new(Self { key, algorithms })
    }

    fn check(&self, presented: &[u8]) -> Result<(), Error> {
        let accepted = parse_key(presented).filter(|presented| self.key.is_none_or(|key| key == *presented));
        accepted
            .map(drop)
            .ok_or(CertificateError::ApplicationVerificationFailure.into())
    }
}

/// The methods that the verifiers of both sides share.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(rustls::PeerIncompatible::Tls12NotOffered.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            key: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature_with_raw_key(message, &key.as_ref().into(), signature, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(key).map(|()| ServerCertVerified::assertion())
    }

    verify_signatures!();
}

impl ClientCertVerifier for Pinned {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(key).map(|()| ClientCertVerified::assertion())
    }

    verify_signatures!();
}
