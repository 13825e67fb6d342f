//! What an account manages itself, on three nodes: tokens, keys, its password, its sessions; and a browser's session
//! wherever it goes, with a quorum and without.

use std::process::{Child, Command};
use std::time::Duration;

use serde_json::{Value, json};

use crate::auth::bans::cluster_time;
use crate::support::account::{self, noise};
use crate::support::{Account, Cluster, Login, Service, among_others, eventually, limits, process, shared};

const TREE: &str = "/api/files/v1/tree";
const OWN: &str = "/api/account/v1";

/// One account at one HTTP service of all nodes.
struct Web<'a> {
    cluster: &'a Cluster,
    port: u16,
    account: Account,
}

/// An answer, as curl tells it.
#[derive(Debug)]
struct Said {
    status: u16,
    head: String,
    body: String,
}

impl Said {
    fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// The cookie that was given, as it is shown.
    fn cookie(&self) -> String {
        let line = self.head.lines().find_map(|line| line.strip_prefix("set-cookie: "));
        let line = line.unwrap_or_else(|| panic!("no cookie: {self:?}"));
        format!("Cookie: {}", line.split(';').next().unwrap())
    }
}

impl<'a> Web<'a> {
    fn new(cluster: &'a Cluster, service: &Service<'_>) -> Self {
        Self {
            cluster,
            port: service.port,
            account: Account::create(cluster),
        }
    }

    fn curl(&self, at: usize, path: &str, arguments: &[&str]) -> Command {
        let mut command = process::command("curl");
        command
            .args(["--silent", "--show-error", "--max-time", "60", "-H", "Expect:"])
            .args(arguments)
            .arg(format!("http://{}:{}{path}", self.cluster.nodes[at].address, self.port));
        command
    }

    #[track_caller]
    fn ask(&self, at: usize, path: &str, arguments: &[&str]) -> Said {
        let done = process::run(self.curl(at, path, &[&["--include"], arguments].concat()), b"").ok();
        let (head, body) = done.out.split_once("\r\n\r\n").unwrap();
        Said {
            status: head.split(' ').nth(1).unwrap().parse().unwrap(),
            head: head.to_owned(),
            body: body.to_owned(),
        }
    }

    /// As a program with the name and the password.
    #[track_caller]
    fn program(&self, at: usize, path: &str, arguments: &[&str]) -> Said {
        let user = format!("{}:{}", self.account.name, self.account.password);
        self.ask(at, path, &[&["--user", &user], arguments].concat())
    }

    /// As a page of the node sends a form.
    #[track_caller]
    fn form(&self, at: usize, path: &str, cookie: &str, fields: &[(&str, &str)]) -> Said {
        let fields: Vec<_> = fields.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let mut arguments = vec!["-X", "POST", "-H", "Sec-Fetch-Site: same-origin", "-H", cookie];
        for field in &fields {
            arguments.extend(["--data-urlencode", field]);
        }
        self.ask(at, path, &arguments)
    }

    /// Signs in with the form; gives the cookie.
    #[track_caller]
    fn sign_in(&self, at: usize) -> String {
        let fields = [("name", &*self.account.name), ("password", &*self.account.password)];
        let said = self.form(at, "/sign-in", "X: y", &fields);
        assert_eq!(said.status, 303, "{said:?}");
        said.cookie()
    }

    #[track_caller]
    fn token(&self, at: usize, wish: &Value) -> String {
        let made = self.program(at, &format!("{OWN}/tokens"), &["--json", &wish.to_string()]);
        assert_eq!(made.status, 201, "{made:?}");
        let secret = made.json()["secret"].as_str().unwrap().to_owned();
        format!("Authorization: Bearer {secret}")
    }

