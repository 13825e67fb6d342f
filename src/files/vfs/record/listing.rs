//! Lists the files that are stored under their IDs under their names.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use argosy_model::catalog::StoragePath;
use argosy_model::catalog::tables::file_records::RecordId;
use argosy_records::Table;
use argosy_storage::names::ContentName;
use argosy_storage::{Backend, Entry, FileType, Folder, Request};
use argosy_util::task::dyn_async;
use bytes::Bytes;
use futures_util::FutureExt;

use crate::{Inner, VfsError};

/// An open folder. A file that is published meanwhile appears once.
pub(super) struct Listing {
    vfs: Arc<Inner>,
    backend: Arc<dyn Backend>,
    request: Request,
    place: StoragePath,
    folder: Box<dyn Folder>,
    /// The names of the files that were unpublished when the folder was opened.
    names: HashMap<RecordId, Bytes>,
    recorded: BTreeSet<Bytes>,
    /// Those of them that have not been listed yet.
    unlisted: BTreeSet<Bytes>,
}

impl Listing {
    pub async fn open(
        vfs: Arc<Inner>,
        backend: Arc<dyn Backend>,
        request: &Request,
        place: StoragePath,
    ) -> Result<Self, VfsError> {
        let records = vfs.records.applied();
        let mut names = HashMap::new();
        for (id, record) in records.in_folder(&place) {
            if record.stage.unpublished().is_some() {
                let name = record.place.path.file_name().unwrap_or_default();
                names.insert(id.clone(), Bytes::copy_from_slice(name));
            }
        }

        let recorded = BTreeSet::from_iter(names.values().cloned());
        Ok(Self {
            folder: backend.list(request).await?,
            vfs,
            backend,
            request: request.clone(),
            place,
            names,
            unlisted: recorded.clone(),
            recorded,
        })
    }

    /// Returns what the caller sees of a stored entry, if anything.
    fn present(&mut self, mut entry: Entry) -> Option<Entry> {
        if let Some(content) = ContentName::parse(&entry.name) {
            entry.name = self.names.get(content.id)?.clone();
        }

        if !self.recorded.contains(&entry.name) {
            return Some(entry);
        }
        (entry.attributes.file_type != FileType::Partial && self.unlisted.remove(&entry.name)).then_some(entry)
    }

    /// Reports `entry` if it is content without a name, and lists it if that has brought its record back.
    async fn check_for_stray(&mut self, entry: &Entry) {
        let content = ContentName::parse(&entry.name).filter(|content| !self.names.contains_key(content.id));
        let Some(content) = content else { return };
        let Ok(path) = self.place.path.join(&entry.name) else {
            return;
        };

        let stored = StoragePath::new(&self.place.storage, &path);
        if self.vfs.recover_if_stray(stored, content.id).boxed().await {
            let name = Bytes::copy_from_slice(content.name);
            self.names.insert(content.id.to_owned(), name.clone());
            self.recorded.insert(name.clone());
            self.unlisted.insert(name);
        }
    }

    /// Looks up a file that the listing has missed under both of its names, because it was being published.
    async fn next_missed(&mut self) -> Result<Option<Entry>, VfsError> {
        while let Some(name) = self.unlisted.pop_first() {
            let mut request = self.request.clone();
            request.mounted.path = request.mounted.path.join(&name).unwrap_or_default();

            match self.backend.stat(&request, false).await {
                Ok(attributes) if attributes.file_type == FileType::File => {
                    return Ok(Some(Entry { name, attributes }));
                }
                Ok(_) | Err(VfsError::NotFound) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }
}

#[dyn_async]
impl Folder for Listing {
    async fn next(&mut self, max: usize) -> Result<Vec<Entry>, VfsError> {
        loop {
            let stored = self.folder.next(max).await?;
            if stored.is_empty() {
                return self.next_missed().await.map(Vec::from_iter);
            }

            for entry in &stored {
                self.check_for_stray(entry).await;
            }
            let entries = Vec::from_iter(stored.into_iter().filter_map(|entry| self.present(entry)));
            if !entries.is_empty() {
                return Ok(entries);
            }
        }
    }

    fn unusable_names(&self) -> &[Bytes] {
        self.folder.unusable_names()
    }
}
