//! Tests for setting attributes.

use argosy_model::catalog::Operation::{self, Append, List, Overwrite, SetAttributes, Write};
use argosy_model::clock::UnixMillis;
use argosy_storage::posix::FaultPoint;
use bytes::Bytes;
use rustix::io::Errno;

use super::fixture::{Fixture, User, grant, path, resuming, writing};
use crate::{AttributeChange, VfsError};

async fn set(user: &User, target: &str, change: AttributeChange) -> Result<(), VfsError> {
    user.vfs.set_attributes(&user.session, &path(target), &change).await
}

fn mode(mode: u32) -> AttributeChange {
    AttributeChange {
        mode: Some(mode),
        ..AttributeChange::default()
    }
}

#[tokio::test]
async fn sets_mode_times_and_size_by_path() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"0123456789");
    let alice = User::alice(&fixture);
    let change = AttributeChange {
        size: Some(4),
        mode: Some(0o640),
        owner: None,
        times: Some((UnixMillis(1_000_000_000_123), UnixMillis(-1500))),
    };
    set(&alice, "/a", change).await.unwrap();
    let attributes = alice.lstat("/a").await.unwrap();
    assert_eq!((attributes.size, attributes.mode), (4, 0o640));
    assert_eq!(
        (attributes.accessed, attributes.modified),
        (UnixMillis(1_000_000_000_123), UnixMillis(-1500))
    );
    assert_eq!(set(&alice, "/missing", mode(0o600)).await, Err(VfsError::NotFound));
    alice.create_folder("/dir").await.unwrap();
    set(&alice, "/dir", mode(0o700)).await.unwrap();
    assert_eq!(alice.lstat("/dir").await.unwrap().mode, 0o700);
}

#[tokio::test]
async fn short_xattr_uses_small_buffer() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"");
    let User { vfs, session } = &User::alice(&fixture);
    let short = Bytes::from_static(b"short");
    vfs.set_xattr(session, &path("/a"), short).await.unwrap();
    let names = vec![Bytes::from_static(b"a")];
    let mut values = vfs.xattrs_in(session, &path("/"), names).await.unwrap();
    values.push(vfs.xattr(session, &path("/a")).await.unwrap());
    for value in values {
        let value = value.try_into_mut().unwrap();
        assert!(
            value[..] == b"short"[..] && value.capacity() < 100,
            "{}",
            value.capacity()
        );
    }
}

#[tokio::test]
async fn sets_xattr_and_times_together_or_not_at_all() {
    let fixture = Fixture::new();
    let failing = fixture.node_failing(FaultPoint::SetTimes, Errno::PERM);
    let times = Some((UnixMillis(1000), UnixMillis(1000)));
    for old in [&b""[..], b"old"] {
        fixture.write_file("a", b"");
        for (vfs, value, succeeds) in [(&failing, old, false), (&fixture.node(1), &b"new"[..], true)] {
            let session = &fixture.session("alice");
            let first = Bytes::copy_from_slice(old);
            vfs.set_xattr(session, &path("/a"), first).await.unwrap();
            let change = move |current: &[u8]| {
                assert_eq!(current, old);
                Bytes::from_static(b"new")
            };
            let result = vfs.update_xattr(session, &path("/a"), change, times).await;
            assert_eq!(result.is_ok(), succeeds, "{result:?}");
            assert_eq!(vfs.xattr(session, &path("/a")).await.unwrap(), value);
            let mtime = vfs.attributes(session, &path("/a"), true).await.unwrap().modified;
            assert_eq!(mtime == UnixMillis(1000), succeeds);
        }
    }
}

#[tokio::test]
async fn never_sets_setuid_or_setgid_bits() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"");
    let alice = User::alice(&fixture);
    set(&alice, "/a", mode(0o6755)).await.unwrap();
    assert_eq!(alice.lstat("/a").await.unwrap().mode, 0o755);
    let options = crate::OpenOptions {
        mode: Some(0o6711),
        ..writing()
    };
    alice.open("/b", &options).await.unwrap().commit().await.unwrap();
    assert_eq!(alice.lstat("/b").await.unwrap().mode & 0o6000, 0);
    alice
        .vfs
        .create_folder(&alice.session, &path("/dir"), Some(0o6755))
        .await
        .unwrap();
    assert_eq!(alice.lstat("/dir").await.unwrap().mode & 0o6000, 0);
}

