//! The fields of events about requests by administrators and accounts.

use std::fmt;
use std::net::SocketAddr;

use argosy_model::catalog::{Kind, ObjectKey, StoragePath};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::tracking::{PendingTransfer, Tracking};
use crate::{EventOutcome, json};

/// Who made a request, and from where.
#[derive(Debug, Clone, Default, Serialize)]
#[expect(missing_docs, reason = "fields carry the names used in the journal")]
pub struct Requester {
    #[serde(serialize_with = "json::truncated", skip_serializing_if = "String::is_empty")]
    pub actor: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account: Option<Name>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<Name>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<SocketAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local_user: Option<String>,
    pub protocol: &'static str,
}

/// The fields shared by admin API requests that do not change the catalog.
#[derive(Debug, Clone, Serialize)]
pub struct AdminRequest {
    /// Who made the request.
    #[serde(flatten)]
    pub requester: Requester,
    /// The result as far as this node knows: a request that timed out may still have taken effect.
    #[serde(flatten)]
    pub outcome: EventOutcome,
}

/// A file that an administrator renames, moves, deletes, downloads or uploads. Paths start at the storage's root.
#[derive(Debug, Clone, Serialize)]
#[expect(missing_docs, reason = "fields carry the names used in the journal")]
pub struct HandledFile {
    pub storage: Name,
    #[serde(flatten, serialize_with = "json::path")]
    pub path: VirtualPath,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target_storage: Option<Name>,
    #[serde(flatten, serialize_with = "json::target")]
    pub target: Option<VirtualPath>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    #[serde(flatten)]
    pub tracking: Option<Tracking>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub arrived: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pending: Vec<PendingTransfer>,
    /// The tenant that has both paths, unless the administrator is limited to others.
    #[serde(skip)]
    pub tenant: Option<Name>,
}

impl HandledFile {
    /// Describes a file of which only the location is known.
    pub fn new(StoragePath { storage, path }: StoragePath) -> Self {
        Self {
            storage,
            path,
            target_storage: None,
            target: None,
            size: None,
            tracking: None,
            arrived: false,
            pending: Vec::new(),
            tenant: None,
        }
    }

    /// Returns the location that the request names. For a rename or a move, that is the earlier one.
    pub fn location(&self) -> StoragePath {
        StoragePath::new(&self.storage, &self.path)
    }

    /// Returns the new location after a rename or a move.
    pub fn target_location(&self) -> Option<StoragePath> {
        Some(StoragePath::new(self.target_storage.as_ref()?, self.target.as_ref()?))
    }

    /// Returns the new location after a rename or a move, and otherwise the only one.
    pub fn final_location(&self) -> StoragePath {
        self.target_location().unwrap_or_else(|| self.location())
    }

    /// Returns where the file is, if the operation has put it there under a name that is not temporary.
    pub fn arrival(&self) -> Option<StoragePath> {
        self.arrived.then(|| self.final_location())
    }
}

/// One entry of `objects` in a `catalog-changed` event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChangeStep {
    /// An object was created or changed.
    Put(ObjectKey),
    /// An object was deleted.
    Delete(ObjectKey),
    /// The description of a change to the operational state, or to a kind of a later release.
    Other(String),
}

impl ChangeStep {
    /// Returns the object that was put or deleted.
    pub fn object(&self) -> Option<&ObjectKey> {
        match self {
            Self::Put(key) | Self::Delete(key) => Some(key),
            Self::Other(_) => None,
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let (verb, object) = text.split_once(' ')?;
        let (kind, name) = object.strip_suffix('`')?.split_once(" `")?;
        let key = ObjectKey {
            kind: Kind::parse(kind)?,
            name: Name::parse(name).ok()?,
        };
        match verb {
            "put" => Some(Self::Put(key)),
            "delete" => Some(Self::Delete(key)),
            _ => None,
        }
    }
}

/// The form in the journal, which is a public interface.
impl fmt::Display for ChangeStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Put(ObjectKey { kind, name }) => write!(f, "put {kind} `{name}`"),
            Self::Delete(ObjectKey { kind, name }) => write!(f, "delete {kind} `{name}`"),
            Self::Other(text) => f.write_str(text),
        }
    }
}

impl Serialize for ChangeStep {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ChangeStep {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Ok(Self::parse(&text).unwrap_or(Self::Other(text)))
    }
}
