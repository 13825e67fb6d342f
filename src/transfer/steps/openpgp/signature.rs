//! Hashes the content of a message, and decides whether one of its signatures is acceptable.

use std::borrow::Cow;

use k256::sha2::digest::DynDigest;
use pgp::crypto::hash::HashAlgorithm;
use pgp::packet::{OnePassSignature, OpsVersionSpecific, Signature, SignatureType, SignatureVersionSpecific};
use pgp::types::{EcdsaPublicParams, KeyVersion, Mpi, PublicParams, SignatureBytes, VerifyingKey};

use super::algorithm::{check_strength, check_support, modulus_bits, unsupported_hash};
use super::key::{Component, Key, expiry, signed_at};
use super::{ReadOptions, invalid, unsupported};
use crate::{Rejection, quote};

/// Maximum number of signatures of a message, each of which hashes all of it.
const MAX_SIGNATURES: usize = 8;
/// Minimum size of an RSA or DSA key with `allow_weak_signatures`.
const MIN_WEAK_BITS: usize = 1024;

/// How the content is hashed for a signature.
#[derive(PartialEq)]
struct HashMethod {
    algorithm: HashAlgorithm,
    signature_type: SignatureType,
    /// Only version 6 has a salt.
    salt: Option<Vec<u8>>,
}

impl HashMethod {
    fn of(signature: &Signature) -> Option<Self> {
        let config = signature.config()?;
        Some(Self {
            algorithm: config.hash_alg,
            signature_type: config.typ,
            salt: match &config.version_specific {
                SignatureVersionSpecific::V6 { salt } => Some(salt.clone()),
                _ => None,
            },
        })
    }

    /// Returns `None` if no valid signature of a document uses this method.
    fn start(self) -> Option<ContentHash> {
        let mut state = self.algorithm.new_hasher().ok()?;
        if let Some(salt) = &self.salt {
            if self.algorithm.salt_len() != Some(salt.len()) {
                return None;
            }
            state.update(salt);
        }
        let is_document = matches!(self.signature_type, SignatureType::Binary | SignatureType::Text);
        is_document.then_some(ContentHash {
            method: self,
            state,
            ends_with_cr: false,
        })
    }
}

struct ContentHash {
    method: HashMethod,
    state: Box<dyn DynDigest + Send>,
    ends_with_cr: bool,
}

impl ContentHash {
    fn update(&mut self, content: &[u8]) {
        if self.method.signature_type == SignatureType::Binary {
            return self.state.update(content);
        }
        for line in content.split_inclusive(|byte| *byte == b'\n') {
            let has_cr = if line.len() == 1 {
                self.ends_with_cr
            } else {
                line.ends_with(b"\r\n")
            };
            match line.strip_suffix(b"\n") {
                Some(text) if !has_cr => {
                    self.state.update(text);
                    self.state.update(b"\r\n");
                }
                _ => self.state.update(line),
            }
            self.ends_with_cr = line.ends_with(b"\r");
        }
    }
}

/// The signatures of one message.
#[derive(Default)]
pub(super) struct Signatures {
    /// The number of signatures that the packets before the content have announced.
    announced: usize,
    hashes: Vec<ContentHash>,
    packets: Vec<Signature>,
}

impl Signatures {
    pub fn is_empty(&self) -> bool {
        self.announced == 0
    }

    /// Returns whether every announced signature has been read.
    pub fn is_complete(&self) -> bool {
        self.packets.len() == self.announced
    }

    /// Prepares for a signature that will follow the content.
    pub fn add_one_pass(&mut self, packet: &OnePassSignature) -> Result<(), Rejection> {
        self.announce(Some(HashMethod {
            algorithm: packet.hash_algorithm(),
            signature_type: packet.typ(),
            salt: match packet.version_specific() {
                OpsVersionSpecific::V6 { salt, .. } => Some(salt.to_vec()),
                _ => None,
            },
        }))
    }

    /// Adds a signature that precedes the content.
    pub fn add_leading(&mut self, signature: Signature) -> Result<(), Rejection> {
        self.announce(HashMethod::of(&signature))?;
        self.packets.push(signature);
        Ok(())
    }

    /// Adds a signature that follows the content.
    pub fn add_trailing(&mut self, signature: Signature) -> Result<(), Rejection> {
        if self.is_complete() {
            return Err(Rejection::SeveralMessages);
        }
        self.packets.push(signature);
        Ok(())
    }

    fn announce(&mut self, method: Option<HashMethod>) -> Result<(), Rejection> {
        if self.announced == MAX_SIGNATURES {
            return Err(invalid(format_args!("it has more than {MAX_SIGNATURES} signatures")));
        }
        self.announced += 1;
        self.hashes.extend(method.and_then(HashMethod::start));
        Ok(())
    }

    /// Makes signatures of binary data invalid. They cover line endings, which cleartext does not preserve.
    pub fn require_text(&mut self) {
        self.hashes
            .retain(|hash| hash.method.signature_type == SignatureType::Text);
    }

    /// Hashes the next part of the content.
    pub fn update(&mut self, content: &[u8]) {
        self.hashes.iter_mut().for_each(|hash| hash.update(content));
    }

