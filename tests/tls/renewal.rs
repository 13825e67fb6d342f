//! Tests the renewal of self-signed certificates, and ACME against pebble.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::{Value, json};

use crate::gateway::Gateway;
use crate::support::process::{self, Process};
use crate::support::tls::{TestCa, TlsClient};
use crate::support::{Cluster, address, concurrent_guard, eventually, limits};
use crate::tls::cert_expiry::find_event;

const HTTP_PORT: u16 = 7480;
const HTTPS_PORT: u16 = 7444;
const FTPS_PORT: u16 = 7990;
const EAB_KEY: &str = "YWNtZS10ZXN0LWtleS1vZi10aGlydHktdHdvLWJ5dGVz";
/// Time for an order, including a move of the lease and the wait for a node that is down.
const ORDER_TIMEOUT: Duration = Duration::from_secs(90);
/// One name for each node.
const NAMES: &str = "--name n1.example.org --name n2.example.org --name n3.example.org";

/// An ACME CA that requires external account binding and validates every order, and its DNS server.
struct Pebble {
    address: Ipv4Addr,
    /// The flags of `certificate create` for this CA.
    flags: String,
    _processes: [Process; 2],
}

impl Pebble {
    fn start(cluster: &Cluster) -> Self {
        let address = address::allocate_client();
        let write = |name: &str, text: &str| {
            std::fs::write(cluster.path(name), text).unwrap();
            cluster.path(name).display().to_string()
        };
        let identity = rcgen::generate_simple_self_signed([address.to_string()]).unwrap();
        let certificate = write("pebble.crt", &identity.cert.pem());
        let config = json!({"pebble": {
            "listenAddress": format!("{address}:14000"),
            "certificate": certificate,
            "privateKey": write("pebble.key", &identity.signing_key.serialize_pem()),
            "httpPort": HTTP_PORT,
            "tlsPort": HTTPS_PORT,
            "externalAccountBindingRequired": true,
            "externalAccountMACKeys": {"kid": EAB_KEY},
        }});
        let mut dns = process::command("pebble-challtestsrv");
        dns.args([
            "-http01=",
            "-https01=",
            "-tlsalpn01=",
            "-defaultIPv6=",
            "-defaultIPv4",
            &address.to_string(),
        ])
        .args([format!("-dns01={address}:8053"), format!("-management={address}:8055")]);
        let mut ca = process::command("pebble");
        ca.args(["-config", &write("pebble.json", &config.to_string())])
            .arg(format!("-dnsserver={address}:8053"))
            .envs([
                ("PEBBLE_VA_NOSLEEP", "1"),
                ("PEBBLE_WFE_NONCEREJECT", "0"),
                ("PEBBLE_AUTHZREUSE", "0"),
            ]);
        let log = cluster.path("pebble.log");
        let processes = [Process::start("DNS", dns, &log), Process::start("pebble", ca, &log)];
        for port in [8053, 8055, 14000] {
            eventually("pebble listens", limits::START, || {
                TcpStream::connect((address, port)).map_err(|error| error.to_string())
            });
        }
        let flags = format!(
            "--acme --agree-to-terms --acme-directory https://{address}:14000/dir --acme-ca-file {certificate} \
             --acme-contact it@example.org --acme-eab-key-id kid --acme-eab-key-file {}",
            write("eab.key", EAB_KEY)
        );
        Self {
            address,
            flags,
            _processes: processes,
        }
    }

    /// Makes the name of node `named` in `domain` resolve to node `target`.
    fn resolve(&self, cluster: &Cluster, domain: &str, named: usize, target: usize) {
        let host = format!("{}.{domain}", cluster.nodes[named].name);
        self.set_address(&host, cluster.nodes[target].address);
    }

    fn set_address(&self, host: &str, address: Ipv4Addr) {
        let record = json!({"host": host, "addresses": [address]});
        for action in ["clear-a", "add-a"] {
            let mut curl = process::command("curl");
            curl.args(["--silent", "--fail", "--data", &record.to_string()])
                .arg(format!("http://{}:8055/{action}", self.address));
            process::run(curl, b"").assert_ok();
        }
    }
}

#[track_caller]
fn run(cluster: &Cluster, node: usize, line: &str) -> String {
    cluster
        .cli(node, &line.split(' ').collect::<Vec<_>>(), b"")
        .assert_ok()
        .stdout
}

/// Waits until the certificate `main` satisfies `condition`, and returns it.
#[track_caller]
fn wait_for(cluster: &Cluster, node: usize, description: &str, condition: impl Fn(&Value) -> bool) -> Value {
    eventually(description, ORDER_TIMEOUT, || {
        let object = cluster
            .api(node)
            .request("GET", "/api/v1/certificates/main", &[], b"")?
            .json();
        condition(&object).then(|| object.clone()).ok_or(object.to_string())
    })
}

