//! PEM (RFC 7468): certificates and revocation lists out of a text, and back.

use argosy_model::x509::limits::CHAIN_MAX;
use argosy_model::x509::{Certificate, RevocationList, X509ParseError};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls_pki_types::pem::{PemObject, SectionKind};

use super::limits::{CHAIN_TEXT_BYTES_MAX, REVOCATION_TEXT_BYTES_MAX};

/// Invalid PEM input. The message follows a field name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum PemError {
    #[error("holds no certificate in PEM form (`-----BEGIN CERTIFICATE-----`)")]
    NoCertificate,
    #[error("holds {0} certificates, over the limit of {CHAIN_MAX}")]
    TooManyCertificates(usize),
    #[error("has a part that {reason} (number {number})")]
    InvalidCertificate {
        #[source]
        reason: X509ParseError,
        number: usize,
    },
    #[error("has {bytes} bytes, over the limit of {max}")]
    TooLarge { bytes: usize, max: usize },
    #[error("is neither PEM nor base64")]
    NotBase64,
    #[error("holds no revocation list in PEM form (`-----BEGIN X509 CRL-----`)")]
    NoCrl,
    #[error("holds more than one revocation list; give each by itself")]
    MultipleCrls,
    #[error("is not well-formed PEM")]
    Malformed,
    #[error("holds a private key; give it as `private`, where it is sealed")]
    PrivateKey,
    #[error(transparent)]
    InvalidCrl(#[from] X509ParseError),
}

/// The certificates of a text, in their order; from one to [`CHAIN_MAX`]. A private key that stands there too is
/// refused, so that none lands where everybody reads.
pub fn certificates(text: &str) -> Result<Vec<Certificate>, PemError> {
    let ders = sections(text, SectionKind::Certificate, CHAIN_TEXT_BYTES_MAX)?;
    if ders.is_empty() {
        return Err(PemError::NoCertificate);
    }
    if ders.len() > CHAIN_MAX {
        return Err(PemError::TooManyCertificates(ders.len()));
    }
    let numbered = ders.iter().enumerate();
    numbered
        .map(|(at, der)| {
            Certificate::read(der).map_err(|reason| PemError::InvalidCertificate { reason, number: at + 1 })
        })
        .collect()
}

/// The one revocation list of a text: PEM, or DER in base64.
pub fn revocation_list(text: &str) -> Result<RevocationList, PemError> {
    if !text.contains("-----BEGIN") {
        if text.len() > REVOCATION_TEXT_BYTES_MAX {
            return Err(PemError::TooLarge {
                bytes: text.len(),
                max: REVOCATION_TEXT_BYTES_MAX,
            });
        }
        let bare: String = text.split_ascii_whitespace().collect();
        let der = STANDARD.decode(bare).map_err(|_| PemError::NotBase64)?;
        return Ok(RevocationList::read(&der)?);
    }
    match sections(text, SectionKind::Crl, REVOCATION_TEXT_BYTES_MAX)?.as_slice() {
        [der] => Ok(RevocationList::read(der)?),
        [] => Err(PemError::NoCrl),
        _ => Err(PemError::MultipleCrls),
    }
}

fn sections(text: &str, wanted: SectionKind, max: usize) -> Result<Vec<Vec<u8>>, PemError> {
    if text.len() > max {
        return Err(PemError::TooLarge { bytes: text.len(), max });
    }
    let mut found = Vec::new();
    for section in <(SectionKind, Vec<u8>)>::pem_slice_iter(text.as_bytes()) {
        let (kind, der) = section.map_err(|_| PemError::Malformed)?;
        match kind {
            kind if kind == wanted => found.push(der),
            SectionKind::PrivateKey | SectionKind::RsaPrivateKey | SectionKind::EcPrivateKey => {
                return Err(PemError::PrivateKey);
            }
            _ => {}
        }
    }
    Ok(found)
}

/// One section.
pub fn write(label: &str, der: &[u8]) -> String {
    let text = STANDARD.encode(der);
    let mut pem = format!("-----BEGIN {label}-----\n");
    for line in text.as_bytes().chunks(64) {
        pem.push_str(&String::from_utf8_lossy(line));
        pem.push('\n');
    }
    pem.push_str(&format!("-----END {label}-----\n"));
    pem
}

/// A chain.
pub fn write_chain(chain: &[Certificate]) -> String {
    chain.iter().map(|one| write("CERTIFICATE", one.der())).collect()
}
