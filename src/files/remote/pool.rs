//! The connections of one storage on one node.

use std::ops::Deref;
use std::sync::{Arc, Weak};
use std::time::Duration;

use argosy_node::sessions::{OpenSessions, SessionHolder};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::client::{Client, Connector, Observer, RemoteError};
use crate::connect::within;

/// How long an unused connection stays open.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// A connection that was unused for this long is checked before it is used again.
const PING_AFTER: Duration = Duration::from_secs(2);
/// The same for an operation that cannot be repeated. Only one that directly follows another saves the round trip.
const PING_BEFORE_CHANGE_AFTER: Duration = Duration::from_millis(100);
/// Limit of that check.
const PING_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a failure to connect.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// How long only one connection is used after the server has refused a second.
const ONE_SESSION_TIME: Duration = Duration::from_secs(24 * 3600);
/// The time that a server gets to notice that a session has ended.
pub(crate) const CLOSE_DELAY: Duration = Duration::from_millis(500);
/// Interval at which a caller asks whether the only session has become free.
const SESSION_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Opens connections on demand, up to a limit, and reuses them.
pub struct Pool {
    connector: Arc<dyn Connector>,
    observer: Observer,
    max_connections: usize,
    max_wait: Duration,
    /// One permit per lease. A connection is opened only if none is idle, so this also limits the connections.
    permits: Arc<Semaphore>,
    /// Held while connecting to a server that is not known to work, so that all callers share one failure.
    first_login: tokio::sync::Mutex<()>,
    /// Notified after each attempt to connect.
    attempted: Notify,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The most recently used is last.
    idle: Vec<(Arc<dyn Client>, Instant)>,
    /// All connections, whether idle or in use.
    open: Vec<Weak<dyn Client>>,
    /// Whether a task is closing expired connections.
    is_expiring: bool,
    /// Whether the last attempt to connect succeeded.
    is_working: bool,
    /// Whether the server has accepted a login while we had another session.
    allows_parallel: bool,
    /// The last failure to connect, which is returned until the given time.
    failure: Option<(RemoteError, Instant)>,
    /// When the server was found to allow only one session.
    one_session_since: Option<Instant>,
    /// Whether another pool waits for the session, so that the connections in use are closed after that use.
    must_yield: bool,
    /// When a connection was last closed for another pool. The server may still count its session.
    yielded_at: Option<Instant>,
}

impl Pool {
    /// Creates an empty pool. A caller waits at most `max_wait` for its turn.
    pub fn new(
        connector: Arc<dyn Connector>,
        max_connections: usize,
        max_wait: Duration,
        observer: Observer,
    ) -> Arc<Self> {
        let pool = Arc::new(Self {
            connector,
            observer,
            max_connections,
            max_wait,
            permits: Arc::new(Semaphore::new(max_connections)),
            first_login: tokio::sync::Mutex::default(),
            attempted: Notify::new(),
            state: Mutex::default(),
        });
        pool.connector.attach(Arc::downgrade(&pool));
        pool
    }

    /// Returns whether the server is known to allow only one session.
    pub fn has_one_session(&self) -> bool {
        let since = self.state.lock().one_session_since;
        since.is_some_and(|since| since.elapsed() < ONE_SESSION_TIME)
    }

    pub(crate) fn set_one_session(&self, has_one_session: bool) {
        self.state.lock().one_session_since = has_one_session.then(Instant::now);
    }

    /// Returns the number of connections that can be in use at once.
    pub fn capacity(&self) -> usize {
        if self.has_one_session() {
            1
        } else {
            self.max_connections
        }
    }

    /// Returns a connection for exclusive use. Keep the lease as long as a listing, reader or writer of it, and drop
    /// it after them.
    ///
    /// # Errors
    /// Fails with [`RemoteError::Busy`] if none becomes free in time. Repeats a recent failure to connect without
    /// contacting the server.
    pub async fn get(self: &Arc<Self>) -> Result<Lease, RemoteError> {
        self.lease(PING_BEFORE_CHANGE_AFTER).await
    }

    /// Runs `operation` on `path`, and once more if a reused connection breaks. Fails like [`get`](Self::get).
    pub async fn run_repeatable<T, F>(self: &Arc<Self>, path: &[u8], operation: F) -> Result<(T, Lease), RemoteError>
    where
        F: for<'a> Fn(&'a dyn Client, &'a [u8]) -> BoxFuture<'a, Result<T, RemoteError>>,
    {
        let lease = self.lease(PING_AFTER).await?;
        match operation(&*lease, path).await {
            Err(RemoteError::Unreachable(_)) if lease.is_reused && !lease.is_usable() => drop(lease),
            result => return Ok((result?, lease)),
        }
        let lease = self.lease(Duration::ZERO).await?;
        let value = operation(&*lease, path).await?;
        Ok((value, lease))
    }

