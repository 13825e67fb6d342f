//! Computes the digests of many folders from one recursive listing, which skips the keys between them.

use std::collections::BTreeMap;

use argosy_model::clock::UnixMillis;
use http::Method;

use super::client::{Client, ListQuery, ObjectError, ObjectVersion, folder_prefix};
use super::limits::PAGE_KEYS;
use super::request::RawRequest;
use crate::{Attributes, FolderDigest};

/// One page is read for at most each this many folders. The folders that are not reached have no digest.
const FOLDERS_PER_PAGE: usize = 8;

struct Progress {
    digest: FolderDigest,
    /// The subfolder that was added last. Its keys are consecutive.
    subfolder: String,
}

/// Returns whether every key with `prefix` precedes `position`.
fn is_passed(prefix: &str, position: &str) -> bool {
    prefix < position && !position.starts_with(prefix)
}

/// Returns the longest text with which all keys of `folders` start.
fn shared_prefix(folders: &BTreeMap<String, Progress>) -> String {
    let first = folders.keys().next().map_or("", String::as_str);
    let last = folders.keys().next_back().map_or("", String::as_str);
    let common = first.chars().zip(last.chars()).take_while(|(one, other)| one == other);
    common.map(|(character, _)| character).collect()
}

/// Returns a key shortly before `prefix`. It is not the folder's own name, after which a service may skip the folder.
fn key_before(prefix: &str) -> String {
    let mut key = prefix.to_owned();
    key.pop();
    key.pop();
    key
}

impl Client {
    /// Implements [`Backend::digest_folders`](crate::Backend::digest_folders) for the folders `keys`.
    pub async fn digest_folders(&self, keys: &[String]) -> Result<Vec<Option<FolderDigest>>, ObjectError> {
        let mut folders = BTreeMap::new();
        for key in keys {
            let is_root = *key == self.prefix;
            let digest = if is_root {
                FolderDigest::EMPTY
            } else {
                FolderDigest::MISSING
            };
            let subfolder = String::new();
            folders.insert(folder_prefix(key), Progress { digest, subfolder });
        }

        let common = shared_prefix(&folders);
        let mut position = String::new();
        let mut token: Option<String> = None;
        let mut is_complete = false;

        for _ in 0..keys.len().div_ceil(FOLDERS_PER_PAGE) {
            let Some(next) = folders.keys().find(|prefix| !is_passed(prefix, &position)) else {
                break;
            };

            let start = key_before(next);
            let mut request = RawRequest::new(Method::GET, "");
            // Azure can only continue a listing.
            if start > position && start.len() > common.len() && !self.is_azure() {
                request = request.query("start-after", &start);
                position = start;
                token = None;
            }

            let mut query = ListQuery::below(PAGE_KEYS, &common);
            query.token = token.as_deref();
            let page = self.list_with(query, request).await?;

            for object in page.objects {
                // With another order, a position does not tell which folders are complete.
                if object.key <= position {
                    return Ok(vec![None; keys.len()]);
                }
                self.add_to_ancestors(&mut folders, &object);
                position = object.key;
            }

            token = page.next;
            is_complete = token.is_none();
            if is_complete {
                break;
            }
        }

        folders.retain(|prefix, _| is_complete || is_passed(prefix, &position));
        let digests = keys.iter().map(|key| Some(folders.get(&folder_prefix(key))?.digest));
        Ok(digests.collect())
    }

    /// Adds `object`, or the subfolder that contains it, to each of `folders` that it is in.
    fn add_to_ancestors(&self, folders: &mut BTreeMap<String, Progress>, object: &ObjectVersion) {
        let ends = object.key.match_indices('/').map(|(index, _)| index + 1);
        for end in std::iter::once(0).chain(ends) {
            let (prefix, rest) = object.key.split_at(end);
            let Some(folder) = folders.get_mut(prefix) else {
                continue;
            };
            if folder.digest == FolderDigest::MISSING {
                folder.digest = FolderDigest::EMPTY;
            }

            match rest.split_once('/') {
                None if self.check_name(rest).is_ok() => folder.digest.add(rest.as_bytes(), &object.attributes()),
                Some((name, _)) if name != folder.subfolder && self.check_name(name).is_ok() => {
                    folder.digest.add(name.as_bytes(), &Attributes::folder(UnixMillis(0)));
                    name.clone_into(&mut folder.subfolder);
                }
                _ => {}
            }
        }
    }
}
