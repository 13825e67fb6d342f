//! Access to a storage for the node's own jobs, such as backups. No account, permission or quota limit is involved.
//!
//! Symbolic links are never followed, because an account may have created them.

pub(super) mod administrator;
pub(super) mod endpoint;

use std::sync::{Arc, Weak};

use argosy_events::Event;
use argosy_model::catalog::tables::quota_usage::Amount;
use argosy_model::catalog::{Durability, Object, Storage, StorageBackend, StoragePath};
use argosy_model::path::VirtualPath;
use argosy_model::units::ByteSize;
use argosy_storage::names::is_staging;
use argosy_storage::{Backend, Caller, File, Folder, FolderDigest, MountedPath, Request, TrustedPolicy};
use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use tokio::sync::Semaphore;

use super::context::{OpContext, check_not_reserved};
use super::{Attributes, Inner, OpenOptions, Vfs, VfsError};

/// Modes of what a job creates.
const FILE_MODE: u32 = 0o640;
const FOLDER_MODE: u32 = 0o750;
/// Maximum number of folders of one storage that the scans on a node open at the same time.
const MAX_CONCURRENT_SCANS: usize = 16;
/// The staging area of all jobs. No account has this key.
pub(crate) const OWNER: &str = "/system";

/// A job's access to one storage. Paths are relative to the storage's root. Clones are cheap.
#[derive(Clone)]
pub struct SystemCaller {
    pub(super) inner: Arc<Inner>,
    job: Arc<str>,
    /// The backend below the encryption.
    pub(super) backend: Arc<dyn Backend>,
    /// The storage with whose keys files are encrypted, if that storage is encrypted.
    pub(super) key_storage: Option<argosy_model::ids::Name>,
    pub(super) storage: Arc<Object<Storage>>,
}

impl OpContext {
    /// Opens the published file at `mounted` so that the server can read it, whether or not the account may. Nothing is
    /// recorded.
    pub(super) async fn open_unrestricted(&self, mounted: &MountedPath) -> Result<Arc<dyn File>, VfsError> {
        let (backend, mut request) = self.request(mounted.clone());
        request.caller.client = None;
        request.caller.policy = Arc::new(TrustedPolicy {
            mounted: mounted.clone(),
            follows_links: true,
            replaces: false,
        });
        backend.open_for_reading(&request).await
    }
}

impl Vfs {
    /// Returns the means for `job`, such as `backup-schedule/nightly`, to access `storage`.
    pub fn for_job(&self, job: &str, storage: &Arc<Object<Storage>>) -> SystemCaller {
        self.inner.for_job(job, storage)
    }

    /// Like [`Self::for_job`], for a request of an administrator. `storage` can be a draft.
    pub fn for_administrator(&self, storage: &Arc<Object<Storage>>) -> SystemCaller {
        let backend = if storage.is_draft() {
            self.inner.draft_backend(storage)
        } else {
            self.inner.stored_backend(storage)
        };
        let mut caller = self.inner.with_backend("admin", storage, backend);
        caller.key_storage.take_if(|_| storage.is_draft());
        caller
    }
}

impl Inner {
    pub(super) fn for_job(self: &Arc<Self>, job: &str, storage: &Arc<Object<Storage>>) -> SystemCaller {
        self.with_backend(job, storage, self.stored_backend(storage))
    }

    fn with_backend(
        self: &Arc<Self>,
        job: &str,
        storage: &Arc<Object<Storage>>,
        backend: Arc<dyn Backend>,
    ) -> SystemCaller {
        // These settings describe the uploads of clients.
        let mut for_jobs = Object::clone(storage);
        if let StorageBackend::Posix(posix) = &mut for_jobs.spec.backend {
            posix.durability = Durability::Strict;
            posix.reserve = ByteSize(0);
        }
        for_jobs.spec.keep_partial_uploads = false;
        SystemCaller {
            inner: self.clone(),
            job: job.into(),
            key_storage: Some(storage.name.clone()),
            backend,
            storage: Arc::new(for_jobs),
        }
    }
}

impl SystemCaller {
    pub(super) fn request(&self, path: &VirtualPath) -> Result<(Arc<dyn Backend>, Request), VfsError> {
        let (stored, request) = self.stored_request(path)?;
        Ok((self.inner.with_records(stored, &request.mounted, None), request))
    }

    /// Like [`request`](Self::request), for the files as they are stored, whatever their records say.
    pub(crate) fn stored_request(&self, path: &VirtualPath) -> Result<(Arc<dyn Backend>, Request), VfsError> {
        check_not_reserved(path, is_staging)?;
        let mounted = MountedPath {
            path: path.clone(),
            storage: self.storage.clone(),
            mount_point: VirtualPath::root(),
            folder: VirtualPath::root(),
        };
        let policy = Arc::new(TrustedPolicy {
            mounted: mounted.clone(),
            follows_links: false,
            replaces: false,
        });
        let caller = Caller {
            owner: OWNER.into(),
            client: None,
            policy,
            archiver: None,
        };
        Ok((self.current_backend(), Request { mounted, caller }))
    }

    /// Fails unless the storage may be changed.
    pub fn check_writable(&self) -> Result<(), VfsError> {
        if (self.inner.view)().operational.may_be_copy() {
            return Err(VfsError::Forbidden(
                argosy_model::catalog::tables::operational::standby_reason(),
            ));
        }
        if self.storage.spec.read_only {
            return Err(VfsError::Forbidden("the storage is read-only".into()));
        }
        Ok(())
    }

