//! Uploads that outlast their page.

use std::path::Path;

use super::fixture::BrowserFixture;
use super::sign_in_from_other_tab;
use super::visual::audit_page;
use crate::support::account::random_bytes;
use crate::support::{Account, shared_cluster};

/// The size of the web client's requests.
const CHUNK_BYTES: usize = 16 * 1024 * 1024;

/// Records the offsets of the page's chunks. While `window.interrupts` is set, the server rejects all but the first.
const WATCH_CHUNKS: &str = "(() => {
    window.offsets = [];
    const set = XMLHttpRequest.prototype.setRequestHeader;
    XMLHttpRequest.prototype.setRequestHeader = function (name, value) {
        if (name !== 'Upload-Offset') return set.call(this, name, value);
        window.offsets.push(value);
        return set.call(this, name, window.interrupts && value > 0 ? 'invalid' : value);
    };
})()";

/// Uploads the first chunk of `file`, and reloads the page from the next node.
fn interrupt(fixture: &mut BrowserFixture<'_>, file: &Path) {
    fixture.browser.evaluate("window.interrupts = true");
    fixture.browser.pick_files("[data-action=upload]", &[file]);
    fixture.wait_for_upload_status("Upload incomplete");
    fixture.balancer.fail_over();
    reload(fixture);
}

fn reload(fixture: &mut BrowserFixture<'_>) {
    fixture.refresh();
    fixture.browser.wait_until(&format!(
        "document.querySelector('.unfinished progress')?.value === {CHUNK_BYTES}"
    ));
    fixture.browser.evaluate(WATCH_CHUNKS);
}

#[test]
#[ignore = "full: slow browser test"]
fn upload_resumes_after_a_reload_only_with_the_same_content() {
    let shared = shared_cluster();
    let mut fixture = BrowserFixture::new(&shared, "https", 0);
    fixture.sign_in();
    fixture.browser.evaluate(WATCH_CHUNKS);
    let local = crate::support::temp_dir();
    let mut content = random_bytes(21, 16 * 1024 * 1024 + 1000);
    let same = local.path().join("same (1).bin");
    std::fs::write(&same, &content).unwrap();
    interrupt(&mut fixture, &same);

    // Another user of the browser finds no upload, and no file name in the browser's storage.
    let other = Account::create(&shared);
    sign_in_from_other_tab(&mut fixture.browser, &other);
    fixture.refresh();
    let listed = "import(new URL('checkpoints.js', document.querySelector('script').src).href)\
                  .then((checkpoints) => checkpoints.savedUrls().length)";
    assert_eq!(fixture.browser.evaluate(listed), 0);
    assert_eq!(
        fixture
            .browser
            .evaluate("JSON.stringify(localStorage).includes('.bin')"),
        false
    );
    sign_in_from_other_tab(&mut fixture.browser, &fixture.account);
    reload(&mut fixture);
    audit_page(&mut fixture.browser, "unfinished");

    fixture.browser.pick_files(".unfinished [aria-label^=Resume]", &[&same]);
    fixture.wait_for_upload_status("Uploaded: 1 of 1");
    assert_eq!(fixture.browser.evaluate("Math.min(...offsets)"), CHUNK_BYTES);
    assert!(std::fs::read(fixture.account.home.join("same (1).bin")).unwrap() == content);
    fixture.browser.wait_until(&super::find_row("/same%20%281%29.bin"));

    // The name, size and time are the same, and one bit differs.
    let changed = local.path().join("changed.bin");
    std::fs::write(&changed, &content).unwrap();
    let modified = changed.metadata().unwrap().modified().unwrap();
    interrupt(&mut fixture, &changed);
    content[5_000_000] ^= 1;
    std::fs::write(&changed, &content).unwrap();
    let file = std::fs::File::options().write(true).open(&changed).unwrap();
    file.set_modified(modified).unwrap();
    fixture
        .browser
        .pick_files(".unfinished [aria-label^=Resume]", &[&changed]);
    fixture.wait_for_upload_status("Uploaded: 1 of 1");
    assert!(std::fs::read(fixture.account.home.join("changed.bin")).unwrap() == content);

    reload(&mut fixture);
    fixture.browser.click(".unfinished [aria-label^=Discard]");
    fixture.browser.wait_until("!document.querySelector('.unfinished')");
    assert_eq!(fixture.browser.evaluate(listed), 0);
    assert_eq!(fixture.browser.page_errors(), [""; 0]);
}

#[test]
#[ignore = "full: slow browser test"]
fn interrupted_folder_names_its_missing_files_and_uploads_only_those() {
    let shared = shared_cluster();
    let mut fixture = BrowserFixture::new(&shared, "https", 0);
    fixture.sign_in();
    let local = crate::support::temp_dir();
    let folder = local.path().join("batch");
    std::fs::create_dir(&folder).unwrap();
    for number in 10..30 {
        std::fs::write(folder.join(format!("{number}.txt")), number.to_string()).unwrap();
    }

    // The server gets no file from 25 on.
    fixture.browser.evaluate(
        r"{
            const open = XMLHttpRequest.prototype.open;
            XMLHttpRequest.prototype.open = function (method, url) {
                return open.call(this, /2[5-9][.]txt/.test(url) ? 'TRACK-NOT' : method, url);
            };
        }",
    );
    fixture.browser.pick_files("[data-action=upload-folder]", &[&folder]);
    fixture.wait_for_upload_status("Upload incomplete: 15 of 20");

    fixture.refresh();
    let summary = "document.querySelector('#missing-files summary')?.innerText === '5 files were not uploaded'";
    fixture.browser.wait_until(summary);
    super::visual::audit_layouts(&mut fixture.browser, "missing-files");

    fixture.browser.pick_files("#missing-files button", &[&folder]);
    fixture.wait_for_upload_status("Uploaded: 5 of 5");
    fixture.browser.wait_until("!document.querySelector('#missing-files')");
    crate::support::tree::assert_same_tree(&folder, &fixture.account.home.join("batch"), "the folder");
}
