//! Runs background workers, restarts them when they fail, and reports their status.
//!
//! A worker is a function that returns a future. The future runs until its [`StopSignal`] turns true. If it panics,
//! returns an error or returns early, the function is called again after a back-off. State that must survive a restart,
//! such as an open port, belongs in the function's captures and not in the future.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use argosy_events::metrics::Metrics;
use argosy_util::backoff;
use argosy_util::text::truncate;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::watch;
use tokio::task::{JoinError, JoinHandle};
use tracing::Instrument;

/// Consecutive failures after which a worker is considered to be crash-looping.
const CRASH_LOOP_FAILURES: u32 = 3;
/// Maximum number of characters of an error message in a worker's status.
const MAX_ERROR_CHARS: usize = 500;

/// Turns true when a worker must finish. Dropping the sender has the same effect.
pub type StopSignal = watch::Receiver<bool>;

/// Returns one run of a worker, which yields the error message if it fails.
type Worker = Box<dyn Fn(StopSignal) -> BoxFuture<'static, Option<String>> + Send>;

/// How a worker's failure affects the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum WorkerKind {
    /// Enforces configuration changes. The node is ready only while the worker is running.
    Essential,
    /// A failure shows in status and metrics but does not affect readiness.
    Housekeeping,
}

/// The state of a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkerState {
    /// Running normally.
    Running,
    /// Failed and waiting to be restarted.
    Restarting,
    /// Failed repeatedly. Lasts across restarts, until the worker has run for [`RestartPolicy::healthy_after`].
    CrashLooping,
    /// Finished after its stop signal.
    Stopped,
}

impl fmt::Display for WorkerState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Running => "running",
            Self::Restarting => "restarting",
            Self::CrashLooping => "crash-looping",
            Self::Stopped => "stopped",
        })
    }
}

/// The status of one worker.
#[derive(Debug, Clone)]
pub struct WorkerStatus {
    /// Unique name, also the `worker` label of the metrics.
    pub name: &'static str,
    /// Whether the worker affects readiness.
    pub kind: WorkerKind,
    /// Current state.
    pub state: WorkerState,
    /// Restarts since the node started.
    pub restarts: u32,
    /// The most recent failure. It is retained after the worker recovers.
    pub last_error: Option<String>,
}

/// The output of a worker's future: `()` or `Result<(), E>`.
pub trait WorkerOutput: Send + 'static {
    /// Returns the error message if the worker failed.
    fn into_error(self) -> Option<String>;
}

impl WorkerOutput for () {
    fn into_error(self) -> Option<String> {
        None
    }
}

impl<E: fmt::Display + Send + 'static> WorkerOutput for Result<(), E> {
    fn into_error(self) -> Option<String> {
        self.err().map(|error| error.to_string())
    }
}

/// When failed workers are restarted.
#[derive(Debug, Clone, Copy)]
pub struct RestartPolicy {
    /// Delay after the first failure. It doubles with each consecutive failure.
    pub initial_delay: Duration,
    /// Upper limit of the delay.
    pub max_delay: Duration,
    /// How long a worker must run before its earlier failures no longer count as consecutive.
    pub healthy_after: Duration,
}

impl Default for RestartPolicy {
    fn default() -> Self {
        Self {
            initial_delay: Duration::from_millis(100),
            max_delay: Duration::from_secs(10),
            healthy_after: Duration::from_secs(30),
        }
    }
}

impl RestartPolicy {
    fn delay(&self, consecutive_failures: u32) -> Duration {
        backoff::delay(self.initial_delay, self.max_delay, consecutive_failures)
    }
}

/// Supervises the background workers of a node. Clones share the same workers.
#[derive(Debug, Clone)]
pub struct Supervisor {
    policy: RestartPolicy,
    workers: Arc<Mutex<BTreeMap<&'static str, WorkerStatus>>>,
}

impl Supervisor {
    /// Creates a supervisor without workers and registers its metrics.
    pub fn new(policy: RestartPolicy, metrics: &Metrics) -> Self {
        let supervisor = Self {
            policy,
            workers: Arc::default(),
        };
        let scraped = supervisor.clone();
        metrics.on_scrape("workers", move |samples| {
            for worker in scraped.status() {
                samples.gauge(
                    "argosy_worker_up",
                    "1 if the background worker is running and not crash-looping.",
                    &[("worker", worker.name)],
                    worker.state == WorkerState::Running,
                );
                samples.counter(
                    "argosy_worker_restarts_total",
                    "Restarts of the background worker after a failure.",
                    &[("worker", worker.name)],
                    worker.restarts.into(),
                );
            }
        });
        supervisor
    }

