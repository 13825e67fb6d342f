//! The `ldap` provider against OpenLDAP. The access matrix for its users is in `auth/access_matrix.rs`.

use serde_json::{Value, json};

use crate::support::background::BackgroundClient;
use crate::support::ldap::{BASE_DN, LDAP_PORT, Slapd, group_dn, put_provider, user_dn};
use crate::support::tls::TestCa;
use crate::support::{Account, Cluster, Login, Service, concurrent_guard, eventually, limits, process};
use crate::web::file_api::curl_response;

/// Starts a cluster that does not delay failed logins, and has a group for each name that mounts `/NAME`.
pub(super) fn start_cluster(nodes: usize, groups: &[&str]) -> Cluster {
    let cluster = Cluster::start(nodes);
    let put = |path: &str, spec: Value| {
        let path = format!("/api/v1/{path}?wait=enforced");
        cluster.api(0).put(&path, &spec).assert_enforced();
    };
    put("settings/cluster", json!({"login_delay": "0s"}));
    for name in groups {
        let path = format!("/{name}");
        let mount = json!({"path": path, "storage": "files", "folder": path, "grants": [{"allow": ["list"]}]});
        put(&format!("groups/{name}"), json!({"mounts": [mount]}));
    }
    cluster
}

/// Returns a password login to the first node under `name`, with the credentials of `user`.
pub(super) fn login_as(cluster: &Cluster, user: &Account, name: &str) -> Login {
    let mut login = Login::new(cluster, user, 0).with_password();
    name.clone_into(&mut login.account.name);
    login
}

/// Asserts that `login` fails, and that its event contains `expected`.
#[track_caller]
pub(super) fn assert_refused(cluster: &Cluster, login: &Login, expected: &str) {
    assert!(
        !login.succeeds(),
        "{} logged in; expected {expected}",
        login.account.name
    );
    let path = format!("/api/v1/events?type=login-failed&address={}", login.source_ip);
    let events = eventually("the event of the failed login", limits::LINE, || {
        let events = cluster.api(0).get(&path).assert_ok().text();
        if events.contains("reason_code") {
            Ok(events)
        } else {
            Err(events)
        }
    });
    assert!(events.contains(expected), "expected {expected} in {events}");
}

/// Returns the names in the user's root folder.
#[track_caller]
pub(super) fn root_names(login: &Login) -> Vec<String> {
    let output = login.sftp("ls -1").assert_ok().stdout;
    let names = output
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with("sftp>"));
    names.map(str::to_owned).collect()
}

/// Opens an SFTP session that stays idle.
pub(super) fn open_session(login: &Login) -> BackgroundClient {
    let mut client = login.spawn_python("idle.py", json!({}));
    client.expect("started");
    client
}

