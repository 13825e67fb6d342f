//! Files that are taken together, one batch at a time.
//!
//! A batch is committed before any of its files starts, so a successor continues with the same files. Besides their
//! records, the batch as a whole has one, under which the delivery protocol publishes its archive and its markers:
//!
//! - Without an archive, the files are delivered as usual, and then the batch.
//! - With an archive, the batch goes first. Then each file gets a record that says that it has been delivered.
//!
//! If the files that were delivered do not meet the conditions after all, there is no marker. They count towards the next batch.

use std::collections::HashSet;
use std::sync::Arc;

use argosy_api::transfers::FileState;
use argosy_delivery::{Hold, Record, Stage};
use argosy_model::catalog::{BATCH_PREFIX, MAX_BATCH_FILES, NameTemplate, Pattern};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_storage::names::random_bits;
use argosy_util::crypto::short_hash;
use argosy_vfs::FileVersion;
use futures_util::future::join_all;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::config::Config;
use super::ledger::{FileKey, Published};
use super::queue::Work;
use super::{ARRIVAL_BATCH, TransferRun};
use crate::endpoint::encode_version;
use crate::schedule::{JobState, StateError};
use crate::select::{Scan, SourceFile};

/// The key of the open batch.
const HEADER_KEY: &str = "batch";
/// Starts the keys of its files, and of the outputs that its markers refer to.
const PREFIX: &str = "batch/";
const MEMBER_PREFIX: &str = "batch/file/";
const DELIVERED_PREFIX: &str = "batch/delivered/";
const OUTPUT_PREFIX: &str = "batch/output/";

/// A file of a batch.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Member {
    /// In an archive, the file has the version that a lookup reports, which a listing may not.
    pub file: SourceFile,
    /// The fingerprint under which scans list it.
    pub listed: u64,
    /// Set in an archive.
    #[serde(default)]
    pub tracking: Option<argosy_events::tracking::Tracking>,
}

/// The open batch.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Batch {
    pub storage: Name,
    /// The path of its record, which no file and no other batch has. It ends in the name of the archive.
    pub path: VirtualPath,
    pub opened_at: UnixMillis,
    pub is_archive: bool,
    #[serde(skip)]
    pub members: Vec<Member>,
}

impl Batch {
    pub(super) fn key(&self) -> FileKey {
        FileKey::new(&self.storage, &self.path)
    }

    /// Returns the batch as the file that its record describes.
    pub(super) fn as_file(&self) -> SourceFile {
        let size = self
            .members
            .iter()
            .fold(0_u64, |size, member| size.saturating_add(member.file.version.size));
        let version = FileVersion {
            size,
            modified: self.opened_at,
            identity: 0,
        };
        SourceFile::with_version(self.path.clone(), version, self.opened_at)
    }
}

/// The open batch, and what this configuration has queued for it.
pub(super) struct OpenBatch {
    pub batch: Arc<Batch>,
    has_queued_members: bool,
    has_queued_batch: bool,
}

impl OpenBatch {
    fn new(batch: Batch) -> Self {
        Self {
            batch: Arc::new(batch),
            has_queued_members: false,
            has_queued_batch: false,
        }
    }
}

/// Returns why `files` are not yet a batch.
pub(super) fn unmet_condition<'a>(config: &Config, files: impl Iterator<Item = &'a VirtualPath>) -> Option<String> {
    let batch = &config.spec.batch;
    let files = files.collect::<HashSet<_>>();
    let is_missing = |pattern: &&Pattern| {
        !files
            .iter()
            .any(|path| pattern.matches(path.file_name().unwrap_or_default()))
    };
    let missing = batch.names.iter().find(is_missing);
    let count = batch.min_files.filter(|min| files.len() < *min as usize);
    let missing = missing.map(|pattern| format!("waits for a file that matches `{pattern}`"));
    missing.or(count.map(|count| format!("waits until {count} files are ready")))
}

/// Returns the name of the archive of a batch that is opened at `now`, if batches are archives.
pub(super) fn archive_name(config: &Config, now: UnixMillis) -> Result<Option<String>, StateError> {
    let template = config.spec.batch.zip.as_ref();
    let time = config.spec.local_time(now)?;
    Ok(template
        .map(|template| NameTemplate::expand_dates(template, &time))
        .transpose()?)
}

impl TransferRun {
    /// Reads the open batch, if there is one.
    pub(super) async fn load_batch(&self) -> Result<(), StateError> {
        let mut batch: Option<Batch> = self
            .ledger
            .load(HEADER_KEY)
            .await?
            .map(serde_json::from_value)
            .transpose()?;
        if let Some(batch) = &mut batch {
            let rows = self.ledger.read_all(MEMBER_PREFIX).await?;
            batch.members = rows.into_iter().map(|(_, member)| member).collect();
        }
        let delivered = self.ledger.read_all(DELIVERED_PREFIX).await?;
        let mut state = self.state.lock();
        state.batch = batch.map(OpenBatch::new);
        state
            .delivered_members
            .extend(delivered.into_iter().map(|(_, path)| path));
        Ok(())
    }

