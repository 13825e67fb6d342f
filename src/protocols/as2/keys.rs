//! Signatures and key transport with the keys of certificates.
//!
//! aws-lc-rs does what it can. `rsa` does the rest, and is always given a random source, with which it blinds a private key.

use argosy_model::catalog::As2Digest;
use argosy_model::x509::{Certificate, CertificateMetadata, KeyKind};
use aws_lc_rs::digest;
use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::rsa::{
    OAEP_SHA1_MGF1SHA1, OAEP_SHA256_MGF1SHA256, OAEP_SHA384_MGF1SHA384, OAEP_SHA512_MGF1SHA512,
    OaepPrivateDecryptingKey, Pkcs1PrivateDecryptingKey, Pkcs1PublicEncryptingKey, PrivateDecryptingKey,
    PublicEncryptingKey,
};
use aws_lc_rs::signature::{self, RsaKeyPair, UnparsedPublicKey, VerificationAlgorithm};
use getrandom::SysRng;
use rsa::pkcs8::{DecodePrivateKey, DecodePublicKey};
use rsa::sha2::digest::{Digest as Hasher, FixedOutputReset};
use rsa::sha2::{Sha256, Sha384, Sha512};
use rsa::{Oaep, Pkcs1v15Encrypt, Pkcs1v15Sign, Pss};
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;
use sha1::Sha1;
use zeroize::Zeroizing;

use crate::Error;
use crate::ber::{self, OCTETS, SEQUENCE};
use crate::digest::Digest;

/// The algorithm of a signature, apart from its digest.
#[derive(Clone, Copy)]
pub enum SignatureScheme {
    Pkcs1,
    /// Without a stated length, the salt can have any.
    Pss {
        salt_bytes: Option<u16>,
    },
    Ecdsa,
}

/// How the key of the content is encrypted.
pub enum KeyTransport<'a> {
    Pkcs1,
    Oaep(OaepParameters<'a>),
}

/// See RFC 8017, appendix A.2.1.
pub struct OaepParameters<'a> {
    pub digest: As2Digest,
    pub mask_digest: As2Digest,
    pub label: &'a [u8],
}

/// Returns what PKCS #1 v1.5 signs (RFC 8017, section 9.2).
fn encode_digest(digest: Digest, hashed: &[u8]) -> Vec<u8> {
    ber::encode(SEQUENCE, &[&digest.identifier(), &ber::encode(OCTETS, &[hashed])])
}

fn pss<D: Hasher>(salt_bytes: Option<u16>) -> Pss<D> {
    Pss {
        salt_len: salt_bytes.map(usize::from),
        ..Pss::new()
    }
}

impl SignatureScheme {
    /// Returns whether the key of `signer` has made `value` for the content whose `digest` is `hashed`.
    pub fn verify(self, signer: &CertificateMetadata, digest: Digest, hashed: &digest::Digest, value: &[u8]) -> bool {
        use KeyKind::{P256, P384, Rsa};
        let algorithm: &dyn VerificationAlgorithm = match (KeyKind::from_spki(&signer.spki), self, digest.id) {
            (Rsa(2048..), Self::Pkcs1, As2Digest::Sha256) => &signature::RSA_PKCS1_2048_8192_SHA256,
            (Rsa(2048..), Self::Pkcs1, As2Digest::Sha384) => &signature::RSA_PKCS1_2048_8192_SHA384,
            (Rsa(2048..), Self::Pkcs1, As2Digest::Sha512) => &signature::RSA_PKCS1_2048_8192_SHA512,
            (Rsa(_), ..) => return self.verify_rsa(signer, digest, hashed.as_ref(), value),
            (P256, Self::Ecdsa, As2Digest::Sha1) => &signature::ECDSA_P256_SHA1_ASN1,
            (P256, Self::Ecdsa, As2Digest::Sha256) => &signature::ECDSA_P256_SHA256_ASN1,
            (P256, Self::Ecdsa, As2Digest::Sha384) => &signature::ECDSA_P256_SHA384_ASN1,
            (P256, Self::Ecdsa, As2Digest::Sha512) => &signature::ECDSA_P256_SHA512_ASN1,
            (P384, Self::Ecdsa, As2Digest::Sha256) => &signature::ECDSA_P384_SHA256_ASN1,
            (P384, Self::Ecdsa, As2Digest::Sha384) => &signature::ECDSA_P384_SHA384_ASN1,
            (P384, Self::Ecdsa, As2Digest::Sha512) => &signature::ECDSA_P384_SHA512_ASN1,
            _ => return false,
        };
        let key = UnparsedPublicKey::new(algorithm, &signer.spki);
        key.verify_digest(hashed, value).is_ok()
    }

