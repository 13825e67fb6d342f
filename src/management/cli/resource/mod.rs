//! The commands of every resource kind, built at run time from the registry and the kind's JSON Schema.
//!
//! Each kind has `list`, `show`, `create`, `set` and `delete`, and also `enable` and `disable` if it has an `enabled`
//! field. A singleton has only `show` and `set`, and a kind that is not declarative only `list` and `show`. A kind can
//! add to these through an [`Extension`].

pub mod edit;
mod extension;
mod field_names;
mod flags;
pub mod nested;
pub mod read;
pub mod types;

use argosy_api::kinds::input_schema;
use argosy_api::objects::Object;
use argosy_model::catalog::{ANY, Kind, TotpOwner};
use argosy_model::ids::Name;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use serde_json::{Map, Value, json};

use self::edit::{ChangeArgs, Target, WriteArgs};
pub use self::extension::{CustomFlags, CustomVerbs, Extension, ToPatch};
use self::read::{ListArgs, ReadArgs};
use crate::confirm::ConfirmArgs;
use crate::error::CliError;
use crate::kinds::totp;
use crate::{Context, Run, kinds, output};

/// Added to the display order of the kinds within a group, which follow its verbs.
const NESTED_ORDER: usize = 2_000;

/// Fields of a spec, as a JSON merge patch (RFC 7396).
pub type Fields = Map<String, Value>;

/// The object that a command acts on.
#[derive(Debug, Args)]
pub struct NameArg {
    // `describe_names` adds the help text, which depends on the kind.
    pub name: Name,
}

/// The objects that a command changes in one transaction.
#[derive(Debug, Args)]
struct NamesArg {
    /// One or more names; either all objects are changed or none
    #[arg(required = true, value_name = "NAME")]
    names: Vec<Name>,
}

/// The place of a kind's verbs in the command tree.
#[derive(Debug, Clone, Copy)]
pub struct Place {
    /// The kind.
    pub kind: Kind,
    /// The one or two words before the verb.
    pub command: &'static str,
}

impl Place {
    /// Returns the place of each kind, and that of the administrators' second factors.
    fn all() -> impl Iterator<Item = Self> {
        let own = Kind::ALL.map(|kind| Self {
            kind,
            command: kind.command(),
        });
        own.into_iter().chain([totp::OF_ADMINISTRATORS])
    }

    /// Returns the place with this command, such as `storage key`.
    pub fn find(command: &str) -> Option<Self> {
        Self::all().find(|place| place.command == command)
    }

    /// Splits the full name of a kind's verb, such as `argosy storage key list`, into the place and the verb.
    pub fn of_verb(full_name: &str) -> Option<(Self, &str)> {
        let (_program, words) = full_name.split_once(' ')?;
        let (command, verb) = words.rsplit_once(' ')?;
        Some((Self::find(command)?, verb))
    }
}

/// Returns the command whose verbs act on an object.
pub fn command_of(kind: Kind, name: &Name) -> &'static str {
    match TotpOwner::parse(name.as_str()) {
        Some(owner) if kind == Kind::Totp => owner.command(),
        _ => kind.command(),
    }
}

/// A parsed `argosy KIND VERB ...` command.
#[derive(Debug)]
pub struct ResourceCommand {
    place: Place,
    /// The matches of the group that has the verb.
    matches: ArgMatches,
}

/// Adds the commands of all kinds to `root`, which may already have groups with the same names.
///
/// They are deferred, so that an invocation builds the schemas and flags below one top-level command at most.
pub fn add_kinds(mut root: Command) -> Command {
    for place in Place::all() {
        let name = place
            .command
            .split_once(' ')
            .map_or(place.command, |(parent, _)| parent);
        if root.find_subcommand(name).is_none() {
            root = root.subcommand(Command::new(name));
        }
        root = root.mut_subcommand(name, |group| {
            let group = group.defer(fill_group);
            if name == place.command {
                group.about(place.kind.metadata().summary)
            } else {
                group
            }
        });
    }
    root
}

/// Adds to a top-level command the verbs of its own kind, if it has one, and the kinds that are placed below it.
fn fill_group(mut group: Command) -> Command {
    if let Some(place) = Place::find(group.get_name()) {
        group = add_verbs(group, place);
    }
    for (index, place) in Place::all().enumerate() {
        if let Some((parent, name)) = place.command.split_once(' ')
            && parent == group.get_name()
        {
            group = group.subcommand(add_verbs(Command::new(name), place).display_order(NESTED_ORDER + index));
        }
    }
    group
}

