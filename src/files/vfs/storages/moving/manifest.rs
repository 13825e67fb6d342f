//! What a move has copied into one folder, and which versions the originals had.
//!
//! A manifest is the file `/.argosy-moved/REVISION/HASH` at the new location: [`MAGIC`], and then the entries. Each has its
//! type, the length of its name (one byte each), the name, and six big-endian numbers of 64 bits.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use argosy_model::catalog::Storage;
use argosy_model::catalog::tables::storage_moves::MovedFiles;
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_storage::names::{ContentName, MOVED_FOLDER};
use argosy_util::crypto::sha256;
use argosy_util::error::Explain;
use bytes::{Buf, BufMut, Bytes};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::files::Files;
use crate::{Attributes, FileType, VfsError};

const MAGIC: &[u8] = b"argosy-moved-1\n";
/// The stored types, by their numbers.
const TYPES: [FileType; 3] = [FileType::File, FileType::Folder, FileType::Link];
/// The part of a version tag that a file on a file system keeps until it is replaced.
const IDENTITY_BITS: u64 = u64::MAX << 32;
/// Number of entries that a node keeps in memory, at about 200 bytes each.
const MAX_CACHED_ENTRIES: usize = 250_000;

/// An entry of a folder at both locations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Copied {
    pub file_type: FileType,
    /// For a folder, its mode.
    size: u64,
    original_tag: u64,
    original_modified: UnixMillis,
    original_changed: UnixMillis,
    copy_tag: u64,
    copy_modified: UnixMillis,
}

impl Copied {
    pub fn new(original: &Attributes, copy: &Attributes) -> Self {
        Self {
            file_type: original.file_type,
            size: match original.file_type {
                FileType::Folder => original.mode.into(),
                _ => original.size,
            },
            original_tag: original.version_tag,
            original_modified: original.modified,
            original_changed: original.changed,
            copy_tag: copy.version_tag,
            copy_modified: copy.modified,
        }
    }

    /// Describes an entry of the target whose original is unknown.
    pub fn unverified(copy: &Attributes) -> Self {
        Self {
            size: u64::MAX,
            ..Self::new(copy, copy)
        }
    }

    /// Returns whether the target has what `original` describes.
    pub fn is_of(&self, original: &Attributes) -> bool {
        let has_version = self.size == original.size
            && self.original_tag == original.version_tag
            && self.original_modified == original.modified
            && self.original_changed == original.changed;
        match original.file_type {
            FileType::Folder => self.file_type == FileType::Folder && self.size == u64::from(original.mode),
            file_type => self.file_type == file_type && has_version,
        }
    }

    /// Returns whether `stored` is the copy, and is unchanged.
    pub fn is_stored_as(&self, stored: &Attributes) -> bool {
        let has_version =
            self.size == stored.size && self.copy_tag == stored.version_tag && self.copy_modified == stored.modified;
        self.file_type == stored.file_type && (has_version || self.file_type == FileType::Folder)
    }
}

/// The entries of one folder.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Manifest(pub BTreeMap<Bytes, Copied>);

impl Manifest {
    /// Returns the folder of the manifests of the move that started at this revision.
    pub fn folder(started: u64) -> Result<VirtualPath, VfsError> {
        let path = VirtualPath::parse(format!("/{MOVED_FOLDER}/{started}").as_bytes());
        path.map_err(|error| VfsError::InvalidName(error.explain()))
    }

    fn path(started: u64, folder: &VirtualPath) -> Result<VirtualPath, VfsError> {
        let name = hex::encode(sha256(folder.as_bytes()));
        let path = Self::folder(started)?.join(name.as_bytes());
        path.map_err(|error| VfsError::InvalidName(error.explain()))
    }

    /// Reads the manifest of `folder`. It is empty if there is none.
    pub async fn load(files: &Files, started: u64, folder: &VirtualPath) -> Result<Self, VfsError> {
        let content = match files.read(&Self::path(started, folder)?).await {
            Err(VfsError::NotFound) => return Ok(Self::default()),
            content => content?,
        };

        // Its files then look changed, which is the safe side.
        Ok(Self::decode(content).unwrap_or_else(|| {
            tracing::warn!(%folder, "the manifest of a moved folder is damaged");
            Self::default()
        }))
    }

