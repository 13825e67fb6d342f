//! Turns the bytes of a message into its verified files, or into the reason for refusing it.
//!
//! The result depends only on the arguments. `docs/security.md` lists the attacks that these checks answer.

use std::ops::Range;

use argosy_model::catalog::tables::as2_messages::{MAX_CLOCK_LEAD, MAX_SIGNATURE_AGE};
use argosy_model::catalog::{As2Digest, As2Settings};
use argosy_model::clock::UnixMillis;
use argosy_model::expansion::ExpansionLimit;
use argosy_util::text::is_hidden;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::blob::{Blob, Spool};
use crate::cms::{
    self, Container, EnvelopeCheck, EnvelopeId, MAX_STRUCTURE_BYTES, MAX_UNSIGNED_BYTES, Signature, SignedData, Trust,
};
use crate::digest::{Digest, NamedDigest};
use crate::keys::Identity;
use crate::mime::{Entity, canonicalize};
use crate::{Error, Refusal, short_hash};

/// How much content may grow if its sender is not yet known to be the partner.
const UNVERIFIED_EXPANSION: ExpansionLimit = ExpansionLimit::with_ratio(200);
/// Maximum length of a file's name, which leaves room for a number.
const MAX_NAME_BYTES: usize = 200;

/// What a message contains that meets the partner's requirements.
pub struct Payload {
    /// There is at least one.
    pub files: Vec<Attachment>,
    /// The value of `Received-Content-MIC`.
    pub mic: String,
    pub signature: Option<Signature>,
    pub envelope: Option<EnvelopeId>,
}

/// One file of a message.
pub struct Attachment {
    /// The result of [`safe_name`] for the name that the sender has stated.
    pub name: Option<String>,
    pub content: Blob,
    /// In hexadecimal.
    pub sha256: String,
}

impl Payload {
    /// Returns a hash of the names and contents of the files.
    pub fn fingerprint(&self) -> String {
        let fields = self
            .files
            .iter()
            .flat_map(|file| [file.name.as_deref().unwrap_or_default(), &file.sha256]);
        short_hash(&Vec::from_iter(fields.map(str::as_bytes)))
    }
}

/// Returns the last part of a sender's name for a file, without what would hide the file or mean something else on Windows.
pub fn safe_name(name: &str) -> Option<String> {
    let name = name.rsplit(['/', '\\']).next()?;
    let is_unsafe = |character: char| character.is_control() || is_hidden(character) || ":*?\"<>|".contains(character);
    let name = name.replace(is_unsafe, "_");
    let name = name[..name.floor_char_boundary(MAX_NAME_BYTES)].trim_matches(['.', ' ']);
    (!name.is_empty()).then(|| name.to_owned())
}

/// The layers that have been removed from a message.
struct Layers<'a> {
    check_envelope: EnvelopeCheck<'a>,
    envelope: Option<EnvelopeId>,
    /// Whether the current layer comes straight from a decryption that an attacker can influence.
    is_malleable: bool,
    decryption_problem: Option<Refusal>,
    signature: Option<Signature>,
    is_compressed: bool,
}

/// Verifies the messages of one partner at one time.
pub struct Verifier {
    identities: Vec<Identity>,
    trust: Trust,
    requires_signature: bool,
    requires_encryption: bool,
    spool: Spool,
}

impl Verifier {
    /// `identities` decrypt, and `spool` limits the size of each layer.
    pub fn new(partner: &As2Settings, identities: Vec<Identity>, now: UnixMillis, spool: Spool) -> Self {
        Self {
            identities,
            trust: Trust::of(partner, now),
            requires_signature: partner.receive.require_signature,
            requires_encryption: partner.receive.require_encryption,
            spool,
        }
    }

    /// Verifies `message`. `requested` are the digests that the sender prefers for its receipt.
    pub fn verify(
        &self,
        message: &Entity,
        requested: &[NamedDigest],
        check_envelope: EnvelopeCheck<'_>,
    ) -> Result<Payload, Error> {
        let mut layers = Layers {
            check_envelope,
            envelope: None,
            is_malleable: false,
            decryption_problem: None,
            signature: None,
            is_compressed: false,
        };
        let result = self.unpack(message, requested, &mut layers);

        // Any difference between these failures would let a sender find out what altered ciphertext decrypts to.
        let is_unauthenticated = layers.envelope.is_some() && layers.signature.is_none();
        let (files, mic) = match (result, layers.decryption_problem) {
            (Err(error @ Error::Unavailable(_)), _) => return Err(error),
            (_, Some(problem)) => return Err(problem.concealed().into()),
            (Err(Error::Refused(refusal)), None) if is_unauthenticated => return Err(refusal.concealed().into()),
            (result, None) => result?,
        };

        Ok(Payload {
            files,
            mic,
            signature: layers.signature,
            envelope: layers.envelope,
        })
    }

