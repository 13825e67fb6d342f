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
