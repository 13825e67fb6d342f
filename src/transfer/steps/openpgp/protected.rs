//! Encrypts and decrypts version 1 SEIPD packets with AES (RFC 9580, section 5.13.1), which nearly all messages have.
//!
//! The `pgp` crate calls the cipher once for each block, which takes several times as long as passing it a whole chunk.
//! It still reads the other ciphers and versions.

use std::io::{self, BufRead, ErrorKind, Read, Write};

use aes::cipher::{BlockCipherEncrypt, BlockModeDecrypt, BlockModeEncrypt, KeyInit, KeyIvInit, consts::U16};
use aes::{Aes128, Aes192, Aes256, Block};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY};
use pgp::composed::PlainSessionKey;
use pgp::crypto::sym::SymmetricKeyAlgorithm;

use crate::CHUNK_BYTES;

/// The first byte of the packet's body.
pub(super) const VERSION: u8 = 1;
/// The first byte of the packet's header.
const PACKET_TYPE: u8 = 0xc0 | 18;
/// The length of a part with [`CHUNK_BYTES`] that is not the last one (section 4.2.1.4).
const PARTIAL_LENGTH: u8 = 0xe0 | CHUNK_BYTES.ilog2() as u8;
/// Precedes a length of four bytes.
const LONG_LENGTH: u8 = 0xff;

const BLOCK_BYTES: usize = 16;
/// The plaintext starts with a random block, and repeats the last two bytes of that.
const PREFIX_BYTES: usize = BLOCK_BYTES + 2;
/// The plaintext ends with these bytes, and a SHA-1 hash of all that precedes the hash.
const TRAILER_HEADER: [u8; 2] = [0xd3, 0x14];
const HASH_BYTES: usize = 20;
const TRAILER_BYTES: usize = TRAILER_HEADER.len() + HASH_BYTES;

type ProcessBlocks = dyn FnMut(&mut [Block]) + Send;

/// One direction of a cipher in CFB mode.
pub(super) struct Cfb(Box<ProcessBlocks>);

impl Cfb {
    /// Returns the decryption with `session_key`, if that is for a version 1 packet with AES.
    pub(super) fn decryption(session_key: &PlainSessionKey) -> Option<Self> {
        fn with<C: BlockCipherEncrypt<BlockSize = U16> + KeyInit + Send + 'static>(key: &[u8]) -> Option<Cfb> {
            let mut mode = cfb_mode::Decryptor::<C>::new_from_slices(key, &[0; BLOCK_BYTES]).ok()?;
            Some(Cfb(Box::new(move |blocks| mode.decrypt_blocks(blocks))))
        }

        let PlainSessionKey::V3_4 { sym_alg, key } = session_key else {
            return None;
        };
        match sym_alg {
            SymmetricKeyAlgorithm::AES128 => with::<Aes128>(key.as_ref()),
            SymmetricKeyAlgorithm::AES192 => with::<Aes192>(key.as_ref()),
            SymmetricKeyAlgorithm::AES256 => with::<Aes256>(key.as_ref()),
            _ => None,
        }
    }

    fn encryption(key: &[u8]) -> io::Result<Self> {
        let mode = cfb_mode::Encryptor::<Aes256>::new_from_slices(key, &[0; BLOCK_BYTES]);
        let mut mode = mode.map_err(io::Error::other)?;
        Ok(Self(Box::new(move |blocks| mode.encrypt_blocks(blocks))))
    }

    /// Processes `data` in place. Only the last call may have an incomplete block.
    fn apply(&mut self, data: &mut [u8]) {
        let (blocks, rest) = Block::slice_as_chunks_mut(data);
        self.0(blocks);

        if !rest.is_empty() {
            let mut last = [Block::default()];
            last[0][..rest.len()].copy_from_slice(rest);
            self.0(&mut last);
            rest.copy_from_slice(&last[0][..rest.len()]);
        }
    }
}

