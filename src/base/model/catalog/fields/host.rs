//! The names and addresses of servers.

use std::borrow::Cow;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::ops::Deref;
use std::str::FromStr;

use argosy_util::error::Explain;
use rustls_pki_types::DnsName;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, de};

/// A DNS name, or an IP address without brackets. It is shown and compared as it was written.
///
/// The default is empty. It stands for a required field that is missing, which the API rejects.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Host(String);

/// The error returned when parsing a [`Host`] fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("must be a DNS name or an IP address, without a scheme or port")]
pub struct HostError;

impl Explain for HostError {}

impl Host {
    /// Returns the host as it was written.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Host {
    type Err = HostError;

    fn from_str(text: &str) -> Result<Self, HostError> {
        is_host(text).then(|| Self(text.to_owned())).ok_or(HostError)
    }
}

impl Deref for Host {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<'de> Deserialize<'de> for Host {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match String::deserialize(deserializer)?.as_str() {
            "" => Ok(Self::default()),
            text => text.parse().map_err(de::Error::custom),
        }
    }
}

impl JsonSchema for Host {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Host".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "x-host": true })
    }
}

/// This also excludes the paths of Unix sockets, which database drivers accept as hosts.
fn is_host(text: &str) -> bool {
    text.parse::<IpAddr>().is_ok() || DnsName::try_from(text).is_ok()
}

/// Returns whether `host`, which has no brackets, is `localhost` or a loopback address in its usual notation.
pub(crate) fn is_loopback_host(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

/// Returns a DNS name in lower case and without a final dot, or an IPv6 address in the form of RFC 5952 and in brackets.
pub(crate) fn normalize_host(host: &str) -> String {
    match host.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
        Ok(address) => format!("[{address}]"),
        Err(_) => host.trim_end_matches('.').to_ascii_lowercase(),
    }
}

/// Splits `HOST[:PORT]`, where an IPv6 address is in brackets. Returns the host without them, and never port 0.
pub(crate) fn split_host_port(text: &str) -> Option<(&str, Option<u16>)> {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !text.ends_with(']') => (host, Some(port.parse().ok().filter(|port| *port > 0)?)),
        _ => (text, None),
    };

    let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let host = bracketed.unwrap_or(host);
    (is_host(host) && host.contains(':') == bracketed.is_some()).then_some((host, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_ipv6_address_has_brackets() {
        for (text, expected) in [
            ("Example.org.", Some(("Example.org.", None))),
            ("10.0.0.1:22", Some(("10.0.0.1", Some(22)))),
            ("[::1]", Some(("::1", None))),
            ("[::1]:22", Some(("::1", Some(22)))),
            ("::1:22", None),
            ("[example.org]:22", None),
            ("example.org:0", None),
            ("user@example.org", None),
            ("0x7f.1", None),
            ("/run/postgresql", None),
            ("", None),
        ] {
            assert_eq!(split_host_port(text), expected, "{text}");
        }
    }
}
