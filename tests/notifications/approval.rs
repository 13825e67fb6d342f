//! Mail about change requests and emergency overrides.

use serde_json::json;

use super::{Fixture, SMTP_PASSWORD};
use crate::support::{Administrator, concurrent_guard};

#[test]
#[ignore = "full: slow"]
fn approvers_requesters_and_owners_get_mail() {
    let _guard = concurrent_guard();
    let mut fixture = Fixture::start();
    let flags = format!("--username mft --password-file - --ca-file {}", fixture.path("ca.pem"));
    super::email::create_server(&fixture, "starttls", &flags, SMTP_PASSWORD);
    let [anna, bert, _] = [("anna", "operator"), ("bert", "owner"), ("vic", "viewer")].map(|(name, role)| {
        Administrator::create(
            &fixture.cluster,
            name,
            &format!("--role {role} --email {name}@example.org"),
        )
    });
    bert.run("settings set --smtp-server starttls --approval true");
    let mut expect = |to: &str, parts: &[&str]| {
        let message = fixture.servers.expect("recipients");
        assert_eq!(message["recipients"], json!([to]));
        assert!(parts.iter().all(|part| message.to_string().contains(part)), "{message}");
    };
    let pending: serde_json::Value =
        serde_json::from_str(&anna.cli("group create new --reason CHG-1 -o json").stdout).unwrap();
    let id = &pending["change_request"];
    expect(
        "bert@example.org",
        &[
            "from anna",
            "group new",
            "CHG-1",
            &format!("argosy change-request show {id}"),
        ],
    );
    bert.run(&format!("change-request reject {id} --reason Later"));
    expect("anna@example.org", &["bert has rejected", "Later"]);
    fixture
        .cluster
        .cli(
            0,
            &["group", "create", "new", "--emergency-override", "--reason", "INC-7"],
            b"",
        )
        .assert_ok();
    expect("bert@example.org", &["Emergency override", "INC-7"]);
}
