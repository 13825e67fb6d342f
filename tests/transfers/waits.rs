//! Files that wait for the end of a pause, or for their release.

use super::*;
use crate::support::administrator::{Administrator, words};
use crate::support::shared_cluster;

#[test]
#[ignore = "full: waits for a limit of time"]
fn pauses_of_a_transfer_and_of_a_partner_end_by_themselves() {
    let cluster = shared_cluster();
    let mut fixture = Fixture::new(&cluster);
    fixture.put(json!({"source": {"stable_for": "0s"}}));
    fixture.cli(0, "pause --until 2020-01-01").assert_failed();

    fixture.cli(0, "pause --for 1h").assert_ok();
    fixture.await_status(1, |status| {
        status["state"] == "paused" && status["pause"]["until"].is_string()
    });
    fixture.upload(1, &[("in/a", b"1")]);
    fixture.cli(0, "run").assert_failed();
    assert!(names(&fixture.path("out")).is_empty());

    fixture.cli(0, "pause --for 3s").assert_ok();
    await_file(&fixture.path("out/a"), b"1");

    let partner = format!("{}-bank", fixture.name);
    let run = |line: String| cluster.cli(0, &words(&line), b"").assert_ok().stdout;
    let outbox = json!({"storage": "files", "path": format!("/{partner}")});
    put_object(&cluster, &format!("partners/{partner}"), &json!({"folders": [outbox]}));
    run(format!("partner pause {partner}"));
    fixture.put(json!({"destinations": outbox}));

    fixture.upload(1, &[("in/b", b"2")]);
    let status = fixture.await_status(1, |status| status["state"] == "paused");
    assert_eq!(status["error"], format!("its partner `{partner}` is paused"));
    assert!(run(format!("partner show {partner}")).contains("Paused until it is resumed"));
    assert!(fixture.path("in/b").exists());

    run(format!("partner pause {partner} --for 3s"));
    await_file(&fixture.account.home.with_file_name(&partner).join("b"), b"2");
}

#[test]
fn held_file_is_released_only_by_another_person() {
    let cluster = shared_cluster();
    let mut fixture = Fixture::new(&cluster);
    fixture.put(json!({"require_release": true, "source": {"stable_for": "0s"}}));
    let name = fixture.name.clone();
    let sender = Administrator::create(&cluster, &name, "--role operator");
    let colleague = Administrator::create(&cluster, &format!("{name}-colleague"), "--role operator");

    fixture.upload(1, &[("in/a", b"1"), ("in/b", b"2")]);
    let held = fixture.await_events("transfer-held", 2);
    let id_of = |file: &str| {
        let event = held.iter().find(|event| event["path"] == format!("/{name}/in/{file}"));
        event.unwrap()["tracking_id"].as_str().unwrap()
    };
    fixture.await_status(2, |status| status["held"] == 2);
    sender.assert_refused(&format!("file release {}", id_of("a")), "you may be the sender");
    assert!(names(&fixture.path("out")).is_empty());

    colleague.run(&format!("file release {}", id_of("a")));
    await_file(&fixture.path("out/a"), b"1");
    let released = fixture.await_events("transfer-released", 1);
    assert_eq!(released[0]["released_by"], format!("{name}-colleague"));

    // A rejected file that is sent again is held again.
    colleague.run(&format!("file skip {}", id_of("b")));
    fixture.await_events("transfer-skipped", 1);
    eventually("the resend", TIMEOUT, || {
        let output = colleague.cli(&format!("file resend {}", id_of("b")));
        output.status.success().then_some(()).ok_or_else(|| output.combined())
    });
    fixture.await_events("transfer-held", 3);
    assert_eq!(names(&fixture.path("out")), ["a"]);

    let release_all = format!("file release --transfer {name} --all");
    colleague.assert_refused(&release_all, "you may have sent");
    Administrator::create(&cluster, &format!("{name}-third"), "--role operator").run(&release_all);
    await_file(&fixture.path("out/b"), b"2");
}
