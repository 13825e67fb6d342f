//! Tests of the engine against POSIX folders. The replicated state is a map whose commits a test can intercept.

mod bulk;
mod disabled_partners;
mod groups;
mod idle;
mod jobs;
mod loops;
mod partner;
mod pauses;
mod quiet;
mod releases;
mod repeats;
mod server;
mod troubles;
mod writers;

use std::collections::BTreeMap;
use std::fs;

use argosy_api::transfers::{FileAction, FileState, RecordedFile, RunSummary, TransferCommand, TransferReply};
use argosy_automation::scan::Scanners;
use argosy_automation::script::ScriptPolicy;
use argosy_events::Journal;
use argosy_events::metrics::Metrics;
use argosy_events::tracking::{FileCopy, LocationRole, NotIndexed, Placement, TrackedFile, TrackedFiles, Tracking};
use argosy_model::catalog::testing::object;
use argosy_model::catalog::{Object, Storage};
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_storage::posix::Faults;
use argosy_util::task::dyn_async;
use argosy_vfs::VfsHooks;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::JoinHandle;

use self::server::Server;

use super::queue::Work;
use super::*;
use crate::select::SourceFile;
use crate::steps::PipelineParts;

/// What becomes of a commit.
#[derive(Clone, Copy, PartialEq)]
enum Commit {
    Succeeds,
    Fails,
    LosesReply,
}

type Rows = Arc<Mutex<BTreeMap<String, String>>>;
type Changes = Vec<(String, Option<String>)>;
type Intercept = Box<dyn FnMut(&Changes) -> Commit + Send>;

struct MapStore(Rows, Mutex<Intercept>, Arc<Mutex<Arc<View>>>, Clock);

#[dyn_async]
impl StateStore for MapStore {
    fn feature_level(&self) -> u32 {
        argosy_model::catalog::feature_level::NEWEST
    }

    async fn list(&self, prefix: &str, from: &str, limit: usize) -> Result<Vec<(String, Vec<u8>)>, StateError> {
        let rows = self.0.lock();
        let rows = rows
            .range(from.to_owned()..)
            .take_while(|row| row.0.starts_with(prefix));
        Ok(rows
            .take(limit)
            .map(|(key, value)| (key.clone(), value.clone().into()))
            .collect())
    }

    async fn store(&self, changes: Changes, delivered: Vec<DeliveredChange>) -> Result<(), StateError> {
        let commit = (*self.1.lock())(&changes);
        if commit != Commit::Fails {
            for change in delivered {
                let mut view = self.2.lock();
                let files = &mut Arc::make_mut(&mut view).operational.delivered;
                files.apply(&change, self.3.now(), &mut Vec::new());
            }
            for (key, value) in changes {
                match value {
                    Some(value) => self.0.lock().insert(key, value),
                    None => self.0.lock().remove(&key),
                };
            }
        }
        if commit == Commit::Succeeds {
            Ok(())
        } else {
            Err("injected".into())
        }
    }
}

struct Alice(PathBuf);

#[dyn_async]
impl Tracker for Alice {
    fn observe(&self, _: &Event) {}

    async fn find(&self, location: &StoragePath) -> Option<Placement> {
        let size = std::fs::metadata(self.0.join(format!("{}{}", location.storage, location.path)))
            .ok()?
            .len();
        let copy = FileCopy {
            location: location.clone(),
            role: LocationRole::Uploaded,
            size,
            since: Clock::system().now(),
        };
        Some(Placement {
            tracking: Tracking::generate(copy.since, "alice".to_owned(), None)?,
            copy,
            renamed_from: None,
        })
    }

    async fn find_below(&self, _: &StoragePath, _: usize) -> Vec<Placement> {
        Vec::new()
    }

    async fn sent_by(&self, _: argosy_model::catalog::ObjectId, _: Option<&str>) -> Option<TrackedFiles> {
        None
    }

    async fn file(&self, _: &str) -> Result<Option<TrackedFile>, NotIndexed> {
        Ok(None)
    }

    async fn find_since(&self, location: &StoragePath, _: UnixMillis) -> Result<Option<Placement>, NotIndexed> {
        Ok(self.find(location).await)
    }

    async fn former_owners(&self, _: &Placement) -> Result<Vec<argosy_model::catalog::ObjectId>, NotIndexed> {
        Err(NotIndexed)
    }

