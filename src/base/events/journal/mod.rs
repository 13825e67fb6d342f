//! The event journal: this node's events, stored as hash-chained JSON lines.
//!
//! [`Journal::record`] only queues an event. One thread numbers and writes the queue, and another syncs the file, so
//! that a slow sync does not delay writes. Callers that must not lose an event wait for either step.

mod writer;

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use argosy_model::catalog::{Kind, ObjectId, View, ViewSource};
use argosy_model::clock::Clock;
use argosy_model::identity::AccountId;
use argosy_model::ids::Name;
use parking_lot::{Condvar, Mutex, MutexGuard, RwLock};
use tokio::sync::Notify;

use self::writer::Writer;
use crate::budget::{Allowance, Budgets, Pool};
use crate::counters::Counters;
use crate::metrics::Metrics;
use crate::partners::metrics::PartnerCounters;
use crate::party::{self, Party};
use crate::segments::Alteration;
use crate::store::Extents;
use crate::timestamp::TimestampFormatter;
use crate::{Attribution, Event, Head, JournalExtent, JournalId, json, limits, segments};

/// A failure to open the journal.
#[derive(Debug, thiserror::Error)]
#[error("failed to open the event journal at {}", path.display())]
pub struct JournalError {
    /// The journal's directory.
    pub path: PathBuf,
    /// The underlying I/O error.
    pub source: io::Error,
}

/// The reason why the journal cannot store events at the moment.
#[derive(Debug, Clone, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum JournalFailure {
    #[error("{0}")]
    Io(Arc<io::Error>),
    #[error("the disk has not responded for {} seconds", limits::MAX_WAIT.as_secs())]
    Stalled,
    #[error("events were dropped because they could not be stored in time")]
    Dropped,
}

/// An account has used up its share of the audit log, and will not regain it soon.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("the account has made too many requests today")]
pub struct OverBudget;

/// The subject of a warning about the audit log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AuditWarning {
    /// Another program has changed a file that was being written.
    FileAltered,
    /// A verification had findings.
    VerificationFailed,
    /// Events were deleted before they reached `audit.max_age`.
    EarlyExpiry,
}

/// A cheaply cloneable handle to the event journal. Dropping the last handle [stops](Self::stop) it.
///
/// The default journal counts events without writing them, which is useful in tests.
#[derive(Debug, Clone, Default)]
pub struct Journal {
    counters: Arc<Counters>,
    open: Option<Arc<OpenJournal>>,
}

/// Keeps the threads running and other processes out of the directory.
#[derive(Debug)]
struct OpenJournal {
    shared: Arc<Shared>,
    locked_dir: File,
}

/// What the handles and the two threads share.
#[derive(Debug)]
pub(crate) struct Shared {
    id: JournalId,
    dir: PathBuf,
    node: String,
    clock: Clock,
    timestamps: TimestampFormatter,
    views: AttributionSource,
    partners: PartnerCounters,
    counters: Arc<Counters>,
    extents: Arc<Extents>,
    warnings: Mutex<BTreeMap<AuditWarning, (Instant, String)>>,
    budgets: Mutex<Budgets>,
    state: Mutex<State>,
    wake_writer: Condvar,
    wake_syncer: Condvar,
    /// These two are notified after every attempt to write or sync.
    progress: Condvar,
    task_progress: Notify,
}

/// Returns the view in which the objects of events are looked up.
#[derive(Default)]
struct AttributionSource(RwLock<Option<ViewSource>>);

impl std::fmt::Debug for AttributionSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AttributionSource")
    }
}

#[derive(Debug, Default)]
struct State {
    queue: VecDeque<Entry>,
    queued_bytes: usize,
    /// The number of entries that were ever queued.
    queued: u64,
    written: Progress,
    synced: Progress,
    /// The segment that has the records between `synced` and `written`, and the number in its name.
    segment: Option<(Arc<File>, u64)>,
    /// Set while the writer sleeps without a timeout.
    is_writer_idle: bool,
    /// Set if a caller waits for the next sync.
    is_sync_urgent: bool,
    /// Set after a failed sync, until the writer has discarded the records that it covered.
    must_rewind: bool,
    last_loss: Option<Instant>,
    is_stopped: bool,
    has_writer_finished: bool,
}

