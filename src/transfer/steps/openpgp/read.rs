//! Decrypts and verifies untrusted messages.
//!
//! The `pgp` crate keeps every packet other than data in memory, including those that come out of a decompressor. So
//! each layer of a message is opened separately here, through a reader that limits how much it can consume.

use std::fmt::{self, Debug};
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use jiff::Timestamp;
use pgp::composed::{
    CompressedDataReader, DecryptionOptions, Edata, LiteralDataReader, MessageReader as Source, PacketBodyReader,
    PlainSessionKey,
};
use pgp::packet::{OnePassSignature, PacketHeader, PublicKeyEncryptedSessionKey, Signature};
use pgp::types::{DecryptionKey, EskType, PacketLength, Password, PkeskVersion, Seipdv1ReadMode, Tag};

use super::algorithm::{check_support, describe};
use super::armor::{Armor, Block, is_binary, is_filler};
use super::protected::{self, Cfb, Decryptor};
use super::signature::Signatures;
use super::{Key, invalid, unsupported};
use crate::{CHUNK_BYTES, Rejection, TransformError, quote};

/// Maximum size of the packets before the data in one layer.
const MAX_HEADER_BYTES: usize = 256 * 1024;
/// Maximum that one layer may consume between two chunks of output. AEAD reads up to 8 MiB ahead.
const MAX_UNPRODUCTIVE_BYTES: usize = 16 << 20;
/// Maximum number of recipients of a message, each of which can cost a private key operation.
const MAX_RECIPIENTS: usize = 64;
/// How many bytes each layer may consume for one byte of output.
const MAX_OVERHEAD: usize = 8;

/// What a message must satisfy.
#[derive(Clone, Copy)]
pub struct ReadOptions<'a> {
    /// The private keys to decrypt with. The message must be encrypted if and only if there are any.
    pub keys: &'a [Key],
    /// If there are any, one of these keys must have signed the message.
    pub signers: &'a [Key],
    /// Maximum size of the content in bytes.
    pub max_size: u64,
    /// Whether a signature may use SHA-1, RIPEMD-160 or a key with 1024 bits.
    pub allow_weak_signatures: bool,
    /// Whether encrypted data may lack an integrity check.
    pub allow_missing_integrity_check: bool,
    /// The time at which the signature and its key must be valid.
    pub now: Timestamp,
}

/// Writes the content of a binary, armored or cleartext message to `output`, and returns which of the `signers` signed it.
///
/// # Errors
/// Integrity and signatures can be checked only at the end, so `output` must be discarded after an error.
pub fn read_message<'a>(
    input: impl Read + Seek + Send,
    output: &mut dyn Write,
    options: ReadOptions<'a>,
) -> Result<Option<&'a Key>, TransformError> {
    let mut keys = Vec::new();
    for key in options.keys {
        keys.extend(key.decryption_keys()?);
    }

    let allowances = Default::default();
    let mut reader = MessageReader {
        options,
        keys,
        allowances: &allowances,
        output: BufWriter::with_capacity(CHUNK_BYTES, output),
        size: 0,
        has_content: false,
        has_passphrase: false,
        recipients: Vec::new(),
        signatures: Signatures::default(),
    };

    let mut input = BufReader::with_capacity(CHUNK_BYTES, input);
    if input.fill_buf()?.starts_with(b"\xef\xbb\xbf") {
        input.consume(3);
    }

    if is_binary(input.fill_buf()?)? {
        reader.read_layer(&mut input, Layer::File)?;
    } else if reader.read_armor(&mut input)? == Block::Cleartext {
        // Only the signatures at the end tell how to hash the text.
        input.rewind()?;
        reader.read_cleartext(&mut input)?;
    }

    reader.output.flush()?;
    Ok(reader.finish()?)
}

/// Discards an error of the library, whose message can be a dump of its parser's state and of the file's content.
fn unreadable<E>(_: E) -> Rejection {
    invalid("a packet is incomplete, malformed, too large or fails its integrity check")
}

/// Where a sequence of packets comes from. Layers can be nested only in this order.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Layer {
    File,
    Decrypted,
    Decompressed,
    /// Compressed data inside a signature that is itself compressed.
    DecompressedTwice,
}

