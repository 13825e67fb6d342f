//! `argosy init`: creates the first node of a new cluster.
//!
//! The cluster crate initializes the `cluster` directory. This module creates the initial catalog objects.

use std::fs::{File, TryLockError};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use argosy_admin::routes::login::link::Link;
use argosy_api::limits::LINK_LIFETIME;
use argosy_catalog::Catalog;
use argosy_cli::client::trust;
use argosy_cli::error::{CliError, Exit};
use argosy_cli::output::{self, Format};
use argosy_cli::{parse, sys};
use argosy_cluster::{Cluster, InitOptions, Passphrase, PeerAddress, RequestId, StartOptions};
use argosy_crypto::host_key::{HostKeyAlgorithm, KeyPair, generate_host_key};
use argosy_model::catalog::{
    Actor, AdminRole, Administrator, AllowList, ApiToken, Command, HostKey, Kind, Outcome, SETTINGS_NAME, Secret,
    Service, Settings, Spec, Transaction,
};
use argosy_model::clock::Clock;
use argosy_model::ids::Name;
use argosy_net::tls::SharedSecret;
use argosy_node::peers::PeerRouter;
use argosy_server::config::{self, LogFormat, NodeConfig};
use argosy_util::task::blocking;
use serde_json::json;

use super::unlock::UnlockArgs;

/// Timeout for committing the initial objects in the single-node cluster.
const INITIAL_COMMIT_TIMEOUT: Duration = Duration::from_secs(20);

/// The peer address of a first node that is created without `--peer`.
const DEFAULT_PEER: &str = "127.0.0.1:7400";

/// The systemd unit that the Debian package installs.
const PACKAGED_UNIT: &str = "/lib/systemd/system/argosy.service";

/// The names and algorithms of the first service's host keys. Some clients support only one of these.
const HOST_KEYS: [(&str, HostKeyAlgorithm); 3] = [
    ("ed25519", HostKeyAlgorithm::Ed25519),
    ("ecdsa", HostKeyAlgorithm::EcdsaNistP256),
    ("rsa", HostKeyAlgorithm::Rsa3072),
];

/// Options of `argosy init`.
#[derive(Debug, Clone, clap::Args)]
#[command(mut_args(make_peer_optional))]
pub struct InitArgs {
    #[command(flatten)]
    pub node: NewNodeArgs,
    /// Port of the initial SFTP service, used on every node
    #[arg(long, value_name = "PORT", default_value_t = 2022, value_parser = clap::value_parser!(u16).range(1..))]
    sftp_port: u16,
}

/// Gives `--peer` its default, and leaves other arguments unchanged.
fn make_peer_optional(arg: clap::Arg) -> clap::Arg {
    if arg.get_id() != "peer" {
        return arg;
    }
    arg.required(false).default_value(DEFAULT_PEER).help(
        "IP address or DNS name at which other nodes reach this node (mutual TLS); the default suits a single node",
    )
}

/// Name and addresses of a new node, shared by `argosy init` and `argosy join`.
#[derive(Debug, Clone, clap::Args)]
pub struct NewNodeArgs {
    /// Name of the node; must be unique in the cluster and cannot be changed
    #[arg(long, value_name = "NAME", value_parser = parse::name)]
    name: String,
    /// IP address or DNS name at which other nodes reach this node (mutual TLS)
    #[arg(long, value_name = "HOST:PORT")]
    peer: PeerAddress,
    /// Address to listen on for other nodes [default: --peer, or 0.0.0.0 if that is a DNS name]
    #[arg(long, value_name = "IP:PORT")]
    peer_listen: Option<SocketAddr>,
    /// Address that services such as SFTP listen on; 0.0.0.0 listens on all addresses
    #[arg(long, value_name = "IP", default_value = "0.0.0.0")]
    service_address: IpAddr,
    /// Address that the admin API listens on (HTTPS)
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:8443")]
    admin: SocketAddr,
    // If a passphrase is provided, the node's key file is sealed with it.
    #[command(flatten)]
    pub unlock: UnlockArgs,
}

impl NewNodeArgs {
    /// Returns the node's name, its peer address, and the address on which it listens for other nodes.
    pub fn identity(&self) -> (String, PeerAddress, SocketAddr) {
        let listen = self.peer_listen.unwrap_or(self.peer.default_listen());
        (self.name.clone(), self.peer.clone(), listen)
    }

