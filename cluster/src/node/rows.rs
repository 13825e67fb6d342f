//! Reads ranges of state machine rows by key. Reads are size-limited and run on a blocking thread.

use std::io;
use std::ops::{Bound, Range};
use std::sync::Arc;

use super::lifecycle::Node;
use super::{Row, RowQuery};
use crate::limits::{MAX_READ_BYTES, MAX_READ_ROWS};
use crate::raft::{AppliedStore, MACHINE_ROWS, OnDiskPredicate, Rows, on_disk};
use crate::{ReadError, StateMachine};

impl<M: StateMachine> Node<M> {
    /// See [`Cluster::rows`](crate::Cluster::rows).
    pub(super) async fn rows(&self, query: RowQuery) -> Result<Vec<Row>, ReadError> {
        let rows = self.core.rows();
        let store = self.core.applied_store();
        let task = tokio::task::spawn_blocking(move || read(&rows, &query, on_disk::<M>, &*store));
        let to_error = |error: &dyn std::fmt::Display| ReadError {
            reason: format!("failed to read rows from this node's disk: {error}"),
        };
        let result = task.await.map_err(|error| to_error(&error))?;
        result.map_err(|error| to_error(&error))
    }
}

fn read(rows: &Rows, query: &RowQuery, on_disk: OnDiskPredicate, store: &dyn AppliedStore) -> io::Result<Vec<Row>> {
    let Range { start, end } = range(query);
    if start >= end {
        return Ok(Vec::new());
    }
    let bounds: (Bound<&[u8]>, Bound<&[u8]>) = (Bound::Included(&start), Bound::Excluded(&end));
    let entries = rows.range::<_, [u8]>(bounds);
    let value = |key: &[u8], in_memory: &Arc<[u8]>| {
        if !on_disk(key) {
            return Ok(Some(in_memory.clone()));
        }
        // The row may have been removed or overwritten since this snapshot of the state was taken.
        store.value(key)
    };
    if query.reverse {
        collect_rows(entries.rev(), query.limit, value)
    } else {
        collect_rows(entries, query.limit, value)
    }
}

fn collect_rows<'a>(
    entries: impl Iterator<Item = (&'a Arc<[u8]>, &'a Arc<[u8]>)>,
    limit: usize,
    value: impl Fn(&[u8], &Arc<[u8]>) -> io::Result<Option<Arc<[u8]>>>,
) -> io::Result<Vec<Row>> {
    let mut rows = Vec::new();
    let mut bytes = 0;
    for (key, in_memory) in entries {
        if rows.len() >= limit.min(MAX_READ_ROWS) {
            break;
        }
        let Some(value) = value(key, in_memory)? else { continue };
        bytes += key.len() + value.len();
        if bytes > MAX_READ_BYTES && !rows.is_empty() {
            break;
        }
        rows.push(Row {
            key: key[1..].to_vec(),
            value: value.to_vec(),
        });
    }
    Ok(rows)
}

/// Returns the range of stored keys that `query` selects.
fn range(query: &RowQuery) -> Range<Vec<u8>> {
    let stored = |key: &[u8]| [&[MACHINE_ROWS], key].concat();
    let mut start = stored(&query.prefix);
    let mut end = prefix_end(&start);
    match &query.from {
        None => {}
        Some(from) if query.reverse => {
            // The smallest key greater than `from`.
            let mut successor = stored(from);
            successor.push(0);
            end = end.min(successor);
        }
        Some(from) => start = start.max(stored(from)),
    }
    start..end
}

/// Returns the smallest key greater than all keys that start with `prefix`. Such a key exists because the first byte of
/// state machine rows is not 255.
fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while end.last() == Some(&u8::MAX) {
        end.pop();
    }
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::MemoryStore;

    fn sample() -> Rows {
        let keys: [&[u8]; 9] = [
            b"la",
            b"ma",
            b"mh\x01",
            b"mh\x02",
            b"mh\x02\x00",
            b"mh\x03",
            b"mh\xff\xff",
            b"mi",
            b"na",
        ];
        keys.map(|key| (Arc::<[u8]>::from(key), Arc::<[u8]>::from(key)))
            .into_iter()
            .collect()
    }

    fn check(prefix: &[u8], from: Option<&[u8]>, limit: usize, reverse: bool, expected: &[&[u8]]) {
        let query = RowQuery {
            prefix: prefix.to_vec(),
            from: from.map(<[u8]>::to_vec),
            limit,
            reverse,
        };
        let found: Vec<_> = read(&sample(), &query, |_| false, &MemoryStore::new(|_| false))
            .unwrap()
            .into_iter()
            .map(|row| row.key)
            .collect();
        assert_eq!(found, expected, "{query:?}");
    }

    #[test]
    fn reads_by_prefix_and_start_key_in_both_directions() {
        let all: [&[u8]; 5] = [b"h\x01", b"h\x02", b"h\x02\x00", b"h\x03", b"h\xff\xff"];
        check(b"h", None, 10, false, &all);
        check(b"h", None, 2, false, &all[..2]);
        check(b"h", Some(b"h\x02"), 10, false, &all[1..]);
        check(b"h", Some(b"h\x02"), 10, true, &[all[1], all[0]]);
        check(b"h", Some(b"h\x02\x01"), 1, true, &[all[2]]);
        check(b"h", None, 2, true, &[all[4], all[3]]);
        check(b"h\xff", None, 10, false, &all[4..]);
        check(b"h", Some(b"a"), 1, false, &all[..1]);
        check(b"h", Some(b"a"), 10, true, &[]);
        check(b"h", Some(b"z"), 10, false, &[]);
        check(b"h", Some(b"z"), 1, true, &all[4..]);
        check(
            b"",
            None,
            10,
            false,
            &[b"a", all[0], all[1], all[2], all[3], all[4], b"i"],
        );
        check(b"h", None, 0, false, &[]);
    }
}
