//! Help screens and man pages.
//!
//! clap defines the commands and parses the arguments. The screens are laid out here, because clap cannot group
//! subcommands and puts long flag lists on several lines per flag.

mod examples;

use std::ffi::OsString;

use argosy_model::catalog::Kind;
use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, Command};

use crate::error::CliError;
use crate::output;
use crate::resource::types;

/// The headings of `argosy --help`, each with its commands. A command that is not listed appears under the last one.
pub const SUBJECTS: &[(&str, &str)] = &[
    (
        "Daily commands",
        "status alert partner file account group transfer session events report console",
    ),
    (
        "Server commands",
        "service storage certificate identity-provider gateway scanner ban",
    ),
    ("Integration commands", "pgp-key event-handler script"),
    (
        "Configuration commands",
        "settings apply export import history change-request",
    ),
    ("Cluster commands", "demo init join serve node backup doctor"),
    ("Admin access commands", "administrator tenant profile login logout"),
    ("Other commands", "generate version"),
];

/// Maximum width of a help screen on a terminal.
const MAX_WIDTH: usize = 120;
/// Descriptions are not wrapped into a column narrower than this.
const MIN_DESCRIPTION_WIDTH: usize = 30;

/// Returns the complete command tree, with each command's examples appended to its `after_help`.
///
/// This builds the flags of every kind, so it is too slow for parsing.
pub fn command_tree(root: Command) -> Command {
    fn add_examples(command: Command) -> Command {
        let notes = command.get_after_help().map(ToString::to_string);
        let parts: Vec<_> = notes.into_iter().chain(examples::section(&command)).collect();
        let command = command.after_help(parts.join("\n\n").trim_start().to_owned());
        command.mut_subcommands(add_examples)
    }
    let mut root = root.disable_help_subcommand(true);
    root.build();
    add_examples(root)
}

/// Returns `command`, which is in the [`command_tree`], and all commands below it, parents first.
pub fn descendants(command: &Command) -> Vec<&Command> {
    let below = subcommands(command)
        .into_iter()
        .flat_map(|(_, command)| descendants(command));
    [command].into_iter().chain(below).collect()
}

fn is_root(command: &Command) -> bool {
    !full_name(command).contains(' ')
}

/// Returns the subcommands of `command` in the order of its help, each with its heading.
pub fn subcommands(command: &Command) -> Vec<(&'static str, &Command)> {
    let subjects = if is_root(command) { SUBJECTS } else { &[] };
    let listed: Vec<_> = subjects
        .iter()
        .flat_map(|(heading, names)| names.split(' ').map(move |name| (*heading, name)))
        .collect();
    let other = listed.last().map_or("Commands", |(heading, _)| *heading);
    let position = |command: &Command| listed.iter().position(|(_, name)| *name == command.get_name());
    let mut subcommands: Vec<_> = command.get_subcommands().collect();
    subcommands.sort_by_key(|command| (position(command).unwrap_or(usize::MAX), command.get_display_order()));
    subcommands
        .into_iter()
        .map(|command| (position(command).map_or(other, |index| listed[index].0), command))
        .collect()
}

/// Returns the full name of a command in the [`command_tree`], such as `argosy account create`.
pub fn full_name(command: &Command) -> &str {
    command.get_bin_name().unwrap_or(command.get_name())
}

/// Returns the help screen of the command that `arguments` name.
///
/// It omits the flags of other types than the one in `arguments`. Descriptions are wrapped only on a terminal, so that
/// `grep` finds a flag together with its description.
pub fn screen(root: Command, arguments: &[OsString]) -> String {
    let root = command_tree(root);
    let command = types::narrow_help(named_command(&root, arguments).clone(), arguments);
    let width = output::terminal_width().map_or(usize::MAX, |width| width.min(MAX_WIDTH));
    render(&command, width)
}

/// Returns an error that names the right command, if `error` is about a top-level command that is the name of a kind or
/// of a single subcommand.
pub fn misplaced_command(root: Command, arguments: &[OsString], error: &clap::Error) -> Option<CliError> {
    if error.kind() != ErrorKind::InvalidSubcommand {
        return None;
    }
    let name = error.get(ContextKind::InvalidSubcommand)?.to_string();
    let position = arguments.iter().position(|argument| *argument == *name)?;
    let root = command_tree(root);
    if !is_root(named_command(&root, &arguments[..position])) {
        return None;
    }
    let is_named = |kind: &Kind| kind.as_str() == name || kind.metadata().plural == name;
    let mut namesakes = descendants(&root);
    namesakes.retain(|command| command.get_name() == name);
    let right = match (Kind::ALL.into_iter().find(is_named), &namesakes[..]) {
        (Some(kind), _) => format!("argosy {}", kind.command()),
        (None, [only]) => full_name(only).to_owned(),
        (None, _) => return None,
    };
    Some(CliError::usage(format!("`{name}` is not a top-level command")).with_hint(format!("use `{right}`")))
}

