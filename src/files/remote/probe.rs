//! The health probe of a remote storage. It writes nothing, and mostly repeats its last result, because the server
//! belongs to a partner.

use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_model::catalog::tables::alerts::Cause;
use argosy_model::health::Unavailability;
use argosy_storage::{FileType, ProbeError, ProbeTarget};
use argosy_util::error::{Explain, Message};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use crate::client::RemoteError;
use crate::pool::Pool;

/// Interval between checks of a healthy server whose storage is not required.
const CHECK_INTERVAL: Duration = Duration::from_secs(300);
/// That interval is at least this for each storage, which bounds the rate at which a node logs in to idle servers.
const CHECK_INTERVAL_PER_STORAGE: Duration = Duration::from_secs(2);
/// Interval between checks after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(15);
/// How long a probe waits for a check, which then continues in the background. Below the limit of the probe's caller.
const MAX_WAIT: Duration = Duration::from_secs(8);

/// Probes one server. Clones share the result.
#[derive(Clone)]
pub struct Probe {
    pool: Arc<Pool>,
    /// The folder that must exist, if the server can tell.
    root: Option<String>,
    /// The readiness of other nodes depends on this node's result, so an earlier success is never reused.
    is_required: bool,
    running: Arc<tokio::sync::Mutex<()>>,
    last: Arc<Mutex<Option<Check>>>,
}

struct Check {
    result: Result<(), ProbeError>,
    started_at: Instant,
    at: Instant,
    /// Whether another node has failed to reach the server since this success.
    is_doubted: bool,
    /// [`Pool::is_working`] after the check. If it changes, a client has noticed an outage or its end.
    was_working: bool,
}

impl Probe {
    /// Creates the probe of the server behind `pool`.
    pub fn new(pool: Arc<Pool>, root: Option<String>, is_required: bool) -> Self {
        Self {
            pool,
            root,
            is_required,
            running: Arc::default(),
            last: Arc::default(),
        }
    }

    fn is_due(&self) -> bool {
        self.last.lock().as_ref().is_none_or(|last| {
            let interval = match last.result {
                Ok(()) if self.is_required => Duration::ZERO,
                Ok(()) => CHECK_INTERVAL,
                Err(_) => RETRY_INTERVAL,
            };
            last.is_doubted || last.at.elapsed() >= interval || last.was_working != self.pool.is_working()
        })
    }

    async fn check_server(&self) -> Result<(), ProbeError> {
        let unreachable = |error: RemoteError| {
            // The text names the type too, because the state of the storage does not.
            let mut unavailability = Unavailability::from(error.clone());
            unavailability.detail = match error {
                RemoteError::LoginPaused(pause) => RemoteError::LoginRefused(pause.detail).explain(),
                error => error.explain(),
            };
            ProbeError::Server(unavailability)
        };
        let client = match self.pool.get().await {
            Err(RemoteError::Busy(_)) if self.pool.is_working() => return Ok(()),
            Err(RemoteError::SessionInUse) => return Ok(()),
            client => client.map_err(unreachable)?,
        };
        let Some(root) = &self.root else {
            return client.ping().await.map_err(unreachable);
        };
        match client.stat(root.as_bytes()).await.map(|found| found.file_type) {
            Ok(FileType::File) | Err(RemoteError::NotFound) => {
                let detail = Message::hinted(
                    format!("the remote server has no folder `{root}`"),
                    "create it, or correct `root`",
                );
                Err(ProbeError::Server(Unavailability::new(Cause::Blocked, detail)))
            }
            // A login that may only upload often cannot query its folder.
            Ok(_) | Err(RemoteError::Denied(_) | RemoteError::Unsupported(_) | RemoteError::Failed(_)) => Ok(()),
            Err(error) => Err(unreachable(error)),
        }
    }
}

