//! Enveloped data (RFC 5652, section 6) and authenticated enveloped data (RFC 5083, RFC 5084).

use std::io::Write;

use argosy_model::catalog::As2Digest;
use argosy_model::x509::Certificate;
use argosy_util::crypto::fill_random;
use argosy_util::error::Message;
use aws_lc_rs::constant_time::verify_slices_are_equal;
use zeroize::Zeroizing;

use super::cipher::{AES_BLOCK_BYTES, Cbc, Cipher, GCM_NONCE_BYTES, Gcm, Mode};
use super::splice::is_spliced;
use super::{
    AUTH_ENVELOPED_DATA, DATA, ENVELOPED_DATA, MAX_STRUCTURE_BYTES, PaddingDigests, RSA, Trust, VERSION_0,
    content_of_type, enter_container, issuer_and_serial, metadata, oid, rsa_identifier, unsupported,
};
use crate::ber::{
    self, Cursor, Element, FIRST, INTEGER, OCTETS, OID, SECOND, SEQUENCE, SET, THIRD, encode, malformed, wrap,
};
use crate::blob::{Blob, Spool};
use crate::digest::Digest;
use crate::keys::{Identity, KeyTransport, OaepParameters, wrap_key};
use crate::{Error, Refusal, short_hash};

const RSA_OAEP: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x01\x07";
/// `[0]`, primitive.
const ENCRYPTED_CONTENT: u8 = 0x80;
/// This is also the default.
const MIN_TAG_BYTES: usize = 12;
const MAX_RECIPIENTS: usize = 16;

fn random(length: usize) -> Result<Zeroizing<Vec<u8>>, Error> {
    let mut bytes = Zeroizing::new(vec![0; length]);
    fill_random(&mut bytes).map_err(|error| Error::Unavailable(Message::new(error.to_string())))?;
    Ok(bytes)
}

/// Returns `input` after `step` has changed each chunk.
fn transform(input: &Blob, spool: &Spool, step: &mut dyn FnMut(&mut [u8]) -> Option<()>) -> Result<Blob, Error> {
    let mut output = spool.writer();
    for chunk in input.chunks() {
        let mut chunk = Vec::from(chunk?);
        step(&mut chunk).ok_or_else(cipher_failure)?;
        output.write_all(&chunk)?;
    }
    Ok(output.finish())
}

fn cipher_failure() -> Error {
    Error::failed_to("apply the cipher")
}

/// Encrypts `content` for `recipient`. Returns its `smime-type` and the result.
pub fn encrypt(
    content: &Blob,
    recipient: &Certificate,
    cipher: Cipher,
    spool: &Spool,
) -> Result<(&'static str, Blob), Error> {
    let recipient = metadata(recipient)?;

    let mut key = random(cipher.key_bytes)?;
    if cipher.is_weak() {
        // The bytes of a DES key have odd parity, which some receivers check.
        for byte in key.iter_mut().filter(|byte| byte.count_ones() % 2 == 0) {
            *byte ^= 1;
        }
    }

    let wrapped = wrap_key(&key, recipient).ok_or_else(|| Error::failed_to("encrypt to the partner's certificate"))?;
    let wrapped = encode(OCTETS, &[&wrapped]);
    let recipient = encode(
        SEQUENCE,
        &[VERSION_0, &issuer_and_serial(recipient), &rsa_identifier(), &wrapped],
    );

    let envelope = |parameters: Vec<u8>, ciphertext: Blob, trailer: Vec<u8>| {
        let algorithm = encode(SEQUENCE, &[&oid(cipher.oid), &parameters]);
        let encrypted = wrap(
            SEQUENCE,
            &[&oid(DATA), &algorithm],
            wrap(ENCRYPTED_CONTENT, &[], ciphertext),
        );
        let rest = Blob::concat([encrypted, trailer.into()]);
        wrap(SEQUENCE, &[VERSION_0, &encode(SET, &[&recipient])], rest)
    };

    match cipher.mode {
        Mode::Cbc => {
            let iv = random(cipher.block_bytes())?.to_vec();
            let parameters = encode(OCTETS, &[&iv]);

            let padding = cipher.block_bytes() - (content.len() % cipher.block_bytes() as u64) as usize;
            let padded = Blob::concat([content.clone(), vec![padding as u8; padding].into()]);
            let mut cbc = Cbc { cipher, key: &key, iv };
            let ciphertext = transform(&padded, spool, &mut |chunk| cbc.encrypt(chunk))?;

            let envelope = envelope(parameters, ciphertext, Vec::new());
            Ok(("enveloped-data", content_of_type(ENVELOPED_DATA, envelope)))
        }
        Mode::Gcm => {
            let nonce = random(GCM_NONCE_BYTES)?;
            let parameters = encode(
                SEQUENCE,
                &[&encode(OCTETS, &[&nonce]), &[INTEGER, 1, AES_BLOCK_BYTES as u8]],
            );

            let mut gcm = Gcm::new(cipher, &key, &nonce, &[]).ok_or_else(cipher_failure)?;
            let ciphertext = transform(content, spool, &mut |chunk| gcm.encrypt(chunk))?;
            let tag = gcm.tag().ok_or_else(cipher_failure)?;

            let envelope = envelope(parameters, ciphertext, encode(OCTETS, &[&tag]));
            Ok(("authEnveloped-data", content_of_type(AUTH_ENVELOPED_DATA, envelope)))
        }
    }
}

