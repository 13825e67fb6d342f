//! Backups: the cluster's keys, a snapshot of its state and attached files, in one encrypted stream.
//!
//! The plaintext is the length of the manifest (4 bytes, big endian), the manifest and a snapshot in the format of
//! `store::format`. If files follow, the manifest ends with their [`Layout`]. See `identity::stream_cipher` for the encryption,
//! and `recovery` for restoring.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use argosy_util::error::explained;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use zeroize::Zeroizing;

use super::lifecycle::Node;
use super::{Cluster, limits};
use crate::identity::{ClusterKeys, Decryptor, Encryptor, KeyRing};
use crate::raft::{ClusterRows, OfflineState, StateSnapshot, StateVerdict};
use crate::store::format;
use crate::{NodeError, Passphrase, StateMachine};

/// A failure to create or read a backup.
#[explained]
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum BackupError {
    #[error("the file is not an Argosy backup")]
    #[hint("check its name")]
    NotBackup,
    #[error("the backup has the unknown format {0}")]
    #[hint("use the release that wrote it, or a newer one")]
    UnknownFormat(u8),
    #[error("the passphrase is incorrect")]
    #[hint("use the one that the backup was created with")]
    WrongPassphrase,
    #[error("the backup is damaged or incomplete")]
    #[hint("use another copy or an earlier backup")]
    Damaged,
    #[error("this node is busy with other backups")]
    #[hint("retry later")]
    Busy,
    #[error("this node does not have the cluster's current state and keys")]
    #[hint("use another node")]
    Unsynchronized,
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error(transparent)]
    Io(io::Error),
}

impl From<io::Error> for BackupError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => Self::Damaged,
            _ => Self::Io(error),
        }
    }
}

/// The origin of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSummary {
    /// ID of the cluster, in hexadecimal.
    pub cluster: String,
    /// Number of times that the cluster had been recovered or restored.
    pub epoch: u64,
    /// Name of the node that created the backup.
    pub node: String,
    /// Last revision that the backup includes.
    pub revision: u64,
    /// Time of creation, in Unix milliseconds.
    pub created_ms: i64,
}

/// The part of a backup that precedes the snapshot.
#[derive(Serialize, Deserialize)]
pub(super) struct ManifestV1 {
    pub(super) summary: BackupSummary,
    pub(super) keys: ClusterKeys,
}

/// A file that is saved with the state.
pub struct Attachment {
    /// Where a restore puts it, relative to a folder.
    pub path: PathBuf,
    /// The file, at its start.
    pub file: File,
    /// How much of it is saved.
    pub bytes: u64,
}

/// The sizes of the parts that follow the manifest, in bytes.
#[derive(Serialize, Deserialize)]
struct Layout {
    snapshot: u64,
    attachments: Vec<(PathBuf, u64)>,
}

/// The part of a backup that follows the manifest.
pub(super) struct Body<R> {
    plaintext: Decryptor<R>,
    layout: Layout,
}

impl<R: Read> Body<R> {
    /// Returns a reader of the snapshot, which comes first.
    pub(super) fn snapshot(&mut self) -> impl Read {
        self.plaintext.by_ref().take(self.layout.snapshot)
    }

    /// Writes the attachments into `folder`, and checks the rest.
    pub(super) fn extract(mut self, folder: &Path) -> Result<(), BackupError> {
        for (path, bytes) in &self.layout.attachments {
            if !path.components().all(|part| matches!(part, Component::Normal(_))) {
                return Err(BackupError::Damaged);
            }

            let path = folder.join(path);
            std::fs::create_dir_all(path.parent().unwrap_or(folder))?;
            let mut file = File::create(path)?;
            io::copy(&mut self.plaintext.by_ref().take(*bytes), &mut file)?;
            file.sync_all()?;
        }
        self.finish()
    }

    fn finish(self) -> Result<(), BackupError> {
        Ok(self.plaintext.finish()?)
    }
}

/// A backup that is being created. Dropping it cancels the backup.
pub struct Backup {
    /// The origin of the backup.
    pub summary: BackupSummary,
    chunks: mpsc::Receiver<Bytes>,
    writer: Option<JoinHandle<Result<(), BackupError>>>,
}

impl Backup {
    /// Returns the next part of the file, or `None` once the file is complete.
    ///
    /// # Errors
    /// Also fails if the caller is too slow, because changes accumulate in memory while a backup is being read.
    pub async fn next_chunk(&mut self) -> Result<Option<Bytes>, BackupError> {
        let chunk = self.chunks.recv().await;
        if chunk.is_none()
            && let Some(writer) = self.writer.take()
        {
            writer.await.map_err(io::Error::other)??;
        }
        Ok(chunk)
    }

    /// Reads a whole backup and checks that it is intact. Blocks.
    pub fn verify(input: impl Read, passphrase: &Passphrase) -> Result<BackupSummary, BackupError> {
        let (manifest, mut body) = open(input, passphrase)?;
        format::verify(body.snapshot())?;
        body.finish()?;
        Ok(manifest.summary)
    }
}

/// The content of a backup, in memory.
pub struct BackupContent<M: StateMachine> {
    /// The state.
    pub view: M::View,
    ring: KeyRing,
}

impl<M: StateMachine> BackupContent<M> {
    /// Reads a whole backup. Blocks.
    pub fn read(input: impl Read, passphrase: &Passphrase) -> Result<Self, BackupError> {
        let (manifest, mut body) = open(input, passphrase)?;
        let view = OfflineState::<M>::read_view(&mut body.snapshot())?;
        body.finish()?;
        Ok(Self {
            view,
            ring: manifest.keys.ring(),
        })
    }

