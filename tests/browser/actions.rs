//! What people do with files in the browser: by buttons, by dialogs, by many rows at one time.

use std::path::Path;

use serde_json::json;

use super::fixture::{Scene, row, shows};
use super::visual::look_at;
use crate::support::account::noise;
use crate::support::browser::Browser;
use crate::support::tree::same_tree;
use crate::support::{eventually, limits, shared};

/// Writes files next to each other; gives their paths.
fn written(folder: &Path, files: &[(&str, &[u8])]) -> Vec<std::path::PathBuf> {
    let one = |(name, content): &(&str, &[u8])| {
        let path = folder.join(name);
        std::fs::write(&path, content).unwrap();
        path
    };
    files.iter().map(one).collect()
}

#[test]
#[ignore = "full: slow browser test"]
fn uploads_by_button_are_paused_gone_on_with_and_tried_again() {
    let shared = shared();
    let mut scene = Scene::new(&shared, "https", 0);
    scene.sign_in();
    let local = crate::support::folder();
    let large = noise(11, 30_000_000);
    let paths = written(local.path(), &[("large.bin", &large)]);
    scene
        .account
        .change(&shared, 0, json!({"restrictions": {"session_upload_rate": 8_000_000}}));
    scene.browser.pick_files("[data-do=upload]", &[&paths[0]]);
    let progress = "document.querySelector('.loads .whole progress')?.value";
    scene.browser.until(&format!("{progress} > 0.1"));
    scene
        .browser
        .until("/B\\/s, .+ left$/.test(document.querySelector('.loads .whole span').textContent)");
    // Paused and gone on with at once.
    let both = "(() => { const button = document.querySelector('.loads header button'); \
                button.click(); button.click(); })()";
    scene.browser.value(both);
    let sent = scene.browser.value(progress).as_f64().unwrap();
    scene.browser.until(&format!("{progress} > {}", sent + 0.02));
    scene.browser.click(".loads header button");
    scene.until_loads("Paused: 0 of 1");
    look_at(&mut scene.browser, "upload-paused");
    // What was on its way has come to its end by then.
    scene.browser.until("document.querySelector('.loads li.paused')");
    let before = scene.browser.value(progress);
    std::thread::sleep(std::time::Duration::from_millis(500));
    assert!(before.as_f64().unwrap() > 0.1, "what was sent seems lost: {before}");
    assert_eq!(scene.browser.value(progress), before, "it goes on while it is paused");
    assert!(!scene.account.home.join("large.bin").exists());
    scene.browser.click(".loads header button");
    scene.until_loads("Uploaded: 1 of 1");
    assert!(std::fs::read(scene.account.home.join("large.bin")).unwrap() == large);
    scene.account.change(&shared, 0, json!({"restrictions": {}}));

    let folder = local.path().join("whole folder");
    std::fs::create_dir_all(folder.join("in it")).unwrap();
    written(&folder, &[("one", b"1"), ("in it/two", b"22")]);
    scene.browser.pick_files("[data-do=upload-folder]", &[&folder]);
    scene.until_loads("Uploaded: 2 of 2");
    same_tree(
        &folder,
        &scene.account.home.join("whole folder"),
        "a folder that was picked",
    );

    let limit = |bytes: u64| json!({"http": {"max_body_size": bytes}});
    scene.service.change(&limit(1_000));
    let paths = written(
        local.path(),
        &[("small.txt", b"small"), ("too large.txt", &large[..5_000])],
    );
    scene.browser.pick_files("[data-do=upload]", &[&paths[0], &paths[1]]);
    scene.until_loads("Not all was uploaded: 1 of 2");
    look_at(&mut scene.browser, "upload-failed");
    assert!(!scene.account.home.join("too large.txt").exists());
    scene.browser.value("document.querySelector('.loads ul').focus()");
    scene.browser.press("ArrowDown", 40);
    let stays = scene.browser.value("document.activeElement.matches('.loads ul')");
    assert_eq!(stays, json!(true), "the list of uploads scrolls by the keyboard");
    scene.service.change(&limit(0));
    scene.browser.click(".loads li.failed button");
    scene.until_loads("Uploaded: 2 of 2");
    assert!(std::fs::read(scene.account.home.join("too large.txt")).unwrap() == large[..5_000]);
    let complaints = scene.browser.complaints();
    assert!(complaints.is_empty(), "{complaints:#?}");
}

