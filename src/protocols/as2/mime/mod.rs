//! MIME entities (RFC 2045, RFC 2046) whose bytes stay exactly as they were sent.

mod encoding;
mod headers;

use std::ops::Range;

pub use self::encoding::{canonicalize, encode_base64};
use self::encoding::{decode_base64, decode_quoted_printable};
use self::headers::ParsedHeaders;
pub use self::headers::{Headers, decode_text, quote, unquote};
use crate::blob::{Blob, CHUNK_BYTES, Spool};
use crate::{Error, Refusal};

/// Maximum size of the headers of an entity.
const MAX_HEADER_BYTES: usize = 16 * 1024;
/// Maximum number of parts of a multipart body.
pub const MAX_PARTS: usize = 100;
/// Maximum number of lines that start with a boundary. It can be the start of an inner one.
const MAX_BOUNDARIES: usize = 2 * MAX_PARTS;
/// The fields that describe a body.
const CONTENT_FIELDS: [&str; 3] = ["Content-Type", "Content-Transfer-Encoding", "Content-Disposition"];

/// Headers and a body.
#[derive(Clone)]
pub struct Entity {
    pub headers: Headers,
    pub body: Blob,
    /// Both together.
    pub raw: Blob,
}

impl Entity {
    pub fn new(headers: Headers, body: Blob) -> Self {
        Self {
            raw: Blob::concat([(headers.to_text() + "\r\n").into(), body.clone()]),
            headers,
            body,
        }
    }

    /// Returns the entity that an HTTP request or response carries.
    pub fn from_http(http_headers: &Headers, body: Blob) -> Self {
        let mut headers = Headers::default();
        for name in CONTENT_FIELDS {
            if let Some(value) = http_headers.get(name) {
                headers.push(name, value);
            }
        }
        Self::new(headers, body)
    }

    /// Parses an entity. Input that starts with neither MIME headers nor CRLF is all body, because some senders
    /// sign a bare file.
    pub fn parse(raw: Blob) -> Result<Self, Error> {
        let ParsedHeaders { headers, length } = Headers::parse(&raw.read(0, MAX_HEADER_BYTES)?);
        let mut names = CONTENT_FIELDS.iter().chain(&["Content-ID", "MIME-Version"]);
        let is_mime = names.any(|name| headers.get(name).is_some());
        match length {
            Some(length) if is_mime || length == "\r\n".len() => {
                let body = raw.tail(length as u64);
                Ok(Self { headers, body, raw })
            }
            None if is_mime => Err(Refusal::Malformed("MIME header").into()),
            _ => Ok(Self {
                headers: Headers::default(),
                body: raw.clone(),
                raw,
            }),
        }
    }

    /// Returns the headers as they were sent.
    pub fn raw_headers(&self) -> Blob {
        self.raw.slice(0..self.raw.len() - self.body.len())
    }

    /// Returns an entity with `parts`, none of which may contain `boundary`.
    pub fn multipart(content_type: &str, boundary: &str, parts: [&Self; 2]) -> Self {
        let pieces = parts
            .into_iter()
            .flat_map(|part| [format!("--{boundary}\r\n").into(), part.raw.clone(), "\r\n".into()]);
        let headers = Headers::new(&[("Content-Type", &format!("{content_type}; boundary=\"{boundary}\""))]);
        Self::new(
            headers,
            Blob::concat(pieces.chain([format!("--{boundary}--\r\n").into()])),
        )
    }

    /// Returns the parts of a multipart body.
    pub fn parts(&self) -> Result<Vec<Self>, Error> {
        let ranges = self.part_ranges()?.into_iter();
        ranges.map(|range| Self::parse(self.body.slice(range))).collect()
    }

    /// Returns where in the body each part is.
    pub fn part_ranges(&self) -> Result<Vec<Range<u64>>, Error> {
        let malformed = || Error::from(Refusal::Malformed("multipart body"));

        let boundary = self.headers.parameter("content-type", "boundary");
        let boundary = boundary.filter(|text| (1..=200).contains(&text.len()));
        let delimiter = format!("\n--{}", boundary.ok_or_else(malformed)?);
        let finder = memchr::memmem::Finder::new(&delimiter);
        let body = Blob::concat(["\n".into(), self.body.clone()]);

        let mut parts = Vec::new();
        let mut open = None;
        let mut count = 0;
        for offset in (0..body.len()).step_by(CHUNK_BYTES) {
            for found in finder.find_iter(&body.read(offset, CHUNK_BYTES + delimiter.len() - 1)?) {
                count += 1;
                if count > MAX_BOUNDARIES || parts.len() == MAX_PARTS {
                    return Err(Refusal::FileCount.into());
                }

                let at = offset + found as u64;
                let after = at + delimiter.len() as u64;
                let following = body.read(after, 256)?;
                let line = following
                    .split_inclusive(|byte| *byte == b'\n')
                    .next()
                    .unwrap_or_default();
                if !matches!(line.trim_ascii_end(), b"" | b"--") {
                    continue;
                }

                // The line break before a boundary belongs to it. Content can end with a CR if that break is a bare LF.
                if let Some((start, has_crlf)) = open.replace((after + line.len() as u64, line.ends_with(b"\r\n"))) {
                    let ends_with_cr = has_crlf && body.read(at - 1, 1)? == b"\r"[..];
                    parts.push(start - 1..(at - u64::from(ends_with_cr)).max(start) - 1);
                }
                if line.starts_with(b"--") {
                    return Ok(parts);
                }
            }
        }

        Err(malformed())
    }

    /// Returns the body without its transfer encoding.
    pub fn decoded(&self, spool: &Spool) -> Result<Blob, Error> {
        match self.headers.transfer_encoding().as_str() {
            "" | "binary" | "8bit" | "7bit" => Ok(self.body.clone()),
            "base64" => decode_base64(&self.body, spool),
            "quoted-printable" => decode_quoted_printable(&self.body, spool),
            _ => Err(Error::Refused(Refusal::Unsupported {
                what: "transfer encoding",
                supported: "binary or base64",
            })),
        }
    }

    /// Returns whether a CMS body is binary. Senders often misstate that, but base64 cannot start with the tag of a SEQUENCE.
    pub fn has_binary_cms(&self) -> Result<bool, Error> {
        Ok(self.body.read(0, 1)? == [crate::ber::SEQUENCE][..])
    }

    /// Returns a CMS body without its transfer encoding.
    pub fn decoded_cms(&self, spool: &Spool) -> Result<Blob, Error> {
        if self.has_binary_cms()? {
            Ok(self.body.clone())
        } else {
            decode_base64(&self.body, spool)
        }
    }
}