#[derive(Debug)]
enum Entry {
    /// An event from [`json::render`].
    Event(Vec<u8>),
    /// A number of consecutive events that did not fit in the queue.
    Dropped(u64),
}

/// How far writing or syncing has got.
#[derive(Debug, Clone, Default)]
struct Progress {
    entries: u64,
    head: Head,
    /// The length of the open segment.
    bytes: u64,
    /// Set if the last attempt failed.
    failure: Option<JournalFailure>,
}

/// How safe an event is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The event is in the file and survives the end of the process.
    Written,
    /// The event is on stable storage and survives a power failure.
    Synced,
}

impl Journal {
    /// Opens the journal in `dir`, or starts a new one with a new ID if there is none. Fails if it is already open.
    ///
    /// Nothing is written before the first event. If the journal was not stopped cleanly, that is `events-lost`.
    pub fn open(dir: &Path, node: &str, clock: Clock) -> Result<Self, JournalError> {
        Self::open_with_metrics(dir, node, clock, &Metrics::default())
    }

    /// Like [`Journal::open`], and registers the journal's [`Counters`] and its state in `metrics`.
    pub fn open_with_metrics(dir: &Path, node: &str, clock: Clock, metrics: &Metrics) -> Result<Self, JournalError> {
        let counters = Arc::new(Counters::new(metrics));
        let open = OpenJournal::start(dir, node, clock, counters.clone()).map_err(|source| JournalError {
            path: dir.to_owned(),
            source,
        })?;
        let shared = open.shared.clone();
        metrics.on_scrape("journal", move |samples| {
            if let Some(view) = shared.view() {
                shared.partners.report(&view, samples);
            }
            let is_writable = shared.state.lock().failure().is_none();
            samples.gauge(
                "argosy_journal_writable",
                "1 if the event journal is being written, 0 if events are waiting in memory or being dropped.",
                &[],
                u8::from(is_writable),
            );
        });
        let open = Some(Arc::new(open));
        Ok(Self { counters, open })
    }

    /// Moves the journal in `dir` to `replicas_dir`, so that the node starts a new one.
    ///
    /// This is for a data directory that may be an old copy: continuing its journal would use IDs a second time.
    pub fn archive(dir: &Path, replicas_dir: &Path) -> Result<(), JournalError> {
        let archive = || {
            let _locked = lock_dir(dir)?;
            if let (_, Some(last)) = segments::recover(dir)? {
                segments::create_dir(replicas_dir)?;
                segments::move_all(dir, &replicas_dir.join(last.journal().as_str()))?;
                segments::sync_dir(replicas_dir)?;
            }
            Ok(())
        };
        let path = dir.to_owned();
        archive().map_err(|source| JournalError { path, source })
    }

    /// Counts an event and queues it for writing. Never blocks on I/O.
    ///
    /// While the journal cannot be written, events wait in the queue. Those that do not fit are dropped and reported
    /// by an `events-lost` event.
    pub fn record(&self, event: Event) {
        self.record_for(None, event);
    }

    /// Like [`record`](Self::record), for an event about the account, transfer or other object `subject`.
    ///
    /// Sessions, jobs and requests use this, because they can outlast their object.
    pub fn record_for(&self, subject: Option<ObjectId>, mut event: Event) {
        if let Event::FileOperation(operation) = &mut event
            && operation.had_no_effect()
        {
            operation.shorten();
        }
        self.enqueue(&event, subject, false);
    }

    /// Waits until `account`, or a visitor of its share links, is within its budget and that of its tenant, and the
    /// queue has room for an event.
    ///
    /// # Errors
    /// Fails if that would take longer than [`limits::MAX_THROTTLE_WAIT`].
    pub async fn admit(&self, account: &AccountId, is_visitor: bool) -> Result<(), OverBudget> {
        let account = account.clone();
        let payer = crate::budget::Payer { account, is_visitor };
        let Some(shared) = self.shared() else { return Ok(()) };

        let started = Instant::now();
        let tenant = match payer.account.provider {
            None => shared.tenant_of(Kind::Account, &payer.account.name),
            Some(_) => None,
        };
        let delay = |now: Instant| {
            let mut budgets = shared.budgets.lock();
            let pooled = tenant.and_then(|id| budgets.pool_delay(&payer.pool(id), Allowance::Ordinary, now));
            budgets.delay(&payer, now).max(pooled)
        };

        if delay(started).is_some() {
            self.counters.throttled.add(1);
            let event = shared.budgets.lock().report_delay(&payer, started);
            event.into_iter().for_each(|event| self.record(event));
            while let Some(delay) = delay(Instant::now()) {
                if started.elapsed().saturating_add(delay) > limits::MAX_THROTTLE_WAIT {
                    return Err(OverBudget);
                }
                tokio::time::sleep(delay).await;
            }
        }

        if shared.state.lock().queued_bytes > limits::MAX_QUEUE_BYTES_WITHOUT_WAIT {
            // `audit.on_failure` decides what happens while the journal fails.
            let _ = self.wait_until(Stage::Written).await;
        }

        Ok(())
    }

