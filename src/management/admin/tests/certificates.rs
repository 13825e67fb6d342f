//! Certificates and authorities in the API: validation, and the handling of private keys in exports and rollbacks.

use argosy_crypto::certificates::issue::{self, CertificateSubject};
use argosy_crypto::certificates::pem;
use argosy_model::x509::{Certificate, KeyKind, RevocationList, testing};
use rcgen::{BasicConstraints, IsCa, date_time_ymd};
use serde_json::json;

use super::*;

/// Returns a spec that imports a new certificate and its private key.
pub(super) fn import_spec(node: &TestNode) -> Value {
    let key = issue::generate("ecdsa-p256").unwrap();
    let subject = CertificateSubject {
        names: vec!["files.example.org".to_owned()],
        ..CertificateSubject::default()
    };
    let certificate = key.self_signed(&subject, 90, node.clock.now()).unwrap();
    let private = String::from_utf8(key.pair().unwrap().private.to_vec()).unwrap();
    json!({ "chain": pem::encode_chain(&[certificate]), "private_key": private })
}

/// Returns the spec of an ACME certificate in which `field` has `value`.
fn acme(field: &str, value: Value) -> Value {
    let mut spec = json!({ "acme": { "names": ["files.example.org"], "agree_to_terms": true } });
    spec["acme"][field] = value;
    spec
}

fn stored(node: &TestNode) -> argosy_model::catalog::Certificate {
    node.cluster.view().certificates.get("main").unwrap().spec.clone()
}

async fn request_signature(node: &TestNode, name: &str) {
    let options = json!({ "subject": { "names": ["files.example.org"] } });
    let response = post(node, &format!("certificates/{name}/request"), &options).await;
    assert_eq!(response.status, 200, "{}", response.text);
}

async fn patch(node: &TestNode, fields: Value) -> TestResponse {
    node.request("PATCH", "/api/v1/certificates/main", &[], &spec(&fields))
        .await
}

#[tokio::test]
async fn renewing_certificate_survives_apply_and_export() {
    for source in [
        json!({ "self_signed": { "names": ["files.example.org"], "valid_for": "9d" }, "algorithm": "ecdsa-p384" }),
        acme("contacts", json!(["it@example.org"])),
    ] {
        let node = TestNode::new();
        let other = TestNode::new();
        node.put("certificates/main", source.clone()).await;
        node.put(
            "services/web",
            json!({ "type": "https", "port": 443, "tls": { "certificates": ["main"] } }),
        )
        .await;
        let before = stored(&node);
        let file = json!({ "objects": [{ "kind": "certificate", "name": "main", "spec": source }] });
        for document in [file, export(&node, false).await, export(&node, true).await] {
            for target in [&node, &other] {
                let applied = post(target, "apply", &document).await;
                assert_eq!(applied.status, 200, "{}", applied.text);
            }
            assert_eq!(stored(&node), before, "{document}");
            assert_ne!(
                stored(&other).next_key().unwrap().public,
                before.next_key().unwrap().public
            );
        }

        assert_eq!(post(&node, "certificates/main/renew", &json!({})).await.status, 200);
        assert_eq!(stored(&node).issued, before.issued);
        assert_eq!(stored(&node).pending_key.as_ref(), before.next_key());
        assert_eq!(
            post(&node, "certificates/main/renew", &json!({ "new_key": true }))
                .await
                .status,
            200
        );
        assert_ne!(stored(&node).next_key(), before.next_key());
        let algorithm = |certificate: &argosy_model::catalog::Certificate| {
            KeyKind::from_spki(&certificate.next_key().unwrap().public).name()
        };
        assert_eq!(algorithm(&stored(&node)), algorithm(&before));

        let mut imported = import_spec(&node);
        assert_problem(
            &patch(&node, imported.clone()).await,
            422,
            "invalid",
            "set the other to null",
        );
        imported["self_signed"] = Value::Null;
        imported["acme"] = Value::Null;
        assert_eq!(patch(&node, imported).await.status, 200);
        assert_eq!((stored(&node).renews_at(), stored(&node).pending_key), (None, None));
        let refused = post(&node, "certificates/main/renew", &json!({})).await;
        assert_problem(&refused, 422, "invalid", "self-signed or ACME");
    }
}

