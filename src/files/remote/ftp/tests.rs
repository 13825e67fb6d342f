use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};

use argosy_model::catalog::ProxyProtocol;
use argosy_net::dial::Proxy;
use argosy_storage::FileType;
use proptest::prelude::*;
use rustls::RootCertStore;
use rustls::version::{TLS12, TLS13};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::TcpListener;

use super::*;
use crate::connect::unobserved;
use crate::testing::ftp::{FtpServer, Program, client_config, connector};

macro_rules! assert_fails {
    ($result:expr, $error:pat) => {{
        use RemoteError::*;
        let error = $result.err();
        assert!(matches!(error, Some($error)), "{error:?}");
    }};
}

async fn put(client: &dyn Client, path: &str, mode: WriteMode, content: &[u8]) -> Result<(), RemoteError> {
    let mut writer = client.write(path.as_bytes(), mode).await?;
    for chunk in content.chunks(100_000) {
        writer.write(Bytes::copy_from_slice(chunk)).await?;
    }
    writer.finish().await
}

async fn get(client: &dyn Client, path: &str, offset: u64) -> Result<Vec<u8>, RemoteError> {
    let mut reader = client.read(path.as_bytes(), offset).await?;
    let mut content = Vec::new();
    while let Some(chunk) = reader.next().await? {
        content.extend_from_slice(&chunk);
    }
    Ok(content)
}

async fn names(client: &dyn Client, path: &str) -> Result<Vec<String>, RemoteError> {
    let mut listing = client.list(path.as_bytes()).await?;
    let mut names = Vec::new();
    loop {
        let batch = listing.next().await?;
        if batch.is_empty() {
            names.retain(|name| name != "." && name != "..");
            names.sort();
            return Ok(names);
        }
        names.extend(
            batch
                .iter()
                .map(|entry| String::from_utf8_lossy(&entry.name).into_owned()),
        );
    }
}

