//! Tests self-service management of tokens, keys, passwords and sessions on three nodes, and browser sessions across
//! nodes with and without a quorum.

use std::process::{Child, Command};
use std::time::Duration;

use serde_json::{Value, json};

use crate::admin::events::await_event;
use crate::auth::bans::timestamp_in;
use crate::support::account::{self, random_bytes};
use crate::support::{Account, Cluster, Login, Service, concurrent_guard, eventually, limits, process, shared_cluster};

const TREE: &str = "/api/files/v1/tree";
const ACCOUNT_API: &str = "/api/account/v1";

/// A curl-based client for one account and one HTTP service, on any node.
struct WebClient<'a> {
    cluster: &'a Cluster,
    port: u16,
    account: Account,
}

/// An HTTP response as printed by curl.
#[derive(Debug)]
struct CurlResponse {
    status: u16,
    head: String,
    body: String,
}

impl CurlResponse {
    fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Returns a `Cookie` header with the cookie that this response set.
    fn cookie(&self) -> String {
        let line = self.head.lines().find_map(|line| line.strip_prefix("set-cookie: "));
        let line = line.unwrap_or_else(|| panic!("no cookie: {self:?}"));
        format!("Cookie: {}", line.split(';').next().unwrap())
    }
}

impl<'a> WebClient<'a> {
    fn new(cluster: &'a Cluster, service: &Service<'_>) -> Self {
        Self {
            cluster,
            port: service.port,
            account: Account::create(cluster),
        }
    }

    fn curl(&self, node: usize, path: &str, args: &[&str]) -> Command {
        let mut command = process::command("curl");
        command
            .args(["--silent", "--show-error", "--max-time", "60", "-H", "Expect:"])
            .args(args)
            .arg(format!(
                "http://{}:{}{path}",
                self.cluster.nodes[node].address, self.port
            ));
        command
    }

    #[track_caller]
    fn request(&self, node: usize, path: &str, args: &[&str]) -> CurlResponse {
        let output = process::run(self.curl(node, path, &[&["--include"], args].concat()), b"").assert_ok();
        let (head, body) = output.stdout.split_once("\r\n\r\n").unwrap();
        CurlResponse {
            status: head.split(' ').nth(1).unwrap().parse().unwrap(),
            head: head.to_owned(),
            body: body.to_owned(),
        }
    }

    /// Sends a request with Basic authentication.
    #[track_caller]
    fn request_with_password(&self, node: usize, path: &str, args: &[&str]) -> CurlResponse {
        let user = format!("{}:{}", self.account.name, self.account.password);
        self.request(node, path, &[&["--user", &user], args].concat())
    }

    /// Submits a form like a same-origin page would.
    #[track_caller]
    fn post_form(&self, node: usize, path: &str, cookie: &str, fields: &[(&str, &str)]) -> CurlResponse {
        let fields: Vec<_> = fields.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let mut args = vec!["-X", "POST", "-H", "Sec-Fetch-Site: same-origin", "-H", cookie];
        for field in &fields {
            args.extend(["--data-urlencode", field]);
        }
        self.request(node, path, &args)
    }

    /// Signs in with the form and returns the `Cookie` header.
    #[track_caller]
    fn sign_in(&self, node: usize) -> String {
        let fields = [("name", &*self.account.name), ("password", &*self.account.password)];
        let response = self.post_form(node, "/sign-in", "X: y", &fields);
        assert_eq!(response.status, 303, "{response:?}");
        response.cookie()
    }

    #[track_caller]
    fn create_token(&self, node: usize, spec: &Value) -> String {
        let created =
            self.request_with_password(node, &format!("{ACCOUNT_API}/tokens"), &["--json", &spec.to_string()]);
        assert_eq!(created.status, 201, "{created:?}");
        let secret = created.json()["secret"].as_str().unwrap().to_owned();
        format!("Authorization: Bearer {secret}")
    }

    /// Starts a slow download of `/big` and returns once data has arrived.
    fn start_slow_download(&self, node: usize, auth_header: &str, destination: &std::path::Path) -> Child {
        let to = destination.display().to_string();
        let command = self.curl(
            node,
            &format!("{TREE}/big"),
            &["-H", auth_header, "--limit-rate", "1M", "-o", &to],
        );
        let download = process::spawn(command).unwrap();
        eventually("the download has started", limits::LINE, || {
            let length = std::fs::metadata(destination).map_or(0, |file| file.len());
            (length > 100_000)
                .then_some(())
                .ok_or_else(|| format!("{length} bytes"))
        });
        download
    }
}

