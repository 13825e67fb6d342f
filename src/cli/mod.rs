//! The command line. All commands except those in `local` and `demo` are clients of the admin API.
//!
//! `resource` derives the commands of every resource kind from its schema; `kinds` holds the hand-written additions.

mod catalog;
mod client;
mod cluster;
mod completion;
mod demo;
pub mod error;
mod input;
mod kinds;
mod limits;
mod local;
mod openapi;
mod output;
mod parse;
mod resource;
mod status;
mod sys;

use std::error::Error;
use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use self::catalog::{apply, export, get, history, rollback, watch};
use self::client::target::GlobalArgs;
use self::client::{Client, profile};
use self::cluster::{join_token, node, session};
use self::error::{CliError, EXIT_CODES};
use self::local::{init, join, node_key, serve, unlock};
use self::output::Format;

/// The data folder when neither `--data` nor `ARGOSY_DATA` names one.
pub const DATA_DEFAULT: &str = "/var/lib/argosy";
/// The admin socket's name in the data folder.
pub const SOCKET_NAME: &str = "admin.sock";

const FIRST_STEPS: &str = "\
First steps:
  argosy demo                                   three nodes on this machine, to try it out
  argosy init --help                            the first node of a real cluster
  argosy storage create files --root /srv/files/argosy
  argosy account create alice --home-storage files --home-folder /alice --password

From elsewhere:
  ARGOSY_TOKEN=... argosy --server https://10.0.0.2:8443 --ca ca.crt account list
  argosy profile add prod --server https://10.0.0.1:8443 --server https://10.0.0.2:8443 --ca ca.crt --use
  argosy account list";

/// Argosy moves files between partners: a managed-file-transfer appliance that runs as a cluster of equal nodes.
///
/// Changes are made on any node and enforced on every node. On a node, root needs no password: commands use the
/// node's local socket. From elsewhere, use --server with a token and the cluster's authority.
#[derive(Debug, Parser)]
#[command(
    name = "argosy",
    version,
    max_term_width = 110,
    after_help = format!("{FIRST_STEPS}\n\n{EXIT_CODES}")
)]
pub struct Cli {
    #[command(flatten)]
    global: GlobalArgs,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Begin a cluster: make its first node on this machine
    Init(init::InitArgs),
    /// Make this machine a node of an existing cluster
    Join(join::JoinArgs),
    /// Run this machine's node
    Serve(unlock::UnlockArgs),
    /// The passphrase of the file that holds this machine's secrets; the node must be stopped
    #[command(subcommand)]
    NodeKey(node_key::NodeKeyCommand),
    /// Run three nodes on this machine, to try it out
    Demo(demo::DemoArgs),
    /// Show the cluster: quorum, leader, nodes
    Status,
    #[command(flatten)]
    Resource(resource::ResourceCommand),
    /// Who is signed in, on which node
    #[command(subcommand)]
    Session(session::SessionCommand),
    /// The members of the cluster
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// One-time tokens for `argosy join`
    #[command(subcommand)]
    JoinToken(join_token::JoinTokenCommand),
    /// Make and change objects from a JSON or YAML file, all or none
    Apply(apply::ApplyArgs),
    /// Print objects as they are, ready for `argosy apply`
    #[command(after_help = "\
Examples:
  argosy get service
  argosy get account alice > bob.yaml             a copy: change its `name` and the home's `folder` there
  argosy apply -f bob.yaml

A copy has the keys and no password. Tokens are made for one account: take `tokens` out. To rename an account, leave
the `folder` as it is, apply the copy, and delete the account of the old name; its files stay.")]
    Get(get::GetArgs),
    /// Show changes as they are made, until Ctrl-C
    #[command(after_help = "\
Examples:
  argosy watch --kind account,group
  argosy watch --from 120 --output json | jq .name

With json, each change is one line. A watch that breaks goes on at the next server.")]
    Watch(watch::WatchArgs),
    /// Print the whole catalog as a file for `argosy apply`
    #[command(after_help = "\
Examples:
  argosy export > catalog.yaml
  argosy export --with-credentials --file catalog.yaml
  argosy apply -f catalog.yaml --batched         on another cluster

Without --with-credentials another cluster makes host keys of its own: host certificates are left out as well, to be
signed anew there. What is left out is told.

With --local the last node that is left of a cluster writes down what it knows.")]
    Export(export::ExportArgs),
    /// Show who changed what, when and from where
    #[command(after_help = "\
Examples:
  argosy history --kind account --name 'a*'
  argosy history 120                              what revision 120 changed, before and after")]
    History(history::HistoryArgs),
    /// Show what differs in an object between two revisions, or since one
    #[command(after_help = "Example:\n  argosy diff account alice 120")]
    Diff(history::DiffArgs),
    /// Make objects what they were after a revision, as one more change
    #[command(after_help = "\
Examples:
  argosy rollback 120 --dry-run
  argosy rollback 120 --object account/alice --object group/partners

Revision 120 itself stays made. To take it back as well, name the one before it: 119.
Passwords, keys, tokens, bans, switches and the authorities that a service trusts stay as they are unless
--with-credentials is given.")]
    Rollback(rollback::RollbackArgs),
    /// Print the description of the admin API (OpenAPI), for tools
    Openapi,
    /// Clusters by a name: servers, authority and token, for use from elsewhere
    #[command(subcommand)]
    Profile(profile::ProfileCommand),
    /// Print what makes a shell complete commands and options
    #[command(after_help = "\
Examples:
  argosy completion bash > /etc/bash_completion.d/argosy
  argosy completion zsh > ~/.zfunc/_argosy
  argosy completion fish > ~/.config/fish/completions/argosy.fish")]
    Completion(completion::CompletionArgs),
}

