//! Reads ASCII armor and cleartext signatures (RFC 9580, sections 6 and 7) as mainframes and mail programs leave them.
//!
//! The parser of the `pgp` crate refuses blanks at the ends of lines. The checksum is ignored, as section 6.1 requires.

use std::io::{self, BufRead, Read};

use base64::Engine;
use base64::engine::GeneralPurpose;
use base64::engine::general_purpose::NO_PAD;
use zeroize::Zeroizing;

use super::{invalid, unsupported};
use crate::{Rejection, TransformError};

const BEGIN: &[u8] = b"-----BEGIN PGP ";
const END: &[u8] = b"-----END PGP ";
const DASHES: &[u8] = b"-----";
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    NO_PAD.with_decode_allow_trailing_bits(true),
);
/// Maximum size of a line of cleartext, and of the text before or after a block. Longer lines of data are read in parts.
const MAX_TEXT_BYTES: usize = 256 * 1024;
/// Maximum length of the padding of Base64 together with the checksum.
const MAX_TRAILER_BYTES: usize = "===XXXX".len();

/// Returns whether a byte can fill up a record or a block: white space, NUL, Ctrl-Z or the blank of EBCDIC.
pub(super) fn is_filler(byte: u8) -> bool {
    byte.is_ascii_whitespace() || matches!(byte, 0 | 0x1a | 0x40)
}

/// Returns whether a file that starts with these bytes consists of packets.
pub(super) fn is_binary(start: &[u8]) -> Result<bool, Rejection> {
    if matches!(
        start,
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0x60, 0x60, 0x60, 0x60, 0x60, 0xc2, ..]
    ) {
        return Err(Rejection::ArmorNotAscii);
    }
    // The first bit of a packet is set (section 4.2), but so is that of a byte order mark or an accented letter.
    let has_first_bit = start.first().is_some_and(|byte| byte & 0x80 != 0);
    Ok(has_first_bit && find(start, BEGIN).is_none_or(|index| has_packet_bytes(&start[..index])))
}

/// Looks for the small numbers of versions and algorithms, which do not occur in text.
fn has_packet_bytes(bytes: &[u8]) -> bool {
    bytes.iter().any(|byte| (1..=6).contains(byte))
}

fn find(bytes: &[u8], marker: &[u8]) -> Option<usize> {
    bytes.windows(marker.len()).position(|window| window == marker)
}

/// What follows the start of a block.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Block {
    Packets,
    Cleartext,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    Outside,
    Headers,
    Data,
}

/// Text with blocks of armor. Reading yields the packets of the current block.
pub(super) struct Armor<'a> {
    input: &'a mut (dyn BufRead + Send),
    position: Position,
    line: Zeroizing<Vec<u8>>,
    /// The characters that have not been decoded yet.
    encoded: Zeroizing<Vec<u8>>,
    decoded: Zeroizing<Vec<u8>>,
    /// The number of bytes of `decoded` that have been read.
    offset: usize,
    /// Why reading failed. The layers above do not pass errors on unchanged.
    pub failure: Option<TransformError>,
}

impl<'a> Armor<'a> {
    pub fn new(input: &'a mut (dyn BufRead + Send)) -> Self {
        Self {
            input,
            position: Position::Outside,
            line: Zeroizing::default(),
            encoded: Zeroizing::default(),
            decoded: Zeroizing::default(),
            offset: 0,
            failure: None,
        }
    }

    /// Skips text up to the next block. Fails instead of skipping what could be a part of a message.
    pub fn next_block(&mut self) -> Result<Option<Block>, TransformError> {
        let mut skipped = 0;
        loop {
            if has_packet_bytes(&self.line) || skipped >= MAX_TEXT_BYTES {
                return Err(invalid("it has data that is neither binary OpenPGP nor ASCII armor").into());
            }
            if find(&self.line, END).is_some() {
                return Err(invalid("its armor has lost its line breaks or its BEGIN line").into());
            }
            if let Some(index) = find(&self.line, BEGIN) {
                self.position = Position::Headers;
                let is_cleartext = self.line[index + BEGIN.len()..].starts_with(b"SIGNED MESSAGE");
                return Ok(Some(if is_cleartext { Block::Cleartext } else { Block::Packets }));
            }
            if !self.next_line()? {
                return Ok(None);
            }
            skipped += self.line.len();
        }
    }

    /// Passes each line of a cleartext block and its ending to `visit`, and stops at the packets of the signature.
    /// Blanks at the end of a line are removed, because they are not signed.
    pub fn read_cleartext(
        &mut self,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), TransformError>,
    ) -> Result<(), TransformError> {
        let mut is_escaped = true;
        while self.next_line()? && !self.line.trim_ascii().is_empty() {
            if !self.line.contains(&b':') {
                return Err(invalid("no empty line precedes its signed text").into());
            }
            is_escaped &= !self.line.starts_with(b"NotDashEscaped:");
        }

        if !is_escaped {
            return Err(unsupported("the header NotDashEscaped", "sign with `gpg --sign`").into());
        }

        while self.next_line()? {
            if self.line.starts_with(b"-----BEGIN PGP SIGNATURE-----") {
                return Ok(());
            }
            if self.line.len() == MAX_TEXT_BYTES {
                return Err(unsupported("cleartext with a line of 256KiB or more", "sign with `gpg --sign`").into());
            }

            let mut text = self.line.strip_prefix(b"- ").unwrap_or(&self.line);
            while let [rest @ .., b' ' | b'\t' | b'\r' | b'\n'] = text {
                text = rest;
            }
            visit(text, if self.line.ends_with(b"\r\n") { b"\r\n" } else { b"\n" })?;
        }

        Err(invalid("it ends before its signature").into())
    }

    /// Returns false at the end of the input.
    fn next_line(&mut self) -> io::Result<bool> {
        self.line.clear();
        let mut limited = Read::take(&mut self.input, MAX_TEXT_BYTES as u64);
        Ok(limited.read_until(b'\n', &mut self.line)? > 0)
    }

    fn decode_line(&mut self) -> Result<(), TransformError> {
        self.decoded.clear();
        self.offset = 0;

        if !self.next_line()? {
            return Err(invalid("its armor has no END line").into());
        }

        let line = self.line.trim_ascii();
        if let Some(rest) = line.strip_prefix(END) {
            // Another block can start on the same line.
            let label_length = find(rest, DASHES).unwrap_or(0);
            *self.line = rest[label_length..].to_vec();
            self.position = Position::Outside;
        } else if self.position == Position::Data || !line.contains(&b':') {
            self.encoded.extend(line.iter().filter(|byte| !is_filler(**byte)));
            if !self.encoded.is_empty() {
                self.position = Position::Data;
            }
        }

        let is_last = self.position == Position::Outside;
        let data_length = self.encoded.iter().take_while(|byte| **byte != b'=').count();
        let length = if is_last { data_length } else { data_length / 4 * 4 };
        if self.encoded.len() - data_length > MAX_TRAILER_BYTES
            || BASE64.decode_vec(&self.encoded[..length], &mut self.decoded).is_err()
        {
            self.decoded.clear();
            return Err(invalid("its armor is not valid Base64").into());
        }

        self.encoded.drain(..length);
        if is_last {
            self.encoded.clear();
        }

        Ok(())
    }
}

impl Read for Armor<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.failure.is_none() {
            if self.offset < self.decoded.len() || self.position == Position::Outside {
                let length = (&self.decoded[self.offset..]).read(buffer)?;
                self.offset += length;
                return Ok(length);
            }
            self.failure = self.decode_line().err();
        }
        Err(io::ErrorKind::InvalidData.into())
    }
}
