//! Tests of the index and of searches, on real journals.

use std::time::Duration;

use argosy_events::filter::{Filter, FilterError};
use argosy_events::tracking::Tracking;
use argosy_events::{Journal, JournalId, Record};
use argosy_model::clock::{Clock, UnixMillis};
use serde_json::{Value, json};

use super::*;

/// 2027-01-15T08:00:00Z.
pub(crate) const NOW: i64 = 1_800_000_000_000;
const DAY: i64 = 86_400_000;

/// A node whose events are all in replicas, so that tests choose every field.
pub(crate) struct Fixture {
    pub index: Arc<AuditIndex>,
    pub store: JournalStore,
    _journal: Journal,
    dir: tempfile::TempDir,
}

pub(crate) fn journal_id(node: &str) -> JournalId {
    format!("{node}-0123456789ab").parse().unwrap()
}

fn filter(query: &str) -> Result<Filter, FilterError> {
    Filter::parse(
        query.split('&').filter_map(|pair| pair.split_once('=')),
        UnixMillis(NOW),
        &jiff::tz::TimeZone::UTC,
    )
}

fn search(query: &str) -> Search {
    Search {
        filter: filter(query).unwrap(),
        oldest_first: true,
        after: None,
        limit: 10_000,
    }
}

fn sequences(records: &[Record]) -> Vec<u64> {
    records.iter().map(Record::sequence).collect()
}

impl Fixture {
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let journal = Journal::open(&dir.path().join("events"), "local", Clock::system()).unwrap();
        let store = JournalStore::open(&journal, &dir.path().join("journals")).unwrap();
        Self {
            index: AuditIndex::new(dir.path(), store.clone(), Arc::new(Vec::new), &Metrics::default()),
            store,
            _journal: journal,
            dir,
        }
    }

    fn restart(&mut self) {
        self.index = AuditIndex::new(
            self.dir.path(),
            self.store.clone(),
            Arc::new(Vec::new),
            &Metrics::default(),
        );
    }

    /// Appends events, each given as its time and the fields that differ from a successful upload.
    pub(crate) fn append(&self, node: &str, events: impl IntoIterator<Item = (i64, Value)>) {
        let id = journal_id(node);
        let mut head = self.store.extent(&id).map(|extent| extent.head).unwrap_or_default();
        let mut records = Vec::new();
        for (time, mut fields) in events {
            let mut event = json!({ "time": UnixMillis(time), "node": node, "event": "upload-stored",
                "severity": "info", "outcome": "success" });
            event.as_object_mut().unwrap().append(fields.as_object_mut().unwrap());
            let record = Record::chained(&id, head.sequence + 1, head, event.to_string().as_bytes());
            head = record.head();
            records.push(record);
        }
        self.store.append_replica(&id, &records).unwrap();
    }

    pub(crate) async fn update(&self) {
        while self.index.update().await.unwrap() {}
    }

    async fn find(&self, query: &str) -> Vec<u64> {
        let page = self.index.search(search(query)).await.unwrap();
        assert_eq!((page.next, page.missing), (None, Vec::new()), "{query}");
        assert!(page.damaged.is_empty(), "{query}");
        sequences(&page.events)
    }
}

