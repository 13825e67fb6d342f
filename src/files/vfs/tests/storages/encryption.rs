//! Encrypted storages.

use std::collections::HashSet;
use std::sync::Arc;

use argosy_model::catalog::tables::migrations::{Migration, MigrationMode, MigrationPhase, MigrationProgress};
use argosy_model::catalog::{Operation, StorageKeyState};
use argosy_storage::encrypted::{BLOCK_BYTES, DecryptError, HEADER_BYTES, Key, KeyId, plain_size, stored_size};
use argosy_storage::testing::{Codec, TestKeys};
use bytes::Bytes;

use crate::tests::fixture::{Fixture, User, grant, name, path, reading, resuming, writing};
use crate::{AttributeChange, Attributes, FileVersion, OpenFile, OpenOptions, VfsError, VfsHooks};

fn set_up() -> (Fixture, User) {
    let fixture = Fixture::in_memory();
    fixture.update_storage(|storage| storage.encryption.enabled = true);
    fixture.update_view(|view| TestKeys::install(view, &name("disk"), StorageKeyState::InUse));
    let user = log_in(&fixture);
    (fixture, user)
}

/// Returns a session on a new node.
fn log_in(fixture: &Fixture) -> User {
    User::new(
        fixture,
        &fixture.node_with_hooks(VfsHooks {
            keys: Some(Arc::new(TestKeys)),
            ..VfsHooks::default()
        }),
        "alice",
    )
}

fn content(seed: usize, length: usize) -> Vec<u8> {
    Vec::from_iter((0..251).map(|index| (index + seed) as u8)).repeat(length / 251 + 1)[..length].to_vec()
}

fn appending() -> OpenOptions {
    OpenOptions {
        append: true,
        ..resuming()
    }
}

fn resize(size: usize) -> AttributeChange {
    AttributeChange {
        size: Some(size as u64),
        ..AttributeChange::default()
    }
}

async fn write(file: &OpenFile, offset: usize, data: &[u8]) {
    file.write_at(offset as u64, Bytes::copy_from_slice(data))
        .await
        .unwrap();
}

/// Interrupts the upload to `/a`, and returns the size at which it resumes.
async fn interrupt(user: &User, file: OpenFile) -> usize {
    drop(file);
    loop {
        user.settle().await;
        if let Ok(attributes) = user.lstat("/a").await
            && attributes.file_type == crate::FileType::Partial
        {
            return user.size("/a").await.unwrap() as usize;
        }
    }
}

#[test]
fn sizes_convert_in_both_directions() {
    for size in (0..50_000).chain([1 << 40]) {
        assert_eq!(plain_size(stored_size(size)), size);
        assert_ne!(stored_size(size) % BLOCK_BYTES as u64, 0);
    }
}

#[tokio::test]
async fn random_changes_match_a_plain_file() {
    let (fixture, user) = set_up();
    let mut state = 1_u64;
    let mut below = |limit: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as usize % limit
    };
    let mut model = Vec::new();
    for round in 0..400 {
        let options = OpenOptions {
            read: true,
            ..[writing(), resuming(), resuming(), appending()][below(4)].clone()
        };
        if options.truncate {
            model.clear();
        }
        let file = user.open("/a", &options).await.unwrap();
        for step in 0..below(8) {
            // Most positions are next to the end of a chunk.
            let mut position = || match below(4) {
                0 => below(70_000),
                _ => (plain_size((below(5) * BLOCK_BYTES) as u64) as usize + below(3)).saturating_sub(1),
            };
            let first = position();
            let second = position();
            let start = first.min(second);
            let length = first.abs_diff(second) + usize::from(first == second);
            match below(8) {
                0 => {
                    file.set_attributes(&resize(first)).await.unwrap();
                    model.resize(first, 0);
                }
                1 => file.sync().await.unwrap(),
                2 => assert!(
                    file.read_at(start as u64, length).await.unwrap()
                        == model[start.min(model.len())..(start + length).min(model.len())],
                    "round {round}"
                ),
                _ => {
                    let start = if options.append { model.len() } else { start };
                    let data = content(round + step, length);
                    write(&file, start, &data).await;
                    model.resize(model.len().max(start + length), 0);
                    model[start..start + length].copy_from_slice(&data);
                }
            }
            assert_eq!(user.size("/a").await, Ok(model.len() as u64), "round {round}");
        }
        file.commit().await.unwrap();
        assert!(
            Codec(Some(TestKeys::key())).decode(fixture.read_file("a").unwrap()) == model,
            "round {round}"
        );
        assert!(user.download("/a").await.unwrap() == model, "round {round}");
        assert_eq!(user.names("/").await, [("a".to_owned(), model.len() as u64)]);
    }
}

