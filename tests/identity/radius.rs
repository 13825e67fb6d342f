//! The `radius` provider against FreeRADIUS, for logins and as a second factor.

use std::net::Ipv4Addr;
use std::time::Duration;

use serde_json::{Value, json};

use super::ldap::{assert_refused, login_as, root_names, start_cluster};
use crate::auth::auth_methods::sftp_on_terminal;
use crate::support::administrator::words;
use crate::support::ldap::{Slapd, credentials, put_provider};
use crate::support::process::{self, Process};
use crate::support::{Account, Cluster, Login, Service, address, concurrent_guard, eventually, limits, temp_dir};
use crate::web::file_api::curl_response;

const SECRET: &str = "a shared secret of 32 characters";
const CODE: &str = "424242";
const QUESTION: &str = "Enter the code from your token";
/// Announces a push in `$1.pending`, and takes its exit code from `$1.answer`.
const PUSH: &str = r#"touch "$1.pending"
until [ -s "$1.answer" ] || [ ! -e "$1.pending" ]; do sleep 0.05; done
answer="$(cat "$1.answer")"; rm "$1.answer" "$1.pending"; exit "$answer""#;

/// A server that knows every name. Users whose name starts with `carol` get a challenge, and `erin` gets two. See `radiusd.conf`.
pub(super) struct FreeRadius {
    address: Ipv4Addr,
    process: Process,
    folder: tempfile::TempDir,
}

impl FreeRadius {
    pub(super) fn start(cluster: &Cluster) -> Self {
        let folder = temp_dir();
        let address = address::allocate_client();
        let config = include_str!("radiusd.conf")
            .replace("FOLDER", folder.path().to_str().unwrap())
            .replace("ADDRESS", &address.to_string())
            .replace("SHARED_SECRET", SECRET)
            .replace("USER_PASSWORD", &credentials(cluster, "any").password);
        std::fs::write(folder.path().join("radiusd.conf"), config).unwrap();
        std::fs::write(folder.path().join("push"), PUSH).unwrap();
        let mut command = process::command("/usr/sbin/freeradius");
        let log = folder.path().join("log");
        command
            .args(["-f", "-l", "stdout", "-n", "radiusd", "-d"])
            .arg(folder.path());
        let process = Process::start("freeradius", command, &log);
        eventually("FreeRADIUS listens", limits::START, || {
            let log = std::fs::read_to_string(&log).unwrap();
            log.contains("Ready to process requests").then_some(()).ok_or(log)
        });
        Self {
            address,
            process,
            folder,
        }
    }

    /// Returns the spec of a provider, with `fields`.
    pub(super) fn spec(&self, fields: Value) -> Value {
        let mut spec =
            json!({"type": "radius", "allowed_groups": "any", "servers": [self.address], "shared_secret": SECRET});
        spec.as_object_mut()
            .unwrap()
            .extend(fields.as_object().unwrap().clone());
        spec
    }

    fn await_push(&self, user: &str) {
        let file = self.folder.path().join(format!("{user}.pending"));
        eventually("the push", limits::LOGIN, || {
            file.metadata().map_err(|error| error.to_string())
        });
    }

    /// Answers the pending push of `user`, or the next one.
    fn answer(&self, user: &str, approves: bool) {
        let file = self.folder.path().join(format!("{user}.answer"));
        std::fs::write(file, if approves { "0" } else { "1" }).unwrap();
    }
}

fn home() -> Value {
    json!({"storage": "files", "folder": "/radius/{username}", "grants": [{"allow": ["all"], "deny": ["links"]}]})
}

pub(super) fn require(cluster: &Cluster, rule: Value) {
    let spec = json!({"login_delay": "0s", "mfa": {"required_for": [rule]}});
    cluster
        .api(0)
        .put("/api/v1/settings/cluster?wait=enforced", &spec)
        .assert_enforced();
}

/// Submits a form of the web client on `node`.
pub(super) fn submit(
    cluster: &Cluster,
    service: &Service<'_>,
    node: usize,
    path: &str,
    fields: &[(&str, &str)],
) -> (u16, String) {
    let origin = format!("http://{}", cluster.nodes[node].socket_addr(service.port));
    let mut arguments = vec!["-H".to_owned(), format!("Origin: {origin}"), format!("{origin}{path}")];
    arguments.extend(["--max-time".to_owned(), "110".to_owned()]);
    arguments.extend(
        fields
            .iter()
            .flat_map(|(name, value)| ["--data-urlencode".to_owned(), format!("{name}={value}")]),
    );
    curl_response(&Vec::from_iter(arguments.iter().map(String::as_str)))
}

