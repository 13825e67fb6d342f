//! Delivers events to the handlers, at least once and in the order of each journal.
//!
//! Each handler has a task (`worker`) that reads this node's journal and those that the [`Host`] assigns to it. The
//! [`Engine`] saves the tasks' progress to a local file and commits it to Raft, and neither delays a delivery. There are
//! no leases: if two nodes deliver one journal for a while, the target receives duplicates.

mod host;
mod limits;
mod partners;
mod probe;
mod queue;
mod status;
mod worker;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use argosy_events::{Event, Journal, JournalId, JournalStore, Record};
use argosy_model::catalog::actions::ActionSpec;
use argosy_model::catalog::limits::MAX_OPERATIONAL_OPS;
use argosy_model::catalog::tables::handler_cursors::{Creation, HandlerOp, Position, Progress};
use argosy_model::catalog::{EventHandler, Object, OperationalOp, View, ViewSource};
use argosy_model::clock::Clock;
use argosy_model::ids::Name;
use argosy_node::supervisor::is_set;
use argosy_util::task::blocking;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinError, JoinSet};
use tokio::time::{Instant, sleep, timeout};
use tracing::Instrument;

pub use self::host::HANDLERS;
pub use self::status::{Failure, HandlerReport, NodeReport};
use self::worker::Worker;
use crate::actions::{self, Action, ActionContext, ActionError, LocalPolicy, Unsealer};

/// What delivery needs from the cluster.
pub trait Host: Send + Sync + 'static {
    /// Returns the latest applied view.
    fn view(&self) -> Arc<View>;

    /// Returns a receiver that changes with the view.
    fn revisions(&self) -> watch::Receiver<u64>;

    /// Returns the journals of other nodes that this node must deliver.
    fn adopted_journals(&self) -> BTreeSet<JournalId>;

    /// Commits `operations` within a time limit. Returns true if [`view`](Self::view) now includes them.
    fn commit(&self, operations: Vec<OperationalOp>) -> BoxFuture<'_, bool>;

    /// Returns the function that decrypts secrets.
    fn unsealer(&self) -> Unsealer;

    /// Creates an action. Tests replace it.
    fn build_action<'a>(
        &'a self,
        spec: &'a ActionSpec,
        context: &'a ActionContext,
    ) -> BoxFuture<'a, Result<Box<dyn Action>, ActionError>> {
        Box::pin(actions::build(spec, context))
    }
}

/// The dependencies of an [`Engine`].
pub struct EngineDeps {
    /// The name of this node.
    pub node: String,
    /// Receives the events about handlers.
    pub journal: Journal,
    /// The events to deliver.
    pub journals: JournalStore,
    /// The clock of the timestamps in the catalog.
    pub cluster_clock: Clock,
    /// The clock of the timestamps in the journal.
    pub system_clock: Clock,
    /// The node's own configuration.
    pub local: Arc<LocalPolicy>,
    /// The file that keeps the progress across restarts, for the time without a quorum.
    pub progress_file: PathBuf,
    /// Knows the names that senders gave their files.
    pub tracker: Option<Arc<dyn argosy_events::tracking::Tracker>>,
}

/// The event handlers of one node.
pub struct Engine {
    deps: EngineDeps,
    handlers: Mutex<BTreeMap<Name, Arc<Mutex<HandlerState>>>>,
}

/// What a handler's task shares with the engine.
struct HandlerState {
    /// This node's cursors, and the changes to dead letters that have not been committed.
    progress: Progress,
    /// Whether events have been delivered since the last commit.
    has_delivered: bool,
    activity: status::Activity,
}

impl Engine {
    /// Creates an engine, which delivers nothing until it is [run](Self::run).
    pub fn new(deps: EngineDeps) -> Arc<Self> {
        let handlers = Mutex::default();
        Arc::new(Self { deps, handlers })
    }

    /// Delivers events until `stop` is set, and then saves and commits the progress.
    ///
    /// # Errors
    /// Fails if the task of a handler panics.
    pub async fn run(self: Arc<Self>, host: Arc<dyn Host>, stop: watch::Receiver<bool>) -> Result<(), JoinError> {
        let mut saved = self.load().await;
        if is_set(&stop) {
            // No handler has been started, so saving would empty the file.
            return Ok(());
        }
        let previous = saved.clone();
        let save_regularly = async {
            loop {
                sleep(limits::COMMIT_INTERVAL).await;
                self.save(&mut saved).await;
            }
        };
        let result = tokio::select! {
            result = self.run_workers(&host, previous, stop) => result,
            () = self.commit_regularly(&*host) => Ok(()),
            () = save_regularly => Ok(()),
        };
        self.save(&mut saved).await;
        let _ = timeout(limits::SHUTDOWN_GRACE, self.commit(&*host, true)).await;
        result
    }

