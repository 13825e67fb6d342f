//! Tests for the sizes, locations and hashes in file events, and for `file-arrived`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use argosy_events::Journal;
use argosy_model::catalog::testing::object;
use argosy_model::catalog::{Group, SETTINGS_NAME, Settings};
use argosy_model::clock::UnixMillis;
use argosy_storage::posix::{FaultPoint, Faults};
use aws_lc_rs::digest;
use bytes::Bytes;
use futures_util::future::join_all;
use rustix::io::Errno;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::limits::{BULK_READ_BYTES, MAX_INLINE_READ_BYTES};
use crate::tests::fixture::{Fixture, User, account, name, path, reading, resuming, writing};
use crate::{AttributeChange, NewUpload, OpenFile, OpenOptions};

/// Two nodes that hash files and share one journal.
struct Recorder {
    fixture: Fixture,
    journal: Journal,
    folder: TempDir,
    /// Number of events that have been returned already.
    seen: AtomicUsize,
}

impl Recorder {
    fn new() -> Self {
        let fixture = Fixture::new();
        let folder = tempfile::tempdir().unwrap();
        let journal = Journal::open(folder.path(), "n1", fixture.clock.clone()).unwrap();
        let seen = AtomicUsize::new(0);
        let recorder = Self {
            fixture,
            journal,
            folder,
            seen,
        };
        recorder.set_settings(json!({"audit": {"hash_files": true}}));
        recorder
    }

    fn set_settings(&self, spec: Value) {
        let settings: Settings = serde_json::from_value(spec).unwrap();
        self.fixture.update_view(|view| {
            view.settings
                .insert(name(SETTINGS_NAME), object(SETTINGS_NAME, settings));
        });
    }

    fn alice(&self, node: u64) -> User {
        self.alice_with(node, |_| None)
    }

    fn alice_with(&self, node: u64, hook: impl Fn(FaultPoint) -> Option<Errno> + Send + Sync + 'static) -> User {
        let vfs = self
            .fixture
            .node_with(node, self.journal.clone(), Faults::from_hook(hook));
        User::new(&self.fixture, &vfs, "alice")
    }

    /// Returns the file events since the last call.
    fn take(&self) -> Vec<Value> {
        self.journal.flush();
        let files = std::fs::read_dir(self.folder.path())
            .unwrap()
            .map(|entry| entry.unwrap().path());
        let files = files.filter(|file| file.extension().is_some_and(|extension| extension == "jsonl"));
        let text: String = files.map(|file| std::fs::read_to_string(file).unwrap()).collect();
        let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        let mut events: Vec<Value> = lines.map(|line| serde_json::from_str(line).unwrap()).collect();
        events.retain(|event| event["path"].is_string());
        events.split_off(self.seen.swap(events.len(), Ordering::Relaxed))
    }

    /// Asserts that the new events have the given fields.
    #[track_caller]
    fn expect(&self, expected: &[Value]) {
        let events = self.take();
        assert_eq!(events.len(), expected.len(), "{events:#?}");
        for (event, fields) in events.iter().zip(expected) {
            for (key, value) in fields.as_object().unwrap() {
                assert_eq!(&event[key], value, "{key} in {event}");
            }
        }
    }
}

fn sha256(content: &[u8]) -> String {
    hex::encode(digest::digest(&digest::SHA256, content).as_ref())
}

fn named(event: &str) -> Value {
    json!({"event": event})
}

fn whole(event: &str, content: &[u8]) -> Value {
    json!({"event": event, "outcome": "success", "size": content.len(), "sha256": sha256(content)})
}

fn arrived(path: &str, via: &str, content: &[u8]) -> Value {
    json!({"event": "file-arrived", "path": path, "via": via, "size": content.len(), "sha256": sha256(content)})
}

async fn write(file: &OpenFile, offset: u64, data: &'static str) {
    file.write_at(offset, Bytes::from_static(data.as_bytes()))
        .await
        .unwrap();
}

