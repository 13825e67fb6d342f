//! What time does: passwords grow old, former ones do not come again, who stays away is shut out, and the next revocation
//! list comes by itself.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};

use crate::auth::auth_methods::on_a_terminal;
use crate::support::tls::Certifier;
use crate::support::{Account, Cluster, Login, among_others, eventually, limits, shared};
use crate::tls::cert_expiry::find;

/// How often a revocation list is fetched here: as often as a cluster does it at most.
const FETCHED_EVERY: Duration = Duration::from_secs(60);

/// Starts the only node again, so many days after the accounts were made.
fn days_later(cluster: &Cluster, days: u32) {
    cluster.nodes[0].stop();
    cluster.nodes[0].start_ahead(days);
    cluster.wait_ready(0);
}

/// Signs in with `old`, must choose a new password, is refused each of `refused`, and comes in with `new`.
fn renew(login: &Login, old: &str, refused: &[&str], new: &str) {
    let mut steps = vec![json!(["Password: ", old]), json!(["A new password is needed", null])];
    let mut typed = |password: &str, answer: Value| {
        steps.extend([
            json!(["New password: ", password]),
            json!(["The same again: ", password]),
            answer,
        ]);
    };
    for former in refused {
        typed(former, json!(["Nothing was changed", null]));
    }
    typed(new, json!(["sftp> ", "pwd"]));
    steps.push(json!(["Remote working directory: /", "bye"]));
    let methods = "PreferredAuthentications=keyboard-interactive";
    on_a_terminal(login, &[methods], json!(steps), &[old, new]).ok();
}

#[test]
fn a_password_keeps_the_rules_grows_old_and_does_not_come_again_and_an_idle_account_is_shut() {
    let _among = among_others();
    let cluster = Cluster::start(1);
    let rules = json!({
        "max_inactivity": "100d",
        "passwords": {"min_length": 12, "min_entropy": 40, "max_age": "90d", "history_count": 2},
    });
    let path = "/api/v1/settings/cluster?wait=enforced";
    cluster.api(0).put(path, &rules).enforced();
    let [mut used, idle, rare, mut edited] = [(); 4].map(|()| Account::create(&cluster));
    let [login, of_idle, of_rare] = [&used, &idle, &rare].map(|account| Login::new(&cluster, account, 0));
    login.clone().by_password().sftp("pwd").ok();
    let weak = cluster.api(0).put(&used.path(), &json!({"password": "abcdefghijk"}));
    let said = weak.problem(&[422]).text();
    for rule in ["11 characters", "bits of entropy"] {
        assert!(said.contains(rule), "{said}");
    }

    days_later(&cluster, 95);
    login.clone().by_password().sftp("pwd").refused();
    login.sftp("pwd").ok();
    let first = used.password.clone();
    let (second, third) = ("a Sea-worthy 7 ships phrase", "another 8 Ships phrase, longer");
    renew(&login, &first, &["abcdefghijklmnop", &first], second);
    used.change(&cluster, 0, json!({"password_must_change": true}));
    renew(&login, second, &[&first, second], third);
    assert!(of_rare.works());

    days_later(&cluster, 150);
    login.sftp("pwd").ok();
    used.password = third.to_owned();
    Login::new(&cluster, &used, 0).by_password().sftp("pwd").ok();
    assert!(!of_idle.works(), "nobody used the account for 150 days");
    assert!(
        of_rare.works(),
        "the account was used 55 days ago, just before the node stopped"
    );
    let whole = cluster.api(0).get("/api/v1/export").ok().json();
    cluster.api(0).post("/api/v1/apply?wait=enforced", &whole).enforced();
    assert!(!of_idle.works(), "a file that changes nothing has let it in again");
    // As `argosy account enable` asks for several.
    let now = cluster.api(0).get(&idle.path()).ok().json();
    let expected = json!({"kind": "account", "name": idle.name, "revision": now["revision"]});
    let meant = json!({"objects": [now], "expected": [expected]});
    cluster.api(0).post("/api/v1/apply?wait=enforced", &meant).enforced();
    assert!(of_idle.works(), "it was meant, though nothing differs");
    let of_edited = Login::new(&cluster, &edited, 0);
    assert!(!of_edited.works(), "nobody used this one either");
    edited.change(&cluster, 0, json!({"max_sessions": 5}));
    assert!(of_edited.works(), "changing the account makes it usable again");
}

