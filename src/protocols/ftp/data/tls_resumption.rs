//! The TLS sessions of one control connection, where its data connections have to resume them: no other is resumed
//! there, whoever brings it.
//!
//! A session is handed out at the end of a handshake, before it is known to whom. So each connection leaves a mark in
//! those that it hands out, and that of a data connection counts only once it was found to be the client's.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs::Ticketer;
use rustls::server::{ProducesTickets, StoresServerSessions};

use crate::ftp::limits::DATA_MARKS_MAX;

const MARK_BYTES: usize = 16;

/// What a connection leaves in the sessions that it hands out, unreadable to the client.
pub type Mark = [u8; MARK_BYTES];

/// A new mark; `None`: the random generator failed.
pub fn new_mark() -> Option<Mark> {
    let mut mark = [0; MARK_BYTES];
    aws_lc_rs::rand::fill(&mut mark).ok()?;
    Some(mark)
}

/// The marks that count for one control connection.
pub struct Marks {
    control: Mark,
    /// Those of data connections, the one that was used last at the end.
    data: Mutex<VecDeque<Mark>>,
}

impl Marks {
    /// Of a new control connection; `None`: the random generator failed.
    pub fn new() -> Option<Arc<Self>> {
        Some(Arc::new(Self {
            control: new_mark()?,
            data: Mutex::default(),
        }))
    }

    /// The control connection's own.
    pub fn control(&self) -> &Mark {
        &self.control
    }

    /// The configuration that resumes sessions with these marks alone, for the control connection and its data
    /// connections. Its tickets have a key of their own: the one that all nodes share may change meanwhile.
    ///
    /// # Errors
    /// The random generator failed.
    pub fn only(self: &Arc<Self>, config: &ServerConfig) -> Result<Arc<ServerConfig>, rustls::Error> {
        let mut config = ServerConfig::clone(config);
        config.ticketer = Arc::new(Own {
            all: Ticketer::new()?,
            marks: self.clone(),
        });
        config.session_storage = Arc::new(Own {
            all: config.session_storage.clone(),
            marks: self.clone(),
        });
        Ok(Arc::new(config))
    }

    /// Notes that the data connection with this mark is the client's.
    pub fn keep(&self, mark: Mark) {
        let mut data = self.lock();
        if data.len() >= DATA_MARKS_MAX {
            data.pop_front();
        }
        data.push_back(mark);
    }

    /// Whether one of the marks stands in a session. Clients use one session for many data connections: it stays.
    fn are_in(&self, session: &[u8]) -> bool {
        let holds = |mark: &Mark| session.windows(MARK_BYTES).any(|part| part == mark);
        if holds(&self.control) {
            return true;
        }
        let mut data = self.lock();
        let found = data.iter().position(holds);
        let Some(mark) = found.and_then(|at| data.remove(at)) else {
            return false;
        };
        data.push_back(mark);
        true
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Mark>> {
        self.data.lock()
    }
}

/// Tickets, or stored sessions, of which only those with the marks are found.
struct Own<T: ?Sized> {
    all: Arc<T>,
    marks: Arc<Marks>,
}

impl<T: ?Sized> std::fmt::Debug for Own<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Own(..)")
    }
}

impl ProducesTickets for Own<dyn ProducesTickets> {
    fn enabled(&self) -> bool {
        self.all.enabled()
    }

    fn lifetime(&self) -> u32 {
        self.all.lifetime()
    }

    fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        self.all.encrypt(plain)
    }

    fn decrypt(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        self.all.decrypt(ticket).filter(|session| self.marks.are_in(session))
    }
}

impl StoresServerSessions for Own<dyn StoresServerSessions> {
    fn put(&self, key: Vec<u8>, value: Vec<u8>) -> bool {
        self.all.put(key, value)
    }

    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.all.get(key).filter(|session| self.marks.are_in(session))
    }

    fn take(&self, key: &[u8]) -> Option<Vec<u8>> {
        // Another's session stays where it is.
        self.get(key).and_then(|_| self.all.take(key))
    }

    fn can_cache(&self) -> bool {
        self.all.can_cache()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As a session holds it, among other things.
    fn session(mark: &Mark) -> Vec<u8> {
        [&b"before"[..], mark, b"after"].concat()
    }

    #[test]
    fn so_many_data_connections_are_remembered_and_what_is_used_stays() {
        let marks = Marks::new().unwrap();
        let (used, unused) = (new_mark().unwrap(), new_mark().unwrap());
        marks.keep(used);
        marks.keep(unused);
        for _ in 0..2 * DATA_MARKS_MAX {
            assert!(marks.are_in(&session(&used)));
            marks.keep(new_mark().unwrap());
        }
        assert_eq!(marks.lock().len(), DATA_MARKS_MAX);
        assert!(marks.are_in(&session(marks.control())));
        assert!(!marks.are_in(&session(&unused)), "it is too long ago");
        assert!(!marks.are_in(&session(&new_mark().unwrap())), "nobody was told of it");
        assert!(!marks.are_in(b""));
    }
}
