//! Short-lived replicated state: WebDAV locks and revoked web sessions.
//!
//! Entries have no revision or history. The protocol layer issues locks to clients and enforces them.

use std::ops::Bound;
use std::sync::Arc;

use argosy_state_machine::{Change, CodecError};
use imbl::OrdSet;
use serde::{Deserialize, Serialize};

use super::{Row, Table};
use crate::catalog::limits::{
    MAX_CUTOFFS_PER_PROVIDER, MAX_LOCK_BYTES_PER_ACCOUNT, MAX_LOCK_OWNER_BYTES, MAX_LOCKS, MAX_LOCKS_PER_ACCOUNT,
    MAX_REVOKED_SESSIONS, MAX_REVOKED_SESSIONS_PER_ACCOUNT, PURGE_BATCH_SIZE,
};
use crate::catalog::{Rejection, StoragePath, Violation};
use crate::clock::UnixMillis;
use crate::identity::AccountId;
use crate::ids::Name;
use crate::path::VirtualPath;

/// A WebDAV lock (RFC 4918, section 6).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Lock {
    /// The lock token, which identifies the lock.
    pub token: u128,
    /// The locked path.
    /// It need not exist.
    pub location: StoragePath,
    /// Whether everything below the path is locked too (`Depth: infinity`).
    pub infinite: bool,
    /// Whether the lock is exclusive rather than shared.
    pub exclusive: bool,
    /// The account that holds the lock.
    pub account: AccountId,
    /// The owner information exactly as the client sent it, at most [`MAX_LOCK_OWNER_BYTES`] long.
    pub owner: String,
    /// The time at which the lock expires.
    pub until: UnixMillis,
}

impl Row for Lock {
    type Key = u128;
    const PREFIX: &str = "lock/";
}

impl Lock {
    /// Returns the length of the fields that the client chooses.
    fn text_bytes(&self) -> usize {
        self.location.path.as_bytes().len() + self.owner.len()
    }
}

/// A web session that was revoked by signing out. It is retained until its cookie expires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RevokedSession {
    /// The account that owned the session.
    pub account: AccountId,
    /// The time at which the session cookie expires.
    pub until: UnixMillis,
}

impl Row for RevokedSession {
    type Key = u128;
    const PREFIX: &str = "signed-out/";
}

/// Revokes all web sessions of a user that expire up to this time. It takes the place of a [`RevokedSession`]
/// for which there is no room, so that signing out always works.
///
/// The key is an [`AccountId`], or `PROVIDER/` for all users of a provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SessionCutoff(UnixMillis);

impl Row for SessionCutoff {
    type Key = String;
    const PREFIX: &str = "session-cutoff/";
}

/// Returns the key of the cutoff for all users of the provider of `account`. Their own keys start with it.
fn provider_key(account: &AccountId) -> Option<String> {
    account.provider.as_ref().map(|provider| format!("{provider}/"))
}

/// A change to the [`EphemeralState`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum EphemeralOp {
    /// Acquires a lock.
    Acquire(Lock),
    /// Changes the expiry time of a lock.
    Renew {
        /// The lock token.
        token: u128,
        /// The account that holds the lock.
        account: AccountId,
        /// The new expiry time.
        until: UnixMillis,
    },
    /// Releases a lock. Succeeds even if the lock no longer exists.
    Release {
        /// The lock token.
        token: u128,
        /// The account that holds the lock.
        account: AccountId,
    },
    /// Revokes a web session.
    SignOut {
        /// The session ID.
        session: u128,
        /// The session's account and the time until which the revocation is retained.
        revoked: RevokedSession,
    },
    /// Revokes a one-time link. Unlike [`Self::SignOut`], it succeeds only once.
    UseLink {
        /// The link's ID, which is stored like that of a session.
        link: u128,
        /// The link's issuer and the time until which the use is remembered.
        revoked: RevokedSession,
    },
}

impl EphemeralOp {
    /// Returns the account on whose behalf the change is made.
    pub fn account(&self) -> &AccountId {
        match self {
            Self::Acquire(lock) => &lock.account,
            Self::Renew { account, .. } | Self::Release { account, .. } => account,
            Self::SignOut { revoked, .. } | Self::UseLink { revoked, .. } => &revoked.account,
        }
    }
}

