//! Lets `argosy serve` create its node from environment variables on the first start, as a container needs.
//!
//! A join token can be used once, so it cannot be part of a Compose file. Nodes that share a bootstrap directory pass
//! tokens through it instead: a new node creates `ID.request`, and a running node replaces that with `ID.token`.

use std::ffi::OsString;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::time::Instant;

use argosy_api::cluster::{CreateJoinToken, JoinTokenOptions};
use argosy_api::status::GetClusterHealth;
use argosy_cli::client::Client;
use argosy_cli::client::endpoint::Endpoint;
use argosy_cli::error::{self, CliError, Exit};
use argosy_cli::{SOCKET_NAME, input, sys};
use argosy_cluster::Passphrase;
use argosy_server::config;
use clap::Parser;
use tokio::signal::unix::{SignalKind, signal};
use zeroize::Zeroizing;

use super::init::{self, InitArgs};
use super::join::{self, JoinArgs};
use super::unlock::UnlockArgs;
use crate::{Cli, Command, limits};

/// Exists in the data directory while the node is being created, so that an interrupted attempt can be discarded.
const CREATING_MARKER: &str = "creating";
/// Exists in the data directory of a cluster's first node until `ARGOSY_BOOTSTRAP_APPLY` has been applied.
const APPLY_MARKER: &str = "apply-pending";
/// Exists in the bootstrap directory once a node has run, so that a lost first node does not create a second cluster.
const CLUSTER_MARKER: &str = "cluster-exists";

/// The variables that describe a new node, each with its flag of `init` and `join`, and whether it is required.
const NODE_VARIABLES: [(&str, &str, bool); 5] = [
    ("ARGOSY_NAME", "--name", true),
    ("ARGOSY_PEER_LISTEN", "--peer-listen", false),
    ("ARGOSY_PEER_ADDRESS", "--peer", true),
    ("ARGOSY_ADMIN_ADDRESS", "--admin", false),
    ("ARGOSY_SERVICE_ADDRESS", "--service-address", false),
];

/// The command that the environment stands for.
#[derive(Debug)]
enum Creation {
    Init(InitArgs),
    Join(JoinArgs),
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn shared_dir() -> Option<PathBuf> {
    variable("ARGOSY_BOOTSTRAP_DIR").map(PathBuf::from)
}

impl Creation {
    /// Translates `mode`, the value of `ARGOSY_BOOTSTRAP`, and the other variables.
    fn new(mode: &str, cluster_exists: bool, variable: &dyn Fn(&str) -> Option<String>) -> Result<Self, CliError> {
        let words: &[&str] = match mode {
            "init" if !cluster_exists => &["init"],
            "init" | "join" => &["join"],
            "join-learner" => &["join", "--learner"],
            _ => {
                let message = format!("invalid ARGOSY_BOOTSTRAP `{mode}`");
                return Err(CliError::usage(message).with_hint("use `init`, `join` or `join-learner`"));
            }
        };
        let mut arguments: Vec<_> = ["argosy"].iter().chain(words).map(|word| (*word).to_owned()).collect();
        for (name, flag, required) in NODE_VARIABLES {
            match variable(name) {
                Some(value) => arguments.push(format!("{flag}={value}")),
                None if required => return Err(CliError::usage(format!("ARGOSY_BOOTSTRAP requires {name}"))),
                None => {}
            }
        }
        let cli = Cli::try_parse_from(arguments).map_err(|error| {
            let text = error.to_string();
            let reason = text.lines().next().unwrap_or_default().trim_start_matches("error: ");
            let usage = CliError::usage(reason);
            NODE_VARIABLES
                .iter()
                .fold(usage, |usage, (name, flag, _)| usage.rename(flag, name))
        })?;
        match cli.command {
            Command::Init(args) => Ok(Self::Init(args)),
            Command::Join(args) => Ok(Self::Join(args)),
            _ => Err(CliError::usage("ARGOSY_BOOTSTRAP does not select a command")),
        }
    }

