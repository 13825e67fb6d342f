//! Tests for the storage accesses of a probe, and for read-only storages.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use argosy_model::catalog::Operation;
use argosy_model::clock::UnixMillis;
use argosy_model::units::ByteSize;
use argosy_storage::posix::{FaultPoint, Faults};
use rustix::io::Errno;

use crate::limits::{ABANDONED_MARKER_MILLIS, MAX_PROBE_THREADS};
use crate::tests::fixture::{Fixture, User, name, path, resuming};
use crate::{ProbeError, ProbeTarget, Vfs, VfsError};

fn target(vfs: &Vfs) -> Arc<dyn ProbeTarget> {
    vfs.probe_target((vfs.inner.view)().storages.get("disk").unwrap())
}

#[tokio::test]
async fn marker_is_seen_only_on_the_same_storage_and_does_not_remain() {
    let fixture = Fixture::new();
    let other = Fixture::new();
    let node = fixture.node(1);
    let [writer, peer, stranger] = [&node, &fixture.node(2), &other.node(3)].map(target);
    let marker = writer.create_marker("test".to_owned()).await.unwrap();
    assert_eq!(peer.has_marker(marker).await, Ok(true));
    assert_eq!(stranger.has_marker(marker).await, Ok(false));
    writer.remove_marker(marker).await.unwrap();
    assert_eq!(peer.has_marker(marker).await, Ok(false));

    let abandoned = writer.create_marker("test".to_owned()).await.unwrap();
    node.clean_at_start().await;
    assert_eq!(peer.has_marker(abandoned).await, Ok(true));
    fixture
        .clock
        .set(UnixMillis(fixture.clock.now().0 + 2 * ABANDONED_MARKER_MILLIS));
    node.clean_at_start().await;
    assert_eq!(peer.has_marker(abandoned).await, Ok(false));
}

#[tokio::test]
async fn probe_tells_missing_unwritable_and_full_apart() {
    let fixture = Fixture::new();
    let write = async |errno| {
        let target = target(&fixture.node_failing(FaultPoint::Write, errno));
        assert_eq!(target.check().await, Ok(()));
        target.create_marker("test".to_owned()).await
    };
    assert_eq!(write(Errno::NOSPC).await, Err(ProbeError::Full));
    for errno in [Errno::ROFS, Errno::ACCESS] {
        assert!(matches!(write(errno).await, Err(ProbeError::Unwritable(_))), "{errno}");
    }
    let check = async || target(&fixture.node(1)).check().await;
    fixture.update_storage(|storage| storage.posix_mut().reserve = ByteSize(u64::MAX));
    assert_eq!(check().await, Err(ProbeError::Full));
    fixture.update_storage(|storage| storage.read_only = true);
    assert_eq!(check().await, Ok(()));
    fixture.update_storage(|storage| storage.posix_mut().root += "/missing");
    assert!(matches!(check().await, Err(ProbeError::Unreachable(_))));
}

#[tokio::test]
async fn hung_storage_occupies_a_limited_number_of_threads() {
    let fixture = Fixture::new();
    let calls = Arc::new(AtomicUsize::new(0));
    let release = Arc::new(std::sync::OnceLock::new());
    let counted = calls.clone();
    let released = release.clone();
    let faults = Faults::from_hook(move |_| {
        counted.fetch_add(1, Ordering::SeqCst);
        Some(*released.wait())
    });
    let target = target(&fixture.node_with_faults(1, faults));
    for _ in 0..MAX_PROBE_THREADS * 3 {
        let attempt = tokio::time::timeout(Duration::from_millis(5), target.create_marker("test".to_owned()));
        assert!(attempt.await.is_err());
    }
    assert!(calls.load(Ordering::SeqCst) <= MAX_PROBE_THREADS);
    release.set(Errno::IO).unwrap();
    assert_eq!(target.check().await, Ok(()));
}

#[tokio::test]
async fn only_a_probe_clears_a_failed_probe() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    alice.vfs.record_probe(&name("disk"), Some("not shared"));
    alice.upload("/a", b"x").await.unwrap();
    assert_eq!(alice.vfs.unhealthy_storages(), [name("disk")]);
    alice.vfs.record_probe(&name("disk"), None);
    assert!(alice.vfs.unhealthy_storages().is_empty());
}

#[tokio::test]
async fn read_only_storage_is_never_written() {
    let fixture = Fixture::new();
    fixture.write_file("old", b"old");
    let empty_staging_folder = fixture.root().join(".argosy-staging/account");
    std::fs::create_dir_all(&empty_staging_folder).unwrap();
    fixture.update_storage(|storage| storage.read_only = true);
    let alice = User::alice(&fixture);
    assert_eq!(alice.download("/old").await.unwrap(), b"old");
    assert_eq!(alice.names("/").await.len(), 1);
    assert_eq!(
        alice.upload("/new", b"x").await,
        Err(VfsError::Denied(Operation::Write))
    );
    for result in [
        alice.upload("/old", b"x").await,
        alice.open("/old", &resuming()).await.map(drop),
        alice.create_folder("/folder").await,
        alice.rename("/old", "/new", false).await,
        alice.remove("/old").await,
    ] {
        assert!(matches!(result, Err(VfsError::Denied(_))), "{result:?}");
    }
    let storage = (alice.vfs.inner.view)().storages.get("disk").unwrap().clone();
    let old = path("/alice/old");
    let new = path("/backup");
    for result in [
        alice
            .vfs
            .for_job("test", &storage)
            .create_file(&new, futures_util::stream::empty())
            .await,
        alice.vfs.for_job("test", &storage).remove(&old).await,
    ] {
        assert!(matches!(result, Err(VfsError::Forbidden(_))), "{result:?}");
    }
    // A missing home is not created, and the cleanup removes nothing.
    let listing = alice.vfs.list(&fixture.session("bob"), &path("/")).await;
    assert_eq!(listing.err(), Some(VfsError::NotFound));
    alice.vfs.clean_at_start().await;
    assert!(empty_staging_folder.exists() && !fixture.root().join("bob").exists());
    assert_eq!(fixture.read_file("old").unwrap(), b"old");
}