/// Time for a slow client to read the data that was still buffered when its download was aborted. The whole file would
/// take much longer.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(40);

/// Lifetime of the tokens and accounts that expire during these tests.
const SHORT_LIFETIME: Duration = Duration::from_secs(12);

#[track_caller]
fn assert_aborted(download: &mut Child, description: &str) {
    let status = eventually(description, DRAIN_TIMEOUT, || {
        download.try_wait().unwrap().ok_or_else(|| "still running".to_owned())
    });
    assert!(!status.success(), "{description}: the download completed");
}

#[test]
#[ignore = "full: slow"]
fn token_works_within_scope_until_deleted_or_expired() {
    let shared = shared_cluster();
    let service = Service::create_as(&shared, "http", &json!({}));
    let web = WebClient::new(&shared, &service);
    web.account.write_sparse_file("big", 64 << 20);
    std::fs::create_dir_all(web.account.home.join("in")).unwrap();
    let upload_token = web.create_token(0, &json!({"name": "up", "scope": "upload", "folder": "/in"}));
    let file = web
        .account
        .write_local_file(&shared, "sent", &random_bytes(82, 300_000));
    let send = ["-H", &*upload_token, "-T", file.to_str().unwrap()];
    assert_eq!(web.request(1, &format!("{TREE}/in/sent"), &send).status, 201);
    assert!(std::fs::read(web.account.home.join("in/sent")).unwrap() == random_bytes(82, 300_000));
    for (node, path) in [(1, "/sent"), (2, "/in/sent"), (0, "/in/../sent2")] {
        let response = web.request(node, &format!("{TREE}{path}"), &[&["--path-as-is"], &send[..]].concat());
        let is_denied = response.status == 403 && response.body.contains("the token's scope does not allow");
        assert!(
            is_denied || path.contains("..") && response.status == 400,
            "{path}: {response:?}"
        );
    }
    // Deleting a token, or its expiry, aborts its download on another node.
    let big = format!("{TREE}/big");
    let destination = shared.path("back-of-a-token");
    let read = web.create_token(0, &json!({"name": "read", "scope": "read"}));
    let mut download = web.start_slow_download(2, &read, &destination);
    let deleted = web.request_with_password(0, &format!("{ACCOUNT_API}/tokens/read"), &["-X", "DELETE"]);
    assert_eq!(deleted.status, 204, "{deleted:?}");
    eventually("the deleted token is rejected", limits::ENFORCED, || {
        let status = web.request(2, &big, &["-H", &read, "-r", "0-9"]).status;
        (status == 401).then_some(()).ok_or_else(|| status.to_string())
    });
    assert_aborted(&mut download, "download with a deleted token");
    let short = web.create_token(0, &json!({"name": "short", "expires_at": timestamp_in(SHORT_LIFETIME)}));
    std::fs::remove_file(&destination).unwrap();
    let mut download = web.start_slow_download(2, &short, &destination);
    assert_aborted(&mut download, "download with an expired token");
    assert_eq!(web.request(2, &big, &["-H", &short, "-r", "0-9"]).status, 401);
    check_administrator_view(&web, &upload_token);
}

/// Checks that administrators can see the remaining token and who created it, and that its secret appears in no
/// response or file.
fn check_administrator_view(web: &WebClient<'_>, upload_token: &str) {
    let secret = upload_token.rsplit(' ').next().unwrap();
    let name = &*web.account.name;
    let account = web.cluster.api(1).get(&web.account.api_path()).assert_ok();
    assert_eq!(account.json()["spec"]["tokens"][0]["name"], "up", "{}", account.text());
    let history = web
        .cluster
        .api(2)
        .get(&format!("/api/v1/history?kind=account&name={name}"))
        .assert_ok();
    assert!(
        history.text().contains(&format!("account {name}")),
        "{}",
        history.text()
    );
    assert!(!account.text().contains(secret) && !history.text().contains(secret));
    let mut grep = process::command("grep");
    grep.args(["-r", "-l", "-F", "-e", secret]);
    grep.args(
        web.cluster
            .nodes
            .iter()
            .flat_map(|node| [&node.data_dir, &node.log_path]),
    );
    let found = process::run(grep, b"");
    assert_eq!(
        (found.status.code(), &*found.stdout),
        (Some(1), ""),
        "a token secret was written to disk"
    );
    for change in ["token-created", "token-deleted"] {
        await_event(web.cluster, 0, |event| {
            event["change"] == change && event["account"] == name
        });
    }
    let list = web.cluster.cli(1, &["account", "token", "list", name], b"").assert_ok();
    assert!(
        list.stdout.contains("upload") && list.stdout.contains("/in"),
        "{}",
        list.stdout
    );
    web.cluster
        .cli(1, &["account", "token", "delete", name, "up", "--wait"], b"")
        .assert_ok();
    assert_eq!(
        web.request(0, &format!("{TREE}/in/"), &["-H", upload_token]).status,
        401
    );
}

