//! The digests, ciphers and keys of AS2.

use std::io;

use argosy_model::catalog::{As2Cipher, As2Digest};
use argosy_model::x509::{Certificate, CertificateMetadata, KeyKind};
use aws_lc_rs::cipher::{self, DecryptingKey, DecryptionContext, EncryptingKey, EncryptionContext, UnboundCipherKey};
use aws_lc_rs::digest::{self, Context};
use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::signature::{self, RsaKeyPair, UnparsedPublicKey, VerificationAlgorithm};
use cbc::cipher::block_padding::NoPadding;
use cbc::cipher::{BlockModeDecrypt, BlockModeEncrypt, KeyIvInit};
use rsa::pkcs8::DecodePrivateKey;
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;
use zeroize::Zeroizing;

use crate::Error;
use crate::ber::{self, OCTETS, OID, SEQUENCE};
use crate::blob::Blob;

pub const NULL: &[u8] = &[0x05, 0x00];

fn failed(what: &str) -> Error {
    Error::Unavailable(format!("failed to {what}"))
}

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

    /// Hashes `content` as if each line ended with CRLF, as some senders do for text (RFC 8551, section 3.1.1).
    pub fn hash_as_text(self, content: &Blob) -> io::Result<digest::Digest> {
        let (mut context, mut previous) = (Context::new(self.algorithm), None);
        for chunk in content.chunks() {
            let (chunk, mut start) = (chunk?, 0);
            for end in memchr::memchr_iter(b'\n', &chunk)
                .filter(|end| chunk[..*end].last().copied().or(previous) != Some(b'\r'))
            {
                context.update(&chunk[start..end]);
                context.update(b"\r");
                start = end;
            }
            context.update(&chunk[start..]);
            previous = chunk.last().copied();
        }
        Ok(context.finish())
    }

    /// Returns whether the key of `signer` has made `value` for `digest`.
    pub fn verify(
        self,
        signer: &CertificateMetadata,
        scheme: RsaScheme,
        digest: &digest::Digest,
        value: &[u8],
    ) -> bool {
        use {As2Digest::*, KeyKind::*, RsaScheme::*};
        let algorithm: &dyn VerificationAlgorithm = match (KeyKind::from_spki(&signer.spki), scheme, self.id) {
            (Rsa(_), Pkcs1, Sha1) => &signature::RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY,
            (Rsa(_), Pkcs1, Sha256) => &signature::RSA_PKCS1_2048_8192_SHA256,
            (Rsa(_), Pkcs1, Sha384) => &signature::RSA_PKCS1_2048_8192_SHA384,
            (Rsa(_), Pkcs1, Sha512) => &signature::RSA_PKCS1_2048_8192_SHA512,
            (Rsa(_), Pss, Sha256) => &signature::RSA_PSS_2048_8192_SHA256,
            (Rsa(_), Pss, Sha384) => &signature::RSA_PSS_2048_8192_SHA384,
            (Rsa(_), Pss, Sha512) => &signature::RSA_PSS_2048_8192_SHA512,
            (P256, _, Sha256) => &signature::ECDSA_P256_SHA256_ASN1,
            (P256, _, Sha384) => &signature::ECDSA_P256_SHA384_ASN1,
            (P384, _, Sha256) => &signature::ECDSA_P384_SHA256_ASN1,
            (P384, _, Sha384) => &signature::ECDSA_P384_SHA384_ASN1,
            _ => return false,
        };
        UnparsedPublicKey::new(algorithm, &signer.spki)
            .verify_digest(digest, value)
            .is_ok()
    }
}

/// The padding of an RSA signature.
#[derive(Clone, Copy)]
pub enum RsaScheme {
    Pkcs1,
    Pss,
}

/// A block cipher in CBC mode.
#[derive(Clone, Copy)]
pub struct Cipher {
    pub oid: &'static [u8],
    pub key_bytes: usize,
    pub block_bytes: usize,
    /// `None` for 3DES.
    aes: Option<&'static cipher::Algorithm>,
}

/// In the order of [`As2Cipher`].
#[rustfmt::skip]
static CIPHERS: [Cipher; 4] = [
    Cipher { oid: b"\x2a\x86\x48\x86\xf7\x0d\x03\x07", key_bytes: 24, block_bytes: 8, aes: None },
    Cipher { oid: b"\x60\x86\x48\x01\x65\x03\x04\x01\x02", key_bytes: 16, block_bytes: 16, aes: Some(&cipher::AES_128) },
    Cipher { oid: b"\x60\x86\x48\x01\x65\x03\x04\x01\x16", key_bytes: 24, block_bytes: 16, aes: Some(&cipher::AES_192) },
    Cipher { oid: b"\x60\x86\x48\x01\x65\x03\x04\x01\x2a", key_bytes: 32, block_bytes: 16, aes: Some(&cipher::AES_256) },
];

