//! Reads the envelope of a request body field by field, so that every error names its field.

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::problem::Problem;

/// A JSON object that is being read. Every field must be taken before [`finish`](Self::finish).
pub struct FieldReader {
    path: String,
    map: Map<String, Value>,
    known_fields: Vec<&'static str>,
}

impl FieldReader {
    /// Starts reading `value`, which is located at `path`.
    pub fn new(value: Value, path: &str) -> Result<Self, Problem> {
        match value {
            Value::Object(map) => Ok(Self {
                path: path.to_owned(),
                map,
                known_fields: Vec::new(),
            }),
            other => Err(Problem::invalid(
                path,
                format!("must be an object, not {}", type_of(&other)),
            )),
        }
    }

    /// Returns the path of the field `name`.
    pub fn field_path(&self, name: &str) -> String {
        super::join(&self.path, name)
    }

    /// Takes the field as raw JSON, or returns `None` if it is absent.
    pub fn take_raw(&mut self, name: &'static str) -> Option<Value> {
        self.known_fields.push(name);
        self.map.remove(name)
    }

    /// Takes and deserializes the field, or returns `None` if it is absent or null.
    pub fn take<T: DeserializeOwned>(&mut self, name: &'static str) -> Result<Option<T>, Problem> {
        match self.take_raw(name) {
            None | Some(Value::Null) => Ok(None),
            Some(value) => serde_json::from_value(value)
                .map(Some)
                .map_err(|error| Problem::invalid(&self.field_path(name), format!("is not acceptable: {error}"))),
        }
    }

    /// Takes and deserializes a required field.
    pub fn require<T: DeserializeOwned>(&mut self, name: &'static str) -> Result<T, Problem> {
        self.take(name)?.ok_or_else(|| self.missing(name))
    }

    /// Takes a list of at most `max` entries and passes each, with its path, to `read`. An absent or null field is an
    /// empty list.
    pub fn list<T>(
        &mut self,
        name: &'static str,
        max: usize,
        mut read: impl FnMut(Value, &str) -> Result<T, Problem>,
    ) -> Result<Vec<T>, Problem> {
        let values = match self.take_raw(name) {
            None | Some(Value::Null) => return Ok(Vec::new()),
            Some(Value::Array(values)) => values,
            Some(other) => {
                let reason = format!("must be a list, not {}", type_of(&other));
                return Err(Problem::invalid(&self.field_path(name), reason));
            }
        };
        let path = self.field_path(name);
        if values.len() > max {
            let reason = format!("has {} entries, over the limit of {max}", values.len());
            return Err(Problem::invalid(&path, reason));
        }
        values
            .into_iter()
            .enumerate()
            .map(|(index, value)| read(value, &format!("{path}[{index}]")))
            .collect()
    }

    /// Ignores a read-only field, so that a client can send a response back unchanged.
    pub fn ignore(&mut self, name: &'static str) {
        let _ = self.take_raw(name);
    }

    /// Fails if the object has a field that was not taken.
    pub fn finish(self) -> Result<(), Problem> {
        match self.map.keys().next() {
            None => Ok(()),
            Some(unknown) => {
                let truncated: String = unknown.chars().take(64).collect();
                let known = self.known_fields.join("`, `");
                Err(Problem::invalid(
                    &self.field_path(&truncated),
                    format!("is not a known field; expected one of `{known}`"),
                ))
            }
        }
    }

    fn missing(&self, name: &str) -> Problem {
        Problem::invalid(&self.field_path(name), "is missing")
    }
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
