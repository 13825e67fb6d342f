//! Wraps a file in the layers of an AS2 message (RFC 4130, section 4.2; RFC 5402).

use argosy_model::catalog::{As2Compression, As2Digest, As2Sending};
use argosy_model::clock::UnixMillis;
use argosy_model::x509::Certificate;
use argosy_util::percent;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::blob::{Blob, Spool};
use crate::cms::{self, Cipher};
use crate::digest::{Digest, NamedDigest};
use crate::keys::Identity;
use crate::mime::{Entity, Headers, encode_base64, quote};
use crate::{Error, short_hash};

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
    format!("argosy-{}", short_hash(&[seed]))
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
    /// Packs the file `name` into the message `id`, which has no angle brackets.
    pub fn pack(&self, id: &str, name: &str, content: Blob) -> Result<Packed, Error> {
        let disposition = if name.bytes().all(|byte| (b' '..=b'~').contains(&byte)) {
            format!("attachment; filename={}", quote(name))
        } else {
            format!("attachment; filename*=utf-8''{}", percent::encode(name))
        };

        let mut headers = Headers::new(&[
            ("Content-Type", &self.settings.content_type),
            ("Content-Transfer-Encoding", "binary"),
            ("Content-Disposition", &disposition),
        ]);
        if self.signer.is_some() {
            // Otherwise two equal files that are signed in one second would look like a replay.
            headers.push(
                "Content-ID",
                &format!("<content.{}@argosy>", short_hash(&[id.as_bytes()])),
            );
        }

        let file = Entity::new(headers, content);
        let mut entity = self.compress_if(As2Compression::BeforeSigning, file.clone())?;

        let mics = match &self.signer {
            Some(signer) => {
                let (signed, mic) = sign(&entity, signer, &NamedDigest::for_sending(&self.settings), self.now)?;
                entity = signed;
                vec![mic]
            }
            None => self.unsigned_mics(&file)?,
        };

        entity = self.compress_if(As2Compression::AfterSigning, entity)?;
        if let Some(recipient) = &self.recipient {
            let (smime_type, body) =
                cms::encrypt(&entity.raw, recipient, Cipher::of(self.settings.cipher), &self.spool)?;
            entity = container(smime_type, "smime.p7m", body);
        }

        Ok(Packed { entity, mics })
    }

    fn compress_if(&self, when: As2Compression, entity: Entity) -> Result<Entity, Error> {
        if self.settings.compression != when {
            return Ok(entity);
        }
        let body = cms::compress(&entity.raw, &self.spool)?;
        Ok(container("compressed-data", "smime.p7z", body))
    }

    /// Receivers differ on whether the headers count, and use SHA-1 unless they are asked for a signed receipt.
    fn unsigned_mics(&self, file: &Entity) -> Result<Vec<String>, Error> {
        let mut forms = [&file.raw, &file.body];
        if self.recipient.is_none() && self.settings.compression == As2Compression::None {
            forms.reverse();
        }
        let mut mics = Vec::new();
        for covered in forms {
            for digest in [self.settings.digest, As2Digest::Sha1] {
                mics.push(STANDARD.encode(Digest::of(digest).hash(covered)?));
            }
        }
        Ok(mics)
    }
}
