//! Certificates and authorities through the API: what is refused, what an export says of keys, and what a rollback needs
//! of them.

use argosy_model::x509::{Certificate, RevocationList, testing};
use rcgen::{BasicConstraints, IsCa, date_time_ymd};
use serde_json::json;

use super::*;
use crate::certificates::issue::{self, Wanted};
use crate::certificates::pem;

/// A certificate as somebody brings it, with its key.
fn brought(node: &Node) -> Value {
    let key = issue::generate("ecdsa-p256").unwrap();
    let wanted = Wanted {
        names: vec!["files.example.org".to_owned()],
        ..Wanted::default()
    };
    let certificate = key.self_signed(&wanted, 90, node.clock.now()).unwrap();
    let private = String::from_utf8(key.pair().unwrap().private.to_vec()).unwrap();
    json!({ "chain": pem::write_chain(&[certificate]), "private": private })
}

async fn export(node: &Node, with_credentials: bool) -> Value {
    let path = format!("/api/v1/export?with_credentials={with_credentials}");
    let answer = node.ask("GET", &path, &[], "").await;
    assert_eq!(answer.status, 200, "{}", answer.text);
    answer.body
}

async fn post(node: &Node, path: &str, body: &Value) -> Answer {
    node.ask("POST", &format!("/api/v1/{path}"), &[], &body.to_string())
        .await
}

#[tokio::test]
async fn an_export_tells_that_keys_are_left_out_and_is_applied_once_they_were_brought() {
    let (node, other) = (Node::new(), Node::new());
    let main = brought(&node);
    node.put("certificates/main", main.clone()).await;
    node.put(
        "certificates/asked",
        json!({ "request": { "names": ["files.example.org"] } }),
    )
    .await;
    node.put(
        "services/ftps",
        json!({ "kind": "ftps", "port": 21, "tls": { "certificates": ["main"] } }),
    )
    .await;
    for with_credentials in [false, true] {
        let document = export(&node, with_credentials).await;
        let text = document.to_string();
        assert!(!text.contains("PRIVATE KEY") && !text.contains("sealed"), "{text}");
        let objects = document["objects"].as_array().unwrap();
        let certificates: Vec<_> = objects.iter().filter(|one| one["kind"] == "certificate").collect();
        assert_eq!(certificates.len(), 1, "{text}");
        assert_eq!(certificates[0]["spec"]["chain"], main["chain"]);
        let left = |name: &str| {
            let all = document["omitted"].as_array().unwrap().iter();
            let of = |one: &&Value| one["kind"] == "certificate" && one["name"] == name;
            all.clone().find(of).unwrap()["what"].as_str().unwrap().to_owned()
        };
        assert!(left("main").contains("argosy certificate import"), "{}", left("main"));
        assert!(left("asked").starts_with("everything"), "{}", left("asked"));
    }
    let document = export(&node, true).await;
    let refused = post(&other, "apply", &document).await;
    problem(&refused, 422, "invalid", "an export never contains one");
    assert!(
        refused.text.contains("argosy certificate import main"),
        "{}",
        refused.text
    );
    assert!(other.cluster.view().certificates.is_empty());
    other.put("certificates/main", brought(&other)).await;
    let refused = post(&other, "apply", &document).await;
    problem(&refused, 422, "invalid", "leave this one out");
    other.put("certificates/main", main).await;
    let applied = post(&other, "apply", &document).await;
    assert_eq!(applied.status, 200, "{}", applied.text);
    let there = other.cluster.view();
    assert!(there.services.get("ftps").is_some());
    let opened = there.certificates.get("main").unwrap().spec.issued.clone().unwrap();
    assert!(
        !opened.key.private.sealed.is_empty(),
        "the key that was brought is kept"
    );
}

#[tokio::test]
async fn a_rollback_to_a_certificate_is_refused_once_its_key_cannot_be_opened() {
    for bring in [
        |node: &Node| brought(node),
        |_: &Node| json!({ "request": { "names": ["files.example.org"] } }),
    ] {
        let node = Node::new();
        node.put("certificates/main", bring(&node)).await;
        node.cluster.data_key.store(2, Ordering::SeqCst);
        node.put("certificates/main", brought(&node)).await;
        let back = json!({ "revision": 1, "with_credentials": true });
        let plan = post(&node, "rollback?dry_run=true", &back).await;
        assert_eq!(plan.status, 200, "{}", plan.text);
        node.cluster.oldest_data_key.store(2, Ordering::SeqCst);
        let refused = post(&node, "rollback", &back).await;
        problem(
            &refused,
            410,
            "gone",
            "certificate `main` of that revision cannot be opened any more",
        );
        assert_eq!(node.cluster.view().revision, 2);
        node.cluster.oldest_data_key.store(1, Ordering::SeqCst);
        assert_eq!(post(&node, "rollback", &back).await.status, 200);
        assert_eq!(node.cluster.view().revision, 3);
    }
}

