//! The console as the administrator of a tenant sees it, and as it is without tenants.

use super::every_page::crawl;
use super::*;
use crate::admin::tenants::{SECRET, VICTIM, populate, start};
use crate::support::concurrent_guard;

/// Returns the visible text of each page that `client` can reach, except the documentation.
fn texts(client: &Client) -> Vec<(String, String)> {
    let tags = regex::Regex::new("(?s)<pre hidden>.*?</pre>|<[^>]*>").unwrap();
    let pages = crawl(client).into_iter().filter(|path| !path.contains("/docs/"));
    pages
        .map(|path| (tags.replace_all(&client.get(&path).text(), " ").to_lowercase(), path))
        .collect()
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn console_does_not_mention_tenants_without_any() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    crate::support::Account::create(&cluster);
    for (text, path) in texts(&Client::sign_in(&cluster, "owner")) {
        // The index of settings also leads to the features that are off.
        if path == "/console/settings" || path.contains("tenant") {
            continue;
        }
        let found = text.lines().find(|line| line.contains("tenant"));
        assert!(found.is_none(), "{path}: {found:?}");
    }
}

#[test]
#[ignore = "full: starts Chromium"]
fn tenant_administrator_creates_a_partner_and_sees_nothing_else() {
    let _guard = concurrent_guard();
    let cluster = start();
    create_on_socket(&cluster, "fiona", "--role operator --tenant finance");
    let _victim = populate(&cluster);
    let client = Client::sign_in_as(&cluster, "fiona");
    let mut console = Console::with_session(&cluster, 0, &client);
    console.click_text("New partner");
    console.wait_until("document.querySelector('#name')?.value === 'finance.'");
    console.fill("Name", "finance.acme");
    for text in ["Generated password", "Review", "Save"] {
        console.click_text(text);
    }
    console.wait_for_text("Created the partner");
    assert!(cluster.path("files/finance/partners/finance.acme/inbox").is_dir());
    console.open_and_edit("/console/resources/transfers/new?name=finance.erp&source.storage=files&source.path=/finance/partners/finance.acme/inbox&destinations.0.storage=files&destinations.0.path=/finance/erp");
    for text in ["Review and save", "Save"] {
        console.click_text(text);
    }
    console.wait_for_text("Applied on");
    console.open("/console");
    console.assert_accessible();
    console.screenshots("tenant-overview");

    // No page links to one that she cannot open.
    let pages = texts(&client);
    assert!(pages.len() > 30, "{}", pages.len());
    for (text, path) in pages {
        assert!(!text.contains(SECRET) && !text.contains(VICTIM), "{path}");
    }
    let found = client.get("/console/search?q=victi").assert_ok().text();
    assert!(!found.contains(VICTIM), "{found}");
}
