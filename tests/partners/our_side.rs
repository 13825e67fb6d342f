//! Routes that end at an account of ours, on a storage that no other program can read.

use std::fs;

use argosy_storage::testing::{Flavor, ObjectServer};

use crate::support::account::test_key;
use crate::support::administrator::words;
use crate::support::{Account, Cluster, Login, bucket, concurrent_guard, eventually, limits};

/// Starts a node whose only storage is the new, encrypted bucket `name`.
pub fn start_on_encrypted_bucket(name: &str) -> Cluster {
    let files = ObjectServer::shared(Flavor::Minio).create_bucket(name);
    let mut cluster = bucket::start_cluster(1, &files.spec());
    cluster.encrypt(bucket::STORAGE);
    cluster
}

/// Returns the login of an account that has the first test key.
pub fn login(cluster: &Cluster, name: &str) -> Login {
    let mut account = Account::new(cluster);
    name.clone_into(&mut account.name);
    Login::new(cluster, &account, 0)
}

/// Uploads a file with `content` as `account`.
pub fn upload(cluster: &Cluster, account: &str, path: &str, content: &str) {
    let local = cluster.path("upload");
    fs::write(&local, content).unwrap();
    login(cluster, account)
        .sftp(&format!("put {} {path}", local.display()))
        .assert_ok();
}

/// Waits for a file, downloads and deletes it as `account`, and returns its content.
pub fn collect(cluster: &Cluster, account: &str, path: &str) -> String {
    let local = cluster.path(&format!("collected-by-{account}"));
    let login = login(cluster, account);

    let content = eventually(&format!("{account} finds {path}"), limits::CLIENT, || {
        let output = login.sftp(&format!("get {path} {}", local.display()));
        fs::read_to_string(&local).map_err(|_| output.combined())
    });

    login.sftp(&format!("rm {path}")).assert_ok();
    fs::remove_file(local).unwrap();
    content
}

#[test]
#[ignore = "full: slow"]
fn one_account_of_ours_serves_each_partner_until_it_is_deleted() {
    let _guard = concurrent_guard();
    let cluster = start_on_encrypted_bucket("our-account");
    let run = |line: &str| cluster.cli(0, &words(line), b"");

    let key = test_key(0).with_extension("pub");
    let key = key.display();
    let create = |arguments: &str| run(&format!("partner create {arguments} --key-file {key} --wait"));

    let dead_end = "no account or transfer of ours uses";
    assert!(create("lone").assert_ok().combined().contains(dead_end));
    let created = create(&format!("acme --our-account erp --our-key-file {key}"));
    assert!(!created.assert_ok().combined().contains(dead_end));
    // Its invoice fits into the quota only once.
    create("bolt --our-account erp --direction out --quota-size 8").assert_ok();

    upload(&cluster, "acme", "inbox/order.csv", "order");
    upload(&cluster, "erp", "bolt/outbox/invoice.csv", "invoice");
    assert_eq!(collect(&cluster, "erp", "acme/inbox/order.csv"), "order");
    assert_eq!(collect(&cluster, "bolt", "outbox/invoice.csv"), "invoice");

    // No grant lets it break a route.
    run("account grant add erp --path / --allow all --wait").assert_ok();
    run(&format!(
        "account create colleague --key-file {key} --home-storage bucket --home-folder /erp --allow-nested-homes true --adopt-files --wait"
    ))
    .assert_ok();
    let erp = login(&cluster, "erp");
    erp.sftp(&format!("put {key} loose\nmkdir folder")).assert_ok();
    for command in [
        format!("put {key} acme/inbox/"),
        format!("put {key} acme/"),
        "rename acme other".to_owned(),
        "rename loose acme/inbox/loose".to_owned(),
        "rename folder acme/outbox/folder".to_owned(),
        "mkdir acme/outbox/may".to_owned(),
    ] {
        erp.sftp(&command).assert_failed();
        login(&cluster, "colleague").sftp(&command).assert_failed();
    }

    let shown = run("partner show acme").assert_ok().stdout;
    assert!(shown.contains("bucket:/erp/acme/inbox → download by erp"), "{shown}");
    run("partner test acme").assert_ok();
    run("account delete erp --yes").assert_failed();

    run(&format!("file upload {key} bucket:/erp/acme/inbox/")).assert_ok();
    let review = run("partner delete acme --dry-run").assert_ok().combined();
    assert!(review.contains("bucket:/erp/acme/inbox still has files"), "{review}");

    run("partner delete acme --yes").assert_ok();
    eventually("the folder of acme is gone", limits::CLIENT, || {
        let listing = erp.sftp("ls").assert_ok().stdout;
        if listing.contains("bolt") && !listing.contains("acme") {
            Ok(())
        } else {
            Err(listing)
        }
    });

    run("account grant add erp --path /bolt --deny write --wait").assert_ok();
    let result = run("partner test bolt").assert_failed().combined();
    assert!(result.contains("cannot upload to bucket:/erp/bolt/outbox"), "{result}");
}