/// Returns the innermost command that `arguments` name.
fn named_command<'a>(root: &'a Command, arguments: &[OsString]) -> &'a Command {
    let mut command = root;
    let mut arguments = arguments.iter().skip(1);
    while let Some(argument) = arguments.next() {
        let takes_value = |arg: &Arg| {
            let long = arg.get_long().map(|long| format!("--{long}"));
            let mut names = long.into_iter().chain(arg.get_short().map(|short| format!("-{short}")));
            arg.get_action().takes_values() && names.any(|name| *argument == *name)
        };
        if let Some(subcommand) = command.find_subcommand(argument) {
            command = subcommand;
        } else if command.get_arguments().any(takes_value) {
            arguments.next();
        }
    }
    command
}

/// Lays out the help screen of a command in the [`command_tree`].
pub fn render(command: &Command, width: usize) -> String {
    let about = command.get_long_about().or(command.get_about());
    let about = about.map(ToString::to_string).unwrap_or_default();
    let mut parts: Vec<_> = about.split("\n\n").map(|text| wrap(text, 0, width)).collect();
    parts.push(command.clone().render_usage().to_string());
    for (heading, rows) in sections(command) {
        let column = rows.iter().map(|(name, _)| name.len()).max().unwrap_or_default();
        let lines = rows
            .iter()
            .map(|(name, text)| format!("\n  {name:column$}  {}", wrap(text, column + 4, width)));
        parts.push(format!("{heading}:{}", lines.collect::<String>()));
    }
    parts.extend(command.get_after_help().map(ToString::to_string));
    parts.push(if command.has_subcommands() {
        format!("Run `{} COMMAND --help` for flags and examples.", full_name(command))
    } else {
        "Run `argosy --help` for the global options, such as --output, --data and --profile.".to_owned()
    });
    parts.retain(|part| !part.is_empty());
    parts.join("\n\n") + "\n"
}

/// Returns the subcommands, arguments and flags of a command as names and descriptions under headings.
fn sections(command: &Command) -> Vec<(&str, Vec<(String, String)>)> {
    let is_root = is_root(command);
    let mut rows = Vec::new();
    for (heading, subcommand) in subcommands(command) {
        if !subcommand.is_hide_set() {
            let about = subcommand.get_about().map(ToString::to_string).unwrap_or_default();
            rows.push((heading, subcommand.get_name().to_owned(), about));
        }
    }

    let is_shown = |arg: &&Arg| !arg.is_hide_set() && arg.get_id() != "help" && (is_root || !arg.is_global_set());
    let mut args: Vec<_> = command.get_arguments().filter(is_shown).collect();
    args.sort_by_key(|arg| {
        if arg.is_positional() {
            (0, 0)
        } else {
            (1 + u8::from(arg.get_help_heading().is_some()), arg.get_display_order())
        }
    });

    for arg in args {
        let heading = match arg.get_help_heading() {
            Some(heading) => heading,
            None if arg.is_positional() => "Arguments",
            None if is_root => "Global options",
            None => "Options",
        };
        let short = arg.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
        rows.push((heading, format!("{short}{arg}"), describe(arg)));
    }

    let mut sections: Vec<(&str, Vec<_>)> = Vec::new();
    for (heading, name, text) in rows {
        match sections.iter_mut().find(|(other, _)| *other == heading) {
            Some((_, rows)) => rows.push((name, text)),
            None => sections.push((heading, vec![(name, text)])),
        }
    }

    sections
}

/// Returns the description of an argument, with its possible and default values.
fn describe(arg: &Arg) -> String {
    let mut text = arg.get_help().map(ToString::to_string).unwrap_or_default();
    if !arg.get_action().takes_values() {
        return text;
    }
    let values = arg.get_possible_values();
    let values = values.iter().filter(|value| !value.is_hide_set());
    let values: Vec<_> = values.map(|value| value.get_name()).collect();
    if !values.is_empty() && !arg.is_hide_possible_values_set() {
        text += &format!(" [values: {}]", values.join(", "));
    }
    if let [default] = arg.get_default_values() {
        text += &format!(" [default: {}]", default.to_string_lossy());
    }
    text
}

/// Wraps `text`, which starts at column `indent`, so that it ends at column `width`.
fn wrap(text: &str, indent: usize, width: usize) -> String {
    let available = width.saturating_sub(indent).max(MIN_DESCRIPTION_WIDTH);
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < available => *line += &format!(" {word}"),
            _ => lines.push(word.to_owned()),
        }
    }
    lines.join(&format!("\n{:indent$}", ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wraps_with_hanging_indent() {
        let text = "one two three four five six seven eight";
        assert_eq!(wrap(text, 2, 33), "one two three four five six\n  seven eight");
        assert_eq!(wrap(text, 2, usize::MAX), text);
    }
}
