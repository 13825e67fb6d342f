//! The steps of transfers, with GnuPG as the partner.

use std::fs;

use serde_json::json;

use super::{Fixture, await_file, await_names, names};
use crate::support::gnupg::GnuPg;
use crate::support::{Cluster, concurrent_guard, shared_cluster};

#[test]
#[ignore = "full: slow"]
fn files_are_exchanged_with_gnupg() {
    let cluster = shared_cluster();
    let mut outgoing = Fixture::new(&cluster);
    let mut incoming = Fixture::new(&cluster);
    let ours = outgoing.name.clone();
    let theirs = incoming.name.clone();
    let cli = |line: String, input: &[u8]| cluster.cli(0, &line.split(' ').collect::<Vec<_>>(), input);
    let partner = GnuPg::create();
    cli(format!("pgp-key create {ours} --user-id argosy --valid-for 30d"), b"").assert_ok();
    let public = cli(format!("pgp-key export {ours}"), b"").stdout;
    fs::write(partner.home.path().join("argosy.asc"), public).unwrap();
    partner.run(
        "gpg --import argosy.asc; gpg --passphrase= --quick-generate-key partner future-default
         gpg --export partner > partner.gpg",
    );
    cli(
        format!("pgp-key create {theirs} --public-key-file -"),
        &partner.read("partner.gpg"),
    )
    .assert_ok();

    outgoing.put(json!({"steps": [
        {"type": "zip", "encrypt": true, "password": "for-partner"},
        {"type": "pgp-encrypt", "recipients": [theirs], "sign_with": ours},
    ]}));
    // The password is never shown, survives other changes, and cannot be removed by itself.
    outgoing.cli(0, "pause").assert_ok();
    outgoing.cli(0, "resume").assert_ok();
    let shown = outgoing.cli(0, "show -o json").stdout;
    assert!(
        shown.contains("\"password_set\": true") && !shown.contains("for-partner"),
        "{shown}"
    );
    let mut spec = outgoing.spec.clone();
    spec["steps"][0]["password"] = json!(null);
    let refused = cluster.api(0).put(&outgoing.api_path(), &spec);
    assert!(refused.text().contains("is to be encrypted"), "{}", refused.text());
    outgoing.upload(0, &[("in/invoice.csv", b"total,7\n")]);
    await_names(&outgoing.path("out"), &["invoice.csv.zip.pgp"]);
    await_names(&outgoing.path("in"), &[]);
    let received = partner.run(&format!(
        "gpg --status-file status --decrypt {} > invoice.zip; grep -q 'GOODSIG .* argosy' status
         7z l -slt invoice.zip | grep -q AES-256; 7z x -so -pfor-partner invoice.zip",
        outgoing.path("out/invoice.csv.zip.pgp").display()
    ));
    assert_eq!(received, "total,7\n");

    incoming.put(json!({"steps": [
        {"type": "pgp-decrypt", "keys": [ours], "signers": [theirs]},
        {"type": "unzip", "password": "from-partner"},
    ]}));
    partner.run(
        "mkdir orders; echo 1 > orders/a.csv; echo 2 > b.csv; 7z a -mem=AES256 -pfrom-partner good.zip orders b.csv
         gpg -se -r argosy good.zip; gpg -e -r argosy -o unsigned.gpg invoice.zip; gpg -se -r argosy invoice.zip",
    );
    let mut modified = partner.read("invoice.zip.gpg");
    *modified.last_mut().unwrap() ^= 1;
    incoming.upload(
        0,
        &[
            ("in/modified.gpg", &modified),
            ("in/unsigned.gpg", &partner.read("unsigned.gpg")),
            ("in/good.zip.gpg", &partner.read("good.zip.gpg")),
        ],
    );
    await_file(&incoming.path("out/orders/a.csv"), b"1\n");
    await_file(&incoming.path("out/b.csv"), b"2\n");
    incoming.await_events("transfer-failed", 2);
    await_names(&incoming.path("in"), &["modified.gpg", "unsigned.gpg"]);
    assert_eq!(names(&incoming.path("out")), ["b.csv", "orders"]);
    let steps = incoming.await_events("transfer-step", 4);
    let signed = format!("signed by {theirs} (");
    let is_signed = |event: &&serde_json::Value| event["detail"].as_str().unwrap().starts_with(&signed);
    assert_eq!(steps.iter().filter(is_signed).count(), 1, "{steps:?}");

    // Encrypted anew, a file has other bytes, and is still a repeat.
    partner.run("gpg -se -r argosy -o again.gpg good.zip");
    incoming.upload(0, &[("in/good.zip.gpg", &partner.read("again.gpg"))]);
    assert_eq!(incoming.await_events("transfer-held", 1)[0]["hold"], "repeat");

    // A private key cannot be lost by accident, and a step that needs one must have it.
    let replaced = cli(
        format!("pgp-key set {ours} --public-key-file -"),
        &partner.read("partner.gpg"),
    );
    assert!(
        replaced.stderr.contains("private key would be lost"),
        "{}",
        replaced.combined()
    );
    let mut spec = incoming.spec.clone();
    spec["steps"][0]["keys"] = json!([theirs]);
    let refused = cluster.api(0).put(&incoming.api_path(), &spec);
    assert!(refused.text().contains("has no private key"), "{}", refused.text());
    partner.run("gpg --export-secret-keys --armor partner > secret.asc");
    cli(
        format!("pgp-key set {theirs} --private-key-file -"),
        &partner.read("secret.asc"),
    )
    .assert_ok();
    cluster.api(0).put(&incoming.api_path(), &spec).assert_ok();
    let shown = cli(format!("pgp-key show {theirs} -o json"), b"").stdout;
    assert!(
        shown.contains("\"private_key_set\": true") && !shown.contains("PRIVATE KEY"),
        "{shown}"
    );

    // A key to which nothing can be encrypted is reported before the first file.
    let bank = format!("{theirs}-bank");
    let key = partner.run("gpg --passphrase= --quick-generate-key bank ed25519 sign >&2; gpg --export --armor bank");
    let warning = format!("nothing can be encrypted to `{bank}`");
    let imported = cli(format!("pgp-key create {bank} --public-key-file -"), key.as_bytes());
    assert!(imported.combined().contains(&warning), "{}", imported.combined());
    let mut spec = outgoing.spec.clone();
    spec["steps"][1]["recipients"] = json!([bank]);
    let saved = cluster.api(0).put(&outgoing.api_path(), &spec);
    assert!(saved.text().contains(&warning), "{}", saved.text());

    drop((outgoing, incoming));
    for key in [ours, theirs, bank] {
        cluster.api(0).delete(&format!("/api/v1/pgp-keys/{key}")).assert_ok();
    }
}

