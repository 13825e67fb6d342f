//! Tests of the symptoms that follow from events, with a real index and a real folder.

use std::collections::BTreeSet;
use std::time::Duration;

use argosy_audit::tracking::Topic;
use argosy_events::filter::Filter;
use argosy_events::{Journal, JournalId, JournalStore, Record};
use argosy_model::catalog::{Kind, Object, ObjectId, ObjectKey, StoragePath};
use argosy_model::clock::Clock;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_node::peers::PeerRouter;
use argosy_node::testing::FakeCluster;
use argosy_vfs::{OPEN_UPLOADS, VfsHooks};
use serde_json::{Value, json};

use super::*;
use crate::assess::assess;

/// 2027-01-15T08:00:00Z.
const NOW: UnixMillis = UnixMillis(1_800_000_000_000);
const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(86_400);

fn name(text: &str) -> Name {
    Name::parse(text).unwrap()
}

fn id_of(kind: Kind, object: &str) -> ObjectId {
    ObjectId::new(&ObjectKey::new(kind, &name(object)), 1, UnixMillis(0))
}

/// Returns the event of a step `VERB:ARGUMENT:OPTION` of the partner and account `who`.
///
/// The argument is a path, or for a login the last number of an address. The option is a reason code or a new path.
fn event(who: &str, number: usize, step: &str) -> Value {
    let mut parts = step.split(':');
    let verb = parts.next().unwrap();
    let argument = parts.next().unwrap_or("1");
    let option = parts.next().unwrap_or("permission");

    let account_id = id_of(Kind::Account, who);
    let stored = |path: &str| format!("/{who}/{path}");
    let file = format!("{who}-{argument}");
    let refused = format!("{who}-{number}");
    let peer = format!("192.0.2.{argument}:1");

    let fields = match verb {
        "arrive" => json!({"event": "file-arrived", "via": "upload", "tracking_id": refused}),
        "store" => json!({"event": "upload-stored"}),
        "admin-store" => json!({"event": "upload-stored", "sender": "administrator:ann", "sender_id": null}),
        "reserve" => json!({"event": "upload-stored", "size": 0}),
        "rename" => json!({"event": "renamed", "target": stored(option), "target_storage_path": stored(option)}),
        "renamed" => json!({"event": "file-arrived", "via": "rename", "path": stored(option),
            "storage_path": stored(option)}),
        "no-rename" => json!({"event": "renamed", "target": stored(option), "target_storage_path": stored(option),
            "reason_code": "conflict"}),
        "delete" => json!({"event": "file-deleted"}),
        "get" => json!({"event": "file-downloaded"}),
        "no-get" => json!({"event": "file-open-failed", "reason_code": option, "tracking_id": null}),
        "no-setstat" => json!({"event": "attributes-set", "reason_code": option}),
        "no-mkdir" => json!({"event": "folder-created", "reason_code": "conflict"}),
        "no-open" => json!({"event": "file-open-failed", "reason_code": option, "tracking_id": refused}),
        "no-close" => json!({"event": "upload-aborted", "reason_code": option, "tracking_id": refused}),
        "infect" => json!({"event": "file-infected", "reason_code": "infected"}),
        "abort" => json!({"event": "upload-aborted", "reason_code": "interrupted", "tracking_id": null}),
        "late-abort" => json!({"event": "upload-aborted", "reason_code": "interrupted", "tracking_id": null,
            "duration_us": 600_000_000}),
        "empty-abort" => json!({"event": "upload-aborted", "reason_code": "interrupted", "tracking_id": null,
            "bytes": 0, "protocol": option}),
        "deliver" => json!({"event": "transfer-delivered", "transfer": "t", "path": "/erp/a", "destinations": ["d"],
            "destination": "d", "target": stored(argument), "sender": null, "sender_id": null, "account_id": null}),
        "login" => json!({"event": "login-accepted", "peer": peer}),
        "no-login" => json!({"event": "login-failed", "peer": peer, "reason_code": option}),
        "as2" => json!({"event": "as2-received", "tracking_id": null}),
        "no-as2" => json!({"event": "as2-rejected", "reason_code": "protocol-error", "tracking_id": null}),
        _ => panic!("unknown step {step}"),
    };

    let mut event = json!({"node": "other", "severity": "info", "outcome": "success", "reason": "why",
        "account": who, "account_id": account_id, "partner": who, "partner_id": id_of(Kind::Partner, who),
        "tracking_id": file, "sender": who, "sender_id": account_id, "path": stored(argument), "storage": "files",
        "storage_path": stored(argument), "target_storage": "files", "size": 5, "bytes": 5, "duration_us": 0});
    let connection = json!({"peer": "192.0.2.1:1", "service": "sftp", "protocol": "sftp", "session": "0".repeat(32),
        "method": "password", "credential": "", "message_id": "m", "sha256": "", "mic": ""});
    for more in [connection, fields] {
        event.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    }
    event
}

