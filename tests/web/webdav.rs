//! Tests WebDAV over HTTP with real clients, comparing the transferred bytes: litmus (on one node and across nodes),
//! cadaver, rclone, davfs2, GNOME's gio and curl.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use serde_json::json;

use crate::ssh::other_clients::write_file;
use crate::support::account::random_bytes;
use crate::support::tree::{assert_same_tree, create_plain_tree};
use crate::support::{Account, Cluster, Service, concurrent_guard, eventually, limits, process, shared_cluster};
use crate::web::file_api::curl_response;

/// Runs all litmus suites and asserts that every test passes.
#[track_caller]
fn litmus(account: &Account, url: &str) {
    let folder = crate::support::temp_dir();
    for (suite, tests) in [
        ("basic", 16),
        ("copymove", 13),
        ("props", 30),
        ("locks", 41),
        ("http", 4),
    ] {
        let mut command = process::command("litmus");
        command
            .current_dir(folder.path())
            .env("TESTS", suite)
            .args([url, &account.name, &account.password]);
        let output = process::run(command, b"");
        let summary = format!("of {tests} tests run: {tests} passed, 0 failed");
        assert!(
            output.stdout.contains(&summary),
            "{suite}: {}\n{}",
            output.stdout,
            std::fs::read_to_string(folder.path().join("debug.log")).unwrap_or_default()
        );
    }
}

fn url(cluster: &Cluster, service: &Service<'_>, node: usize) -> String {
    format!("http://{}:{}/dav/", cluster.nodes[node].address, service.port)
}

/// A proxy that sends each request to a pseudo-random node. It allows one request per connection.
struct ScatterProxy {
    address: SocketAddr,
    stopped: Arc<AtomicBool>,
}

impl ScatterProxy {
    fn new(cluster: &Cluster, service: &Service<'_>) -> Self {
        let nodes: Vec<SocketAddr> = cluster
            .nodes
            .iter()
            .map(|node| node.socket_addr(service.port))
            .collect();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let stopped = Arc::new(AtomicBool::new(false));
        let stop = stopped.clone();
        let counter = AtomicUsize::new(0);
        std::thread::spawn(move || {
            for client in listener.incoming() {
                if stop.load(Ordering::SeqCst) {
                    return;
                }
                // Choose pseudo-randomly instead of round-robin, so that every pair of nodes handles consecutive
                // requests.
                let number = counter.fetch_add(1, Ordering::SeqCst);
                let node = nodes[usize::from(random_bytes(number as u64 + 1, 8)[3]) % nodes.len()];
                if let Ok(client) = client {
                    std::thread::spawn(move || forward_request(client, node));
                }
            }
        });
        Self { address, stopped }
    }
}

impl Drop for ScatterProxy {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::SeqCst);
        drop(TcpStream::connect(self.address));
    }
}

/// Forwards one request with `Connection: close`, then relays data in both directions.
fn forward_request(mut client: TcpStream, node: SocketAddr) -> Option<()> {
    let mut head = Vec::new();
    let head_end = loop {
        let mut part = [0; 4096];
        let read = client.read(&mut part).ok().filter(|read| *read > 0)?;
        head.extend_from_slice(&part[..read]);
        if let Some(position) = head.windows(4).position(|window| window == b"\r\n\r\n") {
            break position;
        }
    };
    let text = String::from_utf8_lossy(&head[..head_end]).into_owned();
    let headers = text
        .split("\r\n")
        .filter(|line| !line.to_ascii_lowercase().starts_with("connection:"));
    let mut sent = headers.collect::<Vec<_>>().join("\r\n").into_bytes();
    sent.extend_from_slice(b"\r\nConnection: close");
    sent.extend_from_slice(&head[head_end..]);
    let mut server = TcpStream::connect(node).ok()?;
    server.write_all(&sent).ok()?;
    let mut from = client.try_clone().ok()?;
    let mut to = server.try_clone().ok()?;
    std::thread::spawn(move || std::io::copy(&mut from, &mut to));
    drop(std::io::copy(&mut server, &mut client));
    client.shutdown(Shutdown::Both).ok()
}

#[test]
#[ignore = "full: slow client test"]
fn litmus_passes_on_one_node() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let service = Service::create_as(&shared, "http", &json!({}));
    litmus(&account, &url(&shared, &service, 0));
    shared.assert_no_panics();
}

#[test]
#[ignore = "full: slow"]
fn litmus_passes_with_requests_spread_across_nodes() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let service = Service::create_as(&shared, "http", &json!({}));
    let proxy = ScatterProxy::new(&shared, &service);
    litmus(&account, &format!("http://{}/dav/", proxy.address));
    shared.assert_no_panics();
}

