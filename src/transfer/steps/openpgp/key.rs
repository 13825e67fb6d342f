//! Generates and imports keys, and decides which of their subkeys may be used.
//!
//! The `pgp` crate only parses keys. Self-signatures, key flags, expiry and revocation are checked here.

use std::io::{self, Read};
use std::time::Duration;

use argosy_util::error::explained;
use jiff::Timestamp;
use pgp::composed::{
    ArmorOptions, Deserializable, EncryptionCaps, KeyType, SecretKeyParamsBuilder, SignedPublicKey, SignedPublicSubKey,
    SignedSecretKey, SubkeyParamsBuilder,
};
use pgp::crypto::ecc_curve::ECCCurve;
use pgp::crypto::hash::HashAlgorithm;
use pgp::crypto::public_key::PublicKeyAlgorithm;
use pgp::crypto::sym::SymmetricKeyAlgorithm;
use pgp::errors::Error;
use pgp::packet::{
    Packet, PacketParser, PubKeyInner, PublicSubkey, Signature, SignatureType, Subpacket, SubpacketData,
};
use pgp::types::{
    CompressionAlgorithm, DecryptionKey, ExpirationDuration, KeyDetails, KeyVersion, Mpi, Password, PublicParams,
    S2kParams, SecretParams, SignedUser, SigningKey, StringToKey, Tag, VerifyingKey,
};
use zeroize::Zeroizing;

use super::algorithm::{algorithm_name, check_strength, check_support, unsupported_hash};
use super::armor::{Armor, is_filler};
use super::signature::normalized;
use super::system_rng;
use crate::{TransformError, quote};

/// The expiry of a key that does not expire.
const NEVER: i64 = i64::MAX;

/// Returns the algorithms of a public key in ASCII armor and of its subkeys, or an empty string if it is invalid.
pub fn algorithms(public: &str) -> String {
    let blocks = read_blocks(public).unwrap_or_default();
    let Some(Ok(key)) = blocks.first().map(parse_one::<SignedPublicKey>) else {
        return String::new();
    };
    let subkeys = key.public_subkeys.iter().map(|subkey| subkey.algorithm());
    Vec::from_iter([key.algorithm()].into_iter().chain(subkeys).map(algorithm_name)).join(", ")
}

/// Returns whether the primary key of an armored public key is an RSA key.
pub fn is_rsa(public: &str) -> bool {
    let blocks = read_blocks(public).unwrap_or_default();
    let key = blocks.first().map(parse_one::<SignedPublicKey>);
    matches!(key, Some(Ok(key)) if key.algorithm() == pgp::crypto::public_key::PublicKeyAlgorithm::RSA)
}

/// Why a key cannot be imported or used. A message follows the name of the key.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum KeyError {
    #[error("is not a supported OpenPGP key of this type in ASCII armor")]
    #[hint("export it with `gpg --armor --export`, or `--export-secret-keys` for a private key")]
    Invalid,
    #[error("must contain exactly one key")]
    #[hint("name the key in `gpg --armor --export`")]
    NotOneKey,
    #[error("has no valid self-signature")]
    NoSelfSignature,
    #[error("is protected by a passphrase, which is missing or wrong")]
    WrongPassphrase,
    #[error("expired at {0}")]
    #[hint("import a renewed key with `argosy pgp-key set`")]
    Expired(Timestamp),
    #[error("has been revoked")]
    #[hint("import a new key with `argosy pgp-key set`")]
    Revoked,
    #[error("uses {0}, which is not supported")]
    #[hint("ask its owner for a version 4 key that uses Curve25519, or RSA with 2048 to 4096 bits")]
    Unsupported(String),
    #[error("has no supported subkey for encryption")]
    #[hint("ask its owner to add one that uses Curve25519, or RSA with 2048 to 4096 bits")]
    NoSuitableSubkey,
    #[error("does not certify that subkey for signing")]
    #[hint("ask its owner to sign with a cross-certified signing key")]
    NotForSigning,
    #[error("has no private key for this purpose")]
    #[hint("import it with `argosy pgp-key set --private-key-file`")]
    NoPrivateKey,
}

impl From<Error> for KeyError {
    fn from(error: Error) -> Self {
        invalid(error)
    }
}