#[test]
fn key_added_on_web_page_works_for_sftp() {
    let shared = shared_cluster();
    let service = Service::create_as(&shared, "http", &json!({}));
    let mut web = WebClient::new(&shared, &service);
    let cookie = web.sign_in(0);
    let second = account::test_key(1);
    web.account.key = second.to_owned();
    let login = Login::new(&shared, &web.account, 2);
    assert!(
        !login.sftp("ls /").status.success(),
        "the key was accepted before it was added"
    );
    let line = account::public_key(second);
    let password = web.account.password.clone();
    let fields = [("key", &*line), ("key-expiry", "30"), ("password", &*password)];
    let added = web.post_form(1, "/account/keys", &cookie, &fields);
    assert_eq!(added.status, 303, "{added:?}");
    eventually("the key is accepted", limits::ENFORCED, || {
        let output = login.sftp("ls /");
        output.status.success().then_some(()).ok_or_else(|| output.combined())
    });
    let page = web.request(2, "/account?tab=keys", &["-H", &cookie]);
    let id = page
        .body
        .split("name=\"id\" value=\"")
        .filter_map(|rest| rest.split('"').next());
    let ids: Vec<_> = id.filter(|id| id.starts_with("SHA256:")).collect();
    assert_eq!(ids.len(), 2, "{}", page.body);
    let deleted = web.post_form(0, "/account/keys/delete", &cookie, &[("id", ids[1])]);
    assert_eq!(deleted.status, 303, "{deleted:?}");
    eventually("the key is rejected", limits::ENFORCED, || {
        let output = login.sftp("ls /");
        (!output.status.success())
            .then_some(())
            .ok_or_else(|| "the key is still accepted".to_owned())
    });
    // An administrator can lock the keys against self-service changes.
    web.account.update(&shared, 0, json!({"locked_credentials": ["keys"]}));
    let rejected = web.post_form(1, "/account/keys", &cookie, &fields);
    assert_eq!(rejected.status, 403, "{rejected:?}");
}

#[test]
fn password_change_on_web_page_applies_to_all_nodes() {
    let shared = shared_cluster();
    let service = Service::create_as(&shared, "http", &json!({}));
    let mut web = WebClient::new(&shared, &service);
    let here = web.sign_in(0);
    let elsewhere = web.sign_in(1);
    let old = web.account.password.clone();
    let new = "an entirely new one";
    let wrong = web.post_form(
        0,
        "/account",
        &here,
        &[("password", "wrong"), ("new", new), ("confirmation", new)],
    );
    assert_eq!(wrong.status, 422, "{wrong:?}");
    let changed = web.post_form(
        0,
        "/account",
        &here,
        &[("password", &old), ("new", new), ("confirmation", new)],
    );
    assert_eq!(changed.status, 303, "{changed:?}");
    let fresh = changed.cookie();
    for node in [0, 1, 2] {
        eventually("the old cookies are rejected", limits::ENFORCED, || {
            let statuses = [&here, &elsewhere].map(|cookie| web.request(node, "/files/", &["-H", cookie]).status);
            (statuses == [401, 401])
                .then_some(())
                .ok_or_else(|| format!("{node}: {statuses:?}"))
        });
        assert_eq!(
            web.request(node, "/files/", &["-H", &fresh]).status,
            200,
            "new cookie on node {node}"
        );
    }
    assert_eq!(
        web.request_with_password(1, &format!("{TREE}/"), &[]).status,
        401,
        "old password"
    );
    web.account.password = new.to_owned();
    assert_eq!(
        web.request_with_password(1, &format!("{TREE}/"), &[]).status,
        200,
        "new password"
    );
    // A password that must be changed grants no access until it is changed.
    web.account.update(&shared, 2, json!({"password_must_change": true}));
    let name = web.account.name.clone();
    let prompt = web.post_form(1, "/sign-in", "X: y", &[("name", &name), ("password", new)]);
    assert_eq!(
        (prompt.status, prompt.body.contains("Choose a new password")),
        (200, true),
        "{prompt:?}"
    );
    let third = "and a third one";
    let fields = [
        ("name", &*name),
        ("password", new),
        ("new", third),
        ("confirmation", third),
    ];
    let changed = web.post_form(1, "/sign-in", "X: y", &fields);
    assert_eq!(changed.status, 303, "{changed:?}");
    assert_eq!(web.request(2, "/files/", &["-H", &changed.cookie()]).status, 200);
    web.account.password = third.to_owned();
    assert!(
        Login::new(&shared, &web.account, 0)
            .with_password()
            .sftp("ls /")
            .status
            .success()
    );
}

