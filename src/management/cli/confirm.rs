//! Confirmation of destructive commands.

use std::io::{BufRead, IsTerminal, Read, Write};

use clap::Args;

use super::error::CliError;
use super::output;

/// Maximum number of bytes read at the prompt.
const MAX_REPLY_BYTES: u64 = 100;

/// The `--yes` flag of a destructive command.
#[derive(Debug, Args)]
pub struct ConfirmArgs {
    /// Do not prompt for confirmation on a terminal
    #[arg(short, long)]
    yes: bool,
}

impl ConfirmArgs {
    /// Prompts with `question`, unless `--yes` was given or there is no terminal. Fails if the user declines.
    pub fn confirm(&self, question: &str) -> Result<(), CliError> {
        if self.yes || !is_interactive() {
            return Ok(());
        }
        prompt(question)
    }
}

/// Returns whether a user can reply to a prompt. Redirecting the output does not skip confirmations.
pub fn is_interactive() -> bool {
    // Unit tests run commands in a process that may have the developer's terminal.
    !cfg!(test) && std::io::stdin().is_terminal()
}

/// Prompts with `question`. Fails unless the reply is yes.
pub fn prompt(question: &str) -> Result<(), CliError> {
    let text = format!("{} [y/N] ", output::sanitize(question));
    // Standard error may be redirected, and the user must see what they are confirming.
    let terminal = std::fs::File::options()
        .write(true)
        .open(if cfg!(windows) { "CONOUT$" } else { "/dev/tty" });
    if terminal.and_then(|mut tty| tty.write_all(text.as_bytes())).is_err() {
        eprint!("{text}");
    }
    let mut reply = String::new();
    let read = std::io::stdin().lock().take(MAX_REPLY_BYTES).read_line(&mut reply);
    match reply.trim().to_lowercase().as_str() {
        "y" | "yes" if read.is_ok() => Ok(()),
        _ => Err(CliError::failed("cancelled; nothing was changed")),
    }
}
