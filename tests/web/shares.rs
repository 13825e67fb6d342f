//! Tests share links with curl on a cluster of three nodes.

use std::time::Duration;

use argosy_storage::testing::{Flavor, ObjectServer};
use serde_json::{Value, json};

use super::file_api::curl;
use crate::admin::events::read_journal;
use crate::storage::scanning::{Server, eicar};
use crate::support::{
    Account, Cluster, Service, address, concurrent_guard, eventually, limits, process, shared_cluster, temp_dir,
};

const SHARES: &str = "/api/files/v1/shares";

/// An account that may share, with the file `/report.html` and the folder `/in`.
struct Site<'a> {
    cluster: &'a Cluster,
    account: Account,
    service: Service<'a>,
    /// The address of visitors, so that their wrong passwords affect no other test.
    visitor: String,
}

struct Link {
    id: String,
    path: String,
}

struct Reply {
    status: u16,
    /// The headers followed by the body.
    text: String,
}

fn send(mut command: std::process::Command, input: &[u8]) -> Reply {
    command.args(["--write-out", "%{http_code}"]);
    let mut text = process::run(command, input).assert_ok().stdout;
    let status = text.split_off(text.len() - 3).parse().unwrap();
    Reply { status, text }
}

impl<'a> Site<'a> {
    fn new(cluster: &'a Cluster) -> Self {
        let mut account = Account::new(cluster);
        account.spec["sharing"] = json!({"allow": "all"});
        account.put(cluster, 0);
        account.write_file("report.html", b"<script>secret</script>");
        std::fs::create_dir(account.home.join("in")).unwrap();
        account.write_file("in/taken.txt", b"original");
        Self {
            cluster,
            account,
            service: Service::create_as(cluster, "http", &json!({})),
            visitor: address::allocate_client().to_string(),
        }
    }

    fn url(&self, node: usize, path: &str) -> String {
        let node = &self.cluster.nodes[node % self.cluster.nodes.len()];
        format!("http://{}{path}", node.socket_addr(self.service.port))
    }

    fn api(&self, account: &Account, path: &str, arguments: &[&str]) -> Reply {
        send(curl(account, &[arguments, &[&*self.url(0, path)]].concat()), b"")
    }

    fn try_create(&self, request: &Value) -> Reply {
        self.api(&self.account, SHARES, &["--json", &request.to_string()])
    }

    /// Creates a link and waits until every node knows it.
    fn create(&self, request: &Value) -> Link {
        let reply = self.try_create(request);
        assert_eq!(reply.status, 201, "{}", reply.text);
        let created: Value = serde_json::from_str(&reply.text).unwrap();
        let url = created["url"].as_str().unwrap();
        let link = Link {
            id: created["id"].as_str().unwrap().to_owned(),
            path: url[url.find("/s/").unwrap()..].to_owned(),
        };
        for node in 0..self.cluster.nodes.len() {
            eventually("the page is served", limits::RESPONSE, || {
                let reply = self.visit(node, &link.path, &[], b"");
                (reply.status == 200).then_some(()).ok_or(reply.text)
            });
        }
        link
    }

    fn visit(&self, node: usize, path: &str, arguments: &[&str], input: &[u8]) -> Reply {
        let mut command = process::command("curl");
        command.args(["-sSi", "--path-as-is", "--max-time", "60", "--interface", &self.visitor]);
        command.args(arguments).arg(self.url(node, path));
        send(command, input)
    }

    fn download(&self, link: &Link) -> u16 {
        self.visit(1, &link.path, &["-d", ""], b"").status
    }

    fn upload(&self, node: usize, link: &Link, name: &str, content: &[u8]) -> Reply {
        self.visit(node, &format!("{}/{name}", link.path), &["-T", "-"], content)
    }

    fn uploaded(&self) -> Vec<String> {
        let entries = std::fs::read_dir(self.account.home.join("in")).unwrap();
        let mut names: Vec<_> = entries
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.retain(|name| !name.starts_with(".argosy"));
        names.sort();
        names
    }

