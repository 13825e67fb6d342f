//! The little XML and percent-encoding that the requests of [`Client`](super::client::Client) need.

use argosy_util::percent;
use argosy_util::text::excerpt;

/// Iterates over the raw content of the elements named `name`, which must have no attributes and must not be nested.
pub fn elements<'a>(xml: &'a str, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let open = format!("<{name}>");
    let close = format!("</{name}>");
    let mut rest = xml;
    std::iter::from_fn(move || {
        let (content, after) = rest.split_once(&open)?.1.split_once(&close)?;
        rest = after;
        Some(content)
    })
}

/// Returns the text of the first element named `name`.
pub fn text(xml: &str, name: &str) -> Option<String> {
    Some(
        quick_xml::escape::unescape(elements(xml, name).next()?)
            .ok()?
            .into_owned(),
    )
}

/// Decodes a key of an S3 listing with `encoding-type=url`, in which `+` is a space.
pub fn decode_key(key: &str) -> Option<String> {
    String::from_utf8(percent::decode_strict(&key.replace('+', " "))?.into_owned()).ok()
}

/// Puts an entity tag in quotes, unless it has them.
pub fn quote(etag: &str) -> String {
    format!("\"{}\"", etag.trim_matches('"'))
}

/// Returns the explanation in an error document, on one line.
pub fn error_message(xml: &str) -> Option<String> {
    const MAX_CHARS: usize = 200;

    Some(excerpt(text(xml, "Message")?.lines().next()?, MAX_CHARS))
}

/// Returns the code in an error document, such as `NoSuchBucket`, or an empty string. The rest of the document can repeat
/// the request with its session token.
pub fn error_code(xml: &str) -> String {
    let is_plain = |code: &String| code.len() <= 64 && code.bytes().all(|byte| byte.is_ascii_alphanumeric());
    text(xml, "Code").filter(is_plain).unwrap_or_default()
}
