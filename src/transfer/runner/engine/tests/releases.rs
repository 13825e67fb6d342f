//! Transfers that hold each file until it is released.

use argosy_api::transfers::{ReleaseRequest, TransferError};
use argosy_model::catalog::tables::change_requests::Person;

use super::*;

fn holding() -> Fixture {
    let fixture = Fixture::new(json!({"require_release": true}));
    fixture.write("files/in/a", "1");
    fixture
}

/// Releases `paths`, or all files, as `administrator`. The account `alice` uploads every file.
pub(super) async fn release(
    run: &TransferRun,
    administrator: &str,
    paths: &[&str],
    shown: &[&str],
) -> Result<u64, TransferError> {
    let request = ReleaseRequest {
        paths: paths.iter().copied().map(path).collect(),
        sha256: shown.iter().map(|content| sha256(content)).collect(),
        ids: Vec::new(),
        actor: administrator.to_owned(),
        person: Person::administrator(&View::default(), &name(administrator)),
    };
    match run.execute(TransferCommand::Release(Box::new(request))).await? {
        TransferReply::Changed(count) => Ok(count),
        other => panic!("{other:?}"),
    }
}

fn sha256(content: &str) -> String {
    hex::encode(argosy_util::crypto::sha256(content.as_bytes()))
}

/// Waits until files have been held `times` times, and checks that only `content` is held and nothing is delivered.
async fn await_hold(fixture: &Fixture, run: &TransferRun, times: usize, content: &str) {
    eventually("the hold", || {
        let report = run.report();
        fixture.count("transfer-held") == times && report.held == 1 && !report.busy
    })
    .await;

    let (held, _) = files(run, Some(FileState::Held), None).await;
    assert_eq!(held[0].held.as_ref().unwrap().sha256, sha256(content));
    assert_eq!(fixture.count("transfer-delivered"), 0);
}

/// Changes the content of a file, and keeps its inode, size and time.
fn tamper(file: &std::path::Path, content: &str) {
    let time = fs::metadata(file).unwrap().modified().unwrap();
    fs::write(file, content).unwrap();
    fs::File::open(file).unwrap().set_modified(time).unwrap();
}

#[tokio::test]
async fn only_another_person_releases_a_file_on_any_node() {
    let mut fixture = holding();
    let (run, work) = fixture.start();
    await_hold(&fixture, &run, 1, "1").await;
    work.abort();

    let (run, _work) = fixture.start();
    await_hold(&fixture, &run, 1, "1").await;
    for action in [FileAction::Retry, FileAction::Forget, FileAction::Release] {
        let paths = Vec::new();
        let reply = run
            .execute(TransferCommand::Change {
                action,
                paths,
                actor: None,
            })
            .await;
        assert!(matches!(reply, Ok(TransferReply::Changed(0))), "{action:?}: {reply:?}");
    }

    let own = release(&run, "alice", &["/in/a"], &[]).await;
    assert!(matches!(own, Err(TransferError::OwnFile(_))), "{own:?}");
    assert_eq!(release(&run, "alice", &[], &[]).await.unwrap(), 0);

    assert_eq!(release(&run, "olga", &[], &["1"]).await.unwrap(), 1);
    eventually("the delivery", || run.report().completed == 1).await;
    assert_eq!(fixture.read("files/out"), ["a=1"]);
    assert_eq!(fixture.count("transfer-released"), 1);
    assert_eq!(fixture.count("transfer-blocked") + fixture.count("transfer-failed"), 0);
}

#[tokio::test]
async fn replaced_renamed_or_forgotten_file_is_held_again() {
    let mut fixture = holding();
    let (run, _work) = fixture.start();
    await_hold(&fixture, &run, 1, "1").await;

    fixture.write("files/in/a", "22");
    assert_eq!(release(&run, "olga", &["/in/a"], &[]).await.unwrap(), 0);
    await_hold(&fixture, &run, 2, "22").await;
    let outdated = release(&run, "olga", &["/in/a"], &["1"]).await;
    assert!(matches!(outdated, Err(TransferError::Replaced(_))), "{outdated:?}");

    fs::rename(fixture.path("files/in/a"), fixture.path("files/in/b")).unwrap();
    run.request_scan();
    await_hold(&fixture, &run, 3, "22").await;

    change(&run, FileAction::Skip, "/in/b").await;
    change(&run, FileAction::Forget, "/in/b").await;
    await_hold(&fixture, &run, 4, "22").await;
}

#[tokio::test]
async fn content_that_changes_under_the_same_version_is_held_again() {
    // The content changes with the commit of the release, or with that of the reservation just before the copy.
    for trigger in ["\"is_granted\":true", "\"reserved\""] {
        let mut fixture = holding();
        let mut source = Some(fixture.path("files/in/a"));
        let (run, _work) = fixture.start_with(Box::new(move |changes| {
            let mut values = changes.iter().filter_map(|change| change.1.as_ref());
            if values.any(|value| value.contains(trigger))
                && let Some(source) = source.take()
            {
                tamper(&source, "2");
            }
            Commit::Succeeds
        }));
        await_hold(&fixture, &run, 1, "1").await;

        assert_eq!(release(&run, "olga", &["/in/a"], &["1"]).await.unwrap(), 1);
        await_hold(&fixture, &run, 2, "2").await;

        assert_eq!(release(&run, "olga", &["/in/a"], &["2"]).await.unwrap(), 1);
        eventually("the delivery", || run.report().completed == 1).await;
        assert_eq!(fs::read_to_string(fixture.path("files/out/a")).unwrap(), "2");
    }
}

#[tokio::test]
async fn held_files_are_delivered_when_the_option_is_turned_off() {
    let mut fixture = holding();
    let (run, _work) = fixture.start();
    await_hold(&fixture, &run, 1, "1").await;

    fixture.edit(json!({"require_release": false}));
    eventually("the delivery", || run.report().completed == 1).await;
    assert_eq!(run.report().held, 0);
}
