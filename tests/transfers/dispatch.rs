//! Tests transfers between folders of Argosy's own storage.

use std::fs;

use serde_json::{Value, json};

use super::{Fixture, TIMEOUT, await_file, await_names, names, put_object};
use crate::support::account::random_bytes;
use crate::support::{Cluster, Login, concurrent_guard, eventually, shared_cluster};

const DISPATCHER: &str = r#"objects:
- kind: transfer
  name: dispatch-pdfs
  spec:
    source: {storage: files, path: /inbox, include: ["*.pdf"]}
    destinations: [{storage: files, path: /outbox}]
    after: delete
"#;
/// The SHA-256 of `abc`.
const ABC_HASH: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

#[test]
fn dispatcher_moves_the_uploads_of_every_node() {
    let cluster = shared_cluster();
    let mut fixture = Fixture::new(&cluster);
    fixture.name = "dispatch-pdfs".to_owned();
    let inbox = cluster.path("files/inbox");
    let outbox = cluster.path("files/outbox");
    let home =
        json!({"home": {"storage": "files", "folder": "/inbox", "grants": [{"allow": ["all"], "deny": ["links"]}]}});
    fixture.account.update(&cluster, 0, home);
    cluster
        .cli(1, &["apply", "-f", "-", "--wait"], DISPATCHER.as_bytes())
        .assert_ok();
    let owner = fixture.await_owner(0, None);

    fixture.upload(0, &[("notes.txt", b"stays"), ("a.pdf", b"abc")]);
    fixture.upload(1, &[("b.pdf", b"")]);
    fixture.upload(2, &[("c d.pdf", &random_bytes(1, 1_000_003))]);
    await_names(&outbox, &["a.pdf", "b.pdf", "c d.pdf"]);
    await_names(&inbox, &["notes.txt"]);
    await_file(&outbox.join("c d.pdf"), &random_bytes(1, 1_000_003));

    // A consumer collects a file, and the partner uses its name again.
    fs::remove_file(outbox.join("b.pdf")).unwrap();
    fixture.upload(0, &[("b.pdf", b"second")]);
    await_file(&outbox.join("b.pdf"), b"second");
    fixture.await_events("transfer-completed", 4);
    let delivered = fixture.await_events("transfer-delivered", 4);
    assert_eq!(delivered.len(), 4, "{delivered:?}");
    let first = delivered.iter().find(|event| event["path"] == "/inbox/a.pdf").unwrap();
    assert_eq!(
        json!([first["target_storage"], first["target"], first["size"], first["sha256"]]),
        json!(["files", "/outbox/a.pdf", 3, ABC_HASH])
    );

    let other = (owner + 1) % 3;
    fixture.await_status(other, |status| status["state"] == "idle" && status["pending"] == 0);
    let list = cluster.cli(other, &["transfer", "list"], b"").assert_ok().stdout;
    assert!(
        list.contains("dispatch-pdfs") && list.contains("files:/outbox"),
        "{list}"
    );
    eventually("the delivery is listed", TIMEOUT, || {
        let list = fixture.cli(0, "file list --name a.pdf").assert_ok().stdout;
        assert!(!list.contains("b.pdf"), "{list}");
        list.contains("/outbox/a.pdf").then_some(()).ok_or(list)
    });
}

