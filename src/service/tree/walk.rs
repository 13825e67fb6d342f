//! All that is below a folder, found before anything is done with it, within the bounds of a request and of its session:
//! it is held until all is done, and a client can ask for hundreds of such folders at a time.
//!
//! What is done with it is left to `tree`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use argosy_model::path::VirtualPath;
use argosy_session::Session;
use argosy_vfs::{Attributes, FileType, VfsError};

use super::{DEPTH_MAX, ENTRIES_MAX, PATHS_BYTES_MAX, Walker, too_many};

/// Bytes of all trees together that one session has in hand. The largest takes about a third, and no request has more
/// than two in hand.
const TREES_BYTES_MAX: u64 = 4 * PATHS_BYTES_MAX as u64;
/// Entries of a folder that are asked for at one time.
const ENTRIES_PER_STEP: usize = 512;

/// What was found below a folder, folders before what is in them.
pub struct Found {
    pub path: VirtualPath,
    pub attributes: Attributes,
    _held: Share,
}

/// Bytes of a session's trees; given back when dropped.
#[derive(Debug)]
struct Share {
    session: Arc<Session>,
    bytes: u64,
}

impl Share {
    /// Takes so many bytes where the session then has at most `most` in hand.
    fn take(session: &Arc<Session>, bytes: u64, most: u64) -> Result<Self, VfsError> {
        let held = session.trees_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let share = Self {
            session: session.clone(),
            bytes,
        };
        if held <= most {
            return Ok(share);
        }
        Err(VfsError::Busy(
            "the session has too many large folders in hand at one time; wait until one is done".to_owned(),
        ))
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.session.trees_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl Walker<'_> {
    /// All that is below `top`, itself left out. Nothing is changed before all is known.
    pub async fn below(self, top: &VirtualPath) -> Result<Vec<Found>, VfsError> {
        self.below_within(top, TREES_BYTES_MAX).await
    }

    /// The same where the session then has at most `most` bytes of trees in hand.
    pub async fn below_within(self, top: &VirtualPath, most: u64) -> Result<Vec<Found>, VfsError> {
        let mut found = Vec::new();
        let mut bytes = 0;
        let mut folders = vec![(top.clone(), 0)];
        while let Some((folder, depth)) = folders.pop() {
            if depth >= DEPTH_MAX {
                return Err(too_many());
            }
            let mut listing = self.vfs.list(self.session, &folder).await?;
            loop {
                let entries = listing.next(ENTRIES_PER_STEP).await?;
                if entries.is_empty() {
                    break;
                }
                for entry in entries {
                    let named = folder.join(&entry.name);
                    let path = named.map_err(|error| VfsError::InvalidName(error.to_string()))?;
                    bytes += path.as_bytes().len();
                    if found.len() >= ENTRIES_MAX || bytes > PATHS_BYTES_MAX {
                        return Err(too_many());
                    }
                    if entry.attributes.file_type == FileType::Folder {
                        folders.push((path.clone(), depth + 1));
                    }
                    let held = (path.as_bytes().len() + size_of::<Found>()) as u64;
                    found.push(Found {
                        path,
                        attributes: entry.attributes,
                        _held: Share::take(self.session, held, most)?,
                    });
                }
            }
        }
        Ok(found)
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
    fn a_session_has_so_much_of_trees_in_hand_and_no_more() {
        let registry = Arc::default();
        let (one, other) = (session(&registry, 1), session(&registry, 2));
        let all = Share::take(&one, TREES_BYTES_MAX, TREES_BYTES_MAX).unwrap();
        let refused = Share::take(&one, 1, TREES_BYTES_MAX);
        assert!(matches!(refused, Err(VfsError::Busy(_))));
        assert!(Share::take(&other, 1, TREES_BYTES_MAX).is_ok());
        // What must not stay is removed all the same.
        assert!(Share::take(&one, 1, u64::MAX).is_ok());
        drop(all);
        assert!(Share::take(&one, TREES_BYTES_MAX, TREES_BYTES_MAX).is_ok());
    }
}
