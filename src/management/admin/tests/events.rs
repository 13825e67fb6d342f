//! The events that the admin API records about logins, denials, exports and changes.

use argosy_events::Journal;
use argosy_model::clock::UnixMillis;

use super::*;

/// A node whose events are written to disk.
struct Fixture {
    node: TestNode,
    folder: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let mut node = TestNode::new();
        let folder = tempfile::tempdir().unwrap();
        let journal = Journal::open(folder.path(), "node-1", node.clock.clone()).unwrap();
        node.api_mut().node.journal = journal;
        Self { node, folder }
    }

    /// Stops the journal and returns its text.
    fn finish(self) -> String {
        self.node.api.node.journal.stop();
        let paths = std::fs::read_dir(self.folder.path())
            .unwrap()
            .map(|entry| entry.unwrap().path());
        let files = paths.filter(|path| path.extension().is_some_and(|extension| extension == "jsonl"));
        files.map(|path| std::fs::read_to_string(path).unwrap()).collect()
    }

    async fn get(&self, peer: &str, path: &str, token: &str) -> u16 {
        let header = format!("Bearer {token}");
        let response = remote_request_from(&self.node, peer.parse().unwrap(), "GET", path, &[&header]).await;
        response.status
    }
}

/// Returns the values of `keys` for each event called `name`.
fn select(journal: &str, name: &str, keys: &[&str]) -> Value {
    let events = journal.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let named = events.filter(|event| event["event"] == name);
    named
        .map(|event| keys.iter().map(|key| event[*key].clone()).collect::<Value>())
        .collect()
}

#[tokio::test]
async fn login_is_recorded_once_per_token_address_and_interval() {
    let fixture = Fixture::new();
    let token = create_administrator(&fixture.node, "anna", "auditor").await;
    for peer in ["192.0.2.1:1", "192.0.2.1:2", "192.0.2.2:3"] {
        assert_eq!(fixture.get(peer, "/api/v1/status", &token).await, 200);
    }
    let clock = &fixture.node.clock;
    clock.set(UnixMillis(
        clock.now().0 + i64::try_from(limits::LOGIN_EVENT_INTERVAL.as_millis()).unwrap(),
    ));
    fixture.get("192.0.2.1:4", "/api/v1/status", &token).await;

    let logins = select(
        &fixture.finish(),
        "admin-login",
        &["local_user", "token", "role", "peer"],
    );
    let (local, remote) = logins.as_array().unwrap().split_first().unwrap();
    assert!(local[0].is_string() && local[3].is_null(), "{local}");
    let expected = ["192.0.2.1:1", "192.0.2.2:3", "192.0.2.1:4"].map(|peer| json!([null, "anna", "auditor", peer]));
    assert_eq!(remote, expected);
}

#[tokio::test]
async fn health_checks_and_scrapes_record_nothing() {
    let fixture = Fixture::new();
    for path in ["/health/live", "/health/ready", "/health/cluster", "/metrics"] {
        assert_eq!(fixture.get("192.0.2.1:1", path, "argosy_x").await, 200);
    }
    assert_eq!(remote_request(&fixture.node, "GET", "/", &[]).await.status, 401);
    assert_eq!(fixture.finish(), "");
}

#[tokio::test]
async fn failed_logins_have_a_reason_code() {
    let fixture = Fixture::new();
    let node = &fixture.node;
    let token = create_administrator(node, "anna", "owner").await;
    let expired = json!({ "administrator": "anna", "expires_at": "2027-01-15T07:59:59Z" });
    let expired = node.put("api-tokens/old", expired).await;
    let expired = expired.body["secrets"][0]["secret"].as_str().unwrap();
    node.put("administrators/anna", json!({ "role": "owner", "enabled": false }))
        .await;
    node.put("bans/abuse", json!({ "network": "192.0.2.4" })).await;
    for (number, token) in (1..).zip(["argosy_x", expired, &token, &token]) {
        fixture
            .get(&format!("192.0.2.{number}:9"), "/api/v1/status", token)
            .await;
    }

    let journal = fixture.finish();
    let expected = json!([
        ["invalid-token", null, null, "192.0.2.1:9"],
        ["credential-expired", "anna", "old", "192.0.2.2:9"],
        ["account-disabled", "anna", "anna", "192.0.2.3:9"],
        ["banned", null, null, "192.0.2.4:9"],
    ]);
    assert_eq!(
        select(
            &journal,
            "admin-login-failed",
            &["reason_code", "actor", "token", "peer"]
        ),
        expected
    );
    assert!(!journal.contains(&token) && !journal.contains(expired));
}

#[tokio::test]
async fn export_of_credentials_and_denials_are_recorded() {
    let fixture = Fixture::new();
    let owner = create_administrator(&fixture.node, "olga", "owner").await;
    let auditor = create_administrator(&fixture.node, "anna", "auditor").await;
    let peer = "192.0.2.1:9";
    let path = "/api/v1/export?with_credentials=true";
    assert_eq!(fixture.get(peer, "/api/v1/export", &owner).await, 200);
    assert_eq!(fixture.get(peer, path, &owner).await, 200);
    assert_eq!(fixture.get(peer, path, &auditor).await, 403);
    let header = format!("Bearer {auditor}");
    remote_request_from(
        &fixture.node,
        peer.parse().unwrap(),
        "DELETE",
        "/api/v1/accounts/x",
        &[&header],
    )
    .await;

    let journal = fixture.finish();
    let exports = select(&journal, "credentials-exported", &["actor", "peer", "outcome"]);
    assert_eq!(exports, json!([["olga", peer, "success"]]));
    let expected = json!([
        ["anna", "GET /api/v1/export", "denied"],
        ["anna", "DELETE /api/v1/accounts/x", "denied"]
    ]);
    assert_eq!(
        select(&journal, "admin-request-denied", &["actor", "request", "outcome"]),
        expected
    );
}

#[tokio::test]
async fn changes_have_their_fields_without_secrets_or_large_values() {
    let fixture = Fixture::new();
    let node = &fixture.node;
    let networks: Vec<_> = (0..100).map(|number| format!("10.0.{number}.0/24")).collect();
    node.put("accounts/alice", json!({ "enabled": false })).await;
    let update = json!({ "enabled": true, "password": "canary tkvx wpzb", "allowed_networks": networks });
    node.put("accounts/alice", update).await;
    let group = |number| json!({ "kind": "group", "name": format!("g{number}"), "spec": {} });
    let document = json!({ "objects": (0..150).map(group).collect::<Value>() });
    let applied = node.request("POST", "/api/v1/apply", &[], &document.to_string()).await;
    assert_eq!(applied.status, 200, "{}", applied.text);

    let journal = fixture.finish();
    assert!(!journal.contains("canary") && !journal.contains("argon2"), "{journal}");
    let events = select(&journal, "catalog-changed", &["changes", "objects", "object_count"]);
    let created = &events[0][0][0];
    let updated = &events[1][0][0];
    let large = &events[2];
    for (change, field) in [
        (
            created,
            json!({ "field": "spec.enabled", "before": null, "after": false }),
        ),
        (
            updated,
            json!({ "field": "spec.enabled", "before": false, "after": true }),
        ),
        (updated, json!({ "field": "spec.allowed_networks" })),
    ] {
        assert!(change["fields"].as_array().unwrap().contains(&field), "{change}");
    }
    assert_eq!(updated["secrets_changed"], json!(["password"]));
    assert_eq!(large[1].as_array().unwrap().len(), limits::MAX_EVENT_OBJECTS);
    assert_eq!(large[2], 150);
}
