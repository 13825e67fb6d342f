//! What administrators do with the files of a storage.

use std::fs;

use argosy_storage::testing::{Flavor, ObjectServer};
use serde_json::{Value, json};

use super::events::read_journal;
use crate::support::administrator::words;
use crate::support::{Administrator, Cluster, bucket, concurrent_guard, eventually, limits};

const CONTENT: &str = "card-4111111111111111";

/// Waits until the only tracked file called `name` is in `state`, and returns it.
#[track_caller]
fn await_file(cluster: &Cluster, name: &str, state: &str) -> Value {
    eventually(&format!("{name} is {state}"), limits::CLIENT, || {
        let list = cluster.api(0).get(&format!("/api/v1/files?name={name}")).json();
        match list["files"].as_array().map(Vec::as_slice) {
            Some([file]) if file["state"] == state && file["name"] == name => Ok(file.clone()),
            _ => Err(list.to_string()),
        }
    })
}

#[test]
fn administrator_fixes_a_stuck_file_on_an_encrypted_storage() {
    let _guard = concurrent_guard();
    let mut cluster = Cluster::start(1);
    cluster.encrypt("files");
    cluster.create_storage("plain", "strict");

    let at = |path: &str| json!({"storage": "files", "path": path});
    let source = json!({"storage": "files", "path": "/finance/in", "include": ["PO-*"], "linger": "0s"});
    let transfer =
        json!({"tenant": "finance", "source": source, "destinations": [at("/finance/out")], "after": "delete"});
    for (object, spec) in [
        ("tenants/finance", json!({"folders": [at("/finance")]})),
        ("transfers/finance.orders", transfer),
    ] {
        let path = format!("/api/v1/{object}?wait=enforced");
        cluster.api(0).put(&path, &spec).assert_ok();
    }

    let fiona = Administrator::create(&cluster, "fiona", "--role operator --tenant finance");
    let anna = Administrator::create(&cluster, "anna", "--role owner");
    fs::write(cluster.path("Order.csv"), CONTENT).unwrap();
    let local = |name: &str| cluster.path(name).display().to_string();
    let upload = format!("file upload {} files:/finance/in/", local("Order.csv"));

    // No role has the permission.
    anna.assert_refused(&upload, "`file_content`");
    fiona.assert_refused(&upload, "`file_content`");
    anna.run("administrator set fiona --file-content true --wait");

    fiona.run(&upload);
    fiona.assert_refused(&upload, "exists");
    fiona.run(&format!("{upload} --replace"));
    let stored = fs::read(cluster.path("files/finance/in/Order.csv")).unwrap();
    assert!(!String::from_utf8_lossy(&stored).contains(CONTENT));

    let found = fiona.api.get("/api/v1/stored-files/files?path=/finance/in/Order.csv");
    let found = found.assert_ok().json();
    assert_eq!(found["transfers"][0]["include"], json!(["PO-*"]));
    let id = found["tracking_id"].as_str().unwrap();

    // A rename needs only the role.
    let renamed = anna.run(&format!("file rename {id} PO-1.csv"));
    assert!(renamed.contains("transfer finance.orders"), "{renamed}");
    let file = await_file(&cluster, "PO-1.csv", "delivered");
    assert_eq!(file["id"], id);
    assert_eq!(file["sender"], "administrator:fiona");
    assert_eq!(file["renamed_by"], json!(["anna"]));

    let download = format!("file download files:/finance/out/PO-1.csv {}", local("copy"));
    anna.assert_refused(&download, "`file_content`");
    fiona.run(&download);
    assert_eq!(fs::read_to_string(cluster.path("copy")).unwrap(), CONTENT);

    fs::create_dir(cluster.path("files/other")).unwrap();
    std::os::unix::fs::symlink("../other", cluster.path("files/finance/door")).unwrap();
    for (target, reason) in [
        ("files:/finance/in/PO-2.csv", "would take the file again"),
        ("files:/other/", "outside your tenants"),
        ("files:/finance/door/", "symbolic link"),
        ("files:/finance/.argosy-archive/", "reserved"),
    ] {
        fiona.assert_refused(&format!("file move files:/finance/out/PO-1.csv {target}"), reason);
    }
    fiona.run("file move files:/finance/out/PO-1.csv files:/finance/done/");

    // Root on a node needs no permission. Another storage gets a copy, under its own encryption.
    let to_plain = words("file move files:/finance/done/PO-1.csv plain:/");
    cluster.cli(0, &to_plain, b"").assert_ok();
    assert_eq!(fs::read_to_string(cluster.path("plain/PO-1.csv")).unwrap(), CONTENT);
    assert!(!cluster.path("files/finance/done/PO-1.csv").exists());

    fiona.assert_refused("file delete plain:/PO-1.csv", "does not exist");
    anna.run("file delete plain:/PO-1.csv");
    assert!(!cluster.path("plain/PO-1.csv").exists());

    let journal = read_journal(&cluster, 0);
    for (event, actor, outcome) in [
        ("admin-file-uploaded", "anna", "denied"),
        ("admin-file-uploaded", "fiona", "success"),
        ("admin-file-renamed", "anna", "success"),
        ("admin-file-downloaded", "anna", "denied"),
        ("admin-file-downloaded", "fiona", "success"),
        ("admin-file-moved", "fiona", "denied"),
        ("admin-file-moved", "fiona", "success"),
        ("admin-file-deleted", "anna", "success"),
    ] {
        let is_match = |line: &Value| line["event"] == event && line["actor"] == actor && line["outcome"] == outcome;
        assert!(journal.iter().any(is_match), "{event} {actor} {outcome}");
    }
    let deliveries = journal.iter().filter(|line| line["event"] == "transfer-delivered");
    assert_eq!(deliveries.count(), 1);
    cluster.assert_no_panics();
}

