//! Delivers one output to the members of a group side by side.
//!
//! Each copy follows the protocol with a record of its own. Saving that merges it into the record of the file, and waits
//! for a commit that began afterwards. So the copies share their commits, and each keeps the order of its steps.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::protocol::{Stop, adopt_outputs};
use crate::{
    Content, Destinations, Fault, FaultKind, Fenced, Outputs, Progress, Protocol, Record, Records, Source, Step,
};

/// Maximum number of copies of one file that are in progress together.
const MAX_PARALLEL_COPIES: usize = 32;
const MEMBER_PREFIX: &str = "member/";

/// Returns the key of the destination that is one `member` of a group.
pub fn member_key(member: u64) -> String {
    format!("{MEMBER_PREFIX}{member:x}")
}

/// Reverses [`member_key`].
pub fn member_of(key: &str) -> Option<u64> {
    u64::from_str_radix(key.strip_prefix(MEMBER_PREFIX)?, 16).ok()
}

/// Who gets a file at a group. The caller of the protocol gives each member a number.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// The key of the destination, once its members have been chosen.
    pub group: Option<String>,
    /// The chosen members that do not have the file.
    pub pending: BTreeSet<u64>,
    /// Those that have it, also from a group that the destination has named before.
    pub served: BTreeSet<u64>,
    /// A digest of the pending members that were left out of the last [`Lineup`], if there were any.
    pub waiting: Option<u64>,
}

impl Roster {
    /// Returns whether no member has been chosen or served.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether the members of the destination `key` have been chosen.
    pub fn is_for(&self, key: &str) -> bool {
        self.group.as_deref() == Some(key)
    }
}

/// The members of a group that are tried in one attempt.
#[derive(Debug, Default)]
pub struct Lineup {
    /// In the order in which their copies begin.
    pub members: Vec<u64>,
    /// The number of unfinished copies for which the record has room.
    pub max_open: usize,
}

/// What is done for each member.
#[derive(Clone, Copy)]
enum Task<'a> {
    Recover,
    Send(Content<'a>),
}

/// Why members lack the file.
type Stops = BTreeMap<u64, Stop>;

/// The record of a file while its copies are in progress.
struct SharedRecord<'a, R, H> {
    records: &'a R,
    merged: Mutex<Merged<H>>,
    /// The value of [`Merged::changes`] in the last commit. Locked during a commit, and none follows one that has failed.
    committed: futures_util::lock::Mutex<Result<u64, Fenced>>,
}

struct Merged<H> {
    record: Record<H>,
    /// The temporary objects that each copy in progress is about to discard.
    garbage: BTreeMap<u64, Vec<H>>,
    changes: u64,
}

impl<R: Records<H>, H: Clone> SharedRecord<'_, R, H> {
    /// Returns the record of the copy for `member`.
    fn record_of(&self, member: u64) -> Record<H> {
        let key = member_key(member);
        let record = &self.merged.lock().record;
        let progress = record.destinations.get(&key).cloned();
        let progress = progress.unwrap_or_else(|| Progress::new(Outputs { count: 1, digest: 0 }));

        let mut own = Record::new(&record.version);
        own.destinations.insert(key, progress);
        own
    }

    /// Takes over the record of the copy for `member`, and returns the number of this change.
    fn merge(&self, member: u64, own: &Record<H>) -> u64 {
        let key = member_key(member);
        let merged = &mut *self.merged.lock();
        merged.record.destinations.remove(&key);

        match own.destinations.get(&key) {
            Some(progress) if progress.is_complete() => {
                merged.record.roster.pending.remove(&member);
                merged.record.roster.served.insert(member);
            }
            Some(progress) if progress.step.is_some() || progress.was_in_doubt => {
                merged.record.destinations.insert(key, progress.clone());
            }
            _ => {}
        }

        merged.garbage.insert(member, own.garbage.clone());
        merged.changes += 1;
        merged.changes
    }

    /// Takes over the last record of the copy for `member`. The next commit has it.
    fn finish(&self, member: u64, own: Record<H>) {
        self.merge(member, &own);

        let merged = &mut *self.merged.lock();
        merged.garbage.remove(&member);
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

    /// Returns whether the record has a temporary object for `member`.
    fn is_open(&self, member: u64) -> bool {
        self.merged.lock().record.step(&member_key(member)).is_some()
    }
}

/// Saves the record of one copy.
struct MemberRecords<'a, R, H> {
    shared: &'a SharedRecord<'a, R, H>,
    member: u64,
}

impl<R: Records<H>, H: Clone> Records<H> for MemberRecords<'_, R, H> {
    async fn save(&self, record: Option<&Record<H>>) -> Result<(), Fenced> {
        let record = record.ok_or_else(|| Fenced("a copy cannot remove the record of its file".to_owned()))?;
        self.shared.commit(self.shared.merge(self.member, record)).await
    }

    #[cfg(feature = "injected-bugs")]
    fn publishes_before_commit(&self) -> bool {
        self.shared.records.publishes_before_commit()
    }
}

/// Returns the members for which `record` has a temporary object.
fn open_members<H>(record: &Record<H>) -> Vec<u64> {
    let open = record.destinations.iter().filter(|(_, at)| at.step.is_some());
    open.filter_map(|(key, _)| member_of(key)).collect()
}

