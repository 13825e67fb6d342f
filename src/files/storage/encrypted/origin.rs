//! Gives a file that a migration has rewritten the version and the times that it had before.
//!
//! No storage lets a copy keep them all, so they are in the header. Everything above the layer sees only these: entity
//! tags, share links, tracking, and the records, markers, ages and deadlines of transfers.

use std::collections::HashMap;

use argosy_model::catalog::Storage;
use argosy_model::clock::UnixMillis;
use parking_lot::Mutex;

use super::policy::{Access, StoredPolicy};
use super::{EncryptedBackend, HEADER_BYTES, Header};
use crate::{Attributes, FileType, Precondition, Request, StorageError};

/// Number of files in each of the two generations of [`Origins`]. A full generation takes about 15 MB.
const MAX_CACHED_FILES: usize = 200_000;
/// The part of a version tag that a file on a file system keeps until it is replaced.
const IDENTITY_BITS: u64 = u64::MAX << 32;

/// The version of a file before its first migration, or after its last change since.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Origin {
    pub(super) version_tag: u64,
    pub(super) modified: UnixMillis,
    pub(super) changed: UnixMillis,
    /// A later change time of the stored file is not the migration's, but that of a rename or of new attributes.
    pub(super) published_by: UnixMillis,
}

impl Origin {
    /// Returns `stored` with the version and the times of the origin.
    pub(super) fn attributes(self, stored: Attributes) -> Attributes {
        Attributes {
            version_tag: self.version_tag,
            modified: self.modified,
            changed: self.changed,
            ..stored
        }
    }

    /// Returns the attributes that the file would have without the migration.
    pub(super) fn apply(self, storage: &Storage, stored: Attributes) -> Attributes {
        let is_posix = storage.posix().is_some();
        if is_posix && stored.modified != self.modified {
            stored
        } else if stored.changed <= self.published_by {
            self.attributes(stored)
        } else if is_posix {
            Attributes {
                version_tag: self.version_tag & IDENTITY_BITS | stored.version_tag & !IDENTITY_BITS,
                ..stored
            }
        } else {
            stored
        }
    }
}

/// The version tag and the modification time of a stored file.
type StoredVersion = (u64, UnixMillis);

/// What the headers that a node has read recently say, so that a repeated listing does not read them again.
#[derive(Default)]
pub struct Origins(Mutex<Generations>);

#[derive(Default)]
struct Generations {
    recent: HashMap<StoredVersion, Option<Origin>>,
    older: HashMap<StoredVersion, Option<Origin>>,
}

impl Origins {
    pub(super) fn insert(&self, stored: &Attributes, origin: Option<Origin>) {
        let mut cache = self.0.lock();
        if cache.recent.len() >= MAX_CACHED_FILES {
            cache.older = std::mem::take(&mut cache.recent);
        }
        cache.recent.insert((stored.version_tag, stored.modified), origin);
    }

    /// Returns the attributes that `stored` would have without migrations, if its header has been read recently.
    pub(super) fn apply(&self, storage: &Storage, stored: &Attributes) -> Option<Attributes> {
        let version = (stored.version_tag, stored.modified);
        let cache = self.0.lock();
        let origin = cache.recent.get(&version).or_else(|| cache.older.get(&version))?;
        Some(origin.map_or_else(|| stored.clone(), |origin| origin.apply(storage, stored.clone())))
    }
}

impl EncryptedBackend {
    /// Returns whether a migration may have written the file. No other file has its header read for its version.
    pub(super) fn may_be_rewritten(&self, storage: &Storage, stored: &Attributes) -> bool {
        if storage.is_remote() || stored.file_type != FileType::File {
            return false;
        }
        let view = (self.view)();
        let migrations = &view.operational.migrations;
        let until = migrations
            .get(&self.storage)
            .and_then(|last| last.progress.rewritten_until);
        migrations.running(&self.storage).is_some() || until.is_some_and(|until| stored.modified <= until)
    }

