//! Extends openraft's simulated runtime with per-node task scopes.
//!
//! Every task belongs to the node that spawned it. Killing a node drops all its tasks at their current await points,
//! which simulates a crash.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use openraft::AsyncRuntime;
use openraft::OptionalSend;
use openraft_rt_sim::SimRuntime;
use parking_lot::{Mutex, MutexGuard};

use super::clock::{Clock, LocalInstant};

/// A simulated runtime that spawns each task in the [`TaskScope`] of its parent.
#[derive(Debug)]
pub struct ScopedRuntime(SimRuntime);

impl ScopedRuntime {
    /// Creates a runtime whose schedule is determined by `seed`.
    pub fn with_seed(seed: u64) -> Self {
        PANICS.with_borrow_mut(Vec::clear);
        CURRENT_SCOPE.set(None);
        Self(SimRuntime::with_seed(seed))
    }
}

thread_local! {
    static CURRENT_SCOPE: RefCell<Option<TaskScope>> = const { RefCell::new(None) };
    static PANICS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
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
    pub fn spawn<F>(&self, future: F) -> <SimRuntime as AsyncRuntime>::JoinHandle<F::Output>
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
        SimRuntime::spawn(ScopedTask {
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
            Some(future) => future.as_mut().poll(context),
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
    type JoinError = <SimRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <SimRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <SimRuntime as AsyncRuntime>::Sleep;
    type Instant = LocalInstant;
    type TimeoutError = <SimRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <SimRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = <SimRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <SimRuntime as AsyncRuntime>::Mpsc;
    type Watch = <SimRuntime as AsyncRuntime>::Watch;
    type Oneshot = <SimRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <SimRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        match CURRENT_SCOPE.with_borrow(Clone::clone) {
            Some(scope) => scope.spawn(future),
            None => SimRuntime::spawn(future),
        }
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        SimRuntime::sleep(TaskScope::clock().true_duration(duration))
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        Self::sleep(deadline.remaining())
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        SimRuntime::timeout(TaskScope::clock().true_duration(duration), future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F> {
        Self::timeout(deadline.remaining(), future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        SimRuntime::is_panic(error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        SimRuntime::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(SimRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}
