//! `argosy init`: makes the first node of a new cluster.
//!
//! What the folder of a cluster holds is left to the cluster crate; the first objects are made here.

use std::fs::{File, TryLockError};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use argosy_cluster::{Cluster, InitOptions, Passphrase, StartOptions};
use argosy_model::catalog::{
    Actor, AdminRole, Administrator, ApiToken, Catalog, Command, HostKey, Kind, Outcome, SETTINGS_NAME, Secret,
    Service, Settings, Spec, Transaction,
};
use argosy_model::clock::Clock;
use argosy_model::ids::Name;
use serde_json::json;

use super::unlock::UnlockArgs;
use crate::cli::client::trust;
use crate::cli::error::{CliError, Exit};
use crate::cli::output::{self, Format};
use crate::cli::{parse, sys};
use crate::server::config::{self, LogFormat, NodeConfig};

/// How long the first change of a cluster of one may take.
const FIRST_CHANGE_MAX: Duration = Duration::from_secs(20);

/// What is said when the only place where the token ever stands took nothing, such as a full disk.
const TOKEN_LOST: &str = "the node is made, but its token could not be written; once the node runs, `argosy api-token \
                          rotate first` makes another there";

/// Options of `argosy init`.
#[derive(Debug, Clone, clap::Args)]
pub struct InitArgs {
    #[command(flatten)]
    pub node: NewNodeArgs,
    /// Port of the SFTP service that is made, on every node
    #[arg(long, value_name = "PORT", default_value_t = 2022, value_parser = clap::value_parser!(u16).range(1..))]
    sftp_port: u16,
}

/// What a new node is called and where it listens.
#[derive(Debug, Clone, clap::Args)]
pub struct NewNodeArgs {
    /// The node's name, unique in the cluster and fixed
    #[arg(long, value_name = "NAME", value_parser = parse::name)]
    name: String,
    /// Where the other nodes reach this one (mutual TLS)
    #[arg(long, value_name = "IP:PORT")]
    peer: SocketAddr,
    /// Where services such as SFTP listen on this node; 0.0.0.0 is every address
    #[arg(long, value_name = "IP", default_value = "0.0.0.0")]
    service_address: IpAddr,
    /// Where the admin API listens on this node (HTTPS)
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:8443")]
    admin: SocketAddr,
    // Where a passphrase comes from, the node's key file is sealed under it.
    #[command(flatten)]
    pub unlock: UnlockArgs,
}

impl NewNodeArgs {
    /// The configuration of the node that these arguments describe, and what keeps `data` for who makes it; refuses a
    /// folder that holds one.
    pub fn prepare(&self, data: &Path) -> Result<(NodeConfig, File), CliError> {
        let config = NodeConfig {
            data: data.to_owned(),
            name: self.name.clone(),
            peer_address: self.peer,
            peer_listen: self.peer,
            service_address: self.service_address,
            admin_address: self.admin,
            admin_proxy_networks: Vec::new(),
            log_format: LogFormat::Text,
            log_filter: config::LOG_FILTER.to_owned(),
            passphrase_file: self.unlock.file()?,
            shutdown_delay: None,
        };
        sys::make_private_folder(data)?;
        // Before the looks: what another one has made so far is not broken off.
        let alone = hold(data)?;
        if config::is_unfinished(data) {
            let file = data.join(config::FILE_NAME);
            let message = format!("{} is missing; {}", file.display(), config::UNFINISHED);
            return Err(CliError::new(Exit::Precondition, message));
        }
        if config.cluster_folder().exists() {
            let data = data.display();
            let message = format!(
                "{data} holds a node already; start it with `argosy serve --data {data}`, or name another folder. One \
                 that was removed from its cluster cannot come back: move this folder away, then begin again"
            );
            return Err(CliError::new(Exit::Precondition, message));
        }
        Ok((config, alone))
    }
}

/// Keeps other commands from making a node in `data` for as long as the result lives: one that fails takes away what is
/// half made there, and it must be its own.
fn hold(data: &Path) -> Result<File, CliError> {
    let shown = data.display();
    let folder = File::open(data)
        .map_err(|error| CliError::failed(format!("the folder {shown} cannot be opened")).because(error))?;
    match folder.try_lock() {
        Err(TryLockError::WouldBlock) => {
            let message =
                format!("another `argosy init` or `argosy join` is making a node in {shown}; let it end first");
            Err(CliError::new(Exit::Precondition, message))
        }
        // Not every file system can lock a folder; the cluster's own checks hold there as well.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(folder),
    }
}

/// Writes the node's configuration file; last, so that a folder without one is no node.
pub fn write_config(config: &NodeConfig) -> Result<(), sys::SysError> {
    sys::write_file(&config.data.join(config::FILE_NAME), config.render().as_bytes(), 0o640)
}

