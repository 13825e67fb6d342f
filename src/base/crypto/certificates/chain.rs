//! Orders a server's certificate chain and validates its signatures, validity periods, key strength and match with the private key.

use argosy_model::clock::UnixMillis;
use argosy_model::x509::limits::MAX_CHAIN_LENGTH;
use argosy_model::x509::{
    Certificate, CertificateMetadata, KeyKind, SignatureError, check_signature_algorithm, verify_signature,
};
use argosy_util::error::explained;

use super::{TlsKeyError, check_key_strength, limits};

/// An unusable certificate chain. The message follows a field name.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ChainError {
    #[error("cannot be read")]
    Unreadable,
    #[error("is empty")]
    Empty,
    #[error("does not belong to the key: {0} has a different public key")]
    KeyMismatch(String),
    #[error("is for a key that {0}")]
    LeafKey(#[source] TlsKeyError),
    #[error("is not for servers: its extended key usage does not include serverAuth ({0})")]
    NotForServers(String),
    #[error("cannot be used: {entry} {reason}")]
    Validity {
        entry: ChainEntry,
        #[source]
        reason: ValidityError,
    },
    #[error("has {0} as an issuer, but it is not a CA certificate")]
    NotAuthority(ChainEntry),
    #[error("has a key in {entry} that {reason}")]
    AuthorityKey {
        entry: ChainEntry,
        #[source]
        reason: TlsKeyError,
    },
    #[error("cannot be used: {entry} {reason}")]
    LastSignature {
        entry: ChainEntry,
        #[source]
        reason: SignatureError,
    },
    #[error("is invalid: {entry} {reason}, although certificate {next} has its issuer's name", next = .entry.number + 1)]
    Signature {
        entry: ChainEntry,
        #[source]
        reason: SignatureError,
    },
    #[error("is not one chain: {entry} was signed by {issuer}, not by {next}")]
    #[hint("add missing issuers and remove unrelated certificates")]
    WrongIssuer {
        entry: ChainEntry,
        issuer: String,
        next: ChainEntry,
    },
}

/// Identifies a certificate of a chain in error messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChainEntry {
    /// Position in the chain, starting at 1.
    pub number: usize,
    /// The certificate's subject.
    pub subject: String,
}

impl ChainEntry {
    fn new(index: usize, metadata: &CertificateMetadata) -> Self {
        Self {
            number: index + 1,
            subject: metadata.subject.clone(),
        }
    }
}

impl std::fmt::Display for ChainEntry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "certificate {} ({})", self.number, self.subject)
    }
}

/// A certificate outside its validity period. The message follows a field name.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ValidityError {
    #[error("has expired at {}", .0.to_rfc3339())]
    Expired(UnixMillis),
    #[error("is not valid before {}", .0.to_rfc3339())]
    #[hint("import it after that time")]
    NotYetValid(UnixMillis),
}

/// Returns `certificates` as a validated chain, leaf first. They are reordered only if they are not valid as given.
///
/// # Errors
/// The error identifies the offending certificate and the reason. A certificate that does not belong to the chain is an
/// error, because it is often there in place of a missing issuer.
pub fn arrange(
    mut certificates: Vec<Certificate>,
    public: &[u8],
    now: UnixMillis,
) -> Result<Vec<Certificate>, ChainError> {
    if check(&certificates, public, now).is_ok() {
        return Ok(certificates);
    }
    let mut chain = take_path(&mut certificates, public).unwrap_or_default();
    certificates.retain(|remaining| !chain.contains(remaining));
    chain.append(&mut certificates);
    check(&chain, public, now).map(|()| chain)
}

/// Removes and returns the certificate for the key `public`, followed by its issuers as far as they are present.
pub(super) fn take_path(certificates: &mut Vec<Certificate>, public: &[u8]) -> Option<Vec<Certificate>> {
    let mut chain = vec![take_matching(certificates, |candidate| candidate.spki == public)?];
    while chain.len() < MAX_CHAIN_LENGTH {
        let Some(child) = chain.last() else { break };
        let Some(metadata) = child.metadata().filter(|child| !child.is_self_issued()) else {
            break;
        };
        let parent = take_matching(certificates, |candidate| {
            candidate.subject_der == metadata.issuer_der && verify_signature(child.der(), &candidate.spki).is_ok()
        });
        let Some(parent) = parent else { break };
        chain.push(parent);
    }
    Some(chain)
}

