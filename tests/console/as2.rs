//! The wizard for an AS2 partner, its sheet, and receipts on the page of a file.

use super::*;
use crate::support::{Service, concurrent_guard, eventually};
use crate::transfers::as2::Peer;

#[test]
#[ignore = "full: starts Chromium"]
fn wizard_leads_to_a_working_partner() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let mut peer = Peer::start();
    let service = Service::create_as(&cluster, "http", &json!({"http": {"as2": false}}));
    let partner = peer.call("describe", json!({}));
    let client = Client::sign_in(&cluster, "owner");
    let mut console = Console::with_session(&cluster, 0, &client);
    console.open("/console/partners/new");
    console.click("[name=via][value=as2]");
    for (label, value) in [
        ("Name", "acme"),
        ("Our AS2 name", "ARGOSY"),
        ("Their AS2 name", partner["name"].as_str().unwrap()),
        ("Their certificate", partner["certificate"].as_str().unwrap()),
        ("Their URL", partner["url"].as_str().unwrap()),
    ] {
        console.fill(label, value);
    }
    console.click("#allow_plain_http");
    console.assert_accessible();
    console.screenshots("as2-wizard");
    for text in ["Review", "Save"] {
        console.click_text(text);
    }
    console.wait_for_text(&format!(":{}/as2", service.port));
    peer.trust(&client.get("/console/partners/acme/sheet/0").assert_ok().text());
    console.assert_accessible();
    console.screenshots("as2-sheet");
    console.click_text("Test");
    console.click_text("Test");
    console.wait_for_text("AS2 message works");

    let id = peer.build("order.edi", b"content", json!({}));
    let url = format!("http://{}/as2", cluster.nodes[0].socket_addr(service.port));
    assert_eq!(peer.call("post", json!({"id": id, "url": url})), 200);
    assert_eq!(
        std::fs::read(cluster.path("files/partners/acme/inbox/order.edi")).unwrap(),
        b"content"
    );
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
