//! Validates the JSON of a request against a simplified schema.
//!
//! An error names the field and never repeats a string value, which could be a secret.

use std::fmt::Display;
use std::str::FromStr;

use argosy_api::Problem;
use argosy_api::kinds::schema::{keeps_null, rejects_null};
use argosy_model::catalog::fields::pattern::{Scope, Syntax};
use argosy_model::catalog::{ANY, Host, HttpUrl, Network, Pattern};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_model::schema::{
    accepts_any, is_allow_list, is_required, member, properties, tag, type_name, variant, walk,
};
use argosy_model::units::{ByteSize, TimeSpan};
use argosy_util::error::Message;
use argosy_util::text::truncate;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::join;

/// Validates `value`, and removes its read-only fields and the nulls that stand for "use the default".
pub(super) fn check(schema: &Value, value: &mut Value, path: &str) -> Result<(), Problem> {
    check_value(schema, value, path, false)
}

/// Returns what the patterns in `value` count in the budget of a tenant, without compiling them.
pub(super) fn pattern_bytes(schema: &Value, value: &Value) -> usize {
    let mut bytes = 0;
    walk(schema, value, &mut |schema, value| {
        let Some(text) = value.as_str() else { return };
        let (syntax, source) = match schema["format"].as_str() {
            Some("glob") => (Syntax::Glob, text),
            Some("byte-regex") => (Syntax::Regex, text),
            Some("name-pattern") => Syntax::of_name_pattern(text),
            _ => return,
        };
        bytes += syntax.charged_bytes(source);
    });
    bytes
}

/// `verbatim` is true inside a field whose strings may contain any character.
fn check_value(declared: &Value, value: &mut Value, path: &str, verbatim: bool) -> Result<(), Problem> {
    if declared.get("type").is_none() && declared.get("anyOf").is_none() {
        return Ok(());
    }
    if accepts_any(declared) && *value == ANY {
        return Ok(());
    }

    let schema = variant(declared, value);
    let verbatim = verbatim || declared["x-verbatim"] == true || schema["x-secret"] == true;

    if let Some(variants) = schema["anyOf"].as_array() {
        let tags: Option<Vec<_>> = variants.iter().map(tag).collect();
        if let Some(tags @ [(name, _), ..]) = tags.as_deref()
            && value.is_object()
        {
            let reason = format!("must be one of {}", quoted(tags.iter().map(|(_, tag)| *tag)));
            return Err(Problem::invalid(&join(path, name), reason));
        }
        let forms: Vec<_> = variants.iter().map(describe).collect();
        return Err(Problem::invalid(path, format!("must be {}", forms.join(" or "))));
    }

    match (schema["format"].as_str(), schema["type"].as_str()) {
        (Some("duration"), _) => return check_quantity::<TimeSpan>(schema, value, path),
        (Some("size"), _) => return check_quantity::<ByteSize>(schema, value, path),
        (_, Some("integer")) if value.is_number() => return check_integer(schema, value, path),
        (_, Some("number")) if value.is_number() => return Ok(()),
        (_, Some(expected)) if expected != type_name(value) => {
            let hint = match expected {
                "string" if value.is_number() || value.is_boolean() => "; put it in quotes",
                "boolean" => "; write true or false, without quotes",
                _ => "",
            };
            let reason = format!("must be {}, not {}{hint}", describe_type(schema), type_of(value));
            return Err(Problem::invalid(path, reason));
        }
        _ => {}
    }

    match value {
        Value::String(text) => check_string(schema, text, path, verbatim),
        Value::Array(items) if items.is_empty() && is_allow_list(schema) && schema["minItems"] == 1 => {
            Err(Problem::invalid(
                path,
                Message::hinted("is empty", "list at least one entry, or write `any` for no restriction"),
            ))
        }
        Value::Array(items) => {
            check_count(items.len(), "entries", &schema["minItems"], &schema["maxItems"], path)?;
            for index in 0..items.len() {
                let path = format!("{path}[{index}]");
                check_value(&schema["items"], &mut items[index], &path, verbatim)?;
                if schema["uniqueItems"] == true && items[..index].contains(&items[index]) {
                    return Err(Problem::invalid(&path, "is a duplicate"));
                }
            }
            Ok(())
        }
        Value::Object(fields) => {
            if declared.get("anyOf").is_some() {
                // The fields of the other alternatives may be given as null.
                fields.retain(|name, value| !value.is_null() || member(schema, name).is_some());
            }
            check_object(schema, fields, path, verbatim)
        }
        _ => Ok(()),
    }
}

