//! OpenSSH's own client against a service on a free port: what users see.

mod high_latency;
mod scp;

use std::path::Path;
use std::process::{Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use argosy_auth::{Authenticator, HostIdentity};
use argosy_events::Journal;
use argosy_model::catalog::testing::object;
use argosy_model::catalog::{Account, AuthorizedKey, Durability, Mount, Storage, View, ViewSource};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::path::VirtualPath;
use argosy_model::units::{ByteSize, TimeSpan};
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

struct World {
    folder: TempDir,
    registry: Arc<Registry>,
    journal: Journal,
    listener: Option<Listener>,
    port: u16,
    view: Arc<Mutex<Arc<View>>>,
    /// No write finds room.
    full: Arc<AtomicBool>,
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
            grants: None,
        }),
        mounts: Vec::new(),
        allowed_networks: Vec::new(),
        max_sessions: Some(1),
        ..Account::default()
    }
}

impl World {
    /// A service with the account `alice`, whose private key is the file `key`; files lie in `files`.
    fn new() -> Self {
        Self::with(|_| ())
    }

    /// The same with something else about the service.
    fn with(change: impl FnOnce(&mut SshService)) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let (public, private) = argosy_auth::generate_host_key("ssh-ed25519").unwrap();
        let key = folder.path().join("key");
        std::fs::write(&key, private.as_bytes()).unwrap();
        std::fs::set_permissions(&key, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
        std::fs::create_dir(folder.path().join("files")).unwrap();
        let storage = Storage {
            root: folder.path().join("files").display().to_string(),
            durability: Durability::Strict,
            keep_partial_uploads: true,
            reserve: ByteSize(0),
            case_insensitive: false,
        };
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
        let full = Arc::new(AtomicBool::new(false));
        let is_full = {
            let full = full.clone();
            move || full.load(Ordering::SeqCst)
        };
        let (_, host_key) = argosy_auth::generate_host_key("ssh-ed25519").unwrap();
        let host_keys = Arc::new(vec![Arc::new(HostIdentity::parse(&host_key, None).unwrap())]);
        let (registry, journal, clock) = (Arc::new(Registry::default()), Journal::default(), Clock::system());
        let held = argosy_service::locks::testing::InMemory::new(clock.clone());
        let node = ServiceContext {
            name: "node-1".to_owned(),
            views: views.clone(),
            registry: registry.clone(),
            vfs: Vfs::on_a_disk(views.clone(), clock.clone(), journal.clone(), is_full),
            journal: journal.clone(),
            clock: clock.clone(),
            authenticator: Authenticator::new(views, clock).unwrap(),
            secret: Arc::new(|_| Some(zeroize::Zeroizing::new([7; 32]))),
            locks: held.clone(),
            ended: held,
            own_sessions: Arc::new(argosy_service::account_sessions::testing::OfOneNode(registry.clone())),
        };
        let mut service = SshService::new(name("sftp"), node, Arc::default(), Arc::new(move || host_keys.clone()));
        change(Arc::get_mut(&mut service).unwrap());
        let address = "127.0.0.1:0".parse().unwrap();
        let listener = Listener::open(address, name("sftp"), service, ListenerContext::alone(journal.clone())).unwrap();
        Self {
            folder,
            registry,
            journal,
            port: listener.local_addr().port(),
            listener: Some(listener),
            view,
            full,
        }
    }

    /// Changes the view; its revision rises.
    fn change(&self, change: impl FnOnce(&mut View)) {
        let mut current = self.view.lock();
        let mut view = View::clone(&current);
        view.revision += 1;
        change(&mut view);
        *current = Arc::new(view);
    }

