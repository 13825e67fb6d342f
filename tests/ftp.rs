//! Tests FTP, explicit FTPS and implicit FTPS on every node with curl, lftp, ncftp, Python's ftplib, rclone and
//! FileZilla, and compares the transferred bytes.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use crate::admin::events::read_journal;
use crate::support::account::random_bytes;
use crate::support::tree::{assert_same_tree, create_plain_tree};
use crate::support::{
    Account, Cluster, Service, eventually, limits, process, repository_root, shared_cluster, target_dir,
};

/// Service kinds: plain FTP, explicit TLS (`AUTH TLS`) and implicit TLS.
const KINDS: [&str; 3] = ["ftp", "ftps", "ftps-implicit"];

/// Creates a service of `kind` on a unique port.
fn create_service<'a>(cluster: &'a Cluster, kind: &str) -> Service<'a> {
    Service::create_with_tls(cluster, kind, &json!({"ftp": {"passive_ports": "23000-23999"}}))
}

fn create_plain_service(cluster: &Cluster) -> Service<'_> {
    create_service(cluster, "ftp")
}

fn url(cluster: &Cluster, service: &Service<'_>, index: usize, path: &str) -> String {
    format!("ftp://{}:{}/{path}", cluster.nodes[index].address, service.port)
}

/// Builds a curl command that authenticates with the password of `account`.
pub fn curl(account: &Account, args: &[&str]) -> Command {
    let mut command = process::command("curl");
    command
        .args(["--silent", "--show-error", "--max-time", "60", "--user"])
        .arg(format!("{}:{}", account.name, account.password))
        .args(args);
    command
}

#[test]
fn curl_transfers_resumes_and_lists() {
    let shared = shared_cluster();
    let cluster = &*shared;
    let account = Account::create(cluster);
    let service = create_plain_service(cluster);
    let local = crate::support::temp_dir();
    let path = |name: &str| local.path().join(name).display().to_string();
    let content = random_bytes(31, 3_000_001);
    std::fs::write(path("whole"), &content).unwrap();
    std::fs::write(path("half"), &content[..1_000_000]).unwrap();
    for index in 0..cluster.nodes.len() {
        let remote = |name: &str| url(cluster, &service, index, name);
        let run = |args: &[&str]| process::run(curl(&account, args), b"").assert_ok();
        run(&[
            "--ftp-create-dirs",
            "-T",
            &path("whole"),
            &remote(&format!("at-{index}/f")),
        ]);
        assert!(
            std::fs::read(account.home.join(format!("at-{index}/f"))).unwrap() == content,
            "upload"
        );
        let other = url(
            cluster,
            &service,
            (index + 1) % cluster.nodes.len(),
            &format!("at-{index}/f"),
        );
        run(&["-o", &path("back"), &other]);
        assert!(
            std::fs::read(path("back")).unwrap() == content,
            "download through another node"
        );
        std::fs::copy(path("half"), path("part")).unwrap();
        run(&["-C", "-", "-o", &path("part"), &other]);
        assert!(std::fs::read(path("part")).unwrap() == content, "resumed download");
        run(&["-T", &path("half"), &remote(&format!("at-{index}/r"))]);
        run(&["-C", "-", "-T", &path("whole"), &remote(&format!("at-{index}/r"))]);
        assert!(
            std::fs::read(account.home.join(format!("at-{index}/r"))).unwrap() == content,
            "resumed upload"
        );
        run(&["--ftp-port", "-", "-o", &path("active"), &other]);
        assert!(std::fs::read(path("active")).unwrap() == content, "active mode");
        run(&["--disable-epsv", "-o", &path("pasv"), &other]);
        assert!(std::fs::read(path("pasv")).unwrap() == content, "PASV");
        let listed = run(&[&remote(&format!("at-{index}/"))]);
        assert!(listed.stdout.contains("3000001"), "{}", listed.stdout);
        process::run(curl(&account, &[&remote("missing")]), b"").assert_failed();
        let mut wrong_password = account.clone();
        wrong_password.password = "wrong".to_owned();
        process::run(curl(&wrong_password, &[&remote("")]), b"").assert_failed();
    }
}