    /// Returns the attributes that the file with this header would have without migrations. The size is not converted.
    pub(super) fn apply_header(&self, storage: &Storage, stored: Attributes, header: &Header) -> Attributes {
        if !self.may_be_rewritten(storage, &stored) {
            return stored;
        }
        self.origins.insert(&stored, header.origin());
        match header.origin() {
            Some(origin) => origin.apply(storage, stored),
            None => stored,
        }
    }

    /// Reads the origin of the published file at the path into the cache, if it may have one.
    async fn learn_origin(&self, request: &Request) {
        let oldest = Attributes::file(0, UnixMillis(i64::MIN));
        if !self.may_be_rewritten(&request.mounted.storage.spec, &oldest) {
            return;
        }
        let (request, _) = StoredPolicy::apply(request, Access::Unrestricted);
        // After a failure, the file looks changed, which is the safe side.
        if let Ok(stored) = self.inner.stat(&request, true).await {
            let _ = self.apply_origin(&request, stored).await;
        }
    }

    /// Makes the precondition of an upload see its target as callers do, although a migration has rewritten it.
    pub(super) async fn with_origin(&self, request: &Request, accepts: Option<Precondition>) -> Option<Precondition> {
        let accepts = accepts?;
        let storage = request.mounted.storage.clone();
        if storage.spec.is_remote() {
            return Some(accepts);
        }
        self.learn_origin(request).await;
        let origins = self.origins.clone();
        Some(Box::new(move |stored| {
            let seen = stored.and_then(|stored| origins.apply(&storage.spec, stored));
            accepts(seen.as_ref().or(stored))
        }))
    }

    /// Like [`Self::apply_header`], for the encrypted file at the path. If that has been replaced since it had the
    /// attributes `stored`, the result describes the new one.
    pub(super) async fn apply_origin(&self, request: &Request, stored: Attributes) -> Result<Attributes, StorageError> {
        let storage = &request.mounted.storage.spec;
        if !self.may_be_rewritten(storage, &stored) {
            return Ok(stored);
        }
        if let Some(known) = self.origins.apply(storage, &stored) {
            return Ok(known);
        }
        let Some(file) = self.try_open_stored(request).await? else {
            return Ok(stored);
        };
        let current = file.open_result().attributes.clone().unwrap_or(stored);
        let start = file.read_at(0, HEADER_BYTES).await?;
        if self.accepts_plain() && self.is_plain(&request.mounted.storage, start.as_ref()).await? {
            return Ok(current);
        }
        match Header::parse(start.as_ref()) {
            Ok(header) => Ok(self.apply_header(storage, current, &header)),
            Err(_) => Ok(current),
        }
    }
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::{S3Storage, StorageBackend};

    use super::*;

    #[test]
    fn only_the_change_by_the_migration_is_hidden() {
        let origin = Origin {
            version_tag: 0x1_0000_0001,
            modified: UnixMillis(10),
            changed: UnixMillis(20),
            published_by: UnixMillis(100),
        };
        let folder = Storage::in_folder("/srv");
        let bucket = Storage {
            backend: StorageBackend::S3(S3Storage::default()),
            ..Storage::default()
        };
        for (case, storage, modified, changed, expected) in [
            ("rewritten", &folder, 10, 90, (0x1_0000_0001, 10, 20)),
            ("renamed later", &folder, 10, 200, (0x1_0000_0002, 10, 200)),
            ("given another time", &folder, 5, 90, (0x2_0000_0002, 5, 90)),
            ("rewritten object", &bucket, 90, 90, (0x1_0000_0001, 10, 20)),
            (
                "object that was renamed later",
                &bucket,
                200,
                200,
                (0x2_0000_0002, 200, 200),
            ),
        ] {
            let stored = Attributes {
                version_tag: 0x2_0000_0002,
                changed: UnixMillis(changed),
                ..Attributes::file(1, UnixMillis(modified))
            };
            let seen = origin.apply(storage, stored);
            assert_eq!((seen.version_tag, seen.modified.0, seen.changed.0), expected, "{case}");
        }
    }
}
