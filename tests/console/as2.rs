//! The wizard for an AS2 partner, its sheet, and receipts on the page of a file.

use super::*;
use crate::support::{Account, Service, concurrent_guard, eventually};
use crate::transfers::as2::Peer;

#[test]
#[ignore = "full: starts Chromium"]
fn wizard_leads_to_a_working_partner() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    let mut peer = Peer::start();
    let service = Service::create_as(&cluster, "http", &json!({"http": {"as2": true}}));
    let partner = peer.call("describe", json!({}));
    let client = Client::sign_in(&cluster, "owner");
    let mut console = Console::with_session(&cluster, 0, &client);
    console.click_text("AS2 partners");
    console.click_text("New AS2 partner");
    for (label, value) in [
        ("Name", "acme"),
        ("Our AS2 name", "ARGOSY"),
        ("The partner’s AS2 name", partner["name"].as_str().unwrap()),
        ("The partner’s certificate", partner["certificate"].as_str().unwrap()),
        ("The partner’s URL", partner["url"].as_str().unwrap()),
        ("Account", &account.name),
        ("Folder", "/inbox"),
    ] {
        console.fill(label, value);
    }
    console.assert_accessible();
    console.screenshots("as2-wizard");
    for text in ["Review", "Save", "Done"] {
        console.click_text(text);
    }
    console.wait_for_text(&format!(":{}/as2", service.port));
    peer.trust(
        console
            .evaluate("document.querySelector('pre.certificate').textContent")
            .as_str()
            .unwrap(),
    );
    console.click_text("Send a test message");
    console.wait_for_text("with a signed receipt");
    console.assert_accessible();
    console.screenshots("as2-sheet");

    let id = peer.build("order.edi", b"content", json!({}));
    let url = format!("http://{}/as2", cluster.nodes[0].socket_addr(service.port));
    assert_eq!(peer.call("post", json!({"id": id, "url": url})), 200);
    assert_eq!(account.read_file("inbox/order.edi").unwrap(), b"content");
    let link = regex::Regex::new("/console/as2-receipts/[^\"]+").unwrap();
    let path = eventually("the link to the receipt", std::time::Duration::from_secs(60), || {
        let files = cluster.api(0).get("/api/v1/files").json();
        let page = client
            .get(&format!(
                "/console/files/{}",
                files["files"][0]["id"].as_str().ok_or("no file")?
            ))
            .text();
        link.find(&page).map(|found| found.as_str().to_owned()).ok_or(page)
    });
    peer.verify(client.get(&path).assert_ok().text().as_bytes(), "argosy");
}
