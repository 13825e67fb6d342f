//! Tests logins: authentication methods, delays after failures, timeouts and connection limits.

use std::io::Read;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::auth::preauth::connect_from;
use crate::support::account::test_key;
use crate::support::background::BackgroundClient;
use crate::support::cluster::SFTP_PORT;
use crate::support::{Account, Cluster, Login, Service, eventually, limits, process, shared_cluster};

#[test]
fn accepts_password_key_and_keyboard_interactive() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    for node in [0, 1, 2] {
        let login = Login::new(&shared, &account, node);
        login.sftp("pwd").assert_ok();
        let by_password = login.clone().with_password();
        by_password.sftp("pwd").assert_ok();
        by_password.python("interactive.py", json!({})).assert_ok();
    }
    let wrong = Login::new(&shared, &account, 0).with_password();
    wrong.python("interactive.py", json!({"wrong": true})).assert_ok();
    let mut other = account.clone();
    other.key = test_key(1).to_owned();
    assert!(!Login::new(&shared, &other, 0).succeeds(), "another key was accepted");
    other.password = String::new();
    assert!(
        !Login::new(&shared, &other, 0).with_password().succeeds(),
        "an empty password was accepted"
    );
}

/// Makes `attempts` failed logins, cycling through `names`. Returns the duration in seconds and the result of each.
pub fn failed_logins(login: &Login, attempts: u32, names: &[&str]) -> Vec<(f64, String)> {
    let output = login
        .python("failed_logins.py", json!({"tries": attempts, "names": names}))
        .assert_ok();
    let reports = output
        .stdout
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    reports
        .map(|report| {
            (
                report["seconds"].as_f64().unwrap(),
                report["outcome"].as_str().unwrap().to_owned(),
            )
        })
        .inspect(|(_, response)| assert_ne!(response, "accepted"))
        .collect()
}

#[test]
#[ignore = "full: waits for a limit of time"]
fn login_delay_grows_per_address() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let login = Login::new(&shared, &account, 0);
    let names: Vec<_> = (0..6).map(|number| format!("nobody-{number}")).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    let seconds: Vec<_> = failed_logins(&login, 6, &names)
        .into_iter()
        .map(|(seconds, _)| seconds)
        .collect();
    assert!(
        seconds[5] > seconds[0].min(seconds[1]) + 1.0,
        "the delay does not grow: {seconds:?}"
    );
    assert!(seconds.iter().all(|seconds| *seconds < 20.0), "{seconds:?}");
    // Other addresses are not delayed. Retry in case the machine was busy with other tests.
    eventually("an undelayed login from another address", limits::CLIENT, || {
        let start = Instant::now();
        assert!(Login::new(&shared, &account, 0).succeeds());
        let elapsed = start.elapsed();
        if elapsed < Duration::from_secs(3) {
            return Ok(());
        }
        failed_logins(&login, 1, &names[..1]);
        Err(format!("the login took {elapsed:?}"))
    });
}

#[test]
#[ignore = "full: waits for login delays"]
fn login_delay_grows_per_account() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let seconds: Vec<_> = (0..6)
        .map(|_| failed_logins(&Login::new(&shared, &account, 0), 1, &[&account.name])[0].0)
        .collect();
    assert!(
        seconds[5] > seconds[0].min(seconds[1]) + 1.0,
        "the delay does not grow: {seconds:?}"
    );
}

#[test]
fn limits_unauthenticated_connections_per_address() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let crowded = Login::new(&shared, &account, 0);
    let connect_silently = || connect_from(crowded.source_ip, crowded.server);
    let is_greeted = |mut stream: &TcpStream, timeout| {
        stream.set_read_timeout(Some(timeout)).unwrap();
        let mut greeting = [0; 8];
        stream.read_exact(&mut greeting).is_ok() && &greeting == b"SSH-2.0-"
    };
    // The service sends its version banner to 20 connections. The next one waits until one of them closes.
    let mut open: Vec<_> = (0..20).map(|_| connect_silently()).collect();
    assert!(open.iter().all(|stream| is_greeted(stream, limits::LINE)));
    let queued = connect_silently();
    assert!(
        !is_greeted(&queued, Duration::from_millis(300)),
        "the limit was exceeded"
    );
    open.pop();
    assert!(is_greeted(&queued, limits::LINE));
    // Other addresses are unaffected.
    assert!(Login::new(&shared, &account, 0).succeeds());
    // Idle connections delay a client at their own address, but do not lock it out.
    crowded.attempt().unwrap();
}

