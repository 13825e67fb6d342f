//! Derives the flags of `create` and `set` from the JSON Schema of a spec.
//!
//! A scalar field gets a flag with its name in kebab-case. A list of scalars gets a repeatable flag in the singular.
//! Fields of nested objects are treated like top-level fields. Maps and lists of objects get no flag.
//!
//! A tagged union gets a flag for its tag, and the flags of all its alternatives. Alternatives share the flag of a field
//! that they have in common. If another field has the same flag, the tag becomes its prefix, as in `--file-path`.
//!
//! | Keyword | Effect |
//! |---|---|
//! | `x-flag` | A string replaces the flag's name. `false` omits the field and everything inside it, as `readOnly` does. |
//! | `x-flag-prefix`, `title` | On a nested object: the prefix and the help heading of its fields' flags. |
//! | `x-flag-group` | On an optional object of the spec: its name starts every flag inside it, and `--NAME none` removes it. |
//! | `x-types` | The values of the spec's field `type` to which the field applies. See [`super::types`]. |
//! | `x-comma` | On a list: values can also be separated by commas. |
//! | `x-any` | On a list: the flag accepts `any`, which lifts the restriction. |
//! | `x-exclusive`, `x-exclusive-required` | On the spec: at most one of these flags, and in `create` exactly one. |
//! | `x-optional` | The flag accepts `none`, which clears the field. |
//! | `x-secret` | The flag is `--NAME-file FILE`, so that the secret never appears in the process list. |
//! | `x-file` | The flag is `--NAME-file FILE`, for long text that is not secret. |

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::OnceLock;

use argosy_api::kinds::input_schema;
use argosy_model::catalog::{ANY, Kind};
use argosy_model::schema::{accepts_any, is_required, properties, tag};
use argosy_model::units::{ByteSize, TimeSpan, UnitError};
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser, ValueParser};
use clap::{Arg, ArgAction, ArgMatches};
use serde_json::{Number, Value, json};

use crate::error::CliError;
use crate::parse::{self, NONE, ValueError};
use crate::{input, output};

/// Prefix of every derived flag's argument ID, which prevents collisions with other arguments.
pub const ID_PREFIX: &str = "spec.";

/// The global flags, whose names no field of a tagged union may take.
const GLOBAL_FLAGS: [&str; 7] = ["data", "server", "ca", "token-file", "profile", "output", "reason"];

/// The name of the field and of the flag that select the type of an object.
pub const TYPE: &str = "type";

/// A flag that sets one field.
pub struct Flag {
    /// [`ID_PREFIX`] and the field's dotted path. `#` and a tag follow if another flag has the same path.
    id: String,
    long: String,
    heading: Option<&'static str>,
    required: bool,
    /// The schema of the field.
    field: &'static Value,
    /// The schema of one value: that of the field, or of a list's items.
    scalar: &'static Value,
    /// For a field of a tagged union, the tag and the field's schema in each alternative that has it.
    alternatives: Vec<(&'static str, &'static Value)>,
    /// The types to which `x-types` limits the field. Empty if it does not.
    types: Vec<&'static str>,
    /// The tags of the alternatives that require the field.
    required_in: Vec<&'static str>,
}

/// Returns the flags of a kind.
pub fn for_kind(kind: Kind) -> &'static [Flag] {
    // clap needs names with a static lifetime.
    static FLAGS: [OnceLock<Vec<Flag>>; Kind::ALL.len()] = [const { OnceLock::new() }; Kind::ALL.len()];
    let slot = Kind::ALL.iter().zip(&FLAGS).find(|(other, _)| **other == kind);
    slot.map_or(&[][..], |(_, flags)| flags.get_or_init(|| derive(input_schema(kind))))
}

fn derive(schema: &'static Value) -> Vec<Flag> {
    let mut flags = Vec::new();
    collect(schema, ID_PREFIX, "", None, &mut flags);
    collect_union(schema, ID_PREFIX, true, &mut flags);
    for (name, field) in properties(schema).filter(|(_, field)| field["x-flag"] != false) {
        for flag in flags.iter_mut().filter(|flag| flag.is_within(name)) {
            flag.types = strings(&field["x-types"]).collect();
        }
        if field["x-flag-group"] == true {
            make_group(name, field, &mut flags);
        }
        collect_union(
            field,
            &format!("{ID_PREFIX}{name}."),
            is_required(schema, name),
            &mut flags,
        );
    }
    flags
}

