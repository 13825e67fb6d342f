//! Tests of the web client in a real browser: folder upload, rename, delete, and uploads across node failures.
//!
//! Other file operations are tested in `actions`; layout and accessibility in `visual`.

mod actions;
mod archive;
mod credentials;
mod firefox;
pub(super) mod fixture;
mod keyboard;
mod permissions;
mod portal;
mod screen_reader;
mod second_factor;
mod sent;
mod shares;
mod unfinished;
pub(super) mod visual;

use std::path::Path;

use serde_json::json;

use crate::support::account::random_bytes;
use crate::support::browser::Browser;
use crate::support::tree::assert_same_tree;
use crate::support::{Account, Cluster, concurrent_guard, shared_cluster};
use fixture::{BrowserFixture, find_row, row};
use visual::audit_page;

fn create_sample_tree(dir: &Path) {
    for subdir in ["photos/summer", "photos/empty", "papers"] {
        std::fs::create_dir_all(dir.join(subdir)).unwrap();
    }
    std::fs::write(dir.join("photos/summer/a b.jpg"), random_bytes(1, 20_000)).unwrap();
    std::fs::write(dir.join("photos/\u{5e9}\u{5dc}\u{5d5}\u{5dd} \"x\" 'y'.txt"), b"peace").unwrap();
    std::fs::write(dir.join("papers/large.bin"), random_bytes(2, 24_000_000)).unwrap();
    std::fs::write(dir.join("papers/none.txt"), b"").unwrap();
}

/// Signs in as `account` the way another tab would, replacing the cookie without reloading the page.
fn sign_in_from_other_tab(browser: &mut Browser, account: &Account) {
    let fields = json!({"name": account.name, "password": account.password});
    let redirected_to = browser.evaluate(&format!(
        "fetch('/sign-in', {{ method: 'POST', body: new URLSearchParams({fields}) }})\
         .then((response) => new URL(response.url).pathname)"
    ));
    assert_eq!(redirected_to, "/files/");
}

#[test]
fn upload_folder_then_rename_and_delete() {
    let shared = shared_cluster();
    let mut fixture = BrowserFixture::new(&shared, "https", 0);
    fixture.sign_in();
    let local = crate::support::temp_dir();
    let dir = local.path().join("send me");
    create_sample_tree(&dir);
    fixture.browser.drop_files(&[&dir]);
    fixture.wait_for_upload_status("Uploaded: 5 of 5");
    fixture.browser.wait_until(&find_row("/send%20me"));
    let home = fixture.account.home.clone();
    for name in [
        "photos/summer/a b.jpg",
        "photos/\u{5e9}\u{5dc}\u{5d5}\u{5dd} \"x\" 'y'.txt",
        "papers/large.bin",
        "papers/none.txt",
    ] {
        let sent = std::fs::read(dir.join(name));
        let received = std::fs::read(home.join("send me").join(name));
        assert!(sent.unwrap() == received.unwrap(), "{name}");
    }
    assert!(home.join("send me/photos/empty").is_dir());

    // After another account signs in from the same browser, this page must not act on that account's files. It works
    // again once the original account signs back in.
    let other = Account::create(&shared);
    sign_in_from_other_tab(&mut fixture.browser, &other);
    fixture.browser.click(&format!("{} .name a", row("/send%20me")));
    fixture
        .browser
        .wait_until("document.querySelector('.toast')?.textContent.includes('has signed in with this browser')");
    assert_eq!(fixture.browser.evaluate("location.pathname"), "/files/");
    // The page must not download the other account's file of the same name either.
    fixture.browser.evaluate("document.querySelector('.toast')?.remove()");
    fixture
        .browser
        .click(&format!("{} .select-cell input", row("/send%20me")));
    fixture.browser.click(".selection-bar [data-action=download]");
    fixture
        .browser
        .wait_until("document.querySelector('.toast')?.textContent.includes('has signed in with this browser')");
    fixture
        .browser
        .click(&format!("{} .select-cell input", row("/send%20me")));
    let late = local.path().join("late.txt");
    std::fs::write(&late, b"for the first account only").unwrap();
    fixture.browser.drop_files(&[&late]);
    let link_text = json!(format!("Sign in again as {} in a new tab", fixture.account.name));
    fixture.browser.wait_until(&format!(
        "document.querySelector('dialog[open] a')?.textContent === {link_text}"
    ));
    sign_in_from_other_tab(&mut fixture.browser, &fixture.account);
    fixture.browser.click("dialog[open] button.main");
    fixture.wait_for_upload_status("Uploaded: 1 of 1");
    fixture.browser.wait_until(&find_row("/late.txt"));
    assert!(home.join("late.txt").exists() && !other.home.join("late.txt").exists());

    let root_url = fixture.url("/files/");
    let browser = &mut fixture.browser;
    browser.click(&format!("{} .name a", row("/send%20me")));
    browser.wait_until("location.pathname === '/files/send%20me/'");
    browser.click(&format!("{} .name a", row("/send%20me/photos")));
    browser.wait_until("location.pathname === '/files/send%20me/photos/'");
    let old_path = "/send%20me/photos/%D7%A9%D7%9C%D7%95%D7%9D%20%22x%22%20%27y%27.txt";
    browser.click(&format!("{} input", row(old_path)));
    browser.click(".selection-bar [data-action=rename]");
    browser.wait_until("document.querySelector('dialog[open] input')");
    browser.evaluate("document.querySelector('dialog input').select()");
    browser.type_text("<b>\"bold\"</b> & so.txt".replace('/', "").as_str());
    browser.press("Enter", 13);
    let new_path = "/send%20me/photos/%3Cb%3E%22bold%22%3Cb%3E%20%26%20so.txt";
    browser.wait_until(&find_row(new_path));
    assert!(home.join("send me/photos/<b>\"bold\"<b> & so.txt").exists());
    assert_eq!(browser.evaluate("document.querySelectorAll('main b').length"), json!(0));

    // The renamed row has the focus, so it can be deleted with the keyboard.
    browser.wait_until(&format!("document.activeElement.closest('{}')", row(new_path)));
    browser.press("Delete", 46);
    browser.wait_until("document.querySelector('dialog[open]')?.textContent.includes('bold')");
    browser.click("dialog button.danger");
    browser.wait_until(&format!("!{}", find_row(new_path)));
    assert!(!home.join("send me/photos/<b>\"bold\"<b> & so.txt").exists());
    browser.evaluate("history.back()");
    browser.wait_until("location.pathname === '/files/send%20me/'");
    browser.wait_until(&find_row("/send%20me/papers"));

    browser.click("[data-action=create-folder]");
    browser.wait_until("document.querySelector('dialog[open] input')");
    browser.type_text("new \u{202e}one");
    browser.press("Enter", 13);
    browser.wait_until(&find_row("/send%20me/new%20%E2%80%AEone"));
    assert!(
        browser
            .evaluate("document.querySelector('main').innerText")
            .as_str()
            .unwrap()
            .contains("new ⟨U+202E⟩one")
    );
    let errors = browser.page_errors();
    assert!(errors.is_empty(), "{errors:#?}");

    browser.click(".bar button");
    browser.wait_until("location.pathname === '/sign-in'");
    browser.navigate(&root_url);
    browser.wait_until("document.querySelector('#password')");
}

