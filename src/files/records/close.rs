//! Gives the content of an upload its name, before the upload is acknowledged.

use argosy_model::catalog::tables::file_records::{FileRecord, RecordChange, RecordId, Stage};
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use futures_util::future::join;

use crate::{Known, MAX_ATTEMPTS, Protocol, RecordError, Renamed, Storage, Table};

/// An upload that is being closed.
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
    /// Commits the record of `file`, whose content has been stored, or else publishes it. `may_replace` says whether it may
    /// take the name of any other file.
    ///
    /// # Errors
    /// After `NameTaken` the content is gone. After any other error, the file may be in its folder.
    pub async fn name(
        &self,
        file: &NewFile,
        may_replace: impl Fn() -> Result<bool, S::Error>,
    ) -> Result<Named, RecordError<S::Error>> {
        let added = self.add(file).await;
        self.conclude(file, added, may_replace).await
    }

    /// Like [`name`](Self::name), while `store` stores the content. The record must have no version, and may replace none
    /// whose content exists. Returns `None` if `store` says that it has not stored the content under its ID.
    pub async fn store_and_name(
        &self,
        file: &NewFile,
        store: impl Future<Output = Result<bool, S::Error>>,
        may_replace: impl Fn() -> Result<bool, S::Error>,
    ) -> Result<Option<Named>, RecordError<S::Error>> {
        let add = async {
            match self.storage.is_taken(&file.record.place.path).await {
                Ok(false) => self.add(file).await,
                Ok(true) | Err(_) => Ok(false),
            }
        };

        match join(store, add).await {
            (Ok(true), added) => self.conclude(file, added, may_replace).await.map(Some),
            (stored, _) => {
                // A record that stays has no effect, unless its content turns up.
                if let Some(known) = Known::get(&self.table.applied(), &file.id).filter(Known::is_open) {
                    self.table.propose(vec![known.withdrawal()]).await;
                }
                Ok(stored.and(Ok(None))?)
            }
        }
    }

    /// Returns whether `known` was committed ahead of its content, and that has not been stored so far.
    pub async fn lacks_content(&self, known: &Known) -> Result<bool, S::Error> {
        match known.record.stage.content() {
            Some(content) if known.record.version.is_none() => Ok(self.storage.find(content).await?.is_none()),
            _ => Ok(false),
        }
    }

    async fn conclude(
        &self,
        file: &NewFile,
        added: Result<bool, RecordError<S::Error>>,
        may_replace: impl Fn() -> Result<bool, S::Error>,
    ) -> Result<Named, RecordError<S::Error>> {
        let named = match added {
            Ok(true) => self.confirm(file).await.map(|()| Named::ByRecord),
            // The record may yet replace the earlier file, so the content stays. It may also publish the file a second time
            // if a move is interrupted, which is worth the risk only where uploads must go on without a quorum.
            Err(error) if file.replaced.is_some() || !self.storage.works_without_quorum() => return Err(error),
            Ok(false) | Err(_) => self.publish_at_close(file, may_replace).await,
        };

        if matches!(named, Err(RecordError::NameTaken)) {
            self.storage.remove(&file.content).await?;
        }
        named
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

    /// Checks that the record and the content have found each other, because either may have been alone for long.
    async fn confirm(&self, file: &NewFile) -> Result<(), RecordError<S::Error>> {
        let stage = || Known::get(&self.table.applied(), &file.id).map(|known| known.record.stage.clone());
        let is_late = file.started + self.archive_delay / 2 < self.storage.now();
        if !is_late && matches!(stage(), Some(Stage::Open { .. })) {
            return Ok(());
        }
        if !self.table.catch_up().await && is_late {
            return Err(RecordError::NoQuorum);
        }

        let has_content = self.storage.find(&file.content).await?.is_some();
        match stage() {
            Some(Stage::Published { .. }) => Ok(()),
            // It may have been archived for lack of a record.
            _ if is_late && !has_content => Err(RecordError::Contended),
            // After a failure, a listing finds the content.
            Some(Stage::Missing) => {
                let _ = self.adopt(&file.id, &file.content, file.record.clone()).await;
                Ok(())
            }
            // Another upload of the sender has replaced this one.
            Some(Stage::Withdrawn { .. } | Stage::Unacknowledged { .. }) | None if has_content => {
                Err(RecordError::NameTaken)
            }
            _ => Ok(()),
        }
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
                return self.confirm(file).await.map(|()| Named::ByRecord);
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
