//! For those who do not see the page: dialogs and pages that say no, and what is spoken when something was done.

use std::path::Path;

use serde_json::json;

use super::fixture::{Scene, row};
use super::visual::look_at;
use crate::support::browser::Browser;
use crate::support::shared;

/// Looks at the page by day and by night.
fn look_at_both(browser: &mut Browser, name: &str) {
    for (scheme, dark) in [("dark", true), ("light", false)] {
        browser.look(1280, 800, dark);
        look_at(browser, &format!("{name}-{scheme}"));
    }
}

/// Waits until this is what a screen reader said last.
#[track_caller]
fn until_said(browser: &mut Browser, text: &str) {
    let text = json!(text);
    browser.until(&format!(
        "document.querySelector('body > [role=status][aria-live=polite]').textContent === {text}"
    ));
}

#[test]
#[ignore = "full: slow browser test"]
fn who_sees_no_page_is_told_what_was_done_and_what_is_asked() {
    let shared = shared();
    let mut scene = Scene::new(&shared, "https", 0);
    for number in 0..14 {
        scene.account.plant(&format!("scan {number:02}"), b"x");
    }
    scene.sign_in();
    let local = crate::support::folder();
    let files: Vec<_> = (0..8)
        .map(|number| local.path().join(format!("{number}.txt")))
        .collect();
    for file in &files {
        std::fs::write(file, b"x").unwrap();
    }
    let paths: Vec<&Path> = files.iter().map(AsRef::as_ref).collect();
    scene.browser.pick_files("[data-do=upload]", &paths);
    scene.until_loads("Uploaded: 8 of 8");
    let browser = &mut scene.browser;
    until_said(browser, "8 files uploaded");
    // The panel goes by itself, but not from under somebody who is at it.
    browser.value("document.querySelector('.loads header button.quiet').focus()");
    look_at_both(browser, "upload-done");
    browser.click(".loads header button.quiet");
    browser.until("!document.querySelector('.loads')");

    browser.click("[data-do=make-folder]");
    browser.until("document.querySelector('dialog[open] input')");
    look_at_both(browser, "new-folder");
    browser.write("0.txt");
    browser.press("Enter", 13);
    browser.until("document.querySelector('dialog[open] [role=alert]').textContent");
    look_at_both(browser, "new-folder-refused");
    browser.press("Escape", 27);
    browser.until("!document.querySelector('dialog[open]')");

    browser.click(&format!("{} .pick input", row("/0.txt")));
    browser.click(".picked [data-do=rename]");
    browser.until("document.querySelector('dialog[open] input')");
    look_at_both(browser, "rename");
    browser.value("document.querySelector('dialog input').select()");
    browser.write("done.txt");
    browser.press("Enter", 13);
    until_said(browser, "Renamed to \u{201c}done.txt\u{201d}.");
    // Who sees it finds it by its colour.
    browser.until(&format!("document.activeElement.closest('{}.fresh')", row("/done.txt")));
    browser.press("Delete", 46);
    browser.until("document.querySelector('dialog[open] button.grave')");
    browser.click("dialog[open] button.grave");
    until_said(browser, "Deleted \u{201c}done.txt\u{201d}.");
    browser.until("document.querySelectorAll('main tbody tr').length === 21");
    browser.click("#all");
    browser.press("Delete", 46);
    browser.until("document.querySelector('dialog[open] .names')?.textContent.includes('and 9 more')");
    look_at_both(browser, "delete");
    let complaints = browser.complaints();
    assert!(complaints.is_empty(), "{complaints:#?}");
}

#[test]
#[ignore = "full: slow browser test"]
fn pages_that_say_no_and_the_one_for_a_new_password_keep_nobody_out() {
    let shared = shared();
    let mut scene = Scene::new(&shared, "https", 0);
    scene.sign_in();
    for (name, path) in [("not-here", "/files/none/"), ("no-page", "/nothing")] {
        scene.browser.go(&scene.url(path));
        scene.browser.until("document.querySelector('main.gate h1')");
        look_at_both(&mut scene.browser, name);
    }
    scene.account.change(&shared, 0, json!({"password_must_change": true}));
    scene.browser.go(&scene.url("/files/"));
    scene.browser.until("document.querySelector('.said[role=alert]')");
    look_at_both(&mut scene.browser, "signed-in-no-more");
    scene.prove();
    scene.browser.until("document.querySelector('#new')");
    look_at_both(&mut scene.browser, "new-password");
    let complaints = scene.browser.complaints();
    assert!(complaints.is_empty(), "{complaints:#?}");
}
