//! Tests schedules, markers, expected files and retention.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};

use super::{Fixture, TIMEOUT, await_file, await_names, names, put_object};
use crate::support::{Cluster, concurrent_guard, eventually, shared_cluster};

/// Returns a cron expression that matches once a day, next in `seconds`, in a zone that is `offset` seconds ahead of UTC.
fn daily_in(seconds: u64, offset: u64) -> String {
    let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() + seconds + offset;
    format!("{} {} {} * * *", time % 60, time / 60 % 60, time / 3600 % 24)
}

/// Creates an `expected-file` for the transfer, whose name ends in `suffix`, and returns that name.
fn expect(fixture: &Fixture<'_>, suffix: &str, mut spec: Value) -> String {
    let name = format!("{}-{suffix}", fixture.name);
    spec["transfer"] = json!(fixture.name);
    put_object(fixture.cluster, &format!("expected-files/{name}"), &spec);
    name
}

#[test]
fn cron_delivers_only_at_its_time_in_its_time_zone() {
    let cluster = shared_cluster();
    let mut fixture = Fixture::new(&cluster);
    fixture.put(json!({
        "source": {"regex": r"(?<partner>\w+)-(\d+)\.csv", "stable_for": "1s"},
        "destinations": {"name": "{partner}/{2}{ext}"},
        "trigger": {"cron": daily_in(7200, 0)},
    }));
    fixture.await_status(0, |status| status["next_run"].is_string());
    fixture.upload(0, &[("in/acme-17.csv", b"17"), ("in/other.csv", b"")]);
    fixture.cli(1, "run --dry-run").assert_ok();
    assert_eq!(names(&fixture.path("in")), ["acme-17.csv", "other.csv"]);

    // The current and the next hour in Kathmandu, which are hours away in UTC.
    let hour = |seconds| daily_in(seconds, 20_700).split(' ').nth(2).unwrap().to_owned();
    let cron = format!("*/2 * {},{} * * *", hour(0), hour(3600));
    fixture.put(json!({"trigger": {"cron": cron}, "time_zone": "Asia/Kathmandu"}));
    await_file(&fixture.path("out/acme/17.csv"), b"17");
    let runs = fixture.await_events("transfer-run-finished", 1);
    assert_eq!((&runs[0]["trigger"], &runs[0]["files"]), (&json!("cron"), &json!(1)));
    assert_eq!(names(&fixture.path("in")), ["other.csv"]);
}

#[test]
fn markers_release_files_and_are_removed() {
    let cluster = shared_cluster();
    let mut fixture = Fixture::new(&cluster);
    fixture.put(json!({"source": {"marker": "{name}.done", "stable_for": "1h"}, "trigger": {"interval": "1h"}}));
    fixture.await_owner(0, None);
    fixture.upload(1, &[("in/a", b"a"), ("in/b", b"b"), ("in/b.done", b"")]);
    await_names(&fixture.path("in"), &["a"]);
    assert_eq!(names(&fixture.path("out")), ["b"]);
    fixture.await_status(0, |status| status["waiting"] == 1);

    fixture.put(json!({"source": {"marker": "READY"}}));
    fixture.upload(2, &[("in/c", b"c"), ("in/READY", b"")]);
    await_names(&fixture.path("in"), &[]);
    assert_eq!(names(&fixture.path("out")), ["a", "b", "c"]);
}

#[test]
fn retention_removes_only_files_that_have_been_there_for_long_enough() {
    let cluster = shared_cluster();
    let mut fixture = Fixture::new(&cluster);
    fs::create_dir(fixture.path("in/sub")).unwrap();
    for name in ["in/sub/a.log", "in/b.txt"] {
        let file = File::create(fixture.path(name)).unwrap();
        file.set_modified(SystemTime::now() - Duration::from_secs(86_400))
            .unwrap();
    }
    fixture.put(json!({
        "mode": "retention",
        "source": {"recursive": true, "include": ["*.log"], "min_age": "1h", "stable_for": "0s"},
        "destinations": [],
        "trigger": {"interval": "200ms"},
        "after": "archive",
        "archive": {"path": format!("/{}/out", fixture.name)},
    }));
    fixture.await_owner(0, None);
    fixture.cli(0, "run --wait").assert_ok();
    assert_eq!(
        names(&fixture.path("in/sub")),
        ["a.log"],
        "a preserved time is not its age"
    );

    fixture.put(json!({"source": {"min_age": "100ms"}}));
    assert_eq!(fixture.await_events("transfer-completed", 1)[0]["action"], "archived");
    assert_eq!(names(&fixture.path("out/sub")), ["a.log"]);

    fixture.put(json!({"source": {"include": "any"}, "after": "delete", "archive": null}));
    await_names(&fixture.path("in"), &["sub"]);
    assert_eq!(names(&fixture.path("out")), ["sub"]);
}