/// Prefixes the flags inside the optional object `name`, and adds the flag that removes it.
fn make_group(name: &str, object: &'static Value, flags: &mut Vec<Flag>) {
    for flag in flags.iter_mut().filter(|flag| flag.is_within(name)) {
        flag.long = format!("{name}-{}", flag.long);
    }
    let heading = object["title"].as_str();
    let description = format!("`{NONE}` removes all {} settings", heading.unwrap_or(name));
    let field = leak(json!({ "type": "string", "enum": [], "x-optional": true, "description": description }));
    flags.push(Flag {
        id: format!("{ID_PREFIX}{name}"),
        long: name.to_owned(),
        heading,
        required: false,
        field,
        scalar: field,
        alternatives: Vec::new(),
        types: Vec::new(),
        required_in: Vec::new(),
    });
}

/// Adds the flags of `union`, if it is a tagged union.
fn collect_union(union: &'static Value, id: &str, required: bool, flags: &mut Vec<Flag>) {
    let variants = union["anyOf"].as_array().into_iter().flatten();
    let variants: Vec<_> = variants.filter_map(|variant| Some((tag(variant)?, variant))).collect();
    let Some(((tag_field, _), first)) = variants.first() else {
        return;
    };

    // A union that is flattened into the spec has the spec's title, and repeats the fields that already have flags.
    let is_flattened = id == ID_PREFIX;
    let heading = if is_flattened {
        Some("Options of the type")
    } else {
        union["title"].as_str()
    };
    let is_common = |flag: &Flag| properties(union).any(|(name, _)| flag.is_within(name));

    let tags: Vec<_> = variants.iter().map(|((_, tag), _)| *tag).collect();
    let described = variants
        .iter()
        .map(|((_, tag), variant)| ((*tag).to_owned(), variant["description"].clone()));
    let description = if is_flattened {
        json!("The type, on which the other flags depend")
    } else {
        union["description"].clone()
    };
    let default = &first["properties"][*tag_field]["default"];
    let field = leak(json!({
        "type": "string",
        "default": default,
        "description": description,
        "enum": tags,
        "x-enum-descriptions": Value::Object(described.collect()),
    }));

    let tag_id = format!("{id}{tag_field}");
    flags.push(Flag {
        id: tag_id.clone(),
        long: (*tag_field).to_owned(),
        heading,
        required: required && default.is_null(),
        field,
        scalar: field,
        alternatives: Vec::new(),
        types: Vec::new(),
        required_in: Vec::new(),
    });

    for ((_, tag), variant) in variants {
        let mut own = Vec::new();
        collect(variant, id, "", None, &mut own);
        for mut flag in own.into_iter().filter(|flag| flag.id != tag_id && !is_common(flag)) {
            if is_required(variant, &flag.id[id.len()..]) {
                flag.required_in.push(tag);
            }
            if let Some(shared) = flags.iter_mut().find(|other| other.is_like(&flag)) {
                shared.share_with(tag, &flag);
                continue;
            }

            if GLOBAL_FLAGS.contains(&flag.long()) || flags.iter().any(|other| other.long == flag.long) {
                flag.long = format!("{tag}-{}", flag.long);
            }
            if flags.iter().any(|other| other.id == flag.id) {
                flag.id = format!("{}#{tag}", flag.id);
            }

            flag.heading = heading;
            flag.required = false;
            flag.alternatives = vec![(tag, flag.field)];
            flags.push(flag);
        }
    }
}

/// Flags are derived once for each kind, and clap needs a static lifetime.
fn leak(schema: Value) -> &'static Value {
    Box::leak(Box::new(schema))
}

