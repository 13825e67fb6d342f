//! Files for the partner that their name has, and for a group, with partners as `partner create` makes them.

use std::fs;

use argosy_storage::testing::Flavor;
use serde_json::{Value, json};

use super::archive::{await_output, json_of, run, start_with};
use super::our_side::{collect, login, start_on_encrypted_bucket};
use crate::storage::matrix::start_on_bucket;
use crate::support::account::test_key;
use crate::support::administrator::Administrator;
use crate::support::{Cluster, concurrent_guard, eventually, limits, process};

#[track_caller]
fn change(cluster: &Cluster, partner: &str, spec: Value) {
    let path = format!("/api/v1/partners/{partner}?wait=enforced");
    cluster.api(0).patch(&path, &json!({ "spec": spec })).assert_enforced();
}

#[track_caller]
fn drop_file(cluster: &Cluster, folder: &str, name: &str) {
    let local = cluster.path(name);
    fs::write(&local, name).unwrap();
    run(cluster, &format!("file upload {} {folder}/", local.display())).assert_ok();
}

/// Waits until the deliveries of the file `name` by `transfer` have these destinations and states, and returns its ID.
#[track_caller]
fn await_deliveries(cluster: &Cluster, transfer: &str, name: &str, expected: &[&str]) -> String {
    eventually("the deliveries", limits::START, || {
        let file = json_of(cluster, &format!("file list --name {name}"))["files"][0].take();
        let own = file["deliveries"]
            .as_array()
            .into_iter()
            .flatten()
            .filter(|to| to["transfer"] == transfer);
        let mut found = Vec::from_iter(own.map(|to| format!("{} {}", to["destination"], to["state"]).replace('"', "")));
        found.sort();

        if found == expected {
            Ok(file["id"].as_str().unwrap().to_owned())
        } else {
            Err(file.to_string())
        }
    })
}

/// Runs the commands with which a proof says that it is verified.
fn verify(cluster: &Cluster, proof: &str) -> process::CommandOutput {
    fs::write(cluster.path("proof.txt"), proof).unwrap();
    let script = Vec::from_iter(proof.lines().filter(|line| line.starts_with("  sed "))).join(" && ");

    let mut command = process::command("sh");
    command.current_dir(cluster.path("")).args(["-c", &script]);
    process::run(command, b"")
}

#[test]
fn name_decides_the_partner_and_a_typo_delivers_nothing() {
    let _guard = concurrent_guard();
    let cluster = start_with(&["acme", "bolt"]);
    run(&cluster, "alert assign acme acme").assert_ok();
    run(&cluster, "alert assign BOLT bolt").assert_ok();
    let taken = run(&cluster, "alert assign Acme bolt").assert_failed().combined();
    assert!(taken.contains("both have the identifier"), "{taken}");

    let outgoing = json!({"spec": {"outgoing_folder": {"storage": "files", "path": "/partners/bolt/outbox"}}});
    let operator = Administrator::create(&cluster, "olga", "--role operator");
    let refusal = operator.api.patch("/api/v1/partners/bolt", &outgoing).text();
    assert!(
        refusal.contains("only an owner can change the `outgoing_folder`"),
        "{refusal}"
    );

    let source = "--regex INV_(?<code>[A-Za-z0-9]+)_.* --after archive --wait";
    run(
        &cluster,
        &format!("transfer create stars --from files:/drop --to files:/partners/*/outbox {source}"),
    )
    .assert_failed();
    run(
        &cluster,
        &format!("transfer create keyed --from files:/drop --to partner-by:name={{code}} {source}"),
    )
    .assert_ok();
    let template = "--to files:/erp --name-template {code}/outbox/{name}";
    run(
        &cluster,
        &format!("transfer create sorted --from files:/old {template} {source}"),
    )
    .assert_ok();

    drop_file(&cluster, "files:/drop", "INV_bolt_1.xml");
    drop_file(&cluster, "files:/drop", "INV_boltt_2.xml");
    drop_file(&cluster, "files:/old", "INV_boltt_3.xml");
    assert_eq!(collect(&cluster, "bolt", "outbox/INV_bolt_1.xml"), "INV_bolt_1.xml");
    await_output(
        &cluster,
        "file list --partner bolt --state collected",
        "INV_bolt_1.xml",
        true,
    );

    await_output(&cluster, "alert list --cause unknown-key", "is for boltt", true);
    await_output(&cluster, "alert list --cause failed", "belongs to none", true);
    await_deliveries(&cluster, "keyed", "INV_boltt_2", &["partner-by:name={code} waiting"]);

    // A file that replaces one that waits has its own key read.
    let local = cluster.path("INV_boltt_2.xml");
    fs::write(&local, "corrected").unwrap();
    run(
        &cluster,
        &format!("file upload --replace {} files:/drop/", local.display()),
    )
    .assert_ok();
    let id = eventually("the key of the new file", limits::START, || {
        let file = json_of(&cluster, "file list --name INV_boltt_2")["files"][0].take();
        let is_read = file["size"] == 9 && file["reason"].as_str().is_some_and(|reason| reason.contains("boltt"));
        is_read
            .then(|| file["id"].as_str().unwrap().to_owned())
            .ok_or(file.to_string())
    });

    run(&cluster, "partner pause bolt").assert_ok();
    run(&cluster, "alert assign boltt bolt").assert_ok();
    await_output(&cluster, &format!("file show {id}"), "argosy partner resume bolt", true);
    run(&cluster, "partner resume bolt").assert_ok();
    assert_eq!(collect(&cluster, "bolt", "outbox/INV_boltt_2.xml"), "corrected");
    await_output(&cluster, "alert list --cause unknown-key", "no alerts", true);

    // A resend does not follow an identifier to another partner.
    change(&cluster, "bolt", json!({"identifiers": ["BOLT"]}));
    run(&cluster, "alert assign boltt acme").assert_ok();
    await_output(&cluster, &format!("file show {id}"), "archived", true);
    run(&cluster, &format!("file resend {id}")).assert_ok();
    await_output(&cluster, &format!("file show {id}"), "its key now names `acme`", true);

    // The file of one partner reaches no other.
    let forward =
        "transfer create forward --from files:/erp/acme/inbox --to partner-by:name={stem} --after archive --wait";
    run(&cluster, forward).assert_ok();
    super::our_side::upload(&cluster, "acme", "inbox/bolt.txt", "secret");
    await_output(
        &cluster,
        "file list --state failed",
        "shares no files with `bolt`",
        true,
    );
}

