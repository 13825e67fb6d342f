//! The idle connections and the health of each server.

use std::time::{Duration, Instant};

use argosy_model::catalog::LdapServer;
use parking_lot::Mutex;

use super::connection::{Connection, Search};

/// Maximum number of idle connections to one server, for each [`Purpose`].
const MAX_IDLE_CONNECTIONS: usize = 16;
/// Time after which an idle connection is not reused, because a firewall may have dropped it silently.
const MAX_IDLE_TIME: Duration = Duration::from_secs(120);
/// Time for which a server that failed is tried last.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// What a connection is used for. A bind changes a connection's identity, so the two kinds are never mixed.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    /// Bound as the service account.
    Service,
    /// Bound again by each user.
    User,
}

/// One server of a provider.
pub(super) struct Server {
    pub address: LdapServer,
    idle: Mutex<[Vec<(Instant, Connection)>; 2]>,
    failed_at: Mutex<Option<Instant>>,
}

impl Server {
    pub fn new(address: LdapServer) -> Self {
        Self {
            address,
            idle: Mutex::default(),
            failed_at: Mutex::default(),
        }
    }

    /// Takes the most recently used idle connection if it answers within `max_wait`. Otherwise closes all of them.
    pub async fn take(&self, purpose: Purpose, max_wait: Duration) -> Option<Connection> {
        let mut connection = self.pop(purpose)?;
        // Reads the root DSE. Even a refusal shows that the connection works.
        let answer = tokio::time::timeout(max_wait, connection.search(Search::entry("", &["1.1"]))).await;
        if answer.is_ok_and(|result| !result.is_err_and(|error| error.is_outage())) {
            return Some(connection);
        }
        self.disconnect();
        None
    }

    fn pop(&self, purpose: Purpose) -> Option<Connection> {
        let idle = &mut self.idle.lock()[purpose as usize];
        idle.retain(|(since, _)| since.elapsed() < MAX_IDLE_TIME);
        idle.pop().map(|(_, connection)| connection)
    }

    /// Keeps `connection` for reuse, unless its last operation was interrupted.
    pub fn put(&self, purpose: Purpose, connection: Connection) {
        let idle = &mut self.idle.lock()[purpose as usize];
        if !connection.is_busy && idle.len() < MAX_IDLE_CONNECTIONS {
            idle.push((Instant::now(), connection));
        }
    }

    /// Closes the idle connections.
    pub fn disconnect(&self) {
        *self.idle.lock() = Default::default();
    }

    /// Records whether the server is working, and returns whether that is a change.
    pub fn set_working(&self, is_working: bool) -> bool {
        let previous = std::mem::replace(&mut *self.failed_at.lock(), (!is_working).then(Instant::now));
        previous.is_none() != is_working
    }
}

/// Returns the servers in their configured order, except that those that failed recently come last.
///
/// Once per [`RETRY_INTERVAL`], one caller gets a failed server in its usual place.
pub(super) fn in_order(servers: &[Server]) -> Vec<&Server> {
    let mut ordered: Vec<_> = servers.iter().collect();
    ordered.sort_by_cached_key(|server| {
        let mut failed_at = server.failed_at.lock();
        if failed_at.is_some_and(|at| at.elapsed() >= RETRY_INTERVAL) {
            *failed_at = Some(Instant::now());
            return None;
        }
        *failed_at
    });
    ordered
}
