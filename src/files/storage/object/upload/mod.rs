//! Writes files to an object storage.
//!
//! A file that fits in one part is published with one request. A larger one is a multipart upload: on S3 directly to its
//! key, and otherwise to the staging folder, from which it is copied. That is necessary if it must be inspected first,
//! on Azure because publishing a blob discards the blocks of other uploads to its name, and on GCS because completing
//! an upload takes no condition. It is also necessary on a store without conditional writes, because Garage aborts a
//! multipart upload when its key is written or deleted. A file that is stored under its ID has a key of its own beside
//! its target.
//!
//! | Key in the staging folder | Content |
//! |---|---|
//! | `uploads/OWNER/FOLDER/NAME/ID` | The record of an upload that is resumed by name. The first three are hashes. |
//! | `uploads/OWNER/resumable/ID` | The record of an upload that is resumed by ID. |
//! | `upload-data/ID/...` | Data after the last part, and the assembled upload. |

pub(super) mod buffer;
mod clean;
mod content;
mod file;
mod record;
mod resumable;
mod stream;
#[cfg(test)]
mod tests;
pub(super) mod transfer;
mod writer;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use argosy_model::health::Coordination;
use argosy_util::crypto::sha256;
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream as streams};
use parking_lot::Mutex;

use self::file::{Upload, UploadFile};
use self::record::{Original, Record, RecordFile, Stored, random_name};
use self::stream::PartStream;
use self::writer::{Mode, NameGuards, Status, Writer};
use super::cache::Lookup;
use super::client::{Client, ObjectError, ObjectVersion, folder_prefix};
use super::coordinator::Purpose;
use super::download::Reader;
use super::request::Condition;
use super::tree::{Node, parent};
use crate::backend::{Unfinished, excess_uploads};
use crate::limits::{MAX_ATTEMPTS, MAX_STAGED_FILES};
use crate::{
    AttributeChange, Attributes, Caller, Entry, Environment, ExistingFile, FileState, Granted, HiddenUpload, Location,
    OpenOptions, OpenResult, Request, StorageError, WritableFile,
};

/// The folder in the staging folder that holds the records.
pub(super) const RECORD_FOLDER: &str = "uploads";
/// Records that are read at the same time.
const CONCURRENT_READS: usize = 8;
/// How long a call waits for an upload on this node that is being closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a rename waits for the client to close the file. sshfs closes it shortly after the program has.
const RENAME_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a node remembers that an owner has no records, which saves a request for each small upload.
const ABSENCE_TTL: Duration = Duration::from_secs(2);

/// A change at a key that makes interrupted uploads obsolete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyChange {
    /// An upload was published, so the file is certainly a new one.
    Published,
    /// A file was renamed to the key. It may be the one that was there before.
    Renamed,
    FolderRemoved,
}

/// The uploads to one storage.
pub struct Uploads {
    client: Arc<Client>,
    environment: Environment,
    /// The uploads that are open on this node, by key and in the order in which they were opened.
    open: Mutex<BTreeMap<String, Vec<Weak<Upload>>>>,
    /// When each owner was found to have no records.
    absences: Mutex<HashMap<Arc<str>, Instant>>,
}

impl Uploads {
    pub fn new(client: Arc<Client>, environment: Environment) -> Arc<Self> {
        Arc::new(Self {
            client,
            environment,
            open: Mutex::default(),
            absences: Mutex::default(),
        })
    }

    /// Returns whether the store is known to enforce conditions itself.
    pub fn needs_no_claims(&self) -> bool {
        self.client.coordination.get() == Some(&Coordination::Store)
    }

