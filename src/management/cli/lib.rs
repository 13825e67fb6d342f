//! The commands that are clients of the admin API. They depend on no server code; `argosy-node-cli` adds those that do.
//!
//! `resource` derives the commands of every resource kind from its schema; `kinds` holds the hand-written additions.

/// Returns the JSON name of a field of an API type, for code that adjusts the schema-driven form of an object. It does
/// not compile if the type has no such field.
macro_rules! field {
    ($type:ty, $name:ident) => {{
        let _ = std::mem::offset_of!($type, $name);
        stringify!($name)
    }};
}

mod access;
mod approval;
mod audit;
pub mod backup;
mod catalog;
pub mod client;
mod cluster;
mod completion;
pub mod confirm;
mod console;
pub mod error;
mod event_log;
mod events;
mod file;
mod health;
pub mod help;
pub mod input;
mod kinds;
pub mod limits;
mod openapi;
pub mod output;
pub mod parse;
mod report;
mod resource;
#[cfg(any(test, not(target_os = "linux")))]
pub mod standalone;
mod status;
pub mod sys;

use std::error::Error;
use std::ffi::OsString;
use std::path::Path;

use argosy_api::Operation;
use clap::error::ErrorKind;
use clap::{CommandFactory, Parser, Subcommand};
use futures_util::FutureExt;
use serde_json::{Value, json};

use self::catalog::{apply, export, get, history, rollback};
use self::client::target::GlobalArgs;
use self::client::{Client, Reply, login, profile};
use self::cluster::{job, node, quota, session, share};
use self::error::{CliError, EXIT_CODES};
pub use self::kinds::gateway::{LocalGatewayCommand, TokenArgs};
use self::output::Format;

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
    pub command: C,
}

/// What the commands need to know about the program that includes them.
pub struct Program {
    /// Builds the root of the program's command tree.
    pub command: fn() -> clap::Command,
    /// Returns the `host:port` of the admin port of the node in a data directory.
    pub admin_authority: fn(&Path) -> Result<String, CliError>,
    /// Runs a command on a gateway's machine.
    pub run_gateway: fn(&GlobalArgs, LocalGatewayCommand) -> Result<(), CliError>,
}

