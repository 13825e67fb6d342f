//! Tests live changes to a service's SSH settings: algorithms, host keys and certificates, rekeying and the banner.

use std::process::Command;

use serde_json::{Value, json};

use crate::support::account::random_bytes;
use crate::support::service::{create_host_key, ssh_keygen};
use crate::support::{Account, Login, Service, process, shared_cluster, target_dir};

/// Runs the pinned release of `ssh-audit` against a service and returns its JSON report.
fn audit(login: &Login) -> Value {
    let mut command = process::command(target_dir().join("test-venv/bin/ssh-audit"));
    command.args(["--json", "--skip-rate-test", "-p"]);
    command
        .arg(login.server.port().to_string())
        .arg(login.server.ip().to_string());
    serde_json::from_str(&process::run(command, b"").stdout).unwrap()
}

fn names(audit: &Value, list: &str) -> Vec<String> {
    let list = audit[list].as_array().unwrap().iter();
    list.map(|entry| entry["algorithm"].as_str().unwrap().to_owned())
        .collect()
}

/// Runs the `audit` command and returns the output lines that contain one of `levels`.
fn audit_findings(audit: Command, login: &Login, levels: &[&str]) -> Vec<String> {
    let mut command = audit;
    command
        .arg("-p")
        .arg(login.server.port().to_string())
        .arg(login.server.ip().to_string());
    let output = process::run(command, b"").stdout;
    assert!(output.contains("(kex)"), "ssh-audit produced no report: {output}");
    let bad = output
        .lines()
        .filter(|line| levels.iter().any(|level| line.contains(level)));
    bad.map(str::to_owned).collect()
}

fn pinned_ssh_audit() -> Command {
    let mut command = process::command(target_dir().join("test-venv/bin/ssh-audit"));
    command.args(["-n", "--skip-rate-test"]);
    command
}

fn debian_ssh_audit() -> Command {
    let mut command = process::command("/usr/bin/ssh-audit");
    command.arg("-n");
    command
}

#[test]
#[ignore = "full: slow"]
fn modern_policy_passes_audit_and_accepts_modern_clients() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let service = Service::create(&shared, &json!({"ssh": {"policy": "modern"}}));
    for node in 0..shared.nodes.len() {
        let login = service.login(&account, node);
        let mut found = audit_findings(pinned_ssh_audit(), &login, &["[fail]", "[warn]"]);
        // Every type of host key that we have gets this warning.
        found.retain(|line| !(line.starts_with("(key)") && line.contains("post-quantum attacks")));
        assert!(found.is_empty(), "{found:#?}");
        login.python("login.py", json!({})).assert_ok();
        login.python("idle_asyncssh.py", json!({"once": true})).assert_ok();
    }
    assert_eq!(
        audit_findings(debian_ssh_audit(), &service.login(&account, 1), &["[fail]"]),
        [""; 0]
    );
    let found = names(&audit(&service.login(&account, 0)), "kex");
    assert_eq!(
        found
            .iter()
            .filter(|name| !name.starts_with("kex-strict") && !name.starts_with("ext-info"))
            .count(),
        1
    );
}

#[test]
fn default_service_prefers_post_quantum_and_has_only_known_audit_findings() {
    let shared = shared_cluster();
    let login = Login::new(&shared, &Account::create(&shared), 0);
    let report = audit(&login);
    assert_eq!(names(&report, "kex")[0], "mlkem768x25519-sha256");
    assert!(names(&report, "kex").contains(&"kex-strict-s-v00@openssh.com".to_owned()));
    assert_eq!(
        names(&report, "key"),
        ["ssh-ed25519", "rsa-sha2-512", "rsa-sha2-256", "ecdsa-sha2-nistp256"]
    );
    // ssh-audit objects to every use of a NIST curve.
    for audit in [debian_ssh_audit(), pinned_ssh_audit()] {
        let mut failures = audit_findings(audit, &login, &["[fail]"]);
        failures.retain(|line| !line.contains("-sha2-nistp256 "));
        assert_eq!(failures, [""; 0]);
    }
    let known = [
        "post-quantum attacks",
        "encrypt-and-MAC mode",
        "weak random number generator",
    ];
    let mut warnings = audit_findings(pinned_ssh_audit(), &login, &["[warn]"]);
    warnings.retain(|line| !known.iter().any(|warning| line.contains(warning)));
    assert_eq!(warnings, [""; 0]);
}

