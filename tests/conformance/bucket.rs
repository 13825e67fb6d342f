//! Runs the table on three nodes that share nothing but a bucket.

use std::collections::BTreeMap;
use std::path::Path;

use argosy_storage::testing::{Bucket, Codec, Flavor, ObjectServer};
use serde_json::json;

use super::drivers::{Driver, PROTOCOLS, Protocol};
use super::step::{DiskEntry, EntrySpec, expected_tree};
use super::table::bucket::{Difference, adapt};
use super::table::rows;
use super::{Sandbox, create_account, run_rows};
use crate::support::{Cluster, Login, Service, bucket, concurrent_guard};

/// Makes `specs` the only objects below `prefix`. Folders get a marker, as in the consoles of the cloud providers.
pub fn create_objects(bucket: &Bucket, prefix: &str, specs: &[EntrySpec], codec: &Codec) {
    for key in bucket.keys(prefix).iter().rev() {
        bucket.delete(key);
    }
    bucket.put(prefix, b"");
    for (path, entry) in expected_tree(specs, Path::new("")) {
        let key = format!("{prefix}{}", str::from_utf8(&path).unwrap());
        match entry {
            DiskEntry::File(content) => bucket.put(&key, &codec.encode(&content)),
            DiskEntry::Folder => bucket.put(&format!("{key}/"), b""),
            DiskEntry::Link(_) => panic!("a bucket cannot hold the link {key}"),
        }
    }
}

/// Reads the objects below `prefix` as a tree.
pub fn read_objects(bucket: &Bucket, prefix: &str) -> BTreeMap<Vec<u8>, DiskEntry> {
    let mut tree = BTreeMap::new();
    for key in bucket.keys(prefix) {
        let path = &key[prefix.len()..];
        tree.extend(
            path.match_indices('/')
                .map(|(end, _)| (path[..end].into(), DiskEntry::Folder)),
        );
        if !key.ends_with('/') {
            tree.insert(path.into(), DiskEntry::File(bucket.get(&key).unwrap()));
        }
    }
    tree
}

#[test]
fn expected_number_of_rows_differ_on_bucket() {
    for (flavor, same, refused) in [(Flavor::Minio, 106, 8), (Flavor::Azurite, 105, 9)] {
        let mut counts = BTreeMap::new();
        for row in rows() {
            *counts.entry(adapt(row, flavor).0).or_insert(0) += 1;
        }
        let expected = [
            (Difference::None, same),
            (Difference::Refused, refused),
            (Difference::IgnoresAttributes, 4),
            (Difference::OtherMessage, 1),
            (Difference::Impossible, 18),
        ];
        assert_eq!(counts, expected.into(), "{flavor:?}");
    }
}

fn assert_bucket_conforms(flavor: Flavor) {
    assert_conforms_after(flavor, |_| {});
}

fn assert_conforms_after(flavor: Flavor, prepare: fn(&mut Cluster)) {
    let _guard = concurrent_guard();
    let files = ObjectServer::shared(flavor).bucket();
    let mut spec = files.spec();
    spec["prefix"] = json!("some/prefix");
    let mut cluster = bucket::start_cluster(3, &spec);
    prepare(&mut cluster);
    let ftp = "ftps";
    let http = "https";
    let services = [ftp, http].map(|kind| Service::create_with_tls(&cluster, kind, &json!({})));
    let rows: Vec<_> = rows().into_iter().filter_map(|row| adapt(row, flavor).1).collect();
    let root = cluster.path("");
    let mut failures = Vec::new();
    for protocol in PROTOCOLS {
        let account = create_account(&cluster, bucket::STORAGE);
        let (kind, service) = match protocol {
            Protocol::Sftp | Protocol::Scp => ("sftp", None),
            Protocol::Ftp => (ftp, Some(&services[0])),
            Protocol::Http | Protocol::Dav => (http, Some(&services[1])),
        };
        let logins = [0, 1, 2].map(|node| match service {
            Some(service) => service.login(&account, node).with_password(),
            None => Login::new(&cluster, &account, node),
        });
        let sandbox = Sandbox {
            bucket: Some(files.clone()),
            codec: cluster.codec.clone(),
            ..Sandbox::new(&root, Path::new("some/prefix").join(&account.name))
        };
        let found = run_rows(&sandbox, &mut Driver::start(protocol, kind, &logins), &rows);
        failures.extend(found.iter().map(|failure| format!("{protocol:?}: {failure}")));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: runs the table five times"]
fn s3_conforms_over_every_protocol() {
    assert_bucket_conforms(Flavor::Minio);
}

#[test]
#[ignore = "full: needs Azurite"]
fn azure_conforms_over_every_protocol() {
    assert_bucket_conforms(Flavor::Azurite);
}

#[test]
#[ignore = "full: runs the table five times"]
fn garage_conforms_over_every_protocol() {
    assert_bucket_conforms(Flavor::Garage);
}

#[test]
#[ignore = "full: runs the table five times"]
fn seaweedfs_conforms_over_every_protocol() {
    assert_bucket_conforms(Flavor::SeaweedFs);
}

#[test]
#[ignore = "full: runs the table five times"]
fn encrypted_s3_conforms_over_every_protocol() {
    assert_conforms_after(Flavor::Minio, |cluster| cluster.encrypt(bucket::STORAGE));
}
