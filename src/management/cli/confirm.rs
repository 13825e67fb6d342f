//! Confirmation of destructive commands.

use std::io::{BufRead, IsTerminal, Read, Write};

use argosy_api::changes::Plan;
use argosy_api::review::{Irreversible, current_backup};
use clap::Args;

use super::error::CliError;
use super::{Context, output};

/// Maximum number of bytes read at the prompt.
const MAX_REPLY_BYTES: u64 = 1024;

/// The `--yes` flag of a destructive command.
#[derive(Debug, Args)]
pub struct ConfirmArgs {
    /// Do not prompt for confirmation on a terminal
    #[arg(short, long)]
    yes: bool,
}

impl ConfirmArgs {
    /// Returns whether there is a terminal, and `--yes` was not given.
    pub fn prompts(&self) -> bool {
        !self.yes && is_interactive()
    }

    /// Prompts with `question`, unless `--yes` was given or there is no terminal. Fails if the user declines.
    pub fn confirm(&self, question: &str) -> Result<(), CliError> {
        if !self.prompts() {
            return Ok(());
        }
        prompt(question)
    }

    /// Like [`confirm`](Self::confirm), and shows `preview` above the question.
    pub fn confirm_after(&self, preview: &str, question: &str) -> Result<(), CliError> {
        self.confirm(&format!("{}\n{question}", preview.trim_end()))
    }

    /// Like [`confirm`](Self::confirm), for a step that cannot be undone: the user must type `name`.
    pub fn confirm_by_name(&self, warning: &str, name: &str) -> Result<(), CliError> {
        if !self.prompts() {
            return Ok(());
        }
        prompt_for_name(warning, name)
    }
}

/// Returns whether a user can reply to a prompt. Redirecting the output does not skip confirmations.
pub fn is_interactive() -> bool {
    // Unit tests run commands in a process that may have the developer's terminal.
    !cfg!(test) && std::io::stdin().is_terminal()
}

/// Prompts with `question`. Fails unless the reply is yes.
pub fn prompt(question: &str) -> Result<(), CliError> {
    ask(&format!("{question} [y/N] "), &|reply| {
        matches!(reply.to_lowercase().as_str(), "y" | "yes")
    })
}

/// Shows `warning` about a step that cannot be undone. Fails unless the user types `name`.
pub fn prompt_for_name(warning: &str, name: &str) -> Result<(), CliError> {
    ask(
        &format!("{}\nType `{name}` to confirm: ", warning.trim_end()),
        &|reply| reply == name,
    )
}

/// Like [`prompt_for_name`], but fails first if `step` needs a current backup and there is none.
pub(crate) async fn prompt_irreversible(context: &Context, warning: &str, step: &Irreversible) -> Result<(), CliError> {
    // An administrator of tenants can neither see nor make backups.
    if step.needs_backup
        && context.call(argosy_api::login::WhoAmI {}).await?.tenants.is_none()
        && context.call(current_backup()).await?.events.is_empty()
    {
        return Err(
            CliError::failed("this step needs a backup from the last 24 hours; nothing was changed")
                .with_hint("run `argosy backup create`; a backup holds the configuration and keys, but no files"),
        );
    }
    prompt_for_name(warning, &step.name)
}

/// Prompts with `question`, for a name if `plan` cannot be undone and otherwise for a yes.
pub(crate) async fn prompt_for_plan(context: &Context, question: &str, plan: Option<&Plan>) -> Result<(), CliError> {
    match plan.and_then(Irreversible::of) {
        Some(step) => prompt_irreversible(context, question, &step).await,
        None => prompt(question),
    }
}

fn ask(question: &str, accepts: &dyn Fn(&str) -> bool) -> Result<(), CliError> {
    let text = output::sanitize(question);
    // Standard error may be redirected, and the user must see what they are confirming.
    let terminal = std::fs::File::options()
        .write(true)
        .open(if cfg!(windows) { "CONOUT$" } else { "/dev/tty" });
    if terminal.and_then(|mut tty| tty.write_all(text.as_bytes())).is_err() {
        eprint!("{text}");
    }
    let mut reply = String::new();
    let read = std::io::stdin().lock().take(MAX_REPLY_BYTES).read_line(&mut reply);
    if read.is_ok() && accepts(reply.trim()) {
        return Ok(());
    }
    Err(CliError::failed("cancelled; nothing was changed"))
}