#[test]
fn sign_out_and_session_close_apply_to_all_nodes() {
    let shared = shared_cluster();
    let service = Service::create_as(&shared, "http", &json!({}));
    let web = WebClient::new(&shared, &service);
    web.account.write_sparse_file("big", 64 << 20);
    let mine = web.sign_in(0);
    let lost = web.sign_in(1);
    let destination = shared.path("back-of-a-browser");
    let mut download = web.start_slow_download(2, &lost, &destination);
    // A browser session is one row however many nodes it uses. A Basic authentication session is another row.
    assert_eq!(web.request_with_password(1, &format!("{TREE}/"), &[]).status, 200);
    let sessions = web
        .request(0, &format!("{ACCOUNT_API}/sessions"), &["-H", &mine])
        .json();
    let nodes: std::collections::BTreeSet<_> = sessions["sessions"]
        .as_array()
        .unwrap()
        .iter()
        .map(|session| session["node"].to_string())
        .collect();
    assert_eq!(
        (nodes.len(), &sessions["unresponsive_nodes"]),
        (3, &json!([])),
        "{sessions}"
    );
    let page = web.request(0, "/account?tab=sessions", &["-H", &mine]).body;
    let ids: Vec<_> = page
        .split("action=\"/account/sessions\"><input type=\"hidden\" name=\"id\" value=\"")
        .skip(1)
        .map(|rest| rest.split('"').next().unwrap().to_owned())
        .collect();
    assert_eq!(ids.len(), 2, "{page}");
    for id in &ids {
        let ended = web.post_form(0, "/account/sessions", &mine, &[("id", id)]);
        assert_eq!(ended.status, 303, "{ended:?}");
    }
    assert_aborted(&mut download, "download of a session that was closed from another node");
    for node in [0, 1, 2] {
        eventually("the lost browser is signed out", limits::ENFORCED, || {
            let status = web.request(node, "/files/", &["-H", &lost]).status;
            (status == 401).then_some(()).ok_or_else(|| format!("{node}: {status}"))
        });
        assert_eq!(
            web.request(node, "/files/", &["-H", &mine]).status,
            200,
            "the remaining session on node {node}"
        );
    }
    assert_eq!(web.post_form(0, "/sign-out", &mine, &[]).status, 303);
    for node in [0, 1, 2] {
        eventually("the old cookie is rejected", limits::ENFORCED, || {
            let status = web.request(node, "/files/", &["-H", &mine]).status;
            (status == 401).then_some(()).ok_or_else(|| format!("{node}: {status}"))
        });
    }
}

#[test]
fn new_account_does_not_inherit_sent_files_after_a_large_deletion() {
    let shared = shared_cluster();
    let service = Service::create_as(&shared, "http", &json!({}));
    let web = WebClient::new(&shared, &service);
    let api = shared.api(0);
    let page_after_upload = |name: &str| {
        let file = web.account.write_local_file(&shared, name, b"content");
        Login::new(&shared, &web.account, 0)
            .sftp(&format!("put {} {name}", file.display()))
            .assert_ok();
        let cookie = web.sign_in(0);
        eventually("the file is listed", limits::CLIENT, || {
            let page = web.request(0, "/account/sent", &["-H", &cookie]).body;
            if page.contains(name) { Ok(page) } else { Err(page) }
        })
    };
    page_after_upload("earlier.csv");

    // The event of this deletion lists only the first 100 accounts.
    let mut names = Vec::from_iter((0..101).map(|number| format!("0-{}-{number}", web.account.name)));
    let objects = Value::from_iter(
        names
            .iter()
            .map(|name| json!({"kind": "account", "name": name, "spec": {}})),
    );
    api.post("/api/v1/apply", &json!({"objects": objects})).assert_ok();
    names.push(web.account.name.clone());
    let deletes = Value::from_iter(names.iter().map(|name| json!({"kind": "account", "name": name})));
    api.post("/api/v1/apply", &json!({"objects": [], "deletes": deletes}))
        .assert_ok();

    web.account.put(&shared, 0);
    let login = api
        .get(&format!("{}/last-login", web.account.api_path()))
        .assert_ok()
        .json();
    assert!(login["time"].is_null(), "{login}");
    let page = page_after_upload("later.csv");
    assert!(!page.contains("earlier.csv"), "{page}");
}

