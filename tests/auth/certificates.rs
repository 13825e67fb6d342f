//! Tests which OpenSSH user certificates are accepted, and that revocation and expiry close their sessions.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::admin::events::await_event;
use crate::support::account::{public_key, test_key};
use crate::support::service::ssh_keygen;
use crate::support::{Account, Cluster, Login, Service, limits, process, shared_cluster};

/// A certificate authority registered in the cluster, a service that trusts it, and an account without keys.
struct Fixture<'a> {
    cluster: &'a Cluster,
    name: String,
    authority: PathBuf,
    service: Service<'a>,
    account: Account,
}

impl<'a> Fixture<'a> {
    fn new(cluster: &'a Cluster, name: &str) -> Self {
        let authority = cluster.path(&format!("{name}-ca"));
        ssh_keygen(&["-t", "ed25519", "-N", "", "-f", authority.to_str().unwrap()]);
        put_authority(cluster, name, &json!({"keys": [public_key(&authority)]}));
        let mut account = Account::create(cluster);
        account.update(cluster, 0, json!({"keys": []}));
        Self {
            cluster,
            name: name.to_owned(),
            service: Service::create(cluster, &json!({"user_authorities": [name]})),
            authority,
            account,
        }
    }

    /// Copies the key pair `user` and signs the copy with the `ssh-keygen` arguments `args`. Returns the path of the
    /// private key.
    fn issue_certificate(&self, user: &Path, label: &str, args: &[&str]) -> PathBuf {
        let file = self.cluster.path(&format!("{}-{label}", self.name));
        std::fs::copy(user, &file).unwrap();
        let public_file = file.with_extension("pub");
        std::fs::copy(user.with_extension("pub"), &public_file).unwrap();
        let signer = ["-s", self.authority.to_str().unwrap()];
        ssh_keygen(&[&signer, args, &[public_file.to_str().unwrap()]].concat());
        file
    }

    fn login(&self, file: &Path, node: usize) -> Login {
        let mut account = self.account.clone();
        account.key = file.to_owned();
        self.service.login(&account, node)
    }

    fn can_log_in(&self, file: &Path, node: usize) -> bool {
        self.login(file, node).sftp("pwd").status.success()
    }
}

#[track_caller]
fn put_authority(cluster: &Cluster, name: &str, spec: &Value) {
    let path = format!("/api/v1/authorities/{name}?wait=enforced&timeout=10s");
    cluster.api(0).put(&path, spec).assert_enforced();
}

#[test]
fn enforces_principals_validity_and_options() {
    let shared = shared_cluster();
    let fixture = Fixture::new(&shared, "ca-table");
    let name = fixture.account.name.clone();
    let user = test_key(0);
    let valid = ["-V", "-1h:+1h"];
    for (description, args, expected) in [
        ("plain", &["-I", "a", "-n", &name][..], true),
        ("several", &["-I", "a", "-n", &format!("root,{name}")], true),
        ("another principal", &["-I", "a", "-n", "other-user"], false),
        ("no principal", &["-I", "a"], false),
        ("host certificate", &["-I", "a", "-n", &name, "-h"], false),
        ("expired", &["-I", "a", "-n", &name, "-V", "-2h:-1h"], false),
        ("not yet valid", &["-I", "a", "-n", &name, "-V", "+1h:+2h"], false),
        (
            "matching source address",
            &["-I", "a", "-n", &name, "-O", "source-address=127.0.0.0/8"],
            true,
        ),
        (
            "other source address",
            &["-I", "a", "-n", &name, "-O", "source-address=192.0.2.0/24"],
            false,
        ),
        (
            "forced command",
            &["-I", "a", "-n", &name, "-O", "force-command=true"],
            false,
        ),
        (
            "unknown option",
            &["-I", "a", "-n", &name, "-O", "critical:x@example.org=1"],
            false,
        ),
        (
            "extension",
            &["-I", "a", "-n", &name, "-O", "extension:y@example.org=1"],
            true,
        ),
    ] {
        let args = if args.contains(&"-V") {
            args.to_vec()
        } else {
            [args, &valid].concat()
        };
        let file = fixture.issue_certificate(user, &description.replace(' ', "-"), &args);
        assert_eq!(fixture.can_log_in(&file, 1), expected, "{description}");
    }
    let reason = "the certificate is for other principals (other-user); add one of them to the account's `principals`";
    let has_reason = |event: &Value| event["reason"].as_str().is_some_and(|text| text.contains(reason));
    await_event(&shared, 1, has_reason);
    assert!(
        !fixture.can_log_in(user, 1),
        "the key was accepted without its certificate"
    );
    // A service that does not trust the authority rejects the same certificate.
    let file = fixture.cluster.path("ca-table-plain");
    let mut elsewhere = fixture.account.clone();
    elsewhere.key = file;
    assert!(!Login::new(&shared, &elsewhere, 0).sftp("pwd").status.success());
    // If the account lists principals, they replace its name.
    let mut account = fixture.account.clone();
    account.update(&shared, 0, json!({"principals": ["other-user"]}));
    assert!(fixture.can_log_in(&fixture.cluster.path("ca-table-another-principal"), 2));
    assert!(!fixture.can_log_in(&fixture.cluster.path("ca-table-plain"), 2));
}