    /// Starts a worker under a unique `name`. The returned handle resolves when the worker has stopped.
    ///
    /// A worker that is down or fails when `stop` turns true is started one last time, without delay and with the
    /// signal already set, so that it can clean up.
    pub fn spawn<F>(
        &self,
        name: &'static str,
        kind: WorkerKind,
        stop: StopSignal,
        run: impl Fn(StopSignal) -> F + Send + Sync + 'static,
    ) -> JoinHandle<()>
    where
        F: Future<Output: WorkerOutput> + Send + 'static,
    {
        let run = Arc::new(run);
        let attempt = move |stop| {
            let run = run.clone();
            async move { run(stop).await.into_error() }.boxed()
        };
        self.spawn_boxed(name, kind, stop, Box::new(attempt))
    }

    /// The part of [`spawn`](Self::spawn) that is compiled once for all workers.
    fn spawn_boxed(&self, name: &'static str, kind: WorkerKind, stop: StopSignal, run: Worker) -> JoinHandle<()> {
        let status = WorkerStatus {
            name,
            kind,
            state: WorkerState::Running,
            restarts: 0,
            last_error: None,
        };
        let previous = self.workers.lock().insert(name, status);
        assert!(previous.is_none(), "duplicate worker name {name}");
        tokio::spawn(self.clone().supervise(name, stop, run))
    }

    /// Returns the status of all workers, sorted by name.
    pub fn status(&self) -> Vec<WorkerStatus> {
        self.workers.lock().values().cloned().collect()
    }

    /// Returns one line for each essential worker that is not running.
    ///
    /// Error messages are omitted because readiness is served without authentication.
    pub fn not_ready_reasons(&self) -> Vec<String> {
        let workers = self.workers.lock();
        workers
            .values()
            .filter(|worker| worker.kind == WorkerKind::Essential && worker.state != WorkerState::Running)
            .map(|worker| format!("essential worker {} is {}", worker.name, worker.state))
            .collect()
    }

    /// Returns one line for each worker that is restarting or crash-looping, with its last error.
    pub fn failures(&self) -> Vec<String> {
        let describe = |worker: &WorkerStatus| {
            let name = worker.name;
            let state = worker.state;
            let restarts = worker.restarts;
            let error = worker.last_error.as_deref().unwrap_or_default();
            format!("worker {name} is {state} (restarts: {restarts}): {error}")
        };
        let workers = self.workers.lock();
        workers
            .values()
            .filter(|worker| matches!(worker.state, WorkerState::Restarting | WorkerState::CrashLooping))
            .map(describe)
            .collect()
    }

    fn update(&self, name: &str, change: impl FnOnce(&mut WorkerStatus)) {
        if let Some(worker) = self.workers.lock().get_mut(name) {
            change(worker);
        }
    }

    async fn supervise(self, name: &'static str, mut stop: StopSignal, run: Worker) {
        let mut failures = 0_u32;
        let mut logged = None;

        loop {
            let is_last = is_set(&stop);
            let mut attempt = tokio::spawn(run(stop.clone()).instrument(tracing::info_span!("worker", name)));
            let result = match tokio::time::timeout(self.policy.healthy_after, &mut attempt).await {
                Ok(result) => result,
                Err(_) => {
                    if failures > 0 {
                        tracing::info!(worker = name, "worker recovered");
                        failures = 0;
                        logged = None;
                        self.update(name, |worker| worker.state = WorkerState::Running);
                    }
                    attempt.await
                }
            };

            let error = match result.map_err(JoinError::try_into_panic) {
                Ok(Some(error)) => error,
                Ok(None) if is_set(&stop) => break,
                Ok(None) => "returned unexpectedly".to_owned(),
                Err(Ok(payload)) => {
                    let text = payload.downcast_ref::<String>().map(String::as_str);
                    let text = text.or_else(|| payload.downcast_ref::<&str>().copied());
                    format!("panicked: {}", text.unwrap_or("no message"))
                }
                // The task was cancelled: the runtime is shutting down.
                Err(Err(_)) => break,
            };

            let error = truncate(&error, MAX_ERROR_CHARS);
            if logged.as_ref() != Some(&error) {
                tracing::error!(worker = name, error, "worker failed");
                logged = Some(error.clone());
            }

            failures = failures.saturating_add(1);
            let (while_down, after_restart) = if failures < CRASH_LOOP_FAILURES {
                (WorkerState::Restarting, WorkerState::Running)
            } else {
                (WorkerState::CrashLooping, WorkerState::CrashLooping)
            };
            self.update(name, |worker| {
                worker.state = while_down;
                worker.last_error = Some(error);
            });

            if is_last {
                break;
            }

            let _ = tokio::time::timeout(self.policy.delay(failures), stop.wait_for(|stop| *stop)).await;
            self.update(name, |worker| {
                worker.state = after_restart;
                worker.restarts = worker.restarts.saturating_add(1);
            });
        }

        self.update(name, |worker| worker.state = WorkerState::Stopped);
    }
}

