//! Detached signatures, encryption (RFC 5652, RFC 5083) and compression (RFC 3274) of content of any size.

mod cipher;
mod compressed;
mod enveloped;
mod signed;
mod splice;

use argosy_model::catalog::As2Digest;
use argosy_model::x509::{Certificate, CertificateMetadata};

pub use self::cipher::Cipher;
pub use self::compressed::{compress, decompress};
pub use self::enveloped::{EnvelopeCheck, EnvelopeId, decrypt, encrypt};
pub use self::signed::{Signature, SignedData, Trust, sign};
pub use self::splice::MAX_UNSIGNED_BYTES;
use crate::ber::{Cursor, FIRST, INTEGER, NULL, OID, SECOND, SEQUENCE, encode, malformed, wrap};
use crate::blob::Blob;
use crate::digest::Digest;
use crate::{Error, Refusal};

const DATA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01";
const SIGNED_DATA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x07\x02";
const ENVELOPED_DATA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x07\x03";
const AUTH_ENVELOPED_DATA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x10\x01\x17";
const COMPRESSED_DATA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x10\x01\x09";
const RSA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01";
const MGF1: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x01\x08";
const VERSION_0: &[u8] = &[INTEGER, 1, 0];
/// Maximum size of a signature, and of what precedes or follows encrypted or compressed content.
pub const MAX_STRUCTURE_BYTES: usize = 64 * 1024;

fn oid(value: &[u8]) -> Vec<u8> {
    encode(OID, &[value])
}

fn unsupported(what: &'static str, supported: &'static str) -> Error {
    Refusal::Unsupported { what, supported }.into()
}

fn metadata(certificate: &Certificate) -> Result<&CertificateMetadata, Error> {
    certificate
        .metadata()
        .ok_or_else(|| Error::failed_to("read a certificate"))
}

fn issuer_and_serial(certificate: &CertificateMetadata) -> Vec<u8> {
    encode(
        SEQUENCE,
        &[&certificate.issuer_der, &encode(INTEGER, &[&certificate.serial])],
    )
}

fn rsa_identifier() -> Vec<u8> {
    encode(SEQUENCE, &[&oid(RSA), NULL])
}

fn content_of_type(content_type: &[u8], content: Blob) -> Blob {
    wrap(SEQUENCE, &[&oid(content_type)], wrap(FIRST, &[], content))
}

/// Reads the identifier of a digest algorithm, which must be all of `input`.
fn parse_digest(mut input: Cursor<'_>) -> Result<Digest, Error> {
    let (algorithm, parameters) = input.algorithm()?;
    parameters.expect_no_parameters()?;
    input.expect_end()?;
    Digest::from_oid(algorithm).ok_or_else(|| unsupported("digest", "SHA-256, SHA-384 or SHA-512"))
}

/// The first two parameters of RSA-PSS and RSA-OAEP (RFC 4055, sections 3.1 and 4.1).
struct PaddingDigests {
    digest: As2Digest,
    mask_digest: As2Digest,
}

impl PaddingDigests {
    fn parse(fields: &mut Cursor<'_>) -> Result<Self, Error> {
        let mut digests = Self {
            digest: As2Digest::Sha1,
            mask_digest: As2Digest::Sha1,
        };
        if let Some(stated) = fields.optional(FIRST)? {
            digests.digest = parse_digest(stated.children())?.id;
        }
        if let Some(stated) = fields.optional(SECOND)? {
            let mut mask = stated.children();
            let (MGF1, parameters) = mask.algorithm()? else {
                return Err(unsupported("mask generation function", "MGF1"));
            };
            mask.expect_end()?;
            digests.mask_digest = parse_digest(parameters)?.id;
        }
        Ok(digests)
    }
}

/// The types of `application/pkcs7-mime`.
pub enum Container {
    Encrypted,
    Compressed,
}

/// Returns what `input` is. Its `smime-type` is often missing or wrong.
pub fn container(input: &Blob) -> Result<Container, Error> {
    match Cursor(&input.read(0, 64)?).enter(SEQUENCE)?.take(OID)?.contents {
        ENVELOPED_DATA | AUTH_ENVELOPED_DATA => Ok(Container::Encrypted),
        COMPRESSED_DATA => Ok(Container::Compressed),
        _ => Err(unsupported("CMS type", "a detached signature (multipart/signed)")),
    }
}

/// Moves `fields` from the start of a container to the field after its version. Returns the container's type.
fn enter_container<'a>(fields: &mut Cursor<'a>) -> Result<&'a [u8], Error> {
    let content_type = fields.enter(SEQUENCE)?.take(OID)?.contents;
    take_version(fields.enter(FIRST)?.enter(SEQUENCE)?)?;
    Ok(content_type)
}

fn take_version(fields: &mut Cursor<'_>) -> Result<(), Error> {
    match fields.take(INTEGER)?.contents {
        [0..=5] => Ok(()),
        _ => Err(malformed()),
    }
}
