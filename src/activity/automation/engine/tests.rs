//! Runs engines against real journals, the real catalog and a scripted target.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use argosy_catalog::testing::LocalCatalog;
use argosy_model::catalog::limits::MAX_DEAD_LETTERS;
use argosy_model::catalog::tables::handler_cursors::DeadLetter;
use argosy_model::catalog::{Kind, ObjectKey, Transaction};
use argosy_model::clock::UnixMillis;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::JoinHandle;

use super::*;
use crate::BatchPolicy;

/// The cluster and the target of the handler `test`.
#[derive(Default)]
struct World {
    catalog: Mutex<LocalCatalog>,
    revisions: watch::Sender<u64>,
    adopted: Mutex<BTreeSet<JournalId>>,
    no_quorum: AtomicBool,
    target: Arc<Target>,
}

/// Accepts every batch, unless it is down or the batch has an event whose `reason` starts with `reject` or `fail`.
#[derive(Default)]
struct Target {
    is_down: AtomicBool,
    fails_all: AtomicBool,
    accepts_all: AtomicBool,
    attempts: AtomicUsize,
    received: Mutex<Vec<String>>,
}

impl Action for Arc<Target> {
    fn batch_policy(&self) -> BatchPolicy {
        let max_wait = Duration::ZERO;
        BatchPolicy {
            max_events: 4,
            max_wait,
        }
    }

    fn deliver<'a>(&'a mut self, events: &'a [Record]) -> BoxFuture<'a, Result<(), ActionError>> {
        self.attempts.fetch_add(1, SeqCst);
        let texts = events
            .iter()
            .map(|event| event.fields().unwrap().reason.unwrap_or_default().into_owned());
        let texts: Vec<_> = texts.collect();
        let result = if self.is_down.load(SeqCst) {
            Err(ActionError::temporary("down"))
        } else if self.fails_all.load(SeqCst) || texts.iter().any(|text| text.starts_with("fail")) {
            let message = "forbidden".to_owned();
            Err(ActionError::Failed { message, code: 403 })
        } else if !self.accepts_all.load(SeqCst) && texts.iter().any(|text| text.starts_with("reject")) {
            Err(ActionError::rejected("rejected"))
        } else {
            self.received.lock().extend(texts);
            Ok(())
        };
        Box::pin(async { result })
    }
}

impl Host for World {
    fn view(&self) -> Arc<View> {
        self.catalog.lock().view()
    }

    fn revisions(&self) -> watch::Receiver<u64> {
        self.revisions.subscribe()
    }

    fn adopted_journals(&self) -> BTreeSet<JournalId> {
        self.adopted.lock().clone()
    }

    fn commit(&self, operations: Vec<OperationalOp>) -> BoxFuture<'_, bool> {
        let has_quorum = !self.no_quorum.load(SeqCst);
        if has_quorum {
            self.apply(UnixMillis(0), |transaction| transaction.operational = operations);
        }
        Box::pin(async move { has_quorum })
    }

    fn unsealer(&self) -> Unsealer {
        Arc::new(|_, _| unreachable!())
    }

    fn build_action<'a>(
        &'a self,
        _: &'a ActionSpec,
        _: &'a ActionContext,
    ) -> BoxFuture<'a, Result<Box<dyn Action>, ActionError>> {
        Box::pin(async { Ok(Box::new(self.target.clone()) as Box<dyn Action>) })
    }
}

impl World {
    fn apply(&self, at: UnixMillis, fill: impl FnOnce(&mut Transaction)) {
        let mut transaction = Transaction::default();
        fill(&mut transaction);
        self.catalog.lock().apply(at, transaction);
        self.revisions.send_modify(|revision| *revision += 1);
    }
}

struct Fixture {
    dir: TempDir,
    clock: Clock,
    journal: Journal,
    journals: JournalStore,
    world: Arc<World>,
    running: Option<(Arc<Engine>, watch::Sender<bool>, JoinHandle<()>)>,
}

fn name() -> Name {
    Name::parse("test").unwrap()
}

fn event(text: &str) -> Event {
    let reason = text.to_owned();
    Event::NodeStopped { reason }
}

async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out: {what}");
        sleep(Duration::from_millis(2)).await;
    }
}

