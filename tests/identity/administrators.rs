//! `argosy login` with a local password and a second factor, with a real directory, and with a real OpenID provider.

use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;

use serde_json::{Value, json};

use super::totp;
use crate::admin::events::await_event;
use crate::cli::profiles::{TempHome, ca, mode, url};
use crate::support::browser::Browser;
use crate::support::ldap::{Slapd, put_provider, user_dn};
use crate::support::oidc::OidcServer;
use crate::support::process::{self, Process};
use crate::support::{Cluster, concurrent_guard, eventually, limits, shared_cluster};

/// Returns a home directory whose default profile has no token.
fn home_for(cluster: &Cluster) -> TempHome {
    let home = TempHome::new();
    let server = url(cluster, 0);
    let ca = ca(cluster);
    let add = [
        "profile",
        "add",
        "prod",
        "--server",
        &server,
        "--ca",
        &ca,
        "--no-token",
        "--use",
    ];
    home.run(&add, "").assert_ok();
    home
}

fn session(home: &TempHome) -> String {
    std::fs::read_to_string(home.config_file("prod.session")).unwrap()
}

#[track_caller]
fn assert_must_log_in(home: &TempHome) {
    let output = home.run(&["profile", "whoami"], "").assert_failed();
    assert!(output.stderr.contains("hint: run `argosy login`"), "{}", output.stderr);
}

#[test]
fn administrator_signs_in_with_password_and_code() {
    let cluster = shared_cluster();
    let spec = json!({"role": "viewer", "password": "correct horse"});
    let path = "/api/v1/administrators/signs-in?wait=enforced&timeout=10s";
    cluster.api(0).put(path, &spec).assert_enforced();
    let home = home_for(&cluster);
    assert_must_log_in(&home);

    let login = ["login", "--user", "signs-in", "--password-stdin"];
    let mut command = home.command(&[&login[..], &["--enroll-totp"]].concat());
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    let mut child = process::spawn(command).unwrap();
    let mut input = child.stdin.take().unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    writeln!(input, "correct horse").unwrap();
    let secret = lines
        .find_map(|line| Some(line.strip_prefix("Key: ")?.to_owned()))
        .unwrap();
    writeln!(input, "{}", totp::code(&secret, 0)).unwrap();
    let recovery_codes: Vec<_> = lines.collect();
    assert!(child.wait().unwrap().success(), "{recovery_codes:?}");
    assert_eq!(mode(&home.config_file("prod.session")), 0o600);
    let first = cluster.api(1).with_token(Some(&session(&home)));
    assert_eq!(first.get("/api/v1/whoami").assert_ok().json()["actor"], "signs-in");

    let output = home.run(&login, "correct horse\n").assert_failed();
    assert!(output.stderr.contains("a code is required"), "{}", output.stderr);
    let answers = format!("correct horse\n{}\nbattery staple\n", totp::code(&secret, 30));
    home.run(&[&login[..], &["--change-password"]].concat(), &answers)
        .assert_ok();
    let output = home
        .run(&login, &format!("battery staple\n{}\n", recovery_codes[1]))
        .assert_ok();
    assert!(
        output.stdout.contains("as signs-in (viewer) until"),
        "{}",
        output.stdout
    );
    home.run(&["status"], "").assert_ok();

    let token = session(&home);
    let last = cluster.api(1).with_token(Some(&token));
    last.get("/api/v1/whoami").assert_ok();
    assert_eq!(first.get("/api/v1/whoami").status, 401);
    home.run(&["logout"], "").assert_ok();
    assert!(!home.config_file("prod.session").exists());
    eventually("another node rejects the session", limits::LINE, || {
        let mut command = home.command(&[
            "profile",
            "whoami",
            "--server",
            &url(&cluster, 1),
            "--ca",
            &ca(&cluster),
        ]);
        command.env("ARGOSY_TOKEN", &token);
        let output = process::run(command, b"").combined();
        output.contains("hint: run `argosy login`").then_some(()).ok_or(output)
    });
}

