//! Encryption at rest: the ways in and out, keys, migrations and recovery.

use std::fs;
use std::path::Path;

use argosy_remote::testing::sftp::Sshd;
use argosy_storage::testing::{Flavor, ObjectServer, Relay};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use super::bucket_clients::{CLIENTS, Client, Site};
use super::matrix::start_on_bucket;
use crate::admin::events::read_journal;
use crate::support::client::python_command;
use crate::support::cluster::{BACKUP_PASSPHRASE, argosy};
use crate::support::process::{self, CommandOutput, Process};
use crate::support::{Account, Cluster, address, concurrent_guard, eventually, limits, target_dir};

const MARKER: &str = "card-4111111111111111";

fn text(lines: usize) -> String {
    (0..lines).map(|line| format!("{line} {MARKER}\n")).collect()
}

/// Runs a command in which `@` stands for the cluster's folder. Its input is the passphrase of backups.
fn cli(cluster: &Cluster, line: &str) -> CommandOutput {
    let line = line.replace('@', cluster.path("").to_str().unwrap());
    cluster.cli(0, &Vec::from_iter(line.split(' ')), BACKUP_PASSPHRASE.as_bytes())
}

#[track_caller]
fn assert_refused(output: CommandOutput, reason: &str) {
    let output = output.assert_failed().combined();
    assert!(output.contains(reason), "{output}");
}

#[track_caller]
fn put(cluster: &Cluster, object: &str, spec: Value) {
    cluster
        .api(0)
        .put(&format!("/api/v1/{object}?wait=enforced&timeout=25s"), &spec)
        .assert_enforced();
}

#[track_caller]
fn await_true(what: &str, mut condition: impl FnMut() -> bool) {
    eventually(what, 4 * limits::START, || {
        condition().then_some(()).ok_or_else(String::new)
    });
}

fn status(cluster: &Cluster, node: usize, storage: &str) -> Value {
    cluster
        .api(node)
        .get(&format!("/api/v1/storages/{storage}/encryption"))
        .json()
}

fn newest_key(cluster: &Cluster, storage: &str) -> String {
    status(cluster, 0, storage)["key"].as_str().unwrap().to_owned()
}

fn destroy(cluster: &Cluster, key: &str) -> CommandOutput {
    cli(cluster, &format!("storage key destroy {key} --yes"))
}

fn count_events(cluster: &Cluster, name: &str) -> usize {
    (0..cluster.nodes.len())
        .flat_map(|node| read_journal(cluster, node))
        .filter(|event| event["event"] == name)
        .count()
}

#[track_caller]
fn assert_no_marker(cluster: &Cluster) {
    let mut grep = process::command("grep");
    grep.args(["-rlsaF", MARKER]).arg(cluster.path(""));
    assert_eq!(process::run(grep, b"").stdout, "");
    let Some(bucket) = &cluster.bucket else { return };
    for key in bucket.keys("") {
        assert!(
            !String::from_utf8_lossy(&bucket.get(&key).unwrap_or_default()).contains(MARKER),
            "{key}"
        );
    }
}

impl Site<'_> {
    fn write(&self, client: Client, node: usize, path: &str, content: &str) -> CommandOutput {
        self.put(client, node, local(content).path(), path)
    }

    fn read(&self, node: usize, path: &str) -> CommandOutput {
        self.curl(&[&self.url(Client::CurlHttp, node, path)])
    }

    /// Sends a request to the file API, and returns the head and the body of the response.
    fn send(&self, node: usize, method: &str, path: &str, headers: &[String], body: &str) -> String {
        let url = format!("http://{}:{}{path}", self.login(node).server.ip(), self.http.port);
        let body = local(body);
        let mut args = vec![
            "-i",
            "-X",
            method,
            "-H",
            "Tus-Resumable: 1.0.0",
            "-T",
            body.path().to_str().unwrap(),
            &url,
        ];
        args.extend(headers.iter().flat_map(|header| ["-H", header]));
        self.curl(&args).combined()
    }
}

fn local(content: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, content).unwrap();
    file
}

fn stored(account: &Account, name: &str) -> Vec<u8> {
    Account {
        codec: Default::default(),
        ..account.clone()
    }
    .read_file(name)
    .unwrap()
}

