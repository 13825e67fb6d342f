//! Presents keys as a tree of files and folders.
//!
//! Other tools can create both `a` and `a/b`. The name `a` is then the file, unless that is empty: some tools mark a
//! folder with such an object.

use std::time::Instant;

use argosy_model::clock::UnixMillis;
use argosy_model::health::Coordination;
use argosy_util::error::{Explain, Message};
use http::Method;

use super::cache::KnownFolder;
use super::client::{Client, ListQuery, ObjectError, ObjectVersion, Page, folder_prefix};
use super::request::{Condition, RawRequest};
use super::space::SpaceError;
use crate::{Attributes, MountedPath, StorageError};

/// Keys in a listing that looks up one name. Others that start with that name can precede its folder.
const LOOKUP_KEYS: usize = 16;

/// What exists under a name.
#[derive(Debug, Clone)]
pub enum Node {
    File(ObjectVersion),
    /// A folder, with the empty object of the same name if there is one.
    Folder(Option<ObjectVersion>),
}

impl Node {
    pub fn attributes(&self, now: UnixMillis) -> Attributes {
        match self {
            Self::File(object) => object.attributes(),
            Self::Folder(_) => Attributes::folder(now),
        }
    }
}

impl ObjectVersion {
    /// Returns the attributes of the object as a file.
    pub fn attributes(&self) -> Attributes {
        Attributes {
            version_tag: self.version_tag(),
            ..Attributes::file(self.size, self.modified)
        }
    }
}

/// Returns the key of the folder that contains `key`.
pub fn parent(key: &str) -> &str {
    key.rsplit_once('/').map_or("", |(parent, _)| parent)
}

impl From<ObjectError> for StorageError {
    fn from(error: ObjectError) -> Self {
        match error {
            ObjectError::NotFound => Self::NotFound,
            ObjectError::Precondition => {
                Self::Busy(Message::hinted("the file was changed by someone else", "try again"))
            }
            ObjectError::Claim(error) => Self::Busy(error.explain()),
            ObjectError::Space(SpaceError::Full { .. }) => Self::Full,
            // The cause is for administrators, who see it in the state of the storage.
            ObjectError::Space(SpaceError::NoReport(_)) => Self::Busy(Message::hinted(
                "the storage accepts no uploads now",
                "an administrator finds the cause with `argosy status`",
            )),
            ObjectError::InvalidName(reason) => Self::InvalidName(reason.into()),
            ObjectError::Status { status, .. } if status.as_u16() == 507 => Self::Full,
            ObjectError::Status { code, .. } if matches!(&*code, "KeyTooLongError" | "XMinioInvalidObjectName") => {
                Self::InvalidName("the object store does not accept this name".into())
            }
            error => Self::Io(error.explain()),
        }
    }
}

impl Page {
    /// Returns what is at `key`, given the first page of a listing whose prefix starts its name. Returns `None` if that
    /// depends on later pages.
    fn find(&self, key: &str) -> Option<Option<Node>> {
        let marker = folder_prefix(key);
        let mut keys = self.objects.iter().map(|object| &object.key).chain(&self.folders);
        match self.objects.iter().find(|object| object.key == key).cloned() {
            Some(object) if object.size > 0 => Some(Some(Node::File(object))),
            // Some services list a folder that has no keys, and some hide one behind an empty object.
            None if self.next.is_none() && !keys.any(|key| *key == marker) => Some(None),
            _ => None,
        }
    }
}

impl Client {
    /// Returns the key of a caller's path.
    pub fn key_of(&self, mounted: &MountedPath) -> Result<String, ObjectError> {
        self.key(&mounted.rel())
    }

    /// Returns what is published at a path. A file takes one request, and anything else two.
    pub async fn lookup(&self, mounted: &MountedPath) -> Result<Option<Node>, ObjectError> {
        let key = self.key_of(mounted)?;
        if mounted.path_in_mount().is_empty() {
            return Ok(Some(Node::Folder(None)));
        }
        self.classify(&key, self.head(&key).await?).await
    }

    /// Like [`lookup`](Self::lookup) for a path that is probably free, which then takes one request.
    pub async fn lookup_target(&self, mounted: &MountedPath) -> Result<Option<Node>, ObjectError> {
        let page = self.list(ListQuery::first(LOOKUP_KEYS, &self.key_of(mounted)?)).await?;
        self.lookup_in(&page, mounted).await
    }

