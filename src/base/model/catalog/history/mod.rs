//! The change history: one row per changed object, with the actor, time, source address, and old and new versions.
//!
//! Rows are written when a command is applied. They are stored on disk, not in memory, and `admin` reads them.

mod tenants;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use argosy_state_machine::Change;

pub use self::tenants::ChargedRevision;
pub use self::tenants::TenantHistory;
use super::{Actor, Authority, Command, Justification, Object, ObjectKey, Spec, limits};
use crate::clock::UnixMillis;
use crate::x509::RevocationList;

/// A change to one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The revision that the change created.
    pub revision: u64,
    /// The actor: an administrator's name, `USER@NODE` or an account's name.
    pub actor: String,
    /// The actor's IP address, or `None` if the change originated on the node itself.
    pub from: Option<IpAddr>,
    /// The time of the change, according to the proposer's clock.
    pub at: UnixMillis,
    /// The reason for the change, and its approval.
    pub justification: Justification,
    /// The changed object.
    pub key: ObjectKey,
    /// The previous version, or `None` if the object was created.
    pub before: Option<Object<Spec>>,
    /// The new version, or `None` if the object was deleted.
    pub after: Option<Object<Spec>>,
}

/// The retention rule that applies to a history row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetentionClass {
    /// Any change that is in none of the other classes.
    Regular,
    /// A user changed their own credentials or second factor.
    SelfService,
    /// The cluster created or removed an automatic ban.
    AutomaticBan,
    /// A node fetched newer CRLs and changed nothing else.
    CrlRefresh,
}

impl Record {
    /// Returns the retention class of this row. `requested_deletes` are the objects that `command` explicitly deletes.
    pub fn retention_class(&self, command: &Command, requested_deletes: &BTreeSet<&ObjectKey>) -> RetentionClass {
        let is_self_service = match &command.actor {
            Actor::Account { .. } => true,
            // A node changes a second factor in the name of its owner.
            Actor::Root { user, .. } => {
                self.key.kind == super::Kind::Totp && user.as_deref() == Some(self.key.name.as_str())
            }
            Actor::Administrator { .. } | Actor::Session(_) => false,
        };
        if is_self_service {
            RetentionClass::SelfService
        } else if self.is_automatic_ban_change(requested_deletes) {
            RetentionClass::AutomaticBan
        } else if self.is_crl_refresh(command) {
            RetentionClass::CrlRefresh
        } else {
            RetentionClass::Regular
        }
    }

    /// Returns whether this change is only a node's CRL refresh: each CRL is unchanged or replaced by one from the same
    /// issuer. Removing a CRL or changing anything else makes it a regular change.
    fn is_crl_refresh(&self, command: &Command) -> bool {
        let by_node = matches!(command.actor, Actor::Root { .. }) && command.from.is_none();
        // A revision has at most one row of this class.
        let is_single_put = command.transaction.puts.len() == 1;
        let (Some(before), Some(after)) = (&self.before, &self.after) else {
            return false;
        };
        let (Spec::Authority(before), Spec::Authority(after)) = (&before.spec, &after.spec) else {
            return false;
        };
        let with_old_crls = Authority {
            crls: before.crls.clone(),
            ..after.clone()
        };
        let has_successor = |crl: &RevocationList| {
            let issuer = crl.issuer();
            issuer.is_some() && after.crls.iter().any(|newer| newer.issuer() == issuer)
        };
        by_node
            && is_single_put
            && after.crl_url.is_some()
            && with_old_crls == *before
            && before.crls.iter().all(has_successor)
    }

    /// Returns whether the cluster made this change automatically. It creates bans after failed logins, and removes
    /// them when they expire or are evicted to free a slot for another ban.
    fn is_automatic_ban_change(&self, requested_deletes: &BTreeSet<&ObjectKey>) -> bool {
        let automatic_ban_expiry = |object: &Option<Object<Spec>>| match object.as_ref().map(|object| &object.spec) {
            Some(Spec::Ban(ban)) => ban.automatic.then_some(ban.until),
            _ => None,
        };
        if self.after.is_some() {
            return automatic_ban_expiry(&self.after).is_some();
        }
        let Some(until) = automatic_ban_expiry(&self.before) else {
            return false;
        };
        until.is_some_and(|expiry| expiry <= self.at) || !requested_deletes.contains(&self.key)
    }
}