#[test]
#[ignore = "full: slow browser test"]
fn an_upload_that_was_cancelled_is_not_kept_on_the_server() {
    let shared = shared();
    let mut scene = Scene::new(&shared, "https", 0);
    scene.sign_in();
    let local = crate::support::folder();
    let large = noise(13, 30_000_000);
    let paths = written(local.path(), &[("large.bin", &large), ("small.txt", b"small")]);
    scene
        .account
        .change(&shared, 0, json!({"restrictions": {"session_upload_rate": 8_000_000}}));
    // It goes in steps also when nobody answers at first whether it can.
    let silent = "(() => { const send = window.fetch; window.fetch = (url, options) => { \
                  if (options.method !== 'OPTIONS' || window.broke) return send(url, options); \
                  window.broke = true; return Promise.reject(new TypeError('broken')); }; })()";
    scene.browser.value(silent);
    scene.browser.pick_files("[data-do=upload]", &[&paths[0]]);
    scene
        .browser
        .until("document.querySelector('.loads .whole progress')?.value > 0.1");
    scene.browser.click(".loads li.runs button");
    let place = "performance.getEntriesByType('resource').findLast((one) => one.name.includes('/uploads/'))?.name";
    let asks = format!(
        "fetch({place} ?? location.href, {{ method: 'HEAD', headers: {{ 'Tus-Resumable': '1.0.0' }} }})\
         .then((answer) => answer.status)"
    );
    eventually("the end of what was sent", limits::CLIENT, || {
        let status = scene.browser.value(&asks);
        (status == json!(404)).then_some(()).ok_or_else(|| status.to_string())
    });
    // Who cancels what is paused has paused nothing that comes later.
    scene.browser.pick_files("[data-do=upload]", &[&paths[0]]);
    scene.browser.until("document.querySelector('.loads li.runs')");
    scene.browser.click(".loads header button");
    scene.browser.until("document.querySelector('.loads li.paused')");
    scene.browser.click(".loads li.paused button");
    scene.until_loads("Nothing was uploaded");
    scene.browser.pick_files("[data-do=upload]", &[&paths[1]]);
    scene.until_loads("Uploaded: 1 of 1");
}

/// What the dialog asks about.
fn asked_about(browser: &mut Browser) -> String {
    browser.until("document.querySelector('dialog[open] bdi')");
    let name = browser.value("document.querySelector('dialog[open] bdi').textContent");
    name.as_str().unwrap().to_owned()
}

/// Answers the dialog by a button, and waits until it is gone.
fn answer(browser: &mut Browser, button: &str) {
    let find = "[...document.querySelectorAll('dialog[open] button')].find((one) => one.textContent ===";
    browser.value(&format!("{find} '{button}').id = 'answer'"));
    browser.click("#answer");
    browser.until("!document.querySelector('#answer')");
}

