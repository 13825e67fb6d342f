//! Reads the forms in which certificates are handed out: PEM (RFC 7468), DER and PKCS #7 (RFC 5652, section 5.2).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use der::asn1::{AnyRef, ObjectIdentifier};
use der::{EncodingRules, Reader, SliceReader};

use super::{Certificate, verify_signature};

const SIGNED_DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.2");
const SEQUENCE: u8 = 0x30;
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
            length = first_element_length(bytes).ok()?;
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
    let Ok(mut signed_data) = signed_data_fields(bytes) else {
        return Some(vec![bytes.to_vec()]);
    };
    if first_element_length(bytes).ok()? != bytes.len() {
        return None;
    }

    // The version, the digest algorithms and the content precede the certificates, whose tag is `[0]`.
    for _ in 0..3 {
        signed_data.decode::<AnyRef<'_>>().ok()?;
    }
    if signed_data.peek_byte() != Some(0xa0) {
        return None;
    }

    let mut certificates = enter(&mut signed_data).ok()?;
    let mut unordered = Vec::new();
    while certificates.peek_byte() == Some(SEQUENCE) {
        unordered.push(Certificate::parse(certificates.tlv_bytes().ok()?).ok()?);
    }

    let mut ordered = Vec::new();
    while !unordered.is_empty() {
        let is_leaf = |candidate: &Certificate| !unordered.iter().any(|other| is_named_issuer(candidate, other));
        let index = unordered.iter().position(is_leaf).unwrap_or(0);
        ordered.push(unordered.remove(index).der().to_vec());
    }
    Some(ordered)
}

/// Returns a reader of the `SignedData` in a PKCS #7 file, or an error for any other input.
fn signed_data_fields(bytes: &[u8]) -> der::Result<SliceReader<'_>> {
    let mut content_info = enter(&mut reader(bytes)?)?;
    let content_type: ObjectIdentifier = content_info.decode()?;
    if content_type != SIGNED_DATA {
        return Err(der::ErrorKind::OidUnknown { oid: content_type }.into());
    }
    enter(&mut enter(&mut content_info)?)
}

/// Consumes the next element of `outer`, and returns a reader of its contents.
fn enter<'a>(outer: &mut SliceReader<'a>) -> der::Result<SliceReader<'a>> {
    reader(outer.decode::<AnyRef<'a>>()?.value())
}

fn first_element_length(bytes: &[u8]) -> der::Result<usize> {
    let mut reader = reader(bytes)?;
    reader.decode::<AnyRef<'_>>()?;
    reader.position().try_into()
}

/// Returns a reader of BER, because Bouncy Castle writes indefinite lengths.
fn reader(bytes: &[u8]) -> der::Result<SliceReader<'_>> {
    SliceReader::new_with_encoding_rules(bytes, EncodingRules::Ber)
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
