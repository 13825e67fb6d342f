//! The history: who changed what, when, from where, before and after; one row for each object of a change.
//!
//! Rows are written by apply and live in the store, not in memory; reading them is left to `admin`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use argosy_cluster::Change;

use super::{Actor, Authority, Command, Object, ObjectKey, Spec, limits};
use crate::clock::UnixMillis;
use crate::x509::RevocationList;

/// One object's change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The revision that the change made.
    pub revision: u64,
    /// Who: an administrator's name, `root@NODE` or an account's name.
    pub actor: String,
    /// From which address; `None`: on the machine itself.
    pub from: Option<IpAddr>,
    /// When, by the proposer's clock.
    pub at: UnixMillis,
    /// Of what.
    pub key: ObjectKey,
    /// What was there; `None`: nothing.
    pub before: Option<Object<Spec>>,
    /// What is there since; `None`: nothing.
    pub after: Option<Object<Spec>>,
}

/// Among which rows one is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Share {
    /// Those that tell who changed what.
    People,
    /// Those that tell what the cluster did to bans by itself.
    Bans,
    /// Those that tell nothing but newer revocation lists.
    Lists,
}

impl Record {
    /// Returns the retention class of this row. `asked`: what the command was to remove.
    pub(super) fn share(&self, command: &Command, asked: &BTreeSet<&ObjectKey>) -> Share {
        if self.is_by_itself(asked) {
            Share::Bans
        } else if self.brings_lists(command) {
            Share::Lists
        } else {
            Share::People
        }
    }

    /// Whether this is no more than what a node does where it fetches revocation lists: each list stays, or one of the
    /// same issuer is there instead. Whoever takes one away, or changes anything besides, is told among people.
    fn brings_lists(&self, command: &Command) -> bool {
        let by_node = matches!(command.actor, Actor::Root { .. }) && command.from.is_none();
        // A revision has one row of this kind at most.
        let alone = command.transaction.puts.len() == 1;
        let (Some(before), Some(after)) = (&self.before, &self.after) else {
            return false;
        };
        let (Spec::Authority(before), Spec::Authority(after)) = (&before.spec, &after.spec) else {
            return false;
        };
        let but_for_lists = Authority {
            crls: before.crls.clone(),
            ..after.clone()
        };
        let is_followed = |list: &RevocationList| {
            let issuer = list.issuer();
            issuer.is_some() && after.crls.iter().any(|newer| newer.issuer() == issuer)
        };
        by_node
            && alone
            && after.revocation_source.is_some()
            && but_for_lists == *before
            && before.crls.iter().all(is_followed)
    }

    /// Whether the cluster did this by itself: it bans for failed logins, and removes such a ban at its end, or where
    /// another needs its place. `asked`: what the change was to remove.
    fn is_by_itself(&self, asked: &BTreeSet<&ObjectKey>) -> bool {
        let automatic = |object: &Option<Object<Spec>>| match object.as_ref().map(|object| &object.spec) {
            Some(Spec::Ban(ban)) => ban.automatic.then_some(ban.until),
            _ => None,
        };
        if self.after.is_some() {
            return automatic(&self.after).is_some();
        }
        let Some(until) = automatic(&self.before) else {
            return false;
        };
        until.is_some_and(|end| end <= self.at) || !asked.contains(&self.key)
    }
}

/// What every history row's key begins with; then the revision and a counter, both big endian, so that keys sort by
/// time.
pub const ROW_PREFIX: &[u8] = b"history/";

/// The key of the `index`th row of a revision.
pub fn row_key(revision: u64, index: u32) -> Vec<u8> {
    let mut key = ROW_PREFIX.to_vec();
    key.extend_from_slice(&revision.to_be_bytes());
    key.extend_from_slice(&index.to_be_bytes());
    key
}

/// Revision and counter of a history row's key; `None`: the key is another row's.
pub fn parse_row_key(key: &[u8]) -> Option<(u64, u32)> {
    let rest = key.strip_prefix(ROW_PREFIX)?;
    let (revision, index) = rest.split_first_chunk::<8>()?;
    let index: [u8; 4] = index.try_into().ok()?;
    Some((u64::from_be_bytes(*revision), u32::from_be_bytes(index)))
}

