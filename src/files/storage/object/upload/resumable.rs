//! Uploads that are resumed by ID. One is locked while its record has a writer that shows signs of life.

use std::sync::Arc;
use std::time::Duration;

use argosy_model::path::VirtualPath;
use argosy_util::error::Message;

use super::Uploads;
use super::file::UploadFile;
use super::record::{Record, RecordFile, Resumable};
use super::writer::Mode;
use crate::limits::{MAX_RESUMABLE_TTL, MAX_RESUMABLE_UPLOADS};
use crate::types::Mark;
use crate::{Caller, Location, LockedUpload, NewUpload, OpenOptions, Request, StorageError, UploadState};

impl Uploads {
    pub async fn create_resumable(&self, request: &Request, id: u128, new: &NewUpload) -> Result<(), StorageError> {
        let caller = &request.caller;
        let location = Location::from(request.mounted.clone());
        caller.check_not_mount(&location, StorageError::IsFolder)?;
        let existing = self.existing_file(request).await?;
        caller.authorize_new_resumable(&location, new, existing.is_some())?;

        let prefix = self.resumable_records(caller);
        let records = self.client.list_below(&prefix, MAX_RESUMABLE_UPLOADS).await?;
        if records.len() >= MAX_RESUMABLE_UPLOADS {
            return Err(StorageError::Busy(Message::hinted(
                format!("the account has {MAX_RESUMABLE_UPLOADS} unfinished uploads"),
                "finish or cancel some first",
            )));
        }
        let mut file = self.new_record(request, &self.client.key_of(&request.mounted)?, existing.as_ref())?;
        file.key = self.resumable_key(caller, id);
        file.record.is_kept = true;
        file.record.is_released = true;
        file.record.resumable = Some(Resumable {
            path: new.path.clone(),
            length: new.length,
            overwrite: new.overwrite,
            metadata: new.metadata.clone(),
            mark: Mark::of(new),
            ttl: new.ttl.min(MAX_RESUMABLE_TTL),
        });
        file.save(&self.client).await.map(drop)
    }

    pub async fn has_resumable(&self, request: &Request, id: u128) -> Result<bool, StorageError> {
        Ok(self
            .client
            .head(&self.resumable_key(&request.caller, id))
            .await?
            .is_some())
    }

    pub async fn resumable_state(&self, request: &Request, id: u128) -> Result<Option<UploadState>, StorageError> {
        let found = self.load_unlocked(request, id).await?;
        Ok(found.map(|(file, resumable)| state(&file.record, resumable)))
    }

    pub async fn lock_resumable(
        self: &Arc<Self>,
        request: &Request,
        id: u128,
    ) -> Result<Option<LockedUpload>, StorageError> {
        let Some((file, resumable)) = self.load_unlocked(request, id).await? else {
            return Ok(None);
        };

        let caller = request.caller.clone();
        let mounted = caller.policy.locate(&resumable.path)?.filter(|mounted| {
            let is_same_key = self.client.key_of(mounted).is_ok_and(|key| key == file.record.target);
            is_same_key && mounted.storage.name == request.mounted.storage.name
        });
        let unmounted = || StorageError::Unsupported("the folder of this upload was moved or unmounted".into());
        let request = Request {
            mounted: mounted.ok_or_else(unmounted)?,
            caller,
        };

        let options = write_options(resumable.overwrite);
        let existing = self.existing_file(&request).await?;
        let granted = request
            .caller
            .authorize_reopen(&request.mounted.clone().into(), &options, false)?;
        let Some(file) = self.take_over(file).await? else {
            return Ok(None);
        };

        let state = state(&file.record, resumable);
        let (upload, info) = self.start(
            &request,
            &options,
            (file, Mode::New),
            granted,
            existing,
            Default::default(),
        );
        let file = UploadFile::open(upload, info, false);
        Ok(Some(LockedUpload {
            resumable: file.clone(),
            file,
            state,
        }))
    }

    pub async fn abort_resumable(&self, request: &Request, id: u128) -> Result<Option<VirtualPath>, StorageError> {
        let Some((file, resumable)) = self.load_unlocked(request, id).await? else {
            return Ok(None);
        };
        Ok(self.discard(file).await?.then_some(resumable.path))
    }

    pub async fn remove_mark(&self, request: &Request, id: u128) -> Result<(), StorageError> {
        Ok(self.client.delete(&self.resumable_key(&request.caller, id)).await?)
    }

    /// Reads the record of an upload. Returns `None` if it is locked.
    async fn load_unlocked(
        &self,
        request: &Request,
        id: u128,
    ) -> Result<Option<(RecordFile, Resumable)>, StorageError> {
        let now = self.environment.clock.now();
        let file = RecordFile::load(&self.client, &self.resumable_key(&request.caller, id)).await?;
        let file = file.filter(|file| file.record.is_kept && file.record.expires_at(Duration::ZERO) > now);
        let file = file.ok_or(StorageError::NotFound)?;
        let resumable = file.record.resumable.clone().ok_or(StorageError::NotFound)?;
        request.caller.authorize_resumable(&resumable.path)?;
        if resumable.mark == Mark::Set {
            return Err(StorageError::Exists);
        }
        Ok(file.record.is_interrupted(now).then_some((file, resumable)))
    }

    fn resumable_records(&self, caller: &Caller) -> String {
        format!("{}resumable/", self.owner_records(caller))
    }

    fn resumable_key(&self, caller: &Caller, id: u128) -> String {
        format!("{}{id:032x}", self.resumable_records(caller))
    }
}

fn write_options(overwrite: bool) -> OpenOptions {
    OpenOptions {
        write: true,
        create: true,
        exclusive: !overwrite,
        // Whether the upload will be scanned is not known before its last request.
        inspect: true,
        ..OpenOptions::default()
    }
}

fn state(record: &Record, resumable: Resumable) -> UploadState {
    UploadState {
        path: resumable.path,
        length: resumable.length,
        offset: record.stored.length(),
        metadata: resumable.metadata,
        expires_at: record.expires_at(Duration::ZERO),
    }
}
