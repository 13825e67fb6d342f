//! The fixture of this crate's tests, and the tests of the rows of reports.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use argosy_api::files::AccountFilter;
use argosy_api::reports::{Report, ReportName};
use argosy_audit::{AuditIndex, Search};
use argosy_catalog::Catalog;
use argosy_events::filter::Filter;
use argosy_events::{Journal, JournalId, JournalStore, Record};
use argosy_model::catalog::{Kind, ObjectKey, TenantSet, Transaction};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::Name;
use argosy_node::NodeHandle;
use argosy_node::testing::FakeCluster;
use serde_json::{Value, json};

use crate::{ReportRequest, deadlines, produce};

/// 2027-01-15T08:00:00Z.
pub(crate) const NOW: UnixMillis = UnixMillis(1_800_000_000_000);
pub(crate) const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIFhmZmZmZmZmZmZmZmZmZmZmZmZmZmZmZmZmZmZmZmZm";
const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn name(text: &str) -> Name {
    Name::parse(text).unwrap()
}

fn hours_ago(hours: i64) -> UnixMillis {
    UnixMillis(NOW.0 - hours * 3_600_000)
}

/// A leader with a catalog, a journal and an index, whose clock stands at [`NOW`].
pub(crate) struct Fixture {
    pub cluster: Arc<FakeCluster>,
    pub node: NodeHandle,
    pub index: Arc<AuditIndex>,
    store: JournalStore,
    _folder: tempfile::TempDir,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let cluster = FakeCluster::new(Catalog::default());
        let mut node = cluster.handle(Clock::fixed(NOW));
        node.journal = Journal::open(&folder.path().join("events"), "node-1", node.clock.clone()).unwrap();
        let store = JournalStore::open(&node.journal, &folder.path().join("journals")).unwrap();
        let index = AuditIndex::new(folder.path(), store.clone(), Arc::new(Vec::new), &node.metrics);
        tokio::spawn(index.clone().run());
        Self {
            cluster,
            node,
            index,
            store,
            _folder: folder,
        }
    }

    pub(crate) async fn put(&self, kind: Kind, object: &str, spec: Value) {
        let transaction = Transaction {
            puts: vec![(name(object), kind.deserialize_spec(&spec).unwrap())],
            ..Transaction::default()
        };
        self.node.propose(transaction).commit(TIMEOUT).await.unwrap();
    }

    async fn delete(&self, kind: Kind, object: &str) {
        let transaction = Transaction {
            deletes: vec![ObjectKey::new(kind, &name(object))],
            ..Transaction::default()
        };
        self.node.propose(transaction).commit(TIMEOUT).await.unwrap();
    }

    /// Adds an event of another node.
    fn append(&self, time: UnixMillis, mut event: Value) {
        let id: JournalId = "other-0123456789ab".parse().unwrap();
        let head = self.store.extent(&id).map(|extent| extent.head).unwrap_or_default();
        event["time"] = json!(time);
        event["node"] = json!("other");
        event["severity"] = json!("info");
        event["outcome"] = json!("success");
        let record = Record::chained(&id, head.sequence + 1, head, event.to_string().as_bytes());
        self.store.append_replica(&id, &[record]).unwrap();
    }

    /// Adds the event of an upload of 5 bytes.
    pub(crate) fn upload(&self, account: &str, file: &str, time: UnixMillis) {
        let path = format!("/{account}/{file}");
        let mut event = json!({"event": "file-arrived", "via": "upload", "tracking_id": format!("{account}-{file}"), "sender": account,
            "account": account, "storage": "files", "path": path, "storage_path": path, "size": 5,
            "peer": "192.0.2.7:1", "service": "sftp", "protocol": "sftp", "session": "0".repeat(32), "bytes": 0, "duration_us": 0});
        if let Some(partner) = self.node.view().partner_of(Kind::Account, account) {
            event["partner"] = json!(partner.name);
            event["partner_id"] = json!(partner.id);
        }
        self.append(time, event);
    }

    /// Waits until the index has an event of this type, and returns all of them.
    pub(crate) async fn wait_for(&self, event: &str) -> Vec<Record> {
        let mut filter = Filter::default();
        filter
            .keywords
            .insert("type".to_owned(), [event.to_owned()].into_iter().collect());
        let search = Search {
            filter,
            oldest_first: true,
            after: None,
            limit: 100,
        };
        self.node.journal.flush();
        let found = async {
            loop {
                self.index.catch_up().await;
                let events = self.index.search(search.clone()).await.unwrap().events;
                if !events.is_empty() {
                    return events;
                }
            }
        };
        tokio::time::timeout(TIMEOUT, found).await.unwrap()
    }

    /// Produces a report about the last 24 hours, or about the current configuration.
    async fn report(&self, name: ReportName, account: Option<&str>) -> Report {
        self.filtered_report(name, json!({"account": account})).await
    }

    async fn filtered_report(&self, name: ReportName, filter: Value) -> Report {
        let period = name.has_period().then_some(hours_ago(24)..NOW);
        self.dated_report(name, period, filter, None).await
    }

    async fn dated_report(
        &self,
        report: ReportName,
        period: Option<Range<UnixMillis>>,
        filter: Value,
        tenant: Option<&str>,
    ) -> Report {
        self.index.catch_up().await;
        let tenants = tenant.map(|tenant| TenantSet::from([name(tenant)]));
        let view = match &tenants {
            Some(tenants) => Arc::new(self.node.view().for_tenants(tenants)),
            None => self.node.view(),
        };

        let request = ReportRequest {
            name: report,
            period,
            filter: serde_json::from_value::<AccountFilter>(filter).unwrap(),
            view,
            tenants,
            now: NOW,
        };
        produce(self.node.clone(), self.index.clone(), request).await.unwrap()
    }
}

