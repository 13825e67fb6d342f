//! Validates a server's certificate chain: its order, validity periods, key strength and match with the private key.

use argosy_model::clock::UnixMillis;
use argosy_model::x509::{
    Certificate, CertificateMetadata, KeyKind, SignatureError, check_signature_algorithm, verify_signature,
};

use super::{TlsKeyError, check_key_strength, limits};

/// An unusable certificate chain. The message follows a field name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ChainError {
    #[error("cannot be read")]
    Unreadable,
    #[error("is empty")]
    Empty,
    #[error("is out of order: the key belongs to {0}, which must come first")]
    LeafNotFirst(ChainEntry),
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
    #[error("is out of order: {entry} was signed by certificate {issuer}, which must follow it")]
    IssuerMisplaced { entry: ChainEntry, issuer: usize },
    #[error("is out of order: {entry} was signed by {issuer}, not by {next}")]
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
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ValidityError {
    #[error("has expired at {}", .0.to_rfc3339())]
    Expired(UnixMillis),
    #[error("is not valid before {}; import it after that time", .0.to_rfc3339())]
    NotYetValid(UnixMillis),
}

/// Validates a chain, leaf first. `public` is the SubjectPublicKeyInfo of its private key, in DER.
///
/// A chain that is not valid yet is an error rather than a warning, because services would present it immediately and
/// every client would reject it.
///
/// # Errors
/// The error identifies the offending certificate and the reason.
pub fn check(chain: &[Certificate], public: &[u8], now: UnixMillis) -> Result<(), ChainError> {
    let metadata: Option<Vec<&CertificateMetadata>> = chain.iter().map(Certificate::metadata).collect();
    let metadata = metadata.ok_or(ChainError::Unreadable)?;
    let leaf = metadata.first().ok_or(ChainError::Empty)?;
    if leaf.spki != public {
        let position = metadata.iter().position(|certificate| certificate.spki == public);
        return Err(match position {
            Some(index) => ChainError::LeafNotFirst(ChainEntry::new(index, metadata[index])),
            None => ChainError::KeyMismatch(leaf.subject.clone()),
        });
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
    let (child, parent) = (metadata[index - 1], metadata[index]);
    if child.issuer_der == parent.subject_der {
        return verify_signature(chain[index - 1].der(), &parent.spki).map_err(|reason| ChainError::Signature {
            entry: ChainEntry::new(index - 1, child),
            reason,
        });
    }
    let issuer_index = metadata
        .iter()
        .position(|certificate| certificate.subject_der == child.issuer_der);
    let issuer_index = issuer_index.filter(|issuer_index| *issuer_index + 1 != index);
    Err(match issuer_index {
        Some(issuer_index) => ChainError::IssuerMisplaced {
            entry: ChainEntry::new(index - 1, child),
            issuer: issuer_index + 1,
        },
        None => ChainError::WrongIssuer {
            entry: ChainEntry::new(index - 1, child),
            issuer: child.issuer.clone(),
            next: ChainEntry::new(index, parent),
        },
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
