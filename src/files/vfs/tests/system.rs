//! Tests for the file operations of the node's own jobs.

use std::sync::Arc;
use std::time::Duration;

use argosy_events::Journal;
use argosy_model::catalog::tables::quota_usage::{Amount, QuotaLabel, QuotaOp};
use argosy_model::catalog::{Quota, StoragePath};
use argosy_model::clock::Clock;
use bytes::Bytes;
use futures_util::stream;
use parking_lot::Mutex;

use super::fixture::{Fixture, User, name, path};
use crate::{TemporaryState, VfsError, VfsHooks};

#[tokio::test]
async fn job_creates_complete_files_follows_no_link_and_is_named_in_events() {
    let fixture = Fixture::new();
    let events = tempfile::tempdir().unwrap();
    let journal = Journal::open(events.path(), "n", Clock::system()).unwrap();
    let vfs = fixture.node_with_journal(journal.clone());
    let job = vfs.for_job(
        "backup-schedule/nightly",
        (vfs.inner.view)().storages.get("disk").unwrap(),
    );
    let create = async |target: &str, end: Result<Bytes, VfsError>| {
        job.create_file(&path(target), stream::iter([Ok(Bytes::from_static(b"ab")), end]))
            .await
    };
    let end = || Ok(Bytes::from_static(b"c"));
    assert_eq!(create("/alice/x/f", Err(VfsError::Full)).await, Err(VfsError::Full));
    assert!(fixture.read_file("x/f").is_none() && fixture.staged_files().is_empty());
    create("/alice/x/f", end()).await.unwrap();
    assert_eq!(create("/alice/x/f", end()).await, Err(VfsError::Exists));
    assert_eq!(fixture.read_file("x/f").unwrap(), b"abc");

    std::os::unix::fs::symlink("x", fixture.on_disk("folder")).unwrap();
    std::os::unix::fs::symlink("x/g", fixture.on_disk("file")).unwrap();
    for target in ["/alice/folder/g", "/alice/file"] {
        assert_eq!(create(target, end()).await, Err(VfsError::OutOfMount), "{target}");
    }
    assert_eq!(job.remove(&path("/alice/folder/f")).await, Err(VfsError::OutOfMount));
    for _ in 0..2 {
        job.remove(&path("/alice/x/f")).await.unwrap();
    }

    journal.flush();
    let segment = std::fs::read_dir(events.path()).unwrap().next().unwrap().unwrap();
    let text = std::fs::read_to_string(segment.path()).unwrap();
    let names = text.lines().map(|line| {
        let event: serde_json::Value = serde_json::from_str(line).unwrap();
        assert!(
            event["job"] == "backup-schedule/nightly" && event["path"] == "/alice/x/f" && event["account"].is_null(),
            "{event}"
        );
        event["event"].as_str().unwrap().to_owned()
    });
    assert_eq!(names.collect::<Vec<_>>(), ["job-file-created", "job-file-deleted"]);
}

#[tokio::test]
async fn transfer_is_counted_and_announced_and_its_temporary_files_survive_cleanups() {
    let fixture = Fixture::new();
    let storage = name("disk");
    let folder = StoragePath {
        storage,
        path: path("/bob"),
    };
    fixture.update_view(|view| {
        let limit = Quota {
            size: None,
            files: Some(9),
        };
        let track = QuotaOp::Track(QuotaLabel {
            is_handed_over: false,
            tenant: None,
            limit,
            account: None,
        });
        (view.operational.quotas).apply(&folder, &track, view.revision, fixture.clock.now());
    });
    let arrivals = Arc::new(Mutex::new(Vec::new()));
    let announced = arrivals.clone();
    let vfs = fixture.node_with_hooks(VfsHooks {
        arrival_hook: Some(Box::new(move |_, arrival| {
            if arrival.handover.is_none_or(|handover| handover.is_present) {
                announced.lock().push(arrival.path.to_string());
            }
        })),
        ..VfsHooks::default()
    });
    let alice = User::new(&fixture, &vfs, "alice");
    alice.upload("/f.filepart", b"1").await.unwrap();
    alice.rename("/f.filepart", "/f", false).await.unwrap();

    let endpoint = vfs.endpoint("transfer/t", (vfs.inner.view)().storages.get("disk").unwrap());
    let target = path("/bob/f");
    let used = || vfs.inner.quotas.used(&folder);
    for content in ["abc", "abcde"] {
        let mut writer = endpoint.begin(&target, content, false).await.unwrap();
        writer.write(Bytes::from(content)).await.unwrap();
        writer.finish(true).await.unwrap();
        fixture.node(1).clean_at_start().await;
        fixture.node(2).clean_departed(&[2], Duration::ZERO).await;
        let size = content.len() as u64;
        endpoint.publish(&target, content, size, true).await.unwrap();
        assert_eq!(used(), Amount::file(size));
    }
    let version = endpoint.version(&target).await.unwrap().unwrap();
    endpoint
        .remove(&target, version, true, crate::Keep::Never)
        .await
        .unwrap();
    assert_eq!(used(), Amount::ZERO);
    assert_eq!(*arrivals.lock(), ["/alice/f", "/bob/f", "/bob/f"]);

    vfs.clean_departed(&[1], Duration::ZERO).await;
    let state = endpoint.temporary_state(&target, "abc").await;
    assert_eq!(state, Ok(TemporaryState::Consumed));
}