    /// Waits until the journals have `count` events called `name` about `link`, and returns them.
    fn events(&self, link: &Link, name: &str, count: usize) -> Vec<Value> {
        eventually(name, limits::RESPONSE, || {
            let all = (0..self.cluster.nodes.len()).flat_map(|node| read_journal(self.cluster, node));
            let found: Vec<_> = all
                .filter(|event| event["share"] == link.id && event["event"] == name)
                .collect();
            (found.len() == count)
                .then(|| found.clone())
                .ok_or(format!("{found:?}"))
        })
    }
}

/// Sends twelve requests at once, and returns how many got each of `statuses`.
fn race(statuses: [u16; 2], request: impl Fn(usize) -> Reply + Sync) -> [usize; 2] {
    let request = &request;
    let replies: Vec<_> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..12).map(|index| scope.spawn(move || request(index))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    statuses.map(|status| replies.iter().filter(|reply| reply.status == status).count())
}

#[test]
#[ignore = "full: slow"]
fn download_limit_is_exact_across_nodes() {
    let shared = shared_cluster();
    let site = Site::new(&shared);
    let link = site.create(&json!({"kind": "download", "path": "/report.html", "max_uses": 5}));
    assert_eq!(site.visit(0, &link.path, &["--head"], b"").status, 200);
    let cross_site = ["-d", "", "-H", "Origin: https://evil.example"];
    assert_eq!(site.visit(0, &link.path, &cross_site, b"").status, 403);
    let counts = race([200, 410], |node| {
        let reply = site.visit(node, &link.path, &["-d", "", "-H", "Range: bytes=0-1"], b"");
        for part in [
            "<script>secret</script>",
            "attachment;",
            "application/octet-stream",
            "sandbox",
        ] {
            assert_eq!(reply.text.contains(part), reply.status == 200, "{}", reply.text);
        }
        reply
    });
    assert_eq!(counts, [5, 7]);
    assert_eq!(
        site.events(&link, "file-downloaded", 5)[0]["account"],
        site.account.name
    );
    site.events(&link, "share-created", 1);

    let list = shared.cli(2, &["account", "share", "list", "--account", &site.account.name], b"");
    let list = list.assert_ok().stdout;
    assert!(list.contains(&link.id) && list.contains("used-up"), "{list}");
    let own = site.api(&site.account, SHARES, &[]).text;
    assert!(own.contains(&link.id), "{own}");
    let history = shared.api(0).get("/api/v1/history").assert_ok().text();
    assert!(!history.contains(&link.id));
    let journal = json!(read_journal(&shared, 0)).to_string();
    for text in [list, own, journal, shared.nodes[0].log_text()] {
        assert!(!text.contains(&link.path[3..]), "the token was disclosed");
    }
    let metrics = shared.api(0).get("/metrics").text();
    assert!(metrics.contains("argosy_share_link_events_total{action=\"created\"}"));
}