/// Writes a packet that is encrypted with AES-256. It is complete after [`finish`](Self::finish).
pub(super) struct Encryptor<'a> {
    output: &'a mut dyn Write,
    cipher: Cfb,
    hash: Context,
    /// One byte that is ready to be written, followed by plaintext. The version is not encrypted, so the parts of the
    /// body end one byte before the chunks of plaintext do.
    buffer: Vec<u8>,
}

impl<'a> Encryptor<'a> {
    /// Starts the packet.
    pub(super) fn new(output: &'a mut dyn Write, key: &[u8]) -> io::Result<Self> {
        let mut random = [0; BLOCK_BYTES];
        getrandom::fill(&mut random).map_err(io::Error::other)?;

        output.write_all(&[PACKET_TYPE])?;
        let mut encryptor = Self {
            output,
            cipher: Cfb::encryption(key)?,
            hash: Context::new(&SHA1_FOR_LEGACY_USE_ONLY),
            buffer: vec![VERSION],
        };
        encryptor.write_all(&random)?;
        encryptor.write_all(&random[BLOCK_BYTES - 2..])?;
        Ok(encryptor)
    }

    /// Writes the last part, with the integrity check.
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.buffer.extend(TRAILER_HEADER);
        self.hash.update(&self.buffer[1..]);
        self.buffer.extend(self.hash.finish().as_ref());
        self.cipher.apply(&mut self.buffer[1..]);

        let length = u32::try_from(self.buffer.len()).map_err(io::Error::other)?;
        self.output.write_all(&[LONG_LENGTH])?;
        self.output.write_all(&length.to_be_bytes())?;
        self.output.write_all(&self.buffer)
    }
}

impl Write for Encryptor<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let length = data.len().min(CHUNK_BYTES + 1 - self.buffer.len());
        self.buffer.extend_from_slice(&data[..length]);

        if self.buffer.len() > CHUNK_BYTES {
            self.hash.update(&self.buffer[1..]);
            self.cipher.apply(&mut self.buffer[1..]);
            self.output.write_all(&[PARTIAL_LENGTH])?;
            self.output.write_all(&self.buffer[..CHUNK_BYTES])?;
            self.buffer.drain(..CHUNK_BYTES);
        }
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

/// Yields the content of a packet, and fails instead of yielding its last chunk if the packet was modified.
pub(super) struct Decryptor<'a> {
    /// The body, after the version.
    input: &'a mut (dyn Read + Send),
    cipher: Cfb,
    state: State,
    /// Plaintext. Its last [`TRAILER_BYTES`] are held back, because they may be the trailer.
    buffer: Vec<u8>,
    /// The range of `buffer` that can be read.
    start: usize,
    end: usize,
}

enum State {
    Reading(Context),
    Verified,
    Failed,
}

impl<'a> Decryptor<'a> {
    pub(super) fn new(input: &'a mut (dyn Read + Send), cipher: Cfb) -> Self {
        Self {
            input,
            cipher,
            state: State::Reading(Context::new(&SHA1_FOR_LEGACY_USE_ONLY)),
            buffer: Vec::new(),
            start: 0,
            end: 0,
        }
    }

    /// Decrypts the next chunk, and returns the state after it.
    fn read_chunk(&mut self, mut hash: Context) -> io::Result<State> {
        // The repeated bytes of the prefix are not compared, because that result would help an attacker.
        let start = if self.buffer.is_empty() { PREFIX_BYTES } else { 0 };
        self.buffer.drain(..self.end);
        self.start = 0;
        self.end = 0;

        let held = self.buffer.len();
        let length = Read::take(&mut *self.input, CHUNK_BYTES as u64).read_to_end(&mut self.buffer)?;
        self.cipher.apply(&mut self.buffer[held..]);

        let end = self.buffer.len().checked_sub(TRAILER_BYTES);
        let end = end.filter(|end| *end >= start).ok_or(ErrorKind::UnexpectedEof)?;
        hash.update(&self.buffer[..end]);

        let state = if length == CHUNK_BYTES {
            State::Reading(hash)
        } else {
            hash.update(&TRAILER_HEADER);
            let expected = [&TRAILER_HEADER[..], hash.finish().as_ref()].concat();
            verify_slices_are_equal(&expected, &self.buffer[end..]).map_err(|_| ErrorKind::InvalidData)?;
            State::Verified
        };

        self.start = start;
        self.end = end;
        Ok(state)
    }
}

