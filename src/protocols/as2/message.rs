//! Wraps a file in the layers of an AS2 message, and removes them again (RFC 4130, section 4.2; RFC 5402).

use argosy_model::catalog::{As2Compression, As2Digest, As2Sending};
use argosy_model::clock::UnixMillis;
use argosy_model::x509::Certificate;
use argosy_util::crypto::sha256;
use argosy_util::percent;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::algorithms::{Cipher, Digest, Identity};
use crate::blob::{Blob, Spool};
use crate::cms::{self, Container, MAX_STRUCTURE_BYTES, Trust};
use crate::mime::{Entity, Headers, encode_base64, quote};
use crate::{Error, Failure};

/// Content from a sender who is not yet known to be the partner may grow by this factor, or to the size below.
const MAX_UNVERIFIED_RATIO: u64 = 200;
const MIN_UNVERIFIED_LIMIT: u64 = 16 << 20;

/// A digest, and its name as one side spells it.
#[derive(Clone)]
pub struct NamedDigest {
    pub digest: Digest,
    pub name: String,
}

impl NamedDigest {
    pub fn parse(name: &str) -> Option<Self> {
        Some(Self {
            digest: Digest::from_name(name)?,
            name: name.trim().to_owned(),
        })
    }

    pub fn for_sending(settings: &As2Sending) -> Self {
        let digest = Digest::of(settings.digest);
        Self {
            digest,
            name: if settings.hyphenate_digest {
                digest.name.replace("sha", "sha-")
            } else {
                digest.name.to_owned()
            },
        }
    }
}

impl From<Digest> for NamedDigest {
    fn from(digest: Digest) -> Self {
        Self {
            digest,
            name: digest.name.to_owned(),
        }
    }
}

/// Returns `content` with its signature, and its digest in base64.
pub fn sign(
    content: &Entity,
    signer: &Identity,
    digest: &NamedDigest,
    at: UnixMillis,
) -> Result<(Entity, String), Error> {
    let hashed = digest.digest.hash(&content.raw)?;
    let headers = Headers::new(&[
        ("Content-Type", "application/pkcs7-signature; name=\"smime.p7s\""),
        ("Content-Transfer-Encoding", "base64"),
        ("Content-Disposition", "attachment; filename=\"smime.p7s\""),
    ]);
    let signature = Entity::new(
        headers,
        encode_base64(&cms::sign(signer, digest.digest, hashed.as_ref(), at)?).into(),
    );
    let content_type = format!(
        "multipart/signed; protocol=\"application/pkcs7-signature\"; micalg={}",
        digest.name
    );
    Ok((
        Entity::multipart(&content_type, &boundary(hashed.as_ref()), [content, &signature]),
        STANDARD.encode(hashed),
    ))
}

/// Returns a boundary that cannot occur in content from which `seed` is derived.
pub fn boundary(seed: &[u8]) -> String {
    format!("argosy-{}", hex::encode(&sha256(seed)[..16]))
}

fn container(smime_type: &str, file_name: &str, body: Blob) -> Entity {
    let headers = Headers::new(&[
        (
            "Content-Type",
            &format!("application/pkcs7-mime; smime-type={smime_type}; name=\"{file_name}\""),
        ),
        ("Content-Transfer-Encoding", "binary"),
        ("Content-Disposition", &format!("attachment; filename=\"{file_name}\"")),
    ]);
    Entity::new(headers, body)
}

/// A message that is ready to be sent.
pub struct Packed {
    pub entity: Entity,
    /// The digests in base64 that a receipt may state. The first is the one of the standard.
    pub mics: Vec<String>,
}

/// What a message is made with.
pub struct Packer {
    pub settings: As2Sending,
    pub signer: Option<Identity>,
    pub recipient: Option<Certificate>,
    pub spool: Spool,
    pub now: UnixMillis,
}

