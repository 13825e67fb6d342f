//! Stores the Raft log and vote on disk using the `raft-log` crate.
//!
//! Data is fsynced before it is acknowledged, and appends that arrive together share one fsync.
//!
//! The node must stop after a failed write or fsync, because the kernel may have dropped the data and report success
//! the next time. This module raises the [`FatalLatch`], and `node` exits the process.

mod damage;

use std::fmt::{Debug, Display};
use std::io::{self, Read};
use std::ops::{Bound, RangeBounds};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use openraft::async_runtime::OneshotSender;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::{AsyncRuntime, OptionalSend};
use parking_lot::{Mutex, MutexGuard};
use raft_log::api::raft_log_writer::RaftLogWriter;
use raft_log::codeq::{Decode, Encode, OffsetSize};
use raft_log::{RaftLog, Segment, Types};

pub use self::damage::OpenLogError;
use self::damage::SyncedOffset;
use super::convert;
use super::disk_reserve::DiskReserve;
use super::fatal::FatalLatch;
use super::types::{LogEntry, LogId, RaftVote, TypeConfig};
use crate::envelope::{Blob, LogIdV1, VoteV1};
use crate::limits::{
    LOG_CACHE_BYTES, LOG_CACHE_ENTRIES, LOG_CHUNK_BYTES, LOG_COMMIT_WAIT, LOG_PREALLOCATE_INTERVAL_BYTES,
    LOG_SYNC_WAIT, MAX_APPEND_BYTES,
};

/// Approximate number of bytes that `raft-log` adds to each entry.
const ENTRY_OVERHEAD: usize = 64;

/// Type configuration for `raft-log`, using the versioned storage types.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
struct Wal;

impl Types for Wal {
    type LogId = LogIdV1;
    type LogPayload = Blob;
    type Vote = VoteV1;
    type Callback = FlushCallback;
    type UserData = ();

    fn log_index(log_id: &LogIdV1) -> u64 {
        log_id.index
    }

    fn payload_size(payload: &Blob) -> u64 {
        payload.0.len() as u64
    }
}

impl Encode for LogIdV1 {
    fn encode<W: io::Write>(&self, mut out: W) -> Result<usize, io::Error> {
        Ok(self.term.encode(&mut out)? + self.node.encode(&mut out)? + self.index.encode(&mut out)?)
    }
}

impl Decode for LogIdV1 {
    fn decode<R: io::Read>(mut input: R) -> Result<Self, io::Error> {
        Ok(Self {
            term: u64::decode(&mut input)?,
            node: u64::decode(&mut input)?,
            index: u64::decode(&mut input)?,
        })
    }
}

impl Encode for VoteV1 {
    fn encode<W: io::Write>(&self, mut out: W) -> Result<usize, io::Error> {
        Ok(self.term.encode(&mut out)? + self.node.encode(&mut out)? + self.committed.encode(&mut out)?)
    }
}

impl Decode for VoteV1 {
    fn decode<R: io::Read>(mut input: R) -> Result<Self, io::Error> {
        Ok(Self {
            term: u64::decode(&mut input)?,
            node: u64::decode(&mut input)?,
            committed: bool::decode(&mut input)?,
        })
    }
}

impl Encode for Blob {
    fn encode<W: io::Write>(&self, mut out: W) -> Result<usize, io::Error> {
        let length = u32::try_from(self.0.len()).map_err(io::Error::other)?;
        length.encode(&mut out)?;
        out.write_all(&self.0)?;
        Ok(4 + self.0.len())
    }
}

impl Decode for Blob {
    fn decode<R: io::Read>(mut input: R) -> Result<Self, io::Error> {
        let length = u64::from(u32::decode(&mut input)?);
        let mut bytes = Vec::new();
        if (input.take(length).read_to_end(&mut bytes)? as u64) < length {
            return Err(damage::short_entry_error(&bytes));
        }
        // The vector grew by doubling, and it stays in memory for as long as its log file is the newest one.
        bytes.shrink_to_fit();
        Ok(Self(Bytes::from(bytes)))
    }
}

/// Callback that runs after a write or fsync.
///
/// If it is dropped without having run (the writer thread died), it reports an error, so that no caller waits forever
/// and nothing is treated as written.
struct FlushCallback {
    on_flushed: Option<Box<dyn FnOnce(io::Result<()>) + Send>>,
    reporter: Arc<FailureReporter>,
    /// Offset in the log at which the write ends.
    end: u64,
    synced: Arc<SyncedOffset>,
}

