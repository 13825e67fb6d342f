//! The creation of a partner with all its objects, and its sheet.

use std::time::Duration;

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