/// Counters from here on are of rows that tell what the cluster did to bans by itself.
const BY_ITSELF: u32 = 1 << 31;
/// The counter of the row that tells nothing but newer revocation lists; a revision has one at most.
const LISTS: u32 = u32::MAX;

/// Which rows are kept. What the cluster does to bans by itself has a share of its own: strangers bring it about, and
/// must not push out who changed what. Nor must revocation lists that are fetched: they come every hour, each with a
/// megabyte. Such a row takes the place of the one before it if nothing else was done to the authority in between.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Kept {
    /// How many rows each revision has, besides those of the share.
    revisions: BTreeMap<u64, u32>,
    revisions_max: usize,
    /// Revision and counter of each row of the share.
    share: BTreeSet<(u64, u32)>,
    share_max: usize,
    /// Revisions that have a row which tells nothing but newer revocation lists.
    lists: BTreeSet<u64>,
    /// The row of that kind whose place was taken, until it is removed.
    replaced: Option<(u64, u32)>,
}

impl Default for Kept {
    fn default() -> Self {
        Self::new(limits::HISTORY_REVISIONS_MAX, limits::HISTORY_BANS_MAX)
    }
}

impl Kept {
    fn new(revisions_max: usize, share_max: usize) -> Self {
        Self {
            revisions: BTreeMap::new(),
            revisions_max,
            share: BTreeSet::new(),
            share_max,
            lists: BTreeSet::new(),
            replaced: None,
        }
    }

    /// Knows a row again that is stored.
    pub(super) fn restore(&mut self, revision: u64, index: u32) {
        if index == LISTS {
            self.lists.insert(revision);
        } else if index >= BY_ITSELF {
            self.share.insert((revision, index));
        } else {
            *self.revisions.entry(revision).or_default() += 1;
        }
    }

    /// Registers a record of the newest revision, and returns the key of its row.
    pub(super) fn add(&mut self, record: &Record, share: Share) -> Vec<u8> {
        let revision = record.revision;
        let index = match share {
            Share::People => {
                let rows = self.revisions.entry(revision).or_default();
                *rows += 1;
                *rows - 1
            }
            Share::Bans => {
                let last = self.share.last().filter(|(last, _)| *last == revision);
                let index = last.map_or(BY_ITSELF, |(_, last)| last + 1);
                self.share.insert((revision, index));
                index
            }
            Share::Lists => {
                // Where the authority's last change was of this kind, the row of that revision is this authority's.
                let last = record.before.as_ref().map(|before| before.revision);
                let last = last.filter(|last| self.lists.remove(last));
                self.replaced = last.map(|last| (last, LISTS));
                self.lists.insert(revision);
                LISTS
            }
        };
        row_key(revision, index)
    }

    /// The removal of the rows that are one too many.
    pub(super) fn make_room(&mut self) -> Vec<Change> {
        let mut gone = Vec::from_iter(self.replaced.take());
        let mut forgotten = 0;
        while self.revisions.len() > self.revisions_max {
            let Some((oldest, rows)) = self.revisions.pop_first() else {
                break;
            };
            gone.extend((0..rows).map(|index| (oldest, index)));
            forgotten = oldest;
        }
        // The others go back no further than these: whoever reads takes the first row of all for the oldest change.
        while let Some(&first) = self.lists.first()
            && first <= forgotten
        {
            self.lists.pop_first();
            gone.push((first, LISTS));
        }
        while let Some(&first) = self.share.first()
            && (first.0 <= forgotten || self.share.len() > self.share_max)
        {
            self.share.pop_first();
            gone.push(first);
        }
        let removal = |(revision, index)| Change {
            key: row_key(revision, index),
            value: None,
        };
        gone.into_iter().map(removal).collect()
    }

    /// The revision of the last change; 0: there was none.
    pub(super) fn newest(&self) -> u64 {
        let last = self.revisions.last_key_value().map(|(revision, _)| *revision);
        let shared = self.share.last().map(|(revision, _)| *revision);
        last.max(shared).max(self.lists.last().copied()).unwrap_or(0)
    }

    /// After this revision nothing is missing of the share.
    pub(super) fn share_whole_after(&self) -> u64 {
        let is_full = self.share.len() >= self.share_max;
        let first = self.share.first().filter(|_| is_full);
        first.map_or(0, |(revision, _)| *revision)
    }
}

#[cfg(test)]
mod tests;
