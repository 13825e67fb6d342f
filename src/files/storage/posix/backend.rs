//! Implements [`Backend`] with one job on the storage's pool per call, or none if the call cannot block.

use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_model::catalog::{Object, Storage};
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_util::error::Message;
use argosy_util::task::dyn_async;
use bytes::Bytes;

use super::PosixSettings;
use super::resolve::OpContext;
use super::resumable::{self, UploadLocation};
use super::staged::{clean, replace_lock};
use super::{Posix, fast_path, listing, open, path_ops, probe, properties, rename_link};
use crate::limits::{LOCK_RETRY_DELAY, POOL_QUEUE_TIMEOUT};
use crate::{
    AttributeChange, Attributes, Backend, Capabilities, CleanupStats, File, Folder, FolderDigest, FsStats,
    LockedUpload, MountedPath, NewName, NewUpload, OpenOptions, ProbeTarget, PropertyUpdate, Request, StorageError,
    UploadState, WritableFile,
};

/// Number of folders whose digests one job computes.
const DIGESTS_PER_JOB: usize = 16;

pub(super) struct PosixBackend {
    pub(super) posix: Arc<Posix>,
    pub(super) storage: Arc<Object<Storage>>,
}

impl PosixBackend {
    pub(super) async fn run<T: Send + 'static>(
        &self,
        request: &Request,
        job: impl FnOnce(&OpContext, MountedPath) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let context = self.posix.context(request);
        let mounted = request.mounted.clone();
        self.posix.pool(&self.storage).run(move || job(&context, mounted)).await
    }

    async fn clean(
        &self,
        job: impl FnOnce(&Posix, &Object<Storage>) -> Result<CleanupStats, StorageError> + Send + 'static,
    ) -> Result<CleanupStats, StorageError> {
        let posix = self.posix.clone();
        let storage = self.storage.clone();
        let cleanup = move || {
            // A missing root has already been reported.
            let Ok(root) = posix.open_root(&storage) else {
                return Ok(CleanupStats::default());
            };
            posix.probe_case(&root, &storage);
            if storage.spec.read_only {
                Ok(CleanupStats::default())
            } else {
                job(&posix, &storage)
            }
        };
        self.posix.pool(&self.storage).run(cleanup).await
    }
}

fn upload(request: &Request, id: u128) -> UploadLocation {
    UploadLocation {
        mounted: request.mounted.clone(),
        id,
    }
}