fn collect(object: &'static Value, id: &str, prefix: &str, heading: Option<&'static str>, flags: &mut Vec<Flag>) {
    for (name, field) in properties(object) {
        if field["readOnly"] == true || field["x-flag"] == false {
            continue;
        }

        if field["properties"].is_object() {
            let own_prefix = field["x-flag-prefix"].as_str();
            let prefix = own_prefix.map_or_else(|| prefix.to_owned(), |own_prefix| format!("{prefix}{own_prefix}-"));
            let heading = field["title"].as_str().or(heading);
            collect(field, &format!("{id}{name}."), &prefix, heading, flags);
            continue;
        }

        let is_list = field["type"] == "array";
        let Some(scalar) = scalar(if is_list { &field["items"] } else { field }) else {
            continue;
        };

        let long = match field["x-flag"].as_str() {
            Some(long) => long.to_owned(),
            None => {
                let stem = if is_list { singular(name) } else { name.clone() };
                let suffix = if is_read_from_file(field) { "-file" } else { "" };
                format!("{prefix}{}{suffix}", stem.replace('_', "-"))
            }
        };

        flags.push(Flag {
            id: format!("{id}{name}"),
            long,
            heading,
            required: id == ID_PREFIX && strings(&object["required"]).any(|other| other == name.as_str()),
            field,
            scalar,
            alternatives: Vec::new(),
            types: Vec::new(),
            required_in: Vec::new(),
        });
    }
}

