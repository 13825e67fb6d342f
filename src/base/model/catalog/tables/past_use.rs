//! The folders and partners that an account or a partner no longer has, although the files are still there.

use serde::{Deserialize, Serialize};

use super::Row;
use crate::catalog::limits::MAX_PAST_USES;
use crate::catalog::{ObjectKey, StoragePath};
use crate::ids::Name;

/// A folder that a partner owns, or that an account has because of its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldFolder {
    /// The folder.
    pub folder: StoragePath,
    /// Whether the account only reads it, through a `{username}` template.
    pub is_read_only: bool,
}

/// What an account or a partner has had. The row ends with its object. In each list, the newest entry is last.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastUse {
    /// The folders that it has lost.
    pub folders: Vec<HeldFolder>,
    /// The partners that an account has left.
    pub partners: Vec<Name>,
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
    pub fn follow_partner(&mut self, old: Option<&Name>, new: Option<&Name>) {
        self.partners.extend(old.cloned());
        self.partners.retain(|past| Some(past) != new);
        self.partners.drain(..self.partners.len().saturating_sub(MAX_PAST_USES));
    }
}
