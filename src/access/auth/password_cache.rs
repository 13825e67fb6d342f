//! Cache of recently verified passwords, so that a client that logs in frequently does not cost a hash each time.
//!
//! Each entry is an HMAC of the account name, the stored hash and the password, so a password change causes a cache
//! miss.

use std::collections::HashMap;
use std::time::Duration;

use argosy_util::crypto::{RandomError, random};
use aws_lc_rs::hmac;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::limits::{MAX_PASSWORD_CACHE_ENTRIES, PASSWORD_CACHE_TTL_SECONDS};

type Tag = [u8; 32];

/// This node's recently verified passwords. The HMAC key is random and never leaves the node.
pub(super) struct PasswordCache {
    key: hmac::Key,
    entries: Mutex<HashMap<Tag, Instant>>,
}

impl PasswordCache {
    pub(super) fn new() -> Result<Self, RandomError> {
        let secret: [u8; 32] = random()?;
        Ok(Self {
            key: hmac::Key::new(hmac::HMAC_SHA256, &secret),
            entries: Mutex::default(),
        })
    }

    /// Returns a keyed digest, from which the password cannot be recovered.
    pub(super) fn tag(&self, account: &str, hash: &str, password: &str) -> Tag {
        let mut context = hmac::Context::with_key(&self.key);
        for part in [account, hash, password] {
            context.update(&(part.len() as u64).to_le_bytes());
            context.update(part.as_bytes());
        }
        let mut tag = [0; 32];
        tag.copy_from_slice(context.sign().as_ref());
        tag
    }

    /// Returns `true` if this password was verified within the last [`PASSWORD_CACHE_TTL_SECONDS`].
    pub(super) fn contains(&self, account: &str, hash: &str, password: &str, now: Instant) -> bool {
        let tag = self.tag(account, hash, password);
        let entries = self.entries.lock();
        entries.get(&tag).is_some_and(|verified_at| {
            now.duration_since(*verified_at) < Duration::from_secs(PASSWORD_CACHE_TTL_SECONDS)
        })
    }

    /// Records a successful verification. Does not extend the lifetime of an unexpired entry.
    pub(super) fn insert(&self, account: &str, hash: &str, password: &str, now: Instant) {
        let tag = self.tag(account, hash, password);
        let lifetime = Duration::from_secs(PASSWORD_CACHE_TTL_SECONDS);
        let mut entries = self.entries.lock();
        if entries
            .get(&tag)
            .is_some_and(|verified_at| now.duration_since(*verified_at) < lifetime)
        {
            return;
        }
        if entries.len() >= MAX_PASSWORD_CACHE_ENTRIES {
            entries.retain(|_, verified_at| now.duration_since(*verified_at) < lifetime);
        }
        // The cache is full of unexpired entries. Clearing it is cheaper than searching for the oldest entry on every
        // login.
        if entries.len() >= MAX_PASSWORD_CACHE_ENTRIES {
            entries.clear();
        }
        entries.insert(tag, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hit_requires_same_account_hash_and_password() {
        let cache = PasswordCache::new().unwrap();
        let now = Instant::now();
        cache.insert("alice", "hash-1", "secret", now);
        assert!(cache.contains("alice", "hash-1", "secret", now));
        assert!(!cache.contains("alice", "hash-2", "secret", now));
        assert!(!cache.contains("alice", "hash-1", "Secret", now));
        assert!(!cache.contains("bob", "hash-1", "secret", now));
        assert!(!cache.contains("alicehash-1", "", "secret", now));
    }

    #[test]
    fn entry_expires_even_if_used() {
        let cache = PasswordCache::new().unwrap();
        let start = Instant::now();
        cache.insert("alice", "hash", "secret", start);
        let later = start + Duration::from_secs(PASSWORD_CACHE_TTL_SECONDS - 1);
        assert!(cache.contains("alice", "hash", "secret", later));
        cache.insert("alice", "hash", "secret", later);
        let end = start + Duration::from_secs(PASSWORD_CACHE_TTL_SECONDS);
        assert!(!cache.contains("alice", "hash", "secret", end));
    }

    #[test]
    fn size_is_bounded() {
        let cache = PasswordCache::new().unwrap();
        let now = Instant::now();
        for number in 0..=MAX_PASSWORD_CACHE_ENTRIES {
            cache.insert("alice", "hash", &number.to_string(), now);
        }
        assert!(cache.entries.lock().len() <= MAX_PASSWORD_CACHE_ENTRIES);
    }
}