    /// Durably writes the manifest of `folder`.
    pub async fn save(&self, files: &Files, started: u64, folder: &VirtualPath) -> Result<(), VfsError> {
        files.write(&Self::path(started, folder)?, self.encode()).await
    }

    /// Returns the latest stored modification time of a file.
    pub fn copied_until(&self) -> Option<UnixMillis> {
        let files = self.0.values().filter(|copied| copied.file_type == FileType::File);
        files.map(|copied| copied.copy_modified).max()
    }

    fn encode(&self) -> Bytes {
        let mut output = MAGIC.to_vec();
        for (name, copied) in &self.0 {
            let number = TYPES.iter().position(|it| *it == copied.file_type);
            let Some((number, length)) = number.zip(u8::try_from(name.len()).ok()) else {
                continue;
            };

            output.put_u8(number as u8);
            output.put_u8(length);
            output.put_slice(name);
            output.put_u64(copied.size);
            output.put_u64(copied.original_tag);
            output.put_i64(copied.original_modified.0);
            output.put_i64(copied.original_changed.0);
            output.put_u64(copied.copy_tag);
            output.put_i64(copied.copy_modified.0);
        }
        output.into()
    }

    fn decode(mut input: Bytes) -> Option<Self> {
        if !input.starts_with(MAGIC) {
            return None;
        }
        input.advance(MAGIC.len());

        let mut entries = Vec::new();
        while input.has_remaining() {
            let file_type = *TYPES.get(usize::from(input.try_get_u8().ok()?))?;
            let length = usize::from(input.try_get_u8().ok()?);
            let name = (length <= input.len()).then(|| input.split_to(length))?;
            let copied = Copied {
                file_type,
                size: input.try_get_u64().ok()?,
                original_tag: input.try_get_u64().ok()?,
                original_modified: UnixMillis(input.try_get_i64().ok()?),
                original_changed: UnixMillis(input.try_get_i64().ok()?),
                copy_tag: input.try_get_u64().ok()?,
                copy_modified: UnixMillis(input.try_get_i64().ok()?),
            };
            entries.push((name, copied));
        }
        Some(Self(BTreeMap::from_iter(entries)))
    }
}

/// The originals of the files in one folder of a moved storage.
pub(super) struct Originals {
    by_name: BTreeMap<Bytes, Copied>,
    /// Empty unless files keep their identity when they are renamed.
    by_identity: HashMap<u64, Copied>,
}

impl Originals {
    fn new(Manifest(mut by_name): Manifest, storage: &Storage) -> Self {
        // Content under its ID is about to be renamed, and its record takes the version of the copy.
        by_name.retain(|name, copied| copied.file_type == FileType::File && ContentName::parse(name).is_none());

        let mut by_identity = HashMap::new();
        if storage.capabilities().file_ids {
            by_identity.extend(by_name.values().map(|it| (it.copy_tag & IDENTITY_BITS, *it)));
        }
        Self { by_name, by_identity }
    }

    /// Returns whether the file `name` can be a copy.
    pub fn may_have(&self, name: &[u8]) -> bool {
        !self.by_identity.is_empty() || self.by_name.contains_key(name)
    }

    /// Returns the attributes that the entry `name` would have without the move.
    pub fn apply(&self, name: &[u8], stored: Attributes) -> Attributes {
        if let Some(copied) = self.by_name.get(name).filter(|it| it.is_stored_as(&stored)) {
            return Attributes {
                version_tag: copied.original_tag,
                modified: copied.original_modified,
                changed: copied.original_changed,
                ..stored
            };
        }

        // It has been renamed, or been given another mode.
        match self.by_identity.get(&(stored.version_tag & IDENTITY_BITS)) {
            Some(copied) if copied.size == stored.size && copied.copy_modified == stored.modified => Attributes {
                version_tag: copied.original_tag & IDENTITY_BITS | stored.version_tag & !IDENTITY_BITS,
                modified: copied.original_modified,
                ..stored
            },
            _ => stored,
        }
    }
}

