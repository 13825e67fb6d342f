//! Lists a folder recursively before an operation changes anything.
//!
//! The listing stays in memory until the operation finishes, and a client can run hundreds of operations concurrently,
//! so its size is limited both per request and per session.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use argosy_model::path::VirtualPath;
use argosy_session::Session;
use argosy_util::error::{Explain, Message};

use super::{MAX_DEPTH, MAX_ENTRIES, MAX_TOTAL_PATH_BYTES, TreeOps, too_large_error};
use crate::{Attributes, FileType, VfsError};

/// Memory budget in bytes for all tree listings of one session. The largest possible listing takes about a third of it,
/// and no request holds more than two.
const MAX_SESSION_TREE_BYTES: u64 = 4 * MAX_TOTAL_PATH_BYTES as u64;
/// Number of folder entries read per call.
const LIST_BATCH_SIZE: usize = 512;

/// An entry of a tree listing, in which folders precede their contents.
pub struct TreeEntry {
    pub path: VirtualPath,
    pub attributes: Attributes,
    _reservation: Reservation,
}

/// A part of a session's memory budget for tree listings. Released on drop.
#[derive(Debug)]
struct Reservation {
    session: Arc<Session>,
    bytes: u64,
}

impl Reservation {
    /// Reserves `bytes`, unless that would bring the session's total above `max_bytes`.
    fn acquire(session: &Arc<Session>, bytes: u64, max_bytes: u64) -> Result<Self, VfsError> {
        let total = session.tree_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let reservation = Self {
            session: session.clone(),
            bytes,
        };
        if total <= max_bytes {
            return Ok(reservation);
        }
        Err(VfsError::Busy(Message::hinted(
            "too many operations on large folders are in progress in this session",
            "wait for one to finish",
        )))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.session.tree_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl TreeOps<'_> {
    /// Returns all entries below `root`, excluding `root`. The listing is complete before the caller changes anything.
    pub async fn walk(self, root: &VirtualPath) -> Result<Vec<TreeEntry>, VfsError> {
        self.walk_with_budget(root, MAX_SESSION_TREE_BYTES).await
    }

    /// Like [`walk`](Self::walk), with `max_bytes` as the session's memory budget.
    pub async fn walk_with_budget(self, root: &VirtualPath, max_bytes: u64) -> Result<Vec<TreeEntry>, VfsError> {
        let mut tree = Vec::new();
        let mut bytes = 0;
        let mut folders = vec![(root.clone(), 0)];

        while let Some((folder, depth)) = folders.pop() {
            if depth >= MAX_DEPTH {
                return Err(too_large_error());
            }

            let mut listing = self.vfs.list(self.session, &folder).await?;
            loop {
                let entries = listing.next(LIST_BATCH_SIZE).await?;
                if entries.is_empty() {
                    break;
                }
                for entry in entries {
                    let joined = folder.join(&entry.name);
                    let path = joined.map_err(|error| VfsError::InvalidName(error.explain()))?;
                    bytes += path.as_bytes().len();
                    if tree.len() >= MAX_ENTRIES || bytes > MAX_TOTAL_PATH_BYTES {
                        return Err(too_large_error());
                    }

                    if entry.attributes.file_type == FileType::Folder {
                        folders.push((path.clone(), depth + 1));
                    }

                    let entry_bytes = (path.as_bytes().len() + size_of::<TreeEntry>()) as u64;
                    tree.push(TreeEntry {
                        path,
                        attributes: entry.attributes,
                        _reservation: Reservation::acquire(self.session, entry_bytes, max_bytes)?,
                    });
                }
            }
        }

        Ok(tree)
    }
}

#[cfg(test)]
mod tests {
    use argosy_model::ids::SessionId;
    use argosy_session::{Registry, testing};

    use super::*;

    fn session(registry: &Arc<Registry>, id: u128) -> Arc<Session> {
        registry
            .register(SessionId(id), testing::new())
            .unwrap()
            .session()
            .clone()
    }

    #[test]
    fn limits_tree_memory_per_session() {
        let registry = Arc::default();
        let first = session(&registry, 1);
        let second = session(&registry, 2);
        let all = Reservation::acquire(&first, MAX_SESSION_TREE_BYTES, MAX_SESSION_TREE_BYTES).unwrap();
        let rejected = Reservation::acquire(&first, 1, MAX_SESSION_TREE_BYTES);
        assert!(matches!(rejected, Err(VfsError::Busy(_))));
        assert!(Reservation::acquire(&second, 1, MAX_SESSION_TREE_BYTES).is_ok());
        // Removing a temporary tree ignores the budget.
        assert!(Reservation::acquire(&first, 1, u64::MAX).is_ok());
        drop(all);
        assert!(Reservation::acquire(&first, MAX_SESSION_TREE_BYTES, MAX_SESSION_TREE_BYTES).is_ok());
    }
}
