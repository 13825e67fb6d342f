//! Decrypts and verifies untrusted messages.
//!
//! The `pgp` crate keeps every packet other than data in memory, including those that come out of a decompressor. So
//! each layer of a message is opened separately here, through a reader that limits how much it can consume.

use std::fmt::{self, Debug};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use jiff::Timestamp;
use pgp::armor::{BlockType, Dearmor};
use pgp::composed::{DecryptionOptions, Esk, Message, PlainSessionKey};
use pgp::crypto::hash::HashAlgorithm;
use pgp::packet::{Packet, PacketParser, PublicKeyEncryptedSessionKey};
use pgp::types::{DecryptionKey, EskType, Password, PkeskVersion, Seipdv1ReadMode};

use super::key::{Key, expiry, signed_at};
use crate::{CHUNK_BYTES, Rejection, TransformError, copy_checked, quote};

/// Maximum size of the packets before the data in one layer, and of the text after the armor.
const MAX_HEADER_BYTES: usize = 256 * 1024;
/// Maximum that one layer may consume between two chunks of output. AEAD reads up to 8 MiB ahead.
const MAX_UNPRODUCTIVE_BYTES: usize = 16 << 20;
/// Maximum number of recipients of a message, each of which can cost a private key operation.
const MAX_RECIPIENTS: usize = 64;
/// Maximum number of signatures of a message, each of which hashes all of it.
const MAX_SIGNATURES: usize = 8;

/// What a message must satisfy.
#[derive(Clone, Copy)]
pub struct ReadOptions<'a> {
    /// The private keys to decrypt with. The message must be encrypted if and only if there are any.
    pub keys: &'a [Key],
    /// If there are any, one of these keys must have signed the message.
    pub signers: &'a [Key],
    /// Maximum size of the content in bytes.
    pub max_size: u64,
    /// The time at which the signature and its key must be valid.
    pub now: Timestamp,
}

/// Writes the content of a binary or armored message to `output`, and returns which of the `signers` has signed it.
///
/// # Errors
/// Integrity and signatures can be checked only at the end, so `output` must be discarded after an error.
pub fn read_message<'a>(
    input: impl Read + Send,
    output: &mut dyn Write,
    options: ReadOptions<'a>,
) -> Result<Option<&'a Key>, TransformError> {
    let mut keys = Vec::new();
    for key in options.keys {
        keys.extend(key.decryption_keys()?);
    }
    let reader = MessageReader {
        options,
        keys,
        allowances: Default::default(),
    };
    let mut input = BufReader::with_capacity(CHUNK_BYTES, input);
    // The first bit of a packet is set (RFC 9580, section 4.2). It is also set in a byte order mark.
    if input.fill_buf()?.starts_with(b"\xef\xbb\xbf") {
        input.consume(3);
    }
    if input.fill_buf()?.first().is_none_or(|byte| byte & 0x80 != 0) {
        return reader.read_layer(&mut input, Layer::File, output);
    }
    let mut armor = Dearmor::new(input);
    armor
        .read_header()
        .map_err(|_| invalid("it is neither binary OpenPGP nor ASCII armor"))?;
    if armor.typ != Some(BlockType::Message) {
        return Err(invalid("keys, detached signatures and cleartext signatures are not supported").into());
    }
    let signer = reader.read_layer(&mut BufReader::new(&mut armor), Layer::File, output)?;
    let mut rest = Vec::new();
    (armor.into_parts().3.take(MAX_HEADER_BYTES as u64)).read_to_end(&mut rest)?;
    if rest.len() == MAX_HEADER_BYTES || String::from_utf8_lossy(&rest).contains("-----BEGIN") {
        return Err(invalid("more data follows the message").into());
    }
    Ok(signer)
}

fn invalid(reason: impl ToString) -> Rejection {
    Rejection::InvalidMessage {
        reason: reason.to_string(),
    }
}

