//! Renames by copying and deleting.
//!
//! Everything is copied before anything is deleted, and an object is deleted only in the version that was copied. After
//! an interruption, each file therefore exists under its old name, its new name, or both.

use std::sync::atomic::{AtomicBool, Ordering};

use argosy_util::error::Message;
use futures_util::{StreamExt, stream};
use http::Method;

use super::client::{Client, ObjectError, ObjectVersion, folder_prefix};
use super::conditions::RenameClaims;
use super::copy::copy_request;
use super::limits::{CONCURRENT_RENAMES, MAX_COPY_BYTES, MAX_KEY_BYTES, MAX_RENAMED_OBJECTS};
use super::request::RawRequest;
use super::tree::parent;
use crate::StorageError;

impl Client {
    /// Moves a file. If it is replaced meanwhile, the new version stays under the old name.
    pub(super) async fn rename_file(
        &self,
        source: &ObjectVersion,
        target: &str,
        replace: bool,
        mut claims: RenameClaims,
    ) -> Result<(), StorageError> {
        let mut put = copy_request(target, replace);
        put.claim = claims.target.take();

        let keep_parent = async {
            if parent(&source.key) == parent(target) {
                return Ok(());
            }
            self.keep_parent(&source.key).await
        };

        let (copied, kept) = tokio::join!(self.copy(source, put), keep_parent);
        match copied {
            Err(ObjectError::Precondition) if !replace && self.head(target).await?.is_some() => {
                return Err(StorageError::Exists);
            }
            result => result?,
        };
        kept?;

        self.delete_with_claim(source, claims.source.take()).await?;
        Ok(())
    }

    /// Moves content that is stored under its ID. No other file ever gets that key, so its deletion needs no claim.
    pub(super) async fn rename_content(
        &self,
        content: &ObjectVersion,
        target: &str,
        replace: bool,
    ) -> Result<(), StorageError> {
        let put = copy_request(target, replace);
        let copy = async {
            if !self.is_s3() || content.size > MAX_COPY_BYTES || self.is_coordinated().await? {
                return self.copy(content, put).await.map(drop);
            }

            // A node that is paused could complete a copy in parts after another has published the file, and a transfer has
            // taken it. One request fails once the content is gone, but some services ignore the condition on its target.
            if !replace && self.head(target).await?.is_some() {
                return Err(ObjectError::Precondition);
            }
            self.send(self.creating(self.with_source(put, content)))
                .await?
                .etag()
                .map(drop)
        };

        match copy.await {
            Err(ObjectError::Precondition) if !replace && self.head(target).await?.is_some() => {
                return Err(StorageError::Exists);
            }
            result => result?,
        };

        match self.send_direct(&RawRequest::new(Method::DELETE, &content.key)).await {
            Ok(_) | Err(ObjectError::NotFound) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Moves a folder. The target must not exist, or must be an empty folder with `has_marker` set.
    pub async fn rename_folder(&self, source: &str, target: &str, has_marker: bool) -> Result<(), StorageError> {
        let from = folder_prefix(source);
        let to = folder_prefix(target);
        let objects = self.list_for_rename(&from, &to).await?;

        // Of two concurrent renames to one name, only one can create the marker.
        if !has_marker {
            self.create_marker(target).await.map_err(exists)?;
        }

        let target_of = |object: &ObjectVersion| format!("{to}{}", &object.key[from.len()..]);
        let objects = &objects;
        let failed = &AtomicBool::new(false);
        let copy = |index: usize| {
            let object = &objects[index];
            let key = target_of(&objects[index]);
            let is_marker = object.key == from;
            async move {
                if is_marker || failed.load(Ordering::Relaxed) {
                    return Ok(None);
                }
                // Some services cannot copy markers.
                let copied = match key.strip_suffix('/') {
                    Some(folder) if object.size == 0 => self.create_marker(folder).await.map(|()| None),
                    _ => self.copy(object, copy_request(&key, false)).await.map(Some),
                };
                failed.fetch_or(copied.is_err(), Ordering::Relaxed);
                copied.map(|etag| Some((key, etag)))
            }
        };

        let copies = stream::iter(0..objects.len())
            .map(copy)
            .buffer_unordered(CONCURRENT_RENAMES);
        let copies: Vec<_> = copies.collect().await;

        if let Some(error) = copies.iter().find_map(|copy| copy.as_ref().err().cloned()) {
            let marker = (!has_marker).then(|| (to.clone(), None));
            let made = copies.into_iter().flatten().flatten().chain(marker).collect();
            self.undo(made, &from, &to).await;
            return Err(error.into());
        }
        drop(copies);

        self.keep_parent(source).await?;
        let delete = |index: usize| self.delete_if_unchanged(&objects[index]);
        let mut deletes = stream::iter(0..objects.len())
            .map(delete)
            .buffer_unordered(CONCURRENT_RENAMES);
        while let Some(deleted) = deletes.next().await {
            deleted?;
        }

        Ok(())
    }

    /// Lists all objects below `from`, and checks that they can be moved below `to`.
    async fn list_for_rename(&self, from: &str, to: &str) -> Result<Vec<ObjectVersion>, StorageError> {
        let objects = self.list_below(from, MAX_RENAMED_OBJECTS + 1).await?;

        for object in &objects {
            // A URL with a dot segment would address another object.
            let is_addressable = |rest: &&str| !rest.split(['/', '\\']).any(|name| matches!(name, "." | ".."));
            let rest = object.key.strip_prefix(from).filter(is_addressable);
            if rest.is_none_or(|rest| to.len() + rest.len() > MAX_KEY_BYTES) {
                let reason = "the folder contains an object whose new key would be too long or invalid";
                return Err(StorageError::InvalidName(reason.into()));
            }
        }

        if objects.len() > MAX_RENAMED_OBJECTS {
            return Err(StorageError::Limit(Message::hinted(
                format!("a folder with more than {MAX_RENAMED_OBJECTS} entries cannot be renamed on an object storage"),
                "move its contents in parts",
            )));
        }
        Ok(objects)
    }

    /// Removes what a failed rename has created, so that it can be repeated. Each key has its entity tag, unless it is
    /// a marker. A copy is kept if its original is gone.
    async fn undo(&self, made: Vec<(String, Option<String>)>, from: &str, to: &str) {
        let undo = |(key, etag): (String, Option<String>)| async move {
            let Some(etag) = etag else {
                return self.delete(&key).await;
            };
            let original = self.head(&format!("{from}{}", &key[to.len()..])).await?;
            match original.and(self.head(&key).await?).filter(|copy| copy.etag == etag) {
                Some(copy) => self.delete_if_unchanged(&copy).await.map(drop),
                None => Ok(()),
            }
        };
        let mut results = stream::iter(made).map(undo).buffer_unordered(CONCURRENT_RENAMES);
        while let Some(Ok(())) = results.next().await {}
    }
}

/// Converts the error of a request that must not replace an object.
pub fn exists(error: ObjectError) -> StorageError {
    match error {
        ObjectError::Precondition => StorageError::Exists,
        error => error.into(),
    }
}