#[tokio::test]
async fn filters_select_the_same_events_with_and_without_the_index() {
    let node = Fixture::new();
    let hash = "ab".repeat(32);
    let events = [
        json!({ "account": "alice", "peer": "10.1.2.3:5", "path": "/in/report.csv", "sha256": hash,
            "storage_path": "/homes/alice/in/report.csv", "session": "s1" }),
        json!({ "account": "bob", "peer": "[::ffff:10.1.9.9]:5", "path": "/inbox/deep/report.csv.bak",
            "event": "file-downloaded", "outcome": "denied", "severity": "warning" }),
        json!({ "account": "alice", "peer": "[2001:db8::1]:5", "path": "/x.filepart", "target": "/out/a[1].pdf",
            "event": "renamed" }),
        json!({ "actor": "anna", "event": "node-removed", "target": "report.csv", "severity": "critical" }),
        json!({ "account": "\" OR * (", "path": "/dir[1]/é' \"x", "outcome": "error" }),
    ];
    node.append("a", (0..).map(|day| NOW - (4 - day) * DAY).zip(events));
    node.update().await;
    let records = node.store.reader(&journal_id("a"), 0).read(10, usize::MAX).unwrap();
    let cases: &[(&str, &[u64])] = &[
        ("", &[1, 2, 3, 4, 5]),
        ("since=2d", &[3, 4, 5]),
        ("until=2d", &[1, 2]),
        ("since=2027-01-14 08:00:00 UTC", &[4, 5]),
        ("since=2027-01-12&until=2027-01-13", &[2, 3]),
        ("since=2027-01-14T09:00:00+01:00&account=alice", &[]),
        ("since=2027-01-14T09:00:00+01:00&node=a", &[4, 5]),
        ("account=alice", &[1, 3]),
        ("account=alice&account=bob&type=renamed,file-downloaded", &[2, 3]),
        ("account=\" OR * (", &[5]),
        ("account=anna", &[]),
        ("actor=anna", &[4]),
        ("outcome=denied,error", &[2, 5]),
        ("exclude_type=renamed,file-downloaded", &[1, 4, 5]),
        ("account=alice&exclude_type=renamed", &[1]),
        ("severity=warning", &[2, 4]),
        ("outcome=success,error", &[1, 3, 4, 5]),
        ("node=local", &[]),
        ("session=s1", &[1]),
        (&format!("sha256={}", hash.to_uppercase()), &[1]),
        ("id=a-0123456789ab-3", &[3]),
        ("id=b-0123456789ab-3", &[]),
        ("address=10.1.2.3", &[1]),
        ("address=10.1.8.0/21", &[2]),
        ("address=0.0.0.0/0", &[1, 2]),
        ("address=2001:db8::/33", &[3]),
        ("path=report.csv", &[1]),
        ("path=in", &[]),
        ("path=/in/report.csv", &[1]),
        ("path=/in", &[1]),
        ("path=inbox/", &[2]),
        ("path=/", &[1, 2, 3, 5]),
        ("path=/homes/alice", &[1]),
        ("path=/out", &[3]),
        ("path=a[1].pdf", &[3]),
        ("path=/dir[1]", &[5]),
        ("path=é' \"x", &[5]),
        ("path=[", &[]),
        ("path=*.csv", &[1]),
        ("path=*", &[1, 2, 3, 5]),
        ("path=r?port*", &[1, 2]),
        ("path=*.{csv,pdf}", &[1, 3]),
        ("path=/in*/*", &[1]),
        ("path=/inbox/**", &[2]),
        ("path=**/report.*", &[1, 2]),
        ("path=/inbo{x/deep/r,y}eport.csv.bak", &[2]),
    ];
    for (query, expected) in cases {
        assert_eq!(node.find(query).await, *expected, "{query}");
        let filter = filter(query).unwrap();
        let mut matching = records.clone();
        matching.retain(|record| filter.matches(record));
        assert_eq!(sequences(&matching), *expected, "{query}");
    }
}

#[tokio::test]
async fn misspelled_type_or_node_is_pointed_out() {
    let error = filter("type=renamed,file_uploded").unwrap_err();
    assert_eq!(error.reason.hint.as_deref(), Some("did you mean file-arrived?"));
    let node = Fixture::new();
    node.update().await;
    let page = node.index.search(search("node=local&node=node-9")).await.unwrap();
    let nodes: Vec<_> = page.missing.iter().map(|missing| missing.node.as_str()).collect();
    assert_eq!(nodes, ["node-9"]);
}

#[test]
fn invalid_filters_name_the_parameter() {
    let too_many = "node=a&".repeat(argosy_events::filter::MAX_FILTER_VALUES + 1);
    let too_long = format!("path={}", "a".repeat(argosy_events::filter::MAX_VALUE_BYTES + 1));
    let queries = "since=recently until=2027-02-30 since=1d&until=2d type=upload outcome=ok severity=high sha256=ab \
                   address=10.0.0.0/33 id=7 account= path=a&path=b color=red";
    for query in queries.split(' ').chain([&*too_many, &*too_long]) {
        assert_eq!(filter(query).unwrap_err().parameter, query.split('=').next().unwrap());
    }
}

