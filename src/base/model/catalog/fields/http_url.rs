//! The URLs of HTTP servers.

use std::borrow::Cow;
use std::fmt;
use std::ops::Deref;
use std::str::FromStr;
use std::sync::Arc;

use argosy_util::error::Explain;
use http::Uri;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use url::Url;

use super::host::normalize_host;

/// An `http://` or `https://` URL. It is shown and compared as it was written.
///
/// It has no credentials, because every viewer could read them. It is valid both as a [`Uri`] and as a [`Url`], whose
/// parser alone would repair backslashes, tabs and missing slashes.
///
/// The default is empty and leads to no server. It stands for a required field that is missing, which the API rejects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpUrl(Arc<Forms>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Forms {
    text: String,
    uri: Uri,
    url: Url,
}

/// The error returned when parsing an [`HttpUrl`] fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("must be an `http://` or `https://` URL without a user name")]
pub struct HttpUrlError;

impl Explain for HttpUrlError {}

impl HttpUrl {
    /// Parses a constant, which must be valid.
    #[expect(clippy::expect_used, reason = "tests construct every default")]
    pub(crate) fn from_static(text: &'static str) -> Self {
        text.parse().expect("the constant is a valid URL")
    }

    /// Returns the URL as it was written.
    pub fn as_str(&self) -> &str {
        &self.0.text
    }

    /// Returns the parts as they were written, without a fragment.
    pub fn uri(&self) -> &Uri {
        &self.0.uri
    }

    /// Returns the URL as the WHATWG standard normalizes it, which resolves dot segments and hosts such as `0x7f.1`.
    pub fn url(&self) -> &Url {
        &self.0.url
    }

    /// Returns whether the URL uses TLS.
    pub fn is_https(&self) -> bool {
        self.url().scheme() == "https"
    }

    /// Returns the host as it was written, without brackets.
    pub fn host(&self) -> &str {
        self.uri().host().unwrap_or_default().trim_matches(['[', ']'])
    }

    /// Returns the port, or the default of the scheme.
    pub fn port(&self) -> u16 {
        self.url().port_or_known_default().unwrap_or_default()
    }

    /// Returns the normalized host, with the port unless it is the default of the scheme.
    pub(crate) fn normalized_authority(&self) -> String {
        let host = normalize_host(self.url().host_str().unwrap_or_default());
        match self.url().port() {
            Some(port) => format!("{host}:{port}"),
            None => host,
        }
    }

    /// Removes the slashes at the end, so that a path can be appended.
    pub fn trim_final_slashes(&mut self) {
        if let Ok(trimmed) = self.trim_end_matches('/').parse() {
            *self = trimmed;
        }
    }
}

impl Default for HttpUrl {
    fn default() -> Self {
        // This name never resolves (RFC 6761, section 6.4).
        let mut url = Self::from_static("http://missing.invalid");
        Arc::make_mut(&mut url.0).text.clear();
        url
    }
}

impl FromStr for HttpUrl {
    type Err = HttpUrlError;

    fn from_str(text: &str) -> Result<Self, HttpUrlError> {
        let uri: Uri = text.parse().map_err(|_| HttpUrlError)?;
        let server = uri.authority().ok_or(HttpUrlError)?;
        let is_http = matches!(uri.scheme_str(), Some("http" | "https"));
        if !is_http || server.host().is_empty() || server.as_str().contains('@') {
            return Err(HttpUrlError);
        }

        let url = Url::parse(text).map_err(|_| HttpUrlError)?;
        let text = text.to_owned();
        Ok(Self(Arc::new(Forms { text, uri, url })))
    }
}

impl Deref for HttpUrl {
    type Target = str;

    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl fmt::Display for HttpUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_str().fmt(f)
    }
}

impl Serialize for HttpUrl {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self)
    }
}

impl<'de> Deserialize<'de> for HttpUrl {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match String::deserialize(deserializer)?.as_str() {
            "" => Ok(Self::default()),
            text => text.parse().map_err(de::Error::custom),
        }
    }
}

impl JsonSchema for HttpUrl {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "HttpUrl".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "format": "http-url" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_the_spelling_and_repairs_nothing() {
        for (text, authority) in [
            ("HTTPS://Example.ORG.:0443/a/../b", Some("example.org")),
            ("http://example.org:443", Some("example.org:443")),
            ("http://[0:0::1]:80/", Some("[::1]")),
            ("http://0x7f.1", Some("127.0.0.1")),
            ("http://example.org\\.example.com", None),
            ("http://exam\tple.org", None),
            (" http://example.org", None),
            ("http:example.org", None),
            ("http:/example.org", None),
            ("http:///example.org", None),
            ("http://@example.org", None),
            ("http://example.org:65536", None),
            ("ftp://example.org", None),
            ("", None),
        ] {
            let url = text.parse::<HttpUrl>().ok();
            let normalized = url.as_ref().map(HttpUrl::normalized_authority);
            assert_eq!(normalized.as_deref(), authority, "{text}");
            assert!(url.is_none_or(|url| serde_json::json!(url) == text), "{text}");
        }
    }
}