/// Returns the variant of `schema` that can be passed as a single argument, if there is one.
fn scalar(schema: &'static Value) -> Option<&'static Value> {
    let is_scalar = matches!(
        schema["type"].as_str(),
        Some("boolean" | "integer" | "number" | "string")
    );
    if is_scalar || schema["format"].is_string() {
        return Some(schema);
    }
    schema["anyOf"].as_array()?.iter().find(|form| form["type"] == "string")
}

fn is_read_from_file(field: &Value) -> bool {
    field["x-file"] == true || field["x-secret"] == true || field["items"]["x-secret"] == true
}

/// Iterates over the strings in a JSON array.
pub fn strings(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}

/// Returns the singular of a field's name.
pub fn singular(name: &str) -> String {
    let endings = [("ies", "y"), ("sses", "ss"), ("ss", "ss"), ("s", "")];
    let replace = |(plural, singular): &(&str, &str)| Some(name.strip_suffix(plural)?.to_owned() + singular);
    endings.iter().find_map(replace).unwrap_or_else(|| name.to_owned())
}

/// Returns the first paragraph of a doc comment on one line, without the final period.
fn summary(description: &Value) -> String {
    let lines = description.as_str().unwrap_or_default().lines().map(str::trim);
    let lines: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    lines.join(" ").trim_end_matches('.').to_owned()
}

impl Flag {
    /// Returns the flag's argument ID.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the flag's name without the dashes.
    pub fn long(&self) -> &str {
        &self.long
    }

    /// Returns the field's dotted path in the spec.
    pub fn path(&self) -> &str {
        let path = &self.id[ID_PREFIX.len()..];
        path.split_once('#').map_or(path, |(path, _)| path)
    }

    /// Returns the types of object to which the flag applies. The list is empty if it applies to all.
    pub fn types(&self) -> Vec<&'static str> {
        let tags = self.alternatives.iter().map(|(tag, _)| *tag);
        tags.chain(self.types.iter().copied()).collect()
    }

    /// Returns whether an object of this type must have the field.
    pub fn is_required_for(&self, type_name: &str) -> bool {
        self.required || self.required_in.contains(&type_name)
    }

    /// Returns the field's default value, if it is a string.
    pub fn default_text(&self) -> Option<&'static str> {
        self.field["default"].as_str()
    }

    /// Returns the values of an enum.
    pub fn choices(&self) -> impl Iterator<Item = &'static str> {
        strings(&self.scalar["enum"])
    }

    /// Returns the help for one alternative of a union, if the field is in it.
    pub fn help_for(&self, tag: &str, create: bool) -> Option<String> {
        let (_, field) = self.alternatives.iter().find(|(other, _)| *other == tag)?;
        Some(self.describe(field, create))
    }

    /// Returns whether `other`, from another alternative of a union, has the same name and takes the same values.
    fn is_like(&self, other: &Self) -> bool {
        // Only the API checks a path, so its flag takes any text.
        let format = |flag: &Self| flag.scalar["format"].as_str().filter(|format| *format != "path");
        let same_type = self.scalar["type"] == other.scalar["type"] && format(self) == format(other);
        (self.path(), self.long(), self.is_list()) == (other.path(), other.long(), other.is_list())
            && self.scalar["enum"].is_array() == other.scalar["enum"].is_array()
            && same_type
    }

    /// Makes the flag also stand for `other`, in the alternative `tag`.
    fn share_with(&mut self, tag: &'static str, other: &Self) {
        self.alternatives.push((tag, other.field));
        self.required_in.extend_from_slice(&other.required_in);
        if self.scalar["enum"].is_array() && self.scalar["enum"] != other.scalar["enum"] {
            let mut names: Vec<_> = strings(&self.scalar["enum"])
                .chain(strings(&other.scalar["enum"]))
                .collect();
            names.sort_unstable();
            names.dedup();
            self.scalar = leak(json!({ "type": "string", "enum": names }));
        }
    }

    /// Returns whether the flag sets the field at the dotted `path`, or a field inside it.
    pub fn is_within(&self, path: &str) -> bool {
        let rest = self.path().strip_prefix(path);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    }

    fn is_list(&self) -> bool {
        self.field["type"] == "array"
    }

    /// Builds the argument for `create`, or for `set` if `create` is false.
    pub fn arg(&'static self, create: bool) -> Arg {
        let (value_name, parser) = self.parser(create);
        Arg::new(self.id.as_str())
            .long(self.long.as_str())
            .help(self.help(create))
            .help_heading(self.heading)
            // A new object has nothing to remove.
            .hide(create && self.scalar["enum"].as_array().is_some_and(Vec::is_empty))
            .required(create && self.required)
            .value_name(value_name)
            .value_parser(parser)
            .value_delimiter((self.field["x-comma"] == true).then_some(','))
            .hide_possible_values(self.scalar["type"] == "boolean")
            .action(if self.is_list() {
                ArgAction::Append
            } else {
                ArgAction::Set
            })
    }

    fn help(&self, create: bool) -> String {
        if self.alternatives.is_empty() {
            return self.describe(self.field, create);
        }
        let mut parts: Vec<(Vec<&str>, String)> = Vec::new();
        for &(tag, field) in &self.alternatives {
            let text = self.describe(field, create);
            match parts.iter_mut().find(|(_, other)| *other == text) {
                Some((tags, _)) => tags.push(tag),
                None => parts.push((vec![tag], text)),
            }
        }
        let parts = parts
            .iter()
            .map(|(tags, text)| format!("For {}: {text}", tags.join(", ")));
        parts.collect::<Vec<_>>().join(". ")
    }

    fn describe(&self, field: &Value, create: bool) -> String {
        let notes = [
            (
                is_read_from_file(self.field),
                "read from this file, or from standard input for `-`",
            ),
            (
                self.scalar["format"] == "date-time",
                "RFC 3339, or a duration from now such as 30d",
            ),
            (self.field["x-comma"] == true, "comma-separated"),
            (self.is_list(), "can be repeated"),
            (accepts_any(self.field), "`any` lifts the restriction"),
            (
                self.scalar["format"] == "name-pattern",
                "give each glob or /^REGEX$/ its own flag, because commas do not separate them",
            ),
        ];

        let mut help = summary(&field["description"]);
        for (_, note) in notes.iter().filter(|(applies, _)| *applies) {
            help += if help.is_empty() { "" } else { "; " };
            help += note;
        }

        // `set` leaves an omitted field unchanged, so a default would mislead there.
        match &field["default"] {
            Value::String(text) if create && !text.is_empty() => {
                format!("{help} [default: {}]", output::sanitize(text))
            }
            value @ (Value::Bool(_) | Value::Number(_)) if create => format!("{help} [default: {value}]"),
            _ => help,
        }
    }

    /// Returns the value's placeholder in the help, and its parser. All but files parse into a JSON value.
    fn parser(&self, create: bool) -> (&'static str, ValueParser) {
        if is_read_from_file(self.field) {
            return ("FILE", ValueParser::path_buf());
        }

        let schema = self.scalar;
        // The value that `none` parses into. For a list, `parse::list` interprets it later.
        let none = if self.is_list() {
            Some(Value::from(NONE))
        } else {
            (self.field["x-optional"] == true).then_some(Value::Null)
        };

        let is_boolean = schema["type"] == "boolean";
        if is_boolean || schema["enum"].is_array() {
            let mut names: Vec<&'static str> = strings(&schema["enum"]).collect();
            if is_boolean {
                names = vec!["true", "false"];
            }
            let none = if names.contains(&NONE) { None } else { none };

            let choices = names
                .into_iter()
                .map(|name| match &schema["x-enum-descriptions"][name] {
                    Value::Null => PossibleValue::new(name),
                    description => PossibleValue::new(name).help(summary(description)),
                });
            let choices = choices.chain(none.as_ref().map(|_| PossibleValue::new(NONE).hide(true)));
            let choices = choices.chain(accepts_any(self.field).then(|| PossibleValue::new(ANY).hide(true)));
            let parser = PossibleValuesParser::new(choices).map(move |text: String| match &none {
                Some(none) if text == NONE => none.clone(),
                _ if is_boolean => Value::Bool(text == "true"),
                _ => Value::String(text),
            });
            return (if is_boolean { "true|false" } else { "VALUE" }, parser.into());
        }

        let (value_name, parse) = scalar_parser(schema);
        // `create` has nothing to clear, and an object can be named `none`.
        let none = none.filter(|none| !(create && none.is_null() && value_name == "NAME"));
        let parser = move |text: &str| match &none {
            Some(none) if text == NONE => Ok(none.clone()),
            _ => parse(schema, text),
        };
        (value_name, parser.into())
    }

    /// Returns the field's new value, or `None` if the flag was not given. Reads the file of a secret.
    pub fn value(&self, matches: &ArgMatches) -> Result<Option<Value>, CliError> {
        let mut values: Vec<Value> = if is_read_from_file(self.field) {
            let files = matches.get_many::<PathBuf>(&self.id).into_iter().flatten();
            let contents = files.map(|file| {
                if file.as_os_str() == NONE && self.field["x-optional"] == true {
                    Ok(Value::Null)
                } else if self.field["x-certificates"] == true {
                    input::read_certificates(file).map(Value::from)
                } else {
                    input::read_secret_file(file).map(Value::from)
                }
            });
            contents.collect::<Result<_, _>>()?
        } else {
            let values = matches.get_many::<Value>(&self.id).into_iter().flatten();
            values.cloned().collect()
        };

        Ok(if accepts_any(self.field) {
            parse::allow_list(values)
        } else if self.is_list() {
            parse::list(values)
        } else {
            values.pop()
        })
    }
}

