//! Transfers of which a disabled partner stops all or a part.

use argosy_model::catalog::Partner;

use super::*;

/// Enables or disables the partner `acme`, to which the storage `other` belongs.
fn set_enabled(fixture: &Fixture, enabled: bool) {
    fs::create_dir_all(fixture.path("other")).unwrap();
    let mut view = View::clone(&fixture.view.lock());
    let partner = Partner {
        enabled,
        ..Partner::default()
    };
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