type Body<'a> = PacketBodyReader<Source<'a>>;

struct MessageReader<'a, 'r> {
    options: ReadOptions<'a>,
    keys: Vec<&'a dyn DecryptionKey>,
    /// How many more bytes each layer may consume.
    allowances: &'r [AtomicUsize; 4],
    output: BufWriter<&'r mut dyn Write>,
    /// The number of bytes written to `output`.
    size: u64,
    /// Whether the content has been read. A message has exactly one.
    has_content: bool,
    has_passphrase: bool,
    recipients: Vec<PublicKeyEncryptedSessionKey>,
    signatures: Signatures,
}

impl<'a> MessageReader<'a, '_> {
    /// Reads the packets of the only block, which for cleartext are its signatures.
    fn read_armor(&mut self, input: &mut (dyn BufRead + Send)) -> Result<Block, TransformError> {
        let mut armor = Armor::new(input);
        let block = armor
            .next_block()?
            .ok_or_else(|| invalid("it is neither binary OpenPGP nor ASCII armor"))?;
        if block == Block::Cleartext {
            self.check_decrypted(Layer::File)?;
            armor.read_cleartext(|_, _| Ok(()))?;
        }
        let result = self.read_layer(&mut BufReader::new(&mut armor), Layer::File);
        armor.failure.take().map_or(result, Err)?;
        if armor.next_block()?.is_some() {
            return Err(Rejection::SeveralMessages.into());
        }
        Ok(block)
    }

    fn read_cleartext(&mut self, input: &mut (dyn BufRead + Send)) -> Result<(), TransformError> {
        self.start_content()?;
        self.signatures.require_text();
        let mut armor = Armor::new(input);
        armor.next_block()?;
        let mut separator: &[u8] = b"";
        armor.read_cleartext(|text, ending| {
            self.signatures.update(separator);
            self.signatures.update(text);
            separator = b"\r\n";
            self.write(text)?;
            self.write(ending)
        })
    }

    /// Reads `input` to its end, which is where encrypted data is authenticated.
    fn read_layer(&mut self, input: &mut (dyn BufRead + Send), layer: Layer) -> Result<(), TransformError> {
        let allowance = &self.allowances[layer as usize];
        allowance.store(MAX_HEADER_BYTES, Relaxed);
        let mut input = LimitedReader {
            input,
            allowance,
            has_failed: false,
        };
        let result = self.read_packets(&mut input, layer);
        if layer == Layer::Decrypted && matches!(result, Err(TransformError::Rejected(_))) {
            // A modified message must not be reported by what it happens to decrypt to.
            loop {
                self.extend_allowances(CHUNK_BYTES);
                match input.fill_buf().map_err(unreadable)?.len() {
                    0 => break,
                    length => input.consume(length),
                }
            }
        }
        result
    }

    fn read_packets(&mut self, input: &mut LimitedReader<'_>, layer: Layer) -> Result<(), TransformError> {
        loop {
            let buffer = input.fill_buf().map_err(unreadable)?;
            let Some(first) = buffer.first() else { return Ok(()) };
            if self.has_content && first & 0x80 == 0 {
                match buffer.iter().take_while(|byte| is_filler(**byte)).count() {
                    0 => return Err(invalid("more data follows the message").into()),
                    length => input.consume(length),
                }
                continue;
            }
            let header = PacketHeader::try_from_reader(&mut *input).map_err(unreadable)?;
            let body = Body::new(header, Source::Reader(Box::new(&mut *input))).map_err(unreadable)?;
            self.read_packet(body, layer)?;
        }
    }

    fn read_packet(&mut self, mut body: Body<'_>, layer: Layer) -> Result<(), TransformError> {
        let header = body.packet_header();
        match header.tag() {
            Tag::Marker | Tag::Padding | Tag::UnassignedNonCritical(_) | Tag::Experimental(_) => {
                // Without a length, the packet would hide all that follows.
                if header.packet_length() == PacketLength::Indeterminate {
                    return Err(unreadable(()).into());
                }
            }
            Tag::Signature => {
                // After the content, the layer's allowance is too large for a packet that is kept in memory.
                let mut packet = Vec::new();
                let mut limited = Read::take(&mut body, MAX_HEADER_BYTES as u64);
                if limited.read_to_end(&mut packet).map_err(unreadable)? == MAX_HEADER_BYTES {
                    return Err(invalid("its signature is too large").into());
                }

                let signature = Signature::try_from_reader(header, &packet[..]).map_err(unreadable)?;
                if self.has_content {
                    self.signatures.add_trailing(signature)?;
                } else {
                    self.signatures.add_leading(signature)?;
                }
            }
            _ if self.has_content => return Err(Rejection::SeveralMessages.into()),
            Tag::OnePassSignature => {
                let packet = OnePassSignature::try_from_reader(header, &mut body).map_err(unreadable)?;
                self.signatures.add_one_pass(&packet)?;
            }
            Tag::PublicKeyEncryptedSessionKey => {
                if self.recipients.len() == MAX_RECIPIENTS {
                    return Err(invalid(format_args!("it has more than {MAX_RECIPIENTS} recipients")).into());
                }
                // The packet of another recipient need not be readable.
                self.recipients
                    .extend(PublicKeyEncryptedSessionKey::try_from_reader(header, &mut body));
            }
            Tag::SymKeyEncryptedSessionKey => self.has_passphrase = true,
            Tag::SymEncryptedData
            | Tag::SymEncryptedProtectedData
            | Tag::GnupgAeadData
            | Tag::CompressedData
            | Tag::LiteralData => return self.read_data(body, layer),
            Tag::PublicKey | Tag::SecretKey => return Err(invalid("it is a key").into()),
            _ => return Err(unreadable(()).into()),
        }

        io::copy(&mut body, &mut io::sink()).map_err(unreadable)?;
        Ok(())
    }

    /// Reads a packet that has the content, directly or in further layers.
    fn read_data(&mut self, body: Body<'_>, layer: Layer) -> Result<(), TransformError> {
        self.allowances[layer as usize].store(MAX_UNPRODUCTIVE_BYTES, Relaxed);
        match body.packet_header().tag() {
            Tag::LiteralData => self.read_literal(body, layer),
            Tag::CompressedData => self.decompress(body, layer),
            _ => self.decrypt(body, layer),
        }
    }

    fn read_inner_layer(&mut self, input: &mut (dyn BufRead + Send), layer: Layer) -> Result<(), TransformError> {
        self.read_layer(input, layer)?;
        if self.has_content {
            Ok(())
        } else {
            Err(invalid("it has no content").into())
        }
    }

    fn decrypt(&mut self, mut body: Body<'_>, layer: Layer) -> Result<(), TransformError> {
        if self.keys.is_empty() {
            return Err(Rejection::Encrypted.into());
        }
        if layer != Layer::File || !self.signatures.is_empty() {
            return Err(unsupported("encryption inside another layer", "sign first and encrypt once").into());
        }
        let session_key = self.session_key()?;

        if body.packet_header().tag() == Tag::SymEncryptedProtectedData
            && body.fill_buf().map_err(unreadable)?.first() == Some(&protected::VERSION)
            && let Some(cipher) = Cfb::decryption(&session_key)
        {
            body.consume(1);
            return self.read_inner_layer(&mut Decryptor::new(&mut body, cipher), Layer::Decrypted);
        }

        let mut options = DecryptionOptions::new()
            .enable_gnupg_aead()
            .set_seipdv1_read_mode(Seipdv1ReadMode::Streaming);
        if body.packet_header().tag() == Tag::SymEncryptedData {
            if !self.options.allow_missing_integrity_check {
                return Err(Rejection::NoIntegrityCheck.into());
            }
            options = options.enable_legacy();
        }
        let mut data = Edata::try_from_reader(body).map_err(unreadable)?;
        data.decrypt_with_options(&session_key, options).map_err(unreadable)?;
        self.read_inner_layer(&mut data, Layer::Decrypted)
    }

    fn decompress(&mut self, body: Body<'_>, layer: Layer) -> Result<(), TransformError> {
        self.check_decrypted(layer)?;
        let inner = match layer {
            Layer::File | Layer::Decrypted => Layer::Decompressed,
            Layer::Decompressed if !self.signatures.is_empty() => Layer::DecompressedTwice,
            _ => return Err(invalid("it has too many layers of compression").into()),
        };

        let length = body.packet_header().packet_length();
        let mut reader = CompressedDataReader::new(body, true).map_err(unreadable)?;
        self.read_inner_layer(&mut reader, inner)?;

        let rest = reader.get_mut().map_err(unreadable)?;
        if length == PacketLength::Indeterminate {
            // GnuPG states no length, so whatever follows the compressed data appears to be inside its packet.
            let allowance = &AtomicUsize::new(MAX_UNPRODUCTIVE_BYTES);
            return self.read_packets(
                &mut LimitedReader {
                    input: rest,
                    allowance,
                    has_failed: false,
                },
                layer,
            );
        }

        // Some programs hide the size of a message with random bytes here.
        io::copy(rest, &mut io::sink()).map_err(unreadable)?;
        Ok(())
    }

    fn read_literal(&mut self, body: Body<'_>, layer: Layer) -> Result<(), TransformError> {
        self.check_decrypted(layer)?;
        self.start_content()?;
        let mut reader = LiteralDataReader::new(body).map_err(unreadable)?;
        loop {
            let chunk = reader.fill_buf().map_err(unreadable)?;
            let length = chunk.len();
            if length == 0 {
                return Ok(());
            }
            self.signatures.update(chunk);
            self.write(chunk)?;
            self.extend_allowances(length);
            reader.consume(length);
        }
    }

    /// Fails if unencrypted data is not acceptable in `layer`.
    fn check_decrypted(&self, layer: Layer) -> Result<(), Rejection> {
        if layer == Layer::File && !self.keys.is_empty() {
            Err(Rejection::NotEncrypted)
        } else {
            Ok(())
        }
    }

    fn start_content(&mut self) -> Result<(), Rejection> {
        if self.has_content {
            return Err(Rejection::SeveralMessages);
        }
        if self.signatures.is_empty() && !self.options.signers.is_empty() {
            return Err(Rejection::NotSigned);
        }
        self.has_content = true;
        Ok(())
    }

    fn write(&mut self, content: &[u8]) -> Result<(), TransformError> {
        self.size += content.len() as u64;
        if self.size > self.options.max_size {
            return Err(Rejection::TooLarge(self.options.max_size).into());
        }
        Ok(self.output.write_all(content)?)
    }

    fn extend_allowances(&self, output_length: usize) {
        for allowance in self.allowances {
            let extended = allowance.load(Relaxed) + MAX_OVERHEAD * output_length;
            allowance.store(extended.min(MAX_UNPRODUCTIVE_BYTES), Relaxed);
        }
    }

    fn session_key(&self) -> Result<PlainSessionKey, Rejection> {
        for packet in &self.recipients {
            if let Some(session_key) = self.keys.iter().find_map(|key| decrypt_session_key(packet, *key)) {
                return Ok(session_key);
            }
        }

        if self.recipients.is_empty() && self.has_passphrase {
            return Err(unsupported(
                "encryption with a passphrase",
                "encrypt to your public key",
            ));
        }

        let ids = Vec::from_iter(self.recipients.iter().filter_map(|packet| packet.id().ok()));
        let components = self.options.keys.iter().flat_map(Key::components);
        for component in components.filter(|component| ids.contains(&&component.key.legacy_key_id())) {
            if check_support(component.key).is_err() {
                return Err(unsupported(
                    describe(component.key),
                    "encrypt to an RSA or Curve25519 key",
                ));
            }
            if !component.can_encrypt {
                return Err(unsupported(
                    "your signing key for encryption",
                    "encrypt to its encryption subkey",
                ));
            }
        }

        let ids = Vec::from_iter(ids.iter().map(|id| id.to_string().to_uppercase()));
        Err(Rejection::NoDecryptionKey {
            key_ids: quote(ids.join(", ")),
        })
    }

    fn finish(self) -> Result<Option<&'a Key>, Rejection> {
        if !self.signatures.is_complete() {
            return Err(invalid("it ends before its signature"));
        }
        if !self.has_content && self.signatures.is_empty() {
            return Err(invalid("it has no content"));
        }
        if !self.has_content {
            return Err(unsupported("a detached signature", "sign with `gpg --sign`"));
        }
        if self.options.signers.is_empty() {
            return Ok(None);
        }
        self.signatures.find_signer(self.options).map(Some)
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
