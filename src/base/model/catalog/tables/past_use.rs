//! The folders and partners that an account or a partner no longer has, although the files are still there.

use serde::{Deserialize, Serialize};

use super::Row;
use crate::catalog::limits::MAX_PAST_USES;
use crate::catalog::{ObjectId, ObjectKey, StoragePath};
use crate::clock::UnixMillis;
use crate::ids::Name;

/// A folder that a partner owns, or that an account has because of its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldFolder {
    /// The folder.
    pub folder: StoragePath,
    /// Whether the account only reads it, through a `{username}` template.
    pub is_read_only: bool,
}

/// A partner of an account. Another partner can get its name later.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// The partner's name.
    pub name: Name,
    /// Its ID.
    pub id: ObjectId,
}

/// A folder of a partner from which a transfer no longer takes files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostSource {
    /// The folder.
    pub folder: StoragePath,
    /// When the transfer was deleted or changed.
    pub at: UnixMillis,
}

/// What an account or a partner has had. The row ends with its object. In each list, the newest entry is last.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastUse {
    /// The folders that it has lost.
    pub folders: Vec<HeldFolder>,
    /// The partners that an account has left.
    pub partners: Vec<Membership>,
    /// The folders of a partner that were sources.
    pub sources: Vec<LostSource>,
}

impl Row for PastUse {
    type Key = ObjectKey;
    const PREFIX: &str = "past-use/";
}

impl PastUse {
    /// Records that the object had the folders `old`, and has `new` now.
    pub fn follow_folders(&mut self, old: Vec<HeldFolder>, new: &[HeldFolder]) {
        for mut held in old {
            if let Some(index) = self.folders.iter().position(|past| past.folder == held.folder) {
                held.is_read_only &= self.folders.remove(index).is_read_only;
            }
            self.folders.push(held);
        }

        self.folders.retain(|past| !new.contains(past));
        self.folders.drain(..self.folders.len().saturating_sub(MAX_PAST_USES));
    }

    /// Records that the account belonged to the partner `old`, and belongs to `new` now.
    pub fn follow_partner(&mut self, old: Option<&Membership>, new: Option<&Membership>) {
        self.partners.extend(old.cloned());
        self.partners.retain(|past| new.is_none_or(|new| new.name != past.name));
        self.partners.drain(..self.partners.len().saturating_sub(MAX_PAST_USES));
    }

    /// Records that a transfer has stopped taking files from a folder.
    pub fn lose_source(&mut self, source: LostSource) {
        self.sources.retain(|past| past.folder != source.folder);
        self.sources.push(source);
        self.sources.drain(..self.sources.len().saturating_sub(MAX_PAST_USES));
    }
}
