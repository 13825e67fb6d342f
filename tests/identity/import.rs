//! Imports from every source, followed by logins with the old credentials and the old host key.

use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;

use serde_json::json;

use crate::support::account::{public_key, test_key};
use crate::support::cluster::argosy;
use crate::support::process::{self, CommandOutput};
use crate::support::service::ssh_keygen;
use crate::support::{Account, Cluster, Service, concurrent_guard};

/// The hashes of `old-sftpplus`, `old-sftpgo` and `old-openssh`, from `mkpasswd`.
const SHA_CRYPT: &str = "$6$rounds=1000$d8lEXYyD/bDrfVF.$FRxZrsyTtGx/x/75XHNcKKiPLnY2eG8eIOQ6TRXJBds0YazXwa.03iOtqS/zPm1PKg1AMKaN1GeeHVjxhqFQ10";
const BCRYPT: &str = "$2a$05$WtJmRXqPPbVmIYloRqkHIOCAlPxuW.RrxgZbxNDpWZc.RA12ugNWG";
const YESCRYPT: &str = "$y$j9T$cgFMwFJg58Tg1uR5RDONk0$XhYJonp0hg4IzvFugbcIKCZGO9X1cHBZbG2gDiaWD68";

fn write(path: &Path, text: &str) {
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, text).unwrap();
}

fn import(directory: &Path, arguments: &[&str]) -> CommandOutput {
    let mut command = argosy();
    command.current_dir(directory).arg("import").args(arguments);
    process::run(command, b"")
}

fn apply(cluster: &Cluster, file: &Path) -> CommandOutput {
    cluster.cli(0, &["apply", "--batched", "--wait", "-f", file.to_str().unwrap()], b"")
}

