//! Tests of the complete admin API against a real catalog.

mod access;
mod alerts;
mod approval;
mod blueprints;
mod callers;
mod certificates;
mod events;
mod findings;
mod follow;
mod history;
mod join_tokens;
mod lifted_lists;
mod lists;
mod new_folders;
mod nodes;
mod objects;
mod partner_export;
mod partner_status;
mod patches;
mod reviews;
mod revocations;
mod rollbacks;
mod rotations;
mod rounds;
mod safe_changes;
mod sign_in;
mod three_way;
mod transfers;

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use argosy_model::catalog::{Actor, Ban, BanTarget, Kind, ObjectKey, Outcome, Spec, Transaction};
use argosy_model::ids::Name;
use argosy_node::ClusterHandle;
use serde_json::{Value, json};

use super::limits;
use super::security::authn::Origin;
use super::testing::{TestNode, TestResponse};

const ID: &str = "00112233445566778899aabbccddeeff";

fn spec(spec: &Value) -> String {
    json!({ "spec": spec }).to_string()
}

#[track_caller]
fn assert_problem(response: &TestResponse, status: u16, problem_type: &str, fragment: &str) {
    assert_eq!(response.status, status, "{}", response.text);
    assert_eq!(response.headers["content-type"], "application/problem+json");
    assert_eq!(
        response.body["type"],
        format!("urn:argosy:problem:{problem_type}"),
        "{}",
        response.text
    );
    assert_eq!(response.body["code"], problem_type);
    let problem = argosy_api::Problem::decode(response.text.as_bytes()).unwrap();
    assert!(problem.to_string().contains(fragment), "{}", response.text);
}

/// Creates an administrator with an API token, and returns the token. Also creates the owner that must always exist.
async fn create_administrator(node: &TestNode, name: &str, role: &str) -> String {
    node.put("administrators/first", json!({ "role": "owner" })).await;
    node.put(&format!("administrators/{name}"), json!({ "role": role }))
        .await;
    let response = node
        .put(&format!("api-tokens/{name}"), json!({ "administrator": name }))
        .await;
    response.body["secrets"][0]["secret"].as_str().unwrap().to_owned()
}

/// Commits a transaction as the node itself, bypassing the API, and returns its revision.
async fn commit_as_node(node: &TestNode, transaction: Transaction) -> u64 {
    let actor = Actor::Root {
        node: "node-1".to_owned(),
        user: None,
    };
    let proposal = node.api.node.propose(transaction).by(actor, None);
    proposal.commit(Duration::from_secs(1)).await.unwrap()
}

/// Creates the automatic ban `auto-NUMBER`, which expires immediately, and returns its revision.
async fn create_auto_ban(node: &TestNode, number: usize) -> u64 {
    let ban = Ban {
        target: BanTarget::Network("192.0.2.1/32".parse().unwrap()),
        reason: String::new(),
        until: Some(node.clock.now()),
        automatic: true,
        services_only: false,
        gateways_only: false,
    };
    let transaction = Transaction {
        puts: vec![(Name::parse(&format!("auto-{number}")).unwrap(), Spec::Ban(ban))],
        ..Transaction::default()
    };
    commit_as_node(node, transaction).await
}

/// Sends a request from a new address, so that earlier failures do not throttle it.
async fn remote_request(node: &TestNode, method: &str, path: &str, authorization: &[&str]) -> TestResponse {
    static NEXT: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(0x0a00_0000);
    let address = std::net::Ipv4Addr::from(NEXT.fetch_add(1, Ordering::SeqCst));
    remote_request_from(node, SocketAddr::from((address, 50000)), method, path, authorization).await
}

async fn remote_request_from(
    node: &TestNode,
    peer: SocketAddr,
    method: &str,
    path: &str,
    authorization: &[&str],
) -> TestResponse {
    let mut request = http::Request::builder().method(method).uri(path);
    for value in authorization {
        request = request.header("authorization", *value);
    }
    node.send(request.body(String::new()).unwrap(), Some(Origin::Remote(peer)))
        .await
}
