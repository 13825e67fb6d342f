//! Where a file names the partner for whom it is meant.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::{FieldError, NameTemplate, Pattern};

/// Where a file has its key, which is one of the `identifiers` of a partner.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PartnerKey {
    /// A part of the file's name, such as `{customer}` for that group of `source.regex`, or `{stem}`.
    #[schemars(length(min = 1, max = 255), extend("x-label" = "Key in the name"))]
    pub name: Option<String>,
    /// The receiver of an X12 or EDIFACT interchange.
    #[schemars(extend("x-label" = "Key is the EDI receiver"))]
    pub edi: bool,
    /// An element or attribute of an XML file, such as `Buyer/ID` or `/Invoice/@to`. Namespaces are ignored.
    #[schemars(length(min = 1, max = 255), extend("x-label" = "Key in XML"))]
    pub xml: Option<String>,
    /// A field of a JSON file, such as `buyer.id`.
    #[schemars(length(min = 1, max = 255), extend("x-label" = "Key in JSON"))]
    pub json: Option<String>,
}

impl PartnerKey {
    /// Starts the short form, such as `partner-by:edi,xml=Buyer/ID`.
    pub const PREFIX: &str = "partner-by:";

    /// Parses the short form after its prefix.
    pub fn parse(text: &str) -> Option<Self> {
        let mut key = Self::default();

        for part in text.split(',').map(str::trim) {
            let (field, value) = match part.split_once('=') {
                None if part == "edi" => {
                    key.edi = true;
                    continue;
                }
                Some(("name", value)) => (&mut key.name, value),
                Some(("xml", value)) => (&mut key.xml, value),
                Some(("json", value)) => (&mut key.json, value),
                _ => return None,
            };
            if field.replace(value.to_owned()).is_some() {
                return None;
            }
        }
        Some(key)
    }

    /// Checks the key for a source with `regex`.
    pub fn validate(&self, regex: Option<&Pattern>) -> Result<(), FieldError> {
        let reads_content = self.edi || self.xml.is_some() || self.json.is_some();
        if self.name.is_some() == reads_content {
            return Err(FieldError::new(
                "name",
                "or else `edi`, `xml` or `json` is required, but not both",
            ));
        }

        if let Some(name) = &self.name {
            let template = NameTemplate::parse(name, regex).map_err(|error| FieldError::new("name", error))?;
            if !template.depends_only_on_name() {
                let reason = "must use `{stem}`, `{name}` or a group of `source.regex`, and no other placeholder";
                return Err(FieldError::new("name", reason));
            }
        }

        let is_special = |character: char| character.is_whitespace() || "[]()*$".contains(character);
        for (field, path) in [("xml", &self.xml), ("json", &self.json)] {
            if path.as_ref().is_some_and(|path| path.contains(is_special)) {
                return Err(FieldError::new(
                    field,
                    "must be a path of names, without a condition or a wildcard",
                ));
            }
        }
        Ok(())
    }
}

impl fmt::Display for PartnerKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fields = [("name", &self.name), ("xml", &self.xml), ("json", &self.json)].into_iter();
        let values = fields.filter_map(|(field, value)| Some(format!("{field}={}", value.as_ref()?)));
        let parts = self.edi.then(|| "edi".to_owned()).into_iter().chain(values);

        write!(formatter, "{}{}", Self::PREFIX, Vec::from_iter(parts).join(","))
    }
}
