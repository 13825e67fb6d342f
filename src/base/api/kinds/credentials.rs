//! The types of request fields that carry credentials.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer};
use zeroize::Zeroizing;

/// A secret string in a request. It is wiped when dropped.
#[derive(Default)]
pub struct Plaintext(pub Zeroizing<String>);

impl<'de> Deserialize<'de> for Plaintext {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(|text| Self(Zeroizing::new(text)))
    }
}

impl JsonSchema for Plaintext {
    fn schema_name() -> Cow<'static, str> {
        "Plaintext".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "writeOnly": true, "x-secret": true, "x-flag": false })
    }
}

/// A field that keeps its current value if it is omitted, and is cleared by null.
pub enum Update<T> {
    /// The field is omitted.
    Keep,
    /// The field is null.
    Clear,
    /// The field has a value.
    Set(T),
}

#[expect(clippy::derivable_impls, reason = "the derive would require `T: Default`")]
impl<T> Default for Update<T> {
    fn default() -> Self {
        Self::Keep
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Update<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Option::deserialize(deserializer).map(|value| value.map_or(Self::Clear, Self::Set))
    }
}

impl<T: JsonSchema> JsonSchema for Update<T> {
    fn schema_name() -> Cow<'static, str> {
        format!("Update-{}", T::schema_name()).into()
    }

    fn schema_id() -> Cow<'static, str> {
        format!("Update<{}>", T::schema_id()).into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let mut schema = T::json_schema(generator);
        schema.insert("x-keep".into(), true.into());
        schema.insert("x-optional".into(), true.into());
        schema
    }
}

/// The SHA-256 of a token, from an export with credentials.
#[derive(Deserialize, JsonSchema)]
pub struct TokenHash(
    #[serde(with = "hex")]
    #[schemars(with = "String", length(equal = 64), extend("pattern" = "^[0-9A-Fa-f]{64}$", "x-flag" = false))]
    pub [u8; 32],
);