impl ProbeTarget for Probe {
    fn check(&self) -> BoxFuture<'_, Result<(), ProbeError>> {
        Box::pin(async move {
            if let Ok(running) = self.running.clone().try_lock_owned()
                && self.is_due()
            {
                let probe = self.clone();
                tokio::spawn(async move {
                    let started_at = Instant::now();
                    let result = probe.check_server().await;
                    let at = Instant::now();
                    let was_working = probe.pool.is_working();
                    *probe.last.lock() = Some(Check {
                        result,
                        started_at,
                        at,
                        is_doubted: false,
                        was_working,
                    });
                    drop(running);
                });
            }

            drop(tokio::time::timeout(MAX_WAIT, self.running.lock()).await);
            let last = self.last.lock().as_ref().map(|last| last.result.clone());
            last.unwrap_or_else(|| {
                Err(ProbeError::Unreachable(
                    "the remote server has not responded yet".into(),
                ))
            })
        })
    }

    fn wait_while_idle(&self, storages: usize) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if self.is_required {
                return;
            }

            // A check may have continued in the background.
            drop(self.running.lock().await);
            let was_working = match &*self.last.lock() {
                Some(last) if last.result.is_ok() && !last.is_doubted => last.was_working,
                _ => return,
            };

            let interval = CHECK_INTERVAL.max(CHECK_INTERVAL_PER_STORAGE * storages as u32);
            let _ = tokio::time::timeout(interval, self.pool.wait_for_change(was_working)).await;
        })
    }

    fn end_backoff(&self) {
        self.pool.end_backoff();
        self.last.lock().take_if(|last| last.result.is_err());
    }

    fn confirm_within(&self, age: Duration) -> bool {
        let mut last = self.last.lock();
        let Some(last) = last.as_mut().filter(|last| last.result.is_ok()) else {
            return false;
        };

        let is_recent = last.started_at.elapsed() <= age;
        last.is_doubted |= !is_recent;
        is_recent
    }

    fn create_marker(&self, _content: String) -> BoxFuture<'_, Result<u64, ProbeError>> {
        no_markers()
    }

    fn has_marker(&self, _marker: u64) -> BoxFuture<'_, Result<bool, ProbeError>> {
        no_markers()
    }

    fn remove_marker(&self, _marker: u64) -> BoxFuture<'_, Result<(), ProbeError>> {
        no_markers()
    }
}

fn no_markers<T: 'static>() -> BoxFuture<'static, Result<T, ProbeError>> {
    Box::pin(async {
        Err(ProbeError::Unwritable(
            "a probe does not write to a remote server".into(),
        ))
    })
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering::SeqCst;

    use futures_util::FutureExt;

    use super::*;
    use crate::pool::tests::{let_pass, pool};

    #[tokio::test]
    async fn probe_logs_in_rarely_and_follows_what_clients_find() {
        let (server, pool) = pool(1, Duration::from_secs(60));
        let probe = Probe::new(pool.clone(), None, false);
        let required = Probe::new(pool.clone(), None, true);
        assert_eq!((probe.check().await, required.check().await), (Ok(()), Ok(())));

        server.dead_logins.store(1, SeqCst);
        server.refuses.store(true, SeqCst);
        assert_eq!(probe.check().await, Ok(()));
        assert_eq!(server.logins.load(SeqCst), 1);
        assert!(required.check().await.is_err());

        assert!(pool.get().await.is_err());
        assert!(probe.check().await.unwrap_err().to_string().contains("wrong password"));

        server.refuses.store(false, SeqCst);
        let_pass(&pool, Duration::from_secs(3600));
        drop(pool.get().await.unwrap());
        assert_eq!(probe.check().await, Ok(()));
        assert_eq!(server.logins.load(SeqCst), 3);
    }

    #[tokio::test]
    async fn probe_of_an_idle_server_waits_until_a_client_fails_to_connect() {
        let (server, pool) = pool(1, Duration::from_secs(60));
        let probe = Probe::new(pool.clone(), None, false);
        assert_eq!(probe.check().await, Ok(()));

        let mut idle = probe.wait_while_idle(1);
        assert_eq!((&mut idle).now_or_never(), None);

        server.dead_logins.store(1, SeqCst);
        server.refuses.store(true, SeqCst);
        let_pass(&pool, Duration::from_secs(1));
        assert!(pool.get().await.is_err());
        assert_eq!(idle.now_or_never(), Some(()));
    }

    #[tokio::test]
    async fn success_from_before_the_failure_of_another_node_is_checked_again() {
        let (server, pool) = pool(1, Duration::from_secs(60));
        let probe = Probe::new(pool.clone(), None, false);
        assert_eq!(probe.check().await, Ok(()));
        assert!(probe.confirm_within(Duration::from_secs(3600)));

        server.dead_logins.store(1, SeqCst);
        server.refuses.store(true, SeqCst);
        assert_eq!(probe.check().await, Ok(()));
        assert!(!probe.confirm_within(Duration::ZERO));

        let_pass(&pool, Duration::from_secs(1));
        let checked = probe.check().await;
        assert!(matches!(checked, Err(ProbeError::Server(found)) if found.cause == Cause::LoginRefused));
        assert!(!probe.confirm_within(Duration::from_secs(3600)));
    }
}
