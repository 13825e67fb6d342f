//! The commands that are clients of the admin API. They depend on no server code; `argosy-node-cli` adds those that do.
//!
//! `resource` derives the commands of every resource kind from its schema; `kinds` holds the hand-written additions.

#[macro_use(decode_field, field)]
extern crate argosy_api;

mod access;
mod alert;
mod approval;
mod audit;
pub mod backup;
mod catalog;
pub mod client;
mod cluster;
pub mod confirm;
mod console;
mod doctor;
pub mod error;
mod event_log;
mod events;
mod file;
mod generate;
mod health;
pub mod help;
pub mod input;
mod kinds;
pub mod limits;
pub mod output;
pub mod parse;
mod pause;
mod report;
mod resource;
#[cfg(any(test, not(unix)))]
pub mod standalone;
mod status;
pub mod sys;
mod tree;

pub use self::kinds::partner::connect::RouteArgs;
use std::ffi::OsString;
use std::path::Path;

use argosy_api::Operation;
use clap::error::ErrorKind;
use clap::{CommandFactory, Parser, Subcommand};
use futures_util::FutureExt;
use serde_json::{Value, json};

use self::catalog::{apply, export, history};
use self::client::target::GlobalArgs;
use self::client::{Client, Reply, login, profile};
use self::cluster::{node, session};
use self::error::{CliError, EXIT_CODES};
use self::output::Format;
pub use self::tree::AnyCommand;

/// The data directory used when neither `--data` nor `ARGOSY_DATA` is set.
pub const DEFAULT_DATA_DIR: &str = "/var/lib/argosy";
/// File name of the admin socket in the data directory.
pub const SOCKET_NAME: &str = "admin.sock";

const EXAMPLES: &str = "\
Examples:
  # Try Argosy on this machine
  argosy demo

  # On a node, create a storage and an account
  argosy storage create files --root /srv/files/argosy
  argosy account create alice --home-storage files --password

  # Administer a remote cluster
  argosy profile add prod --server https://10.0.0.1:8443 --ca ca.crt --no-token --use
  argosy login --user anna
  argosy account list";

/// Argosy is a clustered managed file transfer server.
///
/// Changes can be made on any node and are enforced on all nodes. On a node, commands use the local admin socket and
/// need no credentials. For remote access, use --profile, or --server with an API token and the cluster's CA.
#[derive(Debug, Parser)]
#[command(
    name = "argosy",
    version,
    max_term_width = 110,
    after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}")
)]
pub struct Cli<C: Subcommand> {
    /// The options of every command.
    #[command(flatten)]
    pub global: GlobalArgs,
    /// The command.
    #[command(subcommand)]
    pub command: AnyCommand<C>,
}

/// What the commands need to know about the program that includes them.
pub struct Program {
    /// Builds the root of the program's command tree.
    pub command: fn() -> clap::Command,
    /// Returns the `host:port` of the admin port of the node in a data directory.
    pub admin_authority: fn(&Path) -> Result<String, CliError>,
    /// Returns the OpenAPI document of the admin API, if the program includes the server.
    pub openapi: Option<fn() -> serde_json::Value>,
}

/// The commands that need no server code.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show the cluster's quorum, leader and nodes
    Status,
    /// Check the whole cluster for faults and risks, and say how to fix them
    ///
    /// It changes no configuration, sends no mail and works without a quorum. The exit code is 7 if there is a finding,
    /// and 6 if a check is incomplete.
    Doctor(doctor::DoctorArgs),
    /// A command of a resource kind, which [`AnyCommand`] adds to the tree and parses.
    #[command(skip)]
    Resource(resource::ResourceCommand),
    /// List what keeps files from moving, try it again, or dismiss it
    #[command(subcommand)]
    Alert(alert::AlertCommand),
    /// List and close sessions
    #[command(subcommand)]
    Session(session::SessionCommand),
    /// Search, follow, verify and export the audit log
    #[command(subcommand)]
    Events(Box<events::EventsCommand>),
    /// Follow files from arrival to delivery, and handle failed and expected files
    #[command(subcommand)]
    File(file::FileCommand),
    /// Print and schedule reports
    #[command(subcommand)]
    Report(report::ReportCommand),
    /// Manage the nodes of the cluster, their keys and their jobs
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// Create or update objects atomically from a JSON or YAML file
    Apply(apply::ApplyArgs),
    /// Export the configuration, or a part of it, as a file for `argosy apply`
    ///
    /// Without --with-credentials, the importing cluster generates its own host keys, so host certificates are omitted
    /// too and must be signed again. Omitted data is listed on standard error.
    ///
    /// An export omits the history and the private keys of certificates. Use `argosy backup create` for a complete copy.
    ///
    /// To rename an account, export it, change `name` but not `folder`, apply the file and delete the old account. Its
    /// files are not deleted.
    Export(export::ExportArgs),
    /// Show the history of changes, compare revisions and roll back
    History(history::HistoryArgs),
    /// Review, approve and reject the changes that need a second administrator
    #[command(subcommand)]
    ChangeRequest(approval::ChangeRequestCommand),
    /// Manage connection profiles for remote clusters
    #[command(subcommand)]
    Profile(profile::ProfileCommand),
    /// Sign in as an administrator, and store the session in the profile
    ///
    /// You are asked for a code if you have enrolled an authenticator app, and to enroll one if the cluster requires
    /// it. Commands use the session instead of the profile's token until `argosy logout`.
    Login(login::LoginArgs),
    /// End the profile's session on all nodes
    Logout,
    /// Print a one-time link that signs in to the admin console
    ///
    /// The link works on any node, and gives the browser the rights with which this command runs.
    Console,
    /// Generate shell completions, man pages or the OpenAPI description
    #[command(subcommand)]
    Generate(generate::GenerateCommand),
    /// Print the version of this program
    Version,
}

