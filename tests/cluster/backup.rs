//! Backups, scheduled backups, restoring, and recovery from the loss of a quorum.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::{Value, json};

use crate::support::cluster::{Node, SFTP_PORT, argosy};
use crate::support::process::{self, CommandOutput};
use crate::support::{Account, Cluster, Login, concurrent_guard, eventually, limits};

const PASSPHRASE: &str = "correct horse battery staple";

/// Runs `argosy backup VERB FILE` with `passphrase` on standard input, after `configure` has added arguments.
fn backup(
    verb: &str,
    file: &Path,
    passphrase: &str,
    configure: impl FnOnce(&mut std::process::Command),
) -> CommandOutput {
    let mut command = argosy();
    command.args(["backup", verb]).arg(file);
    command.args(["--backup-passphrase-file", "-", "-o", "json"]);
    configure(&mut command);
    process::run(command, format!("{passphrase}\n").as_bytes())
}

fn restore(file: &Path, passphrase: &str, node: &Node) -> CommandOutput {
    backup("restore", file, passphrase, |command| node.add_flags(command))
}

#[track_caller]
fn assert_error(output: CommandOutput, fragment: &str) {
    let text = output.assert_failed().combined();
    assert!(text.contains(fragment), "expected `{fragment}` in: {text}");
}

fn parse(output: CommandOutput) -> Value {
    serde_json::from_str(&output.assert_ok().stdout).unwrap()
}

fn metric(cluster: &Cluster, node: usize, series: &str) -> Option<f64> {
    let text = cluster.api(node).get("/metrics").text();
    let value = text
        .lines()
        .find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    value.map(|value| value.parse().unwrap())
}

fn file_names(folder: &Path) -> BTreeSet<String> {
    let entries = std::fs::read_dir(folder).into_iter().flatten();
    entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect()
}

#[test]
fn restore_keeps_state_keys_and_tokens() {
    let _guard = concurrent_guard();
    let source = Cluster::start(1);
    let account = Account::create(&source);
    let certificate = [
        "certificate",
        "create",
        "web",
        "--self-signed",
        "--name",
        "files.example.com",
    ];
    source.cli(0, &certificate, b"").assert_ok();
    source.cli(0, &["node", "ca", "rotate", "--yes"], b"").assert_ok();
    let join_token = source.join_token(0);
    let export =
        |cluster: &Cluster| cluster.api(0).get("/api/v1/export?with_credentials=true").json()["objects"].clone();
    let history = |cluster: &Cluster| {
        let mut page = cluster.api(0).get("/api/v1/history?kind=account").assert_ok().json();
        page["revision"].take();
        page
    };

    let file = source.path("argosy.backup");
    let token_file = source.path("token");
    std::fs::write(&token_file, &source.token).unwrap();
    let ca_file = source.nodes[0].data_dir.join("cluster/ca.crt");
    let remotely = |command: &mut std::process::Command| {
        let server = source.nodes[0].socket_addr(crate::support::cluster::ADMIN_PORT);
        command.args(["--server", &format!("https://{server}")]);
        command.arg("--ca").arg(&ca_file).arg("--token-file").arg(&token_file);
    };
    assert_error(backup("create", &file, "short", remotely), "needs at least 8");
    assert!(!file.exists());
    let created = parse(backup("create", &file, PASSPHRASE, remotely));
    assert_eq!(parse(backup("verify", &file, PASSPHRASE, |_| {})), created);
    let bytes = std::fs::read(&file).unwrap();
    assert!(
        !bytes
            .windows(account.name.len())
            .any(|part| part == account.name.as_bytes())
    );

    let mut target = Cluster::empty();
    let node = target.next_node();
    let truncated = source.path("truncated.backup");
    std::fs::write(&truncated, &bytes[..bytes.len() - 1]).unwrap();
    assert_error(
        backup("verify", &truncated, PASSPHRASE, |_| {}),
        "damaged or incomplete",
    );
    assert_error(restore(&truncated, PASSPHRASE, &node), "damaged or incomplete");
    assert_error(restore(&file, "another passphrase", &node), "passphrase is incorrect");
    assert_error(restore(&file, PASSPHRASE, &source.nodes[0]), "already contains a node");
    assert_eq!(file_names(&node.data_dir), BTreeSet::new());

    // An interrupted restore leaves this behind.
    std::fs::create_dir_all(node.data_dir.join("cluster.restoring/log")).unwrap();
    let restored = parse(restore(&file, PASSPHRASE, &node));
    assert_eq!(
        (&restored["revision"], &restored["epoch"]),
        (&created["revision"], &json!(1))
    );
    assert!(restored["last_change"]["at"].is_string(), "{restored}");
    node.start();
    target.token.clone_from(&source.token);
    target.nodes.push(node);
    target.wait_ready(0);

    let restored_ca = std::fs::read(target.nodes[0].data_dir.join("cluster/ca.crt")).unwrap();
    assert_eq!(restored_ca, std::fs::read(&ca_file).unwrap());
    assert_eq!(export(&target), export(&source));
    assert_eq!(history(&target), history(&source));
    assert_eq!(metric(&target, 0, "argosy_jobs_paused"), Some(1.0));
    assert!(std::net::TcpStream::connect(target.nodes[0].socket_addr(SFTP_PORT)).is_ok());
    Login::new(&target, &account, 0).sftp("ls\n").assert_ok();
    // A file that arrives after the restore says nothing about the earlier ones.
    account.write_file("new", b"new");
    assert_error(target.cli(0, &["status"], b""), "argosy storage confirm-files files");
    let missing = metric(&target, 0, "argosy_storages_missing_files").unwrap();
    target.cli(0, &["storage", "confirm-files", "files"], b"").assert_ok();
    assert_eq!(metric(&target, 0, "argosy_storages_missing_files"), Some(missing - 1.0));
    assert_eq!(target.api(0).get("/api/v1/join-tokens").json()["objects"], json!([]));
    target.join();
    assert_eq!(target.api(1).get(&account.api_path()).status, 200);

    // The source is unaffected, and its token is still valid there.
    source.run_join(&source.next_node(), &join_token).assert_ok();
    assert_eq!(metric(&source, 0, "argosy_jobs_paused"), Some(0.0));
}