/// The manifests that a node has read. They never change after the switch.
#[derive(Default)]
pub(crate) struct Manifests(Mutex<Cache>);

#[derive(Default)]
struct Cache {
    /// By the revision at which their move started, and by their folder.
    folders: HashMap<(u64, VirtualPath), Arc<OnceCell<Arc<Originals>>>>,
    entries: usize,
}

impl Manifests {
    /// Returns the originals of the files in `folder`.
    pub(super) async fn originals(
        &self,
        files: &Files,
        moved: &MovedFiles,
        folder: &VirtualPath,
    ) -> Result<Arc<Originals>, VfsError> {
        let key = (moved.started, folder.clone());
        let cell = self.0.lock().folders.entry(key.clone()).or_default().clone();

        let load = || async {
            let manifest = Manifest::load(files, moved.started, folder).await?;

            let mut cache = self.0.lock();
            if cache.entries > MAX_CACHED_ENTRIES {
                *cache = Cache::default();
                cache.folders.insert(key, cell.clone());
            }
            cache.entries += manifest.0.len() + 1;
            drop(cache);

            Ok(Arc::new(Originals::new(manifest, &files.storage.spec)))
        };
        cell.get_or_try_init(load).await.cloned()
    }
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::{S3Storage, StorageBackend};

    use super::*;

    fn file(size: u64, version_tag: u64, modified: i64, changed: i64) -> Attributes {
        Attributes {
            version_tag,
            accessed: UnixMillis(0),
            changed: UnixMillis(changed),
            ..Attributes::file(size, UnixMillis(modified))
        }
    }

    fn manifest() -> Manifest {
        let copied = Copied::new(&file(5, 0x1_0000_0001, 10, 20), &file(5, 0x2_0000_0002, 90, 90));
        let folder = Attributes::folder(UnixMillis(1));
        Manifest(BTreeMap::from([
            (Bytes::from("a"), copied),
            (Bytes::from(vec![0xff; 255]), Copied::new(&folder, &folder)),
        ]))
    }

    #[test]
    fn format_is_fixed_and_no_part_of_it_is_misread() {
        let encoded = manifest().encode();
        let numbers = [5_u64, 0x1_0000_0001, 10, 20, 0x2_0000_0002, 90].map(u64::to_be_bytes);
        assert!(encoded.starts_with(&[b"argosy-moved-1\n\0\x01a", numbers.as_flattened()].concat()));
        assert_eq!(Manifest::decode(encoded.clone()), Some(manifest()));

        for length in 0..encoded.len() {
            let entries = Manifest::decode(encoded.slice(..length)).unwrap_or_default().0;
            assert!(entries.iter().all(|(name, copied)| manifest().0[name] == *copied));
        }
    }

    #[test]
    fn only_the_change_by_the_move_is_hidden() {
        let folder = Storage::in_folder("/srv");
        let bucket = Storage {
            backend: StorageBackend::S3(S3Storage::default()),
            ..Storage::default()
        };
        let copy = file(5, 0x2_0000_0002, 90, 90);
        let original = file(5, 0x1_0000_0001, 10, 20);
        let renamed = file(5, 0x2_0000_0003, 90, 200);
        let sent_again = file(5, 0x2_0000_0002, 200, 200);
        let grown = file(6, 0x2_0000_0003, 90, 200);

        for (case, storage, name, stored, expected) in [
            ("file", &folder, "a", &copy, &original),
            ("object", &bucket, "a", &copy, &original),
            ("renamed", &folder, "b", &renamed, &file(5, 0x1_0000_0003, 10, 200)),
            ("same content under another name", &bucket, "b", &copy, &copy),
            ("same content sent again", &bucket, "a", &sent_again, &sent_again),
            ("inode used again", &folder, "a", &sent_again, &sent_again),
            ("grown", &folder, "a", &grown, &grown),
        ] {
            let seen = Originals::new(manifest(), storage).apply(name.as_bytes(), stored.clone());
            assert_eq!(seen, *expected, "{case}");
        }
    }
}
