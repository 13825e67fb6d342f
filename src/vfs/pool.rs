//! A bounded pool of threads for the blocking calls of one storage.
//!
//! Each storage has its own, so that one that hangs holds up nobody else. What the jobs do is left to the others.

use std::collections::{HashMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Instant;

use argosy_model::catalog::{Object, Storage};
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::{Semaphore, oneshot};

use super::VfsError;
use super::limits::{
    CONTENT_THREADS_MAX, HANGS_AFTER, POOL_IDLE, POOL_JOBS_MAX, POOL_THREADS_MAX, POOL_WAIT, TURN_THREADS_MAX,
};

type Job = Box<dyn FnOnce() + Send>;

/// The pools of all storages, by their roots: one that hangs works again once it is given another. Each with the revision
/// of the storage for which it was asked last.
#[derive(Default)]
pub(super) struct Pools(Mutex<HashMap<String, (u64, Pool)>>);

impl Pools {
    /// The pool of `storage`. Calls to a file server that was given up may never end: where they hold the pool, each change of
    /// the storage gives it new threads once, so that it works when it has its old root back.
    pub(super) fn get(&self, storage: &Object<Storage>, now: impl FnOnce() -> Instant) -> Pool {
        let mut pools = self.0.lock();
        let (revision, pool) = pools
            .entry(storage.spec.root.clone())
            .or_insert_with(|| (storage.revision, Pool::new()));
        if *revision < storage.revision {
            *revision = storage.revision;
            if pool.hangs(now()) {
                *pool = Pool::new();
            }
        }
        pool.clone()
    }
}

/// The threads and the queue of one storage; cheap to clone.
#[derive(Clone)]
pub(super) struct Pool {
    shared: Arc<Shared>,
    places: Arc<Semaphore>,
    /// For steps through the content of files.
    contents: Arc<Semaphore>,
}

struct Shared {
    /// Held from the look at what is replaced until it is.
    turn: Mutex<()>,
    state: Mutex<State>,
    wake: Condvar,
}

#[derive(Default)]
struct State {
    jobs: VecDeque<Job>,
    /// Jobs that take turns and have no thread yet, since [`TURN_THREADS_MAX`] others are among `jobs` or run.
    turns: VecDeque<Job>,
    turns_begun: usize,
    threads: usize,
    idle: usize,
    /// Threads that do a job.
    busy: usize,
    /// When a job ended last, or the first of those that run began after a rest.
    moved: Option<Instant>,
    /// A thread was woken or started and has not taken a job yet. While there is one no other is woken: under load
    /// few threads do the short jobs, and blocked ones are joined by one more at a time.
    searching: bool,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Sees to it that a thread looks for work, if there is any and none looks already.
    fn wake_one(shared: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        if state.searching || state.jobs.is_empty() {
            return;
        }
        if state.idle > 0 {
            state.searching = true;
            drop(state);
            shared.wake.notify_one();
        } else if state.threads < POOL_THREADS_MAX {
            state.threads += 1;
            state.searching = true;
            drop(state);
            let worker = shared.clone();
            let thread = std::thread::Builder::new().name("storage".to_owned());
            if let Err(error) = thread.spawn(move || work(&worker)) {
                tracing::error!(%error, "no thread could be started for a storage; its calls wait for the others");
                let mut state = shared.lock();
                state.threads -= 1;
                state.searching = false;
            }
        }
    }
}

/// Held by a job that takes turns; its end begins the next.
struct TurnBegun(Arc<Shared>);

impl TurnBegun {
    fn job(self, job: Job) -> Job {
        Box::new(move || {
            let _begun = self;
            job();
        })
    }
}

impl Drop for TurnBegun {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        let Some(next) = state.turns.pop_front() else {
            state.turns_begun -= 1;
            return;
        };
        state.jobs.push_back(Self(self.0.clone()).job(next));
        Shared::wake_one(&self.0, state);
    }
}

impl Pool {
    pub(super) fn new() -> Self {
        Self {
            shared: Arc::new(Shared {
                turn: Mutex::default(),
                state: Mutex::default(),
                wake: Condvar::new(),
            }),
            places: Arc::new(Semaphore::new(POOL_JOBS_MAX)),
            contents: Arc::new(Semaphore::new(CONTENT_THREADS_MAX)),
        }
    }

