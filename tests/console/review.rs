//! What a review says about a change, and tests before saving.

use serde_json::{Value, json};

use super::resources::object;
use super::{Client, Console, PASSWORD};
use crate::support::{Cluster, concurrent_guard, eventually, limits};

fn put(cluster: &Cluster, path: &str, spec: Value) {
    cluster.api(0).put(&format!("/api/v1/{path}"), &spec).assert_ok();
}

/// Starts a node with the accounts `acme` and `bolt` in the group `partners`, which denies reading keys.
fn start() -> Cluster {
    let cluster = Cluster::start(1);
    cluster.create_storage("files", "relaxed");
    put(&cluster, "groups/extra", json!({}));
    put(
        &cluster,
        "groups/partners",
        json!({"groups": ["extra"], "grants": [{"path": "/outbox", "allow": ["read"]}, {"glob": "/outbox/*.key", "deny": ["read"]}]}),
    );
    for name in ["acme", "bolt"] {
        let grants =
            json!([{"path": "/", "allow": ["list"]}, {"path": "/inbox", "allow": ["list", "write", "rename"]}]);
        put(
            &cluster,
            &format!("accounts/{name}"),
            json!({"groups": ["partners"], "allowed_networks": ["10.0.0.0/8"], "home": {"storage": "files", "folder": format!("/partners/{name}"), "grants": grants}}),
        );
    }
    cluster
}

#[test]
#[ignore = "full: tries every combination"]
fn dry_run_marks_every_way_to_widen_access() {
    let _guard = concurrent_guard();
    let cluster = start();
    put(
        &cluster,
        "settings/cluster",
        json!({"mfa": {"required_for_administrators": true, "required_for": [{"groups": ["partners"]}]}}),
    );
    put(&cluster, "administrators/ann", json!({"role": "viewer"}));
    put(
        &cluster,
        "identity-providers/corp",
        json!({"type": "http", "url": "https://127.0.0.1:1/", "allow_private_network": true, "allowed_groups": ["staff"], "home": {"storage": "files", "folder": "/corp/{username}"}, "group_mappings": [{"external": "buyers", "groups": ["partners"]}]}),
    );
    let cli = |line: &str| cluster.cli(0, &Vec::from_iter(line.split(' ')), b"").assert_ok().stdout;
    put(
        &cluster,
        "storages/vault",
        json!({"root": "/missing/vault", "restricted": true}),
    );
    put(
        &cluster,
        "groups/secrecy",
        json!({"grants": [{"glob": "/secret/**", "deny": ["read"]}]}),
    );
    put(
        &cluster,
        "groups/tables",
        json!({"grants": [{"glob": "/**/*.csv", "allow": ["read"]}]}),
    );
    cli("group member add secrecy bolt");
    cli("group member add tables bolt");
    let before = cli("history");
    #[rustfmt::skip]
    let cases = [
        ("account grant add acme --path /inbox --allow read", "widens access, and affects 1 account|+ can now download from /inbox"),
        ("account grant add acme --path /outbox --allow read", "+ can now download from /outbox (paths that match /outbox/*.key)"),
        ("group grant add extra --path /inbox --allow delete", "2 accounts|acme|bolt|users of corp in buyers|+ can now delete files in /inbox"),
        ("group mount add partners --path /own --storage files --folder /own/{username} --allow read", "acme and bolt|reach files:/own/{username} through /own"),
        ("group member remove partners acme", "+ can now log in without a second factor|- can no longer download from /outbox"),
        ("group set partners --share-allow downloads", "+ can now share files"),
        ("account set acme --allowed-network 10.1.0.0/16", "narrows|- can now only log in from 10.1.0.0/16"),
        ("account set acme --allowed-network 192.0.2.0/24", "+ can now log in from 192.0.2.0/24"),
        ("account set acme --allowed-network any", "+ can now log in from any address"),
        ("account set acme --allowed-network none", "narrows|- can no longer log in from any address"),
        ("account set acme --home-folder /partners/bolt --adopt-files", "+ can now reach files:/partners/bolt|gives access to the files of account `bolt`"),
        ("account create all --home-storage files --home-folder / --adopt-files", "no access -> full access|gives access to the files of"),
        ("account delete acme", "narrows|- can no longer log in"),
        ("storage set files --read-only true", "2 accounts|- can no longer upload to /inbox"),
        ("administrator set ann --role owner", "+ can now administer the cluster as owner"),
        ("administrator token create job --administrator ann", "+ can now act as its administrator"),
        ("identity-provider set corp --url https://127.0.0.1:2/", "+ may now admit other users"),
        ("account set acme --share-max-lifetime 300d", "+ can now keep links"),
        ("storage set vault --restricted false", "+ can now be mounted"),
        ("settings set --mfa-required-for-administrators false", "+ administrators no longer need"),
        ("account grant add bolt --path /outbox --allow write", "other permissions also apply to /outbox"),
        ("group member remove secrecy bolt", "+ can now download from / (some paths that match /secret/**)"),
        ("identity-provider set corp --allowed-group guests", "+ can now log in as members of guests"),
    ];
    for (line, expected) in cases {
        let output = cli(&format!("{line} --dry-run"));
        assert!(
            expected.split('|').all(|part| output.contains(part)),
            "{line}: {output}"
        );
    }
    assert!(!cli("group set partners --description x --dry-run").contains("access"));
    assert_eq!(cli("history"), before);

    let revision = object(&cluster, "accounts/acme")["revision"].take();
    cli(cases[0].0);
    assert!(cli(&format!("history diff account acme {revision}")).contains("+ can now download from /inbox"));
}