#[test]
fn download_larger_than_the_socket_buffers_is_exact() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let service = create_plain_service(&shared);
    let local = crate::support::temp_dir();
    let content = random_bytes(32, 48_000_001);
    std::fs::create_dir_all(&account.home).unwrap();
    std::fs::write(account.home.join("large"), &content).unwrap();
    let path = local.path().join("large");
    let remote = url(&shared, &service, 0, "large");
    let args = ["--limit-rate", "40M", "-o", path.to_str().unwrap(), &remote];
    process::run(curl(&account, &args), b"").assert_ok();
    assert!(std::fs::read(path).unwrap() == content);
}

#[test]
fn curl_transfers_and_resumes_over_tls() {
    let shared = shared_cluster();
    let cluster = &*shared;
    let account = Account::create(cluster);
    let local = crate::support::temp_dir();
    let file = |name: &str| local.path().join(name).display().to_string();
    let content = random_bytes(41, 3_000_001);
    std::fs::write(file("whole"), &content).unwrap();
    std::fs::write(file("half"), &content[..1_000_000]).unwrap();
    for kind in ["ftps", "ftps-implicit"] {
        let service = create_service(cluster, kind);
        for (index, node) in cluster.nodes.iter().enumerate() {
            let run = |name: &str, args: &[&str]| {
                let remote = format!("{}:{}/{kind}-{index}-{name}", node.address, service.port);
                process::run(curl_for_kind(kind, &account, args, &remote), b"").assert_ok()
            };
            let read_uploaded =
                |name: &str| std::fs::read(account.home.join(format!("{kind}-{index}-{name}"))).unwrap();
            run("f", &["-T", &file("whole")]);
            assert!(read_uploaded("f") == content, "upload");
            run("f", &["-o", &file("back")]);
            assert!(std::fs::read(file("back")).unwrap() == content, "download");
            std::fs::copy(file("half"), file("part")).unwrap();
            run("f", &["-C", "-", "-o", &file("part")]);
            assert!(std::fs::read(file("part")).unwrap() == content, "resumed download");
            run("r", &["-T", &file("half")]);
            run("r", &["-C", "-", "-T", &file("whole")]);
            assert!(read_uploaded("r") == content, "resumed upload");
        }
    }
}

/// All nodes listen on `::1`, each on a different port. PASV and PORT cannot express an IPv6 address.
#[test]
#[ignore = "full: repeats a rule for another protocol"]
fn curl_transfers_over_ipv6_with_epsv_and_eprt() {
    let shared = shared_cluster();
    let cluster = &*shared;
    let account = Account::create(cluster);
    let local = crate::support::temp_dir();
    let file = |name: &str| local.path().join(name).display().to_string();
    let content = random_bytes(46, 3_000_001);
    std::fs::write(file("whole"), &content).unwrap();
    let modes = [("epsv", &[][..]), ("eprt", &["--ftp-port", "-"][..])];
    // curl 7.88 does not start TLS on an active-mode data connection.
    for (kind, modes) in [("ftp", &modes[..]), ("ftps", &modes[..1])] {
        let mut service = create_service(cluster, kind);
        let ports: Vec<u16> = (service.port..).step_by(1_000).take(cluster.nodes.len()).collect();
        let nodes = cluster.nodes.iter().zip(&ports);
        let nodes: Value = nodes
            .map(|(node, port)| (node.name.clone(), json!({"port": port})))
            .collect();
        service.update(&json!({"address": "::1", "nodes": nodes}));
        for (index, port) in ports.iter().enumerate() {
            for (mode, flags) in modes {
                let name = format!("{kind}-{index}-{mode}");
                let remote = format!("[::1]:{port}/{name}");
                let run = |args: &[&str]| {
                    let args = [&["--globoff"][..], *flags, args].concat();
                    process::run(curl_for_kind(kind, &account, &args, &remote), b"").assert_ok()
                };
                run(&["-T", &file("whole")]);
                assert!(
                    std::fs::read(account.home.join(&name)).unwrap() == content,
                    "{name}: up"
                );
                run(&["-o", &file(&name)]);
                assert!(std::fs::read(file(&name)).unwrap() == content, "{name}: down");
            }
        }
    }
}