/// A node whose events all come from another one.
struct Fixture {
    view: View,
    cluster: Arc<FakeCluster>,
    index: Arc<AuditIndex>,
    store: JournalStore,
    _journal: Journal,
    folder: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let journal = Journal::open(&folder.path().join("events"), "node-1", Clock::fixed(NOW)).unwrap();
        let store = JournalStore::open(&journal, &folder.path().join("journals")).unwrap();
        let index = AuditIndex::new(folder.path(), store.clone(), Arc::new(Vec::new), &Default::default());
        tokio::spawn(index.clone().run());

        let root = folder.path().join("files");
        std::fs::create_dir(&root).unwrap();

        let mut fixture = Self {
            view: View::default(),
            cluster: FakeCluster::with_views(Arc::new(Arc::<View>::default)),
            index,
            store,
            _journal: journal,
            folder,
        };
        fixture.put(Kind::Storage, "files", &json!({"root": root}), UnixMillis(0));
        fixture
    }

    fn put(&mut self, kind: Kind, object: &str, spec: &Value, changed_at: UnixMillis) {
        let key = ObjectKey::new(kind, &name(object));
        let object = Object {
            id: id_of(kind, object),
            name: key.name.clone(),
            spec: kind.deserialize_spec(spec).unwrap(),
            revision: 1,
            changed_by: String::new(),
            changed_at,
        };
        self.view.restore(&key, Some(&object)).unwrap();
    }

    /// Adds a partner with an account, and returns the events of `steps`, which are a minute apart from `start` on.
    fn prepare(&mut self, who: &str, steps: &str, start: UnixMillis) -> Vec<(UnixMillis, Value)> {
        let grants = json!([{"path": "/in", "allow": ["write"]}, {"path": "/out", "allow": ["read"]}]);
        let home = json!({"storage": "files", "folder": format!("/{who}"), "grants": grants});
        self.put(Kind::Partner, who, &json!({}), UnixMillis(0));
        self.put(
            Kind::Account,
            who,
            &json!({"partner": who, "home": home}),
            UnixMillis(0),
        );

        let mut events = Vec::new();
        let mut time = start;
        for (number, step) in steps.split(' ').enumerate() {
            let path = step.split(':').nth(1).unwrap_or_default();
            let path = self.folder.path().join("files").join(who).join(path);

            if step.contains("store:") || step.starts_with("reserve:") || step.starts_with("deliver:") {
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                std::fs::write(&path, "12345").unwrap();
            }
            match step.split(':').next().unwrap() {
                "change" => self.put(Kind::Partner, who, &json!({}), time),
                "disable" => self.put(Kind::Partner, who, &json!({"enabled": false}), UnixMillis(0)),
                "vanish" => std::fs::remove_file(&path).unwrap(),
                "wait" => time = time + DAY * 2,
                _ => events.push((time, event(who, number, step))),
            }
            time = time + MINUTE;
        }
        events
    }

    /// Indexes `events` in one transaction.
    async fn append(&self, events: Vec<(UnixMillis, Value)>) {
        let id: JournalId = "other-0123456789ab".parse().unwrap();
        let mut head = self.store.extent(&id).map(|extent| extent.head).unwrap_or_default();

        let mut records = Vec::new();
        for (time, mut event) in events {
            event["time"] = json!(time);
            let record = Record::chained(&id, head.sequence + 1, head, event.to_string().as_bytes());
            assert!(record.decode().is_some(), "{event}");
            head = record.head();
            records.push(record);
        }
        self.store.append_replica(&id, &records).unwrap();

        // Unlike the second call, the first one makes the index skip its delay.
        self.index.missing(&Filter::default()).await;
        self.index.catch_up().await;
    }

    /// Returns an observer as it is after a failover.
    fn uploads(&self) -> Uploads {
        let node = self.cluster.handle(Clock::fixed(NOW));
        let vfs = Vfs::new(
            node.views(),
            node.clock.clone(),
            Journal::default(),
            1,
            VfsHooks::default(),
        );
        Uploads::new(self.index.clone(), node, vfs)
    }

    /// Runs a round of the job, and returns its symptoms.
    async fn observe(&mut self, uploads: &mut Uploads, now: UnixMillis) -> Vec<Symptom> {
        let symptoms = uploads.symptoms(&Arc::new(self.view.clone()), now).await.unwrap();
        for (id, change) in assess(&self.view, symptoms.clone(), |_| false, now) {
            self.view.operational.alerts.apply(&id, &change);
        }
        symptoms
    }

    /// Returns the cause and the state of each alert.
    fn alerts(&self) -> Vec<String> {
        let alerts = self.view.alerts();
        Vec::from_iter(alerts.map(|(_, alert)| format!("{} {}", alert.cause, alert.state())))
    }
}

