//! In-memory Raft log for simulation. Like a real disk, it loses unsynced writes on a power failure.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::time::Duration;

use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::{AsyncRuntime, OptionalSend};
use parking_lot::{Mutex, MutexGuard};

use super::convert;
use super::index_watch::IndexWatch;
use super::types::{LogEntry, LogId, RaftVote, TypeConfig};
use crate::envelope::{Blob, LogIdV1, VoteV1};
use crate::injected_bugs::{self, Bug};

/// A simulated Raft log. Clones share the same disk, so a restarted node can reuse it.
#[derive(Clone)]
pub struct MemoryLog {
    disk: Arc<Mutex<Disk>>,
    /// Non-zero while syncs are stalled.
    stalled: IndexWatch,
    /// Non-zero while the snapshot storage is stalled, which must not affect the log.
    storage_stalled: IndexWatch,
    acks_before_sync: bool,
}

#[derive(Default)]
struct Disk {
    sync_latency: Duration,
    current: Image,
    synced: Image,
    unsynced: Vec<WriteOp>,
    write_count: u64,
}

/// Contents of the simulated disk.
#[derive(Default, Clone)]
struct Image {
    vote: Option<VoteV1>,
    entries: BTreeMap<u64, (LogIdV1, Blob)>,
    purged: Option<LogIdV1>,
    committed: Option<LogIdV1>,
}

#[derive(Clone)]
enum WriteOp {
    Vote(VoteV1),
    Append(Vec<(LogIdV1, Blob)>),
    Truncate(u64),
    Purge(LogIdV1),
    Commit(LogIdV1),
}

impl Disk {
    /// Discards the last write, so that it never reaches the disk.
    fn discard_last_write(&mut self) {
        if self.unsynced.pop().is_some() {
            self.write_count -= 1;
        }
    }
}

impl Image {
    fn apply(&mut self, op: &WriteOp) {
        match op {
            WriteOp::Vote(vote) => self.vote = Some(*vote),
            WriteOp::Append(entries) => self
                .entries
                .extend(entries.iter().map(|entry| (entry.0.index, entry.clone()))),
            WriteOp::Truncate(from) => drop(self.entries.split_off(from)),
            WriteOp::Purge(upto) => {
                self.entries = self.entries.split_off(&(upto.index + 1));
                self.purged = self.purged.max(Some(*upto));
            }
            WriteOp::Commit(upto) => self.committed = self.committed.max(Some(*upto)),
        }
    }
}

impl MemoryLog {
    /// Creates an empty log whose syncs take `sync_latency`. With `acks_before_sync`, the disk reports a sync as
    /// complete before the data is durable.
    pub fn new(sync_latency: Duration, acks_before_sync: bool) -> Self {
        let disk = Disk {
            sync_latency,
            ..Disk::default()
        };
        Self {
            disk: Arc::new(Mutex::new(disk)),
            stalled: IndexWatch::default(),
            storage_stalled: IndexWatch::default(),
            acks_before_sync,
        }
    }

    /// Sets the duration of subsequent syncs.
    pub fn set_sync_latency(&self, sync_latency: Duration) {
        self.lock().sync_latency = sync_latency;
    }

    /// Stalls or resumes all syncs.
    pub fn set_stalled(&self, stalled: bool) {
        self.stalled.set(u64::from(stalled));
    }

    /// Stalls or resumes the snapshot storage, which is separate from the log disk.
    pub fn set_storage_stalled(&self, stalled: bool) {
        self.storage_stalled.set(u64::from(stalled));
    }

    /// Simulates a power failure, which discards all unsynced writes.
    pub fn lose_unsynced(&self) {
        let mut disk = self.lock();
        disk.current = disk.synced.clone();
        disk.unsynced.clear();
    }

    /// Simulates a process crash on a machine that stays up, which preserves unsynced writes.
    pub fn keep_unsynced(&self) {
        let mut disk = self.lock();
        let stale_vote = injected_bugs::is_active(Bug::ForgetVote).then(|| disk.synced.vote);
        disk.synced = disk.current.clone();
        disk.synced.vote = stale_vote.unwrap_or(disk.synced.vote);
        disk.unsynced.clear();
    }

