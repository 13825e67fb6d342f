//! Edits by two clients on two nodes, which have the same results on every kind of storage.

mod model;
mod quotas;

use std::sync::Arc;

use argosy_model::catalog::tables::migrations::{Migration, MigrationMode, MigrationProgress};
use argosy_model::catalog::testing::object;
use argosy_model::catalog::{self, StorageKeyState};
use argosy_storage::object::ObjectContext;
use argosy_storage::testing::{Flavor, ObjectServer, TestKeys};
use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::future::{BoxFuture, join_all};

use super::fixture::{Fixture, User, account, name, path, resuming, writing};
use crate::{
    AttributeChange, MemoryBudget, OpenFile, OpenOptions, ScanRequest, ScanVerdict, Scanner, VfsError, VfsHooks,
};

/// What lies between the VFS and the storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Layer {
    Plain,
    Encrypted,
    Scanned,
}

/// Rejects the files that contain `virus`.
struct WordScanner;

impl Scanner for WordScanner {
    fn scan<'a>(&'a self, request: ScanRequest<'a>) -> BoxFuture<'a, ScanVerdict> {
        Box::pin(async move {
            let chunks: Vec<Bytes> = request.content.try_collect().await.unwrap();
            if chunks.concat().windows(5).any(|word| word == b"virus") {
                return ScanVerdict::Infected("test".to_owned());
            }
            ScanVerdict::Clean
        })
    }
}

/// One storage, and a session of `alice` on each of two nodes.
struct Site {
    fixture: Fixture,
    users: [User; 2],
    is_in_place: bool,
}

impl Site {
    /// Uses a folder unless there is a `bucket`.
    fn new(bucket: Option<Flavor>, layer: Layer) -> Self {
        let fixture = Fixture::in_memory();
        if let Some(flavor) = bucket {
            let spec = ObjectServer::shared(flavor).bucket().spec();
            fixture.update_storage(|storage| *storage = argosy_storage::testing::storage_of(spec));
        }
        match layer {
            Layer::Plain => {}
            Layer::Encrypted => {
                fixture.update_storage(|storage| storage.encryption.enabled = true);
                fixture.update_view(|view| TestKeys::install(view, &name("disk"), StorageKeyState::InUse));
            }
            Layer::Scanned => {
                let scanner = serde_json::json!({"type": "clamd", "address": "127.0.0.1:3310"});
                let scanner = object("words", serde_json::from_value::<catalog::Scanner>(scanner).unwrap());
                fixture.update_view(|view| view.scanners.insert(name("words"), scanner));
                fixture.update_storage(|storage| storage.scanner = Some(name("words").into()));
            }
        }
        let coordinator = ObjectContext::default().coordinator;
        let users = [1, 2].map(|node| {
            let coordinator = coordinator.clone();
            let hooks = VfsHooks {
                keys: Some(Arc::new(TestKeys)),
                scanner: Some(Arc::new(WordScanner)),
                object_context: Some(Box::new(move |_| ObjectContext {
                    unseal: Arc::new(|_, secret| Box::pin(async move { Some(secret.sealed.into()) })),
                    budget: MemoryBudget::new(1 << 30),
                    coordinator: coordinator.clone(),
                    ..ObjectContext::default()
                })),
                ..VfsHooks::default()
            };
            User::new(&fixture, &fixture.numbered_node(node, hooks), "alice")
        });
        Self {
            fixture,
            users,
            is_in_place: bucket.is_none() && layer == Layer::Plain,
        }
    }
}

/// Returns the options with which a mount opens an existing file.
fn editing() -> OpenOptions {
    OpenOptions {
        read: true,
        create: false,
        ..resuming()
    }
}

fn appending() -> OpenOptions {
    OpenOptions {
        append: true,
        ..resuming()
    }
}

fn size(size: usize) -> AttributeChange {
    AttributeChange {
        size: Some(size as u64),
        ..AttributeChange::default()
    }
}

async fn write(file: &OpenFile, offset: usize, data: &[u8]) -> Result<(), VfsError> {
    file.write_at(offset as u64, Bytes::copy_from_slice(data)).await
}