    /// Opens a file for writing.
    pub async fn open(
        self: &Arc<Self>,
        request: &Request,
        options: &OpenOptions,
    ) -> Result<Arc<dyn WritableFile>, StorageError> {
        let caller = &request.caller;
        let location = Location::from(request.mounted.clone());
        caller.check_not_mount(&location, StorageError::IsFolder)?;
        if let Some(file) = self.open_own(request, options)? {
            return Ok(file);
        }
        let key = self.client.key_of(&request.mounted)?;
        let is_exclusive = options.create && options.exclusive;

        // The lookup follows, and so finds the file of an upload whose reservation has just ended.
        let mut guards = NameGuards::default();
        let may_create = options.create && caller.authorize_open(&location, options, false).is_ok();
        if may_create && is_exclusive {
            guards.reservation = self.client.reserve_name(&key, &caller.owner).await?;
        }
        // If the key is free under its claim, a small file need not be staged and copied.
        if may_create && !options.is_stored_by_id && self.client.is_coordinated().await? {
            let claim = self.client.try_claim(&key, Purpose::Change).boxed().await;
            guards.claim = claim.map(|claim| (claim, Instant::now()));
        }

        for _ in 0..MAX_ATTEMPTS {
            // The records are read first. An upload that is published in between is then seen as a file.
            let records = if options.starts_new_file() {
                Vec::new()
            } else {
                self.records_of(caller, &key).await?
            };
            let existing = match self.client.cache.take_lookup(caller, &key) {
                // This is the same as if the file had been opened at the time of the lookup.
                Some(Lookup::Missing) if options.truncate && may_create && !is_exclusive && guards.claim.is_none() => {
                    self.client.check_parent(&request.mounted).await.map(|()| None)?
                }
                _ => self.existing_file(request).await?,
            };
            match (&existing, &mut guards.claim) {
                (None, Some((claim, _))) => claim.is_key_free = true,
                _ => guards.claim = None,
            }
            if existing.is_some() && is_exclusive {
                return Err(StorageError::Exists);
            }
            let granted = caller.authorize_open(&location, options, existing.is_some())?;
            self.client.check_conditions_available().await?;
            let (file, mode) = match (&existing, records.last()) {
                (Some(original), _) if !options.truncate => {
                    let hidden_upload = self.hidden_by(original, &records).await?;
                    return Ok(Arc::new(ExistingFile(OpenResult {
                        hidden_upload,
                        ..OpenResult::new(location, granted, Some(original.attributes()))
                    })));
                }
                (None, Some(file)) => match self.take_over(file.clone()).await? {
                    Some(file) => (file, Mode::Resumed),
                    None => continue,
                },
                (None, None) if !options.create => return Err(StorageError::NotFound),
                _ => (self.new_record(request, &key, existing.as_ref())?, Mode::New),
            };
            let (upload, info) = self.start(request, options, (file, mode), granted, existing, guards);
            let mut open = self.open.lock();
            open.retain(|_, uploads| {
                uploads.retain(|upload| upload.strong_count() > 0);
                !uploads.is_empty()
            });
            let file = UploadFile::open(upload.clone(), info, options.append);
            open.entry(key).or_default().push(Arc::downgrade(&upload));
            return Ok(file);
        }
        Err(StorageError::TakenOver)
    }

    /// Returns the newest interrupted upload among `records` that was to replace `existing`.
    async fn hidden_by(
        &self,
        existing: &ObjectVersion,
        records: &[RecordFile],
    ) -> Result<Option<HiddenUpload>, ObjectError> {
        let now = self.environment.clock.now();
        for RecordFile { record, .. } in records.iter().rev() {
            if !record.is_interrupted(now) {
                continue;
            }

            let is_unchanged = record
                .original
                .as_ref()
                .is_some_and(|original| original.etag == existing.etag);
            if is_unchanged || record.is_original_at_target(&self.client).await? {
                return Ok(Some(HiddenUpload {
                    size: record.stored.length(),
                    only_at: None,
                }));
            }
        }
        Ok(None)
    }

    /// Opens another handle of the client's own upload, if it has one at the path and does not start a new one.
    pub fn open_own(
        &self,
        request: &Request,
        options: &OpenOptions,
    ) -> Result<Option<Arc<dyn WritableFile>>, StorageError> {
        let upload = match self.own(request) {
            Some(_) if options.create && options.exclusive => return Err(StorageError::Exists),
            Some(upload) if !options.truncate => upload,
            _ => return Ok(None),
        };
        let location = Location::from(request.mounted.clone());
        let granted = request.caller.authorize_reopen(&location, options, false)?;
        let info = OpenResult {
            resumed_size: upload.attributes().size,
            is_resumed: upload.is_resumed,
            ..OpenResult::new(location, granted, None)
        };
        Ok(Some(UploadFile::open(upload, info, options.append)))
    }

    /// Returns the attributes of the client's own upload at the path.
    pub fn own_attributes(&self, request: &Request) -> Option<Attributes> {
        self.own(request).map(|upload| upload.attributes())
    }

    /// Changes the attributes of the client's own upload at the path. Returns `false` if there is none.
    pub async fn set_own_attributes(&self, request: &Request, change: &AttributeChange) -> Result<bool, StorageError> {
        let Some(upload) = self.own(request) else {
            return Ok(false);
        };
        request.authorize_upload_attributes(change)?;
        upload.set_attributes(change).await.map(|()| true)
    }

