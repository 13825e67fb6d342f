//! Presents keys as a tree of files and folders.
//!
//! Other tools can create both `a` and `a/b`. The name `a` is then the file, unless that is empty: some tools mark a
//! folder with such an object.

use argosy_model::clock::UnixMillis;
use http::Method;

use super::client::{Client, ListQuery, ObjectError, ObjectVersion, RawRequest, folder_prefix};
use crate::{Attributes, MountedPath, StorageError};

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
            ObjectError::Precondition => Self::Busy("the file was changed by someone else; try again".to_owned()),
            ObjectError::InvalidName(reason) => Self::InvalidName(reason.to_owned()),
            ObjectError::Status { status, .. } if status.as_u16() == 507 => Self::Full,
            ObjectError::Status { code, .. } if matches!(&*code, "KeyTooLongError" | "XMinioInvalidObjectName") => {
                Self::InvalidName("the object store does not accept this name".to_owned())
            }
            error => Self::Io(error.to_string()),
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
        Ok(match self.head(&key).await? {
            Some(object) if object.size > 0 => Some(Node::File(object)),
            empty if self.first_keys(&key, 1).await?.is_empty() => empty.map(Node::File),
            empty => Some(Node::Folder(empty)),
        })
    }

    /// Fails unless the folder that would contain a path exists.
    pub async fn check_parent(&self, mounted: &MountedPath) -> Result<(), StorageError> {
        let key = self.key_of(mounted)?;
        if !mounted.path_in_mount().contains(&b'/') || !self.first_keys(parent(&key), 1).await?.is_empty() {
            return Ok(());
        }
        Err(match self.head(parent(&key)).await? {
            Some(_) => StorageError::NotFolder,
            None => StorageError::NotFound,
        })
    }

    /// Returns `count` keys or common prefixes in the folder `key`, including its marker, or all if it has fewer.
    pub async fn first_keys(&self, key: &str, count: usize) -> Result<Vec<String>, ObjectError> {
        let (prefix, mut token, mut keys) = (folder_prefix(key), None, Vec::new());
        loop {
            let query = ListQuery {
                prefix: &prefix,
                recursive: false,
                max_keys: count,
                token: token.as_deref(),
            };
            let page = self.list(query).await?;
            keys.extend(page.objects.into_iter().map(|object| object.key).chain(page.folders));
            token = page.next;
            if token.is_none() || keys.len() >= count {
                return Ok(keys);
            }
        }
    }

    /// Writes the marker of the folder `key`. Fails with [`ObjectError::Precondition`] if it exists.
    pub async fn create_marker(&self, key: &str) -> Result<(), ObjectError> {
        let request = self.creating(RawRequest::new(Method::PUT, &folder_prefix(key)));
        self.send(self.if_absent(request).accept_own_conflict()).await.map(drop)
    }

    /// Gives the folder that contains `key` a marker, so that it remains when `key` is removed.
    pub async fn keep_parent(&self, key: &str) -> Result<(), ObjectError> {
        let folder = parent(key);
        if folder == self.prefix || self.head(&folder_prefix(folder)).await?.is_some() {
            return Ok(());
        }
        match self.create_marker(folder).await {
            Err(ObjectError::Precondition) => Ok(()),
            result => result,
        }
    }
}
