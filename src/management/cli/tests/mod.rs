//! Tests of argument parsing, and of commands run against a node over the local socket and over TLS.

mod batches;
mod copies;
mod flags;
mod grants;
mod members;
mod nodes;
mod providers;
mod tls;
mod transfers;

use std::ffi::OsString;
use std::path::Path;
use std::sync::Arc;

use argosy_admin::serve;
use argosy_admin::testing::TestNode;
use argosy_cluster::NodeId;
use argosy_crypto::host_key::{HostKeyAlgorithm, generate_host_key};
use argosy_events::Journal;
use argosy_model::ids::Name;
use argosy_model::units::ByteSize;
use argosy_net::{Listener, ListenerContext};
use argosy_node::ClusterHandle;
use clap::CommandFactory;
use tokio::sync::watch;

use super::*;

type Cli = crate::Cli<standalone::Command>;

const PROGRAM: Program = Program {
    command: Cli::command,
    openapi: None,
    admin_authority: |_| Ok("localhost:8443".to_owned()),
};

/// A test node that serves its admin API on a local socket in a temporary directory and on a TLS port.
struct TestServer {
    node: TestNode,
    dir: tempfile::TempDir,
    url: String,
    _listener: Listener,
    _stop: watch::Sender<bool>,
}

impl TestServer {
    async fn new() -> Self {
        let node = TestNode::new();
        let first_peer = node.cluster.peers.lock()[&NodeId(1)].clone();
        node.cluster.peers.lock().insert(NodeId(2), first_peer);
        let dir = tempfile::tempdir().unwrap();
        let (stop, stopped) = watch::channel(false);
        let socket = serve::bind_socket(&dir.path().join(SOCKET_NAME)).unwrap();
        tokio::spawn(serve::serve_socket(socket.into(), node.api.router(), stopped));

        let certified = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
        std::fs::write(dir.path().join("ca.crt"), certified.cert.pem()).unwrap();
        let key = rustls_pki_types::PrivateKeyDer::try_from(certified.signing_key.serialize_der()).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let tls = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certified.cert.der().clone()], key)
            .unwrap();
        let tls = Arc::new(tls);
        let service = serve::AdminService::new(node.api.router(), Arc::new(move || Ok(tls.clone())), Vec::new());
        let address = ([127, 0, 0, 1], 0).into();
        let name = Name::parse("admin").unwrap();
        let listener = Listener::open(address, name, service, ListenerContext::standalone(Journal::default())).unwrap();
        let url = format!("https://localhost:{}", listener.local_addr().port());
        Self {
            node,
            dir,
            url,
            _listener: listener,
            _stop: stop,
        }
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    fn write(&self, name: &str, text: &str) -> String {
        std::fs::write(self.dir.path().join(name), text).unwrap();
        self.path(name)
    }

    /// Runs a command over the local socket and asserts its exit code.
    #[track_caller]
    fn run(&self, line: &str, expected_code: u8) {
        execute_line(
            &format!("argosy --data {} {line}", self.dir.path().display()),
            expected_code,
        );
    }
}

