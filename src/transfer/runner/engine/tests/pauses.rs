//! Pauses that end by themselves.

use argosy_model::catalog::Partner;

use super::*;

const HOUR: Duration = Duration::from_secs(3600);

/// Returns a fixture whose clock stands still, later than the times of its files.
fn with_fixed_clock(fields: Value) -> Fixture {
    Fixture::with_servers(fields, &[], Clock::fixed(Clock::system().now() + HOUR))
}

/// Pauses the partner `acme`, which owns the storage `other` and the folders `/in/acme` and `/out/acme`.
fn pause_partner(fixture: &Fixture, end: UnixMillis) {
    fs::create_dir_all(fixture.path("other")).unwrap();
    let folders = ["/in/acme", "/out/acme"].map(|path| json!({"storage": "files", "path": path}));
    let partner: Partner = serde_json::from_value(json!({"paused_until": end, "folders": folders})).unwrap();
    let storage = Storage {
        partner: Some(name("acme").into()),
        ..Storage::in_folder(fixture.path("other"))
    };

    let mut view = View::clone(&fixture.view.lock());
    view.partners.insert(name("acme"), object("acme", partner));
    view.storages.insert(name("other"), object("other", storage));
    *fixture.view.lock() = Arc::new(view);
}

#[tokio::test]
async fn pause_ends_on_the_next_node_and_makes_up_the_missed_run() {
    let mut fixture = with_fixed_clock(json!({"trigger": {"cron": "0 * * * *"}, "time_zone": "UTC"}));
    let end = fixture.node.clock.now() + 2 * HOUR;
    fixture.edit(json!({"paused_until": end}));
    fixture.write("files/in/a", "1");

    let (run, work) = fixture.start();
    eventually("the schedule", || run.report().next_run.is_some()).await;
    work.abort();

    fixture.node.clock.set(end - Duration::from_millis(1));
    let (run, _work) = fixture.start();
    eventually("the takeover", || run.report().next_run.is_some()).await;
    assert!(run.config.lock().as_ref().unwrap().spec.paused);
    assert!(fixture.read("files/out").is_empty());

    fixture.node.clock.set(end);
    eventually("the delivery", || fixture.read("files/out") == ["a=1"]).await;
}

#[tokio::test]
async fn paused_partner_gets_its_files_at_the_end_and_delays_no_other() {
    let at = |storage: &str, path: &str| json!({"storage": storage, "path": path});
    let from = |path: &str| json!({"storage": "files", "path": path, "stable_for": "0", "recursive": true});

    for (fields, file, early, late) in [
        (
            json!({"destinations": [at("other", "/out"), at("files", "/out")]}),
            "files/in/a",
            Some("files/out/a"),
            "other/out/a",
        ),
        // What it has uploaded moves on.
        (
            json!({"source": from("/in/acme"), "destinations": [at("other", "/out"), at("files", "/erp")]}),
            "files/in/acme/a",
            Some("files/erp/a"),
            "other/out/a",
        ),
        (
            json!({"source": from("/staging")}),
            "files/staging/acme/a",
            None,
            "files/out/acme/a",
        ),
    ] {
        let mut fixture = with_fixed_clock(fields);
        fixture.edit(json!({"retry": {"max_attempts": 1, "delay": "1h"}}));
        let end = fixture.node.clock.now() + HOUR;
        pause_partner(&fixture, end);
        fixture.write(file, "1");

        let (run, _work) = fixture.start();
        eventually("the first attempt", || run.report().retrying == 1).await;
        assert!(early.is_none_or(|path| fixture.path(path).exists()), "{file}");
        assert!(!fixture.path(late).exists(), "{file}");

        fixture.node.clock.set(end);
        eventually("the delivery", || run.report().completed == 1).await;
        assert!(fixture.path(late).exists(), "{file}");
        assert_eq!(fixture.count("transfer-blocked") + fixture.count("transfer-failed"), 0);
    }
}