/// Returns the rows of a report as arrays with the values of the space-separated `columns`.
fn cells(report: &Report, columns: &str) -> Value {
    let rows = report.rows.iter();
    rows.map(|row| Value::from_iter(columns.split(' ').map(|column| row[column].clone())))
        .collect()
}

#[tokio::test]
async fn volume_counts_the_files_of_each_partner_within_the_period() {
    let fixture = Fixture::new();
    fixture.upload("alice", "old", hours_ago(48));
    fixture.upload("alice", "a", hours_ago(12));
    fixture.upload("alice", "b", hours_ago(11));
    fixture.upload("bob", "c", hours_ago(10));
    let columns = "partner received received_bytes";
    let all = fixture.report(ReportName::Volume, None).await;
    assert_eq!(cells(&all, columns), json!([["alice", 2, 10], ["bob", 1, 5]]));
    assert_eq!(all.gaps, Vec::<String>::new());
    let one = fixture.report(ReportName::Volume, Some("BOB")).await;
    assert_eq!(cells(&one, columns), json!([["bob", 1, 5]]));
}

#[tokio::test]
async fn totals_and_chart_follow_the_period_and_the_filter() {
    let fixture = Fixture::new();
    fixture.upload("alice", "old", hours_ago(48));
    fixture.upload("alice", "a", hours_ago(12));
    fixture.upload("bob", "b", hours_ago(12));
    for (account, expected) in [(None, 2), (Some("bob"), 1)] {
        let report = fixture.report(ReportName::Volume, account).await;
        assert_eq!(report.totals[0].value, expected);
        assert_eq!(report.chart.points.len(), 24);
        assert_eq!(report.chart.points[12].label, "20:00");
        assert_eq!(report.chart.points[12].values, [expected, 0, 0]);
    }
}

#[tokio::test]
async fn accounts_count_for_their_partner_and_not_for_its_successor() {
    let fixture = Fixture::new();
    fixture.put(Kind::Partner, "acme", json!({})).await;
    for account in ["ann", "bob"] {
        fixture.put(Kind::Account, account, json!({"partner": "acme"})).await;
        fixture.upload(account, "a", hours_ago(2));
        fixture.put(Kind::Account, account, json!({})).await;
    }
    fixture.upload("bob", "b", hours_ago(1));
    let volume = async |filter: Value| {
        let report = fixture.filtered_report(ReportName::Volume, filter).await;
        cells(&report, "partner type received")
    };
    assert_eq!(
        volume(json!({})).await,
        json!([["acme", "partner", 2], ["bob", "account", 1]])
    );
    assert_eq!(volume(json!({"account": "bob"})).await, json!([["bob", "account", 2]]));
    let deletion = Transaction {
        deletes: vec![ObjectKey::new(Kind::Partner, &name("acme"))],
        ..Transaction::default()
    };
    fixture.node.propose(deletion).commit(TIMEOUT).await.unwrap();
    assert_eq!(
        volume(json!({"partner": "acme"})).await,
        json!([["acme", "former partner", 2]])
    );
    fixture.put(Kind::Partner, "acme", json!({})).await;
    assert_eq!(volume(json!({"partner": "acme"})).await, json!([]));
}