impl Packer {
    pub fn pack(&self, name: &str, content: Blob) -> Result<Packed, Error> {
        let (settings, digest) = (&self.settings, NamedDigest::for_sending(&self.settings));
        let disposition = match name.bytes().all(|byte| (b' '..=b'~').contains(&byte)) {
            true => format!("attachment; filename={}", quote(name)),
            false => format!("attachment; filename*=utf-8''{}", percent::encode(name)),
        };
        let headers = [
            ("Content-Type", settings.content_type.as_str()),
            ("Content-Transfer-Encoding", "binary"),
            ("Content-Disposition", &disposition),
        ];
        let (mut entity, mut mics) = (Entity::new(Headers::new(&headers), content), Vec::new());
        if self.signer.is_none() {
            // Receivers differ on whether the headers count, and use SHA-1 unless they are asked for a signed receipt.
            let is_plain = self.recipient.is_none() && settings.compression == As2Compression::None;
            for covered in if is_plain {
                [&entity.body, &entity.raw]
            } else {
                [&entity.raw, &entity.body]
            } {
                for digest in [digest.digest, Digest::of(As2Digest::Sha1)] {
                    mics.push(STANDARD.encode(digest.hash(covered)?));
                }
            }
        }
        let compress = |entity: Entity, when| match settings.compression == when {
            true => cms::compress(&entity.raw, &self.spool).map(|body| container("compressed-data", "smime.p7z", body)),
            false => Ok(entity),
        };
        entity = compress(entity, As2Compression::BeforeSigning)?;
        if let Some(signer) = &self.signer {
            let (signed, mic) = sign(&entity, signer, &digest, self.now)?;
            (entity, mics) = (signed, vec![mic]);
        }
        entity = compress(entity, As2Compression::AfterSigning)?;
        if let Some(recipient) = &self.recipient {
            entity = container(
                "enveloped-data",
                "smime.p7m",
                cms::encrypt(&entity.raw, recipient, Cipher::of(settings.cipher), &self.spool)?,
            );
        }
        Ok(Packed { entity, mics })
    }
}

/// The innermost entity of a message, and the layers that were around it.
pub struct Unpacked {
    pub entity: Entity,
    pub signature: Option<cms::Signature>,
    pub is_encrypted: bool,
    pub is_compressed: bool,
}

impl Unpacked {
    /// Checks that the headers of a decrypted layer and its other `unsigned` pieces are text.
    ///
    /// Splicing ciphertext in CBC mode garbles a block. If that were accepted, a sender could add a recorded block to a recorded
    /// message, and learn its content from whether the padding is valid.
    fn check_unsigned<const N: usize>(&self, unsigned: [Blob; N]) -> Result<(), Error> {
        if !self.is_encrypted || self.is_compressed || self.signature.is_some() {
            return Ok(());
        }
        let headers = self.entity.raw.slice(0..self.entity.raw.len() - self.entity.body.len());
        let bytes = Blob::concat(unsigned.into_iter().chain([headers])).read(0, 4 * MAX_STRUCTURE_BYTES)?;
        let is_text = |text: &str| {
            text.chars()
                .all(|character| !character.is_control() || "\r\n\t".contains(character))
        };
        match bytes.len() < 4 * MAX_STRUCTURE_BYTES && str::from_utf8(&bytes).is_ok_and(is_text) {
            true => Ok(()),
            false => Err(Error::unexpected(
                "the message has binary data outside its signed content",
            )),
        }
    }

    pub fn is_receipt(&self) -> bool {
        self.entity.headers.media_type() == "multipart/report"
    }
}

/// What messages are opened with.
pub struct Unpacker {
    pub identities: Vec<Identity>,
    pub trust: Trust,
    pub requires_signature: bool,
    pub requires_encryption: bool,
    pub spool: Spool,
}

