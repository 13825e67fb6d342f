//! Transfers of which a disabled partner stops all or a part.

use argosy_model::catalog::{Account, Kind, ObjectKey, Partner};

use super::*;

/// Enables or disables the partner `acme`, which owns the storage `other` and the folders `/in/acme` and `/out/acme`.
fn set_enabled(fixture: &Fixture, enabled: bool) {
    fs::create_dir_all(fixture.path("other")).unwrap();
    let mut view = View::clone(&fixture.view.lock());
    let folders = ["/in/acme", "/out/acme"].map(|path| json!({"storage": "files", "path": path}));
    let partner: Partner = serde_json::from_value(json!({"enabled": enabled, "folders": folders})).unwrap();
    let storage = Storage {
        partner: Some(name("acme").into()),
        ..Storage::in_folder(fixture.path("other"))
    };
    view.partners.insert(name("acme"), object("acme", partner));
    view.storages.insert(name("other"), object("other", storage));
    view.revision += 1;
    *fixture.view.lock() = Arc::new(view);
    fixture.revision.send_modify(|revision| *revision += 1);
}

/// Makes `alice`, who uploads every file, an account of `acme`.
fn add_sender_to_partner(fixture: &Fixture) {
    let alice: Account = serde_json::from_value(json!({"partner": "acme"})).unwrap();
    let mut view = View::clone(&fixture.view.lock());
    let key = ObjectKey::new(Kind::Account, &name("alice"));
    view.substitute(&key, Some(alice.into())).unwrap();
    *fixture.view.lock() = Arc::new(view);
}

/// Enables the partner, and checks that the source is emptied without any report of a problem.
async fn enable_and_finish(fixture: &Fixture, run: &TransferRun) {
    set_enabled(fixture, true);
    eventually("the delivery", || run.report().completed == 1).await;
    assert!(fixture.read("files/in").is_empty());
    for event in fixture.events.lock().iter() {
        let is_problem = matches!(
            event,
            Event::TransferFailed { .. } | Event::TransferRetrying { .. } | Event::TransferBlocked { .. }
        );
        assert!(!is_problem, "{event:?}");
    }
}

#[tokio::test]
async fn file_waits_for_a_disabled_partner_while_other_destinations_get_it() {
    let mut fixture = Fixture::new(json!({
        "destinations": [{"storage": "other", "path": "/out"}, {"storage": "files", "path": "/out"}],
        "retry": {"max_attempts": 1, "delay": "1h"},
    }));
    set_enabled(&fixture, false);
    fixture.write("files/in/a", "1");
    let (run, _work) = fixture.start();
    eventually("the first attempt", || run.report().retrying == 1).await;
    assert_eq!(fixture.collect("files/out"), ["a=1"]);
    assert!(fixture.read("other/out").is_empty());
    enable_and_finish(&fixture, &run).await;
    assert_eq!(fixture.read("other/out"), ["a=1"]);
    assert!(fixture.read("files/out").is_empty());
}

#[tokio::test]
async fn disabling_the_partner_of_a_transfer_interrupts_its_copy() {
    let mut fixture = Fixture::new(json!({"partner": "acme", "bandwidth": "1KiB"}));
    let content = "x".repeat(100_000);
    set_enabled(&fixture, true);
    fixture.write("files/in/a", &content);
    let (run, _work) = fixture.start();
    eventually("the start of the copy", || {
        run.report().active.iter().any(|file| file.copied > 0)
    })
    .await;
    set_enabled(&fixture, false);
    eventually("the interruption", || run.report().retrying == 1).await;
    assert!(!fixture.path("files/out/a").exists());
    fixture.edit(json!({"bandwidth": null}));
    enable_and_finish(&fixture, &run).await;
    assert_eq!(fs::read_to_string(fixture.path("files/out/a")).unwrap(), content);
}

#[tokio::test]
async fn files_that_wait_for_a_disabled_partner_hold_up_no_run() {
    let mut fixture = Fixture::new(json!({
        "destinations": [{"storage": "other", "path": "/out"}, {"storage": "files", "path": "/out"}],
        "trigger": {"manual": true},
        "retry": {"delay": "1h"},
    }));
    set_enabled(&fixture, false);
    fixture.write("files/in/a", "1");
    let (run, _work) = fixture.start();
    run_once(&run).await;
    assert_eq!(run.queue.load().retrying, 0);
    assert_eq!(fixture.read("files/out"), ["a=1"]);
    enable_and_finish(&fixture, &run).await;
    assert_eq!(fixture.read("other/out"), ["a=1"]);
}