/// Both nodes create the log at once, and each has two clients, of which one never syncs.
async fn check_concurrent_appends(site: &Site) {
    let clients = (0..4).map(|client| {
        // A second session of one account would resume the upload that creates the log.
        let logger = format!("logger-{client}");
        site.fixture.set_account(&logger, account("/alice"));
        let user = User::new(&site.fixture, &site.users[client % 2].vfs, &logger);
        tokio::spawn(async move {
            let mut lines = Vec::new();
            for round in 0..2 {
                let file = match user.open("/log", &appending()).await {
                    // The log has appeared during the lookup.
                    Err(VfsError::TakenOver) => user.open("/log", &appending()).await.unwrap(),
                    opened => opened.unwrap(),
                };
                for number in 0..2 {
                    lines.push(format!("{client}.{round}.{number}\n"));
                    write(&file, 0, lines.last().unwrap().as_bytes()).await.unwrap();
                    if client < 2 {
                        file.sync().await.unwrap();
                    }
                }
                file.commit().await.unwrap();
            }
            lines
        })
    });
    let written = join_all(clients).await;
    let log = String::from_utf8(site.users[0].download("/log").await.unwrap()).unwrap();
    for (client, lines) in written.into_iter().enumerate() {
        let own = log
            .split_inclusive('\n')
            .filter(|line| line.starts_with(&format!("{client}.")));
        assert_eq!(Vec::from_iter(own), lines.unwrap());
    }
}

async fn check_sizes_and_holes(
    Site {
        users: [user, other], ..
    }: &Site,
) {
    user.upload("/sized", b"0123456789").await.unwrap();
    for (length, expected) in [(12, &b"0123456789\0\0"[..]), (3, b"012"), (0, b"")] {
        let change = size(length);
        user.vfs
            .set_attributes(&user.session, &path("/sized"), &change)
            .await
            .unwrap();
        assert_eq!(other.download("/sized").await.unwrap(), expected);
    }
    let file = user.open("/sparse", &writing()).await.unwrap();
    write(&file, 2, b"x").await.unwrap();
    file.set_attributes(&size(5)).await.unwrap();
    file.commit().await.unwrap();
    assert_eq!(other.download("/sparse").await.unwrap(), b"\0\0x\0\0");
}

async fn check_renames_and_removals(site: &Site) {
    let [user, other] = &site.users;
    let neighbor = User::new(&site.fixture, &user.vfs, "alice");
    user.upload("/a", b"0").await.unwrap();
    let file = user.open("/a", &appending()).await.unwrap();
    write(&file, 0, b"1").await.unwrap();
    assert_eq!(user.size("/a").await, Ok(2));
    assert!(user.names("/").await.contains(&("a".to_owned(), 2)));
    user.rename("/a", "/b", false).await.unwrap();
    assert_eq!(other.download("/b").await.unwrap(), b"01");
    write(&file, 0, b"2").await.unwrap();
    neighbor.rename("/b", "/c", false).await.unwrap();
    file.sync().await.unwrap();
    assert_eq!(other.download("/c").await.unwrap(), b"012");

    other.remove("/c").await.unwrap();
    assert_eq!(write(&file, 0, b"3").await, Err(VfsError::deleted_while_open()));
    drop(file);

    user.upload("/d", b"0").await.unwrap();
    let file = user.open("/d", &appending()).await.unwrap();
    write(&file, 0, b"1").await.unwrap();
    other.remove("/d").await.unwrap();
    assert_eq!(file.sync().await, Err(VfsError::deleted_while_open()));
    assert_eq!(other.size("/d").await, Err(VfsError::NotFound));
}

/// The file has several parts in a bucket, and the second writer changes it under the first.
async fn check_large_file(
    Site {
        users: [user, other], ..
    }: &Site,
) {
    const STEP: usize = 1 << 20;
    let mut content = Vec::from_iter((0..251).map(|byte| byte as u8)).repeat(12 * STEP / 251);
    let write_range = async |file: &OpenFile, content: &[u8], start: usize| {
        for (offset, chunk) in (start..).step_by(STEP).zip(content[start..].chunks(STEP)) {
            write(file, offset, chunk).await.unwrap();
        }
    };
    let file = user.open("/large", &writing()).await.unwrap();
    write_range(&file, &content[..6 * STEP], 0).await;
    file.commit().await.unwrap();
    let first = user.open("/large", &editing()).await.unwrap();
    write_range(&first, &content, 6 * STEP).await;
    let second = other.open("/large", &editing()).await.unwrap();
    write(&second, 0, b"XX").await.unwrap();
    content[..2].copy_from_slice(b"XX");
    second.commit().await.unwrap();
    first.commit().await.unwrap();
    assert!(other.download("/large").await.unwrap() == content);
}