async fn resize(file: &OpenFile, size: u64) {
    let change = AttributeChange {
        size: Some(size),
        ..AttributeChange::default()
    };
    file.set_attributes(&change).await.unwrap();
}

#[tokio::test]
async fn events_have_locations_sizes_and_groups_but_no_hash_by_default() {
    let recorder = Recorder::new();
    recorder.set_settings(json!({}));
    let child = Group {
        groups: vec![name("all").into()],
        ..Group::default()
    };
    recorder.fixture.update_view(|view| {
        view.groups.insert(name("all"), object("all", Group::default()));
        view.groups.insert(name("partners"), object("partners", child));
    });
    let mut spec = account("/alice");
    spec.groups = vec![name("partners").into()];
    recorder.fixture.set_account("alice", spec);
    let alice = recorder.alice(1);
    alice.upload("/a", b"12345").await.unwrap();
    alice.download("/a").await.unwrap();
    alice.rename("/a", "/b", false).await.unwrap();
    alice.remove("/b").await.unwrap();
    let event = |event: &str, path: &str| {
        json!({
            "event": event, "path": path, "storage": "disk", "storage_path": format!("/alice{path}"), "size": 5,
            "service": "sftp", "groups": ["partners", "all"], "sha256": null,
        })
    };
    let mut renamed = event("renamed", "/a");
    let mut moved = event("file-arrived", "/b");
    renamed["target_storage"] = json!("disk");
    renamed["target_storage_path"] = json!("/alice/b");
    moved["source"] = json!("/a");
    recorder.expect(&[
        event("file-arrived", "/a"),
        event("file-downloaded", "/a"),
        renamed,
        moved,
        event("file-deleted", "/b"),
    ]);
}

#[tokio::test]
async fn sendfile_is_counted_and_used_only_if_nothing_needs_the_bytes() {
    let recorder = Recorder::new();
    recorder.fixture.write_file("a", b"content");
    let alice = recorder.alice(1);
    let (socket, client) = std::os::unix::net::UnixStream::pair().unwrap();
    let socket = std::sync::Arc::new(socket.into());
    let file = alice.open("/a", &reading()).await.unwrap();
    assert_eq!(file.send_to(&socket, 0, 9).await, None, "not hashed");
    file.suppress_event();

    recorder.set_settings(json!({}));
    let file = alice.open("/a", &reading()).await.unwrap();
    for (offset, sent) in [(0, 4), (4, 3), (7, 0)] {
        assert_eq!(file.send_to(&socket, offset, 4).await, Some(sent));
    }
    let mut spec = account("/alice");
    let limits = argosy_model::catalog::Restrictions {
        download_rate: Some(argosy_model::units::ByteSize(1_000_000)),
        ..Default::default()
    };
    spec.restrictions = limits.into();
    recorder.fixture.set_account("alice", spec);
    assert_eq!(file.send_to(&socket, 0, 9).await, None, "not throttled");
    recorder.fixture.set_account("alice", account("/alice"));
    recorder.fixture.set_grants(Vec::new());
    assert_eq!(file.send_to(&socket, 0, 9).await, None, "not authorized");
    file.commit().await.unwrap();
    recorder.expect(&[json!({"event": "file-downloaded", "outcome": "success", "bytes": 7})]);
    drop(socket);
    assert_eq!(std::io::read_to_string(client).unwrap(), "content");
}