/// Discards an error of the library, whose message can be a dump of its parser's state and of the file's content.
fn unreadable<E>(_: E) -> Rejection {
    invalid("a packet is incomplete, unsupported, too large or fails its integrity check")
}

/// Where a sequence of packets comes from. Layers can be nested only in this order.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Layer {
    File,
    Decrypted,
    Decompressed,
}

struct MessageReader<'a> {
    options: ReadOptions<'a>,
    keys: Vec<&'a dyn DecryptionKey>,
    /// How many more bytes each layer may consume.
    allowances: [AtomicUsize; 3],
}

impl<'a> MessageReader<'a> {
    /// Reads `input` to its end, which is where encrypted data is authenticated.
    fn read_layer(
        &self,
        input: &mut (dyn BufRead + Send),
        layer: Layer,
        output: &mut dyn Write,
    ) -> Result<Option<&'a Key>, TransformError> {
        let allowance = &self.allowances[layer as usize];
        let mut input = LimitedReader {
            input,
            allowance,
            has_failed: false,
        };
        allowance.store(MAX_HEADER_BYTES, Relaxed);
        let message = Message::from_bytes(&mut input).map_err(unreadable)?;
        allowance.store(MAX_UNPRODUCTIVE_BYTES, Relaxed);
        let signer = self.read_packets(message, layer, output)?;
        let is_padding = |packet| matches!(packet, Ok(Packet::Padding(_) | Packet::Marker(_)));
        // The parser treats some errors as the end of its input, so the reader is checked again.
        if !PacketParser::new(&mut input).all(is_padding) || !input.fill_buf().map_err(unreadable)?.is_empty() {
            return Err(invalid("the integrity check failed, or more data follows the message").into());
        }
        Ok(signer)
    }

    fn read_packets(
        &self,
        message: Message<'_>,
        layer: Layer,
        output: &mut dyn Write,
    ) -> Result<Option<&'a Key>, TransformError> {
        let needs_decryption = layer == Layer::File && !self.keys.is_empty();
        match message {
            Message::Encrypted { esk, mut edata, .. } if needs_decryption => {
                let options = DecryptionOptions::new().enable_gnupg_aead();
                let options = options.set_seipdv1_read_mode(Seipdv1ReadMode::Streaming);
                (edata.decrypt_with_options(&self.session_key(&esk)?, options)).map_err(unreadable)?;
                self.read_layer(&mut edata, Layer::Decrypted, output)
            }
            _ if needs_decryption => Err(Rejection::NotEncrypted.into()),
            Message::Encrypted { .. } if self.keys.is_empty() => Err(Rejection::Encrypted.into()),
            Message::Compressed { reader, .. } if layer != Layer::Decompressed => {
                let mut reader = reader.decompress().map_err(unreadable)?;
                let signer = self.read_layer(&mut reader, Layer::Decompressed, output)?;
                io::copy(reader.get_mut().map_err(unreadable)?, &mut io::sink()).map_err(unreadable)?;
                Ok(signer)
            }
            message if message.literal_data_header().map_err(unreadable)?.is_some() => {
                self.read_content(message, output)
            }
            _ => Err(invalid("its layers are not in the order encrypted, compressed, signed").into()),
        }
    }

    fn session_key(&self, packets: &[Esk]) -> Result<PlainSessionKey, Rejection> {
        if packets.len() > MAX_RECIPIENTS {
            return Err(invalid(format_args!("it has more than {MAX_RECIPIENTS} recipients")));
        }
        let mut recipients = Vec::new();
        for packet in packets {
            if let Esk::PublicKeyEncryptedSessionKey(packet) = packet {
                if let Some(session_key) = self.keys.iter().find_map(|key| decrypt_session_key(packet, *key)) {
                    return Ok(session_key);
                }
                recipients.extend(packet.id().map(|id| id.to_string().to_uppercase()));
            }
        }
        Err(Rejection::NoDecryptionKey {
            key_ids: quote(recipients.join(", ")),
        })
    }

    fn read_content(
        &self,
        mut message: Message<'_>,
        output: &mut dyn Write,
    ) -> Result<Option<&'a Key>, TransformError> {
        let signatures = match &message {
            Message::Signed { reader, .. } => reader.num_signatures().map_err(unreadable)?,
            _ => 0,
        };
        if signatures > MAX_SIGNATURES {
            return Err(invalid(format_args!("it has more than {MAX_SIGNATURES} signatures")).into());
        }
        if signatures == 0 && !self.options.signers.is_empty() {
            return Err(Rejection::NotSigned.into());
        }
        let mut size = 0;
        let max_size = self.options.max_size;
        copy_checked(&mut message, output, unreadable, |length| {
            for allowance in &self.allowances {
                allowance.store(MAX_UNPRODUCTIVE_BYTES, Relaxed);
            }
            size += length;
            (size <= max_size).then_some(()).ok_or(Rejection::TooLarge(max_size))
        })?;
        match self.options.signers {
            [] => Ok(None),
            _ => Ok(Some(self.find_signer(&message, signatures)?)),
        }
    }

    fn find_signer(&self, message: &Message<'_>, signatures: usize) -> Result<&'a Key, Rejection> {
        use HashAlgorithm::{Md5, Ripemd160, Sha1};
        let now = self.options.now;
        let mut rejection = Rejection::NoValidSignature;
        for signer in self.options.signers {
            for component in signer.components().iter().filter(|component| component.can_sign) {
                let verify = |index| message.verify_nested_explicit(index, component.key).ok();
                for signature in (0..signatures).filter_map(verify) {
                    let expires_at = expiry(signed_at(signature), signature.signature_expiration_time());
                    let is_weak = matches!(signature.hash_alg(), Some(Md5 | Sha1 | Ripemd160));
                    rejection = match component.check(now) {
                        Err(problem) => Rejection::UnusableSigner {
                            name: signer.name.clone(),
                            problem,
                        },
                        Ok(()) if is_weak || expires_at <= now.as_second() => Rejection::UnacceptableSignature,
                        Ok(()) => return Ok(signer),
                    };
                }
            }
        }
        Err(rejection)
    }
}

