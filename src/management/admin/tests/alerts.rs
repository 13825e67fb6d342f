//! Tests of what the API derives from the table of alerts.

use std::sync::Arc;

use argosy_api::files::TrackedFile;
use argosy_cluster::NodeId;
use argosy_model::catalog::tables::alerts::{Alert, AlertFile, AlertOp, Cause};
use argosy_model::catalog::{AdminRole, JobId, OperationalOp};
use argosy_partners::alerts::AlertReader;
use argosy_util::error::Message;
use parking_lot::Mutex;

use super::partner_status::{add_transfers, get, populate};
use super::*;
use crate::routes::alerts::files::Explainer;

async fn commit(node: &TestNode, operation: OperationalOp) {
    let committed = node.api.node.commit_operations(vec![operation], Duration::from_secs(1));
    committed.await.unwrap();
}

/// Gives a job to this node.
pub(super) async fn assign(node: &TestNode, kind: &str, name: &str) {
    let operation = OperationalOp::Assign {
        job: JobId::new(kind, &Name::parse(name).unwrap()),
        token: None,
        node: Some(NodeId(1)),
    };
    commit(node, operation).await;
}

/// Returns an open alert about `KIND/NAME` and the file `secret.csv`.
fn alert(node: &TestNode, cause: Cause, subject: &str, partner: Option<&str>) -> Alert {
    let (kind, name) = subject.split_once('/').unwrap();
    let subject = ObjectKey::new(Kind::parse(kind).unwrap(), &Name::parse(name).unwrap());
    let file = json!({ "location": { "storage": "files", "path": "/prices/secret.csv" }, "id": "ab" });
    let file: AlertFile = serde_json::from_value(file).unwrap();

    Alert {
        cause,
        subject_id: node.view().id_of(&subject).unwrap(),
        subject,
        partner: partner.map(|name| Name::parse(name).unwrap()),
        transfers: Vec::new(),
        since: node.clock.now(),
        latest: node.clock.now(),
        opens_at: None,
        has_opened: true,
        dismissed_until: None,
        detail: Message::new("an error"),
        retry_at: None,
        count: 1,
        files: if cause.is_outage() { Vec::new() } else { vec![file] },
    }
}

async fn change(node: &TestNode, id: &str, change: AlertOp) {
    let id = id.to_owned();
    commit(node, OperationalOp::Alert { id, change }).await;
}

async fn put(node: &TestNode, id: &str, alert: Alert) {
    change(node, id, AlertOp::Put(Box::new(alert))).await;
}

async fn site() -> TestNode {
    let node = TestNode::new();
    populate(&node).await;
    add_transfers(&node).await;
    node
}

async fn health(node: &TestNode) -> Value {
    let list = get(node, "partner-status").await;
    json!([list["partners"][0]["health"], list["partners"][1]["health"]])
}

async fn send(node: &TestNode, token: &str, method: &str, path: &str, body: &str) -> TestResponse {
    let header = format!("authorization: Bearer {token}");
    node.request(method, &format!("/api/v1/{path}"), &[&header], body).await
}

#[tokio::test]
async fn health_follows_the_alerts_that_concern_a_partner() {
    let node = site().await;
    for (cause, subject, partner, is_open, expected) in [
        (
            Cause::Refused,
            "account/acme",
            Some("acme"),
            true,
            ["failing", "healthy"],
        ),
        (
            Cause::Refused,
            "account/acme",
            Some("acme"),
            false,
            ["warning", "healthy"],
        ),
        (
            Cause::Held,
            "transfer/collect",
            Some("bolt"),
            true,
            ["healthy", "warning"],
        ),
        (Cause::Failed, "transfer/prices", None, true, ["failing", "failing"]),
        (Cause::Failed, "transfer/other", None, true, ["healthy", "healthy"]),
        (
            Cause::Unreachable,
            "storage/bolt",
            Some("bolt"),
            true,
            ["healthy", "failing"],
        ),
        (Cause::Full, "storage/files", None, true, ["failing", "failing"]),
    ] {
        let mut alert = alert(&node, cause, subject, partner);
        alert.has_opened = is_open;
        put(&node, "a", alert).await;
        assert_eq!(health(&node).await, json!(expected), "{cause} {subject}");

        let listed = get(&node, "alerts?partner=acme").await;
        assert_eq!(listed["alerts"] == json!([]), expected[0] == "healthy", "{listed}");
        assert_eq!(get(&node, "partners/acme/status").await["alerts"], listed["alerts"]);
    }
}