impl<R: Records<D::Handle>, S: Source, D: Destinations> Protocol<'_, R, S, D> {
    /// Tries every member of the group `key`, and returns the stop that matters most.
    pub(crate) async fn send_to_group(
        &self,
        record: &mut Record<D::Handle>,
        key: &str,
        content: Content<'_>,
    ) -> Result<(), Stop> {
        if record.destinations.get(key).is_some_and(Progress::is_complete) {
            return Ok(());
        }

        let open = Lineup {
            members: open_members(record),
            max_open: usize::MAX,
        };
        let mut stops = self.run_copies(record, open, Task::Recover).await?;

        match self.line_up(record, key, content).await {
            Ok(mut lineup) => {
                lineup.members.retain(|member| !stops.contains_key(member));
                stops.extend(self.run_copies(record, lineup, Task::Send(content)).await?);
            }
            Err(fault) => {
                let stops = std::iter::once(fault.into()).chain(stops.into_values());
                return stops.min_by_key(Stop::rank).map_or(Ok(()), Err);
            }
        }

        self.conclude_group(record, key, stops)
    }

    async fn line_up(&self, record: &mut Record<D::Handle>, key: &str, content: Content<'_>) -> Result<Lineup, Fault> {
        // The source is not needed any more, and may be gone.
        let has_begun = !record.roster.served.is_empty();
        if has_begun && record.roster.is_for(key) && record.roster.pending.is_empty() {
            return Ok(Lineup::default());
        }

        let outputs = self.destinations.outputs(key, content).await?;
        let is_empty = outputs.count == 0;
        adopt_outputs(record, key, outputs, has_begun)?;

        if is_empty {
            record.roster.pending.clear();
            return Ok(Lineup::default());
        }
        self.destinations.line_up(key, &mut record.roster).await
    }

    fn conclude_group(&self, record: &mut Record<D::Handle>, key: &str, stops: Stops) -> Result<(), Stop> {
        let mut stops = Vec::from_iter(stops);
        stops.sort_by_key(|(_, stop)| stop.rank());
        let is_in_doubt = matches!(stops.first(), Some((_, Stop::InDoubt)));

        let mut faults = Vec::new();
        for (member, stop) in stops {
            if let Stop::Fault(fault) = stop {
                faults.push((member, fault));
            }
        }

        match self.destinations.explain_group(&faults) {
            _ if is_in_doubt => Err(Stop::InDoubt),
            Some(fault) => Err(fault.into()),
            None if record.roster.pending.is_empty() => {
                record.complete_output(key);
                Ok(())
            }
            None => Err(Fault::new(FaultKind::Failed, "a member of the group has yet to get the file").into()),
        }
    }

    /// Does `task` for the members of `lineup`, several at a time.
    async fn run_copies(
        &self,
        record: &mut Record<D::Handle>,
        lineup: Lineup,
        task: Task<'_>,
    ) -> Result<Stops, Fenced> {
        let mut unsettled = open_members(record).len();
        let shared = SharedRecord {
            records: self.records,
            merged: Mutex::new(Merged {
                record: record.clone(),
                garbage: BTreeMap::new(),
                changes: 0,
            }),
            committed: futures_util::lock::Mutex::new(Ok(0)),
        };

        let mut members = lineup.members.into_iter();
        let mut running = FuturesUnordered::new();
        let mut stops = Stops::new();
        loop {
            let room = lineup.max_open.saturating_sub(unsettled).min(MAX_PARALLEL_COPIES);
            for member in members.by_ref().take(room.saturating_sub(running.len())) {
                running.push(self.run_copy(&shared, member, task));
            }

            let Some((member, result)) = running.next().await else {
                break;
            };
            unsettled += usize::from(shared.is_open(member));
            match result {
                Ok(()) => {}
                Err(Stop::Fenced(fenced)) => return Err(fenced),
                Err(stop) => {
                    // The other copies would find the same.
                    if matches!(&stop, Stop::Fault(fault) if fault.kind == FaultKind::Changed) {
                        members = Vec::new().into_iter();
                    }
                    stops.insert(member, stop);
                }
            }
        }

        for member in members {
            let reason = "too many copies for other members of the group are in doubt or cannot be published";
            stops.insert(member, Fault::new(FaultKind::Permanent, reason).into());
        }

        *record = shared.snapshot().0;
        Ok(stops)
    }

    async fn run_copy(
        &self,
        shared: &SharedRecord<'_, R, D::Handle>,
        member: u64,
        task: Task<'_>,
    ) -> (u64, Result<(), Stop>) {
        let key = member_key(member);
        let mut own = shared.record_of(member);
        let protocol = Protocol {
            records: &MemberRecords { shared, member },
            source: self.source,
            destinations: self.destinations,
            keep: self.keep,
            has_error_folder: self.has_error_folder,
            max_attempts: self.max_attempts,
        };

        let result = match task {
            Task::Recover => protocol.recover(&mut own, &key).await,
            Task::Send(content) => protocol.complete_next(&mut own, &key, 0, content).await,
        };
        if matches!(result, Err(Stop::Fenced(_))) {
            return (member, result);
        }

        // The record has no room to keep an incomplete object for each member.
        own.abandon(|_, step| matches!(step, Step::Reserved(_)));
        if !own.garbage.is_empty()
            && let Err(fenced) = protocol.save(&mut own).await
        {
            return (member, Err(fenced.into()));
        }

        shared.finish(member, own);
        (member, result)
    }
}
