//! Header fields and their parameters (RFC 2045, RFC 2047, RFC 2231).

use argosy_util::percent;
use base64::Engine;
use encoding_rs::{Encoding, WINDOWS_1252};
use http::HeaderMap;

use super::encoding::LENIENT_BASE64;

/// Header fields, in order.
#[derive(Clone, Default)]
pub struct Headers(pub Vec<(String, String)>);

/// The header fields at the start of some bytes.
pub struct ParsedHeaders {
    pub headers: Headers,
    /// Their length with the empty line that ends them, or `None` if something else follows them.
    pub length: Option<usize>,
}

/// Decodes text in the character set with the given label. Without a known one, it is UTF-8 or else Windows-1252.
pub fn decode_text(bytes: &[u8], charset: &str) -> String {
    let encoding = match (
        Encoding::for_label_no_replacement(charset.as_bytes()),
        str::from_utf8(bytes),
    ) {
        (Some(encoding), _) => encoding,
        (None, Ok(text)) => return text.to_owned(),
        (None, Err(_)) => WINDOWS_1252,
    };
    encoding.decode(bytes).0.into_owned()
}

/// Is narrower than RFC 5322, which would take a line of EDIFACT for a field.
fn is_field_name(name: &str) -> bool {
    !name.is_empty()
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

impl Headers {
    pub fn new(fields: &[(&str, &str)]) -> Self {
        let mut headers = Self::default();
        for (name, value) in fields {
            headers.push(name, value);
        }
        headers
    }

    pub fn push(&mut self, name: &str, value: &str) {
        self.0.push((name.to_owned(), value.trim().to_owned()));
    }

    pub fn from_http(fields: &HeaderMap) -> Self {
        let mut headers = Self::default();
        for (name, value) in fields {
            headers.push(name.as_str(), &decode_text(value.as_bytes(), ""));
        }
        headers
    }

    /// Parses fields up to the first line that is none.
    pub fn parse(bytes: &[u8]) -> ParsedHeaders {
        let mut headers = Self::default();
        let mut length = 0;
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            length += line.len();
            if matches!(line, b"\n" | b"\r\n") {
                let length = Some(length);
                return ParsedHeaders { headers, length };
            }
            let text = decode_text(line, "");
            match (text.split_once(':'), headers.0.last_mut()) {
                (_, Some((_, value))) if text.starts_with([' ', '\t']) => {
                    if !value.is_empty() {
                        value.push(' ');
                    }
                    value.push_str(text.trim());
                }
                (Some((name, value)), _) if is_field_name(name.trim_end()) => headers.push(name.trim_end(), value),
                _ => break,
            }
        }
        ParsedHeaders { headers, length: None }
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        let found = self.0.iter().find(|(field, _)| field.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
    }

    /// Returns the type and subtype in lower case, without the `x-` of older senders.
    pub fn media_type(&self) -> String {
        let value = self.get("content-type").unwrap_or_default();
        let media_type = value.split(';').next().unwrap_or_default();
        media_type.trim().to_ascii_lowercase().replace("/x-pkcs7", "/pkcs7")
    }

    /// Returns the transfer encoding in lower case.
    pub fn transfer_encoding(&self) -> String {
        self.get("content-transfer-encoding")
            .unwrap_or_default()
            .to_ascii_lowercase()
    }

    /// Returns the parameters of `field`, with their names in lower case.
    fn parameters(&self, field: &str) -> Vec<(String, String)> {
        let mut is_quoted = false;
        let mut is_escaped = false;
        let parts = self.get(field).unwrap_or_default().split(|character| {
            is_quoted ^= character == '"' && !is_escaped;
            is_escaped = is_quoted && character == '\\' && !is_escaped;
            character == ';' && !is_quoted
        });
        let pairs = parts.skip(1).filter_map(|part| part.split_once('='));
        pairs
            .map(|(name, value)| (name.trim().to_ascii_lowercase(), unquote(value.trim())))
            .collect()
    }

    /// Returns a parameter of `field`. The extended form of RFC 2231 has precedence.
    pub fn parameter(&self, field: &str, name: &str) -> Option<String> {
        let parameters = self.parameters(field);
        let get = |suffix: &str| {
            let found = parameters
                .iter()
                .find(|(key, _)| key.strip_prefix(name) == Some(suffix));
            found.map(|(_, value)| value.as_str())
        };

        let mut charset = "";
        let mut bytes = Vec::new();
        for index in 0..parameters.len() {
            let mut encoded = get(&format!("*{index}*"));
            if index == 0 {
                encoded = encoded.or(get("*"));
                if let [stated, _language, value] = Vec::from_iter(encoded.unwrap_or_default().splitn(3, '\''))[..] {
                    charset = stated;
                    encoded = Some(value);
                }
            }

            match (encoded, get(&format!("*{index}"))) {
                (Some(encoded), _) => bytes.extend_from_slice(&percent::decode(encoded.as_bytes())),
                (None, Some(literal)) => bytes.extend_from_slice(literal.as_bytes()),
                (None, None) => break,
            }
        }

        if bytes.is_empty() {
            return get("").map(str::to_owned);
        }
        Some(decode_text(&bytes, charset))
    }

    /// Returns the decoded name of the file, unless it is that of an S/MIME layer.
    pub fn file_name(&self) -> Option<String> {
        let stated = [
            self.parameter("content-disposition", "filename"),
            self.parameter("content-type", "name"),
        ];
        let name = stated
            .into_iter()
            .flatten()
            .find(|name| !name.is_empty() && !name.starts_with("smime.p7"))?;
        Some(decode_words(&name))
    }

    pub fn to_text(&self) -> String {
        self.0
            .iter()
            .flat_map(|(name, value)| [name, ": ", value, "\r\n"])
            .collect()
    }
}

/// An encoded word (RFC 2047, section 2).
struct EncodedWord<'a> {
    charset: &'a str,
    bytes: Vec<u8>,
    /// The text after it.
    rest: &'a str,
}