/// Adds the verbs to the command group of a kind.
///
/// `about` is always set last, because clap's `augment_*` functions overwrite it with their type's doc comment.
fn add_verbs(group: Command, place: Place) -> Command {
    const SET_NOTES: &str = "Only the given fields change. A repeatable flag replaces the whole list. The value `none` \
                             empties a list or clears an optional field. An empty allow list allows nothing.";
    let kind = place.kind;
    let metadata = kind.metadata();
    let extension = kinds::extension(kind);

    let singular = display_name(metadata.name);
    let plural = display_name(metadata.plural);
    let starts_with_vowel = singular.to_lowercase().starts_with(['a', 'e', 'i', 'o', 'u']);
    let with_article = format!("{} {singular}", if starts_with_vowel { "an" } else { "a" });

    let named = |verb: &'static str| match metadata.singleton {
        Some(_) => Command::new(verb),
        None => NameArg::augment_args(Command::new(verb)),
    };
    let show = ReadArgs::augment_args(named("show"));

    let set = WriteArgs::augment_args(extension.set.add_to(named("set"), kind, false));
    let updated = if metadata.singleton.is_some() {
        format!("the {plural}")
    } else {
        with_article.clone()
    };
    let set = group_flags(set, extension.headings)
        .about(format!("Update {updated}"))
        .long_about(format!("Update {updated}\n\n{SET_NOTES}"));
    let list = ListArgs::augment_args(Command::new("list")).about(format!("List {plural}"));
    let list = list.mut_arg("tenant", |arg| arg.hide(!metadata.allows_tenant || kind == Kind::Totp));
    let list = list.mut_arg("partner", |arg| arg.hide(!metadata.allows_partner));
    let list = list.mut_arg("health", |arg| arg.hide(kind != Kind::Partner));

    let mut verbs = Vec::new();
    if metadata.singleton.is_some() {
        verbs.extend([show.about(format!("Show the {plural}")), set]);
    } else if !metadata.is_declarative {
        verbs.extend([list, show.about(format!("Show {with_article}"))]);
    } else {
        let create = ChangeArgs::augment_args(extension.create.add_to(named("create"), kind, true));
        let create = group_flags(create, extension.headings)
            .alias("add")
            .after_help(metadata.example.replace(
                &format!("argosy {} ", metadata.command),
                &format!("argosy {} ", place.command),
            ));
        verbs.extend([
            list,
            show.about(format!("Show {with_article}")),
            create.about(format!("Create {with_article}")),
            set,
        ]);

        if input_schema(kind)["properties"]["enabled"]["type"] == "boolean" {
            for (verb, about) in [("enable", "Enable"), ("disable", "Disable")] {
                let command = WriteArgs::augment_args(NamesArg::augment_args(Command::new(verb)));
                verbs.push(command.about(format!("{about} one or more {plural}")));
            }
        }

        if !has_own_delete(kind) {
            let delete = WriteArgs::augment_args(named("delete")).alias("remove");
            verbs.push(delete.about(format!("Delete {with_article}")));
        }
    }

    let group = (extension.verbs.add_to)(group.subcommands(verbs));
    let mut group = describe_names(group, &singular);
    if kind == Kind::Totp {
        group = totp::name_by_user(group, place);
    }

    add_confirmation(group)
        .about(metadata.summary)
        .long_about(None)
        .subcommand_required(true)
        .arg_required_else_help(true)
}

/// Puts the flags that `headings` lists under their headings, in that order and before all other flags.
fn group_flags(command: Command, headings: &[(&'static str, &'static str)]) -> Command {
    let listed: Vec<_> = headings
        .iter()
        .flat_map(|(heading, flags)| flags.split_whitespace().map(move |flag| (*heading, flag)))
        .collect();
    command.mut_args(
        |arg| match listed.iter().position(|(_, flag)| arg.get_long() == Some(*flag)) {
            Some(index) => arg.help_heading(listed[index].0).display_order(index),
            None => {
                let order = listed.len() + arg.get_display_order();
                arg.display_order(order)
            }
        },
    )
}

/// Returns how the confirmation prompt of a destructive verb starts, or `None` if the verb needs no confirmation.
fn destructive_action(verb: &str) -> Option<&'static str> {
    match verb {
        "delete" => Some("Delete"),
        "remove" => Some("Remove"),
        "rotate" => Some("Replace the secret of"),
        _ => None,
    }
}