/// Builds a curl command for `remote` (`host:port/path`) on a service of `kind`.
fn curl_for_kind(kind: &str, account: &Account, args: &[&str], remote: &str) -> Command {
    let (scheme, tls) = match kind {
        "ftp" => ("ftp", &[][..]),
        "ftps" => ("ftp", &["--insecure", "--ssl-reqd"][..]),
        _ => ("ftps", &["--insecure"][..]),
    };
    let mut command = curl(account, tls);
    command.args(args).arg(format!("{scheme}://{remote}"));
    command
}

#[test]
#[ignore = "full: repeats a rule for another protocol"]
fn logins_transfers_and_changes_are_journaled() {
    let shared = shared_cluster();
    let cluster = &*shared;
    let local = crate::support::temp_dir();
    let file = local.path().join("five").display().to_string();
    std::fs::write(&file, b"hello").unwrap();
    for (kind, protocol) in [("ftp", "ftp"), ("ftps", "ftps"), ("ftps-implicit", "ftps")] {
        let account = Account::create(cluster);
        let service = create_service(cluster, kind);
        let remote = format!("{}:{}/new", cluster.nodes[1].address, service.port);
        process::run(curl_for_kind(kind, &account, &["-T", &file], &remote), b"").assert_ok();
        assert_eq!(
            process::run(curl_for_kind(kind, &account, &[], &remote), b"")
                .assert_ok()
                .stdout,
            "hello"
        );
        let mut wrong_password = account.clone();
        wrong_password.password = "wrong".to_owned();
        process::run(curl_for_kind(kind, &wrong_password, &[], &remote), b"").assert_failed();
        let changes = [
            "MKD /folder",
            "RNFR /new",
            "RNTO /folder/moved",
            "DELE /folder/moved",
            "RMD /folder",
        ];
        let changes: Vec<&str> = changes.into_iter().flat_map(|change| ["--quote", change]).collect();
        let root = format!("{}:{}/", cluster.nodes[1].address, service.port);
        process::run(curl_for_kind(kind, &account, &changes, &root), b"").assert_ok();
        // Event number, event name and required fields.
        let expected = [
            (
                10,
                "login-accepted",
                json!({"method": "password", "service": service.name}),
            ),
            (
                11,
                "login-failed",
                json!({"method": "password", "service": service.name}),
            ),
            (12, "session-ended", json!({"bytes_in": 5})),
            (
                34,
                "file-arrived",
                json!({"path": "/new", "bytes": 5, "outcome": "success"}),
            ),
            (
                21,
                "file-downloaded",
                json!({"path": "/new", "bytes": 5, "outcome": "success"}),
            ),
            (
                23,
                "renamed",
                json!({"path": "/new", "target": "/folder/moved", "outcome": "success"}),
            ),
            (
                24,
                "file-deleted",
                json!({"path": "/folder/moved", "outcome": "success"}),
            ),
            (25, "folder-created", json!({"path": "/folder", "outcome": "success"})),
            (26, "folder-removed", json!({"path": "/folder", "outcome": "success"})),
        ];
        await_events(cluster, &account, protocol, &expected);
    }
}

/// Waits until the second node's journal contains the `expected` events (number, name and fields) for `account`.
fn await_events(cluster: &Cluster, account: &Account, protocol: &str, expected: &[(u64, &str, Value)]) {
    eventually("all events are in the journal", limits::LINE, || {
        let events = read_journal(cluster, 1);
        let account_events = events.iter().filter(|event| event["account"] == account.name.as_str());
        let account_events: Vec<_> = account_events.filter(|event| event["protocol"] == protocol).collect();
        let is_missing = |(number, name, fields): &&(u64, &str, Value)| {
            let is_expected = |event: &&&Value| {
                let field_matches = |(key, value): (&String, &Value)| event[key] == *value;
                event["number"] == *number
                    && event["event"] == *name
                    && fields.as_object().unwrap().iter().all(field_matches)
            };
            !account_events.iter().any(|event| is_expected(&event))
        };
        match expected.iter().find(is_missing) {
            None => Ok(()),
            Some(missing) => Err(format!("{missing:?} is not in {account_events:?}")),
        }
    });
}

