//! Opens files for writing, and keeps track of those that are open.

mod content;
mod handle;

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use argosy_util::error::Message;
use argosy_util::task::spawn;
use parking_lot::Mutex;

use self::content::Content;
use self::handle::{Handle, ResumableHandle};
use super::policy::{Access, StoredPolicy};
use super::staged::{StagedFile, intact_size};
use super::{EncryptedBackend, plain_size};
use crate::{
    AttributeChange, ClientId, ExistingFile, FileState, Location, LockedUpload, MountedPath, OpenOptions, OpenResult,
    Request, StorageError, UploadState, WritableFile,
};

/// Interval at which an upload stores its tail. Others see an idle upload only much later, so its size is final by then.
const TAIL_INTERVAL: Duration = Duration::from_secs(1);

/// The files that each client of a node has open for writing on encrypted storages.
#[derive(Default)]
pub struct OpenUploads(Mutex<HashMap<ClientId, Vec<Weak<Upload>>>>);

/// A file that is open for writing. All handles that its client has on it share this.
pub(super) struct Upload {
    content: tokio::sync::Mutex<Content>,
    /// The upload on the storage below.
    file: Arc<dyn WritableFile>,
    status: Arc<Mutex<Status>>,
    info: OpenResult,
    writers: AtomicUsize,
    registration: Option<(Arc<OpenUploads>, ClientId)>,
}

/// What can be read about an upload without waiting for its writes.
struct Status {
    size: u64,
    state: FileState,
    failure: Option<StorageError>,
    location: Location,
    is_removed: bool,
}

impl Status {
    fn location(&self, file: &dyn WritableFile) -> Location {
        file.current_location().unwrap_or_else(|| self.location.clone())
    }

    fn failure(&self, file: &dyn WritableFile) -> Option<StorageError> {
        self.failure.clone().or_else(|| file.failure())
    }

    fn fail(&mut self, file: &dyn WritableFile, error: &StorageError) {
        self.failure.get_or_insert_with(|| error.clone());
        file.fail(error);
    }
}

/// Returns the location of an upload as `request` reaches it, which may be through another path.
fn reach(request: &Request, Location { path, .. }: Location) -> Result<Location, StorageError> {
    if path != request.mounted.path {
        request.caller.policy.locate(&path)?.ok_or(StorageError::OutOfMount)?;
    }
    Ok(Location {
        mounted: request.mounted.clone(),
        path,
    })
}

impl Upload {
    /// Waits for earlier calls. A cooperative yield before the lock is requested could change their order.
    async fn content(&self) -> tokio::sync::MutexGuard<'_, Content> {
        tokio::task::unconstrained(self.content.lock()).await
    }

    /// Returns the size that its client sees.
    pub(super) fn size(&self) -> u64 {
        self.status.lock().size
    }

    fn location(&self) -> Location {
        self.status.lock().location(&*self.file)
    }

    fn fail(&self, error: &StorageError) {
        self.status.lock().fail(&*self.file, error);
    }

    /// Records that the name no longer leads to the upload.
    pub(super) fn mark_removed(&self) {
        self.status.lock().is_removed = true;
        self.fail(&StorageError::NotFound);
    }

    pub(super) fn follow_rename(&self, to: &Location) {
        self.status.lock().location = to.clone();
    }

    /// Changes attributes by path.
    pub(super) async fn set_attributes(&self, request: &Request, change: &AttributeChange) -> Result<(), StorageError> {
        let location = self.location();
        request.caller.authorize_publish(&reach(request, location)?)?;
        change
            .size
            .map_or(Ok(()), |size| request.caller.policy.check_upload_size(size))?;
        self.content().await.set_attributes(change).await
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let Some((uploads, client)) = &self.registration else {
            return;
        };
        let mut uploads = uploads.0.lock();
        let own = uploads.entry(*client).or_default();
        own.retain(|upload| upload.strong_count() > 0);
        if own.is_empty() {
            uploads.remove(client);
        }
    }
}

impl EncryptedBackend {
    /// Returns the unpublished uploads of the caller's client, by their paths on the storage.
    pub(super) fn own_uploads(&self, request: &Request) -> HashMap<Vec<u8>, Arc<Upload>> {
        let all = request
            .caller
            .client
            .and_then(|client| self.uploads.0.lock().get(&client).cloned());
        let mut uploads = HashMap::new();
        for upload in all
            .iter()
            .flatten()
            .filter_map(Weak::upgrade)
            .filter(|upload| upload.writers.load(Ordering::SeqCst) > 0)
        {
            let status = upload.status.lock();
            let Location { mounted, path } = status.location(&*upload.file);
            let is_visible = !status.is_removed && status.state == FileState::Staged;
            if is_visible && mounted.storage.name == request.mounted.storage.name {
                uploads.extend([mounted.rel(), MountedPath { path, ..mounted }.rel()].map(|rel| (rel, upload.clone())));
            }
        }
        uploads
    }

    pub(super) fn own_upload(&self, request: &Request) -> Option<Arc<Upload>> {
        self.own_uploads(request).remove(&request.mounted.rel())
    }

