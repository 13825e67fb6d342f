//! The web client offers only the actions that the account is permitted to perform.

use serde_json::{Value, json};

use super::fixture::{BrowserFixture, row};
use crate::support::shared_cluster;

/// A JavaScript expression that lists the visible action buttons in order. Disabled buttons are in parentheses.
const VISIBLE_ACTIONS: &str = "[...document.querySelectorAll('main button[data-action]')]\
                       .filter((b) => b.checkVisibility())\
                       .map((b) => b.disabled ? `(${b.dataset.action})` : b.dataset.action).join(' ')";

#[test]
#[ignore = "full: slow browser test"]
fn offers_only_permitted_actions() {
    let shared = shared_cluster();
    let mut fixture = BrowserFixture::new(&shared, "https", 0);
    fixture.account.write_file("file.txt", b"x");
    std::fs::create_dir(fixture.account.home.join("folder")).unwrap();
    fixture.sign_in();
    let mut check = |grants: Value, no_selection: &str, file_selected: &str, folder_selected: &str| {
        let mut home = fixture.account.spec["home"].clone();
        home["grants"] = grants.clone();
        fixture.account.update(&shared, 0, json!({"home": home}));
        fixture.refresh();
        let browser = &mut fixture.browser;
        assert_eq!(
            browser.evaluate(VISIBLE_ACTIONS),
            no_selection,
            "with no selection: {grants}"
        );
        for (path, expected) in [("/file.txt", file_selected), ("/folder", folder_selected)] {
            let checkbox = format!("{} .select-cell input", row(path));
            browser.click(&checkbox);
            browser.wait_until("!document.querySelector('.selection-bar').hidden");
            assert_eq!(browser.evaluate(VISIBLE_ACTIONS), expected, "{path}: {grants}");
            browser.click(&checkbox);
            browser.wait_until("document.querySelector('.selection-bar').hidden");
        }
    };
    let read_only = json!({"path": "/", "allow": ["read", "list"]});
    let all = "download rename move copy delete clear";
    let upload = "upload upload-folder create-folder";
    let download_and_copy = "download copy clear";
    check(
        json!([{"path": "/", "allow": ["all"]}]),
        upload,
        &format!("{upload} {all}"),
        &format!("{upload} {all}"),
    );
    check(json!([read_only]), "", "download clear", "download clear");
    // Uploading a folder requires permission to create folders.
    let file_actions = "upload download copy clear";
    check(
        json!([{"path": "/", "allow": ["read", "list", "write"]}]),
        "upload",
        file_actions,
        file_actions,
    );
    check(json!([{"path": "/", "allow": ["list"]}]), "", "clear", "clear");
    // Copy is offered because another folder is writable.
    check(
        json!([read_only, {"path": "/folder", "allow": ["write"]}]),
        "",
        download_and_copy,
        download_and_copy,
    );
    check(
        json!([read_only, {"path": "/folder", "deny": ["read"]}]),
        "",
        "download clear",
        "(download) clear",
    );
    let errors = fixture.browser.page_errors();
    assert!(errors.is_empty(), "{errors:#?}");
}
