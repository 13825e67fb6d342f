//! Opens files for writing, and keeps track of those that are open.

mod content;
mod handle;

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use argosy_util::task::spawn;
use parking_lot::Mutex;

use self::content::{Content, Original};
use self::handle::Handle;
use super::policy::{Access, StoredPolicy};
use super::staged::{StagedFile, intact_size};
use super::{EncryptedBackend, plain_size, to_plain_error};
use crate::limits::UPLOAD_DESCRIPTORS;
use crate::{
    AttributeChange, ClientId, File, FileState, Location, MountedPath, OpenOptions, OpenResult, Request, StorageError,
};

/// Interval at which an upload stores its tail. Others see an idle upload only much later, so its size is final by then.
const TAIL_INTERVAL: Duration = Duration::from_secs(1);

/// How long a rename waits for a changed file to be closed. sshfs closes it shortly after the program has.
const RENAME_TIMEOUT: Duration = Duration::from_secs(2);

/// The files that each client of a node has open for writing on encrypted storages.
#[derive(Default)]
pub struct OpenUploads(Mutex<HashMap<ClientId, Vec<Weak<Upload>>>>);

/// A file that is open for writing. All handles that its client has on it share this.
pub(super) struct Upload {
    content: tokio::sync::Mutex<Content>,
    status: Arc<Mutex<Status>>,
    info: OpenResult,
    writers: AtomicUsize,
    registration: Option<(Arc<OpenUploads>, ClientId)>,
}

/// What can be read about an upload without waiting for its writes.
struct Status {
    size: u64,
    state: FileState,
    /// Whether it has content that its client has not written.
    has_original: bool,
    failure: Option<StorageError>,
    location: Location,
    staged: Option<Arc<dyn File>>,
    is_removed: bool,
}

impl Status {
    fn location(&self) -> Location {
        self.staged
            .as_ref()
            .and_then(|file| file.current_location())
            .unwrap_or_else(|| self.location.clone())
    }

    fn failure(&self) -> Option<StorageError> {
        self.failure.clone().or_else(|| self.staged.as_ref()?.failure())
    }

