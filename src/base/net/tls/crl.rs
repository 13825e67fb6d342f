//! Checks a certificate revocation list before it is stored.

use argosy_model::catalog::Authority;
use argosy_model::clock::UnixMillis;
use argosy_model::x509::{Certificate, RevocationList, verify_signature};
use argosy_util::error::explained;

/// Why a CRL is rejected. The message is a clause that follows the name of the CRL.
#[explained]
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum CrlError {
    #[error("cannot be read")]
    Unreadable,
    #[error("was issued by {issuer}, which is not one of the authority's certificates")]
    UnknownIssuer { issuer: String },
    #[error("is not signed by {issuer}, which it names as its issuer")]
    BadSignature { issuer: String },
    #[error(
        "is older than the current one (issued at {}, the current one at {}); it would undo revocations",
        issued.to_rfc3339(),
        current.to_rfc3339()
    )]
    Older { issued: UnixMillis, current: UnixMillis },
    #[error("is stale: a newer one was due at {}", due.to_rfc3339())]
    #[hint("fetch that, or set `allow_stale_crl`")]
    Stale { due: UnixMillis },
    #[error("{0}")]
    Unusable(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// Checks that a CRL is signed by one of `certificates`, is no older than the issuer's CRL in `current`, and is not
/// stale at `fresh_at`.
pub fn check_crl(
    crl: &RevocationList,
    certificates: &[Certificate],
    current: Option<&Authority>,
    fresh_at: Option<UnixMillis>,
) -> Result<(), CrlError> {
    let metadata = crl.metadata().ok_or(CrlError::Unreadable)?;
    let issuer = metadata.issuer.clone();

    let signers = certificates.iter().filter_map(Certificate::metadata);
    let mut signers = signers
        .filter(|signer| signer.subject_der == metadata.issuer_der)
        .peekable();
    if signers.peek().is_none() {
        return Err(CrlError::UnknownIssuer { issuer });
    }
    if !signers.any(|signer| verify_signature(crl.der(), &signer.spki).is_ok()) {
        return Err(CrlError::BadSignature { issuer });
    }

    let stored = current.map_or(&[][..], |current| &current.crls);
    if stored.contains(crl) {
        return Ok(());
    }

    let mut stored = stored.iter().filter_map(RevocationList::metadata);
    if let Some(stored) = stored.find(|stored| stored.issuer_der == metadata.issuer_der)
        && stored.is_newer_than(metadata)
    {
        let issued = metadata.this_update;
        let current = stored.this_update;
        return Err(CrlError::Older { issued, current });
    }

    if let Some(due) = metadata
        .next_update
        .filter(|due| fresh_at.is_some_and(|now| *due < now))
    {
        return Err(CrlError::Stale { due });
    }

    super::check_crl(certificates, crl).map_err(|error| CrlError::Unusable(error.into()))
}