/// Returns whether `delete` is a hand-written verb of `kind`, which prompts with its own review.
fn has_own_delete(kind: Kind) -> bool {
    kind == Kind::Partner
}

/// Adds `--yes` to every destructive verb below `command`.
fn add_confirmation(command: Command) -> Command {
    if destructive_action(command.get_name()).is_none() {
        return command.mut_subcommands(add_confirmation);
    }
    if command.get_arguments().any(|arg| arg.get_id() == "yes") {
        return command;
    }
    let flags = ConfirmArgs::augment_args(Command::new("confirm"));
    command.args(flags.get_arguments().cloned())
}

/// Sets the help text of every [`NameArg`] in `command` and its subcommands.
fn describe_names(command: Command, singular: &str) -> Command {
    command
        .mut_args(|arg| {
            if arg.get_id() == "name" && arg.is_positional() {
                arg.help(format!("Name of the {singular}"))
            } else {
                arg
            }
        })
        .mut_subcommands(|subcommand| describe_names(subcommand, singular))
}

impl Run for ResourceCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let mut verbs = Vec::new();
        let mut matches = &self.matches;
        while let Some((verb, inner)) = matches.subcommand() {
            verbs.push(verb);
            matches = inner;
        }

        let is_dry_run = matches!(matches.try_get_one("dry_run"), Ok(Some(true)));
        if let Some(action) = verbs.last().and_then(|verb| destructive_action(verb))
            && !is_dry_run
            && verbs != ["delete"]
        {
            let label = label(self.place.kind, &extract_args::<NameArg>(matches)?.name);
            extract_args::<ConfirmArgs>(matches)?.confirm(&match verbs[..] {
                [part, _] => format!("{action} this {part} from {label}?"),
                _ => format!("{action} {label}?"),
            })?;
        }

        self.run_verb(context).await.map_err(|mut error| {
            let group = add_verbs(Command::new(self.place.command), self.place);
            if let Some(command) = verbs
                .iter()
                .try_fold(&group, |command, verb| command.find_subcommand(verb))
            {
                field_names::rewrite(&mut error, command, matches);
            }
            error
        })
    }
}

impl ResourceCommand {
    /// Returns the command in the matches of the root, if it is a verb of a kind.
    pub fn find(root: &ArgMatches) -> Option<Self> {
        let (first, outer) = root.subcommand()?;
        let (second, inner) = outer.subcommand()?;
        let (place, matches) = match Place::find(&format!("{first} {second}")) {
            Some(place) => (place, inner),
            None => (Place::find(first)?, outer),
        };
        let matches = matches.clone();
        Some(Self { place, matches })
    }

    async fn run_verb(&self, context: &Context) -> Result<(), CliError> {
        let kind = self.place.kind;
        let metadata = kind.metadata();
        let extension = kinds::extension(kind);

        let Some((verb, matches)) = self.matches.subcommand() else {
            return Err(CliError::usage("a subcommand is required"));
        };

        let name = || match metadata.singleton {
            Some(name) => Name::parse(name).map_err(CliError::other),
            None => extract_args(matches).map(|NameArg { name }| name),
        };
        let target = || {
            let name = name()?;
            let write = extract_args(matches)?;
            Ok::<_, CliError>(Target { name, write })
        };

        match verb {
            "list" => list(context, kind, &extract_args(matches)?).await,
            "show" => read::show(context, kind, name()?, extract_args(matches)?).await,
            "create" if metadata.is_declarative => {
                let name = name()?;
                let label = label(kind, &name);
                types::check_create(kind, matches)?;
                let mut spec = extension.create.read(matches, kind, &label)?;
                (extension.complete)(context, &mut spec).await?;

                if let Some(create) = extension.run_create {
                    return create(context, matches, spec).await;
                }
                let operation = edit::creation(kind, &name, spec.into(), &extract_args(matches)?)?;
                edit::print_result(context, &format!("{label} created"), &context.call(operation).await?)
            }
            "set" => {
                let target = target()?;
                types::check_set(context, kind, &target.name, matches).await?;
                let mut fields = extension.set.read(matches, kind, &label(kind, &target.name))?;
                (extension.complete_set)(context, &target.name, &mut fields).await?;

                let Some(update) = extension.update else {
                    return target.patch(context, kind, fields.into(), "updated").await;
                };
                if fields.is_empty() {
                    return target.patch(context, kind, fields.into(), "updated").await;
                }
                let change = &mut |spec: &mut Value| update(spec, fields.clone());
                target.modify(context, kind, "updated", change).await
            }
            "enable" | "disable" => {
                let NamesArg { names } = extract_args(matches)?;
                set_enabled(context, kind, &names, &extract_args(matches)?, verb == "enable").await
            }
            "delete" if !has_own_delete(kind) => {
                let target = target()?;
                if extract_args::<ConfirmArgs>(matches)?.prompts() {
                    target.confirm_deletion(context, kind).await?;
                }
                target.delete(context, kind, "deleted").await
            }
            _ => (extension.verbs.run)(context, &self.matches).await,
        }
    }
}

