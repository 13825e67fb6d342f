//! Tests for taking over an upload from another node. Late operations by the previous holder never affect the published
//! file.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use argosy_model::clock::{Clock, UnixMillis};
use argosy_session::CloseReason;
use argosy_storage::Policy;
use argosy_storage::posix::{FaultPoint, Faults, testing};
use bytes::Bytes;
use parking_lot::Mutex;
use rustix::io::Errno;

use crate::limits::{COPY_STEP_BYTES, MAX_INLINE_COPY_BYTES, MAX_POOL_THREADS, UPLOAD_IDLE_MILLIS};
use crate::tests::fixture::{Fixture, User, path, resuming, writing};
use crate::{CleanupStats, OpenOptions, Vfs, VfsError};

/// Returns a node that pauses the `nth` time it reaches `point`, which is after it has checked that it still owns the
/// upload. The receiver signals the pause, and the sender resumes the node.
pub(crate) fn pausing_node(fixture: &Fixture, point: FaultPoint, nth: usize) -> (Vfs, Receiver<()>, Sender<()>) {
    let (paused_tx, paused) = channel();
    let (resume, resume_rx) = channel::<()>();
    let resume_rx = Mutex::new(resume_rx);
    let hits = Mutex::new(0);
    let hook = move |reached| {
        if reached == point {
            let mut hits = hits.lock();
            *hits += 1;
            if *hits == nth {
                paused_tx.send(()).unwrap();
                resume_rx.lock().recv().unwrap();
            }
        }
        None
    };
    (fixture.node_with_faults(1, Faults::from_hook(hook)), paused, resume)
}

/// Returns faults that pause at each copy step. The receiver signals the pause. Sending on the sender or dropping it
/// resumes the copy.
fn pausing_copy_faults() -> (Faults, Receiver<()>, Sender<()>) {
    let (paused_tx, paused) = channel();
    let (resume, resume_rx) = channel::<()>();
    let resume_rx = Mutex::new(resume_rx);
    let hook = move |reached| {
        if reached == FaultPoint::CopyRange {
            let _ = paused_tx.send(());
            let _ = resume_rx.lock().recv();
        }
        None
    };
    (Faults::from_hook(hook), paused, resume)
}

pub(crate) async fn wait_for(paused: Receiver<()>) {
    tokio::task::spawn_blocking(move || paused.recv().unwrap())
        .await
        .unwrap();
}

/// Resumes `/big` on node 2 at `size` bytes, appends `rest` and publishes it.
async fn publish_elsewhere(fixture: &Fixture, size: u64, rest: &'static [u8]) {
    let other = User::new(fixture, &fixture.node(2), "alice");
    let file = other.open("/big", &resuming()).await.unwrap();
    assert_eq!(file.stored_size().await.unwrap(), size);
    file.write_at(size, Bytes::from_static(rest)).await.unwrap();
    file.commit().await.unwrap();
    assert!(fixture.staged_files().is_empty());
}

#[tokio::test]
async fn late_write_by_old_holder_does_not_affect_published_file() {
    let fixture = Fixture::new();
    let (vfs, paused, resume) = pausing_node(&fixture, FaultPoint::Write, 2);
    let old = User::new(&fixture, &vfs, "alice");
    let file = Arc::new(old.start_upload("/big", b"12345").await);
    let writer = file.clone();
    let late = tokio::spawn(async move { writer.write_at(0, Bytes::from_static(b"late, late")).await });
    wait_for(paused).await;
    publish_elsewhere(&fixture, 5, b"6789").await;
    resume.send(()).unwrap();
    let _ = late.await.unwrap();
    assert_eq!(fixture.read_file("big").unwrap(), b"123456789");
    let file = Arc::into_inner(file).unwrap();
    assert_eq!(file.commit().await, Err(VfsError::TakenOver));
    assert_eq!(fixture.read_file("big").unwrap(), b"123456789");
    assert!(fixture.staged_files().is_empty());
}

#[tokio::test]
async fn late_truncate_by_old_holder_does_not_affect_published_file() {
    let fixture = Fixture::new();
    let (vfs, paused, resume) = pausing_node(&fixture, FaultPoint::Truncate, 1);
    let old = User::new(&fixture, &vfs, "alice");
    let file = old.start_upload("/big", &[1; 65_536]).await;
    file.write_at(1 << 20, Bytes::from_static(b"ahead")).await.unwrap();
    drop(file);
    wait_for(paused).await;
    publish_elsewhere(&fixture, 65_536, b"rest").await;
    resume.send(()).unwrap();
    old.settle().await;
    assert_eq!(fixture.read_file("big").unwrap(), [&[1; 65_536][..], b"rest"].concat());
    assert!(fixture.staged_files().is_empty());
}

