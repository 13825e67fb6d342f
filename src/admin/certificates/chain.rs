//! Whether a chain can be shown: in order, in force, strong enough, and its key's own.

use argosy_model::clock::UnixMillis;
use argosy_model::x509::{Certificate, Facts, KeyKind, SignatureError, is_signed_by, is_soundly_signed};

use super::{TlsKeyError, limits, strong};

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
    #[error("does not belong to the key: the key is another than that of {0}")]
    KeyMismatch(String),
    #[error("is for a key that {0}")]
    LeafKey(#[source] TlsKeyError),
    #[error("is not for servers: its extended key usage leaves out serverAuth ({0})")]
    NotForServers(String),
    #[error("cannot be used: {entry} {reason}")]
    Validity {
        entry: ChainEntry,
        #[source]
        reason: ValidityError,
    },
    #[error("has {0} above another, but it is no authority's")]
    NotAuthority(ChainEntry),
    #[error("has a key at {entry} that {reason}")]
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
    #[error("is broken: {entry} {reason}, although certificate {next} has its issuer's name", next = .entry.number + 1)]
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
    fn new(index: usize, facts: &Facts) -> Self {
        Self {
            number: index + 1,
            subject: facts.subject.clone(),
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
    #[error("is not valid before {}; put it then", .0.to_rfc3339())]
    NotYetValid(UnixMillis),
}

/// Judges a chain, the certificate itself first. `public` is its key's SubjectPublicKeyInfo in DER.
///
/// A chain that is not in force yet is refused, not warned of: it would be shown at once, and every client would
/// refuse it until its day comes.
///
/// # Errors
/// A clause that says which certificate is wrong, and why.
pub fn check(chain: &[Certificate], public: &[u8], now: UnixMillis) -> Result<(), ChainError> {
    let facts: Option<Vec<&Facts>> = chain.iter().map(Certificate::facts).collect();
    let facts = facts.ok_or(ChainError::Unreadable)?;
    let own = facts.first().ok_or(ChainError::Empty)?;
    if own.spki != public {
        let elsewhere = facts.iter().position(|one| one.spki == public);
        return Err(match elsewhere {
            Some(at) => ChainError::LeafNotFirst(ChainEntry::new(at, facts[at])),
            None => ChainError::KeyMismatch(own.subject.clone()),
        });
    }
    strong(KeyKind::of(&own.spki)).map_err(ChainError::LeafKey)?;
    if !own.for_servers {
        return Err(ChainError::NotForServers(own.subject.clone()));
    }
    for (at, one) in facts.iter().enumerate() {
        let which = || ChainEntry::new(at, one);
        in_force(one, now).map_err(|reason| ChainError::Validity { entry: which(), reason })?;
        if at == 0 {
            continue;
        }
        if !one.is_ca {
            return Err(ChainError::NotAuthority(which()));
        }
        if let kind @ KeyKind::Rsa(_) = KeyKind::of(&one.spki) {
            strong(kind).map_err(|reason| ChainError::AuthorityKey { entry: which(), reason })?;
        }
    }
    for at in 1..chain.len() {
        follows(chain, &facts, at)?;
    }
    match (chain.last(), facts.last()) {
        // Nobody looks at the signature of a certificate under itself.
        (Some(last), Some(facts)) if !facts.is_self_issued() => {
            is_soundly_signed(last.der()).map_err(|reason| ChainError::LastSignature {
                entry: ChainEntry::new(chain.len() - 1, facts),
                reason,
            })
        }
        _ => Ok(()),
    }
}

/// Whether certificate `at` signed the one before it.
fn follows(chain: &[Certificate], facts: &[&Facts], at: usize) -> Result<(), ChainError> {
    let (below, above) = (facts[at - 1], facts[at]);
    if below.issuer_der == above.subject_der {
        return is_signed_by(chain[at - 1].der(), &above.spki).map_err(|reason| ChainError::Signature {
            entry: ChainEntry::new(at - 1, below),
            reason,
        });
    }
    let right = facts.iter().position(|one| one.subject_der == below.issuer_der);
    let right = right.filter(|right| *right + 1 != at);
    Err(match right {
        Some(right) => ChainError::IssuerMisplaced {
            entry: ChainEntry::new(at - 1, below),
            issuer: right + 1,
        },
        None => ChainError::WrongIssuer {
            entry: ChainEntry::new(at - 1, below),
            issuer: below.issuer.clone(),
            next: ChainEntry::new(at, above),
        },
    })
}

/// Whether a certificate is in force.
pub fn in_force(facts: &Facts, now: UnixMillis) -> Result<(), ValidityError> {
    if facts.not_after.0 < now.0 {
        return Err(ValidityError::Expired(facts.not_after));
    }
    if facts.not_before.0 > now.0.saturating_add(limits::AHEAD_MILLIS_MAX) {
        return Err(ValidityError::NotYetValid(facts.not_before));
    }
    Ok(())
}