/// Removes and returns the certificate that matches. If several do, as after a renewal or cross-signing, picks the one
/// that expires last.
fn take_matching(
    certificates: &mut Vec<Certificate>,
    predicate: impl Fn(&CertificateMetadata) -> bool,
) -> Option<Certificate> {
    let all = certificates.iter().enumerate();
    let matching = all.filter_map(|(index, candidate)| {
        Some((
            index,
            candidate.metadata().filter(|metadata| predicate(metadata))?.not_after,
        ))
    });
    let (index, _) = matching.max_by_key(|(_, not_after)| *not_after)?;
    Some(certificates.remove(index))
}

/// Validates a chain, leaf first. `public` is the SubjectPublicKeyInfo of its private key, in DER.
///
/// A chain that is not valid yet is an error rather than a warning, because services would present it immediately and
/// every client would reject it.
fn check(chain: &[Certificate], public: &[u8], now: UnixMillis) -> Result<(), ChainError> {
    let metadata: Option<Vec<&CertificateMetadata>> = chain.iter().map(Certificate::metadata).collect();
    let metadata = metadata.ok_or(ChainError::Unreadable)?;
    let leaf = metadata.first().ok_or(ChainError::Empty)?;

    if leaf.spki != public {
        return Err(ChainError::KeyMismatch(leaf.subject.clone()));
    }
    check_key_strength(KeyKind::from_spki(&leaf.spki)).map_err(ChainError::LeafKey)?;
    if !leaf.allows_server_auth {
        return Err(ChainError::NotForServers(leaf.subject.clone()));
    }

    for (index, certificate) in metadata.iter().enumerate() {
        let entry = || ChainEntry::new(index, certificate);
        check_validity(certificate, now).map_err(|reason| ChainError::Validity { entry: entry(), reason })?;
        if index == 0 {
            continue;
        }
        if !certificate.is_ca {
            return Err(ChainError::NotAuthority(entry()));
        }
        if let kind @ KeyKind::Rsa(_) = KeyKind::from_spki(&certificate.spki) {
            check_key_strength(kind).map_err(|reason| ChainError::AuthorityKey { entry: entry(), reason })?;
        }
    }

    for index in 1..chain.len() {
        check_issuer(chain, &metadata, index)?;
    }

    match (chain.last(), metadata.last()) {
        // Clients do not verify the signature of a self-issued root.
        (Some(last), Some(metadata)) if !metadata.is_self_issued() => {
            check_signature_algorithm(last.der()).map_err(|reason| ChainError::LastSignature {
                entry: ChainEntry::new(chain.len() - 1, metadata),
                reason,
            })
        }
        _ => Ok(()),
    }
}

/// Checks that the certificate at `index` signed the preceding one.
fn check_issuer(chain: &[Certificate], metadata: &[&CertificateMetadata], index: usize) -> Result<(), ChainError> {
    let child = metadata[index - 1];
    let parent = metadata[index];
    if child.issuer_der == parent.subject_der {
        return verify_signature(chain[index - 1].der(), &parent.spki).map_err(|reason| ChainError::Signature {
            entry: ChainEntry::new(index - 1, child),
            reason,
        });
    }
    Err(ChainError::WrongIssuer {
        entry: ChainEntry::new(index - 1, child),
        issuer: child.issuer.clone(),
        next: ChainEntry::new(index, parent),
    })
}

/// Checks that `now` is within the certificate's validity period, allowing for clock skew at its start.
pub fn check_validity(metadata: &CertificateMetadata, now: UnixMillis) -> Result<(), ValidityError> {
    if metadata.not_after.0 < now.0 {
        return Err(ValidityError::Expired(metadata.not_after));
    }
    if metadata.not_before.0 > now.0.saturating_add(limits::MAX_CLOCK_SKEW_MILLIS) {
        return Err(ValidityError::NotYetValid(metadata.not_before));
    }
    Ok(())
}
