//! Tests that run the OpenSSH and russh clients against a service on an ephemeral port.

mod announcements;
mod high_latency;
mod scp;

use std::path::Path;
use std::process::{Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use argosy_auth::{Authenticator, AuthenticatorDeps, HostIdentity};
use argosy_crypto::host_key::{HostKeyAlgorithm, KeyPair, generate_host_key};
use argosy_events::Journal;
use argosy_model::catalog::testing::object;
use argosy_model::catalog::{Account, AllowList, AuthorizedKey, Mount, Storage, View, ViewSource};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::path::VirtualPath;
use argosy_model::units::TimeSpan;
use argosy_net::{Listener, ListenerContext};
use argosy_session::{CloseReason, Registry};
use argosy_vfs::Vfs;
use parking_lot::Mutex;
use russh::keys::key::safe_rng;
use russh::keys::ssh_key::certificate::Builder;
use russh::keys::{Certificate, PrivateKey, PrivateKeyWithHashAlg};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::Command;

use super::*;

struct Fixture {
    folder: TempDir,
    registry: Arc<Registry>,
    journal: Journal,
    listener: Option<Listener>,
    port: u16,
    view: Arc<Mutex<Arc<View>>>,
    /// Simulates a full disk when set.
    disk_full: Arc<AtomicBool>,
}

fn name(text: &str) -> Name {
    Name::parse(text).unwrap()
}

fn account(key: String) -> Account {
    Account {
        enabled: true,
        expires_at: None,
        password: None,
        keys: vec![AuthorizedKey {
            key,
            comment: String::new(),
            expires_at: None,
        }],
        home: Some(Mount {
            path: VirtualPath::root(),
            storage: name("disk").into(),
            folder: VirtualPath::root(),
            scanner: None,
            after_download: Default::default(),
            grants: vec![argosy_model::catalog::Grant::full_access()],
            quota: Default::default(),
        }),
        mounts: Vec::new(),
        allowed_networks: AllowList::Any,
        max_sessions: Some(1),
        ..Account::default()
    }
}

impl Fixture {
    /// Starts a service with the account `alice`. Her private key is in the file `key`, and the storage root is
    /// `files`.
    fn new() -> Self {
        Self::with(|_| ())
    }

    /// Like `new`, but lets `configure` modify the service before it starts.
    fn with(configure: impl FnOnce(&mut SshService)) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let KeyPair { public, private, .. } = generate_host_key(HostKeyAlgorithm::Ed25519).unwrap();
        let key = folder.path().join("key");
        std::fs::write(&key, private.as_bytes()).unwrap();
        std::fs::set_permissions(&key, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
        std::fs::create_dir(folder.path().join("files")).unwrap();
        let storage = Storage::in_folder(folder.path().join("files"));
        let mut view = View::default();
        view.storages.insert(name("disk"), object("disk", storage));
        view.accounts.insert(name("alice"), object("alice", account(public)));
        view.services
            .insert(name("sftp"), object("sftp", Service::sftp(1, Vec::new())));
        let view = Arc::new(Mutex::new(Arc::new(view)));
        let views: ViewSource = {
            let view = view.clone();
            Arc::new(move || view.lock().clone())
        };
        let disk_full = Arc::new(AtomicBool::new(false));
        let is_full = {
            let disk_full = disk_full.clone();
            move || disk_full.load(Ordering::SeqCst)
        };
        let host_key = generate_host_key(HostKeyAlgorithm::Ed25519).unwrap().private;
        let host_keys = Arc::new(HostKeys {
            presented: vec![Arc::new(HostIdentity::parse(&host_key, None).unwrap())],
            announced: Vec::new(),
        });
        let registry = Arc::new(Registry::default());
        let journal = Journal::default();
        let clock = Clock::system();
        let locks = argosy_protocol_core::locks::testing::InMemory::new(clock.clone());
        let node = ServiceContext {
            gateway: None,
            name: "node-1".to_owned(),
            views: views.clone(),
            registry: registry.clone(),
            vfs: Vfs::with_full_disk(views.clone(), clock.clone(), journal.clone(), is_full),
            journal: journal.clone(),
            clock: clock.clone(),
            authenticator: Authenticator::new(AuthenticatorDeps::with_views(views, clock)).unwrap(),
            secret: Arc::new(|_| Some(zeroize::Zeroizing::new([7; 32]))),
            locks: locks.clone(),
            sign_outs: locks,
            account_sessions: Arc::new(argosy_protocol_core::account_sessions::testing::LocalSessions(
                registry.clone(),
            )),
            timeouts: Default::default(),
        };
        let mut service = SshService::new(name("sftp"), node, Arc::default(), Arc::new(move || host_keys.clone()));
        configure(Arc::get_mut(&mut service).unwrap());
        let address = "127.0.0.1:0".parse().unwrap();
        let listener = Listener::open(
            address,
            name("sftp"),
            service,
            ListenerContext::standalone(journal.clone()),
        )
        .unwrap();
        Self {
            folder,
            registry,
            journal,
            port: listener.local_addr().port(),
            listener: Some(listener),
            view,
            disk_full,
        }
    }

    /// Modifies the view and increments its revision.
    fn update_view(&self, change: impl FnOnce(&mut View)) {
        let mut current = self.view.lock();
        let mut view = View::clone(&current);
        view.revision += 1;
        change(&mut view);
        *current = Arc::new(view);
    }

    /// Waits until `condition` is true. Panics after 60 seconds.
    async fn wait_until(&self, description: &str, condition: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !condition(self) {
            assert!(Instant::now() < deadline, "timed out waiting until: {description}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Returns the number of failed logins per method.
    fn failed_logins(&self) -> Vec<(&'static str, u64)> {
        let logins = self.journal.counters().counts().logins.into_iter();
        let failed = logins.filter(|((_, result), _)| *result == "failed");
        failed.map(|((method, _), count)| (method, count)).collect()
    }

    fn path(&self) -> &Path {
        self.folder.path()
    }

    /// Builds an OpenSSH client command with the options needed to reach the service.
    fn client(&self, program: &str, user: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.path()).stdin(Stdio::null()).kill_on_drop(true);
        command.args(["-F", "/dev/null", "-i", "key"]);
        for option in [
            "BatchMode=yes",
            "IdentitiesOnly=yes",
            "StrictHostKeyChecking=no",
            "UserKnownHostsFile=/dev/null",
            "LogLevel=ERROR",
            &format!("User={user}"),
            &format!("Port={}", self.port),
        ] {
            command.args(["-o", option]);
        }
        command
    }

    /// Runs `commands` with `sftp` in batch mode.
    async fn batch(&self, user: &str, commands: &str) -> Output {
        std::fs::write(self.path().join("batch"), commands).unwrap();
        self.client("sftp", user)
            .args(["-b", "batch", "127.0.0.1"])
            .output()
            .await
            .unwrap()
    }
}

fn output_text(output: &Output) -> String {
    let all = [&output.stdout[..], &output.stderr[..]].concat();
    format!("{} {}", output.status, String::from_utf8_lossy(&all))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs OpenSSH"]
async fn sftp_upload_list_and_download() {
    let fixture = Fixture::new();
    let content: Vec<u8> = (0..20_000_003_u32)
        .map(|number| (number.wrapping_mul(2_654_435_761) >> 24) as u8)
        .collect();
    std::fs::write(fixture.path().join("there"), &content).unwrap();
    let output = fixture
        .batch("alice", "put there f\nls -l\nmkdir d\nrename f d/g\nget d/g back\n")
        .await;
    assert!(output.status.success(), "{}", output_text(&output));
    assert!(output_text(&output).contains("20000003"), "{}", output_text(&output));
    assert!(std::fs::read(fixture.path().join("back")).unwrap() == content);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs OpenSSH"]
async fn unknown_user_and_wrong_key_fail_identically() {
    let fixture = Fixture::new();
    let unknown = output_text(&fixture.batch("bob", "ls\n").await);
    let wrong_key = generate_host_key(HostKeyAlgorithm::Ed25519).unwrap().private;
    std::fs::write(fixture.path().join("key"), wrong_key.as_bytes()).unwrap();
    let wrong_key = output_text(&fixture.batch("alice", "ls\n").await);
    assert!(unknown.contains("Permission denied"), "{unknown}");
    assert_eq!(unknown.replace("bob", "alice"), wrong_key);
    assert_eq!(fixture.registry.count(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn untrusted_proxy_header_is_counted_once() {
    let mut fixture = Fixture::new();
    let mut stream = TcpStream::connect(("127.0.0.1", fixture.port)).await.unwrap();
    let header = b"PROXY TCP4 192.0.2.7 198.51.100.9 5000 22\r\n";
    stream.write_all(header).await.unwrap();
    let _ = stream.read_to_end(&mut Vec::new()).await;
    fixture.listener.take().unwrap().stop().await.closed().await;
    assert_eq!(fixture.journal.counters().counts().connections_rejected, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs OpenSSH"]
async fn rejects_unknown_command_and_shell_with_message() {
    let fixture = Fixture::new();
    for (command, status) in [(&["127.0.0.1", "ls"][..], 127), (&["127.0.0.1"], 1)] {
        let output = fixture.client("ssh", "alice").args(command).output().await.unwrap();
        assert_eq!(output.status.code(), Some(status), "{}", output_text(&output));
        assert!(
            output_text(&output).contains("offers SFTP, scp, md5sum"),
            "{}",
            output_text(&output)
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn closes_connection_that_does_not_log_in() {
    let fixture = Fixture::with(|service| service.node.timeouts.login = Duration::from_millis(200));
    for sent in ["", "SSH-2.0-silent\r\n"] {
        let mut stream = TcpStream::connect(("127.0.0.1", fixture.port)).await.unwrap();
        // On a busy machine the login deadline may already have passed.
        let _ = stream.write_all(sent.as_bytes()).await;
        let ended = tokio::time::timeout(Duration::from_secs(50), stream.read_to_end(&mut Vec::new())).await;
        assert!(ended.is_ok(), "the connection stayed open after sending {sent:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scp_mode_of_winscp_is_advised_to_use_sftp() {
    let fixture = Fixture::new();
    let mut config = russh::client::Config::default();
    config.client_id = SshId::Standard("SSH-2.0-WinSCP_release_6.5".into());
    let client = log_in_with(&fixture, config).await;
    let mut channel = client.channel_open_session().await.unwrap();
    channel.request_shell(true).await.unwrap();
    let mut stderr = String::new();
    let mut status = None;
    while let Some(message) = channel.wait().await {
        match message {
            russh::ChannelMsg::ExtendedData { data, .. } => stderr.push_str(&String::from_utf8_lossy(&data)),
            russh::ChannelMsg::ExitStatus { exit_status } => status = Some(exit_status),
            _ => {}
        }
    }
    assert_eq!(status, Some(1));
    assert!(
        stderr.contains("set the file protocol of this site to SFTP"),
        "{stderr}"
    );
}

#[test]
fn inactivity_timeout_requires_timely_keepalives() {
    for (idle, keepalive, expected) in [(60, 15, Some(65)), (60, 0, None), (60, 300, None), (0, 15, None)] {
        let mut service = Service::sftp(22, Vec::new());
        service.idle_timeout = TimeSpan::secs(idle);
        service.keepalive = TimeSpan::secs(keepalive);
        let expected = expected.map(Duration::from_secs);
        assert_eq!(base_config(&service).inactivity_timeout, expected, "{idle} {keepalive}");
    }
}

#[test]
fn min_window_fits_full_packet_for_mina_sshd() {
    for (version, needs_full_packets) in [
        ("SSH-2.0-APACHE-SSHD-2.9.1", true),
        ("SSH-2.0-OpenSSH_9.6", false),
        ("", false),
    ] {
        let remaining = min_window(version.as_bytes()) / 2;
        assert_eq!(
            remaining >= limits::MAX_PACKET_BYTES,
            needs_full_packets,
            "{version}: {remaining}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs OpenSSH"]
async fn session_limit_is_reported_and_close_is_prompt() {
    let fixture = Fixture::new();
    // Use the fastest run, because a busy machine may delay any of them.
    let mut fastest = Duration::MAX;
    for _ in 0..10 {
        let mut first = fixture.client("sftp", "alice");
        let mut first = first
            .arg("127.0.0.1")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        fixture
            .wait_until("the client has logged in", |fixture| fixture.registry.count() == 1)
            .await;
        let second = output_text(&fixture.batch("alice", "ls\n").await);
        assert!(second.contains("too many sessions"), "{second}");
        let start = Instant::now();
        fixture.registry.list()[0].close(CloseReason::Administrator);
        tokio::time::timeout(Duration::from_secs(60), first.wait())
            .await
            .unwrap()
            .unwrap();
        fastest = fastest.min(start.elapsed());
        fixture
            .wait_until("the session ends", |fixture| fixture.registry.count() == 0)
            .await;
        if fastest < Duration::from_secs(2) {
            break;
        }
    }
    assert!(fastest < Duration::from_secs(2), "{fastest:?}");
}

/// A client handler that accepts any host key.
struct AcceptAnyHostKey;

impl russh::client::Handler for AcceptAnyHostKey {
    type Error = russh::Error;

    async fn check_server_key(&mut self, _: &russh::keys::PublicKeyOrCertificate) -> Result<bool, Self::Error> {
        Ok(true)
    }
}

async fn connect_unauthenticated(
    fixture: &Fixture,
    config: russh::client::Config,
) -> russh::client::Handle<AcceptAnyHostKey> {
    let client = russh::client::connect(Arc::new(config), ("127.0.0.1", fixture.port), AcceptAnyHostKey).await;
    client.unwrap()
}

async fn log_in(fixture: &Fixture) -> russh::client::Handle<AcceptAnyHostKey> {
    log_in_with(fixture, russh::client::Config::default()).await
}

async fn log_in_with(fixture: &Fixture, config: russh::client::Config) -> russh::client::Handle<AcceptAnyHostKey> {
    let key = russh::keys::load_secret_key(fixture.path().join("key"), None).unwrap();
    let key = PrivateKeyWithHashAlg::new(Arc::new(key), None);
    let mut client = connect_unauthenticated(fixture, config).await;
    assert!(client.authenticate_publickey("alice", key).await.unwrap().success());
    client
}

/// Tries to log in as `user` with `key` and disconnects. Returns `true` if the login succeeded.
async fn try_login(fixture: &Fixture, user: &str, key: &Arc<PrivateKey>, certificate: Option<Certificate>) -> bool {
    let mut client = connect_unauthenticated(fixture, russh::client::Config::default()).await;
    assert!(!client.authenticate_none(user).await.unwrap().success());
    let result = match certificate {
        Some(certificate) => {
            let key = PrivateKeyWithHashAlg::new(key.clone(), None);
            client.authenticate_openssh_cert(user, key, certificate).await
        }
        None => {
            let key = PrivateKeyWithHashAlg::new(key.clone(), None);
            client.authenticate_publickey(user, key).await
        }
    };
    client
        .disconnect(russh::Disconnect::ByApplication, "", "")
        .await
        .unwrap();
    result.unwrap().success()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_certificate_counts_as_one_failed_login() {
    let fixture = Fixture::new();
    let key = Arc::new(russh::keys::load_secret_key(fixture.path().join("key"), None).unwrap());
    assert!(try_login(&fixture, "alice", &key, None).await);
    assert!(!try_login(&fixture, "bob", &key, None).await);
    let certified = key.public_key().key_data().clone();
    let builder = Builder::new_with_random_nonce(&mut safe_rng(), certified, 1, 2);
    let mut builder = builder.unwrap();
    builder.valid_principal("alice").unwrap();
    let expired = builder.sign(&*key).unwrap();
    assert!(!try_login(&fixture, "alice", &key, Some(expired)).await);
    let expected = [("none", 1), ("publickey", 1)];
    fixture
        .wait_until("each failed login is counted once", |fixture| {
            fixture.failed_logins() == expected
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_offers_are_not_failed_attempts() {
    const OFFERS: usize = 30;
    let fixture = Fixture::with(|_| ());
    let key = Arc::new(russh::keys::load_secret_key(fixture.path().join("key"), None).unwrap());
    let mut client = connect_unauthenticated(&fixture, russh::client::Config::default()).await;
    for _ in 0..OFFERS {
        let key = PrivateKeyWithHashAlg::new(key.clone(), None);
        assert!(!client.authenticate_publickey("bob", key).await.unwrap().success());
    }
    assert_eq!(fixture.failed_logins(), []);
    drop(client);
    fixture
        .wait_until("giving up counts once", |fixture| {
            fixture.failed_logins() == [("publickey", 1)]
        })
        .await;
}

/// Runs `command` and returns its exit status, or `None` if no channel could be opened.
async fn run(client: &russh::client::Handle<AcceptAnyHostKey>, command: &str) -> Option<u32> {
    let mut channel = client.channel_open_session().await.ok()?;
    channel.exec(true, command).await.unwrap();
    let mut status = u32::MAX;
    while let Some(message) = channel.wait().await {
        if let russh::ChannelMsg::ExitStatus { exit_status } = message {
            status = exit_status;
        }
    }
    // Pause briefly before the caller runs the next command.
    tokio::time::sleep(Duration::from_millis(20)).await;
    Some(status)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn download_is_intact_for_any_window_size() {
    let content: Vec<u8> = (0..3_000_003_u32).map(|index| (index % 251) as u8).collect();
    // The windows cover less than one packet, a few packets, and more than one batch. The last is so large that this
    // client, which identifies as OpenSSH, sends no window adjustment before the backlog limit is reached.
    for window_size in [10_000, 100_000, 1_000_000, 2_000_000] {
        let fixture = Fixture::new();
        std::fs::write(fixture.path().join("files/f"), &content).unwrap();
        let mut config = russh::client::Config::default();
        config.window_size = window_size;
        config.client_id = SshId::Standard("SSH-2.0-OpenSSH_9.2".into());
        let client = log_in_with(&fixture, config).await;
        let mut channel = client.channel_open_session().await.unwrap();
        channel.exec(true, "scp -f f").await.unwrap();
        // Send all three acknowledgements in advance: ready, record received, content received.
        channel.data(&[0; 3][..]).await.unwrap();
        let mut received = Vec::new();
        while let Some(message) = channel.wait().await {
            if let russh::ChannelMsg::Data { data } = message {
                received.extend_from_slice(&data);
            }
        }
        assert_eq!(received.pop(), Some(0), "the server should report a successful read");
        assert!(received.ends_with(&content), "{window_size}: {} bytes", received.len());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn closes_connection_at_max_closed_channels() {
    let fixture = Fixture::with(|service| service.max_closed_channels = 5);
    let client = log_in(&fixture).await;
    for _ in 0..5 {
        assert_eq!(run(&client, "no such program").await, Some(127));
    }
    assert_eq!(run(&client, "no such program").await, None);
    fixture
        .wait_until("the connection is closed", |fixture| fixture.registry.count() == 0)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn soft_channel_limit_waits_for_open_files_to_close() {
    let fixture = Fixture::with(|service| service.closed_channels_soft_limit = 2);
    std::fs::write(fixture.path().join("files/f"), "content").unwrap();
    let client = log_in(&fixture).await;
    let mut sftp = client.channel_open_session().await.unwrap();
    sftp.request_subsystem(true, "sftp").await.unwrap();
    // INIT, and OPEN of `f` for reading.
    let open = b"\0\0\0\x05\x01\0\0\0\x03\0\0\0\x12\x03\0\0\0\x01\0\0\0\x01f\0\0\0\x01\0\0\0\0";
    sftp.data(&open[..]).await.unwrap();
    let header = b"\0\0\0\x19\x66\0\0\0\x01\0\0\0\x10";
    let mut replies: Vec<u8> = Vec::new();
    let handle = loop {
        if let Some(position) = replies.windows(header.len()).position(|part| part == header)
            && let Some(handle) = replies.get(position + header.len()..position + header.len() + 16)
        {
            break handle.to_vec();
        }
        if let russh::ChannelMsg::Data { data } = sftp.wait().await.unwrap() {
            replies.extend_from_slice(&data);
        }
    };
    for _ in 0..5 {
        assert_eq!(run(&client, "md5sum f").await, Some(0));
    }
    let close = [&b"\0\0\0\x19\x04\0\0\0\x02\0\0\0\x10"[..], &handle].concat();
    sftp.data(&close[..]).await.unwrap();
    let mut extra_runs = 0;
    while let Some(status) = run(&client, "md5sum f").await {
        extra_runs += 1;
        assert!(status == 0 && extra_runs < 100, "{status}");
    }
    assert!(extra_runs > 0, "the next program should not be rejected");
    fixture
        .wait_until("the connection is closed", |fixture| fixture.registry.count() == 0)
        .await;
}