/// Tells a repetition of an encrypted message from an altered copy.
#[derive(Clone)]
pub struct EnvelopeId {
    /// The hash of the wrapped key.
    pub key: String,
    /// The hash of the cipher, its parameters and the ciphertext.
    pub content: String,
}

/// Decides whether an envelope may be decrypted.
pub type EnvelopeCheck<'a> = &'a dyn Fn(&EnvelopeId) -> Result<(), Refusal>;

/// The result of [`decrypt`].
pub struct Decrypted {
    pub content: Blob,
    pub id: EnvelopeId,
    /// Whether an attacker could have changed the content without the key.
    pub is_malleable: bool,
    /// Why the content is invalid. The caller continues as if it were valid, so that its timing reveals nothing.
    pub problem: Option<Refusal>,
}

/// The encrypted content of an envelope.
struct Sealed<'a> {
    cipher: Cipher,
    parameters: Cursor<'a>,
    ciphertext: Blob,
    /// What follows the ciphertext in authenticated enveloped data.
    trailer: Option<Blob>,
}

struct Unsealed {
    content: Blob,
    is_intact: bool,
}

/// Decrypts `input` with one of `identities`. Fails only for reasons that do not depend on a key.
pub fn decrypt(
    input: &Blob,
    identities: &[Identity],
    trust: &Trust,
    check: EnvelopeCheck<'_>,
    spool: &Spool,
) -> Result<Decrypted, Error> {
    let head = input.read(0, MAX_STRUCTURE_BYTES)?;
    let mut fields = Cursor(&head);
    let content_type = enter_container(&mut fields)?;
    fields.optional(FIRST)?;
    let recipient = Recipient::choose(fields.take(SET)?, identities)?;

    fields.enter(SEQUENCE)?.take(OID)?;
    let (algorithm, parameters) = fields.algorithm()?;
    let cipher = Cipher::from_oid(algorithm).ok_or_else(|| unsupported("cipher", "AES in CBC or GCM mode"))?;
    if cipher.is_weak() && !trust.allows_weak {
        return Err(Refusal::Weak("3DES").into());
    }

    let (ciphertext, rest) = ber::split_string(&input.tail((head.len() - fields.0.len()) as u64), spool)?;
    let hashed = Digest::of(As2Digest::Sha256).hash(&ciphertext)?;
    let id = EnvelopeId {
        key: short_hash(&[recipient.wrapped_key]),
        content: short_hash(&[algorithm, parameters.0, hashed.as_ref()]),
    };

    if cipher.mode == Mode::Cbc && is_spliced(&ciphertext, cipher.block_bytes())? {
        return Err(Refusal::DamagedCiphertext.concealed().into());
    }
    check(&id)?;

    let sealed = Sealed {
        cipher,
        parameters,
        ciphertext,
        trailer: (content_type == AUTH_ENVELOPED_DATA).then_some(rest),
    };

    // RFC 3218, section 2.3.2.
    let random_key = random(cipher.key_bytes)?;
    let unwrapped = recipient
        .identity
        .unwrap_key(&recipient.transport, recipient.wrapped_key);
    let unwrapped = unwrapped.filter(|key| key.len() == cipher.key_bytes);
    let key = unwrapped.as_ref().unwrap_or(&random_key);

    let unsealed = match cipher.mode {
        Mode::Cbc => sealed.decrypt_cbc(key, spool)?,
        Mode::Gcm => sealed.decrypt_gcm(key, spool)?,
    };
    let problem = if unwrapped.is_none() {
        Some(Refusal::WrongRecipient)
    } else {
        (!unsealed.is_intact).then_some(Refusal::DamagedCiphertext)
    };

    Ok(Decrypted {
        content: unsealed.content,
        id,
        is_malleable: cipher.mode == Mode::Cbc,
        problem,
    })
}

