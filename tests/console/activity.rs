//! The Activity page and the timeline of a file.

use std::time::Duration;

use serde_json::json;

use super::{Client, Console, HOSTILE};
use crate::support::{Account, Cluster, Login, concurrent_guard, eventually, shared_cluster};

const TIMEOUT: Duration = Duration::from_secs(30);

#[test]
#[ignore = "full: a browser and several logins"]
fn find_who_downloaded_a_file() {
    let cluster: &Cluster = &shared_cluster();
    let sender = Account::create(cluster);
    let receiver = Account::create(cluster);
    let name = format!("prices-{}.csv", sender.name);
    let transfer = format!("/api/v1/transfers/{}", sender.name);
    let spec = json!({
        "source": { "storage": "files", "stable_for": "5s", "path": format!("/{}", sender.name), "include": ["*.csv"] },
        "destinations": [{ "storage": "files", "path": format!("/{}", receiver.name), "name": "new-{name}" }],
        "trigger": { "interval": "500ms" },
        "after": "delete",
    });
    cluster
        .api(0)
        .put(&format!("{transfer}?wait=enforced"), &spec)
        .assert_enforced();
    let local = sender.write_local_file(cluster, "upload", b"a,1\n");
    let upload = format!("put {} /upload.part\nrename /upload.part /{name}\n", local.display());
    Login::new(cluster, &sender, 1).sftp(&upload).assert_ok();
    eventually("the delivery", TIMEOUT, || {
        let is_there = sender.home.join(&name).exists();
        if is_there {
            Err("the source file exists".to_owned())
        } else {
            Ok(())
        }
    });
    // Another file with the same temporary name is not part of the timeline.
    let other = format!(
        "put {} /upload.part\nrename /upload.part /unrelated.txt\n",
        local.display()
    );
    Login::new(cluster, &sender, 1).sftp(&other).assert_ok();

    let mut console = Console::sign_in(cluster, "auditor");
    console.click_text("Activity");
    console.fill("File or folder", &format!("prices-{}", sender.name));
    console.click_text("Search");
    console.wait_for_text("File: prices-");
    console.screenshots("activity");
    console.click_text("Downloads");
    // The delivery counts, because the file has left.
    console.wait_until("document.readyState === 'complete' && document.querySelectorAll('.event').length === 1");
    console.click_text("Live tail");
    console.wait_for_text("Stop live tail");
    let download = format!("get /new-{name} {}\n", local.display());
    Login::new(cluster, &receiver, 2).sftp(&download).assert_ok();
    console.wait_until(&format!(
        "document.querySelector('.event').innerText.includes({})",
        json!(format!("{} downloaded", receiver.name))
    ));
    console.click(".event summary");
    console.assert_accessible();
    console.click_text("File timeline");
    console.wait_for_text(&format!("Downloaded by\n{}", receiver.name));
    let mut steps = console.evaluate("[...document.querySelectorAll('.timeline strong')].map((one) => one.innerText)");
    // The download can precede the record of the completion.
    let steps = steps.as_array_mut().unwrap();
    steps.retain(|step| !step.as_str().unwrap().contains("is done with"));
    assert_eq!(
        *steps,
        [
            format!("{} uploaded upload.part", sender.name),
            format!("{} renamed upload.part to /{name}", sender.name),
            format!("{name} has arrived from {}", sender.name),
            format!("Transfer {} delivered {name}", sender.name),
            format!("{} downloaded new-{name}", receiver.name)
        ]
    );
    console.assert_accessible();
    console.screenshots("timeline");
    cluster.api(0).delete(&transfer).assert_ok();
}

#[test]
#[ignore = "full: slow"]
fn hostile_names_are_inert_in_pages_and_exports() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    let count = 1100;
    let login = Login::new(&cluster, &account, 0);
    login
        .python("upload_names.py", json!({ "names": [HOSTILE] }))
        .assert_ok();
    // More events than fit into one page of an export.
    login.sftp(&"ls\n".repeat(count)).assert_ok();
    cluster
        .api(0)
        .put(
            "/api/v1/administrators/=1+1",
            &json!({ "role": "viewer", "password": super::PASSWORD }),
        )
        .assert_ok();
    let attempt = json!({ "username": "=1+1", "password": super::PASSWORD });
    cluster
        .api(0)
        .with_token(None)
        .post("/api/v1/login", &attempt)
        .assert_ok();

    let client = Client::sign_in(&cluster, "auditor");
    let csv = eventually("the export", TIMEOUT, || {
        let csv = client.get("/console/activity/export").assert_ok().text();
        if csv.contains("\"'=1+1\"") {
            Ok(csv)
        } else {
            Err(format!("{} lines", csv.lines().count()))
        }
    });
    assert!(csv.starts_with("time,id,") && !csv.contains(",\"="));
    assert_eq!(
        csv.lines().filter(|line| line.contains(",\"folder-listed\",")).count(),
        count
    );

    let page = client
        .get("/console/activity?path=onerror&type=file-arrived")
        .assert_ok()
        .text();
    let id = page.split("data-event=\"").nth(1).unwrap().split('"').next().unwrap();
    let details = client
        .get(&format!("/console/activity/event?id={id}"))
        .assert_ok()
        .text();
    let link = details
        .split('"')
        .find(|part| part.starts_with("/console/files/"))
        .unwrap();
    let timeline = client.get(link).assert_ok().text();
    let invalid = client
        .get("/console/activity?type=%22%3E%3Cimg+src%3Dx+onerror&until=x")
        .assert_ok()
        .text();
    assert!(invalid.contains("is not the name of an event"), "{invalid}");
    for page in [page, details, timeline, invalid] {
        assert!(
            page.contains("img src=x onerror") && !page.contains("<img src=x"),
            "{page}"
        );
    }
    let viewer = Client::sign_in(&cluster, "viewer");
    assert_eq!(viewer.get("/console/activity").status, 303);
    for page in [
        "activity/event?id=x",
        "activity/export",
        "activity/live",
        "files",
        "files/x",
    ] {
        assert_eq!(viewer.get(&format!("/console/{page}")).status, 403, "{page}");
    }
}

#[test]
#[ignore = "full: slow"]
fn searches_do_not_fill_the_list() {
    let cluster = shared_cluster();
    let auditor = Client::sign_in(&cluster, "auditor");
    let count = |query: &str, text: &str| {
        let page = auditor.get(&format!("/console/activity{query}")).assert_ok().text();
        page.matches(text).count()
    };
    eventually("a full page of searches", TIMEOUT, || {
        let searches = (0..10)
            .map(|_| count("?type=audit-read&routine=1", "data-event="))
            .max();
        (searches == Some(50)).then_some(()).ok_or(format!("{searches:?}"))
    });
    assert!(auditor.get("/console/activity?routine=1").text().len() < 100_000);
    assert!(count("", "data-event=") > 0);
    assert_eq!(count("", "read the audit log"), 0);
}
