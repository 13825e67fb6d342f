//! All that a person does with files, without a mouse.

use serde_json::json;

use super::fixture::{READY, Scene, row, shows};
use crate::support::browser::Browser;
use crate::support::shared;

/// Waits until the row of this path has the focus.
#[track_caller]
fn until_at(browser: &mut Browser, path: &str) {
    browser.until(&format!("document.activeElement.closest('{}')", row(path)));
}

/// Writes into the dialog's field in the place of what is selected there, and ends it.
#[track_caller]
fn answer(browser: &mut Browser, text: &str) {
    browser.until("document.activeElement.matches('dialog[open] input[type=text]')");
    browser.write(text);
    browser.press("Enter", 13);
}

/// Searches for names in the place of what was searched for, and waits for so many rows.
#[track_caller]
fn search(browser: &mut Browser, text: &str, rows: usize) {
    browser.press("/", 191);
    browser.until("document.activeElement.id === 'q'");
    if text.is_empty() {
        browser.press("Backspace", 8);
    } else {
        browser.write(text);
    }
    browser.press("Enter", 13);
    browser.until(&format!(
        "document.querySelectorAll('main tbody tr').length === {rows} && document.activeElement.id === 'q'"
    ));
    // From the field to the first row.
    browser.press("Escape", 27);
    browser.until("document.activeElement.closest('main tbody tr:first-child')");
}

#[test]
#[ignore = "full: slow browser test"]
fn a_person_without_a_mouse_signs_in_uploads_renames_searches_moves_and_deletes() {
    let shared = shared();
    let mut scene = Scene::new(&shared, "https", 0);
    let home = scene.account.home.clone();
    scene.browser.go(&scene.url("/files/"));
    scene.browser.tab_to("#name");
    scene.browser.write(&scene.account.name);
    scene.browser.tab_to("#password");
    scene.browser.write(&scene.account.password);
    scene.browser.press("Enter", 13);
    scene.browser.until(READY);

    let local = crate::support::folder();
    let files = ["a.txt", "b.txt"].map(|name| local.path().join(name));
    for file in &files {
        std::fs::write(file, b"x").unwrap();
    }
    scene.browser.tab_to("[data-do=upload]");
    let press = |browser: &mut Browser| browser.press("Enter", 13);
    scene.browser.pick_files_by(&[&files[0], &files[1]], press);
    scene.until_loads("Uploaded: 2 of 2");
    let browser = &mut scene.browser;
    browser.until(&shows("/b.txt"));
    browser.until("document.activeElement.matches('[data-do=upload]')");

    browser.tab_to("[data-do=make-folder]");
    browser.press("Enter", 13);
    answer(browser, "new");
    until_at(browser, "/new");
    browser.press("F2", 113);
    answer(browser, "outbox");
    until_at(browser, "/outbox");
    assert!(home.join("outbox").is_dir() && !home.join("new").exists());

    search(browser, "txt", 2);
    browser.press_with_control("a", 65);
    browser.until("document.querySelector('.picked .count').textContent === '2 selected'");
    browser.tab_back_to(".picked [data-do=move]");
    browser.press("Enter", 13);
    browser.until("document.querySelector('dialog[open] .places button')");
    browser.tab_to("dialog[open] .places button");
    browser.press("Enter", 13);
    browser.until("document.querySelector('dialog[open] .places').textContent.includes('No folders in here')");
    browser.tab_to("dialog[open] button.main");
    browser.press("Enter", 13);
    // A search looks into folders too. Of what had the focus nothing is left.
    browser.until(&shows("/outbox/a.txt"));
    browser.until("document.activeElement.matches('main')");
    for name in ["a.txt", "b.txt"] {
        let there = (home.join(name).exists(), home.join("outbox").join(name).exists());
        assert_eq!(there, (false, true), "{name}");
    }

    search(browser, "", 1);
    until_at(browser, "/outbox");
    browser.press("Enter", 13);
    browser.until("location.pathname === '/files/outbox/'");
    browser.until(&shows("/outbox/b.txt"));
    browser.press("Backspace", 8);
    browser.until("location.pathname === '/files/'");
    until_at(browser, "/outbox");
    browser.press("Delete", 46);
    browser.until("document.querySelector('dialog[open] button.grave')");
    browser.tab_to("dialog[open] button.grave");
    browser.press("Enter", 13);
    browser.until(&format!(
        "!document.querySelector('dialog[open]') && !{}",
        shows("/outbox")
    ));
    browser.until("document.activeElement.matches('main')");
    assert!(!home.join("outbox").exists());
    let complaints = browser.complaints();
    assert!(complaints.is_empty(), "{complaints:#?}");
}

#[test]
#[ignore = "full: slow browser test"]
fn who_skips_to_the_content_is_there_and_the_page_stays_as_it_was() {
    let shared = shared();
    let mut scene = Scene::new(&shared, "https", 0);
    scene.account.plant("a.txt", b"x");
    scene.sign_in();
    let picked = "document.querySelectorAll('main tr.on').length";
    scene.browser.click(&format!("{} .pick input", row("/a.txt")));
    for (path, selected) in [("/files/", 1), ("/account", 0)] {
        if path == "/account" {
            scene.browser.go(&scene.url(path));
        }
        let browser = &mut scene.browser;
        let count = "(() => { const send = window.fetch; window.asked = 0; \
                     window.fetch = (...all) => { window.asked += 1; return send(...all); }; })()";
        browser.value(count);
        browser.value("document.querySelector('.skip').focus()");
        browser.press("Enter", 13);
        browser.until("location.hash === '#main' && document.activeElement.matches('main')");
        assert_eq!(browser.value("window.asked"), json!(0), "{path} is asked for again");
        assert_eq!(browser.value(picked), json!(selected), "{path}");
    }
    let complaints = scene.browser.complaints();
    assert!(complaints.is_empty(), "{complaints:#?}");
}

#[test]
#[ignore = "full: slow browser test"]
fn who_looks_at_files_without_a_mouse_keeps_the_keys_and_a_place_to_come_back_to() {
    let shared = shared();
    let mut scene = Scene::new(&shared, "https", 0);
    for name in ["a.txt", "b.txt", "c.txt"] {
        scene.account.plant(name, name.as_bytes());
    }
    scene.sign_in();
    let browser = &mut scene.browser;
    let text = |name: &str| format!("document.querySelector('dialog[open] pre')?.textContent === '{name}'");
    browser.press("ArrowDown", 40);
    until_at(browser, "/a.txt");
    browser.press("Enter", 13);
    browser.until(&text("a.txt"));
    // The text has the focus, and goes with the first key.
    browser.tab_to("dialog[open] pre");
    for name in ["b.txt", "c.txt"] {
        browser.press("ArrowRight", 39);
        browser.until(&text(name));
    }
    // The list is another one by the time that it is seen again.
    let local = crate::support::folder();
    let file = local.path().join("d.txt");
    std::fs::write(&file, b"x").unwrap();
    browser.drop_files(&[&file]);
    browser.until(&shows("/d.txt"));
    browser.press("Escape", 27);
    browser.until("!document.querySelector('dialog[open]') && document.activeElement.matches('main')");
    let complaints = browser.complaints();
    assert!(complaints.is_empty(), "{complaints:#?}");
}
