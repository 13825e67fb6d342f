//! The next pages of large folders, kept from the page before: a folder is read once for many pages, and not once for
//! each. A page is the same as if it were read anew, but that files written to in place may have an earlier size.
//!
//! Whether the folder may be seen is asked at each page all the same. Nothing is to be kept of one with mounts in it: they
//! come and go with the account's rights, and the folder on the disk does not tell.

use std::collections::VecDeque;
use std::time::Duration;

use argosy_model::clock::UnixMillis;
use argosy_model::ids::SessionId;
use argosy_model::path::VirtualPath;
use argosy_vfs::{Attributes, Entry};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::limits::{AHEAD_KEPT, AHEAD_MAX};

/// A folder that has changed so shortly before it was read may change again without showing it: clocks of file systems
/// go in steps, and not all as ours.
const SETTLED_AFTER: Duration = Duration::from_secs(2);

/// Entries of a folder, by name, of which a page is the beginning.
#[derive(Debug)]
pub struct Part {
    /// Those that no page has shown yet.
    pub entries: VecDeque<Entry>,
    /// There are others behind them.
    pub more: bool,
    /// How many the whole folder had.
    pub all: usize,
    /// What tells whether something came or went since.
    folder: (u64, UnixMillis),
    read_at: Instant,
}

impl Part {
    /// Of a folder that had these attributes before it was read.
    pub fn new(entries: VecDeque<Entry>, more: bool, all: usize, folder: &Attributes) -> Self {
        Self {
            entries,
            more,
            all,
            folder: (folder.mark, folder.modified),
            read_at: Instant::now(),
        }
    }
}

struct Kept {
    session: SessionId,
    path: VirtualPath,
    /// The last name before them.
    after: Vec<u8>,
    part: Part,
}

impl Kept {
    fn is_for(&self, session: SessionId, path: &VirtualPath, after: &[u8]) -> bool {
        self.session == session && self.path == *path && self.after == after
    }
}

/// What one service keeps.
#[derive(Default)]
pub struct Ahead(Mutex<VecDeque<Kept>>);

impl Ahead {
    /// Keeps what follows the name `after` in place of what was read before; the oldest goes where there are too many.
    pub fn keep(&self, session: SessionId, path: &VirtualPath, after: &[u8], part: Part, now: UnixMillis) {
        let (mark, modified) = part.folder;
        let settled = now.0.saturating_sub(modified.0) > SETTLED_AFTER.as_millis() as i64;
        if mark == 0 || !settled || part.entries.is_empty() {
            return;
        }
        let mut all = self.0.lock();
        all.retain(|kept| !kept.is_for(session, path, after));
        while all.len() >= AHEAD_MAX {
            all.pop_front();
        }
        all.push_back(Kept {
            session,
            path: path.clone(),
            after: after.to_vec(),
            part,
        });
    }

    /// Takes what follows the name `after`, unless the folder, which has these attributes now, has changed.
    pub fn take(&self, session: SessionId, path: &VirtualPath, after: &[u8], folder: &Attributes) -> Option<Part> {
        let mut all = self.0.lock();
        let at = all.iter().position(|kept| kept.is_for(session, path, after))?;
        let part = all.remove(at)?.part;
        (part.folder == (folder.mark, folder.modified)).then_some(part)
    }

    /// Lets go of what nobody came for.
    pub fn sweep(&self, now: Instant) {
        let mut all = self.0.lock();
        all.retain(|kept| kept.part.read_at + AHEAD_KEPT > now);
    }
}
