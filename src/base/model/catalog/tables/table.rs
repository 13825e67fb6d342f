//! A typed map whose entries are rows of the replicated state.

use std::fmt::Debug;
use std::ops::Deref;

use argosy_state_machine::{Change, CodecError};
use imbl::OrdMap;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::operational::JobId;
use crate::catalog::{StoragePath, codec};
use crate::ids::Name;
use crate::path::VirtualPath;

/// A value that is stored as one row.
pub trait Row: Serialize + DeserializeOwned {
    /// Identifies the row within its table.
    type Key: RowKey;
    /// The start of each stored key. No stored key may be valid for two tables, or for a table and a kind.
    const PREFIX: &'static str;

    /// Returns the change that writes `value`, or that removes the row if it is `None`.
    fn change(key: &Self::Key, value: Option<&Self>) -> Change {
        Change {
            key: [Self::PREFIX.as_bytes(), &key.encode()].concat(),
            value: value.map(|value| codec::encode(value).into()),
        }
    }

    /// Decodes a stored row. Returns `None` if it belongs to another table.
    fn decode(key: &[u8], row: &[u8]) -> Result<Option<(Self::Key, Self)>, CodecError> {
        let Some(key) = key.strip_prefix(Self::PREFIX.as_bytes()).and_then(Self::Key::decode) else {
            return Ok(None);
        };
        let row = codec::migrate::row(Self::PREFIX, row)?;
        Ok(Some((key, codec::decode(Self::PREFIX, &row)?)))
    }
}

/// All rows of type `R`, which are read like a map. `V` is `Arc<R>` where readers retain values. Cloning is cheap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Table<R: Row, V = R>(OrdMap<R::Key, V>);

impl<R: Row, V: Clone + From<R>> Table<R, V> {
    /// Inserts or replaces a row, and returns the change to store.
    pub fn put(&mut self, key: R::Key, value: R) -> Change {
        let change = R::change(&key, Some(&value));
        self.0.insert(key, value.into());
        change
    }

    /// Removes a row, and returns the change to store.
    pub fn delete(&mut self, key: &R::Key) -> Change {
        self.0.remove(key);
        R::change(key, None)
    }

    /// Loads a stored row. Returns `false` if it belongs to another table.
    pub fn restore(&mut self, key: &[u8], row: &[u8]) -> Result<bool, CodecError> {
        let entry = R::decode(key, row)?;
        Ok(entry.map(|(key, value)| self.0.insert(key, value.into())).is_some())
    }
}

impl<R: Row, V> Default for Table<R, V> {
    fn default() -> Self {
        Self(OrdMap::new())
    }
}

impl<R: Row, V> Deref for Table<R, V> {
    type Target = OrdMap<R::Key, V>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

/// The part of a stored key that follows [`Row::PREFIX`].
pub trait RowKey: Debug + Clone + Ord {
    /// Returns the stored form.
    fn encode(&self) -> Vec<u8>;
    /// Reverses [`Self::encode`].
    fn decode(bytes: &[u8]) -> Option<Self>;
}

/// The key of a table with at most one row.
impl RowKey for () {
    fn encode(&self) -> Vec<u8> {
        Vec::new()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        bytes.is_empty().then_some(())
    }
}

/// Implements [`RowKey`] for a type that is stored as text.
macro_rules! text_key {
    ($type:ty, |$key:pat_param| $format:expr, |$text:ident| $parse:expr) => {
        impl RowKey for $type {
            fn encode(&self) -> Vec<u8> {
                let $key = self;
                $format.into()
            }

            fn decode(bytes: &[u8]) -> Option<Self> {
                let $text = std::str::from_utf8(bytes).ok()?;
                $parse
            }
        }
    };
}

text_key! { String, |key| key.as_str(), |text| Some(text.to_owned()) }
text_key! { Name, |name| name.as_str(), |text| Name::parse(text).ok() }
text_key! { JobId, |job| job.as_str(), |text| Some(JobId(text.to_owned())) }
text_key! { u64, |number| number.to_string(), |text| text.parse().ok() }
text_key! { u128, |number| format!("{number:032x}"), |text| u128::from_str_radix(text, 16).ok() }
text_key! { (Name, String), |(name, rest)| format!("{name}/{rest}"), |text| {
    let (name, rest) = text.split_once('/')?;
    Some((Name::parse(name).ok()?, rest.to_owned()))
} }

impl RowKey for StoragePath {
    fn encode(&self) -> Vec<u8> {
        [self.storage.as_str().as_bytes(), self.path.as_bytes()].concat()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (storage, path) = bytes.split_at(memchr::memchr(b'/', bytes)?);
        let storage = Name::decode(storage)?;
        let path = VirtualPath::parse(path).ok()?;
        Some(Self { storage, path })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::tables::{
        LastUse, checkpoints, handler_cursors, intents, operational, quota_usage, shares, totp_usage,
    };
    use crate::catalog::{Lock, ObjectId, RevokedSession};

    #[test]
    fn stored_keys_are_unchanged_and_round_trip() {
        #[track_caller]
        fn check<R: Row>(key: R::Key, stored: &[u8]) {
            assert_eq!(R::change(&key, None).key, stored);
            assert_eq!(R::Key::decode(&stored[R::PREFIX.len()..]), Some(key));
            assert!(
                codec::parse_row_key(stored).is_err(),
                "the key is also that of an object"
            );
        }
        let name = || Name::parse("a").unwrap();
        let storage = name();
        let path = VirtualPath::parse(b"/b/\xff").unwrap();
        check::<quota_usage::FolderUsage>(StoragePath { storage, path }, b"quota/a/b/\xff");
        check::<checkpoints::CommittedJournal>("j".to_owned(), b"journal/j");
        check::<handler_cursors::Position>(name(), b"delivery/a");
        check::<handler_cursors::DeadLetter>((name(), "j/1".to_owned()), b"delivery/a/j/1");
        check::<operational::LeaseRecord>(JobId::new("backup", &name()), b"lease/backup/a");
        check::<operational::Pause>((), b"jobs-paused");
        check::<operational::AppliedFiles>((), b"applied-files");
        check::<shares::Share>(name(), b"share/a");
        check::<totp_usage::TotpUsage>(name(), b"totp-usage/a");
        check::<LastUse>(name(), b"last-used/a");
        check::<Lock>(10, b"lock/0000000000000000000000000000000a");
        check::<RevokedSession>(10, b"signed-out/0000000000000000000000000000000a");

        let account = ObjectId::default();
        let origin = intents::Origin { account, instance: 7 };
        check::<intents::LastEnd>(origin, b"intent-end/0-0000000000000000/7");
        check::<intents::Intent>(
            intents::IntentId { origin, number: 1 },
            b"intent/0-0000000000000000/7/1",
        );
    }
}
