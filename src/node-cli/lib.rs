//! The commands that act on this machine and need server code. With those of [`argosy_cli`], they form the `argosy`
//! program.

mod apply_file;
mod backup;
mod bootstrap;
mod decrypt;
mod demo;
mod gateway;
mod init;
mod join;
mod limits;
mod logging;
mod node_key;
mod os;
mod owner;
mod recover;
mod serve;
mod unlock;

use std::ffi::OsString;
use std::net::IpAddr;
use std::path::Path;
use std::process::ExitCode;

use argosy_automation::script::sandbox;
use argosy_cli::error::CliError;
use argosy_cli::{AnyCommand, Program, input};
use argosy_server::config::NodeConfig;
use clap::{CommandFactory, Subcommand};

type Cli = argosy_cli::Cli<Command>;

const PROGRAM: Program = Program {
    command: Cli::command,
    openapi: Some(argosy_admin::openapi::document),
    admin_authority: |data| load_config(data).map(|config| admin_authority(&config)),
};

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a cluster with this machine as its first node
    Init(init::InitArgs),
    /// Add this machine to an existing cluster
    Join(join::JoinArgs),
    /// Run the node on this machine
    ///
    /// If the data directory has no node and ARGOSY_BOOTSTRAP is set, the node is first created from ARGOSY_NAME and
    /// ARGOSY_PEER_ADDRESS. With `auto`, it forms a cluster with ARGOSY_BOOTSTRAP_PEERS or joins theirs, using the secret in
    /// ARGOSY_BOOTSTRAP_SECRET_FILE. `init` creates a cluster; `join` and `join-learner` use ARGOSY_JOIN_TOKEN_FILE.
    Serve(unlock::UnlockArgs),
    /// Create, schedule, verify and restore backups
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Run a three-node demo cluster on this machine
    Demo(demo::DemoArgs),
    /// Convert accounts from another server or a CSV file for `argosy apply`
    ///
    /// This needs no running server. Settings that cannot be converted are listed; where they could restrict access, the
    /// account gets less access or is imported disabled.
    #[command(subcommand)]
    Import(argosy_import::ImportCommand),
    // These are merged into the groups of `argosy_cli`, which have the help texts.
    #[command(subcommand)]
    Gateway(gateway::GatewayCommand),
    #[command(subcommand)]
    Node(NodeCommand),
    #[command(subcommand)]
    Storage(StorageCommand),
}

#[derive(Debug, Subcommand)]
enum NodeCommand {
    #[command(subcommand)]
    Key(node_key::NodeKeyCommand),
    /// Turn this node into a one-node cluster after a permanent loss of quorum
    ///
    /// The node must be stopped, and all other nodes must be powered down. It keeps its identity, its keys and every
    /// change that it has received, and rejects the old members from then on. Jobs are paused until `argosy node job resume`.
    Recover(recover::RecoverArgs),
}

#[derive(Debug, Subcommand)]
enum StorageCommand {
    /// Recover files from a copy of an encrypted storage, without a cluster
    ///
    /// The keys come from a backup. Each file is verified before it gets its name, and no existing file is replaced. Files
    /// that cannot be recovered are listed, and make the command fail at its end.
    Decrypt(decrypt::DecryptArgs),
}

/// Parses the arguments, runs the command, prints any error and returns the exit code.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let arguments: Vec<_> = arguments.into_iter().collect();
    match arguments.get(1) {
        Some(command) if command == sandbox::SUBCOMMAND => sandbox::main(&arguments[2..]),
        _ => ExitCode::from(execute(arguments)),
    }
}

fn execute(arguments: Vec<OsString>) -> u8 {
    let mut logged_exit = None;
    let exit = argosy_cli::execute(&arguments, |cli: Cli| match dispatch(cli) {
        Err(error) if logging::is_journal() => {
            logging::print(tracing::Level::ERROR, &argosy_cli::error::format_chain(&error));
            logged_exit = Some(error.exit as u8);
            Ok(())
        }
        result => result,
    });
    logged_exit.unwrap_or(exit)
}

fn dispatch(Cli { global, command }: Cli) -> Result<(), CliError> {
    let command = match command {
        AnyCommand::Local(command) => command,
        AnyCommand::Remote(command) => return command.run(&global, &PROGRAM),
    };
    let data_dir = global.data_dir();
    let format = global.output;
    match command {
        Command::Init(args) => init::run(&data_dir, &args, args.node.unlock.initial_passphrase()?, format)?,
        Command::Join(args) => {
            let token = input::read_join_token(args.token_stdin, global.token_file.as_deref())?;
            join::run(&data_dir, &args, &token, args.node.unlock.initial_passphrase()?, format)?;
        }
        Command::Serve(unlock) => serve::run(&data_dir, &unlock)?,
        Command::Node(NodeCommand::Key(command)) => node_key::run(&data_dir, &command, format)?,
        Command::Backup(command) => backup::run(&global, &command)?,
        Command::Node(NodeCommand::Recover(args)) => recover::recover(&data_dir, &args, format)?,
        Command::Storage(StorageCommand::Decrypt(args)) => decrypt::run(&args, format)?,
        Command::Import(command) => argosy_import::run(&command, format)?,
        Command::Demo(args) => demo::run(&args).map_err(CliError::explained)?,
        Command::Gateway(command) => gateway::run(&global, command)?,
    }
    Ok(())
}

/// Loads the configuration of the node in `data`, with the overrides from the environment.
fn load_config(data: &Path) -> Result<NodeConfig, CliError> {
    NodeConfig::load(data, &|key| std::env::var(key).ok()).map_err(CliError::explained)
}

/// Returns the `host:port` at which a browser reaches the admin port of a node.
fn admin_authority(config: &NodeConfig) -> String {
    let host = match config.admin_address.ip() {
        address if !address.is_unspecified() => address.to_string(),
        _ => config
            .admin_names
            .first()
            .cloned()
            .unwrap_or_else(|| config.peer_address.host()),
    };
    match host.parse() {
        Ok(IpAddr::V6(address)) => format!("[{address}]:{}", config.admin_address.port()),
        _ => format!("{host}:{}", config.admin_address.port()),
    }
}

#[cfg(test)]
mod tests;
