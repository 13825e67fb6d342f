//! Tests time-dependent behavior: password expiry and history, inactive accounts and periodic CRL fetches.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use serde_json::{Value, json};

use crate::auth::auth_methods::sftp_on_terminal;
use crate::support::tls::TestCa;
use crate::support::{Account, Cluster, Login, concurrent_guard, eventually, limits, shared_cluster};
use crate::tls::cert_expiry::find_event;

/// Restarts the only node with its clock `days` days ahead of real time.
fn restart_days_ahead(cluster: &Cluster, days: u32) {
    cluster.nodes[0].stop();
    cluster.nodes[0].start_days_ahead(days);
    cluster.wait_ready(0);
}

/// Logs in with `old` and completes the forced password change. Each of `rejected` must fail before `new` succeeds.
fn change_expired_password(login: &Login, old: &str, rejected: &[&str], new: &str) {
    let mut steps = vec![json!(["Password: ", old]), json!(["A new password is needed", null])];
    let mut enter_password = |password: &str, next_step: Value| {
        steps.extend([
            json!(["New password: ", password]),
            json!(["Retype new password: ", password]),
            next_step,
        ]);
    };
    for former in rejected {
        enter_password(former, json!(["Nothing was changed", null]));
    }
    enter_password(new, json!(["sftp> ", "pwd"]));
    steps.push(json!(["Remote working directory: /", "bye"]));
    let methods = "PreferredAuthentications=keyboard-interactive";
    sftp_on_terminal(login, &[methods], json!(steps), &[old, new]).assert_ok();
}

#[test]
#[ignore = "full: slow"]
fn enforces_password_policy_and_inactivity_limit() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let settings = json!({
        "max_inactivity": "100d",
        "passwords": {"min_length": 12, "min_entropy": 40, "max_age": "90d", "history_count": 2},
    });
    let path = "/api/v1/settings/cluster?wait=enforced";
    cluster.api(0).put(path, &settings).assert_enforced();
    let [mut used, idle, rare, mut edited] = [(); 4].map(|()| Account::create(&cluster));
    let [login, idle_login, rare_login] = [&used, &idle, &rare].map(|account| Login::new(&cluster, account, 0));
    login.clone().with_password().sftp("pwd").assert_ok();
    let weak = cluster
        .api(0)
        .put(&used.api_path(), &json!({"password": "abcdefghijk"}));
    let problem = weak.assert_problem(&[422]).text();
    for rule in ["11 characters", "bits of entropy"] {
        assert!(problem.contains(rule), "{problem}");
    }

    restart_days_ahead(&cluster, 95);
    login.clone().with_password().sftp("pwd").assert_failed();
    login.sftp("pwd").assert_ok();
    let first = used.password.clone();
    let second = "a Sea-worthy 7 ships phrase";
    let third = "another 8 Ships phrase, longer";
    change_expired_password(&login, &first, &["abcdefghijklmnop", &first], second);
    used.update(&cluster, 0, json!({"password_must_change": true}));
    change_expired_password(&login, second, &[&first, second], third);
    assert!(rare_login.succeeds());

    restart_days_ahead(&cluster, 150);
    login.sftp("pwd").assert_ok();
    used.password = third.to_owned();
    Login::new(&cluster, &used, 0).with_password().sftp("pwd").assert_ok();
    assert!(
        !idle_login.succeeds(),
        "an account that was inactive for 150 days logged in"
    );
    assert!(
        rare_login.succeeds(),
        "the account was rejected although it was used 55 days ago, just before the node stopped"
    );
    let export = cluster.api(0).get("/api/v1/export").assert_ok().json();
    cluster
        .api(0)
        .post("/api/v1/apply?wait=enforced", &export)
        .assert_enforced();
    assert!(
        !idle_login.succeeds(),
        "applying an unchanged export reactivated the account"
    );
    // This is the request that `argosy account enable` sends for multiple accounts.
    let current = cluster.api(0).get(&idle.api_path()).assert_ok().json();
    let expected = json!({"kind": "account", "name": idle.name, "revision": current["revision"]});
    let explicit_apply = json!({"objects": [current], "expected": [expected]});
    cluster
        .api(0)
        .post("/api/v1/apply?wait=enforced", &explicit_apply)
        .assert_enforced();
    assert!(
        idle_login.succeeds(),
        "an explicit apply of the unchanged account did not reactivate it"
    );
    let edited_login = Login::new(&cluster, &edited, 0);
    assert!(!edited_login.succeeds(), "the second inactive account logged in");
    edited.update(&cluster, 0, json!({"max_sessions": 5}));
    assert!(edited_login.succeeds(), "updating the account did not reactivate it");
}

/// Starts an HTTP server that serves `list` at `/ca.crl` and 404 elsewhere. It runs until the test
/// process exits.
fn serve_crl(list: String) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let mut lines = BufReader::new(stream.try_clone().unwrap()).lines();
            let Some(Ok(request_line)) = lines.next() else { continue };
            let header = lines.take_while(|line| line.as_ref().is_ok_and(|line| !line.is_empty()));
            assert!(header.count() > 0);
            let (status, body) = match request_line.split(' ').nth(1) {
                Some("/ca.crl") => ("200 OK", list.clone()),
                _ => ("404 Not Found", String::new()),
            };
            let response = format!(
                "HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
                body.len()
            );
            // Keep serving if this client has already disconnected.
            let _ = stream.write_all(response.as_bytes());
        }
    });
    address
}

#[test]
fn fetches_crl_from_url() {
    let shared = shared_cluster();
    let cluster = shared.cluster();
    let ca = TestCa::new("Publishers");
    let left = ca.issue("left", 31);
    let address = serve_crl(ca.crl(7, &[&left]));
    let put_authority = |name: &str, file: &str| {
        let spec = json!({"type": "tls-client", "certificates": [ca.pem()],
            "crl_url": format!("http://{address}/{file}")});
        cluster
            .api(0)
            .put(&format!("/api/v1/authorities/{name}"), &spec)
            .assert_ok();
    };
    put_authority("publishers", "ca.crl");
    put_authority("silent", "nothing");
    let await_crl = |node: usize, revoked: usize, timeout: Duration| {
        eventually("the CRL is fetched", timeout, || {
            let authority = cluster
                .api(node)
                .get("/api/v1/authorities/publishers?consistency=local")
                .assert_ok();
            let authority = authority.json();
            match &authority["spec"]["crl_summaries"][0] {
                summary if summary["revoked"] == revoked => Ok(()),
                summary => Err(format!("the CRL summary is {summary}")),
            }
        });
    };
    for node in 0..cluster.nodes.len() {
        await_crl(node, 1, limits::START);
        let text = cluster.api(node).get("/metrics").text();
        for family in ["certificate_expiry_timestamp", "crl_next_update_timestamp"] {
            let line = format!("argosy_{family}_seconds{{authority=\"publishers\"}} ");
            assert!(text.contains(&line), "{text}");
        }
    }
    let fields = [("authority", json!("silent"))];
    eventually("the failed fetch is journaled", limits::START, || {
        let all = (0..cluster.nodes.len()).map(|node| find_event(cluster, node, 58, &fields));
        all.fold(Err("no node".to_owned()), Result::or)
    });
    for name in ["publishers", "silent"] {
        cluster
            .api(0)
            .delete(&format!("/api/v1/authorities/{name}"))
            .assert_ok();
    }
}
