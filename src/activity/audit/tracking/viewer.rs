//! Decides who may see a file's row. Only IDs count, because a name may have been someone else's.

use argosy_model::catalog::{ObjectId, TenantIds};

use super::state::FileRow;

/// Who asks for the rows of files.
#[derive(Debug, Clone)]
pub enum Viewer {
    /// The node itself or an administrator of the whole cluster, who sees every file.
    Cluster,
    /// An administrator of these tenants, who sees the files that their accounts, transfers or AS2 partners have handled.
    /// The admin API then removes what has happened to such a file elsewhere.
    Tenants(TenantIds),
    /// An account or external user, who sees the files that it has uploaded.
    Sender(ObjectId),
}

impl Viewer {
    pub(super) fn may_see(&self, row: &FileRow) -> bool {
        match self {
            Self::Cluster => true,
            Self::Tenants(own) => !own.is_disjoint(&row.tenant_ids),
            Self::Sender(account) => row.sender_id() == Some(*account),
        }
    }

    /// Returns the IDs under which the index has the viewer's files, or `None` for all files. This only narrows a search.
    pub(super) fn ids(&self) -> Option<Vec<ObjectId>> {
        match self {
            Self::Cluster => None,
            Self::Tenants(own) => Some(own.iter().copied().collect()),
            Self::Sender(account) => Some(vec![*account]),
        }
    }
}