    /// Keeps one task running for each handler. `previous` is the progress from before the start.
    async fn run_workers(
        self: &Arc<Self>,
        host: &Arc<dyn Host>,
        mut previous: BTreeMap<Name, Progress>,
        mut stop: watch::Receiver<bool>,
    ) -> Result<(), JoinError> {
        let mut tasks = JoinSet::new();
        let mut revisions = host.revisions();
        let mut running: BTreeMap<Name, (Creation, AbortHandle)> = BTreeMap::new();

        while !is_set(&stop) {
            let view = host.view();
            let positions = &view.operational.handlers.positions;

            running.retain(|name, (created, task)| {
                let exists = positions.get(name).is_some_and(|position| position.created == *created);
                if !exists {
                    task.abort();
                }
                exists
            });
            self.handlers.lock().retain(|name, _| running.contains_key(name));

            for (name, position) in positions.iter() {
                if running.contains_key(name) {
                    continue;
                }
                let state = HandlerState::new(position.created, previous.remove(name));
                self.handlers.lock().insert(name.clone(), state.clone());
                let worker = Worker::new(self.clone(), host.clone(), name.clone(), state);
                let span = tracing::info_span!("handler", %name);
                let task = tasks.spawn(worker.run(stop.clone()).instrument(span));
                running.insert(name.clone(), (position.created, task));
            }

            tokio::select! {
                Ok(()) = revisions.changed() => {}
                _ = stop.changed() => {}
                Some(ended) = tasks.join_next() => match ended {
                    Err(error) if error.is_panic() => return Err(error),
                    _ => {}
                },
            }
        }

        let finish = async { while tasks.join_next().await.is_some() {} };
        let _ = timeout(limits::SHUTDOWN_GRACE, finish).await;
        Ok(())
    }

    async fn commit_regularly(&self, host: &dyn Host) {
        let mut last_complete = Instant::now();
        loop {
            sleep(limits::COMMIT_INTERVAL).await;
            let is_complete = last_complete.elapsed() >= limits::LAZY_COMMIT_INTERVAL;
            self.commit(host, is_complete).await;
            if is_complete {
                last_complete = Instant::now();
            }
        }
    }

    /// Commits the progress that is not in the view. Cursors that have only skipped events need `is_complete`.
    async fn commit(&self, host: &dyn Host, is_complete: bool) {
        let view = host.view();
        let handlers = self.handlers.lock().clone();

        let mut reports = Vec::new();
        for (name, shared) in &handlers {
            let Some(committed) = view.operational.handlers.positions.get(name) else {
                continue;
            };

            let mut state = shared.lock();
            let mut progress = state.progress.clone();
            let cursors = &mut progress.position.cursors;
            cursors.retain(|journal, cursor| committed.cursors.get(journal) < Some(&*cursor));
            let is_first = cursors.keys().any(|journal| !committed.cursors.contains_key(journal));
            let is_due = std::mem::take(&mut state.has_delivered) || is_first || is_complete;
            if (is_due && !cursors.is_empty()) || !progress.dead_letters.is_empty() {
                reports.push((name, shared, progress));
            }
        }

        // The dead letters of one handler fit in a command, but those of several may not.
        let (small, large): (Vec<_>, Vec<_>) = reports.into_iter().partition(|report| report.2.dead_letters.is_empty());
        let commands: Vec<_> = small.chunks(MAX_OPERATIONAL_OPS).chain(large.chunks(1)).collect();
        for reports in commands {
            let mut operations = Vec::new();
            for (name, _, progress) in reports {
                let handler = Name::clone(name);
                let change = HandlerOp::Advance(progress.clone());
                operations.push(OperationalOp::Handler { handler, change });
            }

            let is_committed = host.commit(operations).await;
            for (_, shared, sent) in reports {
                let mut state = shared.lock();
                state.has_delivered |= !is_committed;
                let letters = &mut state.progress.dead_letters;
                letters.retain(|id, letter| !is_committed || sent.dead_letters.get(id) != Some(&*letter));
            }
        }
    }

