//! The move of a storage in the console.

use super::*;
use crate::support::{Account, Cluster, concurrent_guard, eventually, limits};

#[test]
#[ignore = "full: slow"]
fn owner_starts_cancels_and_finishes_a_move() {
    const PAGE: &str = "/console/storages/files/move";

    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    account.write_file("letter.txt", b"letter");
    let owner = Client::sign_in(&cluster, "owner");
    let await_text = |text: &str| {
        eventually(text, limits::START, || {
            let page = owner.get(PAGE).assert_ok().text();
            page.contains(text).then_some(()).ok_or(page)
        });
    };

    assert!(owner.get("/console/storages/files").text().contains(PAGE));
    await_text("create a storage");
    cluster.create_storage("new", "strict");
    await_text("<option value=\"new\">");

    let foreign = cluster.path("new/foreign");
    std::fs::write(&foreign, "").unwrap();
    let operator = Client::sign_in(&cluster, "operator");
    assert_eq!(operator.post(PAGE, &[("to", "new")]).status, 403);
    assert_eq!(owner.post(PAGE, &[("to", "new")]).status, 303);
    await_text("the target is not empty");
    assert!(!Client::sign_in(&cluster, "viewer").get(PAGE).text().contains("foreign"));

    assert_eq!(owner.post("/console/storages/files/cancel-move", &[]).status, 303);
    await_text("Cancelled");

    std::fs::remove_file(foreign).unwrap();
    assert_eq!(owner.post(PAGE, &[("to", "new")]).status, 303);
    await_text("Finished");
    assert!(cluster.path("new").join(&account.name).join("letter.txt").exists());
}
