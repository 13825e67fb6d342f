//! Cookies and static assets.

use http::{HeaderMap, header};

use crate::crypto::short_hash;

/// Returns the first value of the cookie `name` in the headers of a request.
pub fn find_cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let lines = headers
        .get_all(header::COOKIE)
        .iter()
        .filter_map(|line| line.to_str().ok());
    lines
        .flat_map(|line| line.split(';'))
        .find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}

/// Scripts, styles and SVG images. Their paths contain a content hash, so browsers can cache them indefinitely.
pub struct Assets {
    files: &'static [(&'static str, &'static str)],
    hash: String,
}

/// The response to a request for an asset.
pub struct Asset {
    /// The value of `Content-Type`.
    pub content_type: &'static str,
    /// The value of `Cache-Control`.
    pub cache_control: &'static str,
    /// The body.
    pub content: &'static str,
}

impl Assets {
    /// Hashes `files`, which are names and contents.
    pub fn new(files: &'static [(&'static str, &'static str)]) -> Self {
        let all: String = files.iter().flat_map(|&(name, content)| [name, content]).collect();
        let hash = format!("{:016x}", short_hash(all.as_bytes()));
        Self { files, hash }
    }

    /// Returns the content hash, which belongs in the URL of every asset.
    pub fn hash(&self) -> &str {
        &self.hash
    }

    /// Returns the asset `name`, which was requested under `hash`.
    pub fn get(&self, hash: &str, name: &str) -> Option<Asset> {
        let &(_, content) = self.files.iter().find(|(known, _)| *known == name)?;
        let content_type = match name.rsplit_once('.')?.1 {
            "js" => "text/javascript; charset=utf-8",
            "css" => "text/css; charset=utf-8",
            "svg" => "image/svg+xml",
            _ => return None,
        };
        // A different hash comes from a page that a node with another version rendered.
        let cache_control = if hash == self.hash {
            "public, max-age=31536000, immutable"
        } else {
            "no-store"
        };
        Some(Asset {
            content_type,
            cache_control,
            content,
        })
    }
}
