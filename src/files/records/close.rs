//! Gives the content of an upload its name, before the upload is acknowledged.

use argosy_model::catalog::tables::file_records::{FileRecord, RecordChange, RecordId, Stage};
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;

use crate::{Known, MAX_ATTEMPTS, Protocol, RecordError, Renamed, Storage, Table};

/// An upload whose content has just been stored.
pub struct NewFile {
    /// The key of its record.
    pub id: RecordId,
    /// Where its content is.
    pub content: VirtualPath,
    /// Its record, at any stage.
    pub record: FileRecord,
    /// A time at which the content did not exist yet.
    pub started: UnixMillis,
    /// The record of the sender's open file that has had the name so far.
    pub replaced: Option<RecordId>,
}

/// How an upload has got its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Named {
    /// It has a record.
    ByRecord,
    /// It could get no record, and has been published.
    Published {
        /// The size of the file that it has replaced.
        replaced_size: Option<u64>,
    },
}

impl<T: Table, S: Storage> Protocol<'_, T, S> {
    /// Commits the record of `file`, or else publishes it. `may_replace` says whether it may take the name of any other file.
    ///
    /// # Errors
    /// After `NameTaken` the content is gone. After any other error, the file may be in its folder.
    pub async fn name(
        &self,
        file: &NewFile,
        may_replace: impl Fn() -> Result<bool, S::Error>,
    ) -> Result<Named, RecordError<S::Error>> {
        match self.add(file).await {
            Ok(true) => return self.check_not_archived(file).await.map(|()| Named::ByRecord),
            // The record may yet replace the earlier file, so the content stays.
            Err(error) if file.replaced.is_some() => return Err(error),
            Ok(false) | Err(_) => {}
        }

        let published = self.publish_at_close(file, may_replace).await;
        if matches!(published, Err(RecordError::NameTaken)) {
            self.storage.remove(&file.content).await?;
        }
        published
    }

    /// Returns `false` if another file has the name, or if there is no room.
    async fn add(&self, file: &NewFile) -> Result<bool, RecordError<S::Error>> {
        let stage = Stage::Open {
            content: file.content.clone(),
        };
        let addition = RecordChange {
            id: file.id.clone(),
            expected: None,
            record: Some(FileRecord {
                stage,
                ..file.record.clone()
            }),
        };

        for _ in 0..MAX_ATTEMPTS {
            let replaced = file.replaced.as_ref();
            let earlier = replaced.and_then(|id| Known::get(&self.table.applied(), id));
            let earlier = earlier.filter(|known| known.is_open() && known.record.place == file.record.place);

            let mut changes = Vec::from_iter(earlier.as_ref().map(Known::withdrawal));
            changes.push(addition.clone());
            if self.commit(changes).await? {
                return Ok(true);
            }

            // A listing may have found the content, and given it a record.
            if let Some(adopted) = Known::get(&self.table.applied(), &file.id) {
                return Ok(!matches!(adopted.record.stage, Stage::Unacknowledged { .. }));
            }
            if earlier.is_none() {
                break;
            }
        }
        Ok(false)
    }

    /// Fails if this node was paused for so long that another has archived the content.
    async fn check_not_archived(&self, file: &NewFile) -> Result<(), RecordError<S::Error>> {
        let is_late = file.started + self.archive_delay / 2 < self.storage.now();
        if is_late && self.storage.find(&file.content).await?.is_none() {
            return Err(RecordError::Contended);
        }
        Ok(())
    }

    async fn publish_at_close(
        &self,
        file: &NewFile,
        may_replace: impl Fn() -> Result<bool, S::Error>,
    ) -> Result<Named, RecordError<S::Error>> {
        let place = &file.record.place;
        if let Some(other) = Known::at(&self.table.applied(), place).filter(Known::is_unpublished) {
            // The commit has taken effect after all.
            if other.id == file.id {
                return Ok(Named::ByRecord);
            }
            if !may_replace()? {
                return Err(RecordError::NameTaken);
            }
            self.settle(&other.id).await?;
        }

        let replaced = if may_replace()? {
            self.storage.find(&place.path).await?
        } else {
            None
        };
        let renamed = self.storage.rename(&file.content, &place.path, replaced.is_some());
        match renamed.await? {
            Renamed::Done => Ok(Named::Published {
                replaced_size: replaced.map(|replaced| replaced.size),
            }),
            Renamed::TargetExists => Err(RecordError::NameTaken),
            Renamed::SourceMissing => Err(RecordError::Contended),
        }
    }
}
