//! Lists a folder, one page of keys at a time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use argosy_model::clock::UnixMillis;
use argosy_util::task::dyn_async;
use bytes::Bytes;

use super::client::{Client, ListQuery, ObjectError, folder_prefix};
use super::limits::PAGE_KEYS;
use crate::names::is_staging;
use crate::{Attributes, Entry, Folder, StorageError};

/// An open folder.
pub struct Listing {
    client: Arc<Client>,
    prefix: String,
    now: UnixMillis,
    /// The token of the next page. `None` before the first one and after the last.
    token: Option<String>,
    ready: VecDeque<Entry>,
    /// The names of the client's own uploads, which hide published entries.
    own: BTreeSet<Bytes>,
    /// Interrupted uploads. Published entries hide them, so they are listed last.
    partial: BTreeMap<Bytes, Attributes>,
    /// Files for which a folder of the same name can still follow. Each name is a prefix of the next one.
    undecided: Vec<Entry>,
}

impl Listing {
    /// Reads the first page of the folder `key`. Also returns whether there was any key.
    pub async fn open(
        client: Arc<Client>,
        key: &str,
        now: UnixMillis,
        own: Vec<Entry>,
        partial: Vec<Entry>,
    ) -> Result<(Self, bool), ObjectError> {
        let own_names: BTreeSet<_> = own.iter().map(|entry| entry.name.clone()).collect();
        let partial = partial.into_iter().filter(|entry| !own_names.contains(&entry.name));
        let mut listing = Self {
            client,
            prefix: folder_prefix(key),
            now,
            token: None,
            partial: partial.map(|entry| (entry.name, entry.attributes)).collect(),
            ready: own.into(),
            own: own_names,
            undecided: Vec::new(),
        };

        let mut has_keys = listing.read_page().await?;
        while !has_keys && listing.token.is_some() {
            has_keys = listing.read_page().await?;
        }
        Ok((listing, has_keys))
    }

    async fn read_page(&mut self) -> Result<bool, ObjectError> {
        let mut query = ListQuery::first(PAGE_KEYS, &self.prefix);
        query.token = self.token.as_deref();
        let page = self.client.list(query).await?;

        let files = page.objects.iter().map(|object| (&object.key, object.attributes()));
        let folders = page.folders.iter().map(|key| (key, Attributes::folder(self.now)));
        let keys: BTreeMap<_, _> = files.chain(folders).collect();
        let has_keys = !keys.is_empty();

        for (key, attributes) in keys {
            if let Some(rest) = key.strip_prefix(&self.prefix) {
                self.add(rest, attributes);
            }
        }

        self.token = page.next;
        if self.token.is_none() {
            while let Some(file) = self.undecided.pop() {
                self.emit(file);
            }
            let partial = std::mem::take(&mut self.partial).into_iter();
            self.ready
                .extend(partial.map(|(name, attributes)| Entry { name, attributes }));
        }

        Ok(has_keys)
    }

    /// Adds the next key, without the folder's prefix. All keys between `a` and `a/` start with `a`.
    fn add(&mut self, key: &str, attributes: Attributes) {
        let name = key.strip_suffix('/').unwrap_or(key);
        if name.contains('/') || is_staging(name.as_bytes()) || self.client.check_name(name).is_err() {
            return;
        }
        while let Some(file) = self.undecided.pop_if(|file| !name.as_bytes().starts_with(&file.name)) {
            self.emit(file);
        }
        let name = Bytes::copy_from_slice(name.as_bytes());
        if !key.ends_with('/') {
            return self.undecided.push(Entry { name, attributes });
        }
        let file = self.undecided.pop_if(|file| file.name == name);
        let attributes = Attributes::folder(self.now);
        self.emit(
            file.filter(|file| file.attributes.size > 0)
                .unwrap_or(Entry { name, attributes }),
        );
    }

    fn emit(&mut self, entry: Entry) {
        self.partial.remove(&entry.name);
        if !self.own.contains(&entry.name) {
            self.ready.push_back(entry);
        }
    }
}

#[dyn_async]
impl Folder for Listing {
    async fn next(&mut self, max: usize) -> Result<Vec<Entry>, StorageError> {
        while self.ready.is_empty() && self.token.is_some() {
            self.read_page().await?;
        }
        let count = max.max(1).min(self.ready.len());
        Ok(self.ready.drain(..count).collect())
    }
}
