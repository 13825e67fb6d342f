//! Deletes or archives a file that a client has downloaded completely.
//!
//! That needs two things: one handle has read every byte, and the protocol has seen the client finish in good order.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use argosy_events::FileVerb;
use argosy_model::catalog::{AfterDownload, DownloadAction, StoragePath};
use argosy_model::path::VirtualPath;
use argosy_storage::{ByteRanges, Location};
use argosy_util::task::spawn;
use parking_lot::Mutex;

use crate::context::{OpContext, is_mounted};
use crate::events::tracking::stored_at;
use crate::{Attributes, FileVersion, Move, VfsError};
use argosy_model::catalog::archive::ArchiveReason;

/// How long a file stays while the session that has downloaded it continues. rclone asks for the hash after the close,
/// on any of its connections, and deletes its own copy if the file is gone.
const GRACE_PERIOD: Duration = Duration::from_secs(5);

/// The downloads that are in their grace period.
pub(crate) type ConfirmedDownloads = Mutex<BTreeMap<StoragePath, PendingDownload>>;

/// A download to which `after_download` applies. Dropping it leaves the file where it is. Clones are cheap.
#[derive(Clone)]
pub struct PendingDownload(Arc<Download>);

struct Download {
    context: OpContext,
    location: Location,
    rule: AfterDownload,
    version: FileVersion,
    read: Mutex<ByteRanges>,
    /// Has a clone in each handle that has opened the file during the grace period.
    readers: Arc<()>,
}

/// Returns the rule that applies to `location` now.
fn rule(context: &OpContext, location: &Location) -> Option<AfterDownload> {
    let access = context
        .access()
        .ok()
        .filter(|access| is_mounted(access, &location.mounted) && !context.session.is_visitor())?;
    let rule = &access.mount_of(&location.mounted.path)?.after_download;
    rule.applies_to(&location.path).then(|| rule.clone())
}

impl PendingDownload {
    pub(crate) fn new(context: &OpContext, location: &Location, attributes: &Attributes) -> Option<Self> {
        Some(Self(Arc::new(Download {
            rule: rule(context, location)?,
            context: context.clone(),
            location: location.clone(),
            version: FileVersion::of(attributes),
            read: Mutex::default(),
            readers: Arc::default(),
        })))
    }

    /// Returns a value that extends the grace period of an earlier download of the file, for as long as it exists.
    pub(crate) fn hold_earlier(&self) -> Option<Arc<()>> {
        let confirmed = self.0.context.inner.confirmed_downloads.lock();
        Some(confirmed.get(&stored_at(&self.0.location)?)?.0.readers.clone())
    }

    pub(crate) fn note_read(&self, offset: u64, length: usize) {
        if length > 0 {
            self.0.read.lock().insert(offset, offset + length as u64);
        }
    }

    /// States that the client has received what was read. If that is the whole file, the rule is applied after a grace
    /// period, unless the file has changed by then. An event reports the result.
    pub fn confirm(self) {
        if self.0.read.lock().contiguous_len() < self.0.version.size {
            return;
        }

        let Some(key) = stored_at(&self.0.location) else {
            return;
        };
        {
            let mut confirmed = self.0.context.inner.confirmed_downloads.lock();
            if confirmed
                .get(&key)
                .is_some_and(|earlier| earlier.0.version == self.0.version)
            {
                return;
            }
            confirmed.insert(key.clone(), self.clone());
        }

        spawn(async move {
            let Download { context, readers, .. } = &*self.0;
            let _ = tokio::time::timeout(GRACE_PERIOD, context.session.ended()).await;
            while Arc::strong_count(readers) > 1 {
                tokio::time::sleep(GRACE_PERIOD).await;
            }

            self.0.apply().await;

            let mut confirmed = context.inner.confirmed_downloads.lock();
            if confirmed.get(&key).is_some_and(|last| Arc::ptr_eq(&last.0, &self.0)) {
                confirmed.remove(&key);
            }
        });
    }
}

impl Download {
    async fn apply(&self) {
        let context = self.context.for_new_operation();
        let path = &self.location.path;
        let rule = &self.rule;
        let mut target = None;
        let result = self.remove(rule, &mut target).await;

        if result != Err(VfsError::NotFound) {
            let verb = if rule.action == DownloadAction::Archive {
                FileVerb::Renamed
            } else {
                FileVerb::Deleted
            };
            let mut event = context.describe_resolved(verb, &self.location, result.as_ref().err());
            let details = &mut *event.details;
            details.target_storage_path = target
                .as_ref()
                .and_then(|target| self.location.mounted.storage_path(target));
            details.target_storage = target.as_ref().and(details.storage.clone());
            details.size = Some(self.version.size);
            details.after_download = true;
            event.path = path.clone();
            event.target = target;

            context.emit(event);
        }
    }

    /// Fails with `NotFound` if the version that was downloaded is gone. Sets `target` to its path in the archive.
    async fn remove(&self, rule: &AfterDownload, target: &mut Option<VirtualPath>) -> Result<(), VfsError> {
        let Location { mounted, path } = &self.location;
        let too_long = || VfsError::InvalidName("the path in the archive is too long".into());
        let stored = |path: &VirtualPath| mounted.storage_path(path).ok_or_else(too_long);
        let endpoint = self.context.inner.endpoint("after-download", &mounted.storage);

        let source = stored(path)?;
        if endpoint.version(&source).await? != Some(self.version) {
            return Err(VfsError::NotFound);
        }

        let Some(archive) = &rule.archive else {
            let keep = crate::Keep::As(ArchiveReason::Collected);
            return endpoint.remove(&source, self.version, true, keep).await.map(drop);
        };

        let plain = path
            .rebase(rule.path.as_ref().unwrap_or(&mounted.mount_point), archive)
            .ok_or_else(too_long)?;
        let time = self
            .context
            .inner
            .clock
            .now()
            .to_timestamp()
            .strftime("%Y%m%dT%H%M%S%3fZ-")
            .to_string();
        let dated = plain
            .parent()
            .unwrap_or_default()
            .join(&[time.as_bytes(), plain.file_name().unwrap_or_default()].concat());
        endpoint.create_parent(&stored(&plain)?).await?;

        for candidate in [plain].into_iter().chain(dated) {
            let how = Move {
                is_unused: false,
                version: Some(self.version),
            };
            match endpoint.rename(&source, &stored(target.insert(candidate))?, how).await {
                Err(VfsError::Exists) => {}
                result => return result,
            }
        }

        Err(VfsError::Exists)
    }
}
