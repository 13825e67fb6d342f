//! Layout of rows in sled.
//!
//! History and request ID rows are appended at the end and removed from the front, and they make up most writes on a
//! busy node. The cost of a sled record barely depends on its size, so many such rows share one record, called a pack.
//!
//! The key of a pack is [`PACK_PREFIX`] followed by the key of its first row. See `write_buffer` for when rows are
//! written.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use sled::{IVec, Tree};

use crate::limits::{APPLIED_BATCH_ROWS, MAX_UNFLUSHED_BYTES, PACK_BYTES, PACK_BYTES_PER_LOOKUP, PACK_ROWS};
use crate::raft::{OnDiskPredicate, is_request_row};

/// First byte of every pack key. No row key starts with this byte.
const PACK_PREFIX: u8 = 0xff;
/// Size of the header of a packed row, which holds the key length and the value length (big-endian `u32` each).
const ROW_HEADER_BYTES: usize = 8;

/// A key and its new value, or `None` to remove the row.
pub(super) type Change<'a> = (&'a [u8], Option<&'a [u8]>);

/// Rows in key order.
type SortedRows<'a> = BTreeMap<&'a [u8], &'a [u8]>;

fn is_packed(on_disk: OnDiskPredicate, key: &[u8]) -> bool {
    on_disk(key) || is_request_row(key)
}

/// Returns the value of the row `key`.
pub(super) fn get(tree: &Tree, on_disk: OnDiskPredicate, key: &[u8]) -> io::Result<Option<Arc<[u8]>>> {
    if !is_packed(on_disk, key) {
        return Ok(tree.get(key)?.map(|value| Arc::from(&*value)));
    }
    let Some((_, pack)) = find_pack(tree, key)? else {
        return Ok(None);
    };
    let mut found = None;
    for_each_packed_row(&pack, |row_key, value| {
        if row_key == key {
            found = Some(Arc::from(value));
        }
    })?;
    Ok(found)
}

/// Calls `on_row` for each row in a sled record, in key order.
///
/// Fails if a row is stored where [`get`] would not find it. Such a row was written by a release that had no packs or
/// stored a different set of rows on disk.
pub(super) fn for_each_row(
    on_disk: OnDiskPredicate,
    key: &[u8],
    value: &[u8],
    mut on_row: impl FnMut(&[u8], &[u8]),
) -> io::Result<()> {
    let in_pack = key.first() == Some(&PACK_PREFIX);
    let mut layout_matches = true;
    let mut visit = |key: &[u8], value: &[u8]| {
        layout_matches &= is_packed(on_disk, key) == in_pack;
        on_row(key, value);
    };
    if in_pack {
        for_each_packed_row(value, visit)?;
    } else {
        visit(key, value);
    }
    if layout_matches {
        Ok(())
    } else {
        let reason = "the row layout belongs to a different release";
        Err(io::Error::new(io::ErrorKind::InvalidData, reason))
    }
}

/// Writes `changes`, which must be sorted by key. All other rows remain readable during the write.
pub(super) fn write<'a>(
    tree: &Tree,
    on_disk: OnDiskPredicate,
    changes: impl Iterator<Item = Change<'a>>,
) -> io::Result<()> {
    let mut changes = changes.peekable();
    while let Some((key, value)) = changes.next() {
        if !is_packed(on_disk, key) {
            match value {
                Some(value) => tree.insert(key, value)?,
                None => tree.remove(key)?,
            };
            limit_unflushed(tree, size((key, value)))?;
            continue;
        }

        let pack = find_pack(tree, key)?;
        let next = tree.get_gt(pack_key(key))?;
        let in_same_pack = |(other, _): &Change<'_>| {
            let is_before_next = next.as_ref().is_none_or(|(next, _)| *pack_key(other) < **next);
            is_before_next && other.first() == key.first() && is_packed(on_disk, other)
        };

        let mut batch = vec![(key, value)];
        let mut bytes = PACK_BYTES + size((key, value));
        while batch.len() < APPLIED_BATCH_ROWS
            && bytes < MAX_UNFLUSHED_BYTES
            && let Some(change) = changes.next_if(in_same_pack)
        {
            batch.push(change);
            bytes += size(change);
        }

        update_pack(tree, pack, &batch)?;
        limit_unflushed(tree, bytes)?;
    }

    Ok(())
}