impl Unpacker {
    /// Removes each layer at most once. Only a receipt is exempt from the requirements.
    pub fn unpack(&self, entity: Entity) -> Result<Unpacked, Error> {
        let mut message = Unpacked {
            entity,
            signature: None,
            is_encrypted: false,
            is_compressed: false,
        };
        let mut problem = None;
        let result = self.remove_layers(&mut message, &mut problem);
        // Any difference between these failures would let a sender find out what altered ciphertext decrypts to.
        match (result, problem) {
            (Err(error @ Error::Unavailable(_)), _) => Err(error),
            (_, Some(problem)) => Err(Error::Refused(Failure::Decryption, problem.to_owned())),
            (Err(Error::Refused(_, reason)), None) if message.is_encrypted && message.signature.is_none() => {
                Err(Error::Refused(Failure::Decryption, reason))
            }
            (result, None) => result.map(|()| message),
        }
    }

    fn remove_layers(&self, message: &mut Unpacked, problem: &mut Option<&'static str>) -> Result<(), Error> {
        let nested = || Error::unexpected("the message has too many layers, or has them in the wrong order");
        let unencrypted = || {
            Error::Refused(
                Failure::InsufficientSecurity,
                "the message must be encrypted".to_owned(),
            )
        };
        loop {
            message.entity = match message.entity.headers.media_type().as_str() {
                "multipart/signed" if message.signature.is_some() => return Err(nested()),
                "multipart/signed" => {
                    let body = &message.entity.body;
                    let [first, second] = message.entity.part_ranges()?.try_into().map_err(|_| nested())?;
                    let (content, signature) = (
                        Entity::parse(body.slice(first.clone()))?,
                        Entity::parse(body.slice(second.clone()))?,
                    );
                    let is_binary = signature.body.read(0, 1)? == [crate::ber::SEQUENCE][..];
                    let text_end = second.end - if is_binary { signature.body.len() } else { 0 };
                    message.check_unsigned([
                        body.slice(0..first.start),
                        body.slice(first.end..text_end),
                        body.tail(second.end),
                    ])?;
                    let signature = signature.decoded_cms(&self.spool)?.read(0, MAX_STRUCTURE_BYTES)?;
                    message.signature = Some(cms::verify(&signature, &content.raw, &self.trust)?);
                    content
                }
                "application/pkcs7-mime" => {
                    let input = message.entity.decoded_cms(&self.spool)?;
                    match cms::container(&input)? {
                        Container::Encrypted
                            if !message.is_encrypted && !message.is_compressed && message.signature.is_none() =>
                        {
                            let decrypted = cms::decrypt(&input, &self.identities, &self.trust, &self.spool)?;
                            (message.is_encrypted, *problem) = (true, decrypted.problem);
                            Entity::parse(decrypted.content)?
                        }
                        Container::Compressed if self.requires_encryption && !message.is_encrypted => {
                            return Err(unencrypted());
                        }
                        Container::Compressed if !message.is_compressed => {
                            message.check_unsigned([])?;
                            let mut spool = self.spool.clone();
                            if self.requires_signature && message.signature.is_none() {
                                spool.limit = spool.limit.min(
                                    input
                                        .len()
                                        .saturating_mul(MAX_UNVERIFIED_RATIO)
                                        .max(MIN_UNVERIFIED_LIMIT),
                                );
                            }
                            message.is_compressed = true;
                            Entity::parse(cms::decompress(&input, &spool)?)?
                        }
                        _ => return Err(nested()),
                    }
                }
                _ if message.is_receipt() && (message.is_encrypted || message.is_compressed) => return Err(nested()),
                _ if self.requires_signature && message.signature.is_none() && !message.is_receipt() => {
                    return Err(Error::Refused(
                        Failure::InsufficientSecurity,
                        "the message must be signed".to_owned(),
                    ));
                }
                _ if self.requires_encryption && !message.is_encrypted && !message.is_receipt() => {
                    return Err(unencrypted());
                }
                _ => return Ok(()),
            };
        }
    }
}