#[tokio::test]
async fn no_partner_is_healthy_while_alerts_may_be_out_of_date() {
    let node = site().await;
    assert_eq!(get(&node, "alerts").await["gaps"], json!([]));

    node.cluster.quorum.store(false, Ordering::SeqCst);
    assert_eq!(health(&node).await, json!(["warning", "warning"]));
    assert!(get(&node, "alerts").await["gaps"][0].is_string());
}

#[tokio::test]
async fn operator_dismisses_and_viewer_sees_no_file_names() {
    let node = site().await;
    put(&node, "a", alert(&node, Cause::Failed, "transfer/prices", None)).await;
    let viewer = create_administrator(&node, "vera", "viewer").await;
    let operator = create_administrator(&node, "olga", "operator").await;

    for path in [
        "alerts",
        "status",
        "partner-status",
        "partners/acme/status",
        "transfer-status",
    ] {
        let text = send(&node, &viewer, "GET", path, "").await.text;
        assert!(
            text.contains("could not be delivered") && !text.contains("secret.csv"),
            "{path}: {text}"
        );
    }
    assert!(
        send(&node, &operator, "GET", "alerts", "")
            .await
            .text
            .contains("secret.csv")
    );

    let dismiss = async |ids: Value| {
        send(
            &node,
            &operator,
            "POST",
            "alerts/dismiss",
            &json!({ "ids": ids }).to_string(),
        )
        .await
    };
    assert_problem(&dismiss(json!(["a", "b"])).await, 404, "not-found", "`b`");
    assert_eq!(dismiss(json!(["a"])).await.body["count"], 1);
    assert_eq!(dismiss(json!(["a"])).await.body["count"], 0);

    assert_eq!(health(&node).await, json!(["healthy", "healthy"]));
    assert_eq!(get(&node, "alerts?state=dismissed").await["alerts"][0]["id"], "a");
}