#[tokio::test]
async fn report_states_the_gaps_of_its_period() {
    let fixture = Fixture::new();
    for (hours, mut event) in [
        (48, json!({"event": "events-lost", "count": 9, "reason": "long ago"})),
        (
            12,
            json!({"event": "events-lost", "count": 3, "reason": "the disk was full"}),
        ),
        (11, json!({"event": "events-lost", "reason": "the node was killed"})),
        (10, json!({"event": "audit-verification-failed"})),
    ] {
        event["first_skipped"] = json!(1);
        event["last_skipped"] = json!(9);
        fixture.append(hours_ago(hours), event);
    }
    let gaps = fixture.report(ReportName::Volume, None).await.gaps;
    let expected = [
        "other lost 3 events",
        "other may have lost events",
        "other found the audit log altered",
    ];
    assert_eq!(gaps.len(), expected.len(), "{gaps:?}");
    for (gap, start) in gaps.iter().zip(expected) {
        assert!(gap.starts_with(start), "{gap}");
    }
    // A report of the configuration does not depend on events.
    assert_eq!(
        fixture.report(ReportName::Access, None).await.gaps,
        Vec::<String>::new()
    );
}

#[tokio::test]
async fn report_attests_only_what_was_recorded() {
    let fixture = Fixture::new();
    fixture.upload("alice", "a", hours_ago(10));
    fixture.node.clock.set(hours_ago(10));
    fixture.put(Kind::Account, "alice", json!({})).await;

    for report in ReportName::ALL.into_iter().filter(|report| report.takes_period()) {
        for (since, until, gaps) in [
            (10, 0, 0),
            (5, 2, 0),
            (11, 0, 1),
            (900, 800, 1),
            (5, -1, 1),
            (11, -1, 2),
        ] {
            let period = hours_ago(since)..hours_ago(until);
            let found = fixture.dated_report(report, Some(period), json!({}), None).await;
            assert_eq!(found.gaps.len(), gaps, "{report} {since} {until}: {:?}", found.gaps);

            let is_attested = found.statements().iter().any(|line| line.contains("no known gap"));
            assert_eq!(is_attested, gaps == 0);
        }
    }
}

#[tokio::test]
async fn changes_are_listed_under_the_administrator_who_asked_for_them() {
    let fixture = Fixture::new();
    fixture.upload("alice", "old", hours_ago(48));
    for mut event in [
        json!({"actor": "zoe", "objects": ["delete account `alice`"]}),
        json!({"actor": "zoe", "requested_by": "anna", "approved_by": "zoe", "objects": ["put account `alice2`"]}),
        json!({"actor": "max", "emergency_override": true, "objects": ["put group `alice`"], "object_count": 102}),
    ] {
        event["event"] = json!("catalog-changed");
        event["protocol"] = json!("admin");
        event["revision"] = json!(7);
        event["object_count"] = json!(event["object_count"].as_u64().unwrap_or(1));
        fixture.append(hours_ago(1), event);
    }
    let columns = "administrator changes approved_by";
    let all = json!([
        ["anna", "put account alice2", "zoe"],
        ["max", "put group alice", "nobody (emergency override)"],
        ["zoe", "delete account alice", null],
    ]);
    assert_eq!(cells(&fixture.report(ReportName::Changes, None).await, columns), all);
    let one = fixture.report(ReportName::Changes, Some("alice")).await;
    assert_eq!(cells(&one, columns), json!([all[2]]));
    assert_eq!(one.gaps.len(), 1, "the list that was cut off may have had the account");
}