/// Returns whether OpenSSH can log in with the given options.
fn can_log_in(login: &Login, options: &[&str]) -> bool {
    let command = login.sftp_with(options, None);
    process::run(command, b"pwd\n").status.success()
}

#[test]
#[ignore = "full: tries every combination"]
fn each_policy_accepts_only_its_algorithms() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let mut service = Service::create(&shared, &json!({}));
    let x25519 = "KexAlgorithms=curve25519-sha256";
    let nist = "KexAlgorithms=ecdh-sha2-nistp384";
    let finite_field = "KexAlgorithms=diffie-hellman-group16-sha512";
    let plain = ["Ciphers=aes256-ctr", "MACs=hmac-sha2-256"];
    let etm = ["Ciphers=aes128-ctr", "MACs=hmac-sha2-512-etm@openssh.com"];
    for (policy, options, expected) in [
        ("modern", &[x25519][..], false),
        ("modern", &etm[..], false),
        ("standard", &[x25519], true),
        ("standard", &etm, true),
        ("standard", &plain, true),
        ("standard", &["KexAlgorithms=ecdh-sha2-nistp256"], true),
        ("standard", &[finite_field], false),
        ("standard", &["HostKeyAlgorithms=ssh-rsa"], false),
        ("standard", &[nist], false),
        ("standard", &["HostKeyAlgorithms=ecdsa-sha2-nistp256"], true),
        ("compatible", &[nist], true),
        ("compatible", &[finite_field], true),
        ("compatible", &plain, true),
        ("compatible", &["HostKeyAlgorithms=ssh-rsa"], false),
        ("compatible", &["Ciphers=aes256-cbc"], false),
        ("compatible", &["KexAlgorithms=diffie-hellman-group14-sha1"], false),
        (
            "compatible",
            &["KexAlgorithms=diffie-hellman-group-exchange-sha256"],
            true,
        ),
        ("legacy", &["HostKeyAlgorithms=ssh-rsa"], true),
        ("legacy", &["KexAlgorithms=diffie-hellman-group14-sha1"], true),
        ("legacy", &["KexAlgorithms=diffie-hellman-group-exchange-sha1"], true),
        ("legacy", &["KexAlgorithms=diffie-hellman-group1-sha1"], false),
        ("legacy", &["Ciphers=aes256-cbc", "MACs=hmac-sha1"], true),
        ("fips-names", &[nist], true),
        ("fips-names", &[x25519], false),
        ("fips-names", &["HostKeyAlgorithms=ssh-ed25519"], false),
        ("fips-names", &["HostKeyAlgorithms=rsa-sha2-256"], true),
        ("fips-names", &["Ciphers=chacha20-poly1305@openssh.com"], false),
    ] {
        service.update(&json!({"ssh": {"policy": policy}}));
        let mut account = account.clone();
        if policy == "fips-names" {
            account = Account::create(&shared);
            account.key = shared.path(&format!("{}-p256", account.name));
            ssh_keygen(&["-t", "ecdsa", "-N", "", "-f", account.key.to_str().unwrap()]);
            account.update(
                &shared,
                0,
                json!({"keys": [crate::support::account::public_key(&account.key)]}),
            );
        }
        let accepted = can_log_in(&service.login(&account, 0), options);
        assert_eq!(accepted, expected, "{policy}: {options:?}");
    }
}