#[tokio::test]
async fn tenant_learns_only_that_a_central_alert_concerns_its_partner() {
    let node = site().await;
    node.put("tenants/hr", json!({})).await;
    node.put("partners/hr.payroll", json!({ "tenant": "hr" })).await;
    put(
        &node,
        "a",
        alert(&node, Cause::Failed, "transfer/prices", Some("hr.payroll")),
    )
    .await;

    create_administrator(&node, "vera", "viewer").await;
    node.put("administrators/hana", json!({ "role": "operator", "tenants": ["hr"] }))
        .await;
    let created = node.put("api-tokens/hana", json!({ "administrator": "hana" })).await;
    let token = created.body["secrets"][0]["secret"].as_str().unwrap();

    for path in [
        "alerts",
        "alerts?partner=hr.payroll",
        "status",
        "partner-status",
        "partners/hr.payroll/status",
    ] {
        let response = send(&node, token, "GET", path, "").await;
        assert!(
            response.status == 200 && !response.text.contains("prices"),
            "{path}: {}",
            response.text
        );
    }

    let status = send(&node, token, "GET", "partners/hr.payroll/status", "").await;
    assert_eq!(status.body["health"], "failing", "{}", status.text);
    let dismissed = send(&node, token, "POST", "alerts/dismiss", r#"{"ids": ["a"]}"#).await;
    assert_eq!(dismissed.status, 404, "{}", dismissed.text);
}

#[tokio::test]
async fn outage_blocks_the_transfers_that_use_the_server() {
    let node = site().await;
    put(
        &node,
        "a",
        alert(&node, Cause::Unreachable, "storage/bolt", Some("bolt")),
    )
    .await;

    for (name, is_blocked) in [("prices", true), ("collect", false)] {
        let status = get(&node, &format!("transfers/{name}/status")).await;
        assert_eq!(status["state"] == "blocked", is_blocked, "{status}");
        assert_eq!(status["alerts"][0]["id"] == "a", is_blocked, "{status}");
    }
}

#[tokio::test]
async fn retry_lets_operators_test_a_server_only_once() {
    let mut node = TestNode::new();
    let tested = Arc::new(Mutex::new(Vec::<String>::new()));
    let recorded = tested.clone();
    node.api_mut().storage_tester = Arc::new(move |storage, _| {
        recorded.lock().push(storage.name.to_string());
        Box::pin(async { Default::default() })
    });
    populate(&node).await;
    put(
        &node,
        "a",
        alert(&node, Cause::LoginRefused, "storage/bolt", Some("bolt")),
    )
    .await;
    put(&node, "b", alert(&node, Cause::Refused, "account/acme", Some("acme"))).await;

    for (name, role, expected) in [
        ("olga", "operator", [false, true, true]),
        ("oleg", "operator", [true; 3]),
        ("otto", "owner", [false, true, true]),
    ] {
        let token = create_administrator(&node, name, role).await;
        let response = send(&node, &token, "POST", "alerts/retry", r#"{"ids": ["a", "b", "c"]}"#).await;
        let has_error = [0, 1, 2].map(|index: usize| response.body["alerts"][index]["error"].is_string());
        assert_eq!(has_error, expected, "{}", response.text);
    }
    assert_eq!(*tested.lock(), ["bolt", "bolt"]);
}

/// Returns a file whose delivery to `bolt:/in` has `state`.
fn tracked(node: &TestNode, state: &str) -> TrackedFile {
    let time = node.clock.now();
    let source = json!({ "location": { "storage": "files", "path": "/prices/secret.csv" }, "size": 1 });
    let delivery = json!({
        "transfer": "prices", "destination": "bolt:/in", "state": state, "changed_at": time, "source": source,
    });
    let file = json!({
        "id": "ab", "name": "secret.csv", "size": 1, "arrived_at": time, "state": state, "copies": [], "downloads": [],
        "deliveries": [delivery],
    });
    serde_json::from_value(file).unwrap()
}

#[tokio::test]
async fn file_that_is_not_done_has_an_explanation() {
    let node = site().await;
    let cron = json!({ "trigger": { "cron": "0 6 * * *" } });

    #[rustfmt::skip]
    let cases = [
        ("collected", None, json!({}), None),
        ("rejected", None, json!({}), Some("We refused")),
        ("waiting", None, json!({}), Some("may still change")),
        ("waiting", Some((Cause::Unreachable, "storage/bolt")), json!({}), Some("does not respond")),
        ("waiting", Some((Cause::Unreachable, "storage/acme")), json!({}), Some("may still change")),
        ("waiting", Some((Cause::Held, "transfer/prices")), json!({}), Some("may still change")),
        ("failed", Some((Cause::Failed, "transfer/prices")), json!({}), Some("argosy alert retry a")),
        ("failed", None, json!({}), Some("argosy file resend ab")),
        ("in-doubt", None, json!({}), Some("argosy file skip ab")),
        ("waiting", None, cron, Some("schedule")),
        ("waiting", None, json!({ "paused": true }), Some("argosy transfer resume prices")),
    ];

    for (state, trouble, patch, expected) in cases {
        let patched = node
            .request("PATCH", "/api/v1/transfers/prices", &[], &spec(&patch))
            .await;
        assert_eq!(patched.status, 200, "{}", patched.text);
        match trouble {
            Some((cause, subject)) => put(&node, "a", alert(&node, cause, subject, None)).await,
            None => change(&node, "a", AlertOp::End).await,
        }
        change(&node, "a", AlertOp::Dismiss).await;

        let reader = AlertReader::new(node.view(), AdminRole::Auditor.into());
        let explanation = Explainer::new(&reader, node.clock.now()).explain(&tracked(&node, state));
        assert_eq!(explanation.is_some(), expected.is_some(), "{state}");

        let text = json!(explanation).to_string();
        assert!(text.contains(expected.unwrap_or_default()), "{state}: {text}");
    }
}
