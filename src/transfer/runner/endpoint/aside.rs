//! The names of source files that a transfer has set aside: `.argosy-aside-ID-NAME`.
//!
//! The ID ends in a signature, so a client cannot have a file deleted, or put back under a name that it may not use.

use argosy_delivery::Fault;
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_vfs::ASIDE_PREFIX;
use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;

use super::{EndpointContext, ID_DIGITS};

/// Replaces [`ASIDE_PREFIX`] on a server that refuses names with a leading dot.
pub(super) const VISIBLE_ASIDE_PREFIX: &str = "argosy-aside-";
/// Number of hexadecimal digits at the end of an ID that authenticate the name.
const SIGNATURE_DIGITS: usize = 12;

fn aside_prefix(name: &[u8]) -> Option<&'static str> {
    if name.starts_with(ASIDE_PREFIX.as_bytes()) {
        return Some(ASIDE_PREFIX);
    }
    // This prefix is not reserved, so without an ID it starts an ordinary name.
    let id = name.strip_prefix(VISIBLE_ASIDE_PREFIX.as_bytes())?.get(..ID_DIGITS)?;
    id.iter().all(u8::is_ascii_hexdigit).then_some(VISIBLE_ASIDE_PREFIX)
}

/// Returns whether `name` starts like that of a file that a transfer has set aside.
pub(crate) fn is_aside(name: &[u8]) -> bool {
    aside_prefix(name).is_some()
}

/// Returns whether `name` has the form of that of a [`WatchedFile`].
pub(crate) fn is_watched(name: &[u8]) -> bool {
    AsideName::parse(name).is_some_and(|name| name.start.contains('.'))
}

struct AsideName<'a> {
    prefix: &'static str,
    /// The ID without its signature. That of a [`WatchedFile`] continues with `.SIZE.UNTIL.`.
    start: &'a str,
    signature: &'a str,
    original: &'a [u8],
}

impl<'a> AsideName<'a> {
    fn parse(name: &'a [u8]) -> Option<Self> {
        let prefix = aside_prefix(name)?;
        let mut parts = name[prefix.len()..].splitn(2, |byte| *byte == b'-');

        let id = str::from_utf8(parts.next()?).ok()?;
        let (start, signature) = id.split_at_checked(id.len().checked_sub(SIGNATURE_DIGITS)?)?;
        Some(Self {
            prefix,
            start,
            signature,
            original: parts.next()?,
        })
    }
}

/// A source that a transfer is done with, and deletes later, because its program may only have stalled.
#[derive(Debug, Clone)]
pub struct WatchedFile {
    /// Where it is.
    pub path: VirtualPath,
    /// Where it was.
    pub original: VirtualPath,
    /// The number of bytes that the transfer has taken.
    pub size: u64,
    /// When it is deleted, unless it has grown.
    pub until: UnixMillis,
}

impl EndpointContext {
    fn sign_aside(&self, start: &str, path: &VirtualPath) -> Option<String> {
        let message = [start.as_bytes(), path.as_bytes()].concat();
        let signature = hex::encode(hmac::sign(self.aside_key.get()?, &message));
        Some(signature[..SIGNATURE_DIGITS].to_owned())
    }

    /// Returns the parts of the name of `path` and the original path, if this transfer has set the file aside.
    fn verify_aside<'a>(&self, path: &'a VirtualPath) -> Option<(AsideName<'a>, VirtualPath)> {
        let name = AsideName::parse(path.file_name()?).filter(|name| name.start.starts_with(&self.tag))?;
        let original = path.parent()?.join(name.original).ok()?;

        let signature = self.sign_aside(name.start, &original)?;
        verify_slices_are_equal(signature.as_bytes(), name.signature.as_bytes()).ok()?;
        Some((name, original))
    }

    /// Returns a new ID under which `path` can be set aside, or `None` before the transfer has its secret.
    pub(super) fn new_aside_id(&self, path: &VirtualPath) -> Result<Option<String>, Fault> {
        let id = self.new_id()?;
        let start = [&self.tag, &id[id.len() - (ID_DIGITS - SIGNATURE_DIGITS)..]].concat();
        Ok(self.sign_aside(&start, path).map(|signature| start + &signature))
    }

    /// Returns the original path of a file whose removal this transfer has begun at `path`, and its ID with the prefix.
    pub fn parse_aside(&self, path: &VirtualPath) -> Option<(VirtualPath, String)> {
        let (name, original) = self.verify_aside(path).filter(|(name, _)| !name.start.contains('.'))?;
        Some((original, [name.prefix, name.start, name.signature].concat()))
    }

    /// Plans to watch the file of `size` bytes that is set aside at `path`. Returns `None` if its name gets too long.
    pub(super) fn plan_watch(&self, path: &VirtualPath, size: u64, until: UnixMillis) -> Option<WatchedFile> {
        let (name, original) = self.verify_aside(path)?;
        let start = format!("{}.{size}.{}.", name.start, until.0);

        let id = format!("{}{start}{}-", name.prefix, self.sign_aside(&start, &original)?);
        let path = path.parent()?.join(&[id.as_bytes(), name.original].concat()).ok()?;
        Some(WatchedFile {
            path,
            original,
            size,
            until,
        })
    }

    /// Returns the file at `path`, if this transfer watches it.
    pub fn parse_watched(&self, path: &VirtualPath) -> Option<WatchedFile> {
        let (name, original) = self.verify_aside(path)?;
        let mut numbers = name.start.split('.').skip(1);

        Some(WatchedFile {
            path: path.clone(),
            original,
            size: numbers.next()?.parse().ok()?,
            until: UnixMillis(numbers.next()?.parse().ok()?),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    #[test]
    fn name_is_recognized_only_as_it_was_signed() {
        let run = EndpointContext::new("t", 1, PathBuf::new(), PathBuf::new());
        run.set_secret(b"secret");
        let path = |text: &str| VirtualPath::parse(text.as_bytes()).unwrap();

        for name in ["a", "a-1.2.3.-b.csv", "-", "é"] {
            let original = path(&format!("/in/{name}"));
            let id = run.new_aside_id(&original).unwrap().unwrap();
            let aside = path(&format!("/in/{ASIDE_PREFIX}{id}-{name}"));
            assert_eq!(run.parse_aside(&aside).unwrap().0, original);
            assert!(run.parse_watched(&aside).is_none() && !is_watched(aside.file_name().unwrap()));

            let planned = run.plan_watch(&aside, 17, UnixMillis(99)).unwrap().path;
            let watched = run.parse_watched(&planned).unwrap();
            assert_eq!((watched.original, watched.size, watched.until.0), (original, 17, 99));
            assert!(run.parse_aside(&planned).is_none() && is_watched(planned.file_name().unwrap()));

            let forged = planned.to_string().replace(".17.99.", ".17.1.");
            assert!(run.parse_watched(&path(&forged)).is_none());
        }
    }
}
