//! The form that resources have in requests and responses.
//!
//! It follows from each kind's schema. A kind can add fields, such as a password in a request or a fingerprint in a
//! response, through [`Extended`].

pub mod account;
pub mod administrator;
pub mod api_token;
pub mod authority;
pub mod certificate;
mod credentials;
pub mod fields;
pub mod gateway;
pub mod host_key;
pub mod join_token;
pub mod pgp_key;
pub mod schema;
pub mod storage;

use std::sync::OnceLock;

use argosy_model::catalog::{self, Kind, Registered, Secret, Spec};
use argosy_model::schema::{is_required, of, properties, retain, with_definitions};
use schemars::JsonSchema;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};

pub use self::credentials::{Plaintext, TokenHash, Update};

/// The fields that the API adds to a resource. Each replaces the resource's field of the same name.
pub trait Extended: Registered {
    /// Additional fields of a request.
    type Input: DeserializeOwned;
    /// Additional fields of a response.
    type Output: Serialize + DeserializeOwned;
}

/// The input or output of a kind that adds no fields.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct NoFields {}

macro_rules! extended {
    ($($kind:ident: $input:ty, $output:ty;)*) => {
        $(impl Extended for catalog::$kind {
            type Input = $input;
            type Output = $output;
        })*

        /// Returns the schemas of the additional input and output of `kind`, with the names of their types.
        pub fn additional_definitions(kind: Kind) -> (Value, Value) {
            match kind {
                $(Kind::$kind => (with_definitions::<$input>(), with_definitions::<$output>()),)*
                _ => Default::default(),
            }
        }

        /// Returns the schemas of the additional input and output of `kind`.
        fn additional_schemas(kind: Kind) -> (Value, Value) {
            match kind {
                $(Kind::$kind => (of::<$input>(), of::<$output>()),)*
                _ => Default::default(),
            }
        }
    };
}

// A kind without additional fields is listed only if the server extends it or a client reads it as `Shown`.
extended! {
    Account: account::Input, account::Output;
    Administrator: administrator::Input, administrator::Output;
    ApiToken: api_token::Input, NoFields;
    Authority: authority::Pem, authority::Output;
    Ban: NoFields, NoFields;
    Certificate: certificate::Input, certificate::Output;
    EventHandler: NoFields, NoFields;
    Gateway: NoFields, gateway::Output;
    Group: NoFields, NoFields;
    HostKey: host_key::Input, host_key::Output;
    JoinToken: NoFields, join_token::Output;
    Partner: NoFields, NoFields;
    PgpKey: pgp_key::Input, crate::rotation::RotationFields;
    Service: NoFields, NoFields;
    Settings: NoFields, NoFields;
    Storage: storage::Input, NoFields;
    Totp: NoFields, NoFields;
    Transfer: NoFields, NoFields;
}

struct Schemas {
    input: Value,
    output: Value,
    input_fields: Vec<String>,
}

fn schemas(kind: Kind) -> &'static Schemas {
    static SCHEMAS: [OnceLock<Schemas>; Kind::ALL.len()] = [const { OnceLock::new() }; _];
    SCHEMAS[kind as usize].get_or_init(|| {
        let (input, output) = additional_schemas(kind);
        let input_fields = properties(&input).map(|(name, _)| name.clone()).collect();
        let (input, output) = schema::combine(kind.schema(), &input, &output);
        Schemas {
            input,
            output,
            input_fields,
        }
    })
}

/// Returns the simplified schema of a spec in a request. Read-only fields are marked, and are accepted but ignored.
pub fn input_schema(kind: Kind) -> &'static Value {
    &schemas(kind).input
}

/// Returns the simplified schema of a spec in a response.
pub fn output_schema(kind: Kind) -> &'static Value {
    &schemas(kind).output
}

/// Returns the names of the fields of the kind's [`Extended::Input`].
pub fn input_fields(kind: Kind) -> &'static [String] {
    &schemas(kind).input_fields
}

/// A spec from a response. A join token cannot be read in this way, because a response omits its issuer.
pub struct Shown<T: Extended> {
    /// The resource. Its secrets, and the fields that its schema hides, are empty whether or not they are set.
    pub resource: T,
    /// The fields that the server has computed.
    pub computed: T::Output,
}

impl<T: Extended> std::ops::Deref for Shown<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.resource
    }
}

impl<'de, T: Extended> Deserialize<'de> for Shown<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let spec = Value::deserialize(deserializer)?;
        let computed = T::Output::deserialize(&spec).map_err(D::Error::custom)?;
        let spec = parse_shown(T::KIND, spec).map_err(D::Error::custom)?;
        let resource = T::from_spec(&spec)
            .ok_or_else(|| D::Error::custom("the spec is of another kind"))?
            .clone();
        Ok(Self { resource, computed })
    }
}

/// Removes the fields of `spec` that a request for a new object of `kind` can leave out, because they have their default.
pub fn omit_implied(kind: Kind, spec: &mut Value) {
    retain(input_schema(kind), spec, &|field, value| match field {
        Some(field) => *value != field["default"] || field["x-explicit"] == true,
        None => !value.is_null(),
    });
}

fn parse_shown(kind: Kind, mut spec: Value) -> Result<Spec, serde_json::Error> {
    let resource = kind.schema();
    retain(resource, &mut spec, &|field, _| field.is_some());
    if let Value::Object(fields) = &mut spec {
        let secrets =
            properties(resource).filter(|(name, field)| schema::is_secret(field) && is_required(resource, name));
        fields.extend(secrets.map(|(name, _)| (name.clone(), json!(Secret::default()))));
    }
    kind.deserialize_spec(&spec).map_err(Error::custom)
}