#[test]
#[ignore = "full: repeats a rule for another protocol"]
fn disabled_expired_or_deleted_account_is_signed_out() {
    let shared = shared_cluster();
    let service = Service::create_as(&shared, "http", &json!({}));
    for (state, timeout) in [
        ("disabled", Duration::ZERO),
        ("expired", SHORT_LIFETIME + limits::ENFORCED),
        ("deleted", Duration::ZERO),
    ] {
        let mut web = WebClient::new(&shared, &service);
        let cookie = web.sign_in(0);
        let statuses =
            |web: &WebClient<'_>| [0, 1, 2].map(|node| web.request(node, "/files/", &["-H", &cookie]).status);
        assert_eq!(statuses(&web), [200; 3], "before the account is {state}");
        let path = format!("{}?wait=enforced&timeout=10s", web.account.api_path());
        match state {
            "disabled" => web.account.update(&shared, 1, json!({"enabled": false})),
            "expired" => web
                .account
                .update(&shared, 1, json!({"expires_at": timestamp_in(SHORT_LIFETIME)})),
            _ => shared.api(1).delete(&path).assert_enforced(),
        };
        eventually(
            &format!("the cookie of the {state} account is rejected"),
            timeout,
            || {
                let found = statuses(&web);
                (found == [401; 3]).then_some(()).ok_or_else(|| format!("{found:?}"))
            },
        );
        if state == "deleted" {
            web.account.put(&shared, 2);
            assert_eq!(
                statuses(&web),
                [401; 3],
                "the cookie is valid for a new account with the same name and password"
            );
        }
    }
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn sign_in_and_reads_work_without_quorum() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let service = Service::create_as(&cluster, "http", &json!({}));
    let web = WebClient::new(&cluster, &service);
    web.account.write_file("file", b"what is read");
    let token = web.create_token(0, &json!({"name": "laptop"}));
    let before = web.sign_in(0);
    cluster.nodes[0].kill();
    cluster.nodes[1].kill();
    eventually("the node reports the loss of quorum", limits::LINE, || {
        let status = cluster.api(2).get("/health/cluster").status;
        (status == 503).then_some(()).ok_or_else(|| status.to_string())
    });
    let after = web.sign_in(2);
    for auth_header in [&token, &before, &after] {
        let read = web.request(2, &format!("{TREE}/file"), &["-H", auth_header]);
        assert_eq!((read.status, &*read.body), (200, "what is read"), "{auth_header}");
    }
    let page = web.request(2, "/account?tab=sessions", &["-H", &after]);
    assert_eq!(
        (page.status, page.body.contains("because there was no response")),
        (200, true),
        "{page:?}"
    );
    let args = ["--json", "{\"name\": \"another\"}"];
    let rejected = web.request_with_password(2, &format!("{ACCOUNT_API}/tokens"), &args);
    assert_eq!(rejected.status, 503, "change without a quorum: {rejected:?}");
    let sign_out = web.post_form(2, "/sign-out", &before, &[]);
    assert_eq!(sign_out.status, 503, "sign-out without a quorum: {sign_out:?}");
    for (auth_header, status) in [(&before, 401), (&after, 200)] {
        assert_eq!(
            web.request(2, "/files/", &["-H", auth_header]).status,
            status,
            "{auth_header}"
        );
    }
    // Restore the quorum, which deleting the service on drop also needs.
    cluster.nodes[0].start();
    cluster.nodes[1].start();
    cluster.wait_ready(0);
    cluster.wait_voters(3);
    eventually("the sign-out reaches the other nodes", limits::RESPONSE, || {
        let status = web.request(0, "/files/", &["-H", &before]).status;
        (status == 401).then_some(()).ok_or_else(|| status.to_string())
    });
    cluster.assert_no_panics();
}