fn assert_clients_work(mut cluster: Cluster) {
    cluster.encrypt("files");
    let site = Site::of(&cluster, Account::create(&cluster));
    for (node, client) in CLIENTS.into_iter().enumerate() {
        let content = text(5000 - node * 1000);
        let copy = local("");
        site.write(client, node, "file", &content).assert_ok();
        site.get(client, node + 1, "file", copy.path()).assert_ok();
        assert!(fs::read_to_string(&copy).unwrap() == content, "{client:?}");
        let key = hex::encode(&cluster.codec.0.as_ref().unwrap().secret);
        assert!(
            process::run(python_command("decrypt.py", &key), &stored(&site.account, "file"))
                .assert_ok()
                .stdout
                == content,
            "{client:?}"
        );
    }

    // Each request of an upload with several parts goes to another node, and first with a wrong checksum.
    let content = text(400_000);
    let headers = [
        format!("Upload-Length: {}", content.len()),
        format!("Upload-Metadata: path {}", BASE64_STANDARD.encode("/large")),
    ];
    let created = site.send(0, "POST", "/api/files/v1/uploads", &headers, "");
    let upload = created
        .split_whitespace()
        .find_map(|word| Some(&word[word.find("/api/files/v1/uploads/")?..]))
        .expect(&created);
    for (node, range) in [0..7, 7..20_001, 20_001..6_000_000, 6_000_000..content.len()]
        .into_iter()
        .enumerate()
    {
        let checksum = BASE64_STANDARD.encode(argosy_util::crypto::sha256(content[range.clone()].as_bytes()));
        let headers = [
            "Content-Type: application/offset+octet-stream".to_owned(),
            format!("Upload-Offset: {}", range.start),
            format!("Upload-Checksum: sha256 {checksum}"),
        ];
        for (body, expected) in [
            (&*"x".repeat(range.len()), "460".to_owned()),
            (&content[range.clone()], format!("upload-offset: {}", range.end)),
        ] {
            let response = site.send(node, "PATCH", upload, &headers, body);
            assert!(response.to_lowercase().contains(&expected), "{response}");
        }
        assert_no_marker(&cluster);
    }
    site.curl(&[
        "--append",
        "-T",
        local(MARKER).path().to_str().unwrap(),
        &site.url(Client::CurlFtp, 1, "large"),
    ])
    .assert_ok();
    assert!(site.read(2, "large").assert_ok().stdout == content.clone() + MARKER);
    assert!(
        site.curl(&["-r", "16000-99999", &site.url(Client::CurlDav, 0, "large")])
            .stdout
            == content[16_000..100_000]
    );

    // An upload whose node is killed continues on another.
    let source = local(&content);
    let mut client = site.login(1).openssh("sftp");
    let batch = local(&format!("put {} resumed", source.path().display()));
    client
        .args(["-l", "8000", "-b"])
        .arg(batch.path())
        .arg(site.login(1).destination());
    let _client = Process::start("sftp", client, &cluster.path("sftp.log"));
    await_true("most of the upload", || {
        site.account
            .sessions(&cluster, 1)
            .iter()
            .any(|session| session["protocol"] == "sftp" && session["bytes_in"].as_u64() > Some(8_500_000))
    });
    cluster.nodes[1].kill();
    await_true("the upload is resumed", || {
        site.login(0)
            .sftp(&format!("reput {} resumed", source.path().display()))
            .status
            .success()
    });
    assert!(site.account.read_file("resumed").unwrap() == content.as_bytes());
    assert_no_marker(&cluster);
    cluster.nodes[1].start();
    cluster.wait_ready(1);
}

#[test]
#[ignore = "full: kills a node and waits for its upload to become idle"]
fn clients_work_on_a_folder() {
    let _guard = concurrent_guard();
    assert_clients_work(Cluster::start(3));
}

#[test]
#[ignore = "full: kills a node and waits for its upload to become idle"]
fn clients_work_on_a_bucket() {
    let _guard = concurrent_guard();
    assert_clients_work(start_on_bucket(Flavor::Minio));
}

