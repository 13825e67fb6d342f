//! Reads keys from a field of a JSON document, without building the document in memory.

use std::cell::Cell;
use std::fmt;
use std::io::{self, Read};

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::text::Text;
use super::{Keys, MAX_TOKEN_BYTES, RoutingError};

/// What the parser reads. It fails before the parser would keep too much in memory.
struct Input<'a, 't> {
    text: &'a mut Text<'t>,
    /// Whether the parser passes over a value. It then keeps no text, and one byte for each level.
    is_skipping: &'a Cell<bool>,
    depth: usize,
    /// The length of the string so far, within one.
    string_bytes: Option<usize>,
    is_escaped: bool,
}

impl Read for Input<'_, '_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(target) = buffer.first_mut() else {
            return Ok(0);
        };
        let Some(&byte) = self.text.bytes(1).first() else {
            return Ok(0);
        };
        *target = byte;
        self.text.consume(1);

        match (self.string_bytes, byte) {
            (Some(_), b'"') if !self.is_escaped => self.string_bytes = None,
            (Some(length), _) => self.string_bytes = Some(length + usize::from(!self.is_skipping.get())),
            (None, b'"') => self.string_bytes = Some(0),
            (None, b'[' | b'{') => self.depth += 1,
            (None, b']' | b'}') => self.depth = self.depth.saturating_sub(1),
            (None, _) => {}
        }
        self.is_escaped = byte == b'\\' && !self.is_escaped;

        if self.depth.max(self.string_bytes.unwrap_or(0)) > MAX_TOKEN_BYTES {
            return Err(io::Error::other(
                "a name or a key is too long, or values are nested too deeply",
            ));
        }
        Ok(1)
    }
}

/// The results of a search.
struct Found<'a> {
    keys: &'a mut Keys,
    place: String,
    is_skipping: &'a Cell<bool>,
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
    fn add<E: Error>(self, value: &str) -> Result<(), E> {
        let value = if self.path.is_empty() { value } else { "" };
        self.found.is_found = true;

        self.found.keys.add("", value, &self.found.place).map_err(|error| {
            let stop = E::custom(&error);
            self.found.error = Some(error);
            stop
        })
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
        self.add(value)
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
                self.found.is_skipping.set(true);
                fields.next_value::<IgnoredAny>()?;
                self.found.is_skipping.set(false);
            }
        }

        if has_field { Ok(()) } else { self.add("") }
    }
}

/// Adds the values in `document` at `place`, which is a path such as `buyer.id`.
pub(super) fn read(document: &mut Text<'_>, place: &str, keys: &mut Keys) -> Result<(), RoutingError> {
    let is_skipping = &Cell::new(false);
    let mut found = Found {
        keys,
        is_skipping,
        place: format!("`{place}`"),
        is_found: false,
        error: None,
    };
    let search = Search {
        path: &Vec::from_iter(place.split('.')),
        found: &mut found,
    };

    let mut deserializer = serde_json::Deserializer::from_reader(Input {
        text: document,
        is_skipping,
        depth: 0,
        string_bytes: None,
        is_escaped: false,
    });
    let parsed = search.deserialize(&mut deserializer).and_then(|()| deserializer.end());

    match (found.error, parsed) {
        (Some(error), _) => Err(error),
        (None, Err(error)) => Err(RoutingError::Malformed {
            format: "JSON",
            reason: error.to_string(),
        }),
        (None, Ok(())) if found.is_found => Ok(()),
        (None, Ok(())) => Err(RoutingError::Missing(found.place)),
    }
}