impl Sealed<'_> {
    fn decrypt_cbc(mut self, key: &[u8], spool: &Spool) -> Result<Unsealed, Error> {
        let block_bytes = self.cipher.block_bytes();
        let length = self.ciphertext.len();
        let iv = self.parameters.take(OCTETS)?.contents.to_vec();
        if self.trailer.is_some()
            || iv.len() != block_bytes
            || length == 0
            || !length.is_multiple_of(block_bytes as u64)
        {
            return Err(malformed());
        }

        let mut cbc = Cbc {
            cipher: self.cipher,
            key,
            iv,
        };
        let padded = transform(&self.ciphertext, spool, &mut |chunk| cbc.decrypt(chunk))?;

        let last_block = padded.read(length - block_bytes as u64, block_bytes)?;
        let count = last_block[block_bytes - 1];
        let mut is_intact = (1..=block_bytes).contains(&count.into());
        for (index, byte) in (0..).zip(last_block.iter().rev()) {
            is_intact &= (index >= count) | (*byte == count);
        }

        let content = padded.slice(0..length - u64::from(count) * u64::from(is_intact));
        Ok(Unsealed { content, is_intact })
    }

    fn decrypt_gcm(mut self, key: &[u8], spool: &Spool) -> Result<Unsealed, Error> {
        let mut parameters = self.parameters.take(SEQUENCE)?.children();
        let nonce = parameters.take(OCTETS)?.contents;
        let stated_tag_bytes = match parameters.optional(INTEGER)? {
            Some(length) => length.to_u16()?.into(),
            None => MIN_TAG_BYTES,
        };

        let mut associated = Vec::new();
        let tag = if let Some(trailer) = &self.trailer {
            let trailer = trailer.read(0, MAX_STRUCTURE_BYTES)?;
            let mut fields = Cursor(trailer.strip_prefix(&[0, 0]).unwrap_or(&trailer));
            if let Some(attributes) = fields.optional(SECOND)? {
                associated = encode(SET, &[attributes.contents]);
            }
            fields.take(OCTETS)?.contents.to_vec()
        } else {
            // In plain enveloped data, Bouncy Castle appends the tag to the ciphertext.
            let end = self.ciphertext.len().saturating_sub(stated_tag_bytes as u64);
            let tag = self.ciphertext.read(end, stated_tag_bytes)?.to_vec();
            self.ciphertext = self.ciphertext.slice(0..end);
            tag
        };

        if nonce.len() != GCM_NONCE_BYTES || !(MIN_TAG_BYTES..=AES_BLOCK_BYTES).contains(&tag.len()) {
            return Err(unsupported(
                "length of the nonce or tag",
                "a nonce of 12 bytes and a tag of 12 to 16",
            ));
        }

        let mut gcm = Gcm::new(self.cipher, key, nonce, &associated).ok_or_else(cipher_failure)?;
        let content = transform(&self.ciphertext, spool, &mut |chunk| gcm.decrypt(chunk))?;
        let expected = gcm.tag().ok_or_else(cipher_failure)?;
        let is_intact = verify_slices_are_equal(&expected[..tag.len()], &tag).is_ok();

        // No parser may see altered content.
        let content = if is_intact { content } else { Blob::default() };
        Ok(Unsealed { content, is_intact })
    }
}

/// The entry of an envelope that is meant for one of our certificates.
struct Recipient<'a> {
    identity: &'a Identity,
    transport: KeyTransport<'a>,
    wrapped_key: &'a [u8],
}

impl<'a> Recipient<'a> {
    /// Returns the best match. Trying a second one would tell the sender whether the padding of the first is valid
    /// (RFC 3218, section 2.2).
    fn choose(recipients: Element<'a>, identities: &'a [Identity]) -> Result<Self, Error> {
        let recipients = recipients.children().rest()?.into_iter();
        let mut candidates = Vec::new();
        for recipient in recipients
            .filter(|recipient| recipient.tag == SEQUENCE)
            .take(MAX_RECIPIENTS)
        {
            let mut fields = recipient.children();
            fields.take(INTEGER)?;
            let id = fields.any()?;

            // The identifier of the key, or the serial number after another encoding of the issuer.
            let mut distinctive = id;
            if id.tag == SEQUENCE {
                distinctive = id.children().rest()?.pop().ok_or_else(malformed)?;
            }

            for identity in identities {
                let is_named = id.raw == issuer_and_serial(metadata(&identity.certificate)?);
                let is_likely = memchr::memmem::find(identity.certificate.der(), distinctive.contents).is_some();
                candidates.push(([!is_named, !is_likely], identity, fields.0));
            }
        }

        let best = candidates.into_iter().min_by_key(|(rank, ..)| *rank);
        let (_, identity, rest) = best.ok_or_else(|| Refusal::WrongRecipient.concealed())?;

        let mut fields = Cursor(rest);
        let transport = match fields.algorithm()? {
            (RSA, _) => KeyTransport::Pkcs1,
            (RSA_OAEP, parameters) => KeyTransport::Oaep(parse_oaep(parameters)?),
            _ => return Err(unsupported("key transport", "RSA with PKCS #1 v1.5 or OAEP")),
        };

        Ok(Self {
            identity,
            transport,
            wrapped_key: fields.take(OCTETS)?.contents,
        })
    }
}

/// Reads `RSAES-OAEP-params` (RFC 4055, section 4.1).
fn parse_oaep(mut parameters: Cursor<'_>) -> Result<OaepParameters<'_>, Error> {
    let mut fields = parameters.optional(SEQUENCE)?.map_or(Cursor(&[]), Element::children);
    let PaddingDigests { digest, mask_digest } = PaddingDigests::parse(&mut fields)?;
    let label = match fields.optional(THIRD)? {
        Some(source) => source.children().algorithm()?.1.take(OCTETS)?.contents,
        None => &[],
    };
    Ok(OaepParameters {
        digest,
        mask_digest,
        label,
    })
}
