//! Other programs that are still writing a file in the source.

use std::io::Write;
use std::process::{Command, Stdio};

use super::*;

#[tokio::test]
async fn file_that_another_program_has_open_waits_until_it_is_closed() {
    let mut fixture = Fixture::new(json!({}));
    let mut file = fs::File::create(fixture.path("files/in/a")).unwrap();
    file.write_all(b"first").unwrap();
    let mut program = Command::new("/bin/cat")
        .stdin(Stdio::piped())
        .stdout(file)
        .spawn()
        .unwrap();

    // Other tests share the latest search for open files, which may be older than the program.
    let view = (fixture.node.views)();
    let endpoint = fixture.node.vfs.endpoint("test", view.storages.get("files").unwrap());
    let search = async { while !endpoint.has_writer(&path("/in/a")).await {} };
    tokio::time::timeout(Duration::from_secs(30), search).await.unwrap();

    let (run, _work) = fixture.start();
    eventually("the wait", || run.report().retrying == 1).await;
    assert_eq!(fixture.count("transfer-delivered"), 0);

    program.stdin.take().unwrap().write_all(b" and last").unwrap();
    program.wait().unwrap();
    eventually("the delivery", || {
        run.request_scan();
        run.report().completed == 1
    })
    .await;
    assert_eq!(fixture.read("files/out"), ["a=first and last"]);
}

#[tokio::test]
async fn file_that_grows_after_it_was_taken_is_reported_and_can_be_sent_whole() {
    let mut fixture = Fixture::new(json!({"after": "archive"}));
    // A node does not see this as another program's file, just as it cannot see those of another machine.
    let mut file = fs::File::create(fixture.path("files/in/a")).unwrap();
    file.write_all(b"first").unwrap();

    let (run, _work) = fixture.start();
    eventually("the delivery", || run.report().completed == 1).await;
    assert_eq!(fixture.collect("files/out"), ["a=first"]);

    file.write_all(b" and last").unwrap();
    eventually("the report", || run.report().failed == 1).await;
    assert_eq!(fixture.read("files/in"), ["a=first and last"]);

    change(&run, FileAction::Retry, "/in/a").await;
    eventually("the second delivery", || run.report().completed == 2).await;
    assert_eq!(fixture.read("files/out"), ["a=first and last"]);
}

/// Returns a fixture that takes files from `server`, where programs write, on a clock that only the test moves.
fn pulling_from(server: &Server, mut fields: Value) -> Fixture {
    fields["source"] = json!({"storage": "from", "path": "/in", "stable_for": "1ms"});
    fields["trigger"] = json!({"interval": "1h"});
    Fixture::with_servers(fields, &[("from", server, json!({}))], server.clock.clone())
}

/// Scans until `is_met`, and moves the clock a little before each scan.
async fn scan_until(run: &TransferRun, description: &str, mut is_met: impl FnMut() -> bool) {
    let clock = &run.node.clock;
    eventually(description, || {
        clock.set(clock.now() + Duration::from_millis(10));
        run.request_scan();
        is_met()
    })
    .await;
}

fn stalling_server() -> Server {
    Server::new(Clock::fixed(UnixMillis(1_800_000_000_000)))
}

#[tokio::test]
async fn source_that_would_be_deleted_keeps_what_its_program_writes_later_even_after_a_failover() {
    let archive = json!({"storage": "files", "path": "/old"});
    for fields in [
        json!({"after": "delete"}),
        json!({"after": "archive", "archive": archive}),
    ] {
        let server = stalling_server();
        let file = server.create("in/a", "first");
        let mut fixture = pulling_from(&server, fields);

        let (run, work) = fixture.start();
        scan_until(&run, "the delivery", || run.report().completed == 1).await;
        assert_eq!(fixture.collect("files/out"), ["a=first"]);
        assert!(!server.disk().files.contains_key("in/a"));
        work.abort();

        server.append(&file, " and last");
        let (run, _work) = fixture.start();
        scan_until(&run, "the report", || run.report().failed == 1).await;
        assert_eq!(server.read("in"), ["a=first and last"]);
        assert_eq!(fixture.read("files/out"), [""; 0]);

        change(&run, FileAction::Retry, "/in/a").await;
        eventually("the second delivery", || run.report().completed == 1).await;
        assert_eq!(fixture.read("files/out"), ["a=first and last"]);
    }
}

