//! Rewrites the field paths in the API's validation errors as the flags that set the fields.

use clap::{Arg, ArgMatches, Command};

use super::flags::{ID_PREFIX, singular};
use crate::error::CliError;

/// Applies [`to_flags`] to the message and the hint of `error`.
pub fn rewrite(error: &mut CliError, command: &Command, matches: &ArgMatches) {
    // The fields in the hint are relative to the subject of the message.
    let hint = error
        .hint
        .as_ref()
        .map(|hint| to_flags(&format!("{}{hint}", error.message), command, matches));
    error.message = to_flags(&error.message, command, matches);
    if let Some(hint) = hint.as_ref().and_then(|both| both.strip_prefix(&error.message)) {
        error.hint = Some(hint.to_owned());
    }
}

/// Replaces each quoted field in `message`, such as `` `spec.home.folder` ``, with the flag of `command` that sets it.
fn to_flags(message: &str, command: &Command, matches: &ArgMatches) -> String {
    let Some((subject, reason)) = message.strip_prefix("`spec.").and_then(|rest| rest.split_once('`')) else {
        return message.to_owned();
    };
    let flags = || command.get_arguments().filter(|arg| arg.get_long().is_some());
    let name = |arg: &Arg| format!("--{}", arg.get_long().unwrap_or_default());
    // Several types can have a field with the same path, each with its own flag.
    let derived = |path: &str| {
        let sets_path = |id: &str| id.strip_prefix(ID_PREFIX).and_then(|rest| rest.split('#').next()) == Some(path);
        let found = flags().filter(|arg| sets_path(arg.get_id().as_str()));
        found.min_by_key(|arg| matches.value_source(arg.get_id().as_str()).is_none())
    };
    let segments: Vec<_> = subject.split('.').filter_map(|part| part.split('[').next()).collect();
    // The innermost field that has a flag. A hand-written flag is named after its field, and must have been given.
    let flag = (0..segments.len()).rev().find_map(|last| {
        let is_hand_written = |arg: &&Arg| {
            let id = arg.get_id().as_str();
            let stem = id
                .trim_end_matches("_file")
                .trim_end_matches("_stdin")
                .trim_end_matches("_template")
                .trim_start_matches("write_");
            let is_given = matches.value_source(id) == Some(clap::parser::ValueSource::CommandLine);
            is_given && singular(stem) == singular(segments[last])
        };
        derived(&segments[..=last].join(".")).or_else(|| flags().find(is_hand_written))
    });
    // Otherwise the value came from the command's input file, if it has one.
    let flag = flag.or_else(|| flags().find(|arg| arg.get_id() == "file"));
    let mut text = flag.map_or_else(|| format!("`{subject}`"), name);
    // The reason can quote other fields, by their full path or as siblings of the subject.
    let parent = subject.rfind('.').map_or("", |dot| &subject[..=dot]);
    for (index, part) in reason.split('`').enumerate() {
        if index % 2 == 0 {
            text += part;
        } else {
            let other = derived(&format!("{parent}{part}")).or_else(|| derived(part.trim_start_matches(ID_PREFIX)));
            text += &other.map_or_else(|| format!("`{part}`"), name);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_flags_instead_of_fields() {
        let mut group = crate::resource::fill_group(Command::new("account"));
        let command = group.find_subcommand_mut("create").unwrap();
        let matches = command.try_get_matches_from_mut("create a --key-file k --password-stdin".split(' '));
        let matches = matches.unwrap();
        for (message, expected) in [
            (
                "`spec.home.folder` needs `storage`",
                "--home-folder needs --home-storage",
            ),
            ("`spec.allowed_networks[1]` is `x`", "--allowed-network is `x`"),
            ("`spec.keys[0].key` is invalid", "--key-file is invalid"),
            ("`spec.password` is short", "--password-stdin is short"),
            ("`spec.mounts[0].path` is taken", "`mounts[0].path` is taken"),
            ("account `enabled` does not exist", "account `enabled` does not exist"),
        ] {
            assert_eq!(to_flags(message, command, &matches), expected);
        }
    }
}
