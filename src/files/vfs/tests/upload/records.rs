//! Tests of uploads that are stored under their IDs.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use argosy_model::catalog::Operation;
use argosy_model::catalog::archive::ArchiveReason;
use argosy_model::clock::UnixMillis;
use argosy_node::ClusterHandle;
use argosy_util::crypto::short_hash;

use super::inbox::Inbox;
use crate::tests::fixture::{User, path, writing};
use crate::{AttributeChange, Departure, FileVersion, OpenOptions, Vfs, VfsError};

/// Returns an inbox in which `alice` may do everything but overwrite and delete.
fn browsable_inbox() -> Inbox {
    use Operation::{List, MakeFolder, Read, RemoveFolder, Rename, Write};

    let inbox = Inbox::new();
    inbox.grant(&[List, Read, Write, Rename, MakeFolder, RemoveFolder]);
    inbox
}

/// Returns the name of the only file in the inbox, which must be stored under its ID.
fn only_content(inbox: &Inbox) -> String {
    let [name] = inbox.stored_names().try_into().unwrap();
    assert!(name.starts_with(".argosy-file-"), "{name}");
    name
}

fn record_count(inbox: &Inbox) -> usize {
    inbox.cluster.view().operational.file_records.rows().len()
}

async fn set_time(user: &User, file: &str) -> Result<(), VfsError> {
    let change = AttributeChange {
        times: Some((UnixMillis(7000), UnixMillis(7000))),
        ..AttributeChange::default()
    };
    user.vfs.set_attributes(&user.session, &path(file), &change).await
}

#[tokio::test]
async fn file_is_in_its_folder_on_every_node_before_and_after_its_publication() {
    for exclusive in [false, true] {
        let inbox = browsable_inbox();
        let file = inbox
            .alice
            .open("/a", &OpenOptions { exclusive, ..writing() })
            .await
            .unwrap();
        file.write_at(0, "order".into()).await.unwrap();
        file.commit().await.unwrap();

        let content = format!("/{}", only_content(&inbox));
        let other = inbox.other_node("alice");
        assert!(matches!(other.lstat(&content).await, Err(VfsError::InvalidName(_))));
        assert_eq!(set_time(&other, "/a").await, Ok(()));

        for seconds in [0, 30] {
            inbox.wait(seconds).await;
            assert_eq!(other.names("/").await, [("a".to_owned(), 5)]);
            assert_eq!(other.lstat("/a").await.unwrap().modified, UnixMillis(7000));
            assert_eq!(other.download("/a").await.unwrap(), b"order");
            assert_eq!(other.create_folder("/a").await, Err(VfsError::Exists));
            assert_eq!(
                inbox.bob.upload("/a", b"b").await,
                Err(VfsError::Denied(Operation::Overwrite))
            );
        }
        assert_eq!(inbox.stored_names(), ["a"]);
    }
}

#[tokio::test]
async fn rename_and_withdrawal_change_only_the_record() {
    let inbox = browsable_inbox();
    inbox.alice.upload("/a.tmp", b"order").await.unwrap();
    let content = only_content(&inbox);
    let proposals = inbox.cluster.proposals.load(Ordering::SeqCst);

    inbox.alice.rename("/a.tmp", "/b.tmp", false).await.unwrap();
    assert_eq!(inbox.alice.names("/").await, [("b.tmp".to_owned(), 5)]);
    inbox.alice.remove("/b.tmp").await.unwrap();
    assert_eq!(inbox.alice.names("/").await, []);

    assert_eq!(inbox.cluster.proposals.load(Ordering::SeqCst), proposals + 2);
    assert_eq!(only_content(&inbox), content);

    inbox.wait(0).await;
    assert_eq!((inbox.stored_names().len(), record_count(&inbox)), (0, 0));
}

#[tokio::test]
async fn refused_request_of_another_account_hands_nothing_over() {
    let inbox = Inbox::new();
    inbox.alice.upload("/a", b"order").await.unwrap();
    inbox.bob.upload("/b", b"other").await.unwrap();

    assert!(inbox.bob.upload("/a", b"other").await.is_err());
    assert!(inbox.bob.remove("/a").await.is_err());
    assert!(inbox.bob.rename("/b", "/a", true).await.is_err());
    assert_eq!(inbox.alice.remove("/a").await, Ok(()));
    assert_eq!(inbox.bob.remove("/b").await, Ok(()));
}

#[tokio::test]
async fn only_one_of_two_uploads_to_a_name_is_acknowledged() {
    let inbox = Inbox::new();
    let late = inbox.other_node("bob").start_upload("/a", b"late").await;
    inbox.alice.upload("/a", b"first").await.unwrap();

    assert_eq!(late.commit().await, Err(VfsError::Exists));
    inbox.wait(30).await;
    assert_eq!(inbox.stored_names(), ["a"]);
    assert_eq!(inbox.content("/a").await.unwrap(), b"first");
}