    /// Begins to fetch `/big` slowly; bytes have come when this returns.
    fn slow_download(&self, at: usize, proof: &str, back: &std::path::Path) -> Child {
        let to = back.display().to_string();
        let command = self.curl(
            at,
            &format!("{TREE}/big"),
            &["-H", proof, "--limit-rate", "1M", "-o", &to],
        );
        let running = process::spawn(command).unwrap();
        eventually("bytes come", limits::LINE, || {
            let length = std::fs::metadata(back).map_or(0, |file| file.len());
            (length > 100_000)
                .then_some(())
                .ok_or_else(|| format!("{length} bytes"))
        });
        running
    }
}

/// A client that reads slowly has this long to take what was on its way when its download was ended: far from all.
const DRAINED: Duration = Duration::from_secs(40);

/// What expires here does so after this time.
const SOON: Duration = Duration::from_secs(12);

#[track_caller]
fn ends(running: &mut Child, what: &str) {
    let ended = eventually(what, DRAINED, || {
        running.try_wait().unwrap().ok_or_else(|| "it runs".to_owned())
    });
    assert!(!ended.success(), "{what}: the whole file came");
}

#[test]
fn a_token_is_good_on_every_node_within_its_scope_until_it_is_deleted_or_over() {
    let shared = shared();
    let service = Service::create_as(&shared, "http", &json!({}));
    let web = Web::new(&shared, &service);
    web.account.plant_long("big", 64 << 20);
    std::fs::create_dir_all(web.account.home.join("in")).unwrap();
    let up = web.token(0, &json!({"name": "up", "scope": "upload", "folder": "/in"}));
    let file = web.account.plant_outside(&shared, "sent", &noise(82, 300_000));
    let send = ["-H", &*up, "-T", file.to_str().unwrap()];
    assert_eq!(web.ask(1, &format!("{TREE}/in/sent"), &send).status, 201);
    assert!(std::fs::read(web.account.home.join("in/sent")).unwrap() == noise(82, 300_000));
    for (at, path) in [(1, "/sent"), (2, "/in/sent"), (0, "/in/../sent2")] {
        let beyond = web.ask(at, &format!("{TREE}{path}"), &[&["--path-as-is"], &send[..]].concat());
        let refused = beyond.status == 403 && beyond.body.contains("the token was not made to");
        assert!(
            refused || path.contains("..") && beyond.status == 400,
            "{path}: {beyond:?}"
        );
    }
    // One that is deleted, and one whose time is over, end on a third node what runs there.
    let big = format!("{TREE}/big");
    let back = shared.path("back-of-a-token");
    let read = web.token(0, &json!({"name": "read", "scope": "read"}));
    let mut running = web.slow_download(2, &read, &back);
    let deleted = web.program(0, &format!("{OWN}/tokens/read"), &["-X", "DELETE"]);
    assert_eq!(deleted.status, 204, "{deleted:?}");
    eventually("a deleted token is refused", limits::ENFORCED, || {
        let status = web.ask(2, &big, &["-H", &read, "-r", "0-9"]).status;
        (status == 401).then_some(()).ok_or_else(|| status.to_string())
    });
    ends(&mut running, "a download by a deleted token");
    let short = web.token(0, &json!({"name": "short", "expires_at": cluster_time(SOON)}));
    std::fs::remove_file(&back).unwrap();
    let mut running = web.slow_download(2, &short, &back);
    ends(&mut running, "a download by a token whose time is over");
    assert_eq!(web.ask(2, &big, &["-H", &short, "-r", "0-9"]).status, 401);
    seen_by_administrators(&web, &up);
}