#[test]
fn openldap_users_log_in_until_they_are_disabled() {
    let _guard = concurrent_guard();
    let cluster = start_cluster(1, &["forged", "nested", "posix"]);
    let mut slapd = Slapd::start();
    let alice = slapd.add_user(&cluster, "alice");
    let bob = slapd.add_user(&cluster, "bob");
    slapd.add_group("inner", &[user_dn("alice"), group_dn("outer")]);
    slapd.add_group("outer", &[group_dn("inner")]);
    slapd.apply(&format!(
        "dn: cn=unix,ou=groups,{BASE_DN}\nobjectClass: posixGroup\ngidNumber: 1\nmemberUid: alice\n\n\
         dn: cn=admins,ou=people,{BASE_DN}\nobjectClass: groupOfNames\nmember: {}\n\n\
         dn: ou=remote,{BASE_DN}\nobjectClass: referral\nobjectClass: extensibleObject\nref: ldap://127.0.0.1:1/\n\n\
         dn: cn=one,{BASE_DN}\nobjectClass: inetOrgPerson\nsn: one\nuid: twin\nuserPassword: {password}\n\n\
         dn: cn=two,{BASE_DN}\nobjectClass: inetOrgPerson\nsn: two\nuid: twin\nuserPassword: {password}\n",
        user_dn("alice"),
        password = alice.password,
    ));
    let mut spec = slapd.provider_spec();
    spec["recheck_interval"] = json!("1s");
    spec["group_mappings"] = json!([
        {"external": "Outer", "groups": ["nested"]},
        {"external": "CN=unix, OU=groups, DC=example, DC=org", "groups": ["posix"]},
        {"external": "admins", "groups": ["forged"]},
    ]);
    put_provider(&cluster, "directory", &spec);
    let by_key = |user: &Account| Login::new(&cluster, user, 0);
    let by_password = |name: &str| login_as(&cluster, &alice, name);

    // Every protocol reaches the same home, whatever the case of the name.
    assert_eq!(root_names(&by_key(&alice)), ["nested", "posix"]);
    let local = alice.write_local_file(&cluster, "local", b"content");
    by_password("ALICE")
        .sftp(&format!("put {} sftp", local.display()))
        .assert_ok();
    let mut scp = by_key(&alice).openssh("scp");
    scp.arg("-O")
        .arg(&local)
        .arg(format!("{}:scp", by_key(&alice).destination()));
    process::run(scp, b"").assert_ok();
    for (kind, scheme, folder, file) in [
        ("ftps", "ftp", "", "ftp"),
        ("https", "https", "/dav", "dav"),
        ("http", "http", "/api/files/v1/tree", "api"),
    ] {
        let service = Service::create_with_tls(&cluster, kind, &json!({}));
        let url = format!(
            "{scheme}://{}{folder}/{file}",
            cluster.nodes[0].socket_addr(service.port)
        );
        let mut curl = process::command("curl");
        curl.args([
            "--fail",
            "--insecure",
            "--ssl",
            "--user",
            &format!("Alice:{}", alice.password),
            &url,
        ]);
        curl.arg("-T").arg(&local);
        process::run(curl, b"").assert_ok();
    }
    for file in ["sftp", "scp", "ftp", "dav", "api"] {
        assert_eq!(std::fs::read(alice.home.join(file)).unwrap(), b"content", "{file}");
    }
    let mut arguments = vec!["identity-provider", "test", "directory", "--user", "alice"];
    let steps = cluster.cli(0, &arguments, b"").assert_ok().stdout;
    assert!(steps.contains(&format!("member of {}", group_dn("outer"))), "{steps}");
    arguments.truncate(3);
    cluster.cli(0, &arguments, b"").assert_ok();

    // Bad input. This server would accept an empty password.
    for password in ["wrong", ""] {
        let mut login = by_password("alice");
        password.clone_into(&mut login.account.password);
        assert_refused(&cluster, &login, "wrong-password");
    }
    for name in ["nobody", "ali*", "alice)(uid=alice", "..", "../alice", "other\\alice"] {
        assert_refused(&cluster, &by_password(name), "denied");
    }
    assert_refused(&cluster, &by_password("twin"), "several entries");
    let mut other_key = by_key(&alice);
    other_key.account.key = crate::support::account::test_key(1).to_owned();
    assert_refused(&cluster, &other_key, "unknown-key");

    // Keys honor the state of the account, although they make no bind.
    for (attribute, value, refusal) in [
        ("shadowExpire", "1", Some("account-expired")),
        ("pwdAccountLockedTime", "29990101000000Z", Some("account-locked")),
        ("pwdAccountLockedTime", "20200101000000Z", None),
    ] {
        slapd.set(&user_dn("bob"), attribute, &[value]);
        match refusal {
            Some(code) => assert_refused(&cluster, &by_key(&bob), code),
            None => by_key(&bob).attempt().unwrap(),
        }
        slapd.set(&user_dn("bob"), attribute, &[]);
    }

    // A new person under a former one's name gets the folder only when an owner says so.
    slapd.apply(&format!("dn: {}\nchangetype: delete\n", user_dn("bob")));
    let namesake = slapd.add_user(&cluster, "bob");
    assert_refused(&cluster, &by_key(&namesake), "earlier user of that name");
    let reassign = ["identity-provider", "reassign", "directory", "--user", "bob"];
    cluster.cli(0, &reassign, b"").assert_ok();
    eventually("the namesake's login", limits::LINE, || by_key(&namesake).attempt());

    // An outage stops only new logins to the directory. Pooled connections do not outlive the server.
    let mut session = open_session(&by_key(&alice));
    slapd.restart();
    by_password("alice").attempt().unwrap();
    slapd.stop();
    assert_refused(&cluster, &by_password("alice"), "provider-unavailable");
    by_key(&Account::create(&cluster)).attempt().unwrap();
    session.send("list /nested");
    assert_eq!(session.expect("command")["error"], Value::Null);
    slapd.restart();
    slapd.disable("alice");
    session.expect("ended");
    assert_refused(&cluster, &by_key(&alice), "account-disabled");
    assert_refused(&cluster, &by_password("alice"), "account-disabled");

    // StartTLS and a bind template, and then a CA that did not issue the server's certificate.
    spec["servers"] = json!([format!("ldap://{}:{LDAP_PORT}", slapd.address)]);
    spec["start_tls"] = json!(true);
    spec["bind_template"] = json!(user_dn("{username}"));
    spec["bind_dn"] = Value::Null;
    spec["bind_password"] = Value::Null;
    put_provider(&cluster, "directory", &spec);
    by_password("Bob").attempt().unwrap();
    assert!(slapd.log().contains("STARTTLS"));
    assert!(!by_key(&bob).succeeds());
    assert_refused(&cluster, &by_password("nobody"), "wrong-password");
    spec["tls"]["ca_certificates"] = json!(TestCa::new("another CA").pem());
    put_provider(&cluster, "directory", &spec);
    assert_refused(&cluster, &by_password("bob"), "the TLS handshake failed");
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: waits for a server that does not respond"]
fn next_server_is_used_only_during_an_outage() {
    let _guard = concurrent_guard();
    let cluster = start_cluster(1, &[]);
    let mut first = Slapd::start();
    let second = Slapd::start();
    let alice = first.add_user(&cluster, "alice");
    second.add_user(&cluster, "alice");
    second.add_user(&cluster, "bob");
    let mut spec = first.provider_spec();
    spec["servers"] = json!([first.url(), second.url()]);
    spec["tls"]["ca_certificates"] = json!(format!("{}{}", first.ca, second.ca));
    spec["timeout"] = json!("4s");
    put_provider(&cluster, "directory", &spec);
    let login = |name: &str| login_as(&cluster, &alice, name);

    // The first server's refusals are final, although the second would accept both logins.
    first.set(&user_dn("alice"), "userPassword", &["changed"]);
    assert_refused(&cluster, &login("bob"), "unknown-account");
    assert_refused(&cluster, &login("alice"), "wrong-password");
    let connections = |slapd: &Slapd| slapd.log().matches(" TLS established").count();
    assert_eq!((connections(&first), connections(&second)), (2, 0));

    first.process.pause();
    for _ in 0..5 {
        login("alice").attempt().unwrap();
    }
    assert_eq!(connections(&second), 2, "connections are not reused");
    first.stop();
    let check = cluster
        .cli(0, &["identity-provider", "test", "directory"], b"")
        .assert_failed();
    assert!(
        check.combined().contains(&format!("{}: cannot connect", first.url())),
        "{check:?}"
    );

    second.process.pause();
    assert_refused(&cluster, &login("bob"), "did not respond in time");
    first.restart();
    eventually("the first server is used again", limits::LINE, || {
        let mut login = login("alice");
        "changed".clone_into(&mut login.account.password);
        login.attempt()
    });
}

#[test]
#[ignore = "full: starts three nodes"]
fn locks_uploads_and_sessions_of_a_directory_user_span_nodes() {
    let _guard = concurrent_guard();
    let cluster = start_cluster(3, &[]);
    let slapd = Slapd::start();
    let alice = slapd.add_user(&cluster, "alice");
    let bob = slapd.add_user(&cluster, "bob");
    let mut spec = slapd.provider_spec();
    spec["recheck_interval"] = json!("1s");
    put_provider(&cluster, "directory", &spec);
    let service = Service::create_as(&cluster, "http", &json!({}));
    let request = |name: &str, node: usize, path: &str, arguments: &[&str]| {
        let url = format!("http://{}{path}", cluster.nodes[node].socket_addr(service.port));
        curl_response(&[&["--user", &format!("{name}:{}", alice.password), &url], arguments].concat())
    };
    let header = |response: &str, name: &str| {
        let mut headers = response.lines().filter_map(|line| line.split_once(": "));
        let found = headers.find(|(key, _)| key.eq_ignore_ascii_case(name));
        found.unwrap_or_else(|| panic!("no {name} in {response}")).1.to_owned()
    };

    let body = "<lockinfo xmlns='DAV:'><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>";
    let (status, response) = request("alice", 0, "/dav/report", &["-X", "LOCK", "-d", body]);
    assert_eq!(status, 201, "{response}");
    let condition = format!("If: ({})", header(&response, "lock-token"));
    for node in 0..3 {
        let put = ["-X", "PUT", "-d", "new", "-H", &condition];
        assert_eq!(request("alice", node, "/dav/report", &put[..4]).0, 423);
        assert_eq!(request("ALICE", node, "/dav/report", &put).0, 204);
    }

    // An SFTP upload that was interrupted on one node is resumed on another.
    let content = crate::support::account::random_bytes(0, 32_768).repeat(2);
    let local = alice.write_local_file(&cluster, "local", &content);
    let mut interrupted = Login::new(&cluster, &alice, 0).openssh("sftp");
    interrupted.args(["-l", "64", "-B", "4096", "-b", "-"]);
    interrupted.arg(Login::new(&cluster, &alice, 0).destination());
    let script = alice.write_local_file(
        &cluster,
        "script",
        format!("put {} resumed\n", local.display()).as_bytes(),
    );
    let mut upload = process::Process::start_with_input("sftp", interrupted, &script, &cluster.path("sftp.log"));
    eventually("part of the upload arrives", limits::LINE, || {
        let sessions = alice.sessions(&cluster, 0);
        let is_uploading = |session: &Value| session["protocol"] == "sftp" && session["bytes_in"].as_u64() > Some(0);
        sessions
            .iter()
            .any(is_uploading)
            .then_some(())
            .ok_or_else(|| format!("{sessions:?}"))
    });
    upload.kill();
    assert!(!alice.home.join("resumed").exists());
    let other_node = Login::new(&cluster, &alice, 1);
    eventually("the upload is resumed", limits::LINE, || {
        let output = other_node.sftp(&format!("reput {} resumed", local.display()));
        output.status.success().then_some(()).ok_or_else(|| output.combined())
    });
    assert!(std::fs::read(alice.home.join("resumed")).unwrap() == content);

    spec["max_sessions"] = json!(3);
    put_provider(&cluster, "directory", &spec);
    let mut sessions = [0, 1, 2].map(|node| open_session(&Login::new(&cluster, &bob, node)));
    for node in 0..3 {
        let mut fourth = Login::new(&cluster, &bob, node);
        "BOB".clone_into(&mut fourth.account.name);
        assert!(!fourth.succeeds(), "node {node} accepted a fourth session");
    }
    slapd.apply(&format!("dn: {}\nchangetype: delete\n", user_dn("bob")));
    for session in &mut sessions {
        session.expect("ended");
    }
    cluster.assert_no_panics();
}
