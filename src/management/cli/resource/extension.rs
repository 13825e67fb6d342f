//! The hand-written additions that a resource kind can make to its derived commands.

use std::pin::Pin;

use argosy_api::kinds::input_schema;
use argosy_model::catalog::Kind;
use argosy_model::ids::Name;
use clap::{ArgGroup, ArgMatches, Args, Command, Subcommand};
use serde_json::Value;

use super::flags::{self, Flag};
use super::{Fields, extract_args, put};
use crate::error::CliError;
use crate::{Context, Run};

type Task<'a> = Pin<Box<dyn Future<Output = Result<(), CliError>> + 'a>>;

type Show = for<'a> fn(&'a Context, Name, Value) -> Task<'a>;

type Update = fn(&mut Value, Fields) -> Result<(), CliError>;

type Create = for<'a> fn(&'a Context, &'a ArgMatches, Fields) -> Task<'a>;

/// Additions of one kind to its derived commands. The default adds nothing.
pub struct Extension {
    /// Additional flags of `create`.
    pub create: CustomFlags,
    /// Creates the object with these fields and prints the result, if that takes another operation.
    pub run_create: Option<Create>,
    /// Additional flags of `set`.
    pub set: CustomFlags,
    /// Help headings of `create` and `set`, each with the names of its flags. Other flags keep their own heading.
    pub headings: &'static [(&'static str, &'static str)],
    /// The hand-written flags that apply only to some types, each with the dotted path of a field of those types.
    pub typed_flags: &'static [(&'static str, &'static str)],
    /// Additional verbs.
    pub verbs: CustomVerbs,
    /// Fills in fields of a new object that the flags left out and that depend on other objects.
    pub complete: for<'a> fn(&'a Context, &'a mut Fields) -> Task<'a>,
    /// Adds the fields that must change together with those of `set`, depending on the current object.
    pub complete_set: for<'a> fn(&'a Context, &'a Name, &'a mut Fields) -> Task<'a>,
    /// Applies the fields of `set` to the current spec, if a merge patch cannot express the change.
    pub update: Option<Update>,
    /// Adds a `status` to the objects of `list` and `show`, if that takes another request.
    pub add_status: for<'a> fn(&'a Context, &'a mut [Value]) -> Task<'a>,
    /// Converts an object to its table rows in `list`, with any computed cells.
    pub rows: fn(Value) -> Vec<Value>,
    /// Adjusts the fields that `show` prints, which are those of the object's spec and status.
    pub describe: fn(&mut Value),
    /// Prints the object of `show`, if that is more than a list of fields. `add_status` is then only for `list`.
    pub show: Option<Show>,
}

impl Default for Extension {
    fn default() -> Self {
        Self {
            create: CustomFlags::default(),
            run_create: None,
            set: CustomFlags::default(),
            headings: &[],
            typed_flags: &[],
            verbs: CustomVerbs {
                add_to: |command| command,
                run: |_, _| Box::pin(async { Err(CliError::usage("unknown subcommand")) }),
            },
            complete: |_, _| Box::pin(async { Ok(()) }),
            complete_set: |_, _, _| Box::pin(async { Ok(()) }),
            update: None,
            add_status: |_, _| Box::pin(async { Ok(()) }),
            rows: |object| vec![object],
            describe: |_| {},
            show: None,
        }
    }
}

/// Hand-written flags that set fields of a spec.
pub trait ToPatch {
    /// Dotted paths of the fields that get no derived flag, including the fields inside them. `*` means all fields.
    const REPLACES: &'static [&'static str] = &[];

    /// Returns the fields that were given. Reads files and prompts for passwords; `label` names the object in a prompt.
    fn to_patch(self, label: &str) -> Result<Fields, CliError>;
}

/// The hand-written flags of `create` or `set`.
///
/// They can refer to a derived flag, in `conflicts_with` for example, by the ID `spec.` plus the field's dotted path.
pub struct CustomFlags {
    augment: fn(Command) -> Command,
    to_patch: fn(&ArgMatches, &str) -> Result<Fields, CliError>,
    replaces: &'static [&'static str],
}

impl Default for CustomFlags {
    fn default() -> Self {
        Self {
            augment: |command| command,
            to_patch: |_, _| Ok(Fields::new()),
            replaces: &[],
        }
    }
}

impl CustomFlags {
    /// Adds the flags of `A`.
    pub fn of<A: Args + ToPatch>() -> Self {
        Self {
            augment: A::augment_args,
            to_patch: |matches, label| extract_args::<A>(matches)?.to_patch(label),
            replaces: A::REPLACES,
        }
    }

    /// Returns the derived flags of `kind` that no hand-written flag replaces, by field or by name.
    fn derived(&self, kind: Kind) -> impl Iterator<Item = &'static Flag> {
        let custom = (self.augment)(Command::new("custom"));
        let replaces = self.replaces;
        flags::for_kind(kind).iter().filter(move |flag| {
            let same_name = custom.get_arguments().any(|arg| arg.get_long() == Some(flag.long()));
            !same_name && !replaces.iter().any(|field| *field == "*" || flag.is_within(field))
        })
    }

    /// Adds the derived and the hand-written flags to `command`.
    pub(super) fn add_to(&self, mut command: Command, kind: Kind, create: bool) -> Command {
        let schema = input_schema(kind);
        for flag in self.derived(kind) {
            command = command.arg(flag.arg(create));
        }
        let is_exclusive = |flag: &&Flag| flags::strings(&schema["x-exclusive"]).any(|field| field == flag.path());
        let exclusive: Vec<_> = self.derived(kind).filter(is_exclusive).map(Flag::id).collect();
        if !exclusive.is_empty() {
            let required = create && schema["x-exclusive-required"] == true;
            command = command.group(ArgGroup::new("exclusive").args(exclusive).required(required));
        }
        (self.augment)(command)
    }

    /// Returns the fields that the derived and the hand-written flags set. A derived flag takes precedence.
    pub(super) fn read(&self, matches: &ArgMatches, kind: Kind, label: &str) -> Result<Fields, CliError> {
        let mut fields = (self.to_patch)(matches, label)?;
        for flag in self.derived(kind) {
            put(&mut fields, flag.path(), flag.value(matches)?);
        }
        Ok(fields)
    }
}

/// The hand-written verbs of a kind.
pub struct CustomVerbs {
    pub(super) add_to: fn(Command) -> Command,
    pub(super) run: for<'a> fn(&'a Context, &'a ArgMatches) -> Task<'a>,
}

impl CustomVerbs {
    /// Adds the subcommands of `S`.
    pub fn of<S: Subcommand + Run + 'static>() -> Self {
        Self {
            add_to: S::augment_subcommands,
            run: |context, matches| Box::pin(async move { extract_args::<S>(matches)?.run(context).await }),
        }
    }
}
