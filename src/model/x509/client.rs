//! A client's certificate after a handshake: what an account is found by, and what its session is judged by.
//!
//! Judging is left to `auth`.

use super::Certificate;
use crate::clock::UnixMillis;
use crate::ids::Name;

/// A failure to link a client certificate to a trust anchor.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum TrustPathError {
    #[error("the certificate cannot be read")]
    Unreadable,
    #[error("the certificate leads to no authority that the service trusts")]
    UnknownIssuer,
}

/// A certificate that a client has shown in a handshake, with the way from it to an authority that was trusted then.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientCertificate {
    /// Whose it is: `CN=alice,O=Example,C=DE`.
    pub subject: String,
    /// Its alternative names: `email:alice@example.org`, `dns:...`, `uri:...`, `ip:...`, `upn:...`.
    pub names: Vec<String>,
    /// SHA-256 of the certificate.
    pub fingerprint: [u8; 32],
    /// Its serial number, in hexadecimal.
    pub serial: String,
    /// Who signed it: `CN=Example CA,O=Example,C=DE`.
    pub issuer: String,
    /// The authority (an object's name) that it leads to.
    pub authority: Name,
    /// That authority's [name and key](super::Facts::name_and_key).
    pub anchor: [u8; 32],
    /// The certificates below the authority's, the client's own first: issuer in DER, and serial number.
    pub path: Vec<(Vec<u8>, Vec<u8>)>,
    /// From then on all of `path` hold.
    pub not_before: UnixMillis,
    /// Until then all of `path` hold.
    pub not_after: UnixMillis,
}

impl ClientCertificate {
    /// Finds the way from the certificates that a client has shown, its own first, to one of `anchors` (an authority's
    /// name and one of its certificates). Each on the way must be signed by the next; who may sign was judged in the
    /// handshake.
    ///
    /// An authority may have several certificates for one name and one key, by others that signed it too or from before
    /// it was renewed. Not each leads on: the one that holds longest is followed first, then the others.
    ///
    /// # Errors
    /// A clause: `the certificate ...`.
    pub fn find<'a>(
        shown: &[Certificate],
        anchors: impl Iterator<Item = (&'a Name, &'a Certificate)> + Clone,
    ) -> Result<Self, TrustPathError> {
        let first = shown.first().ok_or(TrustPathError::Unreadable)?;
        let own = first.facts().ok_or(TrustPathError::Unreadable)?;
        let mut above: Vec<&Certificate> = shown.iter().skip(1).take(super::limits::CHAIN_MAX).collect();
        above.sort_by_key(|one| one.facts().map(|facts| facts.not_after));
        // What was reached, each with the place of the one that it signed; and the places that are still to be followed.
        let mut reached: Vec<(&Certificate, Option<usize>)> = vec![(first, None)];
        let mut open: Vec<usize> = vec![0];
        while let Some(at) = open.pop() {
            let last = reached[at].0;
            let facts = last.facts().ok_or(TrustPathError::Unreadable)?;
            let signed_by = |candidate: &Certificate| {
                candidate.facts().is_some_and(|signer| {
                    signer.subject_der == facts.issuer_der && super::is_signed_by(last.der(), &signer.spki).is_ok()
                })
            };
            // An authority's certificate may be shown, and trusted, as it is.
            let anchor = anchors.clone().find(|(_, anchor)| *anchor == last || signed_by(anchor));
            if let Some((authority, anchor)) = anchor.and_then(|(name, anchor)| Some((name, anchor.facts()?))) {
                let way = std::iter::successors(Some(at), |at| reached[*at].1);
                let mut way: Vec<_> = way.filter_map(|at| reached[at].0.facts()).collect();
                way.reverse();
                return Ok(Self {
                    subject: own.subject.clone(),
                    names: own.names.clone(),
                    fingerprint: own.fingerprint,
                    serial: super::hex(&own.serial),
                    issuer: own.issuer.clone(),
                    authority: authority.clone(),
                    anchor: anchor.name_and_key(),
                    path: way
                        .iter()
                        .map(|facts| (facts.issuer_der.clone(), facts.serial.clone()))
                        .collect(),
                    not_before: way.iter().fold(own.not_before, |last, one| last.max(one.not_before)),
                    not_after: way.iter().fold(own.not_after, |first, one| first.min(one.not_after)),
                });
            }
            for &next in &above {
                let is_new = reached.iter().all(|(known, _)| *known != next);
                if is_new && next.facts().is_some_and(|facts| facts.is_ca) && signed_by(next) {
                    open.push(reached.len());
                    reached.push((next, Some(at)));
                }
            }
        }
        Err(TrustPathError::UnknownIssuer)
    }

    /// The fingerprint in hexadecimal.
    pub fn fingerprint_hex(&self) -> String {
        super::hex(&self.fingerprint)
    }
}