/// Discards an error of the library, whose message can be a dump of its input, and so of a private key.
fn invalid<E>(_: E) -> KeyError {
    KeyError::Invalid
}

/// The type of a generated key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyAlgorithm {
    /// Ed25519 for signatures and Curve25519 for encryption.
    Ed25519,
    /// RSA with this number of bits.
    Rsa(u32),
}

/// A public key with its subkeys, and possibly the private keys.
pub struct Key {
    /// The name of the key in error messages.
    pub name: String,
    pub(super) public: SignedPublicKey,
    secret: Option<SignedSecretKey>,
}

/// The primary key or a subkey, with the properties from its latest self-signature.
pub(super) struct Component<'a> {
    pub key: &'a dyn VerifyingKey,
    subkey: Option<&'a PublicSubkey>,
    pub can_sign: bool,
    pub can_encrypt: bool,
    /// Unix time in seconds, or [`NEVER`].
    expires_at: i64,
    is_revoked: bool,
}

/// What a step does with a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyUse {
    /// It encrypts to the public key.
    Encrypt,
    /// It decrypts with the private key.
    Decrypt,
    /// It signs with the private key.
    Sign,
    /// It verifies signatures with the public key.
    Verify,
}

impl KeyUse {
    /// Returns the words that follow "the key can".
    pub fn verb(self) -> &'static str {
        match self {
            Self::Encrypt => "encrypt",
            Self::Decrypt => "decrypt",
            Self::Sign => "sign",
            Self::Verify => "verify signatures",
        }
    }
}

impl Key {
    /// Generates a version 4 key that signs, with a subkey that encrypts.
    pub fn generate(user_id: &str, algorithm: KeyAlgorithm, valid_for: Option<Duration>) -> Result<Self, KeyError> {
        let (signing, encryption) = match algorithm {
            KeyAlgorithm::Ed25519 => (KeyType::Ed25519Legacy, KeyType::ECDH(ECCCurve::Curve25519Legacy)),
            KeyAlgorithm::Rsa(bits) => (KeyType::Rsa(bits), KeyType::Rsa(bits)),
        };

        let subkey = SubkeyParamsBuilder::default()
            .version(KeyVersion::V4)
            .key_type(encryption)
            .can_encrypt(EncryptionCaps::All)
            .build();
        let parameters = SecretKeyParamsBuilder::default()
            .version(KeyVersion::V4)
            .key_type(signing)
            .can_certify(true)
            .can_sign(true)
            .primary_user_id(user_id.to_owned())
            .preferred_symmetric_algorithms(vec![SymmetricKeyAlgorithm::AES256, SymmetricKeyAlgorithm::AES128].into())
            .preferred_hash_algorithms(vec![HashAlgorithm::Sha512, HashAlgorithm::Sha256].into())
            .preferred_compression_algorithms(vec![CompressionAlgorithm::ZLIB, CompressionAlgorithm::ZIP].into())
            .subkey(subkey.map_err(invalid)?)
            .build();
        let mut secret = parameters.map_err(invalid)?.generate(&mut system_rng())?;

        // The builder cannot set an expiry, so the user ID is signed again.
        if let Some(valid_for) = valid_for
            && let Some(user) = secret.details.users.first_mut()
            && let Some(mut config) = user.signatures.first().and_then(Signature::config).cloned()
        {
            let expiry = SubpacketData::KeyExpirationTime(valid_for.try_into().map_err(invalid)?);
            config.hashed_subpackets.push(Subpacket::regular(expiry)?);
            let key = &secret.primary_key;
            let password = Password::empty();
            user.signatures =
                vec![config.sign_certification(key, key.public_key(), &password, Tag::UserId, &user.id)?];
        }

        Self::new(secret.to_public_key(), Some(secret))
    }

    /// Returns the size of the primary key, if it is an RSA or DSA key.
    pub fn modulus_bits(&self) -> Option<usize> {
        super::algorithm::modulus_bits(&self.public.primary_key)
    }

    /// Parses an armored public key.
    pub fn from_public(armored: &str) -> Result<Self, KeyError> {
        match &read_blocks(armored)?[..] {
            [] => Err(KeyError::Invalid),
            [block] => Self::new(parse_one(block)?, None),
            _ => Err(KeyError::NotOneKey),
        }
    }

