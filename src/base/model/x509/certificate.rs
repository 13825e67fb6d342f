//! A DER-encoded certificate with cached metadata.

use std::sync::{Arc, OnceLock};

use argosy_util::crypto::sha256;
use argosy_util::error::Explain;
use der::Reader;
use der::asn1::AnyRef;
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::limits::{MAX_ALT_NAMES, MAX_CERTIFICATE_BYTES, MAX_NAME_BYTES};
use super::{name, signature};
use crate::clock::UnixMillis;

/// An invalid DER certificate or CRL. The message follows a field name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum X509ParseError {
    #[error("is {0} bytes long; the limit for a certificate is {MAX_CERTIFICATE_BYTES}")]
    CertificateTooLarge(usize),
    #[error("is not a certificate")]
    NotCertificate,
    #[error("has trailing data after the certificate")]
    DataAfterCertificate,
    #[error("has more than {MAX_ALT_NAMES} alternative names, or a name longer than {MAX_NAME_BYTES} bytes")]
    TooManyNames,
    #[error("is {0} bytes long; the limit for a CRL is {max}", max = super::limits::MAX_CRL_BYTES)]
    CrlTooLarge(usize),
    #[error("is not a certificate revocation list")]
    NotCrl,
    #[error("has trailing data after the CRL")]
    DataAfterCrl,
}

impl Explain for X509ParseError {}

/// A DER-encoded certificate. Certificates are equal if their bytes are equal.
#[derive(Clone)]
pub struct Certificate {
    der: Arc<[u8]>,
    metadata: OnceLock<Option<Arc<CertificateMetadata>>>,
}

/// The parsed fields of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateMetadata {
    /// The subject, formatted by [`name::format_dn`].
    pub subject: String,
    /// The subject in DER.
    pub subject_der: Vec<u8>,
    /// The issuer, formatted by [`name::format_dn`].
    pub issuer: String,
    /// The issuer in DER.
    pub issuer_der: Vec<u8>,
    /// The serial number, big-endian, exactly as it is encoded in the certificate.
    pub serial: Vec<u8>,
    /// The subject alternative names, formatted by [`name::format_alt_name`].
    pub names: Vec<String>,
    /// The start of the validity period.
    pub not_before: UnixMillis,
    /// The end of the validity period. This second is included.
    pub not_after: UnixMillis,
    /// SHA-256 of the entire certificate.
    pub fingerprint: [u8; 32],
    /// SubjectPublicKeyInfo in DER.
    pub spki: Vec<u8>,
    /// Whether the certificate may sign other certificates.
    pub is_ca: bool,
    /// Whether its key usage allows signing certificates, but not encrypting keys.
    pub is_for_issuing: bool,
    /// Whether it has version 1, which cannot state that it is a CA.
    pub is_version_1: bool,
    /// Whether a TLS server may present the certificate. True if it has no extended key usage extension.
    pub allows_server_auth: bool,
    /// Whether a TLS client may present the certificate. True if it has no extended key usage extension.
    pub allows_client_auth: bool,
}

/// The type of key in a SubjectPublicKeyInfo.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyKind {
    /// RSA, with the modulus size in bits.
    Rsa(usize),
    /// ECDSA on P-256.
    P256,
    /// ECDSA on P-384.
    P384,
    /// Ed25519.
    Ed25519,
    /// Any other type.
    Other,
}

impl KeyKind {
    /// Returns the type of the key in `spki`, a SubjectPublicKeyInfo in DER.
    pub fn from_spki(spki: &[u8]) -> Self {
        const RSA: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01";
        const P256: &[u8] = b"\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07";
        const P384: &[u8] = b"\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x05\x2b\x81\x04\x00\x22";
        const ED25519: &[u8] = b"\x06\x03\x2b\x65\x70";
        match signature::public_key(spki) {
            Some((P256, _)) => Self::P256,
            Some((P384, _)) => Self::P384,
            Some((ED25519, _)) => Self::Ed25519,
            Some((algorithm, key)) if algorithm.starts_with(RSA) => {
                let modulus = signature::sequence_fields(key).and_then(|mut fields| fields.decode::<AnyRef<'_>>());
                let bits = modulus.map_or(0, |modulus| {
                    let digits: &[u8] = modulus.value().strip_prefix(&[0]).unwrap_or(modulus.value());
                    let unused = digits.first().map_or(0, |first| first.leading_zeros() as usize);
                    digits.len() * 8 - unused
                });
                Self::Rsa(bits)
            }
            _ => Self::Other,
        }
    }

    /// Returns the name used in the API and in messages, such as `rsa-3072`, `ecdsa-p256` or `ed25519`.
    pub fn name(self) -> String {
        match self {
            Self::Rsa(bits) => format!("rsa-{bits}"),
            Self::P256 => "ecdsa-p256".to_owned(),
            Self::P384 => "ecdsa-p384".to_owned(),
            Self::Ed25519 => "ed25519".to_owned(),
            Self::Other => "unknown".to_owned(),
        }
    }
}

impl Certificate {
    /// Wraps bytes that were validated before they were stored. They are parsed on first use; if that fails, the
    /// certificate has no metadata.
    pub fn from_stored(der: &[u8]) -> Self {
        Self {
            der: der.into(),
            metadata: OnceLock::new(),
        }
    }

