//! Rewrites the field paths in the API's validation errors as the flags that set the fields.

use argosy_util::text::render_code_spans;
use clap::{Arg, ArgMatches, Command};

use super::flags::{ID_PREFIX, singular};
use crate::error::CliError;

/// Names the flag of `command` that sets the rejected field of `error`, such as `spec.home.folder`.
pub fn rewrite(error: &mut CliError, command: &Command, matches: &ArgMatches) {
    let Some(field) = &error.field else { return };
    let Some(subject) = field.path.strip_prefix("spec.") else {
        return;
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
    let flag = flag.map_or_else(|| format!("`{subject}`"), name);

    // The reason can quote other fields, by their full path or as siblings of the subject.
    let parent = subject.rfind('.').map_or("", |dot| &subject[..=dot]);
    let render = |text: &str| {
        render_code_spans(text, &|code| {
            let other = derived(&format!("{parent}{code}")).or_else(|| derived(code.trim_start_matches(ID_PREFIX)));
            other.map_or_else(|| format!("`{code}`"), name)
        })
    };

    error.message = format!("{flag} {}", render(&field.reason.detail));
    error.hint = error.hint.as_deref().map(render);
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
        for (path, reason, expected) in [
            (
                "spec.home.folder",
                "needs `storage`",
                "--home-folder needs --home-storage",
            ),
            ("spec.allowed_networks[1]", "is `x`", "--allowed-network is `x`"),
            ("spec.keys[0].key", "is invalid", "--key-file is invalid"),
            ("spec.password", "is short", "--password-stdin is short"),
            ("spec.mounts[0].path", "is taken", "`mounts[0].path` is taken"),
            ("name", "is `enabled`", "`name` is `enabled`"),
        ] {
            let response = argosy_api::Problem::invalid(path, reason).to_json().to_string();
            let mut error = CliError::from_response(422, response.as_bytes());
            rewrite(&mut error, command, &matches);
            assert_eq!(error.message, expected);
        }
    }
}