#[tokio::test]
async fn resumed_upload_compares_repeated_data() {
    let boundary = plain_size(2 * BLOCK_BYTES as u64) as usize;
    for length in [1, boundary, boundary + 1, 5 * boundary] {
        for is_same in [true, false] {
            let (_fixture, user) = set_up();
            let mut data = content(0, length);
            assert_eq!(interrupt(&user, user.start_upload("/a", &data).await).await, length);

            let start = user.lstat("/a").await.unwrap().size;
            data[start as usize] ^= u8::from(!is_same);
            let file = user.open("/a", &appending()).await.unwrap();
            let written = file.write_at(start, Bytes::from(data).slice(start as usize..)).await;
            assert_eq!(written.and(file.commit().await).is_ok(), is_same, "{length}");
        }
    }
}

#[tokio::test]
async fn every_manipulation_is_refused() {
    let (fixture, user) = set_up();
    let data = content(0, plain_size(3 * BLOCK_BYTES as u64) as usize);
    user.upload("/b", &data).await.unwrap();
    let earlier = fixture.read_file("b").unwrap();
    let edit = user.open("/b", &resuming()).await.unwrap();
    write(&edit, 1, &data[1..2]).await;
    edit.commit().await.unwrap();
    interrupt(&user, user.start_upload("/a", &data[..20_000]).await).await;
    let good = fixture.read_file("b").unwrap();
    let unfinished = std::fs::read(&fixture.staged_files()[0]).unwrap();
    let own = Vec::from_iter(good.chunks(BLOCK_BYTES));
    let other = Vec::from_iter(earlier.chunks(BLOCK_BYTES));
    let mut cases = vec![
        data.clone(),
        unfinished,
        [&good[..], b"x"].concat(),
        [own[0], own[2], own[1], own[3]].concat(),
        [own[0], other[1], own[2], own[3]].concat(),
        [own[0], own[1], own[3]].concat(),
        [&earlier[..HEADER_BYTES], &good[HEADER_BYTES..]].concat(),
    ];
    for position in (0..HEADER_BYTES + 60)
        .chain(BLOCK_BYTES - 30..BLOCK_BYTES + 30)
        .chain(good.len() - 30..good.len())
    {
        let mut flipped = good.clone();
        flipped[position] ^= 1;
        cases.extend([flipped, good[..position].to_vec()]);
    }
    for (number, case) in cases.iter().enumerate() {
        fixture.write_file("b", case);
        // Like an HTTP client, this reads no further than the size.
        let read = async {
            let file = user.open("/b", &reading()).await?;
            let size = user.size("/b").await?;
            for offset in (0..size).step_by(5000) {
                assert!(
                    data[offset as usize..].starts_with(&file.read_at(offset, 5000.min(size - offset) as usize).await?)
                );
            }
            Ok(())
        };
        assert!(matches!(read.await, Err(VfsError::Undecryptable(_))), "case {number}");
    }
    fixture.write_file("b", b"");
    assert_eq!(
        user.download("/b").await,
        Err(VfsError::Undecryptable(DecryptError::NotEncrypted))
    );

    // No write discards content that cannot be read, and the refusal does not wait for the close.
    let mut damaged = good.clone();
    damaged[2 * BLOCK_BYTES] ^= 1;
    for stored in [&b"short and plain"[..], &damaged] {
        fixture.write_file("b", stored);
        for (options, offset) in [(resuming(), 0), (resuming(), 1), (appending(), 0)] {
            let file = user.open("/b", &options).await.unwrap();
            let written = file.write_at(offset, Bytes::from_static(b"new")).await;
            assert!(matches!(written, Err(VfsError::Undecryptable(_))), "{options:?}");
            assert!(file.commit().await.is_err());
        }
        let resized = user.vfs.set_attributes(&user.session, &path("/b"), &resize(99)).await;
        assert!(matches!(resized, Err(VfsError::Undecryptable(_))));
        assert!(fixture.read_file("b").unwrap() == stored);
    }
    user.upload("/b", b"new").await.unwrap();
    assert_eq!(user.download("/b").await.unwrap(), b"new");
}