    /// Creates and locks the data directory, and returns the new node's configuration together with the lock.
    ///
    /// Root continues as the owner of `data`. Fails if `data` already contains a node.
    pub fn prepare(&self, data: &Path) -> Result<(NodeConfig, File), CliError> {
        let (name, peer_address, peer_listen) = self.identity();
        let config = NodeConfig {
            data_dir: data.to_owned(),
            name,
            site: None,
            peer_address,
            peer_listen,
            service_address: self.service_address,
            admin_address: self.admin,
            health_address: None,
            admin_names: Vec::new(),
            admin_proxy_networks: Vec::new(),
            log_format: LogFormat::Text,
            log_filter: config::DEFAULT_LOG_FILTER.to_owned(),
            passphrase_file: self.unlock.absolute_passphrase_file()?,
            output_dir: None,
            enable_scripts: false,
            script_folders: Vec::new(),
            shutdown_delay: None,
            drain_timeout: Duration::ZERO,
        };

        super::owner::switch_to_owner(data)?;
        create_data_dir(data)?;

        // Lock first, so that a node that another command is still creating is not reported as unfinished.
        let lock = lock_data_dir(data)?;
        if config::is_unfinished(data) {
            let file = data.join(config::FILE_NAME);
            let message = format!("{} is missing", file.display());
            return Err(CliError::new(Exit::Precondition, message).with_hint(config::UNFINISHED_INIT_HINT));
        }

        if config.cluster_dir().exists() {
            let data = data.display();
            let message = format!("{data} already contains a node");
            return Err(CliError::new(Exit::Precondition, message).with_hint(format!(
                "start it with `argosy serve --data {data}` or choose another directory. If the node was removed \
                 from its cluster, it cannot rejoin: move the directory away and try again"
            )));
        }

        Ok((config, lock))
    }
}

/// Creates the data directory, and checks that this user can write to it.
pub fn create_data_dir(data: &Path) -> Result<(), CliError> {
    let is_denied = match sys::create_private_dir(data) {
        Ok(()) => rustix::fs::access(data, rustix::fs::Access::WRITE_OK) == Err(rustix::io::Errno::ACCESS),
        Err(sys::SysError::CreateDir(_, error)) if error.kind() == std::io::ErrorKind::PermissionDenied => true,
        Err(error) => return Err(error.into()),
    };
    if !is_denied {
        return Ok(());
    }
    let data = data.display();
    Err(
        CliError::failed(format!("cannot write to the data directory {data}: permission denied")).with_hint(format!(
            "choose another directory with --data or ARGOSY_DATA, or create this one with `sudo install -d \
                 -m 700 -o \"$USER\" {data}`"
        )),
    )
}

/// Prevents other commands from creating a node in `data` until the returned file is dropped.
///
/// A command that fails deletes the partially created node, which must not belong to another command.
pub fn lock_data_dir(data: &Path) -> Result<File, CliError> {
    let path = data.display();
    let dir = File::open(data)
        .map_err(|error| CliError::failed(format!("failed to open directory {path}")).with_source(error))?;
    match dir.try_lock() {
        Err(TryLockError::WouldBlock) => {
            let message = format!("another `argosy init` or `argosy join` is creating a node in {path}");
            Err(CliError::new(Exit::Precondition, message).with_hint("wait for it to finish"))
        }
        // Not every file system can lock a directory. The cluster crate's own checks still apply in that case.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(dir),
    }
}

/// Writes the node's configuration file. This must be the last step, because the file marks the node as complete.
pub fn write_config(config: &NodeConfig) -> Result<(), sys::SysError> {
    sys::write_file(
        &config.data_dir.join(config::FILE_NAME),
        config.render().as_bytes(),
        0o640,
    )
}

/// The credentials of the first administrator.
pub struct Credentials {
    token: String,
    /// A one-time link to the console, with the rights of the token.
    link: String,
}

/// Creates the first node of a cluster in `data`, and returns its configuration and the first credentials.
pub fn create(
    data: &Path,
    args: &InitArgs,
    passphrase: Option<Passphrase>,
) -> Result<(NodeConfig, Credentials), CliError> {
    let (config, _lock) = args.node.prepare(data)?;
    let result = create_node(&config, args.sftp_port, passphrase);
    if result.is_err() {
        // Nothing has been acknowledged yet, and a partially created node would block the next attempt.
        let _ = std::fs::remove_dir_all(config.cluster_dir());
    }
    Ok((config, result?))
}