/// Returns the ticket of a page that contains `expected` and has started no session.
#[track_caller]
pub(super) fn ticket((_, page): (u16, String), expected: &str) -> String {
    assert!(page.contains(expected) && !page.contains("set-cookie"), "{page}");
    let (_, rest) = page
        .split_once("name=\"ticket\" value=\"")
        .unwrap_or_else(|| panic!("{page}"));
    rest.split('"').next().unwrap().to_owned()
}

fn ftp_accepts(cluster: &Cluster, service: &Service<'_>, user: &str, password: &str) -> bool {
    let mut command = process::command("curl");
    let url = format!("ftp://{}/", cluster.nodes[0].socket_addr(service.port));
    command.args(["--silent", "--user", &format!("{user}:{password}"), &url]);
    process::run(command, b"").status.success()
}

/// Logs in with OpenSSH and its default order of methods, and answers `steps`.
#[track_caller]
fn converse(login: &Login, steps: &[(&str, &str)]) {
    let identity = format!("IdentityFile={}", login.account.key.display());
    let options = [
        "PreferredAuthentications=publickey,keyboard-interactive,password",
        "PubkeyAuthentication=yes",
        &identity,
    ];
    let steps = json!([steps, &[("sftp>", "bye")]].concat());
    sftp_on_terminal(login, &options[..if login.use_key { 3 } else { 1 }], steps, &[CODE]).assert_ok();
}