/// Two sessions of one account create a log, and neither syncs it.
async fn check_created_log(site: &Site) {
    let [user, other_session] = &site.users;
    let creating = OpenOptions {
        create: true,
        ..appending()
    };
    let first = user.open("/created", &creating).await.unwrap();
    write(&first, 0, b"a1").await.unwrap();
    let second = other_session.open("/created", &creating).await.unwrap();
    write(&second, 0, b"b1").await.unwrap();
    second.commit().await.unwrap();
    write(&first, 2, b"a2").await.unwrap();
    first.commit().await.unwrap();
    assert_eq!(user.download("/created").await.unwrap(), b"b1a1a2");
}

/// One client sets a size and keeps the file open, while the other appends.
async fn check_append_after_resize(site: &Site) {
    let [user, other] = &site.users;
    for (options, length, is_accepted, expected) in [
        (editing(), 0, true, "+"),
        (editing(), 2, true, "01+"),
        (editing(), 5, true, "0123\0+"),
        (appending(), 0, true, "+"),
        // This could be the start of a replacement, which stays invisible.
        (resuming(), 0, false, "0123+"),
        (resuming(), 2, false, "0123+"),
    ] {
        user.upload("/cut", b"0123").await.unwrap();
        let log = other.open("/cut", &appending()).await.unwrap();
        let file = user.open("/cut", &options).await.unwrap();
        file.set_attributes(&size(length)).await.unwrap();
        write(&log, 0, b"+").await.unwrap();
        log.sync().await.unwrap();
        let refusal = (!is_accepted).then(VfsError::changed_since_resize);
        assert_eq!(file.commit().await.err(), refusal, "{expected}");
        log.commit().await.unwrap();
        assert_eq!(other.download("/cut").await.unwrap(), expected.as_bytes());
    }
}

/// Two accounts create one name without truncating it, and write different ranges.
async fn check_created_ranges(site: &Site) {
    site.fixture.set_account("neighbor", account("/alice"));
    let user = &site.users[0];
    let neighbor = User::new(&site.fixture, &site.users[1].vfs, "neighbor");
    for (name, offsets, syncs, expected) in [
        ("/ranges-1", [0, 3], true, b"aa\0bb"),
        ("/ranges-2", [3, 0], true, b"bb\0aa"),
        ("/ranges-3", [0, 3], false, b"aa\0bb"),
    ] {
        let first = user.open(name, &resuming()).await.unwrap();
        let second = neighbor.open(name, &resuming()).await.unwrap();
        write(&first, offsets[0], b"aa").await.unwrap();
        write(&second, offsets[1], b"bb").await.unwrap();
        for file in [first, second] {
            if syncs {
                file.sync().await.unwrap();
            } else {
                file.commit().await.unwrap();
            }
        }
        assert_eq!(user.download(name).await.unwrap(), expected);
    }

    let scp = user.open("/whole", &resuming()).await.unwrap();
    neighbor.upload("/whole", b"longer").await.unwrap();
    write(&scp, 0, b"new").await.unwrap();
    scp.set_attributes(&size(3)).await.unwrap();
    scp.commit().await.unwrap();
    assert_eq!(user.download("/whole").await.unwrap(), b"new");
}

/// The mark outlasts the file, and an upload that was removed has none.
async fn check_marks(site: &Site) {
    let [user, other] = &site.users;
    let new = crate::NewUpload {
        path: path("/marked"),
        length: Some(1),
        overwrite: false,
        leaves_mark: true,
        metadata: String::new(),
        ttl: crate::limits::MAX_RESUMABLE_TTL,
    };
    let lock = async |user: &User, id| loop {
        if let Some(result) = user.vfs.lock_resumable(&user.session, id).await.transpose() {
            return result;
        }
    };
    let mut ids = [0; 2];
    for id in &mut ids {
        *id = user.vfs.create_resumable(&user.session, &new).await.unwrap();
        let upload = lock(user, *id).await.unwrap();
        write(upload.file(), 0, b"x").await.unwrap();
        upload.scan().await.unwrap();
    }
    let [published, refused] = ids;
    lock(user, published).await.unwrap().publish().await.unwrap();
    assert_eq!(
        lock(user, refused).await.unwrap().publish().await,
        Err(VfsError::Exists)
    );
    assert_eq!(other.download("/marked").await.unwrap(), b"x");
    other.remove("/marked").await.unwrap();
    while !other.vfs.abort_resumable(&other.session, refused).await.unwrap() {}
    assert_eq!(lock(other, refused).await.err(), Some(VfsError::NotFound));
    assert_eq!(lock(other, published).await.err(), Some(VfsError::Exists));
    other.vfs.remove_mark(&other.session, published).await.unwrap();
    assert_eq!(lock(user, published).await.err(), Some(VfsError::NotFound));
}