#[tokio::test]
async fn file_published_while_name_is_being_freed_survives() {
    for is_aborted in [true, false] {
        let fixture = Fixture::new();
        let (vfs, paused, resume) = pausing_node(&fixture, FaultPoint::Remove, 1);
        let alice = User::new(&fixture, &vfs, "alice");
        let freeing = if is_aborted {
            let exclusive = OpenOptions {
                exclusive: true,
                ..writing()
            };
            drop(alice.open("/a", &exclusive).await.unwrap());
            None
        } else {
            fixture.write_file("a", b"old");
            let file = alice.start_upload("/a", b"12345").await;
            let user = alice.clone();
            Some(tokio::spawn(async move {
                user.rename("/a", "/b", false).await.unwrap();
                file.commit().await
            }))
        };
        wait_for(paused).await;
        let other = User::new(&fixture, &fixture.node(2), "alice");
        other.upload("/a", b"new").await.unwrap();
        resume.send(()).unwrap();
        if let Some(freeing) = freeing {
            freeing.await.unwrap().unwrap();
            assert_eq!(fixture.read_file("b").unwrap(), b"12345");
        }
        alice.settle().await;
        assert_eq!(fixture.read_file("a").unwrap(), b"new", "aborted: {is_aborted}");
        assert!(fixture.staged_files().is_empty());
    }
}

#[tokio::test]
async fn restart_restores_file_moved_aside() {
    let fixture = Fixture::new();
    let new = fixture.root().join("new");
    let published = fixture.on_disk("a");
    let hook = move |reached: FaultPoint| match reached {
        // Another node publishes at this moment, and restoring its file then fails.
        FaultPoint::Remove => {
            std::fs::write(&new, b"new").unwrap();
            std::fs::rename(&new, &published).unwrap();
            None
        }
        FaultPoint::RenameNoReplace => Some(Errno::IO),
        _ => None,
    };
    let killed = User::new(&fixture, &fixture.node_with_faults(1, Faults::from_hook(hook)), "alice");
    let exclusive = OpenOptions {
        exclusive: true,
        ..writing()
    };
    let file = killed.open("/a", &exclusive).await.unwrap();
    killed.interrupt(file).await;
    assert_eq!(fixture.read_file("a"), None);
    let cleaned = fixture.node(1).clean_at_start().await;
    assert_eq!(
        (cleaned, fixture.read_file("a").unwrap()),
        (CleanupStats::default(), b"new".to_vec())
    );
    assert!(fixture.staged_files().is_empty());
}

#[tokio::test]
async fn takeover_fails_if_upload_is_published_during_lookup() {
    let fixture = Fixture::new();
    let file = User::alice(&fixture).start_upload("/big", b"12345").await;
    let other = User::new(&fixture, &fixture.node(2), "alice");
    let context = other.vfs.context(&other.session);
    let mounted = context.locate(&path("/big")).unwrap().unwrap();
    let posix = &other.vfs.inner.posix;
    let (_, request) = context.request(mounted);
    let take_over = testing::start_takeover(posix, &request);
    file.commit().await.unwrap();
    assert_eq!(take_over().err(), Some(VfsError::TakenOver));
    std::fs::remove_file(fixture.on_disk("big")).unwrap();
    assert_eq!(testing::start_takeover(posix, &request)(), Ok(false));
}

#[tokio::test]
async fn kernel_and_buffered_takeover_preserve_content_and_mode() {
    use std::os::unix::fs::{MetadataExt, PermissionsExt};
    for fault in [None, Some(Errno::XDEV), Some(Errno::NOSYS)] {
        let fixture = Fixture::new();
        let old = User::alice(&fixture);
        let content: Vec<u8> = (0..3_000_000_u32).map(|index| (index % 251) as u8).collect();
        let file = old.start_upload("/big", &content).await;
        let before = fixture.staged_files().remove(0);
        std::fs::set_permissions(&before, std::fs::Permissions::from_mode(0o640)).unwrap();
        let inode = std::fs::metadata(&before).unwrap().ino();
        let faults = Faults::from_hook(move |reached| if reached == FaultPoint::CopyRange { fault } else { None });
        let new = User::new(&fixture, &fixture.node_with_faults(2, faults), "alice");
        let resumed = new.open("/big", &resuming()).await.unwrap();
        assert_eq!(fixture.staged_files().len(), 1);
        resumed.commit().await.unwrap();
        let after = std::fs::metadata(fixture.on_disk("big")).unwrap();
        assert_eq!((after.mode() & 0o7777, after.len()), (0o640, 3_000_000));
        assert_ne!(after.ino(), inode);
        assert!(fixture.read_file("big").unwrap() == content, "{fault:?}");
        old.interrupt(file).await;
        assert!(fixture.staged_files().is_empty());
    }
}

#[tokio::test]
async fn large_takeovers_leave_pool_threads_free() {
    let fixture = Fixture::new();
    let old = User::alice(&fixture);
    let content = vec![7_u8; MAX_INLINE_COPY_BYTES as usize + 1];
    let names: Vec<_> = (0..MAX_POOL_THREADS).map(|number| format!("/{number}")).collect();
    let mut uploads = Vec::new();
    for name in &names {
        uploads.push(old.start_upload(name, &content).await);
    }
    let (faults, paused, resume) = pausing_copy_faults();
    let new = User::new(&fixture, &fixture.node_with_faults(2, faults), "alice");
    let open = |name: String| {
        let new = new.clone();
        tokio::spawn(async move { new.open(&name, &resuming()).await.map(drop) })
    };
    let opening: Vec<_> = names.into_iter().map(open).collect();
    wait_for(paused).await;
    let other = tokio::time::timeout(Duration::from_secs(60), new.create_folder("/other"));
    assert_eq!(other.await, Ok(Ok(())), "the copies occupy all threads");
    drop(resume);
    for opened in opening {
        assert_eq!(opened.await.unwrap(), Ok(()));
    }
}

