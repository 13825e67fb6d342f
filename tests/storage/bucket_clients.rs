//! Tests real clients with their default settings on a bucket.

use std::path::Path;

use argosy_storage::testing::{ACCESS_KEY_ID, Flavor, ObjectServer, SECRET_ACCESS_KEY};
use serde_json::json;

use crate::ftp::curl;
use crate::support::account::random_bytes;
use crate::support::process::{self, CommandOutput};
use crate::support::tree::assert_same_tree;
use crate::support::{Account, Cluster, Login, Service, bucket, concurrent_guard, shared_cluster, temp_dir};

/// A client, with the protocol that it uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Client {
    Sftp,
    /// OpenSSH's `scp`, which uses SFTP.
    Scp,
    /// `scp -O`, which uses the SCP protocol.
    LegacyScp,
    CurlFtp,
    CurlHttp,
    CurlDav,
}

/// Clients of every protocol.
pub const CLIENTS: [Client; 6] = [
    Client::Sftp,
    Client::Scp,
    Client::LegacyScp,
    Client::CurlFtp,
    Client::CurlHttp,
    Client::CurlDav,
];

/// An account in the object storage, and a service for each protocol.
pub struct Site<'a> {
    pub account: Account,
    pub ftp: Service<'a>,
    pub http: Service<'a>,
    logins: Vec<Login>,
}

impl<'a> Site<'a> {
    pub fn new(cluster: &'a Cluster) -> Self {
        Self::of(cluster, bucket::create_account(cluster))
    }

    /// Like [`new`](Self::new), for an account on any storage.
    pub fn of(cluster: &'a Cluster, account: Account) -> Self {
        let nodes = 0..cluster.nodes.len();
        Self {
            logins: nodes.map(|node| Login::new(cluster, &account, node)).collect(),
            ftp: Service::create_as(cluster, "ftp", &json!({"ftp": {"passive_ports": "23000-23999"}})),
            http: Service::create_as(cluster, "http", &json!({})),
            account,
        }
    }

    /// Returns the SSH login for `node`, which wraps around.
    pub fn login(&self, node: usize) -> &Login {
        &self.logins[node % self.logins.len()]
    }

    /// Returns the key of the object for `path`.
    pub fn key(&self, path: &str) -> String {
        format!("{}/{path}", self.account.name)
    }

    /// Returns the URL of `path` for one of the curl clients.
    pub fn url(&self, client: Client, node: usize, path: &str) -> String {
        let host = self.login(node).server.ip();
        match client {
            Client::CurlFtp => format!("ftp://{host}:{}/{path}", self.ftp.port),
            Client::CurlDav => format!("http://{host}:{}/dav/{path}", self.http.port),
            _ => format!("http://{host}:{}/api/files/v1/tree/{path}", self.http.port),
        }
    }

    /// Uploads `local`. The SSH clients also set its times and mode, and accept a folder.
    pub fn put(&self, client: Client, node: usize, local: &Path, path: &str) -> CommandOutput {
        let login = self.login(node);
        let local = local.to_str().unwrap();
        match client {
            Client::Sftp => login.sftp(&format!("put -pr {local} /{path}")),
            Client::Scp | Client::LegacyScp => scp(client, login, local, &format!("{}:/{path}", login.destination())),
            _ => self.curl(&["-T", local, &self.url(client, node, path)]),
        }
    }

    /// Downloads to `local`.
    pub fn get(&self, client: Client, node: usize, path: &str, local: &Path) -> CommandOutput {
        let login = self.login(node);
        let local = local.to_str().unwrap();
        match client {
            Client::Sftp => login.sftp(&format!("get -pr /{path} {local}")),
            Client::Scp | Client::LegacyScp => scp(client, login, &format!("{}:/{path}", login.destination()), local),
            _ => self.curl(&["-o", local, &self.url(client, node, path)]),
        }
    }

    /// Runs curl, which fails if the server reports an error.
    pub fn curl(&self, args: &[&str]) -> CommandOutput {
        process::run(curl(&self.account, &[&["--fail"], args].concat()), b"")
    }
}

fn scp(client: Client, login: &Login, from: &str, to: &str) -> CommandOutput {
    let mut command = login.openssh("scp");
    command.args((client == Client::LegacyScp).then_some("-O"));
    command.args(["-pr", from, to]);
    process::run(command, b"")
}

