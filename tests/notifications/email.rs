//! Tests of the `email` action and the `smtp-server` resource.

use serde_json::json;

use super::{Fixture, HOSTILE_NAME, SMTP_PASSWORD};
use crate::support::concurrent_guard;

#[test]
#[ignore = "full: slow"]
fn sends_events_as_configured() {
    let _guard = concurrent_guard();
    let mut fixture = Fixture::start();
    default_message_waits_for_the_right_password(&mut fixture);
    digest_is_sent_over_implicit_tls(&mut fixture);
    starttls_is_required_unless_turned_off(&mut fixture);
    refused_recipient_does_not_silence_the_others(&mut fixture);
    fixture.assert_hidden(&[SMTP_PASSWORD]);
    fixture.cluster.assert_no_panics();
}

pub(super) fn create_server(fixture: &Fixture, name: &str, flags: &str, password: &str) {
    let port = &fixture.ports[name];
    let line = format!(
        "settings smtp-server create {name} --wait --host localhost --port {port} --from mft@example.org {flags}"
    );
    fixture.cli(&line, password).assert_ok();
}

fn default_message_waits_for_the_right_password(fixture: &mut Fixture) {
    let flags = format!("--username mft --password-file - --ca-file {}", fixture.path("ca.pem"));
    create_server(fixture, "starttls", &flags, "wrong");
    let to = json!(["ops@example.org", "erp@example.org"]);
    fixture.put_handler(
        "default",
        "**/*.csv",
        json!({"type": "email", "smtp_server": "starttls", "to": to}),
    );
    fixture.upload(&[HOSTILE_NAME]);
    fixture.assert_test_fails("default", "the user name or password: 535");

    fixture
        .cli("settings smtp-server set starttls --password-file -", SMTP_PASSWORD)
        .assert_ok();
    let message = fixture.servers.expect("recipients");
    assert_eq!(message["recipients"], to);
    assert!(
        message["sender"] == "mft@example.org" && message["authenticated"] == true,
        "{message}"
    );

    let name = HOSTILE_NAME.replace(['\r', '\n'], "\u{fffd}");
    let subject = format!("[Argosy] {name} has arrived from {}", fixture.account.name);
    assert!(
        message["body"].as_str().unwrap().contains(&format!("\nPath: /{name}")),
        "{message}"
    );
    assert_eq!(message["headers"]["subject"], subject);
    assert!(message["headers"]["bcc"].is_null(), "{message}");

    let set = format!(
        "settings smtp-server set starttls --wait --ca-file {}",
        fixture.path("other-ca.pem")
    );
    fixture.cli(&set, "").assert_ok();
    fixture.assert_test_fails("default", "invalid peer certificate");
}

fn digest_is_sent_over_implicit_tls(fixture: &mut Fixture) {
    let [ca, certificate, key] = ["ca.pem", "client.pem", "client.key"].map(|name| fixture.path(name));
    let flags = format!(
        "--security tls --username mft --password-file - --ca-file {ca} --client-certificate-file {certificate} \
         --client-key-file {key}"
    );
    create_server(fixture, "tls", &flags, SMTP_PASSWORD);
    let action = json!({
        "type": "email", "smtp_server": "tls", "to": ["ops@example.org"], "digest": "1s",
        "subject": "New: {{ path | basename }}", "body": "<p>{{ path | basename }}</p>", "html": true,
    });
    fixture.put_handler("digest", "**/*.digest", action);
    // A disabled handler keeps its position, so both events are waiting when the digest starts.
    fixture.cli("event-handler disable digest --wait", "").assert_ok();
    fixture.upload(&["1.digest", "<b>.digest", "end"]);
    fixture.cli("event-handler enable digest", "").assert_ok();
    let message = fixture.servers.expect("recipients");
    assert_eq!(message["authenticated"], true);
    assert_eq!(message["headers"]["subject"], "New: 1.digest (and 1 more)");
    let lines: Vec<_> = message["body"].as_str().unwrap().split_whitespace().collect();
    assert_eq!(lines, ["<p>1.digest</p>", "<p>&lt;b&gt;.digest</p>"]);
}

