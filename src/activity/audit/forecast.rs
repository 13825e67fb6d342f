//! Estimates how fast the audit log grows on this node.

use std::io;
use std::time::Duration;

use argosy_events::{JournalStore, Record};
use argosy_model::clock::UnixMillis;
use serde::{Deserialize, Serialize};

const DAY: Duration = Duration::from_secs(24 * 3600);
/// The period whose events determine the rate. It includes a weekend.
const PERIOD: Duration = Duration::from_secs(7 * 24 * 3600);
/// The factor by which compression is expected to shrink a file.
const COMPRESSION_RATIO: u64 = 7;

/// The growth of the audit log on one node, and the room for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forecast {
    /// What a day adds to the compressed journals and to the index. It is not 0.
    pub daily_bytes: u64,
    /// The size that the data disk allows, whatever `audit.max_size` is.
    pub disk_limit: u64,
}

/// Returns what a day adds to the journals and to an index that now has `index_bytes`, or `None` if the recent events
/// cover less than a day. Blocks.
pub(super) fn daily_bytes(store: &JournalStore, index_bytes: u64, now: UnixMillis) -> io::Result<Option<u64>> {
    let mut total_bytes = 0;
    let mut recent_bytes = 0;
    let mut start = now;

    for journal in store.journals() {
        let mut is_recent = true;
        for segment in store.segments(&journal.id)?.iter().rev() {
            let ratio = if segment.is_compressible() {
                COMPRESSION_RATIO
            } else {
                1
            };
            let bytes = segment.bytes / ratio;
            total_bytes += bytes;
            if !is_recent {
                continue;
            }

            let records = store.reader(&journal.id, segment.first.saturating_sub(1)).read(1, 1)?;
            let time = records.first().and_then(Record::time).unwrap_or(start);
            is_recent = time >= now - PERIOD;
            if is_recent {
                recent_bytes += bytes;
                start = start.min(time);
            }
        }
    }

    if start > now - DAY || recent_bytes == 0 {
        return Ok(None);
    }

    let days = now.0.abs_diff(start.0) as f64 / DAY.as_millis() as f64;
    let with_index = recent_bytes as f64 * (1.0 + index_bytes as f64 / total_bytes as f64);
    Ok(Some((with_index / days).ceil() as u64))
}

#[cfg(test)]
mod tests {
    use argosy_events::{Head, Journal, JournalId};

    use super::*;

    #[test]
    fn rate_covers_the_last_week_and_includes_the_index() {
        let dir = tempfile::tempdir().unwrap();
        let store = JournalStore::open(&Journal::default(), dir.path()).unwrap();
        let id: JournalId = "n-0123456789ab".parse().unwrap();
        let day = |number: u32| UnixMillis(0) + DAY * number;

        let mut head = Head::default();
        for (sequence, number) in (1..).zip([1, 2, 20, 21]) {
            let body = format!(r#"{{"time":"{}"}}"#, day(number).to_rfc3339());
            let record = Record::chained(&id, sequence, head, body.as_bytes());
            head = record.head();
            store.append_replica(&id, &[record]).unwrap();
        }

        let file = store.extent(&id).unwrap().bytes / 4;
        for (today, index, expected) in [
            (20, 0, None),
            (22, 0, Some(file)),
            (22, 4 * file, Some(2 * file)),
            (40, 0, None),
        ] {
            assert_eq!(daily_bytes(&store, index, day(today)).unwrap(), expected, "{today}");
        }
    }
}
