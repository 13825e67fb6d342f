//! Tests of the `webhook` action.

use serde_json::json;

use super::{Fixture, HOSTILE_NAME, SIGNING_SECRET, body_json};
use crate::support::concurrent_guard;

#[test]
fn posts_events_as_configured() {
    let _guard = concurrent_guard();
    let mut fixture = Fixture::start();
    minimal_handler_posts_the_event_over_one_connection(&mut fixture);
    signed_template_is_retried_over_mutual_tls(&mut fixture);
    batches_and_forms_keep_their_structure(&mut fixture);
    private_addresses_and_bad_settings_are_rejected(&mut fixture);
    fixture.assert_hidden(&["hunter2", &SIGNING_SECRET[6..]]);
    fixture.cluster.assert_no_panics();
}

fn minimal_handler_posts_the_event_over_one_connection(fixture: &mut Fixture) {
    let yaml = r#"
objects:
- kind: event-handler
  name: notify-erp
  spec:
    filter: {events: [file-arrived], path: "**/*.csv"}
    action: {type: webhook, url: "http://127.0.0.1:9000/hook", allow_private_network: true}
"#;
    let yaml = yaml.replace("9000", &fixture.ports["http"].to_string());
    fixture.cli("apply -f - --wait", &yaml).assert_ok();
    let requests = ["a.csv", HOSTILE_NAME].map(|name| {
        // A connection returns to the pool in the background, so an immediate second request could open another.
        fixture.upload(&["ignored.txt", name]);
        let request = fixture.servers.expect("path");
        let event = body_json(&request);
        assert_eq!(event["path"], format!("/{name}"));
        assert_eq!(request["headers"]["webhook-id"], event["id"]);
        assert_eq!(request["headers"]["content-type"], "application/json");
        request
    });
    assert_eq!(requests[0]["port"], requests[1]["port"]);
    fixture.cli("event-handler delete notify-erp --wait", "").assert_ok();
}

fn signed_template_is_retried_over_mutual_tls(fixture: &mut Fixture) {
    let action = json!({
        "type": "webhook",
        "url": format!("https://localhost:{}/busy", fixture.ports["https"]),
        "allow_private_network": true,
        "secret_path": "?key=hunter2",
        "secret_headers": "Authorization: Bearer hunter2",
        "signing_secret": format!("whsec_{}\n{SIGNING_SECRET}", "A".repeat(32)),
        "headers": ["X-File: {{ path }}"],
        "template": r#"{"text": "Arrived: {{ path | basename }}", "size": {{ size }}, "actor": {{ actor }}}"#,
        "tls": {
            "ca_certificates": fixture.read("ca.pem"),
            "client_certificate": fixture.read("client.pem"),
            "client_key": fixture.read("client.key"),
        },
    });
    fixture.put_handler("signed", "**/*.signed", action);
    let name = format!("{HOSTILE_NAME}.signed");
    fixture.upload(&[&name]);
    let [busy, request] = [(); 2].map(|()| fixture.servers.expect("path"));
    assert!(
        request["time"].as_f64().unwrap() - busy["time"].as_f64().unwrap() > 0.9,
        "Retry-After was ignored"
    );
    assert!(busy["signed"] == true && request["signed"] == true, "{request}");
    assert_eq!(request["path"], "/busy?key=hunter2");
    let headers = &request["headers"];
    assert_eq!(headers["webhook-id"], busy["headers"]["webhook-id"]);
    assert_eq!(headers["authorization"], "Bearer hunter2");
    assert!(
        headers["x-file"].as_str().unwrap().contains("%0D%0ABcc:") && headers["bcc"].is_null(),
        "{headers}"
    );
    assert_eq!(
        body_json(&request),
        json!({"text": format!("Arrived: {name}"), "size": 4, "actor": null})
    );

    let set = format!(
        "event-handler set signed --wait --ca-file {}",
        fixture.path("other-ca.pem")
    );
    fixture.cli(&set, "").assert_ok();
    let output = fixture.assert_test_fails("signed", "invalid peer certificate");
    assert!(!output.contains("busy") && !output.contains("hunter2"), "{output}");
}

fn batches_and_forms_keep_their_structure(fixture: &mut Fixture) {
    let url = format!("http://127.0.0.1:{}/", fixture.ports["http"]);
    let action = json!({"type": "webhook", "url": url, "allow_private_network": true, "batch_size": 2});
    fixture.put_handler("batch", "**/*.batch", action);
    fixture.upload(&["1.batch", "2.batch"]);
    // On a busy machine the second file can miss the first batch.
    let mut paths = Vec::new();
    while paths.len() < 2 {
        let batch = body_json(&fixture.servers.expect("path"));
        paths.extend(batch.as_array().unwrap().iter().map(|event| event["path"].clone()));
    }
    assert_eq!(paths, ["/1.batch", "/2.batch"]);

    let create = format!(
        "event-handler create form --wait --event file-arrived --path /*.form --type webhook --url {url} \
         --allow-private-network true --template-format form --template f={{{{path}}}}"
    );
    fixture.cli(&create, "").assert_ok();
    fixture.upload(&["a&b=c +.form"]);
    assert_eq!(fixture.servers.expect("path")["body"], "f=/a%26b%3Dc%20%2B.form");
}

fn private_addresses_and_bad_settings_are_rejected(fixture: &mut Fixture) {
    for (flags, expected) in [
        ("--url http://10.0.0.1/", "allow-private-network"),
        ("--url http://169.254.169.254/ --allow-private-network true", "metadata"),
        ("--url https://example.org/ --template {{acount}}", "unknown variable"),
        ("--url https://example.org/ --signing-secret-file -", "base64"),
    ] {
        let output = fixture.cli(&format!("event-handler create bad --type webhook {flags}"), "hunter2");
        let output = output.assert_failed().combined().replace('_', "-");
        assert!(output.contains(expected) && !output.contains("hunter2"), "{output}");
    }
    assert_eq!(fixture.servers.drain(), [] as [serde_json::Value; 0]);
}