#[test]
#[ignore = "full: slow"]
fn group_does_not_wait_for_one_partner_and_each_gets_a_proof() {
    let _guard = concurrent_guard();
    let cluster = start_on_encrypted_bucket("group");
    let key = test_key(0).with_extension("pub");
    for name in ["acme", "bolt", "cato", "dune", "late"] {
        run(
            &cluster,
            &format!("partner create {name} --key-file {} --wait", key.display()),
        )
        .assert_ok();
    }
    change(
        &cluster,
        "acme",
        json!({"partner_groups": ["dealers"], "quota_size": "1"}),
    );
    change(&cluster, "bolt", json!({"partner_groups": ["dealers"], "paused": true}));
    change(&cluster, "cato", json!({"partner_groups": ["dealers"]}));
    change(&cluster, "dune", json!({"partner_groups": ["dealers"]}));

    let create = "transfer create prices --from bucket:/prices --to partner-group:dealers --after archive --retry-max-attempts 1 --wait";
    run(&cluster, create).assert_ok();
    drop_file(&cluster, "bucket:/prices", "prices.csv");
    assert_eq!(collect(&cluster, "cato", "outbox/prices.csv"), "prices.csv");

    let await_states = |states: [&str; 4]| {
        let names = ["acme", "bolt", "cato", "dune"].iter().zip(states);
        let expected = Vec::from_iter(names.map(|(name, state)| format!("partner-group:dealers/{name} {state}")));
        await_deliveries(
            &cluster,
            "prices",
            "prices.csv",
            &Vec::from_iter(expected.iter().map(String::as_str)),
        )
    };
    let id = await_states(["failed", "waiting", "collected", "delivered"]);
    let file = json_of(&cluster, &format!("file show {id}"));
    let reason_of = |partner: &str| {
        let mut deliveries = file["deliveries"].as_array().unwrap().iter();
        deliveries.find(|to| to["recipient"] == partner).unwrap()["reason"].to_string()
    };
    assert!(reason_of("acme").contains("quota"), "{file}");
    assert_eq!(reason_of("bolt"), r#""partner `bolt` is paused""#);
    await_output(
        &cluster,
        "alert list",
        "2 partners do not have the file, such as `acme`",
        true,
    );

    change(&cluster, "late", json!({"partner_groups": ["dealers"]}));
    change(&cluster, "acme", json!({"quota_size": null}));
    await_output(&cluster, "quota list", "/partners/acme", false);
    run(&cluster, &format!("file retry {id}")).assert_ok();
    await_states(["delivered", "waiting", "collected", "delivered"]);
    run(&cluster, "partner resume bolt").assert_ok();
    await_states(["delivered", "delivered", "collected", "delivered"]);
    await_output(&cluster, &format!("file show {id}"), "archived", true);

    let queued = run(&cluster, "file resend --direction out --partner cato --since 1h --yes").assert_ok();
    assert!(
        queued.stdout.contains("for partner-group:dealers/cato;"),
        "{}",
        queued.stdout
    );
    assert_eq!(collect(&cluster, "cato", "outbox/prices.csv"), "prices.csv");
    await_states(["delivered", "delivered", "collected", "delivered"]);
    login(&cluster, "late").sftp("ls outbox/prices.csv").assert_failed();

    let proof = run(&cluster, &format!("file proof {id} --partner cato"))
        .assert_ok()
        .stdout;
    assert!(proof.contains(" by cato") && !proof.contains("dune"), "{proof}");
    let verified = verify(&cluster, &proof).assert_ok().combined();
    let fingerprint = verified.split_whitespace().last().unwrap();
    assert!(
        run(&cluster, "partner sheet cato").combined().contains(fingerprint),
        "{verified}"
    );
    verify(&cluster, &proof.replace("prices.csv", "other.csv")).assert_failed();
    run(&cluster, &format!("file proof {id} --partner late")).assert_failed();
}

#[test]
#[ignore = "full: slow"]
fn changed_group_neither_repeats_nor_drops_a_file() {
    let _guard = concurrent_guard();
    let cluster = start_with(&["acme", "bolt"]);
    change(&cluster, "acme", json!({"partner_groups": ["old", "new"]}));
    change(
        &cluster,
        "bolt",
        json!({"partner_groups": ["old", "new", "few"], "paused": true}),
    );
    for group in ["old", "few"] {
        let create =
            format!("transfer create {group} --from files:/{group} --to partner-group:{group} --after archive --wait");
        run(&cluster, &create).assert_ok();
        drop_file(&cluster, &format!("files:/{group}"), &format!("{group}.csv"));
    }
    let states = ["partner-group:old/acme delivered", "partner-group:old/bolt waiting"];
    let id = await_deliveries(&cluster, "old", "old.csv", &states);
    await_deliveries(&cluster, "few", "few.csv", &["partner-group:few/bolt waiting"]);
    await_output(&cluster, &format!("file show {id}"), "argosy partner resume bolt", true);

    run(&cluster, "transfer set old --to partner-group:new --wait").assert_ok();
    change(&cluster, "bolt", json!({"partner_groups": ["old", "new"]}));
    run(&cluster, "partner resume bolt").assert_ok();
    let states = ["partner-group:new/bolt delivered", "partner-group:old/acme delivered"];
    await_deliveries(&cluster, "old", "old.csv", &states);
    await_output(
        &cluster,
        "alert list --cause failed",
        "have all left the group `few`",
        true,
    );

    let proof = run(&cluster, &format!("file proof {id} --partner acme"))
        .assert_ok()
        .stdout;
    assert_eq!(proof.matches("Handed on:").count(), 1, "{proof}");
}

#[test]
#[ignore = "full: slow"]
fn renamed_file_is_delivered_once_all_partners_have_it() {
    let _guard = concurrent_guard();
    let cluster = start_with(&["acme", "bolt"]);
    change(&cluster, "acme", json!({"partner_groups": ["all"]}));
    change(&cluster, "bolt", json!({"partner_groups": ["all"], "paused": true}));
    let create = "transfer create prices --from files:/prices --to partner-group:all --after archive --wait";
    run(&cluster, create).assert_ok();

    drop_file(&cluster, "files:/prices", "draft.csv");
    let states = ["partner-group:all/acme delivered", "partner-group:all/bolt waiting"];
    let id = await_deliveries(&cluster, "prices", "draft.csv", &states);
    run(&cluster, "file rename files:/prices/draft.csv final.csv").assert_ok();
    run(&cluster, "partner resume bolt").assert_ok();

    let states = ["partner-group:all/acme delivered", "partner-group:all/bolt delivered"];
    await_deliveries(&cluster, "prices", "final.csv", &states);
    assert_eq!(collect(&cluster, "bolt", "outbox/final.csv"), "draft.csv");
    assert_eq!(collect(&cluster, "acme", "outbox/draft.csv"), "draft.csv");
    await_output(&cluster, "file list --state collected", &id, true);
    await_output(&cluster, "alert list", "no alerts", true);

    // The proof for a partner outlasts it, and a successor of its name does not inherit it.
    let deliveries = || {
        let proof = run(&cluster, &format!("file proof {id} --partner bolt"))
            .assert_ok()
            .stdout;
        let facts = proof.lines().take_while(|line| !line.starts_with("Issued"));
        Vec::from_iter(facts.map(str::to_owned))
    };
    let before = deliveries();
    assert!(before.iter().any(|line| line.ends_with(" by bolt")), "{before:?}");
    run(&cluster, "partner delete bolt --yes").assert_ok();
    assert_eq!(deliveries(), before);

    eventually("the name to be free", limits::START, || {
        let output = run(&cluster, "partner create bolt --via login --wait");
        output.status.success().then_some(()).ok_or_else(|| output.combined())
    });
    let inherited = run(&cluster, &format!("file proof {id} --partner bolt")).combined();
    assert!(!inherited.contains("/partners/bolt/outbox"), "{inherited}");
}

/// Routes by content and to a group in a tenant, while a partner outside it has the same identifier and group.
fn assert_routes_within_a_tenant(cluster: &Cluster, storage: &str, attachment_bytes: usize) {
    let key = test_key(0).with_extension("pub");
    run(cluster, &format!("tenant create sales --folder {storage}:/sales")).assert_ok();
    for (name, identifier) in [("sales.acme", "1"), ("sales.bolt", "2"), ("outsider", "1")] {
        let tenant = if name == "outsider" { "" } else { "--tenant sales" };
        let create = format!("partner create {name} {tenant} --key-file {} --wait", key.display());
        run(cluster, &create).assert_ok();
        change(
            cluster,
            name,
            json!({"identifiers": [identifier], "partner_groups": ["all"]}),
        );
    }

    let operator = Administrator::create(cluster, "sam", "--role operator --tenant sales");
    for (name, to) in [("invoices", "partner-by:xml=Buyer/ID"), ("prices", "partner-group:all")] {
        let create = format!("transfer create sales.{name} --tenant sales --from {storage}:/sales/{name} --to {to}");
        run(cluster, &format!("{create} --after archive --wait")).assert_ok();
    }

    let attachment = format!("<Attachment>{}</Attachment>", "A".repeat(attachment_bytes));
    let invoice = format!("<Invoice>{attachment}<Buyer><ID>1</ID></Buyer></Invoice>");
    let mixed = format!("<Invoices><Buyer><ID>1</ID></Buyer>{attachment}<Buyer><ID>2</ID></Buyer></Invoices>");
    for (name, content) in [("invoice.xml", &invoice), ("mixed.xml", &mixed)] {
        let local = cluster.path(name);
        fs::write(&local, content).unwrap();
        run(
            cluster,
            &format!("file upload {} {storage}:/sales/invoices/", local.display()),
        )
        .assert_ok();
    }
    drop_file(cluster, &format!("{storage}:/sales/prices"), "prices.csv");

    assert!(collect(cluster, "sales.acme", "outbox/invoice.xml") == invoice);
    await_output(cluster, "alert list --cause failed", "is for two partners", true);
    for partner in ["sales.acme", "sales.bolt"] {
        assert_eq!(collect(cluster, partner, "outbox/prices.csv"), "prices.csv");
    }

    let states = ["acme", "bolt"].map(|name| format!("partner-group:all/sales.{name} collected"));
    let id = await_deliveries(
        cluster,
        "sales.prices",
        "prices.csv",
        &states.each_ref().map(String::as_str),
    );
    let proof = operator
        .api
        .get(&format!("/api/v1/files/{id}/proof?partner=sales.bolt"))
        .assert_ok()
        .text();
    assert!(
        proof.contains(" by sales.bolt") && !proof.contains("sales.acme"),
        "{proof}"
    );

    for partner in ["sales.acme", "sales.bolt", "outsider"] {
        let listing = login(cluster, partner).sftp("ls outbox").assert_ok().stdout;
        assert!(!listing.contains("outbox/"), "{partner}: {listing}");
    }
}

#[test]
#[ignore = "full: slow"]
fn files_stay_within_their_tenant_on_an_encrypted_bucket() {
    let _guard = concurrent_guard();
    assert_routes_within_a_tenant(&start_on_encrypted_bucket("routed-tenant"), "bucket", 100_000);
}

#[test]
#[ignore = "full: large files"]
fn key_is_found_at_the_end_of_a_large_invoice() {
    let _guard = concurrent_guard();
    assert_routes_within_a_tenant(&Cluster::start(1), "files", 50 << 20);
}

#[test]
#[ignore = "full: three nodes and an object store"]
fn files_reach_their_partners_on_encrypted_garage() {
    let _guard = concurrent_guard();
    let mut cluster = start_on_bucket(Flavor::Garage);
    cluster.encrypt("files");
    assert_routes_within_a_tenant(&cluster, "files", 100_000);
}
