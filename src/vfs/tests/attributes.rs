//! Attributes: what can be changed, what never is.

use argosy_model::catalog::Operation::{Append, List, Overwrite, SetAttributes, Write};
use argosy_model::clock::UnixMillis;
use bytes::Bytes;
use futures_util::FutureExt;
use rustix::io::Errno;

use super::fixture::{House, User, grant, path, resuming, writing};
use crate::local::FaultPoint;
use crate::{AttributeChange, VfsError};

async fn set(user: &User, at: &str, change: AttributeChange) -> Result<(), VfsError> {
    user.vfs.set_attributes(&user.session, &path(at), &change).await
}

fn mode(mode: u32) -> AttributeChange {
    AttributeChange {
        mode: Some(mode),
        ..AttributeChange::default()
    }
}

#[tokio::test]
async fn mode_times_and_size_are_changed_by_path() {
    let house = House::new();
    house.put("a", b"0123456789");
    let alice = User::alice(&house);
    let change = AttributeChange {
        size: Some(4),
        mode: Some(0o640),
        owner: None,
        times: Some((UnixMillis(1_000_000_000_123), UnixMillis(-1500))),
    };
    set(&alice, "/a", change).await.unwrap();
    let seen = alice.lstat("/a").await.unwrap();
    assert_eq!((seen.size, seen.mode), (4, 0o640));
    assert_eq!(
        (seen.accessed, seen.modified),
        (UnixMillis(1_000_000_000_123), UnixMillis(-1500))
    );
    assert_eq!(set(&alice, "/missing", mode(0o600)).await, Err(VfsError::NotFound));
    alice.make_folder("/dir").await.unwrap();
    set(&alice, "/dir", mode(0o700)).await.unwrap();
    assert_eq!(alice.lstat("/dir").await.unwrap().mode, 0o700);
}

#[tokio::test]
async fn a_short_note_takes_little_room_in_memory() {
    let house = House::new();
    house.put("a", b"");
    let User { vfs, session } = &User::alice(&house);
    let short = Bytes::from_static(b"short");
    vfs.set_note(session, &path("/a"), short).await.unwrap();
    let names = vec![Bytes::from_static(b"a")];
    let mut notes = vfs.notes_in(session, &path("/"), names).await.unwrap();
    notes.push(vfs.note(session, &path("/a")).await.unwrap());
    for note in notes {
        let note = note.try_into_mut().unwrap();
        assert!(note[..] == b"short"[..] && note.capacity() < 100, "{}", note.capacity());
    }
}

#[tokio::test]
async fn a_file_gets_its_note_and_its_times_or_neither() {
    let house = House::new();
    let failing = house.node_failing(FaultPoint::Times, Errno::PERM);
    let times = Some((UnixMillis(1000), UnixMillis(1000)));
    for old in [&b""[..], b"old"] {
        house.put("a", b"");
        for (vfs, note, modified) in [(&failing, old, false), (&house.node(1), &b"new"[..], true)] {
            let session = &house.session("alice");
            let first = Bytes::copy_from_slice(old);
            vfs.set_note(session, &path("/a"), first).await.unwrap();
            let change = move |found: &[u8]| {
                assert_eq!(found, old);
                Bytes::from_static(b"new")
            };
            let done = vfs.change_note(session, &path("/a"), change, times).await;
            assert_eq!(done.is_ok(), modified, "{done:?}");
            assert_eq!(vfs.note(session, &path("/a")).await.unwrap(), note);
            let found = vfs.attributes(session, &path("/a"), true).await.unwrap().modified;
            assert_eq!(found == UnixMillis(1000), modified);
        }
    }
}

#[tokio::test]
async fn an_upload_to_memory_gets_its_mode_and_times_at_once() {
    let house = House::in_folder(tempfile::tempdir_in("/dev/shm").unwrap());
    let alice = User::alice(&house);
    let file = alice.begin("/a", b"small").await;
    let change = AttributeChange {
        times: Some((UnixMillis(1_000), UnixMillis(2_000))),
        ..mode(0o640)
    };
    assert_eq!(file.set_attributes(&change).now_or_never(), Some(Ok(())));
    file.commit().await.unwrap();
    let seen = alice.lstat("/a").await.unwrap();
    assert_eq!((seen.mode, seen.modified), (0o640, UnixMillis(2_000)));
}

