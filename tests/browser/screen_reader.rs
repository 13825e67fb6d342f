//! Screen reader support: live announcements, and accessibility of dialogs and error pages.

use std::path::Path;

use serde_json::json;

use super::fixture::{BrowserFixture, row};
use super::visual::audit_page;
use crate::support::browser::Browser;
use crate::support::shared_cluster;

/// Audits the page in the dark and light color schemes.
fn audit_both_schemes(browser: &mut Browser, name: &str) {
    for (scheme, dark) in [("dark", true), ("light", false)] {
        browser.set_viewport(1280, 800, dark);
        audit_page(browser, &format!("{name}-{scheme}"));
    }
}

/// Waits until the ARIA live region contains exactly `text`.
#[track_caller]
fn wait_for_announcement(browser: &mut Browser, text: &str) {
    let text = json!(text);
    browser.wait_until(&format!(
        "document.querySelector('body > [role=status][aria-live=polite]').textContent === {text}"
    ));
}

#[test]
#[ignore = "full: slow browser test"]
fn actions_are_announced_and_dialogs_are_accessible() {
    let shared = shared_cluster();
    let mut fixture = BrowserFixture::new(&shared, "https", 0);
    for number in 0..14 {
        fixture.account.write_file(&format!("scan {number:02}"), b"x");
    }
    fixture.sign_in();
    let local = crate::support::temp_dir();
    let files: Vec<_> = (0..8)
        .map(|number| local.path().join(format!("{number}.txt")))
        .collect();
    for file in &files {
        std::fs::write(file, b"x").unwrap();
    }
    let paths: Vec<&Path> = files.iter().map(AsRef::as_ref).collect();
    fixture.browser.pick_files("[data-action=upload]", &paths);
    fixture.wait_for_upload_status("Uploaded: 8 of 8");
    let browser = &mut fixture.browser;
    wait_for_announcement(browser, "8 files uploaded");
    // The upload panel closes automatically unless it has the focus.
    browser.evaluate("document.querySelector('.uploads header button.quiet').focus()");
    audit_both_schemes(browser, "upload-done");
    browser.click(".uploads header button.quiet");
    browser.wait_until("!document.querySelector('.uploads')");

    browser.click("[data-action=create-folder]");
    browser.wait_until("document.querySelector('dialog[open] input')");
    audit_both_schemes(browser, "new-folder");
    browser.type_text("0.txt");
    browser.press("Enter", 13);
    browser.wait_until("document.querySelector('dialog[open] [role=alert]').textContent");
    audit_both_schemes(browser, "new-folder-rejected");
    browser.press("Escape", 27);
    browser.wait_until("!document.querySelector('dialog[open]')");

    browser.click(&format!("{} .select-cell input", row("/0.txt")));
    browser.click(".selection-bar [data-action=rename]");
    browser.wait_until("document.querySelector('dialog[open] input')");
    audit_both_schemes(browser, "rename");
    browser.evaluate("document.querySelector('dialog input').select()");
    browser.type_text("done.txt");
    browser.press("Enter", 13);
    wait_for_announcement(browser, "Renamed to \u{201c}done.txt\u{201d}.");
    // The renamed row is also highlighted for sighted users.
    browser.wait_until(&format!(
        "document.activeElement.closest('{}.highlighted')",
        row("/done.txt")
    ));
    browser.press("Delete", 46);
    browser.wait_until("document.querySelector('dialog[open] button.danger')");
    browser.click("dialog[open] button.danger");
    wait_for_announcement(browser, "Deleted \u{201c}done.txt\u{201d}.");
    browser.wait_until("document.querySelectorAll('main tbody tr').length === 21");
    browser.click("#all");
    browser.press("Delete", 46);
    browser.wait_until("document.querySelector('dialog[open] .names')?.textContent.includes('and 9 more')");
    audit_both_schemes(browser, "delete");
    let errors = browser.page_errors();
    assert!(errors.is_empty(), "{errors:#?}");
}

#[test]
#[ignore = "full: slow browser test"]
fn error_and_password_change_pages_are_accessible() {
    let shared = shared_cluster();
    let mut fixture = BrowserFixture::new(&shared, "https", 0);
    fixture.sign_in();
    for (name, path) in [("folder-not-found", "/files/none/"), ("page-not-found", "/nothing")] {
        fixture.browser.navigate(&fixture.url(path));
        fixture
            .browser
            .wait_until("document.querySelector('main.standalone h1')");
        audit_both_schemes(&mut fixture.browser, name);
    }
    fixture
        .account
        .update(&shared, 0, json!({"password_must_change": true}));
    fixture.browser.navigate(&fixture.url("/files/"));
    fixture
        .browser
        .wait_until("document.querySelector('.alert[role=alert]')");
    audit_both_schemes(&mut fixture.browser, "signed-out");
    fixture.submit_sign_in();
    fixture.browser.wait_until("document.querySelector('#new')");
    audit_both_schemes(&mut fixture.browser, "new-password");
    let errors = fixture.browser.page_errors();
    assert!(errors.is_empty(), "{errors:#?}");
}