#[test]
#[ignore = "full: slow"]
fn algorithms_change_on_every_node_during_sessions() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    account.write_sparse_file("long", 64 << 20);
    let mut service = Service::create(&shared, &json!({}));
    let mut readers: Vec<_> = (0..shared.nodes.len())
        .map(|node| {
            let mut reader = service
                .login(&account, node)
                .spawn_python("slow_get.py", json!({"path": "/long"}));
            reader.expect("bytes");
            reader
        })
        .collect();
    let only =
        json!({"ssh": {"ciphers": ["aes256-gcm@openssh.com"], "key_exchanges": ["curve25519-sha256@libssh.org"]}});
    service.update(&only);
    for node in 0..shared.nodes.len() {
        let found = audit(&service.login(&account, node));
        assert_eq!(names(&found, "enc"), ["aes256-gcm@openssh.com"], "node {node}");
        assert!(names(&found, "kex").contains(&"curve25519-sha256@libssh.org".to_owned()));
        assert!(!names(&found, "kex").contains(&"mlkem768x25519-sha256".to_owned()));
        assert!(service.login(&account, node).succeeds());
    }
    for (node, reader) in readers.iter_mut().enumerate() {
        let reports = reader.drain();
        assert!(
            reports.iter().all(|report| report.get("ended").is_none()),
            "node {node}"
        );
        for _ in 0..20 {
            reader.expect("bytes");
        }
    }
    for (fields, fragment) in [
        (json!({"key_exchanges": ["none"]}), "mlkem768x25519-sha256"),
        (json!({"ciphers": ["3des-cbc"]}), "too weak"),
        (
            json!({"host_key_algorithms": ["ecdsa-sha2-nistp521"]}),
            "matches no host key",
        ),
        (json!({"signature_algorithms": ["ssh-rsa"]}), "policy `legacy`"),
        (json!({"macs": ["hmac-sha2-256", "hmac-sha2-256"]}), "twice"),
    ] {
        let error = service.assert_update_rejected(&json!({"ssh": fields}));
        assert!(error.contains(fragment), "{fields}: {error}");
    }
    assert!(
        service.login(&account, 0).succeeds(),
        "a rejected change broke the service"
    );
}

#[test]
fn algorithm_lists_apply_to_new_connections_on_every_node() {
    let shared = shared_cluster();
    let mut account = Account::create(&shared);
    let nist = shared.path(&format!("{}-p256", account.name));
    ssh_keygen(&["-t", "ecdsa", "-N", "", "-f", nist.to_str().unwrap()]);
    let keys = [&account.key, &nist].map(|key| crate::support::account::public_key(key));
    account.update(&shared, 0, json!({"keys": keys}));
    let mut service = Service::create(&shared, &json!({}));
    let identity = format!("IdentityFile={}", nist.display());
    for (list, only, listed, other) in [
        (
            "macs",
            "hmac-sha2-512-etm@openssh.com",
            "MACs=hmac-sha2-512-etm@openssh.com",
            "MACs=hmac-sha2-256-etm@openssh.com",
        ),
        (
            "host_key_algorithms",
            "ecdsa-sha2-nistp256",
            "HostKeyAlgorithms=ecdsa-sha2-nistp256",
            "HostKeyAlgorithms=rsa-sha2-512",
        ),
        (
            "signature_algorithms",
            "ssh-ed25519",
            "PubkeyAcceptedAlgorithms=ssh-ed25519",
            "PubkeyAcceptedAlgorithms=ecdsa-sha2-nistp256",
        ),
    ] {
        // Use a non-AEAD cipher so that a MAC is negotiated. Of its two keys, the client offers the one whose algorithm
        // it may use.
        let works = |service: &Service, option, node| {
            can_log_in(
                &service.login(&account, node),
                &["Ciphers=aes128-ctr", &identity, option],
            )
        };
        service.update(&json!({"ssh": {}}));
        assert!(works(&service, other, 0), "the policy should allow {other}");
        service.update(&json!({"ssh": {list: [only]}}));
        assert!(works(&service, listed, 0), "{listed} is listed but was rejected");
        for node in 0..shared.nodes.len() {
            assert!(
                !works(&service, other, node),
                "node {node} accepted {other}, but only {only} is listed"
            );
        }
    }
}

#[test]
#[ignore = "full: slow"]
fn host_key_algorithms_do_not_restrict_user_keys() {
    let shared = shared_cluster();
    let mut account = Account::create(&shared);
    account.key = shared.path(&format!("{}-rsa", account.name));
    ssh_keygen(&["-t", "rsa", "-b", "2048", "-N", "", "-f", account.key.to_str().unwrap()]);
    account.update(
        &shared,
        0,
        json!({"keys": [crate::support::account::public_key(&account.key)]}),
    );
    let fields = json!({"ssh": {"host_key_algorithms": ["ssh-ed25519"]}});
    let service = Service::create(&shared, &fields);
    let login = service.login(&account, 0);
    assert_eq!(presented_host_key(&login, "rsa"), None);
    assert!(can_log_in(&login, &[]));
}