#[test]
#[ignore = "full: slow"]
fn irreversible_step_needs_the_name_and_a_backup_and_has_no_undo() {
    let _guard = concurrent_guard();
    let cluster = start();
    let client = Client::sign_in(&cluster, "owner");
    let offers_undo = |path: &str| {
        let revision = object(&cluster, path)["revision"].take();
        client
            .get(&format!("/console/changes/{revision}/undo"))
            .assert_ok()
            .text()
            .contains("Undo")
    };
    assert!(offers_undo("accounts/bolt"));
    cluster
        .cli(0, &["storage", "set", "files", "--encryption-enabled", "true"], b"")
        .assert_ok();
    assert!(!offers_undo("storages/files"));

    // The key does not exist, so the status 404 shows that the request has reached the API.
    let destroy = |typed: &str| client.post("/console/storage-keys/old/destroy", &[("typed_name", typed)]);
    assert!(destroy("old").text().contains("needs a backup"));
    client
        .post("/console/backup", &[("passphrase", PASSWORD), ("repeated", PASSWORD)])
        .assert_ok();
    eventually("the backup counts", limits::LINE, || {
        let response = destroy("old");
        (response.status == 404).then_some(()).ok_or(response.text())
    });
    assert!(destroy("other").text().contains("does not match"));
}