#[tokio::test]
async fn folder_is_renamed_with_its_waiting_files_and_removed_without_its_withdrawn_ones() {
    let inbox = browsable_inbox();
    let alice = &inbox.alice;
    for folder in ["/kept", "/gone"] {
        alice.create_folder(folder).await.unwrap();
        alice.upload(&format!("{folder}/a"), b"order").await.unwrap();
    }

    alice.rename("/kept", "/moved", false).await.unwrap();
    assert_eq!(inbox.fixture.read_file("moved/a").unwrap(), b"order");

    let gone = path("/gone");
    assert_eq!(
        alice.vfs.remove_folder(&alice.session, &gone).await,
        Err(VfsError::NotEmpty)
    );
    alice.remove("/gone/a").await.unwrap();
    assert_eq!(alice.vfs.remove_folder(&alice.session, &gone).await, Ok(()));
}

#[tokio::test]
async fn record_ends_when_a_job_takes_the_file() {
    let inbox = Inbox::new();
    inbox.alice.upload("/a", b"order").await.unwrap();

    let file = path("/alice/a");
    let endpoint = inbox.endpoint();
    let version = FileVersion::of(&endpoint.caller().attributes(&file).await.unwrap());
    assert_eq!(
        endpoint.remove(&file, version, true, crate::Keep::Never).await,
        Ok(true)
    );

    assert!(inbox.stored_names().is_empty());
    while record_count(&inbox) > 0 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn without_records_a_file_is_published_at_its_close_and_can_be_finished() {
    for has_quorum in [false, true] {
        let inbox = browsable_inbox();
        let file = inbox.alice.start_upload("/a.tmp", b"order").await;
        inbox.set_quorum(has_quorum);
        inbox
            .cluster
            .feature_level
            .store(1 + u32::from(!has_quorum), Ordering::SeqCst);

        file.commit().await.unwrap();
        assert_eq!(inbox.stored_names(), ["a.tmp"]);
        assert_eq!(set_time(&inbox.alice, "/a.tmp").await, Ok(()));
        assert_eq!(inbox.alice.rename("/a.tmp", "/a", false).await, Ok(()));
        assert_eq!(set_time(&inbox.alice, "/a").await, Ok(()));

        inbox.alice.upload("/b", b"order").await.unwrap();
        assert_eq!(inbox.alice.remove("/b").await, Err(VfsError::Denied(Operation::Delete)));
        assert_eq!(inbox.cluster.proposals.load(Ordering::SeqCst), 0);
    }
}

#[tokio::test]
async fn publication_that_was_interrupted_is_completed_once() {
    for how in ["moved", "copied", "linked", "taken"] {
        let inbox = Inbox::new();
        inbox.alice.upload("/a.csv", b"order").await.unwrap();
        inbox.leave(Departure::Logout).await;

        let content = inbox.fixture.on_disk(&only_content(&inbox));
        let target = inbox.fixture.on_disk("a.csv");
        match how {
            "moved" => std::fs::rename(content, target).unwrap(),
            "copied" => _ = std::fs::copy(content, target).unwrap(),
            "linked" => std::fs::hard_link(content, target).unwrap(),
            _ => std::fs::write(target, b"other").unwrap(),
        }

        inbox.other_node("alice").vfs.follow_records_once().await;
        let names = inbox.stored_names();
        let contents = Vec::from_iter(names.iter().map(|name| inbox.fixture.read_file(name).unwrap()));
        assert!(
            names.iter().all(|name| name.starts_with('a') && name.contains(".csv")),
            "{how}: {names:?}"
        );
        assert_eq!(
            contents,
            [b"order", b"other"][..1 + usize::from(how == "taken")],
            "{how}"
        );
    }
}

#[tokio::test]
async fn content_is_published_after_a_restore_has_lost_its_record() {
    let inbox = browsable_inbox();
    inbox.alice.upload("/a", b"order").await.unwrap();

    let restored = inbox.after_restore("alice");
    assert_eq!(restored.names("/").await, []);
    inbox.wait(15).await;
    only_content(&inbox);

    restored.vfs.follow_records_once().await;
    assert_eq!(inbox.stored_names(), ["a"]);
}

#[tokio::test]
async fn restore_does_not_undo_a_rename_to_a_temporary_name() {
    let inbox = Inbox::new();
    inbox.alice.upload("/a", b"order").await.unwrap();
    inbox.alice.rename("/a", "/a.tmp", false).await.unwrap();
    inbox.wait(0).await;
    assert_eq!(inbox.stored_names(), ["a.tmp"]);

    inbox.alice.rename("/a.tmp", "/b", false).await.unwrap();
    assert_eq!(inbox.stored_names(), ["b"]);
}

#[tokio::test]
async fn file_is_back_in_its_folder_after_a_restore_before_any_job_runs() {
    let inbox = browsable_inbox();
    inbox.alice.create_folder("/day").await.unwrap();
    inbox.alice.upload("/day/a", b"order").await.unwrap();
    inbox.wait(16).await;

    let listing = inbox.after_restore("alice");
    assert_eq!(listing.names("/day").await, [("a".to_owned(), 5)]);

    let repeating = inbox.after_restore("alice");
    repeating.vfs.inner.search_for_strays().await;
    assert_eq!(repeating.download("/day/a").await.unwrap(), b"order");

    // It counts as handed over, so another upload does not replace it.
    repeating.upload("/day/a", b"order 2").await.unwrap();
    assert_eq!(repeating.download("/day/a").await.unwrap(), b"order 2");

    repeating.vfs.follow_records_once().await;
    assert_eq!(inbox.fixture.read_file("day/a").unwrap(), b"order");
    assert_eq!(std::fs::read_dir(inbox.fixture.on_disk("day")).unwrap().count(), 2);
}

#[tokio::test]
async fn file_whose_name_leaves_no_room_for_its_id_is_published_at_its_close() {
    let inbox = Inbox::new();
    let name = "é".repeat(120);
    inbox.alice.upload(&format!("/{name}"), b"order").await.unwrap();
    assert_eq!(inbox.stored_names(), [name]);
}

#[tokio::test]
async fn content_that_was_never_acknowledged_is_archived() {
    let inbox = browsable_inbox();
    inbox.alice.upload("/earlier", b"1").await.unwrap();
    inbox.wait(60).await;

    // This node's record never reaches the cluster.
    inbox.after_restore("alice").upload("/a", b"order").await.unwrap();
    assert_eq!(inbox.alice.names("/").await, [("earlier".to_owned(), 1)]);
    inbox.wait(60).await;
    assert_eq!(inbox.stored_names().len(), 2);

    inbox.wait(600).await;
    assert_eq!(inbox.stored_names(), ["earlier"]);
    assert_eq!(inbox.fixture.archived(), [(ArchiveReason::Refused, b"order".to_vec())]);
}

#[tokio::test]
async fn content_is_published_where_another_program_has_moved_its_folder() {
    let inbox = browsable_inbox();
    inbox.alice.create_folder("/old").await.unwrap();
    inbox.alice.upload("/old/a.tmp", b"order").await.unwrap();
    inbox.alice.rename("/old/a.tmp", "/old/a", false).await.unwrap();

    std::fs::rename(inbox.fixture.on_disk("old"), inbox.fixture.on_disk("new")).unwrap();
    inbox.wait(0).await;
    assert_eq!(inbox.alice.names("/new").await, []);

    inbox.wait(15).await;
    assert_eq!(inbox.fixture.read_file("new/a").unwrap(), b"order");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_acknowledged_file_is_published_once_unless_its_removal_was_acknowledged() {
    check_random_requests(10).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "full: takes a minute"]
async fn every_acknowledged_file_is_published_once_full_tier() {
    check_random_requests(40).await;
}

/// Two nodes run random requests at the same time, while one of them loses and regains its quorum.
async fn check_random_requests(seeds: u64) {
    const NAMES: [&str; 4] = ["/a", "/b", "/0.tmp", "/1.tmp"];

    for seed in 0..seeds {
        let inbox = browsable_inbox();
        let users = [inbox.alice.clone(), inbox.other_node("alice")];
        let random = |key: &str, count: usize| short_hash(format!("{seed}/{key}").as_bytes()) as usize % count;

        // Each request returns the content that it has added, and the number of files that it has removed.
        let request = async |node: usize, round: usize| {
            let user = &users[node];
            let key = format!("{round}/{node}");
            let name = NAMES[random(&format!("{key}/name"), NAMES.len())];

            // A file with a temporary name could be replaced, so each node has its own.
            let may_upload = !name.contains(".tmp") || name == NAMES[2 + node] && user.lstat(name).await.is_err();
            match random(&key, 8) {
                0..4 if may_upload => {
                    let file = user.open(name, &writing()).await.ok()?;
                    file.write_at(0, key.clone().into()).await.ok()?;
                    file.commit().await.ok().map(|()| (Some(key), 0))
                }
                4 => {
                    let withdrawn = Vfs::withdraw(user.vfs.context(&user.session), &path(name)).await;
                    withdrawn.ok()?.and(Some((None, 1)))
                }
                5 | 6 => {
                    let target = NAMES[random(&format!("{key}/target"), 2)];
                    user.rename(name, target, false).await.ok().and(None)
                }
                _ => {
                    user.vfs.follow_records_once().await;
                    None
                }
            }
        };

        let mut acknowledged = Vec::new();
        let mut removals = 0;
        for round in 0..30 {
            inbox.set_quorum(random(&format!("{round}/quorum"), 6) > 0);
            let results = tokio::join!(request(0, round), request(1, round));

            for (content, removed) in [results.0, results.1].into_iter().flatten() {
                acknowledged.extend(content);
                removals += removed;
            }
            inbox.wait(random(&format!("{round}/time"), 4) as u64).await;
        }

        inbox.set_quorum(true);
        inbox.wait(3600).await;

        let mut found = BTreeMap::<_, Vec<_>>::new();
        for name in inbox.stored_names() {
            let content = String::from_utf8(inbox.fixture.read_file(&name).unwrap()).unwrap();
            assert!(
                acknowledged.contains(&content) && !name.starts_with('.'),
                "seed {seed}: {name}"
            );
            found.entry(content).or_default().push(name);
        }
        assert!(found.values().all(|names| names.len() == 1), "seed {seed}: {found:?}");
        assert_eq!(found.len() + removals, acknowledged.len(), "seed {seed}: {found:?}");
    }
}