#[test]
#[ignore = "full: slow"]
fn scanners_scripts_and_transfers_put_no_content_on_a_disk() {
    let _guard = concurrent_guard();
    let mut cluster = Cluster::start(1);
    let server = Sshd::start();
    let content = text(3000);
    cluster.nodes[0].stop();
    cluster.nodes[0].start_with(|command| {
        command.env("ARGOSY_ENABLE_SCRIPTS", "true");
    });
    cluster.wait_ready(0);
    cluster.encrypt("files");
    cluster.create_storage("plain", "relaxed");
    let script = |name: &str, source: &str| {
        put(
            &cluster,
            &format!("scripts/{name}"),
            json!({"source": format!("cd {}; {source}", cluster.path("plain").display()), "writable_storages": ["plain"], "timeout": "5m"}),
        )
    };
    let await_lines = |name: &str| {
        await_true(name, || {
            fs::read(cluster.path("plain").join(name)).is_ok_and(|text| text.starts_with(b"3000\n"))
        })
    };
    script("scan", "! grep -q virus");
    script(
        "step",
        "cmp - \"$ARGOSY_FILE\" && wc -l <\"$ARGOSY_FILE\" >step && until [ -e go ]; do sleep 0.1; done",
    );
    script("handler", "grep -q file-arrived && wc -l <\"$ARGOSY_FILE\" >>handler");
    put(
        &cluster,
        "scanners/av",
        json!({"type": "script", "script": "scan", "quarantine": {"storage": "plain", "folder": "/quarantine"}}),
    );
    put(
        &cluster,
        "event-handlers/count",
        json!({"filter": {"events": ["file-arrived"]}, "action": {"type": "script", "script": "handler"}}),
    );
    cli(&cluster, "storage set files --scanner av --wait").assert_ok();
    let mut account = Account::new(&cluster);
    account.spec["home"]["quota_size"] = json!(content.len() * 8);
    account.put(&cluster, 0);
    let site = Site::of(&cluster, account);
    site.write(Client::Sftp, 0, "infected", &format!("{content}virus"))
        .assert_failed();
    assert_eq!(fs::read_dir(cluster.path("plain/quarantine")).unwrap().count(), 2);
    for client in CLIENTS {
        site.write(client, 0, &format!("{client:?}"), &content).assert_ok();
    }
    await_lines("handler");
    await_true("the quota counts plain sizes", || {
        cluster.api(0).get("/api/v1/quotas").json()["quotas"][0]["used_bytes"] == content.len() * CLIENTS.len()
    });

    // The only copy of a file from a mailbox goes through steps to two encrypted storages, of which one is remote.
    let mut remote = json!({"type": "sftp", "host": "127.0.0.1", "port": server.address.port(), "username": Sshd::USER, "password": Sshd::PASSWORD, "host_keys": [server.fingerprint("ed25519")]});
    for name in ["mailbox", "offsite"] {
        fs::create_dir(server.home().join(name)).unwrap();
        process::run(
            {
                let mut chmod = process::command("chmod");
                chmod.arg("777").arg(server.home().join(name));
                chmod
            },
            b"",
        )
        .assert_ok();
        remote["root"] = json!(name);
        remote["read_once"] = json!(name == "mailbox");
        remote["encryption"] = json!({"enabled": name == "offsite"});
        put(&cluster, &format!("storages/{name}"), remote.clone());
    }
    fs::write(server.home().join("mailbox/order"), &content).unwrap();
    put(
        &cluster,
        "transfers/pull",
        json!({
            "source": {"storage": "mailbox", "stable_for": "0s"}, "after": "delete",
            "steps": [{"type": "zip"}, {"type": "unzip"}, {"type": "script", "script": "step"}],
            "destinations": [{"storage": "offsite", "verify": "hash"}, {"storage": "files", "path": format!("/{}", site.account.name)}],
        }),
    );
    await_lines("step");
    assert_ne!(
        fs::read_dir(cluster.nodes[0].data_dir.join("transfer-spool"))
            .unwrap()
            .count(),
        0
    );
    assert_no_marker(&cluster);
    // Some copies have no name.
    for entry in fs::read_dir(format!(
        "/proc/{}/fd",
        cluster.nodes[0].process().as_ref().unwrap().pid()
    ))
    .unwrap()
    .flatten()
    {
        if entry.path().is_file() {
            assert!(!String::from_utf8_lossy(&fs::read(entry.path()).unwrap_or_default()).contains(MARKER));
        }
    }
    fs::write(cluster.path("plain/go"), "").unwrap();
    await_true("the deliveries", || {
        server.home().join("offsite/order").exists() && site.read(0, "order").stdout == content
    });
    cluster.back_up("backup");
    assert_no_marker(&cluster);
    cli(
        &cluster,
        &format!(
            "storage decrypt @backup --backup-passphrase-file - --from {}/offsite/order --to @out",
            server.home().display()
        ),
    )
    .assert_ok();
    assert!(fs::read_to_string(cluster.path("out/order")).unwrap() == content);

    let key = newest_key(&cluster, "files");
    cli(&cluster, "storage rotate-key files").assert_ok();
    cli(&cluster, "storage rekey files --wait").assert_ok();
    assert_refused(destroy(&cluster, &key), "the quarantine in");
}

/// Restores a backup as a new cluster and starts that. Also returns the warnings.
fn restore(backup: &Path) -> (Cluster, String) {
    let mut cluster = Cluster::empty();
    let mut command = argosy();
    command
        .args(["backup", "restore", "--backup-passphrase-file", "-"])
        .arg(backup);
    let node = cluster.next_node();
    node.add_flags(&mut command);
    let warnings = process::run(command, BACKUP_PASSPHRASE.as_bytes()).assert_ok().stderr;
    node.start();
    cluster.nodes.push(node);
    await_true("the restored node", || cli(&cluster, "storage list").status.success());
    (cluster, warnings)
}

