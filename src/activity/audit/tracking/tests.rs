//! Tests of the rows that follow from events, in any order of indexing.

use std::collections::BTreeSet;

use argosy_api::files::TrackingFilter;
use argosy_events::tracking::TrackedFile;
use argosy_model::catalog::{Kind, ObjectId, ObjectKey};
use serde_json::{Value, json};

use super::*;
use crate::search::tests::{Fixture, NOW, journal_id};

/// Returns the events of one step in the life of the file `id`, which arrives as `/in/ID`.
fn events(id: &str, step: &str) -> Vec<Value> {
    let path = format!("/in/{id}");
    let (step, to) = step.split_once(':').unwrap_or((step, ""));
    let pending = json!([{"transfer": "t", "destinations": ["a", "b"]}]);
    let target = format!("/{to}/{id}");
    let mut events = match step {
        "upload" => vec![json!({"event": "file-arrived", "via": "upload"})],
        "select" => vec![json!({"event": "file-arrived", "via": "upload", "pending": pending})],
        "replace" => vec![json!({"tracking_id": format!("{id}-next")})],
        "refuse" => vec![json!({"event": "upload-aborted", "outcome": "denied", "reason": "infected"})],
        "delete" => vec![json!({"event": "file-deleted"})],
        "rename" => vec![json!({"event": "renamed", "target_storage_path": target})],
        "get" => vec![json!({"event": "file-downloaded", "account": "bob", "bytes": 5, "storage_path": target})],
        "peek" => vec![json!({"event": "file-downloaded", "bytes": 4})],
        "delivered" => vec![json!({"destination": to, "target": target})],
        "part" => vec![json!({"event": "transfer-delivered", "destination": to, "target": target, "partial": true})],
        "in-doubt" => vec![json!({"destination": to, "action": "hold"})],
        "completed" => vec![json!({"action": "archived", "target": format!("/archive/{id}")})],
        "resending" => vec![json!({"resend": true, "destinations": [to]})],
        _ => vec![json!({})],
    };
    let mut common = json!({"tracking_id": id, "sender": "Acme", "account": "Acme", "storage": "s", "target_storage": "s", "path": path, "size": 5,
        "peer": "192.0.2.7:1", "service": "sftp", "protocol": "sftp", "session": "0".repeat(32), "bytes": 0, "duration_us": 0,
        "attempts": 1, "retry_at": UnixMillis(NOW), "reason": "", "copy": ""});
    if [
        "upload", "select", "replace", "refuse", "delete", "rename", "get", "peek",
    ]
    .contains(&step)
    {
        common["storage_path"] = json!(path);
    } else {
        common["event"] = json!(format!("transfer-{step}"));
        common["transfer"] = json!("t");
        common["destinations"] = json!(["a", "b"]);
    }
    for event in &mut events {
        for (name, value) in common.as_object().unwrap() {
            event.as_object_mut().unwrap().entry(name).or_insert(value.clone());
        }
    }
    events
}

/// The steps, the state, and the folders that have a copy.
const CASES: &[(&str, &str, &str)] = &[
    ("upload peek", "arrived", "in"),
    ("refuse", "rejected", ""),
    ("upload get:in delete", "collected", ""),
    ("upload replace", "deleted", ""),
    ("select", "waiting", "in"),
    ("select delete", "deleted", ""),
    ("select rename:other", "arrived", "other"),
    ("select delivered:a retrying", "waiting", "a in"),
    ("select delivered:a part:b failed", "failed", "b a in"),
    ("select in-doubt:a retrying delivered:b", "in-doubt", "b in"),
    ("select in-doubt:a skipped", "skipped", "in"),
    (
        "select failed delivered:a delivered:b completed get:a",
        "delivered",
        "archive b a",
    ),
    ("select delivered:a delivered:b get:a get:b", "collected", "b a in"),
    (
        "select delivered:a delivered:b completed resending:a",
        "waiting",
        "archive b a",
    ),
    (
        "select delivered:a delivered:b completed resending:a delivered:a",
        "delivered",
        "a archive b",
    ),
    (
        "select delivered:a delivered:b get:a get:b resending:a delivered:a",
        "delivered",
        "a b in",
    ),
    // Events that were lost with their node, and a clock that is behind.
    ("delivered:a completed", "delivered", "archive a"),
    ("delete upload", "deleted", ""),
];