/// Parses a command-line argument according to a schema.
type ScalarParser = fn(&Value, &str) -> Result<Value, ValueError>;

fn scalar_parser(schema: &Value) -> (&'static str, ScalarParser) {
    let unchecked: ScalarParser = |_, text| Ok(text.into());
    match (schema["format"].as_str(), schema["type"].as_str()) {
        (Some("duration"), _) => ("DURATION", parse_quantity::<TimeSpan>),
        (Some("size"), _) => ("SIZE", parse_quantity::<ByteSize>),
        (Some("ip"), _) => ("ADDRESS", parse_normalized::<IpAddr>),
        (Some("date-time"), _) => ("TIME", |_, text| parse::timestamp(text)),
        (Some("network"), _) => ("NETWORK", unchecked),
        (Some("email"), _) => ("ADDRESS", unchecked),
        (Some("name-pattern"), _) => ("PATTERN", unchecked),
        (Some("path"), _) => ("PATH", unchecked),
        (format, _) if format == Some("name") || schema["x-ref"].is_string() => {
            ("NAME", |_, text| parse::name(text).map(Value::from))
        }
        (_, Some("integer")) => ("NUMBER", parse_integer),
        (_, Some("number")) => ("NUMBER", |_, text| {
            text.parse().map(Value::Number).map_err(ValueError::invalid)
        }),
        _ => ("TEXT", unchecked),
    }
}

fn parse_quantity<T: std::str::FromStr<Err = UnitError> + ToString>(
    schema: &Value,
    text: &str,
) -> Result<Value, ValueError> {
    if text.contains('.') && text.replacen('.', "", 1).parse::<T>().is_ok() {
        return Err(ValueError::Fraction);
    }
    parse_normalized::<T>(schema, text)
}

fn parse_normalized<T>(_schema: &Value, text: &str) -> Result<Value, ValueError>
where
    T: std::str::FromStr<Err: Into<Box<dyn std::error::Error + Send + Sync>>> + ToString,
{
    Ok(text.parse::<T>().map_err(ValueError::invalid)?.to_string().into())
}