/// Runs `argosy init`. The node's key file is sealed with `passphrase`, if there is one.
pub fn run(data: &Path, args: &InitArgs, passphrase: Option<Passphrase>, format: Format) -> Result<(), CliError> {
    let sealed = passphrase.is_some();
    let (config, Credentials { token, link }) = create(data, args, passphrase)?;
    let url = argosy_api::console_link_url(&crate::admin_authority(&config), &link);
    let authority = trust::fingerprint_of_file(&config.cluster_dir().join("ca.crt")).ok();
    let authority = authority.map(|fingerprint| fingerprint.to_string());

    let name = &config.name;
    let data = config.data_dir.display().to_string();

    let mut message = format!("Created node `{name}`, the first node of a new cluster, in {data}.\n");
    if sealed {
        message += "The node key is sealed. The passphrase is required at every start.\n";
    }
    if config.peer_address.ip().is_some_and(|ip| ip.is_loopback()) {
        message += &format!(
            "Other machines cannot reach the peer address {}. Before adding a node, change `peer_address` in {} and \
             restart this node.\n",
            config.peer_address,
            config.data_dir.join(config::FILE_NAME).display()
        );
    }
    message += &format!("administrator: admin\ntoken: {token}\n");
    if let Some(fingerprint) = &authority {
        message += &format!("authority: {fingerprint}\n");
    }
    message += "The token will not be shown again. For remote commands, pass the fingerprint above to --ca. To \
        start the node, run:\n";
    message += &format!("  {}", start_command(&config.data_dir));
    message += &format!("\nThen open the console with this link, which works once within {LINK_LIFETIME}:\n  {url}");

    let output_value = json!({
        "node": name,
        "data": data,
        "sealed": sealed,
        "administrator": "admin",
        "token": token,
        "authority": authority,
        "console": url,
    });

    // Standard output may be a file on a full disk, and the token is not stored anywhere else.
    output::print_message(format, &message, &output_value).map_err(|error| {
        CliError::failed("the node was created, but its API token could not be printed")
            .with_hint("start the node and run `argosy administrator token rotate first` on it to get a new token")
            .with_source(error)
    })
}

fn create_node(config: &NodeConfig, sftp_port: u16, passphrase: Option<Passphrase>) -> Result<Credentials, CliError> {
    let dir = config.cluster_dir();
    let options = InitOptions {
        dir,
        name: config.name.clone(),
        peer_address: config.peer_address.clone(),
        passphrase: passphrase.clone(),
    };
    Cluster::<Catalog>::init(&options).map_err(CliError::explained)?;
    let runtime = sys::runtime()?;
    let credentials = runtime.block_on(bootstrap_catalog(config, sftp_port, passphrase))?;
    write_config(config)?;
    Ok(credentials)
}

/// Starts the single-node cluster, commits the initial objects and stops it again.
async fn bootstrap_catalog(
    config: &NodeConfig,
    sftp_port: u16,
    passphrase: Option<Passphrase>,
) -> Result<Credentials, CliError> {
    let options = StartOptions {
        passphrase,
        ..StartOptions::new(config.cluster_dir(), config.peer_listen)
    };
    let cluster = Cluster::<Catalog>::start(options, Arc::new(PeerRouter::default()))
        .await
        .map_err(CliError::explained)?;
    let result = propose_initial_objects(&cluster, config, sftp_port).await;
    cluster.stop().await;
    result
}

