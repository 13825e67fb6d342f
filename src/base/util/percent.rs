//! Percent-encoding (RFC 3986, section 2.1).

use std::borrow::Cow;
use std::fmt::Display;

pub use percent_encoding::percent_encode_byte as escape_byte;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, percent_encode};

/// Everything but the unreserved characters.
const COMPONENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const PATH: &AsciiSet = &COMPONENT.remove(b'/');
const READABLE: &AsciiSet = &PATH.remove(b':').remove(b'@');

/// Encodes `text` as one path segment or query value. The result is never `.` or `..`.
pub fn encode(text: impl Display) -> String {
    match text.to_string().as_str() {
        dots @ ("." | "..") => dots.replace('.', "%2E"),
        text => encode_bytes(text.as_bytes()),
    }
}

/// Encodes everything but the unreserved characters.
pub fn encode_bytes(bytes: &[u8]) -> String {
    percent_encode(bytes, COMPONENT).collect()
}

/// Like [`encode_bytes`], but keeps `/`.
pub fn encode_path(path: &[u8]) -> String {
    percent_encode(path, PATH).collect()
}

/// Like [`encode_path`], but also keeps the `:` and `@` of times and e-mail addresses.
pub fn encode_readable(text: &str) -> String {
    percent_encode(text.as_bytes(), READABLE).collect()
}

/// Decodes `text`. A `+`, and a `%` without two hexadecimal digits, stand for themselves.
pub fn decode(text: &[u8]) -> Cow<'_, [u8]> {
    percent_decode(text).into()
}

/// Like [`decode`], but returns `None` if a `%` is not followed by two hexadecimal digits.
pub fn decode_strict(text: &str) -> Option<Cow<'_, [u8]>> {
    let decoded = decode(text.as_bytes());
    // Each valid escape turns three bytes into one.
    (decoded.len() + 2 * text.matches('%').count() == text.len()).then_some(decoded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodes_reserved_characters() {
        let text = "a-._~/:@ +%é";
        assert_eq!(encode(text), "a-._~%2F%3A%40%20%2B%25%C3%A9");
        assert_eq!(encode_path(text.as_bytes()), "a-._~/%3A%40%20%2B%25%C3%A9");
        assert_eq!(encode_readable(text), "a-._~/:@%20%2B%25%C3%A9");
        assert_eq!([".", "..", "..."].map(encode), ["%2E", "%2E%2E", "..."]);
    }

    #[test]
    fn only_strict_decoding_rejects_bad_escapes() {
        assert_eq!(*decode_strict("a+%2541%fF").unwrap(), *b"a+%41\xff");
        for (text, lenient) in [("%", "%"), ("%4", "%4"), ("%+4", "%+4"), ("%%41", "%A"), ("%é", "%é")] {
            assert_eq!(decode_strict(text), None);
            assert_eq!(decode(text.as_bytes()), lenient.as_bytes());
        }
    }
}
