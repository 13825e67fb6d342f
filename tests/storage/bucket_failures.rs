//! Tests transfers and renames on a bucket while nodes are killed and requests to the bucket fail.

use std::collections::HashSet;
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

use argosy_storage::testing::{Fault, Flavor, ObjectServer, Relay, RelayedRequest};

use super::bucket_clients::{Client, Site};
use crate::ftp::curl;
use crate::support::account::random_bytes;
use crate::support::process::Process;
use crate::support::{bucket, concurrent_guard, eventually, limits, temp_dir};

/// Holds a request until after the test has ended.
const HOLD: Fault = Fault::Delay(Duration::from_secs(3_600));
const TUS: &str = "Tus-Resumable: 1.0.0";

/// Returns whether `request` stores file content.
fn is_part(request: &RelayedRequest) -> bool {
    request.length >= 1 << 20
}

/// Lets `count` of the requests that `selects` chooses pass, and applies `fault` to all later ones. The channel
/// receives a message for each fault.
fn fail_after(relay: &Relay, count: usize, selects: fn(&RelayedRequest) -> bool, fault: Fault) -> mpsc::Receiver<()> {
    let (sender, faults) = mpsc::channel();
    let mut seen = 0;
    relay.inject(move |request| {
        seen += usize::from(selects(request));
        (selects(request) && seen > count).then(|| {
            let _ = sender.send(());
            fault
        })
    });
    faults
}

fn response_header(headers: &str, name: &str) -> Option<String> {
    let mut fields = headers.lines().filter_map(|line| line.split_once(": "));
    let (_, value) = fields.find(|(field, _)| field.eq_ignore_ascii_case(name))?;
    Some(value.to_owned())
}