    /// Discards the client's own upload at the path. Returns `false` if there is none.
    pub async fn remove_own(&self, request: &Request) -> bool {
        let Some(upload) = self.own(request) else {
            return false;
        };
        upload.fail(&StorageError::Unsupported(
            "the file was removed before it was closed".into(),
        ));
        upload.release(false).await;
        true
    }

    /// Fails if the client has an upload at the path or below it that it does not close shortly.
    pub async fn check_closed(&self, request: &Request) -> Result<(), StorageError> {
        let key = self.client.key_of(&request.mounted)?;
        let below = self
            .open_below(&folder_prefix(&key))
            .into_iter()
            .map(|(_, upload)| upload);
        for upload in self.open_at(&key).into_iter().chain(below) {
            if is_own(&upload, &request.caller) && !wait_for_end(&upload, RENAME_TIMEOUT).await {
                return Err(StorageError::unsupported("renaming a file before its upload is closed"));
            }
        }
        Ok(())
    }

    /// Returns the client's own uploads in the folder at the path.
    pub fn own_entries(&self, request: &Request) -> Result<Vec<Entry>, StorageError> {
        let prefix = folder_prefix(&self.client.key_of(&request.mounted)?);
        let mut uploads = self.open_below(&prefix);
        uploads.retain(|(name, upload)| !name.contains('/') && is_own(upload, &request.caller));
        Ok(entries(
            uploads.into_iter().map(|(name, upload)| (name, upload.attributes())),
        ))
    }

    /// Returns the attributes of the owner's interrupted upload at the path.
    pub async fn partial_attributes(&self, request: &Request) -> Result<Option<Attributes>, StorageError> {
        let records = self
            .records_of(&request.caller, &self.client.key_of(&request.mounted)?)
            .await?;
        Ok(records.last().and_then(|file| self.visible(&file.record)))
    }

    /// Returns the owner's interrupted uploads in the folder at the path.
    pub async fn partial_entries(&self, request: &Request) -> Result<Vec<Entry>, StorageError> {
        let key = self.client.key_of(&request.mounted)?;
        let records = self.records(&self.folder_records(&request.caller, &key)).await?;
        Ok(entries(records.iter().filter_map(|RecordFile { record, .. }| {
            Some((record.target.rsplit('/').next()?.to_owned(), self.visible(record)?))
        })))
    }

    /// Removes the owner's interrupted uploads at the path. Returns `false` if there are none.
    pub async fn remove_partial(&self, request: &Request) -> Result<bool, StorageError> {
        let mut records = self
            .records_of(&request.caller, &self.client.key_of(&request.mounted)?)
            .await?;
        records.retain(|file| self.visible(&file.record).is_some());
        for file in &records {
            file.remove(&self.client).await?;
        }
        Ok(!records.is_empty())
    }

    /// Removes the owner's interrupted uploads to `key`, which has new content, or into that folder, which is gone.
    /// They would otherwise reappear later. One whose old file was renamed back is kept. Failures are ignored.
    pub async fn remove_interrupted(&self, caller: &Caller, key: &str, change: KeyChange) {
        let removal = async {
            if !self.may_have_records(caller).await? {
                return Ok(());
            }

            let prefix = if change == KeyChange::FolderRemoved {
                self.folder_records(caller, key)
            } else {
                self.file_records(caller, key)
            };
            for mut file in self.records(&prefix).await? {
                if change == KeyChange::Renamed && file.record.is_original_at_target(&self.client).await? {
                    continue;
                }
                if file.record.is_released {
                    file.remove(&self.client).await?;
                } else {
                    // If its writer is alive, it reverses this with its next save and can still publish.
                    file.record.is_kept = false;
                    file.save(&self.client).await?;
                }
            }
            Ok::<_, StorageError>(())
        };

        if let Err(error) = removal.await {
            tracing::debug!(%error, "left an interrupted upload to the cleanup");
        }
    }

    /// Returns whether the owner may have any unfinished upload. A node remembers for a moment that it has none.
    async fn may_have_records(&self, caller: &Caller) -> Result<bool, ObjectError> {
        let checked_at = self.absences.lock().get(&caller.owner).copied();
        if checked_at.is_some_and(|time| time.elapsed() < ABSENCE_TTL) {
            return Ok(false);
        }
        if !self.client.list_below(&self.owner_records(caller), 1).await?.is_empty() {
            return Ok(true);
        }

        let mut absences = self.absences.lock();
        absences.retain(|_, time| time.elapsed() < ABSENCE_TTL);
        absences.insert(caller.owner.clone(), Instant::now());
        Ok(false)
    }

