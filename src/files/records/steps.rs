//! Hands a file over, and publishes or archives its content.

use argosy_model::catalog::tables::file_records::{FileRecord, RecordChange, Stage};
use argosy_model::path::{PathError, VirtualPath};

use crate::{Known, MAX_ATTEMPTS, Protocol, RecordError, Renamed, Storage, Table, handed_over};

/// Returns `name` in `folder`, with the end of `id` before its extension.
fn with_id(folder: &VirtualPath, name: &[u8], id: &str) -> Result<VirtualPath, PathError> {
    const MAX_STEM_BYTES: usize = 200;

    let name = String::from_utf8_lossy(name);
    let (stem, extension) = name.split_at(name.rfind('.').filter(|dot| *dot > 0).unwrap_or(name.len()));
    let stem = &stem[..stem.floor_char_boundary(MAX_STEM_BYTES)];

    folder.join(format!("{stem}-{}{extension}", &id[id.len().saturating_sub(8)..]).as_bytes())
}

impl<T: Table, S: Storage> Protocol<'_, T, S> {
    /// Hands an open file over. Returns `false` if its record has changed, as when the sender has just used the file.
    pub async fn hand_over(&self, known: &Known) -> Result<bool, RecordError<S::Error>> {
        #[cfg(feature = "injected-bugs")]
        if self.table.publishes_before_handover()
            && let Some(content) = known.record.stage.content()
        {
            self.storage.rename(content, &known.record.place.path, false).await?;
        }

        let record = FileRecord {
            stage: handed_over(&known.record.stage),
            ..FileRecord::clone(&known.record)
        };
        self.commit(vec![known.change_to(Some(record))]).await
    }

    /// Hands the file of the record `id` over and publishes it, so that any operation of the storage can be applied to it.
    pub async fn settle(&self, id: &str) -> Result<(), RecordError<S::Error>> {
        for _ in 0..MAX_ATTEMPTS {
            match Known::get(&self.table.applied(), id) {
                Some(known) if known.is_open() => self.hand_over(&known).await?,
                _ => return self.advance(id).await,
            };
        }
        Err(RecordError::Contended)
    }

    /// Publishes or archives the content of the record `id`, as its stage says.
    pub async fn advance(&self, id: &str) -> Result<(), RecordError<S::Error>> {
        for _ in 0..MAX_ATTEMPTS {
            let known = Known::get(&self.table.applied(), id);
            let Some(known) = known.filter(|known| known.record.stage.content().is_some() && !known.is_open()) else {
                return Ok(());
            };
            if !self.table.can_commit() {
                return Err(RecordError::NoQuorum);
            }

            let next = self.take_step(&known).await?;
            if self.commit(vec![known.change_to(next.clone())]).await?
                && let Some(record) = next
                && (record.stage != known.record.stage || record.place != known.record.place)
            {
                self.storage.report_step(&record);
            }
        }
        Err(RecordError::Contended)
    }

    /// Gives `content` the record `id`, unless it has one by now, and returns whether it did.
    ///
    /// The file is published if it may have been acknowledged, and is otherwise archived. `guess` is what the name of the
    /// content says about it, with the time at which that was stored.
    pub async fn adopt(
        &self,
        id: &str,
        content: &VirtualPath,
        guess: FileRecord,
    ) -> Result<bool, RecordError<S::Error>> {
        if !self.table.catch_up().await {
            return Ok(false);
        }
        let records = self.table.applied();
        let earlier = records.rows().get(id);
        if earlier.is_some_and(|record| record.stage != Stage::Missing) {
            return Ok(false);
        }
        let Some(file) = self.storage.find(content).await? else {
            return Ok(false);
        };

        let mut record = earlier.map_or_else(|| guess.clone(), |record| FileRecord::clone(record));
        let name = record.place.path.file_name().unwrap_or_default();
        let path = content.parent().unwrap_or_default().join(name);
        record.place.path = path.map_err(RecordError::InvalidName)?;
        record.place.storage = guess.place.storage;
        record.node = guess.node;
        record.version = Some(file.version);
        record.progress.size = file.size;

        let content = content.clone();
        record.stage = if earlier.is_some() || records.may_have_lost(record.progress.named) {
            Stage::HandedOver { content }
        } else {
            Stage::Unacknowledged { content }
        };

        let change = RecordChange {
            id: id.to_owned(),
            expected: earlier.map(|record| record.revision),
            record: Some(record),
        };
        self.commit(vec![change]).await
    }

    /// Changes the storage, and returns the record that says so.
    async fn take_step(&self, known: &Known) -> Result<Option<FileRecord>, RecordError<S::Error>> {
        match &known.record.stage {
            Stage::HandedOver { content } => return self.publish(known, content).await.map(Some),
            Stage::Unacknowledged { content } | Stage::Withdrawn { content } => {
                self.storage.archive(&known.record, content).await?
            }
            Stage::Open { .. } | Stage::Published { .. } | Stage::Missing => return Err(RecordError::Contended),
        }
        Ok(None)
    }

    async fn publish(&self, known: &Known, content: &VirtualPath) -> Result<FileRecord, RecordError<S::Error>> {
        let mut record = FileRecord::clone(&known.record);
        let path = &known.record.place.path;
        let size = record.progress.size;

        // Without a version, a file under the name cannot be this one.
        if record.version.is_none() {
            record.version = self.storage.find(content).await?.map(|found| found.version);
            if record.version.is_none() {
                record.stage = Stage::Missing;
            }
            return Ok(record);
        }

        if self.move_content(content, path, size).await? == Renamed::TargetExists {
            let folder = path.parent().unwrap_or_default();
            let free = with_id(&folder, path.file_name().unwrap_or_default(), &known.id);
            record.place.path = free.map_err(RecordError::InvalidName)?;
            return Ok(record);
        }

        // If the content is missing, an earlier attempt may have moved it.
        let found = self.storage.find(path).await?;
        record.version = found.filter(|found| found.size == size).map(|found| found.version);
        record.stage = match record.version {
            Some(_) => Stage::Published {
                is_handed_over: record.progress.has_arrived,
            },
            None => Stage::Missing,
        };
        Ok(record)
    }

    /// Gives `content` of `size` bytes the name `path`, or completes an earlier attempt to do so.
    async fn move_content(&self, content: &VirtualPath, path: &VirtualPath, size: u64) -> Result<Renamed, S::Error> {
        let renamed = self.storage.rename(content, path, false).await?;
        if renamed != Renamed::TargetExists {
            return Ok(renamed);
        }

        if self.storage.find(path).await?.is_none_or(|found| found.size != size) {
            return Ok(Renamed::TargetExists);
        }
        match self.storage.is_copy(path, content, size).await? {
            Some(true) => {}
            None if self.storage.find(content).await?.is_none() => return Ok(Renamed::SourceMissing),
            Some(false) | None => return Ok(Renamed::TargetExists),
        }

        // An interrupted copy may be on only one of Garage's sites, so it is made again. On NFS, both names can be links
        // to one file, which a rename leaves in place.
        let renamed = self.storage.rename(content, path, true).await?;
        self.storage.remove(content).await?;
        Ok(renamed)
    }
}
