//! Rotation of the cluster CA and of node keys, and the certificates of the admin port.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::auth::preauth::metric;
use crate::support::cluster::{ADMIN_PORT, argosy};
use crate::support::{Cluster, concurrent_guard, eventually, limits, process};

/// Returns whether curl, trusting only `ca`, accepts node `index` under the name `host`.
fn curl_accepts(cluster: &Cluster, index: usize, host: &str, ca: &Path) -> bool {
    let address = cluster.nodes[index].socket_addr(ADMIN_PORT);
    let mut command = process::command("curl");
    command.args([
        "--silent",
        "--show-error",
        "--fail",
        "--connect-to",
        &format!("::{address}"),
    ]);
    command
        .arg("--cacert")
        .arg(ca)
        .arg(format!("https://{host}/health/live"));
    let output = process::run(command, b"");
    // 60 is the exit code for a certificate that fails verification.
    assert!(matches!(output.status.code(), Some(0 | 60)), "{}", output.combined());
    output.status.success()
}

/// Returns whether the CLI accepts node `index` with `--ca CA`, on a system that trusts only `system_ca`.
fn cli_accepts(cluster: &Cluster, index: usize, ca: &str, system_ca: &Path) -> bool {
    let server = format!("https://{}", cluster.nodes[index].socket_addr(ADMIN_PORT));
    let mut command = argosy();
    command.args(["node", "ca", "show", "--server", &server, "--ca", ca]);
    command
        .env("ARGOSY_TOKEN", &cluster.token)
        .env("SSL_CERT_FILE", system_ca);
    let output = process::run(command, b"");
    assert!(
        output.status.success() || output.stderr.contains("certificate"),
        "{}",
        output.combined()
    );
    output.status.success()
}

/// Saves the current CA as `name`, and returns the file and the fingerprint.
fn save_ca(cluster: &Cluster, name: &str) -> (PathBuf, String) {
    let file = cluster.path(name);
    let pem = cluster.cli(0, &["node", "ca", "show", "--pem"], b"").assert_ok().stdout;
    std::fs::write(&file, pem).unwrap();
    let shown = cluster.cli(0, &["node", "ca", "show", "-o", "json"], b"").assert_ok();
    let shown: Value = serde_json::from_str(&shown.stdout).unwrap();
    (file, shown["fingerprint"].as_str().unwrap().to_owned())
}

fn expiry(cluster: &Cluster, name: &str) -> f64 {
    let series = format!("argosy_certificate_expiry_timestamp_seconds{{internal=\"{name}\"}}");
    metric(cluster, 0, &series)
}

/// Rotates the key of the node `name` through node `via`.
pub(super) fn rotate_key(cluster: &Cluster, via: usize, name: &str) {
    // The command fails if an election intervenes, and is then repeated.
    eventually("a new key", limits::START, || {
        let output = cluster.cli(via, &["node", "key", "rotate", name], b"");
        output.status.success().then_some(()).ok_or(output.stderr)
    });
}

#[test]
#[ignore = "full: takes 20 s"]
fn clients_can_trust_either_ca_until_old_one_is_retired() {
    let _guard = concurrent_guard();
    let mut cluster = Cluster::start(2);
    let old = save_ca(&cluster, "old.crt");
    let old_token = cluster.join_token(0);
    let too_long = cluster.cli(0, &["node", "ca", "rotate", "--overlap", "366d"], b"");
    assert!(too_long.assert_failed().stderr.contains("to 365d"));

    cluster.cli(1, &["node", "ca", "rotate"], b"").assert_ok();
    let new = save_ca(&cluster, "new.crt");
    assert_ne!(old.1, new.1);
    let check = |(file, fingerprint): &(PathBuf, String), expected: bool| {
        for index in 0..2 {
            assert_eq!(curl_accepts(&cluster, index, "localhost", file), expected);
            for ca in [file.to_str().unwrap(), fingerprint, "system"] {
                assert_eq!(cli_accepts(&cluster, index, ca, file), expected, "{ca}");
            }
        }
    };
    check(&old, true);
    check(&new, true);
    let overlap_end = expiry(&cluster, "previous-cluster-ca");
    assert!(overlap_end > 0.0);
    for name in ["cluster-ca", "node", "admin"] {
        assert!(expiry(&cluster, name) > overlap_end, "{name}");
    }
    let repeated = cluster.cli(0, &["node", "ca", "rotate"], b"").assert_failed();
    assert!(repeated.stderr.contains("node ca retire"), "{}", repeated.stderr);

    cluster.cli(0, &["node", "ca", "retire"], b"").assert_ok();
    check(&old, false);
    check(&new, true);
    assert!(expiry(&cluster, "previous-cluster-ca") < 1.0);

    rotate_key(&cluster, 1, "n1");
    let rejected = cluster.run_join(&cluster.next_node(), &old_token).assert_failed();
    assert!(rejected.stderr.contains("new token"), "{}", rejected.stderr);
    cluster.join();
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: slow"]
fn custom_admin_certificate_is_presented_only_for_its_names() {
    const CUSTOM: &str = "admin.example.org";
    let _guard = concurrent_guard();
    let mut cluster = Cluster::empty();
    cluster.init();
    let node = &cluster.nodes[0];
    node.stop();
    node.start_with(|command| {
        command.env("ARGOSY_ADMIN_NAMES", "extra.example.org,192.0.2.7");
    });
    cluster.wait_ready(0);
    let cluster_ca = node.data_dir.join("cluster/ca.crt");
    let chain = cluster.path("admin.crt");
    let key = cluster.path("admin.key");
    let import = |name: &str| {
        let certified = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
        std::fs::write(&chain, certified.cert.pem()).unwrap();
        std::fs::write(&key, certified.signing_key.serialize_pem()).unwrap();
        let files = [
            "--chain",
            chain.to_str().unwrap(),
            "--private-key-file",
            key.to_str().unwrap(),
        ];
        let args = [&["certificate", "import", "admin", "--wait"], &files[..]].concat();
        cluster.cli(0, &args, b"")
    };
    import(CUSTOM).assert_ok();
    assert!(!curl_accepts(&cluster, 0, CUSTOM, &chain));
    let select = ["settings", "set", "--admin-certificate", "admin", "--wait"];
    cluster.cli(0, &select, b"").assert_ok();
    assert!(curl_accepts(&cluster, 0, CUSTOM, &chain));
    for host in ["localhost", "n1", "extra.example.org", "192.0.2.7"] {
        assert!(curl_accepts(&cluster, 0, host, &cluster_ca), "{host}");
    }
    cluster
        .api(0)
        .delete("/api/v1/certificates/admin")
        .assert_problem(&[409]);

    import(CUSTOM).assert_ok();
    assert!(curl_accepts(&cluster, 0, CUSTOM, &chain));
    import("192.0.2.7").assert_ok();
    let unusable = cluster.cli(0, &select, b"").assert_failed();
    assert!(unusable.combined().contains("DNS name"), "{}", unusable.combined());
    cluster
        .api(0)
        .put("/api/v1/settings/cluster?wait=enforced", &json!({}))
        .assert_enforced();
}
