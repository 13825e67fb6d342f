//! What an account may not do is not offered to the person who sees its files.

use serde_json::{Value, json};

use super::fixture::{Scene, row};
use crate::support::shared;

/// What is there to click on, from the top; in brackets what keeps its place but cannot be clicked.
const OFFERED: &str = "[...document.querySelectorAll('main button[data-do]')].filter((one) => one.checkVisibility())\
                       .map((one) => one.disabled ? `(${one.dataset.do})` : one.dataset.do).join(' ')";

#[test]
#[ignore = "full: slow browser test"]
fn a_person_is_offered_what_the_account_may_do_and_nothing_else() {
    let shared = shared();
    let mut scene = Scene::new(&shared, "https", 0);
    scene.account.plant("file.txt", b"x");
    std::fs::create_dir(scene.account.home.join("folder")).unwrap();
    scene.sign_in();
    let mut check = |grants: Value, nothing: &str, file: &str, folder: &str| {
        let mut home = scene.account.spec["home"].clone();
        home["grants"] = grants.clone();
        scene.account.change(&shared, 0, json!({"home": home}));
        scene.refresh();
        let browser = &mut scene.browser;
        assert_eq!(browser.value(OFFERED), nothing, "nothing is selected: {grants}");
        for (path, expected) in [("/file.txt", file), ("/folder", folder)] {
            let one = format!("{} .pick input", row(path));
            browser.click(&one);
            browser.until("!document.querySelector('.picked').hidden");
            assert_eq!(browser.value(OFFERED), expected, "{path}: {grants}");
            browser.click(&one);
            browser.until("document.querySelector('.picked').hidden");
        }
    };
    let reads = json!({"path": "/", "allow": ["read", "list"]});
    let all = "download rename move copy delete clear";
    let (upload, both) = ("upload upload-folder make-folder", "download copy clear");
    check(
        json!([{"path": "/", "allow": ["all"]}]),
        upload,
        &format!("{upload} {all}"),
        &format!("{upload} {all}"),
    );
    check(json!([reads]), "", "download clear", "download clear");
    // Who can make no folder can send none.
    let files = "upload download copy clear";
    check(
        json!([{"path": "/", "allow": ["read", "list", "write"]}]),
        "upload",
        files,
        files,
    );
    check(json!([{"path": "/", "allow": ["list"]}]), "", "clear", "clear");
    // Copies have a place, though not here.
    check(json!([reads, {"path": "/folder", "allow": ["write"]}]), "", both, both);
    check(
        json!([reads, {"path": "/folder", "deny": ["read"]}]),
        "",
        "download clear",
        "(download) clear",
    );
    let complaints = scene.browser.complaints();
    assert!(complaints.is_empty(), "{complaints:#?}");
}
