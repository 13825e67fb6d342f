//! Actions on many files.

use argosy_api::transfers::TransferError;
use futures_util::FutureExt;

use super::*;

#[tokio::test]
async fn action_on_many_files_finishes_without_its_request() {
    const FILES: u64 = 200;
    let mut fixture = Fixture::new(json!({}));
    for number in 0..FILES {
        fixture.write(&format!("files/in/{number}"), "new");
        fixture.write(&format!("files/out/{number}"), "old");
    }
    fixture.edit(json!({"destinations": [{"storage": "files", "path": "/out", "overwrite": "fail"}], "retry": {"max_attempts": 1}}));
    let (run, _work) = fixture.start();
    eventually("the failures", || run.report().failed == FILES && !run.report().busy).await;
    fixture.collect("files/out");

    let retry = || {
        let command = TransferCommand::Change {
            action: FileAction::Retry,
            paths: Vec::new(),
            actor: None,
        };
        run.execute(command).now_or_never()
    };
    assert!(retry().is_none());
    assert_eq!(run.report().changing, FILES);
    assert!(matches!(retry(), Some(Err(TransferError::Busy(FILES)))));

    eventually("the deliveries", || run.report().completed == FILES).await;
    assert_eq!(run.report().changing, 0);
}
