//! The ID that tells an object from earlier and later ones of the same name.

use std::fmt;

use argosy_util::crypto::short_hash;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::ObjectKey;
use crate::clock::UnixMillis;

/// Identifies an object from its creation to its deletion, and is never reused. The default is that of no saved object.
///
/// Whatever outlasts an object, such as an event or a partial upload, belongs to this ID and not to the name. The text
/// form is `REVISION-DIGEST`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectId {
    revision: u64,
    digest: u64,
}

impl ObjectId {
    /// Returns the ID of the object `key` that `revision` creates. It depends on the time `at`, because revisions
    /// repeat after a backup has been restored.
    pub fn new(key: &ObjectKey, revision: u64, at: UnixMillis) -> Self {
        let digest = short_hash(format!("{}/{}/{}", key.kind, key.name, at.0).as_bytes());
        Self { revision, digest }
    }

    /// Returns the ID of the user whom this identity provider knows as `subject`.
    pub(crate) fn of_user(self, subject: &str) -> Self {
        let digest = short_hash(format!("{self}/{subject}").as_bytes());
        Self { digest, ..self }
    }

    /// Returns the revision that created the object.
    pub fn first_revision(self) -> u64 {
        self.revision
    }

    /// Parses the text form.
    pub fn parse(text: &str) -> Option<Self> {
        let (revision, digest) = text.split_once('-')?;
        Some(Self {
            revision: revision.parse().ok()?,
            digest: u64::from_str_radix(digest, 16).ok()?,
        })
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}", self.revision, self.digest)
    }
}

impl Serialize for ObjectId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.collect_str(self)
        } else {
            (self.revision, self.digest).serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for ObjectId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            Self::parse(&String::deserialize(deserializer)?)
                .ok_or_else(|| serde::de::Error::custom("invalid object ID"))
        } else {
            let (revision, digest) = Deserialize::deserialize(deserializer)?;
            Ok(Self { revision, digest })
        }
    }
}