    async fn sending_partners(&self, _: Vec<String>) -> Vec<argosy_model::catalog::ObjectId> {
        Vec::new()
    }
}

/// The transfer `t` from `/in` to `/out` of the storage `files`. The folder of the storage `other` is missing at first.
struct Fixture {
    folder: TempDir,
    node: Arc<TransferNode>,
    view: Arc<Mutex<Arc<View>>>,
    revision: watch::Sender<u64>,
    spec: Value,
    rows: Rows,
    events: Arc<Mutex<Vec<Event>>>,
    token: u64,
}

type Running = (Arc<TransferRun>, JoinHandle<Result<(), StateError>>);

fn name(text: &str) -> Name {
    Name::parse(text).unwrap()
}

fn path(text: &str) -> VirtualPath {
    VirtualPath::parse(text.as_bytes()).unwrap()
}

async fn eventually(description: &str, mut is_met: impl FnMut() -> bool) {
    let started = Instant::now();
    while !is_met() {
        assert!(started.elapsed() < Duration::from_mins(2), "timed out: {description}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

async fn files(
    run: &TransferRun,
    state: Option<FileState>,
    after: Option<String>,
) -> (Vec<RecordedFile>, Option<String>) {
    match run
        .execute(TransferCommand::List {
            state,
            after,
            limit: 200,
        })
        .await
        .unwrap()
    {
        TransferReply::Files(page) => (page.files, page.next),
        other => panic!("{other:?}"),
    }
}

async fn change(run: &TransferRun, action: FileAction, file: &str) {
    let paths = vec![path(file)];
    let reply = run
        .execute(TransferCommand::Change {
            action,
            paths,
            actor: None,
        })
        .await;
    assert!(matches!(reply, Ok(TransferReply::Changed(1))), "{reply:?}");
}

/// Starts a manual run and waits for its end.
async fn run_once(run: &TransferRun) -> RunSummary {
    let started = Instant::now();
    run.status.forget_last_run();
    while let Err(error) = run.execute(TransferCommand::Run).await {
        assert!(started.elapsed() < Duration::from_secs(30), "{error}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    eventually("the end of the run", || run.report().last_run.is_some()).await;
    run.report().last_run.unwrap()
}

impl Fixture {
    fn new(fields: Value) -> Self {
        Self::with_servers(fields, &[], Clock::system())
    }

    /// Adds a remote storage for each of `servers`, with its name and its settings.
    fn with_servers(fields: Value, servers: &[(&str, &Server, Value)], clock: Clock) -> Self {
        Faults::skip_fsync();
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir_all(folder.path().join("files/in")).unwrap();
        let mut view = View::default();
        for storage in ["files", "other"] {
            view.storages.insert(
                name(storage),
                object(storage, Storage::in_folder(folder.path().join(storage))),
            );
        }
        let mut by_name = BTreeMap::new();
        for (storage, server, settings) in servers {
            let mut spec = json!({"type": "sftp", "host": storage, "username": "partner"});
            spec.as_object_mut()
                .unwrap()
                .extend(settings.as_object().unwrap().clone());
            view.storages
                .insert(name(storage), object(storage, serde_json::from_value(spec).unwrap()));
            by_name.insert(name(storage), Server::clone(server));
        }
        let view = Arc::new(Mutex::new(Arc::new(view)));
        let events = Arc::new(Mutex::new(Vec::new()));
        let current = view.clone();
        let recorded = events.clone();
        let views: ViewSource = Arc::new(move || current.lock().clone());
        let record: Arc<dyn Fn(Event) + Send + Sync> = Arc::new(move |event| recorded.lock().push(event));
        let spool_dir = folder.path().join("spool");
        let (revision, revisions) = watch::channel(0);
        let pipeline = Pipeline::new(PipelineParts {
            spool_dir: spool_dir.clone(),
            scanners: Scanners::new(ScriptPolicy::default(), &Metrics::default()),
            scripts: ScriptPolicy::default(),
            unsealer: Arc::new(|_, sealed| Box::pin(async { Ok(sealed.into()) })),
            record: record.clone(),
        });
        let hooks = VfsHooks {
            remote_factory: Some(Box::new(move |storage, environment| {
                by_name[&storage.name].backend(&storage.spec, environment)
            })),
            ..VfsHooks::default()
        };
        let vfs = Vfs::new(views.clone(), clock.clone(), Journal::default(), 1, hooks);
        let wakeups = Wakeups::new(views.clone(), clock.clone());
        tokio::spawn(wakeups.clone().run(revisions.clone()));
        let node = Arc::new(TransferNode {
            wakeups,
            as2: None,
            mailer: None,
            watcher: Arc::default(),
            journal: argosy_events::Journal::default(),
            cluster: "test".to_owned(),
            vfs,
            tracker: Arc::new(Alice(folder.path().to_owned())),
            views,
            revisions,
            clock,
            pipeline: pipeline.unwrap(),
            spool_dir,
            undelivered_dir: folder.path().join("undelivered"),
            record,
        });
        let spec = json!({
            "source": {"storage": "files", "path": "/in", "stable_for": "0"},
            "destinations": [{"storage": "files", "path": "/out"}],
            "after": "delete",
            "retry": {"max_attempts": 2, "delay": "5ms"},
        });
        let mut fixture = Self {
            folder,
            node,
            view,
            revision,
            spec,
            rows: Rows::default(),
            events,
            token: 0,
        };
        fixture.edit(fields);
        fixture
    }

    /// Replaces top-level fields of the transfer.
    fn edit(&mut self, fields: Value) {
        self.spec
            .as_object_mut()
            .unwrap()
            .extend(fields.as_object().unwrap().clone());
        if self.spec["source"]["linger"].is_null() {
            self.spec["source"]["linger"] = "0".into();
        }
        let mut view = View::clone(&self.view.lock());
        view.revision += 1;
        let spec: Transfer = serde_json::from_value(self.spec.clone()).unwrap();
        let transfer = Object {
            revision: view.revision,
            ..Object::clone(&object("t", spec))
        };
        view.transfers.insert(name("t"), Arc::new(transfer));
        *self.view.lock() = Arc::new(view);
        self.revision.send_modify(|revision| *revision += 1);
    }

    fn start(&mut self) -> Running {
        self.start_with(Box::new(|_| Commit::Succeeds))
    }

    fn start_with(&mut self, intercept: Intercept) -> Running {
        self.token += 1;
        // The commit of the secret is not one of those that tests count.
        self.rows.lock().insert(SECRET_KEY.to_owned(), "1".to_owned());
        let store = Box::new(MapStore(
            self.rows.clone(),
            intercept.into(),
            self.view.clone(),
            self.node.clock.clone(),
        ));
        let (run, work) = TransferRun::new(self.node.clone(), name("t"), self.token, store);
        (run, tokio::spawn(work))
    }

    fn path(&self, path: &str) -> PathBuf {
        self.folder.path().join(path)
    }

    fn write(&self, path: &str, content: &str) {
        fs::create_dir_all(self.path(path).parent().unwrap()).unwrap();
        fs::write(self.path("new"), content).unwrap();
        fs::rename(self.path("new"), self.path(path)).unwrap();
    }

    /// Returns `NAME=CONTENT` for each file in a folder, sorted.
    fn read(&self, folder: &str) -> Vec<String> {
        let entries = fs::read_dir(self.path(folder)).into_iter().flatten().flatten();
        let describe = |entry: fs::DirEntry| {
            Some(format!(
                "{}={}",
                entry.file_name().display(),
                fs::read_to_string(entry.path()).ok()?
            ))
        };
        let mut files: Vec<_> = entries.filter_map(describe).collect();
        files.sort();
        files
    }

    /// Removes and returns the files of a folder, as a consumer would.
    fn collect(&self, folder: &str) -> Vec<String> {
        let files = self.read(folder);
        for file in &files {
            fs::remove_file(self.path(folder).join(file.split_once('=').unwrap().0)).unwrap();
        }
        files
    }

    fn records(&self) -> usize {
        self.rows.lock().keys().filter(|key| key.starts_with("file/")).count()
    }

    fn count(&self, event: &str) -> usize {
        self.events.lock().iter().filter(|found| found.name() == event).count()
    }
}

#[tokio::test]
async fn successor_publishes_once_whichever_commit_fails() {
    let destinations = json!([{"storage": "files", "path": "/out"}, {"storage": "files", "path": "/copy"}]);
    // Each destination commits a reservation and a preparation. The delivery and the removal follow.
    for (failing, failure) in (1..=6).flat_map(|number| [(number, Commit::Fails), (number, Commit::LosesReply)]) {
        let mut fixture =
            Fixture::new(json!({"destinations": destinations, "after": "archive", "archive": {"path": "/old"}}));
        fixture.write("files/in/a", "1");
        let mut commits = 0;
        let (_, first) = fixture.start_with(Box::new(move |_| {
            commits += 1;
            if commits == failing { failure } else { Commit::Succeeds }
        }));
        first.await.unwrap().unwrap_err();
        let folders = ["files/out", "files/copy", "files/old"];
        let before = folders.map(|folder| fixture.collect(folder));

        let (run, _second) = fixture.start();
        run_once(&run).await;
        for (folder, before) in folders.into_iter().zip(before) {
            assert_eq!(
                [before, fixture.collect(folder)].concat(),
                ["a=1"],
                "{folder}, commit {failing}"
            );
        }
        assert_eq!(
            (fixture.read("files/in"), fixture.records()),
            (vec![], 0),
            "commit {failing}"
        );
    }
}

#[tokio::test]
async fn default_archive_is_on_our_storage_and_is_not_taken_again() {
    let clock = Clock::fixed(UnixMillis::from_rfc3339("2127-01-31T23:00:00Z").unwrap());
    let partner = Server::new(clock.clone());
    partner.create("in/a", "1");
    for (storage, source, destination) in [("files", "/", "other"), ("partner", "/in", "files")] {
        let fields = json!({
            "source": {"storage": storage, "path": source, "recursive": storage == "files", "stable_for": "0"},
            "destinations": [{"storage": destination, "path": "/out"}],
            "after": "archive",
            "trigger": {"manual": true},
        });
        let mut fixture = Fixture::with_servers(fields, &[("partner", &partner, json!({}))], clock.clone());
        fs::create_dir(fixture.path("other")).unwrap();
        fixture.write("files/a", "1");
        let (run, _work) = fixture.start();
        assert_eq!(run_once(&run).await.files, 1, "{storage}");
        let kept = fixture.read(&format!("files/.argosy-archive/2127-01-31/@-/{storage}{source}"));
        assert!(
            matches!(&kept[..], [file] if file.ends_with(".delivered.-.a=1")),
            "{kept:?}"
        );
        clock.set(UnixMillis(clock.now().0 + 1000));
        assert_eq!(run_once(&run).await.files, 0, "{storage}");
        assert_eq!(fixture.read(&format!("{destination}/out")), ["a=1"]);
    }
    assert!(partner.disk().files.is_empty());
}

#[tokio::test]
async fn source_that_is_replaced_at_any_commit_is_not_lost() {
    for (after, replacing) in ["delete", "keep"]
        .into_iter()
        .flat_map(|after| (1..=3).map(move |number| (after, number)))
    {
        let destinations = json!([{"storage": "files", "path": "/out", "overwrite": "replace"}]);
        let mut fixture = Fixture::new(json!({"destinations": destinations, "after": after}));
        fixture.write("files/in/a", "1");
        fixture.write("next", "22");
        let next = fixture.path("next");
        let source = fixture.path("files/in/a");
        let mut commits = 0;
        let (run, _work) = fixture.start_with(Box::new(move |changes| {
            commits += usize::from(changes.iter().any(|change| change.0.starts_with("file/")));
            if commits == replacing && next.exists() {
                fs::rename(&next, &source).unwrap();
            }
            Commit::Succeeds
        }));
        run_once(&run).await;
        run_once(&run).await;
        assert_eq!(fixture.read("files/out"), ["a=22"], "{after}, commit {replacing}");
        assert_eq!(fixture.read("files/in").len(), usize::from(after == "keep"));
        // The first version is published only if it was read completely.
        assert_eq!(fixture.count("transfer-delivered"), if replacing == 1 { 1 } else { 2 });
    }
}

#[tokio::test]
async fn kept_files_share_commits_and_are_not_sent_again() {
    let mut fixture = Fixture::new(json!({"after": "keep", "trigger": {"manual": true}}));
    // More than one scan returns, and more than one page of records.
    (0..510).for_each(|number| fixture.write(&format!("files/in/{number}"), "1"));
    let commits = Arc::new(Mutex::new(0));
    let counter = commits.clone();
    let (run, work) = fixture.start_with(Box::new(move |_| {
        *counter.lock() += 1;
        Commit::Succeeds
    }));
    assert_eq!(run_once(&run).await.files, 510);
    assert_eq!(fixture.collect("files/out").len(), 510);
    assert!(*commits.lock() < 3 * 510, "each file has four changes");
    let (mut listed, mut after) = files(&run, Some(FileState::Kept), None).await;
    while after.is_some() {
        let (page, next) = files(&run, Some(FileState::Kept), after).await;
        listed.extend(page);
        after = next;
    }
    assert_eq!(listed.len(), 510);

    work.abort();
    let (run, _work) = fixture.start();
    assert_eq!(run_once(&run).await.files, 0);
    fixture.edit(json!({"destinations": [{"storage": "files", "path": "/moved"}]}));
    fixture.write("files/in/1", "22");
    fs::remove_file(fixture.path("files/in/2")).unwrap();
    change_after_edit(&run).await;
    run_once(&run).await;
    assert_eq!(fixture.read("files/moved"), ["1=22", "3=1"]);
    eventually("the removed file is forgotten", || fixture.records() == 509).await;

    async fn change_after_edit(run: &TransferRun) {
        eventually("the edit", || run.config.lock().as_ref().unwrap().revisions[0] == 2).await;
        change(run, FileAction::Forget, "/in/3").await;
    }
}

#[tokio::test]
async fn edit_does_not_rename_a_file_that_waits_for_its_turn() {
    let destinations = json!([{"storage": "files", "path": "/out", "overwrite": "rename"}]);
    let mut fixture = Fixture::new(json!({"destinations": destinations, "parallel": 1}));
    let (run, _work) = fixture.start();
    eventually("the start", || run.config.lock().is_some()).await;
    let slots = run.config.lock().as_ref().unwrap().slots.clone();
    let _only_slot = slots.acquire().await.unwrap();
    fixture.write("files/in/a", "1");
    run.announce(vec![path("/in/a").into()]);
    eventually("the choice of the name", || fixture.records() == 1).await;
    fixture.edit(json!({"parallel": 2}));
    eventually("the delivery", || fixture.count("transfer-completed") == 1).await;
    assert_eq!(fixture.read("files/out"), ["a=1"]);
}

#[tokio::test]
async fn outage_of_one_destination_costs_no_attempt_and_delays_no_other() {
    let destinations = json!([{"storage": "other", "path": "/out"}, {"storage": "files", "path": "/out"}]);
    let mut fixture = Fixture::new(json!({"destinations": destinations}));
    fixture.write("files/in/a", "1");
    fixture.write("files/in/b", "2");
    let (run, _work) = fixture.start();
    eventually("the other destination", || fixture.read("files/out").len() == 2).await;
    fixture.collect("files/out");
    eventually("more failures than attempts", || run.queue.longest_outage() > 3).await;
    assert!(run.report().error.is_some());
    assert_eq!(fixture.read("files/in").len(), 2);
    // Not checked after the recovery: an attempt that fails just before it can find the storage healthy, and then counts.
    assert_eq!(fixture.count("transfer-retrying"), 0);

    fs::create_dir(fixture.path("other")).unwrap();
    eventually("the recovery", || fixture.count("transfer-completed") == 2).await;
    assert_eq!(fixture.read("other/out"), ["a=1", "b=2"]);
    assert_eq!((fixture.read("files/out"), run.report().error), (vec![], None));
    assert_eq!(
        ["transfer-blocked", "transfer-recovered"].map(|event| fixture.count(event)),
        [1, 1]
    );
}

#[tokio::test]
async fn failed_files_wait_until_they_are_retried_skipped_or_removed() {
    let mut fixture = Fixture::new(json!({"trigger": {"manual": true}}));
    for file in ["a", "b", "c"] {
        fixture.write(&format!("files/in/{file}"), "new");
        fixture.write(&format!("files/out/{file}"), "old");
    }
    let (run, _work) = fixture.start();
    assert_eq!(run_once(&run).await.failed, 3);
    let (listed, _) = files(&run, None, None).await;
    assert_eq!(
        listed
            .iter()
            .map(|file| (file.state, file.attempts))
            .collect::<Vec<_>>(),
        [(FileState::Failed, 2); 3]
    );

    fixture.collect("files/out");
    assert_eq!(run_once(&run).await.files, 0);
    change(&run, FileAction::Retry, "/in/a").await;
    change(&run, FileAction::Skip, "/in/b").await;
    fs::remove_file(fixture.path("files/in/c")).unwrap();
    run_once(&run).await;
    eventually("only the skipped file is recorded", || fixture.records() == 1).await;
    assert_eq!(
        [fixture.read("files/in"), fixture.read("files/out")],
        [["b=new"], ["a=new"]]
    );
    assert_eq!(run.report().failed, 0);
}

#[tokio::test]
async fn strict_order_stops_at_a_failed_file() {
    let source = json!({"storage": "files", "path": "/in", "stable_for": "0", "order": "name", "strict_order": true});
    let mut fixture = Fixture::new(json!({"source": source}));
    ["a", "b", "c"]
        .into_iter()
        .for_each(|file| fixture.write(&format!("files/in/{file}"), "new"));
    fixture.write("files/out/b", "old");
    let (run, _work) = fixture.start();
    eventually("the failure", || run.report().error.is_some()).await;
    assert_eq!(fixture.collect("files/out"), ["a=new", "b=old"]);
    change(&run, FileAction::Retry, "/in/b").await;
    eventually("the rest", || fixture.read("files/out") == ["b=new", "c=new"]).await;
}

#[tokio::test]
async fn reserved_name_of_an_unfinished_upload_is_not_an_empty_file() {
    let mut fixture = Fixture::new(json!({}));
    fixture.write("files/in/empty", "");
    fixture.write("files/in/reserved", "");
    let sticky = std::os::unix::fs::PermissionsExt::from_mode(0o1644);
    std::fs::set_permissions(fixture.folder.path().join("files/in/reserved"), sticky).unwrap();
    let (run, _work) = fixture.start();
    run_once(&run).await;
    assert_eq!(
        [fixture.read("files/in"), fixture.read("files/out")],
        [["reserved="], ["empty="]]
    );
}

#[tokio::test]
async fn arrival_needs_no_stability_and_waits_while_the_transfer_is_paused() {
    let source = json!({"storage": "files", "path": "/in", "stable_for": "1h"});
    let mut fixture = Fixture::new(json!({"source": source, "paused": true}));
    fixture.write("files/in/announced", "1");
    fixture.write("files/in/unknown", "2");
    let (run, _work) = fixture.start();
    run.announce(vec![path("/in/announced").into()]);
    eventually("the start", || !run.report().busy).await;
    assert_eq!(run.arrivals.count(), 1);
    fixture.edit(json!({"paused": false}));
    eventually("the delivery", || fixture.count("transfer-completed") == 1).await;
    assert_eq!(
        [fixture.read("files/in"), fixture.read("files/out")],
        [["unknown=2"], ["announced=1"]]
    );
}

#[tokio::test]
async fn file_that_a_former_owner_has_set_aside_is_delivered() {
    use argosy_delivery::Source;

    use crate::endpoint::{Disposal, SourcePath};

    let mut fixture = Fixture::new(json!({"trigger": {"manual": true}}));
    fixture.write("files/in/a", "1");
    let (run, _work) = fixture.start();
    eventually("the start", || !run.report().busy).await;
    let endpoint = run.endpoint(&(fixture.node.views)(), &name("files")).unwrap();
    SourcePath::new(run.endpoints.clone(), endpoint, path("/in/a"), Disposal::Delete)
        .set_aside()
        .await
        .unwrap();
    run_once(&run).await;
    run_once(&run).await;
    assert_eq!([fixture.read("files/in"), fixture.read("files/out")].concat(), ["a=1"]);
    assert_eq!(fixture.count("transfer-delivered"), 1);
}

/// Moves the modification time of a file by `hours`.
fn shift_time(file: PathBuf, hours: i64) {
    let file = fs::File::open(file).unwrap();
    let time = file.metadata().unwrap().modified().unwrap();
    let shift = Duration::from_secs(3600 * hours.unsigned_abs());
    file.set_modified(if hours < 0 { time - shift } else { time + shift })
        .unwrap();
}

#[tokio::test]
async fn kept_file_is_not_sent_again_when_its_client_sets_the_time() {
    let mut fixture = Fixture::new(json!({"after": "keep", "trigger": {"manual": true}}));
    fixture.write("files/in/a", "1");
    let (run, _work) = fixture.start();
    // A client's clock may be ahead.
    for (content, hours, expected) in [(None, 0, 1), (None, -1, 0), (None, 2, 0), (Some("2"), -1, 1)] {
        if let Some(content) = content {
            fs::write(fixture.path("files/in/a"), content).unwrap();
        }
        shift_time(fixture.path("files/in/a"), hours);
        run_once(&run).await;
        assert_eq!(fixture.collect("files/out").len(), expected, "{content:?}, {hours}");
    }
}

#[tokio::test]
async fn partly_delivered_file_is_not_sent_again_when_its_client_sets_the_time() {
    let destinations = json!([{"storage": "files", "path": "/out"}, {"storage": "other", "path": "/out"}]);
    let mut fixture = Fixture::new(json!({"destinations": destinations}));
    fixture.write("files/in/a", "1");
    let (run, _work) = fixture.start();
    eventually("the outage", || run.report().retrying == 1).await;
    assert_eq!(fixture.collect("files/out"), ["a=1"]);
    shift_time(fixture.path("files/in/a"), -1);
    fs::create_dir(fixture.path("other")).unwrap();
    eventually("the end of the record", || fixture.records() == 0).await;
    assert_eq!(fixture.read("other/out"), ["a=1"]);
    assert!(fixture.read("files/in").is_empty() && fixture.read("files/out").is_empty());
}

#[tokio::test]
async fn scan_does_not_postpone_the_retry_of_a_file_that_is_set_aside() {
    let retry = json!({"delay": "1h"});
    let mut fixture = Fixture::new(json!({"after": "archive", "archive": {"path": "/file/old"}, "retry": retry}));
    fixture.write("files/file", "");
    let (run, _work) = fixture.start();
    let mut attempts = Vec::new();
    for (count, file) in [(1, "files/in/a"), (2, "files/in/b")] {
        fixture.write(file, "1");
        run.request_scan();
        eventually("the failure to archive", || {
            let report = run.report();
            report.retrying == count && !report.busy
        })
        .await;
        attempts.push(
            run.queue
                .retry_at(FileKey::new(&name("files"), &path("/in/a")))
                .unwrap(),
        );
    }
    assert_eq!(attempts[0], attempts[1]);
}

#[tokio::test]
async fn retention_spares_a_file_that_was_written_after_the_scan() {
    let source = json!({"storage": "files", "path": "/in", "min_age": "1h"});
    let mut fixture = Fixture::new(json!({"mode": "retention", "source": source, "destinations": []}));
    fixture.write("files/in/a", "1");
    let (run, _work) = fixture.start();
    run_once(&run).await;
    let endpoint = run.endpoint(&(fixture.node.views)(), &name("files")).unwrap();
    let path = path("/in/a");
    let arrived = UnixMillis(1);
    let mut version = endpoint.version(&path).await.unwrap().unwrap();
    version.modified = arrived;
    run.queue.push(
        FileKey::new(&name("files"), &path),
        Work::Deliver(SourceFile::with_version(path, version, arrived)),
    );
    run_once(&run).await;
    assert_eq!(fixture.read("files/in"), ["a=1"]);
}

#[tokio::test]
async fn no_file_is_started_while_the_records_are_at_their_limit() {
    let mut fixture = Fixture::new(json!({"after": "keep"}));
    (0..900).for_each(|number| fixture.write(&format!("files/in/{number:0>250}"), "1"));
    let (run, _work) = fixture.start();
    eventually("the limit", || {
        let report = run.report();
        report.error.is_some() && !report.busy
    })
    .await;
    assert!(fixture.records() < 900);
    for entry in fs::read_dir(fixture.path("files/out")).unwrap() {
        fs::remove_file(fixture.path("files/in").join(entry.unwrap().file_name())).unwrap();
    }
    run.request_scan();
    eventually("the other files", || fixture.count("transfer-completed") == 900).await;
}

#[tokio::test]
async fn only_the_settings_that_a_transfer_uses_reconfigure_it() {
    use argosy_model::catalog::{SETTINGS_NAME, Settings};

    let fixture = Fixture::new(json!({}));
    let mut view = View::clone(&fixture.view.lock());
    let before = config::revisions(&view, &name("t"));
    for (settings, is_same) in [
        (json!({"organization": "Acme"}), true),
        (json!({"time_zone": "Asia/Tokyo"}), false),
        (json!({"temporary_names": ["*.x"]}), false),
    ] {
        let spec: Settings = serde_json::from_value(settings.clone()).unwrap();
        view.settings.insert(name(SETTINGS_NAME), object(SETTINGS_NAME, spec));
        assert_eq!(config::revisions(&view, &name("t")) == before, is_same, "{settings}");
    }
}
