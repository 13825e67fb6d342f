//! Plays a thief who creates further ways in, and then the steps of `docs/operations/stolen-credentials.md`.

use serde_json::{Value, json};

use crate::identity::totp::code;
use crate::support::account::{public_key, test_key};
use crate::support::administrator::words;
use crate::support::service::ssh_keygen;
use crate::support::{Account, Administrator, Cluster, Login, Service, address, concurrent_guard, limits};
use crate::web::file_api::{curl_response, sign_in_cookie};

const THIEF_PASSWORD: &str = "violet-Harbor-28-compass";
const NEW_PASSWORD: &str = "quartz-Meadow-71-lantern";
const FILES: &str = "/api/files/v1/tree/";

/// A way in, and a probe that tells whether it works.
struct Foothold<'a> {
    name: &'static str,
    works: Box<dyn Fn() -> bool + Sync + 'a>,
}

impl<'a> Foothold<'a> {
    fn new(name: &'static str, works: impl Fn() -> bool + Sync + 'a) -> Self {
        Self {
            name,
            works: Box::new(works),
        }
    }

    /// Like [`new`](Self::new), and asserts that it works now.
    #[track_caller]
    fn working(name: &'static str, works: impl Fn() -> bool + Sync + 'a) -> Self {
        assert!(works(), "{name} does not work for the thief");
        Self::new(name, works)
    }
}

/// Probes concurrently, because the admin API delays each rejection by up to two seconds.
fn assert_none_works(footholds: &[Foothold<'_>], step: &str) {
    std::thread::scope(|scope| {
        for foothold in footholds {
            scope.spawn(move || assert!(!(foothold.works)(), "{} works after {step}", foothold.name));
        }
    });
}

/// Starts a node that does not delay failed logins.
fn start_node() -> Cluster {
    let cluster = Cluster::start(1);
    let settings = json!({"login_delay": "0s"});
    cluster.api(0).put("/api/v1/settings/cluster", &settings).assert_ok();
    cluster
}

#[track_caller]
fn run(cluster: &Cluster, line: &str) -> String {
    cluster.cli(0, &words(line), b"").assert_ok().stdout
}

fn latest_revision(cluster: &Cluster) -> u64 {
    let entries: Value = serde_json::from_str(&run(cluster, "history --limit 1 --output json")).unwrap();
    entries[0]["revision"].as_u64().unwrap()
}

/// Exports everything with its credentials, and returns the path.
fn export(cluster: &Cluster, name: &str) -> String {
    let file = cluster.path(name).display().to_string();
    run(
        cluster,
        &format!("export --with-credentials --unencrypted --file {file}"),
    );
    file
}

/// Runs each command, which may be refused, and asserts that it has brought back no foothold.
fn assert_none_returns(cluster: &Cluster, footholds: &[Foothold<'_>], commands: &[String]) {
    for line in commands {
        let output = cluster.cli(0, &words(line), b"").combined();
        assert!(!output.contains("Usage:"), "{line}: {output}");
        assert_none_works(footholds, line);
    }
}

fn between<'a>(text: &'a str, start: &str, end: char) -> &'a str {
    let (_, rest) = text.split_once(start).unwrap_or_else(|| panic!("no {start} in {text}"));
    rest.split(end).next().unwrap()
}

fn accepts_password(cluster: &Cluster, account: &Account, password: &str) -> bool {
    let mut login = Login::new(cluster, account, 0).with_password();
    password.clone_into(&mut login.account.password);
    login.succeeds()
}

fn accepts_thief_key(cluster: &Cluster, account: &Account) -> bool {
    let mut login = Login::new(cluster, account, 0);
    login.account.key = test_key(1).to_owned();
    login.succeeds()
}

/// An HTTP service. Each request comes from another address.
struct Site {
    origin: String,
}

impl Site {
    fn send(&self, path: &str, arguments: &[&str]) -> (u16, String) {
        let source = address::allocate_client().to_string();
        let url = format!("{}{path}", self.origin);
        let common = ["--interface", &source, "-H", "Sec-Fetch-Site: same-origin", &url];
        curl_response(&[arguments, &common].concat())
    }

    fn admits(&self, path: &str, arguments: &[&str]) -> bool {
        self.send(path, arguments).0 == 200
    }

