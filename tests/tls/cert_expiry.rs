//! Certificates and their keys: what ends soon is told before it does, what is imported is kept, and sealed anew.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::{Value, json};

use crate::admin::events::journal;
use crate::support::service::{host_key, keygen};
use crate::support::tls::Visitor;
use crate::support::{Cluster, among_others, eventually, limits, repository, shared};

/// Whether node `at` has written down an event of this number with these fields.
pub fn find(cluster: &Cluster, at: usize, number: u64, fields: &[(&str, Value)]) -> Result<(), String> {
    let fits = |event: &Value| fields.iter().all(|(field, value)| event[*field] == *value);
    let found = journal(cluster, at)
        .iter()
        .any(|event| event["number"] == number && fits(event));
    match found {
        true => Ok(()),
        false => Err(format!("no event {number} with {fields:?} on node {at}")),
    }
}

/// Every node has told of the certificate of `soon`, which has five days left, and shows its end by this label.
#[track_caller]
fn told_ahead(cluster: &Cluster, what: &str, label: &str) {
    for at in 0..cluster.nodes.len() {
        let fields = [("what", json!(what)), ("name", json!("soon")), ("days", json!(7))];
        eventually("the event", limits::START, || find(cluster, at, 57, &fields));
        let text = cluster.api(at).get("/metrics").text();
        let line = format!("argosy_certificate_expiry_timestamp_seconds{{{label}=\"soon\"}} ");
        assert!(text.contains(&line), "{text}");
        assert!(
            text.contains("# HELP argosy_certificate_expiry_timestamp_seconds "),
            "{text}"
        );
    }
}

#[test]
fn every_node_tells_that_a_host_certificate_ends_soon_in_its_journal_and_its_metrics() {
    let shared = shared();
    let cluster = &*shared;
    let public = host_key(cluster, "soon", "ed25519");
    let file = |name: &str| cluster.path(&format!("soon-{name}")).to_str().unwrap().to_owned();
    let (authority, key) = (file("ca"), file("key.pub"));
    keygen(&["-t", "ed25519", "-N", "", "-f", &authority]);
    std::fs::write(&key, format!("{public}\n")).unwrap();
    let signing = format!("-s {authority} -h -I nodes -n soon.example -V -1d:+5d {key}");
    keygen(&signing.split(' ').collect::<Vec<_>>());
    let certificate = std::fs::read_to_string(file("key-cert.pub")).unwrap();
    let spec = json!({"certificate": certificate});
    cluster.api(0).put("/api/v1/host-keys/soon", &spec).ok();
    told_ahead(cluster, "host-certificate", "host_key");
    cluster.api(0).delete("/api/v1/host-keys/soon").ok();
}

#[test]
fn every_node_tells_that_a_certificate_ends_soon_in_its_journal_and_its_metrics() {
    let shared = shared();
    let cluster = &*shared;
    let spec = json!({"self_signed": {"names": ["soon.example"], "days": 5}});
    cluster.api(0).put("/api/v1/certificates/soon", &spec).ok();
    told_ahead(cluster, "certificate", "certificate");
    let listed = cluster.cli(1, &["certificate", "list"], b"").ok().out;
    let row = listed.lines().find(|line| line.starts_with("soon ")).unwrap();
    assert!(row.contains("soon.example") && row.contains(" UTC  4 "), "{listed}");
    cluster.api(0).delete("/api/v1/certificates/soon").ok();
}

#[test]
fn a_certificate_is_imported_with_its_secrets_from_standard_input() {
    let shared = shared();
    let cluster = &*shared;
    let fixture = |name: &str| {
        let path = repository().join("src/admin/certificates/fixtures").join(name);
        path.to_str().unwrap().to_owned()
    };
    let (new, old) = (fixture("new.p12"), fixture("old.p12"));
    let import = |file: &str, password: &[u8]| {
        let words = ["certificate", "import", "packed", "--pkcs12", file, "--password-stdin"];
        cluster.cli(0, &words, password)
    };
    let wrong = import(&new, b"wrong\n").refused();
    assert!(wrong.said().contains("the password is wrong"), "{}", wrong.said());
    let legacy = import(&old, b"secret\n").refused();
    assert!(legacy.said().contains("openssl pkcs12 -legacy"), "{}", legacy.said());
    import(&new, b"secret\n").ok();
    let shown = cluster.api(2).get("/api/v1/certificates/packed").ok().json();
    assert_eq!(shown["spec"]["names"], json!(["dns:ftp.example.org"]));
    assert!(!shown.to_string().contains("PRIVATE"), "{shown}");

    // The request goes to standard output, to be sent to an authority as it is.
    let words = ["certificate", "request", "asked", "--name", "ftp.example.org"];
    let asked = cluster.cli(1, &words, b"").ok();
    assert!(
        asked.out.starts_with("-----BEGIN CERTIFICATE REQUEST-----\n"),
        "{}",
        asked.out
    );
    for name in ["packed", "asked"] {
        cluster.cli(0, &["certificate", "delete", name], b"").ok();
    }
}

#[test]
fn after_a_member_was_removed_the_keys_of_certificates_are_sealed_anew_and_still_open() {
    let _among = among_others();
    let cluster = Cluster::start(3);
    let spec = json!({"self_signed": {"names": ["ftp.example.org"]}});
    cluster.api(0).put("/api/v1/certificates/main", &spec).ok();
    let revision = || cluster.api(0).get("/api/v1/certificates/main").ok().json()["revision"].clone();
    let before = revision();
    let api = cluster.api(0).with_limit(Duration::from_secs(30));
    api.delete("/api/v1/nodes/n3").ok();
    eventually("a certificate that is sealed anew", Duration::from_secs(30), || {
        let now = revision();
        (now != before).then_some(()).ok_or(format!("it is at revision {now}"))
    });
    let spec = json!({"kind": "ftps-implicit", "port": 25_990, "tls": {"certificates": ["main"]}});
    let path = "/api/v1/services/after?wait=enforced&timeout=10s";
    cluster.api(0).put(path, &spec).enforced();
    for node in &cluster.nodes[..2] {
        let address = SocketAddr::new(node.address.into(), 25_990);
        Visitor::new().visit(address).unwrap();
    }
}