#[test]
fn host_certificate_satisfies_strict_host_key_checking() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let public = create_host_key(&shared, "certified", "ed25519");
    let service = Service::create(&shared, &json!({"host_keys": ["certified"]}));
    let file = |name: &str| shared.path(&format!("host-certificate-{name}"));
    let authority = file("ca");
    let key = file("key.pub");
    ssh_keygen(&["-t", "ed25519", "-N", "", "-f", authority.to_str().unwrap()]);
    std::fs::write(&key, format!("{public}\n")).unwrap();
    let login = service.login(&account, 2);
    let sign = |kind: &[&str], name: &str| {
        let signer = ["-s", authority.to_str().unwrap(), "-I", "nodes", "-n", name];
        ssh_keygen(&[&signer, &["-V", "-1d:+1d"][..], kind, &[key.to_str().unwrap()]].concat());
        std::fs::read_to_string(file("key-cert.pub")).unwrap()
    };
    let path = "/api/v1/host-keys/certified?wait=enforced&timeout=10s";
    let put = |certificate: &str| {
        let spec = json!({"algorithm": "ed25519", "certificate": certificate});
        shared.api(1).put(path, &spec)
    };
    let known = file("known");
    let authority_line = crate::support::account::public_key(&authority);
    std::fs::write(&known, format!("@cert-authority * {authority_line}\n")).unwrap();
    let known = format!("UserKnownHostsFile={}", known.display());
    let connect_strictly = || process::run(login.sftp_with(&["StrictHostKeyChecking=yes", &known], None), b"pwd\n");
    connect_strictly().assert_failed();
    for (certificate, fragment) in [
        (sign(&[], &account.name), "is a user certificate"),
        ("ssh-ed25519 AAAA".to_owned(), "not an OpenSSH certificate"),
        (sign(&["-h", "-V", "+1d:+2d"], "node"), "not valid yet"),
        (
            sign(&["-h", "-O", "critical:odd@example.org=1"], "node"),
            "critical options",
        ),
    ] {
        let error = put(&certificate).assert_problem(&[400, 422]).json().to_string();
        assert!(error.contains(fragment), "{error}");
    }
    put(&sign(&["-h"], &login.server.ip().to_string())).assert_enforced();
    connect_strictly().assert_ok();
    let object = shared.api(0).get("/api/v1/host-keys/certified").assert_ok().json();
    assert_eq!(object["spec"]["public_key"], public.as_str(), "the host key changed");
    put(&sign(&["-h"], "elsewhere.example.org")).assert_enforced();
    connect_strictly().assert_failed();
}

/// Returns the host key, as `algorithm base64`, that the server presents to a client that requests `algorithm`.
fn presented_host_key(login: &Login, algorithm: &str) -> Option<String> {
    let mut command = process::command("ssh-keyscan");
    command.args(["-T", "10", "-t", algorithm, "-p", &login.server.port().to_string()]);
    command.arg(login.server.ip().to_string());
    let out = process::run(command, b"").stdout;
    let line = out.lines().find(|line| !line.starts_with('#'))?;
    line.split_once(' ').map(|(_, key)| key.to_owned())
}

#[test]
fn host_keys_of_different_types_overlap_during_rotation() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let old = create_host_key(&shared, "overlap-old", "ecdsa-nistp384");
    let new = create_host_key(&shared, "overlap-new", "ed25519");
    let mut service = Service::create(&shared, &json!({"host_keys": ["overlap-old"]}));
    let login = service.login(&account, 1);
    assert_eq!(presented_host_key(&login, "ecdsa").as_ref(), Some(&old));
    assert_eq!(presented_host_key(&login, "ed25519"), None);
    service.update(&json!({"host_keys": ["overlap-new", "overlap-old"]}));
    assert_eq!(
        (
            presented_host_key(&login, "ecdsa"),
            presented_host_key(&login, "ed25519")
        ),
        (Some(old), Some(new))
    );
    service.update(&json!({"host_keys": ["overlap-new"]}));
    assert_eq!(presented_host_key(&login, "ecdsa"), None);
    assert!(login.succeeds());
}

