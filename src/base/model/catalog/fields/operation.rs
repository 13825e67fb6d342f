//! File operations, which grants allow or deny.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// An operation on a path. The variant order determines the bits of the stored form, so add new operations at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Operation {
    /// Read a file's contents.
    Read,
    /// List a folder's entries.
    List,
    /// Create a new file.
    Write,
    /// Replace a file, or write to an existing one.
    Overwrite,
    /// Append to an existing file.
    Append,
    /// Rename from or to a path.
    Rename,
    /// Delete a file or a link.
    Delete,
    /// Create a folder.
    MakeFolder,
    /// Remove a folder.
    RemoveFolder,
    /// Change the mode and timestamps. Changing a file's size also requires [`Self::Overwrite`].
    SetAttributes,
    /// Create symbolic and hard links.
    Links,
}

impl Operation {
    /// All operations.
    pub const ALL: [Self; 11] = [
        Self::Read,
        Self::List,
        Self::Write,
        Self::Overwrite,
        Self::Append,
        Self::Rename,
        Self::Delete,
        Self::MakeFolder,
        Self::RemoveFolder,
        Self::SetAttributes,
        Self::Links,
    ];

    /// Returns the name used in the API, the CLI, events and messages.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::List => "list",
            Self::Write => "write",
            Self::Overwrite => "overwrite",
            Self::Append => "append",
            Self::Rename => "rename",
            Self::Delete => "delete",
            Self::MakeFolder => "mkdir",
            Self::RemoveFolder => "rmdir",
            Self::SetAttributes => "set-attributes",
            Self::Links => "links",
        }
    }

    /// Returns what the operation lets someone do, as it follows "can".
    pub fn verb(self) -> &'static str {
        match self {
            Self::Read => "download",
            Self::List => "list files",
            Self::Write => "upload",
            Self::Overwrite => "replace files",
            Self::Append => "append to files",
            Self::Rename => "rename",
            Self::Delete => "delete files",
            Self::MakeFolder => "create folders",
            Self::RemoveFolder => "delete folders",
            Self::SetAttributes => "set times and modes",
            Self::Links => "create symbolic links",
        }
    }

    /// Returns the operation with this name.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|operation| operation.as_str() == name)
    }
}

/// A set of operations.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub struct Operations(u16);

impl Operations {
    /// The empty set.
    pub const NONE: Self = Self(0);
    /// The set of all operations.
    pub const ALL: Self = Self((1 << Operation::ALL.len()) - 1);

    /// Full access: everything except creating links.
    pub const FULL_ACCESS: Self = Self(Self::ALL.0 & !(1 << Operation::Links as u16));

    /// Returns the set with `operation` added.
    #[must_use]
    pub fn with(self, operation: Operation) -> Self {
        Self(self.0 | 1 << operation as u16)
    }

    /// Returns whether the set contains `operation`.
    pub fn contains(self, operation: Operation) -> bool {
        self.0 & (1 << operation as u16) != 0
    }

    /// Returns the operations that are not in `other`.
    #[must_use]
    pub fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// Describes the set as a noun phrase or a list of verbs: `full access`, `list files and upload`.
    pub fn describe(self) -> String {
        match self {
            Self::NONE => "no access".to_owned(),
            Self::FULL_ACCESS => "full access".to_owned(),
            _ => argosy_util::text::enumerate(self.iter().map(Operation::verb)),
        }
    }

    /// Iterates over the set in the order of [`Operation::ALL`].
    pub fn iter(self) -> impl Iterator<Item = Operation> {
        Operation::ALL
            .into_iter()
            .filter(move |operation| self.contains(*operation))
    }
}

impl FromIterator<Operation> for Operations {
    fn from_iter<I: IntoIterator<Item = Operation>>(operations: I) -> Self {
        operations.into_iter().fold(Self::NONE, Self::with)
    }
}

impl std::fmt::Debug for Operations {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.iter().map(Operation::as_str)).finish()
    }
}

/// A list of names. `all` is accepted as a shorthand, but never written.
impl Serialize for Operations {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter().map(Operation::as_str))
    }
}

/// Accepts a list of names, or the bit mask that the catalog stores.
impl<'de> Deserialize<'de> for Operations {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged, expecting = "a list of operations")]
        enum Form {
            Mask(u16),
            Names(Vec<String>),
        }
        let names = match Form::deserialize(deserializer)? {
            Form::Mask(mask) if mask <= Self::ALL.0 => return Ok(Self(mask)),
            Form::Mask(mask) => return Err(de::Error::custom(format_args!("unknown operation in mask {mask}"))),
            Form::Names(names) => names,
        };
        names
            .iter()
            .try_fold(Self::NONE, |set, name| match Operation::parse(name) {
                Some(operation) => Ok(set.with(operation)),
                None if name == "all" => Ok(Self::ALL),
                None => Err(de::Error::custom(format_args!("unknown operation `{name}`"))),
            })
    }
}

impl JsonSchema for Operations {
    fn schema_name() -> Cow<'static, str> {
        "Operations".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let names: Vec<_> = Self::ALL.iter().map(Operation::as_str).chain(["all"]).collect();
        json_schema!({
            "type": "array",
            "maxItems": names.len(),
            "items": { "type": "string", "enum": names },
            "x-bitmask": true,
        })
    }
}
