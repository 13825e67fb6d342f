//! Downloading several selected rows as one ZIP archive.

use std::time::Duration;

use super::{BrowserFixture, create_sample_tree, row};
use crate::support::browser::Browser;
use crate::support::{eventually, process, shared_cluster};

#[test]
#[ignore = "full: slow browser test"]
fn selected_rows_download_as_one_archive() {
    let shared = shared_cluster();
    let mut fixture = BrowserFixture::new(&shared, "https", 0);
    let home = fixture.account.home.join("for \u{5e9}\u{5dc}\u{5d5}\u{5dd} & \"you\"");
    create_sample_tree(&home);
    std::os::unix::fs::symlink(home.file_name().unwrap(), fixture.account.home.join("link")).unwrap();
    fixture.sign_in();
    let local = crate::support::temp_dir();
    let browser = &mut fixture.browser;
    browser.set_download_dir(local.path());
    let folder = "/for%20%D7%A9%D7%9C%D7%95%D7%9D%20%26%20%22you%22";
    browser.click(&format!("{} .name a", row(folder)));
    browser.wait_until(&format!(
        "document.querySelector('{}')",
        row(&format!("{folder}/papers"))
    ));
    let select_rows = |browser: &mut Browser| {
        for name in ["papers", "photos"] {
            browser.click(&format!("{} .select-cell input", row(&format!("{folder}/{name}"))));
        }
    };
    select_rows(browser);
    browser.click(".selection-bar [data-action=download]");
    let archive = eventually("the archive is downloaded", Duration::from_secs(30), || {
        let files = std::fs::read_dir(local.path())
            .unwrap()
            .map(|file| file.unwrap().path());
        let names: Vec<_> = files.collect();
        let zip = names
            .iter()
            .find(|name| name.extension().is_some_and(|extension| extension == "zip"));
        zip.cloned().ok_or_else(|| format!("{names:?}"))
    });
    assert!(
        archive.file_name().unwrap().to_string_lossy().starts_with("for "),
        "{archive:?}"
    );
    let mut unzip = process::command("unzip");
    unzip.arg("-q").arg(&archive).arg("-d").arg(local.path().join("unzip"));
    process::run(unzip, b"").assert_ok();
    let mut compare = process::command("diff");
    compare.arg("-r").arg(&home).arg(local.path().join("unzip"));
    process::run(compare, b"").assert_ok();
    let errors = browser.page_errors();
    assert!(errors.is_empty(), "{errors:#?}");

    // The download clears the selection, so that it cannot be deleted by accident. If a download is rejected, the page
    // stays open and shows the error.
    browser.wait_until("document.querySelector('.selection-bar').hidden");
    std::fs::remove_dir_all(home.join("papers")).unwrap();
    select_rows(browser);
    browser.click(".selection-bar [data-action=download]");
    browser.wait_until("document.body.textContent.includes('no such file or folder')");

    // The page does not know whether a symlink points to a file or a folder.
    browser.click(".crumbs a");
    browser.wait_until(&format!("document.querySelector('{}')", row("/link")));
    browser.click(&format!("{} .select-cell input", row("/link")));
    browser.click(".selection-bar [data-action=download]");
    browser.wait_until("document.body.textContent.includes('Downloading \u{201c}link.zip\u{201d}.')");
    eventually(
        "the symlink's target folder is downloaded",
        Duration::from_secs(30),
        || {
            let exists = local.path().join("link.zip").exists();
            exists.then_some(()).ok_or_else(|| "no archive".to_owned())
        },
    );
    // Following the symlink must not reload the page, because that would abort running uploads.
    browser.evaluate("window.notReloaded = true");
    browser.click(&format!("{} .name a", row("/link")));
    browser.wait_until(&format!("document.querySelector('{}')", row("/link/photos")));
    assert_eq!(browser.evaluate("window.notReloaded"), true);

    // A download that gets no response must not be reported as started.
    browser.click(&format!("{} .select-cell input", row("/link/photos")));
    fixture.balancer.shut_down();
    browser.click(".selection-bar [data-action=download]");
    browser.wait_until("document.body.textContent.includes('The server cannot be reached')");
}
