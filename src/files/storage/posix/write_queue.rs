//! Per-file write queue, drained in batches on the pool.
//!
//! A client that pipelines small packets costs one thread switch per batch, and its packets reach the
//! disk in arrival order. The write itself is implemented in `file`.

use std::collections::VecDeque;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use argosy_util::error::Message;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use super::file::PosixFile;
use crate::StorageError;
use crate::limits::{MAX_QUEUED_WRITES, MAX_WRITES_PER_BATCH, RELAXED_WRITEBACK_BYTES, STRICT_WRITEBACK_BYTES};

/// Pending writes of one open file.
#[derive(Default)]
pub(super) struct WriteQueue {
    state: Mutex<QueueState>,
    /// Offset up to which writeback has been started.
    writeback_offset: AtomicU64,
}

#[derive(Default)]
struct QueueState {
    queue: VecDeque<PendingWrite>,
    /// Whether a batch is scheduled or running.
    draining: bool,
}

struct PendingWrite {
    offset: u64,
    chunk: Bytes,
    result_sender: oneshot::Sender<Result<(), StorageError>>,
}

impl WriteQueue {
    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock()
    }

    /// Performs one write to `file`, after all writes that are already queued.
    pub(super) async fn write(file: &Arc<PosixFile>, offset: u64, chunk: Bytes) -> Result<(), StorageError> {
        let (result_sender, receiver) = oneshot::channel();
        let needs_batch = {
            let mut state = file.write_queue.lock();
            if state.queue.len() >= MAX_QUEUED_WRITES {
                return Err(StorageError::Busy(Message::new(format!(
                    "the file already has {MAX_QUEUED_WRITES} pending writes"
                ))));
            }
            state.queue.push_back(PendingWrite {
                offset,
                chunk,
                result_sender,
            });
            !std::mem::replace(&mut state.draining, true)
        };
        if needs_batch {
            Self::submit(file.clone());
        }
        let lost_write_error = |_| StorageError::Io(Message::hinted("a write ended without a result", "see the log"));
        receiver.await.map_err(lost_write_error)?
    }

    fn submit(file: Arc<PosixFile>) {
        let pool = file.pool();
        pool.submit(move || Self::drain_batch(file));
    }

    /// Performs up to [`MAX_WRITES_PER_BATCH`] queued writes.
    ///
    /// The last result is sent after the batch has dropped its reference to the file. A caller that has all results and
    /// closes the file thus really closes it and frees its space.
    fn drain_batch(file: Arc<PosixFile>) {
        let mut guard = BatchGuard { file: Some(file) };
        for _ in 0..MAX_WRITES_PER_BATCH {
            let Some(file) = &guard.file else { return };
            let next = {
                let mut state = file.write_queue.lock();
                let next = state.queue.pop_front();
                state.draining = next.is_some();
                next
            };

            let Some(PendingWrite {
                offset,
                chunk,
                result_sender,
            }) = next
            else {
                guard.file = None;
                return;
            };

            let result = file.write(offset, &chunk);
            if !file.write_queue.continue_batch() {
                guard.file = None;
            }
            // A failed send is ignored: the write has been applied even if the caller is no longer waiting.
            let _ = result_sender.send(result);
        }

        if let Some(file) = guard.file.take() {
            Self::submit(file);
        }
    }

    /// Asks the kernel to start writeback, so that the final fsync has little left to flush.
    ///
    /// This also protects other fsync calls on the same disk, above all the Raft log's, from waiting behind gigabytes
    /// of dirty pages. `DontNeed` starts writeback without blocking and evicts only pages that are already on disk.
    pub(super) fn start_writeback(&self, file: &PosixFile, end: u64) {
        let writeback_offset = self.writeback_offset.load(Ordering::Relaxed);
        let length = NonZeroU64::new(end.saturating_sub(writeback_offset));
        let threshold = if file.is_strict() {
            STRICT_WRITEBACK_BYTES
        } else {
            RELAXED_WRITEBACK_BYTES
        };
        if length.is_none_or(|length| length.get() < threshold) {
            return;
        }
        self.writeback_offset.store(end, Ordering::Relaxed);
        super::sys::os::start_writeback(file.write_fd(), writeback_offset, length);
    }

    /// Returns the offset up to which writeback has been started.
    pub(super) fn writeback_offset(&self) -> u64 {
        self.writeback_offset.load(Ordering::Relaxed)
    }

    /// Returns whether more writes are queued, and ends the batch if not.
    fn continue_batch(&self) -> bool {
        let mut state = self.lock();
        state.draining = !state.queue.is_empty();
        state.draining
    }
}

/// Clears the queue if a write panics, so that the other writers do not wait forever.
struct BatchGuard {
    file: Option<Arc<PosixFile>>,
}

impl Drop for BatchGuard {
    fn drop(&mut self) {
        if let Some(file) = &self.file {
            let mut state = file.write_queue.lock();
            state.queue.clear();
            state.draining = false;
        }
    }
}