    /// Looks up the source and the target of a rename. One request is enough if it adds or removes a suffix.
    pub async fn lookup_pair(
        &self,
        from: &MountedPath,
        to: &MountedPath,
    ) -> Result<(Option<Node>, Option<Node>), ObjectError> {
        let mut keys = [self.key_of(from)?, self.key_of(to)?];
        keys.sort();
        // On Garage, a source that is listed must be looked up anyway.
        let is_coordinated = self.coordination.get() == Some(&Coordination::Cluster);
        if is_coordinated || keys[1].strip_prefix(&keys[0]).is_none_or(|suffix| suffix.contains('/')) {
            return tokio::try_join!(self.lookup(from), self.lookup_target(to));
        }
        let page = self.list(ListQuery::first(LOOKUP_KEYS, &keys[0])).await?;
        tokio::try_join!(self.lookup_in(&page, from), self.lookup_in(&page, to))
    }

    async fn lookup_in(&self, page: &Page, mounted: &MountedPath) -> Result<Option<Node>, ObjectError> {
        match page.find(&self.key_of(mounted)?) {
            // Garage lists a file as long as one of its servers has missed the deletion.
            Some(Some(_)) if self.coordination.get() != Some(&Coordination::Store) => self.lookup(mounted).await,
            Some(node) if !mounted.path_in_mount().is_empty() => Ok(node),
            _ => self.lookup(mounted).await,
        }
    }

    /// Returns what is at `key`, given the object with exactly that key.
    pub async fn classify(&self, key: &str, object: Option<ObjectVersion>) -> Result<Option<Node>, ObjectError> {
        Ok(match object {
            Some(object) if object.size > 0 => Some(Node::File(object)),
            empty if self.first_keys(key, 1).await?.is_empty() => empty.map(Node::File),
            empty => Some(Node::Folder(empty)),
        })
    }

    /// Fails unless the folder that would contain a path exists.
    pub async fn check_parent(&self, mounted: &MountedPath) -> Result<(), StorageError> {
        let key = self.key_of(mounted)?;
        if !mounted.path_in_mount().contains(&b'/')
            || self.known_folder(parent(&key)).is_some()
            || !self.first_keys(parent(&key), 1).await?.is_empty()
        {
            return Ok(());
        }
        Err(match self.head(parent(&key)).await? {
            Some(_) => StorageError::NotFolder,
            None => StorageError::NotFound,
        })
    }

    fn known_folder(&self, key: &str) -> Option<KnownFolder> {
        self.cache.folder(key, self.coordinator.folder_removals())
    }

    /// Returns what to remember if the next request finds the marker of a folder.
    fn folder_as_of_now(&self) -> KnownFolder {
        KnownFolder {
            has_marker: true,
            removals: self.coordinator.folder_removals(),
            asked_at: Instant::now(),
        }
    }

    /// Returns `count` keys or common prefixes in the folder `key`, including its marker, or all if it has fewer.
    pub async fn first_keys(&self, key: &str, count: usize) -> Result<Vec<String>, ObjectError> {
        let prefix = folder_prefix(key);
        let known = self.folder_as_of_now();

        let page = self.list_all(ListQuery::first(count, &prefix)).await?;
        let keys = Vec::from_iter(page.objects.into_iter().map(|object| object.key).chain(page.folders));

        if !keys.is_empty() {
            let has_marker = keys.contains(&prefix);
            self.cache.put_folder(key, KnownFolder { has_marker, ..known });
        }
        Ok(keys)
    }

    /// Writes the marker of the folder `key`. Fails with [`ObjectError::Precondition`] if it exists.
    pub async fn create_marker(&self, key: &str) -> Result<(), ObjectError> {
        let request = self
            .creating(RawRequest::new(Method::PUT, &folder_prefix(key)))
            .only_if(&Condition::Absent);
        self.send(request.accept_own_conflict()).await.map(drop)
    }

    /// Gives the folder that contains `key` a marker, so that it remains when `key` is removed.
    pub async fn keep_parent(&self, key: &str) -> Result<(), ObjectError> {
        let folder = parent(key);
        let known = self.folder_as_of_now();
        if folder == self.prefix || self.known_folder(folder).is_some_and(|known| known.has_marker) {
            return Ok(());
        }
        if self.head(&folder_prefix(folder)).await?.is_none() {
            match self.create_marker(folder).await {
                Err(ObjectError::Precondition) => {}
                result => result?,
            }
        }
        self.cache.put_folder(folder, known);
        Ok(())
    }
}
