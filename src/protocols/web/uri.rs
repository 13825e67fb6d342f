//! Parses request paths and query strings. Performs no I/O.

use std::borrow::Cow;
use std::collections::BTreeMap;

use argosy_model::path::{PathError, VirtualPath};
use argosy_util::percent;
use serde::de::value::{BorrowedBytesDeserializer, Error, MapDeserializer, SeqDeserializer};
use serde::de::{Deserialize, Deserializer, Error as _, IntoDeserializer, Visitor};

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

    /// Reads the parameters into the fields of a struct.
    ///
    /// A `Vec` gets all values of its parameter, and any other type the first. A `bool` is true unless the value is
    /// `false` or `0`.
    pub fn deserialize<'a, T: Deserialize<'a>>(&'a self) -> Result<T, Error> {
        let mut parameters = BTreeMap::<&str, Vec<&[u8]>>::new();
        for (name, value) in &self.0 {
            parameters.entry(name).or_default().push(value);
        }
        let field = |(name, values)| (name, Parameter { name, values });
        T::deserialize(MapDeserializer::new(parameters.into_iter().map(field)))
    }
}

/// A query parameter with at least one value.
struct Parameter<'a> {
    name: &'a str,
    values: Vec<&'a [u8]>,
}

impl<'a> IntoDeserializer<'a> for Parameter<'a> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'a> Deserializer<'a> for Parameter<'a> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_borrowed_bytes(self.values[0])
    }

    fn deserialize_bool<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(!matches!(self.values[0], b"false" | b"0"))
    }

    fn deserialize_u64<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        let number = String::from_utf8_lossy(self.values[0]).parse::<u64>();
        visitor.visit_u64(number.map_err(|_| Error::custom(format!("`{}` must be a number", self.name)))?)
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_seq<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        let values = self.values.into_iter().map(BorrowedBytesDeserializer::<Error>::new);
        visitor.visit_seq(SeqDeserializer::new(values))
    }

    fn deserialize_enum<V: Visitor<'a>>(self, _: &str, names: &[&str], visitor: V) -> Result<V::Value, Error> {
        let value = visitor.visit_enum(String::from_utf8_lossy(self.values[0]).into_deserializer());
        value.map_err(|_: Error| Error::custom(format!("`{}` must be one of: {}", self.name, names.join(", "))))
    }

    serde::forward_to_deserialize_any! {
        <V: Visitor<'a>>
        i8 i16 i32 i64 u8 u16 u32 f32 f64 char str string bytes byte_buf unit unit_struct newtype_struct tuple
        tuple_struct map struct identifier ignored_any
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
        #[derive(Debug, Default, serde::Deserialize)]
        #[serde(default, deny_unknown_fields)]
        struct Fields<'a> {
            a: usize,
            b: Option<&'a [u8]>,
            c: bool,
            d: bool,
            e: Vec<String>,
        }
        let Fields { a, b, c, d, .. } = query.deserialize().unwrap();
        assert_eq!((a, b, c, d), (1, Some(&b"x y+"[..]), true, false));
        let query = Query::parse(Some("e=1&b=%FF&c=0&e=2")).unwrap();
        let Fields { b, c, e, .. } = query.deserialize().unwrap();
        assert_eq!((b, c, &*e.concat()), (Some(&b"\xff"[..]), false, "12"));
        for invalid in ["a=x", "unknown"] {
            assert!(Query::parse(Some(invalid)).unwrap().deserialize::<Fields>().is_err());
        }
        assert!(Query::parse(Some("a=%")).is_err());
    }
}