#[test]
#[ignore = "full: restores two backups"]
fn earlier_backups_are_retained_and_serve_no_ciphertext() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    cluster.create_storage("backups", "relaxed");
    let schedule = "backup schedule create daily --storage backups --max-backups 1 --backup-passphrase-file -";
    cli(&cluster, schedule).assert_ok();
    let backups = || {
        let paths = fs::read_dir(cluster.path("backups"))
            .unwrap()
            .map(|entry| entry.unwrap().path());
        Vec::from_iter(paths.filter(|path| path.extension().is_some_and(|extension| extension == "backup")))
    };
    await_true("the first backup is recorded", || {
        count_events(&cluster, "scheduled-backup") == 1
    });
    let first = backups().remove(0);
    let site = Site::of(&cluster, Account::create(&cluster));
    site.write(Client::Sftp, 0, "file", MARKER).assert_ok();
    let lookalike = format!("ARGOENC\x01{}", "x".repeat(200));
    site.write(Client::Sftp, 0, "lookalike", &lookalike).assert_ok();
    let (restored, warnings) = restore(&first);
    assert!(
        !warnings.contains("lookalike") && !warnings.contains("drained"),
        "{warnings}"
    );
    drop(restored);
    cli(&cluster, "storage set files --encryption-enabled true --wait").assert_ok();
    cli(&cluster, "storage encryption files --wait").assert_ok();
    await_true("the backup of the key", || {
        count_events(&cluster, "scheduled-backup") > 1 && status(&cluster, 0, "files")["backed_up"] == true
    });
    assert!(first.exists() && backups().len() > 1);
    assert_eq!(site.read(0, "lookalike").stdout, lookalike);

    let (restored, warnings) = restore(&first);
    assert!(warnings.contains("The node starts drained"), "{warnings}");
    assert_refused(cli(&restored, "node health"), "drained");
}

#[test]
#[ignore = "full: slow"]
fn keys_outlast_accidents_and_recover_files() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let content = text(2000);
    let before = cluster.api(0).get("/api/v1/storages").json()["revision"].clone();
    fs::create_dir(cluster.path("vault")).unwrap();
    let manifest = format!(
        "objects:\n- kind: storage\n  name: vault\n  spec: {{root: {}, encryption: {{enabled: true}}}}\n",
        cluster.path("vault").display()
    );
    let apply = |manifest: &str| cluster.cli(0, &["apply", "-f", "-", "--wait"], manifest.as_bytes());
    apply(&manifest).assert_ok();
    let mut account = Account::new(&cluster);
    account.spec["home"]["storage"] = json!("vault");
    account.spec["home"]["folder"] = json!("/home");
    account.put(&cluster, 0);
    let revive = format!("--revive account/{}", account.name);
    let site = Site::of(&cluster, account);
    site.write(Client::Sftp, 0, "old", &content).assert_ok();
    let warns = || cli(&cluster, "status").stdout.contains("no backup contains key");
    assert!(warns());
    cluster.back_up("first");
    assert!(!warns());
    let old_key = newest_key(&cluster, "vault");
    assert_refused(
        cli(&cluster, &format!("storage key destroy {old_key} --yes --force")),
        "new files",
    );
    cli(&cluster, "storage rotate-key vault").assert_ok();
    site.write(Client::Sftp, 0, "new", &content).assert_ok();
    assert!(warns());

    assert_refused(
        cli(
            &cluster,
            "storage decrypt @first --backup-passphrase-file - --from @vault --to @out",
        ),
        "home/new: the file needs storage key",
    );
    assert!(
        fs::read_to_string(cluster.path("out/home/old")).unwrap() == content && !cluster.path("out/home/new").exists()
    );
    let (restored, warnings) = restore(&cluster.path("first"));
    assert!(
        warnings.contains("home/new cannot be read") && !warnings.contains("home/old"),
        "{warnings}"
    );
    assert_eq!(
        cli(&restored, "storage key list -o json")
            .stdout
            .matches(r#""backed_up": true"#)
            .count(),
        1
    );
    drop(restored);

    assert_refused(
        cli(
            &cluster,
            "backup schedule create daily --storage vault --folder /backups --backup-passphrase-file -",
        ),
        "without a backup",
    );
    assert_refused(
        apply(&json!({"deletes": [{"kind": "storage-key", "name": old_key}]}).to_string()),
        "storage key destroy",
    );
    assert_refused(
        cli(&cluster, &format!("storage key destroy {old_key} --force")),
        "confirmation",
    );
    assert_refused(
        cli(&cluster, &format!("storage key destroy {old_key} --yes")),
        "may still need",
    );
    fs::write(cluster.path("wrong"), "wrong").unwrap();
    cli(&cluster, "export --with-credentials --passphrase-file - --file @export").assert_ok();
    assert!(
        !fs::read_to_string(cluster.path("export"))
            .unwrap()
            .contains("PRIVATE KEY")
    );
    cli(&cluster, &format!("history rollback {before} --yes")).assert_ok();
    assert_refused(cli(&cluster, "apply -f @export --passphrase-file @wrong"), "incorrect");
    cli(
        &cluster,
        &format!("apply -f @export --passphrase-file - --overwrite {revive} --adopt-files --wait"),
    )
    .assert_ok();
    assert!(site.read(0, "old").assert_ok().stdout == content);

    fs::write(cluster.path("vault/home/plain"), &content).unwrap();
    assert_refused(
        site.get(Client::LegacyScp, 0, "plain", Path::new("/dev/null")),
        "not encrypted",
    );
    await_true("the event", || count_events(&cluster, "file-undecryptable") > 0);
    assert_refused(
        cli(&cluster, "storage rekey vault --wait"),
        "/home/plain: the file is not encrypted",
    );
    cli(&cluster, "storage encrypt vault --wait").assert_ok();
    cli(&cluster, &format!("storage key destroy {old_key} --yes")).assert_ok();
    for name in ["old", "new", "plain"] {
        assert!(site.read(0, name).assert_ok().stdout == content);
    }
    cli(&cluster, &format!("storage key restore {old_key}")).assert_ok();
    assert_refused(destroy(&cluster, &old_key), "may still need");
    cli(&cluster, &format!("storage key destroy {old_key} --yes --force")).assert_ok();
}

