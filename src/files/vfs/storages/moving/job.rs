//! The `storage-move` job, which takes a move through its phases.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use argosy_model::catalog::tables::storage_moves::{MovePhase, MoveProgress, StorageMove, StorageMoveOp};
use argosy_model::catalog::{
    Durability, Kind, Object, ObjectKey, OperationalOp, Storage, StorageBackend, Transaction, View,
};
use argosy_model::health::StorageState;
use argosy_model::ids::Name;
use argosy_node::NodeHandle;
use argosy_node::jobs::{Job, JobError, Lease};
use argosy_util::backoff;
use argosy_util::task::dyn_async;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::files::Files;
use super::gate::{MAX_WAIT, Order, Step};
use super::members::{Answer, Members};
use super::mirror::{Counter, Mirror, MirrorState, Tally};
use crate::Vfs;
use crate::removal::sweep::Fence;

/// Interval at which the progress is recorded, and at which conditions are checked.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The same for the conditions for which clients wait.
const PAUSE_POLL_INTERVAL: Duration = Duration::from_millis(50);
const PEER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a run changes files after the cluster has last confirmed its lease.
const CONFIRMATION_TTL: Duration = Duration::from_secs(2);
/// A pause begins after a pass that took no longer than this, or that was hardly shorter than the one before.
const SHORT_PASS: Duration = Duration::from_secs(2);
/// No pause begins after a longer pass.
const LONGEST_PASS: Duration = Duration::from_secs(30);
/// How long a pause waits for open uploads. None begins while one has been open for longer.
const DRAIN_TIME: Duration = Duration::from_secs(5);
/// What a pause may take in addition to twice the last pass.
const PAUSE_ALLOWANCE: Duration = Duration::from_secs(15);
/// The first and the longest delay after a pause that has failed, or a pass with failures.
const FIRST_DELAY: Duration = Duration::from_secs(5);
const LONGEST_DELAY: Duration = Duration::from_secs(120);

/// The job that moves a storage.
#[derive(Clone)]
pub struct StorageMoveJob {
    /// This node.
    pub node: NodeHandle,
    /// The storages.
    pub vfs: Vfs,
}

impl Job for StorageMoveJob {
    fn kind(&self) -> &'static str {
        StorageMove::JOB_KIND
    }

    fn instances(&self, view: &View) -> Vec<Name> {
        let running = view.operational.storage_moves.running();
        Vec::from_iter(running.map(|(name, _)| name.clone()))
    }

    fn objects(&self, name: &Name, view: &View) -> Vec<ObjectKey> {
        let target = view.operational.storage_moves.of(name).map(|it| &it.target);
        let storages = std::iter::once(name).chain(target);
        Vec::from_iter(storages.map(|storage| ObjectKey::new(Kind::Storage, storage)))
    }

    fn run(&self, name: Name, lease: Lease) -> BoxFuture<'static, Result<(), JobError>> {
        let job = self.clone();
        Box::pin(async move {
            loop {
                if let Some(run) = Run::new(&job, &name, &lease) {
                    tokio::select! {
                    result = run.advance().boxed() => result?,
                    result = run.report_while_current().boxed() => result?,
                    }
                }
                sleep(REPORT_INTERVAL).await;
            }
        })
    }
}

/// Keeps a run from changing the target after another has taken over, or the move has ended.
struct MoveFence {
    node: NodeHandle,
    lease: Lease,
    storage: Name,
    started: u64,
    confirmed_at: tokio::sync::Mutex<Option<Instant>>,
}

#[dyn_async]
impl Fence for MoveFence {
    async fn check(&self) -> Result<(), JobError> {
        let mut confirmed_at = self.confirmed_at.lock().await;
        let now = Instant::now();
        if confirmed_at.is_none_or(|at| now.duration_since(at) > CONFIRMATION_TTL) {
            self.lease.commit(Transaction::default()).await?;
            *confirmed_at = Some(now);
        }

        let view = self.node.view();
        match view.operational.storage_moves.of(&self.storage) {
            Some(running) if running.revision == self.started => Ok(()),
            _ => Err("the move has ended".into()),
        }
    }
}

/// Something that the move waits for.
#[derive(Clone)]
pub(super) struct Obstacle {
    reason: String,
    files: Vec<String>,
}

impl Obstacle {
    fn new(reason: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            files: Vec::new(),
        }
    }
}

