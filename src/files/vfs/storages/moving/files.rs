//! Reads and writes one location of a move as it is stored: without the gate, the records or the encryption.

use std::sync::Arc;

use argosy_model::catalog::{Object, Storage};
use argosy_model::path::VirtualPath;
use argosy_storage::{Backend, Caller, File, MountedPath, Request, TrustedPolicy, WritableFile, stream_file};
use aws_lc_rs::digest::{Context, SHA256};
use bytes::{Bytes, BytesMut};
use futures_util::TryStreamExt;

use crate::{AttributeChange, Attributes, Entry, FileType, OpenOptions, VfsError};

/// The staging area of the move. No account has this key.
const OWNER: &str = "/storage-move";
const CHUNK_BYTES: usize = 1024 * 1024;
const PAGE_ENTRIES: usize = 1000;

/// The files at one location. Clones are cheap.
#[derive(Clone)]
pub(super) struct Files {
    pub backend: Arc<dyn Backend>,
    pub storage: Arc<Object<Storage>>,
}

/// The size and the SHA-256 of a file.
#[derive(PartialEq, Eq)]
struct Checksum {
    size: u64,
    sha256: Vec<u8>,
}

/// A copy that has been written, and is not yet published.
pub(super) struct StagedCopy {
    path: VirtualPath,
    file: Arc<dyn WritableFile>,
    checksum: Checksum,
}

impl StagedCopy {
    pub async fn discard(self) {
        self.file.release(false).await;
    }
}

impl Files {
    pub fn request(&self, path: &VirtualPath) -> Request {
        let mounted = MountedPath {
            path: path.clone(),
            storage: self.storage.clone(),
            mount_point: VirtualPath::root(),
            folder: VirtualPath::root(),
        };
        let policy = Arc::new(TrustedPolicy {
            mounted: mounted.clone(),
            follows_links: false,
            replaces: true,
        });
        let caller = Caller {
            owner: OWNER.into(),
            client: None,
            policy,
            archiver: None,
        };
        Request { mounted, caller }
    }

    pub async fn list(&self, folder: &VirtualPath) -> Result<Vec<Entry>, VfsError> {
        let mut listing = self.backend.list(&self.request(folder)).await?;
        let mut entries = Vec::new();
        while let page = listing.next(PAGE_ENTRIES).await?
            && !page.is_empty()
        {
            entries.extend(page);
        }
        Ok(entries)
    }

    pub async fn read(&self, path: &VirtualPath) -> Result<Bytes, VfsError> {
        let file = self.backend.open_for_reading(&self.request(path)).await?;
        let content: BytesMut = stream_file(file, 0).try_collect().await?;
        Ok(content.freeze())
    }

    pub async fn write(&self, path: &VirtualPath, content: Bytes) -> Result<(), VfsError> {
        let file = self.create(path, None).await?;
        for offset in (0..content.len()).step_by(CHUNK_BYTES) {
            let chunk = content.slice(offset..content.len().min(offset + CHUNK_BYTES));
            if let Err(error) = file.write_at(offset as u64, chunk).await {
                file.release(false).await;
                return Err(error);
            }
        }
        file.commit().await.map(drop)
    }

    async fn create(&self, path: &VirtualPath, mode: Option<u32>) -> Result<Arc<dyn WritableFile>, VfsError> {
        let options = OpenOptions {
            write: true,
            create: true,
            truncate: true,
            mode,
            ..OpenOptions::default()
        };
        self.backend.open_for_writing(&self.request(path), &options).await
    }

    /// Creates a folder, unless it exists.
    pub async fn create_folder(&self, path: &VirtualPath, mode: Option<u32>) -> Result<(), VfsError> {
        match self.backend.create_folder(&self.request(path), mode).await {
            Err(VfsError::Exists) => Ok(()),
            created => created,
        }
    }

    /// Creates a folder unless it exists, and gives it `mode` if the storage has modes.
    pub async fn copy_folder(&self, path: &VirtualPath, mode: u32) -> Result<(), VfsError> {
        self.create_folder(path, Some(mode)).await?;
        if !self.storage.spec.capabilities().mounted {
            return Ok(());
        }

        let change = AttributeChange {
            mode: Some(mode),
            ..AttributeChange::default()
        };
        self.backend.set_attributes(&self.request(path), &change, false).await
    }