/// Runs a migration that must leave `key` in use for `reason`.
#[track_caller]
fn assert_rekey_keeps(cluster: &Cluster, key: &str, reason: &str) {
    cli(cluster, "storage rekey files").assert_ok();
    eventually("the end of the search", 4 * limits::START, || {
        let status = status(cluster, 0, "files");
        let has_ended = status["migration"]["progress"]["phase"] == "finished" || status["error"].is_string();
        (has_ended && status.to_string().contains(reason))
            .then_some(())
            .ok_or(status.to_string())
    });
    assert_refused(destroy(cluster, key), "may still need");
}

fn copy_tree(from: &Path, to: &Path) {
    let mut copy = process::command("cp");
    copy.arg("-a").arg(from).arg(to);
    process::run(copy, b"").assert_ok();
}

#[test]
#[ignore = "full: three nodes and mounts"]
fn key_is_in_use_while_a_node_or_a_folder_is_out_of_sight() {
    let _guard = concurrent_guard();
    let mut cluster = Cluster::start(3);
    cluster.encrypt("files");
    let account = Account::create(&cluster);
    account.write_file("hidden/file", MARKER.as_bytes());
    let key = newest_key(&cluster, "files");
    cli(&cluster, "storage rotate-key files").assert_ok();
    let hidden = account.home.join("hidden");
    let run = |program: &str, args: &[&str]| {
        let mut command = process::command(program);
        command.args(args).arg(&hidden);
        process::run(command, b"").assert_ok();
    };
    run("mount", &["-t", "tmpfs", "tmpfs"]);
    let output = cli(&cluster, "storage rekey files --wait");
    run("umount", &[]);
    assert_refused(output, "another file system");
    assert_refused(destroy(&cluster, &key), "may still need");

    cluster.nodes[2].stop();
    assert_rekey_keeps(&cluster, &key, "did not answer");
    cluster.nodes[2].start();
    cluster.wait_ready(2);
    cli(&cluster, "storage rekey files --wait").assert_ok();
    destroy(&cluster, &key).assert_ok();
}

