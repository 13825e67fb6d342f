//! Finds a repeated key in JSON, of which `serde_json` would keep the last value without an error.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use crate::text::excerpt;

/// An object has a key twice.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the key `{}` is repeated in line {line}", excerpt(.key, 64))]
pub struct RepeatedKey {
    key: String,
    line: usize,
}

/// Checks that no object in `json` repeats a key. Other faults are left to the parser that reads the values.
///
/// # Errors
/// Returns the first repetition.
pub fn check_keys(json: &[u8]) -> Result<(), RepeatedKey> {
    let repeated = Cell::new(None);
    let result = Search(&repeated).deserialize(&mut serde_json::Deserializer::from_slice(json));

    match (repeated.take(), result) {
        (Some(key), Err(error)) => Err(RepeatedKey {
            key,
            line: error.line(),
        }),
        _ => Ok(()),
    }
}

/// Reads any value, and stops at a repeated key.
#[derive(Clone, Copy)]
struct Search<'a>(&'a Cell<Option<String>>);

impl<'de> DeserializeSeed<'de> for Search<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Search<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let mut keys = BTreeSet::<String>::new();
        while let Some(key) = map.next_key()? {
            if let Some(key) = keys.replace(key) {
                self.0.set(Some(key));
                return Err(Error::custom("repeated key"));
            }
            map.next_value_seed(self)?;
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items.next_element_seed(self)?.is_some() {}
        Ok(())
    }

    fn visit_str<E: Error>(self, _: &str) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E: Error>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_a_repeated_key_at_any_depth() {
        let cases = [
            (r#"{"a": 1, "b": {"a": [null, true, -1, 1.5, "a", {"a": 1}]}}"#, None),
            (r#"{"a": 1, "a""#, Some(("a", 1))),
            ("[1.5, null, {\"b\": {\"c\": \"\",\n\"\\u0063\": 2}}]", Some(("c", 2))),
            ("{\"a\": ", None),
        ];
        for (json, expected) in cases {
            let expected = expected.map(|(key, line)| RepeatedKey { key: key.into(), line });
            assert_eq!(check_keys(json.as_bytes()).err(), expected, "{json}");
        }
    }
}
