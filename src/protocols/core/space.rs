//! The space that clients see: that of a folder's quota, or else that of its storage.

use std::sync::Arc;

use argosy_model::path::VirtualPath;
use argosy_session::Session;
use argosy_vfs::{FsStats, QuotaStatus, Vfs, VfsError};

/// The block size in which a quota is reported.
const BLOCK_BYTES: u64 = 1024;
/// The free blocks (1 PiB) and files of a storage without a size. Clients refuse to upload if they see none.
const UNLIMITED_COUNT: u64 = 1 << 40;
/// The statistics of a storage without a size.
const UNLIMITED: FsStats = FsStats {
    bsize: BLOCK_BYTES,
    frsize: BLOCK_BYTES,
    blocks: UNLIMITED_COUNT,
    bfree: UNLIMITED_COUNT,
    bavail: UNLIMITED_COUNT,
    files: UNLIMITED_COUNT,
    ffree: UNLIMITED_COUNT,
    favail: UNLIMITED_COUNT,
    fsid: 0,
    flag: 0,
    namemax: 255,
};

/// The used and available space at a path.
#[derive(Debug, Clone, Copy)]
pub struct Space {
    storage: FsStats,
    quota: Option<QuotaStatus>,
}

impl Space {
    /// Returns the space at `path`. Requires the same permission as [`Vfs::attributes`].
    pub async fn at(vfs: &Vfs, session: &Arc<Session>, path: &VirtualPath) -> Result<Self, VfsError> {
        let storage = match vfs.space(session, path).await {
            Err(VfsError::Unsupported(_)) => UNLIMITED,
            result => result?,
        };
        let quota = vfs.quota(session, path);
        Ok(Self { storage, quota })
    }

    /// Returns the maximum and the used bytes of the quota, if it limits the size.
    fn byte_quota(&self) -> Option<(u64, u64)> {
        self.quota.and_then(|quota| Some((quota.max_bytes?, quota.used_bytes)))
    }

    /// Returns the bytes that count towards the quota, or else those used on the storage.
    pub fn used_bytes(&self) -> u64 {
        let blocks = self.storage.blocks.saturating_sub(self.storage.bfree);
        self.byte_quota()
            .map_or(blocks.saturating_mul(self.storage.frsize), |(_, used)| used)
    }

    /// Returns the bytes for which both the quota and the storage have room.
    pub fn available_bytes(&self) -> u64 {
        let on_storage = self.storage.bavail.saturating_mul(self.storage.frsize);
        self.byte_quota()
            .map_or(on_storage, |(max, used)| on_storage.min(max.saturating_sub(used)))
    }

    /// Returns the space in the form of statvfs(3). A quota that is exceeded appears as a full file system.
    pub fn statvfs(&self) -> FsStats {
        let mut stats = self.storage;
        if let Some((max, used)) = self.byte_quota() {
            stats.bsize = BLOCK_BYTES;
            stats.frsize = BLOCK_BYTES;
            stats.blocks = max.max(used).div_ceil(BLOCK_BYTES);
            stats.bfree = stats.blocks - used.div_ceil(BLOCK_BYTES);
            stats.bavail = stats.bfree.min(self.available_bytes() / BLOCK_BYTES);
        }
        if let Some((max, used)) = self.quota.and_then(|quota| Some((quota.max_files?, quota.used_files))) {
            stats.files = max.max(used);
            stats.ffree = stats.files - used;
            stats.favail = stats.ffree;
        }
        stats
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_quota_within_storage() {
        const PIB: u64 = 1 << 50;
        let disk = FsStats {
            frsize: 4096,
            blocks: 100,
            bfree: 30,
            bavail: 20,
            ..UNLIMITED
        };
        let quota = |max_bytes, max_files| QuotaStatus {
            max_bytes,
            max_files,
            used_bytes: 3_000,
            used_files: 7,
        };
        let [small, large, exceeded] = [10_240, 1 << 20, 1_000].map(|max| Some(quota(Some(max), None)));
        // The used and available bytes, then the total, free and available bytes of statvfs.
        for (storage, quota, expected) in [
            (UNLIMITED, None, [0, PIB, PIB, PIB, PIB]),
            (disk, None, [286_720, 81_920, 409_600, 122_880, 81_920]),
            (UNLIMITED, small, [3_000, 7_240, 10_240, 7_168, 7_168]),
            (disk, large, [3_000, 81_920, 1 << 20, 1_045_504, 81_920]),
            (disk, exceeded, [3_000, 0, 3_072, 0, 0]),
        ] {
            let space = Space { storage, quota };
            let stats = space.statvfs();
            let [total, free, available] = [stats.blocks, stats.bfree, stats.bavail].map(|count| count * stats.frsize);
            let actual = [space.used_bytes(), space.available_bytes(), total, free, available];
            assert_eq!((actual, stats.favail), (expected, UNLIMITED_COUNT), "{space:?}");
        }
        for (max_files, expected) in [(10, (10, 3, 3)), (5, (7, 0, 0))] {
            let quota = Some(quota(None, Some(max_files)));
            let stats = Space { storage: disk, quota }.statvfs();
            assert_eq!(
                ((stats.files, stats.ffree, stats.favail), stats.blocks),
                (expected, 100)
            );
        }
    }
}
