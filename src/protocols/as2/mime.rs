//! MIME entities (RFC 2045, RFC 2046) whose bytes stay exactly as they were sent.

use std::io::Write;

use argosy_util::percent;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use http::HeaderMap;

use crate::Error;
use crate::blob::{Blob, CHUNK_BYTES, Spool};

/// Maximum size of the headers of an entity.
const MAX_HEADER_BYTES: usize = 16 * 1024;
/// Maximum number of times that a boundary may occur in a body.
const MAX_BOUNDARIES: usize = 32;
/// The number of characters in a line of base64.
const BASE64_LINE: usize = 76;

/// Header fields, in order.
#[derive(Clone, Default)]
pub struct Headers(pub Vec<(String, String)>);

impl Headers {
    pub fn new(fields: &[(&str, &str)]) -> Self {
        Self(
            fields
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect(),
        )
    }

    pub fn from_http(headers: &HeaderMap) -> Self {
        Self(
            headers
                .iter()
                .map(|(name, value)| {
                    (
                        name.to_string(),
                        String::from_utf8_lossy(value.as_bytes()).trim().to_owned(),
                    )
                })
                .collect(),
        )
    }

    /// Parses fields up to an empty line or the end, and returns their length.
    pub fn parse(bytes: &[u8]) -> Result<(Self, usize), Error> {
        let (mut fields, mut length) = (Vec::<(String, String)>::new(), 0);
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            length += line.len();
            let text = String::from_utf8_lossy(line);
            match (text.split_once(':'), fields.last_mut()) {
                _ if matches!(line, b"\n" | b"\r\n") => break,
                (_, Some((_, value))) if text.starts_with([' ', '\t']) => {
                    *value = format!("{value} {}", text.trim()).trim().to_owned()
                }
                (Some((name, value)), _) => fields.push((name.trim().to_owned(), value.trim().to_owned())),
                (None, _) => return Err(Error::unexpected("a MIME header is malformed")),
            }
        }
        Ok((Self(fields), length))
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0
            .iter()
            .find(|(field, _)| field.eq_ignore_ascii_case(name))
            .map(|(_, value)| value.as_str())
    }

    /// Returns the type and subtype in lower case, without the `x-` of older senders.
    pub fn media_type(&self) -> String {
        let value = self.get("content-type").unwrap_or_default();
        value
            .split(';')
            .next()
            .unwrap_or_default()
            .trim()
            .to_ascii_lowercase()
            .replace("/x-pkcs7", "/pkcs7")
    }

    /// Returns a parameter of the field `field`, also in the extended form of RFC 2231.
    pub fn parameter(&self, field: &str, name: &str) -> Option<String> {
        let (mut is_quoted, mut is_escaped) = (false, false);
        let parts = self.get(field)?.split(|character| {
            is_quoted ^= character == '"' && !is_escaped;
            is_escaped = is_quoted && character == '\\' && !is_escaped;
            character == ';' && !is_quoted
        });
        let mut found = Vec::new();
        for (key, value) in parts.skip(1).filter_map(|part| part.split_once('=')) {
            let key = key.trim().to_ascii_lowercase();
            let Some(suffix) = key
                .strip_prefix(name)
                .filter(|suffix| suffix.is_empty() || suffix.starts_with('*'))
            else {
                continue;
            };
            let value = unquote(value.trim());
            // An encoded value starts with its character set and its language.
            let bytes = if suffix.ends_with('*') {
                percent::decode(value.splitn(3, '\'').last()?.as_bytes()).into_owned()
            } else {
                value.into_bytes()
            };
            found.push((!suffix.is_empty(), bytes));
        }
        let is_extended = found.iter().map(|(is_extended, _)| *is_extended).max()?;
        let pieces = found
            .into_iter()
            .filter(|(extended, _)| *extended == is_extended)
            .take(if is_extended { usize::MAX } else { 1 });
        Some(String::from_utf8_lossy(&Vec::from_iter(pieces.flat_map(|(_, bytes)| bytes))).into_owned())
    }

    pub fn to_text(&self) -> String {
        self.0
            .iter()
            .flat_map(|(name, value)| [name, ": ", value, "\r\n"])
            .collect()
    }
}

/// Removes the quotes and escapes of a quoted string. Other text is returned as it is.
pub fn unquote(text: &str) -> String {
    match text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(inner) => Vec::from_iter(inner.split("\\\\").map(|part| part.replace("\\\"", "\""))).join("\\"),
        None => text.to_owned(),
    }
}

