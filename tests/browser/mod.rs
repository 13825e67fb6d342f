//! The file manager in a real browser: a folder sent, a name put right, and nodes lost on the way.
//!
//! Everything else that a person does there is in `actions`, how it looks in `visual`.

mod actions;
mod archive;
mod credentials;
mod fixture;
mod keyboard;
mod rights;
mod screen_reader;
mod visual;

use std::path::Path;

use serde_json::json;

use crate::support::account::noise;
use crate::support::browser::Browser;
use crate::support::tree::same_tree;
use crate::support::{Account, Cluster, among_others, shared};
use fixture::{Scene, row, shows};
use visual::look_at;

fn tree(folder: &Path) {
    for inner in ["photos/summer", "photos/empty", "papers"] {
        std::fs::create_dir_all(folder.join(inner)).unwrap();
    }
    std::fs::write(folder.join("photos/summer/a b.jpg"), noise(1, 20_000)).unwrap();
    std::fs::write(
        folder.join("photos/\u{5e9}\u{5dc}\u{5d5}\u{5dd} \"x\" 'y'.txt"),
        b"peace",
    )
    .unwrap();
    std::fs::write(folder.join("papers/large.bin"), noise(2, 24_000_000)).unwrap();
    std::fs::write(folder.join("papers/none.txt"), b"").unwrap();
}

/// Signs an account in as another tab does: the page stays, and the cookie is another.
fn sign_in_beside(browser: &mut Browser, account: &Account) {
    let fields = json!({"name": account.name, "password": account.password});
    let came = browser.value(&format!(
        "fetch('/sign-in', {{ method: 'POST', body: new URLSearchParams({fields}) }})\
         .then((answer) => new URL(answer.url).pathname)"
    ));
    assert_eq!(came, "/files/");
}

#[test]
fn a_person_uploads_a_folder_mends_a_name_and_deletes() {
    let shared = shared();
    let mut scene = Scene::new(&shared, "https", 0);
    scene.sign_in();
    let local = crate::support::folder();
    let folder = local.path().join("send me");
    tree(&folder);
    scene.browser.drop_files(&[&folder]);
    scene.until_loads("Uploaded: 5 of 5");
    scene.browser.until(&shows("/send%20me"));
    let home = scene.account.home.clone();
    for name in [
        "photos/summer/a b.jpg",
        "photos/\u{5e9}\u{5dc}\u{5d5}\u{5dd} \"x\" 'y'.txt",
        "papers/large.bin",
        "papers/none.txt",
    ] {
        let (sent, came) = (
            std::fs::read(folder.join(name)),
            std::fs::read(home.join("send me").join(name)),
        );
        assert!(sent.unwrap() == came.unwrap(), "{name}");
    }
    assert!(home.join("send me/photos/empty").is_dir());

    // Another account signs in with the browser: this page does nothing to its files, and goes on when its own is back.
    let other = Account::create(&shared);
    sign_in_beside(&mut scene.browser, &other);
    scene.browser.click(&format!("{} .name a", row("/send%20me")));
    scene
        .browser
        .until("document.querySelector('.toast')?.textContent.includes('has signed in with this browser')");
    assert_eq!(scene.browser.value("location.pathname"), "/files/");
    // Nor does it download what the other has under the same name.
    scene.browser.value("document.querySelector('.toast')?.remove()");
    scene.browser.click(&format!("{} .pick input", row("/send%20me")));
    scene.browser.click(".picked [data-do=download]");
    scene
        .browser
        .until("document.querySelector('.toast')?.textContent.includes('has signed in with this browser')");
    scene.browser.click(&format!("{} .pick input", row("/send%20me")));
    let late = local.path().join("late.txt");
    std::fs::write(&late, b"for one partner alone").unwrap();
    scene.browser.drop_files(&[&late]);
    let again = json!(format!("Sign in again as {} in a new tab", scene.account.name));
    scene.browser.until(&format!(
        "document.querySelector('dialog[open] a')?.textContent === {again}"
    ));
    sign_in_beside(&mut scene.browser, &scene.account);
    scene.browser.click("dialog[open] button.main");
    scene.until_loads("Uploaded: 1 of 1");
    scene.browser.until(&shows("/late.txt"));
    assert!(home.join("late.txt").exists() && !other.home.join("late.txt").exists());

    let top = scene.url("/files/");
    let browser = &mut scene.browser;
    browser.click(&format!("{} .name a", row("/send%20me")));
    browser.until("location.pathname === '/files/send%20me/'");
    browser.click(&format!("{} .name a", row("/send%20me/photos")));
    browser.until("location.pathname === '/files/send%20me/photos/'");
    let old = "/send%20me/photos/%D7%A9%D7%9C%D7%95%D7%9D%20%22x%22%20%27y%27.txt";
    browser.click(&format!("{} input", row(old)));
    browser.click(".picked [data-do=rename]");
    browser.until("document.querySelector('dialog[open] input')");
    browser.value("document.querySelector('dialog input').select()");
    browser.write("<b>\"bold\"</b> & so.txt".replace('/', "").as_str());
    browser.press("Enter", 13);
    let new = "/send%20me/photos/%3Cb%3E%22bold%22%3Cb%3E%20%26%20so.txt";
    browser.until(&shows(new));
    assert!(home.join("send me/photos/<b>\"bold\"<b> & so.txt").exists());
    assert_eq!(browser.value("document.querySelectorAll('main b').length"), json!(0));

    // By the keyboard alone: the row has the focus after the change.
    browser.until(&format!("document.activeElement.closest('{}')", row(new)));
    browser.press("Delete", 46);
    browser.until("document.querySelector('dialog[open]')?.textContent.includes('bold')");
    browser.click("dialog button.grave");
    browser.until(&format!("!{}", shows(new)));
    assert!(!home.join("send me/photos/<b>\"bold\"<b> & so.txt").exists());
    browser.value("history.back()");
    browser.until("location.pathname === '/files/send%20me/'");
    browser.until(&shows("/send%20me/papers"));

    browser.click("[data-do=make-folder]");
    browser.until("document.querySelector('dialog[open] input')");
    browser.write("new \u{202e}one");
    browser.press("Enter", 13);
    browser.until(&shows("/send%20me/new%20%E2%80%AEone"));
    assert!(
        browser
            .value("document.querySelector('main').innerText")
            .as_str()
            .unwrap()
            .contains("new ⟨U+202E⟩one")
    );
    let complaints = browser.complaints();
    assert!(complaints.is_empty(), "{complaints:#?}");

    browser.click(".bar button");
    browser.until("location.pathname === '/sign-in'");
    browser.go(&top);
    browser.until("document.querySelector('#password')");
}

