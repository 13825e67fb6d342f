//! Several rows of a folder, fetched as one archive by a click.

use std::time::Duration;

use super::{Scene, row, tree};
use crate::support::browser::Browser;
use crate::support::{eventually, process, shared};

#[test]
#[ignore = "full: slow browser test"]
fn a_person_picks_rows_and_gets_them_as_one_archive() {
    let shared = shared();
    let mut scene = Scene::new(&shared, "https", 0);
    let home = scene.account.home.join("for \u{5e9}\u{5dc}\u{5d5}\u{5dd} & \"you\"");
    tree(&home);
    std::os::unix::fs::symlink(home.file_name().unwrap(), scene.account.home.join("link")).unwrap();
    scene.sign_in();
    let local = crate::support::folder();
    let browser = &mut scene.browser;
    browser.download_into(local.path());
    let folder = "/for%20%D7%A9%D7%9C%D7%95%D7%9D%20%26%20%22you%22";
    browser.click(&format!("{} .name a", row(folder)));
    browser.until(&format!(
        "document.querySelector('{}')",
        row(&format!("{folder}/papers"))
    ));
    let pick = |browser: &mut Browser| {
        for name in ["papers", "photos"] {
            browser.click(&format!("{} .pick input", row(&format!("{folder}/{name}"))));
        }
    };
    pick(browser);
    browser.click(".picked [data-do=download]");
    let came = eventually("the archive is there", Duration::from_secs(30), || {
        let files = std::fs::read_dir(local.path())
            .unwrap()
            .map(|file| file.unwrap().path());
        let names: Vec<_> = files.collect();
        let whole = names
            .iter()
            .find(|name| name.extension().is_some_and(|ending| ending == "zip"));
        whole.cloned().ok_or_else(|| format!("{names:?}"))
    });
    assert!(
        came.file_name().unwrap().to_string_lossy().starts_with("for "),
        "{came:?}"
    );
    let mut unzip = process::command("unzip");
    unzip.arg("-q").arg(&came).arg("-d").arg(local.path().join("unzip"));
    process::run(unzip, b"").ok();
    let mut compare = process::command("diff");
    compare.arg("-r").arg(&home).arg(local.path().join("unzip"));
    process::run(compare, b"").ok();
    let complaints = browser.complaints();
    assert!(complaints.is_empty(), "{complaints:#?}");

    // Nothing stays selected, least of all for deletion. What is refused is said on the page, which stays.
    browser.until("document.querySelector('.picked').hidden");
    std::fs::remove_dir_all(home.join("papers")).unwrap();
    pick(browser);
    browser.click(".picked [data-do=download]");
    browser.until("document.body.textContent.includes('no such file or folder')");

    // Of a link the page does not know what it leads to.
    browser.click(".crumbs a");
    browser.until(&format!("document.querySelector('{}')", row("/link")));
    browser.click(&format!("{} .pick input", row("/link")));
    browser.click(".picked [data-do=download]");
    browser.until("document.body.textContent.includes('\u{201c}link.zip\u{201d} is being downloaded.')");
    eventually("the folder behind the link is there", Duration::from_secs(30), || {
        let came = local.path().join("link.zip").exists();
        came.then_some(()).ok_or_else(|| "no archive".to_owned())
    });
    // Uploads would end with the page, were it left for what is behind the link.
    browser.value("window.stays = true");
    browser.click(&format!("{} .name a", row("/link")));
    browser.until(&format!("document.querySelector('{}')", row("/link/photos")));
    assert_eq!(browser.value("window.stays"), true);

    // An archive that no answer came for is not taken for one that is on its way.
    browser.click(&format!("{} .pick input", row("/link/photos")));
    scene.balancer.go_away();
    browser.click(".picked [data-do=download]");
    browser.until("document.body.textContent.includes('The server cannot be reached')");
}
