//! Checked access to single fields of a spec in its JSON form.
//!
//! A client that decoded a whole spec would fail on a variant of a later release, and would drop that release's fields
//! when it wrote the spec back. So it keeps the JSON, and touches only the fields that it needs.

use serde::de::DeserializeOwned;
use serde_json::Value;

/// Returns the JSON name of a field that serde does not rename. It does not compile if the type has no such field.
#[macro_export]
macro_rules! field {
    ($type:ty, $name:ident) => {{
        let _ = std::mem::offset_of!($type, $name);
        stringify!($name)
    }};
}

/// Decodes one field of a JSON object, with the type that the field has in the given struct.
///
/// Returns `None` if the field is missing, or has a value that this release does not know.
#[macro_export]
macro_rules! decode_field {
    ($object:expr, $type:ty, $name:ident) => {
        $crate::kinds::fields::decode(&$object[stringify!($name)], |parent: &$type| &parent.$name)
    };
}

/// Implements [`decode_field!`]. `_field` only determines the type.
pub fn decode<S, T: DeserializeOwned>(value: &Value, _field: fn(&S) -> &T) -> Option<T> {
    T::deserialize(value).ok()
}

/// Decodes the field `type` of a spec. Returns `None` if it is missing, or names a type of a later release.
pub fn decode_type<T: DeserializeOwned>(spec: &Value) -> Option<T> {
    T::deserialize(&spec["type"]).ok()
}
