//! Where the files of a storage are, and which spellings name the same place.

use std::fmt;

use serde::Serialize;

use crate::catalog::{Host, HttpUrl, normalize_host};

/// Where the files of a storage are. Running uploads and downloads are aborted when it changes, and only then.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct StorageLocation<'a> {
    /// The value of the field `type`.
    pub type_name: &'static str,
    /// The URL of the service, unless it is the provider's default, or that of a WebDAV or HTTP server.
    pub endpoint: Option<&'a HttpUrl>,
    /// The host and port of an SFTP, FTP or SMB server.
    pub server: Option<(&'a Host, u16)>,
    /// The Azure storage account, or the user name on a remote server other than SMB. Empty for other types.
    pub account: &'a str,
    /// The bucket, container or share. Empty for other types.
    pub bucket: &'a str,
    /// The root folder, or the prefix within the bucket.
    pub path: &'a str,
}

impl<'a> StorageLocation<'a> {
    /// Returns the normalized host of the server, with the port unless it is the default of a URL.
    pub fn authority(self) -> Option<String> {
        if let Some((host, port)) = self.server {
            return Some(format!("{}:{port}", normalize_host(host)));
        }
        self.endpoint.map(HttpUrl::normalized_authority)
    }

    /// Returns the normalized address of the server or bucket, without a path. Empty for the local file system.
    pub(crate) fn origin(self) -> String {
        match self.server_url() {
            Some(url) => format!("{}/", normalize_origin(url)),
            None => Self { path: "", ..self }.to_string(),
        }
    }

    /// Returns the names of the folders from the [origin](Self::origin) to the root.
    pub(crate) fn root_names(self) -> impl Iterator<Item = &'a [u8]> {
        let url_path = self.server_url().map_or("", |url| url.url().path());
        let names = url_path.split('/').chain(self.path.split('/'));
        names.filter(|name| !name.is_empty()).map(str::as_bytes)
    }

    /// Returns the URL of a WebDAV or HTTP server, which can contain any part of the path to the root.
    fn server_url(self) -> Option<&'a HttpUrl> {
        if self.bucket.is_empty() { self.endpoint } else { None }
    }
}

/// Writes the root folder, or a normalized URL such as `s3://bucket/prefix`.
impl fmt::Display for StorageLocation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((host, port)) = self.server {
            let host = normalize_host(host);
            if !self.bucket.is_empty() {
                let share = self.bucket.to_lowercase();
                return write!(f, "{}://{host}:{port}/{share}/{}", self.type_name, self.path);
            }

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

/// Returns the scheme and authority of `url`, normalized as in RFC 3986, sections 6.2.2.1 and 6.2.3.
fn normalize_origin(url: &HttpUrl) -> String {
    format!("{}://{}", url.url().scheme(), url.normalized_authority())
}

fn normalize_url(url: &HttpUrl) -> String {
    normalize_origin(url) + url.url().path().trim_end_matches('/')
}
