//! Lets `argosy serve` create its node from environment variables on the first start, as a container needs, and admit the
//! empty nodes that have the bootstrap secret.

use std::path::Path;
use std::sync::Arc;

use argosy_api::approval::{OVERRIDE_HEADER, REASON_HEADER};
use argosy_api::cluster::{CreateJoinToken, JoinTokenOptions, RemoveNode};
use argosy_api::{Operation, ProblemCode};
use argosy_cli::client::Client;
use argosy_cli::client::endpoint::Endpoint;
use argosy_cli::error::{self, CliError, Exit};
use argosy_cli::{AnyCommand, SOCKET_NAME, input, sys};
use argosy_cluster::bootstrap::{Decision, DiscoverOptions, discover};
use argosy_cluster::{Admission, BootstrapKey, NodeId, Passphrase};
use argosy_server::config;
use argosy_util::error::root_cause;
use argosy_util::task::blocking;
use clap::Parser;
use clap::error::ContextKind;
use futures_util::FutureExt;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

use super::init::{self, InitArgs};
use super::join::{self, JoinArgs};
use super::unlock::UnlockArgs;
use crate::{Cli, Command, limits};

/// Exists in the data directory while the node is being created, so that an interrupted attempt can be discarded.
const CREATING_MARKER: &str = "creating";
/// Exists in the data directory while an empty node looks for its cluster.
const VOTE_FILE: &str = "bootstrap-vote";

/// The variables that describe a new node, each with its flag of `init` and `join`, and whether it is required.
const NODE_VARIABLES: [(&str, &str, bool); 5] = [
    ("ARGOSY_NAME", "--name", true),
    ("ARGOSY_PEER_LISTEN", "--peer-listen", false),
    ("ARGOSY_PEER_ADDRESS", "--peer", true),
    ("ARGOSY_ADMIN_ADDRESS", "--admin", false),
    ("ARGOSY_SERVICE_ADDRESS", "--service-address", false),
];

/// Returns the value of an environment variable, unless it is empty.
pub fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn required(name: &str) -> Result<String, CliError> {
    variable(name).ok_or_else(|| CliError::usage(format!("ARGOSY_BOOTSTRAP requires {name}")))
}

/// Translates the variables that describe the node into the arguments of `init`.
fn node_arguments(variable: &dyn Fn(&str) -> Option<String>) -> Result<InitArgs, CliError> {
    let mut arguments = vec!["argosy".to_owned(), "init".to_owned()];
    for (name, flag, required) in NODE_VARIABLES {
        match variable(name) {
            Some(value) => arguments.push(format!("{flag}={value}")),
            None if required => return Err(CliError::usage(format!("ARGOSY_BOOTSTRAP requires {name}"))),
            None => {}
        }
    }

    let cli = Cli::try_parse_from(arguments).map_err(|error| {
        // The argument is given as `--flag <VALUE>`.
        let argument = error
            .get(ContextKind::InvalidArg)
            .map(ToString::to_string)
            .unwrap_or_default();
        let invalid = NODE_VARIABLES
            .iter()
            .find(|(_, flag, _)| argument.split(' ').next() == Some(flag));
        match invalid {
            Some((name, ..)) => CliError::usage(format!("{name} is invalid: {}", root_cause(&error))),
            None => CliError::usage(error.to_string()),
        }
    })?;

    match cli.command {
        AnyCommand::Local(Command::Init(args)) => Ok(args),
        _ => Err(CliError::usage("ARGOSY_BOOTSTRAP does not select a command")),
    }
}

fn bootstrap_key() -> Result<BootstrapKey, CliError> {
    let secret = input::read_token_file(Path::new(&required("ARGOSY_BOOTSTRAP_SECRET_FILE")?))?;
    BootstrapKey::derive(secret.as_bytes()).map_err(|error| CliError::usage(error.to_string()))
}

/// How a node is to be created.
enum Mode {
    Init,
    Join { is_learner: bool },
    Auto(DiscoverOptions),
}