#[test]
#[ignore = "full: slow browser test"]
fn an_upload_goes_on_through_another_node_when_its_own_cannot_be_reached() {
    let shared = shared();
    let mut scene = Scene::new(&shared, "http", 0);
    scene.sign_in();
    let local = crate::support::folder();
    let content = noise(3, 30_000_000);
    std::fs::write(local.path().join("large.bin"), &content).unwrap();
    // As slow as a line out of an office.
    let slow = json!({"restrictions": {"session_upload_rate": 4_000_000}});
    scene.account.change(&shared, 0, slow);
    scene.browser.drop_files(&[&local.path().join("large.bin")]);
    scene
        .browser
        .until("document.querySelector('.loads .whole progress')?.value > 0.15");
    scene.balancer.fall_over();
    look_at(&mut scene.browser, "upload");
    scene.until_loads("Uploaded: 1 of 1");
    assert!(std::fs::read(scene.account.home.join("large.bin")).unwrap() == content);
}

#[test]
#[ignore = "full: slow browser test"]
fn an_upload_ends_whole_on_another_node_when_the_one_that_takes_it_is_killed() {
    let _among = among_others();
    let cluster = Cluster::start(3);
    // The one that leads: the others must agree on a new leader before anybody may go on with the upload.
    let first = cluster.leader(0);
    let mut scene = Scene::new(&cluster, "https", first);
    scene.sign_in();
    let local = crate::support::folder();
    let folder = local.path().join("deliveries");
    tree(&folder);
    let content = noise(4, 30_000_000);
    std::fs::write(folder.join("large.bin"), &content).unwrap();
    let slow = json!({"restrictions": {"session_upload_rate": 6_000_000}});
    scene.account.change(&cluster, first, slow);
    scene.browser.drop_files(&[&folder]);
    scene
        .browser
        .until("document.querySelector('.loads .whole progress')?.value > 0.2");
    cluster.nodes[first].kill();
    scene.until_loads("Uploaded: 6 of 6");
    assert!(std::fs::read(scene.account.home.join("deliveries/large.bin")).unwrap() == content);
    same_tree(&folder, &scene.account.home.join("deliveries"), "what the browser sent");
    scene.browser.until(&shows("/deliveries"));
    cluster.nodes[first].start();
    cluster.wait_ready(first);
}
