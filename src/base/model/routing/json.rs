//! Reads keys from a field of a JSON document, without building the document in memory.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::{Keys, RoutingError};

/// The results of a search.
struct Found<'a> {
    keys: &'a mut Keys,
    place: String,
    is_found: bool,
    error: Option<RoutingError>,
}

/// Looks for the rest of a path in one value, or in each item of a list.
struct Search<'a, 'k> {
    path: &'a [&'a str],
    found: &'a mut Found<'k>,
}

impl<'k> Search<'_, 'k> {
    fn within<'b>(&'b mut self, path: &'b [&'b str]) -> Search<'b, 'k> {
        Search {
            path,
            found: self.found,
        }
    }

    /// Adds `value` as a key. One that stands where the path continues means that its part of the file has none.
    fn add(self, value: &str) {
        let value = if self.path.is_empty() { value } else { "" };
        self.found.is_found = true;

        if self.found.error.is_none() {
            self.found.error = self.found.keys.add("", value, &self.found.place).err();
        }
    }
}

impl<'de> DeserializeSeed<'de> for Search<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Search<'_, '_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "a text or a whole number in {}", self.found.place)
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<(), E> {
        self.add(value);
        Ok(())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        self.visit_str(&value.to_string())
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        self.visit_str("")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<(), A::Error> {
        let path = self.path;
        while items.next_element_seed(self.within(path))?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut fields: A) -> Result<(), A::Error> {
        let path = self.path;
        let mut has_field = false;

        while let Some(name) = fields.next_key::<String>()? {
            if let [wanted, rest @ ..] = path
                && *wanted == name
            {
                has_field = true;
                fields.next_value_seed(self.within(rest))?;
            } else {
                fields.next_value::<IgnoredAny>()?;
            }
        }

        if !has_field {
            self.add("");
        }
        Ok(())
    }
}

/// Adds the values in `document` at `place`, which is a path such as `buyer.id`.
pub(super) fn read(document: &str, place: &str, keys: &mut Keys) -> Result<(), RoutingError> {
    let mut found = Found {
        keys,
        place: format!("`{place}`"),
        is_found: false,
        error: None,
    };
    let search = Search {
        path: &Vec::from_iter(place.split('.')),
        found: &mut found,
    };

    let mut deserializer = serde_json::Deserializer::from_str(document);
    let parsed = search.deserialize(&mut deserializer).and_then(|()| deserializer.end());
    parsed.map_err(|error| RoutingError::Malformed {
        format: "JSON",
        reason: error.to_string(),
    })?;

    match found.error {
        Some(error) => Err(error),
        None if found.is_found => Ok(()),
        None => Err(RoutingError::Missing(found.place)),
    }
}
