//! Restricts TLS session resumption to the sessions of one control connection, for services that require data
//! connections to resume.
//!
//! A session is issued at the end of a handshake, before the peer has been verified. Each connection therefore embeds a
//! random tag in the sessions that it issues. A data connection's tag is trusted only after that connection has been
//! verified as the client's.

use std::collections::VecDeque;
use std::sync::Arc;

use argosy_util::crypto::random;
use parking_lot::{Mutex, MutexGuard};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs::Ticketer;
use rustls::server::{ProducesTickets, StoresServerSessions};

use crate::limits::MAX_DATA_SESSION_TAGS;

const TAG_BYTES: usize = 16;

/// A random value that a connection embeds in the TLS sessions that it issues. The client cannot read it.
pub type SessionTag = [u8; TAG_BYTES];

/// Generates a tag. Returns `None` if the random number generator fails.
pub fn generate_tag() -> Option<SessionTag> {
    random().ok()
}

/// The trusted session tags of one control connection.
pub struct SessionTags {
    control: SessionTag,
    /// Tags of verified data connections, most recently used last.
    data: Mutex<VecDeque<SessionTag>>,
}

impl SessionTags {
    /// Creates the tag set for a new control connection. Returns `None` if the random number generator fails.
    pub fn new() -> Option<Arc<Self>> {
        Some(Arc::new(Self {
            control: generate_tag()?,
            data: Mutex::default(),
        }))
    }

    /// Returns the control connection's tag.
    pub fn control_tag(&self) -> &SessionTag {
        &self.control
    }

    /// Returns a copy of `config` that resumes only sessions with a trusted tag, for use by the control connection and
    /// its data connections.
    ///
    /// The copy has its own ticket key, because the cluster-wide key may rotate during the FTP session.
    ///
    /// # Errors
    /// Fails if the random number generator fails.
    pub fn restrict_resumption(self: &Arc<Self>, config: &ServerConfig) -> Result<Arc<ServerConfig>, rustls::Error> {
        let mut config = ServerConfig::clone(config);
        config.ticketer = Arc::new(TagFilter {
            inner: Ticketer::new()?,
            tags: self.clone(),
        });
        config.session_storage = Arc::new(TagFilter {
            inner: config.session_storage.clone(),
            tags: self.clone(),
        });
        Ok(Arc::new(config))
    }

    /// Trusts the tag of a verified data connection, evicting the least recently used tag if the set is full.
    pub fn trust(&self, tag: SessionTag) {
        let mut data = self.lock();
        if data.len() >= MAX_DATA_SESSION_TAGS {
            data.pop_front();
        }
        data.push_back(tag);
    }

    /// Returns whether the encoded `session` contains a trusted tag. A match marks the tag as recently used, because
    /// clients reuse one session for many data connections.
    fn is_trusted(&self, session: &[u8]) -> bool {
        let is_in_session = |tag: &SessionTag| session.windows(TAG_BYTES).any(|window| window == tag);
        if is_in_session(&self.control) {
            return true;
        }
        let mut data = self.lock();
        let position = data.iter().position(is_in_session);
        let Some(tag) = position.and_then(|index| data.remove(index)) else {
            return false;
        };
        data.push_back(tag);
        true
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<SessionTag>> {
        self.data.lock()
    }
}

/// Wraps a ticketer or session store so that it returns only sessions with a trusted tag.
struct TagFilter<T: ?Sized> {
    inner: Arc<T>,
    tags: Arc<SessionTags>,
}

impl<T: ?Sized> std::fmt::Debug for TagFilter<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TagFilter(..)")
    }
}

impl ProducesTickets for TagFilter<dyn ProducesTickets> {
    fn enabled(&self) -> bool {
        self.inner.enabled()
    }

    fn lifetime(&self) -> u32 {
        self.inner.lifetime()
    }

    fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        self.inner.encrypt(plain)
    }

    fn decrypt(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        self.inner
            .decrypt(ticket)
            .filter(|session| self.tags.is_trusted(session))
    }
}

impl StoresServerSessions for TagFilter<dyn StoresServerSessions> {
    fn put(&self, key: Vec<u8>, value: Vec<u8>) -> bool {
        self.inner.put(key, value)
    }

    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.inner.get(key).filter(|session| self.tags.is_trusted(session))
    }

    fn take(&self, key: &[u8]) -> Option<Vec<u8>> {
        // Do not remove a session that belongs to another client.
        self.get(key).and_then(|_| self.inner.take(key))
    }

    fn can_cache(&self) -> bool {
        self.inner.can_cache()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a fake encoded session that contains `tag`.
    fn session(tag: &SessionTag) -> Vec<u8> {
        [&b"before"[..], tag, b"after"].concat()
    }

    #[test]
    fn evicts_least_recently_used_tag() {
        let tags = SessionTags::new().unwrap();
        let used = generate_tag().unwrap();
        let unused = generate_tag().unwrap();
        tags.trust(used);
        tags.trust(unused);
        for _ in 0..2 * MAX_DATA_SESSION_TAGS {
            assert!(tags.is_trusted(&session(&used)));
            tags.trust(generate_tag().unwrap());
        }
        assert_eq!(tags.lock().len(), MAX_DATA_SESSION_TAGS);
        assert!(tags.is_trusted(&session(tags.control_tag())));
        assert!(!tags.is_trusted(&session(&unused)), "the unused tag was not evicted");
        assert!(
            !tags.is_trusted(&session(&generate_tag().unwrap())),
            "an unknown tag was trusted"
        );
        assert!(!tags.is_trusted(b""));
    }
}