    #[track_caller]
    fn post(&self, account: &Account, path: &str, body: &Value) -> String {
        let user = format!("{}:{}", account.name, account.password);
        let (status, response) = self.send(path, &["--user", &user, "--json", &body.to_string()]);
        assert!((200..300).contains(&status), "{path}: {response}");
        response
    }

    /// Returns the `Cookie` header of a new session.
    fn sign_in(&self, account: &Account) -> String {
        let cookie = sign_in_cookie(account, &self.origin, &[]);
        format!("Cookie: {}", cookie.split(';').next().unwrap())
    }

    /// Enrolls a second factor, and returns the `Cookie` header of the session that has used it.
    fn enroll(&self, account: &Account, cookie: &str) -> String {
        let password = format!("password={}", account.password);
        let (_, page) = self.send("/account/totp", &["-H", cookie, "--data-urlencode", &password]);

        let ticket = format!("ticket={}", between(&page, "name=\"ticket\" value=\"", '"'));
        let answer = format!("code={}", code(between(&page, "id=\"secret\">", '<'), 0));
        let (_, page) = self.send("/sign-in/code", &["--data-urlencode", &ticket, "-d", &answer]);
        format!("Cookie: {}", between(&page, "set-cookie: ", ';'))
    }
}

#[test]
#[ignore = "full: slow"]
fn nothing_remains_of_a_stolen_password() {
    let _guard = concurrent_guard();
    let cluster = start_node();
    let service = Service::create_as(&cluster, "http", &json!({}));
    let site = &Site {
        origin: format!("http://{}", cluster.nodes[0].socket_addr(service.port)),
    };

    let mut victim = Account::new(&cluster);
    let name = victim.name.clone();
    let partner = json!({"folders": [{"storage": "files", "path": format!("/{name}")}]});
    cluster.api(0).put("/api/v1/partners/acme", &partner).assert_ok();
    victim.spec["partner"] = json!("acme");
    victim.spec["sharing"] = json!({"allow": "all"});
    victim.put(&cluster, 0);
    victim.write_file("report", b"secret");
    let last_week = export(&cluster, "last-week.yaml");
    let before_theft = latest_revision(&cluster);

    let plaintext = cluster.path("plaintext.json").display().to_string();
    let mut object = json!({"kind": "account", "name": name, "spec": victim.spec});
    object["spec"]["password"] = json!(victim.password);
    std::fs::write(&plaintext, object.to_string()).unwrap();

    // The thief changes the password first, because that ends sessions and links, and more often than is remembered.
    let mut thief = victim.clone();
    for suffix in ["-1", "-2", "-3", ""] {
        let password = format!("{THIEF_PASSWORD}{suffix}");
        site.post(&thief, "/api/account/v1/password", &json!({"new": password}));
        thief.password = password;
    }

    site.post(&thief, "/api/account/v1/keys", &json!({"key": public_key(test_key(1))}));
    let created = site.post(&thief, "/api/account/v1/tokens", &json!({"name": "thief"}));
    let token = format!("Authorization: Bearer {}", between(&created, "\"secret\":\"", '"'));
    let share = json!({"kind": "download", "path": "/report"});
    let created = site.post(&thief, "/api/files/v1/shares", &share);
    let link = format!("/s/{}", between(&created, "/s/", '"'));
    let cookie = site.sign_in(&thief);

    let mut footholds = vec![
        Foothold::new("the stolen password", || {
            accepts_password(&cluster, &victim, &victim.password)
        }),
        Foothold::working("the changed password", || {
            accepts_password(&cluster, &victim, THIEF_PASSWORD)
        }),
        Foothold::working("the key", || accepts_thief_key(&cluster, &victim)),
        Foothold::working("the token", || site.admits(FILES, &["-H", &token])),
        Foothold::working("the share link", || site.admits(&link, &["-d", ""])),
        Foothold::working("the web session", || site.admits(FILES, &["-H", &cookie])),
    ];
    let login = Login::new(&cluster, &thief, 0).with_password();
    let mut sftp = login.spawn_python("idle.py", json!({}));
    sftp.expect("started");

    let verified = site.enroll(&thief, &cookie);
    footholds.push(Foothold::working("the session with a code", move || {
        site.admits(FILES, &["-H", &verified])
    }));
    footholds.push(Foothold::working("the second factor", || {
        let path = format!("/api/v1/totp-enrollments/account:{name}");
        cluster.api(0).get(&path).status == 200
    }));
    let during_theft = latest_revision(&cluster);

    run(&cluster, "partner disable acme");
    sftp.expect_within("ended", limits::ENFORCED);
    let arguments = ["account", "password", &name, "--password-stdin"];
    cluster.cli(0, &arguments, NEW_PASSWORD.as_bytes()).assert_ok();
    let reset = latest_revision(&cluster);
    run(&cluster, "partner enable acme");
    assert_none_works(&footholds, "the steps");

    let commands = [
        format!("history undo {reset} --yes"),
        format!("history rollback {during_theft} --yes"),
        format!("history rollback {before_theft} --yes"),
        format!("apply -f {plaintext} --overwrite"),
        format!("apply -f {last_week} --overwrite"),
    ];
    assert_none_returns(&cluster, &footholds, &commands);

    assert!(accepts_password(&cluster, &victim, NEW_PASSWORD));
    assert!(Login::new(&cluster, &victim, 0).succeeds(), "the partner's own key");
}

