//! Lists a folder, without the entries that a caller must not see.

use std::collections::{BTreeSet, VecDeque};

use argosy_storage::names::is_staging;
use argosy_storage::{Entry, Folder, StorageError};
use argosy_util::error::Message;
use argosy_util::task::dyn_async;
use bytes::Bytes;

use super::server::{Connection, Server, attributes, is_temporary, is_valid};
use crate::client::{Listing, RemoteEntry, RemoteError};

/// Maximum number of entries in a listing, which ends one that a server sends forever.
const MAX_ENTRIES: usize = if cfg!(test) { 10_000 } else { 10_000_000 };
/// Entries that are read ahead. A smaller folder holds no connection while its caller works on the entries.
const READ_AHEAD_ENTRIES: usize = 4096;
/// Maximum number of invalid names that are reported.
const MAX_UNUSABLE_NAMES: usize = 100;

/// The entries with valid names, including temporary ones.
pub(super) struct Entries {
    /// `None` at the end.
    stream: Option<(Box<dyn Listing>, Connection)>,
    count: usize,
    ignores_times: bool,
    unusable: Vec<Bytes>,
}

impl Entries {
    pub(super) async fn open(server: &Server, path: &[u8]) -> Result<Self, RemoteError> {
        let stream = Some(server.run_repeatable(path, |client, path| client.list(path)).await?);
        Ok(Self {
            stream,
            count: 0,
            ignores_times: server.settings.ignore_times,
            unusable: Vec::new(),
        })
    }

    /// Returns the next batch, which may be empty, or `None` at the end. Must not be called after an error.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<RemoteEntry>>, RemoteError> {
        let Some(mut stream) = self.stream.take() else {
            return Ok(None);
        };

        let mut batch = stream.0.next().await?;
        self.count += batch.len();
        if self.count > MAX_ENTRIES {
            return Err(RemoteError::Protocol(Message::new(format!(
                "a listing has more than {MAX_ENTRIES} entries"
            ))));
        }

        self.stream = (!batch.is_empty()).then_some(stream);

        let invalid = batch.extract_if(.., |entry| !is_valid(&entry.name));
        self.unusable.extend(
            invalid
                .map(|entry| entry.name)
                .filter(|name| !matches!(&**name, b"" | b"." | b"..")),
        );
        self.unusable.truncate(MAX_UNUSABLE_NAMES);

        if self.ignores_times {
            for entry in batch.iter_mut() {
                entry.attributes.modified = None;
            }
        }

        Ok(Some(batch))
    }
}

/// An open folder.
pub(super) struct RemoteFolder {
    /// `None` at the end. An error while a read is in progress, so that a dropped read does not look like the end.
    rest: Result<Option<tokio::sync::Mutex<Entries>>, StorageError>,
    ready: VecDeque<Entry>,
    /// The names of the client's own uploads, which hide published entries.
    own: BTreeSet<Bytes>,
    unusable: Vec<Bytes>,
}

impl RemoteFolder {
    /// Returns a folder that contains only the client's `own` uploads.
    pub(super) fn new(own: Vec<Entry>) -> Self {
        Self {
            rest: Ok(None),
            own: own.iter().map(|entry| entry.name.clone()).collect(),
            ready: own.into(),
            unusable: Vec::new(),
        }
    }

    /// Adds the entries of the folder `path`.
    pub(super) async fn open(&mut self, server: &Server, path: &[u8]) -> Result<(), StorageError> {
        self.rest = Ok(Some(Entries::open(server, path).await?.into()));
        self.read_ahead().await
    }

    async fn read_ahead(&mut self) -> Result<(), StorageError> {
        let Some(entries) = self.rest.as_mut().map_err(|error| error.clone())?.take() else {
            return Ok(());
        };
        self.rest = Err(StorageError::Io("the listing was interrupted".into()));
        let mut entries = entries.into_inner();
        while self.ready.len() < READ_AHEAD_ENTRIES {
            let batch = match entries.next().await {
                // The entries so far are valid, so the error follows them.
                Err(error @ RemoteError::Truncated(_)) => {
                    self.rest = Err(error.into());
                    return Ok(());
                }
                batch => batch?,
            };
            let Some(batch) = batch else { break };
            for RemoteEntry {
                name,
                attributes: remote,
            } in batch
            {
                if !is_temporary(&name) && !is_staging(&name) && !self.own.contains(&name) {
                    let attributes = attributes(&remote);
                    self.ready.push_back(Entry { name, attributes });
                }
            }
        }
        self.unusable.clone_from(&entries.unusable);
        self.rest = Ok(entries.stream.is_some().then(|| entries.into()));
        Ok(())
    }
}

#[dyn_async]
impl Folder for RemoteFolder {
    async fn next(&mut self, max: usize) -> Result<Vec<Entry>, StorageError> {
        if self.ready.is_empty() {
            self.read_ahead().await?;
        }
        // The listing may have been cut short just after the last entry that was returned.
        if let (true, Err(error)) = (self.ready.is_empty(), &self.rest) {
            return Err(error.clone());
        }
        let count = max.max(1).min(self.ready.len());
        Ok(self.ready.drain(..count).collect())
    }

    fn unusable_names(&self) -> &[Bytes] {
        &self.unusable
    }
}