/// A pass that has compared every copy with the target. A short one is repeated in the pause, and a long one must be recent.
#[derive(Clone, Copy)]
struct Comparison {
    duration: Duration,
    ended: Instant,
}

/// A move, for as long as the settings of its two storages stay the same.
pub(super) struct Run<'a> {
    pub node: &'a NodeHandle,
    pub lease: &'a Lease,
    pub storage: Arc<Object<Storage>>,
    pub target: Arc<Object<Storage>>,
    pub mirror: Arc<Mirror>,
    members: Members,
    /// The files on the storage, and the pass whose copies are reported.
    shown: Mutex<Shown>,
    obstacle: Mutex<Option<Obstacle>>,
    /// Held while the phase is read and changed.
    pub reporting: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Shown {
    /// `None` once a pass has ended, which then has the totals.
    counted: Option<Arc<Counter>>,
    tally: Arc<Tally>,
}

impl<'a> Run<'a> {
    fn new(job: &'a StorageMoveJob, name: &Name, lease: &'a Lease) -> Option<Self> {
        let view = job.node.view();
        let moves = &view.operational.storage_moves;
        let running = moves.of(name)?;
        let storage = view.storages.get(name)?;
        let target = view.storages.get(&running.target)?;

        let mut durable = Object::clone(target);
        durable.spec.keep_partial_uploads = false;
        if let StorageBackend::Posix(posix) = &mut durable.spec.backend {
            posix.durability = Durability::Strict;
        }

        let vfs = &job.vfs.inner;
        let fence = MoveFence {
            node: job.node.clone(),
            lease: lease.clone(),
            storage: name.clone(),
            started: running.revision,
            confirmed_at: Default::default(),
        };
        let mirror = Mirror {
            vfs: vfs.clone(),
            source: Files {
                backend: vfs.bare_backend(storage),
                storage: storage.clone(),
            },
            source_moved: moves.moved(name).cloned(),
            target: Files {
                backend: vfs.bare_backend(target),
                storage: Arc::new(durable),
            },
            started: running.revision,
            fence: Arc::new(fence),
            state: MirrorState::default(),
        };

        Some(Self {
            node: &job.node,
            lease,
            storage: storage.clone(),
            target: target.clone(),
            mirror: Arc::new(mirror),
            members: Members::new(job.node.clone(), name.clone()),
            shown: Mutex::default(),
            obstacle: Mutex::default(),
            reporting: Default::default(),
        })
    }

    /// Returns the move, unless it has ended or one of its storages has been changed.
    pub fn current(&self) -> Option<Arc<StorageMove>> {
        let view = self.node.view();
        let running = view.operational.storage_moves.of(&self.storage.name)?;
        let is_unchanged = |storage: &Arc<Object<Storage>>| view.storages.get(&storage.name) == Some(storage);

        let is_current = running.revision == self.mirror.started;
        (is_current && is_unchanged(&self.storage) && is_unchanged(&self.target)).then(|| running.clone())
    }

    pub fn progress(&self) -> MoveProgress {
        let shown = self.shown.lock();
        let found = shown.counted.as_deref().unwrap_or(&shown.tally.found);
        let copied_files = shown.tally.copied.files.load(Ordering::Relaxed);
        let copied_bytes = shown.tally.copied.bytes.load(Ordering::Relaxed);
        let obstacle = self.obstacle.lock().clone();

        MoveProgress {
            files: found.files.load(Ordering::Relaxed).max(copied_files),
            bytes: found.bytes.load(Ordering::Relaxed).max(copied_bytes),
            copied_files,
            copied_bytes,
            obstacle_files: obstacle.as_ref().map(|it| it.files.clone()).unwrap_or_default(),
            obstacle: obstacle.map(|it| it.reason),
        }
    }

    /// Records the progress, and enters `phase` if there is one. Returns the revision at which the phase began.
    async fn report(&self, phase: Option<MovePhase>) -> Result<u64, JobError> {
        let _reporting = self.reporting.lock().await;
        let Some(running) = self.current() else {
            return Ok(0);
        };

        let phase = phase.unwrap_or(running.phase);
        let progress = self.progress();
        if phase == running.phase && progress == running.progress {
            return Ok(running.phase_revision);
        }

        let change = StorageMoveOp::Report {
            phase_revision: running.phase_revision,
            phase,
            progress,
        };
        let transaction = Transaction {
            operational: vec![OperationalOp::StorageMove {
                storage: self.storage.name.clone(),
                change: Box::new(change),
            }],
            ..Transaction::default()
        };
        let revision = self.lease.commit(transaction).await?;
        Ok(if phase == running.phase {
            running.phase_revision
        } else {
            revision
        })
    }

