//! Sealed secrets and password hashes.

use std::borrow::Cow;
use std::fmt;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::base64_bytes;
use crate::catalog::Kind;
use crate::ids::Name;

/// A value that is encrypted with the cluster's data key.
///
/// The API accepts it as a string and never returns it, except in an export with credentials. Its stored form has a
/// marker, so key rotation finds every secret without knowing the resource that holds it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Secret {
    /// The ciphertext, which starts with the big-endian ID of the data key.
    #[serde(rename = "$sealed", with = "base64_bytes")]
    pub sealed: Vec<u8>,
    /// Changes when a new value is set, but not when the same value is resealed.
    pub version: u32,
}

impl Secret {
    /// The member name that marks a sealed value in a serialized spec.
    pub const MARKER: &str = "$sealed";

    /// Wraps a newly sealed value.
    pub fn new(sealed: Vec<u8>) -> Self {
        let version = crc32c::crc32c(&sealed);
        Self { sealed, version }
    }

    /// Returns the associated data that binds a secret to its object.
    pub fn context(kind: Kind, name: &Name) -> Vec<u8> {
        format!("{kind}/{name}").into_bytes()
    }

    /// Returns whether the secret is sealed with this data key.
    pub fn is_sealed_with(&self, data_key_id: u32) -> bool {
        self.sealed.starts_with(&data_key_id.to_be_bytes())
    }

    /// Returns every secret in a serialized spec, with its JSON pointer (RFC 6901).
    pub fn find_all(spec: &Value) -> Vec<(String, Self)> {
        fn find(value: &Value, pointer: String, found: &mut Vec<(String, Secret)>) {
            match value {
                Value::Object(members) => match members
                    .get(Secret::MARKER)
                    .and_then(|_| Secret::deserialize(value).ok())
                {
                    Some(secret) => found.push((pointer, secret)),
                    None => {
                        for (name, member) in members {
                            let name = name.replace('~', "~0").replace('/', "~1");
                            find(member, format!("{pointer}/{name}"), found);
                        }
                    }
                },
                Value::Array(items) => {
                    for (index, item) in items.iter().enumerate() {
                        find(item, format!("{pointer}/{index}"), found);
                    }
                }
                _ => {}
            }
        }

        let mut found = Vec::new();
        find(spec, String::new(), &mut found);
        found
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

impl JsonSchema for Secret {
    fn schema_name() -> Cow<'static, str> {
        "Secret".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "maxLength": 65_536, "writeOnly": true, "x-secret": true })
    }
}

/// An Argon2id hash in PHC string format (`$argon2id$v=19$...`), or a hash imported from another product.
///
/// It has no schema, so a field of this type must be hidden from the API with `#[schemars(skip)]`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PasswordHash(pub String);

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordHash(..)")
    }
}
