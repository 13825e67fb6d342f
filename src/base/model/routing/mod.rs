//! Finds the partner for whom a file is meant.
//!
//! A second receiver can be anywhere in a file. So its content is read to the end, in one pass and with bounded memory,
//! unless it turns out earlier that the file goes to nobody.

mod edi;
mod json;
mod partners;
#[cfg(test)]
mod tests;
mod text;
mod xml;

use std::collections::BTreeSet;
use std::fmt;
use std::io::Read;
use std::sync::Arc;

use argosy_util::error::explained;
use serde::{Deserialize, Serialize};

use self::text::Text;
use crate::catalog::{NameTemplate, NameValues, PartnerKey, Pattern, StoragePath, View};
use crate::ids::Name;

/// Maximum number of characters of an identifier.
pub const MAX_IDENTIFIER_CHARS: usize = 100;
/// Maximum number of partners of a group to which a file is delivered.
pub const MAX_GROUP_PARTNERS: usize = 1000;
/// Maximum number of different keys in one file.
const MAX_KEYS: usize = 100;
/// Maximum number of bytes that must be in memory together, such as an XML tag or the name of a JSON field.
const MAX_TOKEN_BYTES: usize = 32 << 20;
/// Number of bytes at the start of a file's text that show its format.
const FORMAT_BYTES: usize = 1024;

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
    #[error("the file cannot be read: {0}")]
    #[hint("retry it")]
    Io(String),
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
#[derive(Default)]
pub struct Keys {
    found: BTreeSet<Key>,
    /// The view and the tenant whose partners the keys name, if they are known while the file is read.
    scope: Option<(Arc<View>, Option<Name>)>,
}

impl Keys {
    /// Returns an empty set that refuses a key as soon as it names a second partner of `tenant`.
    pub fn within(view: Arc<View>, tenant: Option<&Name>) -> Self {
        Self {
            found: BTreeSet::new(),
            scope: Some((view, tenant.cloned())),
        }
    }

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

        let is_new = self.found.insert(Key {
            qualifier: (!qualifier.is_empty()).then(|| qualifier.to_owned()),
            id: id.to_owned(),
        });
        if self.found.len() > MAX_KEYS {
            return Err(RoutingError::Implausible);
        }

        if is_new
            && let Some((view, tenant)) = &self.scope
            && let Err(error @ RoutingError::Ambiguous(..)) = self.partner(view, tenant.as_ref())
        {
            return Err(error);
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
    pub fn read(&mut self, rule: &PartnerKey, content: &mut dyn Read) -> Result<(), RoutingError> {
        let mut text = Text::new(content);
        let result = self.read_text(rule, &mut text);

        match text.into_error() {
            Some(error) => Err(RoutingError::Io(error.to_string())),
            None => result,
        }
    }

    fn read_text(&mut self, rule: &PartnerKey, text: &mut Text<'_>) -> Result<(), RoutingError> {
        text.skip_while(char::is_whitespace);
        let start = text.peek(FORMAT_BYTES);

        if start.starts_with('<') {
            xml::read(text, rule.xml.as_deref().ok_or(RoutingError::OtherFormat("XML"))?, self)
        } else if start.starts_with(['{', '[']) {
            json::read(
                text,
                rule.json.as_deref().ok_or(RoutingError::OtherFormat("JSON"))?,
                self,
            )
        } else if !edi::starts_interchange(start) {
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