fn check_object(schema: &Value, fields: &mut Map<String, Value>, path: &str, verbatim: bool) -> Result<(), Problem> {
    let field_path = |name: &str| join(path, &truncate(name, 64));
    check_count(fields.len(), "entries", &Value::Null, &schema["maxProperties"], path)?;

    for name in strings(&schema["x-ignored"]) {
        fields.remove(name);
    }

    if let Some(unknown) = fields.keys().find(|name| member(schema, name).is_none()) {
        let known = quoted(properties(schema).map(|(name, _)| name.as_str()));
        let reason = Message::hinted("is not a known field", format!("expected one of {known}"));
        return Err(Problem::invalid(&field_path(unknown), reason));
    }

    for (name, field) in properties(schema).filter(|(_, field)| rejects_null(field)) {
        if fields.get(name).is_some_and(Value::is_null) {
            let reason = Message::hinted(
                format!("must be {}, not null", describe_type(field)),
                "an empty list is written `[]`",
            );
            return Err(Problem::invalid(&field_path(name), reason));
        }
    }

    fields.retain(|name, value| {
        member(schema, name).is_some_and(|field| field["readOnly"] != true && (!value.is_null() || keeps_null(field)))
    });
    for (name, value) in fields.iter_mut().filter(|(_, value)| !value.is_null()) {
        check_value(
            member(schema, name).unwrap_or(&Value::Null),
            value,
            &field_path(name),
            verbatim,
        )?;
    }

    let mut required = strings(&schema["required"]);
    if let Some(name) = required.find(|name| !fields.contains_key(*name) && !keeps_null(&schema["properties"][name])) {
        return Err(Problem::invalid(&field_path(name), "is missing"));
    }

    let present = strings(&schema["x-exclusive"]).filter(|name| fields.contains_key(*name));
    if present.count() > 1 || (schema["x-exclusive-required"] == true && !has_exclusive(schema, fields)) {
        let reason = format!("must have one of {}", quoted(strings(&schema["x-exclusive"])));
        return Err(Problem::invalid(path, reason));
    }

    Ok(())
}

fn has_exclusive(schema: &Value, fields: &Map<String, Value>) -> bool {
    strings(&schema["x-exclusive"]).any(|name| fields.contains_key(name))
}

fn check_integer(schema: &Value, value: &Value, path: &str) -> Result<(), Problem> {
    let integer = |value: &Value| value.as_number()?.as_i128();
    let max_for_type = match schema["format"].as_str() {
        Some("uint32") => u32::MAX.into(),
        _ => u64::MAX.into(),
    };
    let min = integer(&schema["minimum"]).unwrap_or(i64::MIN.into());
    let max = integer(&schema["maximum"]).unwrap_or(max_for_type);
    if integer(value).is_some_and(|number| (min..=max).contains(&number)) {
        Ok(())
    } else {
        Err(Problem::invalid(
            path,
            format!("is {value}, but must be from {min} to {max}"),
        ))
    }
}

/// Checks a duration or size against `x-min`, `x-max` and `x-allow-zero`.
fn check_quantity<T>(schema: &Value, value: &Value, path: &str) -> Result<(), Problem>
where
    T: for<'de> Deserialize<'de> + Ord + Default + Display,
{
    let parse = |value| T::deserialize(value).map_err(|error| not_acceptable(path, error));
    let quantity = parse(value)?;
    let min = schema.get("x-min").map(parse).transpose()?.unwrap_or_default();
    let max = schema.get("x-max").map(parse).transpose()?;
    let or_zero = if schema["x-allow-zero"] == true { "0 or " } else { "" };
    let in_range = quantity >= min && max.as_ref().is_none_or(|max| quantity <= *max);
    if in_range || (!or_zero.is_empty() && quantity == T::default()) {
        return Ok(());
    }
    let range = max.map_or_else(|| format!("at least {min}"), |max| format!("from {min} to {max}"));
    Err(Problem::invalid(
        path,
        format!("is {quantity}, but must be {or_zero}{range}"),
    ))
}