/// What is left of the tokens, and who made them, is told to administrators; no secret is, nor is it in any file.
fn seen_by_administrators(web: &Web<'_>, up: &str) {
    let secret = up.rsplit(' ').next().unwrap();
    let name = &*web.account.name;
    let shown = web.cluster.api(1).get(&web.account.path()).ok();
    assert_eq!(shown.json()["spec"]["tokens"][0]["name"], "up", "{}", shown.text());
    let history = web
        .cluster
        .api(2)
        .get(&format!("/api/v1/history?kind=account&name={name}"))
        .ok();
    assert!(
        history.text().contains(&format!("account {name}")),
        "{}",
        history.text()
    );
    assert!(!shown.text().contains(secret) && !history.text().contains(secret));
    let mut grep = process::command("grep");
    grep.args(["-r", "-l", "-F", "-e", secret]);
    grep.args(web.cluster.nodes.iter().flat_map(|node| [&node.data, &node.log]));
    let found = process::run(grep, b"");
    assert_eq!(
        (found.status.code(), &*found.out),
        (Some(1), ""),
        "a secret was written down"
    );
    let journal: String = files(&web.cluster.nodes[0].data.join("events"));
    for change in ["token-created", "token-deleted"] {
        let told = journal.lines().any(|line| line.contains(change) && line.contains(name));
        assert!(told, "no event tells of {change}");
    }
    let list = web.cluster.cli(1, &["account", "token", "list", name], b"").ok();
    assert!(list.out.contains("upload") && list.out.contains("/in"), "{}", list.out);
    web.cluster
        .cli(1, &["account", "token", "delete", name, "up", "--wait"], b"")
        .ok();
    assert_eq!(web.ask(0, &format!("{TREE}/in/"), &["-H", up]).status, 401);
}

fn files(folder: &std::path::Path) -> String {
    let files = std::fs::read_dir(folder).unwrap().map(|file| file.unwrap().path());
    files
        .map(|file| std::fs::read_to_string(file).unwrap_or_default())
        .collect()
}

#[test]
fn a_key_that_was_added_on_the_page_lets_in_by_sftp_on_another_node() {
    let shared = shared();
    let service = Service::create_as(&shared, "http", &json!({}));
    let mut web = Web::new(&shared, &service);
    let cookie = web.sign_in(0);
    let second = account::key(1);
    web.account.key = second.to_owned();
    let login = Login::new(&shared, &web.account, 2);
    assert!(
        !login.sftp("ls /").status.success(),
        "a key that the account does not have"
    );
    let line = account::public(second);
    let added = web.form(1, "/account/keys", &cookie, &[("key", &line), ("key-ends", "30")]);
    assert_eq!(added.status, 303, "{added:?}");
    eventually("the key lets in", limits::ENFORCED, || {
        let done = login.sftp("ls /");
        done.status.success().then_some(()).ok_or_else(|| done.said())
    });
    let page = web.ask(2, "/account", &["-H", &cookie]);
    let id = page
        .body
        .split("name=\"id\" value=\"")
        .filter_map(|rest| rest.split('"').next());
    let ids: Vec<_> = id.filter(|id| id.starts_with("SHA256:")).collect();
    assert_eq!(ids.len(), 2, "{}", page.body);
    let deleted = web.form(0, "/account/keys/delete", &cookie, &[("id", ids[1])]);
    assert_eq!(deleted.status, 303, "{deleted:?}");
    eventually("the key lets in no more", limits::ENFORCED, || {
        let done = login.sftp("ls /");
        (!done.status.success())
            .then_some(())
            .ok_or_else(|| "it does".to_owned())
    });
    // An administrator can keep the keys.
    web.account.change(&shared, 0, json!({"locked_credentials": ["keys"]}));
    let refused = web.form(1, "/account/keys", &cookie, &[("key", &line)]);
    assert_eq!(refused.status, 403, "{refused:?}");
}

