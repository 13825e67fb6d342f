//! What a node has just learned about a bucket, so that it need not ask again.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::client::ObjectVersion;
use crate::{Caller, ClientId};

/// How long a lookup serves the client's next call, which is then taken to be part of the same command.
const LOOKUP_TTL: Duration = Duration::from_millis(100);
/// How long a folder is known to exist. Nodes tell each other when they remove one, but other tools do not.
const FOLDER_TTL: Duration = Duration::from_secs(2);
/// A map that reaches this size is emptied.
const MAX_ENTRIES: usize = 1024;

#[derive(Default)]
pub struct Cache {
    lookups: Mutex<HashMap<String, (ClientId, Instant, Lookup)>>,
    /// What the latest `stat` of each client has found.
    latest: Mutex<HashMap<Option<ClientId>, Found>>,
    folders: Mutex<HashMap<String, KnownFolder>>,
}

/// The result of a client's `stat`.
pub enum Lookup {
    File(ObjectVersion),
    Missing,
}

/// Selects the requests of a client's next call, and never its result.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Found {
    Nothing,
    SmallFile,
    Other,
}

/// A folder that was found to exist.
#[derive(Clone, Copy)]
pub struct KnownFolder {
    pub has_marker: bool,
    /// The coordinator's count of removed folders before the request.
    pub removals: u64,
    pub asked_at: Instant,
}

impl Cache {
    pub fn put_lookup(&self, caller: &Caller, key: &str, lookup: Lookup) {
        if let Some(client) = caller.client {
            insert(
                &mut self.lookups.lock(),
                key.to_owned(),
                (client, Instant::now(), lookup),
            );
        }
    }

    /// Returns what the caller's client has just found at `key`, at most once.
    pub fn take_lookup(&self, caller: &Caller, key: &str) -> Option<Lookup> {
        let (client, found_at, lookup) = self.lookups.lock().remove(key)?;
        (Some(client) == caller.client && found_at.elapsed() < LOOKUP_TTL).then_some(lookup)
    }

    /// Returns whether the next call will probably find this, as when a client checks each name before it opens it.
    pub fn expects(&self, caller: &Caller, found: Found) -> bool {
        caller.client.is_some() && self.latest.lock().get(&caller.client) == Some(&found)
    }

    pub fn put_found(&self, caller: &Caller, found: Found) {
        insert(&mut self.latest.lock(), caller.client, found);
    }

    /// Drops the lookups that a change to `key` affects.
    pub fn forget(&self, key: &str) {
        let mut lookups = self.lookups.lock();
        for end in key.match_indices('/').map(|(index, _)| index).chain([key.len()]) {
            lookups.remove(&key[..end]);
        }
    }

    pub fn put_folder(&self, key: &str, folder: KnownFolder) {
        insert(&mut self.folders.lock(), key.to_owned(), folder);
    }

    pub fn folder(&self, key: &str, removals: u64) -> Option<KnownFolder> {
        let folder = *self.folders.lock().get(key)?;
        (folder.removals == removals && folder.asked_at.elapsed() < FOLDER_TTL).then_some(folder)
    }
}

fn insert<K: Hash + Eq, T>(map: &mut HashMap<K, T>, key: K, value: T) {
    if map.len() >= MAX_ENTRIES {
        map.clear();
    }
    map.insert(key, value);
}