    /// Returns whether the requests of `party` are within `allowance`.
    pub fn admits_request(&self, party: &Party, allowance: Allowance) -> bool {
        // A change of the budget applies to the next request.
        let view = self.shared().and_then(Shared::view);
        if let Some(view) = view {
            self.set_account_budget(view.audit_settings().account_budget());
        }
        self.admits(&Pool::Requests(party.clone()), allowance)
    }

    /// Returns whether `transfer` may start more files. Only the transfers of tenants have a budget.
    pub fn admits_transfer(&self, transfer: &Name) -> bool {
        let tenant = self
            .shared()
            .and_then(|shared| shared.tenant_of(Kind::Transfer, transfer));
        tenant.is_none_or(|id| self.admits(&Pool::Transfers(id), Allowance::Ordinary))
    }

    /// Returns whether `handler` may deliver more events. Only the handlers of tenants have a budget.
    pub fn admits_handler(&self, handler: &Name) -> bool {
        let tenant = self
            .shared()
            .and_then(|shared| shared.tenant_of(Kind::EventHandler, handler));
        tenant.is_none_or(|id| self.admits(&Pool::Handlers(id), Allowance::Ordinary))
    }

    fn admits(&self, pool: &Pool, allowance: Allowance) -> bool {
        let Some(shared) = self.shared() else { return true };
        let delay = shared.budgets.lock().pool_delay(pool, allowance, Instant::now());
        if delay.is_some() {
            self.counters.throttled.add(1);
        }
        delay.is_none()
    }

    /// Gives later events their [`Attribution`], as `view` has it when they are recorded. It is released by [`Self::stop`].
    pub fn set_view(&self, view: ViewSource) {
        if let Some(shared) = self.shared() {
            *shared.views.0.write() = Some(view);
        }
    }

    /// Sets the number of bytes that each account can add in a day.
    pub fn set_account_budget(&self, bytes: u64) {
        if let Some(shared) = self.shared() {
            shared.budgets.lock().daily_bytes = bytes;
        }
    }

    /// Records `failures-summarized` for the failures that were omitted since the last call. Call it periodically.
    pub fn summarize_failures(&self) {
        let summaries = self
            .shared()
            .map(|shared| shared.budgets.lock().take_summaries(Instant::now()));
        for (account, event) in summaries.into_iter().flatten() {
            self.record_for(account, event);
        }
    }

    /// Records `node-stopped` or `epoch-started` as the last event, which marks a clean stop, and [stops](Self::stop).
    pub fn stop_after(&self, event: Event) {
        self.summarize_failures();
        self.enqueue(&event, None, true);
        self.stop();
    }

