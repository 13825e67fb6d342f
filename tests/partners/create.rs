//! The creation of a partner with all its objects, and its sheet.

use std::time::Duration;

use argosy_remote::testing::ftp::{FtpServer, Program};
use serde_json::json;

use crate::support::{Account, Login, eventually, shared_cluster};

#[test]
fn repeated_request_creates_a_drop_box_once_and_replaces_nothing() {
    let cluster = shared_cluster();
    let mut partner = Account::new(&cluster);
    let path = format!("/api/v1/partners/{}/onboarding?wait=enforced", partner.name);
    let answers = json!({"login": "password", "direction": "in", "spec": {"notes": "pays late"}});
    let send = || {
        let headers = [("Idempotency-Key", "6f6e626f617264696e672d6f6e636521")];
        let response = cluster
            .api(0)
            .request("POST", &path, &headers, answers.to_string().as_bytes());
        response.unwrap().assert_ok().json()
    };
    let first = send();
    let second = send();
    assert_eq!(second["revision"], first["revision"]);
    assert!(second["password"].is_null());
    assert!(!first["sheet"].to_string().contains("pays late"));
    assert_eq!(cluster.api(0).post(&path, &answers).json()["exists"], true);

    // The node may have failed before it created the folders.
    let home = cluster.path("files/partners").join(&partner.name);
    std::fs::remove_dir(home.join("inbox")).unwrap();

    partner.password = first["password"].as_str().unwrap().to_owned();
    let file = partner.write_local_file(&cluster, "order", b"order");
    let login = Login::new(&cluster, &partner, 1).with_password();
    login
        .sftp(&format!("put {} inbox/order.csv", file.display()))
        .assert_ok();

    let staff = Account::create(&cluster);
    let taken = format!("/api/v1/partners/{}", staff.name);
    let refused = cluster.api(0).post(&format!("{taken}/onboarding"), &answers);
    assert_eq!(refused.json()["field"], "name");
    cluster.api(0).get(&taken).assert_problem(&[404]);
}