/// The key of an entry in the [`EphemeralState`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum EphemeralKey {
    /// A lock, identified by its token.
    Lock(u128),
    /// A revoked web session, identified by its session ID.
    RevokedSession(u128),
}

/// All WebDAV locks and revoked web sessions. Cloning is O(1).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EphemeralState {
    locks: Table<Lock, Arc<Lock>>,
    by_location: OrdSet<(StoragePath, u128)>,
    revoked_sessions: Table<RevokedSession>,
    cutoffs: Table<SessionCutoff>,
    by_expiry: OrdSet<(UnixMillis, EphemeralKey)>,
}

impl EphemeralState {
    /// Returns the lock with this token, even if it has expired.
    pub fn lock(&self, token: u128) -> Option<&Arc<Lock>> {
        self.locks.get(&token)
    }

    /// Returns all locks, including expired ones.
    pub fn all_locks(&self) -> &Table<Lock, Arc<Lock>> {
        &self.locks
    }

    /// Returns all revoked web sessions.
    pub fn all_revoked_sessions(&self) -> &Table<RevokedSession> {
        &self.revoked_sessions
    }

    /// Returns whether the web session was revoked by signing out.
    pub fn is_signed_out(&self, session: u128) -> bool {
        self.revoked_sessions.contains_key(&session)
    }

    /// Returns the expiry time up to which all web sessions of `account` are revoked, if there is one.
    pub fn signed_out_until(&self, account: &AccountId) -> Option<UnixMillis> {
        let keys = provider_key(account).into_iter().chain([account.to_string()]);
        keys.filter_map(|key| self.cutoffs.get(&key).map(|cutoff| cutoff.0))
            .max()
    }

    /// Revokes all web sessions of `account` that expire up to `until`, and removes cutoffs that have passed by `now`.
    /// If its provider has no room for another cutoff, this applies to all users of the provider.
    pub fn sign_out_until(&mut self, account: &AccountId, until: UnixMillis, now: UnixMillis) -> Vec<Change> {
        let passed = self.cutoffs.iter().filter(|(_, cutoff)| cutoff.0 <= now);
        let passed: Vec<String> = passed.take(PURGE_BATCH_SIZE).map(|(key, _)| key.clone()).collect();
        let mut key = account.to_string();
        let mut changes = Vec::new();
        for other in passed.iter().filter(|other| **other != key) {
            changes.push(self.cutoffs.delete(other));
        }
        if !self.cutoffs.contains_key(&key)
            && let Some(shared) = provider_key(account)
        {
            let users = self
                .cutoffs
                .iter()
                .filter(|(other, cutoff)| now < cutoff.0 && other.starts_with(&shared));
            if users.count() >= MAX_CUTOFFS_PER_PROVIDER {
                key = shared;
            }
        }
        let latest = self.cutoffs.get(&key).map_or(until, |cutoff| until.max(cutoff.0));
        changes.push(self.cutoffs.put(key, SessionCutoff(latest)));
        changes
    }

    /// Removes the cutoff of a deleted account. Its sessions are bound to its object ID, so they remain invalid.
    pub fn remove_cutoff(&mut self, account: &Name) -> Option<Change> {
        let key = account.to_string();
        self.cutoffs.contains_key(&key).then(|| self.cutoffs.delete(&key))
    }

    /// Checks that there is room for another revoked web session of `account`.
    ///
    /// For a one-time link, the proposing node checks this. Concurrent proposals from several nodes can exceed the
    /// limit slightly, which is harmless.
    ///
    /// # Errors
    /// Fails if the account already has the maximum number of revoked sessions.
    pub fn check_sign_out_limit(&self, account: &AccountId) -> Result<(), Rejection> {
        let account_sessions = self
            .revoked_sessions
            .values()
            .filter(|revoked| revoked.account == *account);
        let count = account_sessions.count();
        // The last tenth is divided among administrators, who also need an entry to sign in with a link.
        let reserve = MAX_REVOKED_SESSIONS / 10;
        let provider = account.provider.as_ref().map(|name| name.as_str());
        let may_use_reserve = provider == Some(crate::catalog::AdminSession::OWNER_PROVIDER) && count < reserve / 100;
        if self.revoked_sessions.len() >= MAX_REVOKED_SESSIONS - reserve && !may_use_reserve {
            return Err(Violation::TooManySignOuts.into());
        }
        if count < MAX_REVOKED_SESSIONS_PER_ACCOUNT {
            return Ok(());
        }
        Err(Violation::TooManyAccountSignOuts.into())
    }

