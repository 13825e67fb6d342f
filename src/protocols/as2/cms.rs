//! Detached signatures, encryption (RFC 5652) and compression (RFC 3274) of content of any size.

use std::io::Write;

use argosy_model::catalog::As2Digest;
use argosy_model::clock::UnixMillis;
use argosy_model::x509::{Certificate, CertificateMetadata};
use argosy_util::crypto::fill_random;
use aws_lc_rs::digest;
use aws_lc_rs::rsa::{
    self, OaepPrivateDecryptingKey, Pkcs1PrivateDecryptingKey, Pkcs1PublicEncryptingKey, PrivateDecryptingKey,
    PublicEncryptingKey,
};
use flate2::{Compression, Decompress, FlushDecompress, Status};
use zeroize::Zeroizing;

use crate::algorithms::{Cbc, Cipher, Digest, Identity, NULL, RsaScheme};
use crate::ber::{self, Cursor, Element, FIRST, INTEGER, OCTETS, OID, SEQUENCE, SET, encode, malformed, wrap};
use crate::blob::{Blob, CHUNK_BYTES, Spool};
use crate::{Error, Failure};

const DATA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01";
const SIGNED_DATA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x07\x02";
const ENVELOPED_DATA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x07\x03";
const COMPRESSED_DATA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x10\x01\x09";
const ZLIB: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x10\x03\x08";
const RSA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01";
const RSA_OAEP: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x01\x07";
const RSA_PSS: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0a";
const CONTENT_TYPE: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x03";
const MESSAGE_DIGEST: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x04";
const SIGNING_TIME: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x05";
const UTC_TIME: u8 = 0x17;
const VERSION_0: &[u8] = &[INTEGER, 1, 0];
const VERSION_1: &[u8] = &[INTEGER, 1, 1];
/// Maximum size of a signature, and of what precedes encrypted or compressed content.
pub const MAX_STRUCTURE_BYTES: usize = 64 * 1024;
/// Maximum number of signers or recipients that are tried.
const MAX_CANDIDATES: usize = 4;

fn oid(value: &[u8]) -> Vec<u8> {
    encode(OID, &[value])
}

fn weak(algorithm: &str) -> Error {
    Error::Refused(
        Failure::InsufficientSecurity,
        format!("{algorithm} is not accepted unless `allow_weak_algorithms` is set"),
    )
}

