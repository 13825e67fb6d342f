//! Reads BER and writes DER (X.690), as far as CMS needs that. Content of any size is streamed.

use std::io::Write;

use bytes::{Buf, Bytes};

use crate::blob::{Blob, CHUNK_BYTES, Spool};
use crate::{Error, Refusal};

pub const INTEGER: u8 = 0x02;
pub const OCTETS: u8 = 0x04;
pub const OID: u8 = 0x06;
pub const SEQUENCE: u8 = 0x30;
pub const SET: u8 = 0x31;
pub const NULL: &[u8] = &[0x05, 0x00];
/// `[0]` to `[3]`, constructed.
pub const FIRST: u8 = 0xa0;
pub const SECOND: u8 = 0xa1;
pub const THIRD: u8 = 0xa2;
pub const FOURTH: u8 = 0xa3;
const CONSTRUCTED: u8 = 0x20;
/// Maximum nesting of elements with an indefinite length, and of the segments of a string.
const MAX_DEPTH: usize = 16;
/// The length of a tag, and of a length with eight digits.
const MAX_HEADER_BYTES: usize = 10;

pub fn malformed() -> Error {
    Refusal::Malformed("CMS structure").into()
}

/// Returns the tag, the length unless it is indefinite, and the size of both.
fn header(bytes: &[u8]) -> Result<(u8, Option<u64>, usize), Error> {
    match *bytes {
        [tag, ..] if tag & 0x1f == 0x1f => Err(malformed()),
        [tag, length @ ..0x80, ..] => Ok((tag, Some(length.into()), 2)),
        [tag, 0x80, ..] if tag & CONSTRUCTED != 0 => Ok((tag, None, 2)),
        [tag, count @ 0x81..=0x88, ..] => {
            let digits = bytes.get(2..2 + usize::from(count & 0x7f)).ok_or_else(malformed)?;
            Ok((
                tag,
                Some(digits.iter().fold(0, |sum, digit| sum << 8 | u64::from(*digit))),
                2 + digits.len(),
            ))
        }
        _ => Err(malformed()),
    }
}

/// An element in memory.
#[derive(Clone, Copy)]
pub struct Element<'a> {
    pub tag: u8,
    pub raw: &'a [u8],
    pub contents: &'a [u8],
}

impl<'a> Element<'a> {
    fn parse(bytes: &'a [u8], depth: usize) -> Result<Self, Error> {
        let (tag, length, start) = header(bytes)?;
        let (end, trailer) = match length {
            Some(length) => (
                usize::try_from(length).map_err(|_| malformed())?.saturating_add(start),
                0,
            ),
            None if depth == MAX_DEPTH => return Err(malformed()),
            None => {
                let mut end = start;
                while !bytes[end..].starts_with(&[0, 0]) {
                    end += Self::parse(&bytes[end..], depth + 1)?.raw.len();
                }
                (end, 2)
            }
        };
        let raw = bytes.get(..end.saturating_add(trailer)).ok_or_else(malformed)?;
        Ok(Self {
            tag,
            raw,
            contents: &raw[start..end],
        })
    }

    /// Returns the value of a small INTEGER.
    pub fn to_u16(self) -> Result<u16, Error> {
        match *self.contents {
            [low @ ..0x80] => Ok(low.into()),
            [high @ ..0x80, low] => Ok(u16::from_be_bytes([high, low])),
            _ => Err(malformed()),
        }
    }

    pub fn children(self) -> Cursor<'a> {
        Cursor(self.contents)
    }
}

/// The input that is still to be read.
pub struct Cursor<'a>(pub &'a [u8]);

impl<'a> Cursor<'a> {
    /// Returns the next element, whatever its tag.
    pub fn any(&mut self) -> Result<Element<'a>, Error> {
        let element = Element::parse(self.0, 0)?;
        self.0 = &self.0[element.raw.len()..];
        Ok(element)
    }

    pub fn take(&mut self, tag: u8) -> Result<Element<'a>, Error> {
        self.optional(tag)?.ok_or_else(malformed)
    }

    /// Like [`take`](Self::take), and fails if anything follows the element.
    pub fn take_last(&mut self, tag: u8) -> Result<Element<'a>, Error> {
        let element = self.take(tag)?;
        self.expect_end()?;
        Ok(element)
    }

    pub fn expect_end(&self) -> Result<(), Error> {
        if self.0.is_empty() { Ok(()) } else { Err(malformed()) }
    }

    /// Fails unless these parameters of an algorithm are absent or NULL.
    pub fn expect_no_parameters(&self) -> Result<(), Error> {
        if self.0 == NULL { Ok(()) } else { self.expect_end() }
    }

    pub fn optional(&mut self, tag: u8) -> Result<Option<Element<'a>>, Error> {
        (self.0.first() == Some(&tag)).then(|| self.any()).transpose()
    }

    /// Returns all remaining elements.
    pub fn rest(mut self) -> Result<Vec<Element<'a>>, Error> {
        std::iter::from_fn(|| (!self.0.is_empty()).then(|| self.any())).collect()
    }

    /// Moves into an element whose end need not be in memory.
    pub fn enter(&mut self, tag: u8) -> Result<&mut Self, Error> {
        let (found, _, size) = header(self.0)?;
        self.0 = &self.0[size..];
        if found == tag { Ok(self) } else { Err(malformed()) }
    }

    /// Returns the OID of an `AlgorithmIdentifier`, and its parameters.
    pub fn algorithm(&mut self) -> Result<(&'a [u8], Self), Error> {
        let mut fields = self.take(SEQUENCE)?.children();
        Ok((fields.take(OID)?.contents, fields))
    }
}

