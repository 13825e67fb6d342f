//! Tests the administration of an object storage: the CLI, the probe, key rotation, metrics and backups.

use std::sync::mpsc;

use argosy_storage::testing::{ACCESS_KEY_ID, Fault, Flavor, ObjectServer, SECRET_ACCESS_KEY};

use crate::auth::preauth::metric;
use crate::support::account::random_bytes;
use crate::support::{Cluster, Login, bucket, concurrent_guard, eventually, limits};

#[test]
#[ignore = "full: slow"]
fn bucket_is_probed_survives_key_rotation_and_receives_backups() {
    let _guard = concurrent_guard();
    let files = ObjectServer::shared(Flavor::Minio).bucket();
    let (relay, _) = files.relayed();
    let mut cluster = Cluster::empty();
    cluster.init();
    let cli = |line: &str, input: &str| cluster.cli(0, &line.split(' ').collect::<Vec<_>>(), input.as_bytes());
    let create = format!(
        "storage create bucket --type s3 --endpoint http://{} --bucket {} --prefix /p/ --access-key-id {ACCESS_KEY_ID} \
         --secret-access-key-file - --wait",
        relay.address(),
        files.name
    );
    let failed = cli(&create, "wrong-secret").assert_failed();
    assert!(failed.stdout.contains("SignatureDoesNotMatch"), "{}", failed.stdout);

    let set_key = "storage set bucket --secret-access-key-file -";
    relay.inject(|request| (request.method == "PUT").then_some(Fault::Status(204)));
    let failed = cli(&format!("{set_key} --wait"), SECRET_ACCESS_KEY).assert_failed();
    assert!(failed.stdout.contains("conditional writes"), "{}", failed.stdout);
    relay.heal();
    cli(&format!("{set_key} --wait"), SECRET_ACCESS_KEY).assert_ok();

    // The key is replaced while the first part of an upload is held back.
    let account = bucket::create_account(&cluster);
    let login = Login::new(&cluster, &account, 0);
    let source = cluster.path("source");
    let content = random_bytes(1, 6 << 20);
    std::fs::write(&source, &content).unwrap();
    let (arrived, arrival) = mpsc::channel();
    let (release, released) = mpsc::channel::<()>();
    relay.inject(move |request| {
        if request.target.contains("partNumber") && arrived.send(()).is_ok() {
            let _ = released.recv();
        }
        None
    });
    std::thread::scope(|scope| {
        let upload = scope.spawn(|| login.sftp(&format!("put {} file", source.display())));
        arrival.recv_timeout(limits::LINE).unwrap();
        cli(set_key, SECRET_ACCESS_KEY).assert_ok();
        drop(release);
        upload.join().unwrap().assert_ok();
    });
    assert!(files.get(&format!("p/{}/file", account.name)).unwrap() == content);
    let series = "argosy_storage_requests_total{operation=\"put-part\",result=\"ok\",storage=\"bucket\"}";
    assert!(metric(&cluster, 0, series) >= 2.0);

    let schedule = "backup schedule create often --storage bucket --folder /backups/all --interval 1s --max-backups 1";
    cli(&format!("{schedule} --backup-passphrase-file -"), "a long passphrase").assert_ok();
    let backups = || files.keys("p/backups/all/often-");
    let first = eventually("a backup is written", limits::LINE, || {
        backups().pop().ok_or_else(String::new)
    });
    eventually("it is replaced by a newer one", limits::LINE, || {
        let keys = backups();
        (!keys.is_empty() && !keys.contains(&first))
            .then_some(())
            .ok_or(format!("{keys:?}"))
    });

    let shown = cli("storage show bucket", "").assert_ok().stdout + &cluster.nodes[0].log_text();
    assert!(!shown.contains(SECRET_ACCESS_KEY) && !shown.contains("wrong-secret"));
}
