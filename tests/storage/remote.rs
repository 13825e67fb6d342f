//! Real clients work in a home folder that is on another server.

use std::fs;
use std::path::Path;
use std::time::Duration;

use argosy_remote::testing::sftp::Sshd;
use serde_json::{Value, json};

use super::bucket_clients::{CLIENTS, Client, Site};
use crate::support::account::random_bytes;
use crate::support::tree::assert_same_tree;
use crate::support::{Account, Cluster, Service, bucket, concurrent_guard, eventually, temp_dir};

const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);

fn names(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).unwrap();
    let mut names: Vec<_> = entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

fn put_storage(cluster: &Cluster, spec: &Value) {
    let path = format!("/api/v1/storages/{}?wait=enforced&timeout=25s", bucket::STORAGE);
    cluster.api(0).put(&path, spec).assert_enforced();
}

/// Works with each client. `home` is the account's folder on the remote server's disk.
fn assert_clients_work(site: &Site, home: &Path) {
    let local = temp_dir();
    let source = local.path().join("source");
    let copy = local.path().join("copy");
    // Each client replaces the file with a shorter one.
    for (index, client) in CLIENTS.into_iter().enumerate() {
        let content = random_bytes(index as u64, if index == 0 { 5_000_001 } else { 300_000 - index });
        fs::write(&source, &content).unwrap();
        assert_eq!(
            site.put(client, 0, &source, "file").assert_ok().stderr,
            "",
            "{client:?}"
        );
        assert!(fs::read(home.join("file")).unwrap() == content, "{client:?} upload");
        site.get(client, 0, "file", &copy).assert_ok();
        assert!(fs::read(&copy).unwrap() == content, "{client:?} download");
    }
    let range = [
        "-r",
        "200000-200099",
        "-o",
        copy.to_str().unwrap(),
        &site.url(Client::CurlHttp, 0, "file"),
    ];
    site.curl(&range).assert_ok();
    assert_eq!(fs::read(&copy).unwrap(), fs::read(&source).unwrap()[200_000..200_100]);

    let tree = local.path().join("tree");
    fs::create_dir_all(tree.join("a b/empty folder")).unwrap();
    fs::write(tree.join("empty"), b"").unwrap();
    fs::write(tree.join("a b/\u{fc} 100%+#"), b"odd").unwrap();
    site.put(Client::Sftp, 0, &tree, "tree").assert_ok();
    site.login(0).sftp("rename tree moved").assert_ok();
    site.get(Client::LegacyScp, 0, "moved", &local.path().join("back"))
        .assert_ok();
    assert_same_tree(&tree, &local.path().join("back"), "tree");
    for refused in [
        "rmdir moved",
        "ln -s file link",
        "rename file .argosy-1.tmp",
        "get missing",
    ] {
        site.login(0).sftp(refused).assert_failed();
    }
    site.curl(&["-X", "DELETE", &site.url(Client::CurlDav, 0, "moved")])
        .assert_ok();
    assert_eq!(names(home), ["file"]);
}

#[test]
#[ignore = "full: slow"]
fn home_on_openssh_serves_every_protocol_and_recovers() {
    let _guard = concurrent_guard();
    let server = Sshd::start();
    let mut spec = json!({
        "type": "sftp",
        "host": "127.0.0.1",
        "port": server.address.port(),
        "username": Sshd::USER,
        "password": Sshd::PASSWORD,
        "host_keys": [server.fingerprint("ed25519")],
        "max_connections": 2,
    });
    let cluster = bucket::start_cluster(1, &spec);
    let site = Site::new(&cluster);
    let home = server.home().join(&site.account.name);
    assert_clients_work(&site, &home);

    let url = site.url(Client::CurlHttp, 0, "file");
    let status = || site.curl(&["-o", "/dev/null", "-w", "%{http_code}", &url]).stdout;
    let await_recovery = || {
        eventually("a download", RECOVERY_TIMEOUT, || match status() {
            status if status == "200" => Ok(()),
            status => Err(status),
        });
    };
    // The server exits at once with this configuration.
    server.configure("NoSuchOption yes", &[]);
    server.disconnect();
    assert!(status().starts_with('5'), "an outage must not look like a missing file");
    cluster.wait_ready(0);
    server.configure("", &[]);
    await_recovery();

    server.replace_host_keys();
    server.disconnect();
    let logins = server.log().matches("Accepted").count();
    site.put(Client::Sftp, 0, &home.join("file"), "secret").assert_failed();
    assert!(status().starts_with('5'));
    assert_eq!(server.log().matches("Accepted").count(), logins);
    assert_eq!(names(&home), ["file"]);
    spec["host_keys"] = json!([server.fingerprint("ed25519")]);
    put_storage(&cluster, &spec);
    await_recovery();
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: slow client test"]
fn home_on_ftp_and_webdav_serves_every_protocol() {
    let _guard = concurrent_guard();
    let inside = Cluster::start(1);
    let user = Account::create(&inside);
    let host = inside.nodes[0].socket_addr(0).ip();
    let ftp = Service::create_as(&inside, "ftp", &json!({"ftp": {"passive_ports": "23000-23999"}}));
    let http = Service::create_as(&inside, "http", &json!({}));
    for mut spec in [
        json!({"type": "ftp", "host": host, "port": ftp.port, "security": "none"}),
        json!({"type": "webdav", "url": format!("http://{host}:{}/dav", http.port)}),
    ] {
        spec["username"] = json!(user.name);
        spec["password"] = json!(user.password);
        let cluster = bucket::start_cluster(1, &spec);
        let site = Site::new(&cluster);
        assert_clients_work(&site, &user.home.join(&site.account.name));
        cluster.assert_no_panics();
    }
}