#[track_caller]
fn execute_line(line: &str, expected_code: u8) {
    let arguments: Vec<OsString> = line.split(' ').map(OsString::from).collect();
    // The command starts its own runtime, so it needs a separate thread.
    let dispatch = |cli: Cli| -> Result<(), CliError> {
        match cli.command {
            AnyCommand::Remote(command) => command.run(&cli.global, &PROGRAM),
            AnyCommand::Local(command) => panic!("{command:?} does not use the admin API"),
        }
    };
    let code = std::thread::spawn(move || execute(&arguments, dispatch))
        .join()
        .unwrap();
    assert_eq!(code, expected_code, "{line}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn basic_commands_update_catalog() {
    let server = TestServer::new().await;
    let key = generate_host_key(HostKeyAlgorithm::Ed25519).unwrap().public;
    let key_file = server.write("alice.pub", &format!("# a comment\n{key} alice@laptop\n"));
    server.run("storage create files --root /srv/files --durability relaxed", 0);
    server.run(
        "account create alice --home-storage files --home-folder /alice --max-sessions 4 --wait",
        0,
    );
    server.run("account create alice", 3);
    server.run("account disable alice --if-revision 99", 3);
    server.run("account delete alice --if-revision 99", 3);
    server.run(&format!("account key add alice --file {key_file} --expires-at 30d"), 0);
    server.run(&format!("account key add alice --file {key_file}"), 1);
    server.run("account set alice --allowed-network 10.0.0.0/8 --max-sessions none", 0);
    server.run("account set alice", 2);
    server.run("account grant add alice --path / --allow all", 0);
    server.run("account grant add alice --path /in --deny delete,rename", 0);
    server.run("account grant remove alice --path /out", 1);
    server.run("account grant list alice", 0);
    server.run("account disable alice --wait", 0);
    let view = server.node.cluster.view();
    let alice = view.accounts.get("alice").unwrap().spec.clone();
    assert!(!alice.enabled);
    assert_eq!(alice.keys[0].key, key);
    assert_eq!(alice.keys[0].comment, "alice@laptop");
    assert!(alice.keys[0].expires_at.is_some());
    assert_eq!(alice.allowed_networks.items().len(), 1);
    assert_eq!(alice.max_sessions, None);
    assert_eq!(alice.home.as_ref().unwrap().grants.len(), 1);
    assert_eq!(alice.grants.len(), 1);
    let fingerprint = argosy_crypto::keys::line_fingerprint(&key);
    server.run(&format!("account key remove alice {fingerprint}"), 0);
    server.run(&format!("account key remove alice {fingerprint}"), 1);
    server.run("service host-key create main", 0);
    server.run("service create sftp --port 2022", 0);
    server.run("service set sftp --port 22 --banner hello", 0);
    server.run("service disable sftp", 0);
    server.run("service create web --type http --port 8080 --brand-name Smith", 0);
    server.run("settings set --login-delay 100ms --ban-duration 1m", 0);
    server.run("settings set --login-delay 200ms", 0);
    let view = server.node.cluster.view();
    let service = &view.services.get("sftp").unwrap().spec;
    assert_eq!(
        (service.port, service.enabled, service.banner.as_str()),
        (22, false, "hello")
    );
    assert_eq!(service.host_keys[0].as_str(), "main");
    assert_eq!(view.services.get("web").unwrap().spec.http.brand_name, "Smith");
    assert_eq!(view.settings().login_delay.0.as_millis(), 200);
    assert_eq!(view.settings().throttle.ban_duration.0.as_secs(), 60);
    for list in [
        "account list",
        "service list",
        "service host-key list",
        "storage show files",
        "settings show",
        "status",
    ] {
        for output in ["table", "json", "yaml"] {
            server.run(&format!("{list} --output {output}"), 0);
        }
    }
    server.run("session list", 0);
    server.run("session close 00112233445566778899aabbccddeeff", 1);
    server.run("node list", 0);
    server.run("node transfer-leader 2", 5);
    server.run("node join-token create --ttl 15m", 0);
    let yaml = "kind: account\nname: bob\nspec:\n  home: {storage: files}\n---\nkind: account\nname: eve\nspec: {}\n";
    let file = server.write("objects.yaml", yaml);
    server.run(&format!("apply -f {file} --wait"), 0);
    let exported = server.path("exported.json");
    for (selection, expected) in [("account", &["alice", "bob", "eve"][..]), ("account bob", &["bob"])] {
        server.run(&format!("export {selection} --file {exported} -o json"), 0);
        let document: Value = serde_json::from_slice(&std::fs::read(&exported).unwrap()).unwrap();
        let objects = document["objects"].as_array().unwrap().iter();
        assert_eq!(
            Vec::from_iter(objects.map(|object| object["name"].as_str().unwrap())),
            expected
        );
    }
    server.run("export account nobody", 1);
    server.run("export join-token", 1);
    server.run("history --kind account rollback 1 --yes", 2);
    server.run("account delete eve", 0);
    server.run("account delete eve", 1);
    server.run("storage delete files", 3);
    server
        .node
        .cluster
        .quorum
        .store(false, std::sync::atomic::Ordering::SeqCst);
    server.run("account enable alice", 5);
    server.run("status", 5);
    server.run("service list --local", 0);
    server.run("export", 5);
    let file = server.path("catalog.yaml");
    server.run(
        &format!("export --local --with-credentials --unencrypted --file {file}"),
        0,
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn manages_groups_bans_and_authorities() {
    let server = TestServer::new().await;
    let key = generate_host_key(HostKeyAlgorithm::Ed25519).unwrap().public;
    let key_file = server.write("ca.pub", &key);
    for line in [
        "storage create files --root /srv/files",
        "group create reader --description looks",
        "group grant add reader --path / --allow read,list",
        "group create partners --group reader",
        "group mount add partners --path /shared --storage files --folder /shared --allow all",
        "group grant add partners --glob /shared/*.exe --deny write",
        "account create alice --home-storage files --group partners --required-auth key --hours none",
        "account create bob --max-upload-size 1G --files-denied *.exe --files-denied *.bat",
        "account mount add bob --path /in --storage files --folder /in --allow write",
        "account grant add bob --path /in/done --allow read",
        "account grant add bob --path / --allow list",
        "group member add partners bob",
        "ban create scanner --network 192.0.2.7 --until 1d --reason scans",
        "ban create gone --account bob",
        "settings set --password-min-length 14 --ban-duration 1m --exempt-network 10.0.0.0/8",
    ] {
        server.run(line, 0);
    }
    server.run(&format!("certificate authority create staff --key-file {key_file}"), 0);
    server.run(
        "certificate authority revoke staff --serial 7 --serial 8 --id laptop",
        0,
    );
    server.run("certificate authority unrevoke staff --serial 8", 0);
    let view = server.node.cluster.view();
    let home = view.accounts.get("alice").unwrap().spec.home.clone().unwrap();
    assert_eq!(home.folder.to_string(), "/alice");
    let bob = view.accounts.get("bob").unwrap().spec.clone();
    assert_eq!(bob.groups[0].as_str(), "partners");
    assert_eq!(bob.mounts[0].grants.len(), 2);
    assert_eq!(bob.grants.len(), 1);
    assert_eq!(bob.restrictions.max_upload_size, Some(ByteSize(1 << 30)));
    assert_eq!(bob.restrictions.files_denied.len(), 2);
    let partners = &view.groups.get("partners").unwrap().spec;
    assert_eq!((partners.mounts.len(), partners.grants.len()), (1, 1));
    assert_eq!(view.groups.get("reader").unwrap().spec.grants.len(), 1);
    let staff = &view.authorities.get("staff").unwrap().spec;
    assert_eq!(
        (staff.revoked_serials.as_slice(), staff.revoked_ids.len()),
        (&[7][..], 1)
    );
    assert_eq!(view.settings().passwords.min_length, 14);
    assert_eq!(view.settings().throttle.ban_duration.0.as_secs(), 60);
    assert_eq!(view.bans.len(), 2);
    for (line, code) in [
        ("group member add partners bob", 1),
        ("group member remove partners bob", 0),
        ("group member remove partners bob", 1),
        ("group delete partners", 3),
        ("group mount add partners --path /shared --storage files --folder /s", 3),
        ("group mount remove partners --path /shared", 0),
        ("group mount remove partners --path /shared", 1),
        ("account grant remove bob --path /in/done", 0),
        ("account grant remove bob --path /in/done", 1),
        ("group set partners --group none", 0),
        ("group delete reader", 0),
        ("ban remove scanner", 0),
        (
            "account set bob --max-upload-size none --files-denied none --group nobody",
            1,
        ),
    ] {
        server.run(line, code);
    }
    for list in [
        "account grant list bob",
        "account mount list bob",
        "group member list partners",
        "ban list",
    ] {
        server.run(list, 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn remote_command_needs_valid_token_and_ca() {
    let server = TestServer::new().await;
    server.run("administrator create anna --role owner", 0);
    let spec = serde_json::json!({ "administrator": "anna" });
    let response = server.node.put("api-tokens/anna", spec).await;
    let token = response.body["secrets"][0]["secret"].as_str().unwrap();
    let token = server.write("token", &format!("{token}\n"));
    let wrong = server.write("wrong", "argosy_wrong\n");
    let ca = server.path("ca.crt");
    let other = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let other = server.write("other.crt", &other.cert.pem());
    let url = &server.url;
    execute_line(
        &format!("argosy --server {url} --ca {ca} --token-file {token} account create bob"),
        0,
    );
    let bob = server.node.cluster.view().accounts.get("bob").unwrap();
    assert_eq!(bob.changed_by, "anna");
    execute_line(
        &format!("argosy --server {url} --ca {ca} --token-file {wrong} account list"),
        1,
    );
    execute_line(
        &format!("argosy --server {url} --ca {other} --token-file {token} account list"),
        5,
    );
    execute_line(
        &format!("argosy --server {url} --ca {ca} --token-file /missing account list"),
        1,
    );
    execute_line(&format!("argosy --server {url} --token-file {token} account list"), 2);
    let pem = std::fs::read_to_string(&ca).unwrap();
    let pem = <rustls_pki_types::CertificateDer as rustls_pki_types::pem::PemObject>::from_pem_slice(pem.as_bytes());
    let pin = client::trust::Fingerprint::of(&pem.unwrap());
    execute_line(
        &format!("argosy --server {url} --ca {pin} --token-file {token} account list"),
        0,
    );
    let wrong_pin = format!("sha256:{}", "00".repeat(32));
    execute_line(
        &format!("argosy --server {url} --ca {wrong_pin} --token-file {token} account list"),
        5,
    );
    // The client fails over to the next server when one is down.
    let down = "https://localhost:1";
    execute_line(
        &format!("argosy --server {down} --server {url} --ca {ca} --token-file {token} account create eve"),
        0,
    );
    execute_line(
        &format!("argosy --server {down} --ca {ca} --token-file {token} account list"),
        5,
    );
    execute_line(
        &format!("argosy --data /x --server {url} --ca {ca} --token-file {token} status"),
        2,
    );
    execute_line(&format!("argosy --ca {ca} account list"), 2);
}

#[test]
fn stopped_node_is_unavailable() {
    let dir = tempfile::tempdir().unwrap();
    execute_line(&format!("argosy --data {} status", dir.path().display()), 5);
    // A killed node leaves its socket file behind. The next node replaces it.
    let path = dir.path().join(SOCKET_NAME);
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    execute_line(&format!("argosy --data {} status", dir.path().display()), 5);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let _guard = runtime.enter();
    serve::bind_socket(&path).unwrap();
    use std::os::unix::fs::PermissionsExt;
    assert_eq!(mode(&path), 0o600);
    fn mode(path: &Path) -> u32 {
        std::fs::metadata(path).unwrap().permissions().mode() & 0o777
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_host_key_is_unused_until_selected() {
    let server = TestServer::new().await;
    let host_keys = |service: &str| {
        let view = server.node.cluster.view();
        let keys = view.services.get(service).unwrap().spec.host_keys.clone();
        keys.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    server.run("service host-key create main", 0);
    server.run("service create sftp --port 2022", 0);
    server.run("service host-key create next", 0);
    server.run("service host-key show next", 0);
    server.run("service create second --port 2023", 0);
    assert_eq!([host_keys("sftp"), host_keys("second")], [["main"]; 2]);
    server.run("service set sftp --host-key next", 0);
    assert_eq!(host_keys("sftp"), ["next"]);
    // The existing services use different keys, so there is no default.
    server.run("service create third --port 2024", 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flags_of_another_type_are_refused() {
    let server = TestServer::new().await;
    for (line, code) in [
        ("storage create files --root /srv/files --bucket b", 2),
        ("storage create files --type s3 --bucket b --root /srv/files", 2),
        ("storage create files --root /srv/files", 0),
        ("storage set files --bucket b", 2),
        ("storage set files --reserve 1GiB", 0),
        ("service host-key create main", 0),
        ("service create s --port 2022 --passive-ports 50000-50010", 2),
        ("service create s --port 2022 --passive-network 10.0.0.0/8=10.0.0.1", 2),
        ("service create s --port 2022", 0),
        ("service set s --brand-name Smith", 2),
        ("service set s --type http --brand-name Smith --host-key none", 0),
        ("service set s --host-key main", 2),
        // Each would be refused with the TLS requirements of the previous type.
        ("service create f --type http --port 2121", 0),
        ("service set f --type ftp", 0),
        ("service set f --type http", 0),
    ] {
        server.run(line, code);
    }
}

#[test]
fn headings_list_existing_flags() {
    let root = help::command_tree(Cli::command());
    let kinds = argosy_model::catalog::Kind::ALL.into_iter();
    for kind in kinds.filter(|kind| kind.metadata().is_declarative) {
        let path = kind.command().split(' ');
        let group = path.fold(&root, |command, name| command.find_subcommand(name).unwrap());
        let verbs = ["create", "set"]
            .into_iter()
            .filter_map(|verb| group.find_subcommand(verb));
        let arguments = Vec::from_iter(verbs.flat_map(|verb| verb.get_arguments()));
        let headings = kinds::extension(kind).headings.iter();
        for flag in headings.flat_map(|(_, flags)| flags.split_whitespace()) {
            assert!(
                arguments.iter().any(|arg| arg.get_long() == Some(flag)),
                "{kind:?} --{flag}"
            );
        }
    }
}