impl Fixture {
    fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let clock = Clock::fixed(UnixMillis(1_800_000_000_000));
        let journal = Journal::open(&dir.path().join("events"), "node-1", clock.clone()).unwrap();
        let journals = JournalStore::open(&journal, &dir.path().join("replicas")).unwrap();
        let world = Arc::default();
        let running = None;
        Self {
            dir,
            clock,
            journal,
            journals,
            world,
            running,
        }
    }

    fn start(&mut self) {
        let engine = Engine::new(EngineDeps {
            tracker: None,
            node: "node-1".to_owned(),
            journal: self.journal.clone(),
            journals: self.journals.clone(),
            cluster_clock: self.clock.clone(),
            system_clock: self.clock.clone(),
            local: Arc::default(),
            progress_file: self.dir.path().join("progress.json"),
        });
        let (stop, stopped) = watch::channel(false);
        let run = engine.clone().run(self.world.clone(), stopped);
        self.running = Some((engine, stop, tokio::spawn(async { run.await.unwrap() })));
    }

    async fn stop(&mut self) {
        let (_, stop, task) = self.running.take().unwrap();
        stop.send_replace(true);
        task.await.unwrap();
    }

    /// Puts the handler a second later. By default it receives the events of [`Self::record`].
    fn put(&self, fields: Value) {
        let action = json!({ "type": "webhook", "url": "https://example.org" });
        let mut spec = json!({ "filter": { "events": ["node-stopped"] }, "action": action });
        spec.as_object_mut()
            .unwrap()
            .extend(fields.as_object().unwrap().clone());
        let spec = Kind::EventHandler.deserialize_spec(&spec).unwrap();
        self.clock.set(UnixMillis(self.clock.now().0 + 1000));
        self.world
            .apply(self.clock.now(), |transaction| transaction.puts.push((name(), spec)));
    }

    fn operate(&self, operation: OperationalOp) {
        self.world
            .apply(self.clock.now(), |transaction| transaction.operational.push(operation));
    }

    fn change_letters(&self, change: fn(Vec<String>) -> HandlerOp, count: usize) {
        let handler = name();
        let change = change(self.letters().into_keys().take(count).collect());
        self.operate(OperationalOp::Handler { handler, change });
    }

    fn record(&self, texts: &str) {
        texts.split(' ').for_each(|text| self.journal.record(event(text)));
        self.journal.flush();
    }

    /// Adds a replica of another node's journal, from the record `first` on.
    fn replicate(&self, first: u64, texts: &str) -> JournalId {
        let id: JournalId = "node-2-000000000002".parse().unwrap();
        let mut head = self
            .journals
            .extent(&id)
            .map(|journal| journal.head)
            .unwrap_or_default();
        for (sequence, text) in (first..).zip(texts.split(' ')) {
            let body = json!({ "time": self.clock.now(), "event": "node-stopped", "reason": text });
            let record = Record::chained(&id, sequence, head, body.to_string().as_bytes());
            head = record.head();
            self.journals.append_replica(&id, &[record]).unwrap();
        }
        id
    }

    /// Asserts that the target receives exactly these events next.
    async fn expect(&self, texts: &str) {
        let received = &self.world.target.received;
        until(texts, || received.lock().len() >= texts.split(' ').count()).await;
        assert_eq!(std::mem::take(&mut *received.lock()).join(" "), texts);
    }

    fn report(&self) -> HandlerReport {
        let mut handlers = self.running.as_ref().unwrap().0.report().handlers;
        handlers.remove(&name()).unwrap_or_default()
    }

    fn cursor(&self, journal: &JournalId) -> Option<u64> {
        self.world.view().operational.handlers.positions[&name()]
            .cursors
            .get(journal.as_str())
            .copied()
    }

    fn letters(&self) -> BTreeMap<String, DeadLetter> {
        self.world
            .view()
            .operational
            .handlers
            .dead_letters(&name())
            .into_iter()
            .collect()
    }

    fn count(&self, event: &str) -> usize {
        self.journal.flush();
        let records = self
            .journals
            .reader(&self.journals.local(), 0)
            .read(usize::MAX, usize::MAX)
            .unwrap();
        records
            .iter()
            .filter(|record| record.fields().unwrap().event == event)
            .count()
    }
}

#[tokio::test]
async fn handler_starts_at_its_creation_and_keeps_its_position_until_deleted() {
    let mut node = Fixture::new();
    node.record("old");
    node.put(json!({}));
    // The node learns of the handler only after the event.
    node.record("a");
    node.start();
    node.expect("a").await;

    node.put(json!({ "enabled": false }));
    node.record("b c");
    until("backlog", || node.report().backlog == 2).await;
    node.operate(OperationalOp::Reset {
        is_restore: true,
        reason: "restored".to_owned(),
    });
    node.put(json!({ "max_attempts": 9 }));
    sleep(limits::REFRESH_INTERVAL * 5).await;
    assert!(node.world.target.received.lock().is_empty(), "delivered while paused");
    node.operate(OperationalOp::Resume);
    node.expect("b c").await;

    let kind = Kind::EventHandler;
    let name = name();
    node.world.apply(UnixMillis(0), |transaction| {
        transaction.deletes.push(ObjectKey { kind, name })
    });
    assert_eq!(node.world.view().operational.handlers, Default::default());
    node.record("between");
    node.put(json!({}));
    node.record("d");
    node.expect("d").await;
}

