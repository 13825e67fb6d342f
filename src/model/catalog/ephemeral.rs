//! What is held for a while by all nodes together: locks of WebDAV, and the ends of web sessions. It has neither a
//! revision of its own nor a history.
//!
//! What a lock forbids is left to the protocol; giving it to clients, too.

use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::limits::{
    LOCK_OWNER_BYTES_MAX, LOCKS_MAX, LOCKS_PER_ACCOUNT_MAX, SIGNED_OUT_MAX, SIGNED_OUT_PER_ACCOUNT_MAX,
};
use super::{Rejection, Violation};
use crate::clock::UnixMillis;
use crate::ids::Name;
use crate::path::VirtualPath;

/// A place in a storage: two accounts that see one folder by different mounts mean the same by it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoragePath {
    /// The storage.
    pub storage: Name,
    /// The path in it.
    pub path: VirtualPath,
}

/// A lock (RFC 4918, 6).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Lock {
    /// Names it.
    pub token: u128,
    /// What it is on; it need not exist.
    #[serde(rename = "location")]
    pub place: StoragePath,
    /// Everything under the place is locked too (`Depth: infinity`).
    pub infinite: bool,
    /// Nobody else may have one; otherwise others may share it.
    pub exclusive: bool,
    /// Whose it is.
    pub account: Name,
    /// What the client said of its owner, as it was sent; at most [`LOCK_OWNER_BYTES_MAX`].
    pub owner: String,
    /// When it ends.
    pub until: UnixMillis,
}

/// A web session that its person has ended. It is remembered until its cookie would have expired.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SignedOut {
    /// Whose it was.
    pub account: Name,
    /// When its cookie expires.
    pub until: UnixMillis,
}

/// A change of what is held.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum EphemeralOp {
    /// Takes a lock.
    Take(Lock),
    /// Gives a lock another end.
    Renew {
        /// Which.
        token: u128,
        /// Whose.
        account: Name,
        /// When it ends from now on.
        until: UnixMillis,
    },
    /// Ends a lock; no error where it has ended.
    Release {
        /// Which.
        token: u128,
        /// Whose.
        account: Name,
    },
    /// Ends a web session.
    SignOut {
        /// Which.
        session: u128,
        /// Whose, and until when it is to be remembered.
        ended: SignedOut,
    },
}

impl EphemeralOp {
    /// In whose name.
    pub fn account(&self) -> &Name {
        match self {
            Self::Take(lock) => &lock.account,
            Self::Renew { account, .. } | Self::Release { account, .. } => account,
            Self::SignOut { ended, .. } => &ended.account,
        }
    }
}

/// Names one thing that is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EphemeralKey {
    /// A lock by its token.
    Lock(u128),
    /// A web session that was ended.
    SignedOut(u128),
}

/// Everything that is held. Cloning is O(1).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EphemeralState {
    locks: OrdMap<u128, Arc<Lock>>,
    places: OrdSet<(StoragePath, u128)>,
    signed_out: OrdMap<u128, SignedOut>,
    ends: OrdSet<(UnixMillis, EphemeralKey)>,
}

impl EphemeralState {
    /// The lock `token`, whether or not it has ended.
    pub fn lock(&self, token: u128) -> Option<&Arc<Lock>> {
        self.locks.get(&token)
    }

    /// Whether the web session was ended by its person.
    pub fn is_signed_out(&self, session: u128) -> bool {
        self.signed_out.contains_key(&session)
    }

    /// Whether `account` may end one more web session. Asked by the node that proposes it: what apply takes is as it was
    /// in every release, and a few more from nodes that ask at one moment do no harm.
    ///
    /// # Errors
    /// Too many of it are remembered.
    pub fn may_sign_out(&self, account: &Name) -> Result<(), Rejection> {
        let own = self.signed_out.values().filter(|ended| ended.account == *account);
        if own.count() < SIGNED_OUT_PER_ACCOUNT_MAX {
            return Ok(());
        }
        Err(Violation::TooManyAccountSignOuts.into())
    }

