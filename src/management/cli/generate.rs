//! `argosy generate ...`: writes shell completions, man pages and the OpenAPI description.

use std::path::{Path, PathBuf};

use argosy_api::status::GetOpenApi;
use clap::{Command, Subcommand, ValueEnum};
use clap_complete::Shell;
use serde_json::json;

use crate::client::target::GlobalArgs;
use crate::error::CliError;
use crate::help::{command_tree, descendants};
use crate::output::{self, Format};
use crate::{Context, Program, block_on};

/// Subcommands of `argosy generate`.
#[derive(Debug, Subcommand)]
pub enum GenerateCommand {
    /// Print a completion script for a shell
    Completion {
        /// The shell to generate completions for
        shell: ShellArg,
    },
    /// Write a man page for each command
    Man {
        /// Directory to write the pages to; created if necessary
        dir: PathBuf,
    },
    /// Print the OpenAPI description of the admin API
    ///
    /// This needs no running node. With --server or --profile, and on Windows, it fetches the description from the cluster.
    Openapi,
}

/// A shell for which completions exist.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum ShellArg {
    Bash,
    Zsh,
    Fish,
    Powershell,
}

impl GenerateCommand {
    /// Runs the command.
    pub fn run(self, global: &GlobalArgs, program: &Program) -> Result<(), CliError> {
        match self {
            Self::Completion { shell } => print_completion((program.command)(), shell),
            Self::Man { dir } => write_man_pages((program.command)(), &dir, global.output),
            Self::Openapi => match program.openapi {
                Some(document) if global.server.is_empty() && global.profile.is_none() => {
                    output::print_value(global.output.or(Format::Json), &document())
                }
                _ => block_on(print_openapi(&Context::new(global)?)),
            },
        }
    }
}

fn print_completion(mut root: Command, shell: ShellArg) -> Result<(), CliError> {
    let shell = match shell {
        ShellArg::Bash => Shell::Bash,
        ShellArg::Zsh => Shell::Zsh,
        ShellArg::Fish => Shell::Fish,
        ShellArg::Powershell => Shell::PowerShell,
    };
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut root, "argosy", &mut script);
    output::emit(&String::from_utf8_lossy(&script))
}

fn write_man_pages(root: Command, dir: &Path, format: Format) -> Result<(), CliError> {
    let shown = dir.display();
    let failed = |error: std::io::Error| CliError::failed(format!("cannot write to {shown}")).with_source(error);
    std::fs::create_dir_all(dir).map_err(failed)?;
    let root = command_tree(root);
    let commands = descendants(&root);
    for &command in &commands {
        let page = clap_mangen::Man::new(command.clone()).source(concat!("argosy ", env!("CARGO_PKG_VERSION")));
        page.generate_to(dir).map_err(failed)?;
    }
    let message = format!("{} man pages written to {shown}", commands.len());
    output::print_message(format, &message, &json!({ "pages": commands.len() }))
}

async fn print_openapi(context: &Context) -> Result<(), CliError> {
    let document = context.call(GetOpenApi {}).await?.value;
    output::print_value(context.format.or(Format::Json), &document)
}