/// Returns the paths and contents of everything below `folder`.
fn tree(folder: &Path) -> BTreeSet<(std::path::PathBuf, Vec<u8>)> {
    let mut found = BTreeSet::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(tree(&path));
        }
        found.insert((path.clone(), std::fs::read(path).unwrap_or_default()));
    }
    found
}

#[test]
#[ignore = "full: slow"]
fn rehearsal_touches_nothing_and_takes_over_only_from_a_stopped_original() {
    let _guard = concurrent_guard();
    let source = Cluster::start(1);
    let account = Account::create(&source);
    account.write_file("invoice", b"invoice");

    // Only the copy has this server, once the original has deleted it.
    let unused = std::net::TcpListener::bind(source.nodes[0].socket_addr(0));
    let bank_address = unused.unwrap().local_addr().unwrap();
    let url = format!("http://{bank_address}/");
    let server = json!({"type": "http", "url": url, "allow_private_network": true});
    source.api(0).put("/api/v1/storages/bank", &server).assert_ok();
    let mut disabled = Account::create(&source);
    let deleted = Account::create(&source);
    let report = account.write_local_file(&source, "report", b"report");
    Login::new(&source, &account, 0)
        .sftp(&format!("put {} report\n", report.display()))
        .assert_ok();
    let await_report = |cluster: &Cluster| {
        eventually("the history of the file", limits::START, || {
            let listed = cluster.cli(0, &["file", "list"], b"").combined();
            listed.contains("report").then_some(()).ok_or(listed)
        });
    };
    await_report(&source);

    let file = source.back_up("argosy.backup");
    disabled.update(&source, 0, json!({"enabled": false}));
    source.api(0).delete(&deleted.api_path()).assert_ok();
    source.api(0).delete("/api/v1/storages/bank?wait=enforced").assert_ok();

    let mut target = Cluster::empty();
    let node = target.next_node();
    restore(&file, crate::support::cluster::BACKUP_PASSPHRASE, &node).assert_ok();
    let bank = std::net::TcpListener::bind(bank_address).unwrap();
    bank.set_nonblocking(true).unwrap();
    node.start();
    target.token.clone_from(&source.token);
    target.nodes.push(node);
    target.wait_ready(0);

    await_report(&target);
    assert_error(
        target.cli(0, &["node", "job", "resume"], b""),
        "original cluster is still using",
    );
    source.nodes[0].kill();

    let before = tree(&source.path("files"));
    let login = Login::new(&target, &account, 0);
    let local = account.write_local_file(&target, "test", b"test");
    let upload = format!("put {} test\n", local.display());
    login.sftp("ls invoice\n").assert_ok();
    for change in [upload.as_str(), "rm invoice\n", "rename invoice other\n", "mkdir new\n"] {
        login.sftp(change).assert_failed();
    }
    let invoice = format!("files:/{}/invoice", account.name);
    target
        .cli(0, &["file", "delete", &invoice, "--yes"], b"")
        .assert_failed();
    target
        .cli(0, &["storage", "test", "files", "--write"], b"")
        .assert_failed();
    target.cli(0, &["doctor"], b"");
    assert_eq!(tree(&source.path("files")), before);
    assert!(bank.accept().is_err(), "the copy has connected to a partner");

    let resumed = target.cli(0, &["node", "job", "resume"], b"").assert_ok().stdout;
    for revoked in [&disabled, &deleted] {
        assert!(resumed.contains(&revoked.name), "{resumed}");
        assert!(!Login::new(&target, revoked, 0).succeeds());
    }
    eventually("an upload", limits::START, || {
        let output = login.sftp(&upload);
        output.status.success().then_some(()).ok_or_else(|| output.combined())
    });
}

