//! Delivers the outputs for one destination side by side, such as the entries of an archive.
//!
//! [`Progress::done`] counts the outputs before the first incomplete one. Each *part*, an output from there on that has
//! been begun, has an entry of its own in the record. The last output is no part, so it follows all the others.

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::lanes::{Lane, SharedRecord, Task};
use crate::protocol::Stop;
use crate::{Content, Destinations, Progress, Protocol, Record, Records, Source};

const PART_PREFIX: &str = "part/";

pub(crate) fn part_key(key: &str, index: u32) -> String {
    format!("{PART_PREFIX}{key}/{index}")
}

fn parse(entry: &str) -> Option<(&str, u32)> {
    let (key, index) = entry.strip_prefix(PART_PREFIX)?.rsplit_once('/')?;
    Some((key, index.parse().ok()?))
}

/// Returns the key of the destination to which an entry of [`Record::destinations`] belongs.
pub fn destination_of(entry: &str) -> &str {
    parse(entry).map_or(entry, |(key, _)| key)
}

/// Iterates over the parts at the destination `key`, with their numbers.
pub(crate) fn parts_of<'a, H>(record: &'a Record<H>, key: &'a str) -> impl Iterator<Item = (u32, &'a Progress<H>)> {
    record.destinations.iter().filter_map(move |(entry, progress)| {
        let (_, index) = parse(entry).filter(|(owner, _)| *owner == key)?;
        Some((index, progress))
    })
}

fn done_at<H>(record: &Record<H>, key: &str) -> u32 {
    record.destinations.get(key).map_or(0, |at| at.done)
}

fn is_complete<H>(record: &Record<H>, key: &str, index: u32) -> bool {
    let part = record.destinations.get(&part_key(key, index));
    index < done_at(record, key) || part.is_some_and(Progress::is_complete)
}

/// Drops the entries of the complete parts before which no output is incomplete.
pub(crate) fn advance_past_complete_parts<H: Clone>(record: &mut Record<H>, key: &str) {
    while let index = done_at(record, key)
        && is_complete(record, key, index)
    {
        record.destinations.remove(&part_key(key, index));
        record.complete_output(key);
    }

    // A lane reports its completion again when it has discarded its garbage.
    let done = done_at(record, key);
    let is_counted = |entry: &str| parse(entry).is_some_and(|(owner, index)| owner == key && index < done);
    record.destinations.retain(|entry, _| !is_counted(entry));
}

impl<R: Records<D::Handle>, S: Source, D: Destinations> Protocol<'_, R, S, D> {
    /// Finishes the parts that an earlier attempt may have published.
    pub(crate) async fn recover_parts(&self, record: &mut Record<D::Handle>, key: &str) -> Result<(), Stop> {
        let open = parts_of(record, key).filter(|(_, at)| at.step.is_some());
        let open = Vec::from_iter(open.map(|(index, _)| Lane::Part { key, index }));

        let shared = SharedRecord::new(self.records, record.clone());
        let mut running = FuturesUnordered::new();
        for lane in open {
            running.push(self.run_lane(&shared, lane, Task::Recover));
        }

        let mut stops = Vec::new();
        while let Some(result) = running.next().await {
            note(result, &mut stops)?;
        }

        *record = shared.latest();
        stops.into_iter().min_by_key(Stop::rank).map_or(Ok(()), Err)
    }

    /// Sends the outputs before number `end`. None begins `width` or more after an incomplete one, or after a failure.
    pub(crate) async fn send_parts(
        &self,
        record: &mut Record<D::Handle>,
        key: &str,
        end: u32,
        width: u32,
        content: Content<'_>,
    ) -> Result<(), Stop> {
        let mut next = done_at(record, key);
        let shared = SharedRecord::new(self.records, record.clone());
        let mut running = FuturesUnordered::new();
        let mut stops = Vec::new();

        loop {
            let limit = end.min(shared.read(|record| done_at(record, key)) + width);
            while stops.is_empty() && next < limit {
                if !shared.read(|record| is_complete(record, key, next)) {
                    let lane = Lane::Part { key, index: next };
                    running.push(self.run_lane(&shared, lane, Task::Send(content)));
                }
                next += 1;
            }

            let Some(result) = running.next().await else { break };
            note(result, &mut stops)?;
        }

        *record = shared.latest();
        stops.into_iter().min_by_key(Stop::rank).map_or(Ok(()), Err)
    }
}

/// Adds the result of a lane to `stops`. Fails if the other lanes must not go on.
fn note(result: Result<(), Stop>, stops: &mut Vec<Stop>) -> Result<(), Stop> {
    match result {
        Err(Stop::Fenced(fenced)) => return Err(fenced.into()),
        Err(stop) => stops.push(stop),
        Ok(()) => {}
    }
    Ok(())
}
