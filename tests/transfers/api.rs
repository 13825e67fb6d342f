//! Deliveries to an HTTP API.

use super::*;
use crate::support::account::random_bytes;
use crate::support::background::BackgroundClient;
use crate::support::client::python_command;
use crate::support::shared_cluster;

/// Starts the API, and points `transfer` at a storage with the fields that `settings` returns for its origin.
fn start(transfer: &mut Fixture<'_>, settings: impl Fn(&str) -> Value) -> BackgroundClient {
    let mut server = BackgroundClient::start(python_command("api_server.py", "{}"));
    let origin = format!("http://127.0.0.1:{}", server.expect("port")["port"]);

    let mut storage = json!({"type": "http", "method": "post", "url": format!("{origin}/v1/files/?kind=order")});
    merge(&mut storage, settings(&origin));
    put_object(transfer.cluster, &format!("storages/{}", transfer.name), &storage);
    transfer.put(json!({"destinations": [{"storage": transfer.name}], "retry": {"max_attempts": 1, "delay": "1s"}}));
    server
}

fn digest(content: &[u8]) -> String {
    hex::encode(argosy_util::crypto::sha256(content))
}

#[test]
fn file_is_posted_as_a_form_with_oauth() {
    let shared = shared_cluster();
    let mut transfer = Fixture::new(shared.cluster());
    let mut server = start(&mut transfer, |origin| {
        json!({
            "form_field": "document", "headers": ["X-Site: berlin"], "oauth_token_url": format!("{origin}/token"),
            "oauth_client_id": "app", "oauth_client_secret": "the secret", "oauth_scope": "files",
        })
    });
    shared
        .cluster()
        .cli(0, &["storage", "test", &transfer.name, "--write"], b"")
        .assert_ok();

    for (name, content) in [("Größe 1.bin", random_bytes(1, 3_000_001)), ("empty", Vec::new())] {
        transfer.upload(0, &[(&format!("in/{name}"), &content)]);
        let request = server.expect_within("name", TIMEOUT);
        let headers = &request["headers"];
        assert_eq!(
            [
                &request["name"],
                &request["path"],
                &request["field"],
                &request["sha256"]
            ],
            [name, "/v1/files/?kind=order", "document", &digest(&content)]
        );
        assert_eq!(
            [&headers["authorization"], &headers["x-site"]],
            ["Bearer the-token", "berlin"]
        );
        await_names(&transfer.path("in"), &[]);
    }
}

#[test]
fn only_a_lost_reply_is_in_doubt() {
    let shared = shared_cluster();
    let mut transfer = Fixture::new(shared.cluster());
    let mut server = start(&mut transfer, |_| json!({"secret_headers": "X-Key: hidden"}));
    let mut next_key = |name: &str| {
        let request = server.expect_within("name", TIMEOUT);
        assert_eq!(
            [&request["name"], &request["sha256"], &request["headers"]["x-key"]],
            [name, &digest(name.as_bytes()), "hidden"]
        );
        request["headers"]["idempotency-key"].as_str().unwrap().to_owned()
    };

    transfer.upload(0, &[("in/busy", b"busy")]);
    let key = next_key("busy");
    assert_eq!(next_key("busy"), key);
    let delivered = transfer.await_events("transfer-delivered", 1);
    assert!(key.starts_with(delivered[0]["tracking_id"].as_str().unwrap()), "{key}");

    transfer.upload(0, &[("in/refused", b"refused")]);
    assert_ne!(next_key("refused"), key);
    let failed = transfer.await_events("transfer-failed", 1);
    assert!(
        failed[0]["reason"]
            .as_str()
            .unwrap()
            .contains("the order number is missing for [redacted]"),
        "{failed:?}"
    );

    transfer.upload(0, &[("in/lost", b"lost")]);
    let key = next_key("lost");
    transfer.await_status(0, |status| status["alerts"][0]["cause"] == "in-doubt");
    transfer
        .cli(0, &format!("file retry /{}/in/lost", transfer.name))
        .assert_ok();
    assert_eq!(next_key("lost"), key);
    await_names(&transfer.path("in"), &["refused"]);
}

#[test]
fn early_refusal_has_the_servers_words_and_a_wrong_key_pauses() {
    let shared = shared_cluster();
    let mut transfer = Fixture::new(shared.cluster());
    let _server = start(&mut transfer, |_| json!({"secret_headers": "X-Key: wrong"}));

    transfer.upload(0, &[("in/huge", &random_bytes(1, 20 << 20))]);
    let failed = transfer.await_events("transfer-failed", 1);
    assert!(
        failed[0]["reason"].as_str().unwrap().contains("the file is too large"),
        "{failed:?}"
    );

    transfer.upload(0, &[("in/locked", b"locked")]);
    transfer.await_status(0, |status| {
        let mut alerts = status["alerts"].as_array().into_iter().flatten();
        alerts.any(|alert| alert["cause"] == "login-refused")
    });
}

#[test]
#[ignore = "full: slow"]
fn file_in_doubt_keeps_its_alert_when_it_is_overwritten() {
    let shared = shared_cluster();
    let mut transfer = Fixture::new(shared.cluster());
    let mut server = start(&mut transfer, |_| json!({}));
    transfer.put(json!({"source": {"stable_for": "0s"}}));
    let await_alert = |text: &str| {
        transfer.await_status(0, |status| {
            status["alerts"][0]["cause"] == "in-doubt" && status["alerts"][0].to_string().contains(text)
        })
    };

    transfer.upload(0, &[("in/lost", b"first")]);
    assert_eq!(server.expect_within("name", TIMEOUT)["sha256"], digest(b"first"));
    await_alert("");
    let doubts = transfer.await_events("transfer-in-doubt", 1);
    let id = doubts[0]["tracking_id"].as_str().unwrap();
    let state = || shared.cluster().api(0).get(&format!("/api/v1/files/{id}")).json()["state"].take();

    fs::write(transfer.path("new"), "the second").unwrap();
    fs::rename(transfer.path("new"), transfer.path("in/lost")).unwrap();
    transfer.cli(0, "run");
    await_alert("a newer one has replaced it");

    // A retry has nothing to send, and must not end the doubt.
    transfer.cli(0, &format!("file retry {id}")).assert_ok();
    transfer.await_events("transfer-in-doubt", 2);
    await_alert("skip");
    assert_eq!(state(), "in-doubt");

    transfer.cli(0, &format!("file skip {id} --yes")).assert_ok();
    assert_eq!(server.expect_within("name", TIMEOUT)["sha256"], digest(b"the second"));
    transfer.await_status(0, |status| status["alerts"][0].is_null());
    assert_eq!(state(), "skipped");
}
