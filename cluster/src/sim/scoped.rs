//! A deterministic runtime for openraft, with per-node task scopes.
//!
//! It is a single-threaded tokio runtime with a paused clock, which polls tasks in the order in which they were woken.
//! tokio's own random choices cannot be seeded, so simulated code must not use its `select!` or its `watch` channel.
//!
//! Every task belongs to the node that spawned it. Killing a node drops all its tasks at their current await points,
//! which simulates a crash.

use std::cell::{Cell, RefCell};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use openraft::AsyncRuntime;
use openraft::OptionalSend;
use openraft_rt::deterministic_rng::DeterministicRng;
use openraft_rt_tokio::TokioRuntime;
use parking_lot::{Mutex, MutexGuard};

use super::clock::{Clock, LocalInstant, RunTimer, tokio_duration, true_time};
use super::watch::OrderedWatch;

/// Maximum true time of a run. It ends a run whose tasks wait for each other.
const MAX_RUN_TIME: Duration = Duration::from_hours(12);
/// Maximum number of polls while time does not advance. It ends tasks that wake each other forever.
const MAX_POLLS_PER_INSTANT: u32 = 100_000;

/// tokio's tasks, timers and channels, with random numbers that follow from a seed.
type SeededRuntime = DeterministicRng<TokioRuntime>;

/// A simulated runtime that spawns each task in the [`TaskScope`] of its parent.
#[derive(Debug)]
pub struct ScopedRuntime {
    runtime: tokio::runtime::Runtime,
    seed: u64,
}

impl ScopedRuntime {
    /// Creates a runtime whose schedule is determined by `seed`.
    pub fn with_seed(seed: u64) -> Self {
        PANICS.with_borrow_mut(Vec::clear);
        CURRENT_SCOPE.set(None);
        POLLS.set((Duration::ZERO, 0));

        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().start_paused(true).build().unwrap();
        Self { runtime, seed }
    }
}

thread_local! {
    static CURRENT_SCOPE: RefCell<Option<TaskScope>> = const { RefCell::new(None) };
    static PANICS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
    /// The true time of the last poll, and the number of polls at that time.
    static POLLS: Cell<(Duration, u32)> = const { Cell::new((Duration::ZERO, 0)) };
}

/// Counts a poll of a task, and panics if there were too many since time last advanced.
fn count_poll() {
    let now = true_time();
    let (last_polled_at, count) = POLLS.get();
    let count = if last_polled_at == now { count + 1 } else { 1 };
    POLLS.set((now, count));
    assert!(count <= MAX_POLLS_PER_INSTANT, "livelock at {now:?}");
}

/// Returns the messages of all task panics in this run, including those whose join handle was never awaited.
pub fn panics() -> Vec<String> {
    PANICS.with_borrow(Clone::clone)
}

/// The tasks and the clock of one node.
#[derive(Clone, Default)]
pub struct TaskScope(Arc<Mutex<ScopeState>>);

#[derive(Default)]
struct ScopeState {
    killed: bool,
    paused: bool,
    /// Wakers of the tasks that were polled while the scope was paused.
    waiting: Vec<Waker>,
    clock: Clock,
    tasks: Vec<Weak<dyn Cancel>>,
}

trait Cancel: Send + Sync {
    fn cancel(&self);
}

struct TaskCell<F>(Mutex<Option<Pin<Box<F>>>>);

impl<F: Send> Cancel for TaskCell<F> {
    fn cancel(&self) {
        let future = self.0.lock().take();
        drop(future);
    }
}

