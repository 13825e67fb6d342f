//! Transfers that mail their files.

use serde_json::json;

use super::{Fixture, email};
use crate::support::{Service, concurrent_guard, eventually, limits};
use crate::web::file_api::curl_response;

#[test]
#[ignore = "full: slow"]
fn file_is_attached_or_linked_and_reaches_all_recipients_or_none() {
    let _guard = concurrent_guard();
    let mut fixture = Fixture::start();
    email::create_server(&fixture, "none", "--security none", "");
    fixture
        .cli("settings set --public-host mft.example.org --wait", "")
        .assert_ok();
    let change = json!({"sharing": {"allow": "downloads"}});
    fixture.account.update(&fixture.cluster, 0, change).assert_enforced();
    let port = std::mem::ManuallyDrop::new(Service::create_as(&fixture.cluster, "http", &json!({}))).port;

    let to = ["ann@example.org", "bob@example.org"];
    let mail = json!({"to": to, "subject": "Report {stem}", "link_above": "16", "link_account": fixture.account.name});
    let destinations = json!([
        {"mail": mail, "include": ["*.csv"]},
        {"mail": {"to": [to[0], "unknown@example.org"]}, "include": ["*.txt"]},
    ]);
    let source = json!({"storage": "files", "path": "/reports"});
    let spec = json!({"source": source, "destinations": destinations, "after": "archive", "retry": {"delay": "1s"}});
    fixture
        .cluster
        .api(0)
        .put("/api/v1/transfers/reports?wait=enforced", &spec)
        .assert_enforced();

    let send = |fixture: &Fixture, name: &str, content: &str| {
        std::fs::write(fixture.path(name), content).unwrap();
        fixture
            .cli(&format!("file upload {} files:/reports/", fixture.path(name)), "")
            .assert_ok();
    };
    let await_listed = |fixture: &Fixture, state: &str, text: &str| {
        eventually(text, limits::START, || {
            let files = fixture
                .cli(&format!("file list --state {state} -o json"), "")
                .combined();
            files.contains(text).then_some(()).ok_or(files)
        });
    };

    send(&fixture, "refused.txt", "for nobody");
    await_listed(&fixture, "failed", "No such user");

    send(&fixture, "small.csv", "a,b\r\n.\n1,2");
    let message = fixture.servers.expect("recipients");
    assert_eq!(message["recipients"], json!(to));
    assert_eq!(message["headers"]["subject"], "Report small");
    assert_eq!(message["attachments"], json!({"small.csv": "a,b\r\n.\n1,2"}));
    await_listed(&fixture, "delivered", "small.csv");

    let content = "more than sixteen bytes";
    send(&fixture, "deferred.csv", content);
    let [first, second, message] = [(); 3].map(|()| fixture.servers.expect("recipients"));
    assert_eq!(message["attachments"], json!({}));
    assert_eq!(
        [&first["body"], &second["body"]],
        [&message["body"]; 2],
        "each attempt has the same link"
    );

    let body = message["body"].as_str().unwrap();
    let token = body.split_once("/s/").unwrap().1.split_whitespace().next().unwrap();
    let url = format!("http://{}/s/{token}", fixture.cluster.nodes[0].socket_addr(port));
    let (status, text) = curl_response(&["-X", "POST", &url]);
    assert!(status == 200 && text.ends_with(content), "{text}");
    await_listed(&fixture, "collected,delivered", "deferred.csv");
}