#[test]
fn same_type_host_key_rotation_keeps_updated_clients_working() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let [old, new] = ["outgoing", "incoming"].map(|name| create_host_key(&shared, name, "ed25519"));
    let file = |name: &str| shared.path(&format!("rotation-{name}")).display().to_string();
    let authority = file("ca");
    let key = file("key.pub");
    ssh_keygen(&["-t", "ed25519", "-N", "", "-f", &authority]);
    std::fs::write(&key, &new).unwrap();
    let hosts: Vec<_> = shared.nodes.iter().map(|node| node.address.to_string()).collect();
    ssh_keygen(&["-s", &authority, "-h", "-I", "nodes", "-n", &hosts.join(","), &key]);
    let certificate = std::fs::read_to_string(file("key-cert.pub")).unwrap();
    let spec = json!({"algorithm": "ed25519", "certificate": certificate});
    let path = "/api/v1/host-keys/incoming?wait=enforced&timeout=10s";
    shared.api(1).put(path, &spec).assert_enforced();
    let authority = crate::support::account::public_key(authority.as_ref());
    // Each client's name and `known_hosts` contents.
    let clients = [
        ("old", format!("* {old}\n")),
        ("both", format!("* {old}\n* {new}\n")),
        ("authority", format!("@cert-authority * {authority}\n")),
    ];
    let mut service = Service::create(&shared, &json!({"host_keys": ["outgoing"]}));
    let stages: [(&[&str], &[&str]); 3] = [
        (&["outgoing"], &["old", "both"]),
        (&["outgoing", "incoming"], &["old", "both"]),
        (&["incoming", "outgoing"], &["both", "authority"]),
    ];
    for (node, (key_names, accepted)) in stages.into_iter().enumerate() {
        service.update(&json!({"host_keys": key_names}));
        for (client, known) in &clients {
            std::fs::write(file("known"), known).unwrap();
            let known = format!("UserKnownHostsFile={}", file("known"));
            let command = service
                .login(&account, node)
                .sftp_with(&["StrictHostKeyChecking=yes", &known], None);
            let output = process::run(command, b"pwd\n");
            assert_eq!(
                output.status.success(),
                accepted.contains(client),
                "{key_names:?}, {client}: {}",
                output.stderr
            );
        }
    }
}

/// Returns the number of key exchanges that occur while OpenSSH runs `commands`.
fn count_key_exchanges(login: &Login, commands: &str, option: &str) -> usize {
    let command = login.sftp_with(&["LogLevel=DEBUG1", option], None);
    let output = process::run(command, commands.as_bytes()).assert_ok();
    output.stderr.matches("SSH2_MSG_KEXINIT received").count()
}

#[test]
#[ignore = "full: takes 20 s"]
fn rekeying_by_client_loses_no_data() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let content = random_bytes(9, 24 << 20);
    let upload = account.write_local_file(&shared, "up", &content);
    let download = shared.path("rekeyed");
    let commands = format!(
        "put {} /rekeyed\nget /rekeyed {}\n",
        upload.display(),
        download.display()
    );
    let by_client = count_key_exchanges(&Login::new(&shared, &account, 2), &commands, "RekeyLimit=1M");
    assert!(by_client > 20, "{by_client}");
    assert!(std::fs::read(&download).unwrap() == content);
}

#[test]
fn banner_change_applies_to_next_connection() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let mut service = Service::create(&shared, &json!({}));
    for text in ["", "Welcome aboard.\nAll is recorded.", "Aboard again."] {
        service.update(&json!({"banner": text}));
        let login = service.login(&account, 0);
        let output = process::run(login.sftp_with(&["LogLevel=INFO"], None), b"pwd\n").assert_ok();
        for line in text.lines() {
            assert!(output.stderr.contains(line), "{line}: {}", output.stderr);
        }
        assert!(
            !text.is_empty() || !output.stderr.contains("board"),
            "{}",
            output.stderr
        );
    }
}
