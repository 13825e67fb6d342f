//! Limits the number of open files and folders per session, per account and per node.
//!
//! The protocols enforce their own per-session handle limits.

use std::collections::HashMap;
use std::sync::Arc;

use argosy_model::identity::AccountId;
use argosy_model::ids::{Name, SessionId};
use argosy_session::{Session, is_reserved_for_others, is_reserved_outside_tenant};
use argosy_storage::posix::raise_descriptor_limit;
use argosy_util::error::Message;
use parking_lot::{Mutex, MutexGuard};

use crate::VfsError;
use crate::limits::{MAX_OPEN_FILES_PER_NODE, MAX_OPEN_FILES_PER_SESSION, OPEN_FILES_PERCENT};

/// Counts open files per session, and file descriptors per account and in total.
pub(crate) struct HandleLimiter {
    counts: Mutex<Counts>,
    max_total: usize,
}

/// The visitors of an account's share links are counted separately, so that they cannot lock it out.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Holder {
    Account(AccountId),
    Visitors(AccountId),
}

#[derive(Default)]
struct Counts {
    by_session: HashMap<SessionId, usize>,
    by_account: HashMap<Holder, usize>,
    by_tenant: HashMap<Name, usize>,
    total: usize,
}

/// Permit for one open file or folder, released on drop.
pub(crate) struct OpenSlot {
    limiter: Arc<HandleLimiter>,
    session: SessionId,
    account: Holder,
    tenant: Option<Name>,
    descriptors: usize,
}

impl HandleLimiter {
    /// Creates a limiter sized from the process's file descriptor limit, which it raises first.
    pub(crate) fn from_rlimit() -> Arc<Self> {
        let effective = raise_descriptor_limit();
        let share = effective.map_or(u64::MAX, |effective| effective.saturating_mul(OPEN_FILES_PERCENT) / 100);
        Self::new(usize::try_from(share).map_or(MAX_OPEN_FILES_PER_NODE, |share| share.min(MAX_OPEN_FILES_PER_NODE)))
    }

    fn new(max_total: usize) -> Arc<Self> {
        Arc::new(Self {
            counts: Mutex::default(),
            max_total,
        })
    }

    fn lock(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock()
    }

    /// Acquires a permit, or fails with [`VfsError::Busy`] if a limit is reached.
    pub(crate) fn acquire(self: &Arc<Self>, session: &Session) -> Result<OpenSlot, VfsError> {
        let account = session.account_id().clone();
        let holder = if session.is_visitor() {
            Holder::Visitors(account)
        } else {
            Holder::Account(account)
        };
        self.acquire_for(session.id, &holder, session.tenant.as_ref())
    }

    fn acquire_for(
        self: &Arc<Self>,
        session: SessionId,
        account: &Holder,
        tenant: Option<&Name>,
    ) -> Result<OpenSlot, VfsError> {
        let mut counts = self.lock();
        if counts.total >= self.max_total {
            return Err(VfsError::Busy(Message::hinted(
                format!("this node has reached its limit of {} open files", self.max_total),
                "try again later",
            )));
        }

        let account_count = counts.by_account.get(account).copied().unwrap_or_default();
        if is_reserved_for_others(account_count, counts.total, self.max_total) {
            return Err(VfsError::Busy(Message::hinted(
                "the account has too many files open on this node",
                "close some first",
            )));
        }

        let tenant_count = tenant.map(|tenant| counts.by_tenant.get(tenant).copied().unwrap_or_default());
        if tenant_count.is_some_and(|own| is_reserved_outside_tenant(own, counts.total, self.max_total)) {
            return Err(VfsError::Busy(Message::hinted(
                "too many files are open on this node",
                "try again later",
            )));
        }

        let count = counts.by_session.entry(session).or_default();
        if *count >= MAX_OPEN_FILES_PER_SESSION {
            return Err(VfsError::Busy(Message::hinted(
                format!("the session has reached its limit of {MAX_OPEN_FILES_PER_SESSION} open files"),
                "close one first",
            )));
        }

        *count += 1;
        *counts.by_account.entry(account.clone()).or_default() += 1;
        if let Some(tenant) = tenant {
            *counts.by_tenant.entry(tenant.clone()).or_default() += 1;
        }
        counts.total += 1;
        drop(counts);

        Ok(OpenSlot {
            limiter: self.clone(),
            session,
            account: account.clone(),
            tenant: tenant.cloned(),
            descriptors: 1,
        })
    }