#[tokio::test]
async fn source_is_deleted_once_it_has_not_changed_for_an_hour() {
    let server = stalling_server();
    server.create("in/old", "1");
    server.clock.set(server.clock.now() + argosy_vfs::GROWTH_TIME);
    server.create("in/new", "2");
    let mut fixture = pulling_from(&server, json!({}));

    let (run, _work) = fixture.start();
    scan_until(&run, "the deliveries", || run.report().completed == 2).await;
    let remaining = server.read("in");
    assert!(
        matches!(&remaining[..], [file] if file.ends_with("-new=2")),
        "{remaining:?}"
    );

    server.clock.set(server.clock.now() + argosy_vfs::GROWTH_TIME);
    scan_until(&run, "the deletion", || server.read("in").is_empty()).await;
    assert_eq!(fixture.count("transfer-failed"), 0);
}

#[tokio::test]
async fn server_that_refuses_a_late_deletion_is_reported_and_later_files_are_still_watched() {
    let server = stalling_server();
    server.disk().denies_deletion = true;
    server.create("in/a", "1");
    let mut fixture = pulling_from(&server, json!({}));

    let (run, _work) = fixture.start();
    scan_until(&run, "the delivery", || run.report().completed == 1).await;
    server.clock.set(server.clock.now() + argosy_vfs::GROWTH_TIME);
    scan_until(&run, "the outage", || run.report().source_error.is_some()).await;
    assert_eq!(fixture.count("transfer-blocked"), 1);

    let file = server.create("in/b", "first");
    scan_until(&run, "the next delivery", || run.report().completed == 2).await;
    server.append(&file, " and last");
    scan_until(&run, "the report", || run.report().failed == 1).await;

    server.disk().denies_deletion = false;
    scan_until(&run, "the recovery", || run.report().source_error.is_none()).await;
    assert_eq!(server.read("in"), ["b=first and last"]);
}

#[tokio::test]
async fn any_number_of_sources_is_watched() {
    let server = stalling_server();
    let files = Vec::from_iter((10..30).map(|number| server.create(&format!("in/{number}"), "first")));
    let mut fixture = pulling_from(&server, json!({}));

    let (run, _work) = fixture.start();
    scan_until(&run, "the deliveries", || run.report().completed == 20).await;
    server.append(&files[19], " and last");
    scan_until(&run, "the report", || run.report().failed == 1).await;

    // The scans that one scan cannot finish follow by themselves.
    server.clock.set(server.clock.now() + argosy_vfs::GROWTH_TIME);
    run.request_scan();
    eventually("the deletions", || {
        server.clock.set(server.clock.now() + Duration::from_millis(100));
        server.read("in") == ["29=first and last"]
    })
    .await;
}

#[tokio::test]
async fn source_whose_name_has_no_room_for_an_id_is_watched() {
    let server = stalling_server();
    let file = server.create(&format!("in/{}.csv", "n".repeat(230)), "first");
    let mut fixture = pulling_from(&server, json!({}));

    let (run, _work) = fixture.start();
    scan_until(&run, "the delivery", || run.report().completed == 1).await;
    server.append(&file, " and last");
    scan_until(&run, "the report", || run.report().failed == 1).await;

    let remaining = server.read("in");
    assert!(
        matches!(&remaining[..], [file] if file.starts_with('n') && file.ends_with(".csv=first and last")),
        "{remaining:?}"
    );
}

#[tokio::test]
async fn source_is_not_deleted_if_its_watch_cannot_begin() {
    let server = stalling_server();
    // The name of a watched file holds its size.
    server.disk().refused_names = Some(".5.");
    server.create("in/a", "first");
    let mut fixture = pulling_from(&server, json!({"retry": {"max_attempts": 1}}));

    let (run, _work) = fixture.start();
    scan_until(&run, "the failure", || run.report().failed == 1).await;
    let remaining = server.read("in");
    assert!(
        matches!(&remaining[..], [file] if file.ends_with("a=first")),
        "{remaining:?}"
    );
    assert_eq!(fixture.read("files/out"), ["a=first"]);
}
