//! A summary of a folder's listing, by which a caller can tell that the folder is unchanged.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use crate::{Attributes, FileType};

/// The names in a folder and the versions of its files, in any order. It is valid only within one process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FolderDigest {
    exists: bool,
    entries: usize,
    sum: u64,
}

impl FolderDigest {
    /// Maximum number of entries of a folder whose digest can be compared.
    pub const MAX_ENTRIES: usize = 1_000;
    /// The digest of a folder that does not exist.
    pub const MISSING: Self = Self {
        exists: false,
        entries: 0,
        sum: 0,
    };
    /// The digest of a folder without entries.
    pub const EMPTY: Self = Self {
        exists: true,
        ..Self::MISSING
    };

    /// Adds an entry. Its size is left out, because encryption changes that.
    pub fn add(&mut self, name: &[u8], attributes: &Attributes) {
        let is_file = attributes.file_type != FileType::Folder;
        let version = is_file.then_some((attributes.changed.0, attributes.version_tag));
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one((name, version));

        self.exists = true;
        self.entries += 1;
        self.sum = self.sum.wrapping_add(hash);
    }

    /// Returns the number of entries.
    pub fn entries(self) -> usize {
        self.entries
    }
}