fn lftp(service: &Service<'_>, kind: &str, host: &str, account: &Account, commands: &str) -> Command {
    let mut command = process::command("lftp");
    let tls = match kind {
        "ftp" => "set ftp:ssl-allow no",
        _ => "set ssl:verify-certificate no; set ftp:ssl-force yes; set ftp:ssl-protect-data yes",
    };
    let settings = format!("set net:max-retries 1; set net:timeout 20; {tls}; set cmd:fail-exit yes");
    let scheme = if kind == "ftps-implicit" { "ftps" } else { "ftp" };
    let open = format!(
        "open -p {} -u '{}','{}' {scheme}://{host}",
        service.port, account.name, account.password
    );
    command.args(["--norc", "-c", &format!("{settings}; {open}; {commands}; bye")]);
    command
}

#[test]
#[ignore = "full: slow client test"]
fn lftp_mirrors_trees_in_both_directions() {
    let shared = shared_cluster();
    let cluster = &*shared;
    let account = Account::create(cluster);
    let local = crate::support::temp_dir();
    let source = local.path().join("tree");
    create_plain_tree(&source);
    for kind in KINDS {
        let service = create_service(cluster, kind);
        let run = |index: usize, commands: &str| {
            let host = cluster.nodes[index % cluster.nodes.len()].address.to_string();
            process::run(lftp(&service, kind, &host, &account, commands), b"").assert_ok();
        };
        for index in 0..cluster.nodes.len() {
            let remote = format!("{kind}-{index}");
            run(index, &format!("mirror -R --parallel=3 {} /{remote}", source.display()));
            assert_same_tree(&source, &account.home.join(&remote), "uploaded tree");
            let download_dir = local.path().join(&remote);
            run(
                index + 1,
                &format!("mirror --parallel=3 /{remote} {}", download_dir.display()),
            );
            assert_same_tree(&source, &download_dir, "downloaded tree");
        }
    }
}