    /// Parses both parts of a key in the catalog.
    pub fn from_stored(public: &str, private: Option<&[u8]>) -> Result<Self, KeyError> {
        let public = Self::from_public(public)?;
        let Some(private) = private else {
            return Ok(public);
        };
        let mut key = Self::from_private(&String::from_utf8_lossy(private), "")?;
        // Renewals and revocations are stored in the public key.
        key.merge(&public);
        Ok(key)
    }

    /// Parses an armored private key, and removes its passphrase. Its public key may be in a second block, as PGP exports it.
    pub fn from_private(armored: &str, passphrase: &str) -> Result<Self, KeyError> {
        let mut blocks = read_blocks(armored)?;
        blocks.sort_by_key(|block| !block.is_private);
        let (private, others) = blocks.split_first().ok_or(KeyError::Invalid)?;

        let mut secret = parse_one::<SignedSecretKey>(private)?;
        check_support(secret.primary_key.public_key())?;

        let password = Password::from(passphrase);
        if !is_stub(secret.primary_key.secret_params()) {
            let unlocked = secret.primary_key.remove_password(&password);
            unlocked.map_err(|_| KeyError::WrongPassphrase)?;
        }
        for subkey in &mut secret.secret_subkeys {
            if !is_stub(subkey.key.secret_params()) && check_support(subkey.key.public_key()).is_ok() {
                let unlocked = subkey.key.remove_password(&password);
                unlocked.map_err(|_| KeyError::WrongPassphrase)?;
            }
        }

        let mut key = Self::new(secret.to_public_key(), Some(secret))?;
        for block in others {
            if block.is_private || !key.merge(&Self::new(parse_one(block)?, None)?) {
                return Err(KeyError::NotOneKey);
            }
        }

        Ok(key)
    }

    fn new(public: SignedPublicKey, secret: Option<SignedSecretKey>) -> Result<Self, KeyError> {
        check_support(&public.primary_key)?;
        let name = String::new();
        let key = Self { name, public, secret };
        if key.components().is_empty() {
            let signatures = key.public.details.users.iter().flat_map(|user| &user.signatures);
            for hash in signatures.filter_map(Signature::hash_alg) {
                if let Some(feature) = unsupported_hash(&key.public.primary_key, hash) {
                    return Err(KeyError::Unsupported(feature));
                }
            }
            Err(KeyError::NoSelfSignature)
        } else {
            Ok(key)
        }
    }

    /// Adds the subkeys, user IDs, renewals and revocations of another copy of this key. Returns false, and changes
    /// nothing, if `other` is a different key.
    pub fn merge(&mut self, other: &Self) -> bool {
        fn add_missing(signatures: &mut Vec<Signature>, others: &[Signature]) {
            for other in others {
                if !signatures.iter().any(|known| known.signature() == other.signature()) {
                    signatures.push(other.clone());
                }
            }
        }

        if self.fingerprint() != other.fingerprint() {
            return false;
        }

        let details = &mut self.public.details;
        let others = &other.public.details;
        add_missing(&mut details.revocation_signatures, &others.revocation_signatures);
        add_missing(&mut details.direct_signatures, &others.direct_signatures);
        for other in &others.users {
            match details.users.iter_mut().find(|user| user.id.id() == other.id.id()) {
                Some(user) => add_missing(&mut user.signatures, &other.signatures),
                None => details.users.push(other.clone()),
            }
        }

        let subkeys = &mut self.public.public_subkeys;
        for other in &other.public.public_subkeys {
            match subkeys
                .iter_mut()
                .find(|subkey| subkey.fingerprint() == other.fingerprint())
            {
                Some(subkey) => add_missing(&mut subkey.signatures, &other.signatures),
                None => subkeys.push(other.clone()),
            }
        }

        true
    }

    /// Returns the public key in ASCII armor.
    pub fn armored_public(&self) -> Result<String, KeyError> {
        Ok(self.public.to_armored_string(ArmorOptions::default())?)
    }