/// Waits until `node` presents a certificate other than the one in `previous`, and returns the new spec.
#[track_caller]
fn wait_renewed(cluster: &Cluster, node: usize, previous: &Value) -> Value {
    let object = wait_for(cluster, node, "a new certificate", |object| {
        let spec = &object["spec"];
        spec["renewal_pending"] == false
            && spec["serial"] != previous["serial"]
            && object["status"]["renewal_error"].is_null()
    });
    let address = SocketAddr::from((cluster.nodes[node].address, FTPS_PORT));
    eventually("the service presents it", limits::START, || {
        let found = TlsClient::new().probe(address)?.fingerprint;
        (object["spec"]["fingerprint"] == found).then_some(()).ok_or(found)
    });
    object["spec"].clone()
}

#[track_caller]
fn wait_error(cluster: &Cluster, node: usize, part: &str) -> Value {
    let has_error = |object: &Value| {
        object["status"]["renewal_error"]
            .as_str()
            .is_some_and(|error| error.contains(part))
    };
    wait_for(cluster, node, part, has_error)
}

fn public_key(spec: &Value) -> Vec<u8> {
    let chain = argosy_crypto::certificates::pem::parse_certificates(spec["chain"].as_str().unwrap()).unwrap();
    chain[0].metadata().unwrap().spki.clone()
}

fn lease_holder(cluster: &Cluster) -> usize {
    let jobs = cluster.api(0).get("/api/v1/jobs").assert_ok().json();
    let holder = cluster
        .nodes
        .iter()
        .position(|node| jobs["jobs"][0]["node"] == node.name);
    holder.unwrap_or_else(|| panic!("{jobs}"))
}

fn create_ftps(cluster: &Cluster) {
    run(
        cluster,
        0,
        &format!("service create ftps --type ftps-implicit --port {FTPS_PORT} --certificate main"),
    );
}

fn create_http(cluster: &Cluster) {
    let restrictions = "--redirect-port 443 --allowed-network 192.0.2.0/24";
    run(
        cluster,
        0,
        &format!("service create http --type http --port {HTTP_PORT} {restrictions}"),
    );
}

#[test]
#[ignore = "full: takes 15 s"]
fn every_node_answers_both_acme_challenges() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let pebble = Pebble::start(&cluster);
    run(
        &cluster,
        1,
        &format!("certificate create main {NAMES} {}", pebble.flags),
    );
    create_ftps(&cluster);
    let placeholder = wait_error(&cluster, 0, "no enabled service")["spec"].clone();

    // The names do not resolve to the cluster yet.
    create_http(&cluster);
    wait_error(&cluster, 0, "could not validate");
    for command in ["certificate show main", "node job list"] {
        let output = run(&cluster, 0, command);
        assert!(output.contains("could not validate"), "{output}");
    }
    let holder = lease_holder(&cluster);
    let fields = [("certificate", json!("main"))];
    eventually("the failure event", limits::START, || {
        find_event(&cluster, holder, 54, &fields)
    });

    (0..3).for_each(|node| pebble.resolve(&cluster, "example.org", node, node));
    run(&cluster, 2, "certificate renew main");
    let first = wait_renewed(&cluster, 0, &placeholder);
    assert!(first["issuer"].as_str().unwrap().contains("Pebble"), "{first}");
    assert_eq!(first["names"].as_array().unwrap().len(), 3);
    eventually("the renewal event", limits::START, || {
        find_event(&cluster, holder, 53, &fields)
    });

    let export = cluster
        .api(0)
        .get("/api/v1/export?with_credentials=true")
        .assert_ok()
        .json();
    cluster.api(0).post("/api/v1/apply", &export).assert_ok();
    let applied = cluster.api(0).get("/api/v1/certificates/main").json();
    assert_eq!(applied["spec"], first);

    let authority = json!({"type": "tls-client", "certificates": [TestCa::new("Partners").pem()]});
    cluster
        .api(0)
        .put("/api/v1/authorities/partners", &authority)
        .assert_ok();
    let restrictions = "--client-certificates required --tls-authority partners --allowed-network 192.0.2.0/24";
    run(
        &cluster,
        0,
        &format!("service create https --type https --port {HTTPS_PORT} --certificate main {restrictions}"),
    );
    run(&cluster, 0, "service disable http");
    // A changed name cannot reuse an earlier validation.
    let new_names = NAMES.replace(".example.org", ".example.net");
    (0..3).for_each(|node| pebble.resolve(&cluster, "example.net", node, node));
    run(
        &cluster,
        1,
        &format!("certificate set main --acme --agree-to-terms {new_names}"),
    );
    let second = wait_renewed(&cluster, 1, &first);
    assert!(second["names"].to_string().contains("n3.example.net"), "{second}");
    assert_eq!(public_key(&second), public_key(&first));

    run(&cluster, 0, "certificate renew main --new-key");
    assert_ne!(public_key(&wait_renewed(&cluster, 2, &second)), public_key(&first));
    for node in &cluster.nodes {
        assert!(!node.log_text().contains(EAB_KEY));
    }
}