fn check_string(schema: &Value, text: &str, path: &str, verbatim: bool) -> Result<(), Problem> {
    let invalid = |reason: &str| Err(Problem::invalid(path, reason));

    if schema.get("enum").is_some() && !strings(&schema["enum"]).any(|known| known == text) {
        return invalid(&format!("must be one of {}", quoted(strings(&schema["enum"]))));
    }

    let format = schema["format"].as_str().unwrap_or_default();
    if format == "name" {
        return Name::parse(text).map(drop).map_err(|error| not_acceptable(path, error));
    }

    check_count(
        text.chars().count(),
        "characters",
        &schema["minLength"],
        &schema["maxLength"],
        path,
    )?;

    let is_allowed = |character| matches!(character, '\n' | '\t') && schema["x-multiline"] == true;
    let verbatim = verbatim || matches!(format, "glob" | "byte-regex" | "name-pattern");
    if !verbatim && text.contains(|character: char| character.is_control() && !is_allowed(character)) {
        return invalid("contains a control character");
    }

    if let Some(reason) = foreign_syntax(format, text) {
        return Err(Problem::invalid(path, reason));
    }

    let pattern = |syntax| Pattern::parse(syntax, Scope::Path, text).map_err(|error| Problem::invalid(path, error));
    match format {
        "path" if !text.starts_with('/') => invalid("must be an absolute path, beginning with `/`"),
        "path" if text.split('/').any(|part| part == "." || part == "..") => invalid("must not contain `.` or `..`"),
        "path" => VirtualPath::parse(text.as_bytes())
            .map(drop)
            .map_err(|error| not_acceptable(path, error)),
        "date-time" => UnixMillis::from_date_or_time(text)
            .map(drop)
            .map_err(|error| not_acceptable(path, error)),
        "network" => Network::parse_exact(text)
            .map(drop)
            .map_err(|error| Problem::invalid(path, error)),
        "glob" => pattern(Syntax::Glob).map(drop),
        "byte-regex" => pattern(Syntax::Regex).map(drop),
        "name-pattern" => {
            let (syntax, source) = Syntax::of_name_pattern(text);
            let parsed = Pattern::parse(syntax, Scope::FileName, source);
            parsed.map(drop).map_err(|error| Problem::invalid(path, error))
        }
        "time-zone" if jiff::tz::TimeZone::get(text).is_err() => invalid("is not a time zone such as Europe/Berlin"),
        "email" if !argosy_util::text::is_email(text) => invalid("must be an e-mail address such as alice@example.org"),
        "http-url" => HttpUrl::from_str(text)
            .map(drop)
            .map_err(|error| Problem::invalid(path, error)),
        _ if schema["x-host"] == true => Host::from_str(text)
            .map(drop)
            .map_err(|error| Problem::invalid(path, error)),
        _ => Ok(()),
    }
}

/// Explains text that is valid in `format`, but means something else in the product for which it was written.
fn foreign_syntax(format: &str, text: &str) -> Option<Message> {
    match format {
        "time-zone" if matches!(text.to_ascii_uppercase().as_str(), "EST" | "MST") => Some(Message::hinted(
            "is an abbreviation that ignores daylight saving time",
            "name a place, such as America/New_York, America/Denver or America/Phoenix",
        )),
        "glob" => foreign_glob(text),
        "name-pattern" if Syntax::of_name_pattern(text).0 == Syntax::Glob => foreign_glob(text),
        _ => None,
    }
}