fn starttls_is_required_unless_turned_off(fixture: &mut Fixture) {
    create_server(fixture, "none", "", "");
    let action = json!({
        "type": "email", "smtp_server": "none", "to": ["ops@example.org"], "body": ".{{ path }}",
        "max_messages_per_hour": 1,
    });
    fixture.put_handler("plain", "**/*.plain", action);
    fixture.assert_test_fails("plain", "does not offer STARTTLS");
    fixture
        .cli("settings smtp-server set none --wait --security none", "")
        .assert_ok();
    fixture.upload(&["1.plain"]);
    let message = fixture.servers.expect("recipients");
    assert!(
        message["authenticated"] == false && message["body"].as_str().unwrap().trim() == "./1.plain",
        "{message}"
    );

    // These exceed the rate limit. They are sent when the limit is raised.
    fixture.upload(&["2.plain", "3.plain"]);
    assert_eq!(fixture.servers.drain().len(), 0);
    fixture
        .cli("event-handler set plain --max-messages-per-hour 60", "")
        .assert_ok();
    for expected in ["./2.plain", "./3.plain"] {
        assert_eq!(
            fixture.servers.expect("recipients")["body"].as_str().unwrap().trim(),
            expected
        );
    }
}

fn refused_recipient_does_not_silence_the_others(fixture: &mut Fixture) {
    let to = ["unknown@example.org", "known@example.org"];
    fixture.put_handler(
        "two",
        "**/*.two",
        json!({"type": "email", "smtp_server": "tls", "to": to}),
    );
    fixture.upload(&["1.two", "2.two"]);
    for path in ["/1.two", "/2.two"] {
        let message = fixture.servers.expect("recipients");
        assert_eq!(
            (&message["recipients"], &path_in(&message)),
            (&json!([to[1]]), &json!(path))
        );
    }
}

/// Returns the path in the default text of a message.
fn path_in(message: &serde_json::Value) -> serde_json::Value {
    message["body"]
        .as_str()
        .unwrap()
        .lines()
        .find_map(|line| line.strip_prefix("Path: "))
        .into()
}

#[test]
#[ignore = "full: slow"]
fn oauth_tokens_are_cached_and_renewed() {
    let _guard = concurrent_guard();
    let mut fixture = Fixture::start();
    let endpoint = format!("--oauth-token-url https://localhost:{}", fixture.ports["tokens"]);
    let client = "--oauth-client-id app --oauth-client-secret-file -";
    let flags = format!(
        "--username mft@example.org {endpoint}/3600 {client} --ca-file {}",
        fixture.path("ca.pem")
    );
    create_server(&fixture, "starttls", &flags, "an old secret");
    let output = fixture
        .cli("settings smtp-server test starttls", "")
        .assert_failed()
        .combined();
    assert!(
        output.contains("401 Unauthorized: invalid_client [redacted] is wrong"),
        "{output}"
    );
    let set = |fixture: &Fixture, flags: &str| {
        fixture.cli(
            &format!("settings smtp-server set starttls --wait {flags}"),
            SMTP_PASSWORD,
        )
    };
    set(&fixture, client).assert_ok();
    for flags in ["--host 127.0.0.1", "--oauth-token-url https://127.0.0.1/1"] {
        let output = set(&fixture, flags).assert_failed().combined();
        assert!(
            output.contains("oauth_client_secret") || output.contains("oauth-client-secret"),
            "{output}"
        );
    }

    let action = json!({"type": "email", "smtp_server": "starttls", "to": ["ops@example.org"]});
    fixture.put_handler("mail", "**/*.csv", action);
    let send = |fixture: &mut Fixture| {
        fixture.cli("event-handler test mail", "").assert_ok();
        fixture.servers.expect("recipients")["token"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    assert_eq!([send(&mut fixture), send(&mut fixture)], ["token-1", "token-1"]);
    std::fs::remove_file(fixture.path("token-1")).unwrap();
    assert_eq!(send(&mut fixture), "token-2", "the revoked token is replaced");
    set(&fixture, &format!("{endpoint}/0 {client}")).assert_ok();
    assert_eq!([send(&mut fixture), send(&mut fixture)], ["token-3", "token-4"]);

    let key = fixture.path("account.json");
    let port = &fixture.ports["starttls"];
    let line = format!(
        "settings smtp-server create google --host localhost --port {port} --from mft@example.org --username mft@example.org \
         {endpoint}/3600 --oauth-service-account-key-file {key} --ca-file {}",
        fixture.path("ca.pem")
    );
    fixture.cli(&line, "").assert_ok();
    fixture
        .cli("settings smtp-server test google --to ops@example.org", "")
        .assert_ok();
    assert_eq!(fixture.servers.expect("recipients")["token"], "token-5");
    fixture.assert_hidden(&[SMTP_PASSWORD, "an old secret", "token-1", "PRIVATE KEY"]);
}
