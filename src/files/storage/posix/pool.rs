//! Bounded thread pool for the blocking calls of one storage.
//!
//! Each storage has its own pool, so a hung storage does not block the others.

use std::collections::{HashMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Instant;

use argosy_model::catalog::{Object, Storage};
use argosy_util::error::Message;
use argosy_util::task::in_current_span;
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::{Semaphore, oneshot};

use super::PosixSettings;
use crate::StorageError;
use crate::limits::{
    HANG_THRESHOLD, MAX_BULK_THREADS, MAX_LOCKING_THREADS, MAX_POOL_JOBS, MAX_POOL_THREADS, POOL_IDLE_TIMEOUT,
    POOL_QUEUE_TIMEOUT,
};

type Job = Box<dyn FnOnce() + Send>;

/// The pools of all storages, each with the latest storage revision seen. They are keyed by root, so a hung storage
/// recovers when it is given a different root.
#[derive(Default)]
pub(super) struct Pools(Mutex<HashMap<String, (u64, Pool)>>);

impl Pools {
    /// Returns the pool of `storage`.
    ///
    /// Calls to an abandoned file server may never return. A hung pool is therefore replaced once per revision of the
    /// storage, so that the storage works again when its old root is restored.
    pub(super) fn get(&self, storage: &Object<Storage>, now: impl FnOnce() -> Instant) -> Pool {
        let mut pools = self.0.lock();
        let (revision, pool) = pools
            .entry(storage.settings().root.clone())
            .or_insert_with(|| (storage.revision, Pool::new()));
        if *revision < storage.revision {
            *revision = storage.revision;
            if pool.is_hung(now()) {
                *pool = Pool::new();
            }
        }
        pool.clone()
    }
}

/// The threads and job queue of one storage. Clones are cheap.
#[derive(Clone)]
pub struct Pool {
    shared: Arc<Shared>,
    job_permits: Arc<Semaphore>,
    /// Limits concurrent hash and copy steps.
    bulk_permits: Arc<Semaphore>,
}

struct Shared {
    /// Held from checking a file's precondition until the file is replaced.
    replace_lock: Mutex<()>,
    state: Mutex<State>,
    wake: Condvar,
}

#[derive(Default)]
struct State {
    jobs: VecDeque<Job>,
    /// Locking jobs that are held back because [`MAX_LOCKING_THREADS`] others are already queued or running.
    deferred_locking_jobs: VecDeque<Job>,
    active_locking_jobs: usize,
    threads: usize,
    idle: usize,
    /// Number of threads that are running a job.
    busy: usize,
    /// When a job last finished, or when the pool last went from idle to busy.
    last_progress: Option<Instant>,
    /// Whether a thread has been woken or spawned and has not yet taken a job. No other thread is woken during that
    /// time, so a few threads handle short jobs under load, and threads are added one at a time when others block.
    searching: bool,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Wakes or spawns a thread if there are jobs and no thread is already searching for one.
    fn wake_one(shared: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        if state.searching || state.jobs.is_empty() {
            return;
        }
        if state.idle > 0 {
            state.searching = true;
            drop(state);
            shared.wake.notify_one();
        } else if state.threads < MAX_POOL_THREADS {
            state.threads += 1;
            state.searching = true;
            drop(state);
            let worker = shared.clone();
            let thread = std::thread::Builder::new().name("storage".to_owned());
            if let Err(error) = thread.spawn(move || run_worker(&worker)) {
                tracing::error!(%error, "failed to spawn a storage thread; calls will wait for the existing threads");
                let mut state = shared.lock();
                state.threads -= 1;
                state.searching = false;
            }
        }
    }
}

/// Permit held by a locking job. Dropping it queues the next such job.
struct LockingPermit(Arc<Shared>);

impl LockingPermit {
    fn wrap(self, job: Job) -> Job {
        Box::new(move || {
            let _permit = self;
            job();
        })
    }
}

impl Drop for LockingPermit {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        let Some(next) = state.deferred_locking_jobs.pop_front() else {
            state.active_locking_jobs -= 1;
            return;
        };
        state.jobs.push_back(Self(self.0.clone()).wrap(next));
        Shared::wake_one(&self.0, state);
    }
}