#[test]
#[ignore = "full: slow browser test"]
fn whoever_uploads_over_a_name_is_asked_what_to_do() {
    let shared = shared();
    let mut scene = Scene::new(&shared, "https", 0);
    let names = ["a.txt", "b.txt", "c.txt", "d.txt", "e.txt", "f.txt"];
    for name in names {
        scene.account.plant(name, b"old");
    }
    scene.sign_in();
    let local = crate::support::folder();
    let paths = written(local.path(), &names.map(|name| (name, &b"newer"[..])));
    let paths: Vec<&Path> = paths.iter().map(AsRef::as_ref).collect();
    // The connection breaks once while a free name is looked for.
    let breaks = "(() => { const send = window.fetch; window.fetch = (url, ...more) => { \
                  if (window.broke || !String(url).includes('%282%29')) return send(url, ...more); \
                  window.broke = true; return Promise.reject(new TypeError('broken')); }; })()";
    scene.browser.value(breaks);
    scene.browser.pick_files("[data-do=upload]", &paths[..3]);
    asked_about(&mut scene.browser);
    look_at(&mut scene.browser, "name-exists");
    // Several are on their way at one time: whichever meets its name first asks first.
    for _ in 0..3 {
        let button = match &*asked_about(&mut scene.browser) {
            "a.txt" => "Replace it",
            "b.txt" => "Keep both",
            _ => "Skip",
        };
        answer(&mut scene.browser, button);
    }
    scene.until_loads("Uploaded: 2 of 2");
    assert_eq!(scene.browser.value("window.broke"), json!(true));
    scene.browser.pick_files("[data-do=upload]", &paths[3..]);
    asked_about(&mut scene.browser);
    scene.browser.click("dialog[open] input[type=checkbox]");
    answer(&mut scene.browser, "Replace it");
    scene.until_loads("Uploaded: 3 of 3");
    for (name, content) in [
        ("a.txt", "newer"),
        ("b.txt", "old"),
        ("b (2).txt", "newer"),
        ("c.txt", "old"),
        ("d.txt", "newer"),
        ("e.txt", "newer"),
        ("f.txt", "newer"),
    ] {
        let found = std::fs::read_to_string(scene.account.home.join(name)).unwrap();
        assert_eq!(found, content, "{name}");
    }
}