impl FlushCallback {
    fn finish(&mut self, result: io::Result<()>) {
        let Some(on_flushed) = self.on_flushed.take() else {
            return;
        };
        let result = match result {
            Ok(()) if self.reporter.fail_fsync.load(Ordering::SeqCst) => Err(io::Error::from_raw_os_error(5)),
            other => other,
        };
        match &result {
            Ok(()) => self.synced.record(self.end),
            Err(error) => self.reporter.raise("fsync", error),
        }
        on_flushed(result);
    }
}

impl raft_log::Callback for FlushCallback {
    fn send(mut self, result: Result<(), io::Error>) {
        self.finish(result);
    }
}

impl Drop for FlushCallback {
    fn drop(&mut self) {
        self.finish(Err(io::Error::other("the log writer thread has exited")));
    }
}

/// Reports log errors as fatal errors of the node.
struct FailureReporter {
    fatal: FatalLatch,
    folder: PathBuf,
    fail_fsync: AtomicBool,
}

impl FailureReporter {
    fn raise(&self, operation: &str, error: &dyn Display) {
        self.fatal.raise(format!(
            "cannot {operation} the Raft log in {}: {error}. Data not yet on disk was not acknowledged. This \
                 node stops immediately, because a disk that has failed once may lose data silently: check it \
                 (journalctl -k, smartctl, free space), then restart the node, or remove it from the cluster and \
                 join a new one",
            self.folder.display()
        ));
    }

    fn check<T>(&self, operation: &str, result: io::Result<T>) -> io::Result<T> {
        result.inspect_err(|error| self.raise(operation, error))
    }
}

/// Returns the last index of the fallback (older) snapshot, if there is one. That snapshot needs the entries after it.
type RetainAfterFn = Arc<dyn Fn() -> Option<u64> + Send + Sync>;

/// The on-disk Raft log. Clones share the same log, which is closed when the last clone is dropped.
#[derive(Clone)]
pub struct DiskLog {
    log: Arc<Mutex<RaftLog<Wal>>>,
    reporter: Arc<FailureReporter>,
    reserve: Arc<DiskReserve>,
    synced: Arc<SyncedOffset>,
    /// Bytes appended since preallocation was last checked.
    appended: Arc<AtomicUsize>,
    /// True while a commit index is waiting to be written, either with the next entries or after a short delay.
    commit_pending: Arc<AtomicBool>,
    retain_after: Option<RetainAfterFn>,
}

/// Provides the fsync statistics of a [`DiskLog`] without keeping it open.
#[derive(Clone)]
pub struct LogStats(Weak<Mutex<RaftLog<Wal>>>);

impl LogStats {
    /// Returns the number of fsyncs since startup and their total duration in seconds.
    pub fn fsyncs(&self) -> (u64, f64) {
        self.0.upgrade().map_or((0, 0.0), |log| {
            let metrics = lock(&log).stat().flush_metrics;
            (metrics.sync_batch_count, metrics.sync_us as f64 / 1e6)
        })
    }
}

fn lock(log: &Mutex<RaftLog<Wal>>) -> MutexGuard<'_, RaftLog<Wal>> {
    log.lock()
}

impl DiskLog {
    /// Opens or creates the log in `folder`. The directory stays locked until the last handle is dropped.
    pub fn open(folder: &Path, reserve: Arc<DiskReserve>, fatal: FatalLatch) -> Result<Self, OpenLogError> {
        std::fs::create_dir_all(folder)?;
        damage::check_files(folder)?;

        let mut config = raft_log::Config::new(folder.display());
        config.wal.chunk_max_size = Some(LOG_CHUNK_BYTES);
        config.wal.flush_batch_wait = Some(LOG_SYNC_WAIT);
        config.log_cache_capacity = Some(LOG_CACHE_BYTES);
        config.log_cache_max_items = Some(LOG_CACHE_ENTRIES);
        let log = RaftLog::<Wal>::open(Arc::new(config))?;

        // Without the oldest file, the log opens but lacks its first entries.
        let first = log.log_state().purged().map_or(0, |purged| purged.index + 1);
        let has_entries = log.log_state().last().is_some_and(|last| last.index >= first);
        if has_entries && log.read(first, first + 1).next().is_none() {
            return Err(OpenLogError::Incomplete);
        }

        let synced = Arc::new(SyncedOffset::open(folder));
        reserve.preallocate();
        Ok(Self {
            reserve,
            synced,
            appended: Arc::default(),
            commit_pending: Arc::default(),
            retain_after: None,
            log: Arc::new(Mutex::new(log)),
            reporter: Arc::new(FailureReporter {
                fatal,
                folder: folder.to_owned(),
                fail_fsync: AtomicBool::new(false),
            }),
        })
    }

