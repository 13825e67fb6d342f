//! Tests the client against Samba.

use std::fs;
use std::process::Command as Program;
use std::sync::atomic::{AtomicBool, Ordering};

use argosy_model::catalog::SmbStorage;
use argosy_net::dial::{self, AddressPolicy, Dialer};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;
use crate::client::{Connector, Step};
use crate::connect::unobserved;
use crate::testing::smb::Samba;

const SECRET: &[u8] = b"the content of a file";

fn connector(server: &Samba) -> SmbConnector {
    let mut spec = SmbStorage {
        host: "127.0.0.1".parse().unwrap(),
        port: Some(server.address.port()),
        share: Samba::SHARE.to_owned(),
        ..SmbStorage::default()
    };
    spec.remote.username = Some(Samba::USER.to_owned());

    let dialer = Dialer {
        gateways: Vec::new(),
        proxy: None,
        timeout: Duration::from_secs(30),
        policy: AddressPolicy::Any,
    };
    SmbConnector {
        spec,
        dialer,
        password: Samba::PASSWORD.to_owned().into(),
    }
}

async fn connect(connector: &SmbConnector) -> SmbClient {
    SmbClient(connector.open_share(&unobserved()).await.unwrap())
}

async fn put(client: &dyn Client, path: &str, mode: WriteMode, data: &[u8]) -> Result<(), RemoteError> {
    let mut writer = client.write(path.as_bytes(), mode).await?;
    writer.write(data.to_vec().into()).await?;
    writer.finish().await
}

async fn get(client: &dyn Client, path: &str, offset: u64) -> Result<Vec<u8>, RemoteError> {
    let mut reader = client.read(path.as_bytes(), offset).await?;
    let mut content = Vec::new();
    while let Some(data) = reader.next().await? {
        content.extend_from_slice(&data);
    }
    Ok(content)
}

/// Sends the connection through a relay that alters [`SECRET`] in responses. The result tells whether it has.
async fn tamper(connector: &mut SmbConnector, server: &Samba) -> Arc<AtomicBool> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    connector.spec.port = Some(listener.local_addr().unwrap().port());
    let (mut responses, mut to_server) = dial::connect(server.address).await.unwrap().into_split();

    let has_altered = Arc::new(AtomicBool::new(false));
    let flag = has_altered.clone();
    tokio::spawn(async move {
        let (mut requests, mut to_client) = listener.accept().await.unwrap().0.into_split();
        tokio::spawn(async move { tokio::io::copy(&mut requests, &mut to_server).await });

        while let Ok(length) = responses.read_u32().await {
            let mut message = vec![0; length as usize];
            responses.read_exact(&mut message).await.unwrap();
            if let Some(start) = message.windows(SECRET.len()).position(|part| part == SECRET) {
                message[start] ^= 1;
                flag.store(true, Ordering::Relaxed);
            }
            let _ = to_client
                .write_all(&[&length.to_be_bytes(), &message[..]].concat())
                .await;
        }
    });
    has_altered
}

#[tokio::test]
#[ignore = "needs Samba"]
async fn every_dialect_is_encrypted_if_the_server_can_and_else_signed() {
    for (dialect, encryption) in [
        ("SMB2_10", "default"),
        ("SMB3_00", "default"),
        ("SMB3_02", "default"),
        ("SMB3_11", "default"),
        ("SMB3_02", "off"),
        ("SMB3_11", "off"),
    ] {
        let settings =
            format!("server signing = auto\nserver max protocol = {dialect}\nserver smb encrypt = {encryption}");
        let server = Samba::start_with(&settings);
        let mut connector = connector(&server);

        let has_altered = tamper(&mut connector, &server).await;
        let client = connect(&connector).await;
        put(&client, "a", WriteMode::New, SECRET).await.unwrap();
        let read = get(&client, "a", 0).await;

        if dialect != "SMB2_10" && encryption == "default" {
            assert_eq!(read.unwrap(), SECRET);
            assert!(!has_altered.load(Ordering::Relaxed), "{dialect}");
            continue;
        }
        assert!(matches!(read, Err(RemoteError::Protocol(_))), "{dialect}");
        assert!(!client.is_usable());

        connector.spec.require_encryption = true;
        tamper(&mut connector, &server).await;
        let connected = connector.connect(&unobserved()).await;
        assert!(matches!(connected, Err(RemoteError::Settings(_))), "{dialect}");
    }
}

