//! How rows stand in sled. Those that come at the end and go at the beginning, histories and request ids, stand many to a
//! record: they are most of what a busy node writes, and a record costs nearly the same whatever it holds.
//!
//! A pack has the key of its first row behind [`PACK`]. When rows are written is left to `write_buffer`.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use sled::{IVec, Tree};

use crate::limits::{APPLIED_BATCH_ROWS, PACK_BYTES, PACK_BYTES_PER_LOOK_UP, PACK_ROWS};
use crate::raft::{OnDisk, is_request_row};

/// Before the key of a pack's first row. No row's key begins so.
const PACK: u8 = 0xff;
/// Before each row of a pack: the bytes of its key and of its value.
const LENGTHS: usize = 8;

/// A row to write; without a value, one to remove.
pub(super) type Change<'a> = (&'a [u8], Option<&'a [u8]>);

/// Rows in key order.
type Sorted<'a> = BTreeMap<&'a [u8], &'a [u8]>;

fn is_packed(on_disk: OnDisk, key: &[u8]) -> bool {
    on_disk(key) || is_request_row(key)
}

/// The value at `key`.
pub(super) fn get(tree: &Tree, on_disk: OnDisk, key: &[u8]) -> io::Result<Option<Arc<[u8]>>> {
    if !is_packed(on_disk, key) {
        return Ok(tree.get(key)?.map(|value| Arc::from(&*value)));
    }
    let Some((_, pack)) = pack_before(tree, key)? else {
        return Ok(None);
    };
    let mut found = None;
    each_packed(&pack, |row, value| {
        if row == key {
            found = Some(Arc::from(value));
        }
    })?;
    Ok(found)
}

/// The rows of one of sled's records, in key order. One that [`get`] would not find there is an error: it was written by a
/// release that had no packs, or that kept other rows on disk.
pub(super) fn each(on_disk: OnDisk, key: &[u8], value: &[u8], mut row: impl FnMut(&[u8], &[u8])) -> io::Result<()> {
    let in_pack = key.first() == Some(&PACK);
    let mut is_found = true;
    let mut see = |key: &[u8], value: &[u8]| {
        is_found &= is_packed(on_disk, key) == in_pack;
        row(key, value);
    };
    if in_pack {
        each_packed(value, see)?;
    } else {
        see(key, value);
    }
    if is_found {
        Ok(())
    } else {
        let reason = "a row stands where it is not looked for: another release wrote it";
        Err(io::Error::new(io::ErrorKind::InvalidData, reason))
    }
}

/// Writes changes, which come in key order. Meanwhile each row that is not among them can be read.
pub(super) fn write<'a>(tree: &Tree, on_disk: OnDisk, changes: impl Iterator<Item = Change<'a>>) -> io::Result<()> {
    let mut changes = changes.peekable();
    while let Some((key, value)) = changes.next() {
        if !is_packed(on_disk, key) {
            match value {
                Some(value) => tree.insert(key, value)?,
                None => tree.remove(key)?,
            };
            continue;
        }
        let before = pack_before(tree, key)?;
        let next = tree.get_gt(place(key))?;
        let is_beside = |(other, _): &Change<'_>| {
            let is_before_next = next.as_ref().is_none_or(|(next, _)| *place(other) < **next);
            is_before_next && other.first() == key.first() && is_packed(on_disk, other)
        };
        let mut beside = vec![(key, value)];
        while beside.len() < APPLIED_BATCH_ROWS
            && let Some(change) = changes.next_if(is_beside)
        {
            beside.push(change);
        }
        change_pack(tree, before, &beside)?;
    }
    Ok(())
}