fn history() -> Vec<(i64, Value)> {
    let cases = CASES.iter().enumerate().map(|(number, (steps, ..))| {
        Vec::from_iter(
            steps
                .split(' ')
                .flat_map(|step| events(&format!("file{number:02}"), step)),
        )
    });
    cases.flat_map(|events| (NOW..).zip(events)).collect()
}

async fn list(node: &Fixture, filter: Value) -> Vec<TrackedFile> {
    let filter: TrackingFilter = serde_json::from_value(filter).unwrap();
    let mut search = FileSearch {
        filter,
        limit: 4,
        ..FileSearch::default()
    };
    let mut files = Vec::new();
    loop {
        let page = node.index.files(Viewer::Cluster, search.clone()).await.unwrap();
        files.extend(page.files);
        let Some(next) = page.next else { return files };
        search.after = FileCursor::parse(&next);
    }
}

#[tokio::test]
async fn rows_follow_from_events_in_any_order() {
    let mut results = Vec::new();
    for order in 0..4_usize {
        let node = Fixture::new();
        let mut events = history();
        match order {
            0 => {}
            1 => events.reverse(),
            _ => events
                .sort_by_cached_key(|event| argosy_util::crypto::short_hash(format!("{order}{event:?}").as_bytes())),
        }
        for batch in events.chunks([1000, 1, 3, 20][order]) {
            node.append("a", batch.to_vec());
            node.update().await;
        }
        let totals = node
            .index
            .totals(Scope::Account, UnixMillis(0)..UnixMillis(i64::MAX), None)
            .await
            .unwrap();
        results.push((
            list(&node, json!({})).await,
            list(&node, json!({"state": ["waiting"]})).await,
            totals,
        ));
        assert_eq!(results[order], results[0], "order {order}");
    }
    let (files, waiting, totals) = &results[0];
    assert_eq!((files.len(), waiting.len()), (CASES.len(), 3));
    for file in files {
        let (steps, state, folders) = CASES[file.id[4..].parse::<usize>().unwrap()];
        let copies = Vec::from_iter(
            file.copies
                .iter()
                .map(|copy| copy.location.path.parent().unwrap().to_string().replace('/', "")),
        );
        assert_eq!(
            (&*file.state.to_string(), &*copies.join(" ")),
            (state, folders),
            "{steps}"
        );
    }
    let acme = totals["Acme"];
    assert_eq!(
        [
            acme.arrived,
            acme.rejected,
            acme.delivered,
            acme.failed,
            acme.failures,
            totals["bob"].downloaded
        ]
        .map(|amount| amount.files),
        [17, 1, 6, 2, 2, 6]
    );
}

#[tokio::test]
async fn filters_ignore_case_and_rows_expire_with_their_events() {
    let node = Fixture::new();
    node.append("a", history());
    node.update().await;
    for (filter, count) in [
        (json!({"account": "aCME"}), 18),
        (json!({"account": "bob"}), 4),
        (json!({"name": "LE1"}), 8),
        (json!({"name": "3"}), 2),
        (json!({"name": "F*0[12]"}), 2),
        (json!({"transfer": "T", "state": ["failed", "in-doubt", "rejected"]}), 2),
    ] {
        assert_eq!(list(&node, filter.clone()).await.len(), count, "{filter}");
    }
    node.store.remove_replica(&journal_id("a")).unwrap();
    node.update().await;
    for table in [
        "files",
        "file_terms",
        "passes",
        "copies",
        "totals",
        "total_parts",
        "latest",
    ] {
        let has_rows = node
            .index
            .read(move |db| Ok(db.prepare(&format!("SELECT 1 FROM {table}"))?.exists([])?));
        assert!(!has_rows.await.unwrap(), "{table}");
    }
}

