//! The table of links, and its changes.

use std::sync::Arc;

use argosy_state_machine::{Change, CodecError};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::{FolderProgress, ReceivedFile, Share};
use crate::catalog::Violation;
use crate::catalog::limits::{MAX_SHARES, MAX_SHARES_PER_ACCOUNT, PURGE_BATCH_SIZE};
use crate::catalog::tables::{Row, Table};
use crate::clock::UnixMillis;
use crate::identity::AccountId;
use crate::ids::Name;
use crate::path::VirtualPath;

/// Maximum number of ended links that are kept for an account, and for all together.
const MAX_ENDED_PER_ACCOUNT: usize = 100;
const MAX_ENDED: usize = 50_000;

/// A link that has expired or was revoked. It is kept for its owner, in a table that no request for a file reads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EndedShare {
    /// The link, without its password and the contents of its folder.
    pub share: Share,
    /// When it stopped working.
    pub ended_at: UnixMillis,
    /// Whether that was before its expiry.
    pub is_revoked: bool,
    /// How much of its folder was downloaded.
    pub folder: Option<FolderProgress>,
}

impl Row for EndedShare {
    type Key = Name;
    const PREFIX: &str = "ended-share/";
}

/// A change to the share links.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum ShareOp {
    /// Adds a link. The transaction must have a precondition on the owner, which could otherwise have been deleted.
    Create(Box<Share>),
    /// Counts one use of the link with this ID.
    Use(Name),
    /// Counts one download of a file of this link. Needs feature level 2.
    UseFile(Name, VirtualPath),
    /// Lists an upload under this link. Needs feature level 2.
    Received(Name, ReceivedFile),
    /// Adds past uses to links without a maximum. Links that no longer exist are skipped.
    Count(Vec<(Name, u32)>),
    /// Records a first download. A repeated one is rejected as used up, so that only one node tells the owner.
    Downloaded {
        /// The link.
        id: Name,
        /// The file, or `None` for an archive of everything.
        file: Option<VirtualPath>,
        /// When the download ended.
        at: UnixMillis,
    },
    /// Ends the link with this ID.
    Revoke(Name),
}

/// All share links. Cloning is cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Shares {
    by_id: Table<Share, Arc<Share>>,
    by_account: OrdMap<AccountId, OrdSet<Name>>,
    by_expiry: OrdSet<(UnixMillis, Name)>,
    ended: Table<EndedShare, Arc<EndedShare>>,
    ended_by_account: OrdMap<AccountId, OrdSet<(UnixMillis, Name)>>,
    ended_by_time: OrdSet<(UnixMillis, Name)>,
}

impl Shares {
    /// Returns all links by ID, including expired ones that have not been removed yet.
    pub fn all(&self) -> &OrdMap<Name, Arc<Share>> {
        &self.by_id
    }