#[tokio::test]
async fn deadlines_count_by_their_last_verdict() {
    let fixture = Fixture::new();
    fixture.put(Kind::Account, "alice", json!({})).await;
    let expected = json!({"account": "alice", "cron": "0 6 1 1 *"});
    fixture.put(Kind::ExpectedFile, "sales", expected.clone()).await;
    let key = ObjectKey::new(Kind::ExpectedFile, &name("sales"));
    let id = fixture.node.view().id_of(&key);
    // The hours since the event, the due time and the arrival.
    for (verdict, recorded, due, arrived) in [
        ("deadline-met", 20, 20, Some(21)),
        ("deadline-missed", 16, 16, None),
        ("deadline-recovered", 15, 16, Some(15)),
        // The file was there in time, but its event came late.
        ("deadline-missed", 12, 12, None),
        ("deadline-recovered", 11, 12, Some(13)),
        ("deadline-missed", 8, 8, None),
    ] {
        let event = json!({"event": verdict, "deadline": "sales", "account": "alice", "due": hours_ago(due),
            "expected": 1, "arrived": u32::from(arrived.is_some()), "arrived_at": arrived.map(hours_ago), "object_id": id});
        fixture.append(hours_ago(recorded), event);
    }
    let report = fixture.report(ReportName::Deadlines, None).await;
    let counts = cells(&report, "due on_time late missed percent_on_time");
    assert_eq!(counts, json!([[4, 2, 1, 1, 50]]));
    let overdue = deadlines::overdue(&fixture.index, &fixture.node.view(), None)
        .await
        .unwrap();
    assert_eq!(Vec::from_iter(overdue.iter().map(|due| due.due)), [hours_ago(8)]);

    // A new one of the same name is not overdue.
    let deletion = Transaction {
        deletes: vec![key],
        ..Transaction::default()
    };
    fixture.node.propose(deletion).commit(TIMEOUT).await.unwrap();
    fixture.put(Kind::ExpectedFile, "sales", expected).await;
    let overdue = deadlines::overdue(&fixture.index, &fixture.node.view(), None).await;
    assert!(overdue.unwrap().is_empty());
}

#[tokio::test]
async fn access_shows_each_folder_with_the_permissions_of_the_account() {
    let fixture = Fixture::new();
    fixture.put(Kind::Storage, "files", json!({"root": "/srv/files"})).await;
    for (account, folder, operation) in [("alice", "/z", "read"), ("bob", "/a", "write")] {
        let grants = json!([{"path": "/", "allow": [operation], "deny": []}]);
        let spec = json!({"home": {"storage": "files", "folder": folder, "grants": grants}});
        fixture.put(Kind::Account, account, spec).await;
    }
    let columns = "folder account permissions";
    let all = json!([["/a", "bob", "write"], ["/z", "alice", "read"]]);
    assert_eq!(cells(&fixture.report(ReportName::Access, None).await, columns), all);
    let one = fixture.report(ReportName::Access, Some("alice")).await;
    assert_eq!(cells(&one, columns), json!([all[1]]));
}

fn reader(folder: &str) -> Value {
    let grants = json!([{"path": "/", "allow": ["read"], "deny": []}]);
    json!({"home": {"storage": "files", "folder": folder, "grants": grants}})
}