    fn enqueue(&self, event: &Event, subject: Option<ObjectId>, is_last: bool) {
        self.counters.count(event);

        let Some(shared) = self.shared() else { return };
        let (attribution, confined) = shared.attribute(event, subject);
        let body = shared.render(&confined, attribution.as_ref()).ok();
        let size = body.as_ref().map_or(0, Vec::len) + crate::record::ENVELOPE_BYTES;

        if !shared.budgets.lock().admit(event, subject, size, Instant::now()) {
            return;
        }

        let tenant = attribution.and_then(|attribution| attribution.tenant_id);
        if let Some(pool) = Pool::of(event, tenant, party::current()) {
            shared.budgets.lock().charge(pool, size, Instant::now());
        }

        // A client that floods the queue must not displace the records of file operations and changes.
        let is_large = body.as_ref().is_some_and(|body| body.len() > limits::LARGE_EVENT_BYTES);
        let (limit, is_essential) = match event {
            Event::FileOperation(operation) if operation.had_no_effect() => {
                (limits::MAX_QUEUE_BYTES_FOR_FAILURES, false)
            }
            Event::FileOperation(_) if is_large => (limits::MAX_QUEUE_BYTES_FOR_LARGE_EVENTS, true),
            _ => (limits::MAX_QUEUE_BYTES, true),
        };

        let mut state = shared.state.lock();
        if state.is_stopped {
            return;
        }
        state.is_stopped = is_last;

        match body.filter(|body| state.queued_bytes + body.capacity() <= limit) {
            Some(body) => {
                state.queued_bytes += body.capacity();
                state.queue.push_back(Entry::Event(body));
                state.queued += 1;
            }
            None => {
                self.counters.event_dropped();
                // With `audit.on_failure: refuse`, a loss stops the file operations of all accounts.
                if is_essential {
                    state.last_loss = Some(Instant::now());
                }

                if let Some(Entry::Dropped(count)) = state.queue.back_mut() {
                    *count += 1;
                } else {
                    state.queue.push_back(Entry::Dropped(1));
                    state.queued += 1;
                }
            }
        }

        if state.is_writer_idle {
            drop(state);
            shared.wake_writer.notify_one();
        }
    }

    /// Counts an event without writing it. Used for events that are too frequent to write individually.
    pub fn count(&self, event: &Event) {
        self.counters.count(event);
    }

    /// Returns the counters that are derived from events.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Returns why the journal cannot store events, if it cannot. It recovers without intervention.
    pub fn failure(&self) -> Option<JournalFailure> {
        self.shared()?.state.lock().failure()
    }

    /// Sets a warning for [`limits::WARNING_LIFETIME`], or with `None` removes it.
    pub fn set_warning(&self, subject: AuditWarning, text: Option<String>) {
        let Some(shared) = self.shared() else { return };
        match text {
            Some(text) => shared.warnings.lock().insert(subject, (Instant::now(), text)),
            None => shared.warnings.lock().remove(&subject),
        };
    }

    /// Returns the current warnings.
    pub fn warnings(&self) -> Vec<String> {
        let warnings = self.shared().map(|shared| shared.warnings.lock().clone());
        let warnings = warnings.unwrap_or_default().into_values();
        let current = warnings.filter(|(at, _)| at.elapsed() < limits::WARNING_LIFETIME);
        current.map(|(_, text)| text).collect()
    }

    /// Waits until all events recorded so far have reached `stage`.
    ///
    /// # Errors
    /// Fails at once if the journal is failing, and otherwise after [`limits::MAX_WAIT`].
    pub async fn wait_until(&self, stage: Stage) -> Result<(), JournalFailure> {
        let Some(shared) = self.shared() else { return Ok(()) };
        let target = shared.state.lock().queued;
        let reached = async {
            loop {
                let progress = shared.task_progress.notified();
                match shared.poll(stage, target) {
                    Some(result) => return result,
                    None => progress.await,
                }
            }
        };
        let result = tokio::time::timeout(limits::MAX_WAIT, reached).await;
        result.unwrap_or_else(|_| shared.report_stall(stage, target))
    }

    /// Blocks until all events recorded so far are synced, or writing them has failed, or for [`limits::FLUSH_TIMEOUT`].
    pub fn flush(&self) {
        if let Some(shared) = self.shared() {
            shared.flush();
        }
    }

    /// Flushes the journal and stops its threads. Later events are only counted.
    pub fn stop(&self) {
        if let Some(open) = &self.open {
            open.stop();
        }
    }

    pub(crate) fn id(&self) -> JournalId {
        self.shared()
            .map_or_else(JournalId::placeholder, |shared| shared.id.clone())
    }

    pub(crate) fn dir(&self) -> PathBuf {
        self.shared().map(|shared| shared.dir.clone()).unwrap_or_default()
    }

    pub(crate) fn extents(&self) -> Arc<Extents> {
        self.shared().map(|shared| shared.extents.clone()).unwrap_or_default()
    }

    /// Returns a handle that does not keep the journal running.
    pub(crate) fn reporter(&self) -> Option<Arc<Shared>> {
        self.open.as_ref().map(|open| open.shared.clone())
    }

    fn shared(&self) -> Option<&Shared> {
        self.open.as_ref().map(|open| &*open.shared)
    }
}