    pub(super) fn open_batch(&self) -> Option<Arc<Batch>> {
        self.state.lock().batch.as_ref().map(|open| open.batch.clone())
    }

    /// Takes the ready files out of `scan`, and opens a batch with them or notes why they wait.
    pub(super) async fn collect_batch(&self, config: &Config, scan: &mut Scan) -> Result<(), StateError> {
        let open = self.open_batch();
        if open.is_none() && !config.spec.has_batches() {
            return Ok(());
        }
        let mut files = std::mem::take(&mut scan.files);
        scan.pending = 0;
        scan.is_truncated = false;
        scan.needs_follow_up = false;
        // An earlier version could keep a file from being recorded as delivered.
        if config.spec.batch.zip.is_some() {
            let queue = &self.state.lock().queue;
            let state = |file: &SourceFile| queue.state(FileKey::new(config.source_storage(), &file.path));
            let is_blocked =
                |file: &mut SourceFile| !matches!(state(file), None | Some(FileState::Kept | FileState::Skipped));
            for file in files.extract_if(.., is_blocked) {
                scan.waiting.add(&file.path, "waits for its previous version");
            }
        }
        let reason = open.map(|_| "waits for the batch in progress".to_owned());
        let delivered = self.state.lock().delivered_members.clone();
        let unmet = unmet_condition(config, files.iter().map(|file| &file.path).chain(&delivered));
        if let (None, Some(unmet)) = (&reason, &unmet) {
            let reason = format!("has been delivered, but its batch {unmet}");
            delivered.iter().for_each(|path| scan.waiting.add(path, &reason));
        }
        if let Some(reason) = reason.or(unmet) {
            files.iter().for_each(|file| scan.waiting.add(&file.path, &reason));
            return Ok(());
        }
        let max_files = MAX_BATCH_FILES
            .min((2 * MAX_BATCH_FILES).saturating_sub(delivered.len()))
            .max(1);
        if files.len() > max_files {
            files.sort_by_cached_key(|file| {
                !config
                    .spec
                    .batch
                    .names
                    .iter()
                    .any(|pattern| pattern.matches(file.name()))
            });
            files.truncate(max_files);
        }
        let mut members: Vec<_> = files
            .into_iter()
            .map(|file| Member {
                listed: file.fingerprint(),
                tracking: None,
                file,
            })
            .collect();
        if config.spec.batch.zip.is_some() && !look_up_members(config, &mut members, scan).await? || members.is_empty()
        {
            return Ok(());
        }
        if config.spec.batch.zip.is_some() {
            for member in members.iter_mut() {
                member.tracking = self.identify(config, &member.file).await;
            }
        }
        let now = self.node.clock.now();
        let name = archive_name(config, now)?.unwrap_or_else(|| "marker".to_owned());
        let path = format!("{BATCH_PREFIX}{:x}{:08x}/{name}", now.0, random_bits()?);
        self.store_batch(Batch {
            storage: config.source_storage().clone(),
            path: VirtualPath::resolve(&config.spec.source.path, path.as_bytes())?,
            opened_at: now,
            is_archive: config.spec.batch.zip.is_some(),
            members,
        })
        .await
    }

    /// Commits `batch` and makes it the open one.
    pub(super) async fn store_batch(&self, batch: Batch) -> Result<(), StateError> {
        self.remove_batch_rows(MEMBER_PREFIX).await?;
        for (index, member) in batch.members.iter().enumerate() {
            self.ledger
                .enqueue(format!("{MEMBER_PREFIX}{index:06}"), Some(json!(member)))
                .await;
        }
        self.ledger.store(HEADER_KEY, json!(batch)).await?;
        self.state.lock().batch = Some(OpenBatch::new(batch));
        Ok(())
    }

    /// Removes the open batch, and the rows whose keys start with `prefix`.
    async fn remove_batch_rows(&self, prefix: &str) -> Result<(), StateError> {
        self.ledger.enqueue(HEADER_KEY.to_owned(), None).await;
        for (key, IgnoredAny) in self.ledger.read_all(prefix).await? {
            self.ledger.enqueue(format!("{prefix}{key}"), None).await;
        }
        Ok(())
    }