/// Runs every operation, and then `rounds` of uploads and downloads, in one session.
async fn exercise(program: Program, server: &FtpServer, security: FtpSecurity, rounds: usize) {
    use WriteMode::{New, Replace, Resume};
    let client = server.connector(security).connect(&unobserved()).await.unwrap();
    let client = &*client;
    let local = server.files().join("d [1]");
    let content: Vec<u8> = (0..300_000_u32).map(|index| (index % 251) as u8).collect();

    client.create_folder(b"files/d [1]").await.unwrap();
    assert_fails!(client.create_folder(b"files/d [1]").await, Exists);
    assert!(names(client, "files/d [1]").await.unwrap().is_empty());
    assert_eq!(client.stat(b"/files/d [1]").await.unwrap().file_type, FileType::Folder);
    assert_eq!(client.stat(b".").await.unwrap().file_type, FileType::Folder);
    put(client, "files/d [1]/.part", New, &content[..1000]).await.unwrap();
    put(client, "files/d [1]/.part", Resume(1000), &content[1000..])
        .await
        .unwrap();
    assert_fails!(put(client, "files/d [1]/.part", New, b"x").await, Exists);
    put(client, "/files/d [1]/ é; *", Replace, b"").await.unwrap();
    assert_eq!(get(client, "/files/d [1]/ é; *", 0).await.unwrap(), b"");
    assert_eq!(names(client, "files/d [1]").await.unwrap(), [" é; *", ".part"]);
    assert_fails!(
        client
            .rename(b"files/d [1]/.part", "files/d [1]/ é; *".as_bytes(), false)
            .await,
        Exists
    );
    client
        .rename(b"files/d [1]/.part", b"files/d [1]/a", false)
        .await
        .unwrap();
    assert!(fs::read(local.join("a")).unwrap() == content);
    assert!(get(client, "files/d [1]/a", 299_000).await.unwrap() == content[299_000..]);
    assert_fails!(get(client, "files/none", 7).await, NotFound);
    assert!(get(client, "files/d [1]/a", 0).await.unwrap() == content);

    let time = UnixMillis(1_600_000_000_000);
    if program == Program::Proftpd {
        client.set_times(b"files/d [1]/a", time, time).await.unwrap();
    } else {
        assert_fails!(client.set_times(b"files/d [1]/a", time, time).await, Unsupported(_));
        let file = fs::File::open(local.join("a")).unwrap();
        file.set_modified(std::time::UNIX_EPOCH + Duration::from_millis(time.0 as u64))
            .unwrap();
    }
    let found = client.stat(b"files/d [1]/a").await.unwrap();
    assert_eq!(
        (found.file_type, found.size, found.modified),
        (FileType::File, Some(300_000), Some(time))
    );

    assert_fails!(client.stat(b"files/no/such/file").await, NotFound);
    assert_fails!(names(client, "files/none").await, NotFound);
    assert_fails!(client.remove(b"files/none").await, NotFound);
    assert_fails!(client.rename(b"files/none", b"files/other", true).await, NotFound);
    assert_fails!(client.create_folder(b"files/no/folder").await, NotFound);
    assert_fails!(client.remove(b"files/d [1]").await, Failed(_) | Denied(_));
    assert_fails!(client.remove_folder(b"files/d [1]").await, Failed(_));

    // libunftp runs as root, and does not follow links.
    if program != Program::Libunftp {
        assert_fails!(put(client, "files/no/file", Replace, b"x").await, NotFound);
        symlink("a", local.join("link")).unwrap();
        assert_eq!(client.stat(b"files/d [1]/link").await.unwrap().size, Some(300_000));
        client.remove(b"files/d [1]/link").await.unwrap();
        for mode in [0o000, 0o300] {
            fs::set_permissions(&local, Permissions::from_mode(mode)).unwrap();
            assert_fails!(names(client, "files/d [1]").await, Failed(_) | Denied(_));
            assert_fails!(client.stat(b"files/d [1]/unknown").await, Failed(_) | Denied(_));
        }
        fs::set_permissions(&local, Permissions::from_mode(0o755)).unwrap();
    }

    for round in 0..rounds {
        put(client, "files/d [1]/b", Replace, &content[..round]).await.unwrap();
        client.rename(b"files/d [1]/b", b"files/d [1]/a", true).await.unwrap();
        if round % 10 == 9 {
            assert_eq!(get(client, "files/d [1]/a", 0).await.unwrap(), content[..round]);
        }
    }
    client.remove(b"files/d [1]/a").await.unwrap();
    client.remove("files/d [1]/ é; *".as_bytes()).await.unwrap();
    client.remove_folder(b"files/d [1]").await.unwrap();
    client.ping().await.unwrap();
    assert!(client.is_usable() && !local.exists());

    drop(client.write(b"files/abandoned", Replace).await.unwrap());
    assert!(!client.is_usable());
    assert_fails!(client.ping().await, Unreachable(_));
}

async fn exercise_all_modes(program: Program) {
    let server = FtpServer::start(program, false);
    exercise(program, &server, FtpSecurity::Plain, 10).await;
    // By default, libunftp offers only TLS 1.2.
    let versions = if program == Program::Libunftp {
        vec![&TLS12]
    } else {
        vec![&TLS12, &TLS13]
    };
    for version in versions {
        println!("{version:?}");
        exercise(program, &server, FtpSecurity::Explicit(server.tls(version)), 50).await;
        if program != Program::Libunftp {
            let server = FtpServer::start(program, true);
            exercise(program, &server, FtpSecurity::Implicit(server.tls(version)), 10).await;
        }
    }
    let distrusting = server.connector(FtpSecurity::Explicit(client_config(RootCertStore::empty(), &TLS12)));
    assert_fails!(distrusting.connect(&unobserved()).await, Untrusted(_));
}

