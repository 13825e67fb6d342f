//! Parses request paths and query strings. Performs no I/O.

use std::borrow::Cow;

use argosy_model::path::{PathError, VirtualPath};
use argosy_util::percent;

/// The reason why a request target is invalid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UriError {
    /// A `%` is not followed by two hexadecimal digits.
    InvalidEncoding,
    /// The path contains an encoded `/`, which a proxy could treat as a separator while this server treats it as part
    /// of a name.
    EncodedSlash,
    /// The path contains a `.` or `..` segment, encoded or not, which could be used for path traversal.
    DotSegment,
    /// The decoded path is not a valid virtual path.
    Path(PathError),
}

impl std::fmt::Display for UriError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::InvalidEncoding => f.write_str("a `%` in the path is not followed by two hexadecimal digits"),
            Self::EncodedSlash => f.write_str("the path must not contain an encoded slash"),
            Self::DotSegment => f.write_str("the path must not contain `.` or `..` segments"),
            Self::Path(error) => write!(f, "invalid path: {error}"),
        }
    }
}

/// The decoded path of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// The virtual path.
    pub path: VirtualPath,
    /// Whether the path is empty or ends with `/`, and therefore must refer to a folder.
    pub trailing_slash: bool,
}

impl Target {
    /// Parses the part of a request path after the route prefix, which is empty or starts with `/`.
    pub fn parse(encoded: &str) -> Result<Self, UriError> {
        let mut bytes = Vec::with_capacity(encoded.len() + 1);
        for segment in encoded.split('/').filter(|segment| !segment.is_empty()) {
            let segment = decode(segment)?;
            if segment.contains(&b'/') {
                return Err(UriError::EncodedSlash);
            }
            if matches!(&*segment, b"." | b"..") {
                return Err(UriError::DotSegment);
            }
            bytes.push(b'/');
            bytes.extend_from_slice(&segment);
        }
        Ok(Self {
            path: VirtualPath::parse(&bytes).map_err(UriError::Path)?,
            trailing_slash: encoded.is_empty() || encoded.ends_with('/'),
        })
    }
}

/// Percent-decodes a string (RFC 3986, section 2.1). `+` is left unchanged.
pub fn decode(encoded: &str) -> Result<Cow<'_, [u8]>, UriError> {
    percent::decode_strict(encoded).ok_or(UriError::InvalidEncoding)
}

/// The parameters of a query string, in order. `+` is decoded as a space.
#[derive(Debug, Default)]
pub struct Query(Vec<(String, Vec<u8>)>);

impl Query {
    /// Parses a query string such as `a=b&c`.
    pub fn parse(query: Option<&str>) -> Result<Self, UriError> {
        let mut pairs = Vec::new();
        for pair in query.unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let decode_component = |text: &str| decode(&text.replace('+', " ")).map(Cow::into_owned);
            pairs.push((
                String::from_utf8_lossy(&decode_component(name)?).into_owned(),
                decode_component(value)?,
            ));
        }
        Ok(Self(pairs))
    }

    /// Returns the first value of `name`.
    pub fn get(&self, name: &str) -> Option<&[u8]> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| &**value)
    }

    /// Returns all names and values.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.0.iter().map(|(name, value)| (&**name, &**value))
    }

    /// Returns the first parameter name that is not in `known`.
    pub fn first_unknown(&self, known: &[&str]) -> Option<&str> {
        let unknown = self.0.iter().find(|(name, _)| !known.contains(&&**name));
        unknown.map(|(name, _)| &**name)
    }

    /// Returns `true` if `name` is present and its value is not `false` or `0`.
    pub fn is_set(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| !matches!(value, b"false" | b"0"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalizes_target_paths() {
        for (encoded, path, trailing_slash) in [
            ("", &b"/"[..], true),
            ("/", b"/", true),
            ("/a", b"/a", false),
            ("//a//b/", b"/a/b", true),
            ("/a%20b+c", b"/a b+c", false),
            ("/%c3%a9%FF", b"/\xc3\xa9\xff", false),
            ("/..;/x", b"/..;/x", false),
            ("/...", b"/...", false),
            ("/a%5c..%5cb", b"/a\\..\\b", false),
        ] {
            let target = Target::parse(encoded).unwrap();
            assert_eq!(
                (target.path.as_bytes(), target.trailing_slash),
                (path, trailing_slash),
                "{encoded}"
            );
        }
    }

    #[test]
    fn rejects_traversal_and_invalid_encoding() {
        for (encoded, expected) in [
            ("/../etc", UriError::DotSegment),
            ("/a/%2e%2E/b", UriError::DotSegment),
            ("/a/.%2e", UriError::DotSegment),
            ("/./a", UriError::DotSegment),
            ("/a%2fb", UriError::EncodedSlash),
            ("/..%2f..%2fetc", UriError::EncodedSlash),
            ("/a%2", UriError::InvalidEncoding),
            ("/a%zz", UriError::InvalidEncoding),
            ("/a%00b", UriError::Path(PathError::Nul)),
        ] {
            assert_eq!(Target::parse(encoded), Err(expected), "{encoded}");
        }
        assert!(Target::parse(&format!("/{}", "a".repeat(256))).is_err());
    }

    #[test]
    fn encoding_round_trips() {
        let all: Vec<u8> = (0..=255).filter(|byte| *byte != 0 && *byte != b'/').collect();
        assert_eq!(decode(&percent::encode_path(&all)).unwrap(), all);
        assert_eq!(percent::encode_path(b"/a b/\xff"), "/a%20b/%FF");
    }

    #[test]
    fn parses_form_encoded_query() {
        let query = Query::parse(Some("a=1&b=x+y%2B&a=2&c")).unwrap();
        assert_eq!(query.get("b"), Some(&b"x y+"[..]));
        assert_eq!(query.get("a"), Some(&b"1"[..]));
        assert!(query.is_set("c") && !query.is_set("d"));
        assert_eq!(query.first_unknown(&["a", "b"]), Some("c"));
        assert!(Query::parse(Some("a=%")).is_err());
    }
}