    /// Returns whether the session holds any permit.
    pub(crate) fn has_open_handles(&self, session: SessionId) -> bool {
        self.lock().by_session.contains_key(&session)
    }
}

impl OpenSlot {
    /// Accounts for `count` additional descriptors. They are already open, so this never fails; the next request for a
    /// permit is rejected instead.
    pub(crate) fn add_descriptors(&mut self, count: usize) {
        self.descriptors += count;
        let mut counts = self.limiter.lock();
        counts.total += count;
        if let Some(tenant) = &self.tenant {
            *counts.by_tenant.entry(tenant.clone()).or_default() += count;
        }
        *counts.by_account.entry(self.account.clone()).or_default() += count;
    }
}

impl Drop for OpenSlot {
    fn drop(&mut self) {
        let mut counts = self.limiter.lock();
        counts.total -= self.descriptors;
        if let Some(tenant) = &self.tenant
            && let Some(count) = counts.by_tenant.get_mut(tenant)
        {
            *count -= self.descriptors;
            if *count == 0 {
                counts.by_tenant.remove(tenant);
            }
        }
        if let Some(account_count) = counts.by_account.get_mut(&self.account) {
            *account_count -= self.descriptors;
            if *account_count == 0 {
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
    use rustix::process::{Resource, getrlimit};

    use super::*;

    fn acquire(limiter: &Arc<HandleLimiter>, session: u128) -> Result<OpenSlot, VfsError> {
        acquire_as(limiter, session, "alice")
    }

    fn acquire_as(limiter: &Arc<HandleLimiter>, session: u128, account: &str) -> Result<OpenSlot, VfsError> {
        limiter.acquire_for(SessionId(session), &Holder::Account(account.parse().unwrap()), None)
    }

    #[test]
    fn enforces_per_session_limit() {
        let limiter = HandleLimiter::new(usize::MAX);
        let mut permits: Vec<_> = (0..MAX_OPEN_FILES_PER_SESSION)
            .map(|_| acquire(&limiter, 1).unwrap())
            .collect();
        assert!(matches!(acquire(&limiter, 1), Err(VfsError::Busy(_))));
        assert!(acquire(&limiter, 2).is_ok());
        permits.pop();
        assert!(acquire(&limiter, 1).is_ok());
        assert!(limiter.has_open_handles(SessionId(1)) && !limiter.has_open_handles(SessionId(2)));
        drop(permits);
        assert!(!limiter.has_open_handles(SessionId(1)));
    }

    #[test]
    fn enforces_per_node_limit() {
        let limiter = HandleLimiter::new(5);
        let mut permits: Vec<_> = (0..5).map(|session| acquire(&limiter, session).unwrap()).collect();
        assert!(matches!(acquire(&limiter, 9), Err(VfsError::Busy(_))));
        permits.pop();
        assert!(acquire(&limiter, 9).is_ok());
        permits.pop();
        if let Some(upload) = permits.last_mut() {
            upload.add_descriptors(2);
        }
        assert!(acquire(&limiter, 9).is_err());
        drop(permits);
        assert_eq!(limiter.lock().total, 0);
    }

    #[test]
    fn reserves_last_slots_for_other_accounts() {
        let limiter = HandleLimiter::new(20);
        let mut permits: Vec<_> = (0..16).map(|session| acquire(&limiter, session).unwrap()).collect();
        if let Some(upload) = permits.last_mut() {
            upload.add_descriptors(2);
        }
        assert!(matches!(acquire(&limiter, 99), Err(VfsError::Busy(_))));
        let other = acquire_as(&limiter, 100, "bob");
        assert!(other.is_ok());
        drop(permits);
        assert!(acquire(&limiter, 99).is_ok());
        drop(other);
        assert!(limiter.lock().by_account.is_empty());
    }

    #[test]
    fn visitors_leave_slots_for_their_account() {
        let limiter = HandleLimiter::new(20);
        let visitors = Holder::Visitors("alice".parse().unwrap());
        let visit = |session| limiter.acquire_for(SessionId(session), &visitors, None).ok();
        let permits: Vec<_> = (0..20).filter_map(visit).collect();
        assert_eq!(permits.len(), 18);
        assert!(acquire(&limiter, 99).is_ok());
    }

    #[test]
    fn leaves_descriptors_for_rest_of_process() {
        let limiter = HandleLimiter::from_rlimit();
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        assert!((limiter.max_total as u64) < limit);
    }
}
