//! OpenPGP (RFC 9580), in the formats that GnuPG reads and writes.

mod algorithm;
mod armor;
mod key;
mod read;
mod signature;

use std::io::{self, Read, Write};

use getrandom::SysRng;
use getrandom::rand_core::UnwrapErr;
use jiff::Timestamp;
use pgp::composed::{ArmorOptions, DetachedSignature, Encryption, MessageBuilder};
use pgp::crypto::sym::SymmetricKeyAlgorithm;
use pgp::ser::Serialize;
use pgp::types::{Password, SigningKey};

pub use self::key::{Key, KeyAlgorithm, KeyError, KeyUse, algorithms, is_rsa};
pub use self::read::{ReadOptions, read_message};
use crate::{Rejection, TransformError};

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
    output: &mut dyn Write,
    options: WriteOptions<'_>,
) -> Result<(), TransformError> {
    let mut builder = MessageBuilder::from_reader("", input);
    if let Some(signer) = options.signer {
        let key = signer.signing_key(options.now)?;
        builder.sign(key, Password::empty(), key.hash_alg());
    }
    if options.recipients.is_empty() {
        return finish(builder, output, options.armor);
    }
    let mut builder = builder.seipd_v1(&mut system_rng(), SymmetricKeyAlgorithm::AES256);
    for recipient in options.recipients {
        let subkey = recipient.encryption_subkey(options.now);
        let added = match subkey.map_err(|problem| recipient.error(problem))? {
            Some(subkey) => builder.encrypt_to_key(&mut system_rng(), subkey),
            None => builder.encrypt_to_key(&mut system_rng(), &recipient.public),
        };
        added.map_err(|error| recipient.error(error.into()))?;
    }
    finish(builder, output, options.armor)
}

fn finish<R: Read, E: Encryption>(
    builder: MessageBuilder<'_, R, E>,
    output: impl Write,
    armor: bool,
) -> Result<(), TransformError> {
    let written = if armor {
        builder.to_armored_writer(&mut system_rng(), ArmorOptions::default(), output)
    } else {
        builder.to_writer(&mut system_rng(), output)
    };
    Ok(written.map_err(io::Error::other)?)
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