#[test]
#[ignore = "full: two transfers of a tenant from a remote storage"]
fn stolen_file_is_of_no_use_on_another_storage() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let server = Sshd::start();
    fs::create_dir(cluster.path("vault")).unwrap();
    cli(
        &cluster,
        "storage create vault --root @vault --encryption-enabled true --wait",
    )
    .assert_ok();
    let mut account = Account::new(&cluster);
    account.spec["home"]["storage"] = json!("vault");
    account.spec["home"]["folder"] = json!("/home");
    account.put(&cluster, 0);
    let site = Site::of(&cluster, account);
    site.write(Client::Sftp, 0, "file", MARKER).assert_ok();
    let key = newest_key(&cluster, "vault");
    fs::copy(cluster.path("vault/home/file"), server.home().join("stolen")).unwrap();
    cli(&cluster, &format!("account delete {} --yes", site.account.name)).assert_ok();

    let folders = json!([{"storage": "files", "path": "/thief"}]);
    put(
        &cluster,
        "tenants/thief",
        json!({"folders": folders, "allow_private_network": true}),
    );
    let loot = cluster.path("files/thief");
    for (name, folder) in [("own", "first"), ("vault", "second")] {
        if name == "vault" {
            cli(&cluster, "storage delete vault --yes").assert_ok();
            cli(&cluster, "transfer delete own --yes").assert_ok();
            cli(&cluster, "storage delete own --yes").assert_ok();
        }
        put(
            &cluster,
            &format!("storages/{name}"),
            json!({
                "tenant": "thief", "type": "sftp", "host": "127.0.0.1", "port": server.address.port(), "username": Sshd::USER,
                "password": Sshd::PASSWORD, "host_keys": [server.fingerprint("ed25519")], "allow_private_network": true,
                "encryption": {"enabled": true},
            }),
        );
        let failures = count_events(&cluster, "transfer-failed");
        put(
            &cluster,
            &format!("transfers/{name}"),
            json!({
                "tenant": "thief", "source": {"storage": name, "include": ["stolen"], "stable_for": "0s"}, "after": "keep",
                "trigger": {"interval": "1s"}, "retry": {"max_attempts": 1},
                "destinations": [{"storage": "files", "path": format!("/thief/{folder}")}],
            }),
        );
        await_true("the transfer ends", || {
            count_events(&cluster, "transfer-failed") > failures || loot.join(folder).join("stolen").exists()
        });
        assert_no_marker(&cluster);
    }

    // Only an owner gives the key to a storage in another place.
    copy_tree(&cluster.path("vault"), &cluster.path("moved"));
    cli(
        &cluster,
        "storage create moved --root @moved --encryption-enabled true --wait",
    )
    .assert_ok();
    assert_refused(
        cli(&cluster, "storage check moved --wait"),
        "belongs to another storage",
    );
    cli(&cluster, &format!("storage key restore {key} --storage moved")).assert_ok();
    cli(&cluster, "storage check moved --wait").assert_ok();
}

/// Encrypts and rekeys the storage while a transfer that keeps its files is not looking.
fn assert_migrations_make_no_new_version(cluster: &Cluster) {
    let site = Site::of(cluster, Account::create(cluster));
    site.write(Client::Sftp, 0, "file", MARKER).assert_ok();
    let folder = format!("/{}", site.account.name);
    put(
        cluster,
        "transfers/copy",
        json!({
            "source": {"storage": "files", "path": folder, "stable_for": "0s"}, "after": "keep",
            "destinations": [{"storage": "files", "path": "/copies", "overwrite": "rename"}],
        }),
    );
    cli(cluster, "transfer run copy --wait").assert_ok();
    await_true("the delivery", || count_events(cluster, "transfer-delivered") == 1);
    cli(cluster, "transfer pause copy").assert_ok();
    let url = site.url(Client::CurlDav, 0, "file");
    let validators = || {
        let head = site.curl(&["-I", &url]).assert_ok().stdout;
        let lines = head
            .lines()
            .filter(|line| line.starts_with("etag:") || line.starts_with("last-modified:"));
        Vec::from_iter(lines.map(str::to_owned))
    };
    let listing = || site.login(0).sftp("ls -l").assert_ok().stdout;
    let before = (validators(), listing());
    assert_eq!(before.0.len(), 2);
    cli(cluster, "storage set files --encryption-enabled true --wait").assert_ok();
    cli(cluster, "storage encryption files --wait").assert_ok();
    assert_eq!((validators(), listing()), before);
    cli(cluster, "storage rotate-key files").assert_ok();
    cli(cluster, "storage rekey files --wait").assert_ok();
    assert_eq!(status(cluster, 0, "files")["older_keys"], 0);
    cluster.nodes[0].stop();
    cluster.nodes[0].start();
    cluster.wait_ready(0);
    assert_eq!((validators(), listing()), before);

    site.write(Client::Sftp, 0, "second", MARKER).assert_ok();
    cli(cluster, "transfer resume copy").assert_ok();
    cli(cluster, "transfer run copy --wait").assert_ok();
    await_true("the next delivery", || count_events(cluster, "transfer-delivered") >= 2);
    assert_eq!(count_events(cluster, "transfer-delivered"), 2);
    let etag = before.0.iter().find(|line| line.starts_with("etag:")).unwrap();
    let condition = etag.replace("etag:", "If-Match:");
    let new = local("new");
    site.curl(&["-H", &condition, "-T", new.path().to_str().unwrap(), &url])
        .assert_ok();
    assert_eq!(site.read(0, "file").stdout, "new");
}

#[test]
#[ignore = "full: two migrations and a restart"]
fn migrations_of_a_folder_make_no_new_version() {
    let _guard = concurrent_guard();
    assert_migrations_make_no_new_version(&Cluster::start(1));
}

