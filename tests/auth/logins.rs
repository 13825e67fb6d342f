//! Signing in: what proves an account, what a wrong proof costs, how long and how many may try.

use std::io::Read;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::auth::preauth::connect;
use crate::support::account::key;
use crate::support::cluster::SFTP_PORT;
use crate::support::stream::Talk;
use crate::support::{Account, Cluster, Login, Service, eventually, limits, process, shared};

#[test]
fn password_key_and_keyboard_interactive_let_an_account_in_on_every_node() {
    let shared = shared();
    let account = Account::create(&shared);
    for at in [0, 1, 2] {
        let login = Login::new(&shared, &account, at);
        login.sftp("pwd").ok();
        let by_password = login.clone().by_password();
        by_password.sftp("pwd").ok();
        by_password.python("interactive.py", json!({})).ok();
    }
    let wrong = Login::new(&shared, &account, 0).by_password();
    wrong.python("interactive.py", json!({"wrong": true})).ok();
    let mut other = account.clone();
    other.key = key(1).to_owned();
    assert!(
        !Login::new(&shared, &other, 0).works(),
        "a key that is not the account's was taken"
    );
    other.password = String::new();
    assert!(
        !Login::new(&shared, &other, 0).by_password().works(),
        "an empty password was taken"
    );
}

/// How long each refused try took.
pub fn tries(login: &Login, tries: u32, names: &[&str]) -> Vec<(f64, String)> {
    let done = login
        .python("failed_logins.py", json!({"tries": tries, "names": names}))
        .ok();
    let reports = done
        .out
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    reports
        .map(|report| {
            (
                report["seconds"].as_f64().unwrap(),
                report["answer"].as_str().unwrap().to_owned(),
            )
        })
        .inspect(|(_, answer)| assert_ne!(answer, "accepted"))
        .collect()
}

#[test]
fn failed_logins_are_delayed_more_and_more_by_address_whatever_the_name() {
    let shared = shared();
    let account = Account::create(&shared);
    let login = Login::new(&shared, &account, 0);
    let names: Vec<_> = (0..6).map(|number| format!("nobody-{number}")).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    let seconds: Vec<_> = tries(&login, 6, &names)
        .into_iter()
        .map(|(seconds, _)| seconds)
        .collect();
    assert!(
        seconds[5] > seconds[0].min(seconds[1]) + 1.0,
        "the delay does not grow: {seconds:?}"
    );
    assert!(seconds.iter().all(|seconds| *seconds < 20.0), "{seconds:?}");
    // Another address does not pay for it. Where the machine was busy with others, the same is tried again.
    eventually("a login from elsewhere that waits for nothing", limits::CLIENT, || {
        let begun = Instant::now();
        assert!(Login::new(&shared, &account, 0).works());
        let took = begun.elapsed();
        if took < Duration::from_secs(3) {
            return Ok(());
        }
        tries(&login, 1, &names[..1]);
        Err(format!("it took {took:?}"))
    });
}

#[test]
fn failed_logins_are_delayed_more_and_more_by_account_wherever_they_come_from() {
    let shared = shared();
    let account = Account::create(&shared);
    let seconds: Vec<_> = (0..6)
        .map(|_| tries(&Login::new(&shared, &account, 0), 1, &[&account.name])[0].0)
        .collect();
    assert!(
        seconds[5] > seconds[0].min(seconds[1]) + 1.0,
        "the delay does not grow: {seconds:?}"
    );
}

#[test]
fn connections_that_do_not_sign_in_are_limited_by_address() {
    let shared = shared();
    let account = Account::create(&shared);
    let crowded = Login::new(&shared, &account, 0);
    let silent = || {
        let stream = connect(crowded.from, crowded.server);
        stream.set_read_timeout(Some(limits::LINE)).unwrap();
        stream
    };
    // The service allows 20; each of these says hello, the others are turned away.
    let mut open: Vec<_> = (0..30).map(|_| silent()).collect();
    let greeted = open
        .iter_mut()
        .map(|stream| {
            let mut greeting = [0; 8];
            stream.read_exact(&mut greeting).is_ok() && &greeting == b"SSH-2.0-"
        })
        .filter(|greeted| *greeted)
        .count();
    assert_eq!(greeted, 20, "connections that were greeted");
    assert!(!crowded.works(), "a login from an address that is at its limit");
    // Another address is not shut out. Its client stays: who was started beside the others does not keep them open.
    let mut elsewhere = Login::new(&shared, &account, 0).talk("idle.py", json!({}));
    elsewhere.expect("started");
    drop(open);
    eventually("the address has room again", limits::LINE, || crowded.tried());
}

#[test]
fn a_connection_is_closed_after_as_many_failed_tries_as_its_service_takes() {
    let shared = shared();
    let account = Account::create(&shared);
    let mut service = Service::create(&shared, &json!({}));
    // Offered before the account's own.
    let wrong = format!("IdentityFile={}", key(1).display());
    for (most, comes_in) in [(1, false), (2, true)] {
        service.change(&json!({"max_login_attempts": most}));
        let done = process::run(service.login(&account, 0).sftp_with(&[&wrong], None), b"pwd\n");
        assert_eq!(done.status.success(), comes_in, "{most}: {}", done.said());
    }
}

