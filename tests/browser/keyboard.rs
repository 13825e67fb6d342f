//! File operations using only the keyboard.

use serde_json::json;

use super::fixture::{BrowserFixture, FOLDER_READY, find_row, row};
use crate::support::browser::Browser;
use crate::support::shared_cluster;

/// Waits until the row for `path` has the focus.
#[track_caller]
fn wait_for_row_focus(browser: &mut Browser, path: &str) {
    browser.wait_until(&format!("document.activeElement.closest('{}')", row(path)));
}

/// Types `text` over the selection in the dialog's text field and submits the dialog.
#[track_caller]
fn submit_dialog(browser: &mut Browser, previews: &str) {
    browser.wait_until("document.activeElement.matches('dialog[open] input[type=text]')");
    browser.type_text(previews);
    browser.press("Enter", 13);
}

/// Replaces the search term with `text` and waits until the listing has `rows` rows.
#[track_caller]
fn search(browser: &mut Browser, previews: &str, rows: usize) {
    browser.press("/", 191);
    browser.wait_until("document.activeElement.id === 'q'");
    if previews.is_empty() {
        browser.press("Backspace", 8);
    } else {
        browser.type_text(previews);
    }
    browser.press("Enter", 13);
    browser.wait_until(&format!(
        "document.querySelectorAll('main tbody tr').length === {rows} && document.activeElement.id === 'q'"
    ));
    // Escape moves the focus from the search field to the first row.
    browser.press("Escape", 27);
    browser.wait_until("document.activeElement.closest('main tbody tr:first-child')");
}

#[test]
#[ignore = "full: slow browser test"]
fn full_workflow_works_without_mouse() {
    let shared = shared_cluster();
    let mut fixture = BrowserFixture::new(&shared, "https", 0);
    let home = fixture.account.home.clone();
    fixture.browser.navigate(&fixture.url("/files/"));
    fixture.browser.tab_to("#name");
    fixture.browser.type_text(&fixture.account.name);
    fixture.browser.tab_to("#password");
    fixture.browser.type_text(&fixture.account.password);
    fixture.browser.press("Enter", 13);
    fixture.browser.wait_until(FOLDER_READY);

    let local = crate::support::temp_dir();
    let files = ["a.txt", "b.txt"].map(|name| local.path().join(name));
    for file in &files {
        std::fs::write(file, b"x").unwrap();
    }
    fixture.browser.tab_to("[data-action=upload]");
    let press_enter = |browser: &mut Browser| browser.press("Enter", 13);
    fixture.browser.pick_files_with(&[&files[0], &files[1]], press_enter);
    fixture.wait_for_upload_status("Uploaded: 2 of 2");
    let browser = &mut fixture.browser;
    browser.wait_until(&find_row("/b.txt"));
    browser.wait_until("document.activeElement.matches('[data-action=upload]')");

    browser.tab_to("[data-action=create-folder]");
    browser.press("Enter", 13);
    submit_dialog(browser, "new");
    wait_for_row_focus(browser, "/new");
    browser.press("F2", 113);
    submit_dialog(browser, "outbox");
    wait_for_row_focus(browser, "/outbox");
    assert!(home.join("outbox").is_dir() && !home.join("new").exists());

    search(browser, "txt", 2);
    browser.press_with_control("a", 65);
    browser.wait_until("document.querySelector('.selection-bar .count').textContent === '2 selected'");
    browser.tab_back_to(".selection-bar [data-action=move]");
    browser.press("Enter", 13);
    browser.wait_until("document.querySelector('dialog[open] .folder-list button')");
    browser.tab_to("dialog[open] .folder-list button");
    browser.press("Enter", 13);
    browser.wait_until("document.querySelector('dialog[open] .folder-list').textContent.includes('No subfolders')");
    browser.tab_to("dialog[open] button.main");
    browser.press("Enter", 13);
    // The search includes subfolders, so the moved files are still listed. The focused row no longer exists, so the
    // focus moves to `main`.
    browser.wait_until(&find_row("/outbox/a.txt"));
    browser.wait_until("document.activeElement.matches('main')");
    for name in ["a.txt", "b.txt"] {
        let exists = (home.join(name).exists(), home.join("outbox").join(name).exists());
        assert_eq!(exists, (false, true), "{name}");
    }

    search(browser, "", 1);
    wait_for_row_focus(browser, "/outbox");
    browser.press("Enter", 13);
    browser.wait_until("location.pathname === '/files/outbox/'");
    browser.wait_until(&find_row("/outbox/b.txt"));
    browser.press("Backspace", 8);
    browser.wait_until("location.pathname === '/files/'");
    wait_for_row_focus(browser, "/outbox");
    browser.press("Delete", 46);
    browser.wait_until("document.querySelector('dialog[open] button.danger')");
    browser.tab_to("dialog[open] button.danger");
    browser.press("Enter", 13);
    browser.wait_until(&format!(
        "!document.querySelector('dialog[open]') && !{}",
        find_row("/outbox")
    ));
    browser.wait_until("document.activeElement.matches('main')");
    assert!(!home.join("outbox").exists());
    let errors = browser.page_errors();
    assert!(errors.is_empty(), "{errors:#?}");
}