#[test]
fn push_needs_a_confirmed_host_key_and_logs_in_with_the_key_on_the_sheet() {
    let cluster = shared_cluster();
    let mut remote = Account::create(&cluster);
    let name = Account::new(&cluster).name.clone();
    let server = Login::new(&cluster, &remote, 1).server;
    let run = |line: &str| cluster.cli(0, &Vec::from_iter(line.split(' ')), b"");
    let create = format!(
        "partner create {name} --server-url sftp://{}@{server} --direction out",
        remote.name
    );
    let refusal = run(&create).assert_failed().combined();
    let fingerprint = refusal.split_whitespace().find(|word| word.starts_with("SHA256:"));
    let create = format!("{create} --host-key {}", fingerprint.expect(&refusal));
    let refusal = run(&format!("{create} --schedule nightly")).assert_failed().combined();
    assert!(refusal.contains("--schedule"), "{refusal}");

    // Otherwise its first logins would fail.
    let sheet = run(&format!("{create} --enabled false")).assert_ok().stdout;
    let key = run(&format!("partner sheet {name} --ssh-key")).assert_ok().stdout;
    assert!(sheet.contains(key.trim()), "{sheet}");
    remote.update(&cluster, 0, json!({"keys": [key.trim()]}));
    let outbox = cluster.path("files").join("partners").join(&name).join("outbox");
    std::fs::write(outbox.join("pay.csv"), "pay").unwrap();
    run(&format!("transfer set {name}-out --stable-for 0s --interval 200ms")).assert_ok();
    run(&format!("partner enable {name}")).assert_ok();
    let content = eventually("the delivery", Duration::from_secs(60), || {
        remote.read_file("pay.csv").ok_or_else(|| "no file".to_owned())
    });
    assert_eq!(content, b"pay");
    run(&format!("transfer delete {name}-out")).assert_ok();
    run(&format!("storage delete {name}")).assert_ok();
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn as2_server_needs_a_confirmed_certificate() {
    let _guard = crate::support::concurrent_guard();
    let cluster = crate::support::Cluster::start(1);
    let mut openssl = crate::support::process::command("openssl");
    openssl.args("req -x509 -newkey rsa:2048 -nodes -keyout /dev/null -subj /CN=initech".split(' '));
    let certificate = crate::support::process::run(openssl, b"").assert_ok().stdout;
    let run = |line: &str| cluster.cli(0, &Vec::from_iter(line.split(' ')), certificate.as_bytes());

    // No system trusts the CA of the admin API.
    let server = cluster.nodes[0].socket_addr(crate::support::cluster::ADMIN_PORT);
    let create = format!(
        "partner create initech --via as2 --direction out --as2-local-name US --as2-partner-name THEM \
         --as2-partner-certificate-file - --as2-url https://{server}/as2"
    );

    let refusal = run(&create).assert_failed().combined();
    let fingerprint = refusal
        .split_whitespace()
        .find(|word| word.len() == 64)
        .expect(&refusal);
    run(&format!("{create} --pinned-certificate {fingerprint}")).assert_ok();

    let partner = cluster.api(0).get("/api/v1/partners/initech").json();
    assert_eq!(partner["spec"]["as2"]["tls"]["pinned_certificates"][0], fingerprint);
}

#[test]
fn self_signed_server_needs_a_confirmed_certificate() {
    let cluster = shared_cluster();
    let server = FtpServer::start(Program::Vsftpd, false);
    let name = Account::new(&cluster).name.clone();
    let run = |line: &str| cluster.cli(0, &Vec::from_iter(line.split(' ')), b"");
    let url = format!("ftpes://127.0.0.1:{}/files", server.port);
    let create = format!("partner create {name} --server-url {url} --direction out");

    let refusal = run(&create).assert_failed().combined();
    let fingerprint = refusal.split_whitespace().find(|word| word.len() == 64);
    let pin = format!("--pinned-certificate {}", fingerprint.expect(&refusal));
    run(&format!("{create} {pin}")).assert_ok();
    run(&format!("storage test {name} --write")).assert_ok();

    run(&format!("storage set {name} --pinned-certificate {}", "00".repeat(32))).assert_ok();
    let report = run(&format!("storage test {name}")).assert_failed().combined();
    assert!(report.contains(&pin), "{report}");

    run(&format!("transfer delete {name}-out")).assert_ok();
    run(&format!("storage delete {name}")).assert_ok();
}

#[test]
fn files_that_were_left_in_a_source_are_not_sent_to_a_new_partner() {
    let cluster = shared_cluster();
    let name = Account::new(&cluster).name.clone();
    let source = cluster.path("files").join(format!("for-{name}"));
    std::fs::create_dir(&source).unwrap();
    std::fs::write(source.join("old.csv"), "old").unwrap();
    let answers = json!({"via": "login", "direction": "out", "send_from": format!("/for-{name}")});
    let created = cluster
        .api(0)
        .post(&format!("/api/v1/partners/{name}/onboarding"), &answers);
    let warnings = created.assert_ok().json()["warnings"].to_string();
    assert!(
        warnings.contains("undelivered files of an earlier partner"),
        "{warnings}"
    );
    let transfer = format!("/api/v1/transfers/{name}-out");
    assert_eq!(cluster.api(0).get(&transfer).json()["spec"]["paused"], true);
    cluster.api(0).delete(&transfer).assert_ok();
}

#[test]
fn one_change_creates_the_folders_of_many_accounts() {
    let cluster = shared_cluster();
    let name = Account::new(&cluster).name.clone();
    let mut objects = vec![json!({"kind": "partner", "name": name, "spec": {}})];
    let grants = Vec::from_iter((0..8).map(|number| json!({"path": format!("/{number}"), "allow": ["list"]})));
    for number in 0..5 {
        let home = json!({"storage": "files", "folder": format!("/{name}/{number}"), "grants": grants});
        let spec = json!({"partner": name, "home": home});
        objects.push(json!({"kind": "account", "name": format!("{name}-{number}"), "spec": spec}));
    }
    cluster
        .api(0)
        .post("/api/v1/apply", &json!({"objects": objects}))
        .assert_ok();
    assert!(cluster.path("files").join(&name).join("4/7").is_dir());
}