    fn run(&self, data: &Path, passphrase: Option<Passphrase>) -> Result<(), CliError> {
        match self {
            Self::Init(args) => {
                if variable("ARGOSY_BOOTSTRAP_APPLY").is_some() {
                    sys::write_file(&data.join(APPLY_MARKER), b"", 0o600)?;
                }
                // The token is not printed, because the output of a container is a log.
                init::create(data, args, passphrase)?;
                eprintln!("Created a new cluster. For an API token, run `argosy api-token rotate first` on this node.");
            }
            Self::Join(args) => {
                join::create(data, args, &join_token()?, passphrase)?;
                eprintln!("Joined the cluster.");
            }
        }
        Ok(())
    }
}

/// Creates a node in `data` if there is none and `ARGOSY_BOOTSTRAP` is set.
pub fn create_node_if_missing(data: &Path, unlock: &UnlockArgs) -> Result<(), CliError> {
    let Some(mode) = variable("ARGOSY_BOOTSTRAP") else {
        return Ok(());
    };
    let marker = data.join(CREATING_MARKER);
    if !init::is_node(data) {
        let cluster_exists = shared_dir().is_some_and(|dir| dir.join(CLUSTER_MARKER).exists());
        let creation = Creation::new(&mode, cluster_exists, &variable)?;
        let passphrase = unlock.initial_passphrase()?;
        super::owner::switch_to_owner(data)?;
        init::create_data_dir(data)?;
        if marker.exists() {
            let _lock = init::lock_data_dir(data)?;
            let _ = std::fs::remove_dir_all(data.join("cluster"));
        }
        // Without the marker, the remains may be those of a working node. They are kept, and creation is refused.
        if !config::is_unfinished(data) {
            sys::write_file(&marker, b"", 0o600)?;
        }
        creation.run(data, passphrase)?;
    }
    let _ = std::fs::remove_file(marker);
    if let Some(dir) = shared_dir() {
        sys::write_file(&dir.join(CLUSTER_MARKER), b"", 0o600)?;
    }
    Ok(())
}

fn join_token() -> Result<Zeroizing<String>, CliError> {
    match (variable("ARGOSY_JOIN_TOKEN_FILE"), shared_dir()) {
        (Some(file), _) => input::read_token_file(Path::new(&file)),
        (None, Some(dir)) => sys::runtime()?.block_on(until_signal(request_token(&dir))),
        (None, None) => Err(CliError::usage("a join token is required").with_hint(
            "set ARGOSY_JOIN_TOKEN_FILE to a file with the output of `argosy join-token create`, or set \
                 ARGOSY_BOOTSTRAP_DIR",
        )),
    }
}

/// Runs `work` unless a signal arrives first. The first process of a container ignores signals that it does not handle.
async fn until_signal<T>(work: impl Future<Output = Result<T, CliError>>) -> Result<T, CliError> {
    let mut terminate = signal(SignalKind::terminate()).map_err(CliError::other)?;
    tokio::select! {
        result = work => return result,
        _ = terminate.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    Err(CliError::failed("stopped while waiting for a join token"))
}

/// Asks the nodes that share `dir` for a join token, and waits for it.
async fn request_token(dir: &Path) -> Result<Zeroizing<String>, CliError> {
    let id = sys::new_request_id()?;
    let (request, token) = (dir.join(format!("{id}.request")), dir.join(format!("{id}.token")));
    sys::write_file(&request, b"", 0o600)?;
    eprintln!("Waiting for a running node to put a join token into {}.", dir.display());
    let answered = async {
        while !token.exists() {
            tokio::time::sleep(limits::BOOTSTRAP_POLL_INTERVAL).await;
        }
    };
    if tokio::time::timeout(limits::BOOTSTRAP_TIMEOUT, answered).await.is_err() {
        let _ = std::fs::remove_file(request);
        return Err(CliError::unavailable("no node has issued a join token")
            .with_hint("check that the other nodes run, have a quorum and have the same ARGOSY_BOOTSTRAP_DIR"));
    }
    let text = input::read_token_file(&token);
    let _ = std::fs::remove_file(token);
    text
}

/// Starts the threads that need the running node in `data`, if the environment asks for them.
pub fn on_node_started(data: &Path) {
    if let Some(file) = variable("ARGOSY_BOOTSTRAP_APPLY").filter(|_| data.join(APPLY_MARKER).exists()) {
        let data = data.to_owned();
        std::thread::spawn(move || apply_initial_objects(&data, &file));
    }
    let Some(dir) = shared_dir() else { return };
    let client = Client::new(vec![Endpoint::Socket(data.join(SOCKET_NAME))], None);
    let runtime = tokio::runtime::Handle::current();
    std::thread::spawn(move || {
        let mut failing = false;
        loop {
            let result = runtime.block_on(answer_requests(&dir, &client));
            if let (Err(error), false) = (&result, failing) {
                let error = error::format_chain(error);
                tracing::warn!(dir = %dir.display(), %error, "failed to issue a join token");
            }
            failing = result.is_err();
            std::thread::sleep(limits::BOOTSTRAP_POLL_INTERVAL);
        }
    });
}

/// Runs `argosy apply` on `file`. After a failure, it is run again at the next start.
fn apply_initial_objects(data: &Path, file: &str) {
    let words = ["argosy", "apply", "--yes", "--file", file, "--data"];
    let arguments = || words.into_iter().map(OsString::from).chain([data.into()]);
    let deadline = Instant::now() + limits::BOOTSTRAP_TIMEOUT;
    loop {
        match crate::execute(arguments().collect()) {
            0 => break,
            // The node may not have elected itself yet.
            exit if exit == Exit::Unavailable as u8 && Instant::now() < deadline => {
                std::thread::sleep(limits::BOOTSTRAP_POLL_INTERVAL);
            }
            _ => {
                tracing::error!(file, "failed to apply the initial objects; fix the file and restart");
                return;
            }
        }
    }
    let _ = std::fs::remove_file(data.join(APPLY_MARKER));
}

async fn answer_requests(dir: &Path, client: &Client) -> Result<(), CliError> {
    let entries = std::fs::read_dir(dir).map_err(CliError::other)?;
    for request in entries.flatten().map(|entry| entry.path()) {
        if request.extension().is_none_or(|extension| extension != "request") {
            continue;
        }
        // Without a quorum, the request is left for later.
        if client.call(GetClusterHealth {}).await.is_err() {
            break;
        }
        // Only one node succeeds in removing the request.
        if std::fs::remove_file(&request).is_ok() {
            let ttl = Some(limits::BOOTSTRAP_TOKEN_TTL);
            let options = JoinTokenOptions { ttl };
            let token = client.call(CreateJoinToken { options }).await?.value.token;
            sys::write_file(&request.with_extension("token"), token.as_bytes(), 0o600)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn environment_selects_the_command_and_errors_name_the_variable() {
        let creation = |mode: &str, cluster_exists: bool, peer: Option<&str>| {
            let variable = |name: &str| match name {
                "ARGOSY_NAME" => Some("n1".to_owned()),
                "ARGOSY_PEER_ADDRESS" => peer.map(str::to_owned),
                _ => None,
            };
            Creation::new(mode, cluster_exists, &variable)
        };
        let peer = Some("10.0.0.1:7400");
        assert!(matches!(creation("init", false, peer), Ok(Creation::Init(_))));
        for (mode, cluster_exists) in [("init", true), ("join", false), ("join-learner", false)] {
            assert!(
                matches!(creation(mode, cluster_exists, peer), Ok(Creation::Join(_))),
                "{mode}"
            );
        }
        for (mode, peer, expected) in [
            ("yes", peer, "ARGOSY_BOOTSTRAP"),
            ("init", None, "ARGOSY_PEER_ADDRESS"),
            ("init", Some("no port"), "ARGOSY_PEER_ADDRESS"),
        ] {
            let message = creation(mode, false, peer).unwrap_err().message;
            assert!(message.contains(expected), "{message}");
        }
    }
}