impl BufRead for Decryptor<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.start == self.end {
            self.state = match std::mem::replace(&mut self.state, State::Failed) {
                State::Reading(hash) => self.read_chunk(hash)?,
                State::Verified => State::Verified,
                State::Failed => return Err(ErrorKind::InvalidData.into()),
            };
        }
        Ok(&self.buffer[self.start..self.end])
    }

    fn consume(&mut self, length: usize) {
        self.start += length;
    }
}

impl Read for Decryptor<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.fill_buf()?.read(buffer)?;
        self.consume(length);
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use pgp::packet::{Packet, PacketParser};
    use pgp::types::Seipdv1ReadMode;

    use super::*;

    const KEY: [u8; 32] = [7; 32];

    /// Lengths of content for which the prefix, the content or the trailer ends near the end of a block or a chunk.
    fn lengths() -> impl Iterator<Item = usize> {
        let at_chunk = [0, PREFIX_BYTES, PREFIX_BYTES + TRAILER_BYTES].map(|overhead| CHUNK_BYTES - overhead);
        let near_chunk = at_chunk.into_iter().flat_map(|length| length - 1..=length + 1);
        (0..=BLOCK_BYTES).chain(near_chunk).chain([2 * CHUNK_BYTES + 5])
    }

    fn content(length: usize) -> Vec<u8> {
        (0..=250).cycle().take(length).collect()
    }

    fn decrypt(sym_alg: SymmetricKeyAlgorithm, mut body: &[u8]) -> io::Result<Vec<u8>> {
        let key = KEY[..sym_alg.key_size()].to_vec().into();
        let cipher = Cfb::decryption(&PlainSessionKey::V3_4 { sym_alg, key }).unwrap();
        let mut content = Vec::new();
        Decryptor::new(&mut body, cipher).read_to_end(&mut content)?;
        Ok(content)
    }

    #[test]
    fn library_reads_what_is_encrypted_here() {
        for content in lengths().map(content) {
            let mut packet = Vec::new();
            let mut encryptor = Encryptor::new(&mut packet, &KEY).unwrap();
            encryptor.write_all(&content).unwrap();
            encryptor.finish().unwrap();

            let Some(Ok(Packet::SymEncryptedProtectedData(data))) = PacketParser::new(&packet[..]).next() else {
                panic!("no packet for {} bytes", content.len());
            };
            let found = data.decrypt(&KEY, Some(SymmetricKeyAlgorithm::AES256), Seipdv1ReadMode::Streaming);
            assert!(found.unwrap() == content, "{} bytes", content.len());
        }
    }

    #[test]
    fn what_the_library_encrypts_is_read_unless_it_is_damaged() {
        use SymmetricKeyAlgorithm::{AES128, AES192, AES256};

        for (content, algorithm) in lengths().map(content).zip([AES128, AES192, AES256].into_iter().cycle()) {
            let length = content.len();
            let key = &KEY[..algorithm.key_size()];
            let mut random = super::super::system_rng();
            let mut body = Vec::new();
            let mut encrypted = algorithm.stream_encryptor(&mut random, key, &content[..]).unwrap();
            encrypted.read_to_end(&mut body).unwrap();
            assert!(decrypt(algorithm, &body).unwrap() == content, "{length} bytes");

            for position in [0, body.len() / 2, body.len() - TRAILER_BYTES, body.len() - 1] {
                let mut modified = body.clone();
                modified[position] ^= 1;
                assert!(decrypt(algorithm, &modified).is_err(), "{length} bytes, at {position}");
                assert!(
                    decrypt(algorithm, &body[..position]).is_err(),
                    "{length} bytes, cut at {position}"
                );
            }
        }
    }
}