#[test]
fn a_password_changed_on_the_page_is_the_only_one_on_every_node() {
    let shared = shared();
    let service = Service::create_as(&shared, "http", &json!({}));
    let mut web = Web::new(&shared, &service);
    let (here, elsewhere) = (web.sign_in(0), web.sign_in(1));
    let old = web.account.password.clone();
    let new = "an entirely new one";
    let wrong = web.form(
        0,
        "/account",
        &here,
        &[("password", "wrong"), ("new", new), ("again", new)],
    );
    assert_eq!(wrong.status, 422, "{wrong:?}");
    let changed = web.form(
        0,
        "/account",
        &here,
        &[("password", &old), ("new", new), ("again", new)],
    );
    assert_eq!(changed.status, 303, "{changed:?}");
    let fresh = changed.cookie();
    for at in [0, 1, 2] {
        eventually("the old cookies are refused", limits::ENFORCED, || {
            let statuses = [&here, &elsewhere].map(|cookie| web.ask(at, "/files/", &["-H", cookie]).status);
            (statuses == [401, 401])
                .then_some(())
                .ok_or_else(|| format!("{at}: {statuses:?}"))
        });
        assert_eq!(
            web.ask(at, "/files/", &["-H", &fresh]).status,
            200,
            "the new cookie at {at}"
        );
    }
    assert_eq!(web.program(1, &format!("{TREE}/"), &[]).status, 401, "the old password");
    web.account.password = new.to_owned();
    assert_eq!(web.program(1, &format!("{TREE}/"), &[]).status, 200, "the new password");
    // One that must be changed lets in nowhere until it is.
    web.account.change(&shared, 2, json!({"password_must_change": true}));
    let name = web.account.name.clone();
    let asked = web.form(1, "/sign-in", "X: y", &[("name", &name), ("password", new)]);
    assert_eq!(
        (asked.status, asked.body.contains("Choose a new password")),
        (200, true),
        "{asked:?}"
    );
    let third = "and a third one";
    let fields = [("name", &*name), ("password", new), ("new", third), ("again", third)];
    let changed = web.form(1, "/sign-in", "X: y", &fields);
    assert_eq!(changed.status, 303, "{changed:?}");
    assert_eq!(web.ask(2, "/files/", &["-H", &changed.cookie()]).status, 200);
    web.account.password = third.to_owned();
    assert!(
        Login::new(&shared, &web.account, 0)
            .by_password()
            .sftp("ls /")
            .status
            .success()
    );
}

#[test]
fn who_signs_out_on_one_node_is_signed_out_on_all_and_sessions_elsewhere_can_be_ended() {
    let shared = shared();
    let service = Service::create_as(&shared, "http", &json!({}));
    let web = Web::new(&shared, &service);
    web.account.plant_long("big", 64 << 20);
    let (mine, lost) = (web.sign_in(0), web.sign_in(1));
    let back = shared.path("back-of-a-browser");
    let mut running = web.slow_download(2, &lost, &back);
    // A browser is one row, through however many nodes it goes, and a program's session is another.
    assert_eq!(web.program(1, &format!("{TREE}/"), &[]).status, 200);
    let sessions = web.ask(0, &format!("{OWN}/sessions"), &["-H", &mine]).json();
    let nodes: std::collections::BTreeSet<_> = sessions["sessions"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| one["node"].to_string())
        .collect();
    assert_eq!((nodes.len(), &sessions["silent_nodes"]), (3, &json!([])), "{sessions}");
    let page = web.ask(0, "/account", &["-H", &mine]).body;
    let ids: Vec<_> = page
        .split("action=\"/account/sessions\"><input type=\"hidden\" name=\"id\" value=\"")
        .skip(1)
        .map(|rest| rest.split('"').next().unwrap().to_owned())
        .collect();
    assert_eq!(ids.len(), 2, "{page}");
    for id in &ids {
        let ended = web.form(0, "/account/sessions", &mine, &[("id", id)]);
        assert_eq!(ended.status, 303, "{ended:?}");
    }
    ends(&mut running, "a download by a session that was ended elsewhere");
    for at in [0, 1, 2] {
        eventually("the lost browser is out", limits::ENFORCED, || {
            let status = web.ask(at, "/files/", &["-H", &lost]).status;
            (status == 401).then_some(()).ok_or_else(|| format!("{at}: {status}"))
        });
        assert_eq!(
            web.ask(at, "/files/", &["-H", &mine]).status,
            200,
            "the other goes on at {at}"
        );
    }
    assert_eq!(web.form(0, "/sign-out", &mine, &[]).status, 303);
    for at in [0, 1, 2] {
        eventually("the old cookie is refused", limits::ENFORCED, || {
            let status = web.ask(at, "/files/", &["-H", &mine]).status;
            (status == 401).then_some(()).ok_or_else(|| format!("{at}: {status}"))
        });
    }
}