#[test]
#[ignore = "full: starts slapd and a cluster"]
fn directory_administrator_signs_in_without_a_quorum_and_is_rechecked() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(2);
    let slapd = Slapd::start();
    let [alice, bob] = ["alice", "bob"].map(|name| slapd.add_user(&cluster, name));
    slapd.add_group("admins", &[user_dn("alice")]);
    let mut spec = slapd.provider_spec();
    spec["group_mappings"] = json!([{"external": "admins", "admin_role": "operator"}]);
    spec["recheck_interval"] = "1s".into();
    put_provider(&cluster, "corp", &spec);
    let home = home_for(&cluster);
    let login = |name: &str, password: &str| home.run(&["login", "--user", name, "--password-stdin"], password);

    let no_role = login("bob", &bob.password).assert_failed();
    assert_eq!(login("alice", "wrong").assert_failed().stderr, no_role.stderr);
    await_event(&cluster, 0, |event| {
        event["event"] == "admin-login-failed" && event["actor"] == "bob" && event["reason_code"] == "permission"
    });
    login("ALICE", &alice.password).assert_ok();
    home.run(&["group", "create", "partners"], "").assert_ok();
    let history = home.run(&["history", "--actor", "corp/alice"], "").assert_ok();
    assert!(history.stdout.contains("partners"), "{}", history.stdout);

    cluster.nodes[1].kill();
    login("alice", &alice.password).assert_ok();
    home.run(&["group", "list", "--local"], "").assert_ok();
    slapd.disable("alice");
    let api = cluster.api(0).with_token(Some(&session(&home)));
    eventually("the session ends", limits::LINE, || {
        let response = api.get("/api/v1/whoami");
        (response.status == 401).then_some(()).ok_or(response.text())
    });
    assert_must_log_in(&home);
}

#[test]
#[ignore = "full: starts Chromium and an OpenID provider"]
fn administrator_signs_on_with_a_browser() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(2);
    let callback = format!("{}/api/v1/login/callback", url(&cluster, 0));
    let server = OidcServer::start(&[&callback], &[("alice", &["admins"]), ("mallory", &["guests"])]);
    let mappings = json!({"group_mappings": [{"external": "admins", "admin_role": "auditor"}]});
    put_provider(&cluster, "corp", &server.spec(&mappings));
    let home = home_for(&cluster);
    let mut browser = Browser::start("");
    let start_login = |user: &str| {
        let log = cluster.path(user);
        let login = Process::start("login", home.command(&["login", "--sso", "corp", "--no-browser"]), &log);
        let link = eventually("the URL is printed", limits::LINE, || {
            let text = std::fs::read_to_string(&log).unwrap();
            let link = text.split_whitespace().find(|word| word.starts_with("https://"));
            if !text.ends_with('\n') {
                return Err(text.clone());
            }
            link.map(str::to_owned).ok_or(text.clone())
        });
        (login, link)
    };
    for (user, is_administrator, page) in [("mallory", false, "failed"), ("alice", true, "close this window")] {
        let (mut login, link) = start_login(user);
        browser.command("Page.navigate", json!({"url": link}));
        server.sign_in(&mut browser, user);
        assert_eq!(login.wait(limits::LOGIN).success(), is_administrator);
        browser.wait_until(&format!("document.body?.textContent.includes('{page}')"));
    }
    let caller: Value =
        serde_json::from_str(&home.run(&["profile", "whoami", "-o", "json"], "").assert_ok().stdout).unwrap();
    assert_eq!(
        (&caller["actor"], &caller["role"]),
        (&json!("corp/alice"), &json!("auditor"))
    );
    home.run(&["logout"], "").assert_ok();

    // The sign-on starts on one node, and its callback arrives on the other.
    let (mut login, link) = start_login("other-node");
    let host = cluster.nodes[0].socket_addr(crate::support::cluster::ADMIN_PORT);
    let other = cluster.nodes[1].socket_addr(host.port());
    let follow = |link: &str, options: &[&str]| {
        let mut command = process::command("curl");
        let jar = cluster.path("cookies");
        command
            .args(["-sSk", "-o", "/dev/null", "-w", "%{redirect_url}", link])
            .args(options);
        command.arg("-b").arg(&jar).arg("-c").arg(&jar);
        process::run(command, b"").assert_ok().stdout
    };
    let callback = server.authorize(&follow(&link, &[]), "alice");
    follow(&follow(&callback, &["--connect-to", &format!("{host}:{other}")]), &[]);
    assert!(login.wait(limits::LOGIN).success());
    await_event(&cluster, 0, |event| {
        event["event"] == "admin-login" && event["method"] == "sso" && event["actor"] == "corp/alice"
    });
}