    /// The locks that hold at `now` and concern `place`: on itself, on a folder above with everything under it, and,
    /// where `below`, on whatever is under it.
    pub fn locks_on(&self, place: &StoragePath, below: bool, now: UnixMillis) -> Vec<Arc<Lock>> {
        let mut found = Vec::new();
        let mut at = Some(place.path.clone());
        while let Some(path) = at {
            at = path.parent();
            let own = path == place.path;
            let here = StoragePath {
                storage: place.storage.clone(),
                path,
            };
            let locks = self.places.range((here.clone(), 0)..=(here, u128::MAX));
            found.extend(locks.filter_map(|(_, token)| self.locks.get(token).filter(|lock| own || lock.infinite)));
        }
        if below {
            let start = Bound::Excluded((place.clone(), u128::MAX));
            // Sorted by bytes, what is under `/a` stands behind `/a` with names such as `/a!` between.
            let under = self.places.range((start, Bound::Unbounded)).take_while(|(one, _)| {
                one.storage == place.storage && one.path.as_bytes().starts_with(place.path.as_bytes())
            });
            let under = under.filter(|(one, _)| one.path.is_within(&place.path));
            found.extend(under.filter_map(|(_, token)| self.locks.get(token)));
        }
        found.into_iter().filter(|lock| now < lock.until).cloned().collect()
    }

