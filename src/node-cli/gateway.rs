//! `argosy gateway serve` and `argosy gateway enroll`, which run on a gateway's machine.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use argosy_cli::client::target::GlobalArgs;
use argosy_cli::error::CliError;
use argosy_cli::{input, output, sys};
use argosy_crypto::gateway::Token;
use argosy_gateway::{Identity, Server};
use argosy_server::config::LogFormat;
use clap::{Args, Subcommand};
use sd_notify::NotifyState;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};

use super::owner::switch_to_owner;
use super::serve::{ServeError, log_to_stderr, notify_systemd};

const DEFAULT_DATA_DIR: &str = "/var/lib/argosy-gateway";
/// The file in a gateway's data directory.
pub const IDENTITY_FILE: &str = "gateway.json";

/// The subcommands that run on the gateway's machine. Its data directory is /var/lib/argosy-gateway by default.
#[derive(Debug, Subcommand)]
pub enum GatewayCommand {
    /// Run the gateway on this machine
    ///
    /// The first start needs the token from `argosy gateway create`. The gateway keeps only its own key, in
    /// /var/lib/argosy-gateway unless --data is given, and gets its ports from the nodes.
    Serve {
        /// Address to listen on for the nodes. It also serves /health/ready and /metrics over plain HTTP
        #[arg(long, value_name = "ADDRESS:PORT", default_value = "0.0.0.0:7500")]
        listen: SocketAddr,
        /// The token, at the first start.
        #[command(flatten)]
        token: TokenArgs,
    },
    /// Prepare this machine with a token, so that `argosy gateway serve` needs none
    ///
    /// The key is stored in /var/lib/argosy-gateway unless --data is given. The nodes accept it when they next connect.
    Enroll(TokenArgs),
}

/// Where a gateway's token comes from.
#[derive(Debug, Args)]
pub struct TokenArgs {
    /// Read the gateway's token from the first line of standard input instead of --token-file
    #[arg(long, conflicts_with = "token_file")]
    token_stdin: bool,
}

/// Runs the command.
pub fn run(global: &GlobalArgs, command: GatewayCommand) -> Result<(), CliError> {
    let data = global.data.clone().unwrap_or_else(|| PathBuf::from(DEFAULT_DATA_DIR));
    match command {
        GatewayCommand::Serve { listen, token } => {
            let (identity, _) = load_or_create(&data, read_token(global, &token)?)?;
            serve(identity, listen)
        }
        GatewayCommand::Enroll(token) => {
            let token = read_token(global, &token)?.ok_or_else(|| missing_token("a token is required".to_owned()))?;
            let (_, changed) = load_or_create(&data, Some(token))?;
            let state = if changed {
                "has a new key"
            } else {
                "has already used this token"
            };
            let message = format!(
                "The gateway in {} {state}. Start or restart it with `argosy gateway serve` or the unit \
                 argosy-gateway.",
                data.display()
            );
            output::print_message(global.output, &message, &json!({ "data": data, "changed": changed }))
        }
    }
}

fn missing_token(message: String) -> CliError {
    CliError::usage(message).with_hint(
        "on a node, run `argosy gateway create`, or `argosy gateway rotate` for an existing gateway; pass the token \
         with --token-stdin or --token-file FILE",
    )
}

fn read_token(global: &GlobalArgs, args: &TokenArgs) -> Result<Option<Token>, CliError> {
    let text = match &global.token_file {
        Some(file) => input::read_token_file(file)?,
        None if args.token_stdin => input::read_token_stdin()?,
        None => return Ok(None),
    };
    let invalid = || {
        CliError::failed("this is not a valid gateway token")
            .with_hint("copy the whole line that starts with `argosy_gateway_`, once")
    };
    Token::parse(&text).map(Some).ok_or_else(invalid)
}

/// Returns the identity in `data`, and whether it is new. Only a token that it was not created with replaces it.
fn load_or_create(data: &Path, token: Option<Token>) -> Result<(Identity, bool), CliError> {
    switch_to_owner(data)?;

    let path = data.join(IDENTITY_FILE);
    let stored = match std::fs::read(&path) {
        Ok(content) => serde_json::from_slice::<Identity>(&content).ok(),
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(error) => return Err(CliError::failed(format!("cannot read {}", path.display())).with_source(error)),
    };

    match (stored, token) {
        (Some(identity), None) => Ok((identity, false)),
        (Some(identity), Some(token)) if identity.node_key == token.node_key => Ok((identity, false)),
        (None, None) => Err(missing_token(format!(
            "{} is missing or damaged, so a token is required",
            path.display()
        ))),
        (stored, Some(token)) => {
            if stored.is_some() {
                // The token may be that of another gateway, which only the nodes can tell.
                let previous = path.with_extension("json.old");
                std::fs::rename(&path, &previous).map_err(|error| {
                    CliError::failed(format!("cannot rename {}", path.display())).with_source(error)
                })?;
                output::warn(format!(
                    "this token replaces the gateway's identity; to undo that, rename {} to {IDENTITY_FILE}",
                    previous.display()
                ));
            }

            let identity = Identity::generate(&token).map_err(CliError::other)?;
            sys::create_private_dir(data)?;
            sys::write_file(&path, &serde_json::to_vec(&identity).map_err(CliError::other)?, 0o600)?;
            Ok((identity, true))
        }
    }
}

/// Runs until SIGTERM or SIGINT. A second signal skips the wait for running transfers.
fn serve(identity: Identity, listen: SocketAddr) -> Result<(), CliError> {
    let is_json = std::env::var("ARGOSY_LOG_FORMAT").is_ok_and(|format| format == "json");
    let filter = std::env::var("ARGOSY_LOG_FILTER").unwrap_or_else(|_| "info".to_owned());
    log_to_stderr(&filter, if is_json { LogFormat::Json } else { LogFormat::Text }).map_err(CliError::other)?;

    argosy_storage::posix::raise_descriptor_limit();
    let runtime = sys::runtime()?;

    let result = runtime.block_on(async {
        let listen_for = |kind| signal(kind).map_err(|error| CliError::other(ServeError::Signal(error)));
        let mut terminate = listen_for(SignalKind::terminate())?;
        let mut interrupt = listen_for(SignalKind::interrupt())?;
        let mut stop_requested = async || {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
        };

        let server = Server::start(identity, listen).map_err(|error| {
            CliError::failed(format!("cannot start the gateway on {listen}"))
                .with_hint("--listen needs an address of this machine, and a free port")
                .with_source(error)
        })?;

        notify_systemd(NotifyState::Ready);
        stop_requested().await;

        notify_systemd(NotifyState::Stopping);
        tracing::info!("gateway is stopping once no more data flows; send the signal again to stop now");
        tokio::select! {
            () = server.stop() => {}
            () = stop_requested() => {}
        }

        Ok(())
    });

    runtime.shutdown_background();
    result
}
