//! The replicated records of a transfer, which are committed in groups.

use std::collections::BTreeMap;
use std::time::Duration;

use argosy_api::transfers::FileState;
use argosy_delivery::{Hold, Record, Stage};
use argosy_events::tracking::{DeliverySource, Tracking};
use argosy_model::catalog::tables::delivered::DeliveredChange;
use argosy_model::catalog::{StoragePath, TransferDestination};
use argosy_model::clock::UnixMillis;
use argosy_model::hold::HoldReason;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_model::routing::Key;
use argosy_util::task::dyn_async;
use aws_lc_rs::digest;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};

use crate::endpoint::Handle;
use crate::schedule::{JobState, StateError};
use crate::select::SourceFile;

/// Starts the key of each file's record.
const FILE_PREFIX: &str = "file/";
/// Maximum number of changes in one commit. A configuration change waits for at most one commit of each transfer.
const MAX_GROUP_CHANGES: usize = 256;
/// The size in bytes from which a commit takes no further change.
const MAX_GROUP_BYTES: usize = 256 * 1024;
/// How long a commit waits for further changes. This also limits the rate of commits.
const GROUP_DELAY: Duration = Duration::from_millis(2);
/// It waits longer while changes keep coming at least this often, because a round of Raft costs more than a small file.
const MAX_CHANGE_INTERVAL: Duration = Duration::from_millis(4);
const MAX_GROUP_DELAY: Duration = Duration::from_millis(30);
/// Number of records that are read at once.
const PAGE_SIZE: usize = 500;

/// The replicated state of a transfer's job, as JSON by key.
#[dyn_async]
pub trait StateStore: Send + Sync {
    /// Returns the feature level of the cluster, which says what every node can read.
    fn feature_level(&self) -> u32;

    /// Reads up to `limit` keys that start with `prefix`, from the key `from` on. Only an empty result marks the end.
    async fn list(&self, prefix: &str, from: &str, limit: usize) -> Result<Vec<(String, Vec<u8>)>, StateError>;

    /// Atomically and durably stores or removes values, unless the lease has been lost. A later `list` sees them,
    /// and a later view has `delivered`.
    async fn store(
        &self,
        changes: Vec<(String, Option<String>)>,
        delivered: Vec<DeliveredChange>,
    ) -> Result<(), StateError>;
}

/// Identifies a source path. A path can be longer than a key may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct FileKey([u8; 16]);

impl FileKey {
    pub(super) fn new(storage: &Name, path: &VirtualPath) -> Self {
        let hash = digest::digest(
            &digest::SHA256,
            &[storage.as_str().as_bytes(), path.as_bytes()].concat(),
        );
        Self(hash.as_ref().first_chunk().copied().unwrap_or_default())
    }

    /// Returns the key under which the copy at `path` is sent again.
    pub(super) fn of_resend(storage: &Name, path: &VirtualPath) -> Self {
        Self(Self::new(storage, path).0.map(|byte| !byte))
    }

    pub(super) fn from_hex(text: &str) -> Option<Self> {
        Some(Self(hex::decode(text).ok()?.try_into().ok()?))
    }

    pub(super) fn to_hex(self) -> String {
        hex::encode(self.0)
    }

    fn row(self) -> String {
        format!("{FILE_PREFIX}{}", self.to_hex())
    }
}

/// What the engine stores about a file in addition to the protocol's record.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct FileDetails {
    pub storage: Name,
    pub path: VirtualPath,
    /// The fingerprint under which a scan lists the recorded version.
    pub listed: u64,
    /// The SHA-256 of the recorded version, once it has been read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
    /// The published files, if the script after the delivery needs them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub delivered: Vec<(Name, VirtualPath)>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_run_script: bool,
    /// When the file or its marker arrived, whichever was later.
    pub arrived: UnixMillis,
    /// Whether the file has arrived through Argosy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_announced: bool,
    /// Whether the record is that of a batch as a whole.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_batch: bool,
    /// Set for a remote file, whose server may delete it when it is read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<CopyAddress>,
    /// The sequence number of the first output, by the key of the destination.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub sequences: BTreeMap<String, u64>,
    /// The published output that waits for its marker, by the key of the destination.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unmarked: BTreeMap<String, Published>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tracking: Option<Tracking>,
    /// Set if `path` is a copy of a file that is sent again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resend: Option<Resend>,
    /// The destinations that have the file under an earlier name, by their [keys](Resend::destination_key).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub served: Vec<u64>,
    /// A random value from which the IDs of the file's AS2 messages and mails are derived.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message_seed: Option<String>,
    /// When the file got into its present [condition](FileRow::condition), if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub troubled_since: Option<UnixMillis>,
    /// Whether the last outage was that another program had the file or its target open.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_in_use: bool,
    /// Set once the file has been held for a release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<Release>,
    /// The administrator who has asked to send the file again, and so counts as its sender.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resent_by: Option<String>,
    /// The routes that remember this file, by their hashes. To them it is no repeat.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remembered_by: Vec<u64>,
    /// [`Config::relocated_at`](super::config::Config::relocated_at) when the version was recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relocated_at: Option<UnixMillis>,
    /// The partner that the file names, and its outgoing folder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recipient: Option<(Name, StoragePath)>,
    /// The key that was found to name no partner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unknown_key: Option<UnknownKey>,
}

