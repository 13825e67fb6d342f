//! Follows the links of the console to every page, in a cluster whose names and events are hostile.

use std::collections::{BTreeSet, VecDeque};

use regex::Regex;

use super::*;
use crate::support::{Account, Login, concurrent_guard, eventually, limits};

/// Creates objects, files and events that have [`HOSTILE`] in their names.
fn populate(cluster: &Cluster) {
    let name = format!("{HOSTILE}&#?%");
    let location = |path: &str| json!({ "storage": name, "path": path });
    let root = cluster.path("hostile");
    std::fs::create_dir_all(root.join("in")).unwrap();
    std::fs::write(root.join("in").join(&name), "content").unwrap();
    let objects = [
        ("storages", json!({ "root": root })),
        ("groups", json!({})),
        ("administrators", json!({ "role": "viewer" })),
        ("api-tokens", json!({ "administrator": name })),
        (
            "accounts",
            json!({ "groups": [name], "home": { "storage": name, "folder": format!("/{name}"), "grants": [{"allow": ["all"], "deny": ["links"]}] } }),
        ),
        ("certificates", json!({ "self_signed": { "names": ["localhost"] } })),
        ("event-handlers", json!({ "action": { "type": "file" } })),
        (
            "transfers",
            json!({ "source": location("/in"), "destinations": [location("/out")] }),
        ),
    ];
    let segment: String = name.bytes().map(|byte| format!("%{byte:02X}")).collect();
    let api = cluster.api(0);
    for (plural, spec) in objects {
        api.put(&format!("/api/v1/{plural}/{segment}"), &spec).assert_ok();
    }
    api.post(&format!("/api/v1/transfers/{segment}/run"), &json!({}))
        .assert_ok();
    let account = Account::create(cluster);
    account.write_file(&name, b"content");
    let download = format!("get *img* {}", cluster.path("downloaded").display());
    Login::new(cluster, &account, 0).sftp(&download).assert_ok();
    api.post("/api/v1/login", &json!({ "username": HOSTILE, "password": "wrong" }));
    eventually("the events are indexed", limits::LINE, || {
        let events = api.get("/api/v1/events?type=admin-login-failed").text();
        events.contains("onerror").then_some(()).ok_or(events)
    });
}

/// Returns one address for each kind of page that `client` can reach, after checking its status and escaping.
pub(super) fn crawl(client: &Client) -> Vec<String> {
    let link = Regex::new(r##"<a [^>]*href="(/console[^"#]*(?:#38;[^"#]*)*)"##).unwrap();
    // Addresses that differ only in numbers or in the values of filters lead to the same kind of page.
    let variable = Regex::new(r"([?&]tab=[^&]*)|=[^&]*|[0-9]+").unwrap();
    let mut queue = VecDeque::from(["/console", "/console/setup"].map(|path| (path.to_owned(), String::new())));
    let mut seen = BTreeSet::<String>::new();
    let mut pages = Vec::new();
    let mut broken = Vec::new();
    while let Some((path, source)) = queue.pop_front() {
        // Filters combine freely, so one visit for each filter of a page is enough.
        let shape = variable.replace_all(&path, "$1").into_owned();
        let (page, query) = shape.split_once('?').unwrap_or((shape.as_str(), ""));
        let known = seen.len();
        seen.extend(query.split('&').map(|filter| format!("{page}?{filter}")));
        if seen.len() == known {
            continue;
        }
        let response = client.get(&path);
        let text = response.text();
        if response.status >= 400 {
            broken.push(format!("{source} links to {path}: {}", response.status));
        } else if let Some(location) = response.header("location") {
            queue.push_back((location.to_owned(), path));
        } else if response.header("content-type").unwrap().starts_with("text/html") {
            assert!(!text.contains("<img src=x"), "{path} has unescaped text");
            queue.extend(
                link.captures_iter(&text)
                    .map(|found| (found[1].replace("&#38;", "&").replace("&amp;", "&"), path.clone())),
            );
            pages.push(path);
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
    pages
}

#[test]
#[ignore = "full: runs axe in Chromium on about a hundred pages"]
fn every_page_escapes_names_and_is_accessible() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    populate(&cluster);
    // No page links to one that the role cannot open.
    crawl(&Client::sign_in(&cluster, "viewer"));
    let pages = crawl(&Client::sign_in(&cluster, "owner"));
    assert!(
        pages.iter().filter(|path| path.contains("onerror")).count() >= 9,
        "{pages:#?}"
    );

    let mut console = Console::sign_in(&cluster, "owner");
    let mut problems = Vec::new();
    for (index, path) in pages.iter().enumerate() {
        let (width, dark) = [(1280, false), (1280, true), (390, false)][index % 3];
        console.set_viewport(width, 860, dark);
        console.open(path);
        let mut found = console.accessibility_violations();
        for (selector, limit) in [
            ("#navigation a", 8),
            (
                ".page-header > .actions :is(a, button):not(#more, [popover] *, dialog *)",
                1,
            ),
        ] {
            let count = console.evaluate(&format!("document.querySelectorAll('{selector}').length"));
            if count.as_u64().unwrap() > limit {
                found.push(format!("{count} of {selector}"));
            }
        }
        for width in [1280, 390] {
            console.set_viewport(width, 860, dark);
            if console.evaluate("document.documentElement.scrollWidth").as_u64() > Some(width.into()) {
                found.push(format!("wider than {width} pixels"));
            }
            if console.evaluate("document.querySelector('#cluster-health')?.checkVisibility() ?? null") == false {
                found.push(format!("hides the health of the cluster at {width} pixels"));
            }
        }
        problems.extend(found.iter().map(|problem| format!("{path}: {problem}")));
    }
    problems.extend(console.page_errors());
    assert!(problems.is_empty(), "{problems:#?}");
}