/// State shared by all commands that use the admin API.
struct Context {
    client: Client,
    /// The format selected with `--output`.
    format: Format,
}

impl Context {
    /// Prepares a client for the node or the cluster that the global options select.
    fn new(global: &GlobalArgs) -> Result<Self, CliError> {
        Ok(Self {
            client: global.client()?,
            format: global.output,
        })
    }

    /// Performs an operation.
    fn call<O: Operation>(&self, operation: O) -> impl Future<Output = Result<Reply<O::Response>, CliError>> {
        self.client.call(operation)
    }

    /// Prints `message` in the table format, or `document` as JSON or YAML.
    fn print(&self, message: &str, document: &Value) -> Result<(), CliError> {
        output::print_message(self.format, message, document)
    }
}

/// A command that uses the admin API.
trait Run {
    /// Runs the command.
    fn run(self, context: &Context) -> impl Future<Output = Result<(), CliError>>;
}

/// Parses the arguments, runs the command with `dispatch`, prints any error and returns the exit code.
pub fn execute<C: Subcommand>(arguments: &[OsString], dispatch: impl FnOnce(Cli<C>) -> Result<(), CliError>) -> u8 {
    let screen = || help::screen(Cli::<C>::command(), arguments);
    let cli = match Cli::try_parse_from(arguments) {
        Ok(cli) => cli,
        Err(error) if error.kind() == ErrorKind::DisplayHelp => {
            return u8::from(output::emit(&screen()).is_err());
        }
        Err(error) if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            eprint!("{}", screen());
            return 2;
        }
        Err(error) => {
            if let Some(misplaced) = help::misplaced_command(Cli::<C>::command(), arguments, &error) {
                eprintln!("{}", error::format_chain(&misplaced));
                return misplaced.exit as u8;
            }
            if cfg!(test) {
                // The test harness captures only the output of the print macros.
                eprint!("{error}");
            } else {
                let _ = error.print();
            }
            // clap reports `--version` as an error too; it exits with code 0.
            return if error.use_stderr() { 2 } else { 0 };
        }
    };

    match dispatch(cli) {
        Ok(()) => 0,
        Err(error) => {
            eprintln!("{}", error::format_chain(&error));
            error.exit as u8
        }
    }
}

impl Command {
    /// Runs the command.
    pub fn run(self, global: &GlobalArgs, program: &Program) -> Result<(), CliError> {
        self.dispatch(global, program).or_else(|error| {
            error
                .pending
                .iter()
                .try_for_each(|problem| approval::print_pending(global.output, problem))?;
            Err(error)
        })
    }

    fn dispatch(self, global: &GlobalArgs, program: &Program) -> Result<(), CliError> {
        let format = global.output;
        let context = || Context::new(global);

        match self {
            Self::Generate(command) => command.run(global, program),
            Self::Version => {
                let version = env!("CARGO_PKG_VERSION");
                output::print_message(format, &format!("argosy {version}"), &json!({ "version": version }))
            }
            Self::Profile(command) => block_on(profile::run(global, command)),
            Self::Login(args) => block_on(login::login(global, args)),
            Self::Logout => block_on(login::logout(global)),
            Self::Status => block_on(status::run(&context()?)),
            Self::Doctor(command) => block_on(command.run(&context()?)),
            Self::Console => block_on(console::run(&context()?, program)),
            Self::Resource(command) => block_on(command.run(&context()?)),
            Self::Alert(command) => block_on(command.run(&context()?)),
            Self::Session(command) => block_on(command.run(&context()?)),
            Self::Events(command) => command.run(global),
            Self::File(command) => block_on(command.run(&context()?)),
            Self::Report(command) => block_on(command.run(&context()?)),
            Self::Node(command) => block_on(command.run(&context()?)),
            Self::Apply(command) => block_on(command.run(&context()?)),
            Self::Export(command) => block_on(command.run(&context()?)),
            Self::History(command) => block_on(command.run(&context()?)),
            Self::ChangeRequest(command) => block_on(command.run(&context()?)),
        }
    }
}

/// Runs `task` on this thread. It is boxed, so that the runtime is compiled only once.
fn block_on(task: impl Future<Output = Result<(), CliError>>) -> Result<(), CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(sys::SysError::Runtime)?.block_on(task.boxed_local())
}

#[cfg(test)]
mod tests;