    pub(crate) fn request_change(&self, path: &VirtualPath) -> Result<(Arc<dyn Backend>, Request), VfsError> {
        self.check_writable()?;
        self.request(path)
    }

    /// Returns the means to probe the storage.
    pub fn probe_target(&self) -> Arc<dyn super::ProbeTarget> {
        self.current_backend().probe()
    }

    /// Returns the statistics of the storage's file system.
    pub async fn space(&self) -> Result<argosy_storage::FsStats, VfsError> {
        let (backend, request) = self.request(&VirtualPath::root())?;
        backend.space(&request).await
    }

    /// Returns the attributes of `path`.
    pub async fn attributes(&self, path: &VirtualPath) -> Result<Attributes, VfsError> {
        let (backend, request) = self.request(path)?;
        backend.stat(&request, false).await
    }

    /// Opens a folder for reading.
    pub async fn list(&self, path: &VirtualPath) -> Result<Box<dyn Folder>, VfsError> {
        let (backend, request) = self.request(path)?;
        backend.list(&request).await
    }

    /// Like [`Self::list`], for a scan. Thousands of jobs start one at the same time, as after a failover, so they take turns.
    pub async fn list_in_turn(&self, path: &VirtualPath) -> Result<Box<dyn Folder>, VfsError> {
        let turns = self.scan_turns();
        let _turn = turns.acquire().await;
        self.list(path).await
    }

    fn scan_turns(&self) -> Arc<Semaphore> {
        let mut by_storage = self.inner.scan_turns.lock();
        if let Some(turns) = by_storage.get(&self.storage.id).and_then(Weak::upgrade) {
            return turns;
        }

        let turns = Arc::new(Semaphore::new(MAX_CONCURRENT_SCANS));
        by_storage.retain(|_, turns| turns.strong_count() > 0);
        by_storage.insert(self.storage.id, Arc::downgrade(&turns));
        turns
    }

    /// Returns the digests of `folders` as they are stored, in order. See [`Backend::digest_folders`].
    pub async fn digest_folders(&self, folders: &[VirtualPath]) -> Result<Vec<Option<FolderDigest>>, VfsError> {
        let mut requests = Vec::new();
        for folder in folders {
            requests.push(self.request(folder)?.1);
        }
        self.backend.digest_folders(requests).await
    }

    /// Opens a file for reading.
    pub async fn open(&self, path: &VirtualPath) -> Result<Arc<dyn File>, VfsError> {
        let (backend, request) = self.request(path)?;
        backend.open_for_reading(&request).await
    }

    /// Hands over and publishes an upload that waits at `path`, so that another program finds it there.
    pub async fn publish(&self, path: &VirtualPath) -> Result<(), VfsError> {
        let place = StoragePath::new(&self.storage.name, path);
        match self.inner.records.unpublished_at(&place) {
            Some(known) => self.inner.settle(&known.id).await,
            None => Ok(()),
        }
    }

    /// Creates a folder and its ancestors, unless they exist.
    pub async fn create_folder_all(&self, path: &VirtualPath) -> Result<(), VfsError> {
        let mut folders: Vec<_> = std::iter::successors(Some(path.clone()), VirtualPath::parent)
            .take_while(|folder| !folder.is_root())
            .collect();
        while let Some(folder) = folders.pop() {
            let (backend, request) = self.request_change(&folder)?;
            match backend.create_folder(&request, Some(FOLDER_MODE)).await {
                Ok(()) | Err(VfsError::Exists) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Atomically and durably creates the file `path`, and any missing folders.
    ///
    /// # Errors
    /// Fails if the file exists, if the path contains a symbolic link, or if `content` yields an error.
    pub async fn create_file<E: From<VfsError>>(
        &self,
        path: &VirtualPath,
        content: impl Stream<Item = Result<Bytes, E>>,
    ) -> Result<(), E> {
        let (backend, request) = self.request_change(path)?;
        self.create_folder_all(&path.parent().unwrap_or_else(VirtualPath::root))
            .await?;
        let options = OpenOptions {
            write: true,
            create: true,
            truncate: true,
            mode: Some(FILE_MODE),
            ..OpenOptions::default()
        };
        let file = backend.open_for_writing(&request, &options).await?;

        let write = async {
            let mut content = std::pin::pin!(content);
            let mut size = 0;
            while let Some(chunk) = content.try_next().await? {
                let length = chunk.len() as u64;
                file.write_at(size, chunk).await?;
                size += length;
            }
            Ok::<_, E>(size)
        };

        let size = match write.await {
            Ok(size) => size,
            Err(error) => {
                file.release(false).await;
                return Err(error);
            }
        };

        file.commit().await?;
        self.inner.record_unlimited(&request.mounted, Amount::file(size));

        self.inner.journal.record(Event::JobFileCreated {
            job: self.job.to_string(),
            storage: self.storage.name.clone(),
            path: path.clone(),
            size,
        });
        Ok(())
    }

    /// Removes the file `path`, if it exists.
    pub async fn remove(&self, path: &VirtualPath) -> Result<(), VfsError> {
        let (backend, request) = self.request_change(path)?;
        match backend.remove(&request).await {
            Err(VfsError::NotFound) => Ok(()),
            removed => removed.map(|size| {
                let freed = size.map_or(Amount::ZERO, Amount::file);
                self.inner.record_unlimited(&request.mounted, Amount::ZERO - freed);
                self.inner.journal.record(Event::JobFileDeleted {
                    job: self.job.to_string(),
                    storage: self.storage.name.clone(),
                    path: path.clone(),
                });
            }),
        }
    }
}
