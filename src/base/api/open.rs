//! Values in responses that a later release can extend.

use std::borrow::Cow;
use std::fmt::{self, Display};

use argosy_model::catalog::Kind;
use argosy_util::text::visible;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

/// A `T` in a response, or a value of a later release in its place.
///
/// It is for types that the catalog stores or a node acts on, such as a kind or a role, which must have no fallback
/// themselves. An enum that only describes a state has a variant `Unknown` instead.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Open<T> {
    /// A value that this release knows.
    Known(T),
    /// Any other value. It is encoded again as it was received.
    Unknown(Value),
}

impl<T> Open<T> {
    /// Returns the value if this release knows it.
    pub fn known(&self) -> Option<&T> {
        match self {
            Self::Known(value) => Some(value),
            Self::Unknown(_) => None,
        }
    }
}

impl Open<Kind> {
    /// Returns the schema of the kind's spec. That of an unknown kind describes no field.
    pub fn schema(&self) -> &'static Value {
        self.known().map_or(&Value::Null, |kind| kind.schema())
    }
}

impl<T> From<T> for Open<T> {
    fn from(value: T) -> Self {
        Self::Known(value)
    }
}

impl<T: PartialEq> PartialEq<T> for Open<T> {
    fn eq(&self, other: &T) -> bool {
        self.known() == Some(other)
    }
}

impl<T: Display> Display for Open<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Known(value) => value.fmt(f),
            Self::Unknown(Value::String(name)) => f.write_str(&visible(name)),
            Self::Unknown(value) => f.write_str(&visible(value)),
        }
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Open<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = Value::deserialize(deserializer)?;
        Ok(T::deserialize(&value).map_or(Self::Unknown(value), Self::Known))
    }
}

impl<T: JsonSchema> JsonSchema for Open<T> {
    fn schema_name() -> Cow<'static, str> {
        T::schema_name()
    }

    fn schema_id() -> Cow<'static, str> {
        T::schema_id()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        T::json_schema(generator)
    }
}
