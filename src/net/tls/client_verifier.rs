//! Judges client certificates in a handshake: chain, purpose, time, revocation.
//!
//! webpki does the work but for revocation. It takes a list only with the key that signed it, and refuses whoever was
//! certified by another key of the same authority, as after each renewal with a new one. A list names certificates by
//! issuer and number (RFC 5280, 5.3); that its authority signed it was judged when it came. Who may be late with a new one
//! is an authority's own setting.

use std::sync::Arc;

use argosy_model::catalog::{Authority, ClientCertificates};
use argosy_model::clock::UnixMillis;
use argosy_model::x509::{Certificate, Facts, RevocationList, is_taken_back};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::CryptoProvider;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use rustls_pki_types::{CertificateDer, UnixTime};

use crate::tls::TlsConfigError;

/// Judges by these authorities. A certificate authority without a list revokes nothing: what its certificates are
/// is then not known, and taken as good.
#[derive(Debug)]
struct Clients {
    inner: Arc<dyn ClientCertVerifier>,
    lists: Vec<RevocationList>,
    /// Issuers (in DER) whose lists may not be stale, and from when on they are.
    due: Vec<(Vec<u8>, UnixMillis)>,
}

/// The verifier that settings ask for.
///
/// # Errors
/// No authority is left, or one cannot be used.
pub(super) fn verifier(
    mode: ClientCertificates,
    authorities: &[&Authority],
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, TlsConfigError> {
    if mode == ClientCertificates::Off {
        return Ok(WebPkiClientVerifier::no_client_auth());
    }
    let lists = || authorities.iter().flat_map(|authority| &authority.crls);
    let mut roots = RootCertStore::empty();
    for certificate in authorities.iter().flat_map(|authority| &authority.certificates) {
        if certificate.facts().is_some_and(|facts| is_taken_back(facts, lists())) {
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
    let due = authorities.iter().flat_map(|authority| authority.lists_due());
    Ok(Arc::new(Clients {
        inner,
        lists: lists().cloned().collect(),
        due: due.map(|(issuer, due)| (issuer.to_vec(), due)).collect(),
    }))
}

impl Clients {
    fn revokes(&self, certificate: &Certificate) -> bool {
        let named = |facts: &Facts| {
            self.lists
                .iter()
                .any(|list| list.revokes(&facts.issuer_der, &facts.serial))
        };
        certificate.facts().is_some_and(named)
    }
}

impl ClientCertVerifier for Clients {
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
        // An authority between that is revoked leads nowhere; another certificate of it may.
        let is_good = |one: &&CertificateDer<'_>| !self.revokes(&Certificate::kept(one));
        let above: Vec<CertificateDer<'_>> = intermediates.iter().filter(is_good).cloned().collect();
        let verified = self.inner.verify_client_cert(end_entity, &above, now);
        let verified = verified.map_err(|error| match above.len() < intermediates.len() {
            true => CertificateError::Revoked.into(),
            false => error,
        })?;
        let now = UnixMillis(i64::try_from(now.as_secs().saturating_mul(1000)).unwrap_or(i64::MAX));
        for der in std::iter::once(end_entity).chain(&above) {
            let certificate = Certificate::kept(der);
            let Some(facts) = certificate.facts() else {
                return Err(CertificateError::BadEncoding.into());
            };
            if self.revokes(&certificate) {
                return Err(CertificateError::Revoked.into());
            }
            let is_late = |(issuer, due): &(Vec<u8>, UnixMillis)| *issuer == facts.issuer_der && *due < now;
            if self.due.iter().any(is_late) {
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
