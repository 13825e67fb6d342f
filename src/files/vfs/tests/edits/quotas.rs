//! Open files cannot occupy a storage beyond its quota.

use argosy_model::units::ByteSize;

use super::{Layer, Site, appending, editing, write};
use crate::VfsError;
use crate::tests::fixture::{User, account, path, reading, writing};

const QUOTA: usize = 100_000;
const CONTENT: &[u8] = &[1; 90_000];

/// Without reports, each node has the whole quota to itself.
fn site(layer: Layer) -> Site {
    let site = Site::new(None, layer);
    let mut alice = account("/alice");
    alice.home.as_mut().unwrap().quota.size = Some(ByteSize(QUOTA as u64));
    site.fixture.set_account("alice", alice);
    for user in &site.users {
        user.vfs.quota_accounting().set_cluster(1, false);
    }
    site
}

fn used(user: &User) -> usize {
    user.vfs.quota(&user.session, &path("/")).unwrap().used_bytes as usize
}

fn is_exceeded<T>(result: Result<T, VfsError>) -> bool {
    matches!(result, Err(VfsError::QuotaExceeded(_)))
}

#[tokio::test]
async fn file_without_a_name_counts_once_until_it_is_closed() {
    for layer in [Layer::Plain, Layer::Encrypted] {
        for way in ["remove", "overwrite", "rename"] {
            let Site { users: [user, _], .. } = &site(layer);
            user.upload("/a", CONTENT).await.unwrap();
            let first = user.open("/a", &reading()).await.unwrap();
            let second = user.open("/a", &reading()).await.unwrap();
            match way {
                "remove" => user.remove("/a").await.unwrap(),
                "overwrite" => user.upload("/a", b"").await.unwrap(),
                _ => {
                    user.upload("/b", b"").await.unwrap();
                    user.rename("/b", "/a", true).await.unwrap();
                }
            }
            assert!((CONTENT.len()..QUOTA).contains(&used(user)), "{layer:?} {way}");
            first.commit().await.unwrap();
            assert!(is_exceeded(user.upload("/c", CONTENT).await), "{layer:?} {way}");
            second.commit().await.unwrap();
            user.upload("/c", CONTENT).await.unwrap();
        }
    }
}

#[tokio::test]
async fn files_that_another_node_deletes_cannot_pile_up() {
    let Site {
        users: [reader, writer],
        ..
    } = &site(Layer::Plain);
    let mut handles = Vec::new();
    for _ in 0..2 {
        writer.upload("/a", CONTENT).await.unwrap();
        handles.push(reader.open("/a", &editing()).await.unwrap());
        writer.remove("/a").await.unwrap();
    }
    reader.vfs.count_orphans().await;
    assert_eq!(used(reader), 2 * CONTENT.len());
    writer.upload("/a", CONTENT).await.unwrap();
    assert!(is_exceeded(reader.open("/a", &reading()).await));
}

#[tokio::test]
async fn staged_changes_occupy_at_most_another_quota() {
    for layer in [Layer::Plain, Layer::Encrypted, Layer::Scanned] {
        // The options, and the range that each client writes.
        for (options, written) in [
            (writing(), 0..CONTENT.len()),
            (editing(), 0..CONTENT.len()),
            (editing(), 1..CONTENT.len()),
            (editing(), 0..1),
            (appending(), 0..1),
        ] {
            let site = site(layer);
            site.users[0].upload("/a", CONTENT).await.unwrap();
            let mut handles = Vec::new();
            for client in 0..8 {
                let user = User::new(&site.fixture, &site.users[0].vfs, "alice");
                let file = user.open("/a", &options).await.unwrap();
                let result = write(&file, written.start, &CONTENT[written.clone()]).await;
                let may_fail = client > 0 && written.len() > 1;
                assert!(
                    result.is_ok() || may_fail && is_exceeded(result),
                    "{layer:?} {options:?}"
                );
                handles.push(file);
            }
            let staged = site.fixture.staged_files().into_iter();
            let staged: u64 = staged.map(|file| file.metadata().unwrap().len()).sum();
            assert!(staged <= QUOTA as u64, "{layer:?} {options:?}: {staged}");
        }
    }
}
