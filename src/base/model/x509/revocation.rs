//! A DER-encoded certificate revocation list (CRL; RFC 5280, section 5) with cached metadata.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use der::Reader;
use der::asn1::{IntRef, SequenceRef};
use x509_parser::prelude::{CertificateRevocationList, FromDer};

use super::limits::MAX_CRL_BYTES;
use super::signature::sequence_fields;
use super::{CertificateMetadata, name};
use crate::clock::UnixMillis;
use crate::x509::X509ParseError;

/// A DER-encoded CRL. CRLs are equal if their bytes are equal.
#[derive(Clone)]
pub struct RevocationList {
    der: Arc<[u8]>,
    metadata: OnceLock<Option<Arc<CrlMetadata>>>,
}

/// The parsed fields of a CRL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CrlMetadata {
    /// The issuer, formatted by [`name::format_dn`].
    pub issuer: String,
    /// The issuer in DER.
    pub issuer_der: Vec<u8>,
    /// The CRL number, if present, big-endian and without leading zeros.
    pub number: Option<Vec<u8>>,
    /// The time at which the CRL was issued.
    pub this_update: UnixMillis,
    /// The time by which the next CRL will be issued, if specified.
    pub next_update: Option<UnixMillis>,
    /// The serial numbers of the revoked certificates, exactly as they are encoded in the CRL.
    pub serials: BTreeSet<Vec<u8>>,
}

impl RevocationList {
    /// Wraps bytes that were validated before they were stored. They are parsed on first use; if that fails, the CRL
    /// has no metadata.
    pub fn from_stored(der: &[u8]) -> Self {
        Self {
            der: der.into(),
            metadata: OnceLock::new(),
        }
    }

    /// Parses a DER-encoded CRL.
    ///
    /// # Errors
    /// Fails if `der` is not exactly one CRL, or exceeds the size limit.
    pub fn parse(der: &[u8]) -> Result<Self, X509ParseError> {
        let metadata = CrlMetadata::parse(der)?;
        let crl = Self::from_stored(der);
        let _ = crl.metadata.set(Some(Arc::new(metadata)));
        Ok(crl)
    }

    /// Returns the DER encoding.
    pub fn der(&self) -> &[u8] {
        &self.der
    }

    /// Returns the parsed fields, or `None` if the CRL was loaded from the store and cannot be parsed.
    pub fn metadata(&self) -> Option<&CrlMetadata> {
        self.metadata
            .get_or_init(|| CrlMetadata::parse(&self.der).ok().map(Arc::new))
            .as_deref()
    }

    /// Returns the issuer in DER, or `None` if the bytes are not a CRL.
    ///
    /// The state machine uses this, so every release must return the same result. It therefore only skips the fields
    /// before the issuer, and does not depend on what a parser of CRLs accepts.
    pub fn issuer(&self) -> Option<&[u8]> {
        let signed = sequence_fields(&self.der).ok()?.tlv_bytes().ok()?;
        let mut fields = sequence_fields(signed).ok()?;
        let _version: Option<IntRef<'_>> = fields.decode().ok()?;
        let _algorithm: &SequenceRef = fields.decode().ok()?;
        fields.tlv_bytes().ok()
    }

    /// Returns whether the CRL revokes the certificate with this issuer (in DER) and serial number. A CRL that cannot
    /// be parsed revokes every certificate.
    pub fn revokes(&self, issuer: &[u8], serial: &[u8]) -> bool {
        self.metadata()
            .is_none_or(|metadata| metadata.issuer_der == issuer && metadata.serials.contains(serial))
    }
}

/// Returns whether one of `crls` revokes a CA certificate that is itself a trust anchor. A self-issued certificate has
/// no parent CA that could revoke it.
pub fn is_anchor_revoked<'a>(anchor: &CertificateMetadata, mut crls: impl Iterator<Item = &'a RevocationList>) -> bool {
    !anchor.is_self_issued() && crls.any(|crl| crl.revokes(&anchor.issuer_der, &anchor.serial))
}

impl CrlMetadata {
    fn parse(der: &[u8]) -> Result<Self, X509ParseError> {
        if der.len() > MAX_CRL_BYTES {
            return Err(X509ParseError::CrlTooLarge(der.len()));
        }
        let (rest, parsed) = CertificateRevocationList::from_der(der).map_err(|_| X509ParseError::NotCrl)?;
        if !rest.is_empty() {
            return Err(X509ParseError::DataAfterCrl);
        }
        let to_millis = |time: x509_parser::time::ASN1Time| UnixMillis(time.timestamp().saturating_mul(1000));
        let serials = parsed
            .iter_revoked_certificates()
            .map(|revoked| revoked.raw_serial().to_vec());
        Ok(Self {
            issuer: name::format_dn(parsed.issuer()),
            issuer_der: parsed.issuer().as_raw().to_vec(),
            number: parsed.crl_number().map(|number| number.to_bytes_be()),
            this_update: to_millis(parsed.last_update()),
            next_update: parsed.next_update().map(to_millis),
            serials: serials.collect(),
        })
    }

    /// Returns whether this CRL is newer than `other`. Compares the CRL numbers, or the issue times if either has no
    /// number.
    pub fn is_newer_than(&self, other: &Self) -> bool {
        match (&self.number, &other.number) {
            (Some(ours), Some(theirs)) => (ours.len(), ours) > (theirs.len(), theirs),
            _ => self.this_update > other.this_update,
        }
    }
}

impl PartialEq for RevocationList {
    fn eq(&self, other: &Self) -> bool {
        self.der == other.der
    }
}

impl Eq for RevocationList {}

impl std::fmt::Debug for RevocationList {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let issuer = self.metadata().map(|metadata| metadata.issuer.as_str());
        f.debug_tuple("RevocationList").field(&issuer).finish()
    }
}
