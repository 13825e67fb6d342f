//! Verifies a server's certificate by its fingerprint, or else by its CA.

use std::sync::Arc;

use argosy_model::catalog::ClientTls;
use argosy_util::connection::UntrustedCertificate;
use argosy_util::crypto::sha256;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::{CertificateError, DigitallySignedStruct, Error, OtherError, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use super::{RequestError, root_store, system_roots};

/// Returns the verifier for the server that `tls` describes. It rejects a certificate with an [`UntrustedCertificate`].
///
/// # Errors
/// Fails if no certificate is pinned and there is no usable CA certificate to trust.
pub fn server_verifier(tls: &ClientTls) -> Result<Arc<dyn ServerCertVerifier>, RequestError> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let algorithms = provider.signature_verification_algorithms;

    let pins = tls.pins()?;
    let trust = if pins.is_empty() {
        let roots = match tls.authorities()?.as_slice() {
            [] => system_roots()?,
            authorities => root_store(authorities)?,
        };
        let verifier = WebPkiServerVerifier::builder_with_provider(roots, provider).build();
        Trust::Authorities(verifier.map_err(|error| Error::General(error.to_string()))?)
    } else {
        Trust::Pins(pins)
    };

    Ok(Arc::new(Verifier { trust, algorithms }))
}

#[derive(Debug)]
enum Trust {
    /// SHA-256 fingerprints. Like a host key, such a certificate needs no issuer, name or period of validity.
    Pins(Vec<[u8; 32]>),
    Authorities(Arc<WebPkiServerVerifier>),
}

#[derive(Debug)]
struct Verifier {
    trust: Trust,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let fingerprint = sha256(end_entity);
        let cause = match &self.trust {
            Trust::Pins(pins) if pins.contains(&fingerprint) => return Ok(ServerCertVerified::assertion()),
            Trust::Pins(_) => None,
            Trust::Authorities(verifier) => {
                match verifier.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now) {
                    Err(Error::InvalidCertificate(cause)) => Some(cause),
                    result => return result,
                }
            }
        };

        let untrusted = UntrustedCertificate {
            fingerprint: hex::encode(fingerprint),
            cause,
        };
        Err(CertificateError::Other(OtherError(Arc::new(untrusted))).into())
    }

    // A certificate is public, so only these signatures prove that the server has its key.
    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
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

#[cfg(test)]
mod tests {
    use std::io;

    use argosy_util::connection::untrusted_certificate;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
    use rustls::sign::{CertifiedKey, SingleCertAndKey};
    use rustls::version::{TLS12, TLS13};
    use rustls::{ServerConfig, SupportedProtocolVersion};
    use rustls_pki_types::PrivateKeyDer;
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;
    use crate::outbound::client_config;

    /// Connects to a server that presents `certificate` and signs with `key`.
    async fn connect(
        tls: &ClientTls,
        certificate: &rcgen::Certificate,
        key: &KeyPair,
        version: &'static SupportedProtocolVersion,
    ) -> io::Result<()> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        let key = provider.key_provider.load_private_key(key).unwrap();
        let identity = CertifiedKey::new(vec![certificate.der().clone()], key);
        let server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[version])
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));

        let (near, far) = tokio::io::duplex(65_536);
        let acceptor = TlsAcceptor::from(Arc::new(server));
        let connector = TlsConnector::from(Arc::new(client_config(tls, None).unwrap()));
        let name = ServerName::try_from("localhost").unwrap();
        let (connected, _) = tokio::join!(connector.connect(name, near), acceptor.accept(far));
        connected.map(drop)
    }

    #[tokio::test]
    async fn pin_accepts_only_the_holder_of_that_certificate() {
        // A CA certificate, as `openssl req -x509` makes one, that is also expired and for another name.
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec!["other.example".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(2020, 1, 1);
        let certificate = params.self_signed(&key).unwrap();
        let fingerprint = hex::encode(sha256(certificate.der()));
        let other = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();

        let by_ca = ClientTls {
            ca_certificates: Some(other.cert.pem()),
            ..ClientTls::default()
        };
        let pinned = ClientTls {
            pinned_certificates: vec![fingerprint.to_uppercase()],
            ..by_ca.clone()
        };
        for version in [&TLS12, &TLS13] {
            connect(&by_ca, &other.cert, &other.signing_key, version).await.unwrap();
            let error = connect(&by_ca, &certificate, &key, version).await.unwrap_err();
            assert_eq!(untrusted_certificate(&error).unwrap().fingerprint, fingerprint);

            connect(&pinned, &certificate, &key, version).await.unwrap();

            let replaced = connect(&pinned, &other.cert, &other.signing_key, version).await;
            assert!(untrusted_certificate(&replaced.unwrap_err()).unwrap().cause.is_none());

            let copied = connect(&pinned, &certificate, &other.signing_key, version).await;
            let bad_signature = Error::from(CertificateError::BadSignature);
            assert_eq!(
                argosy_util::connection::tls_cause(&copied.unwrap_err()),
                Some(&bad_signature)
            );
        }
    }
}