#[tokio::test]
async fn access_in_a_period_is_the_union_over_the_history() {
    let fixture = Fixture::new();
    let with = |folder: &str, field: &str, value: Value| {
        let mut account = reader(folder);
        account[field] = value;
        Some(account)
    };
    let mount = json!({"path": "/team", "storage": "files", "folder": "/team"});
    let team = json!({"mounts": [mount]});

    for (hours, kind, object, spec) in [
        (20, Kind::Storage, "files", Some(json!({"root": "/srv/files"}))),
        (20, Kind::Group, "team", Some(json!({}))),
        (20, Kind::Partner, "acme", Some(json!({}))),
        (19, Kind::Account, "deleted", Some(reader("/a"))),
        (19, Kind::Account, "moved", Some(reader("/b"))),
        (19, Kind::Account, "paused", with("/d", "partner", json!("acme"))),
        (
            19,
            Kind::Account,
            "expired",
            with("/e", "expires_at", json!(hours_ago(9))),
        ),
        (19, Kind::Account, "member", with("/f", "groups", json!(["team"]))),
        (19, Kind::Account, "disabled", with("/g", "enabled", json!(false))),
        (15, Kind::Account, "deleted", None),
        (14, Kind::Account, "moved", Some(reader("/c"))),
        (
            13,
            Kind::Account,
            "moved",
            with("/c", "description", json!("no change of access")),
        ),
        (12, Kind::Partner, "acme", Some(json!({"enabled": false}))),
        (11, Kind::Partner, "acme", Some(json!({}))),
        (8, Kind::Group, "team", Some(team)),
        (7, Kind::Group, "team", Some(json!({}))),
    ] {
        fixture.node.clock.set(hours_ago(hours));
        match spec {
            Some(spec) => fixture.put(kind, object, spec).await,
            None => fixture.delete(kind, object).await,
        }
    }

    let all = vec![
        ("/a", "deleted", 18, 15),
        ("/b", "moved", 18, 14),
        ("/c", "moved", 14, 2),
        ("/d", "paused", 18, 12),
        ("/d", "paused", 11, 2),
        ("/e", "expired", 18, 9),
        ("/f", "member", 18, 2),
        ("/team", "member", 8, 7),
    ];
    let late = vec![("/c", "moved", 6, 5), ("/d", "paused", 6, 5), ("/f", "member", 6, 5)];
    for (since, until, filter, expected) in [
        (18, 2, json!({}), all),
        (6, 5, json!({}), late),
        (30, 0, json!({"account": "deleted"}), vec![("/a", "deleted", 19, 15)]),
        (17, 16, json!({"partner": "acme"}), vec![("/d", "paused", 17, 16)]),
        (40, 30, json!({}), vec![]),
    ] {
        let period = hours_ago(since)..hours_ago(until);
        let report = fixture
            .dated_report(ReportName::Access, Some(period), filter, None)
            .await;
        let rows = expected.into_iter();
        let rows =
            rows.map(|(folder, account, from, until)| json!([folder, account, hours_ago(from), hours_ago(until)]));
        assert_eq!(cells(&report, "folder account from until"), Value::from_iter(rows));
        assert_eq!(report.gaps.len(), usize::from(since > 20), "{:?}", report.gaps);
    }
}

#[tokio::test]
async fn tenant_sees_the_past_access_of_its_own_accounts_only() {
    let fixture = Fixture::new();
    fixture.node.clock.set(hours_ago(10));
    fixture.put(Kind::Storage, "files", json!({"root": "/srv/files"})).await;
    fixture.put(Kind::Account, "central", reader("/central")).await;

    // The first tenant has only its name in common with the second.
    for (account, is_deleted) in [("sales.old", true), ("sales.new", false)] {
        let folder = format!("/{account}");
        let tenant = json!({"folders": [{"storage": "files", "path": folder}]});
        fixture.put(Kind::Tenant, "sales", tenant).await;

        let mut spec = reader(&format!("{folder}/in"));
        spec["tenant"] = json!("sales");
        fixture.put(Kind::Account, account, spec).await;
        fixture.delete(Kind::Account, account).await;
        if is_deleted {
            fixture.delete(Kind::Tenant, "sales").await;
        }
    }

    let period = Some(hours_ago(24)..NOW);
    let report = fixture
        .dated_report(ReportName::Access, period, json!({}), Some("sales"))
        .await;
    assert_eq!(cells(&report, "account"), json!([["sales.new"]]));
}

#[tokio::test]
async fn account_that_has_never_logged_in_is_dormant() {
    let fixture = Fixture::new();
    fixture.put(Kind::Account, "alice", json!({"enabled": false})).await;
    let report = fixture.report(ReportName::DormantAccounts, None).await;
    assert_eq!(
        cells(&report, "account last_login enabled"),
        json!([["alice", "never", false]])
    );
}

#[tokio::test]
async fn credentials_are_ordered_by_expiry() {
    let fixture = Fixture::new();
    fixture
        .put(Kind::Account, "alice", json!({"keys": [{"key": KEY}]}))
        .await;
    fixture.put(Kind::Account, "bob", json!({"expires_at": NOW})).await;
    let columns = "kind owner algorithm expires_at";
    let all = json!([
        ["account", "account bob", "", NOW],
        ["ssh-key", "account alice", "ssh-ed25519", null]
    ]);
    assert_eq!(
        cells(&fixture.report(ReportName::Credentials, None).await, columns),
        all
    );
    let one = fixture.report(ReportName::Credentials, Some("alice")).await;
    assert_eq!(cells(&one, columns), json!([all[1]]));
}