    /// Returns the private key in ASCII armor, without a passphrase.
    pub fn armored_private(&self) -> Result<Option<Zeroizing<String>>, KeyError> {
        let armored = (self.secret.as_ref()).map(|secret| secret.to_armored_string(ArmorOptions::default()));
        Ok(armored.transpose()?.map(Zeroizing::new))
    }

    /// Returns the fingerprint of the primary key in hexadecimal, as GnuPG prints it.
    pub fn fingerprint(&self) -> String {
        format!("{:X}", self.public.fingerprint())
    }

    /// Returns the primary user ID, or an empty string.
    pub fn user_id(&self) -> String {
        let user_id = |(user, _): (&SignedUser, _)| quote(String::from_utf8_lossy(user.id.id()));
        self.primary_user().map(user_id).unwrap_or_default()
    }

    /// Returns when the primary key was generated, as Unix time in seconds.
    pub fn created_at(&self) -> i64 {
        self.public.created_at().as_secs().into()
    }

    /// Returns when the last subkey for encryption or the last one for signing expires, whichever is earlier, as Unix
    /// time in seconds.
    pub fn expires_at(&self) -> Option<i64> {
        let mut components = self.components();
        components.retain(|component| !component.is_revoked && check_support(component.key).is_ok());
        let last = |is_capable: fn(&Component<'_>) -> bool| {
            let capable = components.iter().filter(|component| is_capable(component));
            capable.map(|component| component.expires_at).max().unwrap_or(NEVER)
        };
        let earliest = last(|component| component.can_encrypt).min(last(|component| component.can_sign));
        (earliest != NEVER).then_some(earliest)
    }

    /// Returns whether the primary key has revoked itself.
    pub fn is_revoked(&self) -> bool {
        let mut revocations = self.public.details.revocation_signatures.iter();
        let key = &self.public.primary_key;
        revocations.any(|signature| normalized(signature, key).verify_key(key).is_ok())
    }

    pub(super) fn error(&self, problem: KeyError) -> TransformError {
        let name = self.name.clone();
        TransformError::Key { name, problem }
    }

    /// Fails with the reason if nothing can be encrypted to this key at `now`.
    pub fn check_encryption(&self, now: Timestamp) -> Result<(), KeyError> {
        self.encryption_subkey(now).map(drop)
    }

    /// Fails with the reason if a step cannot use this key at `now`.
    pub fn check_use(&self, usage: KeyUse, now: Timestamp) -> Result<(), KeyError> {
        let problem = |error: TransformError| match error {
            TransformError::Key { problem, .. } => problem,
            _ => KeyError::Invalid,
        };
        match usage {
            KeyUse::Encrypt => self.check_encryption(now),
            KeyUse::Decrypt => self.decryption_keys().map(drop).map_err(problem),
            KeyUse::Sign => self.signing_key(now).map(drop).map_err(problem),
            KeyUse::Verify => {
                // Whether a weak key is accepted depends on the step.
                let components = self.components();
                let signers = components.iter().filter(|component| component.can_sign);
                let results = signers.map(|component| check_support(component.key).and_then(|_| component.check(now)));
                results
                    .max_by_key(Result::is_ok)
                    .unwrap_or(Err(KeyError::NotForSigning))
            }
        }
    }

    /// Returns the subkey to encrypt to, or `None` for the primary key.
    pub(super) fn encryption_subkey(&self, now: Timestamp) -> Result<Option<&PublicSubkey>, KeyError> {
        let mut components = self.components();
        components.retain(|component| component.can_encrypt);
        Ok(newest_valid(&components, now)?.subkey)
    }

