//! Client certificates of TLS: whose they are, whether they let an account in, and whether they still may.
//!
//! The handshake has verified that the client holds the key and that the chain is sound; which authorities a service
//! trusts, and what of theirs is revoked, is the catalog's. A resumed session is not verified by the handshake again:
//! what is asked here holds for it all the same.
//!
//! Revocation lists that are older than they promised to be stop new connections, not sessions: time alone takes
//! nobody's certificate away.

use std::net::IpAddr;
use std::sync::Arc;

use argosy_model::catalog::{Account, Authority, AuthorityKind, ClientCertificates, Service, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::x509::{Certificate, ClientCertificate, is_taken_back};
use argosy_session::{Credential, Principal};

use super::methods::admitted;
use super::{AuthError, Authenticator};

impl Authenticator {
    /// Whose the certificates are that a client has shown in a handshake of `service`, its own first; judged by the
    /// latest view. `None`: it has shown none.
    ///
    /// # Errors
    /// The service trusts no authority to which they lead, or one of them is revoked or over.
    pub fn shown_certificate(
        &self,
        shown: &[rustls_pki_types::CertificateDer<'_>],
        service: &Name,
    ) -> Result<Option<Arc<ClientCertificate>>, AuthError> {
        if shown.is_empty() {
            return Ok(None);
        }
        let shown: Result<Vec<_>, _> = shown.iter().map(|der| Certificate::read(der)).collect();
        let shown = shown.map_err(AuthError::InvalidCertificate)?;
        let view = (self.inner.views)();
        let Some(object) = view.services.get(service) else {
            return Err(AuthError::ServiceRemoved);
        };
        let authorities: Vec<_> = trusted_by(&view, &object.spec).collect();
        let anchors = authorities
            .iter()
            .flat_map(|(name, authority)| authority.certificates.iter().map(move |anchor| (*name, anchor)));
        let certificate = ClientCertificate::find(&shown, anchors)?;
        let now = self.inner.clock.now();
        trusted(&view, service, &certificate, now)?;
        let authorities = authorities.iter().map(|(_, authority)| *authority);
        judged_by_fresh_lists(authorities, &certificate, now)?;
        Ok(Some(Arc::new(certificate)))
    }

    /// Whether this certificate, which [`shown_certificate`](Self::shown_certificate) gave, lets the claimed account
    /// in through `service`. It counts as a key: [`join`](Self::join) says whether it is enough.
    pub fn client_certificate(
        &self,
        claimed: &str,
        certificate: &Arc<ClientCertificate>,
        service: &Name,
        from: IpAddr,
    ) -> Result<Principal, AuthError> {
        self.keeps_out(claimed, from)?;
        let view = (self.inner.views)();
        let scene = self.scene(&view, service, from);
        self.fresh()?;
        admitted(&scene, claimed, Credential::ClientCertificate(certificate.clone()))
    }

    /// Why a login was refused, for the journal: a client whose certificate does not let it in is asked for a password,
    /// and the reason that this is refused for hides the first one.
    pub fn with_certificate(
        &self,
        reason: String,
        claimed: &str,
        certificate: &Arc<ClientCertificate>,
        (service, from): (&Name, IpAddr),
    ) -> String {
        match self.client_certificate(claimed, certificate, service, from) {
            Err(refused) if refused.to_string() != reason => format!("{reason}; by certificate: {refused}"),
            _ => reason,
        }
    }

    /// Whether a session may begin through `service` by what `principal` has shown. A connection may be older than the
    /// service's demand for certificates: its client was asked for none.
    pub fn has_shown_enough(&self, principal: &Principal, service: &Name) -> Result<(), AuthError> {
        let view = (self.inner.views)();
        let required = view.services.get(service).is_some_and(|service| {
            service.spec.kind.is_tls() && service.spec.tls.client_certificates == ClientCertificates::Required
        });
        if required && !principal.credential.has_client_certificate() {
            return Err(AuthError::ClientCertificateRequired);
        }
        Ok(())
    }

    /// Whether this certificate may still be used with `service`, by the latest view.
    pub fn still_trusts(&self, certificate: &ClientCertificate, service: &Name) -> Result<(), AuthError> {
        let view = (self.inner.views)();
        trusted(&view, service, certificate, self.inner.clock.now())
    }
}

/// The authorities whose client certificates a service trusts.
fn trusted_by<'a>(view: &'a View, service: &'a Service) -> impl Iterator<Item = (&'a Name, &'a Authority)> {
    let named = service.tls.authorities.iter();
    named
        .filter_map(|name| {
            view.authorities
                .get(name.name())
                .map(|object| (name.name(), &object.spec))
        })
        .filter(|(_, authority)| authority.kind == AuthorityKind::TlsClient)
}

/// Whether a service trusts the certificate at `now`. A service that is gone is no reason here: whoever asks finds
/// that out by itself.
pub(super) fn trusted(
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
    let authorities: Vec<&Authority> = trusted_by(view, &service.spec)
        .map(|(_, authority)| authority)
        .collect();
    let lists = || authorities.iter().flat_map(|authority| &authority.crls);
    let is_revoked = |(issuer, serial): &(Vec<u8>, Vec<u8>)| lists().any(|list| list.revokes(issuer, serial));
    let anchors = authorities.iter().flat_map(|authority| &authority.certificates);
    let anchors = anchors.filter_map(Certificate::facts);
    let mut anchors = anchors
        .filter(|anchor| anchor.name_and_key() == certificate.anchor)
        .peekable();
    let is_trusted = anchors.peek().is_some();
    // One that is trusted by itself may be revoked by another above it.
    if certificate.path.iter().any(is_revoked) || (is_trusted && anchors.all(|anchor| is_taken_back(anchor, lists()))) {
        return Err(AuthError::CertificateRevoked);
    }
    if !is_trusted {
        return Err(AuthError::UntrustedAuthority);
    }
    if now < certificate.not_before {
        return Err(AuthError::CertificateNotYetValid);
    }
    // The second that it names is the last one.
    if now.0 >= certificate.not_after.0.saturating_add(1000) {
        return Err(AuthError::CertificateExpired);
    }
    Ok(())
}

/// Whether no authority is late with a list by which the certificate is judged, unless it may be. The handshake asks the
/// same, but not of who resumes: each resumption gives a new ticket, so that without this no lateness would ever end it.
fn judged_by_fresh_lists<'a>(
    authorities: impl Iterator<Item = &'a Authority>,
    certificate: &ClientCertificate,
    now: UnixMillis,
) -> Result<(), AuthError> {
    let judges = |list: &[u8]| certificate.path.iter().any(|(issuer, _)| issuer.as_slice() == list);
    let mut due = authorities.flat_map(Authority::lists_due);
    if due.any(|(issuer, due)| due < now && judges(issuer)) {
        return Err(AuthError::StaleCrl);
    }
    Ok(())
}

/// [`trusted`] for a certificate that was only shown: a service that asks for none any more does not care for it.
pub(super) fn still_shown(
    view: &View,
    service: &Name,
    certificate: &ClientCertificate,
    now: UnixMillis,
) -> Result<(), AuthError> {
    let asked = view.services.get(service);
    match asked.map(|service| service.spec.tls.client_certificates) {
        None | Some(ClientCertificates::Off) => Ok(()),
        Some(_) => trusted(view, service, certificate, now),
    }
}

/// Whether the account names this certificate.
pub(super) fn lets_in(account: &Account, certificate: &ClientCertificate) -> Result<(), AuthError> {
    let named = account.certificates.iter().any(|rule| rule.takes(certificate));
    named
        .then_some(())
        .ok_or_else(|| AuthError::WrongSubject(certificate.subject.clone()))
}

#[cfg(test)]
mod tests;