async fn propose_initial_objects(
    cluster: &Cluster<Catalog>,
    config: &NodeConfig,
    sftp_port: u16,
) -> Result<Credentials, CliError> {
    let name = |text: &str| Name::parse(text).map_err(CliError::other);
    let admin = name("admin")?;
    let token_name = name("first")?;
    let now = Clock::system().now();

    let mut puts = Vec::new();
    let mut key_names = Vec::new();
    for (key_name, algorithm) in HOST_KEYS {
        let key_name = name(key_name)?;
        let generated = blocking(move || generate_host_key(algorithm)).await;
        let KeyPair {
            public,
            private,
            algorithm,
        } = generated.map_err(CliError::other)?.map_err(CliError::other)?;

        let sealed = cluster
            .seal(&Secret::context(Kind::HostKey, &key_name), private.as_bytes())
            .map_err(CliError::other)?;
        let host_key = HostKey {
            certificate: None,
            algorithm,
            public_key: public,
            private_key: Secret::new(sealed),
            created_at: now,
            rotation: Default::default(),
        };

        puts.push((key_name.clone(), Spec::HostKey(host_key)));
        key_names.push(key_name);
    }

    let secret = argosy_crypto::new_token().map_err(CliError::other)?;
    let administrator = Administrator::new(AdminRole::Owner);
    let token = ApiToken {
        administrator: admin.clone().into(),
        secret_hash: argosy_util::crypto::sha256(secret.as_bytes()),
        expires_at: None,
        tenants: AllowList::Any,
    };

    let issuer = Actor::Administrator {
        name: admin.clone(),
        token: token_name.clone(),
        secret_hash: token.secret_hash,
    };

    let keys = cluster.clone();
    let cluster_secret: SharedSecret = Arc::new(move |context| keys.derive(context));
    let link = Link::new(argosy_util::crypto::random().map_err(CliError::other)?, issuer, now);
    let credentials = Credentials {
        token: secret.to_string(),
        link: link.seal(&cluster_secret).map_err(CliError::other)?,
    };

    puts.extend([
        (name(SETTINGS_NAME)?, Spec::Settings(Settings::default())),
        (name("sftp")?, Spec::Service(Service::sftp(sftp_port, key_names))),
        (admin, Spec::Administrator(administrator)),
        (token_name, Spec::ApiToken(token)),
    ]);

    let command = Command {
        actor: argosy_node::local_user::node_actor(&config.name),
        from: None,
        at: now,
        transaction: Transaction {
            puts,
            ..Transaction::default()
        },
    };

    let request = RequestId(argosy_util::crypto::random().map_err(CliError::other)?);
    match cluster.propose(request, command.encode(), INITIAL_COMMIT_TIMEOUT).await {
        Ok(committed) => match committed.outcome {
            Outcome::Applied => Ok(credentials),
            Outcome::Requested => Err(CliError::failed("the initial objects wait for an approval")),
            Outcome::Rejected(rejection) => Err(CliError::failed(format!(
                "the initial objects were rejected: {rejection}"
            ))),
        },
        Err(error) => Err(CliError::failed(format!(
            "failed to commit the initial objects: {error}"
        ))),
    }
}

/// Returns the command that starts the node in `data`.
pub fn start_command(data: &Path) -> String {
    if data == Path::new(argosy_cli::DEFAULT_DATA_DIR) && Path::new(PACKAGED_UNIT).exists() {
        return "sudo systemctl enable --now argosy".to_owned();
    }
    format!("argosy serve --data {}", data.display())
}

/// Returns whether `data` contains a fully initialized node.
pub fn is_node(data: &Path) -> bool {
    data.join(config::FILE_NAME).exists()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(clap::Parser)]
    struct TestCli {
        #[command(flatten)]
        node: NewNodeArgs,
    }

    #[derive(clap::Parser)]
    struct InitCli {
        #[command(flatten)]
        init: InitArgs,
    }

    #[test]
    fn peer_has_a_default_only_for_init() {
        for (line, expected) in [
            ("x --name n1", "127.0.0.1:7400"),
            ("x --name n1 --peer 10.0.0.1:7401", "10.0.0.1:7401"),
        ] {
            let cli: InitCli = clap::Parser::parse_from(line.split(' '));
            let (_, peer, listen) = cli.init.node.identity();
            assert_eq!(peer.to_string(), expected);
            assert_eq!(listen.to_string(), expected);
        }

        let error = <TestCli as clap::Parser>::try_parse_from(["x", "--name", "n1"]).err();
        assert_eq!(error.unwrap().kind(), clap::error::ErrorKind::MissingRequiredArgument);
    }

    #[test]
    fn data_dir_is_locked_during_node_creation() {
        let data = tempfile::tempdir().unwrap();
        let cli: TestCli = clap::Parser::parse_from(["x", "--name", "n1", "--peer", "127.0.0.1:7400"]);
        let prepare_error = || cli.node.prepare(data.path()).unwrap_err();
        let (config, _lock) = cli.node.prepare(data.path()).unwrap();
        assert_eq!(prepare_error().exit, Exit::Precondition);
        // The error must not advise removing the node that is still being created.
        std::fs::create_dir(config.cluster_dir()).unwrap();
        assert!(
            prepare_error().hint.unwrap().contains("wait for it to finish"),
            "{}",
            prepare_error().message
        );
    }
}
