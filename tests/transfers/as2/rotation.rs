//! The rotation of our AS2 certificate.

use super::*;

#[test]
#[ignore = "full: slow"]
fn both_certificates_of_a_rotation_decrypt_and_one_signs() {
    let cluster = shared_cluster();
    let mut exchange = Exchange::new(&cluster);
    let name = exchange.transfer.name.clone();
    let run = |verb: &str, flags: &str| cluster.cli(0, &words(&format!("certificate {verb} {name} {flags}")), b"");
    run("renew", "--wait").assert_failed();
    run("rotate", "--algorithm ecdsa-p256").assert_failed();
    run("rotate", "--wait").assert_ok();
    let status = cluster
        .api(0)
        .get(&format!("/api/v1/certificates/{name}/rotation"))
        .json();
    assert_eq!(status["users"]["partners"][0]["name"], json!(name));
    let [old, new] = ["current", "next"].map(|state| status[state]["text"].as_str().unwrap());
    let mut send = |file: &str, recipient: &str, signer: &str| {
        exchange.peer.trust(recipient);
        let id = exchange.peer.build(file, file.as_bytes(), json!({}));
        exchange.peer.trust(signer);
        assert_eq!(exchange.post(&id, 0), 200);
        exchange.collect(file, file.as_bytes());
        exchange.verify_evidence(file, "arrived", "argosy");
    };
    send("early.edi", new, old);
    run("rotate", "--switch-now --wait").assert_ok();
    send("late.edi", old, new);
}