#[tokio::test]
#[ignore = "needs root and vsftpd"]
async fn vsftpd_with_a_pinned_certificate_from_openssl() {
    let folder = tempfile::tempdir().unwrap();
    let arguments = "req -x509 -newkey rsa:2048 -nodes -subj /CN=appliance -keyout key -out certificate";
    let mut openssl = std::process::Command::new("openssl");
    let output = openssl
        .args(arguments.split(' '))
        .current_dir(&folder)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let base = folder.path().display();
    let files = format!("rsa_cert_file={base}/certificate\nrsa_private_key_file={base}/key\n");

    for is_implicit in [false, true] {
        let server = FtpServer::start_with(Program::Vsftpd, is_implicit, &files);
        let trusting = |tls: &ClientTls| {
            let config = Arc::new(argosy_net::outbound::client_config(tls, None).unwrap());
            let tls12 = tls12_config(&config, tls);
            let security = if is_implicit {
                FtpSecurity::Implicit(config)
            } else {
                FtpSecurity::Explicit(config)
            };
            FtpConnector {
                tls12,
                ..connector(server.port, security)
            }
        };

        let presented = Arc::new(parking_lot::Mutex::new(Vec::new()));
        let recorded = presented.clone();
        let observer: Observer = Arc::new(move |step| {
            if let Step::UntrustedCertificate { fingerprint } = step {
                recorded.lock().push(fingerprint);
            }
        });
        let mut tls = ClientTls {
            ca_certificates: Some(fs::read_to_string(folder.path().join("certificate")).unwrap()),
            ..ClientTls::default()
        };
        assert_fails!(trusting(&tls).verify(&observer).await, Untrusted(_));

        tls.pinned_certificates = presented.lock().clone();
        let client = trusting(&tls).connect(&unobserved()).await.unwrap();
        for _ in 0..5 {
            put(&*client, "files/a", WriteMode::Replace, b"pinned").await.unwrap();
            assert_eq!(get(&*client, "files/a", 0).await.unwrap(), b"pinned");
        }

        tls.pinned_certificates = vec!["00".repeat(32)];
        assert_fails!(trusting(&tls).connect(&unobserved()).await, Untrusted(_));
    }
}

#[tokio::test]
#[ignore = "needs root and vsftpd"]
async fn vsftpd_with_explicit_tls() {
    let server = FtpServer::start(Program::Vsftpd, false);
    exercise(Program::Vsftpd, &server, FtpSecurity::Explicit(server.tls(&TLS13)), 10).await;
}

#[tokio::test]
#[ignore = "full: many transfers"]
async fn vsftpd_in_all_modes_full_tier() {
    exercise_all_modes(Program::Vsftpd).await;
}

#[tokio::test]
#[ignore = "full: needs ProFTPD"]
async fn proftpd_in_all_modes_full_tier() {
    exercise_all_modes(Program::Proftpd).await;
}

#[tokio::test]
#[ignore = "full: needs libunftp"]
async fn libunftp_in_all_modes_full_tier() {
    exercise_all_modes(Program::Libunftp).await;
}

/// Rules of a scripted server: the start of a command, and the reply. The first match applies. `150 DATA|REPLY` sends
/// or discards data, and then sends the final reply. An empty reply is never sent.
type Script<'a> = &'a [(&'a str, &'a str)];

const DEFAULT_SCRIPT: Script = &[
    ("greeting", "220-Hello\r\n999 more\r\n220 there"),
    ("USER", "331 Password"),
    ("PASS", "230 Welcome"),
    ("TYPE I", "200 Binary"),
    ("PWD", "257 \"/home\""),
    ("CWD /home", "250 Done"),
    ("PASV", "227 Passive (192,0,2,1,PORT)"),
    ("", "550 No"),
];

type Commands = Arc<parking_lot::Mutex<Vec<String>>>;

/// Starts a server for one session, and returns its connector and the commands that it has received.
async fn scripted(script: Script<'_>) -> (FtpConnector, Commands) {
    let rules = script.iter().chain(DEFAULT_SCRIPT);
    let rules: Vec<_> = rules
        .map(|(start, reply)| (start.to_string(), reply.to_string()))
        .collect();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let connector = connector(listener.local_addr().unwrap().port(), FtpSecurity::Plain);
    let commands = Commands::default();
    let received = commands.clone();
    tokio::spawn(async move {
        let (control, _) = listener.accept().await?;
        control.set_nodelay(true)?;
        let mut control = BufReader::new(control);
        let mut command = "greeting".to_owned();
        let mut passive = listener;
        loop {
            let mut reply = rules
                .iter()
                .find(|(start, _)| command.starts_with(start))
                .unwrap()
                .1
                .clone();
            if reply.contains("PORT") {
                passive = TcpListener::bind("127.0.0.1:0").await?;
                let [high, low] = passive.local_addr()?.port().to_be_bytes();
                reply = reply.replace("PORT", &format!("{high},{low}"));
            }
            if let Some((content, last)) = reply.strip_prefix("150 ").and_then(|rest| rest.split_once('|')) {
                control.write_all(b"150 Started\r\n").await?;
                let (mut data, _) = passive.accept().await?;
                data.write_all(content.as_bytes()).await?;
                if command.starts_with("STOR") {
                    let outcome = data.read_to_end(&mut Vec::new()).await;
                    received.lock().push(format!("complete: {}", outcome.is_ok()));
                }
                reply = last.to_owned();
            }
            if !reply.is_empty() {
                control.write_all(format!("{reply}\r\n").as_bytes()).await?;
            }
            command.clear();
            if control.read_line(&mut command).await? == 0 {
                return std::io::Result::Ok(());
            }
            received.lock().push(command.trim_end().to_owned());
        }
    });
    (connector, commands)
}

