//! FTP and both kinds of FTPS through every node with the clients that people have: curl, lftp, ncftp, Python's ftplib,
//! rclone, FileZilla; bytes compared.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use crate::admin::events::journal;
use crate::support::account::noise;
use crate::support::tree::{make_plain_tree, same_tree};
use crate::support::{Account, Cluster, Service, eventually, limits, process, repository, shared, target};

/// Without TLS, with TLS after AUTH, with TLS from the first byte.
const KINDS: [&str; 3] = ["ftp", "ftps", "ftps-implicit"];

/// A service of a kind on every node, on a port of its own.
fn service<'a>(cluster: &'a Cluster, kind: &str) -> Service<'a> {
    Service::create_with_tls(cluster, kind, &json!({"ftp": {"passive_ports": "23000-23999"}}))
}

fn plain(cluster: &Cluster) -> Service<'_> {
    service(cluster, "ftp")
}

fn url(cluster: &Cluster, service: &Service<'_>, at: usize, path: &str) -> String {
    format!("ftp://{}:{}/{path}", cluster.nodes[at].address, service.port)
}

/// curl with the password of `account`.
pub fn curl(account: &Account, arguments: &[&str]) -> Command {
    let mut command = process::command("curl");
    command
        .args(["--silent", "--show-error", "--max-time", "60", "--user"])
        .arg(format!("{}:{}", account.name, account.password))
        .args(arguments);
    command
}

#[test]
fn curl_moves_files_resumes_lists_and_goes_active_on_every_node() {
    let shared = shared();
    let cluster = &*shared;
    let (account, service) = (Account::create(cluster), plain(cluster));
    let local = crate::support::folder();
    let path = |name: &str| local.path().join(name).display().to_string();
    let whole = noise(31, 3_000_001);
    std::fs::write(path("whole"), &whole).unwrap();
    std::fs::write(path("half"), &whole[..1_000_000]).unwrap();
    for at in 0..cluster.nodes.len() {
        let there = |name: &str| url(cluster, &service, at, name);
        let run = |arguments: &[&str]| process::run(curl(&account, arguments), b"").ok();
        run(&["--ftp-create-dirs", "-T", &path("whole"), &there(&format!("at-{at}/f"))]);
        assert!(
            std::fs::read(account.home.join(format!("at-{at}/f"))).unwrap() == whole,
            "an upload"
        );
        let other = url(cluster, &service, (at + 1) % cluster.nodes.len(), &format!("at-{at}/f"));
        run(&["-o", &path("back"), &other]);
        assert!(
            std::fs::read(path("back")).unwrap() == whole,
            "a download through another node"
        );
        std::fs::copy(path("half"), path("part")).unwrap();
        run(&["-C", "-", "-o", &path("part"), &other]);
        assert!(std::fs::read(path("part")).unwrap() == whole, "a resumed download");
        run(&["-T", &path("half"), &there(&format!("at-{at}/r"))]);
        run(&["-C", "-", "-T", &path("whole"), &there(&format!("at-{at}/r"))]);
        assert!(
            std::fs::read(account.home.join(format!("at-{at}/r"))).unwrap() == whole,
            "a resumed upload"
        );
        run(&["--ftp-port", "-", "-o", &path("active"), &other]);
        assert!(std::fs::read(path("active")).unwrap() == whole, "active mode");
        run(&["--disable-epsv", "-o", &path("pasv"), &other]);
        assert!(std::fs::read(path("pasv")).unwrap() == whole, "PASV");
        let listed = run(&[&there(&format!("at-{at}/"))]);
        assert!(listed.out.contains("3000001"), "{}", listed.out);
        process::run(curl(&account, &[&there("missing")]), b"").refused();
        let mut foreign = account.clone();
        foreign.password = "wrong".to_owned();
        process::run(curl(&foreign, &[&there("")]), b"").refused();
    }
}