#[tokio::test]
async fn resumes_at_the_exact_byte_with_a_new_nonce() {
    let (fixture, user) = set_up();
    let data = content(0, 60_000);
    let mut nonces = HashSet::new();
    let mut size = interrupt(&user, user.start_upload("/a", &data[..20_000]).await).await;
    for end in [20_001, 20_002, 25_000, 40_000] {
        let user = log_in(&fixture);
        let file = user.open("/a", &appending()).await.unwrap();
        write(&file, size, &data[size..end]).await;
        size = interrupt(&user, file).await;
        assert_eq!(size, end);
        assert!(nonces.insert(std::fs::read(&fixture.staged_files()[0]).unwrap()[BLOCK_BYTES..][..12].to_vec()));
    }
    // A crash has damaged the tail, which the reported size includes.
    std::fs::File::options()
        .write(true)
        .open(&fixture.staged_files()[0])
        .unwrap()
        .set_len(39_000)
        .unwrap();
    assert!(matches!(user.open("/a", &appending()).await, Err(VfsError::Busy(_))));
    let size = user.lstat("/a").await.unwrap().size as usize;
    let file = user.open("/a", &appending()).await.unwrap();
    write(&file, size, &data[size..]).await;
    file.commit().await.unwrap();
    assert!(user.download("/a").await.unwrap() == data);
}

#[tokio::test]
async fn scattered_writes_are_complete_and_never_resume_after_padding() {
    let (_fixture, user) = set_up();
    let data = content(0, 600 * BLOCK_BYTES);
    for is_completed in [false, true] {
        let file = user.start_upload("/a", &data[..20_000]).await;
        for offset in (30_000..data.len()).step_by(BLOCK_BYTES) {
            write(&file, offset, &data[offset..=offset]).await;
        }
        let end = if is_completed { data.len() } else { 40_000 };
        for offset in (0..end).step_by(40_000) {
            write(&file, offset, &data[offset..end.min(offset + 40_000)]).await;
        }
        if is_completed {
            file.commit().await.unwrap();
        } else {
            assert!(interrupt(&user, file).await <= end);
        }
    }
    assert!(user.download("/a").await.unwrap() == data);
    let file = user.start_upload("/sparse", b"x").await;
    let far = file.write_at(1 << 40, Bytes::from_static(b"x")).await;
    assert!(matches!(far, Err(VfsError::Limit(_))));
}

#[tokio::test]
async fn append_needs_and_grants_nothing_more_and_loses_no_other() {
    let (fixture, user) = set_up();
    user.upload("/a", b"secret").await.unwrap();
    fixture.set_grants(vec![grant(
        "/",
        &[Operation::List, Operation::Write, Operation::Append],
    )]);
    let other = log_in(&fixture).open("/a", &appending()).await.unwrap();
    let file = user.open("/a", &appending()).await.unwrap();
    write(&other, 0, b" other").await;
    write(&file, 0, b" more").await;
    for options in [reading(), resuming(), writing()] {
        assert!(matches!(user.open("/a", &options).await, Err(VfsError::Denied(_))));
    }
    assert!(file.set_attributes(&resize(0)).await.is_err());
    assert!(
        user.vfs
            .set_attributes(&user.session, &path("/a"), &resize(0))
            .await
            .is_err()
    );
    file.commit().await.unwrap();
    other.commit().await.unwrap();
    fixture.allow_links();
    assert_eq!(user.download("/a").await.unwrap(), b"secret more other");
}

