//! A client certificate after the TLS handshake. `auth` uses it to find the account and to revalidate the session.

use super::Certificate;
use crate::clock::UnixMillis;
use crate::ids::Name;

/// A failure to link a client certificate to a trust anchor.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum TrustPathError {
    #[error("the certificate cannot be parsed")]
    Unreadable,
    #[error("the certificate does not chain to a CA that the service trusts")]
    UnknownIssuer,
}

/// A certificate that a client presented, with its certification path to a CA that was trusted during the handshake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientCertificate {
    /// The certificate itself.
    pub leaf: Certificate,
    /// The subject, such as `CN=alice,O=Example,C=DE`.
    pub subject: String,
    /// The subject alternative names: `email:alice@example.org`, `dns:...`, `uri:...`, `ip:...` or `upn:...`.
    pub names: Vec<String>,
    /// SHA-256 of the certificate.
    pub fingerprint: [u8; 32],
    /// The serial number in hexadecimal.
    pub serial: String,
    /// The issuer, such as `CN=Example CA,O=Example,C=DE`.
    pub issuer: String,
    /// The name of the `authority` object that the certificate chains to.
    pub authority: Name,
    /// The [subject and key hash](super::CertificateMetadata::subject_and_key_hash) of the trust anchor.
    pub anchor: [u8; 32],
    /// The issuer (in DER) and serial number of each certificate below the trust anchor, leaf first.
    pub path: Vec<(Vec<u8>, Vec<u8>)>,
    /// The start of the period in which all certificates in `path` are valid.
    pub not_before: UnixMillis,
    /// The end of the period in which all certificates in `path` are valid.
    pub not_after: UnixMillis,
}

impl ClientCertificate {
    /// Builds a certification path from the certificates that a client presented (leaf first) to one of `anchors`,
    /// which are pairs of a CA's name and one of its certificates.
    ///
    /// Each certificate in the path must be signed by the next. Constraints on the signers were already checked in the
    /// handshake.
    ///
    /// A CA can have several certificates with the same subject and key because of cross-signing or renewal, and not
    /// all of them necessarily chain to an anchor. The one that expires last is tried first, then the others.
    ///
    /// # Errors
    /// Fails if the leaf certificate is missing or cannot be parsed, or if there is no path to an anchor.
    pub fn from_chain<'a>(
        presented: &[Certificate],
        anchors: impl Iterator<Item = (&'a Name, &'a Certificate)> + Clone,
    ) -> Result<Self, TrustPathError> {
        let leaf_certificate = presented.first().ok_or(TrustPathError::Unreadable)?;
        let leaf = leaf_certificate.metadata().ok_or(TrustPathError::Unreadable)?;

        let mut intermediates: Vec<&Certificate> =
            presented.iter().skip(1).take(super::limits::MAX_CHAIN_LENGTH).collect();
        intermediates.sort_by_key(|certificate| certificate.metadata().map(|metadata| metadata.not_after));

        // A depth-first search. `visited` pairs each certificate with the index of the one that it signed, and
        // `pending` has the indexes that remain to be explored.
        let mut visited: Vec<(&Certificate, Option<usize>)> = vec![(leaf_certificate, None)];
        let mut pending: Vec<usize> = vec![0];
        while let Some(index) = pending.pop() {
            let current = visited[index].0;
            let metadata = current.metadata().ok_or(TrustPathError::Unreadable)?;
            let signed_by = |candidate: &Certificate| {
                candidate.metadata().is_some_and(|signer| {
                    signer.subject_der == metadata.issuer_der
                        && super::verify_signature(current.der(), &signer.spki).is_ok()
                })
            };

            // The presented certificate may itself be a trust anchor.
            let anchor = anchors
                .clone()
                .find(|(_, anchor)| *anchor == current || signed_by(anchor));
            if let Some((authority, anchor)) = anchor.and_then(|(name, anchor)| Some((name, anchor.metadata()?))) {
                let path = std::iter::successors(Some(index), |index| visited[*index].1);
                let mut path: Vec<_> = path.filter_map(|index| visited[index].0.metadata()).collect();
                path.reverse();
                return Ok(Self {
                    leaf: leaf_certificate.clone(),
                    subject: leaf.subject.clone(),
                    names: leaf.names.clone(),
                    fingerprint: leaf.fingerprint,
                    serial: hex::encode(&leaf.serial),
                    issuer: leaf.issuer.clone(),
                    authority: authority.clone(),
                    anchor: anchor.subject_and_key_hash(),
                    path: path
                        .iter()
                        .map(|metadata| (metadata.issuer_der.clone(), metadata.serial.clone()))
                        .collect(),
                    not_before: path.iter().fold(leaf.not_before, |latest, certificate| {
                        latest.max(certificate.not_before)
                    }),
                    not_after: path.iter().fold(leaf.not_after, |earliest, certificate| {
                        earliest.min(certificate.not_after)
                    }),
                });
            }

            for &next in &intermediates {
                let is_new = visited.iter().all(|(known, _)| *known != next);
                if is_new && next.metadata().is_some_and(|metadata| metadata.is_ca) && signed_by(next) {
                    pending.push(visited.len());
                    visited.push((next, Some(index)));
                }
            }
        }

        Err(TrustPathError::UnknownIssuer)
    }

    /// Returns the fingerprint in hexadecimal.
    pub fn fingerprint_hex(&self) -> String {
        hex::encode(self.fingerprint)
    }
}