#[tokio::test]
async fn outage_loses_nothing_and_is_reported_once() {
    let mut node = Fixture::new();
    node.put(json!({}));
    node.world.target.is_down.store(true, SeqCst);
    node.start();
    node.record("a b c d e f");
    until("retries", || node.report().failures >= 3).await;
    node.clock.set(UnixMillis(node.clock.now().0 + 7000));
    let report = node.report();
    assert!(report.failing_since.is_some() && report.backlog >= 6, "{report:?}");
    assert_eq!(
        (report.lag_seconds, report.last_error.unwrap().message.as_str()),
        (7, "down")
    );

    node.world.target.is_down.store(false, SeqCst);
    node.expect("a b c d e f").await;
    until("commit", || node.cursor(&node.journals.local()) >= Some(6)).await;
    assert_eq!((node.count("handler-failed"), node.count("handler-recovered")), (1, 1));
    assert!(node.report().failing_since.is_none());
}

#[tokio::test]
async fn skipped_events_are_committed_lazily_and_at_shutdown() {
    let mut node = Fixture::new();
    node.put(json!({}));
    node.start();
    until("first cursor", || node.cursor(&node.journals.local()) == Some(0)).await;
    let revision = node.world.view().revision;
    node.journal.record(Event::NodeDrained);
    node.journal.flush();
    until("skipped", || node.report().backlog == 0).await;
    sleep(limits::COMMIT_INTERVAL * 3).await;
    assert_eq!(node.world.view().revision, revision);
    node.stop().await;
    assert_eq!(node.cursor(&node.journals.local()), Some(1));
}

#[tokio::test]
async fn restart_without_quorum_repeats_nothing_and_keeps_dead_letters() {
    let mut node = Fixture::new();
    node.put(json!({}));
    node.world.no_quorum.store(true, SeqCst);
    node.start();
    node.record("a reject b");
    node.expect("a b").await;
    node.stop().await;
    node.start();
    node.record("c");
    node.expect("c").await;
    assert!(node.letters().is_empty());
    node.world.no_quorum.store(false, SeqCst);
    until("dead letter", || node.letters().len() == 1).await;
}

#[tokio::test]
async fn dead_letters_are_retried_and_discarded() {
    let mut node = Fixture::new();
    node.put(json!({ "max_attempts": 2 }));
    node.record("reject-1 a reject-2 b c");
    node.start();
    node.expect("a b c").await;
    until("dead letters", || node.letters().len() == 2).await;

    node.change_letters(HandlerOp::Retry, 2);
    until("rejected again", || node.letters().values().all(|letter| !letter.retry)).await;
    node.change_letters(HandlerOp::Discard, 1);
    node.world.target.accepts_all.store(true, SeqCst);
    node.change_letters(HandlerOp::Retry, 1);
    node.expect("reject-2").await;
    until("list is empty", || node.letters().is_empty()).await;

    node.world.target.is_down.store(true, SeqCst);
    node.world.target.attempts.store(0, SeqCst);
    node.record("d");
    until("attempts used up", || node.letters().len() == 1).await;
    assert_eq!(node.world.target.attempts.load(SeqCst), 2);
    assert!(node.report().failing_since.is_some());
}

#[tokio::test]
async fn full_dead_letter_list_blocks_instead_of_dropping() {
    let mut node = Fixture::new();
    node.put(json!({}));
    node.record(&("reject ".repeat(MAX_DEAD_LETTERS + 1) + "last"));
    node.start();
    until("full", || {
        node.letters().len() == MAX_DEAD_LETTERS && node.report().failing_since.is_some()
    })
    .await;
    assert!(node.world.target.received.lock().is_empty());
    node.change_letters(HandlerOp::Discard, 1);
    node.expect("last").await;
}

#[tokio::test]
async fn rejected_report_of_a_dead_letter_is_not_reported() {
    let mut node = Fixture::new();
    node.put(json!({ "filter": {} }));
    node.start();
    node.record("reject");
    until("the event and its report", || node.letters().len() == 2).await;
    assert_eq!(node.count("handler-dead-letter"), 1);
}

