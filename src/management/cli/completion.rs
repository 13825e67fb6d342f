//! `argosy completion SHELL`: generates shell completions.

use clap::{Args, ValueEnum};
use clap_complete::Shell;

use super::error::CliError;
use super::output;

/// Arguments of `argosy completion`.
#[derive(Debug, Args)]
pub struct CompletionArgs {
    /// The shell to generate completions for
    shell: ShellArg,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum ShellArg {
    Bash,
    Zsh,
    Fish,
    Powershell,
}

/// Prints the completion script.
pub fn run(mut root: clap::Command, args: &CompletionArgs) -> Result<(), CliError> {
    let shell = match args.shell {
        ShellArg::Bash => Shell::Bash,
        ShellArg::Zsh => Shell::Zsh,
        ShellArg::Fish => Shell::Fish,
        ShellArg::Powershell => Shell::PowerShell,
    };
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut root, "argosy", &mut script);
    output::emit(&String::from_utf8_lossy(&script))
}