    /// Reads the progress file. Without it, delivery continues from the committed cursors.
    async fn load(&self) -> BTreeMap<Name, Progress> {
        let path = self.deps.progress_file.clone();
        let read = move || Ok(serde_json::from_slice(&std::fs::read(path)?)?);
        blocking(read).await.flatten().unwrap_or_default()
    }

    /// Writes the progress file if it would differ from `saved`. It is not synced: losing it only causes duplicates.
    async fn save(&self, saved: &mut BTreeMap<Name, Progress>) {
        let handlers = self.handlers.lock().clone().into_iter();
        let current: BTreeMap<_, _> = handlers
            .map(|(name, state)| (name, state.lock().progress.clone()))
            .collect();
        if current == *saved {
            return;
        }
        let path = self.deps.progress_file.clone();
        let content = serde_json::to_vec(&current);
        let write = move || {
            let temporary = path.with_extension("tmp");
            std::fs::write(&temporary, content?)?;
            std::fs::rename(temporary, path)
        };
        match blocking(write).await.flatten() {
            Ok(()) => *saved = current,
            Err(error) => tracing::debug!(%error, "failed to save the progress of the event handlers"),
        }
    }

    fn context(&self, handler: &Name, view: Arc<View>, views: ViewSource, unsealer: Unsealer) -> ActionContext {
        ActionContext {
            node: self.deps.node.clone(),
            handler: handler.clone(),
            view,
            views,
            clock: self.deps.system_clock.clone(),
            local: self.deps.local.clone(),
            tracker: self.deps.tracker.clone(),
            unsealer,
        }
    }

    /// Sends a sample event from this node to the handler's target, once and regardless of the filter. Returns the
    /// event and the result.
    pub async fn test(
        &self,
        handler: &Object<EventHandler>,
        view: Arc<View>,
        unsealer: Unsealer,
    ) -> (Record, Result<(), ActionError>) {
        let sample = Record::sample(&self.deps.node, &sample_event(&handler.name));
        let deliver = async {
            let context = self.context(&handler.name, view.clone(), Arc::new(move || view.clone()), unsealer);
            let mut action = actions::build(&handler.spec.action, &context).await?;
            action.deliver(std::slice::from_ref(&sample)).await
        };
        let result = timeout(limits::TEST_TIMEOUT, deliver).await;
        (
            sample,
            result.unwrap_or_else(|_| Err(ActionError::temporary("timed out"))),
        )
    }

    /// Returns the event with this ID, or `None` if it has expired or has not reached this node.
    ///
    /// # Errors
    /// Fails if the journal cannot be read.
    pub async fn find_event(&self, id: &str) -> io::Result<Option<Record>> {
        let Some((journal, sequence)) = parse_id(id) else {
            return Ok(None);
        };
        let journals = self.deps.journals.clone();
        let read = move || {
            journals
                .reader(&journal, sequence.saturating_sub(1))
                .read(1, limits::READ_BYTES)
        };
        Ok(blocking(read).await.flatten()?.pop().filter(|record| record.id() == id))
    }
}

impl HandlerState {
    fn new(created: Creation, saved: Option<Progress>) -> Arc<Mutex<Self>> {
        let cursors = BTreeMap::new();
        let empty = Progress {
            position: Position { created, cursors },
            dead_letters: BTreeMap::new(),
        };
        Arc::new(Mutex::new(Self {
            progress: saved.filter(|saved| saved.position.created == created).unwrap_or(empty),
            has_delivered: true,
            activity: status::Activity::default(),
        }))
    }
}

/// Returns the event that `event-handler test` sends. It has the fields of a file event, so that templates work with it.
pub(crate) fn sample_event(handler: &Name) -> Event {
    Event::HandlerSample {
        handler: handler.clone(),
        test: true,
        account: "argosy-test",
        groups: ["argosy-test"],
        peer: SocketAddr::from(([192, 0, 2, 1], 50_000)),
        protocol: "sftp",
        service: "argosy-test",
        path: "/argosy-test.txt",
        storage: "argosy-test",
        storage_path: "/argosy-test.txt",
        size: 0,
        bytes: 0,
    }
}

fn parse_id(id: &str) -> Option<(JournalId, u64)> {
    let (journal, sequence) = id.rsplit_once('-')?;
    Some((journal.parse().ok()?, sequence.parse().ok()?))
}

#[cfg(test)]
mod tests;