    /// Opens another handle of the client's own upload, if the options continue one.
    pub(super) fn open_own(
        &self,
        request: &Request,
        options: &OpenOptions,
    ) -> Result<Option<Arc<dyn WritableFile>>, StorageError> {
        let Some(upload) = (!options.starts_new_file()).then(|| self.own_upload(request)).flatten() else {
            return Ok(None);
        };
        if upload.status.lock().failure(&*upload.file).is_some() {
            return Ok(None);
        }

        let location = reach(request, upload.location())?;
        if location.path != request.mounted.path {
            request.caller.authorize_lookup(options.operation(), &location.path)?;
        }
        if options.write {
            request.caller.check_not_mount(&location, StorageError::IsFolder)?;
        }

        let granted = request.caller.authorize_reopen(&location, options, false)?;
        let info = OpenResult {
            location,
            granted,
            resumed_size: upload.size(),
            extra_descriptors: 0,
            ..upload.info.clone()
        };
        Ok(Some(Handle::open(upload, info, options.append)))
    }

    pub(super) async fn open_upload(
        &self,
        request: &Request,
        options: &OpenOptions,
    ) -> Result<Arc<dyn WritableFile>, StorageError> {
        let cipher = self.new_cipher().await?;
        let plain = self.find_plain(request).await?;

        let appends = options.append && !options.starts_new_file();
        let (stored, policy) = StoredPolicy::apply(request, if appends { Access::Append } else { Access::Same });
        // This keeps a file system from preparing to change a published file.
        let inspect = options.inspect || self.inner.capabilities().edits_in_place;
        let file = self
            .inner
            .open_for_writing(
                &stored,
                &OpenOptions {
                    append: false,
                    inspect,
                    ..options.clone()
                },
            )
            .await?;
        *policy.access.lock() = Access::Same;

        let mut info = file.open_result().clone();
        info.existing_size = info.existing_size.map(|size| plain.size(size));
        if let Some(stored) = info.attributes.take() {
            file.release(false).await;
            info.granted = request.caller.authorize_open(&info.location, options, true)?;
            info.attributes = Some(plain.attributes(stored));
            if let Some(hidden) = &mut info.hidden_upload {
                hidden.size = plain_size(hidden.size);
            }
            return Ok(Arc::new(ExistingFile(info)));
        }

        let is_hashed = request.caller.policy.hashes_uploads();
        let start = async {
            if info.id.is_some()
                && self
                    .own_uploads(request)
                    .values()
                    .any(|upload| upload.info.id == info.id)
            {
                return Err(StorageError::Busy(
                    "the file is still open through another handle".into(),
                ));
            }

            if info.resumed_size > 0 {
                let stored = intact_size(info.resumed_size);
                let staged = StagedFile::resume(self, file.clone(), stored, is_hashed).await?;
                // A stat has reported the larger size, and the client may append without naming an offset.
                if staged.length() != plain_size(stored) {
                    return Err(StorageError::Busy(Message::hinted(
                        "the end of the interrupted upload was lost",
                        "resume it again",
                    )));
                }
                info.resumed_size = staged.length();
                return Ok(staged);
            }
            Ok(StagedFile::new(file.clone(), cipher, is_hashed))
        };

        match start.await {
            Ok(staged) => Ok(self.register(request, staged, info, options.append)),
            Err(error) => {
                file.release(!matches!(error, StorageError::Unsupported(_))).await;
                Err(error)
            }
        }
    }

    /// Wraps a resumable upload that has been locked on the storage below.
    pub(super) async fn open_resumable(
        &self,
        request: &Request,
        locked: LockedUpload,
    ) -> Result<LockedUpload, StorageError> {
        let LockedUpload { file, resumable, state } = locked;
        let mut info = file.open_result().clone();
        let is_hashed = request.caller.policy.hashes_uploads();
        let mut request = Request {
            mounted: info.location.mounted.clone(),
            ..request.clone()
        };
        request.caller.client = None;
        let staged = match state.offset {
            0 => StagedFile::new(file, self.new_cipher().await?, is_hashed),
            stored => StagedFile::resume(self, file, stored, is_hashed).await?,
        };
        info.existing_size = info.existing_size.map(plain_size);
        info.resumed_size = staged.length();

        let state = UploadState {
            offset: staged.length(),
            ..super::backend::to_plain_state(state)
        };
        let handle = self.register(&request, staged, info, false);
        Ok(LockedUpload {
            file: handle.clone(),
            resumable: Arc::new(ResumableHandle {
                handle,
                stored: resumable,
            }),
            state,
        })
    }

    fn register(&self, request: &Request, staged: StagedFile, info: OpenResult, appends: bool) -> Arc<Handle> {
        let file = staged.file.clone();
        let content = Content::new(self, request, &info, staged);
        let upload = Arc::new(Upload {
            file,
            status: content.status.clone(),
            content: tokio::sync::Mutex::new(content),
            info: info.clone(),
            writers: AtomicUsize::new(0),
            registration: request.caller.client.map(|client| (self.uploads.clone(), client)),
        });

        let weak = Arc::downgrade(&upload);
        if let Some(client) = request.caller.client {
            self.uploads.0.lock().entry(client).or_default().push(weak.clone());
        }

        spawn(async move {
            loop {
                tokio::time::sleep(TAIL_INTERVAL).await;
                let Some(upload) = weak.upgrade() else { return };
                // The next call reports a failure.
                let _ = upload.content().await.store_tail().await;
            }
        });

        Handle::open(upload, info, appends)
    }
}
