//! File operations in the browser through buttons, dialogs and multi-row selection.

use std::path::Path;

use serde_json::json;

use super::fixture::{BrowserFixture, find_row, row};
use super::visual::audit_page;
use crate::support::account::random_bytes;
use crate::support::browser::Browser;
use crate::support::tree::assert_same_tree;
use crate::support::{eventually, limits, shared_cluster};

/// Writes `files` into `folder` and returns their paths.
fn write_files(folder: &Path, files: &[(&str, &[u8])]) -> Vec<std::path::PathBuf> {
    let write_file = |(name, content): &(&str, &[u8])| {
        let path = folder.join(name);
        std::fs::write(&path, content).unwrap();
        path
    };
    files.iter().map(write_file).collect()
}

#[test]
#[ignore = "full: slow browser test"]
fn upload_can_be_paused_resumed_and_retried() {
    let shared = shared_cluster();
    let mut fixture = BrowserFixture::new(&shared, "https", 0);
    fixture.sign_in();
    let local = crate::support::temp_dir();
    let large = random_bytes(11, 30_000_000);
    let paths = write_files(local.path(), &[("large.bin", &large)]);
    fixture
        .account
        .update(&shared, 0, json!({"restrictions": {"upload_rate": 8_000_000}}));
    fixture.browser.pick_files("[data-action=upload]", &[&paths[0]]);
    let progress = "document.querySelector('.uploads .total progress')?.value";
    fixture.browser.wait_until(&format!("{progress} > 0.1"));
    fixture
        .browser
        .wait_until("/B\\/s, .+ left$/.test(document.querySelector('.uploads .total span').textContent)");
    // Pause and resume immediately.
    let pause_and_resume = "(() => { const button = document.querySelector('.uploads header button'); \
                button.click(); button.click(); })()";
    fixture.browser.evaluate(pause_and_resume);
    let sent = fixture.browser.evaluate(progress).as_f64().unwrap();
    fixture.browser.wait_until(&format!("{progress} > {}", sent + 0.02));
    fixture.browser.click(".uploads header button");
    fixture.wait_for_upload_status("Paused: 0 of 1");
    audit_page(&mut fixture.browser, "upload-paused");
    // Once the row is marked as paused, the request in flight has ended.
    fixture
        .browser
        .wait_until("document.querySelector('.uploads li.paused')");
    let before = fixture.browser.evaluate(progress);
    std::thread::sleep(std::time::Duration::from_millis(500));
    assert!(
        before.as_f64().unwrap() > 0.1,
        "progress was reset by the pause: {before}"
    );
    assert_eq!(
        fixture.browser.evaluate(progress),
        before,
        "the upload continued while paused"
    );
    assert!(!fixture.account.home.join("large.bin").exists());
    fixture.browser.click(".uploads header button");
    fixture.wait_for_upload_status("Uploaded: 1 of 1");
    assert!(std::fs::read(fixture.account.home.join("large.bin")).unwrap() == large);
    fixture.account.update(&shared, 0, json!({"restrictions": {}}));

    let folder = local.path().join("whole folder");
    std::fs::create_dir_all(folder.join("in it")).unwrap();
    write_files(&folder, &[("one", b"1"), ("in it/two", b"22")]);
    fixture.browser.pick_files("[data-action=upload-folder]", &[&folder]);
    fixture.wait_for_upload_status("Uploaded: 2 of 2");
    assert_same_tree(
        &folder,
        &fixture.account.home.join("whole folder"),
        "the folder chosen in the file picker",
    );

    let size_limit = |bytes: Option<u64>| json!({"restrictions": {"max_upload_size": bytes}});
    fixture.service.update(&size_limit(Some(1_000)));
    let paths = write_files(
        local.path(),
        &[("small.txt", b"small"), ("too large.txt", &large[..5_000])],
    );
    fixture
        .browser
        .pick_files("[data-action=upload]", &[&paths[0], &paths[1]]);
    fixture.wait_for_upload_status("Upload incomplete: 1 of 2");
    audit_page(&mut fixture.browser, "upload-failed");
    assert!(!fixture.account.home.join("too large.txt").exists());
    fixture
        .browser
        .evaluate("document.querySelector('.uploads ul').focus()");
    fixture.browser.press("ArrowDown", 40);
    let keeps_focus = fixture
        .browser
        .evaluate("document.activeElement.matches('.uploads ul')");
    assert_eq!(
        keeps_focus,
        json!(true),
        "the upload list must keep the focus to be scrollable by keyboard"
    );
    fixture.service.update(&size_limit(None));
    fixture.browser.click(".uploads li.failed button");
    fixture.wait_for_upload_status("Uploaded: 2 of 2");
    assert!(std::fs::read(fixture.account.home.join("too large.txt")).unwrap() == large[..5_000]);
    let errors = fixture.browser.page_errors();
    assert!(errors.is_empty(), "{errors:#?}");
}

