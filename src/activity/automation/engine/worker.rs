//! The task of one handler.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use argosy_events::{Event, EventType, JournalExtent, JournalId, Record};
use argosy_model::catalog::limits::MAX_DEAD_LETTERS;
use argosy_model::catalog::tables::handler_cursors::DeadLetter;
use argosy_model::catalog::{EventHandler, Kind, Object, ObjectId, ObjectKey, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_node::supervisor::is_set;
use argosy_util::backoff;
use argosy_util::task::blocking;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::partners::{PartnerHolds, WAITING_REASON};
use super::probe::{Candidates, Overtakers, account_of};
use super::queue::{Entry, Queue};
use super::{Engine, Failure, HandlerState, Host, limits, parse_id};
use crate::actions::{Action, ActionError, BatchPolicy};
use crate::filter::Filter;

/// Applies while there is no action because it could not be built.
const NO_BATCHES: BatchPolicy = BatchPolicy {
    max_events: 1,
    max_wait: Duration::ZERO,
};

pub(super) struct Worker {
    engine: Arc<Engine>,
    host: Arc<dyn Host>,
    name: Name,
    /// The ID of the handler, once it has been configured.
    id: Option<ObjectId>,
    state: Arc<Mutex<HandlerState>>,
    /// The heads of the adopted journals that had no event since the handler's creation.
    finished: BTreeMap<JournalId, u64>,
    /// When `handler-failed` was last recorded, and whether `handler-recovered` is still to follow.
    reported: Option<(Instant, bool)>,
    overtakers: Overtakers,
}

/// The state that is discarded when the configuration changes.
struct Run {
    handler: Arc<Object<EventHandler>>,
    view: Arc<View>,
    /// The handler and everything that it refers to, with their revisions.
    dependencies: BTreeMap<ObjectKey, Option<u64>>,
    /// `None` if the handler is disabled or paused.
    filter: Option<Arc<Filter>>,
    action: Option<Box<dyn Action>>,
    queue: Queue,
    holds: PartnerHolds,
    /// Failures since the last success, which determine the delay.
    failures: u32,
    next_attempt: Instant,
    /// Whether the latest delivery failed, so that only another delivery can show a recovery.
    is_target_failing: bool,
    attempts: Option<Attempts>,
    /// When an event of each account and failure code last became a dead letter while others succeeded.
    suspects: BTreeMap<(String, i32), Instant>,
    /// The number of events to deliver one by one, after their batch was rejected.
    singles: usize,
}

/// The failed attempts for the first events of the queue.
struct Attempts {
    count: u32,
    /// The number of events that took part in all of them.
    events: usize,
    since: Instant,
    candidates: Candidates,
    /// The code of the latest failure, unless it looked like an outage.
    code: Option<i32>,
    /// The number of such failures since a later event was delivered, if one was.
    since_success: Option<u32>,
}

impl Run {
    fn is_current(&self, view: &View) -> bool {
        view.operational.pause.is_some() == self.view.operational.pause.is_some()
            && view.settings == self.view.settings
            && self
                .dependencies
                .iter()
                .all(|(key, revision)| view.revision_of(key) == *revision)
    }
}

impl Worker {
    pub fn new(engine: Arc<Engine>, host: Arc<dyn Host>, name: Name, state: Arc<Mutex<HandlerState>>) -> Self {
        Self {
            id: None,
            engine,
            host,
            name,
            state,
            finished: BTreeMap::new(),
            reported: None,
            overtakers: Overtakers::default(),
        }
    }

    /// Delivers events until `stop` is set or the handler is deleted.
    pub async fn run(mut self, mut stop: watch::Receiver<bool>) {
        let mut heads = self.engine.deps.journals.subscribe();
        while let Some(mut run) = self.configure() {
            let mut next_refresh = Instant::now();
            while run.is_current(&self.host.view()) {
                if is_set(&stop) {
                    return;
                }

                heads.mark_unchanged();
                if next_refresh <= Instant::now() {
                    self.refresh_journals(&mut run).await;
                    self.refresh_retries(&mut run).await;
                    next_refresh = Instant::now() + limits::REFRESH_INTERVAL;
                }

                let idle_until = self.step(&mut run, next_refresh).await;
                self.publish(&run);
                match idle_until {
                    Some(deadline) => tokio::select! {
                        () = sleep_until(deadline) => {}
                        Ok(()) = heads.changed(), if run.filter.is_some() => {}
                        _ = stop.changed() => {}
                    },
                    // An action may complete without waiting.
                    None => tokio::task::yield_now().await,
                }
            }
        }
    }

    /// Starts afresh with the latest configuration. Returns `None` if the handler has been deleted.
    fn configure(&mut self) -> Option<Run> {
        let view = self.host.view();
        let created = self.state.lock().progress.position.created;
        let position = view.operational.handlers.positions.get(&self.name)?;
        let handler = view.event_handlers.get(&self.name)?;
        if position.created != created {
            return None;
        }

        self.id = Some(handler.id);
        let kind = Kind::EventHandler;
        let name = self.name.clone();

        let mut dependencies = BTreeMap::new();
        let mut pending = vec![ObjectKey { kind, name }];
        while let Some(key) = pending.pop() {
            if dependencies.insert(key.clone(), view.revision_of(&key)).is_none() {
                pending.extend(
                    view.object(&key)
                        .into_iter()
                        .flat_map(|object| object.spec.references()),
                );
            }
        }

        let mut run = Run {
            handler: handler.clone(),
            view: view.clone(),
            dependencies,
            filter: None,
            action: None,
            queue: Queue::default(),
            holds: PartnerHolds::new(&handler.spec.action, self.engine.deps.tracker.clone()),
            failures: 0,
            next_attempt: Instant::now(),
            is_target_failing: false,
            attempts: None,
            suspects: BTreeMap::new(),
            singles: 0,
        };

        // Whether the new configuration works is not known yet.
        self.state.lock().activity.report.failing_since = None;
        if handler.spec.enabled && view.operational.pause.is_none() {
            match Filter::of(&handler.spec, &view) {
                Ok(filter) => run.filter = Some(Arc::new(filter)),
                Err(error) => self.fail(&mut run, error.within("filter"), None),
            }
        }

        Some(run)
    }

    /// Opens and closes adopted journals, and skips the events that another node has delivered.
    async fn refresh_journals(&mut self, run: &mut Run) {
        let view = self.host.view();
        let store = self.engine.deps.journals.clone();
        let committed = view.operational.handlers.positions.get(&self.name);
        let open = run.queue.cursors();

        let mut assigned = self.host.adopted_journals();
        assigned.insert(store.local());
        for journal in open.keys().filter(|journal| !assigned.contains(journal)) {
            run.queue.seek(journal, None);
            run.attempts = None;
        }

        let mut journals = store.journals();
        journals.retain(|journal| assigned.contains(&journal.id));
        for journal in journals {
            let key = journal.id.to_string();
            let own = self.state.lock().progress.position.cursors.get(&key).copied();
            let cursor = match own.max(committed.and_then(|position| position.cursors.get(&key).copied())) {
                Some(cursor) => Some(cursor),
                None => self.first_cursor(run, &journal).await,
            };
            if cursor > open.get(&journal.id).copied() {
                run.queue.seek(&journal.id, cursor);
                run.attempts = None;
            }
        }

        self.state.lock().activity.journals = assigned;
    }

    /// Returns the last event of `journal` before the handler's creation, or `None` if that is not known yet.
    ///
    /// The time decides, and not the moment at which this node learns of the handler, which may be much later.
    async fn first_cursor(&mut self, run: &mut Run, journal: &JournalExtent) -> Option<u64> {
        if self.finished.get(&journal.id) == Some(&journal.head.sequence) {
            return None;
        }
        let engine = self.engine.clone();
        let deps = &engine.deps;
        let created = self.state.lock().progress.position.created.at;
        let start = UnixMillis(created.0 + (deps.system_clock.now().0 - deps.cluster_clock.now().0));
        let store = deps.journals.clone();
        let id = journal.id.clone();
        match blocking(move || store.sequence_before(&id, start)).await.flatten() {
            // A replica that is still being copied may lack more events from before the creation.
            Ok(cursor) if cursor >= journal.head.sequence && journal.id != deps.journals.local() => {
                self.finished.insert(journal.id.clone(), journal.head.sequence);
                None
            }
            Ok(cursor) => Some(cursor.max(journal.first.saturating_sub(1))),
            Err(error) => {
                self.fail(run, format_args!("failed to read the journal: {error}"), None);
                None
            }
        }
    }

    /// Queues the dead letters that an administrator wants retried, if this node delivers their journals.
    async fn refresh_retries(&mut self, run: &mut Run) {
        // Read before the view, because a commit moves dead letters from here to there.
        let uncommitted: BTreeSet<String> = self.state.lock().progress.dead_letters.keys().cloned().collect();
        let letters = self.host.view().operational.handlers.dead_letters(&self.name);
        let is_requested = |id: &str| letters.get(id).is_some_and(|letter| letter.retry) && !uncommitted.contains(id);
        run.queue.retain_retries(is_requested);

        let queued = run.queue.entries().iter().take_while(|entry| entry.is_retry);
        let queued: BTreeSet<String> = queued.map(|entry| entry.record.id().to_owned()).collect();
        let journals = self.state.lock().activity.journals.clone();

        run.holds.refresh(&self.host.view());

        let mut missing = Vec::new();
        for id in letters.keys().filter(|id| is_requested(id) && !queued.contains(*id)) {
            if run.holds.contains(id) {
                continue;
            }
            let place = parse_id(id).filter(|(journal, _)| journals.contains(journal) && run.filter.is_some());
            missing.extend(place.map(|place| (place, id.clone())));
        }
        missing.sort();

        for (_, id) in missing {
            match self.engine.find_event(&id).await {
                Ok(Some(record)) if run.filter.as_ref().is_some_and(|filter| filter.permits(&record)) => {
                    run.queue.push_retry(record)
                }
                Ok(_) => self.put_dead_letter(&id, "the event is no longer in the audit log"),
                Err(error) => self.put_dead_letter(&id, format_args!("failed to read the journal: {error}")),
            }
            run.attempts = None;
            run.next_attempt = Instant::now();
        }
    }

    /// Reads and delivers once. Returns until when, at most `latest`, there is nothing to do unless events arrive.
    async fn step(&mut self, run: &mut Run, latest: Instant) -> Option<Instant> {
        let Some(filter) = run.filter.clone() else {
            return Some(latest);
        };

        if run.action.is_none() && run.next_attempt <= Instant::now() {
            let host = self.host.clone();
            let views = Arc::new(move || host.view());
            let context = self
                .engine
                .context(&self.name, run.view.clone(), views, self.host.unsealer());
            let built = self.host.build_action(&run.handler.spec.action, &context).await;
            match built {
                Ok(action) => run.action = Some(action),
                Err(error) => self.fail(run, error, None),
            }
        }

        let policy = run.action.as_ref().map_or(NO_BATCHES, |action| action.batch_policy());
        if !run.queue.is_full(policy.max_events) {
            let filled = run.queue.fill(&self.engine.deps.journals, &filter).await;
            for (journal, range) in filled.expired {
                let (first, last) = range.into_inner();
                tracing::error!(%journal, first, last, "events expired before the handler reached them");
                self.state.lock().activity.report.expired += last - first + 1;
                let handler = self.name.clone();
                let journal = journal.to_string();
                self.record(Event::HandlerEventsExpired {
                    handler,
                    journal,
                    first,
                    last,
                });
            }

            match filled.error {
                _ if !run.queue.entries().is_empty() => {}
                Some(error) => self.fail(run, format_args!("failed to read the journal: {error}"), None),
                None if run.failures > 0 && run.action.is_some() && !run.is_target_failing => self.recover(run),
                None => {}
            }
            if filled.has_more && !run.queue.is_full(policy.max_events) {
                return None;
            }
        }

        let waiting = run.queue.entries().len();
        self.overtakers.skip(&mut run.queue);
        if run.queue.entries().len() < waiting {
            self.publish(run);
            self.state.lock().has_delivered = true;
            return None;
        }

        if run.action.is_none() {
            return Some(latest);
        }
        let Some(first) = run.queue.entries().front() else {
            return Some(latest);
        };

        let is_complete = run.queue.is_full(policy.max_events) || run.singles > 0 || first.is_retry;
        let due = run
            .next_attempt
            .max(first.queued + if is_complete { Duration::ZERO } else { policy.max_wait });
        let delay = run.action.as_ref().map_or(Duration::ZERO, |action| action.delay());
        let due = due.max(Instant::now() + delay);
        if due > Instant::now() {
            return Some(due.min(latest));
        }

        // Each delivery can add dead letters to the audit log.
        if !self.engine.deps.journal.admits_handler(&self.name) {
            return Some(latest);
        }

        if run.is_current(&self.host.view()) {
            self.publish(run);
            // A retry has the same events, so that the target can recognize it by the ID of the batch.
            let max_events = run
                .attempts
                .as_ref()
                .map_or(policy.max_events.max(1), |attempts| attempts.events);
            let max_events = if run.singles > 0 { 1 } else { max_events };
            self.attempt(run, max_events).await;
        }

        None
    }

    /// Passes up to `max_events` events to the action, and handles the result.
    async fn attempt(&mut self, run: &mut Run, max_events: usize) {
        let mut batch: Vec<Record> = run
            .queue
            .entries()
            .iter()
            .take(max_events)
            .take_while(|entry| !self.overtakers.contains(&entry.record))
            .map(|entry| entry.record.clone())
            .collect();

        match self.first_held(run, &batch).await {
            Some(0) => return self.set_aside(run),
            Some(index) => batch.truncate(index),
            None => {}
        }

        let Some(action) = &mut run.action else { return };
        let result = action.deliver(&batch).await;
        #[cfg(feature = "injected-bugs")]
        let result = if argosy_model::injected_bugs::is_active(argosy_model::injected_bugs::Bug::CursorBeforeDelivery) {
            Ok(())
        } else {
            result
        };

        match result {
            Ok(()) => {
                let mut state = self.state.lock();
                for entry in batch
                    .iter()
                    .filter_map(|_| run.queue.pop())
                    .filter(|entry| entry.is_retry)
                {
                    state.progress.dead_letters.insert(entry.record.id().to_owned(), None);
                }
                state.activity.report.delivered += batch.len() as u64;
                drop(state);

                run.attempts = None;
                run.singles = run.singles.saturating_sub(1);
                self.recover(run);
            }
            Err(ActionError::Rejected { .. }) if batch.len() > 1 => {
                run.attempts = None;
                run.singles = batch.len();
                return;
            }
            Err(ActionError::Rejected { message }) if !self.has_room(run, 1) => {
                let message = format!("the dead-letter list is full; retry or discard its events: {message}");
                if !self.handle_failure(run, &batch, ActionError::failed(0, message)).await {
                    return;
                }
            }
            Err(ActionError::Rejected { message } | ActionError::Partial { message }) => {
                self.give_up(run, batch.len(), &message);
                self.note_error(&message);
                self.recover(run);
            }
            Err(error) => {
                if !self.handle_failure(run, &batch, error).await {
                    return;
                }
            }
        }

        self.publish(run);
        self.state.lock().has_delivered = true;
    }

    /// Returns the index of the first event that waits for a disabled partner.
    async fn first_held(&self, run: &mut Run, batch: &[Record]) -> Option<usize> {
        let view = self.host.view();
        for (index, record) in batch.iter().enumerate() {
            if run.holds.must_wait(record, &view).await {
                return Some(index);
            }
        }
        None
    }

    /// Lists the first event as a dead letter that is to be retried, so that later events pass it while its partner is
    /// disabled. If the list is full, they all wait.
    fn set_aside(&mut self, run: &mut Run) {
        if !self.has_room(run, 1) {
            let message = format!("the dead-letter list is full, and the next event {WAITING_REASON}");
            return self.fail(run, message, None);
        }
        let Some(entry) = run.queue.pop() else { return };

        if !entry.is_retry {
            let letter = DeadLetter {
                failed_at: self.engine.deps.cluster_clock.now(),
                error: WAITING_REASON.to_owned(),
                retry: true,
            };
            let id = entry.record.id().to_owned();
            self.state.lock().progress.dead_letters.insert(id, Some(letter));
        }

        run.attempts = None;
        run.singles = run.singles.saturating_sub(1);
        self.publish(run);
        self.state.lock().has_delivered = true;
    }

    /// Decides what follows a failed attempt for `batch`. Returns whether its events have become dead letters.
    async fn handle_failure(&mut self, run: &mut Run, batch: &[Record], error: ActionError) -> bool {
        let (code, retry_after) = match error {
            ActionError::Failed { code, .. } => (Some(code), None),
            ActionError::Temporary { retry_after, .. } => (None, retry_after),
            _ => (None, None),
        };
        let mut attempts = run.attempts.take().unwrap_or_else(|| Attempts {
            count: 0,
            events: batch.len(),
            since: Instant::now(),
            candidates: Candidates::new(&run.queue),
            code,
            since_success: None,
        });
        attempts.since_success = if attempts.code == code {
            attempts.since_success.map(|count| count + 1)
        } else {
            None
        };
        attempts.count = attempts.count.saturating_add(1);
        attempts.events = batch.len();
        attempts.code = code;
        run.is_target_failing = true;
        if run.handler.spec.max_attempts.is_some_and(|max| attempts.count >= max) && self.has_room(run, batch.len()) {
            self.give_up(run, batch.len(), &error.to_string());
            self.fail(run, error, retry_after);
            return true;
        }

        // An account that causes many such events must not delay the others for each of them.
        let account = batch.first().map(account_of).unwrap_or_default();
        run.suspects.retain(|_, at| at.elapsed() < limits::SUSPICION_TIME);
        let suspect = code.map(|code| (account, code));
        let is_suspect = suspect
            .as_ref()
            .is_some_and(|suspect| run.suspects.contains_key(suspect));
        let is_retry = run.queue.entries().front().is_some_and(|entry| entry.is_retry);
        let is_bad = attempts.since_success >= Some(limits::ATTEMPTS_AFTER_PROBE)
            || is_suspect && !self.overtakers.is_empty()
            || is_retry && code.is_some();
        if is_bad {
            if !is_retry {
                run.suspects.extend(suspect.zip(Some(Instant::now())));
            }
            if batch.len() > 1 {
                run.singles = batch.len();
                return false;
            }
            self.give_up(run, 1, &error.to_string());
            self.note_error(error);
            self.recover(run);
            return true;
        }

        let is_due = match code {
            Some(_) => is_suspect || attempts.count >= limits::ATTEMPTS_BEFORE_PROBE,
            None if retry_after.is_some() && attempts.count < limits::ATTEMPTS_BEFORE_PROBE => false,
            None => attempts.since.elapsed() >= limits::OUTAGE_BEFORE_PROBE,
        };
        if is_due && attempts.since_success.is_none() && self.probe(run, &mut attempts.candidates).await {
            attempts.since_success = Some(0);
            run.failures = 0;
        } else {
            self.fail(run, error, retry_after);
        }
        run.attempts = Some(attempts);
        false
    }

    /// Tries later events, and returns whether the target accepted one.
    async fn probe(&mut self, run: &mut Run, candidates: &mut Candidates) -> bool {
        let has_room = self.has_room(run, 1);
        let (Some(action), Some(filter), Some(first)) = (&mut run.action, &run.filter, run.queue.entries().front())
        else {
            return false;
        };

        let deadline = Instant::now() + limits::MAX_PROBE_TIME;
        for _ in (0..limits::MAX_PROBES).take_while(|_| Instant::now() < deadline) {
            let Some(record) = candidates.next(&self.engine.deps.journals, filter).await else {
                break;
            };
            if record == first.record || self.overtakers.contains(&record) {
                continue;
            }

            let view = self.host.view();
            if run.holds.must_wait(&record, &view).await {
                continue;
            }

            match action.deliver(std::slice::from_ref(&record)).await {
                Ok(()) => self.state.lock().activity.report.delivered += 1,
                Err(ActionError::Partial { message }) => self.report_dead_letter(&record, &message, has_room),
                Err(ActionError::Temporary { .. }) => break,
                Err(_) => continue,
            }
            self.overtakers.add(&record);
            return true;
        }

        false
    }

    /// Returns whether the first `count` events fit into the list of dead letters.
    fn has_room(&self, run: &Run, count: usize) -> bool {
        let uncommitted = self.state.lock().progress.dead_letters.values().flatten().count();
        let listed = uncommitted + self.host.view().operational.handlers.dead_letters(&self.name).len();
        let new = run
            .queue
            .entries()
            .iter()
            .take(count)
            .filter(|entry| !entry.is_retry)
            .count();
        let tenant_room = self.host.view().tenant_dead_letter_room(&self.name);
        let fits_tenant = tenant_room.is_none_or(|room| uncommitted + new <= room);
        new == 0 || fits_tenant && listed + new <= MAX_DEAD_LETTERS
    }

    /// Turns the first `count` events into dead letters. If the list is full, only the audit log names them.
    fn give_up(&mut self, run: &mut Run, count: usize, error: &str) {
        for _ in 0..count {
            let is_listed = self.has_room(run, 1);
            let Some(Entry { record, .. }) = run.queue.pop() else {
                break;
            };
            self.report_dead_letter(&record, error, is_listed);
            run.attempts = None;
            run.singles = run.singles.saturating_sub(1);
        }
    }

    fn report_dead_letter(&self, record: &Record, error: &str, is_listed: bool) {
        if is_listed {
            self.put_dead_letter(record.id(), error);
        }
        // Reporting the rejection of such a report would never end.
        if record
            .fields()
            .is_ok_and(|fields| fields.event != EventType::HandlerDeadLetter.name())
        {
            let handler = self.name.clone();
            let event_id = record.id().to_owned();
            let reason = error.to_owned();
            self.record(Event::HandlerDeadLetter {
                handler,
                event_id,
                reason,
            });
        }
    }

    fn put_dead_letter(&self, id: &str, error: impl Display) {
        let letter = DeadLetter {
            failed_at: self.engine.deps.cluster_clock.now(),
            error: truncate(error),
            retry: false,
        };
        self.state
            .lock()
            .progress
            .dead_letters
            .insert(id.to_owned(), Some(letter));
    }

    fn note_error(&self, error: impl Display) {
        let at = self.engine.deps.cluster_clock.now();
        let message = truncate(error);
        let report = &mut self.state.lock().activity.report;
        report.failures += 1;
        report.last_error = Some(Failure { at, message });
    }

    /// Records a failure, and delays the next attempt.
    fn fail(&mut self, run: &mut Run, error: impl Display, retry_after: Option<Duration>) {
        run.failures = run.failures.saturating_add(1);
        let delay = backoff::delay(
            limits::FIRST_RETRY_DELAY,
            run.handler.spec.max_retry_delay.0,
            run.failures,
        );
        let requested = retry_after.unwrap_or_default().min(limits::MAX_RETRY_AFTER);
        run.next_attempt = Instant::now() + delay.max(requested);
        self.note_error(&error);
        let now = self.engine.deps.cluster_clock.now();
        self.state.lock().activity.report.failing_since.get_or_insert(now);
        if self
            .reported
            .is_none_or(|(at, is_open)| !is_open && at.elapsed() >= limits::FAILURE_EVENT_INTERVAL)
        {
            self.reported = Some((Instant::now(), true));
            let handler = self.name.clone();
            let reason = truncate(error);
            tracing::warn!(error = reason, "event handler failed; will retry");
            self.record(Event::HandlerFailed { handler, reason });
        }
    }

    fn recover(&mut self, run: &mut Run) {
        run.failures = 0;
        run.is_target_failing = false;
        run.next_attempt = Instant::now();
        self.state.lock().activity.report.failing_since = None;
        if let Some((at, true)) = self.reported {
            self.reported = Some((at, false));
            tracing::info!("event handler recovered");
            let handler = self.name.clone();
            self.record(Event::HandlerRecovered { handler });
        }
    }

    /// Makes the cursors and the lag visible to the engine.
    fn publish(&self, run: &Run) {
        let max_wait = run
            .action
            .as_ref()
            .map_or(NO_BATCHES, |action| action.batch_policy())
            .max_wait;
        let max_wait = i64::try_from(max_wait.as_millis()).unwrap_or(i64::MAX);
        let oldest = run.queue.entries().iter().find(|entry| !entry.is_retry);
        let oldest = oldest.and_then(|entry| entry.record.time());
        let mut state = self.state.lock();
        state.activity.due = oldest.map(|time| UnixMillis(time.0.saturating_add(max_wait)));
        for (journal, cursor) in run.queue.cursors() {
            state.progress.position.cursors.insert(journal.to_string(), cursor);
        }
    }

    fn record(&self, event: Event) {
        self.engine.deps.journal.record_for(self.id, event);
    }
}

fn truncate(error: impl Display) -> String {
    error.to_string().chars().take(limits::MAX_ERROR_CHARS).collect()
}