async fn scripted_client(script: Script<'_>) -> (Box<dyn Client>, Commands) {
    let (connector, commands) = scripted(script).await;
    let client = connector.connect(&unobserved()).await.unwrap();
    commands.lock().clear();
    (client, commands)
}

#[tokio::test]
async fn login_is_never_sent_without_the_configured_tls() {
    for reply in ["500 Unknown", "200 Fine", "234 Go\r\n230 Injected"] {
        let (mut connector, commands) = scripted(&[("AUTH", reply)]).await;
        connector.security = FtpSecurity::Explicit(client_config(RootCertStore::empty(), &TLS13));
        assert_fails!(connector.connect(&unobserved()).await, Untrusted(_) | Protocol(_));
        assert_eq!(*commands.lock(), ["AUTH TLS"]);
    }
}

#[tokio::test]
async fn login_sends_the_account_and_hides_secrets() {
    let script = [("PASS", "332 Account"), ("ACCT sales", "230 Welcome")];
    let (mut connector, _) = scripted(&script).await;
    connector.account = Some("sales".to_owned().into());
    connector.connect(&unobserved()).await.unwrap();
    assert_fails!(scripted(&script).await.0.connect(&unobserved()).await, LoginRefused(_));
    for reply in ["530 secret is wrong", "421 secret", "PASS secret"] {
        let (connector, _) = scripted(&[("PASS", reply)]).await;
        let error = connector.connect(&unobserved()).await.err().unwrap();
        assert!(!error.to_string().contains("secret"), "{error}");
        assert_eq!(matches!(error, RemoteError::LoginRefused(_)), reply.starts_with("530"));
    }
}

#[tokio::test]
async fn replies_and_waits_are_bounded() {
    let many_lines = "220-line\r\n".repeat(control::MAX_REPLY_BYTES / 4);
    for greeting in [&format!("220 {}", "x".repeat(9000)), &many_lines, "SSH-2.0-x", "22"] {
        let (connector, _) = scripted(&[("greeting", greeting)]).await;
        assert_fails!(connector.connect(&unobserved()).await, Protocol(_));
    }
    let (mut connector, _) = scripted(&[("greeting", "")]).await;
    connector.dialer.timeout = Duration::from_millis(50);
    assert_fails!(connector.connect(&unobserved()).await, Unreachable(_));
    let (client, _) = scripted_client(&[("DELE", "")]).await;
    assert!(
        tokio::time::timeout(Duration::from_millis(20), client.remove(b"a"))
            .await
            .is_err()
    );
    assert!(!client.is_usable());
}

#[tokio::test]
async fn names_cannot_inject_commands_or_name_another_file() {
    let (client, commands) = scripted_client(&[("DELE", "250 Done\r\n250 Again")]).await;
    for name in [
        &b"a\r\nDELE b"[..],
        b"a\nb",
        b"a\0",
        b"\xff\xf4",
        b"a ",
        b"d/..\x01",
        b"d/..\xc2\xa0",
        b"d/..\\b",
        b"",
        &[b'x'; 3000],
    ] {
        assert_fails!(client.remove(name).await, InvalidName(_));
        assert_fails!(client.rename(b"a", name, true).await, InvalidName(_));
        assert_fails!(client.write(name, WriteMode::Replace).await, InvalidName(_));
    }
    client.remove(b"~root").await.unwrap();
    // The surplus reply does not confirm the next command.
    assert_fails!(client.remove(b"b").await, Unreachable(_));
    assert_eq!(*commands.lock(), ["DELE ./~root"]);
}