/// A key that names no partner. The file is not read again until it does.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct UnknownKey {
    pub key: Key,
    /// The revision of the transfer that has read it.
    pub revision: u64,
}

/// The content for which a release is or was awaited.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Release {
    pub sha256: String,
    pub held_at: UnixMillis,
    pub is_granted: bool,
    #[serde(default)]
    pub reason: HoldReason,
    /// The tracking ID of the file that this one repeats.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub original: Option<String>,
}

/// Where any run finds the only copy of a remote file. It is committed before the file is downloaded.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct CopyAddress {
    /// Starts the name of the copy, and is never used again.
    pub id: String,
    /// A storage that every node has. Without one, the copy stays on the node that made it.
    pub storage: Option<Name>,
}

/// Returns the number of bytes that `value` takes in a record.
pub(super) fn json_length(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(usize::MAX, |json| json.len())
}

/// What an administrator has asked to send again.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Resend {
    /// The file as it was in the source. Names and events use this path.
    pub source: DeliverySource,
    pub destinations: Vec<u64>,
    /// The partner that has got the file by its key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recipient: Option<Name>,
}

impl Resend {
    /// Returns what is among the destinations if only some partners of the group `to` get the file.
    pub(super) fn members_key(to: &TransferDestination) -> u64 {
        Self::destination_key(&format!("{}/", to.label()))
    }

    /// Returns whether the file is sent again to `to`, or to one of its partners.
    pub(super) fn includes(&self, to: &TransferDestination) -> bool {
        let has = |key| self.destinations.contains(&key);
        has(Self::destination_key(&to.label())) || to.partner_group.is_some() && has(Self::members_key(to))
    }

    /// Returns the entry of `destinations` for a label, which may be too long for a record.
    pub(super) fn destination_key(label: &str) -> u64 {
        argosy_util::crypto::short_hash(label.as_bytes())
    }
}

impl FileDetails {
    /// Describes a file to which nothing has happened yet, and that scans list under the fingerprint `listed`.
    pub(super) fn new(storage: &Name, file: &SourceFile, listed: u64) -> Self {
        Self {
            storage: storage.clone(),
            path: file.path.clone(),
            listed,
            sha256: None,
            delivered: Vec::new(),
            has_run_script: false,
            message_seed: None,
            troubled_since: None,
            is_in_use: false,
            release: None,
            resent_by: None,
            remembered_by: Vec::new(),
            relocated_at: None,
            recipient: None,
            unknown_key: None,
            arrived: file
                .marker
                .map_or(file.arrived, |marker| marker.arrived.max(file.arrived)),
            is_announced: file.is_announced,
            is_batch: false,
            copy: None,
            sequences: BTreeMap::new(),
            unmarked: BTreeMap::new(),
            tracking: None,
            resend: None,
            served: Vec::new(),
        }
    }

    pub(super) fn key(&self) -> FileKey {
        match self.resend {
            Some(_) => FileKey::of_resend(&self.storage, &self.path),
            None => FileKey::new(&self.storage, &self.path),
        }
    }
}

/// A file at a destination that a marker refers to.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Published {
    pub path: VirtualPath,
    /// `None` if the file is only assumed to be delivered.
    pub sha256: Option<String>,
    /// The tracking ID of its source, from which the marker inherits its partners.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tracking_id: Option<String>,
}

/// The stored form of a file.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(from = "super::migration::StoredRow")]
pub(super) struct FileRow {
    pub file: FileDetails,
    pub record: Record<Handle>,
}

impl FileRow {
    pub(super) fn key(&self) -> FileKey {
        self.file.key()
    }

    /// Returns the state that the file has while nothing works on it.
    pub(super) fn state(&self) -> FileState {
        match (self.record.hold, self.record.stage) {
            (Some(Hold::Failed), _) => FileState::Failed,
            (Some(Hold::InDoubt), _) => FileState::InDoubt,
            (Some(Hold::Skipped), _) => FileState::Skipped,
            (Some(Hold::Unreleased), _) => FileState::Held,
            (None, Stage::Kept) => FileState::Kept,
            (None, _) => FileState::Retrying,
        }
    }
}

/// A change that waits for its commit. Without a change, it only waits for the earlier ones.
pub(super) struct Write {
    change: Option<(String, Option<String>)>,
    delivered: Vec<DeliveredChange>,
    committed: oneshot::Sender<()>,
}

/// Waits for the changes that are to share a commit with one that has just been taken from `queue`.
async fn await_group(queue: &mpsc::Receiver<Write>) {
    let deadline = Instant::now() + MAX_GROUP_DELAY;
    sleep(GROUP_DELAY).await;

    let mut known = 0;
    while (known + 1..MAX_GROUP_CHANGES).contains(&queue.len()) && Instant::now() < deadline {
        known = queue.len();
        sleep(MAX_CHANGE_INTERVAL).await;
    }
}

