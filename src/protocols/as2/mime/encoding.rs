//! Transfer encodings (RFC 2045, section 6) and the canonical form of text, for content of any size.

use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

use crate::blob::{Blob, CHUNK_BYTES, Spool};
use crate::{Error, Refusal};

/// The number of characters in a line of base64.
const BASE64_LINE: usize = 76;

pub const LENIENT_BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Returns `input` with CRLF in place of each bare LF (RFC 8551, section 3.1.1).
pub fn canonicalize(input: &Blob, spool: &Spool) -> Result<Blob, Error> {
    let mut output = spool.writer();
    let mut previous = None;
    for chunk in input.chunks() {
        let chunk = chunk?;
        let mut start = 0;
        for end in memchr::memchr_iter(b'\n', &chunk) {
            if chunk[..end].last().copied().or(previous) != Some(b'\r') {
                output.write_all(&chunk[start..end])?;
                output.write_all(b"\r")?;
                start = end;
            }
        }
        output.write_all(&chunk[start..])?;
        previous = chunk.last().copied();
    }
    Ok(output.finish())
}

/// Returns `bytes` in lines of base64.
pub fn encode_base64(bytes: &[u8]) -> String {
    bytes
        .chunks(BASE64_LINE / 4 * 3)
        .map(|line| STANDARD.encode(line) + "\r\n")
        .collect()
}

pub fn decode_base64(input: &Blob, spool: &Spool) -> Result<Blob, Error> {
    let decode = |text: &[u8]| {
        LENIENT_BASE64
            .decode(text)
            .map_err(|_| Refusal::Malformed("base64 encoding"))
    };
    let mut output = spool.writer();
    let mut pending = Vec::new();
    for chunk in input.chunks() {
        pending.extend(chunk?.iter().filter(|byte| !byte.is_ascii_whitespace()));
        let whole = pending.len() / 4 * 4;
        output.write_all(&decode(&pending[..whole])?)?;
        pending.drain(..whole);
    }
    output.write_all(&decode(&pending)?)?;
    Ok(output.finish())
}

pub fn decode_quoted_printable(input: &Blob, spool: &Spool) -> Result<Blob, Error> {
    let invalid = || Refusal::Malformed("quoted-printable encoding");

    let mut output = spool.writer();
    let mut offset = 0;
    while offset < input.len() {
        let chunk = input.read(offset, CHUNK_BYTES)?;
        let length = if chunk.len() < CHUNK_BYTES {
            chunk.len()
        } else {
            memchr::memrchr(b'\n', &chunk).ok_or_else(invalid)? + 1
        };

        for line in chunk[..length].split_inclusive(|byte| *byte == b'\n') {
            let padding = line.iter().rev().take_while(|byte| b" \t\r\n".contains(byte)).count();
            let text = &line[..line.len() - padding];
            let (text, line_break) = text
                .strip_suffix(b"=")
                .map_or((text, line.ends_with(b"\n")), |continued| (continued, false));
            // The decoder would drop what should have been encoded, such as the separators of X12, and final spaces.
            let mut escaped = Vec::new();
            for (index, byte) in text.iter().enumerate() {
                let is_escape = |digits: &[u8]| digits.iter().all(u8::is_ascii_hexdigit);
                match byte {
                    b'=' if !text.get(index + 1..index + 3).is_some_and(is_escape) => return Err(invalid().into()),
                    b'!'..=b'~' => escaped.push(*byte),
                    _ => escaped.extend(format!("={}", hex::encode_upper([*byte])).bytes()),
                }
            }

            let decoded = quoted_printable::decode(escaped, quoted_printable::ParseMode::Robust);
            output.write_all(&decoded.map_err(|_| invalid())?)?;
            output.write_all(if line_break { b"\r\n" } else { b"" })?;
        }

        offset += length as u64;
    }

    Ok(output.finish())
}