/// Creates `dir` if necessary and locks it, because two writers would fork the chain.
fn lock_dir(dir: &Path) -> io::Result<File> {
    segments::create_dir(dir)?;
    let file = File::open(dir)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(io::Error::new(
            io::ErrorKind::WouldBlock,
            "it is locked by another process; check whether this node is already running",
        )),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

impl OpenJournal {
    fn start(dir: &Path, node: &str, clock: Clock, counters: Arc<Counters>) -> io::Result<Self> {
        let locked_dir = lock_dir(dir)?;
        let (segments, last) = segments::recover(dir)?;
        let (id, head) = match &last {
            Some(last) => (last.journal(), last.head()),
            None => (JournalId::generate(node)?, Head::default()),
        };

        let extents = Arc::<Extents>::default();
        let info = JournalExtent::new(id.clone(), &segments, head);
        extents.journals.lock().insert(id.clone(), info);

        let progress = Progress {
            head,
            ..Progress::default()
        };
        let shared = Arc::new(Shared {
            id,
            dir: dir.to_owned(),
            node: node.to_owned(),
            clock,
            timestamps: TimestampFormatter::default(),
            views: AttributionSource::default(),
            partners: PartnerCounters::default(),
            counters,
            extents,
            warnings: Mutex::default(),
            budgets: Mutex::default(),
            state: Mutex::new(State {
                written: progress.clone(),
                synced: progress,
                ..State::default()
            }),
            wake_writer: Condvar::new(),
            wake_syncer: Condvar::new(),
            progress: Condvar::new(),
            task_progress: Notify::new(),
        });

        let writer = Writer::new(shared.clone(), segments.last(), last.as_ref());
        let syncer = shared.clone();
        let open = Self { shared, locked_dir };

        let thread = |name: &str| std::thread::Builder::new().name(name.to_owned());
        thread("journal-write").spawn(move || writer.run())?;
        thread("journal-sync").spawn(move || writer::sync_until_stopped(&syncer))?;

        Ok(open)
    }

    fn stop(&self) {
        self.shared.state.lock().is_stopped = true;
        *self.shared.views.0.write() = None;
        let is_flushed = self.shared.flush();
        self.shared.wake_writer.notify_one();
        // Closing would not be enough: a child process that is being started has a copy of the descriptor.
        if is_flushed && let Err(error) = self.locked_dir.unlock() {
            tracing::warn!(%error, "failed to unlock the event journal");
        }
    }
}

impl Drop for OpenJournal {
    fn drop(&mut self) {
        if !self.shared.state.lock().is_stopped {
            self.stop();
        }
    }
}

impl Shared {
    fn view(&self) -> Option<Arc<View>> {
        self.views.0.read().as_ref().map(|view| view())
    }

    fn tenant_of(&self, kind: Kind, name: &Name) -> Option<ObjectId> {
        let view = self.view()?;
        if view.tenants.is_empty() {
            return None;
        }
        let tenant = view.objects(kind).tenant(name.as_str())?;
        view.tenants.get(&tenant).map(|tenant| tenant.id)
    }

    /// Returns the objects that `event` belongs to, and the event as their tenant may read it. Counts it for its partners.
    fn attribute<'a>(&self, event: &'a Event, subject: Option<ObjectId>) -> (Option<Attribution>, Cow<'a, Event>) {
        let Some(view) = self.view() else {
            return (None, Cow::Borrowed(event));
        };
        let mut attribution = match subject {
            Some(id) => Attribution::for_object(event, &view, id),
            None => Attribution::new(event, &view),
        };
        self.partners.count(event, &attribution, &view);
        let confined = crate::boundary::confine(event, &mut attribution, &view, self.clock.now());
        (Some(attribution), confined)
    }

    fn render(&self, event: &Event, attribution: Option<&Attribution>) -> serde_json::Result<Vec<u8>> {
        json::render(
            &self.node,
            &self.timestamps.format(self.clock.now()),
            attribution,
            event,
        )
    }

    /// Logs and counts an alteration, sets its warning, and returns its event for writing.
    fn note_alteration(&self, alteration: &Alteration) -> serde_json::Result<Vec<u8>> {
        let file = alteration.path.display().to_string();
        let restored = alteration.is_restored;
        let result = if restored {
            "was restored"
        } else {
            "may have lost records"
        };
        let text = format!("{file} was altered by another program and {result}; run `argosy events verify`");
        tracing::error!(%file, restored, "another program has altered a file of the audit log");
        self.warnings
            .lock()
            .insert(AuditWarning::FileAltered, (Instant::now(), text));
        let event = Event::AuditFileAltered { file, restored };
        self.counters.journal_failed();
        self.counters.count(&event);
        self.render(&event, None)
    }

    /// Reports the alteration of a replica.
    pub(crate) fn report_alteration(&self, alteration: &Alteration) {
        let Ok(body) = self.note_alteration(alteration) else {
            return;
        };
        let mut state = self.state.lock();
        if !state.is_stopped && state.queued_bytes < limits::MAX_QUEUE_BYTES {
            state.queued_bytes += body.capacity();
            state.queue.push_back(Entry::Event(body));
            state.queued += 1;
            self.wake_writer.notify_one();
        }
    }

    /// Returns the result of waiting for `target` entries to reach `stage`, or `None` if it is not known yet.
    fn poll(&self, stage: Stage, target: u64) -> Option<Result<(), JournalFailure>> {
        let mut state = self.state.lock();
        // A failure that does not affect this stage must not shorten the wait.
        let failure = match stage {
            Stage::Written => state.written.failure.clone(),
            Stage::Synced => state.failure(),
        };
        if let Some(failure) = failure {
            return Some(Err(failure));
        }
        if state.progress(stage).entries >= target {
            return Some(Ok(()));
        }
        self.hurry(&mut state, target);
        None
    }

    /// Marks the thread that has kept `target` entries from reaching `stage`, so that later callers do not wait.
    fn report_stall(&self, stage: Stage, target: u64) -> Result<(), JournalFailure> {
        let mut state = self.state.lock();
        let stalled = if state.written.entries < target {
            Stage::Written
        } else {
            stage
        };
        let progress = state.progress(stalled);
        if progress.entries >= target {
            return Ok(());
        }
        self.set_failure(progress, Some(JournalFailure::Stalled));
        Err(JournalFailure::Stalled)
    }

    /// Returns whether all entries are synced.
    fn flush(&self) -> bool {
        let mut state = self.state.lock();
        let target = state.queued;
        let deadline = Instant::now() + limits::FLUSH_TIMEOUT;
        let has_failed = |progress: &Progress| matches!(progress.failure, Some(JournalFailure::Io(_)));
        while state.synced.entries < target && !has_failed(&state.synced) && Instant::now() < deadline {
            if has_failed(&state.written) && state.synced.entries == state.written.entries {
                break;
            }
            self.hurry(&mut state, target);
            self.progress.wait_until(&mut state, deadline);
        }
        state.synced.entries >= target
    }

    /// Wakes the thread that must act next on the first `target` entries.
    fn hurry(&self, state: &mut State, target: u64) {
        if state.written.entries < target {
            self.wake_writer.notify_one();
        } else {
            state.is_sync_urgent = true;
            self.wake_syncer.notify_one();
        }
    }

    /// Wakes all callers that wait for an attempt to write or sync.
    fn notify_progress(&self, state: &mut MutexGuard<'_, State>) {
        self.progress.notify_all();
        // The tasks need the lock as soon as they run.
        MutexGuard::unlocked(state, || self.task_progress.notify_waiters());
    }

    /// Stores the result of an attempt. Every failure is counted, but only the first is logged until the next success.
    fn set_failure(&self, progress: &mut Progress, failure: Option<JournalFailure>) {
        let dir = self.dir.display();
        match (&progress.failure, &failure) {
            (None, Some(error)) => tracing::error!(%dir, %error, "failed to write the event journal; retrying"),
            (Some(_), None) => tracing::info!(%dir, "writing to the event journal has recovered"),
            _ => {}
        }
        if failure.is_some() {
            self.counters.journal_failed();
        }
        progress.failure = failure;
    }
}

impl State {
    fn progress(&mut self, stage: Stage) -> &mut Progress {
        match stage {
            Stage::Written => &mut self.written,
            Stage::Synced => &mut self.synced,
        }
    }

    fn failure(&self) -> Option<JournalFailure> {
        let has_lost = self.last_loss.is_some_and(|at| at.elapsed() < limits::MAX_WAIT);
        let failure = self.written.failure.as_ref().or(self.synced.failure.as_ref());
        failure.cloned().or(has_lost.then_some(JournalFailure::Dropped))
    }
}

#[cfg(test)]
mod tests;