    /// Returns the locks that are unexpired at `now` and affect `location`: locks on the path itself, infinite-depth
    /// locks on its ancestors and, if `include_descendants` is set, locks below it.
    pub fn locks_on(&self, location: &StoragePath, include_descendants: bool, now: UnixMillis) -> Vec<Arc<Lock>> {
        let mut found = Vec::new();
        let mut next = Some(location.path.clone());
        while let Some(path) = next {
            next = path.parent();
            let is_exact = path == location.path;
            let current = StoragePath {
                storage: location.storage.clone(),
                path,
            };
            let locks = self.by_location.range((current.clone(), 0)..=(current, u128::MAX));
            found.extend(locks.filter_map(|(_, token)| self.locks.get(token).filter(|lock| is_exact || lock.infinite)));
        }

        if include_descendants {
            let start = Bound::Excluded((location.clone(), u128::MAX));
            // In byte order, the descendants of `/a` follow `/a`, but siblings such as `/a!` sort in between.
            let descendants = self
                .by_location
                .range((start, Bound::Unbounded))
                .take_while(|(locked, _)| {
                    locked.storage == location.storage && locked.path.as_bytes().starts_with(location.path.as_bytes())
                });
            let descendants = descendants.filter(|(locked, _)| locked.path.is_within(&location.path));
            found.extend(descendants.filter_map(|(_, token)| self.locks.get(token)));
        }

        found.into_iter().filter(|lock| now < lock.until).cloned().collect()
    }

    /// Returns one operation for each of up to `max` entries that have expired by `now`. Applying such an operation
    /// makes the state machine purge that entry along with other expired ones.
    pub fn cleanup_ops(&self, now: UnixMillis, max: usize) -> Vec<EphemeralOp> {
        let expired = self.by_expiry.iter().take_while(|(until, _)| *until <= now);
        let cleanup_op = |(_, key): &(UnixMillis, EphemeralKey)| match *key {
            EphemeralKey::Lock(token) => self.locks.get(&token).map(|lock| EphemeralOp::Release {
                token,
                account: lock.account.clone(),
            }),
            EphemeralKey::RevokedSession(session) => self.revoked_sessions.get(&session).map(|revoked| {
                if self.revoked_sessions.len() < MAX_REVOKED_SESSIONS {
                    let revoked = revoked.clone();
                    return EphemeralOp::SignOut { session, revoked };
                }

                // At the limit a `SignOut` would be rejected. Acquiring a lock that has already expired also triggers
                // the purge.
                let account = revoked.account.clone();
                EphemeralOp::Acquire(Lock {
                    token: session,
                    location: StoragePath {
                        storage: account.name.clone(),
                        path: VirtualPath::root(),
                    },
                    infinite: false,
                    exclusive: false,
                    account,
                    owner: String::new(),
                    until: now,
                })
            }),
        };

        expired.take(max).filter_map(cleanup_op).collect()
    }

    /// Applies one operation at the time `now`, and returns the changed row.
    ///
    /// # Errors
    /// Fails if a conflicting lock exists, the lock to renew has expired, or a limit would be exceeded.
    pub fn apply(&mut self, apply: &EphemeralOp, now: UnixMillis) -> Result<Option<Change>, Rejection> {
        let invalid = |violation| Err(Rejection::Invalid(violation));
        match apply {
            EphemeralOp::Acquire(lock) => {
                if lock.owner.len() > MAX_LOCK_OWNER_BYTES {
                    return invalid(Violation::LockOwnerTooLong);
                }
                if self.locks.contains_key(&lock.token) {
                    return invalid(Violation::DuplicateLock);
                }

                let others = self.locks_on(&lock.location, lock.infinite, now);
                if let Some(other) = others.iter().find(|other| lock.exclusive || other.exclusive) {
                    return Err(Rejection::Locked { token: other.token });
                }

                let account_locks = self.locks.values().filter(|other| other.account == lock.account);
                let account_locks: Vec<_> = account_locks.map(|other| other.text_bytes()).collect();
                let bytes = account_locks.iter().sum::<usize>() + lock.text_bytes();
                if self.locks.len() >= MAX_LOCKS
                    || bytes > MAX_LOCK_BYTES_PER_ACCOUNT
                    || account_locks.len() >= MAX_LOCKS_PER_ACCOUNT
                {
                    return invalid(Violation::TooManyLocks);
                }

                Ok(Some(self.insert(lock.clone())))
            }
            EphemeralOp::Renew { token, account, until } => {
                let existing = self.locks.get(token);
                let Some(lock) = existing.filter(|lock| lock.account == *account && now < lock.until) else {
                    return invalid(Violation::LockExpired);
                };

                let renewed = Lock {
                    until: *until,
                    ..Lock::clone(lock)
                };
                self.remove(EphemeralKey::Lock(*token));
                Ok(Some(self.insert(renewed)))
            }
            EphemeralOp::Release { token, account } => {
                let is_own = self.locks.get(token).is_some_and(|lock| lock.account == *account);
                Ok(is_own.then(|| self.remove(EphemeralKey::Lock(*token))))
            }
            EphemeralOp::UseLink { link, .. } if self.is_signed_out(*link) => invalid(Violation::LinkUsed),
            EphemeralOp::SignOut { session, revoked } | EphemeralOp::UseLink { link: session, revoked } => {
                if self.revoked_sessions.len() >= MAX_REVOKED_SESSIONS {
                    return invalid(Violation::TooManySignOuts);
                }
                Ok(Some(self.sign_out(*session, revoked.clone())))
            }
        }
    }