/// Reads and writes the state of one run.
pub(super) struct Ledger {
    store: Box<dyn StateStore>,
    writes: mpsc::Sender<Write>,
}

impl Ledger {
    /// Returns the ledger and the argument for [`commit_groups`](Self::commit_groups).
    pub(super) fn new(store: Box<dyn StateStore>) -> (Self, mpsc::Receiver<Write>) {
        let (writes, queue) = mpsc::channel(4 * MAX_GROUP_CHANGES);
        (Self { store, writes }, queue)
    }

    pub(super) fn feature_level(&self) -> u32 {
        self.store.feature_level()
    }

    /// Commits the changes in order until a commit fails. That one may yet take effect, so none may follow it.
    pub(super) async fn commit_groups(&self, mut queue: mpsc::Receiver<Write>) -> Result<(), StateError> {
        while let Some(first) = queue.recv().await {
            await_group(&queue).await;

            let mut changes = Vec::new();
            let mut delivered = Vec::new();
            let mut waiting = Vec::new();
            let mut bytes = 0;
            for write in std::iter::once(first).chain(std::iter::from_fn(|| queue.try_recv().ok())) {
                let value = write.change.as_ref().and_then(|(_, value)| value.as_ref());
                bytes += value.map_or(0, String::len);
                changes.extend(write.change);
                delivered.extend(write.delivered);
                waiting.push(write.committed);
                if waiting.len() == MAX_GROUP_CHANGES || bytes >= MAX_GROUP_BYTES {
                    break;
                }
            }

            if !changes.is_empty() {
                self.store.store(changes, delivered).await?;
            }

            for committed in waiting {
                let _ = committed.send(());
            }
        }

        Ok(())
    }

    async fn write(&self, change: Option<(String, Option<String>)>) -> Result<(), StateError> {
        self.write_with(change, Vec::new()).await
    }

    async fn write_with(
        &self,
        change: Option<(String, Option<String>)>,
        delivered: Vec<DeliveredChange>,
    ) -> Result<(), StateError> {
        let (committed, receiver) = oneshot::channel();
        let write = Write {
            change,
            delivered,
            committed,
        };
        let _ = self.writes.send(write).await;
        receiver
            .await
            .map_err(|_| "the transfer has stopped on this node".into())
    }

    /// Queues a change, which is committed no later than those that follow. A failure ends the run.
    pub(super) async fn enqueue(&self, key: String, value: Option<Value>) {
        let change = Some((key, value.map(|value| value.to_string())));
        let _ = self
            .writes
            .send(Write {
                change,
                delivered: Vec::new(),
                committed: oneshot::channel().0,
            })
            .await;
    }

    /// Reads all values whose keys start with `prefix`, after the changes that are queued. Returns the rest of each key.
    pub(super) async fn read_all<T: DeserializeOwned>(&self, prefix: &str) -> Result<Vec<(String, T)>, StateError> {
        self.write(None).await?;
        let mut values = Vec::new();
        let mut from = prefix.to_owned();
        loop {
            let rows = self.store.list(prefix, &from, PAGE_SIZE).await?;
            let Some((last, _)) = rows.last() else {
                return Ok(values);
            };
            from = format!("{last}!");
            for (key, value) in rows {
                values.push((key[prefix.len()..].to_owned(), serde_json::from_slice(&value)?));
            }
        }
    }

    async fn read<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, StateError> {
        let row = self.store.list(key, key, 1).await?.pop().filter(|row| row.0 == key);
        Ok(row.map(|row| serde_json::from_slice(&row.1)).transpose()?)
    }

    pub(super) async fn file(&self, key: FileKey) -> Result<Option<FileRow>, StateError> {
        self.read(&key.row()).await
    }

    /// Commits the record of a file together with what its routes are to remember.
    pub(super) async fn save_file(
        &self,
        key: FileKey,
        row: Option<&FileRow>,
        delivered: Vec<DeliveredChange>,
    ) -> Result<(), StateError> {
        let value = row.map(serde_json::to_string).transpose()?;
        self.write_with(Some((key.row(), value)), delivered).await
    }

    /// Reads the next files in the order of their keys. An empty result marks the end.
    pub(super) async fn files_after(&self, after: Option<FileKey>) -> Result<Vec<FileRow>, StateError> {
        let from = after.map_or_else(|| FILE_PREFIX.to_owned(), |key| key.row() + "0");
        let rows = self.store.list(FILE_PREFIX, &from, PAGE_SIZE).await?;
        let files: Result<_, serde_json::Error> = rows.iter().map(|row| serde_json::from_slice(&row.1)).collect();
        Ok(files?)
    }
}

#[dyn_async]
impl JobState for Ledger {
    async fn load(&self, key: &str) -> Result<Option<Value>, StateError> {
        // Wait for the queued writes before reading. An edit of the transfer cancels its schedule, whose last change
        // may still be queued.
        self.write(None).await?;
        self.read(key).await
    }

    async fn store(&self, key: &str, value: Value) -> Result<(), StateError> {
        self.write(Some((key.to_owned(), Some(value.to_string())))).await
    }
}
