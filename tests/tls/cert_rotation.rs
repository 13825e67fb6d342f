//! A certificate that is changed all the time, under transfers that go on.

use std::io::Write;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;

use crate::support::account::noise;
use crate::support::tls::Visitor;
use crate::support::{Account, Login, process, shared};
use crate::tls::live_changes::{addresses, renew, service};

#[test]
#[ignore = "full: replaces a certificate 100 times"]
fn a_hundred_new_certificates_disturb_no_transfer_and_the_next_handshake_on_every_node_shows_the_newest() {
    const CHANGES: usize = 100;
    let shared = shared();
    let cluster = shared.cluster();
    let account = Account::create(cluster);
    renew(cluster, 0, "hundred");
    let service = service(cluster, "ftps-implicit", &json!({"certificates": ["hundred"]}));
    let nodes = addresses(cluster, &service);
    account.plant_long("long", 256 << 20);
    let mut reader = Login::new(cluster, &account, 2).talk("slow_get.py", json!({"path": "/long"}));
    reader.expect("bytes");

    let mut curl = process::command("curl");
    curl.args(["--silent", "--show-error", "--insecure", "--user"])
        .arg(format!("{}:{}", account.name, account.password))
        .args(["-T", "-", &format!("ftps://{}/up", nodes[1])]);
    curl.stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::inherit());
    let mut upload = process::spawn(curl).unwrap();
    let mut into = upload.stdin.take().unwrap();
    let (block, over) = (noise(77, 128 << 10), AtomicBool::new(false));
    let blocks = std::thread::scope(|scope| {
        let feeding = scope.spawn(|| {
            let mut blocks = 0_usize;
            while !over.load(Ordering::Relaxed) {
                into.write_all(&block).unwrap();
                blocks += 1;
                // It lasts as long as the changes do, and leaves disk and processor to others.
                std::thread::sleep(std::time::Duration::from_millis(50));
            }
            drop(into);
            blocks
        });
        for turn in 0..CHANGES {
            let newest = renew(cluster, turn % 3, "hundred");
            for address in &nodes {
                let visit = Visitor::new().visit(*address).unwrap();
                assert_eq!(visit.fingerprint, newest, "change {turn} at {address}");
            }
        }
        over.store(true, Ordering::Relaxed);
        feeding.join().unwrap()
    });
    assert!(upload.wait().unwrap().success(), "the upload was disturbed");
    let arrived = std::fs::read(account.home.join("up")).unwrap();
    assert_eq!(arrived.len(), blocks * block.len());
    assert!(
        arrived.chunks(block.len()).all(|one| one == block),
        "other bytes arrived"
    );
    reader.expect("bytes");
    let ended: Vec<_> = reader
        .drain()
        .into_iter()
        .filter(|line| line.get("ended").is_some())
        .collect();
    assert!(ended.is_empty(), "the download was disturbed: {ended:?}");
}
