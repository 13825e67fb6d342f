//! Compares random writes, truncations, syncs and closes by two clients with one file in memory.
//!
//! Both clients have unsynced changes at the same time. As on a network file system, a client syncs before the other
//! changes the same bytes, because only then is their order defined. A size takes effect at once, so it needs no sync,
//! unless the file was opened as `scp` does.

use std::ops::Range;

use super::{Site, appending, editing, size, write};
use crate::{OpenFile, VfsError};

/// More than two blocks of an encrypted file.
const MAX_OFFSET: usize = 40_000;

#[derive(Default)]
struct Client {
    file: Option<OpenFile>,
    appends: bool,
    may_replace: bool,
    /// The bytes that it has changed, or on which its changes depend, since its last sync.
    unsynced: Vec<Range<usize>>,
}

struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) as usize % limit
    }

    /// Prefers the start and the end of a file of `size` bytes, where replacements and appends begin.
    fn position(&mut self, size: usize) -> usize {
        match self.below(5) {
            0 => 0,
            1 => size.min(MAX_OFFSET),
            2 => self.below(20),
            _ => self.below(MAX_OFFSET),
        }
    }
}

impl Client {
    /// Ends the unsynced changes in one of the ways that must preserve them.
    async fn settle(&mut self, random: &mut Random) {
        let Some(file) = self.file.take() else { return };
        let has_changes = !std::mem::take(&mut self.unsynced).is_empty();
        let way = random.below(4);
        let result = match way {
            0 => file.commit().await,
            _ => {
                let synced = file.sync().await;
                // Otherwise the client disconnects.
                self.file = (way > 1).then_some(file);
                synced
            }
        };
        // A handle in place whose file has been replaced stays with the old one.
        if has_changes || result != Err(VfsError::deleted_while_open()) {
            result.unwrap();
        }
    }
}

pub(super) async fn check(site: &Site, steps: usize) {
    let mut random = Random(1);
    let mut model = b"0123456789".to_vec();
    let mut clients = [Client::default(), Client::default()];
    site.users[0].upload("/model", &model).await.unwrap();
    for step in 0..steps {
        let index = random.below(2);
        let [client, other] = clients.get_disjoint_mut([index, 1 - index]).unwrap();
        let action = random.below(10);
        if action < 3 {
            client.settle(&mut random).await;
            if other.unsynced.is_empty() {
                let found = site.users[1 - index].download("/model").await.unwrap();
                assert!(found == model, "step {step}");
            }
            continue;
        }
        if client.file.is_none() {
            client.appends = random.below(4) == 0;
            let mut options = if client.appends { appending() } else { editing() };
            options.create = random.below(3) == 0;
            client.may_replace = options.may_replace();
            client.file = Some(site.users[index].open("/model", &options).await.unwrap());
        }
        let is_resize = action < 5;
        let position = random.position(model.len());
        let offset = if client.appends { model.len() } else { position };
        let data = vec![(step % 100 + 128) as u8; 1 + random.position(model.len()) / 4];
        let affected = if is_resize {
            0..usize::MAX
        } else if client.appends || offset + data.len() > model.len() {
            offset.min(model.len())..usize::MAX
        } else {
            offset..offset + data.len()
        };
        let overlaps = |range: &Range<usize>| range.start < affected.end && affected.start < range.end;
        if other.unsynced.iter().any(overlaps) {
            other.settle(&mut random).await;
        }
        let file = client.file.as_ref().unwrap();
        let result = if is_resize {
            file.set_attributes(&size(position)).await
        } else {
            write(file, offset, &data).await
        };
        if site.is_in_place && result == Err(VfsError::deleted_while_open()) && client.unsynced.is_empty() {
            client.file = None;
            continue;
        }
        assert_eq!(result, Ok(()), "step {step}");
        if is_resize {
            model.resize(position, 0);
        } else {
            model.resize(model.len().max(offset + data.len()), 0);
            model[offset..offset + data.len()].copy_from_slice(&data);
        }
        if is_resize && !client.may_replace {
            client.unsynced.clear();
        } else {
            client.unsynced.push(affected);
        }
    }
    for client in &mut clients {
        client.settle(&mut random).await;
    }
    assert!(site.users[0].download("/model").await.unwrap() == model);
}