    /// Waits until it is so.
    async fn until(&self, what: &str, so: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !so(self) {
            assert!(Instant::now() < deadline, "{what}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Refused logins, by method.
    fn refused(&self) -> Vec<(&'static str, u64)> {
        let logins = self.journal.tally().counts().logins.into_iter();
        let refused = logins.filter(|((_, result), _)| *result == "refused");
        refused.map(|((method, _), count)| (method, count)).collect()
    }

    fn path(&self) -> &Path {
        self.folder.path()
    }

    /// `ssh` or `sftp` with what both need.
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

    /// Runs a batch of sftp's commands.
    async fn batch(&self, user: &str, commands: &str) -> Output {
        std::fs::write(self.path().join("batch"), commands).unwrap();
        self.client("sftp", user)
            .args(["-b", "batch", "127.0.0.1"])
            .output()
            .await
            .unwrap()
    }
}

fn text(output: &Output) -> String {
    let all = [&output.stdout[..], &output.stderr[..]].concat();
    format!("{} {}", output.status, String::from_utf8_lossy(&all))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs OpenSSH"]
async fn a_file_comes_back_as_it_went_and_its_folder_shows_it() {
    let world = World::new();
    let content: Vec<u8> = (0..20_000_003_u32)
        .map(|number| (number.wrapping_mul(2_654_435_761) >> 24) as u8)
        .collect();
    std::fs::write(world.path().join("there"), &content).unwrap();
    let output = world
        .batch("alice", "put there f\nls -l\nmkdir d\nrename f d/g\nget d/g back\n")
        .await;
    assert!(output.status.success(), "{}", text(&output));
    assert!(text(&output).contains("20000003"), "{}", text(&output));
    assert!(std::fs::read(world.path().join("back")).unwrap() == content);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs OpenSSH"]
async fn an_unknown_user_and_a_foreign_key_are_refused_alike() {
    let world = World::new();
    let unknown = text(&world.batch("bob", "ls\n").await);
    let (_, foreign) = argosy_auth::generate_host_key("ssh-ed25519").unwrap();
    std::fs::write(world.path().join("key"), foreign.as_bytes()).unwrap();
    let foreign = text(&world.batch("alice", "ls\n").await);
    assert!(unknown.contains("Permission denied"), "{unknown}");
    assert_eq!(unknown.replace("bob", "alice"), foreign);
    assert_eq!(world.registry.count(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_header_from_a_stranger_is_told_of_once() {
    let mut world = World::new();
    let mut stream = TcpStream::connect(("127.0.0.1", world.port)).await.unwrap();
    let header = b"PROXY TCP4 192.0.2.7 198.51.100.9 5000 22\r\n";
    stream.write_all(header).await.unwrap();
    let _ = stream.read_to_end(&mut Vec::new()).await;
    world.listener.take().unwrap().stop().await.ended().await;
    assert_eq!(world.journal.tally().counts().connections_refused, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs OpenSSH"]
async fn a_command_and_a_shell_are_refused_with_a_text() {
    let world = World::new();
    for (command, status) in [(&["127.0.0.1", "ls"][..], 127), (&["127.0.0.1"], 1)] {
        let output = world.client("ssh", "alice").args(command).output().await.unwrap();
        assert_eq!(output.status.code(), Some(status), "{}", text(&output));
        assert!(text(&output).contains("offers SFTP, scp, md5sum"), "{}", text(&output));
    }
}

#[test]
fn a_request_may_take_longer_than_a_session_may_be_idle() {
    for (idle, keepalive, cut) in [(60, 15, Some(65)), (60, 0, None), (60, 300, None), (0, 15, None)] {
        let mut service = Service::sftp(22, Vec::new());
        (service.idle, service.keepalive) = (TimeSpan::secs(idle), TimeSpan::secs(keepalive));
        let cut = cut.map(Duration::from_secs);
        assert_eq!(config(&service).inactivity_timeout, cut, "{idle} {keepalive}");
    }
}

#[test]
fn a_client_that_sends_whole_packets_only_always_has_room_for_one() {
    for (version, whole) in [
        ("SSH-2.0-APACHE-SSHD-2.9.1", true),
        ("SSH-2.0-OpenSSH_9.6", false),
        ("", false),
    ] {
        let left = window_min(version.as_bytes()) / 2;
        assert_eq!(left >= limits::PACKET_BYTES, whole, "{version}: {left}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs OpenSSH"]
async fn a_closed_session_ends_at_once_and_a_second_one_over_the_limit_is_told_why() {
    let world = World::new();
    // The quickest counts: a busy machine may hold up any of them.
    let mut quickest = Duration::MAX;
    for _ in 0..10 {
        let mut first = world.client("sftp", "alice");
        let mut first = first
            .arg("127.0.0.1")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        world
            .until("somebody signs in", |world| world.registry.count() == 1)
            .await;
        let second = text(&world.batch("alice", "ls\n").await);
        assert!(second.contains("too many sessions"), "{second}");
        let start = Instant::now();
        world.registry.list()[0].close(CloseReason::Administrator);
        tokio::time::timeout(Duration::from_secs(60), first.wait())
            .await
            .unwrap()
            .unwrap();
        quickest = quickest.min(start.elapsed());
        world
            .until("the session ends", |world| world.registry.count() == 0)
            .await;
        if quickest < Duration::from_secs(2) {
            break;
        }
    }
    assert!(quickest < Duration::from_secs(2), "{quickest:?}");
}

/// A client that keeps its connection, and takes any host key.
struct Trusting;

impl russh::client::Handler for Trusting {
    type Error = russh::Error;

    async fn check_server_key(&mut self, _: &russh::keys::PublicKeyOrCertificate) -> Result<bool, Self::Error> {
        Ok(true)
    }
}

async fn nobody(world: &World, config: russh::client::Config) -> russh::client::Handle<Trusting> {
    let client = russh::client::connect(Arc::new(config), ("127.0.0.1", world.port), Trusting).await;
    client.unwrap()
}

async fn connected(world: &World) -> russh::client::Handle<Trusting> {
    connected_with(world, russh::client::Config::default()).await
}

async fn connected_with(world: &World, config: russh::client::Config) -> russh::client::Handle<Trusting> {
    let key = russh::keys::load_secret_key(world.path().join("key"), None).unwrap();
    let key = PrivateKeyWithHashAlg::new(Arc::new(key), None);
    let mut client = nobody(world, config).await;
    assert!(client.authenticate_publickey("alice", key).await.unwrap().success());
    client
}

/// Signs in as `user` by `key` and leaves; says whether that held.
async fn visited(world: &World, user: &str, key: &Arc<PrivateKey>, certificate: Option<Certificate>) -> bool {
    let mut client = nobody(world, russh::client::Config::default()).await;
    assert!(!client.authenticate_none(user).await.unwrap().success());
    let answer = match certificate {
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
    answer.unwrap().success()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_that_has_ended_is_one_refusal_like_any_other() {
    let world = World::new();
    let key = Arc::new(russh::keys::load_secret_key(world.path().join("key"), None).unwrap());
    assert!(visited(&world, "alice", &key, None).await);
    assert!(!visited(&world, "bob", &key, None).await);
    let certified = key.public_key().key_data().clone();
    let builder = Builder::new_with_random_nonce(&mut safe_rng(), certified, 1, 2);
    let mut builder = builder.unwrap();
    builder.valid_principal("alice").unwrap();
    let ended = builder.sign(&*key).unwrap();
    assert!(!visited(&world, "alice", &key, Some(ended)).await);
    let all = [("none", 1), ("publickey", 1)];
    world
        .until("both are told of, once", |world| world.refused() == all)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stranger_who_offers_keys_without_end_does_not_fill_the_journal() {
    const OFFERS: usize = 300;
    let folder = tempfile::tempdir().unwrap();
    let journal = Journal::open(folder.path(), "node-1", Clock::system()).unwrap();
    let world = World::with(|service| service.node.journal = journal.clone());
    world.change(|view| {
        let mut spec = view.services.get("sftp").unwrap().spec.clone();
        spec.max_login_attempts = u32::MAX;
        view.services.insert(name("sftp"), object("sftp", spec));
    });
    let key = Arc::new(russh::keys::load_secret_key(world.path().join("key"), None).unwrap());
    let mut client = nobody(&world, russh::client::Config::default()).await;
    for _ in 0..OFFERS {
        let key = PrivateKeyWithHashAlg::new(key.clone(), None);
        assert!(!client.authenticate_publickey("bob", key).await.unwrap().success());
    }
    let file = std::fs::read_dir(folder.path()).unwrap().next().unwrap().unwrap();
    let recorded = std::fs::read_to_string(file.path()).unwrap().lines().count();
    assert!((1..OFFERS).contains(&recorded), "{recorded}");
    let counts = journal.tally().counts();
    assert_eq!(counts.logins[&("publickey", "refused")], OFFERS as u64);
}

/// What the command ends with; `None`: it is given no channel.
async fn run(client: &russh::client::Handle<Trusting>, command: &str) -> Option<u32> {
    let mut channel = client.channel_open_session().await.ok()?;
    channel.exec(true, command).await.unwrap();
    let mut status = u32::MAX;
    while let Some(message) = channel.wait().await {
        if let russh::ChannelMsg::ExitStatus { exit_status } = message {
            status = exit_status;
        }
    }
    // The next one is begun a little later.
    tokio::time::sleep(Duration::from_millis(20)).await;
    Some(status)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_comes_whole_through_a_window_of_any_size() {
    let content: Vec<u8> = (0..3_000_003_u32).map(|at| (at % 251) as u8).collect();
    // Less than a packet, a few packets, and more than goes out in one batch; and so much that this client, which is
    // taken for OpenSSH, tells of nothing while its backlog is small.
    for window_size in [10_000, 100_000, 1_000_000, 2_000_000] {
        let world = World::new();
        std::fs::write(world.path().join("files/f"), &content).unwrap();
        let mut config = russh::client::Config::default();
        config.window_size = window_size;
        config.client_id = SshId::Standard("SSH-2.0-OpenSSH_9.2".into());
        let client = connected_with(&world, config).await;
        let mut channel = client.channel_open_session().await.unwrap();
        channel.exec(true, "scp -f f").await.unwrap();
        // It may begin; the record was taken; the content was.
        channel.data(&[0; 3][..]).await.unwrap();
        let mut received = Vec::new();
        while let Some(message) = channel.wait().await {
            if let russh::ChannelMsg::Data { data } = message {
                received.extend_from_slice(&data);
            }
        }
        assert_eq!(received.pop(), Some(0), "all could be read");
        assert!(received.ends_with(&content), "{window_size}: {} bytes", received.len());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_has_so_many_channels_in_its_time_and_then_ends() {
    let world = World::with(|service| service.channels_ended_max = 5);
    let client = connected(&world).await;
    for _ in 0..5 {
        assert_eq!(run(&client, "no such program").await, Some(127));
    }
    assert_eq!(run(&client, "no such program").await, None);
    world
        .until("the connection ends", |world| world.registry.count() == 0)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_that_ran_many_programs_ends_between_two_of_them_and_not_while_a_file_is_open() {
    let world = World::with(|service| service.channels_ended_many = 2);
    std::fs::write(world.path().join("files/f"), "content").unwrap();
    let client = connected(&world).await;
    let mut files = client.channel_open_session().await.unwrap();
    files.request_subsystem(true, "sftp").await.unwrap();
    // INIT, and OPEN of `f` for reading.
    let open = b"\0\0\0\x05\x01\0\0\0\x03\0\0\0\x12\x03\0\0\0\x01\0\0\0\x01f\0\0\0\x01\0\0\0\0";
    files.data(&open[..]).await.unwrap();
    let head = b"\0\0\0\x11\x66\0\0\0\x01\0\0\0\x08";
    let mut replies: Vec<u8> = Vec::new();
    let handle = loop {
        if let Some(at) = replies.windows(head.len()).position(|part| part == head)
            && let Some(handle) = replies.get(at + head.len()..at + head.len() + 8)
        {
            break handle.to_vec();
        }
        if let russh::ChannelMsg::Data { data } = files.wait().await.unwrap() {
            replies.extend_from_slice(&data);
        }
    };
    for _ in 0..5 {
        assert_eq!(run(&client, "md5sum f").await, Some(0));
    }
    let close = [&b"\0\0\0\x11\x04\0\0\0\x02\0\0\0\x08"[..], &handle].concat();
    files.data(&close[..]).await.unwrap();
    let mut more = 0;
    while let Some(status) = run(&client, "md5sum f").await {
        more += 1;
        assert!(status == 0 && more < 100, "{status}");
    }
    assert!(more > 0, "none is refused");
    world
        .until("the connection ends", |world| world.registry.count() == 0)
        .await;
}
