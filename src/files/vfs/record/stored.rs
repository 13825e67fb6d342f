//! Runs the protocol of the records on one storage.

use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::StoragePath;
use argosy_model::catalog::archive::ArchiveReason;
use argosy_model::catalog::tables::file_records::{FileRecord, RecordId, Stage};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_records::{Protocol, RecordError, Renamed, Storage, StoredFile, Table};
use argosy_storage::names::ContentName;
use argosy_storage::{Archiver, FileType, Move};
use argosy_util::error::Explain;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::handover::FileArrival;
use super::stored_version;
use super::stray::ARCHIVE_DELAY;
use super::table::{Records, contended, no_quorum};
use crate::limits::BULK_READ_BYTES;
use crate::{Inner, Keep, SystemCaller, VfsError};

/// Names these steps in events.
pub(super) const JOB: &str = "handover";
/// A transfer no longer expects a file that is published later than this after its time.
const MAX_LATENESS: Duration = Duration::from_secs(10);

/// Converts an error of the protocol.
pub(super) fn explain(error: RecordError<VfsError>) -> VfsError {
    match error {
        RecordError::NoQuorum => no_quorum(),
        RecordError::Contended => contended(),
        RecordError::NameTaken => VfsError::Exists,
        RecordError::InvalidName(error) => VfsError::InvalidName(error.explain()),
        RecordError::Storage(error) => error,
    }
}

/// The files of one storage as they are stored, whatever their records say.
pub(super) struct Stored(SystemCaller);

