//! Follows files through transfers, and sends them again.

use super::*;
use crate::support::shared_cluster;

impl Fixture<'_> {
    fn file(&self, node: usize, line: &str) -> CommandOutput {
        self.cluster
            .cli(node, &Vec::from_iter(["file"].into_iter().chain(line.split(' '))), b"")
    }

    /// Waits until the latest file `name` of the transfer has `state` and copies at exactly `paths`, the same on all nodes.
    #[track_caller]
    fn await_row(&self, name: &str, state: &str, paths: &[&str]) -> Value {
        let query = format!(
            "/api/v1/files?transfer={}&name={name}&since=1h",
            self.name.to_uppercase()
        );
        let paths = Vec::from_iter(paths.iter().map(|path| format!("/{}/{path}", self.name)));
        eventually(&format!("{name} is {state} at {paths:?}"), TIMEOUT, || {
            let row = |node| self.cluster.api(node).get(&query).json()["files"][0].clone();
            let first = row(0);
            let mut found = Vec::from_iter(
                first["copies"]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .map(|copy| copy["location"]["path"].as_str().unwrap()),
            );
            found.sort_unstable();
            if first["state"] == state && found == paths && row(1) == first && row(2) == first {
                Ok(first)
            } else {
                Err(first.to_string())
            }
        })
    }

    fn folder(&self, name: &str) -> Value {
        json!({"storage": "files", "path": format!("/{}/{name}", self.name)})
    }
}

fn id(row: &Value) -> &str {
    row["id"].as_str().unwrap()
}

#[test]
fn file_is_resent_from_the_default_archive() {
    let cluster = shared_cluster();
    let mut transfer = Fixture::new(&cluster);
    transfer.put(json!({"after": "archive"}));
    transfer.upload(0, &[("in/a.csv", b"a")]);
    let completed = transfer.await_events("transfer-completed", 1).remove(0);
    assert!(
        completed["target"].as_str().unwrap().starts_with("/.argosy-archive/"),
        "{completed}"
    );
    fs::remove_file(transfer.path("out/a.csv")).unwrap();
    let resend = format!("resend {}", completed["tracking_id"].as_str().unwrap());
    eventually("the transfer's node knows the copy", TIMEOUT, || {
        let output = transfer.file(0, &resend);
        output.status.success().then_some(()).ok_or_else(|| output.combined())
    });
    await_file(&transfer.path("out/a.csv"), b"a");
}

#[test]
#[ignore = "full: slow"]
fn file_keeps_its_id_across_nodes_and_is_resent_from_the_archive() {
    let cluster = shared_cluster();
    let mut transfer = Fixture::new(&cluster);
    transfer.account.write_file("archive/orders.csv", b"old");
    let destinations = [transfer.folder("out"), transfer.folder("copy")];
    transfer.put(json!({"paused": true, "source": {"stable_for": "0s"}, "destinations": destinations, "after": "archive", "archive": transfer.folder("archive")}));
    fs::create_dir(transfer.path("draft")).unwrap();
    transfer.upload(0, &[("draft/orders.part", b"new")]);
    Login::new(&cluster, &transfer.account, 1)
        .sftp("rename draft final\nrename final/orders.part in/orders.csv")
        .assert_ok();
    let row = transfer.await_row("orders", "waiting", &["in/orders.csv"]);
    let resend = format!("resend {}", id(&row));
    assert!(
        transfer
            .file(0, &resend)
            .assert_failed()
            .stderr
            .contains("still waiting")
    );
    transfer.put(json!({"paused": false}));
    let copies = ["archive/orders-1.csv", "copy/orders.csv", "out/orders.csv"];
    transfer.await_row("orders", "delivered", &copies);
    let list = transfer
        .file(2, &format!("list --account {} --since 1h -o json", transfer.name))
        .assert_ok();
    let list: Value = serde_json::from_str(&list.stdout).unwrap();
    assert!(
        list["files"][0]["name"] == "orders.csv"
            && list["files"][0]["sha256"].is_string()
            && list["files"][1].is_null(),
        "{list}"
    );

    Login::new(&cluster, &transfer.account, 2)
        .sftp("rm out/orders.csv\nrm copy/orders.csv")
        .assert_ok();
    transfer.await_row("orders", "delivered", &copies[..1]);
    transfer
        .file(1, &format!("{resend} --destination files:/{}/out", transfer.name))
        .assert_ok();
    transfer.await_row("orders", "delivered", &[copies[0], copies[2]]);
    await_file(&transfer.path("out/orders.csv"), b"new");
    assert!(names(&transfer.path("copy")).is_empty());
    transfer.await_status(0, |status| {
        status["history"]["delivered_today"] == 3 && status["state"] == "idle"
    });
    let events = search(
        &cluster,
        &format!("--account {} --tracking-id {}", transfer.name, id(&row)),
    );
    for name in "upload-stored file-moved renamed file-arrived transfer-delivered transfer-completed file-deleted resend-requested".split(' ') {
assert!(events.iter().any(|event| event["event"] == name && event["sender"] == *transfer.name), "{name}: {events:?}");
}

    // The size and the time do not give the change away.
    let archived = transfer.path(copies[0]);
    let modified = fs::metadata(transfer.path(copies[0])).unwrap().modified().unwrap();
    fs::write(&archived, "bad").unwrap();
    fs::File::open(&archived).unwrap().set_modified(modified).unwrap();
    transfer.file(1, &resend).assert_ok();
    transfer.await_row("orders", "failed", &[copies[0], copies[2]]);
    assert!(names(&transfer.path("copy")).is_empty());
    transfer
        .cli(0, &format!("file skip /{}/{}", transfer.name, copies[0]))
        .assert_ok();
    fs::remove_file(archived).unwrap();
    assert!(transfer.file(2, &resend).assert_failed().stderr.contains("no copy"));
}