impl Mode {
    /// Translates the value of `ARGOSY_BOOTSTRAP`.
    fn new(mode: &str, data: &Path, args: &InitArgs) -> Result<Self, CliError> {
        let parse = |peer: &str| {
            let invalid = |error| CliError::usage(format!("invalid `{peer}` in ARGOSY_BOOTSTRAP_PEERS: {error}"));
            peer.trim().parse().map_err(invalid)
        };

        let (name, peer_address, peer_listen) = args.node.identity();
        Ok(match mode {
            "init" => Self::Init,
            "join" => Self::Join { is_learner: false },
            "join-learner" => Self::Join { is_learner: true },
            "auto" => Self::Auto(DiscoverOptions {
                key: bootstrap_key()?,
                name,
                peer_address,
                peer_listen,
                peers: required("ARGOSY_BOOTSTRAP_PEERS")?
                    .split(',')
                    .map(parse)
                    .collect::<Result<_, _>>()?,
                vote_file: data.join(VOTE_FILE),
            }),
            _ => {
                let message = format!("invalid ARGOSY_BOOTSTRAP `{mode}`");
                return Err(CliError::usage(message).with_hint("use `auto`, `init`, `join` or `join-learner`"));
            }
        })
    }

    fn create(&self, data: &Path, args: &InitArgs, passphrase: Option<&Passphrase>) -> Result<(), CliError> {
        let init = || {
            // The token is not printed, because the output of a container is a log.
            init::create(data, args, passphrase.cloned())?;
            eprintln!(
                "Created a new cluster. For an API token, run `argosy administrator token rotate first` on this node."
            );
            Ok(())
        };

        let join = |token: &str, learner| {
            let args = JoinArgs {
                node: args.node.clone(),
                token_stdin: false,
                learner,
            };
            join::create(data, &args, token, passphrase.cloned())?;
            eprintln!("Joined the cluster.");
            Ok::<_, CliError>(())
        };

        let options = match self {
            Self::Init => return init(),
            Self::Join { is_learner } => {
                let token = input::read_token_file(Path::new(&required("ARGOSY_JOIN_TOKEN_FILE")?))?;
                return join(&token, *is_learner);
            }
            Self::Auto(options) => options,
        };

        loop {
            let decision = discover(options, |reason| eprintln!("Waiting: {reason}"));
            match sys::runtime()?.block_on(decision).map_err(CliError::explained)? {
                Decision::Init => return init(),
                Decision::Join(token) => match join(&token, false) {
                    Err(error) if !config::is_unfinished(data) => {
                        crate::logging::print(
                            tracing::Level::WARN,
                            &format!("Waiting: {}", error::format_chain(&error)),
                        );
                    }
                    result => return result,
                },
            }
            std::thread::sleep(limits::BOOTSTRAP_RETRY_DELAY);
        }
    }
}

/// Creates a node in `data` if there is none and `ARGOSY_BOOTSTRAP` is set. Drop the result once other code handles signals.
pub fn create_node_if_missing(data: &Path, unlock: &UnlockArgs) -> Result<Option<oneshot::Sender<()>>, CliError> {
    let Some(mode) = variable("ARGOSY_BOOTSTRAP") else {
        return Ok(None);
    };

    let marker = data.join(CREATING_MARKER);
    let mut guard = None;
    if !init::is_node(data) {
        let args = node_arguments(&variable)?;
        let mode = Mode::new(&mode, data, &args)?;
        let passphrase = unlock.initial_passphrase()?;

        super::owner::switch_to_owner(data)?;
        init::create_data_dir(data)?;

        if marker.exists() {
            let _lock = init::lock_data_dir(data)?;
            let _ = std::fs::remove_dir_all(data.join("cluster"));
        }

        // Without the marker, the remains may be those of a working node, which must not tell its peers that it is empty.
        if config::is_unfinished(data) {
            return args.node.prepare(data).map(|_| None);
        }

        sys::write_file(&marker, b"", 0o600)?;
        guard = Some(exit_on_signal()?);
        mode.create(data, &args, passphrase.as_ref())?;
    }

    for file in [marker, data.join(VOTE_FILE)] {
        let _ = std::fs::remove_file(file);
    }

    Ok(guard)
}