/// The commands that need no server code.
#[derive(Debug, Subcommand)]
#[allow(missing_docs, reason = "a flattened variant has no help text")]
pub enum Command {
    /// Verify and export the audit log, and show its replication
    #[command(subcommand)]
    Audit(audit::AuditCommand),
    /// Show the cluster's quorum, leader and nodes
    Status,
    /// Check that a node is ready for clients
    ///
    /// Exits with 0 if it is ready, and with 1 otherwise. Unlike `status`, this does not depend on the other nodes.
    Health,
    #[command(flatten)]
    Resource(resource::ResourceCommand),
    /// List and close sessions
    #[command(subcommand)]
    Session(session::SessionCommand),
    /// Search and follow the events of all nodes
    #[command(subcommand)]
    Events(Box<events::EventsCommand>),
    /// Forward events to the Windows Event Log (Windows only)
    #[command(subcommand)]
    EventLog(Box<event_log::EventLogCommand>),
    /// Follow files from arrival to delivery, and send them again
    #[command(subcommand)]
    File(file::FileCommand),
    /// Print a report on volume, deadlines, accounts, access, credentials or changes
    Report(report::ReportArgs),
    /// Manage cluster nodes
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// List, pause and resume background jobs, such as scheduled backups
    #[command(subcommand)]
    Job(job::JobCommand),
    /// Show the usage of quotas, and rescan their folders
    #[command(subcommand)]
    Quota(quota::QuotaCommand),
    /// List and revoke the share links of accounts
    #[command(subcommand)]
    Share(share::ShareCommand),
    /// Check what an account may do, and why
    #[command(subcommand)]
    Access(access::AccessCommand),
    /// Show and rotate the cluster CA
    #[command(subcommand)]
    ClusterCa(cluster::ca::ClusterCaCommand),
    /// Create or update objects atomically from a JSON or YAML file
    Apply(apply::ApplyArgs),
    /// Print objects in the format that `argosy apply` accepts
    ///
    /// A copy of an account includes the public keys but not the password. Remove `tokens` from it, because a token
    /// belongs to one account. To rename an account, keep `folder` unchanged, apply the copy and delete the old
    /// account. Its files are not deleted.
    Get(get::GetArgs),
    /// Export the configuration as a file for `argosy apply`
    ///
    /// Without --with-credentials, the importing cluster generates its own host keys, so host certificates are omitted
    /// too and must be signed again. Omitted data is listed on standard error.
    ///
    /// An export omits the history and the private keys of certificates. Use `argosy backup create` for a complete copy.
    Export(export::ExportArgs),
    /// Show the history of changes
    History(history::HistoryArgs),
    /// Compare an object at two revisions, or at one revision and now
    Diff(history::DiffArgs),
    /// Restore objects to their state at a revision, as a new change
    ///
    /// The changes made by the given revision are preserved. To undo revision 120, roll back to 119.
    ///
    /// Passwords, keys, tokens, bans, `enabled` flags and the CAs that a service trusts are only rolled back with
    /// --with-credentials.
    Rollback(rollback::RollbackArgs),
    /// Review, approve and reject the changes that need a second administrator
    #[command(subcommand)]
    ChangeRequest(approval::ChangeRequestCommand),
    /// Print the OpenAPI description of the admin API
    Openapi,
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
    /// Show the name and role with which commands run
    Whoami,
    /// Print a one-time link that signs in to the admin console
    ///
    /// The link works on any node, and gives the browser the rights with which this command runs.
    Console,
    /// Generate shell completions
    Completion(completion::CompletionArgs),
    /// Generate man pages
    Man(help::ManArgs),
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
pub fn execute<C: Subcommand>(
    arguments: &[OsString],
    dispatch: impl FnOnce(Cli<C>) -> Result<(), Box<dyn Error>>,
) -> u8 {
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
            eprintln!("{}", error::format_chain(&*error));
            error.downcast_ref::<CliError>().map_or(1, |error| error.exit as u8)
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
        let context = || global.client().map(|client| Context { client, format });
        match self {
            Self::Audit(command) => block_on(audit::run(global, &command)),
            Self::Completion(args) => completion::run((program.command)(), &args),
            Self::Man(args) => help::write_man_pages((program.command)(), &args, format),
            Self::Version => {
                let version = env!("CARGO_PKG_VERSION");
                output::print_message(format, &format!("argosy {version}"), &json!({ "version": version }))
            }
            Self::Profile(command) => block_on(profile::run(global, command)),
            Self::Login(args) => block_on(login::login(global, args)),
            Self::Logout => block_on(login::logout(global)),
            Self::Status => block_on(status::run(&context()?)),
            Self::Whoami => block_on(login::whoami(&context()?)),
            Self::Console => block_on(console::run(&context()?, program)),
            Self::Health => block_on(health::run(&context()?)),
            Self::Openapi => block_on(openapi::run(&context()?)),
            Self::Resource(command) => match command.for_local_gateway() {
                Some(local) => (program.run_gateway)(global, local),
                None => block_on(command.run(&context()?)),
            },
            Self::Session(command) => block_on(command.run(&context()?)),
            Self::Events(command) => block_on(command.run(&context()?)),
            Self::EventLog(command) => command.run(global),
            Self::File(command) => block_on(command.run(&context()?)),
            Self::Report(command) => block_on(command.run(&context()?)),
            Self::Node(command) => block_on(command.run(&context()?)),
            Self::Access(command) => block_on(command.run(&context()?)),
            Self::Quota(command) => block_on(command.run(&context()?)),
            Self::Share(command) => block_on(command.run(&context()?)),
            Self::Job(command) => block_on(command.run(&context()?)),
            Self::ClusterCa(command) => block_on(command.run(&context()?)),
            Self::Apply(command) => block_on(command.run(&context()?)),
            Self::Export(command) => block_on(command.run(&context()?)),
            Self::History(command) => block_on(command.run(&context()?)),
            Self::Diff(command) => block_on(command.run(&context()?)),
            Self::Rollback(command) => block_on(command.run(&context()?)),
            Self::ChangeRequest(command) => block_on(command.run(&context()?)),
            Self::Get(command) => block_on(command.run(&context()?)),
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