#[tokio::test]
async fn a_certificate_that_is_wrong_is_refused_with_its_field_and_changes_nothing() {
    let node = Node::new();
    let (one, other) = (brought(&node), brought(&node));
    let weak = include_str!("../../model/x509/fixtures/weak.key");
    for (spec, field, word) in [
        (
            json!({ "chain": one["chain"], "private": other["private"] }),
            "spec.chain",
            "does not belong to the key",
        ),
        (json!({ "chain": one["chain"] }), "spec.chain", "has no key here"),
        (
            json!({ "private": one["private"] }),
            "spec.private",
            "needs its certificates",
        ),
        (
            json!({ "chain": one["chain"], "private": weak }),
            "spec.private",
            "RSA from 2048 bits",
        ),
        (
            json!({ "chain": "x", "private": one["private"] }),
            "spec.chain",
            "holds no certificate",
        ),
        (json!({ "pkcs12": "x!" }), "spec.pkcs12", "is not base64"),
        (json!({ "pkcs12": "MAA=" }), "spec.pkcs12", "is not a PKCS#12 file"),
        (
            json!({ "self_signed": { "names": [] } }),
            "spec.self_signed.names",
            "is empty",
        ),
        (json!({}), "spec", "is empty: give `chain`"),
    ] {
        let body = super::spec(&spec);
        let answer = node.ask("PUT", "/api/v1/certificates/main", &[], &body).await;
        problem(&answer, 422, "invalid", word);
        assert_eq!(answer.body["field"], field, "{}", answer.text);
        assert!(!answer.text.contains("PRIVATE KEY"), "{}", answer.text);
    }
    assert_eq!(node.cluster.view().revision, 0);
}

#[tokio::test]
async fn an_authority_that_is_wrong_is_refused_with_its_field_and_changes_nothing() {
    let node = Node::new();
    let [own, namesake, other] = ["Partners", "Partners", "Others"].map(testing::issuer);
    let anchor = testing::anchor(&own);
    let of_nobody = testing::issued(&own, "alice", |_| {}).certificate;
    let ended = testing::issued(&own, "Former", |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = date_time_ymd(2021, 1, 1);
    });
    // Outside it names another algorithm than inside.
    let id = b"\x2a\x86\x48\xce\x3d\x04\x03\x02";
    let mut odd = testing::anchor(&other).der().to_vec();
    let at = odd.windows(id.len()).rposition(|bytes| bytes == id).unwrap();
    odd[at + id.len() - 1] = 3;
    let odd = Certificate::read(&odd).unwrap();
    let authority = |certificates: &[&Certificate], lists: &[RevocationList]| {
        let certificates = certificates.iter().map(|one| pem::write("CERTIFICATE", one.der()));
        let lists = lists.iter().map(|list| pem::write("X509 CRL", list.der()));
        json!({
            "kind": "tls-client",
            "certificates": certificates.collect::<Vec<_>>(),
            "crls": lists.collect::<Vec<_>>(),
        })
    };
    let list = |issuer, number| testing::revoking(issuer, number, &[7]);
    node.put("authorities/partners", authority(&[&anchor], &[list(&own, 5)]))
        .await;
    let before = node.cluster.view().revision;
    let late = testing::revoking_until(&own, 6, &[7], 2025);
    for (certificates, lists, field, word) in [
        (&[][..], vec![], "certificates", "is empty"),
        (&[&of_nobody], vec![], "certificates[0]", "is not a CA certificate"),
        (&[&anchor, &ended.certificate], vec![], "certificates[1]", "has expired"),
        (&[&odd], vec![], "certificates[0]", "is of a form that is not supported"),
        (&[&anchor], vec![list(&other, 6)], "crls[0]", "is of CN=Others"),
        (&[&anchor], vec![list(&namesake, 6)], "crls[0]", "is not signed by"),
        (&[&anchor], vec![list(&own, 4)], "crls[0]", "is older than"),
        (&[&anchor], vec![late], "crls[0]", "is stale"),
        (&[&anchor], vec![list(&own, 6), list(&own, 7)], "crls", "has two lists"),
    ] {
        let body = spec(&authority(certificates, &lists));
        let answer = node.ask("PUT", "/api/v1/authorities/partners", &[], &body).await;
        problem(&answer, 422, "invalid", word);
        assert_eq!(answer.body["field"], format!("spec.{field}"), "{}", answer.text);
    }
    assert_eq!(node.cluster.view().revision, before);
}

#[tokio::test]
async fn lists_that_were_fetched_leave_one_change_to_look_at_and_the_last_one_to_go_back_to() {
    let node = Node::new();
    let own = testing::issuer("Partners");
    for number in 1..=4 {
        let authority = json!({
            "kind": "tls-client",
            "certificates": [pem::write("CERTIFICATE", testing::anchor(&own).der())],
            "crls": [pem::write("X509 CRL", testing::revoking(&own, number, &[7]).der())],
            "revocation_source": { "url": "http://crl.example.org/ca.crl" },
        });
        node.put("authorities/partners", authority).await;
    }
    let get = async |path: &str| node.ask("GET", &format!("/api/v1/history{path}"), &[], "").await;
    let told = get("").await.body["entries"].clone();
    let told: Vec<_> = told
        .as_array()
        .unwrap()
        .iter()
        .map(|entry| &entry["revision"])
        .collect();
    assert_eq!(told, [4, 1]);
    problem(&get("/2").await, 404, "not-found", "a newer one has followed");
    let diff = get("/diff?kind=authority&name=partners&from=1").await;
    assert_eq!(diff.body["action"], "update", "{}", diff.text);

    node.ask("DELETE", "/api/v1/authorities/partners", &[], "").await;
    let back = post(&node, "rollback", &json!({ "revision": 1, "with_credentials": true })).await;
    assert_eq!(back.status, 200, "{}", back.text);
    assert_eq!(back.body["skipped"][0]["fields"], json!(["crls"]));
    let view = node.cluster.view();
    let lists = &view.authorities.get("partners").unwrap().spec.crls;
    assert_eq!(lists[0].facts().unwrap().number.as_deref(), Some(&[4][..]));
}
