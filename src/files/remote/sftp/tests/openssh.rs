//! Tests against OpenSSH.

use std::fs;

use super::*;
use crate::testing::sftp::Sshd;

/// Connects, and returns the steps after the TCP connection.
async fn steps(connector: &SftpConnector) -> (Result<(), RemoteError>, Vec<Step>) {
    let steps = Arc::new(Mutex::new(Vec::new()));
    let recorded = steps.clone();
    let observer: Observer = Arc::new(move |step| recorded.lock().push(step));
    let result = connector.connect(&observer).await.map(drop);
    let steps = steps.lock().split_off(2);
    (result, steps)
}

async fn log_in(server: &Sshd) -> Box<dyn Client> {
    let spec = spec(server.address.port(), &server.host_key("ed25519"));
    connector(&spec, Some(Sshd::PASSWORD), None)
        .connect(&unobserved())
        .await
        .unwrap()
}

#[tokio::test]
#[ignore = "needs sshd"]
async fn finds_the_pinned_host_key_and_sends_nothing_to_another() {
    let server = Sshd::start();
    let pinned = |pin: &str| connector(&spec(server.address.port(), pin), Some(Sshd::PASSWORD), None);
    let host_key = |key_type, algorithm: &str, trusted| Step::HostKey {
        algorithm: algorithm.to_owned(),
        fingerprint: server.fingerprint(key_type),
        trusted,
    };
    let expected = vec![
        host_key("ecdsa", "ecdsa-sha2-nistp256", true),
        Step::Banner(Sshd::BANNER.to_owned()),
        Step::LoggedIn("password"),
    ];
    // A public key tells its type. For a fingerprint, the type is searched once.
    let by_key = pinned(&server.host_key("ecdsa"));
    let by_fingerprint = pinned(&server.fingerprint("ecdsa"));
    for (connector, connections) in [(&by_key, 1), (&by_fingerprint, 3), (&by_fingerprint, 4)] {
        assert_eq!(steps(connector).await, (Ok(()), expected.clone()));
        assert_eq!(server.connections(), connections);
    }

    let stale = pinned(&server.fingerprint("ed25519"));
    let mut unpinned = spec(server.address.port(), "");
    unpinned.host_keys.clear();
    server.replace_host_keys();
    for connector in [stale, connector(&unpinned, Some(Sshd::PASSWORD), None)] {
        let (result, steps) = steps(&connector).await;
        assert!(matches!(result, Err(RemoteError::Untrusted(_))), "{result:?}");
        assert_eq!(steps, [host_key("ed25519", "ssh-ed25519", false)]);
    }
    server.disconnect();
    assert_eq!(server.log().matches("password for").count(), 3);
}

#[tokio::test]
#[ignore = "needs sshd"]
async fn logs_in_with_each_method_and_tries_a_password_once() {
    let server = Sshd::start();
    let spec = spec(server.address.port(), &server.fingerprint("ed25519"));
    let right = Some(Sshd::PASSWORD);
    for (options, password, key_type, method) in [
        ("", None, Some("rsa"), Some("publickey")),
        ("PasswordAuthentication no", right, None, Some("keyboard-interactive")),
        (
            "AuthenticationMethods password,publickey",
            right,
            Some("ed25519"),
            Some("publickey"),
        ),
        ("AuthenticationMethods publickey,password", None, Some("ecdsa"), None),
        ("", Some("wrong"), None, None),
    ] {
        server.configure(options, &[]);
        let key = key_type.map(|key_type| server.client_key(key_type));
        let (result, steps) = steps(&connector(&spec, password, key.as_deref())).await;
        match method {
            Some(method) => assert_eq!((result, steps.last()), (Ok(()), Some(&Step::LoggedIn(method)))),
            None => assert!(matches!(result, Err(RemoteError::LoginRefused(_))), "{result:?}"),
        }
    }
    server.disconnect();
    let log = server.log();
    assert_eq!(
        log.matches("Failed password").count() + log.matches("Failed keyboard").count(),
        1
    );
}