/// Receives the pieces of a string.
pub type Sink<'a> = &'a mut dyn FnMut(&[u8]) -> Result<(), Error>;

/// Passes the string at the start of `input` to `sink`. It may consist of segments (X.690, section 8.7.3).
/// Returns the input after it.
pub fn copy_string(input: &Blob, sink: Sink<'_>) -> Result<Blob, Error> {
    let mut reader = StringReader {
        input,
        position: 0,
        buffer: Bytes::new(),
    };
    reader.copy(0, sink)?;
    Ok(input.tail(reader.position))
}

/// Returns the contents of the string at the start of `input`, and the input after it.
pub fn split_string(input: &Blob, spool: &Spool) -> Result<(Blob, Blob), Error> {
    if let (tag, Some(length), size) = header(&input.read(0, MAX_HEADER_BYTES)?)?
        && tag & CONSTRUCTED == 0
        && let rest = input.tail(size as u64)
        && length <= rest.len()
    {
        return Ok((rest.slice(0..length), rest.tail(length)));
    }
    let mut joined = spool.writer();
    let rest = copy_string(input, &mut |piece| Ok(joined.write_all(piece)?))?;
    Ok((joined.finish(), rest))
}

struct StringReader<'a> {
    input: &'a Blob,
    position: u64,
    /// The input from `position` on.
    buffer: Bytes,
}

impl StringReader<'_> {
    fn peek(&mut self) -> Result<&[u8], Error> {
        if self.buffer.len() < MAX_HEADER_BYTES {
            self.buffer = self.input.read(self.position, CHUNK_BYTES)?;
        }
        if self.buffer.is_empty() {
            Err(malformed())
        } else {
            Ok(&self.buffer)
        }
    }

    fn skip(&mut self, count: usize) {
        self.buffer.advance(count);
        self.position += count as u64;
    }

    fn copy(&mut self, depth: usize, sink: Sink<'_>) -> Result<(), Error> {
        let (tag, length, size) = header(self.peek()?)?;
        if depth == MAX_DEPTH || depth > 0 && tag & !CONSTRUCTED != OCTETS {
            return Err(malformed());
        }
        self.skip(size);
        let Some(end) = length.map(|length| self.position.saturating_add(length)) else {
            while !self.peek()?.starts_with(&[0, 0]) {
                self.copy(depth + 1, sink)?;
            }
            self.skip(2);
            return Ok(());
        };
        while self.position < end {
            if tag & CONSTRUCTED != 0 {
                self.copy(depth + 1, sink)?;
                continue;
            }
            let count = (end - self.position).min(self.peek()?.len() as u64) as usize;
            sink(&self.buffer[..count])?;
            self.skip(count);
        }
        if self.position == end { Ok(()) } else { Err(malformed()) }
    }
}

fn encode_header(tag: u8, length: u64) -> Vec<u8> {
    let digits = &length.to_be_bytes()[length.leading_zeros() as usize / 8..];
    match u8::try_from(length) {
        Ok(short @ ..0x80) => vec![tag, short],
        _ => [&[tag, 0x80 | digits.len() as u8], digits].concat(),
    }
}

/// Encodes an element whose contents are `parts`.
pub fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let contents = parts.concat();
    [encode_header(tag, contents.len() as u64), contents].concat()
}

/// Like [`encode`], for contents that end with `last`.
pub fn wrap(tag: u8, parts: &[&[u8]], last: Blob) -> Blob {
    let start = parts.concat();
    Blob::concat([
        [encode_header(tag, start.len() as u64 + last.len()), start]
            .concat()
            .into(),
        last,
    ])
}
