//! Verifies client certificates during the handshake: chain, key usage, validity period and revocation.
//!
//! webpki checks everything except revocation. It accepts a CRL only with the key that signed it, so it would reject
//! certificates issued by another key of the same CA, as happens after every CA key rollover. Instead, this module
//! matches CRL entries by issuer and serial number (RFC 5280, section 5.3). The signature of a CRL was verified when
//! the CRL was added. Each authority has a setting that determines whether a stale CRL is accepted.

use std::sync::Arc;

use argosy_model::catalog::{Authority, ClientCertificates};
use argosy_model::clock::UnixMillis;
use argosy_model::x509::{Certificate, CertificateMetadata, RevocationList, is_anchor_revoked};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::CryptoProvider;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use rustls_pki_types::{CertificateDer, UnixTime};

use crate::tls::TlsConfigError;

/// A client certificate verifier that adds CRL checks. If a CA has no CRL, the revocation status of its certificates is
/// unknown and they are accepted.
#[derive(Debug)]
struct CrlVerifier {
    inner: Arc<dyn ClientCertVerifier>,
    crls: Vec<RevocationList>,
    /// The issuer (in DER) and next update time of each CRL that must not be stale.
    next_updates: Vec<(Vec<u8>, UnixMillis)>,
}

/// Builds the client certificate verifier for `mode`.
///
/// # Errors
/// Fails if there is no unrevoked CA certificate, or if one is unusable.
pub(super) fn verifier(
    mode: ClientCertificates,
    authorities: &[&Authority],
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, TlsConfigError> {
    if mode == ClientCertificates::Off {
        return Ok(WebPkiClientVerifier::no_client_auth());
    }

    let crls = || authorities.iter().flat_map(|authority| &authority.crls);
    let mut roots = RootCertStore::empty();
    for certificate in authorities.iter().flat_map(|authority| &authority.certificates) {
        if certificate
            .metadata()
            .is_some_and(|metadata| is_anchor_revoked(metadata, crls()))
        {
            continue;
        }
        roots
            .add(certificate.der().to_vec().into())
            .map_err(TlsConfigError::Authority)?;
    }

    let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone());
    let builder = match mode {
        ClientCertificates::Required => builder,
        _ => builder.allow_unauthenticated(),
    };
    let inner = builder.build().map_err(TlsConfigError::Verifier)?;

    let next_updates = authorities.iter().flat_map(|authority| authority.crl_deadlines());
    Ok(Arc::new(CrlVerifier {
        inner,
        crls: crls().cloned().collect(),
        next_updates: next_updates
            .map(|(issuer, next_update)| (issuer.to_vec(), next_update))
            .collect(),
    }))
}

impl CrlVerifier {
    fn is_revoked(&self, certificate: &Certificate) -> bool {
        let is_listed = |metadata: &CertificateMetadata| {
            self.crls
                .iter()
                .any(|crl| crl.revokes(&metadata.issuer_der, &metadata.serial))
        };
        certificate.metadata().is_some_and(is_listed)
    }
}

impl ClientCertVerifier for CrlVerifier {
    fn offer_client_auth(&self) -> bool {
        self.inner.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.inner.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        // Skip revoked intermediates. The chain may still verify through another certificate of the same CA.
        let not_revoked = |certificate: &&CertificateDer<'_>| !self.is_revoked(&Certificate::from_stored(certificate));
        let unrevoked: Vec<CertificateDer<'_>> = intermediates.iter().filter(not_revoked).cloned().collect();

        let verified = self.inner.verify_client_cert(end_entity, &unrevoked, now);
        let verified = verified.map_err(|error| {
            if unrevoked.len() < intermediates.len() {
                CertificateError::Revoked.into()
            } else {
                error
            }
        })?;

        let now = UnixMillis(i64::try_from(now.as_secs().saturating_mul(1000)).unwrap_or(i64::MAX));
        for der in std::iter::once(end_entity).chain(&unrevoked) {
            let certificate = Certificate::from_stored(der);
            let Some(metadata) = certificate.metadata() else {
                return Err(CertificateError::BadEncoding.into());
            };
            if self.is_revoked(&certificate) {
                return Err(CertificateError::Revoked.into());
            }

            let is_stale =
                |(issuer, next_update): &(Vec<u8>, UnixMillis)| *issuer == metadata.issuer_der && *next_update < now;
            if self.next_updates.iter().any(is_stale) {
                return Err(CertificateError::ExpiredRevocationList.into());
            }
        }

        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}
