//! Types used by the conformance table: steps, their expected outcomes, and folder contents.
//!
//! The rows are in `table`, and `drivers` executes the steps.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use crate::support::account::random_bytes;

/// A path relative to the row's folder, or to the account's root if it starts with a slash. `{}` is replaced with the
/// name of the row's folder.
pub type RowPath = &'static [u8];

/// The contents of a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Content {
    /// Literal bytes.
    Text(&'static [u8]),
    /// A range of a pseudo-random byte stream: seed, start offset and end offset.
    Random(u64, usize, usize),
}

impl std::fmt::Debug for Content {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Text(text) => write!(f, "\"{}\"", text.escape_ascii()),
            Self::Random(seed, from, to) => write!(f, "random bytes {from}..{to} of seed {seed}"),
        }
    }
}

impl Content {
    /// Returns the contents.
    pub fn bytes(self) -> Vec<u8> {
        match self {
            Self::Text(text) => text.to_vec(),
            Self::Random(seed, from, to) => random_bytes(seed, to).split_off(from),
        }
    }

    /// Returns the length in bytes.
    pub fn len(self) -> u64 {
        match self {
            Self::Text(text) => text.len() as u64,
            Self::Random(_, from, to) => (to - from) as u64,
        }
    }
}

/// One client operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Uploads a complete file, replacing any existing one.
    Put(RowPath, Content),
    /// Like `Put`, and sets the modification time (seconds since the epoch).
    PutWithMtime(RowPath, Content, i64),
    /// Writes at an offset in an existing file.
    PutAt(RowPath, u64, Content),
    /// Appends to a file.
    Append(RowPath, Content),
    Get(RowPath),
    GetFrom(RowPath, u64),
    /// Renames, replacing an existing target.
    Rename(RowPath, RowPath),
    /// Renames, and fails if the target exists.
    RenameNew(RowPath, RowPath),
    Delete(RowPath),
    CreateFolder(RowPath),
    /// Creates a folder, and fails if the name exists.
    CreateNewFolder(RowPath),
    RemoveFolder(RowPath),
    /// Lists a folder in a machine-readable format.
    List(RowPath),
    /// Lists a folder in `ls -l` format.
    ListLong(RowPath),
    Names(RowPath),
    Stat(RowPath),
    Modified(RowPath),
    SetModified(RowPath, i64),
    Mode(RowPath),
    SetMode(RowPath, u32),
    /// Creates a symbolic link with the given target.
    Link(RowPath, &'static [u8]),
    /// Requests the SHA-256 hash of a file.
    Hash(RowPath),
}

impl Step {
    /// Returns the step's path and, for a rename, the destination.
    pub fn paths(self) -> (RowPath, Option<RowPath>) {
        match self {
            Self::Rename(path, to) | Self::RenameNew(path, to) => (path, Some(to)),
            Self::Put(path, _)
            | Self::PutWithMtime(path, ..)
            | Self::PutAt(path, ..)
            | Self::Append(path, _)
            | Self::Get(path)
            | Self::GetFrom(path, _)
            | Self::Delete(path)
            | Self::CreateFolder(path)
            | Self::CreateNewFolder(path)
            | Self::RemoveFolder(path)
            | Self::List(path)
            | Self::ListLong(path)
            | Self::Names(path)
            | Self::Stat(path)
            | Self::Modified(path)
            | Self::SetModified(path, _)
            | Self::Mode(path)
            | Self::SetMode(path, _)
            | Self::Link(path, _)
            | Self::Hash(path) => (path, None),
        }
    }
}

/// The type of a folder entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryKind {
    File,
    Folder,
    Link,
}

/// The protocol-independent cause of an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    NotFound,
    AlreadyExists,
    Denied,
    IsFolder,
    NotFolder,
    NotEmpty,
    /// The path leads outside the account's folders, or through a link loop.
    OutsideMount,
    InvalidName,
    /// A folder would be moved into itself.
    IntoItself,
    /// The storage cannot do this.
    Unsupported,
}