fn is_administrator(cluster: &Cluster, token: &str) -> bool {
    cluster.api(0).with_token(Some(token)).get("/api/v1/whoami").status == 200
}

/// Signs in to the admin API, and returns the token of the session.
fn start_session(cluster: &Cluster, credentials: &Value) -> Option<String> {
    let response = cluster.api(0).with_token(None).post("/api/v1/login", credentials);
    response.json()["token"].as_str().map(str::to_owned)
}

fn token_foothold<'a>(cluster: &'a Cluster, name: &'static str, output: &str) -> Foothold<'a> {
    let token = output.lines().next().unwrap().to_owned();
    Foothold::working(name, move || is_administrator(cluster, &token))
}

/// Creates ways into the admin API, some of them through others.
fn take_over_administrators<'a>(cluster: &'a Cluster, thief: &Administrator<'_>) -> Vec<Foothold<'a>> {
    thief.run("administrator create mallory --role owner");
    let second = thief.run("administrator token create second --administrator anna");
    let created = thief.run("administrator token create third --administrator mallory");
    let mallory = Administrator::with_token(cluster, &created);
    let other = mallory.run("administrator token create fourth --administrator bob");
    let rotated = mallory.run("administrator token rotate bob");

    let owner = json!({"role": "owner", "password": THIEF_PASSWORD});
    mallory.api.put("/api/v1/administrators/bob", &owner).assert_ok();
    let password = json!({"username": "bob", "password": THIEF_PASSWORD});
    let session = start_session(cluster, &password).unwrap();

    let create_link = || {
        let response = mallory.api.post("/api/v1/whoami/link", &json!({})).assert_ok();
        json!({"link": response.json()["link"]})
    };
    let console = start_session(cluster, &create_link()).unwrap();
    let unused_link = create_link();

    vec![
        token_foothold(cluster, "the stolen token", &thief.token),
        token_foothold(cluster, "a second token", &second),
        token_foothold(cluster, "a new administrator", &created),
        token_foothold(cluster, "a token of another administrator", &other),
        token_foothold(cluster, "a rotated token", &rotated),
        token_foothold(cluster, "a session with a password", &session),
        token_foothold(cluster, "a console session", &console),
        Foothold::working("a password", move || start_session(cluster, &password).is_some()),
        Foothold::new("a console link", move || start_session(cluster, &unused_link).is_some()),
    ]
}