#[test]
fn minimal_s3_storage_serves_every_protocol() {
    let shared = shared_cluster();
    let files = ObjectServer::shared(Flavor::Minio).create_bucket("files");
    let yaml = r#"
objects:
- kind: storage
  name: bucket
  spec: {type: s3, endpoint: "http://127.0.0.1:9000", region: us-east-1, bucket: files, access_key_id: KEY, secret_access_key: SECRET}
"#;
    let yaml = yaml.replace("127.0.0.1:9000", &files.address.to_string());
    let yaml = yaml.replace("KEY", ACCESS_KEY_ID).replace("SECRET", SECRET_ACCESS_KEY);
    shared
        .cli(0, &["apply", "-f", "-", "--wait"], yaml.as_bytes())
        .assert_ok();
    let site = Site::new(&shared);
    let local = temp_dir();
    let source = local.path().join("source");
    let copy = local.path().join("copy");
    // Each client replaces the file with a shorter one. The first upload has several parts.
    for (node, client) in CLIENTS.into_iter().enumerate() {
        let content = random_bytes(node as u64, if node == 0 { 17_000_001 } else { 300_000 - node });
        std::fs::write(&source, &content).unwrap();
        site.put(client, node, &source, "file").assert_ok();
        assert!(files.get(&site.key("file")).unwrap() == content, "{client:?} upload");
        site.get(client, node + 1, "file", &copy).assert_ok();
        assert!(std::fs::read(&copy).unwrap() == content, "{client:?} download");
    }
    // rclone would rely on MFMT, and send every file again because its time differs.
    let features = site
        .curl(&["-v", "-Q", "FEAT", &site.url(Client::CurlFtp, 0, "")])
        .assert_ok()
        .stderr;
    assert!(features.contains("MLST") && !features.contains("MFMT"), "{features}");
    assert_eq!(files.multipart_uploads(), [""; 0]);
    shared.api(0).delete(&site.account.api_path()).assert_ok();
    shared.api(0).delete("/api/v1/storages/bucket").assert_ok();
}

fn assert_clients_copy_trees(flavor: Flavor) {
    let _guard = concurrent_guard();
    let files = ObjectServer::shared(flavor).bucket();
    let cluster = bucket::start_cluster(3, &files.spec());
    let site = Site::new(&cluster);
    let local = temp_dir();
    let tree = local.path().join("tree");
    std::fs::create_dir_all(tree.join("a b/empty folder")).unwrap();
    let large = random_bytes(3, 17_000_001);
    for (name, content) in [("empty", &[][..]), ("a b/\u{fc} 100%+#", b"odd"), ("large", &large)] {
        std::fs::write(tree.join(name), content).unwrap();
    }
    let assert_copied = |name: &str| {
        assert_same_tree(&tree, &local.path().join(name), name);
        assert!(
            files.get(&site.key(&format!("{name}/large"))).unwrap() == large,
            "{name}"
        );
    };
    for (node, client) in [Client::Sftp, Client::Scp, Client::LegacyScp].into_iter().enumerate() {
        let name = format!("{client:?}");
        let output = site.put(client, node, &tree, &name).assert_ok();
        assert_eq!(output.stderr, "", "{name} printed a warning");
        site.get(client, node + 1, &name, &local.path().join(&name)).assert_ok();
        assert_copied(&name);
    }

    let run = |program: &str, args: &[&str]| {
        let mut command = process::command(program);
        command.env("HOME", local.path()).current_dir(local.path()).args(args);
        process::run(command, b"").assert_ok()
    };
    let Account {
        name: user, password, ..
    } = &site.account;
    let server = site.login(0).server;
    let host = server.ip();
    let ssh = site.login(0).arguments("ssh").join(" ");
    for (scheme, port) in [("sftp", server.port()), ("ftp", site.ftp.port)] {
        let name = format!("lftp-{scheme}");
        let script = format!(
            "set cmd:fail-exit yes; set net:max-retries 1; set sftp:connect-program 'ssh -a -x {ssh}'; \
             open -u '{user}','{password}' {scheme}://{host}:{port}; mirror -R tree /{name}; mirror /{name} {name}"
        );
        assert_eq!(run("lftp", &["-c", &script]).stderr, "", "{name} printed a warning");
        assert_copied(&name);
    }

    let obscured = run("rclone", &["obscure", password]).stdout;
    for (scheme, address) in [
        ("sftp", format!("host={host},port={}", server.port())),
        ("ftp", format!("host={host},port={}", site.ftp.port)),
        ("webdav", format!("url='{}'", site.url(Client::CurlDav, 0, ""))),
    ] {
        let name = format!("rclone-{scheme}");
        let remote = format!(":{scheme},{address},user={user},pass={}:{name}", obscured.trim());
        // The second copy finds the files there already, and may only correct their times.
        for (from, to) in [("tree", &*remote), ("tree", &remote), (&remote, &name)] {
            run("rclone", &["copy", "--retries=1", "--create-empty-src-dirs", from, to]);
        }
        assert_copied(&name);
        run("rclone", &["purge", "--retries=1", &remote]);
        assert_eq!(files.keys(&site.key(&name)), [""; 0]);
    }
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: slow client test"]
fn clients_copy_trees_on_s3() {
    assert_clients_copy_trees(Flavor::Minio);
}

#[test]
#[ignore = "full: needs Azurite"]
fn clients_copy_trees_on_azure() {
    assert_clients_copy_trees(Flavor::Azurite);
}
