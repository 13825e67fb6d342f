//! Caches sessions between requests.
//!
//! Requests with the same credentials from the same address reuse the session of the first request until it is idle for
//! too long or closed. Revocation closes the session itself, which the cache notices on the next lookup.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use argosy_auth::reason::{Reason, ReasonCode};
use argosy_model::clock::UnixMillis;
use argosy_model::identity::AccountId;
use argosy_protocol_core::ServiceContext;
use argosy_session::{CloseReason, RegisteredSession, Session, WebSessionId};
use argosy_util::crypto::random;
use aws_lc_rs::hmac;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::Instant;

use super::files::pages::NextPages;
use super::limits::{MAX_CONCURRENT_ARCHIVES, MAX_CONCURRENT_SORTS, SESSION_IDLE_TIMEOUT};

/// A shared session. Records the end of the session when the cache and all requests have dropped it.
pub struct SessionGuard {
    registered: RegisteredSession,
    node: ServiceContext,
    archives: Arc<Semaphore>,
    sorts: Semaphore,
    /// What follows the last page of a folder that the file API has returned.
    pub(crate) next_pages: NextPages,
}

impl SessionGuard {
    pub(super) fn new(registered: RegisteredSession, node: ServiceContext) -> Self {
        Self {
            registered,
            node,
            archives: Arc::new(Semaphore::new(MAX_CONCURRENT_ARCHIVES)),
            sorts: Semaphore::new(MAX_CONCURRENT_SORTS),
            next_pages: NextPages::default(),
        }
    }

    /// Returns the session.
    pub fn session(&self) -> &Arc<Session> {
        self.registered.session()
    }

    /// Acquires a permit to send an archive. Returns `None` if [`MAX_CONCURRENT_ARCHIVES`] are already in progress.
    pub fn try_acquire_archive_permit(&self) -> Option<OwnedSemaphorePermit> {
        self.archives.clone().try_acquire_owned().ok()
    }

    /// Acquires a permit to hold a folder listing in memory. Waits while [`MAX_CONCURRENT_SORTS`] are in use.
    pub async fn acquire_sort_permit(&self) -> Option<SemaphorePermit<'_>> {
        self.sorts.acquire().await.ok()
    }
}

impl Drop for SessionGuard {
    fn drop(&mut self) {
        let reason = match self.session().check() {
            Err(reason) => Reason::from(&reason),
            Ok(()) => Reason::new(ReasonCode::Success, "no further requests"),
        };
        self.node.record_session_end(&self.registered, reason);
    }
}

/// An HMAC of the credentials and the peer address. The credentials cannot be recovered from it.
pub type CacheKey = [u8; 32];

struct Entry {
    guard: Arc<SessionGuard>,
    used_at: Instant,
}

/// The cached sessions of one service. Every entry is a registered session, so the session limits bound its size.
pub struct SessionCache {
    hmac_key: hmac::Key,
    entries: Mutex<HashMap<CacheKey, Entry>>,
    /// One lock for each set of credentials that is being verified.
    login_locks: Mutex<HashMap<CacheKey, Arc<tokio::sync::Mutex<()>>>>,
}

/// The exclusive right to verify one set of credentials. Other requests with the same credentials wait for it.
pub struct LoginLock<'a> {
    cache: &'a SessionCache,
    cache_key: CacheKey,
    /// `None` only during drop.
    guard: Option<tokio::sync::OwnedMutexGuard<()>>,
}

impl Drop for LoginLock<'_> {
    fn drop(&mut self) {
        let mut login_locks = self.cache.login_locks.lock();
        self.guard = None;
        // The map itself holds one reference.
        if login_locks
            .get(&self.cache_key)
            .is_some_and(|lock| Arc::strong_count(lock) == 1)
        {
            login_locks.remove(&self.cache_key);
        }
    }
}