    /// Returns one of the signers in `options` whose signature is acceptable.
    pub fn find_signer<'a>(mut self, options: ReadOptions<'a>) -> Result<&'a Key, Rejection> {
        let mut rejection = None;
        let mut issuers = Vec::new();

        for signature in std::mem::take(&mut self.packets) {
            if signature.config().is_none() {
                let feature = format!("a signature of version {}", u8::from(signature.version()));
                rejection.get_or_insert(unsupported(feature, "sign with an RSA or Ed25519 key of version 4"));
                continue;
            }

            issuers.extend(signature.issuer_key_id().iter().map(|id| id.to_string().to_uppercase()));
            let digest = self.finish_hash(&signature);
            for signer in options.signers {
                for component in signer.components() {
                    let key = component.key;
                    let is_valid = digest.as_ref().is_some_and(|digest| verifies(&signature, digest, key));
                    let is_issuer = signature.issuer_key_id().contains(&&key.legacy_key_id())
                        || signature.issuer_fingerprint().contains(&&key.fingerprint());
                    if is_valid || is_issuer {
                        match check_policy(&signature, signer, &component, options) {
                            Ok(()) if is_valid => return Ok(signer),
                            Ok(()) => {
                                rejection = Some(Rejection::WrongSignature {
                                    name: signer.name.clone(),
                                })
                            }
                            Err(problem) => rejection = Some(problem),
                        }
                    }
                }
            }
        }

        Err(rejection.unwrap_or_else(|| Rejection::UnknownSigner {
            key_ids: quote(issuers.join(", ")),
        }))
    }

    /// Returns the digest that `signature` must sign (RFC 9580, section 5.2.4).
    fn finish_hash(&mut self, signature: &Signature) -> Option<Box<[u8]>> {
        let config = signature.config()?;
        let method = HashMethod::of(signature)?;
        let index = self.hashes.iter().position(|hash| hash.method == method)?;
        let mut state = self.hashes.swap_remove(index).state;
        let length = config.hash_signature_data(&mut state).ok()?;
        state.update(&config.trailer(length).ok()?);
        Some(state.finalize())
    }
}

/// Like GnuPG, this ignores the signature's copy of the first two bytes of the digest, which some programs get wrong.
fn verifies(signature: &Signature, digest: &[u8], key: &dyn VerifyingKey) -> bool {
    let signature = normalized(signature, key);
    let Some((method, bytes)) = HashMethod::of(&signature).zip(signature.signature()) else {
        return false;
    };
    let versions_match = method.salt.is_some() == (key.version() == KeyVersion::V6);
    versions_match && key.verify(method.algorithm, digest, bytes).is_ok()
}

/// Checks everything about a signature except that it matches the content.
fn check_policy(
    signature: &Signature,
    signer: &Key,
    component: &Component<'_>,
    options: ReadOptions<'_>,
) -> Result<(), Rejection> {
    let key = component.key;
    let unusable = |problem| Rejection::UnusableSigner {
        name: signer.name.clone(),
        problem,
    };

    check_support(key).map_err(unusable)?;
    if !component.can_sign {
        return Err(unusable(super::KeyError::NotForSigning));
    }
    component.check(options.now).map_err(unusable)?;

    let hash = signature.hash_alg().unwrap_or(HashAlgorithm::None);
    if let Some(feature) = unsupported_hash(key, hash) {
        return Err(unsupported(feature, "sign with SHA-512"));
    }
    if hash == HashAlgorithm::Md5 {
        return Err(unsupported("a signature with MD5", "sign with SHA-256"));
    }

    if let Err(problem) = check_strength(key) {
        let bits = modulus_bits(key).unwrap_or(0);
        if bits < MIN_WEAK_BITS {
            return Err(unusable(problem));
        }
        if !options.allow_weak_signatures {
            return Err(Rejection::WeakSignature(super::algorithm::describe(key)));
        }
    }

    if matches!(hash, HashAlgorithm::Sha1 | HashAlgorithm::Ripemd160) && !options.allow_weak_signatures {
        return Err(Rejection::WeakSignature(hash.to_string()));
    }

    if expiry(signed_at(signature), signature.signature_expiration_time()) <= options.now.as_second() {
        return Err(Rejection::ExpiredSignature);
    }

    Ok(())
}

/// Returns a signature by `key` in the form that the library verifies.
///
/// Every ECDSA signature has two equivalent forms. GnuPG writes both, but for secp256k1 the library follows Bitcoin and
/// accepts only the one with the lower S.
pub(super) fn normalized<'a>(signature: &'a Signature, key: &dyn VerifyingKey) -> Cow<'a, Signature> {
    match key.public_params() {
        PublicParams::ECDSA(EcdsaPublicParams::Secp256k1 { .. }) => {
            with_low_s(signature).map_or(Cow::Borrowed(signature), Cow::Owned)
        }
        _ => Cow::Borrowed(signature),
    }
}

fn with_low_s(signature: &Signature) -> Option<Signature> {
    let numbers: &[Mpi] = signature.signature()?.try_into().ok()?;
    let mut padded = Vec::new();
    for number in numbers {
        padded.resize(
            padded.len() + size_of::<k256::FieldBytes>().checked_sub(number.len())?,
            0,
        );
        padded.extend_from_slice(number.as_ref());
    }
    let (r, s) = k256::ecdsa::Signature::from_slice(&padded)
        .ok()?
        .normalize_s()
        .split_bytes();
    let bytes = SignatureBytes::Mpis(vec![Mpi::from_slice(&r), Mpi::from_slice(&s)]);
    Signature::from_config(signature.config()?.clone(), signature.signed_hash_value()?, bytes).ok()
}
