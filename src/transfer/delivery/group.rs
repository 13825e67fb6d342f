//! Delivers one output to the members of a group side by side.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use serde::{Deserialize, Serialize};

use crate::lanes::{Lane, SharedRecord, Task};
use crate::protocol::{Stop, adopt_outputs};
use crate::{Content, Destinations, Fault, FaultKind, Fenced, Progress, Protocol, Record, Records, Source};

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

/// Why members lack the file.
type Stops = BTreeMap<u64, Stop>;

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
        let shared = SharedRecord::new(self.records, record.clone());

        let mut members = lineup.members.into_iter();
        let mut running = FuturesUnordered::new();
        let mut stops = Stops::new();
        loop {
            let room = lineup.max_open.saturating_sub(unsettled).min(MAX_PARALLEL_COPIES);
            for member in members.by_ref().take(room.saturating_sub(running.len())) {
                let copy = self.run_lane(&shared, Lane::Member(member), task);
                running.push(copy.map(move |result| (member, result)));
            }

            let Some((member, result)) = running.next().await else {
                break;
            };
            unsettled += usize::from(shared.read(|record| record.step(&member_key(member)).is_some()));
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

        *record = shared.latest();
        Ok(stops)
    }
}