#[tokio::test]
async fn transfers_succeed_only_when_confirmed() {
    for last in [
        "426 Aborted",
        "451 Error",
        "552 Quota",
        "200 Fine",
        "150 Again",
        "421 Bye",
    ] {
        let file = format!("150 part|{last}");
        let listing = format!("150 01-31-20 12:00PM 1 a\r\n|{last}");
        let stored = format!("150 |{last}");
        let script = [("RETR", &*file), ("STOR", &*stored), ("LIST", &*listing)];
        assert!(get(&*scripted_client(&script).await.0, "a", 0).await.is_err(), "{last}");
        assert!(names(&*scripted_client(&script).await.0, ".").await.is_err(), "{last}");
        let (client, commands) = scripted_client(&script).await;
        assert!(put(&*client, "a", WriteMode::Replace, b"x").await.is_err(), "{last}");
        assert_eq!(*commands.lock(), ["EPSV", "PASV", "STOR a", "complete: true"]);
    }
    let (client, commands) = scripted_client(&[("RETR", "150 whole|226 Done"), ("STOR", "150 |426 Reset")]).await;
    assert_eq!(get(&*client, "a", 0).await.unwrap(), b"whole");
    assert_fails!(get(&*client, "a", 2).await, Unsupported(_));
    drop(client.write(b"a", WriteMode::Replace).await.unwrap());
    while !commands.lock().last().unwrap().starts_with("complete") {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(commands.lock().last().unwrap(), "complete: false");
}

#[tokio::test]
async fn only_a_complete_listing_confirms_absence() {
    let other = "01-31-20 12:00PM 1 other\r\n";
    for (listing, is_absent) in [
        (format!("150 {other}|226 Done"), true),
        ("150 total 0\r\n|226 Done".into(), true),
        ("150 01-31-20 12:00PM 1 a\r\n|226 Done".into(), false),
        (format!("150 {other}|451 Error"), false),
        (format!("150 {other}unknown format\r\n|226 Done"), false),
        (format!("150 {}|226 Done", "x".repeat(9000)), false),
        ("150 |226 Transfer done (but failed to open directory).".into(), false),
        ("550 No such file or directory".into(), false),
    ] {
        let script = [
            ("LIST -a", "150 |226 Done"),
            ("LIST", &*listing),
            ("RNFR", "350 Next"),
            ("RNTO", "250 Done"),
        ];
        let (client, _) = scripted_client(&script).await;
        assert_eq!(
            client.remove(b"a").await == Err(RemoteError::NotFound),
            is_absent,
            "{listing}"
        );
        let (client, _) = scripted_client(&script).await;
        assert_eq!(client.rename(b"b", b"a", false).await.is_ok(), is_absent, "{listing}");
    }
}

#[tokio::test]
async fn data_connections_go_through_the_proxy_to_the_same_host() {
    let (mut connector, _) = scripted(&[("RETR", "150 content|226 Done")]).await;
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = proxy.local_addr().unwrap().port();
    connector.dialer.proxy = Some(Proxy {
        protocol: ProxyProtocol::Http,
        host: "127.0.0.1".into(),
        port,
        login: None,
    });
    connector.host = "partner.invalid".into();
    tokio::spawn(async move {
        while let Ok((client, _)) = proxy.accept().await {
            let mut client = BufReader::new(client);
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                assert_ne!(client.read_line(&mut head).await.unwrap(), 0);
            }
            let port = head
                .strip_prefix("CONNECT partner.invalid:")
                .unwrap()
                .split(' ')
                .next()
                .unwrap();
            let mut server = tokio::net::TcpStream::connect(format!("127.0.0.1:{port}"))
                .await
                .unwrap();
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
        }
    });
    let client = connector.connect(&unobserved()).await.unwrap();
    assert_eq!(get(&*client, "a", 0).await.unwrap(), b"content");
}

