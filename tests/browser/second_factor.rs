//! Enrolling a second factor and signing in with it.

use serde_json::json;

use super::fixture::{BrowserFixture, FOLDER_READY};
use super::visual::audit_page;
use crate::identity::totp::{code, require};
use crate::support::browser::Browser;
use crate::support::{Cluster, concurrent_guard};

/// Waits for the fields, fills them in and submits their form.
fn submit(browser: &mut Browser, fields: &[(&str, &str)]) {
    for (selector, text) in fields {
        browser.wait_until(&format!("document.querySelector('{selector}')"));
        browser.evaluate(&format!("document.querySelector('{selector}').focus()"));
        browser.type_text(text);
    }
    browser.press("Enter", 13);
}

fn text_of(browser: &mut Browser, selector: &str) -> String {
    let expression = format!("document.querySelector('{selector}')?.textContent");
    browser.wait_until(&expression);
    browser.evaluate(&expression).as_str().unwrap().to_owned()
}

fn recovery_code(browser: &mut Browser, number: usize) -> String {
    text_of(browser, &format!(".recovery-codes li:nth-child({number}) code"))
}

#[test]
#[ignore = "full: slow browser test"]
fn enroll_sign_in_and_remove() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let mut fixture = BrowserFixture::new(&cluster, "https", 0);
    let password = fixture.account.password.clone();
    let account_page = fixture.url("/account");
    fixture.sign_in();
    let browser = &mut fixture.browser;
    browser.navigate(&account_page);
    submit(browser, &[("#totp-password", &password)]);
    let secret = text_of(browser, "code#secret");
    audit_page(browser, "totp-enroll");
    submit(browser, &[("#code", &code(&secret, 0))]);
    let [first, second] = [1, 2].map(|number| recovery_code(browser, number));
    audit_page(browser, "totp-recovery-codes");
    browser.click("#continue");
    browser.wait_until("document.body.innerText.includes('recovery codes: 10')");
    audit_page(browser, "totp-account");
    submit(browser, &[("#totp-password", &password), ("#totp-code", &first)]);
    let [third, fourth] = [1, 2].map(|number| recovery_code(browser, number));

    browser.command("Network.clearBrowserCookies", json!({}));
    fixture.submit_sign_in();
    let browser = &mut fixture.browser;
    submit(browser, &[("#code", &second)]);
    assert!(text_of(browser, ".alert").contains("incorrect"), "a replaced code");
    audit_page(browser, "totp-code");
    submit(browser, &[("#code", &code(&secret, 30))]);
    browser.wait_until(FOLDER_READY);

    // A password that must be changed is changed after the code.
    fixture
        .account
        .update(&cluster, 0, json!({"password_must_change": true}));
    fixture.submit_sign_in();
    let browser = &mut fixture.browser;
    let new = "a new password";
    submit(browser, &[("#code", &third)]);
    submit(
        browser,
        &[("#new", new), ("#confirmation", new), ("#password", &password)],
    );
    browser.wait_until(FOLDER_READY);

    browser.navigate(&account_page);
    browser.evaluate(&format!("document.querySelector('#totp-password').value = '{new}'"));
    browser.evaluate(&format!("document.querySelector('#totp-code').value = '{fourth}'"));
    browser.click("button[formaction='/account/totp/delete']");
    browser.wait_until("document.body.innerText.includes('Two-step verification was turned off.')");

    // A user who must have a second factor can do nothing but enroll.
    require(&cluster, json!({}));
    fixture.account.password = new.to_owned();
    fixture.submit_sign_in();
    let browser = &mut fixture.browser;
    let secret = text_of(browser, "code#secret");
    assert_eq!(
        browser.evaluate("fetch('/api/files/v1/tree/').then(response => response.status)"),
        json!(401)
    );
    submit(browser, &[("#code", &code(&secret, 0))]);
    recovery_code(browser, 10);
    browser.click("#continue");
    browser.wait_until(FOLDER_READY);
}
