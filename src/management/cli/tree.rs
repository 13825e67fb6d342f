//! Assembles the command tree of a program from its own commands, those of this crate and those of the resource kinds.

use clap::error::ErrorKind;
use clap::{ArgMatches, FromArgMatches, Subcommand};

use crate::Command;
use crate::resource::{self, ResourceCommand};

/// Added to the display order of a program's own commands, which follow the others of their group.
const LOCAL_ORDER: usize = 1_000;

/// Any command of a program whose own commands are `L`.
///
/// `L` can add subcommands to a group of this crate, such as `node`, by declaring a group with the same name.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "a process has one")]
pub enum AnyCommand<L> {
    /// A command that the program implements.
    Local(L),
    /// A command of this crate.
    Remote(Command),
}

impl<L: Subcommand> Subcommand for AnyCommand<L> {
    fn augment_subcommands(root: clap::Command) -> clap::Command {
        let local = L::augment_subcommands(clap::Command::new("local"));
        resource::add_kinds(merge(Command::augment_subcommands(root), &local))
    }

    fn augment_subcommands_for_update(root: clap::Command) -> clap::Command {
        Self::augment_subcommands(root)
    }

    fn has_subcommand(name: &str) -> bool {
        L::has_subcommand(name) || Command::has_subcommand(name) || resource::Place::find(name).is_some()
    }
}

impl<L: Subcommand> FromArgMatches for AnyCommand<L> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        match L::from_arg_matches(matches) {
            Err(error) if error.kind() == ErrorKind::InvalidSubcommand => {}
            result => return result.map(Self::Local),
        }
        match ResourceCommand::find(matches) {
            Some(command) => Ok(Self::Remote(Command::Resource(command))),
            None => Command::from_arg_matches(matches).map(Self::Remote),
        }
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Adds the subcommands of `other` to `group`, and merges the groups that both have.
fn merge(mut group: clap::Command, other: &clap::Command) -> clap::Command {
    for command in other.get_subcommands() {
        let name = command.get_name();
        group = if group.find_subcommand(name).is_some() {
            group.mut_subcommand(name, |existing| merge(existing, command))
        } else {
            group.subcommand(list_later(command.clone()))
        };
    }
    group
}

fn list_later(command: clap::Command) -> clap::Command {
    let order = LOCAL_ORDER + command.get_display_order();
    command.display_order(order).mut_subcommands(list_later)
}