/// The prefix of every history row's key. It is followed by the revision and the row index, both big-endian, so that
/// keys sort chronologically.
pub const ROW_PREFIX: &[u8] = b"history/";

/// Returns the key of the row with this index in `revision`.
pub fn row_key(revision: u64, index: u32) -> Vec<u8> {
    let mut key = ROW_PREFIX.to_vec();
    key.extend_from_slice(&revision.to_be_bytes());
    key.extend_from_slice(&index.to_be_bytes());
    key
}

/// Returns the revision and row index in `key`, or `None` if it is not the key of a history row.
pub fn parse_row_key(key: &[u8]) -> Option<(u64, u32)> {
    let rest = key.strip_prefix(ROW_PREFIX)?;
    let (revision, index) = rest.split_first_chunk::<8>()?;
    let index: [u8; 4] = index.try_into().ok()?;
    Some((u64::from_be_bytes(*revision), u32::from_be_bytes(index)))
}

/// Returns the revision and row index that follow `position` in reading order, if there are any.
pub fn next_position(position: (u64, u32), reverse: bool) -> Option<(u64, u32)> {
    let (revision, index) = position;
    if reverse {
        match (index.checked_sub(1), revision.checked_sub(1)) {
            (Some(index), _) => Some((revision, index)),
            (None, Some(revision)) => Some((revision, u32::MAX)),
            (None, None) => None,
        }
    } else {
        Some(
            index
                .checked_add(1)
                .map_or((revision.saturating_add(1), 0), |index| (revision, index)),
        )
    }
}

/// The first row index of the changes that would be regular, but are retained by [`TenantHistory`].
pub const FIRST_TENANT_INDEX: u32 = 1 << 29;
/// The first row index of [`RetentionClass::SelfService`] rows. The lower bits are a hash of the object's name, because
/// a node that starts reads only the keys of the history.
const FIRST_SELF_SERVICE_INDEX: u32 = 1 << 30;
/// The first row index of [`RetentionClass::AutomaticBan`] rows.
const FIRST_BAN_INDEX: u32 = 1 << 31;
/// The row index of a revision's only [`RetentionClass::CrlRefresh`] row.
const CRL_REFRESH_INDEX: u32 = u32::MAX;

/// Tracks the stored history rows and decides which ones to delete.
///
/// Automatic bans have a separate limit, because unauthenticated clients can cause them and must not be able to evict
/// regular changes. CRL refreshes must not evict those either: they can occur hourly, with a megabyte each. A refresh
/// row replaces the previous one unless the CA had another change in between. Of a user's own changes, only the
/// latest are retained.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryRetention {
    /// The number of regular rows in each revision.
    revisions: BTreeMap<u64, u32>,
    max_revisions: usize,
    /// The revision and index of each automatic-ban row.
    ban_rows: BTreeSet<(u64, u32)>,
    max_ban_rows: usize,
    /// The revisions that have a CRL refresh row.
    crl_refreshes: BTreeSet<u64>,
    /// The revision and index of each self-service row, and the same pairs reversed.
    self_service: BTreeSet<(u64, u32)>,
    self_service_by_index: BTreeSet<(u32, u64)>,
    /// The row that was superseded and has yet to be deleted.
    replaced: Option<(u64, u32)>,
}

impl Default for HistoryRetention {
    fn default() -> Self {
        Self::new(limits::MAX_HISTORY_REVISIONS, limits::MAX_HISTORY_BANS)
    }
}

impl HistoryRetention {
    fn new(max_revisions: usize, max_ban_rows: usize) -> Self {
        Self {
            revisions: BTreeMap::new(),
            max_revisions,
            ban_rows: BTreeSet::new(),
            max_ban_rows,
            crl_refreshes: BTreeSet::new(),
            self_service: BTreeSet::new(),
            self_service_by_index: BTreeSet::new(),
            replaced: None,
        }
    }

    /// Registers a row that was loaded from the store.
    pub fn restore(&mut self, revision: u64, index: u32) {
        if index == CRL_REFRESH_INDEX {
            self.crl_refreshes.insert(revision);
        } else if index >= FIRST_BAN_INDEX {
            self.ban_rows.insert((revision, index));
        } else if index >= FIRST_SELF_SERVICE_INDEX {
            self.self_service.insert((revision, index));
            self.self_service_by_index.insert((index, revision));
        } else if index < FIRST_TENANT_INDEX {
            *self.revisions.entry(revision).or_default() += 1;
        }
    }