    /// Starts the next part of the open batch once the previous one is done. Returns whether that has closed it.
    pub(super) async fn advance_batch(&self, config: &Config) -> Result<bool, StateError> {
        let mut is_incomplete = false;
        let (batch, is_abandoned) = {
            let state = &mut *self.state.lock();
            let queue = &mut state.queue;
            let Some(open) = state.batch.as_mut() else {
                return Ok(false);
            };
            if queue.working() != 0 || queue.queued() != 0 {
                return Ok(false);
            }
            let batch = open.batch.clone();
            let members = batch
                .members
                .iter()
                .map(|member| (FileKey::new(&batch.storage, &member.file.path), member));
            let is_unfinished = |key| {
                matches!(
                    queue.state(key),
                    Some(FileState::Retrying | FileState::Failed | FileState::InDoubt)
                )
            };
            let work: Vec<_> = match queue.state(batch.key()) {
                _ if batch.storage != *config.source_storage() => Vec::new(),
                Some(outcome @ (FileState::Kept | FileState::Skipped)) => {
                    let settles = batch.is_archive && !std::mem::replace(&mut open.has_queued_members, true);
                    if settles {
                        members.map(|(key, member)| (key, settle(member, outcome))).collect()
                    } else {
                        Vec::new()
                    }
                }
                Some(_) => return Ok(false),
                None if !batch.is_archive && !std::mem::replace(&mut open.has_queued_members, true) => members
                    .map(|(key, member)| (key, Work::Deliver(member.file.clone())))
                    .collect(),
                None if !batch.is_archive && members.clone().any(|(key, _)| is_unfinished(key)) => return Ok(false),
                None if !batch.is_archive && unmet_condition(config, state.delivered_members.iter()).is_some() => {
                    is_incomplete = true;
                    Vec::new()
                }
                None if !std::mem::replace(&mut open.has_queued_batch, true) => {
                    vec![(batch.key(), Work::Batch(batch.clone()))]
                }
                None => Vec::new(),
            };
            if !work.is_empty() {
                queue.push_batch(work.into_iter());
                self.wake_dispatcher.notify_one();
                return Ok(false);
            }
            (batch.clone(), batch.is_archive && !queue.has_record(batch.key()))
        };
        // A file has changed. The others are found again, unless their server has given them out for the only time.
        if batch.storage != *config.source_storage() {
            let reason = "the source was changed during this batch; files that their server has given out for the only time \
                          remain in .argosy-undelivered";
            self.record_loss(&batch.storage, batch.path.clone(), 0, reason.to_owned());
        } else if is_abandoned && let Some(rest) = super::task::rescue_batch(self, config, &batch).await? {
            self.store_batch(rest).await?;
            self.wake_scanner.notify_one();
            return Ok(false);
        }
        self.remove_batch_rows(if is_incomplete { MEMBER_PREFIX } else { PREFIX })
            .await?;
        {
            let mut state = self.state.lock();
            state.batch = None;
            state.delivered_members.retain(|_| is_incomplete);
        }
        // This finds that the batch is gone, and drops its record.
        self.push(batch.key(), Work::Resume);
        Ok(true)
    }

    /// Notes that every destination has the file at `path`. Its record is committed after this.
    pub(super) async fn note_member_delivered(&self, path: &VirtualPath) {
        if self
            .open_batch()
            .is_some_and(|batch| !batch.is_archive && batch.path != *path)
        {
            self.state.lock().delivered_members.insert(path.clone());
            let row = format!("{DELIVERED_PREFIX}{:016x}", short_hash(path.as_bytes()));
            self.ledger.enqueue(row, Some(json!(path))).await;
        }
    }

    /// Notes an output for the marker that follows the open batch at the destination `key`.
    pub(super) async fn note_batch_output(&self, key: &str, output: &Published) {
        let row = format!("{OUTPUT_PREFIX}{key}/{:016x}", short_hash(output.path.as_bytes()));
        self.ledger.enqueue(row, Some(json!(output))).await;
    }

    /// Returns the outputs of the open batch at the destination `key`, sorted by path.
    pub(super) async fn batch_outputs(&self, key: &str) -> Result<Vec<Published>, StateError> {
        let rows = self
            .ledger
            .read_all::<Published>(&format!("{OUTPUT_PREFIX}{key}/"))
            .await?;
        let mut outputs: Vec<_> = rows.into_iter().map(|(_, output)| output).collect();
        outputs.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(outputs)
    }
}

fn settle(member: &Member, outcome: FileState) -> Work {
    let mut record = Record::new(&encode_version(member.file.version));
    match outcome {
        FileState::Kept => record.stage = Stage::Delivered,
        _ => record.hold = Some(Hold::Skipped),
    }
    Work::Settle(Box::new((member.clone(), record)))
}

/// Gives each member the version that a lookup reports. Returns `false` if one is no longer the listed file.
async fn look_up_members(config: &Config, members: &mut [Member], scan: &mut Scan) -> Result<bool, StateError> {
    let endpoint = config.source_endpoint()?;
    let spec = &endpoint.storage().spec;
    let mut culprit = None;
    if spec.is_remote() {
        for chunk in members.chunks_mut(ARRIVAL_BATCH) {
            let versions = join_all(chunk.iter().map(|member| endpoint.version(&member.file.path))).await;
            for (member, version) in chunk.iter_mut().zip(versions) {
                match version {
                    Ok(Some(version))
                        if !spec.capabilities().exact_sizes || version.size == member.file.version.size =>
                    {
                        member.file.version = version
                    }
                    _ => culprit = Some(member.file.path.clone()),
                }
            }
        }
    }
    let Some(culprit) = culprit else { return Ok(true) };
    let reason = format!("waits because {culprit} is not as it was listed");
    members
        .iter()
        .for_each(|member| scan.waiting.add(&member.file.path, &reason));
    Ok(false)
}
