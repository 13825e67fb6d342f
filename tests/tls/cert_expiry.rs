//! Tests certificate expiry warnings, importing certificates, and resealing their private keys.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::{Value, json};

use crate::admin::events::read_journal;
use crate::support::service::{create_host_key, ssh_keygen};
use crate::support::tls::TlsClient;
use crate::support::{Cluster, concurrent_guard, eventually, limits, repository_root, shared_cluster};

/// Checks that the journal of `node` contains an event with the given number and fields.
pub fn find_event(cluster: &Cluster, node: usize, number: u64, fields: &[(&str, Value)]) -> Result<(), String> {
    let has_fields = |event: &Value| fields.iter().all(|(field, value)| event[*field] == *value);
    let found = read_journal(cluster, node)
        .iter()
        .any(|event| event["number"] == number && has_fields(event));
    if found {
        Ok(())
    } else {
        Err(format!("no event {number} with {fields:?} on node {node}"))
    }
}

/// Asserts that every node has emitted an expiry event for the certificate `soon`, which expires in five days, and
/// exports its expiry time with the metric label `label`.
#[track_caller]
fn assert_expiry_reported(cluster: &Cluster, kind: &str, label: &str) {
    for node in 0..cluster.nodes.len() {
        let fields = [("kind", json!(kind)), ("name", json!("soon")), ("days", json!(7))];
        eventually("the event", limits::START, || find_event(cluster, node, 57, &fields));
        let text = cluster.api(node).get("/metrics").text();
        let line = format!("argosy_certificate_expiry_timestamp_seconds{{{label}=\"soon\"}} ");
        assert!(text.contains(&line), "{text}");
        assert!(
            text.contains("# HELP argosy_certificate_expiry_timestamp_seconds "),
            "{text}"
        );
    }
}

#[test]
fn expiring_host_certificate_appears_in_journal_and_metrics() {
    let shared = shared_cluster();
    let cluster = &*shared;
    let public = create_host_key(cluster, "soon", "ed25519");
    let file = |name: &str| cluster.path(&format!("soon-{name}")).to_str().unwrap().to_owned();
    let authority = file("ca");
    let key = file("key.pub");
    ssh_keygen(&["-t", "ed25519", "-N", "", "-f", &authority]);
    std::fs::write(&key, format!("{public}\n")).unwrap();
    let signing = format!("-s {authority} -h -I nodes -n soon.example -V -1d:+5d {key}");
    ssh_keygen(&signing.split(' ').collect::<Vec<_>>());
    let certificate = std::fs::read_to_string(file("key-cert.pub")).unwrap();
    let spec = json!({"certificate": certificate});
    cluster.api(0).put("/api/v1/host-keys/soon", &spec).assert_ok();
    assert_expiry_reported(cluster, "host-certificate", "host_key");
    cluster.api(0).delete("/api/v1/host-keys/soon").assert_ok();
}

#[test]
fn expiring_certificate_appears_in_journal_and_metrics() {
    let shared = shared_cluster();
    let cluster = &*shared;
    let spec = json!({"self_signed": {"names": ["soon.example"], "valid_for": "5d", "auto_renew": false}});
    cluster.api(0).put("/api/v1/certificates/soon", &spec).assert_ok();
    assert_expiry_reported(cluster, "certificate", "certificate");
    let listed = cluster.cli(1, &["certificate", "list"], b"").assert_ok().stdout;
    let row = listed.lines().find(|line| line.starts_with("soon ")).unwrap();
    assert!(row.contains("soon.example") && row.ends_with(" UTC  4"), "{listed}");
    cluster.api(0).delete("/api/v1/certificates/soon").assert_ok();
}

#[test]
fn certificate_import_reads_password_from_stdin() {
    let shared = shared_cluster();
    let cluster = &*shared;
    let fixture = |name: &str| {
        let path = repository_root()
            .join("src/base/crypto/certificates/fixtures")
            .join(name);
        path.to_str().unwrap().to_owned()
    };
    let new = fixture("new.p12");
    let old = fixture("old.p12");
    let import = |file: &str, password: &[u8]| {
        let args = ["certificate", "import", "packed", "--pkcs12", file, "--password-stdin"];
        cluster.cli(0, &args, password)
    };
    let wrong = import(&new, b"wrong\n").assert_failed();
    assert!(
        wrong.combined().contains("the password is wrong"),
        "{}",
        wrong.combined()
    );
    import(&old, b"secret\n").assert_ok();
    import(&new, b"secret\n").assert_ok();
    let object = cluster.api(2).get("/api/v1/certificates/packed").assert_ok().json();
    assert_eq!(object["spec"]["names"], json!(["dns:ftp.example.org"]));
    assert!(!object.to_string().contains("PRIVATE"), "{object}");

    // The signing request is written to stdout, ready to be sent to a CA.
    let args = ["certificate", "request", "asked", "--name", "ftp.example.org"];
    let request = cluster.cli(1, &args, b"").assert_ok();
    assert!(
        request.stdout.starts_with("-----BEGIN CERTIFICATE REQUEST-----\n"),
        "{}",
        request.stdout
    );
    for name in ["packed", "asked"] {
        cluster.cli(0, &["certificate", "delete", name], b"").assert_ok();
    }
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn certificate_keys_are_resealed_after_member_removal() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let spec = json!({"self_signed": {"names": ["ftp.example.org"]}});
    cluster.api(0).put("/api/v1/certificates/main", &spec).assert_ok();
    let revision = || cluster.api(0).get("/api/v1/certificates/main").assert_ok().json()["revision"].clone();
    let before = revision();
    let api = cluster.api(0).with_timeout(Duration::from_secs(30));
    api.delete("/api/v1/nodes/n3").assert_ok();
    eventually("the certificate is resealed", Duration::from_secs(30), || {
        let now = revision();
        (now != before).then_some(()).ok_or(format!("still at revision {now}"))
    });
    let spec = json!({"type": "ftps-implicit", "port": 25_990, "tls": {"certificates": ["main"]}});
    let path = "/api/v1/services/after?wait=enforced&timeout=10s";
    cluster.api(0).put(path, &spec).assert_enforced();
    for node in &cluster.nodes[..2] {
        let address = SocketAddr::new(node.address.into(), 25_990);
        TlsClient::new().probe(address).unwrap();
    }
}
