//! Static assets of the web pages: scripts, styles and icons. Their URLs contain a content hash, so browsers can cache
//! them indefinitely.

use std::sync::LazyLock;

use argosy_util::http::Assets;
use http::{StatusCode, header};

use super::html::CONTENT_SECURITY_POLICY;
use crate::response::{self, Response};

const PREFIX: &str = "/assets/";

/// Name and content of each asset.
const FILES: &[(&str, &str)] = &[
    ("app.js", include_str!("app.js")),
    ("attachments.js", include_str!("attachments.js")),
    ("checkpoints.js", include_str!("checkpoints.js")),
    ("dialogs.js", include_str!("dialogs.js")),
    ("files.js", include_str!("files.js")),
    ("menu.js", include_str!("menu.js")),
    ("missing.js", include_str!("missing.js")),
    ("preview.js", include_str!("preview.js")),
    ("queue.js", include_str!("queue.js")),
    ("rows.js", include_str!("rows.js")),
    ("server.js", include_str!("server.js")),
    ("shares.js", include_str!("shares.js")),
    ("unfinished.js", include_str!("unfinished.js")),
    ("uploads.js", include_str!("uploads.js")),
    ("style.css", include_str!("style.css")),
    ("icon.svg", include_str!("icon.svg")),
    ("folder.svg", include_str!("folder.svg")),
    ("file.svg", include_str!("file.svg")),
    ("archive.svg", include_str!("archive.svg")),
    ("code.svg", include_str!("code.svg")),
    ("image.svg", include_str!("image.svg")),
    ("locked.svg", include_str!("locked.svg")),
    ("media.svg", include_str!("media.svg")),
    ("table.svg", include_str!("table.svg")),
    ("text.svg", include_str!("text.svg")),
    ("link.svg", include_str!("link.svg")),
];

static ASSETS: LazyLock<Assets> = LazyLock::new(|| Assets::new(FILES));

/// Returns the URL path of the asset `name`.
pub fn href(name: &str) -> String {
    format!("{PREFIX}{}/{name}", ASSETS.hash())
}

/// Serves the asset at `path`. Returns `None` if the path is not of the form `/assets/HASH/NAME`.
pub fn serve(path: &str) -> Option<Response> {
    let (hash, name) = path.strip_prefix(PREFIX)?.split_once('/')?;
    let Some(asset) = ASSETS.get(hash, name) else {
        let detail = "no such asset";
        return Some(response::problem(StatusCode::NOT_FOUND, "not-found", detail));
    };
    let mut response = response::with_body(StatusCode::OK, response::full_body(asset.content));
    response::set_header(&mut response, header::CONTENT_TYPE, asset.content_type);
    response::set_header(&mut response, header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY);
    response::set_header(&mut response, header::CACHE_CONTROL, asset.cache_control);
    Some(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assets_total_less_than_200_kib() {
        let bytes: usize = FILES.iter().map(|(_, content)| content.len()).sum();
        assert!(bytes < 200 * 1024, "{bytes} bytes");
    }

    #[test]
    fn caches_only_urls_with_current_hash() {
        for (path, status, cache_control) in [
            (href("app.js"), 200, Some("public, max-age=31536000, immutable")),
            ("/assets/0000/app.js".to_owned(), 200, Some("no-store")),
            (href("other.js"), 404, Some("no-store")),
        ] {
            let response = super::serve(&path).unwrap();
            let actual = response
                .headers()
                .get("cache-control")
                .map(|value| value.to_str().unwrap());
            assert_eq!((response.status().as_u16(), actual), (status, cache_control), "{path}");
        }
        assert!(super::serve("/files/").is_none());
    }
}