#[test]
fn offered_key_does_not_use_up_an_attempt() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    // These keys, which are more than the attempts that a connection has, are offered before the account's own key.
    let wrong = Vec::from_iter((0..7).map(|number| {
        let copy = shared.path(&format!("{}-wrong-{number}", account.name));
        std::fs::copy(test_key(1), &copy).unwrap();
        format!("IdentityFile={}", copy.display())
    }));
    let options = Vec::from_iter(wrong.iter().map(String::as_str));
    process::run(Login::new(&shared, &account, 0).sftp_with(&options, None), b"pwd\n").assert_ok();
}

#[test]
fn session_begins_in_the_start_folder() {
    let shared = shared_cluster();
    let mut account = Account::create(&shared);
    account.update(&shared, 0, json!({"start_folder": "/upload"}));
    let local = account.write_local_file(&shared, "start", b"1").display().to_string();
    let login = Login::new(&shared, &account, 0);
    login.sftp(&format!("put {local} sftp")).assert_ok();
    let mut scp = login.openssh("scp");
    scp.args(["-O", &local, &format!("{}:scp", login.destination())]);
    process::run(scp, b"").assert_ok();
    let ftp = Service::create_as(&shared, "ftp", &json!({"ftp": {"passive_ports": "23000-23999"}}));
    let url = format!("ftp://{}:{}/ftp", login.server.ip(), ftp.port);
    let mut curl = process::command("curl");
    curl.args([
        "-u",
        &format!("{}:{}", account.name, account.password),
        "-T",
        &local,
        &url,
    ]);
    process::run(curl, b"").assert_ok();
    for name in ["sftp", "scp", "ftp"] {
        assert!(account.home.join("upload").join(name).exists(), "{name}");
    }
}

/// Creates or replaces a copy of the default SFTP service, with `limits` overridden.
fn put_service(cluster: &Cluster, name: &str, port: u16, limits: Value) {
    let mut spec = cluster.api(0).get("/api/v1/services/sftp").assert_ok().json()["spec"].clone();
    spec["port"] = json!(port);
    for (field, value) in limits.as_object().unwrap() {
        spec[field] = value.clone();
    }
    cluster
        .api(0)
        .put(&format!("/api/v1/services/{name}?wait=enforced"), &spec)
        .assert_enforced();
}

#[test]
#[ignore = "full: waits 60 s for the login timeout"]
fn login_timeout_closes_trickling_connection_but_no_session() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let mut idle: BackgroundClient = Login::new(&shared, &account, 1).spawn_python("idle.py", json!({}));
    idle.expect("started");
    let trickling = ["before-version", "after-keys"].map(|stage| {
        Login::new(&shared, &account, 1).spawn_python("login_trickle.py", json!({"stage": stage, "seconds": 100}))
    });
    for mut client in trickling {
        let report = client.expect_within("after", Duration::from_secs(120));
        assert!(report["after"].as_f64().unwrap() < 90.0, "{report}");
    }
    idle.send("list /");
    assert!(idle.expect("command")["error"].is_null());
}

#[test]
fn closes_idle_session_after_timeout() {
    let shared = shared_cluster();
    let port = SFTP_PORT + 121;
    put_service(&shared, "idle", port, json!({"idle_timeout": "2s", "keepalive": "0s"}));
    let account = Account::create(&shared);
    let mut login = Login::new(&shared, &account, 2);
    login.server.set_port(port);
    let mut idle = login.spawn_python("idle.py", json!({}));
    idle.expect("started");
    idle.expect_within("ended", limits::LINE);
    shared
        .api(0)
        .delete("/api/v1/services/idle?wait=enforced")
        .assert_enforced();
}

#[test]
#[ignore = "full: waits for a limit of time"]
fn closes_session_that_ignores_keepalives_after_idle_timeout() {
    let shared = shared_cluster();
    let port = SFTP_PORT + 122;
    put_service(&shared, "alive", port, json!({"keepalive": "1s", "idle_timeout": "7s"}));
    let account = Account::create(&shared);
    let mut login = Login::new(&shared, &account, 0);
    login.server.set_port(port);
    let started = Instant::now();
    let mut client = login.spawn_python("idle.py", json!({}));
    client.expect("started");
    client.pause();
    eventually(
        "the paused client's session is closed",
        limits::LINE,
        || match account.sessions(&shared, 0).len() {
            0 => Ok(()),
            count => Err(format!("{count} sessions")),
        },
    );
    assert!(started.elapsed() >= Duration::from_secs(7), "{:?}", started.elapsed());
    shared
        .api(0)
        .delete("/api/v1/services/alive?wait=enforced")
        .assert_enforced();
}
