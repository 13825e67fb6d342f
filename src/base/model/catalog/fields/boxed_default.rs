//! A wrapper for a large field that usually has its default value, and then takes only the space of a pointer.

use std::borrow::Cow;
use std::ops::{Deref, DerefMut};

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A type whose default value is available as a `'static` reference.
pub trait StaticDefault: Default + PartialEq + 'static {
    /// Returns a reference to the default value.
    fn static_default() -> &'static Self;
}

/// A `T` that is boxed only when it differs from its default or is borrowed mutably. Dereferences to `T`.
#[derive(Debug, Clone)]
pub struct BoxedDefault<T>(Option<Box<T>>);

impl<T> Default for BoxedDefault<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T: StaticDefault> From<T> for BoxedDefault<T> {
    fn from(value: T) -> Self {
        Self((value != *T::static_default()).then(|| Box::new(value)))
    }
}

impl<T: StaticDefault> Deref for BoxedDefault<T> {
    type Target = T;

    fn deref(&self) -> &T {
        match &self.0 {
            Some(value) => value,
            None => T::static_default(),
        }
    }
}

impl<T: StaticDefault> DerefMut for BoxedDefault<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.get_or_insert_default()
    }
}

impl<T: StaticDefault> PartialEq for BoxedDefault<T> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl<T: StaticDefault + Eq> Eq for BoxedDefault<T> {}

impl<T: StaticDefault + Serialize> Serialize for BoxedDefault<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (**self).serialize(serializer)
    }
}

impl<'de, T: StaticDefault + Deserialize<'de>> Deserialize<'de> for BoxedDefault<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(deserializer).map(Self::from)
    }
}

impl<T: JsonSchema> JsonSchema for BoxedDefault<T> {
    fn schema_name() -> Cow<'static, str> {
        format!("Boxed{}", T::schema_name()).into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        T::json_schema(generator)
    }
}
