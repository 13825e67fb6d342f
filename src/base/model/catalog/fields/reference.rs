//! References from one object to another.

use std::borrow::{Borrow, Cow};
use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};

use crate::catalog::Resource;
use crate::ids::Name;

/// The name of an object of the kind `T`.
///
/// The catalog guarantees that the object exists: it rejects a reference to a missing object, and the deletion of an
/// object that is referred to.
#[derive(Serialize, Deserialize)]
#[serde(transparent, bound = "")]
pub struct Ref<T> {
    name: Name,
    #[serde(skip)]
    kind: PhantomData<fn() -> T>,
}

impl<T> Ref<T> {
    /// Returns the name of the object.
    pub fn name(&self) -> &Name {
        &self.name
    }
}

impl<T> From<Name> for Ref<T> {
    fn from(name: Name) -> Self {
        Self {
            name,
            kind: PhantomData,
        }
    }
}

impl<T> Deref for Ref<T> {
    type Target = Name;

    fn deref(&self) -> &Name {
        &self.name
    }
}

impl<T> Borrow<Name> for Ref<T> {
    fn borrow(&self) -> &Name {
        &self.name
    }
}

impl<T> Clone for Ref<T> {
    fn clone(&self) -> Self {
        self.name.clone().into()
    }
}

impl<T> PartialEq for Ref<T> {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl<T> Eq for Ref<T> {}

impl<T> PartialEq<Name> for Ref<T> {
    fn eq(&self, other: &Name) -> bool {
        self.name == *other
    }
}

impl<T> fmt::Debug for Ref<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.name, f)
    }
}

impl<T> fmt::Display for Ref<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.name, f)
    }
}

impl<T: Resource> JsonSchema for Ref<T> {
    fn schema_name() -> Cow<'static, str> {
        format!("Ref-{}", T::METADATA.name).into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let mut schema = Name::json_schema(generator);
        schema.insert("x-ref".into(), T::METADATA.name.into());
        schema
    }
}