    async fn lease(self: &Arc<Self>, ping_after: Duration) -> Result<Lease, RemoteError> {
        let deadline = Instant::now() + self.max_wait;
        loop {
            match self.try_lease(ping_after, deadline).await {
                Err(RemoteError::SessionInUse) if Instant::now() < deadline => {}
                result => return result,
            }
            tokio::time::sleep(SESSION_POLL_INTERVAL).await;
        }
    }

    async fn try_lease(self: &Arc<Self>, ping_after: Duration, deadline: Instant) -> Result<Lease, RemoteError> {
        let (permits, busy) = if self.has_one_session() {
            (self.max_connections as u32, RemoteError::SessionInUse)
        } else {
            (1, RemoteError::Busy(self.max_connections))
        };
        let permit = tokio::time::timeout_at(deadline, self.permits.clone().acquire_many_owned(permits)).await;
        let Ok(Ok(permit)) = permit else {
            return Err(busy);
        };

        let reused = self.reuse(ping_after).await;
        let pool = self.clone();
        let is_reused = reused.is_some();
        let lease = move |client| Lease {
            client,
            pool,
            is_reused,
            _permit: permit,
        };
        if let Some(client) = reused {
            return Ok(lease(client));
        }
        // In a task, so that a refused login is remembered even if the caller stops waiting.
        let pool = self.clone();
        let opened = tokio::spawn(async move { pool.open().await.map(lease) }).await;
        opened.map_err(|_| RemoteError::Unreachable("connecting was interrupted".into()))?
    }

    /// Returns whether the last attempt to connect succeeded.
    pub fn is_working(&self) -> bool {
        self.state.lock().is_working
    }

    /// Waits until [`Self::is_working`] differs from `was_working`. Cancel safe.
    pub async fn wait_for_change(&self, was_working: bool) {
        loop {
            let attempted = self.attempted.notified();
            if self.is_working() != was_working {
                return;
            }
            attempted.await;
        }
    }

    /// Ends the pause after a failure to connect. That after a refused login is the connector's.
    pub fn end_backoff(&self) {
        self.state.lock().failure = None;
    }

    async fn reuse(&self, ping_after: Duration) -> Option<Arc<dyn Client>> {
        loop {
            if !self.connector.allows_reuse() {
                self.state.lock().idle.clear();
            }
            let (client, since) = self.state.lock().idle.pop()?;
            if !client.is_usable() {
                continue;
            }
            if since.elapsed() < ping_after || within(PING_TIMEOUT, "a reply", client.ping()).await.is_ok() {
                return Some(client);
            }
            self.check_refusal(&*client);
            // The others have been idle for even longer.
            self.state.lock().idle.retain(|(_, other)| *other > since);
        }
    }

    fn check_refusal(&self, client: &dyn Client) {
        if client.was_refused() {
            self.connector.report_refused_request();
        }
    }

    async fn open(&self) -> Result<Arc<dyn Client>, RemoteError> {
        let turn = within(2 * self.max_wait, "another login", async {
            Ok(self.first_login.lock().await)
        })
        .await?;

        let _turn = {
            let state = self.state.lock();
            if let Some((error, until)) = &state.failure
                && Instant::now() < *until
            {
                return Err(error.clone());
            }
            // Logins that a limit on sessions refuses can count as wrong passwords.
            (!state.is_working || !state.allows_parallel).then_some(turn)
        };

        let result = self.connector.connect(&self.observer).await;
        if matches!(result, Err(RemoteError::SessionInUse)) {
            return Err(RemoteError::SessionInUse);
        }

        let mut state = self.state.lock();
        state.is_working = result.is_ok();
        let failure = result.as_ref().err().cloned();
        state.failure = failure.map(|error| (error, Instant::now() + RECONNECT_DELAY));
        self.attempted.notify_waiters();

        let client = Arc::from(result?);
        state.open.retain(|other| other.strong_count() > 0);
        state.must_yield &= !state.open.is_empty();
        state.allows_parallel |= !state.open.is_empty();
        state.open.push(Arc::downgrade(&client));
        Ok(client)
    }
}

impl SessionHolder for Pool {
    fn end_sessions(&self) -> OpenSessions {
        let mut state = self.state.lock();
        if !std::mem::take(&mut state.idle).is_empty() {
            state.yielded_at = Some(Instant::now());
        }
        state.must_yield = state.open.iter().any(|client| client.strong_count() > 0);

        if state.must_yield {
            OpenSessions::InUse
        } else if state.yielded_at.is_some_and(|at| at.elapsed() < CLOSE_DELAY) {
            OpenSessions::Closed
        } else {
            OpenSessions::None
        }
    }
}