impl SessionCache {
    /// Creates an empty cache. Returns `None` if the random number generator fails.
    pub fn new() -> Option<Self> {
        let key = random::<32>().ok()?;
        Some(Self {
            hmac_key: hmac::Key::new(hmac::HMAC_SHA256, &key),
            entries: Mutex::default(),
            login_locks: Mutex::default(),
        })
    }

    /// Computes the cache key for `credentials` presented by `peer`.
    pub fn key_for(&self, peer: SocketAddr, credentials: &[&[u8]]) -> CacheKey {
        let mut context = hmac::Context::with_key(&self.hmac_key);
        context.update(peer.ip().to_string().as_bytes());
        for part in credentials {
            context.update(&(part.len() as u64).to_le_bytes());
            context.update(part);
        }
        let mut cache_key = CacheKey::default();
        cache_key.copy_from_slice(context.sign().as_ref());
        cache_key
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, HashMap<CacheKey, Entry>> {
        self.entries.lock()
    }

    /// Returns the cached session, or `None` if there is none or it was closed.
    pub fn get(&self, cache_key: &CacheKey) -> Option<Arc<SessionGuard>> {
        let mut entries = self.lock();
        let entry = entries.get_mut(cache_key)?;
        if entry.guard.session().check().is_err() {
            let closed = entries.remove(cache_key);
            drop(entries);
            drop(closed);
            return None;
        }
        entry.used_at = Instant::now();
        Some(entry.guard.clone())
    }

    /// Waits until no other request is verifying the same credentials, so that a client that opens many connections at
    /// once needs only one verification.
    pub async fn lock_login(&self, cache_key: &CacheKey) -> LoginLock<'_> {
        let lock = {
            let mut login_locks = self.login_locks.lock();
            login_locks.entry(*cache_key).or_default().clone()
        };
        LoginLock {
            cache: self,
            cache_key: *cache_key,
            guard: Some(lock.lock_owned().await),
        }
    }

    /// Caches a session. If a concurrent request has already cached an open session for this key, returns that one
    /// instead.
    pub fn insert(&self, cache_key: CacheKey, guard: SessionGuard) -> Arc<SessionGuard> {
        let guard = Arc::new(guard);
        let entry = Entry {
            guard: guard.clone(),
            used_at: Instant::now(),
        };
        // Check and insert under one lock: a valid session displaced from the cache would keep running after its web
        // session ends. The discarded session is dropped after the lock is released, because dropping it records an
        // event.
        let mut entries = self.lock();
        if let Some(existing) = entries
            .get(&cache_key)
            .filter(|cached| cached.guard.session().check().is_ok())
        {
            return existing.guard.clone();
        }
        let replaced = entries.insert(cache_key, entry);
        drop(entries);
        drop(replaced);
        guard
    }

    /// Closes the sessions whose web session has expired or is signed out.
    pub fn close_signed_out(&self, now: UnixMillis, is_signed_out: impl Fn(&AccountId, WebSessionId) -> bool) {
        for entry in self.lock().values() {
            let web = entry.guard.session().web_session();
            let ended =
                web.is_some_and(|web| now >= web.until || is_signed_out(entry.guard.session().account_id(), web));
            if ended {
                entry.guard.session().close(CloseReason::SignedOut);
            }
        }
    }

    /// Evicts sessions that are closed or have been idle for [`SESSION_IDLE_TIMEOUT`]. Requests in flight keep their
    /// session until they finish.
    pub fn sweep(&self, now: Instant) {
        let mut login_locks = self.login_locks.lock();
        // Remove the locks left behind by requests that were cancelled while waiting.
        login_locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        drop(login_locks);
        let mut evicted = Vec::new();
        self.lock().retain(|_, entry| {
            let busy = Arc::strong_count(&entry.guard) > 1;
            if busy {
                entry.used_at = now;
            }
            let keep = entry.guard.session().check().is_ok() && entry.used_at + SESSION_IDLE_TIMEOUT > now;
            if !keep {
                evicted.push(entry.guard.clone());
            }
            keep
        });
        // Dropping a session records an event, so do it outside the lock.
        drop(evicted);
    }
}