/// What every client command has.
struct Context {
    /// Asks the node.
    client: Client,
    /// How answers are written.
    format: Format,
}

/// A command that uses the admin API.
trait Run {
    /// Runs the command.
    fn run(self, context: &Context) -> impl Future<Output = Result<(), CliError>>;
}

/// Parses the arguments, runs the command, tells what went wrong; gives the exit code.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    ExitCode::from(execute(arguments))
}

fn execute(arguments: impl IntoIterator<Item = OsString>) -> u8 {
    let cli = match Cli::try_parse_from(arguments) {
        Ok(cli) => cli,
        Err(error) => {
            // Help and version come as errors too, with exit code 0.
            let _ = error.print();
            return if error.use_stderr() { 2 } else { 0 };
        }
    };
    match dispatch(cli) {
        Ok(()) => 0,
        Err(error) => {
            eprintln!("{}", error::chain(&*error));
            error.downcast_ref::<CliError>().map_or(1, |error| error.exit as u8)
        }
    }
}

fn dispatch(cli: Cli) -> Result<(), Box<dyn Error>> {
    let Cli { global, command } = cli;
    let data = global.data();
    match command {
        Command::Init(args) => {
            let passphrase = args.node.unlock.first()?;
            Ok(init::run(&data, &args, passphrase, global.output)?)
        }
        Command::Join(args) => {
            let token = input::join_token(args.token_stdin, global.token_file.as_deref())?;
            let passphrase = args.node.unlock.first()?;
            Ok(join::run(&data, &args, &token, passphrase, global.output)?)
        }
        Command::Serve(unlock) => serve::run(&data, &unlock),
        Command::NodeKey(command) => Ok(node_key::run(&data, &command, global.output)?),
        Command::Demo(args) => Ok(demo::run(&args)?),
        Command::Completion(args) => Ok(completion::run(&args)?),
        Command::Profile(command) => {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            Ok(runtime.block_on(profile::run(&global, command))?)
        }
        command => {
            let context = Context {
                client: global.client()?,
                format: global.output,
            };
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            Ok(runtime.block_on(ask(&context, command))?)
        }
    }
}

async fn ask(context: &Context, command: Command) -> Result<(), CliError> {
    match command {
        Command::Init(_)
        | Command::Join(_)
        | Command::Serve(_)
        | Command::NodeKey(_)
        | Command::Demo(_)
        | Command::Profile(_)
        | Command::Completion(_) => Ok(()),
        Command::Status => status::run(context).await,
        Command::Resource(command) => command.run(context).await,
        Command::Session(command) => command.run(context).await,
        Command::Node(command) => command.run(context).await,
        Command::JoinToken(command) => command.run(context).await,
        Command::Apply(args) => args.run(context).await,
        Command::Export(args) => args.run(context).await,
        Command::History(args) => args.run(context).await,
        Command::Diff(args) => args.run(context).await,
        Command::Rollback(args) => args.run(context).await,
        Command::Openapi => openapi::run(context).await,
        Command::Watch(args) => args.run(context).await,
        Command::Get(args) => args.run(context).await,
    }
}

#[cfg(test)]
mod tests;