#[test]
fn link_to_several_files_gives_exactly_those() {
    let shared = shared_cluster();
    let site = Site::new(&shared);
    site.account.write_file("in/private.txt", b"confidential");
    for paths in [
        json!([]),
        json!(["/report.html", "/in"]),
        json!(vec!["/report.html"; 51]),
    ] {
        let reply = site.try_create(&json!({"kind": "download", "paths": paths}));
        assert_eq!(reply.status, 422, "{}", reply.text);
    }

    let link = site.create(&json!({"kind": "download", "paths": ["/report.html", "/in/taken.txt"]}));
    let post = |form: &str| site.visit(1, &link.path, &["-d", form], b"");
    let await_downloads = |expected: [bool; 2]| {
        eventually("the downloads are recorded", limits::RESPONSE, || {
            let list: Value = serde_json::from_str(&site.api(&site.account, SHARES, &[]).text).unwrap();
            let found = [0, 1].map(|index| list["shares"][0]["files"][index]["downloaded_at"].is_string());
            (found == expected).then_some(()).ok_or(list.to_string())
        });
    };

    let range = ["-d", "file=/report.html", "-H", "Range: bytes=0-1"];
    assert_eq!(site.visit(1, &link.path, &range, b"").status, 206);
    assert!(post("file=/in/taken.txt").text.ends_with("original"));
    await_downloads([true, false]);

    let direct = site.visit(1, &format!("{}/in/private.txt", link.path), &[], b"");
    for Reply { text, .. } in [direct, post("list=1"), post("")] {
        assert!(text.contains("report.html") && text.contains("taken.txt"), "{text}");
        assert!(
            !text.contains("private.txt") && !text.contains("confidential"),
            "{text}"
        );
    }
    await_downloads([true, true]);

    for file in ["/in/private.txt", "/in", "/", "/in/taken.txt/../private.txt"] {
        assert_eq!(post(&format!("file={file}")).status, 404, "{file}");
    }
    assert_eq!(site.visit(1, &link.path, &["-X", "PROPFIND"], b"").status, 405);
    let bearer = ["--oauth2-bearer", &link.path[3..]];
    for path in ["/api/files/v1/tree/in/private.txt", "/dav/in/private.txt"] {
        assert_eq!(site.visit(1, path, &bearer, b"").status, 401, "{path}");
    }

    let sent = site.account.home.join("in/taken.txt");
    std::fs::remove_file(&sent).unwrap();
    std::os::unix::fs::symlink("private.txt", &sent).unwrap();
    let statuses = || ["file=/in/taken.txt", "", "file=/report.html"].map(|form| post(form).status);
    assert_eq!(statuses(), [404, 404, 200]);
    std::fs::rename(site.account.home.join("in/private.txt"), &sent).unwrap();
    assert_eq!(statuses(), [404, 404, 200]);
}

#[test]
fn stalled_archives_of_a_folder_link_are_limited() {
    use std::io::{Read, Write};

    let shared = shared_cluster();
    let site = Site::new(&shared);
    site.account.write_sparse_file("in/large", 1 << 30);
    let link = site.create(&json!({"kind": "download", "path": "/in"}));
    let visitors = [(); 7].map(|()| {
        let mut socket = std::net::TcpStream::connect(shared.nodes[0].socket_addr(site.service.port)).unwrap();
        let mut status = [0; 12];
        write!(
            socket,
            "POST {} HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n",
            link.path
        )
        .unwrap();
        socket.read_exact(&mut status).unwrap();
        (socket, status)
    });
    assert_eq!([&visitors[5].1, &visitors[6].1], [b"HTTP/1.1 200", b"HTTP/1.1 503"]);
}

#[test]
fn link_grants_no_more_than_its_owner_has_now() {
    let shared = shared_cluster();
    let mut site = Site::new(&shared);
    let request = json!({"kind": "download", "path": "/report.html"});
    let link = site.create(&request);
    let original = site.account.spec.clone();
    for change in [
        json!({"enabled": false}),
        json!({"expires_at": "2020-01-01T00:00:00Z"}),
        json!({"sharing": {"allow": "uploads"}}),
        json!({"grants": [{"path": "/", "deny": ["read"]}]}),
        json!({"allowed_networks": ["192.0.2.0/24"]}),
    ] {
        site.account.update(&shared, 0, change.clone());
        assert_eq!(site.download(&link), 404, "{change}");
        site.account.spec = original.clone();
    }
    // Visitors neither need nor occupy one of the owner's sessions.
    let limited = json!({"max_sessions": 1, "allowed_networks": "any"});
    site.account.update(&shared, 0, limited);
    assert_eq!(site.api(&site.account, SHARES, &[]).status, 200);
    assert_eq!(
        site.visit(0, &link.path, &["-d", "", "-H", "Range: bytes=1-2"], b"")
            .status,
        206
    );

    shared.api(0).delete(&site.account.api_path()).assert_ok();
    site.account.spec = original;
    site.account.put(&shared, 0);
    assert_eq!(site.download(&link), 404, "a new account inherited the link");
}

