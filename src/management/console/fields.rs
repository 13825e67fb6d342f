//! The fields of queries and forms (`application/x-www-form-urlencoded`).

use argosy_util::percent::encode;
use serde::de::DeserializeOwned;

use crate::error::{Error, Result};

/// The decoded names and values of a query or form, in their original order.
#[derive(Clone, Default)]
pub struct Fields(pub Vec<(String, String)>);

impl Fields {
    /// Decodes a query or the body of a form. Invalid UTF-8 is replaced.
    pub fn parse(encoded: &str) -> Self {
        Self(form_urlencoded::parse(encoded.as_bytes()).into_owned().collect())
    }

    /// Returns the first value of `name`, or an empty string.
    pub fn get(&self, name: &str) -> &str {
        let field = self.0.iter().find(|(key, _)| key == name);
        field.map_or("", |(_, value)| value)
    }

    /// Returns the first value of `name`, unless it is empty.
    pub fn optional(&self, name: &str) -> Option<String> {
        self.has(name).then(|| self.get(name).to_owned())
    }

    /// Returns the first value of `name` without surrounding whitespace, unless that leaves nothing.
    pub fn trimmed(&self, name: &str) -> Option<String> {
        Some(self.get(name).trim().to_owned()).filter(|value| !value.is_empty())
    }

    /// Returns the variant of an enum that the field `name` names, unless the field is empty.
    pub fn choice<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        serde_json::from_value(self.trimmed(name).into()).map_err(|_| Error::invalid_filter(name))
    }

    /// Returns whether the field `name` has this value.
    pub fn is(&self, name: &str, value: &str) -> bool {
        self.get(name) == value
    }

    /// Returns whether `name` has a value that is not empty, as a checked checkbox has.
    pub fn has(&self, name: &str) -> bool {
        !self.get(name).is_empty()
    }

    /// Returns all values of `name`.
    pub fn all(&self, name: &str) -> Vec<&str> {
        let fields = self.0.iter().filter(|(key, _)| key == name);
        fields.map(|(_, value)| value.as_str()).collect()
    }
}

/// Appends `query` to `path`, which may already have a query. Empty values are left out.
pub fn url(path: &str, query: &[(&str, &str)]) -> String {
    let mut url = path.to_owned();
    for (name, value) in query.iter().filter(|(_, value)| !value.is_empty()) {
        let separator = if url.contains('?') { '&' } else { '?' };
        url.push_str(&format!("{separator}{}={}", encode(name), encode(value)));
    }
    url
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_and_tolerates_bad_escapes() {
        let hostile = "a&b=c+d /?#%\"<é\n";
        let encoded = url("", &[("x", hostile), ("empty", ""), ("x", "2")]);
        assert_eq!(Fields::parse(&encoded[1..]).all("x"), [hostile, "2"]);
        assert_eq!(Fields::parse("x=a+b%2%zz%ff%").get("x"), "a b%2%zz\u{fffd}%");
    }
}