    async fn report_while_current(&self) -> Result<(), JobError> {
        while self.current().is_some() {
            self.members.ask(None).await;
            sleep(REPORT_INTERVAL).await;
            self.report(None).await?;
        }
        Ok(())
    }

    async fn advance(&self) -> Result<(), JobError> {
        match self.current().map(|running| running.phase) {
            Some(MovePhase::Preparing) => self.prepare().boxed().await?,
            Some(_) => {}
            None => return Ok(()),
        }
        self.report(Some(MovePhase::Copying)).await?;
        self.mirror.prepare().await?;

        let counted = Arc::<Counter>::default();
        self.shown.lock().counted = Some(counted.clone());
        self.mirror.count(&counted).boxed().await;

        let mut failures = 0;
        let mut previous = Duration::MAX;
        let mut comparison = None;
        loop {
            let started = Instant::now();
            let mut obstacle = self.pass().await;
            let duration = started.elapsed();
            let has_settled = duration <= SHORT_PASS || duration > previous / 4 * 3;
            previous = duration;

            if obstacle.is_none() {
                self.report(Some(MovePhase::CatchingUp)).await?;
                if !has_settled {
                    continue;
                }
                if let Some(obstacle) = self.find_obstacle(duration).await {
                    *self.obstacle.lock() = Some(obstacle);
                    sleep(REPORT_INTERVAL).await;
                    continue;
                }

                *self.obstacle.lock() = None;
                match comparison {
                    Some(Comparison { duration, .. }) if duration <= SHORT_PASS => self.mirror.distrust_target(),
                    Some(Comparison { duration, ended }) if ended.elapsed() <= 3 * duration => {}
                    _ => {
                        comparison = Some(self.compare_target().await);
                        continue;
                    }
                }
                obstacle = self.pause_and_switch(duration).boxed().await?;
            }

            let Some(obstacle) = obstacle else { return Ok(()) };
            *self.obstacle.lock() = Some(obstacle);
            failures += 1;
            sleep(backoff::delay(FIRST_DELAY, LONGEST_DELAY, failures)).await;
        }
    }

    /// Waits until every node knows of the move, and the target works and is empty.
    async fn prepare(&self) -> Result<(), JobError> {
        loop {
            let answers = self.members.ask(None).await;
            let obstacle = if let Some(node) = answers.silent.iter().chain(&answers.fenced).next() {
                Some(Obstacle::new(format!(
                    "node {node} is unreachable; start it or remove it"
                )))
            } else if !answers.all(self.mirror.started, |_| true) {
                sleep(PAUSE_POLL_INTERVAL).await;
                continue;
            } else if let Some(obstacle) = self.check_target().await {
                Some(obstacle)
            } else {
                self.mirror.find_entry_of_target().await?.map(|name| Obstacle {
                    reason: "the target is not empty; cancel the move, and choose an empty location".to_owned(),
                    files: vec![format!("/{}", String::from_utf8_lossy(&name))],
                })
            };

            let is_ready = obstacle.is_none();
            *self.obstacle.lock() = obstacle;
            if is_ready {
                return Ok(());
            }
            sleep(REPORT_INTERVAL).await;
        }
    }

    /// Returns an obstacle if a node that answers cannot use the target.
    async fn check_target(&self) -> Option<Obstacle> {
        let target = &self.target.name;
        for response in self.node.member_reports(PEER_TIMEOUT).await {
            let Ok(report) = response.result else { continue };
            let state = report.storages.get(target).map_or(StorageState::Pending, |it| it.state);
            if state != StorageState::Healthy {
                let node = response.member.name;
                let state = state.as_str();
                return Some(Obstacle::new(format!(
                    "storage `{target}` is {state} on node {node}; see `argosy status`"
                )));
            }
        }
        None
    }

    /// Makes one pass. Returns an obstacle if something could not be copied.
    async fn pass(&self) -> Option<Obstacle> {
        let tally = Arc::<Tally>::default();
        if let shown = &mut *self.shown.lock()
            && shown.counted.is_some()
        {
            shown.tally = tally.clone();
        }

        self.mirror.pass(&tally).boxed().await;
        let failed = tally.failed.load(Ordering::Relaxed);
        let files = tally.failures.lock().clone();
        *self.shown.lock() = Shown { counted: None, tally };

        let reason = format!("files or folders cannot be copied ({failed}); correct, rename or remove them");
        (failed > 0).then_some(Obstacle { reason, files })
    }

