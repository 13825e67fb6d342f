//! Where the files of a storage are, and which spellings name the same place.

use std::fmt;
use std::net::Ipv6Addr;

use serde::Serialize;

/// Where the files of a storage are. Running uploads and downloads are aborted when it changes, and only then.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct StorageLocation<'a> {
    /// The value of the field `type`.
    pub type_name: &'static str,
    /// The URL of the service, unless it is the provider's default, or that of a WebDAV or HTTP server.
    pub endpoint: Option<&'a str>,
    /// The host and port of an SFTP or FTP server.
    pub server: Option<(&'a str, u16)>,
    /// The Azure storage account, or the user name on a remote server. Empty for other types.
    pub account: &'a str,
    /// The bucket or container. Empty for other types.
    pub bucket: &'a str,
    /// The root folder, or the prefix within the bucket.
    pub path: &'a str,
}

impl<'a> StorageLocation<'a> {
    /// Returns the normalized host of the server, with the port unless it is the default of a URL.
    pub(crate) fn authority(self) -> Option<String> {
        if let Some((host, port)) = self.server {
            return Some(format!("{}:{port}", normalize_host(host)));
        }
        let (_, authority) = scheme_and_authority(self.endpoint?);
        Some(authority)
    }

    /// Returns the normalized address of the server or bucket, without a path. Empty for the local file system.
    pub(crate) fn origin(self) -> String {
        let mut origin = Self { path: "", ..self };
        if let Some((server, _)) = self.server_url() {
            origin.endpoint = Some(server);
        }
        origin.to_string()
    }

    /// Returns whether both reach one [origin](Self::origin) as the same user, so that their paths can be compared.
    pub(crate) fn has_same_origin(self, other: Self) -> bool {
        self.account == other.account && self.bucket == other.bucket && self.origin() == other.origin()
    }

    /// Returns the names of the folders from the [origin](Self::origin) to the root.
    pub(crate) fn root_names(self) -> impl Iterator<Item = &'a [u8]> {
        let (_, url_path) = self.server_url().unwrap_or_default();
        let names = url_path.split('/').chain(self.path.split('/'));
        names.filter(|name| !name.is_empty()).map(str::as_bytes)
    }

    /// Splits the URL of a WebDAV or HTTP server, which can contain any part of the path to the root.
    fn server_url(self) -> Option<(&'a str, &'a str)> {
        let url = self.endpoint?;
        self.bucket.is_empty().then(|| split_url(url))
    }

    /// Returns whether this is a prefix below that of `outer`, in the same bucket.
    pub fn is_prefix_below(self, outer: Self) -> bool {
        let rest = self.path.strip_prefix(outer.path).unwrap_or_default();
        let is_below = rest.starts_with('/') || (outer.path.is_empty() && !rest.is_empty());
        is_below && !self.bucket.is_empty() && self.has_same_origin(outer)
    }
}

/// Writes the root folder, or a normalized URL such as `s3://bucket/prefix`.
impl fmt::Display for StorageLocation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((host, port)) = self.server {
            let host = normalize_host(host);
            let at = if self.account.is_empty() { "" } else { "@" };
            let home = if self.path.starts_with('/') { "" } else { "/~/" };
            return write!(
                f,
                "{}://{}{at}{host}:{port}{home}{}",
                self.type_name, self.account, self.path
            );
        }
        match (self.endpoint.map(normalize_url), self.account) {
            (Some(url), _) if self.bucket.is_empty() => return write!(f, "{url}/{}", self.path),
            _ if self.bucket.is_empty() => return f.write_str(self.path),
            (Some(endpoint), _) => write!(f, "{endpoint}/")?,
            (None, "") => write!(f, "{}://", self.type_name)?,
            (None, account) => write!(f, "{}://{account}/", self.type_name)?,
        }
        write!(f, "{}/{}", self.bucket, self.path)
    }
}

/// Splits `url` before its path.
fn split_url(url: &str) -> (&str, &str) {
    match url.match_indices('/').nth(2) {
        Some((index, _)) => url.split_at(index),
        None => (url, ""),
    }
}

/// Returns a DNS name in lower case and without a final dot, or an IPv6 address in the form of RFC 5952.
fn normalize_host(host: &str) -> String {
    match host.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
        Ok(address) => format!("[{address}]"),
        Err(_) => host.trim_end_matches('.').to_ascii_lowercase(),
    }
}

/// Returns the scheme and authority of `url`, normalized as in RFC 3986, sections 6.2.2.1 and 6.2.3.
fn scheme_and_authority(url: &str) -> (String, String) {
    let (start, _) = split_url(url);
    let (scheme, authority) = start.split_once("://").unwrap_or(("", start));
    let scheme = scheme.to_ascii_lowercase();
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !authority.ends_with(']') => (host, port.trim_start_matches('0')),
        _ => (authority, ""),
    };
    let host = normalize_host(host);
    match (scheme.as_str(), port) {
        (_, "") | ("http", "80") | ("https", "443") => (scheme, host),
        _ => (scheme, format!("{host}:{port}")),
    }
}

fn normalize_url(url: &str) -> String {
    let (scheme, authority) = scheme_and_authority(url);
    let (_, path) = split_url(url);
    format!("{scheme}://{authority}{path}")
}
