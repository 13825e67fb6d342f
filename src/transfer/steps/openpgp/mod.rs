//! OpenPGP (RFC 9580), in the formats that GnuPG reads and writes.

mod algorithm;
mod armor;
mod key;
mod protected;
mod read;
mod signature;

use std::cell::Cell;
use std::io::{self, Read, Write};

use getrandom::SysRng;
use getrandom::rand_core::UnwrapErr;
use jiff::Timestamp;
use pgp::armor::BlockType;
use pgp::composed::{ArmorOptions, DetachedSignature, Esk, MessageBuilder, RawSessionKey};
use pgp::crypto::sym::SymmetricKeyAlgorithm;
use pgp::packet::PublicKeyEncryptedSessionKey;
use pgp::ser::Serialize;
use pgp::types::{Password, SigningKey};

pub use self::key::{Key, KeyAlgorithm, KeyError, KeyUse, algorithms, is_rsa};
use self::protected::Encryptor;
pub use self::read::{ReadOptions, read_message};
use crate::{Rejection, TransformError};

/// The cipher of [`Encryptor`].
const CIPHER: SymmetricKeyAlgorithm = SymmetricKeyAlgorithm::AES256;

/// How a message is written.
#[derive(Clone, Copy)]
pub struct WriteOptions<'a> {
    /// The keys that can decrypt the message. Without any, it is not encrypted.
    pub recipients: &'a [Key],
    /// The key that signs the message.
    pub signer: Option<&'a Key>,
    /// Whether to write ASCII armor.
    pub armor: bool,
    /// The time at which the keys must be valid.
    pub now: Timestamp,
}

/// Writes `input` as a message that is signed, encrypted or both.
///
/// Encryption uses AES-256 in a version 1 SEIPD packet, because GnuPG does not read version 2.
pub fn write_message(
    mut input: impl Read,
    mut output: impl Write,
    options: WriteOptions<'_>,
) -> Result<(), TransformError> {
    write_message_dyn(&mut input, &mut output, options)
}

/// Not generic, because each type of reader or writer would compile every cipher again.
fn write_message_dyn(
    input: &mut dyn Read,
    mut output: &mut dyn Write,
    options: WriteOptions<'_>,
) -> Result<(), TransformError> {
    let mut builder = MessageBuilder::from_reader("", &mut *input as &mut dyn Read);
    if let Some(signer) = options.signer {
        let key = signer.signing_key(options.now)?;
        builder.sign(key, Password::empty(), key.hash_alg());
    }

    let session_key = CIPHER.new_session_key(&mut system_rng());
    let recipients = options.recipients.iter();
    let encrypted_keys = recipients.map(|recipient| encrypt_session_key(&session_key, recipient, options.now));
    let message = Message {
        encrypted_keys: encrypted_keys.collect::<Result<_, _>>()?,
        session_key,
        content: Cell::new(Some(builder)),
    };

    let written = if options.armor {
        pgp::armor::write(&message, BlockType::Message, &mut output, None, true)
    } else {
        message.write_to(output)
    };
    written.map_err(io::Error::other)?;
    Ok(output.flush()?)
}

fn encrypt_session_key(session_key: &RawSessionKey, recipient: &Key, now: Timestamp) -> Result<Esk, TransformError> {
    let subkey = recipient.encryption_subkey(now);
    let random = &mut system_rng();
    let packet = match subkey.map_err(|problem| recipient.error(problem))? {
        Some(subkey) => PublicKeyEncryptedSessionKey::from_session_key_v3(random, session_key, CIPHER, subkey, false),
        None => {
            PublicKeyEncryptedSessionKey::from_session_key_v3(random, session_key, CIPHER, &recipient.public, false)
        }
    };
    let packet = packet.map_err(|error| recipient.error(error.into()))?;
    Ok(Esk::PublicKeyEncryptedSessionKey(packet))
}

/// A message whose content has yet to be read, so that it can be written only once.
struct Message<'a> {
    /// The session key for each recipient. Without any, the content is not encrypted.
    encrypted_keys: Vec<Esk>,
    session_key: RawSessionKey,
    content: Cell<Option<MessageBuilder<'a, &'a mut dyn Read>>>,
}

impl Message<'_> {
    fn write_to(&self, mut output: &mut dyn Write) -> pgp::errors::Result<()> {
        let content = self.content.take();
        let content = content.ok_or_else(|| io::Error::other("the message has been written already"))?;
        if self.encrypted_keys.is_empty() {
            return content.to_writer(&mut system_rng(), output);
        }

        for key in &self.encrypted_keys {
            key.to_writer(&mut output)?;
        }
        let mut encryptor = Encryptor::new(output, self.session_key.as_ref())?;
        content.to_writer(&mut system_rng(), &mut encryptor as &mut dyn Write)?;
        Ok(encryptor.finish()?)
    }
}

/// The library writes armor only for this trait.
impl Serialize for Message<'_> {
    fn to_writer<W: Write>(&self, output: &mut W) -> pgp::errors::Result<()> {
        self.write_to(output)
    }

    /// The length is not known, and armor does not need it.
    fn write_len(&self) -> usize {
        0
    }
}

/// Writes a detached signature of `input`. `signer` must be valid at `now`.
pub fn write_signature(
    input: impl Read,
    mut output: impl Write,
    signer: &Key,
    armor: bool,
    now: Timestamp,
) -> Result<(), TransformError> {
    let key: Box<&dyn SigningKey> = Box::new(signer.signing_key(now)?);
    let signature =
        DetachedSignature::sign_binary_data(&mut system_rng(), &key, &Password::empty(), key.hash_alg(), input);
    let written = signature.and_then(|signature| {
        if armor {
            signature.to_armored_writer(&mut output, ArmorOptions::default())
        } else {
            signature.to_writer(&mut output)
        }
    });
    Ok(written.map_err(io::Error::other)?)
}

/// Returns the operating system's random source.
fn system_rng() -> UnwrapErr<SysRng> {
    UnwrapErr(SysRng)
}

fn invalid(reason: impl ToString) -> Rejection {
    Rejection::InvalidMessage {
        reason: reason.to_string(),
    }
}

/// `request` is what the sender should do instead.
fn unsupported(feature: impl ToString, request: &'static str) -> Rejection {
    Rejection::UnsupportedMessage {
        feature: feature.to_string(),
        request,
    }
}

#[cfg(test)]
mod tests;