#[test]
#[ignore = "full: tries every combination"]
fn supports_all_key_types_for_ca_and_user() {
    let shared = shared_cluster();
    let mut fixture = Fixture::new(&shared, "ca-kinds");
    for (node, kind) in ["rsa", "ecdsa", "ed25519"].iter().enumerate() {
        let [user, authority] = ["user", "authority"].map(|owner| {
            let file = shared.path(&format!("ca-kinds-{owner}-{kind}"));
            ssh_keygen(&["-t", kind, "-N", "", "-f", file.to_str().unwrap()]);
            file
        });
        put_authority(&shared, &fixture.name, &json!({"keys": [public_key(&authority)]}));
        fixture.authority = authority;
        let args = ["-I", "a", "-n", &fixture.account.name, "-V", "-1h:+1h"];
        let file = fixture.issue_certificate(&user, kind, &args);
        let login = fixture.login(&file, node);
        login.sftp("pwd").assert_ok();
        login.python("idle_asyncssh.py", json!({"once": true})).assert_ok();
    }
}

#[test]
#[ignore = "full: waits for a limit of time"]
fn revocation_and_expiry_close_sessions_on_all_nodes() {
    let shared = shared_cluster();
    let fixture = Fixture::new(&shared, "ca-live");
    let spec = json!({"keys": [public_key(&fixture.authority)]});
    let name = &fixture.account.name;
    let output = process::run(
        {
            let mut command = process::command("ssh-keygen");
            command.arg("-l").arg("-f").arg(test_key(0).with_extension("pub"));
            command
        },
        b"",
    );
    let fingerprint = output.assert_ok().stdout.split(' ').nth(1).unwrap().to_owned();
    for (description, fields) in [
        ("serial", json!({"revoked_serials": [41]})),
        ("id", json!({"revoked_ids": ["laptop"]})),
        ("key", json!({"revoked_keys": [fingerprint]})),
        ("authority", json!({"keys": [public_key(test_key(1))]})),
    ] {
        put_authority(&shared, &fixture.name, &spec);
        let args = ["-I", "laptop", "-z", "41", "-n", name, "-V", "-1h:+1h"];
        let file = fixture.issue_certificate(test_key(0), &format!("live-{description}"), &args);
        let mut clients: Vec<_> = (0..shared.nodes.len())
            .map(|node| {
                let mut client = fixture.login(&file, node).spawn_python("idle_asyncssh.py", json!({}));
                client.expect("started");
                client
            })
            .collect();
        let sessions = fixture.account.sessions(&shared, 0);
        assert!(
            sessions[0]["credential"].as_str().unwrap().contains("laptop"),
            "{sessions:?}"
        );
        let mut changed = spec.clone();
        for (field, value) in fields.as_object().unwrap() {
            changed[field] = value.clone();
        }
        put_authority(&shared, &fixture.name, &changed);
        for client in &mut clients {
            client.expect_within("ended", limits::ENFORCED);
        }
        assert!(!fixture.can_log_in(&file, 0), "{description}");
    }
    // The session also closes when the certificate expires.
    put_authority(&shared, &fixture.name, &spec);
    let args = ["-I", "short", "-n", name, "-V", "-1h:+15s"];
    let file = fixture.issue_certificate(test_key(0), "live-short", &args);
    let mut client = fixture.login(&file, 1).spawn_python("idle_asyncssh.py", json!({}));
    client.expect("started");
    client.expect_within("ended", limits::LINE);
}

#[test]
fn certificate_counts_as_key_in_two_factor_login() {
    let shared = shared_cluster();
    let mut fixture = Fixture::new(&shared, "ca-both");
    fixture
        .account
        .update(&shared, 0, json!({"required_auth": "password+key"}));
    let args = ["-I", "a", "-n", &fixture.account.name, "-V", "-1h:+1h"];
    let file = fixture.issue_certificate(test_key(0), "both", &args);
    assert!(
        !fixture.can_log_in(&file, 0),
        "the certificate was accepted without the password"
    );
    let login = fixture.login(&file, 0);
    let both = ["BatchMode=no", "PreferredAuthentications=publickey,password"];
    process::run(login.sftp_with(&both, Some(&fixture.account.password)), b"pwd\n").assert_ok();
}