#[test]
#[ignore = "full: slow"]
fn imported_accounts_log_in_with_their_old_credentials() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let old = cluster.path("old");
    let key = public_key(test_key(0));
    let data = old.join("data").display().to_string();
    std::fs::create_dir_all(old.join("etc/ssh")).unwrap();
    for (file, kind) in [
        ("plus_key", "ecdsa"),
        ("go_key", "ed25519"),
        ("etc/ssh/ssh_host_ed25519_key", "ed25519"),
    ] {
        ssh_keygen(&[
            "-q",
            "-t",
            kind,
            "-m",
            "PEM",
            "-N",
            "",
            "-f",
            old.join(file).to_str().unwrap(),
        ]);
    }
    let ini = format!(
        "[server]\nssh_host_private_keys = plus_key\n[groups/1]\nname = partners\nhome_folder_path = {data}\n\
         permissions = allow-list, allow-read\n  /in/*, allow-write\nhome_folder_structure = /in\n  /out/reports\n\
         [accounts/1]\nname = sftpplus\ngroup = 1\npassword = {SHA_CRYPT}\nssh_authorized_keys_content = {key}\n"
    );
    write(&old.join("configuration/server.ini"), &ini);
    let user = json!({ "username": "sftpgo", "status": 1, "password": BCRYPT, "public_keys": [key],
        "home_dir": "/srv/sftpgo/sftpgo", "permissions": { "/": ["list", "download"], "/in": ["upload"] } });
    write(
        &old.join("dump.json"),
        &json!({ "version": 17, "users": [user] }).to_string(),
    );
    write(
        &old.join("etc/passwd"),
        "openssh:x:61001:61001::/in:/usr/sbin/nologin\n",
    );
    write(
        &old.join("etc/shadow"),
        &format!("openssh:{YESCRYPT}:19000:0:99999:7:::\n"),
    );
    write(&old.join("etc/group"), "sftp:x:61000:openssh\n");
    write(
        &old.join("etc/ssh/sshd_config"),
        "Match Group sftp\n  ChrootDirectory /data/%u\n  ForceCommand internal-sftp\n",
    );
    write(&old.join("in/.ssh/authorized_keys"), &format!("restrict {key}\n"));
    let csv = format!(
        "name,password,keys,home,permissions,totp_secret\ncsv,old-csv,{key},/srv/sftpgo/csv,read;list,\n\
         mfa,,{key},/srv/sftpgo/mfa,,JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP\n"
    );
    write(&old.join("accounts.csv"), &csv);

    // The first import creates the storage for `data`, and the others use it.
    let storage = data.trim_start_matches('/').replace('/', "-");
    let moved = format!("--storage={storage}=/srv/sftpgo");
    let chroots = format!("--storage={storage}=/data");
    for (source, arguments, host_key) in [
        ("sftpplus", vec!["configuration/server.ini"], Some("plus_key")),
        (
            "sftpgo",
            vec!["dump.json", "--host-key-file=go_key", &moved],
            Some("go_key"),
        ),
        (
            "openssh",
            vec!["--root=.", &chroots],
            Some("etc/ssh/ssh_host_ed25519_key"),
        ),
        ("csv", vec!["accounts.csv", &moved], None),
    ] {
        let home = old.join("data").join(source);
        write(&home.join("old.txt"), "old");
        std::fs::create_dir(home.join("in")).unwrap();
        chown(home.join("in"), Some(61_001), None).unwrap();
        let file = format!("{source}.yaml");
        let arguments = [&[source, "--file", &file][..], &arguments].concat();
        let report = import(&old, &arguments).assert_ok().combined();
        assert!(
            report.contains("0 of them disabled") && !report.contains('$'),
            "{report}"
        );
        assert_eq!(old.join(&file).metadata().unwrap().mode() & 0o777, 0o600);
        assert!(import(&old, &arguments).assert_failed().stderr.contains("--force"));
        apply(&cluster, &old.join(&file)).assert_ok();
        assert!(
            apply(&cluster, &old.join(&file))
                .assert_failed()
                .stderr
                .contains("exists")
        );

        let fields = host_key.map_or(json!({}), |_| json!({ "host_keys": [format!("{source}-1")] }));
        let service = Service::create(&cluster, &fields);
        let account = Account {
            name: source.to_owned(),
            password: format!("old-{source}"),
            ..Account::new(&cluster)
        };
        let known_hosts = format!("UserKnownHostsFile={}", old.join("known_hosts").display());
        let mut options = Vec::new();
        if let Some(host_key) = host_key {
            write(
                &old.join("known_hosts"),
                &format!("* {}\n", public_key(&old.join(host_key))),
            );
            options.extend(["StrictHostKeyChecking=yes", &known_hosts]);
        }
        let login = service.login(&account, 0);
        let local = old.join(format!("{source}.copy")).display().to_string();
        let with_password = login
            .clone()
            .with_password()
            .sftp_with(&options, Some(&account.password));
        process::run(with_password, format!("get /old.txt {local}\n").as_bytes()).assert_ok();
        // The home directory of `openssh` is `/in` within its chroot directory.
        let new = if source == "openssh" { "new.txt" } else { "in/new.txt" };
        let uploads = format!("-put {local} {new}\n-put {local} /denied.txt\n-rm /old.txt\n");
        process::run(login.sftp_with(&options, None), uploads.as_bytes()).assert_ok();
        let found = ["in/new.txt", "denied.txt", "old.txt"].map(|file| home.join(file).exists());
        assert_eq!(found, [source != "csv", false, true], "{source}");
    }
    assert!(old.join("data/sftpplus/out/reports").is_dir());
    cluster.api(0).get("/api/v1/totp-enrollments/account:mfa").assert_ok();
}

#[test]
#[ignore = "full: applies 1,200 accounts in batches"]
fn large_import_is_applied_completely_or_not_at_all() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let old = cluster.path("old");
    let key = public_key(test_key(0));
    let row = |number| format!("user-{number},{BCRYPT},{key},/user-{number},read;list\n");
    let rows: String = (0..1_200).map(row).collect();
    write(
        &old.join("accounts.csv"),
        &format!("name,password_hash,keys,home,permissions\n{rows}"),
    );
    import(&old, &["csv", "accounts.csv", "--storage=files=/"]).assert_ok();
    cluster.cli(0, &["account", "create", "user-1199"], b"").assert_ok();
    let rejected = apply(&cluster, &old.join("import.yaml")).assert_failed();
    assert!(rejected.stderr.contains("user-1199"), "{}", rejected.stderr);
    cluster.cli(0, &["account", "show", "user-0"], b"").assert_failed();
    cluster
        .cli(0, &["account", "delete", "user-1199", "--yes"], b"")
        .assert_ok();
    apply(&cluster, &old.join("import.yaml")).assert_ok();
    let last = cluster.api(0).get("/api/v1/accounts/user-1199").assert_ok().json();
    assert_eq!(last["spec"]["password_set"], true);
}
