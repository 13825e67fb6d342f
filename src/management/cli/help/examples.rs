//! The examples on help screens.
//!
//! `examples.txt` holds the written ones, separated by blank lines. An example belongs to the command on its first
//! `argosy` line. A kind's `create` example is in its metadata, and its other standard verbs get derived examples.

use clap::{Arg, Command};

use super::full_name;
use crate::resource::Place;

const WRITTEN: &str = include_str!("examples.txt");

/// Returns the "Examples" section of a command, or `None` if it has none besides any in its `after_help`.
pub fn section(command: &Command) -> Option<String> {
    if command.is_subcommand_required_set() {
        return None;
    }
    let is_own = |example: &&str| {
        let line = example.lines().find(|line| line.starts_with("argosy "));
        let runs = |command: &Command| {
            line.is_some_and(|line| format!("{line} ").starts_with(&format!("{} ", full_name(command))))
        };
        runs(command) && !command.get_subcommands().any(runs)
    };
    let mut examples: Vec<_> = WRITTEN.split("\n\n").filter(is_own).map(str::to_owned).collect();
    if examples.is_empty() {
        examples = derive(command)?;
    }
    let indented = examples.iter().map(|example| example.trim_end().replace('\n', "\n  "));
    Some(format!("Examples:\n  {}", indented.collect::<Vec<_>>().join("\n\n  ")))
}

/// Derives the examples of a standard verb from the kind's metadata and flags.
fn derive(command: &Command) -> Option<Vec<String>> {
    let full_name = full_name(command);
    let (place, verb) = Place::of_verb(full_name)?;
    let metadata = place.kind.metadata();

    let created = metadata
        .example
        .split_once(&format!("argosy {} create ", metadata.command));
    let name = created.and_then(|(_, rest)| rest.split_whitespace().next());
    let name = name.unwrap_or("example");
    let target = match metadata.singleton {
        Some(_) => full_name.to_owned(),
        None => format!("{full_name} {name}"),
    };

    let mut fields = command
        .get_arguments()
        .filter(|arg| arg.get_id().as_str().starts_with("spec."));
    let lines = match verb {
        "list" => format!("{full_name}\n{full_name} --name '{}*' -o json", name.get(..1)?),
        "show" => format!("{target}\n{target} -o yaml"),
        "enable" | "disable" => format!("{target}\n{target} --wait"),
        "delete" => format!("{target}\n{target} --yes --wait"),
        "set" => target + &sample_flag(fields.next()?),
        "create" if created.is_none() => {
            let required = fields.filter(|arg| arg.is_required_set());
            target + &required.map(sample_flag).collect::<String>()
        }
        _ => return None,
    };
    Some(vec![lines])
}

/// Returns a derived flag with a value that it accepts, preceded by a space.
fn sample_flag(arg: &Arg) -> String {
    let values = arg.get_possible_values();
    let value_name = arg.get_value_names().and_then(<[_]>::first);
    let value = match (values.first(), value_name.map(|name| name.as_str())) {
        (Some(value), _) => value.get_name(),
        (_, Some("DURATION" | "TIME")) => "1h",
        (_, Some("SIZE")) => "1GiB",
        (_, Some("NUMBER")) => "10",
        (_, Some("ADDRESS" | "NETWORK")) => "192.0.2.7",
        (_, Some("DATE" | "DATES")) => "12-25",
        (_, Some("PATH")) => "/example",
        _ => "example",
    };
    format!(" --{} {value}", arg.get_long().unwrap_or_default())
}