#[test]
#[ignore = "full: slow"]
fn ncftp_transfers_trees_resumes_and_lists() {
    let shared = shared_cluster();
    let cluster = &*shared;
    let account = Account::create(cluster);
    let service = create_plain_service(cluster);
    let local = crate::support::temp_dir();
    let path = |name: &str| local.path().join(name).display().to_string();
    create_plain_tree(Path::new(&path("tree")));
    // ncftp does not descend into deeper trees.
    let deep: Vec<_> = (0..=20).map(|depth| format!("depth-{depth}")).collect();
    std::fs::remove_dir_all(Path::new(&path("tree")).join(deep.join("/"))).unwrap();
    let content = random_bytes(43, 1_000_001);
    std::fs::write(path("f"), &content).unwrap();
    for (index, node) in cluster.nodes.iter().enumerate() {
        let host = node.address.to_string();
        let ncftp = |program: &str, flags: &[&str], rest: &[&str]| {
            let mut command = process::command(program);
            command.env("HOME", local.path());
            command.args([
                "-u",
                &account.name,
                "-p",
                &account.password,
                "-P",
                &service.port.to_string(),
            ]);
            command.args(flags).args(rest);
            process::run(command, b"")
        };
        let put = |flags: &[&str], remote: &str, file: &str| {
            ncftp("ncftpput", flags, &["-V", &host, remote, file]).assert_ok()
        };
        let get = |flags: &[&str], download_dir: &str, remote: &str| {
            ncftp("ncftpget", flags, &["-V", &host, download_dir, remote])
        };
        let remote = format!("/ncftp-{index}");
        let remote_dir = account.home.join(&remote[1..]);
        let download_dir = path(&format!("back-{index}"));
        std::fs::create_dir(&download_dir).unwrap();
        put(&["-R", "-m"], &remote, &path("tree"));
        assert_same_tree(
            Path::new(&path("tree")),
            &remote_dir.join("tree"),
            "tree uploaded by ncftp",
        );
        get(&["-R"], &download_dir, &format!("{remote}/tree")).assert_ok();
        assert_same_tree(
            Path::new(&path("tree")),
            &Path::new(&download_dir).join("tree"),
            "tree downloaded by ncftp",
        );
        // Try to resume in both directions, then use active mode.
        std::fs::write(remote_dir.join("f"), &content[..400_000]).unwrap();
        // When ncftp resumes with sendfile, it sends the file from the start.
        ncftp("ncftpput", &["-z"], &["-V", &host, &remote, &path("f")]).assert_failed();
        assert!(
            std::fs::read(remote_dir.join("f")).unwrap() == content[..400_000],
            "refused upload"
        );
        put(&[], &remote, &path("f"));
        std::fs::write(format!("{download_dir}/f"), &content[..400_000]).unwrap();
        get(&["-z"], &download_dir, &format!("{remote}/f")).assert_ok();
        assert!(
            std::fs::read(format!("{download_dir}/f")).unwrap() == content,
            "resumed download"
        );
        put(&["-E"], &format!("{remote}/tree/empty"), &path("f"));
        assert!(
            std::fs::read(remote_dir.join("tree/empty/f")).unwrap() == content,
            "upload in active mode"
        );
        std::fs::remove_file(format!("{download_dir}/f")).unwrap();
        get(&["-E"], &download_dir, &format!("{remote}/f")).assert_ok();
        assert!(
            std::fs::read(format!("{download_dir}/f")).unwrap() == content,
            "download in active mode"
        );
        for format_flag in [&["-1"][..], &["-l"], &["-m"]] {
            let listed = ncftp("ncftpls", format_flag, &[&format!("ftp://{host}{remote}/tree/")])
                .assert_ok()
                .stdout;
            assert!(listed.contains("size-1000003"), "{format_flag:?}: {listed}");
        }
        get(&[], &download_dir, &format!("{remote}/missing")).assert_failed();
    }
}

#[test]
#[ignore = "full: slow"]
fn ftplib_checks_pass_with_tls_resumption() {
    let shared = shared_cluster();
    let cluster = &*shared;
    let account = Account::create(cluster);
    std::fs::create_dir_all(&account.home).unwrap();
    for kind in KINDS {
        let service = create_service(cluster, kind);
        for node in &cluster.nodes {
            let mut command = process::command(target_dir().join("test-venv/bin/python"));
            command
                .arg("-B")
                .arg(repository_root().join("tests/clients/ftp.py"))
                .args([&node.address.to_string(), &service.port.to_string()])
                .args([&account.name, &account.password, kind, "/python"]);
            let output = process::run(command, b"").assert_ok();
            assert!(output.stdout.contains("true"), "{}", output.stdout);
        }
    }
}

#[test]
#[ignore = "full: slow client test"]
fn rclone_copies_and_checks_tree() {
    let shared = shared_cluster();
    let cluster = &*shared;
    let account = Account::create(cluster);
    let local = crate::support::temp_dir();
    let source = local.path().join("tree");
    create_plain_tree(&source);
    let rclone = |args: &[&str]| {
        let mut command = process::command("rclone");
        command.args(["--config", "/dev/null", "--retries", "1"]).args(args);
        process::run(command, b"").assert_ok()
    };
    let obscured = rclone(&["obscure", &account.password]).stdout;
    for kind in KINDS {
        let service = create_service(cluster, kind);
        let tls = match kind {
            "ftp" => "",
            "ftps" => "explicit_tls=true,no_check_certificate=true,",
            _ => "tls=true,no_check_certificate=true,",
        };
        for (index, node) in cluster.nodes.iter().enumerate() {
            let remote = format!(
                ":ftp,{tls}host={},port={},user={},pass={}:/{kind}-{index}",
                node.address,
                service.port,
                account.name,
                obscured.trim()
            );
            rclone(&[
                "copy",
                "--create-empty-src-dirs",
                &source.display().to_string(),
                &remote,
            ]);
            assert_same_tree(
                &source,
                &account.home.join(format!("{kind}-{index}")),
                "tree copied by rclone",
            );
            rclone(&["check", "--download", &source.display().to_string(), &remote]);
        }
    }
}

