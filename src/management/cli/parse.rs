//! Parsers for argument values. A value that they reject is a usage error (exit code 2), and nothing is sent.

use argosy_model::catalog::{ANY, Kind, Operation};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_model::units::TimeSpan;
use clap::builder::{PossibleValuesParser, TypedValueParser, ValueParser};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The value that clears an optional field or empties a list.
pub const NONE: &str = "none";

/// Why an argument value was rejected.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the fields")]
pub enum ValueError {
    /// The value does not have the described form.
    #[error("expected {0}")]
    Expected(&'static str),
    /// A size or duration has a fractional part.
    #[error("fractions are not supported; use a smaller unit, such as 1536MiB for 1.5GiB or 90m for 1.5h")]
    Fraction,
    /// An integer is outside its inclusive range.
    #[error("{value} is not between {min} and {max}")]
    OutOfRange { value: i128, min: i128, max: i128 },
    /// The value is not one of a fixed set.
    #[error("valid {noun} are {}", .known.join(", "))]
    Unknown {
        noun: &'static str,
        known: Vec<&'static str>,
    },
    /// The value is neither a timestamp nor a duration.
    #[error("`{0}` is neither a timestamp (2027-01-31T12:00:00Z) nor a duration from now (30d)")]
    Timestamp(String),
    /// The parser of the value's own type rejected it.
    #[error(transparent)]
    Invalid(Box<dyn std::error::Error + Send + Sync>),
}

impl ValueError {
    /// Wraps the error of another parser.
    pub fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self::Invalid(error.into())
    }
}

/// Parses an object name.
pub fn name(text: &str) -> Result<String, ValueError> {
    Ok(Name::parse(text).map_err(ValueError::invalid)?.to_string())
}

/// Parses the name of a resource kind.
pub fn kind(text: &str) -> Result<Kind, ValueError> {
    Kind::parse(text).ok_or_else(|| ValueError::Unknown {
        noun: "kinds",
        known: Kind::ALL.map(|kind| kind.as_str()).to_vec(),
    })
}

/// Parses the name of a file operation, or `all`.
pub fn operation(text: &str) -> Result<String, ValueError> {
    let operations = Operation::ALL.map(|operation| operation.as_str());
    let known: Vec<_> = ["all"].into_iter().chain(operations).collect();
    if known.contains(&text) {
        return Ok(text.to_owned());
    }
    let noun = "operations";
    Err(ValueError::Unknown { noun, known })
}

/// Parses an absolute virtual path.
pub fn virtual_path(text: &str) -> Result<VirtualPath, ValueError> {
    if !text.starts_with('/') {
        return Err(ValueError::Expected("an absolute path that starts with `/`"));
    }
    VirtualPath::parse(text.as_bytes()).map_err(ValueError::invalid)
}

/// Parses an RFC 3339 timestamp or a duration from now into an RFC 3339 string, and `none` into null.
pub fn timestamp(text: &str) -> Result<Value, ValueError> {
    if text == NONE {
        return Ok(Value::Null);
    }
    Ok(time(text)?.to_rfc3339().into())
}

/// Parses a date, an RFC 3339 timestamp or a duration from now.
pub fn time(text: &str) -> Result<UnixMillis, ValueError> {
    match text.parse::<TimeSpan>() {
        Ok(from_now) if i64::try_from(from_now.0.as_millis()).is_ok() => Ok(Clock::system().now() + from_now.0),
        _ => UnixMillis::from_date_or_time(text).map_err(|_| ValueError::Timestamp(text.to_owned())),
    }
}

/// Returns a parser for the variants of an enum of the API that have these names.
pub fn one_of<T: DeserializeOwned + Clone + Send + Sync + 'static>(names: &'static [&'static str]) -> ValueParser {
    PossibleValuesParser::new(names)
        .try_map(|name| serde_json::from_value::<T>(name.to_lowercase().into()))
        .into()
}

/// Parses a virtual path whose leading `/` may be omitted.
pub fn folder(text: &str) -> Result<VirtualPath, ValueError> {
    VirtualPath::parse(text.as_bytes()).map_err(ValueError::invalid)
}

/// Combines the values of a repeatable flag: `None` if it was not given, and the empty list for `none` alone.
pub fn list(values: impl IntoIterator<Item = impl Into<Value>>) -> Option<Value> {
    let values: Vec<Value> = values.into_iter().map(Into::into).collect();
    match values.as_slice() {
        [] => None,
        [only] if only == NONE => Some(Value::Array(Vec::new())),
        _ => Some(values.into()),
    }
}

/// Like [`list`], for the flag of an allow list or a filter, where `any` alone lifts the restriction.
pub fn allow_list(values: Vec<Value>) -> Option<Value> {
    match values.as_slice() {
        [only] if only == ANY => Some(ANY.into()),
        _ => list(values),
    }
}

/// Parses `STORAGE:/PATH` as an entry of a list of folders.
pub fn storage_folder(text: &str) -> Result<Value, ValueError> {
    match text.split_once(":/") {
        Some((storage, path)) => Ok(serde_json::json!({ "storage": storage, "path": format!("/{path}") })),
        None if text == NONE => Ok(NONE.into()),
        None => Err(ValueError::Expected("a storage and a path, such as files:/finance")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_timestamp_duration_or_none() {
        assert_eq!(timestamp("none").unwrap(), Value::Null);
        let time = timestamp("2027-01-31T12:00:00+01:00").unwrap();
        assert_eq!(time, "2027-01-31T11:00:00.000Z");
        assert_eq!(timestamp("2027-01-31").unwrap(), "2027-01-31T00:00:00.000Z");
        assert!(timestamp("1h").unwrap().is_string());
        assert!(timestamp("tomorrow").is_err());
    }
}