    /// Removes up to `max` entries that have expired by `now`, and returns the changed rows.
    pub fn purge_expired(&mut self, now: UnixMillis, max: usize) -> Vec<Change> {
        let expired = self.by_expiry.iter().take_while(|(until, _)| *until <= now);
        let expired: Vec<EphemeralKey> = expired.take(max).map(|(_, key)| *key).collect();
        expired.into_iter().map(|key| self.remove(key)).collect()
    }

    /// Releases all locks of the accounts that were deleted, and returns the changed rows.
    pub fn release_all(&mut self, is_deleted: impl Fn(&AccountId) -> bool) -> Vec<Change> {
        let account_locks = self.locks.values().filter(|lock| is_deleted(&lock.account));
        let keys: Vec<EphemeralKey> = account_locks.map(|lock| EphemeralKey::Lock(lock.token)).collect();
        keys.into_iter().map(|key| self.remove(key)).collect()
    }

    /// Loads a stored row. Returns `false` if it is neither a lock nor a revoked session.
    pub fn restore(&mut self, key: &[u8], row: &[u8]) -> Result<bool, CodecError> {
        let lock = Lock::decode(key, row)?.map(|(_, lock)| self.insert(lock));
        let session = RevokedSession::decode(key, row)?.map(|(id, revoked)| self.sign_out(id, revoked));
        Ok(lock.or(session).is_some() || self.cutoffs.restore(key, row)?)
    }

    fn insert(&mut self, lock: Lock) -> Change {
        self.by_location.insert((lock.location.clone(), lock.token));
        self.by_expiry.insert((lock.until, EphemeralKey::Lock(lock.token)));
        self.locks.put(lock.token, lock)
    }

    fn sign_out(&mut self, session: u128, revoked: RevokedSession) -> Change {
        self.remove(EphemeralKey::RevokedSession(session));
        self.by_expiry
            .insert((revoked.until, EphemeralKey::RevokedSession(session)));
        self.revoked_sessions.put(session, revoked)
    }