/// Closes expired connections until none is idle.
async fn expire(pool: Weak<Pool>) {
    loop {
        let next = {
            let Some(pool) = pool.upgrade() else { return };
            let mut state = pool.state.lock();
            state.idle.retain(|(_, since)| since.elapsed() < IDLE_TIMEOUT);
            let Some((_, since)) = state.idle.first() else {
                state.is_expiring = false;
                return;
            };
            *since + IDLE_TIMEOUT
        };
        tokio::time::sleep_until(next).await;
    }
}

/// A connection in use. Dropping the lease returns it to the pool if it is still usable.
pub struct Lease {
    client: Arc<dyn Client>,
    pool: Arc<Pool>,
    is_reused: bool,
    _permit: OwnedSemaphorePermit,
}

impl Deref for Lease {
    type Target = dyn Client;

    fn deref(&self) -> &Self::Target {
        &*self.client
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.pool.check_refusal(&*self.client);

        let mut state = self.pool.state.lock();
        if state.must_yield {
            state.yielded_at = Some(Instant::now());
        } else if self.client.is_usable()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            state.idle.push((self.client.clone(), Instant::now()));
            if !std::mem::replace(&mut state.is_expiring, true) {
                drop(state);
                runtime.spawn(expire(Arc::downgrade(&self.pool)));
            }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::atomic::Ordering::SeqCst;
    use std::sync::atomic::{AtomicBool, AtomicUsize};

    use argosy_model::clock::UnixMillis;
    use argosy_util::task::dyn_async;
    use futures_util::FutureExt;
    use futures_util::future::join_all;
    use tokio::task::yield_now;

    use super::*;
    use crate::client::{Listing, Reader, RemoteAttributes, WriteMode, Writer};
    use crate::connect::unobserved;

    #[derive(Default)]
    pub(crate) struct Server {
        pub(crate) logins: AtomicUsize,
        pub(crate) refuses: AtomicBool,
        /// The connections from earlier logins are broken.
        pub(crate) dead_logins: AtomicUsize,
        /// Each connection holds a clone.
        connections: Arc<()>,
    }

    struct Connection {
        server: Arc<Server>,
        login: usize,
        is_broken: AtomicBool,
        _counted: Arc<()>,
    }

    #[dyn_async]
    impl Connector for Arc<Server> {
        async fn connect(&self, _: &Observer) -> Result<Box<dyn Client>, RemoteError> {
            let login = self.logins.fetch_add(1, SeqCst);
            yield_now().await;
            if self.refuses.load(SeqCst) {
                return Err(RemoteError::LoginRefused("wrong password".into()));
            }
            Ok(Box::new(Connection {
                server: self.clone(),
                login,
                is_broken: AtomicBool::new(false),
                _counted: self.connections.clone(),
            }))
        }
    }

    #[dyn_async]
    impl Client for Connection {
        fn is_usable(&self) -> bool {
            !self.is_broken.load(SeqCst)
        }
        async fn ping(&self) -> Result<(), RemoteError> {
            if self.login < self.server.dead_logins.load(SeqCst) {
                self.is_broken.store(true, SeqCst);
                return Err(RemoteError::Unreachable("reset".into()));
            }
            Ok(())
        }
        async fn stat(&self, _: &[u8]) -> Result<RemoteAttributes, RemoteError> {
            self.is_broken.store(true, SeqCst);
            Err(RemoteError::Protocol("garbage".into()))
        }
        async fn list(&self, _: &[u8]) -> Result<Box<dyn Listing>, RemoteError> {
            Err(RemoteError::NotFound)
        }
        async fn read(&self, _: &[u8], _: u64) -> Result<Box<dyn Reader>, RemoteError> {
            Err(RemoteError::NotFound)
        }
        async fn write(&self, _: &[u8], _: WriteMode) -> Result<Box<dyn Writer>, RemoteError> {
            Err(RemoteError::NotFound)
        }
        async fn rename(&self, _: &[u8], _: &[u8], _: bool) -> Result<(), RemoteError> {
            Err(RemoteError::NotFound)
        }
        async fn remove(&self, _: &[u8]) -> Result<(), RemoteError> {
            Err(RemoteError::NotFound)
        }
        async fn create_folder(&self, _: &[u8]) -> Result<(), RemoteError> {
            Err(RemoteError::NotFound)
        }
        async fn remove_folder(&self, _: &[u8]) -> Result<(), RemoteError> {
            Err(RemoteError::NotFound)
        }
        async fn set_times(&self, _: &[u8], _: UnixMillis, _: UnixMillis) -> Result<(), RemoteError> {
            Err(RemoteError::NotFound)
        }
    }

    pub(crate) fn pool(max_connections: usize, max_wait: Duration) -> (Arc<Server>, Arc<Pool>) {
        let server = Arc::<Server>::default();
        let pool = Pool::new(Arc::new(server.clone()), max_connections, max_wait, unobserved());
        (server, pool)
    }

    pub(crate) fn let_pass(pool: &Pool, time: Duration) {
        let state = &mut *pool.state.lock();
        let idle = state.idle.iter_mut().map(|(_, since)| since);
        for instant in idle.chain(state.failure.iter_mut().map(|(_, until)| until)) {
            *instant -= time;
        }
    }

    #[tokio::test]
    async fn connections_are_limited_reused_checked_and_expired() {
        let (server, pool) = pool(2, Duration::from_secs(60));
        let logins_and_open = || (server.logins.load(SeqCst), Arc::strong_count(&server.connections) - 1);
        let first = pool.get().await.unwrap();
        let second = pool.get().await.unwrap();
        let mut waiting = Box::pin(pool.get());
        assert!(waiting.as_mut().now_or_never().is_none());
        drop(first);
        let third = waiting.await.unwrap();
        assert_eq!(logins_and_open(), (2, 2));

        third.stat(b"breaks the connection").await.unwrap_err();
        drop((second, third));
        assert_eq!(logins_and_open(), (2, 1));

        for (dead_logins, logins) in [(0, 2), (2, 3)] {
            server.dead_logins.store(dead_logins, SeqCst);
            let_pass(&pool, PING_AFTER);
            drop(pool.get().await.unwrap());
            assert_eq!(logins_and_open(), (logins, 1));
        }

        let_pass(&pool, IDLE_TIMEOUT);
        expire(Arc::downgrade(&pool)).await;
        assert_eq!(logins_and_open(), (3, 0));
    }

    #[tokio::test]
    async fn stale_connections_are_replaced() {
        let (server, pool) = pool(3, Duration::from_secs(60));
        drop(join_all((0..3).map(|_| pool.get())).await);
        server.dead_logins.store(3, SeqCst);
        assert!(pool.run_repeatable(b"", |client, _| client.ping()).await.is_ok());
        assert_eq!((server.logins.load(SeqCst), pool.state.lock().idle.len()), (4, 1));

        server.dead_logins.store(4, SeqCst);
        let_pass(&pool, PING_BEFORE_CHANGE_AFTER);
        pool.get().await.unwrap().ping().await.unwrap();

        // The failure of a new connection is final.
        server.dead_logins.store(usize::MAX, SeqCst);
        for logins in [6, 7] {
            assert!(pool.run_repeatable(b"", |client, _| client.ping()).await.is_err());
            assert_eq!(server.logins.load(SeqCst), logins);
        }
    }

    #[tokio::test]
    async fn wait_for_a_connection_is_bounded() {
        let (_, pool) = pool(1, Duration::from_millis(10));
        let _lease = pool.get().await.unwrap();
        assert_eq!(pool.get().await.err(), Some(RemoteError::Busy(1)));
    }

    #[tokio::test]
    async fn callers_share_a_failure_to_connect() {
        let (server, pool) = pool(8, Duration::from_secs(60));
        server.refuses.store(true, SeqCst);
        // A caller that stops waiting.
        assert!(pool.get().now_or_never().is_none());
        assert!(join_all((0..8).map(|_| pool.get())).await.iter().all(Result::is_err));
        assert_eq!(server.logins.load(SeqCst), 1);
        pool.end_backoff();
        assert!(join_all((0..8).map(|_| pool.get())).await.iter().all(Result::is_err));
        assert_eq!(server.logins.load(SeqCst), 2);
        server.refuses.store(false, SeqCst);
        let_pass(&pool, RECONNECT_DELAY);
        assert!(join_all((0..8).map(|_| pool.get())).await.iter().all(Result::is_ok));
    }

    #[tokio::test]
    async fn pool_that_gives_way_closes_each_connection_once_it_is_idle() {
        let (server, pool) = pool(4, Duration::from_millis(10));
        let open = || Arc::strong_count(&server.connections) - 1;
        assert_eq!(pool.end_sessions(), OpenSessions::None);

        let first = pool.get().await.unwrap();
        drop(pool.get().await.unwrap());
        assert_eq!((pool.end_sessions(), open()), (OpenSessions::InUse, 1));
        drop(first);
        assert_eq!(open(), 0);

        pool.set_one_session(true);
        let only = pool.get().await.unwrap();
        assert_eq!(pool.get().await.err(), Some(RemoteError::SessionInUse));
        drop(only);
        assert_eq!((pool.end_sessions(), open()), (OpenSessions::Closed, 0));
    }
}
