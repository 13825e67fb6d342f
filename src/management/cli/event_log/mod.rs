//! `argosy events event-log ...`: a Windows service that writes the events of a cluster to the Event Log.

#[cfg(any(windows, test))]
mod entry;
#[cfg(windows)]
mod install;
#[cfg(windows)]
mod service;

use clap::Subcommand;

use crate::client::target::GlobalArgs;
use crate::error::CliError;
use crate::events::FilterArgs;

/// Subcommands of `argosy events event-log`.
#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "the whole command is boxed")]
pub enum EventLogCommand {
    /// Install and start a service that writes each event to the Event Log
    ///
    /// Run this as an administrator of the Windows machine. The service uses the servers and the CA of the profile, and needs
    /// an API token with the role `auditor`. It writes to the log Application, with the source Argosy.
    ///
    /// Run it again to change the token, the servers or the filters, or to upgrade. The service keeps its position.
    Install(FilterArgs),
    /// Remove the service, its token and its position
    Uninstall,
    /// Run as the service
    #[cfg(windows)]
    #[command(hide = true)]
    Run,
}

impl EventLogCommand {
    /// Runs the command.
    #[cfg(windows)]
    pub fn run(self, global: &GlobalArgs) -> Result<(), CliError> {
        match self {
            Self::Install(filter) => install::install(global, filter.into_filter(None, None)?),
            Self::Uninstall => install::uninstall(global),
            Self::Run => service::run(),
        }
    }

    /// Fails, because there is no Event Log.
    #[cfg(not(windows))]
    pub fn run(self, _: &GlobalArgs) -> Result<(), CliError> {
        Err(CliError::usage("this command runs only on Windows")
            .with_hint("use argosy.exe there; see docs/how-to/windows.md"))
    }
}
