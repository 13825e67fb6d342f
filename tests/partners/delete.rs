//! Deleting a partner: its files are moved aside, come back with an undo, and never reach a successor.

use argosy_storage::testing::Flavor;
use serde_json::{Value, json};

use crate::storage::matrix::start_on_bucket;
use crate::support::{Account, Cluster, Login, concurrent_guard, eventually, limits};

fn run(cluster: &Cluster, line: &str) -> String {
    cluster.cli(0, &Vec::from_iter(line.split(' ')), b"").assert_ok().stdout
}

/// Waits until no job has work left, and returns the deleted partners.
fn deleted_partners(cluster: &Cluster) -> Vec<Value> {
    eventually("the work on the files", limits::START, || {
        let list = cluster.api(0).get("/api/v1/deleted-partners").assert_ok().json();
        let partners = list["partners"].as_array().unwrap().clone();
        if partners.iter().all(|partner| partner["state"] == "kept") {
            Ok(partners)
        } else {
            Err(list.to_string())
        }
    })
}

fn assert_files_follow_the_partner(cluster: &Cluster) {
    let mut account = Account::new(cluster);
    account.spec["partner"] = json!("acme");
    let onboard = || {
        cluster.api(0).put("/api/v1/partners/acme", &json!({})).assert_ok();
        account.put(cluster, 0);
    };
    let list = || Login::new(cluster, &account, 0).sftp("ls").assert_ok().stdout;
    onboard();
    account.write_file("first/order.csv", b"1");
    let review = run(cluster, "partner delete acme --dry-run");
    assert!(
        review.contains(&format!("moved aside:\n    files:/{}\n", account.name)),
        "{review}"
    );
    run(cluster, "partner delete acme --yes");
    let revision = deleted_partners(cluster)[0]["revision"].as_u64().unwrap();

    onboard();
    assert!(!list().contains("first"));
    account.write_file("second.csv", b"2");
    run(cluster, "partner delete acme --delete-files --yes");
    assert_eq!(deleted_partners(cluster).len(), 1);

    run(
        cluster,
        &format!("history undo {revision} --revive partner/acme --yes --wait"),
    );
    assert!(deleted_partners(cluster).is_empty());
    assert!(!list().contains("second"));
    let copy = cluster.path("restored");
    Login::new(cluster, &account, 0)
        .sftp(&format!("get first/order.csv {}", copy.display()))
        .assert_ok();
    assert_eq!(std::fs::read(copy).unwrap(), b"1");

    // One object at a time, as Ansible does it.
    cluster.api(0).delete(&account.api_path()).assert_ok();
    cluster.api(0).delete("/api/v1/partners/acme").assert_ok();
    assert_eq!(deleted_partners(cluster).len(), 2);
    for name in [&account.name, "acme"] {
        run(cluster, &format!("partner purge {name} --yes"));
    }
    assert!(deleted_partners(cluster).is_empty());
    onboard();
    assert!(!list().contains("first"));
}

#[test]
#[ignore = "full: slow"]
fn files_follow_a_deleted_partner() {
    let _guard = concurrent_guard();
    assert_files_follow_the_partner(&Cluster::start(1));
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn only_recorded_folders_and_default_homes_go_with_their_owner() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let path = |file: &str| cluster.path(&format!("files/{file}"));

    run(&cluster, "partner create ups --via login");
    run(
        &cluster,
        "account mount add ups --path /sales --storage files --folder /sales/follow-ups --allow read",
    );
    run(&cluster, "account create bob --home-storage files");
    for file in ["sales/follow-ups/a", "partners/ups/inbox/a", "bob/a"] {
        std::fs::create_dir_all(path(file).parent().unwrap()).unwrap();
        std::fs::write(path(file), "1").unwrap();
    }

    run(&cluster, "partner delete ups --delete-files --yes");
    deleted_partners(&cluster);
    assert!(path("sales/follow-ups/a").exists());
    assert!(!path("partners/ups/inbox/a").exists());

    let revision = cluster.api(0).delete("/api/v1/accounts/bob").assert_ok().json()["revision"].clone();
    run(&cluster, "account create bob --home-storage files");
    assert!(!path("bob/a").exists());

    run(&cluster, "account delete bob --yes");
    deleted_partners(&cluster);
    run(
        &cluster,
        &format!("history rollback {} --yes", revision.as_u64().unwrap() - 1),
    );
    assert!(
        deleted_partners(&cluster)
            .iter()
            .all(|deleted| deleted["revision"] != revision)
    );
    assert!(path("bob/a").exists());
}

#[test]
#[ignore = "full: three nodes and an object store"]
fn files_follow_a_deleted_partner_on_encrypted_garage() {
    let _guard = concurrent_guard();
    let mut cluster = start_on_bucket(Flavor::Garage);
    cluster.encrypt("files");
    assert_files_follow_the_partner(&cluster);
}

#[test]
#[ignore = "full: three nodes, of which one does not respond"]
fn folders_are_withheld_until_every_node_has_enforced_the_deletion() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    run(&cluster, "partner create acme --via login --wait");
    cluster.nodes[2].pause();
    eventually("the deletion", limits::START, || {
        let response = cluster.api(0).post("/api/v1/partners/acme/delete", &json!({}));
        match response.status {
            200 | 404 => Ok(()),
            status => Err(status.to_string()),
        }
    });
    let answers = json!({ "via": "login", "folder": "/partners/acme" });
    let onboard = || cluster.api(0).post("/api/v1/partners/next/onboarding", &answers);
    eventually("a refusal that names the node", limits::START, || {
        let refusal = onboard().json().to_string();
        if refusal.contains("has not confirmed the deletion") {
            Ok(())
        } else {
            Err(refusal)
        }
    });
    let home = cluster.path("files/partners/acme");
    std::fs::create_dir(&home).unwrap();
    std::fs::write(home.join("late"), "1").unwrap();
    cluster.nodes[2].resume();
    deleted_partners(&cluster);
    onboard().assert_ok();
    assert!(!home.join("late").exists());
}