fn metadata(certificate: &Certificate) -> Result<&CertificateMetadata, Error> {
    certificate
        .metadata()
        .ok_or_else(|| Error::Unavailable("a certificate cannot be read".to_owned()))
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

fn random(length: usize) -> Result<Zeroizing<Vec<u8>>, Error> {
    let mut bytes = Zeroizing::new(vec![0; length]);
    fill_random(&mut bytes).map_err(|error| Error::Unavailable(error.to_string()))?;
    Ok(bytes)
}

/// Returns a detached signature for the content whose digest is `hashed`.
pub fn sign(signer: &Identity, digest: Digest, hashed: &[u8], at: UnixMillis) -> Result<Vec<u8>, Error> {
    let time = String::from_iter(
        at.to_rfc3339()
            .chars()
            .filter(char::is_ascii_digit)
            .skip(2)
            .take(12)
            .chain(['Z']),
    );
    let attribute = |name, value: Vec<u8>| encode(SEQUENCE, &[&oid(name), &encode(SET, &[&value])]);
    let mut attributes = [
        attribute(CONTENT_TYPE, oid(DATA)),
        attribute(SIGNING_TIME, encode(UTC_TIME, &[time.as_bytes()])),
        attribute(MESSAGE_DIGEST, encode(OCTETS, &[hashed])),
    ];
    attributes.sort();
    let (attributes, id) = (attributes.concat(), issuer_and_serial(metadata(&signer.certificate)?));
    let value = encode(OCTETS, &[&signer.sign(digest, &encode(SET, &[&attributes]))?]);
    let signer_info = encode(
        SEQUENCE,
        &[
            VERSION_1,
            &id,
            &digest.identifier(),
            &encode(FIRST, &[&attributes]),
            &rsa_identifier(),
            &value,
        ],
    );
    let fields = [
        encode(SET, &[&digest.identifier()]),
        encode(SEQUENCE, &[&oid(DATA)]),
        encode(FIRST, &[signer.certificate.der()]),
        encode(SET, &[&signer_info]),
    ];
    Ok(
        content_of_type(SIGNED_DATA, encode(SEQUENCE, &[VERSION_1, &fields.concat()]).into())
            .read(0, usize::MAX)?
            .into(),
    )
}

/// Whose signatures count.
pub struct Trust {
    pub certificates: Vec<Certificate>,
    pub now: UnixMillis,
    pub allows_weak: bool,
}

/// A valid signature.
pub struct Signature {
    pub digest: Digest,
    /// The digest of the content.
    pub hashed: digest::Digest,
    /// Identifies the content together with the time of signing, if that is stated.
    pub id: Option<String>,
}

/// Verifies a detached signature, and returns the digest that it covers.
pub fn verify(signature: &[u8], content: &Blob, trust: &Trust) -> Result<Signature, Error> {
    let mut input = Cursor(signature);
    if input.enter(SEQUENCE)?.take(OID)?.contents != SIGNED_DATA {
        return Err(malformed());
    }
    let fields = input.enter(FIRST)?.take(SEQUENCE)?.children().rest()?;
    let mut result = Err(malformed());
    for signer in fields
        .last()
        .ok_or_else(malformed)?
        .children()
        .rest()?
        .into_iter()
        .take(MAX_CANDIDATES)
    {
        result = result.or_else(|_| verify_signer(signer, content, trust));
    }
    result
}

fn verify_signer(signer: Element<'_>, content: &Blob, trust: &Trust) -> Result<Signature, Error> {
    let mut fields = signer.children();
    fields.take(INTEGER)?;
    fields.any()?;
    let digest = Digest::from_oid(fields.algorithm()?.0)
        .ok_or_else(|| Error::unexpected("the digest of the signature is not supported"))?;
    if digest.is_weak() && !trust.allows_weak {
        return Err(weak("SHA-1"));
    }
    let attributes = fields.optional(FIRST)?;
    let scheme = if fields.algorithm()?.0 == RSA_PSS {
        RsaScheme::Pss
    } else {
        RsaScheme::Pkcs1
    };
    let value = fields.take(OCTETS)?.contents;
    let check = |hashed: &digest::Digest| {
        let signers = trust.certificates.iter().filter_map(Certificate::metadata);
        let signers = Vec::from_iter(signers.filter(|signer| digest.verify(signer, scheme, hashed, value)));
        let reason = match signers.iter().any(|signer| trust.now <= signer.not_after) {
            true => return Ok(()),
            false if signers.is_empty() => "the signature was not made with the partner's certificate",
            false => "the certificate of the signature has expired",
        };
        Err(Error::Refused(Failure::Authentication, reason.to_owned()))
    };
    let Some(attributes) = attributes else {
        let hashed = digest.hash(content)?;
        return check(&hashed).map(|()| Signature {
            digest,
            hashed,
            id: None,
        });
    };
    // Some senders sign the attributes in the order of DER, and then send them in another one.
    let mut all = attributes.children().rest()?;
    let check_attributes = |encoded: &[&[u8]]| check(&digest::digest(digest.algorithm, &encode(SET, encoded)));
    all.sort_by_key(|attribute| attribute.raw);
    check_attributes(&[attributes.contents])
        .or_else(|error| check_attributes(&Vec::from_iter(all.iter().map(|attribute| attribute.raw))).or(Err(error)))?;
    let (mut stated, mut time) = (None, None);
    for attribute in all {
        let mut parts = attribute.children();
        match parts.take(OID)?.contents {
            MESSAGE_DIGEST => stated = Some(parts.take(SET)?.children().take(OCTETS)?.contents),
            SIGNING_TIME => time = Some(attribute.raw),
            _ => {}
        }
    }
    for hash in [Digest::hash, Digest::hash_as_text] {
        let hashed = hash(digest, content)?;
        if stated == Some(hashed.as_ref()) {
            let id =
                time.map(|time| hex::encode(&argosy_util::crypto::sha256(&[time, hashed.as_ref()].concat())[..16]));
            return Ok(Signature { digest, hashed, id });
        }
    }
    Err(Error::Refused(
        Failure::Integrity,
        "the content is not what was signed".to_owned(),
    ))
}

/// Encrypts `content` for `recipient`.
pub fn encrypt(content: &Blob, recipient: &Certificate, cipher: Cipher, spool: &Spool) -> Result<Blob, Error> {
    let (recipient, mut key, iv) = (
        metadata(recipient)?,
        random(cipher.key_bytes)?,
        random(cipher.block_bytes)?.to_vec(),
    );
    // The bytes of a DES key have odd parity, which some receivers check.
    key.iter_mut()
        .filter(|byte| cipher.is_weak() && byte.count_ones() % 2 == 0)
        .for_each(|byte| *byte ^= 1);
    let wrap_key = || {
        let public = Pkcs1PublicEncryptingKey::new(PublicEncryptingKey::from_der(&recipient.spki).ok()?).ok()?;
        let mut wrapped = vec![0; public.ciphertext_size()];
        Some(encode(OCTETS, &[public.encrypt(&key, &mut wrapped).ok()?]))
    };
    let wrapped =
        wrap_key().ok_or_else(|| Error::Unavailable("failed to encrypt to the partner's certificate".to_owned()))?;
    let recipients = encode(
        SET,
        &[&encode(
            SEQUENCE,
            &[VERSION_0, &issuer_and_serial(recipient), &rsa_identifier(), &wrapped],
        )],
    );
    let algorithm = encode(SEQUENCE, &[&oid(cipher.oid), &encode(OCTETS, &[&iv])]);
    let padding = cipher.block_bytes - (content.len() % cipher.block_bytes as u64) as usize;
    let (mut cbc, mut output) = (Cbc { cipher, key, iv }, spool.writer());
    for chunk in Blob::concat([content.clone(), vec![padding as u8; padding].into()]).chunks() {
        let mut chunk = Vec::from(chunk?);
        cbc.encrypt(&mut chunk)?;
        output.write_all(&chunk)?;
    }
    let encrypted = wrap(SEQUENCE, &[&oid(DATA), &algorithm], wrap(0x80, &[], output.finish()));
    Ok(content_of_type(
        ENVELOPED_DATA,
        wrap(SEQUENCE, &[VERSION_0, &recipients], encrypted),
    ))
}

/// Compresses `content` with zlib.
pub fn compress(content: &Blob, spool: &Spool) -> Result<Blob, Error> {
    let mut encoder = flate2::write::ZlibEncoder::new(spool.writer(), Compression::default());
    content.chunks().try_for_each(|chunk| encoder.write_all(&chunk?))?;
    let compressed = content_of_type(DATA, wrap(OCTETS, &[], encoder.finish()?.finish()));
    Ok(content_of_type(
        COMPRESSED_DATA,
        wrap(SEQUENCE, &[VERSION_0, &encode(SEQUENCE, &[&oid(ZLIB)])], compressed),
    ))
}

/// The types of `application/pkcs7-mime`.
#[derive(PartialEq)]
pub enum Container {
    Encrypted,
    Compressed,
}

/// Returns what `input` is. Its `smime-type` is often missing or wrong.
pub fn container(input: &Blob) -> Result<Container, Error> {
    match Cursor(&input.read(0, 64)?).enter(SEQUENCE)?.take(OID)?.contents {
        ENVELOPED_DATA => Ok(Container::Encrypted),
        COMPRESSED_DATA => Ok(Container::Compressed),
        _ => Err(Error::unexpected(
            "the CMS type is not supported; use a detached signature, and AES in CBC mode",
        )),
    }
}

/// Moves `fields` from the start of a container to the field after its version.
fn enter_container(fields: &mut Cursor<'_>) -> Result<(), Error> {
    fields.enter(SEQUENCE)?.take(OID)?;
    fields.enter(FIRST)?.enter(SEQUENCE)?.take(INTEGER).map(drop)
}

/// The result of [`decrypt`].
pub struct Decrypted {
    pub content: Blob,
    /// Why the content is invalid. The caller continues as if it were valid, so that its timing reveals nothing.
    pub problem: Option<&'static str>,
}

/// Decrypts `input` with one of `identities`. Fails only for reasons that do not depend on a key.
pub fn decrypt(input: &Blob, identities: &[Identity], trust: &Trust, spool: &Spool) -> Result<Decrypted, Error> {
    let head = input.read(0, MAX_STRUCTURE_BYTES)?;
    let mut fields = Cursor(&head);
    enter_container(&mut fields)?;
    fields.optional(FIRST)?;
    let recipients = fields.take(SET)?.children().rest()?;
    fields.enter(SEQUENCE)?.take(OID)?;
    let (algorithm, mut parameters) = fields.algorithm()?;
    let cipher = Cipher::from_oid(algorithm)
        .ok_or_else(|| Error::unexpected("the cipher is not supported; use AES in CBC mode"))?;
    if cipher.is_weak() && !trust.allows_weak {
        return Err(weak("3DES"));
    }
    let key = unwrap_key(&recipients, identities)?.filter(|key| key.len() == cipher.key_bytes);
    let problem = key
        .is_none()
        .then_some("the message was not encrypted to our certificate");
    // RFC 3218, section 2.3.2.
    let key = key.unwrap_or(random(cipher.key_bytes)?);
    let (mut cbc, mut output, mut pending) = (
        Cbc {
            cipher,
            key,
            iv: parameters.take(OCTETS)?.contents.to_vec(),
        },
        spool.writer(),
        Vec::new(),
    );
    ber::copy_string(&input.tail((head.len() - fields.0.len()) as u64), &mut |piece| {
        pending.extend_from_slice(piece);
        // The last block has the padding.
        if pending.len() > CHUNK_BYTES {
            cbc.decrypt(&mut pending[..CHUNK_BYTES])?;
            output.write_all(&pending[..CHUNK_BYTES])?;
            pending.drain(..CHUNK_BYTES);
        }
        Ok(())
    })?;
    cbc.decrypt(&mut pending)?;
    let padding = usize::from(*pending.last().ok_or_else(malformed)?);
    let is_padded = (1..=cipher.block_bytes).contains(&padding) && pending.ends_with(&vec![padding as u8; padding]);
    output.write_all(&pending[..pending.len() - if is_padded { padding } else { 0 }])?;
    Ok(Decrypted {
        content: output.finish(),
        problem: problem.or((!is_padded).then_some("the encrypted content is damaged")),
    })
}

fn unwrap_key(recipients: &[Element<'_>], identities: &[Identity]) -> Result<Option<Zeroizing<Vec<u8>>>, Error> {
    let mut candidates = Vec::new();
    for recipient in recipients.iter().filter(|recipient| recipient.tag == SEQUENCE) {
        let mut fields = recipient.children();
        fields.take(INTEGER)?;
        let id = fields.any()?;
        for identity in identities {
            let is_named = id.raw == issuer_and_serial(metadata(&identity.certificate)?);
            // The identifier of the key, or the serial number after another encoding of the issuer.
            let last = id
                .children()
                .rest()
                .ok()
                .filter(|_| id.tag == SEQUENCE)
                .and_then(|mut parts| parts.pop());
            let is_likely = memchr::memmem::find(identity.certificate.der(), last.unwrap_or(id).contents).is_some();
            candidates.push(((!is_named, !is_likely), identity, fields.0));
        }
    }
    // Trying a second one would tell the sender whether the padding of the first is valid (RFC 3218, section 2.2).
    let Some((_, identity, rest)) = candidates.into_iter().min_by_key(|(rank, ..)| *rank) else {
        return Ok(None);
    };
    let mut fields = Cursor(rest);
    let ((algorithm, parameters), wrapped) = (fields.algorithm()?, fields.take(OCTETS)?.contents);
    let oaep = (algorithm == RSA_OAEP)
        .then(|| oaep_algorithm(parameters))
        .transpose()?;
    let decrypt = || {
        let private = PrivateDecryptingKey::from_pkcs8(&identity.pkcs8).ok()?;
        let mut output = Zeroizing::new(vec![0; private.key_size_bytes()]);
        let key = match oaep {
            Some(oaep) => OaepPrivateDecryptingKey::new(private)
                .ok()?
                .decrypt(oaep, wrapped, &mut output, None),
            None => Pkcs1PrivateDecryptingKey::new(private)
                .ok()?
                .decrypt(wrapped, &mut output),
        };
        Some(Zeroizing::new(key.ok()?.to_vec()))
    };
    Ok(decrypt())
}

/// Reads `RSAES-OAEP-params` (RFC 4055, section 4.1). The mask must use the same digest.
fn oaep_algorithm(mut parameters: Cursor<'_>) -> Result<&'static rsa::OaepAlgorithm, Error> {
    let stated = parameters
        .optional(SEQUENCE)?
        .map(|fields| fields.children().optional(FIRST))
        .transpose()?
        .flatten();
    let Some(stated) = stated else {
        return Ok(&rsa::OAEP_SHA1_MGF1SHA1);
    };
    Ok(
        match Digest::from_oid(stated.children().algorithm()?.0)
            .ok_or_else(malformed)?
            .id
        {
            As2Digest::Sha1 => &rsa::OAEP_SHA1_MGF1SHA1,
            As2Digest::Sha256 => &rsa::OAEP_SHA256_MGF1SHA256,
            As2Digest::Sha384 => &rsa::OAEP_SHA384_MGF1SHA384,
            As2Digest::Sha512 => &rsa::OAEP_SHA512_MGF1SHA512,
        },
    )
}

/// Decompresses `input`, up to the limit of `spool`.
pub fn decompress(input: &Blob, spool: &Spool) -> Result<Blob, Error> {
    let damaged = || Error::Refused(Failure::Decompression, "the compressed content is damaged".to_owned());
    let head = input.read(0, MAX_STRUCTURE_BYTES)?;
    let mut fields = Cursor(&head);
    enter_container(&mut fields)?;
    if fields.algorithm()?.0 != ZLIB {
        return Err(damaged());
    }
    fields.enter(SEQUENCE)?.take(OID)?;
    fields.enter(FIRST)?;
    let (mut inflater, mut output, mut buffer, mut has_ended) =
        (Decompress::new(true), spool.writer(), vec![0; CHUNK_BYTES], false);
    let rest = ber::copy_string(&input.tail((head.len() - fields.0.len()) as u64), &mut |mut piece| {
        while !has_ended {
            let (read, written) = (inflater.total_in(), inflater.total_out());
            has_ended = inflater
                .decompress(piece, &mut buffer, FlushDecompress::None)
                .map_err(|_| damaged())?
                == Status::StreamEnd;
            let (read, written) = (
                (inflater.total_in() - read) as usize,
                (inflater.total_out() - written) as usize,
            );
            output.write_all(&buffer[..written])?;
            piece = &piece[read..];
            if read + written == 0 {
                break;
            }
        }
        if piece.is_empty() { Ok(()) } else { Err(damaged()) }
    })?;
    // Only the ends of the enclosing elements may follow.
    if has_ended && rest.len() <= 32 && rest.read(0, 32)?.iter().all(|byte| b"\0\r\n".contains(byte)) {
        Ok(output.finish())
    } else {
        Err(damaged())
    }
}