#[tokio::test]
async fn adopted_journal_continues_from_the_committed_cursor_until_it_is_returned() {
    let mut node = Fixture::new();
    let other = node.replicate(1, "old");
    node.put(json!({}));
    node.replicate(2, "a b");
    node.start();
    node.world.adopted.lock().insert(other.clone());
    node.expect("a b").await;
    until("commit", || node.cursor(&other) == Some(3)).await;

    node.world.adopted.lock().clear();
    let state = node.running.as_ref().unwrap().0.handlers.lock()[&name()].clone();
    until("returned", || !state.lock().activity.journals.contains(&other)).await;
    node.replicate(4, "by-its-node c");
    advance(&node, &other, 4);
    node.world.adopted.lock().insert(other.clone());
    node.expect("c").await;
    until("commit", || node.cursor(&other) == Some(5)).await;
    advance(&node, &other, 1);
    assert_eq!(node.cursor(&other), Some(5), "the cursor moved back");
}

#[tokio::test]
async fn expired_events_are_reported() {
    let mut node = Fixture::new();
    node.put(json!({}));
    let other = node.replicate(11, "a");
    advance(&node, &other, 3);
    node.world.adopted.lock().insert(other);
    node.start();
    node.expect("a").await;
    assert_eq!((node.report().expired, node.count("handler-events-expired")), (7, 1));
}

/// Commits a cursor, as another node would.
fn advance(node: &Fixture, journal: &JournalId, cursor: u64) {
    let mut position = node.world.view().operational.handlers.positions[&name()].clone();
    position.cursors = BTreeMap::from([(journal.to_string(), cursor)]);
    let dead_letters = BTreeMap::new();
    let handler = name();
    let change = HandlerOp::Advance(Progress { position, dead_letters });
    node.operate(OperationalOp::Handler { handler, change });
}

#[tokio::test]
async fn event_that_keeps_failing_becomes_a_dead_letter() {
    let mut node = Fixture::new();
    node.put(json!({ "max_retry_delay": "10ms" }));
    node.record(&format!("{}b", "fail ".repeat(30)));
    node.start();
    node.expect("b").await;
    until("dead letters", || node.letters().len() == 30).await;
    node.record("c");
    node.expect("c").await;
}

#[tokio::test]
async fn outage_makes_no_dead_letters() {
    let mut node = Fixture::new();
    let target = node.world.target.clone();
    target.fails_all.store(true, SeqCst);
    node.put(json!({ "max_retry_delay": "10ms" }));
    node.record("a b c d e f");
    node.start();
    until("attempts", || target.attempts.load(SeqCst) > 30).await;
    target.fails_all.store(false, SeqCst);
    until("delivery", || target.received.lock().len() >= 6).await;
    target.received.lock().sort();
    node.expect("a b c d e f").await;
    assert!(node.letters().is_empty());
}

#[tokio::test]
async fn file_of_a_disabled_partner_waits_for_a_webhook_while_other_events_pass() {
    let mut node = Fixture::new();
    let acme = Name::parse("acme").unwrap();
    let set_enabled = |node: &Fixture, enabled: bool| {
        let spec = Kind::Partner.deserialize_spec(&json!({ "enabled": enabled })).unwrap();
        node.world.apply(node.clock.now(), |transaction| {
            transaction.puts.push((acme.clone(), spec))
        });
    };
    set_enabled(&node, false);
    node.put(json!({ "filter": { "events": ["file-found", "transfer-failed"] } }));

    let journal: JournalId = "node-2-000000000002".parse().unwrap();
    let partner_id = node.world.view().partners.get(&acme).unwrap().id;
    let mut head = argosy_events::Head::default();
    for (sequence, (event, text, is_of_partner)) in (1..).zip([
        ("file-found", "before", false),
        ("file-found", "held", true),
        ("transfer-failed", "notice", true),
        ("file-found", "after", false),
    ]) {
        let mut body = json!({
            "time": node.clock.now(), "event": event, "reason": text,
            "transfer": "t", "storage": "s", "path": "/a", "size": 1, "attempts": 1,
        });
        if is_of_partner {
            body["partner"] = json!(acme);
            body["partner_id"] = json!(partner_id);
        }

        let record = Record::chained(&journal, sequence, head, body.to_string().as_bytes());
        head = record.head();
        node.journals.append_replica(&journal, &[record]).unwrap();
    }
    node.world.adopted.lock().insert(journal);

    node.start();
    node.expect("before notice after").await;
    until("the event is listed", || node.letters().len() == 1).await;

    node.stop().await;
    node.start();
    node.put(json!({}));
    node.record("later");
    node.expect("later").await;

    set_enabled(&node, true);
    node.expect("held").await;
    until("the list is empty", || node.letters().is_empty()).await;
}