#[test]
fn a_browser_is_out_on_every_node_when_its_account_is_disabled_expires_or_is_deleted() {
    let shared = shared();
    let service = Service::create_as(&shared, "http", &json!({}));
    for (end, within) in [
        ("disabled", Duration::ZERO),
        ("expired", SOON + limits::ENFORCED),
        ("deleted", Duration::ZERO),
    ] {
        let mut web = Web::new(&shared, &service);
        let cookie = web.sign_in(0);
        let statuses = |web: &Web<'_>| [0, 1, 2].map(|at| web.ask(at, "/files/", &["-H", &cookie]).status);
        assert_eq!(statuses(&web), [200; 3], "before it is {end}");
        let path = format!("{}?wait=enforced&timeout=10s", web.account.path());
        match end {
            "disabled" => web.account.change(&shared, 1, json!({"enabled": false})),
            "expired" => web
                .account
                .change(&shared, 1, json!({"expires_at": cluster_time(SOON)})),
            _ => shared.api(1).delete(&path).enforced(),
        };
        eventually(&format!("the cookie of an account that is {end}"), within, || {
            let found = statuses(&web);
            (found == [401; 3]).then_some(()).ok_or_else(|| format!("{found:?}"))
        });
        if end == "deleted" {
            web.account.tell(&shared, 2);
            assert_eq!(
                statuses(&web),
                [401; 3],
                "another account has the name and the password"
            );
        }
    }
}

#[test]
fn with_one_node_of_three_left_people_and_tokens_come_in_and_read() {
    let _among = among_others();
    let cluster = Cluster::start(3);
    let service = Service::create_as(&cluster, "http", &json!({}));
    let web = Web::new(&cluster, &service);
    web.account.plant("file", b"what is read");
    let token = web.token(0, &json!({"name": "laptop"}));
    let before = web.sign_in(0);
    cluster.nodes[0].kill();
    cluster.nodes[1].kill();
    eventually("the loss shows", limits::LINE, || {
        let status = cluster.api(2).get("/health/cluster").status;
        (status == 503).then_some(()).ok_or_else(|| status.to_string())
    });
    let after = web.sign_in(2);
    for proof in [&token, &before, &after] {
        let read = web.ask(2, &format!("{TREE}/file"), &["-H", proof]);
        assert_eq!((read.status, &*read.body), (200, "what is read"), "{proof}");
    }
    let page = web.ask(2, "/account", &["-H", &after]);
    assert_eq!(
        (page.status, page.body.contains("is not known: no answer came")),
        (200, true),
        "{page:?}"
    );
    let wish = ["--json", "{\"name\": \"another\"}"];
    let refused = web.program(2, &format!("{OWN}/tokens"), &wish);
    assert_eq!(refused.status, 503, "a change without a quorum: {refused:?}");
    let out = web.form(2, "/sign-out", &before, &[]);
    assert_eq!(out.status, 503, "the others were told: {out:?}");
    for (proof, status) in [(&before, 401), (&after, 200)] {
        assert_eq!(web.ask(2, "/files/", &["-H", proof]).status, status, "{proof}");
    }
    // The service's own end would need a quorum.
    cluster.nodes[0].start();
    cluster.nodes[1].start();
    cluster.wait_ready(0);
    cluster.wait_voters(3);
    eventually("the others are told of who signed out", limits::ANSWER, || {
        let status = web.ask(0, "/files/", &["-H", &before]).status;
        (status == 401).then_some(()).ok_or_else(|| status.to_string())
    });
    cluster.no_panics();
}