pub fn quote(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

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
    pub fn from_http(headers: &Headers, body: Blob) -> Self {
        let fields = ["Content-Type", "Content-Transfer-Encoding", "Content-Disposition"].into_iter();
        Self::new(
            Headers(
                fields
                    .filter_map(|name| Some((name.to_owned(), headers.get(name)?.to_owned())))
                    .collect(),
            ),
            body,
        )
    }

    pub fn parse(raw: Blob) -> Result<Self, Error> {
        let (headers, length) = Headers::parse(&raw.read(0, MAX_HEADER_BYTES)?)?;
        if length == MAX_HEADER_BYTES {
            return Err(Error::unexpected("the MIME headers are too long"));
        }
        Ok(Self {
            headers,
            body: raw.tail(length as u64),
            raw,
        })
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
    pub fn part_ranges(&self) -> Result<Vec<std::ops::Range<u64>>, Error> {
        let malformed = || Error::unexpected("the multipart body is malformed or incomplete");
        let boundary = self
            .headers
            .parameter("content-type", "boundary")
            .filter(|text| (1..=200).contains(&text.len()));
        let delimiter = format!("\n--{}", boundary.ok_or_else(malformed)?);
        let (body, finder) = (
            Blob::concat(["\n".into(), self.body.clone()]),
            memchr::memmem::Finder::new(&delimiter),
        );
        let (mut parts, mut open, mut count) = (Vec::new(), None, 0);
        for offset in (0..body.len()).step_by(CHUNK_BYTES) {
            for found in finder.find_iter(&body.read(offset, CHUNK_BYTES + delimiter.len() - 1)?) {
                let (at, after) = (offset + found as u64, offset + (found + delimiter.len()) as u64);
                let following = body.read(after, 256)?;
                let line = following
                    .split_inclusive(|byte| *byte == b'\n')
                    .next()
                    .unwrap_or_default();
                count += 1;
                if count > MAX_BOUNDARIES {
                    return Err(malformed());
                } else if !matches!(line.trim_ascii(), b"" | b"--") {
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
        match self
            .headers
            .get("content-transfer-encoding")
            .unwrap_or_default()
            .to_ascii_lowercase()
            .as_str()
        {
            "" | "binary" | "8bit" | "7bit" => Ok(self.body.clone()),
            "base64" => decode_base64(&self.body, spool),
            "quoted-printable" => decode_quoted_printable(&self.body, spool),
            _ => Err(Error::unexpected("the transfer encoding is not supported")),
        }
    }

    /// Returns a CMS body. Senders often misstate its encoding, but in base64 it cannot start with the tag of a SEQUENCE.
    pub fn decoded_cms(&self, spool: &Spool) -> Result<Blob, Error> {
        if self.body.read(0, 1)? == [crate::ber::SEQUENCE][..] {
            Ok(self.body.clone())
        } else {
            decode_base64(&self.body, spool)
        }
    }
}

/// Returns `bytes` in lines of base64.
pub fn encode_base64(bytes: &[u8]) -> String {
    bytes
        .chunks(BASE64_LINE / 4 * 3)
        .map(|line| STANDARD.encode(line) + "\r\n")
        .collect()
}

fn decode_base64(input: &Blob, spool: &Spool) -> Result<Blob, Error> {
    let engine = GeneralPurpose::new(
        &base64::alphabet::STANDARD,
        GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
    );
    let decode = |text: &[u8]| {
        engine
            .decode(text)
            .map_err(|_| Error::unexpected("the base64 encoding is invalid"))
    };
    let (mut output, mut pending) = (spool.writer(), Vec::new());
    for chunk in input.chunks() {
        pending.extend(chunk?.iter().filter(|byte| !byte.is_ascii_whitespace()));
        let whole = pending.len() / 4 * 4;
        output.write_all(&decode(&pending[..whole])?)?;
        pending.drain(..whole);
    }
    output.write_all(&decode(&pending)?)?;
    Ok(output.finish())
}

fn decode_quoted_printable(input: &Blob, spool: &Spool) -> Result<Blob, Error> {
    let invalid = || Error::unexpected("the quoted-printable encoding is invalid");
    let (mut output, mut offset) = (spool.writer(), 0);
    while offset < input.len() {
        let chunk = input.read(offset, CHUNK_BYTES)?;
        let length = if chunk.len() < CHUNK_BYTES {
            chunk.len()
        } else {
            memchr::memrchr(b'\n', &chunk).ok_or_else(invalid)? + 1
        };
        for line in chunk[..length].split_inclusive(|byte| *byte == b'\n') {
            let text = line.trim_ascii_end();
            let (text, line_break) = text
                .strip_suffix(b"=")
                .map_or((text, line.ends_with(b"\n")), |continued| (continued, false));
            // The decoder would drop bytes outside ASCII, and spaces at the end of a continued line.
            let decoded = quoted_printable::decode([text, b"."].concat(), quoted_printable::ParseMode::Robust)
                .ok()
                .filter(|_| text.is_ascii());
            let decoded = decoded.ok_or_else(invalid)?;
            output.write_all(decoded.strip_suffix(b".").unwrap_or(&decoded))?;
            output.write_all(if line_break { b"\r\n" } else { b"" })?;
        }
        offset += length as u64;
    }
    Ok(output.finish())
}
