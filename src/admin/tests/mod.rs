//! The API as a whole, over the real catalog.

mod access;
mod callers;
mod certificates;
mod history;
mod lists;
mod nodes;
mod objects;
mod patches;
mod rollbacks;
mod watches;

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use argosy_cluster::RequestId;
use argosy_model::catalog::{Actor, Ban, BanTarget, Command, Kind, ObjectKey, Outcome, Spec, Transaction};
use argosy_model::ids::Name;
use serde_json::{Value, json};

use super::cluster_handle::ClusterPort;
use super::limits;
use super::security::authn::Origin;
use super::testing::{Answer, Node};

const ID: &str = "00112233445566778899aabbccddeeff";

fn spec(spec: &Value) -> String {
    json!({ "spec": spec }).to_string()
}

#[track_caller]
fn problem(answer: &Answer, status: u16, word: &str, part: &str) {
    assert_eq!(answer.status, status, "{}", answer.text);
    assert_eq!(answer.headers["content-type"], "application/problem+json");
    assert_eq!(
        answer.body["type"],
        format!("urn:argosy:problem:{word}"),
        "{}",
        answer.text
    );
    assert!(
        answer.body["detail"].as_str().unwrap().contains(part),
        "{}",
        answer.text
    );
}

/// An administrator with a token, besides an owner who is always there; gives the token.
async fn administrator(node: &Node, name: &str, role: &str) -> String {
    node.put("administrators/first", json!({ "role": "owner" })).await;
    node.put(&format!("administrators/{name}"), json!({ "role": role }))
        .await;
    let answer = node
        .put(&format!("api-tokens/{name}"), json!({ "administrator": name }))
        .await;
    answer.body["secrets"][0]["secret"].as_str().unwrap().to_owned()
}

/// What a node does by itself, past the API; gives the revision.
async fn by_itself(node: &Node, transaction: Transaction) -> u64 {
    let actor = Actor::Root {
        node: "node-1".to_owned(),
    };
    let command = Command {
        actor,
        from: None,
        at: node.clock.now(),
        transaction,
    };
    let id = RequestId(super::crypto::random().unwrap());
    let proposed = node
        .cluster
        .propose_request(id, [0; 32], command, Duration::from_secs(1));
    let committed = proposed.await.unwrap();
    assert_eq!(committed.outcome, Outcome::Applied);
    committed.revision
}

/// The cluster bans `auto-NUMBER`, for no longer than this moment.
async fn ban(node: &Node, number: usize) -> u64 {
    let ban = Ban {
        target: BanTarget::Network("192.0.2.1/32".parse().unwrap()),
        reason: String::new(),
        until: Some(node.clock.now()),
        automatic: true,
    };
    let transaction = Transaction {
        puts: vec![(Name::parse(&format!("auto-{number}")).unwrap(), Spec::Ban(ban))],
        ..Transaction::default()
    };
    by_itself(node, transaction).await
}

/// Asks from an address that nobody asked from before, so that no failure before it counts.
async fn remote(node: &Node, method: &str, path: &str, authorization: &[&str]) -> Answer {
    static NEXT: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(0x0a00_0000);
    let address = std::net::Ipv4Addr::from(NEXT.fetch_add(1, Ordering::SeqCst));
    remote_from(node, SocketAddr::from((address, 50000)), method, path, authorization).await
}

async fn remote_from(node: &Node, peer: SocketAddr, method: &str, path: &str, authorization: &[&str]) -> Answer {
    let mut request = http::Request::builder().method(method).uri(path);
    for value in authorization {
        request = request.header("authorization", *value);
    }
    node.send(request.body(String::new()).unwrap(), Some(Origin::Remote(peer)))
        .await
}
