//! A minimal zero-copy DER reader (X.690, section 8.1) for the outer structure of certificates and CRLs.
//!
//! `x509-parser` handles their contents.

/// The tag of a SEQUENCE.
pub const SEQUENCE: u8 = 0x30;
/// The tag of a BIT STRING.
pub const BIT_STRING: u8 = 0x03;
/// The tag of an INTEGER.
pub const INTEGER: u8 = 0x02;

/// A DER tag-length-value element.
#[derive(Debug, Clone, Copy)]
pub struct Element<'a> {
    /// The tag. Only single-byte tags are supported.
    pub tag: u8,
    /// The encoded element, including its tag and length.
    pub raw: &'a [u8],
    /// The value, without the tag and length.
    pub contents: &'a [u8],
    /// The input that follows the element.
    pub rest: &'a [u8],
}

/// Parses the first element of `bytes`. Returns `None` if it is missing or truncated, or if its length is not valid
/// DER.
pub fn element(bytes: &[u8]) -> Option<Element<'_>> {
    let (&tag, rest) = bytes.split_first()?;
    let (&first, rest) = rest.split_first()?;
    let (length, rest) = match first {
        0..=0x7f => (usize::from(first), rest),
        0x81..=0x84 => {
            let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
            let length = digits.iter().fold(0, |sum, digit| sum << 8 | usize::from(*digit));
            let is_minimal = length > 0x7f && digits.first() != Some(&0);
            is_minimal.then_some((length, rest))?
        }
        _ => return None,
    };
    let (contents, rest) = rest.split_at_checked(length)?;
    Some(Element {
        tag,
        raw: &bytes[..bytes.len() - rest.len()],
        contents,
        rest,
    })
}

/// Parses the first element of `bytes`. Returns `None` unless it is valid and has this tag.
pub fn expect(bytes: &[u8], tag: u8) -> Option<Element<'_>> {
    element(bytes).filter(|element| element.tag == tag)
}

/// Parses a BIT STRING with no unused bits, and returns its bytes.
pub fn bit_string(bytes: &[u8]) -> Option<&[u8]> {
    let (unused, bits) = expect(bytes, BIT_STRING)?.contents.split_first()?;
    (*unused == 0).then_some(bits)
}