    fn lock(&self) -> MutexGuard<'_, Disk> {
        self.disk.lock()
    }

    /// Records a write and returns the sequence number to pass to [`sync`](Self::sync) to make it durable.
    fn write(&self, op: WriteOp) -> u64 {
        let mut disk = self.lock();
        disk.current.apply(&op);
        disk.unsynced.push(op);
        disk.write_count += 1;
        disk.write_count
    }

    fn sync(&self, upto: u64) {
        let mut disk = self.lock();
        let first = disk.write_count - disk.unsynced.len() as u64;
        let count = usize::try_from(upto.saturating_sub(first))
            .unwrap_or(0)
            .min(disk.unsynced.len());
        let writes: Vec<WriteOp> = disk.unsynced.drain(..count).collect();
        writes.iter().for_each(|op| disk.synced.apply(op));
    }

    /// Syncs after the configured latency and then runs `on_synced`. With `acks_before_sync`, runs it immediately
    /// instead.
    fn sync_later<RT: AsyncRuntime>(&self, upto: u64, on_synced: impl FnOnce() + Send + 'static) {
        let log = self.clone();
        let mut on_synced = Some(on_synced);
        if (self.acks_before_sync || injected_bugs::is_active(Bug::AckBeforeFsync))
            && let Some(on_synced) = on_synced.take()
        {
            on_synced();
        }
        drop(TypeConfig::<RT>::spawn(async move {
            let sync_latency = log.lock().sync_latency;
            TypeConfig::<RT>::sleep(sync_latency).await;
            if injected_bugs::is_active(Bug::AckBeforeFsync) {
                TypeConfig::<RT>::sleep(Duration::from_millis(200)).await;
            }
            log.stalled.wait_for(|stalled| stalled == 0).await;
            if injected_bugs::is_active(Bug::LogWaitsForStorage) {
                log.storage_stalled.wait_for(|stalled| stalled == 0).await;
            }
            log.sync(upto);
            if let Some(on_synced) = on_synced {
                on_synced();
            }
        }));
    }
}

impl<RT: AsyncRuntime> RaftLogReader<TypeConfig<RT>> for MemoryLog {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<LogEntry>, io::Error> {
        let from = match range.start_bound() {
            Bound::Included(from) => *from,
            Bound::Excluded(from) => from + 1,
            Bound::Unbounded => 0,
        };
        let disk = self.lock();
        let entries = disk
            .current
            .entries
            .range(from..)
            .take_while(|(index, _)| range.contains(index));
        entries
            .map(|(_, (log_id, blob))| convert::entry_from_wire(log_id, blob.clone()).map_err(io::Error::other))
            .collect()
    }

    async fn read_vote(&mut self) -> Result<Option<RaftVote>, io::Error> {
        Ok(self.lock().current.vote.as_ref().map(convert::vote_from_wire))
    }
}

impl<RT: AsyncRuntime> RaftLogStorage<TypeConfig<RT>> for MemoryLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig<RT>>, io::Error> {
        let disk = self.lock();
        let last = disk
            .current
            .entries
            .values()
            .next_back()
            .map(|(id, _)| *id)
            .or(disk.current.purged);
        Ok(LogState {
            last_purged_log_id: disk.current.purged.as_ref().map(convert::log_id_from_wire),
            last_log_id: last.as_ref().map(convert::log_id_from_wire),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> Result<(), io::Error> {
        let sequence = self.write(WriteOp::Vote(convert::vote_to_wire(vote)));
        if injected_bugs::is_active(Bug::ForgetVote) {
            self.lock().discard_last_write();
            return Ok(());
        }
        let (sender, synced) = TypeConfig::<RT>::oneshot::<()>();
        self.sync_later::<RT>(sequence, move || {
            // The receiver is gone if the node was killed.
            let _ = openraft::async_runtime::OneshotSender::send(sender, ());
        });
        synced.await.map_err(|_| io::Error::other("the node was killed"))
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        if let Some(committed) = &committed {
            self.write(WriteOp::Commit(convert::log_id_to_wire(committed)));
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.lock().current.committed.as_ref().map(convert::log_id_from_wire))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig<RT>>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = LogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = entries.into_iter();
        let entries = entries.map(|entry| {
            let log_id = convert::log_id_to_wire(&entry.log_id());
            (log_id, convert::payload_to_wire(&entry.payload))
        });
        let sequence = self.write(WriteOp::Append(entries.collect()));
        self.sync_later::<RT>(sequence, move || callback.io_completed(Ok(())));
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        self.write(WriteOp::Truncate(last_log_id.map_or(0, |id| id.index + 1)));
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.write(WriteOp::Purge(convert::log_id_to_wire(&log_id)));
        Ok(())
    }
}