#[test]
#[ignore = "full: slow browser test"]
fn cancelled_upload_is_removed_from_server() {
    let shared = shared_cluster();
    let mut fixture = BrowserFixture::new(&shared, "https", 0);
    fixture.sign_in();
    let local = crate::support::temp_dir();
    let large = random_bytes(13, 30_000_000);
    let paths = write_files(local.path(), &[("large.bin", &large), ("small.txt", b"small")]);
    fixture
        .account
        .update(&shared, 0, json!({"restrictions": {"upload_rate": 8_000_000}}));
    // The upload is resumable even if the first `OPTIONS` request, which probes for tus support, fails.
    let fail_first_options = "(() => { const send = window.fetch; window.fetch = (url, options) => { \
                  if (options.method !== 'OPTIONS' || window.failedOnce) return send(url, options); \
                  window.failedOnce = true; return Promise.reject(new TypeError('broken')); }; })()";
    fixture.browser.evaluate(fail_first_options);
    fixture.browser.pick_files("[data-action=upload]", &[&paths[0]]);
    fixture
        .browser
        .wait_until("document.querySelector('.uploads .total progress')?.value > 0.1");
    fixture.browser.click(".uploads li.running button");
    let upload_url =
        "performance.getEntriesByType('resource').findLast((entry) => entry.name.includes('/uploads/'))?.name";
    let head_status = format!(
        "fetch({upload_url} ?? location.href, {{ method: 'HEAD', headers: {{ 'Tus-Resumable': '1.0.0' }} }})\
         .then((response) => response.status)"
    );
    eventually("the partial upload is removed", limits::CLIENT, || {
        let status = fixture.browser.evaluate(&head_status);
        (status == json!(404)).then_some(()).ok_or_else(|| status.to_string())
    });
    // Cancelling a paused upload must not leave later uploads paused.
    fixture.browser.pick_files("[data-action=upload]", &[&paths[0]]);
    fixture
        .browser
        .wait_until("document.querySelector('.uploads li.running')");
    fixture.browser.click(".uploads header button");
    fixture
        .browser
        .wait_until("document.querySelector('.uploads li.paused')");
    fixture.browser.click(".uploads li.paused button");
    fixture.wait_for_upload_status("Nothing was uploaded");
    fixture.browser.pick_files("[data-action=upload]", &[&paths[1]]);
    fixture.wait_for_upload_status("Uploaded: 1 of 1");
}

/// Waits for the name conflict dialog and returns the file name that it shows.
fn conflicting_name(browser: &mut Browser) -> String {
    browser.wait_until("document.querySelector('dialog[open] bdi')");
    let name = browser.evaluate("document.querySelector('dialog[open] bdi').textContent");
    name.as_str().unwrap().to_owned()
}

/// Clicks the dialog button labelled `button` and waits for the dialog to close.
fn click_dialog_button(browser: &mut Browser, button: &str) {
    let find = "[...document.querySelectorAll('dialog[open] button')].find((button) => button.textContent ===";
    browser.evaluate(&format!("{find} '{button}').id = 'choice'"));
    browser.click("#choice");
    browser.wait_until("!document.querySelector('#choice')");
}