fn assert_uploads_resume_after_kill(flavor: Flavor) {
    let _guard = concurrent_guard();
    let files = ObjectServer::shared(flavor).bucket();
    let (relay, spec) = files.relayed();
    let cluster = bucket::start_cluster(3, &spec);
    let site = Site::new(&cluster);
    let local = temp_dir();
    let content = random_bytes(11, 40_000_001);
    let path = |name: &str| local.path().join(name);
    std::fs::write(path("source"), &content).unwrap();
    let source = path("source").display().to_string();

    // Kills `node` when its third part reaches the relay. The clients are slow enough for parts to arrive in order.
    let interrupt = |node: usize, name: &str, client: Command, input: &str| {
        std::fs::write(path("input"), input).unwrap();
        let held = fail_after(&relay, 2, is_part, HOLD);
        let mut client = Process::start_with_input(name, client, &path("input"), &path("log"));
        held.recv_timeout(limits::CLIENT).expect("no third part");
        eventually("a stored part is recorded", limits::CLIENT, || {
            std::thread::sleep(Duration::from_millis(500));
            let keys = files.keys(".argosy-staging/uploads/");
            let mut records = keys
                .iter()
                .filter_map(|key| serde_json::from_slice(&files.get(key)?).ok());
            let has_part = records.any(|record: serde_json::Value| record["stored"]["part_bytes"].as_u64() > Some(0));
            has_part.then_some(()).ok_or_else(|| format!("{keys:?}"))
        });
        cluster.nodes[node].kill();
        assert!(!client.wait(limits::CLIENT).success(), "{name} was acknowledged");
        assert!(files.get(&site.key(name)).is_none(), "{name} was published");
        relay.heal();
        relay.take_requests();
    };
    let assert_resumed = |node: usize, name: &str| {
        assert!(files.get(&site.key(name)).unwrap() == content, "{name} differs");
        let sent: usize = relay.take_requests().iter().map(|request| request.length).sum();
        assert!(sent < content.len() - (4 << 20), "{name} started again: {sent} bytes");
        cluster.nodes[node].start();
        cluster.wait_ready(node);
    };

    // Other nodes show a partial upload once its record has stopped changing.
    let await_partial = |node: usize, name: &str| {
        eventually("the partial upload is visible", limits::LINE, || {
            std::thread::sleep(Duration::from_millis(500));
            let output = site.login(node).sftp(&format!("ls -l /{name}"));
            output.status.success().then_some(()).ok_or_else(|| output.combined())
        });
    };

    let mut sftp = site.login(0).openssh("sftp");
    sftp.args(["-l", "100000", "-b", "-", &site.login(0).destination()]);
    interrupt(0, "sftp", sftp, &format!("put {source} /sftp\n"));
    await_partial(1, "sftp");
    site.login(1).sftp(&format!("reput {source} /sftp")).assert_ok();
    assert_resumed(0, "sftp");

    let slow_curl = |args: &[&str]| curl(&site.account, &[&["--limit-rate", "12M"], args].concat());
    let url = |node| site.url(Client::CurlFtp, node, "ftp");
    interrupt(1, "ftp", slow_curl(&["-T", &source, &url(1)]), "");
    await_partial(2, "ftp");
    site.curl(&["-C", "-", "-T", &source, &url(2)]).assert_ok();
    assert_resumed(1, "ftp");

    let url = |node: usize, path: &str| format!("http://{}{path}", cluster.nodes[node].socket_addr(site.http.port));
    let length = format!("Upload-Length: {}", content.len());
    let uploads = url(2, "/api/files/v1/uploads");
    // The metadata is `/tus` in base64.
    let metadata = "Upload-Metadata: path L3R1cw==";
    let created = site.curl(&["-iXPOST", "-H", TUS, "-H", &length, "-H", metadata, &uploads]);
    let location = response_header(&created.assert_ok().stdout, "location").unwrap();
    let patch = |node: usize, offset: usize| {
        std::fs::write(path("rest"), &content[offset..]).unwrap();
        let mut command = slow_curl(&["--fail", "-XPATCH", "-H", TUS, &url(node, &location)]);
        command.args(["-H", "Content-Type: application/offset+octet-stream"]);
        command.args(["-H", &format!("Upload-Offset: {offset}"), "-T"]);
        command.arg(path("rest"));
        command
    };
    interrupt(2, "tus", patch(2, 0), "");
    let offset = eventually("another node reports the offset", limits::CLIENT, || {
        std::thread::sleep(Duration::from_millis(500));
        let output = site.curl(&["--head", "-H", TUS, &url(0, &location)]);
        response_header(&output.stdout, "upload-offset").ok_or_else(|| output.combined())
    });
    crate::support::process::run(patch(0, offset.parse().unwrap()), b"").assert_ok();
    assert_resumed(2, "tus");

    if flavor == Flavor::Minio {
        assert_eq!(files.multipart_uploads(), [""; 0]);
    }
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: kills three nodes in turn"]
fn s3_uploads_resume_on_other_node_after_kill() {
    assert_uploads_resume_after_kill(Flavor::Minio);
}

#[test]
#[ignore = "full: needs Azurite"]
fn azure_uploads_resume_on_other_node_after_kill() {
    assert_uploads_resume_after_kill(Flavor::Azurite);
}

#[test]
#[ignore = "full: kills three nodes in turn"]
fn garage_uploads_resume_on_other_node_after_kill() {
    assert_uploads_resume_after_kill(Flavor::Garage);
}

fn assert_faults_corrupt_nothing(flavor: Flavor) {
    let _guard = concurrent_guard();
    let files = ObjectServer::shared(flavor).bucket();
    let (relay, spec) = files.relayed();
    let cluster = bucket::start_cluster(1, &spec);
    let site = Site::new(&cluster);
    let local = temp_dir();
    site.login(0).sftp("ls").assert_ok();

    // Uploads a file and downloads it. Returns the errors that the client reported.
    let transfer = |client: Client, name: &str, length: usize, old: Option<&[u8]>| {
        let key = site.key(name);
        let content = random_bytes(length as u64, length);
        let source = local.path().join(name);
        let copy = local.path().join(format!("{name}-copy"));
        std::fs::write(&source, &content).unwrap();
        old.inspect(|old| files.put(&key, old));
        let upload = site.put(client, 0, &source, name);
        let stored = files.get(&key);
        let is_unchanged = !upload.status.success() && stored.as_deref() == old;
        assert!(is_unchanged || stored.as_ref() == Some(&content), "{name}: {upload:?}");
        if is_unchanged {
            files.put(&key, &content);
        }
        let download = site.get(client, 0, name, &copy);
        assert!(
            !download.status.success() || std::fs::read(&copy).unwrap() == content,
            "{name}: the download differs"
        );
        let failed = [upload, download].into_iter().filter(|output| !output.status.success());
        failed
            .map(|output| format!("{name}: {}", output.combined()))
            .collect::<Vec<_>>()
    };
    let round = |label: &str| {
        let cases = [
            (Client::Sftp, 17_000_001, None),
            (Client::CurlFtp, 9_000_001, Some(&b"old"[..])),
            (Client::LegacyScp, 70_000, Some(b"old")),
            (Client::CurlHttp, 70_001, None),
        ];
        std::thread::scope(|scope| {
            let threads = cases.map(|(client, length, old)| {
                let name = format!("{label}-{client:?}");
                let transfer = &transfer;
                scope.spawn(move || transfer(client, &name, length, old))
            });
            let errors = threads.into_iter().flat_map(|thread| thread.join().unwrap());
            errors.collect::<Vec<_>>()
        })
    };

    // The first attempt of every request fails. The node must hide that, unless it cannot know the outcome.
    let faults = [
        (Fault::SlowDown, true),
        (Fault::Status(500), true),
        (Fault::Delay(Duration::from_millis(200)), true),
        (Fault::CutBefore, false),
        (Fault::CutAfter, false),
        (Fault::ErrorAfter, false),
        (Fault::CutResponse, false),
    ];
    for (number, (fault, is_hidden)) in faults.into_iter().enumerate() {
        let mut failed = HashSet::new();
        relay.inject(move |request| {
            let id = format!(
                "{} {} {:?}",
                request.method,
                request.target.split("X-Amz-").next().unwrap(),
                request.header("range")
            );
            (!failed.remove(&id) && failed.insert(id)).then_some(fault)
        });
        let errors = round(&format!("fault-{number}"));
        eprintln!("{fault:?}: {errors:#?}");
        assert!(!is_hidden || errors.is_empty(), "{fault:?}: {errors:#?}");
    }

    // Only the second part is refused, which must not leave a file with a gap.
    let mut parts = 0;
    relay.inject(move |request| {
        parts += usize::from(is_part(request));
        (is_part(request) && parts == 2).then_some(Fault::Status(403))
    });
    assert_eq!(transfer(Client::Sftp, "gap", 26_000_001, Some(b"old")).len(), 1);
    relay.inject(|request| {
        ["PUT", "POST"]
            .contains(&&*request.method)
            .then_some(Fault::Status(403))
    });
    assert_eq!(round("denied").len(), 4, "every upload must fail, and no download");
    relay.heal();
    assert_eq!(round("healed"), [""; 0]);
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: waits for retries"]
fn s3_faults_never_acknowledge_wrong_content() {
    assert_faults_corrupt_nothing(Flavor::Minio);
}

#[test]
#[ignore = "full: needs Azurite"]
fn azure_faults_never_acknowledge_wrong_content() {
    assert_faults_corrupt_nothing(Flavor::Azurite);
}

#[test]
#[ignore = "full: restarts a node"]
fn interrupted_folder_rename_loses_nothing() {
    const NAMES: [&str; 6] = ["a", "b", "c", "sub/d", "sub/e", "sub/deep/f"];
    let _guard = concurrent_guard();
    let files = ObjectServer::shared(Flavor::Minio).bucket();
    let (relay, spec) = files.relayed();
    let cluster = bucket::start_cluster(1, &spec);
    let site = Site::new(&cluster);
    let local = temp_dir();
    let is_copy: fn(&RelayedRequest) -> bool = |request| request.header("x-amz-copy-source").is_some();
    let is_delete: fn(&RelayedRequest) -> bool = |request| {
        (request.method == "DELETE" || request.target.contains("?delete")) && !request.target.contains(".argosy")
    };
    let denied = Fault::Status(403);
    let cases = [
        (is_copy, 0, denied),
        (is_copy, 3, denied),
        (is_copy, 3, HOLD),
        (is_delete, 0, denied),
        (is_delete, 3, denied),
        (is_delete, 3, HOLD),
    ];
    for (number, (selects, count, fault)) in cases.into_iter().enumerate() {
        let from = format!("from-{number}");
        let to = format!("to-{number}");
        for name in NAMES {
            files.put(&site.key(&format!("{from}/{name}")), name.as_bytes());
        }
        let faults = fail_after(&relay, count, selects, fault);
        let input = local.path().join("input");
        let log = local.path().join("log");
        std::fs::write(&input, format!("rename /{from} /{to}\n")).unwrap();
        let mut sftp = site.login(0).openssh("sftp");
        sftp.args(["-b", "-", &site.login(0).destination()]);
        let mut client = Process::start_with_input("sftp", sftp, &input, &log);
        faults.recv_timeout(limits::LINE).expect("no request was affected");
        if fault == HOLD {
            cluster.nodes[0].kill();
            cluster.nodes[0].start();
        }
        assert!(!client.wait(limits::CLIENT).success(), "case {number} was acknowledged");
        relay.heal();
        cluster.wait_ready(0);
        let copy = local.path().join(format!("copy-{number}"));
        std::fs::create_dir(&copy).unwrap();
        let script = format!("lcd {}\n-get -r /{from}\n-get -r /{to}", copy.display());
        site.login(0).sftp(&script).assert_ok();
        for name in NAMES {
            let found = [&from, &to].map(|folder| std::fs::read_to_string(copy.join(folder).join(name)).ok());
            let found: HashSet<_> = found.into_iter().flatten().collect();
            assert_eq!(found, HashSet::from([name.to_owned()]), "case {number}");
        }
    }
    cluster.assert_no_panics();
}