/// Parses an integer. Checks the minimum only for ports; other integers need only fit their type, and the server
/// validates their limits.
fn parse_integer(schema: &Value, text: &str) -> Result<Value, ValueError> {
    let value: i128 = text.parse().map_err(|_| ValueError::Expected("a whole number"))?;
    let (min, max) = match schema["format"].as_str() {
        Some("uint16") => (schema["minimum"].as_u64().unwrap_or(0).into(), u16::MAX.into()),
        Some("uint32") => (0, u32::MAX.into()),
        Some("uint64") => (0, u64::MAX.into()),
        _ => (i64::MIN.into(), i64::MAX.into()),
    };
    let number = if (min..=max).contains(&value) {
        Number::from_i128(value)
    } else {
        None
    };
    number
        .map(Value::Number)
        .ok_or(ValueError::OutOfRange { value, min, max })
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use clap::Command;

    use super::*;
    use crate::resource::{Fields, put};

    static SCHEMA: LazyLock<Value> = LazyLock::new(|| {
        let text = json!({ "type": "string" });
        let inner = json!({
            "min_length": { "type": "integer" },
            "renamed": { "type": "string", "x-flag": "other" },
        });
        let properties = json!({
            "port": { "type": "integer", "format": "uint16", "minimum": 1, "description": "The TCP\nport.\n\nMore." },
            "limit": { "type": "integer", "format": "uint64", "x-optional": true },
            "active": { "type": "boolean", "default": true, "description": "Serve clients." },
            "mode": { "type": "string", "enum": ["fast", "none"], "x-optional": true },
            "idle": { "type": "string", "format": "duration" },
            "reserve": { "type": "string", "format": "size" },
            "until": { "type": "string", "format": "date-time", "x-optional": true },
            "banner": text,
            "authorities": { "type": "array", "items": { "type": "string", "x-ref": "authority" } },
            "addresses": { "type": "array", "items": { "type": "string", "format": "ip" }, "x-comma": true },
            "tenants": { "type": "array", "items": { "type": "string", "x-ref": "tenant" }, "x-any": true },
            "peer": { "anyOf": [{ "type": "object" }, text] },
            "api_key": { "type": "string", "x-secret": true },
            "rules": { "type": "object", "x-flag-prefix": "rule", "required": ["renamed"], "properties": inner },
            "edi": { "type": "object", "x-flag-group": true, "properties": { "ca": { "type": "string", "x-flag": "trust" } } },
            "created": { "type": "string", "readOnly": true },
            "hidden": { "type": "object", "x-flag": false, "properties": { "inside": text } },
            "mounts": { "type": "array", "items": { "type": "object", "properties": { "path": text } } },
            "nodes": { "type": "object", "additionalProperties": text },
        });
        json!({ "type": "object", "required": ["port"], "properties": properties })
    });
    static FLAGS: LazyLock<Vec<Flag>> = LazyLock::new(|| derive(&SCHEMA));

    fn command(create: bool) -> Command {
        let args = FLAGS.iter().map(|flag| flag.arg(create));
        Command::new("test").no_binary_name(true).args(args)
    }

    fn patch(line: &str) -> Result<Value, clap::Error> {
        let matches = command(false).try_get_matches_from(line.split(' '))?;
        let mut fields = Fields::new();
        for flag in FLAGS.iter() {
            put(&mut fields, flag.path(), flag.value(&matches).unwrap());
        }
        Ok(fields.into())
    }

    #[test]
    fn flags_set_their_fields() {
        for (line, expected) in [
            ("--port 22 --active false", json!({ "port": 22, "active": false })),
            ("--limit none --until none", json!({ "limit": null, "until": null })),
            ("--banner none --mode none", json!({ "banner": "none", "mode": "none" })),
            ("--idle 900s --reserve 2G", json!({ "idle": "15m", "reserve": "2GiB" })),
            ("--authority a --authority b", json!({ "authorities": ["a", "b"] })),
            ("--address ::1,10.0.0.1", json!({ "addresses": ["::1", "10.0.0.1"] })),
            ("--address none", json!({ "addresses": [] })),
            ("--authority any", json!({ "authorities": ["any"] })),
            ("--tenant any", json!({ "tenants": "any" })),
            ("--tenant none", json!({ "tenants": [] })),
            ("--tenant any --tenant a", json!({ "tenants": ["any", "a"] })),
            ("--edi-trust x", json!({ "edi": { "ca": "x" } })),
            ("--edi none", json!({ "edi": null })),
            ("--peer a,b", json!({ "peer": "a,b" })),
            (
                "--rule-min-length 3 --other x",
                json!({ "rules": { "min_length": 3, "renamed": "x" } }),
            ),
        ] {
            assert_eq!(patch(line).unwrap(), expected, "{line}");
        }
    }

    #[test]
    fn rejects_invalid_values_and_fields_without_flags() {
        use clap::error::ErrorKind::{InvalidValue, UnknownArgument, ValueValidation};
        let check = |kind, flag: &str, values: &[&str]| {
            for value in values {
                let line = format!("--{flag}={value}");
                assert_eq!(patch(&line).unwrap_err().kind(), kind, "{line}");
            }
        };
        check(ValueValidation, "port", &["0", "65536", "none", "x"]);
        check(ValueValidation, "limit", &["-1", "18446744073709551616"]);
        check(ValueValidation, "idle", &["", "1", "h", "1w", "-1h", "1.5h"]);
        check(
            ValueValidation,
            "idle",
            &["99999999999999999999h", "18446744073709551615d"],
        );
        check(ValueValidation, "reserve", &["K", "1KK", "-1", "99999999T"]);
        check(ValueValidation, "until", &["soon"]);
        check(ValueValidation, "authority", &["a/b"]);
        check(ValueValidation, "address", &["localhost"]);
        check(InvalidValue, "active", &["yes", "none"]);
        check(InvalidValue, "mode", &["slow"]);
        for flag in ["api-key", "created", "inside", "mount", "path", "nodes"] {
            check(UnknownArgument, flag, &["x"]);
        }
    }

    #[test]
    fn only_create_requires_fields_and_shows_defaults() {
        assert!(command(true).try_get_matches_from(["--limit", "1"]).is_err());
        assert!(command(true).try_get_matches_from(["--port", "1"]).is_ok());
        let help = |long: &str, create| FLAGS.iter().find(|flag| flag.long == long).unwrap().help(create);
        assert_eq!(help("port", true), "The TCP port");
        assert_eq!(help("active", true), "Serve clients [default: true]");
        assert_eq!(help("active", false), "Serve clients");
    }

    #[test]
    fn alternatives_of_a_union_share_flags_or_get_a_prefix() {
        let text = json!({ "type": "string" });
        let variant = |tag: &str, mut fields: Value| {
            fields["type"] = json!({ "type": "string", "const": tag });
            json!({ "type": "object", "properties": fields })
        };
        let choice = |name: &str| json!({ "type": "string", "enum": [name] });
        let variants = [
            variant("a", json!({ "format": choice("x"), "path": text, "size": text })),
            variant(
                "b",
                json!({ "format": choice("y"), "server": text, "size": { "type": "integer" } }),
            ),
        ];
        let schema = json!({ "properties": { "action": { "anyOf": variants }, "path": text } });
        let flags: &'static [Flag] = derive(leak(schema)).leak();
        for (line, expected) in [
            (
                "--type a --format x --a-path p --size s --path q",
                json!({ "action": { "type": "a", "format": "x", "path": "p", "size": "s" }, "path": "q" }),
            ),
            (
                "--format y --b-server s --b-size 1",
                json!({ "action": { "format": "y", "server": "s", "size": 1 } }),
            ),
        ] {
            let command = Command::new("test")
                .no_binary_name(true)
                .args(flags.iter().map(|flag| flag.arg(true)));
            let matches = command.try_get_matches_from(line.split(' ')).unwrap();
            let mut fields = Fields::new();
            for flag in flags {
                put(&mut fields, flag.path(), flag.value(&matches).unwrap());
            }
            assert_eq!(Value::from(fields), expected, "{line}");
        }
    }

    #[test]
    fn reads_secret_from_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (content, secret) in [("s3cret\r\n", "s3cret"), ("line 1\nline 2\n", "line 1\nline 2\n")] {
            std::fs::write(file.path(), content).unwrap();
            let fields = patch(&format!("--api-key-file {}", file.path().display())).unwrap();
            assert_eq!(fields, json!({ "api_key": secret }));
        }
    }
}