#[test]
#[ignore = "full: waits for a deadline and a failover"]
fn expected_files_are_counted_and_reported_once_although_nodes_fail() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let mut fixture = Fixture::new(&cluster);
    let cron = daily_in(30, 0);
    fixture.put(json!({}));
    let two = json!({"cron": cron, "min_files": 2, "include": ["*.csv"], "warn_before": "3s"});
    let two = expect(&fixture, "two", two);
    expect(&fixture, "one", json!({"cron": cron, "warn_before": "3s"}));
    let owner = fixture.await_owner(0, None);
    fixture.upload(0, &[("in/a.csv", b"a"), ("in/b.txt", b"b")]);
    await_names(&fixture.path("in"), &[]);
    let restart = |owner: usize| {
        cluster.nodes[owner].kill();
        let successor = fixture.await_owner((owner + 1) % 3, Some(owner));
        cluster.nodes[owner].start();
        cluster.wait_ready(owner);
        successor
    };
    let owner = restart(owner);
    let missed = fixture.await_events("deadline-missed", 1);
    assert_eq!(
        (&missed[0]["deadline"], &missed[0]["arrived"]),
        (&json!(two), &json!(1))
    );
    fixture.await_status(0, |status| status["expected_files"][0]["state"] == "missed");

    restart(owner);
    fixture.upload(0, &[("in/c.csv", b"c")]);
    for event in ["deadline-recovered", "deadline-missed", "deadline-warning"] {
        assert_eq!(fixture.await_events(event, 1).len(), 1, "{event}");
    }
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: slow"]
fn expected_files_count_before_and_after_the_transfer_takes_them() {
    let cluster = shared_cluster();
    let mut fixture = Fixture::new(&cluster);
    fixture.put(json!({"paused": true, "source": {"stable_for": "0s"}}));
    let often = expect(&fixture, "often", json!({"cron": "*/3 * * * * *", "window": "1h"}));
    fixture.await_status(0, |status| status["expected_files"][0]["state"] == "missed");
    // No event tells of this file.
    fs::write(fixture.path("in/a"), "a").unwrap();
    assert_eq!(fixture.await_events("deadline-recovered", 1)[0]["arrived"], 1);
    assert_eq!(names(&fixture.path("in")), ["a"]);
    cluster
        .cli(0, &["file", "expected", "delete", &often, "--yes"], b"")
        .assert_ok();

    fixture.put(json!({"paused": false}));
    fixture.await_events("transfer-completed", 1);
    let daily = expect(
        &fixture,
        "daily",
        json!({"cron": daily_in(7200, 0), "time_zone": "UTC"}),
    );
    fixture.await_status(1, |status| {
        let due = &status["expected_files"][0];
        due["deadline"] == daily && due["state"] == "on-time"
    });
    fixture.cli(0, "delete --yes").assert_failed();
    cluster
        .cli(0, &["file", "expected", "delete", &daily, "--yes"], b"")
        .assert_ok();
}

#[test]
#[ignore = "full: waits for a missed run and for leases to move"]
fn missed_run_is_made_up_and_transfers_spread_over_returning_nodes() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let mut fixtures: Vec<_> = (0..3).map(|_| Fixture::new(&cluster)).collect();
    cluster.nodes[2].stop();
    for fixture in &mut fixtures {
        fs::write(fixture.path("in/a"), "a").unwrap();
        fixture.spec["trigger"] = json!({"cron": daily_in(10, 0)});
        cluster.api(0).put(&fixture.api_path(), &fixture.spec).assert_ok();
        fixture.await_status(0, |status| status["next_run"].is_string());
    }
    cluster.nodes[..2].iter().for_each(|node| node.kill());
    std::thread::sleep(Duration::from_secs(10));
    cluster.nodes[..2].iter().for_each(|node| node.start());
    for fixture in &fixtures {
        await_file(&fixture.path("out/a"), b"a");
    }
    cluster.nodes[2].start();
    eventually("one transfer on each node", 2 * TIMEOUT, || {
        let owners: BTreeSet<_> = fixtures.iter().map(|fixture| fixture.await_owner(0, None)).collect();
        (owners.len() == 3).then_some(()).ok_or_else(|| format!("{owners:?}"))
    });
    cluster.assert_no_panics();
}