/// A listing entry: name, type and file size.
pub type Entry = (&'static [u8], EntryKind, u64);

/// The expected outcome of a step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Success,
    Downloaded(Content),
    /// A listing with these entries, in any order.
    Entries(Vec<Entry>),
    /// A listing with these names, in any order.
    NameList(Vec<&'static [u8]>),
    Metadata(EntryKind, u64),
    Mtime(i64),
    ModeBits(u32),
    /// The hash of this content.
    HashOf(Content),
    Rejected(ErrorKind),
}

/// Describes an entry in the row's folder on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntrySpec {
    File(RowPath, Content),
    Folder(RowPath),
    /// A symbolic link. A target that starts with [`OUTSIDE`] points into a folder outside all storages.
    Link(RowPath, &'static [u8]),
}

/// Placeholder for the absolute path of a folder outside all storages, which contains a file named `secret`.
pub const OUTSIDE: &[u8] = b"<outside>";

/// The type and contents of an entry on disk.
#[derive(Debug, PartialEq, Eq)]
pub enum DiskEntry {
    File(Vec<u8>),
    Folder,
    Link(Vec<u8>),
}

impl std::fmt::Display for DiskEntry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::File(bytes) if bytes.len() > 40 => write!(f, "({} bytes)", bytes.len()),
            Self::File(bytes) => write!(f, "({})", bytes.escape_ascii()),
            Self::Folder => f.write_str("(folder)"),
            Self::Link(target) => write!(f, "(link to {})", target.escape_ascii()),
        }
    }
}

impl EntrySpec {
    fn resolve(self, outside: &Path) -> (Vec<u8>, DiskEntry) {
        match self {
            Self::File(path, content) => (path.to_vec(), DiskEntry::File(content.bytes())),
            Self::Folder(path) => (path.to_vec(), DiskEntry::Folder),
            Self::Link(path, target) => {
                let target = match target.strip_prefix(OUTSIDE) {
                    Some(rest) => [outside.as_os_str().as_bytes(), rest].concat(),
                    None => target.to_vec(),
                };
                (path.to_vec(), DiskEntry::Link(target))
            }
        }
    }
}

/// Returns the tree that `specs` describe, keyed by path.
pub fn expected_tree(specs: &[EntrySpec], outside: &Path) -> BTreeMap<Vec<u8>, DiskEntry> {
    specs.iter().map(|spec| spec.resolve(outside)).collect()
}

/// Recreates `folder` with the given entries.
pub fn create_tree(specs: &[EntrySpec], folder: &Path, outside: &Path, codec: &argosy_storage::testing::Codec) {
    let _ = std::fs::remove_dir_all(folder);
    std::fs::create_dir_all(folder).unwrap();
    for (relative, entry) in specs.iter().map(|spec| spec.resolve(outside)) {
        let path = folder.join(OsStr::from_bytes(&relative));
        match entry {
            DiskEntry::File(bytes) => std::fs::write(path, codec.encode(&bytes)).unwrap(),
            DiskEntry::Folder => std::fs::create_dir(path).unwrap(),
            DiskEntry::Link(target) => std::os::unix::fs::symlink(OsStr::from_bytes(&target), path).unwrap(),
        }
    }
}

/// Reads a folder recursively, without following links.
pub fn read_tree(folder: &Path) -> BTreeMap<Vec<u8>, DiskEntry> {
    let mut tree = BTreeMap::new();
    let mut pending = vec![PathBuf::new()];
    while let Some(relative) = pending.pop() {
        for entry in std::fs::read_dir(folder.join(&relative)).unwrap() {
            let entry = entry.unwrap();
            let path = relative.join(entry.file_name());
            let kind = entry.file_type().unwrap();
            let disk_entry = if kind.is_dir() {
                pending.push(path.clone());
                DiskEntry::Folder
            } else if kind.is_symlink() {
                DiskEntry::Link(std::fs::read_link(entry.path()).unwrap().into_os_string().into_vec())
            } else {
                DiskEntry::File(std::fs::read(entry.path()).unwrap())
            };
            tree.insert(path.into_os_string().into_vec(), disk_entry);
        }
    }
    tree
}