#[test]
#[ignore = "full: slow browser test"]
fn name_conflict_prompts_to_replace_keep_or_skip() {
    let shared = shared_cluster();
    let mut fixture = BrowserFixture::new(&shared, "https", 0);
    let names = ["a.txt", "b.txt", "c.txt", "d.txt", "e.txt", "f.txt"];
    for name in names {
        fixture.account.write_file(name, b"old");
    }
    fixture.sign_in();
    let local = crate::support::temp_dir();
    let paths = write_files(local.path(), &names.map(|name| (name, &b"newer"[..])));
    let paths: Vec<&Path> = paths.iter().map(AsRef::as_ref).collect();
    // Fail one request during the search for an unused name.
    let fail_name_probe = "(() => { const send = window.fetch; window.fetch = (url, ...more) => { \
                  if (window.failedOnce || !String(url).includes('%282%29')) return send(url, ...more); \
                  window.failedOnce = true; return Promise.reject(new TypeError('broken')); }; })()";
    fixture.browser.evaluate(fail_name_probe);
    fixture.browser.pick_files("[data-action=upload]", &paths[..3]);
    conflicting_name(&mut fixture.browser);
    audit_page(&mut fixture.browser, "name-exists");
    // The uploads run concurrently, so the prompts appear in any order.
    for _ in 0..3 {
        let button = match &*conflicting_name(&mut fixture.browser) {
            "a.txt" => "Replace",
            "b.txt" => "Keep both",
            _ => "Skip",
        };
        click_dialog_button(&mut fixture.browser, button);
    }
    fixture.wait_for_upload_status("Uploaded: 2 of 2");
    assert_eq!(fixture.browser.evaluate("window.failedOnce"), json!(true));
    fixture.browser.pick_files("[data-action=upload]", &paths[3..]);
    conflicting_name(&mut fixture.browser);
    fixture.browser.click("dialog[open] input[type=checkbox]");
    click_dialog_button(&mut fixture.browser, "Replace");
    fixture.wait_for_upload_status("Uploaded: 3 of 3");
    for (name, content) in [
        ("a.txt", "newer"),
        ("b.txt", "old"),
        ("b (2).txt", "newer"),
        ("c.txt", "old"),
        ("d.txt", "newer"),
        ("e.txt", "newer"),
        ("f.txt", "newer"),
    ] {
        let found = std::fs::read_to_string(fixture.account.home.join(name)).unwrap();
        assert_eq!(found, content, "{name}");
    }
}