    /// What has ended by `now`, at most `max`: each as the change by which apply forgets it, and others with it.
    pub fn ended(&self, now: UnixMillis, max: usize) -> Vec<EphemeralOp> {
        let ended = self.ends.iter().take_while(|(until, _)| *until <= now);
        let forgetting = |(_, key): &(UnixMillis, EphemeralKey)| match *key {
            EphemeralKey::Lock(token) => self.locks.get(&token).map(|lock| EphemeralOp::Release {
                token,
                account: lock.account.clone(),
            }),
            EphemeralKey::SignedOut(session) => self.signed_out.get(&session).map(|ended| {
                if self.signed_out.len() < SIGNED_OUT_MAX {
                    let ended = ended.clone();
                    return EphemeralOp::SignOut { session, ended };
                }
                // No further one is taken then. A lock that ends as it is taken has them forgotten too.
                let account = ended.account.clone();
                EphemeralOp::Take(Lock {
                    token: session,
                    place: StoragePath {
                        storage: account.clone(),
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
        ended.take(max).filter_map(forgetting).collect()
    }

    /// Makes one change at the moment `now`; gives what it touched.
    ///
    /// # Errors
    /// Another lock is in the way, the one that is meant is gone, or there are too many.
    pub fn change(&mut self, change: &EphemeralOp, now: UnixMillis) -> Result<Vec<EphemeralKey>, Rejection> {
        let invalid = |violation| Err(Rejection::Invalid(violation));
        match change {
            EphemeralOp::Take(lock) => {
                if lock.owner.len() > LOCK_OWNER_BYTES_MAX {
                    return invalid(Violation::LockOwnerTooLong);
                }
                if self.locks.contains_key(&lock.token) {
                    return invalid(Violation::DuplicateLock);
                }
                let others = self.locks_on(&lock.place, lock.infinite, now);
                if let Some(other) = others.iter().find(|other| lock.exclusive || other.exclusive) {
                    return Err(Rejection::Locked { token: other.token });
                }
                let own = self.locks.values().filter(|other| other.account == lock.account);
                if self.locks.len() >= LOCKS_MAX || own.count() >= LOCKS_PER_ACCOUNT_MAX {
                    return invalid(Violation::TooManyLocks);
                }
                self.insert(Arc::new(lock.clone()));
                Ok(vec![EphemeralKey::Lock(lock.token)])
            }
            EphemeralOp::Renew { token, account, until } => {
                let present = self.locks.get(token);
                let Some(lock) = present.filter(|lock| lock.account == *account && now < lock.until) else {
                    return invalid(Violation::LockExpired);
                };
                let renewed = Lock {
                    until: *until,
                    ..Lock::clone(lock)
                };
                self.remove(EphemeralKey::Lock(*token));
                self.insert(Arc::new(renewed));
                Ok(vec![EphemeralKey::Lock(*token)])
            }
            EphemeralOp::Release { token, account } => {
                if self.locks.get(token).is_none_or(|lock| lock.account != *account) {
                    return Ok(Vec::new());
                }
                self.remove(EphemeralKey::Lock(*token));
                Ok(vec![EphemeralKey::Lock(*token)])
            }
            EphemeralOp::SignOut { session, ended } => {
                if self.signed_out.len() >= SIGNED_OUT_MAX {
                    return invalid(Violation::TooManySignOuts);
                }
                self.sign_out(*session, ended.clone());
                Ok(vec![EphemeralKey::SignedOut(*session)])
            }
        }
    }

    /// Forgets what has ended by `now`, at most `max`; gives what it was.
    pub(super) fn forget(&mut self, now: UnixMillis, max: usize) -> Vec<EphemeralKey> {
        let ended = self.ends.iter().take_while(|(until, _)| *until <= now);
        let ended: Vec<EphemeralKey> = ended.take(max).map(|(_, key)| *key).collect();
        for key in &ended {
            self.remove(*key);
        }
        ended
    }

    /// Releases all locks of `account`, which is gone.
    pub(super) fn release_all(&mut self, account: &Name) -> Vec<EphemeralKey> {
        let own = self.locks.values().filter(|lock| lock.account == *account);
        let own: Vec<EphemeralKey> = own.map(|lock| EphemeralKey::Lock(lock.token)).collect();
        for key in &own {
            self.remove(*key);
        }
        own
    }

    pub(super) fn insert(&mut self, lock: Arc<Lock>) {
        self.places.insert((lock.place.clone(), lock.token));
        self.ends.insert((lock.until, EphemeralKey::Lock(lock.token)));
        self.locks.insert(lock.token, lock);
    }

    pub(super) fn sign_out(&mut self, session: u128, ended: SignedOut) {
        self.remove(EphemeralKey::SignedOut(session));
        self.ends.insert((ended.until, EphemeralKey::SignedOut(session)));
        self.signed_out.insert(session, ended);
    }

    pub(super) fn signed_out(&self, session: u128) -> Option<&SignedOut> {
        self.signed_out.get(&session)
    }

    fn remove(&mut self, key: EphemeralKey) {
        let until = match key {
            EphemeralKey::Lock(token) => self.locks.remove(&token).map(|lock| {
                self.places.remove(&(lock.place.clone(), token));
                lock.until
            }),
            EphemeralKey::SignedOut(session) => self.signed_out.remove(&session).map(|ended| ended.until),
        };
        if let Some(until) = until {
            self.ends.remove(&(until, key));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(path: &str) -> StoragePath {
        StoragePath {
            storage: Name::parse("files").unwrap(),
            path: VirtualPath::parse(path.as_bytes()).unwrap(),
        }
    }

    fn lock(token: u128, path: &str, infinite: bool, exclusive: bool) -> Lock {
        Lock {
            token,
            place: place(path),
            infinite,
            exclusive,
            account: Name::parse("alice").unwrap(),
            owner: String::new(),
            until: UnixMillis(100),
        }
    }

    #[test]
    fn a_lock_is_refused_where_another_is_in_the_way_and_nowhere_else() {
        // Held, then asked for: path, infinite, exclusive; whether it is in the way.
        for (held, asked, in_the_way) in [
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
            let mut all = EphemeralState::default();
            let take = |token, (path, infinite, exclusive)| EphemeralOp::Take(lock(token, path, infinite, exclusive));
            all.change(&take(1, held), UnixMillis(1)).unwrap();
            let taken = all.change(&take(2, asked), UnixMillis(1));
            assert_eq!(taken.is_err(), in_the_way, "{held:?}, then {asked:?}: {taken:?}");
            // What has ended is in nobody's way, even before it is forgotten.
            let mut later = EphemeralState::default();
            later.change(&take(1, held), UnixMillis(1)).unwrap();
            later.change(&take(2, asked), UnixMillis(100)).unwrap();
        }
    }

    #[test]
    fn an_account_that_signs_out_without_end_keeps_nobody_else_from_it() {
        let mut all = EphemeralState::default();
        let [alice, bob] = ["alice", "bob"].map(|name| Name::parse(name).unwrap());
        for session in 0..SIGNED_OUT_PER_ACCOUNT_MAX as u128 {
            all.may_sign_out(&alice).unwrap();
            let (account, until) = (alice.clone(), UnixMillis(100));
            let ended = SignedOut { account, until };
            all.change(&EphemeralOp::SignOut { session, ended }, UnixMillis(1))
                .unwrap();
        }
        all.may_sign_out(&alice).unwrap_err();
        all.may_sign_out(&bob).unwrap();
        all.forget(UnixMillis(100), 1);
        all.may_sign_out(&alice).unwrap();
    }

    #[test]
    fn what_has_ended_can_be_forgotten_where_it_takes_all_the_room() {
        let mut all = EphemeralState::default();
        for token in 0..LOCKS_PER_ACCOUNT_MAX as u128 {
            let path = format!("/{token}");
            all.change(&EphemeralOp::Take(lock(token, &path, false, true)), UnixMillis(1))
                .unwrap();
        }
        let ended = SignedOut {
            account: Name::parse("alice").unwrap(),
            until: UnixMillis(100),
        };
        all.change(&EphemeralOp::SignOut { session: 7, ended }, UnixMillis(1))
            .unwrap();
        let one_more = EphemeralOp::Take(lock(u128::MAX, "/one-more", false, true));
        all.change(&one_more, UnixMillis(100)).unwrap_err();
        assert!(all.ended(UnixMillis(99), usize::MAX).is_empty());
        for ended in all.ended(UnixMillis(100), usize::MAX) {
            all.change(&ended, UnixMillis(100)).unwrap();
        }
        assert_eq!(all.forget(UnixMillis(100), usize::MAX), [EphemeralKey::SignedOut(7)]);
        all.change(&one_more, UnixMillis(100)).unwrap();
    }

    #[test]
    fn web_sessions_whose_cookies_have_expired_are_forgotten_where_they_take_all_the_room() {
        let mut all = EphemeralState::default();
        let account = Name::parse("alice").unwrap();
        let sign_out = |session, until| EphemeralOp::SignOut {
            session,
            ended: SignedOut {
                account: account.clone(),
                until: UnixMillis(until),
            },
        };
        for session in 0..SIGNED_OUT_MAX as u128 {
            all.change(&sign_out(session, 100), UnixMillis(1)).unwrap();
        }
        let now = UnixMillis(101);
        let refused = all.change(&sign_out(u128::MAX, 200), now).unwrap_err();
        let words = "too many web sessions were ended; change the password to end this one";
        assert_eq!(refused.to_string(), words, "every release must say the same");
        for _ in 0..2 {
            for ended in all.ended(now, 100) {
                all.change(&ended, now).unwrap();
            }
            all.forget(now, 100);
        }
        all.change(&sign_out(u128::MAX, 200), now).unwrap();
    }

    #[test]
    fn what_has_ended_is_forgotten_step_by_step() {
        let mut all = EphemeralState::default();
        for token in 0..10 {
            let path = format!("/{token}");
            all.change(&EphemeralOp::Take(lock(token, &path, false, true)), UnixMillis(1))
                .unwrap();
        }
        let account = Name::parse("alice").unwrap();
        let until = UnixMillis(200);
        let renew = |token, account: &Name| EphemeralOp::Renew {
            token,
            account: account.clone(),
            until,
        };
        all.change(&renew(3, &account), UnixMillis(50)).unwrap();
        all.change(&renew(4, &Name::parse("bob").unwrap()), UnixMillis(50))
            .unwrap_err();
        all.change(&renew(5, &account), UnixMillis(100)).unwrap_err();
        let ended = SignedOut {
            account,
            until: UnixMillis(90),
        };
        all.change(&EphemeralOp::SignOut { session: 7, ended }, UnixMillis(1))
            .unwrap();
        assert!(all.is_signed_out(7));
        assert_eq!(all.forget(UnixMillis(99), 100), [EphemeralKey::SignedOut(7)]);
        assert_eq!(all.forget(UnixMillis(100), 4).len(), 4);
        assert_eq!(all.forget(UnixMillis(100), 100).len(), 5);
        assert!(all.lock(3).is_some() && all.lock(4).is_none());
        assert_eq!(all.release_all(&Name::parse("alice").unwrap()), [EphemeralKey::Lock(3)]);
        assert_eq!(all, EphemeralState::default());
    }
}