    /// Removes a file, a link or an empty folder, if it exists.
    pub async fn remove(&self, path: &VirtualPath, file_type: FileType) -> Result<(), VfsError> {
        let request = self.request(path);
        let removed = match file_type {
            FileType::Folder => self.backend.remove_folder(&request).await,
            _ => self.backend.remove(&request).await.map(drop),
        };
        match removed {
            Err(VfsError::NotFound) => Ok(()),
            removed => removed,
        }
    }

    /// Writes a copy of the file at `path` in `source`, with the mode and the times of `original`.
    ///
    /// Returns `None` if there is no such file any more.
    pub async fn stage_copy(
        &self,
        source: &Self,
        path: &VirtualPath,
        original: &Attributes,
        count: &(dyn Fn(u64) + Sync),
    ) -> Result<Option<StagedCopy>, VfsError> {
        let reader = match source.backend.open_for_reading(&source.request(path)).await {
            Err(VfsError::NotFound | VfsError::NotFolder | VfsError::IsFolder) => return Ok(None),
            reader => reader?,
        };
        let file = self.create(path, Some(original.mode)).await?;

        let fill = async {
            file.expect_size(original.size).await?;
            let checksum = read_through(&*reader, Some(&*file), count).await?;

            if self.storage.spec.capabilities().keeps_times {
                let change = AttributeChange {
                    mode: Some(original.mode),
                    times: Some((original.accessed, original.modified)),
                    ..AttributeChange::default()
                };
                file.set_attributes(&change).await?;
            }
            if self.backend.capabilities().properties
                && let properties = reader.properties().await?
                && !properties.is_empty()
            {
                file.set_properties(properties).await?;
            }
            Ok(checksum)
        };

        match fill.await {
            Ok(checksum) => Ok(Some(StagedCopy {
                path: path.clone(),
                file,
                checksum,
            })),
            Err(error) => {
                file.release(false).await;
                Err(error)
            }
        }
    }

    /// Publishes a copy and reads it back. Returns its attributes.
    pub async fn publish(&self, copy: StagedCopy) -> Result<Attributes, VfsError> {
        copy.file.commit().await?;

        let stored = self.backend.open_for_reading(&self.request(&copy.path)).await?;
        if read_through(&*stored, None, &|_| {}).await? != copy.checksum {
            return Err(VfsError::Io("the target returns other content than was written".into()));
        }
        stored.attributes().await
    }

    /// Creates the symbolic link that `source` has at `path`. Returns its attributes.
    pub async fn copy_link(&self, source: &Self, path: &VirtualPath) -> Result<Attributes, VfsError> {
        let with_links = |files: &Self| {
            let mut request = files.request(path);
            request.caller.policy = Arc::new(TrustedPolicy {
                mounted: request.mounted.clone(),
                follows_links: true,
                replaces: false,
            });
            request
        };

        let text = source.backend.read_link(&with_links(source)).await?;
        self.backend.create_symlink(&with_links(self), text).await?;
        self.backend.stat(&self.request(path), false).await
    }
}

/// Reads all of `file`, and writes it to `copy` if there is one. Calls `count` with the size of each chunk.
async fn read_through(
    file: &dyn File,
    copy: Option<&dyn WritableFile>,
    count: &(dyn Fn(u64) + Sync),
) -> Result<Checksum, VfsError> {
    let mut hash = Context::new(&SHA256);
    let mut size = 0;
    loop {
        let chunk = Bytes::from(file.read_bulk(size, CHUNK_BYTES).await?);
        let length = chunk.len();
        hash.update(&chunk);

        if let Some(copy) = copy
            && length > 0
        {
            copy.write_at(size, chunk).await?;
        }
        size += length as u64;
        count(length as u64);

        if length < CHUNK_BYTES {
            let sha256 = hash.finish().as_ref().to_vec();
            return Ok(Checksum { size, sha256 });
        }
    }
}