#[test]
#[ignore = "full: slow browser test"]
fn files_picked_with_same_name_can_both_be_kept() {
    let shared = shared_cluster();
    let mut fixture = BrowserFixture::new(&shared, "https", 0);
    fixture.sign_in();
    fixture
        .account
        .update(&shared, 0, json!({"restrictions": {"upload_rate": 4_000_000}}));
    let local = crate::support::temp_dir();
    let contents = [random_bytes(19, 3_000_000), random_bytes(20, 2_000_000)];
    let paths = ["first", "second"].map(|folder| local.path().join(folder).join("scan.bin"));
    for (path, content) in paths.iter().zip(&contents) {
        std::fs::create_dir(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }
    fixture
        .browser
        .pick_files("[data-action=upload]", &[&paths[0], &paths[1]]);
    assert_eq!(conflicting_name(&mut fixture.browser), "scan.bin");
    click_dialog_button(&mut fixture.browser, "Keep both");
    fixture.wait_for_upload_status("Uploaded: 2 of 2");
    for (name, content) in ["scan.bin", "scan (2).bin"].iter().zip(&contents) {
        assert!(
            std::fs::read(fixture.account.home.join(name)).unwrap() == *content,
            "{name}"
        );
    }
}

#[test]
#[ignore = "full: slow browser test"]
fn resumed_upload_prompts_if_name_was_taken_meanwhile() {
    let shared = shared_cluster();
    let mut fixture = BrowserFixture::new(&shared, "https", 0);
    fixture.sign_in();
    let local = crate::support::temp_dir();
    let ours = random_bytes(17, 20_000_000);
    let theirs = random_bytes(18, 20_000_000);
    let paths = write_files(local.path(), &[("large.bin", &ours)]);
    fixture
        .account
        .update(&shared, 0, json!({"restrictions": {"upload_rate": 8_000_000}}));
    fixture.browser.pick_files("[data-action=upload]", &[&paths[0]]);
    fixture
        .browser
        .wait_until("document.querySelector('.uploads .total progress')?.value > 0.1");
    fixture.account.write_file("large.bin", &theirs);
    fixture.balancer.fail_over();
    assert_eq!(conflicting_name(&mut fixture.browser), "large.bin");
    click_dialog_button(&mut fixture.browser, "Keep both");
    fixture.wait_for_upload_status("Uploaded: 1 of 1");
    for (name, content) in [("large.bin", &theirs), ("large (2).bin", &ours)] {
        assert!(
            std::fs::read(fixture.account.home.join(name)).unwrap() == *content,
            "{name}"
        );
    }
}

/// Returns the names in the listing from top to bottom, separated by spaces.
fn row_names(browser: &mut Browser) -> String {
    let script = "[...document.querySelectorAll('main tbody .name bdi')].map((name) => name.textContent).join(' ')";
    browser.evaluate(script).as_str().unwrap().to_owned()
}

fn checkbox_selector(path: &str) -> String {
    format!("{} .select-cell input", row(path))
}

#[test]
#[ignore = "full: slow browser test"]
fn search_sort_select_move_copy_and_download() {
    let shared = shared_cluster();
    let mut fixture = BrowserFixture::new(&shared, "https", 0);
    let sizes = [("r1", 50), ("r2", 10), ("r3", 40), ("r4", 20), ("r5", 30), ("other", 5)];
    for (name, bytes) in sizes {
        fixture.account.write_file(name, &random_bytes(bytes, bytes as usize));
    }
    let home = fixture.account.home.clone();
    std::fs::create_dir(home.join("archive")).unwrap();
    fixture.sign_in();
    let browser = &mut fixture.browser;
    browser.click("th.size a");
    browser.wait_until("document.querySelector('th.size[aria-sort=ascending]')");
    assert_eq!(row_names(browser), "archive other r2 r4 r5 r3 r1");
    browser.click("th.size a");
    browser.wait_until("document.querySelector('th.size[aria-sort=descending]')");
    assert_eq!(row_names(browser), "archive r1 r3 r5 r4 r2 other");
    browser.click("#q");
    browser.type_text("R3");
    browser.press("Enter", 13);
    browser.wait_until("document.querySelectorAll('main tbody tr').length === 1");
    assert_eq!(row_names(browser), "r3");
    browser.evaluate("document.querySelector('#q').select()");
    browser.press("Backspace", 8);
    browser.press("Enter", 13);
    browser.wait_until("document.querySelectorAll('main tbody tr').length === 7");

    // Select the range from r1 to r5 in the current sort order, then add r2.
    browser.click(&checkbox_selector("/r1"));
    let button_rect =
        "JSON.stringify(document.querySelector('.selection-bar [data-action=delete]').getBoundingClientRect())";
    let rect_before = browser.evaluate(button_rect);
    browser.shift_click(&checkbox_selector("/r5"));
    browser.click(&checkbox_selector("/r2"));
    let count = "document.querySelector('.selection-bar .count').textContent";
    assert_eq!(browser.evaluate(count), "4 selected");
    assert_eq!(
        browser.evaluate(button_rect),
        rect_before,
        "the delete button moved when the selection grew"
    );
    browser.click(".selection-bar [data-action=move]");
    browser.wait_until("document.querySelector('dialog[open] .folder-list button')");
    browser.click("dialog[open] .folder-list button");
    browser.wait_until("document.querySelector('dialog[open] input').value === '/archive'");
    browser.click("dialog[open] button.main");
    browser.wait_until(&format!(
        "!document.querySelector('dialog[open]') && !{}",
        find_row("/r1")
    ));
    for (name, moved) in [("r1", true), ("r2", true), ("r3", true), ("r4", false), ("r5", true)] {
        let exists = (home.join(name).exists(), home.join("archive").join(name).exists());
        assert_eq!(exists, (!moved, moved), "{name}");
    }

    browser.click(&checkbox_selector("/r4"));
    browser.click(".selection-bar [data-action=copy]");
    browser.wait_until("document.querySelector('dialog[open] .folder-list button')");
    browser.click("dialog[open] button.main");
    browser.wait_until(&find_row("/r4%20%28copy%29"));
    assert_eq!(std::fs::read(home.join("r4 (copy)")).unwrap(), random_bytes(20, 20));

    // A context menu applies to its own row, unless other rows were selected explicitly.
    let open_menu = "dispatchEvent(new MouseEvent('contextmenu', { bubbles: true }))";
    let selected_paths = "[...document.querySelectorAll('main tr.selected')].map((row) => row.dataset.path).join(' ')";
    for path in ["/r4", "/other"] {
        browser.evaluate(&format!("{}.{open_menu}", find_row(path)));
        assert_eq!(browser.evaluate(selected_paths), path);
    }
    browser.click(&checkbox_selector("/other"));
    browser.click(&checkbox_selector("/archive"));
    browser.evaluate(&format!("{}.{open_menu}", find_row("/r4")));
    assert_eq!(browser.evaluate(selected_paths), "/archive");
    browser.click(&checkbox_selector("/archive"));

    let local = crate::support::temp_dir();
    browser.set_download_dir(local.path());
    browser.click(&checkbox_selector("/r4"));
    browser.click(".selection-bar [data-action=download]");
    // Clicking the name of a file that cannot be previewed downloads it.
    browser.click(&format!("{} .name a", row("/other")));
    for (name, bytes) in [("r4", 20), ("other", 5)] {
        eventually("a download", limits::CLIENT, || {
            let downloaded = std::fs::read(local.path().join(name)).map_err(|error| error.to_string())?;
            (downloaded == random_bytes(bytes, bytes as usize))
                .then_some(())
                .ok_or_else(|| format!("{} bytes", downloaded.len()))
        });
    }

    // Clicking anywhere in a row opens it. A search without results in a subfolder offers to search all folders.
    browser.click(&format!("{} .modified", row("/archive")));
    browser.wait_until("location.pathname === '/files/archive/'");
    browser.click("#q");
    browser.type_text("other");
    browser.press("Enter", 13);
    browser.wait_until("document.querySelector('.empty .search-links a')");
    audit_page(browser, "nothing-found");
    browser.click(".empty .search-links a");
    browser.wait_until(&find_row("/other"));
    assert_eq!(browser.evaluate("document.querySelector('#q').value"), "other");
    browser.evaluate(&format!("{}.{open_menu}", find_row("/other")));
    assert_eq!(browser.evaluate(count), "1 selected");
    let errors = browser.page_errors();
    assert!(errors.is_empty(), "{errors:#?}");
}

#[test]
#[ignore = "full: slow browser test"]
fn keyboard_navigates_and_selects_rows() {
    let shared = shared_cluster();
    let mut fixture = BrowserFixture::new(&shared, "https", 0);
    // The first name ends in an invisible character.
    for name in ["a\u{e0041}", "b", "c"] {
        fixture.account.write_file(name, b"x");
    }
    fixture.sign_in();
    let browser = &mut fixture.browser;
    let press_end = "document.body.dispatchEvent(new KeyboardEvent('keydown', \
               { key: 'End', bubbles: true, cancelable: true }))";
    assert_eq!(
        browser.evaluate(press_end),
        json!(true),
        "End must scroll the page while no row has the focus"
    );
    let first = "/a%F3%A0%81%81";
    for (key, code, path) in [("ArrowDown", 40, first), ("ArrowDown", 40, "/b"), ("End", 35, "/c")] {
        browser.press(key, code);
        browser.wait_until(&format!("document.activeElement.closest('{}')", row(path)));
    }
    browser.press(" ", 32);
    browser.wait_until("document.querySelector('.selection-bar .count').textContent === '1 selected'");
    browser.press("Escape", 27);
    browser.wait_until("document.querySelector('.selection-bar').hidden");
    browser.press("Home", 36);
    browser.wait_until(&format!("document.activeElement.closest('{}')", row(first)));
    browser.press("Delete", 46);
    browser
        .wait_until("document.querySelector('dialog[open] .names')?.textContent.includes('a\u{27e8}U+E0041\u{27e9}')");
    let errors = browser.page_errors();
    assert!(errors.is_empty(), "{errors:#?}");
}

#[test]
#[ignore = "full: slow browser test"]
fn cancelling_bulk_delete_keeps_remaining_files() {
    let shared = shared_cluster();
    let mut fixture = BrowserFixture::new(&shared, "https", 0);
    for number in 0..40 {
        fixture.account.write_file(&format!("{number:02}"), b"x");
    }
    fixture.sign_in();
    let browser = &mut fixture.browser;
    browser.click("#all");
    browser.press("Delete", 46);
    browser.wait_until("document.querySelector('dialog[open] button.danger')");
    let confirm_and_cancel = "(() => { const [back, go] = \
                              document.querySelectorAll('dialog[open] .dialog-buttons button'); \
                go.click(); back.click(); })()";
    browser.evaluate(confirm_and_cancel);
    // The deletion that was already in flight completes.
    browser.wait_until("document.querySelectorAll('main tbody tr').length === 39");
    assert_eq!(std::fs::read_dir(&fixture.account.home).unwrap().count(), 39);
    let errors = browser.page_errors();
    assert!(errors.is_empty(), "{errors:#?}");
}

#[test]
#[ignore = "full: slow browser test"]
fn finished_upload_does_not_cancel_pending_navigation() {
    let shared = shared_cluster();
    let mut fixture = BrowserFixture::new(&shared, "https", 0);
    std::fs::create_dir_all(fixture.account.home.join("next")).unwrap();
    fixture.sign_in();
    // Hold back the response for the folder until the test releases it.
    let hold_response = "(() => { const send = window.fetch; window.fetch = async (url, ...more) => { \
                const response = await send(url, ...more); \
                if (String(url).endsWith('/next/')) await new Promise((resolve) => (window.release = resolve)); \
                return response; }; })()";
    fixture.browser.evaluate(hold_response);
    fixture.browser.click(&format!("{} .name a", row("/next")));
    let local = crate::support::temp_dir();
    let paths = write_files(local.path(), &[("a.txt", b"x")]);
    fixture.browser.pick_files("[data-action=upload]", &[&paths[0]]);
    fixture.wait_for_upload_status("Uploaded: 1 of 1");
    fixture.browser.wait_until("window.release");
    fixture.browser.evaluate("window.release()");
    fixture.browser.wait_until("location.pathname === '/files/next/'");
}

#[test]
#[ignore = "full: slow browser test"]
fn failed_upload_stays_listed_after_navigation_errors() {
    let shared = shared_cluster();
    let mut fixture = BrowserFixture::new(&shared, "https", 0);
    std::fs::create_dir_all(fixture.account.home.join("gone")).unwrap();
    fixture.sign_in();
    fixture.browser.click(&format!("{} .name a", row("/gone")));
    fixture.browser.wait_until("location.pathname === '/files/gone/'");
    std::fs::remove_dir(fixture.account.home.join("gone")).unwrap();
    let local = crate::support::temp_dir();
    let paths = write_files(local.path(), &[("a.txt", b"x")]);
    fixture.browser.pick_files("[data-action=upload]", &[&paths[0]]);
    fixture.browser.wait_until("location.pathname === '/files/'");
    fixture.wait_for_upload_status("Upload incomplete: 0 of 1");
    // Simulate a load balancer that has lost its backend.
    fixture
        .browser
        .evaluate("(() => { window.fetch = async () => new Response('', { status: 502 }); })()");
    fixture.browser.click(".crumbs a");
    fixture
        .browser
        .wait_until("document.querySelector('.toast')?.textContent.includes('Try again in a moment')");
    fixture.wait_for_upload_status("Upload incomplete: 0 of 1");
    let errors = fixture.browser.page_errors();
    assert!(errors.is_empty(), "{errors:#?}");
}

#[test]
#[ignore = "full: slow browser test"]
fn oversized_folder_is_unsorted_but_searchable() {
    let shared = shared_cluster();
    let mut fixture = BrowserFixture::new(&shared, "https", 0);
    std::fs::create_dir_all(&fixture.account.home).unwrap();
    for number in 0..50_001 {
        std::fs::File::create(fixture.account.home.join(format!("scan {number:05}.tif"))).unwrap();
    }
    fixture.sign_in();
    let browser = &mut fixture.browser;
    let summary = browser.evaluate("document.querySelector('.summary-text').textContent");
    let text = summary.as_str().unwrap();
    assert!(
        text.starts_with("50,001 items") && text.contains("limited to 50,000"),
        "{text}"
    );
    assert_eq!(
        browser.evaluate("document.querySelectorAll('main th a').length"),
        json!(0)
    );
    audit_page(browser, "folder-large");
    browser.click(".pages a");
    browser.wait_until(&find_row("/scan%2000500.tif"));
    browser.click("#q");
    browser.type_text("49999");
    browser.press("Enter", 13);
    browser.wait_until("document.querySelectorAll('main tbody tr').length === 1");
    assert_eq!(row_names(browser), "scan 49999.tif");
}
