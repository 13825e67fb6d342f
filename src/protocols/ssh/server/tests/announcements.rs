//! The announcement of host keys.

use russh::keys::PublicKey;

use super::*;

/// Starts a server that presents an RSA and an Ed25519 key, and announces three more. Returns all five.
fn start() -> (Fixture, Vec<PublicKey>) {
    let announced = ["rsa-3072", "ed25519", "rsa-3072", "ed25519", "ecdsa-nistp256"].map(|algorithm| {
        let pair = generate_host_key(HostKeyAlgorithm::from_name(algorithm).unwrap()).unwrap();
        Arc::new(HostIdentity::parse(&pair.private, None).unwrap())
    });
    let keys = Arc::new(HostKeys {
        presented: announced[..2].to_vec(),
        announced: announced.to_vec(),
    });
    let fixture = Fixture::with(|service| service.host_keys = Arc::new(move || keys.clone()));
    let public_keys = announced
        .iter()
        .map(|identity| identity.key.public_key().key_data().clone().into());
    (fixture, public_keys.collect())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs sftp"]
async fn openssh_learns_every_key_whichever_was_negotiated() {
    let (fixture, keys) = start();
    for (algorithm, compression) in [("ssh-ed25519", "no"), ("rsa-sha2-256", "yes"), ("rsa-sha2-512", "no")] {
        let known_hosts = fixture.path().join(algorithm);
        let line = |key: &PublicKey| format!("[127.0.0.1]:{} {}\n", fixture.port, key.to_openssh().unwrap());
        std::fs::write(&known_hosts, line(&keys[0]) + &line(&keys[1])).unwrap();
        let template = fixture.client("sftp", "alice");
        // The first value of an option counts.
        let output = Command::new("sftp")
            .args(["-b", "/dev/null", "-oUpdateHostKeys=yes", "-oStrictHostKeyChecking=yes"])
            .arg(format!("-oUserKnownHostsFile={}", known_hosts.display()))
            .arg(format!("-oHostKeyAlgorithms=^{algorithm}"))
            .arg(format!("-oCompression={compression}"))
            .args(template.as_std().get_args())
            .arg("127.0.0.1")
            .current_dir(fixture.path())
            .output()
            .await
            .unwrap();
        assert!(output.status.success(), "{}", output_text(&output));
        let known = std::fs::read_to_string(known_hosts).unwrap();
        for key in &keys {
            assert!(
                known.contains(&key.to_openssh().unwrap()),
                "{algorithm}: {}",
                output_text(&output)
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn proves_each_announced_key_once() {
    let (fixture, keys) = start();
    let mut config = russh::client::Config::default();
    config.client_id = SshId::Standard("SSH-2.0-OpenSSH_9.2".into());
    let client = log_in_with(&fixture, config).await;
    let _first = client.channel_open_session().await.unwrap();
    client.hostkeys_prove(keys.clone()).await.unwrap();
    let _second = client.channel_open_session().await.unwrap();
    let again = client.hostkeys_prove(keys).await;
    assert!(matches!(again, Err(russh::Error::RequestDenied)), "{again:?}");
}
