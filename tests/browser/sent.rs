//! The page of an account's own uploads.

use serde_json::json;

use super::fixture::BrowserFixture;
use crate::support::{Account, Login, eventually, limits, shared_cluster};

#[test]
#[ignore = "full: starts Chromium"]
fn account_sees_only_its_own_files() {
    let shared = shared_cluster();
    let mut fixture = BrowserFixture::new(&shared, "https", 0);
    let other = Account::create(&shared);
    for (account, name) in [(&other, "foreign.csv"), (&fixture.account, "own.csv")] {
        Login::new(&shared, account, 1)
            .python("upload_names.py", json!({"names": [name]}))
            .assert_ok();
    }
    fixture.sign_in();
    let text = eventually("the file is listed", limits::LINE, || {
        fixture.browser.navigate(&fixture.url("/account/sent"));
        let text = fixture
            .browser
            .evaluate("document.querySelector('main').innerText")
            .to_string();
        if text.contains("own.csv") { Ok(text) } else { Err(text) }
    });
    assert!(!text.contains("foreign"), "{text}");
    assert_eq!(fixture.browser.accessibility_violations(), [""; 0]);
}