#[test]
#[ignore = "full: slow"]
fn users_log_in_with_groups_challenges_and_failover() {
    let _guard = concurrent_guard();
    let cluster = start_cluster(2, &["finance"]);
    let first = FreeRadius::start(&cluster);
    let second = FreeRadius::start(&cluster);
    let mut spec = first.spec(json!({
        "servers": [first.address, second.address],
        "domain": "example.org",
        "home": home(),
        "group_mappings": [{"external": "finance", "groups": ["finance"]}],
    }));
    put_provider(&cluster, "a-radius", &spec);
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| credentials(&cluster, name));
    let by_password = |user: &Account| login_as(&cluster, user, &user.name);
    std::fs::create_dir_all(cluster.path("files/radius/alice")).unwrap();
    std::fs::write(cluster.path("files/radius/alice/own"), b"").unwrap();
    for name in ["alice", "Alice@EXAMPLE.org"] {
        let mut session = login_as(&cluster, &alice, name).spawn_python("idle.py", json!({}));
        session.expect("started");
        for command in ["get /own", "list /finance"] {
            session.send(command);
            assert_eq!(session.expect("command")["error"], Value::Null, "{name}");
        }
    }
    assert_refused(&cluster, &login_as(&cluster, &alice, "alice@other.org"), "invalid-name");
    let mut wrong = by_password(&bob);
    wrong.account.password.push('x');
    assert_refused(&cluster, &wrong, "wrong-password");

    // The server accepts every name, so a directory must be asked first whatever the providers are called.
    let slapd = Slapd::start();
    let dora = slapd.add_user(&cluster, "dora");
    dora.write_file("own", b"");
    put_provider(&cluster, "directory", &slapd.provider_spec());
    assert_eq!(root_names(&Login::new(&cluster, &dora, 0)), ["own"]);
    slapd.disable("dora");
    assert_refused(&cluster, &by_password(&dora), "account-disabled");

    converse(
        &by_password(&carol),
        &[("Password:", &carol.password), (QUESTION, CODE)],
    );
    let [ftp, http] = ["ftp", "http"].map(|kind| Service::create_as(&cluster, kind, &json!({})));
    assert!(
        ftp_accepts(&cluster, &ftp, "bob", &bob.password) && !ftp_accepts(&cluster, &ftp, "carol", &carol.password)
    );
    for (response, expected) in [("000000", 401), (CODE, 303)] {
        let page = submit(
            &cluster,
            &http,
            0,
            "/sign-in",
            &[("name", "carol"), ("password", &carol.password)],
        );
        let fields = [("ticket", &*ticket(page, QUESTION)), ("response", response)];
        assert_eq!(submit(&cluster, &http, 1, "/sign-in/challenge", &fields).0, expected);
    }

    // The response to a challenge can be empty.
    let erin = credentials(&cluster, "erin");
    converse(
        &by_password(&erin),
        &[("Password:", &erin.password), ("Press Enter", ""), (QUESTION, CODE)],
    );
    let mut page = submit(
        &cluster,
        &http,
        0,
        "/sign-in",
        &[("name", "erin"), ("password", &erin.password)],
    );
    for (question, response) in [("Press Enter", ""), (QUESTION, CODE)] {
        assert!(!page.1.contains("required>"), "{page:?}");
        let asked = ticket(page, question);
        let fields = [("ticket", &*asked), ("response", response)];
        page = submit(&cluster, &http, 1, "/sign-in/challenge", &fields);
    }
    assert_eq!(page.0, 303, "{page:?}");

    first.process.pause();
    by_password(&bob).attempt().unwrap();
    let test = |expected: &str| {
        let output = cluster
            .cli(0, &words("identity-provider test a-radius"), b"")
            .combined();
        assert!(output.contains(expected), "{output}");
    };
    spec["servers"] = json!([second.address]);
    spec["nas_identifier"] = json!("legacy");
    put_provider(&cluster, "a-radius", &spec);
    assert_refused(&cluster, &by_password(&bob), "has no Message-Authenticator");
    spec["require_message_authenticator"] = json!(false);
    put_provider(&cluster, "a-radius", &spec);
    by_password(&bob).attempt().unwrap();
    test("has the shared secret");
    spec["shared_secret"] = json!("another secret");
    spec["timeout"] = json!("1s");
    put_provider(&cluster, "a-radius", &spec);
    test("check the shared secret");
    assert!(!cluster.nodes[0].log_text().contains(SECRET));
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: repeats a rule for another protocol"]
fn second_factor_is_needed_on_every_protocol() {
    let _guard = concurrent_guard();
    let cluster = start_cluster(1, &[]);
    let server = FreeRadius::start(&cluster);
    let mut account = Account::create(&cluster);
    let name = account.name.clone();
    let password = account.password.clone();
    let [ftp, http] = ["ftp", "http"].map(|kind| Service::create_as(&cluster, kind, &json!({})));
    let by_key = || Login::new(&cluster, &account, 0);
    let by_password = || Login::new(&cluster, &account, 0).with_password();
    let files = format!("http://{}/api/files/v1/tree/", cluster.nodes[0].socket_addr(http.port));
    let basic = |password: &str| curl_response(&["--user", &format!("{name}:{password}"), &files]).0;
    let sign_in = || {
        submit(
            &cluster,
            &http,
            0,
            "/sign-in",
            &[("name", &name), ("password", &password)],
        )
    };

    put_provider(&cluster, "duo", &server.spec(json!({})));
    let rule = json!({"mfa": {"required_for": [{"provider": "duo"}]}});
    assert!(
        cluster
            .api(0)
            .put("/api/v1/settings/cluster", &rule)
            .text()
            .contains("must therefore have")
    );
    put_provider(&cluster, "duo", &server.spec(json!({"second_factor": "push"})));
    require(&cluster, json!({"provider": "duo"}));
    assert_refused(
        &cluster,
        &login_as(&cluster, &credentials(&cluster, "bob"), "bob"),
        "unknown-account",
    );
    for approves in [false, true] {
        let logins: [&dyn Fn() -> bool; 5] = [
            &|| by_key().succeeds(),
            &|| by_password().succeeds(),
            &|| ftp_accepts(&cluster, &ftp, &name, &password),
            &|| basic(&password) == 200,
            &|| sign_in().0 == 303,
        ];
        for (index, login) in logins.iter().enumerate() {
            server.answer(&name, approves);
            assert_eq!(login(), approves, "login {index}");
            // A complete login resets the count of failures.
            server.answer(&name, true);
            assert!(ftp_accepts(&cluster, &ftp, &name, &password));
        }
    }
    assert_eq!(
        basic(&password),
        200,
        "a further connection of the session needs no push"
    );

    put_provider(
        &cluster,
        "tokens",
        &server.spec(json!({"second_factor": "code", "nas_identifier": "tokens"})),
    );
    require(&cluster, json!({"provider": "tokens"}));
    account.await_no_sessions(&cluster, 0);
    converse(&by_key(), &[("Passcode:", "000000"), ("Passcode:", CODE)]);
    converse(&by_password(), &[("Password:", &password), ("Passcode:", CODE)]);
    assert!(
        ftp_accepts(&cluster, &ftp, &name, &format!("{password}{CODE}"))
            && !ftp_accepts(&cluster, &ftp, &name, &password)
    );
    assert_eq!((basic(&password), basic(&format!("{password}{CODE}"))), (401, 200));
    let order = [
        "PreferredAuthentications=publickey,password",
        "PubkeyAuthentication=yes",
        &format!("IdentityFile={}", account.key.display()),
    ];
    process::run(by_password().sftp_with(&order, Some(CODE)), b"ls\n").assert_ok();
    let asked = ticket(sign_in(), "Passcode");
    for (response, expected) in [("000000", 401), (CODE, 303)] {
        let fields = [("ticket", &*asked), ("response", response)];
        assert_eq!(submit(&cluster, &http, 0, "/sign-in/challenge", &fields).0, expected);
    }

    // A forced change of the password comes after the second factor.
    let by_password = by_password();
    let new = "a new password";
    account.update(&cluster, 0, json!({"password_must_change": true}));
    let change = [
        ("name", &*name),
        ("password", &password),
        ("new", new),
        ("confirmation", new),
    ];
    assert_eq!(submit(&cluster, &http, 0, "/sign-in", &change).0, 401);
    let steps = [
        ("Password:", &*password),
        ("Passcode:", CODE),
        ("New password:", new),
        ("Retype new password:", new),
    ];
    converse(&by_password, &steps);
    let url = files.replace("files/v1/tree/", "account/v1/password");
    let change = |old: &str| {
        curl_response(&[
            "--user",
            &format!("{name}:{old}"),
            "--json",
            r#"{"new": "a third password"}"#,
            &url,
        ])
        .0
    };
    assert_eq!((change(new), change(&format!("{new}{CODE}"))), (401, 204));
    let events = cluster.api(0).get("/api/v1/events?type=login-accepted").text();
    assert!(events.contains("password and second factor of tokens"), "{events}");
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn challenges_that_are_never_completed_lead_to_a_ban() {
    let _guard = concurrent_guard();
    let cluster = start_cluster(1, &[]);
    let server = FreeRadius::start(&cluster);
    put_provider(&cluster, "radius", &server.spec(json!({"home": home()})));
    let carol = login_as(&cluster, &credentials(&cluster, "carol"), "carol");
    let ftp = Service::create_as(&cluster, "ftp", &json!({}));
    let user = format!("carol:{}", carol.account.password);
    let url = format!("ftp://{}/", cluster.nodes[0].socket_addr(ftp.port));
    let source = carol.source_ip.to_string();
    for _ in 0..30 {
        let mut command = process::command("curl");
        command.args(["--silent", "--interface", &source, "--user", &user, &url]);
        process::run(command, b"").assert_failed();
    }
    eventually("the ban", limits::LINE, || {
        let bans = cluster.api(0).get("/api/v1/bans").text();
        bans.contains(&source).then_some(()).ok_or(bans)
    });
}

/// Keeps a push of each protocol pending for `duration`, while another user logs in from the same address.
fn pushes_wait(duration: Duration) {
    let _guard = concurrent_guard();
    let cluster = start_cluster(1, &[]);
    let server = FreeRadius::start(&cluster);
    put_provider(&cluster, "radius", &server.spec(json!({"home": home()})));
    let settings = json!({});
    let [ftp, http] = ["ftp", "http"].map(|kind| Service::create_as(&cluster, kind, &settings));
    let sftp = Service::create(&cluster, &settings);
    let mut user = credentials(&cluster, "ssh");
    "push".clone_into(&mut user.password);
    let login = sftp.login(&user, 0).with_password();
    let files = format!("http://{}/api/files/v1/tree/", cluster.nodes[0].socket_addr(http.port));
    std::thread::scope(|scope| {
        let logins = [
            (
                "ssh",
                scope.spawn(|| {
                    process::run(login.sftp_with(&[], Some("push")), b"ls\n")
                        .status
                        .success()
                }),
            ),
            ("ftp", scope.spawn(|| ftp_accepts(&cluster, &ftp, "ftp", "push"))),
            (
                "basic",
                scope.spawn(|| curl_response(&["--max-time", "110", "--user", "basic:push", &files]).0 == 200),
            ),
            (
                "web",
                scope.spawn(|| {
                    submit(&cluster, &http, 0, "/sign-in", &[("name", "web"), ("password", "push")]).0 == 303
                }),
            ),
        ];
        logins.iter().for_each(|(name, _)| server.await_push(name));
        let bob = credentials(&cluster, "bob");
        assert!(ftp_accepts(&cluster, &ftp, "bob", &bob.password));
        // The passing of time is the subject of this test.
        std::thread::sleep(duration);
        for (name, login) in logins {
            server.answer(name, true);
            assert!(login.join().unwrap(), "{name}");
        }
    });
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn pending_push_blocks_no_other_login() {
    pushes_wait(Duration::ZERO);
}

#[test]
#[ignore = "full: waits 70 s"]
fn pending_push_outlasts_the_time_for_a_login() {
    pushes_wait(Duration::from_secs(70));
}
