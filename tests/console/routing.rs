//! One folder for many partners, in the console.

use std::fs;

use serde_json::json;

use super::Console;
use crate::support::account::test_key;
use crate::support::administrator::words;
use crate::support::{Cluster, concurrent_guard, eventually, limits};

#[test]
#[ignore = "full: a browser"]
fn route_by_key_is_tried_with_a_sample_and_an_unknown_key_is_given_to_a_partner() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let run = |line: &str| cluster.cli(0, &words(line), b"").assert_ok().stdout;
    let key = test_key(0).with_extension("pub");
    for number in 0..12 {
        run(&format!("partner create p{number} --key-file {}", key.display()));
        let spec = json!({"spec": {"identifiers": [format!("1000{number}")], "partner_groups": ["dealers"]}});
        cluster
            .api(0)
            .patch(&format!("/api/v1/partners/p{number}"), &spec)
            .assert_ok();
    }
    let upload = |name: &str, content: &str, folder: &str| {
        fs::write(cluster.path(name), content).unwrap();
        run(&format!(
            "file upload {} files:/{folder}/",
            cluster.path(name).display()
        ));
    };

    let mut console = Console::sign_in(&cluster, "owner");
    console.open("/console/transfers/new");
    console.fill("Name", "invoices");
    console.click_text("To many partners");
    console.fill("Folder", "/invoices");
    console.fill("In XML", "Buyer/ID");
    for (id, result) in [
        ("4711", "no partner has the identifier"),
        ("10003", "It would go to partner p3"),
    ] {
        console.fill("Sample file", &format!("<Buyer><ID>{id}</ID></Buyer>"));
        console.click_text("Show where it would go");
        console.wait_for_text(result);
    }
    console.screenshots("wizard-partners");
    console.click_text("Review and create");
    console.click_text("Save");
    console.wait_for_text("The partner that the file names");

    upload("invoice.xml", "<Buyer><ID>4711</ID></Buyer>", "invoices");
    console.open("/console");
    console.wait_for_text("is for 4711");
    console.screenshots("unknown-key");
    console.click_text("Choose the partner");
    console.fill("Partner", "p5");
    console.screenshots("identifier");
    console.click_text("Review and save");
    console.click_text("Save");
    eventually("the delivery", limits::START, || {
        let files = run("file list --partner p5");
        files.contains("invoice.xml").then_some(()).ok_or(files)
    });
    console.open("/console/files?partner=p5");
    console.wait_for_text("invoice.xml");

    run("transfer create prices --from files:/prices --to partner-group:dealers --after archive --wait");
    run("partner pause p7");
    upload("prices.csv", "prices", "prices");
    eventually("the deliveries", limits::START, || {
        let files = run("file list --transfer prices -o json");
        files.contains("`p7`").then_some(()).ok_or(files)
    });
    console.open("/console/files?transfer=prices");
    console.click_text("prices.csv");
    console.wait_for_text("11 Delivered");
    console.wait_for_text("Proof of delivery");
    console.screenshots("file-group");
}
