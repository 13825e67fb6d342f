//! The names that the administrator of a tenant can choose, on each way to create an object.

use serde_json::json;

use super::tenants::start;
use crate::support::{Administrator, concurrent_guard};

#[test]
#[ignore = "full: slow"]
fn no_route_lets_a_tenant_take_a_name_without_its_prefix() {
    let _guard = concurrent_guard();
    let cluster = start();
    let fiona = Administrator::create(&cluster, "fiona", "--role operator --tenant finance");
    let owner = Administrator::with_token(&cluster, &cluster.token);
    owner.run("account create taken --tenant victim");
    let moved = cluster
        .api(0)
        .put("/api/v1/accounts/moved", &json!({"tenant": "finance"}));
    let revision = moved.assert_ok().revision();
    fiona.run("account set moved --description kept");
    fiona.api.delete("/api/v1/accounts/moved").assert_ok();

    // The catalog does not know the users of a directory, so `dora` stands for one.
    for name in ["dora", "taken", "moved"] {
        let hint = format!("`finance.{name}`");
        fiona.assert_refused(&format!("account create {name}"), &hint);
        let document = json!({"objects": [{"kind": "account", "name": name, "spec": {}}]});
        for path in ["/api/v1/apply", "/api/v1/apply?dry_run=true"] {
            let text = fiona.api.post(path, &document).text();
            assert!(text.contains(&hint), "{text}");
        }
    }
    let rollback = json!({"revision": revision, "objects": [{"kind": "account", "name": "moved"}]});
    let text = fiona.api.post("/api/v1/rollback", &rollback).text();
    assert!(text.contains("`finance.moved`"), "{text}");
    fiona.run("account create finance.dora");

    Administrator::create(&cluster, "anna", "--role owner");
    Administrator::create(&cluster, "bert", "--role owner");
    owner.run("settings set --approval true");
    fiona.assert_refused("account create dora --reason CHG-1", "`finance.dora`");
}