#[tokio::test]
async fn handles_of_one_client_share_a_file() {
    let (_fixture, user) = set_up();
    let first = user.start_upload("/a", b"one").await;
    let second = user.open("/a", &appending()).await.unwrap();
    write(&second, 0, b" two").await;
    user.rename("/a", "/b", false).await.unwrap();
    assert_eq!(user.download("/b").await.unwrap(), b"one two");
    first.commit().await.unwrap();
    write(&second, 0, b" three").await;
    second.commit().await.unwrap();
    assert_eq!(user.download("/b").await.unwrap(), b"one two three");
}

#[tokio::test]
async fn nothing_is_published_in_plain_text_or_with_a_retired_key() {
    let (fixture, user) = set_up();
    let encrypted = user.start_upload("/a", b"content").await;
    fixture.update_storage(|storage| storage.encryption.enabled = false);
    let plain = user.start_upload("/b", b"content").await;
    fixture.update_storage(|storage| storage.encryption.enabled = true);
    assert_eq!(user.vfs.outdated_uploads(), [name("disk")]);
    fixture.update_view(|view| TestKeys::install(view, &name("disk"), StorageKeyState::Retiring));
    for file in [encrypted, plain] {
        assert!(matches!(file.commit().await, Err(VfsError::Unsupported(_))));
    }
    assert!(user.names("/").await.is_empty() && fixture.staged_files().is_empty());
}

#[tokio::test]
async fn migration_never_undoes_a_change() {
    let (fixture, user) = set_up();
    let job = user
        .vfs
        .for_job("migration", (user.vfs.inner.view)().storages.get("disk").unwrap());
    for expected in [Some(&b"new"[..]), None] {
        user.upload("/a", b"old").await.unwrap();
        let examined = job.examine(&path("/alice/a")).await.unwrap();
        match expected {
            Some(content) => user.upload("/a", content).await.unwrap(),
            None => user.remove("/a").await.unwrap(),
        }
        assert_eq!(
            job.encryption().unwrap().rewrite(&examined).await,
            Err(VfsError::Exists)
        );
        assert_eq!(user.download("/a").await.ok().as_deref(), expected);
    }
    user.settle().await;
    assert!(fixture.staged_files().is_empty());
}

#[tokio::test]
async fn renames_lose_neither_the_original_nor_a_change() {
    let (_fixture, user) = set_up();
    user.upload("/a", b"old").await.unwrap();
    let file = user.open("/a", &appending()).await.unwrap();
    user.rename("/a", "/b", false).await.unwrap();
    write(&file, 0, b" new").await;
    user.rename("/b", "/c", false).await.unwrap();
    file.commit().await.unwrap();
    assert_eq!(user.download("/c").await.unwrap(), b"old new");
}

#[tokio::test]
async fn truncating_within_a_hole_shortens_the_stored_file() {
    let (_fixture, user) = set_up();
    let file = user.open("/a", &writing()).await.unwrap();
    write(&file, 65_536, &content(0, 32_768)).await;
    for size in [60_000, 0] {
        file.set_attributes(&resize(size)).await.unwrap();
    }
    write(&file, 0, b"hello").await;
    file.commit().await.unwrap();
    assert_eq!(user.download("/a").await.unwrap(), b"hello");
}

#[tokio::test]
async fn remaining_handle_needs_the_permission_for_a_published_file() {
    let (fixture, user) = set_up();
    let first = user.start_upload("/a", b"good").await;
    let editor = user.open("/a", &resuming()).await.unwrap();
    let appender = user.open("/a", &appending()).await.unwrap();
    first.commit().await.unwrap();
    fixture.set_grants(vec![grant(
        "/",
        &[Operation::List, Operation::Write, Operation::Append],
    )]);
    write(&appender, 0, b"+").await;
    let edit = editor.write_at(0, Bytes::from_static(b"evil")).await;
    assert_eq!(edit, Err(VfsError::Denied(Operation::Overwrite)));
}

