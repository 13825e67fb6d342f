//! Transfers that write into their own source through a second storage.

use super::*;

/// Runs the transfer often enough for a loop to show, and checks that it has taken one file and holds its output.
async fn check_loop_ends(mut fixture: Fixture) {
    fixture.edit(json!({"trigger": {"manual": true}}));
    let (run, _work) = fixture.start();
    for _ in 0..3 {
        run_once(&run).await;
    }
    let held = files(&run, Some(FileState::Failed), None).await.0;
    assert_eq!(fixture.count("transfer-delivered"), 1, "{}", fixture.spec);
    assert_eq!(held.len(), 1, "{}", fixture.spec);
    let error = held[0].error.as_ref().unwrap();
    assert!(error.contains("has written this file"), "{error}");
}

#[tokio::test]
async fn output_in_the_source_folder_is_not_taken_again() {
    let recursive = json!({"storage": "files", "path": "/in", "stable_for": "0", "recursive": true});
    for fields in [
        json!({"after": "archive", "archive": {"storage": "other", "path": "/in"}}),
        json!({"source": recursive, "destinations": [{"storage": "other", "path": "/in/sub"}]}),
        json!({"batch": {"zip": "all.zip"}, "destinations": [{"storage": "other", "path": "/in", "overwrite": "replace"}]}),
        json!({"destinations": [{"storage": "other", "path": "/in", "name": "x{name}"}]}),
    ] {
        let fixture = Fixture::new(fields);
        let alias = object("other", Storage::in_folder(fixture.path("files")));
        Arc::make_mut(&mut fixture.view.lock())
            .storages
            .insert(name("other"), alias);
        fixture.write("files/in/a", "1");
        check_loop_ends(fixture).await;
    }
}

#[tokio::test]
async fn direct_upload_to_the_source_server_is_not_taken_again() {
    let server = Server::default();
    server.create("in/a", "1");
    let fields = json!({
        "source": {"storage": "from", "path": "/in", "stable_for": "0"},
        "destinations": [{"storage": "to", "path": "/in", "name": "x{name}", "temporary_name": "none"}],
    });
    let servers = [("from", &server, json!({})), ("to", &server, json!({}))];
    check_loop_ends(Fixture::with_servers(fields, &servers, Clock::system())).await;
    assert_eq!(server.read("in"), ["xa=1"]);
}

#[tokio::test]
async fn file_that_only_looks_like_an_output_is_delivered() {
    let destination = json!({"storage": "other", "path": "/in", "overwrite": "rename"});
    let fields = json!({"trigger": {"manual": true}, "destinations": [destination], "repeats": {"window": "0s"}});
    let mut fixture = Fixture::new(fields);
    fs::create_dir(fixture.path("other")).unwrap();
    let (run, _work) = fixture.start();
    for _ in 0..2 {
        fixture.write("files/in/a", "1");
        run_once(&run).await;
    }
    assert_eq!(fixture.read("other/in"), ["a-1=1", "a=1"]);
}