#[test]
fn curl_moves_files_and_resumes_by_explicit_and_implicit_tls_on_every_node() {
    let shared = shared();
    let cluster = &*shared;
    let account = Account::create(cluster);
    let local = crate::support::folder();
    let file = |name: &str| local.path().join(name).display().to_string();
    let whole = noise(41, 3_000_001);
    std::fs::write(file("whole"), &whole).unwrap();
    std::fs::write(file("half"), &whole[..1_000_000]).unwrap();
    for kind in ["ftps", "ftps-implicit"] {
        let service = service(cluster, kind);
        for (at, node) in cluster.nodes.iter().enumerate() {
            let run = |name: &str, arguments: &[&str]| {
                let there = format!("{}:{}/{kind}-{at}-{name}", node.address, service.port);
                process::run(curl_by(kind, &account, arguments, &there), b"").ok()
            };
            let arrived = |name: &str| std::fs::read(account.home.join(format!("{kind}-{at}-{name}"))).unwrap();
            run("f", &["-T", &file("whole")]);
            assert!(arrived("f") == whole, "an upload");
            run("f", &["-o", &file("back")]);
            assert!(std::fs::read(file("back")).unwrap() == whole, "a download");
            std::fs::copy(file("half"), file("part")).unwrap();
            run("f", &["-C", "-", "-o", &file("part")]);
            assert!(std::fs::read(file("part")).unwrap() == whole, "a resumed download");
            run("r", &["-T", &file("half")]);
            run("r", &["-C", "-", "-T", &file("whole")]);
            assert!(arrived("r") == whole, "a resumed upload");
        }
    }
}

/// The nodes share the one address that every machine has, each with a port of its own. PASV and PORT have no room for it.
#[test]
fn curl_moves_files_over_ipv6_by_epsv_with_tls_and_without_and_by_eprt_on_every_node() {
    let shared = shared();
    let cluster = &*shared;
    let account = Account::create(cluster);
    let local = crate::support::folder();
    let file = |name: &str| local.path().join(name).display().to_string();
    let whole = noise(46, 3_000_001);
    std::fs::write(file("whole"), &whole).unwrap();
    let ways = [("epsv", &[][..]), ("eprt", &["--ftp-port", "-"][..])];
    // curl 7.88 forgets TLS where the server comes to it.
    for (kind, ways) in [("ftp", &ways[..]), ("ftps", &ways[..1])] {
        let mut service = service(cluster, kind);
        let ports: Vec<u16> = (service.port..).step_by(1_000).take(cluster.nodes.len()).collect();
        let nodes = cluster.nodes.iter().zip(&ports);
        let nodes: Value = nodes
            .map(|(node, port)| (node.name.clone(), json!({"port": port})))
            .collect();
        service.change(&json!({"address": "::1", "nodes": nodes}));
        for (at, port) in ports.iter().enumerate() {
            for (way, flags) in ways {
                let name = format!("{kind}-{at}-{way}");
                let there = format!("[::1]:{port}/{name}");
                let run = |arguments: &[&str]| {
                    let arguments = [&["--globoff"][..], *flags, arguments].concat();
                    process::run(curl_by(kind, &account, &arguments, &there), b"").ok()
                };
                run(&["-T", &file("whole")]);
                assert!(std::fs::read(account.home.join(&name)).unwrap() == whole, "{name}: up");
                run(&["-o", &file(&name)]);
                assert!(std::fs::read(file(&name)).unwrap() == whole, "{name}: down");
            }
        }
    }
}

/// curl for `host:port/path` at a service of this kind.
fn curl_by(kind: &str, account: &Account, arguments: &[&str], there: &str) -> Command {
    let (scheme, tls) = match kind {
        "ftp" => ("ftp", &[][..]),
        "ftps" => ("ftp", &["--insecure", "--ssl-reqd"][..]),
        _ => ("ftps", &["--insecure"][..]),
    };
    let mut command = curl(account, tls);
    command.args(arguments).arg(format!("{scheme}://{there}"));
    command
}