#[tokio::test]
async fn no_mode_locks_out_the_node_or_the_readers_of_a_drop_box() {
    use Operation::{MakeFolder, Read};
    for (extra, file_mode, folder_mode) in [(Read, 0o400, 0o700), (List, 0o440, 0o750)] {
        let fixture = Fixture::new();
        fixture.set_grants(vec![grant("/", &[Write, MakeFolder, SetAttributes, extra])]);
        fixture.write_file("by-path", b"");
        let alice = User::alice(&fixture);
        let options = crate::OpenOptions {
            mode: Some(0),
            ..writing()
        };
        alice.open("/by-open", &options).await.unwrap().commit().await.unwrap();
        let file = alice.start_upload("/by-handle", b"x").await;
        file.set_attributes(&mode(0)).await.unwrap();
        file.commit().await.unwrap();
        alice
            .vfs
            .create_folder(&alice.session, &path("/new"), Some(0))
            .await
            .unwrap();
        for target in ["/by-path", "/"] {
            set(&alice, target, mode(0)).await.unwrap();
        }
        for (targets, expected) in [
            (&["/by-open", "/by-handle", "/by-path"][..], file_mode),
            (&["/new", "/"], folder_mode),
        ] {
            for target in targets {
                assert_eq!(alice.lstat(target).await.unwrap().mode, expected, "{target}");
            }
        }
    }
}

#[tokio::test]
async fn accepts_only_unchanged_owner() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"");
    let alice = User::alice(&fixture);
    let attributes = alice.lstat("/a").await.unwrap();
    let owner = |uid, gid| AttributeChange {
        owner: Some((uid, gid)),
        ..AttributeChange::default()
    };
    set(&alice, "/a", owner(attributes.uid, attributes.gid)).await.unwrap();
    assert!(matches!(
        set(&alice, "/a", owner(attributes.uid + 1, attributes.gid)).await,
        Err(VfsError::Unsupported(_))
    ));
}

/// JSch, Commons VFS (built on JSch) and libssh2 clients send back the whole STAT result with one field changed.
#[tokio::test]
async fn unchanged_size_is_not_truncation() {
    let fixture = Fixture::new();
    fixture.set_grants(vec![grant("/", &[List, SetAttributes])]);
    fixture.write_file("dir/a", b"0123");
    let alice = User::alice(&fixture);
    for target in ["/dir/a", "/dir"] {
        let original = alice.lstat(target).await.unwrap();
        let echoed = AttributeChange {
            size: Some(original.size),
            mode: Some(original.mode),
            owner: Some((original.uid, original.gid)),
            times: Some((original.accessed, UnixMillis(7000))),
        };
        assert_eq!(set(&alice, target, echoed.clone()).await, Ok(()), "{target}");
        let attributes = alice.lstat(target).await.unwrap();
        assert_eq!(
            (attributes.size, attributes.modified),
            (original.size, UnixMillis(7000)),
            "{target}"
        );
        let longer = AttributeChange {
            size: Some(original.size + 1),
            ..echoed
        };
        assert_eq!(
            set(&alice, target, longer).await,
            Err(VfsError::Denied(Overwrite)),
            "{target}"
        );
    }
}

#[tokio::test]
async fn setting_attributes_of_own_upload_needs_only_write() {
    let fixture = Fixture::new();
    fixture.set_grants(vec![grant("/", &[Write, List])]);
    fixture.write_file("old", b"");
    let alice = User::alice(&fixture);
    let file = alice.start_upload("/up", b"1").await;
    set(&alice, "/up", mode(0o600)).await.unwrap();
    let times = AttributeChange {
        times: Some((UnixMillis(5000), UnixMillis(7000))),
        ..AttributeChange::default()
    };
    file.set_attributes(&times).await.unwrap();
    file.commit().await.unwrap();
    assert_eq!(alice.lstat("/up").await.unwrap().modified, UnixMillis(7000));
    let denied = Err(VfsError::Denied(SetAttributes));
    set(&alice, "/up", mode(0o644)).await.unwrap();
    set(&alice, "/up", times).await.unwrap();
    assert_eq!(set(&alice, "/old", mode(0o644)).await, denied);
}

#[tokio::test]
async fn append_permission_does_not_allow_truncating_handle() {
    let fixture = Fixture::new();
    fixture.set_grants(vec![grant("/", &[Append, SetAttributes])]);
    fixture.write_file("log", b"one");
    let alice = User::alice(&fixture);
    let appending = crate::OpenOptions {
        append: true,
        ..resuming()
    };
    let file = alice.open("/log", &appending).await.unwrap();
    let truncate = AttributeChange {
        size: Some(0),
        ..AttributeChange::default()
    };
    assert_eq!(file.set_attributes(&truncate).await, Err(VfsError::Denied(Overwrite)));
    file.set_attributes(&mode(0o600)).await.unwrap();
    file.commit().await.unwrap();
    assert_eq!(fixture.read_file("log").unwrap(), b"one");
}

#[tokio::test]
async fn reports_storage_space() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let space = alice.vfs.space(&alice.session, &path("/")).await.unwrap();
    assert!(space.blocks > 0 && space.namemax >= 255);
}
