//! Tests repeated certificate replacement during transfers.

use std::io::Write;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;

use crate::support::account::random_bytes;
use crate::support::tls::TlsClient;
use crate::support::{Account, Login, process, shared_cluster};
use crate::tls::live_changes::{addresses, create_tls_service, renew};

#[test]
#[ignore = "full: replaces a certificate 100 times"]
fn rotation_applies_to_next_handshake_and_spares_transfers() {
    const CHANGES: usize = 100;
    let shared = shared_cluster();
    let cluster = shared.cluster();
    let account = Account::create(cluster);
    renew(cluster, 0, "hundred");
    let service = create_tls_service(cluster, "ftps-implicit", &json!({"certificates": ["hundred"]}));
    let nodes = addresses(cluster, &service);
    account.write_sparse_file("long", 256 << 20);
    let mut reader = Login::new(cluster, &account, 2).spawn_python("slow_get.py", json!({"path": "/long"}));
    reader.expect("bytes");

    let mut curl = process::command("curl");
    curl.args(["--silent", "--show-error", "--insecure", "--user"])
        .arg(format!("{}:{}", account.name, account.password))
        .args(["-T", "-", &format!("ftps://{}/up", nodes[1])]);
    curl.stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::inherit());
    let mut upload = process::spawn(curl).unwrap();
    let mut stdin = upload.stdin.take().unwrap();
    let block = random_bytes(77, 128 << 10);
    let finished = AtomicBool::new(false);
    let blocks = std::thread::scope(|scope| {
        let feeder = scope.spawn(|| {
            let mut blocks = 0_usize;
            while !finished.load(Ordering::Relaxed) {
                stdin.write_all(&block).unwrap();
                blocks += 1;
                // Throttle the upload so that it lasts as long as the changes without loading the disk or the CPU.
                std::thread::sleep(std::time::Duration::from_millis(50));
            }
            drop(stdin);
            blocks
        });
        for round in 0..CHANGES {
            let newest = renew(cluster, round % 3, "hundred");
            for address in &nodes {
                let handshake = TlsClient::new().probe(*address).unwrap();
                assert_eq!(handshake.fingerprint, newest, "change {round} at {address}");
            }
        }
        finished.store(true, Ordering::Relaxed);
        feeder.join().unwrap()
    });
    assert!(upload.wait().unwrap().success(), "the upload failed");
    let uploaded = std::fs::read(account.home.join("up")).unwrap();
    assert_eq!(uploaded.len(), blocks * block.len());
    assert!(
        uploaded.chunks(block.len()).all(|chunk| chunk == block),
        "the uploaded content differs"
    );
    reader.expect("bytes");
    let ended: Vec<_> = reader
        .drain()
        .into_iter()
        .filter(|line| line.get("ended").is_some())
        .collect();
    assert!(ended.is_empty(), "the download was interrupted: {ended:?}");
}