/// Makes changes that belong into one pack, or behind it and before the next.
fn change_pack(tree: &Tree, before: Option<(IVec, IVec)>, changes: &[Change<'_>]) -> io::Result<()> {
    let mut rows = Sorted::new();
    let old = match &before {
        Some((old, pack)) => {
            each_packed(pack, |key, value| {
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
    // All at once: a reader looks for the pack of its row in several places of the tree, one after the other, and would miss
    // a row that moves meanwhile.
    let mut batch = sled::Batch::default();
    if let Some(old) = old {
        batch.remove(old);
    }
    let packs = packed(&rows);
    for (key, pack) in &packs {
        batch.insert(key.as_slice(), pack.as_slice());
    }
    tree.apply_batch(batch)?;
    packs.iter().try_for_each(|(key, pack)| let_go(tree, key, pack.len()))
}

/// After a record of so many bytes was read or written: sled looks for what it can give up from memory after so many
/// look-ups, however much each of them brought there. A large record is looked up as often as small ones would be.
pub(super) fn let_go(tree: &Tree, key: &[u8], bytes: usize) -> io::Result<()> {
    for _ in 0..bytes / PACK_BYTES_PER_LOOK_UP {
        tree.contains_key(key)?;
    }
    Ok(())
}

/// Whether a value fills a pack alone. Such a row is not held back for others: a thousand of them would fill the memory.
pub(super) fn is_large(value: &[u8]) -> bool {
    value.len() >= PACK_BYTES
}

fn is_full(rows: usize, bytes: usize) -> bool {
    rows >= PACK_ROWS || bytes >= PACK_BYTES
}

fn packed(rows: &Sorted<'_>) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut packs: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
    let mut count = 0;
    for (key, value) in rows {
        if packs.last().is_none_or(|(_, pack)| is_full(count, pack.len())) {
            packs.push((place(key), Vec::new()));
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

/// The key of a pack that begins with the row `key`.
fn place(key: &[u8]) -> Vec<u8> {
    let mut place = Vec::with_capacity(1 + key.len());
    place.push(PACK);
    place.extend_from_slice(key);
    place
}

/// The last pack that begins with the row `key` or before it, of rows of the same sort.
fn pack_before(tree: &Tree, key: &[u8]) -> io::Result<Option<(IVec, IVec)>> {
    let mut behind = place(key);
    behind.push(0);
    let found = tree.get_lt(behind)?;
    Ok(found.filter(|(found, _)| found.first() == Some(&PACK) && found.get(1) == key.first()))
}

fn each_packed<'a>(mut pack: &'a [u8], mut row: impl FnMut(&'a [u8], &'a [u8])) -> io::Result<()> {
    let damaged = || io::Error::new(io::ErrorKind::InvalidData, "a pack of rows is damaged");
    while !pack.is_empty() {
        let (lengths, rest) = pack.split_at_checked(LENGTHS).ok_or_else(damaged)?;
        let length = |bytes: &[u8]| bytes.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte));
        let (key, rest) = rest.split_at_checked(length(&lengths[..4])).ok_or_else(damaged)?;
        let (value, rest) = rest.split_at_checked(length(&lengths[4..])).ok_or_else(damaged)?;
        row(key, value);
        pack = rest;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::envelope::wire::{Framed, StateHeadV1};
    use crate::raft::{Fatal, row_hash};
    use crate::store::SledStore;

    type Model = BTreeMap<Vec<u8>, Vec<u8>>;

    fn on_disk(key: &[u8]) -> bool {
        key.starts_with(b"mh")
    }

    fn all(tree: &Tree) -> Model {
        let mut all = Model::new();
        for record in tree.iter() {
            let (key, value) = record.unwrap();
            each(on_disk, &key, &value, |key, value| {
                assert!(all.insert(key.to_vec(), value.to_vec()).is_none(), "it stands twice");
            })
            .unwrap();
        }
        all
    }

    fn write_all(tree: &Tree, changes: &BTreeMap<Vec<u8>, Option<Vec<u8>>>) {
        let changes = changes.iter().map(|(key, value)| (&**key, value.as_deref()));
        write(tree, on_disk, changes).unwrap();
    }

    fn key(sort: &[u8], number: u32) -> Vec<u8> {
        [sort, &number.to_be_bytes()].concat()
    }

    #[test]
    fn rows_that_come_at_the_end_stand_many_to_a_record_and_go_at_the_beginning() {
        let folder = tempfile::tempdir().unwrap();
        let tree = sled::open(folder.path()).unwrap().open_tree("rows").unwrap();
        let count = 10 * PACK_ROWS as u32;
        for number in 0..count {
            let came = ([b"mh".as_slice(), b"r"]).map(|sort| (key(sort, number), Some(vec![7; 10])));
            write_all(&tree, &came.into());
        }
        assert_eq!(all(&tree).len(), 2 * count as usize);
        assert_eq!(tree.len(), 20);
        let gone = (0..count - 1).map(|number| (key(b"r", number), None)).collect();
        write_all(&tree, &gone);
        assert_eq!(tree.len(), 11);
        assert_eq!(get(&tree, on_disk, &key(b"r", 0)).unwrap(), None);
        let last = get(&tree, on_disk, &key(b"r", count - 1)).unwrap();
        assert_eq!(last.as_deref(), Some([7; 10].as_slice()));
    }

    #[test]
    fn rows_that_stay_are_read_at_every_moment_while_those_around_them_come_and_go() {
        let folder = tempfile::tempdir().unwrap();
        let tree = sled::open(folder.path()).unwrap().open_tree("rows").unwrap();
        let (stay, go): (Vec<u32>, Vec<u32>) = (0..50 * PACK_ROWS as u32).partition(|number| number % 16 == 15);
        let write = |numbers: &[u32], value: Option<Vec<u8>>| {
            let change = |number: &u32| (key(b"mh", *number), value.clone());
            write_all(&tree, &numbers.iter().map(change).collect());
        };
        write(&stay, Some(vec![1; 100]));
        std::thread::scope(|scope| {
            let reading = scope.spawn(|| {
                for number in std::iter::repeat_n(&stay, 50).flatten() {
                    let read = get(&tree, on_disk, &key(b"mh", *number)).unwrap();
                    assert!(read.is_some(), "row {number} is missed");
                }
            });
            while !reading.is_finished() {
                write(&go, Some(vec![2; 500]));
                write(&go, None);
            }
        });
    }

    #[test]
    fn a_damaged_pack_is_an_error() {
        for pack in [&[0; 7][..], &[0, 0, 0, 1, 0, 0, 0, 1, b'k'], &[0xff; 9]] {
            assert!(each(on_disk, &[PACK, b'r'], pack, |_, _| {}).is_err(), "{pack:?}");
        }
    }

    #[test]
    fn state_of_a_release_without_packs_is_rebuilt_though_its_rows_give_their_hash() {
        for (row, is_rebuilt) in [(b"mh1", true), (b"mk1", false)] {
            let folder = tempfile::tempdir().unwrap();
            let database = sled::open(folder.path().join("state")).unwrap();
            let tree = database.open_tree("state-0").unwrap();
            let head = StateHeadV1 {
                rows: 1,
                state_hash: row_hash(row, b"a value").to_be_bytes(),
                ..StateHeadV1::default()
            };
            tree.insert(b"", &*head.encode()).unwrap();
            tree.insert(row, b"a value").unwrap();
            database.insert("current", tree.name()).unwrap();
            database.flush().unwrap();
            drop((tree, database));
            std::fs::write(folder.path().join("state.clean"), b"").unwrap();

            let (_store, found) = SledStore::open(folder.path(), None, on_disk, Fatal::default()).unwrap();
            assert_eq!(found.is_none(), is_rebuilt);
            assert_eq!(folder.path().join("state.bad-1").exists(), is_rebuilt);
        }
    }

    fn change() -> impl Strategy<Value = (Vec<u8>, Option<Vec<u8>>)> {
        let sort = prop::sample::select(vec![b"mh".as_slice(), b"mk", b"r", b"s"]);
        let value = prop::option::weighted(0.7, (any::<u8>(), 0..400_usize));
        (sort, 0..600_u32, value).prop_map(|(sort, number, value)| {
            let value = value.map(|(byte, length)| vec![byte; length * length / 10]);
            (key(sort, number), value)
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]
        #[test]
        fn whatever_is_written_in_whatever_order_is_read_back(
            layers in prop::collection::vec(prop::collection::btree_map(0..2_000_u32, change(), 1..300), 1..12),
        ) {
            let folder = tempfile::tempdir().unwrap();
            let tree = sled::open(folder.path()).unwrap().open_tree("rows").unwrap();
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
                prop_assert_eq!(&all(&tree), &model);
            }
            for (key, value) in &model {
                let read = get(&tree, on_disk, key).unwrap();
                prop_assert_eq!(read.as_deref(), Some(&**value));
            }
        }
    }
}