#[tokio::test]
async fn pages_continue_on_a_node_that_indexed_in_another_order() {
    let nodes = [Fixture::new(), Fixture::new()];
    // Many events share a millisecond, and the clock is set back.
    let events = || (0..400).map(|number| (NOW + number / 70 % 4, json!({ "account": format!("u{}", number % 2) })));
    for (node, order) in nodes.iter().zip([["a", "b"], ["b", "a"]]) {
        for journal in order {
            node.append(journal, events());
            node.update().await;
        }
    }
    for (query, oldest_first, count) in [("", true, 800), ("", false, 800), ("account=u1", false, 400)] {
        let mut found = Vec::new();
        let mut after = None::<String>;
        for node in nodes.iter().cycle() {
            let search = Search {
                oldest_first,
                after: after.map(|after| after.parse().unwrap()),
                limit: 130,
                ..search(query)
            };
            let page = node.index.search(search).await.unwrap();
            assert!(page.events.len() <= 130);
            found.extend(
                page.events
                    .iter()
                    .map(|event| (event.time(), event.journal(), event.sequence())),
            );
            after = page.next.map(|next| next.to_string());
            if after.is_none() {
                break;
            }
        }
        assert_eq!(found.len(), count, "{query}");
        assert!(found.is_sorted_by(|left, right| if oldest_first { left < right } else { left > right }));
    }
}

#[tokio::test]
async fn slow_search_returns_a_cursor_instead_of_running_on() {
    let node = Fixture::new();
    let path = |number| if number == 600 { "/z" } else { "/a" };
    node.append(
        "a",
        (1..=600).map(|number| (NOW + number, json!({ "path": path(number) }))),
    );
    node.update().await;
    let db = Connection::open(&node.index.path).unwrap();
    // The glob has nothing that the index could look up.
    let mut search = search("path=[x-z]");
    let mut pages = Vec::new();
    while pages.is_empty() || search.after.is_some() {
        let page = search.run(&db, &node.store, Instant::now()).unwrap();
        pages.push(sequences(&page.events));
        search.after = page.next;
    }
    assert_eq!(pages, [vec![], vec![], vec![600]]);
}

#[tokio::test]
async fn searches_use_an_index_and_do_not_sort() {
    let node = Fixture::new();
    node.update().await;
    let db = Connection::open(&node.index.path).unwrap();
    for (query, expected) in [
        ("since=1d", "SEARCH events USING INTEGER PRIMARY KEY"),
        ("account=a&type=renamed", "SCAN terms VIRTUAL TABLE INDEX"),
        ("path=*.csv", "SCAN terms VIRTUAL TABLE INDEX"),
        ("address=10.0.0.0/9", "SCAN terms VIRTUAL TABLE INDEX"),
        ("id=a-0123456789ab-3", "INDEX events_by_sequence"),
    ] {
        for oldest_first in [false, true] {
            let (sql, parameters) = Search {
                oldest_first,
                ..search(query)
            }
            .statement();
            let mut explain = db.prepare(&format!("EXPLAIN QUERY PLAN {sql}")).unwrap();
            let steps = explain.query_map(rusqlite::params_from_iter(parameters), |row| row.get::<_, String>(3));
            let plan = steps.unwrap().map(Result::unwrap).collect::<Vec<_>>().join("; ");
            let is_slow = plan.contains("TEMP B-TREE") || plan.contains("SCAN events");
            assert!(plan.contains(expected) && !is_slow, "{query}: {plan}");
        }
    }
}