impl Pool {
    pub(super) fn new() -> Self {
        Self {
            shared: Arc::new(Shared {
                replace_lock: Mutex::default(),
                state: Mutex::default(),
                wake: Condvar::new(),
            }),
            job_permits: Arc::new(Semaphore::new(MAX_POOL_JOBS)),
            bulk_permits: Arc::new(Semaphore::new(MAX_BULK_THREADS)),
        }
    }

    /// Acquires the node-local replace lock, so that only one of several conditional uploads replaces a given file.
    /// Blocks, and must be called from a pool job.
    pub(super) fn lock_replace(&self) -> MutexGuard<'_, ()> {
        self.shared.replace_lock.lock()
    }

    /// Returns whether jobs are running and none has finished for [`HANG_THRESHOLD`], as when a file server stops
    /// responding.
    pub(super) fn is_hung(&self, now: Instant) -> bool {
        let state = self.shared.lock();
        let last_progress = if state.busy > 0 { state.last_progress } else { None };
        last_progress.is_some_and(|last_progress| now.saturating_duration_since(last_progress) >= HANG_THRESHOLD)
    }

    /// Records that a long job is making progress, so that the pool does not count as hung.
    pub(super) fn record_progress(&self) {
        self.shared.lock().last_progress = Some(Instant::now());
    }

    /// Runs `job` on the pool. Dropping the future does not cancel a queued job; its result is then dropped on the pool
    /// thread.
    pub async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let permit = self.admit().await?;
        self.start(move || {
            let result = job();
            drop(permit);
            result
        })
        .await
    }

    /// Waits for room in the queue.
    async fn admit(&self) -> Result<tokio::sync::OwnedSemaphorePermit, StorageError> {
        match tokio::time::timeout(POOL_QUEUE_TIMEOUT, self.job_permits.clone().acquire_owned()).await {
            Ok(permit) => permit.map_err(|_| lost_job_error()),
            Err(_) => Err(StorageError::Io(Message::new(format!(
                "the storage has {MAX_POOL_JOBS} pending calls and accepted no new one for {} s",
                POOL_QUEUE_TIMEOUT.as_secs()
            )))),
        }
    }

    /// Runs a long hash or copy step. At most [`MAX_BULK_THREADS`] are admitted at once. The others wait outside the
    /// queue, so that they do not delay short jobs.
    pub(super) async fn run_bulk<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let permit = self
            .bulk_permits
            .clone()
            .acquire_owned()
            .await
            .map_err(|_| lost_job_error())?;
        self.run(move || {
            let result = job();
            drop(permit);
            result
        })
        .await
    }

    /// Queues `job` immediately, whether or not the returned future is polled. This bypasses the queue limit and is
    /// meant for closing files, whose number is limited elsewhere.
    pub fn start<T: Send + 'static, J: FnOnce() -> Result<T, StorageError> + Send + 'static>(
        &self,
        job: J,
    ) -> impl Future<Output = Result<T, StorageError>> + Send + 'static + use<T, J> {
        let (job, result) = with_result_channel(job);
        self.submit(job);
        result
    }

    /// Like `start`, for a job that may call [`lock_replace`](Self::lock_replace). However long such jobs block, they
    /// leave threads free for other work.
    pub(super) fn start_locking<T: Send + 'static, J: FnOnce() -> Result<T, StorageError> + Send + 'static>(
        &self,
        job: J,
    ) -> impl Future<Output = Result<T, StorageError>> + Send + 'static + use<T, J> {
        let (job, result) = with_result_channel(job);
        let job: Job = in_current_span(job);
        let mut state = self.shared.lock();
        if state.active_locking_jobs < MAX_LOCKING_THREADS {
            state.active_locking_jobs += 1;
            state.jobs.push_back(LockingPermit(self.shared.clone()).wrap(job));
            Shared::wake_one(&self.shared, state);
        } else {
            state.deferred_locking_jobs.push_back(job);
        }
        result
    }

    /// Queues `job` without waiting for it. The caller must limit the number of such jobs.
    pub(super) fn submit(&self, job: impl FnOnce() + Send + 'static) {
        let mut state = self.shared.lock();
        state.jobs.push_back(in_current_span(job));
        Shared::wake_one(&self.shared, state);
    }
}

