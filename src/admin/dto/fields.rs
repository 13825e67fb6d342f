//! Reads the envelope of a request body field by field, so that every error names its field.

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::problem::Problem;

/// A JSON object that is being read. Every field must be taken before [`done`](Self::done).
pub struct Fields {
    path: String,
    map: Map<String, Value>,
    asked: Vec<&'static str>,
}

impl Fields {
    /// Begins to read `value`, which stands at `path`.
    pub fn of(value: Value, path: &str) -> Result<Self, Problem> {
        match value {
            Value::Object(map) => Ok(Self {
                path: path.to_owned(),
                map,
                asked: Vec::new(),
            }),
            other => Err(Problem::invalid(
                path,
                format!("must be an object, not {}", type_of(&other)),
            )),
        }
    }

    /// The path of the field `name`.
    pub fn at(&self, name: &str) -> String {
        super::join(&self.path, name)
    }

    /// The raw field: `None` where it is absent.
    pub fn raw(&mut self, name: &'static str) -> Option<Value> {
        self.asked.push(name);
        self.map.remove(name)
    }

    /// The field, or `None` where it is absent or null.
    pub fn take<T: DeserializeOwned>(&mut self, name: &'static str) -> Result<Option<T>, Problem> {
        match self.raw(name) {
            None | Some(Value::Null) => Ok(None),
            Some(value) => serde_json::from_value(value)
                .map(Some)
                .map_err(|error| Problem::invalid(&self.at(name), format!("is not acceptable: {error}"))),
        }
    }

    /// The field, which must be there.
    pub fn need<T: DeserializeOwned>(&mut self, name: &'static str) -> Result<T, Problem> {
        self.take(name)?.ok_or_else(|| self.missing(name))
    }

    /// A list of at most `max` entries, each read by `read` with its path; empty where it is absent or null.
    pub fn list<T>(
        &mut self,
        name: &'static str,
        max: usize,
        mut read: impl FnMut(Value, &str) -> Result<T, Problem>,
    ) -> Result<Vec<T>, Problem> {
        let values = match self.raw(name) {
            None | Some(Value::Null) => return Ok(Vec::new()),
            Some(Value::Array(values)) => values,
            Some(other) => {
                let reason = format!("must be a list, not {}", type_of(&other));
                return Err(Problem::invalid(&self.at(name), reason));
            }
        };
        let path = self.at(name);
        if values.len() > max {
            let reason = format!("has {} entries, over the limit of {max}", values.len());
            return Err(Problem::invalid(&path, reason));
        }
        values
            .into_iter()
            .enumerate()
            .map(|(at, value)| read(value, &format!("{path}[{at}]")))
            .collect()
    }

    /// Accepts a field that is only ever answered, so that what was read can be sent back.
    pub fn read_only(&mut self, name: &'static str) {
        let _ = self.raw(name);
    }

    /// Ends the reading; a field that nobody asked for is refused.
    pub fn done(self) -> Result<(), Problem> {
        match self.map.keys().next() {
            None => Ok(()),
            Some(unknown) => {
                let shown: String = unknown.chars().take(64).collect();
                let known = self.asked.join("`, `");
                Err(Problem::invalid(
                    &self.at(&shown),
                    format!("is not a known field; known are `{known}`"),
                ))
            }
        }
    }

    fn missing(&self, name: &str) -> Problem {
        Problem::invalid(&self.at(name), "is missing")
    }
}

/// What a JSON value is, in words; never what it holds.
pub fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "true or false",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}
