//! Which user of an identity provider has the folders that templates give to a name.
//!
//! A directory can give a departed person's name to a new one, who must not get the files.

use argosy_state_machine::Change;
use serde::{Deserialize, Serialize};

use super::{Row, Table};
use crate::catalog::ObjectId;
use crate::ids::Name;

/// Maximum number of users that are recorded.
const MAX_HOLDERS: usize = 200_000;

/// The ID of the first user who has logged in under a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FolderHolder(pub ObjectId);

impl Row for FolderHolder {
    /// The provider and the user's name.
    type Key = (Name, String);
    const PREFIX: &str = "folder-holder/";
}

/// A change to the [`FolderHolder`]s of one provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum HolderOp {
    /// Records the user `id`, unless the name has a holder.
    Record { user: Name, id: ObjectId },
    /// Leaves the folders of `user`, or of every name, to the next user who logs in.
    Release { user: Option<Name> },
}

impl Table<FolderHolder> {
    /// Returns the ID of the user who has the folders of this name.
    pub fn holder(&self, provider: &Name, user: &Name) -> Option<ObjectId> {
        self.get(&(provider.clone(), user.to_string())).map(|holder| holder.0)
    }

    /// Returns whether [`HolderOp::Record`] would have an effect.
    pub fn would_record(&self, provider: &Name, user: &Name) -> bool {
        self.len() < MAX_HOLDERS && self.holder(provider, user).is_none()
    }

    /// Applies `operation`, and appends the changed rows to `changes`.
    pub fn apply(&mut self, provider: &Name, operation: &HolderOp, changes: &mut Vec<Change>) {
        match operation {
            HolderOp::Record { user, id } => {
                if self.would_record(provider, user) {
                    changes.push(self.put((provider.clone(), user.to_string()), FolderHolder(*id)));
                }
            }
            HolderOp::Release { user: Some(user) } => changes.push(self.delete(&(provider.clone(), user.to_string()))),
            HolderOp::Release { user: None } => {
                let rows = self.clone();
                let keys = rows.range((provider.clone(), String::new())..).map(|(key, _)| key);
                changes.extend(keys.take_while(|key| key.0 == *provider).map(|key| self.delete(key)));
            }
        }
    }
}