/// Splits `job` into a closure that returns nothing and a future that yields the job's result.
fn with_result_channel<T: Send + 'static, J: FnOnce() -> Result<T, StorageError> + Send + 'static>(
    job: J,
) -> (
    impl FnOnce() + Send + 'static + use<T, J>,
    impl Future<Output = Result<T, StorageError>> + Send + 'static + use<T, J>,
) {
    let (sender, receiver) = oneshot::channel();
    let job = move || {
        // If the receiver is gone, the result is dropped here, off the async runtime threads.
        let _ = sender.send(job());
    };
    (
        job,
        async move { receiver.await.unwrap_or_else(|_| Err(lost_job_error())) },
    )
}

fn lost_job_error() -> StorageError {
    StorageError::Io(Message::hinted("a storage job ended without a result", "see the log"))
}

/// Runs jobs on one thread until it has been idle for [`POOL_IDLE_TIMEOUT`], or is that old and not needed.
fn run_worker(shared: &Arc<Shared>) {
    let mut state = shared.lock();
    let mut searching = true;
    let started = Instant::now();

    loop {
        if let Some(job) = state.jobs.pop_front() {
            if std::mem::take(&mut searching) {
                state.searching = false;
            }

            if state.busy == 0 {
                state.last_progress = Some(Instant::now());
            }
            state.busy += 1;
            Shared::wake_one(shared, state);

            if catch_unwind(AssertUnwindSafe(job)).is_err() {
                tracing::error!("a storage job panicked; the call failed");
            }

            state = shared.lock();
            state.busy -= 1;
            state.last_progress = Some(Instant::now());
            continue;
        }

        if std::mem::take(&mut searching) {
            state.searching = false;
        }

        // Threads are woken in turn, so even a light load would keep all threads of an earlier burst from timing out.
        if state.idle > 0 && started.elapsed() >= POOL_IDLE_TIMEOUT {
            state.threads -= 1;
            return;
        }

        state.idle += 1;
        let waited = shared.wake.wait_for(&mut state, POOL_IDLE_TIMEOUT);
        state.idle -= 1;

        if waited.timed_out() && state.jobs.is_empty() {
            // A wake-up may have been meant for this exiting thread. Clear the flag so that later wake-ups are not
            // suppressed.
            state.searching = false;
            state.threads -= 1;
            return;
        }

        searching = true;
    }
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::testing;

    use super::*;

    #[tokio::test]
    async fn runs_more_jobs_than_threads() {
        let pool = Pool::new();
        let jobs: Vec<_> = (0..200)
            .map(|number| {
                let pool = pool.clone();
                tokio::spawn(async move { pool.run(move || Ok(number)).await })
            })
            .collect();
        for (number, job) in jobs.into_iter().enumerate() {
            assert_eq!(job.await.unwrap(), Ok(number));
        }
        assert!(pool.shared.lock().threads <= MAX_POOL_THREADS);
    }

    #[tokio::test]
    #[ignore = "full: waits 10 s"]
    async fn threads_of_a_burst_end_under_a_light_load_full_tier() {
        let pool = Pool::new();
        let barrier = Arc::new(std::sync::Barrier::new(MAX_POOL_THREADS));
        let meet = |barrier: Arc<std::sync::Barrier>| pool.start(move || Ok(barrier.wait().is_leader()));
        for job in std::iter::repeat_n(barrier, MAX_POOL_THREADS)
            .map(meet)
            .collect::<Vec<_>>()
        {
            job.await.unwrap();
        }
        let deadline = Instant::now() + POOL_IDLE_TIMEOUT * 6;
        while pool.shared.lock().threads > 2 {
            assert!(Instant::now() < deadline, "the pool did not shrink");
            pool.run(|| Ok(())).await.unwrap();
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    }

    #[tokio::test]
    async fn blocked_locking_jobs_leave_threads_free() {
        let pool = Pool::new();
        let jobs: Vec<_> = {
            let _guard = pool.lock_replace();
            let start_job = |number: usize| {
                let waiting = pool.clone();
                pool.start_locking(move || {
                    drop(waiting.lock_replace());
                    assert_ne!(number, 0, "injected panic");
                    Ok(number)
                })
            };
            let jobs = (0..MAX_POOL_THREADS * 2).map(start_job).collect();
            let (done, receiver) = std::sync::mpsc::channel();
            pool.submit(move || done.send(()).unwrap());
            receiver.recv_timeout(std::time::Duration::from_secs(60)).unwrap();
            jobs
        };
        for (number, job) in jobs.into_iter().enumerate() {
            assert_eq!(job.await.ok(), Some(number).filter(|number| *number > 0));
        }
    }

    #[tokio::test]
    async fn bulk_jobs_leave_threads_free() {
        let pool = Pool::new();
        let (release, gate) = std::sync::mpsc::channel::<()>();
        let gate = Arc::new(Mutex::new(gate));
        let jobs: Vec<_> = (0..MAX_POOL_THREADS * 2)
            .map(|number| {
                let pool = pool.clone();
                let gate = gate.clone();
                let step = move || {
                    let _ = gate.lock().recv();
                    Ok(number)
                };
                tokio::spawn(async move { pool.run_bulk(step).await })
            })
            .collect();
        while pool.bulk_permits.available_permits() > 0 {
            tokio::task::yield_now().await;
        }
        let short = tokio::time::timeout(std::time::Duration::from_secs(60), pool.run(|| Ok(7)));
        assert_eq!(short.await.unwrap(), Ok(7));
        drop(release);
        for (number, step) in jobs.into_iter().enumerate() {
            assert_eq!(step.await.unwrap(), Ok(number));
        }
    }

    #[tokio::test]
    async fn reports_hang_while_no_job_finishes() {
        let pool = Pool::new();
        let later = || Instant::now() + HANG_THRESHOLD;
        let (started, receiver) = std::sync::mpsc::channel();
        let (release, gate) = std::sync::mpsc::channel::<()>();
        let call = pool.start(move || {
            started.send(()).unwrap();
            let _ = gate.recv();
            Ok(())
        });
        receiver.recv().unwrap();
        assert!(!pool.is_hung(Instant::now()));
        assert!(pool.is_hung(later()));
        drop(release);
        call.await.unwrap();
        // The result arrives before the thread marks the job as finished.
        while pool.shared.lock().busy > 0 {
            std::thread::yield_now();
        }
        assert!(!pool.is_hung(later()));
    }

    #[test]
    fn replaces_hung_pool_once_per_revision() {
        let pools = Pools::default();
        let storage = Storage::in_folder("/srv");
        let at_revision = |revision| Object {
            revision,
            ..Arc::unwrap_or_clone(testing::object("disk", storage.clone()))
        };
        let later = || Instant::now() + HANG_THRESHOLD;
        let hung = pools.get(&at_revision(1), Instant::now);
        let (started, receiver) = std::sync::mpsc::channel();
        let (release, gate) = std::sync::mpsc::channel::<()>();
        hung.submit(move || {
            started.send(()).unwrap();
            let _ = gate.recv();
        });
        receiver.recv().unwrap();
        let is_old_pool = |pool: &Pool| Arc::ptr_eq(&pool.shared, &hung.shared);
        assert!(
            is_old_pool(&pools.get(&at_revision(1), later)),
            "pool was replaced although the storage is unchanged"
        );
        assert!(
            is_old_pool(&pools.get(&at_revision(2), Instant::now)),
            "pool was replaced although it is not hung"
        );
        let new = pools.get(&at_revision(3), later);
        assert!(!is_old_pool(&new));
        for revision in [1, 3, 4] {
            let next = pools.get(&at_revision(revision), later);
            assert!(Arc::ptr_eq(&next.shared, &new.shared), "at revision {revision}");
        }
        drop(release);
    }

    #[tokio::test]
    async fn panic_fails_only_its_own_call() {
        let pool = Pool::new();
        let failed = pool.run::<()>(|| std::panic::panic_any("injected panic")).await;
        assert!(matches!(failed, Err(StorageError::Io(_))));
        assert_eq!(pool.run(|| Ok(7)).await, Ok(7));
    }
}