#[test]
#[ignore = "full: slow"]
fn rclone_syncs_tree_over_webdav_on_every_node() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let service = Service::create_as(&shared, "http", &json!({}));
    let local = crate::support::temp_dir();
    let tree = local.path().join("plain");
    create_plain_tree(&tree);
    std::fs::write(tree.join("é & % + # ? 'x'"), random_bytes(81, 100_000)).unwrap();
    let mut command = process::command("rclone");
    command.args(["obscure", &account.password]);
    let obscured = process::run(command, b"").assert_ok().stdout;
    for node in 0..shared.nodes.len() {
        let text = format!(
            "[there]\ntype = webdav\nurl = {}\nvendor = owncloud\nuser = {}\npass = {}\n",
            url(&shared, &service, node),
            account.name,
            obscured.trim()
        );
        let configuration = write_file(local.path(), "rclone.conf", text.as_bytes());
        let rclone = |args: &[&str]| {
            let mut command = process::command("rclone");
            command.args(["--config", &configuration, "--retries", "1"]).args(args);
            process::run(command, b"").assert_ok()
        };
        let from = tree.display().to_string();
        let remote = format!("there:at-{node}");
        rclone(&["copy", "--create-empty-src-dirs", &from, &remote]);
        assert_same_tree(&tree, &account.home.join(format!("at-{node}")), "tree copied by rclone");
        rclone(&["check", "--download", &from, &remote]);
        let again = rclone(&["sync", "-v", &from, &remote]);
        assert!(
            again.stderr.contains("There was nothing to transfer"),
            "modification times were not preserved: {}",
            again.stderr
        );
        rclone(&["moveto", &format!("{remote}/size-0"), &format!("{remote}/moved")]);
        rclone(&["about", "there:"]);
        rclone(&["purge", &remote]);
        assert!(!account.home.join(format!("at-{node}")).exists());
    }
}

#[test]
fn cadaver_lock_blocks_writes_on_every_node() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let service = Service::create_as(&shared, "http", &json!({}));
    let local = crate::support::temp_dir();
    let content = random_bytes(82, 1_500_001);
    write_file(local.path(), "big", &content);
    let login = format!(
        "machine {} login {} password \"{}\"\n",
        shared.nodes[0].address, account.name, account.password
    );
    write_file(local.path(), ".netrc", login.as_bytes());
    let cadaver = |lines: &str| {
        let mut command = process::command("cadaver");
        command
            .current_dir(local.path())
            .env("HOME", local.path())
            .arg(url(&shared, &service, 0));
        let output = process::run(command, lines.as_bytes()).combined();
        assert!(!output.contains("failed"), "{output}");
        output
    };
    let curl = |node: usize, args: &[&str]| {
        let mut command = process::command("curl");
        command
            .args([
                "--silent",
                "--show-error",
                "--max-time",
                "60",
                "-w",
                "%{http_code}",
                "--user",
            ])
            .arg(format!("{}:{}", account.name, account.password))
            .args(args)
            .arg(format!("{}c/big", url(&shared, &service, node)));
        process::run(command, b"").assert_ok().stdout
    };
    let local_file = local.path().join("big").display().to_string();
    let output = cadaver(
        "mkcol c\nput big c/big\nlock c/big\nput big c/big\npropset c/big color red\npropget c/big color\ncopy c d\n\
         move d e\nget e/big back\nquit\n",
    );
    assert!(output.contains("Value of color is: red"), "{output}");
    assert!(std::fs::read(local.path().join("back")).unwrap() == content);
    assert!(std::fs::read(account.home.join("c/big")).unwrap() == content);
    for node in 0..shared.nodes.len() {
        assert_eq!(
            curl(node, &["-o", "/dev/null", "-T", &local_file]),
            "423",
            "node {node}"
        );
        assert_eq!(curl(node, &["-o", "/dev/null", "-X", "DELETE"]), "423", "node {node}");
        let part = local.path().join("part").display().to_string();
        assert_eq!(curl(node, &["-o", &part, "-r", "1000000-1000999"]), "206");
        assert!(std::fs::read(&part).unwrap() == content[1_000_000..1_001_000]);
        std::fs::write(&part, &content[..700_000]).unwrap();
        assert_eq!(curl(node, &["-o", &part, "-C", "-"]), "206");
        assert!(std::fs::read(&part).unwrap() == content);
    }
}

/// A davfs2 mount. Unmounts on drop.
struct DavfsMount<'a>(&'a Path);

impl Drop for DavfsMount<'_> {
    fn drop(&mut self) {
        let mut command = process::command("umount");
        command.arg(self.0);
        drop(process::run(command, b""));
    }
}

