//! Runs several outputs of one file side by side: the copies for a group, or the files that the steps yield.
//!
//! Each [`Lane`] follows the protocol with a record of its own. Saving that merges it into the record of the file, and
//! waits for a commit that began afterwards. So the lanes share their commits, and each keeps the order of its steps.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::parts::{advance_past_complete_parts, part_key};
use crate::protocol::Stop;
use crate::{Content, Destinations, Fenced, Outputs, Progress, Protocol, Record, Records, Source, Step, member_key};

/// One output that is delivered beside others.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane<'a> {
    /// The copy for a member of a group.
    Member(u64),
    /// The output with this number at the destination `key`.
    Part { key: &'a str, index: u32 },
}

impl Lane<'_> {
    /// Returns the key with which the [`Destinations`] are called.
    fn destination(self) -> String {
        match self {
            Self::Member(member) => member_key(member),
            Self::Part { key, .. } => key.to_owned(),
        }
    }

    /// Returns the key of its progress in the record of the file.
    fn entry(self) -> String {
        match self {
            Self::Member(member) => member_key(member),
            Self::Part { key, index } => part_key(key, index),
        }
    }

    fn index(self) -> u32 {
        match self {
            Self::Member(_) => 0,
            Self::Part { index, .. } => index,
        }
    }
}

/// What is done in each lane.
#[derive(Clone, Copy)]
pub(crate) enum Task<'a> {
    Recover,
    Send(Content<'a>),
}

/// The record of a file while its lanes are in progress.
pub(crate) struct SharedRecord<'a, R, H> {
    records: &'a R,
    merged: Mutex<Merged<'a, H>>,
    /// The value of [`Merged::changes`] in the last commit. Locked during a commit, and none follows one that has failed.
    committed: futures_util::lock::Mutex<Result<u64, Fenced>>,
}

struct Merged<'a, H> {
    record: Record<H>,
    /// The temporary objects that each lane in progress is about to discard.
    garbage: BTreeMap<Lane<'a>, Vec<H>>,
    changes: u64,
}

impl<'a, R: Records<H>, H: Clone> SharedRecord<'a, R, H> {
    pub(crate) fn new(records: &'a R, record: Record<H>) -> Self {
        Self {
            records,
            merged: Mutex::new(Merged {
                record,
                garbage: BTreeMap::new(),
                changes: 0,
            }),
            committed: futures_util::lock::Mutex::new(Ok(0)),
        }
    }

    /// Reads the record as it will next be committed, without the garbage of running lanes.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Record<H>) -> T) -> T {
        read(&self.merged.lock().record)
    }

    /// Returns the record with all that the lanes have done.
    pub(crate) fn latest(&self) -> Record<H> {
        self.snapshot().0
    }

    /// Returns the record of `lane`, in which the outputs before its own are complete.
    fn record_of(&self, lane: Lane<'_>) -> Record<H> {
        let record = &self.merged.lock().record;
        let progress = record.destinations.get(&lane.entry()).cloned();
        let mut progress = progress.unwrap_or_else(|| Progress::new(Outputs { count: 1, digest: 0 }));
        progress.outputs.count += lane.index();
        progress.done += lane.index();

        let mut own = Record::new(&record.version);
        own.destinations.insert(lane.destination(), progress);
        own
    }

    /// Takes over the record of `lane`, and returns the number of this change.
    fn merge(&self, lane: Lane<'a>, own: &Record<H>) -> u64 {
        let merged = &mut *self.merged.lock();
        let record = &mut merged.record;
        let entry = lane.entry();

        if let Some(mut progress) = own.destinations.get(&lane.destination()).cloned() {
            progress.outputs.count -= lane.index();
            progress.done -= lane.index();
            record.destinations.remove(&entry);

            match lane {
                Lane::Member(member) if progress.is_complete() => {
                    record.roster.pending.remove(&member);
                    record.roster.served.insert(member);
                }
                Lane::Part { key, .. } if progress.is_complete() => {
                    record.destinations.insert(entry, progress);
                    advance_past_complete_parts(record, key);
                }
                _ if progress.step.is_some() || progress.was_in_doubt => {
                    record.destinations.insert(entry, progress);
                }
                _ => {}
            }
        }

        merged.garbage.insert(lane, own.garbage.clone());
        merged.changes += 1;
        merged.changes
    }

    /// Takes over the last record of `lane`. The next commit has it.
    fn finish(&self, lane: Lane<'a>, own: Record<H>) {
        self.merge(lane, &own);

        let merged = &mut *self.merged.lock();
        merged.garbage.remove(&lane);
        merged.record.garbage.extend(own.garbage);
        merged.record.limit_garbage();
    }

    /// Waits until the change with this number has been committed.
    async fn commit(&self, change: u64) -> Result<(), Fenced> {
        let mut committed = self.committed.lock().await;
        if committed.clone()? >= change {
            return Ok(());
        }

        let (record, changes) = self.snapshot();
        *committed = self.records.save(Some(&record)).await.map(|()| changes);
        committed.clone().map(drop)
    }

    fn snapshot(&self) -> (Record<H>, u64) {
        let merged = self.merged.lock();
        let mut record = merged.record.clone();
        record.garbage.extend(merged.garbage.values().flatten().cloned());
        (record, merged.changes)
    }
}

/// Saves the record of one lane.
struct LaneRecords<'s, 'a, R, H> {
    shared: &'s SharedRecord<'a, R, H>,
    lane: Lane<'a>,
}

impl<R: Records<H>, H: Clone> Records<H> for LaneRecords<'_, '_, R, H> {
    async fn save(&self, record: Option<&Record<H>>) -> Result<(), Fenced> {
        let record = record.ok_or_else(|| Fenced("an output cannot remove the record of its file".to_owned()))?;
        self.shared.commit(self.shared.merge(self.lane, record)).await
    }

    #[cfg(feature = "injected-bugs")]
    fn publishes_before_commit(&self) -> bool {
        self.shared.records.publishes_before_commit()
    }
}

impl<R: Records<D::Handle>, S: Source, D: Destinations> Protocol<'_, R, S, D> {
    /// Does `task` in `lane`.
    pub(crate) async fn run_lane<'a>(
        &self,
        shared: &SharedRecord<'a, R, D::Handle>,
        lane: Lane<'a>,
        task: Task<'_>,
    ) -> Result<(), Stop> {
        let key = lane.destination();
        let mut own = shared.record_of(lane);
        let protocol = Protocol {
            records: &LaneRecords { shared, lane },
            source: self.source,
            destinations: self.destinations,
            keep: self.keep,
            has_error_folder: self.has_error_folder,
            max_attempts: self.max_attempts,
        };

        let result = match task {
            Task::Recover => protocol.recover(&mut own, &key).await,
            Task::Send(content) => protocol.complete_next(&mut own, &key, lane.index(), content).await,
        };
        if matches!(result, Err(Stop::Fenced(_))) {
            return result;
        }

        // The record has no room to keep an incomplete object for each lane.
        own.abandon(|_, step| matches!(step, Step::Reserved(_)));
        if !own.garbage.is_empty() {
            protocol.save(&mut own).await?;
        }

        shared.finish(lane, own);
        result
    }
}