    fn remove(&mut self, key: EphemeralKey) -> Change {
        match key {
            EphemeralKey::Lock(token) => {
                if let Some(lock) = self.locks.get(&token) {
                    self.by_location.remove(&(lock.location.clone(), token));
                    self.by_expiry.remove(&(lock.until, key));
                }
                self.locks.delete(&token)
            }
            EphemeralKey::RevokedSession(session) => {
                if let Some(revoked) = self.revoked_sessions.get(&session) {
                    self.by_expiry.remove(&(revoked.until, key));
                }
                self.revoked_sessions.delete(&session)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn location(path: &str) -> StoragePath {
        StoragePath {
            storage: Name::parse("files").unwrap(),
            path: VirtualPath::parse(path.as_bytes()).unwrap(),
        }
    }

    fn lock(token: u128, path: &str, infinite: bool, exclusive: bool) -> Lock {
        Lock {
            token,
            location: location(path),
            infinite,
            exclusive,
            account: "alice".parse::<AccountId>().unwrap(),
            owner: String::new(),
            until: UnixMillis(100),
        }
    }

    #[test]
    fn rejects_only_conflicting_locks() {
        // Existing lock, requested lock (each as path, infinite, exclusive), and whether they conflict.
        for (existing, requested, conflicts) in [
            (("/a", false, true), ("/a", false, true), true),
            (("/a", false, true), ("/a", false, false), true),
            (("/a", false, false), ("/a", false, true), true),
            (("/a", false, false), ("/a", false, false), false),
            (("/a", false, true), ("/a/b", false, true), false),
            (("/a", true, true), ("/a/b", false, true), true),
            (("/", true, true), ("/a/b", false, true), true),
            (("/a/b", false, true), ("/a", false, true), false),
            (("/a/b", false, true), ("/a", true, true), true),
            (("/a/b", false, true), ("/", true, false), true),
            (("/ab", true, true), ("/a", true, true), false),
            (("/a!/b", true, true), ("/a", true, true), false),
            (("/a", true, true), ("/a!", true, true), false),
        ] {
            let mut state = EphemeralState::default();
            let acquire =
                |token, (path, infinite, exclusive)| EphemeralOp::Acquire(lock(token, path, infinite, exclusive));
            state.apply(&acquire(1, existing), UnixMillis(1)).unwrap();
            let result = state.apply(&acquire(2, requested), UnixMillis(1));
            assert_eq!(
                result.is_err(),
                conflicts,
                "{existing:?}, then {requested:?}: {result:?}"
            );
            // An expired lock never conflicts, even before it is purged.
            let mut later = EphemeralState::default();
            later.apply(&acquire(1, existing), UnixMillis(1)).unwrap();
            later.apply(&acquire(2, requested), UnixMillis(100)).unwrap();
        }
    }

    #[test]
    fn sign_out_limit_applies_per_account() {
        let mut state = EphemeralState::default();
        let [alice, bob] = ["alice", "bob"].map(|name| name.parse::<AccountId>().unwrap());
        for session in 0..MAX_REVOKED_SESSIONS_PER_ACCOUNT as u128 {
            state.check_sign_out_limit(&alice).unwrap();
            let account = alice.clone();
            let until = UnixMillis(100);
            let revoked = RevokedSession { account, until };
            state
                .apply(&EphemeralOp::SignOut { session, revoked }, UnixMillis(1))
                .unwrap();
        }
        state.check_sign_out_limit(&alice).unwrap_err();
        state.check_sign_out_limit(&bob).unwrap();
        state.purge_expired(UnixMillis(100), 1);
        state.check_sign_out_limit(&alice).unwrap();
    }

    #[test]
    fn provider_without_room_gets_one_cutoff_for_all_users() {
        let id = |text: &str| text.parse::<AccountId>().unwrap();
        let mut state = EphemeralState::default();
        for number in 0..MAX_CUTOFFS_PER_PROVIDER {
            state
                .cutoffs
                .put(format!("corp/u{number}"), SessionCutoff(UnixMillis(100)));
        }
        for user in ["corp/a", "corp/b", "other/a"] {
            state.sign_out_until(&id(user), UnixMillis(200), UnixMillis(1));
        }
        assert_eq!(state.cutoffs.len(), MAX_CUTOFFS_PER_PROVIDER + 2);
        for (user, until) in [
            ("corp/a", Some(200)),
            ("corp/u0", Some(200)),
            ("other/b", None),
            ("corp", None),
        ] {
            assert_eq!(state.signed_out_until(&id(user)), until.map(UnixMillis), "{user}");
        }
        state.sign_out_until(&id("corp/a"), UnixMillis(300), UnixMillis(100));
        assert_eq!(state.signed_out_until(&id("corp/b")), Some(UnixMillis(200)));
        assert!(state.cutoffs.len() < MAX_CUTOFFS_PER_PROVIDER);
    }

    #[test]
    fn expired_locks_can_be_purged_at_limit() {
        let mut state = EphemeralState::default();
        for token in 0..MAX_LOCKS_PER_ACCOUNT as u128 {
            let path = format!("/{token}");
            state
                .apply(&EphemeralOp::Acquire(lock(token, &path, false, true)), UnixMillis(1))
                .unwrap();
        }
        let revoked = RevokedSession {
            account: "alice".parse::<AccountId>().unwrap(),
            until: UnixMillis(100),
        };
        state
            .apply(&EphemeralOp::SignOut { session: 7, revoked }, UnixMillis(1))
            .unwrap();
        let one_more = EphemeralOp::Acquire(lock(u128::MAX, "/one-more", false, true));
        state.apply(&one_more, UnixMillis(100)).unwrap_err();
        assert!(state.cleanup_ops(UnixMillis(99), usize::MAX).is_empty());
        for op in state.cleanup_ops(UnixMillis(100), usize::MAX) {
            state.apply(&op, UnixMillis(100)).unwrap();
        }
        assert_eq!(
            state.purge_expired(UnixMillis(100), usize::MAX),
            [RevokedSession::change(&7, None)]
        );
        state.apply(&one_more, UnixMillis(100)).unwrap();
    }

    #[test]
    fn expired_sessions_can_be_purged_at_limit() {
        let mut state = EphemeralState::default();
        let account = "alice".parse::<AccountId>().unwrap();
        let sign_out = |session, until| EphemeralOp::SignOut {
            session,
            revoked: RevokedSession {
                account: account.clone(),
                until: UnixMillis(until),
            },
        };
        for session in 0..MAX_REVOKED_SESSIONS as u128 {
            state.apply(&sign_out(session, 100), UnixMillis(1)).unwrap();
        }
        for (name, may_use_reserve) in [("another", false), ("administrators/olga", true)] {
            let checked = state.check_sign_out_limit(&name.parse::<AccountId>().unwrap());
            assert_eq!(checked.is_ok(), may_use_reserve, "{name}");
        }
        let now = UnixMillis(101);
        let rejection = state.apply(&sign_out(u128::MAX, 200), now).unwrap_err();
        let expected = "too many web sessions have been signed out; sign in without a link, or try again later";
        assert_eq!(rejection.to_string(), expected, "unexpected rejection message");
        for _ in 0..2 {
            for op in state.cleanup_ops(now, 100) {
                state.apply(&op, now).unwrap();
            }
            state.purge_expired(now, 100);
        }
        state.apply(&sign_out(u128::MAX, 200), now).unwrap();
    }

    #[test]
    fn purges_expired_entries_in_batches() {
        let mut state = EphemeralState::default();
        for token in 0..10 {
            let path = format!("/{token}");
            state
                .apply(&EphemeralOp::Acquire(lock(token, &path, false, true)), UnixMillis(1))
                .unwrap();
        }
        let account = "alice".parse::<AccountId>().unwrap();
        let until = UnixMillis(200);
        let renew = |token, account: &AccountId| EphemeralOp::Renew {
            token,
            account: account.clone(),
            until,
        };
        state.apply(&renew(3, &account), UnixMillis(50)).unwrap();
        state
            .apply(&renew(4, &"bob".parse::<AccountId>().unwrap()), UnixMillis(50))
            .unwrap_err();
        state.apply(&renew(5, &account), UnixMillis(100)).unwrap_err();
        let revoked = RevokedSession {
            account,
            until: UnixMillis(90),
        };
        state
            .apply(&EphemeralOp::SignOut { session: 7, revoked }, UnixMillis(1))
            .unwrap();
        assert!(state.is_signed_out(7));
        assert_eq!(
            state.purge_expired(UnixMillis(99), 100),
            [RevokedSession::change(&7, None)]
        );
        assert_eq!(state.purge_expired(UnixMillis(100), 4).len(), 4);
        assert_eq!(state.purge_expired(UnixMillis(100), 100).len(), 5);
        assert!(state.lock(3).is_some() && state.lock(4).is_none());
        assert_eq!(
            state.release_all(|account| account.name.as_str() == "alice"),
            [Lock::change(&3, None)]
        );
        assert_eq!(state, EphemeralState::default());
    }

    #[test]
    fn long_paths_reduce_the_number_of_locks() {
        let mut state = EphemeralState::default();
        let folder = format!("/{}", "n".repeat(249)).repeat(8);
        let acquired = (0..MAX_LOCKS_PER_ACCOUNT as u128).take_while(|token| {
            let lock = lock(*token, &format!("{folder}/{token}"), false, true);
            state.apply(&EphemeralOp::Acquire(lock), UnixMillis(1)).is_ok()
        });
        assert!((10..=MAX_LOCK_BYTES_PER_ACCOUNT / folder.len()).contains(&acquired.count()));
    }
}
