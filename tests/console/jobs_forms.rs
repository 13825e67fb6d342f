//! Replaces a certificate by following only visible labels.

use std::path::Path;

use serde_json::json;

use super::Console;
use super::resources::object;
use crate::support::cluster::Cluster;
use crate::support::tls::{TestCa, TlsClient};
use crate::support::{eventually, limits};

const PORT: u16 = 9990;

#[test]
#[ignore = "full: starts Chromium"]
fn newcomer_replaces_a_certificate_from_a_pfx_file() {
    let cluster = Cluster::start(1);
    cluster.create_storage("files", "relaxed");
    let spec = json!({ "self_signed": { "names": ["ftp.example.org"] } });
    cluster.api(0).put("/api/v1/certificates/shop", &spec).assert_ok();
    let service = json!({ "type": "ftps-implicit", "port": PORT, "tls": { "certificates": ["shop"] } });
    cluster.api(0).put("/api/v1/services/portal", &service).assert_ok();
    let assert_presented = |is_second: bool| {
        let stored = object(&cluster, "certificates/shop")["spec"].take();
        assert!(stored["self_signed"].is_null(), "{stored}");
        assert_eq!(stored["issuer"].as_str().unwrap().contains("Second CA"), is_second);
        eventually("the service presents the certificate", limits::LINE, || {
            let found = TlsClient::new().probe(cluster.nodes[0].socket_addr(PORT))?.fingerprint;
            if stored["fingerprint"] == found {
                Ok(())
            } else {
                Err(found)
            }
        });
    };
    let pfx = cluster.path("shop.pfx");
    std::fs::copy("src/base/crypto/certificates/fixtures/new.p12", &pfx).unwrap();
    let invoice = cluster.path("invoice.pdf");
    std::fs::write(&invoice, b"%PDF-1.7\n\xe2\xe3").unwrap();
    let choose = |console: &mut Console, files: &[&Path]| {
        console.find("button", "Choose files");
        console.pick_files("[data-found]", files);
    };

    let mut console = Console::sign_in(&cluster, "owner");
    for text in ["Settings", "Keys", "shop"] {
        console.click_text(text);
    }
    console.wait_for_text("Download");
    console.click_text("Replace");
    choose(&mut console, &[invoice.as_path()]);
    console.wait_for_text("invoice.pdf is not a key or certificate");
    console.assert_accessible();
    choose(&mut console, &[pfx.as_path()]);
    console.wait_for_text("shop.pfx");
    console.click_text("Review and save");
    console.wait_for_text("the password is wrong");
    console.wait_for_text("shop.pfx");
    console.fill("Password of the file", "secret");
    console.screenshots("replace-certificate");
    console.save_form();
    assert_presented(false);

    // The next one comes as two files.
    TestCa::new("Second CA").write_server_certificate("ftp.example.org", &cluster.path(""));
    console.click_text("Replace");
    choose(
        &mut console,
        &[
            cluster.path("server.crt").as_path(),
            cluster.path("server.key").as_path(),
        ],
    );
    console.wait_for_text("server.crt, server.key");
    console.wait_until("document.querySelector('.drop').innerText.includes('Fingerprint')");
    console.assert_accessible();
    console.save_form();
    assert_presented(true);
}