#[tokio::test]
async fn disabled_partner_hides_no_failure_at_another_destination() {
    let mut fixture = Fixture::new(json!({
        "destinations": [{"storage": "other", "path": "/out"}, {"storage": "files", "path": "/out", "overwrite": "fail"}],
    }));
    set_enabled(&fixture, false);
    fixture.write("files/in/a", "1");
    fixture.write("files/out/a", "taken");
    let (_run, _work) = fixture.start();
    eventually("the report of the failure", || {
        let events = fixture.events.lock();
        events
            .iter()
            .any(|event| matches!(event, Event::TransferRetrying { .. }))
    })
    .await;
}

#[tokio::test]
async fn files_in_and_for_the_folders_of_a_disabled_partner_wait_while_others_move() {
    let ordered =
        json!({"storage": "files", "path": "/in", "stable_for": "0", "recursive": true, "strict_order": true});
    let elsewhere = json!([{"storage": "files", "path": "/central"}]);

    for (fields, held, target, other_target) in [
        (
            json!({"source": ordered, "destinations": elsewhere}),
            "files/in/acme/a",
            "files/central/acme/a",
            "files/central/bolt/b",
        ),
        (
            json!({
                "source": {"storage": "files", "path": "/staging", "stable_for": "0", "recursive": true},
                "retry": {"max_attempts": 1, "delay": "1h"},
            }),
            "files/staging/acme/a",
            "files/out/acme/a",
            "files/out/bolt/b",
        ),
    ] {
        let mut fixture = Fixture::new(fields);
        set_enabled(&fixture, false);
        fixture.write(held, "1");
        fixture.write(&held.replace("acme/a", "bolt/b"), "2");

        let (run, _work) = fixture.start();
        eventually("the delivery of the other file", || {
            let report = run.report();
            report.completed == 1 && report.waiting + report.retrying == 1 && !report.busy
        })
        .await;
        assert!(fixture.path(other_target).exists(), "{held}");
        assert!(fixture.path(held).exists() && !fixture.path(target).exists(), "{held}");

        set_enabled(&fixture, true);
        eventually("the delivery of the held file", || run.report().completed == 2).await;
        assert!(fixture.path(target).exists(), "{held}");
        assert_eq!(fixture.count("transfer-blocked") + fixture.count("transfer-failed"), 0);
    }
}

#[tokio::test]
async fn file_that_a_disabled_partner_has_sent_waits_in_any_folder() {
    let mut fixture = Fixture::new(json!({"retry": {"max_attempts": 1, "delay": "1h"}}));
    add_sender_to_partner(&fixture);
    set_enabled(&fixture, false);
    fixture.write("files/in/a", "1");

    let (run, _work) = fixture.start();
    eventually("the first attempt", || run.report().retrying == 1).await;
    let (waiting, _) = files(&run, None, None).await;
    assert_eq!(waiting[0].attempts, 0);
    assert_eq!(waiting[0].error.as_deref(), Some("partner `acme` is disabled"));
    assert!(fixture.read("files/out").is_empty());

    enable_and_finish(&fixture, &run).await;
    assert_eq!(fixture.read("files/out"), ["a=1"]);
}

#[tokio::test]
async fn retention_deletes_the_files_of_a_disabled_partner_only_after_it_is_enabled() {
    for (held, is_sent) in [("files/in/acme/a", false), ("files/in/a", true)] {
        let source = json!({"storage": "files", "path": "/in", "recursive": true, "stable_for": "0", "min_age": "1s"});
        let fields = json!({"mode": "retention", "source": source, "destinations": []});
        let clock = Clock::fixed(Clock::system().now() + Duration::from_secs(3600));
        let mut fixture = Fixture::with_servers(fields, &[], clock);
        if is_sent {
            add_sender_to_partner(&fixture);
        }
        set_enabled(&fixture, false);
        fixture.write(held, "1");

        let (run, _work) = fixture.start();
        run_once(&run).await;
        assert!(fixture.path(held).exists(), "{held}");

        set_enabled(&fixture, true);
        run_once(&run).await;
        eventually("the deletion", || !fixture.path(held).exists()).await;
    }
}