impl Stored {
    pub fn protocol(&self) -> Protocol<'_, Records, Self> {
        Protocol {
            table: &self.0.inner.records,
            storage: self,
            archive_delay: ARCHIVE_DELAY,
        }
    }

    async fn remove_content(&self, content: &VirtualPath, archiver: Option<Arc<dyn Archiver>>) -> Result<(), VfsError> {
        let (backend, mut request) = self.0.stored_request(content)?;
        request.caller.archiver = archiver;

        match backend.remove_file(&request, None).await {
            Ok(true) | Err(VfsError::NotFound) => Ok(()),
            Ok(false) => Err(contended()),
            Err(error) => Err(error),
        }
    }

    async fn compare(&self, copy: &VirtualPath, content: &VirtualPath, size: u64) -> Result<bool, VfsError> {
        let open = async |path| {
            let (backend, request) = self.0.stored_request(path)?;
            backend.open_for_reading(&request).await
        };
        let copy = open(copy).await?;
        let content = open(content).await?;

        for offset in (0..size).step_by(BULK_READ_BYTES) {
            let copied = copy.read_bulk(offset, BULK_READ_BYTES).await?;
            if copied.as_ref() != content.read_bulk(offset, BULK_READ_BYTES).await?.as_ref() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Storage for Stored {
    type Error = VfsError;

    fn now(&self) -> UnixMillis {
        self.0.inner.clock.now()
    }

    fn works_without_quorum(&self) -> bool {
        self.0.backend.capabilities().changes_without_quorum
    }

    async fn find(&self, path: &VirtualPath) -> Result<Option<StoredFile>, VfsError> {
        let (backend, request) = self.0.stored_request(path)?;
        match backend.stat(&request, false).await {
            Ok(found) if found.file_type == FileType::File => Ok(Some(StoredFile {
                size: found.size,
                version: stored_version(&found),
            })),
            Ok(_) | Err(VfsError::NotFound | VfsError::NotFolder) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn is_taken(&self, path: &VirtualPath) -> Result<bool, VfsError> {
        let (backend, request) = self.0.stored_request(path)?;
        match backend.stat_target(&request).await {
            Err(VfsError::NotFound) => Ok(false),
            found => Ok(found?.file_type != FileType::Partial),
        }
    }

    async fn rename(&self, from: &VirtualPath, to: &VirtualPath, replaces: bool) -> Result<Renamed, VfsError> {
        let (backend, request) = self.0.stored_request(from)?;
        let request = self.0.keeping(request, Keep::replaced_if(replaces), Some(to)).await;
        let (_, target) = self.0.stored_request(to)?;
        let how = Move {
            is_unused: replaces,
            version: None,
        };

        match backend.move_file(&request, &target.mounted, how).await {
            Err(VfsError::Exists) => Ok(Renamed::TargetExists),
            Err(VfsError::NotFound) => Ok(Renamed::SourceMissing),
            moved => moved.map(|()| Renamed::Done),
        }
    }

    async fn remove(&self, content: &VirtualPath) -> Result<(), VfsError> {
        self.remove_content(content, None).await
    }

    async fn is_copy(&self, copy: &VirtualPath, content: &VirtualPath, size: u64) -> Result<Option<bool>, VfsError> {
        match self.compare(copy, content, size).boxed().await {
            Err(VfsError::NotFound) => Ok(None),
            compared => compared.map(Some),
        }
    }

    async fn archive(&self, record: &FileRecord, content: &VirtualPath) -> Result<(), VfsError> {
        let keep = match record.stage {
            Stage::Withdrawn { .. } if record.progress.size == 0 => Keep::Never,
            Stage::Withdrawn { .. } => Keep::As(ArchiveReason::Withdrawn),
            _ => Keep::AlwaysAs(ArchiveReason::Refused),
        };
        let name = ContentName::parse(content.file_name().unwrap_or_default());
        let tracking_id = record.tracking_id.clone().or(name.map(|name| name.id.to_owned()));

        let archiver = self
            .0
            .archiver(keep, record.place.clone(), tracking_id, Some(record.sender_id));
        self.remove_content(content, Some(archiver)).await
    }

    fn report_step(&self, record: &FileRecord) {
        let vfs = &self.0.inner;
        let place = &record.place;

        match record.stage {
            Stage::Published { .. } if record.progress.has_arrived => {
                let time = vfs.handover_time(record);
                if time.is_some_and(|time| time + MAX_LATENESS < self.now()) {
                    vfs.announce_arrival(&place.storage, FileArrival::from(place.path.clone()));
                } else {
                    vfs.announce_progress(record);
                }
            }
            Stage::HandedOver { .. } => {
                tracing::warn!(%place, "renamed an upload, because another file has taken its name")
            }
            Stage::Missing => tracing::warn!(%place, "an upload is no longer on its storage"),
            _ => {}
        }
    }
}

impl Inner {
    /// Fails with `NotFound` if the storage has been deleted.
    pub(super) fn stored(self: &Arc<Self>, storage: &Name) -> Result<Stored, VfsError> {
        let view = (self.view)();
        let storage = view.storages.get(storage).ok_or(VfsError::NotFound)?;
        // A copy finds the uploads that its backup lacks. The storage still refuses every change.
        if storage.spec.read_only && !view.operational.may_be_copy() {
            return Err(VfsError::Forbidden("the storage is read-only".into()));
        }
        Ok(Stored(self.for_job(JOB, storage)))
    }

    /// Hands the file of the record `id` over and publishes it, so that any operation of the storage can be applied to it.
    /// Content that has no name is archived instead.
    pub(crate) fn settle<'a>(self: &'a Arc<Self>, id: &'a RecordId) -> BoxFuture<'a, Result<(), VfsError>> {
        async move {
            let _turn = self.records.take_turn(id).await;
            match self.records.get(id) {
                Some(known) if known.record.stage.content().is_some() => {
                    let stored = self.stored(&known.record.place.storage)?;
                    stored.protocol().settle(id).await.map_err(explain)
                }
                _ => Ok(()),
            }
        }
        .boxed()
    }

    /// Archives the content of the withdrawn files in `folder` now. Returns whether there were any.
    pub(super) async fn delete_withdrawn(self: &Arc<Self>, folder: &StoragePath) -> Result<bool, VfsError> {
        let records = self.records.applied();
        let is_withdrawn =
            |record: &FileRecord| matches!(record.stage, Stage::Withdrawn { .. }) && record.place.is_within(folder);
        let withdrawn = Vec::from_iter(records.rows().iter().filter(|(_, record)| is_withdrawn(record)));

        for (id, _) in &withdrawn {
            self.settle(id).await?;
        }
        Ok(!withdrawn.is_empty())
    }
}