#[test]
#[ignore = "full: needs FUSE"]
fn davfs2_mounts_account_folders() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let service = Service::create_as(&shared, "http", &json!({}));
    let local = crate::support::temp_dir();
    let mount_point = local.path().join("mounted");
    std::fs::create_dir_all(&mount_point).unwrap();
    // davfs2 drops root privileges before it creates its cache.
    let world_writable = std::fs::Permissions::from_mode(0o777);
    std::fs::create_dir_all(local.path().join("cache")).unwrap();
    std::fs::set_permissions(local.path(), world_writable.clone()).unwrap();
    std::fs::set_permissions(local.path().join("cache"), world_writable).unwrap();
    assert!(
        Path::new("/dev/fuse").exists(),
        "/dev/fuse is missing; this test requires FUSE for davfs2"
    );
    // On Linux 6.16 and later, listings are empty with a smaller `buf_size`. `delay_upload 0` uploads writes
    // immediately.
    let settings = format!(
        "buf_size 64\ndelay_upload 0\nask_auth 1\ncache_dir {}\n",
        local.path().join("cache").display()
    );
    let conf = write_file(local.path(), "davfs2.conf", settings.as_bytes());
    let mut command = process::command("mount");
    command.args(["-t", "davfs", "-o", &format!("conf={conf}")]);
    command.arg(url(&shared, &service, 1)).arg(&mount_point);
    process::run(command, format!("{}\n{}\n", account.name, account.password).as_bytes()).assert_ok();
    let content = random_bytes(83, 400_000);
    {
        let _mounted = DavfsMount(&mount_point);
        std::fs::write(mount_point.join("sent"), &content).unwrap();
        std::fs::create_dir(mount_point.join("folder")).unwrap();
        std::fs::rename(mount_point.join("sent"), mount_point.join("folder/moved é")).unwrap();
        let names: Vec<_> = std::fs::read_dir(mount_point.join("folder")).unwrap().collect();
        assert_eq!(names.len(), 1);
        assert!(std::fs::read(mount_point.join("folder/moved é")).unwrap() == content);
    }
    assert!(std::fs::read(account.home.join("folder/moved é")).unwrap() == content);
}

#[test]
#[ignore = "full: waits for a lock to expire"]
fn lock_expires_after_granting_node_dies() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let account = Account::create(&cluster);
    let service = Service::create_as(&cluster, "http", &json!({}));
    let credentials = format!("{}:{}", account.name, account.password);
    let request = |node: usize, args: &[&str]| {
        let resource_url = format!("{}report", url(&cluster, &service, node));
        curl_response(&[&["--user", &credentials, &resource_url], args].concat())
    };
    let body = "<D:lockinfo xmlns:D='DAV:'><D:lockscope><D:exclusive/></D:lockscope><D:locktype><D:write/></D:locktype>\
                </D:lockinfo>";
    let started = Instant::now();
    let (status, response) = request(2, &["-X", "LOCK", "-H", "Timeout: Second-6", "--data-binary", body]);
    assert_eq!(status, 201, "{response}");
    cluster.nodes[2].kill();
    let put = ["-X", "PUT", "--data-binary", "mine now"];
    assert_eq!(request(0, &put).0, 423, "the lock was lost with its node");
    eventually("the lock expires", limits::LINE, || match request(1, &put) {
        (204, _) => Ok(()),
        (status, response) => Err(format!("{status}: {response}")),
    });
    assert!(started.elapsed() >= Duration::from_secs(5), "the lock expired early");
    assert_eq!(std::fs::read(account.home.join("report")).unwrap(), b"mine now");
}

#[test]
#[ignore = "full: needs GVfs and D-Bus"]
fn gio_mounts_and_transfers_files_without_desktop() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let service = Service::create_as(&shared, "http", &json!({}));
    let local = crate::support::temp_dir();
    let content = random_bytes(84, 300_000);
    write_file(local.path(), "sent", &content);
    let resource_url = url(&shared, &service, 2).replace("http://", &format!("dav://{}@", account.name));
    let lines = "gio mount \"$1\" && gio mkdir \"$1new\" && gio copy sent \"$1new/a b é\" && \
                 gio rename \"$1new/a b é\" c && gio copy \"$1new/c\" back && gio list -l \"$1new\" && \
                 gio info -f \"$1\" && gio copy sent \"$1gone\" && gio remove \"$1gone\" && gio mount -u \"$1\"";
    let mut command = process::command("dbus-run-session");
    command
        .current_dir(local.path())
        .env("HOME", local.path())
        .env("LC_ALL", "C.UTF-8")
        .env("XDG_RUNTIME_DIR", local.path())
        .args(["--", "sh", "-c", lines, "sh", &resource_url]);
    let output = process::run(command, format!("{}\n", account.password).as_bytes()).assert_ok();
    assert!(
        output.stdout.contains("300000") && output.stdout.contains("filesystem::free"),
        "{}",
        output.stdout
    );
    assert!(std::fs::read(local.path().join("back")).unwrap() == content);
    assert!(std::fs::read(account.home.join("new/c")).unwrap() == content);
    assert!(!account.home.join("gone").exists());
}