#[tokio::test]
async fn totals_are_exact_for_whole_and_partial_days() {
    const DAY: i64 = 86_400_000;
    let midnight = NOW - NOW % DAY;
    let times = [-1, 0, 1, DAY - 1, DAY, 5 * DAY + 7].map(|offset| midnight + offset);

    let node = Fixture::new();
    for time in times {
        node.append("a", [(time, events(&format!("{time:020x}"), "upload").remove(0))]);
        node.update().await;
    }

    let bounds = [times.as_slice(), &[0, i64::MAX]].concat();
    for (start, end) in bounds
        .iter()
        .flat_map(|start| bounds.iter().map(move |end| (*start, *end)))
    {
        let expected = times.into_iter().filter(|time| (start..end).contains(time)).count() as u64;

        let totals = node
            .index
            .totals(Scope::Account, UnixMillis(start)..UnixMillis(end), None);
        let files = totals.await.unwrap().get("Acme").map(|sum| sum.arrived.files);
        assert_eq!(files, (expected > 0).then_some(expected), "{start} {end}");

        let names = vec!["Acme".to_owned(), "Ac".to_owned()];
        let limits = vec![UnixMillis(start), UnixMillis(end)];
        let intervals = node.index.intervals_of(Scope::Account, names, limits, None).await;
        assert_eq!(
            intervals.unwrap()[0].totals.arrived.bytes,
            5 * expected,
            "{start} {end}"
        );
    }
}

#[tokio::test]
async fn rows_belong_to_ids_and_not_to_names() {
    let id = |kind, revision| ObjectId::new(&ObjectKey::new(kind, &"Acme".parse().unwrap()), revision, UnixMillis(0));
    let node = Fixture::new();
    // The index has no event about a deletion in between, and the files have the same time.
    for (file, revision) in [("earlier", 1), ("later", 2)] {
        for mut event in events(file, "upload") {
            event["sender_id"] = json!(id(Kind::Account, revision));
            event["tenant"] = json!("Acme");
            event["tenant_id"] = json!(id(Kind::Tenant, revision));
            node.append("a", [(NOW, event)]);
        }
    }
    node.update().await;
    for (viewer, expected) in [
        (Viewer::Cluster, vec!["later", "earlier"]),
        (Viewer::Sender(id(Kind::Account, 2)), vec!["later"]),
        (Viewer::Sender(id(Kind::Account, 3)), vec![]),
        (Viewer::Tenants([id(Kind::Tenant, 2)].into()), vec!["later"]),
        (Viewer::Tenants([].into()), vec![]),
    ] {
        let search = FileSearch {
            limit: 10,
            ..FileSearch::default()
        };
        let files = node.index.files(viewer.clone(), search).await.unwrap().files;
        assert_eq!(
            Vec::from_iter(files.iter().map(|file| &*file.id)),
            expected,
            "{viewer:?}"
        );
        let earlier = node.index.file(viewer.clone(), "earlier").await.unwrap();
        assert_eq!(earlier.is_some(), expected.contains(&"earlier"), "{viewer:?}");
    }
    let tenants = Some([id(Kind::Tenant, 2)].into());
    let totals = node
        .index
        .totals(Scope::Account, UnixMillis(0)..UnixMillis(i64::MAX), tenants);
    assert_eq!(totals.await.unwrap()["Acme"].arrived.files, 1);
}

#[tokio::test]
async fn tenants_see_and_find_only_their_part_of_a_file() {
    let id = |revision| {
        ObjectId::new(
            &ObjectKey::new(Kind::Tenant, &"unit".parse().unwrap()),
            revision,
            UnixMillis(0),
        )
    };
    let node = Fixture::new();
    let mut history = Vec::new();
    for (step, tenant) in [("upload", 1), ("failed", 2), ("get:in", 3)] {
        for mut event in events("file", step) {
            event["tenant"] = json!("unit");
            event["tenant_id"] = json!(id(tenant));
            event["partner"] = json!(format!("p{tenant}"));
            event["partner_id"] = json!(id(10 + tenant));
            if tenant == 1 {
                event["path"] = json!("/original");
            }
            history.push(event);
        }
    }
    node.append("a", Vec::from_iter((NOW..).zip(history)));
    node.update().await;
    for (filter, finder) in [
        (json!({"account": "acme"}), 1),
        (json!({"name": "original"}), 1),
        (json!({"partner": "P1"}), 1),
        (json!({"partner": id(12)}), 2),
        (json!({"state": ["arrived"]}), 1),
        (json!({"transfer": "t"}), 2),
        (json!({"state": ["failed"]}), 2),
        (json!({"account": "bob"}), 3),
        (json!({"state": ["collected"]}), 3),
    ] {
        for tenant in 1..=3 {
            let search = FileSearch {
                filter: serde_json::from_value(filter.clone()).unwrap(),
                limit: 10,
                ..FileSearch::default()
            };
            let page = node
                .index
                .files(Viewer::Tenants([id(tenant)].into()), search)
                .await
                .unwrap();
            assert_eq!(page.files.len(), usize::from(tenant == finder), "{filter} for {tenant}");
        }
    }
}

