//! Moves or deletes a tree on any storage. A move never replaces a file, and can be repeated after an interruption.

use argosy_model::path::{MAX_PATH_BYTES, VirtualPath};
use argosy_node::jobs::JobError;
use argosy_storage::names::random_bits;
use argosy_util::task::dyn_async;
use aws_lc_rs::digest::{Context, SHA256};
use futures_util::TryStreamExt;
use futures_util::future::join_all;

use crate::{FileType, SystemCaller, VfsError};

/// Number of files that are moved or deleted at the same time.
const CONCURRENT_FILES: usize = 16;

/// Decides whether files may still be changed.
#[dyn_async]
pub trait Fence: Send + Sync {
    /// Fails if they may not.
    async fn check(&self) -> Result<(), JobError>;
}

/// The means to clear folders of one storage.
pub struct Sweep<'a> {
    /// The storage.
    pub files: SystemCaller,
    /// Is checked before each change.
    pub fence: &'a dyn Fence,
}

impl Sweep<'_> {
    /// Returns the type of what is at `path`, if there is anything.
    pub async fn file_type(&self, path: &VirtualPath) -> Result<Option<FileType>, VfsError> {
        match self.files.attributes(path).await {
            Ok(attributes) => Ok(Some(attributes.file_type)),
            // What a symbolic link leads to is not part of the folder.
            Err(VfsError::NotFound | VfsError::NotFolder | VfsError::OutOfMount) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Merges the folder `from` into `to`, or deletes it. Returns whether it existed.
    pub async fn clear(&self, from: &VirtualPath, to: Option<&VirtualPath>) -> Result<bool, JobError> {
        if self.file_type(from).await? != Some(FileType::Folder) {
            return Ok(false);
        }

        let mut unlisted = vec![from.clone()];
        let mut emptied = Vec::new();
        while let Some(folder) = unlisted.pop() {
            self.fence.check().await?;

            // By renaming folders, a client can build a tree whose paths are too long to be named.
            if to.is_none()
                && folder.as_bytes().len() > from.as_bytes().len() + MAX_PATH_BYTES / 4
                && self.files.storage.spec.capabilities().atomic_rename
            {
                let name = format!("deep-{:08x}", random_bits()?);
                let shorter = from.join(name.as_bytes())?;
                self.rename(&folder, &shorter).await?;
                unlisted.push(shorter);
                continue;
            }

            let target = to.and_then(|to| folder.rebase(from, to));
            if let Some(target) = &target
                && self.rename_or_create_folder(&folder, target).await?
            {
                continue;
            }

            let mut listing = self.files.list(&folder).await?;
            loop {
                let entries = listing.next(CONCURRENT_FILES).await?;
                if entries.is_empty() {
                    break;
                }

                self.fence.check().await?;
                let mut changes = Vec::new();
                for entry in entries {
                    let path = folder.join(&entry.name)?;
                    match entry.attributes.file_type {
                        FileType::Folder => unlisted.push(path),
                        // A link cannot be moved without its folder.
                        FileType::Link => changes.push(self.clear_file(path, from, None)),
                        FileType::File | FileType::Partial | FileType::Other => {
                            changes.push(self.clear_file(path, from, to))
                        }
                    }
                }
                for result in join_all(changes).await {
                    result?;
                }
            }

            emptied.push(folder);
        }

        while let Some(folder) = emptied.pop() {
            self.fence.check().await?;
            let (backend, request) = self.files.request_change(&folder)?;
            match backend.remove_folder(&request).await {
                // The caller makes another pass.
                Ok(()) | Err(VfsError::NotFound | VfsError::NotEmpty) => {}
                Err(error) => return Err(error.into()),
            }
        }

        Ok(true)
    }

    /// Renames a folder if that takes one step, and returns `true`. Otherwise creates `target` for its entries.
    async fn rename_or_create_folder(&self, folder: &VirtualPath, target: &VirtualPath) -> Result<bool, JobError> {
        if self.files.storage.spec.capabilities().atomic_rename
            && let Some(parent) = target.parent()
        {
            self.files.create_folder_all(&parent).await?;
            self.fence.check().await?;
            match self.rename(folder, target).await {
                Ok(()) => return Ok(true),
                Err(VfsError::Exists | VfsError::NotEmpty) => {}
                Err(error) => return Err(error.into()),
            }
        }
        match self.files.create_folder_all(target).await {
            Ok(()) | Err(VfsError::InvalidName(_)) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Moves a file from the tree `from` to the tree `to`, or deletes it. It gets another name if its own is taken or too long.
    async fn clear_file(
        &self,
        path: VirtualPath,
        from: &VirtualPath,
        to: Option<&VirtualPath>,
    ) -> Result<(), VfsError> {
        let Some(to) = to else {
            return self.files.remove(&path).await;
        };

        let suffix = format!("kept-{:08x}", random_bits()?);
        let mut targets = Vec::new();
        if let Some(target) = path.rebase(from, to) {
            let parent = target.parent().unwrap_or_default();
            let mut renamed = path.file_name().unwrap_or_default().to_vec();
            renamed.push(b'.');
            renamed.extend_from_slice(suffix.as_bytes());
            targets.push(target);
            targets.extend(parent.join(&renamed).ok());
            targets.extend(parent.join(suffix.as_bytes()).ok());
        }
        targets.extend(to.join(suffix.as_bytes()).ok());

        for target in targets {
            match self.rename(&path, &target).await {
                // A transfer that reads a parent folder may have taken it.
                Ok(()) | Err(VfsError::NotFound) => return Ok(()),
                Err(VfsError::InvalidName(_)) => {}
                Err(VfsError::Exists) => {
                    // An interrupted move on an object store leaves the file under both names.
                    let hash = self.hash(&path).await;
                    if hash.is_ok() && hash == self.hash(&target).await {
                        return self.files.remove(&path).await;
                    }
                }
                Err(error) => return Err(error),
            }
        }

        Err(VfsError::Exists)
    }

    async fn rename(&self, from: &VirtualPath, to: &VirtualPath) -> Result<(), VfsError> {
        let (backend, request) = self.files.request_change(from)?;
        let (_, target) = self.files.request_change(to)?;
        backend.rename(&request, &target.mounted, false).await.map(drop)
    }

    async fn hash(&self, path: &VirtualPath) -> Result<Vec<u8>, VfsError> {
        let (backend, request) = self.files.request(path)?;
        let mut content = backend.read_file(&request, 0).await?;
        let mut hasher = Context::new(&SHA256);
        while let Some(chunk) = content.try_next().await? {
            hasher.update(&chunk);
        }
        Ok(hasher.finish().as_ref().to_vec())
    }
}
