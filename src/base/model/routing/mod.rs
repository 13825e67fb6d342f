//! Finds the partner for whom a file is meant.

mod edi;
mod json;
mod partners;
#[cfg(test)]
mod tests;
mod xml;

use std::collections::BTreeSet;
use std::fmt;

use argosy_util::error::explained;
use encoding_rs::UTF_8;
use serde::{Deserialize, Serialize};

use crate::catalog::{NameTemplate, NameValues, PartnerKey, Pattern, StoragePath};
use crate::ids::Name;

/// Maximum size of a file whose content has the key. All of it is read, because a second receiver can be anywhere.
pub const MAX_ROUTED_BYTES: u64 = 32 << 20;
/// Maximum number of characters of an identifier.
pub const MAX_IDENTIFIER_CHARS: usize = 100;
/// Maximum number of partners of a group to which a file is delivered.
pub const MAX_GROUP_PARTNERS: usize = 1000;
/// Maximum number of different keys in one file.
const MAX_KEYS: usize = 100;

/// Why a file is delivered to no partner.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum RoutingError {
    #[error("the file has no key in {0}")]
    #[hint("correct the file, or the destination's `partner_key`")]
    Missing(String),
    #[error("the file is {0}, and the destination has no key for that format")]
    #[hint("add one to its `partner_key`, or exclude the file")]
    OtherFormat(&'static str),
    #[error("the file is not X12, EDIFACT, XML or JSON, so it has no key")]
    #[hint("exclude the file, or take the key from its name")]
    UnknownFormat,
    #[error("the key cannot be read, because the file is not valid {format}: {reason}")]
    #[hint("have its sender correct it")]
    Malformed { format: &'static str, reason: String },
    #[error("the key is not read from a file of more than {} MiB", MAX_ROUTED_BYTES >> 20)]
    #[hint("take the key from the file's name")]
    TooLarge,
    #[error("the file has more than {MAX_KEYS} keys, or one of more than {MAX_IDENTIFIER_CHARS} characters")]
    #[hint("check the destination's `partner_key`")]
    Implausible,
    #[error("the key has a control character, or bytes that are not in the file's encoding")]
    #[hint("have its sender save it as UTF-8")]
    Unreadable,
    #[error("no partner has the identifier `{0}`")]
    #[hint("give it to the partner for whom the file is meant")]
    Unknown(Key),
    #[error("the file is for two partners, with the keys `{0}` and `{1}`")]
    #[hint("have its sender split it")]
    Ambiguous(Box<Key>, Box<Key>),
    #[error("the file went to partner `{0}`, but its key now names `{1}`")]
    #[hint("give this resend up; if the file is meant for `{1}`, put it into the source again")]
    Reassigned(Name, Name),
    #[error("partner `{0}` has no route to it, or several")]
    #[hint("add a route or set its `outgoing_folder`, and retry the file")]
    NoRoute(Name),
    #[error("the file came from another partner, which shares no files with `{0}`")]
    #[hint("if that is intended, name one in `shares_files_with` of the other, and retry the file")]
    NotShared(Name),
    #[error("the outgoing folder of partner `{0}` is in the source of the transfer")]
    #[hint("choose another source")]
    Loop(Name),
    #[error("no enabled partner is in the group `{0}`")]
    #[hint("add it to the `partner_groups` of the partners, and retry the file")]
    EmptyGroup(Name),
    #[error("the partners that were to get the file have all left the group `{0}`")]
    #[hint("retry the file to send it to those who are in it now")]
    LeftGroup(Name),
    #[error("the group `{0}` has more than {MAX_GROUP_PARTNERS} partners")]
    #[hint("split it, with a transfer for each part")]
    LargeGroup(Name),
    #[error("the steps yield several files, and a group gets only one")]
    #[hint("unpack the file in an earlier transfer")]
    SeveralFiles,
    #[error("the name template leads to {0}, which is beside the folders of partners but belongs to none")]
    #[hint("correct the file's name, or deliver by `partner_key`")]
    NoPartnerAt(StoragePath),
}

/// What a file says about its recipient.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key {
    /// The kind of an EDI address, such as `ZZ` or `14`.
    qualifier: Option<String>,
    id: String,
}

impl fmt::Display for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.qualifier {
            Some(qualifier) => write!(formatter, "{qualifier}:{}", self.id),
            None => formatter.write_str(&self.id),
        }
    }
}

/// The different keys of one file.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Keys(BTreeSet<Key>);

impl Keys {
    /// Adds the key `id`, which was found in `place`.
    ///
    /// # Errors
    /// Fails if it is blank, because the part of the file to which it belongs is then for nobody.
    pub fn add(&mut self, qualifier: &str, id: &str, place: &str) -> Result<(), RoutingError> {
        let [qualifier, id] = [qualifier, id].map(str::trim);
        if id.is_empty() {
            return Err(RoutingError::Missing(place.to_owned()));
        }
        if qualifier.chars().count() + id.chars().count() > MAX_IDENTIFIER_CHARS {
            return Err(RoutingError::Implausible);
        }

        // Different keys would become the same.
        let is_unreadable = |character: char| character.is_control() || character == char::REPLACEMENT_CHARACTER;
        if qualifier.contains(is_unreadable) || id.contains(is_unreadable) {
            return Err(RoutingError::Unreadable);
        }

        self.0.insert(Key {
            qualifier: (!qualifier.is_empty()).then(|| qualifier.to_owned()),
            id: id.to_owned(),
        });
        if self.0.len() > MAX_KEYS {
            return Err(RoutingError::Implausible);
        }
        Ok(())
    }

    /// Returns the key that `template` takes from a file's `path` below the source, which has `regex`.
    pub fn in_name(template: &str, regex: Option<&Pattern>, path: &[u8]) -> Result<Self, RoutingError> {
        const PLACE: &str = "its name";
        let template = NameTemplate::parse(template, regex).map_err(|_| RoutingError::Missing(PLACE.to_owned()))?;
        let groups = regex.map(|regex| regex.groups(path)).unwrap_or_default();
        let values = NameValues {
            groups: &groups,
            ..NameValues::of(path.rsplit(|byte| *byte == b'/').next().unwrap_or(path))
        };

        let mut keys = Self::default();
        keys.add("", &String::from_utf8_lossy(&template.render(&values)), PLACE)?;
        Ok(keys)
    }

    /// Adds the keys in `content`, of which there must be one.
    pub fn read(&mut self, rule: &PartnerKey, content: &[u8]) -> Result<(), RoutingError> {
        let (text, ..) = xml::declared_encoding(content).unwrap_or(UTF_8).decode(content);
        let text = text.trim_start();

        if text.starts_with('<') {
            xml::read(text, rule.xml.as_deref().ok_or(RoutingError::OtherFormat("XML"))?, self)
        } else if text.starts_with(['{', '[']) {
            json::read(
                text,
                rule.json.as_deref().ok_or(RoutingError::OtherFormat("JSON"))?,
                self,
            )
        } else if !edi::starts_interchange(text) {
            Err(RoutingError::UnknownFormat)
        } else if rule.edi {
            edi::read(text, self)
        } else {
            Err(RoutingError::OtherFormat("an EDI interchange"))
        }
    }
}

/// Returns the form in which identifiers are compared. Programs pad a number with zeros, and spreadsheets drop those.
pub fn comparable(identifier: &str) -> String {
    let parts = identifier.split(':').map(str::trim).map(|part| {
        let is_number = part.bytes().all(|byte| byte.is_ascii_digit());
        if is_number { part.trim_start_matches('0') } else { part }
    });
    Vec::from_iter(parts).join(":").to_lowercase()
}