#[tokio::test]
async fn switching_to_acme_keeps_chain_and_hides_binding_key() {
    let node = TestNode::new();
    node.put("certificates/main", import_spec(&node)).await;
    let imported = stored(&node).issued;
    let mut source = acme("eab_key_id", json!("id"));
    source["acme"]["eab_key"] = json!("c2VjcmV0");
    assert_eq!(patch(&node, source).await.status, 200);
    assert_eq!(
        patch(&node, json!({ "acme": { "challenge": "http-01" } })).await.status,
        200
    );
    let certificate = stored(&node);
    assert_eq!(certificate.issued, imported);
    assert_ne!(certificate.pending_key.unwrap(), imported.unwrap().key);
    let response = node.request("GET", "/api/v1/certificates/main", &[], "").await;
    assert_eq!(response.body["spec"]["acme"]["eab_key_set"], true);
    assert!(
        !response.text.contains("c2VjcmV0") && !response.text.contains("sealed"),
        "{}",
        response.text
    );
}

async fn export(node: &TestNode, with_credentials: bool) -> Value {
    let path = format!("/api/v1/export?with_credentials={with_credentials}");
    let response = node.request("GET", &path, &[], "").await;
    assert_eq!(response.status, 200, "{}", response.text);
    response.body
}

async fn post(node: &TestNode, path: &str, body: &Value) -> TestResponse {
    node.request("POST", &format!("/api/v1/{path}"), &[], &body.to_string())
        .await
}

#[tokio::test]
async fn export_omits_keys_and_applies_after_import() {
    let node = TestNode::new();
    let other = TestNode::new();
    let main = import_spec(&node);
    node.put("certificates/main", main.clone()).await;
    request_signature(&node, "asked").await;
    node.put(
        "services/ftps",
        json!({ "type": "ftps", "port": 21, "tls": { "certificates": ["main"] } }),
    )
    .await;
    for with_credentials in [false, true] {
        let document = export(&node, with_credentials).await;
        let text = document.to_string();
        assert!(!text.contains("PRIVATE KEY") && !text.contains("sealed"), "{text}");
        let objects = document["objects"].as_array().unwrap();
        let certificates: Vec<_> = objects.iter().filter(|entry| entry["kind"] == "certificate").collect();
        assert_eq!(certificates.len(), 1, "{text}");
        assert_eq!(certificates[0]["spec"]["chain"], main["chain"]);
        let omitted = |name: &str| {
            let all = document["omitted"].as_array().unwrap().iter();
            let is_match = |entry: &&Value| entry["kind"] == "certificate" && entry["name"] == name;
            all.clone().find(is_match).unwrap()["description"]
                .as_str()
                .unwrap()
                .to_owned()
        };
        assert!(
            omitted("main").contains("argosy certificate import"),
            "{}",
            omitted("main")
        );
        assert!(omitted("asked").starts_with("everything"), "{}", omitted("asked"));
    }
    let document = export(&node, true).await;
    let rejected = post(&other, "apply", &document).await;
    assert_problem(&rejected, 422, "invalid", "an export never contains one");
    assert!(
        rejected.text.contains("argosy certificate import main"),
        "{}",
        rejected.text
    );
    assert!(other.cluster.view().certificates.is_empty());
    other.put("certificates/main", import_spec(&other)).await;
    let rejected = post(&other, "apply", &document).await;
    assert_problem(&rejected, 422, "invalid", "omit this one");
    other.put("certificates/main", main).await;
    let applied = post(&other, "apply", &document).await;
    assert_eq!(applied.status, 200, "{}", applied.text);
    let target_view = other.cluster.view();
    assert!(target_view.services.get("ftps").is_some());
    let issued = target_view
        .certificates
        .get("main")
        .unwrap()
        .spec
        .issued
        .clone()
        .unwrap();
    assert!(!issued.key.private.sealed.is_empty(), "the imported key was lost");
}

#[tokio::test]
async fn rollback_fails_if_key_cannot_be_decrypted() {
    for is_issued in [true, false] {
        let node = TestNode::new();
        if is_issued {
            node.put("certificates/main", import_spec(&node)).await;
        } else {
            request_signature(&node, "main").await;
        }
        node.cluster.data_key.store(2, Ordering::SeqCst);
        node.put("certificates/main", import_spec(&node)).await;
        let rollback = json!({ "revision": 1, "revive": [{ "kind": "certificate", "name": "main" }] });
        let plan = post(&node, "rollback?dry_run=true", &rollback).await;
        assert_eq!(plan.status, 200, "{}", plan.text);
        node.cluster.oldest_data_key.store(2, Ordering::SeqCst);
        let rejected = post(&node, "rollback", &rollback).await;
        assert_problem(
            &rejected,
            410,
            "gone",
            "certificate `main` of that revision can no longer be decrypted",
        );
        assert_eq!(node.cluster.view().revision, 2);
        node.cluster.oldest_data_key.store(1, Ordering::SeqCst);
        assert_eq!(post(&node, "rollback", &rollback).await.status, 200);
        assert_eq!(node.cluster.view().revision, 3);
    }
}

