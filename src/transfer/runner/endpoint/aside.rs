//! The names of source files that a transfer has set aside: `.argosy-aside-ID-NAME`.
//!
//! The ID ends in a signature, so a client cannot have a file deleted, or put back under a name that it may not use.

use argosy_delivery::Fault;
use argosy_model::clock::UnixMillis;
use argosy_model::path::{MAX_COMPONENT_BYTES, VirtualPath};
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

/// Returns what `name` says, if it has the form of that of a [`WatchedFile`]. Does not check its signature.
pub(crate) fn watch_of(name: &[u8]) -> Option<Watch> {
    AsideName::parse(name)?.watch()
}

/// Returns the end of `name` that fits into `room` bytes, and starts with a whole character.
fn shortened(name: &[u8], room: usize) -> &[u8] {
    let Some(excess @ 1..) = name.len().checked_sub(room) else {
        return name;
    };
    let is_within_character = |byte: &&u8| **byte & 0xc0 == 0x80;
    &name[excess + name[excess..].iter().take(3).take_while(is_within_character).count()..]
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

    fn watch(&self) -> Option<Watch> {
        let mut numbers = self.start.split('.').skip(1);
        Some(Watch {
            size: numbers.next()?.parse().ok()?,
            until: UnixMillis(numbers.next()?.parse().ok()?),
        })
    }
}

/// What a [`WatchedFile`] is watched for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Watch {
    /// The number of bytes that the transfer has taken.
    pub size: u64,
    /// When the file is deleted, unless it has grown.
    pub until: UnixMillis,
}

/// A source that a transfer is done with, and deletes later, because its program may only have stalled.
#[derive(Debug, Clone)]
pub struct WatchedFile {
    /// Where it is.
    pub path: VirtualPath,
    /// Where it was. A name that leaves no room for the ID has lost its beginning.
    pub original: VirtualPath,
    /// What its name says.
    pub watch: Watch,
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

    fn new_aside_start(&self) -> Result<String, Fault> {
        let id = self.new_id()?;
        Ok([&self.tag, &id[id.len() - (ID_DIGITS - SIGNATURE_DIGITS)..]].concat())
    }

    /// Returns a new ID under which `path` can be set aside, or `None` before the transfer has its secret.
    pub(super) fn new_aside_id(&self, path: &VirtualPath) -> Result<Option<String>, Fault> {
        let start = self.new_aside_start()?;
        Ok(self.sign_aside(&start, path).map(|signature| start + &signature))
    }

    /// Returns the original path of a file whose removal this transfer has begun at `path`, and its ID with the prefix.
    pub fn parse_aside(&self, path: &VirtualPath) -> Option<(VirtualPath, String)> {
        let (name, original) = self.verify_aside(path).filter(|(name, _)| !name.start.contains('.'))?;
        Some((original, [name.prefix, name.start, name.signature].concat()))
    }

    /// Plans to watch the source `path`, which is set aside under the ID `aside` if it has one.
    pub(super) fn plan_watch(&self, path: &VirtualPath, aside: Option<&str>, watch: Watch) -> Option<WatchedFile> {
        let prefix = aside.and_then(|id| aside_prefix(id.as_bytes())).unwrap_or(ASIDE_PREFIX);
        let start = format!("{}.{}.{}.", self.new_aside_start().ok()?, watch.size, watch.until.0);

        let room = MAX_COMPONENT_BYTES - prefix.len() - start.len() - SIGNATURE_DIGITS - "-".len();
        let name = shortened(path.file_name()?, room);
        let folder = path.parent()?;
        let original = folder.join(name).ok()?;

        let id = format!("{prefix}{start}{}-", self.sign_aside(&start, &original)?);
        let path = folder.join(&[id.as_bytes(), name].concat()).ok()?;
        Some(WatchedFile { path, original, watch })
    }

    /// Returns the file at `path`, if this transfer watches it.
    pub fn parse_watched(&self, path: &VirtualPath) -> Option<WatchedFile> {
        let (name, original) = self.verify_aside(path)?;
        Some(WatchedFile {
            path: path.clone(),
            original,
            watch: name.watch()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    const WATCH: Watch = Watch {
        size: 17,
        until: UnixMillis(99),
    };

    fn context() -> EndpointContext {
        let run = EndpointContext::new("t", 1, PathBuf::new(), PathBuf::new());
        run.set_secret(b"secret");
        run
    }

    fn path(text: &str) -> VirtualPath {
        VirtualPath::parse(text.as_bytes()).unwrap()
    }

    #[test]
    fn name_of_any_length_can_be_watched_and_keeps_its_end() {
        let run = context();
        for start in ["a".repeat(251), "é".repeat(125), "€".repeat(83), "😀".repeat(62)] {
            let name = format!("{start}.csv");
            let planned = run.plan_watch(&path(&format!("/in/{name}")), None, WATCH).unwrap();

            let original = run.parse_watched(&planned.path).unwrap().original;
            let end = str::from_utf8(original.file_name().unwrap()).unwrap();
            assert!(name.ends_with(end) && end.len() > 170, "{end}");
        }
    }

    #[test]
    fn name_is_recognized_only_as_it_was_signed() {
        let run = context();
        for name in ["a", "a-1.2.3.-b.csv", "-", "é"] {
            let original = path(&format!("/in/{name}"));
            let id = run.new_aside_id(&original).unwrap().unwrap();
            let aside = path(&format!("/in/{ASIDE_PREFIX}{id}-{name}"));
            assert_eq!(run.parse_aside(&aside).unwrap().0, original);
            assert!(run.parse_watched(&aside).is_none() && watch_of(aside.file_name().unwrap()).is_none());

            let planned = run.plan_watch(&original, None, WATCH).unwrap().path;
            let watched = run.parse_watched(&planned).unwrap();
            assert_eq!((watched.original, watched.watch), (original, WATCH));
            assert!(run.parse_aside(&planned).is_none());
            assert_eq!(watch_of(planned.file_name().unwrap()), Some(WATCH));

            let forged = planned.to_string().replace(".17.99.", ".17.1.");
            assert!(run.parse_watched(&path(&forged)).is_none());
        }
    }
}