/// Runs the command; the node's key file is sealed under `passphrase`, if there is one.
pub fn run(data: &Path, args: &InitArgs, passphrase: Option<Passphrase>, format: Format) -> Result<(), CliError> {
    let (config, _alone) = args.node.prepare(data)?;
    let sealed = passphrase.is_some();
    let made = make(&config, args.sftp_port, passphrase);
    if made.is_err() {
        // Nothing was acknowledged: a half-made node must not stand in the way of the next try.
        let _ = std::fs::remove_dir_all(config.cluster_folder());
    }
    let token = made?;
    let authority = trust::fingerprint_of_file(&config.cluster_folder().join("ca.crt")).ok();
    let authority = authority.map(|fingerprint| fingerprint.to_string());
    let (name, data) = (&config.name, config.data.display().to_string());
    let mut said = format!("Node `{name}` is the first of a new cluster, in {data}.\n");
    if sealed {
        said += "Its key is sealed under the passphrase that was given; each start needs it.\n";
    }
    said += &format!("administrator: admin\ntoken: {token}\n");
    if let Some(fingerprint) = &authority {
        said += &format!("authority: {fingerprint}\n");
    }
    said += "The token is shown only now; --ca takes the authority, for commands from elsewhere. Next:\n";
    said += &format!("  argosy serve --data {data}");
    let whole = json!({
        "node": name,
        "data": data,
        "sealed": sealed,
        "administrator": "admin",
        "token": token,
        "authority": authority,
    });
    output::told(format, &said, &whole).map_err(|error| CliError {
        message: TOKEN_LOST.to_owned(),
        ..error
    })
}

fn make(config: &NodeConfig, sftp_port: u16, passphrase: Option<Passphrase>) -> Result<String, CliError> {
    let folder = config.cluster_folder();
    let options = InitOptions {
        folder,
        name: config.name.clone(),
        peer_address: config.peer_address,
        passphrase: passphrase.clone(),
    };
    Cluster::<Catalog>::init(&options).map_err(CliError::other)?;
    let runtime = sys::runtime()?;
    let token = runtime.block_on(first_objects(config, sftp_port, passphrase))?;
    write_config(config)?;
    Ok(token)
}

/// Starts the cluster of one for as long as its first change takes.
async fn first_objects(
    config: &NodeConfig,
    sftp_port: u16,
    passphrase: Option<Passphrase>,
) -> Result<String, CliError> {
    let options = StartOptions {
        passphrase,
        ..StartOptions::new(config.cluster_folder(), config.peer_listen)
    };
    let cluster = Cluster::<Catalog>::start(options, Arc::new(sys::NoPeers))
        .await
        .map_err(CliError::other)?;
    let result = propose_first(&cluster, config, sftp_port).await;
    cluster.stop().await;
    result
}

async fn propose_first(cluster: &Cluster<Catalog>, config: &NodeConfig, sftp_port: u16) -> Result<String, CliError> {
    let name = |text: &str| Name::parse(text).map_err(CliError::other);
    let (admin, token_name, key_name) = (name("admin")?, name("first")?, name("ed25519")?);
    let now = Clock::system().now();
    let (public, private) = argosy_auth::generate_host_key("ssh-ed25519").map_err(CliError::other)?;
    let sealed = cluster
        .seal(&Secret::context(Kind::HostKey, &key_name), private.as_bytes())
        .map_err(CliError::other)?;
    let secret = argosy_admin::crypto::new_token().map_err(CliError::other)?;
    let host_key = HostKey {
        certificate: None,
        algorithm: "ssh-ed25519".to_owned(),
        public,
        private: Secret::new(sealed),
        created_at: now,
    };
    let administrator = Administrator {
        enabled: true,
        role: AdminRole::Owner,
        password: None,
    };
    let token = ApiToken {
        administrator: admin.clone().into(),
        secret_hash: argosy_admin::crypto::sha256(secret.as_bytes()),
        expires_at: None,
    };
    let puts = vec![
        (name(SETTINGS_NAME)?, Spec::Settings(Settings::default())),
        (key_name.clone(), Spec::HostKey(host_key)),
        (name("sftp")?, Spec::Service(Service::sftp(sftp_port, vec![key_name]))),
        (admin, Spec::Administrator(administrator)),
        (token_name, Spec::ApiToken(token)),
    ];
    let command = Command {
        actor: Actor::Root {
            node: config.name.clone(),
        },
        from: None,
        at: now,
        transaction: Transaction {
            puts,
            ..Transaction::default()
        },
    };
    let request = sys::new_request_id()?;
    match cluster.propose(request, command.encode(), FIRST_CHANGE_MAX).await {
        Ok(committed) => match committed.outcome {
            Outcome::Applied => Ok(secret.to_string()),
            Outcome::Rejected(rejection) => {
                Err(CliError::failed(format!("the first objects were refused: {rejection}")))
            }
        },
        Err(error) => Err(CliError::failed(format!(
            "the first objects could not be written: {error}"
        ))),
    }
}

/// Whether `data` holds a whole node.
pub fn is_node(data: &Path) -> bool {
    data.join(config::FILE_NAME).exists()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        node: NewNodeArgs,
    }

    #[test]
    fn a_folder_in_which_a_node_is_being_made_is_left_to_who_makes_it() {
        let data = tempfile::tempdir().unwrap();
        let line: Line = clap::Parser::parse_from(["x", "--name", "n1", "--peer", "127.0.0.1:7400"]);
        let refused = || line.node.prepare(data.path()).unwrap_err();
        let (config, _alone) = line.node.prepare(data.path()).unwrap();
        assert_eq!(refused().exit, Exit::Precondition);
        // Half made as it is, it is nothing to be removed.
        std::fs::create_dir(config.cluster_folder()).unwrap();
        assert!(refused().message.contains("let it end"), "{}", refused().message);
    }
}