    /// One at a time on this node: of several uploads that may each replace the same file only, one does. Blocks; for
    /// jobs of the pool.
    pub(super) fn turn(&self) -> MutexGuard<'_, ()> {
        self.shared.turn.lock()
    }

    /// Whether none of the jobs that run has ended for [`HANGS_AFTER`], as where a file server does not answer.
    pub(super) fn hangs(&self, now: Instant) -> bool {
        let state = self.shared.lock();
        let moved = state.moved.filter(|_| state.busy > 0);
        moved.is_some_and(|moved| now.saturating_duration_since(moved) >= HANGS_AFTER)
    }

    /// Runs `job` on a thread of the pool. A caller that is dropped does not stop the job: its result is dropped on
    /// the pool's thread.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> Result<T, VfsError> + Send + 'static,
    ) -> Result<T, VfsError> {
        let place = match tokio::time::timeout(POOL_WAIT, self.places.clone().acquire_owned()).await {
            Ok(Ok(place)) => place,
            Ok(Err(_)) => return Err(gone()),
            Err(_) => {
                return Err(VfsError::Io(format!(
                    "the storage has {POOL_JOBS_MAX} calls waiting and took none for {} s",
                    POOL_WAIT.as_secs()
                )));
            }
        };
        self.start(move || {
            let result = job();
            drop(place);
            result
        })
        .await
    }

    /// The same for a step through the content of a file, which holds its thread for long. At most
    /// [`CONTENT_THREADS_MAX`] are begun: further ones wait for these, and not in the queue before the others' short jobs.
    pub(super) async fn run_content<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> Result<T, VfsError> + Send + 'static,
    ) -> Result<T, VfsError> {
        let begun = self.contents.clone().acquire_owned().await.map_err(|_| gone())?;
        self.run(move || {
            let result = job();
            drop(begun);
            result
        })
        .await
    }

    /// Queues `job` now, whether or not the answer is then waited for: for the end of files, whose number is bounded
    /// elsewhere.
    pub(super) fn start<T: Send + 'static, J: FnOnce() -> Result<T, VfsError> + Send + 'static>(
        &self,
        job: J,
    ) -> impl Future<Output = Result<T, VfsError>> + Send + 'static + use<T, J> {
        let (job, answered) = answering(job);
        self.submit(job);
        answered
    }

    /// The same for a job that may call [`turn`](Self::turn), at the end of a file or of another request: however long
    /// such wait, they leave threads to the others.
    pub(super) fn start_turn<T: Send + 'static, J: FnOnce() -> Result<T, VfsError> + Send + 'static>(
        &self,
        job: J,
    ) -> impl Future<Output = Result<T, VfsError>> + Send + 'static + use<T, J> {
        let (job, answered) = answering(job);
        let job: Job = Box::new(job);
        let mut state = self.shared.lock();
        if state.turns_begun < TURN_THREADS_MAX {
            state.turns_begun += 1;
            state.jobs.push_back(TurnBegun(self.shared.clone()).job(job));
            Shared::wake_one(&self.shared, state);
        } else {
            state.turns.push_back(job);
        }
        answered
    }

    /// Queues `job` and does not wait: for what is bounded elsewhere.
    pub(super) fn submit(&self, job: impl FnOnce() + Send + 'static) {
        let mut state = self.shared.lock();
        state.jobs.push_back(Box::new(job));
        Shared::wake_one(&self.shared, state);
    }
}

/// `job` without its result, and what gives that once it is done.
fn answering<T: Send + 'static, J: FnOnce() -> Result<T, VfsError> + Send + 'static>(
    job: J,
) -> (
    impl FnOnce() + Send + 'static + use<T, J>,
    impl Future<Output = Result<T, VfsError>> + Send + 'static + use<T, J>,
) {
    let (answer, answered) = oneshot::channel();
    let job = move || {
        // Where nobody waits any more, what was made is dropped here, off the async threads.
        let _ = answer.send(job());
    };
    (job, async move { answered.await.unwrap_or_else(|_| Err(gone())) })
}

fn gone() -> VfsError {
    VfsError::Io("the work on the storage ended without an answer; see the log".to_owned())
}