/// The steps of a partner, and the causes of its symptoms.
#[rustfmt::skip]
const CASES: &[(&str, &str)] = &[
    // What clients try without harm.
    ("no-get:out/a:not-found no-get:in/a no-setstat:in/a no-mkdir:in empty-abort:in/a:sftp", ""),
    ("no-open:._a no-open:.DS_Store no-open:Thumbs.db no-open:.~lock.a# no-open:write_test.txt", ""),
    ("store:in/._a store:in/~$a.docx reserve:in/a.csv reserve:in/b.tmp", ""),
    ("arrive:in/a.csv no-rename:in/a.csv:in/b.csv", ""),

    ("no-open:a.csv", "refused"),
    ("no-open:a.csv no-open:a.csv no-close:in/b.csv:limit", "refused refused"),
    ("no-open:a.csv arrive:in/A.CSV", ""),
    ("no-open:a.csv arrive:in/b.csv arrive:in/a.csv.done", "refused"),
    ("arrive:in/a.csv no-open:in/a.csv", "refused"),
    ("no-close:in/de/a.csv:limit arrive:in/fr/a.csv", "refused"),
    ("no-close:in/de/a.csv:limit no-close:in/fr/a.csv:limit arrive:in/fr/a.csv", "refused"),
    ("no-close:in/de/a.csv:limit arrive:in/de/a.csv", ""),
    ("no-open:In/a.csv:not-found arrive:in/a.csv", ""),
    ("no-open:in/a.zip.001 no-open:in/a-2027-01-03 arrive:in/a.zip arrive:in/a", "refused refused"),
    ("no-open:in/latest-write-offs.csv no-open:in/test-write-offs.csv", "refused refused"),
    ("no-close:in/a.csv:quota arrive:in/b.csv", ""),
    ("arrive:in/b.csv no-close:in/a.csv:storage-full", "refused"),
    ("no-open:a.csv change", "refused"),
    ("no-open:a.csv change arrive:in/b.csv", ""),
    ("no-open:a.csv disable", ""),
    ("no-open:in/a.csv.filepart arrive:in/a.csv", ""),
    ("store:in/a.tmp no-rename:in/a.tmp:in/a.csv", "refused"),
    ("store:in/a.tmp no-rename:in/a.tmp:in/a.csv delete:in/a.tmp", "refused"),
    ("store:in/a.tmp no-rename:in/a.tmp:in/a.csv rename:in/a.tmp:in/b.csv renamed:in/a.tmp:in/b.csv", ""),
    ("as2 no-as2 no-as2", "refused"),
    ("no-as2 as2", ""),

    ("infect:in/a.exe no-close:in/a.exe:infected arrive:in/a.exe disable", "infected"),

    ("abort:in/a.csv arrive:in/b.csv", "interrupted"),
    ("empty-abort:in/a.csv:ftp", "interrupted"),
    ("arrive:in/a.csv abort:in/a.csv", "interrupted"),
    ("abort:in/a.csv arrive:in/a.csv", ""),
    ("arrive:in/a.csv late-abort:in/a.csv", ""),
    ("no-close:in/a.csv:conflict arrive:in/a.csv", ""),
    ("abort:in/a.csv.0123abcd.partial abort:in/a.csv.4567abcd.partial", "interrupted"),
    ("abort:in/a.csv.0123abcd.partial abort:in/.in.a.csv abort:in/a.tmp arrive:in/a.csv", ""),
    ("abort:in/.goutputstream-X1Y2Z3 arrive:in/a.csv", ""),

    ("store:in/a.part", "temporary-name"),
    ("admin-store:in/a.part", "temporary-name"),
    ("abort:in/a.part store:in/a.part", "temporary-name"),
    ("store:in/a.part rename:in/a.part:in/a renamed:in/a.part:in/a", ""),
    ("store:in/a.part delete:in/a.part", ""),
    ("store:in/a.part vanish:in/a.part", ""),

    ("wait wait no-login:1:wrong-password no-login:2:unknown-key", "login-failed"),
    ("wait wait login:1 no-login:1:wrong-password no-login:2:wrong-password", "login-failed"),
    ("wait wait login:1 no-login:2:network-not-allowed", "login-failed"),
    ("wait wait login:1 no-login:2:wrong-password", ""),
    ("wait wait login:1 no-login:1:login-abandoned no-login:1:limit", ""),
    ("wait wait no-login:1:unknown-key login:1", ""),
    ("wait wait no-login:1:wrong-password change", ""),
    ("no-login:1:wrong-password", ""),

    ("deliver:out/a", "uncollected"),
    ("wait deliver:out/a", ""),
    ("deliver:out/a get:out/a", ""),
    ("deliver:out/a delete:out/a", ""),
    ("deliver:out/a vanish:out/a", ""),
    ("deliver:in/a", ""),
];

