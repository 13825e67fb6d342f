//! Takes screenshots of the pages for manual review and checks their accessibility with axe.

use std::time::Duration;

use serde_json::json;

use super::fixture::{BrowserFixture, row};
use crate::support::account::random_bytes;
use crate::support::browser::Browser;
use crate::support::shared_cluster;

/// A minimal one-page PDF. It has no cross-reference table, which viewers tolerate.
const PDF: &str = "%PDF-1.4\n1 0 obj\n<</Type/Catalog/Pages 2 0 R>>\nendobj\n2 0 obj\n<</Type/Pages/Kids[3 0 R]/Count 1>>\nendobj\n\
    3 0 obj\n<</Type/Page/Parent 2 0 R/MediaBox[0 0 400 200]/Contents 4 0 R/Resources<</Font<</F1 5 0 R>>>>>>\nendobj\n\
    4 0 obj\n<</Length 43>>\nstream\nBT /F1 32 Tf 60 90 Td (A page of PDF) Tj ET\nendstream\nendobj\n\
    5 0 obj\n<</Type/Font/Subtype/Type1/BaseFont/Helvetica>>\nendobj\ntrailer\n<</Root 1 0 R>>\n%%EOF\n";

/// An HTML page that sets `data-ran` on the embedding page if any of its scripts run.
const MALICIOUS_HTML: &str = "<!doctype html><script>top.document.documentElement.dataset.ran = 'a script'</script>\
    <img src=\"x:\" onerror=\"top.document.documentElement.dataset.ran = 'a picture'\">";

/// Takes a screenshot and asserts that axe finds no serious accessibility violations.
pub fn audit_page(browser: &mut Browser, name: &str) {
    browser.screenshot(name);
    let violations = browser.accessibility_violations();
    assert!(violations.is_empty(), "{name}: {violations:#?}");
}

/// Audits the page as on a phone in the dark, and then as on a desktop.
pub fn audit_layouts(browser: &mut Browser, name: &str) {
    browser.set_viewport(390, 780, true);
    audit_page(browser, &format!("{name}-narrow"));
    browser.set_viewport(1280, 800, false);
    audit_page(browser, name);
}

#[test]
#[ignore = "full: runs axe on every page in three layouts"]
fn pages_are_accessible_in_light_dark_and_narrow_layouts() {
    let shared = shared_cluster();
    let mut fixture = BrowserFixture::new(&shared, "https", 0);
    let layouts = [
        ("light", 1280, 800, false),
        ("dark", 1280, 800, true),
        ("narrow", 390, 780, false),
    ];
    fixture.browser.navigate(&fixture.url("/sign-in"));
    for (name, width, height, dark) in layouts {
        fixture.browser.set_viewport(width, height, dark);
        audit_page(&mut fixture.browser, &format!("sign-in-{name}"));
    }
    fixture.browser.set_viewport(1280, 800, false);
    fixture.sign_in();
    fixture
        .browser
        .wait_until("document.querySelector('.empty')?.checkVisibility()");
    audit_page(&mut fixture.browser, "folder-empty");
    for folder in [
        "Contracts 2026",
        "Deliveries",
        "\u{5ea}\u{5de}\u{5d5}\u{5e0}\u{5d5}\u{5ea}",
    ] {
        std::fs::create_dir_all(fixture.account.home.join(folder)).unwrap();
    }
    for (name, bytes) in [
        ("annual report 2026.pdf", 2_400_000),
        (
            "a name that is rather long and continues for a while, so that it does not fit beside the others.txt",
            12,
        ),
        ("invoice \u{202e}fdp.exe", 90_112),
        ("\"quoted\" & <odd>.csv", 1_234_567),
        ("readme.txt", 640),
    ] {
        fixture.account.write_file(name, &random_bytes(9, bytes));
    }
    fixture
        .account
        .write_file("readme.txt", "Deliveries go into “Deliveries”.\n".repeat(20).as_bytes());
    let icon = include_bytes!("../../src/protocols/web/pages/assets/icon.svg");
    fixture.account.write_file("sail.svg", icon);
    fixture.account.write_file("small.pdf", PDF.as_bytes());
    fixture.account.write_file("page.pdf", MALICIOUS_HTML.as_bytes());
    fixture
        .account
        .write_file("no-picture.png", b"<script>document.title = 'taken over'</script>");
    fixture.refresh();
    for (name, width, height, dark) in layouts {
        fixture.browser.set_viewport(width, height, dark);
        audit_page(&mut fixture.browser, &format!("folder-{name}"));
        let overflow = fixture
            .browser
            .evaluate("document.documentElement.scrollWidth - document.documentElement.clientWidth");
        assert_eq!(overflow, json!(0), "{name}: the page overflows horizontally");
        fixture
            .browser
            .click(&format!("{} .select-cell input", row("/readme.txt")));
        audit_page(&mut fixture.browser, &format!("picked-{name}"));
        fixture.browser.click(".selection-bar [data-action=move]");
        fixture
            .browser
            .wait_until("document.querySelector('dialog[open] .folder-list button')");
        audit_page(&mut fixture.browser, &format!("move-{name}"));
        fixture.browser.press("Escape", 27);
        fixture.browser.wait_until("!document.querySelector('dialog[open]')");
        fixture.browser.click(&format!("{} .name a", row("/readme.txt")));
        fixture
            .browser
            .wait_until("document.querySelector('dialog[open] pre')?.textContent.startsWith('Deliveries')");
        audit_page(&mut fixture.browser, &format!("text-{name}"));
        fixture.browser.press("Escape", 27);
        fixture.browser.wait_until("!document.querySelector('dialog[open]')");
        fixture
            .browser
            .click(&format!("{} .select-cell input", row("/readme.txt")));
        fixture
            .browser
            .wait_until("document.querySelector('.selection-bar').hidden");
    }
    fixture.browser.set_viewport(1280, 800, false);
    for (path, element) in [("/sail.svg", "img"), ("/small.pdf", "iframe"), ("/page.pdf", "iframe")] {
        fixture.browser.click(&format!("{} .name a", row(path)));
        fixture
            .browser
            .wait_until(&format!("document.querySelector('dialog[open] {element}')"));
        // The PDF viewer renders asynchronously and signals no completion. The delay only improves the screenshot.
        std::thread::sleep(Duration::from_millis(if element == "iframe" { 1500 } else { 0 }));
        audit_page(&mut fixture.browser, &format!("preview-{}", &path[1..]));
        // If the file were rendered as HTML, the CSP would block its script and log a violation, which is checked at
        // the end of the test.
        let ran = fixture.browser.evaluate("document.documentElement.dataset.ran");
        assert_eq!(ran, json!(null), "{path}");
        fixture
            .browser
            .evaluate("document.querySelector('dialog[open]').close()");
        fixture.browser.wait_until("!document.querySelector('dialog[open]')");
    }
    fixture.browser.click(&format!("{} .name a", row("/no-picture.png")));
    fixture
        .browser
        .wait_until("document.querySelector('dialog[open] .alert')?.textContent.includes('valid image')");
    fixture.browser.navigate(&fixture.url("/account"));
    for (name, width, height, dark) in layouts {
        fixture.browser.set_viewport(width, height, dark);
        audit_page(&mut fixture.browser, &format!("account-{name}"));
    }
    let errors = fixture.browser.page_errors();
    assert!(errors.is_empty(), "{errors:#?}");
}
