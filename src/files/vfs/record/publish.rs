//! Takes the next step of one record. Any node may do so at any time, and may repeat a step that was interrupted.
//!
//! A file is published once, because its content is moved. In a bucket, that is a copy and a deletion. Nothing takes the
//! copy away before the record says that both are done.

use std::sync::Arc;
use std::time::Duration;

use argosy_events::Event;
use argosy_model::catalog::StoragePath;
use argosy_model::catalog::tables::file_records::{FileRecord, RecordId, Stage};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_storage::{Attributes, FileType, Move};
use argosy_util::error::Explain;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::handover::FileArrival;
use super::sender::handed_over;
use super::stored_version;
use super::table::{Known, MAX_ATTEMPTS, contended, no_quorum};
use crate::limits::BULK_READ_BYTES;
use crate::storages::archive;
use crate::{Inner, SystemCaller, VfsError};

/// Names these steps in events.
pub(super) const JOB: &str = "handover";
/// The folder in the default archive for content that was never acknowledged.
const UNACKNOWLEDGED_FOLDER: &str = "unacknowledged-uploads";
/// A transfer no longer expects a file that is published later than this after its time.
const MAX_LATENESS: Duration = Duration::from_secs(10);

/// The files of one storage as they are stored, whatever their records say.
pub(super) struct Stored(SystemCaller);

impl Stored {
    /// Returns the attributes of what is at `path`, if anything is.
    pub async fn find(&self, path: &VirtualPath) -> Result<Option<Attributes>, VfsError> {
        let (backend, request) = self.0.stored_request(path)?;
        match backend.stat(&request, false).await {
            Err(VfsError::NotFound | VfsError::NotFolder) => Ok(None),
            found => found.map(|found| Some(found).filter(|found| found.file_type != FileType::Partial)),
        }
    }

    pub async fn rename(&self, from: &VirtualPath, to: &VirtualPath, replaces: bool) -> Result<(), VfsError> {
        let (backend, request) = self.0.stored_request(from)?;
        let (_, target) = self.0.stored_request(to)?;
        let how = Move {
            is_unused: replaces,
            version: None,
        };
        backend.move_file(&request, &target.mounted, how).await
    }

    pub async fn remove(&self, path: &VirtualPath) -> Result<(), VfsError> {
        let (backend, request) = self.0.stored_request(path)?;
        match backend.remove_file(&request, None).await {
            Ok(true) | Err(VfsError::NotFound) => Ok(()),
            Ok(false) => Err(contended()),
            Err(error) => Err(error),
        }
    }

    /// Returns whether `copy` is a file with the same bytes as `content`, which has `size` of them.
    async fn is_copy(&self, copy: &VirtualPath, content: &VirtualPath, size: u64) -> Result<bool, VfsError> {
        let found = self.find(copy).await?;
        if found.is_none_or(|found| found.file_type != FileType::File || found.size != size) {
            return Ok(false);
        }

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

    /// Gives `content` the name `path`. Fails with `Exists` if another file has it, and with `NotFound` if the content is gone.
    async fn publish(&self, content: &VirtualPath, path: &VirtualPath, size: u64) -> Result<(), VfsError> {
        match self.rename(content, path, false).await {
            Err(VfsError::Exists) if self.is_copy(path, content, size).await? => {}
            result => return result,
        }

        // An interrupted copy may be on only one of Garage's sites, so it is made again. On NFS, both names can be links
        // to one file, which a rename leaves in place.
        self.rename(content, path, true).await?;
        self.remove(content).await
    }
}

/// Returns `path` with the end of `id` before its extension.
fn with_id(path: &VirtualPath, id: &str) -> Result<VirtualPath, VfsError> {
    const MAX_STEM_BYTES: usize = 200;

    let name = String::from_utf8_lossy(path.file_name().unwrap_or_default());
    let (stem, extension) = name.split_at(name.rfind('.').filter(|dot| *dot > 0).unwrap_or(name.len()));
    let stem = &stem[..stem.floor_char_boundary(MAX_STEM_BYTES)];

    let name = format!("{stem}-{}{extension}", &id[id.len().saturating_sub(8)..]);
    let renamed = path.parent().unwrap_or_default().join(name.as_bytes());
    renamed.map_err(|error| VfsError::InvalidName(error.explain()))
}

impl Inner {
    /// Fails with `NotFound` if the storage has been deleted.
    pub(super) fn stored(self: &Arc<Self>, storage: &Name) -> Result<Stored, VfsError> {
        let view = (self.view)();
        let storage = view.storages.get(storage).ok_or(VfsError::NotFound)?;
        if storage.spec.read_only {
            return Err(VfsError::Forbidden("the storage is read-only".into()));
        }
        Ok(Stored(self.for_job(JOB, storage)))
    }