#[test]
#[ignore = "full: takes 10 s"]
fn both_acme_challenges_pass_through_a_gateway() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let pebble = Pebble::start(&cluster);
    let gateway = Gateway::start(&cluster, "dmz-1");
    for host in ["files.example.org", "files.example.net"] {
        pebble.set_address(host, gateway.address);
    }
    create_http(&cluster);
    run(
        &cluster,
        0,
        "service set http --gateway dmz-1 --publish-unencrypted true --wait",
    );
    run(
        &cluster,
        0,
        &format!("certificate create main --name files.example.org {}", pebble.flags),
    );
    create_ftps(&cluster);
    let is_issued = |object: &Value| object["spec"]["issuer"].to_string().contains("Pebble");
    let first = wait_for(&cluster, 0, "a certificate", is_issued)["spec"].clone();

    let https = format!("--type https --port 7445 --public-port {HTTPS_PORT} --certificate main");
    run(
        &cluster,
        0,
        &format!("service create https {https} --gateway dmz-1 --wait"),
    );
    run(&cluster, 0, "service disable http --wait");
    run(
        &cluster,
        0,
        "certificate set main --acme --agree-to-terms --name files.example.net",
    );
    assert_eq!(
        wait_renewed(&cluster, 0, &first)["names"],
        json!(["dns:files.example.net"])
    );
}

#[test]
#[ignore = "full: waits for a lease to expire"]
fn acme_keeps_backoff_and_account_after_losing_the_lease_holder() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let pebble = Pebble::start(&cluster);
    create_http(&cluster);
    run(
        &cluster,
        0,
        &format!("certificate create main {NAMES} {}", pebble.flags),
    );
    create_ftps(&cluster);
    let failed = wait_error(&cluster, 0, "could not validate");
    let holder = lease_holder(&cluster);
    let survivor = (holder + 1) % 3;
    cluster.nodes[holder].kill();
    eventually("the lease moves", ORDER_TIMEOUT, || {
        let has_started = |node: usize| node != holder && cluster.nodes[node].log_text().contains("jobs started");
        (0..3)
            .any(has_started)
            .then_some(())
            .ok_or("no other node runs the job".to_owned())
    });
    // An attempt would fail within this time, and change the time of the next one.
    std::thread::sleep(Duration::from_secs(13));
    assert_eq!(
        wait_error(&cluster, survivor, "could not validate")["status"],
        failed["status"]
    );

    // Removing a node rotates the data key.
    cluster
        .api(survivor)
        .delete(&format!("/api/v1/nodes/{}", cluster.nodes[holder].name))
        .assert_ok();
    (0..3).for_each(|node| pebble.resolve(&cluster, "example.org", node, survivor));
    wait_for(&cluster, survivor, "resealing", |object| {
        object["revision"].as_u64() > failed["revision"].as_u64()
    });
    run(&cluster, survivor, "certificate renew main");
    wait_renewed(&cluster, survivor, &failed["spec"]);
    let log = std::fs::read_to_string(cluster.path("pebble.log")).unwrap();
    assert_eq!(log.matches("accounts in memory").count(), 1, "{log}");
}

#[test]
#[ignore = "full: slow"]
fn self_signed_certificate_renews_with_the_same_key() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let subject = "--self-signed --name files.example.org --organization Example --valid-for 90d";
    run(&cluster, 0, &format!("certificate create main {subject}"));
    run(
        &cluster,
        0,
        &format!("certificate create pinned {subject} --auto-renew false"),
    );
    create_ftps(&cluster);
    let pinned = || cluster.api(0).get("/api/v1/certificates/pinned").assert_ok().json();
    let first = wait_renewed(&cluster, 0, &Value::Null);
    let before = pinned();

    run(&cluster, 0, "certificate renew main");
    let second = wait_renewed(&cluster, 0, &first);
    cluster.nodes[0].stop();
    cluster.nodes[0].start_days_ahead(61);
    cluster.wait_ready(0);
    let third = wait_renewed(&cluster, 0, &second);
    assert!(third["renews_at"].as_str() > second["not_after"].as_str(), "{third}");
    assert_eq!(
        (public_key(&third), &third["subject"]),
        (public_key(&first), &first["subject"])
    );
    assert_eq!(pinned(), before);
}