/// Extracts typed arguments from a parsed command line.
pub fn extract_args<A: FromArgMatches>(matches: &ArgMatches) -> Result<A, CliError> {
    A::from_arg_matches(matches).map_err(|error| CliError::usage("invalid arguments").with_source(error))
}

async fn set_enabled(
    context: &Context,
    kind: Kind,
    names: &[Name],
    write: &WriteArgs,
    enabled: bool,
) -> Result<(), CliError> {
    let state = if enabled { "enabled" } else { "disabled" };
    if let [name] = names {
        let name = name.clone();
        let write = write.clone();
        let fields = json!({ "enabled": enabled });
        return Target { name, write }.patch(context, kind, fields, state).await;
    }
    let change = &mut |_: &Name, spec: &mut Value| {
        spec["enabled"] = enabled.into();
        Ok(())
    };
    let response = edit::modify(context, kind, names, write, change).await?;
    let plural = display_name(kind.metadata().plural);
    edit::print_result(context, &format!("{} {plural} {state}", names.len()), &response)
}

/// Prints the objects of a kind that match `filter`.
pub async fn list(context: &Context, kind: Kind, filter: &ListArgs) -> Result<(), CliError> {
    let extension = kinds::extension(kind);
    let objects = read::list_all(context, kind, filter).await;
    let objects = objects.map_err(|mut error| {
        if let Some(filter) = error.field.take() {
            error.message = format!("--where: the filter `{}` {}", filter.path, filter.reason.detail);
        }
        error
    })?;
    let mut objects: Vec<_> = objects.iter().map(|object| json!(object)).collect();
    (extension.add_status)(context, &mut objects).await?;
    filter.retain_by_status(kind, &mut objects)?;
    let mut rows: Vec<_> = objects.iter().cloned().flat_map(extension.rows).collect();
    let mut columns = kind.metadata().columns.to_vec();
    columns.extend(crate::pause::add_column(&mut rows).then_some(("PAUSED", "pause")));
    let is_used = |field: &str| {
        objects
            .iter()
            .map(|object| &object[field!(Object, spec)][field])
            .any(|value| !output::describe::is_empty(value) && *value != ANY)
    };
    columns.extend(is_used("partner").then_some(("PARTNER", "spec.partner")));
    columns.extend(is_used("tenant").then_some(("TENANT", "spec.tenant")));
    columns.extend(is_used("tenants").then_some(("TENANTS", "spec.tenants")));
    output::print_rows(context.format, &columns, &rows, &Value::Array(objects))
}

/// Returns the name of an object for use in messages: ``host key `main` ``, or `settings` for a singleton.
pub fn label(kind: Kind, name: &Name) -> String {
    let metadata = kind.metadata();
    match metadata.singleton {
        Some(_) => display_name(metadata.plural),
        None => format!("{} `{name}`", display_name(metadata.name)),
    }
}

/// Converts a kind's name for display: `api-token` becomes `API token`.
fn display_name(name: &str) -> String {
    name.replace("api-", "API-")
        .replace("as2-", "AS2-")
        .replace("smtp-", "mail-")
        .replace("totp-enrollment", "second factor")
        .replace("totp", "second factor")
        .replace('-', " ")
}

/// Sets the field at the dotted `path` if there is a value, creating the objects above it.
pub fn put<T: Into<Value>>(fields: &mut Fields, path: &str, value: Option<T>) {
    let Some(value) = value else { return };
    match path.split_once('.') {
        None => {
            fields.insert(path.to_owned(), value.into());
        }
        Some((first, rest)) => {
            if let Value::Object(inner) = fields.entry(first).or_insert_with(|| Fields::new().into()) {
                put(inner, rest, Some(value));
            }
        }
    }
}