#[test]
#[ignore = "full: slow browser test"]
fn upload_resumes_on_other_node_after_connection_loss() {
    let shared = shared_cluster();
    let mut fixture = BrowserFixture::new(&shared, "http", 0);
    fixture.sign_in();
    let local = crate::support::temp_dir();
    let content = random_bytes(3, 30_000_000);
    std::fs::write(local.path().join("large.bin"), &content).unwrap();
    // Throttle the upload so that it can be interrupted.
    let rate_limit = json!({"restrictions": {"upload_rate": 4_000_000}});
    fixture.account.update(&shared, 0, rate_limit);
    fixture.browser.drop_files(&[&local.path().join("large.bin")]);
    fixture
        .browser
        .wait_until("document.querySelector('.uploads .total progress')?.value > 0.15");
    fixture.balancer.fail_over();
    audit_page(&mut fixture.browser, "upload");
    fixture.wait_for_upload_status("Uploaded: 1 of 1");
    assert!(std::fs::read(fixture.account.home.join("large.bin")).unwrap() == content);
}

#[test]
#[ignore = "full: slow browser test"]
fn upload_completes_on_other_node_after_leader_is_killed() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    // Upload through the leader, so that the other nodes must elect a new one before the upload can resume.
    let leader = cluster.leader(0);
    let mut fixture = BrowserFixture::new(&cluster, "https", leader);
    fixture.sign_in();
    let local = crate::support::temp_dir();
    let dir = local.path().join("deliveries");
    create_sample_tree(&dir);
    let content = random_bytes(4, 30_000_000);
    std::fs::write(dir.join("large.bin"), &content).unwrap();
    let rate_limit = json!({"restrictions": {"upload_rate": 6_000_000}});
    fixture.account.update(&cluster, leader, rate_limit);
    fixture.browser.drop_files(&[&dir]);
    fixture
        .browser
        .wait_until("document.querySelector('.uploads .total progress')?.value > 0.2");
    cluster.nodes[leader].kill();
    fixture.wait_for_upload_status("Uploaded: 6 of 6");
    assert!(std::fs::read(fixture.account.home.join("deliveries/large.bin")).unwrap() == content);
    assert_same_tree(&dir, &fixture.account.home.join("deliveries"), "the uploaded folder");
    fixture.browser.wait_until(&find_row("/deliveries"));
    cluster.nodes[leader].start();
    cluster.wait_ready(leader);
}