#[tokio::test]
async fn imports_key_and_chain_from_one_pem_in_any_order() {
    let node = TestNode::new();
    let ca = testing::issuer("Example CA");
    let issued = testing::issue(&ca, "files.example.org", |_| {});
    let chain = [issued.certificate.clone(), testing::anchor(&ca)];
    let [leaf, issuer] = [0, 1].map(|index| pem::encode_chain(&chain[index..=index]));
    let key = issued.key.serialize_pem();
    for spec in [
        json!({ "chain": format!("\u{feff}{key}{issuer}{leaf}") }),
        json!({ "chain": format!("{issuer}{key}{leaf}").replace('\n', "\r\n") }),
        json!({ "chain": format!("{leaf}{issuer}{key}"), "private_key": format!("{leaf}{issuer}{key}") }),
        json!({ "chain": format!("{issuer}{leaf}") }),
    ] {
        node.put("certificates/main", spec).await;
        let stored = node.request("GET", "/api/v1/certificates/main", &[], "").await;
        assert_eq!(stored.body["spec"]["chain"], pem::encode_chain(&chain));
        assert!(!stored.text.contains("PRIVATE KEY"), "{}", stored.text);
    }
}

#[tokio::test]
async fn rejects_invalid_certificate_with_field() {
    let node = TestNode::new();
    let first = import_spec(&node);
    let other = import_spec(&node);
    let weak = include_str!("../../../base/model/x509/fixtures/weak.key");
    for (spec, field, fragment) in [
        (
            json!({ "chain": first["chain"], "private_key": other["private_key"] }),
            "spec.chain",
            "does not belong to the key",
        ),
        (
            json!({ "chain": first["chain"] }),
            "spec.chain",
            "has no key on this cluster",
        ),
        (
            json!({ "private_key": first["private_key"] }),
            "spec.private_key",
            "requires a certificate chain",
        ),
        (
            json!({ "chain": first["chain"], "private_key": weak }),
            "spec.private_key",
            "RSA with at least 2048 bits",
        ),
        (
            json!({ "chain": "x", "private_key": first["private_key"] }),
            "spec.chain",
            "contains no certificate",
        ),
        (json!({ "pkcs12": "x!" }), "spec.pkcs12", "is not base64"),
        (json!({ "pkcs12": "MAA=" }), "spec.pkcs12", "is not a PKCS#12 file"),
        (
            json!({ "self_signed": { "names": [] } }),
            "spec.self_signed.names",
            "is empty",
        ),
        (
            json!({ "acme": { "names": ["a.example"], "agree_to_terms": false } }),
            "spec.acme.agree_to_terms",
            "must be true",
        ),
        (
            acme("names", json!(["*.example.org"])),
            "spec.acme.names[0]",
            "wildcards",
        ),
        (
            acme("directory", json!("http://ca.example/")),
            "spec.acme.directory",
            "https://",
        ),
        (
            acme("contacts", json!(["nobody"])),
            "spec.acme.contacts[0]",
            "e-mail address",
        ),
        (
            acme("ca_certificates", json!("x")),
            "spec.acme.ca_certificates",
            "contains no certificate",
        ),
        (acme("eab_key_id", json!("id")), "spec.acme.eab_key_id", "together"),
        (acme("eab_key", json!("?")), "spec.acme.eab_key", "base64url"),
        (json!({}), "spec", "is empty: give `chain`"),
    ] {
        let body = super::spec(&spec);
        let response = node.request("PUT", "/api/v1/certificates/main", &[], &body).await;
        assert_problem(&response, 422, "invalid", fragment);
        assert_eq!(response.body["field"], field, "{}", response.text);
        assert!(!response.text.contains("PRIVATE KEY"), "{}", response.text);
    }
    assert_eq!(node.cluster.view().revision, 0);
}