#[test]
#[ignore = "full: tries every combination"]
fn review_shows_findings() {
    let _guard = concurrent_guard();
    let cluster = start();
    put(&cluster, "scripts/check", json!({"source": "#!/bin/sh\n"}));
    put(&cluster, "scanners/check", json!({"type": "script", "script": "check"}));
    let mut console = Console::sign_in(&cluster, "owner");

    // The row of /inbox still says "Upload only", and must not inherit the full access of its parent.
    console.open("/console/resources/accounts/acme");
    console.click_text("Folders");
    console.fill("Access", "Full");
    console.click_text("Review and save");
    console.wait_for_text("widens access, and affects 1 account");
    console.wait_for_text("can now download from / Wider");
    assert_eq!(
        console.evaluate("document.querySelector('.access').innerText.includes('/inbox')"),
        false
    );
    console.assert_accessible();
    console.click_text("Cancel");
    console.click_text("Add permission");
    console.wait_until("document.getElementById('spec.home.grants.2.path')");
    console.click("[name='spec.home.grants.2.path']");
    console.type_text("/reports");
    for text in ["Review and save", "Save"] {
        console.click_text(text);
    }
    console.wait_for_text("Applied on");
    assert!(cluster.path("files/partners/acme/reports").is_dir());
    console.click_text("Undo");
    console.wait_for_text("Undo change");
    console.evaluate("window.isOldPage = true");
    console.click_text("Undo");
    console.wait_until("!window.isOldPage");
    assert!(object(&cluster, "accounts/acme")["spec"]["home"]["grants"][2].is_null());
    put(
        &cluster,
        "transfers/sweep",
        json!({"paused": true, "source": {"storage": "files", "path": "/in", "recursive": true}, "destinations": [{"storage": "files", "path": "/out"}], "after": "delete"}),
    );

    #[rustfmt::skip]
    let cases = [
        ("groups/partners?sharing.allow=all", "affects 2 accounts"),
        ("accounts/new?name=a&home.folder=/partners&allow_nested_homes=true", "gives access to the files of account acme"),
        ("transfers/new?name=t&source.storage=files&source.path=/acme/inbox&destinations.0.storage=files&destinations.0.path=/erp", "files:/acme/inbox does not exist"),
        ("identity-providers/new?name=p&type=http&url=https://example.org/&home.$on=false", "gives its users no home"),
        ("transfers/new?name=t&source.storage=files&source.path=/in/a&destinations.0.storage=files&destinations.0.path=/erp", "may take the same files"),
        ("scanners/check?max_size=1MiB", "uploads larger than 1MiB"),
        ("scanners/new?name=s&address=127.0.0.1:1", "has just failed its test"),
        ("storages/files?scanner=check", "will not run the script check, so every scan"),
    ];
    for (form, warning) in cases {
        console.open_and_edit(&format!("/console/resources/{form}"));
        console.click_text("Review and save");
        console.wait_for_text(warning);
    }
    console.click_text("Save");
    console.wait_for_text("Applied on");
    console.wait_for_text("will not run the script");

    console.open("/console/partners/new");
    console.fill("Name", "cole");
    console.click_text("The partner’s folder");
    console.fill("Folder on the storage", "/partners");
    console.click_text("Generated password");
    console.click_text("Review");
    console.wait_until("document.querySelector('#folder').validationMessage.includes('would contain the home')");
    assert_eq!(console.page_errors(), [""; 0]);
}

#[test]
#[ignore = "full: starts Chromium"]
fn failed_tests_and_unused_storages_leave_the_cluster_healthy() {
    let _guard = concurrent_guard();
    let cluster = start();
    let mut console = Console::sign_in(&cluster, "owner");
    let revision = object(&cluster, "history")["entries"][0].take();
    for (form, result) in [
        ("storages/files", "The test succeeded"),
        ("storages/files?root=/missing/folder", "The test failed"),
        ("scanners/new?name=s&address=127.0.0.1:1", "Connection refused"),
        (
            "smtp-servers/new?name=m&host=127.0.0.1&port=1&from=a@example.org",
            "Connection refused",
        ),
        (
            "identity-providers/new?name=p&preset=openldap&servers=ldap://127.0.0.1:1&base_dn=dc%3Da&bind_template={username}@a",
            "The test failed",
        ),
    ] {
        console.open_and_edit(&format!("/console/resources/{form}"));
        console.click_text("Test");
        console.wait_for_text(result);
        assert_eq!(
            console.evaluate("/os error|`/.test(document.querySelector('dialog[open]').innerText)"),
            false
        );
    }
    assert_eq!(object(&cluster, "history")["entries"][0], revision);
    assert_eq!(object(&cluster, "status")["findings"], json!([]));
    assert_eq!(object(&cluster, "events?type=storage-unhealthy")["events"], json!([]));

    for name in ["unused", "used"] {
        put(
            &cluster,
            &format!("storages/{name}?wait=enforced"),
            json!({"root": format!("/missing/{name}")}),
        );
    }
    put(&cluster, "accounts/cole", json!({"home": {"storage": "used"}}));
    let problems = eventually("the problem", limits::LINE, || {
        let problems = object(&cluster, "status")["problems"].to_string();
        if problems.contains("storage/used") {
            Ok(problems)
        } else {
            Err(problems)
        }
    });
    assert!(!problems.contains("storage/unused"), "{problems}");
}