    /// Parses a DER-encoded certificate.
    ///
    /// # Errors
    /// Fails if `der` is not exactly one certificate, or exceeds a limit on its size or names.
    pub fn parse(der: &[u8]) -> Result<Self, X509ParseError> {
        let metadata = CertificateMetadata::parse(der)?;
        let certificate = Self::from_stored(der);
        let _ = certificate.metadata.set(Some(Arc::new(metadata)));
        Ok(certificate)
    }

    /// Returns the DER encoding.
    pub fn der(&self) -> &[u8] {
        &self.der
    }

    /// Returns the parsed fields, or `None` if the certificate was loaded from the store and cannot be parsed.
    pub fn metadata(&self) -> Option<&CertificateMetadata> {
        self.metadata
            .get_or_init(|| CertificateMetadata::parse(&self.der).ok().map(Arc::new))
            .as_deref()
    }
}

impl CertificateMetadata {
    fn parse(der: &[u8]) -> Result<Self, X509ParseError> {
        if der.len() > MAX_CERTIFICATE_BYTES {
            return Err(X509ParseError::CertificateTooLarge(der.len()));
        }

        let (rest, parsed) = X509Certificate::from_der(der).map_err(|_| X509ParseError::NotCertificate)?;
        if !rest.is_empty() {
            return Err(X509ParseError::DataAfterCertificate);
        }

        let mut names = Vec::new();
        if let Ok(Some(alternative)) = parsed.subject_alternative_name() {
            names.extend(alternative.value.general_names.iter().filter_map(name::format_alt_name));
        }

        let subject = name::format_dn(parsed.subject());
        let issuer = name::format_dn(parsed.issuer());
        let too_long = |name: &String| name.len() > MAX_NAME_BYTES;
        if names.len() > MAX_ALT_NAMES || names.iter().any(too_long) || too_long(&subject) || too_long(&issuer) {
            return Err(X509ParseError::TooManyNames);
        }

        let mut allows_server_auth = true;
        let mut allows_client_auth = true;
        for extension in parsed.extensions() {
            if let ParsedExtension::ExtendedKeyUsage(usage) = extension.parsed_extension() {
                allows_server_auth = usage.any || usage.server_auth;
                allows_client_auth = usage.any || usage.client_auth;
            }
        }

        let to_millis = |time: x509_parser::time::ASN1Time| UnixMillis(time.timestamp().saturating_mul(1000));
        Ok(Self {
            subject,
            subject_der: parsed.subject().as_raw().to_vec(),
            issuer,
            issuer_der: parsed.issuer().as_raw().to_vec(),
            serial: parsed.raw_serial().to_vec(),
            names,
            not_before: to_millis(parsed.validity().not_before),
            not_after: to_millis(parsed.validity().not_after),
            fingerprint: sha256(der),
            spki: parsed.public_key().raw.to_vec(),
            is_ca: parsed.is_ca(),
            is_for_issuing: parsed
                .key_usage()
                .ok()
                .flatten()
                .is_some_and(|usage| usage.value.key_cert_sign() && !usage.value.key_encipherment()),
            is_version_1: parsed.version() == x509_parser::x509::X509Version::V1,
            allows_server_auth,
            allows_client_auth,
        })
    }

    /// Returns the SHA-256 of the subject and public key, which identifies a CA across renewals of its certificate.
    pub fn subject_and_key_hash(&self) -> [u8; 32] {
        sha256(&[&self.subject_der[..], &self.spki[..]].concat())
    }

    /// Returns whether the subject and the issuer are the same.
    pub fn is_self_issued(&self) -> bool {
        self.subject_der == self.issuer_der
    }
}

impl PartialEq for Certificate {
    fn eq(&self, other: &Self) -> bool {
        self.der == other.der
    }
}

impl Eq for Certificate {}

impl std::fmt::Debug for Certificate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let subject = self.metadata().map(|metadata| metadata.subject.as_str());
        f.debug_tuple("Certificate").field(&subject).finish()
    }
}