#[test]
fn events_name_ftp_and_ftps_with_who_came_in_who_did_not_what_was_carried_and_what_was_changed() {
    let shared = shared();
    let cluster = &*shared;
    let local = crate::support::folder();
    let file = local.path().join("five").display().to_string();
    std::fs::write(&file, b"hello").unwrap();
    for (kind, protocol) in [("ftp", "ftp"), ("ftps", "ftps"), ("ftps-implicit", "ftps")] {
        let (account, service) = (Account::create(cluster), service(cluster, kind));
        let there = format!("{}:{}/new", cluster.nodes[1].address, service.port);
        process::run(curl_by(kind, &account, &["-T", &file], &there), b"").ok();
        assert_eq!(
            process::run(curl_by(kind, &account, &[], &there), b"").ok().out,
            "hello"
        );
        let mut stranger = account.clone();
        stranger.password = "wrong".to_owned();
        process::run(curl_by(kind, &stranger, &[], &there), b"").refused();
        let changes = [
            "MKD /folder",
            "RNFR /new",
            "RNTO /folder/moved",
            "DELE /folder/moved",
            "RMD /folder",
        ];
        let changes: Vec<&str> = changes.into_iter().flat_map(|change| ["--quote", change]).collect();
        let root = format!("{}:{}/", cluster.nodes[1].address, service.port);
        process::run(curl_by(kind, &account, &changes, &root), b"").ok();
        // Number, name, and fields that it must have.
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
                20,
                "file-uploaded",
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
        written_down(cluster, &account, protocol, &expected);
    }
}

/// Waits until the journal of the second node has these events of the account: number, name, and fields.
fn written_down(cluster: &Cluster, account: &Account, protocol: &str, expected: &[(u64, &str, Value)]) {
    eventually("all of it is written down", limits::LINE, || {
        let events = journal(cluster, 1);
        let own = events.iter().filter(|event| event["account"] == account.name.as_str());
        let own: Vec<_> = own.filter(|event| event["protocol"] == protocol).collect();
        let is_missing = |(number, name, fields): &&(u64, &str, Value)| {
            let has = |event: &&&Value| {
                let fits = |(key, value): (&String, &Value)| event[key] == *value;
                event["number"] == *number && event["event"] == *name && fields.as_object().unwrap().iter().all(fits)
            };
            !own.iter().any(|event| has(&event))
        };
        match expected.iter().find(is_missing) {
            None => Ok(()),
            Some(missing) => Err(format!("{missing:?} is not in {own:?}")),
        }
    });
}

fn lftp(service: &Service<'_>, kind: &str, at: &str, account: &Account, commands: &str) -> Command {
    let mut command = process::command("lftp");
    let tls = match kind {
        "ftp" => "set ftp:ssl-allow no",
        _ => "set ssl:verify-certificate no; set ftp:ssl-force yes; set ftp:ssl-protect-data yes",
    };
    let settings = format!("set net:max-retries 1; set net:timeout 20; {tls}; set cmd:fail-exit yes");
    let scheme = if kind == "ftps-implicit" { "ftps" } else { "ftp" };
    let open = format!(
        "open -p {} -u '{}','{}' {scheme}://{at}",
        service.port, account.name, account.password
    );
    command.args(["--norc", "-c", &format!("{settings}; {open}; {commands}; bye")]);
    command
}

#[test]
#[ignore = "full: slow client test"]
fn lftp_mirrors_trees_both_ways_with_tls_and_without_on_every_node() {
    let shared = shared();
    let cluster = &*shared;
    let account = Account::create(cluster);
    let local = crate::support::folder();
    let from = local.path().join("tree");
    make_plain_tree(&from);
    for kind in KINDS {
        let service = service(cluster, kind);
        let run = |at: usize, commands: &str| {
            let at = cluster.nodes[at % cluster.nodes.len()].address.to_string();
            process::run(lftp(&service, kind, &at, &account, commands), b"").ok();
        };
        for at in 0..cluster.nodes.len() {
            let there = format!("{kind}-{at}");
            run(at, &format!("mirror -R --parallel=3 {} /{there}", from.display()));
            same_tree(&from, &account.home.join(&there), "what arrived");
            let back = local.path().join(&there);
            run(at + 1, &format!("mirror --parallel=3 /{there} {}", back.display()));
            same_tree(&from, &back, "what came back");
        }
    }
}