#[tokio::test]
async fn symptoms_follow_from_events_in_any_order() {
    for order in ["together", "forwards", "backwards"] {
        let mut fixture = Fixture::new();

        let mut batches = vec![Vec::new(); 5];
        for (number, (steps, _)) in CASES.iter().enumerate() {
            let events = fixture.prepare(&format!("p{number}"), steps, NOW - DAY * 4 - MINUTE * 60);
            for (position, event) in events.into_iter().enumerate() {
                batches[position].push(event);
            }
        }
        match order {
            "together" => batches = vec![batches.concat()],
            "backwards" => batches.reverse(),
            _ => {}
        }
        for batch in batches {
            fixture.append(batch).await;
        }

        let mut uploads = fixture.uploads();
        let symptoms = fixture.observe(&mut uploads, NOW).await;
        for (number, (steps, expected)) in CASES.iter().enumerate() {
            let partner = Some(name(&format!("p{number}")));
            let own = symptoms.iter().filter(|symptom| symptom.partner == partner);
            let causes = Vec::from_iter(own.map(|symptom| symptom.cause.to_string()));
            assert_eq!(causes.join(" "), *expected, "{order}: {steps}");
        }
    }
}

#[tokio::test]
async fn file_that_our_account_does_not_collect_is_the_partners_alert() {
    let mut fixture = Fixture::new();
    let events = fixture.prepare("erp", "deliver:acme/inbox/a", NOW - DAY * 4);
    fixture.append(events).await;

    let at = |path: &str| json!({"storage": "files", "path": path});
    let transfer = json!({"partner": "acme", "source": at("/in"), "destinations": [at("/erp/acme/inbox")]});
    for (kind, object, spec) in [
        (
            Kind::Account,
            "erp",
            json!({"home": {"storage": "files", "folder": "/erp"}}),
        ),
        (
            Kind::Partner,
            "acme",
            json!({"folders": [at("/erp/acme")], "our_accounts": ["erp"]}),
        ),
        (Kind::Transfer, "t", transfer),
    ] {
        fixture.put(kind, object, &spec, UnixMillis(0));
    }

    let symptoms = fixture.observe(&mut fixture.uploads(), NOW).await;
    assert_eq!(fixture.alerts(), ["uncollected open"]);
    assert_eq!(symptoms[0].subject.name, name("erp"));
    assert_eq!(symptoms[0].partner, Some(name("acme")));
}