#[test]
#[ignore = "full: slow"]
fn edits_pauses_and_dry_runs_send_nothing_twice() {
    let cluster = shared_cluster();
    let mut fixture = Fixture::new(&cluster);
    let name = fixture.name.clone();
    let out = fixture.path("out");
    // The test ends long before the second scan, so only an arrival or a command can start a delivery.
    let source = json!({"include": ["*.csv"], "stable_for": "0s"});
    fixture.put(json!({"after": "keep", "source": source, "trigger": {"interval": "1h"}}));
    let other = (fixture.await_owner(0, None) + 1) % 3;
    fixture.upload(other, &[("in/b.txt", b"b"), ("in/a.csv", b"a")]);
    fixture.await_events("transfer-completed", 1);
    fs::remove_file(out.join("a.csv")).unwrap();

    fixture.put(json!({"parallel": 2, "source": {"include": ["*.csv", "*.txt"]}, "destinations": {"verify": "hash"}}));
    fixture.await_events("transfer-completed", 2);
    assert_eq!(names(&out), ["b.txt"]);

    fixture.cli(other, "pause").assert_ok();
    fixture.await_status(other, |status| status["state"] == "paused");
    fixture.upload(other, &[("in/c.csv", b"c")]);
    fixture.cli(other, "run").assert_failed();
    let plan: Value = serde_json::from_str(&fixture.cli(other, "run --dry-run -o json").assert_ok().stdout).unwrap();
    let planned =
        json!({"path": format!("/{name}/in/c.csv"), "size": 1, "targets": [format!("files:/{name}/out/c.csv")]});
    assert_eq!(plan["files"], json!([planned]));
    assert_eq!(names(&out), ["b.txt"]);
    fixture.cli(other, "resume").assert_ok();
    fixture.await_events("transfer-completed", 3);
    fixture.cli(other, "run --wait").assert_ok();
    assert_eq!(names(&out), ["b.txt", "c.csv"]);

    // A new version is delivered, and so is a file that an operator has the transfer forget.
    fixture.upload(other, &[("in/a.csv", b"new")]);
    await_file(&out.join("a.csv"), b"new");
    fs::remove_file(out.join("b.txt")).unwrap();
    fixture.cli(other, &format!("file forget /{name}/in/b.txt")).assert_ok();
    fixture.cli(other, "run --wait").assert_ok();
    await_file(&out.join("b.txt"), b"b");
    assert_eq!(fixture.await_events("transfer-delivered", 5).len(), 5);
    assert_eq!(names(&fixture.path("in")), ["a.csv", "b.txt", "c.csv"]);
}

#[test]
fn each_destination_applies_its_overwrite_rule() {
    let cluster = shared_cluster();
    let mut fixture = Fixture::new(&cluster);
    let name = fixture.name.clone();
    for folder in ["replace", "skip", "rename", "archive"] {
        fs::create_dir(fixture.path(folder)).unwrap();
        fs::write(fixture.path(folder).join("a.csv"), "old").unwrap();
    }
    let destinations = ["replace", "skip", "rename"]
        .map(|rule| json!({"storage": "files", "path": format!("/{name}/{rule}"), "overwrite": rule}));
    fixture.put(
        json!({"destinations": destinations, "after": "archive", "archive": {"path": format!("/{name}/archive")}}),
    );
    fixture.await_owner(0, None);
    fixture.upload(0, &[("in/a.csv", b"new")]);
    assert_eq!(fixture.await_events("transfer-completed", 1)[0]["action"], "archived");
    assert_eq!(
        fixture.await_events("transfer-skipped", 1)[0]["target"],
        format!("/{name}/skip/a.csv")
    );
    await_names(&fixture.path("in"), &[]);

    let cases = [
        ("replace", "new", 1),
        ("skip", "old", 1),
        ("rename", "old", 2),
        ("archive", "old", 2),
    ];
    for (folder, content, count) in cases {
        let folder = fixture.path(folder);
        let read = |path| fs::read_to_string(path).unwrap();
        assert_eq!(read(folder.join("a.csv")), content, "{}", folder.display());
        assert_eq!(names(&folder).len(), count, "{:?}", names(&folder));
        for other in names(&folder).iter().filter(|name| *name != "a.csv") {
            assert!(other.ends_with(".csv") && read(folder.join(other)) == "new", "{other}");
        }
    }
}

#[test]
fn transfer_that_would_feed_itself_is_rejected() {
    let cluster = shared_cluster();
    let mut first = Fixture::new(&cluster);
    let second = Fixture::new(&cluster);
    let name = first.name.clone();
    first.put(json!({}));
    for (from, to) in [("other", "other"), ("other", "other/below"), ("out", "in")] {
        let spec = json!({
            "source": {"storage": "files", "path": format!("/{name}/{from}"), "recursive": true},
            "destinations": [{"storage": "files", "path": format!("/{name}/{to}")}],
        });
        let problem = cluster
            .api(1)
            .put(&second.api_path(), &spec)
            .assert_problem(&[409, 422])
            .text();
        assert!(problem.contains("do not overlap"), "{from} to {to}: {problem}");
    }
}