    fn verify_rsa(self, signer: &CertificateMetadata, digest: Digest, hashed: &[u8], value: &[u8]) -> bool {
        let Ok(key) = rsa::PublicKey::from_public_key_der(&signer.spki) else {
            return false;
        };
        let verified = match self {
            Self::Pkcs1 => key.verify(Pkcs1v15Sign::new_unprefixed(), &encode_digest(digest, hashed), value),
            Self::Pss { salt_bytes } => match digest.id {
                As2Digest::Sha1 => key.verify(pss::<Sha1>(salt_bytes), hashed, value),
                As2Digest::Sha256 => key.verify(pss::<Sha256>(salt_bytes), hashed, value),
                As2Digest::Sha384 => key.verify(pss::<Sha384>(salt_bytes), hashed, value),
                As2Digest::Sha512 => key.verify(pss::<Sha512>(salt_bytes), hashed, value),
            },
            Self::Ecdsa => return false,
        };
        verified.is_ok()
    }
}

/// Encrypts `key` to `recipient` with PKCS #1 v1.5.
pub fn wrap_key(key: &[u8], recipient: &CertificateMetadata) -> Option<Vec<u8>> {
    if let KeyKind::Rsa(..2048) = KeyKind::from_spki(&recipient.spki) {
        let public = rsa::PublicKey::from_public_key_der(&recipient.spki).ok()?;
        return public.encrypt(&mut SysRng, Pkcs1v15Encrypt, key).ok();
    }
    let public = Pkcs1PublicEncryptingKey::new(PublicEncryptingKey::from_der(&recipient.spki).ok()?).ok()?;
    let mut wrapped = vec![0; public.ciphertext_size()];
    Some(public.encrypt(key, &mut wrapped).ok()?.to_vec())
}

/// One of our certificates, with its RSA key.
pub struct Identity {
    pub certificate: Certificate,
    pair: RsaKeyPair,
    pkcs8: Zeroizing<Vec<u8>>,
}

impl Identity {
    pub fn new(certificate: Certificate, key_pem: &[u8]) -> Result<Self, Error> {
        let pair = match PrivateKeyDer::from_pem_slice(key_pem) {
            Ok(PrivateKeyDer::Pkcs1(key)) => RsaKeyPair::from_der(key.secret_pkcs1_der()).ok(),
            Ok(PrivateKeyDer::Pkcs8(key)) => RsaKeyPair::from_pkcs8(key.secret_pkcs8_der()).ok(),
            _ => None,
        };
        let pair = pair.ok_or_else(|| Error::failed_to("read the RSA key of our certificate"))?;
        let pkcs8 = pair.as_der().map_err(|_| Error::failed_to("encode our key"))?;
        Ok(Self {
            certificate,
            pair,
            pkcs8: Zeroizing::new(pkcs8.as_ref().to_vec()),
        })
    }