    /// Returns the private key to sign with.
    pub(super) fn signing_key(&self, now: Timestamp) -> Result<&dyn SigningKey, TransformError> {
        let private_key = |component: &Component<'_>| {
            let mut keys = self.private_keys().into_iter();
            keys.find_map(|(key, _)| (key.fingerprint() == component.key.fingerprint()).then_some(key))
        };
        let mut components = self.components();
        components.retain(|component| component.can_sign && private_key(component).is_some());
        let key = if components.is_empty() {
            None
        } else {
            private_key(newest_valid(&components, now).map_err(|problem| self.error(problem))?)
        };
        key.ok_or_else(|| self.error(KeyError::NoPrivateKey))
    }

    /// Returns the private keys for decryption. Expired, revoked and short ones still decrypt, as in GnuPG.
    pub(super) fn decryption_keys(&self) -> Result<Vec<&dyn DecryptionKey>, TransformError> {
        let mut components = self.components();
        components.retain(|component| component.can_encrypt);
        let unsupported = components
            .iter()
            .find_map(|component| check_support(component.key).err());
        components.retain(|component| check_support(component.key).is_ok());
        let can_decrypt = |key: &&dyn DecryptionKey| {
            let mut components = components.iter();
            components.any(|component| component.key.fingerprint() == key.fingerprint())
        };
        let keys = self.private_keys().into_iter().map(|(_, key)| key);
        let keys: Vec<_> = keys.filter(can_decrypt).collect();
        if keys.is_empty() {
            Err(self.error(unsupported.unwrap_or(KeyError::NoPrivateKey)))
        } else {
            Ok(keys)
        }
    }

    /// Returns each private key as both of its traits.
    fn private_keys(&self) -> Vec<(&dyn SigningKey, &dyn DecryptionKey)> {
        let mut keys: Vec<(&dyn SigningKey, &dyn DecryptionKey)> = Vec::new();
        let Some(secret) = &self.secret else { return keys };
        if !secret.primary_key.secret_params().is_encrypted() {
            keys.push((&secret.primary_key, &secret.primary_key));
        }
        for subkey in &secret.secret_subkeys {
            if !subkey.key.secret_params().is_encrypted() {
                keys.push((&subkey.key, &subkey.key));
            }
        }
        keys
    }

    /// Returns the primary user ID that is not revoked, with its latest self-signature.
    fn primary_user(&self) -> Option<(&SignedUser, &Signature)> {
        let is_revocation = |signature: &Signature| signature.typ() == Some(SignatureType::CertRevocation);
        let users = self.public.details.users.iter().filter_map(|user| {
            let valid = user.signatures.iter().filter(|signature| {
                let key = &self.public.primary_key;
                normalized(signature, key)
                    .verify_certification(key, Tag::UserId, &user.id)
                    .is_ok()
            });
            let latest = valid.max_by_key(|signature| (signed_at(signature), is_revocation(signature)))?;
            (!is_revocation(latest)).then_some((user, latest))
        });
        users.max_by_key(|(_, signature)| (signature.is_primary(), signed_at(signature)))
    }

    /// Returns the primary key and the subkeys that are bound to it, or nothing if it has no valid self-signature.
    pub(super) fn components(&self) -> Vec<Component<'_>> {
        let key = &self.public.primary_key;
        let direct = self.public.details.direct_signatures.iter();
        let direct = direct.filter(|signature| normalized(signature, key).verify_key(key).is_ok());
        let direct = direct.max_by_key(|signature| signed_at(signature));
        let certification = self.primary_user().map(|(_, signature)| signature);
        let signatures: Vec<_> = certification.into_iter().chain(direct).collect();
        if signatures.is_empty() {
            return Vec::new();
        }
        let primary = Component::new(key, &signatures, self.is_revoked());
        let subkeys = self.public.public_subkeys.iter();
        let subkeys: Vec<_> = subkeys.filter_map(|subkey| self.bind(subkey, &primary)).collect();
        std::iter::once(primary).chain(subkeys).collect()
    }

    fn bind<'a>(&self, subkey: &'a SignedPublicSubKey, primary: &Component<'_>) -> Option<Component<'a>> {
        let key = &subkey.key;
        let primary_key = &self.public.primary_key;
        let valid = subkey.signatures.iter();
        let valid = valid.filter(|signature| {
            normalized(signature, primary_key)
                .verify_subkey_binding(primary_key, key)
                .is_ok()
        });
        let (revocations, bindings): (Vec<&Signature>, Vec<&Signature>) =
            valid.partition(|signature| signature.typ() == Some(SignatureType::SubkeyRevocation));
        let binding = bindings.into_iter().max_by_key(|signature| signed_at(signature))?;
        let mut component = Component::new(key, &[binding], primary.is_revoked || !revocations.is_empty());
        component.subkey = Some(key);
        component.expires_at = component.expires_at.min(primary.expires_at);
        // Without this signature, anyone could claim another person's signing key as a subkey.
        let back_signature = binding.embedded_signature();
        component.can_sign &= back_signature.is_some_and(|back| {
            normalized(back, key)
                .verify_primary_key_binding(key, primary_key)
                .is_ok()
        });
        Some(component)
    }
}