#[tokio::test]
async fn default_archive_is_hidden_and_expires_by_the_day() {
    let fixture = Fixture::new();
    let tenant = serde_json::json!({"folders": [{"storage": "disk", "path": "/alice"}]});
    let tenant = argosy_model::catalog::testing::object("finance", serde_json::from_value(tenant).unwrap());
    fixture.update_view(|view| {
        view.tenants.insert(name("finance"), tenant);
    });
    let time = |text: &str| argosy_model::clock::UnixMillis::from_rfc3339(text).unwrap();
    // These have the layout of release 0.1.0.
    let archive = |base: &str, day: &str| {
        fixture
            .root()
            .join(format!("{base}.argosy-archive/{day}/deleted/sub/a"))
    };
    let expired = ["", "alice/"].map(|base| archive(base, "2027-01-01"));
    let kept = [
        archive("", "2027-01-02"),
        fixture.root().join(".argosy-archive/other/a"),
        fixture.on_disk("archive/2027-01-01/a"),
    ];
    for file in expired.iter().chain(&kept) {
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, "1").unwrap();
    }
    let alice = User::alice(&fixture);
    assert_eq!(alice.names("/").await.len(), 1);
    let download = alice.download("/.argosy-archive/2027-01-01/deleted/sub/a").await;
    assert!(matches!(download, Err(VfsError::InvalidName(_))), "{download:?}");

    let vfs = fixture.node(2);
    vfs.remove_expired_archives(time("2027-01-15T23:59:59Z")).await;
    assert!(expired.iter().all(|file| file.exists()));
    vfs.remove_expired_archives(time("2027-01-16T00:00:00Z")).await;
    assert!(expired.iter().all(|file| !file.exists()));
    assert!(kept.iter().all(|file| file.exists()));
    assert!(!fixture.root().join(".argosy-archive/2027-01-01").exists());
}

#[tokio::test]
#[ignore = "full: needs root and xfsprogs"]
async fn transfer_clones_a_file_where_the_file_system_can_full_tier() {
    const SIZE: usize = 64 << 20;

    struct Xfs(tempfile::TempDir);
    impl Xfs {
        fn run(&self, script: &str) {
            let mut shell = std::process::Command::new("sh");
            let status = shell.args(["-ec", script]).current_dir(&self.0).status();
            assert!(status.unwrap().success(), "{script}");
        }
    }
    impl Drop for Xfs {
        fn drop(&mut self) {
            self.run("! mountpoint -q xfs || umount -l xfs");
        }
    }

    let xfs = Xfs(tempfile::tempdir().unwrap());
    xfs.run("truncate -s 512M image; mkfs.xfs -q image; mkdir xfs; mount -o loop image xfs");
    let mount_point = xfs.0.path().join("xfs");
    let free_bytes = || {
        xfs.run("sync -f xfs");
        let stats = rustix::fs::statvfs(&mount_point).unwrap();
        stats.f_bfree * stats.f_bsize
    };

    let fixture = Fixture::in_folder(tempfile::tempdir_in(&mount_point).unwrap());
    let vfs = fixture.node_with_hooks(VfsHooks::default());
    let endpoint = vfs.endpoint("test", (vfs.inner.view)().storages.get("disk").unwrap());
    let content = Vec::from_iter((0..SIZE).map(|index| (index % 251) as u8));
    std::fs::write(fixture.root().join("source"), &content).unwrap();

    let source = path("/source");
    let target = path("/target");
    let version = endpoint.version(&source).await.unwrap().unwrap();
    let before = free_bytes();

    let mut writer = endpoint.begin(&target, "name", false).await.unwrap();
    assert_eq!(endpoint.copy_within(&source, version, &mut *writer).await, Ok(true));
    writer.finish(false).await.unwrap();
    endpoint.publish(&target, "name", version.size, false).await.unwrap();

    assert!(std::fs::read(fixture.root().join("target")).unwrap() == content);
    assert!(before.saturating_sub(free_bytes()) < SIZE as u64 / 8);
}