/// Makes the SFTP service trust the thief's authority, and returns a login with a certificate from it.
fn trust_own_authority(cluster: &Cluster, thief: &Administrator<'_>, account: &Account) -> Login {
    let authority = cluster.path("thief-ca");
    let key = cluster.path("thief-key");
    for file in [&authority, &key] {
        ssh_keygen(&["-t", "ed25519", "-N", "", "-f", file.to_str().unwrap()]);
    }
    let line = format!(
        "-s {} -I thief -n {} -V -1h:+1h {}.pub",
        authority.display(),
        account.name,
        key.display()
    );
    ssh_keygen(&words(&line));

    let keys = json!({"keys": [public_key(&authority)]});
    thief.api.put("/api/v1/authorities/thief", &keys).assert_ok();
    let mut service = thief.api.get("/api/v1/services/sftp").json()["spec"].take();
    service["user_authorities"] = json!(["thief"]);
    let path = "/api/v1/services/sftp?wait=enforced&timeout=10s";
    thief.api.put(path, &service).assert_enforced();

    let mut login = Login::new(cluster, account, 0);
    login.account.key = key;
    login
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn nothing_remains_of_a_stolen_token() {
    let _guard = concurrent_guard();
    let cluster = start_node();
    let account = Account::create(&cluster);
    let name = account.name.as_str();
    let thief = Administrator::create(&cluster, "anna", "--role owner");
    Administrator::create(&cluster, "bob", "--role viewer");
    let last_week = export(&cluster, "last-week.yaml");
    let before_theft = latest_revision(&cluster);

    let administrators = take_over_administrators(&cluster, &thief);
    let created = thief.run("administrator token create joiner --administrator anna");
    let join_token = Administrator::with_token(&cluster, &created).run("node join-token create");

    let key = test_key(1).with_extension("pub");
    thief.run(&format!("account key add {name} --file {} --wait", key.display()));
    let temporary = thief.run(&format!(
        "account temporary-credential create {name} thief --expires-at 1h --wait"
    ));
    let certified = trust_own_authority(&cluster, &thief, &account);
    let mut own = Account::new(&cluster);
    own.spec["password"] = json!(THIEF_PASSWORD);
    let path = format!("{}?wait=enforced&timeout=10s", own.api_path());
    thief.api.put(&path, &own.spec).assert_enforced();

    let mut footholds = vec![
        Foothold::working("a key on an account", || accepts_thief_key(&cluster, &account)),
        Foothold::working("a temporary credential", || {
            accepts_password(&cluster, &account, temporary.trim())
        }),
        Foothold::working("an authority", || certified.sftp("pwd").status.success()),
        Foothold::working("a new account", || accepts_password(&cluster, &own, THIEF_PASSWORD)),
    ];
    footholds.extend(administrators);
    let during_theft = latest_revision(&cluster);

    run(&cluster, "administrator token delete anna");
    let deletion = latest_revision(&cluster);
    run(
        &cluster,
        &format!("history rollback {before_theft} --revoke-new --yes --wait"),
    );
    let rollback = latest_revision(&cluster);
    assert_none_works(&footholds, "the steps");

    let commands = [
        format!("history undo {rollback} --yes"),
        format!("history undo {deletion} --yes"),
        format!("history rollback {during_theft} --yes"),
        format!("apply -f {last_week} --overwrite"),
    ];
    assert_none_returns(&cluster, &footholds, &commands);

    let secret = join_token.split_whitespace().last().unwrap();
    cluster.run_join(&cluster.next_node(), secret).assert_failed();

    assert!(accepts_password(&cluster, &account, &account.password));
    cluster.api(0).get("/api/v1/whoami").assert_ok();
}

#[test]
fn own_password_change_shows_what_a_thief_has_added_and_revokes_it_unless_kept() {
    let shared = crate::support::shared_cluster();
    let service = Service::create_as(&shared, "http", &json!({}));
    let site = Site {
        origin: format!("http://{}", shared.nodes[0].socket_addr(service.port)),
    };

    for is_kept in [true, false] {
        let mut account = Account::new(&shared);
        account.spec["sharing"] = json!({"allow": "all"});
        account.put(&shared, 0);
        account.write_file("report", b"secret");

        site.post(
            &account,
            "/api/account/v1/keys",
            &json!({"key": public_key(test_key(1))}),
        );
        site.post(&account, "/api/account/v1/tokens", &json!({"name": "intruder"}));
        let created = site.post(
            &account,
            "/api/files/v1/shares",
            &json!({"kind": "download", "path": "/report"}),
        );
        let link = format!("/s/{}", between(&created, "/s/", '"'));

        let cookie = site.sign_in(&account);
        let (_, page) = site.send("/account", &["-H", &cookie]);
        assert!(
            ["<li>SSH key", "intruder", "/report"]
                .iter()
                .all(|text| page.contains(text)),
            "{page}"
        );

        let old = format!("password={}", account.password);
        let choice = if is_kept {
            "keep_keys_and_tokens=on&keep_links=on"
        } else {
            ""
        };
        let new = format!("new=an-entirely-new-one&confirmation=an-entirely-new-one&{choice}");
        assert_eq!(
            site.send("/account", &["-H", &cookie, "--data-urlencode", &old, "-d", &new])
                .0,
            303
        );

        assert_eq!(accepts_thief_key(&shared, &account), is_kept);
        assert_eq!(site.admits(&link, &["-d", ""]), is_kept);
        assert!(
            Login::new(&shared, &account, 0).succeeds(),
            "the administrator's key is gone"
        );
    }
}
