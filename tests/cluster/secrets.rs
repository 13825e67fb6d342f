//! Uses known secrets, then searches for them in everything that a node writes or returns.

use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use regex::bytes::Regex;
use serde_json::{Value, json};

use crate::support::{Account, Cluster, Login, concurrent_guard, process, shared_cluster};

/// Returns a regex that matches exactly `bytes`. In a debug build, a naive search takes a minute on some data
/// directories.
pub fn literal_regex(bytes: &[u8]) -> Regex {
    let pattern: String = bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect();
    Regex::new(&format!("(?-u){pattern}")).unwrap()
}

/// Secrets to search for, each with the label under which it is reported.
struct Canaries {
    secrets: Vec<(String, Regex)>,
}

impl Canaries {
    fn add(&mut self, label: &str, secret: &str) {
        self.add_bytes(label, secret.as_bytes());
    }

    fn add_bytes(&mut self, label: &str, secret: &[u8]) {
        assert!(!secret.is_empty(), "{label} is empty");
        self.secrets.push((label.to_owned(), literal_regex(secret)));
    }

    /// Returns the labels of the secrets that occur in `bytes`.
    fn find_in(&self, bytes: &[u8]) -> Vec<&str> {
        self.secrets
            .iter()
            .filter(|(_, secret)| secret.is_match(bytes))
            .map(|(label, _)| label.as_str())
            .collect()
    }
}

/// Lists all regular files under `folder` recursively.
pub fn list_files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).unwrap() {
            let entry = entry.unwrap();
            let kind = entry.file_type().unwrap();
            if kind.is_dir() {
                folders.push(entry.path());
            } else if kind.is_file() {
                found.push(entry.path());
            }
        }
    }
    found
}

/// Uses every kind of secret in every way that could leak it.
fn add_canaries(cluster: &Cluster) -> (Canaries, Account) {
    let mut canaries = Canaries { secrets: Vec::new() };
    canaries.add("the first administrator's token", &cluster.token);
    let mut account = Account::create(cluster);
    for password in ["canary-PASSWORD-one", "canary-PASSWORD-two"] {
        canaries.add("a password", password);
        account.password = password.to_owned();
        account.update(cluster, 1, json!({"password": password}));
        assert!(Login::new(cluster, &account, 0).with_password().succeeds());
    }
    // A failed login must not leak the password either.
    let login = Login::new(cluster, &account, 0).with_password();
    login
        .python("failed_logins.py", json!({"tries": 1, "names": [account.name]}))
        .assert_ok();
    // Nor may a token that was pasted as the user name.
    Login::new(cluster, &account, 0)
        .python("failed_logins.py", json!({"tries": 1, "names": [cluster.token]}))
        .assert_ok();
    canaries.add("a wrong password", "wrong 0");
    let cli_password = "canary-PASSWORD-from-cli";
    canaries.add("a password set with the CLI", cli_password);
    cluster
        .cli(
            1,
            &["account", "password", &account.name, "--password-stdin"],
            cli_password.as_bytes(),
        )
        .assert_ok();
    let invalid_spec = json!({"password": "canary-PASSWORD-rejected", "nonsense": true});
    canaries.add("a password in a rejected change", "canary-PASSWORD-rejected");
    cluster
        .api(0)
        .put(&account.api_path(), &invalid_spec)
        .assert_problem(&[400, 422]);
    let pem = generate_ssh_key(cluster);
    cluster
        .api(0)
        .put("/api/v1/host-keys/canary?wait=enforced", &json!({"private_key": pem}))
        .assert_enforced();
    for line in pem.lines().filter(|line| !line.starts_with("-----")).skip(1) {
        canaries.add("a line of a private host key", line);
    }
    cluster
        .api(0)
        .put(
            "/api/v1/administrators/second",
            &json!({"role": "viewer", "password": "canary-PASSWORD-admin"}),
        )
        .assert_ok();
    canaries.add("an administrator's password", "canary-PASSWORD-admin");
    let token = cluster
        .api(0)
        .put("/api/v1/api-tokens/second", &json!({"administrator": "second"}))
        .assert_ok()
        .json();
    canaries.add("an API token", token["secrets"][0]["secret"].as_str().unwrap());
    canaries.add("a join token", &cluster.join_token(1));
    add_certificate_canaries(cluster, &mut canaries);
    (canaries, account)
}