#[test]
#[ignore = "full: restores a backup"]
fn restore_finds_an_upload_that_was_waiting_for_its_handover() {
    let _guard = concurrent_guard();
    let source = Cluster::start(1);
    let account = Account::create(&source);
    account.write_file("in/earlier.tmp", b"");
    let folder = |name: &str| format!("files:{}/{name}", account.spec["home"]["folder"].as_str().unwrap());
    let route = ["--from", &folder("in"), "--to", &folder("out"), "--after", "delete"];
    let create = [
        &["transfer", "create", "route", "--stable-for", "10s", "--wait"],
        &route[..],
    ]
    .concat();
    source.cli(0, &create, b"").assert_ok();

    let file = source.path("argosy.backup");
    let locally = |command: &mut std::process::Command| _ = command.arg("--data").arg(&source.nodes[0].data_dir);
    backup("create", &file, PASSPHRASE, locally).assert_ok();
    source
        .cli(0, &["transfer", "set", "route", "--stable-for", "1h", "--wait"], b"")
        .assert_ok();
    let login = Login::new(&source, &account, 0);
    login.python("abandoned_upload.py", json!({"path": "in/a"})).assert_ok();
    source.nodes[0].kill();

    let mut target = Cluster::empty();
    let node = target.next_node();
    restore(&file, PASSPHRASE, &node).assert_ok();
    node.start();
    target.token.clone_from(&source.token);
    target.nodes.push(node);
    target.wait_ready(0);

    eventually("the record to be back", limits::START, || {
        metric(&target, 0, r#"argosy_file_records{stage="handed-over"}"#)
            .filter(|count| *count == 1.0)
            .ok_or("no record".into())
    });
    Login::new(&target, &account, 0).sftp("ls in/a\n").assert_ok();
    assert_eq!(account.read_file("in/a"), None);

    target.cli(0, &["storage", "confirm-files", "files"], b"").assert_ok();
    target.cli(0, &["node", "job", "resume"], b"").assert_ok();
    eventually("the delivery", limits::START, || {
        account.read_file("out/a").ok_or("no file".into())
    });
}

#[test]
#[ignore = "full: restores a backup"]
fn restore_finds_surviving_files_and_remembers_their_backup() {
    let _guard = concurrent_guard();
    let source = Cluster::start(1);
    Account::create(&source).write_file("old", b"old");
    source.create_storage("lost", "relaxed");
    let record = ["storage", "record-backup", "files", "--interval", "1h", "--failed"];
    source.cli(0, &record, b"").assert_ok();
    let file = source.path("argosy.backup");
    let create = [
        "backup",
        "create",
        file.to_str().unwrap(),
        "--backup-passphrase-file",
        "-",
    ];
    source.cli(0, &create, PASSPHRASE.as_bytes()).assert_ok();

    let mut target = Cluster::empty();
    let node = target.next_node();
    restore(&file, PASSPHRASE, &node).assert_ok();
    node.start();
    target.token.clone_from(&source.token);
    target.nodes.push(node);
    target.wait_ready(0);
    let status = || target.api(0).get("/api/v1/status").text();
    eventually("the files to be found", limits::START, || {
        let text = status();
        (!text.contains("confirm-files files")).then_some(()).ok_or(text)
    });
    assert!(status().contains("confirm-files lost"));

    let warning = "the backup of the files of storage `files`";
    assert!(status().contains(warning));
    target.cli(0, &record[..5], b"").assert_ok();
    assert!(!status().contains(warning));
    let interval = metric(&target, 0, r#"argosy_file_backup_interval_seconds{storage="files"}"#);
    assert_eq!(interval, Some(3600.0));
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn schedule_retains_own_backups_and_does_not_follow_links() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let folder = cluster.path("files/backups");
    let outside = cluster.path("outside");
    std::fs::create_dir(&outside).unwrap();
    std::os::unix::fs::symlink(&outside, &folder).unwrap();
    let create = "backup schedule create often --storage files --folder /backups --interval 1s --max-backups 2 \
                  --backup-passphrase-file -";
    let create: Vec<_> = create.split_whitespace().collect();
    assert_error(cluster.cli(0, &create, b"short\n"), "needs at least 8");
    cluster
        .cli(0, &create, format!("{PASSPHRASE}\n").as_bytes())
        .assert_ok();
    eventually("the job to report the link", limits::START, || {
        let jobs = cluster
            .cli(0, &["node", "job", "list", "-o", "json"], b"")
            .assert_ok()
            .stdout;
        jobs.contains("symbolic link").then_some(()).ok_or(jobs)
    });
    assert_eq!(file_names(&outside), BTreeSet::new());

    let foreign = ["often-19990101T000000Z.backup", "often-29990101T000000Z.backup"].map(str::to_owned);
    let prepared = cluster.path("files/prepared");
    std::fs::create_dir(&prepared).unwrap();
    for name in &foreign {
        std::fs::write(prepared.join(name), b"not a backup").unwrap();
    }
    // Exchanged in one step, or the job could create the folder in between.
    let cwd = rustix::fs::CWD;
    let exchange = rustix::fs::RenameFlags::EXCHANGE;
    rustix::fs::renameat_with(cwd, &prepared, cwd, &folder, exchange).unwrap();
    let foreign = BTreeSet::from(foreign);
    let mut seen = BTreeSet::new();
    let retained = eventually("the oldest backup to be deleted", limits::START, || {
        let own = &file_names(&folder) - &foreign;
        seen.extend(own.clone());
        if own.len() == 2 && seen.len() > 2 {
            Ok(own)
        } else {
            Err(format!("{own:?}"))
        }
    });
    assert!(!retained.contains(seen.first().unwrap()));
    assert!(file_names(&folder).is_superset(&foreign));
    let series = |name: &str| format!("argosy_backup_{name}_seconds{{schedule=\"often\"}}");
    assert_eq!(metric(&cluster, 0, &series("interval")), Some(1.0));
    assert!(metric(&cluster, 0, &series("age")).is_some());

    cluster.nodes[0].stop();
    let newest = (&file_names(&folder) - &foreign).pop_last().unwrap();
    backup("verify", &folder.join(newest), PASSPHRASE, |_| {}).assert_ok();
}

#[test]
#[ignore = "full: takes 25 s"]
fn recovered_learner_rejects_old_members() {
    let _guard = concurrent_guard();
    let mut cluster = Cluster::start(2);
    let learner = cluster.next_node();
    let mut join = argosy();
    join.args(["join", "--learner", "--token-stdin"]);
    learner.add_flags(&mut join);
    process::run(join, format!("{}\n", cluster.join_token(0)).as_bytes()).assert_ok();
    learner.start();
    cluster.nodes.push(learner);
    cluster.wait_ready(2);
    super::certificates::rotate_key(&cluster, 0, "n3");
    cluster.cli(2, &["node", "ca", "rotate"], b"").assert_ok();
    let old_token = cluster.join_token(0);
    let kept = Account::create(&cluster);
    let recover = |flags: &[&str]| cluster.cli(2, &[&["node", "recover", "-o", "json"], flags].concat(), b"");

    assert_error(recover(&["--yes"]), "stop it first");
    // After a kill, the node's state is only in its log.
    cluster.nodes[2].kill();
    assert_error(recover(&["--yes"]), "a quorum is reachable");
    cluster.api(0).put("/api/v1/accounts/lost", &json!({})).assert_ok();
    cluster.nodes[0].kill();
    eventually("n2 to notice the loss of its quorum", limits::START, || {
        let status = cluster.api(1).request("GET", "/health/cluster", &[], b"")?.status;
        (status == 503).then_some(()).ok_or(status.to_string())
    });
    assert_error(recover(&["--yes"]), "run the recovery on n2 instead");
    let file = cluster.path("local.backup");
    let on_survivor = |command: &mut std::process::Command| {
        command.arg("--local").arg("--data").arg(&cluster.nodes[1].data_dir);
    };
    backup("create", &file, PASSPHRASE, on_survivor).assert_ok();
    cluster.nodes[1].kill();
    assert_error(recover(&[]), "pass --yes");
    let recovered = parse(recover(&["--yes"]));
    assert_eq!(
        (&recovered["removed"], &recovered["epoch"]),
        (&json!(["n1", "n2"]), &json!(1))
    );
    assert_eq!(parse(recover(&["--yes"]))["changed"], false);

    // The old voters come back first and form their own quorum.
    cluster.nodes[0].start();
    cluster.nodes[1].start();
    eventually("the old quorum", limits::START, || {
        let response = cluster.api(0).request("GET", "/api/v1/accounts/lost", &[], b"")?;
        (response.status == 200).then_some(()).ok_or(response.text())
    });
    cluster.nodes[2].start();
    cluster.wait_ready(2);
    for old in 0..2 {
        eventually("an old member to report the new epoch", limits::START, || {
            let text = cluster.api(old).request("GET", "/health/ready", &[], b"")?.text();
            text.contains("n3 was recovered").then_some(()).ok_or(text)
        });
    }
    let api = cluster.api(2);
    api.put("/api/v1/accounts/new", &json!({})).assert_ok();
    assert_eq!(api.get("/api/v1/accounts/lost").status, 404);
    assert_eq!(metric(&cluster, 2, "argosy_jobs_paused"), Some(1.0));
    Login::new(&cluster, &kept, 2).sftp("ls\n").assert_ok();

    // Without its quorum, an old member stops.
    cluster.nodes[0].kill();
    let status = cluster.nodes[1].process().as_mut().unwrap().wait(limits::START);
    assert!(!status.success());
    assert!(
        cluster.nodes[1]
            .log_tail()
            .contains("the node stopped: node n3 was recovered")
    );

    std::fs::remove_dir_all(&cluster.nodes[0].data_dir).unwrap();
    assert_error(
        cluster.run_join(&cluster.nodes[0], &old_token),
        "rejected the join request",
    );
    cluster.run_join(&cluster.nodes[0], &cluster.join_token(2)).assert_ok();
    cluster.nodes[0].start();
    cluster.wait_ready(0);
    cluster.wait_voters(2);
    assert_eq!(cluster.api(0).get("/api/v1/accounts/new").status, 200);
    let nodes = api.get("/api/v1/nodes").json();
    let ids: Vec<_> = nodes["nodes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|node| node["id"].as_u64().unwrap())
        .collect();
    assert!(ids[0] == 3 && ids[1] > 1_000_000_000, "{ids:?}");
    cluster.assert_no_panics();
}