    /// Signs with PKCS #1 v1.5. That is deterministic, so a receipt can be made again.
    pub fn sign(&self, digest: Digest, data: &[u8]) -> Option<Vec<u8>> {
        let hashed = digest::digest(digest.algorithm, data);
        let padding = match digest.id {
            As2Digest::Sha256 => &signature::RSA_PKCS1_SHA256,
            As2Digest::Sha384 => &signature::RSA_PKCS1_SHA384,
            As2Digest::Sha512 => &signature::RSA_PKCS1_SHA512,
            As2Digest::Sha1 => {
                let key = rsa::PrivateKey::from_pkcs8_der(&self.pkcs8).ok()?;
                let encoded = encode_digest(digest, hashed.as_ref());
                return key
                    .sign_with_rng(&mut SysRng, Pkcs1v15Sign::new_unprefixed(), &encoded)
                    .ok();
            }
        };
        let mut value = vec![0; self.pair.public_modulus_len()];
        self.pair.sign_digest(padding, &hashed, &mut value).ok()?;
        Some(value)
    }

    /// Decrypts the key of a message. Accepts only one encoding of `wrapped`, because that identifies the key.
    pub fn unwrap_key(&self, transport: &KeyTransport<'_>, wrapped: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        if wrapped.len() != self.pair.public_modulus_len() {
            return None;
        }

        let private = PrivateDecryptingKey::from_pkcs8(&self.pkcs8).ok()?;
        let mut output = Zeroizing::new(vec![0; wrapped.len()]);
        let key = match transport {
            KeyTransport::Pkcs1 => Pkcs1PrivateDecryptingKey::new(private)
                .ok()?
                .decrypt(wrapped, &mut output),
            KeyTransport::Oaep(oaep) => {
                let algorithm = match (oaep.digest, oaep.mask_digest) {
                    (As2Digest::Sha1, As2Digest::Sha1) => &OAEP_SHA1_MGF1SHA1,
                    (As2Digest::Sha256, As2Digest::Sha256) => &OAEP_SHA256_MGF1SHA256,
                    (As2Digest::Sha384, As2Digest::Sha384) => &OAEP_SHA384_MGF1SHA384,
                    (As2Digest::Sha512, As2Digest::Sha512) => &OAEP_SHA512_MGF1SHA512,
                    (As2Digest::Sha1, _) => return self.unwrap_mixed_oaep::<Sha1>(oaep, wrapped),
                    (As2Digest::Sha256, _) => return self.unwrap_mixed_oaep::<Sha256>(oaep, wrapped),
                    (As2Digest::Sha384, _) => return self.unwrap_mixed_oaep::<Sha384>(oaep, wrapped),
                    (As2Digest::Sha512, _) => return self.unwrap_mixed_oaep::<Sha512>(oaep, wrapped),
                };
                let private = OaepPrivateDecryptingKey::new(private).ok()?;
                private.decrypt(algorithm, wrapped, &mut output, Some(oaep.label))
            }
        };

        Some(Zeroizing::new(key.ok()?.to_vec()))
    }

    fn unwrap_mixed_oaep<D: Hasher + FixedOutputReset>(
        &self,
        oaep: &OaepParameters<'_>,
        wrapped: &[u8],
    ) -> Option<Zeroizing<Vec<u8>>> {
        match oaep.mask_digest {
            As2Digest::Sha1 => self.unwrap_oaep::<D, Sha1>(oaep.label, wrapped),
            As2Digest::Sha256 => self.unwrap_oaep::<D, Sha256>(oaep.label, wrapped),
            As2Digest::Sha384 => self.unwrap_oaep::<D, Sha384>(oaep.label, wrapped),
            As2Digest::Sha512 => self.unwrap_oaep::<D, Sha512>(oaep.label, wrapped),
        }
    }

    fn unwrap_oaep<D: Hasher + FixedOutputReset, M: Hasher + FixedOutputReset>(
        &self,
        label: &[u8],
        wrapped: &[u8],
    ) -> Option<Zeroizing<Vec<u8>>> {
        let private = rsa::PrivateKey::from_pkcs8_der(&self.pkcs8).ok()?;
        let padding = Oaep::<D, M>::new_with_mgf_hash_and_label(label);
        private
            .decrypt_blinded(&mut SysRng, padding, wrapped)
            .ok()
            .map(Zeroizing::new)
    }
}