#[test]
#[ignore = "full: slow"]
fn scripts_and_scanner_read_the_file() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let mut transfer = Fixture::new(&cluster);
    let log = transfer.path("log");
    let after = format!(
        r#"echo "$ARGOSY_SOURCE_PATH $ARGOSY_DELIVERED $(cat "$ARGOSY_FILE")" >> {}"#,
        log.display()
    );
    let check = r#"if ls "$(dirname "$ARGOSY_FILE")" || (echo >> "$ARGOSY_FILE"); then exit 1; fi 2> /dev/null
        grep -q order "$ARGOSY_FILE" || { echo "$ARGOSY_FILE_NAME is not an order" >&2; exit 65; }"#;
    for (path, spec) in [
        ("scripts/shout", json!({"source": "tr a-z A-Z"})),
        ("scripts/check", json!({"source": check})),
        (
            "scripts/after",
            json!({"source": after, "writable_storages": ["files"]}),
        ),
        (
            "scripts/scan",
            json!({"source": "! grep -q virus || { echo Test.Virus >&2; exit 1; }"}),
        ),
        ("scanners/scan", json!({"type": "script", "script": "scan"})),
    ] {
        cluster.api(0).put(&format!("/api/v1/{path}"), &spec).assert_ok();
    }
    transfer.put(json!({
        "steps": [{"type": "scan", "scanner": "scan"}, {"type": "script", "script": "check"}],
        "destinations": {"steps": [{"type": "script", "script": "shout", "replace": true}]},
        "after_script": "after",
    }));
    transfer.upload(
        0,
        &[
            ("in/good", b"order 1"),
            ("in/infected", b"order virus"),
            ("in/other", b"text"),
        ],
    );

    // The files wait until the node allows scripts. Its start also cleans the spool.
    transfer.await_events("transfer-blocked", 1);
    let node = &cluster.nodes[0];
    node.stop();
    let spool = node.data_dir.join("transfer-spool");
    fs::write(spool.join("left-by-a-crash"), "secret").unwrap();
    node.start_with(|command| {
        command.env("ARGOSY_ENABLE_SCRIPTS", "true");
    });
    cluster.wait_ready(0);
    let name = &transfer.name;
    await_file(
        &log,
        format!("/{name}/in/good files:/{name}/out/good order 1\n").as_bytes(),
    );
    let failures = json!(transfer.await_events("transfer-failed", 2)).to_string();
    assert!(
        failures.contains("Test.Virus") && failures.contains("other is not an order"),
        "{failures}"
    );
    await_names(&transfer.path("in"), &["infected", "other"]);
    assert_eq!(names(&transfer.path("out")), ["good"]);
    await_file(&transfer.path("out/good"), b"ORDER 1");
    await_names(&spool, &[]);
}