#[test]
fn detour_takes_no_file_to_another_partner() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    for name in ["acme", "bank"] {
        let spec = json!({"folders": [{"storage": "files", "path": format!("/{name}")}]});
        let path = format!("/api/v1/partners/{name}?wait=enforced");
        cluster.api(0).put(&path, &spec).assert_ok();
    }

    fs::create_dir_all(cluster.path("files/acme")).unwrap();
    fs::write(cluster.path("files/acme/a.csv"), CONTENT).unwrap();
    let clerk = Administrator::create(&cluster, "clerk", "--role operator --file-content true");

    clerk.run("file move files:/acme/a.csv files:/own/a.tmp");
    clerk.assert_refused("file move files:/own/a.tmp files:/bank/a.csv", "does not share files");

    clerk.run("file move files:/own/a.tmp files:/other/b.csv");
    clerk.assert_refused("file move files:/other/b.csv files:/bank/", "does not share files");
    clerk.run("file move files:/other/b.csv files:/acme/");
}

#[test]
fn files_of_a_bucket_can_be_handled() {
    let _guard = concurrent_guard();
    let files = ObjectServer::shared(Flavor::Minio).create_bucket("handled");
    let cluster = bucket::start_cluster(1, &files.spec());
    let run = |line: &str| cluster.cli(0, &words(line), b"");

    let local = |name: &str| cluster.path(name).display().to_string();
    fs::write(local("a.csv"), CONTENT).unwrap();
    for line in [
        format!("file upload {} bucket:/in/", local("a.csv")),
        "file rename bucket:/in/a.csv b.csv".to_owned(),
        "file move bucket:/in/b.csv bucket:/out/".to_owned(),
        format!("file download bucket:/out/b.csv {}", local("copy")),
        "file delete bucket:/out/b.csv --yes".to_owned(),
    ] {
        run(&line).assert_ok();
    }

    assert_eq!(fs::read_to_string(local("copy")).unwrap(), CONTENT);
    for gone in ["in/a.csv", "in/b.csv", "out/b.csv"] {
        run(&format!("file download bucket:/{gone} {}", local("gone"))).assert_failed();
    }
}
