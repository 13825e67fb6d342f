//! Conversion between paths and URLs.

use argosy_model::path::windows;
use argosy_util::percent;
use reqwest::Url;

use crate::client::RemoteError;

/// Returns whether `url` is an HTTP or HTTPS URL without a login.
pub(super) fn is_http(url: &Url) -> bool {
    matches!(url.scheme(), "http" | "https") && url.username().is_empty() && url.password().is_none()
}

/// Returns the URL of `path` below `base`. That of a folder ends with `/`, as does that of `base` itself.
pub(super) fn url_of(base: &Url, path: &[u8], is_folder: bool) -> Result<Url, RemoteError> {
    let mut encoded = base.path().trim_end_matches('/').to_owned();
    let base_length = encoded.len();
    for name in split(path) {
        if is_traversal(name) {
            return Err(RemoteError::InvalidName("a path must not contain `..`".into()));
        }
        encoded.push('/');
        encoded += &percent::encode_bytes(name);
    }
    if is_folder || encoded.len() == base_length {
        encoded.push('/');
    }
    let mut url = base.clone();
    url.set_path(&encoded);
    Ok(url)
}

/// Returns the decoded names that lead from `folder` to `href`, or `None` if it is elsewhere or a name is invalid.
///
/// [`Url::join`] is not used, because it would cut a name at a `#` or `?` that the server has failed to encode.
pub(super) fn names_below(folder: &Url, href: &str) -> Option<Vec<Vec<u8>>> {
    let path = match href.split_once("://") {
        // A reverse proxy often changes the scheme and the port.
        Some((scheme, rest)) if !scheme.contains('/') => {
            let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            let server = Url::parse(&format!("{scheme}://{authority}")).ok()?;
            (server.host() == folder.host()).then(|| format!("/{path}"))?
        }
        _ => href.to_owned(),
    };
    let mut names = split(path.as_bytes()).map(|name| percent::decode(name).into_owned());
    if path.starts_with('/') {
        for expected in split(folder.path().as_bytes()).map(percent::decode) {
            // A server that ignores case answers with the stored spelling.
            names.next().filter(|name| name.eq_ignore_ascii_case(&expected))?;
        }
    }
    let is_valid = |name: &[u8]| name != b"." && !is_traversal(name) && !name.contains(&b'/') && !name.contains(&0);
    names.map(|name| is_valid(&name).then_some(name)).collect()
}

fn split(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    path.split(|byte| *byte == b'/')
        .filter(|name| !matches!(*name, b"" | b"."))
}

/// Servers on Windows treat a backslash as a separator. Servlet containers ignore what follows a `;`, which a reverse
/// proxy may have decoded.
fn is_traversal(name: &[u8]) -> bool {
    windows::components(name).any(|part| part == b".." || part.starts_with(b"..;"))
}