#[tokio::test]
async fn index_resumes_and_is_rebuilt_when_it_is_missing_or_corrupt() {
    let mut node = Fixture::new();
    type Damage = fn(&Path);
    let faults: [(Damage, u64); 5] = [
        (|_| {}, 0),
        (|_| {}, 0),
        (|path| std::fs::remove_file(path).unwrap(), 0),
        (|path| std::fs::write(path, [7; 8192]).unwrap(), 1),
        // Only a search reads this.
        (
            |path| {
                Connection::open(path)
                    .unwrap()
                    .execute_batch("UPDATE terms_data SET block = x'ffffffff' WHERE id > 10")
                    .unwrap()
            },
            1,
        ),
    ];
    for (count, (damage, rebuilds)) in (1..).zip(faults) {
        node.append("a", [(NOW, json!({ "account": "alice" }))]);
        node.restart();
        damage(&node.index.path);
        let worker = tokio::spawn(node.index.clone().run());
        let complete = async {
            loop {
                match node.index.search(search("account=alice")).await {
                    Ok(page) if page.missing.is_empty() => return page,
                    _ => tokio::time::sleep(Duration::from_millis(10)).await,
                }
            }
        };
        let page = timeout(Duration::from_secs(60), complete).await.unwrap();
        assert_eq!(sequences(&page.events), Vec::from_iter(1..=count));
        assert_eq!(node.index.rebuilds.get(), rebuilds, "{count}");
        worker.abort();
        let _ = worker.await;
        // Wait for a step that is still running, then close the database.
        while Arc::strong_count(&node.index) > 1 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

#[tokio::test]
async fn rebuild_serves_the_latest_events_first_and_names_the_rest() {
    let mut node = Fixture::new();
    let batch = limits::INDEX_BATCH_RECORDS as i64;
    node.append("a", (0..batch + 10).map(|number| (NOW - 9 * DAY + number, json!({}))));
    node.append("a", (0..batch).map(|number| (NOW + number, json!({}))));

    // The first step takes the latest batch and the one before it.
    assert!(node.index.update().await.unwrap());
    assert_eq!(node.find("since=1d&id=a-0123456789ab-10010").await, [10_010]);
    node.index.catch_up_since(UnixMillis(NOW - DAY)).await;
    assert!(timeout(Duration::ZERO, node.index.catch_up()).await.is_err());

    let missing = node.index.missing(&filter("until=2d").unwrap()).await;
    assert!(missing[0].reason.starts_with("10 older events"), "{missing:?}");
    let logins = node.index.latest(crate::tracking::Topic::Login).await;
    assert!(matches!(logins, Err(SearchError::NotReady)));

    // That a file has no row does not mean that no partner has sent it.
    let senders = |time| {
        node.index
            .sending_partners(vec![Tracking::derive(UnixMillis(time), b"").id])
    };
    assert!(matches!(senders(NOW - 9 * DAY).await, Err(SearchError::NotReady)));
    assert_eq!(senders(NOW).await.unwrap(), []);

    node.restart();
    node.update().await;
    node.index.catch_up().await;
    let sql = "SELECT count(*), count(DISTINCT sequence) FROM events";
    let db = Connection::open(&node.index.path).unwrap();
    let counts = db.query_row(sql, [], |row| Ok([row.get::<_, i64>(0)?, row.get(1)?]));
    assert_eq!(counts.unwrap(), [2 * batch + 10; 2]);
}

#[tokio::test]
async fn expired_events_leave_the_index_and_free_its_space() {
    let node = Fixture::new();
    let event = |number: i64| json!({ "account": "alice", "path": format!("/{:x}", number.wrapping_mul(0x1e37_79b9_7f4a_7c15)) });
    for journal in ["a", "b"] {
        node.append(
            journal,
            (0..3_000).map(|number| (NOW - 9 * DAY + number, event(number))),
        );
    }
    node.append("a", [(NOW, event(1))]);
    node.update().await;
    let size = || std::fs::metadata(&node.index.path).unwrap().len();
    let before = size();
    node.store.expire(&journal_id("a"), 3_000).unwrap();
    node.store.remove_replica(&journal_id("b")).unwrap();
    assert_eq!(node.find("account=alice").await, [3_001]);
    node.update().await;
    assert_eq!(node.find("account=alice").await, [3_001]);
    assert!(size() < before / 3, "{} of {before} bytes remain", size());
}

#[tokio::test]
async fn result_names_the_nodes_whose_events_may_be_missing() {
    let mut node = Fixture::new();
    let unreachable = MissingEvents {
        node: "b".to_owned(),
        since: Some(UnixMillis(NOW - DAY)),
        reason: "unreachable".to_owned(),
    };
    let source: CompletenessSource = Arc::new(move || vec![unreachable.clone()]);
    node.index = AuditIndex::new(node.dir.path(), node.store.clone(), source, &Metrics::default());
    node.append("a", [(NOW, json!({}))]);
    node.update().await;
    for (query, count) in [("", 1), ("node=a", 0), ("until=2d", 0), ("node=b&until=1h", 1)] {
        assert_eq!(
            node.index.search(search(query)).await.unwrap().missing.len(),
            count,
            "{query}"
        );
    }
    node.append("a", [(NOW + 1, json!({}))]);
    let page = node.index.search(search("node=a")).await.unwrap();
    assert_eq!(sequences(&page.events), [1]);
    assert_eq!(
        (&*page.missing[0].node, page.missing[0].since),
        ("a", Some(UnixMillis(NOW)))
    );
}

#[tokio::test]
async fn follower_starts_now_or_earlier_and_resumes() {
    let node = Fixture::new();
    let event = |time, account: &str| (time, json!({ "account": account }));
    node.append("a", [event(NOW - 2 * DAY, "alice"), event(NOW, "alice")]);
    let follow = async |query: &str, after| node.index.follow(filter(query).unwrap(), after).await;
    let mut earlier = follow("since=1d", None).await.unwrap();
    assert_eq!(sequences(&earlier.next_batch().await.unwrap()), [2]);

    let mut follower = follow("account=alice", None).await.unwrap();
    let append = async { node.append("a", [event(NOW, "bob"), event(NOW, "alice")]) };
    let (batch, ()) = tokio::join!(biased; follower.next_batch(), append);
    assert_eq!(sequences(&batch.unwrap()), [4]);

    node.append("a", [event(NOW, "alice")]);
    node.append("new", [event(NOW, "alice")]);
    let after = follower.cursor().to_string().parse().unwrap();
    let mut resumed = follow("account=alice", Some(after)).await.unwrap();
    assert_eq!(sequences(&resumed.next_batch().await.unwrap()), [5, 1]);

    let mut followers = vec![earlier, follower, resumed];
    while followers.len() < limits::MAX_FOLLOWERS {
        followers.push(follow("", None).await.unwrap());
    }
    assert!(matches!(follow("", None).await, Err(SearchError::Busy(_))));
}

#[tokio::test]
async fn changed_and_removed_records_are_named_instead_of_returned() {
    let node = Fixture::new();
    node.append("a", (0..3).map(|_| (NOW, json!({ "account": "demo" }))));
    node.update().await;
    let path = node.store.segments(&journal_id("a")).unwrap().remove(0).path;
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(path, text.split_once('\n').unwrap().1.replacen("demo", "evil", 1)).unwrap();
    let page = node.index.search(search("account=demo")).await.unwrap();
    assert_eq!(sequences(&page.events), [3]);
    assert_eq!(page.damaged, ["a-0123456789ab-1", "a-0123456789ab-2"]);
    let page = node.index.search(search("id=a-0123456789ab-2")).await.unwrap();
    assert_eq!((page.events.len(), page.damaged.len()), (0, 1));
}

#[test]
fn only_early_expiry_concerns_a_period_without_a_start() {
    let ago = |days| UnixMillis(NOW - days * DAY);
    for (query, expired, expected) in [
        ("since=7d", 1, true),
        ("since=7d", 8, false),
        ("", 1, true),
        ("", 31, false),
        ("since=40d", 31, true),
        ("until=40d", 31, true),
    ] {
        let reaches = filter(query).unwrap().reaches_expired(ago(expired), ago(30));
        assert_eq!(reaches, expected, "{query} {expired}");
    }
}

#[tokio::test]
async fn new_records_postpone_indexing_up_to_a_bound() {
    let node = Fixture::new();
    let append = |count| node.append("a", (0..count).map(|_| (NOW, json!({}))));

    for (count, is_postponed) in [(0, false), (limits::MAX_POSTPONED_RECORDS, false), (1, true)] {
        node.update().await;
        append(1);
        let mut waiting = std::pin::pin!(node.index.wait_for_pause());
        assert!(timeout(Duration::ZERO, &mut waiting).await.is_err());
        if count > 0 {
            append(count);
        }
        waiting.await;
        assert_eq!(node.index.is_postponed.load(Ordering::SeqCst), is_postponed, "{count}");
    }

    // Every kind of query ends the postponement.
    let query = node.index.latest(crate::tracking::Topic::Login);
    let urgent = node.index.urgent.notified();
    query.await.unwrap();
    assert!(timeout(Duration::ZERO, urgent).await.is_ok());
}

#[tokio::test]
async fn catching_up_ends_a_postponement_that_starts_later() {
    let node = Fixture::new();
    node.append("a", [(NOW, json!({}))]);
    let mut caught_up = std::pin::pin!(node.index.catch_up());
    assert!(timeout(Duration::ZERO, &mut caught_up).await.is_err());
    node.index.is_postponed.store(true, Ordering::SeqCst);
    tokio::select! {
        () = caught_up => panic!("nothing has been indexed"),
        urgent = timeout(limits::MAX_POSTPONEMENT, node.index.urgent.notified()) => urgent.unwrap(),
    }
}