#[test]
fn link_ends_when_it_expires_or_its_file_or_folder_is_replaced() {
    let shared = shared_cluster();
    let mut site = Site::new(&shared);
    let link = site.create(&json!({"kind": "download", "path": "/report.html"}));
    assert_eq!(site.download(&link), 200);
    let file = site.account.home.join("report.html");
    let modified = std::fs::metadata(&file).unwrap().modified().unwrap();
    std::fs::remove_file(&file).unwrap();
    site.account.write_file("report.html", b"<script>SECRET</script>");
    let replacement = std::fs::File::options().write(true).open(&file).unwrap();
    replacement.set_modified(modified).unwrap();
    assert_eq!(site.download(&link), 404);
    assert_eq!(site.events(&link, "share-denied", 1)[0]["reason_code"], "conflict");

    let short = site.create(&json!({"kind": "download", "path": "/report.html", "lifetime": "2s"}));
    eventually("the link expires", limits::RESPONSE, || {
        let reply = site.visit(2, &short.path, &[], b"");
        (reply.status == 404).then_some(()).ok_or(reply.text)
    });
    assert_eq!(site.download(&short), 404);

    let request = site.create(&json!({"kind": "upload", "path": "/"}));
    let home = json!({"storage": "files", "folder": format!("/{}/in", site.account.name)});
    site.account.update(&shared, 0, json!({"home": home}));
    assert_eq!(site.upload(0, &request, "new", b"x").status, 404);
}

#[test]
fn link_to_a_folder_covers_later_files_only_on_request() {
    let shared = shared_cluster();
    let site = Site::new(&shared);
    for name in ["in/kept", "in/changed"] {
        site.account.write_file(name, b"first");
    }
    let fixed = site.create(&json!({"kind": "download", "path": "/in"}));
    let open = site.create(&json!({"kind": "download", "path": "/in", "include_later_files": true}));

    site.account.write_file("in/secrets/later", b"later");
    let post = |link: &Link, form: &str| site.visit(0, &link.path, &["--data", form], b"");
    assert!(!post(&fixed, "").text.contains("secrets") && post(&open, "").text.contains("secrets/later"));

    let changed = site.account.home.join("in/changed");
    let other = site.account.write_file("other", b"other");
    let file = std::fs::File::options().write(true).open(&other).unwrap();
    file.set_modified(changed.metadata().unwrap().modified().unwrap())
        .unwrap();
    std::fs::rename(other, changed).unwrap();
    for (form, statuses) in [
        ("file=/kept", [200, 200]),
        ("file=/secrets/later", [404, 200]),
        ("file=/changed", [404, 200]),
        ("", [404, 200]),
    ] {
        assert_eq!([&fixed, &open].map(|link| post(link, form).status), statuses, "{form}");
    }
}