/// Imports a TLS key and certificate, both as PEM and as a password-protected PKCS#12 file.
fn add_certificate_canaries(cluster: &Cluster, canaries: &mut Canaries) {
    let import = |name: &str, spec: &Value| {
        let path = format!("/api/v1/certificates/{name}?wait=enforced");
        cluster.api(1).put(&path, spec).assert_enforced();
    };
    let names = vec!["files.example.org".to_owned()];
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let parameters = rcgen::CertificateParams::new(names).unwrap();
    let chain = parameters.self_signed(&key).unwrap().pem();
    let private = key.serialize_pem();
    import("canary-pem", &json!({"chain": chain, "private_key": private}));
    let password = "canary-PASSWORD-pkcs12";
    let files = ["chain.pem", "private.pem"].map(|name| cluster.path(name));
    std::fs::write(&files[0], &chain).unwrap();
    std::fs::write(&files[1], &private).unwrap();
    let mut openssl = process::command("openssl");
    openssl.args(["pkcs12", "-export", "-passout", &format!("pass:{password}"), "-in"]);
    openssl.arg(&files[0]).arg("-inkey").arg(&files[1]);
    openssl.arg("-out").arg(cluster.path("both.p12"));
    process::run(openssl, b"").assert_ok();
    let pkcs12 = STANDARD.encode(std::fs::read(cluster.path("both.p12")).unwrap());
    import("canary-file", &json!({"pkcs12": pkcs12, "pkcs12_password": password}));
    canaries.add("the password of a PKCS#12 file", password);
    // The private scalar is in the first two lines. The rest is the public key, which the certificate also contains.
    for line in private.lines().skip(1).take(2) {
        canaries.add("a line of a private TLS key", line);
    }
    let der = key.serialize_der();
    assert_eq!(der[35], 32, "the private scalar is not at the expected offset");
    canaries.add_bytes("the scalar of a private TLS key", &der[36..68]);
}

/// Generates an SSH private key with `ssh-keygen`.
fn generate_ssh_key(cluster: &Cluster) -> String {
    let file = cluster.path("host-key");
    let mut command = process::command("ssh-keygen");
    command.args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(&file);
    process::run(command, b"").assert_ok();
    std::fs::read_to_string(file).unwrap()
}

/// Searches support bundles, which must also lack the credentials that were put into fields that are not secret.
fn search_bundles(cluster: &Cluster, account: &mut Account, canaries: &Canaries) {
    let misplaced = "zq81Kd";
    let script = json!({"source": format!("#!/bin/sh\necho {misplaced}"), "environment": {"CODE": misplaced}});
    let action = json!({
        "type": "webhook",
        "url": format!("https://127.0.0.1:1/{misplaced}?key={misplaced}"),
        "headers": [format!("X-Code: {misplaced}")],
        "template": format!("\"{misplaced}\""),
        "allow_private_network": true,
    });
    cluster.api(0).put("/api/v1/scripts/canary", &script).assert_ok();
    cluster
        .api(0)
        .put(
            "/api/v1/event-handlers/canary",
            &json!({"filter": {"events": ["login-failed"]}, "action": action}),
        )
        .assert_ok();
    account.update(cluster, 0, json!({"description": misplaced}));
    Login::new(cluster, account, 0)
        .python("failed_logins.py", json!({"tries": 1, "names": [misplaced]}))
        .assert_ok();
    for flags in [&[][..], &["--anonymize"]] {
        let (_, files) = super::support_bundle::unpacked(cluster, flags);
        assert!(files["configuration.json"].contains(":1/(omitted)"));
        for (path, text) in files {
            assert_eq!(canaries.find_in(text.as_bytes()), Vec::<&str>::new(), "in {path}");
            for marker in [misplaced, "$argon2", "$sealed", "-----BEGIN"] {
                assert!(!text.contains(marker), "{path} contains {marker}");
            }
        }
    }
}