/// The life of one thread: jobs until there was none for [`POOL_IDLE`].
fn work(shared: &Arc<Shared>) {
    let mut state = shared.lock();
    let mut searching = true;
    loop {
        if let Some(job) = state.jobs.pop_front() {
            if std::mem::take(&mut searching) {
                state.searching = false;
            }
            if state.busy == 0 {
                state.moved = Some(Instant::now());
            }
            state.busy += 1;
            Shared::wake_one(shared, state);
            if catch_unwind(AssertUnwindSafe(job)).is_err() {
                tracing::error!("a call to a storage panicked; it was answered as failed");
            }
            state = shared.lock();
            state.busy -= 1;
            state.moved = Some(Instant::now());
            continue;
        }
        if std::mem::take(&mut searching) {
            state.searching = false;
        }
        state.idle += 1;
        let waited = shared.wake.wait_for(&mut state, POOL_IDLE);
        state.idle -= 1;
        if waited.timed_out() && state.jobs.is_empty() {
            // A wake-up that was meant for this thread must not be waited for.
            state.searching = false;
            state.threads -= 1;
            return;
        }
        searching = true;
    }
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::{Durability, testing};
    use argosy_model::units::ByteSize;

    use super::*;

    #[tokio::test]
    async fn more_jobs_than_threads_are_all_done() {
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
        assert!(pool.shared.lock().threads <= POOL_THREADS_MAX);
    }

    #[tokio::test]
    async fn jobs_that_wait_for_their_turn_leave_threads_to_the_others() {
        let pool = Pool::new();
        let jobs: Vec<_> = {
            let _held = pool.turn();
            let begin = |number: usize| {
                let waiting = pool.clone();
                pool.start_turn(move || {
                    drop(waiting.turn());
                    assert_ne!(number, 0, "planted");
                    Ok(number)
                })
            };
            let jobs = (0..POOL_THREADS_MAX * 2).map(begin).collect();
            let (done, told) = std::sync::mpsc::channel();
            pool.submit(move || done.send(()).unwrap());
            told.recv_timeout(std::time::Duration::from_secs(60)).unwrap();
            jobs
        };
        for (number, job) in jobs.into_iter().enumerate() {
            assert_eq!(job.await.ok(), Some(number).filter(|number| *number > 0));
        }
    }

    #[tokio::test]
    async fn steps_through_contents_leave_threads_to_the_others() {
        let pool = Pool::new();
        let (hold, held) = std::sync::mpsc::channel::<()>();
        let held = Arc::new(Mutex::new(held));
        let steps: Vec<_> = (0..POOL_THREADS_MAX * 2)
            .map(|number| {
                let (pool, held) = (pool.clone(), held.clone());
                let step = move || {
                    let _ = held.lock().recv();
                    Ok(number)
                };
                tokio::spawn(async move { pool.run_content(step).await })
            })
            .collect();
        while pool.contents.available_permits() > 0 {
            tokio::task::yield_now().await;
        }
        let short = tokio::time::timeout(std::time::Duration::from_secs(60), pool.run(|| Ok(7)));
        assert_eq!(short.await.unwrap(), Ok(7));
        drop(hold);
        for (number, step) in steps.into_iter().enumerate() {
            assert_eq!(step.await.unwrap(), Ok(number));
        }
    }

    #[tokio::test]
    async fn a_storage_hangs_while_nothing_that_it_was_asked_comes_to_an_end() {
        let pool = Pool::new();
        let later = || Instant::now() + HANGS_AFTER;
        let (begun, told) = std::sync::mpsc::channel();
        let (hold, held) = std::sync::mpsc::channel::<()>();
        let call = pool.start(move || {
            begun.send(()).unwrap();
            let _ = held.recv();
            Ok(())
        });
        told.recv().unwrap();
        assert!(!pool.hangs(Instant::now()));
        assert!(pool.hangs(later()));
        drop(hold);
        call.await.unwrap();
        // It is told before the thread has counted it as ended.
        while pool.shared.lock().busy > 0 {
            std::thread::yield_now();
        }
        assert!(!pool.hangs(later()));
    }

    #[test]
    fn a_storage_whose_calls_never_end_gets_new_threads_once_for_each_change_of_it() {
        let pools = Pools::default();
        let storage = Storage {
            root: "/srv".to_owned(),
            durability: Durability::Strict,
            keep_partial_uploads: true,
            reserve: ByteSize(0),
            case_insensitive: false,
        };
        let at = |revision| Object {
            revision,
            ..Arc::unwrap_or_clone(testing::object("disk", storage.clone()))
        };
        let later = || Instant::now() + HANGS_AFTER;
        let hung = pools.get(&at(1), Instant::now);
        let (begun, told) = std::sync::mpsc::channel();
        let (hold, held) = std::sync::mpsc::channel::<()>();
        hung.submit(move || {
            begun.send(()).unwrap();
            let _ = held.recv();
        });
        told.recv().unwrap();
        let is_hung = |pool: &Pool| Arc::ptr_eq(&pool.shared, &hung.shared);
        assert!(is_hung(&pools.get(&at(1), later)), "nobody has changed the storage");
        assert!(is_hung(&pools.get(&at(2), Instant::now)), "it does not hang yet");
        let new = pools.get(&at(3), later);
        assert!(!is_hung(&new));
        for revision in [1, 3, 4] {
            let next = pools.get(&at(revision), later);
            assert!(Arc::ptr_eq(&next.shared, &new.shared), "at revision {revision}");
        }
        drop(hold);
    }

    #[tokio::test]
    async fn a_panic_in_a_job_fails_that_call_alone() {
        let pool = Pool::new();
        let failed = pool.run::<()>(|| std::panic::panic_any("planted")).await;
        assert!(matches!(failed, Err(VfsError::Io(_))));
        assert_eq!(pool.run(|| Ok(7)).await, Ok(7));
    }
}