impl TaskScope {
    fn lock(&self) -> MutexGuard<'_, ScopeState> {
        self.0.lock()
    }

    /// Returns the clock of the node that owns the current task.
    pub(super) fn clock() -> Clock {
        CURRENT_SCOPE.with_borrow(|scope| scope.as_ref().map_or_else(Clock::default, |scope| scope.lock().clock))
    }

    /// Sets the rate of this node's clock, in thousandths of the true rate.
    pub fn set_clock_rate(&self, permille: u64) {
        let mut state = self.lock();
        state.clock = state.clock.with_rate(permille);
    }

    /// Suspends all tasks, like SIGSTOP. Time continues to advance.
    pub fn pause(&self) {
        self.lock().paused = true;
    }

    /// Resumes the suspended tasks.
    pub fn resume(&self) {
        let waiting = {
            let mut state = self.lock();
            state.paused = false;
            std::mem::take(&mut state.waiting)
        };
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Spawns a task in this scope.
    pub fn spawn<F>(&self, future: F) -> <SeededRuntime as AsyncRuntime>::JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let cell = Arc::new(TaskCell(Mutex::new(Some(Box::pin(future)))));
        {
            let mut state = self.lock();
            if state.killed {
                cell.cancel();
            }
            if state.tasks.len() == state.tasks.capacity() {
                state.tasks.retain(|task| task.strong_count() > 0);
            }
            let slot: Weak<dyn Cancel> = Arc::downgrade(&cell) as Weak<dyn Cancel>;
            state.tasks.push(slot);
        }
        SeededRuntime::spawn(ScopedTask {
            scope: self.clone(),
            cell,
        })
    }

    /// Drops all tasks in this scope, as well as any that are spawned in it later.
    pub fn kill(&self) {
        let tasks = {
            let mut state = self.lock();
            state.killed = true;
            std::mem::take(&mut state.tasks)
        };
        for task in tasks.iter().filter_map(Weak::upgrade) {
            task.cancel();
        }
    }
}

struct ScopedTask<F> {
    scope: TaskScope,
    cell: Arc<TaskCell<F>>,
}

impl<F: Future> Future for ScopedTask<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        {
            let mut state = self.scope.lock();
            if state.paused {
                state.waiting.push(context.waker().clone());
                return Poll::Pending;
            }
        }

        let previous_scope = CURRENT_SCOPE.replace(Some(self.scope.clone()));
        let mut slot = self.cell.0.lock();
        let polled = catch_unwind(AssertUnwindSafe(|| match slot.as_mut() {
            Some(future) => {
                count_poll();
                future.as_mut().poll(context)
            }
            None => Poll::Pending,
        }));
        if !matches!(polled, Ok(Poll::Pending)) {
            *slot = None;
        }
        drop(slot);
        CURRENT_SCOPE.set(previous_scope);

        polled.unwrap_or_else(|panic| {
            let text = panic.downcast_ref::<String>().cloned();
            let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
            PANICS.with_borrow_mut(|panics| panics.push(text.unwrap_or_default()));
            resume_unwind(panic)
        })
    }
}

impl AsyncRuntime for ScopedRuntime {
    type JoinError = <SeededRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <SeededRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <SeededRuntime as AsyncRuntime>::Sleep;
    type Instant = LocalInstant;
    type TimeoutError = <SeededRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <SeededRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = <SeededRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <SeededRuntime as AsyncRuntime>::Mpsc;
    type Watch = OrderedWatch;
    type Oneshot = <SeededRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <SeededRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        let scope = CURRENT_SCOPE.with_borrow(Clone::clone);
        scope.unwrap_or_default().spawn(future)
    }

    /// Runs `work` on the calling task, because another thread would finish at an arbitrary simulated time.
    async fn spawn_blocking<F, T>(work: F) -> io::Result<T>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        Ok(work())
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        let duration = TaskScope::clock().true_duration(duration);
        SeededRuntime::sleep(tokio_duration(duration))
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        Self::sleep(deadline.remaining())
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        let duration = TaskScope::clock().true_duration(duration);
        SeededRuntime::timeout(tokio_duration(duration), future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F> {
        Self::timeout(deadline.remaining(), future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        SeededRuntime::is_panic(error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        SeededRuntime::thread_rng()
    }

    fn new(_threads: usize) -> Self {
        Self::with_seed(0)
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        let run = async {
            let _timer = RunTimer::start();
            let output = tokio::time::timeout(tokio_duration(MAX_RUN_TIME), future).await;
            output.unwrap_or_else(|_| panic!("the run did not end within {MAX_RUN_TIME:?} of simulated time"))
        };
        self.runtime.block_on(SeededRuntime::scope(self.seed, run))
    }
}