#[tokio::test]
async fn rejects_invalid_authority_with_field() {
    let node = TestNode::new();
    let [ca, same_name_ca, other] = ["Partners", "Partners", "Others"].map(testing::issuer);
    let anchor = testing::anchor(&ca);
    let leaf = testing::issue(&ca, "alice", |_| {}).certificate;
    let expired = testing::issue(&ca, "Former", |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = date_time_ymd(2021, 1, 1);
    });
    // The outer signature algorithm differs from the one in the signed part.
    let id = b"\x2a\x86\x48\xce\x3d\x04\x03\x03";
    let mut mismatched = testing::anchor(&other).der().to_vec();
    let offset = mismatched.windows(id.len()).rposition(|bytes| bytes == id).unwrap();
    mismatched[offset + id.len() - 1] = 2;
    let mismatched = Certificate::parse(&mismatched).unwrap();
    let authority = |certificates: &[&Certificate], lists: &[RevocationList]| {
        let certificates = certificates
            .iter()
            .map(|certificate| pem::encode("CERTIFICATE", certificate.der()));
        let lists = lists.iter().map(|list| pem::encode("X509 CRL", list.der()));
        json!({
            "type": "tls-client",
            "certificates": certificates.collect::<Vec<_>>(),
            "crls": lists.collect::<Vec<_>>(),
        })
    };
    let list = |issuer, number| testing::crl_revoking(issuer, number, &[7]);
    node.put("authorities/partners", authority(&[&anchor], &[list(&ca, 5)]))
        .await;
    let before = node.cluster.view().revision;
    let stale = testing::crl_revoking_until(&ca, 6, &[7], 2025);
    for (certificates, lists, field, fragment) in [
        (&[][..], vec![], "certificates", "is empty"),
        (&[&leaf], vec![], "certificates[0]", "is not a CA certificate"),
        (
            &[&anchor, &expired.certificate],
            vec![],
            "certificates[1]",
            "has expired",
        ),
        (&[&mismatched], vec![], "certificates[0]", "has an unsupported format"),
        (&[&anchor], vec![list(&other, 6)], "crls[0]", "was issued by CN=Others"),
        (&[&anchor], vec![list(&same_name_ca, 6)], "crls[0]", "is not signed by"),
        (&[&anchor], vec![list(&ca, 4)], "crls[0]", "is older than"),
        (&[&anchor], vec![stale], "crls[0]", "is stale"),
        (&[&anchor], vec![list(&ca, 6), list(&ca, 7)], "crls", "has two CRLs"),
    ] {
        let body = spec(&authority(certificates, &lists));
        let response = node.request("PUT", "/api/v1/authorities/partners", &[], &body).await;
        assert_problem(&response, 422, "invalid", fragment);
        assert_eq!(response.body["field"], format!("spec.{field}"), "{}", response.text);
    }
    assert_eq!(node.cluster.view().revision, before);
}

#[tokio::test]
async fn history_and_rollback_keep_only_latest_crl() {
    let node = TestNode::new();
    let ca = testing::issuer("Partners");
    for number in 1..=4 {
        let authority = json!({
            "type": "tls-client",
            "certificates": [pem::encode("CERTIFICATE", testing::anchor(&ca).der())],
            "crls": [pem::encode("X509 CRL", testing::crl_revoking(&ca, number, &[7]).der())],
            "crl_url": "http://crl.example.org/ca.crl",
        });
        node.put("authorities/partners", authority).await;
    }
    let get = async |path: &str| node.request("GET", &format!("/api/v1/history{path}"), &[], "").await;
    let revisions = get("").await.body["entries"].clone();
    let revisions: Vec<_> = revisions
        .as_array()
        .unwrap()
        .iter()
        .map(|entry| &entry["revision"])
        .collect();
    assert_eq!(revisions, [4, 1]);
    assert_problem(&get("/2").await, 404, "not-found", "since been replaced");
    let diff = get("/diff?kind=authority&name=partners&from=1").await;
    assert_eq!(diff.body["action"], "update", "{}", diff.text);

    node.request("DELETE", "/api/v1/authorities/partners", &[], "").await;
    let rollback = post(
        &node,
        "rollback",
        &json!({ "revision": 1, "revive": [{ "kind": "authority", "name": "partners" }] }),
    )
    .await;
    assert_eq!(rollback.status, 200, "{}", rollback.text);
    assert_eq!(rollback.body["skipped"][0]["fields"], json!(["crls"]));
    let view = node.cluster.view();
    let lists = &view.authorities.get("partners").unwrap().spec.crls;
    assert_eq!(lists[0].metadata().unwrap().number.as_deref(), Some(&[4][..]));
}