/// Answers `/ca.crl` with the list that is there at that time, and else that there is nothing, for as long as the tests
/// run.
fn publisher(list: Arc<Mutex<String>>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let mut lines = BufReader::new(stream.try_clone().unwrap()).lines();
            let Some(Ok(asked)) = lines.next() else { continue };
            let header = lines.take_while(|line| line.as_ref().is_ok_and(|line| !line.is_empty()));
            assert!(header.count() > 0);
            let (status, body) = match asked.split(' ').nth(1) {
                Some("/ca.crl") => ("200 OK", list.lock().unwrap().clone()),
                _ => ("404 Not Found", String::new()),
            };
            let answer = format!(
                "HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
                body.len()
            );
            // Who has gone meanwhile is not the last who asks.
            let _ = stream.write_all(answer.as_bytes());
        }
    });
    address
}

#[test]
#[ignore = "full: waits 60 s for the next fetch"]
fn a_revocation_list_is_fetched_from_where_its_authority_publishes_it() {
    let shared = shared();
    let cluster = shared.cluster();
    let certifier = Certifier::new("Publishers");
    let (left, lost) = (certifier.certify("left", 31), certifier.certify("lost", 32));
    let published = Arc::new(Mutex::new(certifier.revoke(7, &[&left])));
    let address = publisher(published.clone());
    let tell = |name: &str, file: &str| {
        let spec = json!({"kind": "tls-client", "certificates": [certifier.pem()],
            "revocation_source": {"url": format!("http://{address}/{file}"), "interval": format!("{}s", FETCHED_EVERY.as_secs())}});
        cluster.api(0).put(&format!("/api/v1/authorities/{name}"), &spec).ok();
    };
    tell("publishers", "ca.crl");
    tell("silent", "nothing");
    let arrives = |at: usize, revoked: usize, limit: Duration| {
        eventually("the list", limit, || {
            let authority = cluster
                .api(at)
                .get("/api/v1/authorities/publishers?consistency=local")
                .ok();
            let authority = authority.json();
            match &authority["spec"]["revocation_facts"][0] {
                facts if facts["revoked"] == revoked => Ok(()),
                facts => Err(format!("it has {facts}")),
            }
        });
    };
    for at in 0..cluster.nodes.len() {
        arrives(at, 1, limits::START);
        let text = cluster.api(at).get("/metrics").text();
        for family in ["certificate_expiry_timestamp", "revocation_list_next_update"] {
            let line = format!("argosy_{family}_seconds{{authority=\"publishers\"}} ");
            assert!(text.contains(&line), "{text}");
        }
    }
    let fields = [("authority", json!("silent"))];
    eventually("the failure", limits::START, || {
        let all = (0..cluster.nodes.len()).map(|at| find(cluster, at, 58, &fields));
        all.fold(Err("no node".to_owned()), Result::or)
    });
    // The next one comes by itself, once its time has come. Until then nothing is done here: a test that must be alone need
    // not wait for this one.
    *published.lock().unwrap() = certifier.revoke(8, &[&left, &lost]);
    drop(shared);
    std::thread::sleep(FETCHED_EVERY);
    let _among = among_others();
    for at in 0..cluster.nodes.len() {
        arrives(at, 2, limits::START);
    }
    for name in ["publishers", "silent"] {
        cluster.api(0).delete(&format!("/api/v1/authorities/{name}")).ok();
    }
}