    fn fail(&mut self, error: &StorageError) {
        self.failure.get_or_insert_with(|| error.clone());
        self.staged.iter().for_each(|file| file.fail(error));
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

    /// Returns the size that its client sees, once it has changed something.
    pub(super) fn size(&self) -> Option<u64> {
        let status = self.status.lock();
        status.staged.as_ref().map(|_| status.size)
    }

    /// Records that the name no longer leads to the upload.
    pub(super) fn mark_removed(&self) {
        let mut status = self.status.lock();
        status.is_removed = true;
        if status.staged.is_some() {
            status.fail(&StorageError::NotFound);
        }
    }

    /// Fails if the file has changes in a copy, which a rename would leave behind.
    pub(super) async fn check_renamable(&self) -> Result<(), StorageError> {
        let closing = async {
            while self.content().await.has_copy() {
                tokio::time::sleep(RENAME_TIMEOUT / 100).await;
            }
        };
        tokio::time::timeout(RENAME_TIMEOUT, closing)
            .await
            .map_err(|_| StorageError::unsupported("renaming a changed file before it is closed"))
    }

    pub(super) async fn follow_rename(&self, to: &Location) {
        self.content().await.move_to(to.clone());
    }

    /// Changes attributes by path.
    pub(super) async fn set_attributes(&self, request: &Request, change: &AttributeChange) -> Result<(), StorageError> {
        let location = self.status.lock().location();
        request.caller.authorize_publish(&reach(request, location)?)?;
        change
            .size
            .map_or(Ok(()), |size| request.caller.policy.check_upload_size(size))?;
        self.content().await.set_attributes(&request.caller, change).await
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
    /// Returns the files that the caller's client has open for writing, oldest first, by their paths on the storage.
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
            let Location { mounted, path } = status.location();
            if !status.is_removed && mounted.storage.name == request.mounted.storage.name {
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
    ) -> Result<Option<Arc<dyn File>>, StorageError> {
        let Some(upload) = (!options.starts_new_file()).then(|| self.own_upload(request)).flatten() else {
            return Ok(None);
        };
        let status = upload.status.lock();
        if status.staged.is_none() && !options.write || status.failure().is_some() {
            return Ok(None);
        }
        let location = reach(request, status.location())?;
        if location.path != request.mounted.path {
            request.caller.authorize_lookup(options.operation(), &location.path)?;
        }
        if options.write {
            request.caller.check_not_mount(&location, StorageError::IsFolder)?;
        }
        let granted = if status.has_original {
            request.caller.authorize_open(&location, options, true)?
        } else {
            request.caller.authorize_reopen(&location, options, false)?
        };
        let info = OpenResult {
            location,
            granted,
            attributes: None,
            resumed_size: status.size,
            extra_descriptors: 0,
            ..upload.info.clone()
        };
        drop(status);
        Ok(Some(Handle::open(upload, request, info, options.append)))
    }

    pub(super) async fn open_upload(
        &self,
        request: &Request,
        options: &OpenOptions,
    ) -> Result<Arc<dyn File>, StorageError> {
        let cipher = self.new_cipher().await?;
        let plain = self.find_plain(request).await?;
        let appends = options.append && !options.starts_new_file();
        let (stored, policy) = StoredPolicy::apply(request, if appends { Access::Append } else { Access::Same });
        // A file system would copy an inspected original, which this handle never changes.
        let inspect = options.inspect && request.mounted.storage.spec.posix().is_none();
        let file = self
            .inner
            .open(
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
        let mut content = Content::new(self, request, &info, options.inspect);
        let is_hashed = request.caller.policy.hashes_uploads();
        let start = async {
            if let Some(stored) = info.attributes.take() {
                info.granted = request.caller.authorize_open(&info.location, options, true)?;
                info.extra_descriptors += UPLOAD_DESCRIPTORS + 2;
                let size = info.attributes.insert(plain.attributes(stored.clone())).size;
                if appends && size > 0 {
                    file.resume_at(stored.size).await.map_err(to_plain_error)?;
                }
                content.start_with_original(Original::new(stored, size, Some(file.clone())));
            } else if info.id.is_some()
                && self.own_uploads(request).values().any(|upload| {
                    upload
                        .status
                        .lock()
                        .staged
                        .as_ref()
                        .is_some_and(|file| file.open_result().id == info.id)
                })
            {
                return Err(StorageError::Busy(
                    "the file is still open through another handle".to_owned(),
                ));
            } else if info.resumed_size > 0 {
                let stored = intact_size(info.resumed_size);
                let staged = StagedFile::resume(self, file.clone(), stored, is_hashed).await?;
                // A stat has reported the larger size, and the client may append without naming an offset.
                if staged.length() != plain_size(stored) {
                    return Err(StorageError::Busy(
                        "the end of the interrupted upload was lost; resume it again".to_owned(),
                    ));
                }
                info.resumed_size = staged.length();
                content.start_with(staged);
            } else {
                content.start_with(StagedFile::new(file.clone(), cipher, is_hashed));
            }
            Ok(())
        };
        if let Err(error) = start.await {
            file.release(!matches!(error, StorageError::Unsupported(_))).await;
            return Err(error);
        }
        Ok(self.register(request, content, info, options.append))
    }

    /// Wraps a resumable upload that has been locked at `stored` bytes.
    pub(super) async fn open_resumable(
        &self,
        request: &Request,
        file: Arc<dyn File>,
        stored: u64,
    ) -> Result<Arc<dyn File>, StorageError> {
        let (mut info, is_hashed) = (file.open_result().clone(), request.caller.policy.hashes_uploads());
        let mut request = Request {
            mounted: info.location.mounted.clone(),
            ..request.clone()
        };
        request.caller.client = None;
        let staged = match stored {
            0 => StagedFile::new(file, self.new_cipher().await?, is_hashed),
            _ => StagedFile::resume(self, file, stored, is_hashed).await?,
        };
        (info.existing_size, info.resumed_size) = (info.existing_size.map(plain_size), staged.length());
        let mut content = Content::new(self, &request, &info, true);
        content.start_with(staged);
        Ok(self.register(&request, content, info, false))
    }

    fn register(&self, request: &Request, content: Content, info: OpenResult, appends: bool) -> Arc<dyn File> {
        let upload = Arc::new(Upload {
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
        Handle::open(upload, request, info, appends)
    }
}
