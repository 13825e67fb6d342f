//! Reads the forms in which certificates are handed out: PEM (RFC 7468), DER and PKCS #7 (RFC 5652, section 5.2).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::der::{self, SEQUENCE};
use super::{Certificate, verify_signature};

const SIGNED_DATA: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x02";
/// `[0]`, constructed.
const FIRST: u8 = 0xa0;
const INDEFINITE_LENGTH: u8 = 0x80;
/// The labels of the PEM sections that can have certificates.
const LABELS: [&str; 5] = ["CERTIFICATE", "X509 CERTIFICATE", "PKCS7", "PKCS #7 SIGNED DATA", "CMS"];

/// Returns the DER of each certificate in `text`, which is PEM, or one binary file in base64. Other sections are skipped,
/// and the certificates are not validated. Returns `None` if a section is malformed.
pub fn from_text(text: &str) -> Option<Vec<Vec<u8>>> {
    if let Some(bytes) = decode(text).filter(|bytes| bytes.starts_with(&[SEQUENCE])) {
        return from_file(&bytes);
    }
    from_pem(text)
}

/// Like [`from_text`], for the bytes of a file, which can be any concatenation of PEM and binary files.
pub fn from_file(mut bytes: &[u8]) -> Option<Vec<Vec<u8>>> {
    // The tag and a long or indefinite length are not UTF-8.
    let is_binary = |bytes: &[u8]| matches!(bytes, [SEQUENCE, INDEFINITE_LENGTH..=0x84, ..]);
    let mut found = Vec::new();
    while !bytes.is_empty() {
        let length;
        if is_binary(bytes) {
            length = bytes.len() - skip(bytes)?.len();
            found.extend(from_binary(&bytes[..length])?);
        } else {
            length = bytes.windows(2).position(is_binary).unwrap_or(bytes.len());
            found.extend(from_pem(str::from_utf8(&bytes[..length]).ok()?)?);
        }
        bytes = &bytes[length..];
    }
    Some(found)
}

fn decode(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(String::from_iter(text.split_ascii_whitespace())).ok()
}

fn from_pem(text: &str) -> Option<Vec<Vec<u8>>> {
    let mut found = Vec::new();
    for section in text.split("-----BEGIN ").skip(1) {
        let (label, rest) = section.split_once("-----")?;
        let (body, _) = rest.split_once(&format!("-----END {label}-----"))?;
        if LABELS.contains(&label) {
            found.extend(from_binary(&decode(body)?)?);
        }
    }
    Some(found)
}

/// Returns the certificates of a PKCS #7 file, each before its issuer. Any other input is taken for one certificate.
fn from_binary(bytes: &[u8]) -> Option<Vec<Vec<u8>>> {
    let Some(content) = enter(bytes, SEQUENCE).and_then(|fields| fields.strip_prefix(SIGNED_DATA)) else {
        return Some(vec![bytes.to_vec()]);
    };
    if !skip(bytes)?.is_empty() {
        return None;
    }
    let fields = enter(enter(content, FIRST)?, SEQUENCE)?;
    let version = der::element(fields)?;
    let mut rest = enter(skip(skip(version.rest)?)?, FIRST)?;
    let mut unordered = Vec::new();
    while let Some(element) = der::expect(rest, SEQUENCE) {
        unordered.push(Certificate::parse(element.raw).ok()?);
        rest = element.rest;
    }
    let mut ordered = Vec::new();
    while !unordered.is_empty() {
        let is_leaf = |candidate: &Certificate| !unordered.iter().any(|other| is_named_issuer(candidate, other));
        let index = unordered.iter().position(is_leaf).unwrap_or(0);
        ordered.push(unordered.remove(index).der().to_vec());
    }
    Some(ordered)
}

/// Returns the input from the contents of its first element on. Bouncy Castle writes indefinite lengths.
fn enter(bytes: &[u8], tag: u8) -> Option<&[u8]> {
    let indefinite = bytes.strip_prefix(&[tag, INDEFINITE_LENGTH]);
    indefinite.or_else(|| Some(der::expect(bytes, tag)?.contents))
}

/// Returns the input after its first element.
fn skip(mut bytes: &[u8]) -> Option<&[u8]> {
    let mut depth = 0_usize;
    loop {
        match bytes {
            [0, 0, rest @ ..] => {
                depth = depth.checked_sub(1)?;
                bytes = rest;
            }
            [_, INDEFINITE_LENGTH, rest @ ..] => {
                depth += 1;
                bytes = rest;
            }
            _ => bytes = der::element(bytes)?.rest,
        }
        if depth == 0 {
            return Some(bytes);
        }
    }
}

fn is_named_issuer(issuer: &Certificate, subject: &Certificate) -> bool {
    let both = issuer.metadata().zip(subject.metadata());
    both.is_some_and(|(issuer, subject)| issuer.subject_der == subject.issuer_der && !subject.is_self_issued())
}

/// Returns whether `issuer` is the CA of `subject`, which has another key.
pub fn is_issuer(issuer: &Certificate, subject: &Certificate) -> bool {
    let Some((issuing, issued)) = issuer.metadata().zip(subject.metadata()) else {
        return false;
    };
    // Only the signature tells a CA from a self-signed certificate of the same name.
    issuing.spki != issued.spki
        && (is_named_issuer(issuer, subject) || verify_signature(subject.der(), &issuing.spki).is_ok())
}