#[test]
#[ignore = "full: copies slowly while a node drains"]
fn drain_moves_the_transfer_without_repeating_a_file() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let mut fixture = Fixture::new(&cluster);
    // A second storage, so that the file is copied even if moves within a storage are renames.
    fs::create_dir(cluster.path("second")).unwrap();
    put_object(
        &cluster,
        "storages/second",
        &json!({"root": cluster.path("second"), "reserve": 0}),
    );
    let out = cluster.path("second/out");
    let large = random_bytes(2, 4 << 20);
    fixture.put(json!({"after": "keep", "bandwidth": "64KiB", "destinations": {"storage": "second", "path": "/out"}}));
    let owner = fixture.await_owner(0, None);
    let other = (owner + 1) % 3;
    fixture.upload(other, &[("in/collected", b"first")]);
    fixture.await_events("transfer-completed", 1);
    fs::remove_file(out.join("collected")).unwrap();
    fixture.upload(other, &[("in/large", &large)]);
    let status = fixture.await_status(other, |status| status["active"][0]["copied"].as_u64() > Some(0));
    assert_eq!(status["active"][0]["size"], large.len());

    cluster.cli(owner, &["node", "drain"], b"").assert_ok();
    let successor = fixture.await_owner(other, Some(owner));
    assert!(names(&out).is_empty(), "{:?}", names(&out));
    fixture.put(json!({"bandwidth": null}));
    await_file(&out.join("large"), &large);
    fixture.cli(other, "run --wait").assert_ok();
    assert_eq!(names(&out), ["large"]);
    let delivered = fixture.await_events("transfer-delivered", 2);
    let nodes: Vec<_> = delivered.iter().map(|event| event["node"].as_str().unwrap()).collect();
    assert_eq!(nodes, [owner, successor].map(|node| cluster.nodes[node].name.as_str()));
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: waits for a limit of time"]
fn distant_clients_can_check_their_uploads_and_cause_no_duplicate() {
    let cluster = shared_cluster();
    let mut fixture = Fixture::new(&cluster);
    let destination = json!({"name": "{sender}-{name}", "overwrite": "rename"});
    // Each file is taken at once, and lingers for longer than by default, because the machine may be busy.
    fixture.put(json!({"source": {"stable_for": "0s", "linger": "15s"}, "destinations": destination}));
    let owner = fixture.await_owner(0, None);
    let folder = tempfile::tempdir().unwrap();
    let login = Login::new(&cluster, &fixture.account, (owner + 1) % 3);
    login
        .python("checked_uploads.py", json!({"folder": folder.path()}))
        .assert_ok();
    await_names(&fixture.path("in"), &[]);
    let expected = ["openssh", "paramiko", "rclone"].map(|client| format!("{}-{client}", fixture.name));
    assert_eq!(names(&fixture.path("out")), expected);
}

#[test]
fn quota_of_the_destination_holds_files_back() {
    let cluster = shared_cluster();
    let mut fixture = Fixture::new(&cluster);
    let name = fixture.name.clone();
    let mount =
        format!("account mount add {name} --path /q --storage files --folder /{name}-q --allow all --quota-size 10");
    cluster.cli(0, &mount.split(' ').collect::<Vec<_>>(), b"").assert_ok();
    let await_usage = |bytes: u64| {
        crate::support::eventually("the usage", super::TIMEOUT, || {
            let quota = &cluster.api(0).get(&format!("/api/v1/quotas?account={name}")).json()["quotas"][0];
            (quota["scan_pending"] == false && quota["used_bytes"] == bytes)
                .then_some(())
                .ok_or_else(|| quota.to_string())
        })
    };
    await_usage(0);
    let out = cluster.path(&format!("files/{name}-q"));
    let retry = json!({"delay": "100ms"});
    fixture.put(json!({"destinations": {"path": format!("/{name}-q")}, "retry": retry}));
    fixture.upload(0, &[("in/large", b"12345678901"), ("in/first", b"123456")]);
    await_names(&out, &["first"]);
    await_usage(6);
    fixture.upload(0, &[("in/second", b"123456")]);
    fixture.await_status(0, |status| {
        status["failed"] == 1 && status["error"].to_string().contains("may hold")
    });
    Login::new(&cluster, &fixture.account, 0)
        .sftp("rm /q/first\n")
        .assert_ok();
    await_names(&out, &["second"]);
}