#[tokio::test]
async fn set_id_bits_are_never_set() {
    let house = House::new();
    house.put("a", b"");
    let alice = User::alice(&house);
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
        .make_folder(&alice.session, &path("/dir"), Some(0o6755))
        .await
        .unwrap();
    assert_eq!(alice.lstat("/dir").await.unwrap().mode & 0o6000, 0);
}

#[tokio::test]
async fn the_owner_stays_and_only_the_same_one_is_accepted() {
    let house = House::new();
    house.put("a", b"");
    let alice = User::alice(&house);
    let seen = alice.lstat("/a").await.unwrap();
    let owner = |uid, gid| AttributeChange {
        owner: Some((uid, gid)),
        ..AttributeChange::default()
    };
    set(&alice, "/a", owner(seen.uid, seen.gid)).await.unwrap();
    assert!(matches!(
        set(&alice, "/a", owner(seen.uid + 1, seen.gid)).await,
        Err(VfsError::Unsupported(_))
    ));
}

/// As JSch, Commons VFS on top of it, and users of libssh2 do it: what STAT told comes back with one thing changed.
#[tokio::test]
async fn a_size_that_is_sent_back_as_it_was_told_is_no_cut() {
    let house = House::new();
    house.grants(vec![grant("/", &[List, SetAttributes])]);
    house.put("dir/a", b"0123");
    let alice = User::alice(&house);
    for at in ["/dir/a", "/dir"] {
        let told = alice.lstat(at).await.unwrap();
        let back = AttributeChange {
            size: Some(told.size),
            mode: Some(told.mode),
            owner: Some((told.uid, told.gid)),
            times: Some((told.accessed, UnixMillis(7000))),
        };
        assert_eq!(set(&alice, at, back.clone()).await, Ok(()), "{at}");
        let seen = alice.lstat(at).await.unwrap();
        assert_eq!((seen.size, seen.modified), (told.size, UnixMillis(7000)), "{at}");
        let longer = AttributeChange {
            size: Some(told.size + 1),
            ..back
        };
        assert_eq!(set(&alice, at, longer).await, Err(VfsError::Denied(Overwrite)), "{at}");
    }
}

#[tokio::test]
async fn an_upload_of_the_sessions_own_needs_only_the_right_to_write() {
    let house = House::new();
    house.grants(vec![grant("/", &[Write, List])]);
    house.put("old", b"");
    let alice = User::alice(&house);
    let file = alice.begin("/up", b"1").await;
    set(&alice, "/up", mode(0o600)).await.unwrap();
    let times = AttributeChange {
        times: Some((UnixMillis(5000), UnixMillis(7000))),
        ..AttributeChange::default()
    };
    file.set_attributes(&times).await.unwrap();
    file.commit().await.unwrap();
    assert_eq!(alice.lstat("/up").await.unwrap().modified, UnixMillis(7000));
    let refused = Err(VfsError::Denied(SetAttributes));
    assert_eq!(set(&alice, "/up", mode(0o644)).await, refused.clone());
    assert_eq!(set(&alice, "/old", mode(0o644)).await, refused);
}

#[tokio::test]
async fn who_may_only_append_cuts_nothing_by_the_open_file_either() {
    let house = House::new();
    house.grants(vec![grant("/", &[Append, SetAttributes])]);
    house.put("log", b"one");
    let alice = User::alice(&house);
    let appending = crate::OpenOptions {
        append: true,
        ..resuming()
    };
    let file = alice.open("/log", &appending).await.unwrap();
    let cut = AttributeChange {
        size: Some(0),
        ..AttributeChange::default()
    };
    assert_eq!(file.set_attributes(&cut).await, Err(VfsError::Denied(Overwrite)));
    file.set_attributes(&mode(0o600)).await.unwrap();
    file.commit().await.unwrap();
    assert_eq!(house.get("log").unwrap(), b"one");
}

#[tokio::test]
async fn space_is_told() {
    let house = House::new();
    let alice = User::alice(&house);
    let space = alice.vfs.space(&alice.session, &path("/")).await.unwrap();
    assert!(space.blocks > 0 && space.namemax >= 255);
}