#[test]
#[ignore = "full: slow browser test"]
fn skip_link_focuses_content_without_reloading() {
    let shared = shared_cluster();
    let mut fixture = BrowserFixture::new(&shared, "https", 0);
    fixture.account.write_file("a.txt", b"x");
    fixture.sign_in();
    let selected_count = "document.querySelectorAll('main tr.selected').length";
    fixture.browser.click(&format!("{} .select-cell input", row("/a.txt")));
    for (path, selected) in [("/files/", 1), ("/account", 0)] {
        if path == "/account" {
            fixture.browser.navigate(&fixture.url(path));
        }
        let browser = &mut fixture.browser;
        let count_fetches = "(() => { const send = window.fetch; window.fetches = 0; \
                     window.fetch = (...args) => { window.fetches += 1; return send(...args); }; })()";
        browser.evaluate(count_fetches);
        browser.evaluate("document.querySelector('.skip').focus()");
        browser.press("Enter", 13);
        browser.wait_until("location.hash === '#main' && document.activeElement.matches('main')");
        assert_eq!(browser.evaluate("window.fetches"), json!(0), "{path} was fetched again");
        assert_eq!(browser.evaluate(selected_count), json!(selected), "{path}");
    }
    let errors = fixture.browser.page_errors();
    assert!(errors.is_empty(), "{errors:#?}");
}

#[test]
#[ignore = "full: slow browser test"]
fn preview_keeps_arrow_keys_and_restores_focus() {
    let shared = shared_cluster();
    let mut fixture = BrowserFixture::new(&shared, "https", 0);
    for name in ["a.txt", "b.txt", "c.txt"] {
        fixture.account.write_file(name, name.as_bytes());
    }
    fixture.sign_in();
    let browser = &mut fixture.browser;
    let previews = |name: &str| format!("document.querySelector('dialog[open] pre')?.textContent === '{name}'");
    browser.press("ArrowDown", 40);
    wait_for_row_focus(browser, "/a.txt");
    browser.press("Enter", 13);
    browser.wait_until(&previews("a.txt"));
    // Focus the text element, which the first arrow key replaces.
    browser.tab_to("dialog[open] pre");
    for name in ["b.txt", "c.txt"] {
        browser.press("ArrowRight", 39);
        browser.wait_until(&previews(name));
    }
    // Change the listing while the preview is open, so that the previously focused row is replaced.
    let local = crate::support::temp_dir();
    let file = local.path().join("d.txt");
    std::fs::write(&file, b"x").unwrap();
    browser.drop_files(&[&file]);
    browser.wait_until(&find_row("/d.txt"));
    browser.press("Escape", 27);
    browser.wait_until("!document.querySelector('dialog[open]') && document.activeElement.matches('main')");
    let errors = browser.page_errors();
    assert!(errors.is_empty(), "{errors:#?}");
}
