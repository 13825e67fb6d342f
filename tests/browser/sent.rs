//! The page of an account's own uploads, and the overview for a partner.

use serde_json::json;

use super::fixture::{BrowserFixture, FOLDER_READY};
use super::visual::audit_layouts;
use crate::support::{Account, Login, eventually, limits, shared_cluster, temp_dir};

#[test]
#[ignore = "full: starts Chromium"]
fn partner_sees_its_outbox_and_that_an_upload_was_received() {
    let shared = shared_cluster();
    for is_moved in [false, true] {
        let local = temp_dir();
        let mut fixture = BrowserFixture::new(&shared, "https", 0);
        fixture.account = Account::new(&shared);
        let name = fixture.account.name.clone();

        let answers = json!({"login": "password", "move_to": is_moved.then(|| format!("/received-{name}"))});
        let path = format!("/api/v1/partners/{name}/onboarding?wait=enforced");
        let created = shared.api(0).post(&path, &answers).assert_ok().json();
        fixture.account.password = created["password"].as_str().unwrap().to_owned();
        let home = shared.path("files/partners").join(&name);
        std::fs::write(home.join("outbox/invoice.pdf"), b"invoice").unwrap();

        fixture.sign_in();
        fixture.browser.set_download_dir(local.path());
        // After the end of its session, the page saves no sign-in page under the name of the invoice.
        fixture.browser.command("Network.clearBrowserCookies", json!({}));
        fixture.browser.click(".waiting a[data-file]");
        fixture.browser.wait_until(
            "/sign(ed)? (in|out)/i.test(document.querySelector('.toast, main.standalone, dialog')?.innerText)",
        );
        assert_eq!(std::fs::read_dir(local.path()).unwrap().count(), 0);

        fixture.sign_in();
        audit_layouts(&mut fixture.browser, "partner-waiting");
        fixture.browser.click(".waiting a[data-file]");
        let downloaded = eventually("the invoice is downloaded", limits::RESPONSE, || {
            std::fs::read(local.path().join("invoice.pdf")).map_err(|error| error.to_string())
        });
        assert_eq!(downloaded, b"invoice");

        eventually("the invoice no longer waits", limits::LINE, || {
            fixture.refresh();
            let waiting = fixture
                .browser
                .evaluate("document.querySelector('.waiting')?.innerText ?? null");
            waiting.is_null().then_some(()).ok_or(waiting.to_string())
        });
        let files = shared
            .api(0)
            .get(&format!("/api/v1/files?partner={name}"))
            .assert_ok()
            .json();
        let file = &files["files"][0];
        assert_eq!([&file["name"], &file["state"]], ["invoice.pdf", "collected"], "{files}");

        let is_received = r"/order.csv\s+Received/.test(document.querySelector('main').innerText)";
        let order = local.path().join("order.csv");
        std::fs::write(&order, b"order").unwrap();
        fixture.browser.drop_files(&[&order]);
        fixture.browser.wait_until(is_received);

        eventually("only a transfer takes the file", limits::LINE, || {
            (home.join("inbox/order.csv").exists() != is_moved)
                .then_some(())
                .ok_or(String::new())
        });
        fixture.refresh();
        fixture.browser.wait_until(is_received);
        audit_layouts(&mut fixture.browser, "partner-overview");

        // A file that a colleague attaches to a link must not reach the partner.
        fixture.account = Account::create(&shared);
        let folder = format!("/partners/{name}/outbox");
        let mount = json!({"path": "/out", "storage": "files", "folder": folder, "grants": [{"allow": ["all"]}]});
        let change = json!({"sharing": {"allow": "all"}, "mounts": [mount]});
        fixture.account.update(&shared, 0, change).assert_enforced();
        fixture.browser.command("Network.clearBrowserCookies", json!({}));
        fixture.sign_in();
        for (page, count) in [("/files/", 1), ("/files/out/", 0)] {
            fixture.browser.navigate(&fixture.url(page));
            fixture.browser.wait_until(FOLDER_READY);
            let buttons = "document.querySelectorAll('[data-action=send-files]').length";
            assert_eq!(fixture.browser.evaluate(buttons), count, "{page}");
        }
    }
}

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
    assert!(!text.contains("Received"), "{text}");
    assert_eq!(fixture.browser.accessibility_violations(), [""; 0]);
}
