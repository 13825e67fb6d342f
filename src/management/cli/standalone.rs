//! The `argosy` program on Windows, which has no server code.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Args, CommandFactory, Subcommand};
use serde_json::json;

use crate::backup::CreateArgs;
use crate::error::CliError;
use crate::{AnyCommand, Program, output};

type Cli = crate::Cli<Command>;

/// As on Linux. The main thread of a Windows program has too little for the parser.
const STACK_BYTES: usize = 8 << 20;

const PROGRAM: Program = Program {
    command: Cli::command,
    openapi: None,
    admin_authority: |_| Err(needs_linux()),
};

/// The commands that differ from those of the build for Linux.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create and schedule backups
    #[command(subcommand)]
    Backup(BackupCommand),
    #[command(hide = true, aliases = ["demo", "import", "join", "serve"])]
    Init(Ignored),
    #[command(subcommand)]
    Gateway(GatewayCommand),
    #[command(subcommand)]
    Node(NodeCommand),
    #[command(subcommand)]
    Storage(StorageCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum GatewayCommand {
    #[command(hide = true, alias = "enroll")]
    Serve(Ignored),
}

#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    #[command(hide = true)]
    Recover(Ignored),
    #[command(subcommand)]
    Key(NodeKeyCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum NodeKeyCommand {
    #[command(hide = true, alias = "unseal")]
    Seal(Ignored),
}

#[derive(Debug, Subcommand)]
pub(crate) enum StorageCommand {
    #[command(hide = true)]
    Decrypt(Ignored),
}

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Write an encrypted backup of the cluster to a file (owners only)
    ///
    /// The backup contains the configuration, its history, all private keys and the cluster CA, but no uploaded files.
    Create(CreateArgs),
    #[command(hide = true, alias = "restore")]
    Verify(Ignored),
}

/// This command exists only in the build for Linux
#[derive(Debug, Args)]
pub(crate) struct Ignored {
    /// Any arguments
    #[arg(hide = true, trailing_var_arg = true, allow_hyphen_values = true)]
    _arguments: Vec<OsString>,
}

fn needs_linux() -> CliError {
    CliError::usage("this command needs a node's code, which exists only in the build for Linux")
        .with_hint("run it on a node; all commands that `argosy --help` lists here work over the admin API")
}

/// Parses the arguments, runs the command, prints any error and returns the exit code.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let arguments: Vec<_> = arguments.into_iter().collect();
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    let running = thread.spawn(move || crate::execute(&arguments, dispatch));
    ExitCode::from(running.ok().and_then(|thread| thread.join().ok()).unwrap_or(1))
}

fn dispatch(Cli { global, command }: Cli) -> Result<(), CliError> {
    match command {
        AnyCommand::Local(Command::Backup(BackupCommand::Create(args))) => {
            let client = global.client()?;
            args.download(&client, &args.backup.passphrase_text(true)?)?.commit()?;
            let file = args.backup.file.display();
            let message = format!("Created {file}. `argosy backup verify` on Linux can check it.");
            output::print_message(global.output, &message, &json!({ "file": file.to_string() }))
        }
        AnyCommand::Local(_) => Err(needs_linux()),
        AnyCommand::Remote(command) => command.run(&global, &PROGRAM),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[test]
    fn commands_that_need_a_node_say_so() {
        for line in [
            "init --name a",
            "serve",
            "demo --port 1",
            "import csv a.csv",
            "backup restore f",
            "gateway serve",
            "node recover",
            "node key unseal --passphrase-stdin",
            "storage decrypt f --from a --to b",
        ] {
            let cli = Cli::try_parse_from(["argosy"].into_iter().chain(line.split(' '))).unwrap();
            assert_eq!(
                dispatch(cli).unwrap_err().to_string(),
                needs_linux().to_string(),
                "{line}"
            );
        }
    }
}
