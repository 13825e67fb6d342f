//! Compares the start of a file with the character set that a step expects.
//!
//! Only a byte order mark selects a character set. A guess can reject a file, but never changes its conversion.

use argosy_model::catalog::{Charset, ConvertStep};

use super::encoding::{IBM037, is_ebcdic, is_utf16};
use super::{TextError, is_break};

const MARKS: [(&[u8], Charset, &str); 3] = [
    (b"\xef\xbb\xbf", Charset::Utf8, "utf-8"),
    (b"\xff\xfe", Charset::Utf16Le, "utf-16le"),
    (b"\xfe\xff", Charset::Utf16Be, "utf-16be"),
];
const SIGNATURES: [(&[u8], &str); 7] = [
    (b"PK\x03\x04", "ZIP"),
    (b"\x1f\x8b\x08", "gzip"),
    (b"7z\xbc\xaf\x27\x1c", "7-Zip"),
    (b"%PDF-", "PDF"),
    (b"\x89PNG\r\n", "PNG"),
    (b"\xff\xd8\xff", "JPEG"),
    (b"\xd0\xcf\x11\xe0", "Microsoft Office"),
];

/// How a file is read.
pub(super) struct Source {
    /// `None` for an unknown superset of ASCII, whose bytes are kept.
    pub charset: Option<Charset>,
    /// The byte order mark, or nothing.
    pub mark: &'static [u8],
}

/// Decides how to read the file that starts with `head`.
pub(super) fn source(head: &[u8], step: &ConvertStep) -> Result<Source, TextError> {
    if let Some((_, format)) = SIGNATURES.into_iter().find(|(start, _)| head.starts_with(start)) {
        return Err(TextError::BinaryFormat(format));
    }
    if head.starts_with(b"\xff\xfe\0\0") || head.starts_with(b"\0\0\xfe\xff") || looks_like_utf32(head) {
        return Err(TextError::Utf32);
    }

    if let Some((mark, charset, name)) = MARKS.into_iter().find(|(mark, ..)| head.starts_with(mark)) {
        let is_expected = match step.from {
            Some(Charset::Utf16) => is_utf16(charset),
            Some(from) => from == charset,
            // These record lengths were not chosen for characters of two bytes.
            None if step.from_record_length.is_some() => !is_utf16(charset),
            None if step.to_record_length.is_some() && step.to.is_none() => !is_utf16(charset),
            None => true,
        };
        if !is_expected {
            return Err(TextError::UnexpectedMark(name));
        }
        return Ok(Source {
            charset: Some(charset),
            mark,
        });
    }

    if step.from == Some(Charset::Utf16) && !head.is_empty() {
        return Err(TextError::MissingMark);
    }
    if let Some(name) = contradiction(head, step) {
        return Err(TextError::OtherCharset(name));
    }

    // Decoding finds the records that end within a character.
    let is_utf8 = step.to.is_some() || step.from_record_length.is_some() && looks_like_utf8(head);
    let charset = step.from.or(is_utf8.then_some(Charset::Utf8));
    Ok(Source { charset, mark: b"" })
}

/// Returns what text without a byte order mark looks like, if that is not what `step` expects.
fn contradiction(head: &[u8], step: &ConvertStep) -> Option<&'static str> {
    let from = step.from.unwrap_or(Charset::Utf8);
    if looks_like_utf16(head, u16::from_le_bytes) {
        (from != Charset::Utf16Le).then_some("UTF-16LE")
    } else if looks_like_utf16(head, u16::from_be_bytes) {
        (from != Charset::Utf16Be).then_some("UTF-16BE")
    } else if is_ebcdic(from) {
        // In EBCDIC, these are rare control characters.
        let has_evidence = head.iter().any(|byte| matches!(byte, b'\n' | b' ' | b'0'..=b'9'));
        (has_evidence && looks_like_ascii(head)).then_some("ASCII or UTF-8")
    } else if is_utf16(from) {
        // In UTF-16, every line ending and blank includes a zero.
        let has_evidence = head.ends_with(b"\n") || head.len() >= 16 && head.iter().any(u8::is_ascii_whitespace);
        (has_evidence && looks_like_ascii(head)).then_some("ASCII or UTF-8")
    } else if looks_like_utf8(head) {
        (from != Charset::Utf8 && step.from != step.to).then_some("UTF-8")
    } else {
        looks_like_ebcdic(head).then_some("EBCDIC")
    }
}

fn is_plain(byte: u8) -> bool {
    byte.is_ascii_graphic() || byte.is_ascii_whitespace()
}

/// Returns whether more than three quarters of `bytes` satisfy `test`.
fn mostly(bytes: &[u8], test: impl Fn(u8) -> bool) -> bool {
    bytes.iter().filter(|byte| test(**byte)).count() * 4 > bytes.len() * 3
}

fn looks_like_ascii(head: &[u8]) -> bool {
    // `@` is the blank of EBCDIC.
    !head.contains(&0) && (looks_like_utf8(head) || mostly(head, |byte| is_plain(byte) && byte != b'@'))
}

/// Returns whether `head` is UTF-8 with more than ASCII. It can end within a character.
fn looks_like_utf8(head: &[u8]) -> bool {
    match str::from_utf8(head) {
        Ok(text) => !text.is_ascii(),
        Err(error) => error.error_len().is_none() && !head[..error.valid_up_to()].is_ascii(),
    }
}

fn looks_like_utf16(head: &[u8], unit: fn([u8; 2]) -> u16) -> bool {
    let units = head.as_chunks::<2>().0.iter().map(|pair| unit(*pair));
    // In the other byte order, `0` is the ideographic space, which pads Japanese text.
    let units: Vec<_> = units.filter(|unit| *unit != u16::from(b'0')).collect();
    let plain = units
        .iter()
        .filter(|unit| u8::try_from(**unit).is_ok_and(is_plain))
        .count();
    plain >= 2 && plain * 2 > units.len()
}

fn looks_like_utf32(head: &[u8]) -> bool {
    let units = head.as_chunks::<4>().0;
    let is_text = |unit: u32| (9..=u32::from(char::MAX)).contains(&unit);
    let is_little = units.iter().all(|unit| is_text(u32::from_le_bytes(*unit)));
    let is_big = units.iter().all(|unit| is_text(u32::from_be_bytes(*unit)));
    // Without this, UTF-16 with one character in each line would match.
    let has_two_zeros = head.as_chunks::<2>().0.contains(&[0, 0]);
    units.len() >= 2 && has_two_zeros && (is_little || is_big)
}

fn looks_like_ebcdic(head: &[u8]) -> bool {
    let latin1: Vec<_> = head.iter().map(|byte| IBM037[usize::from(*byte)]).collect();
    let has_ascii_spacing = head.contains(&b' ') || head.contains(&b'\n');
    let has_spacing = latin1.iter().any(|byte| matches!(byte, b' ' | b'\n' | 0x85));
    let is_text = mostly(&latin1, |byte| is_plain(byte) || is_break(byte.into()));
    is_text && !head.is_ascii() && !has_ascii_spacing && (has_spacing || head.len() >= 16)
}