fn decrypt_session_key(packet: &PublicKeyEncryptedSessionKey, key: &dyn DecryptionKey) -> Option<PlainSessionKey> {
    // A hidden recipient matches every key.
    let (is_recipient, version) = match packet.version() {
        PkeskVersion::V3 => {
            let id = packet.id().ok()?;
            (id.is_wildcard() || *id == key.legacy_key_id(), EskType::V3_4)
        }
        PkeskVersion::V6 => {
            let fingerprint = packet.fingerprint().ok()?;
            (fingerprint.is_none_or(|found| *found == key.fingerprint()), EskType::V6)
        }
        PkeskVersion::Other(_) => return None,
    };
    let values = packet.values().ok()?;
    if !is_recipient {
        return None;
    }
    key.decrypt(&Password::empty(), values, version).ok()?.ok()
}

/// A reader that fails when its allowance is used up. After any error, it keeps failing.
struct LimitedReader<'a> {
    input: &'a mut (dyn BufRead + Send),
    allowance: &'a AtomicUsize,
    has_failed: bool,
}

impl BufRead for LimitedReader<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.has_failed {
            return Err(io::Error::other(
                "the integrity check failed, or the message is incomplete",
            ));
        }
        if self.allowance.load(Relaxed) == 0 {
            return Err(io::Error::other("it has too much data besides its content"));
        }
        let result = self.input.fill_buf();
        self.has_failed = result.is_err();
        result.map(|buffer| &buffer[..buffer.len().min(CHUNK_BYTES)])
    }

    fn consume(&mut self, length: usize) {
        (self.allowance).store(self.allowance.load(Relaxed).saturating_sub(length), Relaxed);
        self.input.consume(length);
    }
}

impl Read for LimitedReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.fill_buf()?.read(buffer)?;
        self.consume(length);
        Ok(length)
    }
}

impl Debug for LimitedReader<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LimitedReader")
    }
}
