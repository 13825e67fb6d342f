//! Changing the steps of a transfer on its page.

use std::fs;
use std::time::Duration;

use regex::Regex;
use serde_json::json;

use super::{Client, Console};
use crate::support::gnupg::GnuPg;
use crate::support::{Account, Cluster, concurrent_guard, eventually};

#[test]
#[ignore = "full: a browser and gpg"]
fn add_openpgp_to_a_transfer() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    fs::create_dir_all(account.home.join("in")).unwrap();
    let bank = GnuPg::create();
    bank.run("gpg --passphrase '' --quick-generate-key bank@example.org future-default default never");
    bank.run("gpg --armor --export > bank.asc");
    let transfer = json!({
        "partner": "bank",
        "source": { "storage": "files", "path": format!("/{}/in", account.name), "stable_for": "0s" },
        "destinations": [{ "storage": "files", "path": format!("/{}/out", account.name) }],
        "trigger": { "manual": true },
    });
    let api = cluster.api(0);
    api.put("/api/v1/partners/bank", &json!({})).assert_ok();
    api.put("/api/v1/transfers/payments", &transfer).assert_ok();
    fs::write(account.home.join("in/pay.csv"), "100 EUR").unwrap();

    let mut console = Console::sign_in(&cluster, "owner");
    console.click_text("Transfers");
    console.wait_for_text("New transfer");
    for text in ["payments", "Add a step", "Encrypt with OpenPGP"] {
        console.click_text(text);
    }
    console.wait_for_text("Partner’s public key");
    console.find("button", "Choose file");
    console.pick_files("[data-found]", &[&bank.home.path().join("bank.asc")]);
    console.wait_until(
        "document.getElementById('public_key').value !== '' && !document.querySelector('[aria-busy=true]')",
    );
    console.assert_accessible();
    console.screenshots("add-openpgp");
    console.click_text("Review and save");
    console.click_text("Save");
    console.wait_for_text("Add a step");
    console.wait_for_text("for bank");
    console.assert_accessible();
    console.screenshots("route");
    console.click_text("Run now");

    let message = eventually("the encrypted file", Duration::from_secs(60), || {
        fs::read(account.home.join("out/pay.csv.pgp")).map_err(|error| error.to_string())
    });
    fs::write(bank.home.path().join("pay.pgp"), message).unwrap();
    assert_eq!(bank.run("gpg --decrypt pay.pgp"), "100 EUR");
    assert_eq!(api.get("/api/v1/pgp-keys/bank").json()["spec"]["partner"], "bank");
}

#[test]
#[ignore = "full: slow"]
fn changing_steps_keeps_secrets_and_other_fields() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    let steps = json!([{ "type": "unzip", "password": "a secret" }]);
    let transfer = json!({
        "paused": true,
        "parallel": 7,
        "source": { "storage": "files", "path": format!("/{}/in", account.name) },
        "steps": steps,
        "destinations": [{ "storage": "files", "path": format!("/{}/out", account.name), "steps": steps }],
    });
    cluster.api(0).put("/api/v1/transfers/t", &transfer).assert_ok();
    let read = || cluster.api(0).get("/api/v1/transfers/t").json();
    let owner = Client::sign_in(&cluster, "owner");
    let confirmation = Regex::new(r#"name="confirm" value="(\w+)""#).unwrap();
    let path = "/console/transfers/t/steps";
    let original = read();
    for (to, pointer) in [("", "/spec/steps"), ("0", "/spec/destinations/0/steps")] {
        let save = |fields: &[(&str, &str)]| {
            let revision = read()["revision"].to_string();
            let mut form = vec![("revision", revision.as_str()), ("to", to)];
            form.extend_from_slice(fields);
            let review = owner.post(path, &form).text();
            let found = confirmation.captures(&review).expect(&review);
            form.push(("confirm", &found[1]));
            assert!(owner.post(path, &form).status < 400);
            read().pointer(pointer).unwrap().clone()
        };
        let draft = r#"{"type":"convert"}"#;
        save(&[("type", "convert"), ("draft", draft), ("spec.line_ending", "lf")]);
        save(&[("step", "1"), ("draft", draft), ("spec.line_ending", "crlf")]);
        let moved = save(&[("step", "1"), ("operation", "earlier")]);
        assert_eq!(moved[0]["line_ending"], "crlf");
        assert_eq!(moved[1]["password_set"], true);
        save(&[("step", "0"), ("operation", "remove")]);
    }
    let stale = original["revision"].to_string();
    let form = [("revision", stale.as_str()), ("step", "0"), ("operation", "remove")];
    assert!(!confirmation.is_match(&owner.post(path, &form).assert_ok().text()));
    assert_eq!(read()["spec"], original["spec"]);
}
