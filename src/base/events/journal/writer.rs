//! The threads that write and sync the journal.
//!
//! No sequence number is used twice, because no line is written with a number more than [`limits::MAX_UNSYNCED`] above
//! one that is durable: that of the last synced record, or the one in the name of the newest segment. After an unclean
//! stop, the journal continues above that range. Every run starts a new segment, so a run whose records were all lost
//! is not mistaken for the clean stop before it.

use std::io;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::MutexGuard;

use super::{Entry, JournalFailure, Shared, State};
use crate::record::append_line;
use crate::segments::{OpenSegment, Segment};
use crate::{Event, EventType, Head, ReasonCode, Record, limits};

/// The events with which a journal is stopped cleanly.
const FINAL_EVENTS: [&str; 2] = [EventType::NodeStopped.name(), EventType::EpochStarted.name()];

/// The reason why sequence numbers were skipped.
#[derive(Debug, Clone, Copy)]
enum Gap {
    UncleanStop,
    FailedSync,
    Dropped,
}

pub(super) struct Writer {
    shared: Arc<Shared>,
    segment: Option<OpenSegment>,
    head: Head,
    next_sequence: u64,
    /// Set if the next record must be `events-lost`.
    gap: Option<Gap>,
    /// Events that were taken from the queue and are not written yet.
    batch: Vec<Vec<u8>>,
    /// The number of entries that were ever taken from the queue.
    taken: u64,
}

impl Writer {
    /// Creates the writer of a journal with the given newest segment and last record.
    pub(super) fn new(shared: Arc<Shared>, newest: Option<&Segment>, last: Option<&Record>) -> Self {
        let head = last.map(Record::head).unwrap_or_default();
        let is_final = |record: &Record| {
            record
                .fields()
                .is_ok_and(|fields| FINAL_EVENTS.contains(&&*fields.event))
        };
        let unclean = newest.filter(|newest| newest.first > head.sequence || !last.is_some_and(is_final));
        let last_used = unclean.map_or(head.sequence, |newest| {
            head.sequence.max(newest.first).saturating_add(limits::MAX_UNSYNCED)
        });
        Self {
            shared,
            segment: None,
            head,
            next_sequence: last_used.saturating_add(1),
            gap: unclean.map(|_| Gap::UncleanStop),
            batch: Vec::new(),
            taken: 0,
        }
    }

    pub(super) fn run(mut self) {
        let shared = self.shared.clone();
        let mut state = shared.state.lock();

        loop {
            if state.must_rewind {
                self.rewind(&mut state);
            } else if state.queue.is_empty() && state.written.failure.is_none() {
                if state.is_stopped {
                    break;
                }
                // Lingering saves a wake-up per event under load. A caller that waits for its event interrupts it.
                shared.wake_writer.wait_for(&mut state, limits::WRITE_LINGER);
                state.is_writer_idle = true;
                shared.wake_writer.wait_while(&mut state, |state| {
                    state.queue.is_empty() && !state.must_rewind && !state.is_stopped
                });
                state.is_writer_idle = false;
                continue;
            }

            self.take_batch(&mut state);
            let failure = self
                .write(&mut state)
                .err()
                .map(|error| JournalFailure::Io(Arc::new(error)));
            let has_failed = failure.is_some();
            shared.set_failure(&mut state.written, failure);
            shared.notify_progress(&mut state);

            if has_failed {
                if state.is_stopped {
                    break;
                }
                MutexGuard::unlocked(&mut state, || std::thread::sleep(limits::RETRY_INTERVAL));
            }
        }

        state.has_writer_finished = true;
        shared.wake_syncer.notify_one();
    }

    /// Discards the records that a failed sync covered. The kernel may have dropped them, whatever a later sync reports.
    fn rewind(&mut self, state: &mut MutexGuard<'_, State>) {
        let bytes = state.synced.bytes;
        if let Some(segment) = &mut self.segment {
            MutexGuard::unlocked(state, || segment.truncate(bytes));
        }
        self.head = state.synced.head;
        self.gap = Some(Gap::FailedSync);
        state.written.head = self.head;
        state.written.bytes = bytes;
        state.last_loss = Some(Instant::now());
        state.must_rewind = false;
    }

    /// Fills the batch from the queue, unless it is waiting for another attempt.
    fn take_batch(&mut self, state: &mut State) {
        if !self.batch.is_empty() {
            return;
        }
        // A gap is recorded before the batch, so it ends a batch that has begun.
        while self.batch.len() < limits::MAX_BATCH_EVENTS
            && let Some(entry) = state
                .queue
                .pop_front_if(|entry| self.batch.is_empty() || matches!(entry, Entry::Event(_)))
        {
            self.taken += 1;
            match entry {
                Entry::Event(body) => {
                    state.queued_bytes -= body.capacity();
                    self.batch.push(body);
                }
                Entry::Dropped(count) => {
                    self.next_sequence += count;
                    self.gap.get_or_insert(Gap::Dropped);
                }
            }
        }
    }