#[tokio::test]
#[ignore = "needs sshd"]
async fn transfers_lists_and_renames() {
    let server = Sshd::start();
    server.configure("RekeyLimit 4M", &[]);
    let client = log_in(&server).await;
    let home = server.home();
    let client = &*client;
    let name = b"in/\xff\n.bin";
    client.create_folder(b"in").await.unwrap();
    assert_eq!(client.create_folder(b"in").await, Err(RemoteError::Exists));
    for length in [10 << 20, 0, 1, 255 * 1024, 1_000_001] {
        let data = content(length);
        upload(client, name, WriteMode::Replace, &data).await.unwrap();
        assert!(download(client, name, 0).await.unwrap() == data, "{length}");
    }
    upload(client, name, WriteMode::Resume(1_000_001), b"end")
        .await
        .unwrap();
    assert_eq!(download(client, name, 1_000_001).await.unwrap(), b"end");
    assert_eq!(download(client, name, 2_000_000).await.unwrap(), b"");
    assert_eq!(
        upload(client, name, WriteMode::New, b"").await,
        Err(RemoteError::Exists)
    );
    assert_eq!(download(client, b"missing", 0).await, Err(RemoteError::NotFound));
    assert!(download(client, b"in", 0).await.is_err());
    // An abandoned download leaves the connection usable.
    client.read(name, 0).await.unwrap().next().await.unwrap();

    let time = UnixMillis(1_700_000_000_000);
    client.set_times(name, UnixMillis(0), time).await.unwrap();
    let stat = client.stat(name).await.unwrap();
    assert_eq!(
        (stat.file_type, stat.size, stat.modified),
        (FileType::File, Some(1_000_004), Some(time))
    );
    for number in 0..350 {
        fs::write(home.join(format!("in/{number}")), "").unwrap();
    }
    let entries = list(client, b"in").await.unwrap();
    assert_eq!(entries.len(), 353);
    assert!(
        entries
            .iter()
            .any(|entry| entry.name == name[3..] && entry.attributes == stat)
    );

    fs::write(home.join("old"), "old").unwrap();
    assert_eq!(client.rename(name, b"old", false).await, Err(RemoteError::Exists));
    client.rename(name, b"new", false).await.unwrap();
    assert_eq!(client.rename(name, b"old", true).await, Err(RemoteError::NotFound));
    client.rename(b"new", b"old", true).await.unwrap();
    assert_eq!(fs::read(home.join("old")).unwrap()[..1_000_001], content(1_000_001));
    client.remove(b"old").await.unwrap();
    assert_eq!(client.stat(b"old").await, Err(RemoteError::NotFound));
    assert!(client.remove(b"in").await.is_err() && client.remove_folder(b"in").await.is_err());
    client.ping().await.unwrap();

    let full = upload(client, b"/dev/full", WriteMode::Resume(0), b"data").await;
    assert!(matches!(full, Err(RemoteError::Failed(_))), "{full:?}");
}

#[tokio::test]
#[ignore = "needs sshd"]
async fn works_with_denied_requests() {
    let server = Sshd::start();
    server.configure("", &["stat", "setstat", "realpath", "posix-rename", "fsync", "limits"]);
    let client = log_in(&server).await;
    let home = server.home();
    let data = content(100_000);
    upload(&*client, b"new", WriteMode::New, &data).await.unwrap();
    assert!(download(&*client, b"new", 0).await.unwrap() == data);
    assert!(matches!(client.stat(b"missing").await, Err(RemoteError::Denied(_))));
    client.ping().await.unwrap();

    fs::write(home.join("old"), "old").unwrap();
    assert_eq!(client.rename(b"new", b"old", true).await, Err(RemoteError::Exists));
    client.remove(b"old").await.unwrap();
    client.rename(b"new", b"old", true).await.unwrap();
    assert!(fs::read(home.join("old")).unwrap() == data);
    assert_eq!(fs::read_dir(home).unwrap().count(), 1);

    server.disconnect();
    assert!(matches!(client.ping().await, Err(RemoteError::Unreachable(_))));
    assert!(!client.is_usable());
}

#[tokio::test]
#[ignore = "needs sshd"]
async fn sha1_and_cbc_need_legacy_algorithms() {
    let server = Sshd::start();
    let mut spec = spec(server.address.port(), &server.host_key("ed25519"));
    let data = content(100_000);
    for options in [
        "KexAlgorithms diffie-hellman-group14-sha1",
        "KexAlgorithms diffie-hellman-group-exchange-sha1",
        "Ciphers aes128-cbc",
        "Ciphers aes128-ctr\nMACs hmac-sha1",
    ] {
        server.configure(options, &[]);

        spec.legacy_algorithms = false;
        let (refused, _) = steps(&connector(&spec, Some(Sshd::PASSWORD), None)).await;
        let Err(RemoteError::Protocol(message)) = refused else {
            panic!("{options}: {refused:?}");
        };
        assert!(message.hint.unwrap().contains("`legacy_algorithms`"), "{options}");

        spec.legacy_algorithms = true;
        let legacy = connector(&spec, Some(Sshd::PASSWORD), None);
        let client = legacy.connect(&unobserved()).await.unwrap();
        upload(&*client, b"file", WriteMode::Replace, &data).await.unwrap();
        assert!(download(&*client, b"file", 0).await.unwrap() == data, "{options}");
    }
}
