//! The menu of a row, and a partner's first visit to a portal with its own logo and color.

use serde_json::json;

use super::fixture::{BrowserFixture, FOLDER_READY, find_row, row};
use super::visual::audit_page;
use crate::support::browser::Browser;
use crate::support::{Cluster, concurrent_guard, shared_cluster};

const LOGO: &str = "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 120 32'><circle cx='16' cy='16' r='14' fill='#f5a300'/>\
    <text x='36' y='25' font-size='26' font-family='sans-serif'>Smith</text>\
    <script>document.documentElement.setAttribute('data-ran', 'yes')</script></svg>";

#[test]
#[ignore = "full: slow browser test"]
fn row_menu_acts_on_its_own_row() {
    let shared = shared_cluster();
    let mut fixture = BrowserFixture::new(&shared, "https", 0);
    let [kept, deleted] = ["a.txt", "b.txt"].map(|name| fixture.account.write_file(name, b"x"));
    fixture.sign_in();
    let browser = &mut fixture.browser;
    let button = format!("{} .menu-cell button", row("/b.txt"));
    browser.click(&format!("{} .select-cell input", row("/a.txt")));
    browser.click(&button);
    let items = "[...document.querySelectorAll('[role=menuitem]')].map((item) => item.textContent).join(' ')";
    assert_eq!(browser.evaluate(items), "Download Rename Move Copy Delete");
    browser.press("Escape", 27);
    browser.wait_until(&format!("!{items} && document.activeElement.matches('{button}')"));
    for closes in [button.as_str(), "#q"] {
        browser.click(&button);
        browser.wait_until(items);
        browser.click(closes);
        browser.wait_until(&format!("!{items}"));
    }
    browser.click(&button);
    browser.press("ArrowUp", 38);
    browser.press("Enter", 13);
    browser.click("dialog[open] button.danger");
    browser.wait_until(&format!("!{}", find_row("/b.txt")));
    assert!(kept.exists() && !deleted.exists());
    let errors = browser.page_errors();
    assert!(errors.is_empty(), "{errors:#?}");
}

fn audit_layouts(browser: &mut Browser, page: &str, prepare: impl Fn(&mut Browser)) {
    for (name, width, dark) in [("narrow", 390, false), ("dark", 1280, true), ("light", 1280, false)] {
        browser.set_viewport(width, 800, dark);
        prepare(browser);
        audit_page(browser, &format!("portal-{page}-{name}"));
        let overflow = "document.documentElement.scrollWidth - document.documentElement.clientWidth";
        assert_eq!(browser.evaluate(overflow), json!(0), "{page} overflows in {name}");
    }
}

#[test]
#[ignore = "full: runs axe on several pages in three layouts"]
fn partner_accepts_an_invitation_to_a_branded_portal() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let mut fixture = BrowserFixture::new(&cluster, "https", 0);
    fixture
        .service
        .update(&json!({"http": {"brand_logo": LOGO, "brand_color": "#f5a300"}}));
    let balancer_port: u16 = fixture.url("").rsplit(':').next().unwrap().parse().unwrap();
    fixture.service.update(&json!({"public_port": balancer_port}));
    let mut home = fixture.account.spec["home"].clone();
    home["quota_size"] = json!("1MB");
    let grants =
        json!([{"path": "/Reports", "deny": ["write", "overwrite", "append", "mkdir", "rename", "delete", "rmdir"]}]);
    fixture
        .account
        .update(&cluster, 0, json!({"password": null, "grants": grants, "home": home}));
    for name in [
        "a.zip",
        "b.xml",
        "c.png",
        "d.csv.pgp",
        "e.mp4",
        "f.pdf",
        "g.csv",
        "h.txt",
        "i.dat",
    ] {
        fixture.account.write_file(name, b"x");
    }
    std::fs::create_dir(fixture.account.home.join("Reports")).unwrap();
    let api = cluster.api(0);
    api.put("/api/v1/settings/cluster", &json!({"public_host": "files.test"}))
        .assert_ok();
    let path = format!("{}/invitation?wait=enforced", fixture.account.api_path());
    let invitation = api.post(&path, &json!({})).assert_enforced().json();

    let browser = &mut fixture.browser;
    browser.navigate(invitation["url"].as_str().unwrap());
    browser.wait_until("document.querySelector('.logo').naturalWidth > 0");
    audit_layouts(browser, "invitation", |_| {});
    for field in ["#new", "#confirmation"] {
        browser.click(field);
        browser.type_text("correct horse");
    }
    browser.press("Enter", 13);
    browser.wait_until("document.querySelector('.endpoint') && document.body.innerText.includes('SHA256:')");
    audit_layouts(browser, "ready", |_| {});
    browser.click("a[href^='/sign-in']");
    browser.wait_until("document.activeElement.id === 'password'");
    browser.type_text("correct horse");
    browser.press("Enter", 13);
    browser.wait_until(FOLDER_READY);
    audit_layouts(browser, "folder", |browser| {
        browser.press("Escape", 27);
        browser.click(&format!("{} .menu-cell button", row("/b.xml")));
    });
    let origin = browser.evaluate("location.origin");
    browser.navigate(&format!("{}/account?tab=connection", origin.as_str().unwrap()));
    audit_layouts(browser, "connection", |_| {});
    let errors = browser.page_errors();
    assert!(errors.is_empty(), "{errors:#?}");

    let logo = browser.evaluate("document.querySelector('.logo').src");
    browser.navigate(logo.as_str().unwrap());
    let state = "[document.querySelectorAll('script').length, document.documentElement.getAttribute('data-ran')]";
    assert_eq!(browser.evaluate(state), json!([1, null]));
}
