//! Parses and encodes certificates and CRLs in PEM format (RFC 7468).

use argosy_model::x509::limits::MAX_CHAIN_LENGTH;
use argosy_model::x509::{Certificate, RevocationList, X509ParseError, bundle};
use argosy_util::error::explained;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pem::{EncodeConfig, LineEnding, Pem};
use rustls_pki_types::pem::{PemObject, SectionKind};
use zeroize::Zeroizing;

use super::limits::{MAX_CHAIN_PEM_BYTES, MAX_CRL_PEM_BYTES};

/// Invalid PEM input. The message follows a field name.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum PemError {
    #[error("contains no certificate in PEM format (`-----BEGIN CERTIFICATE-----`), DER or PKCS #7")]
    NoCertificate,
    #[error("contains {0} certificates, over the limit of {MAX_CHAIN_LENGTH}")]
    TooManyCertificates(usize),
    #[error("has a section that {reason} (number {number})")]
    InvalidCertificate {
        #[source]
        reason: X509ParseError,
        number: usize,
    },
    #[error("has {bytes} bytes, over the limit of {max}")]
    TooLarge { bytes: usize, max: usize },
    #[error("is neither PEM nor base64")]
    NotBase64,
    #[error("contains no revocation list in PEM format (`-----BEGIN X509 CRL-----`)")]
    NoCrl,
    #[error("contains more than one revocation list")]
    #[hint("provide each one separately")]
    MultipleCrls,
    #[error("is not well-formed PEM")]
    Malformed,
    #[error("contains a private key, which is not needed here")]
    #[hint("keep it secret and remove it")]
    PrivateKey,
    #[error(transparent)]
    InvalidCrl(#[from] X509ParseError),
}

/// Parses from one to [`MAX_CHAIN_LENGTH`] certificates and returns them in order. Rejects text that also contains a
/// private key.
pub fn parse_certificates(text: &str) -> Result<Vec<Certificate>, PemError> {
    if has_private_key(text) {
        return Err(PemError::PrivateKey);
    }
    parse_bundle(text)
}

/// Returns whether `text` has a section with a private key of any type.
pub fn has_private_key(text: &str) -> bool {
    text.contains("PRIVATE KEY-----")
}

/// Like [`parse_certificates`], but skips private keys.
pub fn parse_bundle(text: &str) -> Result<Vec<Certificate>, PemError> {
    if text.len() > MAX_CHAIN_PEM_BYTES {
        return Err(PemError::TooLarge {
            bytes: text.len(),
            max: MAX_CHAIN_PEM_BYTES,
        });
    }
    let ders = bundle::from_text(text).ok_or(PemError::Malformed)?;
    if ders.is_empty() {
        return Err(PemError::NoCertificate);
    }
    if ders.len() > MAX_CHAIN_LENGTH {
        return Err(PemError::TooManyCertificates(ders.len()));
    }
    let numbered = ders.iter().enumerate();
    numbered
        .map(|(index, der)| {
            Certificate::parse(der).map_err(|reason| PemError::InvalidCertificate {
                reason,
                number: index + 1,
            })
        })
        .collect()
}

/// Parses exactly one CRL, in PEM format or as DER in base64.
pub fn parse_crl(text: &str) -> Result<RevocationList, PemError> {
    if !text.contains("-----BEGIN") {
        if text.len() > MAX_CRL_PEM_BYTES {
            return Err(PemError::TooLarge {
                bytes: text.len(),
                max: MAX_CRL_PEM_BYTES,
            });
        }
        let compact: String = text.split_ascii_whitespace().collect();
        let der = STANDARD.decode(compact).map_err(|_| PemError::NotBase64)?;
        return Ok(RevocationList::parse(&der)?);
    }
    if has_private_key(text) {
        return Err(PemError::PrivateKey);
    }
    match sections(text, SectionKind::Crl, MAX_CRL_PEM_BYTES)?.as_slice() {
        [der] => Ok(RevocationList::parse(der)?),
        [] => Err(PemError::NoCrl),
        _ => Err(PemError::MultipleCrls),
    }
}

fn sections(text: &str, expected: SectionKind, max: usize) -> Result<Vec<Vec<u8>>, PemError> {
    if text.len() > max {
        return Err(PemError::TooLarge { bytes: text.len(), max });
    }
    let mut found = Vec::new();
    for section in <(SectionKind, Vec<u8>)>::pem_slice_iter(normalize(text).as_bytes()) {
        let (kind, der) = section.map_err(|_| PemError::Malformed)?;
        if kind == expected {
            found.push(der);
        }
    }
    Ok(found)
}

/// Starts every section on a new line, and removes blanks around lines. A byte order mark, an indentation or a file without
/// a final line break before it would otherwise hide the section from the parser.
pub(crate) fn normalize(text: &str) -> Zeroizing<String> {
    let separated = Zeroizing::new(text.replace("-----BEGIN ", "\n-----BEGIN "));
    let mut normalized = Zeroizing::new(String::with_capacity(separated.len() + 1));
    for line in separated.trim_start_matches('\u{feff}').trim_start().lines() {
        normalized.extend([line.trim(), "\n"]);
    }
    normalized
}

/// Encodes `der` as one PEM section.
pub fn encode(label: &str, der: &[u8]) -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    pem::encode_config(&Pem::new(label, der), config)
}

/// Encodes a certificate chain.
pub fn encode_chain(chain: &[Certificate]) -> String {
    chain
        .iter()
        .map(|certificate| encode("CERTIFICATE", certificate.der()))
        .collect()
}