    /// Makes a pass that lists the target too. The next one reports what has failed.
    async fn compare_target(&self) -> Comparison {
        let started = Instant::now();
        self.mirror.distrust_target();
        self.pass().await;

        Comparison {
            duration: started.elapsed(),
            ended: Instant::now(),
        }
    }

    /// Returns why a pause would fail or take too long, after a pass that took `duration`.
    async fn find_obstacle(&self, duration: Duration) -> Option<Obstacle> {
        if duration > LONGEST_PASS {
            let seconds = duration.as_secs();
            return Some(Obstacle::new(format!(
                "catching up takes {seconds} s, which is too long for clients to wait; it needs a quieter time"
            )));
        }
        if self.has_unfinished_rename() {
            return Some(Obstacle::new("a rename has yet to be completed"));
        }

        let answers = self.members.ask(None).await;
        if let Some(node) = answers.silent.first() {
            return Some(Obstacle::new(format!("node {node} is unreachable")));
        }

        let mut files = Vec::new();
        for (node, answer) in &answers.answered {
            let old = answer.uploads.iter().filter(|(_, age)| *age > DRAIN_TIME);
            files.extend(old.map(|(path, _)| format!("{path} on node {node}")));
        }
        if !files.is_empty() {
            let reason = "long uploads have yet to end".to_owned();
            return Some(Obstacle { reason, files });
        }

        self.check_target().await
    }

    fn has_unfinished_rename(&self) -> bool {
        let view = self.node.view();
        let mut renames = view.operational.moves.values();
        renames.any(|rename| rename.from.storage == self.storage.name || rename.to.storage == self.storage.name)
    }

    /// Makes clients wait, copies the rest and switches. Returns an obstacle if they go on at the old location instead.
    async fn pause_and_switch(&self, last_pass: Duration) -> Result<Option<Obstacle>, JobError> {
        let pause = self.report(Some(MovePhase::Pausing)).await?;
        let limit = (PAUSE_ALLOWANCE + 2 * last_pass).min(MAX_WAIT);

        let too_slow = || {
            Some(Obstacle::new(
                "copying the last changes took too long; it is tried again",
            ))
        };
        let obstacle = timeout(limit, self.copy_rest(pause).boxed())
            .await
            .unwrap_or_else(|_| too_slow());
        let outcome = match obstacle {
            Some(obstacle) => Ok(Some(obstacle)),
            None => self.switch(pause).boxed().await.map(|()| None),
        };

        if !matches!(outcome, Ok(None)) {
            self.report(Some(MovePhase::CatchingUp)).await?;
        }
        outcome
    }

    /// Seals every gate for the pause that began at this revision, and makes the last pass.
    async fn copy_rest(&self, pause: u64) -> Option<Obstacle> {
        let order = |step| Order { pause, step };
        let seal = async {
            // An upload can need another operation before it ends, so no gate is sealed before all are drained.
            self.await_members(order(Step::Drain), |it| it.is_drained).await;
            self.await_members(order(Step::Seal), |it| it.quiet_for.is_some()).await;
        };
        if timeout(DRAIN_TIME, seal).await.is_err() {
            return Some(Obstacle::new("uploads did not end in time; it is tried again"));
        }

        let sealed_at = Instant::now();

        // Other programs can go on changing the folder.
        loop {
            if let Some(obstacle) = self.pass().await {
                return Some(obstacle);
            }
            if self.shown.lock().tally.vanished.load(Ordering::Relaxed) == 0 {
                break;
            }
        }

        // A node that has come back may have changed files before it learned of the pause.
        let sealed_for = sealed_at.elapsed();
        let answers = self.members.ask(Some(order(Step::Seal))).await;
        let is_unchanged = answers.all(pause, |answer| answer.quiet_for >= Some(sealed_for));
        (!is_unchanged).then(|| Obstacle::new("a node has started or stopped; it is tried again"))
    }

    async fn await_members(&self, order: Order, test: impl Fn(&Answer) -> bool) {
        while !self.members.ask(Some(order)).await.all(order.pause, &test) {
            sleep(PAUSE_POLL_INTERVAL).await;
        }
    }
}