/// A second service with limits of its own.
fn service(cluster: &Cluster, name: &str, port: u16, limits: Value) {
    let mut spec = cluster.api(0).get("/api/v1/services/sftp").ok().json()["spec"].clone();
    spec["port"] = json!(port);
    for (limit, value) in limits.as_object().unwrap() {
        spec[limit] = value.clone();
    }
    cluster
        .api(0)
        .put(&format!("/api/v1/services/{name}?wait=enforced"), &spec)
        .enforced();
}

#[test]
fn who_does_not_sign_in_within_the_grace_time_is_cut_off_even_while_sending() {
    let shared = shared();
    let port = SFTP_PORT + 120;
    service(&shared, "grace", port, json!({"login_grace": "2s"}));
    let account = Account::create(&shared);
    for stage in ["before-version", "after-keys"] {
        let mut login = Login::new(&shared, &account, 1);
        login.server.set_port(port);
        let done = login
            .python("login_trickle.py", json!({"stage": stage, "seconds": 40}))
            .ok();
        let report: Value = serde_json::from_str(done.out.lines().last().unwrap()).unwrap();
        let after = report["after"].as_f64().unwrap();
        assert!(after < 30.0, "{stage}: ended after {after} s");
    }
    // The grace time is for signing in, not for the session. A busy machine signs in within this one, too.
    service(&shared, "grace", port, json!({"login_grace": "8s"}));
    let mut login = Login::new(&shared, &account, 1);
    login.server.set_port(port);
    let mut idle: Talk = login.talk("idle.py", json!({}));
    idle.expect("started");
    std::thread::sleep(Duration::from_secs(9));
    idle.say("list /");
    assert!(idle.expect("did")["error"].is_null());
    shared.api(0).delete("/api/v1/services/grace?wait=enforced").enforced();
}

#[test]
fn a_session_without_a_byte_is_closed_after_the_idle_time() {
    let shared = shared();
    let port = SFTP_PORT + 121;
    service(&shared, "idle", port, json!({"idle": "2s", "keepalive": "0s"}));
    let account = Account::create(&shared);
    let mut login = Login::new(&shared, &account, 2);
    login.server.set_port(port);
    let mut idle = login.talk("idle.py", json!({}));
    idle.expect("started");
    idle.within("ended", limits::LINE);
    shared.api(0).delete("/api/v1/services/idle?wait=enforced").enforced();
}

#[test]
fn a_client_that_stands_still_is_dropped_once_it_has_answered_no_keepalive_for_long() {
    let shared = shared();
    let port = SFTP_PORT + 122;
    service(&shared, "alive", port, json!({"keepalive": "1s"}));
    let (frozen, answering) = (Account::create(&shared), Account::create(&shared));
    let [still, mut lives] = [&frozen, &answering].map(|account| {
        let mut login = Login::new(&shared, account, 0);
        login.server.set_port(port);
        let mut talk = login.talk("idle.py", json!({}));
        talk.expect("started");
        talk
    });
    assert_eq!(frozen.sessions(&shared, 0).len(), 1);
    still.freeze();
    eventually("its session has ended", limits::LINE, || {
        match frozen.sessions(&shared, 0).len() {
            0 => Ok(()),
            count => Err(format!("{count} sessions")),
        }
    });
    // The other was as silent, but for its answers.
    lives.say("list /");
    assert!(lives.expect("did")["error"].is_null());
    shared.api(0).delete("/api/v1/services/alive?wait=enforced").enforced();
}

#[test]
fn an_audit_of_the_port_finds_no_weak_algorithm() {
    let shared = shared();
    let node = &shared.nodes[1];
    let audit = crate::support::target().join("test-venv/bin/ssh-audit");
    let mut command = process::command(audit);
    command.args(["--level", "warn", "--skip-rate-test", "-n"]);
    command
        .arg("-p")
        .arg(SFTP_PORT.to_string())
        .arg(node.address.to_string());
    let done = process::run(command, b"");
    // Clients that know no post-quantum exchange (OpenSSH before 9.9 among them) need the classic ones behind the
    // first; the audit warns of every classic one, whatever it is.
    let classic = "does not provide protection against post-quantum attacks";
    let bad: Vec<_> = done
        .out
        .lines()
        .filter(|line| line.contains("[fail]") || line.contains("[warn]"))
        .filter(|line| !line.contains(classic))
        .collect();
    assert!(bad.is_empty(), "{}", done.said());
    let mut command = process::command(crate::support::target().join("test-venv/bin/ssh-audit"));
    command.args([
        "--json",
        "--skip-rate-test",
        "-p",
        &SFTP_PORT.to_string(),
        &node.address.to_string(),
    ]);
    let found: Value = serde_json::from_str(&process::run(command, b"").out).unwrap();
    let kex: Vec<_> = found["kex"]
        .as_array()
        .unwrap()
        .iter()
        .map(|kex| kex["algorithm"].as_str().unwrap())
        .collect();
    assert_eq!(kex.first(), Some(&"mlkem768x25519-sha256"), "{kex:?}");
    assert!(kex.contains(&"kex-strict-s-v00@openssh.com"), "{kex:?}");
}