#[tokio::test]
async fn last_passes_of_a_migration_miss_no_file_and_break_no_append() {
    let (fixture, user) = set_up();
    fixture.write_file("in/deep/a", b"plain");
    let progress = MigrationProgress {
        phase: MigrationPhase::Verifying,
        ..MigrationProgress::default()
    };
    set_migration(&fixture, MigrationMode::Encrypt, progress);
    for from in ["/in", "/in/deep/a"] {
        assert!(matches!(
            user.rename(from, "/moved", false).await,
            Err(VfsError::Busy(_))
        ));
    }
    let file = user.open("/in/deep/a", &appending()).await.unwrap();
    write(&file, 0, b" text").await;
    let job = user
        .vfs
        .for_job("migration", (user.vfs.inner.view)().storages.get("disk").unwrap());
    job.encryption()
        .unwrap()
        .rewrite(&job.examine(&path("/alice/in/deep/a")).await.unwrap())
        .await
        .unwrap();
    file.commit().await.unwrap();
    user.rename("/in", "/moved", false).await.unwrap();
    assert_eq!(user.download("/moved/deep/a").await.unwrap(), b"plain text");
}

fn set_migration(fixture: &Fixture, mode: MigrationMode, progress: MigrationProgress) {
    let migration = Migration {
        revision: 1,
        mode,
        started_at: fixture.clock.now(),
        progress,
    };
    fixture.update_view(|view| drop(view.operational.migrations.put(name("disk"), migration)));
}

/// Rewrites a file of `alice` on a node of its own, and returns its attributes as it is stored.
async fn rewrite(fixture: &Fixture, file: &str) -> Attributes {
    let vfs = log_in(fixture).vfs;
    let job = vfs.for_job("migration", (vfs.inner.view)().storages.get("disk").unwrap());
    let examined = job.examine(&path(&format!("/alice/{file}"))).await.unwrap();
    job.encryption().unwrap().rewrite(&examined).await.unwrap()
}

#[tokio::test]
async fn storage_reads_only_with_its_own_keys() {
    let (fixture, user) = set_up();
    user.upload("/a", b"secret").await.unwrap();
    let id = TestKeys::key().id;
    for (storage, state, error) in [
        ("other", StorageKeyState::InUse, DecryptError::UnknownKey(id)),
        ("other", StorageKeyState::Destroyed, DecryptError::UnknownKey(id)),
        ("disk", StorageKeyState::Destroyed, DecryptError::DestroyedKey(id)),
    ] {
        fixture.update_view(|view| TestKeys::install(view, &name(storage), state));
        assert_eq!(user.download("/a").await, Err(VfsError::Undecryptable(error)));
    }
}

#[tokio::test]
async fn plain_file_that_looks_encrypted_is_migrated_unchanged() {
    let (fixture, user) = set_up();
    set_migration(&fixture, MigrationMode::Encrypt, MigrationProgress::default());
    let other = Key {
        id: KeyId(2),
        ..TestKeys::key()
    };
    let foreign = Codec(Some(other)).encode(b"secret");
    for data in [&b"ARGOENC"[..], b"ARGOENC\x01", &b"ARGOENC\x07".repeat(50), &foreign] {
        fixture.write_file("a", data);
        for _ in 0..2 {
            assert_eq!(user.download("/a").await.unwrap(), data);
            assert_eq!(user.names("/").await, [("a".to_owned(), data.len() as u64)]);
            rewrite(&fixture, "a").await;
        }
    }
    // The storage itself has used the key, before an older backup was restored.
    fixture.write_file("a", &foreign);
    let job = user
        .vfs
        .for_job("test", (user.vfs.inner.view)().storages.get("disk").unwrap());
    job.create_key_marker(KeyId(2)).await.unwrap();
    assert_eq!(
        user.download("/a").await,
        Err(VfsError::Undecryptable(DecryptError::UnknownKey(KeyId(2))))
    );
    assert!(user.create_folder("/.argosy-keys").await.is_err());
}

