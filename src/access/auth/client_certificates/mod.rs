//! Validation of TLS client certificates, at login and for the lifetime of the session.
//!
//! The handshake has already verified the chain and that the client holds the private key. The catalog defines which
//! CAs a service trusts and which certificates are revoked. A resumed TLS session skips the handshake's verification,
//! but the checks in this module still apply to it.
//!
//! An out-of-date CRL blocks new connections but does not close existing sessions, because it does not mean that a
//! certificate was revoked.

use std::net::IpAddr;
use std::sync::Arc;

use argosy_model::catalog::{Account, Authority, AuthorityKind, ClientCertificates, Service, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::x509::{Certificate, ClientCertificate, is_anchor_revoked};
use argosy_session::{Credential, Principal};

use super::methods::authenticate_key_credential;
use super::{AuthError, Authenticator};

impl Authenticator {
    /// Validates the chain (leaf first) that a client presented to `service`, using the latest view. Returns `None` if
    /// the chain is empty.
    ///
    /// # Errors
    /// Fails if the chain does not lead to a CA that the service trusts, or if one of its certificates is revoked or
    /// expired.
    pub fn verify_client_chain(
        &self,
        chain: &[rustls_pki_types::CertificateDer<'_>],
        service: &Name,
    ) -> Result<Option<Arc<ClientCertificate>>, AuthError> {
        if chain.is_empty() {
            return Ok(None);
        }

        let chain: Result<Vec<_>, _> = chain.iter().map(|der| Certificate::parse(der)).collect();
        let chain = chain.map_err(AuthError::InvalidCertificate)?;

        let view = self.inner.node.view();
        let Some(object) = view.services.get(service) else {
            return Err(AuthError::ServiceRemoved);
        };

        let authorities: Vec<_> = trusted_authorities(&view, &object.spec).collect();
        let anchors = authorities
            .iter()
            .flat_map(|(name, authority)| authority.certificates.iter().map(move |anchor| (*name, anchor)));
        let certificate = ClientCertificate::from_chain(&chain, anchors)?;

        let now = self.inner.node.clock.now();
        check_trusted(&view, service, &certificate, now)?;
        let authorities = authorities.iter().map(|(_, authority)| *authority);
        check_crl_freshness(authorities, &certificate, now)?;

        Ok(Some(Arc::new(certificate)))
    }

    /// Checks that a certificate returned by [`verify_client_chain`](Self::verify_client_chain) authenticates the
    /// account `username` on `service`.
    ///
    /// The certificate counts as a key. [`combine_credentials`](Self::combine_credentials) decides whether it completes
    /// the login.
    pub fn authenticate_client_certificate(
        &self,
        username: &str,
        certificate: &Arc<ClientCertificate>,
        service: &Name,
        client_ip: IpAddr,
    ) -> Result<Principal, AuthError> {
        self.check_key_lockout(username, client_ip)?;
        let view = self.inner.node.view();
        let context = self.auth_context(&view, service, client_ip);
        self.check_staleness()?;
        authenticate_key_credential(&context, username, Credential::ClientCertificate(certificate.clone()))
    }

    /// Appends the certificate's error, if any, to the `reason` for a failed login that is recorded in the journal.
    ///
    /// A client whose certificate is not accepted falls back to password authentication, and the password error alone
    /// would hide the original problem.
    pub fn append_certificate_error(
        &self,
        reason: String,
        username: &str,
        certificate: &Arc<ClientCertificate>,
        (service, client_ip): (&Name, IpAddr),
    ) -> String {
        match self.authenticate_client_certificate(username, certificate, service, client_ip) {
            // The name may belong to a user of an identity provider.
            Err(AuthError::UnknownAccount) => reason,
            Err(error) if error.to_string() != reason => format!("{reason}; client certificate: {error}"),
            _ => reason,
        }
    }

    /// Fails if `service` requires a client certificate and `principal` has none.
    ///
    /// This can happen if the connection was opened before the service started to require certificates.
    pub fn check_required_certificate(&self, principal: &Principal, service: &Name) -> Result<(), AuthError> {
        let view = self.inner.node.view();
        let required = view.services.get(service).is_some_and(|service| {
            service.spec.kind.is_tls() && service.spec.tls.client_certificates == ClientCertificates::Required
        });
        if required && !principal.credential.has_client_certificate() {
            return Err(AuthError::ClientCertificateRequired);
        }
        Ok(())
    }
}

/// Returns the CAs that `service` trusts to issue client certificates.
fn trusted_authorities<'a>(view: &'a View, service: &'a Service) -> impl Iterator<Item = (&'a Name, &'a Authority)> {
    let names = service.tls.authorities.iter();
    names
        .filter_map(|name| {
            view.authorities
                .get(name.name())
                .map(|object| (name.name(), &object.spec))
        })
        .filter(|(_, authority)| authority.kind == AuthorityKind::TlsClient)
}

/// Checks that `service` trusts the certificate at `now`.
///
/// Succeeds if the service no longer exists; the caller must check for that separately.
pub(super) fn check_trusted(
    view: &View,
    service: &Name,
    certificate: &ClientCertificate,
    now: UnixMillis,
) -> Result<(), AuthError> {
    let Some(service) = view.services.get(service) else {
        return Ok(());
    };
    if service.spec.tls.client_certificates == ClientCertificates::Off {
        return Err(AuthError::ClientCertificatesOff);
    }

    let authorities: Vec<&Authority> = trusted_authorities(view, &service.spec)
        .map(|(_, authority)| authority)
        .collect();
    let crls = || authorities.iter().flat_map(|authority| &authority.crls);
    let is_revoked = |(issuer, serial): &(Vec<u8>, Vec<u8>)| crls().any(|crl| crl.revokes(issuer, serial));

    let anchors = authorities.iter().flat_map(|authority| &authority.certificates);
    let anchors = anchors.filter_map(Certificate::metadata);
    let mut anchors = anchors
        .filter(|anchor| anchor.subject_and_key_hash() == certificate.anchor)
        .peekable();
    let is_trusted = anchors.peek().is_some();

    // A trust anchor can itself be revoked by the CA that issued it.
    if certificate.path.iter().any(is_revoked)
        || (is_trusted && anchors.all(|anchor| is_anchor_revoked(anchor, crls())))
    {
        return Err(AuthError::CertificateRevoked);
    }
    if !is_trusted {
        return Err(AuthError::UntrustedAuthority);
    }

    if now < certificate.not_before {
        return Err(AuthError::CertificateNotYetValid);
    }
    // `not_after` is inclusive: the certificate is valid until the end of that second.
    if now.0 >= certificate.not_after.0.saturating_add(1000) {
        return Err(AuthError::CertificateExpired);
    }

    Ok(())
}

/// Fails if a CRL that covers the certificate's chain is out of date, unless its CA allows stale CRLs.
///
/// The handshake makes the same check, but not for resumed sessions. Each resumption issues a new ticket, so without
/// this check a client could bypass a stale CRL indefinitely.
fn check_crl_freshness<'a>(
    authorities: impl Iterator<Item = &'a Authority>,
    certificate: &ClientCertificate,
    now: UnixMillis,
) -> Result<(), AuthError> {
    let covers_chain = |crl_issuer: &[u8]| {
        certificate
            .path
            .iter()
            .any(|(issuer, _)| issuer.as_slice() == crl_issuer)
    };
    let mut deadlines = authorities.flat_map(Authority::crl_deadlines);
    if deadlines.any(|(issuer, next_update)| next_update < now && covers_chain(issuer)) {
        return Err(AuthError::StaleCrl);
    }
    Ok(())
}

/// Like [`check_trusted`], for a certificate that was presented but not used to log in. Succeeds if the service no
/// longer requests client certificates.
pub(super) fn check_presented(
    view: &View,
    service: &Name,
    certificate: &ClientCertificate,
    now: UnixMillis,
) -> Result<(), AuthError> {
    let object = view.services.get(service);
    match object.map(|service| service.spec.tls.client_certificates) {
        None | Some(ClientCertificates::Off) => Ok(()),
        Some(_) => check_trusted(view, service, certificate, now),
    }
}

/// Checks that one of the account's certificate rules matches the certificate.
pub(super) fn check_authorized(account: &Account, certificate: &ClientCertificate) -> Result<(), AuthError> {
    let matches = account.certificates.iter().any(|rule| rule.matches(certificate));
    matches
        .then_some(())
        .ok_or_else(|| AuthError::WrongSubject(certificate.subject.clone()))
}

#[cfg(test)]
mod tests;