    /// See [`Backend::trim_partials`](crate::Backend::trim_partials).
    pub async fn trim(&self, caller: &Caller, max_bytes: u64) -> Result<(), StorageError> {
        let now = self.environment.clock.now();
        let files = self
            .records(&self.owner_records(caller))
            .await?
            .into_iter()
            .map(|file| {
                let record = &file.record;
                (
                    Unfinished {
                        size: record.stored.length(),
                        changed: record.updated,
                        is_open: !record.is_interrupted(now),
                    },
                    file,
                )
            });
        for file in excess_uploads(files.collect(), max_bytes) {
            self.discard(file).await?;
        }

        Ok(())
    }

    /// Returns the file at a path to which a file can be written.
    async fn existing_file(&self, request: &Request) -> Result<Option<ObjectVersion>, StorageError> {
        let (node, parent) = tokio::join!(
            self.client.lookup_target(&request.mounted),
            self.client.check_parent(&request.mounted)
        );
        match node? {
            Some(Node::File(object)) => Ok(Some(object)),
            Some(Node::Folder(_)) => Err(StorageError::IsFolder),
            None => parent.map(|()| None),
        }
    }

    fn new_record(
        &self,
        request: &Request,
        key: &str,
        existing: Option<&ObjectVersion>,
    ) -> Result<RecordFile, StorageError> {
        let record = Record {
            id: random_name()?,
            target: key.to_owned(),
            original: existing.map(|object| Original {
                etag: object.etag.clone(),
                size: object.size,
                mark: None,
            }),
            writer: random_name()?,
            is_kept: request.mounted.storage.spec.keep_partial_uploads,
            updated: self.environment.clock.now(),
            is_released: false,
            is_closed: false,
            multipart: None,
            reserved: 0,
            stored: Stored::default(),
            header: Vec::new(),
            resumable: None,
        };
        Ok(RecordFile {
            key: format!("{}{}", self.file_records(&request.caller, key), record.id),
            record,
            version: Condition::Absent,
        })
    }

    /// Removes an upload. Returns `false` if its record has changed since it was read.
    async fn discard(&self, file: RecordFile) -> Result<bool, StorageError> {
        let Some(file) = self.take_over(file).await? else {
            return Ok(false);
        };
        file.remove(&self.client).await?;
        Ok(true)
    }

    /// Becomes the writer of an upload. Returns `None` if its record has changed since it was read.
    async fn take_over(&self, mut file: RecordFile) -> Result<Option<RecordFile>, StorageError> {
        let record = &mut file.record;
        record.writer = random_name()?;
        record.is_released = false;
        record.updated = self.environment.clock.now();

        match file.save(&self.client).await {
            Err(StorageError::TakenOver) => Ok(None),
            version => version.map(|version| Some(RecordFile { version, ..file })),
        }
    }

    fn start(
        self: &Arc<Self>,
        request: &Request,
        options: &OpenOptions,
        (file, mode): (RecordFile, Mode),
        granted: Granted,
        existing: Option<ObjectVersion>,
        guards: NameGuards,
    ) -> (Arc<Upload>, OpenResult) {
        let clock = self.environment.clock.clone();
        let caller = request.caller.clone();

        let info = OpenResult {
            existing_size: existing.map(|object| object.size),
            resumed_size: file.record.stored.length(),
            is_resumed: matches!(mode, Mode::Resumed),
            ..OpenResult::new(request.mounted.clone().into(), granted, None)
        };

        let status = Status {
            size: 0,
            modified: clock.now(),
            state: FileState::Staged,
            failure: None,
            writers: 0,
        };

        // With its hash, a transfer need not read a file that it copies within the bucket.
        let may_be_copied = options.is_stored_by_id && !request.mounted.storage.spec.encryption.enabled;
        let is_hashed = caller.policy.hashes_uploads() || may_be_copied;

        let writer = Writer {
            uploads: self.clone(),
            location: info.location.clone(),
            status: Arc::new(Mutex::new(status)),
            stream: PartStream::new(self.client.clone(), clock, file, options.inspect, is_hashed),
            caller,
            mode,
            is_exclusive: options.create && options.exclusive,
            guards,
            end: 0,
            is_sealed: false,
            is_promised: false,
            reader: None,
            outcome: None,
        };

        (Upload::start(writer), info)
    }