impl<'a> Component<'a> {
    /// Takes each property from the first of `signatures` that has it.
    fn new(key: &'a dyn VerifyingKey, signatures: &[&Signature], is_revoked: bool) -> Self {
        use PublicKeyAlgorithm::{DSA, ECDSA, Ed448, Ed25519, EdDSALegacy, RSASign};
        let configs = signatures.iter().filter_map(|signature| signature.config());
        let flags =
            (configs.flat_map(|config| config.hashed_subpackets())).find_map(|subpacket| match &subpacket.data {
                SubpacketData::KeyFlags(flags) => Some(flags),
                _ => None,
            });
        let validity = signatures.iter().find_map(|signature| signature.key_expiration_time());
        Self {
            key,
            subkey: None,
            can_sign: key.algorithm().can_sign() && flags.is_none_or(|flags| flags.sign()),
            can_encrypt: !matches!(key.algorithm(), DSA | ECDSA | Ed448 | Ed25519 | EdDSALegacy | RSASign)
                && flags.is_none_or(|flags| flags.encrypt_comms() || flags.encrypt_storage()),
            expires_at: expiry(key.created_at().as_secs(), validity),
            is_revoked,
        }
    }

    /// Fails if the key is revoked or has expired.
    pub fn check(&self, now: Timestamp) -> Result<(), KeyError> {
        match Timestamp::from_second(self.expires_at) {
            _ if self.is_revoked => Err(KeyError::Revoked),
            Ok(expires_at) if expires_at <= now => Err(KeyError::Expired(expires_at)),
            _ => Ok(()),
        }
    }
}

/// Returns the newest valid component, or the problem of the newest one.
fn newest_valid<'a, 'k>(components: &'a [Component<'k>], now: Timestamp) -> Result<&'a Component<'k>, KeyError> {
    let check = |component: &Component<'_>| {
        check_support(component.key)?;
        check_strength(component.key)?;
        component.check(now)
    };
    let rank = |component: &&Component<'_>| (check(component).is_ok(), component.key.created_at().as_secs());
    let newest = components.iter().max_by_key(rank).ok_or(KeyError::NoSuitableSubkey)?;
    check(newest).map(|()| newest)
}

/// Returns the creation time of a signature as Unix time in seconds.
pub(super) fn signed_at(signature: &Signature) -> u32 {
    signature.created().map_or(0, |time| time.as_secs())
}

/// Returns the end of a validity period as Unix time in seconds.
pub(super) fn expiry(start: u32, validity: Option<ExpirationDuration>) -> i64 {
    let seconds = validity.and_then(ExpirationDuration::as_secs);
    seconds.map_or(NEVER, |seconds| i64::from(start) + i64::from(seconds))
}

/// The content of one block of armor.
struct KeyBlock {
    packets: Vec<Packet>,
    is_private: bool,
}

fn read_blocks(armored: &str) -> Result<Vec<KeyBlock>, KeyError> {
    let mut input = armored.as_bytes();
    let mut armor = Armor::new(&mut input);
    let mut blocks = Vec::new();
    while armor.next_block().map_err(invalid)?.is_some() {
        let mut bytes = Zeroizing::new(Vec::with_capacity(armored.len()));
        armor.read_to_end(&mut bytes).map_err(invalid)?;
        blocks.push(read_block(&bytes)?);
    }
    Ok(blocks)
}