#[tokio::test]
#[ignore = "needs Samba"]
async fn server_or_share_can_require_encryption() {
    for place in ["", "[files]", "server max protocol = SMB3_02"] {
        let server = Samba::start_with(&format!("{place}\nsmb encrypt = required"));
        let last = Arc::new(Mutex::new(None));
        let noted = last.clone();
        let observer: crate::client::Observer = Arc::new(move |step| *noted.lock() = Some(step));

        let client = connector(&server).connect(&observer).await.unwrap();
        assert_eq!(*last.lock(), Some(Step::LoggedIn("NTLMv2, encrypted")));

        put(&*client, "a", WriteMode::New, SECRET).await.unwrap();
        assert_eq!(get(&*client, "a", 0).await.unwrap(), SECRET);
        client.ping().await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs Samba"]
async fn login_never_falls_back() {
    let server = Samba::start_with("map to guest = bad user\nguest ok = yes\nserver signing = auto\nsmb encrypt = off");
    let refusal = async |change: fn(&mut SmbConnector)| {
        let mut connector = connector(&server);
        change(&mut connector);
        connector.connect(&unobserved()).await.err().unwrap()
    };

    assert!(refusal(|it| it.password.push('x')).await.is_refused_login());
    assert!(
        refusal(|it| it.spec.remote.username = Some("stranger".into()))
            .await
            .is_refused_login()
    );

    for error in [
        refusal(|it| it.spec.remote.username = Some("CORP\\Guest".into())).await,
        refusal(|it| it.spec.remote.username = Some("CORP\\".into())).await,
        refusal(|it| it.spec.share.push('x')).await,
        refusal(|it| it.spec.require_encryption = true).await,
        refusal(|it| it.dialer.policy = AddressPolicy::Public).await,
    ] {
        assert!(matches!(error, RemoteError::Settings(_)), "{error}");
    }
}

#[tokio::test]
#[ignore = "needs Samba"]
async fn files_are_resumed_listed_and_removed_beside_a_dfs_link() {
    let server = Samba::start_with("[files]\nmsdfs root = yes");
    let client = connect(&connector(&server)).await;
    let data = Vec::from_iter(0..251).repeat(5000);

    client.create_folder(b"d").await.unwrap();
    put(&client, "a", WriteMode::New, &data[..1000]).await.unwrap();
    assert_eq!(put(&client, "A", WriteMode::New, b"").await, Err(RemoteError::Exists));
    put(&client, "a", WriteMode::Resume(900), &data[900..]).await.unwrap();
    client.rename(b"a", b"d/a", false).await.unwrap();
    for offset in [7, data.len()] {
        assert!(get(&client, "d/a", offset as u64).await.unwrap() == data[offset..]);
    }

    let time = UnixMillis(1_600_000_000_123);
    client.set_times(b"d/a", time, time).await.unwrap();
    assert_eq!(client.stat(b"/D/A").await.unwrap().modified, Some(time));

    for number in 0..700 {
        fs::write(server.root().join(format!("d/{number:040}")), "").unwrap();
    }
    let mut listing = client.list(b"d").await.unwrap();
    let mut count = 0;
    while let batch @ [_, ..] = &listing.next().await.unwrap()[..] {
        count += batch
            .iter()
            .filter(|entry| entry.attributes.file_type == FileType::File)
            .count();
    }
    assert_eq!(count, 701);

    assert!(client.remove_folder(b"d").await.is_err() && client.remove(b"d").await.is_err());
    client.remove(b"d/a").await.unwrap();
    assert_eq!(get(&client, "d/a", 0).await, Err(RemoteError::NotFound));

    std::os::unix::fs::symlink("msdfs:other\\share", server.root().join("link")).unwrap();
    assert!(matches!(client.stat(b"link/a").await, Err(RemoteError::Unsupported(_))));
}

#[tokio::test]
#[ignore = "needs Samba"]
async fn file_that_is_open_for_writing_is_left_alone() {
    let server = Samba::start();
    let client = connect(&connector(&server)).await;
    put(&client, "a", WriteMode::New, SECRET).await.unwrap();
    put(&client, "b", WriteMode::New, b"").await.unwrap();

    // The program allows others everything, so only our own share mode protects the file.
    let program = connect(&connector(&server)).await.0;
    let mut opening = program.opening("a", FileAccessMask::FILE_WRITE_DATA, 0);
    opening.share_access.0 |= ShareAccess::FILE_SHARE_WRITE;
    let file = program.open(&opening).await.unwrap();

    assert_eq!(get(&client, "a", 0).await, Err(RemoteError::InUse));
    assert_eq!(client.remove(b"a").await, Err(RemoteError::InUse));
    assert_eq!(client.rename(b"a", b"c", false).await, Err(RemoteError::InUse));
    assert_eq!(client.rename(b"b", b"a", true).await, Err(RemoteError::InUse));
    client.stat(b"a").await.unwrap();

    file.close().await.unwrap();
    assert_eq!(get(&client, "a", 0).await.unwrap(), SECRET);
}

#[tokio::test]
#[ignore = "needs Samba"]
async fn read_only_file_can_be_removed() {
    let server = Samba::start_with("store dos attributes = yes");
    let client = connect(&connector(&server)).await;
    put(&client, "a", WriteMode::New, SECRET).await.unwrap();

    let mut program = server.client();
    std::io::Write::write_all(program.stdin.as_mut().unwrap(), b"setmode a +r\n").unwrap();
    program.wait_with_output().unwrap();
    assert!(put(&client, "a", WriteMode::Replace, b"").await.is_err());

    client.remove(b"a").await.unwrap();
    assert!(!client.exists("a").await.unwrap());
}

#[tokio::test]
#[ignore = "needs Samba"]
async fn aliases_and_unfit_names_are_refused() {
    let server = Samba::start_with("mangled names = yes");
    let client = connect(&connector(&server)).await;
    client.create_folder(b"confidential").await.unwrap();

    let mut program = server.client();
    std::io::Write::write_all(program.stdin.as_mut().unwrap(), b"altname confidential\n").unwrap();
    let output = String::from_utf8(program.wait_with_output().unwrap().stdout).unwrap();
    let short = output.split_whitespace().find(|word| word.contains('~')).unwrap();
    assert!(client.exists(short).await.unwrap());

    let below = format!("{short}/a");
    for name in [
        &below,
        "a.",
        "a ",
        "a:b",
        "a::$DATA",
        "confidential\\a",
        "../a",
        "a?",
        "a\n",
        "a\u{F029}",
        "NUL",
    ] {
        let result = put(&client, name, WriteMode::Replace, b"").await;
        assert!(matches!(result, Err(RemoteError::InvalidName(_))), "{name}: {result:?}");
    }

    put(&client, "REAL~1.TXT", WriteMode::New, SECRET).await.unwrap();
    assert_eq!(get(&client, "real~1.txt", 0).await.unwrap(), SECRET);
}

#[tokio::test]
#[ignore = "needs Samba"]
async fn full_share_and_restart_fail_an_upload() {
    let mut server = Samba::start();
    let client = connect(&connector(&server)).await;

    let small = server.root().join("small");
    fs::create_dir(&small).unwrap();
    let mount = Program::new("mount")
        .args(["-t", "tmpfs", "-o", "size=64k", "tmpfs"])
        .arg(&small)
        .status();
    assert!(mount.unwrap().success());
    let result = put(&client, "small/a", WriteMode::New, &vec![1; 100_000]).await;
    Program::new("umount").arg("--lazy").arg(&small).status().unwrap();
    assert_eq!(result, Err(RemoteError::Full));

    let writer = client.write(b"a", WriteMode::New).await.unwrap();
    server.restart();
    assert!(matches!(writer.finish().await, Err(RemoteError::Unreachable(_))));
    assert!(!client.is_usable());
}
