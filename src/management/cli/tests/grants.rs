//! Tests of the effect of `grant add`.

use argosy_model::access::{Decision, decide};
use argosy_model::catalog::Operation;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn account_grant_applies_in_group_mount_and_denial_keeps_home_default() {
    let server = TestServer::new().await;
    for line in [
        "storage create files --root /srv/files",
        "group create staff",
        "group mount add staff --path /reports --storage files --folder /reports --allow read,list,delete",
        "group create finance --group staff",
        "account create dave --home-storage files --group finance",
        "account grant add dave --path /reports/old --deny read",
        "account grant add dave --path /reports/new --allow write --deny delete",
        "account grant add dave --path /private --deny all",
    ] {
        server.run(line, 0);
    }
    let view = server.node.cluster.view();
    let dave = view.accounts.get("dave").unwrap();
    for (operation, path, expected) in [
        (Operation::Read, "/reports/a", Decision::Allow),
        (Operation::Read, "/reports/old/a", Decision::Deny),
        (Operation::Write, "/reports/new/a", Decision::Allow),
        (Operation::Delete, "/reports/new/a", Decision::Deny),
        (Operation::Read, "/private/a", Decision::Deny),
        (Operation::Write, "/a", Decision::Allow),
    ] {
        let decision = decide(&view, &dave, operation, &parse::virtual_path(path).unwrap());
        assert_eq!(decision, expected, "{operation:?} {path}");
    }
}