/// Skips padding, the trust packets of a keyring and what is not supported. The library would stop reading at some of these.
fn read_block(mut rest: &[u8]) -> Result<KeyBlock, KeyError> {
    let mut packets = Vec::new();
    while !rest.iter().copied().all(is_filler) {
        let packet = rest;
        let mut reader = PacketParser::new(&mut rest).next_owned().ok_or(KeyError::Invalid)??;
        let mut body = Zeroizing::new(Vec::new());
        reader.read_to_end(&mut body).map_err(invalid)?;

        let tag = reader.packet_header().tag();
        let is_key = matches!(
            tag,
            Tag::PublicKey | Tag::PublicSubkey | Tag::SecretKey | Tag::SecretSubkey
        );
        let parsed = if is_key && has_uneven_dsa_parameters(&body) == Some(true) {
            Err(io::Error::from(io::ErrorKind::InvalidData).into())
        } else {
            PacketParser::new(packet).next().ok_or(KeyError::Invalid)?
        };

        match (tag, parsed) {
            (Tag::Trust | Tag::Marker | Tag::Padding, _) | (Tag::SecretSubkey | Tag::UserAttribute, Err(_)) => {}
            (_, Ok(packet)) => packets.push(packet),
            (Tag::PublicKey | Tag::SecretKey, Err(_)) => {
                return Err(match body.first() {
                    Some(5) => KeyError::Unsupported("version 5 of the key format".to_owned()),
                    _ => KeyError::Invalid,
                });
            }
            (Tag::PublicSubkey, Err(_)) => packets.extend(opaque_subkey(&body).map(Packet::PublicSubkey)),
            (_, Err(error)) if is_skipped(&error) => {}
            (_, Err(error)) => return Err(error.into()),
        }
    }
    let is_private = packets.iter().any(|packet| matches!(packet, Packet::SecretKey(_)));
    Ok(KeyBlock { packets, is_private })
}

/// Returns whether the body of a key packet is a DSA key whose `g` or `y` has fewer machine words than `p`. The library
/// panics on such a key. Returns `None` if the body is too short (RFC 9580, sections 5.5.2 and 5.5.5.2).
fn has_uneven_dsa_parameters(body: &[u8]) -> Option<bool> {
    let (algorithm_offset, parameters_offset) = match body.first()? {
        2 | 3 => (7, 8),
        4 => (5, 6),
        _ => (5, 10),
    };
    if PublicKeyAlgorithm::from(*body.get(algorithm_offset)?) != PublicKeyAlgorithm::DSA {
        return Some(false);
    }

    let mut parameters = body.get(parameters_offset..)?;
    let mut next_length = || {
        let number = Mpi::try_from_reader(&mut parameters).ok()?;
        Some(number.len().div_ceil(size_of::<usize>()))
    };

    let p = next_length()?;
    let _q = next_length()?;
    let g = next_length()?;
    let y = next_length()?;

    Some(g != p || y != p)
}

/// Returns whether a key remains usable without the packet that caused `error`.
fn is_skipped(error: &Error) -> bool {
    match error {
        Error::InvalidPacketContent { source } => is_skipped(source),
        other => matches!(other, Error::Unsupported { .. } | Error::PacketIncomplete { .. }),
    }
}

/// Keeps a version 4 subkey whose parameters the library refuses, so that errors can name its algorithm.
fn opaque_subkey(body: &[u8]) -> Option<PublicSubkey> {
    let (created, rest) = body.strip_prefix(&[4])?.split_first_chunk()?;
    let (algorithm, parameters) = rest.split_first()?;
    let created = pgp::types::Timestamp::from_secs(u32::from_be_bytes(*created));
    let parameters = PublicParams::Unknown {
        data: parameters.to_vec().into(),
    };
    let inner = PubKeyInner::new(KeyVersion::V4, (*algorithm).into(), created, None, parameters);
    PublicSubkey::from_inner(inner.ok()?).ok()
}

fn parse_one<T: Deserializable>(block: &KeyBlock) -> Result<T, KeyError> {
    let mut keys = T::from_packets(block.packets.iter().cloned().map(Ok).peekable());
    let key = keys.next().ok_or(KeyError::Invalid)??;
    if keys.next().is_some() {
        Err(KeyError::NotOneKey)
    } else {
        Ok(key)
    }
}

/// Returns whether this is GnuPG's placeholder for a private key that is kept offline or on a card.
fn is_stub(parameters: &SecretParams) -> bool {
    let SecretParams::Encrypted(encrypted) = parameters else {
        return false;
    };
    match encrypted.string_to_key_params() {
        S2kParams::Cfb { s2k, .. } | S2kParams::MalleableCfb { s2k, .. } => matches!(s2k, StringToKey::Private { .. }),
        _ => false,
    }
}