/// Explains a glob that was written in another pattern language, and would not match the intended files.
fn foreign_glob(text: &str) -> Option<Message> {
    let has = |marks: &[&str]| {
        let mut found = marks.iter().flat_map(|mark| text.match_indices(*mark));
        found.any(|(index, _)| !text[..index].ends_with('\\'))
    };

    if has(&[r".*\.", r".+\.", r"\d", r"\w", "(?i)"]) || (text.starts_with('^') && text.ends_with('$')) {
        return Some(Message::hinted(
            "looks like a regular expression, but is read as a glob",
            "write a glob such as `*.csv` or `[0-9]*`",
        ));
    }

    if has(&["|*.", ";*.", "; *."]) || (has(&[",*.", ", *."]) && !text.contains('{')) {
        return Some(Message::hinted(
            "looks like a list, but is read as one glob",
            "give each glob separately, or write `*.{csv,txt}`",
        ));
    }

    if has(&["[[:", "!(", "@("]) || text.starts_with("!*.") {
        return Some(Message::hinted(
            "has a negation, group or named class that globs do not support",
            "use `{a,b}`, `[0-9]` or `[!a]`, or put `\\` before a literal character",
        ));
    }

    None
}

fn check_count(count: usize, unit: &str, min: &Value, max: &Value, path: &str) -> Result<(), Problem> {
    let reason = match (min.as_u64(), max.as_u64()) {
        (Some(1..), _) if count == 0 => "is empty".to_owned(),
        (Some(min), _) if (count as u64) < min => format!("has {count} {unit}, but needs at least {min}"),
        (_, Some(max)) if count as u64 > max => format!("has {count} {unit}, over the limit of {max}"),
        _ => return Ok(()),
    };
    Err(Problem::invalid(path, reason))
}

fn not_acceptable(path: &str, error: impl Display) -> Problem {
    Problem::invalid(path, format!("is not acceptable: {error}"))
}

fn describe_type(schema: &Value) -> &'static str {
    match schema["type"].as_str() {
        Some("boolean") => "a boolean",
        Some("integer" | "number") => "a number",
        Some("array") if accepts_any(schema) => "a list or `any`",
        Some("array") => "a list",
        Some("object") => "an object",
        _ => "a string",
    }
}

/// Describes one alternative of a union.
fn describe(schema: &Value) -> String {
    let fields = properties(schema).filter(|(name, _)| is_required(schema, name));
    let fields: Vec<_> = fields
        .map(|(name, field)| match field["const"].as_str() {
            Some(tag) => format!("`{name}: {tag}`"),
            None => format!("`{name}`"),
        })
        .collect();
    match schema["const"].as_str() {
        Some(constant) => format!("`{constant}`"),
        None if fields.is_empty() => describe_type(schema).to_owned(),
        None => format!("an object with {}", fields.join(" and ")),
    }
}

fn strings(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}

fn quoted<'a>(names: impl Iterator<Item = &'a str>) -> String {
    names.map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

/// Like [`check`], but strings may contain any character.
pub fn check_verbatim(schema: &Value, value: &mut Value, path: &str) -> Result<(), Problem> {
    check_value(schema, value, path, true)
}

/// Describes the type of a JSON value for an error message, without revealing the value.
pub fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_syntax_that_means_something_else_in_other_products() {
        for (format, text, is_valid) in [
            ("time-zone", "EST", false),
            ("time-zone", "GMT+2", false),
            ("time-zone", "America/New_York", true),
            ("name-pattern", r".*\.csv", false),
            ("name-pattern", r"/^.*\.csv$/", true),
            ("glob", ".*.tmp", true),
            ("glob", "*.exe;*.bat", false),
            ("glob", "*.exe,*.bat", false),
            ("glob", "{*.exe,*.bat}", true),
            ("glob", "[[:digit:]]*", false),
            ("glob", "!(a)", false),
            ("glob", r"\!(a)", true),
        ] {
            let schema = serde_json::json!({ "format": format });
            assert_eq!(check_string(&schema, text, "field", false).is_ok(), is_valid, "{text}");
        }
    }

    #[test]
    fn requests_get_none_of_the_tolerance_of_responses() {
        let schema = argosy_model::schema::of::<argosy_api::transfers::FileFilter>();
        for (name, value, is_valid) in [
            ("state", "failed", true),
            ("state", "later", false),
            ("state", "unknown", false),
            ("later", "failed", false),
        ] {
            let mut filter = serde_json::json!({ name: value });
            assert_eq!(check_verbatim(&schema, &mut filter, "").is_ok(), is_valid, "{filter}");
        }
    }
}