#[tokio::test]
async fn abandoned_copy_is_continued_unless_source_changed() {
    use std::os::unix::fs::MetadataExt;
    for changes in [false, true] {
        let fixture = Fixture::new();
        let mut content = vec![7_u8; 2 * COPY_STEP_BYTES];
        let file = User::alice(&fixture).start_upload("/big", &content).await;
        let upload = fixture.staged_files().remove(0);
        let impatient = fixture.session("alice");
        let leaving = impatient.clone();
        let hook = move |reached: FaultPoint| {
            if reached == FaultPoint::CopyRange {
                leaving.close(CloseReason::Stopping);
            }
            None
        };
        let vfs = fixture.node_with_faults(2, Faults::from_hook(hook));
        let disconnected = User {
            vfs: vfs.clone(),
            session: impatient,
        };
        let error = disconnected.open("/big", &resuming()).await.err();
        assert_eq!(error, Some(VfsError::Revoked(CloseReason::Stopping)));
        let copy = fixture.staged_files().into_iter().find(|path| *path != upload).unwrap();
        let copy = std::fs::metadata(copy).unwrap();
        assert!((1..content.len() as u64).contains(&copy.len()));
        if changes {
            // Wait for the file system's clock to advance.
            tokio::time::sleep(Duration::from_millis(20)).await;
            file.write_at(0, Bytes::from_static(b"new")).await.unwrap();
            content[..3].copy_from_slice(b"new");
        }
        let next = User::new(&fixture, &fixture.node(3), "alice");
        next.open("/big", &resuming()).await.unwrap().commit().await.unwrap();
        assert!(fixture.read_file("big").unwrap() == content, "changes: {changes}");
        let published = std::fs::metadata(fixture.on_disk("big")).unwrap();
        assert_eq!(published.ino() != copy.ino(), changes);
        // The copy made before the upload changed is now obsolete.
        assert_eq!(vfs.clean_at_start().await.removed, u64::from(changes));
        assert_eq!(file.commit().await, Err(VfsError::TakenOver));
        assert!(fixture.staged_files().is_empty());
    }
}

#[tokio::test]
async fn does_not_wait_for_idle_copy() {
    let fixture = Fixture::new();
    let content = vec![7_u8; MAX_INLINE_COPY_BYTES as usize + 1];
    let file = User::alice(&fixture).start_upload("/big", &content).await;
    let (faults, paused, resume) = pausing_copy_faults();
    let stopped = User::new(&fixture, &fixture.node_with_faults(2, faults), "alice");
    let opening = tokio::spawn(async move { stopped.open("/big", &resuming()).await.map(drop) });
    wait_for(paused).await;
    let idle_time = Clock::system().now().0 + UPLOAD_IDLE_MILLIS + 1000;
    fixture.clock.set(UnixMillis(idle_time));
    let next = User::new(&fixture, &fixture.node(3), "alice");
    let options = resuming();
    // Waiting for the other copy would take this long.
    let limit = Duration::from_millis(UPLOAD_IDLE_MILLIS.unsigned_abs());
    let resumed = tokio::time::timeout(limit, next.open("/big", &options)).await;
    resumed
        .expect("the open waited for the idle copy")
        .unwrap()
        .commit()
        .await
        .unwrap();
    // The node was only slow, not down. Letting it continue must have no effect.
    drop(resume);
    let _ = opening.await.unwrap();
    assert_eq!(file.commit().await, Err(VfsError::TakenOver));
    assert!(fixture.read_file("big").unwrap() == content);
}

#[tokio::test]
async fn failed_copy_leaves_upload_with_old_holder() {
    let fixture = Fixture::new();
    let file = User::alice(&fixture).start_upload("/big", b"12345").await;
    let full = Faults::from_hook(|reached| (reached == FaultPoint::CopyRange).then_some(Errno::NOSPC));
    let new = User::new(&fixture, &fixture.node_with_faults(2, full), "alice");
    assert_eq!(new.open("/big", &resuming()).await.err(), Some(VfsError::Full));
    assert_eq!(fixture.staged_files().len(), 1);
    file.commit().await.unwrap();
    assert_eq!(fixture.read_file("big").unwrap(), b"12345");
}

#[tokio::test]
async fn startup_cleanup_skips_uploads_of_this_process() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let empty = alice.open("/empty", &resuming()).await.unwrap();
    let started = alice.start_upload("/begun", b"1").await;
    assert_eq!(alice.vfs.clean_at_start().await, CleanupStats::default());
    empty.commit().await.unwrap();
    started.commit().await.unwrap();
}
