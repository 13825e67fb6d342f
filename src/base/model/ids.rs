//! Newtypes for object names and session IDs, which are validated once when they are parsed.

use std::fmt;
use std::sync::Arc;

use argosy_util::error::Explain;
use serde::{Deserialize, Serialize};

/// Maximum length of a name, in UTF-8 bytes.
pub const MAX_NAME_BYTES: usize = 128;

/// The name of a replicated object. It is UTF-8 and safe to use as a file name, in a log line and on a terminal.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name(Arc<str>);

/// The reason why a name is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum NameError {
    #[error("the name is empty")]
    Empty,
    #[error("the name is {0} bytes long; the limit is {MAX_NAME_BYTES}")]
    TooLong(usize),
    #[error("the name must not be `.` or `..`, which refer to folders")]
    Dots,
    #[error("the name starts with `-` and would be mistaken for a flag")]
    LeadingDash,
    #[error("the name starts or ends with whitespace")]
    Whitespace,
    #[error("the name contains the path separator `{0}`")]
    Separator(char),
    #[error("the name contains the control character U+{:04X}", u32::from(*.0))]
    Control(char),
    #[error("the name contains the invisible or direction-changing character U+{:04X}", u32::from(*.0))]
    Invisible(char),
}

impl Explain for NameError {}

impl Name {
    /// Parses a name of 1 to [`MAX_NAME_BYTES`] bytes.
    ///
    /// The name must not contain `/`, `\`, or control, bidi or invisible characters. It must not be `.` or `..`, start
    /// or end with whitespace, or start with `-`, which would be mistaken for a flag.
    pub fn parse(text: &str) -> Result<Self, NameError> {
        match text {
            "" => return Err(NameError::Empty),
            _ if text.len() > MAX_NAME_BYTES => return Err(NameError::TooLong(text.len())),
            "." | ".." => return Err(NameError::Dots),
            _ if text.starts_with('-') => return Err(NameError::LeadingDash),
            _ if text.trim() != text => return Err(NameError::Whitespace),
            _ => {}
        }
        for character in text.chars() {
            match character {
                '/' | '\\' => return Err(NameError::Separator(character)),
                _ if character.is_control() => return Err(NameError::Control(character)),
                _ if is_invisible(character) => return Err(NameError::Invisible(character)),
                _ => {}
            }
        }
        Ok(Self(text.into()))
    }

    /// Returns what stands for a required name in a spec that has not been validated.
    pub(crate) fn placeholder() -> Self {
        Self("none".into())
    }

    /// Returns what a message shows instead of the name of an object that its reader may not see.
    pub fn hidden() -> Self {
        Self("(outside your tenants)".into())
    }

    /// Returns the name as a string slice.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Returns whether `character` is a bidi control, a joiner or otherwise invisible, and so could make two names look
/// alike.
fn is_invisible(character: char) -> bool {
    matches!(
        character,
        '\u{00AD}' | '\u{061C}' | '\u{115F}' | '\u{1160}' | '\u{17B4}' | '\u{17B5}' | '\u{180B}'..='\u{180F}'
            | '\u{200B}'..='\u{200F}' | '\u{2028}'..='\u{202E}' | '\u{2060}'..='\u{206F}' | '\u{3164}'
            | '\u{FE00}'..='\u{FE0F}' | '\u{FEFF}' | '\u{FFA0}' | '\u{FFF0}'..='\u{FFFB}' | '\u{E0000}'..='\u{E0FFF}'
    )
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", &*self.0)
    }
}

impl std::borrow::Borrow<str> for Name {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl std::str::FromStr for Name {
    type Err = NameError;
    fn from_str(text: &str) -> Result<Self, NameError> {
        Self::parse(text)
    }
}

impl serde::Serialize for Name {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl<'de> serde::Deserialize<'de> for Name {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = <std::borrow::Cow<'de, str>>::deserialize(deserializer)?;
        Self::parse(&text).map_err(serde::de::Error::custom)
    }
}

impl schemars::JsonSchema for Name {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Name".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({ "type": "string", "format": "name", "minLength": 1, "maxLength": MAX_NAME_BYTES })
    }
}

/// The ID of a session on a node: 128 random bits, written as 32 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u128);

impl Serialize for SessionId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for SessionId {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SessionId({self})")
    }
}

/// Text that is not a [`SessionId`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a session ID must be 32 hexadecimal digits")]
pub struct SessionIdError;

impl std::str::FromStr for SessionId {
    type Err = SessionIdError;
    fn from_str(text: &str) -> Result<Self, SessionIdError> {
        let is_hex = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_hex
            .then(|| u128::from_str_radix(text, 16).ok())
            .flatten()
            .map(Self)
            .ok_or(SessionIdError)
    }
}

/// Returns a form of `text` that is the same for all texts that can be mistaken for it (Unicode TR39, section 4).
pub fn skeleton(text: &str) -> String {
    unicode_security::skeleton(text).collect()
}

/// Returns whether the name of an external user imitates `other` with characters outside ASCII. Look-alikes within ASCII
/// do not count, because the user could not choose another name.
pub fn imitates(name: &str, other: &str) -> bool {
    !(name.is_ascii() && other.is_ascii()) && skeleton(name) == skeleton(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_unsafe_names_with_reason() {
        let long = "a".repeat(MAX_NAME_BYTES + 1);
        for (text, expected) in [
            ("", "empty"),
            (".", "folders"),
            ("..", "folders"),
            ("a/b", "separator"),
            ("a\\b", "separator"),
            ("a\0b", "U+0000"),
            ("a\nb", "U+000A"),
            ("a\u{202E}b", "U+202E"),
            ("a\u{200B}b", "U+200B"),
            (" a", "whitespace"),
            ("-rf", "flag"),
            (&long, "limit"),
        ] {
            let error = Name::parse(text).unwrap_err();
            assert!(error.to_string().contains(expected), "{text:?}: {error}");
        }
    }

    #[test]
    fn accepts_realistic_names() {
        for text in [
            "alice",
            "ACME Ltd.",
            "ÅSA",
            "' OR 1=1 --",
            "a@example.org",
            "...",
            "株式会社",
        ] {
            assert_eq!(Name::parse(text).unwrap().as_str(), text);
        }
    }
}