#[tokio::test]
async fn rewritten_file_keeps_its_version() {
    let (fixture, user) = set_up();
    set_migration(&fixture, MigrationMode::Encrypt, MigrationProgress::default());
    fixture.write_file("a", b"old");
    let version = |file: Attributes| (file.version_tag, file.size, file.modified, file.changed);
    let before = version(user.lstat("/a").await.unwrap());
    rewrite(&fixture, "a").await;
    let finished = MigrationProgress {
        phase: MigrationPhase::Finished,
        rewritten_until: Some(rewrite(&fixture, "a").await.modified),
        ..MigrationProgress::default()
    };
    set_migration(&fixture, MigrationMode::Rekey, finished);
    assert_eq!(version(log_in(&fixture).lstat("/a").await.unwrap()), before);
    let download = log_in(&fixture).open("/a", &reading()).await.unwrap();
    assert_eq!(version(download.attributes_at_open().await.unwrap()), before);
    assert_eq!(version(download.attributes().await.unwrap()), before);
    let vfs = log_in(&fixture).vfs;
    let endpoint = vfs.endpoint("test", (vfs.inner.view)().storages.get("disk").unwrap());
    let listed = endpoint
        .caller()
        .list(&path("/alice"))
        .await
        .unwrap()
        .next(1)
        .await
        .unwrap()
        .remove(0);
    assert_eq!(version(listed.attributes.clone()), before);

    // A transfer removes the version that it has listed, and a conditional upload replaces the one that it has seen.
    let stored = fixture.read_file("a").unwrap();
    endpoint
        .remove(
            &path("/alice/a"),
            FileVersion::of(&listed.attributes),
            true,
            crate::Keep::Never,
        )
        .await
        .unwrap();
    assert_eq!(fixture.read_file("a"), None);
    fixture.write_file("a", &stored);
    set_migration(&fixture, MigrationMode::Rekey, MigrationProgress::default());
    rewrite(&fixture, "a").await;
    let seen = user.lstat("/a").await.unwrap().version_tag;
    let upload = user.start_upload("/a", b"new").await;
    rewrite(&fixture, "a").await;
    upload
        .set_precondition(Box::new(move |file| file.is_some_and(|file| file.version_tag == seen)))
        .unwrap();
    upload.commit().await.unwrap();
    assert_ne!(user.lstat("/a").await.unwrap().version_tag, seen);

    // An append outlasts a second migration too.
    rewrite(&fixture, "a").await;
    let append = log_in(&fixture).open("/a", &appending()).await.unwrap();
    write(&append, 0, b"er").await;
    rewrite(&fixture, "a").await;
    append.commit().await.unwrap();
    assert_eq!(user.download("/a").await.unwrap(), b"newer");
}

/// The first byte selects a stored file, and the rest damages it. A download fails or returns the original.
#[test]
fn fuzz_encrypted_file() {
    let runtime = argosy_fuzz::runtime();
    let (fixture, user) = runtime.block_on(async { set_up() });
    let full_block = plain_size(BLOCK_BYTES as u64) as usize;
    let files = [0, 100, full_block, 3 * BLOCK_BYTES]
        .map(|size| content(0, size))
        .map(|content| (Codec(Some(TestKeys::key())).encode(&content), content));
    argosy_fuzz::run("encrypted_file", |input| {
        let Some((index, edits)) = input.split_first() else {
            return;
        };
        let (stored, content) = &files[usize::from(*index) % files.len()];
        let edited = argosy_fuzz::edit(stored, edits);
        fixture.write_file("a", &edited);
        match runtime.block_on(user.download("/a")) {
            Ok(downloaded) => assert!(downloaded == *content && edited == *stored),
            Err(error) => assert!(edited != *stored, "{error}"),
        }
    });
}