impl Cipher {
    pub fn of(id: As2Cipher) -> Self {
        CIPHERS[id as usize]
    }

    pub fn from_oid(oid: &[u8]) -> Option<Self> {
        CIPHERS.iter().copied().find(|cipher| cipher.oid == oid)
    }

    pub fn is_weak(self) -> bool {
        self.aes.is_none()
    }
}

/// The state of one encryption or decryption. It works on whole blocks.
pub struct Cbc {
    pub cipher: Cipher,
    pub key: Zeroizing<Vec<u8>>,
    pub iv: Vec<u8>,
}

impl Cbc {
    pub fn encrypt(&mut self, data: &mut [u8]) -> Result<(), Error> {
        let length = data.len();
        let mut run = || match self.cipher.aes {
            Some(aes) => {
                let key = EncryptingKey::cbc(UnboundCipherKey::new(aes, &self.key).ok()?).ok()?;
                key.less_safe_encrypt(data, EncryptionContext::Iv128(self.iv[..].try_into().ok()?))
                    .ok()
                    .map(drop)
            }
            None => cbc::Encryptor::<des::TdesEde3>::new_from_slices(&self.key, &self.iv)
                .ok()?
                .encrypt_padded::<NoPadding>(data, length)
                .ok()
                .map(drop),
        };
        run().ok_or_else(|| failed("encrypt"))?;
        self.iv = data[length.saturating_sub(self.cipher.block_bytes)..].to_vec();
        Ok(())
    }

    pub fn decrypt(&mut self, data: &mut [u8]) -> Result<(), Error> {
        let iv = std::mem::replace(
            &mut self.iv,
            data[data.len().saturating_sub(self.cipher.block_bytes)..].to_vec(),
        );
        let mut run = || match self.cipher.aes {
            Some(aes) => {
                let key = DecryptingKey::cbc(UnboundCipherKey::new(aes, &self.key).ok()?).ok()?;
                key.decrypt(data, DecryptionContext::Iv128(iv[..].try_into().ok()?))
                    .ok()
                    .map(drop)
            }
            None => cbc::Decryptor::<des::TdesEde3>::new_from_slices(&self.key, &iv)
                .ok()?
                .decrypt_padded::<NoPadding>(data)
                .ok()
                .map(drop),
        };
        run().ok_or_else(ber::malformed)
    }
}

/// One of our certificates, with its RSA key.
pub struct Identity {
    pub certificate: Certificate,
    pair: RsaKeyPair,
    pub pkcs8: Zeroizing<Vec<u8>>,
}

impl Identity {
    pub fn new(certificate: Certificate, key_pem: &[u8]) -> Result<Self, Error> {
        let pair = match PrivateKeyDer::from_pem_slice(key_pem) {
            Ok(PrivateKeyDer::Pkcs1(key)) => RsaKeyPair::from_der(key.secret_pkcs1_der()).ok(),
            Ok(PrivateKeyDer::Pkcs8(key)) => RsaKeyPair::from_pkcs8(key.secret_pkcs8_der()).ok(),
            _ => None,
        };
        let pair = pair.ok_or_else(|| failed("read the RSA key of our certificate"))?;
        let pkcs8 = Zeroizing::new(pair.as_der().map_err(|_| failed("encode our key"))?.as_ref().to_vec());
        Ok(Self {
            certificate,
            pair,
            pkcs8,
        })
    }

    /// Signs with PKCS #1 v1.5. That is deterministic, so a receipt can be made again.
    pub fn sign(&self, digest: Digest, data: &[u8]) -> Result<Vec<u8>, Error> {
        let (hashed, mut value) = (
            digest::digest(digest.algorithm, data),
            vec![0; self.pair.public_modulus_len()],
        );
        let padding = match digest.id {
            As2Digest::Sha256 => &signature::RSA_PKCS1_SHA256,
            As2Digest::Sha384 => &signature::RSA_PKCS1_SHA384,
            As2Digest::Sha512 => &signature::RSA_PKCS1_SHA512,
            // aws-lc-rs does not sign with it.
            As2Digest::Sha1 => {
                let encoded = ber::encode(
                    SEQUENCE,
                    &[&digest.identifier(), &ber::encode(OCTETS, &[hashed.as_ref()])],
                );
                let key = rsa::PrivateKey::from_pkcs8_der(&self.pkcs8).map_err(|_| failed("read our key"))?;
                return key
                    .sign(rsa::Pkcs1v15Sign::new_unprefixed(), &encoded)
                    .map_err(|_| failed("sign"));
            }
        };
        self.pair
            .sign_digest(padding, &hashed, &mut value)
            .map_err(|_| failed("sign"))?;
        Ok(value)
    }
}