#[test]
fn creation_follows_the_policy_and_only_the_owner_revokes() {
    let shared = shared_cluster();
    let mut site = Site::new(&shared);
    let request = json!({"kind": "upload", "path": "/in"});
    site.account.update(&shared, 0, json!({"sharing": {}}));
    assert_eq!(site.try_create(&request).status, 403);
    let sharing = json!({"allow": "all", "max_lifetime": "1h"});
    site.account.update(&shared, 0, json!({"sharing": sharing}));
    for (invalid, status) in [
        (json!({"kind": "upload", "path": "/in", "lifetime": "2h"}), 422),
        (json!({"kind": "upload", "path": "/report.html"}), 422),
        (json!({"kind": "download", "path": "/in", "restricted": true}), 422),
        (
            json!({"kind": "download", "path": "/in", "recipients": ["a@b\r\nDATA"]}),
            422,
        ),
        (json!({"kind": "download", "path": "/missing"}), 404),
    ] {
        assert_eq!(site.try_create(&invalid).status, status, "{invalid}");
    }
    let link = site.create(&request);

    let token = site.api(&site.account, "/api/account/v1/tokens", &["--json", r#"{"name": "t"}"#]);
    let token: Value = serde_json::from_str(&token.text).unwrap();
    let bearer = ["--oauth2-bearer", token["secret"].as_str().unwrap()];
    assert_eq!(site.visit(0, SHARES, &bearer, b"").status, 403);
    let other = Account::create(&shared);
    let path = format!("{SHARES}/{}", link.id);
    assert!(!site.api(&other, SHARES, &[]).text.contains(&link.id));
    assert_eq!(site.api(&other, &path, &["-X", "DELETE"]).status, 404);
    assert_eq!(site.api(&site.account, &path, &["-X", "DELETE"]).status, 204);
    assert_eq!(site.upload(2, &link, "late", b"x").status, 404);
    site.events(&link, "share-revoked", 1);
}

#[test]
#[ignore = "full: slow"]
fn revocation_ends_a_download_on_another_node() {
    let shared = shared_cluster();
    let site = Site::new(&shared);
    site.account.write_sparse_file("big", 256 << 20);
    let link = site.create(&json!({"kind": "download", "path": "/big"}));
    let local = temp_dir();
    let copy = local.path().join("copy");
    let mut command = process::command("curl");
    command.args(["-s", "--max-time", "60", "--limit-rate", "8M", "-d", "", "-o"]);
    command.arg(&copy).arg(site.url(0, &link.path));
    let mut running = process::spawn(command).unwrap();
    eventually("the download starts", limits::RESPONSE, || {
        std::fs::metadata(&copy).map(drop).map_err(|error| error.to_string())
    });
    shared
        .cli(2, &["account", "share", "revoke", &link.id], b"")
        .assert_ok();
    let ended = eventually("the download ends", Duration::from_secs(90), || {
        running.try_wait().unwrap().ok_or_else(|| "still running".to_owned())
    });
    assert!(!ended.success());
    site.events(&link, "download-aborted", 1);
    assert!(site.events(&link, "share-revoked", 1)[0]["actor"].is_string());
}

#[test]
fn upload_request_only_adds_files_within_its_limits() {
    let shared = shared_cluster();
    let site = Site::new(&shared);
    let link = site.create(&json!({"kind": "upload", "path": "/in", "max_uses": 4, "max_file_size": "100"}));
    for path in ["", "/", "/taken.txt"] {
        let page = site.visit(0, &format!("{}{path}", link.path), &[], b"").text;
        assert!(!page.contains("taken") && !page.contains("original"), "{page}");
    }
    assert_eq!(site.download(&link), 405);
    for name in ["..%2Fout", "../out", "sub/file", "%2e%2e"] {
        assert_eq!(site.upload(0, &link, name, b"x").status, 422, "{name}");
    }
    assert_eq!(site.upload(0, &link, "large", &[0; 101]).status, 413);
    assert_eq!(site.upload(0, &link, "taken.txt", b"new").status, 201);
    let counts = race([201, 410], |index| {
        site.upload(index, &link, &format!("u{index}"), &[0; 100])
    });
    assert_eq!(counts, [3, 9]);
    site.events(&link, "file-arrived", 4);
    let names = eventually("the refused uploads are removed", limits::RESPONSE, || {
        let names = site.uploaded();
        (names.len() == 5).then(|| names.clone()).ok_or(format!("{names:?}"))
    });
    let listing = site.api(&site.account, "/api/files/v1/tree/in/", &[]).text;
    assert!(
        listing.contains("taken.txt") && !listing.contains("partial"),
        "{listing}"
    );
    let read = |name: &str| std::fs::read(site.account.home.join("in").join(name)).unwrap();
    assert_eq!(
        (read(&names[0]), read("taken.txt")),
        (b"new".to_vec(), b"original".to_vec())
    );
}

#[test]
#[ignore = "full: slow"]
fn password_is_required_and_hides_the_name() {
    let shared = shared_cluster();
    let site = Site::new(&shared);
    let link = site.create(&json!({"kind": "download", "path": "/report.html", "password": "s3same", "max_uses": 2}));
    assert!(!site.visit(0, &link.path, &[], b"").text.contains("report"));
    for (arguments, status) in [
        (["-d", "password=s3same"], 200),
        (["-d", ""], 403),
        (["-d", "password=wrong"], 403),
        (["-XPOST", "-u:s3same"], 200),
    ] {
        assert_eq!(
            site.visit(0, &link.path, &arguments, b"").status,
            status,
            "{arguments:?}"
        );
    }
    assert_eq!(
        site.events(&link, "share-denied", 2)[1]["reason_code"],
        "wrong-password"
    );
}

#[test]
#[ignore = "full: starts a cluster and clamd"]
fn throttling_quotas_and_scanning_apply() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let clamd = Server::clamd("");
    let put = |path: &str, spec: Value| {
        let path = format!("/api/v1/{path}?wait=enforced&timeout=10s");
        cluster.api(0).put(&path, &spec).assert_enforced();
    };
    put("scanners/av", json!({"type": "clamd", "address": clamd.socket()}));
    let settings = json!({"login_delay": "0s", "throttle": {"max_failures_per_account": 2}});
    put("settings/cluster", settings);
    let mut site = Site::new(&cluster);
    let mut home = site.account.spec["home"].clone();
    home["scanner"] = json!("av");
    home["quota_size"] = json!("1000");
    site.account.update(&cluster, 0, json!({"home": home}));
    let link = site.create(&json!({"kind": "upload", "path": "/in"}));
    assert_eq!(site.upload(0, &link, "large", &[0; 2000]).status, 507);
    assert_eq!(site.upload(0, &link, "virus", eicar().as_bytes()).status, 403);
    site.events(&link, "file-infected", 1);
    assert_eq!(site.upload(0, &link, "clean", b"clean").status, 201);
    assert_eq!(site.uploaded(), ["clean", "taken.txt"]);

    let link = site.create(&json!({"kind": "download", "path": "/report.html", "password": "right"}));
    for (password, status) in [("a", 403), ("b", 403), ("right", 429)] {
        site.visitor = address::allocate_client().to_string();
        let form = format!("password={password}");
        assert_eq!(site.visit(0, &link.path, &["-d", &form], b"").status, status);
    }
    assert_eq!(
        site.api(&site.account, SHARES, &[]).status,
        200,
        "the owner was locked out"
    );
}

#[test]
#[ignore = "full: starts a cluster and MinIO"]
fn links_work_on_a_bucket() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let bucket = ObjectServer::shared(Flavor::Minio).create_bucket("shares");
    let path = "/api/v1/storages/bucket?wait=enforced&timeout=25s";
    cluster.api(0).put(path, &bucket.spec()).assert_enforced();
    let mut site = Site::new(&cluster);
    let home = json!({"storage": "bucket", "folder": "/home", "grants": [{"allow": ["all"]}]});
    site.account.update(&cluster, 0, json!({"home": home}));
    let request = site.create(&json!({"kind": "upload", "path": "/"}));
    for content in ["first", "second"] {
        assert_eq!(site.upload(0, &request, "file", content.as_bytes()).status, 201);
    }
    let link = site.create(&json!({"kind": "download", "path": "/file"}));
    assert!(site.visit(0, &link.path, &["-d", ""], b"").text.ends_with("first"));
    assert_eq!(site.upload(0, &request, "more", b"more").status, 201);
    let both = site.create(&json!({"kind": "download", "paths": ["/file", "/more"]}));
    assert_eq!(site.download(&both), 200);
    let replaced = site.api(&site.account, "/api/files/v1/tree/file", &["-XPUT", "-d", "other"]);
    assert_eq!((replaced.status, site.download(&link)), (204, 404));
    assert_eq!(site.download(&both), 404);
}

#[test]
fn link_has_a_limit_on_running_uploads() {
    use std::io::{Read, Write};

    let shared = shared_cluster();
    let site = Site::new(&shared);
    let [link, other] = [(); 2].map(|()| site.create(&json!({"kind": "upload", "path": "/in"})));
    let server = shared.nodes[0].socket_addr(site.service.port);
    let _running = Vec::from_iter((0..16).map(|number| {
        let mut stream = std::net::TcpStream::connect(server).unwrap();
        stream.set_read_timeout(Some(limits::CLIENT)).unwrap();
        let headers = format!("Host: {server}\r\nContent-Length: 9\r\nExpect: 100-continue\r\n\r\n");
        write!(stream, "PUT {}/{number} HTTP/1.1\r\n{headers}", link.path).unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).unwrap();
        assert_eq!(&status, b"HTTP/1.1 100");
        stream
    }));
    assert_eq!(site.upload(0, &link, "late", b"x").status, 503);
    assert_eq!(site.upload(0, &other, "late", b"x").status, 201);
}