#[dyn_async]
impl Backend for PosixBackend {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            edits_in_place: true,
            links: true,
            properties: true,
            changes_without_quorum: true,
        }
    }

    async fn stat(&self, request: &Request, follow: bool) -> Result<Attributes, StorageError> {
        let context = self.posix.context(request);
        if let Some(resolved) = fast_path::try_resolve(&context, &request.mounted, false) {
            return path_ops::attributes_at(&context, &resolved);
        }
        self.run(request, move |context, mounted| {
            path_ops::attributes_at(context, &context.resolve(mounted, follow)?)
        })
        .await
    }

    async fn list(&self, request: &Request) -> Result<Box<dyn Folder>, StorageError> {
        self.run(request, listing::open).await
    }

    async fn digest_folders(&self, requests: Vec<Request>) -> Result<Vec<Option<FolderDigest>>, StorageError> {
        let mut digests = Vec::new();
        for batch in requests.chunks(DIGESTS_PER_JOB) {
            let batch = batch.to_vec();
            let posix = self.posix.clone();
            let job = move || {
                let digest = |request: Request| listing::digest(&posix.context(&request), request.mounted).ok();
                Ok(Vec::from_iter(batch.into_iter().map(digest)))
            };

            let pool = self.posix.pool(&self.storage);
            digests.extend(pool.run(job).await?);
        }
        Ok(digests)
    }

    async fn open_for_reading(&self, request: &Request) -> Result<Arc<dyn File>, StorageError> {
        Ok(open::open(&self.posix.context(request), &request.mounted, &OpenOptions::reading()).await?)
    }

    async fn open_for_writing(
        &self,
        request: &Request,
        options: &OpenOptions,
    ) -> Result<Arc<dyn WritableFile>, StorageError> {
        Ok(open::open(&self.posix.context(request), &request.mounted, options).await?)
    }

    async fn set_attributes(
        &self,
        request: &Request,
        change: &AttributeChange,
        follow: bool,
    ) -> Result<(), StorageError> {
        let change = change.clone();
        self.run(request, move |context, mounted| {
            path_ops::set_attributes(context, mounted, &change, follow)
        })
        .await
    }

    async fn create_folder(&self, request: &Request, mode: Option<u32>) -> Result<(), StorageError> {
        self.run(request, move |context, mounted| {
            path_ops::create_folder(context, mounted, mode)
        })
        .await
    }

    async fn remove_folder(&self, request: &Request) -> Result<(), StorageError> {
        self.run(request, path_ops::remove_folder).await
    }

    async fn remove(&self, request: &Request) -> Result<Option<u64>, StorageError> {
        self.run(request, path_ops::remove).await
    }

    async fn remove_upload(&self, request: &Request) -> Result<(), StorageError> {
        self.run(request, path_ops::remove_upload).await
    }

    async fn rename(&self, request: &Request, to: &MountedPath, overwrite: bool) -> Result<NewName, StorageError> {
        let to = to.clone();
        self.run(request, move |context, from| {
            rename_link::rename(context, from, to, overwrite)
        })
        .await
    }

    fn probe(&self) -> Arc<dyn ProbeTarget> {
        probe::target(self.posix.clone(), self.storage.clone())
    }

    async fn clean_leftovers(&self) -> Result<CleanupStats, StorageError> {
        self.clean(clean::clean_leftovers).await
    }

    async fn clean_expired(&self, members: &[u64], age: Duration) -> Result<CleanupStats, StorageError> {
        let members = members.to_vec();
        self.clean(move |posix, storage| clean::clean_expired(posix, storage, &members, age))
            .await
    }

    async fn trim_partials(&self, request: &Request, max_bytes: u64) -> Result<(), StorageError> {
        self.run(request, move |context, mounted| {
            super::staged::partial::trim(context, &mounted, max_bytes)
        })
        .await
    }

    async fn lock_name(&self, name: &[u8]) -> Result<crate::NameLock, StorageError> {
        let started = Instant::now();
        while started.elapsed() < POOL_QUEUE_TIMEOUT {
            let posix = self.posix.clone();
            let storage = self.storage.clone();
            let name = name.to_vec();
            let attempt = move || {
                replace_lock::try_lock_name(posix.pool(&storage), &posix.open_root(&storage)?, &name, &posix.faults)
            };
            if let Some(lock) = self.posix.pool(&self.storage).run(attempt).await? {
                return Ok(lock);
            }
            tokio::time::sleep(LOCK_RETRY_DELAY).await;
        }
        Err(StorageError::Busy(Message::hinted(
            "the file is being replaced",
            "try again",
        )))
    }

    fn is_impaired(&self) -> bool {
        self.posix.is_misconfigured(&self.storage) || self.posix.pool(&self.storage).is_hung(Instant::now())
    }

    async fn room(&self, request: &Request) -> Option<crate::Room> {
        let space = self.space(request).await.ok().filter(|space| space.blocks > 0)?;
        Some(crate::Room {
            free: space.bavail.saturating_mul(space.frsize),
            reserve: self.storage.settings().reserve.0,
            margin: crate::limits::MAX_SPACE_MARGIN_BYTES.min(space.blocks.saturating_mul(space.frsize) / 8),
            delay: std::time::Duration::ZERO,
        })
    }

    async fn space(&self, request: &Request) -> Result<FsStats, StorageError> {
        self.run(request, |context, mounted| {
            let resolved = context.resolve(mounted, true)?;
            context.caller.policy.authorize_stat(&resolved.path)?;

            // Anything else is on the file system of its parent. It may be only a staged upload, or impossible to open.
            let file_type = resolved.stat.as_ref().map(|stat| stat.metadata.attributes.file_type);
            match file_type {
                Some(crate::FileType::Folder) => resolved.root.space(&resolved.rel),
                _ => resolved.root.space(resolved.parent()),
            }
        })
        .await
    }

    async fn resolve(&self, request: &Request) -> Result<VirtualPath, StorageError> {
        self.run(request, |context, mounted| {
            Ok(context.resolve(mounted, true)?.location.path)
        })
        .await
    }

    async fn stat_mount_folders(&self, folders: Vec<VirtualPath>) -> Vec<Option<Attributes>> {
        let posix = self.posix.clone();
        let storage = self.storage.clone();
        let job = move || {
            let root = posix.open_verified_root(&storage)?;
            let stat = |folder: &VirtualPath| Some(root.lstat(&folder.as_bytes()[1..]).ok()??.metadata.attributes);
            Ok(folders.iter().map(stat).collect())
        };
        self.posix.pool(&self.storage).run(job).await.unwrap_or_default()
    }

    async fn create_symlink(&self, request: &Request, target: Bytes) -> Result<VirtualPath, StorageError> {
        self.run(request, move |context, link| {
            rename_link::create_symlink(context, &target, link)
        })
        .await
    }

    async fn read_link(&self, request: &Request) -> Result<Bytes, StorageError> {
        self.run(request, rename_link::read_link).await
    }

    async fn create_hard_link(&self, request: &Request, link: &MountedPath) -> Result<NewName, StorageError> {
        let link = link.clone();
        self.run(request, move |context, existing| {
            rename_link::create_hard_link(context, existing, link)
        })
        .await
    }

    async fn properties(&self, request: &Request) -> Result<Bytes, StorageError> {
        self.run(request, properties::read_one).await
    }

    async fn properties_in(&self, request: &Request, names: Vec<Bytes>) -> Result<Vec<Bytes>, StorageError> {
        self.run(request, move |context, mounted| {
            properties::read_all(context, mounted, &names)
        })
        .await
    }

    async fn set_properties(&self, request: &Request, value: Bytes) -> Result<(), StorageError> {
        self.run(request, move |context, mounted| {
            properties::write(context, mounted, &value)
        })
        .await
    }

    async fn update_properties(
        &self,
        request: &Request,
        update: PropertyUpdate,
        times: Option<(UnixMillis, UnixMillis)>,
    ) -> Result<(), StorageError> {
        let context = self.posix.context(request);
        let mounted = request.mounted.clone();
        let job = move || properties::update(&context, mounted, update, times);
        self.posix.pool(&self.storage).start_locking(job).await
    }

    async fn create_resumable(&self, request: &Request, id: u128, new: &NewUpload) -> Result<(), StorageError> {
        let new = new.clone();
        self.run(request, move |context, mounted| {
            resumable::create(context, mounted, &new, id)
        })
        .await
    }

    async fn has_resumable(&self, request: &Request, id: u128) -> Result<bool, StorageError> {
        upload(request, id)
            .run(&self.posix.context(request), resumable::exists)
            .await
    }

    async fn resumable_state(&self, request: &Request, id: u128) -> Result<Option<UploadState>, StorageError> {
        resumable::state(&self.posix.context(request), &upload(request, id)).await
    }

    async fn lock_resumable(&self, request: &Request, id: u128) -> Result<Option<LockedUpload>, StorageError> {
        resumable::lock(&self.posix.context(request), &upload(request, id)).await
    }

    async fn remove_mark(&self, request: &Request, id: u128) -> Result<(), StorageError> {
        upload(request, id)
            .run(&self.posix.context(request), resumable::remove_mark)
            .await
    }

    async fn abort_resumable(&self, request: &Request, id: u128) -> Result<Option<VirtualPath>, StorageError> {
        upload(request, id)
            .run(&self.posix.context(request), resumable::abort)
            .await
    }
}
