//! Limits the flags of `create` and `set` to those of one type, for the kinds that have the flag `--type`.
//!
//! A flag belongs to the alternatives of a tagged union that have its field, or to the types in its field's `x-types`.

use std::ffi::OsString;

use argosy_model::catalog::Kind;
use argosy_model::ids::Name;
use clap::{Arg, ArgMatches, Command};
use serde_json::Value;

use super::flags::{self, Flag, TYPE};
use super::{Place, edit, read};
use crate::error::CliError;
use crate::help::full_name;
use crate::parse::NONE;
use crate::{Context, kinds};

/// The distance between the display orders of two ranks.
const ORDER_STEP: usize = 10_000;

/// The order of the flags in the help. Those up to `InExample` share the first heading.
enum Rank {
    Selector,
    Required,
    /// The kind's examples use the flag, so it is often needed.
    InExample,
    OfType,
    OfAllTypes,
    Change,
}

/// A flag that applies only to some types.
struct TypedFlag {
    id: String,
    long: &'static str,
    types: Vec<&'static str>,
}

/// Returns the flag `--type` of a kind.
fn selector(kind: Kind) -> Option<&'static Flag> {
    flags::for_kind(kind).iter().find(|flag| flag.long() == TYPE)
}

fn typed_flags(kind: Kind) -> Vec<TypedFlag> {
    let derived = flags::for_kind(kind);
    let mut typed = Vec::from_iter(derived.iter().map(|flag| TypedFlag {
        id: flag.id().to_owned(),
        long: flag.long(),
        types: flag.types(),
    }));
    for &(long, field) in kinds::extension(kind).typed_flags {
        let like = derived.iter().find(|flag| flag.is_within(field));
        typed.push(TypedFlag {
            id: long.replace('-', "_"),
            long,
            types: like.map(Flag::types).unwrap_or_default(),
        });
    }
    typed.retain(|flag| !flag.types.is_empty());
    typed
}

/// Returns the typed flags that were given. Those with the value `none` do not count, so that a command which changes the
/// type can clear the fields of the previous one.
fn given_flags(kind: Kind, matches: &ArgMatches) -> Vec<TypedFlag> {
    let mut typed = typed_flags(kind);
    typed.retain(|flag| {
        let values = matches.try_get_raw(&flag.id).ok().flatten();
        values.is_some_and(|mut values| values.any(|value| value != NONE))
    });
    typed
}

fn given_type<'a>(selector: &Flag, matches: &'a ArgMatches) -> Option<&'a str> {
    matches.try_get_one::<Value>(selector.id()).ok()??.as_str()
}

/// Fails if `create` was given a flag of another type.
pub fn check_create(kind: Kind, matches: &ArgMatches) -> Result<(), CliError> {
    let chosen = selector(kind).and_then(|selector| given_type(selector, matches).or(selector.default_text()));
    match chosen {
        Some(chosen) => check(kind, "create", chosen, &given_flags(kind, matches)),
        None => Ok(()),
    }
}

/// Fails if `set` was given a flag of another type than the one that the object will have.
pub async fn check_set(context: &Context, kind: Kind, name: &Name, matches: &ArgMatches) -> Result<(), CliError> {
    let Some(selector) = selector(kind) else {
        return Ok(());
    };
    let given = given_flags(kind, matches);
    if given.is_empty() {
        return Ok(());
    }
    if let Some(chosen) = given_type(selector, matches) {
        return check(kind, "set", chosen, &given);
    }
    let object = read::get(context, kind, name).await?;
    let current = selector
        .path()
        .split('.')
        .fold(&object.spec, |value, field| &value[field]);
    match current.as_str() {
        Some(current) => check(kind, "set", current, &given),
        None => Ok(()),
    }
}

fn check(kind: Kind, verb: &str, chosen: &str, given: &[TypedFlag]) -> Result<(), CliError> {
    let Some(TypedFlag { long, types, .. }) = given.iter().find(|flag| !flag.types.contains(&chosen)) else {
        return Ok(());
    };
    let types = types.join(", ");
    let command = kind.command();
    let message = format!("--{long} does not apply to the type {chosen}, only to {types}");
    Err(CliError::usage(message).with_hint(format!(
        "choose another type with --type, or see `argosy {command} {verb} --type {chosen} --help`"
    )))
}

/// Hides the flags of `create` or `set` that do not apply to the type in `arguments`, and sorts the others by [`Rank`].
///
/// Without a type in `arguments`, `create` shows the flags of the default type, if there is one. Other commands are
/// returned unchanged.
pub fn narrow_help(command: Command, arguments: &[OsString]) -> Command {
    let name = full_name(&command).to_owned();
    let Some((Place { kind, .. }, verb @ ("create" | "set"))) = Place::of_verb(&name) else {
        return command;
    };

    let typed = typed_flags(kind);
    let Some(selector) = selector(kind) else {
        return command;
    };
    if typed.is_empty() {
        return command;
    }

    let is_create = verb == "create";
    let default = if is_create { selector.default_text() } else { None };
    let chosen = selector.choices().find(|name| names_type(arguments, name)).or(default);

    let narrow = |mut arg: Arg| {
        let typed = typed.iter().find(|flag| arg.get_id() == flag.id.as_str());
        if typed.is_some_and(|flag| chosen.is_none_or(|chosen| !flag.types.contains(&chosen))) {
            return arg.hide(true);
        }
        if arg.is_positional() {
            return arg;
        }

        let derived = flags::for_kind(kind).iter().find(|flag| arg.get_id() == flag.id());
        let long = format!("--{}", arg.get_long().unwrap_or_default());
        let rank = if arg.get_id() == selector.id() {
            Rank::Selector
        } else if arg.get_help_heading() == Some(edit::HEADING) {
            Rank::Change
        } else if derived.is_some_and(|flag| flag.is_required_for(chosen.unwrap_or_default())) {
            Rank::Required
        } else if kind.metadata().example.split_whitespace().any(|word| word == long) {
            Rank::InExample
        } else if typed.is_some() {
            Rank::OfType
        } else {
            Rank::OfAllTypes
        };

        if let Some(help) = derived.and_then(|flag| flag.help_for(chosen?, is_create)) {
            arg = arg.help(help);
        }
        let is_ungrouped = arg.get_help_heading().is_none_or(|heading| heading == "Options");
        arg = match rank {
            Rank::Selector | Rank::Required | Rank::InExample => arg.help_heading(None),
            Rank::OfAllTypes if is_ungrouped => arg.help_heading("Options of all types"),
            _ => arg,
        };

        let order = rank as usize * ORDER_STEP + arg.get_display_order();
        arg.display_order(order)
    };

    let note = match chosen {
        Some(chosen) => format!("These are the flags of the type {chosen}. For another type"),
        None => "These are the flags that all types have. For those of one type".to_owned(),
    };
    let about = command.get_long_about().or(command.get_about());
    let about = about.map(ToString::to_string).unwrap_or_default();
    command
        .mut_args(narrow)
        .long_about(format!("{about}\n\n{note}, run `{name} --type TYPE --help`."))
}

/// Returns whether `arguments` contain `--type NAME` or `--type=NAME`.
fn names_type(arguments: &[OsString], name: &str) -> bool {
    let flag = format!("--{TYPE}");
    let joined = format!("{flag}={name}");
    arguments.iter().any(|argument| *argument == *joined)
        || arguments.windows(2).any(|pair| pair[0] == *flag && pair[1] == *name)
}