#[tokio::test]
async fn alerts_open_and_last_across_failovers() {
    // The steps, which end at `NOW`, the minutes after that, and the alert at that time.
    let cases: &[(&str, &[(u32, &str)])] = &[
        (
            "no-open:a",
            &[(1, "refused waiting"), (5, "refused open"), (20_000, "refused open")],
        ),
        ("no-open:a", &[(20_000, "")]),
        (
            "no-open:a no-open:a no-open:a",
            &[(2, "refused waiting"), (3, "refused open")],
        ),
        ("no-open:a arrive:in/a no-open:a", &[(4, "refused waiting")]),
        (
            "abort:in/a abort:in/a",
            &[(4, "interrupted waiting"), (5, "interrupted open")],
        ),
        ("infect:in/a", &[(0, "infected open"), (20_000, "")]),
        (
            "store:in/a arrive:in/a",
            &[(4_000, ""), (5_000, "unmatched open"), (20_000, "unmatched open")],
        ),
        (
            "deliver:out/a",
            &[(4_000, ""), (5_000, "uncollected open"), (20_000, "uncollected open")],
        ),
    ];

    for (steps, expectations) in cases {
        let mut fixture = Fixture::new();
        let earlier_steps = u32::try_from(steps.matches(' ').count()).unwrap();
        let events = fixture.prepare("acme", steps, NOW - MINUTE * earlier_steps);
        fixture.append(events).await;

        for (minutes, expected) in *expectations {
            let mut uploads = fixture.uploads();
            fixture.observe(&mut uploads, NOW + MINUTE * *minutes).await;
            assert_eq!(fixture.alerts().concat(), *expected, "{steps} after {minutes} minutes");
        }
    }
}

#[tokio::test]
async fn interrupted_upload_opens_no_alert_while_it_is_resumed() {
    let mut fixture = Fixture::new();
    let events = fixture.prepare("acme", "abort:in/a.csv.0123abcd.partial", NOW);
    fixture.append(events).await;

    let mut router = PeerRouter::default();
    router.add(OPEN_UPLOADS, &(), |(), _, accounts: BTreeSet<ObjectId>| async move {
        let path = VirtualPath::parse(b"/acme/in/a.csv.4567abcd.partial").unwrap();
        let location = StoragePath::new(&name("files"), &path);
        Ok(Vec::from_iter(accounts.into_iter().map(|id| (id, location.clone()))))
    });
    let node = fixture.cluster.handle(Clock::fixed(NOW));
    fixture.cluster.peers.lock().insert(node.id(), Arc::new(router));

    let mut uploads = fixture.uploads();
    for (minutes, expected) in [(60, "waiting"), (64, "waiting"), (65, "open")] {
        fixture.observe(&mut uploads, NOW + MINUTE * minutes).await;
        assert_eq!(fixture.alerts(), [format!("interrupted {expected}")], "{minutes}");
        fixture.cluster.peers.lock().clear();
    }
}

#[tokio::test]
async fn one_partner_hides_no_other_and_a_download_ends_its_alert() {
    let mut fixture = Fixture::new();
    let steps = Vec::from_iter((0..300).map(|number| format!("no-open:f{number}")));
    let mut events = fixture.prepare("acme", "deliver:out/a no-open:a", NOW - DAY * 4);
    events.extend(fixture.prepare("bolt", &steps.join(" "), NOW - DAY));
    fixture.append(events).await;

    let mut uploads = fixture.uploads();
    assert_eq!(fixture.observe(&mut uploads, NOW).await.len(), 2 + 100);

    fixture.append(vec![(NOW, event("acme", 9, "get:out/a"))]).await;
    assert_eq!(fixture.observe(&mut uploads, NOW).await.len(), 1 + 100);

    let last_files = fixture.index.latest(Topic::PartnerFile).await.unwrap();
    let times = Vec::from_iter(last_files.into_iter().map(|(id, latest)| (id, latest.time)));
    assert_eq!(times, [(id_of(Kind::Partner, "acme").to_string(), NOW)]);
}