    /// Decrypts a secret of the state, like [`Cluster::unseal`].
    pub fn unseal(&self, context: &[u8], sealed: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        self.ring.unseal(context, sealed).ok()
    }
}

/// Reads the manifest of a backup, and returns it with the rest.
pub(super) fn open<R: Read>(input: R, passphrase: &Passphrase) -> Result<(ManifestV1, Body<R>), BackupError> {
    let mut plaintext = Decryptor::new(input, passphrase)?;
    let mut length = [0; 4];
    plaintext.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length).min(limits::MAX_BACKUP_MANIFEST_BYTES);
    let mut manifest = Zeroizing::new(vec![0; length as usize]);
    plaintext.read_exact(&mut manifest)?;

    let (manifest, rest) = postcard::take_from_bytes(&manifest).map_err(|_| BackupError::Damaged)?;
    let layout = match rest {
        [] => Layout {
            snapshot: u64::MAX,
            attachments: Vec::new(),
        },
        rest => postcard::from_bytes(rest).map_err(|_| BackupError::Damaged)?,
    };
    Ok((manifest, Body { plaintext, layout }))
}

fn write(
    output: ChunkSender,
    passphrase: &Passphrase,
    manifest: &ManifestV1,
    state: StateSnapshot,
    attachments: Vec<Attachment>,
) -> Result<(), BackupError> {
    let mut manifest = Zeroizing::new(postcard::to_vec(manifest).map_err(io::Error::other)?);
    if !attachments.is_empty() {
        let mut counter = ByteCounter(0);
        format::write(&mut counter, &state).map_err(BackupError::Io)?;
        let layout = Layout {
            snapshot: counter.0,
            attachments: attachments
                .iter()
                .map(|attached| (attached.path.clone(), attached.bytes))
                .collect(),
        };
        let layout = postcard::to_vec(&layout).map_err(io::Error::other)?;
        manifest = Zeroizing::new([manifest.as_slice(), layout.as_slice()].concat());
    }

    let mut plaintext = Encryptor::new(output, passphrase)?;
    plaintext.write_all(&(manifest.len() as u32).to_be_bytes())?;
    plaintext.write_all(&manifest)?;
    format::write(&mut plaintext, &state).map_err(BackupError::Io)?;
    // Changes accumulate in memory while it exists.
    drop(state);

    for Attachment { path, file, bytes } in attachments {
        if io::copy(&mut file.take(bytes), &mut plaintext).map_err(BackupError::Io)? < bytes {
            let error = format!("{} was truncated during the backup", path.display());
            return Err(BackupError::Io(io::Error::other(error)));
        }
    }
    Ok(plaintext.finish()?)
}

struct ByteCounter(u64);

impl Write for ByteCounter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Passes what is written to it to a [`Backup`].
struct ChunkSender {
    chunks: mpsc::Sender<Bytes>,
    runtime: Handle,
    deadline: Instant,
}

impl Write for ChunkSender {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let remaining = self.deadline.saturating_duration_since(Instant::now());
        let max_wait = remaining.min(limits::BACKUP_STALL_TIMEOUT);
        let send = self.chunks.send_timeout(Bytes::copy_from_slice(bytes), max_wait);
        match self.runtime.block_on(send) {
            Ok(()) => Ok(bytes.len()),
            Err(_) => Err(io::Error::other("the destination of the backup is too slow")),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<M: StateMachine> Cluster<M> {
    /// Starts a backup of the state that this node has applied, with all cluster keys. Call
    /// [`linearize`](Self::linearize) first to include every committed change. `now_ms` is recorded as its time.
    pub async fn backup(
        &self,
        passphrase: Passphrase,
        now_ms: i64,
        attachments: Vec<Attachment>,
    ) -> Result<Backup, BackupError> {
        let node: &Arc<Node<M>> = self.node();
        let slot = timeout(limits::BACKUP_STALL_TIMEOUT, node.backup_slots.clone().acquire_owned()).await;
        let slot = slot.ok().and_then(Result::ok).ok_or(BackupError::Busy)?;

        let state = node.core.freeze().await.map_err(io::Error::other)?;

        // Keys are read after the state, so that they include every key that the state needs.
        let metrics = node.core.metrics();
        let has_diverged = metrics.repairing || matches!(metrics.verdict, StateVerdict::Minority(_));
        let rows = ClusterRows::new(state.rows.clone());
        let has_data_key = node.key_store.ring().secret(rows.data_key_id()).is_some();
        let keys = if has_data_key && !has_diverged {
            ClusterKeys::of(&node.identity, &node.key_store)
        } else {
            None
        };

        let manifest = ManifestV1 {
            keys: keys.ok_or(BackupError::Unsynchronized)?,
            summary: BackupSummary {
                cluster: node.identity.cluster.to_string(),
                epoch: rows.epoch(),
                node: node.identity.name.clone(),
                revision: state.head.last.map_or(0, |last| last.index),
                created_ms: now_ms,
            },
        };

        let (sender, chunks) = mpsc::channel(limits::MAX_QUEUED_BACKUP_CHUNKS);
        let output = ChunkSender {
            chunks: sender,
            runtime: Handle::current(),
            deadline: Instant::now() + limits::BACKUP_TIMEOUT,
        };

        let summary = manifest.summary.clone();
        let writer = tokio::task::spawn_blocking(move || {
            let _slot = slot;
            write(output, &passphrase, &manifest, state, attachments)
        });

        Ok(Backup {
            summary,
            chunks,
            writer: Some(writer),
        })
    }
}