#[test]
fn ncftp_carries_trees_both_ways_resumes_lists_and_goes_active_on_every_node() {
    let shared = shared();
    let cluster = &*shared;
    let (account, service) = (Account::create(cluster), plain(cluster));
    let local = crate::support::folder();
    let path = |name: &str| local.path().join(name).display().to_string();
    make_plain_tree(Path::new(&path("tree")));
    // Deeper trees it does not walk through.
    let deep: Vec<_> = (0..=20).map(|depth| format!("depth-{depth}")).collect();
    std::fs::remove_dir_all(Path::new(&path("tree")).join(deep.join("/"))).unwrap();
    let whole = noise(43, 1_000_001);
    std::fs::write(path("f"), &whole).unwrap();
    for (at, node) in cluster.nodes.iter().enumerate() {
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
        let put = |flags: &[&str], there: &str, file: &str| ncftp("ncftpput", flags, &["-V", &host, there, file]).ok();
        let get = |flags: &[&str], back: &str, there: &str| ncftp("ncftpget", flags, &["-V", &host, back, there]);
        let there = format!("/ncftp-{at}");
        let arrived = account.home.join(&there[1..]);
        let back = path(&format!("back-{at}"));
        std::fs::create_dir(&back).unwrap();
        put(&["-R", "-m"], &there, &path("tree"));
        same_tree(Path::new(&path("tree")), &arrived.join("tree"), "what ncftp put");
        get(&["-R"], &back, &format!("{there}/tree")).ok();
        same_tree(
            Path::new(&path("tree")),
            &Path::new(&back).join("tree"),
            "what ncftp got",
        );
        // Resume, both ways; then through connections that the node makes.
        std::fs::write(arrived.join("f"), &whole[..400_000]).unwrap();
        // Where it goes on with sendfile, it sends the file from its beginning.
        put(&["-z", "-s"], &there, &path("f"));
        assert!(std::fs::read(arrived.join("f")).unwrap() == whole, "a resumed upload");
        std::fs::write(format!("{back}/f"), &whole[..400_000]).unwrap();
        get(&["-z"], &back, &format!("{there}/f")).ok();
        assert!(
            std::fs::read(format!("{back}/f")).unwrap() == whole,
            "a resumed download"
        );
        put(&["-E"], &format!("{there}/tree/empty"), &path("f"));
        assert!(
            std::fs::read(arrived.join("tree/empty/f")).unwrap() == whole,
            "active mode, up"
        );
        std::fs::remove_file(format!("{back}/f")).unwrap();
        get(&["-E"], &back, &format!("{there}/f")).ok();
        assert!(
            std::fs::read(format!("{back}/f")).unwrap() == whole,
            "active mode, down"
        );
        for machine in [&["-1"][..], &["-l"], &["-m"]] {
            let listed = ncftp("ncftpls", machine, &[&format!("ftp://{host}{there}/tree/")])
                .ok()
                .out;
            assert!(listed.contains("size-1000003"), "{machine:?}: {listed}");
        }
        get(&[], &back, &format!("{there}/missing")).refused();
    }
}

#[test]
fn pythons_ftplib_finds_what_it_asks_for_and_resumes_tls_sessions_on_every_node() {
    let shared = shared();
    let cluster = &*shared;
    let account = Account::create(cluster);
    std::fs::create_dir_all(&account.home).unwrap();
    for kind in KINDS {
        let service = service(cluster, kind);
        for node in &cluster.nodes {
            let mut command = process::command(target().join("test-venv/bin/python"));
            command
                .arg("-B")
                .arg(repository().join("tests/clients/ftp.py"))
                .args([&node.address.to_string(), &service.port.to_string()])
                .args([&account.name, &account.password, kind, "/python"]);
            let done = process::run(command, b"").ok();
            assert!(done.out.contains("true"), "{}", done.out);
        }
    }
}