/// Downloads one file and uploads another with FileZilla, using the protocol that `scheme` selects.
#[track_caller]
pub fn check_filezilla_transfers(account: &Account, scheme: &str, server: SocketAddr) {
    let local = crate::support::temp_dir();
    let down = random_bytes(44, 3_000_001);
    let up = random_bytes(45, 3_000_001);
    account.write_file("there", &down);
    std::fs::write(local.path().join("here"), &up).unwrap();
    let mut command = process::command(target_dir().join("test-venv/bin/python"));
    command
        .arg("-B")
        .arg(repository_root().join("tests/clients/filezilla.py"))
        .arg(format!("{scheme}://{}:{}@{server}/", account.name, account.password))
        .arg(local.path())
        .args(["there", "here"]);
    process::run(command, b"").assert_ok();
    assert!(std::fs::read(local.path().join("there")).unwrap() == down, "download");
    assert!(std::fs::read(account.home.join("here")).unwrap() == up, "upload");
    // The next call must upload the file again to pass.
    std::fs::remove_file(account.home.join("here")).unwrap();
}

#[test]
#[ignore = "full: needs FileZilla and an X server"]
fn filezilla_resumes_tls_session_for_transfers() {
    let shared = shared_cluster();
    let cluster = &*shared;
    let account = Account::create(cluster);
    let require_resumption = json!({"ftp": {"passive_ports": "23000-23999", "data_peer": "resumed"}});
    let kinds = [("ftps", "ftpes"), ("ftps-implicit", "ftps"), ("ftps", "ftpes")];
    for (node, (kind, scheme)) in cluster.nodes.iter().zip(kinds) {
        let service = Service::create_with_tls(cluster, kind, &require_resumption);
        check_filezilla_transfers(&account, scheme, node.socket_addr(service.port));
    }
}

#[test]
fn disabling_account_aborts_upload_unpublished() {
    let shared = shared_cluster();
    let cluster = &*shared;
    let account = Account::create(cluster);
    let service = create_plain_service(cluster);
    let local = crate::support::temp_dir();
    let long = local.path().join("long");
    std::fs::write(&long, random_bytes(3, 8_000_000)).unwrap();
    let slow = ["--limit-rate", "100K", "-T", &long.display().to_string()].map(str::to_owned);
    let remote = url(cluster, &service, 1, "f");
    let mut args: Vec<&str> = slow.iter().map(String::as_str).collect();
    args.push(&remote);
    let mut child = process::spawn({
        let mut command = curl(&account, &args);
        command
            .stdout(std::process::Stdio::null())
            .stderr(std::process::Stdio::null());
        command
    })
    .unwrap();
    let sessions = || cluster.api(1).get("/api/v1/sessions").assert_ok().json().to_string();
    eventually("the upload's session is listed", Duration::from_secs(20), || {
        let all = sessions();
        if all.contains(&account.name) { Ok(()) } else { Err(all) }
    });
    let mut spec = account.spec.clone();
    spec["enabled"] = json!(false);
    let path = format!("/api/v1/accounts/{}?wait=enforced&timeout=10s", account.name);
    cluster.api(2).put(&path, &spec).assert_enforced();
    eventually("the upload is aborted", limits::LINE, || {
        match child.try_wait().unwrap() {
            Some(status) if !status.success() => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    assert!(
        !Path::new(&account.home.join("f")).exists(),
        "the aborted upload was published"
    );
    assert!(!sessions().contains(&account.name));
}