    /// Registers a record of the newest revision, and returns the key of its row.
    pub fn add(&mut self, record: &Record, class: RetentionClass) -> Vec<u8> {
        let revision = record.revision;
        let index = match class {
            RetentionClass::Regular => {
                let rows = self.revisions.entry(revision).or_default();
                *rows += 1;
                *rows - 1
            }
            RetentionClass::SelfService => {
                let index = FIRST_SELF_SERVICE_INDEX | crc32c::crc32c(record.key.name.as_str().as_bytes()) >> 2;
                self.restore(revision, index);

                let mut own = self.self_service_by_index.range((index, 0)..=(index, revision));
                if let Some(&(_, oldest)) = own.nth_back(limits::MAX_HISTORY_SELF_SERVICE) {
                    self.self_service.remove(&(oldest, index));
                    self.self_service_by_index.remove(&(index, oldest));
                    self.replaced = Some((oldest, index));
                }
                index
            }
            RetentionClass::AutomaticBan => {
                let last = self.ban_rows.last().filter(|(last, _)| *last == revision);
                let index = last.map_or(FIRST_BAN_INDEX, |(_, last)| last + 1);
                self.ban_rows.insert((revision, index));
                index
            }
            RetentionClass::CrlRefresh => {
                // If the CA's previous change was also a refresh, that revision's refresh row belongs to this CA.
                let last = record.before.as_ref().map(|before| before.revision);
                let last = last.filter(|last| self.crl_refreshes.remove(last));
                self.replaced = last.map(|last| (last, CRL_REFRESH_INDEX));
                self.crl_refreshes.insert(revision);
                CRL_REFRESH_INDEX
            }
        };

        row_key(revision, index)
    }

    /// Returns the deletions of superseded rows and of rows that exceed the limits. Rows that are not regular are
    /// also deleted up to `last_pruned_revision`.
    pub(super) fn prune(&mut self, mut last_pruned_revision: u64) -> Vec<Change> {
        let mut pruned = Vec::from_iter(self.replaced.take());
        while self.revisions.len() > self.max_revisions {
            let Some((oldest, rows)) = self.revisions.pop_first() else {
                break;
            };
            pruned.extend((0..rows).map(|index| (oldest, index)));
            last_pruned_revision = last_pruned_revision.max(oldest);
        }

        // The other classes must not reach further back than the regular rows, because readers treat the first row as
        // the start of the history.
        while let Some(&first) = self.crl_refreshes.first()
            && first <= last_pruned_revision
        {
            self.crl_refreshes.pop_first();
            pruned.push((first, CRL_REFRESH_INDEX));
        }

        while let Some(&(revision, index)) = self.self_service.first()
            && revision <= last_pruned_revision
        {
            self.self_service.pop_first();
            self.self_service_by_index.remove(&(index, revision));
            pruned.push((revision, index));
        }

        while let Some(&first) = self.ban_rows.first()
            && (first.0 <= last_pruned_revision || self.ban_rows.len() > self.max_ban_rows)
        {
            self.ban_rows.pop_first();
            pruned.push(first);
        }

        let removal = |(revision, index)| Change {
            key: row_key(revision, index),
            value: None,
        };
        pruned.into_iter().map(removal).collect()
    }

    /// Returns the oldest regular revision if earlier ones may have been deleted, and otherwise 0.
    fn start(&self) -> u64 {
        if self.revisions.len() < self.max_revisions {
            return 0;
        }
        self.revisions.first_key_value().map_or(0, |(revision, _)| *revision)
    }

    /// Returns the revision of the latest change, or 0 if there is none.
    pub fn latest_revision(&self) -> u64 {
        let last_regular = self.revisions.last_key_value().map(|(revision, _)| *revision);
        let last_ban = self.ban_rows.last().map(|(revision, _)| *revision);
        last_regular
            .max(last_ban)
            .max(self.self_service.last().map(|(revision, _)| *revision))
            .max(self.crl_refreshes.last().copied())
            .unwrap_or(0)
    }

    /// Returns the revision after which no automatic-ban row has been dropped because of their limit.
    pub fn bans_complete_after(&self) -> u64 {
        let is_full = self.ban_rows.len() >= self.max_ban_rows;
        let first = if is_full { self.ban_rows.first() } else { None };
        first.map_or(0, |(revision, _)| *revision)
    }
}

#[cfg(test)]
mod tests;
