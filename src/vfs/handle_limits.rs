//! How many files and folders each session has open, each account, and all of them together; over a limit an open is
//! refused.
//!
//! The handles of one protocol session are left to the protocols.

use std::collections::HashMap;
use std::sync::Arc;

use argosy_model::ids::{Name, SessionId};
use argosy_session::{Session, is_for_others};
use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::VfsError;
use super::limits::{OPEN_FILES_MAX, OPEN_FILES_NODE_MAX, OPEN_FILES_PERCENT};

/// The counts of all sessions: of open files by session, of descriptors by account and in all.
pub(super) struct Slots {
    counts: Mutex<Counts>,
    all_max: usize,
}

#[derive(Default)]
struct Counts {
    by_session: HashMap<SessionId, usize>,
    by_account: HashMap<Name, usize>,
    all: usize,
}

/// One open file's place; dropping it frees the place.
pub(super) struct OpenSlot {
    slots: Arc<Slots>,
    session: SessionId,
    account: Name,
    descriptors: usize,
}

impl Slots {
    /// As many as the process may have descriptors for. Asks the system for all that an unprivileged process may
    /// have: the usual first limit of 1,024 is for programs that cannot count further.
    pub(super) fn of_process() -> Arc<Self> {
        let limit = getrlimit(Resource::Nofile);
        let raised = Rlimit {
            current: limit.maximum,
            maximum: limit.maximum,
        };
        let known = match setrlimit(Resource::Nofile, raised) {
            Ok(()) => limit.maximum,
            Err(_) => limit.current,
        };
        let share = known.map_or(u64::MAX, |known| known.saturating_mul(OPEN_FILES_PERCENT) / 100);
        Self::new(usize::try_from(share).map_or(OPEN_FILES_NODE_MAX, |share| share.min(OPEN_FILES_NODE_MAX)))
    }

    fn new(all_max: usize) -> Arc<Self> {
        Arc::new(Self {
            counts: Mutex::default(),
            all_max,
        })
    }

    fn lock(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock()
    }

    /// Takes a place.
    pub(super) fn take(self: &Arc<Self>, session: &Session) -> Result<OpenSlot, VfsError> {
        self.take_for(session.id, session.account())
    }

    fn take_for(self: &Arc<Self>, session: SessionId, account: &Name) -> Result<OpenSlot, VfsError> {
        let mut counts = self.lock();
        if counts.all >= self.all_max {
            return Err(VfsError::Busy(format!(
                "the sessions of this node have {} files open; try again later",
                self.all_max
            )));
        }
        let own = counts.by_account.get(account).copied().unwrap_or_default();
        if is_for_others(own, counts.all, self.all_max) {
            return Err(VfsError::Busy(
                "the account has most of the files open for which this node has room; close some first".to_owned(),
            ));
        }
        let count = counts.by_session.entry(session).or_default();
        if *count >= OPEN_FILES_MAX {
            return Err(VfsError::Busy(format!(
                "the session has {OPEN_FILES_MAX} files open; close one first"
            )));
        }
        *count += 1;
        *counts.by_account.entry(account.clone()).or_default() += 1;
        counts.all += 1;
        drop(counts);
        Ok(OpenSlot {
            slots: self.clone(),
            session,
            account: account.clone(),
            descriptors: 1,
        })
    }

    /// Whether the session has a place.
    pub(super) fn has(&self, session: SessionId) -> bool {
        self.lock().by_session.contains_key(&session)
    }
}

impl OpenSlot {
    /// The file turned out to hold `more` descriptors. They are there already, so this never fails: the next who asks
    /// for a place is refused.
    pub(super) fn holds(&mut self, more: usize) {
        self.descriptors += more;
        let mut counts = self.slots.lock();
        counts.all += more;
        *counts.by_account.entry(self.account.clone()).or_default() += more;
    }
}

impl Drop for OpenSlot {
    fn drop(&mut self) {
        let mut counts = self.slots.lock();
        counts.all -= self.descriptors;
        if let Some(own) = counts.by_account.get_mut(&self.account) {
            *own -= self.descriptors;
            if *own == 0 {
                counts.by_account.remove(&self.account);
            }
        }
        if let Some(count) = counts.by_session.get_mut(&self.session) {
            *count -= 1;
            if *count == 0 {
                counts.by_session.remove(&self.session);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(slots: &Arc<Slots>, session: u128) -> Result<OpenSlot, VfsError> {
        take_as(slots, session, "alice")
    }

    fn take_as(slots: &Arc<Slots>, session: u128, account: &str) -> Result<OpenSlot, VfsError> {
        slots.take_for(SessionId(session), &Name::parse(account).unwrap())
    }

    #[test]
    fn a_session_has_so_many_files_open_and_no_more() {
        let slots = Slots::new(usize::MAX);
        let mut taken: Vec<_> = (0..OPEN_FILES_MAX).map(|_| take(&slots, 1).unwrap()).collect();
        assert!(matches!(take(&slots, 1), Err(VfsError::Busy(_))));
        assert!(take(&slots, 2).is_ok());
        taken.pop();
        assert!(take(&slots, 1).is_ok());
        assert!(slots.has(SessionId(1)) && !slots.has(SessionId(2)));
        drop(taken);
        assert!(!slots.has(SessionId(1)));
    }

    #[test]
    fn all_sessions_together_have_so_many_files_open_and_no_more() {
        let slots = Slots::new(5);
        let mut taken: Vec<_> = (0..5).map(|session| take(&slots, session).unwrap()).collect();
        assert!(matches!(take(&slots, 9), Err(VfsError::Busy(_))));
        taken.pop();
        assert!(take(&slots, 9).is_ok());
        taken.pop();
        if let Some(upload) = taken.last_mut() {
            upload.holds(2);
        }
        assert!(take(&slots, 9).is_err());
        drop(taken);
        assert_eq!(slots.lock().all, 0);
    }

    #[test]
    fn an_account_leaves_the_last_places_to_others_through_however_many_sessions_it_comes() {
        let slots = Slots::new(20);
        let mut taken: Vec<_> = (0..16).map(|session| take(&slots, session).unwrap()).collect();
        if let Some(upload) = taken.last_mut() {
            upload.holds(2);
        }
        assert!(matches!(take(&slots, 99), Err(VfsError::Busy(_))));
        let other = take_as(&slots, 100, "bob");
        assert!(other.is_ok());
        drop(taken);
        assert!(take(&slots, 99).is_ok());
        drop(other);
        assert!(slots.lock().by_account.is_empty());
    }

    #[test]
    fn open_files_leave_descriptors_for_the_rest_of_the_process() {
        let slots = Slots::of_process();
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        assert!((slots.all_max as u64) < limit);
    }
}
