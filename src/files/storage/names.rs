//! Names and relative paths on a storage.

use argosy_model::catalog::ObjectId;
use argosy_model::catalog::archive::ARCHIVE_FOLDER;
use argosy_model::catalog::tables::removals::REMOVED_FOLDER;
use argosy_model::path::fold_case;
use argosy_util::crypto::random;

use crate::StorageError;

/// The folder at the storage root that holds uploads until they are published. Clients cannot list or access it,
/// because a path component with this name is rejected everywhere.
pub const STAGING_FOLDER: &[u8] = b".argosy-staging";

/// The folder at the storage root in which transfers keep the only copies of files. Clients cannot list or access it.
pub const UNDELIVERED_FOLDER: &str = ".argosy-undelivered";

/// The folder at the root of an encrypted storage that has an empty file, a *key marker*, with the name of each of its
/// keys. Clients cannot list or access it. It is outside the staging folder, whose objects may expire.
pub const KEYS_FOLDER: &str = ".argosy-keys";

/// The folder at the storage root in which a move notes the versions that its copies had at the old location.
pub const MOVED_FOLDER: &str = ".argosy-moved";

/// The empty file that marks a node's data directory. No storage opens a folder that has it.
pub const DATA_DIR_MARKER: &str = ".argosy-node";

/// Returns whether a component names the marker of a data directory.
pub fn is_data_dir_marker(component: &[u8]) -> bool {
    is_same_name(component, DATA_DIR_MARKER.as_bytes())
}

/// Returns whether a component names the staging folder.
pub fn is_staging(component: &[u8]) -> bool {
    is_same_name(component, STAGING_FOLDER)
}

/// Returns whether `name` is one that an NFS client gives to a deleted file until it is closed.
pub fn is_nfs_deleted(name: &[u8]) -> bool {
    name.strip_prefix(b".nfs")
        .is_some_and(|id| id.len() == 24 && id.iter().all(u8::is_ascii_hexdigit))
}

/// Returns whether a component names something that clients must not reach.
pub fn is_reserved(component: &[u8]) -> bool {
    is_staging(component)
        || is_nfs_deleted(component)
        || is_data_dir_marker(component)
        || is_same_name(component, UNDELIVERED_FOLDER.as_bytes())
        || is_same_name(component, ARCHIVE_FOLDER.as_bytes())
        || is_same_name(component, REMOVED_FOLDER.as_bytes())
        || is_same_name(component, KEYS_FOLDER.as_bytes())
        || is_same_name(component, MOVED_FOLDER.as_bytes())
        || component.starts_with(b".") && ContentName::parse(&fold_case(component)).is_some()
}

/// The name of content that is stored under its ID: `.argosy-file-ID.SENDER.NAME`.
///
/// It says whose file it is and what it was called, so that the file outlasts its record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ContentName<'a> {
    /// 20 hexadecimal digits.
    pub id: &'a str,
    /// The account that has uploaded it.
    pub sender: ObjectId,
    /// The name under which it was uploaded.
    pub name: &'a [u8],
}

impl<'a> ContentName<'a> {
    const PREFIX: &'static str = ".argosy-file-";
    const ID_DIGITS: usize = 20;

    /// Returns `None` for any other name.
    pub fn parse(component: &'a [u8]) -> Option<Self> {
        let rest = component.strip_prefix(Self::PREFIX.as_bytes())?;
        let mut parts = rest.splitn(3, |byte| *byte == b'.');

        let id = str::from_utf8(parts.next()?).ok()?;
        let sender = ObjectId::parse(str::from_utf8(parts.next()?).ok()?)?;
        let name = parts.next()?;

        let is_id = id.len() == Self::ID_DIGITS && id.bytes().all(|digit| digit.is_ascii_hexdigit());
        is_id.then_some(Self { id, sender, name })
    }

    /// Returns the path component, which is too long for a path if the name has more than about 200 bytes.
    pub fn to_bytes(self) -> Vec<u8> {
        let start = format!("{}{}.{}.", Self::PREFIX, self.id, self.sender);
        [start.as_bytes(), self.name].concat()
    }
}

/// Compares like file systems that ignore case and trailing dots and spaces.
fn is_same_name(component: &[u8], reserved: &[u8]) -> bool {
    let end = component.iter().rposition(|byte| !matches!(byte, b'.' | b' '));
    let name = &component[..end.map_or(0, |end| end + 1)];
    // No other character folds to `-`, so most names can skip the expensive fold.
    name.eq_ignore_ascii_case(reserved) || !name.is_ascii() && name.contains(&b'-') && fold_case(name) == reserved
}

/// Splits a relative path into its folder and its last component.
pub fn split(rel: &[u8]) -> (&[u8], &[u8]) {
    match rel.iter().rposition(|byte| *byte == b'/') {
        Some(index) => (&rel[..index], &rel[index + 1..]),
        None => (b"", rel),
    }
}

/// Joins two relative paths, either of which may be empty.
pub fn join(folder: &[u8], below: &[u8]) -> Vec<u8> {
    let mut joined = Vec::with_capacity(folder.len() + 1 + below.len());
    joined.extend_from_slice(folder);
    if !folder.is_empty() && !below.is_empty() {
        joined.push(b'/');
    }
    joined.extend_from_slice(below);
    joined
}

/// Returns 32 random bits for a name that must be unique.
pub fn random_bits() -> Result<u32, StorageError> {
    let bytes =
        random::<4>().map_err(|_| StorageError::Io("failed to generate a random name for the upload".into()))?;
    Ok(u32::from_ne_bytes(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_name_keeps_the_sender_and_the_name() {
        for name in ["a", "orders.2027.csv", ".hidden", "é"] {
            let content = ContentName {
                id: "0123456789abcdef0123",
                sender: ObjectId::parse("12-00000000000000ff").unwrap(),
                name: name.as_bytes(),
            };
            let component = content.to_bytes();
            assert!(is_reserved(&component) && is_reserved(&component.to_ascii_uppercase()));
            assert_eq!(ContentName::parse(&component), Some(content));
        }

        assert!(!is_reserved(b".argosy-file-list.txt"));
    }
}