impl<'a> EncodedWord<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let mut parts = text.strip_prefix("=?")?.splitn(4, '?');
        let charset = parts.next()?.split('*').next()?;
        let encoding = parts.next()?;
        let encoded = parts.next()?;
        let rest = parts.next()?.strip_prefix('=')?;
        let bytes = match encoding {
            "B" | "b" => LENIENT_BASE64.decode(encoded).ok()?,
            "Q" | "q" => {
                quoted_printable::decode(encoded.replace('_', "=20"), quoted_printable::ParseMode::Robust).ok()?
            }
            _ => return None,
        };
        Some(Self { charset, bytes, rest })
    }
}

/// Decodes the encoded words in `text`. RFC 2047 forbids them in parameters, but JavaMail and .NET write them.
fn decode_words(mut text: &str) -> String {
    let mut decoded = String::new();
    while let Some(character) = text.chars().next() {
        let Some(mut word) = EncodedWord::parse(text) else {
            decoded.push(character);
            text = &text[character.len_utf8()..];
            continue;
        };
        // The space between two words is no part of the text, and some senders split a character there.
        while let Some(next) = EncodedWord::parse(word.rest.trim_start()) {
            if next.charset != word.charset {
                word.rest = word.rest.trim_start();
                break;
            }
            word.bytes.extend(next.bytes);
            word.rest = next.rest;
        }
        decoded.push_str(&decode_text(&word.bytes, word.charset));
        text = word.rest;
    }
    decoded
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_is_decoded_by_its_stated_encoding() {
        for (parameters, name) in [
            (&b"filename=\"=?UTF-8?Q?M=C3=BCller_1.edi?=\""[..], "Müller 1.edi"),
            (b"filename=\"=?ISO-8859-1?B?TfxsbGVy?=.edi\"", "Müller.edi"),
            (b"filename=\"=?utf-8?q?M=C3?=\r\n =?utf-8?q?=BCller?=\"", "Müller"),
            (b"filename=\"=?Shift_JIS?Q?=95=5C.csv?=\"", "表.csv"),
            (b"filename=x; filename*=iso-8859-15'de'%A4.edi", "€.edi"),
            (
                b"filename*1*=%BCller's; filename*2=.edi; filename*0*=utf-8''M%C3",
                "Müller's.edi",
            ),
            (b"filename=M\xfcller", "Müller"),
            (b"filename=\"a=?b;c\"", "a=?b;c"),
        ] {
            let field = [b"Content-Disposition: attachment; ", parameters].concat();
            assert_eq!(Headers::parse(&field).headers.file_name().unwrap(), name);
        }
    }
}
