//! Tests resumable (tus) uploads with real nodes. An upload continues on another node after the first node is killed or
//! the client loses its connection.

use std::process::Command;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use crate::support::account::random_bytes;
use crate::support::{Account, Cluster, Service, client, concurrent_guard, eventually, process, shared_cluster};

const CONTENT_TYPE: &str = "Content-Type: application/offset+octet-stream";

/// A tus client for one account.
struct Client<'a> {
    cluster: &'a Cluster,
    account: &'a Account,
    port: u16,
}

impl Client<'_> {
    fn curl(&self, node: usize, path: &str, arguments: &[&str]) -> Command {
        let mut command = process::command("curl");
        command
            .args(["--silent", "--max-time", "120", "-o", "/dev/null", "-D", "-", "--user"])
            .arg(format!("{}:{}", self.account.name, self.account.password))
            .args(["-H", "Tus-Resumable: 1.0.0"])
            .args(arguments)
            .arg(format!(
                "http://{}:{}{path}",
                self.cluster.nodes[node].address, self.port
            ));
        command
    }

    /// Sends a request and returns the status code and the lower-cased response headers.
    fn request(&self, node: usize, path: &str, arguments: &[&str]) -> (u16, String) {
        let head = process::run(self.curl(node, path, arguments), b"")
            .assert_ok()
            .stdout
            .to_lowercase();
        let last = head
            .split("\r\n\r\n")
            .filter(|head| !head.is_empty())
            .last()
            .unwrap_or_default();
        let status = last.split(' ').nth(1).and_then(|status| status.parse().ok());
        (status.unwrap_or_else(|| panic!("no response: {head}")), last.to_owned())
    }

    fn offset(&self, node: usize, path: &str) -> Option<u64> {
        header(&self.request(node, path, &["--head"]).1, "upload-offset")?
            .parse()
            .ok()
    }
}

fn header(head: &str, name: &str) -> Option<String> {
    let value = head
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    value.map(|value| value.trim().to_owned())
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn upload_resumes_on_other_node_after_node_is_killed() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let account = Account::create(&cluster);
    let other = Account::create(&cluster);
    let service = Service::create_as(&cluster, "http", &json!({}));
    let client = |account| Client {
        cluster: &cluster,
        account,
        port: service.port,
    };
    let ours = client(&account);
    let theirs = client(&other);
    let content = random_bytes(73, 64 << 20);
    let local = crate::support::temp_dir();
    let file = |name: &str| local.path().join(name).display().to_string();
    std::fs::write(file("whole"), &content).unwrap();
    let metadata = format!("Upload-Metadata: path {}", STANDARD.encode("/big"));
    let length = format!("Upload-Length: {}", content.len());
    let (status, head) = ours.request(
        0,
        "/api/files/v1/uploads",
        &["-X", "POST", "-H", &metadata, "-H", &length],
    );
    assert_eq!(status, 201, "{head}");
    let path = header(&head, "location").unwrap();
    assert_eq!(
        theirs.request(1, &path, &["--head"]).0,
        404,
        "another account can see the upload"
    );
    let mut arguments = vec![
        "-X",
        "PATCH",
        "-H",
        CONTENT_TYPE,
        "-H",
        "Upload-Offset: 0",
        "--limit-rate",
        "8M",
    ];
    let source = format!("@{}", file("whole"));
    arguments.extend(["--data-binary", &source]);
    let mut running = process::spawn(ours.curl(2, &path, &arguments)).unwrap();
    let timeout = Duration::from_secs(60);
    let staged = cluster.path("files").join(".argosy-staging");
    eventually("part of the upload is staged", timeout, || {
        let accounts = std::fs::read_dir(&staged).map_err(|error| error.to_string())?;
        let files = accounts
            .flatten()
            .filter_map(|account| std::fs::read_dir(account.path()).ok())
            .flatten();
        let bytes: u64 = files
            .flatten()
            .filter_map(|file| file.metadata().ok())
            .map(|file| file.len())
            .sum();
        (bytes > 8 << 20).then_some(()).ok_or_else(|| format!("{bytes} bytes"))
    });
    assert_eq!(
        ours.request(1, &path, &["--head"]).0,
        423,
        "a second node did not report the upload as locked"
    );
    cluster.nodes[2].kill();
    drop(running.wait());
    let received = eventually("another node reports the upload offset", timeout, || {
        ours.offset(1, &path).ok_or_else(|| "no offset".to_owned())
    });
    assert!(received > 0 && received < content.len() as u64, "{received} bytes");
    std::fs::write(file("rest"), &content[usize::try_from(received).unwrap()..]).unwrap();
    let source = format!("@{}", file("rest"));
    let offset = format!("Upload-Offset: {received}");
    let arguments = [
        "-X",
        "PATCH",
        "-H",
        CONTENT_TYPE,
        "-H",
        &offset,
        "--data-binary",
        &source,
    ];
    let (status, head) = ours.request(0, &path, &arguments);
    assert_eq!(status, 204, "{head}");
    assert!(
        std::fs::read(account.home.join("big")).unwrap() == content,
        "the uploaded content differs"
    );
    assert_eq!(ours.request(1, &path, &["--head"]).0, 404);
}

#[test]
fn tuspy_resumes_on_other_node_after_connection_loss() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let service = Service::create_as(&shared, "http", &json!({}));
    let content = random_bytes(74, 15 << 20);
    let urls = [0, 1].map(|node| {
        format!(
            "http://{}/api/files/v1/uploads",
            shared.nodes[node].socket_addr(service.port)
        )
    });
    let arguments = json!({
        "urls": urls,
        "account": account.name,
        "password": account.password,
        "file": account.write_local_file(&shared, "whole", &content),
        "path": "/by tuspy",
    });
    process::run(client::python_command("tus.py", &arguments.to_string()), b"").assert_ok();
    assert!(
        std::fs::read(account.home.join("by tuspy")).unwrap() == content,
        "the uploaded content differs"
    );
}