    /// Iterates over the links of `account`, ordered by ID.
    pub fn of_account<'a>(&'a self, account: &AccountId) -> impl Iterator<Item = &'a Arc<Share>> + use<'a> {
        let ids = self.by_account.get(account).into_iter().flatten();
        ids.filter_map(|id| self.by_id.get(id))
    }

    /// Iterates over the ended links of `account`, in the order in which they ended.
    pub fn ended_of<'a>(&'a self, account: &AccountId) -> impl Iterator<Item = &'a Arc<EndedShare>> + use<'a> {
        let ids = self.ended_by_account.get(account).into_iter().flatten();
        ids.filter_map(|(_, id)| self.ended.get(id))
    }

    /// Counts the links of the selected accounts.
    pub fn count(&self, is_selected: impl Fn(&AccountId) -> bool) -> usize {
        let selected = self.by_account.iter().filter(|(account, _)| is_selected(account));
        selected.map(|(_, ids)| ids.len()).sum()
    }

    /// Applies `operation` at the time `now`. Creating a link also removes some that have expired.
    pub fn apply(&mut self, operation: &ShareOp, now: UnixMillis, changes: &mut Vec<Change>) -> Result<(), Violation> {
        match operation {
            ShareOp::Create(share) => {
                let expired = self.by_expiry.iter().take_while(|(expiry, _)| *expiry <= now);
                let expired: Vec<Name> = expired.take(PURGE_BATCH_SIZE).map(|(_, id)| id.clone()).collect();
                for id in &expired {
                    self.end(id, now, changes);
                }

                let own = self.of_account(&share.owner()).filter(|own| now < own.expires_at);
                if own.count() >= MAX_SHARES_PER_ACCOUNT {
                    return Err(Violation::TooManyAccountShares);
                }
                if self.by_id.len() >= MAX_SHARES || self.by_id.contains_key(&share.id) {
                    return Err(Violation::TooManyShares);
                }

                changes.push(self.insert(Share::clone(share)));
            }
            ShareOp::Use(id) => changes.push(self.count_use(id, None)?),
            ShareOp::UseFile(id, file) => changes.push(self.count_use(id, Some(file))?),
            ShareOp::Received(id, file) => {
                let mut share = Share::clone(self.by_id.get(id).ok_or(Violation::ShareRevoked)?);
                share.add_received(file);
                changes.push(self.insert(share));
            }
            ShareOp::Count(counts) => {
                for (id, count) in counts {
                    if let Some(mut share) = self.by_id.get(id).map(|share| Share::clone(share)) {
                        share.uses = share.uses.saturating_add(*count);
                        changes.push(self.insert(share));
                    }
                }
            }
            ShareOp::Downloaded { id, file, at } => {
                let share = self.by_id.get(id).ok_or(Violation::ShareRevoked)?;
                let next = share.after_download(file.as_ref(), *at).ok_or(Violation::ShareUsedUp)?;
                changes.push(self.insert(next));
            }
            ShareOp::Revoke(id) if self.by_id.contains_key(id) => self.end(id, now, changes),
            ShareOp::Revoke(_) => return Err(Violation::ShareRevoked),
        }

        Ok(())
    }

    fn count_use(&mut self, id: &Name, file: Option<&VirtualPath>) -> Result<Change, Violation> {
        let share = self.by_id.get(id).ok_or(Violation::ShareRevoked)?;
        if !share.allows_use(file) {
            return Err(Violation::ShareUsedUp);
        }

        let mut share = Share::clone(share);
        share.count_use(file);
        Ok(self.insert(share))
    }

    /// Ends the links of an account.
    pub fn revoke_account(&mut self, account: &AccountId, now: UnixMillis, changes: &mut Vec<Change>) {
        for id in self.by_account.get(account).cloned().unwrap_or_default() {
            self.end(&id, now, changes);
        }
    }

    /// Ends the links that `is_selected`.
    pub fn revoke_selected(
        &mut self,
        is_selected: impl Fn(&Share) -> bool,
        now: UnixMillis,
        changes: &mut Vec<Change>,
    ) {
        let selected = self.by_id.values().filter(|share| is_selected(share));
        for id in Vec::from_iter(selected.map(|share| share.id.clone())) {
            self.end(&id, now, changes);
        }
    }

    /// Removes the links of an account, including those that have ended.
    pub fn remove_account(&mut self, account: &AccountId, changes: &mut Vec<Change>) {
        let ids = self.by_account.get(account).cloned().unwrap_or_default();
        changes.extend(ids.iter().map(|id| self.remove(id)));

        let ended = self.ended_by_account.get(account).cloned().unwrap_or_default();
        changes.extend(ended.iter().map(|(_, id)| self.remove_ended(id)));
    }

    /// Removes the links of all users of an identity provider.
    pub fn remove_provider(&mut self, provider: &Name, changes: &mut Vec<Change>) {
        let owners = self.by_account.keys().chain(self.ended_by_account.keys());
        let owners = owners.filter(|owner| owner.provider.as_ref() == Some(provider));
        for owner in Vec::from_iter(owners.cloned()) {
            self.remove_account(&owner, changes);
        }
    }

    /// Ends all links, because a recovered or restored cluster may lack revocations and uses.
    pub(crate) fn reset(&mut self, now: UnixMillis, changes: &mut Vec<Change>) {
        self.revoke_selected(|_| true, now, changes);
    }

    /// Loads a stored row. Returns `false` if the row is not a link.
    pub(crate) fn restore(&mut self, key: &[u8], row: &[u8]) -> Result<bool, CodecError> {
        if let Some((_, ended)) = EndedShare::decode(key, row)? {
            self.insert_ended(ended);
            return Ok(true);
        }
        Ok(Share::decode(key, row)?.map(|(_, share)| self.insert(share)).is_some())
    }

    /// Moves a link to the ended ones, and drops the oldest of those beyond the limits.
    fn end(&mut self, id: &Name, now: UnixMillis, changes: &mut Vec<Change>) {
        // A node of 0.1.0 may apply the end of a link that has no activity.
        let kept = self.by_id.get(id).filter(|share| share.activity.is_some()).cloned();
        changes.push(self.remove(id));
        let Some(share) = kept else { return };

        let mut ended = EndedShare {
            ended_at: share.expires_at.min(now),
            is_revoked: now < share.expires_at,
            folder: share.folder_progress(),
            share: Share::clone(&share),
        };
        ended.share.shrink();
        changes.push(self.insert_ended(ended));

        let own = self.ended_by_account.get(&share.owner());
        let own = own.filter(|own| own.len() > MAX_ENDED_PER_ACCOUNT);
        let all = Some(&self.ended_by_time).filter(|all| all.len() > MAX_ENDED);
        if let Some((_, oldest)) = own.or(all).and_then(OrdSet::get_min).cloned() {
            changes.push(self.remove_ended(&oldest));
        }
    }

    fn insert_ended(&mut self, ended: EndedShare) -> Change {
        let id = ended.share.id.clone();
        let own = self.ended_by_account.entry(ended.share.owner()).or_default();
        own.insert((ended.ended_at, id.clone()));
        self.ended_by_time.insert((ended.ended_at, id.clone()));
        self.ended.put(id, ended)
    }

    fn remove_ended(&mut self, id: &Name) -> Change {
        if let Some(ended) = self.ended.get(id) {
            let entry = (ended.ended_at, id.clone());
            let owner = ended.share.owner();
            self.ended_by_time.remove(&entry);

            let own = self.ended_by_account.remove(&owner).unwrap_or_default().without(&entry);
            if !own.is_empty() {
                self.ended_by_account.insert(owner, own);
            }
        }
        self.ended.delete(id)
    }

    fn insert(&mut self, share: Share) -> Change {
        let id = share.id.clone();
        let own = self.by_account.entry(share.owner()).or_default();
        own.insert(id.clone());
        self.by_expiry.insert((share.expires_at, id.clone()));
        self.by_id.put(id, share)
    }

    fn remove(&mut self, id: &Name) -> Change {
        if let Some(share) = self.by_id.get(id) {
            self.by_expiry.remove(&(share.expires_at, id.clone()));
            let own = self.by_account.remove(&share.owner()).unwrap_or_default().without(id);
            if !own.is_empty() {
                self.by_account.insert(share.owner(), own);
            }
        }
        self.by_id.delete(id)
    }
}