#[tokio::test]
async fn file_between_partners_is_found_and_counted_under_both() {
    let id = |revision: u64| ObjectId::parse(&format!("{revision}-0")).unwrap();
    let node = Fixture::new();
    let mut history = [events("file", "select"), events("file", "delivered:a")].concat();
    for event in &mut history {
        event["partner"] = json!("acme");
        event["partner_id"] = json!(id(1));
        event["sender_id"] = json!(id(9));
    }
    history[1]["related_partners"] = json!([{"id": id(2), "name": "bank", "role": "recipient"}]);
    node.append("a", Vec::from_iter((NOW..).zip(history)));
    node.update().await;
    for (partner, count) in [
        (json!("acme"), 1),
        (json!("bank"), 1),
        (json!(id(2)), 1),
        (json!(id(3)), 0),
    ] {
        assert_eq!(list(&node, json!({"partner": partner})).await.len(), count, "{partner}");
    }
    let own = node.index.file(Viewer::Sender(id(9)), "file").await.unwrap();
    assert!(own.unwrap().partners.is_empty());
    let always = UnixMillis(0)..UnixMillis(i64::MAX);
    let totals = node.index.totals(Scope::Partner, always, None).await.unwrap();
    let counts = totals.values().map(|sum| [sum.arrived.files, sum.delivered.files]);
    assert_eq!(Vec::from_iter(counts), [[1, 0], [0, 1]]);
}

#[tokio::test]
async fn archives_and_markers_are_from_the_partners_of_their_files() {
    let acme = ObjectId::parse("1-0").unwrap();
    let bolt = ObjectId::parse("2-0").unwrap();
    let event = |id: &str, step: &str, fields: Value| {
        let mut event = events(id, step).remove(0);
        let fields = fields.as_object().unwrap().clone();
        event.as_object_mut().unwrap().extend(fields);
        event
    };

    let mut history = vec![
        event("a", "upload", json!({"partner": "acme", "partner_id": acme})),
        event("b", "upload", json!({"partner": "bolt", "partner_id": bolt})),
        event("c", "upload", json!({})),
        event("zip", "delivered:out", json!({"members": ["a", "b", "c"]})),
        event("outer", "delivered:out", json!({"members": ["zip"]})),
        event("own", "delivered:out", json!({"members": ["c"]})),
        event("a", "delivered:marker", json!({"marker": true})),
        event("outer", "delivered:marker", json!({"marker": true, "members": ["zip"]})),
        event(
            "batch",
            "delivered:marker",
            json!({"marker": true, "members": ["b", "c"], "tracking_id": null}),
        ),
    ];

    for _ in 0..2 {
        let node = Fixture::new();
        node.append("a", (NOW..).zip(history.clone()));
        node.update().await;

        for (path, expected) in [
            ("/out/zip", vec![acme, bolt]),
            ("/out/outer", vec![acme, bolt]),
            ("/out/own", vec![]),
            ("/marker/a", vec![acme]),
            ("/marker/outer", vec![acme, bolt]),
            ("/marker/batch", vec![bolt]),
        ] {
            let location: StoragePath = serde_json::from_value(json!({"storage": "s", "path": path})).unwrap();
            let key = location_key(&location);
            let placed = node.index.read(move |db| copies::at(db, &key)).await;
            let id = placed.unwrap().unwrap().tracking.id;

            let found = node.index.sending_partners(vec![id]).await.unwrap();
            assert_eq!(BTreeSet::from_iter(found), BTreeSet::from_iter(expected), "{path}");
        }

        history.reverse();
    }
}