/// Ends the process on SIGTERM or SIGINT until the result is dropped. The first process of a container ignores signals that it
/// does not handle, and the creation of a node can be interrupted at any point.
fn exit_on_signal() -> Result<oneshot::Sender<()>, CliError> {
    let (guard, dropped) = oneshot::channel();
    let runtime = sys::runtime()?;
    let listen = |kind| runtime.block_on(async { signal(kind) }).map_err(CliError::other);
    let mut terminate = listen(SignalKind::terminate())?;
    let mut interrupt = listen(SignalKind::interrupt())?;
    std::thread::spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                _ = dropped => return,
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            crate::logging::print(tracing::Level::ERROR, "error: stopped before the node had started");
            std::process::exit(Exit::Failed as i32);
        });
    });
    Ok(guard)
}

/// Returns how the node in `data` admits empty nodes, if it has a bootstrap secret.
pub fn admission(data: &Path) -> Result<Option<Admission>, CliError> {
    if variable("ARGOSY_BOOTSTRAP_SECRET_FILE").is_none() {
        return Ok(None);
    }
    let socket = data.join(SOCKET_NAME);
    let admit = move |former| {
        let socket = socket.clone();
        // The client's futures must stay on one thread.
        let admitted = blocking(move || {
            let client = Client::new(vec![Endpoint::Socket(socket)], None);
            let admitted = tokio::runtime::Handle::current().block_on(admit(&client, former));
            admitted.map_err(|error| error::format_chain(&error))
        });
        async move { admitted.await.map_err(|error| error.to_string())? }.boxed()
    };
    Ok(Some(Admission {
        key: bootstrap_key()?,
        admit: Arc::new(admit),
    }))
}

/// Does what an administrator would, so that the events are recorded and the secrets are sealed with a new key.
async fn admit(client: &Client, former: Option<NodeId>) -> Result<String, CliError> {
    let ttl = Some(limits::BOOTSTRAP_TOKEN_TTL);
    let options = JoinTokenOptions { ttl };
    // The token comes first, so that no node is removed for one that cannot join.
    let token = call_without_approval(client, CreateJoinToken { options }).await?.token;
    if let Some(former) = former
        && let Err(error) = call_without_approval(client, RemoveNode { id: former.to_string() }).await
        && error.code != Some(ProblemCode::NotFound)
    {
        return Err(error);
    }
    Ok(token)
}

/// Root on this node has allowed the change by providing the secret. If it needs approval, the override is recorded and reported.
async fn call_without_approval<O: Operation>(client: &Client, operation: O) -> Result<O::Response, CliError> {
    let mut request = operation.to_request();
    let reason = argosy_util::percent::encode("an empty node has the bootstrap secret");
    let headers = [(REASON_HEADER, reason), (OVERRIDE_HEADER, true.to_string())];
    request
        .headers
        .extend(headers.map(|(name, value)| (name.to_owned(), value)));
    Ok(client.request(request, O::decode_response).await?.value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_variable() {
        let arguments = |peer: Option<&str>| {
            node_arguments(&|name| match name {
                "ARGOSY_NAME" => Some("n1".to_owned()),
                "ARGOSY_PEER_ADDRESS" => peer.map(str::to_owned),
                _ => None,
            })
        };
        for peer in [None, Some("no port")] {
            let message = arguments(peer).unwrap_err().message;
            assert!(message.contains("ARGOSY_PEER_ADDRESS"), "{message}");
        }
        let args = arguments(Some("10.0.0.1:7400")).unwrap();
        let error = Mode::new("yes", Path::new("/"), &args).err().unwrap();
        assert!(error.message.contains("ARGOSY_BOOTSTRAP"), "{error}");
    }
}
