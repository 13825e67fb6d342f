//! Jobs that start in the index of settings.

use super::*;
use crate::support::{concurrent_guard, shared_cluster};

const ISSUED_PASSWORD: &str = "a phrase for the first day";

#[test]
fn list_of_host_keys_leads_to_the_keys_and_their_users() {
    let cluster = shared_cluster();
    let client = Client::sign_in(&cluster, "viewer");
    let moved = client.get("/console/resources/host-keys");
    let page = client.get(moved.header("location").unwrap()).assert_ok().text();
    assert!(page.contains("href=\"/console/services/"), "{page}");
    assert!(!page.contains(">Replace<"), "{page}");
}

#[test]
#[ignore = "full: starts Chromium"]
fn owner_delegates_a_business_unit_with_approval() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    for name in ["anna", "bert"] {
        create_on_socket(&cluster, name, "--role owner");
    }
    let mut console = Console::with_session(&cluster, 0, &Client::sign_in_as(&cluster, "anna"));
    for text in ["Settings", "Tenants", "New tenant"] {
        console.click_text(text);
    }
    console.fill("Name", "finance");
    console.click_text("Create the tenant");
    console.click_text("Save");
    for (name, result) in [("fiona", "Managed by fiona"), ("frank", "Managed by fiona, frank")] {
        console.fill("User name", name);
        console.fill("Password", ISSUED_PASSWORD);
        console.click_text("Add the administrator");
        console.click_text("Save");
        console.wait_for_text(result);
    }
    console.wait_for_text("Waiting for fiona, frank");
    console.wait_for_text("You can turn it on after step 3");
    console.assert_accessible();
    console.screenshots("tenant-setup");
    let line = ["settings", "set", "--approval", "true", "--dry-run"];
    let review = cluster.cli(0, &line, b"").assert_ok().combined();
    assert!(review.contains("the password of fiona and frank"), "{review}");
    for name in ["fiona", "frank"] {
        let login = json!({ "username": name, "password": ISSUED_PASSWORD });
        let anonymous = cluster.api(0).with_token(None);
        let session = anonymous.post("/api/v1/login", &login).assert_ok().json();
        let api = cluster.api(0).with_token(session["token"].as_str());
        let change_to = |new: &str| {
            let passwords = json!({ "password": ISSUED_PASSWORD, "new_password": new });
            api.post("/api/v1/whoami/password", &passwords)
        };
        change_to(ISSUED_PASSWORD).assert_problem(&[422]);
        change_to(PASSWORD).assert_ok();
    }
    console.click_text("Check again");
    console.wait_for_text("No password change is pending");
    console.click_text("Turn on approval");
    console.click_text("Save");
    console.wait_for_text("Approval is on");

    let mut fiona = Console::with_session(&cluster, 0, &Client::sign_in_as(&cluster, "fiona"));
    fiona.click_text("New partner");
    fiona.fill("Name", "finance.acme");
    fiona.click_text("Generated password");
    fiona.click_text("Review");
    fiona.fill("Reason", "a new supplier");
    fiona.press("Enter", 13);
    fiona.wait_for_text("Waiting for approval");

    let mut frank = Console::with_session(&cluster, 0, &Client::sign_in_as(&cluster, "frank"));
    frank.wait_for_text("1 waiting");
    frank.click_text("fiona asks for approval");
    frank.click_text("Approve and apply");
    frank.wait_for_text("Applied on");
    cluster.api(0).get("/api/v1/accounts/finance.acme").assert_ok();
}