#[test]
#[ignore = "full: slow client test"]
fn rclone_copies_and_checks_a_tree_with_tls_and_without_on_every_node() {
    let shared = shared();
    let cluster = &*shared;
    let account = Account::create(cluster);
    let local = crate::support::folder();
    let from = local.path().join("tree");
    make_plain_tree(&from);
    let rclone = |arguments: &[&str]| {
        let mut command = process::command("rclone");
        command
            .args(["--config", "/dev/null", "--retries", "1"])
            .args(arguments);
        process::run(command, b"").ok()
    };
    let obscured = rclone(&["obscure", &account.password]).out;
    for kind in KINDS {
        let service = service(cluster, kind);
        let tls = match kind {
            "ftp" => "",
            "ftps" => "explicit_tls=true,no_check_certificate=true,",
            _ => "tls=true,no_check_certificate=true,",
        };
        for (at, node) in cluster.nodes.iter().enumerate() {
            let there = format!(
                ":ftp,{tls}host={},port={},user={},pass={}:/{kind}-{at}",
                node.address,
                service.port,
                account.name,
                obscured.trim()
            );
            rclone(&["copy", "--create-empty-src-dirs", &from.display().to_string(), &there]);
            same_tree(&from, &account.home.join(format!("{kind}-{at}")), "what rclone copied");
            rclone(&["check", "--download", &from.display().to_string(), &there]);
        }
    }
}

/// Has FileZilla itself fetch a file and bring another, through whatever `scheme` says that `server` speaks.
#[track_caller]
pub fn filezilla_carries(account: &Account, scheme: &str, server: SocketAddr) {
    let local = crate::support::folder();
    let (down, up) = (noise(44, 3_000_001), noise(45, 3_000_001));
    account.plant("there", &down);
    std::fs::write(local.path().join("here"), &up).unwrap();
    let mut command = process::command(target().join("test-venv/bin/python"));
    command
        .arg("-B")
        .arg(repository().join("tests/clients/filezilla.py"))
        .arg(format!("{scheme}://{}:{}@{server}/", account.name, account.password))
        .arg(local.path())
        .args(["there", "here"]);
    process::run(command, b"").ok();
    assert!(std::fs::read(local.path().join("there")).unwrap() == down, "a download");
    assert!(std::fs::read(account.home.join("here")).unwrap() == up, "an upload");
    // What has the name would be asked about.
    std::fs::remove_file(account.home.join("here")).unwrap();
}

#[test]
#[ignore = "full: needs FileZilla and an X server"]
fn filezilla_resumes_its_tls_session_for_each_transfer_on_every_node() {
    let shared = shared();
    let cluster = &*shared;
    let account = Account::create(cluster);
    let by_session = json!({"ftp": {"passive_ports": "23000-23999", "data_peer": "resumed"}});
    let kinds = [("ftps", "ftpes"), ("ftps-implicit", "ftps"), ("ftps", "ftpes")];
    for (node, (kind, scheme)) in cluster.nodes.iter().zip(kinds) {
        let service = Service::create_with_tls(cluster, kind, &by_session);
        filezilla_carries(&account, scheme, node.at(service.port));
    }
}

#[test]
fn an_account_disabled_in_an_upload_ends_it_at_once_and_nothing_is_published() {
    let shared = shared();
    let cluster = &*shared;
    let (account, service) = (Account::create(cluster), plain(cluster));
    let local = crate::support::folder();
    let long = local.path().join("long");
    std::fs::write(&long, noise(3, 8_000_000)).unwrap();
    let slow = ["--limit-rate", "100K", "-T", &long.display().to_string()].map(str::to_owned);
    let there = url(cluster, &service, 1, "f");
    let mut arguments: Vec<&str> = slow.iter().map(String::as_str).collect();
    arguments.push(&there);
    let mut child = process::spawn({
        let mut command = curl(&account, &arguments);
        command
            .stdout(std::process::Stdio::null())
            .stderr(std::process::Stdio::null());
        command
    })
    .unwrap();
    let sessions = || cluster.api(1).get("/api/v1/sessions").ok().json().to_string();
    eventually("a session of the upload", Duration::from_secs(20), || {
        let all = sessions();
        if all.contains(&account.name) { Ok(()) } else { Err(all) }
    });
    let mut spec = account.spec.clone();
    spec["enabled"] = json!(false);
    let path = format!("/api/v1/accounts/{}?wait=enforced&timeout=10s", account.name);
    cluster.api(2).put(&path, &spec).enforced();
    eventually("the upload has ended", limits::LINE, || {
        match child.try_wait().unwrap() {
            Some(status) if !status.success() => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    assert!(!Path::new(&account.home.join("f")).exists(), "it was not published");
    assert!(!sessions().contains(&account.name));
}
