//! Scripts, styles and images. Their URLs contain a content hash, so browsers can cache them indefinitely.

use std::sync::LazyLock;

use argosy_util::http::Assets;
use axum::response::IntoResponse;
use http::header;

use crate::error::{Error, Result};

/// The start of the path of every asset.
pub const PREFIX: &str = "/console/assets/";

/// Name and content of each asset.
const FILES: &[(&str, &str)] = &[
    ("requests.js", include_str!("requests.js")),
    ("console.js", include_str!("console.js")),
    ("drop_zone.js", include_str!("drop_zone.js")),
    ("key_files.js", include_str!("key_files.js")),
    ("forms.js", include_str!("forms.js")),
    ("activity.js", include_str!("activity.js")),
    ("upload.js", include_str!("upload.js")),
    ("console.css", include_str!("console.css")),
    ("icon.svg", include_str!("icon.svg")),
];

static ASSETS: LazyLock<Assets> = LazyLock::new(|| Assets::new(FILES));

/// Returns the URL of the asset `name`.
pub fn href(name: &str) -> String {
    format!("{PREFIX}{}/{name}", ASSETS.hash())
}

/// Serves the asset whose path after [`PREFIX`] is `HASH/NAME`.
pub fn serve(path: &str) -> Result {
    let (hash, name) = path.split_once('/').ok_or_else(Error::not_found)?;
    let asset = ASSETS.get(hash, name).ok_or_else(Error::not_found)?;
    let headers = [
        (header::CONTENT_TYPE, asset.content_type),
        (header::CACHE_CONTROL, asset.cache_control),
    ];
    Ok((headers, asset.content).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assets_total_less_than_200_kib() {
        let bytes: usize = FILES.iter().map(|(_, content)| content.len()).sum();
        assert!(bytes < 200 * 1024, "{bytes} bytes");
    }
}