/// Returns whether `stop` is set or its sender is gone.
pub fn is_set(stop: &StopSignal) -> bool {
    stop.has_changed().is_err() || *stop.borrow()
}

/// Runs `work` until it finishes or `stop` is set. For workers that need no cleanup.
pub fn until_stopped<'a>(stop: StopSignal, work: impl Future<Output = ()> + Send + 'a) -> BoxFuture<'a, ()> {
    async fn run(mut stop: StopSignal, work: BoxFuture<'_, ()>) {
        tokio::select! {
            () = work => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
    }
    run(stop, work.boxed()).boxed()
}

/// Waits for the next round of a periodic worker. Returns `false` as soon as `stop` is set.
pub async fn next_round(stop: &mut StopSignal, interval: Duration) -> bool {
    tokio::time::timeout(interval, stop.wait_for(|stop| *stop))
        .await
        .is_err()
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use tokio::sync::{mpsc, oneshot};

    use super::WorkerKind::{Essential, Housekeeping};
    use super::WorkerState::{CrashLooping, Restarting, Running, Stopped};
    use super::*;

    const SHORT: Duration = Duration::from_millis(20);
    const NEVER: Duration = Duration::from_secs(3600);
    const TIMEOUT: Duration = Duration::from_secs(60);

    #[derive(Debug, Clone, Copy)]
    enum Exit {
        Panic,
        Error,
        Return,
    }

    /// One run of the test worker, which exits when and how the test says.
    struct Attempt {
        started_after_stop: bool,
        exit: oneshot::Sender<Exit>,
    }

    struct Fixture {
        supervisor: Supervisor,
        metrics: Metrics,
        stop: watch::Sender<bool>,
        attempts: mpsc::UnboundedReceiver<Attempt>,
        task: JoinHandle<()>,
    }

    impl Fixture {
        fn new(kind: WorkerKind, initial_delay: Duration, healthy_after: Duration) -> Self {
            let policy = RestartPolicy {
                initial_delay,
                max_delay: NEVER,
                healthy_after,
            };
            let metrics = Metrics::default();
            let supervisor = Supervisor::new(policy, &metrics);
            let (stop, stopped) = watch::channel(false);
            let (started, attempts) = mpsc::unbounded_channel();
            let task = supervisor.spawn("test", kind, stopped, move |stop| {
                let (exit, exited) = oneshot::channel();
                let _ = started.send(Attempt {
                    started_after_stop: is_set(&stop),
                    exit,
                });
                async move {
                    match exited.await {
                        Ok(Exit::Panic) => panic!("bug"),
                        Ok(Exit::Error) => Err("disk full"),
                        Ok(Exit::Return) | Err(_) => Ok(()),
                    }
                }
            });
            Self {
                supervisor,
                metrics,
                stop,
                attempts,
                task,
            }
        }

        async fn next(&mut self) -> Attempt {
            tokio::time::timeout(TIMEOUT, self.attempts.recv())
                .await
                .unwrap()
                .unwrap()
        }

        async fn exit(&mut self, exit: Exit) {
            self.next().await.exit.send(exit).unwrap();
        }

        fn status(&self) -> WorkerStatus {
            self.supervisor.status().remove(0)
        }

        async fn wait_for(&self, state: WorkerState) {
            let started = Instant::now();
            while self.status().state != state {
                assert!(started.elapsed() < TIMEOUT, "{:?}", self.status());
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }

        fn assert_metrics(&self, up: u32, restarts: u32) {
            let text = self.metrics.render();
            for line in [
                format!("argosy_worker_up{{worker=\"test\"}} {up}\n"),
                format!("argosy_worker_restarts_total{{worker=\"test\"}} {restarts}\n"),
            ] {
                assert!(text.contains(&line), "{line} is not in {text}");
            }
        }

        async fn assert_stopped(&mut self) {
            tokio::time::timeout(TIMEOUT, &mut self.task).await.unwrap().unwrap();
            assert_eq!(self.status().state, Stopped);
            assert!(self.attempts.try_recv().is_err());
        }
    }

    #[test]
    fn delay_doubles_up_to_limit() {
        let delays = [1, 2, 3, 7, 8, u32::MAX].map(|failures| RestartPolicy::default().delay(failures).as_millis());
        assert_eq!(delays, [100, 200, 400, 6_400, 10_000, 10_000]);
    }

    #[tokio::test]
    async fn records_and_restarts_every_kind_of_failure() {
        for (exit, error) in [
            (Exit::Panic, "panicked: bug"),
            (Exit::Error, "disk full"),
            (Exit::Return, "returned unexpectedly"),
        ] {
            let mut fixture = Fixture::new(Essential, SHORT, NEVER);
            fixture.assert_metrics(1, 0);
            fixture.exit(exit).await;
            let _running = fixture.next().await;
            assert_eq!(fixture.status().last_error.as_deref(), Some(error));
            fixture.assert_metrics(1, 1);
            assert!(fixture.supervisor.not_ready_reasons().is_empty() && fixture.supervisor.failures().is_empty());
        }
    }

    #[tokio::test]
    async fn only_essential_worker_affects_readiness() {
        for (kind, reasons) in [
            (Essential, &["essential worker test is restarting"][..]),
            (Housekeeping, &[]),
        ] {
            let mut fixture = Fixture::new(kind, NEVER, NEVER);
            fixture.exit(Exit::Error).await;
            fixture.wait_for(Restarting).await;
            assert_eq!(fixture.supervisor.not_ready_reasons(), reasons);
            assert_eq!(
                fixture.supervisor.failures(),
                ["worker test is restarting (restarts: 0): disk full"]
            );
            fixture.assert_metrics(0, 0);
        }
    }

    #[tokio::test]
    async fn crash_loop_backs_off_and_stays_unhealthy() {
        let started = Instant::now();
        let mut fixture = Fixture::new(Essential, SHORT, NEVER);
        for _ in 0..CRASH_LOOP_FAILURES {
            fixture.exit(Exit::Error).await;
        }
        let _running = fixture.next().await;
        assert!(started.elapsed() >= SHORT * (1 + 2 + 4));
        assert_eq!(
            fixture.supervisor.not_ready_reasons(),
            ["essential worker test is crash-looping"]
        );
        fixture.assert_metrics(0, CRASH_LOOP_FAILURES);
    }

    #[tokio::test]
    async fn healthy_period_resets_failure_count() {
        let mut fixture = Fixture::new(Essential, SHORT, Duration::from_millis(500));
        let mut attempt = fixture.next().await;
        while fixture.status().state != CrashLooping {
            attempt.exit.send(Exit::Error).unwrap();
            attempt = fixture.next().await;
        }
        fixture.wait_for(Running).await;
        attempt.exit.send(Exit::Error).unwrap();
        let _running = fixture.next().await;
        assert_eq!(fixture.status().state, Running);
    }

    #[tokio::test]
    async fn worker_is_not_restarted_after_stop_signal() {
        for drop_sender in [false, true] {
            let mut fixture = Fixture::new(Essential, SHORT, NEVER);
            let attempt = fixture.next().await;
            if drop_sender {
                fixture.stop = watch::Sender::new(false);
            } else {
                fixture.stop.send_replace(true);
            }
            tokio::time::sleep(SHORT).await;
            assert!(
                !fixture.task.is_finished(),
                "the supervisor did not wait for the worker to clean up"
            );
            attempt.exit.send(Exit::Return).unwrap();
            fixture.assert_stopped().await;
            assert_eq!(fixture.status().last_error, None);
        }
    }

    #[tokio::test]
    async fn stop_skips_backoff_and_allows_one_cleanup_run() {
        let mut fixture = Fixture::new(Essential, NEVER, NEVER);
        fixture.exit(Exit::Error).await;
        fixture.wait_for(Restarting).await;
        fixture.stop.send_replace(true);
        let cleanup = fixture.next().await;
        assert!(cleanup.started_after_stop);
        cleanup.exit.send(Exit::Error).unwrap();
        fixture.assert_stopped().await;
    }
}