    /// Retains the entries after the index that `retain_after` returns, even if Raft no longer needs them. They allow
    /// recovery from an older snapshot if the newest one is corrupt.
    pub fn with_retention(mut self, retain_after: impl Fn() -> Option<u64> + Send + Sync + 'static) -> Self {
        self.retain_after = Some(Arc::new(retain_after));
        self
    }

    /// Returns a handle to the fsync statistics.
    pub fn stats(&self) -> LogStats {
        LogStats(Arc::downgrade(&self.log))
    }

    /// Returns the last purged index, if any. Entries up to that index exist only in snapshots.
    pub fn purged(&self) -> Option<u64> {
        lock(&self.log).log_state().purged().map(|id| id.index)
    }

    /// Returns `true` if this node has ever voted or followed a leader.
    pub fn has_vote(&self) -> bool {
        lock(&self.log).log_state().vote().is_some()
    }

    /// Returns the highest term that this node has seen, or 0.
    pub(super) fn vote_term(&self) -> u64 {
        lock(&self.log).log_state().vote().map_or(0, |vote| vote.term)
    }

    /// Saves a vote while Raft is not running, and blocks until it is durable.
    pub(super) fn save_vote_blocking(&self, vote: VoteV1) -> io::Result<()> {
        let (sender, synced) = std::sync::mpsc::channel();
        let on_flushed = move |result| drop(sender.send(result));
        self.write_and_sync("save the vote in", |log| log.save_vote(vote), on_flushed)?;
        synced.recv().map_err(io::Error::other)?
    }

    /// Makes every subsequent fsync fail, to simulate a broken disk.
    #[cfg(test)]
    pub fn break_disk(&self) {
        self.reporter.fail_fsync.store(true, Ordering::SeqCst);
    }

    /// Runs `write` and requests an fsync. Calls `on_flushed` when the fsync completes.
    fn write_and_sync(
        &self,
        operation: &str,
        write: impl FnOnce(&mut RaftLog<Wal>) -> io::Result<Segment>,
        on_flushed: impl FnOnce(io::Result<()>) + Send + 'static,
    ) -> io::Result<()> {
        let mut flush_callback = FlushCallback {
            on_flushed: Some(Box::new(on_flushed)),
            reporter: self.reporter.clone(),
            end: 0,
            synced: self.synced.clone(),
        };
        let mut log = lock(&self.log);
        // Report the error before `flush_callback` is dropped. The drop reports only a generic error, and the latch
        // retains the first reason.
        flush_callback.end = self.reporter.check(operation, write(&mut log))?.end().0;
        self.reporter.check(operation, log.flush(true, Some(flush_callback)))
    }

    /// Schedules a delayed flush of the commit index, in case no append flushes it first.
    ///
    /// No caller waits for this write. The stored commit index is only the starting point for a node that restarts and
    /// cannot reach a peer.
    fn schedule_commit_flush<RT: AsyncRuntime>(&self) {
        if self.commit_pending.swap(true, Ordering::SeqCst) {
            return;
        }
        let log = Arc::downgrade(&self.log);
        let pending = self.commit_pending.clone();
        let reporter = self.reporter.clone();
        drop(TypeConfig::<RT>::spawn(async move {
            TypeConfig::<RT>::sleep(LOG_COMMIT_WAIT).await;
            pending.store(false, Ordering::SeqCst);
            if let Some(log) = log.upgrade() {
                let written = lock(&log).flush(false, None);
                drop(reporter.check("write the commit index to", written));
            }
        }));
    }

    /// Reads the entries in `range`, up to about `max_bytes`.
    pub(super) fn entries(&self, range: impl RangeBounds<u64>, max_bytes: usize) -> io::Result<Vec<LogEntry>> {
        let log = lock(&self.log);
        let end_of_log = log.log_state().last().map_or(0, |last| last.index.saturating_add(1));

        let from = match range.start_bound() {
            Bound::Included(from) => *from,
            Bound::Excluded(from) => from.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(to) => to.saturating_add(1),
            Bound::Excluded(to) => *to,
            Bound::Unbounded => end_of_log,
        };
        let to = to.min(end_of_log);
        if from >= to {
            return Ok(Vec::new());
        }

        let mut entries = Vec::new();
        let mut bytes = 0_usize;
        for entry in log.read(from, to) {
            let (log_id, envelope) = self.reporter.check("read", entry)?;
            bytes = bytes.saturating_add(envelope.0.len());
            if bytes > max_bytes && !entries.is_empty() {
                break;
            }

            let entry = convert::entry_from_wire(&log_id, envelope).map_err(|error| {
                self.reporter
                    .fatal
                    .raise(format!("cannot read log entry {}: {error}", log_id.index));
                io::Error::new(io::ErrorKind::InvalidData, error)
            })?;
            entries.push(entry);
        }

        Ok(entries)
    }
}