async fn check_all(bucket: Option<Flavor>, layer: Layer, steps: usize) {
    let site = Site::new(bucket, layer);
    model::check(&site, steps).await;
    check_concurrent_appends(&site).await;
    if bucket.is_some() || layer == Layer::Encrypted {
        check_created_log(&site).await;
    }
    check_append_after_resize(&site).await;
    check_created_ranges(&site).await;
    check_marks(&site).await;
    check_sizes_and_holes(&site).await;
    check_renames_and_removals(&site).await;
    if bucket.is_some() {
        check_large_file(&site).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn edits_take_effect_in_a_folder() {
    check_all(None, Layer::Plain, 2000).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn edits_take_effect_in_an_encrypted_folder() {
    check_all(None, Layer::Encrypted, 600).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn edits_take_effect_in_a_scanned_folder() {
    check_all(None, Layer::Scanned, 300).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "full: needs MinIO, and makes thousands of requests"]
async fn edits_take_effect_in_a_bucket_full_tier() {
    for layer in [Layer::Plain, Layer::Encrypted, Layer::Scanned] {
        check_all(Some(Flavor::Minio), layer, 400).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "full: needs Garage, and makes thousands of requests"]
async fn edits_take_effect_on_garage_full_tier() {
    for layer in [Layer::Plain, Layer::Encrypted] {
        check_all(Some(Flavor::Garage), layer, 200).await;
    }
}

#[tokio::test]
async fn sync_publishes_only_what_the_scanner_has_accepted() {
    let Site {
        fixture,
        users: [user, other],
        ..
    } = Site::new(None, Layer::Scanned);
    user.upload("/a", b"a ").await.unwrap();
    let first = user.open("/a", &appending()).await.unwrap();
    let second = other.open("/a", &appending()).await.unwrap();
    write(&first, 0, b"vi").await.unwrap();
    write(&second, 0, b"rus").await.unwrap();
    assert_eq!(fixture.read_file("a").unwrap(), b"a ");
    first.sync().await.unwrap();
    assert!(matches!(second.sync().await, Err(VfsError::Infected { .. })));
    assert_eq!(fixture.read_file("a").unwrap(), b"a vi");
    assert!(fixture.staged_files().is_empty());

    let file = user.open("/large", &writing()).await.unwrap();
    assert!(matches!(write(&file, 25 << 20, b"x").await, Err(VfsError::Limit(_))));
}

#[tokio::test]
async fn interrupted_replacement_leaves_the_file_and_is_not_resumed_into_it() {
    let Site { users: [user, _], .. } = &Site::new(None, Layer::Encrypted);
    user.upload("/a", b"old").await.unwrap();
    let scp = user.open("/a", &resuming()).await.unwrap();
    write(&scp, 0, b"new content").await.unwrap();
    drop(scp);
    while user.open("/a", &appending()).await.err() != Some(VfsError::Interrupted(11)) {
        user.settle().await;
    }
    assert_eq!(user.download("/a").await.unwrap(), b"old");
}

#[tokio::test]
async fn edit_that_started_before_encryption_does_not_damage_the_encrypted_file() {
    for layer in [Layer::Plain, Layer::Scanned] {
        let site = Site::new(None, layer);
        let [user, other] = &site.users;
        user.upload("/a", b"old").await.unwrap();
        let file = user.open("/a", &editing()).await.unwrap();
        write(&file, 0, b"X").await.unwrap();
        let migration = Migration {
            revision: 1,
            mode: MigrationMode::Encrypt,
            started_at: site.fixture.clock.now(),
            progress: MigrationProgress::default(),
        };
        site.fixture.update_storage(|storage| storage.encryption.enabled = true);
        site.fixture.update_view(|view| {
            TestKeys::install(view, &name("disk"), StorageKeyState::InUse);
            view.operational.migrations.put(name("disk"), migration);
        });
        other.upload("/a", b"old").await.unwrap();
        assert_eq!(file.sync().await.is_err(), site.is_in_place);
        let expected = if site.is_in_place { b"old" } else { b"Xld" };
        assert_eq!(other.download("/a").await.unwrap(), expected);
    }
}