#[test]
fn secrets_never_appear_on_disk_in_logs_or_in_responses() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(2);
    let (canaries, mut account) = add_canaries(&cluster);
    let mut responses = String::new();
    for index in [0, 1] {
        let api = cluster.api(index);
        for route in [
            "accounts",
            "administrators",
            "api-tokens",
            "services",
            "host-keys",
            "certificates",
            "authorities",
            "storages",
            "settings",
            "sessions",
            "status",
            "nodes",
        ] {
            responses += &api.get(&format!("/api/v1/{route}")).assert_ok().text();
        }
        for path in [
            account.api_path(),
            "/api/v1/host-keys/canary".to_owned(),
            "/api/v1/certificates/canary-pem".to_owned(),
            "/api/v1/certificates/canary-file".to_owned(),
            "/metrics".to_owned(),
        ] {
            responses += &api.get(&path).assert_ok().text();
        }
        responses += &cluster
            .cli(index, &["account", "list", "--output", "json"], b"")
            .assert_ok()
            .stdout;
        responses += &cluster.cli(index, &["status"], b"").assert_ok().stdout;
    }
    assert_eq!(
        canaries.find_in(responses.as_bytes()),
        Vec::<&str>::new(),
        "secrets found in a response"
    );
    assert!(!responses.contains("$argon2"), "a response contains a password hash");
    search_bundles(&cluster, &mut account, &canaries);
    // Check while the nodes are running, and again after a stop has flushed their buffers.
    for phase in ["while running", "after stopping"] {
        for node in &cluster.nodes {
            let key = node.data_dir.join("cluster/node.key");
            for file in list_files(&node.data_dir).into_iter().filter(|file| *file != key) {
                let bytes = std::fs::read(&file).unwrap();
                assert_eq!(
                    canaries.find_in(&bytes),
                    Vec::<&str>::new(),
                    "{phase}, in {}",
                    file.display()
                );
                let text = String::from_utf8_lossy(&bytes);
                assert!(
                    !text.contains("PRIVATE KEY-----"),
                    "{phase}, found a private key in {}",
                    file.display()
                );
            }
            assert_eq!(
                canaries.find_in(node.log_text().as_bytes()),
                Vec::<&str>::new(),
                "{phase}, in the log"
            );
        }
        if phase == "while running" {
            for node in &cluster.nodes {
                node.stop();
            }
        }
    }
}

#[test]
fn data_directory_is_private() {
    use std::os::unix::fs::PermissionsExt;
    let shared = shared_cluster();
    Account::create(&shared);
    let data = &shared.nodes[0].data_dir;
    let mode = std::fs::metadata(data).unwrap().permissions().mode();
    assert_eq!(mode & 0o077, 0, "the data directory has mode {mode:o}");
    let mode = std::fs::metadata(data.join("cluster/node.key"))
        .unwrap()
        .permissions()
        .mode();
    assert_eq!(mode & 0o177, 0, "the node key has mode {mode:o}");

    for dir in ["", "cluster"] {
        let marker = data.join(dir).join(argosy_storage::names::DATA_DIR_MARKER);
        assert!(marker.exists(), "{} is missing", marker.display());
    }
}

#[test]
#[ignore = "full: slow"]
fn events_have_unique_ids_and_full_context() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    let login = Login::new(&cluster, &account, 0);
    login
        .sftp("put /etc/hostname /up\nget /up /dev/null\nmkdir d\nrename up d/moved\nrm d/moved\nrmdir d")
        .assert_ok();
    login.sftp("get /missing /dev/null").assert_failed();
    login
        .clone()
        .with_password()
        .python("failed_logins.py", json!({"tries": 1, "names": [account.name]}))
        .assert_ok();
    let expected = [
        "node-started",
        "login-accepted",
        "login-failed",
        "session-ended",
        "file-arrived",
        "file-downloaded",
        "folder-created",
        "renamed",
        "file-deleted",
        "folder-removed",
        "catalog-changed",
        "service-opened",
    ];
    let events = crate::support::eventually("all events are in the journal", crate::support::limits::LINE, || {
        let events = read_events(&cluster);
        let missing: Vec<_> = expected
            .iter()
            .filter(|name| !events.iter().any(|event| has_name(event, name)))
            .collect();
        if missing.is_empty() {
            Ok(events)
        } else {
            Err(format!("missing: {missing:?}"))
        }
    });
    let mut ids: Vec<_> = events.iter().map(|event| event["id"].to_string()).collect();
    ids.sort();
    ids.dedup();
    assert_eq!(
        ids.len(),
        events.len(),
        "event IDs are not unique: {:?}",
        events.first()
    );
    let upload = events.iter().find(|event| has_name(event, "file-arrived")).unwrap();
    let upload_json = upload.to_string();
    for part in ["/up", &account.name, &login.source_ip.to_string(), "n1", "sftp"] {
        assert!(upload_json.contains(part), "`{part}` is missing from {upload_json}");
    }
}

fn read_events(cluster: &Cluster) -> Vec<Value> {
    let mut events = Vec::new();
    for file in list_files(&cluster.nodes[0].data_dir.join("events")) {
        if file.extension().is_some_and(|extension| extension == "jsonl") {
            let text = std::fs::read_to_string(&file).unwrap();
            let complete_len = text.rfind('\n').map_or(0, |end| end + 1);
            events.extend(text[..complete_len].lines().map(|line| {
                serde_json::from_str::<Value>(line)
                    .unwrap_or_else(|error| panic!("{}: {error}: {line}", file.display()))
            }));
        }
    }
    events
}

/// Returns whether any field of `event` equals `name`.
fn has_name(event: &Value, name: &str) -> bool {
    event
        .as_object()
        .is_some_and(|fields| fields.values().any(|value| value == name))
}