    /// Hands the file of the record `id` over and publishes it, so that any operation of the storage can be applied to it.
    pub(crate) fn settle<'a>(self: &'a Arc<Self>, id: &'a RecordId) -> BoxFuture<'a, Result<(), VfsError>> {
        async move {
            let hand_over = |record: &FileRecord| {
                let stage = handed_over(&record.stage);
                matches!(record.stage, Stage::Open { .. }).then(|| FileRecord {
                    stage,
                    ..record.clone()
                })
            };
            self.records.update(id, hand_over).await?;
            self.advance(id).await
        }
        .boxed()
    }

    /// Deletes the content of the withdrawn files in `folder` now. Returns whether there were any.
    pub(super) async fn delete_withdrawn(self: &Arc<Self>, folder: &StoragePath) -> Result<bool, VfsError> {
        let records = self.records.shared();
        let is_withdrawn =
            |record: &FileRecord| matches!(record.stage, Stage::Withdrawn { .. }) && record.place.is_within(folder);
        let withdrawn = Vec::from_iter(records.rows().iter().filter(|(_, record)| is_withdrawn(record)));

        for (id, _) in &withdrawn {
            self.advance(id).await?;
        }
        Ok(!withdrawn.is_empty())
    }

    /// Publishes, deletes or archives the content of the record `id`, as its stage says.
    pub(super) async fn advance(self: &Arc<Self>, id: &RecordId) -> Result<(), VfsError> {
        let _turn = self.records.take_turn(id).await;

        for _ in 0..MAX_ATTEMPTS {
            let Some(known) = self.records.get(id) else {
                return Ok(());
            };
            let record = &known.record;
            if record.stage.content().is_none() || matches!(record.stage, Stage::Open { .. }) {
                return Ok(());
            }
            if !self.records.can_commit() {
                return Err(no_quorum());
            }

            let next = match self.stored(&record.place.storage) {
                Err(VfsError::NotFound) => None,
                stored => self.take_step(&stored?, &known).await?,
            };
            if self.records.commit(vec![known.change_to(next.clone())]).await?
                && let Some(record) = next
            {
                self.report_step(&record);
            }
        }
        Err(contended())
    }

    /// Changes the storage, and returns the record that says so.
    async fn take_step(&self, stored: &Stored, known: &Known) -> Result<Option<FileRecord>, VfsError> {
        let mut record = FileRecord::clone(&known.record);
        let size = record.progress.size;

        match &known.record.stage {
            Stage::HandedOver { content } => match stored.publish(content, &record.place.path, size).await {
                Err(VfsError::Exists) => record.place.path = with_id(&record.place.path, &known.id)?,
                // An earlier attempt may have moved the content.
                Ok(()) | Err(VfsError::NotFound) => {
                    let found = stored.find(&record.place.path).await?;
                    record.version = found.filter(|found| found.size == size).as_ref().map(stored_version);
                    record.stage = match record.version {
                        Some(_) => Stage::Published {
                            is_handed_over: record.progress.has_arrived,
                        },
                        None => Stage::Missing,
                    };
                }
                Err(error) => return Err(error),
            },
            Stage::Withdrawn { content } => return stored.remove(content).await.map(|()| None),
            Stage::Unacknowledged { content } => return self.archive(stored, known, content).await.map(|()| None),
            Stage::Open { .. } | Stage::Published { .. } | Stage::Missing => {}
        }
        Ok(Some(record))
    }

    fn report_step(&self, record: &FileRecord) {
        let place = &record.place;
        match record.stage {
            Stage::Published { .. } if record.progress.has_arrived => {
                let time = self.handover_time(record);
                if time.is_some_and(|time| time + MAX_LATENESS < self.clock.now()) {
                    self.announce_arrival(&place.storage, FileArrival::from(place.path.clone()));
                } else {
                    self.announce_progress(record);
                }
            }
            Stage::HandedOver { .. } => {
                tracing::warn!(%place, "renamed an upload, because another file has taken its name")
            }
            Stage::Missing => tracing::warn!(%place, "an upload is no longer on its storage"),
            _ => {}
        }
    }

    async fn archive(&self, stored: &Stored, known: &Known, content: &VirtualPath) -> Result<(), VfsError> {
        let place = &known.record.place;
        let folder = archive::folder(&VirtualPath::root(), UNACKNOWLEDGED_FOLDER, self.clock.now());
        let path = folder.and_then(|folder| folder.join(place.path.file_name().unwrap_or_default()));
        let path = with_id(
            &path.map_err(|error| VfsError::InvalidName(error.explain()))?,
            &known.id,
        )?;

        stored.0.create_folder_all(&path.parent().unwrap_or_default()).await?;
        match stored.publish(content, &path, known.record.progress.size).await {
            Err(VfsError::NotFound) => return Ok(()),
            moved => moved?,
        }

        self.journal.record(Event::JobFileCreated {
            job: JOB.to_owned(),
            storage: place.storage.clone(),
            path,
            size: known.record.progress.size,
        });
        Ok(())
    }
}
