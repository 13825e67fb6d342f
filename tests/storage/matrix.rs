//! Runs the overwrite and exactly-once tests on each storage that the documentation recommends, and the conformance table
//! on the file systems. `conformance::bucket` runs that on the object stores.

use std::time::Duration;

use argosy_storage::testing::{Flavor, ObjectServer};

use crate::conformance::assert_folder_conforms;
use crate::files::overwrite::assert_overwrites_are_atomic;
use crate::support::cluster::mounts;
use crate::support::{
    Account, Cluster, Login, bucket, concurrent_guard, exclusive_guard, process, repository_root, temp_dir,
};
use crate::transfers::failures::assert_delivers_exactly_once;

const SCRIPT_TIMEOUT: Duration = Duration::from_secs(40 * 60);

/// Starts three nodes whose storage `files` is a bucket.
pub fn start_on_bucket(flavor: Flavor) -> Cluster {
    let files = ObjectServer::shared(flavor).bucket();
    let mut cluster = bucket::start_cluster(3, &files.spec());
    cluster.api(0).delete("/api/v1/storages/bucket").assert_ok();
    cluster
        .api(0)
        .put("/api/v1/storages/files?wait=enforced&timeout=25s", &files.spec())
        .assert_enforced();
    cluster.bucket = Some(files);
    cluster
}

fn assert_bucket_works(flavor: Flavor) {
    let _guard = concurrent_guard();
    let cluster = start_on_bucket(flavor);
    assert_delivers_exactly_once(&cluster);
    assert_overwrites_are_atomic(&cluster);
}

/// Runs the current test again under `script`, which mounts the file system once for each node.
fn on_file_system(script: &str, check: fn(&Cluster)) {
    let _guard = exclusive_guard();
    if mounts().is_none() {
        let folder = temp_dir();
        let test = std::thread::current();
        let mut command = process::command(repository_root().join("tests/storage").join(script));
        command.arg(folder.path()).arg(std::env::current_exe().unwrap());
        command.args(["--ignored", "--exact", test.name().unwrap()]);
        let output = process::run_with_timeout(command, b"", SCRIPT_TIMEOUT).assert_ok();
        return assert!(output.stdout.contains("1 passed"), "{}", output.combined());
    }
    check(&Cluster::start(3));
}

/// NFS keeps an open file under another name.
fn assert_deleted_file_is_not_listed(cluster: &Cluster) {
    let account = Account::create(cluster);
    let path = account.write_file("open", b"content");
    let _open = std::fs::File::open(&path).unwrap();
    std::fs::remove_file(path).unwrap();
    let listing = Login::new(cluster, &account, 0).sftp("ls -a").assert_ok().stdout;
    assert!(!listing.contains("open") && !listing.contains(".nfs"), "{listing}");
}

#[test]
#[ignore = "full: interrupts every client"]
fn garage_keeps_the_guarantees() {
    assert_bucket_works(Flavor::Garage);
}

#[test]
#[ignore = "full: needs SeaweedFS"]
fn seaweedfs_keeps_the_guarantees() {
    assert_bucket_works(Flavor::SeaweedFs);
}

#[test]
#[ignore = "full: needs GlusterFS and FUSE"]
fn glusterfs_keeps_the_guarantees() {
    on_file_system("with-glusterfs", |cluster| {
        assert_folder_conforms(cluster);
        assert_delivers_exactly_once(cluster);
        assert_overwrites_are_atomic(cluster);
    });
}

#[test]
#[ignore = "full: boots another kernel"]
fn nfs_conforms_over_every_protocol() {
    on_file_system("with-nfs", assert_folder_conforms);
}

#[test]
#[ignore = "full: boots another kernel"]
fn nfs_delivers_exactly_once() {
    on_file_system("with-nfs", |cluster| {
        assert_deleted_file_is_not_listed(cluster);
        assert_delivers_exactly_once(cluster);
    });
}

#[test]
#[ignore = "full: boots another kernel"]
fn nfs_overwrites_atomically() {
    on_file_system("with-nfs", assert_overwrites_are_atomic);
}

#[test]
#[ignore = "full: interrupts every client"]
fn encrypted_folder_keeps_the_guarantees() {
    let _guard = concurrent_guard();
    let mut cluster = Cluster::start(3);
    cluster.encrypt("files");
    assert_delivers_exactly_once(&cluster);
    assert_overwrites_are_atomic(&cluster);
}

#[test]
#[ignore = "full: interrupts every client"]
fn encrypted_bucket_keeps_the_guarantees() {
    let _guard = concurrent_guard();
    let mut cluster = start_on_bucket(Flavor::Minio);
    cluster.encrypt("files");
    assert_delivers_exactly_once(&cluster);
    assert_overwrites_are_atomic(&cluster);
}