#[test]
#[ignore = "full: slow browser test"]
fn of_two_files_with_one_name_that_are_picked_together_both_can_be_kept() {
    let shared = shared();
    let mut scene = Scene::new(&shared, "https", 0);
    scene.sign_in();
    scene
        .account
        .change(&shared, 0, json!({"restrictions": {"session_upload_rate": 4_000_000}}));
    let local = crate::support::folder();
    let contents = [noise(19, 3_000_000), noise(20, 2_000_000)];
    let paths = ["first", "second"].map(|folder| local.path().join(folder).join("scan.bin"));
    for (path, content) in paths.iter().zip(&contents) {
        std::fs::create_dir(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }
    scene.browser.pick_files("[data-do=upload]", &[&paths[0], &paths[1]]);
    assert_eq!(asked_about(&mut scene.browser), "scan.bin");
    answer(&mut scene.browser, "Keep both");
    scene.until_loads("Uploaded: 2 of 2");
    for (name, content) in ["scan.bin", "scan (2).bin"].iter().zip(&contents) {
        assert!(
            std::fs::read(scene.account.home.join(name)).unwrap() == *content,
            "{name}"
        );
    }
}

#[test]
#[ignore = "full: slow browser test"]
fn a_name_that_somebody_takes_while_a_large_file_is_on_its_way_is_asked_about_after_a_break_too() {
    let shared = shared();
    let mut scene = Scene::new(&shared, "https", 0);
    scene.sign_in();
    let local = crate::support::folder();
    let (ours, theirs) = (noise(17, 20_000_000), noise(18, 20_000_000));
    let paths = written(local.path(), &[("large.bin", &ours)]);
    scene
        .account
        .change(&shared, 0, json!({"restrictions": {"session_upload_rate": 8_000_000}}));
    scene.browser.pick_files("[data-do=upload]", &[&paths[0]]);
    scene
        .browser
        .until("document.querySelector('.loads .whole progress')?.value > 0.1");
    scene.account.plant("large.bin", &theirs);
    scene.balancer.fall_over();
    assert_eq!(asked_about(&mut scene.browser), "large.bin");
    answer(&mut scene.browser, "Keep both");
    scene.until_loads("Uploaded: 1 of 1");
    for (name, content) in [("large.bin", &theirs), ("large (2).bin", &ours)] {
        assert!(
            std::fs::read(scene.account.home.join(name)).unwrap() == *content,
            "{name}"
        );
    }
}

/// The names of the rows, from the top.
fn names(browser: &mut Browser) -> String {
    let all = "[...document.querySelectorAll('main tbody .name bdi')].map((one) => one.textContent).join(' ')";
    browser.value(all).as_str().unwrap().to_owned()
}

fn box_of(path: &str) -> String {
    format!("{} .pick input", row(path))
}

#[test]
#[ignore = "full: slow browser test"]
fn files_are_found_sorted_selected_moved_copied_and_downloaded() {
    let shared = shared();
    let mut scene = Scene::new(&shared, "https", 0);
    let sizes = [("r1", 50), ("r2", 10), ("r3", 40), ("r4", 20), ("r5", 30), ("other", 5)];
    for (name, bytes) in sizes {
        scene.account.plant(name, &noise(bytes, bytes as usize));
    }
    let home = scene.account.home.clone();
    std::fs::create_dir(home.join("archive")).unwrap();
    scene.sign_in();
    let browser = &mut scene.browser;
    browser.click("th.size a");
    browser.until("document.querySelector('th.size[aria-sort=ascending]')");
    assert_eq!(names(browser), "archive other r2 r4 r5 r3 r1");
    browser.click("th.size a");
    browser.until("document.querySelector('th.size[aria-sort=descending]')");
    assert_eq!(names(browser), "archive r1 r3 r5 r4 r2 other");
    browser.click("#q");
    browser.write("R3");
    browser.press("Enter", 13);
    browser.until("document.querySelectorAll('main tbody tr').length === 1");
    assert_eq!(names(browser), "r3");
    browser.value("document.querySelector('#q').select()");
    browser.press("Backspace", 8);
    browser.press("Enter", 13);
    browser.until("document.querySelectorAll('main tbody tr').length === 7");

    // From r1 to r5 as they are sorted now, and one more.
    browser.click(&box_of("/r1"));
    let place = "JSON.stringify(document.querySelector('.picked [data-do=delete]').getBoundingClientRect())";
    let alone = browser.value(place);
    browser.shift_click(&box_of("/r5"));
    browser.click(&box_of("/r2"));
    let count = "document.querySelector('.picked .count').textContent";
    assert_eq!(browser.value(count), "4 selected");
    assert_eq!(browser.value(place), alone, "the button is where it was");
    browser.click(".picked [data-do=move]");
    browser.until("document.querySelector('dialog[open] .places button')");
    browser.click("dialog[open] .places button");
    browser.until("document.querySelector('dialog[open] input').value === '/archive'");
    browser.click("dialog[open] button.main");
    browser.until(&format!("!document.querySelector('dialog[open]') && !{}", shows("/r1")));
    for (name, moved) in [("r1", true), ("r2", true), ("r3", true), ("r4", false), ("r5", true)] {
        let there = (home.join(name).exists(), home.join("archive").join(name).exists());
        assert_eq!(there, (!moved, moved), "{name}");
    }

    browser.click(&box_of("/r4"));
    browser.click(".picked [data-do=copy]");
    browser.until("document.querySelector('dialog[open] .places button')");
    browser.click("dialog[open] button.main");
    browser.until(&shows("/r4%20%28copy%29"));
    assert_eq!(std::fs::read(home.join("r4 (copy)")).unwrap(), noise(20, 20));

    // A menu is about its own entry, unless something was ticked by hand.
    let menu = "dispatchEvent(new MouseEvent('contextmenu', { bubbles: true }))";
    let picked = "[...document.querySelectorAll('main tr.on')].map((one) => one.dataset.path).join(' ')";
    for path in ["/r4", "/other"] {
        browser.value(&format!("{}.{menu}", shows(path)));
        assert_eq!(browser.value(picked), path);
    }
    browser.click(&box_of("/other"));
    browser.click(&box_of("/archive"));
    browser.value(&format!("{}.{menu}", shows("/r4")));
    assert_eq!(browser.value(picked), "/archive");
    browser.click(&box_of("/archive"));

    let local = crate::support::folder();
    browser.download_into(local.path());
    browser.click(&box_of("/r4"));
    browser.click(".picked [data-do=download]");
    // What cannot be shown comes by a click on its name.
    browser.click(&format!("{} .name a", row("/other")));
    for (name, bytes) in [("r4", 20), ("other", 5)] {
        eventually("a download", limits::CLIENT, || {
            let came = std::fs::read(local.path().join(name)).map_err(|error| error.to_string())?;
            (came == noise(bytes, bytes as usize))
                .then_some(())
                .ok_or_else(|| format!("{} bytes", came.len()))
        });
    }

    // Beside the name is as good as on it. What is not in a folder is found from there all the same.
    browser.click(&format!("{} .modified", row("/archive")));
    browser.until("location.pathname === '/files/archive/'");
    browser.click("#q");
    browser.write("other");
    browser.press("Enter", 13);
    browser.until("document.querySelector('.empty .ways a')");
    look_at(browser, "nothing-found");
    browser.click(".empty .ways a");
    browser.until(&shows("/other"));
    assert_eq!(browser.value("document.querySelector('#q').value"), "other");
    browser.value(&format!("{}.{menu}", shows("/other")));
    assert_eq!(browser.value(count), "1 selected");
    let complaints = browser.complaints();
    assert!(complaints.is_empty(), "{complaints:#?}");
}

#[test]
#[ignore = "full: slow browser test"]
fn a_person_without_a_mouse_walks_through_the_rows_and_selects() {
    let shared = shared();
    let mut scene = Scene::new(&shared, "https", 0);
    // Of the first name the end is not seen.
    for name in ["a\u{e0041}", "b", "c"] {
        scene.account.plant(name, b"x");
    }
    scene.sign_in();
    let browser = &mut scene.browser;
    let end = "document.body.dispatchEvent(new KeyboardEvent('keydown', \
               { key: 'End', bubbles: true, cancelable: true }))";
    assert_eq!(browser.value(end), json!(true), "the page scrolls by itself");
    let first = "/a%F3%A0%81%81";
    for (key, code, path) in [("ArrowDown", 40, first), ("ArrowDown", 40, "/b"), ("End", 35, "/c")] {
        browser.press(key, code);
        browser.until(&format!("document.activeElement.closest('{}')", row(path)));
    }
    browser.press(" ", 32);
    browser.until("document.querySelector('.picked .count').textContent === '1 selected'");
    browser.press("Escape", 27);
    browser.until("document.querySelector('.picked').hidden");
    browser.press("Home", 36);
    browser.until(&format!("document.activeElement.closest('{}')", row(first)));
    browser.press("Delete", 46);
    browser.until("document.querySelector('dialog[open] .names')?.textContent.includes('a\u{27e8}U+E0041\u{27e9}')");
    let complaints = browser.complaints();
    assert!(complaints.is_empty(), "{complaints:#?}");
}

#[test]
#[ignore = "full: slow browser test"]
fn who_cancels_a_deletion_in_the_middle_keeps_the_rest() {
    let shared = shared();
    let mut scene = Scene::new(&shared, "https", 0);
    for number in 0..40 {
        scene.account.plant(&format!("{number:02}"), b"x");
    }
    scene.sign_in();
    let browser = &mut scene.browser;
    browser.click("#all");
    browser.press("Delete", 46);
    browser.until("document.querySelector('dialog[open] button.grave')");
    let both = "(() => { const [back, go] = document.querySelectorAll('dialog[open] .ends button'); \
                go.click(); back.click(); })()";
    browser.value(both);
    // What was on its way then has come to its end.
    browser.until("document.querySelectorAll('main tbody tr').length === 39");
    assert_eq!(std::fs::read_dir(&scene.account.home).unwrap().count(), 39);
    let complaints = browser.complaints();
    assert!(complaints.is_empty(), "{complaints:#?}");
}

#[test]
#[ignore = "full: slow browser test"]
fn who_is_on_the_way_to_another_folder_when_an_upload_ends_comes_there() {
    let shared = shared();
    let mut scene = Scene::new(&shared, "https", 0);
    std::fs::create_dir_all(scene.account.home.join("next")).unwrap();
    scene.sign_in();
    // A line so slow that the folder comes when it is told to.
    let slow = "(() => { const send = window.fetch; window.fetch = async (url, ...more) => { \
                const answer = await send(url, ...more); \
                if (String(url).endsWith('/next/')) await new Promise((come) => (window.come = come)); \
                return answer; }; })()";
    scene.browser.value(slow);
    scene.browser.click(&format!("{} .name a", row("/next")));
    let local = crate::support::folder();
    let paths = written(local.path(), &[("a.txt", b"x")]);
    scene.browser.pick_files("[data-do=upload]", &[&paths[0]]);
    scene.until_loads("Uploaded: 1 of 1");
    scene.browser.until("window.come");
    scene.browser.value("window.come()");
    scene.browser.until("location.pathname === '/files/next/'");
}

#[test]
#[ignore = "full: slow browser test"]
fn what_failed_to_be_uploaded_is_still_shown_when_its_folder_is_gone_or_the_server_in_trouble() {
    let shared = shared();
    let mut scene = Scene::new(&shared, "https", 0);
    std::fs::create_dir_all(scene.account.home.join("gone")).unwrap();
    scene.sign_in();
    scene.browser.click(&format!("{} .name a", row("/gone")));
    scene.browser.until("location.pathname === '/files/gone/'");
    std::fs::remove_dir(scene.account.home.join("gone")).unwrap();
    let local = crate::support::folder();
    let paths = written(local.path(), &[("a.txt", b"x")]);
    scene.browser.pick_files("[data-do=upload]", &[&paths[0]]);
    scene.browser.until("location.pathname === '/files/'");
    scene.until_loads("Not all was uploaded: 0 of 1");
    // As a balancer answers that has lost its node.
    scene
        .browser
        .value("(() => { window.fetch = async () => new Response('', { status: 502 }); })()");
    scene.browser.click(".crumbs a");
    scene
        .browser
        .until("document.querySelector('.toast')?.textContent.includes('Try again in a moment')");
    scene.until_loads("Not all was uploaded: 0 of 1");
    let complaints = scene.browser.complaints();
    assert!(complaints.is_empty(), "{complaints:#?}");
}

#[test]
#[ignore = "full: slow browser test"]
fn a_folder_of_more_than_fifty_thousand_says_that_it_is_not_sorted_and_is_searched_all_the_same() {
    let shared = shared();
    let mut scene = Scene::new(&shared, "https", 0);
    std::fs::create_dir_all(&scene.account.home).unwrap();
    for number in 0..50_001 {
        std::fs::File::create(scene.account.home.join(format!("scan {number:05}.tif"))).unwrap();
    }
    scene.sign_in();
    let browser = &mut scene.browser;
    let sum = browser.value("document.querySelector('.sum').textContent");
    let text = sum.as_str().unwrap();
    assert!(
        text.starts_with("50,001 entries") && text.contains("more than the 50,000"),
        "{text}"
    );
    assert_eq!(browser.value("document.querySelectorAll('main th a').length"), json!(0));
    look_at(browser, "folder-large");
    browser.click(".pages a");
    browser.until(&shows("/scan%2000500.tif"));
    browser.click("#q");
    browser.write("49999");
    browser.press("Enter", 13);
    browser.until("document.querySelectorAll('main tbody tr').length === 1");
    assert_eq!(names(browser), "scan 49999.tif");
}