#[tokio::test]
async fn upload_hash_is_right_for_any_order_of_changes() {
    #[derive(Clone, Copy)]
    enum Step {
        Write(u64, &'static str),
        Resize(u64),
    }
    use Step::{Resize, Write};
    let cases: [(&[Step], &str, bool); 9] = [
        (&[], "", false),
        (&[Write(0, "abc"), Write(3, "def"), Resize(6)], "abcdef", false),
        (&[Resize(4), Write(0, "abcd")], "abcd", false),
        (&[Write(3, "def"), Write(0, "abc")], "abcdef", true),
        (&[Write(0, "ab"), Write(4, "ef"), Write(2, "cd")], "abcdef", true),
        (&[Write(0, "abc"), Write(1, "X")], "aXc", true),
        (&[Write(0, "abc"), Write(0, "XYZ")], "XYZ", true),
        (&[Write(0, "abc"), Resize(1), Resize(3)], "a\0\0", true),
        (&[Write(0, "abc"), Resize(4)], "abc\0", true),
    ];
    let recorder = Recorder::new();
    let reads = Arc::new(AtomicUsize::new(0));
    let counter = reads.clone();
    let alice = recorder.alice_with(1, move |point| {
        counter.fetch_add(usize::from(point == FaultPoint::Read), Ordering::Relaxed);
        None
    });
    for (changes, content, is_read_back) in cases {
        let file = alice.open("/a", &writing()).await.unwrap();
        for step in changes {
            match *step {
                Write(offset, data) => write(&file, offset, data).await,
                Resize(size) => resize(&file, size).await,
            }
        }
        file.commit().await.unwrap();
        assert_eq!(reads.swap(0, Ordering::Relaxed) > 0, is_read_back, "{content:?}");
        let content = content.as_bytes();
        recorder.expect(&[arrived("/a", "upload", content)]);
    }
}

#[tokio::test]
async fn resumed_uploads_arrive_once_with_total_size_and_hash() {
    let recorder = Recorder::new();
    let first = recorder.alice(1);
    let second = recorder.alice(2);
    first.interrupt(first.start_upload("/a", b"abc").await).await;
    recorder.expect(&[json!({"event": "upload-aborted", "outcome": "aborted", "bytes": 3, "size": null})]);
    let file = second.open("/a", &resuming()).await.unwrap();
    write(&file, 3, "def").await;
    file.commit().await.unwrap();
    let resumed = |path: &str| {
        let mut event = arrived(path, "upload", b"abcdef");
        event["bytes"] = json!(3);
        event
    };
    recorder.expect(&[resumed("/a")]);

    let new = NewUpload {
        path: path("/b"),
        length: Some(6),
        overwrite: false,
        leaves_mark: false,
        metadata: String::new(),
        ttl: Duration::from_secs(3600),
    };
    let id = first.vfs.create_resumable(&first.session, &new).await.unwrap();
    let upload = first.vfs.lock_resumable(&first.session, id).await.unwrap().unwrap();
    write(upload.file(), 0, "abc").await;
    upload.release().await.unwrap();
    let upload = second.vfs.lock_resumable(&second.session, id).await.unwrap().unwrap();
    write(upload.file(), 3, "def").await;
    upload.publish().await.unwrap();
    recorder.expect(&[named("upload-appended"), resumed("/b")]);
}

#[tokio::test]
async fn temporary_file_arrives_when_it_gets_its_final_name() {
    let recorder = Recorder::new();
    recorder.fixture.allow_links();
    let first = recorder.alice(1);
    let second = recorder.alice(2);
    first.upload("/a.filepart", b"abc").await.unwrap();
    first.rename("/a.filepart", "/a.tmp", false).await.unwrap();
    recorder.expect(&[whole("upload-stored", b"abc"), named("renamed")]);
    second
        .vfs
        .create_hard_link(&second.session, &path("/a.tmp"), &path("/l"))
        .await
        .unwrap();
    recorder.expect(&[named("linked"), arrived("/l", "link", b"abc")]);
    second.rename("/a.tmp", "/l", false).await.unwrap_err();
    second.rename("/a.tmp", "/a", false).await.unwrap();
    second.rename("/a", "/a", true).await.unwrap();
    let renamed = || named("renamed");
    recorder.expect(&[renamed(), renamed(), arrived("/a", "rename", b"abc"), renamed()]);

    // The client renames the file before it closes it.
    let file = first.start_upload("/b.part", b"def").await;
    first.rename("/b.part", "/b", false).await.unwrap();
    file.commit().await.unwrap();
    recorder.expect(&[renamed(), arrived("/b", "upload", b"def")]);

    first.create_folder("/d.tmp").await.unwrap();
    first.rename("/d.tmp", "/d", false).await.unwrap();
    recorder.expect(&[named("folder-created"), renamed()]);

    recorder.set_settings(json!({"audit": {"hash_files": true}, "temporary_names": ["wip_*"]}));
    first.upload("/wip_c", b"x").await.unwrap();
    first.upload("/c.tmp", b"x").await.unwrap();
    recorder.expect(&[named("upload-stored"), arrived("/c.tmp", "upload", b"x")]);
}

#[tokio::test]
async fn each_upload_is_counted_once_under_any_name() {
    let recorder = Recorder::new();
    let alice = recorder.alice(1);
    alice.upload("/a", b"abc").await.unwrap();
    alice.upload("/b.tmp", b"de").await.unwrap();
    alice.rename("/b.tmp", "/b", false).await.unwrap();
    recorder.expect(&[
        json!({"event": "file-arrived", "via": "upload", "bytes": 3}),
        json!({"event": "upload-stored", "via": null, "bytes": 2}),
        named("renamed"),
        json!({"event": "file-arrived", "via": "rename", "bytes": 0}),
    ]);
    let counts = recorder.journal.counters().counts();
    for operation in ["file-arrived", "upload-stored"] {
        assert_eq!(counts.transfers[&[operation]].0, 1, "{operation}");
    }
}

#[tokio::test]
async fn edit_arrives_only_if_it_reaches_the_end() {
    let recorder = Recorder::new();
    let alice = recorder.alice(1);
    let appending = OpenOptions {
        append: true,
        ..resuming()
    };
    for (options, offset, data, arrival) in [
        (resuming(), 0, "X", None),
        (resuming(), 1, "X", None),
        (resuming(), 3, "def", Some("abcdef")),
        (resuming(), 0, "XYZ", Some("XYZ")),
        (appending.clone(), 0, "d", Some("abcd")),
        (appending, 0, "", None),
    ] {
        recorder.fixture.write_file("a", b"abc");
        let file = alice.open("/a", &options).await.unwrap();
        write(&file, offset, data).await;
        file.commit().await.unwrap();
        match arrival.map(str::as_bytes) {
            Some(content) => recorder.expect(&[whole("file-edited", content), arrived("/a", "edit", content)]),
            None => recorder.expect(&[json!({"event": "file-edited", "size": 3, "sha256": null})]),
        }
    }
    // OpenSSH's `scp` writes from the start and then sets the size.
    let file = alice.open("/a", &resuming()).await.unwrap();
    write(&file, 0, "XY").await;
    resize(&file, 2).await;
    file.commit().await.unwrap();
    recorder.expect(&[arrived("/a", "upload", b"XY")]);
}

#[tokio::test]
async fn upload_with_two_handles_arrives_when_the_last_is_closed() {
    let recorder = Recorder::new();
    let alice = recorder.alice(1);
    let first = alice.start_upload("/a", b"abc").await;
    let second = alice.open("/a", &resuming()).await.unwrap();
    first.commit().await.unwrap();
    recorder.expect(&[whole("upload-stored", b"abc")]);
    write(&second, 3, "def").await;
    second.commit().await.unwrap();
    recorder.expect(&[arrived("/a", "upload", b"abcdef")]);
}

#[tokio::test]
async fn failed_or_rejected_close_is_no_arrival() {
    let recorder = Recorder::new();
    let aborted = |outcome: &str| json!({"event": "upload-aborted", "outcome": outcome, "sha256": null});
    for failing in [FaultPoint::SyncFile, FaultPoint::Rename] {
        let alice = recorder.alice_with(1, move |point| (point == failing).then_some(Errno::IO));
        alice.upload("/a", b"abc").await.unwrap_err();
        recorder.expect(&[aborted("error")]);
    }
    let file = recorder.alice(1).start_upload("/a", b"abc").await;
    recorder.fixture.set_grants(Vec::new());
    file.commit().await.unwrap_err();
    recorder.expect(&[aborted("denied")]);
}

#[tokio::test]
async fn only_complete_downloads_have_a_hash() {
    let recorder = Recorder::new();
    let alice = recorder.alice(1);
    recorder.fixture.write_file("a", b"abcdef");
    let cases: [(&[(u64, usize)], bool); 5] = [
        (&[(0, 3), (3, 9), (12, 9)], true),
        (&[(0, 4), (2, 4)], true),
        (&[(3, 3), (0, 3)], true),
        (&[(0, 3), (0, 3)], false),
        (&[(1, 5)], false),
    ];
    for (reads, is_complete) in cases {
        let file = alice.open("/a", &reading()).await.unwrap();
        for (offset, length) in reads {
            file.read_at(*offset, *length).await.unwrap();
        }
        file.commit().await.unwrap();
        let hash = is_complete.then(|| sha256(b"abcdef"));
        recorder.expect(&[json!({"event": "file-downloaded", "size": 6, "sha256": hash})]);
    }

    // What is read back must be what the client has received.
    let file = alice.open("/a", &reading()).await.unwrap();
    file.read_at(3, 3).await.unwrap();
    file.read_at(0, 3).await.unwrap();
    recorder.fixture.write_file("a", b"abcXYZ");
    let changed = std::fs::File::open(recorder.fixture.on_disk("a")).unwrap();
    changed.set_modified(std::time::UNIX_EPOCH).unwrap();
    file.commit().await.unwrap();
    recorder.expect(&[json!({"event": "file-downloaded", "sha256": null})]);
}

#[tokio::test]
async fn concurrent_reads_are_hashed_in_order() {
    const LARGE: usize = MAX_INLINE_READ_BYTES + 1;
    let recorder = Recorder::new();
    let alice = recorder.alice(1);
    let content: Vec<u8> = (0..=250).cycle().take(LARGE + 10).collect();
    recorder.fixture.write_file("a", &content);
    let file = alice.open("/a", &reading()).await.unwrap();
    // The first read needs the pool, while the second is served from the page cache.
    for read in join_all([file.read_at(0, LARGE), file.read_at(LARGE as u64, 10)]).await {
        read.unwrap();
    }
    recorder.fixture.write_file("a", b"too late to read back");
    file.commit().await.unwrap();
    recorder.expect(&[whole("file-downloaded", &content)]);
}

#[tokio::test]
async fn slow_hash_follows_the_arrival_as_its_own_event() {
    let recorder = Recorder::new();
    let clock = recorder.fixture.clock.clone();
    let alice = recorder.alice_with(1, move |point| {
        if point == FaultPoint::Read {
            clock.set(UnixMillis(clock.now().0 + 10_000));
        }
        None
    });
    let content = vec![7; 3 * BULK_READ_BYTES];
    recorder.fixture.write_file("a.part", &content);
    alice.rename("/a.part", "/a", false).await.unwrap();
    let permits = u32::try_from(crate::limits::MAX_BACKGROUND_HASHES).unwrap();
    drop(alice.vfs.inner.background_hashes.acquire_many(permits).await.unwrap());
    let events = recorder.take();
    let find = |name: &str| events.iter().find(|event| event["event"] == name).unwrap();
    let arrival = find("file-arrived");
    let hashed = find("file-hashed");
    assert!(
        arrival["size"] == content.len() && arrival["sha256"].is_null(),
        "{arrival}"
    );
    assert!(
        hashed["path"] == "/a" && hashed["sha256"] == sha256(&content),
        "{hashed}"
    );
}