    /// Returns the files and the value of `Received-Content-MIC`.
    fn unpack(
        &self,
        message: &Entity,
        requested: &[NamedDigest],
        layers: &mut Layers,
    ) -> Result<(Vec<Attachment>, String), Error> {
        let mut entity = message.clone();
        while let Some(inner) = self.remove_layer(&entity, layers)? {
            entity = inner;
        }

        self.check_encrypted(layers)?;
        match &layers.signature {
            Some(signature) => self.check_signing_time(signature)?,
            None if self.requires_signature => return Err(Refusal::NotSigned.into()),
            // Nothing would tell such a file from the result of an altered IV.
            None if layers.is_malleable && entity.headers.get("content-type").is_none() => {
                return Err(Refusal::Malformed("MIME header").into());
            }
            None => {}
        }

        let mut files = self.extract_files(&entity)?;
        // The headers of the request are not signed.
        if let [file] = &mut files[..]
            && file.name.is_none()
            && layers.signature.is_none()
        {
            file.name = message.headers.file_name().and_then(|name| safe_name(&name));
        }

        Ok((files, mic(&entity, layers, requested)?))
    }

    fn check_encrypted(&self, layers: &Layers) -> Result<(), Refusal> {
        if self.requires_encryption && layers.envelope.is_none() {
            return Err(Refusal::NotEncrypted);
        }
        Ok(())
    }

    /// Returns the entity within `entity`, or `None` if that is no layer. Each kind of layer may occur once.
    fn remove_layer(&self, entity: &Entity, layers: &mut Layers) -> Result<Option<Entity>, Error> {
        let inner = match entity.headers.media_type().as_str() {
            "multipart/signed" => self.remove_signature(entity, layers)?,
            "application/pkcs7-mime" => {
                let container = entity
                    .decoded_cms(&self.spool)
                    .and_then(|input| Ok((cms::container(&input)?, input)));
                match container {
                    Ok((Container::Compressed, input)) => self.remove_compression(entity, &input, layers)?,
                    // The file itself is in a CMS format, as signed invoices are.
                    Err(Error::Refused(_)) if layers.signature.is_some() => return Ok(None),
                    container => self.remove_encryption(&container?.1, layers)?,
                }
            }
            _ => return Ok(None),
        };
        Entity::parse(inner).map(Some)
    }

    fn remove_encryption(&self, input: &Blob, layers: &mut Layers) -> Result<Blob, Error> {
        if layers.envelope.is_some() || layers.is_compressed || layers.signature.is_some() {
            return Err(Refusal::Nested.into());
        }
        let decrypted = cms::decrypt(input, &self.identities, &self.trust, layers.check_envelope, &self.spool)?;
        layers.envelope = Some(decrypted.id);
        layers.is_malleable = decrypted.is_malleable;
        layers.decryption_problem = decrypted.problem;
        Ok(decrypted.content)
    }

    fn remove_compression(&self, entity: &Entity, input: &Blob, layers: &mut Layers) -> Result<Blob, Error> {
        self.check_encrypted(layers)?;
        if layers.is_compressed {
            return Err(Refusal::Nested.into());
        }
        if layers.is_malleable {
            check_text(&entity.raw_headers())?;
        }

        let limit = if self.requires_signature && layers.signature.is_none() {
            UNVERIFIED_EXPANSION
        } else {
            ExpansionLimit::DEFAULT
        };
        let content = cms::decompress(input, limit, &self.spool)?;

        layers.is_compressed = true;
        // The checksum of zlib covers all of it.
        layers.is_malleable = false;
        Ok(content)
    }

    fn remove_signature(&self, entity: &Entity, layers: &mut Layers) -> Result<Blob, Error> {
        self.check_encrypted(layers)?;
        if layers.signature.is_some() {
            return Err(Refusal::Nested.into());
        }
        let signed = SignedEntity::parse(entity)?;
        let (content, signature) = signed.verify(&self.trust, &self.spool)?;
        if layers.is_malleable {
            signed.check_unsigned_parts(&signature, &self.trust)?;
        }
        layers.signature = Some(signature);
        layers.is_malleable = false;
        Ok(content)
    }

    /// Fails unless a replay of the signature would be recognized for as long as it is acceptable.
    fn check_signing_time(&self, signature: &Signature) -> Result<(), Refusal> {
        if !signature.has_attributes {
            return Err(Refusal::NoSignedAttributes);
        }
        match signature.signed_at {
            None if !self.trust.allows_weak => Err(Refusal::Weak("a signature without a signing time")),
            Some(time) if time < self.trust.now - MAX_SIGNATURE_AGE => Err(Refusal::TooOld(time)),
            Some(time) if time > self.trust.now + MAX_CLOCK_LEAD => Err(Refusal::InFuture(time)),
            _ => Ok(()),
        }
    }

    /// Returns the file of the innermost entity, or its attachments (RFC 6362).
    fn extract_files(&self, entity: &Entity) -> Result<Vec<Attachment>, Error> {
        let parts = match entity.headers.media_type().as_str() {
            "multipart/related" | "multipart/mixed" => entity.parts()?,
            _ => vec![entity.clone()],
        };
        if parts.is_empty() {
            return Err(Refusal::FileCount.into());
        }

        let mut files = Vec::new();
        for part in parts {
            if part.headers.media_type().starts_with("multipart/") {
                return Err(Error::Refused(Refusal::Unsupported {
                    what: "multipart structure",
                    supported: "one level of multipart/related",
                }));
            }

            let content = part.decoded(&self.spool)?;
            files.push(Attachment {
                name: part.headers.file_name().and_then(|name| safe_name(&name)),
                sha256: hex::encode(Digest::of(As2Digest::Sha256).hash(&content)?),
                content,
            });
        }

        Ok(files)
    }
}