fn size((key, value): Change<'_>) -> usize {
    key.len() + value.map_or(0, <[u8]>::len)
}

/// Counts `bytes` as written by this thread, and waits for the disk if too many are outstanding.
///
/// sled 0.34 deadlocks if all seven of its I/O threads are writing segments when it needs one to truncate its file.
fn limit_unflushed(tree: &Tree, bytes: usize) -> io::Result<()> {
    thread_local!(static UNFLUSHED: Cell<usize> = const { Cell::new(0) });
    UNFLUSHED.set(UNFLUSHED.get() + bytes);
    if UNFLUSHED.get() >= MAX_UNFLUSHED_BYTES {
        UNFLUSHED.set(0);
        tree.flush()?;
    }
    Ok(())
}

/// Applies changes whose keys fall into one pack, or between that pack and the next.
fn update_pack(tree: &Tree, existing: Option<(IVec, IVec)>, changes: &[Change<'_>]) -> io::Result<()> {
    let mut rows = SortedRows::new();
    let old = match &existing {
        Some((old, pack)) => {
            for_each_packed_row(pack, |key, value| {
                rows.insert(key, value);
            })?;
            let last = rows.last_key_value().map(|(key, _)| *key);
            if is_full(rows.len(), pack.len()) && changes.first().map(|(key, _)| *key) > last {
                rows.clear();
                None
            } else {
                Some(old)
            }
        }
        None => None,
    };

    for (key, value) in changes {
        match value {
            Some(value) => rows.insert(key, value),
            None => rows.remove(key),
        };
    }

    // Use an atomic batch. A reader visits several tree nodes in sequence to find a pack, and could miss a row that
    // moves concurrently.
    let mut batch = sled::Batch::default();
    if let Some(old) = old {
        batch.remove(old);
    }
    let packs = encode_packs(&rows);
    for (key, pack) in &packs {
        batch.insert(key.as_slice(), pack.as_slice());
    }
    tree.apply_batch(batch)?;

    packs
        .iter()
        .try_for_each(|(key, pack)| trigger_eviction(tree, key, pack.len()))
}

/// Prompts sled to evict cache pages after a record of `bytes` bytes was read or written.
///
/// sled evicts only after a fixed number of lookups, regardless of how much data they loaded. This therefore repeats
/// the lookup in proportion to the record size.
pub(super) fn trigger_eviction(tree: &Tree, key: &[u8], bytes: usize) -> io::Result<()> {
    for _ in 0..bytes / PACK_BYTES_PER_LOOKUP {
        tree.contains_key(key)?;
    }
    Ok(())
}

/// Returns whether `value` alone fills a pack. Such rows are not batched, because a full batch of them would use too
/// much memory.
pub(super) fn is_large(value: &[u8]) -> bool {
    value.len() >= PACK_BYTES
}

fn is_full(rows: usize, bytes: usize) -> bool {
    rows >= PACK_ROWS || bytes >= PACK_BYTES
}

fn encode_packs(rows: &SortedRows<'_>) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut packs: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
    let mut count = 0;
    for (key, value) in rows {
        if packs.last().is_none_or(|(_, pack)| is_full(count, pack.len())) {
            packs.push((pack_key(key), Vec::new()));
            count = 0;
        }
        if let Some((_, pack)) = packs.last_mut() {
            pack.extend((key.len() as u32).to_be_bytes());
            pack.extend((value.len() as u32).to_be_bytes());
            pack.extend_from_slice(key);
            pack.extend_from_slice(value);
            count += 1;
        }
    }
    packs
}

/// Returns the key of a pack whose first row is `key`.
fn pack_key(key: &[u8]) -> Vec<u8> {
    let mut prefixed = Vec::with_capacity(1 + key.len());
    prefixed.push(PACK_PREFIX);
    prefixed.extend_from_slice(key);
    prefixed
}

/// Returns the last pack that starts at or before the row `key`, among packs whose rows have the same first key byte.
fn find_pack(tree: &Tree, key: &[u8]) -> io::Result<Option<(IVec, IVec)>> {
    let mut upper_bound = pack_key(key);
    upper_bound.push(0);
    let found = tree.get_lt(upper_bound)?;
    Ok(found.filter(|(found, _)| found.first() == Some(&PACK_PREFIX) && found.get(1) == key.first()))
}

fn for_each_packed_row<'a>(mut pack: &'a [u8], mut on_row: impl FnMut(&'a [u8], &'a [u8])) -> io::Result<()> {
    let corrupt = || io::Error::new(io::ErrorKind::InvalidData, "corrupt row pack");
    while !pack.is_empty() {
        let (lengths, rest) = pack.split_at_checked(ROW_HEADER_BYTES).ok_or_else(corrupt)?;
        let length = |bytes: &[u8]| bytes.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte));
        let (key, rest) = rest.split_at_checked(length(&lengths[..4])).ok_or_else(corrupt)?;
        let (value, rest) = rest.split_at_checked(length(&lengths[4..])).ok_or_else(corrupt)?;
        on_row(key, value);
        pack = rest;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::envelope::wire::{Framed, StateHeaderV1};
    use crate::raft::{FatalLatch, row_hash};
    use crate::store::SledStore;

    type Model = BTreeMap<Vec<u8>, Vec<u8>>;

    fn on_disk(key: &[u8]) -> bool {
        key.starts_with(b"mh")
    }

    fn read_all(tree: &Tree) -> Model {
        let mut rows = Model::new();
        for record in tree.iter() {
            let (key, value) = record.unwrap();
            for_each_row(on_disk, &key, &value, |key, value| {
                assert!(rows.insert(key.to_vec(), value.to_vec()).is_none(), "duplicate row");
            })
            .unwrap();
        }
        rows
    }

    fn write_all(tree: &Tree, changes: &BTreeMap<Vec<u8>, Option<Vec<u8>>>) {
        let changes = changes.iter().map(|(key, value)| (&**key, value.as_deref()));
        write(tree, on_disk, changes).unwrap();
    }

    fn key(prefix: &[u8], number: u32) -> Vec<u8> {
        [prefix, &number.to_be_bytes()].concat()
    }

    #[test]
    fn appended_rows_share_records_and_expire_from_front() {
        let dir = tempfile::tempdir().unwrap();
        let tree = sled::open(dir.path()).unwrap().open_tree("rows").unwrap();
        let count = 10 * PACK_ROWS as u32;
        for number in 0..count {
            let added = ([b"mh".as_slice(), b"r"]).map(|prefix| (key(prefix, number), Some(vec![7; 10])));
            write_all(&tree, &added.into());
        }
        assert_eq!(read_all(&tree).len(), 2 * count as usize);
        assert_eq!(tree.len(), 20);
        let removed = (0..count - 1).map(|number| (key(b"r", number), None)).collect();
        write_all(&tree, &removed);
        assert_eq!(tree.len(), 11);
        assert_eq!(get(&tree, on_disk, &key(b"r", 0)).unwrap(), None);
        let last = get(&tree, on_disk, &key(b"r", count - 1)).unwrap();
        assert_eq!(last.as_deref(), Some([7; 10].as_slice()));
    }

    #[test]
    fn rows_stay_readable_during_concurrent_repacking() {
        let dir = tempfile::tempdir().unwrap();
        let tree = sled::open(dir.path()).unwrap().open_tree("rows").unwrap();
        let (stable, churned): (Vec<u32>, Vec<u32>) = (0..50 * PACK_ROWS as u32).partition(|number| number % 16 == 15);
        let write = |numbers: &[u32], value: Option<Vec<u8>>| {
            let change = |number: &u32| (key(b"mh", *number), value.clone());
            write_all(&tree, &numbers.iter().map(change).collect());
        };
        write(&stable, Some(vec![1; 100]));
        std::thread::scope(|scope| {
            let reader = scope.spawn(|| {
                for number in std::iter::repeat_n(&stable, 50).flatten() {
                    let read = get(&tree, on_disk, &key(b"mh", *number)).unwrap();
                    assert!(read.is_some(), "row {number} was not found");
                }
            });
            while !reader.is_finished() {
                write(&churned, Some(vec![2; 500]));
                write(&churned, None);
            }
        });
    }

    #[test]
    fn rejects_corrupt_pack() {
        for pack in [&[0; 7][..], &[0, 0, 0, 1, 0, 0, 0, 1, b'k'], &[0xff; 9]] {
            assert!(
                for_each_row(on_disk, &[PACK_PREFIX, b'r'], pack, |_, _| {}).is_err(),
                "{pack:?}"
            );
        }
    }

    #[test]
    fn rebuilds_unpacked_state_despite_valid_hash() {
        for (row, is_rebuilt) in [(b"mh1", true), (b"mk1", false)] {
            let dir = tempfile::tempdir().unwrap();
            let database = sled::open(dir.path().join("state")).unwrap();
            let tree = database.open_tree("state-0").unwrap();
            let head = StateHeaderV1 {
                rows: 1,
                state_hash: row_hash(row, b"a value").to_be_bytes(),
                ..StateHeaderV1::default()
            };
            tree.insert(b"", &*head.encode()).unwrap();
            tree.insert(row, b"a value").unwrap();
            database.insert("current", tree.name()).unwrap();
            database.flush().unwrap();
            drop((tree, database));
            std::fs::write(dir.path().join("state.clean"), b"").unwrap();

            let (_store, recovered) = SledStore::open(dir.path(), None, on_disk, FatalLatch::default()).unwrap();
            assert_eq!(recovered.is_none(), is_rebuilt);
            assert_eq!(dir.path().join("state.bad-1").exists(), is_rebuilt);
        }
    }

    fn change() -> impl Strategy<Value = (Vec<u8>, Option<Vec<u8>>)> {
        let prefix = prop::sample::select(vec![b"mh".as_slice(), b"mk", b"r", b"s"]);
        let value = prop::option::weighted(0.7, (any::<u8>(), 0..400_usize));
        (prefix, 0..600_u32, value).prop_map(|(prefix, number, value)| {
            let value = value.map(|(byte, length)| vec![byte; length * length / 10]);
            (key(prefix, number), value)
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]
        #[test]
        fn arbitrary_writes_match_model(
            layers in prop::collection::vec(prop::collection::btree_map(0..2_000_u32, change(), 1..300), 1..12),
        ) {
            let dir = tempfile::tempdir().unwrap();
            let tree = sled::open(dir.path()).unwrap().open_tree("rows").unwrap();
            let mut model = Model::new();
            for layer in layers {
                let changes: BTreeMap<_, _> = layer.into_values().collect();
                write_all(&tree, &changes);
                for (key, value) in &changes {
                    match value {
                        Some(value) => model.insert(key.clone(), value.clone()),
                        None => model.remove(key),
                    };
                    let read = get(&tree, on_disk, key).unwrap();
                    prop_assert_eq!(read.as_deref(), value.as_deref());
                }
                prop_assert_eq!(&read_all(&tree), &model);
            }
            for (key, value) in &model {
                let read = get(&tree, on_disk, key).unwrap();
                prop_assert_eq!(read.as_deref(), Some(&**value));
            }
        }
    }
}