    fn reader(&self, object: ObjectVersion) -> Reader {
        Reader::new(self.client.clone(), object, self.environment.buffers.clone())
    }

    fn own(&self, request: &Request) -> Option<Arc<Upload>> {
        let uploads = self.open_at(&self.client.key_of(&request.mounted).ok()?);
        uploads.into_iter().rfind(|upload| is_own(upload, &request.caller))
    }

    fn open_at(&self, key: &str) -> Vec<Arc<Upload>> {
        self.open
            .lock()
            .get(key)
            .into_iter()
            .flatten()
            .filter_map(Weak::upgrade)
            .collect()
    }

    /// Returns the open uploads whose keys start with `prefix`, each with the rest of its key.
    fn open_below(&self, prefix: &str) -> Vec<(String, Arc<Upload>)> {
        let mut found = Vec::new();
        for (key, uploads) in self.open.lock().range(prefix.to_owned()..) {
            let Some(rest) = key.strip_prefix(prefix) else { break };
            found.extend(
                uploads
                    .iter()
                    .filter_map(|upload| Some((rest.to_owned(), upload.upgrade()?))),
            );
        }
        found
    }

    fn visible(&self, record: &Record) -> Option<Attributes> {
        record.is_interrupted(self.environment.clock.now()).then(|| Attributes {
            file_type: crate::FileType::Partial,
            ..Attributes::file(record.stored.length(), record.updated)
        })
    }

    fn owner_records(&self, caller: &Caller) -> String {
        self.client
            .staging_key(&format!("{RECORD_FOLDER}/{}/", hash(&caller.owner)))
    }

    fn folder_records(&self, caller: &Caller, folder: &str) -> String {
        format!("{}{}/", self.owner_records(caller), hash(folder))
    }

    fn file_records(&self, caller: &Caller, key: &str) -> String {
        format!("{}{}/", self.folder_records(caller, parent(key)), hash(key))
    }

    /// Returns the owner's records for `key`, including that of an upload that this node is just releasing.
    async fn records_of(&self, caller: &Caller, key: &str) -> Result<Vec<RecordFile>, ObjectError> {
        self.wait_for_closing(caller, key).await;
        self.records(&self.file_records(caller, key)).await
    }

    /// Waits for the owner's uploads to `key` that this node is publishing or releasing.
    pub async fn wait_for_closing(&self, caller: &Caller, key: &str) {
        for upload in self.open_at(key) {
            if upload.caller.owner == caller.owner && upload.status.lock().writers == 0 {
                wait_for_end(&upload, CLOSE_TIMEOUT).await;
            }
        }
    }

    /// Returns the records below `prefix` that may be resumed, the newest last.
    async fn records(&self, prefix: &str) -> Result<Vec<RecordFile>, ObjectError> {
        let objects = streams::iter(self.client.list_below(prefix, MAX_STAGED_FILES).await?);
        let loads = objects.map(|object| async move { RecordFile::load(&self.client, &object.key).await });
        let records: Vec<_> = loads.buffer_unordered(CONCURRENT_READS).try_collect().await?;
        let mut records: Vec<_> = records
            .into_iter()
            .flatten()
            .filter(|file| file.record.is_kept)
            .collect();
        records.sort_by_key(|file| file.record.updated);
        Ok(records)
    }
}

/// Returns whether the caller's client sees `upload` under its name.
fn is_own(upload: &Upload, caller: &Caller) -> bool {
    let status = upload.status.lock();
    let is_visible = status.state == FileState::Staged && status.writers > 0 && !*upload.has_ended.borrow();
    is_visible && caller.client.is_some() && upload.caller.client == caller.client
}

async fn wait_for_end(upload: &Upload, limit: Duration) -> bool {
    let mut has_ended = upload.has_ended.clone();
    let end = async { drop(has_ended.wait_for(|has_ended| *has_ended).await) };
    tokio::time::timeout(limit, end).await.is_ok()
}

/// Converts names and attributes to entries. The last one of each name counts.
fn entries(files: impl Iterator<Item = (String, Attributes)>) -> Vec<Entry> {
    let files: BTreeMap<_, _> = files
        .map(|(name, attributes)| (Bytes::from(name), attributes))
        .collect();
    files
        .into_iter()
        .map(|(name, attributes)| Entry { name, attributes })
        .collect()
}

fn hash(text: &str) -> String {
    hex::encode(&sha256(text.as_bytes())[..16])
}