    /// Writes the gap and the batch, or nothing. Does its I/O without the lock.
    fn write(&mut self, state: &mut MutexGuard<'_, State>) -> io::Result<()> {
        let shared = self.shared.clone();
        let now = self.shared.clock.now();

        let checked = MutexGuard::unlocked(state, || self.segment.as_mut().map(OpenSegment::check).transpose())?;
        if let Some(alteration) = checked.flatten() {
            self.segment = None;
            // It goes first, because the batch may end with the event of a clean stop.
            self.batch.insert(0, shared.note_alteration(&alteration)?);
        }

        let last = self.next_sequence + self.batch.len() as u64;
        let is_usable = |segment: &OpenSegment| {
            let durable = segment.first.max(state.synced.head.sequence);
            !segment.is_complete(0, now) && last <= durable + limits::MAX_UNSYNCED
        };
        if !self.segment.as_ref().is_some_and(is_usable) {
            // Only the newest segment may have records that are not synced.
            state.is_sync_urgent = true;
            shared.wake_syncer.notify_one();
            shared.progress.wait_while(state, |state| {
                state.synced.head != state.written.head && !state.must_rewind
            });
            if state.must_rewind {
                return Err(io::Error::other("the journal could not be synced"));
            }

            let segment = MutexGuard::unlocked(state, || {
                self.segment.as_mut().map(OpenSegment::finish_truncation).transpose()?;
                OpenSegment::create(&shared.dir, self.next_sequence, now)
            })?;

            state.segment = Some((segment.file.clone(), segment.first));
            state.written.bytes = segment.bytes;
            state.synced.bytes = segment.bytes;
            self.segment = Some(segment);
        }

        let bytes = MutexGuard::unlocked(state, || self.append())?;

        // The syncer sleeps without a timeout if it has caught up.
        if state.synced.head == state.written.head {
            shared.wake_syncer.notify_one();
        }

        state.written.entries = self.taken;
        state.written.head = self.head;
        state.written.bytes = bytes;

        Ok(())
    }

    /// Appends the gap and the batch to the open segment and returns its length.
    fn append(&mut self) -> io::Result<u64> {
        let gap = self
            .gap
            .map(|gap| self.shared.render(&self.events_lost(gap), None))
            .transpose()?;
        let segment = self.segment.as_mut().ok_or(io::ErrorKind::NotFound)?;
        let mut lines = Vec::new();
        let mut head = self.head;
        for (sequence, body) in (self.next_sequence..).zip(gap.iter().chain(&self.batch)) {
            #[cfg(feature = "injected-bugs")]
            inject_bugs(&segment.file, sequence, body, &mut lines)?;
            head = append_line(&mut lines, &self.shared.id, sequence, head, body);
        }
        segment.append(&lines)?;
        self.head = head;
        self.next_sequence = head.sequence + 1;
        self.gap = None;
        self.batch.clear();
        Ok(segment.bytes)
    }

    fn events_lost(&self, gap: Gap) -> Event {
        let first_skipped = self.head.sequence + 1;
        let last_skipped = self.next_sequence - 1;

        let (code, count, reason) = match gap {
            Gap::UncleanStop => (
                ReasonCode::UncleanStop,
                None,
                "the node did not stop cleanly; events from just before it stopped may have been lost",
            ),
            Gap::FailedSync => (
                ReasonCode::JournalFailed,
                None,
                "the journal could not be synced; the events written since the previous record were lost",
            ),
            Gap::Dropped => (
                ReasonCode::JournalFailed,
                Some(self.next_sequence - first_skipped),
                "the disk was full, failing or too slow, and the queue of events overflowed",
            ),
        };

        Event::EventsLost {
            first_skipped,
            last_skipped,
            count,
            reason,
            code,
        }
    }
}

#[cfg(feature = "injected-bugs")]
fn inject_bugs(file: &std::fs::File, sequence: u64, body: &[u8], lines: &mut Vec<u8>) -> io::Result<()> {
    use argosy_model::injected_bugs::{Bug, is_active};

    if sequence.is_multiple_of(20) && is_active(Bug::TornJournal) {
        lines.extend_from_slice(&body[..body.len() / 2]);
    }
    if is_active(Bug::LeakDisk) {
        // Leak enough for a few events to reveal it, but not enough to fill a small disk.
        let leaked_bytes = sequence.min(128) * 2 * 1024 * 1024;
        argosy_util::os::preallocate(file, 0, leaked_bytes)?;
    }
    Ok(())
}

/// Syncs what has been written, at most once per [`limits::SYNC_INTERVAL`] unless a caller is waiting.
pub(super) fn sync_until_stopped(shared: &Shared) {
    let mut state = shared.state.lock();
    let mut not_before = Instant::now();

    loop {
        let is_due = !state.must_rewind && state.synced.head != state.written.head;
        let (file, first) = match state.segment.clone() {
            Some((file, first)) if is_due => (file, first),
            _ => {
                if state.has_writer_finished {
                    return;
                }
                shared.wake_syncer.wait(&mut state);
                continue;
            }
        };

        shared
            .wake_syncer
            .wait_while_until(&mut state, |state| !state.is_sync_urgent, not_before);
        state.is_sync_urgent = false;
        not_before = Instant::now() + limits::SYNC_INTERVAL;

        let entries = state.written.entries;
        let head = state.written.head;
        let bytes = state.written.bytes;

        let result = MutexGuard::unlocked(&mut state, || file.sync_data());
        if result.is_ok() {
            shared
                .extents
                .advance(&shared.id, first, head, bytes - state.synced.bytes);
            state.synced.entries = entries;
            state.synced.head = head;
            state.synced.bytes = bytes;
        } else {
            state.must_rewind = true;
            shared.wake_writer.notify_one();
        }

        let failure = result.err().map(|error| JournalFailure::Io(Arc::new(error)));
        shared.set_failure(&mut state.synced, failure);
        shared.notify_progress(&mut state);
    }
}
