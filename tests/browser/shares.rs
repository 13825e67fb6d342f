//! Creating, using and revoking share links in the web client.

use serde_json::json;

use super::fixture::{BrowserFixture, row};
use super::visual::{audit_layouts, audit_page};
use crate::support::browser::Browser;
use crate::support::{eventually, limits, shared_cluster, temp_dir};

fn enter(browser: &mut Browser, selector: &str, text: &str) {
    browser.wait_until(&format!("document.querySelector('{selector}')?.checkVisibility()"));
    browser.evaluate(&format!("document.querySelector('{selector}').focus()"));
    browser.type_text(text);
}

fn await_text(browser: &mut Browser, text: &str) {
    browser.wait_until(&format!("document.body?.innerText.includes({})", json!(text)));
}

/// Submits the open dialog and returns the path of the new link.
fn create_link(browser: &mut Browser, name: &str) -> String {
    browser.wait_until("document.querySelector('#share-uses')");
    audit_page(browser, name);
    browser.click("dialog[open] button.main");
    browser.wait_until("document.querySelector('#share-url')");
    audit_page(browser, &format!("{name}-created"));
    let path = browser.evaluate("new URL(document.querySelector('#share-url').value).pathname");
    browser.press("Escape", 27);
    browser.wait_until("!document.querySelector('dialog')");
    path.as_str().unwrap().to_owned()
}

#[test]
#[ignore = "full: slow browser test"]
fn send_selected_and_dropped_files() {
    let shared = shared_cluster();
    let local = temp_dir();
    let mut fixture = BrowserFixture::new(&shared, "https", 0);
    fixture.account.update(&shared, 0, json!({"sharing": {"allow": "all"}}));
    for name in ["contract.pdf", "prices.csv", "notes.txt"] {
        fixture.account.write_file(name, b"stored");
    }
    let dropped = ["notes.txt", "photo.jpg"].map(|name| local.path().join(name));
    for path in &dropped {
        std::fs::write(path, b"dropped").unwrap();
    }
    fixture.sign_in();
    let origin = fixture.url("");
    let browser = &mut fixture.browser;

    for path in ["/contract.pdf", "/prices.csv"] {
        browser.click(&format!("{} .select-cell input", row(path)));
    }
    browser.click(".selection-bar [data-action=send]");
    enter(browser, "#share-message", "As <b>agreed</b>");
    browser.drop_files(&[&dropped[0], &dropped[1]]);
    browser.wait_until("document.querySelectorAll('.attachments li').length === 4");
    audit_layouts(browser, "send-dialog");
    let link = create_link(browser, "send");
    for (name, content) in [("notes.txt", "stored"), ("notes (2).txt", "dropped")] {
        assert_eq!(
            std::fs::read_to_string(fixture.account.home.join(name)).unwrap(),
            content
        );
    }

    browser.set_download_dir(local.path());
    browser.navigate(&format!("{origin}{link}"));
    await_text(browser, "As <b>agreed</b>");
    audit_layouts(browser, "send-download");
    browser.click("button[value^='/notes']");
    let downloaded = eventually("the file is downloaded", limits::RESPONSE, || {
        std::fs::read(local.path().join("notes (2).txt")).map_err(|error| error.to_string())
    });
    assert_eq!(downloaded, b"dropped");

    eventually("the download is shown", limits::RESPONSE, || {
        browser.navigate(&format!("{origin}/account/sent"));
        let count = browser.evaluate("document.querySelectorAll('.file-states .done').length");
        (count == 1).then_some(()).ok_or(count.to_string())
    });
    audit_layouts(browser, "send-list");
}

#[test]
#[ignore = "full: slow browser test"]
fn share_a_file_request_uploads_and_revoke() {
    let shared = shared_cluster();
    let local = temp_dir();
    let mut fixture = BrowserFixture::new(&shared, "https", 0);
    fixture.account.update(&shared, 0, json!({"sharing": {"allow": "all"}}));
    fixture.account.write_file("<img src=x>.txt", b"report");
    fixture.sign_in();
    let origin = fixture.url("");
    let browser = &mut fixture.browser;
    browser.click("[data-action=request-files]");
    enter(browser, "#share-password", "s\u{e9}same");
    let request = create_link(browser, "share-request-dialog");
    browser.click(&format!("{} .select-cell input", row("/%3Cimg%20src%3Dx%3E.txt")));
    browser.click(".selection-bar [data-action=send]");
    browser.click("dialog summary");
    enter(browser, "#share-uses", "2");
    let link = create_link(browser, "share-dialog");

    browser.set_download_dir(local.path());
    browser.navigate(&format!("{origin}{link}"));
    await_text(browser, "<img src=x>.txt");
    audit_page(browser, "share-download");
    browser.click("button.main");
    let downloaded = eventually("the file is downloaded", limits::RESPONSE, || {
        let mut paths = std::fs::read_dir(local.path())
            .unwrap()
            .map(|entry| entry.unwrap().path());
        let found = paths.find(|path| path.extension().is_some_and(|extension| extension == "txt"));
        found.ok_or_else(|| "no file yet".to_owned())
    });
    assert_eq!(std::fs::read(&downloaded).unwrap(), b"report");

    browser.set_viewport(390, 780, true);
    browser.navigate(&format!("{origin}{request}"));
    enter(browser, "#password", "s\u{e9}same");
    browser.pick_files("#files", &[&downloaded]);
    browser.click("button.main");
    await_text(browser, "Sent.");
    audit_page(browser, "share-upload");
    let uploaded = fixture.account.home.join(downloaded.file_name().unwrap());
    assert_eq!(std::fs::read(uploaded).unwrap(), b"report");

    browser.set_viewport(1280, 800, false);
    browser.navigate(&format!("{origin}/account/sent"));
    await_text(browser, "1 of 2 used");
    audit_page(browser, "share-list");
    browser.click("button[aria-label*='.txt']");
    await_text(browser, "Link revoked.");
    browser.navigate(&format!("{origin}{link}"));
    await_text(browser, "Link unavailable");
}