/// Returns the value of `Received-Content-MIC` for the innermost `entity` (RFC 4130, section 7.3.1).
fn mic(entity: &Entity, layers: &Layers, requested: &[NamedDigest]) -> Result<String, Error> {
    if let Some(signature) = &layers.signature {
        let spelled = requested.iter().find(|named| named.digest.id == signature.digest.id);
        let name = spelled.map_or(signature.digest.name, |named| &named.name);
        return Ok(format!("{}, {name}", STANDARD.encode(&signature.hashed)));
    }
    let default = Digest::of(As2Digest::Sha1).into();
    let named = requested.first().unwrap_or(&default);
    let has_layers = layers.envelope.is_some() || layers.is_compressed;
    let covered = if has_layers { &entity.raw } else { &entity.body };
    Ok(format!(
        "{}, {}",
        STANDARD.encode(named.digest.hash(covered)?),
        named.name
    ))
}

/// Fails unless `piece` is short text. Altering ciphertext in CBC mode turns a block into random bytes.
fn check_text(piece: &Blob) -> Result<(), Error> {
    let bytes = piece.read(0, MAX_UNSIGNED_BYTES as usize)?;
    let is_allowed = |character: char| !character.is_control() || "\r\n\t".contains(character);
    let is_text = str::from_utf8(&bytes).is_ok_and(|text| text.chars().all(is_allowed));
    if !is_text || piece.len() > MAX_UNSIGNED_BYTES {
        return Err(Refusal::UncheckedData.into());
    }
    Ok(())
}

/// An entity of the type `multipart/signed` (RFC 1847, section 2.1).
pub struct SignedEntity<'a> {
    entity: &'a Entity,
    /// Where the parts are in the body.
    content: Range<u64>,
    signature: Range<u64>,
}

impl<'a> SignedEntity<'a> {
    pub fn parse(entity: &'a Entity) -> Result<Self, Error> {
        let parts = entity.part_ranges()?.try_into();
        let [content, signature] = parts.map_err(|_| Refusal::Malformed("signed body"))?;
        Ok(Self {
            entity,
            content,
            signature,
        })
    }

    /// Returns the first part as it was sent.
    pub fn unverified_content(&self) -> Blob {
        self.entity.body.slice(self.content.clone())
    }

    fn signature_part(&self) -> Result<Entity, Error> {
        let part = self.entity.body.slice(self.signature.clone());
        if part.len() > MAX_STRUCTURE_BYTES as u64 {
            return Err(Refusal::Malformed("signature").into());
        }
        Entity::parse(part)
    }

    /// Returns exactly the bytes that were signed, and their signature.
    pub fn verify(&self, trust: &Trust, spool: &Spool) -> Result<(Blob, Signature), Error> {
        let content = self.unverified_content();
        let encoded = self.signature_part()?.decoded_cms(spool)?.read(0, usize::MAX)?;
        let signature = SignedData::parse(&encoded)?.verify(&content, trust)?;
        if signature.digest.hash(&content)?.as_ref() == signature.hashed {
            return Ok((content, signature));
        }
        // Some senders sign text with CRLF, and send it with LF.
        let canonical = canonicalize(&content, spool)?;
        if signature.digest.hash(&canonical)?.as_ref() != signature.hashed {
            return Err(Refusal::ContentChanged.into());
        }
        // In a binary file, either form could be the damaged one.
        let sent = Entity::parse(content)?;
        if sent.body.len() != Entity::parse(canonical.clone())?.body.len() && is_binary(&sent)? {
            return Err(Refusal::LineEndingsChanged.into());
        }
        Ok((canonical, signature))
    }

    /// Fails if anything that `signature` does not cover could be altered ciphertext.
    fn check_unsigned_parts(&self, signature: &Signature, trust: &Trust) -> Result<(), Error> {
        let body = &self.entity.body;
        check_text(&Blob::concat([
            self.entity.raw_headers(),
            body.slice(0..self.content.start),
        ]))?;
        if body.len() - self.content.end > MAX_UNSIGNED_BYTES {
            return Err(Refusal::UncheckedData.into());
        }
        let part = self.signature_part()?;
        check_text(&part.raw_headers())?;
        check_text(&body.tail(self.signature.end))?;
        if part.has_binary_cms()? {
            SignedData::parse(&part.body.read(0, usize::MAX)?)?.check_all_fields(signature, trust)?;
        }
        Ok(())
    }
}

fn is_binary(entity: &Entity) -> Result<bool, Error> {
    if entity.headers.transfer_encoding() == "binary" {
        return Ok(true);
    }
    for chunk in entity.body.chunks() {
        if chunk?.contains(&0) {
            return Ok(true);
        }
    }
    Ok(false)
}
