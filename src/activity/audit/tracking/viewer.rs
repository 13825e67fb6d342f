//! Decides who may see a file's row. Only IDs count, because a name may have been someone else's.

use argosy_model::catalog::{ObjectId, TenantIds};

use super::state::FileRow;

/// Who asks for the rows of files.
#[derive(Debug, Clone)]
pub enum Viewer {
    /// The node itself or an administrator of the whole cluster, who sees every file.
    Cluster,
    /// An administrator of these tenants, who sees the files that their accounts, transfers or AS2 partners have handled.
    /// Such a file is described only by the events of these tenants. The admin API removes its copies in other folders.
    Tenants(TenantIds),
    /// An account or external user, who sees the files that it has uploaded.
    Sender(ObjectId),
}

impl Viewer {
    pub(super) fn may_see(&self, row: &FileRow) -> bool {
        match self {
            Self::Cluster => true,
            Self::Tenants(own) => row.entries.iter().any(|entry| own.contains(&entry.tenant_id)),
            Self::Sender(account) => row.sender_id() == Some(*account),
        }
    }

    /// Returns whether the viewer may know what follows from an event of `tenant`, or of no tenant.
    pub(super) fn covers(&self, tenant: Option<ObjectId>) -> bool {
        match self {
            Self::Cluster | Self::Sender(_) => true,
            Self::Tenants(own) => tenant.is_some_and(|tenant| own.contains(&tenant)),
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
