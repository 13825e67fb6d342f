//! Finds content without a record in listings, and has it adopted. No content is deleted for lack of a record.
//!
//! If a restore may have lost the record, the file is back in its folder at once. Otherwise its node has failed before it could acknowledge
//! the upload. The sender then repeats that, so the content is archived.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use argosy_events::tracking::Tracking;
use argosy_model::catalog::tables::file_records::{FileRecord, Progress, Stage};
use argosy_model::catalog::{StoragePath, TransferSource};
use argosy_model::clock::UnixMillis;
use argosy_records::Table;
use argosy_storage::FileType;
use argosy_storage::names::ContentName;
use argosy_util::error::Explain;
use parking_lot::Mutex;

use super::handover::is_emptied;
use super::stored::{JOB, explain};
use super::tenant_of;
use crate::{Inner, VfsError};

/// How long the uploading node has to commit its record, before content without one is published.
const PUBLICATION_DELAY: Duration = Duration::from_secs(15);
/// The same before it is archived.
pub(super) const ARCHIVE_DELAY: Duration = Duration::from_secs(600);
/// Maximum number of strays that a node remembers. Later listings find the others.
const MAX_STRAYS: usize = 10_000;

/// The content without a record that this node has seen, and since when.
#[derive(Default)]
pub(super) struct Strays(Mutex<BTreeMap<StoragePath, UnixMillis>>);

impl Strays {
    fn note(&self, content: StoragePath, now: UnixMillis) {
        let mut strays = self.0.lock();
        if strays.len() < MAX_STRAYS {
            strays.entry(content).or_insert(now);
        }
    }
}

impl Inner {
    /// Deals with `content` that a listing has found. Returns whether it had lost its record, and now has one again.
    pub(super) async fn recover_if_stray(self: &Arc<Self>, content: StoragePath, id: &str) -> bool {
        let records = self.records.applied();
        let now = self.clock.now();

        match records.rows().get(id) {
            Some(record) if record.stage != Stage::Missing => return false,
            Some(_) => {}
            None => {
                // Until its jobs are resumed, a restored cluster stores nothing under an ID.
                let is_restored = (self.view)().operational.may_be_copy();
                let is_lost =
                    |stored| records.may_have_lost(stored) && (is_restored || stored + PUBLICATION_DELAY <= now);
                if Tracking::time_of(id).is_some_and(is_lost) && self.adopt(&content).await == Ok(true) {
                    return true;
                }
            }
        }

        self.records.strays.note(content, now);
        false
    }

    /// Lists the folders that transfers empty, which finds the content that a restore has left without records.
    pub(crate) async fn search_for_strays(self: &Arc<Self>) {
        let view = (self.view)();
        for (_, transfer) in view.transfers.iter() {
            let source = &transfer.spec.source;
            if let Err(error) = self.search_source(source).await {
                tracing::warn!(transfer = %transfer.name, %error, "failed to search for uploads that have lost their records");
            }
        }
    }

    async fn search_source(self: &Arc<Self>, source: &TransferSource) -> Result<(), VfsError> {
        const PAGE_ENTRIES: usize = 1000;

        let view = (self.view)();
        let Some(storage) = view
            .storages
            .get(source.storage.name())
            .filter(|storage| !storage.spec.is_remote())
        else {
            return Ok(());
        };
        let files = self.for_job(JOB, storage);

        let mut folders = vec![source.fixed_path()];
        while let Some(path) = folders.pop() {
            let is_above_dates = path.components().count() < source.path.components().count();
            if !is_above_dates && !is_emptied(&view, &StoragePath::new(&source.storage, &path)) {
                continue;
            }

            let mut folder = match files.list_in_turn(&path).await {
                Err(VfsError::NotFound) => continue,
                folder => folder?,
            };
            loop {
                let entries = folder.next(PAGE_ENTRIES).await?;
                if entries.is_empty() {
                    break;
                }
                let inner = entries
                    .iter()
                    .filter(|entry| entry.attributes.file_type == FileType::Folder);
                folders.extend(inner.filter_map(|entry| path.join(&entry.name).ok()));
            }
        }
        Ok(())
    }

    /// Takes the strays that have waited for long enough.
    pub(super) fn take_due_strays(&self) -> Vec<StoragePath> {
        let records = self.records.applied();
        let now = self.clock.now();

        let is_due = |content: &StoragePath, seen: &mut UnixMillis| {
            let name = ContentName::parse(content.path.file_name().unwrap_or_default());
            let is_acknowledged = name.is_some_and(|name| {
                let stored = Tracking::time_of(name.id).unwrap_or(now);
                records.rows().contains_key(name.id) || records.may_have_lost(stored)
            });
            *seen
                + if is_acknowledged {
                    PUBLICATION_DELAY
                } else {
                    ARCHIVE_DELAY
                }
                <= now
        };
        let mut strays = self.records.strays.0.lock();
        Vec::from_iter(strays.extract_if(.., is_due).map(|(content, _)| content))
    }

    /// Gives `content` a record, unless it has one by now, and returns whether it did. Otherwise the next listing finds it again.
    pub(super) async fn adopt(self: &Arc<Self>, content: &StoragePath) -> Result<bool, VfsError> {
        let Some(name) = ContentName::parse(content.path.file_name().unwrap_or_default()) else {
            return Ok(false);
        };
        let path = content.path.parent().unwrap_or_default().join(name.name);
        let path = path.map_err(|error| VfsError::InvalidName(error.explain()))?;
        let guess = self.reconstruct(name, StoragePath::new(&content.storage, &path));

        let stored = self.stored(&content.storage)?;
        let protocol = stored.protocol();
        protocol.adopt(name.id, &content.path, guess).await.map_err(explain)
    }

    /// Returns as much of a record as the name of its content tells.
    fn reconstruct(&self, name: ContentName<'_>, place: StoragePath) -> FileRecord {
        let view = (self.view)();
        let sender = view.accounts.iter().find(|account| account.id == name.sender);
        let stored = Tracking::time_of(name.id).unwrap_or_else(|| self.clock.now());

        FileRecord {
            place,
            tracking_id: sender.as_ref().map(|_| name.id.to_owned()),
            sender: sender
                .as_ref()
                .map(|account| account.name.to_string())
                .unwrap_or_default(),
            tenant: sender.and_then(|account| tenant_of(&view, account.name.as_str())),
            sender_id: name.sender,
            stage: Stage::Missing,
            version: None,
            sha256: None,
            progress: Progress {
                size: 0,
                has_arrived: !view.settings().temporary_names.contains(name.name),
                named: stored,
                used: self.clock.now(),
                finished: Some(stored),
                connection: None,
                is_unconfirmed: false,
            },
            node: self.node_id(),
            is_held: false,
            revision: 0,
        }
    }
}
