//! Lists of what is allowed, in which "no restriction" is a value of its own.

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::value::SeqAccessDeserializer;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// How [`AllowList::Any`] is written in specs and flags.
pub const ANY: &str = "any";

/// What is allowed, written as `any` or as a list. Removing an entry never allows more, even if it is the last one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum AllowList<T> {
    /// Everything.
    #[default]
    Any,
    /// What these entries match. An empty list allows nothing.
    Only(Vec<T>),
}

impl<T> AllowList<T> {
    /// Returns whether everything is allowed, or `matches` is true for an entry.
    pub fn allows(&self, matches: impl FnMut(&T) -> bool) -> bool {
        self.listed().is_none_or(|entries| entries.iter().any(matches))
    }

    /// Returns whether everything is allowed.
    pub fn is_any(&self) -> bool {
        matches!(self, Self::Any)
    }

    /// Returns the entries, or `None` if everything is allowed.
    pub fn listed(&self) -> Option<&[T]> {
        match self {
            Self::Any => None,
            Self::Only(entries) => Some(entries),
        }
    }

    /// Returns the entries, of which `any` has none. Use [`allows`](Self::allows) to decide about access.
    pub fn items(&self) -> &[T] {
        self.listed().unwrap_or_default()
    }
}

impl<T: Serialize> Serialize for AllowList<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Any => serializer.serialize_str(ANY),
            Self::Only(entries) => entries.serialize(serializer),
        }
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for AllowList<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(AllowListVisitor(PhantomData))
    }
}

struct AllowListVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> de::Visitor<'de> for AllowListVisitor<T> {
    type Value = AllowList<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a list or `{ANY}`")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
        if text == ANY {
            Ok(AllowList::Any)
        } else {
            Err(E::invalid_value(de::Unexpected::Str(text), &self))
        }
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, entries: A) -> Result<Self::Value, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(entries)).map(AllowList::Only)
    }
}

/// The schema is that of a list, so that the limits of lists apply, with `x-any` for the other form.
///
/// Null is refused instead of standing for the default, because it is what YAML makes of a list without its last line.
impl<T: JsonSchema> JsonSchema for AllowList<T> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        format!("AllowList-{}", T::schema_name()).into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "type": "array",
            "items": generator.subschema_for::<T>(),
            "x-any": true,
            "x-not-null": true,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_word_any_allows_everything() {
        for (written, allows_a, allows_b) in [
            (json!("any"), true, true),
            (json!(["a"]), true, false),
            (json!(["any"]), false, false),
            (json!([]), false, false),
        ] {
            let list = AllowList::<String>::deserialize(&written).unwrap();
            assert_eq!(list.allows(|entry| entry == "a"), allows_a, "{written}");
            assert_eq!(list.allows(|entry| entry == "b"), allows_b, "{written}");
            assert_eq!(json!(list), written);
        }
        for invalid in [json!(null), json!(""), json!("a"), json!({})] {
            assert!(AllowList::<String>::deserialize(&invalid).is_err(), "{invalid}");
        }
    }
}