impl<RT: AsyncRuntime> RaftLogReader<TypeConfig<RT>> for DiskLog {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<LogEntry>, io::Error> {
        self.entries(range, usize::MAX)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<LogEntry>, io::Error> {
        self.entries(start..end, MAX_APPEND_BYTES)
    }

    async fn read_vote(&mut self) -> Result<Option<RaftVote>, io::Error> {
        Ok(lock(&self.log).log_state().vote().map(convert::vote_from_wire))
    }
}

impl<RT: AsyncRuntime> RaftLogStorage<TypeConfig<RT>> for DiskLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig<RT>>, io::Error> {
        let log = lock(&self.log);
        let state = log.log_state();
        Ok(LogState {
            last_purged_log_id: state.purged().map(convert::log_id_from_wire),
            last_log_id: state.last().map(convert::log_id_from_wire),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> Result<(), io::Error> {
        let vote = convert::vote_to_wire(vote);
        let (sender, synced) = TypeConfig::<RT>::oneshot::<io::Result<()>>();
        self.write_and_sync(
            "save the vote in",
            |log| log.save_vote(vote),
            move |result| {
                drop(sender.send(result));
            },
        )?;
        synced
            .await
            .map_err(|_| io::Error::other("the log writer thread has exited"))?
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        let Some(committed) = committed.as_ref().map(convert::log_id_to_wire) else {
            return Ok(());
        };
        let mut log = lock(&self.log);
        let state = log.log_state();
        let advances = state.committed().is_none_or(|previous| *previous < committed);
        if advances && state.last().is_some_and(|last| committed <= *last) {
            self.reporter
                .check("write the commit index to", log.commit(committed).map(drop))?;
            drop(log);
            self.schedule_commit_flush::<RT>();
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(lock(&self.log).log_state().committed().map(convert::log_id_from_wire))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig<RT>>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = LogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut bytes = 0;
        let entries = entries.into_iter().map(|entry| {
            let log_id = convert::log_id_to_wire(&entry.log_id());
            let envelope = convert::payload_to_wire(&entry.payload);
            bytes += ENTRY_OVERHEAD + envelope.0.len();
            (log_id, envelope)
        });
        let appended = self.write_and_sync(
            "append to",
            |log| log.append(entries),
            move |result| callback.io_completed(result),
        );
        if self.appended.fetch_add(bytes, Ordering::Relaxed) + bytes >= LOG_PREALLOCATE_INTERVAL_BYTES {
            self.appended.store(0, Ordering::Relaxed);
            self.reserve.preallocate();
        }
        appended
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let mut log = lock(&self.log);
        let state = log.log_state();
        let next = match (&last_log_id, state.purged()) {
            (Some(keep), _) => keep.index + 1,
            (None, Some(purged)) => purged.index + 1,
            (None, None) => 0,
        };
        if state.last().is_none_or(|last| last.index < next) {
            return Ok(());
        }
        let written = log.truncate(next).and_then(|_| log.flush(false, None));
        self.reporter.check("truncate", written)
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        let upto = convert::log_id_to_wire(&log_id);
        let retain_after = self.retain_after.as_ref().and_then(|retain_after| retain_after());
        let purge = |log: &mut RaftLog<Wal>| {
            let end = last_entry_to_purge(log, upto, retain_after)?;
            log.purge(end)
        };
        self.write_and_sync("purge", purge, |_| ())
    }
}

/// Returns the last entry to purge when Raft no longer needs the entries up to `upto`.
///
/// Entries after `retain_after` are retained if the log has all of them. They are useless after a gap, such as the one
/// left by a snapshot from the leader.
fn last_entry_to_purge(log: &RaftLog<Wal>, upto: LogIdV1, retain_after: Option<u64>) -> io::Result<LogIdV1> {
    let purged = log.log_state().purged().copied();
    let last = log.log_state().last().copied();
    let has_all = |after: u64| {
        purged.is_none_or(|purged| purged.index <= after) && last.is_some_and(|last| last.index >= upto.index)
    };
    let Some(after) = retain_after.filter(|after| *after < upto.index && has_all(*after)) else {
        return Ok(upto);
    };
    match log.read(after, after + 1).next() {
        Some(entry) => entry.map(|(log_id, _)| log_id),
        // The log is already purged up to that index.
        None => Ok(purged.unwrap_or(upto)),
    }
}

#[cfg(test)]
mod tests;