#[test]
fn resend_of_a_held_file_goes_only_where_it_is_missing() {
    let cluster = shared_cluster();
    let mut transfer = Fixture::new(&cluster);
    transfer.account.write_file("out/found.csv", b"in the way");
    transfer.account.write_file("in/found.csv", b"1");
    transfer.put(json!({"source": {"stable_for": "0s"}, "destinations": [transfer.folder("out"), transfer.folder("copy")], "retry": {"max_attempts": 1}}));
    let row = transfer.await_row("found", "failed", &["copy/found.csv", "in/found.csv"]);
    assert!(
        row["sender"].is_null() && row["reason"].as_str().unwrap().contains("exists"),
        "{row}"
    );
    fs::remove_file(transfer.path("out/found.csv")).unwrap();
    transfer.file(1, &format!("resend {}", id(&row))).assert_ok();
    transfer.await_row("found", "delivered", &["copy/found.csv", "out/found.csv"]);
    assert_eq!(transfer.await_events("transfer-delivered", 2).len(), 2);
}

#[test]
#[ignore = "full: slow"]
fn files_are_followed_into_an_archive_and_out_of_it() {
    let cluster = shared_cluster();
    let mut zip = Fixture::new(&cluster);
    let mut unzip = Fixture::new(&cluster);
    unzip.put(json!({"steps": [{"type": "unzip", "password": "secret"}]}));
    let batch = json!({"min_files": 2, "zip": "all.zip", "zip_encrypt": true, "zip_password": "secret"});
    zip.put(json!({"batch": batch, "destinations": [unzip.folder("in")]}));
    zip.upload(0, &[("in/a.csv", b"1"), ("in/b.csv", b"22")]);
    unzip.await_row("all.zip", "delivered", &["out/a.csv", "out/b.csv"]);
    for name in ["a.csv", "b.csv"] {
        let row = zip.await_row(name, "delivered", &[]);
        assert_eq!(row["deliveries"][0]["target"], unzip.folder("in/all.zip"), "{row}");
        assert!(row["sender"] == *zip.name && row["deliveries"][1].is_null(), "{row}");
    }
}

#[test]
fn resend_does_not_replace_a_later_file() {
    let cluster = shared_cluster();
    let mut transfer = Fixture::new(&cluster);
    let mut destination = transfer.folder("out");
    destination["overwrite"] = json!("replace");
    transfer.put(json!({"destinations": [destination], "after": "archive", "archive": transfer.folder("archive")}));
    transfer.upload(0, &[("in/v.csv", b"1")]);
    let resend = format!(
        "resend {}",
        id(&transfer.await_row("v.csv", "delivered", &["archive/v.csv", "out/v.csv"]))
    );
    transfer.upload(0, &[("in/v.csv", b"22")]);
    transfer.await_row("v.csv", "delivered", &["archive/v-1.csv", "out/v.csv"]);
    assert!(transfer.file(0, &resend).assert_failed().stderr.contains("later file"));
    fs::remove_file(transfer.path("out/v.csv")).unwrap();
    transfer.file(0, &resend).assert_ok();
    await_file(&transfer.path("out/v.csv"), b"1");
}