#[test]
fn listing_lines_and_values_are_parsed() {
    use FileType::{File, Folder, Link};
    let now = UnixMillis::from_rfc3339("2025-01-10T00:00:00Z").unwrap();
    for (line, name, file_type, size, time) in [
        (
            "-rw-r--r-- 1 0 0  12 Jan 11 08:30  a -> b",
            " a -> b",
            File,
            Some(12),
            "2025-01-11T08:30",
        ),
        (
            "-rw-r--r--+ 1 me 12 Feb 29 08:30 May 1 2020",
            "May 1 2020",
            File,
            Some(12),
            "2024-02-29T08:30",
        ),
        (
            "drwxr-xr-x 2 a Domain Users 0 Jan  1  2020 d",
            "d",
            Folder,
            Some(0),
            "2020-01-01T00:00",
        ),
        (
            "lrwxrwxrwx 1 0 0 1 Dec 31 23:59 l -> t",
            "l",
            Link,
            Some(1),
            "2024-12-31T23:59",
        ),
        (
            "01-31-20  12:05AM       <DIR>          a b",
            "a b",
            Folder,
            None,
            "2020-01-31T00:05",
        ),
        (
            "01-31-2020  01:05PM     7 a b",
            "a b",
            File,
            Some(7),
            "2020-01-31T13:05",
        ),
        (
            "Type=File;Size=7;Modify=20200131130500.123; a; b",
            "a; b",
            File,
            Some(7),
            "2020-01-31T13:05",
        ),
        (
            "type=cdir;size=-1;modify=20200131130500; /in",
            ".",
            Folder,
            None,
            "2020-01-31T13:05",
        ),
    ] {
        let entry = parse::facts(line.as_bytes()).or_else(|| parse::list_line(line.as_bytes(), now));
        let RemoteEntry {
            name: parsed,
            attributes,
        } = entry.expect(line);
        let time = UnixMillis::from_rfc3339(&format!("{time}:00Z")).ok();
        assert_eq!(parsed, name);
        assert_eq!(
            (attributes.file_type, attributes.size, attributes.modified),
            (file_type, size, time),
            "{line}"
        );
    }
    assert_eq!(parse::extended_port(b"Extended (mode) (!!!6446!)"), Some(6446));
    assert_eq!(parse::extended_port(b"(|||65536|)"), None);
    assert_eq!(parse::passive_port(b"=10,0,0,1,4, 1."), Some(1025));
    assert_eq!(parse::passive_port(b"(10,0,0,1,256,1)"), None);
    assert_eq!(parse::quoted_path(b"\"/a\"\"b\" is \"current\"").unwrap(), b"/a\"b");
}

proptest! {
    #[test]
    fn parsers_do_not_panic(line in "(-rw-r--r-- |type=file;|modify=|Feb |29 |99:99 |01-31-20 |[0-9]{1,20}|[ ;,|(\"é]){0,12}") {
        let line = line.as_bytes();
        let _ = (parse::facts(line), parse::list_line(line, UnixMillis(0)), parse::quoted_path(line));
        let _ = (parse::extended_port(line), parse::passive_port(line));
    }
}

/// The input is read both as the lines of a listing and as replies.
#[test]
fn fuzz_ftp_listings() {
    let runtime = argosy_fuzz::runtime();
    argosy_fuzz::run("ftp_listings", |input| {
        let now = argosy_model::clock::UnixMillis(1_798_000_000_000);
        for line in input.split(|byte| *byte == b'\n') {
            for entry in parse::facts(line).into_iter().chain(parse::list_line(line, now)) {
                assert!(entry.name.len() <= line.len());
            }
        }
        let stream = tokio::io::join(std::io::Cursor::new(input.to_vec()), tokio::io::sink());
        let mut control = control::Control::new(Box::new(stream), Duration::from_secs(60));
        while let Ok(reply) = runtime.block_on(control.reply()) {
            assert!(!reply.message().contains(char::is_control), "{:?}", reply.message());
            let _ = (parse::extended_port(&reply.text), parse::passive_port(&reply.text));
            let _ = (
                parse::quoted_path(&reply.text),
                parse::time_value(&reply.text),
                reply.error(),
            );
        }
    });
}
