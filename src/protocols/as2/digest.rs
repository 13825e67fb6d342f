//! The digest algorithms of AS2, and their names.

use std::io;

use argosy_model::catalog::{As2Digest, As2Sending};
use aws_lc_rs::digest::{self, Context};

use crate::ber::{self, NULL, OID, SEQUENCE};
use crate::blob::Blob;

/// Maximum length of a spelling that is repeated in a receipt.
const MAX_NAME_BYTES: usize = 8;

/// A digest algorithm.
#[derive(Clone, Copy)]
pub struct Digest {
    pub id: As2Digest,
    pub name: &'static str,
    pub oid: &'static [u8],
    pub algorithm: &'static digest::Algorithm,
}

#[rustfmt::skip]
static DIGESTS: [Digest; 4] = [
    Digest { id: As2Digest::Sha1, name: "sha1", oid: b"\x2b\x0e\x03\x02\x1a", algorithm: &digest::SHA1_FOR_LEGACY_USE_ONLY },
    Digest { id: As2Digest::Sha256, name: "sha256", oid: b"\x60\x86\x48\x01\x65\x03\x04\x02\x01", algorithm: &digest::SHA256 },
    Digest { id: As2Digest::Sha384, name: "sha384", oid: b"\x60\x86\x48\x01\x65\x03\x04\x02\x02", algorithm: &digest::SHA384 },
    Digest { id: As2Digest::Sha512, name: "sha512", oid: b"\x60\x86\x48\x01\x65\x03\x04\x02\x03", algorithm: &digest::SHA512 },
];

impl Digest {
    pub fn of(id: As2Digest) -> Self {
        DIGESTS[id as usize]
    }

    pub fn from_oid(oid: &[u8]) -> Option<Self> {
        DIGESTS.iter().copied().find(|digest| digest.oid == oid)
    }

    /// Accepts any spelling, such as `sha256`, `SHA-256` and `sha_256`.
    pub fn from_name(name: &str) -> Option<Self> {
        let plain = name.trim().replace(['-', '_'], "");
        DIGESTS
            .iter()
            .copied()
            .find(|digest| digest.name.eq_ignore_ascii_case(&plain))
    }

    pub fn is_weak(self) -> bool {
        self.id == As2Digest::Sha1
    }

    pub fn identifier(self) -> Vec<u8> {
        ber::encode(SEQUENCE, &[&ber::encode(OID, &[self.oid]), NULL])
    }

    pub fn hash(self, content: &Blob) -> io::Result<digest::Digest> {
        let mut context = Context::new(self.algorithm);
        content
            .chunks()
            .try_for_each(|chunk| chunk.map(|chunk| context.update(&chunk)))?;
        Ok(context.finish())
    }
}

/// A digest algorithm, and its name as one side spells it.
#[derive(Clone)]
pub struct NamedDigest {
    pub digest: Digest,
    pub name: String,
}

impl NamedDigest {
    pub fn parse(name: &str) -> Option<Self> {
        let digest = Digest::from_name(name)?;
        let name = name.trim();
        if name.len() > MAX_NAME_BYTES {
            return Some(digest.into());
        }
        let name = name.to_owned();
        Some(Self { digest, name })
    }

    pub fn for_sending(settings: &As2Sending) -> Self {
        let mut named = Self::from(Digest::of(settings.digest));
        if settings.hyphenate_digest {
            named.name = named.name.replace("sha", "sha-");
        }
        named
    }
}

impl From<Digest> for NamedDigest {
    fn from(digest: Digest) -> Self {
        let name = digest.name.to_owned();
        Self { digest, name }
    }
}