#[test]
#[ignore = "full: two migrations and a restart"]
fn migrations_of_a_bucket_make_no_new_version() {
    let _guard = concurrent_guard();
    assert_migrations_make_no_new_version(&start_on_bucket(Flavor::Minio));
}

fn assert_migrates_in_use(cluster: &Cluster) {
    const FILES: usize = 300;
    let mut account = Account::new(cluster);
    let content = text(1000);
    account.spec["sharing"] = json!({"allow": "all"});
    account.put(cluster, 0);
    for name in (0..FILES)
        .map(|number| format!("many/{number}"))
        .chain(["kept/file".to_owned()])
    {
        account.write_file(&name, content.as_bytes());
    }
    let site = Site::of(cluster, account);
    let url = site.url(Client::CurlHttp, 0, "").replace("tree/", "shares");
    let link: Value = serde_json::from_str(
        &site
            .curl(&["--json", r#"{"kind": "download", "path": "/kept/file"}"#, &url])
            .assert_ok()
            .stdout,
    )
    .unwrap();
    put(
        cluster,
        "transfers/copy",
        json!({
            "source": {"storage": "files", "path": format!("/{}/kept", site.account.name), "stable_for": "0s"}, "after": "keep",
            "trigger": {"interval": "1s"}, "destinations": [{"storage": "files", "path": "/copies", "overwrite": "rename"}],
        }),
    );
    // Each new file shows that the transfer has looked at the old ones again.
    let mut deliveries = 1;
    let mut assert_not_repeated = |node| {
        deliveries += 1;
        site.write(Client::Sftp, node, &format!("kept/{deliveries}"), "text")
            .assert_ok();
        cluster
            .cli(node, &["transfer", "run", "copy", "--wait"], b"")
            .assert_ok();
        await_true("the deliveries", || {
            count_events(cluster, "transfer-delivered") >= deliveries
        });
        assert_eq!(count_events(cluster, "transfer-delivered"), deliveries);
    };
    assert_not_repeated(0);

    // An upload that started earlier keeps the migration from finishing before the failover.
    let source = local(&"slow".repeat(1_000_000));
    site.account
        .clone()
        .update(cluster, 0, json!({"restrictions": {"upload_rate": "64KiB"}}));
    std::thread::scope(|scope| {
        let uploads = [0, 1].map(|node| {
            let site = &site;
            let source = &source;
            scope.spawn(move || site.put(Client::Sftp, node, source.path(), &format!("slow{node}")))
        });
        await_true("the uploads start", || {
            site.account
                .sessions(cluster, 0)
                .iter()
                .filter(|session| session["bytes_in"].as_u64() > Some(1000))
                .count()
                == 2
        });
        cli(cluster, "storage set files --encryption-enabled true --wait").assert_ok();
        let listing = site.login(2).sftp("ls -l many").assert_ok().stdout;
        assert_eq!(
            listing.matches(&format!(" {} ", content.len())).count(),
            FILES,
            "{listing}"
        );
        await_true("progress", || {
            status(cluster, 0, "files")["migration"]["progress"]["rewritten_files"].as_u64() > Some(0)
        });
        let jobs = cli(cluster, "node job list").stdout;
        let line = jobs.lines().find(|line| line.starts_with("migration/")).expect(&jobs);
        let holder = cluster
            .nodes
            .iter()
            .position(|node| line.contains(&format!(" {} ", node.name)))
            .unwrap();
        cluster.nodes[holder].kill();
        let node = (holder + 1) % 3;
        await_true("a quorum", || {
            cluster
                .api(node)
                .put(&site.account.api_path(), &{
                    let mut spec = site.account.spec.clone();
                    spec.as_object_mut().unwrap().remove("password");
                    spec
                })
                .status
                == 200
        });
        let mut number = 0;
        eventually("the migration finishes", 4 * limits::START, || {
            number += 1;
            let name = format!("many/{}", number % FILES);
            let new = text(number);
            site.write(Client::CurlHttp, node, &name, &new).assert_ok();
            assert!(site.read(node, &name).assert_ok().stdout == new);
            let status = status(cluster, node, "files");

            (status["migration"]["progress"]["phase"] == "finished")
                .then_some(())
                .ok_or(status.to_string())
        });
        for (index, upload) in uploads.into_iter().enumerate().filter(|(index, _)| *index != holder) {
            upload.join().unwrap().assert_ok();
            assert!(site.read(node, &format!("slow{index}")).stdout == "slow".repeat(1_000_000));
        }
        cluster.nodes[holder].start();
        cluster.wait_ready(holder);
    });
    assert_no_marker(cluster);
    assert_not_repeated(0);
    for command in ["storage rotate-key files", "storage rekey files --wait"] {
        cli(cluster, command).assert_ok();
    }
    assert_eq!(status(cluster, 0, "files")["older_keys"], 0);
    assert_not_repeated(0);
    assert!(site.curl(&["-d", "", link["url"].as_str().unwrap()]).assert_ok().stdout == content);
}

#[test]
#[ignore = "full: a failover"]
fn folder_is_migrated_in_use() {
    let _guard = concurrent_guard();
    assert_migrates_in_use(&Cluster::start(3));
}

#[test]
#[ignore = "full: a failover"]
fn bucket_is_migrated_in_use() {
    let _guard = concurrent_guard();
    assert_migrates_in_use(&start_on_bucket(Flavor::Minio));
}

#[test]
#[ignore = "full: large uploads to a bucket"]
fn bucket_gets_no_additional_requests() {
    let _guard = concurrent_guard();
    let bucket = ObjectServer::shared(Flavor::Minio).bucket();
    let relay = Relay::start(bucket.address);
    let mut cluster = crate::support::bucket::start_cluster(1, &bucket.spec_at(relay.address()));
    let count = |cluster: &Cluster| {
        let site = Site::new(cluster);
        [100, 250_000].map(|lines| {
            let name = format!("counted{lines}");
            let content = text(lines);
            relay.take_requests();
            site.write(Client::CurlHttp, 0, &name, &content).assert_ok();
            assert!(site.read(0, &name).stdout == content);
            // Lookups are cached for a time, so their number varies.
            let count = relay
                .take_requests()
                .iter()
                .filter(|request| {
                    request.method != "HEAD" && request.target.split('?').next().unwrap().ends_with(&name)
                })
                .count();
            // A file of the same age as one that was rewritten has its header read.
            site.curl(&["-X", "DELETE", &site.url(Client::CurlHttp, 0, &name)])
                .assert_ok();
            count
        })
    };
    let plain = count(&cluster);
    cluster.encrypt("bucket");
    assert!(plain[0] > 0);
    assert_eq!(count(&cluster), plain);
}

#[test]
#[ignore = "full: needs Vault"]
fn vault_wraps_keys_and_is_needed_only_at_a_start() {
    let _guard = concurrent_guard();
    let mut cluster = Cluster::start(1);
    let address = format!("{}:8200", address::allocate_client());
    let vault = |line: &str| {
        let mut command = process::command(target_dir().join("test-tools/vault/bin/vault"));
        command
            .args(line.split(' '))
            .env("VAULT_ADDR", format!("http://{address}"))
            .env("VAULT_TOKEN", "root");
        command
    };
    let server = Process::start(
        "vault",
        vault(&format!(
            "server -dev -dev-no-store-token -dev-root-token-id=root -dev-listen-address={address}"
        )),
        &cluster.path("vault.log"),
    );
    await_true("Vault starts", || {
        process::run(vault("secrets enable transit"), b"").status.success()
    });
    process::run(vault("write -f transit/keys/argosy"), b"").assert_ok();
    cluster.encrypt("files");
    let site = Site::of(&cluster, Account::create(&cluster));
    site.write(Client::Sftp, 0, "before", MARKER).assert_ok();
    put(
        &cluster,
        "vault-servers/corp",
        json!({"url": format!("http://{address}"), "access_token": "wrong"}),
    );
    cli(&cluster, "storage set files --encryption-vault-server corp").assert_ok();
    await_true("the warning", || cli(&cluster, "status").stdout.contains("403"));
    put(
        &cluster,
        "vault-servers/corp",
        json!({"url": format!("http://{address}"), "access_token": "root"}),
    );
    await_true("the existing key is wrapped", || {
        cli(&cluster, "storage key list").stdout.contains("corp")
    });
    process::run(vault("write -f transit/keys/argosy/rotate"), b"").assert_ok();
    cli(&cluster, "storage rotate-key files").assert_ok();
    cluster.back_up("backup");

    server.pause();
    site.write(Client::Sftp, 0, "during", MARKER).assert_ok();
    assert_eq!(site.read(0, "before").stdout, MARKER);
    cli(&cluster, "storage rotate-key files").assert_failed();
    let decrypt = "storage decrypt @backup --backup-passphrase-file - --from @files";
    assert_refused(cli(&cluster, decrypt), "Verified 0 of 2");
    cluster.nodes[0].stop();
    cluster.nodes[0].start();
    cluster.wait_ready(0);
    site.read(0, "before").assert_failed();
    site.write(Client::Sftp, 0, "after", MARKER).assert_failed();
    server.resume();
    await_true("the keys are loaded", || {
        ["before", "during"]
            .iter()
            .all(|name| site.read(0, name).stdout == MARKER)
    });
    cli(&cluster, decrypt).assert_ok();
    assert_no_marker(&cluster);
}
