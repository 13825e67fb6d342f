//! How the pages look: pictures of them for people, and axe for those who see none.

use std::time::Duration;

use serde_json::json;

use super::fixture::{Scene, row};
use crate::support::account::noise;
use crate::support::browser::Browser;
use crate::support::shared;

/// A page with a word on it; readers find its parts without a table of them.
const PDF: &str = "%PDF-1.4\n1 0 obj\n<</Type/Catalog/Pages 2 0 R>>\nendobj\n2 0 obj\n<</Type/Pages/Kids[3 0 R]/Count 1>>\nendobj\n\
    3 0 obj\n<</Type/Page/Parent 2 0 R/MediaBox[0 0 400 200]/Contents 4 0 R/Resources<</Font<</F1 5 0 R>>>>>>\nendobj\n\
    4 0 obj\n<</Length 43>>\nstream\nBT /F1 32 Tf 60 90 Td (A page of PDF) Tj ET\nendstream\nendobj\n\
    5 0 obj\n<</Type/Font/Subtype/Type1/BaseFont/Helvetica>>\nendobj\ntrailer\n<</Root 1 0 R>>\n%%EOF\n";

/// A page that leaves a mark on the one that shows it, if anything of it runs.
const PAGE: &str = "<!doctype html><script>top.document.documentElement.dataset.ran = 'a script'</script>\
    <img src=\"x:\" onerror=\"top.document.documentElement.dataset.ran = 'a picture'\">";

/// Takes a picture, and looks for what would keep somebody out.
pub fn look_at(browser: &mut Browser, name: &str) {
    browser.picture(name);
    let found = browser.barriers();
    assert!(found.is_empty(), "{name}: {found:#?}");
}

#[test]
#[ignore = "full: runs axe on every page in three layouts"]
fn every_page_is_legible_in_light_and_dark_and_on_a_phone() {
    let shared = shared();
    let mut scene = Scene::new(&shared, "https", 0);
    let sizes = [
        ("light", 1280, 800, false),
        ("dark", 1280, 800, true),
        ("narrow", 390, 780, false),
    ];
    scene.browser.go(&scene.url("/sign-in"));
    for (name, width, height, dark) in sizes {
        scene.browser.look(width, height, dark);
        look_at(&mut scene.browser, &format!("sign-in-{name}"));
    }
    scene.browser.look(1280, 800, false);
    scene.sign_in();
    scene
        .browser
        .until("document.querySelector('.empty')?.checkVisibility()");
    look_at(&mut scene.browser, "folder-empty");
    for folder in [
        "Contracts 2026",
        "Deliveries",
        "\u{5ea}\u{5de}\u{5d5}\u{5e0}\u{5d5}\u{5ea}",
    ] {
        std::fs::create_dir_all(scene.account.home.join(folder)).unwrap();
    }
    for (name, bytes) in [
        ("annual report 2026.pdf", 2_400_000),
        (
            "a name that is rather long and goes on for a while, so that it does not fit beside the others.txt",
            12,
        ),
        ("invoice \u{202e}fdp.exe", 90_112),
        ("\"quoted\" & <odd>.csv", 1_234_567),
        ("readme.txt", 640),
    ] {
        scene.account.plant(name, &noise(9, bytes));
    }
    scene
        .account
        .plant("readme.txt", "Deliveries go into “Deliveries”.\n".repeat(20).as_bytes());
    let icon = include_bytes!("../../src/web/pages/assets/icon.svg");
    scene.account.plant("sail.svg", icon);
    scene.account.plant("small.pdf", PDF.as_bytes());
    scene.account.plant("page.pdf", PAGE.as_bytes());
    scene
        .account
        .plant("no-picture.png", b"<script>document.title = 'taken over'</script>");
    scene.refresh();
    for (name, width, height, dark) in sizes {
        scene.browser.look(width, height, dark);
        look_at(&mut scene.browser, &format!("folder-{name}"));
        let wide = scene
            .browser
            .value("document.documentElement.scrollWidth - document.documentElement.clientWidth");
        assert_eq!(wide, json!(0), "{name}: nothing stands out to the side");
        scene.browser.click(&format!("{} .pick input", row("/readme.txt")));
        look_at(&mut scene.browser, &format!("picked-{name}"));
        scene.browser.click(".picked [data-do=move]");
        scene
            .browser
            .until("document.querySelector('dialog[open] .places button')");
        look_at(&mut scene.browser, &format!("move-{name}"));
        scene.browser.press("Escape", 27);
        scene.browser.until("!document.querySelector('dialog[open]')");
        scene.browser.click(&format!("{} .name a", row("/readme.txt")));
        scene
            .browser
            .until("document.querySelector('dialog[open] pre')?.textContent.startsWith('Deliveries')");
        look_at(&mut scene.browser, &format!("text-{name}"));
        scene.browser.press("Escape", 27);
        scene.browser.until("!document.querySelector('dialog[open]')");
        scene.browser.click(&format!("{} .pick input", row("/readme.txt")));
        scene.browser.until("document.querySelector('.picked').hidden");
    }
    scene.browser.look(1280, 800, false);
    for (path, shown) in [("/sail.svg", "img"), ("/small.pdf", "iframe"), ("/page.pdf", "iframe")] {
        scene.browser.click(&format!("{} .name a", row(path)));
        scene
            .browser
            .until(&format!("document.querySelector('dialog[open] {shown}')"));
        // A viewer draws in its own time and says nothing about it; the picture is for people.
        std::thread::sleep(Duration::from_millis(if shown == "iframe" { 1500 } else { 0 }));
        look_at(&mut scene.browser, &format!("preview-{}", &path[1..]));
        // Were it taken for a page, its policy would stop the script and complain of it: that is looked at below.
        let ran = scene.browser.value("document.documentElement.dataset.ran");
        assert_eq!(ran, json!(null), "{path}");
        scene.browser.value("document.querySelector('dialog[open]').close()");
        scene.browser.until("!document.querySelector('dialog[open]')");
    }
    scene.browser.click(&format!("{} .name a", row("/no-picture.png")));
    scene
        .browser
        .until("document.querySelector('dialog[open] .said')?.textContent.includes('no picture')");
    scene.browser.go(&scene.url("/account"));
    for (name, width, height, dark) in sizes {
        scene.browser.look(width, height, dark);
        look_at(&mut scene.browser, &format!("account-{name}"));
    }
    let complaints = scene.browser.complaints();
    assert!(complaints.is_empty(), "{complaints:#?}");
}
